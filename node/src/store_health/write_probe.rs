//! Small writes that tell a file system that hangs from a store that is busy.

use std::convert::Infallible;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::{Duration, Instant};

use pop_task::Pool;
use tokio::time::{sleep, timeout};

use crate::store_faults::{StoreFaults, StoreKind};

/// The pause before each write. The usual check of a store ends sooner, so an idle node writes nothing.
const PAUSE: Duration = Duration::from_secs(3);
/// The time after which a write counts as hanging. It is the usual timeout of Linux for a command to a disk.
const MAX_WRITE: Duration = Duration::from_secs(30);

/// A file in the repo that is created, synced and deleted.
pub(super) struct WriteProbe {
    path: PathBuf,
    /// A thread of its own, because a wait for the busy pool of the node would look like a hang.
    pool: Pool,
}

impl WriteProbe {
    pub(super) fn new(repo: &Path, kind: StoreKind) -> Self {
        Self { path: repo.join(format!(".write-probe-{}", kind.name())), pool: Pool::with_limit(1) }
    }

    /// Returns when the disk has answered. An error is an answer too, and the check of the store reports it. If the future is
    /// dropped, the write continues.
    pub(super) async fn write(&self) {
        let path = self.path.clone();
        let _ = self.pool.run(move || write_and_delete(&path)).await;
    }
}

/// Calls `write` again and again, and records a fault of the store while a call hangs. If the future is dropped, the fault stays.
pub(super) async fn watch_writes<F: Future<Output = ()>>(
    faults: &StoreFaults,
    kind: StoreKind,
    write: impl Fn() -> F,
) -> Infallible {
    loop {
        sleep(PAUSE).await;
        let mut writing = pin!(write());
        if timeout(MAX_WRITE, &mut writing).await.is_err() {
            let cause = format!("a write has not returned for {} s", MAX_WRITE.as_secs());
            faults.on_hang(kind, &cause, Instant::now());
            // A second write would only block another thread.
            writing.await;
            faults.on_hang_ended(kind, Instant::now());
        }
    }
}

fn write_and_delete(path: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    let written = file.write_all(b"\n").and_then(|()| file.sync_data());
    fs::remove_file(path).and(written)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_write_that_hangs_is_a_fault_and_only_until_it_returns() {
        for (write_s, elapsed_s, is_fault) in
            [(29, 600, false), (100, 32, false), (100, 34, true), (100, 104, false)]
        {
            let faults = StoreFaults::default();
            let watching = watch_writes(&faults, StoreKind::Public, || sleep(Duration::from_secs(write_s)));
            assert!(timeout(Duration::from_secs(elapsed_s), watching).await.is_err());
            assert_eq!(!faults.list().is_empty(), is_fault, "writes of {write_s} s, after {elapsed_s} s");
        }
    }

    #[tokio::test]
    async fn a_probe_leaves_no_file() {
        let repo = tempfile::tempdir().unwrap();
        let probe = WriteProbe::new(repo.path(), StoreKind::Private);
        fs::write(&probe.path, "left by a crash").unwrap();
        probe.write().await;
        assert_eq!(fs::read_dir(repo.path()).unwrap().count(), 0);
    }
}
