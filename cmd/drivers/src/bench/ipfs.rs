//! `cargo drivers bench ipfs`: transfers with Bitswap between pop and Kubo, compared with those between two Kubos.
//!
//! Each transfer has a new client, and its time includes connecting. The benchmark fails if a byte differs.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use pop_testkit::json::string_field;
use pop_testkit::{Node, path_to_str, random_bytes};
use pop_units::ByteCount;
use tempfile::TempDir;

use super::{Measurement, flush_disks, run_measurements};
use crate::flags::Flags;
use crate::kubo::Kubo;
use crate::table::RowLimit::AtMost;
use crate::table::{MeasurementRow, measure_pairs, to_mib};
use crate::{binary, files};

/// The delay of the proxy in each direction.
const DELAY: Duration = Duration::from_millis(25);
/// The number of reads that the proxy holds in each direction: up to 64 MiB.
const PROXY_QUEUE: usize = 1024;

const MEASUREMENTS: [Measurement<IpfsBench>; 4] = [
    ("near", IpfsBench::near),
    ("far", IpfsBench::far),
    ("serve", IpfsBench::serve),
    ("files", IpfsBench::many_files),
];

/// The programs, and the Kubo that has the content.
struct IpfsBench {
    pop: PathBuf,
    ipfs: PathBuf,
    provider: Kubo,
    file: PathBuf,
    cid: String,
    size: ByteCount,
    files: u64,
    rounds: u32,
    folder: TempDir,
}

/// Runs the benchmark.
pub(super) fn run(args: &[&str]) -> Result<bool> {
    let with_value = ["--kubo", "--size", "--files", "--repeat", "--only", "--pop", "--dir"];
    let flags = Flags::parse(args, &with_value, &["--json"])?;
    let only = flags.selected_names(MEASUREMENTS.map(|(name, _)| name))?;
    let ipfs = PathBuf::from(flags.value("--kubo").context("--kubo PATH is required")?);
    let (size, files) =
        (flags.parse_value("--size", "256MiB")?, flags.parse_count("--files", "10000")?.into());
    let (rounds, pop) = (flags.parse_count("--repeat", "3")?, binary::find_or_build(flags.value("--pop"))?);
    let folder = flags.temporary_folder()?;
    let (provider, file) = (Kubo::start(&ipfs, &folder.path().join("provider"))?, folder.path().join("file"));
    files::write_random(&file, size)?;
    let bench =
        IpfsBench { cid: provider.add(&file)?, pop, ipfs, provider, file, size, files, rounds, folder };
    run_measurements(&bench, &MEASUREMENTS, &only, flags.has_switch("--json"))
}

impl IpfsBench {
    fn near(&self) -> Result<Vec<MeasurementRow>> {
        self.compare_clients(
            &format!("{} from Kubo ÷ Kubo from Kubo, time", self.size),
            1.0,
            &self.provider.address()?,
        )
    }

    fn far(&self) -> Result<Vec<MeasurementRow>> {
        self.compare_clients(
            "the same with a round trip of 50 ms",
            0.5,
            &start_proxy(&self.provider.address()?)?,
        )
    }

    fn serve(&self) -> Result<Vec<MeasurementRow>> {
        let node = Node::start_in(&self.pop, &self.folder.path().join("sharer"), &["--ipfs", "share"])?;
        let file = node.call(&["get", "--keep-only", &format!("{}/file", node.publish(&self.file)?)])?;
        let (cid, from_pop, from_kubo) =
            (string_field(&file, "cid")?, node.address()?, self.provider.address()?);
        let pairs = measure_pairs(
            self.rounds,
            || self.kubo_get(&from_kubo, &self.cid),
            || self.kubo_get(&from_pop, &cid),
        )?;
        Ok(vec![
            MeasurementRow::from_ratios("Kubo from pop ÷ Kubo from Kubo, time", AtMost(1.0), &pairs, "s"),
            MeasurementRow::new(
                "peak memory of pop as provider",
                AtMost(96.0),
                "MiB",
                vec![to_mib(node.peak_memory()?)],
            ),
        ])
    }

    fn many_files(&self) -> Result<Vec<MeasurementRow>> {
        let tree = self.folder.path().join("tree");
        std::fs::create_dir(&tree)?;
        for number in 0..self.files {
            std::fs::write(tree.join(number.to_string()), random_bytes(10 << 10, number))?;
        }
        let (cid, peer) = (self.provider.add(&tree)?, self.provider.address()?);
        let pin = || {
            self.time_kubo(&peer, |kubo, _| kubo.call(&["pin", "add", &cid]).map(drop))
                .map(|(seconds, _)| seconds)
        };
        let get = || {
            let (seconds, node, _folder) = self.time_pop(&["get", &cid, "--peer", &peer, "--keep-only"])?;
            node.call(&["get", &cid, "--output", "copy"])?;
            files::check_equal_folders(&tree, &node.file("copy"), &[]).map(|_| seconds)
        };
        let name = format!("{} files of 10 KiB from Kubo ÷ `ipfs pin add`, time", self.files);
        Ok(vec![MeasurementRow::from_ratios(name, AtMost(1.0), &measure_pairs(self.rounds, pin, get)?, "s")])
    }

    /// Lets Kubo and pop fetch the large file from a peer.
    fn compare_clients(&self, name: &str, limit: f64, peer: &str) -> Result<Vec<MeasurementRow>> {
        let mut memory = Vec::new();
        let get = || {
            let (seconds, node, _folder) =
                self.time_pop(&["get", &self.cid, "--peer", peer, "--output", "copy"])?;
            memory.push(to_mib(node.peak_memory()?));
            files::check_equal(&self.file, &node.file("copy")).map(|_| seconds)
        };
        let pairs = measure_pairs(self.rounds, || self.kubo_get(peer, &self.cid), get)?;
        Ok(vec![
            MeasurementRow::from_ratios(name, AtMost(limit), &pairs, "s"),
            MeasurementRow::new("peak memory of pop in that", AtMost(96.0), "MiB", memory),
        ])
    }

    /// Returns the seconds in which a new Kubo fetches the large file from a peer.
    fn kubo_get(&self, peer: &str, cid: &str) -> Result<f64> {
        let get = |kubo: &Kubo, copy: &Path| {
            kubo.call(&["get", "--progress=false", "--output", path_to_str(copy)?, cid]).map(drop)
        };
        let (seconds, folder) = self.time_kubo(peer, get)?;
        files::check_equal(&self.file, &folder.path().join("copy")).map(|_| seconds)
    }

    /// Returns the seconds in which a new Kubo connects to a peer and does `work`, and the folder with the path `copy`.
    fn time_kubo(&self, peer: &str, work: impl Fn(&Kubo, &Path) -> Result<()>) -> Result<(f64, TempDir)> {
        let folder = tempfile::tempdir_in(self.folder.path())?;
        let kubo = Kubo::start(&self.ipfs, &folder.path().join("repo"))?;
        flush_disks();
        let started = Instant::now();
        kubo.call(&["swarm", "connect", peer])?;
        work(&kubo, &folder.path().join("copy"))?;
        Ok((started.elapsed().as_secs_f64(), folder))
    }

    /// Returns the seconds that a command takes on a new node, the node and its folder.
    fn time_pop(&self, command: &[&str]) -> Result<(f64, Node, TempDir)> {
        let folder = tempfile::tempdir_in(self.folder.path())?;
        let node = Node::start_in(&self.pop, folder.path(), &["--ipfs", "fetch"])?;
        flush_disks();
        let started = Instant::now();
        node.call(command)?;
        Ok((started.elapsed().as_secs_f64(), node, folder))
    }
}

/// Starts a proxy for a TCP address on loopback that delays both directions, and returns its multiaddr. It runs until the
/// process ends.
fn start_proxy(peer: &str) -> Result<String> {
    let (port, id) = peer.trim_start_matches("/ip4/127.0.0.1/tcp/").split_once('/').context("no peer ID")?;
    let (listener, port) = (TcpListener::bind("127.0.0.1:0")?, port.parse::<u16>()?);
    let address = format!("/ip4/127.0.0.1/tcp/{}/{id}", listener.local_addr()?.port());
    thread::spawn(move || -> Result<()> {
        loop {
            let (client, server) = (listener.accept()?.0, TcpStream::connect(("127.0.0.1", port))?);
            forward(client.try_clone()?, server.try_clone()?)?;
            forward(server, client)?;
        }
    });
    Ok(address)
}

/// Copies the bytes of one direction, each after [`DELAY`].
fn forward(mut from: TcpStream, mut to: TcpStream) -> Result<()> {
    to.set_nodelay(true)?;
    let (sender, queue) = mpsc::sync_channel(PROXY_QUEUE);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + DELAY, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in queue {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)?;
        }
        to.shutdown(Shutdown::Write)
    });
    Ok(())
}
