//! The name server of a cluster: for one delegated name, it answers with the living members that are nearest to the client.
//!
//! It is never a resolver. `zone` turns a query into its answer without I/O, `health` decides which members are alive, `geo`
//! finds the client, and `server` has the sockets.

mod challenges;
mod edns;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzzing;
mod geo;
mod geo_source;
mod health;
mod location;
mod server;
#[cfg(test)]
mod tests;
mod zone;

/// Items for the other crates of this workspace. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::challenges::{DnsChallenges, delegation_text};
    pub use crate::geo::{Country, check_geo_file};
    pub use crate::geo_source::GeoSource;
    pub use crate::health::HealthChecks;
    pub use crate::server::{DnsSocket, NameServer};
    pub use crate::zone::{DnsZone, Endpoint, parse_name};
}

pub use self::location::{Location, ParseLocationError};
