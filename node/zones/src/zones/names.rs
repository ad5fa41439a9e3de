//! The other names and the holders of a zone.

use super::Zones;

/// Returns the name of the zone that has this alias.
pub fn alias_target(zones: &Zones, alias: &str) -> Option<String> {
    Some(zones.find(|zone| zone.hosts().any(|host| host == alias))?.zone.config.name().to_owned())
}

/// Returns the aliases of the zone with this name.
pub fn zone_aliases(zones: &Zones, name: &str) -> Vec<String> {
    zones
        .find(|zone| zone.config.name() == name)
        .map(|found| found.zone.policy.aliases.clone())
        .unwrap_or_default()
}

/// Returns the names of the holders of the zone with this name, unless this node is one.
pub fn remote_holders(zones: &Zones, name: &str) -> Option<Vec<String>> {
    let handler = zones.find(|zone| zone.is_remote() && zone.config.label() == name)?;
    Some(zones.cache.upstream.holders.names(&handler.zone))
}
