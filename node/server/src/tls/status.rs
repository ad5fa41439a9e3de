//! The state of the certificate of each name, and requests to order one at once.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use pop_http::server::{Certificate, CertificateFault, CertificateStore, TlsError, crypto_provider};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::closed_port::ClosedPort;
use super::sharing::CertificateSharing;
use crate::hosts::HostNames;
use crate::metrics::Sample;

/// A handle to the certificates of the HTTPS listener. Clones share the state.
#[derive(Clone)]
pub struct Certificates(Arc<Shared>);

struct Shared {
    store: Arc<CertificateStore>,
    /// The configured names of the ACME certificate; `None` if the certificate comes from files.
    domains: Option<Vec<String>>,
    /// The names, or `*.` with an ending, of the sites and zones that need no certificate.
    excluded: Vec<String>,
    hosts: OnceLock<HostNames>,
    orders: watch::Sender<Orders>,
    sharing: Arc<CertificateSharing>,
    retired: CancellationToken,
    closed_port: ClosedPort,
}

/// What the task that renews certificates reports, and what it is asked to do.
#[derive(Default)]
struct Orders {
    problems: BTreeMap<String, Problem>,
    /// The names for which a retry is requested, and those whose request the task has taken but not completed. Each has
    /// whether its order skips the wait for DNS.
    requested: BTreeMap<String, bool>,
    taken: BTreeMap<String, bool>,
    /// Whether orders wait, unless they are requested.
    is_held: bool,
}

/// The reason why a name gets no new certificate.
#[derive(Clone, Debug)]
pub(super) struct Problem {
    pub(super) error: String,
    /// The time of the next attempt; `None` if there is none until the operator changes something.
    pub(super) retry_at: Option<SystemTime>,
}

/// The certificate that handshakes use for a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateStatus {
    /// The host name, wildcard or IP address.
    pub name: String,
    /// Whether clients accept the certificate.
    pub state: CertificateState,
    /// The end of its validity; `None` if there is no certificate.
    pub valid_until: Option<SystemTime>,
    /// Whether it is ordered from an ACME authority.
    pub is_automatic: bool,
    /// The reason why there is no certificate or no newer one, or why clients refuse it.
    pub error: Option<String>,
    /// The time of the next attempt after that error.
    pub retry_at: Option<SystemTime>,
    /// Whether the authority could not connect to port 443, and no other machine has done so since.
    pub is_port_closed: bool,
    /// The wildcard that is ordered instead of this name.
    pub covered_by: Option<String>,
}

/// The state of the certificate for a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateState {
    /// It is valid.
    Valid,
    /// It is valid, but its renewal is overdue.
    Expiring,
    /// Its validity has ended.
    Expired,
    /// Its validity has not begun.
    NotYetValid,
    /// There is none, and the first order has not ended.
    Pending,
    /// There is none that clients accept, because of an error.
    Missing,
    /// There is none, because the settings exclude the name.
    Excluded,
}

impl Certificates {
    pub(super) fn new(
        store: Arc<CertificateStore>,
        domains: Option<Vec<String>>,
        excluded: &[String],
    ) -> Self {
        let excluded = excluded.iter().map(|name| name.trim_end_matches('.').to_ascii_lowercase()).collect();
        Self(Arc::new(Shared {
            store,
            domains,
            excluded,
            hosts: OnceLock::new(),
            orders: watch::Sender::default(),
            sharing: Arc::default(),
            retired: CancellationToken::new(),
            closed_port: ClosedPort::default(),
        }))
    }

    /// Returns the status of the gateway's own names and of all sites and zones, sorted by name.
    pub fn list(&self) -> Vec<CertificateStatus> {
        let (mut names, now) = (self.host_names(), SystemTime::now());
        names.extend(self.own_names());
        names.into_iter().map(|name| self.status_at(name, now)).collect()
    }

    /// Returns the status of a name in lower case; `None` if it is not one of those in [`Self::list`].
    pub fn status(&self, name: &str) -> Option<CertificateStatus> {
        let name = name.to_owned();
        (self.has_host(&name) || self.own_names().contains(&name))
            .then(|| self.status_at(name, SystemTime::now()))
    }

    /// Orders the certificate for a name as early as the limits of the authority allow, if it is missing or due. Waits up
    /// to `limit` for the outcome, and returns the status like [`Self::status`]. Dropping the future does not stop the order.
    ///
    /// After a reported problem, the order does not wait for the name to resolve on this machine.
    pub async fn retry(&self, name: &str, limit: Duration) -> Option<CertificateStatus> {
        self.request(name, self.status(name).is_some_and(|status| status.error.is_some()), limit).await
    }

    /// Like [`Self::retry`], for a caller that has not changed the DNS. A name that does not resolve is not ordered.
    pub async fn order(&self, name: &str, limit: Duration) -> Option<CertificateStatus> {
        self.request(name, false, limit).await
    }

    async fn request(&self, name: &str, is_insisted: bool, limit: Duration) -> Option<CertificateStatus> {
        let retry = async {
            // The name of a new site arrives a moment after its deploy.
            if let Some(hosts) = self.0.hosts.get().filter(|_| self.status(name).is_none()) {
                let _ = hosts.clone().wait_for(|hosts| hosts.contains(name)).await.is_ok();
            }
            let needs_order = |status: CertificateStatus| {
                status.is_automatic && (status.state != CertificateState::Valid || status.error.is_some())
            };
            if self.status(name).is_some_and(needs_order) {
                let ordered = self.covering_wildcard(name).unwrap_or_else(|| name.to_owned());
                self.0.orders.send_modify(|orders| {
                    *orders.requested.entry(ordered.clone()).or_default() |= is_insisted
                });
                let _ =
                    self.0.orders.subscribe().wait_for(|orders| !orders.is_requested(&ordered)).await.is_ok();
            }
        };
        let _ = tokio::time::timeout(limit, retry).await;
        self.status(name)
    }

    /// Returns the side of these certificates that the other members of a cluster see.
    pub fn sharing(&self) -> &Arc<CertificateSharing> {
        &self.0.sharing
    }

    /// Checks the certificate in files as a replacement of these. Returns the names that would lose their valid certificate.
    /// Blocks the thread.
    ///
    /// # Errors
    /// The files cannot be used, or clients would refuse their certificate while they accept a current one.
    pub fn check_replacement(&self, chain: &Path, key: &Path) -> Result<Vec<String>, TlsError> {
        let next = Certificate::read(chain, key, &crypto_provider())?;
        let mut working = self.list();
        working.retain(|status| matches!(status.state, CertificateState::Valid | CertificateState::Expiring));
        let now = SystemTime::now();
        for served in working.iter().filter_map(|status| self.0.store.certificate_for(Some(&status.name))) {
            next.check_replacement(&served, chain, now)?;
        }
        let names = working.into_iter().map(|status| status.name);
        Ok(names.filter(|name| !next.covers(name) && !self.is_excluded(name)).collect())
    }

    /// Makes automatic orders wait, or lets them go on. Requested orders never wait, and certificates of members are still adopted.
    pub fn hold_orders(&self, is_held: bool) {
        self.0.orders.send_modify(|orders| orders.is_held = is_held);
    }

    /// Returns the metrics of all names that are not excluded.
    pub fn metrics(&self) -> Vec<Sample> {
        let samples = |status: CertificateStatus| {
            let is_valid = matches!(status.state, CertificateState::Valid | CertificateState::Expiring);
            let is_at_risk =
                is_valid && (status.state == CertificateState::Expiring || status.error.is_some());
            let expiry = status.valid_until.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
            [
                Sample::gauge(
                    "pop_certificate_valid",
                    "Whether the name has a valid certificate",
                    is_valid.into(),
                ),
                Sample::gauge(
                    "pop_certificate_at_risk",
                    "Whether the renewal of a valid certificate fails or is overdue",
                    is_at_risk.into(),
                ),
                Sample::gauge(
                    "pop_certificate_expiry_timestamp_seconds",
                    "End of the validity of the certificate, or 0 if there is none",
                    expiry.unwrap_or_default().as_secs(),
                ),
            ]
            .map(|sample| sample.with_label("name", &status.name))
        };
        let names = self.list().into_iter().filter(|status| status.state != CertificateState::Excluded);
        let mut samples: Vec<_> = names.flat_map(samples).collect();
        samples.sort_by_key(|sample| sample.name);
        samples
    }

    fn own_names(&self) -> Vec<String> {
        let in_files = || Some(self.0.store.certificate_for(None)?.names.clone());
        self.0.domains.clone().or_else(in_files).unwrap_or_default()
    }

    fn status_at(&self, name: String, now: SystemTime) -> CertificateStatus {
        let certificate = self.0.store.certificate_for(Some(&name)).filter(|found| found.covers(&name));
        let (is_excluded, has_files) = (self.is_excluded(&name), self.0.domains.is_none());
        let fault = certificate.as_ref().filter(|_| has_files).and_then(|found| found.chain_fault(now));
        let is_unusable = fault.as_ref().is_some_and(CertificateFault::is_fatal);
        let covered_by = self.covering_wildcard(&name);
        let ordered = covered_by.as_ref().unwrap_or(&name);
        let orders = self.0.orders.borrow();
        let problem = match &certificate {
            None if is_excluded => None,
            None if has_files => {
                Some(Problem { error: "the certificate file lacks this name".to_owned(), retry_at: None })
            }
            None | Some(_) => orders.problems.get(ordered).cloned(),
        };
        let state = match &certificate {
            Some(certificate) if now >= certificate.valid_until => CertificateState::Expired,
            Some(certificate) if now < certificate.valid_from => CertificateState::NotYetValid,
            Some(_) if is_unusable => CertificateState::Missing,
            Some(certificate) if certificate.is_expiring(now) => CertificateState::Expiring,
            Some(_) => CertificateState::Valid,
            None if is_excluded => CertificateState::Excluded,
            None if problem.is_some() => CertificateState::Missing,
            None => CertificateState::Pending,
        };
        let retry_at = problem.as_ref().and_then(|problem| problem.retry_at);
        CertificateStatus {
            state,
            is_port_closed: self.0.closed_port.is_set(),
            valid_until: certificate.map(|certificate| certificate.valid_until),
            is_automatic: !has_files && !is_excluded && (problem.is_none() || retry_at.is_some()),
            error: problem.map(|problem| problem.error).or_else(|| fault.map(|fault| fault.to_string())),
            retry_at: retry_at.map(|time| if orders.is_requested(ordered) { now } else { time }),
            covered_by,
            name,
        }
    }

    pub(super) fn closed_port(&self) -> &ClosedPort {
        &self.0.closed_port
    }

    /// Sets the source of the names of sites and zones. Only the first call has an effect.
    pub(super) fn follow_hosts(&self, names: HostNames) {
        let _ = self.0.hosts.set(names);
    }

    /// Returns the current names of sites and zones.
    pub(super) fn host_names(&self) -> BTreeSet<String> {
        self.0.hosts.get().map(|names| names.borrow().clone()).unwrap_or_default()
    }

    /// Returns whether a site or a zone has this name.
    pub(super) fn has_host(&self, name: &str) -> bool {
        self.0.hosts.get().is_some_and(|names| names.borrow().contains(name))
    }

    /// Returns the wildcard that is ordered instead of a site or a zone. It covers one label, and nothing while it is missing
    /// because of a problem.
    pub(super) fn covering_wildcard(&self, name: &str) -> Option<String> {
        let (label, parent) = name.split_once('.')?;
        let is_host = label != "*" && !self.0.domains.as_ref()?.iter().any(|domain| domain == name);
        let is_issued = |wildcard: &str| {
            let certificate = self.0.store.certificate_for(Some(wildcard));
            certificate.is_some_and(|found| found.covers(wildcard) && SystemTime::now() < found.valid_until)
        };
        Some(format!("*.{parent}"))
            .filter(|wildcard| is_host && self.has_host(wildcard) && !self.is_excluded(wildcard))
            .filter(|wildcard| is_issued(wildcard) || !self.0.orders.borrow().problems.contains_key(wildcard))
    }

    /// Returns whether the settings exclude a site or a zone. The gateway's own domains are never excluded.
    pub(super) fn is_excluded(&self, name: &str) -> bool {
        let is_match = |pattern: &String| match pattern.strip_prefix('*') {
            Some(ending) => name.ends_with(ending),
            None => pattern == name,
        };
        self.0.excluded.iter().any(is_match) && !self.0.domains.iter().flatten().any(|domain| domain == name)
    }

    /// Sets or removes the problem of a name.
    pub(super) fn report(&self, name: &str, problem: Option<Problem>) {
        // Nothing waits for this change.
        self.0.orders.send_if_modified(|orders| {
            match problem {
                Some(problem) => orders.problems.insert(name.to_owned(), problem),
                None => orders.problems.remove(name),
            };
            false
        });
    }

    /// Ends the renewal. An order in progress is completed, because the authority has counted it; the certificates that
    /// replace these find its challenges and its result in the files.
    pub(crate) fn retire(&self) {
        self.0.retired.cancel();
    }

    /// Returns the token that [`Self::retire`] cancels.
    pub(super) fn retired(&self) -> &CancellationToken {
        &self.0.retired
    }

    /// Returns whether [`Self::hold_orders`] applies.
    pub(super) fn are_orders_held(&self) -> bool {
        self.0.orders.borrow().is_held
    }

    /// Waits until a retry is requested. Cancel safe.
    pub(super) async fn wait_for_request(&self) {
        let _ = self.0.orders.subscribe().wait_for(|orders| !orders.requested.is_empty()).await.is_ok();
    }

    /// Returns the names for which a retry is requested. Their callers wait for [`Self::complete_requests`].
    pub(super) fn take_requests(&self) -> BTreeMap<String, bool> {
        self.0.orders.send_modify(|orders| orders.taken = std::mem::take(&mut orders.requested));
        self.0.orders.borrow().taken.clone()
    }

    /// Wakes the callers whose requests were taken.
    pub(super) fn complete_requests(&self) {
        self.0.orders.send_modify(|orders| orders.taken.clear());
    }
}

impl Orders {
    fn is_requested(&self, name: &str) -> bool {
        self.requested.contains_key(name) || self.taken.contains_key(name)
    }
}
