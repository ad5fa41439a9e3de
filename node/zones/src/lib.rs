//! Zones: a shared HTTP cache (RFC 9111) in front of origins, whose responses are objects of the store, with refs for
//! large or shared bodies.
//!
//! A `zone` has its settings, what is compiled from them (`source`, `behaviour`, `policy`), and a `state` that outlasts a reload.
//!
//! A request passes through `handler`, the `policy` for its path and `lookup`, which applies the `rules` to the `entries`. On a miss, one `fetch`
//! asks the `upstream`: the member that owns the key, or the origin, which for a zone of the cluster is behind its `holders`. A `fill` adds the body to the `parts` of the entry,
//! each client's `reader` follows it, and the `writer` commits the parts in groups. A request that cannot be stored goes to the `origin` `as_sent`.

mod access;
mod as_sent;
mod behaviour;
mod body_guards;
mod budget;
mod buffer;
mod burst_queue;
mod cache;
mod challenge;
mod claim;
mod commit_backlog;
mod comparison;
mod compress;
mod compression_memory;
mod crawl;
mod deletions;
mod detached;
mod disk_access;
mod download;
mod endless;
mod entries;
mod entry;
mod entry_memory;
mod explain;
mod failed_pages;
mod failover;
mod failure;
mod fair_limiter;
mod fetch;
mod fill;
mod fill_space;
mod flights;
mod handler;
mod health;
mod holder_conflicts;
mod holders;
mod host_entries;
mod index_memory;
mod key;
mod key_versions;
mod limits;
mod login;
mod lookup;
mod members;
mod mirror;
mod origin;
mod origin_addresses;
mod parts;
mod pins;
mod policy;
mod popular;
mod private_urls;
mod protection;
mod published;
mod purge;
mod reader;
mod recent_names;
mod refused_repositories;
mod released;
mod reply;
mod request;
mod response;
mod restrictions;
mod resume;
mod rules;
mod saved;
mod saved_set;
mod source;
mod state;
mod stream_compression;
mod summary;
mod sweep;
#[cfg(test)]
mod tests;
mod trace;
mod tunnel;
mod unused_rules;
mod upload;
mod upstream;
mod waiting_misses;
mod warm;
mod writer;
mod zone;
mod zones;

/// Items for the other crates of this workspace. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::burst_queue::MAX_BURST;
    pub use crate::claim::ZoneClaim;
    pub use crate::endless::{end_endless_on_stop, is_endless_for_member};
    pub use crate::members::{Asker, ClusterLinks, KnownMember};
    pub use crate::restrictions::has_lost_entries;
    pub use crate::unused_rules::{UnusedRule, ZonesByPath, lost_bypasses, unused_rules};
    pub use crate::zones::buckets::{test_bucket, test_doubtful_buckets};
    pub use crate::zones::cluster::ClusterZones;
    pub use crate::zones::entries::select_entries;
    pub use crate::zones::guards::{GuardedZone, crawled_zones, guarded_zones};
    pub use crate::zones::memory::{
        allow_waiting_misses, has_waiting_misses, set_burst, set_compression_memory, set_entry_memory,
        set_fill_memory, set_fitting_requests, set_relay_buffer,
    };
    pub use crate::zones::mirrors::Mirrors;
    pub use crate::zones::names::{alias_target, remote_holders, zone_aliases};
    pub use crate::zones::probes::{
        origin_downtimes, probe_doubtful_origins, unconfirmed_errors, unused_proxy,
    };
    pub use crate::zones::registries::{is_for_registry, registries_route};
    pub use crate::zones::{find_rule, set_eviction_guards, unmatched_rules, zone_claims, zone_counters};
}

pub use pop_config::{Zone, ZonePolicies};

pub use self::members::{MemberOrder, Members};
pub use self::zones::Zones;
