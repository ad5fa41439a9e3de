//! Tests of the rules of sites.

use http::{HeaderMap, HeaderValue};
use proptest::prelude::*;

use super::*;
use crate::path_pattern::RulePath;

/// Returns the outcome for a URL of `https://www.example`, or for another one. Headers follow it after spaces.
fn outcome(rules: &str, request: &str) -> RuleOutcome {
    let mut words = request.split(' ');
    let url = words.next().unwrap();
    let header = |word: &str| {
        word.split_once(':').map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
    };
    let headers: HeaderMap = words.filter_map(header).collect();
    let (host, target) = split_url(url).unwrap_or(("www.example", url));
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let (is_https, path) = (!url.starts_with("http:"), RulePath::new(path));
    let request = RuleRequest { host, port: None, is_https, path, query, headers: &headers };
    SiteRedirects::parse(rules, "www.example").0.find(&request, false)
}

fn describe(remarks: &[Remark]) -> Vec<String> {
    remarks.iter().map(|remark| remark.describe(|line| format!("line {line}"))).collect()
}

#[test]
fn the_first_matching_rule_gives_the_target() {
    for (rules, request, expected) in [
        ("/a /b", "/a/", "301 /b"),
        ("a/ /b 302! # old", "/%61?x=1", "302! /b?x=1"),
        ("/a /b?y=2#f", "/a?x=1", "301 /b?y=2#f"),
        ("/a /b#f?g", "/a?x=1", "301 /b?x=1#f?g"),
        ("/a //other.example/b", "/a", "301 https://other.example/b"),
        ("/a /b", "/A", ""),
        ("/r\u{e9} /b", "/r%C3%a9", "301 /b"),
        ("/blog/* /news/:splat", "/blog", "301 /news/"),
        ("/blog/* /news/:splat", "/blog/a%2Fb/c%26/", "301 /news/a%2Fb/c%26/"),
        ("/blog/* /news/:splat", "/blogs", ""),
        ("/blog/* /:splat", "/blog//evil.example", "301 /evil.example"),
        ("/blog* /news/:splat", "/blog/a", "301 /news/a"),
        ("/a/* /b/:splat/", "/a/c/", "301 /b/c/"),
        ("/a/* /b/:splat/", "/a", "301 /b/"),
        ("/blog* /news:splat", "/blog/a", "301 /news/a"),
        ("/*/index.php /:splat", "/a/b/index.php", "301 /a/b"),
        ("/*/index.php /:splat", "/index.php", "301 /"),
        ("/*.txt /t/:splat", "/a/b.txt", "301 /t/a/b"),
        ("/*/x/* /n/:splat", "/a/x/b", "301 /n/a"),
        ("/p/:slug.html /posts/:slug", "/p/a.b.html", "301 /posts/a.b"),
        ("/p/:slug.html /posts/:slug", "/p/a", ""),
        ("/p/:my-id/:my /:my/:my-id", "/p/1/2", "301 /2/1"),
        ("/wiki/File:Cat /cat", "/wiki/FileDog", ""),
        (
            "/t/* /s/:splat?q=:splat&a=b+c#:splat",
            "/t/c++&d%26",
            "301 /s/c++&d%26?q=c%2B%2B%26d%26&a=b+c#c++&d%26",
        ),
        ("/t/* /#/:splat?q=:splat", "/t/a&b+", "301 /#/a&b+?q=a%26b%2B"),
        ("/t/:tag /s?a=1&q=:tag", "/t/r&b", "301 /s?a=1&q=r%26b"),
        ("/t/* /s?:splat", "/t/a=1&b=2", "301 /s?a=1&b=2"),
        ("/s q=:q /t/:q?q=:q", "/s?q=a+b%2B", "301 /t/a%20b%2B?q=a%20b%2B"),
        ("/v:n /:n", "/v2", "301 /2"),
        ("/a/* 200\n/* /b", "/a/c", "200 /a/c"),
        ("/gone /gone 410", "/gone", "410 /gone"),
        ("/s id=:id /p/:id?\n/s /all", "/s?z=1&id=a%2Fb", "301 /p/a%2Fb?"),
        ("/s id=:id /p/:id\n/s /all", "/s", "301 /all"),
        ("/s?id=5 /five\n/s id=6 /six 200", "/s?id=6", "200 /six?id=6"),
        ("/ /de 302 Language=fr,de", "/ accept-language:DE-at,en", "302 /de"),
        ("/ /de 302 Language=de\n/ /en", "/ accept-language:del,de", "301 /en"),
        ("/ /de 302 Language=de", "/ accept-language:en cookie:a=b;nf_lang=de", "302 /de"),
        ("/ /in 200 Cookie=a,b", "/ cookie:a=;b=1", "200 /in"),
        ("/ /in 200 Cookie=a", "/ cookie:a=", ""),
        ("/* /us 302 Country=us\n/* https://a.example/:splat 200\n/a /b", "/a", "301 /b"),
        ("https://old.example/* /x\nhttps://WWW.example /y", "http://www.example/", "301 /y"),
        (
            "http://www.example/* https://www.example/:splat",
            "http://www.example/a",
            "301 https://www.example/a",
        ),
        ("http://www.example/* /x", "/a", ""),
        ("/app /app/\n/* /index.html 200", "/app", "301 /app/"),
        ("/app /app/\n/* /index.html 200", "/app/?a", "200 /index.html?a"),
        ("/* https://www.example/:splat", "/a", ""),
        ("/* /de/:splat 302!", "/dex", "302! /de/dex"),
        ("/* /de/:splat 302!", "/de/a", ""),
        ("/a/b/* /a/:splat", "/a/b/c", "301 /a/c"),
    ] {
        let show = |action: RuleAction| {
            format!("{}{} {}", action.status.as_str(), if action.is_forced { "!" } else { "" }, action.target)
        };
        assert_eq!(
            outcome(rules, request).action.map(show).unwrap_or_default(),
            expected,
            "{rules} {request}"
        );
    }
}

#[test]
fn conditions_are_reported_even_if_they_do_not_hold() {
    for (rules, expected) in [
        ("/b /c 302 Language=de", [false, false]),
        ("/a /b\n/a /c 302! Language=de", [false, false]),
        ("/a /c 302 Language=de", [true, false]),
        ("/a /c 302 Language=en\n/a /b 301!", [true, true]),
    ] {
        let found = outcome(rules, "/a accept-language:en");
        assert_eq!([found.varies, found.may_force], expected, "{rules}");
    }
}

#[test]
fn each_redirect_without_effect_is_named() {
    let cases = [
        ("/only", "is invalid: write a target"),
        ("// note", "is skipped: the target must be"),
        ("/a b", "is skipped: the target must be"),
        ("/a /b 30x", "is skipped: the target must be followed by the status"),
        ("/a#b /c", "is skipped: browsers do not send"),
        ("/\u{fffd} /c", "is skipped: it is not UTF-8"),
        ("/a /b 302 Country=us", "is skipped: the node does not know"),
        ("/f /.netlify/functions/f 200", "is skipped: its target is a function"),
        (
            "/api/* https://a.example:81/v1/:splat 200",
            "`pop zone add www.example --path /api/ --origin https://a.example:81/v1/ --host a.example --app`",
        ),
        ("/api/* https://$(id)/:splat 200", "--path /PREFIX/ --origin URL"),
        (
            "https://old.example/* /:splat",
            "has no effect: it is for another name, until `pop site alias www.example old.example`",
        ),
        ("https://a.netlify.app/* /:splat", "has no effect: it is for the name of another host"),
        ("https://alias.example/old /b", ""),
        (
            "/old /new",
            "has no effect: the file old.html is sent instead; delete it, or force the rule with 301!",
        ),
        ("/g/* /x", ""),
        ("/g/h/:i /y", "has no effect: line 15 matches all its paths first"),
        ("/h/:i /x 302 Language=de", ""),
        ("/h/i /h/i/", ""),
        ("/h/i/ /x", ""),
        ("/g/ /x", ""),
        ("https://alias.example/* /blog/:splat 200!", "has no effect: an alias can only redirect"),
    ];
    let (rules, mut remarks) = SiteRedirects::parse(&cases.map(|(line, _)| line).join("\n"), "www.example");
    let find_page = |path: &str| (path == "/old").then(|| "old.html".to_owned());
    let aliases = ["alias.example".to_owned()];
    remarks.extend(rules.check(&DeployedSite {
        name: "www.example",
        aliases: &aliases,
        find_page: &find_page,
    }));
    for (at, (line, expected)) in cases.into_iter().enumerate() {
        let found =
            describe(&remarks).into_iter().find(|text| text.starts_with(&format!("line {} ", at + 1)));
        assert!(
            found
                .as_ref()
                .map_or(expected.is_empty(), |text| !expected.is_empty() && text.contains(expected)),
            "{line}: {found:?}"
        );
    }
}

/// Returns the headers for a path of `www.example`, whose default is `cache-control: default`.
fn headers_for(file: &str, path: &str) -> String {
    let mut headers =
        HeaderMap::from_iter([(http::header::CACHE_CONTROL, HeaderValue::from_static("default"))]);
    SiteHeaders::parse(file).0.changes("www.example", path).apply(&mut headers);
    let lines = headers.iter().map(|(name, value)| format!("{name}={}", value.to_str().unwrap()));
    let mut lines: Vec<_> = lines.filter(|line| line != "cache-control=default").collect();
    lines.sort();
    lines.join("|")
}

#[test]
fn patterns_of_headers_match_whole_paths() {
    for (pattern, path, expected) in [
        ("/a # note", "/a/", "x=:splat :id :ids"),
        ("/a", "/a/b", ""),
        ("*.js", "/a/b.js", "x=a/b :id :ids"),
        ("/*.js", "/a.json", ""),
        ("/film/:id", "/film/7/8", ""),
        ("/film/:id", "/film/", ""),
        ("/:id/*/*.css", "/a/b/c/d.css", "x=b/c a :ids"),
        ("https://WWW.example/*", "/a", "x=a :id :ids"),
        ("https://:id.example/a", "/a", "x=:splat www :ids"),
        ("https://:id/a", "/a", ""),
        ("https://other.example/*", "/a", ""),
        ("/*\nY: 1\nassets/*", "/a", "y=1"),
    ] {
        let file = format!("{pattern}\n  X: :splat :id\n  X: :ids");
        assert_eq!(headers_for(&file, path).replace(',', ""), expected, "{pattern} {path}");
    }
}

#[test]
fn all_matching_header_rules_apply_in_their_order() {
    let file = "# all\r\n/*\r\n  Cache-Control: a\r\n  X: 1 #2\r\n  Set-Cookie: a=1\r\n  Basic-Auth: a:b\n\
        /b\n  Cache-Control: b\n  Set-Cookie: b=2\n  X: 1 #2\n/c\n  ! Cache-Control\n  ! Set-Cookie\n  ! x\n  X: 3\n";
    assert_eq!(headers_for(file, "/a"), "cache-control=a|set-cookie=a=1|x=1 #2");
    assert_eq!(headers_for(file, "/b"), "cache-control=a, b|set-cookie=a=1|set-cookie=b=2|x=1 #2");
    assert_eq!(headers_for(file, "/c"), "x=3");
}

#[test]
fn all_doubtful_lines_of_headers_are_named() {
    let file = "X-Early: 1\n/empty\n/*\nX-Frame-Options DENY\ndefault-src 'self';\nContent-Length: 1\nX:\n\
        Cache-Control: a\nCache-Control: b\n/a?b\nX: 1\n/*.js\nContent-Type: a/b\n/js/*\nContent-Type: c/d\n";
    let (rules, mut remarks) = SiteHeaders::parse(file);
    remarks.extend(rules.check("www.example", ["/js/a.js".to_owned()].into_iter()));
    let expected = [
        "line 1 is invalid: write a path",
        "line 2 is skipped: no header follows",
        "line 4 is invalid: write a colon",
        "line 5 is skipped: expected `Name: value`",
        "line 6 is skipped: content-length cannot be changed",
        "line 7 is skipped: x has no value",
        "line 10 is skipped: only paths",
        "line 15 may be a mistake: line 13 also sets content-type",
    ];
    let found = describe(&remarks);
    assert!(
        found.len() == expected.len()
            && found.iter().zip(expected).all(|(text, start)| text.starts_with(start)),
        "{found:#?}"
    );
}

proptest! {
    #[test]
    fn no_file_causes_a_panic_or_a_redirect_to_the_same_url(
        text in "(\\PC{0,9}|[/:*ab!=?#% ]{0,12}| 301|https://|:splat|\n){0,12}",
        path in "(/[ab]{1,2}){1,3}/?",
    ) {
        let action = outcome(&text, &path).action;
        prop_assert!(action.is_none_or(|action| !action.status.is_redirection() || action.target != path));
        let site = DeployedSite { name: "www.example", aliases: &[], find_page: &|_| None };
        SiteRedirects::parse(&text, "www.example").0.check(&site);
        let headers = SiteHeaders::parse(&text).0;
        headers.changes("www.example", &path).apply(&mut HeaderMap::new());
        headers.check("www.example", std::iter::empty());
    }
}

/// Returns the lines of a file in which `N` counts up.
fn numbered(form: &str, count: usize) -> String {
    (0..count).map(|number| form.replace('N', &number.to_string())).collect()
}

#[test]
fn thousands_of_redirects_are_checked_to_the_end_or_the_check_says_so() {
    let site = DeployedSite { name: "site.test", aliases: &[], find_page: &|_| None };
    for (form, expected) in [
        ("/old-N /new\n", (1002, RemarkKind::NoEffect)),
        ("/:lang/old-N /new\n", (1002, RemarkKind::NoEffect)),
        ("/*/N-old/* /new\n", (1002, RemarkKind::NoEffect)),
        ("/ p=N /new\n", (1002, RemarkKind::NoEffect)),
        ("/ /new 302 Cookie=cN\n", (1002, RemarkKind::NoEffect)),
        ("/same /new\n", (1002, RemarkKind::NoEffect)),
        ("/*-N-* /new\n", (MAX_COMPARED + 2, RemarkKind::Unchecked)),
    ] {
        let text = format!("{}/last/* /a\n/last/b /c\n", numbered(form, 1000));
        let (rules, skipped) = SiteRedirects::parse(&text, site.name);
        let found: Vec<_> =
            skipped.into_iter().chain(rules.check(&site)).map(|one| (one.line, one.kind)).collect();
        assert_eq!(found, [expected], "{form}");
    }
}

#[test]
fn thousands_of_headers_are_checked_with_all_files_or_the_check_says_so() {
    for (form, expected) in [
        ("/page-N/*\n  Cache-Control: no-cache\n", (2004, RemarkKind::Doubtful)),
        ("/*.N-end\n  Content-Type: text/plain\n", (2004, RemarkKind::Doubtful)),
        ("/*\n  X-Own-N: a\n", (2004, RemarkKind::Doubtful)),
        ("/*\n  Cache-Control: no-cache\n", (2 * MAX_COMPARED + 1, RemarkKind::Unchecked)),
    ] {
        let text = format!("{}/last/*\n  Expires: 0\n/*.css\n  Expires: 1\n", numbered(form, 1000));
        let paths = (0..20_000).map(|number| format!("/file-{number}")).chain(["/last/a.css".to_owned()]);
        let remarks = SiteHeaders::parse(&text).0.check("site.test", paths);
        assert_eq!(Vec::from_iter(remarks.iter().map(|one| (one.line, one.kind))), [expected], "{form}");
    }
}

#[test]
fn scripts_styles_and_fonts_outlast_a_deploy_in_any_letter_case() {
    assert_eq!(["a.js", "ARIAL.TTF", "Style.CSS", "a.HTML"].map(outlasts_deploy), [true, true, true, false]);
}
