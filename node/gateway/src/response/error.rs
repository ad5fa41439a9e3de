//! Error responses in HTML, JSON or plain text, and how long caches may store them.

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};

use crate::error::{ErrorCaching, HttpError};
use crate::request::accept;
use crate::{headers, pages};

const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

impl HttpError {
    /// Converts the error to a response in plain text.
    pub(crate) fn into_response(self) -> Response<Body> {
        self.into_response_for(&HeaderMap::new())
    }

    /// Converts the error to a response in the format that the request's headers prefer: HTML, JSON or plain text.
    pub(crate) fn into_response_for(self, request: &HeaderMap) -> Response<Body> {
        let (kind, body) = self.format_body(request);
        let Self(details) = self;
        let directive = cache_control(details.status, details.caching);
        let mut response = Response::new(Body::from(body));
        *response.status_mut() = details.status;
        let headers = response.headers_mut();
        *headers = details.headers;
        if kind == pages::HTML {
            headers.insert(header::CONTENT_SECURITY_POLICY, pages::POLICY);
        }
        headers.insert(header::CONTENT_TYPE, kind);
        headers.entry(header::CACHE_CONTROL).or_insert(directive);
        if !details.status.is_redirection() {
            headers::add_vary(headers, "Accept");
        }
        response
    }

    /// Returns the media type and the body of the error response, in the format that the request's headers prefer.
    fn format_body(&self, request: &HeaderMap) -> (HeaderValue, String) {
        if let Some(json) = &self.json {
            return (JSON, format!("{json}\n"));
        }
        if !self.status.is_redirection() && accept::accepts_json(request) {
            let mut json = serde_json::json!({ "status": self.status.as_u16(), "error": self.message });
            if !self.hint.is_empty() {
                json["hint"] = self.hint.as_str().into();
            }
            return (JSON, format!("{json}\n"));
        }
        if !self.status.is_redirection() && accept::accepts_html(request) {
            return (pages::HTML, pages::error_page(self.status, &self.message, &self.hint).into_string());
        }
        let text = if self.hint.is_empty() {
            format!("{}\n", self.message)
        } else {
            format!("{}\n{}\n", self.message, self.hint)
        };
        (TEXT, text)
    }
}

/// Returns the `Cache-Control` value for an error. It is always set, because caches would otherwise apply heuristics.
fn cache_control(status: StatusCode, caching: ErrorCaching) -> HeaderValue {
    HeaderValue::from_static(match (caching, status.as_u16()) {
        // Server errors may be temporary.
        (ErrorCaching::Never, _) | (_, 500..) => "no-store",
        (ErrorCaching::PathNotFound, _) => "public, max-age=86400",
        (ErrorCaching::ByStatus, 300..=399 | 400 | 406) => "public, max-age=3600",
        // A later version may be able to decode the content.
        (ErrorCaching::ByStatus, 422) => "max-age=3600",
        // Deny lists may change.
        (ErrorCaching::ByStatus, 410 | 451) => "max-age=300",
        (ErrorCaching::ByStatus, _) => "no-store",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_status_has_its_cache_control() {
        let usual = |status: u16| match status {
            301 | 302 | 303 | 307 | 308 | 400 | 406 => "public, max-age=3600",
            410 | 451 => "max-age=300",
            422 => "max-age=3600",
            _ => "no-store",
        };
        let statuses = [
            301, 302, 303, 307, 308, 400, 401, 402, 403, 404, 405, 406, 408, 410, 411, 412, 413, 414, 415,
            416, 422, 429, 431, 451, 500, 501, 502, 503, 504, 507,
        ];
        for status in statuses {
            let told = |caching: ErrorCaching| {
                let error = HttpError::new(StatusCode::from_u16(status).unwrap(), "").with_caching(caching);
                error.into_response().headers()["cache-control"].to_str().unwrap().to_owned()
            };
            assert_eq!(told(ErrorCaching::ByStatus), usual(status), "{status}");
            assert_eq!(told(ErrorCaching::Never), "no-store", "{status}");
            let fixed = |time| if status < 500 { time } else { "no-store" };
            assert_eq!(told(ErrorCaching::PathNotFound), fixed("public, max-age=86400"), "{status}");
        }
    }
}
