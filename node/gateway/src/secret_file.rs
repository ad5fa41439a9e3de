//! Small files with secrets, which can be replaced while the node runs.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long the result of a reading is used, also an error.
const MAX_AGE: Duration = Duration::from_secs(1);

/// The last reading of a file.
pub struct SecretFile<T> {
    read: fn(&Path) -> Result<T, String>,
    last: Mutex<Option<Reading<T>>>,
}

struct Reading<T> {
    path: PathBuf,
    at: Instant,
    result: Result<Arc<T>, String>,
}

impl<T: Send + 'static> SecretFile<T> {
    /// Creates the cache for a function that reads a file, and may block.
    pub const fn new(read: fn(&Path) -> Result<T, String>) -> Self {
        Self { read, last: Mutex::new(None) }
    }

    /// Returns what the file had at most a second ago. Cancel safe.
    ///
    /// # Errors
    /// The file cannot be read, or is invalid.
    pub async fn get(&self, path: &Path) -> Result<Arc<T>, String> {
        let lock = || self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(last) = lock().as_ref().filter(|last| last.path == path && last.at.elapsed() < MAX_AGE) {
            return last.result.clone();
        }
        let (read, owned) = (self.read, path.to_owned());
        let result = tokio::task::spawn_blocking(move || read(&owned)).await;
        let result = result.map_err(|error| error.to_string())?.map(Arc::new);
        *lock() = Some(Reading { path: path.to_owned(), at: Instant::now(), result: result.clone() });
        result
    }
}

impl<T> std::fmt::Debug for SecretFile<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SecretFile")
    }
}
