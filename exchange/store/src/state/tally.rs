//! The number of commits and the checksums of all rows, by which a copy of the state proves that it is complete.

use super::row_key::table_of;
use crate::bytes_at::{len_u64, u64_at};

/// A group of tables with a checksum of its own, so that a repair can tell what a loss affects.
///
/// The tables of each section are part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// Channels, vouchers, ledgers and debts.
    Payments,
    /// Refs, stagings, and what is private or removed.
    Content,
    /// Sites, zones, purges, names and members.
    Records,
    /// History, quotas and all other rows.
    Other,
}

impl Section {
    /// All sections, the most valuable one first.
    pub const ALL: [Self; 4] = [Self::Payments, Self::Content, Self::Records, Self::Other];

    /// Returns the beginnings of the names of its tables.
    const fn prefixes(self) -> &'static [&'static str] {
        match self {
            Self::Payments => &["wallet-", "trade-debts", "chain"],
            Self::Content => &["store/", "withheld-", "private", "node/tx"],
            Self::Records => &["records", "sites/", "names/", "cluster-"],
            Self::Other => &[],
        }
    }

    fn of(key: &[u8]) -> Self {
        let table = table_of(key).unwrap_or_default();
        let has_table =
            |section: &Self| section.prefixes().iter().any(|name| table.starts_with(name.as_bytes()));
        Self::ALL.into_iter().find(has_table).unwrap_or(Self::Other)
    }

    const fn index(self) -> usize {
        match self {
            Self::Payments => 0,
            Self::Content => 1,
            Self::Records => 2,
            Self::Other => 3,
        }
    }
}

/// The number of commits of a state, and sums over its rows that do not depend on their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) commits: u64,
    /// The total size of all keys and values.
    pub(super) size: u64,
    /// The sum of the checksums of the rows of each section.
    sums: [u64; 4],
}

impl Tally {
    /// The length of the encoded form: six little-endian `u64`.
    pub(super) const LEN: usize = 48;

    pub(super) fn decode(bytes: &[u8]) -> Self {
        let sums = std::array::from_fn(|index| u64_at(bytes, 16 + 8 * index));
        Self { commits: u64_at(bytes, 0), size: u64_at(bytes, 8), sums }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        [self.commits, self.size].iter().chain(&self.sums).flat_map(|number| number.to_le_bytes()).collect()
    }

    /// Accounts for a row whose value changes from `old` to `new`. `None` stands for no row.
    pub(super) fn replace(&mut self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) {
        let size = |value: Option<&[u8]>| value.map_or(0, |value| len_u64(key) + len_u64(value));
        let checksum = |value: Option<&[u8]>| value.map_or(0, |value| row_checksum(key, value));
        self.size = self.size.wrapping_sub(size(old)).wrapping_add(size(new));
        let sum = &mut self.sums[Section::of(key).index()];
        *sum = sum.wrapping_sub(checksum(old)).wrapping_add(checksum(new));
    }

    /// Returns the tally of the same rows with another number of commits.
    pub(super) const fn at(self, commits: u64) -> Self {
        Self { commits, ..self }
    }

    /// Returns the tally of the same rows after the commit that follows the one with the number `commits`.
    pub(super) const fn after(self, commits: u64) -> Self {
        self.at(commits.saturating_add(1))
    }

    pub(super) fn has_same_rows(&self, other: &Self) -> bool {
        self.size == other.size && self.sums == other.sums
    }

    pub(super) const fn sum(&self, section: Section) -> u64 {
        self.sums[section.index()]
    }

    pub(super) const fn has_same_section(&self, other: &Self, section: Section) -> bool {
        self.sum(section) == other.sum(section)
    }
}

/// Returns the checksum of a row. The steps of SplitMix64 keep a sum from hiding that two rows have swapped their values.
fn row_checksum(key: &[u8], value: &[u8]) -> u64 {
    let joined = (u64::from(crc_fast::crc32_iscsi(key)) << 32) | u64::from(crc_fast::crc32_iscsi(value));
    let mixed = (joined ^ (joined >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::row_key::row_key;

    fn tally(rows: &[(&str, &str, &str)]) -> Tally {
        let mut tally = Tally::default();
        for (table, key, value) in rows {
            tally.replace(&row_key(table, key.as_bytes()), None, Some(value.as_bytes()));
        }
        tally
    }

    #[test]
    fn a_tally_depends_on_the_rows_but_not_on_their_order() {
        let rows = tally(&[("t", "a", "1"), ("t", "b", "2")]);
        assert_eq!(rows, tally(&[("t", "b", "2"), ("t", "a", "1")]));
        assert!(!rows.has_same_rows(&tally(&[("t", "a", "2"), ("t", "b", "1")])));
        assert_eq!(Tally::decode(&rows.encode()), rows);
    }

    #[test]
    fn a_lost_row_changes_only_its_section() {
        let rows = [
            ("wallet-lanes/x", "a", "1"),
            ("store/ref", "b", "2"),
            ("records", "c", ""),
            ("history", "", ""),
        ];
        for (lost, section) in Section::ALL.into_iter().enumerate() {
            let rest = tally(&[&rows[..lost], &rows[lost + 1..]].concat());
            let changed =
                Section::ALL.into_iter().filter(|found| !rest.has_same_section(&tally(&rows), *found));
            assert_eq!(Vec::from_iter(changed), [section]);
        }
    }
}
