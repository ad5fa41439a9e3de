//! A fill: the task that stores a body leaf by leaf while it arrives, whatever its readers do.

mod source;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Method, StatusCode, header};
use pop_dag::unixfs::ImportedRoot;
use pop_dag::{Block, Codec};
use pop_units::ByteCount;
use tokio::time::Instant;

use self::source::FillSource;
use crate::cache::{Cache, Commit, CommitContent, resume};
use crate::failure::Failure;
use crate::limits::fair_limiter::FairPermit;
use crate::mirror::fill_space::FillSpace;
use crate::request::ZoneRequest;
use crate::rules::freshness::{ExchangeTimes, Freshness, Refusal};
use crate::rules::range::{ContentRange, LEAF, WantedRange, content_length, round_up};
use crate::rules::vary;
use crate::storage::entry::Entry;
use crate::storage::parts::{Claim, PartSource, SentLeaf, StagedLeaves, Step};
use crate::upstream::download::{BodyEnd, Download};
use crate::upstream::reply::Reply;

/// How long a fill of a declared length goes on without readers. One of an undeclared length gets the time of a silence.
const ORPHAN_TIME: Duration = Duration::from_secs(600);

/// A fill with the leaves that it has not yet passed to the writer.
pub(crate) struct Filler {
    cache: Arc<Cache>,
    request: Arc<ZoneRequest>,
    entry: Arc<Entry>,
    claim: Claim,
    _permit: FairPermit,
    _space: FillSpace,
    is_copy: bool,
    /// The offset of the first of `leaves`.
    start: u64,
    leaves: Vec<ImportedRoot>,
    staged: Option<Arc<StagedLeaves>>,
}

impl Filler {
    pub(crate) fn new(
        cache: &Arc<Cache>,
        request: &Arc<ZoneRequest>,
        entry: &Arc<Entry>,
        claim: Claim,
        permit: FairPermit,
    ) -> Self {
        let (cache, request, entry) = (Arc::clone(cache), Arc::clone(request), Arc::clone(entry));
        let start = claim.range().start;
        Self {
            cache,
            request,
            entry,
            claim,
            _permit: permit,
            _space: FillSpace::default(),
            is_copy: false,
            start,
            leaves: Vec::new(),
            staged: None,
        }
    }

    /// Keeps a reservation until the fill ends.
    pub(crate) fn holding(self, space: FillSpace) -> Self {
        Self { _space: space, ..self }
    }

    /// Starts the task. Without a reply whose body begins at the claimed range, it requests that range.
    pub(crate) fn spawn(mut self, reply: Option<Reply>) {
        Arc::clone(&self.cache).spawn(async move {
            let result = self.run(reply).await;
            if result.is_err() && self.is_copy {
                self.keep_sent();
            }
            // The leaves of a slice are worth keeping, but a smaller body is stored whole or not at all.
            let is_lost = matches!(result, Err(Failure::Gone | Failure::Denied { .. }))
                || (result.is_err() && !self.has_slices() && !self.leaves.is_empty());
            if result.is_err() && !is_lost && !self.leaves.is_empty() {
                let _ = self.submit().await;
            }
            let Self { cache, entry, claim, .. } = self;
            // Readers that start again must not find the entry.
            if is_lost {
                cache.entries.remove_body(&entry);
            }
            if let Err(failure) = result {
                let mut state = entry.parts.state.lock();
                state.failures += 1;
                state.is_stalled = false;
                state.failure =
                    state.failure.take().filter(|known| *known == Failure::Gone).or(Some(failure));
            }
            drop(claim);
            if entry.is_useless() {
                cache.entries.remove_body(&entry);
            }
        });
    }

    async fn run(&mut self, reply: Option<Reply>) -> Result<(), Failure> {
        let reply = match reply {
            Some(reply) => reply,
            None => request_range(&self.cache, &self.request, &self.entry, self.claim.range()).await?,
        };
        self.is_copy = reply.is_from_member();
        let mut body = reply.body;
        let size = self.entry.parts.state.lock().size;
        let has_slices = self.has_slices();
        let orphan_time = if size.is_some() { ORPHAN_TIME } else { self.cache.limits.stall };
        let (mut position, mut last_read) = (self.start, Instant::now());
        let mut source = FillSource {
            cache: Arc::clone(&self.cache),
            request: Arc::clone(&self.request),
            entry: Arc::clone(&self.entry),
            start: position,
        };
        loop {
            let rest = position..self.claim.range().end;
            let data = source.next(&mut body, rest).await?;
            let has_readers = self.entry.parts.state.lock().readers > 0;
            if has_readers {
                last_read = Instant::now();
            } else if last_read.elapsed() > orphan_time {
                return Err(Failure::TimedOut);
            }
            if let Some(data) = &data {
                self.claim.append(data);
                position += ByteCount::of(data).get();
            }
            // A part that ends early must not end inside of a leaf.
            let is_last = Some(position) == size || (data.is_none() && size.is_none());
            if !is_last && position % LEAF != 0 {
                data.ok_or(Failure::WrongRange)?;
                continue;
            }
            let refusal = if size.is_none() && body.end == BodyEnd::Unconfirmed {
                Some(Refusal::UnconfirmedEnd)
            } else if size.is_none() && position > self.cache.max_body(false) {
                Some(Refusal::TooLarge)
            } else {
                self.store_leaf(is_last).await?
            };
            if refusal.is_some() {
                self.cache.flights.set_refusal(&self.entry.key, refusal);
                self.give_up(body, position, is_last);
                return Ok(());
            }
            if is_last {
                self.entry.parts.state.lock().end = BodyEnd::Strict;
            }
            let is_slice_end = has_slices && position % self.cache.limits.slice == 0;
            let is_end = is_last
                || data.is_none()
                || position >= self.claim.range().end
                || (is_slice_end && !has_readers);
            if is_end || is_slice_end {
                self.submit().await?;
            }
            if is_end {
                return Ok(());
            }
        }
    }

    /// Returns whether the body is large, and is of use before it is complete because missing slices can be fetched.
    fn has_slices(&self) -> bool {
        let state = self.entry.parts.state.lock();
        self.entry.parts.validator.is_some()
            && !state.ignores_ranges
            && state.size > Some(self.cache.limits.whole)
    }

    /// Stages the bytes since the last leaf. Returns the reason if the store does not take them.
    async fn store_leaf(&mut self, is_last: bool) -> Result<Option<Refusal>, Failure> {
        let data = self.claim.tail();
        if data.is_empty() {
            self.claim.complete_tail(PartSource::Memory(data), is_last);
            return Ok(None);
        }
        if self.entry.parts.state.lock().is_unstorable {
            return Ok(Some(Refusal::NoSpace));
        }
        let (cache, staged) = (Arc::clone(&self.cache), self.staged.clone());
        let put = self.cache.pool.run(move || {
            let staged = staged.map_or_else(|| cache.stage().map(Arc::new), Ok)?;
            let block = Block::of(Codec::Raw, data);
            staged.staging.put(&block)?;
            Ok::<_, pop_store::Error>((
                ImportedRoot { cid: *block.cid(), size: block.size(), tsize: block.size() },
                staged,
            ))
        });
        let put = put.await?.inspect_err(|error| tracing::debug!(%error, "cannot store a response"));
        let (leaf, staged) = match put {
            Ok(put) => put,
            Err(pop_store::Error::Denied { .. }) => return Ok(Some(Refusal::Withheld)),
            Err(_) => return Ok(Some(Refusal::NoSpace)),
        };
        self.claim.complete_tail(PartSource::Leaf(leaf.cid, Arc::clone(&staged)), is_last);
        self.leaves.push(leaf);
        self.staged = Some(staged);
        Ok(None)
    }

    /// Passes the staged leaves to the writer, as one part or as slices.
    async fn submit(&mut self) -> Result<(), Failure> {
        let (leaves, limits) = (std::mem::take(&mut self.leaves), self.cache.limits);
        let is_whole = self.entry.parts.state.lock().size <= Some(limits.whole);
        let (mut rest, is_shared) = (leaves.as_slice(), self.request.may_share(&self.entry.selector));
        self.staged = None;
        self.cache.entries.settle(&self.entry, |other| {
            other.matches(&self.request) && !Arc::ptr_eq(&other.parts, &self.entry.parts)
        });
        while !rest.is_empty() {
            let end = if is_whole { u64::MAX } else { round_up(self.start + 1, limits.slice) };
            let (part, later) =
                rest.split_at(rest.len().min(ByteCount::new((end - self.start) / LEAF).as_usize()));
            let (entry, content) = (Arc::clone(&self.entry), CommitContent::Leaves(part.to_vec()));
            let size = part.iter().map(|leaf| leaf.size.get()).sum();
            let _backlog = self.cache.commit_backlog.add(size);
            let commit =
                Commit { entry, start: self.start, content, is_shared, is_copy: self.is_copy, _backlog };
            self.cache.commits.send(commit).await.map_err(|_| Failure::Busy)?;
            self.start += size;
            rest = later;
        }
        Ok(())
    }

    /// Lets the readers of a body without a validator continue with requests of their own.
    fn keep_sent(&self) {
        if self.entry.parts.validator.is_none() {
            let tail = Block::of(Codec::Raw, self.claim.tail());
            let leaves =
                self.leaves.iter().map(|leaf| (leaf.size, leaf.cid)).chain([(tail.size(), *tail.cid())]);
            let sent =
                leaves.map(|(size, cid)| SentLeaf { size: size.get(), digest: cid.hash().digest().to_vec() });
            self.entry.parts.state.lock().sent = Some(sent.collect());
        }
    }

    /// Removes the entry, and leaves the rest of the body to the readers.
    fn give_up(&self, body: Download, position: u64, is_last: bool) {
        body.release_permit();
        self.keep_sent();
        self.cache.entries.remove_body(&self.entry);
        self.entry
            .parts
            .update(|state| (state.is_unstorable, state.rest) = (true, Some((position, Box::new(body)))));
        self.claim.complete_tail(PartSource::Memory(self.claim.tail()), is_last);
    }
}

/// Starts the fills for all missing bytes of a range. This shows before a response begins that its stored bytes belong to
/// another file than the missing ones. Other failures are left to the reader.
///
/// # Errors
/// [`Failure::Gone`] if the origin has another file.
pub(crate) async fn fill_gaps(
    cache: &Arc<Cache>,
    request: &Arc<ZoneRequest>,
    entry: &Arc<Entry>,
    mut range: Range<u64>,
) -> Result<(), Failure> {
    loop {
        let Some(gap) = entry.parts.state.lock().first_gap(&range) else { return Ok(()) };
        let Some(permit) = cache.fills.try_acquire(request.zone.id) else { return Ok(()) };
        let Step::Fill(claim) = entry.parts.step(&(gap..range.end), 0, cache.limits.slice) else {
            return Ok(());
        };
        range.start = claim.range().end;
        match request_range(cache, request, entry, claim.range()).await {
            Ok(reply) => Filler::new(cache, request, entry, claim, permit).spawn(Some(reply)),
            Err(Failure::Gone) => {
                cache.entries.remove_body(entry);
                return Err(Failure::Gone);
            }
            Err(_) => return Ok(()),
        }
    }
}

/// Requests a range of the body of an entry. The body of the reply begins at its start, and may end early. The request has only
/// the credentials that select the entry, because the bytes are for all of its clients.
///
/// # Errors
/// [`Failure::Gone`] if the origin has another file, or one that must not be shared.
pub(crate) async fn request_range(
    cache: &Cache,
    request: &ZoneRequest,
    entry: &Entry,
    range: Range<u64>,
) -> Result<Reply, Failure> {
    let request = &request.anonymous(&entry.selector.names);
    let Some(validator) = entry.parts.validator.clone() else {
        return resume::request_rest(cache, request, entry, range).await;
    };
    let size = entry.parts.state.lock().size;
    let wanted = WantedRange::Between(range.start, range.end).to_value();
    let extra = HeaderMap::from_iter([(header::RANGE, wanted), (header::IF_RANGE, validator.clone())]);
    let mut reply = cache.upstream.read(request, Method::GET, extra).await?;
    let sent = match reply.status {
        StatusCode::PARTIAL_CONTENT => ContentRange::parse(&reply.headers).ok_or(Failure::WrongRange)?,
        StatusCode::OK => {
            let size = content_length(&reply.headers).or(size).unwrap_or(0);
            ContentRange { range: 0..size, size }
        }
        status if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => {
            return Err(Failure::Status(status));
        }
        _ => return Err(Failure::Gone),
    };
    // A 206 may leave out the fields that the client has already (RFC 9110 §15.3.7), but never the tag.
    let mut headers = if reply.status == StatusCode::OK { HeaderMap::new() } else { entry.headers() };
    headers.remove(header::ETAG);
    headers.extend(reply.headers.clone());
    let times = ExchangeTimes { requested: reply.received, received: reply.received };
    let traits = reply.traits.varying_by(&Vec::from_iter(vary::names(&headers)), &request.headers);
    let is_same = headers.get(header::ETAG).or(headers.get(header::LAST_MODIFIED)) == Some(&validator)
        && Some(sent.size) == size
        && headers.get(header::CONTENT_ENCODING) == entry.headers().get(header::CONTENT_ENCODING)
        && matches!(Freshness::admit(traits, StatusCode::OK, &headers, times), Ok(_) | Err(Refusal::Request));
    if !is_same {
        return Err(Failure::Gone);
    }
    if !sent.range.contains(&range.start) {
        return Err(Failure::WrongRange);
    }
    if reply.status == StatusCode::OK {
        entry.parts.state.lock().ignores_ranges = true;
    }
    reply.body.expected = Some(sent.range.end - sent.range.start);
    reply.body.encrypt(entry.parts.key, sent.range.start);
    reply.body = reply.body.narrow(range.start - sent.range.start, range.end - range.start);
    Ok(reply)
}
