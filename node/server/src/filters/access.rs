//! The filter for all conditions of access entries. Only the holder of a zone can ask for forward auth.

mod file;
pub(super) mod password;
pub(crate) mod signature;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{OptionFuture, join};
use http::request::Parts;
use http::{HeaderMap, Method, Uri, header};
use pop_task::limiter::client_network;
use pop_web_rules::{AccessRule, PasswordHash, SpelledPath};

use super::{Filter, FilterState, Verdict};
use crate::access::guard::{AccessGuard, AddressCheck, LoginScheme, unavailable};
use crate::access::users::{AccessSources, LOGIN_PATH, sent_password};
use crate::access::{login_page, mirror_login};
use crate::error::HttpError;
use crate::headers;
use crate::request::visitor::Visitor;

/// How long a request after a start waits for the countries, and for removals of users. The other members can be off.
const START_WAIT: Duration = Duration::from_millis(1500);

/// A filter that passes the requests which all matching entries admit.
pub(super) struct Access {
    guard: Arc<AccessGuard>,
    /// Whether an entry has networks, countries or a rate.
    needs_address: bool,
    has_countries: bool,
    /// Whether an entry has a password or needs signed URLs.
    has_secrets: bool,
    /// Whether an entry has forward auth, and the target asks no server.
    lacks_auth_server: bool,
    /// The first path that needs a login, if any does.
    login_start: Option<String>,
}

/// The checks of a request that have to wait: for a slow hash, or for the file with the signing keys.
#[derive(Default)]
struct SlowChecks {
    /// The password of the request, if an entry needs one.
    sent: Option<String>,
    /// The hashes that no visitor has matched yet, with the indexes of their rules.
    passwords: Vec<(usize, PasswordHash)>,
    /// The index of a rule that needs a signed URL.
    signature: Option<usize>,
}

impl Access {
    pub(super) fn new(guard: Arc<AccessGuard>, asks_auth_servers: bool) -> Self {
        let starts = guard
            .entries()
            .filter(|entry| entry.login)
            .filter_map(|entry| entry.path.split(['*', ':']).next());
        let login_start = starts.min_by_key(|start| start.len()).map(str::to_owned);
        let needs_address = guard.rules.all().iter().any(AccessRule::needs_address);
        let has_countries = guard.rules.all().iter().any(AccessRule::has_countries);
        let has_secrets = guard.entries().any(|entry| entry.password.is_some() || entry.signed);
        let lacks_auth_server = !asks_auth_servers && guard.has_forward_auth();
        Self { guard, needs_address, has_countries, has_secrets, lacks_auth_server, login_start }
    }

    fn check<'a>(&'a self, state: &'a FilterState, visitor: &'a Visitor, head: &'a mut Parts) -> Verdict<'a> {
        match self.check_at_once(state, visitor, head) {
            Err(error) => Verdict::Refuse(error),
            Ok(slow) if slow.passwords.is_empty() && slow.signature.is_none() => Verdict::Pass,
            Ok(slow) => Verdict::Later(Box::pin(async move {
                let plain = slow.run(&self.guard, state, visitor, &head.uri).await?;
                if let Some(plain) = plain {
                    head.uri = plain;
                }
                Ok(())
            })),
        }
    }

    fn check_at_once(
        &self,
        state: &FilterState,
        visitor: &Visitor,
        head: &mut Parts,
    ) -> Result<SlowChecks, HttpError> {
        let guard = &*self.guard;
        let rules = &*guard.rules;
        let sources = &state.access;
        if rules.is_closed() {
            return Err(unavailable("this server does not know who may read this site"));
        }
        let scheme = guard.realm.scheme;
        // A browser would send a password that it has once learned with the forms of any other site.
        let takes_password = self.login_start.is_some() && !login_page::is_from_browser(&head.headers);
        if scheme != LoginScheme::Page || takes_password {
            mirror_login::move_token(sources, &mut head.headers);
        }
        let path = SpelledPath::new(head.uri.path());
        if self.needs_address {
            let by_address = rules
                .all()
                .iter()
                .enumerate()
                .filter(|(_, rule)| rule.needs_address() && rule.matches(&path));
            let checks = by_address.map(|(index, rule)| AddressCheck {
                index,
                rule,
                is_lifted: !rule.entry.allow.is_empty() && rules.is_lifted(index, &path),
                spends_rate: true,
            });
            guard.check_address(checks, sources, visitor)?;
        }
        if let Some(start) = self.login_start.as_ref().filter(|_| head.uri.path() == LOGIN_PATH) {
            let find = |token: &[u8]| guard.find_user_of_any_route(sources, token);
            return Err(login_page::respond(head, visitor, start, find));
        }
        if let Some(index) = rules.login_rule(&path) {
            let refusal = |page| {
                if scheme == LoginScheme::Page {
                    login_page::replace_worker(head).unwrap_or(page)
                } else {
                    mirror_login::challenge(scheme, visitor)
                }
            };
            let user = guard.require_user(index, sources, &head.headers).map_err(refusal)?;
            head.extensions.insert(user);
        }
        if self.lacks_auth_server && !rules.auth_servers(head.uri.path()).is_empty() {
            return Err(no_auth_server());
        }
        if !self.has_secrets {
            return Ok(SlowChecks::default());
        }
        let mut slow =
            SlowChecks::of_passwords(rules.passwords(&path), guard, state, visitor, &head.headers)?;
        if slow.sent.is_some() {
            // The password is meant for this node. No target needs it, and an origin must not learn it.
            head.headers.remove(header::AUTHORIZATION);
        }
        slow.signature = rules.signature_rule(&path);
        // A signature does not cover the method.
        if slow.signature.is_some() && !matches!(head.method, Method::GET | Method::HEAD | Method::OPTIONS) {
            return Err(HttpError::method_not_allowed(headers::allowed_methods(false)));
        }
        Ok(slow)
    }

    /// Returns what the requests after a start wait for, unless the node has it.
    fn start<'a>(&self, sources: &'a AccessSources) -> Option<impl Future<Output = ()> + use<'a>> {
        let users = sources
            .users
            .as_ref()
            .filter(|_| self.login_start.is_some())
            .and_then(|users| users.catching_up());
        let geo = sources.geo.as_ref().filter(|geo| self.has_countries && !geo.is_loaded());
        if users.is_none() && geo.is_none() {
            return None;
        }
        Some(async move {
            let both = join(OptionFuture::from(users), OptionFuture::from(geo.map(|geo| geo.load())));
            let _ = tokio::time::timeout(START_WAIT, both).await;
        })
    }
}

impl SlowChecks {
    /// Compares the password of a request with the `needed` hashes that a visitor has matched before, and keeps the others.
    fn of_passwords(
        needed: impl Iterator<Item = (usize, PasswordHash)>,
        guard: &AccessGuard,
        state: &FilterState,
        visitor: &Visitor,
        headers: &HeaderMap,
    ) -> Result<Self, HttpError> {
        let mut needed = needed.peekable();
        let Some(&(first, _)) = needed.peek() else { return Ok(Self::default()) };
        let sent = sent_password(headers).ok_or_else(|| guard.refuse(first, password::challenge()))?;
        let client = client_network(visitor.client);
        let mut passwords = Vec::new();
        for (index, hash) in needed {
            match state.passwords.check_quickly(hash, client, &sent) {
                Some(verdict) => verdict.map_err(|error| guard.refuse(index, error))?,
                None => passwords.push((index, hash)),
            }
        }
        Ok(Self { sent: Some(sent), passwords, signature: None })
    }

    /// Returns the URL without its signature, if it needs one. Cancel safe.
    async fn run(
        self,
        guard: &AccessGuard,
        state: &FilterState,
        visitor: &Visitor,
        uri: &Uri,
    ) -> Result<Option<Uri>, HttpError> {
        for (index, hash) in self.passwords {
            let sent = self.sent.clone().unwrap_or_default();
            let verdict = state.passwords.check_slowly(hash, client_network(visitor.client), sent).await;
            verdict.map_err(|error| guard.refuse(index, error))?;
        }
        let Some(index) = self.signature else { return Ok(None) };
        let plain = signature::verify(state.signing_keys.as_ref(), visitor.host_name(), uri).await;
        plain.map(Some).map_err(|error| guard.refuse(index, error))
    }
}

impl Filter for Access {
    fn on_request<'a>(
        &'a self,
        state: &'a FilterState,
        visitor: &'a Visitor,
        head: &'a mut Parts,
    ) -> Verdict<'a> {
        let Some(start) = self.start(&state.access) else { return self.check(state, visitor, head) };
        Verdict::Later(Box::pin(async move {
            start.await;
            let rest = match self.check(state, visitor, head) {
                Verdict::Pass => return Ok(()),
                Verdict::Refuse(error) => return Err(error),
                Verdict::Later(rest) => rest,
            };
            rest.await
        }))
    }
}

/// Returns the refusal of a path with forward auth on a route that asks no server.
fn no_auth_server() -> HttpError {
    unavailable("this path needs forward auth, which only a zone of its host can ask for")
}

#[cfg(test)]
mod tests;
