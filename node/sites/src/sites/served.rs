//! The version of a site that the gateway serves, and the names and roots that follow from it.

use std::sync::Arc;

use pop_dag::Cid;
use pop_rpc::CidText;
use pop_server::hosts::{ServedSite, SiteVersion};
use pop_server::{HiddenPaths, SiteTerms};
use pop_task::unix_seconds;

use super::{SiteState, Sites};
use crate::hidden_files::{HiddenFiles, WithheldPaths};
use crate::hosts::Privacy;
use crate::records::history::{Bundle, History, Version};
use crate::records::keys::site_of;

/// The current version of a site for the gateway.
#[derive(Clone)]
pub(crate) struct CurrentVersion {
    /// The history and the privacy for which it was chosen.
    history: Arc<History>,
    privacy: Privacy,
    pub(crate) bundle: Cid,
    pub(crate) expires: Option<u64>,
    pub(crate) site: ServedSite,
    /// Its unfiltered roots, for whose search the requests must wait.
    pub(crate) unsearched: Vec<CidText>,
}

impl CurrentVersion {
    /// Returns what an alias of the site serves. An alias has no filters, so it gets no rule of a private site.
    fn into_alias(self, site: String) -> Self {
        let ServedSite { version, terms } = self.site;
        let terms = SiteTerms {
            alias_of: Some(site),
            skips_rules: !matches!(self.privacy, Privacy::Public | Privacy::Opened) || terms.key.is_some(),
            counters: terms.counters,
            ..SiteTerms::default()
        };
        Self { site: ServedSite::new(version, terms), ..self }
    }
}

impl SiteState {
    /// Returns the version for the gateway.
    pub(crate) fn to_serve(
        &self,
        history: &History,
        privacy: &Privacy,
        may_substitute: bool,
    ) -> Option<Version> {
        history.to_serve(privacy, |bundle| !may_substitute || self.ready.contains(&bundle.0))
    }

    /// Returns what a deploy would not publish of a root. Adds the root to `unsearched` if that is not known yet.
    fn hidden_files(
        &self,
        history: &History,
        root: CidText,
        is_encrypted: bool,
        unsearched: &mut Vec<CidText>,
    ) -> Option<Arc<HiddenFiles>> {
        if history.is_filtered(root) {
            return None;
        }
        let known = self.hidden.get(&root.0).filter(|_| !is_encrypted).cloned();
        unsearched.extend((known.is_none() && !is_encrypted).then_some(root));
        Some(known.unwrap_or_else(|| Arc::new(HiddenFiles::ByName))).filter(|found| !found.is_empty())
    }

    /// Chooses the version for the gateway, with its fallbacks and its hidden paths.
    fn choose(
        &self,
        history: Arc<History>,
        privacy: Privacy,
        may_substitute: bool,
    ) -> Option<CurrentVersion> {
        let current = self.to_serve(&history, &privacy, may_substitute)?;
        let Bundle { cid, root, variants, key, .. } = current.bundle;
        let mut unsearched = Vec::new();
        let unfiltered = self.hidden_files(&history, root, key.is_some(), &mut unsearched);
        let mut version = SiteVersion { variants: Some(variants.0), ..SiteVersion::new(root.0) };
        let earlier = history.earlier(&current, &privacy).into_iter();
        let stored = earlier.filter(|one| !self.evicted.contains(&one.version.bundle.cid.0));
        version.earlier.extend(stored.filter_map(|one| one.to_served()));
        for fallback in history.fallbacks_to_serve(&current, &privacy, unix_seconds()) {
            let bundle = fallback.version.bundle;
            // The lookup in an evicted version waits for other sources, so a request makes at most one.
            let is_too_slow = !version.fallbacks.is_empty() && self.evicted.contains(&bundle.cid.0);
            if is_too_slow || self.hidden_files(&history, bundle.root, false, &mut unsearched).is_some() {
                break;
            }
            version.fallbacks.extend(fallback.to_served());
        }
        // The pages of a member that has switched a moment earlier ask for the new scripts.
        let announced = self.announced(&history).filter(|_| key.is_none());
        version.fallbacks.extend(announced.and_then(|next| next.to_fallback(&history, &privacy)));
        let withheld = WithheldPaths { removed: history.hidden_in(&current), unfiltered };
        let hidden = Some(withheld).filter(|paths| !paths.removed.is_empty() || paths.unfiltered.is_some());
        let terms = SiteTerms {
            key,
            is_preview: current.expires.is_some(),
            hidden: hidden.map(|paths| -> Arc<dyn HiddenPaths> { Arc::new(paths) }),
            counters: Some(Arc::clone(&self.counters)),
            ..SiteTerms::default()
        };
        let site = ServedSite::new(Arc::new(version), terms);
        Some(CurrentVersion { history, privacy, bundle: cid.0, expires: current.expires, site, unsearched })
    }
}

impl Sites {
    /// Returns the current version of a site for the gateway, without the filters of its host. Does not block.
    pub fn served(&self, host: &str) -> Option<ServedSite> {
        Some(self.current_under(host)?.site)
    }

    /// Returns whether a site or a preview serves nothing, because it was private, and neither has an entry that keeps it so nor
    /// the record that its owner has opened it. Does not block.
    pub fn has_lost_protection(&self, name: &str) -> bool {
        let history = self.load(name);
        history.is_closed(&self.privacy(name)) || self.is_site_held(name, &history)
    }

    /// Reads the privacy of all sites again, after the settings have changed their entries. Does not block.
    pub fn on_privacy_change(&self) {
        self.names().iter().for_each(|site| self.publish(site));
        self.0.served_changed.send_replace(());
    }

    /// Returns the current version of the site that has this name or alias.
    pub(crate) fn current_under(&self, host: &str) -> Option<CurrentVersion> {
        self.current_version(host).or_else(|| {
            let name = self.alias_target(host).filter(|_| !self.is_site(host))?;
            Some(self.current_version(&name)?.into_alias(name))
        })
    }

    /// Returns the current version of a site, unless it may not be served, or is a preview that has expired.
    pub(crate) fn current_version(&self, site: &str) -> Option<CurrentVersion> {
        // The records decide, so a member serves a change from the moment at which it confirms it.
        let history = self.load(site);
        let expires = history.current()?.expires;
        if expires.is_some_and(|expires| unix_seconds() >= expires) || self.is_site_held(site, &history) {
            return None;
        }
        let privacy = self.privacy(site);
        let known = self.0.states.read().get(site).and_then(|state| state.served.clone());
        let is_valid =
            |known: &CurrentVersion| Arc::ptr_eq(&known.history, &history) && known.privacy == privacy;
        if let Some(known) = known.filter(is_valid) {
            return Some(known);
        }
        let may_substitute = self.may_substitute();
        let mut states = self.0.states.write();
        let state = states.entry(site.to_owned()).or_default();
        state.served = state.choose(history, privacy, may_substitute);
        state.served.clone()
    }

    /// Returns whether a site, or a preview that has not expired, has a history but serves nothing.
    pub(crate) fn is_halted(&self, site: &str) -> bool {
        let last = self.load(site).current_or_last();
        last.is_some_and(|last| last.expires.is_none_or(|expires| unix_seconds() < expires))
            && self.current_version(site).is_none()
    }

    /// Brings the values of [`Self::roots`], [`Self::host_names`] and [`Self::counters`] up to date for one name.
    pub(crate) fn publish(&self, name: &str) {
        // The lock of the roots keeps an older result from replacing a newer one.
        self.0.roots.send_if_modified(|roots| {
            let current = self.current_version(name);
            if let Some(state) = self.0.states.write().get_mut(name) {
                state.is_live = current.is_some();
            }
            let is_named = current.is_some() || self.is_halted(name) || self.alias_target(name).is_some();
            self.0.host_names.send_if_modified(|names| {
                if is_named { names.insert(name.to_owned()) } else { names.remove(name) }
            });
            let public = current.filter(|current| current.privacy.secrecy().is_public());
            match public.map(|current| current.site.version.root) {
                Some(root) => roots.insert(name.to_owned(), root) != Some(root),
                None => roots.remove(name).is_some(),
            }
        });
    }

    /// Returns whether a history is that of a preview whose site is held.
    fn is_site_held(&self, host: &str, history: &History) -> bool {
        let is_preview = history.current_or_last().is_some_and(|last| last.expires.is_some());
        site_of(host).is_some_and(|site| is_preview && self.load(site).is_held)
    }
}
