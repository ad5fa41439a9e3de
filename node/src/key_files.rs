//! Damaged or lost files with keys, as problems and as findings of `pop doctor`.
//!
//! A node runs without its default key, because free content needs none. It then makes no priced offers.

use std::io::ErrorKind;
use std::path::Path;

use pop_config::Config;
use pop_config::repo::{RepoError, write_private_file};
use pop_keys::KeystoreError;
use pop_keys::internal::{damaged_file, find_damage};
use pop_net::{Keypair, PeerId};
use pop_rpc::{CheckStatus, Finding};
use pop_task::error_chain;
use pop_wallet::WalletError;

use crate::daemon_error::DaemonError;
use crate::node::{Component, DoctorReport, NodeState};
use crate::problems::{Problem, damaged_key_finding};
use crate::tasks::Tasks;

/// The file with the peer ID that the seed gave at first. Any bytes are a valid seed, so only this shows a flipped bit.
const SEED_ID: &str = "seed.id";

/// The component for the identity key and the files of the keystore.
pub(crate) struct KeyFilesComponent;

impl Component for KeyFilesComponent {
    async fn start(&self, node: &NodeState, _tasks: &mut Tasks) -> Result<(), DaemonError> {
        let owned = node.clone();
        let check = move || {
            record_seed_id(&owned);
            check_seed(&owned)
        };
        // Fails only if the node is stopping.
        if let Some(finding) = node.pool.run(check).await.unwrap_or_default() {
            tracing::warn!(next = finding.next_step, "{}", finding.message);
        }
        Ok(())
    }

    /// With a damaged key, these findings stand for the check of the wallet, which would take that key for none.
    async fn diagnose(&self, node: &NodeState, diagnosis: &mut DoctorReport) {
        let owned = node.clone();
        // Fails only if the node is stopping.
        diagnosis.findings.extend(node.pool.run(move || check_keys(&owned)).await.unwrap_or_default());
        let owned = node.clone();
        let identity = node.pool.run(move || check_identity(&owned.config, &owned.repo)).await;
        diagnosis.findings.extend(identity.ok().flatten());
        let owned = node.clone();
        diagnosis.findings.extend(node.pool.run(move || check_seed(&owned)).await.unwrap_or_default());
    }

    fn diagnose_stopped(&self, config: &Config, repo: &Path) -> Vec<Finding> {
        let folder = repo.join("keystore");
        if matches!(folder.try_exists(), Ok(false)) {
            return Vec::new();
        }
        find_damage(&folder, None)
            .iter()
            .map(damaged_key_finding)
            .chain(check_identity(config, repo))
            .collect()
    }
}

/// Returns a problem if the node cannot use its default key. Cancel safe.
pub(crate) async fn problem(node: &NodeState) -> Option<Problem> {
    let owned = node.clone();
    let check = move || {
        let error = default_key_error(&owned)?;
        Some(lost_key(&error, &mut find_key_damage(&owned)))
    };
    node.pool.run(check).await.ok()?
}

/// Returns the finding of the problem with the default key, and those for the other damaged files. Blocks the thread.
fn check_keys(node: &NodeState) -> Vec<Finding> {
    let mut damage = find_key_damage(node);
    let lost = default_key_error(node).and_then(|error| lost_key(&error, &mut damage).finding());
    lost.into_iter().chain(damage.iter().map(damaged_key_finding)).collect()
}

/// Returns why the node cannot use its default key. A node that does not know its chain cannot tell. Blocks the thread.
fn default_key_error(node: &NodeState) -> Option<WalletError> {
    node.money.wallet.default_address().err().filter(|_| node.money.unknown_chain.is_none())
}

/// Returns the errors of the damaged files in the keystore. Blocks the thread.
fn find_key_damage(node: &NodeState) -> Vec<KeystoreError> {
    find_damage(&node.repo.join("keystore"), Some(node.money.chain.id()))
}

/// Returns the problem for an error of the default key, and moves the damage that causes it into the problem.
fn lost_key(error: &WalletError, damage: &mut Vec<KeystoreError>) -> Problem {
    let cause = if let WalletError::Keys(error) = error {
        let position = damage.iter().position(|found| damaged_file(found) == damaged_file(error));
        position.map(|position| damage.remove(position))
    } else {
        // No file names the default key. If there are keys, `find_damage` reports that last.
        damage.pop()
    };
    Problem::lost_key(cause)
}

/// Returns a finding if the identity key would prevent the next start. Blocks the thread.
fn check_identity(config: &Config, repo: &Path) -> Option<Finding> {
    if config.identity_seed_file.is_some() {
        return None;
    }
    let path = repo.join("identity.key");
    let error = DaemonError::from(match std::fs::read(&path) {
        Ok(bytes) if Keypair::from_protobuf_encoding(&bytes).is_ok() => return None,
        Ok(_) => RepoError::Identity { path },
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        Err(source) => RepoError::Io { path, source },
    });
    Some(Finding {
        check: "identity".to_owned(),
        status: CheckStatus::Error,
        message: error_chain(&error),
        next_step: Some(error.hint().to_owned()),
    })
}

/// Records the peer ID of a node with a seed, unless an earlier start has done so. Blocks the thread.
fn record_seed_id(node: &NodeState) {
    let path = node.repo.join(SEED_ID);
    if node.config.identity_seed_file.is_some()
        && matches!(path.try_exists(), Ok(false))
        && let Err(error) = write_private_file(&path, node.net.local_peer_id().to_string().as_bytes())
    {
        tracing::warn!(path = %path.display(), %error, "cannot record the peer ID");
    }
}

/// Returns a warning if the node has another peer ID than its seed gave it at first. Blocks the thread.
fn check_seed(node: &NodeState) -> Option<Finding> {
    let path = node.repo.join(SEED_ID);
    let recorded = std::fs::read_to_string(&path).ok()?.parse::<PeerId>().ok()?;
    let current = node.net.local_peer_id();
    (recorded != current).then(|| Finding {
        check: "identity".to_owned(),
        status: CheckStatus::Warning,
        message: format!("the peer ID was {recorded} and is {current}, so the seed or the ordinal has changed"),
        next_step: Some(format!(
            "check identity_ordinal, and compare identity_seed_file with that of another member; if the change is intended, delete {}",
            path.display()
        )),
    })
}
