use libp2p_identity::Keypair;
use pop_units::ReplicationFactor;

use super::*;
use crate::replicate::{MonitorStep, ProofResult, ReplicaMonitor, ReplicaState};
use crate::sim::content::nth_root;

const DAY: Duration = Duration::from_secs(24 * 3600);
const START: Duration = Duration::from_secs(1_800_000_000);

pub(super) fn peer(n: u8) -> PeerId {
    Keypair::ed25519_from_bytes([n; 32]).unwrap().public().to_peer_id()
}

fn bytes(count: u64) -> ByteCount {
    ByteCount::new(count)
}

/// Returns a book with a capacity of 800 bytes, and a lease with this standing and size for each of the peers 1, 2, and so on.
fn book(leases: &[(Standing, u64)]) -> LeaseBook {
    let mut book = LeaseBook::default();
    book.set_space(bytes(800), ByteCount::ZERO);
    for (n, &(standing, size)) in (1..).zip(leases) {
        let publisher = peer(n);
        let root = nth_root(n.into());
        let terms = LeaseTerms::default();
        book.insert(Lease { publisher, root, terms, end: START, standing, is_followed: false }, bytes(size));
    }
    book
}

#[test]
fn the_room_of_a_publisher_depends_on_its_standing_and_on_the_others() {
    use Standing::{Member, Named, Stranger};
    for (leases, standing, expected) in [
        (&[][..], Stranger, 200),
        (&[], Named, 400),
        (&[], Member, 700),
        (&[(Stranger, 150)], Stranger, 50),
        (&[(Stranger, 200)], Member, 700),
        (&[(Member, 600)], Stranger, 100),
        (&[(Member, 600)], Named, 100),
    ] {
        assert_eq!(book(leases).room(&peer(9), standing), bytes(expected), "{standing:?} beside {leases:?}");
    }
}

#[test]
fn only_a_publisher_with_leases_may_claim_more_than_its_room() {
    let mut book = book(&[(Standing::Named, 390)]);
    let no_room = |left| Err(LeaseRefusal::NoRoom { left: bytes(left) });
    assert_eq!(book.reserve(peer(2), Standing::Stranger, bytes(201)), no_room(200));
    assert_eq!(book.reserve(peer(1), Standing::Named, bytes(401)), no_room(10));
    assert_eq!(book.reserve(peer(1), Standing::Named, bytes(395)), Ok(bytes(10)));
    assert_eq!(book.reserve(peer(1), Standing::Named, bytes(1)), no_room(0));
    book.release(&peer(1), bytes(10));
    assert_eq!(book.room(&peer(1), Standing::Named), bytes(10));
}

#[test]
fn strangers_give_way_to_pins_and_end_first_when_the_capacity_shrinks() {
    for (capacity, pinned, expected) in
        [(800, 0, &[][..]), (800, 400, &[2]), (800, 800, &[2]), (600, 0, &[2]), (400, 0, &[2, 1])]
    {
        let mut book = book(&[(Standing::Named, 300), (Standing::Stranger, 200)]);
        book.set_space(bytes(capacity), bytes(pinned));
        let mut ended = Vec::new();
        while let Some(lease) = book.excess() {
            ended.push(book.remove(&lease.publisher, &lease.root).unwrap().publisher);
        }
        assert_eq!(ended, Vec::from_iter(expected.iter().map(|n| peer(*n))), "{capacity}, {pinned}");
    }
}

#[test]
fn a_lease_expires_unless_its_holder_follows_the_publisher() {
    let mut book = book(&[(Standing::Named, 1)]);
    let lease = book.get(&peer(1), &nth_root(1)).unwrap();
    assert_eq!((book.expired(START - DAY), book.expired(START)), (vec![], vec![lease]));
    book.insert(Lease { is_followed: true, ..lease }, bytes(1));
    assert_eq!(book.expired(START).len(), 1);
    book.set_allowance(peer(1), Allowance { set: None, followed: Some(bytes(5)) });
    assert_eq!(book.expired(START), []);
}

#[test]
fn a_follow_takes_no_space_from_the_other_copies_of_its_publisher() {
    for (standing, expected) in [(Standing::Stranger, 5), (Standing::Named, 405), (Standing::Member, 700)] {
        let mut book = book(&[]);
        book.set_allowance(peer(1), Allowance { set: None, followed: Some(bytes(5)) });
        assert_eq!(book.allowance(&peer(1), standing), bytes(expected));
    }
}

#[test]
fn only_an_absent_copy_or_a_wrong_proof_counts_against_a_holder() {
    for (result, age, state, missing) in [
        (ProofResult::Proven, 8, Some(ReplicaState::Proven), 0),
        (ProofResult::Busy, 2, Some(ReplicaState::Unchecked), 0),
        (ProofResult::Unchecked, 2, Some(ReplicaState::Unchecked), 0),
        (ProofResult::Busy, 8, Some(ReplicaState::Unchecked), 1),
        (ProofResult::Failed, 2, None, 1),
        (ProofResult::Absent, 2, None, 1),
    ] {
        let mut monitor = ReplicaMonitor::new(1);
        let root = nth_root(1);
        let now = START + age * DAY;
        monitor.begin_dispatch(root, ReplicationFactor::new(1));
        monitor.add_copy(root, peer(1), String::new(), START);
        monitor.end_dispatch(root, START);
        (0..5).for_each(|_| monitor.record_proof_result(root, &peer(1), result, now));
        let found = monitor.replica(&root, &peer(1)).map(|replica| monitor.replica_state(replica));
        assert_eq!((found, monitor.missing_copies(&root, now)), (state, missing), "{result:?}");
    }
}

#[test]
fn a_follower_is_proved_at_once_and_stays_when_the_copies_are_reduced() {
    let mut monitor = ReplicaMonitor::new(1);
    let root = nth_root(1);
    monitor.add_follower(root, peer(1), START);
    assert_eq!(monitor.replica_state(monitor.replica(&root, &peer(1)).unwrap()), ReplicaState::Unchecked);
    let proof = MonitorStep::Prove { root, peer: peer(1) };
    assert!([monitor.next(START), monitor.next(START)].contains(&proof));
    [2, 3].into_iter().for_each(|n| monitor.add_copy(root, peer(n), String::new(), START));
    monitor.reduce_copies(root, ReplicationFactor::new(1), &[peer(3)]);
    assert_eq!(Vec::from_iter(monitor.take_ended().iter().map(|copy| copy.peer)), [peer(2)]);
}
