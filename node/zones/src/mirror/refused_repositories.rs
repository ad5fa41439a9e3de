//! Remembers the repositories that the origin of a mirror has refused, so that none of their names works again while it fails.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::StatusCode;
use pop_config::{MirrorKind, Zone};
use pop_server::hosts::PurgeScope;

use crate::cache::Cache;
use crate::mirror::protocol::huggingface::HubPath;
use crate::mirror::protocol::refused::{RENAMED, Refused, shows_access};
use crate::mirror::{Class, text};
use crate::storage::purge;
use crate::upstream::reply::Reply;
use crate::zone::ActiveZone;

/// The number of remembered repositories up to which the refusal of any name counts. Origins also refuse those that do not exist.
const MAX_ANY: usize = 4096;
/// The same for a name that is stored or private.
const MAX_KNOWN: usize = 65_536;
/// The number of names of one repository that are followed. They can form a circle.
const MAX_NAMES: usize = 8;

/// The end of the row for a refused repository that the mirror has served, unlike one that does not exist.
const WAS_SERVED: &str = "served";

/// A tag, a file of a revision or an index, with its repository.
pub(crate) struct RepositoryName<'a> {
    cache: &'a Arc<Cache>,
    zone: &'a ActiveZone,
    repository: String,
    /// The repository as the client writes it.
    spelling: String,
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
            spelling: mirror.kind.repository(mirror.path(target))?,
            is_fixed: resource.is_fixed,
            is_tag_list: zone.policy.is_registry() && resource.class == Class::Index,
            is_private: mirror.is_private(target),
            is_behind_gate: zone.policy.kind == Some(MirrorKind::HuggingFace)
                && HubPath::parse(mirror.path(target)).is_some_and(|path| path.is_content()),
        })
    }

    /// Returns the refusal that keeps a stored response from answering in place of the origin.
    pub(crate) fn refusal(&self) -> Option<Refused> {
        self.scopes().find(|refused| {
            !self.is_fixed && self.rows(*refused).any(|row| self.cache.refused.contains(&row))
        })
    }

    /// Learns from the answer to a fetch, and the status of the stored one. The future makes that durable.
    pub(crate) fn learn(
        &self,
        reply: &Reply,
        stored: Option<StatusCode>,
    ) -> impl Future<Output = ()> + use<> {
        let known = &self.cache.refused;
        // A member has the answer for a commit for ever. A holder knows all refusals, so even its stale answer counts.
        let is_current = (reply.stale_from.is_none() || self.zone.is_remote())
            && !(self.is_fixed && reply.is_from_member());
        let served_row = self.row_start(&self.repository) + WAS_SERVED;
        let is_served = shows_access(reply.status, &reply.headers) && is_current && !self.is_tag_list;
        let new_name = text(&reply.headers, RENAMED).filter(|_| is_current);
        let mut has_changed =
            (is_served || new_name.is_some()) && self.set_new_name(&self.repository, new_name);
        if is_served && self.is_behind_gate && self.spelling != self.repository {
            // A purge finds the spellings of a model like its former names.
            has_changed |= self.set_new_name(&self.spelling, new_name.or(Some(&self.repository)));
        }
        if let Some(refused @ (Refused::Repository | Refused::Files)) = Refused::of(&reply.headers) {
            let limit = if stored.is_some() || self.is_private { MAX_KNOWN } else { MAX_ANY };
            let row = self.row(new_name.unwrap_or(&self.repository), refused);
            has_changed |= !self.is_tag_list && known.len() < limit && known.set(row, true);
            if !self.is_tag_list && (stored == Some(StatusCode::OK) || known.contains(&served_row)) {
                has_changed |= known.len() < MAX_KNOWN && known.set(served_row, true);
                self.report_refusal();
            }
        } else if is_served {
            self.scopes()
                .flat_map(|refused| self.rows(refused))
                .for_each(|row| has_changed |= known.set(row, false));
            if !self.rows(Refused::Files).any(|row| known.contains(&row)) {
                has_changed |= known.set(served_row, false);
                self.zone.state.mirror.lock().refused.remove(&self.repository);
            }
        }
        let cache = Arc::clone(self.cache);
        async move {
            let pool = cache.pool.clone();
            let save = move || {
                [&cache.renamed, &cache.refused].iter().try_for_each(|set| set.save(&cache.store.state()))
            };
            if has_changed && let Ok(Err(error)) = pool.run(save).await {
                tracing::warn!(%error, "cannot record which repositories an origin refuses");
            }
        }
    }

    /// Tells the log and `doctor` that clients have lost this repository. The refusal of a login has its own finding.
    pub(crate) fn report_refusal(&self) {
        if !self.is_private && self.zone.state.mirror.lock().refused.add(self.repository.clone()) {
            tracing::warn!(
                zone = self.zone.config.name(),
                repository = self.repository,
                "the origin refuses a repository that was public"
            );
        }
    }

    /// Returns the refusals that apply to this name.
    fn scopes(&self) -> impl Iterator<Item = Refused> {
        [Refused::Repository].into_iter().chain(self.is_behind_gate.then_some(Refused::Files))
    }

    /// Returns the rows for a refusal of the repository, by this name and by the later ones.
    fn rows(&self, refused: Refused) -> impl Iterator<Item = String> {
        std::iter::successors(Some(self.repository.clone()), |name| {
            self.cache.renamed.after(&self.row_start(name))
        })
        .take(MAX_NAMES)
        .map(move |name| self.row(&name, refused))
    }

    /// Notes where the origin redirects a repository, and returns whether that is a change.
    fn set_new_name(&self, former: &str, name: Option<&str>) -> bool {
        let known = &self.cache.renamed;
        let start = self.row_start(former);
        let last = known.after(&start);
        if last.as_deref() == name {
            return false;
        }
        let is_removed = last.is_some_and(|last| known.set(format!("{start}{last}"), false));
        name.is_some_and(|name| known.len() < MAX_KNOWN && known.set(start + name, true)) || is_removed
    }

    fn row(&self, repository: &str, refused: Refused) -> String {
        self.row_start(repository) + refused.as_str()
    }

    fn row_start(&self, repository: &str) -> String {
        format!("{} {repository} ", self.zone.config.name())
    }
}

/// Returns the purge of a prefix for the other names of its repository.
pub(crate) fn former_names(cache: &Cache, zone: &Zone, scope: &PurgeScope) -> Vec<PurgeScope> {
    let PurgeScope::Prefix(prefix) = purge::with_wildcard(scope) else { return Vec::new() };
    let prefixes = former_prefixes(cache, zone.name(), &prefix).into_iter();
    prefixes.filter(|prefix| prefix.starts_with(zone.path())).map(PurgeScope::Prefix).collect()
}

/// Returns a prefix with each former name and other spelling of its repository.
fn former_prefixes(cache: &Cache, zone: &str, prefix: &str) -> BTreeSet<String> {
    let folder = format!("{}/", prefix.trim_end_matches('/'));
    let former = |row: &String| {
        let (former, new) = row.split_once(' ')?;
        let start = folder.to_ascii_lowercase().find(&format!("/{new}/"))? + 1;
        let rest = Some(&prefix[start + new.len()..]).filter(|rest| rest.starts_with('/')).unwrap_or("/");
        Some([former, new].map(|name| format!("{}{name}{rest}", &prefix[..start])))
    };
    cache
        .renamed
        .all_after(&format!("{zone} "))
        .iter()
        .filter_map(former)
        .flatten()
        .filter(|other| other != prefix)
        .collect()
}
