//! `cargo drivers ipfs`: pop and Kubo find each other's content and names through a DHT of Kubo servers.
//!
//! All nodes run in a network namespace of their own, which has no way out.

pub(crate) mod namespace;
mod network;

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pop_testkit::json::string_field;
use pop_testkit::{Node, path_to_str, wait_for};
use pop_units::ByteCount;

use self::network::{KuboNetwork, POLL_PAUSE, TIMEOUT};
use crate::flags::Flags;
use crate::kubo::Kubo;
use crate::table::{MeasurementRow, RowLimit, measure_pairs, print_rows, to_f64, to_mib};
use crate::{binary, files};

/// The path of a file in the folders that are exchanged.
const INNER_FILE: &str = "sub/inner";
/// How long a node is left alone before its memory or its packets are counted.
const IDLE_TIME: Duration = Duration::from_secs(3);

/// The clients of the DHT. None is told about another one.
struct DhtClients<'a> {
    network: &'a KuboNetwork,
    /// The Kubo that has content and names, and the one that asks for them.
    kubo_owner: Kubo,
    kubo_reader: Kubo,
    /// A node with a public address and `--ipfs share`.
    sharer: Node,
    /// A node without a public address, with `--ipfs fetch`.
    reader: Node,
}

/// Runs the driver. Returns whether all rows are within their limits.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    let with_value = ["--kubo", "--servers", "--repeat", "--pop", "--dir"];
    let flags = Flags::parse(args, &with_value, &["--json", namespace::INSIDE])?;
    let kubo = PathBuf::from(flags.value("--kubo").context("--kubo PATH is required")?);
    let (servers, rounds) = (flags.parse_value("--servers", "6")?, flags.parse_count("--repeat", "5")?);
    ensure!(servers >= 2, "--servers must be at least 2");
    let pop = binary::find_or_build(flags.value("--pop"))?;
    if !flags.has_switch(namespace::INSIDE) {
        return namespace::run_inside(&[args, &["--pop", path_to_str(&pop)?]].concat());
    }
    namespace::set_up()?;
    eprintln!("starting {servers} servers ...");
    let mut network = KuboNetwork::start(kubo, pop, flags.temporary_folder()?, servers)?;
    let entry = network.entry.clone().context("no server")?;
    let mut rows = DhtClients::start(&network, &entry)?.measure(rounds)?;
    fetch_without_daemon(&network, &entry, "first-visit")?;
    // From here on, the entry point is gone, and then the whole network.
    drop(network.servers.remove(0));
    rows.push(fetch_without_bootstrap(&network)?);
    rows.push(fetch_without_daemon(&network, &entry, "second-visit")?);
    network.servers.clear();
    rows.push(count_packets_when_off(&network, &entry)?);
    print_rows(&rows, flags.has_switch("--json"));
    Ok(rows.iter().all(|row| row.passes() != Some(false)))
}

impl<'a> DhtClients<'a> {
    fn start(network: &'a KuboNetwork, entry: &str) -> Result<Self> {
        let (kubo_owner, kubo_reader, listen) =
            (network.kubo_client()?, network.kubo_client()?, network.add_host()?);
        let sharer =
            network.pop("sharer", &["--ipfs", "share", "--ipfs-bootstrap", entry, "--listen", &listen])?;
        let reader = network.pop("reader", &["--ipfs", "fetch", "--ipfs-bootstrap", entry])?;
        Ok(Self { network, kubo_owner, kubo_reader, sharer, reader })
    }

    /// Takes the measurements while it counts the connections of the node without a public address.
    fn measure(mut self, rounds: u32) -> Result<Vec<MeasurementRow>> {
        let (pid, (running, ended)) = (self.reader.pid().context("no daemon")?, mpsc::channel::<()>());
        let counter = std::thread::spawn(move || {
            let mut most = 0;
            while ended.recv_timeout(Duration::from_millis(20)) == Err(mpsc::RecvTimeoutError::Timeout) {
                most = most.max(namespace::connections(pid, None)?);
            }
            anyhow::Ok(most)
        });
        let mut rows = vec![self.idle_memory()?];
        rows.extend(self.exchange_content()?);
        rows.push(self.read_in_two_visits()?);
        rows.extend(self.exchange_names(rounds)?);
        drop(running);
        let most = counter.join().ok().context("the counter of connections has panicked")??;
        let most = vec![to_f64(most.try_into()?)];
        rows.push(MeasurementRow::new(
            "most connections without a public address",
            RowLimit::AtMost(64.0),
            "",
            most,
        ));
        self.reader.stop()?;
        self.sharer.stop()?;
        Ok(rows)
    }

    /// Compares the memory of the sharing node with that of one with the same content and `--ipfs off`.
    fn idle_memory(&self) -> Result<MeasurementRow> {
        let (off, folder) = (self.network.pop("off", &[])?, write_folder(self.network, "idle")?);
        add_to_pop(&off, &folder)?;
        self.share(&folder)?;
        std::thread::sleep(IDLE_TIME);
        let (with, without) = (to_mib(self.sharer.resident_memory()?), to_mib(off.resident_memory()?));
        let name = "idle memory, `share` minus `off`";
        let row = MeasurementRow::new(name, RowLimit::AtMost(10.0), "MiB", vec![with - without]);
        Ok(row.with_note(&format!("{with:.1} against {without:.1} MiB")))
    }

    /// Fetches a file and a folder in each direction, and a file of a folder by its own CID.
    fn exchange_content(&self) -> Result<Vec<MeasurementRow>> {
        let (network, mut rows) = (self.network, Vec::new());
        // First, because Kubo asks the peers to which it is connected before it asks the DHT.
        let folder = write_folder(network, "pop-entities")?;
        self.share(&folder)?;
        let inner = folder.join(INNER_FILE);
        let cid = self.kubo_reader.call(&["add", "--only-hash", "--quieter", path_to_str(&inner)?])?;
        rows.push(self.kubo_get("Kubo gets a file of pop's folder by its own CID", cid.trim(), &inner)?);
        for kind in ["file", "folder"] {
            let write = if kind == "file" { write_file } else { write_folder };
            let ours = write(network, &format!("pop-{kind}"))?;
            let cid = self.share(&ours)?;
            rows.push(self.kubo_get(&format!("Kubo gets a {kind} from pop"), &cid, &ours)?);
            let theirs = write(network, &format!("kubo-{kind}"))?;
            let cid = add_to_kubo(&self.kubo_owner, &theirs)?;
            rows.push(pop_get(&self.reader, &format!("pop gets a {kind} from Kubo"), &cid, &theirs)?);
        }
        Ok(rows)
    }

    /// Lets Kubo read the start of a file, disconnect, and read the rest.
    fn read_in_two_visits(&self) -> Result<MeasurementRow> {
        let file = self.network.path("pop-long");
        // More than Kubo reads ahead.
        files::write_random(&file, ByteCount::MIB.saturating_mul(24))?;
        let cid = self.share(&file)?;
        let start = self.kubo_reader.command(&["--timeout=60s", "cat", "--length=1000", &cid]).output()?;
        ensure!(start.stdout.len() == 1000, "{}", String::from_utf8_lossy(&start.stderr));
        self.kubo_get("Kubo returns for the rest of a file", &cid, &file)
    }

    /// Fetches content by name in each direction, and compares the times to resolve names that neither has seen.
    fn exchange_names(&self, rounds: u32) -> Result<Vec<MeasurementRow>> {
        let (ours, theirs) =
            (write_file(self.network, "pop-named")?, write_file(self.network, "kubo-named")?);
        let published = self.sharer.call(&["name", "publish", &self.share(&ours)?])?;
        let name = format!("/ipns/{}", string_field(&published, "name")?.trim_start_matches("/ipns/"));
        let mut rows = vec![self.kubo_get("Kubo gets a file by pop's name", &name, &ours)?];
        let cid = add_to_kubo(&self.kubo_owner, &theirs)?;
        let publish = |key: u32| {
            let key = format!("key-{key}");
            self.kubo_owner.call(&["key", "gen", &key])?;
            let name = self.kubo_owner.call(&["name", "publish", "--quieter", "--key", &key, &cid])?;
            anyhow::Ok(format!("/ipns/{}", name.trim()))
        };
        rows.push(pop_get(&self.reader, "pop gets a file by Kubo's name", &publish(0)?, &theirs)?);
        let names = (1..=rounds.saturating_add(1)).map(publish).collect::<Result<Vec<_>>>()?;
        let time = |name: Option<&String>, resolve: &dyn Fn(&str) -> Result<String>| {
            let start = Instant::now();
            let path = resolve(name.context("no name is left")?)?;
            ensure!(path.contains(&cid), "a name leads to {path} instead of {cid}");
            Ok(start.elapsed().as_secs_f64() * 1000.0)
        };
        let (mut for_kubo, mut for_pop) = (names.iter(), names.iter());
        let mut compare = |row: &str, rounds| {
            let pairs = measure_pairs(
                rounds,
                || time(for_kubo.next(), &|name| self.kubo_reader.call(&["name", "resolve", name])),
                || {
                    time(for_pop.next(), &|name| {
                        Ok(self.reader.call(&["name", "resolve", name])?.to_string())
                    })
                },
            )?;
            anyhow::Ok(MeasurementRow::from_ratios(row, RowLimit::AtMost(0.5), &pairs, "ms"))
        };
        rows.push(compare("time to resolve a name ÷ Kubo", rounds)?);
        // Only once, because Kubo then removes these servers from its routing table.
        let silent = || self.network.servers.iter().skip(1).step_by(5);
        silent().try_for_each(|server| server.set_frozen(true))?;
        rows.push(compare("the same while every fifth server is silent", 1)?);
        silent().try_for_each(|server| server.set_frozen(false))?;
        Ok(rows)
    }

    /// Adds content to the sharing node, and waits until it has announced all of it. Returns its path.
    fn share(&self, path: &Path) -> Result<String> {
        let finding = || {
            let diagnosis = self.sharer.call(&["doctor"]).unwrap_or_else(|error| error.json);
            let mut findings = diagnosis["findings"].as_array().into_iter().flatten();
            findings
                .find(|finding| finding["check"] == "announce")
                .cloned()
                .context("no finding on announcements")
        };
        let before = finding()?;
        let cid = add_to_pop(&self.sharer, path)?;
        let announced = wait_for("announcement", TIMEOUT, || {
            std::thread::sleep(POLL_PAUSE);
            let now = finding()?;
            Ok((now != before && string_field(&now, "message")?.contains("none waiting")).then_some(()))
        });
        announced.with_context(|| format!("{:?}\n{}", finding(), self.sharer.log_tail()))?;
        Ok(cid)
    }

    /// Times a download by Kubo, which has no connection to pop before it.
    fn kubo_get(&self, row: &str, target: &str, original: &Path) -> Result<MeasurementRow> {
        let peer = format!("/p2p/{}", string_field(&self.sharer.call(&["ping"])?, "peer_id")?);
        // Fails if they are not connected.
        let _ = self.kubo_reader.call(&["swarm", "disconnect", &peer]);
        time_get(row, original, |copy| {
            self.kubo_reader.call(&["--timeout=60s", "get", target, "-o", copy]).map(drop)
        })
    }
}

/// Restarts a node without bootstrap peers, and fetches new content.
fn fetch_without_bootstrap(network: &KuboNetwork) -> Result<MeasurementRow> {
    let file = write_file(network, "remembered")?;
    let cid = add_to_kubo(network.servers.last().context("no server")?, &file)?;
    let node = network.pop("reader", &["--ipfs", "fetch"])?;
    pop_get(&node, "pop gets a file after a restart without bootstrap peers", &cid, &file)
}

/// Fetches a new file with a temporary node, always as the same user.
fn fetch_without_daemon(network: &KuboNetwork, entry: &str, name: &str) -> Result<MeasurementRow> {
    let file = write_file(network, name)?;
    let cid = add_to_kubo(network.servers.last().context("no server")?, &file)?;
    time_get("a temporary node gets a file through remembered servers", &file, |copy| {
        let mut command = std::process::Command::new(&network.pop);
        command.env_clear().env("HOME", network.path("user")).env("POP_IPFS_BOOTSTRAP", entry);
        command.args(["get", &format!("ipfs://{cid}"), "--standalone", "-o", copy]);
        crate::program::run_with_timeout(&mut command, TIMEOUT).map(drop)
    })
}

/// Counts the packets of a node that knows servers while it adds and looks for content, with `off` and with `share`.
fn count_packets_when_off(network: &KuboNetwork, entry: &str) -> Result<MeasurementRow> {
    let missing = add_to_pop(&network.pop("off", &[])?, &write_file(network, "missing")?)?;
    let count = |mode: &str| {
        let before = namespace::wait_for_silence()?;
        let node = network.pop("sharer", &["--ipfs", mode, "--ipfs-bootstrap", entry])?;
        add_to_pop(&node, &write_file(network, &format!("with-{mode}"))?)?;
        ensure!(node.call(&["get", &missing, "--timeout", "2s"]).is_err(), "content came from nowhere");
        std::thread::sleep(IDLE_TIME);
        Ok(namespace::packets()? - before)
    };
    let (off, share) = (count("off")?, count("share")?);
    ensure!(share > 0, "packets are not counted");
    let row = MeasurementRow::new("packets with `--ipfs off`", RowLimit::AtMost(0.0), "", vec![to_f64(off)]);
    Ok(row.with_note(&format!("{share} with `share`")))
}

fn pop_get(node: &Node, row: &str, target: &str, original: &Path) -> Result<MeasurementRow> {
    time_get(row, original, |copy| {
        node.call(&["get", target, "-o", copy]).map(drop).with_context(|| node.log_tail())
    })
}

/// Times a download to the path that `get` receives, and compares the copy with the original.
fn time_get(row: &str, original: &Path, get: impl FnOnce(&str) -> Result<()>) -> Result<MeasurementRow> {
    eprintln!("{row} ...");
    let (copy, start) = (original.with_extension("copy"), Instant::now());
    get(path_to_str(&copy)?)?;
    let row = MeasurementRow::new(row, RowLimit::None, "s", vec![start.elapsed().as_secs_f64()]);
    if original.is_dir() {
        Ok(row.with_note(&files::check_equal_folders(original, &copy, &[])?))
    } else {
        Ok(row.with_note(&format!("{} bytes are equal", files::check_equal(original, &copy)?)))
    }
}

/// Adds content to a node. Returns its path below the new root.
fn add_to_pop(node: &Node, path: &Path) -> Result<String> {
    let added = node.call(&["add", path_to_str(path)?, "--name", "entry", "--cache-rf", "0"])?;
    Ok(format!("/ipfs/{}/entry", string_field(&added, "root")?))
}

/// Adds content to a Kubo, and waits until it has announced the root.
fn add_to_kubo(kubo: &Kubo, path: &Path) -> Result<String> {
    let cid = kubo.call(&["add", "--recursive", "--quieter", "--fast-provide-wait", path_to_str(path)?])?;
    Ok(cid.trim().to_owned())
}

/// Writes a file of several blocks.
fn write_file(network: &KuboNetwork, name: &str) -> Result<PathBuf> {
    let path = network.path(name);
    files::write_random(&path, ByteCount::MIB.saturating_mul(3))?;
    Ok(path)
}

/// Writes a folder with 20 small files, and another one in a subfolder.
fn write_folder(network: &KuboNetwork, name: &str) -> Result<PathBuf> {
    let folder = network.path(name);
    std::fs::create_dir_all(folder.join("sub"))?;
    for name in (0..20).map(|number| number.to_string()).chain([INNER_FILE.to_owned()]) {
        files::write_random(&folder.join(name), ByteCount::new(10_000))?;
    }
    Ok(folder)
}
