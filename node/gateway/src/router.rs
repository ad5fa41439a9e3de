//! What the gateway asks of the node about routes.

use std::sync::Arc;

use pop_dag::Cid;
use pop_server::dictionary::Differences;
use pop_server::{AccessSources, GatewayMemory, Route, VariantSearch};
use pop_units::ByteCount;
use tokio::sync::watch;

use crate::content::RepeatPolicy;

/// The size of the smallest file that browsers fetch from volunteers.
pub const MIN_VOLUNTEER_FILE: ByteCount = ByteCount::new(4 << 20);

/// The invitation of a public site.
pub struct SiteVolunteers {
    /// The URLs of some volunteers that have its version.
    pub urls: Vec<String>,
    /// A secret that ends with the invitation.
    pub key: [u8; 32],
}

/// The node's table of routes.
pub trait Router: Send + Sync + 'static {
    /// Returns the route for a host in lower case and a path as the client has sent it, or `None` if the gateway's own paths
    /// apply. Called once for each request, so it must not wait for I/O.
    fn route(&self, host: &str, path: &str) -> Option<Arc<Route>>;

    /// Returns whether the gateway's own paths are off. Commands for hosts, uploads and connections of other nodes still work.
    fn serves_only_hosts(&self) -> bool {
        false
    }

    /// Returns the names that are redirected to HTTPS even without a certificate. `*` stands for all that wait for one.
    fn https_only(&self) -> &[String] {
        &[]
    }

    /// Returns whether a host is a zone with the option `app`. Must not wait for I/O.
    fn is_application(&self, _host: &str) -> bool {
        false
    }

    /// Returns the route to the mirrors of registries, if there are any. Must not wait for I/O.
    fn registries(&self) -> Option<Arc<Route>> {
        None
    }

    /// Returns the gateway's shares of the node's memory, if the node has a budget.
    fn memory_shares(&self) -> Option<watch::Receiver<GatewayMemory>> {
        None
    }

    /// Returns the terms for content that the store cannot keep during a response.
    fn repeat_policy(&self) -> Option<&dyn RepeatPolicy> {
        None
    }

    /// Returns the users and the countries for access entries.
    fn access_sources(&self) -> AccessSources {
        AccessSources::default()
    }

    /// Returns the volunteers for a version of a site, or `None` unless the site is public and has an invitation.
    /// Must not wait for I/O.
    fn volunteers(&self, _host: &str, _root: &Cid) -> Option<SiteVolunteers> {
        None
    }

    /// Returns the differences for returning visitors, unless they are off.
    fn differences(&self) -> Option<Arc<Differences>> {
        None
    }

    /// Returns a search that one gateway runs after each check of its deny list, if the node has sites.
    fn variant_search(&self) -> Option<VariantSearch> {
        None
    }
}

/// The router of a gateway without sites and zones.
pub(crate) struct NoHosts;

impl Router for NoHosts {
    fn route(&self, _host: &str, _path: &str) -> Option<Arc<Route>> {
        None
    }
}
