//! The handle to the zones of a node, and their background task.

mod activation;
mod buckets;
mod checks;
pub(crate) mod claim;
pub(crate) mod cluster;
mod denials;
mod entries;
pub(crate) mod guards;
mod memory;
mod names;
pub(crate) mod probes;
mod sweep;
mod table;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::{Method, Request, Response, StatusCode, Uri};
use parking_lot::{Mutex, RwLock};
use pop_api_error::ApiError;
use pop_cluster::records::{Confirmations, Records};
use pop_config::{Config, Toggle, Zone, ZonePolicies, find_zone};
use pop_dag::Cid;
use pop_rpc::{
    CheckStatus, ErrorCode, Finding, RequestCounts, SubjectFinding, ZoneEntry, ZoneExplanation, ZonePurge,
};
use pop_server::hosts::{Body, PurgeScope};
use pop_server::{ContentGuard, HostCounters, PrivateName};
use pop_store::{KeyValueError, Store};
use pop_task::Pool;
use pop_task::limiter::Shaper;
use pop_web_rules::without_signature;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use self::claim::ZoneClaim;
use self::guards::HostGuards;
use self::table::ZoneTable;
use crate::access::login::Login;
use crate::cache::{Cache, Commit, MAX_COMMITS, explain, writer};
use crate::cluster::members::{Asker, Members};
use crate::cluster::published::HeldZone;
use crate::handler::Handler;
use crate::key::without_query;
use crate::limits::Limits;
use crate::migrate::keys::FormerKeys;
use crate::mirror::registries;
use crate::request::{AUTH_NEEDED, LOGIN_PARAMETER, MEMBER_HEADER, PRIVATE_HOST, alias_of};
use crate::rules::fields;
use crate::storage::entry::Entry;
use crate::storage::purge;
use crate::upstream::holders::PASS_HEADER;
use crate::zone::ActiveZone;
use crate::zone::unused_rules::{ZonesByPath, unused_rules};

/// How long a commit or an entry waits for others that can share its sync or its write.
const GROUP_DELAY: Duration = Duration::from_millis(20);
/// How often the uses of refs are written to disk.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// A handle to the zones of a node. Clones share them.
#[derive(Clone)]
pub struct Zones {
    pub(crate) cache: Arc<Cache>,
    pub(crate) table: Arc<RwLock<ZoneTable>>,
    policies: Arc<RwLock<ZonePolicies>>,
    /// The zones of other members, as of the last look at the records.
    held: Arc<RwLock<Vec<HeldZone>>>,
    guards: Arc<RwLock<Option<Arc<dyn HostGuards>>>>,
    /// The receivers that are marked when a guard may have changed. Locked until the zones have the new one.
    guard_changes: Arc<Mutex<Vec<watch::Receiver<()>>>>,
    former_keys: Arc<FormerKeys>,
    /// The sums of the zones that were removed since the start.
    removed_counts: Arc<Mutex<RequestCounts>>,
    /// Marked after each change of `table`.
    changed: watch::Sender<()>,
    /// Locked by the one task that writes.
    commits: Arc<tokio::sync::Mutex<mpsc::Receiver<Commit>>>,
}

pop_os::thread_safe!(Zones {
    cache,
    table,
    policies,
    held,
    guards,
    guard_changes,
    former_keys,
    removed_counts,
    changed,
    commits,
});

impl Zones {
    /// Opens the entries of earlier runs. There are no zones until [`Self::set_zones`]. Call it before `records` get a
    /// purge, which must be later than these entries even if the clock was set back. Blocks the thread.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn new(store: Store, pool: Pool, records: Records) -> Result<Self, KeyValueError> {
        Self::with_limits(store, pool, records, Limits::default())
    }

    pub(crate) fn with_limits(
        store: Store,
        pool: Pool,
        records: Records,
        limits: Limits,
    ) -> Result<Self, KeyValueError> {
        let (sender, commits) = mpsc::channel(MAX_COMMITS);
        let cache = Arc::new(Cache::open(store, pool, records, limits, sender)?);
        Ok(Self {
            former_keys: Arc::new(FormerKeys::open(&cache.store.state())?),
            cache,
            table: Arc::new(RwLock::new(ZoneTable::new(Vec::new(), &[]))),
            policies: Arc::default(),
            held: Arc::default(),
            guards: Arc::default(),
            guard_changes: Arc::default(),
            removed_counts: Arc::default(),
            changed: watch::Sender::new(()),
            commits: Arc::new(commits.into()),
        })
    }

    /// Sets the directory in which buffered bodies wait. By default, it is that of the system.
    pub fn set_temp_dir(&self, directory: std::path::PathBuf) {
        self.cache.buffers.set_directory(directory);
    }

    /// Sets the policies that the next change of the zones applies. Only responses whose terms it changes are dropped.
    pub fn set_policies(&self, policies: ZonePolicies) {
        *self.policies.write() = policies;
    }

    /// Replaces the zones. One whose setting has changed starts without entries. Running requests are not affected.
    pub fn set_zones(&self, zones: &[Zone]) {
        self.activate(Some(zones));
    }

    /// Replaces the zones like [`Self::set_zones`], and purges those that are removed or changed. So neither a member nor
    /// a fetch in progress brings their responses back if the old setting returns. If the future is dropped, purges may
    /// be missing.
    pub async fn replace_zones(&self, zones: &[Zone]) {
        let old = self.table.read().handlers.clone();
        self.set_zones(zones);
        for old in
            old.iter().filter(|old| !old.zone.is_remote() && self.table.read().find_id(old.zone.id).is_none())
        {
            let zone = &old.zone.config;
            let is_alone = zones.iter().all(|new| new.name() != zone.name() || new.path() == zone.path());
            let scope = if is_alone { PurgeScope::All } else { PurgeScope::Prefix(zone.path().to_owned()) };
            if let Err(error) = purge::record(&self.cache.records, zone, &scope).await {
                tracing::warn!(zone = zone.name(), %error, "cannot purge a removed zone");
            }
        }
    }

    /// Durably purges all responses of a zone that need not exist any more, without waiting for the members. If the
    /// future is dropped, the purge may still happen.
    ///
    /// # Errors
    /// The purge cannot be stored.
    pub async fn purge_removed(&self, name: &str) -> Result<(), ApiError> {
        purge::record_all(&self.cache.records, name).await
    }

    /// Applies the settings for all zones. `shaper` counts and limits the traffic with origins, and `max_files` is the
    /// number of files and sockets that the process may open.
    pub fn configure(&self, config: &Config, shaper: Shaper, max_files: Option<u64>) {
        // A quarter of the gateway's requests is left to sites and hits. A request has a socket to its client and one
        // to the origin, so half of the descriptors are left.
        let gateway = config.gateway_requests.min(config.gateway_connections).get();
        let by_files = max_files.and_then(|files| usize::try_from(files / 4).ok()).unwrap_or(usize::MAX);
        self.cache.upstream.requests.set_limit((gateway - gateway / 4).min(by_files));
        *self.cache.upstream.origin.shaper.write() = shaper;
        self.cache.upstream.origin.set_proxy(config.origin_proxy.clone());
        let is_on = config.stale_with_s_maxage == Toggle::On;
        self.cache.is_stale_with_s_maxage.store(is_on, Ordering::Relaxed);
    }

    /// Makes this node share the cache with the members of its cluster.
    pub fn set_members(&self, members: Arc<dyn Members>) {
        *self.cache.upstream.members.write() = Some(members);
    }

    /// Answers a request that a member has sent with [`Members::send`]. It is passed to no other member than a holder. If the
    /// future is dropped, a fetch goes on.
    pub async fn respond_to_member(&self, mut request: Request<()>) -> Response<Body> {
        let Some(handler) = self.find_for_member(&mut request) else { return empty(StatusCode::NOT_FOUND) };
        let target = request.uri().path_and_query().map_or("/", |target| target.as_str()).to_owned();
        let alias = alias_of(&handler.zone, request.headers()).to_owned();
        match *request.method() {
            Method::GET | Method::HEAD => handler.respond_to_member(request).await,
            Method::DELETE => {
                let (zone, now) = (&handler.zone, self.cache.records.now());
                let targets = [zone.stored_target(target.clone()), target];
                let found =
                    targets.map(|target| self.cache.entries.invalidate(&zone.key(&alias, &target), now));
                empty(if found.contains(&true) { StatusCode::OK } else { StatusCode::NOT_FOUND })
            }
            Method::OPTIONS => {
                let answer = explain::summarize(&self.cache, &handler.zone, &alias, &target).await;
                answer.map_or_else(
                    |_| empty(StatusCode::SERVICE_UNAVAILABLE),
                    |answer| Response::new(Body::from(answer)),
                )
            }
            // Any answer shows that this node is alive.
            _ => empty(StatusCode::NOT_FOUND),
        }
    }

    /// Durably purges responses of a zone, and waits until the connected members have done so. The others do it before
    /// they serve again. If the future is dropped, the purge may still happen.
    ///
    /// # Errors
    /// There is no such zone, a scope is outside of it, or the purges cannot be stored. Nothing is purged then.
    pub async fn purge(&self, name: &str, scopes: &[PurgeScope]) -> Result<ZonePurge, ApiError> {
        if !(1..=PurgeScope::MAX_AT_ONCE).contains(&scopes.len()) {
            let message =
                format!("a purge names 1 to {} paths, not {}", PurgeScope::MAX_AT_ONCE, scopes.len());
            return Err(ApiError::new(ErrorCode::Usage, message));
        }
        let by_alias =
            self.find(|zone| zone.policy.aliases.iter().any(|alias| alias.eq_ignore_ascii_case(name)));
        let by_alias =
            by_alias.filter(|_| self.find(|zone| zone.config.name().eq_ignore_ascii_case(name)).is_none());
        let name = by_alias.as_ref().map_or(name, |handler| handler.zone.config.name());
        let handlers = self.table.read().handlers.clone();
        let zones: Vec<_> = handlers.iter().map(|handler| handler.zone.config.clone()).collect();
        let with_config = |config: &Zone| handlers.iter().find(|handler| handler.zone.config == *config);
        // A name stands for all zones of its host, which share their purges.
        let is_named =
            |zone: &&Arc<Handler>| zone.zone.config.name().eq_ignore_ascii_case(name.trim_end_matches('.'));
        let named: Vec<_> = handlers.iter().filter(is_named).collect();
        let usual = named.last().copied().or_else(|| with_config(find_zone(&zones, name).ok()?));
        let usual = usual.ok_or_else(|| no_zone(format!("this node has no zone {name:?}")))?;
        let own_paths = PurgeScope::Prefix(usual.zone.config.path().to_owned());
        let mut purges = Vec::new();
        for scope in scopes {
            let has_path = |handler: &&&Arc<Handler>| match (scope, handler.zone.config.path()) {
                (PurgeScope::Path(text) | PurgeScope::Prefix(text), base) => {
                    text.starts_with(base) || base.starts_with(text.trim_end_matches('*'))
                }
                (PurgeScope::Group(_) | PurgeScope::All, _) => false,
            };
            let zone = &named.iter().find(has_path).unwrap_or(&usual).zone;
            let scope = if named.is_empty() && *scope == PurgeScope::All { &own_paths } else { scope };
            for scope in self.with_related(zone, scope) {
                purges.push(purge::to_record(&zone.config, &scope)?);
            }
        }
        purge::record_many(&self.cache.records, purges).await?;
        let Confirmations { confirmed, missing } = self.cache.records.replicated().await;
        Ok(ZonePurge { zone: usual.zone.config.name().to_owned(), confirmed, missing })
    }

    /// Returns a scope, and those under which a mirror has the same content.
    fn with_related(&self, zone: &ActiveZone, scope: &PurgeScope) -> Vec<PurgeScope> {
        let is_registry = zone.policy.is_registry();
        let scope =
            if is_registry { registries::without_name(scope, zone.config.name()) } else { scope.clone() };
        let mut scopes = crate::mirror::refused_repositories::former_names(&self.cache, &zone.config, &scope);
        if let (PurgeScope::Path(path), Some(mirror)) = (&scope, zone.source.as_mirror()) {
            scopes.extend(mirror.metadata_of(path).map(PurgeScope::Path));
        }
        scopes.push(scope);
        scopes
    }

    /// Returns what the cache has for a URL. For a zone of every host, the path is enough. Cancel safe.
    ///
    /// # Errors
    /// The URL is invalid, or belongs to no zone.
    pub async fn explain(&self, url: &str) -> Result<ZoneExplanation, ApiError> {
        let full = if url.starts_with('/') || url.contains("://") {
            url.to_owned()
        } else {
            format!("http://{url}")
        };
        let invalid = || {
            ApiError::new(
                ErrorCode::Usage,
                format!("invalid URL {url:?}: write it like https://assets.example/app.js"),
            )
        };
        let mut uri: Uri = full.parse().map_err(|_| invalid())?;
        self.follow_guards();
        let host = uri.host().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
        let handler = self
            .find_url(&host, uri.path())
            .or_else(|| registries::select(self, &host, &mut uri).map(|(handler, _)| handler))
            .ok_or_else(|| no_zone(format!("no zone of this node applies to {url:?}")))?;
        let target =
            uri.query().map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path()));
        let is_signed = handler.zone.guards.all().any(|guard| guard.needs_signature(uri.path()));
        let target = if is_signed { without_signature(&target).to_owned() } else { target };
        let target = handler.zone.stored_target(target);
        handler.zone.origin_url(&target).map_err(|_| invalid())?;
        let zone = &handler.zone;
        let mut explained = explain::explain(&self.cache, zone, zone.alias(&host), &target).await?;
        // A wildcard or a zone for every host answers a name behind the protection of that name.
        if !zone.policy.is_registry() && zone.guards.all().all(|guard| guard.realm.host != host) {
            explained.access.extend(explain::describe_access(&self.guard(&host), uri.path()));
        }
        Ok(explained)
    }

    /// Returns a URL for each of these roots that is the body of a response, or a part of one. Blocks the thread.
    pub fn find_bodies(&self, roots: Vec<pop_dag::Cid>) -> Vec<pop_rpc::ZoneBody> {
        let find = |root: pop_dag::Cid| {
            let entries = self
                .cache
                .entries
                .load(&crate::storage::detached::owner(&self.cache.entries.objects.find_body(&root)?));
            let (entry, handler) = entries
                .first()
                .and_then(|entry| Some((entry, self.table.read().find_id(entry.zone).cloned()?)))?;
            let (zone, path) = (handler.zone.config.name(), without_query(&entry.target));
            Some(pop_rpc::ZoneBody::new(root.into(), zone.into(), path.into()))
        };
        roots.into_iter().filter_map(find).collect()
    }

    /// Returns the zones with their counters. Requests of members count only for the origin.
    pub fn stats(&self) -> Vec<ZoneEntry> {
        self.select_entries(Some)
    }

    /// Sets the function that protects the root of a body from eviction while clients receive it. The function may block the
    /// thread, and returns `None` if too much of the store is protected.
    pub fn set_eviction_guards(
        &self,
        acquire: impl Fn(&Cid) -> Option<ContentGuard> + Send + Sync + 'static,
    ) {
        self.cache.guards.set_source(Arc::new(acquire));
    }

    /// Returns the claims of the active zones for the node's table of routes.
    pub fn claims(&self) -> Vec<ZoneClaim> {
        self.table.read().claims.clone()
    }

    /// Returns the name of each zone with its path, whether it is for the cluster, and its counters.
    pub fn counters(&self) -> Vec<(String, bool, Arc<HostCounters>)> {
        let of = |zone: &ActiveZone| (zone.config.label(), zone.is_for_cluster(), Arc::clone(&zone.counters));
        self.table.read().handlers.iter().map(|handler| of(&handler.zone)).collect()
    }

    /// Returns the path and the options of the rule that applies to a path of the zone with this name, if one does.
    pub fn find_rule(&self, name: &str, path: &str) -> Option<(String, String)> {
        let handler = self.find(|zone| zone.config.label() == name)?;
        let rule = &handler.zone.rules.find(path).config;
        (!rule.path.is_empty()).then(|| (rule.path.clone(), rule.to_string()))
    }

    /// Returns a warning for each rule that applies to no request, also in the zones of other members.
    pub fn unmatched_rules(&self) -> Vec<SubjectFinding> {
        let handlers = self.table.read().handlers.clone();
        let all: Vec<_> = handlers.iter().map(|handler| handler.zone.config.clone()).collect();
        let all = ZonesByPath::new(&all);
        let mut findings = Vec::new();
        for zone in handlers.iter().map(|handler| &handler.zone) {
            let place = if zone.is_remote() { "on the holder of the zone, " } else { "" };
            let unused = unused_rules(&zone.config, &zone.policy, &all).into_iter().map(|unused| Finding {
                check: "rules".to_owned(),
                status: CheckStatus::Warning,
                message: unused.message,
                next_step: Some(format!("{place}{}", unused.next_step)),
            });
            findings.extend(unused.map(|finding| SubjectFinding::about(&zone.config.label(), finding)));
        }
        findings
    }

    /// Returns the sums of all zones since the start, also of those that were removed.
    pub fn total_counts(&self) -> RequestCounts {
        let table = self.table.read();
        let handlers = &table.handlers;
        let mut total = *self.removed_counts.lock();
        handlers.iter().for_each(|handler| total.add_counts(&handler.zone.counters.total()));
        total
    }

    /// Writes responses to the store, and checks origins, until [`Self::close`]. Without it, misses soon wait. Cancel safe.
    pub async fn run(&self) {
        let mut commits = self.commits.lock().await;
        tokio::select! {
            biased;
            () = self.write_until_closed(&mut commits) => {}
            () = self.check_origins_when_due() => {}
            () = self.drop_denied_when_due() => {}
        }
    }

    async fn write_until_closed(&self, commits: &mut mpsc::Receiver<Commit>) {
        let mut flushes = interval_at(Instant::now() + FLUSH_INTERVAL, FLUSH_INTERVAL);
        flushes.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut sweeps = std::pin::pin!(self.sweep_when_due());
        loop {
            let first = tokio::select! {
                biased;
                () = self.cache.stop.cancelled() => return,
                () = &mut sweeps => return,
                _ = flushes.tick() => {
                    self.write(Vec::new(), true).await;
                    continue;
                }
                Some(first) = commits.recv() => Some(first),
                () = self.cache.entries.changed.notified() => None,
            };
            if commits.len() < MAX_COMMITS / 4
                && !self.cache.entries.has_backlog()
                && !self.cache.has_commit_backlog()
            {
                sleep(GROUP_DELAY).await;
            }
            let others = std::iter::from_fn(|| commits.try_recv().ok()).take(MAX_COMMITS);
            self.write(first.into_iter().chain(others).collect(), false).await;
        }
    }

    /// Ends all fetches, and stores the complete responses. Call it before the pool and the store are closed. If the
    /// future is dropped, the last responses may be lost.
    pub async fn close(&self) {
        self.cache.stop.cancel();
        self.cache.tasks.close();
        self.cache.tasks.wait().await;
        *self.cache.upstream.members.write() = None;
        *self.cache.upstream.holders.0.write() = None;
        let mut commits = self.commits.lock().await;
        self.write(std::iter::from_fn(|| commits.try_recv().ok()).collect(), true).await;
    }

    /// Returns the zone of an entry, unless that is removed, or has other terms for its path.
    pub(crate) fn find_entry(&self, entry: &Entry) -> Option<Arc<Handler>> {
        self.table.read().find_entry(entry).cloned()
    }

    fn find_url(&self, host: &str, path: &str) -> Option<Arc<Handler>> {
        self.table.read().find_url(host, path)
    }

    pub(crate) fn find(&self, is_wanted: impl Fn(&ActiveZone) -> bool) -> Option<Arc<Handler>> {
        self.table.read().handlers.iter().find(|handler| is_wanted(&handler.zone)).cloned()
    }

    /// Returns the zone that a member asks for, if it may. Only those of this place can make this node ask a holder.
    fn find_for_member<B>(&self, request: &mut Request<B>) -> Option<Arc<Handler>> {
        let says = |word: &str| request.headers().get_all(MEMBER_HEADER).iter().any(|value| value == word);
        let knows_privacy = says(PRIVATE_HOST);
        let expects_auth = says(AUTH_NEEDED);
        let value = request.headers_mut().remove(MEMBER_HEADER)?;
        let value = value.to_str().ok()?;
        let mut words = value.splitn(2, LOGIN_PARAMETER);
        let id = fields::number(words.next()?.as_bytes())?;
        if let Some(login) = words.next() {
            request.extensions_mut().insert(Login::parse(login)?);
        }
        let asker = request.extensions().get().copied().unwrap_or(Asker { has_seed: true, is_near: true });
        self.follow_guards();
        let handler = self.find(|zone| {
            zone.id_for(request.method(), request.uri().path()) == id
                && (zone.is_for_cluster() || asker.has_seed)
                && (!zone.is_remote() || asker.is_near || request.method() == Method::DELETE)
        })?;
        // The member has filtered the request by the entries that it knows, and one of the two can lack a record.
        let zone = &handler.zone;
        let agrees = !zone.guards.host.is_closed()
            && (knows_privacy || !zone.is_private)
            && (!expects_auth || zone.has_auth_entry(request.uri().path()));
        let gets_content = matches!(*request.method(), Method::GET | Method::HEAD)
            || request.headers().contains_key(PASS_HEADER);
        if knows_privacy && !zone.is_private {
            request.extensions_mut().insert(PrivateName { has_users: false });
        }
        (agrees || !gets_content).then_some(handler)
    }

    async fn write(&self, commits: Vec<Commit>, is_flush: bool) {
        let has_zones = !self.table.read().handlers.is_empty();
        let (zones, cache) = (self.clone(), Arc::clone(&self.cache));
        let write = move || {
            writer::commit(&cache, commits);
            writer::save(&cache);
            // A restart forgets purges that are only in memory. Entries can be removed even on a full disk.
            if cache.stop.is_cancelled() && cache.records.storage_failure().is_some() {
                zones.sweep_until(|| false);
            }
            if is_flush {
                writer::flush(&cache, has_zones);
            }
        };
        // The node is stopping, and a cache may lose entries.
        let _ = self.cache.pool.run(write).await;
    }
}

impl std::fmt::Debug for Zones {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Zones").finish_non_exhaustive()
    }
}

fn no_zone(message: String) -> ApiError {
    ApiError::new(ErrorCode::NotFound, message).with_hint("`pop zone list` shows the zones")
}

fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}
