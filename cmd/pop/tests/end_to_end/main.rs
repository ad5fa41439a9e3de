//! End-to-end tests of the `pop` program with real daemons.
#![expect(
    clippy::unwrap_used,
    clippy::as_conversions,
    reason = "in tests, `unwrap` is an assertion, and the converted constants are small"
)]

mod access;
mod account_books;
mod alerts;
mod backing_store;
mod backups;
mod channels;
mod closed;
mod cluster;
mod connector;
mod daemon;
mod damage;
mod dashboard;
mod denied_responses;
mod descriptors;
mod differences;
mod doctor;
mod earnings;
mod entrances;
mod entrances_files;
mod entrances_money;
mod entrances_zones;
mod environment;
mod failed_starts;
mod failures;
mod faults;
mod filecoin;
mod files;
mod follow;
mod formats;
mod gateway;
mod hanging_mounts;
mod host_commands;
mod hosts;
mod interledger;
mod interledger_guide;
mod interledger_pay;
mod ipfs;
mod leases;
mod lost_resources;
mod manual;
mod market;
mod member_rights;
mod members;
mod memory;
mod migrate;
mod mirrors;
mod names;
mod netlab;
mod other_version;
mod outages;
mod output;
mod postgresql;
mod probes;
mod purge_script;
mod reload;
mod repair;
mod replication;
mod repo_files;
mod restarts;
mod scripts;
mod secrets;
mod serve;
mod settings;
mod several_providers;
mod sharing;
mod sites;
mod sources;
mod standalone;
mod store;
mod ticket_holders;
mod transfers;
mod updates;
mod upstream;
mod volunteers;
mod wallet;
mod ways_out;
mod webhooks;
mod websites;
mod wrong_settings;
mod zone_cache;
mod zone_cluster;
mod zones;

/// The CID of content that no node has.
const UNKNOWN: &str = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi";
const MIB: usize = 1 << 20;

/// Returns the path of a file in `testdata`.
fn testdata(name: &str) -> String {
    format!("{}/../../testdata/{name}", env!("CARGO_MANIFEST_DIR"))
}
