//! Logging to stderr, as text or JSON.
//!
//! A separate thread writes the lines. If stderr is closed, full or not being read, lines are lost, but logging never
//! blocks or fails. Values can come from peers, so their unprintable characters are escaped.

use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use pop_config::{Config, LogFormat};
use pop_rpc::LogLines;
use pop_server::Tail;
use pop_units::name::{to_printable, to_printable_json};
use tracing::field::Field;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt;

/// Maximum number of bytes in the queue. Further lines are dropped and counted.
const MAX_QUEUED: usize = 4 * 1024 * 1024;
/// How long [`flush_log`] waits for the remaining lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of bytes of a line that `pop logs` gets.
const MAX_KEPT_LENGTH: usize = 2048;

/// The latest lines of this process, for `pop logs`.
static LATEST: Mutex<Tail<Box<str>, 1000>> = Mutex::new(Tail::new());
/// The log queue of this process, once logging has started.
static QUEUE: OnceLock<LogQueue> = OnceLock::new();
/// The function that replaces the filter of this process, once logging has started.
static SET_TARGETS: OnceLock<Box<dyn Fn(Targets) + Send + Sync>> = OnceLock::new();

/// Starts logging with the configured level and format. Further calls in the same process have no effect.
///
/// Libraries log only warnings, or debug messages if the level is `trace`. Kademlia logs only errors, because it warns
/// about every bootstrap without peers, which is normal for the first node of a network.
pub fn start(config: &Config) {
    let colour = io::stderr().is_terminal();
    let queue = QUEUE.get_or_init(|| LogQueue::start(io::stderr())).clone();
    let lines = tracing_subscriber::fmt()
        .with_max_level(LevelFilter::DEBUG)
        .with_ansi(colour)
        // The subscriber would print internal errors to stderr, and a failed print panics.
        .log_internal_errors(false);
    let started = match config.log_format {
        LogFormat::Text => {
            let lines = lines.fmt_fields(debug_fn(write_field).delimited(" "));
            lines
                .with_writer(move || queue.clone())
                .with_target(false)
                .finish()
                .with(pop_admin::history::WarningLayer)
                .with(new_filter(config))
                .try_init()
        }
        LogFormat::Json => lines
            .json()
            .with_writer(move || JsonLines(queue.clone()))
            .flatten_event(true)
            .finish()
            .with(pop_admin::history::WarningLayer)
            .with(new_filter(config))
            .try_init(),
    };
    if let Err(error) = started {
        tracing::debug!(%error, "logging was already started");
    }
}

/// Returns the filter for the configured level, which [`set_level`] can replace.
fn new_filter<S: 'static>(config: &Config) -> reload::Layer<Targets, S> {
    let (filter, handle) = reload::Layer::new(targets(config));
    // If the program has a subscriber of its own, the handle has no effect.
    let _ = SET_TARGETS.set(Box::new(move |targets| drop(handle.reload(targets))));
    filter
}

/// Changes the level of the log that [`start`] has started.
pub(crate) fn set_level(config: &Config) {
    SET_TARGETS.get().inspect(|set| set(targets(config)));
}

/// Returns the level of each crate.
fn targets(config: &Config) -> Targets {
    let level = config.log_level.as_str();
    let quiet = if level == "trace" { "debug" } else { "warn" };
    // The caller reports a certificate that it has refused, with the server's name.
    format!("{quiet},libp2p_kad=error,rustls_platform_verifier=off,pop_={level}").parse().unwrap_or_default()
}

/// Writes the message or another field of an event as text.
fn write_field(to: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    let value = to_printable(&format!("{value:?}"));
    match field.name() {
        "message" => to.write_str(&value),
        // The place in the source code of a library that uses the crate `log`.
        name if name.starts_with("log.") => Ok(()),
        name => write!(to, "{name}={value}"),
    }
}

/// A writer that adds lines of JSON to the queue.
struct JsonLines(LogQueue);

impl Write for JsonLines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.push(to_printable_json(&String::from_utf8_lossy(line)).as_bytes());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the lines after a cursor, or all that are kept.
pub(crate) fn latest_lines(after: Option<u64>) -> LogLines {
    let latest = LATEST.lock().unwrap_or_else(PoisonError::into_inner);
    let (lines, skipped) = latest.after(after.unwrap_or(0));
    LogLines::new(lines.map(ToString::to_string).collect(), latest.end(), after.map_or(0, |_| skipped))
}

/// Keeps a line without its colours, which are the only escape sequences in it.
fn keep_line(line: &[u8]) {
    let line = String::from_utf8_lossy(line);
    let mut parts = line.trim_end().split('\x1b');
    let first = parts.next();
    let plain: String =
        first.into_iter().chain(parts.filter_map(|part| Some(part.split_once('m')?.1))).collect();
    let kept = plain[..plain.floor_char_boundary(MAX_KEPT_LENGTH)].into();
    LATEST.lock().unwrap_or_else(PoisonError::into_inner).push(kept);
}

/// Waits until all logged lines have been written, for at most a second. Call this before the process exits.
pub fn flush_log() {
    if let Some(queue) = QUEUE.get() {
        queue.flush(FLUSH_TIMEOUT);
    }
}

/// A queue of log lines for the writer thread. Clones share the queue.
#[derive(Clone)]
struct LogQueue(Arc<SharedQueue>);

/// The state shared by all clones of a [`LogQueue`] and the writer thread.
struct SharedQueue {
    state: Mutex<QueueState>,
    /// Notified when lines are queued, and when the writer has finished a batch.
    changed: Condvar,
}

/// The queued log lines and the state of the writer thread.
#[derive(Default)]
struct QueueState {
    waiting: Vec<u8>,
    /// The number of dropped lines that have not been reported.
    lost: u64,
    is_writing: bool,
}

impl LogQueue {
    /// Creates a queue and the thread that writes its lines to `output`. If the thread cannot be started, nothing is written.
    fn start(output: impl Write + Send + 'static) -> Self {
        let shared = Arc::new(SharedQueue { state: Mutex::default(), changed: Condvar::new() });
        let queue = Self(Arc::clone(&shared));
        let _ = std::thread::Builder::new().name("log".to_owned()).spawn(move || shared.run_writer(output));
        queue
    }

    /// Adds a line to the queue, or drops it if the queue is full.
    fn push(&self, line: &[u8]) {
        keep_line(line);
        let mut state = self.0.lock();
        if state.waiting.len().saturating_add(line.len()) > MAX_QUEUED {
            state.lost = state.lost.saturating_add(1);
            return;
        }
        state.waiting.extend_from_slice(line);
        drop(state);
        self.0.changed.notify_all();
    }

    /// Waits until all queued lines have been written, for at most `limit`.
    fn flush(&self, limit: Duration) {
        let is_busy = |state: &mut QueueState| state.is_writing || !state.waiting.is_empty();
        drop(self.0.changed.wait_timeout_while(self.0.lock(), limit, is_busy));
    }
}

impl Write for LogQueue {
    /// Queues a line. The subscriber makes one call per line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SharedQueue {
    /// Locks the state of the log queue.
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        // Each change of the state is a single statement, so a panic elsewhere cannot have left it inconsistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes queued log lines to `output`. Never returns.
    fn run_writer(&self, mut output: impl Write) {
        let mut state = self.lock();
        loop {
            state = match self.changed.wait_while(state, |state| state.waiting.is_empty()) {
                Ok(state) => state,
                Err(poisoned) => poisoned.into_inner(),
            };
            let lines = std::mem::take(&mut state.waiting);
            let lost = std::mem::take(&mut state.lost);
            state.is_writing = true;
            drop(state);
            // The error cannot be reported anywhere else.
            let _ = output.write_all(&lines).and_then(|()| output.flush());
            if lost > 0 {
                tracing::warn!(lost, "log lines dropped, as stderr was not read");
            }
            state = self.lock();
            state.is_writing = false;
            self.changed.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};
    use std::time::Instant;

    use super::*;

    #[test]
    fn the_level_applies_to_all_crates_of_the_project_and_to_no_library() {
        let targets = targets(&Config::default());
        for (target, is_logged) in [("pop_node::log", true), ("pop_cluster::records", true), ("hyper", false)]
        {
            assert_eq!(targets.would_enable(target, &tracing::Level::INFO), is_logged, "{target}");
        }
    }

    /// A writer that blocks until the test releases it, and that fails on every second write.
    struct BlockedWriter {
        go: Receiver<()>,
        taken: Sender<Vec<u8>>,
        fails: bool,
    }

    impl Write for BlockedWriter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let _ = self.go.recv();
            self.fails = !self.fails;
            if self.fails {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            let _ = self.taken.send(bytes.to_vec());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_blocked_log_reader_loses_lines_but_never_blocks_the_caller() {
        let ((go, wait), (taken, lines)) = (channel(), channel());
        let queue = LogQueue::start(BlockedWriter { go: wait, taken, fails: false });
        let began = Instant::now();
        queue.push(b"a line that blocks the writer");
        while !queue.0.lock().is_writing {
            std::thread::yield_now();
        }
        let line = vec![b'x'; 64 * 1024];
        for _ in 0..1000 {
            queue.push(&line);
        }
        queue.flush(Duration::from_millis(10));
        assert!(began.elapsed() < Duration::from_secs(5));
        assert!(queue.0.lock().waiting.len() <= MAX_QUEUED);
        assert!(queue.0.lock().lost > 800);
        // The first write fails, but the following lines are still written.
        go.send(()).unwrap();
        go.send(()).unwrap();
        drop(go);
        assert!(!lines.recv_timeout(Duration::from_secs(10)).unwrap().is_empty());
    }

    #[test]
    fn flush_writes_all_queued_lines() {
        let ((go, wait), (taken, lines)) = (channel::<()>(), channel());
        drop(go);
        let queue = LogQueue::start(BlockedWriter { go: wait, taken, fails: true });
        queue.push(b"last words\n");
        queue.flush(Duration::from_secs(10));
        assert_eq!(lines.try_recv().unwrap(), b"last words\n");
    }
}
