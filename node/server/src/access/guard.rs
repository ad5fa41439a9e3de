//! The entries of one host with their state, and their decision about a request.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use http::{HeaderMap, StatusCode};
use pop_rpc::AccessEntry;
use pop_task::limiter::{RateLimiter, client_network, is_public_address};
use pop_web_rules::{
    AccessRule, AccessRules, ClientOrigin, Protection, SpelledPath, derived_from, encode_path,
};
use tokio::sync::watch;

use super::login_page;
use super::users::{AccessSources, AccessUser, sent_tokens};
use crate::error::HttpError;
use crate::request::visitor::Visitor;

/// The number of requests in a row from one private address that suggest a forwarder.
const FORWARDER_REQUESTS: u64 = 100;

/// The users that can log in on a route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Realm {
    /// The name of the host.
    pub host: String,
    /// The other names whose users count too.
    pub other_hosts: Vec<String>,
    /// Whether only this node's settings have the route.
    pub is_own: bool,
    /// Whether they ask for the login too, so that the users of other members do not count.
    pub has_own_users: bool,
    /// The way in which its clients log in.
    pub scheme: LoginScheme,
}

/// The way in which clients send their tokens, besides the header and the cookie.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LoginScheme {
    /// None, because `Authorization` belongs to the application.
    #[default]
    Page,
    /// As a password or a bearer token.
    Basic,
    /// The same, after the challenge of a registry.
    Registry,
}

/// The access entries of a host, for the routes with one [`Realm`].
#[derive(Debug, Default)]
pub struct AccessGuard {
    /// Its users.
    pub realm: Realm,
    /// Its entries.
    pub rules: Arc<AccessRules>,
    /// In the order of the rules.
    states: Vec<Arc<EntryState>>,
    host: Arc<HostState>,
}

/// What all guards of a host share, also with the earlier ones.
#[derive(Debug, Default)]
struct HostState {
    /// The entries of the newest guard, which the open streams must pass too.
    latest: watch::Sender<Arc<AccessRules>>,
    addresses: Mutex<AddressRun>,
}

/// A rule whose networks, countries and rate apply to a request.
#[derive(Clone, Copy)]
pub(crate) struct AddressCheck<'a> {
    pub(crate) index: usize,
    pub(crate) rule: &'a AccessRule,
    /// Whether a public entry lifts its `allow`.
    pub(crate) is_lifted: bool,
    /// False if the request has already spent the rate of this rule.
    pub(crate) spends_rate: bool,
}

#[derive(Debug)]
struct EntryState {
    refused: AtomicU64,
    limiter: Option<RateLimiter<IpAddr>>,
}

/// The last address, with its number of requests in a row and the number of all.
#[derive(Debug, Default)]
struct AddressRun {
    last: Option<IpAddr>,
    length: u64,
    total: u64,
}

impl AccessGuard {
    /// Creates the guard that replaces `previous`. A path with the same rate keeps its limiter and its counter.
    pub fn new(realm: Realm, protection: &Protection, previous: &Self) -> Self {
        let rules = Arc::new(AccessRules::of(protection));
        let mut unused: Vec<_> = previous.rules.all().iter().zip(&previous.states).collect();
        let state_of = |rule: &AccessRule| {
            let same = unused.iter().position(|(old, _)| old.entry == rule.entry);
            let edited = || {
                unused.iter().position(|(old, _)| old.entry.path == rule.entry.path && old.rate == rule.rate)
            };
            if let Some(index) = same.or_else(edited) {
                return Arc::clone(unused.remove(index).1);
            }
            let limiter = rule.rate.map(|rate| RateLimiter::per_period(rate.count, rate.period));
            Arc::new(EntryState { refused: AtomicU64::new(0), limiter })
        };
        let states = rules.all().iter().map(state_of).collect();
        previous.host.latest.send_replace(Arc::clone(&rules));
        Self { realm, rules, states, host: Arc::clone(&previous.host) }
    }

    /// Returns the same guard for a route with other users. Both share their limiters and counters.
    #[must_use]
    pub fn with_realm(&self, realm: Realm) -> Self {
        Self {
            realm,
            rules: Arc::clone(&self.rules),
            states: self.states.clone(),
            host: Arc::clone(&self.host),
        }
    }

    /// Returns whether another guard of its host exists, or a stream that later entries can end.
    pub fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.host) > 1 || self.host.latest.receiver_count() > 0
    }

    /// Returns a receiver for the entries of the newest guard of its host.
    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<AccessRules>> {
        self.host.latest.subscribe()
    }

    /// Returns the entries.
    pub fn entries(&self) -> impl Iterator<Item = &AccessEntry> {
        self.rules.all().iter().map(|rule| &rule.entry)
    }

    /// Returns each rule with the number of requests that it has refused.
    pub fn refusals(&self) -> impl Iterator<Item = (&AccessRule, u64)> {
        self.rules.all().iter().zip(self.states.iter().map(|state| state.refused.load(Ordering::Relaxed)))
    }

    /// Counts a refusal for the rule with an index.
    pub fn count_refusal(&self, index: usize) {
        if let Some(state) = self.states.get(index) {
            state.refused.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns whether it checks anything.
    pub fn is_active(&self) -> bool {
        self.is_closed() || !self.states.is_empty()
    }

    /// Returns whether an entry is missing or unknown, so that nothing is served.
    pub fn is_closed(&self) -> bool {
        self.rules.is_closed()
    }

    /// Returns whether it keeps any path from a stranger, which a ban or a rate does not.
    pub fn is_private(&self) -> bool {
        self.rules.is_private()
    }

    /// Returns whether any path needs a login.
    pub fn has_login(&self) -> bool {
        self.entries().any(|entry| entry.login)
    }

    /// Returns whether any path needs forward auth.
    pub fn has_forward_auth(&self) -> bool {
        self.entries().any(|entry| entry.forward_auth.is_some())
    }

    /// Returns whether a path needs a signed URL.
    pub fn needs_signature(&self, path: &str) -> bool {
        self.rules.signature_rule(&SpelledPath::new(path)).is_some()
    }

    /// Returns the indexes of the entries that keep their paths from a stranger.
    pub fn private_entries(&self) -> impl Iterator<Item = usize> {
        self.entries().enumerate().filter(|(_, entry)| entry.makes_private()).map(|(index, _)| index)
    }

    /// Returns whether the entry with an index applies to a file of a site, whose path is like `docs/a.html`.
    pub fn covers_file(&self, index: usize, path: &str) -> bool {
        let file = encode_path(path.split('/'), false);
        let names: Vec<_> =
            [file.as_str()].into_iter().chain(derived_from(&file)).flat_map(paths_of).collect();
        self.rules.all().get(index).is_some_and(|rule| names.iter().any(|name| rule.matches(name)))
            && !names.iter().any(|name| self.rules.is_lifted(index, name))
    }

    /// Returns whether everyone who may read one of two paths may read the other.
    pub fn treats_alike(&self, one: &str, other: &str) -> bool {
        let [first, second] = [one, other].map(SpelledPath::new);
        // A signature and the answer of an auth server hold for one URL.
        !self.needs_signature(one)
            && self.rules.auth_servers(one).is_empty()
            && self.rules.all().iter().all(|rule| rule.matches(&first) == rule.matches(&second))
    }

    /// Notes the address of a request for which that matters.
    pub fn note_address(&self, address: IpAddr) {
        let mut run = self.host.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        run.length = if run.last.replace(address) == Some(address) { run.length + 1 } else { 1 };
        run.total += 1;
    }

    /// Returns the private address from which nine in ten of these requests have come, if there is one.
    pub fn single_address(&self) -> Option<IpAddr> {
        let run = self.host.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        let is_single = run.length >= FORWARDER_REQUESTS && run.length >= run.total / 10 * 9;
        run.last.filter(|address| is_single && !is_public_address(*address))
    }

    /// Checks the networks, countries and rates of these rules.
    pub(crate) fn check_address<'a>(
        &self,
        checks: impl Iterator<Item = AddressCheck<'a>>,
        sources: &AccessSources,
        visitor: &Visitor,
    ) -> Result<(), HttpError> {
        let checks: Vec<_> = checks.filter(|check| check.rule.needs_address()).collect();
        if checks.is_empty() {
            return Ok(());
        }
        let mut client = client_origin(visitor);
        let ClientOrigin { address, is_proxy, .. } = client;
        self.note_address(address);
        if checks.iter().any(|check| check.rule.has_countries()) {
            let geo = sources.geo.as_ref().filter(|geo| geo.is_loaded());
            client.country =
                geo.ok_or_else(|| unavailable("this server cannot check countries"))?.country(address);
        }
        let refuses = |check: &&AddressCheck<'_>| {
            if check.is_lifted { check.rule.bans(client) } else { !check.rule.admits(client) }
        };
        if let Some(check) = checks.iter().find(refuses) {
            let error = HttpError::new(StatusCode::FORBIDDEN, format!("this page is not open to {address}"));
            let hint = if is_proxy {
                "the request came through a proxy that is not in gateway_proxies, or names no client"
            } else {
                ""
            };
            return Err(self.refuse(check.index, error.with_hint(hint)));
        }
        for index in checks.iter().filter(|check| check.spends_rate).map(|check| check.index) {
            let limiter = self.states.get(index).and_then(|state| state.limiter.as_ref());
            if let Some(Err(wait)) =
                limiter.map(|limiter| limiter.check(client_network(address), Instant::now()))
            {
                return Err(
                    self.refuse(index, HttpError::too_many("too many requests from your address", wait))
                );
            }
        }
        Ok(())
    }

    /// Returns the user of a request, which the rule with an index needs.
    pub(crate) fn require_user(
        &self,
        index: usize,
        sources: &AccessSources,
        headers: &HeaderMap,
    ) -> Result<Arc<AccessUser>, HttpError> {
        let user = sent_tokens(headers).find_map(|token| self.find_user(sources, token, self.realm.is_own));
        user.ok_or_else(|| self.refuse(index, login_page::login_needed(headers)))
    }

    /// Returns a user who gets the cookie. One page serves all routes of a host, among which can be a zone of this node alone.
    pub(crate) fn find_user_of_any_route(
        &self,
        sources: &AccessSources,
        token: &[u8],
    ) -> Option<Arc<AccessUser>> {
        self.find_user(sources, token, true)
    }

    fn find_user(
        &self,
        sources: &AccessSources,
        token: &[u8],
        is_own_route: bool,
    ) -> Option<Arc<AccessUser>> {
        let user = sources.users.as_ref()?.find(token)?;
        let is_for_host = user.host == self.realm.host || self.realm.other_hosts.contains(&user.host);
        let counts = if user.is_local {
            user.is_own && is_own_route
        } else {
            user.is_own || !self.realm.has_own_users
        };
        (is_for_host && counts).then_some(user)
    }

    /// Counts an error as a refusal by the rule with an index, unless it is a failure of this node.
    pub(crate) fn refuse(&self, index: usize, mut error: HttpError) -> HttpError {
        if !error.status.is_server_error() {
            self.count_refusal(index);
            error.is_declined = true;
        }
        error
    }
}

/// Returns the paths under which a site serves a file.
pub(crate) fn paths_of(file: &str) -> Vec<SpelledPath<'_>> {
    let folder = file.strip_suffix("index.html").filter(|folder| folder.ends_with('/'));
    [Some(file), file.strip_suffix(".html"), folder].into_iter().flatten().map(SpelledPath::new).collect()
}

/// Returns where a visitor comes from, without the country.
pub(super) fn client_origin(visitor: &Visitor) -> ClientOrigin {
    let address = visitor.client.to_canonical();
    ClientOrigin {
        address,
        country: None,
        is_proxy: !visitor.is_address_known && !is_public_address(address),
    }
}

/// Returns the error for a check that this node cannot make.
pub(crate) fn unavailable(message: &str) -> HttpError {
    HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message).with_hint("`pop doctor` tells its owner why")
}
