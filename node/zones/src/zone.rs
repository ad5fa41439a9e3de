//! A configured zone: its keys, and the mapping between its URLs and those of its origin.

pub(crate) mod access;
pub(crate) mod behaviour;
pub(crate) mod policy;
pub(crate) mod server;
pub(crate) mod source;
pub(crate) mod state;
pub(crate) mod unused_rules;

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use http::{HeaderMap, HeaderName, Method, Uri};
use pop_config::{
    LOGIN_PAGES, LoginFile, Zone, ZonePolicy, matches_wildcard, parse_fingerprint, read_request_headers,
    server_of,
};
use pop_dag::hash::sha256;
use pop_rpc::ZoneEntry;
use pop_server::{HostCounters, SecretFile};

use self::access::{ZoneGuards, is_only_for_users, separates_repositories};
use self::behaviour::Behaviour;
use self::policy::{PathRule, PathRules};
use self::server::OriginServer;
use self::source::{Source, target_in, web_url};
use self::state::{BodyFlow, ZoneState, ZoneTally};
use crate::cluster::published::Publication;
use crate::failure::Failure;
use crate::key::{Key, short_hash};
use crate::migrate::keys::RESTRICTED;
use crate::mirror::fill_space::MirrorFile;
use crate::protection::Protection;
use crate::rules::location::split_origin;

/// How long the origins of a mirror may be silent, unless it has a timeout. containerd waits 30 seconds for an answer.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(25);
/// The mark in the keys of a zone with `--share` while any of its paths is private, so that the published bodies are dropped.
const UNSHARED: &str = "unshared";

/// A zone that this node serves: its settings, what is compiled from them, and its state.
#[derive(Debug)]
pub(crate) struct ActiveZone {
    pub(crate) config: Zone,
    pub(crate) policy: ZonePolicy,
    /// Its options and its rules in words. They are slow to make, and each check of the node describes all zones.
    policy_texts: OnceLock<(String, Vec<String>)>,
    /// The value of its record, which is as slow to make, and is compared after each change of any record.
    record_value: OnceLock<Vec<u8>>,
    settings_hash: OnceLock<u64>,
    /// The aliases of the zone for the rest of its host, which apply to this one too.
    pub(crate) inherited: Vec<String>,
    pub(crate) role: Role,
    /// The peer IDs of the other members that hold it for the cluster.
    pub(crate) holders: Vec<String>,
    /// The zone as each of those holders has it whose options differ from these, by its peer ID.
    pub(crate) differing: HashMap<String, ActiveZone>,
    /// Whether one of them keeps responses out of the cache that these options would store. All clients then go past it.
    pub(crate) is_contested: bool,
    /// A hash of `config`. A zone with another first origin has other entries, but one with another policy does not. For a
    /// zone of the cluster, whose holders may know the origin by different URLs, the origin does not count.
    pub(crate) id: u64,
    /// When it was added to a running node. Responses that were requested earlier belong to a zone that was removed.
    pub(crate) added: SystemTime,
    /// The URLs of the origins in their order, without slashes at their ends.
    pub(crate) origins: Vec<String>,
    /// The server of each, with the path of its URL.
    servers: Vec<Option<(OriginServer, String)>>,
    pub(crate) source: Source,
    pub(crate) behaviour: Behaviour,
    pub(crate) host: OriginHost,
    /// The fingerprints of the only certificates that the origins may have.
    pub(crate) pins: Vec<[u8; 32]>,
    pub(crate) client_address_header: Option<HeaderName>,
    /// How long an origin may be silent, if that differs from the default of all zones.
    pub(crate) timeout: Option<Duration>,
    pub(crate) rules: PathRules,
    pub(crate) guards: ZoneGuards,
    /// Whether a guard keeps any path from strangers.
    pub(crate) is_private: bool,
    /// Whether the guard of its host has forward auth for any path.
    pub(crate) has_forward_auth: bool,
    /// Whether it serves only the clients in `gateway_fetch_for`.
    pub(crate) is_only_for_trusted: bool,
    /// The words in its keys on this node, which the other members need not have.
    key_marks: Vec<&'static str>,
    /// Whether a mirror stores a file for each repository, because some clients may read only some of those.
    separates_repositories: bool,
    pub(crate) protection: Option<Arc<Protection>>,
    request_headers: HeaderMap,
    secret_headers: Arc<SecretFile<HeaderMap>>,
    pub(crate) login_file: Arc<SecretFile<LoginFile>>,
    pub(crate) counters: Arc<HostCounters>,
    pub(crate) tally: Arc<ZoneTally>,
    pub(crate) state: Arc<ZoneState>,
}

/// What this node is to a zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It has the zone in its settings, and does not publish it.
    Alone,
    /// It has the zone in its settings, and reaches the origin for the whole cluster.
    Holder,
    /// Only other members have the zone in their settings.
    Remote,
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
    /// Creates a zone whose host has no entries.
    pub(crate) fn new(config: Zone, policy: Option<&ZonePolicy>) -> Self {
        Self::with_guards(config, policy.cloned().unwrap_or_default(), ZoneGuards::default(), &[])
    }

    /// Creates a zone whose keys have the `marks` of [its stored responses](crate::migrate::keys).
    pub(crate) fn with_guards(
        config: Zone,
        policy: ZonePolicy,
        guards: ZoneGuards,
        marks: &[&'static str],
    ) -> Self {
        let has_secrets = guards.close_part_of(&config);
        let is_separated = marks.contains(&RESTRICTED)
            || separates_repositories(&config, guards.all().flat_map(|guard| guard.entries()));
        let key_marks = Vec::from_iter(
            marks.iter().copied().chain((has_secrets && config.is_shared()).then_some(UNSHARED)),
        );
        let timeout =
            policy.timeout.map(pop_units::HumanDuration::as_duration).or(policy.kind.map(|_| MIRROR_TIMEOUT));
        let fallback =
            |url: &String| Some(Zone::new(config.name(), url, None, false).ok()?.origin().to_owned());
        let fallbacks = policy.fallback_origins.iter().filter_map(fallback);
        let origins: Vec<_> = [config.origin().to_owned()].into_iter().chain(fallbacks).collect();
        let fixed = policy.host.clone().map_or(OriginHost::Own, OriginHost::Fixed);
        let (identity, common) = if policy.cluster {
            (format!("{} {} for the cluster", config.label(), config.is_shared()), policy.without_origins())
        } else {
            (config.to_string(), policy.clone())
        };
        let source = Source::new(&config, &policy);
        Self {
            role: if policy.cluster { Role::Holder } else { Role::Alone },
            holders: Vec::new(),
            differing: HashMap::new(),
            is_contested: false,
            state: Arc::new(ZoneState::new(origins.len())),
            servers: origins.iter().map(|origin| to_server(origin)).collect(),
            origins,
            host: if policy.keeps_host() { OriginHost::Visitor } else { fixed },
            // An invalid fingerprint matches no certificate, instead of leaving the decision to the authorities.
            pins: policy
                .pinned_certificates
                .iter()
                .map(|pin| parse_fingerprint(pin).unwrap_or_default())
                .collect(),
            client_address_header: policy.client_address_header.as_ref().and_then(|name| name.parse().ok()),
            timeout,
            rules: PathRules::new(&common, &key_marks),
            is_private: guards.is_private(),
            has_forward_auth: guards.host.has_forward_auth(),
            is_only_for_trusted: policy.kind.is_some() && !is_only_for_users(&guards.host, &config),
            separates_repositories: policy.kind.is_some() && is_separated,
            key_marks,
            guards,
            protection: policy.budget_percent().map(|percent| Arc::new(Protection::new(percent))),
            behaviour: Behaviour::new(&config, &policy, &source, has_secrets),
            source,
            id: short_hash(identity.as_bytes()),
            request_headers: policy.headers_for_origin(),
            secret_headers: Arc::new(SecretFile::new(read_request_headers)),
            login_file: Arc::new(SecretFile::new(LoginFile::read)),
            inherited: Vec::new(),
            added: SystemTime::UNIX_EPOCH,
            policy,
            policy_texts: OnceLock::new(),
            record_value: OnceLock::new(),
            settings_hash: OnceLock::new(),
            config,
            counters: Arc::default(),
            tally: Arc::default(),
        }
    }

    /// Continues the counters of the zone that this one replaces, and its state if the origins are the same. Otherwise, each
    /// reload would forget a dead origin.
    pub(crate) fn take_over(&mut self, old: &Self) {
        self.counters = Arc::clone(&old.counters);
        self.tally = Arc::clone(&old.tally);
        // Its file system may hang by now.
        self.secret_headers = Arc::clone(&old.secret_headers);
        self.login_file = Arc::clone(&old.login_file);
        self.expire_secrets();
        if self.policy.protect == old.policy.protect {
            self.protection.clone_from(&old.protection);
        }
        if self.has_origins_of(old) {
            self.state = Arc::clone(&old.state);
        }
    }

    /// Makes the next request read the files with its secrets again.
    pub(crate) fn expire_secrets(&self) {
        self.secret_headers.expire();
        self.login_file.expire();
    }

    /// Returns the value of the record by which its holder publishes it.
    pub(crate) fn record_value(&self) -> &[u8] {
        self.record_value
            .get_or_init(|| Publication::new(&self.config, &self.policy, self.has_forward_auth).to_value())
    }

    /// Returns a hash of all that decides which stored responses it can use.
    pub(crate) fn settings_hash(&self) -> u64 {
        let Self { config, policy, key_marks, .. } = self;
        let describe = || format!("{config:?} {policy:?} {key_marks:?} {}", self.separates_repositories);
        *self.settings_hash.get_or_init(|| short_hash(describe().as_bytes()))
    }

    /// Returns whether an entry of its host has forward auth for a path.
    pub(crate) fn has_auth_entry(&self, path: &str) -> bool {
        self.has_forward_auth && !self.guards.host.rules.auth_servers(path).is_empty()
    }

    /// Returns the servers that must admit a request, with the indexes of their rules. Visitors need the pages of an auth server
    /// in order to log in, so it is not asked for a zone that leads to them.
    pub(crate) fn auth_servers(&self, path: &str) -> Vec<(usize, &str)> {
        let mut servers = self.guards.host.rules.auth_servers(path);
        if !self.is_remote() && LOGIN_PAGES.contains(&self.config.path()) {
            servers.retain(|(_, url)| server_of(url) != server_of(self.config.origin()));
        }
        servers
    }

    pub(crate) fn needs_forward_auth(&self, path: &str) -> bool {
        self.has_forward_auth && !self.auth_servers(path).is_empty()
    }

    /// Returns whether another zone asks the same servers in the same way.
    fn has_origins_of(&self, other: &Self) -> bool {
        self.origins == other.origins
            && self.host == other.host
            && self.pins == other.pins
            && self.policy.http2 == other.policy.http2
            && self.is_checked() == other.is_checked()
            && self.is_remote() == other.is_remote()
            && (!self.is_remote() || self.holders == other.holders)
            && std::mem::discriminant(&self.source) == std::mem::discriminant(&other.source)
    }

    /// Returns whether the origins are checked, and a read goes on to the next one after 502, 503 or 504.
    pub(crate) fn is_checked(&self) -> bool {
        self.origins.len() > 1 && (self.policy.balance || self.policy.health_path.is_some())
    }

    pub(crate) const fn is_remote(&self) -> bool {
        matches!(self.role, Role::Remote)
    }

    pub(crate) const fn is_for_cluster(&self) -> bool {
        matches!(self.role, Role::Holder | Role::Remote)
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

    /// Returns whether a client's host can have reached this zone only through the setting `default_host`, and the zone has a
    /// name that can replace it.
    pub(crate) fn is_default_for(&self, host: &str) -> bool {
        pop_server::is_local_host(host)
            && self.config.host().is_some_and(|name| !name.starts_with('*'))
            && !self.has_host(host)
    }

    /// Returns the host of a site for that of one of its previews, and any other host as it is. The origin and the cache know
    /// no previews, so these share the responses of their site.
    pub(crate) fn without_preview<'a>(&self, host: &'a str) -> &'a str {
        let site = host.split_once('.').and_then(|(_, rest)| rest.strip_prefix("preview."));
        site.filter(|site| self.hosts().any(|own| own == *site) && !self.has_host(host)).unwrap_or(host)
    }

    /// Returns a client's host if it has responses of its own, because the origin learns it. Returns an empty text for the
    /// zone's name, and for the aliases that share its responses.
    pub(crate) fn alias<'a>(&self, host: &'a str) -> &'a str {
        let is_told = self.host == OriginHost::Visitor || self.config.name().starts_with('*');
        if is_told && host != self.config.name() { host } else { "" }
    }

    /// Returns the headers that the origins get instead of the client's. Cancel safe.
    pub(crate) async fn request_headers(&self) -> Result<Cow<'_, HeaderMap>, String> {
        let mut headers = Cow::Borrowed(&self.request_headers);
        if let Some(path) = &self.policy.request_headers_file {
            headers.to_mut().extend(HeaderMap::clone(&*Box::pin(self.secret_headers.get(path)).await?));
        }
        Ok(headers)
    }

    /// Returns whether a method may reach the origin with the credentials that the zone adds. `TRACE` would echo them.
    pub(crate) fn allows(&self, method: &Method) -> bool {
        let has_headers = !self.request_headers.is_empty() || self.policy.request_headers_file.is_some();
        let is_echoed = ["TRACE", "TRACK"].iter().any(|name| method.as_str().eq_ignore_ascii_case(name));
        self.source.allows(method) && !(has_headers && is_echoed)
    }

    /// Counts a request to the origin for this path, whose response began or failed after `time`.
    pub(crate) fn count_origin_request(&self, path: &str, has_failed: bool, time: Duration) {
        self.counters.count_origin(|counts| {
            counts.origin_requests += 1;
            counts.origin_errors += u64::from(has_failed);
            counts.origin_time_us += u64::try_from(time.as_micros()).unwrap_or(0);
        });
        self.state.is_known.store(true, Ordering::Relaxed);
        if has_failed {
            let hash = (path != self.config.path()).then(|| short_hash(path.as_bytes()));
            let mut broken_path = self.state.broken_path.lock();
            let is_first = self.state.errors_in_a_row.fetch_add(1, Ordering::Relaxed) == 0;
            if is_first {
                *broken_path = hash;
            } else if *broken_path != hash {
                *broken_path = None;
            }
        } else {
            self.state.errors_in_a_row.store(0, Ordering::Relaxed);
            *self.state.start_page_error.lock() = None;
            self.state.set_down(false);
        }
    }

    /// Lets the requests of this zone avoid a member for a while.
    pub(crate) fn pause_member(&self, member: u32) {
        tracing::debug!(zone = self.config.name(), member, "member cannot serve the zone");
        self.state.pause_member(member);
    }

    /// Returns what is wrong with an origin that does send responses.
    pub(crate) fn response_fault(&self) -> Option<String> {
        if let Some(status) = *self.state.start_page_error.lock() {
            return Some(format!("its start page answers {status}"));
        }
        if *self.state.bodies.lock() == BodyFlow::Stalled {
            return Some("its responses stall after their heads".to_owned());
        }
        let is_outage = self.state.failed_pages.lock().are_outage(&self.counters, Instant::now());
        is_outage.then(|| "its last pages have all failed".to_owned())
    }

    /// Returns the setting with the counters.
    pub(crate) fn describe(&self) -> ZoneEntry {
        let mut entry = ZoneEntry {
            zone: self.config.name().to_owned(),
            path: self.config.path().to_owned(),
            share: self.behaviour.shares_bodies,
            origin: self.origins.first().cloned().unwrap_or_default(),
            fallback_origins: self.origins.iter().skip(1).cloned().collect(),
            aliases: self.policy.aliases.clone(),
            origin_health: self.state.failover.lock().health(),
            ..ZoneEntry::default()
        };
        let rules = || self.policy.rules.iter().map(|rule| format!("{} {rule}", rule.path)).collect();
        (entry.options, entry.rules) =
            self.policy_texts.get_or_init(|| (self.policy.summary(), rules())).clone();
        let pattern = format!("{}*", self.config.path());
        let whole = self
            .guards
            .all()
            .filter(|guard| guard.is_active())
            .flat_map(|guard| guard.rules.covering(&pattern));
        let whole: Vec<_> = whole.map(|rule| &rule.entry).collect();
        let conditions = [
            whole.iter().any(|entry| entry.login).then_some("login"),
            whole.iter().any(|entry| entry.password.is_some()).then_some("password"),
            whole.iter().any(|entry| entry.signed).then_some("signed"),
        ];
        for condition in conditions.into_iter().flatten() {
            entry.options.push_str(if entry.options.is_empty() { "" } else { ", " });
            entry.options.push_str(condition);
        }

        let counts = self.counters.total();
        entry.requests = counts.requests;
        entry.hits = counts.hits;
        entry.saved = counts.saved;
        entry.origin_requests = counts.origin_requests;
        entry.origin_errors = counts.origin_errors;
        entry.origin_time_s = Duration::from_micros(counts.origin_time_us).as_secs_f64();
        entry.rejected = self.tally.rejected.load(Ordering::Relaxed);
        if self.source.as_mirror().is_some() {
            entry.saved_pulls = Some(counts.saved_pulls);
            entry.too_large = Some(self.tally.too_large.load(Ordering::Relaxed));
        }

        entry.origin_errors_in_a_row = self.state.failures_in_a_row();
        entry.origin_silent = self.state.is_origin_silent();
        let error = self.state.last_error.lock().clone();
        entry.origin_cause = error.as_ref().map(|error| error.cause);
        entry.origin_error = error.map(|error| error.message);
        if let Some(fault) = self.response_fault().filter(|_| entry.origin_error.is_none()) {
            entry.origin_cause = Some(pop_rpc::OriginCause::Other);
            entry.origin_error = Some(fault);
        }
        entry
    }

    /// Returns the key of a path with its query, exactly as the origin gets them, under an [alias](Self::alias).
    pub(crate) fn key(&self, alias: &str, target: &str) -> Key {
        self.key_with(self.rules.find(target), alias, target)
    }

    /// The same if the rule for the target is known.
    pub(crate) fn key_with(&self, rule: &PathRule, alias: &str, target: &str) -> Key {
        let id = self.id ^ self.fingerprint(rule.key_fingerprint, target);
        let by_digest = self.source.shared_key(target, self.separates_repositories);
        let target = by_digest.as_deref().unwrap_or(target);
        sha256(&[&id.to_be_bytes(), alias.as_bytes(), target.as_bytes()].concat())
    }

    /// Returns a hash of the terms on which a target is stored. A repository that is no longer listed as private finds none of its responses.
    fn fingerprint(&self, of_rule: u64, target: &str) -> u64 {
        if self.source.is_private(target) { !of_rule } else { of_rule }
    }

    /// Describes a response of a mirror, if it is large enough to need a reservation.
    pub(crate) fn mirror_file(&self, target: &str, size: Option<u64>) -> Option<MirrorFile> {
        let size = size.filter(|size| *size >= crate::rules::range::LEAF)?;
        let repository =
            self.id ^ short_hash(self.source.as_mirror()?.repository(target).unwrap_or_default().as_bytes());
        Some(MirrorFile { key: self.key("", target), repository, size })
    }

    /// Returns the way in which the response for a target is stored.
    pub(crate) fn behaviour_for(&self, target: &str) -> Behaviour {
        if self.source.is_private(target) {
            return Behaviour { hides_small_bodies: true, shares_bodies: false, ..self.behaviour };
        }
        self.behaviour
    }

    /// Returns the target under which the response for a client's target is stored.
    pub(crate) fn stored_target(&self, target: String) -> String {
        self.rules.find(&target).reduce_query(&target).unwrap_or(target)
    }

    /// Returns the ID of the zone in a request between members. A read finds only a member that stores on the same terms.
    pub(crate) fn id_for(&self, method: &Method, path: &str) -> u64 {
        let is_read = matches!(*method, Method::GET | Method::HEAD);
        self.id ^ if is_read { self.fingerprint(self.rules.find(path).fingerprint, path) } else { 0 }
    }

    /// Returns the URL at one of the origins for a path with its query.
    ///
    /// # Errors
    /// The origin could resolve the path to one outside of the zone.
    pub(crate) fn url_at(&self, origin: &str, target: &str) -> Result<Uri, Failure> {
        self.source.url_at(origin, self.config.path(), target).ok_or(Failure::Path)
    }

    /// Like [`Self::url_at`] for a web server, which is named by its index. Returns the server, and the target there.
    pub(crate) fn address_at<'a>(
        &self,
        index: usize,
        target: &'a str,
    ) -> Result<(&OriginServer, Cow<'a, str>), Failure> {
        let (server, folder) = self.servers.get(index).and_then(Option::as_ref).ok_or(Failure::Path)?;
        Ok((server, target_in(folder, self.config.path(), target).ok_or(Failure::Path)?))
    }

    /// Like [`Self::url_at`] for the first origin.
    pub(crate) fn origin_url(&self, target: &str) -> Result<Uri, Failure> {
        self.url_at(self.config.origin(), target)
    }
}

fn to_server(origin: &str) -> Option<(OriginServer, String)> {
    Some((OriginServer::of_origin(origin)?, split_origin(web_url(origin)).path.to_owned()))
}
