//! Certificates for the names of sites and zones, which come and go while the gateway runs.
//!
//! Each name has a certificate and a backoff of its own, so a name that cannot be validated does not affect the others.
//! They share the account and the challenges, so orders run one after the other.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::config::certifiable_names;
use super::{AcmeRenewal, Backoff};
use crate::hosts::HostNames;

/// The endings of names that exist only in a private network. They are not revealed to the authority.
const PRIVATE_ENDINGS: [&str; 4] = [".localhost", ".local", ".internal", ".home.arpa"];

/// The renewals for the current names of sites and zones.
pub(super) struct HostCertificates {
    names: HostNames,
    renewals: BTreeMap<String, AcmeRenewal>,
}

impl HostCertificates {
    /// Starts to follow the names. Handshakes use their cached certificates at once.
    pub(super) fn new(names: HostNames, main: &AcmeRenewal) -> Self {
        let mut hosts = Self { names, renewals: BTreeMap::new() };
        hosts.update_names(main);
        hosts
    }

    /// Orders the certificates that are missing or due.
    pub(super) async fn renew_if_due(&mut self, main: &AcmeRenewal) {
        self.update_names(main);
        for (name, renewal) in &mut self.renewals {
            // An earlier order can have taken minutes.
            let exists = self.names.borrow().contains(name);
            if exists {
                renewal.renew_if_due().await;
            }
        }
    }

    /// Adds and removes renewals. The files of a removed name stay, so that adding it again needs no order.
    fn update_names(&mut self, main: &AcmeRenewal) {
        let names = self.names.borrow().clone();
        self.renewals.retain(|name, _| names.contains(name));
        for name in names.into_iter().filter(|name| is_public(name) && !main.config.domains.contains(name)) {
            self.renewals.entry(name).or_insert_with_key(|name| renewal_for(name, main));
        }
        let stores = self.renewals.iter().map(|(name, renewal)| (name.clone(), Arc::clone(&renewal.store)));
        main.store.set_hosts(stores.collect());
    }
}

/// Returns whether an authority may be asked to certify a name.
fn is_public(name: &str) -> bool {
    name.contains('.')
        && !PRIVATE_ENDINGS.iter().any(|ending| name.ends_with(ending))
        && certifiable_names(&[name.to_owned()]).is_ok()
}

/// Creates the renewal for one name, with the authority and the settings of the gateway's own certificate.
fn renewal_for(name: &str, main: &AcmeRenewal) -> AcmeRenewal {
    let mut config = main.config.clone();
    config.domains = vec![name.to_owned()];
    let mut renewal = AcmeRenewal {
        cache: main.cache.for_names(&config),
        backoff: Backoff::none(config.request()),
        config,
        provider: Arc::clone(&main.provider),
        store: Arc::default(),
        challenges: main.challenges(),
        current: None,
        last_read: None,
        hosts: None,
    };
    renewal.load_cached_certificate();
    renewal
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_names_are_not_sent_to_the_authority() {
        assert!(is_public("www.example"));
        for name in [
            "debian",
            "a.localhost",
            "nas.local",
            "a.svc.cluster.local",
            "a.internal",
            "a.home.arpa",
            "*.example",
        ] {
            assert!(!is_public(name), "{name}");
        }
    }
}
