//! The checks of a server's certificate.
//!
//! The commands in the manual of PostgreSQL create certificates that libpq accepts and that the rules of the web do not:
//! of version 1, with the host only in the common name, or self-signed and marked as an authority.

use std::net::IpAddr;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Version;

/// A verifier for the certificate of a PostgreSQL server.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    /// The trusted certificates; `None` accepts every server.
    roots: Option<Vec<CertificateDer<'static>>>,
    is_host_checked: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    pub(super) const fn new(
        roots: Option<Vec<CertificateDer<'static>>>,
        is_host_checked: bool,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        Self { roots, is_host_checked, algorithms }
    }

    /// Returns whether `root` is an authority without constraints on names that has signed `certificate`.
    fn has_signed(&self, root: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
        let (key, content) =
            (&root.public_key().subject_public_key.data, certificate.tbs_certificate.as_ref());
        let signature = &certificate.signature_value.data;
        root.subject().as_raw() == certificate.issuer().as_raw()
            && (root.is_ca() || root.version() == X509Version::V1)
            && matches!(root.name_constraints(), Ok(None))
            && self
                .algorithms
                .all
                .iter()
                .any(|method| method.verify_signature(key, content, signature).is_ok())
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = &self.roots else { return Ok(ServerCertVerified::assertion()) };
        let certificate = parse(der)?;
        if roots.iter().any(|root| root.as_ref() == der.as_ref()) {
            check_validity(&certificate, now)?;
        } else if certificate.version() == X509Version::V1 {
            let mut roots = roots.iter().filter_map(|root| parse(root).ok());
            if !roots.any(|root| self.has_signed(&root, &certificate)) {
                return Err(CertificateError::UnknownIssuer.into());
            }
            check_validity(&certificate, now)?;
        } else {
            let mut store = RootCertStore::empty();
            store.add_parsable_certificates(roots.iter().cloned());
            let parsed = ParsedCertificate::try_from(der)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &store,
                intermediates,
                now,
                self.algorithms.all,
            )?;
        }
        let presented = names(&certificate, matches!(host, ServerName::IpAddress(_)));
        if self.is_host_checked && !presented.iter().any(|name| is_match(name, &host.to_str())) {
            return Err(
                CertificateError::NotValidForNameContext { expected: host.to_owned(), presented }.into()
            );
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, der, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parse(der)?;
        let key = SubjectPublicKeyInfoDer::from(certificate.public_key().raw);
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    let parsed = x509_parser::parse_x509_certificate(der).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed.1)
}

fn check_validity(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let (validity, now) = (certificate.validity(), now.as_secs().cast_signed());
    if now < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > validity.not_after.timestamp() { Err(CertificateError::Expired) } else { Ok(()) }
}

/// Returns the hosts that a certificate names. Its common name counts only if it has no alternative name of the kind of
/// the host, which is an IP address or a DNS name.
fn names(certificate: &X509Certificate<'_>, is_address: bool) -> Vec<String> {
    let Ok(extension) = certificate.subject_alternative_name() else { return Vec::new() };
    let (mut names, mut addresses) = (Vec::new(), Vec::new());
    for name in extension.iter().flat_map(|extension| &extension.value.general_names) {
        match name {
            GeneralName::DNSName(name) => names.push((*name).to_owned()),
            GeneralName::IPAddress(bytes) => {
                let short = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                let address = short.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                addresses.extend(address.ok().map(|address| address.to_string()));
            }
            _ => {}
        }
    }
    if if is_address { addresses.is_empty() } else { names.is_empty() } {
        let common = certificate.subject().iter_common_name().next();
        names.extend(common.and_then(|name| name.as_str().ok()).map(str::to_owned));
    }
    [names, addresses].concat()
}

/// Returns whether a name in a certificate stands for a host. An asterisk stands for the first label of a DNS name.
fn is_match(name: &str, host: &str) -> bool {
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => {
            host.parse::<IpAddr>().is_err() && domain.eq_ignore_ascii_case(rest)
        }
        _ => name.eq_ignore_ascii_case(host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stands_for_one_label_of_a_dns_name() {
        assert!(is_match("*.Example.org", "db.example.org") && is_match("DB", "db"));
        for host in ["example.org", "a.db.example.org", "db.example.org.evil"] {
            assert!(!is_match("*.example.org", host), "{host}");
        }
        assert!(!is_match("*.0.0.1", "127.0.0.1"));
    }
}
