//! Both sides of a ping on demand, which tests whether a connection works.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use futures::{AsyncReadExt, AsyncWriteExt};

use super::error::PingError;
use super::streams::Stream;

/// The size of a ping in bytes, as in libp2p.
const PING_SIZE: usize = 32;

/// The time in which a peer must answer a ping if no change of network is known. It is long, because the connection usually
/// works, and the machine may be busy.
pub(super) const EARLIER_CHECK_TIMEOUT: Duration = Duration::from_secs(8);

/// Sends a ping on a stream, and returns the round-trip time.
pub(super) async fn ping_stream(stream: &mut Stream) -> Result<Duration, PingError> {
    let sent: [u8; PING_SIZE] = rand::random();
    let mut response = [0; PING_SIZE];
    let start = Instant::now();
    let exchange = async {
        stream.write_all(&sent).await?;
        stream.flush().await?;
        stream.read_exact(&mut response).await
    };
    exchange.await.map_err(|error| PingError::InvalidResponse(Some(error)))?;
    let latency = start.elapsed();
    if response == sent { Ok(latency) } else { Err(PingError::InvalidResponse(None)) }
}

/// Sends a ping on a stream, and returns whether its connection works. A stream that the peer ends shows that as well as an echo.
pub(super) async fn is_answered(mut stream: Stream) -> bool {
    let Err(PingError::InvalidResponse(Some(error))) = ping_stream(&mut stream).await else { return true };
    matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)
}

/// Answers a ping by echoing its bytes.
pub(super) async fn answer_ping(mut stream: Stream) -> std::io::Result<()> {
    let mut ping = [0; PING_SIZE];
    stream.read_exact(&mut ping).await?;
    stream.write_all(&ping).await?;
    stream.close().await
}
