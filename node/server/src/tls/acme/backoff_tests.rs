//! Failed orders, with an authority that rejects all of them. `pebble` has no rate limits.

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::super::tests::{NAME, test_certificate};
use super::super::{Acceptor, CertificateRenewal};
use super::attempt::ORDER_TIMEOUT;
use super::order::store_backoff;
use super::tests::{follow, renew_all};
use super::*;
use crate::settings::{AcmeOptions, CertificateSource};

/// The answer to each order.
#[derive(Clone)]
struct Rejection {
    status: u16,
    problem: &'static str,
    retry_after: String,
}

/// An authority on loopback that creates accounts and rejects orders.
struct RejectingAuthority {
    folder: TempDir,
    url: String,
    paths: Arc<parking_lot::Mutex<Vec<String>>>,
    _task: JoinSet<()>,
}

impl RejectingAuthority {
    async fn start(status: u16, problem: &'static str, retry_after: &str) -> Self {
        let rejection = Rejection { status, problem, retry_after: retry_after.to_owned() };
        let folder = tempfile::tempdir().unwrap();
        let own = test_certificate(|params| {
            params.subject_alt_names = vec![rcgen::SanType::IpAddress([127, 0, 0, 1].into())]
        });
        let file = folder.path().join("authority.pem");
        std::fs::write(&file, own.chain + &own.key).unwrap();
        let (acceptor, _) = Acceptor::new(
            &CertificateSource::Files { chain: file.clone(), key: file },
            &AcmeOptions::default(),
        )
        .unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(acceptor.shared_config().unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, paths) = (
            format!("https://{}", listener.local_addr().unwrap()),
            Arc::<parking_lot::Mutex<Vec<_>>>::default(),
        );
        let (base, log, mut task) = (url.clone(), Arc::clone(&paths), JoinSet::new());
        let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
            log.lock().push(request.uri().path().to_owned());
            std::future::ready(respond(&base, request.uri().path(), &rejection))
        });
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(stream) = acceptor.accept(stream).await else { continue };
                let builder = hyper::server::conn::http1::Builder::new();
                connections.spawn(builder.serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
        Self { folder, url, paths, _task: task }
    }

    fn node(&self, name: &str, options: &AcmeOptions) -> AcmeRenewal {
        let source = CertificateSource::Acme {
            domains: vec![name.to_owned()],
            directory: format!("{}/directory", self.url),
            contact: None,
            roots: Some(self.folder.path().join("authority.pem")),
            cache: self.folder.path().join("acme"),
        };
        let (_, renewal) = Acceptor::new(&source, options).unwrap();
        let CertificateRenewal::Acme(renewal) = renewal else { panic!("an authority is asked") };
        *renewal
    }

    /// Starts a node, and lets it do what is due. Returns it, and the seconds until its next order.
    async fn start_node(&self, name: &str, options: &AcmeOptions) -> (AcmeRenewal, u64) {
        let mut renewal = self.node(name, options);
        renewal.renew_if_due().await;
        let wait = renewal.backoff.until.duration_since(SystemTime::now()).unwrap_or_default();
        (renewal, wait.as_secs())
    }

    fn orders(&self) -> usize {
        self.count("/order")
    }

    fn count(&self, path: &str) -> usize {
        self.paths.lock().iter().filter(|asked| *asked == path).count()
    }
}

fn respond(base: &str, path: &str, rejection: &Rejection) -> http::Result<http::Response<Full<Bytes>>> {
    let response =
        http::Response::builder().header("replay-nonce", "n").header("location", format!("{base}/1"));
    let url = |name: &str| format!("{base}/{name}");
    let (response, body) = if path == "/order" {
        let (kind, detail) = rejection.problem.split_once(": ").unwrap_or((rejection.problem, ""));
        let problem = json!({ "type": format!("urn:ietf:params:acme:error:{kind}"), "detail": detail });
        (response.status(rejection.status).header("retry-after", &rejection.retry_after), problem)
    } else if path == "/1" {
        (response, json!({ "status": "valid" }))
    } else if path == "/slow" {
        let status = if rejection.problem == "invalid" { "invalid" } else { "processing" };
        let order = json!({ "status": status, "authorizations": [], "finalize": url("finalize") });
        (response.header("retry-after", "150"), order)
    } else {
        (
            response,
            json!({ "newNonce": url("nonce"), "newAccount": url("account"), "newOrder": url("order") }),
        )
    };
    response.body(body.to_string().into())
}

#[tokio::test]
async fn a_failed_order_is_not_repeated_after_a_restart_unless_the_settings_change() {
    let authority = RejectingAuthority::start(403, "rejectedIdentifier", "").await;
    let options = AcmeOptions::default();
    for _ in 0..6 {
        let (node, wait) = authority.start_node(NAME, &options).await;
        assert!(
            (60..=120).contains(&wait) && node.backoff.reason.contains("rejectedIdentifier"),
            "{:?}",
            node.backoff
        );
    }
    assert_eq!(authority.orders(), 1);
    // The delay has passed. The next one is twice as long.
    let (node, _) = authority.start_node(NAME, &options).await;
    let mut passed = node.backoff.clone();
    passed.until = SystemTime::now();
    store_backoff(&node.cache, &passed);
    assert!((180..=240).contains(&authority.start_node(NAME, &options).await.1));
    assert_eq!(authority.orders(), 2);
    authority.start_node("other.example", &options).await;
    assert_eq!(authority.orders(), 3);
    std::fs::write(node.cache.backoff_path(), "{\"damaged").unwrap();
    authority.start_node(NAME, &options).await;
    assert_eq!(authority.orders(), 4);
}

#[tokio::test]
async fn retry_after_is_obeyed_also_after_a_restart() {
    let date = fmt_http_date(SystemTime::now() + Duration::from_secs(7200));
    let rows =
        [(429, "86400", 86_400), (503, &date, 7200), (429, "0", 120), (429, "18446744073709551615", 604_800)];
    for (status, header, expected) in rows {
        let authority = RejectingAuthority::start(status, "rateLimited", header).await;
        for _ in 0..2 {
            let (_, wait) = authority.start_node(NAME, &AcmeOptions::default()).await;
            assert!((expected - 60..=expected).contains(&wait), "{header}: {wait}");
        }
        assert_eq!(authority.orders(), 1, "{header}");
    }
}

#[tokio::test]
async fn only_the_node_with_the_lock_orders_and_the_others_share_its_backoff() {
    let authority = RejectingAuthority::start(403, "rejectedIdentifier", "").await;
    let options =
        AcmeOptions { shared_storage: Some(authority.folder.path().to_owned()), ..AcmeOptions::default() };
    let (first, _) = authority.start_node("other.example", &options).await;
    let lock = first.cache.try_lock().unwrap().unwrap();
    let (mut second, _) = authority.start_node(NAME, &options).await;
    assert_eq!(authority.orders(), 1);
    drop(lock);
    authority.start_node(NAME, &options).await;
    second.renew_if_due().await;
    assert_eq!((authority.orders(), second.backoff.failures), (2, 1));
}

#[tokio::test]
async fn a_rate_limit_pauses_all_names_also_after_a_restart_but_not_for_days() {
    for (header, minutes) in [("3600", 60), ("", 2), ("200000", 180)] {
        let authority = RejectingAuthority::start(429, "rateLimited", header).await;
        for _ in 0..2 {
            let mut node = authority.node(NAME, &AcmeOptions::default());
            follow(&mut node, &["a.example", "b.example"]);
            renew_all(&mut node).await;
            let status = node.certificates.status("b.example").unwrap();
            assert!(status.error.as_ref().unwrap().contains("paused all orders"), "{status:?}");
            let wait = status.retry_at.unwrap().duration_since(SystemTime::now()).unwrap();
            assert_eq!(wait.as_secs().div_ceil(60), minutes);
        }
        assert_eq!(authority.orders(), 1, "{header}");
    }
}

#[tokio::test]
async fn requested_retries_come_at_once_until_the_limit_is_reached_also_across_restarts() {
    let authority = RejectingAuthority::start(403, "rejectedIdentifier", "").await;
    for expected in [1, 2, 3, 4, 5, 5] {
        let node = authority.node(NAME, &AcmeOptions::default());
        let certificates = node.certificates.clone();
        let status = tokio::select! {
            biased;
            status = certificates.retry(NAME, ORDER_TIMEOUT) => status.unwrap(),
            () = node.run(CancellationToken::new()) => panic!("the task does not end"),
        };
        assert_eq!(authority.orders(), expected);
        assert!(status.error.unwrap().contains("rejectedIdentifier"));
    }
}

#[tokio::test]
async fn held_orders_wait_for_their_release_or_a_request() {
    let authority = RejectingAuthority::start(403, "rejectedIdentifier", "").await;
    let mut node = authority.node(NAME, &AcmeOptions::default());
    follow(&mut node, &["a.example"]);
    for (is_held, is_requested, orders) in [(true, false, 0), (true, true, 1), (false, false, 2)] {
        node.certificates.hold_orders(is_held);
        node.is_requested = is_requested;
        renew_all(&mut node).await;
        assert_eq!(authority.orders(), orders);
    }
}

#[tokio::test]
async fn reserved_and_excluded_names_are_not_ordered() {
    let hosts =
        ["a.test", "a.invalid", "a.home", "a.corp", "nas.local", "old.example.org", "a.b.example.net"];
    let excluded = vec!["Old.Example.org.".to_owned(), "*.example.net".to_owned()];
    let options = AcmeOptions { excluded, ..AcmeOptions::default() };
    for (is_public, orders) in [(true, 0), (false, 5)] {
        let authority = RejectingAuthority::start(403, "rejectedIdentifier", "").await;
        let mut node = authority.node(NAME, &options);
        node.config.is_public = is_public;
        follow(&mut node, &hosts);
        renew_all(&mut node).await;
        assert_eq!(authority.orders(), orders);
        let status = |name| node.certificates.status(name).unwrap();
        assert_eq!(status("a.test").is_automatic, !is_public);
        assert!(status("nas.local").error.unwrap().contains("private"));
        assert_eq!(status("a.b.example.net").state, crate::CertificateState::Excluded);
    }
}

#[tokio::test]
async fn only_a_limit_of_the_account_pauses_other_names() {
    for (problem, orders) in [
        (
            r#"rateLimited: too many certificates (50) already issued for "busy.example" in the last 168h0m0s"#,
            2,
        ),
        ("rateLimited: too many certificates (5) already issued for this exact set of identifiers", 2),
        (r#"rateLimited: too many failed authorizations (5) for "pr-1.busy.example" in the last 1h0m0s"#, 2),
        (r#"rateLimited: too many certificates (50) already issued for "usy.example""#, 1),
        ("rateLimited: too many new orders (300) from this account in the last 3h0m0s", 1),
    ] {
        let authority = RejectingAuthority::start(429, problem, "12120").await;
        let (_, wait) = authority.start_node("pr-1.busy.example", &AcmeOptions::default()).await;
        assert!(wait > 12_000, "{problem}");
        authority.start_node("www.other.example", &AcmeOptions::default()).await;
        assert_eq!(authority.orders(), orders, "{problem}");
    }
}

#[tokio::test]
async fn only_a_retry_after_a_reported_problem_orders_a_name_that_does_not_resolve() {
    const UNRESOLVED: &str = "www.example.org";
    let authority = RejectingAuthority::start(403, "rejectedIdentifier", "").await;
    let mut node = authority.node(UNRESOLVED, &AcmeOptions::default());
    node.config.is_public = true;
    let certificates = node.certificates.clone();
    let requests = async {
        certificates.retry(UNRESOLVED, ORDER_TIMEOUT).await.unwrap();
        certificates.order(UNRESOLVED, ORDER_TIMEOUT).await.unwrap();
        let before = authority.orders();
        certificates.retry(UNRESOLVED, ORDER_TIMEOUT).await.unwrap();
        [before, authority.orders()]
    };
    tokio::select! {
        biased;
        orders = requests => assert_eq!(orders, [0, 1]),
        () = node.run(CancellationToken::new()) => panic!("the task does not end"),
    }
}

#[tokio::test]
async fn a_stored_order_is_resumed_until_it_is_invalid() {
    for (state, orders, has_order) in [("processing", 0, true), ("invalid", 1, false)] {
        let authority = RejectingAuthority::start(403, state, "").await;
        let node = authority.node(NAME, &AcmeOptions::default());
        let url = format!("{}/slow", authority.url);
        let order = json!({ "request": node.config.request(), "url": url, "key": "", "finalized": SystemTime::now() });
        node.cache.store_order(order.to_string().as_bytes()).unwrap();
        let (node, wait) = authority.start_node(NAME, &AcmeOptions::default()).await;
        assert_eq!((authority.orders(), node.cache.read_order().unwrap().is_some()), (orders, has_order));
        assert_eq!(node.problem().is_none() && (140..=150).contains(&wait), has_order, "{wait}");
    }
}

#[tokio::test]
async fn a_wildcard_that_fails_covers_no_name() {
    let authority = RejectingAuthority::start(403, "rejectedIdentifier", "").await;
    let mut node = authority.node(NAME, &AcmeOptions::default());
    follow(&mut node, &["*.lan.example.org", "nas.lan.example.org"]);
    let certificates = node.certificates.clone();
    let status = || certificates.status("nas.lan.example.org").unwrap();
    assert_eq!(status().covered_by.as_deref(), Some("*.lan.example.org"));
    for _ in 0..2 {
        renew_all(&mut node).await;
    }
    assert_eq!(status().covered_by, None);
    assert!(status().error.unwrap().contains("rejectedIdentifier"));
}

#[tokio::test]
async fn the_account_follows_its_settings() {
    let authority = RejectingAuthority::start(403, "rejectedIdentifier", "").await;
    let key = authority.folder.path().join("key");
    std::fs::write(&key, "a2V5").unwrap();
    // The settings, and the numbers of new accounts and of changed contacts after an order with them.
    for (contact, key_id, expected) in [
        (None, None, [1, 0]),
        (Some("a@example.org"), None, [1, 1]),
        (Some("a@example.org"), None, [1, 1]),
        (Some("a@example.org"), Some("one"), [2, 1]),
        (Some("b@example.org"), None, [2, 2]),
        (Some("b@example.org"), Some("one"), [2, 2]),
        (Some("b@example.org"), Some("two"), [3, 2]),
    ] {
        let external_account =
            key_id.map(|id| crate::settings::ExternalAccount::new(id.to_owned(), key.clone()));
        let mut node = authority.node(NAME, &AcmeOptions { external_account, ..AcmeOptions::default() });
        node.config.contact = contact.map(str::to_owned);
        node.renew().await;
        assert_eq!(["/account", "/1"].map(|path| authority.count(path)), expected, "{contact:?} {key_id:?}");
    }
}

#[tokio::test]
async fn the_account_of_a_release_is_kept_and_told_its_contact_once() {
    let authority = RejectingAuthority::start(403, "rejectedIdentifier", "").await;
    let mut node = authority.node(NAME, &AcmeOptions::default());
    node.renew().await;
    let mut file: serde_json::Value =
        serde_json::from_slice(&node.cache.read_account().unwrap().unwrap()).unwrap();
    file.as_object_mut().unwrap().remove("settings").unwrap();
    node.cache.store_account(file.to_string().as_bytes()).unwrap();
    for _ in 0..2 {
        node.renew().await;
        assert_eq!(["/account", "/1"].map(|path| authority.count(path)), [1, 1]);
    }
}
