use std::time::Instant;

use libp2p_identity::Keypair;
use pop_dag::{Block, Codec};
use pop_units::ByteCount;

use super::super::{CopyQuotas, PeerCandidate, rank_peers};
use super::*;

const START: Duration = Duration::from_secs(1_800_000_000);

fn peer(n: u8) -> PeerId {
    Keypair::ed25519_from_bytes([n; 32]).unwrap().public().to_peer_id()
}

fn root(n: u32) -> Cid {
    *Block::of(Codec::Raw, n.to_be_bytes().to_vec().into()).cid()
}

/// Returns a monitor of one root with copies at these peers.
fn monitor(factor: u8, peers: &[u8]) -> ReplicaMonitor {
    let mut monitor = ReplicaMonitor::new(7);
    monitor.begin_dispatch(root(1), ReplicationFactor::new(factor));
    peers.iter().for_each(|n| monitor.add_copy(root(1), peer(*n), "Test".to_owned(), START));
    monitor.end_dispatch(root(1), START);
    monitor
}

/// Executes all steps until `until`. `proof` is the result of each proof, and `is_reachable` that of each check. Returns the
/// requests for copies, which find no peers, with their times.
fn run(
    monitor: &mut ReplicaMonitor,
    until: Duration,
    mut proof: impl FnMut(Cid, PeerId, Duration) -> ProofResult,
    is_reachable: impl Fn(&PeerId, Duration) -> bool,
) -> Vec<(Duration, u8)> {
    let (mut now, mut requests) = (START, Vec::new());
    loop {
        match monitor.next(now) {
            MonitorStep::Wait(Some(at)) if at <= until => now = at,
            MonitorStep::Wait(_) => return requests,
            MonitorStep::Probe(peer) => monitor.record_reachability(&peer, is_reachable(&peer, now), now),
            MonitorStep::Prove { root, peer } => {
                let outcome = proof(root, peer, now);
                monitor.record_proof_result(root, &peer, outcome, now);
            }
            MonitorStep::Replicate { root, missing, .. } => {
                requests.push((now.saturating_sub(START), missing.get()));
                monitor.end_dispatch(root, now);
            }
        }
    }
}

#[test]
fn every_copy_is_proved_again_and_again() {
    let mut monitor = monitor(2, &[1, 2]);
    let mut proofs: HashMap<PeerId, Vec<Duration>> = HashMap::new();
    let proof = |_, peer, now| {
        proofs.entry(peer).or_insert_with(|| vec![START]).push(now);
        ProofResult::Proven
    };
    assert_eq!(run(&mut monitor, START + 60 * DAY, proof, |_, _| true), []);
    assert_eq!(proofs.len(), 2);
    for times in proofs.values() {
        assert!((24..=40).contains(&times.len()), "{} proofs in 60 days", times.len());
        assert!(times.windows(2).all(|pair| pair[1] - pair[0] >= PROOF_INTERVAL));
    }
    assert_ne!(proofs[&peer(1)], proofs[&peer(2)], "the schedule has jitter");
}

#[test]
fn a_copy_is_lost_only_after_repeated_failures() {
    for (failures, expected) in [(1, 0), (2, 0), (3, 1)] {
        let (mut monitor, mut left) = (monitor(2, &[1, 2]), failures);
        let proof = |_, found, _| {
            if found == peer(1) && left > 0 {
                left -= 1;
                return ProofResult::Failed;
            }
            ProofResult::Proven
        };
        let requests = run(&mut monitor, START + 4 * DAY, proof, |_, _| true);
        assert_eq!(usize::from(!requests.is_empty()), expected, "{failures} failures: {requests:?}");
        assert_eq!(monitor.missing_copies(&root(1), START + 4 * DAY), expected);
    }
}

#[test]
fn an_absent_peer_is_given_time_and_counts_again_when_it_returns() {
    let nights =
        |peer: &PeerId, now: Duration| *peer != self::peer(1) || (now - START).as_secs() % 86400 > 36000;
    let always = |_, _, _| ProofResult::Proven;
    assert_eq!(
        run(&mut monitor(2, &[1, 2]), START + 30 * DAY, always, nights),
        [],
        "off for ten hours a day"
    );

    let mut monitor = monitor(2, &[1, 2]);
    let requests = run(&mut monitor, START + 2 * DAY, always, |found, _| *found != peer(1));
    assert!(requests[0].0 >= MAX_ABSENCE && requests[0].0 < MAX_ABSENCE + 3 * HOUR, "{requests:?}");
    assert!((4..12).contains(&requests.len()), "the pauses grow: {requests:?}");
    assert_eq!(monitor.missing_copies(&root(1), START + 2 * DAY), 1);
    monitor.record_reachability(&peer(1), true, START + 2 * DAY);
    assert_eq!(monitor.missing_copies(&root(1), START + 2 * DAY), 0);
}

#[test]
fn records_are_restored_and_removed() {
    let mut first = monitor(3, &[1, 2]);
    assert_eq!(first.take_changed_roots(), [root(1)]);
    assert_eq!(first.take_changed_roots(), []);
    let record = first.root_record(&root(1)).unwrap().clone();
    let mut second = ReplicaMonitor::new(8);
    let later = START + 10 * DAY;
    second.restore_root(root(1), record.clone(), later);
    assert_eq!((second.root_record(&root(1)), second.missing_copies(&root(1), later)), (Some(&record), 1));
    let MonitorStep::Wait(Some(at)) = second.next(later) else { panic!("everything is due at once") };
    assert!(at <= later + HOUR);
    second.remove_root(&root(1));
    assert_eq!(second.next(later + 100 * DAY), MonitorStep::Wait(None));
    assert!(second.holders.is_empty() && second.schedule.is_empty());
}

#[test]
fn checks_do_not_wait_for_a_time_that_a_wrong_clock_has_shown() {
    for (days, is_restarted) in [(3, false), (400, false), (3, true), (400, true)] {
        // The copies were made while the clock was ahead.
        let now = START - days * DAY;
        let mut monitor = monitor(3, &[1, 2]);
        if is_restarted {
            let record = monitor.root_record(&root(1)).unwrap().clone();
            monitor = ReplicaMonitor::new(8);
            monitor.restore_root(root(1), record, now);
        }
        // A check at a normal time does not hide the others.
        monitor.begin_dispatch(root(2), ReplicationFactor::new(1));
        monitor.add_copy(root(2), peer(3), "Test".to_owned(), now);
        monitor.end_dispatch(root(2), now);
        let (mut at, mut proved, mut requests) = (now, BTreeSet::new(), 0);
        while at <= now + MAX_AHEAD {
            match monitor.next(at) {
                MonitorStep::Wait(next) => at = next.unwrap(),
                MonitorStep::Probe(peer) => monitor.record_reachability(&peer, true, at),
                MonitorStep::Prove { root, peer } => {
                    proved.insert(peer);
                    monitor.record_proof_result(root, &peer, ProofResult::Proven, at);
                }
                MonitorStep::Replicate { root, .. } => {
                    requests += 1;
                    monitor.end_dispatch(root, at);
                }
            }
        }
        assert_eq!(proved.len(), 3, "{days} days, {is_restarted}");
        assert!(requests > 0, "{days} days, {is_restarted}");
    }
}

#[test]
fn the_number_of_recorded_copies_is_limited() {
    let peers: Vec<u8> = (0..100).collect();
    let monitor = monitor(255, &peers);
    assert_eq!(monitor.root_record(&root(1)).unwrap().replicas.len(), RootRecord::MAX_REPLICAS);
    assert_eq!(monitor.missing_copies(&root(1), START), 0);
    assert_eq!(monitor.holders.len(), RootRecord::MAX_REPLICAS);
}

#[test]
fn proofs_stay_within_the_quota_of_a_peer_that_stores_only_copies_of_this_node() {
    // The quota for proofs is the capacity of the store: four times the quota for copies, which is a quarter of it.
    let (roots, capacity) = (50_u32, ByteCount::GIB);
    let mut quota = CopyQuotas::new(capacity, 2);
    let mut monitor = ReplicaMonitor::new(9);
    for n in 0..roots {
        monitor.begin_dispatch(root(n), ReplicationFactor::new(1));
        monitor.add_copy(root(n), peer(1), "Test".to_owned(), START);
        monitor.end_dispatch(root(n), START);
    }
    let (size, base, mut proofs) = (ByteCount::new(capacity.get() / u64::from(roots)), Instant::now(), 0);
    let proof = |_, keeper, now: Duration| {
        let reserved =
            quota.reserve_copy(keeper, size, capacity, base + (now - START)).expect("the quota suffices");
        quota.release_copy(&keeper, reserved, size);
        proofs += 1;
        ProofResult::Proven
    };
    run(&mut monitor, START + 60 * DAY, proof, |_, _| true);
    assert!(proofs > 1200, "{proofs} proofs in 60 days");
}

/// A network of publishers, in which peers leave.
struct Network {
    monitors: Vec<ReplicaMonitor>,
    peers: Vec<PeerId>,
    has_left: Vec<bool>,
}

impl Network {
    /// Executes one step of a publisher. Returns false if nothing is due.
    fn step(&mut self, publisher: usize, now: Duration) -> bool {
        let (peers, has_left) = (&self.peers, &self.has_left);
        let is_reachable =
            |peer: &PeerId| peers.iter().position(|p| p == peer).is_some_and(|at| !has_left[at]);
        let monitor = &mut self.monitors[publisher];
        match monitor.next(now) {
            MonitorStep::Wait(_) => return false,
            MonitorStep::Probe(peer) => monitor.record_reachability(&peer, is_reachable(&peer), now),
            MonitorStep::Prove { root, peer } => {
                let outcome =
                    if is_reachable(&peer) { ProofResult::Proven } else { ProofResult::Unreachable };
                monitor.record_proof_result(root, &peer, outcome, now);
            }
            MonitorStep::Replicate { root, missing, holders } => {
                let candidate = |peer: &PeerId| PeerCandidate {
                    peer: *peer,
                    network: None,
                    region: "Test".to_owned(),
                    latency: None,
                    free: None,
                    deals: 0,
                    faults: 0,
                };
                let own = peers[publisher];
                let mut candidates: Vec<_> =
                    peers.iter().filter(|p| **p != own && is_reachable(p)).map(candidate).collect();
                let shift = monitor.roots.len() + usize::from(root.hash().digest()[0]);
                let count = candidates.len();
                candidates.rotate_left(shift % count);
                for peer in
                    rank_peers(&candidates, &holders, ByteCount::MIB).into_iter().take(missing.get().into())
                {
                    monitor.add_copy(root, peer, "Test".to_owned(), now);
                }
                monitor.end_dispatch(root, now);
            }
        }
        true
    }

    /// Executes all steps that are due. Returns the number of roots of the remaining publishers with fewer copies at
    /// reachable peers than their factor.
    fn advance(&mut self, now: Duration) -> usize {
        let mut incomplete = 0;
        for publisher in (0..self.monitors.len()).filter(|at| !self.has_left[*at]).collect::<Vec<_>>() {
            while self.step(publisher, now) {}
            for known in self.monitors[publisher].roots.values() {
                let is_here = |replica: &&ReplicaRecord| {
                    self.peers.iter().position(|p| *p == replica.peer).is_some_and(|at| !self.has_left[at])
                };
                let copies = known.record.replicas.iter().filter(is_here).count();
                incomplete += usize::from(copies < known.record.target_copies());
            }
        }
        incomplete
    }
}

#[test]
fn all_copies_are_replaced_after_a_third_of_the_peers_has_left() {
    let count = 100_u8;
    let mut network = Network {
        monitors: (0..count).map(|n| ReplicaMonitor::new(n.into())).collect(),
        peers: (0..count).map(peer).collect(),
        has_left: vec![false; count.into()],
    };
    for (n, monitor) in (0..).zip(&mut network.monitors) {
        for item in 0..10 {
            monitor.begin_dispatch(root(n * 10 + item), ReplicationFactor::new(3));
            monitor.end_dispatch(root(n * 10 + item), START);
        }
    }
    let tick = 5 * MINUTE;
    let mut now = START;
    while network.advance(now) > 0 {
        now += tick;
        assert!(now < START + DAY, "the first copies are missing");
    }
    // They leave at any time between two proofs.
    now += 3 * DAY;
    network.advance(now);
    (0..usize::from(count)).filter(|at| at % 10 < 3).for_each(|at| network.has_left[at] = true);
    let left_at = now;
    let affected = network.advance(now);
    assert!(affected > 300, "{affected}");
    while network.advance(now) > 0 {
        now += tick;
        assert!(now < left_at + 2 * DAY, "copies are missing after two days");
    }
    let hours = (now - left_at).as_secs_f64() / 3600.0;
    println!(
        "30 of 100 peers left: {affected} roots had too few copies, and all were complete after {hours:.1} h"
    );
    assert!(now - left_at < MAX_ABSENCE + 4 * HOUR);
}

/// Returns after how many seconds the monitor asks for copies, if a new peer appears each second. No peer takes a copy.
fn attempts_with_new_peers(monitor: &mut ReplicaMonitor, seconds: std::ops::Range<u64>) -> Vec<u64> {
    let mut attempts = Vec::new();
    for second in seconds {
        let now = START + Duration::from_secs(second);
        monitor.record_new_peer(now);
        while let MonitorStep::Replicate { root, .. } = monitor.next(now) {
            attempts.push(second);
            monitor.end_dispatch(root, now);
        }
    }
    attempts
}

#[test]
fn new_peers_are_asked_soon_but_cannot_cause_a_flood_of_attempts() {
    assert_eq!(attempts_with_new_peers(&mut monitor(1, &[]), 100..300), [102, 110, 126, 158, 218, 278]);
    assert_eq!(attempts_with_new_peers(&mut monitor(1, &[1]), 100..300), [0; 0]);
    let mut many = ReplicaMonitor::new(7);
    (0..200).for_each(|n| many.restore_root(root(n), RootRecord::new(ReplicationFactor::new(1)), START));
    let attempts = attempts_with_new_peers(&mut many, 0..1000).len();
    assert!((200..=1000).contains(&attempts), "{attempts}");
}

#[test]
fn peer_that_appears_during_an_attempt_causes_another_one() {
    let mut monitor = ReplicaMonitor::new(7);
    monitor.begin_dispatch(root(1), ReplicationFactor::new(1));
    monitor.record_new_peer(START);
    monitor.end_dispatch(root(1), START);
    assert_eq!(monitor.next(START), MonitorStep::Wait(Some(START + Duration::from_secs(4))));
}

#[test]
fn copy_at_a_silent_peer_is_unreachable_and_missing_only_when_it_is_given_up() {
    let mut monitor = monitor(1, &[1]);
    let look = |monitor: &ReplicaMonitor| {
        let replica = &monitor.root_record(&root(1)).unwrap().replicas[0];
        (monitor.replica_state(replica), monitor.missing_copies(&root(1), START + DAY))
    };
    monitor.record_no_answer(&peer(1));
    assert_eq!(look(&monitor), (ReplicaState::Unreachable, 0));
    monitor.give_up_copy(root(1), &peer(1), START);
    assert_eq!(look(&monitor), (ReplicaState::Unreachable, 1));
    monitor.record_reachability(&peer(1), true, START);
    assert_eq!(look(&monitor), (ReplicaState::Proven, 0));
}
