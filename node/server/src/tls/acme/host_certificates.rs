//! Certificates for single names: those of sites and zones, which come and go while the gateway runs, and the gateway's own
//! names while one of them keeps their common certificate from being issued.
//!
//! Each name has a certificate and a backoff of its own, so a name that cannot be validated does not affect the others.
//! They share the account and the challenges, so orders run one after the other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;

use super::config::is_private_name;
use super::{AcmeRenewal, Backoff, Lookups, Problem, SharedCertificate};

/// The number of concurrent lookups. Each occupies a thread for blocking work.
const MAX_LOOKUPS: usize = 8;

/// The renewals for single names.
#[derive(Default)]
pub(super) struct HostCertificates {
    /// Those for the gateway's own names, if it has several.
    domains: BTreeMap<String, AcmeRenewal>,
    hosts: BTreeMap<String, AcmeRenewal>,
    /// The sites and zones that are not sent to the authority.
    private: BTreeSet<String>,
}

impl HostCertificates {
    /// Starts to follow the names. Handshakes use their cached certificates at once.
    pub(super) fn new(main: &AcmeRenewal) -> Self {
        let names = main.config.domains.iter().filter(|_| main.config.domains.len() > 1);
        let domains = names.map(|name| (name.clone(), renewal_for(name, main))).collect();
        let mut hosts = Self { domains, ..Self::default() };
        hosts.update_names(main);
        hosts
    }

    /// Orders the certificates that are missing or due, also that of `main`, and reports the problems of all names.
    pub(super) async fn renew_if_due(&mut self, main: &mut AcmeRenewal) {
        // Before the names are read, so that the name of each request is among them.
        let requested = main.certificates.take_requests();
        self.update_names(main);
        for renewal in self.domains.values_mut().chain(self.hosts.values_mut()).chain([&mut *main]) {
            for is_insisted in renewal.config.domains.iter().filter_map(|name| requested.get(name)) {
                renewal.is_requested = true;
                renewal.is_insisted |= is_insisted;
            }
        }
        self.renew_domains(main).await;
        for (name, renewal) in look_up_all(&mut self.hosts).await {
            // An earlier order can have taken minutes.
            if main.certificates.has_host(name) {
                renewal.is_covered |= main.certificates.covering_wildcard(name).is_some();
                renewal.renew_if_due().await;
                main.certificates.report(name, renewal.problem());
            }
        }
        main.certificates.complete_requests();
    }

    /// Orders one certificate for the gateway's names. An order fails as a whole, so after a failure, or while a name is known
    /// to fail, each name that needs a certificate gets its own.
    async fn renew_domains(&mut self, main: &mut AcmeRenewal) {
        main.read_certificate().await;
        if self.domains.is_empty() {
            main.look_up().await;
        } else if main.needs_certificate() {
            look_up_all(&mut self.domains).await;
        }
        let is_blocked = main.needs_certificate() && self.domains.values().any(AcmeRenewal::has_own_problem);
        if !is_blocked {
            main.renew_if_due().await;
        }
        if self.domains.is_empty()
            || !main.needs_certificate()
            || !(is_blocked || main.backoff.has_failed_order())
        {
            for name in &main.config.domains {
                let is_affected = self.domains.get(name).is_none_or(AcmeRenewal::needs_certificate);
                main.certificates.report(name, main.problem().filter(|_| is_affected));
            }
            return;
        }
        for (name, renewal) in by_urgency(&mut self.domains) {
            renewal.backoff.count_orders_of(&main.backoff);
            renewal.renew_if_due().await;
            main.certificates.report(name, renewal.problem());
        }
    }

    /// Adds and removes renewals. The files of a removed name stay, so that adding it again needs no order.
    pub(super) fn update_names(&mut self, main: &AcmeRenewal) {
        let mut names = main.certificates.host_names();
        names.retain(|name| !main.config.domains.contains(name) && !main.certificates.is_excluded(name));
        for name in self.hosts.keys().chain(&self.private).filter(|name| !names.contains(*name)) {
            main.certificates.report(name, None);
        }
        self.hosts.retain(|name, _| names.contains(name));
        let (private, public): (BTreeSet<_>, BTreeSet<_>) =
            names.into_iter().partition(|name| is_private_name(name));
        for name in &private {
            let error = "private names are not sent to the authority".to_owned();
            main.certificates.report(name, Some(Problem { error, retry_at: None }));
        }
        self.private = private;
        for name in public {
            let is_covered = main.certificates.covering_wildcard(&name).is_some();
            self.hosts.entry(name).or_insert_with_key(|name| renewal_for(name, main)).is_covered = is_covered;
        }
        let renewals = self.domains.iter().chain(&self.hosts);
        main.store
            .set_hosts(renewals.map(|(name, renewal)| (name.clone(), Arc::clone(&renewal.store))).collect());
    }
}

/// Returns the renewals in the order of their turns. Neither new names nor one that keeps failing must use up the limits of
/// the account before a certificate in use is renewed.
fn by_urgency(renewals: &mut BTreeMap<String, AcmeRenewal>) -> Vec<(&String, &mut AcmeRenewal)> {
    let mut sorted: Vec<_> = renewals.iter_mut().collect();
    sorted.sort_by_key(|(_, renewal)| {
        (renewal.current.is_none(), !renewal.is_requested, renewal.backoff.failures)
    });
    sorted
}

/// Looks up the names that need a certificate, and returns all renewals in the order of their turns.
async fn look_up_all(renewals: &mut BTreeMap<String, AcmeRenewal>) -> Vec<(&String, &mut AcmeRenewal)> {
    let mut sorted = by_urgency(renewals);
    for batch in sorted.chunks_mut(MAX_LOOKUPS) {
        let lookups: Vec<_> = batch.iter_mut().map(|(_, renewal)| renewal.look_up()).collect();
        join_all(lookups).await;
    }
    sorted
}

/// Creates the renewal for one name, with the authority and the settings of the gateway's own certificate.
fn renewal_for(name: &str, main: &AcmeRenewal) -> AcmeRenewal {
    let mut config = main.config.clone();
    config.domains = vec![name.to_owned()];
    let mut renewal = AcmeRenewal {
        cache: main.cache.for_names(&config),
        backoff: Backoff::none(config.request()),
        shared: SharedCertificate::new(&main.challenges.sharing, &config),
        config,
        provider: Arc::clone(&main.provider),
        store: Arc::default(),
        certificates: main.certificates.clone(),
        challenges: main.challenges(),
        account_backoff: Arc::clone(&main.account_backoff),
        stored: Arc::clone(&main.stored),
        current: None,
        last_read: None,
        lookups: Lookups::default(),
        is_requested: false,
        is_insisted: false,
        is_covered: false,
        hosts: HostCertificates::default(),
    };
    renewal.load_cached_certificate();
    renewal
}
