//! The responses for a host that is not a site: while the node does not know its sites yet, and for a missing preview.

use std::net::IpAddr;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response, StatusCode, header};
use pop_gateway::hosts::{Body, Hosted, ZoneContext, ZoneHandler};

use crate::node::NodeState;

/// A handler that answers with a status and a text.
struct Refusal(StatusCode, &'static str);

/// Returns the handler that answers 503 if the node does not know its sites, unless the request is for the gateway.
pub(super) fn handler(node: &NodeState, host: &str, path: &str) -> Option<Hosted> {
    if !node.records.is_blank() {
        return None;
    }
    let is_for_gateway =
        is_gateway_host(node, host) || ["/ipfs/", "/ipns/"].iter().any(|prefix| path.starts_with(prefix));
    let refusal = Refusal(StatusCode::SERVICE_UNAVAILABLE, "this server has not loaded its sites yet\n");
    (!is_for_gateway).then(|| Hosted::Zone(Arc::new(refusal)))
}

/// Returns the handler that answers 404 for the name of a preview, instead of the gateway's own pages.
pub(super) fn missing_preview(node: &NodeState, host: &str) -> Option<Hosted> {
    let refusal = Refusal(StatusCode::NOT_FOUND, "this preview does not exist, or has expired\n");
    (node.sites.is_preview_name(host) && !is_gateway_host(node, host))
        .then(|| Hosted::Zone(Arc::new(refusal)))
}

/// Returns whether a host is an address, or a name of the gateway itself.
pub(super) fn is_gateway_host(node: &NodeState, host: &str) -> bool {
    let is_own = |name: &String| {
        let name = name.to_ascii_lowercase();
        host == name || [".ipfs.", ".ipns."].iter().any(|kind| host.ends_with(&format!("{kind}{name}")))
    };
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() || node.config.gateway_hosts.iter().any(is_own)
}

impl ZoneHandler for Refusal {
    fn respond(self: Arc<Self>, _: Request<Body>, _: ZoneContext) -> BoxFuture<'static, Response<Body>> {
        let mut response = Response::new(Body::from(self.1));
        *response.status_mut() = self.0;
        let headers =
            [(header::CONTENT_TYPE, "text/plain; charset=utf-8"), (header::CACHE_CONTROL, "no-store")];
        response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
        if self.0.is_server_error() {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("10"));
        }
        std::future::ready(response).boxed()
    }
}
