//! Priority for the connections of peers with which this node has deals. Meanwhile, all other connections together use only
//! a part of one processor, except for those that need little.
//!
//! A peer decides how much work its connection is: each message is decrypted, and those of gossip are signed. Without a limit,
//! a few peers that send as much as they can would slow down the deals of all others. For QUIC, this does not include
//! decryption, which has tasks of its own.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use libp2p::PeerId;
use pop_task::limiter::Pacer;
use tokio::task::futures::TaskLocalFuture;
use tokio::time::{Sleep, sleep};

use crate::muxer::step::STEP_END;

/// The connections without priority use one part in this many of the time of one processor.
const SHARE: u32 = 10;
/// A single peer is never limited to less than one part in this many, so that new clients and quiet neighbours do not
/// wait for those that send as much as they can.
const OWN_SHARE: u32 = 100;
/// The part of its own share that a peer can use in advance, for example when it begins.
const BURST: Duration = Duration::from_secs(1);
/// The most that one step of a task counts. If it took longer, the system has probably interrupted it.
const MAX_STEP: Duration = Duration::from_millis(10);
/// How long a peer keeps its priority after a deal, if [`PriorityGuard::keep`] was called. The search for the next content comes
/// before its deal.
const LIFETIME: Duration = Duration::from_secs(600);
/// How long a peer has priority after [`PeerPriorities::prioritize_briefly`]: long enough for the next request of a sequence.
const BRIEF: Duration = Duration::from_secs(1);
/// How long after a deal the other connections are still limited.
const BUSY: Duration = Duration::from_secs(10);
/// The time that a connection uses before it is limited, so that short messages are never delayed.
const QUANTUM: Duration = Duration::from_millis(1);
/// Maximum duration of a pause, so that the peer does not regard the connection as dead.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of peers with priority. Then a new one replaces that whose last deal is the oldest.
const MAX_PEERS: usize = 4096;

tokio::task_local! {
    /// The peer of the connection that the current task handles.
    static PEER: Arc<OnceLock<PeerId>>;
}

/// The peers whose connections have priority for processor time. Clones share the table.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerPriorities(Arc<Priorities>);

/// The state that all clones of [`PeerPriorities`] share.
#[derive(Debug)]
struct Priorities {
    table: Mutex<Table>,
    /// The work of all connections without priority.
    pacer: Pacer,
}

impl Default for Priorities {
    fn default() -> Self {
        Self { table: Mutex::default(), pacer: Pacer::with_max_wait(MAX_PAUSE) }
    }
}

/// The peers with deals, and the number of running deals.
#[derive(Debug, Default)]
struct Table {
    peers: HashMap<PeerId, PeerDeals>,
    /// The work of each peer without priority, on all its connections, also closed ones. Emptied at [`MAX_PEERS`].
    own_work: HashMap<PeerId, Pacer>,
    /// The number of running deals with all peers.
    running: usize,
    /// The end of the last deal.
    last_end: Option<Instant>,
}

/// The running deals with one peer, and until when it keeps its priority.
#[derive(Debug, Default)]
struct PeerDeals {
    running: usize,
    /// The end of the last deal after which the peer keeps its priority.
    last_kept: Option<Instant>,
    /// The time of the last transfer without a deal.
    last_brief: Option<Instant>,
}

/// A guard that gives the connections of a peer priority during a deal. Dropping it ends the deal.
#[derive(Debug)]
pub struct PriorityGuard {
    priorities: PeerPriorities,
    peer: PeerId,
    is_kept: bool,
}

impl PriorityGuard {
    /// Extends the priority of the peer beyond the end of the deal. Call this only if the peer has paid or belongs to the same
    /// cluster, because anyone can start free deals.
    pub fn keep(&mut self) {
        self.is_kept = true;
    }
}

impl PeerPriorities {
    /// Gives the connections of a peer priority until the returned guard is dropped.
    pub(super) fn prioritize(&self, peer: PeerId) -> PriorityGuard {
        let mut table = self.table();
        table.running = table.running.saturating_add(1);
        let deals = table.entry(peer);
        deals.running = deals.running.saturating_add(1);
        PriorityGuard { priorities: self.clone(), peer, is_kept: false }
    }

    /// Gives the connections of a peer priority for [`BRIEF`], without limiting other connections.
    pub(super) fn prioritize_briefly(&self, peer: PeerId, now: Instant) {
        self.table().entry(peer).last_brief = Some(now);
    }

    /// Returns whether a deal is running.
    pub(super) fn has_deals(&self) -> bool {
        self.table().running > 0
    }

    /// Records that the connection to a peer has used a processor for `used`. Returns how long it must pause.
    fn pause(&self, peer: &PeerId, used: Duration, now: Instant) -> Duration {
        if self.table().has_priority(peer, now) {
            return Duration::ZERO;
        }
        self.0.pacer.add_work(used * SHARE, now)
    }

    /// Records the same for the peer's own share. Returns the longest pause that this allows.
    fn own_pause(&self, peer: PeerId, used: Duration, now: Instant) -> Duration {
        let own_work = &mut self.table().own_work;
        if own_work.len() >= MAX_PEERS {
            own_work.clear();
        }
        let pacer = own_work.entry(peer).or_insert_with(|| Pacer::with_max_wait(BURST + MAX_PAUSE));
        pacer.add_work(used * OWN_SHARE, now).saturating_sub(BURST)
    }

    /// Locks the table of peers.
    fn table(&self) -> MutexGuard<'_, Table> {
        // Each change is complete before anything can panic.
        self.0.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    /// Returns the deals with a peer, and adds the peer if it is new.
    fn entry(&mut self, peer: PeerId) -> &mut PeerDeals {
        if self.peers.len() >= MAX_PEERS && !self.peers.contains_key(&peer) {
            let idle = self.peers.iter().filter(|(_, deals)| deals.running == 0);
            let oldest =
                idle.min_by_key(|(_, deals)| (deals.last_kept, deals.last_brief)).map(|(peer, _)| *peer);
            oldest.and_then(|oldest| self.peers.remove(&oldest));
        }
        self.peers.entry(peer).or_default()
    }

    /// Returns whether the connections of a peer may use the processor without pauses: if there are no deals, or if the
    /// peer has or had one.
    fn has_priority(&self, peer: &PeerId, now: Instant) -> bool {
        let is_recent = |time: Instant, limit| now.saturating_duration_since(time) < limit;
        let is_busy = self.running > 0 || self.last_end.is_some_and(|end| is_recent(end, BUSY));
        let has_dealt = |deals: &PeerDeals| {
            deals.running > 0
                || deals.last_kept.is_some_and(|end| is_recent(end, LIFETIME))
                || deals.last_brief.is_some_and(|time| is_recent(time, BRIEF))
        };
        !is_busy || self.peers.get(peer).is_some_and(has_dealt)
    }
}

impl Drop for PriorityGuard {
    fn drop(&mut self) {
        let now = Instant::now();
        let mut table = self.priorities.table();
        table.running = table.running.saturating_sub(1);
        table.last_end = Some(now);
        if let Some(deals) = table.peers.get_mut(&self.peer) {
            deals.running = deals.running.saturating_sub(1);
            deals.last_kept = if self.is_kept { Some(now) } else { deals.last_kept };
            if deals.running == 0 && deals.last_kept.is_none() && deals.last_brief.is_none() {
                table.peers.remove(&self.peer);
            }
        }
    }
}

/// Records that the current task handles a connection to this peer.
pub(super) fn set_peer_of_task(peer: PeerId) {
    // Without a [`ConnectionTask`], there is no limit either.
    let _ = PEER.try_with(|known| known.set(peer));
}

/// The future of a connection, which knows its peer.
type PeerTask = TaskLocalFuture<Arc<OnceLock<PeerId>>, BoxFuture<'static, ()>>;

/// The future of the task that handles a connection. It pauses if the connection has no priority.
pub(super) struct ConnectionTask {
    task: Pin<Box<PeerTask>>,
    /// Set by the task as soon as the peer is known.
    peer: Arc<OnceLock<PeerId>>,
    priorities: PeerPriorities,
    /// The time that the task has used since the last pause.
    used: Duration,
    /// Whether the connection had no priority when its work was last counted.
    is_limited: bool,
    pause: Option<Pin<Box<Sleep>>>,
}

impl ConnectionTask {
    pub(super) fn new(task: BoxFuture<'static, ()>, priorities: PeerPriorities) -> Self {
        let peer = Arc::default();
        let task = Box::pin(PEER.scope(Arc::clone(&peer), task));
        Self { task, peer, priorities, used: Duration::ZERO, is_limited: false, pause: None }
    }
}

impl Future for ConnectionTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
            self.pause = None;
        }
        // A test can pause the clock of the runtime.
        let clock = || tokio::time::Instant::now().into_std();
        let started = clock();
        let end = self.is_limited.then(|| started + QUANTUM);
        if STEP_END.sync_scope(end, || self.task.as_mut().poll(context)).is_ready() {
            return Poll::Ready(());
        }
        let now = clock();
        self.used += now.saturating_duration_since(started).min(MAX_STEP);
        if self.used < QUANTUM {
            return Poll::Pending;
        }
        let used = std::mem::take(&mut self.used);
        let Some(peer) = self.peer.get().copied() else { return Poll::Pending };
        let common = self.priorities.pause(&peer, used, now);
        self.is_limited = !common.is_zero();
        let pause =
            if self.is_limited { common.min(self.priorities.own_pause(peer, used, now)) } else { common };
        if !pause.is_zero() {
            self.pause = Some(Box::pin(sleep(pause)));
            // The next poll waits for the pause. What has happened meanwhile is handled after it.
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_brief_priority_expires_and_limits_no_other_peer() {
        let (priorities, [peer, other]) = (PeerPriorities::default(), [PeerId::random(), PeerId::random()]);
        let now = Instant::now();
        let has_priority = |peer, time| priorities.table().has_priority(&peer, time);
        priorities.prioritize_briefly(peer, now);
        assert!(has_priority(other, now));
        let _deal = priorities.prioritize(PeerId::random());
        assert!(has_priority(peer, now) && !has_priority(other, now) && !has_priority(peer, now + BRIEF));
    }

    #[test]
    fn while_there_are_deals_all_other_peers_share_a_part_of_a_processor() {
        let (priorities, now) = (PeerPriorities::default(), Instant::now());
        let [client, stranger, other] = [(); 3].map(|()| PeerId::random());
        let pause = |peer, now| priorities.pause(&peer, QUANTUM, now);
        assert_eq!(pause(stranger, now), Duration::ZERO);
        let mut deal = priorities.prioritize(client);
        assert_eq!(
            [client, stranger, other].map(|peer| pause(peer, now)),
            [0, 1, 2].map(|n| n * SHARE * QUANTUM)
        );
        deal.keep();
        drop(deal);
        drop(priorities.prioritize(other));
        let end = Instant::now();
        let later = end + BUSY / 2;
        assert_eq!([client, stranger, other].map(|peer| pause(peer, later).is_zero()), [true, false, false]);
        assert_eq!(pause(stranger, end + BUSY), Duration::ZERO);
        let _deal = priorities.prioritize(other);
        assert_eq!([end, end + LIFETIME].map(|now| pause(client, now).is_zero()), [true, false]);
    }

    #[tokio::test]
    async fn a_further_connection_of_a_peer_gets_no_further_share() {
        let (priorities, [busy, quiet]) = (PeerPriorities::default(), [PeerId::random(), PeerId::random()]);
        let _deal = priorities.prioritize(PeerId::random());
        let is_paused = |(peer, used)| {
            let connection = async move {
                set_peer_of_task(peer);
                std::future::pending().await
            };
            let mut task = ConnectionTask::new(connection.boxed(), priorities.clone());
            task.used = used;
            assert!((&mut task).now_or_never().is_none());
            task.pause.is_some()
        };
        let much = BURST * 2 / OWN_SHARE;
        assert_eq!([(busy, much), (busy, QUANTUM), (quiet, QUANTUM)].map(is_paused), [true, true, false]);
    }

    #[tokio::test]
    async fn only_a_connection_without_priority_stops_reading_after_its_quantum() {
        for has_deal in [false, true] {
            let (priorities, peer) = (PeerPriorities::default(), PeerId::random());
            let _deal = priorities.prioritize(if has_deal { peer } else { PeerId::random() });
            let connection = async move {
                set_peer_of_task(peer);
                tokio::task::yield_now().await;
                let begun = Instant::now();
                while begun.elapsed() <= QUANTUM {}
                std::future::poll_fn(|context| crate::muxer::step::poll_proceed(context)).await;
            };
            let mut task = ConnectionTask::new(connection.boxed(), priorities);
            task.used = QUANTUM;
            assert!((&mut task).now_or_never().is_none());
            task.pause = None;
            assert_eq!((&mut task).now_or_never().is_some(), has_deal);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_without_priority_pauses_if_it_needs_much() {
        let priorities = PeerPriorities::default();
        let _deal = priorities.prioritize(PeerId::random());
        let polls = Arc::<AtomicUsize>::default();
        let counted = Arc::clone(&polls);
        let connection = async move {
            set_peer_of_task(PeerId::random());
            loop {
                counted.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
            }
        };
        let mut task = ConnectionTask::new(connection.boxed(), priorities);
        let mut poll_with = |used| {
            task.used = used;
            assert!((&mut task).now_or_never().is_none());
            polls.load(Ordering::Relaxed)
        };
        assert_eq!([QUANTUM, QUANTUM, Duration::ZERO].map(&mut poll_with), [1, 2, 3]);
        let much = BURST * 2 / OWN_SHARE;
        assert_eq!([much, Duration::ZERO, Duration::ZERO].map(&mut poll_with), [4, 4, 4]);
        tokio::time::advance(MAX_PAUSE).await;
        assert_eq!(poll_with(Duration::ZERO), 5);
    }
}
