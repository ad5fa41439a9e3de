use proptest::prelude::*;

use super::*;

/// Matches by trying every split.
fn matches_slowly(parts: &[Part], text: &[u8], at: usize) -> bool {
    let Some((part, later)) = parts.split_first() else { return at == text.len() };
    let rest_matches = |end| matches_slowly(later, text, end);
    match part {
        Part::Text(plain) => text[at..].starts_with(plain) && rest_matches(at + plain.len()),
        Part::Placeholder(_) => {
            (at..text.len()).take_while(|at| text[*at] != b'/').any(|at| rest_matches(at + 1))
        }
        Part::Splat => {
            let is_segment =
                text[at - 1] == b'/' && matches!(later.first(), Some(Part::Text(next)) if next[0] == b'/');
            (at - usize::from(is_segment)..=text.len()).any(rest_matches)
        }
    }
}

#[test]
fn patterns_cover_and_overlap() {
    for (first, second, covers, overlaps) in [
        ("/a/*", "/a/b/:c", true, true),
        ("/a/*", "/a", false, true),
        ("/a/:b", "/a/*", false, true),
        ("/a/:b/c", "/:a/b/*", false, true),
        ("/ab*", "/abc/*", true, true),
        ("/ab*", "/ac*", false, false),
        ("/ab*", "/:a/b", false, true),
        ("/a%2Fb", "/a/b", false, false),
        ("/*", "/", true, true),
        ("/:a", "/:a/:b", false, false),
    ] {
        let [own, other] = [first, second].map(|text| PathPattern::parse(text).unwrap());
        assert_eq!((own.covers(&other), own.overlaps(&other)), (covers, overlaps), "{first} {second}");
        assert_eq!(other.overlaps(&own), overlaps, "{second} {first}");
    }
}

#[test]
fn many_wildcards_do_not_multiply_the_work() {
    let pattern = PathPattern::parse_for_site(&format!("/{}b", "*a:x.".repeat(16)), None).unwrap();
    assert!(!pattern.matches(&RulePath::new(&format!("/{}", "a.".repeat(4000)))));
}

proptest! {
    #[test]
    fn matching_finds_every_split(pattern in "([ab./*]|:x){0,7}", path in "/[ab./]{0,10}") {
        let (parts, path) = (PathPattern::parse_for_site(&pattern, None).unwrap().parts, RulePath::new(&path));
        let found = match_parts(&parts, &mut vec![usize::MAX; parts.len()], path.as_bytes(), 0);
        prop_assert_eq!(found.is_some(), matches_slowly(&parts, path.as_bytes(), 0));
    }

    #[test]
    fn a_splat_is_the_rest_of_the_path_as_it_was_sent(rest in "([aü+]|%2F|%26|%c3%bc|%|a//?){0,8}") {
        let (pattern, path) = (PathPattern::parse_for_site("/a b/*", None).unwrap(), format!("//%61%20b/{rest}"));
        prop_assert_eq!(pattern.capture(&RulePath::new(&path)), Some(vec![(SPLAT, rest)]));
    }
}
