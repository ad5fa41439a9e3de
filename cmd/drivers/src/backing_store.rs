//! `cargo drivers backing-store`: nodes lose all their data, and serve it again from a bucket.
//!
//! The bucket is that of a real S3 server, SeaweedFS. All requests of the nodes pass through a proxy that lets some of them
//! fail: before the request, instead of the response, or in its middle.

mod failing_proxy;
pub(crate) mod seaweed;

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pop_testkit::{Node, http, random_bytes, wait_for};
use pop_units::ByteCount;

use self::failing_proxy::FailingProxy;
use self::seaweed::{ACCESS_KEY, BUCKET, SECRET_KEY, SeaweedServer};
use crate::binary;
use crate::flags::Flags;
use crate::table::{self, MeasurementRow, RowLimit, to_mib};

/// The time for all uploads, and for the restoration of all pins.
const SYNC_TIMEOUT: Duration = Duration::from_secs(3600);
/// How long a node may take to learn which roots are in the bucket.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);

/// A file that a node has published and pinned.
struct PublishedFile {
    root: String,
    /// Determines the content, which is not kept.
    seed: u64,
}

/// The nodes of the test, and the settings with which they are started.
struct Cluster {
    binary: PathBuf,
    folder: PathBuf,
    proxy: SocketAddr,
    /// The disk space of each node.
    capacity: ByteCount,
    nodes: Vec<Node>,
}

/// Runs `cargo drivers backing-store`: nodes pin files and upload them to a bucket, lose all their data, and read the
/// files from the bucket. Fails if content is missing or wrong.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    let names = ["--size", "--file", "--nodes", "--capacity", "--failing", "--weed", "--pop", "--dir"];
    let flags = Flags::parse(args, &names, &["--json"])?;
    let (size, file): (ByteCount, ByteCount) =
        (flags.parse_value("--size", "10GiB")?, flags.parse_value("--file", "256MiB")?);
    let count: usize = flags.parse_value("--nodes", "3")?;
    let capacity: ByteCount = flags.parse_value("--capacity", "100GiB")?;
    let failing: u64 = flags.parse_value("--failing", "50")?;
    ensure!(count >= 2 && failing < 100, "--nodes must be at least 2, and --failing less than 100");
    let binary = binary::find_or_build(flags.value("--pop"))?;
    let folder = flags.temporary_folder()?;
    let server = SeaweedServer::start(flags.value("--weed").unwrap_or("weed"), folder.path())?;
    let proxy = FailingProxy::start(server.address(), failing)?;
    let (folder, nodes) = (folder.path().to_owned(), Vec::new());
    let mut cluster = Cluster { binary, folder, proxy: proxy.address(), capacity, nodes };
    cluster.start(count)?;

    let files = size.get().div_ceil(file.get());
    let begun = Instant::now();
    let published = (0..files).map(|seed| cluster.publish(seed, file)).collect::<Result<Vec<_>>>()?;
    cluster.wait_for_pins(published.len())?;
    let upload = begun.elapsed();
    eprintln!("{} files uploaded in {:.0} s", published.len(), upload.as_secs_f64());

    cluster.lose_all_data()?;
    cluster.start(count)?;
    let begun = Instant::now();
    for (number, published) in published.iter().enumerate() {
        cluster.check(number, published, file)?;
    }
    let read = begun.elapsed();
    eprintln!("all files served again in {:.0} s", read.as_secs_f64());
    cluster.wait_for_pins(published.len())?;
    let total = to_mib(file.get().saturating_mul(files));
    let speed = |time: Duration| vec![total / time.as_secs_f64()];
    let (requests, failed) = proxy.counts();
    let rows = [
        MeasurementRow::new("publish and upload", RowLimit::None, "MiB/s", speed(upload)),
        MeasurementRow::new("serve after the loss of all nodes", RowLimit::None, "MiB/s", speed(read)),
        MeasurementRow::new(
            "all pins restored after",
            RowLimit::None,
            "s",
            vec![begun.elapsed().as_secs_f64()],
        ),
        MeasurementRow::new("requests to the bucket", RowLimit::None, "", vec![table::to_f64(requests)])
            .with_note(&format!("{failed} of them failed on purpose")),
    ];
    table::print_rows(&rows, flags.has_switch("--json"));
    Ok(true)
}

impl Cluster {
    /// Starts nodes with empty repos and the same identities as before.
    fn start(&mut self, count: usize) -> Result<()> {
        let seed = self.folder.join("seed");
        fs::write(&seed, random_bytes(32, 1))?;
        let (seed, url) = (pop_testkit::path_to_str(&seed)?, format!("s3://{BUCKET}/pins"));
        let capacity = format!("{}B", self.capacity.get());
        for ordinal in 0..count {
            let ordinal = ordinal.to_string();
            let folder = self.folder.join(format!("node{ordinal}"));
            let flags = [
                ["--backing-store", &url],
                ["--identity-seed-file", seed],
                ["--identity-ordinal", &ordinal],
                ["--gateway-listen", "127.0.0.1:0"],
                ["--capacity", &capacity],
            ];
            let mut node = Node::create(&self.binary, &folder, flags.as_flattened())?;
            let log = fs::File::create(folder.join("log"))?;
            let endpoint = format!("http://{}", self.proxy);
            node.start_daemon_with(|command| {
                let environment = [
                    ("AWS_ENDPOINT_URL", endpoint.as_str()),
                    ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
                    ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
                ];
                Ok(command.envs(environment).stdout(log.try_clone()?).stderr(log).spawn()?)
            })?;
            self.nodes.push(node);
        }
        Ok(())
    }

    /// Publishes a file on one of the nodes.
    fn publish(&self, seed: u64, size: ByteCount) -> Result<PublishedFile> {
        let node = &self.nodes[usize::try_from(seed)? % self.nodes.len()];
        let root = node.publish_bytes("file.bin", &random_bytes(size.as_usize(), seed))?;
        fs::remove_file(node.file("file.bin"))?;
        Ok(PublishedFile { root, seed })
    }

    /// Waits until `roots` roots are pinned on the nodes, and all of them are in the bucket.
    fn wait_for_pins(&self, roots: usize) -> Result<()> {
        wait_for("complete upload", SYNC_TIMEOUT, || {
            std::thread::sleep(Duration::from_millis(500));
            let mut uploaded = 0;
            for node in &self.nodes {
                let status = &node.call(&["store"])?["backing_store"];
                uploaded += status["uploaded"].as_u64().context("uploaded")?;
                if status["pinned"] != status["uploaded"] {
                    return Ok(None);
                }
            }
            Ok((usize::try_from(uploaded)? == roots).then_some(()))
        })
    }

    /// Kills all nodes, and deletes their repos.
    fn lose_all_data(&mut self) -> Result<()> {
        for mut node in self.nodes.drain(..) {
            node.kill();
            fs::remove_dir_all(node.repo())?;
        }
        Ok(())
    }

    /// Requests a file from a node that had not pinned it, and compares the content.
    fn check(&self, number: usize, published: &PublishedFile, size: ByteCount) -> Result<()> {
        let node = &self.nodes[(number + 1) % self.nodes.len()];
        let path = format!("/ipfs/{}/file.bin", published.root);
        let response = wait_for("content", LIST_TIMEOUT, || {
            let response = http::send(node.gateway()?, &path, "")?.read_response()?;
            Ok((response.head.status != 404).then_some(response))
        })?;
        let status = response.head.status;
        ensure!(status == 200 && response.is_complete, "{path}: status {status}\n{}", node.log_tail());
        let expected = random_bytes(size.as_usize(), published.seed);
        ensure!(response.body == expected, "{path} has wrong content");
        Ok(())
    }
}
