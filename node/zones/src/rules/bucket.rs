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

/// The other objects that a target can mean if its own is missing.
pub(crate) struct Alternatives {
    /// The object with a space for each `+`, as Amazon reads a path.
    pub(crate) with_spaces: Option<Uri>,
    /// The `index.html` of the folder with this name, in the same reading.
    pub(crate) folder_index: Option<Uri>,
}

/// Returns the alternatives to [`object_url`].
pub(crate) fn alternatives(origin: &str, rest: &str) -> Alternatives {
    let path = rest.split('?').next().unwrap_or_default();
    let spaced = path.replace('+', "%20");
    // A path that is a folder already gets an empty segment, which has no URL.
    Alternatives {
        with_spaces: object_url(origin, &spaced).filter(|_| spaced != path),
        folder_index: object_url(origin, &format!("{spaced}/")),
    }
}

/// Returns the `Location` that adds a slash to the path of a target. It is relative, so it is right under each name and
/// path of the zone. Without the dot, a name with a colon would be a scheme.
pub(crate) fn folder_location(target: &str) -> String {
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    format!("./{}/{query}", path.rsplit('/').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_key_can_mean_one_with_spaces_or_a_folder() {
        for (rest, with_spaces, folder_index) in [
            ("a+b%2B?c+d", Some("a%20b%2B"), Some("a%20b%2B/index.html")),
            ("docs?a+b", None, Some("docs/index.html")),
            ("a+b/", Some("a%20b/index.html"), None),
            ("docs%2F", None, None),
            ("", None, None),
        ] {
            let found = alternatives("http://s3/b", rest);
            let url = |key: Option<&str>| key.map(|key| format!("http://s3/b/{key}").parse::<Uri>().unwrap());
            assert_eq!(found.with_spaces, url(with_spaces), "{rest}");
            assert_eq!(found.folder_index, url(folder_index), "{rest}");
        }
    }

    #[test]
    fn the_redirect_to_a_folder_keeps_the_query_and_the_host() {
        assert_eq!(folder_location("/a/docs?next=/b"), "./docs/?next=/b");
        assert_eq!(folder_location("/https:other.example"), "./https:other.example/");
    }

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
