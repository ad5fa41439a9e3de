//! Reading and writing of frames on a substream, with timeouts.

use std::time::Duration;

use bytes::Bytes as Buf;
use futures::io::{ReadHalf, WriteHalf};
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use pop_exchange::deal::{SILENCE, TransferError};
use pop_wire::{BlockHeader, Frame, FrameDecoder, WireError, decode, encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

/// Maximum number of bytes to write at once. The muxer sends them as one frame.
const CHUNK: usize = 256 << 10;
/// The timeout for the reply to the first message on a substream.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// A trait for the substreams to peers.
pub(crate) trait PeerStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> PeerStream for S {}

/// Splits a substream into a reader and a writer of frames. The reader rejects frames with blocks.
pub(crate) fn split_stream<S: PeerStream>(
    stream: S,
) -> (FrameReader<ReadHalf<S>>, FrameWriter<WriteHalf<S>>) {
    let (mut reader, writer) = split_block_stream(stream);
    reader.decoder.accept_blocks(false);
    (reader, writer)
}

/// Splits a substream into a reader and a writer of frames. The reader accepts frames with blocks.
pub(crate) fn split_block_stream<S: PeerStream>(
    stream: S,
) -> (FrameReader<ReadHalf<S>>, FrameWriter<WriteHalf<S>>) {
    let (read, write) = stream.split();
    let reader = FrameReader { stream: read, decoder: FrameDecoder::default() };
    (reader, FrameWriter { stream: write, buffer: Vec::new() })
}

/// A reader for frames (messages and blocks) from the receiving half of a substream.
#[derive(Debug)]
pub(crate) struct FrameReader<R> {
    stream: R,
    decoder: FrameDecoder,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Returns the next frame, or `None` if the peer has closed the substream between two frames. Cancel safe.
    pub(crate) async fn read_frame(&mut self) -> Result<Option<Frame>, TransferError> {
        loop {
            let read = self.stream.read(self.decoder.unfilled_mut()).await;
            let count = read.map_err(|_| TransferError::Closed)?;
            if count == 0 {
                return if self.decoder.is_at_boundary() { Ok(None) } else { Err(TransferError::Closed) };
            }
            if let Some(frame) = self.decoder.advance(count)? {
                return Ok(Some(frame));
            }
        }
    }

    /// Reads the next frame, which must contain a message, with a timeout of `limit`.
    pub(crate) async fn read_message<T: DeserializeOwned>(
        &mut self,
        limit: Duration,
    ) -> Result<T, TransferError> {
        Ok(decode_message(&self.read_frame_within(limit).await?)?)
    }

    /// Reads the next frame, which must exist, with a timeout of `limit`.
    pub(crate) async fn read_frame_within(&mut self, limit: Duration) -> Result<Frame, TransferError> {
        let frame = timeout(limit, self.read_frame()).await;
        frame.map_err(|_| TransferError::Silence { seconds: limit.as_secs() })??.ok_or(TransferError::Closed)
    }

    /// Waits for at most `limit` until the peer has closed its half, which means that it has read everything.
    pub(crate) async fn wait_until_closed(&mut self, limit: Duration) {
        let rest = async { while let Ok(Some(_)) = self.read_frame().await {} };
        // After the timeout, the peer has either read everything or will never do so.
        let _ = timeout(limit, rest).await;
    }
}

/// Decodes the message in a control frame.
pub(crate) fn decode_message<T: DeserializeOwned>(frame: &Frame) -> Result<T, WireError> {
    match frame {
        Frame::Control(body) => decode(body),
        Frame::Block(..) => Err(WireError::Invalid("a block instead of a message")),
    }
}

/// A writer for frames (messages and blocks) to the sending half of a substream.
#[derive(Debug)]
pub(crate) struct FrameWriter<W> {
    stream: W,
    buffer: Vec<u8>,
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    /// Sends a message to the peer, preceded by all queued ones.
    pub(crate) async fn send<T: Serialize>(&mut self, message: &T) -> Result<(), TransferError> {
        self.queue(message)?;
        self.flush().await
    }

    /// Adds a message to the data that is sent with the next flush.
    pub(crate) fn queue<T: Serialize>(&mut self, message: &T) -> Result<(), TransferError> {
        Ok(encode(message, &mut self.buffer)?)
    }

    /// Queues a block. Sends the queued data when there is enough of it.
    pub(crate) async fn write_block(
        &mut self,
        header: &BlockHeader,
        data: &Buf,
    ) -> Result<(), TransferError> {
        self.write(&header.encode()).await?;
        self.write(data).await
    }

    /// Sends all queued bytes.
    pub(crate) async fn flush(&mut self) -> Result<(), TransferError> {
        let sent = async {
            self.stream.write_all(&self.buffer).await?;
            self.stream.flush().await
        };
        write_with_timeout(sent).await?;
        self.buffer.clear();
        Ok(())
    }

    /// Sends all queued bytes and closes the sending half.
    pub(crate) async fn close(&mut self) -> Result<(), TransferError> {
        self.flush().await?;
        write_with_timeout(self.stream.close()).await
    }

    /// Adds bytes to the buffer, and sends it when it is full. Large amounts are sent without a copy, each chunk with a timeout.
    async fn write(&mut self, bytes: &[u8]) -> Result<(), TransferError> {
        let is_large = bytes.len() >= CHUNK / 2;
        if is_large || self.buffer.len().saturating_add(bytes.len()) > CHUNK {
            write_with_timeout(self.stream.write_all(&self.buffer)).await?;
            self.buffer.clear();
        }
        if !is_large {
            self.buffer.extend_from_slice(bytes);
            return Ok(());
        }
        for chunk in bytes.chunks(CHUNK) {
            write_with_timeout(self.stream.write_all(chunk)).await?;
        }
        Ok(())
    }
}

/// Waits for a write. Fails with [`TransferError::Silence`] if the peer accepts no data for too long.
async fn write_with_timeout(work: impl Future<Output = std::io::Result<()>>) -> Result<(), TransferError> {
    match timeout(SILENCE, work).await {
        Ok(done) => done.map_err(|_| TransferError::Closed),
        Err(_) => Err(TransferError::Silence { seconds: SILENCE.as_secs() }),
    }
}
