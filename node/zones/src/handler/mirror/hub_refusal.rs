//! Remembers the repositories that a hub has refused, so that their stored names do not work again while it fails.

use std::sync::Arc;

use http::{Method, Response, StatusCode};
use pop_gateway::hosts::Body;

use super::hub_outage::{has_public_pin, hub_path};
use super::reads::{MirrorReads, Traced};
use crate::failure::Failure;
use crate::mirror::huggingface::HubPath;
use crate::mirror::listing::revision_paths;
use crate::mirror::text;
use crate::request::ZoneRequest;
use crate::trace::{Staleness, Trace};

/// The number of refused repositories that are remembered, besides private ones. Only those with stored names count.
const MAX_REFUSED: usize = 16_384;
/// How the names of the files begin that a gated repository shows to everyone.
const OPEN_FILES: [&str; 2] = ["README", "LICEN"];

/// What a hub refuses of a repository.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Refused {
    All,
    /// It is gated: its lists are still public.
    Files,
}

/// A name at a hub that can move, such as a file of a branch.
pub(super) struct HubName<'a> {
    reads: &'a MirrorReads<'a>,
    path: HubPath,
    is_private: bool,
}

impl<'a> HubName<'a> {
    pub(super) fn new(reads: &'a MirrorReads<'a>, target: &str) -> Option<Self> {
        let path = hub_path(reads, target)?;
        let is_private = reads.mirror.is_private(target);
        (!reads.mirror.classify(target)?.is_fixed).then_some(Self { reads, path, is_private })
    }

    /// Returns whether nothing that is stored may answer in place of the hub.
    pub(super) fn is_refused(&self) -> bool {
        let is_noted = |refused| self.reads.handler.cache.refused.contains(&self.row(refused));
        (is_noted(Refused::All) || (self.is_behind_gate() && is_noted(Refused::Files)))
            && !has_public_pin(self.reads, &self.path)
    }

    /// Answers a request for the name, and learns from the answer.
    pub(super) async fn send(&self, request: ZoneRequest) -> Traced {
        let was_stored = self.reads.is_stored(&request).await;
        let (result, trace) = Box::pin(self.reads.send_with_pins(request)).await;
        if trace.staleness == Staleness::OriginFailed {
            if self.is_refused() {
                let why = "the hub fails, and has last refused this repository".to_owned();
                return (Err(Failure::Denied { status: StatusCode::FORBIDDEN, why }), Trace::default());
            }
        } else if let Some(refused) = result.as_ref().ok().and_then(Refused::by) {
            if was_stored || Box::pin(self.applies_to_stored_list(refused)).await {
                self.note(refused, true).await;
            }
        } else if trace.forward.is_some()
            && result.as_ref().is_ok_and(|answer| answer.status().as_u16() < 400)
        {
            self.note(Refused::All, false).await;
            if self.is_behind_gate() {
                self.note(Refused::Files, false).await;
            }
        }
        (result, trace)
    }

    /// Returns whether the revision has a stored list, and the refusal is not one that the mirror takes for an outage.
    async fn applies_to_stored_list(&self, refused: Refused) -> bool {
        let reads = self.reads;
        let is_certain =
            self.is_private || refused == Refused::Files || !reads.handler.zone.policy.stale_if_refused;
        for path in revision_paths(&self.path.repository, &self.path.revision) {
            if let Ok(request) = reads.prepare(&reads.target(&path), Method::GET, &[])
                && reads.is_stored(&request).await
            {
                return is_certain
                    || reads.send_to_cache(request).await.0.is_ok_and(|list| Refused::by(&list).is_some());
            }
        }
        false
    }

    fn is_behind_gate(&self) -> bool {
        self.path.action == "resolve" && !OPEN_FILES.iter().any(|name| self.path.file.starts_with(name))
    }

    fn row(&self, refused: Refused) -> String {
        let scope = match refused {
            Refused::All => "all",
            Refused::Files => "files",
        };
        let repository = self.reads.mirror.kind.normalize(&self.path.repository);
        format!("{} {repository} {scope}", self.reads.handler.zone.config.name())
    }

    async fn note(&self, refused: Refused, applies: bool) {
        let (cache, row) = (&self.reads.handler.cache, self.row(refused));
        let lacks_space = applies && !self.is_private && cache.refused.len() >= MAX_REFUSED;
        if cache.refused.contains(&row) == applies || lacks_space {
            return;
        }
        cache.refused.set(row, applies);
        let shared = Arc::clone(cache);
        if let Ok(Err(error)) = cache.pool.run(move || shared.refused.save(&shared.store.state())).await {
            tracing::warn!(%error, "cannot record which repositories a hub refuses");
        }
    }
}

impl Refused {
    fn by(answer: &Response<Body>) -> Option<Self> {
        match (answer.status().as_u16(), text(answer.headers(), "x-error-code")) {
            (401 | 403, Some("GatedRepo")) => Some(Self::Files),
            (401 | 403, _) | (404, Some("RepoNotFound")) => Some(Self::All),
            _ => None,
        }
    }
}
