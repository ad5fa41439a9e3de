//! Orders and renewals with a real authority: `pebble`, which validates names as public authorities do.
//!
//! `POP_PEBBLE` names the folder with its programs, which `.ci/run --install` builds. Otherwise they are taken from the
//! path; those of Debian 12 are too old for the tests of profiles and of ARI. Everything stays on loopback:
//! `pebble-challtestsrv` resolves every name to 127.0.0.1.

use std::collections::{BTreeSet, HashSet};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

use super::super::tests::trusting_client;
use super::super::{Acceptor, CertificateRenewal};
use super::tests::{follow, renew_all};
use super::*;
use crate::settings::{AcmeOptions, CertificateSource, ExternalAccount, Limits, ServerSettings, TlsSettings};
use crate::testing::{FixedStatus, OneRoute};
use crate::{CertificateState, Generations};

const NAMES: [&str; 2] = ["gateway.example", "www.gateway.example"];
/// The validity of certificates in seconds, for a test that waits for a renewal, and for the others.
const SHORT_LIFE: u64 = 48;
const LONG_LIFE: u64 = 90 * 24 * 3600;
const LIMIT: Duration = Duration::from_secs(90);

/// An authority on loopback, which is stopped when it is dropped.
struct Pebble {
    folder: TempDir,
    resolver: String,
    directory: SocketAddr,
    management: SocketAddr,
    running: Vec<Child>,
}

impl Drop for Pebble {
    fn drop(&mut self) {
        self.stop();
    }
}

fn free() -> SocketAddr {
    std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}

fn program(name: &str) -> Command {
    Command::new(PathBuf::from(std::env::var_os("POP_PEBBLE").unwrap_or_default()).join(name))
}

/// Returns whether pebble has profiles and ARI. Such a version also has other flags.
fn is_recent() -> bool {
    let help = program("pebble-challtestsrv").arg("-h").output().expect("pebble is installed");
    String::from_utf8_lossy(&help.stderr).contains("-dnsserver")
}

impl Pebble {
    /// Writes the configuration. Challenges are sent to `gateway`. `more` replaces or adds settings.
    fn new(gateway: SocketAddr, life: u64, more: &Value) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (directory, management) = (free(), free());
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec!["127.0.0.1".to_owned(), "localhost".to_owned()]).unwrap();
        let path = |name: &str| folder.path().join(name);
        std::fs::write(path("cert.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
        std::fs::write(path("key.pem"), key.serialize_pem()).unwrap();
        let mut settings = json!({ "pebble": {
            "listenAddress": directory.to_string(),
            "managementListenAddress": management.to_string(),
            "certificate": path("cert.pem"),
            "privateKey": path("key.pem"),
            "httpPort": 1,
            "tlsPort": gateway.port(),
            "certificateValidityPeriod": life,
            "keyAlgorithm": "ecdsa",
            "profiles": { "default": { "description": "", "validityPeriod": life } },
        }});
        for (name, value) in more.as_object().into_iter().flatten() {
            settings["pebble"][name] = value.clone();
        }
        std::fs::write(path("pebble.json"), settings.to_string()).unwrap();
        let resolver = free().to_string();
        Self { folder, resolver, directory, management, running: Vec::new() }
    }

    fn start(&mut self) {
        let start = |command: &mut Command| {
            let command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            command.spawn().expect("pebble is installed")
        };
        let mut resolver = program("pebble-challtestsrv");
        resolver.args(if is_recent() { &["-doh", "", "-dnsserver"][..] } else { &["-dns01"] });
        resolver.args([&self.resolver, "-defaultIPv4", "127.0.0.1", "-defaultIPv6", ""]);
        resolver.args(["-http01", "", "-https01", "", "-tlsalpn01", "", "-management", &free().to_string()]);
        let mut pebble = program("pebble");
        pebble.envs([
            // Otherwise it rejects nonces at random, which fails an order if it happens three times in a row.
            ("PEBBLE_WFE_NONCEREJECT", "0"),
            ("PEBBLE_VA_NOSLEEP", "1"),
            ("PEBBLE_VA_ALWAYS_VALID", "0"),
            ("PEBBLE_AUTHZREUSE", "0"),
        ]);
        pebble.args(["-strict", "-dnsserver", &self.resolver, "-config"]);
        pebble.arg(self.folder.path().join("pebble.json"));
        self.running = vec![start(&mut resolver), start(&mut pebble)];
    }

    fn stop(&mut self) {
        for mut child in self.running.drain(..) {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    fn settings(&self, cache: &Path) -> CertificateSource {
        CertificateSource::Acme {
            domains: NAMES.map(str::to_owned).to_vec(),
            directory: format!("https://{}/dir", self.directory),
            contact: Some("owner@gateway.example".to_owned()),
            roots: Some(self.folder.path().join("cert.pem")),
            cache: cache.to_owned(),
        }
    }

    /// Waits for the authority, and returns its root certificate.
    async fn root(&self) -> String {
        let own = std::fs::read_to_string(self.folder.path().join("cert.pem")).unwrap();
        let answer = soon(async || get(self.management, "localhost", "/roots/0", &own).await.ok()).await;
        answer.body
    }

    /// Creates a node with these names, whose folder is `node` in that of the authority.
    fn node(&self, node: &str, names: &[&str], options: &AcmeOptions) -> (Acceptor, AcmeRenewal) {
        let mut settings = self.settings(&self.folder.path().join(node));
        if let CertificateSource::Acme { domains, .. } = &mut settings {
            *domains = names.iter().map(|&name| name.to_owned()).collect();
        }
        let (acceptor, renewal) = Acceptor::new(&settings, options).unwrap();
        let CertificateRenewal::Acme(renewal) = renewal else { panic!("an authority is asked") };
        (acceptor, *renewal)
    }

    /// Sends a request to the management interface.
    async fn manage(&self, path: &str, body: &Value) {
        let own = std::fs::read_to_string(self.folder.path().join("cert.pem")).unwrap();
        let body = body.to_string();
        let head = format!("POST {path} HTTP/1.0\r\nuser-agent: test\r\ncontent-length: {}", body.len());
        let request = format!("{head}\r\n\r\n{body}");
        assert_eq!(send(self.management, "localhost", &request, &own).await.unwrap().body, "");
    }
}

/// Repeats a request until it succeeds.
async fn soon<T>(mut question: impl AsyncFnMut() -> Option<T>) -> T {
    let asked = async {
        loop {
            if let Some(answer) = question().await {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(LIMIT, asked).await.expect("an answer in time")
}

#[derive(Debug)]
struct Page {
    body: String,
    /// The certificate of the connection.
    certificate: Vec<u8>,
}

/// Fetches a page over TLS, verifying the certificate for `name` with the root certificate.
async fn get(at: SocketAddr, name: &'static str, path: &str, root: &str) -> std::io::Result<Page> {
    send(at, name, &format!("GET {path} HTTP/1.0\r\nhost: {name}\r\n\r\n"), root).await
}

async fn send(at: SocketAddr, name: &'static str, request: &str, root: &str) -> std::io::Result<Page> {
    let connector = TlsConnector::from(Arc::new(trusting_client(root)));
    let stream = TcpStream::connect(at).await?;
    let mut stream = connector.connect(ServerName::try_from(name).unwrap(), stream).await?;
    let certificate = stream.get_ref().1.peer_certificates().unwrap().first().unwrap().to_vec();
    stream.write_all(request.as_bytes()).await?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await?;
    let (_, body) = text.split_once("\r\n\r\n").unwrap_or_default();
    Ok(Page { body: body.to_owned(), certificate })
}

/// Gives each connection to the next node, like a load balancer.
async fn serve(listener: TcpListener, nodes: Vec<Acceptor>) {
    for acceptor in nodes.into_iter().cycle() {
        let (stream, _) = listener.accept().await.unwrap();
        tokio::spawn(async move {
            let Ok(Some(mut stream)) = acceptor.accept(stream).await else { return };
            let mut head = [0; 4096];
            let _ = stream.read(&mut head).await;
            let _ = stream.write_all(b"HTTP/1.0 200 OK\r\n\r\na page").await;
            let _ = stream.shutdown().await;
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs pebble and up to a minute: cargo test -p pop-server pebble -- --ignored"]
async fn pebble_issues_and_renews_a_certificate() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let gateway = listener.local_addr().unwrap();
    let mut pebble = Pebble::new(gateway, SHORT_LIFE, &Value::Null);
    let folder = tempfile::tempdir().unwrap();
    // The gateway starts without waiting for the authority.
    let (acceptor, renewal) =
        Acceptor::new(&pebble.settings(folder.path()), &AcmeOptions::default()).unwrap();
    let server = tokio::spawn(serve(listener, vec![acceptor]));
    pebble.start();
    let root = pebble.root().await;
    assert!(get(gateway, NAMES[0], "/", &root).await.is_err(), "there is no certificate yet");
    let stop = CancellationToken::new();
    let renewing = tokio::spawn(renewal.run(stop.clone()));

    let mut seen = HashSet::new();
    let first = soon(async || get(gateway, NAMES[0], "/", &root).await.ok()).await;
    assert_eq!(first.body, "a page");
    seen.insert(first.certificate);
    let second = get(gateway, NAMES[1], "/", &root).await.unwrap();
    assert!(!seen.insert(second.certificate), "one certificate is for both names");
    let renewed = soon(async || {
        let page = get(gateway, NAMES[0], "/", &root).await.expect("no handshake fails meanwhile");
        seen.insert(page.certificate).then_some(page.body)
    });
    assert_eq!(renewed.await, "a page");
    stop.cancel();
    renewing.await.unwrap();
    server.abort();

    // After a restart the cached certificate is used, without the authority.
    pebble.stop();
    for file in ["account.json", "certificate.pem"] {
        let mut entries = std::fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
        let folder = entries.find(|entry| entry.is_dir()).unwrap();
        let meta = std::fs::metadata(folder.join(file)).unwrap();
        assert_eq!(meta.permissions().mode() & 0o777, 0o600, "{file}");
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let gateway = listener.local_addr().unwrap();
    let (acceptor, _) = Acceptor::new(&pebble.settings(folder.path()), &AcmeOptions::default()).unwrap();
    let server = tokio::spawn(serve(listener, vec![acceptor]));
    let page = get(gateway, NAMES[1], "/", &root).await.unwrap();
    assert!(seen.contains(&page.certificate));
    server.abort();
}

/// A running authority, and the listener to which it sends its challenges.
struct Setup {
    pebble: Pebble,
    listener: std::net::TcpListener,
    root: String,
}

impl Setup {
    async fn start(more: &Value) -> Self {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let mut pebble = Pebble::new(listener.local_addr().unwrap(), LONG_LIFE, more);
        pebble.start();
        let root = pebble.root().await;
        // The management interface can be ready before the directory.
        soon(async || TcpStream::connect(pebble.directory).await.ok()).await;
        Self { pebble, listener, root }
    }

    /// Gives the connections to these nodes until the result is dropped.
    fn serve(&self, nodes: Vec<Acceptor>) -> JoinSet<()> {
        let mut task = JoinSet::new();
        task.spawn(serve(TcpListener::from_std(self.listener.try_clone().unwrap()).unwrap(), nodes));
        task
    }

    /// Starts a node that gets all connections, and lets it do what is due.
    async fn run_once(&self, node: &str, names: &[&str], options: &AcmeOptions) -> AcmeRenewal {
        let (acceptor, mut renewal) = self.pebble.node(node, names, options);
        let mut server = self.serve(vec![acceptor]);
        renewal.renew_if_due().await;
        server.shutdown().await;
        renewal
    }

    async fn get(&self, name: &'static str) -> std::io::Result<Page> {
        get(self.listener.local_addr().unwrap(), name, "/", &self.root).await
    }
}

fn certificate(renewal: &AcmeRenewal) -> &Certificate {
    &renewal.current.as_ref().unwrap_or_else(|| panic!("{}", renewal.backoff.reason)).certificate
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs pebble"]
async fn pebble_reports_failed_validations_and_unknown_accounts() {
    let Setup { mut pebble, listener, .. } = Setup::start(&Value::Null).await;
    // Nothing answers challenges on this port.
    drop(listener);
    let (_, mut renewal) = pebble.node("a", &NAMES, &AcmeOptions::default());
    let cache = renewal.cache.clone();
    let mut failure = async || {
        renewal.renew().await;
        renewal.backoff.reason.clone()
    };
    let why = failure().await;
    assert!(why.contains("gateway.example failed") && why.contains("onnect"), "{why}");
    let account = cache.read_account().unwrap().unwrap();

    // pebble forgets all accounts when it restarts. The next order creates a new account, and gets as far as the first.
    pebble.stop();
    pebble.start();
    soon(async || TcpStream::connect(pebble.directory).await.ok()).await;
    let why = failure().await;
    assert!(why.contains("gateway.example failed"), "{why}");
    assert_ne!(cache.read_account().unwrap().unwrap(), account);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs pebble"]
async fn pebble_issues_one_certificate_to_nodes_that_share_their_storage() {
    let setup = Setup::start(&Value::Null).await;
    let start = |options: &AcmeOptions| ["a", "b", "c"].map(|node| setup.pebble.node(node, &NAMES, options));

    let (acceptors, mut nodes): (Vec<_>, Vec<_>) = start(&AcmeOptions::default()).into_iter().unzip();
    let mut server = setup.serve(acceptors);
    nodes[0].renew_if_due().await;
    assert!(nodes[0].backoff.reason.contains("one folder as acme_storage"), "{:?}", nodes[0].backoff);
    server.shutdown().await;

    let shared_storage = Some(setup.pebble.folder.path().to_owned());
    let options = AcmeOptions { shared_storage, ..AcmeOptions::default() };
    let (acceptors, nodes): (Vec<_>, Vec<_>) = start(&options).into_iter().unzip();
    let mut tasks = setup.serve(acceptors);
    for node in nodes {
        tasks.spawn(node.run(CancellationToken::new()));
    }
    let of_all_nodes = soon(async || {
        let mut certificates = HashSet::new();
        for _ in 0..3 {
            certificates.insert(setup.get(NAMES[0]).await.ok()?.certificate);
        }
        Some(certificates)
    });
    assert_eq!(of_all_nodes.await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs pebble"]
async fn pebble_certifies_sites_that_come_and_go_although_one_fails() {
    let setup = Setup::start(&json!({ "domainBlocklist": ["blocked.example"] })).await;
    let names = tokio::sync::watch::Sender::new(BTreeSet::from(["blocked.example".to_owned()]));
    let node = || {
        let (acceptor, mut renewal) = setup.pebble.node("a", &NAMES, &AcmeOptions::default());
        renewal.follow_hosts(names.subscribe());
        (acceptor, renewal)
    };
    let (acceptor, renewal) = node();
    let mut tasks = setup.serve(vec![acceptor.clone()]);
    tasks.spawn(renewal.run(CancellationToken::new()));
    let own = soon(async || setup.get(NAMES[0]).await.ok()).await;

    names.send_modify(|names| names.extend(["one.example", "two.example"].map(str::to_owned)));
    let one = soon(async || setup.get("one.example").await.ok()).await;
    soon(async || setup.get("two.example").await.ok()).await;
    assert_eq!(setup.get(NAMES[0]).await.unwrap().certificate, own.certificate);
    assert!(acceptor.has_certificate_for("one.example") && !acceptor.has_certificate_for("blocked.example"));

    names.send_modify(|names| _ = names.remove("two.example"));
    soon(async || setup.get("two.example").await.err()).await;
    tasks.shutdown().await;
    let _restarted = setup.serve(vec![node().0]);
    assert_eq!(setup.get("one.example").await.unwrap().certificate, one.certificate);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs pebble"]
async fn pebble_binds_the_account_to_an_external_one() {
    const KEY: &str = "c2l4dGVlbi1ieXRlcy0xLXNpeHRlZW4tYnl0ZXMtMi0-Pz8_";
    let more =
        json!({ "externalAccountBindingRequired": true, "externalAccountMACKeys": { "customer": KEY } });
    let setup = Setup::start(&more).await;
    let unbound = setup.run_once("a", &NAMES, &AcmeOptions::default()).await;
    assert!(unbound.backoff.reason.contains("set acme_eab_id"), "{:?}", unbound.backoff);
    let file = setup.pebble.folder.path().join("eab.key");
    let external_account = Some(ExternalAccount::new("customer".to_owned(), file.clone()));
    let options = AcmeOptions { external_account, ..AcmeOptions::default() };
    std::fs::write(&file, KEY.replace('c', "d")).unwrap();
    assert!(setup.run_once("a", &NAMES, &options).await.current.is_none());
    std::fs::write(&file, format!("{KEY}\n")).unwrap();
    assert_eq!(certificate(&setup.run_once("a", &NAMES, &options).await).names.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs pebble 2.10"]
async fn pebble_issues_certificates_with_profiles_and_for_addresses() {
    assert!(is_recent(), "set POP_PEBBLE to a folder with pebble 2.10");
    let profile = |days: u64| json!({ "description": "", "validityPeriod": days * 86_400 });
    let setup =
        Setup::start(&json!({ "profiles": { "server": profile(45), "shortlived": profile(6) } })).await;
    let with = |name: &str| AcmeOptions { profile: Some(name.to_owned()), ..AcmeOptions::default() };
    let days = |renewal: &AcmeRenewal| {
        let Certificate { valid_from, valid_until, .. } = certificate(renewal);
        valid_until.duration_since(*valid_from).unwrap().as_secs().div_ceil(86_400)
    };
    let reason = setup.run_once("a", &NAMES, &with("sever")).await.backoff.reason;
    assert!(reason.contains(r#"no profile "sever"; it has ["server", "shortlived"]"#), "{reason}");
    assert_eq!(days(&setup.run_once("a", &NAMES, &with("server")).await), 45);

    let names = ["127.0.0.1", NAMES[0]];
    assert_eq!(days(&setup.run_once("b", &names, &AcmeOptions::default()).await), 6);
    let (restarted, _) = setup.pebble.node("b", &names, &AcmeOptions::default());
    let _server = setup.serve(vec![restarted]);
    assert_eq!(setup.get("127.0.0.1").await.unwrap().body, "a page");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs pebble 2.10"]
async fn pebble_moves_the_renewal_with_ari() {
    assert!(is_recent(), "set POP_PEBBLE to a folder with pebble 2.10");
    let (setup, options) = (Setup::start(&Value::Null).await, AcmeOptions::default());
    let der = |renewal: &AcmeRenewal| certificate(renewal).key.cert[0].clone();
    let mut node = setup.run_once("a", &NAMES, &options).await;
    node.renew_if_due().await;
    let current = node.current.as_ref().unwrap();
    assert!(current.window.as_ref().unwrap().contains(&current.renewal_time()));
    assert!(current.ask_at > Instant::now() + Duration::from_secs(5 * 3600), "pebble asks for six hours");

    let pem = String::from_utf8(node.cache.read_certificate().unwrap().unwrap()).unwrap();
    let chain = &pem[pem.find("-----BEGIN CERTIFICATE").unwrap()..];
    let set_window = async |start: &str, end: &str| {
        let answer = json!({ "suggestedWindow": { "start": start, "end": end } }).to_string();
        setup
            .pebble
            .manage("/set-renewal-info/", &json!({ "Certificate": chain, "ARIResponse": answer }))
            .await;
    };
    let (first, second) = ("2020-01-01T00:00:00Z", "2020-01-02T00:00:00Z");
    set_window(second, first).await;
    assert_eq!(der(&setup.run_once("a", &NAMES, &options).await), der(&node), "an invalid window is ignored");
    set_window(first, second).await;
    assert_ne!(der(&setup.run_once("a", &NAMES, &options).await), der(&node));

    // The order has named the certificate that it replaces, so pebble accepts no second replacement.
    let client = AuthorityClient::new(node.config.load_roots().unwrap(), &node.provider).unwrap();
    let account = account::load_or_create(&node.config, &node.cache, &client).await.unwrap();
    let names = [instant_acme::Identifier::Dns(NAMES[0].to_owned())];
    let again = instant_acme::NewOrder::new(&names)
        .replaces(renewal_info::certificate_id(certificate(&node)).unwrap());
    assert!(account.new_order(&again).await.err().unwrap().to_string().contains("alreadyReplaced"));
    // A node with the old certificate, as after a restored backup, then orders without naming it.
    node.cache.store_certificate(&pem).unwrap();
    assert_ne!(der(&setup.run_once("a", &NAMES, &options).await), der(&node));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs pebble"]
async fn pebble_keeps_and_renews_the_old_names_although_a_new_one_fails() {
    let setup = Setup::start(&json!({ "domainBlocklist": ["blocked.example"] })).await;
    let shared_storage = Some(setup.pebble.folder.path().to_owned());
    let shared = AcmeOptions { shared_storage, ..AcmeOptions::default() };
    for (repo, options) in [("a", AcmeOptions::default()), ("b", shared)] {
        let old = certificate(&setup.run_once(repo, &NAMES, &options).await).key.cert[0].to_vec();
        let names = [NAMES[0], NAMES[1], "blocked.example", "new.example"];
        let (acceptor, mut node) = setup.pebble.node(repo, &names, &options);
        let mut server = setup.serve(vec![acceptor]);
        assert_eq!(setup.get(NAMES[0]).await.unwrap().certificate, old);
        renew_all(&mut node).await;
        assert_eq!(setup.get(NAMES[1]).await.unwrap().certificate, old);
        setup.get("new.example").await.unwrap();
        let failing: Vec<_> =
            node.certificates.list().into_iter().filter(|status| status.error.is_some()).collect();
        assert_eq!(
            failing.iter().map(|status| status.name.as_str()).collect::<Vec<_>>(),
            ["blocked.example"]
        );
        server.shutdown().await;

        // The old certificate has expired.
        let expired = super::super::tests::test_certificate(|params| {
            params.not_after = rcgen::date_time_ymd(2020, 1, 1)
        });
        let cache = setup.pebble.node(repo, &NAMES, &options).1.cache;
        let pem = expired.key + &expired.chain;
        cache.store_certificate(&pem).and(cache.store_copy(&pem)).unwrap();
        let (acceptor, mut node) = setup.pebble.node(repo, &names, &options);
        let mut server = setup.serve(vec![acceptor]);
        assert_eq!(node.certificates.status(NAMES[0]).unwrap().state, CertificateState::Expired);
        renew_all(&mut node).await;
        assert_ne!(setup.get(NAMES[0]).await.unwrap().certificate, old);
        server.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs pebble"]
async fn pebble_is_asked_when_a_name_resolves_and_again_on_request() {
    static RESOLVES: AtomicBool = AtomicBool::new(false);
    const SITE: &str = "www.example.org";
    let setup = Setup::start(&Value::Null).await;
    let (acceptor, mut node) = setup.pebble.node("a", &NAMES, &AcmeOptions::default());
    node.config.is_public = true;
    node.config.resolver = |_| {
        let address = RESOLVES.load(Ordering::SeqCst).then_some(IpAddr::from([127, 0, 0, 1]));
        Box::pin(std::future::ready(Vec::from_iter(address)))
    };
    follow(&mut node, &[SITE]);
    let (certificates, cache, mut task) = (node.certificates.clone(), node.cache.clone(), JoinSet::new());
    task.spawn(node.run(CancellationToken::new()));
    let error = certificates.retry(SITE, LIMIT).await.unwrap().error.unwrap();
    assert!(error.contains("does not resolve") && cache.read_account().unwrap().is_none(), "{error}");

    // The name leads to another server.
    let mut server = setup.serve(vec![setup.pebble.node("b", &NAMES, &AcmeOptions::default()).0]);
    RESOLVES.store(true, Ordering::SeqCst);
    let error =
        soon(async || certificates.status(SITE)?.error.filter(|error| error.contains("failed"))).await;
    assert!(error.contains("on port 443") && error.contains("on port 80"), "{error}");
    server.shutdown().await;

    let _server = setup.serve(vec![acceptor]);
    let status = certificates.retry(SITE, LIMIT).await.unwrap();
    assert_eq!((status.state, status.error), (CertificateState::Valid, None));
    setup.get(SITE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs pebble"]
async fn pebble_validates_over_http_if_port_443_does_not_lead_to_the_node() {
    let listen = free();
    let Setup { pebble, listener, root } = Setup::start(&json!({ "httpPort": listen.port() })).await;
    drop(listener);
    let source = pebble.settings(&pebble.folder.path().join("a"));
    let tls = TlsSettings {
        listen: "127.0.0.1:0".parse().unwrap(),
        source,
        redirect: Some(std::num::NonZeroU16::MIN),
    };
    let settings = ServerSettings {
        listen,
        registry_listen: None,
        limits: Limits::default(),
        access_log: None,
        tls: Some(tls),
        acme: AcmeOptions::default(),
    };
    let redirect = OneRoute(Arc::new(FixedStatus(http::StatusCode::MOVED_PERMANENTLY)), Vec::new());
    let server = Generations::new(pop_os::KeptSockets::default())
        .bind(settings, None, |_| Arc::new(redirect))
        .unwrap();
    let (https, certificates) = (server.https_address().unwrap().unwrap(), server.certificates().unwrap());
    let mut task = JoinSet::new();
    task.spawn(server.run(CancellationToken::new(), Box::new(|| Duration::ZERO)));
    let status = certificates.retry(NAMES[0], LIMIT).await.unwrap();
    assert_eq!((status.state, status.error), (CertificateState::Valid, None));
    get(https, NAMES[1], "/", &root).await.unwrap();
}
