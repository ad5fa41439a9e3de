//! The current certificate. Handshakes read it without waiting.

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;

/// The current certificate for TLS handshakes.
#[derive(Debug, Default)]
pub(super) struct CertificateStore {
    current: ArcSwapOption<CertifiedKey>,
    /// The stores of the sites and zones that have certificates of their own.
    hosts: ArcSwap<HashMap<String, Arc<Self>>>,
}

impl CertificateStore {
    /// Sets the certificate for new TLS handshakes.
    pub(super) fn set_certificate(&self, key: Arc<CertifiedKey>) {
        self.current.store(Some(key));
    }

    /// Sets the stores of the sites and zones, by their names in lower case.
    pub(super) fn set_hosts(&self, hosts: HashMap<String, Arc<Self>>) {
        self.hosts.store(Arc::new(hosts));
    }

    /// Returns the certificate for a server name in lower case: that of its site or zone, or else the gateway's.
    fn certificate_for(&self, name: Option<&str>) -> Option<Arc<CertifiedKey>> {
        let of_host = name.and_then(|name| self.hosts.load().get(name)?.current.load_full());
        of_host.or_else(|| self.current.load_full())
    }

    /// Returns whether the current certificate is valid for a host name. Always false for an IP address.
    pub(super) fn has_certificate_for(&self, host: &str) -> bool {
        let current = self.certificate_for(Some(host));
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
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.certificate_for(hello.server_name())
    }
}
