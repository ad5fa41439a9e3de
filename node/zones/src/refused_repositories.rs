//! Remembers the repositories that the origin of a mirror has refused, so that none of their names works again while it fails.

use std::sync::Arc;

use pop_config::MirrorKind;

use crate::cache::Cache;
use crate::mirror::Class;
use crate::mirror::huggingface::HubPath;
use crate::mirror::refused::Refused;
use crate::reply::Reply;
use crate::zone::ActiveZone;

/// The number of remembered repositories up to which the refusal of any name counts. Origins also refuse those that do not exist.
const MAX_ANY: usize = 4096;
/// The same for a name that is stored or private.
const MAX_KNOWN: usize = 65_536;

/// A tag, a file of a revision or an index, with its repository.
pub(crate) struct RepositoryName<'a> {
    cache: &'a Arc<Cache>,
    zone: &'a ActiveZone,
    repository: String,
    is_fixed: bool,
    /// Whether it is a list of a registry, which has other rights than its images.
    is_tag_list: bool,
    is_private: bool,
    is_behind_gate: bool,
}

impl<'a> RepositoryName<'a> {
    pub(crate) fn new(cache: &'a Arc<Cache>, zone: &'a ActiveZone, target: &str) -> Option<Self> {
        let mirror = zone.source.as_mirror()?;
        let resource = mirror
            .classify(target)
            .filter(|resource| matches!(resource.class, Class::Pointer | Class::Index))?;
        Some(Self {
            cache,
            zone,
            repository: mirror.repository(target)?,
            is_fixed: resource.is_fixed,
            is_tag_list: zone.policy.is_registry() && resource.class == Class::Index,
            is_private: mirror.is_private(target),
            is_behind_gate: zone.policy.kind == Some(MirrorKind::HuggingFace)
                && HubPath::parse(mirror.path(target)).is_some_and(|path| path.is_content()),
        })
    }

    /// Returns the refusal that keeps a stored response from answering in place of the origin.
    pub(crate) fn refusal(&self) -> Option<Refused> {
        self.scopes().find(|refused| !self.is_fixed && self.cache.refused.contains(&self.row(*refused)))
    }

    /// Learns from the answer to a fetch. The future makes that durable.
    pub(crate) fn learn(&self, reply: &Reply, was_stored: bool) -> impl Future<Output = ()> + use<> {
        let known = &self.cache.refused;
        let mut has_changed = false;
        // A member has the answer for a commit for ever.
        let is_current = reply.stale_from.is_none() && !(self.is_fixed && reply.is_from_member());
        if let Some(refused @ (Refused::Repository | Refused::Files)) = Refused::of(&reply.headers) {
            let limit = if was_stored || self.is_private { MAX_KNOWN } else { MAX_ANY };
            has_changed = !self.is_tag_list && known.len() < limit && known.set(self.row(refused), true);
        } else if reply.status.as_u16() < 400 && is_current && !self.is_tag_list {
            self.scopes().for_each(|refused| has_changed |= known.set(self.row(refused), false));
        }
        let cache = Arc::clone(self.cache);
        async move {
            if has_changed
                && let Ok(Err(error)) =
                    cache.pool.clone().run(move || cache.refused.save(&cache.store.state())).await
            {
                tracing::warn!(%error, "cannot record which repositories an origin refuses");
            }
        }
    }

    /// Returns the refusals that apply to this name.
    fn scopes(&self) -> impl Iterator<Item = Refused> {
        [Refused::Repository].into_iter().chain(self.is_behind_gate.then_some(Refused::Files))
    }

    fn row(&self, refused: Refused) -> String {
        format!("{} {} {}", self.zone.config.name(), self.repository, refused.as_str())
    }
}
