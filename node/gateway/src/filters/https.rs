//! The filter that redirects from HTTP to HTTPS.
//!
//! It applies to host names in the current certificate, and to those that the operator has listed. These are redirected
//! even without a certificate, so that no password is sent unencrypted. Clients are never redirected to a host that does
//! not belong to the operator. Requests by IP address, such as health checks, are served over HTTP.

use std::collections::HashSet;
use std::num::NonZeroU16;

use http::request::Parts;
use http::{Method, StatusCode};

use super::{Filter, FilterState, Verdict};
use crate::error::HttpError;
use crate::request::host_command::HostCommand;
use crate::request::visitor::Visitor;
use crate::request::{client, host, redirect};
use crate::tls::Acceptor;

/// The element of a list that stands for all names that have a certificate or wait for one.
const ALL_NAMES: &str = "*";
/// The port of HTTPS on another machine.
const DEFAULT_PORT: NonZeroU16 = NonZeroU16::new(443).expect("not zero");

/// The settings for redirects to HTTPS.
pub(crate) struct HttpsRedirect {
    acceptor: Acceptor,
    port: NonZeroU16,
}

/// The names that are never served with plain HTTP.
pub(crate) struct HttpsNames {
    names: HashSet<String>,
    /// Whether the list has [`ALL_NAMES`].
    has_all: bool,
    /// Says whether a host is an application of another member. Its publisher cannot add it to the list.
    is_application: Box<dyn Fn(&str) -> bool + Send + Sync>,
    acceptor: Option<Acceptor>,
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
}

impl HttpsNames {
    /// Creates redirects to a public port, or returns `None` for an empty list.
    pub(crate) fn new(
        names: &[String],
        acceptor: Option<&Acceptor>,
        port: Option<NonZeroU16>,
    ) -> Option<Self> {
        let mut listed: HashSet<_> = names.iter().map(|name| name.to_ascii_lowercase()).collect();
        let has_all = listed.remove(ALL_NAMES);
        let port = port.unwrap_or(DEFAULT_PORT);
        (!names.is_empty()).then(|| Self {
            names: listed,
            has_all,
            is_application: Box::new(|_| false),
            acceptor: acceptor.cloned(),
            port,
        })
    }

    /// Adds the applications of other members that have a certificate or wait for one.
    pub(crate) fn with_applications(
        self,
        is_application: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { is_application: Box::new(is_application), ..self }
    }

    fn contains(&self, host: &str) -> bool {
        let is_meant = || self.has_all || (self.is_application)(host);
        self.names.contains(host)
            || (is_meant()
                && self.acceptor.as_ref().is_some_and(|acceptor| acceptor.expects_certificate_for(host)))
    }
}

impl Filter for HttpsOnly {
    fn on_request<'a>(
        &'a self,
        state: &'a FilterState,
        visitor: &'a Visitor,
        head: &'a mut Parts,
    ) -> Verdict<'a> {
        let Some(port) = redirect_port(state, visitor, head) else { return Verdict::Pass };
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
            Self::ReadsAndUploads | Self::AllMethods => {
                if redirect.status.is_redirection() && !is_read {
                    redirect.status = StatusCode::PERMANENT_REDIRECT;
                }
                Verdict::Refuse(redirect)
            }
        }
    }
}

/// Returns the port to which a request is redirected, if it is.
fn redirect_port(state: &FilterState, visitor: &Visitor, head: &Parts) -> Option<NonZeroU16> {
    if visitor.is_tls {
        return None;
    }
    let host = visitor.host_name();
    let listed = state.https_names.as_ref().filter(|names| names.contains(host)).map(|names| names.port);
    let certified = || {
        let redirect = state.https_redirect.as_ref()?;
        redirect.acceptor.has_certificate_for(host).then_some(redirect.port)
    };
    listed.or_else(certified).filter(|_| !may_be_https(head, visitor.is_from_proxy))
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
