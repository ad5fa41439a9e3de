//! Lending the pages of a block to a socket, for `sendfile`.
//!
//! The kernel sends these pages later, so nothing may change them. The store never overwrites a record, a deleted file keeps its
//! pages, and a segment is not truncated below a record that was lent.

use std::fs::File;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pop_dag::Cid;

use super::Store;
use crate::reachable::block_key;
use crate::record::{self, HEADER_LEN, RecordHeader};

/// How long the check of a block's pages holds while its file is unchanged. A disk can damage only pages that leave the memory
/// and are read again.
const CHECK_LIFETIME: Duration = Duration::from_secs(10);
/// The age below which a file's time of modification may not show a further write.
const TIME_RESOLUTION: Duration = Duration::from_millis(50);
/// The number of blocks whose checks are remembered: 16 GiB in leaves of 1 MiB.
const MAX_CHECKED: usize = 1 << 14;

/// For the segment and the offset of a block, when it was checked, and the time of modification that its file had.
pub(crate) struct CheckedPages(quick_cache::sync::Cache<(u32, u64), (SystemTime, SystemTime)>);

impl Default for CheckedPages {
    fn default() -> Self {
        Self(quick_cache::sync::Cache::new(MAX_CHECKED))
    }
}

impl Store {
    /// Returns the file and the offsets of a large block, whose bytes then never change, even if the block is deleted. Returns
    /// `None` unless they are in the page cache and have been checked in the last seconds. Does not wait for a disk.
    pub fn lend(&self, cid: &Cid, now: SystemTime) -> Option<(Arc<File>, Range<u64>)> {
        let (inner, key) = (&self.inner, block_key(cid));
        let entry = inner.index.get_undamaged(&key).filter(|entry| entry.refs > 0)?;
        let (segment, place) =
            (inner.log.table().get(&entry.segment).cloned()?, (entry.segment, entry.offset));
        let mut head = vec![0; record::payload_offset(key.len())];
        let (start, length) = (entry.offset + u64::try_from(head.len()).ok()?, u64::from(entry.len));
        let modified = segment.file.metadata().and_then(|found| found.modified()).ok()?;
        let checked = inner.checked_pages.0.get(&place);
        if checked.is_none_or(|(at, then)| {
            then != modified || !now.duration_since(at).is_ok_and(|age| age < CHECK_LIFETIME)
        }) {
            inner.check_cached(&entry, &key)?;
            if now.duration_since(modified).is_ok_and(|age| age >= TIME_RESOLUTION) {
                inner.checked_pages.0.insert(place, (now, modified));
            }
        }
        // The record can have been replaced until it is marked, so its header is read afterwards.
        let is_lent = segment.lend_up_to(entry.offset + record::record_len(key.len(), entry.len))
            && segment.read_cached(entry.offset, &mut head).is_ok()
            && RecordHeader::parse(&head)?.is_block_record(&key, entry.len, head.get(HEADER_LEN..)?)
            && segment.read_cached(start + length.checked_sub(1)?, &mut [0]).is_ok();
        is_lent.then(|| (Arc::clone(&segment.file), start..start + length))
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::io::Read;
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::fs::FileExt;

    use pop_dag::{Block, Codec};

    use super::*;
    use crate::{Options, Ref};

    const SIZE: usize = 200_000;
    const NOW: SystemTime = SystemTime::UNIX_EPOCH;

    fn add(store: &Store, byte: u8) -> Cid {
        let (block, staging) = (Block::of(Codec::Raw, vec![byte; SIZE].into()), store.stage("test").unwrap());
        staging.put(&block).unwrap();
        staging.commit(Ref { complete: true, ..Ref::new(*block.cid()) }).unwrap();
        *block.cid()
    }

    #[test]
    fn a_socket_sends_the_lent_bytes_after_the_block_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), Options::default()).unwrap();
        let [_, lent] = [1, 2].map(|byte| add(&store, byte));
        let (file, mut range) = store.lend(&lent, NOW).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let sent = rustix::fs::sendfile(listener.accept().unwrap().0, &file, Some(&mut range.start), 20_000)
            .unwrap();
        store.remove(&lent).unwrap();
        assert!(store.lend(&lent, NOW).is_none());

        let (used, unlent) = (store.used(), add(&store, 3));
        let mut received = Vec::new();
        client.read_to_end(&mut received).unwrap();
        assert!(sent > 0 && received == vec![2; sent]);
        store.remove(&unlent).unwrap();
        assert!(store.used().get() < used.get() + 1000, "other records are still cut off");
    }

    #[test]
    fn a_damaged_block_is_not_lent() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), Options::default()).unwrap();
        let (cid, now) = (add(&store, 1), NOW + Duration::from_secs(1));
        let (file, range) = store.lend(&cid, NOW).unwrap();
        let restore_time = || file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        restore_time();
        assert!(store.lend(&cid, now).is_some());
        file.write_all_at(&[9], range.start + 100_000).unwrap();
        assert!(store.lend(&cid, now).is_none(), "after a write");
        restore_time();
        assert!(store.lend(&cid, now + CHECK_LIFETIME).is_none(), "after a fault of the disk");
    }
}
