//! The sending side: which client gets which blocks next.
//!
//! A block can be passed on only when it is whole, so it must not share the line with many others. Offers are therefore made
//! only while the bytes on their way would not keep the line busy until an answer arrives. Bytes count only for as long as the line
//! needs for them at its best speed, because a client whose own line is busy with other peers would leave this one idle.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::{Duration, Instant};

use pop_dag::{Cid, CompactCid, is_leaf};
use pop_units::ByteCount;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{BlockKey, LinkId};
use crate::wire::WireError;
use crate::wire::swarm::{MAX_LISTED, MAX_WANTED, SwarmOffer, SwarmRequest};

/// The bytes that may be on their way while the speed of the line is unknown.
const MIN_WINDOW: u64 = 128 << 10;
/// The time for which the window keeps the line busy, in addition to two round trips.
const LEAD_TIME: Duration = Duration::from_millis(60);
/// The most that one round trip counts, because a client can delay its answer.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(400);
/// The longest time for which an offer occupies the window. After that, a slow client shares the line with the next one.
const MAX_TURN: Duration = Duration::from_millis(600);
/// The period over which the speed is measured.
const PERIOD: Duration = Duration::from_millis(250);
/// The range of the random part in the order of clients, so that several servers choose different ones.
const JITTER_MS: u64 = 200;
/// The bytes that a publisher sends again without a wait, in addition to an eighth of those that it has sent once. They speed up
/// small versions.
const FREE_REPEATS: u64 = 2 << 20;
/// How long a publisher leaves a new client to the other followers.
const FIRST_WAIT: Duration = Duration::from_secs(1);
/// The longest time for which it does so after the client has taken a block from one of them.
const MAX_WAIT: Duration = Duration::from_secs(3);
/// The bytes after which an [`UploadStep::Blocks`] ends.
const STEP_SIZE: u64 = 512 << 10;

/// The part of a node in the swarm of a root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The origin. It sends a block again only to clients that other followers serve at less than half of its own speed.
    Publisher,
    /// A node that sends whatever it has.
    Follower,
}

/// What to send to a client next.
#[derive(Debug, PartialEq, Eq)]
pub enum UploadStep {
    /// An offer.
    Offer(SwarmOffer),
    /// These blocks, which the client has taken.
    Blocks(Vec<Cid>),
}

/// The scheduler for the uploads of one root.
#[derive(Debug)]
pub struct Uploader {
    role: Role,
    held: HashMap<BlockKey, HeldBlock>,
    /// The number of clients that want a block.
    demand: HashMap<BlockKey, u32>,
    clients: BTreeMap<LinkId, Client>,
    next_link: LinkId,
    speed: Speed,
    /// The smoothed time from an offer to its answer.
    round_trip: Duration,
    /// The bytes that were taken at their first offer.
    first_bytes: u64,
    /// The bytes that were taken at a later one.
    repeated_bytes: u64,
    random: StdRng,
}

#[derive(Clone, Copy, Debug)]
struct HeldBlock {
    size: u32,
    offers: u16,
    is_leaf: bool,
}

/// The state of the substream of one client.
#[derive(Debug)]
struct Client {
    wanted: BTreeMap<BlockKey, CompactCid>,
    /// The wanted blocks that this node has.
    available: BTreeSet<BlockKey>,
    /// False if all available blocks are known to have been offered before.
    may_want_new: bool,
    offer: Option<OpenOffer>,
    /// The blocks that are taken and not sent yet, with their sizes.
    queue: VecDeque<(CompactCid, u64)>,
    taken: u64,
    sent: u64,
    received: u64,
    last_offer: Instant,
    /// Until when its pending bytes occupy the window.
    turn_end: Instant,
    /// When it has last taken a block from any peer. The client that has waited longest probably has room on its line.
    last_served: Instant,
    /// Until when a publisher leaves it to other followers.
    helped_until: Instant,
}

/// An offer without an answer.
#[derive(Debug)]
struct OpenOffer {
    /// The blocks, with their state before this offer.
    blocks: Vec<(BlockKey, CompactCid, HeldBlock)>,
    size: u64,
    is_sent: bool,
    /// Whether no blocks are ahead of it on the substream, so that its answer takes a round trip.
    is_timed: bool,
}

/// The bytes that clients have received in the current, the previous and the best period.
#[derive(Debug)]
struct Speed {
    begun: Instant,
    current: u64,
    previous: u64,
    best: u64,
}

impl Speed {
    fn add(&mut self, bytes: u64, now: Instant) {
        let elapsed = now.saturating_duration_since(self.begun);
        if elapsed >= PERIOD {
            self.previous = if elapsed < PERIOD * 2 { self.current } else { 0 };
            self.begun = now;
            self.current = 0;
        }
        self.current = self.current.saturating_add(bytes);
        self.best = self.best.max(self.current);
    }

    /// Returns the bytes that arrive in `time` at the current speed.
    fn bytes_in(&self, time: Duration) -> u64 {
        let bytes = u128::from(self.current.max(self.previous)) * time.as_micros() / PERIOD.as_micros();
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }

    /// Returns the time for `bytes` at the best speed, and at most [`MAX_WAIT`].
    fn time_at_best(&self, bytes: u64) -> Duration {
        let nanos = (PERIOD.as_nanos() * u128::from(bytes)).checked_div(self.best.into());
        nanos.and_then(|nanos| u64::try_from(nanos).ok()).map_or(MAX_WAIT, Duration::from_nanos).min(MAX_WAIT)
    }
}

impl Client {
    /// Returns the bytes that are offered or on their way.
    fn pending(&self) -> u64 {
        self.taken - self.received + self.offer.as_ref().map_or(0, |offer| offer.size)
    }

    /// Removes a wanted block. Returns false if it is not wanted.
    fn remove_want(&mut self, key: &BlockKey, demand: &mut HashMap<BlockKey, u32>) -> bool {
        self.available.remove(key);
        let is_wanted = self.wanted.remove(key).is_some();
        if is_wanted && let Some(count) = demand.remove(key).filter(|count| *count > 1) {
            demand.insert(*key, count - 1);
        }
        is_wanted
    }
}

impl Uploader {
    /// Creates a scheduler without blocks. `seed` decides among equal choices.
    pub fn new(role: Role, seed: u64, now: Instant) -> Self {
        Self {
            role,
            held: HashMap::new(),
            demand: HashMap::new(),
            clients: BTreeMap::new(),
            next_link: LinkId::default(),
            speed: Speed { begun: now, current: 0, previous: 0, best: 0 },
            round_trip: Duration::ZERO,
            first_bytes: 0,
            repeated_bytes: 0,
            random: StdRng::seed_from_u64(seed),
        }
    }

    /// Adds a verified block of the root. No others are offered.
    pub fn add_block(&mut self, cid: &Cid, size: ByteCount) {
        let key = BlockKey::from(cid);
        let size = u32::try_from(size.get()).unwrap_or(u32::MAX);
        self.held.entry(key).or_insert(HeldBlock { size, offers: 0, is_leaf: is_leaf(cid) });
        for client in self.clients.values_mut().filter(|client| client.wanted.contains_key(&key)) {
            client.available.insert(key);
            client.may_want_new = true;
        }
    }

    /// Stops offering a block that cannot be read any more.
    pub fn remove_block(&mut self, cid: &Cid) {
        let key = BlockKey::from(cid);
        self.held.remove(&key);
        for client in self.clients.values_mut() {
            client.available.remove(&key);
        }
    }

    /// Adds the substream of a client.
    pub fn add_client(&mut self, now: Instant) -> LinkId {
        let client = Client {
            wanted: BTreeMap::new(),
            available: BTreeSet::new(),
            may_want_new: false,
            offer: None,
            queue: VecDeque::new(),
            taken: 0,
            sent: 0,
            received: 0,
            last_offer: now,
            turn_end: now,
            last_served: now,
            helped_until: now + FIRST_WAIT,
        };
        let link = self.next_link.take_next();
        self.clients.insert(link, client);
        link
    }

    /// Removes a substream, and returns the bytes that its client has confirmed.
    pub fn remove_client(&mut self, link: LinkId) -> ByteCount {
        let Some(mut client) = self.clients.remove(&link) else { return ByteCount::ZERO };
        for key in Vec::from_iter(client.wanted.keys().copied()) {
            client.remove_want(&key, &mut self.demand);
        }
        ByteCount::new(client.received)
    }

    /// Handles a message of a client.
    ///
    /// # Errors
    /// The client wants too many blocks, or the message is not allowed now.
    pub fn on_request(
        &mut self,
        link: LinkId,
        request: &SwarmRequest,
        now: Instant,
    ) -> Result<(), WireError> {
        let Some(client) = self.clients.get_mut(&link) else { return Ok(()) };
        match request {
            SwarmRequest::Join(_) => return Err(WireError::Invalid("a second root on one substream")),
            SwarmRequest::Want(cids) => {
                for cid in cids {
                    let key = BlockKey::from(cid);
                    if client.wanted.insert(key, (*cid).into()).is_none() {
                        *self.demand.entry(key).or_default() += 1;
                    }
                    if client.wanted.len() > MAX_WANTED {
                        return Err(WireError::Invalid("too many wanted blocks"));
                    }
                    client.may_want_new |= self.held.contains_key(&key) && client.available.insert(key);
                }
            }
            SwarmRequest::Cancel(cids) => {
                for key in cids.iter().map(BlockKey::from) {
                    if client.remove_want(&key, &mut self.demand) {
                        let size = self.held.get(&key).map_or(0, |block| block.size);
                        let until = client.helped_until.max(now) + self.speed.time_at_best(size.into()) * 2;
                        client.helped_until = until.min(now + MAX_WAIT);
                        client.last_served = now;
                    }
                }
            }
            SwarmRequest::Take(answers) => return self.on_answer(link, answers, now),
            SwarmRequest::Received(total) => {
                let total = total.get().clamp(client.received, client.sent);
                self.speed.add(total - client.received, now);
                client.received = total;
            }
        }
        Ok(())
    }

    /// Queues the offered blocks that a client takes.
    fn on_answer(&mut self, link: LinkId, answers: &[bool], now: Instant) -> Result<(), WireError> {
        let Some(client) = self.clients.get_mut(&link) else { return Ok(()) };
        let offer = client.offer.take_if(|offer| offer.is_sent && offer.blocks.len() == answers.len());
        let offer = offer.ok_or(WireError::Invalid("an answer that matches no offer"))?;
        if offer.is_timed {
            let sample = now.saturating_duration_since(client.last_offer).min(MAX_ROUND_TRIP);
            let earlier = if self.round_trip.is_zero() { sample } else { self.round_trip };
            self.round_trip = (earlier * 3 + sample) / 4;
        }
        for ((key, cid, block), is_taken) in offer.blocks.into_iter().zip(answers) {
            client.remove_want(&key, &mut self.demand);
            if *is_taken {
                let size = u64::from(block.size);
                let total = if block.offers == 0 { &mut self.first_bytes } else { &mut self.repeated_bytes };
                *total += size;
                client.taken += size;
                client.queue.push_back((cid, size));
            }
        }
        Ok(())
    }

    /// Makes offers while the line has room. Returns whether it has made any. Call it after each change, and a few times a second.
    pub fn schedule(&mut self, now: Instant) -> bool {
        self.speed.add(0, now);
        let window = self.speed.bytes_in(LEAD_TIME + self.round_trip * 2).max(MIN_WINDOW);
        let in_turn = self.clients.values().filter(|client| now < client.turn_end);
        let mut pending = in_turn.map(Client::pending).sum::<u64>();
        let mut has_offered = false;
        while pending < window
            && let Some((link, only_new)) = self.choose_client(window, now)
        {
            pending += self.make_offer(link, only_new, window / 2, now);
            has_offered = true;
        }
        has_offered
    }

    /// Returns the client for the next offer, and whether it is to get only blocks that were never offered.
    fn choose_client(&mut self, window: u64, now: Instant) -> Option<(LinkId, bool)> {
        let is_publisher = self.role == Role::Publisher;
        let may_repeat = !is_publisher || self.repeated_bytes < FREE_REPEATS + self.first_bytes / 8;
        let mut choices = Vec::new();
        for (link, client) in &mut self.clients {
            let is_busy =
                client.offer.is_some() || client.pending() >= window || client.queue.len() > MAX_LISTED;
            if is_busy || client.available.is_empty() {
                continue;
            }
            let is_new = |key: &BlockKey| self.held.get(key).is_some_and(|block| block.offers == 0);
            client.may_want_new = is_publisher && client.may_want_new && client.available.iter().any(is_new);
            if client.may_want_new || may_repeat || now >= client.helped_until {
                let jitter = Duration::from_millis(self.random.random_range(0..JITTER_MS));
                choices.push((Reverse(client.may_want_new), client.last_served + jitter, *link));
            }
        }
        choices.into_iter().min().map(|(Reverse(only_new), _, link)| (link, only_new))
    }

    /// Offers a client at least one block, and further ones up to `limit` bytes. Returns their size.
    fn make_offer(&mut self, link: LinkId, only_new: bool, limit: u64, now: Instant) -> u64 {
        let Some(client) = self.clients.get_mut(&link) else { return 0 };
        let mut ranked = Vec::new();
        for key in &client.available {
            if let Some(block) = self.held.get(key).filter(|block| !only_new || block.offers == 0) {
                let demand = Reverse(self.demand.get(key).copied());
                // Blocks with links come first, because the client learns from them what else it lacks.
                ranked.push((block.is_leaf, block.offers, demand, self.random.random::<u32>(), *key));
            }
        }
        ranked.sort_unstable();
        let mut blocks = Vec::new();
        let mut size = 0;
        for (.., key) in ranked.into_iter().take(MAX_LISTED) {
            let Some((block, cid)) = self.held.get_mut(&key).zip(client.wanted.get(&key)) else { continue };
            if !blocks.is_empty() && size + u64::from(block.size) > limit {
                break;
            }
            blocks.push((key, cid.clone(), *block));
            size += u64::from(block.size);
            block.offers = block.offers.saturating_add(1);
        }
        let is_timed = client.pending() == 0;
        client.offer = Some(OpenOffer { blocks, size, is_sent: false, is_timed });
        client.last_offer = now;
        client.turn_end = now + self.speed.time_at_best(client.pending()).min(MAX_TURN);
        client.last_served = now;
        size
    }

    /// Returns what to send to a client next, and counts it as sent.
    pub fn next_step(&mut self, link: LinkId) -> Option<UploadStep> {
        let client = self.clients.get_mut(&link)?;
        if let Some(offer) = client.offer.as_mut().filter(|offer| !offer.is_sent) {
            offer.is_sent = true;
            let blocks = offer.blocks.iter().map(|(_, cid, _)| cid.to_cid()).collect();
            return Some(UploadStep::Offer(SwarmOffer { blocks }));
        }
        let mut blocks = Vec::new();
        let end = client.sent + STEP_SIZE;
        while client.sent < end
            && let Some((cid, size)) = client.queue.pop_front()
        {
            blocks.push(cid.to_cid());
            client.sent += size;
        }
        (!blocks.is_empty()).then_some(UploadStep::Blocks(blocks))
    }
}
