//! The current certificate. Handshakes read it without waiting.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;

/// The current certificate for TLS handshakes.
#[derive(Debug, Default)]
pub(super) struct CertificateStore {
    current: ArcSwapOption<CertifiedKey>,
}

impl CertificateStore {
    /// Sets the certificate for new TLS handshakes.
    pub(super) fn set_certificate(&self, key: Arc<CertifiedKey>) {
        self.current.store(Some(key));
    }

    /// Returns whether the current certificate is valid for a host name. Always false for an IP address.
    pub(super) fn has_certificate_for(&self, host: &str) -> bool {
        let current = self.current.load();
        let Some(first) = current.as_ref().and_then(|key| key.cert.first()) else { return false };
        match (ParsedCertificate::try_from(first), ServerName::try_from(host)) {
            (Ok(parsed), Ok(name @ ServerName::DnsName(_))) => verify_server_name(&parsed, &name).is_ok(),
            _ => false,
        }
    }
}

/// A rustls resolver that returns the current certificate.
#[derive(Debug)]
pub(super) struct CurrentCertificate(pub(super) Arc<CertificateStore>);

impl ResolvesServerCert for CurrentCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.current.load_full()
    }
}
