//! The filter that redirects from HTTP to HTTPS.
//!
//! While HTTPS is on, it applies to the names that have a certificate. So that no password is sent unencrypted, a name with a
//! login or a password is redirected even without one, and so is an application that waits for one. Other requests, such as
//! health checks by IP address, are served over HTTP.

use std::num::NonZeroU16;

use http::request::Parts;
use http::{Method, StatusCode};

use super::{Filter, FilterState, Verdict};
use crate::error::HttpError;
use crate::request::host_command::HostCommand;
use crate::request::visitor::Visitor;
use crate::request::{client, host, redirect};
use crate::tls::Acceptor;

/// The settings for redirects to HTTPS.
pub(crate) struct HttpsRedirect {
    acceptor: Acceptor,
    port: NonZeroU16,
    /// Says whether a host is an application, which may have a login of its own.
    is_application: Box<dyn Fn(&str) -> bool + Send + Sync>,
}

/// A filter for requests that have to use HTTPS, with the methods to which it applies.
pub(super) enum HttpsOnly {
    /// Each request is redirected, and keeps its method.
    AllMethods {
        /// Whether the route asks for a login or a password.
        has_login: bool,
    },
    /// `GET` and `HEAD` are redirected. Uploads are refused, because their token was sent unencrypted, and a redirect would hide
    /// this from the client.
    ReadsAndUploads,
}

impl HttpsRedirect {
    /// Creates redirects to the public port of the HTTPS listener.
    pub(crate) fn new(acceptor: Acceptor, port: NonZeroU16) -> Self {
        Self { acceptor, port, is_application: Box::new(|_| false) }
    }

    /// Adds the applications that wait for a certificate.
    pub(crate) fn with_applications(
        self,
        is_application: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { is_application: Box::new(is_application), ..self }
    }

    /// Returns whether the host of a visitor needs HTTPS.
    fn applies_to(&self, visitor: &Visitor, has_login: bool) -> bool {
        let host = visitor.host_name();
        let stays_on_machine =
            || visitor.is_on_loopback() && (visitor.has_localhost_name() || client::is_loopback_host(host));
        self.acceptor.has_certificate_for(host)
            || (has_login && !self.acceptor.is_excluded(host) && !stays_on_machine())
            || ((self.is_application)(host) && self.acceptor.expects_certificate_for(host))
    }
}

impl Filter for HttpsOnly {
    fn on_request<'a>(
        &'a self,
        state: &'a FilterState,
        visitor: &'a Visitor,
        head: &'a mut Parts,
    ) -> Verdict<'a> {
        let has_login = matches!(self, Self::AllMethods { has_login: true });
        let Some(port) = redirect_port(state, visitor, head, has_login) else { return Verdict::Pass };
        let mut redirect = redirect::https_redirect(visitor.host_name(), port, head.uri.path_and_query());
        let is_read = matches!(head.method, Method::GET | Method::HEAD);
        let is_upload = head.method == Method::POST || HostCommand::from_request(head).is_some();
        match self {
            Self::ReadsAndUploads if is_upload => Verdict::Refuse(
                HttpError::new(StatusCode::FORBIDDEN, "uploads to this host need HTTPS").with_hint(
                    "use https://. If the request had a token, replace it: it was sent unencrypted",
                ),
            ),
            Self::ReadsAndUploads if !is_read => Verdict::Pass,
            Self::ReadsAndUploads | Self::AllMethods { .. } => {
                if redirect.status.is_redirection() && !is_read {
                    redirect.status = StatusCode::PERMANENT_REDIRECT;
                }
                Verdict::Refuse(redirect)
            }
        }
    }
}

/// Returns the port to which a request is redirected, if it is.
fn redirect_port(
    state: &FilterState,
    visitor: &Visitor,
    head: &Parts,
    has_login: bool,
) -> Option<NonZeroU16> {
    let redirect = state.https_redirect.as_ref().filter(|_| !visitor.is_tls)?;
    let is_plain = || !(visitor.is_from_proxy && may_be_https(head));
    (redirect.applies_to(visitor, has_login) && is_plain()).then_some(redirect.port)
}

/// Returns whether the client of a trusted proxy may have used HTTPS. A redirect to HTTPS would then create a loop.
fn may_be_https(head: &Parts) -> bool {
    match host::forwarded_scheme(&head.headers) {
        Some(scheme) => !scheme.eq_ignore_ascii_case("http"),
        None => client::came_through_proxy(&head.headers),
    }
}

#[cfg(test)]
mod tests;
