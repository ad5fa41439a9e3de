//! WebSockets and other upgrades, to the origin or through a holder.

use std::sync::Arc;

use http::{Response, StatusCode, header};
use pop_server::OriginSocket;
use pop_server::hosts::Body;

use crate::cache::Cache;
use crate::failure::Failure;
use crate::origin::RequestBody;
use crate::request::{MEMBER_HEADER, ZoneRequest};
use crate::upstream::holders::{PASS_HEADER, PassKind};
use crate::upstream::{Upgraded, tunnel};

/// The bytes of an upgraded connection to a holder that are buffered in each direction.
const PIPE_BUFFER: usize = 16 << 10;

/// Sends a request for an upgrade to the origin. It goes through a holder if this node is none, or cannot connect to its origin.
pub(super) async fn open(cache: &Arc<Cache>, request: &ZoneRequest, body: Body) -> Result<Upgraded, Failure> {
    if request.zone.is_remote() {
        return match open_at_holder(cache, request).await {
            Ok(upgraded) => Ok(upgraded),
            Err(Some(failure)) => Err(failure),
            Err(None) => cache.upstream.upgrade(request, body).await,
        };
    }
    match cache.upstream.upgrade(request, body).await {
        Err(failure) if !request.zone.holders.is_empty() && request.may_ask_other_holder() => {
            open_at_holder(cache, request).await.map_err(|other| other.unwrap_or(failure))
        }
        result => result,
    }
}

/// Sends a request for an upgrade to the holders. The error is `None` if none can be reached.
async fn open_at_holder(cache: &Arc<Cache>, request: &ZoneRequest) -> Result<Upgraded, Option<Failure>> {
    let upstream = &cache.upstream;
    let _request_permit = upstream.admit(request)?;
    let permit = cache.tunnels.try_acquire(request.zone.id).ok_or(Failure::Busy)?;
    let (client, ours) = tokio::io::duplex(PIPE_BUFFER);
    let (outflow, inflow) = tunnel::split(ours);
    let (holder, mut response) = upstream.pass_to_holder(request, &RequestBody::new(outflow)).await?;
    let kind = response.headers_mut().remove(PASS_HEADER).map(|value| PassKind::parse(&value));
    let Some(PassKind::Upgrade(protocol)) = kind else {
        let reply = upstream.member_reply(request, &request.method, response, holder);
        return Ok(Upgraded::No(Box::new(reply)));
    };
    let (mut head, body) = response.into_parts();
    head.status = StatusCode::SWITCHING_PROTOCOLS;
    head.headers.remove(MEMBER_HEADER);
    head.headers.insert(header::UPGRADE, protocol);
    head.extensions.insert(OriginSocket::new(client));
    cache.spawn(async move {
        inflow.copy(body).await;
        drop(permit);
    });
    Ok(Upgraded::Yes(Response::from_parts(head, Body::empty())))
}

/// Joins the origin's upgraded connection with the bodies of a member's request and its response. Other responses stay.
pub(super) async fn join_with_member(
    cache: &Arc<Cache>,
    mut response: Response<Body>,
    from_member: Body,
    asked: PassKind,
) -> Result<Response<Body>, Failure> {
    let Some(socket) = response.extensions_mut().remove::<OriginSocket>() else { return Ok(response) };
    let (outflow, inflow) = tunnel::split(socket.take().ok_or(Failure::Unreachable)?);
    cache.spawn(inflow.copy(from_member));
    let accepted = response.headers_mut().remove(header::UPGRADE).map_or(asked, PassKind::Upgrade);
    *response.status_mut() = StatusCode::OK;
    response.headers_mut().insert(PASS_HEADER, accepted.to_value());
    Ok(response.map(|_| outflow))
}
