//! `demo --volunteers`: a site whose large file a browser fetches from three followers.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use pop_rpc::{
    Client, CommunityInviteParams, Error, ErrorCode, FollowParams, NoParams, PingParams, Pong,
    SiteDeployOptions, SiteDeployParams,
};
use pop_units::ByteCount;
use serde::Serialize;
use tokio::time::{sleep, timeout};

use super::StepPrinter;
use super::nodes::NodeProcesses;
use super::steps::write_random;
use crate::client::POLL_INTERVAL;
use crate::errors;

const SITE: &str = "demo.localhost";
const FOLLOWERS: [&str; 3] = ["b", "c", "d"];
/// How long the checks of the volunteers may take.
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);
/// The page, which also counts the blocks from each origin.
const PAGE: &str = r#"<!DOCTYPE html><meta charset="utf-8"><title>Volunteers</title>
<script src="/.pop/volunteers.js" async></script>
<h1>Volunteers</h1>
<p><a href="random.bin" download>Download random.bin</a>. This page checks each block against its hash.</p>
<pre></pre>
<script>
const counts = {};
new PerformanceObserver((entries) => {
  for (const { name } of entries.getEntries().filter(({ name }) => /\/ipfs\/|\d\/random\.bin/.test(name))) {
    const source = `${name.includes("/ipfs/") ? "volunteer" : "owner    "} ${new URL(name).host}`;
    counts[source] = (counts[source] ?? 0) + 1;
  }
  document.querySelector("pre").textContent = Object.entries(counts).map(([source, count]) => `${source}: ${count} blocks`).join("\n");
}).observe({ type: "resource" });
</script>
"#;

/// The running site.
#[derive(Debug, Serialize)]
pub(super) struct VolunteerSite {
    pub(super) url: String,
    /// The URLs of the volunteers.
    volunteers: Vec<String>,
    /// The repo of the owner.
    pub(super) repo: PathBuf,
}

/// Deploys the site with a file of `size` random bytes, and returns when three volunteers have passed their check.
pub(super) async fn start(
    size: ByteCount,
    dir: &Path,
    processes: &mut NodeProcesses,
    printer: StepPrinter,
) -> Result<VolunteerSite, Error> {
    if size < pop_node::MIN_VOLUNTEER_FILE {
        let message = format!("volunteers deliver only files of at least {}", pop_node::MIN_VOLUNTEER_FILE);
        return Err(Error::new(ErrorCode::Usage, message).with_hint("give a larger --size"));
    }
    let flags = ["--gateway-listen", "127.0.0.1:0"].map(str::to_owned);
    let started = Instant::now();
    let owner = processes.start("a", &flags).await?;
    deploy(&owner, &dir.join("site"), size).await?;
    printer.print("deploy", started.elapsed(), &format!("{SITE} with a file of {size}"));

    let started = Instant::now();
    let invitation =
        owner.community_invite(CommunityInviteParams { name: SITE.to_owned() }).await?.invitation;
    for name in FOLLOWERS {
        let params = FollowParams { invitation: invitation.clone(), space: size.saturating_mul(2) };
        processes.start(name, &flags).await?.follow(params).await?.finish(|_| ()).await?;
    }
    let volunteers = timeout(CHECK_TIMEOUT, wait_for_volunteers(&owner)).await;
    let volunteers = volunteers
        .map_err(|_| Error::new(ErrorCode::TimedOut, "the volunteers have not passed their check"))??;
    printer.print("follow", started.elapsed(), &volunteers.join(", "));
    let Pong::Own { gateway: Some(gateway), .. } = owner.ping(PingParams::default()).await? else {
        return Err(Error::new(ErrorCode::Internal, "node a has no gateway"));
    };
    Ok(VolunteerSite { url: gateway.replace("localhost", SITE) + "/", volunteers, repo: processes.repo("a") })
}

async fn deploy(owner: &Client, folder: &Path, size: ByteCount) -> Result<(), Error> {
    fs::create_dir_all(folder)
        .and_then(|()| fs::write(folder.join("index.html"), PAGE))
        .map_err(|error| errors::file_error(folder, &error))?;
    write_random(&folder.join("random.bin"), size).await?;
    let params = SiteDeployParams {
        site: SITE.to_owned(),
        path: folder.to_owned(),
        no_fallback: false,
        options: SiteDeployOptions::default(),
    };
    owner.site_deploy(params).await?.finish(|_| ()).await.map(drop)
}

async fn wait_for_volunteers(owner: &Client) -> Result<Vec<String>, Error> {
    loop {
        let all = owner.community_list(NoParams {}).await?.into_iter().flat_map(|own| own.volunteers);
        let passed: Vec<_> =
            all.filter(|volunteer| volunteer.passed).map(|volunteer| volunteer.url).collect();
        if passed.len() == FOLLOWERS.len() {
            return Ok(passed);
        }
        sleep(POLL_INTERVAL).await;
    }
}
