//! Checks for missing, conflicting and invalid settings.

mod alone;
mod clients;
mod files;
mod price;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;

pub use self::alone::check_alone;
pub use self::clients::UnservedJob;
pub use self::files::{check_new_files, check_new_host_files};
use super::{ChainChoice, Config, FetchChoice, IpfsMode, PeerAccess, SETTINGS, SwitchChoice, Toggle, Zone};
use crate::repo::SystemGroup;
use crate::zone_policy::access;
use crate::{Feature, Mark, Origin, SettingInfo};

/// An error for invalid or conflicting settings, or for a configured file that cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ConfigCheckError {
    /// A setting requires another one.
    #[error("{key} requires {needs}")]
    Needs {
        /// The setting.
        key: &'static str,
        /// The missing setting.
        needs: &'static str,
    },
    /// Two listeners have the same address.
    #[error("{key} and {other} use the same address, {address}")]
    SameAddress {
        /// The first listener.
        key: &'static str,
        /// The second listener.
        other: &'static str,
        /// The address of both.
        address: SocketAddr,
    },
    /// Two settings are mutually exclusive.
    #[error("{key} and {other} cannot be used together")]
    Excludes {
        /// The first setting.
        key: &'static str,
        /// The second setting.
        other: &'static str,
    },
    /// A configured file cannot be read.
    #[error("{key}: {}", path.display())]
    Unreadable {
        /// The setting.
        key: &'static str,
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// A value is invalid.
    #[error("{key}: {why}")]
    Wrong {
        /// The setting.
        key: &'static str,
        /// The reason.
        why: String,
    },
}

impl Config {
    /// The consequence of [`Self::has_unpayable_price`].
    pub const UNPAYABLE_PRICE: &str = "no other node can get this node's content: its price is in the play money of a ledger that only this node uses";
    /// The next step for [`Self::UNPAYABLE_PRICE`].
    pub const UNPAYABLE_PRICE_STEP: &str =
        "set chain to the URL of a Filecoin node, or share the ledger with chain_listen, or set price to 0";

    /// Checks that the settings are consistent and that the configured files can be read. Logs a warning for each
    /// setting that has no effect or may be read differently than it was meant.
    ///
    /// # Errors
    /// The first problem found.
    pub fn check_consistency(&self) -> Result<(), ConfigCheckError> {
        for warning in
            self.warnings.iter().cloned().chain(self.idle_settings().into_iter().map(|(_, warning)| warning))
        {
            tracing::warn!("{warning}");
        }
        if self.has_unpayable_price() {
            tracing::warn!("{}; {}", Self::UNPAYABLE_PRICE, Self::UNPAYABLE_PRICE_STEP);
        }
        self.check_requirements()?;
        self.check_conflicts()?;
        self.check_peer_access()?;
        self.check_price()?;
        self.check_names()?;
        self.check_ipfs()?;
        self.check_acme()?;
        self.check_local_apis()?;
        self.check_files()
    }

    /// Returns a setting that lacks another one that it requires, and what it lacks.
    pub fn missing_requirement(&self) -> Option<(&'static str, &'static str)> {
        let checks = [Self::check_requirements, Self::check_price, Self::check_external_account];
        checks.iter().find_map(|check| match check(self) {
            Err(ConfigCheckError::Needs { key, needs }) => Some((key, needs)),
            Ok(()) | Err(_) => None,
        })
    }

    /// Returns whether content has a price on an embedded ledger that no other node can use.
    pub fn has_unpayable_price(&self) -> bool {
        !self.price.is_free() && self.chain == ChainChoice::Local && self.chain_listen.is_none()
    }

    /// Returns the key and a warning for each setting that differs from its default, but belongs to a feature that is off
    /// or can never work.
    pub(super) fn idle_settings(&self) -> Vec<(&'static str, String)> {
        let defaults = Self::default();
        let warning = |row: &SettingInfo| {
            let key = row.key;
            let lacks =
                |mark: &Mark| if let Mark::For(feature) = mark { self.lacks_for(*feature) } else { None };
            let needs =
                row.marks().iter().find_map(lacks).filter(|_| !self.has_same_value(&defaults, key))?;
            Some((key, format!("{key} ({}) has no effect without {needs}", self.origin(key))))
        };
        let unusable = self.check_acme_directory().err().map(|error| ("acme_directory", error.to_string()));
        // Only a running node knows the logins of the cluster.
        let unserved = self.jobs_without_clients_given(|_| true).into_iter();
        let unserved =
            unserved.map(|job| (UnservedJob::CHECK, format!("{job} has no clients: {}", job.next_step())));
        SETTINGS.iter().filter_map(warning).chain(unusable).chain(unserved).collect()
    }

    /// Returns what would switch a feature on, if it is off.
    fn lacks_for(&self, feature: Feature) -> Option<&'static str> {
        let has_gateway = self.gateway_listen.is_some();
        let is_published =
            |zone: &Zone| self.zone_policy.get(&zone.label()).is_some_and(|policy| policy.cluster);
        let (is_on, needs) = match feature {
            Feature::Ipfs => (self.ipfs != IpfsMode::Off, "ipfs fetch or share"),
            Feature::Http => (has_gateway, "gateway_listen"),
            Feature::HttpOrSharing => (has_gateway || self.ipfs == IpfsMode::Share, "gateway_listen"),
            Feature::HttpForCids => (has_gateway || self.serves_only_hosts(), "gateway_listen"),
            Feature::HttpForZones => (has_gateway || self.zones.iter().all(is_published), "gateway_listen"),
            Feature::AccessLog => (self.access_log.is_some(), "access_log"),
            Feature::Acme => (self.orders_certificates(), "domains or acme on"),
            Feature::Chain => (self.chain != ChainChoice::Local, "a URL in chain"),
            Feature::RateLimit => {
                (self.up_limit.is_some() || self.down_limit.is_some(), "up_limit or down_limit")
            }
            Feature::RateUrl => (self.price_rate_url.is_some(), "price_rate_url"),
        };
        (!is_on).then_some(needs)
    }

    /// Checks that all settings are set on which others depend.
    fn check_requirements(&self) -> Result<(), ConfigCheckError> {
        let gateway = self.gateway_listen.is_some();
        let has_own_certificate = !self.domains.is_empty() || self.tls_cert_file.is_some();
        let fetches = self.gateway_fetch != FetchChoice::Off;
        let needs_upstream = self.gateway_fetch == FetchChoice::Upstream;
        // A node whose stored settings lack them starts, so that its other jobs go on.
        let has_clients = !self.gateway_fetch_for.is_empty() || self.origin("gateway_fetch") != Origin::Flag;
        let pays = self.gateway_fetch == FetchChoice::Paid;
        let rows = [
            (
                self.identity_ordinal.is_some(),
                "identity_ordinal",
                self.identity_seed_file.is_some(),
                "identity_seed_file",
            ),
            (
                self.shared_cache == SwitchChoice::On,
                "shared_cache on",
                self.identity_seed_file.is_some(),
                "identity_seed_file",
            ),
            (self.upload_token_file.is_some(), "upload_token_file", gateway, "gateway_listen"),
            (!self.domains.is_empty(), "domains", gateway, "gateway_listen"),
            (
                self.tls_cert_file.is_some(),
                "tls_cert_file",
                gateway || self.interledger_listen.is_some(),
                "gateway_listen or interledger_listen",
            ),
            (
                self.interledger_listen.is_some_and(|address| !address.ip().is_loopback()),
                "interledger_listen outside of loopback",
                has_own_certificate,
                "domains or tls_cert_file",
            ),
            (self.access_log.is_some(), "access_log", gateway, "gateway_listen"),
            (self.registry_listen.is_some(), "registry_listen", gateway, "gateway_listen"),
            (
                self.gateway_deny_file.is_some(),
                "gateway_deny_file",
                gateway || self.ipfs == IpfsMode::Share,
                "gateway_listen",
            ),
            (self.gateway_allow_file.is_some(), "gateway_allow_file", gateway, "gateway_listen"),
            (fetches, "gateway_fetch", gateway, "gateway_listen"),
            (needs_upstream, "gateway_fetch upstream", !self.upstream.is_empty(), "upstream"),
            // Any website that the operator visits can send requests to the gateway through the operator's browser.
            (pays, "gateway_fetch paid", self.max_spend_per_day.is_some(), "max_spend_per_day"),
            (fetches, "gateway_fetch", has_clients, "gateway_fetch_for"),
            (self.update_url.is_some(), "update_url", !self.update_key.is_empty(), "update_key"),
            (
                self.rpc_browser_listen.is_some(),
                "rpc_browser_listen",
                !self.rpc_origins.is_empty(),
                "rpc_origins",
            ),
            (
                !self.rpc_origins.is_empty(),
                "rpc_origins",
                self.rpc_browser_listen.is_some(),
                "rpc_browser_listen",
            ),
        ];
        check_needs(&rows)?;
        self.check_tls_requirements()
    }

    /// Checks the same for the settings of HTTPS.
    fn check_tls_requirements(&self) -> Result<(), ConfigCheckError> {
        let orders = self.orders_certificates();
        let tls = orders || self.tls_cert_file.is_some();
        // Variables and the file name the authority, also before `serve` turns the orders on, and for its check at home.
        let is_allowed = |key| orders || self.origin(key) != Origin::Flag;
        let is_saved_on = self.acme == Toggle::On && self.origin("acme") != Origin::Environment;
        check_needs(&[
            (is_saved_on, "acme on", self.gateway_listen.is_some(), "gateway_listen"),
            (self.tls_cert_file.is_some(), "tls_cert_file", self.tls_key_file.is_some(), "tls_key_file"),
            (self.tls_key_file.is_some(), "tls_key_file", self.tls_cert_file.is_some(), "tls_cert_file"),
            (self.tls_listen.is_some(), "tls_listen", tls, "domains, acme on or tls_cert_file"),
            (self.https_redirect.is_some(), "https_redirect", tls, "domains, acme on or tls_cert_file"),
            (self.acme_contact.is_some(), "acme_contact", is_allowed("acme_contact"), "domains or acme on"),
            (
                self.acme_roots_file.is_some(),
                "acme_roots_file",
                is_allowed("acme_roots_file"),
                "domains or acme on",
            ),
        ])
    }

    /// Checks that no mutually exclusive settings are used together and that all listeners have different addresses.
    fn check_conflicts(&self) -> Result<(), ConfigCheckError> {
        if self.orders_certificates() && self.tls_cert_file.is_some() {
            let key = if self.domains.is_empty() { "acme" } else { "domains" };
            return Err(ConfigCheckError::Excludes { key, other: "tls_cert_file" });
        }
        if self.chain != ChainChoice::Local && self.chain_listen.is_some() {
            return Err(ConfigCheckError::Needs { key: "chain_listen", needs: "chain local" });
        }
        // Port 0 is no conflict, because the system assigns different ports.
        let mut used: Vec<(&str, SocketAddr)> = Vec::new();
        for (key, address) in self.addresses().into_iter().filter(|(_, address)| address.port() != 0) {
            if let Some((other, _)) = used.iter().find(|(_, other)| *other == address) {
                return Err(ConfigCheckError::SameAddress { key: other, other: key, address });
            }
            used.push((key, address));
        }
        Ok(())
    }

    /// Checks that no setting gives other peers what `peer_access` keeps from them.
    fn check_peer_access(&self) -> Result<(), ConfigCheckError> {
        let for_all =
            [(self.ipfs == IpfsMode::Share, "ipfs share"), (!self.index_publish.is_empty(), "index_publish")];
        match for_all.into_iter().find(|(is_set, _)| *is_set && self.peer_access == PeerAccess::Members) {
            Some((_, other)) => Err(ConfigCheckError::Excludes { key: "peer_access members", other }),
            None => Ok(()),
        }
    }

    /// Checks that each entry point to the IPFS network names its peer.
    fn check_ipfs(&self) -> Result<(), ConfigCheckError> {
        let has_id = |address: &&multiaddr::Multiaddr| {
            matches!(address.iter().last(), Some(multiaddr::Protocol::P2p(_)))
        };
        self.ipfs_bootstrap.iter().find(|address| !has_id(address)).map_or(Ok(()), |address| {
            let why =
                format!("{address} does not end in /p2p/PEER; `ipfs id` shows the addresses of a Kubo node");
            Err(ConfigCheckError::Wrong { key: "ipfs_bootstrap", why })
        })
    }

    /// Checks that an external account is complete, and warns if the nodes of a cluster would each order a certificate.
    fn check_acme(&self) -> Result<(), ConfigCheckError> {
        let is_alone = self.identity_seed_file.is_some() && self.shared_cache == crate::SwitchChoice::Off;
        if is_alone && self.orders_certificates() && self.acme_storage.is_none() {
            tracing::warn!(
                "if other nodes of this cluster have the same domains, none may get a certificate: give them one folder as acme_storage"
            );
        }
        for name in &self.acme_exclude {
            if self.domains.iter().any(|domain| domain.eq_ignore_ascii_case(name)) {
                tracing::warn!("acme_exclude has no effect on {name}: remove it from domains");
            } else if !is_name_pattern(name) {
                tracing::warn!(
                    "acme_exclude has no effect on {name:?}: write it like www.example.org or *.example.org"
                );
            }
        }
        self.check_external_account()
    }

    /// Checks that the ID of an external account comes with its key.
    fn check_external_account(&self) -> Result<(), ConfigCheckError> {
        match (&self.acme_eab_id, &self.acme_eab_key_file) {
            (Some(_), None) => {
                Err(ConfigCheckError::Needs { key: "acme_eab_id", needs: "acme_eab_key_file" })
            }
            (None, Some(_)) => {
                Err(ConfigCheckError::Needs { key: "acme_eab_key_file", needs: "acme_eab_id" })
            }
            (Some(_), Some(_)) | (None, None) => Ok(()),
        }
    }

    /// Checks the syntax of host names and origins.
    fn check_names(&self) -> Result<(), ConfigCheckError> {
        let default_host: Vec<String> = self.default_host.iter().cloned().collect();
        let https_only: Vec<String> = self.https_only.iter().filter(|name| *name != "*").cloned().collect();
        let lists = [
            ("https_only", &https_only),
            ("gateway_hosts", &self.gateway_hosts),
            ("default_host", &default_host),
            ("dashboard_hosts", &self.dashboard_hosts),
            ("domains", &self.domains),
        ];
        for (key, names) in lists {
            let is_address = |name: &str| key == "domains" && name.parse::<std::net::IpAddr>().is_ok();
            if let Some(name) = names.iter().find(|name| !is_host_name(name) && !is_address(name)) {
                let why = match key == "domains" && name.starts_with("*.") {
                    true => format!(
                        "no automatic certificate for the wildcard {name:?}: use `pop certificate add`, or certificate files (tls_cert_file, tls_key_file)"
                    ),
                    false => format!("invalid host name {name:?}: write it without scheme and port"),
                };
                return Err(ConfigCheckError::Wrong { key, why });
            }
        }
        self.check_hosts()?;
        if let Some(origin) = self.rpc_origins.iter().find(|origin| !is_origin(origin)) {
            let why = format!("invalid origin {origin:?}: write it like https://console.example.org");
            return Err(ConfigCheckError::Wrong { key: "rpc_origins", why });
        }
        Ok(())
    }

    /// Checks the routes, aliases and access entries of hosts against each other, whatever the other settings are.
    ///
    /// # Errors
    /// The first problem found.
    pub fn check_hosts(&self) -> Result<(), ConfigCheckError> {
        let wrong = |key: &'static str| move |why: String| ConfigCheckError::Wrong { key, why };
        check_distinct(&self.zones).map_err(wrong("zones"))?;
        let is_replaced = matches!(self.origin("zones"), Origin::Flag | Origin::Environment)
            && self.origin("zone_policy") == Origin::File;
        let cause = if is_replaced {
            "; --zones or POP_ZONES replaces the zones of the file, but not their options"
        } else {
            ""
        };
        self.zone_policy.check_zones(&self.zones).map_err(|why| why + cause).map_err(wrong("zone_policy"))?;
        access::check_zones(&self.zones, &self.zone_policy, &self.host_entries()).map_err(wrong("access"))?;
        self.check_site_aliases().map_err(wrong("aliases"))
    }

    /// Checks that the control API, that for settlement engines and the dashboard are reachable only from this machine,
    /// and that the group exists.
    fn check_local_apis(&self) -> Result<(), ConfigCheckError> {
        let listeners =
            [("rpc_listen", self.rpc_listen, 41506), ("settlement_listen", self.settlement_listen, 7771)];
        for (key, address, port) in listeners {
            if let Some(address) = address.filter(|address| !address.ip().is_loopback()) {
                let why = format!("{address} is not a loopback address, like 127.0.0.1:{port}");
                return Err(ConfigCheckError::Wrong { key, why });
            }
        }
        if let Some(address) = self.dashboard_listen.filter(|address| !address.ip().is_loopback())
            && self.dashboard_hosts.is_empty()
        {
            let why = format!(
                "{address} is not a loopback address, like 127.0.0.1:41507; behind a proxy with HTTPS, also set dashboard_hosts"
            );
            return Err(ConfigCheckError::Wrong { key: "dashboard_listen", why });
        }
        match self.rpc_group.as_deref().map(SystemGroup::find) {
            Some(Err(error)) => Err(ConfigCheckError::Wrong { key: "rpc_group", why: error.to_string() }),
            Some(Ok(_)) | None => Ok(()),
        }
    }
}

/// Checks that no two zones have the same label, or the same host and path.
fn check_distinct(zones: &[Zone]) -> Result<(), String> {
    let mut labels = HashMap::new();
    let mut places = HashMap::new();
    for (index, zone) in zones.iter().enumerate() {
        let same_label = labels.insert(zone.label(), index);
        let same_place = places.insert((zone.host(), zone.path()), index);
        if let Some(first) = same_label.into_iter().chain(same_place).min() {
            let other = &zones[first];
            return Err(format!("{other} and {zone} have the same name or serve the same path: remove one"));
        }
    }
    Ok(())
}

/// Returns whether a string is a name, or a name after `*.`.
fn is_name_pattern(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    name.strip_prefix("*.").unwrap_or(name).bytes().all(is_plain)
}

/// Returns whether a string is a valid host name.
fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    name.len() <= 253 && name.split('.').all(is_label)
}

/// Returns whether a string has the form in which browsers send origins: scheme and host in lower case, and an
/// optional port.
fn is_origin(origin: &str) -> bool {
    let rest = origin.split_once("://").filter(|(scheme, _)| {
        scheme.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "+-.".contains(c))
    });
    rest.is_some_and(|(scheme, host)| {
        !scheme.is_empty()
            && !host.is_empty()
            && host.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.:[]_".contains(c))
    })
}

/// Fails for the first row whose setting is set without what it needs. Each of the two names follows its condition.
fn check_needs(rows: &[(bool, &'static str, bool, &'static str)]) -> Result<(), ConfigCheckError> {
    match rows.iter().find(|(is_set, _, has, _)| *is_set && !*has) {
        Some(&(_, key, _, needs)) => Err(ConfigCheckError::Needs { key, needs }),
        None => Ok(()),
    }
}
