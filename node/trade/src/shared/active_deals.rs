//! The running deals, in both directions, with their speed and payments.
//!
//! Each deal has a permit, which limits their number.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pop_dag::Cid;
use pop_net::{PeerId, Stream, TransportKind};
use pop_rpc::{Transfer, TransferDirection};
use pop_units::{AttoFil, ByteCount};

use super::peer_limits::RemotePeer;

/// The speed is that of the last one to two of these periods, and of the time since then.
const PERIOD: Duration = Duration::from_secs(2);

/// A table of the running deals, which `pop transfers` shows.
#[derive(Debug, Default)]
pub(crate) struct ActiveDeals(Mutex<DealList>);

/// The running deals, in the order of their start.
#[derive(Debug, Default)]
struct DealList {
    next: u64,
    running: BTreeMap<u64, Arc<DealMeter>>,
}

/// What a running deal transfers: the root, the direction, and the peer on the other side.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DealLabel {
    pub(crate) root: Cid,
    pub(crate) peer: PeerId,
    pub(crate) transport: Option<TransportKind>,
    pub(crate) direction: TransferDirection,
    /// The expected number of bytes, if it is known.
    pub(crate) total: Option<ByteCount>,
}

impl DealLabel {
    /// Returns the label of a deal in which this node receives content from `peer` on `stream`.
    pub(crate) fn receive(root: Cid, peer: PeerId, stream: &Stream, total: Option<ByteCount>) -> Self {
        Self { root, peer, transport: stream.transport(), direction: TransferDirection::Receive, total }
    }

    /// Returns the label of a deal in which this node sends content to `peer`.
    pub(crate) fn send(root: Cid, peer: &RemotePeer, total: Option<ByteCount>) -> Self {
        Self { root, peer: peer.id, transport: peer.transport, direction: TransferDirection::Send, total }
    }
}

/// A guard for the entry of a running deal in the table. Dropping it removes it.
#[derive(Debug)]
pub(crate) struct ActiveDeal {
    table: Arc<ActiveDeals>,
    id: u64,
    meter: Arc<DealMeter>,
}

/// The counters of a deal's transferred bytes and payments. Only the task of the deal changes them.
#[derive(Debug)]
struct DealMeter {
    label: DealLabel,
    progress: Mutex<DealProgress>,
}

/// The bytes and payments of a deal, and its bytes at the start of the last two periods, from which its speed is computed.
#[derive(Clone, Copy, Debug)]
struct DealProgress {
    bytes: ByteCount,
    paid: AttoFil,
    earlier: (Instant, ByteCount),
    latest: (Instant, ByteCount),
}

impl DealList {
    /// Returns the deals for a root in one direction.
    fn of(&self, root: &Cid, direction: TransferDirection) -> impl Iterator<Item = &Arc<DealMeter>> {
        self.running
            .values()
            .filter(move |meter| meter.label.root == *root && meter.label.direction == direction)
    }
}

impl ActiveDeals {
    /// Adds a deal that begins now to the table.
    pub(crate) fn begin(self: &Arc<Self>, label: DealLabel, now: Instant) -> ActiveDeal {
        let (bytes, paid) = Default::default();
        let progress = Mutex::new(DealProgress { bytes, paid, earlier: (now, bytes), latest: (now, bytes) });
        let (meter, mut deals) = (Arc::new(DealMeter { label, progress }), self.0.lock());
        let id = deals.next;
        deals.next = id.saturating_add(1);
        deals.running.insert(id, Arc::clone(&meter));
        ActiveDeal { table: Arc::clone(self), id, meter }
    }

    /// Returns all running deals for the user, oldest first.
    pub(crate) fn list(&self, now: Instant) -> Vec<Transfer> {
        self.0.lock().running.values().map(|meter| meter.to_transfer(now)).collect()
    }

    /// Returns the peers from which this node is receiving content of `root`, and the total of what it has paid them for these
    /// deals.
    pub(crate) fn providers_of(&self, root: &Cid) -> (Vec<String>, AttoFil) {
        let deals = self.0.lock();
        let (mut peers, mut paid) = (Vec::new(), AttoFil::ZERO);
        for meter in deals.of(root, TransferDirection::Receive) {
            let peer = meter.label.peer.to_string();
            if !peers.contains(&peer) {
                peers.push(peer);
            }
            paid = paid.checked_add(meter.progress.lock().paid).unwrap_or(paid);
        }
        (peers, paid)
    }

    /// Returns the number of bytes of `root` that the running deals have sent to `peer`.
    pub(crate) fn sent_to(&self, peer: &PeerId, root: &Cid) -> ByteCount {
        let deals = self.0.lock();
        let sending = deals.of(root, TransferDirection::Send).filter(|meter| meter.label.peer == *peer);
        sending.map(|meter| meter.progress.lock().bytes).fold(ByteCount::ZERO, ByteCount::saturating_add)
    }
}

impl ActiveDeal {
    /// Returns what the deal transfers.
    pub(crate) fn label(&self) -> &DealLabel {
        &self.meter.label
    }

    /// Counts bytes that the deal has transferred.
    pub(crate) fn add(&self, size: ByteCount, now: Instant) {
        let mut progress = self.meter.progress.lock();
        progress.bytes = progress.bytes.saturating_add(size);
        if now >= progress.latest.0 + PERIOD {
            (progress.earlier, progress.latest) = (progress.latest, (now, progress.bytes));
        }
    }

    /// Records the total of all payments of the deal.
    pub(crate) fn set_paid(&self, paid: AttoFil) {
        self.meter.progress.lock().paid = paid;
    }
}

impl Drop for ActiveDeal {
    fn drop(&mut self) {
        self.table.0.lock().running.remove(&self.id);
    }
}

impl DealMeter {
    /// Converts the state of the deal to its API type.
    fn to_transfer(&self, now: Instant) -> Transfer {
        let DealLabel { root, peer, transport, direction, total } = self.label;
        let DealProgress { bytes: done, paid, earlier: (since, before), .. } = *self.progress.lock();
        let millis = u64::try_from(now.saturating_duration_since(since).as_millis()).unwrap_or(u64::MAX);
        let rate = done.saturating_sub(before).get().saturating_mul(1000) / millis.max(1);
        Transfer {
            root: root.into(),
            peer_id: peer.to_string(),
            direction,
            transport: transport.map(|transport| transport.as_str().to_owned()),
            done,
            total,
            rate: ByteCount::new(rate),
            remaining_s: total
                .filter(|_| rate > 0)
                .map(|total| total.saturating_sub(done).get().div_ceil(rate)),
            paid_atto: paid,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn label(total: Option<ByteCount>) -> DealLabel {
        DealLabel {
            root: Cid::default(),
            peer: PeerId::random(),
            transport: Some(TransportKind::Quic),
            direction: TransferDirection::Receive,
            total,
        }
    }

    #[test]
    fn the_rate_is_that_of_the_last_seconds_and_falls_when_nothing_arrives() {
        let (table, start) = (Arc::<ActiveDeals>::default(), Instant::now());
        let deal = table.begin(label(Some(ByteCount::new(100_000))), start);
        let second = |seconds| start + Duration::from_secs(seconds);
        let state = |now| {
            let listed = table.list(now);
            (listed[0].rate.get(), listed[0].remaining_s)
        };
        assert_eq!(state(start), (0, None));
        for at in 1..=10 {
            deal.add(ByteCount::new(1000), second(at));
        }
        assert_eq!(state(second(10)), (1000, Some(90)));
        for at in 11..=20 {
            deal.add(ByteCount::new(4000), second(at));
        }
        assert_eq!(state(second(20)), (4000, Some(13)));
        assert_eq!(state(second(22)), (2000, Some(25)), "a pause");
        assert_eq!(table.list(second(20))[0].done.get(), 50_000);
    }

    #[test]
    fn an_ended_deal_is_not_listed() {
        let (table, now) = (Arc::<ActiveDeals>::default(), Instant::now());
        let [first, second] = [1, 2].map(|_| table.begin(label(None), now));
        first.set_paid(AttoFil::new(3));
        second.set_paid(AttoFil::new(4));
        let sent = DealLabel { direction: TransferDirection::Send, ..label(None) };
        let sending = table.begin(sent, now);
        sending.add(ByteCount::new(5), now);
        assert_eq!(table.sent_to(&sent.peer, &sent.root), ByteCount::new(5));
        assert_eq!(table.sent_to(&first.meter.label.peer, &sent.root), ByteCount::ZERO);
        drop(sending);
        assert_eq!(table.sent_to(&sent.peer, &sent.root), ByteCount::ZERO);
        let (peers, paid) = table.providers_of(&Cid::default());
        assert_eq!((peers.len(), paid), (2, AttoFil::new(7)));
        drop(first);
        let listed = table.list(now);
        assert_eq!(listed.len(), 1);
        assert_eq!((listed[0].paid_atto, listed[0].transport.as_deref()), (AttoFil::new(4), Some("quic")));
    }
}
