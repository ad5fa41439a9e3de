//! Tests of HTTPS redirects through the request handler.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use axum::body::Body;
use http::{HeaderMap, Request};
use pop_dag::MemoryBlocks;

use super::*;
use crate::extensions::RequestTransport;
use crate::filters::{FilterSettings, Filters};
use crate::settings::{AcmeOptions, CertificateSource, GatewaySettings, UploadSettings};
use crate::state::GatewayState;
use crate::testing::{gateway, request, settings};
use crate::tls::tests::{NAME, test_certificate};

const REMOTE: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 9));
const PROXY: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Returns a gateway that redirects to HTTPS for `gateway.example` and its content subdomains.
fn gateway_with_redirects(port: u16) -> Arc<GatewayState> {
    let test_certificate = test_certificate(|params| {
        let wild = "*.ipfs.gateway.example".try_into().unwrap();
        params.subject_alt_names.push(rcgen::SanType::DnsName(wild));
        params.subject_alt_names.push(rcgen::SanType::IpAddress("192.0.2.1".parse().unwrap()));
    });
    let folder = tempfile::tempdir().unwrap();
    let (chain, key) = (folder.path().join("chain"), folder.path().join("key"));
    std::fs::write(&chain, &test_certificate.chain).unwrap();
    std::fs::write(&key, &test_certificate.key).unwrap();
    let (acceptor, _renewal) = Acceptor::new(&CertificateSource::Files { chain, key }).unwrap();
    let uploads = Some(UploadSettings {
        token_file: crate::testing::token_file(),
        max_size: pop_units::ByteCount::MIB,
        quota: None,
    });
    let mut state = GatewayState::new(
        GatewaySettings { uploads, ..settings() },
        gateway(MemoryBlocks::new()).content.clone(),
    );
    state.filters.https_redirect = Some(HttpsRedirect::new(acceptor, NonZeroU16::new(port).unwrap()));
    Arc::new(state)
}

async fn send(state: &Arc<GatewayState>, request: Request<Body>, peer: IpAddr) -> (u16, HeaderMap, String) {
    let response = crate::handler::handle(Arc::clone(state), request, crate::peer::Peer::at(peer)).await;
    let (head, body) = response.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
    (head.status.as_u16(), head.headers, String::from_utf8(body.to_vec()).unwrap())
}

/// Returns the redirect location for a GET request; `None` if it is not redirected.
async fn redirected(
    state: &Arc<GatewayState>,
    target: &str,
    headers: &[(&str, &str)],
    peer: IpAddr,
) -> Option<String> {
    let (status, headers, _) = send(state, request("GET", target, headers), peer).await;
    (status == 301).then(|| headers["location"].to_str().unwrap().to_owned())
}

#[tokio::test]
async fn hosts_of_the_certificate_are_redirected_with_path_and_query() {
    let state = gateway_with_redirects(443);
    let cases = [
        (NAME, "/", "https://gateway.example/"),
        ("Gateway.EXAMPLE.:8080", "/ipfs/bafkqaaa", "https://gateway.example/ipfs/bafkqaaa"),
        (NAME, "/a%2Fb/../c//d%20?x=%00&y=a+b&y", "https://gateway.example/a%2Fb/../c//d%20?x=%00&y=a+b&y"),
        (NAME, "//evil.example/x", "https://gateway.example//evil.example/x"),
        (NAME, "/?uri=ipfs://bafkqaaa", "https://gateway.example/?uri=ipfs://bafkqaaa"),
        (NAME, "http://gateway.example/x?y", "https://gateway.example/x?y"),
        ("bafkqaaa.ipfs.gateway.example", "/", "https://bafkqaaa.ipfs.gateway.example/"),
    ];
    for (host, target, location) in cases {
        let found = redirected(&state, target, &[("Host", host)], REMOTE).await;
        assert_eq!(found.as_deref(), Some(location), "{host} {target}");
    }
    let other_port = gateway_with_redirects(8443);
    let found = redirected(&other_port, "/x", &[("Host", "gateway.example:8080")], REMOTE).await;
    assert_eq!(found.as_deref(), Some("https://gateway.example:8443/x"));

    let (status, headers, body) = send(&state, request("HEAD", "/x", &[("Host", NAME)]), REMOTE).await;
    assert_eq!((status, body.as_str()), (301, ""));
    assert_eq!(headers["location"], "https://gateway.example/x");
    assert_eq!(headers["cache-control"], "no-store");
    assert_eq!(headers["access-control-allow-origin"], "*");
}

#[tokio::test]
async fn other_hosts_are_not_redirected() {
    let state = gateway_with_redirects(443);
    for host in [
        "evil.example",
        "gateway.example.evil.example",
        "evilgateway.example",
        "www.gateway.example",
        "ipfs.gateway.example",
        "a.b.ipfs.gateway.example",
        "localhost:8080",
        "127.0.0.1",
        "[::1]:8080",
        "192.0.2.1",
        "gateway.example@evil.example",
        "gateway.example:x",
    ] {
        assert_eq!(redirected(&state, "/", &[("Host", host)], REMOTE).await, None, "{host}");
    }
    // Forwarding headers from untrusted clients are ignored, and an absolute URL takes precedence over Host.
    let forged = [("Host", "127.0.0.1"), ("X-Forwarded-Host", NAME)];
    assert_eq!(redirected(&state, "/", &forged, REMOTE).await, None);
    assert_eq!(redirected(&state, "http://evil.example/", &[("Host", NAME)], REMOTE).await, None);
    let mut private = request("GET", "/", &[("Host", NAME)]);
    private.extensions_mut().insert(RequestTransport { is_tls: true });
    assert_eq!(send(&state, private, REMOTE).await.0, 200);
}

#[tokio::test]
async fn requests_that_a_proxy_received_over_https_are_not_redirected() {
    let state = gateway_with_redirects(443);
    type Headers<'a> = &'a [(&'a str, &'a str)];
    let cases: [(IpAddr, Headers<'_>, bool); 8] = [
        (PROXY, &[("X-Forwarded-Proto", "https")], false),
        (PROXY, &[("X-Forwarded-For", "203.0.113.9"), ("X-Forwarded-Proto", "HTTPS")], false),
        (PROXY, &[("X-Forwarded-For", "203.0.113.9")], false),
        (PROXY, &[("Via", "1.1 cache")], false),
        (PROXY, &[("X-Forwarded-For", "203.0.113.9"), ("X-Forwarded-Proto", "http")], true),
        (PROXY, &[], true),
        (REMOTE, &[("X-Forwarded-Proto", "https")], true),
        (REMOTE, &[("Via", "1.1 cache")], true),
    ];
    for (peer, headers, is_redirected) in cases {
        let headers: Vec<_> = headers.iter().copied().chain([("Host", NAME)]).collect();
        assert_eq!(
            redirected(&state, "/", &headers, peer).await.is_some(),
            is_redirected,
            "{peer} {headers:?}"
        );
    }
    let behind = [("Host", "127.0.0.1:8080"), ("X-Forwarded-Host", NAME), ("X-Forwarded-Proto", "http")];
    let found = redirected(&state, "/x", &behind, PROXY).await;
    assert_eq!(found.as_deref(), Some("https://gateway.example/x"));
}

#[tokio::test]
async fn only_an_accepted_purge_needs_neither_https_nor_a_signature() {
    let state = gateway_with_redirects(443);
    for (accepts_purge, method, host, refusal) in [
        (true, "PURGE", NAME, None),
        (true, "DELETE", NAME, Some(308)),
        (true, "DELETE", "other.example", Some(405)),
        (false, "PURGE", NAME, Some(308)),
        (false, "PURGE", "other.example", Some(405)),
    ] {
        let filters = Filters::new(&FilterSettings {
            accepts_purge,
            needs_signature: true,
            ..FilterSettings::default()
        });
        let mut head = request(method, "/", &[("Host", host)]).into_parts().0;
        let visitor = Visitor::of_request(&settings(), &head, REMOTE, |_| false);
        let verdict = filters.on_request(&state.filters, &visitor, &mut head).await;
        assert_eq!(verdict.err().map(|error| error.status.as_u16()), refusal, "{method} for {host}");
    }
}

#[tokio::test]
async fn uploads_over_http_are_rejected_and_not_redirected() {
    let state = gateway_with_redirects(443);
    let (status, headers, body) = send(&state, request("POST", "/", &[("Host", NAME)]), REMOTE).await;
    assert_eq!(status, 403, "{body}");
    assert!(!headers.contains_key("location") && body.contains("HTTPS"), "{body}");
    let (status, headers, _) = send(&state, request("OPTIONS", "/", &[("Host", NAME)]), REMOTE).await;
    assert_eq!(
        (status, &headers["access-control-allow-methods"]),
        (204, &"GET, HEAD, OPTIONS, POST".parse().unwrap())
    );
    assert_eq!(send(&state, request("PUT", "/", &[("Host", NAME)]), REMOTE).await.0, 405);
}

#[tokio::test]
async fn logins_and_waiting_applications_are_redirected_without_a_certificate() {
    let hosts = ["www.example.org", "plain.example.org", "nas.lan", "app.localhost", "192.0.2.1"];
    let folder = tempfile::tempdir().unwrap();
    let source = CertificateSource::Acme {
        domains: vec!["eu.example.org".to_owned(), "192.0.2.1".to_owned()],
        directory: "https://unused.letsencrypt.org/".to_owned(),
        contact: None,
        roots: None,
        cache: folder.path().to_owned(),
    };
    let options = AcmeOptions { excluded: vec!["plain.example.org".to_owned()], ..AcmeOptions::default() };
    // The renewal does not run, so nothing is sent to the authority.
    let (acceptor, mut renewal) = Acceptor::with_acme(&source, &options).unwrap();
    renewal.follow_hosts(tokio::sync::watch::channel(hosts.map(str::to_owned).into()).1);
    let password = Some(pop_serving::internal::PasswordHash::NO_PASSWORD);
    for (password, is_application, expected) in [
        (None, false, ""),
        (None, true, "www.example.org"),
        (password, false, "www.example.org nas.lan 192.0.2.1"),
    ] {
        let redirect = HttpsRedirect::new(acceptor.clone(), NonZeroU16::new(443).unwrap());
        let https_redirect = Some(redirect.with_applications(move |_| is_application));
        let state = FilterState { https_redirect, ..FilterState::default() };
        let filters = Filters::new(&FilterSettings { password, ..FilterSettings::default() });
        for host in hosts {
            let mut head = request("GET", "/", &[("Host", host)]).into_parts().0;
            let visitor = Visitor::of_request(&settings(), &head, PROXY, |_| false);
            let verdict = filters.on_request(&state, &visitor, &mut head).await;
            let is_redirected = verdict.is_err_and(|error| error.status == 301);
            assert_eq!(is_redirected, expected.split(' ').any(|name| name == host), "{host} of {expected:?}");
        }
    }
}
