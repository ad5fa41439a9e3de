//! The TLS configuration: protocol versions, cipher suites, ALPN and session resumption.

use std::sync::Arc;

use pop_platform::processor::{MAX_TLS_RECORD, is_ring_faster};
use rustls::crypto::aws_lc_rs::cipher_suite as suite;
use rustls::crypto::{CryptoProvider, aws_lc_rs, ring};
use rustls::server::{ClientHello, ResolvesServerCert, ServerConfig};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CipherSuite, SupportedCipherSuite};

use super::certificate_store::{CertificateStore, CurrentCertificate};

/// The ALPN protocol of ACME challenges (RFC 8737).
const CHALLENGE_PROTOCOL: &[u8] = b"acme-tls/1";

/// The cipher suites in the server's order of preference. All are secure; AES-128 comes first, because it is the
/// fastest on processors with AES instructions.
const CIPHER_SUITES: [SupportedCipherSuite; 9] = [
    suite::TLS13_AES_128_GCM_SHA256,
    suite::TLS13_AES_256_GCM_SHA384,
    suite::TLS13_CHACHA20_POLY1305_SHA256,
    suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
    suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
];

/// Returns the cryptography provider. The node's other TLS connections use the same libraries.
pub(super) fn crypto_provider() -> Arc<CryptoProvider> {
    let mut cipher_suites = CIPHER_SUITES;
    if is_ring_faster() {
        cipher_suites[0] = ring::cipher_suite::TLS13_AES_128_GCM_SHA256;
        cipher_suites[1] = ring::cipher_suite::TLS13_AES_256_GCM_SHA384;
    }
    Arc::new(CryptoProvider { cipher_suites: cipher_suites.to_vec(), ..aws_lc_rs::default_provider() })
}

/// The TLS server configurations, one of which is selected for each handshake.
pub(super) struct ServerConfigs {
    /// The configuration for clients with AES instructions, which uses the server's cipher order.
    by_server_order: Arc<ServerConfig>,
    /// The configuration for clients without AES instructions, which uses the client's cipher order.
    by_client_order: Arc<ServerConfig>,
    /// The configuration for the challenges of ACME authorities, without a certificate.
    challenge: ServerConfig,
}

impl ServerConfigs {
    /// Creates configurations that use the certificates of a store.
    ///
    /// # Errors
    /// The cryptography provider does not support them.
    pub(super) fn new(
        provider: &Arc<CryptoProvider>,
        certificates: &Arc<CertificateStore>,
    ) -> Result<Self, rustls::Error> {
        // Shared, so that a client can resume its session with either configuration. The ticketer rotates its keys.
        let tickets = aws_lc_rs::Ticketer::new()?;
        let clients: Arc<dyn ResolvesServerCert> = Arc::new(CurrentCertificate(Arc::clone(certificates)));
        let mut by_server_order = server_config(provider, Arc::clone(&clients))?;
        by_server_order.ignore_client_order = true;
        let by_client_order = server_config(provider, clients)?;
        let with_http = |mut config: ServerConfig| {
            config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
            config.ticketer = Arc::clone(&tickets);
            Arc::new(config)
        };
        let mut challenge = server_config(provider, Arc::new(CurrentCertificate(Arc::default())))?;
        challenge.alpn_protocols = vec![CHALLENGE_PROTOCOL.to_vec()];
        challenge.send_tls13_tickets = 0;
        Ok(Self {
            by_server_order: with_http(by_server_order),
            by_client_order: with_http(by_client_order),
            challenge,
        })
    }

    /// Selects the TLS configuration for a handshake. Returns `None` if it is an ACME challenge.
    pub(super) fn select_config(&self, hello: &ClientHello<'_>) -> Option<Arc<ServerConfig>> {
        // RFC 8737, section 3: a challenge offers only this protocol.
        let mut offered = hello.alpn().into_iter().flatten();
        if offered.next() == Some(CHALLENGE_PROTOCOL) && offered.next().is_none() {
            return None;
        }
        let selected =
            if prefers_chacha(hello.cipher_suites()) { &self.by_client_order } else { &self.by_server_order };
        Some(Arc::clone(selected))
    }

    /// Returns the configuration for an ACME challenge. Without an answer, the client gets an alert.
    pub(super) fn challenge_config(&self, answer: Option<CertifiedKey>) -> Arc<ServerConfig> {
        let mut config = self.challenge.clone();
        if let Some(answer) = answer {
            config.cert_resolver = Arc::new(SingleCertAndKey::from(answer));
        }
        Arc::new(config)
    }
}

/// Returns a TLS configuration for HTTP/1.1 with the current certificate of a store.
///
/// # Errors
/// The cryptography provider does not support it.
pub(super) fn http1_config(certificates: &Arc<CertificateStore>) -> Result<Arc<ServerConfig>, rustls::Error> {
    let current = Arc::new(CurrentCertificate(Arc::clone(certificates)));
    let mut config = server_config(&crypto_provider(), current)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Returns whether the client prefers ChaCha20, as clients without AES instructions do.
fn prefers_chacha(suites: &[CipherSuite]) -> bool {
    let known = suites.iter().find(|suite| CIPHER_SUITES.iter().any(|known| known.suite() == **suite));
    known.is_some_and(|suite| {
        matches!(
            suite,
            CipherSuite::TLS13_CHACHA20_POLY1305_SHA256
                | CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
                | CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
        )
    })
}

/// Returns a TLS server configuration with the given certificate resolver.
fn server_config(
    provider: &Arc<CryptoProvider>,
    certificates: Arc<dyn ResolvesServerCert>,
) -> Result<ServerConfig, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(certificates);
    config.max_fragment_size = Some(MAX_TLS_RECORD);
    Ok(config)
}
