//! The kinds of mirrors, and the options that they exclude.

use std::fmt;
use std::str::FromStr;

use serde::de::IntoDeserializer;
use serde::{Deserialize, Serialize};

use super::{Zone, ZonePolicy, ZonePolicyError, changed_keys, mistake};

/// The options of a mirror. Each of the others could make it store what the origin does not give to everyone, or change what
/// its clients verify.
const OPTIONS: [&str; 6] = ["kind", "files", "fallback_origins", "timeout", "cluster", "aliases"];

/// The protocol of a zone that is a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum MirrorKind {
    /// A registry of container images.
    Oci,
    /// A hub of models and data sets.
    HuggingFace,
    /// An index of Python packages.
    Pypi,
}

impl FromStr for MirrorKind {
    type Err = serde::de::value::Error;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        Self::deserialize(name.into_deserializer())
    }
}

impl fmt::Display for MirrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Checks the options that depend on the kind.
pub(super) fn check(policy: &ZonePolicy) -> Result<(), ZonePolicyError> {
    if let Some(files) = &policy.files {
        Zone::new("a", files, None, false).map_err(|error| mistake("files", error))?;
        if files.starts_with("unix:") {
            return Err(mistake("files", "a mirror cannot use a Unix socket: write an HTTP URL"));
        }
        if policy.kind != Some(MirrorKind::Pypi) {
            return Err(mistake("files", "only a mirror of the kind pypi has a host for files"));
        }
    }
    if policy.kind.is_none() {
        return Ok(());
    }
    let is_foreign = |key: &&String| !OPTIONS.contains(&key.as_str());
    changed_keys(policy).keys().find(is_foreign).map_or(Ok(()), |key| {
        Err(mistake(key, "a mirror stores only public content, by the rules of its kind; remove this option"))
    })
}

/// Checks the path and the origin of a mirror.
pub(super) fn check_zone(zone: &Zone, kind: MirrorKind) -> Result<(), String> {
    let name = zone.name();
    if kind == MirrorKind::Oci && (zone.path() != "/" || name.starts_with('*')) {
        return Err(format!(
            "the mirror {name} serves /v2/: name it after its registry, and give it no path"
        ));
    }
    let added = match kind {
        MirrorKind::Oci => "/v2",
        MirrorKind::HuggingFace => "/api",
        MirrorKind::Pypi => "/simple",
    };
    let origin = zone.origin().strip_suffix(added).filter(|origin| !origin.ends_with('/'));
    origin.map_or(Ok(()), |origin| {
        Err(format!("the mirror {name} adds {added} itself: write its origin as {origin}"))
    })
}
