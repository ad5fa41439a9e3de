//! What the gateway needs of the node for sites and zones, besides the methods of [`Content`](crate::Content).

use std::path::PathBuf;

/// The node's side of signed URLs.
pub trait HostService: Send + Sync {
    /// Returns the file with the keys for signed URLs, if one is set. Must not block.
    fn signing_key_file(&self) -> Option<PathBuf>;
}
