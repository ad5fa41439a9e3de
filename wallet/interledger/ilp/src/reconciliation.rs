//! The protocol with which two neighbours compare the packets that one of them has to pay for.
//!
//! It is not part of Interledger: only nodes of this project use it. The node that is paid sends the
//! requests, so a pair of nodes runs the protocol once in each direction.
//!
//! Both nodes sort the fulfilled packets by expiry, fulfillment and amount. If the [`PacketSummary`] of a
//! range differs, the range is divided until it is small enough to compare single packets.

use std::cmp::Ordering;

use aws_lc_rs::digest::{Context, SHA256};

use crate::amount::Amount;
use crate::condition::Fulfillment;
use crate::field_error::{FieldError, Problem};
use crate::oer::{Reader, Writer};
use crate::timestamp::Timestamp;

/// The destination of the requests, which are [`peer_request`](crate::peer_request)s.
pub const RECONCILIATION_DESTINATION: &str = "peer.pop.reconcile";
/// The destination of requests to compare the packets for which the other node is paid. They have no data, and the response
/// is a [`ReconciliationReport`].
pub const COMPARISON_DESTINATION: &str = "peer.pop.please-reconcile";
/// The largest number of packets in a message, so that it fits into an ILP packet.
pub const MAX_PACKETS: usize = 500;

/// A fulfilled packet, as two neighbours record it to compare their books.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FulfilledPacket {
    /// The expiry that the packet had between the two nodes, in milliseconds after the Unix epoch.
    pub expires_at_ms: u64,
    /// The fulfillment.
    pub fulfillment: Fulfillment,
    /// The amount that the packet had between the two nodes.
    pub amount: Amount,
    /// Distinguishes packets that are otherwise equal: 0 for the first one, 1 for the second one.
    pub copy: u32,
}

impl FulfilledPacket {
    /// A packet before all others.
    pub const FIRST: Self = Self::limit(u64::MIN);
    /// A packet after all others.
    pub const LAST: Self = Self::limit(u64::MAX);

    /// Returns the first possible packet with this expiry, which limits a range of sorted packets.
    const fn limit(expires_at_ms: u64) -> Self {
        Self { expires_at_ms, fulfillment: Fulfillment::new([0; 32]), amount: Amount::ZERO, copy: 0 }
    }

    /// Writes the fields of the packet's record.
    fn write(&self, writer: &mut Writer) {
        writer
            .bytes(&self.expires_at_ms.to_be_bytes())
            .bytes(self.fulfillment.as_bytes())
            .bytes(&self.amount.get().to_be_bytes())
            .bytes(&self.copy.to_be_bytes());
    }

    /// Reads the fields of a packet's record.
    fn read(reader: &mut Reader<'_>) -> Result<Self, FieldError> {
        Ok(Self {
            expires_at_ms: reader.u64("expiry")?,
            fulfillment: Fulfillment::new(reader.array("fulfillment")?),
            amount: Amount::new(reader.u64("amount")?),
            copy: reader.u32("copy")?,
        })
    }
}

/// The number, the total amount and a digest of all fulfilled packets in a range, which two neighbours compare.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PacketSummary {
    /// The number of packets.
    pub count: u64,
    /// The sum of their amounts.
    pub sum: u128,
    /// The SHA-256 digest of the sorted packets, or zeros if there are none.
    pub digest: [u8; 32],
}

impl PacketSummary {
    /// Returns the summary of sorted packets.
    pub fn new(packets: &[FulfilledPacket]) -> Self {
        if packets.is_empty() {
            return Self::default();
        }
        let (mut digest, mut sum) = (Context::new(&SHA256), 0_u128);
        for packet in packets {
            // 2^64 packets of 2^64 units fit.
            sum = sum.saturating_add(packet.amount.get().into());
            let mut writer = Writer::with_capacity(52);
            packet.write(&mut writer);
            digest.update(&writer.into_bytes());
        }
        let mut summary = Self { count: 0, sum, digest: [0; 32] };
        summary.count = u64::try_from(packets.len()).unwrap_or(u64::MAX);
        summary.digest.copy_from_slice(digest.finish().as_ref());
        summary
    }

    /// Writes the fields of the summary.
    fn write(&self, writer: &mut Writer) {
        writer.bytes(&self.count.to_be_bytes()).bytes(&self.sum.to_be_bytes()).bytes(&self.digest);
    }

    /// Reads the fields of a summary.
    fn read(reader: &mut Reader<'_>) -> Result<Self, FieldError> {
        Ok(Self {
            count: reader.u64("count")?,
            sum: u128::from_be_bytes(reader.array("sum")?),
            digest: reader.array("digest")?,
        })
    }
}

/// The period whose packets are compared. It begins where the last reconciliation has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReconciledTime {
    /// Packets that expired at this time or earlier have already been compared.
    pub after: Timestamp,
    /// The last expiry of the packets that are compared now.
    pub until: Timestamp,
}

/// A request to compare fulfilled packets, from the node that is paid to the one that pays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReconciliationRequest {
    /// Compares the packets in a range. If the range contains all packets and the summary is correct, both
    /// nodes consider them complete.
    Compare {
        /// The time.
        time: ReconciledTime,
        /// The first packet of the range.
        start: FulfilledPacket,
        /// The end of the range, which does not belong to it.
        end: FulfilledPacket,
        /// The summary of the packets that the requesting node knows.
        summary: PacketSummary,
    },
    /// Demands the money for packets that the other node does not know.
    Claim {
        /// The time.
        time: ReconciledTime,
        /// The packets, at most [`MAX_PACKETS`].
        packets: Vec<FulfilledPacket>,
    },
}

/// The response to a [`ReconciliationRequest`], from the node that pays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReconciliationResponse {
    /// Both nodes know the same packets.
    Same,
    /// The packets that the responding node knows in the range, at most [`MAX_PACKETS`].
    Packets(Vec<FulfilledPacket>),
    /// The summaries of both parts of a large range.
    Parts {
        /// The first packet of the second part.
        middle: FulfilledPacket,
        /// The summary of the packets before `middle`.
        first: PacketSummary,
        /// The summary of the other packets.
        second: PacketSummary,
    },
    /// For each claimed packet, whether the responding node pays for it.
    Decisions(Vec<bool>),
    /// The responding node has already completed the packets until this time. The response to an earlier
    /// request was lost.
    Completed(Timestamp),
    /// Some of the packets can still be in progress.
    TooEarly,
    /// The responding node has lost packets, and cannot refuse claims until it has compared those for which
    /// it is paid itself.
    NotReady,
}

/// The result of a comparison that another node has asked for, with the amounts in the unit of the account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReconciliationReport {
    /// The sum of the packets that were missing in the books of the responding node.
    pub found: u128,
    /// The sum of the packets for which the responding node is not paid.
    pub disputed: u128,
    /// Whether all packets agree.
    pub is_complete: bool,
    /// Whether some packets were not compared, because one of the nodes has lost a completed comparison.
    pub has_skipped: bool,
}

impl ReconciliationReport {
    /// Encodes the report.
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new();
        writer.bytes(&self.found.to_be_bytes()).bytes(&self.disputed.to_be_bytes());
        writer.bytes(&[self.is_complete.into(), self.has_skipped.into()]);
        writer.into_bytes()
    }

    /// Decodes a report.
    ///
    /// # Errors
    /// A field is invalid or missing.
    pub fn decode(data: &[u8]) -> Result<Self, FieldError> {
        let mut reader = Reader::new(data);
        Ok(Self {
            found: u128::from_be_bytes(reader.array("found amount")?),
            disputed: u128::from_be_bytes(reader.array("disputed amount")?),
            is_complete: read_flag(reader.u8("completeness")?, "completeness")?,
            has_skipped: read_flag(reader.u8("skipped packets")?, "skipped packets")?,
        })
    }
}

impl ReconciliationRequest {
    /// Encodes the reconciliation request.
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new();
        let (kind, time) = match self {
            Self::Compare { time, .. } => (0, time),
            Self::Claim { time, .. } => (1, time),
        };
        writer.bytes(&[kind]);
        write_time(&mut writer, time.after);
        write_time(&mut writer, time.until);
        match self {
            Self::Compare { start, end, summary, .. } => {
                start.write(&mut writer);
                end.write(&mut writer);
                summary.write(&mut writer);
            }
            Self::Claim { packets, .. } => write_packets(&mut writer, packets),
        }
        writer.into_bytes()
    }

    /// Decodes a reconciliation request.
    ///
    /// # Errors
    /// A field is invalid or missing.
    pub fn decode(data: &[u8]) -> Result<Self, FieldError> {
        let mut reader = Reader::new(data);
        let kind = reader.u8("request type")?;
        let time = ReconciledTime { after: read_time(&mut reader)?, until: read_time(&mut reader)? };
        match kind {
            0 => Ok(Self::Compare {
                time,
                start: FulfilledPacket::read(&mut reader)?,
                end: FulfilledPacket::read(&mut reader)?,
                summary: PacketSummary::read(&mut reader)?,
            }),
            1 => Ok(Self::Claim { time, packets: read_packets(&mut reader)? }),
            other => Err(Problem::Unknown(other).in_field("request type")),
        }
    }
}

impl ReconciliationResponse {
    /// Encodes the reconciliation response.
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new();
        match self {
            Self::Same => {
                writer.bytes(&[0]);
            }
            Self::Packets(packets) => write_packets(writer.bytes(&[1]), packets),
            Self::Parts { middle, first, second } => {
                middle.write(writer.bytes(&[2]));
                first.write(&mut writer);
                second.write(&mut writer);
            }
            Self::Decisions(decisions) => {
                let decisions: Vec<u8> = decisions.iter().copied().map(u8::from).collect();
                writer.bytes(&[3]).octets(&decisions);
            }
            Self::Completed(until) => write_time(writer.bytes(&[4]), *until),
            Self::TooEarly => {
                writer.bytes(&[5]);
            }
            Self::NotReady => {
                writer.bytes(&[6]);
            }
        }
        writer.into_bytes()
    }

    /// Decodes a reconciliation response.
    ///
    /// # Errors
    /// A field is invalid or missing.
    pub fn decode(data: &[u8]) -> Result<Self, FieldError> {
        let mut reader = Reader::new(data);
        match reader.u8("response type")? {
            0 => Ok(Self::Same),
            1 => Ok(Self::Packets(read_packets(&mut reader)?)),
            2 => Ok(Self::Parts {
                middle: FulfilledPacket::read(&mut reader)?,
                first: PacketSummary::read(&mut reader)?,
                second: PacketSummary::read(&mut reader)?,
            }),
            3 => {
                let decisions = reader.octets_up_to("decisions", MAX_PACKETS)?.iter();
                let decisions = decisions.map(|decision| read_flag(*decision, "decisions"));
                decisions.collect::<Result<_, _>>().map(Self::Decisions)
            }
            4 => read_time(&mut reader).map(Self::Completed),
            5 => Ok(Self::TooEarly),
            6 => Ok(Self::NotReady),
            other => Err(Problem::Unknown(other).in_field("response type")),
        }
    }
}

/// Reads a flag, which is 0 or 1.
pub(crate) fn read_flag(byte: u8, field: &'static str) -> Result<bool, FieldError> {
    match byte {
        0 => Ok(false),
        1 => Ok(true),
        other => Err(Problem::Unknown(other).in_field(field)),
    }
}

/// Writes a time as milliseconds after the Unix epoch.
fn write_time(writer: &mut Writer, time: Timestamp) {
    writer.bytes(&time.unix_ms().to_be_bytes());
}

/// Reads a time in milliseconds after the Unix epoch.
fn read_time(reader: &mut Reader<'_>) -> Result<Timestamp, FieldError> {
    reader.u64("time").map(Timestamp::from_unix_ms)
}

/// Writes a list of fulfilled packets.
fn write_packets(writer: &mut Writer, packets: &[FulfilledPacket]) {
    writer.count(packets.len());
    packets.iter().for_each(|packet| packet.write(writer));
}

/// Reads a list of fulfilled packets, which must be sorted.
fn read_packets(reader: &mut Reader<'_>) -> Result<Vec<FulfilledPacket>, FieldError> {
    let count = usize::try_from(reader.integer("number of packets")?).unwrap_or(usize::MAX);
    if count > MAX_PACKETS {
        return Err(Problem::TooLong { maximum: MAX_PACKETS }.in_field("packets"));
    }
    let packets: Vec<_> = (0..count).map(|_| FulfilledPacket::read(reader)).collect::<Result<_, _>>()?;
    let is_sorted = packets.is_sorted_by(|a, b| a.cmp(b) == Ordering::Less);
    is_sorted.then_some(packets).ok_or(Problem::Fixed.in_field("order of packets"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn packet() -> impl Strategy<Value = FulfilledPacket> {
        (any::<u64>(), any::<[u8; 32]>(), any::<u64>(), any::<u32>()).prop_map(
            |(expires_at_ms, fulfillment, amount, copy)| FulfilledPacket {
                expires_at_ms,
                fulfillment: Fulfillment::new(fulfillment),
                amount: Amount::new(amount),
                copy,
            },
        )
    }

    fn packets() -> impl Strategy<Value = Vec<FulfilledPacket>> {
        proptest::collection::btree_set(packet(), 0..20).prop_map(|packets| packets.into_iter().collect())
    }

    proptest! {
        #[test]
        fn messages_round_trip(packets in packets(), middle in packet(), ms in 0_u64..1 << 40, decisions: Vec<bool>) {
            let time = Timestamp::from_unix_ms(ms);
            let span = ReconciledTime { after: time, until: time.saturating_add(std::time::Duration::from_secs(1)) };
            let summary = PacketSummary::new(&packets);
            let requests = [
                ReconciliationRequest::Compare { time: span, start: FulfilledPacket::FIRST, end: middle, summary },
                ReconciliationRequest::Claim { time: span, packets: packets.clone() },
            ];
            for request in requests {
                prop_assert_eq!(ReconciliationRequest::decode(&request.encode()), Ok(request));
            }
            let responses = [
                ReconciliationResponse::Same,
                ReconciliationResponse::Packets(packets),
                ReconciliationResponse::Parts { middle, first: summary, second: PacketSummary::default() },
                ReconciliationResponse::Decisions(decisions),
                ReconciliationResponse::Completed(time),
                ReconciliationResponse::TooEarly,
                ReconciliationResponse::NotReady,
            ];
            for response in responses {
                prop_assert_eq!(ReconciliationResponse::decode(&response.encode()), Ok(response));
            }
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(data: Vec<u8>) {
            drop(ReconciliationRequest::decode(&data));
            drop(ReconciliationResponse::decode(&data));
            drop(ReconciliationReport::decode(&data));
        }

        #[test]
        fn reports_round_trip(found: u128, disputed: u128, is_complete: bool, has_skipped: bool) {
            let report = ReconciliationReport { found, disputed, is_complete, has_skipped };
            prop_assert_eq!(ReconciliationReport::decode(&report.encode()), Ok(report));
        }
    }

    #[test]
    fn longest_message_fits_into_a_packet() {
        let packets = (0..500).map(|copy| FulfilledPacket { copy, ..FulfilledPacket::LAST }).collect();
        let response = ReconciliationResponse::Packets(packets);
        assert!(response.encode().len() <= crate::MAX_DATA);
        assert_eq!(ReconciliationResponse::decode(&response.encode()), Ok(response));
    }
}
