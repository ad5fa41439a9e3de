//! The temporary node that `share` and `get` run inside their own process, without a repo and a daemon.

use std::io::{self, IsTerminal};
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use pop_node::Node;
use pop_node::config::{Config, SETTINGS};
use pop_node::signals::Signals;
use pop_rpc::socket::is_locked;
use pop_rpc::{Error, ErrorCode, Event, NoParams, Progress, TransfersParams};
use pop_units::{ByteCount, HumanDuration};

use crate::client::{LAUNCH_TIMEOUT, POLL_INTERVAL, connect};
use crate::context::Context;
use crate::errors::{self, config_error};
use crate::progress::ProgressDisplay;
use crate::starting::is_starting;

/// The settings that environment variables can change. All other variables are meant for the user's own node, and would
/// give the temporary one its keys, ports or bucket.
const FROM_ENVIRONMENT: &[&str] =
    &["listen", "announce", "bootstrap", "regions", "nat", "upnp", "mdns", "up_limit", "down_limit"];
/// The interval at which the progress of receivers is displayed.
const PROGRESS_INTERVAL: HumanDuration = HumanDuration::new(Duration::from_millis(200));
/// The time without a transfer after which a receiver counts as gone. One `get` consists of several transfers.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns whether a person runs the command where there is no repo. Scripts get no temporary node unless they ask for it,
/// because they rely on the exit code for a missing daemon.
pub(super) async fn is_implied(context: &Context) -> bool {
    !context.output.json
        && io::stdout().is_terminal()
        && io::stderr().is_terminal()
        && lacks_repo(context).await
}

/// Returns whether a temporary node reads an `ipfs://` address: if there is no repo, or if a person runs the command while no
/// daemon does. Scripts with a repo rely on the exit code for its missing daemon.
pub(super) async fn replaces_daemon(context: &Context) -> bool {
    let is_person = !context.output.json && io::stderr().is_terminal();
    let is_stopped = |error: Error| error.code == ErrorCode::NoDaemon && !is_locked(&context.repo);
    lacks_repo(context).await || (is_person && connect(&context.repo).await.is_err_and(is_stopped))
}

/// Returns the settings with which a temporary node asks the IPFS network, and tells the user.
pub(super) fn ipfs_settings(context: &Context) -> Result<Vec<(&'static str, String)>, Error> {
    let value = |key: &'static str| Some((key, std::env::var(variable(key)).ok()?));
    if value("ipfs").is_some_and(|(_, mode)| mode.trim().eq_ignore_ascii_case("off")) {
        return Err(Error::new(ErrorCode::NoDaemon, "no daemon runs, and POP_IPFS=off forbids asking IPFS")
            .with_hint("unset it, or start a node with `pop start`"));
    }
    let entry = value("ipfs_bootstrap").unwrap_or(("ipfs_bootstrap", "public".to_owned()));
    let network = if entry.1 == "public" {
        "the public IPFS network"
    } else {
        "the IPFS network of POP_IPFS_BOOTSTRAP"
    };
    context.output.note(&format!("asking {network}, whose nodes see your IP address and what you ask for"));
    let others = ["index", "name_resolvers"].into_iter().filter_map(value);
    Ok([("ipfs", "fetch".to_owned()), entry].into_iter().chain(others).collect())
}

/// Returns the name of the environment variable for a setting.
fn variable(key: &str) -> String {
    format!("POP_{}", key.to_uppercase())
}

/// Returns whether there is no repo, and no daemon is about to create it.
async fn lacks_repo(context: &Context) -> bool {
    // A repo that cannot be read belongs to another user.
    let may_exist = |name: &str| context.repo.join(name).try_exists().unwrap_or(true);
    let deadline = Instant::now() + LAUNCH_TIMEOUT;
    while !is_starting(&context.repo) && !["config.toml", "keystore"].into_iter().any(may_exist) {
        if Instant::now() >= deadline {
            return true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    false
}

/// Adds the alternative to the error for a daemon that does not run.
pub(super) fn suggest(mut error: Error, command: &str) -> Error {
    if let (ErrorCode::NoDaemon, Some(hint)) = (error.code, &mut error.hint) {
        hint.push_str(&format!("; `pop {command} --standalone` needs no daemon"));
    }
    error
}

/// A node in this process, and the signals that end its command.
pub(super) struct TemporaryNode {
    node: Node,
    signals: Signals,
    dir: PathBuf,
}

impl TemporaryNode {
    /// Starts a node in the repo of `context`, which commands then use like a daemon. `extra` overrides its settings.
    pub(super) async fn start(context: &Context, extra: Vec<(&'static str, String)>) -> Result<Self, Error> {
        let signals = Signals::new().map_err(|error| Error::of(ErrorCode::Internal, &error))?;
        let settings = [settings(context)?, extra].concat();
        if context.verbose > 0 {
            pop_node::log::start(
                &Config::load(&context.repo, &settings).map_err(|error| config_error(&error))?,
            );
        }
        // The store has a file for each segment. Without the higher limit, only very large content fails.
        let _ = pop_node::daemon::raise_file_limit(None);
        let builder = Node::builder(&context.repo).with_control_api();
        let node =
            settings.into_iter().fold(builder, |builder, (key, value)| builder.set(key, value)).start();
        Ok(Self { node: node.await?, signals, dir: context.repo.clone() })
    }

    /// Runs `work` until it completes or a signal arrives.
    pub(super) async fn run<T>(&mut self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        tokio::select! {
            biased;
            () = self.signals.wait_first() => Err(errors::interrupted_error()),
            result = work => result.map_err(|error| self.explain_full_disk(error)),
        }
    }

    /// Replaces the advice for a full store, which suits only a node with a repo.
    fn explain_full_disk(&self, error: Error) -> Error {
        if !error.message.contains("the store is full") {
            return error;
        }
        let dir = crate::paths::to_display(&self.dir);
        error.with_hint(format!(
            "make room on the disk of {dir}, or choose another one with TMPDIR or `get -o`"
        ))
    }

    /// Stops the node. Another signal ends the wait.
    pub(super) async fn stop(mut self) {
        tokio::select! {
            () = self.signals.wait_for_second() => {}
            // The result of the command does not depend on it, and the next start recovers the store.
            _ = self.node.shutdown() => {}
        }
    }
}

/// Returns the settings of a temporary node. Later ones override earlier ones.
fn settings(context: &Context) -> Result<Vec<(&'static str, String)>, Error> {
    let mut listen = "/ip4/0.0.0.0/tcp/0 /ip4/0.0.0.0/udp/0/quic-v1".to_owned();
    if UdpSocket::bind("[::1]:0").is_ok() {
        listen.push_str(" /ip6/::/tcp/0 /ip6/::/udp/0/quic-v1");
    }
    // Nodes ask only the nodes of their own region to store copies.
    let random = getrandom::u64().map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?;
    let region = format!("temporary-{random:016x}");
    // More than the disk has. The store keeps the space of two segments free, whose size follows from the capacity.
    let disk = context.repo.ancestors().find_map(|dir| rustix::fs::statvfs(dir).ok());
    let size = disk.map_or(u64::MAX, |disk| disk.f_blocks.saturating_mul(disk.f_frsize));
    let capacity = format!("{}B", size.saturating_mul(2).clamp(1 << 30, 1 << 60));
    let own = [
        ("listen", listen.as_str()),
        ("regions", region.as_str()),
        ("capacity", capacity.as_str()),
        ("relay", "off"),
        ("upnp", "off"),
        ("mdns", "off"),
        ("drain", "0s"),
        ("log_level", if context.verbose > 1 { "trace" } else { "debug" }),
    ];
    let has_variable = |key: &str| std::env::var_os(variable(key)).is_some();
    let all = SETTINGS.iter().map(|row| (row.key, row.default)).chain(own);
    let fixed = all.filter(|(key, _)| !(FROM_ENVIRONMENT.contains(key) && has_variable(key)));
    Ok(fixed.map(|(key, value)| (key, value.to_owned())).collect())
}

/// Displays the progress of the receivers, and a line when they have ended. Returns only after an error.
pub(super) async fn show_receivers(context: &Context) -> Result<(), Error> {
    let client = connect(&context.repo).await?;
    let mut lists = client.transfers(TransfersParams { interval: Some(PROGRESS_INTERVAL) }).await?;
    let (mut display, mut last_transfer) = (None, Instant::now());
    // The bytes of the completed transfers up to the last line, and the highest progress since then.
    let (mut reported, mut highest) = (0_u64, 0_u64);
    loop {
        let running = match lists.next().await? {
            Event::Progress(report) => report.transfers.unwrap_or_default(),
            Event::Done(running) => running,
            Event::Failed(error) => return Err(error),
        };
        if !running.is_empty() {
            let done: u64 = running.iter().map(|transfer| transfer.done.get()).sum();
            let total = running.iter().map(|transfer| transfer.total.map(ByteCount::get)).sum();
            let report = Progress { stage: "send".to_owned(), done, total, ..Progress::default() };
            display.get_or_insert_with(|| ProgressDisplay::new(context.output)).update(report);
            (highest, last_transfer) = (highest.max(done), Instant::now());
        } else if last_transfer.elapsed() >= IDLE_TIMEOUT {
            // The node counts only completed transfers, and a short one can begin and end between two lists.
            let roots = client.list(NoParams {}).await?;
            let (served, stored) = roots.first().map_or((0, 0), |root| (root.served.get(), root.size.get()));
            let sent = ByteCount::new(served.saturating_sub(reported).max(highest));
            (display, last_transfer) = (None, Instant::now());
            // A receiver first fetches a few small blocks, and may then wait for a direct connection.
            if sent > ByteCount::new(stored / 2).min(ByteCount::MIB) {
                context.output.note(&format!("sent {sent}; Ctrl-C ends the share"));
                (reported, highest) = (served, 0);
            }
        }
    }
}

/// Returns the context for commands that use the temporary node in `dir`.
pub(super) fn context_in(dir: &Path, context: &Context) -> Context {
    Context { repo: dir.to_owned(), ..context.clone() }
}
