//! Keeps denied files from coming in, so that neither the cache nor a client gets them.

use std::ops::Range;

use http::{HeaderMap, HeaderValue, StatusCode, header};
use pop_server::{DenialScreen, Encoding, ScreenedFile};

use super::Upstream;
use super::reply::Reply;
use crate::failure::Failure;
use crate::key::Key;
use crate::request::ZoneRequest;
use crate::request::head::Head;
use crate::rules::fields;
use crate::rules::range::{ContentRange, WantedRange, select_range};
use crate::rules::terms::is_live;

const DECODED: [&str; 3] = ["br", "gzip", "x-gzip"];

impl Upstream {
    pub(super) fn screens(&self) -> bool {
        self.store.has_denials()
    }

    /// Returns a reply whose body has only bytes that have passed the deny list.
    ///
    /// # Errors
    /// [`Failure::Denied`] if its first bytes do not pass.
    pub(crate) async fn screen(&self, request: &ZoneRequest, reply: Reply) -> Result<Reply, Failure> {
        self.screen_part(request, reply, None).await
    }

    /// Like [`Self::screen`], but reduces a 206 to the `wanted` bytes, which it must have.
    pub(super) async fn screen_part(
        &self,
        request: &ZoneRequest,
        mut reply: Reply,
        wanted: Option<Range<u64>>,
    ) -> Result<Reply, Failure> {
        if wanted.is_none() && (!self.screens() || reply.body.expected == Some(0) || is_live(&reply.headers))
        {
            return Ok(reply);
        }
        let mut file = whole_file(request.key, &reply.headers, reply.body.expected);
        file.path = path_key(request);
        if let Some(ContentRange { range, size }) = sent_part(&reply) {
            file.size = Some(size);
            file.part = (range != (0..size)).then_some(range);
            if let Some(range) = wanted.clone() {
                reply.body.expected = Some(range.end - range.start);
                select_range(&mut reply.headers, ContentRange { range, size });
            }
            file.wanted = wanted;
        }
        reply.body.screen(&self.screen, file, self.held.queue(request.zone.id)).await.map(|()| reply)
    }

    /// Returns the range with the whole chunks around a wanted one, if that is another. A resumed one keeps its start, or an origin
    /// that always cuts inside of a chunk would never get further.
    pub(super) fn to_whole_chunks(&self, request: &ZoneRequest, wanted: WantedRange) -> Option<WantedRange> {
        let wider = match (wanted, wanted.widen(DenialScreen::CHUNK)) {
            (WantedRange::Between(start, _), WantedRange::Between(_, end))
                if self.can_resume(request, start) =>
            {
                WantedRange::Between(start, end)
            }
            (_, wider) => wider,
        };
        (wider != wanted && !request.is_signed()).then_some(wider)
    }

    /// Returns whether the screen has seen the bytes of a chunk up to an offset.
    pub(super) fn can_resume(&self, request: &ZoneRequest, offset: u64) -> bool {
        self.screen.can_resume(&path_key(request), offset)
    }

    /// Offers the origin only the codings that the screen can decode.
    pub(super) fn limit_codings(&self, request: &ZoneRequest, head: &mut Head<'_>) {
        if !self.screens() || request.is_signed() {
            return;
        }
        let offered =
            || head.get_all(&header::ACCEPT_ENCODING).flat_map(|line| fields::items_in(line.as_bytes()));
        if !offered().all(|item| has_coding(item, &DECODED) || has_coding(item, &["identity"])) {
            let kept = offered().filter(|item| has_coding(item, &DECODED)).chain([&b"identity"[..]]);
            let line = HeaderValue::try_from(Vec::from_iter(kept).join(&b", "[..])).ok();
            head.set(header::ACCEPT_ENCODING, line);
        }
    }
}

/// Returns the chunk around an offset in a file of a size.
pub(super) fn chunk_at(offset: u64, size: u64) -> Range<u64> {
    let start = offset - offset % DenialScreen::CHUNK;
    start..size.min(start.saturating_add(DenialScreen::CHUNK))
}

/// Returns the part of a file that a 206 has.
pub(super) fn sent_part(reply: &Reply) -> Option<ContentRange> {
    ContentRange::parse(&reply.headers).filter(|_| reply.status == StatusCode::PARTIAL_CONTENT)
}

/// Returns what the head of a response says about its body.
pub(crate) fn whole_file(url: Key, head: &HeaderMap, size: Option<u64>) -> ScreenedFile {
    let validator = head.get(header::ETAG).or(head.get(header::LAST_MODIFIED)).cloned();
    let encoding = Encoding::of(head).unwrap_or(Encoding::Identity);
    ScreenedFile {
        url,
        path: url,
        validator,
        size,
        part: None,
        wanted: None,
        encoding,
        drops_on_error: false,
    }
}

fn path_key(request: &ZoneRequest) -> Key {
    request.zone.key(&request.alias, request.target.path())
}

/// Returns whether an item of `Accept-Encoding` names one of these codings.
fn has_coding(item: &[u8], codings: &[&str]) -> bool {
    let coding = item.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    codings.iter().any(|name| coding.eq_ignore_ascii_case(name.as_bytes()))
}
