//! The checks of a policy: its values, and the options that need or exclude each other.

use std::time::Duration;

use http::HeaderName;
use http::header::VARY;
use http::uri::PathAndQuery;
use pop_web_rules::{DeployedSite, PathPattern, Remark, RemarkKind, SiteRedirects, is_host_name};

use super::fingerprint::parse_fingerprint;
use super::rule::{check_header_changes, parse_header};
use super::{ZonePolicy, ZonePolicyError, mirror, mistake, request_headers};
use crate::zone::{Zone, is_host_pattern, matches_wildcard};

/// The maximum number of further origins. A request can wait for each of them.
const MAX_FALLBACKS: usize = 7;
/// The maximum number of rules of a zone. A request that is not a repeated hit is compared with each of them.
const MAX_RULES: usize = 100;
/// The maximum size of the options of a zone for the cluster, in JSON. With its name and origin, they fit into a record.
const MAX_PUBLISHED: usize = 2400;
/// The maximum number of pinned certificates: the current and the next one of each origin.
const MAX_PINS: usize = 2 * (MAX_FALLBACKS + 1);
/// The shortest and the longest timeout.
const TIMEOUTS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(3600)];

impl ZonePolicy {
    pub(super) fn check(&self) -> Result<(), ZonePolicyError> {
        mirror::check(self)?;
        for origin in &self.fallback_origins {
            Zone::new("a", origin, None, false).map_err(|error| mistake("fallback_origins", error))?;
        }
        if self.fallback_origins.len() > MAX_FALLBACKS {
            return Err(mistake("fallback_origins", format!("a zone can have at most {MAX_FALLBACKS}")));
        }
        if let Some(host) = self.host.as_ref().filter(|host| !is_host_name(host)) {
            let why = format!("invalid host {host:?}: write keep, or a name without scheme or port");
            return Err(mistake("host", why));
        }
        let is_normal = |name: &&String| is_host_pattern(name) && **name == name.to_ascii_lowercase();
        if let Some(alias) = self.aliases.iter().find(|alias| !is_normal(alias)) {
            let why = format!(
                "invalid name {alias:?}: write it like example.org or *.example.org, in lower case and in ASCII"
            );
            return Err(mistake("aliases", why));
        }
        self.parse_request_headers().map_err(|why| mistake("request_headers", why))?;
        if self.request_headers_file.as_ref().is_some_and(|path| !path.is_absolute()) {
            return Err(mistake("request_headers_file", "write an absolute path"));
        }
        let has_headers = !self.request_headers.is_empty() || self.request_headers_file.is_some();
        if self.s3 && (self.app || self.host.is_some() || has_headers) {
            return Err(mistake(
                "s3",
                "a bucket gets signed requests, so it takes no host, app or request headers",
            ));
        }
        super::access::check(self)?;
        self.check_origin_options()?;
        self.check_bucket_options()?;
        self.check_response_headers()?;
        self.check_redirects().map_err(|why| mistake("redirects", why))?;
        if let Some(site) = self.error_page.as_ref().filter(|site| !is_host_name(site) || !is_normal(site)) {
            return Err(mistake(
                "error_page",
                format!("invalid site {site:?}: write its name, like down.example.org"),
            ));
        }
        self.check_client_address_header().map_err(|why| mistake("client_address_header", why))?;
        let [shortest, longest] = TIMEOUTS;
        if self.timeout.is_some_and(|timeout| !(shortest..=longest).contains(&timeout.as_duration())) {
            return Err(mistake("timeout", "choose a time from 1s to 1h"));
        }
        if self.rules.len() > MAX_RULES {
            return Err(mistake("rules", format!("a zone can have at most {MAX_RULES}")));
        }
        if self.cluster && self.published_options().to_string().len() > MAX_PUBLISHED {
            let why =
                format!("the aliases, headers and rules have more than {MAX_PUBLISHED} bytes; remove some");
            return Err(mistake("cluster", why));
        }
        let mut patterns = Vec::new();
        for (index, rule) in self.rules.iter().enumerate() {
            rule.check().map_err(|error| error.in_rule(index))?;
            let Ok(pattern) = PathPattern::parse_for_zone(&rule.path) else { continue };
            let hiding = pattern.find_cover(patterns.iter().map(|(earlier, _)| earlier));
            patterns.push((pattern, rule));
            if let Some((_, earlier)) = hiding.and_then(|at| patterns.get(at)) {
                let why = format!("the rule for {} matches all its paths first; swap them", earlier.path);
                return Err(mistake("path", why).in_rule(index));
            }
        }
        Ok(())
    }

    /// Checks the options that depend on the name, the path or the origin of the zone.
    pub(crate) fn check_zone(&self, zone: &Zone) -> Result<(), String> {
        mirror::check_zone(zone, self)?;
        self.check_origins(zone)?;
        self.check_reach_of_redirects(zone)?;
        let why = if zone.host().is_none() && (self.keeps_host() || !self.aliases.is_empty()) {
            "applies to every host, so it has no host to keep and no aliases"
        } else if self.cluster && !zone.name().contains('.') {
            "is for the cluster, so it needs a host name with a dot"
        } else {
            return Ok(());
        };
        Err(format!("the zone {} {why}", zone.label()))
    }

    /// Checks the options that depend on the kinds of the origins, of which the zone has the first.
    fn check_origins(&self, zone: &Zone) -> Result<(), String> {
        let label = zone.label();
        let fallbacks = self.fallback_origins.iter().filter_map(|url| Zone::new("a", url, None, false).ok());
        let all: Vec<_> = fallbacks.chain([zone.clone()]).collect();
        let has_scheme = |scheme: &str| all.iter().any(|zone| zone.origin().starts_with(scheme));
        if has_scheme("unix:") && (self.s3 || self.kind.is_some()) {
            return Err(format!(
                "the zone {label} is a bucket or a mirror, so it cannot use a Unix socket: write an HTTP URL"
            ));
        }
        if !self.pinned_certificates.is_empty() && !has_scheme("https:") {
            return Err(format!(
                "the zone {label} pins a certificate, but has no HTTPS origin: write https://, or remove the pin"
            ));
        }
        Ok(())
    }

    fn check_origin_options(&self) -> Result<(), ZonePolicyError> {
        if let Some(path) = self.health_path.as_ref().filter(|path| !is_request_target(path)) {
            let why = format!("invalid path {path:?}: write it like /healthz, with escapes as in a URL");
            return Err(mistake("health_path", why));
        }
        if let Some(pin) = self.pinned_certificates.iter().find(|pin| parse_fingerprint(pin).is_none()) {
            let why = format!(
                "invalid fingerprint {pin:?}: write the 64 hexadecimal digits that \
                 `openssl x509 -noout -fingerprint -sha256` prints"
            );
            return Err(mistake("pinned_certificates", why));
        }
        if self.pinned_certificates.len() > MAX_PINS {
            return Err(mistake("pinned_certificates", format!("a zone can have at most {MAX_PINS}")));
        }
        Ok(())
    }

    fn check_bucket_options(&self) -> Result<(), ZonePolicyError> {
        let excluded = [
            ("http2", self.http2),
            ("accept_purge", self.accept_purge),
            ("client_address_header", self.client_address_header.is_some()),
        ];
        if let Some((key, _)) = excluded.into_iter().find(|(_, is_set)| self.s3 && *is_set) {
            return Err(mistake(key, "it does not apply to a bucket; remove this option or s3"));
        }
        for (key, value) in [("s3_profile", &self.s3_profile), ("s3_region", &self.s3_region)] {
            if value.is_some() && !self.s3 {
                return Err(mistake(key, "it applies only to a bucket; add s3, or remove this option"));
            }
        }
        if let Some(name) = self.s3_profile.as_ref().filter(|name| !is_profile_name(name)) {
            let why = format!("invalid profile {name:?}: write its name without the brackets");
            return Err(mistake("s3_profile", why));
        }
        if let Some(name) = self.s3_region.as_ref().filter(|name| !is_region_name(name)) {
            return Err(mistake("s3_region", format!("invalid region {name:?}: write it like eu-west-1")));
        }
        Ok(())
    }

    fn check_response_headers(&self) -> Result<(), ZonePolicyError> {
        check_header_changes(&self.set_headers, &self.remove_headers)?;
        let why = "vary decides what is stored, so only a rule can change it";
        if self.set_headers.iter().filter_map(|line| parse_header(line)).any(|(name, _)| name == VARY) {
            return Err(mistake("set_headers", why));
        }
        if self.remove_headers.iter().any(|name| name.eq_ignore_ascii_case("vary")) {
            return Err(mistake("remove_headers", why));
        }
        if let Some(name) = self.remove_headers.iter().find(|name| name.contains('*')) {
            return Err(mistake("remove_headers", format!("{name:?} is no pattern: name each header")));
        }
        Ok(())
    }

    fn check_redirects(&self) -> Result<(), String> {
        if self.redirects.len() > MAX_RULES {
            return Err(format!("a zone can have at most {MAX_RULES}"));
        }
        for line in &self.redirects {
            let (rules, remarks) = SiteRedirects::parse(line, "NAME");
            if let Some(remark) = remarks.first() {
                return Err(format!("invalid rule {line:?}: {}", remark.why));
            }
            if line.contains(['\n', '\r']) || !rules.is_one_redirect() {
                return Err(format!(
                    "{line:?} is no redirect: write a path, a target and optionally a status from 301 to 308"
                ));
            }
        }
        Ok(())
    }

    /// Checks that requests reach each redirect.
    fn check_reach_of_redirects(&self, zone: &Zone) -> Result<(), String> {
        let mut names = self.aliases.clone();
        let is_covered = |host: &&str| {
            self.aliases
                .iter()
                .map(String::as_str)
                .chain([zone.name()])
                .any(|name| matches_wildcard(name, host))
        };
        names.extend(
            self.redirects.iter().map(|line| source_of(line).0).filter(is_covered).map(str::to_owned),
        );
        let site = DeployedSite { name: zone.name(), aliases: &names, find_page: &|_| None };
        let remarks = self.parse_redirects(zone.name()).0.check(&site);
        let line = |number: usize| self.redirects.get(number - 1).map_or("", String::as_str);
        let prefix = zone.path();
        let is_outside = |line: &&String| !source_of(line).1.starts_with(prefix);
        let (rule, why) = match remarks.iter().find(|remark| remark.kind == RemarkKind::NoEffect) {
            Some(Remark { line: number, earlier: Some(earlier), why, .. }) => {
                (line(*number), format!("{:?} {why}", line(*earlier)))
            }
            Some(remark) => (line(remark.line), "it is for another name, or leads to its own URL".to_owned()),
            None => match self.redirects.iter().find(is_outside) {
                Some(line) => (line.as_str(), format!("the zone gets only the paths below {prefix}")),
                None => return Ok(()),
            },
        };
        Err(format!(
            "the redirect {rule:?} of the zone {} has no effect: {why}; to replace all redirects, add `--unset redirect`",
            zone.label()
        ))
    }

    fn check_client_address_header(&self) -> Result<(), String> {
        let Some(text) = &self.client_address_header else { return Ok(()) };
        let Ok(name) = text.parse::<HeaderName>() else {
            return Err(format!("invalid header name {text:?}: write only a name, like X-Real-IP"));
        };
        if request_headers::has_meaning(&name) {
            return Err(format!("{name} has another meaning: choose a name like X-Real-IP"));
        }
        if self.headers_for_origin().contains_key(&name) {
            return Err(format!("{name} is also in request_headers: remove it there"));
        }
        Ok(())
    }
}

/// Returns the host that a redirect names, which can be empty, and its path.
fn source_of(line: &str) -> (&str, &str) {
    let source = line.split_whitespace().next().unwrap_or_default();
    let Some((_, rest)) = source.split_once("://").filter(|_| !source.starts_with('/')) else {
        return ("", source);
    };
    let (server, path) = rest.find('/').map_or((rest, "/"), |slash| rest.split_at(slash));
    (server.split(':').next().unwrap_or(server), path)
}

/// Returns whether a text is a path with an optional query, which can be sent as it is.
fn is_request_target(text: &str) -> bool {
    text.starts_with('/')
        && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#')
        && text.parse::<PathAndQuery>().is_ok()
}

fn is_profile_name(name: &str) -> bool {
    !name.trim().is_empty() && !name.contains(|letter: char| letter.is_control() || "[]".contains(letter))
}

/// Returns whether a text can be the region in the scope of a signature.
fn is_region_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
