//! The requests that reach a private S3 bucket. The node's credentials may allow much more than reading objects, so a
//! client chooses nothing but the key of an object.

use http::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use super::segments::{self, Ambiguity};

/// The characters that are escaped in a key, as its signature requires.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// Returns whether a header of a client reaches a bucket.
pub(crate) fn is_forwarded(name: &str) -> bool {
    matches!(name, "range" | "origin" | "accept-encoding" | "cdn-loop" | "cache-control" | "pragma")
        || name.starts_with("if-")
        || name.starts_with("access-control-request-")
}

/// Returns the URL of the object for the rest of a target after the zone's path. A folder stands for its `index.html`.
pub(crate) fn object_url(origin: &str, rest: &str) -> Option<Uri> {
    let mut key: Vec<u8> = percent_decode_str(rest.split('?').next()?).collect();
    if key.last().is_none_or(|last| *last == b'/') {
        key.extend(b"index.html");
    }
    let path = percent_encode(&key, ESCAPED).to_string();
    // Some servers resolve these, to another bucket or to a listing.
    if segments::ambiguity(&path) != Ambiguity::None {
        return None;
    }
    format!("{origin}/{path}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_can_name_only_an_object() {
        for (rest, key) in [
            ("a b+%2B(%c3%a4)?acl", Some("a%20b%2B%2B%28%C3%A4%29")),
            ("?list-type=2", Some("index.html")),
            ("docs%2F", Some("docs/index.html")),
            ("%2e%2e/other/a", None),
            ("..;x/other/a", None),
            (".", None),
            ("/a", None),
        ] {
            let url = object_url("http://s3/b", rest).map(|url| url.to_string());
            assert_eq!(url, key.map(|key| format!("http://s3/b/{key}")), "{rest}");
        }
    }
}
