//! What all HTTP clients share: the certificate authorities that they trust, and how they read `Retry-After`.
//!
//! Without any authority, no client could be created, not even for HTTP without TLS. Minimal systems and containers have none.

use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use reqwest::{Certificate, ClientBuilder};

/// Returns the builder of an HTTP client that trusts the certificate authorities of the system, or those of Mozilla if the
/// system has none.
pub fn builder() -> ClientBuilder {
    static HAS_AUTHORITIES: OnceLock<bool> = OnceLock::new();
    let has_authorities = || !rustls_native_certs::load_native_certs().certs.is_empty();
    builder_for(*HAS_AUTHORITIES.get_or_init(has_authorities))
}

/// Parses a `Retry-After` header, a number of seconds or a date, and returns how long to wait. The result can be zero or
/// huge: the caller must bound it.
pub fn parse_retry_after(value: &str, now: SystemTime) -> Option<Duration> {
    match value.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => Some(httpdate::parse_http_date(value).ok()?.duration_since(now).unwrap_or_default()),
    }
}

/// Returns the builder for a system with or without certificate authorities.
fn builder_for(has_authorities: bool) -> ClientBuilder {
    let client = reqwest::Client::builder();
    if has_authorities {
        return client;
    }
    let authorities = webpki_root_certs::TLS_SERVER_ROOT_CERTS;
    client.tls_certs_merge(authorities.iter().filter_map(|der| Certificate::from_der(der).ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The system of the test may have authorities. Then this checks that those of Mozilla are valid.
    #[test]
    fn client_is_created_on_a_system_without_authorities() {
        assert!(builder_for(false).build().is_ok());
        assert!(builder().build().is_ok());
    }
}
