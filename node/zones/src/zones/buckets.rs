//! Test requests for buckets, which show a wrong setting before a visitor does.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use http::{HeaderValue, Request, header};
use pop_api_error::ApiError;
use pop_rpc::{OriginCause, ZoneEntry};
use tokio::time::timeout;

use super::{Zones, no_zone};
use crate::origin::RequestBody;
use crate::request::ZoneRequest;
use crate::request::head::Head;
use crate::rules::fields::FORWARDED_HOST;
use crate::zone::ActiveZone;
use crate::zone::source::Source;

/// How long a command waits for a test request.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The number of buckets that one diagnosis asks. The next one continues with those that were never asked.
const MAX_TESTS: usize = 32;

impl Zones {
    /// Asks the bucket of the zone with this label for its start page, and returns why the zone cannot read it, with the next
    /// step. A zone without a bucket gets no request. Takes at most 3 s. Cancel safe.
    ///
    /// # Errors
    /// There is no such zone.
    pub async fn test_bucket(&self, label: &str) -> Result<Option<String>, ApiError> {
        let handler = self.find(|zone| zone.config.label().eq_ignore_ascii_case(label));
        let handler = handler.ok_or_else(|| no_zone(format!("this node has no zone {label:?}")))?;
        if !has_bucket(&handler.zone) {
            return Ok(None);
        }
        send_test(self, &handler.zone).await;
        let mut entry = handler.zone.describe();
        add_problem(self, &handler.zone, &mut entry);
        Ok(entry.origin_error)
    }

    /// Tests the buckets that were never asked or have a problem, so that [`Self::stats`] is current. Takes at most 3 s.
    /// Cancel safe.
    pub async fn test_doubtful_buckets(&self) {
        let buckets = self.cache.upstream.origin.buckets();
        let mut doubtful: Vec<_> =
            self.table.read().handlers.iter().map(|handler| Arc::clone(&handler.zone)).collect();
        doubtful
            .retain(|zone| has_bucket(zone) && (!buckets.was_asked(zone) || buckets.problem(zone).is_some()));
        doubtful.sort_by_cached_key(|zone| buckets.was_asked(zone));
        let mut tests = Vec::new();
        for zone in doubtful.iter().take(MAX_TESTS) {
            tests.push(send_test(self, zone));
        }
        join_all(tests).await;
    }
}

/// Adds the problem of a zone's bucket to its entry, unless the last request has failed.
pub(super) fn add_problem(zones: &Zones, zone: &ActiveZone, entry: &mut ZoneEntry) {
    if has_bucket(zone)
        && entry.origin_error.is_none()
        && let Some(problem) = zones.cache.upstream.origin.buckets().problem(zone)
    {
        entry.origin_error = Some(problem);
        entry.origin_cause = Some(OriginCause::BucketAccess);
    }
}

fn has_bucket(zone: &ActiveZone) -> bool {
    matches!(zone.source, Source::Bucket) && !zone.is_remote()
}

/// Sends the request past the cache. The state of the zone keeps the result.
async fn send_test(zones: &Zones, zone: &Arc<ActiveZone>) {
    let builder = Request::get(zone.config.path()).header(FORWARDED_HOST, zone.config.name());
    let Ok(mut head) = builder.body(()) else { return };
    let name = HeaderValue::from_static("pop-test");
    let Ok(request) = ZoneRequest::from_member(Arc::clone(zone), head.clone().into_parts().0, &name) else {
        return;
    };
    head.headers_mut().insert(header::RANGE, HeaderValue::from_static("bytes=0-0"));
    let origin = &zones.cache.upstream.origin;
    // The origin gets its usual time, so that a slow test does not mark it as silent for visitors.
    let body = RequestBody::default();
    let send = origin.send(&request, Head::of(&head), &body, zones.cache.upstream.silence(zone));
    if timeout(TIMEOUT, send).await.is_err() {
        origin.buckets().record_stall(zone);
    }
}
