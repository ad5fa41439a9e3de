//! Turns the response of an origin into one of its zone.

use std::time::SystemTime;

use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use pop_server::hosts::Body;

use crate::request::{MEMBER_HEADER, ZoneRequest};
use crate::rules::compression::COMPRESSED_HEADER;
use crate::rules::location::{self, Visit};
use crate::rules::range::content_length;
use crate::rules::terms::TERMS_HEADER;
use crate::rules::{fields, vary};
use crate::zone::OriginHost;
use crate::zone::source::web_url;

/// What one pass has found among the headers of a response. Most have none of these.
#[derive(Default)]
pub(super) struct ResponseFacts {
    /// Whether it has a URL or a cookie, which can name a path of the origin.
    has_paths: bool,
    has_date: bool,
    /// The number of values of `Content-Length`.
    lengths: usize,
}

/// Rewrites the response that `origin` has sent for a request.
pub(super) fn adapt(request: &ZoneRequest, origin: &str, mut response: Response<Body>) -> Response<Body> {
    let zone = &request.zone;
    let status = response.status();
    let headers = response.headers_mut();
    if clean(status, headers).has_paths {
        let host = match &zone.host {
            OriginHost::Fixed(name) => Some(name.as_str()),
            OriginHost::Own | OriginHost::Visitor => None,
        };
        let visit = Visit {
            zone: &zone.config,
            name: request.host(),
            origin: web_url(origin),
            host,
            method: &request.method,
            target: request.target.as_str(),
            is_https: request.is_https,
            is_app: zone.policy.app,
        };
        location::rewrite(visit, status, headers);
    }
    if request.uses_cache() {
        // Variants are selected before that header is set, so only its source tells two visitors apart.
        if zone.client_address_header.as_ref().is_some_and(|own| vary::names(headers).any(|name| name == own))
        {
            headers.append(header::VARY, HeaderValue::from_static("X-Forwarded-For"));
        }
        request.rule.on_response(status, headers, &request.headers);
    }
    response
}

/// Removes the headers for one hop from a response, and gives it a date.
pub(super) fn clean(status: StatusCode, headers: &mut HeaderMap) -> ResponseFacts {
    let kept = [header::TRAILER, header::UPGRADE];
    let kept = if status == StatusCode::SWITCHING_PROTOCOLS { &kept[..] } else { &kept[..1] };
    let mut facts = ResponseFacts::default();
    fields::remove_hop_by_hop_except(headers, kept, |name, line| {
        match *name {
            header::LOCATION | header::CONTENT_LOCATION | header::SET_COOKIE => facts.has_paths = true,
            header::DATE => facts.has_date = true,
            header::CONTENT_LENGTH => facts.lengths += 1 + usize::from(line.as_bytes().contains(&b',')),
            _ => {}
        }
        name.as_str().starts_with("pop-")
            && (name == MEMBER_HEADER
                || name == "pop-pass"
                || name == TERMS_HEADER
                || name == COMPRESSED_HEADER)
    });
    // HTTP/2 allows only one value. The client has checked that all are equal.
    if facts.lengths > 1
        && let Some(length) = content_length(headers)
    {
        headers.insert(header::CONTENT_LENGTH, fields::from_number(length));
    }
    if !facts.has_date {
        headers.insert(header::DATE, fields::value(httpdate::fmt_http_date(SystemTime::now())));
    }
    facts
}

#[cfg(test)]
mod tests {
    use http::HeaderName;

    use super::*;

    #[test]
    fn a_response_keeps_trailer_and_with_101_upgrade() {
        let lines = [("connection", "upgrade"), ("upgrade", "tcp"), ("trailer", "a"), ("trailer", "b")];
        let headers: HeaderMap = lines
            .into_iter()
            .map(|(name, value)| (HeaderName::from_static(name), fields::value(value.to_owned())))
            .collect();
        for (status, has_upgrade) in [(StatusCode::OK, false), (StatusCode::SWITCHING_PROTOCOLS, true)] {
            let mut cleaned = headers.clone();
            clean(status, &mut cleaned);
            assert_eq!(fields::joined(&cleaned, header::TRAILER, b","), b"a,b");
            assert_eq!(cleaned.contains_key(header::UPGRADE), has_upgrade);
            assert!(!cleaned.contains_key(header::CONNECTION));
        }
    }

    #[test]
    fn a_repeated_length_is_sent_once() {
        for lines in [&["5", "5"][..], &["5, 5"], &["5"]] {
            let lines = lines.iter().map(|line| (header::CONTENT_LENGTH, HeaderValue::from_static(line)));
            let mut cleaned = lines.collect();
            clean(StatusCode::OK, &mut cleaned);
            assert_eq!(fields::joined(&cleaned, header::CONTENT_LENGTH, b","), b"5");
        }
    }
}
