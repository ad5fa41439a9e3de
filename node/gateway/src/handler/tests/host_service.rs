//! The terms of sites, the readiness and the commands that a node provides through [`HostService`].

use std::path::PathBuf;
use std::sync::Mutex;

use async_trait::async_trait;
use pop_server::hosts::{DeployBody, ServedSite, SiteAction, SiteVersion};
use pop_server::{AccessGuard, HiddenPaths, SiteTerms};
use pop_web_rules::{PasswordHash, Protection, SharedBlocks, Source};
use serde_json::{Value, json};

use super::*;
use crate::content::Content;
use crate::host_service::{HostError, HostService, SiteCommand};
use crate::router::Router;
use crate::testing::hosting;

const HOST: (&str, &str) = ("host", "www.example");
/// `user:right` in Base64.
const LOGIN: (&str, &str) = ("authorization", "Basic dXNlcjpyaWdodA==");

/// A node with the site `www.example`, whose terms can change. It has only version 1, and is never ready.
struct MemoryHosts {
    blocks: Arc<MemoryBlocks>,
    version: Arc<SiteVersion>,
    terms: Mutex<SiteTerms>,
    /// The commands that have reached it.
    commands: Mutex<Vec<SiteCommand>>,
}

#[async_trait]
impl Content for MemoryHosts {
    fn blocks(&self) -> SharedBlocks {
        self.blocks.clone()
    }

    fn removal_count(&self) -> u64 {
        0
    }

    fn hosts(&self) -> Option<&dyn HostService> {
        Some(self)
    }
}

#[async_trait]
impl HostService for MemoryHosts {
    fn signing_key_file(&self) -> Option<PathBuf> {
        None
    }

    fn is_ready(&self) -> bool {
        false
    }

    async fn run(&self, command: SiteCommand, _body: DeployBody) -> Result<Value, HostError> {
        let exists = command.version == Some(1);
        self.commands.lock().unwrap().push(command);
        if exists { Ok(json!("done")) } else { Err(HostError::Missing("no such version".to_owned())) }
    }
}

impl Router for MemoryHosts {
    fn route(&self, host: &str, _: &str) -> Option<Arc<Route>> {
        let site = ServedSite::new(Arc::clone(&self.version), self.terms.lock().unwrap().clone());
        (host == HOST.1).then(|| Arc::new(Route::to_site(site)))
    }
}

fn start(settings: GatewaySettings) -> (Arc<GatewayState>, Arc<MemoryHosts>) {
    let SampleContent { blocks, root, .. } = sample_content();
    let version = SiteVersion::new(root.parse().unwrap());
    let hosts = Arc::new(MemoryHosts {
        blocks: Arc::new(blocks),
        version: Arc::new(version),
        terms: Mutex::default(),
        commands: Mutex::default(),
    });
    (Arc::new(hosting::gateway(settings, &hosts)), hosts)
}

/// Gives the site an entry, and keeps its version.
fn protect(hosts: &MemoryHosts, entry: Value) {
    let entry: pop_rpc::AccessEntry = serde_json::from_value(entry).unwrap();
    let protection = Protection::new(Source::Shared, [entry]);
    let guard = AccessGuard::new(Default::default(), &protection, &AccessGuard::default());
    hosts.terms.lock().unwrap().access = Some(Arc::new(guard));
}

/// Requests a file until its response can be prepared, and returns the last headers.
async fn warm(state: &Arc<GatewayState>, headers: &[(&str, &str)]) -> HeaderMap {
    for _ in 0..3 {
        assert_eq!(get(state, "GET", "/a.txt", headers).await.2, b"hello");
    }
    get(state, "GET", "/a.txt", headers).await.1
}

#[tokio::test]
async fn a_new_password_guards_a_file_whose_response_is_prepared() {
    let (state, hosts) = start(settings());
    warm(&state, &[HOST]).await;
    assert_eq!(state.prepared.table.len(), 1);
    protect(&hosts, json!({"path": "/*", "password": PasswordHash::new("right").to_string()}));
    assert_eq!(get(&state, "GET", "/a.txt", &[HOST]).await.0, 401);
}

#[tokio::test]
async fn a_new_entry_for_a_file_guards_its_prepared_response_under_another_url() {
    let mut blocks = MemoryBlocks::new();
    let page = dag::raw(b"hello", &mut blocks);
    let root = dag::dir(&[("team.html", page)], &mut blocks);
    let hosts = Arc::new(MemoryHosts {
        blocks: Arc::new(blocks),
        version: Arc::new(SiteVersion::new(root)),
        terms: Mutex::default(),
        commands: Mutex::default(),
    });
    let state = Arc::new(hosting::gateway(settings(), &hosts));
    for _ in 0..3 {
        assert_eq!(get(&state, "GET", "/team", &[HOST]).await.2, b"hello");
    }
    assert_eq!(state.prepared.table.len(), 1);
    protect(&hosts, json!({"path": "/team.html", "login": true}));
    assert_eq!(get(&state, "GET", "/team", &[HOST]).await.0, 401);
}

#[tokio::test]
async fn a_hidden_file_is_missing() {
    #[derive(Debug)]
    struct OnePath(&'static str);

    impl HiddenPaths for OnePath {
        fn contains(&self, path: &str) -> bool {
            path == self.0
        }
    }

    for (hidden, status) in [("a.txt", 404), ("b.txt", 200)] {
        let (state, hosts) = start(settings());
        hosts.terms.lock().unwrap().hidden = Some(Arc::new(OnePath(hidden)));
        assert_eq!(get(&state, "GET", "/a.txt", &[HOST]).await.0, status);
    }
}

#[tokio::test]
async fn the_response_to_a_login_is_not_shared() {
    let (state, hosts) = start(settings());
    protect(&hosts, json!({"path": "/*", "password": PasswordHash::new("right").to_string()}));
    let headers = warm(&state, &[HOST, LOGIN]).await;
    assert!(header_text(&headers, "cache-control").starts_with("private"), "{headers:?}");
    assert_eq!(get(&state, "GET", "/a.txt", &[HOST]).await.0, 401);
}

#[tokio::test]
async fn a_signed_site_is_closed_while_the_node_has_no_keys() {
    let (state, hosts) = start(settings());
    warm(&state, &[HOST]).await;
    protect(&hosts, json!({"path": "/*", "signed": true}));
    assert_eq!(get(&state, "GET", "/a.txt", &[HOST]).await.0, 503);
}

#[tokio::test]
async fn a_node_that_is_not_ready_fails_the_health_check() {
    assert_eq!(status(&start(settings()).0, READY_PATH).await, 503);
}

#[tokio::test]
async fn a_command_reaches_the_node_only_with_a_token_for_its_site() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tokens");
    std::fs::write(&file, "deploy-deploy-deploy deploy=www.example\n").unwrap();
    let uploads = UploadSettings { token_file: file, max_size: ByteCount::MIB, quota: None };
    let (state, hosts) = start(GatewaySettings { uploads: Some(uploads), ..settings() });
    for (path, token, expected) in [
        ("/.pop/rollback/www.example?version=1", "Bearer unknown-unknown-unknown", 401),
        ("/.pop/rollback/b.example?version=1", "Bearer deploy-deploy-deploy", 403),
        ("/.pop/rollback/www.example?version=1", "Bearer deploy-deploy-deploy", 200),
        ("/.pop/rollback/www.example?version=2", "Bearer deploy-deploy-deploy", 404),
    ] {
        assert_eq!(get(&state, "POST", path, &[HOST, ("authorization", token)]).await.0, expected, "{path}");
    }
    let rollback = |version| SiteCommand {
        action: SiteAction::Rollback,
        site: HOST.1.to_owned(),
        version: Some(version),
        ..SiteCommand::default()
    };
    assert_eq!(*hosts.commands.lock().unwrap(), [rollback(1), rollback(2)]);
}
