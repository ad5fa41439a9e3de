//! Zones: a shared HTTP cache (RFC 9111) in front of origins, whose responses are objects of the store, with refs for
//! large or shared bodies.
//!
//! A `zone` has its settings, what is compiled from them, and a state that outlasts a reload. `zones` has the table of all of them,
//! and `cluster` the records by which members learn of each other's. A zone has no access entries: it gets the guard of its host from the node.
//!
//! A request passes through `handler` and `access` to the `cache`, whose lookup applies the `rules` to the entries in `storage`. On a miss,
//! one fetch asks the `upstream`: the member that owns the key, or the `origin`, which for a zone of the cluster is behind its holders.
//! A fill adds the body to the parts of the entry, each client's reader follows it, and the writer commits the parts in groups.
//! `limits` and `protection` decide how many requests do so at once.
//!
//! A `mirror` is a zone that knows the protocol of its origin. Its folder has its part of each of these layers.

mod access;
mod buffer;
mod cache;
mod cluster;
mod failure;
mod handler;
mod key;
mod limits;
pub mod migrate;
mod mirror;
mod origin;
mod protection;
mod request;
mod rules;
mod storage;
#[cfg(test)]
mod tests;
mod upstream;
mod zone;
mod zones;

pub use pop_config::{Zone, ZonePolicies};

pub use self::cache::denied::DenialSearch;
pub use self::cluster::members::{Asker, ClusterLinks, KnownMember, MemberOrder, Members};
pub use self::limits::burst_queue::MAX_BURST;
pub use self::mirror::commands::Mirrors;
pub use self::mirror::registries::is_for_registry;
pub use self::upstream::endless::{end_endless_on_stop, is_endless_for_member};
pub use self::zone::access::separates_repositories;
pub use self::zone::unused_rules::{UnusedRule, ZonesByPath, lost_bypasses, unused_rules};
pub use self::zones::Zones;
pub use self::zones::claim::ZoneClaim;
pub use self::zones::cluster::{ClusterZones, PublishedZone};
pub use self::zones::guards::{GuardedZone, HostGuards};
