//! Certificates from an ACME authority (RFC 8555) with the TLS-ALPN-01 (RFC 8737) or the HTTP-01 challenge.
//!
//! The authority connects to port 443 of every name, or to port 80 if that fails. One certificate covers all configured
//! names, unless one of them fails. Handshakes never wait for the authority: until it has issued a certificate, they use an
//! old one for their name, or fail if there is none.
//!
//! A wildcard is validated with the DNS-01 challenge instead, which the name servers of the cluster answer.
//!
//! The account, the certificate, the open challenges and the failures are in files. So a restart does not cause an order,
//! and nodes that share the files act as one: one of them orders, and the others find the result. The members of a cluster do
//! the same by calls.
//!
//! `instant-acme` implements the protocol. Crates that also renew certificates retry a failed order within seconds,
//! which causes public authorities to lock out the name, and wait for responses without a timeout.

mod account;
mod attempt;
#[cfg(test)]
mod backoff_tests;
mod cache;
mod challenges;
mod client;
mod config;
mod fallbacks;
mod host_certificates;
mod lookup;
mod members;
mod migrate;
mod open_order;
mod order;
mod ordered_names;
#[cfg(test)]
mod pebble_tests;
mod renewal_info;
mod renewal_time;
#[cfg(test)]
mod tests;

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::IpAddr;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use httpdate::fmt_http_date;
use pop_http::server::{Certificate, CertificateStore, PemFile, TlsError};
use pop_os::text::error_chain;
use rustls::crypto::CryptoProvider;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use self::cache::{AcmeCache, read_certificates_in};
pub(crate) use self::challenges::Challenges;
use self::client::AuthorityClient;
pub(super) use self::config::AcmeConfig;
use self::host_certificates::HostCertificates;
use self::lookup::Lookups;
use self::members::SharedCertificate;
pub(super) use self::ordered_names::OrderedNames;
use self::renewal_time::Backoff;
use super::status::{Certificates, Problem};
use crate::hosts::HostNames;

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
    pub(super) certificates: Certificates,
    challenges: Arc<Challenges>,
    /// The pause of all orders after the authority has reported a limit of the account or an overload.
    account_backoff: Arc<ArcSwap<Backoff>>,
    /// The certificates that were in the cache at the start, also those that were ordered for other sets of names.
    stored: Arc<[Certificate]>,
    current: Option<CurrentCertificate>,
    /// The content of the certificate's file when it was last read.
    last_read: Option<Vec<u8>>,
    backoff: Backoff,
    shared: SharedCertificate,
    /// The lookups of the name, if there is only one.
    lookups: Lookups,
    /// Whether the next order skips the delay after a failure.
    is_requested: bool,
    /// Whether it also skips the wait for DNS. This machine's resolver may remember for an hour that a record was missing.
    is_insisted: bool,
    /// Whether a wildcard is ordered instead, so that the name stays out of the public logs of certificates.
    is_covered: bool,
    /// The renewals for single names, which this task also runs.
    hosts: HostCertificates,
}

/// The certificate in use, and what the authority has said about its renewal.
struct CurrentCertificate {
    certificate: Certificate,
    window: Option<Range<SystemTime>>,
    /// The time at which the authority is asked for the window again.
    ask_at: Instant,
}

impl AcmeRenewal {
    /// Creates the task. Handshakes use cached certificates immediately, for the names that they cover.
    ///
    /// # Errors
    /// The cache cannot be opened.
    pub(super) fn new(
        config: AcmeConfig,
        cache: &Path,
        provider: Arc<CryptoProvider>,
        store: Arc<CertificateStore>,
    ) -> Result<Self, TlsError> {
        let own_folder = cache;
        let cache = AcmeCache::open(own_folder, &config)?;
        let other_folders = fallbacks::other_folders(own_folder, cache.folder());
        let certificates =
            Certificates::new(Arc::clone(&store), Some(config.domains.clone()), &config.options.excluded);
        let sharing = certificates.sharing();
        let challenges = Arc::new(Challenges::new(cache.clone(), Arc::clone(&provider), Arc::clone(sharing)));
        // Clients send no name if they connect to an IP address.
        let address = config.domains.iter().find(|name| name.parse::<IpAddr>().is_ok());
        if let Some(name) = address.or(config.domains.first()) {
            store.set_default_name(name);
        }
        let mut renewal = Self {
            shared: SharedCertificate::new(sharing, &config),
            certificates,
            backoff: Backoff::none(config.request()),
            config,
            cache,
            provider,
            store,
            challenges,
            account_backoff: Arc::new(ArcSwap::from_pointee(Backoff::none(String::new()))),
            stored: Arc::default(),
            current: None,
            last_read: None,
            lookups: Lookups::default(),
            is_requested: false,
            is_insisted: false,
            is_covered: false,
            hosts: HostCertificates::default(),
        };
        let stored = read_certificates_in(renewal.cache.folder());
        renewal.stored = stored.iter().filter_map(|pem| renewal.parse(pem).ok()).collect();
        let now = SystemTime::now();
        let fallbacks = fallbacks::read_certificates(&other_folders, |pem| renewal.parse(pem), now);
        renewal.store.set_fallbacks(fallbacks, now);
        renewal.load_cached_certificate();
        renewal.hosts = HostCertificates::new(&renewal);
        Ok(renewal)
    }

    /// Also orders and renews a certificate for each of these names.
    pub(super) fn follow_hosts(&mut self, names: HostNames) {
        self.certificates.follow_hosts(names);
        let mut hosts = std::mem::take(&mut self.hosts);
        hosts.update_names(self);
        self.hosts = hosts;
    }

    /// Uses the certificate in the file for these names. If that is missing or expired, uses another one that covers them.
    fn load_cached_certificate(&mut self) {
        match self.cache.read_certificate() {
            Ok(pem) => _ = self.adopt_certificate(pem),
            Err(error) => warn!(error = error_chain(&error), "cached certificate cannot be used"),
        }
        if self.current.as_ref().is_none_or(|current| current.certificate.valid_until <= SystemTime::now()) {
            let usable = self.stored.iter().filter(|stored| self.covers_all_names(stored));
            if let Some(latest) = usable.max_by_key(|stored| stored.valid_until).cloned() {
                self.use_certificate(latest);
            }
        }
    }

    /// Returns the challenges that handshakes must answer.
    pub(super) fn challenges(&self) -> Arc<Challenges> {
        Arc::clone(&self.challenges)
    }

    /// Returns the names that this task orders, now and later.
    pub(super) fn ordered_names(&self) -> OrderedNames {
        OrderedNames::new(self.config.clone(), self.certificates.clone())
    }

    /// Orders and renews the certificate until `stop` is cancelled.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        let mut hosts = std::mem::take(&mut self.hosts);
        let renew = async {
            while !self.certificates.retired().is_cancelled() {
                hosts.renew_if_due(&mut self).await;
                let _ = timeout(POLL_INTERVAL, self.certificates.wait_for_request()).await;
            }
        };
        stop.run_until_cancelled(renew).await;
    }

    async fn renew_if_due(&mut self) {
        self.read_certificate().await;
        self.ask_for_window().await;
        self.is_requested &= self.needs_certificate();
        self.is_insisted &= self.is_requested;
        if !self.ask_members().await || !self.is_due() {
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
        if self.is_due() && self.shared.begin_order().await {
            self.renew().await;
        }
        self.shared.end_order();
    }

    /// Adopts a newer certificate of another member if this one is missing or due. Returns whether this node may order.
    async fn ask_members(&mut self) -> bool {
        let is_candidate =
            self.needs_certificate() && !self.config.has_reserved_name() && !self.waits_for_dns();
        self.shared.report(
            is_candidate,
            self.backoff.failures,
            self.own_problem().map(|problem| problem.error),
        );
        if !self.needs_certificate() {
            return false;
        }
        for pem in self.shared.ask(self.is_requested).await {
            let age = |removals, certificate: &Certificate| (removals, certificate.valid_until);
            let own = self.current.as_ref().map(|own| age(self.shared.own_removals(), &own.certificate));
            let is_newer = |other: Certificate| Some(age(members::removals_in(&pem), &other)) > own;
            if self.parse(pem.as_bytes()).is_ok_and(is_newer) && self.install(&pem).is_ok() {
                self.backoff = self.backoff.after_success(SystemTime::now());
            }
        }
        self.shared.has_turn()
    }

    fn is_due(&self) -> bool {
        self.needs_certificate()
            && SystemTime::now() >= self.next_order()
            && !self.config.has_reserved_name()
            && !self.waits_for_dns()
            && !self.certificates.retired().is_cancelled()
            && (self.is_requested || !self.certificates.are_orders_held())
    }

    fn needs_certificate(&self) -> bool {
        let is_due = self.current.as_ref().is_none_or(|current| SystemTime::now() >= current.renewal_time());
        !self.config.domains.is_empty() && !self.is_covered && (is_due || self.shared.is_exposed())
    }

    fn next_order(&self) -> SystemTime {
        // The pause after a success must not keep a key in use that a removed member has.
        let is_urgent = self.backoff.failures == 0 && self.current.is_some() && self.shared.is_exposed();
        let own = if is_urgent { SystemTime::UNIX_EPOCH } else { self.backoff.next_order(self.is_requested) };
        own.max(self.account_backoff.load().until)
    }

    fn waits_for_dns(&self) -> bool {
        (self.config.is_public || self.config.wildcard().is_some())
            && self.lookups.is_waiting(Instant::now())
            && !self.is_insisted
    }

    /// Returns whether an order that includes this name is likely to fail.
    fn has_own_problem(&self) -> bool {
        self.config.has_reserved_name()
            || self.needs_certificate() && (self.backoff.failures > 0 || self.waits_for_dns())
    }

    /// Returns why a certificate that is missing or due is not ordered now.
    fn problem(&self) -> Option<Problem> {
        self.own_problem().or_else(|| self.shared.problem().filter(|_| self.needs_certificate()))
    }

    /// The same without the problem of a member whose turn it is.
    fn own_problem(&self) -> Option<Problem> {
        let (now, account) = (SystemTime::now(), self.account_backoff.load());
        let (error, retry_at) = if !self.needs_certificate() {
            return None;
        } else if self.config.has_reserved_name() {
            ("no public authority can certify this name".to_owned(), None)
        } else if self.waits_for_dns() {
            let unresolved = "the name does not resolve; add a DNS record that leads to this node";
            let error = self.lookups.fault.as_deref().unwrap_or(unresolved);
            (error.to_owned(), Some(self.next_order().max(now + lookup::INTERVAL)))
        } else if self.backoff.failures > 0 {
            (self.backoff.reason.clone(), Some(self.next_order()))
        } else if account.until > now {
            (format!("the authority has paused all orders: {}", account.reason), Some(self.next_order()))
        } else {
            return None;
        };
        Some(Problem { error, retry_at })
    }

    /// Looks the name up if it needs a certificate. A new address ends the delay after a failure.
    async fn look_up(&mut self) {
        let is_due = self.is_requested || self.lookups.is_due(Instant::now());
        let [name] = self.config.domains.as_slice() else { return };
        if !is_due
            || !self.needs_certificate()
            || self.config.has_reserved_name()
            || name.parse::<IpAddr>().is_ok()
        {
            return;
        }
        if self.config.wildcard().is_some() {
            let result = self.challenges.sharing.check_delegation(name).await;
            self.is_requested |= self.lookups.record_delegation(result, Instant::now());
            return;
        }
        // With the dot, the resolver does not try its search domains, which a public authority does not know.
        let name = if self.config.is_public { format!("{name}.") } else { name.clone() };
        let (addresses, was_waiting) = ((self.config.resolver)(name).await, self.waits_for_dns());
        self.is_requested |= self.lookups.record(&addresses, Instant::now());
        if self.waits_for_dns() && !was_waiting {
            warn!(domains = ?self.config.domains, "cannot order a certificate until the name resolves");
        }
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
        let read = |cache: &AcmeCache| serde_json::from_slice::<Backoff>(&cache.read_backoff().ok()??).ok();
        let (mut account, now) = (Backoff::clone(&self.account_backoff.load()), SystemTime::now());
        if read(&self.cache.for_account()).is_some_and(|stored| account.merge(stored, now)) {
            self.account_backoff.store(Arc::new(account));
        }
        if read(&self.cache).is_some_and(|stored| self.backoff.merge(stored, now)) && self.next_order() > now
        {
            self.log_backoff();
        }
    }

    /// Uses the certificate in a file if it has changed and covers all names. Returns whether it does so.
    fn adopt_certificate(&mut self, pem: Option<Vec<u8>>) -> bool {
        let Some(pem) = pem.filter(|pem| self.last_read.as_ref() != Some(pem)) else { return false };
        let parsed = self.parse(&pem);
        self.last_read = Some(pem.clone());
        match parsed {
            Ok(certificate) if self.covers_all_names(&certificate) => {
                self.set_certificate(certificate, &String::from_utf8_lossy(&pem));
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
        self.set_certificate(certificate, pem);
        Ok(())
    }

    /// Logs why no certificate is ordered now, if that is because of a failure.
    fn log_backoff(&self) {
        let (Backoff { failures, until, reason, .. }, now) = (&self.backoff, SystemTime::now());
        if *failures == 0 {
            return;
        }
        let current = self.current.as_ref().and_then(|current| current.certificate.validity_warning(now));
        let retry_s = until.duration_since(now).unwrap_or_default().as_secs();
        let hint = "to try earlier, run `pop certificate retry NAME`";
        warn!(
            error = reason, current, retry_s, failures, domains = ?self.config.domains, hint,
            "cannot get a certificate from the ACME authority"
        );
    }

    fn set_certificate(&mut self, certificate: Certificate, pem: &str) {
        self.shared.set_pem(pem);
        if let Err(error) = self.cache.store_copy(pem) {
            warn!(error = error_chain(&error), "cannot copy the certificate to the repo");
        }
        let valid_until = fmt_http_date(certificate.valid_until);
        info!(names = certificate.names.join(" "), %valid_until, "certificate loaded");
        self.use_certificate(certificate);
    }

    fn use_certificate(&mut self, certificate: Certificate) {
        self.store.set_certificate(certificate.clone());
        self.current = Some(CurrentCertificate { certificate, window: None, ask_at: Instant::now() });
    }

    fn parse(&self, pem: &[u8]) -> Result<Certificate, TlsError> {
        let path = self.cache.certificate_path();
        let file = PemFile::new(&path, pem);
        Certificate::parse(file, file, &self.provider)
    }

    fn covers_all_names(&self, certificate: &Certificate) -> bool {
        // A gateway without names would otherwise show the certificate of some site to every scanner.
        !self.config.domains.is_empty()
            && self.config.domains.iter().all(|domain| certificate.names.contains(domain))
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
