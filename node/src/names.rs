//! The IPNS names of a node as a component: their routers, their settings, and the task that renews them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use pop_config::{Config, ConfigCheckError};
use pop_content::private::PrivateContent;
use pop_content::retrieval::upstream::UpstreamClient;
use pop_dag::Cid;
use pop_ipfs::names::dnslink::TxtAnswer;
use pop_ipfs::names::{
    IpnsName, KeptName, NameBackend, NameMap, Names, RecordRouter, RouterError, decode_response,
    encode_query, query_system,
};
use pop_net::PeerId;
use pop_store::Store;
use pop_task::error_chain;
use pop_upstream::{BaseUrl, Upstreams};
use tokio::sync::watch;
use tracing::Instrument;

use crate::daemon_error::DaemonError;
use crate::node::{Component, NodeParts, NodeState};
use crate::publication::update_name_pins;
use crate::tasks::Tasks;

/// The timeout of a request to an index.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How often the pins for names are checked without a deploy, because files can be removed, or arrive late.
const PIN_CHECK: Duration = Duration::from_secs(10);

/// The component for names. They also work without IPFS, through indexes and DNS.
pub(crate) struct NamesComponent;

/// The parts of a node that its names use.
struct NameSources {
    settings: watch::Receiver<Config>,
    upstream: UpstreamClient,
    /// The public DHT, if the node uses it.
    dht: Option<Arc<dyn RecordRouter>>,
    store: Store,
    private: PrivateContent,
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

#[async_trait]
impl NameBackend for NameSources {
    fn lookup_routers(&self) -> Vec<Arc<dyn RecordRouter>> {
        let mut indexes = self.settings.borrow().index.clone();
        // It has no records, so it need not learn the names.
        indexes.retain(|url| url.to_string() != pop_config::PUBLIC_INDEX);
        self.routers(&indexes)
    }

    fn publish_routers(&self) -> Vec<Arc<dyn RecordRouter>> {
        self.routers(&self.settings.borrow().index_publish)
    }

    fn is_withheld(&self, cid: &Cid) -> bool {
        // A file can be in a private and in a public root.
        let is_public = !self.store.is_withheld(cid) && self.store.has(cid).unwrap_or(false);
        !is_public && self.private.is_withheld(cid, &self.store)
    }

    async fn txt_records(&self, host: &str) -> Result<TxtAnswer, RouterError> {
        let resolvers = self.settings.borrow().name_resolvers.clone();
        let matching = resolvers
            .iter()
            .filter_map(|text| parse_resolver(text))
            .filter(|(suffix, _)| host.ends_with(suffix));
        let Some((_, url)) = matching.max_by_key(|(suffix, _)| suffix.len()) else {
            return query_system(host).await.map_err(RouterError);
        };
        let ask = async {
            let client = self.upstream.http().await.map_err(|error| error.to_string())?;
            let response = client.query_dns(&url, encode_query(host)?, TIMEOUT).await;
            decode_response(&response.map_err(|error| error_chain(&error))?)
        };
        ask.await.map_err(|error| RouterError(format!("{url}: {error}")))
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

/// Parses `SUFFIX=URL`, and returns the suffix with a dot in front.
fn parse_resolver(text: &str) -> Option<(String, BaseUrl)> {
    let (suffix, url) = text.split_once('=')?;
    let suffix = Some(suffix.trim_matches(['*', '.'])).filter(|suffix| !suffix.is_empty())?;
    Some((format!(".{}", suffix.to_ascii_lowercase()), url.parse().ok()?))
}

/// Reads the kept names. Blocks the thread, briefly.
///
/// # Errors
/// The state cannot be read.
pub(crate) fn open(node: &NodeParts) -> Result<Names, pop_ipfs::names::ChangeError> {
    let sources = NameSources {
        settings: node.settings.subscribe(),
        upstream: node.upstream.clone(),
        dht: node.dht.clone().map(|dht| -> Arc<dyn RecordRouter> { Arc::new(dht) }),
        store: node.store.clone(),
        private: node.private.clone(),
    };
    // The start of the daemon has checked the setting.
    let map = NameMap::parse(&node.config.name_map).unwrap_or_default();
    Names::open(node.store.state(), &node.repo.join("keystore"), map, Arc::new(sources), node.pool.clone())
}

impl Component for NamesComponent {
    fn check_settings(&self, config: &Config, _: &Path) -> Result<(), DaemonError> {
        let wrong = |key, why| ConfigCheckError::Wrong { key, why };
        NameMap::parse(&config.name_map).map_err(|error| wrong("name_map", error.to_string()))?;
        if let Some(text) = config.name_resolvers.iter().find(|text| parse_resolver(text).is_none()) {
            return Err(wrong(
                "name_resolvers",
                format!("{text:?} is not like eth=https://dns.example/dns-query"),
            )
            .into());
        }
        match config.gateway_dnslink.iter().find(|host| !matches!(host.parse(), Ok(IpnsName::Domain(_)))) {
            Some(host) => {
                Err(wrong("gateway_dnslink", format!("{host:?} is not a domain like docs.example.org"))
                    .into())
            }
            None => Ok(()),
        }
    }

    /// Starts the task that renews the own names, and points those of sites to each new deploy.
    async fn start(&self, node: &NodeState, tasks: &mut Tasks) -> Result<(), DaemonError> {
        let (node, stop) = (node.clone(), tasks.workers.clone());
        let task = async move {
            let renew = node.name_publisher.renew_forever();
            stop.run_until_cancelled(futures::future::join(renew, follow_sites(&node))).await;
            node.names.close().await;
        };
        tasks.spawn("names", task.instrument(tracing::info_span!("names")));
        Ok(())
    }
}

/// Publishes each new version of the sites that names follow, and points the names to it. Cancel safe.
async fn follow_sites(node: &NodeState) {
    let mut sites = node.sites.roots();
    let follows_site = |name: KeptName| name.owner.is_some_and(|owner| owner.site.is_some());
    let mut has_failed = false;
    let mut is_changed = true;
    loop {
        if is_changed || has_failed || node.names.list().into_iter().any(follows_site) {
            let pinned = update_name_pins(node, |_| true).await;
            if let Some(error) = pinned.as_ref().err().filter(|_| !has_failed) {
                tracing::warn!(%error, "cannot publish the files of a site that a name follows; trying again");
            }
            has_failed = pinned.is_err();
        }
        if is_changed {
            let roots = sites.borrow().clone();
            node.name_publisher.follow_sites(|host| roots.get(host).copied()).await;
            crate::follow::update_all(node).await;
        }
        is_changed = match tokio::time::timeout(PIN_CHECK, sites.changed()).await {
            Ok(Ok(())) => true,
            Ok(Err(_)) => return,
            Err(_) => false,
        };
    }
}
