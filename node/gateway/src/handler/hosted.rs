//! Requests for the host name of a site or a zone. None of the gateway's own paths and headers apply to them.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header};

use super::signed;
use crate::counters::{CountedByServer, HostCounters};
use crate::error::HttpError;
use crate::extensions::{
    LoginChallenge, NoTimeLimit, OriginSocket, RequestTransport, Upgrade, WebSocketRequest,
};
use crate::headers;
use crate::hosts::service::{SiteTerms, served_site};
use crate::hosts::{Hosted, ZoneContext, ZoneHandler};
use crate::request::client;
use crate::request::host::{self, RequestHost};
use crate::request::host_command::HostCommand;
use crate::response::stored::ZoneFiles;
use crate::state::GatewayState;

/// The site or zone that a request is for.
pub(super) struct HostRoute {
    /// The host, in lower case.
    host: RequestHost,
    hosted: Hosted,
    /// The terms of a site.
    terms: SiteTerms,
    peer: IpAddr,
}

impl HostRoute {
    /// Returns the site or zone for a request; `None` if the gateway answers it, which also rejects an invalid host.
    pub(super) fn find(state: &GatewayState, head: &Parts, peer: IpAddr) -> Option<Self> {
        if head.method == Method::CONNECT || HostCommand::from_request(head).is_some() {
            return None;
        }
        let is_tls = head.extensions.get::<RequestTransport>().is_some_and(|transport| transport.is_tls);
        let mut host = host::parse(head, is_tls, host::is_trusted_proxy(&state.settings, peer)).ok()?;
        host.name.make_ascii_lowercase();
        let hosted = state.content.hosted(&host.name, head.uri.path())?;
        // A site has no WebSockets, and its name may be the one under which other nodes reach this one.
        let is_peer = matches!(hosted, Hosted::Site(_))
            && is_web_socket(head)
            && host.is_https
            && head.uri.path() == "/";
        // The version and its terms must come from the same moment.
        let hosts = state.content.hosts().filter(|_| matches!(hosted, Hosted::Site(_)));
        let site = hosts.and_then(|hosts| hosts.site(&host.name));
        let (hosted, terms) =
            site.map_or((hosted, SiteTerms::default()), |site| (Hosted::Site(site.version), site.terms));
        (!is_peer).then_some(Self { host, hosted, terms, peer })
    }

    /// Returns the site or zone.
    pub(super) fn hosted(&self) -> Hosted {
        self.hosted.clone()
    }

    pub(super) fn counters(&self) -> Option<Arc<HostCounters>> {
        match &self.hosted {
            Hosted::Site(_) => self.terms.counters.clone(),
            Hosted::Zone(zone) => zone.counters()?.downcast().ok(),
        }
    }

    /// Returns the response of the site or zone.
    pub(super) async fn respond(self, state: Arc<GatewayState>, head: Parts, body: Body) -> Response<Body> {
        let (is_preview, counters) = (self.terms.is_preview, self.counters());
        let mut response = self.respond_if_allowed(state, head, body).await;
        if let Some(counters) = counters {
            response.extensions_mut().insert(counters);
        }
        if is_preview {
            response.headers_mut().insert("x-robots-tag", HeaderValue::from_static("noindex"));
        }
        response
    }

    async fn respond_if_allowed(
        self,
        state: Arc<GatewayState>,
        mut head: Parts,
        body: Body,
    ) -> Response<Body> {
        if let Err(error) = self.check(&state, &head) {
            return error.into_response_for(&head.headers);
        }
        if self.terms.key.is_none() && !matches!(&self.hosted, Hosted::Zone(zone) if zone.needs_signature()) {
            return self.dispatch(state, head, body).await;
        }
        let admitted = match &self.terms.password {
            Some(password) => signed::check_password(password, &head),
            None => signed::admit(&state, &self.host.name, &mut head).await,
        };
        if let Err(error) = admitted {
            return error.into_response_for(&head.headers);
        }
        let mut response = self.dispatch(state, head, body).await;
        signed::keep_private(&mut response);
        response
    }

    async fn dispatch(self, state: Arc<GatewayState>, head: Parts, body: Body) -> Response<Body> {
        let Self { host, hosted, terms, peer } = self;
        match hosted {
            Hosted::Site(version) => {
                super::site::respond(&state, &served_site(version, terms), host, head, peer).await
            }
            Hosted::Zone(zone) => {
                let client = host::client_address(&state.settings, &head.headers, peer);
                let context = ZoneContext {
                    client,
                    is_trusted: state.content.is_trusted_by_zones(client)
                        && client::is_address_known(&state.settings, &head.headers, peer),
                    is_from_proxy: host::is_trusted_proxy(&state.settings, peer),
                    host: host.name,
                    port: host.port,
                    is_https: host.is_https,
                    files: Arc::new(ZoneFiles { state, spans: head.extensions.get().cloned() }),
                };
                respond_from_zone(zone, head, body, context).await
            }
        }
    }

    /// Checks that the host is unambiguous, and that the request does not have to use HTTPS.
    fn check(&self, state: &GatewayState, head: &Parts) -> Result<(), HttpError> {
        // RFC 9113, section 8.3.1.
        if head.version == Version::HTTP_2
            && let (Some(authority), Some(host)) = (head.uri.authority(), head.headers.get(header::HOST))
            && !authority.as_str().as_bytes().eq_ignore_ascii_case(host.as_bytes())
        {
            return Err(HttpError::bad_header("Host and :authority differ"));
        }
        let redirect =
            state.https_redirect.as_ref().and_then(|https| https.redirect(&state.settings, head, self.peer));
        redirect.map_or(Ok(()), Err)
    }
}

/// Returns whether a request asks for a WebSocket.
fn is_web_socket(head: &Parts) -> bool {
    head.extensions.get::<Upgrade>() == Some(&Upgrade::WebSocket)
}

/// Passes a request to a zone, without another upgrade than a WebSocket, and without a second name for its host.
async fn respond_from_zone(
    zone: Arc<dyn ZoneHandler>,
    mut head: Parts,
    body: Body,
    context: ZoneContext,
) -> Response<Body> {
    let is_forwarded = is_web_socket(&head) && zone.forwards_web_sockets();
    if is_forwarded {
        head.extensions.insert(WebSocketRequest);
    } else if headers::has_directive(&head.headers, &header::UPGRADE, "websocket") {
        // The client may already have sent frames, which must not be read as requests.
        let error = HttpError::new(StatusCode::NOT_IMPLEMENTED, "this server does not forward WebSockets");
        return error.with_header(header::CONNECTION, HeaderValue::from_static("close")).into_response();
    }
    // Other upgrades are only offers. Java's client, for example, offers h2c with each request.
    head.headers.remove(header::UPGRADE);
    if let Some(Ok(authority)) =
        head.uri.authority().map(|authority| HeaderValue::from_str(authority.as_str()))
    {
        head.headers.insert(header::HOST, authority);
        head.uri = head.uri.path_and_query().cloned().map_or_else(Uri::default, Uri::from);
    }
    head.extensions.insert(CountedByServer);
    let mut response = zone.respond(Request::from_parts(head, body), context).await;
    if is_forwarded && response.extensions().get::<OriginSocket>().is_some() {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        response.headers_mut().insert(header::UPGRADE, HeaderValue::from_static("websocket"));
        response.extensions_mut().insert(Upgrade::WebSocket);
    } else if is_forwarded && response.extensions().get::<LoginChallenge>().is_none() {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    } else if response.status().is_informational() {
        return HttpError::new(StatusCode::BAD_GATEWAY, "the origin sent no final response").into_response();
    }
    response.extensions_mut().insert(NoTimeLimit);
    response
}
