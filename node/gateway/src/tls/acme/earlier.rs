//! The certificates that were stored with another `acme_directory` or `acme_storage`. Handshakes use them while a name has
//! none from the configured authority, so a wrong value does not end HTTPS. They never delay an order, and no member gets them.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use pop_http_server::internal::{Certificate, MAX_FILE, TlsError};
use pop_platform::internal::{PRIVATE_MODE, replace_file};
use pop_text::internal::read_file;

use super::cache::{AcmeCache, read_certificates_in};

/// The file in the node's own folder that lists the shared folders that it has used, the latest first.
const STORAGES: &str = "storages.json";
/// The number of folders in that list. A further one replaces the oldest.
const MAX_STORAGES: usize = 8;

/// Returns the folders that can have certificates: the node's `own`, and all shared ones. Records the one that is `shared` now.
pub(super) fn storages(own: &Path, shared: Option<&Path>) -> Vec<PathBuf> {
    let path = own.join(STORAGES);
    let listed = read_file(&path, MAX_FILE).ok().and_then(|json| serde_json::from_slice(&json).ok());
    let mut folders: Vec<PathBuf> = listed.unwrap_or_default();
    if let Some(shared) = shared
        && folders.first().is_none_or(|latest| latest != shared)
    {
        folders.retain(|folder| folder != shared);
        folders.insert(0, shared.to_owned());
        folders.truncate(MAX_STORAGES);
        if let Err(error) = store(own, &folders) {
            tracing::warn!(%error, "cannot record the folder for certificates");
        }
    }
    folders.push(own.to_owned());
    folders
}

/// Reads the valid certificates in `storages`, except those of `current`. The preferred one comes first: the latest, unless it
/// is from a staging authority, which clients do not trust.
pub(super) fn read_certificates(
    storages: &[PathBuf],
    current: &AcmeCache,
    parse: impl Fn(&[u8]) -> Result<Certificate, TlsError>,
    now: SystemTime,
) -> Vec<Certificate> {
    let mut found = Vec::new();
    let authorities = storages.iter().flat_map(std::fs::read_dir).flatten().flatten();
    for authority in authorities.filter(|authority| authority.path() != current.folder()) {
        let is_staging = authority.file_name().to_string_lossy().contains("staging");
        let parsed = read_certificates_in(&authority.path()).into_iter().filter_map(|pem| parse(&pem).ok());
        let valid = parsed.filter(|parsed| (parsed.valid_from..parsed.valid_until).contains(&now));
        found.extend(valid.map(|certificate| (is_staging, certificate)));
    }
    found.sort_by_key(|(is_staging, certificate)| (*is_staging, Reverse(certificate.valid_from)));
    found.into_iter().map(|(_, certificate)| certificate).collect()
}

fn store(own: &Path, folders: &[PathBuf]) -> std::io::Result<()> {
    super::cache::create_private_folder(own)?;
    replace_file(&own.join(STORAGES), &serde_json::to_vec(folders)?, PRIVATE_MODE)
}
