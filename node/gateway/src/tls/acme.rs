//! Certificates from an ACME authority (RFC 8555) with the TLS-ALPN-01 challenge (RFC 8737).
//!
//! The authority connects to port 443 of every name, and the HTTPS listener answers its challenge, so no other port is
//! needed. One certificate covers all configured names. Handshakes never wait for the authority: until it has issued
//! a certificate, they use the old one, or fail if there is none.
//!
//! The account, the certificate, the open challenges and the failures are in files. So a restart does not cause an order,
//! and nodes that share the files act as one: one of them orders, and the others find the result.
//!
//! `instant-acme` implements the protocol. Crates that also renew certificates retry a failed order within seconds,
//! which causes public authorities to lock out the name, and wait for responses without a timeout.

#[cfg(test)]
mod backoff_tests;
mod cache;
mod challenges;
mod client;
mod config;
mod host_certificates;
mod order;
#[cfg(test)]
mod pebble_tests;
mod renewal_info;
mod renewal_time;
#[cfg(test)]
mod tests;

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use httpdate::fmt_http_date;
use rustls::crypto::CryptoProvider;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use self::cache::AcmeCache;
pub(super) use self::challenges::Challenges;
use self::client::AuthorityClient;
pub(super) use self::config::AcmeConfig;
use self::host_certificates::HostCertificates;
use self::order::OrderError;
use self::renewal_time::Backoff;
use super::TlsError;
use super::certificate::{Certificate, PemFile};
use super::certificate_store::CertificateStore;
use crate::error::error_chain;
use crate::hosts::HostNames;

/// The time limit for an order. Most authorities need seconds, slow ones minutes.
const ORDER_TIMEOUT: Duration = Duration::from_secs(600);
/// The time limit for asking when a certificate should be renewed. It delays an order that is due.
const INFO_TIMEOUT: Duration = Duration::from_secs(30);
/// The time after which that question is repeated if it has failed.
const INFO_RETRY: Duration = Duration::from_secs(3600);
/// How often the files and the system clock are read. Other nodes change the files, and the clock can jump.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The task that orders and renews an ACME certificate.
pub(crate) struct AcmeRenewal {
    config: AcmeConfig,
    cache: AcmeCache,
    provider: Arc<CryptoProvider>,
    store: Arc<CertificateStore>,
    challenges: Arc<Challenges>,
    current: Option<CurrentCertificate>,
    /// The content of the certificate's file when it was last read.
    last_read: Option<Vec<u8>>,
    backoff: Backoff,
    /// The renewals for sites and zones, which this task also runs.
    hosts: Option<HostCertificates>,
}

/// How far an order has come.
#[derive(Default)]
struct Attempt {
    client: Option<AuthorityClient>,
    /// Whether the authority can have counted it against its limits.
    is_ordered: bool,
}

/// The certificate in use, and what the authority has said about its renewal.
struct CurrentCertificate {
    certificate: Certificate,
    window: Option<Range<SystemTime>>,
    /// The time at which the authority is asked for the window again.
    ask_at: Instant,
}

impl AcmeRenewal {
    /// Creates the task. If there is a cached certificate that covers all names, handshakes use it immediately.
    ///
    /// # Errors
    /// The cache cannot be opened.
    pub(super) fn new(
        config: AcmeConfig,
        cache: &Path,
        provider: Arc<CryptoProvider>,
        store: Arc<CertificateStore>,
    ) -> Result<Self, TlsError> {
        let cache = AcmeCache::open(cache, &config)?;
        let challenges = Arc::new(Challenges::new(cache.clone(), Arc::clone(&provider)));
        let backoff = Backoff::none(config.request());
        let mut renewal = Self {
            config,
            cache,
            provider,
            store,
            challenges,
            current: None,
            last_read: None,
            backoff,
            hosts: None,
        };
        renewal.load_cached_certificate();
        Ok(renewal)
    }

    /// Also orders and renews a certificate for each of these names.
    pub(super) fn follow_hosts(&mut self, names: HostNames) {
        self.hosts = Some(HostCertificates::new(names, self));
    }

    fn load_cached_certificate(&mut self) {
        match self.cache.read_certificate() {
            Ok(pem) => _ = self.adopt_certificate(pem),
            Err(error) => warn!(error = error_chain(&error), "cached certificate cannot be used"),
        }
    }

    /// Returns the challenges that handshakes must answer.
    pub(super) fn challenges(&self) -> Arc<Challenges> {
        Arc::clone(&self.challenges)
    }

    /// Orders and renews the certificate until `stop` is cancelled.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        let mut hosts = self.hosts.take();
        let renew = async {
            loop {
                self.renew_if_due().await;
                if let Some(hosts) = &mut hosts {
                    hosts.renew_if_due(&self).await;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        stop.run_until_cancelled(renew).await;
    }

    async fn renew_if_due(&mut self) {
        self.read_certificate().await;
        self.ask_for_window().await;
        if !self.is_due() {
            return;
        }
        let _lock = match self.cache.try_lock() {
            Ok(None) => return,
            Ok(lock) => lock,
            Err(error) => {
                warn!(error = error_chain(&error), "cannot lock the ACME folder; ordering without the lock");
                None
            }
        };
        // Another node can have finished an order in the meantime.
        self.read_certificate().await;
        self.read_backoff();
        if self.is_due() {
            self.renew().await;
        }
    }

    fn is_due(&self) -> bool {
        let now = SystemTime::now();
        now >= self.backoff.until && self.current.as_ref().is_none_or(|current| now >= current.renewal_time())
    }

    /// Adopts a certificate that another node has stored.
    async fn read_certificate(&mut self) {
        let cache = self.cache.clone();
        let pem = tokio::task::spawn_blocking(move || cache.read_certificate().ok().flatten()).await;
        if self.adopt_certificate(pem.unwrap_or_default()) {
            self.backoff = self.backoff.after_success(SystemTime::now());
        }
    }

    /// Adopts the backoff of another node, or of this one before its restart. Needs the lock, because an order in progress
    /// is recorded as failed.
    fn read_backoff(&mut self) {
        let (json, now) = (self.cache.read_backoff().ok().flatten(), SystemTime::now());
        if let Some(stored) = json.and_then(|json| serde_json::from_slice(&json).ok())
            && self.backoff.merge(stored, now)
            && self.backoff.until > now
        {
            self.log_backoff(true);
        }
    }

    /// Uses the certificate in a file if it has changed and covers all names. Returns whether it does so.
    fn adopt_certificate(&mut self, pem: Option<Vec<u8>>) -> bool {
        let Some(pem) = pem.filter(|pem| self.last_read.as_ref() != Some(pem)) else { return false };
        let parsed = self.parse(&pem);
        self.last_read = Some(pem);
        match parsed {
            Ok(certificate) if self.covers_all_names(&certificate) => {
                self.set_certificate(certificate);
                return true;
            }
            Ok(_) => {}
            Err(error) => warn!(error = error_chain(&error), "cached certificate cannot be used"),
        }
        false
    }

    /// Asks the authority when the certificate should be renewed, if it is time to do so.
    async fn ask_for_window(&mut self) {
        let is_asked = |current: &&mut CurrentCertificate| {
            Instant::now() >= current.ask_at && SystemTime::now() < current.certificate.valid_until
        };
        let Some(current) = self.current.as_mut().filter(is_asked) else { return };
        let (mut pause, id) = (None, renewal_info::certificate_id(&current.certificate));
        let ask = async {
            let Some(id) = id else { return Ok(None) };
            let client = AuthorityClient::new(self.config.load_roots()?, &self.provider)?;
            let answer = renewal_info::fetch(&client, &self.config.directory, &id).await;
            pause = client.requested_pause();
            answer
        };
        let answer = timeout(INFO_TIMEOUT, ask).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let interval = match answer {
            Ok(None) => renewal_info::DEFAULT_INTERVAL,
            Ok(Some(info)) => {
                if current.window.replace(info.window.clone()) != Some(info.window) {
                    let at = fmt_http_date(current.renewal_time().max(SystemTime::now()));
                    info!(%at, explanation = info.explanation, "certificate renewal scheduled by the authority");
                }
                info.interval
            }
            Err(error) => {
                debug!(error = error_chain(&*error), "cannot ask the ACME authority when to renew");
                INFO_RETRY.max(pause.unwrap_or_default())
            }
        };
        current.ask_at = Instant::now() + interval;
    }

    /// Orders a certificate, and records the result.
    async fn renew(&mut self) {
        let mut attempt = Attempt::default();
        let result = match timeout(ORDER_TIMEOUT, self.order(&mut attempt)).await {
            Ok(Ok(pem)) => self.install(&pem),
            Ok(Err(error)) => {
                order::forget_unknown_account(&error, &self.cache);
                Err(error_chain(&error))
            }
            Err(_) => Err(format!("timeout after {} s", ORDER_TIMEOUT.as_secs())),
        };
        let now = SystemTime::now();
        match result {
            Ok(()) => {
                self.backoff = self.backoff.after_success(now);
                // If the clock is wrong, the new certificate appears to be due, also after a restart.
                if self.current.as_ref().is_some_and(|current| now >= current.renewal_time()) {
                    self.store_backoff(&self.backoff);
                } else if let Err(error) = self.cache.remove_backoff() {
                    warn!(error = error_chain(&error), "cannot remove the record of failed orders");
                }
            }
            Err(reason) => {
                let pause = attempt.client.and_then(|client| client.requested_pause());
                self.backoff = self.backoff.after_failure(reason, pause, now);
                // Other failures, such as a network that is down, count against no limit of the authority.
                let is_stored = attempt.is_ordered || pause.is_some();
                if is_stored {
                    self.store_backoff(&self.backoff);
                }
                self.log_backoff(is_stored);
            }
        }
    }

    async fn order(&self, attempt: &mut Attempt) -> Result<String, OrderError> {
        let client = attempt.client.insert(AuthorityClient::new(self.config.load_roots()?, &self.provider)?);
        let account = order::load_or_create_account(&self.config, &self.cache, client).await?;
        // An order counts as failed until it has succeeded, because the process can end before it knows.
        self.store_backoff(&self.backoff.after_failure(
            "the last order was interrupted".to_owned(),
            None,
            SystemTime::now(),
        ));
        attempt.is_ordered = true;
        let replaces =
            self.current.as_ref().and_then(|current| renewal_info::certificate_id(&current.certificate));
        order::order_certificate(&self.config, &account, &self.challenges, replaces).await
    }

    /// Stores and uses a certificate that the authority has issued.
    fn install(&mut self, pem: &str) -> Result<(), String> {
        let certificate = self.parse(pem.as_bytes()).map_err(|error| error_chain(&error))?;
        if !self.covers_all_names(&certificate) {
            return Err(format!("the authority certified other names: {:?}", certificate.names));
        }
        // Without the file, a new certificate is ordered after a restart. Current handshakes are not affected.
        match self.cache.store_certificate(pem) {
            Ok(()) => self.last_read = Some(pem.into()),
            Err(error) => warn!(error = error_chain(&error), "cannot cache the certificate"),
        }
        self.set_certificate(certificate);
        Ok(())
    }

    fn store_backoff(&self, backoff: &Backoff) {
        let json = serde_json::to_vec(backoff).unwrap_or_default();
        if let Err(error) = self.cache.store_backoff(&json) {
            warn!(error = error_chain(&error), "cannot record the order; a restart would repeat it at once");
        }
    }

    /// Logs why no certificate is ordered now, if that is because of a failure.
    fn log_backoff(&self, is_stored: bool) {
        let (Backoff { failures, until, reason, .. }, now) = (&self.backoff, SystemTime::now());
        if *failures == 0 {
            return;
        }
        let current = self.current.as_ref().and_then(|current| current.certificate.validity_warning(now));
        let retry_s = until.duration_since(now).unwrap_or_default().as_secs();
        let path = self.cache.backoff_path();
        let hint = is_stored.then(|| format!("to try earlier, delete {} and restart", path.display()));
        warn!(
            error = reason, current, retry_s, failures, domains = ?self.config.domains, hint,
            "cannot get a certificate from the ACME authority"
        );
    }

    fn set_certificate(&mut self, certificate: Certificate) {
        self.store.set_certificate(Arc::clone(&certificate.key));
        let valid_until = fmt_http_date(certificate.valid_until);
        info!(names = certificate.names.join(" "), %valid_until, "certificate loaded");
        self.current = Some(CurrentCertificate { certificate, window: None, ask_at: Instant::now() });
    }

    fn parse(&self, pem: &[u8]) -> Result<Certificate, TlsError> {
        let file = PemFile { path: &self.cache.certificate_path(), content: pem };
        Certificate::parse(file, file, &self.provider)
    }

    fn covers_all_names(&self, certificate: &Certificate) -> bool {
        self.config.domains.iter().all(|domain| certificate.names.contains(domain))
    }
}

impl CurrentCertificate {
    fn renewal_time(&self) -> SystemTime {
        // Random, but the same for all nodes and after a restart. Otherwise the earliest of their choices would count.
        let mut hasher = DefaultHasher::new();
        self.certificate.key.cert.hash(&mut hasher);
        let [high, low, ..] = hasher.finish().to_be_bytes();
        let validity = self.certificate.valid_from..self.certificate.valid_until;
        renewal_time::renewal_time(&validity, self.window.as_ref(), u16::from_be_bytes([high, low]))
    }
}
