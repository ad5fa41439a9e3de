//! The binary format of a record in a segment file. This format is final: any change needs a new version byte.
//!
//! A segment file is a sequence of records. The first one starts at offset 0, and all start at multiples of 8 bytes.
//! All integers are little-endian.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 4 | magic, `POPB` |
//! | 4 | 1 | version, 1 |
//! | 5 | 1 | kind: 1 put, 2 tombstone; readers skip others |
//! | 6 | 1 | length of the multihash in bytes |
//! | 7 | 1 | flags: bit 0 is set if the multihash is longer than 40 bytes; the others are zero in version 1 |
//! | 8 | 4 | length of the payload in bytes; 0 for a tombstone |
//! | 12 | 4 | CRC-32C over payload, then the rest of the multihash, then the header with this field zero |
//! | 16 | 8 | sequence number, counted over all segments of a store; for each multihash, the highest one wins |
//! | 24 | 40 | the multihash, or its first 40 bytes; padded with zeros |
//! | 64 | n | with flag bit 0: the rest of the multihash |
//! | 64 + n | payload length | the payload |
//! | | 0 to 7 | zeros up to a multiple of 8, not covered by the CRC |
//!
//! The CRC covers the payload first, so that this part can be computed before the writer lock is acquired; the sequence
//! number is known only under the lock. A record that is moved to another segment keeps its number, so the numbers in a
//! segment are not always ascending. Blocks are identified by multihash alone, so that one copy serves all codecs.

use crc_fast::{CrcAlgorithm, Digest};

use crate::bytes_at::{array_at, to_usize, u32_at, u64_at};

/// The length of the fixed header.
pub(crate) const HEADER: u64 = 64;
/// [`HEADER`] as a `usize`.
pub(crate) const HEADER_LEN: usize = 64;
/// The number of multihash bytes that fit in the header.
const INLINE: usize = 40;
const MAGIC: [u8; 4] = *b"POPB";
const VERSION: u8 = 1;
const LONG_MULTIHASH: u8 = 1;
/// The maximum length of a payload, far above that of any block. A larger value is a sign of damage and must not cause
/// an allocation.
const MAX_PAYLOAD: u32 = 16 << 20;

/// The kind of a record that contains a block.
pub(crate) const PUT: u8 = 1;
/// The kind of a record that marks a block as deleted.
pub(crate) const TOMBSTONE: u8 = 2;

/// Returns the number of bytes that a record occupies in its segment, including padding.
pub(crate) fn record_len(multihash_len: usize, payload_len: u32) -> u64 {
    let rest = u64::try_from(multihash_len.saturating_sub(INLINE)).unwrap_or(0);
    (HEADER + rest + u64::from(payload_len)).next_multiple_of(8)
}

/// Returns the offset of the payload inside its record.
pub(crate) fn payload_offset(multihash_len: usize) -> usize {
    HEADER_LEN + multihash_len.saturating_sub(INLINE)
}

/// Returns the version of a record that starts with these bytes, if it is newer than this program. Every version
/// starts with the magic and the version byte.
pub(crate) fn newer_version(bytes: &[u8]) -> Option<u8> {
    bytes.strip_prefix(&MAGIC)?.first().copied().filter(|version| *version > VERSION)
}

/// A record to be appended to a segment.
pub(crate) struct NewRecord<'a> {
    kind: u8,
    multihash: &'a [u8],
    payload: &'a [u8],
    payload_crc: u32,
}

/// The location and header of a record that was found in a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ScannedRecord {
    pub(crate) kind: u8,
    pub(crate) multihash: Vec<u8>,
    pub(crate) offset: u64,
    pub(crate) len: u32,
    pub(crate) seq: u64,
}

impl ScannedRecord {
    /// Returns how many bytes the record occupies in its segment.
    pub(crate) fn span(&self) -> u64 {
        record_len(self.multihash.len(), self.len)
    }
}

impl<'a> NewRecord<'a> {
    /// Creates a record for a block. Computes the checksum of the payload.
    pub(crate) fn new_block(multihash: &'a [u8], payload: &'a [u8]) -> Self {
        Self { kind: PUT, multihash, payload, payload_crc: crc_fast::crc32_iscsi(payload) }
    }

    /// Creates a record that marks a block as deleted.
    pub(crate) fn new_tombstone(multihash: &'a [u8]) -> Self {
        Self { kind: TOMBSTONE, multihash, payload: &[], payload_crc: crc_fast::crc32_iscsi(&[]) }
    }

    /// Returns true if the record contains a block.
    pub(crate) fn is_block(&self) -> bool {
        self.kind == PUT
    }

    /// Returns the payload, which is empty for a tombstone.
    pub(crate) fn payload(&self) -> &'a [u8] {
        self.payload
    }

    /// Returns the length of the record's payload in bytes.
    pub(crate) fn payload_len(&self) -> u32 {
        u32::try_from(self.payload.len()).unwrap_or(u32::MAX)
    }

    /// Returns the number of bytes that the record occupies in its segment, including padding.
    pub(crate) fn record_len(&self) -> u64 {
        record_len(self.multihash.len(), self.payload_len())
    }

    /// Returns the bytes before the payload: the header and the rest of a long multihash.
    pub(crate) fn encode_header(&self, seq: u64) -> Vec<u8> {
        let (inline, rest) = self.multihash.split_at(self.multihash.len().min(INLINE));
        let mut head = Vec::with_capacity(HEADER_LEN + rest.len());
        head.extend_from_slice(&MAGIC);
        let flags = if rest.is_empty() { 0 } else { LONG_MULTIHASH };
        let multihash_len = u8::try_from(self.multihash.len()).unwrap_or(u8::MAX);
        head.extend_from_slice(&[VERSION, self.kind, multihash_len, flags]);
        head.extend_from_slice(&self.payload_len().to_le_bytes());
        head.extend_from_slice(&[0; 4]);
        head.extend_from_slice(&seq.to_le_bytes());
        head.extend_from_slice(inline);
        head.resize(HEADER_LEN, 0);
        let crc = record_checksum(self.payload_crc, rest, &head);
        head.splice(12..16, crc.to_le_bytes());
        head.extend_from_slice(rest);
        head
    }
}

/// Continues the CRC-32C of a record's payload with the rest of its multihash and its header.
fn record_checksum(payload_crc: u32, rest: &[u8], head: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!payload_crc));
    digest.update(rest);
    digest.update(head);
    u32::try_from(digest.finalize()).expect("the checksum has 32 bits")
}

/// The decoded header of a record in a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    pub(crate) kind: u8,
    pub(crate) multihash_len: usize,
    pub(crate) payload_len: u32,
    pub(crate) seq: u64,
    crc: u32,
    raw: [u8; HEADER_LEN],
}

impl RecordHeader {
    /// Decodes a header. Returns `None` if the bytes are not a valid header.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let raw: [u8; HEADER_LEN] = bytes.get(..HEADER_LEN)?.try_into().ok()?;
        let [version, kind, multihash_len, flags] = array_at(&raw, 4);
        let multihash_len = usize::from(multihash_len);
        let long = multihash_len > INLINE;
        let payload_len = u32_at(&raw, 8);
        let is_valid = raw.starts_with(&MAGIC)
            && version == VERSION
            && kind != 0
            && multihash_len > 0
            && flags == u8::from(long)
            && payload_len <= MAX_PAYLOAD;
        is_valid.then(|| Self {
            kind,
            multihash_len,
            payload_len,
            seq: u64_at(&raw, 16),
            crc: u32_at(&raw, 12),
            raw,
        })
    }

    /// Corrects and decodes a header whose version differs from the current one in one bit.
    pub(crate) fn parse_with_flipped_version(bytes: &mut [u8]) -> Option<Self> {
        *bytes.get_mut(MAGIC.len()).filter(|version| (**version ^ VERSION).is_power_of_two())? = VERSION;
        Self::parse(bytes)
    }

    /// Returns the number of bytes that the record occupies in its segment, including padding.
    pub(crate) fn record_len(&self) -> u64 {
        record_len(self.multihash_len, self.payload_len)
    }

    /// Returns the number of bytes between the header and the padding.
    pub(crate) fn body_len(&self) -> u64 {
        let rest = u64::try_from(self.multihash_len.saturating_sub(INLINE)).unwrap_or(0);
        rest + u64::from(self.payload_len)
    }

    /// Splits the bytes after the header into the rest of the multihash and the payload.
    fn split_body<'a>(&self, body: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let (rest, payload) = body.split_at_checked(self.multihash_len.saturating_sub(INLINE))?;
        Some((rest, payload.get(..to_usize(u64::from(self.payload_len)))?))
    }

    /// Verifies the checksum of the record. `body` contains the bytes after the header. Returns the multihash and the
    /// payload, or `None` if the checksum does not match.
    pub(crate) fn verify_checksum<'a>(&self, body: &'a [u8]) -> Option<(Vec<u8>, &'a [u8])> {
        let (rest, payload) = self.split_body(body)?;
        let mut head = self.raw;
        head.get_mut(12..16)?.fill(0);
        let crc = record_checksum(crc_fast::crc32_iscsi(payload), rest, &head);
        (crc == self.crc).then(|| (self.multihash(rest), payload))
    }

    /// Returns the whole multihash, given the part of it that follows the header.
    pub(crate) fn multihash(&self, rest: &[u8]) -> Vec<u8> {
        [self.inline_multihash(), rest].concat()
    }

    /// Returns the part of the multihash that is inside the header. A long one continues after it.
    fn inline_multihash(&self) -> &[u8] {
        self.raw.get(24..24 + self.multihash_len.min(INLINE)).unwrap_or(&[])
    }

    /// Returns true if this is the record of a block with this multihash and length. `after` contains the bytes after
    /// the header.
    pub(crate) fn is_block_record(&self, multihash: &[u8], len: u32, after: &[u8]) -> bool {
        let rest = after.get(..self.multihash_len.saturating_sub(INLINE)).unwrap_or(&[]);
        let is_equal = multihash.len() == self.multihash_len
            && multihash.starts_with(self.inline_multihash())
            && multihash.ends_with(rest);
        self.kind == PUT && self.payload_len == len && is_equal
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::bytes_at::len_u64;

    fn record(record: &NewRecord<'_>, seq: u64) -> Vec<u8> {
        let mut bytes = record.encode_header(seq);
        bytes.extend_from_slice(record.payload());
        bytes.resize(to_usize(record.record_len()), 0);
        bytes
    }

    #[test]
    fn record_has_the_documented_layout() {
        let multihash: Vec<u8> = (0x12..0x12 + 34).collect();
        let bytes = record(&NewRecord::new_block(&multihash, b"hello"), 7);
        assert_eq!(bytes.len(), 72);
        let mut expected = b"POPB\x01\x01\x22\x00\x05\0\0\0".to_vec();
        expected.extend_from_slice(&bytes[12..16]);
        expected.extend_from_slice(&7u64.to_le_bytes());
        expected.extend_from_slice(&multihash);
        expected.extend_from_slice(&[0; 6]);
        expected.extend_from_slice(b"hello\0\0\0");
        assert_eq!(bytes, expected);
        let mut covered = b"hello".to_vec();
        covered.extend_from_slice(&bytes[..12]);
        covered.extend_from_slice(&[0; 4]);
        covered.extend_from_slice(&bytes[16..64]);
        assert_eq!(u32_at(&bytes, 12), crc_fast::crc32_iscsi(&covered));
    }

    proptest! {
        #[test]
        fn records_round_trip(
            multihash in prop::collection::vec(any::<u8>(), 1..80),
            payload in prop::collection::vec(any::<u8>(), 0..200),
            seq in any::<u64>(),
        ) {
            let bytes = record(&NewRecord::new_block(&multihash, &payload), seq);
            let header = RecordHeader::parse(&bytes).unwrap();
            prop_assert_eq!(header.record_len(), len_u64(&bytes));
            prop_assert_eq!(header.seq, seq);
            let (key, data) = header.verify_checksum(&bytes[64..]).unwrap();
            prop_assert_eq!(&key, &multihash);
            prop_assert_eq!(data, &payload[..]);
            let len = u32::try_from(payload.len()).unwrap();
            prop_assert!(header.is_block_record(&multihash, len, &bytes[64..]));
        }

        #[test]
        fn flipped_bit_is_detected(
            payload in prop::collection::vec(any::<u8>(), 0..60),
            at in any::<prop::sample::Index>(),
            bit in 0u8..8,
        ) {
            let mut bytes = record(&NewRecord::new_block(&[7; 50], &payload), 3);
            let covered = 64 + 10 + payload.len();
            let at = at.index(covered);
            bytes[at] ^= 1 << bit;
            let is_valid = RecordHeader::parse(&bytes).is_some_and(|header| header.verify_checksum(&bytes[64..]).is_some());
            prop_assert!(!is_valid);
        }

        #[test]
        fn parsing_random_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Some(header) = RecordHeader::parse(&bytes) {
                let _ = header.verify_checksum(bytes.get(64..).unwrap_or(&[]));
            }
        }
    }
}
