//! The `_headers` file of a site, for programs that serve sites of their own through the gateway.

use http::HeaderMap;
use pop_serving::internal::{SiteHeaders, encode_segment};
use pop_units::ByteCount;

/// The rules of a `_headers` file. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderRules(pub(crate) SiteHeaders);

/// The mistakes in a `_headers` file. The message names the file, and their lines.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct HeaderRulesError(String);

impl HeaderRules {
    /// The name of the file, which is in the root of a site.
    pub const FILE_NAME: &str = "_headers";
    /// The maximum size of the file. Of a larger one, the caller needs to pass only this and one more byte.
    pub const MAX_SIZE: ByteCount = SiteHeaders::MAX_SIZE;

    /// Parses a `_headers` file.
    ///
    /// # Errors
    /// The file is too large, or has lines that a deploy would skip.
    pub fn parse(file: &[u8]) -> Result<Self, HeaderRulesError> {
        let invalid = |why: String| HeaderRulesError(format!("{}: {why}", Self::FILE_NAME));
        if ByteCount::of(file) > Self::MAX_SIZE {
            return Err(invalid(format!("the file is larger than {}", Self::MAX_SIZE)));
        }
        let (rules, remarks) =
            SiteHeaders::parse(&pop_text::decode(file).map_err(|error| invalid(error.to_string()))?);
        let mistakes: Vec<_> =
            remarks.iter().map(|remark| format!("line {}: {}", remark.line, remark.why)).collect();
        if mistakes.is_empty() { Ok(Self(rules)) } else { Err(invalid(mistakes.join("; "))) }
    }

    /// Applies all rules that match a host and a decoded path, in their order. A rule replaces a header of the gateway,
    /// and adds to a header of an earlier rule.
    pub fn apply(&self, host: &str, path: &str, headers: &mut HeaderMap) {
        let path = path.split('/').map(encode_segment).collect::<Vec<_>>().join("/");
        self.0.changes(host, &path).apply(headers);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decoded_path_is_encoded_in_values() {
        let mut headers = HeaderMap::new();
        HeaderRules::parse(b"/*\n X: :splat").unwrap().apply("www.example", "/a/b %41\r\n", &mut headers);
        assert_eq!(headers["x"], "a/b%20%2541%0D%0A");
    }

    #[test]
    fn all_mistakes_are_reported_with_their_lines() {
        let error = HeaderRules::parse(b"/\nX: 1\nX:\n/a").unwrap_err().to_string();
        assert!(
            error.starts_with("_headers: line 3: x has no value") && error.contains("; line 4: no header"),
            "{error}"
        );
        assert!(HeaderRules::parse(&vec![b'\n'; 300_000]).unwrap_err().to_string().contains("is larger"));
    }
}
