//! The terms that the policy of a zone adds to the origin's headers.
//!
//! They are a header of the response, which clients never get. So an entry keeps them on disk, and a member gets them with
//! its copy.

use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use pop_server::is_event_stream;

use super::directives::seconds;
use super::fields;

pub(crate) const TERMS_HEADER: HeaderName = HeaderName::from_static("pop-terms");
/// The statuses that get the lifetime of a rule. Errors and temporary redirects keep what the origin states.
const RULED_STATUSES: [u16; 5] = [200, 203, 204, 301, 308];

/// The part of a policy that decides whether a response is stored, and for how long.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Terms {
    pub(crate) ttl: Option<Duration>,
    pub(crate) force_ttl: Option<Duration>,
    pub(crate) stale_if_error: Option<Duration>,
    /// Whether only public responses are stored, and those that get a lifetime from a rule.
    pub(crate) is_app: bool,
    /// Whether `force_ttl` overrides `private` and `no-store`.
    pub(crate) shares_private: bool,
    /// Whether `Vary` is not the origin's, so that a response to a credential may be personal.
    pub(crate) has_own_vary: bool,
    /// Whether the origin learns the port of the client's URL.
    pub(crate) varies_by_host: bool,
    /// Whether a stale response also replaces 429 and all server errors, and stays after the clock was set back. The header
    /// calls this `mirror`.
    pub(crate) outlasts_outages: bool,
    /// Whether the origin has answered a request with a credential differently, although `Vary` does not say so.
    pub(crate) differs_for_users: bool,
}

impl Terms {
    /// Reads the terms of a response.
    pub(crate) fn of(response: &HeaderMap) -> Self {
        let mut terms = Self::default();
        for item in fields::items(response, TERMS_HEADER) {
            let mut words = item.splitn(2, |byte| *byte == b'=');
            let name = words.next().unwrap_or_default();
            let time = words.next().and_then(fields::number).map(seconds);
            match name {
                b"ttl" => terms.ttl = time,
                b"force" => terms.force_ttl = time,
                b"stale" => terms.stale_if_error = time,
                b"app" => terms.is_app = true,
                b"private" => terms.shares_private = true,
                b"vary" => terms.has_own_vary = true,
                b"host" => terms.varies_by_host = true,
                b"mirror" => terms.outlasts_outages = true,
                b"differs" => terms.differs_for_users = true,
                _ => {}
            }
        }
        terms
    }

    /// Returns the value of the header, or `None` if the terms add nothing.
    pub(crate) fn to_value(self) -> Option<HeaderValue> {
        let times = [("ttl", self.ttl), ("force", self.force_ttl), ("stale", self.stale_if_error)];
        let times = times.into_iter().filter_map(|(name, time)| Some(format!("{name}={}", time?.as_secs())));
        let flags = [
            ("app", self.is_app),
            ("private", self.shares_private),
            ("vary", self.has_own_vary),
            ("host", self.varies_by_host),
            ("mirror", self.outlasts_outages),
            ("differs", self.differs_for_users),
        ];
        let mut text = String::new();
        times.for_each(|time| text.extend([&time, ","]));
        flags.into_iter().filter(|(_, is_set)| *is_set).for_each(|(name, _)| text.extend([name, ","]));
        HeaderValue::from_bytes(text.strip_suffix(',')?.as_bytes()).ok()
    }

    /// Returns the terms without the lifetimes, unless a response can get them.
    pub(crate) fn for_response(self, status: StatusCode, headers: &HeaderMap) -> Self {
        let has_rule = self.ttl.is_some() || self.force_ttl.is_some() || self.shares_private;
        if has_rule && RULED_STATUSES.contains(&status.as_u16()) && !is_live(headers) {
            self
        } else {
            Self { ttl: None, force_ttl: None, shares_private: false, ..self }
        }
    }
}

/// Adds to the terms of a response whether it [differs for users](Terms::differs_for_users).
pub(crate) fn set_differs_for_users(response: &mut HeaderMap, differs_for_users: bool) {
    let terms = Terms::of(response);
    if terms.differs_for_users != differs_for_users {
        response.remove(TERMS_HEADER);
        response.extend(Terms { differs_for_users, ..terms }.to_value().map(|terms| (TERMS_HEADER, terms)));
    }
}

/// Returns whether a body is a series of messages, which may pause for a long time and need not end.
pub(crate) fn is_open_stream(headers: &HeaderMap) -> bool {
    is_event_stream(headers)
        || has_type(headers, "application/grpc")
        || has_type(headers, "multipart/x-mixed-replace")
}

/// Returns whether a body begins at the time of its request, like that of a camera, or of a radio with Icecast's headers.
pub(crate) fn is_live(headers: &HeaderMap) -> bool {
    is_open_stream(headers) || headers.keys().any(|name| name.as_str().starts_with("icy-"))
}

/// Returns whether a body is audio or video.
pub(crate) fn is_media(headers: &HeaderMap) -> bool {
    ["audio/", "video/", "application/ogg"].iter().any(|prefix| has_type(headers, prefix))
}

/// Returns whether a body is a style sheet, a script, a font, an image, audio or video. Unlike pages and the answers of an API,
/// these do not show who is logged in.
pub(super) fn is_asset(headers: &HeaderMap) -> bool {
    let types =
        ["text/css", "text/javascript", "application/javascript", "application/wasm", "font/", "image/"];
    is_media(headers) || types.iter().any(|prefix| has_type(headers, prefix))
}

/// Returns whether the type of a body begins with a prefix.
pub(crate) fn has_type(headers: &HeaderMap, prefix: &str) -> bool {
    let start = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.as_bytes().get(..prefix.len()));
    start.is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
}
