//! The parameters of the methods for hosts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::AccessEntry;

/// What a command does with the entry for a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AccessEdit {
    /// It adds conditions and networks, so that a new rate does not end a login.
    Add,
    /// It replaces all conditions.
    Replace,
    /// It removes the named conditions and networks, or the entry if the command names none.
    Remove,
}

/// One step of a change of a host. It changes only what it names.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum HostChange {
    /// Changes the access entry for a path.
    Access {
        /// What happens to the entry.
        edit: AccessEdit,
        /// The path, and the conditions that the step names. `password` is the password itself, or any text for a removal.
        /// A removal ends `allow` with the word `all`.
        entry: AccessEntry,
    },
    /// Adds a zone, or changes the named options of the one with this path.
    Zone(ZoneEdit),
    /// Removes the zone with this path. The protection of the host stays.
    RemoveZone {
        /// The path, like `/api/`. By default, that of the zone for the whole name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        path: Option<String>,
    },
    /// Adds a rule to a zone, or changes the named options of the one with its pattern.
    Rule(RuleEdit),
    /// Removes a rule from a zone.
    RemoveRule {
        /// The path of the zone, like `/api/`. By default, that of the zone for the whole name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        zone_path: Option<String>,
        /// The pattern of the rule.
        path: String,
    },
    /// Gives the host another name, with its routes, versions, users and entries. The old name becomes an alias.
    Rename {
        /// The new name.
        to: String,
        /// Whether it may take that name from the zone of another member.
        #[serde(default)]
        take_over: bool,
    },
    /// Removes the host with its routes, entries and users.
    Remove,
}

/// What a command names of a zone. All else stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ZoneEdit {
    /// The path, like `/api/`. By default, the whole name.
    pub path: Option<String>,
    /// The URL of the first origin. A new zone needs one.
    pub origin: Option<String>,
    /// The origins after the first one.
    pub fallback_origins: Option<Vec<String>>,
    /// Whether the bodies are published by CID.
    pub share: bool,
    /// Whether all paths of the zone need a login.
    pub login: bool,
    /// Whether the zone may lead strangers to an origin that another route protects, or that only a mirror has reached.
    pub public: bool,
    /// Whether the change fails if another member holds the zone and this node does not.
    pub exclusive: bool,
    /// Whether the zone may take a name or a path from the zone of another member.
    pub take_over: bool,
    /// The options, with the keys and values that they have in `config.toml`.
    pub options: Map<String, Value>,
    /// The flags of the options that end, like `compress`.
    pub unset: Vec<String>,
    /// Whether the command expects the mirror to answer pulls that name no registry.
    pub unnamed: Option<bool>,
}

/// What a command names of a rule of a zone. All else stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RuleEdit {
    /// The path of the zone, like `/api/`. By default, that of the zone for the whole name.
    pub zone_path: Option<String>,
    /// The pattern in `path` and the options, with the keys and values that they have in `config.toml`.
    pub options: Map<String, Value>,
    /// The flags of the options that end, like `ttl`.
    pub unset: Vec<String>,
}

params! {
    /// A change of a host. All its steps are checked before the first one applies.
    pub struct HostChangeParams {
        /// The name of the host, of one of its aliases, or of a preview.
        pub host: String,
        /// The steps, in order.
        pub changes: Vec<HostChange>,
    }

    /// The hosts that are listed.
    #[derive(Default)]
    pub struct HostListParams {
        /// The name of a host, of one of its aliases, or of a preview. By default, all hosts.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub host: Option<String>,
    }
}
