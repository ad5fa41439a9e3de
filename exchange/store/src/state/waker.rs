//! A thread that ends the calls of sled that wait for a write that has failed.
//!
//! sled writes the first buffer of a batch in the background. If that fails, it records the error and wakes nobody, so a
//! flush or a read that waits for the buffer would never return. It also holds a lock that all databases of the process
//! share, so the thread uses the only call that wakes the others without that lock.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The longest time for which a call waits for a failed write.
const INTERVAL: Duration = Duration::from_secs(1);

/// The thread of one database. It keeps sled's file open until it is dropped.
pub(super) struct Waker {
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Waker {
    pub(super) fn start(db: &sled::Db) -> io::Result<Self> {
        let config = (*db.context).clone();
        // A clone of `db` would make this thread run the last flush, which may need to be woken too.
        let pages = db.context.pagecache.clone();
        let (stop, stopped) = mpsc::channel();
        let thread = thread::Builder::new().name("state-waker".to_owned()).spawn(move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if config.global_error().is_err() {
                    // This returns the recorded error at once, after it has woken all that wait.
                    let _ = pages.log.make_stable(i64::MAX);
                }
            }
        })?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Waker {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        // The thread closes sled's file, which panics if the last sync fails.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;

    use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};

    use super::*;

    #[test]
    fn a_wait_for_a_buffer_ends_after_its_write_has_failed() {
        let dir = tempfile::tempdir().unwrap();
        let file = memfd_create("db", MemfdFlags::ALLOW_SEALING | MemfdFlags::CLOEXEC).unwrap();
        std::os::unix::fs::symlink(format!("/proc/self/fd/{}", file.as_raw_fd()), dir.path().join("db"))
            .unwrap();
        let db = sled::Config::new().path(dir.path()).flush_every_ms(None).open().unwrap();
        let _waker = Waker::start(&db).unwrap();
        db.flush().unwrap();
        fcntl_add_seals(&file, SealFlags::WRITE).unwrap();

        let (sender, flushed) = mpsc::channel();
        // An empty batch has only the buffer whose failure wakes nobody.
        thread::spawn(move || sender.send(db.apply_batch(sled::Batch::default()).and_then(|()| db.flush())));

        assert!(matches!(flushed.recv_timeout(Duration::from_secs(60)), Ok(Err(sled::Error::Io(_)))));
    }
}
