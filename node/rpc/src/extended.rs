//! Parameters and results that methods have got after their release.
//!
//! Programs build the released parameter structs with literals, which a new field would break. So further parameters are in
//! a second struct. It is `#[non_exhaustive]`, and can grow. In JSON, both are one object. Results grow in the same way.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

/// The released parameters or result of a method, with further members.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "{P}With{O}")]
pub struct Extended<P, O> {
    /// The released members.
    #[serde(flatten)]
    pub params: P,
    /// The further members.
    #[serde(flatten)]
    pub options: O,
}

impl<P, O: Default> From<P> for Extended<P, O> {
    fn from(params: P) -> Self {
        Self { params, options: O::default() }
    }
}

impl<'de, P: DeserializeOwned, O: DeserializeOwned + Serialize> Deserialize<'de> for Extended<P, O> {
    /// Reads the options from all members, and the parameters from the others, so that unknown members are still rejected.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut members = Map::<String, Value>::deserialize(deserializer)?;
        let options = O::deserialize(&members).map_err(D::Error::custom)?;
        let own = serde_json::to_value(&options).map_err(D::Error::custom)?;
        members.retain(|name, _| own.get(name).is_none());
        Ok(Self { params: P::deserialize(members).map_err(D::Error::custom)?, options })
    }
}

/// Returns the released part of parameters.
#[cfg(feature = "server")]
pub(crate) fn released<P, O>(call: Extended<P, O>) -> P {
    call.params
}

/// Adds the default of the further members to each entry of a released result.
#[cfg(feature = "server")]
pub(crate) fn extend_all<P, O: Default>(entries: Vec<P>) -> Vec<Extended<P, O>> {
    entries.into_iter().map(Extended::from).collect()
}

/// The static routes of the accounts that are opened or changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RouteOptions {
    /// For the name of an account, the prefixes of the addresses whose payments are sent to it, such as `g.example`. The other
    /// accounts of the call keep their static routes.
    #[serde(default)]
    pub routes: BTreeMap<String, Vec<String>>,
}

/// Further members of an account in the list of accounts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AccountDetails {
    /// The prefixes of the static routes through the account.
    #[serde(default)]
    pub routes: Vec<String>,
}

/// Further members of a webhook in the list of webhooks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct WebhookDetails {
    /// Whether it has responded with 410 Gone. Its events then wait until it confirms a test event.
    #[serde(default)]
    pub disabled: bool,
    /// What is left of the time that it has named in `Retry-After`, or null.
    #[serde(default)]
    pub paused_for_s: Option<u64>,
}

/// Options for the files that `get` and `export` write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OutputOptions {
    /// The permissions that new files and directories do not get, such as 18 for the octal 022. By default, the umask of the
    /// daemon applies, except to modes that are stored in the content.
    #[serde(default)]
    pub umask: Option<u32>,
}

/// Further options of a deploy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SiteDeployOptions {
    /// Whether the version answers only signed URLs. By default, as the current version does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed: Option<bool>,
    /// The password that visitors need, also after later deploys. `signed` ends it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// Whether the site gets the access entry that demands a login for all paths.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<bool>,
    /// The name of a preview, like `pr-12`, which gets the files instead of the site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<String>,
    /// The lifetime of that preview, like `12h`. By default, seven days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub expires: Option<pop_units::HumanDuration>,
    /// Has no effect: every deploy fails if a rule would not apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strict: Option<bool>,
    /// Whether a rule that cannot apply is skipped with a warning, instead of failing the deploy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_invalid: Option<bool>,
    /// The text of a `netlify.toml`, which is used instead of the one in the directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub netlify_toml: Option<String>,
    /// Whether the deploy neither waits for the site's certificate, nor warns of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_certificate: Option<bool>,
    /// Can only be true: every deploy leaves out private keys and the parts of a server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_private_files: Option<bool>,
    /// Whether a folder that has all files of an archive becomes the top of the site. By default, it does, unless the
    /// archive has an entry for its own top.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strip_folder: Option<bool>,
}

/// Further options of a rollback.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SiteRollbackOptions {
    /// Can only be true: a site always keeps its password or its signed URLs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_access: Option<bool>,
}

/// Further options of a backup of content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BackupContentOptions {
    /// Whether a root that the node cannot read is left out with a note. By default, the call fails after copying the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_damaged: Option<bool>,
    /// Whether the folder belongs to one backup file. It then gets no pinned roots if the backing store has them all, and may
    /// be empty although an earlier backup has used its path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub single_use: Option<bool>,
}

/// Options for the nodes that get copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "GivenCopyOptions")]
#[non_exhaustive]
pub struct CopyOptions {
    /// Whether the number of copies is only a default: they go only to members and named nodes, and a node with a price sends none.
    pub named_only: bool,
}

/// The members of a call from which its [`CopyOptions`] follow.
#[derive(Deserialize, JsonSchema)]
struct GivenCopyOptions {
    /// Whether copies go only to members and named nodes even with `peer_access = all`, and a node with a price sends none. By
    /// default, that holds unless `cache_rf` is given.
    named_only: Option<bool>,
    #[schemars(skip)]
    cache_rf: Option<IgnoredAny>,
}

impl From<GivenCopyOptions> for CopyOptions {
    fn from(given: GivenCopyOptions) -> Self {
        Self { named_only: given.named_only.unwrap_or(given.cache_rf.is_none()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CommitParams;

    type Commit = Extended<CommitParams, CopyOptions>;

    #[test]
    fn copies_go_to_any_node_only_if_their_number_is_given() {
        for (json, copies, named_only) in [
            ("{}", 2, true),
            (r#"{"peers": ["a"]}"#, 2, true),
            (r#"{"cache_rf": 2}"#, 2, false),
            (r#"{"cache_rf": 3, "named_only": true}"#, 3, true),
            (r#"{"named_only": false}"#, 2, false),
        ] {
            let call: Commit = serde_json::from_str(json).unwrap();
            assert_eq!((call.params.cache_rf.get(), call.options.named_only), (copies, named_only), "{json}");
            assert_eq!(serde_json::from_value::<Commit>(serde_json::to_value(&call).unwrap()).unwrap(), call);
        }
    }

    #[test]
    fn unknown_members_are_rejected() {
        let error = serde_json::from_str::<Commit>(r#"{"named": true}"#).unwrap_err();
        assert!(error.to_string().starts_with("unknown field `named`"), "{error}");
    }
}
