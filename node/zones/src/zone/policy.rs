//! The rules of a zone by path, applied to requests and responses without I/O.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use percent_encoding::percent_decode_str;
use pop_config::{ZonePolicy, ZoneRule};
use pop_units::HumanDuration;
use pop_web_rules::{PathPattern, RulePath, cookies, decode_path};

use crate::key::{short_hash, without_query};
use crate::rules::directives::Directives;
use crate::rules::segments::Ambiguity;
use crate::rules::terms::{TERMS_HEADER, Terms};
use crate::rules::{compression, credentials, fields, segments};

/// The rules of a zone.
#[derive(Debug)]
pub(crate) struct PathRules {
    rules: Vec<(PathPattern, Arc<PathRule>)>,
    /// For the paths that match no pattern.
    other: Arc<PathRule>,
    /// For a path that the origin may read differently, such as one with `..`.
    ambiguous: Arc<PathRule>,
    caches_dot_segments: bool,
}

/// What a zone does for some paths.
#[derive(Debug)]
pub(crate) struct PathRule {
    pub(crate) config: ZoneRule,
    /// A hash of all options that change what a stored response means, or zero without any. It is part of the keys, so a
    /// response is only used under the options that it was stored with, on this node and between members.
    pub(crate) fingerprint: u64,
    /// The same with the marks that only the keys of this node have.
    pub(crate) key_fingerprint: u64,
    terms: Terms,
    /// The header with these terms.
    terms_value: Option<HeaderValue>,
    /// The changes of `Vary`, which apply before a response is stored.
    vary: Vec<HeaderChange>,
    /// The changes of other headers, which apply when it is sent: first those of the zone, then those of the rule.
    headers: Vec<HeaderChange>,
    /// The later rules with a bypass, which also applies to the paths that this rule takes from them.
    later_bypasses: Vec<(PathPattern, ZoneRule)>,
}

/// The removal of a header, or a line that is added.
type HeaderChange = (HeaderName, Option<HeaderValue>);

impl PathRules {
    pub(crate) fn new(policy: &ZonePolicy, key_marks: &[&str]) -> Self {
        let parse = |config: &ZoneRule| PathPattern::parse_for_zone(&config.path).ok();
        let with_pattern = |(index, config): (usize, &ZoneRule)| {
            let later = policy.rules.iter().skip(index + 1);
            let later = later.filter(|later| later.bypass || !later.bypass_cookies.is_empty());
            let later_bypasses = later.filter_map(|later| Some((parse(later)?, later.clone()))).collect();
            Some((
                parse(config)?,
                Arc::new(PathRule { later_bypasses, ..PathRule::new(policy, config.clone(), key_marks) }),
            ))
        };
        let rule = |rule: &ZoneRule| Arc::new(PathRule::new(policy, rule.clone(), key_marks));
        let bypass = ZoneRule { bypass: true, ..ZoneRule::default() };
        Self {
            rules: policy.rules.iter().enumerate().filter_map(with_pattern).collect(),
            other: rule(&ZoneRule::default()),
            ambiguous: rule(&bypass),
            caches_dot_segments: policy.cache_dot_segments,
        }
    }

    /// Returns the first rule that matches the path of a target.
    pub(crate) fn find(&self, target: &str) -> &Arc<PathRule> {
        if self.rules.is_empty() {
            return &self.other;
        }
        let path = without_query(target);
        if !is_ambiguous(path) {
            return self.first_match(path);
        }
        self.caches_dot_segments
            .then(|| self.find_with_dot_segments(path))
            .flatten()
            .unwrap_or(&self.ambiguous)
    }

    /// Returns the rule that a path has both with and without its `/./`. apt asks a flat archive for such paths.
    pub(crate) fn find_with_dot_segments(&self, path: &str) -> Option<&Arc<PathRule>> {
        let resolved = path.replace("/./", "/");
        let rule = self.first_match(path);
        (!is_ambiguous(&resolved) && Arc::ptr_eq(rule, self.first_match(&resolved))).then_some(rule)
    }

    fn first_match(&self, path: &str) -> &Arc<PathRule> {
        let prepared = RulePath::new(path);
        match self.rules.iter().find(|(pattern, _)| pattern.matches(&prepared)) {
            Some((pattern, rule)) if pattern.has_suffix() && !rule.config.bypass && may_lose_suffix(path) => {
                &self.ambiguous
            }
            Some((_, rule)) => rule,
            None => &self.other,
        }
    }
}

impl PathRule {
    fn new(policy: &ZonePolicy, config: ZoneRule, key_marks: &[&str]) -> Self {
        let whole_zone = ZoneRule {
            set_headers: policy.set_headers.clone(),
            remove_headers: policy.remove_headers.clone(),
            ..ZoneRule::default()
        };
        let changes = header_changes(&whole_zone).chain(header_changes(&config));
        let (vary, headers): (Vec<_>, Vec<_>) = changes.partition(|(name, _)| name == header::VARY);
        let host = if policy.keeps_host() { Some("keep") } else { policy.host.as_deref() };
        let terms = Terms {
            ttl: config.ttl.map(HumanDuration::as_duration),
            force_ttl: config.force_ttl.map(HumanDuration::as_duration),
            stale_if_error: config.stale_if_error.map(HumanDuration::as_duration),
            is_app: policy.app,
            shares_private: config.share_private_responses,
            has_own_vary: !vary.is_empty(),
            varies_by_host: host.is_some(),
            outlasts_outages: policy.kind.is_some(),
            differs_for_users: false,
        };
        let kind = policy.kind.map(|kind| kind.to_string());
        let value = terms.to_value();
        let hash_with = |marks: &[&str]| {
            let lines = value.iter().chain(vary.iter().filter_map(|(_, line)| line.as_ref()));
            let flags = [host, policy.s3.then_some("s3"), policy.compress.then_some("compress")];
            let texts = policy.request_headers.iter().chain(&kind).chain(&policy.files);
            let mut parts: Vec<&[u8]> = lines.map(HeaderValue::as_bytes).collect();
            parts.extend(flags.into_iter().flatten().map(str::as_bytes));
            parts.extend(marks.iter().map(|mark| mark.as_bytes()));
            parts.extend(texts.map(String::as_bytes));
            if parts.is_empty() { 0 } else { short_hash(&parts.join(&b'\n')) }
        };
        let fingerprint = hash_with(&[]);
        let key_fingerprint = hash_with(key_marks);
        Self {
            config,
            fingerprint,
            key_fingerprint,
            terms,
            terms_value: value,
            vary,
            headers,
            later_bypasses: Vec::new(),
        }
    }

    /// Returns whether a request for a path of this rule goes past the cache, by any rule that matches the path.
    pub(crate) fn bypasses(&self, path: &str, request: &HeaderMap) -> bool {
        let applies = |rule: &ZoneRule| {
            let names = &rule.bypass_cookies;
            rule.bypass || (!names.is_empty() && cookies(request).any(|cookie| is_named(cookie.name, names)))
        };
        let matches = |pattern: &PathPattern| {
            pattern.matches(&RulePath::new(path))
                || (path.contains("/./") && pattern.matches(&RulePath::new(&path.replace("/./", "/"))))
        };
        applies(&self.config)
            || self.later_bypasses.iter().any(|(pattern, rule)| applies(rule) && matches(pattern))
    }

    /// Returns a target without the parameters that the rule ignores, or `None` if it stays as it is.
    pub(crate) fn reduce_query(&self, target: &str) -> Option<String> {
        let ZoneRule { ignore_query, ignore_params, .. } = &self.config;
        let (path, query) = target.split_once('?').filter(|_| *ignore_query || !ignore_params.is_empty())?;
        let is_kept = |parameter: &&str| !ignore_query && !is_named(parameter.as_bytes(), ignore_params);
        let kept = query.split('&').filter(is_kept).collect::<Vec<_>>();
        Some(if kept.is_empty() { path.to_owned() } else { format!("{path}?{}", kept.join("&")) })
    }

    /// Prepares the response of the origin to `request` for the cache.
    pub(crate) fn on_response(&self, status: StatusCode, headers: &mut HeaderMap, request: &HeaderMap) {
        let is_part = matches!(status, StatusCode::PARTIAL_CONTENT | StatusCode::NOT_MODIFIED);
        let terms = self.terms.for_response(if is_part { StatusCode::OK } else { status }, headers);
        if terms.shares_private && credentials::find(request).is_none() {
            headers.remove(header::SET_COOKIE);
        }
        change(headers, &self.vary);
        headers.extend(self.terms_value.clone().map(|terms| (TERMS_HEADER, terms)));
    }

    /// Prepares the headers of a response for a client.
    pub(crate) fn for_client(&self, status: StatusCode, headers: &mut HeaderMap, is_stored: bool) {
        headers.remove(TERMS_HEADER);
        compression::for_client(headers);
        self.change_headers(headers);
        // `CDN-Cache-Control` can allow this cache what `Cache-Control` forbids all others.
        let is_private = |sent: Directives| sent.private || sent.no_store;
        let may_replace = |_: &Duration| {
            is_stored && (self.terms.shares_private || !is_private(Directives::parse(headers)))
        };
        if let Some(time) = self.browser_ttl(status).filter(may_replace) {
            headers.insert(header::CACHE_CONTROL, fields::value(format!("max-age={}", time.as_secs())));
            // The time counts from now. The gateway adds the date.
            headers.insert(header::AGE, 0.into());
            headers.remove(header::DATE);
            headers.remove(header::EXPIRES);
        }
    }

    /// Sets and removes the headers that the zone and the rule name. This is all that an error of the zone itself needs.
    pub(crate) fn change_headers(&self, headers: &mut HeaderMap) {
        change(headers, &self.headers);
    }

    /// Returns the lifetime that clients are told for a stored response. Errors and temporary redirects keep theirs.
    pub(crate) fn browser_ttl(&self, status: StatusCode) -> Option<Duration> {
        let is_lasting = status.is_success() || matches!(status.as_u16(), 301 | 304 | 308);
        self.config.browser_ttl.filter(|_| is_lasting).map(HumanDuration::as_duration)
    }
}

/// Returns whether an origin may not see the end of a path as the extension of a file. It would answer `/account;.css` or
/// `/account%3F.css` with the page `/account`, which a rule for style sheets must not store.
fn may_lose_suffix(path: &str) -> bool {
    let is_delimiter = |byte: u8| byte.is_ascii_control() || b";?#".contains(&byte);
    path.ends_with('/') || percent_decode_str(path).any(is_delimiter)
}

/// Returns the changes of a rule. All removals come first, so that it can set several lines of one header.
fn header_changes(rule: &ZoneRule) -> impl Iterator<Item = HeaderChange> {
    let removed = rule.headers_to_remove().chain(rule.headers_to_set().map(|(name, _)| name));
    let added = rule.headers_to_set().map(|(name, value)| (name, Some(value)));
    removed.map(|name| (name, None)).chain(added)
}

fn change(headers: &mut HeaderMap, changes: &[HeaderChange]) {
    for (name, value) in changes {
        match value {
            Some(value) => drop(headers.append(name, value.clone())),
            None => drop(headers.remove(name)),
        }
    }
}

/// Returns whether one of the patterns matches a name, which `=value` may follow.
fn is_named(pair: &[u8], patterns: &[String]) -> bool {
    let name = pair.split(|byte| *byte == b'=').next().unwrap_or_default().trim_ascii_end();
    patterns.iter().any(|pattern| match pattern.strip_suffix('*') {
        Some(start) => name.starts_with(start.as_bytes()),
        None => name == pattern.as_bytes(),
    })
}

/// Returns whether a path has a dot segment, or cannot be decoded.
fn is_ambiguous(path: &str) -> bool {
    decode_path(path).is_err() || segments::ambiguity(path) == Ambiguity::Parent
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn compile(policy: Value) -> PathRules {
        PathRules::new(&serde_json::from_value(policy).unwrap(), &[])
    }

    #[test]
    fn the_headers_of_a_zone_apply_under_every_rule_and_before_its_own() {
        let rules = compile(json!({
            "set_headers": ["X-A: zone", "X-A: too"],
            "remove_headers": ["Server"],
            "rules": [
                {"path": "/plain", "ttl": "1h"},
                {"path": "/set", "set_headers": ["X-A: rule"]},
                {"path": "/removed", "remove_headers": ["X-A"]},
            ],
        }));
        for (target, expected) in [
            ("/other", "zone too"),
            ("/plain", "zone too"),
            ("/a/../b", "zone too"),
            ("/set", "rule"),
            ("/removed", ""),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("x-a", HeaderValue::from_static("origin"));
            headers.insert(header::SERVER, HeaderValue::from_static("origin"));
            rules.find(target).for_client(StatusCode::OK, &mut headers, true);
            let lines: Vec<_> = headers.values().map(|line| line.to_str().unwrap()).collect();
            assert_eq!(lines.join(" "), expected, "{target}");
        }
    }

    #[test]
    fn the_bypasses_of_all_matching_rules_apply() {
        let rules = compile(json!({"cache_dot_segments": true, "rules": [
            {"path": "/*.pdf", "set_headers": ["X-A: 1"]},
            {"path": "/static/*", "ttl": "1h", "ignore_cookies": true},
            {"path": "/files/own/*", "bypass": true},
            {"path": "/*", "bypass_cookies": ["sid"]},
        ]}));
        for (path, cookie, bypasses) in [
            ("/files/own/a.pdf", "a=1", true),
            ("/files/./own/a.pdf", "a=1", true),
            ("/files/a.pdf", "a=1", false),
            ("/files/a.pdf", "sid=1", true),
            ("/static/a", "a=1", false),
            ("/static/a", "a=1; sid=1", true),
        ] {
            let headers = HeaderMap::from_iter([(header::COOKIE, HeaderValue::from_static(cookie))]);
            assert_eq!(rules.find(path).bypasses(path, &headers), bypasses, "{path} {cookie}");
        }
    }

    #[test]
    fn the_headers_of_a_zone_keep_its_stored_responses() {
        assert_eq!(compile(json!({"set_headers": ["X-A: 1"]})).find("/").fingerprint, 0);
    }

    #[test]
    fn with_the_option_a_dot_segment_has_the_rule_on_which_its_readings_agree() {
        let list = json!([{"path": "/d/own/*", "bypass": true}, {"path": "/d/*", "ttl": "1h"}]);
        assert!(compile(json!({"rules": list})).find("/d/./a.deb").config.bypass);
        let rules = compile(json!({"rules": list, "cache_dot_segments": true}));
        assert_eq!(rules.find("/d/./a.deb").config.path, "/d/*");
        for target in ["/d/./own/a", "/d/././own/a", "/d/./%2e/own/a", "/./d/a", "/d/./../a", "/d/./%"] {
            assert!(rules.find(target).config.bypass, "{target}");
        }
    }

    #[test]
    fn a_path_that_only_seems_to_have_an_extension_bypasses_the_cache() {
        let rules = compile(json!({"rules": [{"path": "/*.css", "force_ttl": "1h"}]}));
        for target in ["/a.css", "/a/b%20c.css?v=1;2"] {
            assert_eq!(rules.find(target).config.path, "/*.css", "{target}");
        }
        for target in ["/a;.css", "/a%3b.css", "/a%3F.css", "/a%23.css", "/a%0A.css", "/a.css/"] {
            assert!(rules.find(target).config.bypass, "{target}");
        }
        for target in ["/a?.css", "/a;b"] {
            assert_eq!(rules.find(target).config, ZoneRule::default(), "{target}");
        }
    }
}
