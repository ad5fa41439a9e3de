//! A confirmation: the request without credentials that follows a response which a user has got, and which looks public.
//!
//! Only its own response is stored. So no byte and no header that the origin has sent to a user reaches another client.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use http::{HeaderMap, StatusCode, header};
use pop_server::dictionary;

use super::{Fetch, FetchOutcome, FetchPurpose, Fetched};
use crate::cache::compress::read_for_comparison;
use crate::cache::flights::{Flight, RefusalScope};
use crate::cache::private_urls::{UrlKeys, Verdict};
use crate::cache::trace::rule_path;
use crate::failure::Failure;
use crate::protection::BudgetShare;
use crate::request::ZoneRequest;
use crate::rules::freshness::{Refusal, Reuse};
use crate::rules::likeness::Likeness;
use crate::rules::terms::{Terms, set_differs_for_users};
use crate::rules::vary;
use crate::storage::parts::SMALL;
use crate::upstream::download::BodyEnd;
use crate::upstream::reply::Reply;

/// A confirmation that has not begun.
pub(super) struct Confirmation {
    request: Arc<ZoneRequest>,
    /// The response that the user has got.
    expected: Likeness,
}

impl Fetch {
    /// Returns the confirmation for a response that needs one, unless strangers are known not to get it.
    pub(super) async fn plan_confirmation(
        &self,
        outcome: &mut FetchOutcome,
    ) -> Result<Option<Confirmation>, Failure> {
        let (headers, reply) = match outcome {
            FetchOutcome::Passed(reply) if reply.refusal == Some(Refusal::Unconfirmed) => {
                (reply.headers.clone(), Some(reply))
            }
            FetchOutcome::Personal(entry, Refusal::Unconfirmed) => (entry.headers(), None),
            FetchOutcome::Passed(_)
            | FetchOutcome::Personal(..)
            | FetchOutcome::Stored(_)
            | FetchOutcome::NeedsRefetch(_) => return Ok(None),
        };
        if self.confirmed.is_some() || self.cache.private_urls.contains(&self.url_keys(), Instant::now()) {
            self.note_unconfirmed();
            return Ok(None);
        }
        let expected = match reply {
            Some(reply) => Box::pin(self.describe(reply)).await?,
            None => Likeness::of(&headers, None),
        };
        let request = Arc::new(self.request.anonymous(&Vec::from_iter(vary::names(&headers))));
        Ok(Some(Confirmation { request, expected }))
    }

    /// Starts the confirmation of a response, if it needs one. The requests that wait for `flight` then wait for that too.
    pub(crate) fn confirm(&self, fetched: &mut Fetched, flight: Option<Flight>) {
        let Some(Confirmation { request, expected }) = fetched.confirmation.take() else { return };
        let requested = self.cache.records.now();
        let variants = self.cache.variants(&request.zone, &request.key);
        let stale = variants.into_iter().find(|entry| entry.matches(&request));
        let is_fresh = stale.as_ref().is_some_and(|entry| {
            !entry.is_suspect(request.zone.behaviour)
                && entry.freshness.reuse(request.traits, SystemTime::now()) == Reuse::Fresh
        });
        if is_fresh {
            return;
        }
        let budget = self.request.budget.as_ref().and_then(BudgetShare::try_acquire);
        if self.request.budget.is_some() && budget.is_none() {
            return self.note_unconfirmed();
        }
        let Some(flight) = flight.or_else(|| self.cache.flights.begin(self.flight).ok()) else { return };
        let fetch = Self {
            cache: Arc::clone(&self.cache),
            request,
            stale,
            requested,
            purpose: FetchPurpose::Background,
            flight: self.flight,
            confirmed: Some(expected),
            budget: budget.into(),
        };
        drop(fetch.spawn(Some(flight)));
    }

    /// Keeps the result of this confirmation. Without a response, `fetched` is `None`.
    pub(super) fn on_confirmation(&self, fetched: Option<&Fetched>) {
        let verdict = match fetched {
            Some(Fetched { outcome: FetchOutcome::Stored(entry), .. }) if entry.freshness.is_for_users => {
                Verdict::Public
            }
            Some(Fetched { status, .. })
                if !status.is_server_error() && *status != StatusCode::TOO_MANY_REQUESTS =>
            {
                Verdict::Private
            }
            Some(_) | None => Verdict::Unknown,
        };
        self.cache.private_urls.note(&self.url_keys(), verdict, Instant::now());
        if verdict != Verdict::Public {
            self.note_unconfirmed();
        }
    }

    /// Marks a new response if it differs from that to a user.
    pub(super) async fn compare_with_user(&self, reply: &mut Reply) -> Result<(), Failure> {
        let likeness = if self.confirmed.is_some() {
            Box::pin(self.describe(reply)).await?
        } else {
            Likeness::default()
        };
        self.mark_difference(&mut reply.headers, &likeness);
        Ok(())
    }

    /// Describes a response, with its bytes if they arrive in time and are few, or no strong tag stands for them. The body stays unread.
    async fn describe(&self, reply: &mut Reply) -> Result<Likeness, Failure> {
        let is_whole = reply.status != StatusCode::PARTIAL_CONTENT;
        let mut body =
            if is_whole && reply.body.expected <= Some(SMALL) { self.read_small(reply).await? } else { None };
        let has_strong_tag =
            reply.headers.get(header::ETAG).is_some_and(|tag| tag.as_bytes().starts_with(b"\""));
        let is_script = self.request.zone.behaviour.compresses
            && dictionary::pattern(&self.request.target.clone().into()).is_some();
        let needs_length = is_script && reply.body.expected.is_none() && reply.body.end == BodyEnd::Strict;
        if body.is_none() && is_whole && (needs_length || !has_strong_tag) {
            let read = read_for_comparison(&self.cache, &mut reply.body).await;
            body = read.map_err(|failure| if reply.is_from_member() { Failure::Gone } else { failure })?;
        }
        let likeness = Likeness::of(&reply.headers, body.as_deref());
        // Only a script with a length can be a dictionary or a difference.
        if let Some(body) = body.as_ref().filter(|_| needs_length) {
            reply.headers.insert(header::CONTENT_LENGTH, body.len().into());
        }
        reply.body.unread(body.unwrap_or_default());
        Ok(likeness)
    }

    /// Keeps a response from users if a confirmation for any variant of its URL has shown that they get another one.
    pub(super) fn mark_difference(&self, headers: &mut HeaderMap, likeness: &Likeness) {
        let differed = || {
            let variants = self.cache.entries.get(&self.request.key);
            let mut others = self.stale.iter().chain(&variants).filter(|other| !other.freshness.is_for_users);
            Terms::of(headers).differs_for_users
                || others.any(|other| Terms::of(&other.headers()).differs_for_users)
        };
        let differs = self.confirmed.as_ref().map_or_else(differed, |user| user.differs_from(likeness));
        set_differs_for_users(headers, differs);
    }

    /// Lets the next requests with credentials go to the origin without waiting for each other.
    fn note_unconfirmed(&self) {
        self.cache.flights.note(&self.request, RefusalScope::Credentialed, Refusal::Unconfirmed);
    }

    fn url_keys(&self) -> UrlKeys {
        let ZoneRequest { zone, alias, target, key, .. } = &*self.request;
        UrlKeys { url: *key, folder: zone.key(alias, &rule_path(zone.config.path(), target.path())) }
    }
}
