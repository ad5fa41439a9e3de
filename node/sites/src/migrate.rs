//! Applies the rules of a deploy to the versions that releases up to 0.1.2 have stored without them.
//!
//! Nothing is written, so nothing is lost and a kill does no harm. Each process searches such a version before its first request,
//! and the gateway does not serve what the search has found.

use std::sync::Arc;

use pop_rpc::{CheckStatus, CidText, Finding};
use pop_store::Store;

use crate::hidden_files::HiddenFiles;
use crate::history::{History, Version};
use crate::host_files::Surroundings;
use crate::sites::Sites;

impl Sites {
    /// Searches the versions that the gateway needs for a site. Cancel safe.
    pub(crate) async fn search_served(&self, site: &str) {
        for root in self.current_under(site).map(|current| current.unsearched).unwrap_or_default() {
            self.search(site, root).await;
        }
    }

    /// Returns what a deploy would not publish of a public root. The result is kept even if the future is dropped.
    async fn search(&self, site: &str, root: CidText) -> Arc<HiddenFiles> {
        let lock = self.0.searches.lock(site).await;
        if let Some(known) = self.searched(site, root) {
            return known;
        }
        let sites = self.clone();
        let search = move |store: &Store| {
            let site = lock.name();
            let found = HiddenFiles::find(store, root.0, Surroundings::of_site(site, sites.aliases_of(site)));
            let found = Arc::new(found.unwrap_or(HiddenFiles::ByName));
            let mut states = sites.0.states.write();
            let state = states.entry(site.to_owned()).or_default();
            state.hidden.insert(root.0, Arc::clone(&found));
            state.served = None;
            drop(states);
            sites.0.served_changed.send_replace(());
            Ok(found)
        };
        self.with_store(search).await.unwrap_or_else(|_| Arc::new(HiddenFiles::ByName))
    }

    fn searched(&self, site: &str, root: CidText) -> Option<Arc<HiddenFiles>> {
        self.0.states.read().get(site)?.hidden.get(&root.0).cloned()
    }

    /// Returns whether the gateway may lack files of a version, so that a deploy of the same files is a change.
    pub(crate) fn hides_files(&self, site: &str, history: &History, version: &Version) -> bool {
        let root = version.bundle.root;
        !history.is_filtered(root)
            && (version.bundle.key.is_some()
                || self.searched(site, root).is_some_and(|found| !found.is_empty()))
    }

    /// Describes what a deploy would not publish of a public version, unless that is nothing. Cancel safe.
    pub(crate) async fn describe_leak(
        &self,
        site: &str,
        history: &History,
        version: Version,
    ) -> Option<String> {
        let root = version.bundle.root;
        if history.is_filtered(root) || version.bundle.key.is_some() {
            return None;
        }
        let found = self.search(site, root).await.describe()?;
        Some(format!(
            "version {} of {site} has published {found}; the site withholds these files, but nodes with access can still get them by CID",
            version.number
        ))
    }

    /// Returns a finding for each stored version of a site that has published what a deploy leaves out. Cancel safe.
    pub(crate) async fn check_unfiltered(&self, site: &str) -> Vec<Finding> {
        let history = self.load(site);
        let finding = |status, message, step| Finding {
            check: "sites".to_owned(),
            status,
            message,
            next_step: Some(step),
        };
        let mut findings = Vec::new();
        for (at, version) in history.kept_versions().into_iter().enumerate() {
            let Some(leak) = self.describe_leak(site, &history, version).await else { continue };
            let first = if at == 0 { "list those for visitors in _publish, deploy again, " } else { "" };
            let step = format!(
                "replace the keys and passwords in these files, {first}and run `pop site rm {site} {}`",
                version.number
            );
            findings.push(finding(CheckStatus::Error, leak, step));
        }
        let dropped = history
            .current()
            .and_then(|current| self.searched(site, current.bundle.root)?.describe_dropped());
        findings.extend(dropped.map(|lines| {
            let message = format!(
                "{site} has rules that do not apply, so the pages that they guard are public: {lines}"
            );
            finding(CheckStatus::Warning, message, "correct or remove them, and deploy again".to_owned())
        }));
        let is_unsearched = |current: &Version| {
            let root = current.bundle.root;
            let has_failed =
                self.searched(site, root).is_some_and(|found| matches!(*found, HiddenFiles::ByName));
            (current.bundle.key.is_some() || has_failed) && !history.is_filtered(root)
        };
        findings.extend(history.current().filter(is_unsearched).map(|current| {
            let message = format!(
                "version {} of {site} is encrypted, incomplete or too large for the search, so the site withholds all files with the \
                 names of keys, PHP or databases, and no others",
                current.number
            );
            finding(CheckStatus::Warning, message, "deploy it again, and replace any key that the deploy leaves out".to_owned())
        }));
        findings
    }
}

#[cfg(test)]
mod tests {
    use pop_content::site::commit_new;
    use pop_dag::unixfs::{AddOptions, ChunkingOptions, SourceTree};
    use pop_gateway::internal::HiddenPaths;
    use pop_rpc::Reporter;
    use pop_store::Ref;

    use super::*;
    use crate::history::Inheritance;
    use crate::switch::Switch;
    use crate::test_sites::open_alone;

    const SITE: &str = "www.example";

    /// Stores a version with all of these files, as an earlier release has done.
    async fn store_unfiltered(sites: &Sites, files: &[(&str, &str)]) -> CidText {
        let folder = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, text)| std::fs::write(folder.path().join(name), text).unwrap());
        let root = commit_new(&sites.0.parts.store, |staging| {
            let options = AddOptions::default();
            let (added, _) = SourceTree::new(folder.path(), &options).import(
                &ChunkingOptions::default(),
                staging,
                &mut |_| {},
            )?;
            Ok((Ref::new(added.cid), added))
        });
        let lock = sites.lock(SITE).await;
        let progress = Reporter::mute();
        let packed = sites
            .pack(lock, root.unwrap(), Vec::new(), pop_task::Cancel::default(), &progress)
            .await
            .unwrap();
        sites.pin(SITE, packed.bundle).await.unwrap();
        let switch = Switch {
            bundle: packed.bundle,
            no_fallback: false,
            extends: None,
            is_filtered: false,
            may_open: false,
            inheritance: Inheritance::Terms,
            rollback_to: None,
            expires: None,
            warnings: Vec::new(),
            seen: sites.seen(SITE),
        };
        sites.switch(packed.lock, switch, &progress).await.unwrap().current.root
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stored_version_withholds_what_a_deploy_leaves_out_and_doctor_names_its_keys() {
        let (sites, _folder) = open_alone();
        let files = [
            ("index.html", "page"),
            ("app.js", "start()"),
            ("server.key", "-----BEGIN PRIVATE KEY-----\n"),
            ("config.php", "<?php"),
            ("users.sqlite", "rows"),
        ];
        let root = store_unfiltered(&sites, &files).await;
        assert_eq!(sites.current_under(SITE).unwrap().unsearched, [root]);
        sites.search_served(SITE).await;
        assert!(sites.current_under(SITE).unwrap().unsearched.is_empty());
        for hidden in [sites.searched(SITE, root).unwrap(), Arc::new(HiddenFiles::ByName)] {
            assert_eq!(files.map(|(path, _)| hidden.contains(path)), [false, false, true, true, true]);
        }
        let findings = sites.check_unfiltered(SITE).await;
        assert!(
            matches!(&findings[..], [one] if one.message.contains("private keys in server.key, and parts of a server in config.php, users.sqlite")),
            "{findings:?}"
        );
        assert_eq!(sites.history(SITE).await.unwrap().len(), 1);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn doctor_names_a_stored_version_whose_search_fails() {
        let (sites, _folder) = open_alone();
        store_unfiltered(&sites, &[("index.html", "page"), ("vercel.json", &" ".repeat(3 << 20))]).await;
        let findings = sites.check_unfiltered(SITE).await;
        assert!(
            matches!(&findings[..], [one] if one.message.contains("too large for the search")),
            "{findings:?}"
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn doctor_names_the_dropped_rules_of_a_stored_version() {
        let (sites, _folder) = open_alone();
        store_unfiltered(
            &sites,
            &[("index.html", "page"), ("_redirects", "/a /b\n/* /no.html 451! Country=de")],
        )
        .await;
        let findings = sites.check_unfiltered(SITE).await;
        assert!(
            matches!(&findings[..], [one] if one.message.ends_with(": line 2 of _redirects")),
            "{findings:?}"
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stored_version_with_server_code_is_no_fallback() {
        for (script, count) in [("start()", 1), ("require('express')", 0)] {
            let (sites, _folder) = open_alone();
            store_unfiltered(&sites, &[("index.html", "1"), ("run.js", script)]).await;
            store_unfiltered(&sites, &[("index.html", "2")]).await;
            sites.search_served(SITE).await;
            assert_eq!(sites.served(SITE).unwrap().fallbacks.len(), count, "{script}");
        }
    }
}
