use std::collections::HashMap;

use libp2p_identity::Keypair;
use pop_dag::{Block, Codec};

use super::*;

fn peer(n: u8) -> PeerId {
    Keypair::ed25519_from_bytes([n; 32]).unwrap().public().to_peer_id()
}

fn root(n: u32) -> Cid {
    *Block::of(Codec::Raw, n.to_be_bytes().to_vec().into()).cid()
}

/// Returns the view of node `local` while the nodes 1 to `size` are connected.
fn cluster(local: u8, size: u8) -> Cluster {
    let mut cluster = Cluster::new(peer(local), (0..=u8::MAX).map(peer));
    (1..=size).for_each(|n| cluster.on_connected(peer(n)));
    cluster
}

/// Returns the owner of a root as a node sees it.
fn owner(cluster: &Cluster, root: &Cid, now: Instant) -> PeerId {
    cluster.ranked(root, now)[0]
}

#[test]
fn all_members_name_the_same_owner_and_each_owns_its_share() {
    let now = Instant::now();
    let views = [1, 2, 3].map(|local| cluster(local, 3));
    let mut owned: HashMap<PeerId, u32> = HashMap::new();
    for root in (0..3000).map(root) {
        let [first, second, third] = views.each_ref().map(|view| owner(view, &root, now));
        assert!(first == second && second == third);
        *owned.entry(first).or_default() += 1;
    }
    assert!(owned.len() == 3 && owned.values().all(|count| (900..1100).contains(count)), "{owned:?}");
}

#[test]
fn a_new_member_takes_only_its_share_of_the_roots() {
    let (now, before, after) = (Instant::now(), cluster(1, 3), cluster(1, 4));
    let mut moved = 0;
    for root in (0..4000).map(root) {
        let [old, new] = [&before, &after].map(|view| owner(view, &root, now));
        if old != new {
            assert_eq!(new, peer(4));
            // The new owner asks the old one first.
            let joined = cluster(4, 3);
            let expected = Source { peer: old, may_retrieve: false };
            assert_eq!(joined.sources(&root, Requester::Local, now)[0], expected);
            moved += 1;
        }
    }
    assert!((900..1100).contains(&moved), "{moved} of 4000");
}

#[test]
fn members_before_this_node_may_retrieve_and_those_after_it_only_send() {
    let (now, view) = (Instant::now(), cluster(1, 5));
    for root in (0..100).map(root) {
        let ranked = view.ranked(&root, now);
        let own = ranked.iter().position(|peer| *peer == view.local).unwrap();
        let sources = view.sources(&root, Requester::Local, now);
        let others = ranked.iter().enumerate().filter(|(rank, _)| *rank != own);
        let expected: Vec<_> =
            others.map(|(rank, peer)| Source { peer: *peer, may_retrieve: rank < own }).take(3).collect();
        assert_eq!(sources, expected);
        // The request of a member ends here, so requests cannot run in circles.
        let asked = view.sources(&root, Requester::Member, now);
        assert!(asked.len() == 3 && asked.iter().all(|source| !source.may_retrieve));
    }
}

#[test]
fn only_popular_content_is_kept_by_several_members() {
    let now = Instant::now();
    for root in (0..100).map(root) {
        let mut kept: Vec<_> = (1..=5).map(|local| cluster(local, 5).retention(&root, now)).collect();
        kept.sort_by_key(|kept| match kept {
            Retention::Owned => 0,
            Retention::Copy(uses) => uses.unwrap_or(u32::MAX),
        });
        let copy = Retention::Copy;
        assert_eq!(kept, [Retention::Owned, copy(Some(16)), copy(Some(256)), copy(None), copy(None)]);
    }
}

#[test]
fn a_silent_member_is_asked_less_and_less_until_it_answers() {
    let (start, mut view) = (Instant::now(), cluster(1, 2));
    let root = (0..).map(root).find(|root| owner(&view, root, start) == peer(2)).unwrap();
    let mut now = start;
    for pause in [2, 4, 8, 16, 32, 60, 60] {
        view.on_silence(&peer(2), now);
        let until = now + Duration::from_secs(pause);
        assert_eq!(view.retention(&root, until - Duration::from_millis(1)), Retention::Owned);
        assert_eq!(owner(&view, &root, until), peer(2));
        now = until;
    }
    view.on_answer(&peer(2));
    view.on_silence(&peer(2), now);
    assert_eq!(owner(&view, &root, now + MIN_PAUSE), peer(2));
}

#[test]
fn a_member_that_connects_again_and_again_moves_no_other_roots() {
    let (now, mut view) = (Instant::now(), cluster(1, 3));
    let roots: Vec<Cid> = (0..500).map(root).collect();
    let before: Vec<PeerId> = roots.iter().map(|root| owner(&view, root, now)).collect();
    for _ in 0..5 {
        view.on_disconnected(&peer(3));
        for (root, old) in roots.iter().zip(&before) {
            let new = owner(&view, root, now);
            assert!(new == *old || *old == peer(3));
        }
        view.on_connected(peer(3));
        assert!(roots.iter().zip(&before).all(|(root, old)| owner(&view, root, now) == *old));
    }
}

#[test]
fn strangers_do_not_become_members() {
    let mut view = Cluster::new(peer(1), [peer(1), peer(2)]);
    view.on_connected(peer(3));
    view.on_connected(peer(1));
    assert!(!view.is_member(&peer(3)) && !view.is_member(&peer(1)));
    assert_eq!(view.connected().count(), 0);
    assert_eq!(view.sources(&root(1), Requester::Local, Instant::now()), []);
}

#[test]
fn ranks_do_not_change_between_versions() {
    assert_eq!(rank_key(&root(1), &peer(1)), 6_288_405_637_967_267_619);
}

#[test]
fn owners_are_chosen_within_a_place_and_each_other_place_is_asked_once() {
    let (mut view, now) = (cluster(1, 6), Instant::now());
    for (number, place) in [(1, "DE"), (2, "DE"), (3, "US"), (4, "US"), (5, "home")] {
        view.set_member(peer(number), place.to_owned());
    }
    view.remove_member(&peer(6));
    for root in (0..100).map(root) {
        assert!([peer(1), peer(2)].contains(&owner(&view, &root, now)));
        let sources = view.sources(&root, Requester::Local, now);
        let in_us = [3, 4].map(peer).into_iter().min_by_key(|peer| rank_key(&root, peer)).unwrap();
        let far: HashSet<_> = sources[1..].iter().map(|source| (source.peer, source.may_retrieve)).collect();
        assert_eq!((sources.len(), sources[0].peer), (3, peer(2)));
        assert_eq!(far, [(in_us, false), (peer(5), false)].into());
    }
}
