//! A fetch: the task that requests a response or validates an entry, and stores what the rules permit.

mod confirmation;
mod task;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode, header};
use pop_dag::hash::sha256;
use pop_server::Sender;
use pop_store::{BodyKind, ObjectBody};
use pop_units::ByteCount;
use tokio::time::{Instant, timeout};

use self::confirmation::Confirmation;
use crate::cache::compress::compress;
use crate::cache::fill::Filler;
use crate::cache::flights::FlightKey;
use crate::cache::response::Planned;
use crate::cache::{Cache, Commit, CommitContent};
use crate::failure::Failure;
use crate::mirror::refused_repositories::RepositoryName;
use crate::request::ZoneRequest;
use crate::rules::freshness::{ExchangeTimes, Freshness, Refusal};
use crate::rules::likeness::Likeness;
use crate::rules::range::{ContentRange, LEAF, WantedRange, round_up};
use crate::rules::{compression, validation, vary};
use crate::storage::entry::Entry;
use crate::storage::parts::{PartSource, Parts, SMALL};
use crate::upstream::download::BodyEnd;
use crate::upstream::reply::Reply;

/// A request to the origin or a member.
pub(crate) struct Fetch {
    pub(crate) cache: Arc<Cache>,
    pub(crate) request: Arc<ZoneRequest>,
    /// The entry to validate.
    pub(crate) stale: Option<Arc<Entry>>,
    /// A time before `stale` was looked up.
    pub(crate) requested: SystemTime,
    pub(crate) purpose: FetchPurpose,
    pub(crate) flight: FlightKey,
    /// The response to a user that this fetch requests again without credentials.
    pub(crate) confirmed: Option<Likeness>,
    /// Its turn in a budget, until it sends the request.
    pub(crate) budget: parking_lot::Mutex<Option<crate::protection::BudgetPermit>>,
}

/// The clients for which a response is fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FetchPurpose {
    /// The client of the request, and all that can use the same response.
    Shared,
    /// Later clients. None waits, so the range of the request does not count.
    Background,
    /// The client of the request, which goes to the origin as it was sent. The response is stored if it turns out to be for all.
    Own,
}

/// The result of a fetch.
pub(crate) struct Fetched {
    pub(crate) outcome: FetchOutcome,
    /// The status that the origin or the member has sent.
    pub(crate) status: StatusCode,
    pub(crate) sender: Sender,
    /// Whether a member has sent it because its origin has failed.
    pub(crate) is_stale: bool,
    /// The request that can show that the response is public.
    confirmation: Option<Confirmation>,
}

/// What answers the request that caused a fetch.
pub(crate) enum FetchOutcome {
    Stored(Arc<Entry>),
    /// A validated entry with new headers that are only for this client, and the reason for that.
    Personal(Arc<Entry>, Refusal),
    Passed(Box<Reply>),
    /// A public response that needs another request to be stored: a part of a file that can only be stored as a whole, or an
    /// encoding that other clients may lack.
    NeedsRefetch(Box<Reply>),
}

impl Fetch {
    /// Fetches the response. If the future is dropped before the head has arrived, the request to the origin ends.
    pub(crate) async fn run(&self) -> Result<Fetched, Failure> {
        if self.cache.entries.has_backlog() {
            timeout(self.cache.limits.stall, self.cache.entries.wait_for_writer())
                .await
                .map_err(|_| Failure::Busy)?;
        }
        let budget = self.budget.lock().take();
        let reply = Reply::paid_with(budget, pin!(self.send(self.known()))).await;
        self.on_reply(self.cache.flights.on_result(&self.request, reply)?).await
    }

    /// Takes over the response to a client's own read.
    pub(crate) async fn adopt(&self, reply: Reply) -> Result<Fetched, Failure> {
        self.on_reply(self.check_part(reply, self.request.conditions.contains_key(header::RANGE))?).await
    }

    /// Returns the entry that can be validated. The validator of a user's page may also be that of the page for strangers.
    fn known(&self) -> Option<&Entry> {
        self.stale.as_deref().filter(|stale| !stale.is_suspect(self.request.zone.behaviour))
    }

    async fn on_reply(&self, reply: Reply) -> Result<Fetched, Failure> {
        Box::pin(self.judge(reply))
            .await
            .inspect_err(|failure| self.cache.flights.on_failure(&self.request, failure))
    }

    /// Renews the entry, stores the response, or leaves it to its client.
    async fn judge(&self, mut reply: Reply) -> Result<Fetched, Failure> {
        let is_own = self.purpose == FetchPurpose::Own;
        if let Some(member) = reply.stale_from.filter(|_| self.request.zone.state.may_check_member()) {
            let (cache, request) = (Arc::clone(&self.cache), Arc::clone(&self.request));
            self.cache.spawn(async move { cache.upstream.check_member(&request, member).await });
        }
        if let Some(name) = RepositoryName::new(&self.cache, &self.request.zone, self.request.target.as_str())
        {
            Box::pin(name.learn(&reply, self.stale.as_ref().map(|stale| stale.status))).await;
        }
        let mut validated = None;
        if let Some(stale) = self.known() {
            if self.is_replaced_by(stale, &reply) {
                return Err(Failure::Status(reply.status));
            }
            if let Some(mirror) =
                self.request.zone.source.as_mirror().filter(|_| reply.status == StatusCode::OK)
            {
                mirror.kind.add_earlier(&mut reply.headers, &stale.headers());
            }
            // The 304 for a client's own conditions says nothing about the entry.
            if reply.status == StatusCode::NOT_MODIFIED && !is_own {
                validated = validation::update(stale.headers(), &reply.headers)
                    .map(|headers| self.refresh(stale, headers, &reply));
                if validated.is_none() {
                    reply = Box::pin(self.send(None)).await?;
                }
            }
        }
        let Reply { status, sender, stale_from, .. } = reply;
        let mut outcome = match validated {
            Some(outcome) => outcome,
            None => self.store_or_pass(reply).await?,
        };
        let confirmation = self.plan_confirmation(&mut outcome).await?;
        Ok(Fetched { outcome, status, sender, is_stale: stale_from.is_some(), confirmation })
    }

    /// Returns whether an entry is served instead of a response. A client whose bytes the entry lacks gets the origin's own
    /// error page.
    fn is_replaced_by(&self, stale: &Entry, reply: &Reply) -> bool {
        let request = &self.request;
        let has_bytes = || {
            let range = Planned::new(request, stale, reply.received).range;
            stale.parts.state.lock().has(&range)
        };
        let is_relayable = request.zone.behaviour.is_proxy && self.purpose != FetchPurpose::Background;
        stale.freshness.replaces(request.traits, Some(reply.status), reply.received)
            && (!is_relayable || has_bytes())
    }

    /// Compresses a new response and stores it, or leaves it as it is for its client.
    async fn store_or_pass(&self, mut reply: Reply) -> Result<FetchOutcome, Failure> {
        if let Some(refusal) = reply.refusal {
            return Ok(self.pass(reply, refusal));
        }
        let request = &self.request;
        let status = if reply.status == StatusCode::PARTIAL_CONTENT { StatusCode::OK } else { reply.status };
        let is_own = self.purpose == FetchPurpose::Own;
        // What is not stored may be personal, and its compressed size would reveal parts of it.
        let may_compress = request.zone.behaviour.compresses && reply.sender == Sender::Origin;
        if (is_own || may_compress)
            && let Err(refusal) = self.admit(status, &reply.headers, &reply)
        {
            return Ok(self.pass(reply, refusal));
        }
        if is_own {
            if self.cache.entries.has_backlog() {
                return Ok(FetchOutcome::Passed(Box::new(reply)));
            }
            if !request.as_sent.suits_all(&request.headers, status.as_u16(), &reply.headers) {
                return Ok(FetchOutcome::NeedsRefetch(Box::new(reply)));
            }
        }
        self.compare_with_user(&mut reply).await?;
        if may_compress {
            Box::pin(compress(&self.cache, request, &mut reply)).await?;
        }
        Box::pin(self.store(reply)).await
    }

    /// Sends the request with the conditions of an entry, and with a range whose response can be stored.
    async fn send(&self, stale: Option<&Entry>) -> Result<Reply, Failure> {
        let conditions = &self.request.conditions;
        let is_awaited = self.purpose == FetchPurpose::Shared;
        let mut extra = stale.map(|stale| stale.conditions(&self.request)).unwrap_or_default();
        if self.stale.is_none() && is_awaited && self.cache.flights.expects_refusal(&self.request) {
            // A wider range would not be stored either.
            extra = conditions.clone();
        } else if let Some(wanted) = WantedRange::parse(conditions).filter(|_| is_awaited) {
            extra.insert(header::RANGE, wanted.widen(self.cache.limits.slice).to_value());
            extra.extend(conditions.get(header::IF_RANGE).map(|known| (header::IF_RANGE, known.clone())));
        }
        let has_range = extra.contains_key(header::RANGE);
        let reply = self.cache.upstream.read(&self.request, Method::GET, extra).await?;
        self.check_part(reply, has_range)
    }

    /// Keeps a 206 to a request without `Range` from being stored as a part of a file. S3 answers `?partNumber=2` in this way,
    /// and some APIs the request for a page of a list.
    fn check_part(&self, reply: Reply, has_range: bool) -> Result<Reply, Failure> {
        if reply.status != StatusCode::PARTIAL_CONTENT || has_range {
            return Ok(reply);
        }
        let is_bytes = reply
            .headers
            .get(header::CONTENT_RANGE)
            .is_some_and(|sent| sent.as_bytes().starts_with(b"bytes"));
        // The client of a mirror or a bucket would take the part for the whole file.
        if is_bytes && !self.request.zone.behaviour.is_proxy {
            return Err(Failure::WrongRange);
        }
        Ok(Reply { refusal: Some(Refusal::UnrequestedPart), ..reply })
    }

    /// Replaces a validated entry by one with these headers.
    fn refresh(&self, stale: &Entry, mut headers: HeaderMap, reply: &Reply) -> FetchOutcome {
        if self.request.zone.behaviour.compresses && stale.selector.names.contains(&header::ACCEPT_ENCODING) {
            compression::add_vary(&mut headers);
        }
        let likeness = Likeness::of(&headers, None);
        self.mark_difference(&mut headers, &likeness);
        let mut admitted = self.admit(stale.status, &headers, reply);
        // The stored `public` was the answer to another request, and does not cover the headers of a 304 for a credential.
        if reply.traits.has_credential
            && validation::inherits_caching(&headers, &reply.headers)
            && self
                .admit(stale.status, &reply.headers, reply)
                .is_err_and(|refusal| refusal != Refusal::Unconfirmed)
        {
            admitted = admitted.and(Err(Refusal::Credential));
            validation::mark_private(&mut headers);
        }
        let headers = &headers;
        let entry = |freshness| {
            let parts = Arc::clone(&stale.parts);
            Entry::new(&self.request, stale.status, headers, freshness, parts)
        };
        match admitted {
            Ok(freshness) => {
                let entry = entry(freshness);
                self.insert(&entry, true);
                FetchOutcome::Stored(entry)
            }
            Err(refusal) => {
                self.refuse(refusal, stale.status);
                FetchOutcome::Personal(entry(stale.freshness.renewed(reply.received)), refusal)
            }
        }
    }

    /// Stores a response if the rules and the space permit it.
    async fn store(&self, mut reply: Reply) -> Result<FetchOutcome, Failure> {
        let (mut status, mut headers, mut size) = (reply.status, reply.headers.clone(), reply.body.size());
        let mut sent = 0..size.unwrap_or(u64::MAX);
        if let Some(part) = ContentRange::parse(&headers).filter(|_| status == StatusCode::PARTIAL_CONTENT) {
            reply.body.expected = Some(part.range.end - part.range.start);
            (status, size, sent) = (StatusCode::OK, Some(part.size), part.range);
            headers.remove(header::CONTENT_RANGE);
        }
        headers.remove(header::CONTENT_LENGTH);
        headers.remove(header::TRAILER);
        let refused = self.cache.flights.refusal(&self.request.key);
        let admitted = self
            .admit(status, &headers, &reply)
            .and_then(|freshness| self.admit_body(&reply, size, refused).map(|()| freshness));
        let freshness = match admitted {
            Ok(freshness) => freshness,
            Err(refusal) => return Ok(self.pass(reply, refusal)),
        };
        let is_whole = sent == (0..size.unwrap_or(u64::MAX));
        let behaviour = self.request.zone.behaviour_for(self.request.target.as_str());
        let validator =
            validation::strong_validator(&headers).filter(|_| status == 200 && behaviour.combines_parts);
        if is_whole
            && size <= Some(SMALL)
            && let Some(data) = self.read_small(&mut reply).await?
        {
            if reply.body.end == BodyEnd::Unconfirmed {
                reply.body.unread(data);
                return Ok(self.pass(reply, Refusal::UnconfirmedEnd));
            }
            let parts =
                Parts::new(Some(ByteCount::of(&data).get()), validator, None, self.saved_with_entry(&data));
            let entry = Entry::new(&self.request, status, &headers, freshness, parts);
            if self.cache.is_withheld(&entry) {
                reply.body.unread(data);
                return Ok(self.pass(reply, Refusal::Withheld));
            }
            return self.store_small(entry, data, reply.is_from_member()).await;
        }
        if size.is_none() && (refused == Some(Refusal::TooLarge) || self.cache.max_body(false) < LEAF) {
            return Ok(self.pass(reply, Refusal::TooLarge));
        }
        // Parts begin and end at leaves.
        let cut = if size.is_none_or(|size| sent.end == size) { 0 } else { sent.end % LEAF };
        let claimed = round_up(sent.start, LEAF)..sent.end - cut;
        if !is_whole && (validator.is_none() || claimed.is_empty()) {
            return Ok(FetchOutcome::NeedsRefetch(Box::new(reply)));
        }
        let Some(permit) = Box::pin(self.cache.admit_fill(self.request.zone.id)).await else {
            return Ok(FetchOutcome::Passed(Box::new(reply)));
        };
        let Some(space) = self.cache.reserve(&self.request, size) else {
            return Ok(self.pass(reply, Refusal::TooLarge));
        };
        let parts = Parts::new(size, validator, None, None);
        parts.state.lock().ignores_ranges =
            self.asks_for_range() && reply.status != StatusCode::PARTIAL_CONTENT;
        parts.state.lock().end = if size.is_none() { reply.body.end } else { BodyEnd::Strict };
        reply.body = reply.body.narrow(claimed.start - sent.start, claimed.end - claimed.start);
        let entry = Entry::new(&self.request, status, &headers, freshness, Arc::clone(&parts));
        let filler = Filler::new(&self.cache, &self.request, &entry, parts.claim(claimed), permit);
        self.insert(&entry, false);
        filler.holding(space).spawn(Some(reply));
        Ok(FetchOutcome::Stored(entry))
    }

    /// Returns whether an origin that knows ranges must answer with a part.
    fn asks_for_range(&self) -> bool {
        let conditions = &self.request.conditions;
        self.purpose != FetchPurpose::Background
            && WantedRange::parse(conditions).is_some()
            && !conditions.contains_key(header::IF_RANGE)
    }

    /// Returns the whole body if it is small and arrives at once. Otherwise the body stays unread.
    async fn read_small(&self, reply: &mut Reply) -> Result<Option<Bytes>, Failure> {
        let read = reply.body.read_whole(SMALL, Instant::now() + self.cache.limits.hold_back).await;
        // After the failure of a member, the request starts again without it.
        read.map_err(|failure| if reply.is_from_member() { Failure::Gone } else { failure })
    }

    /// Returns a small body as a part of an object. One that other nodes may get must be a ref.
    fn saved_with_entry(&self, data: &Bytes) -> Option<ObjectBody> {
        let zone = &self.request.zone;
        let behaviour = zone.behaviour_for(self.request.target.as_str());
        let kind = if behaviour.hides_small_bodies { BodyKind::Hidden } else { BodyKind::Public };
        (!data.is_empty() && !behaviour.shares_bodies).then(|| ObjectBody {
            digest: sha256(data),
            kind,
            data: data.clone(),
        })
    }

    async fn store_small(
        &self,
        entry: Arc<Entry>,
        data: Bytes,
        is_copy: bool,
    ) -> Result<FetchOutcome, Failure> {
        if data.is_empty() || entry.parts.small.is_some() {
            self.insert(&entry, true);
        } else {
            let place = self.cache.commits.reserve().await.map_err(|_| Failure::Busy)?;
            entry.parts.state.lock().insert(0..ByteCount::of(&data).get(), PartSource::Memory(data.clone()));
            self.insert(&entry, true);
            let _backlog = self.cache.commit_backlog.add(ByteCount::of(&data).get());
            let (content, is_shared) = (CommitContent::Memory(data), self.request.may_share(&entry.selector));
            place.send(Commit { entry: Arc::clone(&entry), start: 0, content, is_shared, is_copy, _backlog });
        }
        Ok(FetchOutcome::Stored(entry))
    }

    fn admit(&self, status: StatusCode, headers: &HeaderMap, reply: &Reply) -> Result<Freshness, Refusal> {
        let varied = if reply.traits.has_credential { vary::names(headers).collect() } else { Vec::new() };
        Freshness::admit(
            reply.traits.varying_by(&varied, &self.request.headers),
            status,
            headers,
            ExchangeTimes { requested: self.requested, received: reply.received },
        )
    }

    /// Checks that a body of this size can be stored. `refused` is the last refusal for its URL.
    fn admit_body(&self, reply: &Reply, size: Option<u64>, refused: Option<Refusal>) -> Result<(), Refusal> {
        if size != Some(0) && self.cache.is_full() {
            Err(Refusal::NoSpace)
        } else if size > Some(self.cache.max_body(true)) {
            Err(Refusal::TooLarge)
        } else if reply.has_doubtful_end() {
            Err(Refusal::UnconfirmedEnd)
        } else if refused == Some(Refusal::Withheld) {
            Err(Refusal::Withheld)
        } else {
            Ok(())
        }
    }

    /// Adds an entry. While its body can still fail, the previous one stays behind it.
    fn insert(&self, entry: &Arc<Entry>, has_body: bool) {
        self.cache.flights.set_refusal(&entry.key, None);
        if entry.freshness.is_for_users {
            self.cache.private_urls.forget(&entry.key);
        }
        if entry.freshness.has_cancelled_window(self.request.traits) {
            self.request.zone.state.stale_warning.call_once(|| {
                tracing::warn!(
                    zone = self.request.zone.config.name(),
                    "s-maxage cancels stale-while-revalidate and stale-if-error; set stale_with_s_maxage to on to obey them"
                );
            });
        }
        if entry.freshness.is_heuristic && entry.freshness.ignores_pragma(&entry.headers()) {
            self.request.zone.state.pragma_warning.call_once(|| {
                tracing::warn!(
                    zone = self.request.zone.config.name(),
                    "a response with only Pragma: no-cache gets a guessed lifetime; a rule with --ttl 0s revalidates it"
                );
            });
        }
        self.cache.entries.insert(entry);
        if has_body {
            self.cache.entries.settle(entry, |other| other.matches(&self.request));
        }
    }

    fn pass(&self, reply: Reply, refusal: Refusal) -> FetchOutcome {
        if refusal == Refusal::TooLarge {
            self.request.zone.tally.too_large.fetch_add(1, Ordering::Relaxed);
        }
        self.refuse(refusal, reply.status);
        FetchOutcome::Passed(Box::new(Reply { refusal: Some(refusal), ..reply }))
    }

    /// Releases the requests that would be refused too. Removes the stale entry if the response shows that it is outdated.
    fn refuse(&self, refusal: Refusal, status: StatusCode) {
        if !self.cache.flights.on_refusal(&self.request, refusal, status) {
            return;
        }
        let is_personal = matches!(
            refusal,
            Refusal::Authorization | Refusal::Cookie | Refusal::Credential | Refusal::Request
        );
        let is_transient = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        if let Some(stale) = self.stale.as_ref().filter(|_| !is_personal && !is_transient) {
            self.cache.entries.remove(stale);
        }
    }
}
