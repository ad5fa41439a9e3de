//! All rules of a site's `_redirects` file, of which the first that matches applies.

use http::HeaderMap;
use pop_units::ByteCount;

use super::redirect::{RuleAction, RuleRequest, SiteRedirect};
use super::{MAX_COMPARED, Remark, RemarkKind};
use crate::path_pattern::RulePath;
use crate::path_pattern::index::PatternIndex;

/// The endings of the names that other hosts give to a site.
const HOSTED_NAMES: [&str; 3] = [".netlify.app", ".netlify.com", ".pages.dev"];

/// The rules of a `_redirects` file.
#[derive(Clone, Debug, Default)]
pub struct SiteRedirects {
    rules: Vec<SiteRedirect>,
    index: PatternIndex,
}

/// What the rules say about a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleOutcome {
    /// The action of the first rule that matches.
    pub action: Option<RuleAction>,
    /// Whether `Accept-Language` or cookies can change that action.
    pub varies: bool,
    /// Whether they can lead to a forced rule, which would also replace a file.
    pub may_force: bool,
    /// Whether a forced rule redirects to this URL, so that it must not be redirected to another spelling.
    pub is_forced_target: bool,
}

/// What the rules of a deploy are checked against.
pub struct DeployedSite<'a> {
    /// The name of the site.
    pub name: &'a str,
    /// The other names under which requests arrive.
    pub aliases: &'a [String],
    /// Returns the file that answers the path of a URL, with or without a slash at its end.
    pub find_page: &'a dyn Fn(&str) -> Option<String>,
}

impl SiteRedirects {
    /// The maximum size of the file, which is enough for 20,000 rules.
    pub const MAX_SIZE: ByteCount = ByteCount::new(2 << 20);

    /// Parses the rules of a site, and returns a remark for each line that is skipped.
    pub fn parse(text: &str, site: &str) -> (Self, Vec<Remark>) {
        let (mut all, mut remarks) = (Self::default(), Vec::new());
        for line in pop_os::text::lines(text).filter(|line| !line.content().is_empty()) {
            let (number, words) = (line.number(), pop_os::text::words(line.content()).collect::<Vec<_>>());
            match SiteRedirect::parse(number, &words, site) {
                Ok(rule) => {
                    all.index.insert(&rule.from, all.rules.len());
                    all.rules.push(rule);
                }
                Err(_) if matches!(words[..], [path] if path.starts_with('/') && path.contains(char::is_alphanumeric) && !path.starts_with("//")) =>
                {
                    remarks.push(Remark::new(
                        number,
                        RemarkKind::Incomplete,
                        "write a target after the path",
                    ));
                }
                Err(why) => remarks.push(Remark::new(number, RemarkKind::Skipped, why)),
            }
        }
        (all, remarks)
    }

    /// Returns whether it has exactly one rule, which redirects.
    pub fn is_one_redirect(&self) -> bool {
        matches!(&self.rules[..], [rule] if rule.status.is_redirection())
    }

    /// Returns whether a rule can keep the file at the path of a request from visitors.
    pub fn hides(&self, request: &RuleRequest<'_>) -> bool {
        let outcome = self.find(request, false);
        outcome.may_force || outcome.action.is_some_and(|action| action.is_forced)
    }

    /// Returns whether the rule for a request says that its file is gone.
    pub fn says_gone(&self, request: &RuleRequest<'_>) -> bool {
        self.find(request, false).action.is_some_and(|action| matches!(action.status.as_u16(), 410 | 451))
    }

    /// Finds the first rule for a request. With `needs_host`, only the redirects that name a host count.
    pub fn find(&self, request: &RuleRequest<'_>, needs_host: bool) -> RuleOutcome {
        self.find_among(self.index.candidates(&request.path), request, needs_host)
    }

    /// Like [`Self::find`], for the rules at some positions.
    fn find_among(
        &self,
        positions: impl Iterator<Item = usize>,
        request: &RuleRequest<'_>,
        needs_host: bool,
    ) -> RuleOutcome {
        let mut outcome = RuleOutcome::default();
        let rules = positions.filter_map(|at| self.rules.get(at));
        for rule in rules.filter(|rule| !needs_host || (rule.host.is_some() && rule.status.is_redirection()))
        {
            let Some(placeholders) = rule.match_url(request) else { continue };
            let Some(action) = rule.action(request, &placeholders) else { continue };
            if rule.has_arrived(request, &action.target) {
                outcome.is_forced_target |= rule.is_forced && !rule.from.has_splat();
                continue;
            }
            outcome.varies |= rule.has_conditions();
            outcome.may_force |= outcome.varies && rule.is_forced;
            if !rule.has_conditions() {
                outcome.action.get_or_insert(action);
                break;
            }
            if rule.accepts(request.headers) {
                outcome.action.get_or_insert(action);
            }
        }
        outcome
    }

    /// Returns a remark for each rule that no request reaches.
    pub fn check(&self, site: &DeployedSite<'_>) -> Vec<Remark> {
        let (mut remarks, mut earlier) = (Vec::new(), Some(PatternIndex::default()));
        for (position, rule) in self.rules.iter().enumerate() {
            let remark = self.check_rule(rule, earlier.as_ref(), site);
            if remark.as_ref().is_some_and(|remark| remark.kind == RemarkKind::Unchecked) {
                earlier = None;
            }
            remarks.extend(remark);
            let host = host_name(rule);
            let is_own = ["", site.name].contains(&host) || site.aliases.iter().any(|alias| alias == host);
            // The other rules leave requests to later ones.
            if let Some(earlier) = &mut earlier
                && is_own
                && !rule.has_conditions()
                && !rule.needs_query()
            {
                earlier.insert(&rule.from, position);
            }
        }
        remarks
    }

    /// Checks one rule. `earlier` has the rules that can hide it, unless that search has ended.
    fn check_rule(
        &self,
        rule: &SiteRedirect,
        earlier: Option<&PatternIndex>,
        site: &DeployedSite<'_>,
    ) -> Option<Remark> {
        let remark = |why: String| Some(Remark::new(rule.line, RemarkKind::NoEffect, why));
        let host = host_name(rule);
        let is_alias = site.aliases.iter().any(|alias| alias == host);
        if HOSTED_NAMES.iter().any(|end| host.ends_with(end)) {
            return remark("it is for the name of another host; remove it".to_owned());
        }
        if !is_alias && !["", site.name].contains(&host) {
            let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte));
            let host = if is_name { host } else { "NAME" };
            return remark(format!(
                "it is for another name, until `pop site alias {} {host}` adds that",
                site.name
            ));
        }
        if is_alias && !rule.status.is_redirection() {
            return remark(format!("an alias can only redirect; deploy these files as the site {host}"));
        }
        let ([short, long], headers) = (rule.from.examples(), HeaderMap::new());
        let is_https = !rule.is_plain_only;
        let request = |path| RuleRequest {
            host,
            port: None,
            is_https,
            path: RulePath::new(path),
            query: "",
            headers: &headers,
        };
        let paths = [short.trim_end_matches('/').to_owned(), format!("{short}/"), long];
        let mut is_cut = false;
        let mut first = |path| {
            let request = request(path);
            let mut candidates = earlier?.candidates(&request.path);
            let action = self.find_among(candidates.by_ref().take(MAX_COMPARED), &request, is_alias).action;
            is_cut = action.is_none() && candidates.next().is_some();
            action.map(|action| action.line)
        };
        let lines = paths.iter().map(|path| first(path.as_str())).collect::<Option<Vec<_>>>();
        if is_cut {
            let why = format!(
                "more than {MAX_COMPARED} earlier rules have similar paths, so one of them may hide this or a later rule"
            );
            return Some(Remark::new(rule.line, RemarkKind::Unchecked, why));
        }
        if let Some(lines) = lines {
            // Cloudflare needs a rule for each spelling of a path.
            let is_same = |line: &usize| self.line_does_the_same(*line, rule);
            let earlier = Some(lines.into_iter().rfind(|line| !is_same(line))?);
            return remark("matches all its paths first".to_owned())
                .map(|remark| Remark { earlier, ..remark });
        }
        if paths.iter().all(|path| rule.has_arrived(&request(path), &rule.to)) {
            return remark("it redirects to its own URL".to_owned());
        }
        let is_plain = !rule.is_forced && !is_alias && rule.from.names().next().is_none();
        let file = (site.find_page)(&short).filter(|_| is_plain)?;
        if (site.find_page)(&rule.to).is_some_and(|target| target == file) {
            return None;
        }
        remark(format!(
            "the file {file} is sent instead; delete it, or force the rule with {}!",
            rule.status.as_str()
        ))
    }

    /// Returns whether the rule in an earlier line has the effect that a rule would have.
    fn line_does_the_same(&self, line: usize, rule: &SiteRedirect) -> bool {
        let position = self.rules.binary_search_by_key(&line, |rule| rule.line).ok();
        position.and_then(|at| self.rules.get(at)).is_some_and(|earlier| {
            (&earlier.to, earlier.status) == (&rule.to, rule.status) && (earlier.is_forced || !rule.is_forced)
        })
    }
}

/// Returns the host of a rule without its port, or nothing for a rule that has only a path.
fn host_name(rule: &SiteRedirect) -> &str {
    rule.host.as_deref().and_then(|host| host.split(':').next()).unwrap_or_default()
}
