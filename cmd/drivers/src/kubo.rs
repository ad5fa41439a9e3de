//! A Kubo node on loopback, for comparisons. `--kubo PATH` sets the path of Kubo's `ipfs` program.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use pop_testkit::{path_to_str, wait_for};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::program::{self, KillOnDrop};

/// Profiles for a node without external peers and remote configuration, and with the same chunks and CIDs as `pop`.
const PROFILES: &str = "test,autoconf-off,unixfs-v1-2025";
/// Timeout for the start of the daemon.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);

/// A Kubo (IPFS) repo with a running daemon, which is killed on drop.
pub(crate) struct Kubo {
    binary: PathBuf,
    repo: PathBuf,
    daemon: Option<KillOnDrop>,
}

impl Kubo {
    /// Creates a repo in `folder`, which must not exist, and starts its daemon.
    pub(crate) fn start(binary: &Path, folder: &Path) -> Result<Self> {
        Self::start_with(binary, folder, |_| {})
    }

    /// Starts a node like [`Kubo::start`], after `configure` has changed its configuration.
    pub(crate) fn start_with(
        binary: &Path,
        folder: &Path,
        configure: impl FnOnce(&mut Value),
    ) -> Result<Self> {
        let binary = std::path::absolute(binary)?;
        ensure!(binary.is_file(), "{} is not a file", binary.display());
        let mut kubo = Self { binary, repo: folder.to_owned(), daemon: None };
        kubo.call(&["init", "--profile", PROFILES])?;
        let path = kubo.repo.join("config");
        let mut config = serde_json::from_slice(&std::fs::read(&path)?)?;
        configure(&mut config);
        std::fs::write(path, config.to_string())?;
        let log = std::fs::File::create(kubo.repo.with_extension("log"))?;
        let mut command = kubo.command(&["daemon"]);
        let daemon = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        let daemon = kubo.daemon.insert(KillOnDrop(daemon));
        let api = kubo.repo.join("api");
        wait_for("API of Kubo", START_TIMEOUT, || {
            if let Some(status) = daemon.0.try_wait()? {
                bail!("ipfs daemon ended with {status}");
            }
            Ok(api.exists().then_some(()))
        })
        .with_context(|| std::fs::read_to_string(kubo.repo.with_extension("log")).unwrap_or_default())?;
        Ok(kubo)
    }

    /// Adds a file or a folder and returns its CID.
    pub(crate) fn add(&self, path: &Path) -> Result<String> {
        let cid = self.call(&["add", "--recursive", "--quieter", "--progress=false", path_to_str(path)?])?;
        Ok(cid.trim().to_owned())
    }

    /// Returns the TCP address of the node on loopback.
    pub(crate) fn address(&self) -> Result<String> {
        let addresses = self.call(&["id", "--format", "<addrs>"])?;
        let address = addresses.lines().find(|line| line.starts_with("/ip4/127.0.0.1/tcp/"));
        Ok(address.with_context(|| format!("no TCP address on loopback in {addresses}"))?.to_owned())
    }

    /// Stops or continues the daemon. A stopped one keeps its connections, and answers nothing.
    pub(crate) fn set_frozen(&self, is_frozen: bool) -> Result<()> {
        let pid = Pid::from_child(&self.daemon.as_ref().context("the daemon does not run")?.0);
        Ok(kill_process(pid, if is_frozen { Signal::STOP } else { Signal::CONT })?)
    }

    /// Runs an `ipfs` command and returns its stdout.
    pub(crate) fn call(&self, args: &[&str]) -> Result<String> {
        program::run_with_timeout(&mut self.command(args), COMMAND_TIMEOUT)
            .with_context(|| format!("ipfs {}", args.join(" ")))
    }

    /// Returns an `ipfs` command for this repo.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.env("IPFS_PATH", &self.repo).env("IPFS_TELEMETRY", "off").args(args);
        command
    }
}
