//! What the monitor of copies learns outside of its schedule: from new peers, from listings and from the operator.

use std::time::Duration;

use libp2p_identity::PeerId;
use pop_dag::Cid;

use super::{MonitorTask, MonitoredRoot, ReplicaMonitor};

/// The time that a new peer needs to be in the routing tables of the peers that the operator has named.
const INTRODUCTION: Duration = Duration::from_secs(2);
/// The longest pause between the attempts that new peers cause. It doubles from [`INTRODUCTION`] with each attempt, and is a second
/// longer for each further root that lacks copies. So peers that come and go cause less than one attempt each second.
const MAX_EARLY_PAUSE: Duration = Duration::from_secs(60);

impl MonitoredRoot {
    /// Returns the earliest time at which a new peer is asked for a copy. `others` is the number of further roots that lack copies.
    pub(super) fn early_replacement(&self, others: u64, now: Duration) -> Duration {
        let pause = INTRODUCTION.saturating_mul(1 << self.attempts.min(16)).min(MAX_EARLY_PAUSE);
        let earliest =
            self.last_attempt.min(now).saturating_add(pause).saturating_add(Duration::from_secs(others));
        earliest.max(now.saturating_add(INTRODUCTION))
    }
}

impl ReplicaMonitor {
    /// Records that a peer has appeared that could store copies. The roots that lack some ask for them soon.
    pub fn record_new_peer(&mut self, now: Duration) {
        let lacking = self.roots.values().filter(|known| known.replacement.is_some()).count();
        let others = u64::try_from(lacking.saturating_sub(1)).unwrap_or(u64::MAX);
        for (root, known) in &mut self.roots {
            known.has_new_peer |= known.is_dispatching;
            let early = known.early_replacement(others, now);
            if let Some(later) = known.replacement.filter(|at| *at > early) {
                self.schedule.remove(&(later, MonitorTask::Replicate(*root)));
                self.schedule.insert((early, MonitorTask::Replicate(*root)));
                known.replacement = Some(early);
            }
        }
    }

    /// Records that a peer did not accept a connection. Its copies are unreachable, but the time until they are replaced does not
    /// begin, because the network of this node can be down.
    pub fn record_no_answer(&mut self, peer: &PeerId) {
        if let Some(holder) = self.holders.get_mut(peer) {
            holder.is_silent = true;
        }
    }

    /// Makes the copy of a root count as missing until its peer is reachable, without the usual wait for its return.
    pub fn give_up_copy(&mut self, root: Cid, peer: &PeerId, now: Duration) {
        if let Some(holder) = self.holders.get_mut(peer).filter(|holder| holder.roots.contains(&root)) {
            holder.is_silent = true;
            holder.given_up.insert(root);
            self.schedule_replacement(root, now);
        }
    }
}
