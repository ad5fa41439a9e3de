//! Storage of the ACME account and certificate on disk. Only the owner can read the files, and each is written
//! atomically. Several nodes can share the files: only the one with the lock for orders writes them.

use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use pop_http::server::{MAX_FILE, TlsError};
use pop_os::text::{check_answers, read_file};
use pop_os::{PRIVATE_MODE, replace_file, sync_parent};
use sha2::{Digest as _, Sha256};
use tokio::runtime::{Handle, RuntimeFlavor};

use super::config::AcmeConfig;

/// The end of the names of the files with certificates.
const CERTIFICATE: &str = "certificate.pem";

/// The folder in which the ACME account and the certificate of one certificate authority are stored.
#[derive(Clone)]
pub(super) struct AcmeCache {
    folder: PathBuf,
    /// The node's own folder of the authority, if `folder` is shared.
    copies: Option<PathBuf>,
    /// The start of the names of the files that belong to one certificate.
    prefix: String,
}

/// The lock for orders, which ends when this is dropped.
pub(super) struct OrderLock {
    file: Option<File>,
    path: PathBuf,
}

impl Drop for OrderLock {
    fn drop(&mut self) {
        let mut file = self.file.take();
        // Closing a file waits for its file system too.
        if with_file(&self.path, || file.take().map(|file| file.unlock()).transpose()).is_err() {
            let _ = std::thread::Builder::new().spawn(move || drop(file));
        }
    }
}

impl AcmeCache {
    /// Opens the folder of the configured authority in the shared storage, or else in `cache`. Creates it if necessary.
    ///
    /// # Errors
    /// The folder cannot be created.
    pub(super) fn open(cache: &Path, config: &AcmeConfig) -> Result<Self, TlsError> {
        let shared = config.options.shared_storage.as_deref();
        let folder = shared.unwrap_or(cache).join(folder_name(&config.directory));
        create_private_folder(&folder).map_err(|source| TlsError::File { path: folder.clone(), source })?;
        // The two folders can be new. The node may lack the permission to read the one that contains them.
        folder.ancestors().take(2).for_each(|created| _ = sync_parent(created));
        let copies = Some(cache.join(folder_name(&config.directory))).filter(|own| *own != folder);
        let cache = Self { folder, copies, prefix: String::new() };
        // Nodes with different names must not replace the certificates of each other.
        Ok(if shared.is_some() { cache.for_names(config) } else { cache })
    }

    /// Returns the same folder and account, with separate files for the certificate with the names in `config`.
    pub(super) fn for_names(&self, config: &AcmeConfig) -> Self {
        let hash = Sha256::digest(config.sorted_names());
        let hash = hash.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte));
        Self { prefix: format!("{hash:016x}-"), ..self.clone() }
    }

    /// Returns the same folder, with the backoff that applies to all orders of the account.
    pub(super) fn for_account(&self) -> Self {
        Self { prefix: "account-".to_owned(), ..self.clone() }
    }

    /// Takes the lock for orders. Returns `None` if another node has it.
    pub(super) fn try_lock(&self) -> Result<Option<OrderLock>, TlsError> {
        let path = self.folder.join("order.lock");
        let lock = || {
            let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(&path)?;
            match file.try_lock() {
                Ok(()) => Ok(Some(OrderLock { file: Some(file), path: path.clone() })),
                Err(TryLockError::WouldBlock) => Ok(None),
                Err(TryLockError::Error(error)) => Err(error),
            }
        };
        with_file(&path, lock)
    }

    /// Returns the path of the file that says until when no certificate is ordered.
    pub(super) fn backoff_path(&self) -> PathBuf {
        self.folder.join(format!("{}backoff.json", self.prefix))
    }

    /// Reads the stored backoff; `None` if there is none.
    pub(super) fn read_backoff(&self) -> Result<Option<Vec<u8>>, TlsError> {
        read_if_exists(&self.backoff_path())
    }

    /// Stores the backoff.
    pub(super) fn store_backoff(&self, json: &[u8]) -> Result<(), TlsError> {
        write_atomically(&self.backoff_path(), json)
    }

    /// Removes the stored backoff, if there is one.
    pub(super) fn remove_backoff(&self) -> Result<(), TlsError> {
        remove_if_exists(&self.backoff_path())
    }

    fn order_path(&self) -> PathBuf {
        self.folder.join(format!("{}order.json", self.prefix))
    }

    /// Reads the finalized order with its key; `None` if there is none.
    pub(super) fn read_order(&self) -> Result<Option<Vec<u8>>, TlsError> {
        read_if_exists(&self.order_path())
    }

    /// Stores that order.
    pub(super) fn store_order(&self, json: &[u8]) -> Result<(), TlsError> {
        write_atomically(&self.order_path(), json)
    }

    /// Removes that order, if there is one.
    pub(super) fn remove_order(&self) -> Result<(), TlsError> {
        remove_if_exists(&self.order_path())
    }

    /// Reads the open challenges in the file with this name; `None` if there never were any.
    pub(super) fn read_challenges(&self, file: &str) -> Result<Option<Vec<u8>>, TlsError> {
        read_if_exists(&self.folder.join(file))
    }

    /// Stores the open challenges in the file with this name.
    pub(super) fn store_challenges(&self, file: &str, json: &[u8]) -> Result<(), TlsError> {
        write_atomically(&self.folder.join(file), json)
    }

    /// Returns the path of the file with the ACME account.
    fn account_path(&self) -> PathBuf {
        self.folder.join("account.json")
    }

    /// Returns the path of the file with the certificate. The file also contains its key, so that both are replaced
    /// together.
    pub(super) fn certificate_path(&self) -> PathBuf {
        self.folder.join(format!("{}{CERTIFICATE}", self.prefix))
    }

    /// Reads the stored ACME account; `None` if there is none.
    pub(super) fn read_account(&self) -> Result<Option<Vec<u8>>, TlsError> {
        read_if_exists(&self.account_path())
    }

    /// Reads the stored certificate and its key; `None` if there are none.
    pub(super) fn read_certificate(&self) -> Result<Option<Vec<u8>>, TlsError> {
        read_if_exists(&self.certificate_path())
    }

    /// Returns the folder of the authority.
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Stores the ACME account.
    pub(super) fn store_account(&self, json: &[u8]) -> Result<(), TlsError> {
        write_atomically(&self.account_path(), json)
    }

    /// Stores a certificate and its key.
    pub(super) fn store_certificate(&self, pem: &str) -> Result<(), TlsError> {
        write_atomically(&self.certificate_path(), pem.as_bytes())
    }

    /// Copies a certificate of a shared folder to the node's own, so that a start without that folder serves HTTPS.
    pub(super) fn store_copy(&self, pem: &str) -> Result<(), TlsError> {
        let Some(folder) = &self.copies else { return Ok(()) };
        create_private_folder(folder).map_err(|source| TlsError::File { path: folder.clone(), source })?;
        let path = folder.join(format!("{}{CERTIFICATE}", self.prefix));
        if read_if_exists(&path)?.as_deref() == Some(pem.as_bytes()) {
            return Ok(());
        }
        write_atomically(&path, pem.as_bytes())
    }

    /// Removes the stored ACME account, because the authority no longer knows it.
    pub(super) fn remove_account(&self) -> Result<(), TlsError> {
        let path = self.account_path();
        with_file(&path, || std::fs::remove_file(&path))
    }
}

/// Reads all certificates in the folder of an authority, for whichever names they were ordered. Skips files that cannot be read.
pub(super) fn read_certificates_in(folder: &Path) -> Vec<Vec<u8>> {
    let files = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let files = files.filter(|file| file.file_name().to_string_lossy().ends_with(CERTIFICATE));
    files.filter_map(|file| read_file(&file.path(), MAX_FILE).ok()).collect()
}

/// Creates a folder that only its owner can use, unless it exists.
pub(super) fn create_private_folder(folder: &Path) -> std::io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// Returns the name of the folder for a certificate authority, given its ACME directory URL.
fn folder_name(directory: &str) -> String {
    /// Most file systems allow up to 255 bytes.
    const MAX_LENGTH: usize = 200;
    let rest = directory.split_once("://").map_or(directory, |(_, rest)| rest);
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let text: String = rest.chars().map(plain).take(MAX_LENGTH).collect();
    let text = text.trim_matches('-');
    if text.is_empty() { "authority".to_owned() } else { text.to_owned() }
}

/// Reads a file; `None` if it does not exist.
fn read_if_exists(path: &Path) -> Result<Option<Vec<u8>>, TlsError> {
    with_file(path, || if_exists(read_file(path, MAX_FILE).map_err(|error| error.source)))
}

fn remove_if_exists(path: &Path) -> Result<(), TlsError> {
    with_file(path, || if_exists(std::fs::remove_file(path))).map(drop)
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Runs an operation on a file, unless its folder hangs. That can be a network mount, for which no other task may wait.
fn with_file<T>(path: &Path, operation: impl FnOnce() -> io::Result<T>) -> Result<T, TlsError> {
    let run = || check_answers(path.parent().unwrap_or(path)).and_then(|()| operation());
    let has_workers =
        Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    let result = if has_workers { tokio::task::block_in_place(run) } else { run() };
    result.map_err(|source| TlsError::File { path: path.to_owned(), source })
}

/// Writes a new file and renames it, so that readers see either the old or the new content, also after a power cut.
fn write_atomically(path: &Path, content: &[u8]) -> Result<(), TlsError> {
    with_file(path, || replace_file(path, content, PRIVATE_MODE))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn files_are_readable_only_by_their_owner() {
        let folder = tempfile::tempdir().unwrap();
        let (names, options) = (["a.example".to_owned()], crate::settings::AcmeOptions::default());
        let config = AcmeConfig::new(&names, "https://ca.example/directory", None, None, &options).unwrap();
        let cache = AcmeCache::open(&folder.path().join("acme"), &config).unwrap();
        assert!(cache.read_account().unwrap().is_none());
        cache.store_account(b"{}").unwrap();
        cache.store_certificate("one").unwrap();
        std::fs::write(cache.certificate_path().with_added_extension("new"), "left over").unwrap();
        cache.store_certificate("two").unwrap();
        assert_eq!(cache.read_certificate().unwrap().unwrap(), b"two");
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&cache.account_path()), 0o600);
        assert_eq!(mode(&cache.certificate_path()), 0o600);
        assert_eq!(mode(&cache.folder), 0o700);
        assert_eq!(mode(&folder.path().join("acme")), 0o700);
        cache.remove_account().unwrap();
        assert!(cache.read_account().unwrap().is_none());
    }

    #[test]
    fn a_node_without_its_shared_folder_finds_a_copy_of_the_certificate() {
        let [own, shared] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let open = |shared_storage| {
            let options = crate::settings::AcmeOptions { shared_storage, ..Default::default() };
            let config =
                AcmeConfig::new(&["a.example".to_owned()], "https://ca.example/", None, None, &options);
            AcmeCache::open(own.path(), &config.unwrap()).unwrap()
        };
        open(Some(shared.path().to_owned())).store_copy("shared").unwrap();
        assert_eq!(read_certificates_in(open(None).folder()), [b"shared"]);
    }

    #[test]
    fn each_authority_has_its_own_folder() {
        assert_eq!(folder_name("https://acme.example/dir?x"), "acme-example-dir-x");
        assert_ne!(folder_name("https://acme.example/a"), folder_name("https://acme.example/b"));
        assert_eq!(folder_name("https://../../"), "authority");
    }
}
