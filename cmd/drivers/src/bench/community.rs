//! `bench community`: a publisher and seven followers on slow lines, beside a BitTorrent swarm on the same lines.

mod bittorrent;

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use pop_testkit::json::string_field;
use pop_testkit::{Nat, random_bytes, wait_for};
use pop_units::ByteCount;
use serde_json::json;

pub(super) use self::bittorrent::run_tracker;
use crate::flags::Flags;
use crate::machine::{Machine, MachineLab, MachineNode, TIMEOUT};
use crate::table::{self, MeasurementRow, RowLimit, to_f64};
use crate::{binary, files, program};

/// The delay between a machine and the middle of the internet. A round trip takes 40 ms.
const DELAY: Duration = Duration::from_millis(10);
/// The NATs of the followers.
const FOLLOWERS: [Nat; 7] = [Nat::None, Nat::None, Nat::Cone, Nat::None, Nat::None, Nat::Cone, Nat::None];
/// The published file, in the folder of the lab.
const CONTENT: &str = "data.bin";

/// The machines and the content of one round.
struct Community {
    lab: MachineLab,
    /// The machine with the relay and the tracker. It has no content.
    server: Machine,
    publisher: Machine,
    followers: Vec<Machine>,
    size: ByteCount,
    /// The time between the starts of two followers.
    gap: Duration,
}

/// The result of sending a version to all followers.
#[derive(Clone, Copy)]
struct Delivery {
    seconds: f64,
    /// All that the publisher has sent, with headers, divided by the size.
    copies: f64,
}

/// The results of one round.
struct Round {
    bittorrent: Delivery,
    first: Delivery,
    second_seconds: f64,
    drop_seconds: f64,
}

/// Runs the benchmark.
pub(super) fn run(args: &[&str]) -> Result<bool> {
    let flags = Flags::parse(args, &["--size", "--gap", "--repeat", "--pop", "--dir"], &["--json"])?;
    program::check_installed(&[("aria2c", "aria2"), ("mktorrent", "mktorrent"), ("tc", "iproute2")])?;
    let pop = std::path::absolute(binary::find_or_build(flags.value("--pop"))?)?;
    let size = flags.parse_value("--size", "32MiB")?;
    let gap = Duration::from_secs(flags.parse_value("--gap", "0")?);
    let mut rounds = Vec::new();
    for _ in 0..flags.parse_count("--repeat", "3")? {
        let folder = flags.temporary_folder()?;
        rounds.push(Community::new(&std::path::absolute(folder.path())?, size, gap)?.measure(&pop)?);
    }
    table::print_rows(&to_rows(&rounds, size), flags.has_switch("--json"));
    Ok(true)
}

fn to_rows(rounds: &[Round], size: ByteCount) -> Vec<MeasurementRow> {
    let values = |pick: fn(&Round) -> f64| rounds.iter().map(pick).collect::<Vec<_>>();
    let pairs = |pick: fn(&Round) -> (f64, f64)| rounds.iter().map(pick).collect::<Vec<_>>();
    let their_copies = table::median(&values(|round| round.bittorrent.copies));
    vec![
        MeasurementRow::new(
            format!("{size} to seven followers: the publisher's upload ÷ the size"),
            RowLimit::AtMost(1.5),
            "",
            values(|round| round.first.copies),
        )
        .with_note(&format!("BitTorrent {their_copies:.2}")),
        MeasurementRow::from_ratios(
            "the same: time ÷ BitTorrent",
            RowLimit::AtMost(1.0),
            &pairs(|round| (round.bittorrent.seconds, round.first.seconds)),
            "s",
        ),
        MeasurementRow::from_ratios(
            "a second version with 1 % changed, from `add` on: time ÷ the first",
            RowLimit::AtMost(0.1),
            &pairs(|round| (round.first.seconds, round.second_seconds)),
            "s",
        ),
        MeasurementRow::new(
            "a dropped copy is shown as missing",
            RowLimit::AtMost(10.0),
            "s",
            values(|round| round.drop_seconds),
        ),
    ]
}

impl Community {
    /// Creates the machines and the content.
    fn new(folder: &Path, size: ByteCount, gap: Duration) -> Result<Self> {
        let mut lab = MachineLab::new(folder, folder)?;
        let mut add = |name: &str, nat: Nat| {
            let machine = lab.add_with_delay(name, nat, DELAY)?;
            machine.limit_line().map(|()| machine)
        };
        let server = add("server", Nat::None)?;
        let publisher = add("publisher", Nat::None)?;
        let followers = FOLLOWERS.iter().enumerate().map(|(number, nat)| add(&format!("f{number}"), *nat));
        let followers = followers.collect::<Result<_>>()?;
        files::write_random(&folder.join(CONTENT), size)?;
        Ok(Self { lab, server, publisher, followers, size, gap })
    }

    fn content(&self) -> PathBuf {
        self.lab.folder.join(CONTENT)
    }

    /// Runs `fetch` for all followers, each after its gap, and measures until the last has returned.
    fn deliver<T: Sync>(&self, followers: &[T], fetch: impl Fn(&T) -> Result<()> + Sync) -> Result<Delivery> {
        let before = self.publisher.traffic("tx")?;
        let begun = Instant::now();
        std::thread::scope(|scope| {
            let mut threads = Vec::new();
            for (number, follower) in (0u32..).zip(followers) {
                let delay = self.gap * number;
                let fetch = &fetch;
                threads.push(scope.spawn(move || {
                    std::thread::sleep(delay);
                    fetch(follower)
                }));
            }
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().map_err(|_| anyhow!("a thread panicked"))?)
        })?;
        let seconds = begun.elapsed().as_secs_f64();
        Ok(Delivery { seconds, copies: (self.publisher.traffic("tx")? - before) / to_f64(self.size.get()) })
    }

    /// Measures one round. The publisher and each follower need one command for the first version.
    fn measure(&self, pop: &Path) -> Result<Round> {
        eprintln!("BitTorrent ...");
        let bittorrent = bittorrent::measure(self)?;
        eprintln!("pop ...");
        let relay = MachineNode::start(pop, self.server.clone(), "--relay on --peer-access all")?;
        let id = string_field(&relay.node.ping()?, "peer_id")?;
        let flags = format!("--bootstrap /ip4/{}/tcp/41504/p2p/{id}", self.server.address());
        let start = |machine: &Machine| MachineNode::start(pop, machine.clone(), &flags);
        let publisher = start(&self.publisher)?;
        let followers = self.followers.iter().map(start).collect::<Result<Vec<_>>>()?;
        for (follower, _) in followers.iter().zip(FOLLOWERS).filter(|(_, nat)| *nat != Nat::None) {
            let is_relayed =
                || anyhow::Ok(follower.node.ping()?["addresses"].to_string().contains("p2p-circuit"));
            wait_for("address at the relay", TIMEOUT, || Ok(is_relayed()?.then_some(())))?;
        }
        let added = publisher.pop(&format!("add {CONTENT} --name data --invite"))?;
        let space = self.size.saturating_mul(3).get();
        let follow = format!("follow {} --space {space}B", string_field(&added, "invitation")?);
        let first = self.deliver(&followers, |follower| follower.pop(&follow).map(drop))?;
        self.check_copies(&followers, &string_field(&added, "root")?)?;

        let changed = random_bytes(self.size.as_usize() / 100, rand::random());
        File::options().write(true).open(self.content())?.write_all_at(&changed, self.size.get() / 2)?;
        let begun = Instant::now();
        let root = string_field(&publisher.pop(&format!("add {CONTENT} --name data"))?, "root")?;
        for follower in &followers {
            wait_for("second version", TIMEOUT, || {
                let list = follower.node.call_method("pop_followList", &json!({}))?;
                Ok((list["follows"][0]["root"] == root).then_some(()))
            })?;
        }
        let second_seconds = begun.elapsed().as_secs_f64();
        self.check_copies(&followers, &root)?;
        let drop_seconds = measure_drop(&publisher, followers.first().context("no follower")?, &root)?;
        Ok(Round { bittorrent, first, second_seconds, drop_seconds })
    }

    /// Checks that each follower returns the current content for a root.
    fn check_copies(&self, followers: &[MachineNode], root: &str) -> Result<()> {
        let copy = self.lab.folder.join("copy");
        for follower in followers {
            follower.pop(&format!("get {root}/data -o copy"))?;
            files::check_equal(&self.content(), &copy)?;
            fs::remove_file(&copy)?;
        }
        Ok(())
    }
}

/// Returns the seconds from the command that drops a follower's copy until the publisher no longer lists it.
fn measure_drop(publisher: &MachineNode, follower: &MachineNode, root: &str) -> Result<f64> {
    let id = string_field(&follower.node.ping()?, "peer_id")?;
    let wait_until_listed = |expected: bool| {
        wait_for("change of the replicas", TIMEOUT, || {
            let replicas = publisher.pop(&format!("replicas {root}"))?;
            Ok((replicas.to_string().contains(&id) == expected).then_some(()))
        })
    };
    wait_until_listed(true)?;
    let begun = Instant::now();
    follower.pop("follow rm data")?;
    wait_until_listed(false).map(|()| begun.elapsed().as_secs_f64())
}
