//! The segments of a path as the most lenient origin reads them: after decoding, between `/` or `\`, with parameters after `;`.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

/// The reason why an origin may resolve a path to another one. A later variant is the greater danger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ambiguity {
    None,
    /// A segment is empty, also the first or the last one.
    Empty,
    /// A segment or one of its parameters is `.`.
    Current,
    /// A segment or one of its parameters is `..`, so the path can leave its folder.
    Parent,
}

/// Returns the greatest ambiguity of an escaped path without its query.
pub(crate) fn ambiguity(path: &str) -> Ambiguity {
    let decoded: Cow<'_, [u8]> = percent_decode_str(path).into();
    let of_segment = |segment: &[u8]| {
        if parts(segment).any(|part| part == b"..") {
            Ambiguity::Parent
        } else if parts(segment).any(|part| part == b".") {
            Ambiguity::Current
        } else if segment.is_empty() {
            Ambiguity::Empty
        } else {
            Ambiguity::None
        }
    };
    split(&decoded).map(of_segment).max().unwrap_or(Ambiguity::None)
}

/// Returns the path that such an origin serves for an escaped one, in lower case and with a slash at both ends.
pub(crate) fn resolve(path: &str) -> String {
    let decoded: Cow<'_, [u8]> = percent_decode_str(path).into();
    let mut names = Vec::new();
    for name in split(&decoded).filter_map(|segment| parts(segment).next()) {
        match name {
            b"" | b"." => {}
            b".." => _ = names.pop(),
            _ => names.push(String::from_utf8_lossy(name).to_ascii_lowercase()),
        }
    }
    format!("/{}/", names.join("/"))
}

fn split(decoded: &[u8]) -> impl Iterator<Item = &[u8]> {
    decoded.split(|byte| matches!(byte, b'/' | b'\\'))
}

/// Returns the name of a segment, and then its parameters.
fn parts(segment: &[u8]) -> impl Iterator<Item = &[u8]> {
    segment.split(|byte| *byte == b';')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dots_are_found_in_every_spelling() {
        for (path, expected, resolved) in [
            ("a/B.txt", Ambiguity::None, "/a/b.txt/"),
            ("a../..b/...", Ambiguity::None, "/a../..b/.../"),
            ("a/%252e%252e/b", Ambiguity::None, "/a/%2e%2e/b/"),
            ("a;v=1/;x/b", Ambiguity::None, "/a/b/"),
            ("/a", Ambiguity::Empty, "/a/"),
            ("a/%5Cb", Ambiguity::Empty, "/a/b/"),
            ("a/./b/", Ambiguity::Current, "/a/b/"),
            ("a/%2e;x/b", Ambiguity::Current, "/a/b/"),
            ("a/../b", Ambiguity::Parent, "/b/"),
            ("a/%2e%2E/b", Ambiguity::Parent, "/b/"),
            ("a%2f..%2Fb", Ambiguity::Parent, "/b/"),
            ("a\\..%5cb", Ambiguity::Parent, "/b/"),
            ("a/..;x/b", Ambiguity::Parent, "/b/"),
            ("a%3B../b", Ambiguity::Parent, "/a/b/"),
            ("../../%ff/../b", Ambiguity::Parent, "/b/"),
        ] {
            assert_eq!(ambiguity(path), expected, "{path}");
            assert_eq!(resolve(path), resolved, "{path}");
        }
    }
}
