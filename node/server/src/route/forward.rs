//! The way of a request to the handler of its route. None of the gateway's own paths and headers apply to it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::body::Body;
use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode, Uri, header};

use crate::access::users::AccessSources;
use crate::error::HttpError;
use crate::extensions::{
    LoginChallenge, NoTimeLimit, OriginSocket, Upgrade, UpgradeOffer, UploadState, WebSocketRequest,
};
use crate::headers;
use crate::request::facts::RareField;
use crate::route::handler::{HandlerContext, HostHandler};

/// Passes a request to a handler, with an extension instead of its `Upgrade` header, and without a second name for its host.
pub async fn forward(
    access: &AccessSources,
    handler: Arc<dyn HostHandler>,
    context: HandlerContext,
    mut head: Parts,
    body: Body,
) -> Response<Body> {
    let facts = context.visitor.facts;
    let has_upgrade = facts.may_have(RareField::Upgrade);
    let is_forwarded =
        has_upgrade && head.extensions.get() == Some(&Upgrade::WebSocket) && handler.forwards_web_sockets();
    if is_forwarded {
        head.extensions.insert(WebSocketRequest);
    } else if has_upgrade && headers::has_directive(&head.headers, &header::UPGRADE, "websocket") {
        // The client may already have sent frames, which must not be read as requests.
        let error = HttpError::new(StatusCode::NOT_IMPLEMENTED, "this server does not forward WebSockets");
        return error.with_header(header::CONNECTION, HeaderValue::from_static("close")).into_response();
    }
    // Other upgrades are only offers. Java's client, for example, offers h2c with each request.
    let offer = has_upgrade.then(|| head.headers.remove(header::UPGRADE)).flatten();
    let offer = offer.filter(|_| head.extensions.get() == Some(&Upgrade::Other));
    if let Some(protocols) = &offer {
        head.extensions.insert(UpgradeOffer(protocols.clone()));
    }
    if let Some(upload) = head.extensions.get::<Arc<UploadState>>() {
        upload.is_for_handler.store(true, Ordering::Relaxed);
    }
    if let Some(Ok(authority)) =
        head.uri.authority().map(|authority| HeaderValue::from_bytes(authority.as_str().as_bytes()))
    {
        head.headers.insert(header::HOST, authority);
        head.uri = head.uri.path_and_query().cloned().map_or_else(Uri::default, Uri::from);
    }
    access.hide_tokens(&mut head.headers, facts);
    let mut response = handler.respond(Request::from_parts(head, body), context).await;
    if (is_forwarded || offer.is_some()) && response.extensions().get::<OriginSocket>().is_some() {
        let protocol = offer.unwrap_or(HeaderValue::from_static("websocket"));
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        response.headers_mut().entry(header::UPGRADE).or_insert(protocol);
        response.extensions_mut().insert(if is_forwarded { Upgrade::WebSocket } else { Upgrade::Other });
    } else if is_forwarded && response.extensions().get::<LoginChallenge>().is_none() {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    } else if response.status().is_informational() {
        return HttpError::new(StatusCode::BAD_GATEWAY, "the origin sent no final response").into_response();
    }
    response.extensions_mut().insert(NoTimeLimit);
    response
}
