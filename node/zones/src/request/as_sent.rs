//! The headers that the cache changes in a request, as the client has sent them. A client's own request gets them back.

use http::{HeaderMap, HeaderName, HeaderValue, header};
use pop_server::{RareField, RequestFacts};

use super::head::Head;
use crate::rules::fields;

/// The headers that a fetch for all clients lacks. It also has another `Accept-Encoding`.
const REMOVED: [HeaderName; 3] = [header::CACHE_CONTROL, header::PRAGMA, header::TRAILER];

/// The lines of these headers. The default changes nothing, for origins that never get a client's request as it is.
#[derive(Default)]
pub(crate) struct AsSent(Option<Vec<(HeaderName, HeaderValue)>>);

impl AsSent {
    pub(crate) fn of(request: &HeaderMap, facts: RequestFacts) -> Self {
        let encodings = request.get_all(header::ACCEPT_ENCODING).iter();
        let mut lines = Vec::from_iter(encodings.map(|line| (header::ACCEPT_ENCODING, line.clone())));
        if !facts.may_have(RareField::Delivery) {
            return Self(Some(lines));
        }
        for name in REMOVED {
            lines.extend(request.get_all(&name).iter().map(|line| (name.clone(), line.clone())));
        }
        // The other values of this header name codings, which apply to one hop.
        if fields::items(request, header::TE).any(|item| item.eq_ignore_ascii_case(b"trailers")) {
            lines.push((header::TE, HeaderValue::from_static("trailers")));
        }
        // A read loses its length, which some clients sign. The stream of an upgrade through a holder has no length.
        let length = request.get(header::CONTENT_LENGTH);
        let length = length.filter(|length| *length == "0" && !request.contains_key(header::UPGRADE));
        lines.extend(length.map(|length| (header::CONTENT_LENGTH, length.clone())));
        Self(Some(lines))
    }

    /// Undoes the changes of the cache.
    pub(crate) fn restore(&self, request: &mut Head<'_>) {
        let Some(lines) = &self.0 else { return };
        // The cache adds none of the others.
        request.set(header::ACCEPT_ENCODING, None);
        request.set_all(lines.iter().map(|(name, line)| (name, line)));
    }

    /// Returns whether the response to the client's own `Accept-Encoding` is one that the origin could have given to the
    /// `reduced` request. Otherwise, storing it would give other clients an encoding that they cannot read.
    pub(crate) fn suits_all(&self, reduced: &HeaderMap, status: u16, response: &HeaderMap) -> bool {
        let Some(lines) = &self.0 else { return true };
        let sent = lines.iter().filter(|(name, _)| name == header::ACCEPT_ENCODING).map(|(_, line)| line);
        if sent.eq(reduced.get_all(header::ACCEPT_ENCODING)) {
            return true;
        }
        let is_accepted = |coding: &[u8]| {
            fields::items(reduced, header::ACCEPT_ENCODING)
                .any(|accepted| accepted.eq_ignore_ascii_case(coding))
        };
        // These statuses may refuse the client's own header.
        !matches!(status, 400 | 406) && fields::items(response, header::CONTENT_ENCODING).all(is_accepted)
    }
}
