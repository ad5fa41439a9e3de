//! The invalidation of the URLs that a successful change names, here and on the other members (RFC 9111 §4.4).

use std::sync::Arc;

use futures::future::join_all;
use http::header;
use pop_api_error::ApiError;
use pop_server::hosts::PurgeScope;
use tokio::sync::oneshot;

use super::Handler;
use crate::key::Key;
use crate::request::ZoneRequest;
use crate::rules::signature;
use crate::storage::purge;
use crate::upstream::reply::Reply;

/// A URL that this node has dropped.
struct DroppedUrl {
    target: String,
    key: Key,
    was_here: bool,
    /// The members that may have it, the owner first.
    members: Vec<u32>,
}

impl Handler {
    /// Drops the URLs here, and starts a task for the rest. Returns its end if the client must wait for that.
    pub(super) fn invalidate_after(
        self: Arc<Self>,
        request: &ZoneRequest,
        reply: &Reply,
    ) -> Option<oneshot::Receiver<()>> {
        let now = self.cache.records.now();
        let drop_here = |target: String| {
            let key =
                if request.target == *target { request.key } else { self.zone.key(&request.alias, &target) };
            DroppedUrl {
                target,
                key,
                was_here: self.cache.entries.invalidate(&key, now),
                members: Vec::new(),
            }
        };
        let mut urls = Vec::from_iter(self.changed_targets(request, reply).into_iter().map(drop_here));
        // The holder tells the others, but it does not know of an entry that has arrived here meanwhile.
        let is_late = request.is_uncached_change && urls.iter().any(|url| url.was_here);
        if reply.is_from_member() && !is_late {
            return None;
        }
        for url in &mut urls {
            url.members = self.cache.upstream.members_with_copies(&self.zone, &url.key);
            url.members.retain(|member| url.key != request.key || Some(*member) != request.uncached_at);
        }
        urls.retain(|url| url.was_here || !url.members.is_empty());
        let purged = s3_scope(request);
        if urls.is_empty() && purged.is_none() {
            return None;
        }
        let (alias, awaits_members) = (request.alias.clone(), self.zone.behaviour.awaits_invalidation);
        // A task finishes this even if the client leaves.
        let (done, finished) = oneshot::channel();
        Arc::clone(&self.cache).spawn(async move {
            join_all(urls.iter().map(|url| self.invalidate_elsewhere(&alias, url))).await;
            if let Some(scope) = purged {
                self.purge_objects(&scope).await;
            }
            drop(done);
        });
        awaits_members.then_some(finished)
    }

    fn changed_targets(&self, request: &ZoneRequest, reply: &Reply) -> Vec<String> {
        let named =
            [header::LOCATION, header::CONTENT_LOCATION].map(|name| reply.headers.get(name)?.to_str().ok());
        let named = named.into_iter().flatten().filter(|target| target.starts_with(self.zone.config.path()));
        // Another member may have a rule that ignores other parameters.
        let stored = |target: &str| [self.zone.stored_target(target.to_owned()), target.to_owned()];
        // S3 completes the upload of an object at its URL with a query.
        let object = request.is_s3_request().then(|| request.target.path());
        let mut targets: Vec<_> =
            named.chain([request.target.as_str()]).chain(object).flat_map(stored).collect();
        targets.dedup();
        targets
    }

    /// Drops a URL on the other members. If it may have been stored, a purge carries that through crashes and to absent members.
    async fn invalidate_elsewhere(&self, alias: &str, url: &DroppedUrl) {
        let DroppedUrl { target, key, was_here, members } = url;
        let was_elsewhere = !self.cache.upstream.invalidate(&self.zone, alias, target, members).await;
        // In the meantime, this node may have got a copy.
        if (self.cache.entries.invalidate(key, self.cache.records.now()) || *was_here || was_elsewhere)
            && let Err(error) = purge::record_url(&self.cache.records, &self.zone.config, target).await
        {
            tracing::warn!(error = %error, "cannot record an invalidation");
        }
    }

    /// Purges what an S3 client has changed, and waits until the connected members have done so.
    async fn purge_objects(&self, scope: &PurgeScope) {
        let records = &self.cache.records;
        if let Err(ApiError(error)) = purge::record(records, &self.zone.config, scope).await {
            tracing::warn!(error = error.message, "cannot purge what an S3 client has changed");
            return;
        }
        records.replicated().await;
    }
}

/// Returns the purge for a change by an S3 client, in a zone where such clients read from the cache. Their queries cannot be
/// listed: the SDK for Go reads an object with `?x-id=GetObject`, and each presigned URL has its own.
fn s3_scope(request: &ZoneRequest) -> Option<PurgeScope> {
    if !request.is_s3_request() || request.zone.behaviour.passes_s3_clients {
        return None;
    }
    let path = request.target.path().to_owned();
    // `DeleteObjects` has the URL of the bucket, and names the objects only in its body.
    let is_for_bucket = signature::has_parameter(request.target.query(), "delete");
    Some(if is_for_bucket { PurgeScope::Prefix(path) } else { PurgeScope::Path(path) })
}
