//! A configured zone: its keys, and the mapping between its URLs and those of its origin.

use std::sync::Arc;

use http::Uri;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use pop_config::Zone;
use pop_dag::hash::{Digest, sha256};
use pop_rpc::ZoneEntry;

use crate::failure::Failure;

/// The hash of a zone with a path and a query. The entries of a key differ in scheme and variant.
pub(crate) type Key = Digest;

/// A zone that this node serves.
#[derive(Debug)]
pub(crate) struct ActiveZone {
    pub(crate) config: Zone,
    /// A hash of the whole setting. A zone with another origin has other entries.
    pub(crate) id: u64,
    /// The counters, which a zone of the same name takes over.
    pub(crate) stats: Arc<Mutex<ZoneEntry>>,
    /// Why the last request to the origin got no response.
    pub(crate) last_error: Mutex<Option<String>>,
}

impl ActiveZone {
    pub(crate) fn new(config: Zone, stats: Arc<Mutex<ZoneEntry>>) -> Self {
        Self { id: short_hash(config.to_string().as_bytes()), config, stats, last_error: Mutex::default() }
    }

    /// Returns the setting with the counters.
    pub(crate) fn describe(&self) -> ZoneEntry {
        let (mut entry, zone) = (self.stats.lock().clone(), &self.config);
        (entry.zone, entry.origin) = (zone.name().to_owned(), zone.origin().to_owned());
        (entry.path, entry.share) = (zone.path().to_owned(), zone.is_shared());
        entry
    }

    /// Returns the key of a path with its query, exactly as clients send them.
    pub(crate) fn key(&self, target: &str) -> Key {
        sha256(&[&self.id.to_be_bytes(), target.as_bytes()].concat())
    }

    /// Returns the URL at the origin for a path with its query.
    ///
    /// # Errors
    /// The origin could resolve the path to one outside of the zone.
    pub(crate) fn origin_url(&self, target: &str) -> Result<Uri, Failure> {
        let rest = target.strip_prefix(self.config.path()).ok_or(Failure::Path)?;
        if !self.origin_path().is_empty() {
            let path: Vec<u8> = percent_decode_str(without_query(rest)).collect();
            if path.split(|byte| b"/\\;".contains(byte)).any(|segment| segment == b"..") {
                return Err(Failure::Path);
            }
        }
        format!("{}/{rest}", self.config.origin()).parse().map_err(|_| Failure::Path)
    }

    /// Returns the path in this zone for a URL or an absolute path at the origin, if it has one.
    pub(crate) fn target_of(&self, location: &str) -> Option<String> {
        let rest =
            location.strip_prefix(self.config.origin()).or_else(|| location.strip_prefix(self.origin_path()));
        // Browsers take a path that begins with two slashes for a host.
        let rest = rest?.strip_prefix('/').filter(|rest| !rest.starts_with(['/', '\\', '\t']))?;
        Some(format!("{}{rest}", self.config.path()))
    }

    /// Returns the path of the origin without a slash at its end.
    fn origin_path(&self) -> &str {
        let origin = self.config.origin();
        origin.match_indices('/').nth(2).map_or("", |(at, _)| &origin[at..])
    }
}

/// Returns the path of a request's target.
pub(crate) fn without_query(target: &str) -> &str {
    target.split_once('?').map_or(target, |(path, _)| path)
}

/// Returns a hash that is the same on all members.
pub(crate) fn short_hash(bytes: &[u8]) -> u64 {
    sha256(bytes).first_chunk().copied().map_or(0, u64::from_be_bytes)
}
