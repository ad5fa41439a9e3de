//! The submission of vouchers at a stop, and the file from which `pop off` learns that it has failed.

use std::path::Path;

use pop_rpc::{Error, ErrorCode};

use super::start_files::{read, write};
use crate::daemon_error::DaemonError;
use crate::node::NodeState;

/// The file with the error of the last stop. The control API has closed when that error occurs.
const STOP_ERROR: &str = "stop.error";

/// Submits the vouchers that are worth their fee, and records a failure.
pub(super) async fn redeem(node: &NodeState) -> Result<(), DaemonError> {
    let Err(error) = node.wallet.redeem_before_stop().await.map_err(DaemonError::from) else { return Ok(()) };
    tracing::error!(%error, next_step = error.hint(), "cannot submit vouchers");
    let repo = node.repo.clone();
    let recorded = Error::of(error.code(), &error).with_hint(error.hint());
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || write(&repo, STOP_ERROR, &recorded)).await {
        tracing::warn!(%error, "cannot record the error for `pop off`");
    }
    Err(error)
}

/// Removes the error of an earlier stop.
pub(super) async fn forget(repo: &Path) {
    // The file is usually missing.
    let _ = tokio::fs::remove_file(repo.join(STOP_ERROR)).await;
}

/// Checks that the node, which has just stopped, has left no vouchers at risk.
///
/// # Errors
/// It has.
pub fn check_stop(repo: &Path) -> Result<(), Error> {
    if !repo.join(STOP_ERROR).exists() {
        return Ok(());
    }
    // The members of `rpc_group` cannot read the file.
    Err(read(repo, STOP_ERROR).unwrap_or_else(|| {
        Error::new(ErrorCode::Refused, "the node has stopped without submitting its vouchers")
            .with_hint("its log has the amount and the cause")
    }))
}
