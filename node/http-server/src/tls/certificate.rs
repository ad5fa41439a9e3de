//! Parsing of certificates and their keys.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pop_text::internal::read_file;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::extensions::GeneralName;

use super::{MAX_FILE, TlsError, invalid_content};

/// The remaining validity below which a certificate causes a warning.
const EXPIRY_WARNING: Duration = Duration::from_secs(7 * 24 * 3600);

/// A TLS certificate with its matching key.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Certificate {
    /// The chain and the key.
    pub key: Arc<CertifiedKey>,
    /// The start of the validity.
    pub valid_from: SystemTime,
    /// The end of the validity.
    pub valid_until: SystemTime,
    /// The DNS names in lower case, and the IP addresses.
    pub names: Vec<String>,
}

/// The content of a PEM file, with its path for error messages.
#[derive(Clone, Copy)]
pub struct PemFile<'a> {
    path: &'a Path,
    content: &'a [u8],
}

impl<'a> PemFile<'a> {
    /// Combines the content of a file with its path.
    pub fn new(path: &'a Path, content: &'a [u8]) -> Self {
        Self { path, content }
    }

    /// Returns the sections of one type, such as the certificates.
    ///
    /// # Errors
    /// A section is damaged. The error does not quote it, because it may be a key.
    pub fn sections<T: PemObject>(self) -> Result<Vec<T>, TlsError> {
        // The text around the sections can have any encoding.
        let text =
            pop_text::decode(self.content).unwrap_or_else(|_| String::from_utf8_lossy(self.content).into());
        let text: String = text.lines().flat_map(|line| [pop_text::trim(line), "\n"]).collect();
        T::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>().map_err(|error| {
            let cause = match error {
                pem::Error::Base64Decode(_) => "a section is not base64",
                _ => "each section needs lines of its own with -----BEGIN …----- and -----END …-----",
            };
            invalid_content(self.path, format!("invalid PEM: {cause}"))
        })
    }
}

impl Certificate {
    /// Parses a certificate chain and a key in PEM. Both may be in the same file.
    ///
    /// # Errors
    /// The chain or the key is invalid, or they do not match.
    pub fn parse(chain: PemFile<'_>, key: PemFile<'_>, provider: &CryptoProvider) -> Result<Self, TlsError> {
        let certificates: Vec<CertificateDer<'static>> = chain.sections()?;
        let Some(first) = certificates.first() else {
            return Err(invalid_content(chain.path, "the file has no certificate"));
        };
        let (valid_from, valid_until, names) =
            parse_validity_and_names(first).map_err(|what| invalid_content(chain.path, what))?;
        let private_key = key.sections::<PrivateKeyDer<'static>>()?.into_iter().next().ok_or_else(|| {
            invalid_content(
                key.path,
                "the file has no private key, or an encrypted one that needs a password",
            )
        })?;
        let certified =
            CertifiedKey::from_der(certificates, private_key, provider).map_err(|error| match error {
                rustls::Error::InconsistentKeys(_) => {
                    TlsError::KeyMismatch { chain: chain.path.to_owned(), key: key.path.to_owned() }
                }
                rustls::Error::InvalidCertificate(why) => {
                    invalid_content(chain.path, format!("the first certificate cannot be used: {why}"))
                }
                error => invalid_content(key.path, format!("the key cannot be used: {error}")),
            })?;
        Ok(Self { key: Arc::new(certified), valid_from, valid_until, names })
    }

    /// Reads a certificate chain and its key from files. Blocks the thread.
    ///
    /// # Errors
    /// A file cannot be read or is invalid.
    pub fn read(chain: &Path, key: &Path, provider: &CryptoProvider) -> Result<Self, TlsError> {
        let chain_pem = read_file(chain, MAX_FILE)?;
        let key_pem = read_file(key, MAX_FILE)?;
        Self::parse(PemFile::new(chain, &chain_pem), PemFile::new(key, &key_pem), provider)
    }

    /// Returns whether `now` is within the validity.
    pub fn is_valid(&self, now: SystemTime) -> bool {
        (self.valid_from..self.valid_until).contains(&now)
    }

    /// Checks that `now` is within the validity of the certificate, which is from the file `chain`.
    ///
    /// # Errors
    /// The certificate is expired or not yet valid.
    pub fn check_validity(&self, chain: &Path, now: SystemTime) -> Result<(), TlsError> {
        let reason = self.validity_warning(now).filter(|_| !self.is_valid(now));
        reason.map_or(Ok(()), |reason| Err(invalid_content(chain, reason)))
    }

    /// Returns whether the certificate is for a name in lower case or an IP address.
    pub fn covers(&self, name: &str) -> bool {
        let parent = name.split_once('.').map(|(_, parent)| parent);
        self.names
            .iter()
            .any(|own| own == name || own.strip_prefix("*.").is_some_and(|rest| Some(rest) == parent))
    }

    /// Returns whether the renewal is overdue. A short-lived certificate is renewed before the last eighth of its validity.
    pub fn is_expiring(&self, now: SystemTime) -> bool {
        let left = |since| self.valid_until.duration_since(since).unwrap_or_default();
        left(now) < EXPIRY_WARNING.min(left(self.valid_from) / 8)
    }

    /// Returns a warning if the certificate is expired, about to expire or not yet valid.
    pub fn validity_warning(&self, now: SystemTime) -> Option<String> {
        let date = httpdate::fmt_http_date;
        if now >= self.valid_until {
            return Some(format!("the certificate expired on {}", date(self.valid_until)));
        }
        if now < self.valid_from {
            return Some(format!("the certificate is not valid before {}", date(self.valid_from)));
        }
        let left = self.valid_until.duration_since(now).unwrap_or_default();
        (left < EXPIRY_WARNING).then(|| format!("the certificate expires on {}", date(self.valid_until)))
    }
}

/// The start and the end of the validity, and the names.
type ValidityAndNames = (SystemTime, SystemTime, Vec<String>);

/// Parses a certificate in DER, and returns its validity and names.
fn parse_validity_and_names(der: &[u8]) -> Result<ValidityAndNames, String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(der)
        .map_err(|error| format!("the first certificate cannot be parsed: {error}"))?;
    let names = match parsed.subject_alternative_name() {
        Ok(Some(extension)) => extension.value.general_names.iter().filter_map(host_name).collect(),
        Ok(None) => Vec::new(),
        Err(error) => return Err(format!("the names of the first certificate cannot be parsed: {error}")),
    };
    let validity = parsed.validity();
    Ok((
        from_unix_seconds(validity.not_before.timestamp()),
        from_unix_seconds(validity.not_after.timestamp()),
        names,
    ))
}

/// Returns a DNS name in lower case, or an IP address; `None` for other types of names.
fn host_name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        GeneralName::IPAddress(bytes) => {
            let short = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            Some(short.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    }
}

/// Converts a Unix timestamp in seconds. Times that are out of range become the Unix epoch.
fn from_unix_seconds(seconds: i64) -> SystemTime {
    let since = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
    SystemTime::UNIX_EPOCH.checked_add(since).unwrap_or(SystemTime::UNIX_EPOCH)
}
