//! Values that are strings in JSON: CIDs, paths below a CID, and quantities with a unit.

use std::fmt;
use std::str::FromStr;

use pop_units::{AssumedUnit, DefaultUnit};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Ticket, url};

/// A CID with a digest of up to 128 bytes, the same type as that of `pop-dag`.
pub(crate) type Cid = cid::CidGeneric<128>;

/// Serializes with `Display` and `FromStr`, for quantities that are written with a unit (`0.02 FIL`, `30s`).
pub(crate) mod with_unit {
    use super::*;

    /// Serializes a value as a string, with its `Display` implementation.
    pub(crate) fn serialize<T: fmt::Display, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(value)
    }

    /// Parses a value from a string, with its `FromStr` implementation.
    pub(crate) fn deserialize<'de, T, D>(from: D) -> Result<T, D::Error>
    where
        T: FromStr<Err: fmt::Display>,
        D: Deserializer<'de>,
    {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}

/// [`with_unit`] for optional values.
pub(crate) mod with_unit_opt {
    use super::*;

    /// Serializes an optional value as a string or null.
    pub(crate) fn serialize<T: fmt::Display, S: Serializer>(
        value: &Option<T>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        value.as_ref().map(ToString::to_string).serialize(to)
    }

    /// Parses an optional value from a string or null.
    pub(crate) fn deserialize<'de, T, D>(from: D) -> Result<Option<T>, D::Error>
    where
        T: FromStr<Err: fmt::Display>,
        D: Deserializer<'de>,
    {
        let text = Option::<String>::deserialize(from)?;
        text.map(|text| text.parse().map_err(serde::de::Error::custom)).transpose()
    }
}

/// Serde functions for a quantity whose unit may be missing. It is then read in its default unit, with a warning in the log.
pub(crate) mod default_unit {
    pub(crate) use super::with_unit::serialize;
    use super::*;

    pub(crate) fn deserialize<'de, T, D>(from: D) -> Result<T, D::Error>
    where
        T: DefaultUnit<Err: fmt::Display>,
        D: Deserializer<'de>,
    {
        parse(&String::deserialize(from)?)
    }

    pub(super) fn parse<T: DefaultUnit<Err: fmt::Display>, E: serde::de::Error>(text: &str) -> Result<T, E> {
        let Some(assumed) = AssumedUnit::<T>::parse(text) else { return text.parse().map_err(E::custom) };
        tracing::warn!("parameter of a call: {}", assumed.warning);
        Ok(assumed.value)
    }
}

/// The same as [`default_unit`], for an optional quantity.
pub(crate) mod default_unit_opt {
    pub(crate) use super::with_unit_opt::serialize;
    use super::*;

    pub(crate) fn deserialize<'de, T, D>(from: D) -> Result<Option<T>, D::Error>
    where
        T: DefaultUnit<Err: fmt::Display>,
        D: Deserializer<'de>,
    {
        Option::<String>::deserialize(from)?.as_deref().map(default_unit::parse).transpose()
    }
}

/// The reason why a string is not a CID or a path below one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseCidError {
    /// The first segment is not a CID.
    #[error("invalid CID {text:?}: {why}")]
    NoCid {
        /// The invalid string, truncated.
        text: String,
        /// The error of the parser.
        why: String,
    },
    /// A CID without a path was expected.
    #[error("expected a CID without a path, got {0:?}")]
    HasPath(String),
    /// A path segment is not a valid file name.
    #[error("invalid path {0:?}: it has an empty, '.' or '..' segment")]
    BadSegment(String),
    /// An IPNS name where a CID is needed.
    #[error("expected a CID, got the IPNS name {0:?}: `pop name resolve` prints its CID")]
    Ipns(String),
    /// A URL without a CID.
    #[error("the URL {0:?} contains no CID")]
    NoContent(String),
}

/// Maximum number of input characters in an error message, in case a whole file was pasted.
const MAX_EXCERPT: usize = 100;

/// Truncates a long string, so that an error message can contain it.
pub(crate) fn truncate_for_error(text: &str) -> String {
    text.chars().take(MAX_EXCERPT).collect()
}

/// Parses a CID.
pub(crate) fn parse_cid(text: &str) -> Result<Cid, ParseCidError> {
    Cid::from_str(text)
        .map_err(|why| ParseCidError::NoCid { text: truncate_for_error(text), why: why.to_string() })
}

/// A CID that is a string in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CidText(pub Cid);

impl From<Cid> for CidText {
    fn from(cid: Cid) -> Self {
        Self(cid)
    }
}

impl fmt::Display for CidText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for CidText {
    type Err = ParseCidError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let target = CidPath::from_str(text)?;
        match target.path.is_empty() {
            true => Ok(Self(target.cid)),
            false => Err(ParseCidError::HasPath(truncate_for_error(text))),
        }
    }
}

/// A CID and a path below it: `CID/a/b`, also written `/ipfs/CID/a/b`, `ipfs://CID/a/b` or as the URL of any gateway.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CidPath {
    /// The CID.
    pub cid: Cid,
    /// The path segments below the CID; empty for the CID itself.
    pub path: Vec<String>,
}

impl From<Cid> for CidPath {
    fn from(cid: Cid) -> Self {
        Self { cid, path: Vec::new() }
    }
}

impl CidPath {
    /// Creates a path from a CID and the segments below it.
    ///
    /// # Errors
    /// Fails if a segment is not a valid file name: if it is empty, `.` or `..`, or contains a slash or NUL.
    pub fn new(cid: Cid, path: Vec<String>) -> Result<Self, ParseCidError> {
        let is_bad = |name: &&String| matches!(name.as_str(), "" | "." | "..") || name.contains(['/', '\0']);
        match path.iter().find(is_bad) {
            Some(_) => Err(ParseCidError::BadSegment(truncate_for_error(&path.join("/")))),
            None => Ok(Self { cid, path }),
        }
    }
}

impl fmt::Display for CidPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.cid)?;
        self.path.iter().try_for_each(|name| write!(f, "/{name}"))
    }
}

impl FromStr for CidPath {
    type Err = ParseCidError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // Pasted text may be surrounded by whitespace.
        let text = text.trim_start().trim_end_matches(['\r', '\n']);
        if text.contains("://") {
            return url::parse(text);
        }
        if text.starts_with("/ipns/") {
            return Err(ParseCidError::Ipns(truncate_for_error(text)));
        }
        let rest = ["/ipfs/", "/ipld/", "/"].iter().find_map(|prefix| text.strip_prefix(prefix));
        let rest = rest.unwrap_or(text);
        // Shell completion adds a slash to directories.
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        let mut segments = rest.split('/');
        match parse_cid(segments.next().unwrap_or_default()) {
            Ok(cid) => Self::new(cid, segments.map(str::to_owned).collect()),
            // Browsers hide the scheme in the address bar: `HOST/ipfs/CID`.
            Err(error) => url::parse(text).map_err(|_| error),
        }
    }
}

macro_rules! json_as_text {
    ($type:ident, $name:literal, $description:literal) => {
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                with_unit::deserialize(from)
            }
        }

        impl JsonSchema for $type {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                $name.into()
            }

            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemars::json_schema!({ "type": "string", "description": $description })
            }
        }
    };
}

json_as_text!(CidText, "Cid", "A CID as text.");
json_as_text!(CidPath, "CidPath", "A CID, or names below one: CID/a/b.");
json_as_text!(Ticket, "Ticket", "A ticket as `pop_share` makes it.");

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi";

    #[test]
    fn numbers_without_a_unit_are_read_in_the_default_unit() {
        fn is_same<T: serde::de::DeserializeOwned + PartialEq>(without: &str, with: &str) -> bool {
            let parse = |json: &str| serde_json::from_str::<T>(json).unwrap();
            parse(without) == parse(with)
        }
        assert!(is_same::<crate::OffParams>(r#"{"drain": "10"}"#, r#"{"drain": "10s"}"#));
        assert!(is_same::<crate::CommitParams>(r#"{"backoff": "5"}"#, r#"{"backoff": "5s"}"#));
        assert!(is_same::<crate::WalletPayParams>(
            r#"{"from": "a", "to": "b", "amount": "0.5"}"#,
            r#"{"from": "a", "to": "b", "amount": "0.5 FIL"}"#,
        ));
    }

    #[test]
    fn paths_parse_in_every_common_form() {
        let plain: CidPath = format!("{ROOT}/a/b c").parse().unwrap();
        assert_eq!(plain.path, ["a", "b c"]);
        for prefix in ["/ipfs/", "ipfs://", "/"] {
            assert_eq!(format!("{prefix}{ROOT}/a/b c/").parse(), Ok(plain.clone()));
        }
        assert_eq!(plain.to_string(), format!("{ROOT}/a/b c"));
        let json = serde_json::to_string(&plain).unwrap();
        assert_eq!(serde_json::from_str::<CidPath>(&json).unwrap(), plain);
    }

    #[test]
    fn invalid_cids_are_rejected() {
        assert!(matches!("hello".parse::<CidPath>(), Err(ParseCidError::NoCid { .. })));
        assert!(matches!("".parse::<CidText>(), Err(ParseCidError::NoCid { .. })));
        assert!(matches!(format!("{ROOT}/a").parse::<CidText>(), Err(ParseCidError::HasPath(_))));
        for path in ["a//b", "../b", "a/./b"] {
            assert!(matches!(format!("{ROOT}/{path}").parse::<CidPath>(), Err(ParseCidError::BadSegment(_))));
        }
    }
}
