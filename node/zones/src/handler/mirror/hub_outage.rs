//! The answers that follow from the stored lists of a model while the hub fails.
//!
//! A program that loads a model asks for other paths than its download: by the branch instead of the commit, and for optional
//! files that the model lacks. It repeats each request that fails.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use percent_encoding::percent_decode_str;
use pop_gateway::hosts::Body;

use super::reads::{MAX_DOCUMENT, MirrorReads, Traced, has_failed, next_page, stored};
use crate::mirror::huggingface::{HubPath, api_path, is_commit};
use crate::mirror::listing::{Revision, TreeItem, WHOLE_TREE, escape, is_within, revision_paths};
use crate::mirror::refused::Refused;
use crate::mirror::text;
use crate::request::ZoneRequest;
use crate::rules::fields;
use crate::trace::Staleness;

/// The header that keeps a member from replacing an answer by one from its own lists.
pub(super) const FROM_PIN: HeaderName = HeaderName::from_static("pop-from-pin");
/// The number of pages of a tree that are read for one client.
const MAX_PAGES: usize = 64;

/// The search for an answer to one request.
struct StoredModel<'a> {
    reads: &'a MirrorReads<'a>,
    path: &'a HubPath,
    /// Whether only the responses on this node count.
    is_local: bool,
}

/// Sends a request, and replaces its failure if the mirror knows the answer.
pub(super) async fn send(reads: &MirrorReads<'_>, request: ZoneRequest) -> Traced {
    let Some(path) = reads.hub_path(request.target.as_str()) else { return reads.send(request).await };
    let query = request.target.query().unwrap_or_default().to_ascii_lowercase();
    let derive = async {
        match (StoredModel { reads, path: &path, is_local: true }).answer(&query).await {
            None if reads.context.is_some() && has_members(reads) => {
                StoredModel { reads, path: &path, is_local: false }.answer(&query).await
            }
            answer => answer,
        }
    };
    let target = request.target.clone();
    let mut sent = pin!(reads.send(request));
    let first = tokio::select! {
        biased;
        answer = &mut sent => Some(answer),
        () = reads.wait_for_origin() => None,
    };
    // The stale answers for a branch can be those of different commits.
    let is_missing = first.as_ref().is_none_or(|(result, trace)| {
        let is_refused = result
            .as_ref()
            .is_ok_and(|answer| reads.mirror.kind.needs_login(answer.status(), answer.headers()));
        let headers = result.as_ref().ok().map(Response::headers);
        let is_deleted =
            headers.and_then(|headers| text(headers, "x-error-code")) == Some("RevisionNotFound");
        let is_from_pin = headers.is_some_and(|headers| headers.contains_key(FROM_PIN));
        has_failed(result)
            || headers.and_then(Refused::of) == Some(Refused::Everything)
            || (trace.staleness == Staleness::OriginFailed && !is_deleted && !is_from_pin)
            || ((is_refused || is_deleted) && reads.has_public_pin(&path))
    });
    // The client's own token can get a current answer.
    let has_other_way = reads.headers.contains_key(header::AUTHORIZATION)
        && matches!(&first, Some((Ok(refusal), _)) if reads.mirror.kind.needs_login(refusal.status(), refusal.headers()));
    let local = StoredModel { reads, path: &path, is_local: true };
    if (is_missing || Box::pin(local.is_ahead_of_files(target.as_str())).await)
        && !has_other_way
        && reads.refusal(target.as_str()).is_none()
        && let Some(response) = Box::pin(derive).await
    {
        return (Ok(response), stored(Staleness::OriginFailed));
    }
    match first {
        Some(answer) => answer,
        None => sent.await,
    }
}

/// Answers a member, which derives answers itself, but cannot know that a pin outlasts a refusal.
pub(crate) async fn send_for_member(reads: &MirrorReads<'_>, request: ZoneRequest) -> Traced {
    if reads.hub_path(request.target.as_str()).is_some_and(|path| reads.has_public_pin(&path)) {
        let (mut result, trace) = send(reads, request).await;
        if let Ok(answer) = &mut result
            && trace.staleness == Staleness::OriginFailed
        {
            answer.headers_mut().insert(FROM_PIN, HeaderValue::from(1));
        }
        return (result, trace);
    }
    reads.send(request).await
}

/// Stores the tree of a model in the background. Before version 1, `huggingface_hub` downloads one without it.
pub(super) fn fetch_tree_for_old_client(reads: &MirrorReads<'_>, target: &str) {
    let is_old = text(reads.headers, header::USER_AGENT).is_some_and(|agent| agent.contains("hf_hub/0."));
    let Some(path) = reads.hub_path(target).filter(|path| is_old && path.action == "revision") else {
        return;
    };
    let handler = Arc::clone(reads.handler);
    reads.handler.cache.spawn(async move {
        let Some(mirror) = handler.zone.source.as_mirror() else { return };
        let reads =
            MirrorReads { handler: &handler, mirror, headers: &HeaderMap::new(), context: None, login: None };
        let model = StoredModel { reads: &reads, path: &path, is_local: false };
        if let Some((revision, _)) = model.revision().await {
            model.pages(&revision.sha, WHOLE_TREE[0]).await;
        }
    });
}

impl StoredModel<'_> {
    async fn answer(&self, query: &str) -> Option<Response<Body>> {
        let HubPath { repository, action, revision, file } = self.path;
        let described = self.revision().await;
        if matches!(action.as_str(), "" | "revision") {
            return described
                .filter(|_| query.is_empty() || query == "expand=sha")
                .map(|(_, index)| index.map(Body::from));
        }
        let described = described.map(|(described, _)| described);
        let commit =
            described.as_ref().map(|described| &described.sha).or(is_commit(revision).then_some(revision))?;
        let name = percent_decode_str(file).decode_utf8().ok()?;
        let name = name.trim_end_matches('/');
        if action == "resolve"
            && let Some(pointer) =
                self.read(&self.reads.target(&format!("{repository}/resolve/{commit}/{file}"))).await
        {
            return Some(unstored(pointer.map(Body::from)));
        }
        let mut tree = None;
        for spelling in WHOLE_TREE {
            if tree.is_none() {
                tree = self.pages(commit, spelling).await;
            }
        }
        let is_absent = match &tree {
            Some(items) => !items.iter().any(|item| is_within(&item.path, name)),
            None => described.as_ref()?.lacks(name),
        };
        if is_absent {
            return Some(entry_not_found(commit));
        }
        let is_plain = query
            .split('&')
            .all(|part| ["", "recursive=true", "recursive=false", "expand=false"].contains(&part));
        let mut items = tree.filter(|_| action == "tree" && is_plain)?;
        items.retain(|item| item.is_listed_in(name, query.contains("recursive=true")));
        Some(json(serde_json::to_vec(&items).ok()?))
    }

    /// Returns whether the description of a pinned model names a later commit, whose files the client would not get.
    async fn is_ahead_of_files(&self, target: &str) -> bool {
        let reads = self.reads;
        if !matches!(self.path.action.as_str(), "" | "revision")
            || reads.headers.contains_key(header::AUTHORIZATION)
            || !reads.has_public_pin(self.path)
        {
            return false;
        }
        let current =
            reads.read_soon(target, Method::GET).await.and_then(|index| Revision::parse(index.body()));
        let Some((current, (pinned, _))) = current.zip(self.revision().await) else { return false };
        if current.sha == pinned.sha {
            return false;
        }
        let tree = self.pages(&pinned.sha, WHOLE_TREE[0]).await.unwrap_or_default();
        let folder = format!("{}/resolve/{}/", self.path.repository, self.path.revision);
        let sample = tree
            .iter()
            .filter(|item| item.file_size().is_some())
            .map(|item| reads.target(&format!("{folder}{}", escape(&item.path).replace("%2F", "/"))))
            .find(|target| reads.hub_path(target).is_some_and(|path| path.is_content()));
        let Some(Ok(request)) = sample.map(|target| reads.prepare(&target, Method::GET, &[])) else {
            return false;
        };
        let is_served = tokio::select! {
            biased;
            (result, trace) = reads.send_to_cache(request) => {
                trace.staleness == Staleness::Fresh
                    && result.is_ok_and(|answer| matches!(answer.status().as_u16(), 200 | 404))
            }
            () = reads.wait_for_origin() => false,
        };
        !is_served || reads.has_failed_file(reads.mirror.repository(target).as_deref())
    }

    /// Returns the newest description of the revision, or of those whose commit was downloaded with its tree.
    async fn revision(&self) -> Option<(Revision, Response<Bytes>)> {
        let wanted = &self.path.revision;
        let mut found = Vec::new();
        for path in revision_paths(&self.path.repository, wanted) {
            let target = self.reads.target(&path);
            let mut index = self.reads.read_local(&target).await;
            if index.is_none() && found.is_empty() && !self.is_local {
                index = self
                    .reads
                    .read_soon(&target, Method::GET)
                    .await
                    .map(|index| (index, std::time::UNIX_EPOCH));
            }
            if let Some((index, time)) = index
                && let Some(revision) =
                    Revision::parse(index.body()).filter(|found| !is_commit(wanted) || found.sha == *wanted)
            {
                found.push(((self.has_tree(&revision.sha).await, time), (revision, index)));
            }
        }
        found.into_iter().max_by_key(|(rank, _)| *rank).map(|(_, described)| described)
    }

    async fn has_tree(&self, commit: &str) -> bool {
        for query in WHOLE_TREE {
            if let Ok(request) = self.reads.prepare(&self.tree(commit, query), Method::GET, &[])
                && (self.reads.pinned(&request).is_some() || self.reads.cached(&request).await.is_some())
            {
                return true;
            }
        }
        false
    }

    fn tree(&self, commit: &str, query: &str) -> String {
        self.reads.target(&format!("{}/tree/{commit}?{query}", api_path(&self.path.repository)))
    }

    /// Returns the items of all pages of a tree.
    async fn pages(&self, commit: &str, query: &str) -> Option<Vec<TreeItem>> {
        let mut target = self.tree(commit, query);
        let mut items = Vec::new();
        let mut space = MAX_DOCUMENT;
        for _ in 0..MAX_PAGES {
            let page = self.read(&target).await?;
            space = space.checked_sub(page.body().len())?;
            items.extend(serde_json::from_slice::<Vec<TreeItem>>(page.body()).ok()?);
            let Some(next) = next_page(page.headers()) else { return Some(items) };
            target = next;
        }
        None
    }

    async fn read(&self, target: &str) -> Option<Response<Bytes>> {
        if self.is_local {
            Some(self.reads.read_local(target).await?.0)
        } else {
            self.reads.read_soon(target, Method::GET).await
        }
    }
}

fn has_members(reads: &MirrorReads<'_>) -> bool {
    let zone = &reads.handler.zone;
    let order = reads.handler.cache.upstream.order(zone, &[0; 32]);
    zone.is_remote() || !order.before.is_empty() || !order.after.is_empty()
}

fn entry_not_found(commit: &str) -> Response<Body> {
    let mut response = json(br#"{"error":"Entry not found"}"#.to_vec());
    *response.status_mut() = StatusCode::NOT_FOUND;
    response.headers_mut().insert("x-error-code", HeaderValue::from_static("EntryNotFound"));
    response.headers_mut().insert("x-repo-commit", fields::value(commit.to_owned()));
    response
}

fn json(body: Vec<u8>) -> Response<Body> {
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static("application/json")),
        (header::CONTENT_LENGTH, body.len().into()),
    ];
    let mut response = Response::new(Body::from(body));
    response.headers_mut().extend(headers);
    unstored(response)
}

/// The answer for a commit never expires, but that for a branch does.
pub(super) fn unstored(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
