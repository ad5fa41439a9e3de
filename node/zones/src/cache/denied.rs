//! The deny list and compressed responses. A denial names plain bytes, so the store cannot refuse these itself.
//!
//! They are decoded once they are stored, so no client waits for that.

use std::io::{self, Read};
use std::sync::atomic::Ordering;

use pop_dag::unixfs::{self, ChunkingOptions, FileInput, FileReader};
use pop_dag::{Block, BlockSink, SinkError};
use pop_server::Encoding;
use pop_store::Store;
use pop_units::ByteCount;

use crate::cache::Cache;
use crate::rules::freshness::Refusal;
use crate::storage::entry::Entry;

/// The number of plain bytes of a response that are checked. A small body can decode to any size.
const MAX_CHECKED: ByteCount = ByteCount::MIB.saturating_mul(256);

/// A sink that keeps nothing, and fails at the first denied block.
struct DenialCheck<'a> {
    store: &'a Store,
    is_denied: bool,
}

impl Cache {
    /// Removes a complete response if it is the compressed form of a denied file. Blocks the thread.
    pub(crate) fn drop_if_denied(&self, entry: &Entry) {
        if !self.store.has_denials() {
            return;
        }
        let version = self.entries.objects.withheld_version();
        let encoding = Encoding::of(&entry.headers()).filter(|encoding| *encoding != Encoding::Identity);
        let Some((encoding, roots)) = encoding.zip(entry.parts.committed_roots()) else { return };
        if entry.parts.denials_checked_at.swap(version, Ordering::Relaxed) == version {
            return;
        }
        let small = entry.parts.small.as_ref().map_or(&[][..], |body| &body.data);
        let mut body: Box<dyn Read> = Box::new(io::Cursor::new(small));
        for root in &roots {
            // A response that has lost a part is fetched again.
            let Ok(part) = FileReader::open(root, &self.store) else { return };
            body = Box::new(body.chain(part));
        }
        let mut plain = encoding.decoder(body).take(MAX_CHECKED.get());
        let mut check = DenialCheck { store: &self.store, is_denied: false };
        let input = FileInput { reader: &mut plain, name: None, size: None };
        // Any other error means that the body is not the encoding of a file.
        let _ = unixfs::add_content(input, &ChunkingOptions::default(), &mut check, &mut |_| {});
        if check.is_denied {
            self.flights.set_refusal(&entry.key, Some(Refusal::Withheld));
            self.entries.remove_body(entry);
        }
    }
}

impl BlockSink for DenialCheck<'_> {
    fn accept(&mut self, block: Block) -> Result<(), SinkError> {
        let checked = self.store.check_not_denied(block.cid());
        self.is_denied |= checked.is_err();
        checked.map_err(SinkError::new)
    }
}
