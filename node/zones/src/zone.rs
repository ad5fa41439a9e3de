//! A configured zone: its keys, and the mapping between its URLs and those of its origin.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::time::{Duration, Instant, SystemTime};

use http::{HeaderMap, Method, Uri};
use parking_lot::Mutex;
use pop_config::internal::{matches_wildcard, read_request_headers, without_origins};
use pop_config::{Zone, ZonePolicy};
use pop_dag::hash::sha256;
use pop_gateway::internal::{HostCounters, SecretFile};
use pop_rpc::ZoneEntry;

use crate::failover::Failover;
use crate::failure::Failure;
use crate::health::OriginHealth;
use crate::key::{Key, short_hash, without_query};
use crate::mirror::Mirror;
use crate::policy::{PathRule, PathRules};
use crate::rules::segments::{self, Ambiguity};
use crate::rules::{bucket, location};

/// How long a member that has failed is not asked for the responses of a zone.
const MEMBER_PAUSE: Duration = Duration::from_secs(10);

/// How long the origins of a zone with a policy may be silent, unless it says so.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The same for a mirror. containerd waits 30 seconds for an answer.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(25);

/// A zone that this node serves.
#[derive(Debug)]
pub(crate) struct ActiveZone {
    pub(crate) config: Zone,
    pub(crate) policy: ZonePolicy,
    /// The aliases of the zone for the rest of its host, which apply to this one too.
    pub(crate) inherited: Vec<String>,
    /// Whether only other members have it in their settings.
    pub(crate) is_remote: bool,
    /// The peer IDs of the other members that hold it for the cluster.
    pub(crate) holders: Vec<String>,
    /// A hash of `config`. A zone with another first origin has other entries, but one with another policy does not. For a
    /// zone of the cluster, whose holders may know the origin by different URLs, the origin does not count.
    pub(crate) id: u64,
    /// When it was added to a running node. Responses that were requested earlier belong to a zone that was removed.
    pub(crate) added: SystemTime,
    /// The URLs of the origins in their order, without slashes at their ends.
    pub(crate) origins: Vec<String>,
    pub(crate) failover: Mutex<Failover>,
    pub(crate) host: OriginHost,
    /// How long an origin may be silent, if the zone has a policy.
    pub(crate) timeout: Option<Duration>,
    pub(crate) rules: PathRules,
    pub(crate) mirror: Option<Mirror>,
    request_headers: HeaderMap,
    secret_headers: SecretFile<HeaderMap>,
    /// The counters, which a zone of the same name takes over.
    pub(crate) counters: Arc<HostCounters>,
    /// The number of requests that got 503, which it takes over too.
    pub(crate) rejected: Arc<AtomicU64>,
    /// The number of the last requests to the origin that have all failed.
    pub(crate) errors_in_a_row: AtomicU64,
    /// The same for the last bodies, whose heads were good.
    pub(crate) cuts_in_a_row: AtomicU64,
    /// The number of responses that were too large for the store.
    pub(crate) too_large: AtomicU64,
    /// The number of pulls whose `HEAD` has fetched the manifest, and whose `GET` therefore is a hit that has saved nothing.
    pub(crate) begun_pulls: AtomicU64,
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

/// The name that origins get in `Host` and for TLS.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum OriginHost {
    /// That in the URL of each.
    Own,
    Visitor,
    Fixed(String),
}

impl ActiveZone {
    pub(crate) fn new(config: Zone, policy: Option<&ZonePolicy>) -> Self {
        let usual = if policy.is_some_and(|policy| policy.kind.is_some()) { MIRROR_TIMEOUT } else { TIMEOUT };
        let timeout = policy.map(|policy| policy.timeout.map_or(usual, |timeout| timeout.as_duration()));
        let policy = policy.cloned().unwrap_or_default();
        let fallback =
            |url: &String| Some(Zone::new(config.name(), url, None, false).ok()?.origin().to_owned());
        let fallbacks = policy.fallback_origins.iter().filter_map(fallback);
        let origins: Vec<_> = [config.origin().to_owned()].into_iter().chain(fallbacks).collect();
        let fixed = policy.host.clone().map_or(OriginHost::Own, OriginHost::Fixed);
        let (identity, common) = if policy.cluster {
            (format!("{} {} for the cluster", config.label(), config.is_shared()), without_origins(&policy))
        } else {
            (config.to_string(), policy.clone())
        };
        Self {
            is_remote: false,
            holders: Vec::new(),
            failover: Mutex::new(Failover::new(origins.len())),
            origins,
            host: if policy.keeps_host() { OriginHost::Visitor } else { fixed },
            timeout,
            rules: PathRules::new(&common),
            mirror: Mirror::new(&config, &policy),
            id: short_hash(identity.as_bytes()),
            request_headers: policy.headers_for_origin(),
            secret_headers: SecretFile::new(read_request_headers),
            inherited: Vec::new(),
            added: SystemTime::UNIX_EPOCH,
            policy,
            config,
            counters: Arc::default(),
            rejected: Arc::default(),
            errors_in_a_row: AtomicU64::new(0),
            cuts_in_a_row: AtomicU64::new(0),
            too_large: AtomicU64::new(0),
            begun_pulls: AtomicU64::default(),
            last_error: Mutex::default(),
            health: Mutex::default(),
            paused: Mutex::default(),
            checked: Mutex::default(),
            stale_warning: Once::new(),
        }
    }

    /// Returns the name and the aliases, or nothing if the zone applies to every host.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = &str> {
        self.config
            .host()
            .filter(|_| !self.policy.is_registry())
            .into_iter()
            .chain(self.policy.aliases.iter().chain(&self.inherited).map(String::as_str))
    }

    /// Returns whether a client's host is one of [`Self::hosts`], or lies below one of their wildcards.
    pub(crate) fn has_host(&self, host: &str) -> bool {
        self.hosts().any(|own| own == host || matches_wildcard(own, host))
    }

    /// Returns whether a path belongs to the zone. One with signed URLs also takes the other spellings of its paths, which
    /// it then refuses. Otherwise, they would reach the same files through a zone for the rest of the host.
    pub(crate) fn covers(&self, path: &str) -> bool {
        let own = self.config.path();
        if path.starts_with(own) || !self.policy.signed {
            return path.starts_with(own);
        }
        segments::resolve(path).starts_with(&own.to_ascii_lowercase())
    }

    /// Returns a client's host if it has responses of its own, because the origin learns it. Returns an empty text for the
    /// zone's name, and for the aliases that share its responses.
    pub(crate) fn alias<'a>(&self, host: &'a str) -> &'a str {
        let is_told = self.host == OriginHost::Visitor || self.config.name().starts_with('*');
        if is_told && host != self.config.name() { host } else { "" }
    }

    /// Returns the headers that the origins get instead of the client's. Cancel safe.
    pub(crate) async fn request_headers(&self) -> Result<HeaderMap, String> {
        let mut headers = self.request_headers.clone();
        if let Some(path) = &self.policy.request_headers_file {
            headers.extend(HeaderMap::clone(&*self.secret_headers.get(path).await?));
        }
        Ok(headers)
    }

    /// Returns whether a method may reach the origin with the credentials that the zone adds. `TRACE` would echo them.
    pub(crate) fn allows(&self, method: &Method) -> bool {
        if self.mirror.is_some() {
            return matches!(*method, Method::GET | Method::HEAD);
        }
        if self.policy.s3 {
            return matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS);
        }
        let has_headers = !self.request_headers.is_empty() || self.policy.request_headers_file.is_some();
        !has_headers || !["TRACE", "TRACK"].iter().any(|name| method.as_str().eq_ignore_ascii_case(name))
    }

    /// Counts a request to the origin, whose response began or failed after `time`.
    pub(crate) fn count_origin_request(&self, has_failed: bool, time: Duration) {
        self.counters.count_origin(|counts| {
            counts.origin_requests += 1;
            counts.origin_errors += u64::from(has_failed);
            counts.origin_time_us += u64::try_from(time.as_micros()).unwrap_or(0);
        });
        if has_failed {
            self.errors_in_a_row.fetch_add(1, Ordering::Relaxed);
        } else {
            self.errors_in_a_row.store(0, Ordering::Relaxed);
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
        let (mut entry, zone, counts) = (ZoneEntry::default(), &self.config, self.counters.total());
        (entry.requests, entry.hits, entry.saved) = (counts.requests, counts.hits, counts.saved);
        (entry.origin_requests, entry.origin_errors) = (counts.origin_requests, counts.origin_errors);
        entry.origin_time_s = Duration::from_micros(counts.origin_time_us).as_secs_f64();
        entry.saved_pulls = self.mirror.as_ref().map(|_| counts.saved_pulls);
        entry.too_large = self.mirror.as_ref().map(|_| self.too_large.load(Ordering::Relaxed));
        entry.rejected = self.rejected.load(Ordering::Relaxed);
        entry.origin_errors_in_a_row =
            self.errors_in_a_row.load(Ordering::Relaxed).max(self.cuts_in_a_row.load(Ordering::Relaxed));
        entry.rules = self.policy.rules.iter().map(|rule| format!("{} {rule}", rule.path)).collect();
        (entry.zone, entry.origin) = (zone.name().to_owned(), zone.origin().to_owned());
        (entry.path, entry.share) = (zone.path().to_owned(), zone.is_shared());
        entry.fallback_origins = self.origins.iter().skip(1).cloned().collect();
        if self.origins.is_empty() {
            entry.origin.clear();
        }
        entry.options = self.policy.summary();
        entry.origin_silent = self.is_origin_silent();
        entry.origin_error.clone_from(&self.last_error.lock());
        entry
    }

    /// Returns the key of a path with its query, exactly as the origin gets them, under an [alias](Self::alias).
    pub(crate) fn key(&self, alias: &str, target: &str) -> Key {
        self.key_with(self.rules.find(target), alias, target)
    }

    /// The same if the rule for the target is known.
    pub(crate) fn key_with(&self, rule: &PathRule, alias: &str, target: &str) -> Key {
        let by_digest = self.mirror.as_ref().and_then(|mirror| mirror.classify(target)?.key());
        let target = by_digest.as_deref().unwrap_or(target);
        sha256(&[&(self.id ^ rule.fingerprint).to_be_bytes(), alias.as_bytes(), target.as_bytes()].concat())
    }

    /// Returns the target under which the response for a client's target is stored.
    pub(crate) fn stored_target(&self, target: String) -> String {
        self.rules.find(&target).reduce_query(&target).unwrap_or(target)
    }

    /// Returns the ID of the zone in a request between members. A read finds only a member that stores on the same terms.
    pub(crate) fn id_for(&self, method: &Method, path: &str) -> u64 {
        let is_read = matches!(*method, Method::GET | Method::HEAD);
        self.id ^ if is_read { self.rules.find(path).fingerprint } else { 0 }
    }

    /// Returns the URL at one of the origins for a path with its query.
    ///
    /// # Errors
    /// The origin could resolve the path to one outside of the zone.
    pub(crate) fn url_at(&self, origin: &str, target: &str) -> Result<Uri, Failure> {
        let rest = target.strip_prefix(self.config.path()).ok_or(Failure::Path)?;
        if let Some(mirror) = &self.mirror {
            return mirror.url_at(origin, target).and_then(|url| url.parse().ok()).ok_or(Failure::Path);
        }
        if self.policy.s3 {
            return bucket::object_url(origin, rest).ok_or(Failure::Path);
        }
        if !location::split_origin(origin).path.is_empty()
            && segments::ambiguity(without_query(rest)) == Ambiguity::Parent
        {
            return Err(Failure::Path);
        }
        format!("{origin}/{rest}").parse().map_err(|_| Failure::Path)
    }

    /// The same for the first origin.
    pub(crate) fn origin_url(&self, target: &str) -> Result<Uri, Failure> {
        self.url_at(self.config.origin(), target)
    }
}
