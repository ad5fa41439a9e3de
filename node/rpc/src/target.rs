//! Parsing of content arguments: CIDs, tickets and names.

use std::str::FromStr;

use crate::cid_path::url::ipns_path;
use crate::{CidPath, ParseCidError, ParseTicketError, Ticket};

/// The argument of a command that names content: a CID, a path or URL that contains one, a ticket, or the name of stored
/// content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A CID with an optional path, in any form that [`CidPath`] supports.
    Content(CidPath),
    /// A ticket from another node.
    Ticket(Box<Ticket>),
    /// Any other string, which may be the name of local content, optionally with a path, or a path that begins with
    /// `/ipns/`. Only the node can resolve it.
    Name(String),
}

/// An error from parsing a [`Target`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseTargetError {
    /// An invalid ticket.
    #[error(transparent)]
    Ticket(#[from] ParseTicketError),
    /// An invalid CID, path or URL.
    #[error(transparent)]
    Cid(#[from] ParseCidError),
}

impl Target {
    /// Returns the path `/ipns/NAME/…`, if the target is one.
    pub fn as_ipns_path(&self) -> Option<&str> {
        match self {
            Self::Name(name) if name.starts_with("/ipns/") => Some(name),
            Self::Name(_) | Self::Content(_) | Self::Ticket(_) => None,
        }
    }
}

impl FromStr for Target {
    type Err = ParseTargetError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if Ticket::has_prefix(text) {
            return Ok(Self::Ticket(Box::new(text.parse()?)));
        }
        let is_address = text.is_empty() || text.starts_with('/') || text.contains("://");
        match text.parse::<CidPath>() {
            Ok(content) => Ok(Self::Content(content)),
            Err(ParseCidError::NoCid { .. }) if !is_address => {
                Ok(Self::Name(text.strip_suffix('/').unwrap_or(text).to_owned()))
            }
            Err(error @ ParseCidError::Ipns(_)) => Ok(Self::Name(ipns_path(text).ok_or(error)?)),
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi";

    #[test]
    fn targets_are_classified_by_their_syntax() {
        let read = |text: &str| text.replace("ROOT", ROOT).parse::<Target>();
        for text in ["ROOT", "ROOT/a", "/ipfs/ROOT", "https://dweb.link/ipfs/ROOT", "dweb.link/ipfs/ROOT"] {
            assert!(matches!(read(text), Ok(Target::Content(_))), "{text}");
        }
        for (text, name) in [("photos", "photos"), ("photos/", "photos"), ("my files/a b", "my files/a b")] {
            assert_eq!(read(text), Ok(Target::Name(name.to_owned())));
        }
        for text in [
            "/ipns/a-b.org/c d",
            "ipns://a-b.org/c%20d",
            "https://a--b-org.ipns.dweb.link/c%20d?x",
            "http://[::1]/ipns/a-b.org/c%20d",
        ] {
            assert_eq!(read(text).unwrap().as_ipns_path(), Some("/ipns/a-b.org/c d"), "{text}");
        }
        for text in ["", "/ipfs/hello", "https://example.org/", "ROOT/..", "/no/such/file"] {
            assert!(matches!(read(text), Err(ParseTargetError::Cid(_))), "{text}");
        }
        assert!(matches!(read("popticket1abc"), Err(ParseTargetError::Ticket(_))));
    }
}
