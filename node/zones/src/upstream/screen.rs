//! Keeps denied files from coming in, so that neither the cache nor a client gets them.

use http::{HeaderMap, StatusCode, header};
use pop_server::{Encoding, ScreenedFile};

use super::Upstream;
use super::reply::Reply;
use crate::failure::Failure;
use crate::key::Key;
use crate::request::ZoneRequest;
use crate::rules::range::ContentRange;
use crate::rules::terms::is_live;

impl Upstream {
    /// Returns a reply whose body has only bytes that have passed the deny list.
    ///
    /// # Errors
    /// [`Failure::Denied`] if its first bytes do not pass.
    pub(crate) async fn screen(&self, request: &ZoneRequest, mut reply: Reply) -> Result<Reply, Failure> {
        if !self.store.has_denials() || reply.body.expected == Some(0) || is_live(&reply.headers) {
            return Ok(reply);
        }
        let mut file = whole_file(request.key, &reply.headers, reply.body.expected);
        if reply.status == StatusCode::PARTIAL_CONTENT
            && let Some(ContentRange { range, size }) = ContentRange::parse(&reply.headers)
        {
            file.size = Some(size);
            file.part = (range != (0..size)).then_some(range);
        }
        Box::pin(reply.body.screen(&self.screen, file)).await.map(|()| reply)
    }
}

/// Returns what the head of a response says about its body.
pub(crate) fn whole_file(url: Key, head: &HeaderMap, size: Option<u64>) -> ScreenedFile {
    let validator = head.get(header::ETAG).or(head.get(header::LAST_MODIFIED)).cloned();
    ScreenedFile {
        url,
        validator,
        size,
        part: None,
        encoding: Encoding::of(head).unwrap_or(Encoding::Identity),
    }
}
