//! The shared state of a running node.

mod component;
mod gateway_reloader;
mod open;

use std::path::{self, Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use pop_admin::history::{Books, Recorder, RecorderParts, Website};
use pop_billing::money::Money;
use pop_billing::money::price::CurrentPrice;
use pop_billing::money::wallet::WalletHandle;
use pop_cluster::hosts::Hosts;
use pop_cluster::records::Records;
use pop_config::Config;
use pop_content::backup::backing_store::BackedContent;
use pop_content::private::PrivateContent;
use pop_content::retrieval::Retriever;
use pop_content::retrieval::upstream::UpstreamClient;
use pop_ipfs::names::{NamePublisher, Names};
use pop_net::NetHandle;
use pop_rpc::{Error, ErrorCode, Result};
use pop_sites::Sites;
use pop_store::Store;
use pop_task::{NameLocks, Pool};
use pop_trade::{Roster, Trade};
use pop_zones::ClusterZones;
use tokio::sync::{Mutex, watch};

pub(crate) use self::component::{AnyComponent, Component, DoctorReport};
pub(crate) use self::gateway_reloader::{Activation, GatewayReloader};
use crate::current::Current;
use crate::gateway_urls::GatewayUrls;
use crate::guards::Guards;
use crate::store_faults::StoreFaults;
use crate::traffic::Traffic;
use crate::vitals::Vitals;

/// A handle to the parts of the running daemon, such as its store, network and wallet. Clones share them.
#[derive(Clone)]
pub(crate) struct NodeState {
    parts: Arc<NodeParts>,
    pub(crate) sites: Sites,
    /// The access entries of all hosts.
    pub(crate) hosts: Hosts,
    pub(crate) guards: Guards,
    /// A host is locked while it changes.
    pub(crate) host_locks: Arc<NameLocks>,
    pub(crate) claims: crate::claims::Claims,
    pub(crate) recorder: Recorder,
    pub(crate) names: Names,
    pub(crate) name_publisher: NamePublisher,
    /// The times at which the members were last seen, in seconds since 1970.
    pub(crate) seen_members: Arc<std::sync::Mutex<std::collections::HashMap<pop_net::PeerId, u64>>>,
    pub(crate) store_faults: StoreFaults,
    pub(crate) memory: crate::memory::NodeMemory,
    pub(crate) vitals: Vitals,
    pub(crate) volunteers: crate::volunteer_table::Volunteers,
    pub(crate) users: Arc<crate::users::Users>,
    pub(crate) geo: Arc<pop_web_rules::geo::GeoSource>,
}

pop_os::thread_safe!(NodeState {
    parts,
    sites,
    hosts,
    guards,
    host_locks,
    claims,
    recorder,
    names,
    name_publisher,
    seen_members,
    store_faults,
    memory,
    vitals,
    volunteers,
    users,
    geo,
});

/// The parts of a [`NodeState`].
pub(crate) struct NodeParts {
    pub(crate) components: Vec<Box<dyn AnyComponent>>,
    /// The settings at the start.
    pub(crate) config: Config,
    /// The settings with the changes that were applied since then.
    pub(crate) settings: watch::Sender<Config>,
    /// Locked while changed settings are applied.
    pub(crate) reloading: Mutex<()>,
    /// The error because of which the node runs with earlier settings than those of its file.
    pub(crate) fallback_cause: watch::Sender<Option<String>>,
    /// The error because of which the service runs with earlier options than those of its unit.
    pub(crate) refused_options: Option<String>,
    /// Why the snapshot does not have the running settings.
    pub(crate) snapshot_error: watch::Sender<Option<String>>,
    /// The files that have become unusable while the node runs.
    pub(crate) broken_files: watch::Sender<Vec<crate::substitutes::Substitute>>,
    /// The keys of the deny and allow lists in use that have content. `None` until that is known.
    pub(crate) filled_lists: watch::Sender<Option<Vec<&'static str>>>,
    pub(crate) substitutes: watch::Sender<crate::substitutes::Substitutes>,
    /// The addresses on which the node has accepted peers since its start.
    pub(crate) peer_listeners: OnceLock<Vec<pop_net::Multiaddr>>,
    /// The repository directory.
    pub(crate) repo: PathBuf,
    /// The content that all nodes may fetch.
    pub(crate) store: Store,
    /// The content that only some nodes may fetch.
    pub(crate) private: PrivateContent,
    pub(crate) pool: Pool,
    pub(crate) money: Money,
    /// The price of content from this node.
    pub(crate) price: CurrentPrice,
    /// The URL on which the embedded ledger is served to other nodes.
    pub(crate) chain_url: Option<String>,
    /// The URLs of the gateway, once it is running.
    pub(crate) gateway: Current<GatewayUrls>,
    /// Replaces the gateway when its settings change.
    pub(crate) gateway_reloader: OnceLock<Weak<dyn GatewayReloader>>,
    /// The certificates of the gateway, once it is running with HTTPS.
    pub(crate) certificates: Current<pop_server::Certificates>,
    pub(crate) net: NetHandle,
    pub(crate) trade: Trade,
    /// The versions of sites and the purges of zones.
    pub(crate) records: Records,
    pub(crate) zones: pop_zones::Zones,
    /// The differences between the scripts of sites and zones.
    pub(crate) differences: Arc<pop_server::dictionary::Differences>,
    /// The host names of all sites and zones.
    pub(crate) host_names: watch::Sender<std::collections::BTreeSet<String>>,
    /// The members of its cluster, of which there may be none.
    pub(crate) roster: Roster,
    /// The zones that members publish for each other.
    pub(crate) cluster_zones: ClusterZones,
    /// The state of its part in the DNS of the cluster.
    pub(crate) dns: DnsState,
    /// The source of its readiness, once the servers are running.
    pub(crate) status: OnceLock<Weak<dyn pop_server::admin::NodeStatus>>,
    /// The roots whose downloads receivers confirm.
    pub(crate) downloads: tokio::sync::broadcast::Sender<pop_dag::Cid>,
    /// The links on this machine that the members forward.
    pub(crate) links: pop_gateway::ForwardedLinks,
    pub(crate) traffic: Traffic,
    pub(crate) upstream: UpstreamClient,
    pub(crate) retriever: Retriever,
    /// The client and the server for IPFS peers, unless IPFS is off.
    pub(crate) ipfs: Option<pop_ipfs::bitswap::Bitswap>,
    /// The client for the DHT of IPFS, unless IPFS is off.
    pub(crate) dht: Option<pop_ipfs::dht::Dht>,
    /// The backing store, if one is configured.
    pub(crate) backed: Option<BackedContent>,
    /// Serializes changes of each open transaction. The blocking operation holds the lock, not the API call, because
    /// the operation continues if its call is dropped.
    pub(crate) tx: NameLocks,
    pub(crate) wallet: WalletHandle,
    pub(crate) dashboard: pop_admin::dashboard::Dashboard,
    /// The listening sockets, which stay open during a restart.
    pub(crate) sockets: pop_os::KeptSockets,
    /// The calls of the control API for which a restart waits.
    pub(crate) calls: pop_rpc::RunningCalls,
    /// Requests a shutdown.
    pub(crate) stop: watch::Sender<Option<StopRequest>>,
    /// Sends metrics to InfluxDB, if that is configured.
    pub(crate) influx: Option<pop_admin::influx::Writer>,
}

/// The part of a node in the DNS of its cluster.
#[derive(Default)]
pub(crate) struct DnsState {
    /// Its name server, if it has one.
    pub(crate) server: OnceLock<Arc<pop_cluster::dns::NameServer>>,
    /// The addresses on which that answers.
    pub(crate) bound: tokio::sync::watch::Sender<Vec<std::net::SocketAddr>>,
    /// The challenges of certificate authorities that it answers.
    pub(crate) challenges: Arc<pop_cluster::dns::DnsChallenges>,
    /// The names of the members that its name server leaves out, with the addresses that fail the checks.
    pub(crate) failing: tokio::sync::watch::Sender<Vec<(String, std::net::IpAddr)>>,
    /// The names of those that it leaves out because they have no way to the holders of zones.
    pub(crate) cut_off: tokio::sync::watch::Sender<std::collections::BTreeSet<String>>,
    /// Whether it is about to stop, and waits until no visitor is sent to it.
    pub(crate) is_leaving: std::sync::atomic::AtomicBool,
}

/// A request to stop or restart the daemon.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StopRequest {
    /// The time for running paid deals to finish.
    pub(crate) drain: Duration,
    /// Whether the process should start again.
    pub(crate) restart: bool,
}

impl NodeState {
    /// Returns the current settings, with the operator's values in place of substitutes.
    pub(crate) fn stated_settings(&self) -> Config {
        let running = self.settings.borrow().clone();
        self.substitutes.borrow().restore(running)
    }

    /// Returns whether `/readyz` succeeds.
    pub(crate) fn passes_probes(&self) -> bool {
        self.status.get().and_then(Weak::upgrade).is_some_and(|status| status.problems().is_empty())
    }

    pub(crate) fn new(parts: NodeParts, names: Names) -> Self {
        let hosts = open::hosts(&parts);
        let guards = Guards::new(hosts.clone());
        let sites = open::sites(&parts, &hosts, &guards);
        let memory = crate::memory::NodeMemory::new(&parts.config);
        sites.set_deploy_memory(memory.status.borrow().shares().deploys);
        let books = parts.trade.interledger().cloned().map(|interledger| Books {
            chain: parts.money.chain.id().to_string(),
            wallet: parts.money.wallet.clone(),
            interledger,
        });
        let recorded = RecorderParts {
            store: parts.store.clone(),
            private: parts.private.clone(),
            pool: parts.pool.clone(),
            shaper: parts.traffic.shaper().clone(),
            zones: parts.zones.clone(),
            books,
        };
        let recorder = Recorder::new(recorded, &parts.retriever);
        let (all_sites, zones) = (sites.clone(), parts.zones.clone());
        recorder.record_websites(parts.repo.join("request-stats"), move || list_websites(&all_sites, &zones));
        Self {
            memory,
            users: Arc::new(crate::users::Users::new(parts.records.clone(), parts.store.clone())),
            geo: Arc::default(),
            parts: Arc::new(parts),
            sites,
            hosts,
            guards,
            host_locks: Arc::default(),
            claims: Default::default(),
            recorder,
            seen_members: Arc::default(),
            store_faults: StoreFaults::default(),
            vitals: Vitals::default(),
            volunteers: Default::default(),
            name_publisher: NamePublisher::new(names.clone()),
            names,
        }
    }

    /// Returns the running transfers with other nodes and with IPFS peers.
    pub(crate) fn running_transfers(&self) -> Vec<pop_rpc::Transfer> {
        let ipfs = self.ipfs.iter().flat_map(pop_ipfs::bitswap::Bitswap::transfers);
        self.trade.transfers().into_iter().chain(ipfs).collect()
    }

    /// Resolves a path from an API call. Relative paths are allowed only below `tmp`, the directory in the repository
    /// through which commands and the node exchange files.
    ///
    /// # Errors
    /// The path is relative and not below `tmp`.
    pub(crate) fn resolve_path(&self, path: &Path) -> Result<PathBuf> {
        let is_in_tmp = path.starts_with("tmp")
            && path.components().all(|part| matches!(part, path::Component::Normal(_)));
        match path.is_absolute() || is_in_tmp {
            true => Ok(self.repo.join(path)),
            false => {
                let message = format!("{} is not an absolute path", path.display());
                Err(Error::new(ErrorCode::Usage, message).with_hint("paths in requests must be absolute"))
            }
        }
    }
}

/// Returns the sites and zones.
pub(crate) fn list_websites(sites: &Sites, zones: &pop_zones::Zones) -> Vec<Website> {
    let zones = zones.counters().into_iter().map(|(name, is_for_cluster, counters)| Website {
        name,
        kind: "zone",
        is_for_cluster,
        counters,
    });
    let sites = sites.counters().into_iter().map(|(name, counters)| Website {
        name,
        kind: "site",
        is_for_cluster: true,
        counters,
    });
    zones.chain(sites).collect()
}

impl std::ops::Deref for NodeState {
    type Target = NodeParts;

    fn deref(&self) -> &NodeParts {
        &self.parts
    }
}
