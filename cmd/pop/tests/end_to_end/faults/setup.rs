//! Nodes with a site and a zone, and the faults that strike the first of them.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use pop_testkit::http::HttpResponse;
use pop_testkit::{Node, flip_bit, random_bytes, wait_for};
use tempfile::TempDir;

use super::origin::{Origin, PUBLIC, body};
use crate::MIB;
use crate::daemon::{TIMEOUT, signal};

pub(super) const SITE: &str = "site.example";
pub(super) const ZONE: &str = "zone.example";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    /// In a small body, and in the middle of a large one.
    FlippedBit,
    FullDisk,
    SilentOrigin,
    /// Ten minutes ahead, all the time.
    WrongClock,
    /// An hour back, and later an hour ahead.
    JumpingClock,
    FailingBucket,
    /// The node runs, but its connections to the origin fail.
    NoWayToOrigin,
    /// The process is stopped, and keeps its connections.
    Frozen,
    /// The node is a place of its own, and has no connection to the other place.
    Partition,
}

pub(super) struct Setup {
    pub(super) nodes: Vec<Node>,
    pub(super) origin: Origin,
    fault: Fault,
    folder: TempDir,
}

/// Sends a request. Returns `None` if no head arrives within `limit`.
pub(super) fn get(
    node: &Node,
    host: &str,
    path: &str,
    headers: &str,
    limit: Duration,
) -> Option<HttpResponse> {
    send(node, &format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{headers}"), limit)
}

fn send(node: &Node, head: &str, limit: Duration) -> Option<HttpResponse> {
    let (mut stream, mut bytes) = (TcpStream::connect(node.gateway().unwrap()).unwrap(), Vec::new());
    stream.set_read_timeout(Some(limit)).unwrap();
    stream.write_all(format!("{head}Connection: close\r\n\r\n").as_bytes()).unwrap();
    let was_reset = stream.read_to_end(&mut bytes).is_err();
    HttpResponse::parse(&bytes, was_reset)
}

impl Setup {
    /// Starts the nodes, and deploys two versions.
    pub(super) fn start(fault: Fault, size: usize) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut setup = Self { nodes: Vec::new(), origin: Origin::start(), fault, folder };
        let [seed, bucket] = ["seed", "bucket"].map(|name| setup.folder.path().join(name));
        fs::write(&seed, random_bytes(32, 1)).unwrap();
        fs::create_dir(&bucket).unwrap();
        setup.set_clock(if fault == Fault::WrongClock { "+600" } else { "+0" });
        for at in 0..size {
            let (ordinal, mut flags) = (at.to_string(), crate::members::BEHIND_PROXY.to_vec());
            let addresses = Vec::from_iter(setup.nodes.iter().map(|node| node.address().unwrap()));
            if size > 1 {
                flags.extend([
                    "--identity-seed-file",
                    seed.to_str().unwrap(),
                    "--identity-ordinal",
                    &ordinal,
                ]);
                flags.extend(["--shared-cache", "on"]);
                flags.extend(addresses.iter().flat_map(|address| ["--bootstrap", address]));
            }
            if fault == Fault::Partition {
                flags.extend(["--location", if at == 0 { "DE" } else { "US" }]);
            }
            if fault == Fault::FailingBucket {
                flags.extend(["--backing-store", bucket.to_str().unwrap()]);
            }
            setup.nodes.push(Node::new(&flags).unwrap());
            let repo = setup.nodes[at].repo();
            fs::create_dir(repo).unwrap();
            if at == 0 && fault == Fault::FullDisk {
                let options = ["-t", "tmpfs", "-o", "size=320m,mode=700", "tmpfs"];
                assert!(Command::new("mount").args(options).arg(repo).status().unwrap().success());
            }
            fs::write(repo.join("config.toml"), format!("zones = [\"{ZONE}={}\"]\n", setup.origin.url))
                .unwrap();
            setup.start_node(at);
        }
        setup.wait_for_members();
        setup.deploy(1);
        setup.deploy(2);
        setup
    }

    pub(super) fn deploy(&self, version: u8) {
        let node = self.nodes.last().unwrap();
        fs::create_dir_all(node.file("dist")).unwrap();
        for path in PUBLIC {
            fs::write(node.file(&format!("dist{path}")), body(SITE, path, version)).unwrap();
        }
        // After a failure of the bucket, a deploy says so until the node has reached it again.
        let deploy = || match node.call(&["site", "deploy", SITE, "dist"]) {
            Err(error) if self.fault == Fault::FailingBucket && error.code == Some(5) => Ok(None),
            deployed => Ok(Some(deployed?)),
        };
        wait_for("deploy", TIMEOUT, deploy).unwrap();
    }

    /// Returns the nodes that can answer during the fault, and learn of changes.
    pub(super) fn running(&self) -> &[Node] {
        &self.nodes[usize::from(matches!(self.fault, Fault::Frozen | Fault::Partition))..]
    }

    pub(super) fn inject(&mut self) {
        // This stores all bodies, and empties the caches in memory.
        self.restart();
        let node = &self.nodes[0];
        match self.fault {
            Fault::FlippedBit => {
                for (host, version) in [(SITE, 2), (ZONE, 1)] {
                    flip_bit(node.repo(), &body(host, "/small", version)[100..164]).unwrap();
                    flip_bit(node.repo(), &body(host, "/large", version)[2 * MIB - 64..2 * MIB]).unwrap();
                }
            }
            Fault::FullDisk => {
                let mut filler = File::create(node.repo().join("filler")).unwrap();
                while filler.write_all(&vec![1; MIB]).is_ok() {}
            }
            Fault::SilentOrigin => self.origin.change(|origin| origin.is_silent = true),
            Fault::WrongClock => {}
            Fault::JumpingClock => self.set_clock("-3600"),
            Fault::FailingBucket => {
                let bucket = self.folder.path().join("bucket");
                fs::rename(&bucket, bucket.with_extension("away")).unwrap();
                fs::write(bucket, "").unwrap();
            }
            Fault::NoWayToOrigin => {
                let name =
                    send(node, &format!("OPTIONS /name HTTP/1.1\r\nHost: {ZONE}\r\n"), TIMEOUT).unwrap();
                self.origin.change(|origin| origin.refused = Some(name.text()));
            }
            Fault::Frozen => signal(node.pid().unwrap(), "-STOP"),
            Fault::Partition => self.change_blocked("add"),
        }
    }

    /// Purges the files of the zone through different nodes, and rolls the site back.
    pub(super) fn purge_and_roll_back(&self) {
        for (path, node) in PUBLIC.into_iter().zip(self.running().iter().cycle()) {
            node.call(&["zone", "purge", ZONE, path]).unwrap();
        }
        // The nodes have rolled back, and the command says that the bucket has not.
        if let Err(error) = self.running()[0].call(&["site", "rollback", SITE, "--no-fallback"]) {
            assert_eq!((self.fault, error.code), (Fault::FailingBucket, Some(5)), "{error}");
        }
    }

    /// Ends the fault, and restarts its node unless that was only cut off.
    pub(super) fn heal(&mut self) {
        match self.fault {
            Fault::FlippedBit | Fault::WrongClock => {}
            Fault::FullDisk => {
                self.restart();
                fs::remove_file(self.nodes[0].repo().join("filler")).unwrap();
            }
            Fault::SilentOrigin => self.origin.change(|origin| origin.is_silent = false),
            Fault::JumpingClock => self.set_clock("+3600"),
            Fault::FailingBucket => {
                let bucket = self.folder.path().join("bucket");
                fs::remove_file(&bucket).unwrap();
                fs::rename(bucket.with_extension("away"), bucket).unwrap();
            }
            Fault::NoWayToOrigin => self.origin.change(|origin| origin.refused = None),
            Fault::Frozen => self.nodes[0].kill(),
            Fault::Partition => {
                self.change_blocked("remove");
                return self.wait_for_members();
            }
        }
        self.restart();
    }

    /// Adds the other nodes to those that the first one blocks, or removes them.
    fn change_blocked(&self, change: &str) {
        self.nodes[0].call(&["config", change, "block_peer", "127.0.0.0/8"]).unwrap();
    }

    fn restart(&mut self) {
        if self.nodes[0].pid().is_some() {
            assert!(self.nodes[0].stop().unwrap().success(), "{}", self.nodes[0].log_tail());
        }
        self.start_node(0);
        self.wait_for_members();
    }

    fn start_node(&mut self, at: usize) {
        let has_clock = at == 0 && matches!(self.fault, Fault::WrongClock | Fault::JumpingClock);
        let (clock, node) = (self.folder.path().join("clock"), &mut self.nodes[at]);
        let log = File::options().create(true).append(true).open(node.file("log")).unwrap();
        let started = node.start_daemon_with(|command| {
            if has_clock {
                let library =
                    format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
                assert!(Path::new(&library).exists(), "install faketime");
                command.env("LD_PRELOAD", library).env("FAKETIME_TIMESTAMP_FILE", clock);
                command.env("FAKETIME_NO_CACHE", "1").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
            }
            Ok(command.stdout(log.try_clone()?).stderr(log).spawn()?)
        });
        started.unwrap();
    }

    /// Sets the offset of the first node's clock in seconds. The node never reads half of the file.
    fn set_clock(&self, offset: &str) {
        let next = self.folder.path().join("next");
        fs::write(&next, offset).unwrap();
        fs::rename(next, self.folder.path().join("clock")).unwrap();
    }

    /// Waits until each node reaches all others with a purge.
    fn wait_for_members(&self) {
        for other in &self.nodes[1..] {
            self.nodes[0].call(&["connect", &other.address().unwrap()]).unwrap();
        }
        for node in &self.nodes {
            let has_all = || {
                let purge = node.call(&["zone", "purge", ZONE, "/unused"])?;
                let members = purge["confirmed"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .filter(|name| name.to_string().contains("member"));
                Ok((members.count() + 1 == self.nodes.len()).then_some(()))
            };
            wait_for("members", TIMEOUT, has_all).unwrap();
        }
    }
}

impl Drop for Setup {
    fn drop(&mut self) {
        if let Some(node) = self.nodes.first_mut().filter(|_| self.fault == Fault::FullDisk) {
            node.kill();
            let _ = Command::new("umount").arg(node.repo()).status();
        }
    }
}
