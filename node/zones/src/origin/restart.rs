//! The wait for an application that restarts. A refused connection has carried nothing, so any request can try again.

use std::time::Duration;

use tokio::time::Instant;

use super::exchange::NoResponse;
use crate::zone::ActiveZone;
use crate::zone::state::Presence;

/// How long requests wait from the first refusal on. Later ones fail at once.
const RESTART_WAIT: Duration = Duration::from_secs(10);
/// The time between their attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Notes the result of an attempt, and returns the pause before the next one, if the request should make one.
///
/// Only the single origin of an application is awaited, once it has answered: otherwise there is another one to ask, or its
/// address may be wrong. `limit` is the zone's timeout.
pub(super) fn pause_after(
    zone: &ActiveZone,
    error: Option<&NoResponse>,
    limit: Duration,
) -> Option<Duration> {
    if !zone.policy.app || zone.origins.len() > 1 || !zone.holders.is_empty() {
        return None;
    }
    let mut presence = zone.state.presence.lock();
    *presence = match (error, *presence) {
        (None, _) => Presence::Answering,
        (Some(error), _) if !error.is_refused => return None,
        // A probe may have found that long before this request.
        (Some(_), Presence::Answering) => {
            Presence::RefusingSince(zone.state.down_since.lock().map_or_else(Instant::now, Instant::from))
        }
        (Some(_), known @ (Presence::Unknown | Presence::RefusingSince(_))) => known,
    };
    let Presence::RefusingSince(since) = *presence else { return None };
    (since.elapsed() < RESTART_WAIT.min(limit)).then_some(RETRY_PAUSE)
}
