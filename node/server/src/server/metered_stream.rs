//! The TCP stream of a connection. It counts the bytes read and written, and determines how the socket is closed.
//!
//! It is located below TLS, because a client that has stopped reading can be detected only there: hyper stops polling a
//! body when its buffer is full, so the layers above see nothing. The record of a request ends here too, when the last
//! byte of its response is written.

mod link_secret;
pub(super) mod progress;
pub(super) mod request_record;

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures::task::AtomicWaker;
use pop_task::limiter::Permit;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

use crate::eviction::RequestCount;
use crate::eviction::rule::History;
use crate::file_spans::FileSpans;
use crate::memory::send_budget::SLOW;
use crate::metrics::AbortReason;
use crate::server::metered_stream::request_record::RequestRecord;
use crate::server::request_permits::{RequestPermits, StreamKind, StreamLimits};
use crate::server::timeouts::StatsSnapshot;

/// The maximum number of responses in the write buffer of a connection. If a client pipelines requests without reading
/// the responses, further requests have to wait.
const MAX_UNWRITTEN_RESPONSES: usize = 32;

/// The number of unwritten bytes above which a body is not polled. This is enough to keep the socket busy, but so
/// little that a thousand stalled clients use hardly any memory.
const WRITE_BUFFER: u64 = 16 * 1024;

/// The number of bytes in a socket that may wait for the network. With megabytes, they would have left the processor's
/// caches when they are sent, and each slow client would hold them in the kernel.
const MAX_UNSENT: u32 = 512 << 10;
/// The same for a fast client that gets pages of files, which are not copied.
const MAX_UNSENT_PAGES: u32 = 8 << 20;

/// The transferred bytes and the state of one HTTP connection, shared by its stream, its responses and its timeouts.
#[derive(Default)]
pub(super) struct ConnectionStats {
    /// The meter for the requests whose client is the peer itself.
    pub(super) meter: std::sync::OnceLock<pop_task::limiter::Meter>,
    /// Whether its task has begun to read.
    is_started: AtomicBool,
    read: AtomicU64,
    written: AtomicU64,
    /// Whether a write waits for the client. The timeouts of HTTP/2 streams share it.
    pub(super) is_write_blocked: Arc<AtomicBool>,
    /// Whether a blocked write is tried although the socket has not become writable.
    is_probe_due: AtomicBool,
    /// Whether an HTTP/2 stream that stays open uses the permit of the connection.
    pub(super) has_covered_stream: Arc<AtomicBool>,
    /// Whether an HTTP/1 response has waited for the rate limit since the last check.
    pub(super) was_throttled: AtomicBool,
    /// The permits of the HTTP/1 response whose body is being sent.
    lent_permits: Mutex<Option<RequestPermits>>,
    /// What an upgraded connection of a client behind a trusted proxy holds.
    upgrade_permit: OnceLock<Permit<IpAddr>>,
    /// The number of body bytes that were passed to hyper but not yet written. May be slightly too low.
    unwritten: AtomicU64,
    /// Wakes the body when `unwritten` drops below the limit.
    body_waker: AtomicWaker,
    requests_begun: AtomicU64,
    requests_open: AtomicUsize,
    /// The open requests whose responses have no end that a restart could wait for.
    pub(super) endless_responses: AtomicUsize,
    /// The value of `read` when the last request started, or its body ended.
    read_at_request: AtomicU64,
    is_http2: AtomicBool,
    is_closing: AtomicBool,
    /// Whether the current response may take any time.
    is_unlimited: AtomicBool,
    /// Whether the client may still be sending input that will not be read.
    has_unread_input: AtomicBool,
    /// Whether a response failed after its head, so that the connection must end in a reset.
    is_broken: AtomicBool,
    abort_reason: OnceLock<AbortReason>,
    /// The records of responses whose last bytes have not been written yet.
    unwritten_responses: Mutex<VecDeque<Box<RequestRecord>>>,
    unwritten_response_count: AtomicUsize,
    /// Whether the stream was dropped, so that nothing more will be written.
    is_dropped: AtomicBool,
    /// Wakes the next request when `unwritten_response_count` drops.
    request_waker: AtomicWaker,
    pub(super) spans: Arc<FileSpans>,
    /// The uploads and the HTTP/2 responses that wait for the client.
    pub(super) waiting_for_client: RequestCount,
    /// The frames of HTTP/2 responses that h2 has not sent yet. They can outlast their request.
    pub(super) buffered_frames: RequestCount,
    /// The event streams, or the protocol after an upgrade.
    pub(super) open_streams: RequestCount,
    /// The archives that are being sent.
    pub(super) archives: RequestCount,
    /// The request bodies that are being read. They can outlast their response.
    pub(super) uploads: RequestCount,
    /// The uploads to the store that have had to wait for the client.
    pub(super) stored_uploads: RequestCount,
    /// `None` until the connection is first observed.
    history: Mutex<Option<History>>,
}

impl ConnectionStats {
    /// Returns the current values that the checks for timeouts need.
    pub(super) fn snapshot(&self) -> StatsSnapshot {
        let flag = |flag: &AtomicBool| flag.load(Ordering::Relaxed);
        StatsSnapshot {
            read: self.read.load(Ordering::Relaxed),
            written: self.written.load(Ordering::Relaxed),
            is_write_blocked: flag(&self.is_write_blocked),
            requests_begun: self.requests_begun.load(Ordering::Relaxed),
            requests_open: self.requests_open.load(Ordering::Relaxed),
            is_uploading: self.uploads.get() > 0,
            read_at_request: self.read_at_request.load(Ordering::Relaxed),
            is_http2: flag(&self.is_http2),
            is_closing: flag(&self.is_closing),
            is_unlimited: flag(&self.is_unlimited),
        }
    }

    /// Lets a blocked write try again. A socket becomes writable only when much of its buffer is free, which can take a
    /// slow client longer than the stall timeout, but it accepts data as soon as the client has read any.
    pub(super) fn request_probe(&self) {
        self.is_probe_due.store(self.is_write_blocked.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Makes the HTTP/1 responses count as a connection if they wait for the client or the rate limit.
    pub(super) fn count_slow_downloads(&self, limits: &StreamLimits) {
        let was_throttled = self.was_throttled.swap(false, Ordering::Relaxed);
        if !was_throttled && !self.is_write_blocked.load(Ordering::Relaxed) {
            return;
        }
        if let Some(permits) = self.lent_permits().as_mut() {
            permits.count_as_connection(limits, StreamKind::SlowDownload);
        }
        let mut waiting = self.unwritten_responses.lock().unwrap_or_else(PoisonError::into_inner);
        for record in &mut *waiting {
            record.count_as_connection(limits, StreamKind::SlowDownload);
        }
    }

    fn lent_permits(&self) -> MutexGuard<'_, Option<RequestPermits>> {
        self.lent_permits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether earlier responses are not completely written.
    pub(super) fn has_unwritten_responses(&self) -> bool {
        self.unwritten_response_count.load(Ordering::Relaxed) > 0
    }

    /// Records that a request has begun on the connection.
    pub(super) fn start_request(&self, is_http2: bool) {
        self.requests_begun.fetch_add(1, Ordering::Relaxed);
        self.requests_open.fetch_add(1, Ordering::Relaxed);
        self.end_input();
        self.is_unlimited.store(false, Ordering::Relaxed);
        if is_http2 {
            self.is_http2.store(true, Ordering::Relaxed);
        }
    }

    /// Records that the bytes so far belong to known requests, so that only further ones begin a head.
    pub(super) fn end_input(&self) {
        self.read_at_request.store(self.read.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Lets the current HTTP/1 response take any time.
    pub(super) fn remove_time_limit(&self) {
        self.is_unlimited.store(true, Ordering::Relaxed);
    }

    /// Records that a request on the connection has ended. Called when its [`RequestRecord`] ends.
    pub(super) fn end_request(&self) {
        let one_less = |open: usize| open.checked_sub(1);
        let _ = self.requests_open.try_update(Ordering::Relaxed, Ordering::Relaxed, one_less);
    }

    /// Sets the reason why the connection is aborted, unless a reason is already set.
    pub(super) fn set_abort_reason(&self, reason: AbortReason) {
        let _ = self.abort_reason.set(reason);
    }

    /// Returns the reason why the connection was aborted, or `None` if it was not.
    pub(super) fn abort_reason(&self) -> Option<AbortReason> {
        self.abort_reason.get().copied()
    }

    /// Marks the connection to be reset, because a response on it is truncated. Does nothing for HTTP/2, where only the
    /// stream is reset.
    pub(super) fn set_truncated(&self) {
        if !self.is_http2.load(Ordering::Relaxed) {
            self.is_broken.store(true, Ordering::Relaxed);
        }
    }

    /// Records that the body of a request was not read to the end.
    pub(super) fn set_unread_input(&self) {
        self.has_unread_input.store(true, Ordering::Relaxed);
    }

    /// Ends the record of a request once the last byte of its response is written. If the connection is lost before
    /// that, the record is dropped.
    pub(super) fn end_when_written(&self, record: Box<RequestRecord>) {
        if self.is_http2.load(Ordering::Relaxed) {
            return record.end_complete();
        }
        let mut waiting = self.unwritten_responses.lock().unwrap_or_else(PoisonError::into_inner);
        if self.is_dropped.load(Ordering::Relaxed) {
            drop(waiting);
            return drop(record);
        }
        waiting.push_back(record);
        self.unwritten_response_count.store(waiting.len(), Ordering::Relaxed);
    }

    /// Waits while too many responses on this connection are unwritten. Cancel safe.
    pub(super) async fn wait_for_response_capacity(&self) {
        let has_capacity = || self.unwritten_response_count.load(Ordering::Relaxed) < MAX_UNWRITTEN_RESPONSES;
        std::future::poll_fn(|context| {
            if has_capacity() {
                return Poll::Ready(());
            }
            self.request_waker.register(context.waker());
            if has_capacity() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Returns whether a response body may produce more data. If not, wakes the task later, when this has changed.
    pub(super) fn has_write_capacity(&self, context: &Context<'_>) -> bool {
        if self.unwritten.load(Ordering::Relaxed) < WRITE_BUFFER {
            return true;
        }
        self.body_waker.register(context.waker());
        self.unwritten.load(Ordering::Relaxed) < WRITE_BUFFER
    }

    /// Counts response bytes that are passed to hyper and not written to the socket yet.
    pub(super) fn add_unwritten(&self, size: u64) {
        self.unwritten.fetch_add(size, Ordering::Relaxed);
    }

    /// Counts response bytes that were written to the socket, and wakes a body that is waiting for free space.
    fn subtract_unwritten(&self, size: u64) {
        let less = |unwritten: u64| Some(unwritten.saturating_sub(size));
        let before = self.unwritten.try_update(Ordering::Relaxed, Ordering::Relaxed, less);
        let before = before.unwrap_or_default();
        if before >= WRITE_BUFFER && before.saturating_sub(size) < WRITE_BUFFER {
            self.body_waker.wake();
        }
    }

    /// Ends the records of all requests whose responses were not completely written before. Called after a flush, when
    /// everything has been written.
    fn end_written_responses(&self) {
        self.subtract_unwritten(u64::MAX);
        if self.unwritten_response_count.load(Ordering::Relaxed) == 0 {
            return;
        }
        while let Some(record) = self.pop_unwritten_response() {
            record.end_complete();
        }
        self.request_waker.wake();
    }

    /// Removes and returns the record of the oldest request whose response is not completely written.
    fn pop_unwritten_response(&self) -> Option<Box<RequestRecord>> {
        let mut waiting = self.unwritten_responses.lock().unwrap_or_else(PoisonError::into_inner);
        let record = waiting.pop_front();
        self.unwritten_response_count.store(waiting.len(), Ordering::Relaxed);
        record
    }
}

/// A TCP stream that updates [`ConnectionStats`]. If it is dropped during a response, the connection is reset; the same
/// happens if the process is killed.
pub(crate) struct MeteredStream {
    stream: TcpStream,
    stats: Arc<ConnectionStats>,
    is_shut_down: bool,
    /// When the socket last refused the pages of a file.
    blocked_at: Option<Instant>,
    max_unsent: u32,
    /// Whether the socket may hold far more than `max_unsent`, because that was lowered.
    has_backlog: bool,
}

impl MeteredStream {
    pub(super) fn new(stream: TcpStream, stats: Arc<ConnectionStats>) -> Self {
        let mut stream =
            Self { stream, stats, is_shut_down: false, blocked_at: None, max_unsent: 0, has_backlog: false };
        stream.set_reset_on_close(true);
        stream.limit_unsent(MAX_UNSENT);
        stream
    }

    fn limit_unsent(&mut self, limit: u32) {
        if std::mem::replace(&mut self.max_unsent, limit) != limit {
            pop_os::limit_unsent_bytes(self.stream.as_fd(), limit);
        }
    }

    /// Calls `send` on a socket that is not reported as writable, if a probe is due. Probes go on until the socket is full.
    fn poll_probe(&self, send: impl FnOnce() -> io::Result<usize>) -> Poll<io::Result<usize>> {
        if !self.stats.is_probe_due.load(Ordering::Relaxed) {
            return Poll::Pending;
        }
        // The lower limit would hide the client's progress until the whole backlog is sent.
        if self.has_backlog {
            pop_os::limit_unsent_bytes(self.stream.as_fd(), MAX_UNSENT_PAGES);
        }
        let sent = send();
        if self.has_backlog {
            pop_os::limit_unsent_bytes(self.stream.as_fd(), self.max_unsent);
        }
        match sent {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.stats.is_probe_due.store(false, Ordering::Relaxed);
                Poll::Pending
            }
            sent => Poll::Ready(sent),
        }
    }

    /// Writes slices that are not placeholders.
    fn poll_write_plain(
        &mut self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        if written.is_ready() {
            return written;
        }
        self.poll_probe(|| socket2::SockRef::from(&self.stream).send_vectored(slices))
    }

    /// Sends the span of a file that a placeholder stands for.
    fn send_span(&self, span: &IoSlice<'_>) -> io::Result<usize> {
        let send = |file: &std::fs::File, offset: u64| {
            let offset = usize::try_from(offset).map_err(io::Error::other)?;
            socket2::SockRef::from(&self.stream).sendfile(file, offset, NonZeroUsize::new(span.len()))
        };
        self.stats.spans.send(span, send)
    }

    /// Writes the slices before the first placeholder, or else the span that it stands for.
    fn poll_write_spans(
        &mut self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.stats.spans.has_lost() {
            return Poll::Ready(Err(io::Error::other("a part of a file was copied instead of sent")));
        }
        let (plain, rest) =
            slices.split_at(slices.iter().take_while(|slice| !FileSpans::is_placeholder(slice)).count());
        let Some(span) = rest.first().filter(|_| plain.iter().all(|slice| slice.is_empty())) else {
            return self.poll_write_plain(context, plain);
        };
        loop {
            if self.stream.poll_write_ready(context)?.is_pending() {
                self.blocked_at.get_or_insert_with(Instant::now);
                return self.poll_probe(|| self.send_span(span));
            }
            if let Some(since) = self.blocked_at.take() {
                let limit = if since.elapsed() < SLOW { MAX_UNSENT_PAGES } else { MAX_UNSENT };
                self.has_backlog = limit < self.max_unsent;
                self.limit_unsent(limit);
            }
            match self.stream.try_io(Interest::WRITABLE, || self.send_span(span)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                sent => return Poll::Ready(sent),
            }
        }
    }

    /// Sets how the operating system closes the socket: with a reset that discards unsent data (`SO_LINGER` of zero),
    /// or normally.
    fn set_reset_on_close(&self, is_reset: bool) {
        let _ = socket2::SockRef::from(&self.stream).set_linger(is_reset.then_some(Duration::ZERO));
    }

    /// Records the result of writing to the socket: the number of bytes written, or that the write is blocked. Returns
    /// the result unchanged.
    fn record_write(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.stats.is_write_blocked.store(written.is_pending(), Ordering::Relaxed);
        if let Poll::Ready(Ok(size)) = &written {
            let size = u64::try_from(*size).unwrap_or(u64::MAX);
            self.stats.written.fetch_add(size, Ordering::Relaxed);
            self.stats.subtract_unwritten(size);
        }
        written
    }

    /// Returns whether the client may still be sending data. Closing the socket immediately would then reset the
    /// connection, and the client might lose the response before reading it.
    fn expects_input(&self) -> bool {
        let snapshot = self.stats.snapshot();
        self.stats.has_unread_input.load(Ordering::Relaxed)
            || (snapshot.requests_open == 0 && snapshot.read > snapshot.read_at_request)
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.stats.is_started.load(Ordering::Relaxed) {
            self.stats.is_started.store(true, Ordering::Relaxed);
            // The time without a head begins now.
            self.stats.observe_progress(Instant::now());
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        let size = u64::try_from(buffer.filled().len().saturating_sub(before)).unwrap_or(u64::MAX);
        self.stats.read.fetch_add(size, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MeteredStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = if self.stats.spans.is_used() {
            self.poll_write_spans(context, slices)
        } else {
            self.poll_write_plain(context, slices)
        };
        self.record_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.stats.end_written_responses();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.stats.is_broken.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(()));
        }
        if !self.is_shut_down {
            self.set_reset_on_close(false);
            ready!(Pin::new(&mut self.stream).poll_shutdown(context))?;
            self.is_shut_down = true;
            self.stats.end_written_responses();
        }
        let mut discarded = [0; 2048];
        loop {
            let mut buffer = ReadBuf::new(&mut discarded);
            match Pin::new(&mut self.stream).poll_read(context, &mut buffer) {
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => self.stats.set_unread_input(),
                Poll::Ready(Ok(()) | Err(_)) => return Poll::Ready(Ok(())),
                Poll::Pending if self.expects_input() => {
                    self.stats.is_closing.store(true, Ordering::Relaxed);
                    return Poll::Pending;
                }
                Poll::Pending => return Poll::Ready(Ok(())),
            }
        }
    }
}

impl Drop for MeteredStream {
    fn drop(&mut self) {
        let is_responding = self.stats.requests_open.load(Ordering::Relaxed) > 0;
        self.set_reset_on_close(is_responding || self.stats.is_broken.load(Ordering::Relaxed));
        self.stats.is_dropped.store(true, Ordering::Relaxed);
        while let Some(record) = self.stats.pop_unwritten_response() {
            // Its last bytes were not written; dropping the record reports that.
            drop(record);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Returns how the operating system closes the socket if the process is killed.
    fn linger(stream: &MeteredStream) -> Option<Duration> {
        socket2::SockRef::from(&stream.stream).linger().unwrap()
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_placeholder_is_sent_from_its_file_and_never_as_a_copy() {
        let (listener, mut file) =
            (TcpListener::bind("127.0.0.1:0").await.unwrap(), tempfile::tempfile().unwrap());
        std::io::Write::write_all(&mut file, b"0123456789").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut stream = MeteredStream::new(listener.accept().await.unwrap().0, Arc::default());
        let (file, spans) = (Arc::new(file), Arc::clone(&stream.stats.spans));
        let [mut first, second] = [1..6, 8..10].map(|range| spans.add(Arc::clone(&file), range).unwrap());
        let mut all = bytes::Buf::chain(
            bytes::Buf::chain(&b"<"[..], first.split_to(2)),
            bytes::Buf::chain(&b">"[..], second),
        );
        stream.write_all_buf(&mut all).await.unwrap();
        stream.write_all(&first).await.unwrap();
        drop((all, first));
        let mut received = [0; 9];
        client.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"<12>89345");
        let copy = spans.add(file, 0..5).unwrap().to_vec();
        assert!(stream.write_all(&copy).await.is_err());
    }

    #[tokio::test]
    async fn a_stream_that_is_not_shut_down_is_reset() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for is_shut_down in [true, false] {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let mut stream = MeteredStream::new(listener.accept().await.unwrap().0, Arc::default());
            stream.write_all(b"half").await.unwrap();
            assert_eq!(linger(&stream), Some(Duration::ZERO));
            stream.stats.start_request(false);
            if is_shut_down {
                stream.stats.end_request();
                stream.shutdown().await.unwrap();
                assert_eq!(linger(&stream), None);
            }
            drop(stream);
            let read = client.read_to_end(&mut Vec::new()).await;
            assert_eq!(read.is_ok(), is_shut_down, "{read:?}");
        }
    }
}
