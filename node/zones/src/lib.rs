//! Zones: a shared HTTP cache (RFC 9111) in front of origin servers.
