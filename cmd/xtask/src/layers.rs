//! The layers of the workspace's crates, and the check that all dependencies follow them.
//!
//! ARCHITECTURE.md lists the same layers.

use crate::finding::Finding;

/// A crate of the workspace, its layer, and the other workspace crates that it may use.
struct Crate {
    name: &'static str,
    layer: u8,
    may_use: &'static [&'static str],
}

/// The lowest layer that may read clocks and start tasks.
pub(crate) const TASK_LAYER: u8 = 5;

/// Stands for all crates of lower layers.
const ANY_LOWER: &str = "any crate of a lower layer";

/// The crates of the workspace. A crate can use only crates in lower layers, and only those in its row.
const CRATES: &[Crate] = &[
    Crate { name: "pop-units", layer: 0, may_use: &[] },
    // Only for tests and drivers. It is in the lowest layer, so that the tests of every crate can use it.
    Crate { name: "pop-testkit", layer: 0, may_use: &[] },
    Crate { name: "pop-http-client", layer: 0, may_use: &[] },
    Crate { name: "pop-platform", layer: 0, may_use: &[] },
    Crate { name: "pop-text", layer: 0, may_use: &[] },
    Crate { name: "pop-http-server", layer: 1, may_use: &["pop-platform", "pop-text"] },
    Crate { name: "pop-limiter", layer: 1, may_use: &["pop-units"] },
    Crate { name: "pop-dag", layer: 1, may_use: &["pop-platform", "pop-text", "pop-units"] },
    Crate { name: "pop-evict", layer: 1, may_use: &["pop-units"] },
    Crate { name: "pop-keys", layer: 1, may_use: &["pop-platform", "pop-units"] },
    Crate { name: "pop-rpc", layer: 1, may_use: &["pop-units"] },
    Crate { name: "pop-ilp", layer: 1, may_use: &[] },
    Crate { name: "pop-store", layer: 2, may_use: &["pop-platform", "pop-units", "pop-dag", "pop-evict"] },
    Crate { name: "pop-ledger", layer: 2, may_use: &["pop-units"] },
    // An exception, as both crates are in the same layer: every voucher is recorded in the ledger.
    Crate { name: "pop-payments", layer: 2, may_use: &["pop-units", "pop-keys", "pop-ledger"] },
    Crate {
        name: "pop-chain",
        layer: 3,
        may_use: &["pop-http-server", "pop-http-client", "pop-units", "pop-keys", "pop-payments"],
    },
    Crate {
        name: "pop-connector",
        layer: 3,
        may_use: &["pop-units", "pop-limiter", "pop-ilp", "pop-ledger"],
    },
    Crate { name: "pop-wire", layer: 3, may_use: &["pop-units", "pop-dag", "pop-keys", "pop-payments"] },
    Crate {
        name: "pop-exchange",
        layer: 4,
        may_use: &["pop-units", "pop-dag", "pop-keys", "pop-store", "pop-ledger", "pop-payments", "pop-wire"],
    },
    // An exception, as both crates are in the same layer: it runs the state machines, and reads no clock either.
    Crate { name: "pop-sim", layer: 4, may_use: &["pop-units", "pop-dag", "pop-wire", "pop-exchange"] },
    Crate {
        name: "pop-wallet",
        layer: 4,
        may_use: &["pop-units", "pop-keys", "pop-ledger", "pop-payments", "pop-chain", "pop-store"],
    },
    Crate {
        name: "pop-net",
        layer: 5,
        may_use: &["pop-http-client", "pop-platform", "pop-units", "pop-limiter"],
    },
    Crate {
        name: "pop-upstream",
        layer: 5,
        may_use: &["pop-http-client", "pop-units", "pop-limiter", "pop-dag"],
    },
    // An exception, as both crates are in the same layer: it finds missing blocks with the traversal of `pop-upstream`.
    Crate {
        name: "pop-backing-store",
        layer: 5,
        may_use: &["pop-text", "pop-units", "pop-limiter", "pop-dag", "pop-upstream"],
    },
    Crate {
        name: "pop-links",
        layer: 5,
        may_use: &[
            "pop-http-server",
            "pop-http-client",
            "pop-units",
            "pop-limiter",
            "pop-ilp",
            "pop-ledger",
            "pop-connector",
        ],
    },
    Crate {
        name: "pop-postgres",
        layer: 5,
        may_use: &["pop-http-client", "pop-text", "pop-units", "pop-ledger"],
    },
    Crate { name: "pop-dns", layer: 5, may_use: &["pop-http-server", "pop-limiter", "pop-text"] },
    Crate { name: "pop-influx", layer: 5, may_use: &["pop-http-client"] },
    Crate {
        name: "pop-settlement",
        layer: 5,
        may_use: &[
            "pop-http-server",
            "pop-http-client",
            "pop-units",
            "pop-limiter",
            "pop-keys",
            "pop-ilp",
            "pop-ledger",
            "pop-payments",
            "pop-connector",
            "pop-wallet",
        ],
    },
    Crate { name: "pop-update", layer: 5, may_use: &["pop-http-client"] },
    Crate { name: "pop-task", layer: 5, may_use: &["pop-text"] },
    // The parts of the daemon.
    // An exception, as both crates are in the same layer: the rules of zones have the patterns of `_redirects`.
    Crate { name: "pop-config", layer: 6, may_use: &[ANY_LOWER, "pop-serving"] },
    Crate { name: "pop-api-error", layer: 6, may_use: &[ANY_LOWER] },
    Crate { name: "pop-records", layer: 6, may_use: &[ANY_LOWER] },
    Crate {
        name: "pop-serving",
        layer: 6,
        may_use: &["pop-text", "pop-units", "pop-dag", "pop-dns", "pop-rpc", "pop-task"],
    },
    Crate { name: "pop-content", layer: 7, may_use: &[ANY_LOWER] },
    Crate { name: "pop-money", layer: 7, may_use: &[ANY_LOWER] },
    Crate { name: "pop-interledger", layer: 7, may_use: &[ANY_LOWER] },
    Crate { name: "pop-rpc-server", layer: 7, may_use: &[ANY_LOWER] },
    Crate {
        name: "pop-dashboard",
        layer: 7,
        may_use: &["pop-http-server", "pop-units", "pop-rpc", "pop-task", "pop-config"],
    },
    Crate { name: "pop-retrieval", layer: 8, may_use: &[ANY_LOWER] },
    Crate { name: "pop-names", layer: 8, may_use: &[ANY_LOWER] },
    Crate { name: "pop-backup", layer: 9, may_use: &[ANY_LOWER] },
    Crate { name: "pop-trade", layer: 9, may_use: &[ANY_LOWER] },
    Crate { name: "pop-bitswap", layer: 10, may_use: &[ANY_LOWER] },
    Crate { name: "pop-dht", layer: 10, may_use: &[ANY_LOWER] },
    // The gateway lies above the engine, so that an edit in it rebuilds only the crates after it.
    Crate {
        name: "pop-gateway",
        layer: 10,
        may_use: &[
            "pop-http-server",
            "pop-http-client",
            "pop-text",
            "pop-units",
            "pop-limiter",
            "pop-platform",
            "pop-dag",
            "pop-rpc",
            "pop-store",
            "pop-serving",
            "pop-task",
        ],
    },
    Crate { name: "pop-zones", layer: 11, may_use: &[ANY_LOWER] },
    Crate { name: "pop-sites", layer: 12, may_use: &[ANY_LOWER] },
    Crate { name: "pop-history", layer: 12, may_use: &[ANY_LOWER] },
    Crate { name: "pop-node", layer: 13, may_use: &[ANY_LOWER] },
    // Tests use the simulated Filecoin node of `pop-chain`, a wallet for Interledger, and `pop-net` for IPFS peers.
    Crate {
        name: "pop",
        layer: 14,
        may_use: &[
            "pop-http-server",
            "pop-platform",
            "pop-text",
            "pop-units",
            "pop-rpc",
            "pop-chain",
            "pop-sim",
            "pop-net",
            "pop-config",
            "pop-serving",
            "pop-node",
            "pop-update",
            "pop-ilp",
            "pop-ledger",
            "pop-connector",
            "pop-links",
            "pop-settlement",
        ],
    },
    Crate {
        name: "pop-drivers",
        layer: 14,
        may_use: &[
            "pop-platform",
            "pop-units",
            "pop-dag",
            "pop-keys",
            "pop-payments",
            "pop-chain",
            "pop-store",
            "pop-evict",
            "pop-exchange",
            "pop-wallet",
            "pop-wire",
            "pop-ilp",
            "pop-ledger",
            "pop-connector",
            "pop-links",
            "pop-net",
            "pop-testkit",
        ],
    },
    Crate { name: "xtask", layer: 14, may_use: &[] },
];

/// Stands for the crates that may read clocks and start tasks.
const TASK_LAYERS: &str = "the crates from layer 5 on";

/// An external crate that only some crates may use, with the reason.
struct RestrictedCrate {
    name: &'static str,
    only: &'static [&'static str],
    reason: &'static str,
}

const RESTRICTED: &[RestrictedCrate] = &[
    RestrictedCrate {
        name: "libp2p",
        only: &["pop-net", "pop-drivers"],
        reason: "one loop owns the swarm, and a driver simulates other peers",
    },
    RestrictedCrate {
        name: "libp2p-identity",
        only: &["pop-wire", "pop-exchange", "pop-sim", "pop-upstream", "pop-names", "pop-node"],
        reason: "they need its types, not network access",
    },
    RestrictedCrate {
        name: "multiaddr",
        only: &["pop-wire", "pop-exchange", "pop-upstream", "pop-config", "pop-trade", "pop-dht", "pop-node"],
        reason: "they need its types, not network access",
    },
    RestrictedCrate {
        name: "sled",
        only: &["pop-store"],
        reason: "other crates store their state through pop-store",
    },
    RestrictedCrate {
        name: "axum",
        only: &["pop-gateway", "pop-settlement"],
        reason: "only the gateway and settlement engines use HTTP servers",
    },
    RestrictedCrate { name: "clap", only: &["pop"], reason: "only the command line has flags" },
    RestrictedCrate {
        name: "anyhow",
        only: &["pop", "pop-drivers", "pop-testkit", "xtask"],
        reason: "libraries have their own error types",
    },
    RestrictedCrate {
        name: "reqwest",
        only: &[
            "pop-http-client",
            "pop-chain",
            "pop-influx",
            "pop-links",
            "pop-settlement",
            "pop-upstream",
            "pop-update",
        ],
        reason: "they contain the clients for the chain, metrics, Interledger, HTTP gateways and indexes, and releases",
    },
    RestrictedCrate {
        name: "object_store",
        only: &["pop-backing-store"],
        reason: "it contains the client for storage providers",
    },
    RestrictedCrate {
        name: "jsonrpsee",
        only: &["pop-rpc", "pop-rpc-server"],
        reason: "they contain the client and the server of the control API",
    },
    RestrictedCrate {
        name: "tokio",
        only: &["pop-http-server", "pop-rpc", "pop-chain", TASK_LAYERS],
        reason: "lower layers are state machines without I/O",
    },
];

/// The kind of a dependency.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DependencyUse {
    Normal,
    /// Only for tests.
    Test,
}

/// The name and the dependencies of a crate, from its manifest.
#[derive(Debug, Clone)]
pub(crate) struct Package {
    pub(crate) name: String,
    /// The path of the manifest, relative to the workspace.
    pub(crate) manifest: String,
    pub(crate) dependencies: Vec<(String, DependencyUse)>,
}

/// Returns the layer of a workspace crate, or `None` for an external crate.
pub(crate) fn layer(name: &str) -> Option<u8> {
    find(name).map(|found| found.layer)
}

/// Returns the entry of a crate in [`CRATES`].
fn find(name: &str) -> Option<&'static Crate> {
    CRATES.iter().find(|found| found.name == name)
}

/// Returns a finding for each dependency that the tables do not allow.
pub(crate) fn check(packages: &[Package]) -> Vec<Finding> {
    packages.iter().flat_map(check_package).collect()
}

/// Checks all dependencies of a crate.
fn check_package(package: &Package) -> Vec<Finding> {
    let Some(user) = find(&package.name) else {
        return vec![Finding::error(
            &package.manifest,
            "layers",
            format!("crate {} is missing in the table of layers", package.name),
            "add it to CRATES in cmd/xtask/src/layers.rs and to the table in ARCHITECTURE.md",
        )];
    };
    package
        .dependencies
        .iter()
        .filter_map(|(used, kind)| check_dependency(package, user, used, *kind))
        .collect()
}

/// Checks one dependency.
fn check_dependency(package: &Package, user: &Crate, used: &str, kind: DependencyUse) -> Option<Finding> {
    if let Some(other) = layer(used) {
        // Tests may also use crates in the same layer, but not in layers that take long to build.
        let allowed = user.may_use.contains(&used)
            || (user.may_use.contains(&ANY_LOWER) && other < user.layer)
            || used == user.name
            || (kind == DependencyUse::Test && other <= user.layer && other < 5);
        return (!allowed).then(|| {
            Finding::error(
                &package.manifest,
                "layers",
                format!("{} (layer {}) uses {used} (layer {other})", user.name, user.layer),
                format!(
                    "it may use {}; move the code, or pass the value through a trait",
                    list(user.may_use)
                ),
            )
        });
    }
    let restricted = RESTRICTED.iter().find(|restricted| restricted.name == used)?;
    let allowed = restricted.only.contains(&user.name)
        || (restricted.only.contains(&TASK_LAYERS) && user.layer >= TASK_LAYER)
        || (kind == DependencyUse::Test && used == "tokio");
    (!allowed).then(|| {
        Finding::error(
            &package.manifest,
            "dependencies",
            format!("{} uses {used}", user.name),
            format!("only {} may use it: {}", list(restricted.only), restricted.reason),
        )
    })
}

/// Joins names for a message.
fn list(names: &[&str]) -> String {
    if names.is_empty() { "no crate of this workspace".to_owned() } else { names.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn package(name: &str, uses: &[(&str, DependencyUse)]) -> Package {
        Package {
            name: name.to_owned(),
            manifest: format!("{name}/Cargo.toml"),
            dependencies: uses.iter().map(|(used, kind)| ((*used).to_owned(), *kind)).collect(),
        }
    }

    fn problems(name: &str, uses: &[(&str, DependencyUse)]) -> Vec<String> {
        check(&[package(name, uses)]).into_iter().map(|finding| finding.problem).collect()
    }

    #[test]
    fn listed_dependencies_pass() {
        let uses = [
            ("pop-keys", DependencyUse::Normal),
            ("pop-ledger", DependencyUse::Normal),
            ("serde", DependencyUse::Normal),
        ];
        assert!(problems("pop-payments", &uses).is_empty());
        assert!(problems("pop-wire", &[("pop-keys", DependencyUse::Normal)]).is_empty());
    }

    #[test]
    fn dependency_on_a_higher_layer_is_found() {
        assert_eq!(problems("pop-units", &[("pop-dag", DependencyUse::Normal)]).len(), 1);
        assert_eq!(problems("pop-dag", &[("pop-node", DependencyUse::Test)]).len(), 1);
    }

    #[test]
    fn exchange_cannot_use_chain() {
        assert_eq!(problems("pop-exchange", &[("pop-chain", DependencyUse::Normal)]).len(), 1);
    }

    #[test]
    fn exchange_cannot_use_rpc_and_wallet_cannot_use_wire() {
        assert_eq!(problems("pop-exchange", &[("pop-rpc", DependencyUse::Normal)]).len(), 1);
        assert_eq!(problems("pop-wallet", &[("pop-wire", DependencyUse::Normal)]).len(), 1);
    }

    #[test]
    fn an_edit_in_the_gateway_can_rebuild_only_six_crates() {
        let mut rebuilt = vec!["pop-gateway"];
        // The table is sorted by layer, so one pass finds the indirect users too.
        for user in CRATES.iter().filter(|user| user.name != "pop-gateway") {
            if rebuilt.iter().any(|used| problems(user.name, &[(used, DependencyUse::Test)]).is_empty()) {
                rebuilt.push(user.name);
            }
        }
        assert_eq!(rebuilt, ["pop-gateway", "pop-zones", "pop-sites", "pop-history", "pop-node", "pop"]);
        assert_eq!(problems("pop", &[("pop-gateway", DependencyUse::Normal)]).len(), 1);
    }

    #[test]
    fn restricted_crates_are_found_in_other_crates() {
        assert!(problems("pop-net", &[("libp2p", DependencyUse::Normal)]).is_empty());
        assert_eq!(problems("pop-exchange", &[("libp2p", DependencyUse::Normal)]).len(), 1);
        assert!(problems("pop-wire", &[("libp2p-identity", DependencyUse::Normal)]).is_empty());
        assert_eq!(problems("pop-node", &[("sled", DependencyUse::Test)]).len(), 1);
        assert_eq!(problems("pop-rpc", &[("clap", DependencyUse::Normal)]).len(), 1);
        assert_eq!(problems("pop-node", &[("axum", DependencyUse::Normal)]).len(), 1);
    }

    #[test]
    fn all_tests_can_use_tokio() {
        assert!(problems("pop-wallet", &[("tokio", DependencyUse::Test)]).is_empty());
        assert_eq!(problems("pop-wallet", &[("tokio", DependencyUse::Normal)]).len(), 1);
    }

    #[test]
    fn missing_crate_is_found() {
        assert!(problems("pop-misc", &[])[0].contains("pop-misc"));
    }

    #[test]
    fn crates_use_only_lower_layers_with_a_few_exceptions() {
        let exceptions = [
            ("pop-payments", "pop-ledger"),
            ("pop-sim", "pop-exchange"),
            ("pop-backing-store", "pop-upstream"),
            ("pop-config", "pop-serving"),
        ];
        for user in CRATES {
            for used in user.may_use.iter().filter(|used| **used != ANY_LOWER) {
                let is_lower = layer(used).unwrap() < user.layer;
                assert!(is_lower || exceptions.contains(&(user.name, *used)), "{} -> {used}", user.name);
            }
        }
    }
}
