//! The state machine of the node that is paid.

use std::collections::BTreeSet;

use pop_ilp::Timestamp;
use pop_ilp::reconciliation::{
    FulfilledPacket, MAX_PACKETS, PacketSummary, ReconciledTime, ReconciliationRequest,
    ReconciliationResponse,
};

/// The largest number of differences that are corrected at once. More of them are found by the next
/// comparison.
const MAX_DIFFERENCES: usize = 10_000;
/// The largest number of requests for one comparison. Without a limit, the other node could go on forever.
const MAX_REQUESTS: u32 = 10_000;

/// A range of sorted packets. The end does not belong to it.
pub(super) type PacketRange = (FulfilledPacket, FulfilledPacket);

/// All packets.
pub(super) const ALL: PacketRange = (FulfilledPacket::FIRST, FulfilledPacket::LAST);

/// The state of comparing fulfilled packets with another node. It finds the differences with few messages.
#[derive(Debug)]
pub(super) struct Comparison {
    time: ReconciledTime,
    /// The packets that this node knows, sorted.
    packets: Vec<FulfilledPacket>,
    /// Ranges that differ.
    ranges: Vec<PacketRange>,
    /// Packets that only the other node knows.
    found: Vec<FulfilledPacket>,
    /// Packets that only this node knows, and that it has not claimed yet.
    unclaimed: Vec<FulfilledPacket>,
    /// Packets that the other node does not pay.
    refused: Vec<FulfilledPacket>,
    sent: SentRequest,
    requests: u32,
}

/// The reconciliation request whose response has not arrived yet.
#[derive(Debug)]
enum SentRequest {
    Compare(PacketRange),
    Claim(Vec<FulfilledPacket>),
}

/// What the node has to do next to compare its fulfilled packets.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ComparisonStep {
    /// Send a request, and call [`Comparison::on_response`] with the response.
    Send(ReconciliationRequest),
    /// Add these packets, which only the other node knows, and call [`Comparison::claim`]. The list is
    /// sorted.
    Add(Vec<FulfilledPacket>),
    /// Remove these packets, which the other node does not pay, and compare the books again. The list is
    /// sorted.
    Remove(Vec<FulfilledPacket>),
    /// Both nodes know the same packets.
    Complete(ReconciledTime, PacketSummary),
    /// The other node has completed the packets until this time, and did not compare later ones.
    CompletedBefore(Timestamp),
    /// The packets can still change.
    TooEarly,
    /// The other node cannot decide about the claims yet.
    NotReady,
}

impl Comparison {
    /// Creates the comparison of sorted packets.
    pub(super) const fn new(time: ReconciledTime, packets: Vec<FulfilledPacket>) -> Self {
        Self {
            time,
            packets,
            ranges: Vec::new(),
            found: Vec::new(),
            unclaimed: Vec::new(),
            refused: Vec::new(),
            sent: SentRequest::Compare(ALL),
            requests: 0,
        }
    }

    /// Returns the first request to the other node.
    pub(super) fn start(&mut self) -> ReconciliationRequest {
        self.compare(ALL)
    }

    /// Handles the other node's response to the last request. Returns `None` if the other node must not send it.
    pub(super) fn on_response(&mut self, response: ReconciliationResponse) -> Option<ComparisonStep> {
        match (&self.sent, response) {
            (_, ReconciliationResponse::TooEarly) => return Some(ComparisonStep::TooEarly),
            (SentRequest::Claim(_), ReconciliationResponse::NotReady) => {
                return Some(ComparisonStep::NotReady);
            }
            (_, ReconciliationResponse::Completed(until)) => {
                return Some(ComparisonStep::CompletedBefore(until));
            }
            (SentRequest::Compare(ALL), ReconciliationResponse::Same) => {
                return Some(ComparisonStep::Complete(self.time, PacketSummary::new(&self.packets)));
            }
            (SentRequest::Compare(_), ReconciliationResponse::Same) => {}
            (SentRequest::Compare(range), ReconciliationResponse::Packets(theirs)) => {
                let is_inside = |packet: &FulfilledPacket| (range.0..range.1).contains(packet);
                if !theirs.iter().all(is_inside) {
                    return None;
                }
                let theirs: BTreeSet<_> = theirs.into_iter().collect();
                let ours: BTreeSet<_> = slice(&self.packets, *range).iter().copied().collect();
                self.found.extend(theirs.difference(&ours));
                self.unclaimed.extend(ours.difference(&theirs));
            }
            (SentRequest::Compare(range), ReconciliationResponse::Parts { middle, first, second }) => {
                let (start, end) = *range;
                if middle <= start || middle >= end {
                    return None;
                }
                for (part, summary) in [((middle, end), second), ((start, middle), first)] {
                    if PacketSummary::new(slice(&self.packets, part)) != summary {
                        self.ranges.push(part);
                    }
                }
            }
            (SentRequest::Claim(packets), ReconciliationResponse::Decisions(decisions)) => {
                if decisions.len() != packets.len() {
                    return None;
                }
                let refused = packets.iter().zip(decisions).filter(|(_, is_paid)| !is_paid);
                self.refused.extend(refused.map(|(packet, _)| *packet));
            }
            _ => return None,
        }
        self.requests += 1;
        if self.requests > MAX_REQUESTS {
            return None;
        }
        Some(if matches!(self.sent, SentRequest::Claim(_)) { self.claim() } else { self.next_range() })
    }

    /// Returns the latest expiry of the packets if all of them were compared.
    pub(super) fn compared(&self) -> Option<Timestamp> {
        self.ranges.is_empty().then_some(self.time.until)
    }

    /// Returns the step that asks the other node to pay for the next packets that only this node knows.
    pub(super) fn claim(&mut self) -> ComparisonStep {
        if self.unclaimed.is_empty() {
            self.refused.sort_unstable();
            return ComparisonStep::Remove(std::mem::take(&mut self.refused));
        }
        let rest = self.unclaimed.split_off(self.unclaimed.len().min(MAX_PACKETS));
        let packets = std::mem::replace(&mut self.unclaimed, rest);
        self.sent = SentRequest::Claim(packets.clone());
        ComparisonStep::Send(ReconciliationRequest::Claim { time: self.time, packets })
    }

    /// Returns the step that compares the next range, or that records the differences if there are none left.
    fn next_range(&mut self) -> ComparisonStep {
        if self.found.len() + self.unclaimed.len() < MAX_DIFFERENCES
            && let Some(range) = self.ranges.pop()
        {
            return ComparisonStep::Send(self.compare(range));
        }
        self.found.sort_unstable();
        self.unclaimed.sort_unstable();
        ComparisonStep::Add(std::mem::take(&mut self.found))
    }

    /// Returns the request that compares the packets in a range.
    fn compare(&mut self, range: PacketRange) -> ReconciliationRequest {
        self.sent = SentRequest::Compare(range);
        let summary = PacketSummary::new(slice(&self.packets, range));
        ReconciliationRequest::Compare { time: self.time, start: range.0, end: range.1, summary }
    }
}

/// Returns the packets in a range.
pub(super) fn slice(packets: &[FulfilledPacket], range: PacketRange) -> &[FulfilledPacket] {
    let (start, end) = range;
    let first = packets.partition_point(|packet| *packet < start);
    let last = packets.partition_point(|packet| *packet < end);
    packets.get(first..last).unwrap_or_default()
}
