//! Damaged files with keys, as problems and as findings of `pop doctor`.
//!
//! A node runs without its default key, because free content needs none. It then makes no priced offers.

use std::io::ErrorKind;
use std::path::Path;

use async_trait::async_trait;
use pop_config::Config;
use pop_config::repo::RepoError;
use pop_keys::KeystoreError;
use pop_keys::internal::{find_damage, next_step};
use pop_net::Keypair;
use pop_rpc::{CheckStatus, Diagnosis, Finding};
use pop_task::error_chain;

use crate::daemon_error::DaemonError;
use crate::node::{Component, NodeState};
use crate::problems::Problem;
use crate::tasks::Tasks;

/// The check of `pop doctor`, and the kind of the problem.
const CHECK: &str = "wallet";

/// The component for the identity key and the files of the keystore.
pub(crate) struct KeyFilesComponent;

#[async_trait]
impl Component for KeyFilesComponent {
    async fn start(&self, _node: &NodeState, _tasks: &mut Tasks) -> Result<(), DaemonError> {
        Ok(())
    }

    /// Replaces the finding about the wallet, which would take a damaged key for none.
    async fn diagnose(&self, node: &NodeState, diagnosis: &mut Diagnosis) {
        let (folder, chain) = (node.repo.join("keystore"), node.money.chain.id().clone());
        // Fails only if the node is stopping.
        let errors = node.pool.run(move || find_damage(&folder, Some(&chain))).await.unwrap_or_default();
        if !errors.is_empty() {
            diagnosis.findings.retain(|finding| finding.check != CHECK);
            diagnosis.findings.extend(errors.iter().map(to_finding));
        }
        let owned = node.clone();
        let identity = node.pool.run(move || check_identity(&owned.config, &owned.repo)).await;
        diagnosis.findings.extend(identity.ok().flatten());
    }

    fn diagnose_stopped(&self, config: &Config, repo: &Path) -> Vec<Finding> {
        let folder = repo.join("keystore");
        if matches!(folder.try_exists(), Ok(false)) {
            return Vec::new();
        }
        find_damage(&folder, None).iter().map(to_finding).chain(check_identity(config, repo)).collect()
    }
}

/// Returns a problem if the node cannot use its default key. Cancel safe.
pub(crate) async fn problem(node: &NodeState) -> Option<Problem> {
    let wallet = node.money.wallet.clone();
    let is_lost = node.pool.run(move || wallet.default_address().is_err()).await.ok()?;
    (is_lost && node.money.unknown_chain.is_none()).then(|| Problem { kind: CHECK, name: String::new() })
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

fn to_finding(error: &KeystoreError) -> Finding {
    Finding {
        check: CHECK.to_owned(),
        status: CheckStatus::Error,
        message: error_chain(error),
        next_step: Some(next_step(error).to_owned()),
    }
}
