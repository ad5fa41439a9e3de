//! The comparison of the response to a user with the response to a stranger.

use http::{HeaderMap, HeaderValue, header};
use pop_dag::hash::{Digest, sha256};

use super::range::{ContentRange, content_length};
use super::validation;

/// What is known about a body before it is relayed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Likeness {
    tag: Option<HeaderValue>,
    modified: Option<HeaderValue>,
    encoding: Option<HeaderValue>,
    size: Option<u64>,
    digest: Option<Digest>,
}

impl Likeness {
    /// Describes a response. `body` is its whole body, if that has arrived.
    pub(crate) fn of(headers: &HeaderMap, body: Option<&[u8]>) -> Self {
        Self {
            tag: headers.get(header::ETAG).cloned(),
            modified: headers.get(header::LAST_MODIFIED).cloned(),
            encoding: headers.get(header::CONTENT_ENCODING).cloned(),
            size: ContentRange::parse(headers).map(|part| part.size).or_else(|| content_length(headers)),
            digest: body.map(sha256),
        }
    }

    /// Returns whether two bodies differ, or nothing shows that they are the same.
    pub(crate) fn differs_from(&self, other: &Self) -> bool {
        let [own_tag, other_tag] =
            [self, other].map(|likeness| likeness.tag.as_ref().map(|tag| validation::opaque(tag.as_bytes())));
        let by_tag = own_tag.zip(other_tag).map(|(own, other)| own != other);
        let by_time = self.modified.as_ref().zip(other.modified.as_ref()).map(|(own, other)| own != other);
        // Servers give each encoding its own tag.
        if self.encoding != other.encoding {
            return by_tag != Some(false) && by_time != Some(false);
        }
        let by_digest = self.digest.zip(other.digest).map(|(own, other)| own != other);
        let by_size = self.size.zip(other.size).map(|(own, other)| own != other);
        let by_head = by_tag.into_iter().chain(by_size).max();
        by_digest.or(by_head).or(by_time).unwrap_or(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::tests::headers;

    #[test]
    fn bodies_are_the_same_only_if_their_bytes_or_their_heads_show_it() {
        for (user, stranger, bodies, differs) in [
            ("", "", None, true),
            ("last-modified: 1", "last-modified: 1", None, false),
            ("last-modified: 1", "last-modified: 2", None, true),
            ("content-length: 5", "", None, true),
            ("", "", Some(["anna", "anon"]), true),
            ("etag: \"1\"", "etag: \"2\"", Some(["same", "same"]), false),
            ("etag: \"1\"", "etag: \"2\"", None, true),
            ("etag: \"1\"", "etag: W/\"1\"", None, false),
            ("content-length: 5", "content-length: 6", None, true),
            ("content-length: 2 | content-range: bytes 0-1/6", "content-length: 6", None, false),
            ("content-encoding: zstd", "content-encoding: br", Some(["one", "other"]), true),
            (
                "content-encoding: zstd | last-modified: 1 | etag: \"z\"",
                "last-modified: 1 | etag: \"1\"",
                None,
                false,
            ),
            ("content-encoding: zstd | etag: W/\"1\"", "etag: \"1\"", Some(["one", "other"]), false),
        ] {
            let one = Likeness::of(&headers(user), bodies.map(|[body, _]| body.as_bytes()));
            let other = Likeness::of(&headers(stranger), bodies.map(|[_, body]| body.as_bytes()));
            assert_eq!(one.differs_from(&other), differs, "{user} and {stranger}");
        }
    }
}
