//! The deny list and compressed responses. A denial names plain bytes, so the store cannot refuse these itself.
//!
//! They are decoded once they are stored, so no client waits for that.

use std::collections::{BTreeSet, HashSet};
use std::io::{self, Read};
use std::sync::atomic::Ordering;

use pop_dag::unixfs::{self, ChunkingOptions, FileInput, FileReader};
use pop_dag::{Block, BlockSink, Cid, SinkError};
use pop_server::Encoding;
use pop_store::Store;
use pop_units::ByteCount;

use crate::cache::Cache;
use crate::key::Key;
use crate::rules::freshness::Refusal;
use crate::storage::entry::Entry;

/// The number of plain bytes of a response that are checked. A small body can decode to any size.
const MAX_CHECKED: ByteCount = ByteCount::MIB.saturating_mul(256);
/// The number of keys that wait for their check. Beyond it, all responses are checked.
const MAX_UNCHECKED: usize = 100_000;

/// A sink that keeps nothing, and fails at the first denied block.
struct DenialCheck<'a> {
    store: &'a Store,
    is_denied: bool,
    /// The number of bytes of all blocks.
    size: u64,
}

/// What a search for denied responses has done.
#[derive(Debug, Default)]
pub struct DenialSearch {
    /// The number of plain bytes that it has checked.
    pub checked: u64,
    /// The number of responses that it has removed.
    pub responses: u64,
    /// The refs of their bodies, which are evicted unless they are pinned or being read.
    pub roots: BTreeSet<Cid>,
}

/// The responses that have yet to be checked.
pub(crate) enum Unchecked {
    All,
    Keys(HashSet<Key>),
}

/// A reader that ends at its first error. Clients accept a compressed file with other bytes behind it.
struct UntilError<R>(R);

impl Cache {
    /// Notes that the responses for a key have changed.
    pub(crate) fn note_unchecked(&self, key: &Key) {
        if !self.store.has_denials() {
            return;
        }
        let mut unchecked = self.unchecked.lock();
        match &mut *unchecked {
            Unchecked::Keys(keys) if keys.len() < MAX_UNCHECKED => _ = keys.insert(*key),
            Unchecked::Keys(_) | Unchecked::All => *unchecked = Unchecked::All,
        }
    }

    pub(crate) fn take_unchecked(&self) -> Unchecked {
        std::mem::replace(&mut self.unchecked.lock(), Unchecked::Keys(HashSet::new()))
    }

    /// Removes the complete responses for a key that are the compressed form of a denied file, and adds to `search` what it has
    /// done. Blocks the thread.
    pub(crate) fn drop_if_denied(&self, key: &Key, search: &mut DenialSearch) {
        let version = self.entries.objects.withheld_version();
        for entry in self.entries.load(key) {
            let checked_at = &entry.parts.denials_checked_at;
            if checked_at.load(Ordering::Relaxed) == version || self.stop.is_cancelled() {
                continue;
            }
            let Some(check) = self.decode(&entry) else { continue };
            search.checked += check.size;
            if check.is_denied {
                self.flights.set_refusal(key, Some(Refusal::Withheld));
                self.entries.remove_body(&entry);
                search.responses += 1;
                search.roots.extend(entry.parts.committed_roots().unwrap_or_default());
            } else {
                checked_at.store(version, Ordering::Relaxed);
            }
        }
    }

    /// Returns `None` for a response that is plain or incomplete.
    fn decode(&self, entry: &Entry) -> Option<DenialCheck<'_>> {
        let encoding = Encoding::of(&entry.headers()).filter(|encoding| *encoding != Encoding::Identity)?;
        let roots = entry.parts.committed_roots()?;
        let small = entry.parts.small.as_ref().map_or(&[][..], |body| &body.data);
        let mut body: Box<dyn Read> = Box::new(io::Cursor::new(small));
        for root in &roots {
            body = Box::new(body.chain(FileReader::open(root, &self.store).ok()?));
        }
        let mut plain = UntilError(encoding.decoder(body)).take(MAX_CHECKED.get());
        let mut check = DenialCheck { store: &self.store, is_denied: false, size: 0 };
        let input = FileInput { reader: &mut plain, name: None, size: None };
        // Only the sink can fail.
        let _ = unixfs::add_content(input, &ChunkingOptions::default(), &mut check, &mut |_| {});
        Some(check)
    }
}

impl<R: Read> Read for UntilError<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(self.0.read(buffer).unwrap_or(0))
    }
}

impl BlockSink for DenialCheck<'_> {
    fn accept(&mut self, block: Block) -> Result<(), SinkError> {
        let checked = self.store.check_not_denied(block.cid());
        self.size += ByteCount::of(block.data()).get();
        self.is_denied |= checked.is_err();
        checked.map_err(SinkError::new)
    }
}
