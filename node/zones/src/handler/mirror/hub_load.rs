//! Answers the requests of a client of a hub, so that the files of one load have one commit.

use std::time::Instant;

use http::Method;

use super::hub_outage::{self, unstored};
use super::reads::{MirrorReads, Traced, has_failed};
use crate::mirror::huggingface::{HubPath, is_commit};
use crate::mirror::loads::LoadStep;
use crate::mirror::text;
use crate::request::{CONDITIONS, ZoneRequest};
use crate::trace::Staleness;

/// Sends a request. If the client's own token meets a failure, it gets what is stored for all.
pub(super) async fn send(reads: &MirrorReads<'_>, request: ZoneRequest) -> Traced {
    if reads.login.is_none() {
        return send_in_load(reads, request).await;
    }
    let target = request.target.clone();
    let conditions = request.conditions.clone();
    let method = request.method.clone();
    let own = Box::pin(reads.send(request)).await;
    let anonymous = MirrorReads { login: None, headers: &conditions, ..*reads };
    if has_failed(&own.0)
        && let Ok(request) = anonymous.prepare(target.as_str(), method, &CONDITIONS)
        && !request.is_bypass
    {
        let stored = Box::pin(send_in_load(&anonymous, request)).await;
        return if stored.1.is_stored() && stored.0.is_ok() { stored } else { own };
    }
    own
}

async fn send_in_load(reads: &MirrorReads<'_>, request: ZoneRequest) -> Traced {
    let target = request.target.clone();
    // The files of a data set are of use one by one.
    let is_in_load = |path: &HubPath| {
        path.is_content() && !is_commit(&path.revision) && !path.repository.starts_with("datasets/")
    };
    let found = reads.hub_path(target.as_str()).filter(is_in_load).zip(request.client);
    let Some((HubPath { repository, revision, file, .. }, client)) = found else {
        return hub_outage::send(reads, request).await;
    };
    let folder = |revision: &str| reads.target(&format!("{repository}/resolve/{revision}/"));
    let loads = &reads.handler.cache.model_loads;
    let step = LoadStep::new(client, &folder(&revision), &file, Instant::now());
    let answer = hub_outage::send(reads, request).await;
    let is_confirmed = answer.1.staleness == Staleness::Fresh;
    let Some(commit) = commit_of(&answer) else { return answer };
    let Some(load) = loads.find(&step).filter(|load| !load.accepts(commit, is_confirmed)) else {
        loads.note(&step, commit, is_confirmed);
        return answer;
    };
    let prepare = |target: &str| reads.prepare(target, Method::GET, &[]);
    let (Ok(by_branch), Ok(by_commit)) = (prepare(target.as_str()), prepare(&(folder(&load.commit) + &file)))
    else {
        return answer;
    };
    let is_fitting = reads
        .cached(&by_branch)
        .await
        .is_some_and(|entry| text(&entry.headers(), "x-repo-commit") == Some(&load.commit));
    let (result, trace) = if is_fitting {
        reads.send_to_cache(by_branch).await
    } else {
        Box::pin(hub_outage::send(reads, by_commit)).await
    };
    if !has_failed(&result) {
        loads.note(&step, &load.commit, false);
    }
    (result.map(unstored), trace)
}

fn commit_of(answer: &Traced) -> Option<&str> {
    text(answer.0.as_ref().ok()?.headers(), "x-repo-commit").filter(|commit| is_commit(commit))
}
