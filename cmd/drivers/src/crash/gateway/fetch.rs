//! Kills the gateway or the provider while the gateway fetches content for a client.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use pop_testkit::Node;
use pop_testkit::json::u64_field;
use pop_units::ByteCount;

use super::compared_get::{ComparedResponse, get_and_compare};
use super::{GatewayKill, random_delay, repeat_until_interrupted};
use crate::files;

/// Maximum number of requests after a restart. The first ones can fail while the nodes connect.
const MAX_REQUESTS: u32 = 30;
/// Content that no node has.
const UNAVAILABLE: &str = "/ipfs/bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy";
/// Content that is embedded in its CID, so that every gateway can serve it.
const INLINE: &str = "/ipfs/bafkqaaa?format=raw";

/// Which node is killed during a fetch, and the format that the client requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FetchScenario {
    name: &'static str,
    kills_gateway: bool,
    /// Whether to request a CAR over HTTP/1.0, where the response has no length.
    is_car: bool,
}

const SCENARIOS: [FetchScenario; 4] = [
    FetchScenario { name: "gateway, during a fetch", kills_gateway: true, is_car: false },
    FetchScenario { name: "provider, during a fetch", kills_gateway: false, is_car: false },
    FetchScenario { name: "gateway, during a CAR over HTTP/1.0", kills_gateway: true, is_car: true },
    FetchScenario { name: "provider, during a CAR over HTTP/1.0", kills_gateway: false, is_car: true },
];

/// The nodes of the test: a provider, and a gateway that fetches from it.
struct FetchTest {
    provider: Node,
    gateway: Node,
    address: SocketAddr,
    folder: PathBuf,
    size: ByteCount,
    /// The duration of an uninterrupted fetch.
    usual_duration: Duration,
}

/// A file that only the provider stores.
struct PublishedFile {
    file: PathBuf,
    root: String,
    path: String,
}

/// Runs all rounds that kill a node during a fetch, cycling through the scenarios.
pub(super) fn run(binary: &Path, folder: &Path, size: ByteCount, rounds: u32) -> Result<Vec<GatewayKill>> {
    let mut test = FetchTest::start(binary, folder, size)?;
    let mut results = Vec::new();
    for (number, scenario) in (1..=rounds).zip(SCENARIOS.into_iter().cycle()) {
        let round = repeat_until_interrupted(|| test.run_round(scenario)).with_context(|| {
            let (gateway, provider) = (test.gateway.log_tail(), test.provider.log_tail());
            format!(
                "round {number}, {}; log of the gateway:\n{gateway}\nlog of the provider:\n{provider}",
                scenario.name
            )
        })?;
        results.push(round);
    }
    test.gateway.stop()?;
    test.provider.stop()?;
    Ok(results)
}

impl FetchTest {
    /// Starts both nodes and measures an uninterrupted fetch.
    fn start(binary: &Path, folder: &Path, size: ByteCount) -> Result<Self> {
        let provider = Node::start_in(binary, &folder.join("provider"), &["--chain", "local"])?;
        let bootstrap = provider.address()?;
        let flags = [
            "--chain",
            "local",
            "--gateway-listen",
            "127.0.0.1:0",
            "--gateway-fetch",
            "free",
            "--gateway-timeout",
            "5s",
            "--bootstrap",
            &bootstrap,
        ];
        let gateway = Node::start_in(binary, &folder.join("gateway"), &flags)?;
        gateway.wait_for_peer(&provider)?;
        let (address, folder) = (gateway.gateway()?, folder.to_owned());
        let mut test = Self { provider, gateway, address, folder, size, usual_duration: Duration::ZERO };
        let content = test.publish()?;
        let started = Instant::now();
        test.fetch_whole(&content)?;
        test.usual_duration = started.elapsed();
        eprintln!("a fetch without a kill takes {:.2} s", test.usual_duration.as_secs_f64());
        test.delete(&content)?;
        Ok(test)
    }

    /// Publishes a new random file on the provider.
    fn publish(&self) -> Result<PublishedFile> {
        let file = self.folder.join("fetched.bin");
        files::write_random(&file, self.size)?;
        let root = self.provider.publish(&file)?;
        let path = format!("/ipfs/{root}/fetched.bin");
        Ok(PublishedFile { file, root, path })
    }

    /// Deletes a file from disk and from both nodes.
    fn delete(&self, content: &PublishedFile) -> Result<()> {
        std::fs::remove_file(&content.file)?;
        for node in [&self.provider, &self.gateway] {
            // Fails if the node has not stored the content as a root.
            let _ = node.call(&["rm", &content.root]);
            node.call(&["gc"])?;
        }
        Ok(())
    }

    /// Requests the file until it is complete. Returns a summary.
    fn fetch_whole(&self, content: &PublishedFile) -> Result<String> {
        let mut statuses = Vec::new();
        for number in 1..=MAX_REQUESTS {
            let started = Instant::now();
            let response = get_and_compare(self.address, &content.path, "1.1", Some(&content.file))?;
            if response.is_whole_file(&content.file)? {
                let duration = started.elapsed().as_secs_f64();
                return Ok(format!(
                    "complete with request {number} in {duration:.2} s, before: {statuses:?}"
                ));
            }
            response.check_interrupted()?;
            statuses.push(response.status);
            std::thread::sleep(Duration::from_secs(1));
        }
        bail!("not complete after {MAX_REQUESTS} requests: {statuses:?}")
    }

    /// Kills a node during a fetch. Returns `None` if the fetch ended before the kill.
    fn run_round(&mut self, scenario: FetchScenario) -> Result<Option<GatewayKill>> {
        let content = self.publish()?;
        let (address, path, file) = (self.address, content.path.clone(), content.file.clone());
        let car_path = format!("{path}?format=car");
        let started = Instant::now();
        let client = std::thread::spawn({
            let car_path = car_path.clone();
            move || {
                if scenario.is_car {
                    get_and_compare(address, &car_path, "1.0", None)
                } else {
                    get_and_compare(address, &path, "1.1", Some(&file))
                }
            }
        });
        std::thread::sleep(random_delay(self.usual_duration));
        let delay = started.elapsed();
        if client.is_finished() {
            self.delete(&content)?;
            return Ok(None);
        }
        let victim = if scenario.kills_gateway { &mut self.gateway } else { &mut self.provider };
        victim.kill();
        let killed = Instant::now();
        let response = client.join().map_err(|_| anyhow::anyhow!("the client panicked"))??;
        let notice_time = killed.elapsed().as_secs_f64();
        let is_complete = response.is_success();
        let after_restart = if scenario.kills_gateway {
            self.restart_gateway(&content)?
        } else {
            self.restart_provider(&content, is_complete)?
        };
        if is_complete {
            let expected = if scenario.is_car {
                get_and_compare(self.address, &car_path, "1.0", None)?.body_size
            } else {
                content.file.metadata()?.len()
            };
            let received = response.body_size;
            ensure!(received == expected, "{received} of {expected} bytes look complete: {response:?}");
            ensure!(response.is_equal, "the body differs from the file: {response:?}");
        }
        self.delete(&content)?;
        if is_complete {
            return Ok(None);
        }
        response.check_interrupted()?;
        let ComparedResponse { status, body_size, end, .. } = response;
        let received = ByteCount::new(body_size);
        let details = format!(
            "client: {status} with {received}, then {end:?} {notice_time:.1} s after the kill; {after_restart}"
        );
        Ok(Some(GatewayKill { name: scenario.name, delay, details }))
    }

    /// Restarts the gateway and fetches the file. Returns a summary.
    fn restart_gateway(&mut self, content: &PublishedFile) -> Result<String> {
        self.gateway.start_daemon()?;
        let kept = ByteCount::new(u64_field(&self.gateway.call(&["store"])?, "live")?);
        self.gateway.wait_for_peer(&self.provider)?;
        Ok(format!("{kept} were kept; {}", self.fetch_whole(content)?))
    }

    /// Checks the gateway without a provider, then restarts the provider and fetches the file. Returns a summary.
    fn restart_provider(&mut self, content: &PublishedFile, is_fetched: bool) -> Result<String> {
        let inline = get_and_compare(self.address, INLINE, "1.1", None)?;
        ensure!(inline.status == 200, "the gateway does not serve inline content: {inline:?}");
        let unavailable = get_and_compare(self.address, UNAVAILABLE, "1.1", None)?;
        ensure!(matches!(unavailable.status, 404 | 502 | 504), "unavailable content: {unavailable:?}");
        let without_provider = get_and_compare(self.address, &content.path, "1.1", Some(&content.file))?;
        // If the provider was killed before it sent the first block, the response cannot begin.
        if !is_fetched && !matches!(without_provider.status, 404 | 502 | 504) {
            without_provider.check_interrupted().context("without the provider")?;
        }
        self.provider.start_daemon()?;
        self.gateway.wait_for_peer(&self.provider)?;
        let status = without_provider.status;
        Ok(format!("{status} without the provider; {}", self.fetch_whole(content)?))
    }
}
