//! Early outputs with a real store, and a retrieval that the test controls.

use std::fs::Permissions;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::time::Duration;

use pop_api_error::ApiError;
use pop_dag::unixfs::{ChunkingOptions, is_partial_name};
use pop_dag::walk::walk_local;
use pop_dag::{Block, Buf, Cid, MemoryBlocks, Scope};
use pop_rpc::ErrorCode;
use pop_store::{Options, Ref, Staging, Store};

use super::*;

/// The size of the large file in leaves of 1 MiB.
const LEAVES: u8 = 7;

static UNLIMITED: EarlyLimits = EarlyLimits { writers: Semaphore::const_new(100), min_free: ByteCount::ZERO };

/// Content, an empty store, and an empty directory for the output.
struct Fixture {
    dir: tempfile::TempDir,
    store: Store,
    staging: Staging,
    pool: Pool,
    /// All blocks in the order of a transfer.
    content: Vec<Block>,
    blocks: Arc<ArrivingBlocks>,
    job: OutputJob,
}

fn large_file() -> Vec<u8> {
    (0..LEAVES).flat_map(|leaf| vec![leaf; 1 << 20]).collect()
}

impl Fixture {
    /// Imports `source`, which is the directory `tree` or its file `tree/large`.
    fn new(source: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        ["tree/below", "out", "tmp", "repo"].iter().for_each(|name| fs::create_dir_all(path(name)).unwrap());
        fs::write(path("tree/below/small"), "small").unwrap();
        fs::write(path("tree/large"), large_file()).unwrap();
        symlink("../elsewhere", path("tree/outside")).unwrap();
        let (mut memory, mut content) = (MemoryBlocks::new(), Vec::new());
        let root = unixfs::add_path(&path(source), &ChunkingOptions::default(), &mut memory, &mut |_| ());
        let root = root.unwrap().cid;
        let mut collect = |cid: &Cid, data: &Buf| {
            content.push(Block::verify(*cid, data.clone()).unwrap());
            Ok(())
        };
        walk_local(root, &Scope::all(), &memory, &mut collect).unwrap();
        let store = Store::open(&path("repo"), Options::default()).unwrap();
        let job = OutputJob {
            target: root.into(),
            bytes: None,
            path: path("out/copy"),
            umask: Some(0o022),
            replace: true,
            force: false,
            tmp: path("tmp"),
            progress: Reporter::with_queue(),
        };
        let (staging, blocks) = (store.stage("test").unwrap(), Arc::<ArrivingBlocks>::default());
        blocks.set_staging(&staging);
        Self { dir, store, staging, pool: Pool::new(), content, blocks, job }
    }

    fn stage(&self, blocks: &[Block]) {
        for block in blocks {
            self.staging.put(block).unwrap();
            self.blocks.on_progress(self.staging.bytes());
        }
    }

    /// Stages all blocks except the last two.
    fn begin(&self) {
        self.stage(&self.content[..self.content.len() - 2]);
    }

    /// Stages all blocks, and commits them.
    fn commit(&self) {
        self.stage(&self.content);
        self.staging.clone().commit(Ref { complete: true, ..Ref::new(self.job.target.cid) }).unwrap();
    }

    /// Returns the number of temporary entries next to the output.
    fn partial_count(&self) -> usize {
        let entries = fs::read_dir(self.dir.path().join("out")).unwrap();
        entries
            .filter(|entry| is_partial_name(&entry.as_ref().unwrap().file_name(), std::process::id()))
            .count()
    }

    /// Stages most blocks, and waits until the temporary output exists.
    async fn begin_output(&self) {
        self.begin();
        let mut checks = tokio::time::interval(Duration::from_millis(2));
        let created = async {
            while self.partial_count() == 0 {
                checks.tick().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(100), created).await.unwrap();
    }

    /// Returns the result of the early output, after which nothing temporary may be left.
    async fn run(
        &self,
        limits: &'static EarlyLimits,
        retrieval: impl Future<Output = Result<()>>,
    ) -> Result<bool> {
        let result = self.job.write_limited(retrieval, Arc::clone(&self.blocks), &self.pool, limits).await;
        assert_eq!((self.partial_count(), fs::read_dir(&self.job.tmp).unwrap().count()), (0, 0));
        result.map(|((), written)| written)
    }

    /// Runs a successful retrieval, and calls `meanwhile` while the temporary output exists.
    async fn run_with(&self, meanwhile: impl FnOnce(&Path)) -> Result<bool> {
        let retrieval = async {
            self.begin_output().await;
            meanwhile(&self.job.path);
            self.commit();
            Ok(())
        };
        self.run(&UNLIMITED, retrieval).await
    }
}

#[tokio::test]
async fn a_file_replaces_the_old_one_only_after_the_commit_and_keeps_its_mode() {
    let fixture = Fixture::new("tree/large");
    let path = &fixture.job.path;
    fs::write(path, "old").unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o640)).unwrap();
    assert!(fixture.run_with(|path| assert_eq!(fs::read(path).unwrap(), b"old")).await.unwrap());
    assert!(fs::read(path).unwrap() == large_file());
    assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o640);
}

#[tokio::test]
async fn a_range_is_written_early() {
    let mut fixture = Fixture::new("tree/large");
    fixture.job.bytes = Some("1000:*".parse().unwrap());
    assert!(fixture.run_with(|path| assert!(!path.exists())).await.unwrap());
    assert!(fs::read(&fixture.job.path).unwrap() == large_file()[1000..]);
}

#[tokio::test]
async fn a_directory_appears_after_the_commit_and_reports_what_was_skipped() {
    let fixture = Fixture::new("tree");
    let path = &fixture.job.path;
    let error = fixture.run_with(|path| assert!(!path.exists())).await.unwrap_err();
    assert!(error.0.message.ends_with("0 renamed, 1 skipped"), "{error:?}");
    assert!(fs::read(path.join("large")).unwrap() == large_file());
    assert_eq!(fs::read(path.join("below/small")).unwrap(), b"small");
    assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o755);
    assert!(error.0.hint.unwrap().starts_with("skipped \"outside\""));
}

#[tokio::test]
async fn a_failed_retrieval_leaves_nothing_even_if_all_blocks_have_arrived() {
    for (source, is_complete) in
        [("tree", false), ("tree", true), ("tree/large", false), ("tree/large", true)]
    {
        let fixture = Fixture::new(source);
        let error = ApiError::new(ErrorCode::TimedOut, "no data");
        let retrieval = async {
            fixture.begin_output().await;
            fixture.stage(if is_complete { &fixture.content } else { &[] });
            Err(error.clone())
        };
        assert_eq!(fixture.run(&UNLIMITED, retrieval).await, Err(error.clone()));
        assert!(!fixture.job.path.exists(), "{source}");
    }
}

#[tokio::test]
async fn a_cancelled_call_leaves_nothing() {
    for source in ["tree", "tree/large"] {
        let fixture = Fixture::new(source);
        tokio::select! {
            result = fixture.run(&UNLIMITED, std::future::pending()) => panic!("{result:?}"),
            () = fixture.begin_output() => {}
        }
        fixture.pool.close().await;
        assert_eq!(fs::read_dir(fixture.dir.path().join("out")).unwrap().count(), 0, "{source}");
    }
}

#[tokio::test]
async fn a_path_that_is_created_meanwhile_is_not_replaced() {
    for source in ["tree", "tree/large"] {
        let mut fixture = Fixture::new(source);
        fixture.job.replace = false;
        assert!(!fixture.run_with(|path| fs::write(path, "other").unwrap()).await.unwrap());
        assert_eq!(fixture.job.write(&fixture.store).unwrap_err().0.code, ErrorCode::Refused);
        assert_eq!(fs::read(&fixture.job.path).unwrap(), b"other");
    }
}

#[tokio::test]
async fn a_mode_that_is_changed_meanwhile_is_kept() {
    let fixture = Fixture::new("tree/large");
    let (path, chmod) =
        (&fixture.job.path, |path: &Path, mode| fs::set_permissions(path, Permissions::from_mode(mode)));
    fs::write(path, "old").unwrap();
    chmod(path, 0o644).unwrap();
    assert!(!fixture.run_with(|path| chmod(path, 0o600).unwrap()).await.unwrap());
    fixture.job.write(&fixture.store).unwrap();
    assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
}

#[test]
fn an_existing_directory_and_a_nearly_full_disk_get_nothing_early() {
    for (source, exists, min_free) in
        [("tree", true, 0), ("tree", false, u64::MAX), ("tree/large", false, u64::MAX)]
    {
        let fixture = Fixture::new(source);
        let path = &fixture.job.path;
        if exists {
            fs::create_dir(path).unwrap();
        }
        fixture.commit();
        fixture.blocks.end(true);
        assert_eq!(fixture.job.write_early(&fixture.blocks, ByteCount::new(min_free)), None);
        assert_eq!((path.exists(), path.join("large").exists(), fixture.partial_count()), (exists, false, 0));
    }
}

#[tokio::test]
async fn without_a_free_writer_the_retrieval_runs_alone() {
    static BUSY: EarlyLimits = EarlyLimits { writers: Semaphore::const_new(0), min_free: ByteCount::ZERO };
    let fixture = Fixture::new("tree/large");
    let retrieval = async {
        fixture.begin();
        tokio::task::yield_now().await;
        fixture.commit();
        Ok(())
    };
    assert_eq!(fixture.run(&BUSY, retrieval).await, Ok(false));
    assert!(!fixture.job.path.exists());
}
