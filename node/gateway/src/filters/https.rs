//! The filter that redirects from HTTP to HTTPS.
//!
//! It applies to host names in the current certificate. With `AcmeOptions::requires_https`, it also applies to those whose
//! certificate is being ordered, so that no password is sent unencrypted in the meantime. Clients are never redirected to a
//! host that does not belong to the operator. Requests by IP address, such as health checks, are served over HTTP.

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
}

/// A filter for requests that have to use HTTPS, with the methods to which it applies.
pub(super) enum HttpsOnly {
    /// Each request is redirected, and keeps its method.
    AllMethods,
    /// `GET` and `HEAD` are redirected. Uploads are refused, because their token was sent unencrypted, and a redirect would hide
    /// this from the client.
    ReadsAndUploads,
}

impl HttpsRedirect {
    /// Creates redirects to the public port of the HTTPS listener.
    pub(crate) fn new(acceptor: Acceptor, port: NonZeroU16) -> Self {
        Self { acceptor, port }
    }

    fn applies_to(&self, visitor: &Visitor, head: &Parts) -> bool {
        !visitor.is_tls
            && !may_be_https(head, visitor.is_from_proxy)
            && self.acceptor.is_for_https(visitor.host_name())
    }
}

impl Filter for HttpsOnly {
    fn on_request<'a>(
        &'a self,
        state: &'a FilterState,
        visitor: &'a Visitor,
        head: &'a mut Parts,
    ) -> Verdict<'a> {
        let Some(https) = state.https_redirect.as_ref().filter(|https| https.applies_to(visitor, head))
        else {
            return Verdict::Pass;
        };
        let mut redirect =
            redirect::https_redirect(visitor.host_name(), https.port, head.uri.path_and_query());
        let is_read = matches!(head.method, Method::GET | Method::HEAD);
        let is_upload = head.method == Method::POST || HostCommand::from_request(head).is_some();
        match self {
            Self::ReadsAndUploads if is_upload => Verdict::Refuse(
                HttpError::new(StatusCode::FORBIDDEN, "uploads to this host need HTTPS").with_hint(
                    "use https://. If the request had a token, replace it: it was sent unencrypted",
                ),
            ),
            Self::ReadsAndUploads if !is_read => Verdict::Pass,
            Self::ReadsAndUploads | Self::AllMethods => {
                if redirect.status.is_redirection() && !is_read {
                    redirect.status = StatusCode::PERMANENT_REDIRECT;
                }
                Verdict::Refuse(redirect)
            }
        }
    }
}

/// Returns whether the client may have used HTTPS to reach a proxy. A redirect to HTTPS would then create a loop.
/// Headers from untrusted clients are believed too, because a false claim harms only the client itself. A trusted proxy
/// that does not report the scheme may have received the request over HTTPS.
fn may_be_https(head: &Parts, is_proxy: bool) -> bool {
    match host::forwarded_scheme(&head.headers) {
        Some(scheme) => !scheme.eq_ignore_ascii_case("http"),
        None => is_proxy && client::came_through_proxy(&head.headers),
    }
}

#[cfg(test)]
mod tests;
