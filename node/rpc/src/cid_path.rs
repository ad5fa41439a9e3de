//! CIDs and paths below them, with all forms in which users write them.

pub(crate) mod url;

use std::fmt;
use std::str::FromStr;

/// A CID with a digest of up to 128 bytes, the same type as that of `pop-dag`.
pub(crate) type Cid = cid::CidGeneric<128>;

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
fn truncate_for_error(text: &str) -> String {
    text.chars().take(MAX_EXCERPT).collect()
}

/// Parses a CID.
fn parse_cid(text: &str) -> Result<Cid, ParseCidError> {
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

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi";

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
