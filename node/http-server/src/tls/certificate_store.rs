//! The current certificate. Handshakes read it without waiting.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::certificate::Certificate;

/// The current certificate for TLS handshakes.
#[derive(Debug, Default)]
pub struct CertificateStore {
    current: ArcSwapOption<Certificate>,
    /// The stores of the names that can have certificates of their own.
    hosts: ArcSwap<HashMap<String, Arc<Self>>>,
    /// The name for clients that send none.
    default_name: OnceLock<String>,
}

impl CertificateStore {
    /// Sets the certificate for new TLS handshakes.
    pub fn set_certificate(&self, certificate: Certificate) {
        self.current.store(Some(Arc::new(certificate)));
    }

    /// Sets the name for clients that send none. Only the first call has an effect.
    pub fn set_default_name(&self, name: &str) {
        self.default_name.get_or_init(|| name.to_owned());
    }

    /// Sets the stores of single names, which are in lower case.
    pub fn set_hosts(&self, hosts: HashMap<String, Arc<Self>>) {
        self.hosts.store(Arc::new(hosts));
    }

    /// Returns the certificate for a server name in lower case: its own, unless the gateway's covers it for longer.
    pub fn certificate_for(&self, name: Option<&str>) -> Option<Arc<Certificate>> {
        let main = self.current.load_full();
        let Some(name) = name.or(self.default_name.get().map(String::as_str)) else { return main };
        let Some(own) = self.hosts.load().get(name).and_then(|store| store.current.load_full()) else {
            return main;
        };
        main.filter(|main| main.valid_until >= own.valid_until && main.covers(name)).or(Some(own))
    }

    /// Returns whether the current certificate is valid for a host name. Always false for an IP address.
    pub fn has_certificate_for(&self, host: &str) -> bool {
        let current = self.certificate_for(Some(host));
        let Some(first) = current.as_ref().and_then(|current| current.key.cert.first()) else { return false };
        match (ParsedCertificate::try_from(first), ServerName::try_from(host)) {
            (Ok(parsed), Ok(name @ ServerName::DnsName(_))) => verify_server_name(&parsed, &name).is_ok(),
            _ => false,
        }
    }
}

impl ResolvesServerCert for CertificateStore {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.certificate_for(hello.server_name()).map(|certificate| Arc::clone(&certificate.key))
    }
}
