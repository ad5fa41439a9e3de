//! Tells a repository that has become private from an origin that refuses all of them.

use std::time::Instant;

use http::Method;

use super::exchange::NoResponse;
use super::follow::{Followed, MirrorRequest};
use crate::mirror::text;

/// Notes that the origin has served a name of a public repository.
pub(super) fn on_served(request: &MirrorRequest, repository: String) {
    let mut state = request.zone.state.mirror.lock();
    state.refused.take_if(|(name, _)| *name == repository);
    state.served.retain(|(name, _)| *name != repository);
    state.served.insert(0, (repository, request.url.clone()));
    state.served.truncate(2);
}

/// Handles the refusal of a name of a public repository. Cancel safe.
///
/// # Errors
/// The zone takes it for an outage.
pub(super) async fn on_refused(
    request: &MirrorRequest,
    repository: String,
    refusal: &mut Followed,
) -> Result<(), NoResponse> {
    let zone = &request.zone;
    let status = refusal.response.status();
    let is_gated = text(refusal.response.headers(), "x-error-code") == Some("GatedRepo");
    if zone.policy.stale_if_refused && !is_gated && !serves_another(request, &repository).await {
        return Err(NoResponse::of_mirror(format!(
            "the origin answers {status} for what was public, and is not known to serve anything"
        )));
    }
    let earlier = zone.state.mirror.lock().refused.replace((repository.clone(), Instant::now()));
    if earlier.is_none_or(|(name, _)| name != repository) {
        tracing::warn!(zone = zone.config.name(), repository, %status, "the origin refuses a repository that was public");
    }
    Ok(())
}

async fn serves_another(request: &MirrorRequest, refused: &str) -> bool {
    let other = request.zone.state.mirror.lock().served.iter().find(|(name, _)| name != refused).cloned();
    let Some((name, url)) = other else { return false };
    let probe = MirrorRequest {
        repository: request.repository.as_ref().map(|_| name),
        login: None,
        ..request.to(Method::HEAD, url)
    };
    probe.send().await.is_ok_and(|answer| matches!(answer.response.status().as_u16(), ..400 | 404))
}
