mod search;

use pop_dag::{Block, Buf, Codec};
use pop_units::PricePerByte;

use super::*;

fn version(content: &'static [u8], size: u64) -> Version {
    let root = *Block::of(Codec::Raw, Buf::from_static(content)).cid();
    Version { root, size: ByteCount::new(size), price: PricePerByte::FREE, record: vec![1] }
}

/// Returns the publisher's key and feed, and the feed of a follower with a space of 100 bytes.
fn feeds() -> (Keypair, Feed, Feed) {
    let key = Keypair::generate_ed25519();
    let own = Feed::new("data".into(), PeerId::random(), key.public().to_peer_id(), AccessKey::new([7; 32]));
    let follower = Feed { space: Some(ByteCount::new(100)), ..own.clone() };
    (key, own, follower)
}

#[test]
fn an_old_version_is_released_only_after_the_new_one_is_held_or_the_name_has_ended() {
    let old = version(b"old", 100);
    let new = version(b"new", 100);
    let large = version(b"large", 101);
    assert_eq!(feeds().2.next_step(), FollowStep::Wait);
    for (latest, held, step) in [
        (Some(&old), vec![], FollowStep::Fetch(old.clone())),
        (Some(&old), vec![old.root], FollowStep::Complete),
        (Some(&new), vec![old.root], FollowStep::Fetch(new.clone())),
        (Some(&new), vec![old.root, new.root], FollowStep::Release(old.root)),
        (Some(&old), vec![old.root, new.root], FollowStep::Release(new.root)),
        (Some(&large), vec![old.root], FollowStep::TooLarge),
        (None, vec![old.root], FollowStep::Release(old.root)),
        (None, vec![], FollowStep::Ended),
    ] {
        let (key, mut own, mut follower) = feeds();
        own.announce(latest.cloned(), 1, &key).unwrap();
        assert!(follower.on_announcement(own.latest().unwrap()));
        follower.held = held;
        assert_eq!(follower.next_step(), step);
        assert_eq!(Feed::from_bytes(&follower.to_bytes()), Some(follower));
    }
}

#[test]
fn only_a_newer_announcement_of_the_publisher_for_this_name_counts() {
    let (key, mut own, mut follower) = feeds();
    own.announce(Some(version(b"old", 1)), 50, &key).unwrap();
    let older = own.latest().unwrap().clone();
    // The clock has gone back.
    own.announce(Some(version(b"new", 1)), 10, &key).unwrap();
    let newer = own.latest().unwrap().clone();
    assert!(follower.on_announcement(&newer));
    let end = |name, key| SignedAnnouncement::sign(Announcement { name, sequence: 99, version: None }, key);
    let stranger = Keypair::generate_ed25519();
    for refused in [older, newer, end(own.name, &stranger).unwrap(), end(PeerId::random(), &key).unwrap()] {
        assert!(!follower.on_announcement(&refused));
    }
    assert_eq!(follower.version(), Some(&version(b"new", 1)));
}

#[test]
fn an_unchanged_version_is_not_announced_again() {
    let (key, mut own, _) = feeds();
    for now in [5, 9] {
        own.announce(Some(version(b"same", 1)), now, &key).unwrap();
    }
    assert_eq!(own.sequence(), Some(5));
}

#[test]
fn a_restored_publisher_replaces_the_newer_version_only_with_another_root() {
    let (key, mut own, mut follower) = feeds();
    let [old, new, next] = [b"old", b"new", b"nxt"].map(|name| version(name, 1));
    own.announce(Some(old.clone()), 1000, &key).unwrap();
    let mut restored = Feed::from_bytes(&own.to_bytes()).unwrap();
    own.announce(Some(new.clone()), 2000, &key).unwrap();
    assert!(follower.on_announcement(own.latest().unwrap()));
    for record in 0..2 {
        restored.announce(Some(Version { record: vec![record; 9], ..old.clone() }), 3000, &key).unwrap();
        assert!(!follower.on_announcement(restored.latest().unwrap()));
        restored.on_announcement(follower.latest().unwrap());
        assert_eq!(restored.newer_version(), Some(&new));
    }
    restored.announce(Some(next.clone()), 4000, &key).unwrap();
    assert!(follower.on_announcement(restored.latest().unwrap()));
    assert_eq!((follower.version(), restored.newer_version()), (Some(&next), None));
}

#[test]
fn a_proof_needs_the_secret_and_is_valid_for_one_direction() {
    let (_, own, follower) = feeds();
    let [a, b] = [PeerId::random(), PeerId::random()];
    let guesser = Feed { secret: AccessKey::new([8; 32]), ..own.clone() };
    assert!(own.is_valid_proof(&follower.proof(&a, &b), &a, &b));
    assert!(!own.is_valid_proof(&follower.proof(&a, &b), &b, &a));
    assert!(!own.is_valid_proof(&guesser.proof(&a, &b), &a, &b));
}

#[test]
fn a_full_list_of_contacts_keeps_the_publisher_and_ignores_hearsay() {
    let mut contacts = Contacts::default();
    let publisher = PeerId::random();
    contacts.on_named(Contact::new(publisher, Vec::new()));
    for _ in 0..2 * MAX_KNOWN {
        contacts.on_heard(Contact::new(PeerId::random(), Vec::new()), &publisher);
    }
    contacts.on_named(Contact::new(PeerId::random(), Vec::new()));
    assert_eq!(contacts.list().len(), MAX_KNOWN);
    assert!(contacts.get(&publisher).is_some());
}
