//! `cargo drivers load`: nodes publish and fetch content by themselves, like the users of a busy network.
//!
//! Each node repeats two actions: it publishes a file of the next size, or fetches one from the others. Of a hundred fetches,
//! 99 choose popular content, which is one file of each size. A node removes what it has fetched, so the next fetch uses
//! the network again. Every byte is compared.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pop_testkit::json::string_field;
use pop_testkit::{Node, path_to_str};
use pop_units::ByteCount;
use serde_json::json;

use crate::flags::Flags;
use crate::table::{percentile_ms, to_mib};
use crate::{binary, files};

/// One of this many actions publishes a file, until there are [`MAX_CONTENTS`].
const ACTIONS_PER_FILE: u32 = 10;
/// The maximum number of published files, which limits the disk space.
const MAX_CONTENTS: usize = 100;
/// One of this many fetches chooses any content instead of a popular one.
const FETCHES_PER_RARE_ONE: u32 = 100;
/// The interval at which progress is printed.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of error messages that are printed.
const MAX_MESSAGES: usize = 5;

/// A file that a node has published.
#[derive(Clone, Debug)]
struct PublishedRoot {
    publisher: usize,
    size: usize,
    /// The path to retrieve: `ROOT/NAME`.
    content_path: String,
    file: PathBuf,
}

/// How long nodes needed to publish and fetch files of one size.
#[derive(Clone, Debug, Default)]
struct SizeStats {
    published: Vec<Duration>,
    fetched: Vec<Duration>,
    /// The number of fetches of content that the node had stored as a copy.
    local: u32,
}

/// The files that all nodes have published and fetched so far, and the errors.
#[derive(Debug, Default)]
struct LoadActivity {
    contents: Vec<PublishedRoot>,
    sizes: Vec<SizeStats>,
    errors: Vec<String>,
}

/// The nodes of a load test, and its settings.
struct LoadTest<'a> {
    nodes: &'a [Node],
    folder: &'a Path,
    sizes: &'a [ByteCount],
    copies: String,
    end: Instant,
    activity: Mutex<LoadActivity>,
    next_file: AtomicU64,
}

/// Runs a load test with several nodes on this machine, and prints its statistics. Returns whether there were no errors.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    let flags =
        Flags::parse(args, &["--nodes", "--seconds", "--sizes", "--copies", "--pop", "--dir"], &["--json"])?;
    let count: usize = flags.parse_value("--nodes", "4")?;
    let duration = Duration::from_secs(flags.parse_value("--seconds", "60")?);
    let copies: u8 = flags.parse_value("--copies", "1")?;
    let sizes = flags.value("--sizes").unwrap_or("4KiB,64KiB,1MiB,16MiB").split(',');
    let sizes: Vec<ByteCount> = sizes.map(str::parse).collect::<Result<_, _>>().context("--sizes")?;
    ensure!(count >= 2, "--nodes must be at least 2");
    let binary = binary::find_or_build(flags.value("--pop"))?;
    let folder = flags.temporary_folder()?;
    let nodes = start_nodes(&binary, folder.path(), count)?;
    let activity = LoadActivity { sizes: vec![SizeStats::default(); sizes.len()], ..LoadActivity::default() };
    let network = LoadTest {
        nodes: &nodes,
        folder: folder.path(),
        sizes: &sizes,
        copies: copies.to_string(),
        end: Instant::now() + duration,
        activity: Mutex::new(activity),
        next_file: AtomicU64::new(0),
    };
    std::thread::scope(|scope| {
        for node in 0..count {
            let network = &network;
            scope.spawn(move || network.run_node(node));
        }
        network.report_progress();
    });
    let activity = network.activity.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    print_stats(&activity, &sizes, duration, flags.has_switch("--json"));
    Ok(activity.errors.is_empty())
}

/// Starts nodes that serve their content for free, and waits until all are connected to the first one.
fn start_nodes(binary: &Path, folder: &Path, count: usize) -> Result<Vec<Node>> {
    let first = Node::start_in(binary, &folder.join("node0"), &["--price", "0"])?;
    let address = first.address()?;
    let mut nodes = vec![first];
    for number in 1..count {
        let flags = ["--price", "0", "--bootstrap", &address];
        let node = Node::start_in(binary, &folder.join(format!("node{number}")), &flags)?;
        node.wait_for_peer(&nodes[0])?;
        nodes.push(node);
    }
    Ok(nodes)
}

impl LoadTest<'_> {
    /// Locks the record of what all nodes have done so far.
    fn lock_activity(&self) -> std::sync::MutexGuard<'_, LoadActivity> {
        self.activity.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Publishes and fetches files on the node with index `node`, until the end of the test.
    fn run_node(&self, node: usize) {
        while Instant::now() < self.end {
            let count = self.lock_activity().contents.len();
            let is_time = rand::random_range(0..ACTIONS_PER_FILE) == 0;
            let result = if count < self.sizes.len() || (is_time && count < MAX_CONTENTS) {
                self.publish(node)
            } else {
                self.fetch(node)
            };
            if let Err(error) = result {
                self.lock_activity().errors.push(format!("node {node}: {error:#}"));
            }
        }
    }

    /// Publishes a file of the next size.
    fn publish(&self, node: usize) -> Result<()> {
        let number = self.next_file.fetch_add(1, Ordering::Relaxed);
        let size = usize::try_from(number)? % self.sizes.len();
        let name = format!("{number}.bin");
        let file = self.folder.join(&name);
        files::write_random(&file, self.sizes[size])?;
        let started = Instant::now();
        let added = self.nodes[node].call(&["add", path_to_str(&file)?, "--cache-rf", &self.copies])?;
        let duration = started.elapsed();
        let content_path = format!("{}/{name}", string_field(&added, "root")?);
        let mut activity = self.lock_activity();
        activity.sizes[size].published.push(duration);
        activity.contents.push(PublishedRoot { publisher: node, size, content_path, file });
        Ok(())
    }

    /// Fetches a file that another node has published, compares it, and removes it.
    fn fetch(&self, node: usize) -> Result<()> {
        let contents: Vec<PublishedRoot> = {
            let activity = self.lock_activity();
            let is_rare = rand::random_range(0..FETCHES_PER_RARE_ONE) == 0;
            let candidates: Vec<&PublishedRoot> = if is_rare {
                activity.contents.iter().collect()
            } else {
                // The first file of each size is the popular one.
                let first = |size| activity.contents.iter().find(|content| content.size == size);
                (0..self.sizes.len()).filter_map(first).collect()
            };
            let others = candidates.into_iter().filter(|content| content.publisher != node);
            others.cloned().collect()
        };
        if contents.is_empty() {
            std::thread::sleep(Duration::from_millis(10));
            return Ok(());
        }
        let content = &contents[rand::random_range(0..contents.len())];
        let copy = self.folder.join(format!("node{node}.copy"));
        let started = Instant::now();
        let got = self.nodes[node].call(&["get", &content.content_path, "-o", path_to_str(&copy)?])?;
        let duration = started.elapsed();
        let compared = files::check_equal(&content.file, &copy);
        std::fs::remove_file(&copy)?;
        compared?;
        let is_local = string_field(&got, "source")? == "local";
        {
            let stats = &mut self.lock_activity().sizes[content.size];
            if is_local {
                stats.local += 1;
                return Ok(());
            }
            stats.fetched.push(duration);
        }
        let (root, _) = content.content_path.split_once('/').context("a path without a name")?;
        self.nodes[node].call(&["rm", root])?;
        Ok(())
    }

    /// Prints the number of actions at regular intervals, until the end.
    fn report_progress(&self) {
        while let Some(left) = self.end.checked_duration_since(Instant::now()) {
            std::thread::sleep(left.min(REPORT_INTERVAL));
            let activity = self.lock_activity();
            let fetched: usize = activity.sizes.iter().map(|size| size.fetched.len()).sum();
            let (published, errors) = (activity.contents.len(), activity.errors.len());
            eprintln!("  published {published}, fetched {fetched}, errors {errors}");
        }
    }
}

/// Prints the statistics of each size.
fn print_stats(activity: &LoadActivity, sizes: &[ByteCount], duration: Duration, as_json: bool) {
    let rows = sizes.iter().zip(&activity.sizes);
    if as_json {
        let row = |(size, stats): (&ByteCount, &SizeStats)| {
            json!({
                "size": size, "published": stats.published.len(), "publish_ms": percentile_ms(&stats.published, 50),
                "fetched": stats.fetched.len(), "fetch_ms": percentile_ms(&stats.fetched, 50),
                "fetch_p95_ms": percentile_ms(&stats.fetched, 95), "local": stats.local,
            })
        };
        let sizes: Vec<_> = rows.map(row).collect();
        println!("{}", json!({ "seconds": duration.as_secs(), "sizes": sizes, "errors": activity.errors }));
        return;
    }
    println!("| size | published | median | fetched from others | median | p95 | found in the own store |");
    println!("|---|---|---|---|---|---|---|");
    let mut total = 0.0;
    for (size, stats) in rows {
        total += to_mib(size.get()) * f64::from(u32::try_from(stats.fetched.len()).unwrap_or(u32::MAX));
        println!(
            "| {size} | {} | {:.0} ms | {} | {:.0} ms | {:.0} ms | {} |",
            stats.published.len(),
            percentile_ms(&stats.published, 50),
            stats.fetched.len(),
            percentile_ms(&stats.fetched, 50),
            percentile_ms(&stats.fetched, 95),
            stats.local
        );
    }
    println!(
        "\n{:.1} MiB/s between the nodes, {} errors",
        total / duration.as_secs_f64(),
        activity.errors.len()
    );
    for error in activity.errors.iter().take(MAX_MESSAGES) {
        println!("error: {error}");
    }
}
