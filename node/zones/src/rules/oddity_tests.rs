//! Responses whose headers are mistyped, or only imply that they are not for other clients.

use super::freshness::Refusal;
use super::tests::{admit, headers};
use super::vary;

#[test]
fn a_restriction_counts_with_any_separator() {
    for (word, expected) in
        [("private", Err(Refusal::Private)), ("No-Store", Err(Refusal::NoStore)), ("no-cache", Ok(0))]
    {
        for form in [
            "_; max-age=9",
            "max-age=9, _;",
            "max-age=9;_",
            "public _",
            "\"a, _\"",
            "'_'",
            "a=\"b\"; _",
            "a=\"b, _",
        ] {
            for field in ["cc", "cdn-cc"] {
                let response = format!("etag: \"a\" | expires: @9 | {field}: {}", form.replace('_', word));
                let lifetime = admit("", 200, &response).map(|stored| stored.lifetime.as_secs());
                assert_eq!(lifetime, expected, "{response}");
            }
        }
    }
}

#[test]
fn a_mistyped_field_permits_nothing() {
    let refusal = admit("authorization: a", 200, "cc: max-age=9, a; public").err();
    assert_eq!(refusal, Some(Refusal::Authorization));
}

#[test]
fn the_names_in_vary_count_with_any_separator() {
    for line in ["vary: Accept; Cookie;", "vary: Accept Cookie", "vary: \"Accept, Cookie\""] {
        assert_eq!(Vec::from_iter(vary::names(&headers(line))), ["accept", "cookie"], "{line}");
    }
}

#[test]
fn no_lifetime_is_guessed_against_the_origin() {
    for (response, seconds) in
        [("cc: public; max-age=0", 0), ("cc: a=private, b=\"c; no-store\"", 10), ("cdn-cc: private=?0", 10)]
    {
        let stored = admit("", 200, &format!("last-modified: @-100 | {response}")).unwrap();
        assert_eq!(stored.lifetime.as_secs(), seconds, "{response}");
    }
}

#[test]
fn a_live_stream_gets_no_lifetime_from_a_rule_or_a_guess() {
    for kind in ["text/event-stream", "multipart/x-mixed-replace;boundary=x", "audio/mpeg | icy-name: a"] {
        for source in ["pop-terms: ttl=9", "pop-terms: force=9", "last-modified: @-100"] {
            let response = format!("{source} | content-type: {kind}");
            assert_eq!(admit("", 200, &response).err(), Some(Refusal::NoLifetime), "{response}");
        }
    }
}

#[test]
fn pragma_alone_keeps_the_guessed_lifetime_with_a_warning() {
    for (further, seconds, warns) in
        [("", 10, true), ("pop-terms: ttl=0", 0, false), ("cc: max-age=9", 9, false)]
    {
        let response = format!("last-modified: @-100 | pragma: no-cache | {further}");
        let stored = admit("", 200, &response).unwrap();
        assert_eq!(stored.lifetime.as_secs(), seconds, "{further}");
        assert_eq!(stored.ignores_pragma(&headers(&response)), warns, "{further}");
    }
}
