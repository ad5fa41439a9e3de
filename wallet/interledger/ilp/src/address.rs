//! ILP addresses (IL-RFC-15).

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

/// The maximum length of an address in bytes.
pub(crate) const MAX_ADDRESS: usize = 1023;
/// The first segments that addresses can have.
const SCHEMES: [&str; 10] =
    ["g", "private", "example", "peer", "self", "test", "test1", "test2", "test3", "local"];

/// A valid ILP address, like `g.acme.bob`. It borrows its text from a packet, or owns it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IlpAddress<'a>(Cow<'a, str>);

/// The start of ILP addresses: whole segments, like `g.acme`, which also matches `g.acme.bob`. The empty prefix matches
/// every address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AddressPrefix<'a>(Cow<'a, str>);

/// The reason why a string is not an ILP address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IlpAddressError {
    /// The text is too long.
    #[error("an ILP address has at most {MAX_ADDRESS} characters")]
    TooLong,
    /// The text contains a character that is not allowed.
    #[error("an ILP address contains only letters, digits and the characters _~-.")]
    Character,
    /// Two points follow each other, or one is at the end.
    #[error("an ILP address has no empty segments")]
    EmptySegment,
    /// The first segment is not an allocation scheme.
    #[error("an ILP address begins with an allocation scheme and a point, like g. or test.")]
    Scheme,
}

impl<'a> IlpAddress<'a> {
    /// Checks that a string is an ILP address.
    ///
    /// # Errors
    /// It is not.
    pub fn new(text: impl Into<Cow<'a, str>>) -> Result<Self, IlpAddressError> {
        let text = text.into();
        check_characters(&text)?;
        let (scheme, rest) = text.split_once('.').ok_or(IlpAddressError::Scheme)?;
        if !SCHEMES.contains(&scheme) {
            return Err(IlpAddressError::Scheme);
        }
        if rest.split('.').any(str::is_empty) {
            return Err(IlpAddressError::EmptySegment);
        }
        Ok(Self(text))
    }

    /// Wraps a string that was checked when its packet was decoded.
    pub(crate) const fn from_checked(text: &'a str) -> Self {
        Self(Cow::Borrowed(text))
    }

    /// Returns the address as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the first segment, which says how the address was allocated.
    pub fn scheme(&self) -> &str {
        self.0.split('.').next().unwrap_or_default()
    }

    /// Copies a borrowed address.
    pub fn into_owned(self) -> IlpAddress<'static> {
        IlpAddress(Cow::Owned(self.0.into_owned()))
    }

    /// Returns the address with more segments at the end, like those of a child node.
    ///
    /// # Errors
    /// The result is not an address.
    pub fn with_suffix(&self, segments: &str) -> Result<IlpAddress<'static>, IlpAddressError> {
        IlpAddress::new(format!("{}.{segments}", self.0))
    }
}

impl<'a> AddressPrefix<'a> {
    /// Checks that a string contains only characters of addresses and is not too long. Older protocols end prefixes with
    /// a point, which is allowed.
    ///
    /// # Errors
    /// It contains others, or is too long.
    pub fn new(text: impl Into<Cow<'a, str>>) -> Result<Self, IlpAddressError> {
        let text = text.into();
        check_characters(&text)?;
        Ok(Self(text))
    }

    /// Returns the prefix as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Copies a borrowed prefix.
    pub fn into_owned(self) -> AddressPrefix<'static> {
        AddressPrefix(Cow::Owned(self.0.into_owned()))
    }

    /// Returns whether `address` begins with the segments of this prefix.
    pub fn matches(&self, address: &IlpAddress<'_>) -> bool {
        let prefix = self.0.strip_suffix('.').unwrap_or(&self.0);
        let rest = address.0.strip_prefix(prefix);
        rest.is_some_and(|rest| prefix.is_empty() || rest.is_empty() || rest.starts_with('.'))
    }
}

/// Checks the length and the characters of an address or prefix.
fn check_characters(text: &str) -> Result<(), IlpAddressError> {
    if text.len() > MAX_ADDRESS {
        return Err(IlpAddressError::TooLong);
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_~-.".contains(&byte);
    if text.bytes().all(is_allowed) { Ok(()) } else { Err(IlpAddressError::Character) }
}

impl FromStr for IlpAddress<'static> {
    type Err = IlpAddressError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::new(text.to_owned())
    }
}

impl fmt::Display for IlpAddress<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for AddressPrefix<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_follow_the_specification() {
        let longest = format!("g.{}", "a".repeat(MAX_ADDRESS - 2));
        let too_long = format!("{longest}a");
        let table = [
            ("g.acme.bob", Ok(())),
            ("test3.~ipr.cdfa5e16-e759_4ba3.2", Ok(())),
            ("peer.config", Ok(())),
            (&longest, Ok(())),
            (&too_long, Err(IlpAddressError::TooLong)),
            ("g", Err(IlpAddressError::Scheme)),
            ("", Err(IlpAddressError::Scheme)),
            (".g.a", Err(IlpAddressError::Scheme)),
            ("test4.a", Err(IlpAddressError::Scheme)),
            ("G.a", Err(IlpAddressError::Scheme)),
            ("g.", Err(IlpAddressError::EmptySegment)),
            ("g.a.", Err(IlpAddressError::EmptySegment)),
            ("g..a", Err(IlpAddressError::EmptySegment)),
            ("g.a b", Err(IlpAddressError::Character)),
            ("g.ä", Err(IlpAddressError::Character)),
        ];
        for (text, expected) in table {
            assert_eq!(IlpAddress::new(text).map(drop), expected, "{text}");
        }
    }

    #[test]
    fn prefixes_match_whole_segments() {
        let address = IlpAddress::new("g.acme.bob").unwrap();
        for (prefix, expected) in [
            ("", true),
            ("g", true),
            ("g.acme", true),
            ("g.acme.", true),
            ("g.acme.bob", true),
            ("g.ac", false),
            ("g.acme.bob.1", false),
            ("test", false),
        ] {
            assert_eq!(AddressPrefix::new(prefix).unwrap().matches(&address), expected, "{prefix}");
        }
    }

    #[test]
    fn child_addresses_are_checked() {
        let parent = IlpAddress::new("test.pop").unwrap();
        assert_eq!(parent.with_suffix("a.b").unwrap().as_str(), "test.pop.a.b");
        assert!(parent.with_suffix("").is_err());
        assert_eq!(parent.scheme(), "test");
    }
}
