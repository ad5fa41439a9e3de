//! A publisher and seven followers on simulated lines of 20 Mbit/s, with a round trip of 40 ms.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use pop_dag::Cid;
use pop_units::ByteCount;

use super::leaf;
use crate::swarm::{Downloader, LinkId, Role, UploadStep, Uploader};
use crate::wire::swarm::{SwarmOffer, SwarmRequest};

const NODES: usize = 8;
/// The step of the clock, which is also the time of a message in one direction.
const TICK: Duration = Duration::from_millis(20);
/// The bytes that a line carries in one step and direction.
const LINE: u64 = 50_000;
const MIB: u64 = 1 << 20;

/// What is wrong with the first follower.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    /// It offers blocks, and never sends them.
    Lies,
    /// Its line has a twentieth of the speed.
    Slow,
    /// It disconnects after five seconds.
    Vanishes,
    /// It reaches only the publisher.
    Isolated,
}

#[derive(Clone, Copy, Debug)]
struct Scenario {
    blocks: usize,
    block_size: u64,
    /// The time between the starts of two followers.
    gap: Duration,
    fault: Fault,
}

const FIRST_VERSION: Scenario =
    Scenario { blocks: 32, block_size: MIB, gap: Duration::ZERO, fault: Fault::None };

enum Item {
    Offer(SwarmOffer),
    /// The bytes of a block that are still to arrive.
    Block(u64),
}

/// A substream.
struct Link {
    client: usize,
    server: usize,
    at_client: LinkId,
    at_server: LinkId,
    requests: Vec<SwarmRequest>,
    items: VecDeque<Item>,
    arrived: u64,
}

struct Simulation {
    scenario: Scenario,
    uploaders: Vec<Uploader>,
    downloaders: Vec<Downloader>,
    links: Vec<Link>,
    now: Instant,
    published: u64,
}

impl Simulation {
    /// Connects a follower to all nodes that have started before it.
    fn start(&mut self, node: usize, blocks: &[Cid]) {
        blocks.iter().for_each(|cid| self.downloaders[node].want(*cid));
        let pairs = (0..node).flat_map(|other| [(node, other), (other, node)]);
        for (client, server) in pairs.filter(|(client, _)| *client != 0) {
            if self.scenario.fault == Fault::Isolated && client.min(server) == 1 {
                continue;
            }
            let at_client = self.downloaders[client].add_server();
            let at_server = self.uploaders[server].add_client(self.now);
            let (requests, items) = Default::default();
            self.links.push(Link { client, server, at_client, at_server, requests, items, arrived: 0 });
        }
    }

    fn disconnect(&mut self, node: usize) {
        for link in self.links.extract_if(.., |link| link.client == node || link.server == node) {
            self.downloaders[link.client].remove_server(link.at_client);
            self.uploaders[link.server].remove_client(link.at_server);
        }
    }

    /// Returns the bytes that each link carries in this step. The busy links of a line share it.
    fn shares(&self) -> Vec<u64> {
        let is_first = |node: usize, fault: Fault| node == 1 && self.scenario.fault == fault;
        let line = |node: usize| if is_first(node, Fault::Slow) { LINE / 20 } else { LINE };
        let mut up: [u64; NODES] = std::array::from_fn(line);
        let mut down = up;
        let mut shares = vec![0; self.links.len()];
        let mut busy: Vec<_> = self.links.iter().enumerate().collect();
        busy.retain(|(_, link)| {
            matches!(link.items.front(), Some(Item::Block(_))) && !is_first(link.server, Fault::Lies)
        });
        let step = LINE / 50;
        while !busy.is_empty() {
            busy.retain(|(index, link)| {
                let bytes = step.min(up[link.server]).min(down[link.client]);
                up[link.server] -= bytes;
                down[link.client] -= bytes;
                shares[*index] += bytes;
                bytes > 0
            });
        }
        shares
    }

    /// Delivers what was sent in the previous step, and sends what follows from it.
    fn step(&mut self) {
        let shares = self.shares();
        let now = self.now;
        let size = self.scenario.block_size;
        for (link, mut share) in self.links.iter_mut().zip(shares) {
            for request in link.requests.drain(..) {
                self.uploaders[link.server].on_request(link.at_server, &request, now).unwrap();
            }
            let downloader = &mut self.downloaders[link.client];
            while let Some(item) = link.items.front_mut() {
                match item {
                    Item::Offer(offer) => downloader.on_offer(link.at_client, offer, now).unwrap(),
                    Item::Block(left) => {
                        let bytes = share.min(*left);
                        share -= bytes;
                        *left -= bytes;
                        link.arrived += bytes;
                        self.published += if link.server == 0 { bytes } else { 0 };
                        if *left > 0 {
                            break;
                        }
                        let cid = downloader.next_owed(link.at_client).unwrap();
                        downloader.on_block(link.at_client);
                        self.uploaders[link.client].add_block(&cid, ByteCount::new(size));
                    }
                }
                link.items.pop_front();
            }
        }
        for (uploader, downloader) in self.uploaders.iter_mut().zip(&mut self.downloaders) {
            uploader.schedule(now);
            downloader.on_tick(now);
        }
        for link in &mut self.links {
            link.requests = self.downloaders[link.client].take_requests(link.at_client);
            link.requests.push(SwarmRequest::Received(ByteCount::new(link.arrived)));
            while let Some(step) = self.uploaders[link.server].next_step(link.at_server) {
                match step {
                    UploadStep::Offer(offer) => link.items.push_back(Item::Offer(offer)),
                    UploadStep::Blocks(cids) => link.items.extend(cids.iter().map(|_| Item::Block(size))),
                }
            }
        }
    }
}

/// Runs a scenario until all followers without a fault are complete. Returns the publisher's upload in percent of the size, and the
/// time from the last start in percent of the time that one line needs for the size.
fn run(scenario: Scenario, seed: u64) -> (u64, u64) {
    let begun = Instant::now();
    let blocks = Vec::from_iter((0..scenario.blocks).map(leaf));
    let role = |node: u64| if node == 0 { Role::Publisher } else { Role::Follower };
    let uploaders = (0..).take(NODES).map(|node| Uploader::new(role(node), seed * 8 + node, begun)).collect();
    let downloaders = (0..NODES).map(|_| Downloader::default()).collect();
    let mut swarm =
        Simulation { scenario, uploaders, downloaders, links: Vec::new(), now: begun, published: 0 };
    blocks.iter().for_each(|cid| swarm.uploaders[0].add_block(cid, ByteCount::new(scenario.block_size)));
    let first_awaited = if matches!(scenario.fault, Fault::Slow | Fault::Vanishes) { 2 } else { 1 };
    let mut started = 1;
    let mut next_start = begun;
    let mut steps = 0;
    while started < NODES || !swarm.downloaders[first_awaited..].iter().all(Downloader::is_done) {
        while started < NODES && swarm.now >= next_start {
            swarm.start(started, &blocks);
            started += 1;
            next_start += scenario.gap;
            steps = 0;
        }
        if scenario.fault == Fault::Vanishes && swarm.now == begun + Duration::from_secs(5) {
            swarm.disconnect(1);
        }
        swarm.step();
        swarm.now += TICK;
        steps += 1;
        assert!(steps < 10_000, "{scenario:?} does not complete with seed {seed}");
    }
    let size = u64::try_from(scenario.blocks).unwrap() * scenario.block_size;
    (swarm.published * 100 / size, steps * LINE * 100 / size)
}

/// Checks the limits for the results of [`run`] with several seeds.
fn check(scenario: Scenario, max_upload: u64, max_time: u64) {
    for seed in 0..3 {
        let (upload, time) = run(scenario, seed);
        assert!(upload <= max_upload && time <= max_time, "{scenario:?}, seed {seed}: {upload} %, {time} %");
    }
}

#[test]
fn the_publisher_sends_little_more_than_one_copy() {
    check(FIRST_VERSION, 130, 135);
    check(Scenario { blocks: 128, block_size: MIB / 8, ..FIRST_VERSION }, 130, 125);
}

#[test]
fn that_holds_if_the_followers_start_one_after_another() {
    for seconds in [2, 5] {
        check(Scenario { gap: Duration::from_secs(seconds), ..FIRST_VERSION }, 150, 160);
    }
}

#[test]
fn a_single_changed_block_doubles_its_holders_in_each_round() {
    check(Scenario { blocks: 1, ..FIRST_VERSION }, 400, 420);
}

#[test]
fn a_faulty_follower_delays_the_others_little() {
    for fault in [Fault::Lies, Fault::Slow, Fault::Vanishes] {
        check(Scenario { fault, ..FIRST_VERSION }, 150, 220);
    }
}

#[test]
fn a_follower_that_reaches_no_other_gets_everything_from_the_publisher() {
    check(Scenario { fault: Fault::Isolated, ..FIRST_VERSION }, 230, 250);
}
