//! Permits for the deals that this node serves concurrently.
//!
//! Clients wait in a queue, from which the client with the fewest deals gets the next permit. If no permit is left, a waiting
//! client displaces the deal that has been stalled the longest. If none is stalled, it displaces after some time a deal of a
//! client that has more of them, so that a few slow clients cannot keep all permits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pop_units::ByteCount;
use tokio::sync::oneshot;
use tokio::time::{sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::Result;
use crate::shared::RemotePeer;

/// How long a client waits for a permit. Its own timeout is [`SILENCE`](pop_exchange::deal::SILENCE).
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// A deal is stalled if it has sent less than [`PROGRESS`] for this long.
const STALLED: Duration = Duration::from_secs(5);
/// How long a client waits before it displaces a deal that makes progress. Most deals are shorter.
const PATIENCE: Duration = Duration::from_secs(5);
/// The number of bytes that count as progress.
const PROGRESS: ByteCount = ByteCount::new(256 << 10);

/// An error for a client that did not get a permit in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many deals are being served")]
pub(crate) struct TooManyDeals;

/// A pool of permits, which limits how many deals run at the same time.
///
/// Half of them are available to any client. Of the others, a peer gets one only if it has less than a quarter of all
/// permits, and if its network has less than half.
pub(crate) struct DealPool {
    size: usize,
    deals: Mutex<DealTable>,
}

/// The running and the waiting deals of a [`DealPool`], in the order of their requests.
#[derive(Default)]
struct DealTable {
    next: u64,
    running: BTreeMap<u64, RunningDeal>,
    waiting: BTreeMap<u64, WaitingDeal>,
    /// The end of the last deal.
    last_end: Option<Instant>,
}

/// A deal that has a permit, with the progress that decides whether another deal may displace it.
struct RunningDeal {
    peer: RemotePeer,
    last_progress: Instant,
    /// The bytes sent since then.
    sent: ByteCount,
    displaced: CancellationToken,
}

/// A deal that is waiting for a permit, and the channel that sends the permit to its task.
struct WaitingDeal {
    peer: RemotePeer,
    permit: oneshot::Sender<DealPermit>,
}

/// A permit for one deal. Dropping it releases it.
pub(crate) struct DealPermit {
    pool: Arc<DealPool>,
    deal_id: u64,
    displaced: CancellationToken,
}

impl DealPool {
    /// Creates a pool of `size` permits.
    pub(crate) fn new(size: usize) -> Arc<Self> {
        Arc::new(Self { size, deals: Mutex::default() })
    }

    /// Waits for a permit, for at most [`QUEUE_TIMEOUT`]. Cancel safe.
    ///
    /// # Errors
    /// No permit was released in time.
    pub(crate) async fn acquire(self: &Arc<Self>, peer: RemotePeer) -> Result<DealPermit, TooManyDeals> {
        let mut permit = self.enqueue(peer, Instant::now());
        let displace = async {
            let patient_until = Instant::now() + PATIENCE;
            loop {
                let now = Instant::now();
                let mut next = self.preempt_stalled(&peer, now);
                if now < patient_until {
                    next = next.min(patient_until);
                } else {
                    self.preempt_excess(&peer);
                }
                sleep_until(next.into()).await;
            }
        };
        let granted = async {
            tokio::select! {
                biased;
                permit = &mut permit => permit.map_err(|_| TooManyDeals),
                () = displace => Err(TooManyDeals),
            }
        };
        timeout(QUEUE_TIMEOUT, granted).await.map_err(|_| TooManyDeals)?
    }

    /// Returns the number of running deals.
    pub(crate) fn len(&self) -> usize {
        self.deals.lock().running.len()
    }

    /// Returns whether a deal has had a permit at `time` or later.
    pub(super) fn was_used_since(&self, time: Instant) -> bool {
        let deals = self.deals.lock();
        !deals.running.is_empty() || deals.last_end.is_some_and(|end| end >= time)
    }

    /// Adds a client's deal to the queue. The receiver gets the permit.
    fn enqueue(self: &Arc<Self>, peer: RemotePeer, now: Instant) -> oneshot::Receiver<DealPermit> {
        let (permit, receiver) = oneshot::channel();
        {
            let mut deals = self.deals.lock();
            let deal_id = deals.next;
            deals.next = deal_id.saturating_add(1);
            deals.waiting.insert(deal_id, WaitingDeal { peer, permit });
        }
        self.grant_permits(now);
        receiver
    }

    /// Gives free permits to waiting deals.
    fn grant_permits(self: &Arc<Self>, now: Instant) {
        while let Some((deal_id, displaced, waiting)) = self.take_next_waiting(now) {
            let permit = DealPermit { pool: Arc::clone(self), deal_id, displaced };
            // If the client no longer waits, this drops the permit, which releases it.
            let _ = waiting.permit.send(permit);
        }
    }

    /// Moves the next deal from the queue to the running ones, if there is a permit for it.
    fn take_next_waiting(&self, now: Instant) -> Option<(u64, CancellationToken, WaitingDeal)> {
        let mut deals = self.deals.lock();
        deals.waiting.retain(|_, waiting| !waiting.permit.is_closed());
        if deals.running.len() >= self.size {
            return None;
        }
        let shares =
            deals.waiting.iter().map(|(deal_id, waiting)| (deals.permit_counts(&waiting.peer), *deal_id));
        let next = shares.filter(|(share, _)| self.is_below_limit(&deals, *share)).min();
        let deal_id = next.map(|(_, deal_id)| deal_id)?;
        let waiting = deals.waiting.remove(&deal_id)?;
        let displaced = CancellationToken::new();
        let (peer, sent) = (waiting.peer, ByteCount::ZERO);
        deals
            .running
            .insert(deal_id, RunningDeal { peer, last_progress: now, sent, displaced: displaced.clone() });
        Some((deal_id, displaced, waiting))
    }

    /// Returns whether a client that has this share of the permits may get another one.
    fn is_below_limit(&self, deals: &DealTable, share: PermitCounts) -> bool {
        let is_small = share.of_peer < self.peer_limit() && share.of_network < self.network_limit();
        is_small || deals.running.len() < self.size / 2
    }

    /// Returns the number of permits above which a peer gets no more while half of all permits are in use.
    fn peer_limit(&self) -> usize {
        self.size.div_ceil(4)
    }

    /// Returns the number of permits above which the peers of one network get no more while half of all permits are in
    /// use.
    fn network_limit(&self) -> usize {
        self.size.div_ceil(2)
    }

    /// Ends the deal that has made no progress for the longest time, if the waiting `peer` may get its permit. Returns
    /// when to try again.
    pub(crate) fn preempt_stalled(&self, peer: &RemotePeer, now: Instant) -> Instant {
        let deals = self.deals.lock();
        let share = deals.permit_counts(peer);
        let frees_permit = |deal: &RunningDeal| {
            if share.of_peer >= self.peer_limit() {
                deal.peer.id == peer.id
            } else {
                share.of_network < self.network_limit() || deal.peer.is_same_peer_or_network(peer)
            }
        };
        let running = deals.running.values().filter(|deal| !deal.displaced.is_cancelled());
        let oldest = running.filter(|deal| frees_permit(deal)).min_by_key(|deal| deal.last_progress);
        let Some(oldest) = oldest else { return now + STALLED };
        let stalled_at = oldest.last_progress + STALLED;
        if stalled_at > now {
            return stalled_at;
        }
        oldest.displaced.cancel();
        now + STALLED
    }

    /// Ends a deal of the network or the peer that has the most permits, if it has at least two more than the waiting
    /// `peer`. Selects the deal that has made no progress for the longest time. Does nothing while another preempted
    /// deal is ending.
    fn preempt_excess(&self, peer: &RemotePeer) {
        let deals = self.deals.lock();
        if deals.running.values().any(|deal| deal.displaced.is_cancelled()) {
            return;
        }
        let own = deals.permit_counts(peer);
        let shares = deals.running.values().map(|deal| (deals.permit_counts(&deal.peer), deal));
        let excess = shares.filter(|(share, _)| {
            share.of_network >= own.of_network.saturating_add(2)
                || share.of_peer >= own.of_peer.saturating_add(2)
        });
        let largest = excess.max_by_key(|(share, deal)| {
            (share.of_network, share.of_peer, std::cmp::Reverse(deal.last_progress))
        });
        if let Some((_, deal)) = largest {
            deal.displaced.cancel();
        }
    }
}

/// The number of permits that a client has. Clients with fewer permits come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PermitCounts {
    of_peer: usize,
    of_network: usize,
}

impl DealTable {
    /// Returns the number of permits of a peer and its network.
    fn permit_counts(&self, peer: &RemotePeer) -> PermitCounts {
        let count = |is_same: &dyn Fn(&RemotePeer) -> bool| {
            self.running.values().filter(|deal| is_same(&deal.peer)).count()
        };
        PermitCounts {
            of_peer: count(&|other| other.id == peer.id),
            of_network: count(&|other| other.is_same_peer_or_network(peer)),
        }
    }
}

impl DealPermit {
    /// Records that the deal has sent bytes, so that it does not count as stalled.
    pub(super) fn record_sent(&self, size: ByteCount, now: Instant) {
        if let Some(deal) = self.pool.deals.lock().running.get_mut(&self.deal_id) {
            deal.sent = deal.sent.saturating_add(size);
            if deal.sent >= PROGRESS {
                (deal.sent, deal.last_progress) = (ByteCount::ZERO, now);
            }
        }
    }

    /// Records that the deal waits for this node and not for its client, so that it does not count as stalled.
    pub(super) fn on_blocks_awaited(&self, now: Instant) {
        if let Some(deal) = self.pool.deals.lock().running.get_mut(&self.deal_id) {
            deal.last_progress = now;
        }
    }

    /// Waits until the deal must end, because another client needs its permit. Cancel safe.
    pub(super) async fn displaced(&self) {
        self.displaced.cancelled().await;
    }
}

impl Drop for DealPermit {
    fn drop(&mut self) {
        let now = Instant::now();
        {
            let mut deals = self.pool.deals.lock();
            deals.running.remove(&self.deal_id);
            deals.last_end = Some(now);
        }
        self.pool.grant_permits(now);
    }
}

#[cfg(test)]
mod tests {
    use pop_net::PeerId;
    use tokio::task::JoinSet;
    use tokio::time::interval;

    use super::*;

    fn peer(network: u8) -> RemotePeer {
        RemotePeer { id: PeerId::random(), network: Some([192, 0, 2, network].into()), transport: None }
    }

    /// Requests `count` permits, and returns those that are available.
    fn request(pool: &Arc<DealPool>, peer: RemotePeer, count: usize) -> Vec<DealPermit> {
        let now = Instant::now();
        (0..count).filter_map(|_| pool.enqueue(peer, now).try_recv().ok()).collect()
    }

    #[test]
    fn a_single_client_gets_half_of_the_permits() {
        let pool = DealPool::new(8);
        let all = request(&pool, peer(1), 10);
        assert_eq!((all.len(), pool.len()), (4, 4));
        drop(all);
        assert_eq!(pool.len(), 0);
    }

    #[test]
    fn peers_of_one_network_cannot_get_all_permits() {
        let pool = DealPool::new(8);
        let permits: Vec<_> = (0..10).flat_map(|_| request(&pool, peer(1), 2)).collect();
        assert_eq!(permits.len(), 4);
        assert_eq!(request(&pool, peer(2), 10).len(), 2);
    }

    #[test]
    fn the_client_with_the_fewest_deals_is_next() {
        let (pool, now) = (DealPool::new(4), Instant::now());
        let (busy, other) = (peer(1), peer(2));
        let mut permits = request(&pool, busy, 1);
        permits.extend((3..6).flat_map(|network| request(&pool, peer(network), 1)));
        let mut second = pool.enqueue(busy, now);
        let mut first = pool.enqueue(other, now);
        permits.truncate(3);
        assert!(second.try_recv().is_err());
        assert!(first.try_recv().is_ok());
    }

    #[test]
    fn a_waiting_client_displaces_the_deal_that_has_been_stalled_longest() {
        let (pool, start) = (DealPool::new(2), Instant::now());
        let [slow, fast] = [1, 2].map(|network| pool.enqueue(peer(network), start).try_recv().unwrap());
        let newcomer = peer(3);
        let mut waiting = pool.enqueue(newcomer, start);
        assert!(waiting.try_recv().is_err());
        let later = start + STALLED;
        fast.record_sent(PROGRESS, later);
        slow.record_sent(ByteCount::new(PROGRESS.get() - 1), later);
        assert_eq!(pool.preempt_stalled(&newcomer, start), start + STALLED);
        assert!(!slow.displaced.is_cancelled());
        pool.preempt_stalled(&newcomer, later);
        assert_eq!([&slow, &fast].map(|permit| permit.displaced.is_cancelled()), [true, false]);
        drop(slow);
        assert!(waiting.try_recv().is_ok());
    }

    #[test]
    fn a_few_slow_clients_cannot_keep_all_permits() {
        let (pool, start) = (DealPool::new(8), Instant::now());
        let mut permits: Vec<_> = (1..5).flat_map(|network| request(&pool, peer(network), 2)).collect();
        assert_eq!(permits.len(), 8);
        // All are slow, but none is stalled. The last one was the first without progress.
        for permit in &permits[..7] {
            permit.record_sent(PROGRESS, start + STALLED);
        }
        for network in 5..9 {
            let newcomer = peer(network);
            let mut waiting = pool.enqueue(newcomer, start);
            pool.preempt_excess(&newcomer);
            pool.preempt_excess(&newcomer);
            let displaced: Vec<usize> =
                (0..permits.len()).filter(|at| permits[*at].displaced.is_cancelled()).collect();
            assert_eq!(displaced.len(), 1, "one permit is enough");
            if network == 5 {
                assert_eq!(displaced, [7]);
            }
            permits.remove(displaced[0]);
            permits.push(waiting.try_recv().unwrap());
        }
        // Now each of the eight clients has one deal.
        pool.preempt_excess(&peer(9));
        assert!(permits.iter().all(|permit| !permit.displaced.is_cancelled()));
    }

    #[tokio::test]
    async fn a_new_client_gets_a_permit_although_all_deals_make_progress() {
        let pool = DealPool::new(8);
        let mut deals = JoinSet::new();
        for permit in (1..5).flat_map(|network| request(&pool, peer(network), 2)) {
            deals.spawn(async move {
                let mut ticks = interval(STALLED / 5);
                loop {
                    tokio::select! {
                        () = permit.displaced() => return,
                        _ = ticks.tick() => permit.record_sent(PROGRESS, Instant::now()),
                    }
                }
            });
        }
        assert_eq!(pool.len(), 8);
        // Takes as long as the patience of a client.
        pool.acquire(peer(5)).await.unwrap();
    }

    #[test]
    fn a_client_at_its_limit_displaces_only_its_own_deals() {
        let (pool, start) = (DealPool::new(4), Instant::now());
        let honest: Vec<_> = (2..5).flat_map(|network| request(&pool, peer(network), 1)).collect();
        let greedy = peer(1);
        let own = request(&pool, greedy, 1);
        pool.preempt_stalled(&greedy, start + 2 * STALLED);
        assert!(own[0].displaced.is_cancelled());
        assert!(honest.iter().all(|permit| !permit.displaced.is_cancelled()));
    }
}
