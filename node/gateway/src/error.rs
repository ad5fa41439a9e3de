//! The error type of request handling, and its conversion to responses.

use axum::body::Body;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use pop_serving::internal::{Denied, PathError};

use crate::pages;
use crate::request::{accept, headers};

const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// How long HTTP caches may store an error response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorCaching {
    /// The default for the status code.
    ByStatus,
    /// Not at all, because the error depends on the client, the settings or the current state.
    Never,
    /// For a long time, because the URL can never refer to content.
    InvalidUrl,
    /// For a long time, because the verified DAG does not contain the path and never will.
    PathNotFound,
}

/// An error response or a redirect. Boxed to keep results small, because most functions return it.
#[derive(Clone, Debug)]
pub(crate) struct HttpError(Box<ErrorDetails>);

/// The status, message, hint and headers of an [`HttpError`].
#[derive(Clone, Debug)]
pub(crate) struct ErrorDetails {
    pub(crate) status: StatusCode,
    /// What failed and why, in lower case without a full stop.
    pub(crate) message: String,
    /// A suggestion for the user; may be empty.
    pub(crate) hint: String,
    pub(crate) caching: ErrorCaching,
    /// Additional headers, such as `Retry-After`, `Location` or `Allow`.
    pub(crate) headers: HeaderMap,
    /// A JSON body that replaces the message.
    pub(crate) json: Option<serde_json::Value>,
}

impl std::ops::Deref for HttpError {
    type Target = ErrorDetails;

    fn deref(&self) -> &ErrorDetails {
        &self.0
    }
}

impl std::ops::DerefMut for HttpError {
    fn deref_mut(&mut self) -> &mut ErrorDetails {
        &mut self.0
    }
}

impl HttpError {
    /// Creates an error with the default caching for its status code.
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self(Box::new(ErrorDetails {
            status,
            message: message.into(),
            hint: String::new(),
            caching: ErrorCaching::ByStatus,
            headers: HeaderMap::new(),
            json: None,
        }))
    }

    /// Creates an error for an invalid URL (400), which caches may store.
    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Creates an error for an invalid header (400). It is not cached, because caches would also return it to clients
    /// that do not send the header.
    pub(crate) fn bad_header(message: impl Into<String>) -> Self {
        Self::bad_request(message).with_caching(ErrorCaching::Never)
    }

    /// Adds a hint to the error, which tells the user what to do.
    pub(crate) fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = hint.into();
        self
    }

    /// Sets how long HTTP caches may store the error response.
    pub(crate) fn with_caching(mut self, caching: ErrorCaching) -> Self {
        self.caching = caching;
        self
    }

    /// Adds a header to the error response.
    pub(crate) fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// Sets the `Ipfs-Uri` header to the URI of the requested content, if there is one.
    pub(crate) fn with_ipfs_uri(self, uri: Option<HeaderValue>) -> Self {
        match uri {
            Some(uri) => self.with_header(headers::IPFS_URI, uri),
            None => self,
        }
    }

    /// Sets the `Retry-After` header to this number of seconds.
    pub(crate) fn with_retry_after(self, seconds: u64) -> Self {
        self.with_header(header::RETRY_AFTER, HeaderValue::from(seconds))
    }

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

impl From<Denied> for HttpError {
    fn from(denied: Denied) -> Self {
        let mut error = Self::new(denied.status, denied.message).with_hint(denied.hint);
        error.headers.extend(denied.link.map(|link| (header::LINK, link)));
        error
    }
}

impl From<PathError> for HttpError {
    fn from(error: PathError) -> Self {
        let hint =
            "clients resolve dot segments before they send a request; with curl, leave out --path-as-is";
        Self::bad_request(error.to_string()).with_hint(if error == PathError::DotSegment { hint } else { "" })
    }
}

/// Returns the `Cache-Control` value for an error. It is always set, because caches would otherwise apply heuristics.
fn cache_control(status: StatusCode, caching: ErrorCaching) -> HeaderValue {
    HeaderValue::from_static(match (caching, status.as_u16()) {
        // Server errors may be temporary.
        (ErrorCaching::Never, _) | (_, 500..) => "no-store",
        (ErrorCaching::PathNotFound, _) => "public, max-age=86400",
        (ErrorCaching::InvalidUrl, _) | (ErrorCaching::ByStatus, 300..=399 | 400 | 406) => {
            "public, max-age=3600"
        }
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
            assert_eq!(told(ErrorCaching::InvalidUrl), fixed("public, max-age=3600"), "{status}");
            assert_eq!(told(ErrorCaching::PathNotFound), fixed("public, max-age=86400"), "{status}");
        }
    }
}
