//! How queries reach providers, and how offers get back to clients.

pub(crate) mod offer_delivery;
pub(crate) mod provider_records;
pub(crate) mod publication;
pub(crate) mod queries;
pub(crate) mod region_peers;
