//! The gateway's certificates in the control API.

use std::time::{Duration, SystemTime};

use pop_config::Config;
use pop_rpc::{CertificateEntry, CertificateState, CheckStatus, Error, ErrorCode, Finding, Result};
use pop_server::{CertificateState as State, CertificateStatus, Certificates, TlsError};
use pop_task::unix_seconds;
use tokio::time::{sleep, timeout};

use crate::hanging_files::hang_error;
use crate::node::NodeState;
use crate::tasks::Tasks;

/// How long a deploy and a requested retry wait for the authority. The order continues after that.
const DEPLOY_WAIT: Duration = Duration::from_secs(5);
const RETRY_WAIT: Duration = Duration::from_secs(60);
/// The time in which a load balancer notices that a node is ready, and begins to send it connections.
const ROUTING_DELAY: Duration = Duration::from_secs(8);
/// The longest wait for a node to become ready. One that never does may still be reachable.
const MAX_READY_WAIT: Duration = Duration::from_secs(60);
const READY_INTERVAL: Duration = Duration::from_millis(500);
/// The number of names that a warning spells out, so that it stays readable.
const MAX_SHOWN_NAMES: usize = 5;

/// Delays the first orders of a node with probes until a load balancer can pass the authority's connections to it. A failed
/// validation would cost minutes.
pub(crate) fn delay_first_orders(node: &NodeState, certificates: &Certificates, tasks: &mut Tasks) {
    if node.config.admin_listen.is_none() {
        return;
    }
    certificates.hold_orders(true);
    let (node, certificates) = (node.clone(), certificates.clone());
    tasks.spawn_endless("first orders", async move {
        let ready = async {
            while !node.passes_probes() {
                sleep(READY_INTERVAL).await;
            }
        };
        let _ = timeout(MAX_READY_WAIT, ready).await;
        sleep(ROUTING_DELAY).await;
        certificates.hold_orders(false);
        // The node takes the end of a task for a failure.
        std::future::pending().await
    });
}

/// Returns the certificates of all names; none without HTTPS.
pub(crate) fn list(node: &NodeState) -> Vec<CertificateEntry> {
    node.certificates.get().iter().flat_map(Certificates::list).map(to_entry).collect()
}

/// Returns the certificate for a site or a zone; `None` without HTTPS, and for a zone without a host name.
pub(crate) fn find(node: &NodeState, name: &str) -> Option<CertificateEntry> {
    node.certificates.get()?.status(name).map(to_entry)
}

/// Orders a missing or due certificate at once, and returns its state afterwards.
pub(crate) async fn retry(node: &NodeState, name: &str) -> Result<CertificateEntry> {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let Some(certificates) = node.certificates.get() else {
        return Err(Error::new(ErrorCode::Refused, "this node has no HTTPS")
            .with_hint("set gateway_listen and domains"));
    };
    let unknown = || {
        Error::new(ErrorCode::NotFound, format!("this node needs no certificate for {name:?}"))
            .with_hint("`pop certificate list` shows the names")
    };
    certificates.status(&name).ok_or_else(unknown)?;
    certificates.retry(&name, RETRY_WAIT).await.map(to_entry).ok_or_else(unknown)
}

/// Orders the certificate of a deployed site at once if it is missing or due. Returns a warning if something is still wrong.
/// The cause can contain paths of this machine, so only a caller that `is_local` gets it.
pub(crate) async fn after_deploy(node: &NodeState, site: &str, is_local: bool) -> Option<String> {
    let mut entry = to_entry(node.certificates.get()?.order(site, DEPLOY_WAIT).await?);
    entry.error =
        entry.error.map(|error| if is_local { error } else { "`pop doctor` has the cause".to_owned() });
    let Finding { message, next_step, .. } = entry.problem(unix_seconds())?;
    Some(format!("{message}; {}", next_step?))
}

/// Returns the certificates in the files of a node that does not run. Files that cannot be read are an error in the settings.
pub(crate) fn list_files(config: &Config) -> Vec<CertificateEntry> {
    let files = config.tls_cert_file.as_ref().zip(config.tls_key_file.as_ref());
    let statuses = files.and_then(|(chain, key)| pop_server::check_certificate_files(chain, key).ok());
    statuses.into_iter().flatten().map(to_entry).collect()
}

/// Checks that the settings `next` do not replace a valid certificate by one that clients would refuse. Blocks the thread.
pub(crate) fn check_next(node: &NodeState, next: &Config) -> Result<()> {
    find_lost_names(node, next).map(drop).map_err(|error| {
        Error::of(ErrorCode::Usage, &error).with_hint(
            "the node keeps its certificate; put a valid one with its full chain in tls_cert_file, or check the clock of this machine",
        )
    })
}

/// Returns a warning if the settings `next` take the certificate from names that have one. Blocks the thread.
pub(crate) fn lost_names_warning(node: &NodeState, next: &Config) -> Option<Finding> {
    let lost = find_lost_names(node, next).ok().filter(|lost| !lost.is_empty())?;
    let (shown, others) = lost.split_at(lost.len().min(MAX_SHOWN_NAMES));
    let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    Some(Finding {
        check: "https".to_owned(),
        status: CheckStatus::Warning,
        message: format!(
            "the new certificate in tls_cert_file lacks {}{more}, so HTTPS visitors of these names will fail",
            shown.join(", ")
        ),
        next_step: Some("if the names are still in use, set a certificate that covers them".to_owned()),
    })
}

/// Compares the certificate files of `next` with the certificates in use. Blocks the thread.
fn find_lost_names(node: &NodeState, next: &Config) -> std::result::Result<Vec<String>, TlsError> {
    let files = next.tls_cert_file.as_ref().zip(next.tls_key_file.as_ref());
    // A pipe would make the caller wait, and lose its content.
    let files = files
        .filter(|(chain, key)| [chain, key].iter().all(|path| hang_error(path).is_none() && path.is_file()));
    let Some((current, (chain, key))) = node.certificates.get().zip(files) else { return Ok(Vec::new()) };
    current.check_replacement(chain, key)
}

fn to_entry(status: CertificateStatus) -> CertificateEntry {
    let seconds =
        |time: SystemTime| time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    CertificateEntry {
        state: match status.state {
            State::Valid => CertificateState::Valid,
            State::Expiring => CertificateState::Expiring,
            State::Expired => CertificateState::Expired,
            State::NotYetValid => CertificateState::NotYetValid,
            State::Pending => CertificateState::Pending,
            State::Excluded => CertificateState::Excluded,
            _ => CertificateState::Missing,
        },
        covered_by: status.covered_by,
        port_closed: status.is_port_closed.then_some(true),
        name: status.name,
        automatic: status.is_automatic,
        error: status.error,
        expires_s: status.valid_until.map(seconds),
        retry_s: status.retry_at.map(seconds),
    }
}
