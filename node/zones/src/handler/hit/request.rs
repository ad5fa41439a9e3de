//! What a hit needs of a request, read from the client's own head.

use std::borrow::Cow;
use std::sync::Arc;

use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, header};
use pop_server::{AccessUser, LOGIN_COOKIE, RareField, Visitor};
use pop_web_rules::{RequestCookie, cookies};

use crate::access::challenge::CHALLENGE_COOKIE;
use crate::access::{REMOTE_USER, is_identity};
use crate::handler::Handler;
use crate::key::Key;
use crate::request::{self, ForwardedHost};
use crate::rules::vary::{Selector, VariantText};
use crate::rules::{credentials, entity_tags, fields};
use crate::zone::ActiveZone;
use crate::zone::policy::PathRule;

/// A read that any fresh response for its key and variant can answer.
pub(super) struct PlainRead<'a> {
    pub(super) zone: &'a ActiveZone,
    pub(super) head: &'a Parts,
    pub(super) visitor: &'a Visitor,
    pub(super) rule: &'a Arc<PathRule>,
    pub(super) target: Cow<'a, str>,
    pub(super) key: Key,
    pub(super) has_conditions: bool,
}

impl<'a> PlainRead<'a> {
    /// Returns `None` for a request that goes past the cache, or limits what may answer it.
    pub(super) fn new(
        Handler { cache, zone }: &'a Handler,
        head: &'a Parts,
        visitor: &'a Visitor,
    ) -> Option<Self> {
        if !matches!(head.method, Method::GET | Method::HEAD) || zone.is_contested {
            return None;
        }
        let mut has_conditions = false;
        let limiting = [RareField::Authorization, RareField::Condition, RareField::Delivery, RareField::Loop];
        let is_usual = !limiting.into_iter().any(|field| visitor.facts.may_have(field));
        for (name, value) in head.headers.iter().take_while(|_| !is_usual) {
            match *name {
                header::AUTHORIZATION
                | header::PROXY_AUTHORIZATION
                | header::IF_MATCH
                | header::IF_UNMODIFIED_SINCE => return None,
                header::CACHE_CONTROL if visitor.is_trusted => return None,
                // A zone ignores the headers that it names.
                header::CONNECTION
                    if !value.as_bytes().eq_ignore_ascii_case(b"keep-alive") && value != "close" =>
                {
                    return None;
                }
                header::RANGE if !value.as_bytes().starts_with(b"bytes=") => return None,
                header::RANGE if value.as_bytes().contains(&b',') => return None,
                header::IF_NONE_MATCH if zone.policy.compress_unstored && entity_tags::is_streamed(value) => {
                    return None;
                }
                header::RANGE | header::IF_NONE_MATCH | header::IF_MODIFIED_SINCE => has_conditions = true,
                _ if name == request::CDN_LOOP && request::is_loop(&head.headers, &cache.name) => {
                    return None;
                }
                _ => {}
            }
        }
        let path = head.uri.path();
        let rule = zone.rules.find(path);
        if rule.bypasses(path, &head.headers) || zone.needs_forward_auth(path) {
            return None;
        }
        let target = head.uri.path_and_query()?.as_str();
        let target = rule.reduce_query(target).map_or(Cow::Borrowed(target), Cow::Owned);
        let alias = ForwardedHost::of(zone, visitor).map_or("", |host| zone.alias(host.name));
        let key = zone.key_with(rule, alias, &target);
        Some(Self { zone, head, visitor, rule, target, key, has_conditions })
    }

    /// Returns whether a variant is the one for the request, or `None` if only the headers for the origin can tell.
    pub(super) fn matches(&self, selector: &Selector) -> Option<bool> {
        let mut text = VariantText::default();
        selector.names.iter().try_for_each(|name| self.add_field(&mut text, name))?;
        Some(text.digest() == selector.digest)
    }

    /// Returns whether the origin would certainly get no other credentials than those that a variant is selected by.
    pub(super) fn is_anonymous(&self, selector: &Selector) -> bool {
        let Self { head, rule, .. } = self;
        let is_removed = |name: &HeaderName| match *name {
            header::HOST | header::CONNECTION | header::TE => true,
            header::COOKIE => rule.config.ignore_cookies,
            _ => request::is_replaced(name.as_str()),
        };
        credentials::uncovered(&head.headers, &selector.names).all(is_removed)
            && (rule.config.ignore_cookies || head.extensions.get::<Arc<AccessUser>>().is_none())
    }

    /// Adds a field as the origin would get it.
    fn add_field(&self, text: &mut VariantText, name: &HeaderName) -> Option<()> {
        let Self { zone, head, .. } = self;
        let lines = head.headers.get_all(name).into_iter().map(HeaderValue::as_bytes);
        match name.as_str() {
            "accept-encoding" => {
                text.add(name, [request::reduced_encodings(zone, &head.headers, head.uri.query()).as_bytes()])
            }
            "x-forwarded-host" => {
                text.add(name, [ForwardedHost::of(zone, self.visitor)?.to_text().as_bytes()])
            }
            "cookie" if self.rule.config.ignore_cookies => text.add(name, []),
            _ if name == REMOTE_USER && zone.behaviour.is_proxy && zone.guards.host.has_login() => {
                let user =
                    head.extensions.get::<Arc<AccessUser>>().filter(|_| !self.rule.config.ignore_cookies);
                text.add(name, user.map(|user| user.name.as_bytes()));
            }
            plain if is_identity(name) || request::is_replaced(plain) || name == request::CDN_LOOP => {
                return None;
            }
            plain
                if !head.headers.contains_key(name)
                    || (is_unchanged(plain) && !zone.source.drops_header(plain)) =>
            {
                text.add(name, lines)
            }
            "cookie" if zone.behaviour.is_proxy && !cookies(&head.headers).any(is_for_node) => {
                text.add(name, [&*fields::joined(&head.headers, name, b"; ")]);
            }
            _ => return None,
        }
        Some(())
    }
}

/// Returns whether a header is among the usual ones in `Vary` that no zone changes.
fn is_unchanged(name: &str) -> bool {
    matches!(name, "accept" | "accept-language" | "origin" | "user-agent" | "rsc" | "x-requested-with")
        || ["sec-", "next-", "hx-", "access-control-"].iter().any(|start| name.starts_with(start))
}

/// Returns whether a cookie may be kept from the origin.
fn is_for_node(cookie: RequestCookie<'_>) -> bool {
    [LOGIN_COOKIE, CHALLENGE_COOKIE].map(str::as_bytes).contains(&cookie.name)
}
