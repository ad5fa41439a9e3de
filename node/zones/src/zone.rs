//! A configured zone: its keys, and the mapping between its URLs and those of its origin.

use std::collections::HashMap;
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};

use http::Uri;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use pop_config::Zone;
use pop_dag::hash::{Digest, sha256};
use pop_rpc::ZoneEntry;

use crate::failure::Failure;
use crate::health::OriginHealth;
use crate::rules::location;

/// How long a member that has failed is not asked for the responses of a zone.
const MEMBER_PAUSE: Duration = Duration::from_secs(10);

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
    pub(crate) health: Mutex<OriginHealth>,
    /// The members that have failed, and when.
    paused: Mutex<HashMap<u32, Instant>>,
    /// When this node last checked whether it reaches an origin that a member does not.
    checked: Mutex<Option<Instant>>,
    /// The warning that `s-maxage` cancels other directives.
    pub(crate) stale_warning: Once,
}

impl ActiveZone {
    pub(crate) fn new(config: Zone, stats: Arc<Mutex<ZoneEntry>>) -> Self {
        Self {
            id: short_hash(config.to_string().as_bytes()),
            config,
            stats,
            last_error: Mutex::default(),
            health: Mutex::default(),
            paused: Mutex::default(),
            checked: Mutex::default(),
            stale_warning: Once::new(),
        }
    }

    pub(crate) fn is_origin_silent(&self) -> bool {
        self.health.lock().is_silent(Instant::now())
    }

    pub(crate) fn has_origin_timed_out(&self) -> bool {
        self.health.lock().has_timed_out(Instant::now())
    }

    /// Lets the requests of this zone avoid a member for a while.
    pub(crate) fn pause_member(&self, member: u32) {
        tracing::debug!(zone = self.config.name(), member, "member cannot serve the zone");
        self.paused.lock().insert(member, Instant::now());
    }

    pub(crate) fn is_member_paused(&self, member: u32) -> bool {
        self.paused.lock().get(&member).is_some_and(|since| since.elapsed() < MEMBER_PAUSE)
    }

    /// Returns true once in the time of a pause.
    pub(crate) fn may_check_member(&self) -> bool {
        let mut checked = self.checked.lock();
        checked.take_if(|since| since.elapsed() >= MEMBER_PAUSE);
        let is_due = checked.is_none();
        checked.get_or_insert_with(Instant::now);
        is_due
    }

    /// Returns the setting with the counters.
    pub(crate) fn describe(&self) -> ZoneEntry {
        let (mut entry, zone) = (self.stats.lock().clone(), &self.config);
        (entry.zone, entry.origin) = (zone.name().to_owned(), zone.origin().to_owned());
        (entry.path, entry.share) = (zone.path().to_owned(), zone.is_shared());
        entry.origin_silent = self.is_origin_silent();
        entry.origin_error.clone_from(&self.last_error.lock());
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

    /// Returns the path of the origin without a slash at its end.
    fn origin_path(&self) -> &str {
        location::split_origin(self.config.origin()).path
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
