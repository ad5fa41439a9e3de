//! Files with a sequence of small entries, which are written and read without holding all of them in memory.
//!
//! Layout, little-endian: a sequence of frames. Each has the length of its body u32, the CRC-32C of its body u32, and the
//! body. A body is a sequence of entries, each with its length u16 and its bytes.
//!
//! A stamped file belongs to one clean shutdown. Its first and its last entry are version u8 = 1 and the stamp u64.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;

use crate::bytes_at::{to_usize, u32_at};

const HEAD: usize = 8;
/// The size at which a frame is written. With its last entry, it is at most about twice as large.
const FRAME: usize = 64 << 10;
const VERSION: u8 = 1;

/// A file to which entries are appended.
pub(crate) struct EntryWriter {
    file: File,
    frame: Vec<u8>,
}

impl EntryWriter {
    /// Opens a file to append to it, creating it if there is none.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self { file: File::options().create(true).append(true).open(path)?, frame: vec![0; HEAD] })
    }

    /// Adds an entry that consists of these parts. It is in the file after the next flush.
    pub(crate) fn push(&mut self, parts: &[&[u8]]) -> io::Result<()> {
        let len =
            u16::try_from(parts.iter().map(|part| part.len()).sum::<usize>()).map_err(io::Error::other)?;
        self.frame.extend_from_slice(&len.to_le_bytes());
        parts.iter().for_each(|part| self.frame.extend_from_slice(part));
        if self.frame.len() >= FRAME { self.flush() } else { Ok(()) }
    }

    /// Writes the added entries. After an error, the file must not be appended to.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        let (head, body) = self.frame.split_at_mut(HEAD);
        if body.is_empty() {
            return Ok(());
        }
        head[..4].copy_from_slice(&u32::try_from(body.len()).map_err(io::Error::other)?.to_le_bytes());
        head[4..].copy_from_slice(&crc_fast::crc32_iscsi(body).to_le_bytes());
        self.file.write_all(&self.frame)?;
        self.frame.truncate(HEAD);
        Ok(())
    }

    /// Makes the added entries durable.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.flush()?;
        self.file.sync_all()
    }
}

/// Calls `visit` for each entry before the first damaged frame, and returns their number. Returns `None` if the file is
/// missing or damaged, or if `visit` does.
pub(crate) fn read(path: &Path, mut visit: impl FnMut(&[u8]) -> Option<()>) -> Option<u64> {
    let mut file = BufReader::new(File::open(path).ok()?);
    let (mut head, mut body, mut count) = ([0; HEAD], Vec::new(), 0u64);
    while !file.fill_buf().ok()?.is_empty() {
        file.read_exact(&mut head).ok()?;
        body.resize(Some(to_usize(u32_at(&head, 0).into())).filter(|len| (1..3 * FRAME).contains(len))?, 0);
        file.read_exact(&mut body).ok()?;
        let mut rest =
            Some(body.as_slice()).filter(|body| crc_fast::crc32_iscsi(body) == u32_at(&head, 4))?;
        while !rest.is_empty() {
            let (len, after) = rest.split_first_chunk()?;
            let (entry, after) = after.split_at_checked(u16::from_le_bytes(*len).into())?;
            visit(entry)?;
            (rest, count) = (after, count.saturating_add(1));
        }
    }
    Some(count)
}

/// Durably writes a stamped file that does not exist yet. The caller syncs its folder.
pub(crate) fn write_stamped(
    path: &Path,
    stamp: u64,
    fill: impl FnOnce(&mut EntryWriter) -> io::Result<()>,
) -> io::Result<()> {
    write_stamped_unsynced(path, stamp, fill)?.sync()
}

/// Like [`write_stamped`], but without the sync.
pub(crate) fn write_stamped_unsynced(
    path: &Path,
    stamp: u64,
    fill: impl FnOnce(&mut EntryWriter) -> io::Result<()>,
) -> io::Result<EntryWriter> {
    let (mut writer, stamp) = (EntryWriter::open(path)?, stamp_entry(stamp));
    writer.push(&[&stamp])?;
    fill(&mut writer)?;
    writer.push(&[&stamp])?;
    writer.flush().map(|()| writer)
}

/// Calls `visit` for each entry of a stamped file. Returns `None` unless the file is whole and has this stamp.
pub(crate) fn read_stamped(
    path: &Path,
    stamp: u64,
    mut visit: impl FnMut(&[u8]) -> Option<()>,
) -> Option<()> {
    let (stamp, mut stamps) = (stamp_entry(stamp), 0u64);
    read(path, |entry| {
        if entry == stamp {
            stamps += 1;
            return Some(());
        }
        if stamps == 1 { visit(entry) } else { None }
    })?;
    (stamps == 2).then_some(())
}

fn stamp_entry(stamp: u64) -> Vec<u8> {
    [&[VERSION][..], &stamp.to_le_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn a_stamped_file_is_read_only_if_it_is_unchanged(
            lengths in prop::collection::vec(0..40_000_usize, 0..8),
            at in any::<prop::sample::Index>(),
        ) {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("entries");
            let entries: Vec<Vec<u8>> = lengths.into_iter().map(|len| vec![7; len]).collect();
            write_stamped(&path, 5, |writer| entries.iter().try_for_each(|entry| writer.push(&[entry]))).unwrap();
            let read = |stamp| {
                let mut found = Vec::new();
                let visit = |entry: &[u8]| {
                    found.push(entry.to_vec());
                    Some(())
                };
                read_stamped(&path, stamp, visit).map(|()| found)
            };
            prop_assert_eq!((read(5), read(6)), (Some(entries), None));
            let mut bytes = fs::read(&path).unwrap();
            let at = at.index(bytes.len());
            fs::write(&path, &bytes[..at]).unwrap();
            prop_assert_eq!(read(5), None);
            bytes[at] ^= 1;
            fs::write(&path, &bytes).unwrap();
            prop_assert_eq!(read(5), None);
        }
    }
}
