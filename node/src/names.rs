//! The names of a node: their routers, their settings, and the task that renews them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use pop_config::{Config, ConfigCheckError};
use pop_content::private::PrivateContent;
use pop_dag::Cid;
use pop_names::{IpnsName, NameBackend, NameMap, NamePublisher, Names, RecordRouter, RouterError};
use pop_net::PeerId;
use pop_retrieval::upstream::UpstreamClient;
use pop_store::Store;
use pop_task::{Pool, error_chain};
use pop_upstream::{BaseUrl, Upstreams};
use tokio::sync::watch;
use tracing::Instrument;

use crate::tasks::Tasks;

/// The timeout of a request to an index.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The resolver and the publisher of a node.
pub(crate) struct NodeNames {
    pub(crate) resolver: Names,
    pub(crate) publisher: NamePublisher,
}

/// The parts of a node that its names use.
pub(crate) struct NameSources {
    pub(crate) settings: watch::Receiver<Config>,
    pub(crate) upstream: UpstreamClient,
    /// The public DHT, if the node uses it.
    pub(crate) dht: Option<Arc<dyn RecordRouter>>,
    pub(crate) store: Store,
    pub(crate) private: PrivateContent,
}

/// A Routing v1 server.
#[derive(Clone)]
struct IndexRouter {
    client: UpstreamClient,
    url: BaseUrl,
}

impl NameSources {
    /// Returns the DHT, and a router for each index.
    fn routers(&self, indexes: &[BaseUrl]) -> Vec<Arc<dyn RecordRouter>> {
        let index = |url: &BaseUrl| -> Arc<dyn RecordRouter> {
            Arc::new(IndexRouter { client: self.upstream.clone(), url: url.clone() })
        };
        self.dht.iter().cloned().chain(indexes.iter().map(index)).collect()
    }
}

impl IndexRouter {
    /// Returns the HTTP client.
    async fn http(&self) -> Result<&Upstreams, RouterError> {
        self.client.http().await.map_err(|_| RouterError("cannot create an HTTP client".to_owned()))
    }
}

impl NameBackend for NameSources {
    fn lookup_routers(&self) -> Vec<Arc<dyn RecordRouter>> {
        self.routers(&self.settings.borrow().index)
    }

    fn publish_routers(&self) -> Vec<Arc<dyn RecordRouter>> {
        self.routers(&self.settings.borrow().index_publish)
    }

    fn is_withheld(&self, cid: &Cid) -> bool {
        // A file can be in a private and in a public root.
        let is_public = !self.store.is_withheld(cid) && self.store.has(cid).unwrap_or(false);
        !is_public && self.private.is_withheld(cid, &self.store)
    }
}

#[async_trait]
impl RecordRouter for IndexRouter {
    fn label(&self) -> String {
        self.url.to_string()
    }

    fn get(&self, name: PeerId) -> BoxStream<'static, Result<Vec<u8>, RouterError>> {
        let (this, name) = (self.clone(), IpnsName::Key(name).to_string());
        let get = async move {
            let record = this.http().await?.get_name(&this.url, &name, TIMEOUT).await;
            record.map_err(|error| RouterError(error_chain(&error)))
        };
        get.map(|found| stream::iter(found.transpose())).flatten_stream().boxed()
    }

    async fn put(&self, name: PeerId, record: Vec<u8>) -> Result<(), RouterError> {
        let name = IpnsName::Key(name).to_string();
        let put = self.http().await?.put_name(&self.url, &name, record, TIMEOUT).await;
        put.map_err(|error| RouterError(error_chain(&error)))
    }
}

/// Checks the settings that contain names.
///
/// # Errors
/// A name or a path is invalid.
pub(crate) fn check_settings(config: &Config) -> Result<(), ConfigCheckError> {
    let wrong = |key, why| ConfigCheckError::Wrong { key, why };
    NameMap::parse(&config.name_map).map_err(|error| wrong("name_map", error.to_string()))?;
    match config.gateway_dnslink.iter().find(|host| !matches!(host.parse(), Ok(IpnsName::Domain(_)))) {
        Some(host) => {
            Err(wrong("gateway_dnslink", format!("{host:?} is not a domain like docs.example.org")))
        }
        None => Ok(()),
    }
}

/// Reads the kept names. Blocks the thread, briefly.
///
/// # Errors
/// The state cannot be read.
pub(crate) fn open(
    sources: NameSources,
    repo: &Path,
    pool: Pool,
) -> Result<NodeNames, pop_names::ChangeError> {
    // The start of the daemon has checked the setting.
    let map = NameMap::parse(&sources.settings.borrow().name_map).unwrap_or_default();
    let resolver = Names::open(sources.store.state(), &repo.join("keystore"), map, Arc::new(sources), pool)?;
    Ok(NodeNames { publisher: NamePublisher::new(resolver.clone()), resolver })
}

/// Starts the task that renews the own names, and points those of sites to each new deploy.
pub(crate) fn start(
    names: Arc<NodeNames>,
    mut sites: watch::Receiver<BTreeMap<String, Cid>>,
    tasks: &mut Tasks,
) {
    let stop = tasks.workers.clone();
    let task = async move {
        let NodeNames { resolver, publisher } = &*names;
        let follow = async {
            loop {
                let roots = sites.borrow_and_update().clone();
                publisher.follow_sites(|host| roots.get(host).copied()).await;
                if sites.changed().await.is_err() {
                    break;
                }
            }
        };
        stop.run_until_cancelled(futures::future::join(publisher.renew_forever(), follow)).await;
        resolver.close().await;
    };
    tasks.spawn("names", task.instrument(tracing::info_span!("names")));
}
