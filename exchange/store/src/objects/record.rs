//! Objects, and their records in a file.
//!
//! Layout, little-endian: magic `POPO`, or `gone` once the record is removed; the CRC-32C of all that follows u32; the length
//! of the record u32; the number of bodies u32; the time u64; the key, 32 bytes. Then comes a descriptor for each body: its
//! digest, 32 bytes, its length u32 and its kind u8. The bytes of the bodies follow, and the rest is the head.

use std::io::{self, Read};

use bytes::Bytes;
use pop_dag::hash::Digest;

use crate::bytes_at::{array_at, to_usize, u32_at, u64_at};

const LIVE: [u8; 4] = *b"POPO";
/// The magic that replaces [`LIVE`] in the file.
pub(crate) const REMOVED: [u8; 4] = *b"gone";
/// The length of the start of a record that the checksum does not cover.
const UNCHECKED: usize = 8;
const HEADER: usize = 56;
const DESCRIPTOR: usize = 37;
/// The length of the longest record, which limits the memory that a damaged length can claim.
const MAX_RECORD: usize = 8 << 20;
/// The number of bodies of an object. Their fingerprints must fit into one entry of a hint file.
pub const MAX_BODIES: usize = 4096;

/// A small value that the store keeps as long as there is space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The hash by which it is found.
    pub key: Digest,
    /// A number of the caller, of which the log reports the greatest.
    pub time: u64,
    /// Bytes that the store does not interpret.
    pub head: Bytes,
    /// The content that belongs to it. Only the first 32 are listed.
    pub bodies: Vec<ObjectBody>,
}

/// Content that belongs to an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectBody {
    /// The SHA-256 in its CID.
    pub digest: Digest,
    /// Where it is, and how it can be found.
    pub kind: BodyKind,
    /// Its bytes, unless it is a ref.
    pub data: Bytes,
}

/// The kinds of bodies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyKind {
    /// A raw block in the record that can be read by its CID.
    Public,
    /// A raw block in the record that only the key leads to.
    Hidden,
    /// The root of a ref, which is evicted by itself.
    Ref,
}

/// What the start of a record says about a body.
pub(crate) struct Descriptor {
    pub(crate) digest: Digest,
    pub(crate) kind: BodyKind,
    pub(crate) len: u32,
}

impl Object {
    /// Returns the record, or `None` if the object is too large.
    pub(crate) fn encode(&self) -> Option<Bytes> {
        let bodies: usize = self.bodies.iter().map(|body| DESCRIPTOR + body.data.len()).sum();
        let len = Some(HEADER + bodies + self.head.len())
            .filter(|len| *len <= MAX_RECORD && self.bodies.len() <= MAX_BODIES)?;
        let number = |value: usize| u32::try_from(value).unwrap_or(u32::MAX).to_le_bytes();
        let mut record = Vec::with_capacity(len);
        record.extend_from_slice([LIVE, [0; 4], number(len), number(self.bodies.len())].as_flattened());
        record.extend_from_slice(&self.time.to_le_bytes());
        record.extend_from_slice(&self.key);
        for body in &self.bodies {
            record.extend_from_slice(&body.digest);
            record.extend_from_slice(&number(body.data.len()));
            record.push(match body.kind {
                BodyKind::Public => 0,
                BodyKind::Hidden => 1,
                BodyKind::Ref => 2,
            });
        }
        self.bodies.iter().for_each(|body| record.extend_from_slice(&body.data));
        record.extend_from_slice(&self.head);
        let checksum = crc_fast::crc32_iscsi(&record[UNCHECKED..]);
        record[LIVE.len()..UNCHECKED].copy_from_slice(&checksum.to_le_bytes());
        Some(record.into())
    }

    /// Reverses [`Self::encode`]. Returns `None` if the record is removed or damaged.
    pub(crate) fn decode(record: &Bytes) -> Option<Self> {
        let count = is_intact(record).then(|| body_count(record))?;
        let (mut rest, mut bodies) = (record.get(HEADER + count * DESCRIPTOR..)?, Vec::new());
        for Descriptor { digest, kind, len } in descriptors(record) {
            let (data, after) = rest.split_at_checked(to_usize(len.into()))?;
            bodies.push(ObjectBody { digest, kind, data: record.slice_ref(data) });
            rest = after;
        }
        let object = Self { key: key(record), time: time(record), head: record.slice_ref(rest), bodies };
        (object.bodies.len() == count).then_some(object)
    }
}

/// Returns the length of the start of a record that has the descriptors of its first bodies.
pub(crate) const fn prefix_len(bodies: usize) -> usize {
    HEADER + bodies * DESCRIPTOR
}

/// Returns whether a record is neither removed nor damaged.
pub(crate) fn is_intact(record: &[u8]) -> bool {
    record.len() >= HEADER
        && record.starts_with(&LIVE)
        && crc_fast::crc32_iscsi(&record[UNCHECKED..]) == u32_at(record, LIVE.len())
}

pub(crate) fn key(record: &[u8]) -> Digest {
    array_at(record, 24)
}

pub(crate) fn time(record: &[u8]) -> u64 {
    u64_at(record, 16)
}

/// Returns the descriptors that a record or its start has, without verifying them.
pub(crate) fn descriptors(record: &[u8]) -> impl Iterator<Item = Descriptor> {
    let (all, _) = record.get(HEADER..).unwrap_or_default().as_chunks::<DESCRIPTOR>();
    all.iter().take(body_count(record)).map_while(|bytes| {
        let kind = *[BodyKind::Public, BodyKind::Hidden, BodyKind::Ref].get(usize::from(bytes[36]))?;
        Some(Descriptor { digest: array_at(bytes, 0), len: u32_at(bytes, 32), kind })
    })
}

/// Calls `visit` with the offset and the bytes of each record that is not removed, and returns the offset after the last record that has
/// a valid magic and length.
pub(crate) fn scan(mut file: impl Read, mut visit: impl FnMut(u32, &[u8])) -> io::Result<u32> {
    let (mut offset, mut record) = (0u32, Vec::new());
    loop {
        record.resize(HEADER, 0);
        let has_magic = try_fill(&mut file, &mut record)? && [LIVE, REMOVED].contains(&array_at(&record, 0));
        let len = u32_at(&record, UNCHECKED);
        let is_valid = has_magic && (HEADER..=MAX_RECORD).contains(&to_usize(len.into()));
        let Some(end) = offset.checked_add(len).filter(|_| is_valid) else { return Ok(offset) };
        record.resize(to_usize(len.into()), 0);
        if !try_fill(&mut file, &mut record[HEADER..])? {
            return Ok(offset);
        }
        if record.starts_with(&LIVE) {
            visit(offset, &record);
        }
        offset = end;
    }
}

/// Fills a buffer, and returns false if the file ends before that.
fn try_fill(file: &mut impl Read, bytes: &mut [u8]) -> io::Result<bool> {
    match file.read_exact(bytes) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        read => read.map(|()| true),
    }
}

pub(crate) fn body_count(record: &[u8]) -> usize {
    to_usize(u32_at(record, 12).into()).min(MAX_BODIES)
}
