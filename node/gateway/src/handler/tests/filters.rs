//! Every filter against every target, also for responses that are prepared.

use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt;
use futures::future::BoxFuture;
use pop_server::hosts::{ServedSite, SiteVersion};
use pop_server::{
    AccessGuard, FilterSettings, FilterState, HandlerContext, HostHandler, RequestTransport,
    SigningKeySource, SiteTerms,
};
use pop_web_rules::{PasswordHash, Protection, SigningKeys, Source};
use serde_json::json;

use super::*;
use crate::link::Link;
use crate::router::Router;
use crate::testing::hosting::HostingContent;
use crate::testing::tls::https_redirect;

const HOST: &str = "www.example";
const PATH: &str = "/secret/a.txt";
/// `user:right` and `user:wrong` in Base64.
const RIGHT_LOGIN: &str = "Basic dXNlcjpyaWdodA==";
const WRONG_LOGIN: &str = "Basic dXNlcjp3cm9uZw==";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Site,
    Zone,
    Link,
    Refusal,
    Gateway,
}

/// The one way in which a request falls short of what all filters want.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    None,
    TwoHosts,
    PlainHttp,
    OtherNetwork,
    NoPassword,
    WrongPassword,
    NoSignature,
    ExpiredSignature,
}

/// A filter with its settings, the flaws that it refuses, and a header that it gives all responses.
struct Case {
    settings: FilterSettings,
    refuses: &'static [(Flaw, u16)],
    header: Option<(&'static str, &'static str)>,
}

/// A zone that counts its requests.
struct CountingZone {
    requests: AtomicU64,
}

struct OneRoute(Arc<Route>);

/// A gateway with one target behind the filters of a case.
struct Fixture {
    state: Arc<GatewayState>,
    link: Option<Arc<Link>>,
    zone: Arc<CountingZone>,
    settings: FilterSettings,
    path: String,
    keys: SigningKeys,
    _folder: tempfile::TempDir,
}

impl HostHandler for CountingZone {
    fn respond(
        self: Arc<Self>,
        request: Request<Body>,
        _: HandlerContext,
    ) -> BoxFuture<'static, Response<Body>> {
        assert_eq!(request.uri().query(), None, "the zone sees no signature");
        assert!(!request.headers().contains_key("authorization"), "the zone sees no password");
        self.requests.fetch_add(1, Ordering::SeqCst);
        let response = Response::builder().header("cache-control", "public, max-age=60");
        std::future::ready(response.body(Body::from("hello")).unwrap()).boxed()
    }
}

impl Router for OneRoute {
    fn route(&self, _: &str, _: &str) -> Option<Arc<Route>> {
        Some(Arc::clone(&self.0))
    }
}

impl Fixture {
    fn new(kind: Kind, filters: &FilterSettings) -> Self {
        let mut blocks = MemoryBlocks::new();
        let file = dag::raw(b"hello", &mut blocks);
        let folder = dag::dir(&[("a.txt", file)], &mut blocks);
        let root = dag::dir(&[("secret", folder)], &mut blocks);
        let zone = Arc::new(CountingZone { requests: AtomicU64::new(0) });
        let content = HostingContent::new(blocks, None);
        let link = (kind == Kind::Link).then(|| {
            let blocks = crate::Content::blocks(&*content);
            let events = tokio::sync::mpsc::channel(16).0;
            Arc::new(
                Link::new(blocks, folder.to_string().parse().unwrap(), "secret".into(), events)
                    .with_filters(filters),
            )
        });
        let version = Arc::new(SiteVersion::new(root));
        let target = match kind {
            Kind::Site => Target::Site(ServedSite::new(version, SiteTerms::default())),
            Kind::Zone => Target::Handler(zone.clone()),
            Kind::Refusal => Target::Refusal(pop_server::HttpError::new(StatusCode::GONE, "hello")),
            Kind::Gateway | Kind::Link => Target::Gateway,
        };
        let router = Arc::new(OneRoute(Arc::new(Route::new(target, filters.clone(), None))));
        let mut state = GatewayState::with_router(settings(), content, router);
        let secrets = tempfile::tempdir().unwrap();
        state.filters = filter_state(secrets.path());
        Self {
            state: Arc::new(state),
            link,
            zone,
            settings: filters.clone(),
            path: if kind == Kind::Gateway { format!("/ipfs/{root}{PATH}") } else { PATH.to_owned() },
            keys: SigningKeys::read(&secrets.path().join("signing")).unwrap(),
            _folder: secrets,
        }
    }

    fn request(&self, flaw: Flaw) -> Request<Body> {
        let entries = || self.settings.guards().flat_map(|guard| guard.entries());
        let target = match flaw {
            Flaw::ExpiredSignature => self.keys.sign(HOST, &self.path, 1),
            _ if flaw == Flaw::NoSignature || !entries().any(|entry| entry.signed) => self.path.clone(),
            _ => self.keys.sign(HOST, &self.path, u32::MAX.into()),
        };
        let mut headers = vec![("host", if flaw == Flaw::TwoHosts { "other.example" } else { HOST })];
        if entries().any(|entry| entry.password.is_some()) && flaw != Flaw::NoPassword {
            headers
                .push(("authorization", if flaw == Flaw::WrongPassword { WRONG_LOGIN } else { RIGHT_LOGIN }));
        }
        let mut request = request("GET", &format!("https://{HOST}{target}"), &headers);
        *request.version_mut() = http::Version::HTTP_2;
        request.extensions_mut().insert(RequestTransport { is_tls: flaw != Flaw::PlainHttp });
        request
    }

    /// Returns the head of the response, and whether its body has the content.
    async fn send(&self, flaw: Flaw) -> (http::response::Parts, bool) {
        let peer = IpAddr::from(if flaw == Flaw::OtherNetwork { [192, 0, 2, 1] } else { [10, 0, 0, 1] });
        let request = self.request(flaw);
        let response = if let Some(link) = &self.link {
            let head = request.into_parts().0;
            let visitor = find_visitor(&self.state, &head, peer);
            Arc::clone(link).handle(&self.state.filters, &visitor, head, None, false).await
        } else {
            handle(Arc::clone(&self.state), request, Peer::at(peer)).await
        };
        let (head, body) = response.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        (head, body.starts_with(b"hello"))
    }
}

/// Returns redirects to HTTPS for the host, and keys for signatures, whose file is `signing` in this folder.
fn filter_state(folder: &std::path::Path) -> FilterState {
    let signing = folder.join("signing");
    std::fs::write(&signing, "0123456789abcdef".repeat(4)).unwrap();
    let mut state =
        FilterState::new(SigningKeySource::new(move || Some(signing.clone())), Default::default());
    state.https_redirect = https_redirect(&[HOST], 443);
    state
}

pub(super) fn guard(entry: serde_json::Value) -> Arc<AccessGuard> {
    let protection =
        Protection::new(Source::Shared, serde_json::from_value::<pop_rpc::AccessEntry>(entry).ok());
    assert!(!protection.is_empty());
    Arc::new(AccessGuard::new(Default::default(), &protection, &AccessGuard::default()))
}

fn with_entry(entry: serde_json::Value) -> FilterSettings {
    FilterSettings { access: Some(guard(entry)), ..FilterSettings::default() }
}

/// Returns a case for each filter.
fn cases() -> [Case; 9] {
    let office = json!({"path": "/*", "allow": ["10.0.0.0/8"]});
    // A new setting does not compile here until it has a case.
    let open = || FilterSettings {
        offers_registry_login: false,
        only_trusted_networks: false,
        access: None,
        further_access: Vec::new(),
        asks_auth_servers: false,
        has_secret_url: false,
        is_unlisted: false,
        accepts_purge: false,
        redirects: None,
        is_in_maintenance: false,
        error_page: None,
    };
    [
        Case { settings: open(), refuses: &[(Flaw::TwoHosts, 400), (Flaw::PlainHttp, 301)], header: None },
        Case {
            settings: FilterSettings { only_trusted_networks: true, ..open() },
            refuses: &[(Flaw::OtherNetwork, 403)],
            header: None,
        },
        Case {
            settings: with_entry(json!({"path": "/*", "deny": ["192.0.2.1"]})),
            refuses: &[(Flaw::OtherNetwork, 403)],
            header: None,
        },
        Case {
            settings: with_entry(office.clone()),
            refuses: &[(Flaw::OtherNetwork, 403)],
            header: Some(("cache-control", "private")),
        },
        Case {
            settings: FilterSettings { further_access: vec![guard(office)], ..open() },
            refuses: &[(Flaw::OtherNetwork, 403)],
            header: Some(("cache-control", "private")),
        },
        Case {
            settings: with_entry(json!({"path": "/*", "password": PasswordHash::new("right").to_string()})),
            refuses: &[(Flaw::NoPassword, 401), (Flaw::WrongPassword, 401)],
            header: Some(("cache-control", "private")),
        },
        Case {
            settings: with_entry(json!({"path": "/*", "signed": true})),
            refuses: &[(Flaw::NoSignature, 403), (Flaw::ExpiredSignature, 403), (Flaw::PlainHttp, 301)],
            header: Some(("cache-control", "private")),
        },
        Case {
            settings: FilterSettings { has_secret_url: true, ..open() },
            refuses: &[],
            header: Some(("cache-control", "no-store")),
        },
        Case {
            settings: FilterSettings { is_unlisted: true, ..open() },
            refuses: &[],
            header: Some(("x-robots-tag", "noindex")),
        },
    ]
}

#[tokio::test]
async fn every_filter_applies_to_every_target_before_and_after_its_response_is_prepared() {
    for case in cases() {
        for kind in [Kind::Site, Kind::Zone, Kind::Link, Kind::Refusal, Kind::Gateway] {
            let fixture = Fixture::new(kind, &case.settings);
            let served = if kind == Kind::Refusal { 410 } else { 200 };
            let warming = [(Flaw::None, served); 3];
            for (flaw, status) in [case.refuses, &warming, case.refuses, &warming].concat() {
                let (head, has_content) = fixture.send(flaw).await;
                let context = format!("{kind:?} {flaw:?} {:?}: {head:?}", case.settings);
                assert_eq!(head.status, status, "{context}");
                assert_eq!(has_content, flaw == Flaw::None, "{context}");
                if let Some((name, start)) = case.header {
                    assert!(header_text(&head.headers, name).starts_with(start), "{context}");
                }
            }
            let (prepared, zone_requests) = match kind {
                Kind::Zone => (0, 6),
                Kind::Site | Kind::Gateway => (1, 0),
                Kind::Link | Kind::Refusal => (0, 0),
            };
            assert_eq!(fixture.state.prepared.table.len(), prepared, "{kind:?} {:?}", case.settings);
            assert_eq!(
                fixture.zone.requests.load(Ordering::SeqCst),
                zone_requests,
                "{kind:?} {:?}",
                case.settings
            );
        }
    }
}

#[tokio::test]
async fn redirects_and_maintenance_answer_for_every_target_but_only_those_who_may_read() {
    let office = with_entry(json!({"path": "/*", "allow": ["10.0.0.0/8"]}));
    let redirects =
        Some(Arc::new(pop_web_rules::SiteRedirects::parse("/* https://other.example/ 302", HOST).0));
    for (redirects, expected) in [(None, 503), (redirects, 302)] {
        let settings = FilterSettings { redirects, is_in_maintenance: true, ..office.clone() };
        for kind in [Kind::Site, Kind::Zone, Kind::Link, Kind::Refusal, Kind::Gateway] {
            let fixture = Fixture::new(kind, &settings);
            for (flaw, status) in [(Flaw::None, expected), (Flaw::OtherNetwork, 403)] {
                let (head, has_content) = fixture.send(flaw).await;
                assert_eq!((head.status.as_u16(), has_content), (status, false), "{kind:?} {flaw:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_signed_url_has_a_prepared_response_for_each_port() {
    let fixture = Fixture::new(Kind::Site, &with_entry(json!({"path": "/*", "signed": true})));
    let target = fixture.keys.sign(HOST, PATH, u32::MAX.into());
    for (port, prepared) in [(":8443", 1), ("", 2), (":0", 3), (":8443", 3), ("", 3)] {
        let mut request = fixture.request(Flaw::None);
        *request.uri_mut() = format!("https://{HOST}{port}{target}").parse().unwrap();
        request.headers_mut().remove("host");
        let response = handle(Arc::clone(&fixture.state), request, Peer::at([10, 0, 0, 1])).await;
        assert_eq!(response.status(), StatusCode::OK, "{port}");
        assert_eq!(fixture.state.prepared.table.len(), prepared, "{port}");
    }
}

#[tokio::test]
async fn a_prepared_response_is_stored_without_the_changes_of_filters() {
    let fixture = Fixture::new(Kind::Site, &FilterSettings::for_link());
    assert_eq!(header_text(&fixture.send(Flaw::None).await.0.headers, "cache-control"), "no-store");
    let head = fixture.request(Flaw::None).into_parts().0;
    let visitor = find_visitor(&fixture.state, &head, IpAddr::from([10, 0, 0, 1]));
    let key = crate::prepared::key::RequestKey::of(&visitor, &head).unwrap();
    let prepared = fixture.state.prepared.table.get(&key).unwrap();
    assert_ne!(header_text(&prepared.headers, "cache-control"), "no-store");
    assert!(!prepared.headers.contains_key("x-robots-tag"));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_over_http2_reads_the_upload_for_a_limited_time() {
    let fixture = Fixture::new(Kind::Zone, &with_entry(json!({"path": "/*", "signed": true})));
    for (version, expects_continue, expected) in
        [(Version::HTTP_2, false, 3), (Version::HTTP_2, true, 0), (Version::HTTP_11, false, 0)]
    {
        let chunks = Arc::new(AtomicU64::new(0));
        let stalling = futures::stream::unfold(Arc::clone(&chunks), |chunks| async move {
            if chunks.load(Ordering::SeqCst) == 3 {
                std::future::pending::<()>().await;
            }
            chunks.fetch_add(1, Ordering::SeqCst);
            Some((Ok::<_, std::io::Error>("chunk"), chunks))
        });
        let mut request = fixture.request(Flaw::NoSignature);
        *request.body_mut() = Body::from_stream(stalling);
        *request.method_mut() = Method::PUT;
        *request.version_mut() = version;
        if expects_continue {
            request.headers_mut().insert(header::EXPECT, HeaderValue::from_static("100-continue"));
        }
        let response = handle(Arc::clone(&fixture.state), request, Peer::at(Ipv4Addr::LOCALHOST));
        let response = tokio::time::timeout(DISCARD_TIMEOUT * 2, response).await.unwrap();
        assert!(response.status().is_client_error());
        assert_eq!(chunks.load(Ordering::SeqCst), expected, "{version:?} {expects_continue}");
    }
}

/// The routes that a host has one after the other. Each update makes the next one current.
struct Succession(Arc<std::sync::Mutex<Vec<Arc<Route>>>>);

impl Router for Succession {
    fn route(&self, _: &str, _: &str) -> Option<Arc<Route>> {
        self.0.lock().unwrap().last().cloned()
    }
}

#[tokio::test]
async fn a_request_that_waits_for_updates_passes_the_filters_of_the_last_route() {
    let zone = Arc::new(CountingZone { requests: AtomicU64::new(0) });
    let route = |settings| Route::to_handler(zone.clone(), settings, None);
    let routes = Arc::new(std::sync::Mutex::new(Vec::<Arc<Route>>::new()));
    let later = Arc::clone(&routes);
    let update = move || {
        later.lock().unwrap().pop();
        std::future::ready(()).boxed()
    };
    let closed = route(with_entry(json!({"path": "/*", "login": true})));
    let outdated = route(FilterSettings::default()).after_update(update.clone());
    let provisional = outdated.to_provisional(update);
    routes.lock().unwrap().extend([closed, outdated, provisional].map(Arc::new));
    let content = HostingContent::new(MemoryBlocks::new(), None);
    let state = Arc::new(GatewayState::with_router(settings(), content, Arc::new(Succession(routes))));
    assert_eq!(get(&state, "GET", PATH, &[("host", HOST)]).await.0, 401);
    assert_eq!(zone.requests.load(Ordering::SeqCst), 0);
}
