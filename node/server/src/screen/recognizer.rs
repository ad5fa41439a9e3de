//! Finds the CIDs that a body would have in the default chunks, as it is and decoded, and looks them up. It has no I/O.

use std::io::{self, Write};

use brotli::DecompressorWriter;
use flate2::write::MultiGzDecoder;
use pop_dag::hash::Digest;
use pop_dag::unixfs::{ImportedRoot, Profile, link_file_parts};
use pop_dag::{Cid, Codec, Multihash};
use pop_units::ByteCount;
use sha2::{Digest as _, Sha256};

use super::seen_parts::OpenChunk;
use super::{DenialScreen, DeniedFile, ScreenedFile};
use crate::compression::Encoding;

/// The size of a default chunk.
pub(super) const CHUNK: u64 = Profile::v1_2025().chunk.get();
/// The number of bytes that are decoded. A small body can decode to any size.
const MAX_DECODED: u64 = 256 << 20;
/// The number of chunks up to which the root of a file is computed.
const MAX_LEAVES: usize = 65_536;
/// The code of SHA-256 in a multihash.
const SHA2_256: u64 = 0x12;

/// The check of one body.
pub(super) struct Recognizer {
    screen: DenialScreen,
    file: ScreenedFile,
    sent: Chunks,
    decoder: Option<Decoder>,
    /// The number of bytes that a decoder has made before it ended.
    decoded: u64,
    result: Result<(), DeniedFile>,
    is_finished: bool,
}

enum Decoder {
    Gzip(Box<MultiGzDecoder<Chunks>>),
    Brotli(Box<DecompressorWriter<Chunks>>),
}

/// The bytes of a file from some offset, as leaves. A chunk that begins before that offset is left out.
struct Chunks {
    start: u64,
    position: u64,
    /// The offset behind which it takes no bytes.
    limit: u64,
    hasher: Sha256,
    /// The leaves that have not been looked up.
    new: Vec<Digest>,
    /// The first ones of the others.
    passed: Vec<Digest>,
}

impl Recognizer {
    pub(super) fn new(screen: DenialScreen, file: ScreenedFile) -> Self {
        let start = file.part.as_ref().map_or(0, |part| part.start);
        let plain = Chunks::new(0, MAX_DECODED);
        let decoder = match file.encoding {
            Encoding::Gzip if start == 0 => Some(Decoder::Gzip(Box::new(MultiGzDecoder::new(plain)))),
            Encoding::Brotli if start == 0 => {
                Some(Decoder::Brotli(Box::new(DecompressorWriter::new(plain, 32 << 10))))
            }
            Encoding::Gzip | Encoding::Brotli | Encoding::Identity => None,
        };
        let mut sent = Chunks::new(start, u64::MAX);
        if let Some(open) =
            screen.seen.open_chunk(&file.path, start).filter(|open| open.file == file.path_mark())
        {
            sent.start -= start % CHUNK;
            sent.hasher = open.hasher;
        }
        Self { screen, file, sent, decoder, decoded: 0, result: Ok(()), is_finished: false }
    }

    /// Returns the number of bytes that it has hashed.
    pub(super) fn checked(&self) -> u64 {
        self.sent.position - self.sent.start + self.decoded
    }

    /// Returns whether the body has reached a declared length.
    pub(super) fn is_complete(&self) -> bool {
        self.file
            .part
            .as_ref()
            .map(|part| part.end)
            .or(self.file.size)
            .is_some_and(|end| self.sent.position >= end)
    }

    pub(super) const fn file(&self) -> &ScreenedFile {
        &self.file
    }

    /// Checks the chunks that the next bytes complete.
    pub(super) fn push(&mut self, data: &[u8]) -> Result<(), DeniedFile> {
        self.result?;
        self.sent.append(data);
        let denied = self.sent.find_denied(&self.screen, &self.file, false).or_else(|| {
            let decoder = self.decoder.as_mut()?;
            // Clients accept a compressed file with other bytes behind it.
            let has_ended = decoder.decode(data).is_err();
            self.decoded = decoder.plain().position;
            let denied = decoder.plain().find_denied(&self.screen, &self.file, has_ended);
            self.decoder.take_if(|_| has_ended);
            denied
        });
        self.conclude(denied)
    }

    /// Checks the last chunk and the root. Later calls return the same result.
    pub(super) fn finish(&mut self) -> Result<(), DeniedFile> {
        if std::mem::replace(&mut self.is_finished, true) || self.result.is_err() {
            return self.result;
        }
        let is_end = self.file.size.is_none_or(|size| self.sent.position == size);
        let denied = self.sent.find_denied(&self.screen, &self.file, is_end);
        let denied =
            denied.or_else(|| self.decoder.take()?.plain().find_denied(&self.screen, &self.file, is_end));
        let denied = denied.or_else(|| self.join_other_parts(is_end));
        self.conclude(denied)
    }

    /// Records the chunks of a body that is not the whole file. Returns the root if they complete a denied one.
    fn join_other_parts(&mut self, is_end: bool) -> Option<Cid> {
        let Chunks { start, position, ref hasher, ref passed, .. } = self.sent;
        let size = self.file.size.filter(|_| start > 0 || !is_end)?;
        let file = self.file.path_mark();
        if !is_end && position % CHUNK != 0 && position - position % CHUNK >= start {
            self.screen.seen.add_open_chunk(
                self.file.path,
                position,
                OpenChunk { file, hasher: hasher.clone() },
            );
        }
        let seen = self
            .screen
            .seen
            .add_leaves(file, (start.div_ceil(CHUNK)..).zip(passed.iter().copied()).collect());
        let is_whole = u64::try_from(seen.len()) == Ok(size.div_ceil(CHUNK));
        let leaves = is_whole.then(|| Vec::from_iter(seen.values().copied()))?;
        find_denied_root(&self.screen, &self.file, &leaves, size)
    }

    fn conclude(&mut self, denied: Option<Cid>) -> Result<(), DeniedFile> {
        if let Some(block) = denied {
            self.screen.marks.insert(self.file.url_mark(), block);
            self.result = Err(DeniedFile);
        }
        self.result
    }
}

impl Drop for Recognizer {
    /// The next response may go on where the reader of this one has stopped.
    fn drop(&mut self) {
        let _ = self.finish();
    }
}

impl Write for Recognizer {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.push(data).map(|()| data.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Decoder {
    fn decode(&mut self, data: &[u8]) -> io::Result<()> {
        let writer: &mut dyn Write = match self {
            Self::Gzip(writer) => writer,
            Self::Brotli(writer) => writer,
        };
        let written = writer.write_all(data);
        writer.flush().and(written)
    }

    fn plain(&mut self) -> &mut Chunks {
        match self {
            Self::Gzip(writer) => writer.get_mut(),
            Self::Brotli(writer) => writer.get_mut(),
        }
    }
}

impl Chunks {
    fn new(start: u64, limit: u64) -> Self {
        Self { start, position: start, limit, hasher: Sha256::new(), new: Vec::new(), passed: Vec::new() }
    }

    fn append(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            let room = ByteCount::new(CHUNK - self.position % CHUNK).as_usize();
            let (piece, rest) = data.split_at(room.min(data.len()));
            self.hasher.update(piece);
            self.position += ByteCount::of(piece).get();
            if piece.len() == room {
                self.end_chunk(CHUNK);
            }
            data = rest;
        }
    }

    fn end_chunk(&mut self, size: u64) {
        let digest = self.hasher.finalize_reset().into();
        if size > 0 && self.position - size >= self.start {
            self.new.push(digest);
        }
    }

    /// Returns a denied block that the new bytes have shown. `is_end` is whether the file has no further ones.
    fn find_denied(&mut self, screen: &DenialScreen, file: &ScreenedFile, is_end: bool) -> Option<Cid> {
        if is_end {
            self.end_chunk(self.position % CHUNK);
        }
        for leaf in std::mem::take(&mut self.new) {
            if (screen.is_denied)(&leaf_cid(&leaf)) {
                return Some(leaf_cid(&leaf));
            }
            if self.start == 0
                && self.passed.is_empty()
                && let Some(root) = screen.marked(&file.beginning_mark(&leaf))
            {
                return Some(root);
            }
            if self.passed.len() < MAX_LEAVES {
                self.passed.push(leaf);
            }
        }
        (is_end && self.start == 0).then(|| find_denied_root(screen, file, &self.passed, self.position))?
    }
}

impl Write for Chunks {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.position > self.limit {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.append(data);
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the root of a file with these leaves if it is denied, and marks its beginning.
fn find_denied_root(screen: &DenialScreen, file: &ScreenedFile, leaves: &[Digest], size: u64) -> Option<Cid> {
    let to_part = |(number, leaf): (u64, &Digest)| {
        let size = ByteCount::new(size.saturating_sub(number * CHUNK).min(CHUNK));
        ImportedRoot { cid: leaf_cid(leaf), size, tsize: size }
    };
    let root = root_of((0..).zip(leaves).map(to_part).collect()).filter(|root| (screen.is_denied)(root))?;
    screen.marks.insert(file.beginning_mark(leaves.first()?), root);
    Some(root)
}

fn leaf_cid(digest: &Digest) -> Cid {
    Cid::new_v1(Codec::Raw.code(), Multihash::wrap(SHA2_256, digest).expect("a digest fits"))
}

/// Returns the root of the balanced tree over some leaves.
fn root_of(mut level: Vec<ImportedRoot>) -> Option<Cid> {
    let link = |parts: &[ImportedRoot]| {
        let node = link_file_parts(parts).ok()?;
        let size = parts.iter().map(|part| part.size).fold(ByteCount::ZERO, ByteCount::saturating_add);
        let tsize = parts.iter().map(|part| part.tsize).fold(node.size(), ByteCount::saturating_add);
        Some(ImportedRoot { cid: *node.cid(), size, tsize })
    };
    while level.len() > 1 {
        level = level.chunks(Profile::default().max_links).map(link).collect::<Option<_>>()?;
    }
    level.pop().map(|root| root.cid)
}

#[cfg(test)]
mod tests {
    use pop_dag::unixfs::{ChunkingOptions, add_file};
    use pop_dag::{Block, MemoryBlocks};

    use super::*;

    #[test]
    fn the_root_is_that_of_an_added_file_on_any_number_of_levels() {
        let links = Profile::default().max_links;
        let profile = Profile { chunk: ByteCount::new(4), ..Profile::default() };
        let chunking = ChunkingOptions { profile, ..ChunkingOptions::default() };
        for count in [1, 2, links, links + 1, 2 * links + 2] {
            let file = pop_testkit::random_bytes(4 * count, 1);
            let leaf = |chunk: &[u8]| {
                let block = Block::of(Codec::Raw, chunk.to_vec().into());
                ImportedRoot { cid: *block.cid(), size: block.size(), tsize: block.size() }
            };
            let added = add_file(&mut &file[..], &chunking, &mut MemoryBlocks::new(), &mut |_| {}).unwrap();
            assert_eq!(root_of(file.chunks(4).map(leaf).collect()), Some(added.cid), "{count}");
        }
    }
}
