//! The parts of one body: those in refs, those that wait for their commit, and those that are arriving.
//!
//! Fills add parts at their own pace, and readers follow at theirs. Only the last leaf of each fill is in memory.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use http::HeaderValue;
use parking_lot::Mutex;
use pop_dag::Cid;
use pop_server::ContentGuard;
use pop_server::hosts::StoredRange;
use pop_store::{ObjectBody, Staging};
use pop_units::ByteCount;
use pop_web_rules::BodyKey;
use tokio::sync::Notify;

use crate::failure::Failure;
use crate::rules::range::{LEAF, round_up};
use crate::upstream::download::{BodyEnd, Download};

/// The size up to which a body is saved with its entry, or in a shared zone waits in memory for its commit.
pub(crate) const SMALL: u64 = 64 << 10;
/// The distance up to which a reader waits for a fill, and starts no other.
const NEAR: u64 = 2 * LEAF;
/// The number of simultaneous fills of one body. Further readers get their ranges without storing them.
const MAX_FILLS: usize = 8;

/// A body, which the entries before and after a validation share.
pub(crate) struct Parts {
    /// The value for `If-Range`, if missing parts can be fetched.
    pub(crate) validator: Option<HeaderValue>,
    /// The key with which all parts are encrypted, if an earlier release has begun to store them.
    pub(crate) key: Option<BodyKey>,
    /// All bytes, if they are saved with the entry and not as a ref.
    pub(crate) small: Option<ObjectBody>,
    /// Whether an entry with this body was the last one, and was removed.
    pub(crate) is_dropped: AtomicBool,
    /// Whether its refs are published once it has passed the deny list.
    pub(crate) awaits_publication: AtomicBool,
    pub(crate) state: Mutex<PartsState>,
    /// Notified after each change of the state.
    pub(crate) changed: Notify,
}

/// What is known about a body.
#[derive(Default)]
pub(crate) struct PartsState {
    pub(crate) size: Option<u64>,
    /// The parts by their start. They do not overlap. They are boxed, because the map allocates space for eleven.
    pub(crate) parts: BTreeMap<u64, Box<Part>>,
    fills: Vec<Fill>,
    pub(crate) readers: usize,
    /// The number of readers, with those that have left.
    total_readers: u64,
    /// Whether its fill is silent and cannot be continued, so that further requests fetch the response again.
    pub(crate) is_stalled: bool,
    /// The guards that protect refs from eviction. The last reader drops them.
    pub(crate) guards: BTreeMap<Cid, ContentGuard>,
    /// Whether the origin has answered a range with the whole body.
    pub(crate) ignores_ranges: bool,
    /// Whether the store takes no further parts.
    pub(crate) is_unstorable: bool,
    /// The kind of the end. An open one becomes strict when the origin has confirmed it.
    pub(crate) end: BodyEnd,
    /// The rest of a fill that could not be stored, with its offset, for the first reader that gets there.
    pub(crate) rest: Option<(u64, Box<Download>)>,
    /// What had arrived of a body without a validator when its fill stopped, for a reason other than the origin.
    pub(crate) sent: Option<Vec<SentLeaf>>,
    /// Why the last fill failed.
    pub(crate) failure: Option<Failure>,
    /// The number of fills that have failed.
    pub(crate) failures: u64,
    last_fill: u64,
}

/// Consecutive bytes of a body.
pub(crate) struct Part {
    pub(crate) end: u64,
    pub(crate) source: PartSource,
}

/// The place of a part.
#[derive(Clone)]
pub(crate) enum PartSource {
    Memory(Bytes),
    Leaf(Cid, Arc<StagedLeaves>),
    Ref(Cid),
}

/// The size and the SHA-256 of consecutive bytes that readers may have sent.
#[derive(Clone)]
pub(crate) struct SentLeaf {
    pub(crate) size: u64,
    pub(crate) digest: Vec<u8>,
}

/// A staging area with leaves. When it is dropped, it joins `unused`, which the writer discards.
pub(crate) struct StagedLeaves {
    pub(crate) staging: Staging,
    pub(crate) unused: Arc<Mutex<Vec<Staging>>>,
}

/// A request that is adding parts.
struct Fill {
    id: u64,
    /// The offsets that are no parts yet.
    range: Range<u64>,
    /// The first bytes of `range`.
    tail: Vec<u8>,
}

/// The right to fill a range. Dropping it ends the fill.
pub(crate) struct Claim {
    pub(crate) parts: Arc<Parts>,
    id: u64,
}

/// A registration of a reader. Dropping the last one releases the guards of the body.
pub(crate) struct ReaderGuard(Arc<Parts>);

/// The next step of a reader.
pub(crate) enum Step {
    Send(Bytes),
    ReadLeaf(Cid, Arc<StagedLeaves>, Range<u64>),
    ReadRef(StoredRange),
    Wait,
    Fill(Claim),
    /// Continue with this body, which is not stored.
    Relay(Box<Download>),
    /// Request the rest without storing it.
    Bypass,
    Fail(Failure),
    End,
}

impl Parts {
    /// Creates a body without parts, unless it is `small`.
    pub(crate) fn new(
        size: Option<u64>,
        validator: Option<&HeaderValue>,
        key: Option<BodyKey>,
        small: Option<ObjectBody>,
    ) -> Arc<Self> {
        // A copy, because the value keeps the whole buffer of its connection in memory.
        let validator = validator
            .filter(|_| size.is_some())
            .and_then(|value| HeaderValue::from_bytes(value.as_bytes()).ok());
        let mut state = PartsState { size, ..PartsState::default() };
        if let Some(ObjectBody { data, .. }) = &small {
            state.insert(0..ByteCount::of(data).get(), PartSource::Memory(data.clone()));
        }
        let (is_dropped, changed) = (AtomicBool::new(false), Notify::new());
        Arc::new(Self {
            validator,
            key,
            small,
            is_dropped,
            awaits_publication: AtomicBool::new(false),
            state: Mutex::new(state),
            changed,
        })
    }

    /// Changes the state, and wakes the readers.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut PartsState) -> T) -> T {
        let result = change(&mut self.state.lock());
        self.changed.notify_waiters();
        result
    }

    /// Returns the roots in a range that have no guard, if their eviction would cut off a reader.
    pub(crate) fn refs_to_protect(&self, range: &Range<u64>) -> Vec<Cid> {
        let state = self.state.lock();
        if self.validator.is_some() || state.readers == 0 {
            return Vec::new();
        }
        let refs = state.refs().into_iter();
        let wanted = refs.filter(|(part, _)| part.start < range.end && range.start < part.end);
        wanted.map(|(_, root)| root).filter(|root| !state.guards.contains_key(root)).collect()
    }

    /// Returns the roots of its refs, once no part arrives or waits for its commit.
    pub(crate) fn committed_roots(&self) -> Option<Vec<Cid>> {
        let state = self.state.lock();
        let refs = state.refs();
        let is_committed = self.small.is_some()
            || state.size == Some(refs.iter().map(|(range, _)| range.end - range.start).sum());
        is_committed.then(|| refs.into_iter().map(|(_, root)| root).collect())
    }

    /// Returns whether all bytes have arrived, and some are no ref yet.
    pub(crate) fn awaits_commit(&self) -> bool {
        let state = self.state.lock();
        let has_arrived = state.size.is_some_and(|size| state.covers(&(0..size)))
            && state.fills.iter().all(|fill| fill.position() >= fill.range.end);
        drop(state);
        has_arrived && self.committed_roots().is_none()
    }

    /// Returns whether an offset is far ahead of the arriving body, with which no range can be combined for lack of a validator.
    pub(crate) fn needs_relay(&self, at: u64) -> bool {
        let state = self.state.lock();
        self.validator.is_none() && !state.ignores_ranges && state.is_far(at)
    }

    pub(crate) fn add_reader(self: &Arc<Self>) -> ReaderGuard {
        let mut state = self.state.lock();
        state.readers += 1;
        state.total_readers += 1;
        ReaderGuard(Arc::clone(self))
    }

    /// Returns whether the body is being read, and has had more than one reader.
    pub(crate) fn has_later_reader(&self) -> bool {
        let state = self.state.lock();
        state.readers > 0 && state.total_readers > 1
    }

    /// Registers the first fill.
    pub(crate) fn claim(self: &Arc<Self>, range: Range<u64>) -> Claim {
        Claim { parts: Arc::clone(self), id: self.state.lock().add_fill(range) }
    }

    /// Returns the next step for a reader of `wanted`. It takes at most `chunk` bytes of what is arriving. A
    /// new fill runs to the end of the last wanted slice.
    pub(crate) fn step(self: &Arc<Self>, wanted: &Range<u64>, chunk: u64, slice: u64) -> Step {
        let (mut state, at) = (self.state.lock(), wanted.start);
        if at >= wanted.end.min(state.size.unwrap_or(u64::MAX)) {
            return Step::End;
        }
        let within = |start: u64, end: u64, limit: u64| {
            at - start..end.min(wanted.end).min(at.saturating_add(limit)) - start
        };
        if let Some((start, Part { end, source })) = state.part_at(at) {
            return match source {
                PartSource::Memory(data) => Step::Send(data.slice(indexes(within(start, *end, u64::MAX)))),
                PartSource::Leaf(cid, leaves) => {
                    Step::ReadLeaf(*cid, Arc::clone(leaves), within(start, *end, chunk))
                }
                PartSource::Ref(root) => Step::ReadRef(StoredRange {
                    root: *root,
                    size: ByteCount::new(end - start),
                    range: within(start, *end, u64::MAX),
                }),
            };
        }
        let may_seek = self.validator.is_some() && !state.ignores_ranges;
        if let Some(fill) = state.fills.iter().find(|fill| fill.range.contains(&at)) {
            if at < fill.position() {
                return Step::Send(Bytes::copy_from_slice(
                    &fill.tail[indexes(within(fill.range.start, fill.position(), chunk))],
                ));
            }
            if !may_seek || at - fill.position() <= NEAR {
                return Step::Wait;
            }
        }
        if let Some((start, rest)) =
            state.rest.take_if(|(start, _)| *start == at || (*start < at && !may_seek))
        {
            return Step::Relay(Box::new(rest.narrow(at - start, wanted.end - at)));
        }
        if state.sent.is_some() {
            return Step::Bypass;
        }
        if self.validator.is_none() || state.failure == Some(Failure::Gone) {
            return Step::Fail(state.failure.clone().unwrap_or(Failure::Gone));
        }
        if state.is_unstorable || state.ignores_ranges || state.fills.len() >= MAX_FILLS {
            return Step::Bypass;
        }
        let start = at - at % LEAF;
        let later = state
            .fills
            .iter()
            .map(|fill| fill.range.start)
            .chain(state.parts.range(start..).next().map(|(start, _)| *start));
        let end = later
            .filter(|later| *later > start)
            .chain(state.size)
            .fold(round_up(wanted.end, slice), u64::min);
        for fill in state.fills.iter_mut().filter(|fill| fill.range.start < start) {
            fill.range.end = fill.range.end.min(start);
        }
        Step::Fill(Claim { parts: Arc::clone(self), id: state.add_fill(start..end) })
    }
}

impl PartsState {
    /// Returns the start, the end and the root of each part in a ref.
    pub(crate) fn refs(&self) -> Vec<(Range<u64>, Cid)> {
        let root = |start: &u64, part: &Part| match part.source {
            PartSource::Ref(root) => Some((*start..part.end, root)),
            PartSource::Memory(_) | PartSource::Leaf(..) => None,
        };
        self.parts.iter().filter_map(|(start, part)| root(start, part)).collect()
    }

    /// Returns the root and the size of the body if all of it is in one ref.
    pub(crate) fn only_ref(&self) -> Option<(Cid, ByteCount)> {
        let (_, Part { end, source: PartSource::Ref(root) }) = self.part_at(0)? else { return None };
        (self.size == Some(*end)).then_some((*root, ByteCount::new(*end)))
    }

    /// Replaces the parts in a range by one.
    pub(crate) fn insert(&mut self, range: Range<u64>, source: PartSource) {
        while let Some((&start, _)) = self.parts.range(range.clone()).next() {
            self.parts.remove(&start);
        }
        self.parts.insert(range.start, Box::new(Part { end: range.end, source }));
    }

    /// Removes the parts in a ref that no longer exists.
    pub(crate) fn forget(&mut self, root: &Cid) {
        self.parts.retain(|_, part| !matches!(&part.source, PartSource::Ref(known) if known == root));
    }

    /// Returns whether all bytes of a range are stored, or belong to a fill.
    pub(crate) fn covers(&self, range: &Range<u64>) -> bool {
        self.first_gap(range).is_none()
    }

    /// Returns whether all bytes of a range are stored.
    pub(crate) fn has(&self, range: &Range<u64>) -> bool {
        let is_wanted = |fill: &Fill| fill.range.start.max(range.start) < fill.range.end.min(range.end);
        self.covers(range) && !self.fills.iter().any(is_wanted)
    }

    /// Returns whether any byte of a range is stored.
    pub(crate) fn has_any(&self, range: &Range<u64>) -> bool {
        self.parts.range(..range.end).next_back().is_some_and(|(_, part)| part.end > range.start)
    }

    /// Returns the first offset of a range that is neither stored nor belongs to a fill.
    pub(crate) fn first_gap(&self, range: &Range<u64>) -> Option<u64> {
        let mut at = range.start;
        while at < range.end.min(self.size.unwrap_or(u64::MAX)) {
            let fill = || self.fills.iter().find(|fill| fill.range.contains(&at)).map(|fill| fill.range.end);
            let Some(end) = self.part_at(at).map(|(_, part)| part.end).or_else(fill) else { return Some(at) };
            at = end;
        }
        None
    }

    pub(crate) fn is_arriving(&self) -> bool {
        !self.fills.is_empty()
    }

    /// Returns whether a reader would have to wait long for a fill to reach an offset.
    pub(crate) fn is_far(&self, at: u64) -> bool {
        self.fills.iter().any(|fill| fill.range.contains(&at) && at.saturating_sub(fill.position()) > NEAR)
    }

    /// Returns whether an entry with this body can no longer answer requests.
    pub(crate) fn is_useless(&self, is_resumable: bool) -> bool {
        if is_resumable && !self.ignores_ranges && self.size != Some(0) {
            self.parts.is_empty() && self.fills.is_empty()
        } else {
            !self.covers(&(0..u64::MAX))
        }
    }

    fn part_at(&self, at: u64) -> Option<(u64, &Part)> {
        self.parts
            .range(..=at)
            .next_back()
            .filter(|(_, part)| at < part.end)
            .map(|(start, part)| (*start, &**part))
    }

    fn add_fill(&mut self, range: Range<u64>) -> u64 {
        self.last_fill += 1;
        self.fills.push(Fill { id: self.last_fill, range, tail: Vec::new() });
        self.last_fill
    }
}

impl Fill {
    /// Returns the offset of the next byte that arrives.
    fn position(&self) -> u64 {
        self.range.start.saturating_add(ByteCount::of(&self.tail).get())
    }
}

impl Claim {
    /// Returns the offsets that are no parts yet. The end moves forward if a reader starts another fill.
    pub(crate) fn range(&self) -> Range<u64> {
        self.with_fill(|fill| fill.range.clone())
    }

    /// Shows arriving bytes to the readers.
    pub(crate) fn append(&self, data: &[u8]) {
        self.with_fill(|fill| fill.tail.extend_from_slice(data));
        self.parts.changed.notify_waiters();
    }

    /// Returns a copy of the bytes that are no part yet.
    pub(crate) fn tail(&self) -> Bytes {
        self.with_fill(|fill| Bytes::copy_from_slice(&fill.tail))
    }

    /// Turns these bytes into a part. If they are the last ones, the size of the body is known from now on.
    pub(crate) fn complete_tail(&self, source: PartSource, is_last: bool) {
        self.parts.update(|state| {
            let Some(fill) = state.fills.iter_mut().find(|fill| fill.id == self.id) else { return };
            let range = fill.range.start..fill.position();
            fill.range.start = range.end;
            fill.tail.clear();
            if is_last {
                state.size.get_or_insert(range.end);
            }
            if !range.is_empty() {
                state.insert(range, source);
            }
        });
    }

    fn with_fill<T>(&self, access: impl FnOnce(&mut Fill) -> T) -> T {
        let mut state = self.parts.state.lock();
        access(
            state
                .fills
                .iter_mut()
                .find(|fill| fill.id == self.id)
                .expect("a fill exists as long as its claim"),
        )
    }
}

impl Drop for ReaderGuard {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.readers -= 1;
        if state.readers == 0 {
            state.guards.clear();
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.parts.update(|state| state.fills.retain(|fill| fill.id != self.id));
    }
}

impl Drop for StagedLeaves {
    fn drop(&mut self) {
        self.unused.lock().push(self.staging.clone());
    }
}

pub(crate) fn indexes(range: Range<u64>) -> Range<usize> {
    ByteCount::new(range.start).as_usize()..ByteCount::new(range.end).as_usize()
}
