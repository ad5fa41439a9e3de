//! The sites as the node's table of routes reads them.

use std::collections::BTreeSet;
use std::sync::Arc;

use pop_gateway::internal::Route;
use pop_task::unix_seconds;
use tokio::sync::watch;

use crate::sites::Sites;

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

/// Returns the names of all sites, previews and aliases that the records have at this moment. Some may have no version.
pub fn served_names(sites: &Sites) -> BTreeSet<String> {
    sites.names().into_iter().chain(sites.aliases().into_keys()).collect()
}

/// Returns the route for one of these names, unless it has no version. Does not block.
pub fn site_route(sites: &Sites, host: &str) -> Option<SiteRoute> {
    let current = sites.current_under(host)?;
    Some(SiteRoute { route: Arc::new(Route::to_site(current.site)), expires: current.expires })
}

/// Returns a receiver that is marked when a route has changed, apart from the changes of records.
pub fn subscribe_served(sites: &Sites) -> watch::Receiver<()> {
    sites.0.served_changed.subscribe()
}
