use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use http::Request;
use pop_serving::internal::{decode_path, parse_any_base};
use proptest::prelude::*;

use super::*;
use crate::request::target::{self, PathTarget};
use crate::testing::settings;

const V1: &str = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi";
const V0: &str = "QmbWqxBEKC3P8tqsKc98xmWNzrzDtRLMiMPL8wBuTGsMnR";
const HELLO: &str = "bafkreicysg23kiwv34eg2d7qweipxwosdo2py4ldv42nbauguluen5v6am";
/// A CID with SHA2-512, too long for a label in any base.
const LONG: &str = "bafkrgqhhyivzstcz3hhswshfjgy6ertgmnqeleynhwt4dlfsthi4hn7zgh4uvlsb5xncykzapi3ocd4lzogukir6ksdy6wzrnz6ohnv4aglcs";

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const REMOTE: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 9));

fn head(uri: &str, headers: &[(&str, &str)]) -> Parts {
    let request = headers
        .iter()
        .fold(Request::builder().uri(uri), |request, (name, value)| request.header(*name, *value));
    request.body(()).unwrap().into_parts().0
}

fn parse_host(host: &str) -> RequestHost {
    parse(&head("/", &[("Host", host)]), false, false).unwrap()
}

/// Returns the redirect location for a request; `None` if it is not redirected.
fn redirected(host: &str, sent: &str, query: Option<&str>) -> Result<Option<String>, HttpError> {
    let hosts = settings().hosts;
    let host = parse_host(host);
    let kind = host_kind(&hosts, &host);
    let PathTarget::Content(target) = target::resolve(&kind, decode_path(sent)?, sent, query)? else {
        panic!("{sent}")
    };
    let redirect = subdomain_redirect(&hosts, &host, &target, query)?;
    Ok(redirect.map(|redirect| {
        assert_eq!(redirect.status, 301);
        redirect.headers["location"].to_str().unwrap().to_owned()
    }))
}

#[test]
fn invalid_hosts_are_rejected() {
    let good: [(&str, &str, Option<u16>); 8] = [
        ("localhost", "localhost", None),
        ("LocalHost:8080", "LocalHost", Some(8080)),
        ("localhost.:80", "localhost", Some(80)),
        ("127.0.0.1:1", "127.0.0.1", Some(1)),
        ("[::1]:8080", "[::1]", Some(8080)),
        ("[::1]", "[::1]", None),
        ("example.net:", "example.net", None),
        ("a_b.example", "a_b.example", None),
    ];
    for (sent, name, port) in good {
        let parsed = parse_host(sent);
        assert_eq!((parsed.name.as_str(), parsed.port), (name, port), "{sent}");
    }
    let bad = [
        "a b",
        "a/b",
        "user@host",
        "a:b",
        "a:99999",
        "::1",
        "[::1",
        "[x]",
        "a\u{e9}",
        "evil\"",
        "a<b",
        "a?b",
        "a#b",
    ];
    for sent in bad {
        let error = parse(&head("/", &[("Host", sent)]), false, false).unwrap_err();
        assert_eq!(error.status, 400, "{sent}");
    }
}

#[test]
fn the_host_is_sent_once_and_an_absolute_url_takes_precedence() {
    let parse = |version, uri: &str, headers: &[(&str, &str)]| {
        let mut head = head(uri, headers);
        head.version = version;
        parse(&head, false, false).map(|host| host.name).map_err(|error| error.status.as_u16())
    };
    assert_eq!(parse(Version::HTTP_11, "/", &[]), Err(400));
    assert_eq!(parse(Version::HTTP_10, "/", &[]), Ok(String::new()));
    assert_eq!(parse(Version::HTTP_2, "http://a/", &[]), Ok("a".into()));
    assert_eq!(parse(Version::HTTP_11, "http://a/", &[]), Err(400));
    assert_eq!(parse(Version::HTTP_11, "http://a/", &[("Host", "b")]), Ok("a".into()));
    for version in [Version::HTTP_10, Version::HTTP_11, Version::HTTP_2] {
        assert_eq!(parse(version, "/", &[("Host", "a"), ("Host", "a")]), Err(400));
    }
}

#[test]
fn only_trusted_proxies_can_override_the_host() {
    let forwarded = [
        ("Host", "a.example"),
        ("X-Forwarded-Host", "evil.example, dweb.test:8443"),
        ("X-Forwarded-Proto", "https"),
    ];
    let trusted = parse(&head("/", &forwarded), false, true).unwrap();
    assert_eq!(trusted, RequestHost { is_https: true, name: "dweb.test".into(), port: Some(8443) });
    let ignored = parse(&head("/", &forwarded), false, false).unwrap();
    assert_eq!(ignored, RequestHost { is_https: false, name: "a.example".into(), port: None });
    let plain = parse(&head("/", &[("Host", "a"), ("X-Forwarded-Proto", "http")]), true, true).unwrap();
    assert!(!plain.is_https);
    assert!(parse(&head("/", &[("Host", "a")]), true, true).unwrap().is_https);
}

#[test]
fn the_client_is_the_first_address_that_is_no_trusted_proxy() {
    let mut settings = settings();
    settings.proxies.push("10.0.0.0/8".parse().unwrap());
    let cases: [(IpAddr, &[&str], &str); 14] = [
        (REMOTE, &["198.51.100.1"], "203.0.113.9"),
        (LOOPBACK, &[], "127.0.0.1"),
        (LOOPBACK, &["198.51.100.1"], "198.51.100.1"),
        (LOOPBACK, &["6.6.6.6, 198.51.100.1"], "198.51.100.1"),
        (LOOPBACK, &["198.51.100.1, 10.1.2.3"], "198.51.100.1"),
        (LOOPBACK, &["198.51.100.1", "10.1.2.3"], "198.51.100.1"),
        (LOOPBACK, &["127.0.0.1, garbage"], "127.0.0.1"),
        (LOOPBACK, &["2001:db8::1"], "2001:db8::1"),
        // With a port, as sent by some proxies.
        (LOOPBACK, &["198.51.100.1:50123"], "198.51.100.1"),
        (LOOPBACK, &["[2001:db8::1]:443"], "2001:db8::1"),
        (LOOPBACK, &["[2001:db8::1]"], "2001:db8::1"),
        // Invalid elements from the client do not hide the address that the proxy appended.
        (LOOPBACK, &["\u{e9}, 198.51.100.1"], "198.51.100.1"),
        (LOOPBACK, &["198.51.100.1, \u{e9}"], "127.0.0.1"),
        (IpAddr::V6(Ipv4Addr::LOCALHOST.to_ipv6_mapped()), &["::ffff:192.0.2.1"], "192.0.2.1"),
    ];
    for (peer, sent, client) in cases {
        let headers: Vec<_> = sent.iter().map(|value| ("X-Forwarded-For", *value)).collect();
        let found = client_address(&settings, &head("/", &headers).headers, peer);
        assert_eq!(found, client.parse::<IpAddr>().unwrap(), "{peer} {sent:?}");
    }
    assert!(!is_trusted_proxy(&settings, IpAddr::V6(Ipv6Addr::LOCALHOST)));
}

#[test]
fn hosts_are_gateways_or_subdomains_for_content() {
    let hosts = settings().hosts;
    let kind = |host: &str| super::host_kind(&hosts, &parse_host(host));
    for host in
        ["localhost", "dweb.test:80", "127.0.0.1", "[::1]:1", "example.net", "ipfs.localhost", "x.localhost"]
    {
        assert_eq!(kind(host), HostKind::Gateway, "{host}");
    }
    for host in ["X.ipfs.localhost", "X.ipfs.localhost:8080", "X.IPFS.LocalHost.", "X.ipfs.dweb.test"] {
        assert_eq!(kind(host), HostKind::IpfsSubdomain { cid: "X".into() }, "{host}");
    }
    assert_eq!(kind("a.b.ipfs.localhost"), HostKind::IpfsSubdomain { cid: "a.b".into() });
    assert_eq!(kind("a-b.ipns.localhost"), HostKind::IpnsSubdomain { name: "a-b".into() });
    assert_eq!(kind("x.ipfs.example.net"), HostKind::Gateway);
}

#[test]
fn content_is_redirected_to_its_own_subdomain() {
    let cases = [
        ("localhost:8080", format!("/ipfs/{V1}"), None, format!("http://{V1}.ipfs.localhost:8080/")),
        ("localhost", format!("/ipfs/{V0}/"), None, format!("http://{V1}.ipfs.localhost/")),
        ("LOCALHOST.", format!("/{V0}/a//b/"), None, format!("http://{V1}.ipfs.localhost/a/b/")),
        (
            "dweb.test",
            format!("/ipfs/{HELLO}/x"),
            Some("format=raw&a=b%20c"),
            format!("http://{HELLO}.ipfs.dweb.test/x?format=raw&a=b%20c"),
        ),
        (
            "localhost",
            format!("/ipfs/{V1}/Portugal%252C+Espa\u{f1}a=Peninsula%20Ib%c3%a9rica.txt"),
            None,
            format!("http://{V1}.ipfs.localhost/Portugal%252C+Espa%C3%B1a=Peninsula%20Ib%C3%A9rica.txt"),
        ),
    ];
    for (host, sent, query, location) in cases {
        assert_eq!(
            redirected(host, &sent, query).unwrap().as_deref(),
            Some(location.as_str()),
            "{host}{sent}"
        );
    }
    for host in ["127.0.0.1:8080", "example.net", "[::1]"] {
        assert_eq!(redirected(host, &format!("/ipfs/{V0}/a"), None).unwrap(), None, "{host}");
    }
}

#[test]
fn each_root_has_one_canonical_subdomain() {
    let canonical = format!("http://{V1}.ipfs.localhost:1/a?b");
    for label in [V0.to_owned(), V1.to_ascii_uppercase()] {
        let host = format!("{label}.ipfs.localhost:1");
        assert_eq!(
            redirected(&host, "/a", Some("b")).unwrap().as_deref(),
            Some(canonical.as_str()),
            "{host}"
        );
    }
    let root = parse_any_base(V1).unwrap();
    for base in [pop_dag::Base::Base36Lower, pop_dag::Base::Base16Lower, pop_dag::Base::Base58Btc] {
        let host = format!("{}.ipfs.localhost:1", root.to_string_of_base(base).unwrap());
        assert_eq!(
            redirected(&host, "/a", Some("b")).unwrap().as_deref(),
            Some(canonical.as_str()),
            "{host}"
        );
    }
    assert_eq!(redirected(&format!("{V1}.ipfs.localhost:1"), "/a", Some("b")).unwrap(), None);
}

#[test]
fn a_root_that_does_not_fit_a_host_name_is_rejected() {
    let text = "CID incompatible with DNS label length limit of 63";
    for (host, sent) in
        [("localhost".to_owned(), format!("/ipfs/{LONG}")), (format!("{LONG}.ipfs.localhost"), "/".into())]
    {
        let error = redirected(&host, &sent, None).unwrap_err();
        assert_eq!(error.status, 400);
        assert!(error.message.contains(text), "{}", error.message);
    }
    assert_eq!(redirected("127.0.0.1", &format!("/ipfs/{LONG}"), None).unwrap(), None);
}

#[test]
fn a_long_root_becomes_a_base36_label() {
    // The multihash of a key with the raw codec: 64 letters in base32, 62 in base36.
    let digest: Vec<u8> =
        [0x01, 0x72, 0x00, 0x24, 0x08, 0x01, 0x12, 0x20].into_iter().chain([7; 32]).collect();
    let root = pop_dag::Cid::try_from(digest).unwrap();
    assert!(root.to_string().len() > 63);
    let label = host_label(&root).unwrap();
    assert!(label.starts_with('k') && label.len() <= 63, "{label}");
    assert_eq!(parse_any_base(&label).unwrap(), root);
}

#[test]
fn an_origin_has_no_content_subdomain() {
    let hosts = settings().hosts;
    let origin = parse_host(&format!("{V1}.ipfs.LOCALHOST:81")).gateway_origin(&hosts, UrlStyle::Subdomain);
    assert_eq!(origin, UrlOrigin { is_https: false, host: "localhost".into(), port: Some(81) });
    assert_eq!(origin.authority(), "localhost:81");
}

proptest! {
    #[test]
    fn parsing_never_panics(host in "[ -~]{0,40}") {
        let hosts = settings().hosts;
        if let Ok(host) = parse(&head("/", &[("Host", &host)]), false, false) {
            let _ = host_kind(&hosts, &host);
            prop_assert!(host.name.bytes().all(|byte| byte.is_ascii_graphic()));
        }
    }
}
