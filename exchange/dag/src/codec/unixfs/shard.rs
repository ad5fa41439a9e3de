//! Parses the blocks of sharded directories.
//!
//! The name of a link is its slot in hexadecimal, followed by the name of the entry, or by nothing if it links to
//! another shard. All fanouts in the specification are supported. Blocks with inconsistent links, slots and bitfield
//! are rejected, because other implementations would find different entries in them.

use super::murmur3::{MURMUR3, hash_name};
use super::{FsNode, UnixFsKind};
use crate::Cid;
use crate::codec::pb::{Link, Node, PbError};

/// The valid fanouts. The minimum takes one byte of the bitfield, and the maximum is the same as in other
/// implementations (CVE-2023-23625).
const FANOUTS: std::ops::RangeInclusive<u64> = 8..=1024;

/// The parameters of a sharded directory (HAMT), which are the same in all of its blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ShardLayout {
    /// The number of bits of the hash that each level uses.
    bits: u32,
    /// The number of hexadecimal digits of a slot.
    width: usize,
}

/// The parsed name of a link in a shard: its slot, and the name of the entry if it is not a link to another shard.
pub(crate) struct ShardSlot<'a> {
    /// The slot number.
    pub(crate) index: u64,
    /// The name of the entry; empty if the link leads to another shard.
    pub(crate) name: &'a str,
}

/// The result of looking up a name in one shard.
pub(crate) enum ShardLookup<'n, 'a> {
    Shard(Cid),
    Entry(&'n Link<'a>),
}

impl ShardLayout {
    /// Reads the parameters of a shard, and checks that its links match its bitfield.
    pub(crate) fn parse(node: &Node<'_>, fs: &FsNode<'_>) -> Result<Self, PbError> {
        if fs.kind != UnixFsKind::HamtShard {
            return Err(PbError::Shard);
        }
        let fanout = fs.fanout.filter(|fanout| fanout.is_power_of_two() && FANOUTS.contains(fanout));
        let fanout = fanout.filter(|_| fs.hash_type == Some(MURMUR3)).ok_or(PbError::Sharding)?;
        let bits = fanout.ilog2();
        let digits = bits.div_ceil(4);
        let shape = Self { bits, width: usize::try_from(digits).map_err(|_| PbError::Sharding)? };
        let field = fs.data.unwrap_or_default();
        let mut next = 0;
        for link in &node.links {
            let slot = shape.parse_slot(link)?;
            if slot.index < next || !is_bit_set(field, slot.index) {
                return Err(PbError::Shard);
            }
            next = slot.index + 1;
        }
        let taken: u32 = field.iter().map(|byte| byte.count_ones()).sum();
        if usize::try_from(taken) == Ok(node.links.len()) { Ok(shape) } else { Err(PbError::Shard) }
    }

    /// Parses the name of a link in a shard, which begins with the number of its slot.
    pub(crate) fn parse_slot<'a>(self, link: &'a Link<'_>) -> Result<ShardSlot<'a>, PbError> {
        let (digits, name) =
            link.name.as_deref().and_then(|name| name.split_at_checked(self.width)).ok_or(PbError::Shard)?;
        if !digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'A'..=b'F')) {
            return Err(PbError::Shard);
        }
        let index = u64::from_str_radix(digits, 16).map_err(|_| PbError::Shard)?;
        if index >> self.bits == 0 { Ok(ShardSlot { index, name }) } else { Err(PbError::Shard) }
    }

    /// Returns true if a link leads to another shard.
    pub(crate) fn is_shard(self, link: &Link<'_>) -> bool {
        link.name.as_deref().is_some_and(|name| name.len() == self.width)
    }

    /// Looks up a name in a shard `level` levels below the root.
    pub(crate) fn find<'n, 'a>(
        self,
        node: &'n Node<'a>,
        name: &str,
        level: usize,
    ) -> Option<ShardLookup<'n, 'a>> {
        let index = self.slot_for_name(name, level)?;
        let at = |link: &&Link<'a>| self.parse_slot(link).is_ok_and(|slot| slot.index == index);
        let link = node.links.iter().find(at)?;
        match link.name.as_deref().and_then(|found| found.get(self.width..)) {
            Some("") => Some(ShardLookup::Shard(link.cid)),
            found => (found == Some(name)).then_some(ShardLookup::Entry(link)),
        }
    }

    /// Returns the slot of a name in a shard `level` levels below the root; `None` below the last level.
    fn slot_for_name(self, name: &str, level: usize) -> Option<u64> {
        let passed = self.bits_used(level).filter(|_| self.has_level(level))?;
        Some(self.slot_for_hash(u64::from_be_bytes(hash_name(name)), passed))
    }

    /// Returns the slot for a hash whose first `passed` bits are used by the levels above.
    const fn slot_for_hash(self, hash: u64, passed: u32) -> u64 {
        hash << passed >> (u64::BITS - self.bits)
    }

    /// Returns true if a name belongs in slot `index` of the shard that the slots in `path` lead to.
    pub(crate) fn belongs_in(self, path: &[u64], index: u64, name: &str) -> bool {
        let hash = u64::from_be_bytes(hash_name(name));
        let mut slots = path.iter().copied().chain([index]).enumerate();
        slots.all(|(level, index)| {
            let passed = self.bits_used(level).filter(|_| self.has_level(level));
            passed.is_some_and(|passed| self.slot_for_hash(hash, passed) == index)
        })
    }

    /// Returns the number of bits that the first `levels` levels use; `None` if the hash has fewer.
    fn bits_used(self, levels: usize) -> Option<u32> {
        let bits = u32::try_from(levels).ok()?.checked_mul(self.bits)?;
        (bits <= u64::BITS).then_some(bits)
    }

    /// Returns true if a directory can have shards `level` levels below the root.
    pub(crate) fn has_level(self, level: usize) -> bool {
        self.bits_used(level + 1).is_some()
    }
}

/// Returns true if a bit is set. The bitfield is a big-endian number without leading zeros.
fn is_bit_set(field: &[u8], index: u64) -> bool {
    let byte = usize::try_from(index / 8).ok().and_then(|at| field.iter().rev().nth(at));
    byte.is_some_and(|byte| byte >> (index % 8) & 1 == 1)
}
