//! The released way to serve zones, as an adapter onto their routes. The node does not use it.

use std::sync::Arc;

use pop_gateway::hosts::ZoneHandler;
use pop_gateway::internal::{Owner, to_zone_handler};

use crate::claim::{ZoneClaim, filter_settings};
use crate::handler::Handler;
use crate::zones::Zones;

impl Zones {
    /// Returns the zone for a host in lower case and a path: the one of this host, or else the one for every host with
    /// the longest path. The zones of this node come before those of other members.
    pub fn lookup(&self, host: &str, path: &str) -> Option<Arc<dyn ZoneHandler>> {
        match self.table.read().hosts.owner(host, path)? {
            Owner::Exact(claim) => Some(to_released(claim)),
            Owner::Wildcard(_) => None,
        }
    }

    /// Returns the zone with the longest wildcard for a host, which applies only if nothing has exactly this name.
    pub fn lookup_wildcard(&self, host: &str, path: &str) -> Option<Arc<dyn ZoneHandler>> {
        self.table.read().hosts.wildcard(host, path).map(to_released)
    }
}

fn to_released(claim: &ZoneClaim) -> Arc<dyn ZoneHandler> {
    let handler = claim.handler();
    let counters = Arc::clone(&handler.zone.counters);
    let create =
        || to_zone_handler(Arc::<Handler>::clone(handler), filter_settings(&handler.zone), Some(counters));
    Arc::clone(claim.released().get_or_init(create))
}
