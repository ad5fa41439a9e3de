//! The client's side of transfers: the search for offers, and the deals in which this node receives blocks.

pub(crate) mod block_pipeline;
pub(crate) mod deal;
pub(crate) mod direct_query;
pub(crate) mod error;
pub(crate) mod local_blocks;
pub(crate) mod offer_search;
pub(crate) mod open_searches;
pub(crate) mod quote;
pub(crate) mod retrieval;
pub(crate) mod scope_lock;
pub(crate) mod source;

use std::sync::Arc;

use parking_lot::Mutex;
use pop_net::NetEvent;
use pop_retrieval::staging::Stagings;
use tokio::sync::{Notify, Semaphore, watch};

use self::open_searches::OpenSearches;
use self::scope_lock::ScopeLocks;
use crate::payments::PaymentState;
use crate::router::Router;
use crate::shared::Shared;

/// Maximum number of concurrent deals in which this node is the client. Further deals wait. Each may have a credit
/// window of blocks in memory, 256 MiB in total.
const BUYS: usize = 16;
/// Maximum number of these deals with a credit window of 32 MiB, which use another 32 MiB in total. So the provider does not
/// have to wait for short delays of the disk, of other work on the processors, or of a long distance.
const LARGE_WINDOWS: usize = 2;

/// The state of this node as a client.
pub(crate) struct ClientState {
    pub(crate) shared: Arc<Shared>,
    pub(crate) payments: Arc<PaymentState>,
    pub(crate) searches: OpenSearches,
    /// Changes when a peer has subscribed to a topic.
    peer_subscribed: watch::Sender<()>,
    scopes: Mutex<ScopeLocks>,
    /// Notified when a lock on a scope has been released.
    freed: Notify,
    pub(crate) stagings: Stagings,
    buys: Semaphore,
    large_windows: Semaphore,
}

impl ClientState {
    pub(crate) fn new(payments: Arc<PaymentState>) -> Arc<Self> {
        let (searches, peer_subscribed, scopes, freed) = Default::default();
        let (buys, large_windows) = (Semaphore::new(BUYS), Semaphore::new(LARGE_WINDOWS));
        let shared = Arc::clone(&payments.shared);
        let stagings = Stagings::new(&shared.store, &shared.pool);
        Arc::new(Self {
            shared,
            payments,
            searches,
            peer_subscribed,
            scopes,
            freed,
            stagings,
            buys,
            large_windows,
        })
    }

    /// Registers for the subscriptions of peers, for which searches wait.
    pub(crate) fn register(&self, router: &mut Router) {
        let subscribed = self.peer_subscribed.clone();
        router.observe(move |event| {
            if matches!(event, NetEvent::Subscribed { .. }) {
                subscribed.send_replace(());
            }
        });
    }
}
