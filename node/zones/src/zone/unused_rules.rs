//! Finds the rules of a zone that apply to no request, and the bypasses that miss the paths of another zone.

use std::collections::HashMap;

use percent_encoding::percent_decode_str;
use pop_config::{Zone, ZonePolicy, ZoneRule};
use pop_web_rules::{PathPattern, RulePath};

/// A rule that applies to no request.
#[derive(Debug)]
pub struct UnusedRule {
    /// The rule, its zone and the cause.
    pub message: String,
    /// The commands that correct it.
    pub next_step: String,
}

/// The reason why a rule applies to no request.
#[derive(Debug, PartialEq, Eq)]
enum Cause<'a> {
    /// It matches no path of its zone.
    Outside,
    /// It has `.` or `..` as a segment.
    DotSegment,
    /// This zone serves all of its paths.
    OtherZone(&'a Zone),
    /// The earlier rule with this path matches all of its paths in the zone.
    EarlierRule(&'a str),
    /// It changes how responses are cached, but the later rule with this path sends all of its paths past the cache.
    LaterBypass(&'a str),
}

/// All zones of a node by their names and paths, so that a rule is compared only with the zones along its own path.
#[derive(Debug)]
pub struct ZonesByPath<'a>(HashMap<(&'a str, &'a str), &'a Zone>);

impl<'a> ZonesByPath<'a> {
    /// Creates the index.
    pub fn new(zones: &'a [Zone]) -> Self {
        Self(zones.iter().map(|zone| ((zone.name(), zone.path()), zone)).collect())
    }

    /// Returns the zones of this name whose paths are the first segments of a decoded path.
    fn along(&self, name: &str, path: &str) -> Vec<&'a Zone> {
        let mut found = Vec::new();
        let mut prefix = "/".to_owned();
        for segment in path.split('/').filter(|segment| !segment.is_empty()) {
            prefix.extend([segment, "/"]);
            found.extend(self.0.get(&(name, prefix.as_str())).copied());
        }
        found
    }
}

/// Returns the rules of a zone that apply to no request. `zones` are all zones of the node.
pub fn unused_rules(zone: &Zone, policy: &ZonePolicy, zones: &ZonesByPath<'_>) -> Vec<UnusedRule> {
    let rules = policy.rules.iter().enumerate();
    let unused = rules.filter_map(|(index, rule)| {
        let (earlier, later) = policy.rules.split_at(index);
        let cause = find_cause(rule, earlier, zone, zones).or_else(|| find_bypass(rule, later))?;
        Some(describe(&cause, &rule.path, zone))
    });
    unused.collect()
}

/// Returns a warning for each bypass of `outer` that matches some paths of `inner`, if that zone serves them instead.
/// A bypass that matches only such paths is among the [`unused_rules`].
pub fn lost_bypasses(outer: &Zone, policy: &ZonePolicy, inner: &Zone) -> Vec<String> {
    let Some(taken) = all_paths(inner).filter(|_| is_inside(inner, outer)) else { return Vec::new() };
    let is_lost = |rule: &&ZoneRule| {
        (rule.bypass || !rule.bypass_cookies.is_empty())
            && PathPattern::parse_for_zone(&rule.path)
                .is_ok_and(|own| own.overlaps(&taken) && !taken.covers(&own))
    };
    let warning = |rule: &ZoneRule| {
        format!(
            "the bypass of {} in the zone {} does not apply in the zone {}, which needs its own rule",
            rule.path,
            outer.label(),
            inner.label()
        )
    };
    policy.rules.iter().filter(is_lost).map(warning).collect()
}

fn find_cause<'a>(
    rule: &ZoneRule,
    earlier: &'a [ZoneRule],
    zone: &Zone,
    zones: &ZonesByPath<'a>,
) -> Option<Cause<'a>> {
    if rule.is_outside(zone) {
        return Some(Cause::Outside);
    }
    let decoded = percent_decode_str(&rule.path).decode_utf8_lossy();
    if decoded.split('/').any(|segment| matches!(segment, "." | "..")) {
        return Some(Cause::DotSegment);
    }
    let own = PathPattern::parse_for_zone(&rule.path).ok()?;
    let takers = zones
        .along(zone.name(), &decoded)
        .into_iter()
        .filter(|other| is_inside(other, zone) && all_paths(other).is_some_and(|taken| taken.covers(&own)));
    if let Some(other) = takers.max_by_key(|other| other.path().len()) {
        return Some(Cause::OtherZone(other));
    }
    if rule.bypass || !rule.bypass_cookies.is_empty() {
        return None;
    }
    let whole = all_paths(zone)?;
    let own = within_zone(&rule.path, zone).unwrap_or(own);
    let parse = |first: &'a ZoneRule| Some((PathPattern::parse_for_zone(&first.path).ok()?, first));
    let earlier = Vec::from_iter(earlier.iter().filter_map(parse));
    let find = |paths: &PathPattern| paths.find_cover(earlier.iter().map(|(pattern, _)| pattern));
    let (_, first) = earlier.get([own, whole].iter().filter_map(find).min()?)?;
    Some(Cause::EarlierRule(&first.path))
}

fn find_bypass<'a>(rule: &ZoneRule, later: &'a [ZoneRule]) -> Option<Cause<'a>> {
    rule.ttl.or(rule.force_ttl).or(rule.browser_ttl).or(rule.stale_if_error)?;
    let own = PathPattern::parse_for_zone(&rule.path).ok()?;
    let covers =
        |wider: &&ZoneRule| PathPattern::parse_for_zone(&wider.path).is_ok_and(|wider| wider.covers(&own));
    later.iter().filter(|wider| wider.bypass).find(covers).map(|wider| Cause::LaterBypass(&wider.path))
}

/// Returns a pattern like `/*.css` as `/shop/*.css`, if these are all of its paths in the zone `/shop/`.
fn within_zone(pattern: &str, zone: &Zone) -> Option<PathPattern> {
    let parse = |text: &str| PathPattern::parse_for_zone(text).ok();
    let (start, suffix) = pattern.split_once('*')?;
    let begins_above = parse(&format!("{start}*"))?.covers(&all_paths(zone)?);
    let matches_zone_path = parse(pattern)?.matches(&RulePath::new(zone.path()));
    parse(&format!("{}*{suffix}", zone.path())).filter(|_| begins_above && !matches_zone_path)
}

fn describe(cause: &Cause<'_>, path: &str, zone: &Zone) -> UnusedRule {
    let label = zone.label();
    let base = zone.path();
    let (why, correction) = match cause {
        Cause::LaterBypass(wider) => {
            return UnusedRule {
                message: format!(
                    "the paths {path} of the zone {label} are not cached, because the bypass of {wider} applies to them too"
                ),
                next_step: format!(
                    "run `pop zone rule rm {label} '{wider}'`, and add that bypass only for the paths that need it"
                ),
            };
        }
        Cause::Outside => (
            format!("all paths of the zone begin with {base}"),
            "add the rule with the whole path".to_owned(),
        ),
        Cause::DotSegment => (
            "a path with . or .. as a segment bypasses the cache and all rules".to_owned(),
            "add the rule without such segments".to_owned(),
        ),
        Cause::OtherZone(other) => (
            format!("the zone {} serves its paths", other.label()),
            format!("add the rule to {}", other.label()),
        ),
        Cause::EarlierRule(first) => (
            format!("the rule {first} comes first for all of its paths"),
            format!("move its options to {first}"),
        ),
    };
    UnusedRule {
        message: format!("the rule {path} of the zone {label} never applies, because {why}"),
        next_step: format!("run `pop zone rule rm {label} '{path}'`, {correction}, and purge the zone"),
    }
}

/// Returns whether a zone serves a part of the paths of another one.
fn is_inside(inner: &Zone, outer: &Zone) -> bool {
    inner.name() == outer.name() && inner.path() != outer.path() && inner.path().starts_with(outer.path())
}

fn all_paths(zone: &Zone) -> Option<PathPattern> {
    PathPattern::parse_for_zone(&format!("{}*", zone.path())).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zone(name: &str, path: &str) -> Zone {
        Zone::new(name, "http://origin.example", Some(path), false).unwrap()
    }

    fn bypass(path: &str) -> ZoneRule {
        ZoneRule { path: path.to_owned(), bypass: true, ..ZoneRule::default() }
    }

    fn with_lifetime(path: &str) -> ZoneRule {
        ZoneRule { path: path.to_owned(), ttl: "1h".parse().ok(), ..ZoneRule::default() }
    }

    #[test]
    fn a_rule_is_unused_only_if_no_request_can_reach_it() {
        let zones = [zone("a.example", "/"), zone("a.example", "/shop/"), zone("b.example", "/blog/")];
        let [root, shop, _] = &zones;
        let index = ZonesByPath::new(&zones);
        for (own, earlier, path, expected) in [
            (shop, "", "/cart*", Some(Cause::Outside)),
            (shop, "", "/shop", None),
            (shop, "", "/*", None),
            (shop, "/shop/a/*", "/*", None),
            (shop, "/shop/*", "/*", Some(Cause::EarlierRule("/shop/*"))),
            (shop, "/sh*", "/:any/cart", Some(Cause::EarlierRule("/sh*"))),
            (root, "/a/*", "/a/b", Some(Cause::EarlierRule("/a/*"))),
            (root, "/a/*", "/*", None),
            (root, "", "/a/../b", Some(Cause::DotSegment)),
            (root, "", "/a/%2e/*", Some(Cause::DotSegment)),
            (root, "", "/.*", None),
            (root, "", "/shop/cart*", Some(Cause::OtherZone(shop))),
            (root, "", "/%73hop/*", Some(Cause::OtherZone(shop))),
            (root, "", "//shop//:item/cart", Some(Cause::OtherZone(shop))),
            (root, "", "/shop%2Fcart", None),
            (root, "", "/shop*", None),
            (root, "", "/blog/*", None),
            (root, "", "/*.css", None),
            (root, "", "/shop/*.css", Some(Cause::OtherZone(shop))),
            (root, "/*.js", "/a/*.min.js", Some(Cause::EarlierRule("/*.js"))),
            (shop, "", "/a/*.css", Some(Cause::Outside)),
            (shop, "/shop/*.css", "/*.css", Some(Cause::EarlierRule("/shop/*.css"))),
            (shop, "/shop/a/*.css", "/*.css", None),
            (shop, "/shop/*p", "/*p", None),
        ] {
            let earlier: Vec<_> = earlier.split_whitespace().map(bypass).collect();
            assert_eq!(find_cause(&with_lifetime(path), &earlier, own, &index), expected, "{path}");
        }
    }

    #[test]
    fn a_bypass_applies_behind_any_rule_and_ends_the_lifetimes_of_narrower_ones() {
        let zones = [zone("a.example", "/")];
        let policy = ZonePolicy {
            rules: vec![with_lifetime("/a/b/*"), with_lifetime("/c/*"), bypass("/c/d"), bypass("/a/*")],
            ..ZonePolicy::default()
        };
        let unused = unused_rules(&zones[0], &policy, &ZonesByPath::new(&zones));
        assert_eq!(
            Vec::from_iter(unused.iter().map(|rule| rule.message.as_str())),
            [
                "the paths /a/b/* of the zone a.example are not cached, because the bypass of /a/* applies to them too"
            ]
        );
    }

    #[test]
    fn a_bypass_is_lost_for_the_paths_of_an_inner_zone() {
        let root = zone("a.example", "/");
        let shop = zone("a.example", "/shop/");
        for (path, count) in [("/*", 1), ("/*.php", 1), ("/:any/cart", 1), ("/blog/*", 0), ("/shop/cart*", 0)]
        {
            let mut policy = ZonePolicy::default();
            policy.add_rule(bypass(path));
            assert_eq!(lost_bypasses(&root, &policy, &shop).len(), count, "{path}");
            assert!(lost_bypasses(&shop, &policy, &root).is_empty(), "{path}");
        }
    }
}
