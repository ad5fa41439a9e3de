//! The settings of the network layer that follow from `peer_access`.

use pop_config::{Config, PeerAccess, SwitchChoice};
use pop_net::{FeatureMode, PeerSettings};

use crate::dns_discovery::split_bootstrap;

/// Returns the settings of the network layer that can change while the node runs.
pub(super) fn peer_settings(config: &Config) -> PeerSettings {
    derive(config, std::env::var_os("KUBERNETES_SERVICE_HOST").is_some())
}

/// Converts a setting to the type of the network layer.
pub(super) const fn network_mode(choice: SwitchChoice) -> FeatureMode {
    match choice {
        SwitchChoice::Auto => FeatureMode::Auto,
        SwitchChoice::On => FeatureMode::On,
        SwitchChoice::Off => FeatureMode::Off,
    }
}

/// Returns [`peer_settings`] for a node that may be a pod of Kubernetes.
fn derive(config: &Config, is_pod: bool) -> PeerSettings {
    let is_open = config.peer_access == PeerAccess::All;
    let mode = |choice, has_auto: bool| {
        if choice == SwitchChoice::Auto && !has_auto { FeatureMode::Off } else { network_mode(choice) }
    };
    // Relayed bytes are neither limited nor counted.
    let is_limited = config.up_limit.is_some() || config.down_limit.is_some() || config.monthly_cap.is_some();
    // Nodes with the same seed look for each other, but pods do so by DNS.
    let has_neighbours = (is_open || config.identity_seed_file.is_some()) && !is_pod;
    PeerSettings {
        bootstrap: split_bootstrap(&config.bootstrap).1,
        allow: config.allow_peer.clone(),
        block: config.block_peer.clone(),
        relay: mode(config.relay, is_open && !is_limited),
        is_open,
        upnp: mode(config.upnp, is_open),
        mdns: mode(config.mdns, has_neighbours),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use FeatureMode::{Auto, Off, On};

    use super::*;

    #[test]
    fn only_an_open_node_relays_opens_ports_and_searches_by_itself() {
        for (flags, is_pod, expected) in [
            ("", false, [Off, Off, Off]),
            ("peer_access=members", false, [Off, Off, Off]),
            ("identity_seed_file=seed", false, [Off, Off, Auto]),
            ("relay=on upnp=on mdns=on", true, [On, On, On]),
            ("peer_access=members relay=on", false, [On, Off, Off]),
            ("peer_access=all", false, [Auto, Auto, Auto]),
            ("peer_access=all", true, [Auto, Auto, Off]),
            ("peer_access=all peer_share=50%", false, [Auto, Auto, Auto]),
            ("peer_access=all up_limit=1MiB/s", false, [Off, Auto, Auto]),
            ("peer_access=all down_limit=1MiB/s", false, [Off, Auto, Auto]),
            ("peer_access=all monthly_cap=1TB", false, [Off, Auto, Auto]),
            ("peer_access=all monthly_cap=1TB relay=on", false, [On, Auto, Auto]),
        ] {
            let pairs = flags.split_whitespace().map(|flag| flag.split_once('=').unwrap());
            let pairs: Vec<_> = pairs.map(|(key, value)| (key, value.to_owned())).collect();
            let settings = derive(&Config::load(Path::new("/nowhere"), &pairs).unwrap(), is_pod);
            assert_eq!([settings.relay, settings.upnp, settings.mdns], expected, "{flags}");
            assert_eq!(settings.is_open, flags.contains("=all"), "{flags}");
        }
    }
}
