//! Publishes the pinned roots of this node to HTTP indexes, from which other nodes learn its addresses.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use pop_dag::Cid;
use pop_net::{Keypair, Multiaddr, dialable_addresses};
use pop_task::error_chain;
use pop_trade::PublicationSchedule;
use pop_upstream::{Announcement, BaseUrl, POP_TRANSFER, SignedAnnouncement};

use crate::node::NodeState;

/// How often to look for new roots.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How long a record is valid, so that an index forgets a node that has gone.
const TTL: Duration = Duration::from_secs(24 * 3600);
/// The time after which a failed publication is repeated.
const RETRY: Duration = Duration::from_secs(600);
/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Publishes the pinned roots to the configured HTTP indexes. Never returns.
pub(crate) async fn publish_roots(node: NodeState, key: Keypair) {
    let indexes = node.config.index_publish.clone();
    let mut schedules: Vec<_> =
        indexes.into_iter().map(|index| (index, PublicationSchedule::default())).collect();
    let mut interval = tokio::time::interval(CHECK_INTERVAL);
    loop {
        interval.tick().await;
        let Some(roots) = pinned_roots(&node).await else { continue };
        for (index, schedule) in &mut schedules {
            publish_due(&node, &key, index, schedule, &roots).await;
        }
    }
}

/// Returns the complete roots that the operator has added, or `None` if the store cannot be read.
async fn pinned_roots(node: &NodeState) -> Option<Vec<Cid>> {
    let store = node.store.clone();
    let refs = node.pool.run(move || store.public_pinned_ref_metas()).await.ok()?.ok()?;
    Some(refs.into_iter().filter(|found| found.complete).map(|found| found.root).collect())
}

/// Publishes all roots that are due to one index.
async fn publish_due(
    node: &NodeState,
    key: &Keypair,
    index: &BaseUrl,
    schedule: &mut PublicationSchedule,
    roots: &[Cid],
) {
    loop {
        let due = schedule.due_roots(roots, Instant::now());
        if due.is_empty() {
            return;
        }
        let Ok(listening) = node.net.listeners().await else { return };
        let addresses = dialable_addresses(&node.config.announce, &listening);
        // The owner may have removed a root since the list was read.
        let public = due.iter().filter(|root| !node.store.is_withheld(root));
        let records: Vec<_> = public.filter_map(|root| sign_announcement(*root, key, &addresses)).collect();
        let Ok(client) = node.upstream.http().await else { return };
        match client.publish(index, &records, TIMEOUT).await {
            Ok(ttl) => {
                tracing::debug!(%index, roots = due.len(), "roots published");
                // Half of the time, so that one failed attempt does no harm.
                schedule.schedule(&due, Instant::now() + ttl.unwrap_or(TTL).clamp(RETRY, TTL) / 2);
            }
            Err(error) => {
                tracing::warn!(%index, error = %error_chain(&error), "cannot publish roots; trying again later");
                schedule.schedule(roots, Instant::now() + RETRY);
                return;
            }
        }
    }
}

/// Returns a signed record which tells an HTTP index that this node has a root.
fn sign_announcement(root: Cid, key: &Keypair, addresses: &[Multiaddr]) -> Option<SignedAnnouncement> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    let record = Announcement {
        root,
        peer: key.public().to_peer_id(),
        addresses: addresses.to_vec(),
        protocols: vec![POP_TRANSFER.to_owned()],
        issued: now.as_secs(),
        ttl: TTL,
        // Grows with every record, also after a restart.
        sequence: u64::try_from(now.as_millis()).ok()?,
    };
    record.sign(key).ok()
}
