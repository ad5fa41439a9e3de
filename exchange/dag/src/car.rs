//! CAR archives: a header with roots, then blocks.
//!
//! The reader is streaming and does not trust its input: each block is hashed, each length is checked before memory is
//! allocated, and errors include the offset and the CID. For version 2, it reads the version 1 archive inside. Padding
//! is skipped and the index is ignored, so the input can be a pipe. The writer writes version 1, or version 2 with an
//! index.
//!
//! Version 1 does not state its length. So an archive that was truncated exactly between two blocks looks complete, and
//! only a walk from the roots reveals the missing blocks. All other truncation is detected. Some tools for Filecoin
//! pieces append zeros to version 1 archives. This padding is an error unless the caller allows it, because file
//! systems can also leave zeros where data was lost.

mod error;
mod export;
mod frame;
mod header;
mod index;
mod input;
mod layout;
pub(crate) mod span;
mod unlinked;
mod write;

use std::fmt;
use std::io::Read;
use std::str::FromStr;

use pop_units::ByteCount;

pub use self::error::CarError;
pub use self::export::{CarExportError, ExportSource, OnMissing, export};
pub use self::frame::{header, section_head};
pub use self::layout::{CarFrame, CarLayout};
pub use self::unlinked::{TooManyLinks, UnlinkedBlocks};
pub use self::write::CarWriter;

use self::input::CarInput;
use crate::block::{Block, BlockError, MAX_BLOCK, PendingClaims};
use crate::hash::Hasher;
use crate::{Buf, Cid};

/// The maximum size of a header, enough for about 25,000 roots.
const MAX_HEADER: ByteCount = ByteCount::MIB;
/// The maximum length of a binary CID: version, codec, hash code, digest length, and the longest digest.
const MAX_CID: u64 = 128 + 4 * 10;
/// The maximum size of a section: a CID and the data of a block.
const MAX_SECTION: u64 = MAX_BLOCK.get() + MAX_CID;

/// A version of the CAR (content-addressable archive) format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Version {
    /// A header and blocks.
    #[default]
    V1,
    /// A version 1 archive between a fixed-size header and an optional index.
    V2,
}

/// The error for a string that is not a version of the CAR format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the archive version must be 1 or 2")]
pub struct ParseVersionError;

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V1 => "1",
            Self::V2 => "2",
        })
    }
}

impl FromStr for Version {
    type Err = ParseVersionError;

    fn from_str(text: &str) -> Result<Self, ParseVersionError> {
        match text {
            "1" => Ok(Self::V1),
            "2" => Ok(Self::V2),
            _ => Err(ParseVersionError),
        }
    }
}

/// The start of a section in a CAR.
#[derive(Clone, Copy, Debug)]
struct Section {
    offset: u64,
    cid: Cid,
    /// The size of the data.
    size: ByteCount,
}

/// A block from a CAR that has not been verified against its CID.
struct UnverifiedBlock {
    offset: u64,
    cid: Cid,
    data: Buf,
}

/// A batch of blocks from a CAR that are being verified.
pub struct PendingBatch {
    blocks: PendingClaims,
    offsets: Vec<u64>,
    /// The error after the last block, if any.
    end: Result<(), CarError>,
}

impl PendingBatch {
    /// Waits for the verified blocks. Returns an empty vector at the end of the archive.
    ///
    /// # Errors
    /// See [`CarReader::next_block`]. Valid blocks before the error in the same batch are dropped, and later batches must not
    /// be used.
    pub fn wait(self) -> Result<Vec<Block>, CarError> {
        let blocks = self.blocks.wait().zip(self.offsets);
        let blocks = blocks.map(|(block, offset)| block.map_err(|source| CarError::Block { offset, source }));
        // An invalid block comes before the section that could not be read, so its error takes precedence.
        let blocks = blocks.collect::<Result<Vec<_>, _>>()?;
        self.end.map(|()| blocks)
    }
}

/// A buffered reader that returns the blocks of a CAR one by one.
#[derive(Debug)]
pub struct CarReader<R> {
    input: CarInput<R>,
    version: Version,
    roots: Vec<Cid>,
    /// The offset at which the blocks end, according to the version 2 header. `None` for version 1, which ends with the
    /// input.
    end: Option<u64>,
    null_padding: bool,
    /// A reusable buffer for the start of a section, which contains its CID.
    head: Vec<u8>,
    /// True at the end and after an error, when no more blocks can be read.
    is_finished: bool,
}

impl<R: Read> CarReader<R> {
    /// Reads the header of an archive.
    ///
    /// # Errors
    /// The input is not an archive of version 1 or 2.
    pub fn new(input: R) -> Result<Self, CarError> {
        let mut input = CarInput::new(input);
        let (mut version, mut end) = (Version::V1, None);
        let mut header = header::read(&mut input, u64::MAX)?;
        if header.version == 2 {
            let data = header::read_v2(&mut input)?;
            (version, end) = (Version::V2, Some(data));
            let offset = input.offset;
            header = header::read(&mut input, data)?;
            if header.version != 1 {
                return Err(CarError::Header { offset, reason: "inside version 2 is not version 1" });
            }
        }
        if header.version != 1 {
            return Err(CarError::Version(header.version));
        }
        let roots = header.roots.unwrap_or_default();
        Ok(Self { input, version, roots, end, null_padding: false, head: Vec::new(), is_finished: false })
    }

    /// Accepts zeros after the last block as padding.
    #[must_use]
    pub const fn allow_null_padding(mut self) -> Self {
        self.null_padding = true;
        self
    }

    /// Returns the root CIDs in the header of the archive, which may be empty. The archive need not contain their
    /// blocks.
    pub fn roots(&self) -> &[Cid] {
        &self.roots
    }

    /// Returns the version of the archive.
    pub const fn version(&self) -> Version {
        self.version
    }

    /// Returns the number of bytes read so far.
    pub const fn offset(&self) -> u64 {
        self.input.offset
    }

    /// Reads the next block and verifies it against its CID; `None` at the end. Duplicates and blocks with identity
    /// CIDs are returned too.
    ///
    /// # Errors
    /// The archive is truncated or damaged, or cannot be read. After an error, no more blocks are returned.
    pub fn next_block(&mut self) -> Result<Option<Block>, CarError> {
        let Some(UnverifiedBlock { offset, cid, data }) = self.next_section()? else { return Ok(None) };
        let block = Block::verify(cid, data).map_err(|source| CarError::Block { offset, source });
        self.is_finished = block.is_err();
        block.map(Some)
    }

    /// Reads several blocks and starts to hash them as a batch. The next batch can be read before this one is complete.
    pub fn start_batch(&mut self, hasher: Hasher) -> PendingBatch {
        let (mut offsets, mut claims, mut size) = (Vec::new(), Vec::new(), ByteCount::ZERO);
        let mut end = Ok(());
        while hasher.has_capacity(claims.len(), size) {
            match self.next_section() {
                Ok(Some(UnverifiedBlock { offset, cid, data })) => {
                    size = size.saturating_add(ByteCount::of(&data));
                    offsets.push(offset);
                    claims.push((cid, data));
                }
                Ok(None) => break,
                Err(error) => {
                    end = Err(error);
                    break;
                }
            }
        }
        PendingBatch { blocks: PendingClaims::new(claims, hasher), offsets, end }
    }

    /// Reads the next section; `None` at the end or after an error.
    fn next_section(&mut self) -> Result<Option<UnverifiedBlock>, CarError> {
        if self.is_finished {
            return Ok(None);
        }
        let next = self.read_section();
        self.is_finished = !matches!(next, Ok(Some(_)));
        next
    }

    /// Reads a section: its length, CID and data; `None` at the end.
    fn read_section(&mut self) -> Result<Option<UnverifiedBlock>, CarError> {
        let Some(Section { offset, cid, size }) = self.read_head()? else { return Ok(None) };
        let mut data = Vec::with_capacity(size.as_usize());
        data.extend_from_slice(&self.head);
        let left = size.get() - ByteCount::of(&data).get();
        if !self.input.read_to(left, &mut data)? {
            return Err(CarError::Truncated { offset: self.input.offset });
        }
        Ok(Some(UnverifiedBlock { offset, cid, data: data.into() }))
    }

    /// Reads the length and the CID of a section, and leaves the first bytes of its data in `head`; `None` at the end.
    fn read_head(&mut self) -> Result<Option<Section>, CarError> {
        let offset = self.input.offset;
        if self.end == Some(offset) {
            return Ok(None);
        }
        let Some(len) = self.input.read_varint()? else {
            return if self.end.is_none() { Ok(None) } else { Err(CarError::Truncated { offset }) };
        };
        if len == 0 && self.null_padding {
            return self.check_padding(offset).map(|()| None);
        }
        if len == 0 {
            return Err(CarError::SectionLength { offset, len });
        }
        if let Some(end) = self.end
            && self.input.offset.checked_add(len).is_none_or(|after| after > end)
        {
            return Err(CarError::BeyondData { offset, len, end });
        }
        // Read the CID first, so that a buffer of the exact size can be allocated for the data.
        self.head.clear();
        let whole = self.input.read_to(len.min(MAX_CID), &mut self.head)?;
        let mut rest = self.head.as_slice();
        let cid = Cid::read_bytes(&mut rest);
        let used = ByteCount::of(&self.head).get() - ByteCount::of(rest).get();
        self.head.drain(..ByteCount::new(used).as_usize());
        let size = ByteCount::new(len.saturating_sub(used));
        match cid {
            Ok(cid) if size > MAX_BLOCK => {
                Err(CarError::Block { offset, source: BlockError::TooLarge { cid, size } })
            }
            Ok(cid) => Ok(Some(Section { offset, cid, size })),
            Err(_) if len > MAX_SECTION => Err(CarError::SectionLength { offset, len }),
            Err(_) if !whole => Err(CarError::Truncated { offset: self.input.offset }),
            Err(_) => Err(CarError::Cid { offset }),
        }
    }

    /// Checks that the archive has only zeros from the offset `from` to its end.
    fn check_padding(&mut self, from: u64) -> Result<(), CarError> {
        loop {
            let (at, end) = (self.input.offset, self.end);
            let left = end.map_or(u64::MAX, |end| end.saturating_sub(at));
            let buffered = self.input.fill_buffer()?;
            let len = buffered.len().min(ByteCount::new(left).as_usize());
            if let Some(found) = buffered[..len].iter().position(|byte| *byte != 0) {
                let offset = at.saturating_add(ByteCount::of(&buffered[..found]).get());
                return Err(CarError::Padding { from, offset });
            }
            match len {
                0 if left == 0 || end.is_none() => return Ok(()),
                0 => return Err(CarError::Truncated { offset: at }),
                _ => self.input.consume(len),
            }
        }
    }
}

#[cfg(test)]
mod tests;
