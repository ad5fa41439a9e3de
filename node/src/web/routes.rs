//! The node's routes, each behind the guard of its host.

mod claim;
mod table;

use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use futures::FutureExt;
use http::StatusCode;
use pop_config::{Config, Toggle};
use pop_dag::Cid;
use pop_gateway::{RepeatPolicy, Router, SiteVolunteers};
use pop_server::dictionary::Differences;
use pop_server::{
    AccessSources, GatewayMemory, LINK_PATH, LOGIN_PATH, Owner, Route, VariantSearch, is_local_host,
};
use tokio::sync::watch;

use self::table::Table;
use crate::node::NodeState;

/// The routes of all sites, zones and links.
pub(super) struct Routes {
    node: NodeState,
    repeat_policy: Arc<dyn RepeatPolicy>,
    gateway_hosts: Vec<String>,
    domains: Vec<String>,
    https_only: Vec<String>,
    /// The name that stands for the local hosts without a route of their own, in lower case.
    default_host: Option<String>,
    serves_only_hosts: bool,
    has_differences: bool,
    table: ArcSwap<Table>,
    /// Locked while a new table is read.
    updating: Mutex<()>,
    link: Arc<Route>,
    /// The answer while the node does not know its sites. Any other could be wrong, and be cached by a browser.
    loading: Arc<Route>,
    missing_preview: Arc<Route>,
    slash_redirect: Arc<Route>,
}

impl Routes {
    pub(super) fn new(node: &NodeState, config: &Config, repeat_policy: Arc<dyn RepeatPolicy>) -> Self {
        let gateway_hosts = config.gateway_hosts.clone();
        let refusal = |status, message| Arc::new(Route::to_refusal(status, message));
        Self {
            node: node.clone(),
            repeat_policy,
            updating: Mutex::new(()),
            table: ArcSwap::from_pointee(Table::read(node, &gateway_hosts, &config.domains)),
            gateway_hosts,
            domains: config.domains.clone(),
            https_only: config.https_only.clone(),
            default_host: config.default_host.as_deref().map(str::to_ascii_lowercase),
            serves_only_hosts: config.serves_only_hosts(),
            has_differences: config.differences == Toggle::On,
            link: Arc::new(crate::shares::links::route(node)),
            loading: refusal(StatusCode::SERVICE_UNAVAILABLE, "this server has not loaded its sites yet"),
            missing_preview: refusal(StatusCode::NOT_FOUND, "this preview does not exist, or has expired"),
            slash_redirect: Arc::new(Route::to_slash_redirect()),
        }
    }

    /// Looks something up in a table that has all confirmed changes.
    fn with_table<T>(&self, find: impl FnOnce(&Table) -> T) -> T {
        let table = self.table.load();
        if table.is_current(&self.node) {
            return find(&table);
        }
        drop(table);
        let _updating = self.updating.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.table.load().is_current(&self.node) {
            self.table.store(Arc::new(Table::read(&self.node, &self.gateway_hosts, &self.domains)));
        }
        find(&self.table.load())
    }

    /// Returns the route of a host, or else that of the default host. The request keeps its own host in both cases.
    fn find(&self, table: &Table, host: &str, path: &str) -> Option<Arc<Route>> {
        self.find_by_name(table, host, path).or_else(|| {
            let name = self.default_host.as_deref().filter(|_| is_local_host(host))?;
            self.find_by_name(table, name, path)
        })
    }

    fn find_by_name(&self, table: &Table, host: &str, path: &str) -> Option<Arc<Route>> {
        if path == LOGIN_PATH
            && let Some(route) = table.login_route(host)
        {
            return Some(self.after_catching_up(table, host, route));
        }
        let wildcard = match table.hosts.owner(host, path) {
            Some(Owner::Exact(claim)) => {
                return Some(self.after_catching_up(table, host, table.route(claim, host, path)?));
            }
            Some(Owner::Wildcard(claim)) => Some(claim),
            None => None,
        };
        let may_be_site = !table.hosts.is_for_gateway(host);
        let is_content_path = ["/ipfs/", "/ipns/"].iter().any(|prefix| path.starts_with(prefix));
        if may_be_site && !is_content_path && self.node.records.is_blank() {
            return Some(Arc::clone(&self.loading));
        }
        if let Some(claim) = wildcard {
            return Some(self.after_catching_up(table, host, table.route(claim, host, path)?));
        }
        if may_be_site && self.node.sites.is_preview_name(host) {
            return Some(Arc::clone(&self.missing_preview));
        }
        if pop_zones::is_for_registry(host, path)
            && let Some(registries) = &table.registries
        {
            return Some(self.after_catching_up(table, host, Arc::clone(registries)));
        }
        table.hosts.lacks_slash(host, path).then(|| Arc::clone(&self.slash_redirect))
    }

    /// Holds the requests of a member that has just started, because it may have missed a change of the route or of its guard.
    /// Only the settings decide about a host that has nothing but zones of this node alone.
    fn after_catching_up(&self, table: &Table, host: &str, route: Arc<Route>) -> Arc<Route> {
        if !table.is_behind
            || (route.guard().is_some_and(|guard| guard.realm.is_own) && !table.is_shared(host))
        {
            return route;
        }
        let records = self.node.records.clone();
        let zones = self.node.cluster_zones.clone();
        Arc::new(route.to_provisional(move || {
            let records = records.clone();
            let zones = zones.clone();
            async move {
                records.caught_up().await;
                zones.follow();
            }
            .boxed()
        }))
    }
}

impl Router for Routes {
    fn serves_only_hosts(&self) -> bool {
        self.serves_only_hosts
    }

    fn https_only(&self) -> &[String] {
        &self.https_only
    }

    fn is_application(&self, host: &str) -> bool {
        // The route of the request has just made the table current.
        let table = self.table.load();
        let Some(Owner::Exact(owner) | Owner::Wildcard(owner)) = table.hosts.owner(host, "/") else {
            return false;
        };
        owner.is_application()
    }

    fn registries(&self) -> Option<Arc<Route>> {
        self.with_table(|table| Some(self.after_catching_up(table, "", table.registries.clone()?)))
    }

    fn memory_shares(&self) -> Option<watch::Receiver<GatewayMemory>> {
        Some(self.node.memory.gateway.subscribe())
    }

    fn repeat_policy(&self) -> Option<&dyn RepeatPolicy> {
        Some(&*self.repeat_policy)
    }

    fn access_sources(&self) -> AccessSources {
        AccessSources { users: Some(self.node.users.clone()), geo: Some(Arc::clone(&self.node.geo)) }
    }

    fn differences(&self) -> Option<Arc<Differences>> {
        self.has_differences.then(|| Arc::clone(&self.node.differences))
    }

    fn variant_search(&self) -> Option<VariantSearch> {
        Some(self.node.sites.variant_search())
    }

    fn volunteers(&self, host: &str, root: &Cid) -> Option<SiteVolunteers> {
        let is_public = self.node.sites.roots().borrow().contains_key(host);
        self.node.volunteers.choose(host, root).filter(|_| is_public)
    }

    fn route(&self, host: &str, path: &str) -> Option<Arc<Route>> {
        if path.starts_with(LINK_PATH) {
            return Some(Arc::clone(&self.link));
        }
        self.with_table(|table| self.find(table, host, path))
    }
}
