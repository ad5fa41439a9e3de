//! A table for each rule. Headers are written as `name: value | name: value`, and `@N` is the date N seconds from now.

use std::time::{Duration, SystemTime};

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use proptest::prelude::*;

use super::directives::Directives;
use super::fields;
use super::freshness::{ExchangeTimes, Freshness, Refusal, RequestTraits, Reuse};
use super::location::{self, Visit};
use super::range::{ContentRange, LEAF, WantedRange};
use super::validation;
use super::vary::{Selector, reduced_encodings};

fn at(seconds: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs((1_800_000_000 + seconds).try_into().unwrap())
}

pub(super) fn headers(text: &str) -> HeaderMap {
    let line = |line: &str| {
        let (name, value) = line.split_once(':').unwrap();
        let date =
            value.trim().strip_prefix('@').map(|offset| httpdate::fmt_http_date(at(offset.parse().unwrap())));
        let name = name.strip_suffix("cc").map_or(name.to_owned(), |start| format!("{start}cache-control"));
        (
            name.parse::<HeaderName>().unwrap(),
            HeaderValue::from_bytes(date.as_deref().unwrap_or(value.trim()).as_bytes()).unwrap(),
        )
    };
    text.split(" | ").filter(|line| !line.is_empty()).map(line).collect()
}

pub(super) fn admit(request: &str, status: u16, response: &str) -> Result<Freshness, Refusal> {
    let times = ExchangeTimes { requested: at(0), received: at(0) };
    let varied = Vec::from_iter(super::vary::names(&headers(response)));
    Freshness::admit(
        traits(request).varying_by(&varied, &headers(request)),
        StatusCode::from_u16(status).unwrap(),
        &headers(response),
        times,
    )
}

#[test]
fn only_responses_for_all_clients_are_stored() {
    for (request, status, response, refusal) in [
        ("", 200, "cc: max-age=9", None),
        ("", 200, "cc: max-age=9, No-Store", Some(Refusal::NoStore)),
        ("", 200, "cc: max-age=9 | cc: x=\"é\", private=\"a, b\"", Some(Refusal::Private)),
        ("", 200, "cc: x=\"\\\", private\", max-age=9", None),
        ("", 200, "cc: public, max-age=9 | set-cookie: a=b", Some(Refusal::SetCookie)),
        ("", 200, "cc: max-age=9 | vary: a | vary: , *", Some(Refusal::VaryStar)),
        ("authorization: a", 200, "cc: max-age=9", Some(Refusal::Authorization)),
        ("authorization: a", 200, "cc: max-age=9, public", Some(Refusal::Unconfirmed)),
        ("authorization: a", 200, "cc: s-maxage=9", Some(Refusal::Unconfirmed)),
        ("authorization: a", 200, "cc: max-age=9, must-revalidate", Some(Refusal::Credential)),
        ("authorization: a", 200, "cc: max-age=9, public | vary: authorization", None),
        ("cookie: a=b", 200, "last-modified: @-100", Some(Refusal::Cookie)),
        ("cookie: a=b", 200, "last-modified: @-100 | content-type: image/png", Some(Refusal::Unconfirmed)),
        ("cookie: a=b", 200, "expires: @9", Some(Refusal::Cookie)),
        ("cookie: a=b", 200, "expires: @9 | vary: cookie", None),
        ("cookie: a=b", 200, "last-modified: @-100 | vary: cookie", Some(Refusal::Cookie)),
        ("cookie: a=b | x-api-key: a", 200, "expires: @9 | vary: cookie", Some(Refusal::Cookie)),
        ("cookie: a=b", 200, "cc: public, max-age=9 | age: 9", Some(Refusal::Cookie)),
        ("cookie: a=b", 404, "cc: public, max-age=9", Some(Refusal::Cookie)),
        ("cookie: a=b", 200, "cc: public, max-age=0 | etag: \"a\"", Some(Refusal::Cookie)),
        ("authorization: a", 200, "cc: public | last-modified: @-100", Some(Refusal::Unconfirmed)),
        ("x-api-key: a", 200, "last-modified: @-100", Some(Refusal::Credential)),
        ("any-token: a", 200, "etag: \"a\"", Some(Refusal::Credential)),
        ("x-api-key: a", 200, "cc: max-age=0, stale-if-error=9", Some(Refusal::Credential)),
        ("x-api-key: a", 200, "cc: max-age=9 | age: 9", Some(Refusal::Credential)),
        ("x-api-key: a", 200, "cc: max-age=9 | date: @-3600", Some(Refusal::Credential)),
        ("x-api-key: a", 200, "cc: max-age=9", Some(Refusal::Credential)),
        ("user-agent: a | accept-language: de | sec-fetch-mode: cors", 200, "last-modified: @-100", None),
        ("npm-command: ci | npm-auth-type: web | pacote-version: 1", 200, "etag: \"a\"", None),
        ("npm-otp: 123456", 200, "etag: \"a\"", Some(Refusal::Credential)),
        ("cc: no-store", 200, "cc: max-age=9", Some(Refusal::Request)),
        ("", 200, "", Some(Refusal::NoLifetime)),
        ("", 200, "etag: \"a\"", None),
        ("", 200, "cc: max-age=0, stale-if-error=9", None),
        ("", 404, "last-modified: @-100", None),
        ("", 403, "last-modified: @-100", Some(Refusal::Status(403))),
        ("", 599, "cc: max-age=9", None),
        ("", 206, "cc: max-age=9", Some(Refusal::Status(206))),
        ("", 304, "cc: max-age=9", Some(Refusal::Status(304))),
        ("", 200, "cc: max-age=9, no-store, must-understand", None),
        ("", 599, "cc: max-age=9, no-store, must-understand", Some(Refusal::Status(599))),
        ("", 200, "cc: no-store | cdn-cc: max-age=9", None),
        ("", 200, "cc: max-age=9 | cdn-cc: private", Some(Refusal::Private)),
    ] {
        assert_eq!(admit(request, status, response).err(), refusal, "{request}: {status} {response}");
    }
}

#[test]
fn a_user_gets_only_what_is_meant_for_all_clients() {
    for (request, status, response, applies) in [
        ("cookie: a", 200, "cc: public, max-age=9", true),
        ("cookie: a", 200, "cc: s-maxage=9", true),
        ("cookie: a", 200, "cdn-cc: max-age=9", true),
        ("cookie: a", 200, "pop-terms: ttl=9", true),
        ("cookie: a", 200, "cc: max-age=9 | content-type: text/css", true),
        ("cookie: a", 200, "cc: max-age=9 | content-type: text/html", false),
        ("x-api-key: a", 200, "cc: max-age=9 | content-type: application/json", false),
        ("cookie: a", 200, "cc: public, max-age=9 | pop-terms: differs", false),
        ("cookie: a", 302, "cc: public, max-age=9", false),
        ("cookie: a", 401, "cc: public, max-age=9", false),
        ("authorization: a", 200, "cc: public, max-age=9", true),
        ("authorization: a", 200, "cc: max-age=9 | content-type: text/css", false),
        ("", 302, "cc: max-age=9", true),
    ] {
        let stored = admit("", status, response).unwrap();
        assert_eq!(stored.applies_to(traits(request)), applies, "{request}: {response}");
    }
}

#[test]
fn the_lifetime_comes_from_the_most_specific_field() {
    for (response, seconds) in [
        ("cc: max-age=1, s-maxage=2 | expires: @3", 2),
        ("cc: MAX-AGE=\"007\", max-age=1 | expires: @3", 7),
        ("date: @-5 | expires: @3", 8),
        ("date: soon | expires: @3", 3),
        ("expires: FRI, 15 jan 2027 08:00:04 gmt", 4),
        ("expires: 0 | last-modified: @-100", 0),
        ("expires: @3 | expires: @3", 0),
        ("cc: max-age=-1 | expires: @3", 0),
        ("cc: max-age=99999999999999999999999", 1 << 31),
        ("cc: max-age=9, no-cache", 0),
        ("cdn-cc: max-age=5 | cc: s-maxage=2", 5),
        ("cdn-cc: public | expires: @3", 0),
        ("cdn-cc: max-age=\"5\" | cc: max-age=2", 2),
        ("cdn-cc: max-age=5, && | cc: max-age=2", 2),
        ("last-modified: @-100", 10),
        ("last-modified: @-9000000", 86_400),
        ("last-modified: @100", 0),
    ] {
        let freshness = admit("", 200, &format!("etag: \"a\" | {response}")).unwrap();
        assert_eq!(freshness.lifetime.as_secs(), seconds, "{response}");
    }
}

#[test]
fn the_age_includes_that_of_the_origin_and_the_delay() {
    let times = ExchangeTimes { requested: at(-2), received: at(0) };
    for (response, age) in [
        ("date: @0", 12),
        ("age: 30, 1", 42),
        ("age: -30", 12),
        ("date: @-50 | age: 30", 60),
        ("date: @50", 12),
    ] {
        let headers = headers(&format!("cc: max-age=9 | {response}"));
        let freshness = Freshness::admit(RequestTraits::default(), StatusCode::OK, &headers, times).unwrap();
        assert_eq!(freshness.age(at(10)).as_secs(), age, "{response}");
    }
}

#[test]
fn reuse_depends_on_the_age_and_the_client() {
    for (directives, request, age, reuse) in [
        ("", "", 9, Reuse::Fresh),
        ("", "", 10, Reuse::Stale),
        ("", "", -60, Reuse::Stale),
        ("", "cc: no-cache", 0, Reuse::Demanded),
        ("", "cc: max-age=5", 4, Reuse::Fresh),
        ("", "cc: max-age=5", 6, Reuse::Demanded),
        ("stale-while-revalidate=5", "", 14, Reuse::WhileRevalidating),
        ("stale-while-revalidate=5", "", 15, Reuse::Stale),
        ("stale-while-revalidate=5, must-revalidate", "", 11, Reuse::Stale),
    ] {
        let freshness = admit("", 200, &format!("cc: max-age=10, {directives}")).unwrap();
        assert_eq!(freshness.reuse(traits(request), at(age)), reuse, "{directives} {request} {age}");
    }
}

#[test]
fn stale_responses_replace_errors_unless_that_is_forbidden() {
    for (directives, status, age, replaces) in [
        ("", None, 99_999, true),
        ("", Some(503), 11, false),
        ("stale-if-error=5", Some(500), 14, true),
        ("stale-if-error=5", Some(504), 14, true),
        ("stale-if-error=5", Some(501), 14, false),
        ("stale-if-error=5", Some(404), 14, false),
        ("stale-if-error=5", Some(502), 15, false),
        ("stale-if-error=5", None, 15, false),
        ("no-cache", None, 1, false),
        ("must-revalidate", None, 11, false),
        ("proxy-revalidate", None, 11, false),
        ("s-maxage=10", None, 11, false),
        ("s-maxage=10, stale-if-error=5", Some(503), 11, false),
    ] {
        let freshness = admit("", 200, &format!("etag: \"a\" | cc: max-age=10, {directives}")).unwrap();
        let status = status.map(|status| StatusCode::from_u16(status).unwrap());
        let is_replaced = freshness.replaces(RequestTraits::default(), status, at(age));
        assert_eq!(is_replaced, replaces, "{directives} {status:?} {age}");
    }
}

#[test]
fn a_response_that_was_never_fresh_replaces_errors_only_with_stale_if_error() {
    for (response, replaces) in [
        ("", false),
        ("cc: public, max-age=0", false),
        ("expires: @-9", false),
        ("last-modified: @0", false),
        ("cc: max-age=0, stale-if-error=9", true),
    ] {
        let freshness = admit("", 200, &format!("etag: \"a\" | {response}")).unwrap();
        assert_eq!(freshness.replaces(RequestTraits::default(), None, at(1)), replaces, "{response}");
    }
}

#[test]
fn a_setting_lets_explicit_directives_win_over_s_maxage() {
    let explicit = admit("", 200, "cc: s-maxage=1, stale-while-revalidate=9, stale-if-error=9").unwrap();
    let plain = admit("", 200, "cc: s-maxage=1").unwrap();
    for (is_on, reuse) in [(false, Reuse::Stale), (true, Reuse::WhileRevalidating)] {
        let mut request = RequestTraits::default();
        request.is_stale_with_s_maxage = is_on;
        assert_eq!(explicit.reuse(request, at(5)), reuse);
        assert_eq!(explicit.replaces(request, Some(StatusCode::BAD_GATEWAY), at(5)), is_on);
        assert_eq!(explicit.has_cancelled_window(request), !is_on);
        assert!(!plain.replaces(request, None, at(5)) && !plain.has_cancelled_window(request));
    }
}

#[test]
fn urls_of_the_origin_become_those_of_the_zone() {
    let zone = "www.test=https://origin.test".parse().unwrap();
    for (request, status, sent, expected) in [
        ("GET http", 301, "https://origin.test/login", "https://www.test/login"),
        ("POST http", 301, "https://origin.test/login", "https://www.test/login"),
        ("POST http", 303, "https://origin.test/login", "/login"),
        ("GET http", 302, "https://origin.test/login | set-cookie: a", "/login"),
        ("GET http", 301, "https://origin.test/login/", "/login/"),
        ("GET https", 301, "http://origin.test/login", "http://origin.test/login"),
        ("GET https", 302, "http://origin.test/a", "/a"),
        ("GET https", 302, "HTTPS://Origin.test:443", "/"),
        ("GET https", 302, "//origin.test?a", "/?a"),
        ("GET https", 302, "https://origin.test/é", "/é"),
        ("GET https", 302, "https://origin.test//evil.test", "https://origin.test//evil.test"),
        ("GET https", 302, "https://origin.test.evil.test/", "https://origin.test.evil.test/"),
        ("GET https", 302, "https://origin.test:4433/", "https://origin.test:4433/"),
    ] {
        let (method, scheme) = request.split_once(' ').unwrap();
        let (method, mut response) = (method.parse().unwrap(), headers(&format!("location: {sent}")));
        let visit = Visit {
            zone: &zone,
            name: zone.host(),
            origin: zone.origin(),
            host: None,
            method: &method,
            target: "/login",
            is_https: scheme == "https",
            is_app: false,
        };
        location::rewrite(visit, StatusCode::from_u16(status).unwrap(), &mut response);
        assert_eq!(response["location"].as_bytes(), expected.as_bytes(), "{request} {status} {sent}");
    }
}

#[test]
fn the_port_of_the_origin_behind_the_public_name_is_dropped() {
    let zone: pop_config::Zone = "www.test=http://127.0.0.1:8081".parse().unwrap();
    let (name, origin, method) = (zone.host(), zone.origin(), &http::Method::GET);
    for (sent, expected) in
        [("http://www.test:8081/d/", "/d/"), ("http://www.test:80812/", "http://www.test:80812/")]
    {
        let visit = Visit {
            zone: &zone,
            name,
            origin,
            host: None,
            method,
            target: "/d",
            is_https: true,
            is_app: false,
        };
        let mut response = headers(&format!("location: {sent}"));
        location::rewrite(visit, StatusCode::MOVED_PERMANENTLY, &mut response);
        assert_eq!(response["location"], expected);
    }
}

#[test]
fn paths_are_moved_only_if_they_are_meant_for_the_origin() {
    const GIT: &str = "www.test=http://origin.test;path=/git/";
    const FOLDER: &str = "www.test=http://origin.test/app";
    for (zone, is_app, target, sent, expected) in [
        (GIT, true, "/git/", "location: /git/user/login", "/git/user/login"),
        (GIT, true, "/git/", "location: /user/login", "/git/user/login"),
        (GIT, true, "/git/a", "location: /git?a", "/git?a"),
        (GIT, true, "/git/", "location: /github", "/git/github"),
        (GIT, true, "/git/", "location: http://origin.test/git/a", "/git/a"),
        (GIT, true, "/git/git/repo", "location: /git/user/login", "/git/user/login"),
        (GIT, false, "/git/", "location: /git/a", "/git/a"),
        (GIT, false, "/git/git/a", "location: /git/a/", "/git/git/a/"),
        (GIT, true, "/git/", "set-cookie: a=1; Path=/", "a=1; Path=/"),
        (GIT, true, "/git/admin/login", "set-cookie: a=1; Path=/admin", "a=1; Path=/git/admin"),
        (GIT, true, "/git/admin/login", "set-cookie: a=1; Path=/git/admin", "a=1; Path=/git/admin"),
        (GIT, true, "/git/admin/login", "set-cookie: a=1; Path=/wiki", "a=1; Path=/wiki"),
        (FOLDER, true, "/", "set-cookie: a=1; path=/app; Secure", "a=1; Path=/; Secure"),
        (FOLDER, true, "/", "set-cookie: a=1; Path=/app/admin", "a=1; Path=/admin"),
        (FOLDER, true, "/", "set-cookie: a=1; Path=/apple", "a=1; Path=/apple"),
        (FOLDER, true, "/", "set-cookie: path=/app", "path=/app"),
    ] {
        let zone: pop_config::Zone = zone.parse().unwrap();
        let method = &http::Method::GET;
        let origin = zone.origin();
        let visit = Visit {
            zone: &zone,
            name: zone.host(),
            origin,
            host: None,
            method,
            target,
            is_https: true,
            is_app,
        };
        let mut response = headers(sent);
        location::rewrite(visit, StatusCode::FOUND, &mut response);
        assert_eq!(response.values().next().unwrap(), expected, "{target} {sent}");
    }
}

#[test]
fn a_request_is_signed_if_its_credential_can_cover_headers() {
    for (request, query, expected) in [
        ("authorization: AWS4-HMAC-SHA256 Credential=a", None, true),
        ("signature: keyId=a", None, true),
        ("", Some("a=1&X-Amz-SignedHeaders=host%3Brange"), true),
        ("", Some("X-Amz-SignedHeaders=host"), false),
        ("authorization: bearer a", None, false),
        ("authorization: key", None, false),
    ] {
        assert_eq!(super::signature::is_signed(&headers(request), query), expected, "{request} {query:?}");
    }
}

#[test]
fn variants_match_only_equal_fields() {
    for (response, first, second, matches) in [
        ("", "a: 1", "a: 2", true),
        ("vary: A", "a: 1 | b: 1", "a: 1 | b: 2", true),
        ("vary: a, b", "a: 1 | b: 2", "a: 2 | b: 1", false),
        ("vary: a", "", "", true),
        ("vary: a", "", "a:", false),
        ("vary: a", "a: 1, 2", "a: 1 | a: 2", true),
        ("vary: a", "a: \"1, 2\"", "a: \"1,2\"", false),
        ("vary: a", "a: x", "a: X", false),
        ("vary: accept-language", "accept-language: de", "accept-language: DE", true),
        ("content-encoding: gzip", "accept-encoding: gzip", "accept-encoding: identity", false),
    ] {
        let selector = Selector::new(&headers(response), &headers(first));
        assert_eq!(selector.matches(&headers(second)), matches, "{response}: {first} and {second}");
    }
}

#[test]
fn encodings_are_reduced_to_four_values() {
    for (sent, reduced) in [
        ("gzip, deflate, br, zstd", "br, gzip"),
        ("GZIP;q=0.5, br; q=0.0", "gzip"),
        ("br", "br"),
        ("zstd", "identity"),
    ] {
        assert_eq!(reduced_encodings(&headers(&format!("accept-encoding: {sent}"))), reduced);
    }
}

#[test]
fn a_304_updates_all_but_the_fields_of_the_body() {
    let stored = headers("etag: \"a\" | age: 5 | content-length: 3 | a: 1 | a: 2 | b: 1");
    let updated =
        validation::update(stored.clone(), &headers("etag: W/\"a\" | content-length: 0 | a: 3 | a: 4"));
    assert_eq!(updated, Some(headers("etag: \"a\" | content-length: 3 | a: 3 | a: 4 | b: 1")));
    assert_eq!(validation::update(stored, &headers("etag: \"b\"")), None);
}

#[test]
fn conditions_of_clients_are_evaluated() {
    let response = headers("etag: \"a,b\" | last-modified: @-10 | date: @0");
    for (request, is_not_modified, is_range_current) in [
        ("", false, true),
        ("if-none-match: \"x\", W/\"a,b\" | if-range: \"a,b\"", true, true),
        ("if-none-match: * | if-range: W/\"a,b\"", true, false),
        ("if-none-match: \"x\" | if-modified-since: @0 | if-range: \"x\"", false, false),
        ("if-modified-since: @-10 | if-range: @-10", true, true),
        ("if-modified-since: @-11 | if-range: @-9", false, false),
    ] {
        let request = headers(request);
        assert_eq!(validation::is_not_modified(&request, &response), is_not_modified, "{request:?}");
        assert_eq!(validation::is_range_current(&request, &response), is_range_current, "{request:?}");
    }
}

#[test]
fn only_strong_validators_combine_parts() {
    for (response, is_strong) in [
        ("etag: \"a\"", true),
        ("etag: W/\"a\" | last-modified: @-9 | date: @0", false),
        ("last-modified: @-9 | date: @0", true),
        ("last-modified: @0 | date: @0", false),
    ] {
        assert_eq!(validation::strong_validator(&headers(response)).is_some(), is_strong, "{response}");
    }
}

#[test]
fn fields_for_one_hop_are_removed() {
    let mut fields =
        headers("connection: close, A | a: 1 | b: 2 | keep-alive: 5 | proxy-authenticate: x | upgrade: y");
    fields::remove_hop_by_hop(&mut fields, |_| false);
    assert_eq!(fields, headers("b: 2"));
}

#[test]
fn ranges_are_parsed_strictly() {
    for (text, range) in [
        ("2-4", Some(2..5)),
        ("2-", Some(2..10)),
        ("-3", Some(7..10)),
        ("-30", Some(0..10)),
        ("10-", None),
        ("4-2", None),
        ("1-2,4-5", None),
        ("1-2,", None),
        ("2-99999999999999999999", Some(2..10)),
    ] {
        let wanted = WantedRange::parse(&headers(&format!("range: bytes={text}")));
        assert_eq!(wanted.and_then(|wanted| wanted.within(10)), range, "{text}");
    }
    for (text, range) in
        [("2-4/10", Some(2..5)), ("2-4/*", None), ("2-10/10", None), ("2-4/10 | content-length: 4", None)]
    {
        let sent = ContentRange::parse(&headers(&format!("content-range: bytes {text}")));
        assert_eq!(sent.map(|sent| sent.range), range, "{text}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_widened_range_contains_the_leaf_of_its_first_byte(first in 0..9 * LEAF, count in 1..9 * LEAF, size in 1..9 * LEAF) {
        for wanted in [WantedRange::Between(first, first + count), WantedRange::Between(first, u64::MAX), WantedRange::Last(count)] {
            let sent = HeaderMap::from_iter([(http::header::RANGE, wanted.widen(2 * LEAF).to_value())]);
            if let Some(range) = wanted.within(size) {
                let wide = WantedRange::parse(&sent).unwrap().within(size).unwrap();
                prop_assert!(wide.start.next_multiple_of(LEAF) <= range.start && range.end <= wide.end);
            }
        }
    }

    #[test]
    fn private_counts_after_any_directives_on_another_line(text in "(max-age|s-maxage|[ =,;\"\\\\0-9a-zé-]){0,30}") {
        let response = format!("cc: {text} | cc: private | age: {text} | expires: {text} | cache-groups: {text}");
        prop_assert!(Directives::parse(&headers(&response)).private && admit("", 200, &response).is_err());
        prop_assert!(fields::groups(&headers(&response)).iter().all(|group| group.is_ascii()));
    }
}

fn traits(request: &str) -> RequestTraits {
    let headers = headers(request);
    RequestTraits::of(&headers, pop_server::RequestFacts::of(&headers))
}
