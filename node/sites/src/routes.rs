//! The sites as the node's table of routes reads them.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use http::StatusCode;
use pop_cluster::records::ClusterRecords;
use pop_server::Route;
use pop_server::hosts::ServedSite;
use pop_task::unix_seconds;
use tokio::sync::watch;

use crate::records::keys::{alias_key, folder, site_of};
use crate::sites::Sites;
use crate::sites::folder_state::Folder;

/// The route to the current version of a site.
pub struct SiteRoute {
    /// The route.
    pub route: Arc<Route>,
    /// The end of a preview, in seconds since 1970. No record marks it.
    expires: Option<u64>,
}

impl SiteRoute {
    /// Returns whether the site is a preview whose time is over.
    pub fn has_expired(&self) -> bool {
        self.expires.is_some_and(|expires| unix_seconds() >= expires)
    }
}

impl Sites {
    /// Returns the names of all sites, previews and aliases that the records and the settings have at this moment. Some may have no version.
    pub fn served_names(&self) -> BTreeSet<String> {
        let mut declared: Vec<String> = self.0.folders.read().declared.keys().cloned().collect();
        declared.retain(|site| self.is_declared(site));
        self.names().into_iter().chain(self.aliases().into_keys()).chain(declared).collect()
    }

    /// Returns the route for one of these names, unless it has no history. `protect` puts the filters of the host before the version
    /// that is served. Does not block.
    pub fn route(&self, host: &str, protect: impl FnOnce(ServedSite) -> Route) -> Option<SiteRoute> {
        if self.is_declared(host) {
            return Some(SiteRoute { route: Arc::new(declared_route(self, host, protect)?), expires: None });
        }
        let site = self.alias_target(host).filter(|_| !self.is_site(host)).unwrap_or_else(|| host.to_owned());
        // Without a route, a wildcard zone or the gateway would answer under the name.
        let Some(current) = self.current_under(host) else {
            let expires = self.load(&site).current_or_last()?.expires;
            return Some(SiteRoute { route: Arc::new(halted_route()), expires });
        };
        let whole_site = site_of(&site).filter(|_| current.expires.is_some()).unwrap_or(&site);
        let is_stopped = self.0.folders.read().is_stopped(whole_site);
        let route = if is_stopped {
            Route::to_refusal(StatusCode::NOT_FOUND, "this site is not served here")
        } else {
            after_search(self, &site, !current.unsearched.is_empty(), protect(current.site))
        };
        Some(SiteRoute { route: Arc::new(route), expires: current.expires })
    }

    /// Returns a receiver that is marked when a route has changed, apart from the changes of records.
    pub fn subscribe_served(&self) -> watch::Receiver<()> {
        self.0.served_changed.subscribe()
    }

    /// Returns whether only other members than this node and its seed have deployed a site, or have added an alias.
    pub fn is_from_member(&self, name: &str) -> bool {
        let cluster = ClusterRecords(&self.0.parts.records);
        !cluster.has_written(&folder(name))
            && !cluster.has_written(&alias_key(name))
            && !self.0.declared_aliases.read().contains_key(name)
    }
}

/// Returns the route of a site of the setting `sites`. Its requests wait for the first deploy, and for a watched directory.
fn declared_route(sites: &Sites, host: &str, protect: impl FnOnce(ServedSite) -> Route) -> Option<Route> {
    let (delays_requests, is_watched, has_failed) = sites
        .0
        .folders
        .read()
        .served(host)
        .map(|folder| (folder.delays_requests(), folder.source.is_watched, folder.failure.is_some()))?;
    let current = sites.current_under(host);
    let needs_search = current.as_ref().is_some_and(|current| !current.unsearched.is_empty());
    let route = match current {
        _ if is_watched && has_failed => Route::to_refusal(
            StatusCode::SERVICE_UNAVAILABLE,
            "the folder of this site is missing, is empty or cannot be deployed",
        ),
        Some(current) if is_watched => protect(current.site).with_no_cache(),
        Some(current) => protect(current.site),
        None if sites.is_site(host) => halted_route(),
        None => Route::to_refusal(StatusCode::SERVICE_UNAVAILABLE, "this site could not be deployed"),
    };
    if !delays_requests {
        return Some(after_search(sites, host, needs_search, route));
    }
    let sites = sites.clone();
    let host = host.to_owned();
    Some(route.after_update(move || {
        let sites = sites.clone();
        let host = host.clone();
        async move {
            if sites.has_members() {
                sites.0.parts.records.caught_up().await;
            }
            let end = sites.0.folders.read().served(&host).and_then(Folder::end_of_wait);
            let update = sites.update_folder(&host, false);
            match end.filter(|_| sites.served(&host).is_some()) {
                // A disk or a backing store that hangs must not take a stored site down.
                Some(end) => _ = tokio::time::timeout_at(end.into(), update).await,
                None => _ = update.await,
            }
            sites.search_served(&host).await;
        }
        .boxed()
    }))
}

/// Makes the requests for a site wait for the search of an unfiltered version, if the route `needs_search`.
fn after_search(sites: &Sites, host: &str, needs_search: bool, route: Route) -> Route {
    if !needs_search {
        return route;
    }
    let sites = sites.clone();
    let host = host.to_owned();
    route.after_update(move || {
        let sites = sites.clone();
        let host = host.clone();
        async move { sites.search_served(&host).await }.boxed()
    })
}

/// Returns the refusal for a site that has lost its protection or all its versions.
fn halted_route() -> Route {
    Route::to_refusal(StatusCode::SERVICE_UNAVAILABLE, "this site has no version that it may serve")
}
