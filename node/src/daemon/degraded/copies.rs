//! The last valid content of the lists and certificates of a service, which a running node has in its memory.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use pop_config::Config;
use pop_config::internal::copy_value;
use pop_config::repo::write_private_file;
use pop_serving::internal::ContentLists;
use pop_task::error_chain;
use pop_text::internal::{ReloadPolicy, ReloadResult, ReloadingFile, read_file};

use super::{INTERVAL, is_pipe, read_error};
use crate::daemon::last_run::is_service;
use crate::node::NodeState;
use crate::tasks::Tasks;

/// The folder in the repo. The name of a copy is a hash of the original's path, so that it never stands for another file.
const FOLDER: &str = "config.last-files";
/// The size in bytes above which a file gets no copy.
const MAX_SIZE: u64 = 256 << 20;
/// How long a node that stops waits for the copies. Visitors wait too if it restarts.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Files that are valid together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopiedFiles {
    DenyList,
    AllowList,
    Certificate,
    AcmeRoots,
}

/// The task that keeps the copies up to date. Clones share its state.
#[derive(Clone, Default)]
pub(crate) struct FileCopier(Arc<Mutex<Option<Vec<Watched>>>>);

/// The originals of one kind, which are read only when they have changed.
struct Watched {
    files: CopiedFiles,
    paths: Vec<PathBuf>,
    versions: ReloadingFile<2>,
}

impl CopiedFiles {
    const ALL: [Self; 4] = [Self::DenyList, Self::AllowList, Self::Certificate, Self::AcmeRoots];

    pub(super) const fn keys(self) -> &'static [&'static str] {
        match self {
            Self::DenyList => &["gateway_deny_file"],
            Self::AllowList => &["gateway_allow_file"],
            Self::Certificate => &["tls_cert_file", "tls_key_file"],
            Self::AcmeRoots => &["acme_roots_file"],
        }
    }

    /// Returns why the files in `config` cannot be used. Blocks the thread.
    pub(super) fn find_error(self, config: &Config, repo: &Path) -> Option<String> {
        let paths = self.paths(config);
        let first = paths.first().filter(|_| !paths.iter().any(|path| is_pipe(path)))?;
        let list_error = |deny, allow| Some(error_chain(&ContentLists::new(deny, allow).load().err()?));
        match self {
            Self::DenyList => list_error(Some(first.clone()), None),
            Self::AllowList => list_error(None, Some(first.clone())),
            Self::Certificate => {
                Some(error_chain(&pop_gateway::check_certificate_files(first, paths.get(1)?).err()?))
            }
            Self::AcmeRoots => read_error(first).or_else(|| acme_error(config, repo, self.keys())),
        }
    }

    /// Makes `config` name the copies, if they are valid. Returns whether they are. Blocks the thread.
    pub(super) fn use_copies(self, config: &mut Config, repo: &Path) -> bool {
        let with_copies = self.with_paths(config, |path| self.copy_of(path, repo));
        let are_valid = self.find_error(&with_copies, repo).is_none();
        if are_valid {
            *config = with_copies;
        }
        are_valid
    }

    fn paths_mut(self, config: &mut Config) -> impl Iterator<Item = &mut PathBuf> {
        let settings = match self {
            Self::DenyList => vec![&mut config.gateway_deny_file],
            Self::AllowList => vec![&mut config.gateway_allow_file],
            Self::Certificate => vec![&mut config.tls_cert_file, &mut config.tls_key_file],
            Self::AcmeRoots => vec![&mut config.acme_roots_file],
        };
        settings.into_iter().flatten()
    }

    fn paths(self, config: &Config) -> Vec<PathBuf> {
        self.paths_mut(&mut config.clone()).map(std::mem::take).collect()
    }

    fn with_paths(self, config: &Config, replace: impl Fn(&Path) -> PathBuf) -> Config {
        let mut changed = config.clone();
        self.paths_mut(&mut changed).for_each(|path| *path = replace(path));
        changed
    }

    fn copy_of(self, original: &Path, repo: &Path) -> PathBuf {
        let hash = pop_dag::hash::sha256(original.as_os_str().as_bytes());
        let hash = hash.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte));
        repo.join(FOLDER).join(format!("{}-{hash:016x}", self.keys().first().unwrap_or(&"")))
    }

    /// Replaces the copies if the originals are valid. Blocks the thread.
    fn update(self, config: &Config, repo: &Path) -> io::Result<()> {
        let mut paths = self.paths(config);
        // A certificate and its key can share a file.
        paths.dedup();
        if !paths.iter().all(|path| path.is_file() && read_error(path).is_none()) {
            return Ok(());
        }
        // The check reads these, because the originals can change after it.
        let staged = |path: &Path| self.copy_of(path, repo).with_extension("next");
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(repo.join(FOLDER))?;
        let read = |path: &Path| read_file(path, MAX_SIZE).map_err(io::Error::other);
        let is_copied = |path: &PathBuf| {
            read(path).is_ok_and(|own| read(&self.copy_of(path, repo)).is_ok_and(|copy| copy == own))
        };
        if paths.iter().all(is_copied) {
            return Ok(());
        }
        paths.iter().try_for_each(|path| write_private_file(&staged(path), &read(path)?))?;
        if self.find_error(&self.with_paths(config, staged), repo).is_some() {
            return paths.iter().try_for_each(|path| std::fs::remove_file(staged(path)));
        }
        paths.iter().try_for_each(|path| std::fs::rename(staged(path), self.copy_of(path, repo)))?;
        std::fs::File::open(repo.join(FOLDER))?.sync_all()
    }
}

impl Watched {
    fn new(files: CopiedFiles, config: &Config) -> Option<Self> {
        let paths = files.paths(config);
        let ends = [paths.first()?.clone(), paths.last()?.clone()];
        Some(Self { files, paths, versions: ReloadingFile::new(ends, ReloadPolicy::Immediately) })
    }

    fn copies(&self, repo: &Path) -> impl Iterator<Item = PathBuf> {
        self.paths.iter().map(move |path| self.files.copy_of(path, repo))
    }
}

impl FileCopier {
    /// Starts it for a service. A node that runs by hand in its repo has it too, or the copies would become outdated.
    pub(crate) fn start(node: &NodeState, tasks: &mut Tasks) -> Option<Self> {
        let copier = (is_service() || node.repo.join(FOLDER).is_dir()).then(Self::default)?;
        tasks.spawn_endless("copies of files", copier.clone().run(node.clone()));
        Some(copier)
    }

    /// Copies the last changes. Cancel safe.
    pub(crate) async fn close(&self, node: &NodeState) {
        // The folder of a file can hang.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.update(node)).await;
    }

    async fn run(self, node: NodeState) {
        loop {
            self.update(&node).await;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Copies what has changed. Cancel safe.
    async fn update(&self, node: &NodeState) {
        let copier = self.clone();
        let config = node.stated_settings();
        let repo = node.repo.clone();
        // A panic only leaves the copies as they are.
        let _ = tokio::task::spawn_blocking(move || copier.update_now(&config, &repo)).await;
    }

    fn update_now(&self, config: &Config, repo: &Path) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let current: Vec<_> =
            CopiedFiles::ALL.into_iter().filter_map(|files| Watched::new(files, config)).collect();
        let copies =
            |all: &[Watched]| all.iter().flat_map(|watched| watched.copies(repo)).collect::<Vec<_>>();
        let needed = copies(&current);
        if known.as_deref().is_none_or(|known| copies(known) != needed) {
            let found = std::fs::read_dir(repo.join(FOLDER)).into_iter().flatten().flatten();
            remove(found.map(|entry| entry.path()).filter(|path| !needed.contains(path)));
            *known = Some(current);
        }
        for watched in known.iter_mut().flatten() {
            let files = watched.files;
            if let ReloadResult::Failed(error) = watched.versions.check(|_| files.update(config, repo)) {
                tracing::warn!(%error, settings = files.keys().join(" "), "cannot copy a file for the next start");
                // An outdated list would allow what was forbidden since.
                remove(watched.copies(repo));
            }
        }
    }
}

/// Returns why certificates cannot be ordered with these settings of `config` alone. Blocks the thread.
pub(super) fn acme_error(config: &Config, repo: &Path, keys: &[&'static str]) -> Option<String> {
    let mut alone = Config::default();
    for key in ["gateway_listen", "domains", "acme"].iter().chain(keys) {
        copy_value(&mut alone, config, key);
    }
    Some(error_chain(&crate::web::check_files(&alone, repo).err()?))
}

fn remove(paths: impl Iterator<Item = PathBuf>) {
    for path in paths {
        // It may not exist.
        let _ = std::fs::remove_file(path);
    }
}
