//! Tests of the commands on the versions of one node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pop_api_error::Result;
use pop_content::secrets::SecretPaths;
use pop_dag::unixfs::{read_range, resolve};
use pop_rpc::{AccessEntry, ErrorCode, Reporter, SiteChange, SiteDeployOptions};
use pop_web_rules::{Protection, Source};
use tempfile::TempDir;

use crate::deploy::DeployOptions;
use crate::deploy::import::DeploySource;
use crate::hosts::{Privacy, Secrecy};
use crate::records::keys::removed_files;
use crate::records::removed_file::RemovedFile;
use crate::sites::Sites;
use crate::test_sites::{TestHosts, open_with, partly_private, private};

const SITE: &str = "www.example";
const PREVIEW: &str = "pr.preview.www.example";

struct Fixture {
    sites: Sites,
    hosts: Arc<TestHosts>,
    _folder: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let hosts = Arc::new(TestHosts::default());
        let (sites, folder) = open_with(Arc::clone(&hosts));
        Self { sites, hosts, _folder: folder }
    }

    /// Deploys a page and further files to a site, or to its preview.
    async fn try_deploy(&self, host: &str, page: &str, more: &[(&str, &str)]) -> Result<SiteChange> {
        let folder = tempfile::tempdir().unwrap();
        for (path, text) in [("index.html", page)].iter().chain(more) {
            let path = folder.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let site = host.strip_prefix("pr.preview.");
        let requested =
            SiteDeployOptions { preview: site.map(|_| "pr".to_owned()), ..SiteDeployOptions::default() };
        let source = DeploySource::Directory(folder.path().to_owned(), SecretPaths::default());
        let options = DeployOptions { requested, ..DeployOptions::default() };
        Box::pin(self.sites.deploy(site.unwrap_or(host), source, options, Reporter::mute())).await
    }

    async fn deploy(&self, host: &str, page: &str, more: &[(&str, &str)]) -> SiteChange {
        self.try_deploy(host, page, more).await.unwrap()
    }

    async fn roll_back(&self, site: &str, number: u64) -> Result<(), ErrorCode> {
        let outcome = self.sites.rollback(site, Some(number), Reporter::mute()).await;
        outcome.map(drop).map_err(|error| error.0.code)
    }

    async fn promote(&self) -> Result<(), ErrorCode> {
        let outcome = self.sites.promote(SITE, "pr", false, Reporter::mute()).await;
        outcome.map(drop).map_err(|error| error.0.code)
    }

    async fn remove_file(&self, host: &str, path: &str) -> Result<usize, ErrorCode> {
        let outcome = self.sites.remove_file(host, path, Reporter::mute(), async {}).await;
        outcome.map(|removal| removal.rewritten.len()).map_err(|error| error.0.code)
    }

    /// Returns the text that the gateway finds for a path, in the current root or in a fallback.
    fn get(&self, host: &str, path: &str) -> Option<String> {
        let site = self.sites.served(host)?;
        if site.terms.hidden.as_ref().is_some_and(|hidden| hidden.contains(path)) {
            return None;
        }
        let store = &self.sites.0.parts.store;
        let names = Vec::from_iter(path.split('/').map(str::to_owned));
        let mut roots =
            [site.version.root].into_iter().chain(site.version.fallbacks.iter().map(|other| other.root));
        let file = roots.find_map(|root| resolve(&root, &names, store).ok())?;
        let mut bytes = Vec::new();
        read_range(&file.cid, 0..100, store, &mut bytes, &mut |_| {}).unwrap();
        Some(String::from_utf8(bytes).unwrap())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_record_removes_a_file_from_all_versions_and_previews() {
    let node = Fixture::new();
    node.deploy(SITE, "1", &[("a.css", "old leak")]).await;
    node.deploy(SITE, "2", &[("a.css", "leak")]).await;
    node.deploy(PREVIEW, "3", &[("a.css", "leak")]).await;
    assert_eq!(node.remove_file(SITE, "b.css").await, Err(ErrorCode::NotFound));
    for _ in 0..2 {
        assert_eq!(node.remove_file(SITE, "/a.css").await, Ok(3));
    }
    assert_eq!(node.sites.load(SITE).removed_files.len(), 1);
    assert_eq!([SITE, PREVIEW].map(|host| node.get(host, "a.css")), [None, None]);
    node.promote().await.unwrap();
    assert_eq!(["index.html", "a.css"].map(|path| node.get(SITE, path)), [Some("3".to_owned()), None]);
    node.roll_back(SITE, 1).await.unwrap();
    assert_eq!(node.get(SITE, "a.css"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_leaves_out_each_removed_form_and_serves_other_bytes() {
    let node = Fixture::new();
    node.deploy(SITE, "1", &[("a.css", "old leak")]).await;
    node.deploy(SITE, "2", &[("a.css", "leak")]).await;
    node.remove_file(SITE, "a.css").await.unwrap();
    for (files, expected) in [
        (&[("a.css", "leak")][..], None),
        (&[("a.css", "old leak")][..], None),
        (&[("a.css", "clean")][..], Some("clean")),
        (&[("a.css", "leak"), ("_publish", "a.css")][..], Some("leak")),
    ] {
        node.deploy(SITE, "3", files).await;
        assert_eq!(node.get(SITE, "a.css").as_deref(), expected, "{files:?}");
    }
    node.roll_back(SITE, 2).await.unwrap();
    assert_eq!(node.get(SITE, "a.css"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_directory_returns_only_without_its_leaked_files() {
    let node = Fixture::new();
    let files =
        [("docs/a/old.txt", "leak"), ("docs.txt", "other"), ("docs/new.txt", "new"), ("_publish", "docs/")];
    node.deploy(SITE, "1", &files[..2]).await;
    assert_eq!(node.remove_file(SITE, "docs").await, Err(ErrorCode::NotFound));
    node.remove_file(SITE, "docs/").await.unwrap();
    let served = || [0, 1, 2].map(|at| node.get(SITE, files[at].0).is_some());
    assert_eq!(served(), [false, true, false]);
    node.deploy(SITE, "2", &files[..3]).await;
    assert_eq!(served(), [false, true, false]);
    node.deploy(SITE, "3", &files).await;
    assert_eq!(served(), [false, true, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_root_with_a_removed_file_is_withheld_and_cannot_be_published() {
    let node = Fixture::new();
    let clean = node.deploy(SITE, "1", &[]).await.current.root.0;
    let leaked = node.deploy(SITE, "2", &[("a.txt", "leak"), ("copy.txt", "leak")]).await.current.root.0;
    let removal = node.sites.remove_file(SITE, "a.txt", Reporter::mute(), async {}).await.unwrap();
    assert_eq!(removal.warnings, ["version 2 of www.example has the same bytes as copy.txt"]);
    node.sites.check_publishable(clean).await.unwrap();
    assert_eq!(node.sites.check_publishable(leaked).await.unwrap_err().0.code, ErrorCode::Refused);
    node.sites.release(SITE).await.unwrap();
    let store = &node.sites.0.parts.store;
    assert_eq!([removal.cids[0].0, leaked, clean].map(|cid| store.is_withheld(&cid)), [true, true, false]);
    assert_eq!(node.get(SITE, "index.html").as_deref(), Some("2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_that_alone_has_lost_a_file_is_not_promoted() {
    let node = Fixture::new();
    node.deploy(SITE, "1", &[]).await;
    node.deploy(PREVIEW, "2", &[("a.txt", "leak")]).await;
    node.remove_file(PREVIEW, "a.txt").await.unwrap();
    assert_eq!(node.promote().await, Err(ErrorCode::Refused));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_launch_publishes_only_the_current_version() {
    let node = Fixture::new();
    [SITE, PREVIEW].iter().for_each(|name| node.hosts.set(name, private()));
    node.deploy(SITE, "draft", &[("draft.css", "draft")]).await;
    node.deploy(SITE, "launch", &[]).await;
    node.deploy(PREVIEW, "prices", &[]).await;
    assert!(node.get(SITE, "draft.css").is_some() && node.sites.roots().borrow().is_empty());
    for privacy in [partly_private(), Privacy::Opened] {
        node.hosts.set(SITE, privacy);
        assert_eq!(node.get(SITE, "draft.css"), None);
        assert_eq!(node.roll_back(SITE, 1).await, Err(ErrorCode::Refused));
        assert_eq!(node.promote().await, Err(ErrorCode::Refused));
    }
    node.deploy(SITE, "later", &[]).await;
    node.roll_back(SITE, 2).await.unwrap();
    assert_eq!(node.get(SITE, "index.html").as_deref(), Some("launch"));
    node.hosts.set(PREVIEW, Privacy::Opened);
    node.promote().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_site_that_has_lost_its_entries_serves_and_takes_nothing() {
    let node = Fixture::new();
    node.deploy(SITE, "public", &[]).await;
    node.hosts.set(SITE, private());
    node.deploy(SITE, "private", &[]).await;
    node.hosts.set(SITE, Privacy::Public);
    assert_eq!(node.get(SITE, "index.html"), None);
    assert!(node.sites.failures()[0].1.message.contains("it was private"));
    assert_eq!(node.roll_back(SITE, 1).await, Err(ErrorCode::Refused));
    for host in [SITE, PREVIEW] {
        assert_eq!(node.try_deploy(host, "next", &[]).await.unwrap_err().0.code, ErrorCode::Refused);
    }
    node.hosts.set(SITE, private());
    assert_eq!(node.get(SITE, "index.html").as_deref(), Some("private"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_site_keeps_its_versions_previews_aliases_and_removed_files() {
    const NEW: &str = "new.example";
    let node = Fixture::new();
    node.deploy(SITE, "1", &[("a.txt", "leak")]).await;
    node.remove_file(SITE, "a.txt").await.unwrap();
    node.deploy(SITE, "2", &[("a.txt", "clean")]).await;
    node.deploy(PREVIEW, "draft", &[]).await;
    node.sites.add_alias(SITE, "alias.example").await.unwrap();
    for (old, new) in [(SITE, NEW), (SITE, NEW), (NEW, SITE), (SITE, NEW)] {
        node.sites.rename(old, new).await.unwrap();
        node.sites.release(old).await.unwrap();
        node.sites.release(&format!("pr.preview.{old}")).await.unwrap();
        assert_eq!(node.sites.aliases_of(new), ["alias.example", old]);
        assert_eq!(node.sites.with_previews(new), [new.to_owned(), format!("pr.preview.{new}")]);
        assert!(!node.sites.is_site(old) && node.sites.list().await.unwrap().iter().all(|site| site.stored));
        assert_eq!(node.get(new, "a.txt").as_deref(), Some("clean"));
    }
    node.roll_back(NEW, 1).await.unwrap();
    assert_eq!(["index.html", "a.txt"].map(|path| node.get(NEW, path)), [Some("1".to_owned()), None]);
    node.deploy("other.example", "other", &[]).await;
    for taken in [NEW, SITE, "other.example"] {
        assert_eq!(node.sites.rename("other.example", taken).await.unwrap_err().0.code, ErrorCode::Refused);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_record_of_a_declared_alias_ends_with_its_setting() {
    let node = Fixture::new();
    node.deploy(SITE, "1", &[]).await;
    node.sites.add_alias(SITE, "command.example").await.unwrap();
    let recorded = || node.sites.0.parts.records.list(crate::records::keys::ALIASES).len();
    node.sites.declare_aliases(BTreeMap::from([("file.example".to_owned(), SITE.to_owned())]));
    assert_eq!(node.sites.served("file.example").unwrap().terms.alias_of.as_deref(), Some(SITE));
    node.sites.deploy_folders().await;
    assert_eq!(recorded(), 2);
    assert_eq!(node.sites.remove("file.example").await.unwrap_err().0.code, ErrorCode::Refused);
    node.sites.declare_aliases(BTreeMap::new());
    node.sites.deploy_folders().await;
    assert_eq!(node.sites.aliases_of(SITE), ["command.example"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_history_is_decoded_again_only_after_one_of_its_records_has_changed() {
    let node = Fixture::new();
    node.deploy(PREVIEW, "1", &[("a.txt", "leak")]).await;
    let known = node.sites.load(PREVIEW);
    node.deploy(SITE, "2", &[]).await;
    assert!(Arc::ptr_eq(&known, &node.sites.load(PREVIEW)));
    node.remove_file(SITE, "a.txt").await.unwrap();
    assert!(!Arc::ptr_eq(&known, &node.sites.load(PREVIEW)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_site_leaves_no_root_in_the_store() {
    let node = Fixture::new();
    for (host, page) in [(SITE, "1"), (SITE, "2"), (PREVIEW, "3")] {
        node.deploy(host, page, &[]).await;
    }
    node.sites.remove(SITE).await.unwrap();
    assert!(node.sites.0.parts.store.ref_metas().unwrap().is_empty());
}

/// Returns the privacy of a host with logins and public paths for these patterns.
fn with_entries(logins: &[&str], public: &[&str]) -> Privacy {
    let entry = |path: &str, login: bool| AccessEntry {
        path: path.to_owned(),
        login,
        public: !login,
        ..AccessEntry::default()
    };
    let entries =
        logins.iter().map(|path| entry(path, true)).chain(public.iter().map(|path| entry(path, false)));
    Privacy::Private(Secrecy::of(&Protection::new(Source::Shared, entries)))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_is_refused_only_for_a_file_that_was_never_public() {
    for (earlier, now, opened) in [
        (with_entries(&["/other/*", "/admin/*"], &[]), with_entries(&["/other/*"], &[]), Some("admin/a.txt")),
        (with_entries(&["/admin/*"], &[]), with_entries(&["/admin/a*"], &[]), None),
        (with_entries(&["/api/*"], &[]), Privacy::Public, None),
        (with_entries(&["/logo*"], &[]), Privacy::Opened, None),
        (private(), with_entries(&["/*"], &["/hook*"]), None),
        (private(), with_entries(&["/*"], &["/admin/*"]), Some("admin/a.txt")),
    ] {
        let node = Fixture::new();
        node.hosts.set(SITE, earlier);
        node.deploy(SITE, "1", &[("admin/a.txt", "plans"), ("logo.txt", "same")]).await;
        node.deploy(SITE, "2", &[("logo.txt", "same")]).await;
        node.hosts.set(SITE, now.clone());
        let refusal =
            node.sites.rollback(SITE, None, Reporter::mute()).await.err().map(|error| error.0.message);
        let expected =
            opened.map(|file| format!("version 1 of {SITE} was private, and a rollback would open {file}"));
        assert_eq!(refusal, expected, "{now:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_is_refused_for_redirects_that_were_never_public() {
    let node = Fixture::new();
    node.hosts.set(SITE, private());
    node.deploy(SITE, "same", &[("_redirects", "/deal https://partner.example/plans 302")]).await;
    node.deploy(SITE, "same", &[]).await;
    node.hosts.set(SITE, Privacy::Opened);
    let refusal = node.sites.rollback(SITE, None, Reporter::mute()).await.unwrap_err().0.message;
    assert!(refusal.ends_with("would open _redirects"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_is_removed_under_a_former_name_stays_removed() {
    let node = Fixture::new();
    node.deploy(SITE, "1", &[("a.txt", "leak")]).await;
    node.deploy(PREVIEW, "2", &[("a.txt", "leak")]).await;
    node.sites.rename(SITE, "next.example").await.unwrap();
    node.sites.rename("next.example", "new.example").await.unwrap();
    let missed = RemovedFile::parts("a.txt", None, &BTreeSet::new()).remove(0);
    node.sites.0.parts.records.append(&removed_files(SITE), missed.encode()).await.unwrap();
    let hosts = ["new.example", "pr.preview.new.example"];
    assert_eq!(hosts.map(|host| node.get(host, "a.txt")), [None, None]);
    node.sites.keep_former_files(hosts[0], &node.sites.load(hosts[0])).await.unwrap();
    node.sites.remove(SITE).await.unwrap();
    assert_eq!(hosts.map(|host| node.get(host, "a.txt")), [None, None]);
    assert_eq!(node.get(hosts[0], "index.html").as_deref(), Some("1"));
}
