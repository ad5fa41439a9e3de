//! The chain of parts that answers the packets of all accounts.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use pop_connector::{
    Admission, Balances, ChildNodes, ConnectionStore, Expiry, LeasedBalances, LocalReceiver, PacketClient,
    PacketRate, Quotes, ReconciliationRequests, ReconciliationServer, RouteUpdates, Routed, Router, Service,
    StreamReceiver, Timeout,
};
use pop_ilp::{Fulfill, Reject};
use pop_limiter::{KeyedLimiter, RateLimiter};
use pop_links::stream::StreamConnections;
use pop_links::{Chain, PacketHandler, PeerClient, SystemClock};
use pop_net::NetHandle;
use pop_settlement::{SettlementMessages, WithdrawalRequests};

use super::OWN_ACCOUNT;
use super::account_settings::is_peer;
use super::engines::Engines;
use super::ledger::Ledger;
use super::links::PeerLinks;
use super::named_links::NamedLinks;
use super::processes::{Processes, RouteMessages};
use super::receivers::ReceiverAccounts;
use super::reconciliation::Comparisons;
use super::settlement::Books;

/// The number of packets in progress, in total and from one account. Further ones are rejected.
const PACKETS: (usize, usize) = (4096, 1024);
/// The number of packets from one account in each second. Further ones are rejected. Rejected packets earn nothing, but the
/// large ones are recorded for some minutes.
const PACKET_RATE: NonZeroU32 = NonZeroU32::new(200).unwrap();
/// The time in which as many packets can arrive at once as the rate allows.
const PACKET_BURST: Duration = Duration::from_secs(5);

/// The routes of this node.
pub(super) type SharedRoutes = pop_connector::SharedRoutes<SystemClock>;
/// Sends packets to other nodes, and ends those that are not answered in time.
pub(super) type Client = Timeout<SystemClock, SharedRoutes, Arc<AccountClient>>;

/// A client that sends Interledger packets over libp2p, HTTP or BTP, or through another process with the same ledger. In
/// all cases, this process accounts for the packet.
pub(super) struct AccountClient {
    peers: PacketClient<SharedRoutes, PeerLinks>,
    named: PeerClient<SharedRoutes>,
    links: Arc<NamedLinks>,
    /// Sends packets through the other processes with the same ledger.
    others: PacketClient<SharedRoutes, Processes>,
    processes: Arc<Processes>,
}

impl Service<Routed> for AccountClient {
    async fn call(&self, request: Routed) -> Result<Fulfill, Reject> {
        if is_peer(&request.to) {
            self.peers.call(request).await
        } else if self.links.is_connected(&request.to) == Some(false)
            && self.processes.is_connected(&request.to)
        {
            self.others.call(request).await
        } else {
            self.named.call(request).await
        }
    }
}

impl AccountClient {
    pub(super) fn new(
        routes: &Arc<SharedRoutes>,
        net: Option<NetHandle>,
        links: &Arc<NamedLinks>,
        processes: &Arc<Processes>,
    ) -> Self {
        Self {
            peers: PacketClient::new(Arc::clone(routes), Arc::new(PeerLinks::new(net))),
            named: links.client(routes),
            links: Arc::clone(links),
            others: PacketClient::new(Arc::clone(routes), Arc::clone(processes)),
            processes: Arc::clone(processes),
        }
    }
}

/// Creates the handler for the Interledger packets that are received from all accounts.
pub(super) fn handler(
    (ledger, balances, processes): (&Arc<Ledger>, &Arc<LeasedBalances<Ledger>>, &Arc<Processes>),
    routes: &Arc<SharedRoutes>,
    connections: &Arc<StreamConnections>,
    client: &Arc<Client>,
    (comparisons, engines, books): (&Arc<Comparisons>, Arc<Engines>, &Arc<Books>),
) -> Arc<dyn PacketHandler> {
    let (routes, clock) = (|| Arc::clone(routes), Arc::new(SystemClock));
    let own = Arc::clone(connections);
    let is_local = move |request: &Routed| {
        request.to.as_str() == OWN_ACCOUNT || own.secret(&request.prepare.destination()).is_some()
    };
    let receiver = StreamReceiver::new(Arc::clone(connections));
    let receiver = LocalReceiver::new(is_local, receiver, Arc::clone(client));
    let accounting = Balances::new(Arc::clone(balances), receiver);
    let expiry = Expiry::new(Arc::clone(&clock), routes(), accounting);
    let receivers = ReceiverAccounts::new(routes(), Arc::clone(connections), expiry);
    let chain = Router::new(routes(), receivers);
    let compared = (Arc::clone(ledger), balances.write_limits().clone());
    let chain = ReconciliationServer::new(compared, Arc::clone(&clock), routes(), chain);
    let chain = ReconciliationRequests::new(Arc::clone(comparisons), Arc::clone(&clock), routes(), chain);
    let chain = SettlementMessages::new(engines, chain);
    let chain = WithdrawalRequests::new(Arc::clone(books), chain);
    let chain = ChildNodes::new(routes(), chain);
    let chain = Quotes::new(Arc::clone(&clock), routes(), chain);
    let chain = RouteUpdates::new(routes(), chain);
    let chain = RouteMessages::new(Arc::clone(processes), routes(), chain);
    let rate = RateLimiter::new(PACKET_RATE, PACKET_BURST);
    let chain = PacketRate::new(clock, routes(), rate, chain);
    let chain = Admission::new(routes(), KeyedLimiter::new(PACKETS.0, PACKETS.1), chain);
    Arc::new(Chain::new(chain, routes()))
}
