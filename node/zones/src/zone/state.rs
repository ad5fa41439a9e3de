//! What a zone learns while it runs. A change of the settings keeps it.

pub(crate) mod failed_pages;
mod failover;
mod health;
mod origin_addresses;
mod recent_names;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};

use http::StatusCode;
use parking_lot::Mutex;
use pop_rpc::OriginCause;
use tokio_util::sync::CancellationToken;

use self::failed_pages::FailedPages;
use self::failover::Failover;
use self::health::OriginHealth;
use self::origin_addresses::OriginAddresses;
use self::recent_names::RecentNames;
use crate::limits::burst_queue::BurstQueue;
use crate::protection::crawl::CrawlWatch;

/// How long a member that has failed is not asked for the responses of a zone.
const MEMBER_PAUSE: Duration = Duration::from_secs(10);
/// The longest wait that slow answers of an origin earn it. The client of a hub gives up after ten seconds.
const MAX_SLOW_WAIT: Duration = Duration::from_secs(8);
/// The wait for an origin whose speed is unknown, as after a restart. It is the default of `stale_after`.
const FIRST_WAIT: Duration = Duration::from_secs(5);

/// What the last requests have shown about the origins of a zone, and about the members that ask them.
#[derive(Debug)]
pub(crate) struct ZoneState {
    pub(crate) failover: Mutex<Failover>,
    /// Cancelled when requests need not wait for the first checks of a pool any longer.
    pub(crate) first_checks: CancellationToken,
    pub(crate) health: Mutex<OriginHealth>,
    pub(crate) crawl: Mutex<CrawlWatch>,
    pub(crate) mirror: Mutex<MirrorState>,
    pub(crate) burst: Arc<BurstQueue>,
    /// The number of the last requests to the origin that have all failed.
    pub(crate) errors_in_a_row: AtomicU64,
    /// The hash of their path, if they all have the same one and it is not the start page.
    pub(crate) broken_path: Mutex<Option<u64>>,
    /// The number of the last bodies that were all cut off, whose heads were good.
    pub(crate) cuts_in_a_row: AtomicU64,
    pub(crate) failed_pages: Mutex<FailedPages>,
    pub(crate) bodies: Mutex<BodyFlow>,
    /// Why the last request for forward auth got no answer.
    pub(crate) auth_error: Mutex<Option<String>>,
    /// Why the last request to the origin got no response.
    pub(crate) last_error: Mutex<Option<OriginError>>,
    /// The failure with which the origin has answered a probe for its start page. A good response ends it.
    pub(crate) start_page_error: Mutex<Option<StatusCode>>,
    /// Since when all origins fail their probes or checks. A good response ends it.
    pub(crate) down_since: Mutex<Option<Instant>>,
    /// Whether a request or a probe has shown the state of the origin.
    pub(crate) is_known: AtomicBool,
    /// The next probe, while one is needed.
    pub(crate) next_probe: Mutex<Option<PlannedProbe>>,
    /// The warning that `s-maxage` cancels other directives.
    pub(crate) stale_warning: Once,
    /// The warning that `Pragma` has no effect.
    pub(crate) pragma_warning: Once,
    /// The warning that a stored response ignores several ranges.
    pub(crate) ranges_warning: Once,
    /// The addresses from which `PURGE` is accepted.
    pub(crate) origin_addresses: OriginAddresses,
    /// When a request first reached no holder, since the last response of one.
    pub(crate) holders_missing: Mutex<Option<tokio::time::Instant>>,
    pub(crate) presence: Mutex<Presence>,
    /// When the origin of a zone for the cluster last sent an interim response.
    pub(crate) last_interim: Mutex<Option<tokio::time::Instant>>,
    /// The members that have failed, and when.
    paused: Mutex<HashMap<u32, Instant>>,
    /// When this node last checked whether it reaches an origin that a member does not.
    checked: Mutex<Option<Instant>>,
}

/// What a mirror has learned about its origin and its clients.
#[derive(Debug, Default)]
pub(crate) struct MirrorState {
    /// Why the last request with the login has failed.
    pub(crate) login_error: Option<(String, Instant)>,
    /// The last two public repositories that the origin has served, each with a URL.
    pub(crate) served: Vec<(String, url::Url)>,
    /// The last stored repositories that it has refused.
    pub(crate) refused: RecentNames,
    /// When its refusal has last counted as an outage, unless it has served something since.
    pub(crate) all_refused: Option<Instant>,
    /// The last repository that a hub has called public while it limited anonymous requests.
    pub(crate) public: Option<(String, Instant)>,
    /// The last repositories of which a file has failed.
    pub(crate) failed: RecentNames,
    /// The last repositories for which a hub has not told whether it refuses them.
    pub(crate) unconfirmed: RecentNames,
    /// When a request that named no registry last got 404. The first mirror of a registry notes that for all.
    pub(crate) unnamed: Option<Instant>,
    /// Whether an index has had a page at the most probable of its URLs.
    pub(crate) knows_layout: bool,
    /// The time of the slowest recent answer for a name; `None` until the first answer or silence.
    latency: Option<Duration>,
}

impl MirrorState {
    /// Notes how long the origin took to answer for a name. A slow answer counts less with each later one.
    pub(crate) fn on_answer(&mut self, time: Duration) {
        self.latency = Some(time.max(self.latency.unwrap_or_default() / 32 * 31));
    }

    /// Notes that a wait has ended without an answer, so that only the first one is long.
    pub(crate) fn on_silence(&mut self) {
        self.latency.get_or_insert_default();
    }

    /// Returns after how much silence the origin has probably failed. One that is known to be slow gets more than `least`.
    pub(crate) fn silence(&self, least: Duration) -> Duration {
        self.latency.map_or(FIRST_WAIT, |time| time.saturating_mul(4).min(MAX_SLOW_WAIT)).max(least)
    }
}

/// What is known about the bodies of an origin since the last whole one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum BodyFlow {
    #[default]
    Normal,
    /// A body has paused for long, as that of a long poll does too.
    Paused,
    /// That of a probe has stalled as well.
    Stalled,
}

/// Whether the only origin of an application takes connections.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Presence {
    /// It has never answered.
    #[default]
    Unknown,
    Answering,
    RefusingSince(tokio::time::Instant),
}

/// The time of a probe.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedProbe {
    pub(crate) due: Instant,
    /// The time since the previous probe, or since the doubt began.
    pub(crate) delay: Duration,
    /// Whether nothing was in doubt when it was planned.
    pub(crate) is_routine: bool,
}

/// The reason why a zone got no usable response, for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OriginError {
    pub(crate) cause: OriginCause,
    pub(crate) message: String,
    /// When it last occurred.
    pub(crate) time: Instant,
    /// False while it may concern only the URL of its request.
    pub(crate) is_confirmed: bool,
}

/// The counts since the start that only zones have. Those that sites have too are `HostCounters`.
#[derive(Debug, Default)]
pub(crate) struct ZoneTally {
    /// The number of requests that got 503.
    pub(crate) rejected: AtomicU64,
    /// The number of responses that were too large for the store.
    pub(crate) too_large: AtomicU64,
    /// The number of pulls whose `HEAD` has fetched the manifest, and whose `GET` therefore is a hit that has saved nothing.
    pub(crate) begun_pulls: AtomicU64,
}

impl ZoneState {
    /// Creates the state for this number of origins.
    pub(crate) fn new(origins: usize) -> Self {
        Self {
            failover: Mutex::new(Failover::new(origins)),
            first_checks: CancellationToken::new(),
            holders_missing: Mutex::default(),
            presence: Mutex::default(),
            last_interim: Mutex::default(),
            health: Mutex::default(),
            crawl: Mutex::default(),
            mirror: Mutex::default(),
            auth_error: Mutex::default(),
            burst: Arc::default(),
            errors_in_a_row: AtomicU64::new(0),
            broken_path: Mutex::default(),
            cuts_in_a_row: AtomicU64::new(0),
            failed_pages: Mutex::default(),
            bodies: Mutex::default(),
            last_error: Mutex::default(),
            start_page_error: Mutex::default(),
            down_since: Mutex::default(),
            is_known: AtomicBool::new(false),
            next_probe: Mutex::default(),
            stale_warning: Once::new(),
            pragma_warning: Once::new(),
            ranges_warning: Once::new(),
            origin_addresses: OriginAddresses::default(),
            paused: Mutex::default(),
            checked: Mutex::default(),
        }
    }

    /// Returns the number of the last requests whose heads or bodies have all failed.
    pub(crate) fn failures_in_a_row(&self) -> u64 {
        self.errors_in_a_row.load(Ordering::Relaxed).max(self.cuts_in_a_row.load(Ordering::Relaxed))
    }

    /// Returns whether the last errors are those of the start page, or of several paths.
    pub(crate) fn has_general_errors(&self) -> bool {
        self.errors_in_a_row.load(Ordering::Relaxed) > 0 && self.broken_path.lock().is_none()
    }

    /// Records whether all origins have failed a probe or a check.
    pub(crate) fn set_down(&self, is_down: bool) {
        let mut since = self.down_since.lock();
        *since = is_down.then(|| since.unwrap_or_else(Instant::now));
    }

    pub(crate) fn is_origin_silent(&self) -> bool {
        self.health.lock().is_silent(Instant::now())
    }

    pub(crate) fn has_origin_timed_out(&self) -> bool {
        self.health.lock().has_timed_out(Instant::now())
    }

    pub(crate) fn pause_member(&self, member: u32) {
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
}
