//! Keeps denied files from coming in, so that neither the cache nor a client gets them.

use http::{HeaderMap, HeaderValue, StatusCode, header};
use pop_server::{Encoding, ScreenedFile};

use super::Upstream;
use super::reply::Reply;
use crate::failure::Failure;
use crate::key::Key;
use crate::request::ZoneRequest;
use crate::request::head::Head;
use crate::rules::fields;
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
        file.path = request.zone.key(&request.alias, request.target.path());
        Box::pin(reply.body.screen(&self.screen, file, self.held.queue(request.zone.id)))
            .await
            .map(|()| reply)
    }

    /// Offers the origin only the codings that the screen can decode.
    pub(super) fn limit_codings(&self, head: &mut Head<'_>) {
        if !self.store.has_denials() {
            return;
        }
        let offered =
            || head.get_all(&header::ACCEPT_ENCODING).flat_map(|line| fields::items_in(line.as_bytes()));
        if !offered().all(is_decoded) {
            let kept = Vec::from_iter(offered().filter(|item| is_decoded(item))).join(&b", "[..]);
            let line = HeaderValue::try_from(kept).ok().filter(|line| !line.is_empty());
            head.set(header::ACCEPT_ENCODING, Some(line.unwrap_or(HeaderValue::from_static("identity"))));
        }
    }
}

/// Returns what the head of a response says about its body.
pub(crate) fn whole_file(url: Key, head: &HeaderMap, size: Option<u64>) -> ScreenedFile {
    let validator = head.get(header::ETAG).or(head.get(header::LAST_MODIFIED)).cloned();
    let encoding = Encoding::of(head).unwrap_or(Encoding::Identity);
    ScreenedFile { url, path: url, validator, size, part: None, encoding, drops_on_error: false }
}

fn is_decoded(accepted: &[u8]) -> bool {
    let coding = accepted.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    ["identity", "gzip", "x-gzip", "br"].iter().any(|name| coding.eq_ignore_ascii_case(name.as_bytes()))
}
