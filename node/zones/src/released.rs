//! The released way to serve zones, as an adapter onto their routes. The node does not use it.

use std::sync::Arc;

use pop_config::internal::matches_wildcard;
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
        let table = self.table.read();
        let claim = table.hosts.wildcard(host, path);
        let claim_rank = claim.and_then(|claim| wildcard_rank(claim.handler(), host, path));
        // The mirrors of registries are not in the table of hosts, because the node gives them one route.
        let mirrors = table.handlers.iter().filter(|handler| handler.zone.policy.is_registry());
        let mirror = mirrors.rev().max_by_key(|mirror| wildcard_rank(mirror, host, path));
        match mirror.filter(|mirror| wildcard_rank(mirror, host, path) > claim_rank) {
            Some(mirror) => Some(to_released(&ZoneClaim::new(Arc::clone(mirror)))),
            None => claim.map(to_released),
        }
    }
}

/// Returns the lengths of a zone's longest wildcard for a host and of its prefix, or `None` if it does not cover the URL.
fn wildcard_rank(handler: &Handler, host: &str, path: &str) -> Option<(usize, usize)> {
    let zone = &handler.zone;
    let wildcard = zone.hosts().filter(|name| matches_wildcard(name, host)).map(str::len).max()?;
    zone.covers(path).then(|| (wildcard, zone.config.path().len()))
}

fn to_released(claim: &ZoneClaim) -> Arc<dyn ZoneHandler> {
    let handler = claim.handler();
    let counters = Arc::clone(&handler.zone.counters);
    let create =
        || to_zone_handler(Arc::<Handler>::clone(handler), filter_settings(&handler.zone), Some(counters));
    Arc::clone(claim.released().get_or_init(create))
}
