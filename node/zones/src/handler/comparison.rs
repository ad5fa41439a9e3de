//! The digests of misses that a rule could cache, by which the advice knows whether all visitors get the same response.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{Method, Response, StatusCode, header};
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use pop_server::hosts::Body;
use pop_server::{HostCounters, MissCause, Visit};

use crate::cache::trace::{Trace, rule_path};
use crate::request::ZoneRequest;
use crate::rules::range::content_length;

/// The number of bytes of a body that are hashed: more than a page has. Of the rest, only the length counts.
const MAX_HASHED: u64 = 4 << 20;

/// A body that reports its digest when it is complete.
struct DigestedBody {
    body: Body,
    hasher: DefaultHasher,
    length: u64,
    /// The announced length. A server does not read beyond it.
    expected: Option<u64>,
    counters: Arc<HostCounters>,
    path: String,
    /// `None` once the body has ended.
    visit: Option<Visit>,
}

/// Returns the response to a request, whose body is compared if it is a miss that a rule could cache.
pub(super) fn observe(request: &ZoneRequest, trace: &Trace, response: Response<Body>) -> Response<Body> {
    if trace.has_spared_origin() {
        return response;
    }
    let ZoneRequest { zone, target, headers, .. } = request;
    let status = response.status();
    let has_cookie = request.traits.has_cookie;
    let path = rule_path(zone.config.path(), target.path());
    let cause = trace.cause(status, target.query().is_some(), has_cookie);
    let is_personal = matches!(
        cause,
        MissCause::SetCookie | MissCause::Private | MissCause::Authorization | MissCause::Bypass
    ) || (cause == MissCause::Method && has_cookie)
        || matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
        || response.headers().contains_key(header::SET_COOKIE)
        || varies_by_cookie(&response);
    if is_personal {
        zone.counters.mark_personal(&path);
        return response;
    }
    let is_whole = request.method == Method::GET
        && !matches!(status, StatusCode::PARTIAL_CONTENT | StatusCode::NOT_MODIFIED);
    if !is_whole || !matches!(cause, MissCause::Cookie | MissCause::Lifetime | MissCause::Expired) {
        return response;
    }
    let visitor = ["x-forwarded-for", "user-agent", "cookie"].map(|name| headers.get(name));
    let url =
        (headers.get("x-forwarded-host"), target.as_str(), response.headers().get(header::CONTENT_ENCODING));
    let visit = Visit { url: hash(url).finish(), visitor: hash(visitor).finish(), has_cookie };
    if !zone.counters.begin_comparison(&path, visit) {
        return response;
    }
    let hasher = hash((status, response.headers().get(header::LOCATION)));
    let expected = content_length(response.headers());
    let counters = Arc::clone(&zone.counters);
    response.map(|body| {
        let mut body = DigestedBody { body, hasher, length: 0, expected, counters, path, visit: Some(visit) };
        body.finish_if_complete();
        Body::new(body)
    })
}

impl DigestedBody {
    fn add(&mut self, bytes: &[u8]) {
        let room = usize::try_from(MAX_HASHED.saturating_sub(self.length)).unwrap_or(usize::MAX);
        self.hasher.write(&bytes[..bytes.len().min(room)]);
        self.length = self.length.saturating_add(bytes.len().try_into().unwrap_or(u64::MAX));
    }

    fn finish_if_complete(&mut self) {
        if self.expected == Some(self.length) || self.body.is_end_stream() {
            self.finish();
        }
    }

    fn finish(&mut self) {
        if let Some(visit) = self.visit.take() {
            self.hasher.write_u64(self.length);
            self.counters.finish_comparison(&self.path, visit, self.hasher.finish());
        }
    }
}

impl HttpBody for DigestedBody {
    type Data = Bytes;
    type Error = <Body as HttpBody>::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        match &frame {
            Some(Ok(frame)) => {
                self.add(frame.data_ref().map_or(&[][..], |bytes| bytes));
                self.finish_if_complete();
            }
            Some(Err(_)) => self.visit = None,
            None => self.finish(),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Returns whether the origin says that a response depends on the cookies.
fn varies_by_cookie(response: &Response<Body>) -> bool {
    let lines = response.headers().get_all(header::VARY).iter();
    let mut names =
        lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii);
    names.any(|name| name.eq_ignore_ascii_case(b"cookie") || name == b"*")
}

fn hash(value: impl Hash) -> DefaultHasher {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher
}
