//! The files `_redirects` and `_headers` of a site, as Netlify and Cloudflare Pages read them.
//!
//! A line that cannot be obeyed is skipped, and leaves a remark for the deploy.

mod headers;
mod redirect;
mod redirects;

pub use self::headers::{HeaderChanges, SiteHeaders};
pub use self::redirect::{RuleAction, RuleRequest};
pub use self::redirects::{DeployedSite, RuleOutcome, SiteRedirects};

/// The entries at the top of a site with passwords or server code for other hosts. A deploy leaves them out, and the gateway refuses
/// them in a stored version.
pub const NEVER_SERVED: [&str; 2] = ["netlify.toml", "_worker.js"];

/// The maximum length of a line in bytes. Proxies refuse much longer headers and URLs.
const MAX_LINE: usize = 32 << 10;
/// The number of rules or headers with which a check compares one path, so that its time is linear in the rules and the files.
const MAX_COMPARED: usize = 256;

/// The extensions of scripts, styles and fonts.
const LASTING: [&str; 10] = ["cjs", "js", "mjs", "wasm", "css", "eot", "otf", "ttf", "woff", "woff2"];

/// Returns whether a site serves a file for a while after a deploy has deleted it, because open pages break without it.
pub fn outlasts_deploy(path: &str) -> bool {
    let is_lasting = |extension: &str| LASTING.iter().any(|known| extension.eq_ignore_ascii_case(known));
    path.rsplit_once('.').is_some_and(|(_, extension)| is_lasting(extension))
}

/// What the owner should know about a line of a file with rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remark {
    /// The number of the line, starting at 1.
    pub line: usize,
    /// What happens to the line.
    pub kind: RemarkKind,
    /// The line that is the subject of `why`, if there is one.
    pub earlier: Option<usize>,
    /// The cause, and what to write instead. It quotes no value of a header.
    pub why: String,
}

/// What happens to a line with a [`Remark`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemarkKind {
    /// It is a rule with a part missing, and is skipped.
    Incomplete,
    /// It is skipped.
    Skipped,
    /// It is obeyed, but no request reaches it.
    NoEffect,
    /// It is obeyed, with a result that is rarely meant.
    Doubtful,
    /// It is obeyed, but the search for mistakes has ended at it.
    Unchecked,
}

impl Remark {
    fn new(line: usize, kind: RemarkKind, why: impl Into<String>) -> Self {
        Self { line, kind, earlier: None, why: why.into() }
    }

    /// Returns the message. `place` gives the name of a line, such as `line 3 of _headers`.
    pub fn describe(&self, place: impl Fn(usize) -> String) -> String {
        let verdict = match self.kind {
            RemarkKind::Incomplete => "is invalid",
            RemarkKind::Skipped => "is skipped",
            RemarkKind::NoEffect => "has no effect",
            RemarkKind::Doubtful => "may be a mistake",
            RemarkKind::Unchecked => "applies, but was not checked",
        };
        let earlier = self.earlier.map(|line| format!("{} ", place(line))).unwrap_or_default();
        format!("{} {verdict}: {earlier}{}", place(self.line), self.why)
    }
}

/// Returns why a line cannot be read, if it had bytes that are not UTF-8.
fn check_encoding(line: &str) -> Result<(), String> {
    if line.contains(['\u{fffd}', '\0']) {
        Err("it is not UTF-8; save the file as UTF-8".to_owned())
    } else {
        Ok(())
    }
}

/// Splits an HTTP or HTTPS URL into its host with the port, and the rest.
fn split_url(text: &str) -> Option<(&str, &str)> {
    let url = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"))?;
    Some(url.split_at(url.find(['/', '?', '#']).unwrap_or(url.len())))
}

#[cfg(test)]
mod tests;
