//! The owner's own page for an origin that is down: the start page of a site, which all members have.

use std::sync::Arc;

use axum::body::Body;
use http::{Method, Request, Response, StatusCode, header};
use pop_server::{Target, Visitor};

use super::site;
use crate::state::GatewayState;

/// Gives an outage page the body of the start page of a site. It stays as it is unless everyone can read that.
pub(super) async fn insert(
    state: &Arc<GatewayState>,
    name: &str,
    visitor: &Visitor,
    is_head: bool,
    response: &mut Response<Body>,
) {
    let find = |name: &str| state.router.route(name, "/");
    let Some(mut route) = find(name) else { return };
    if let Target::Site(alias) = &route.target
        && let Some(site) = alias.terms.alias_of.as_deref().and_then(find)
    {
        route = site;
    }
    let Target::Site(served) = &route.target else { return };
    if route.settings.guards().any(|guard| guard.is_private()) {
        return;
    }
    let mut head = Request::new(()).into_parts().0;
    head.method = if is_head { Method::HEAD } else { Method::GET };
    let (page, body) = site::respond(state, served, visitor, head).await.into_parts();
    if page.status != StatusCode::OK {
        return;
    }
    *response.body_mut() = body;
    let headers = response.headers_mut();
    for name in [header::CONTENT_TYPE, header::CONTENT_LENGTH, header::CONTENT_SECURITY_POLICY] {
        headers.remove(&name);
        page.headers.get_all(&name).iter().for_each(|line| _ = headers.append(&name, line.clone()));
    }
}
