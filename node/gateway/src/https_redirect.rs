//! Redirects from HTTP to HTTPS.
//!
//! They apply only to host names in the current certificate. Clients are therefore never redirected to a host that does
//! not belong to the operator or that causes a browser warning, nor before there is a certificate. Requests by IP
//! address, such as health checks, are served over HTTP.

use std::net::IpAddr;
use std::num::NonZeroU16;

use http::request::Parts;
use http::{Method, StatusCode};

use crate::error::HttpError;
use crate::extensions::RequestTransport;
use crate::request::host::{self, RequestHost};
use crate::request::host_command::HostCommand;
use crate::request::{client, redirect};
use crate::settings::GatewaySettings;
use crate::tls::Acceptor;

/// The settings for redirects to HTTPS.
pub(crate) struct HttpsRedirect {
    acceptor: Acceptor,
    port: NonZeroU16,
}

impl HttpsRedirect {
    /// Creates redirects to the public port of the HTTPS listener.
    pub(crate) fn new(acceptor: Acceptor, port: NonZeroU16) -> Self {
        Self { acceptor, port }
    }

    /// Checks that a request already uses HTTPS, or does not have to.
    ///
    /// # Errors
    /// The request has to use HTTPS. GET and HEAD requests are redirected. Uploads are rejected, because their token
    /// was sent unencrypted, and a redirect would hide this from the client.
    pub(crate) fn check(
        &self,
        settings: &GatewaySettings,
        head: &Parts,
        peer: IpAddr,
    ) -> Result<(), HttpError> {
        let Some(redirect) = self.redirect(settings, head, peer) else { return Ok(()) };
        if head.method == Method::POST || HostCommand::from_request(head).is_some() {
            return Err(HttpError::new(StatusCode::FORBIDDEN, "uploads to this host need HTTPS")
                .with_hint("use https://. If the request had a token, replace it: it was sent unencrypted"));
        }
        if matches!(head.method, Method::GET | Method::HEAD) { Err(redirect) } else { Ok(()) }
    }

    /// Returns the redirect for a request that has to use HTTPS. It preserves the method.
    pub(crate) fn redirect(
        &self,
        settings: &GatewaySettings,
        head: &Parts,
        peer: IpAddr,
    ) -> Option<HttpError> {
        let is_proxy = host::is_trusted_proxy(settings, peer);
        if head.extensions.get::<RequestTransport>().is_some_and(|transport| transport.is_tls)
            || may_be_https(head, is_proxy)
        {
            return None;
        }
        // An invalid host is reported when the request is parsed.
        let RequestHost { name, .. } = host::parse(head, false, is_proxy).ok()?;
        let name = name.to_ascii_lowercase();
        if !self.acceptor.has_certificate_for(&name) {
            return None;
        }
        let mut redirect = redirect::https_redirect(&name, self.port, head.uri.path_and_query());
        if redirect.status.is_redirection() && !matches!(head.method, Method::GET | Method::HEAD) {
            redirect.status = StatusCode::PERMANENT_REDIRECT;
        }
        Some(redirect)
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
