//! The parts of a repo that a node has started without.

use std::path::Path;

use pop_config::Config;
use pop_rpc::Finding;

use crate::{key_files, lost_settings, lost_stores};

/// Returns what the node with this peer ID has logged at its start about a lost identity, lost settings and lost stores.
/// Blocks the thread.
pub fn find_losses(repo: &Path, config: &Config, peer_id: &str) -> Vec<Finding> {
    let identity = peer_id.parse().ok().and_then(|current| key_files::check_peer_id(config, repo, current));
    identity.into_iter().chain(lost_settings::find_loss(repo)).chain(lost_stores::find_losses(repo)).collect()
}
