//! The visitor behind a request: the host that it asks for, its address, and how far it is trusted.

use std::net::IpAddr;

use http::request::Parts;
use ipnet::IpNet;

use super::facts::{RareField, RequestFacts};
use super::host::{self, RequestHost};
use crate::error::HttpError;
use crate::extensions::RequestTransport;

/// What the gateway knows about the sender of a request. It is found once, before the route.
#[derive(Clone, Debug)]
pub struct Visitor {
    /// The host as the client has written it. Only the gateway's own paths get a request with an invalid one.
    host: Result<RequestHost, HttpError>,
    /// The name of the host in lower case, if the client has written it differently.
    lower_name: Option<String>,
    /// The remote address of the connection.
    pub peer: IpAddr,
    /// Whether the connection uses TLS.
    pub is_tls: bool,
    /// Whether `client` is the real sender, and not a proxy that does not report it.
    pub is_address_known: bool,
    /// The client's address: that of the peer, or the one reported by trusted proxies.
    pub client: IpAddr,
    /// Whether the client's address is known, and in the networks that zones trust.
    pub is_trusted: bool,
    /// Whether the peer is a trusted proxy. If not, `Forwarded` and `X-Forwarded-` headers may be forged.
    pub is_from_proxy: bool,
    /// The rare headers that the client has sent.
    pub facts: RequestFacts,
}

impl Visitor {
    /// Returns its request as the rules of `_redirects` see it.
    pub fn rule_request<'a>(
        &'a self,
        uri: &'a http::Uri,
        headers: &'a http::HeaderMap,
    ) -> pop_web_rules::RuleRequest<'a> {
        pop_web_rules::RuleRequest {
            host: self.host_name(),
            port: self.port(),
            is_https: self.is_https(),
            path: pop_web_rules::RulePath::new(uri.path()),
            query: uri.query().unwrap_or_default(),
            headers,
        }
    }

    /// Returns the visitor of a request behind these trusted proxies. `is_in_trusted_network` judges the client's address.
    pub fn of_request(
        proxies: &[IpNet],
        head: &Parts,
        peer: IpAddr,
        is_in_trusted_network: impl FnOnce(IpAddr) -> bool,
    ) -> Self {
        let is_tls = head.extensions.get::<RequestTransport>().is_some_and(|transport| transport.is_tls);
        let is_from_proxy = host::is_trusted_proxy(proxies, peer);
        let facts = RequestFacts::of(&head.headers);
        let is_forwarded = facts.may_have(RareField::Forwarding);
        let client = if is_forwarded {
            host::client_address(proxies, &head.headers, peer)
        } else {
            peer.to_canonical()
        };
        let is_address_known = !is_forwarded || (is_from_proxy && host::has_forwarded_client(&head.headers));
        Self {
            is_tls,
            is_address_known,
            client,
            is_trusted: is_address_known && is_in_trusted_network(client),
            is_from_proxy,
            facts,
            ..Self::direct(host::parse(head, is_tls, is_from_proxy && is_forwarded), peer)
        }
    }

    /// Returns an untrusted visitor that has connected without TLS and without a proxy.
    pub fn direct(host: Result<RequestHost, HttpError>, peer: IpAddr) -> Self {
        let name = host.as_ref().map_or("", |host| &host.name);
        Self {
            lower_name: name.bytes().any(|byte| byte.is_ascii_uppercase()).then(|| name.to_ascii_lowercase()),
            host,
            peer,
            is_tls: false,
            is_address_known: true,
            client: peer.to_canonical(),
            is_trusted: false,
            is_from_proxy: false,
            facts: RequestFacts::UNKNOWN,
        }
    }

    /// Returns the host as the client has written it.
    ///
    /// # Errors
    /// The host is invalid, repeated, or missing in an HTTP/1.1 request.
    pub fn host(&self) -> Result<&RequestHost, HttpError> {
        self.host.as_ref().map_err(HttpError::clone)
    }

    /// Returns the name of the host: in lower case, without port and trailing dot. It is empty if the host is invalid.
    pub fn host_name(&self) -> &str {
        self.lower_name.as_deref().unwrap_or_else(|| self.host.as_ref().map_or("", |host| &host.name))
    }

    /// Returns the port in the client's URL, if it has one.
    pub fn port(&self) -> Option<u16> {
        self.host.as_ref().ok()?.port
    }

    /// Returns whether the client's URL begins with `https`.
    pub fn is_https(&self) -> bool {
        self.host.as_ref().is_ok_and(|host| host.is_https)
    }

    /// Returns the client's address, unless a proxy is not trusted or does not report it.
    pub fn known_client(&self) -> Option<IpAddr> {
        self.is_address_known.then_some(self.client)
    }

    /// Returns whether the client is on loopback. That gives no right over the node, because a tunnel may end there.
    pub const fn is_on_loopback(&self) -> bool {
        self.peer.to_canonical().is_loopback() && self.client.is_loopback() && self.is_address_known
    }

    /// Returns whether the host is a name below `.localhost`.
    pub fn has_localhost_name(&self) -> bool {
        self.host_name().ends_with(".localhost")
    }
}
