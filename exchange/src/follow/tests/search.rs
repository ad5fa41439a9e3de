//! A seeded search over followers. A publisher announces versions and prices, withdraws the name, and is restored from backups.
//! Followers come and go, change their space, deny files, and get old and forged announcements. When all links are whole again,
//! each follower with room must hold the latest version at its price, and no other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::replicate::{Allowance, Lease, LeaseBook, LeaseTerms, Standing};
use crate::sim::content::nth_root;

const FOLLOWERS: usize = 3;
/// The number of roots. Root `n` has the files `n` to `2n`, of [`FILE`] bytes each.
const ROOTS: usize = 5;
const FILE: u64 = 10;
const EVENTS: u32 = 50;

fn files_of(number: usize) -> impl Iterator<Item = usize> {
    number..=2 * number
}

fn size_of(files: impl Iterator<Item = usize>) -> ByteCount {
    ByteCount::new(FILE * u64::try_from(files.collect::<BTreeSet<_>>().len()).unwrap())
}

struct Follower {
    feed: Feed,
    book: LeaseBook,
    denied: BTreeSet<usize>,
    is_online: bool,
}

struct World<'a> {
    seed: u64,
    rng: StdRng,
    /// The keys of the publisher and of a forger.
    keys: &'a [Keypair; 2],
    numbers: &'a BTreeMap<Cid, usize>,
    now: u64,
    publisher: Feed,
    is_online: bool,
    backup: (Feed, Option<Version>),
    /// What the owner wants the followers to keep.
    wanted: Option<Version>,
    /// All that the publisher has signed.
    signed: Vec<SignedAnnouncement>,
    followers: Vec<Follower>,
}

impl Follower {
    fn set_space(&mut self, space: ByteCount) {
        self.feed.space = Some(space);
        self.book.set_allowance(self.feed.publisher, Allowance { set: None, followed: Some(space) });
    }

    fn end(&mut self, root: &Cid) {
        self.book.remove(&self.feed.publisher, root);
        self.feed.held.retain(|held| held != root);
    }

    fn wants(&self, version: &Version, number: usize) -> bool {
        Some(version.size) <= self.feed.space && files_of(number).all(|file| !self.denied.contains(&file))
    }

    /// Takes or renews the lease of a version in place of the oldest other one, if the book permits it.
    fn lease(&mut self, version: &Version) {
        let publisher = self.feed.publisher;
        let standing = Standing::Stranger;
        if self.book.check(&publisher, standing, version.size).is_err() {
            return;
        }
        let terms = LeaseTerms { min_price: version.price, is_public: true };
        let lease =
            Lease { publisher, root: version.root, terms, end: Duration::ZERO, standing, is_followed: true };
        self.book.insert(lease, version.size);
        if let Some(old) = self.feed.held.iter().copied().find(|held| *held != version.root) {
            self.end(&old);
        }
        self.feed.held.retain(|held| *held != version.root);
        self.feed.held.push(version.root);
        self.book.set_used(&publisher, version.size);
    }
}

impl<'a> World<'a> {
    fn new(keys: &'a [Keypair; 2], numbers: &'a BTreeMap<Cid, usize>, seed: u64) -> Self {
        let [id, name] = keys.each_ref().map(|key| key.public().to_peer_id());
        let publisher = Feed::new("data".into(), name, id, AccessKey::new([7; 32]));
        let follower = |_| {
            let book = LeaseBook::default();
            let mut follower =
                Follower { feed: publisher.clone(), book, denied: BTreeSet::new(), is_online: true };
            follower.book.set_space(ByteCount::new(1000), ByteCount::ZERO);
            follower.set_space(ByteCount::new(4 * FILE));
            follower
        };
        Self {
            seed,
            rng: StdRng::seed_from_u64(seed),
            keys,
            numbers,
            now: 0,
            followers: (0..FOLLOWERS).map(follower).collect(),
            backup: (publisher.clone(), None),
            publisher,
            is_online: true,
            wanted: None,
            signed: Vec::new(),
        }
    }

    fn random_version(&mut self) -> Version {
        let (root, number) = self.numbers.iter().nth(self.rng.random_range(0..ROOTS)).unwrap();
        let price = ["0", "1 FIL/GiB", "2 FIL/GiB"].choose(&mut self.rng).unwrap().parse().unwrap();
        Version { root: *root, size: size_of(files_of(*number)), price, record: vec![1] }
    }

    fn announce(&mut self, version: Option<Version>) {
        self.publisher.announce(version.clone(), self.now, &self.keys[0]).unwrap();
        self.signed.extend(self.publisher.latest().cloned());
        let root = |version: Option<&Version>| version.map(|version| version.root);
        if root(version.as_ref()) != root(self.wanted.as_ref()) {
            assert_eq!(self.publisher.version(), version.as_ref(), "seed {}: a change is lost", self.seed);
        }
        self.wanted = version;
    }

    fn random_event(&mut self) {
        self.now += 1000;
        let at = self.rng.random_range(0..FOLLOWERS);
        let version = self.random_version();
        match self.rng.random_range(0..16) {
            0 => self.is_online = !self.is_online,
            1 => self.backup = (self.publisher.clone(), self.wanted.clone()),
            2 => {
                (self.publisher, self.wanted) = self.backup.clone();
                self.exchange_with_publisher(at);
            }
            3 => self.announce(None),
            4..=6 => self.announce(Some(version)),
            7 => {
                let follower = &mut self.followers[at];
                follower.is_online = !follower.is_online;
                follower.feed = Feed::from_bytes(&follower.feed.to_bytes()).unwrap();
            }
            8 => self.followers[at].set_space(ByteCount::new(FILE * self.rng.random_range(0..7))),
            9 => {
                let file = self.rng.random_range(0..4 * ROOTS);
                let follower = &mut self.followers[at];
                if follower.denied.insert(file) {
                    let partial =
                        self.numbers.iter().filter(|(_, number)| files_of(**number).any(|own| own == file));
                    partial.for_each(|(root, _)| follower.end(root));
                }
            }
            10 => {
                let announcement =
                    Announcement { name: self.publisher.name, sequence: u64::MAX, version: Some(version) };
                let forged = SignedAnnouncement::sign(announcement, &self.keys[1]).unwrap();
                assert!(
                    !self.followers[at].feed.on_announcement(&forged),
                    "seed {}: a forgery counts",
                    self.seed
                );
            }
            11 => {
                let old = self.signed.choose(&mut self.rng).cloned();
                self.tell(at, old);
            }
            12 | 13 => {
                let other = &self.followers[self.rng.random_range(0..FOLLOWERS)];
                self.tell(at, other.feed.latest().filter(|_| other.is_online).cloned());
            }
            _ => self.exchange_with_publisher(at),
        }
    }

    fn tell(&mut self, at: usize, signed: Option<SignedAnnouncement>) {
        let follower = &mut self.followers[at];
        let before = follower.feed.sequence();
        if let Some(signed) = signed.filter(|_| follower.is_online) {
            follower.feed.on_announcement(&signed);
        }
        assert!(follower.feed.sequence() >= before, "seed {}: a follower has gone back", self.seed);
    }

    /// Exchanges announcements in both directions. The publisher then signs what its owner wants, if that differs.
    fn exchange_with_publisher(&mut self, at: usize) {
        let follower = &self.followers[at];
        if !self.is_online || !follower.is_online {
            return;
        }
        if let Some(signed) = follower.feed.latest() {
            self.publisher.on_announcement(signed);
        }
        self.announce(self.wanted.clone());
        self.tell(at, self.publisher.latest().cloned());
    }

    /// Lets a follower end what exceeds its space, and take one step.
    fn step(&mut self, at: usize) {
        let has_source = |root: &Cid| {
            self.is_online
                || self.followers.iter().any(|other| other.is_online && other.feed.held.contains(root))
        };
        let can_fetch = self.followers[at].feed.version().is_some_and(|version| has_source(&version.root));
        let follower = &mut self.followers[at];
        while let Some(lease) = follower.book.excess() {
            follower.end(&lease.root);
        }
        let had_version = !follower.feed.held.is_empty();
        match follower.feed.next_step() {
            _ if !follower.is_online => {}
            FollowStep::Fetch(version) => {
                if can_fetch
                    && files_of(self.numbers[&version.root]).all(|file| !follower.denied.contains(&file))
                {
                    follower.lease(&version);
                }
            }
            FollowStep::Complete => follower.lease(&follower.feed.version().unwrap().clone()),
            FollowStep::Release(root) => follower.end(&root),
            FollowStep::Wait | FollowStep::TooLarge | FollowStep::Ended => {}
        }
        let Follower { feed, book, .. } = follower;
        let seed = self.seed;
        assert!(
            !had_version || !feed.held.is_empty() || feed.version().is_none(),
            "seed {seed}: no version is left"
        );
        let used = size_of(feed.held.iter().flat_map(|root| files_of(self.numbers[root])));
        assert!(Some(used) <= feed.space, "seed {seed}: {used} exceed the space");
        assert_eq!(book.expired(Duration::MAX), [], "seed {seed}: the lease of a follower expires");
    }

    /// Makes all links whole, checks the followers, and returns how many of them must hold a version.
    fn settle(&mut self) -> u64 {
        self.is_online = true;
        self.followers.iter_mut().for_each(|follower| follower.is_online = true);
        for at in (0..FOLLOWERS).cycle().take(2 * FOLLOWERS) {
            self.exchange_with_publisher(at);
            self.step(at);
        }
        let mut complete = 0;
        for follower in &self.followers {
            let leases: Vec<_> =
                follower.book.leases().map(|lease| (lease.root, lease.terms.min_price)).collect();
            // A restored publisher leaves a newer announcement in place.
            match self.publisher.version() {
                None => assert_eq!(leases, [], "seed {}: a withdrawn name is kept", self.seed),
                Some(version) if follower.wants(version, self.numbers[&version.root]) => {
                    assert_eq!(leases, [(version.root, version.price)], "seed {}", self.seed);
                    complete += 1;
                }
                Some(_) => {}
            }
        }
        complete
    }
}

fn search(seeds: u64) {
    let keys = [1, 2].map(|byte| Keypair::ed25519_from_bytes([byte; 32]).unwrap());
    let numbers = (0..ROOTS).map(|number| (nth_root(number), number)).collect();
    let mut complete = 0;
    for seed in 0..seeds {
        let mut world = World::new(&keys, &numbers, seed);
        for _ in 0..EVENTS {
            world.random_event();
            (0..FOLLOWERS).for_each(|at| world.step(at));
        }
        complete += world.settle();
    }
    assert!(complete > seeds / 2, "only {complete} followers had to hold a version");
}

#[test]
fn followers_with_room_get_the_latest_version() {
    search(100);
}

#[test]
#[ignore = "takes a minute"]
fn followers_with_room_get_the_latest_version_in_a_long_search() {
    search(10_000);
}
