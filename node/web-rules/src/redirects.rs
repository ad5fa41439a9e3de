//! The rules of a `_redirects` file as IPFS specifies them: `from to [status]`.

use http::StatusCode;
use pop_units::ByteCount;

use crate::path_pattern::{MAX_EXPANDED, PathPattern, Placeholders, RulePath, expand_url};
use crate::url_path::encode_path;

/// The schemes of URLs that a rule can redirect to.
pub(crate) const SCHEMES: [&str; 4] = ["https://", "http://", "ipfs://", "ipns://"];

/// A rule of a `_redirects` file, which maps a path pattern to a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedirectRule {
    /// The line number in the file, starting at 1.
    line: usize,
    from: PathPattern,
    to: String,
    status: StatusCode,
    /// The reason the gateway does not support the rule, if any.
    unsupported: Option<&'static str>,
    /// Whether the pattern is written with a query or a fragment, which are not part of a path.
    has_query: bool,
}

impl RedirectRule {
    /// The name of the file.
    pub const FILE_NAME: &str = "_redirects";
    /// The maximum size of the file according to the specification.
    pub const MAX_FILE: ByteCount = ByteCount::new(64 << 10);

    /// Returns the message for a file above the size limit.
    pub fn too_large_message() -> String {
        format!("redirects file size cannot exceed {} bytes", Self::MAX_FILE.get())
    }

    /// Parses a `_redirects` file.
    ///
    /// Rules that only other hosting services support are accepted, so that only requests for matching paths fail.
    ///
    /// # Errors
    /// A line is invalid. The error contains the line number and the reason.
    pub fn parse_all(file: &[u8]) -> Result<Vec<Self>, String> {
        let text = pop_os::text::decode(file).map_err(|error| error.to_string())?;
        let lines = pop_os::text::lines(&text).map(|line| (line.number(), line.content()));
        let parse = |(number, line)| Self::parse(number, line).map_err(|why| format!("line {number}: {why}"));
        lines.filter(|(_, line)| !line.is_empty()).map(parse).collect()
    }

    /// Parses the `_redirects` rule in line `number`, which has no comment.
    fn parse(number: usize, line: &str) -> Result<Self, String> {
        let words = pop_os::text::words(line);
        let (conditions, words): (Vec<&str>, Vec<&str>) = words.partition(|word| is_condition(word));
        let (from, to, status) = match words.as_slice() {
            [from, to] => (*from, *to, StatusCode::MOVED_PERMANENTLY),
            [from, to, status] => (*from, *to, parse_status(status)?),
            _ => return Err("a rule is a path, a target and optionally a status".into()),
        };
        let is_url = SCHEMES.iter().any(|scheme| to.starts_with(scheme));
        if !to.starts_with('/') && !is_url {
            return Err(format!("invalid target {to:?}: neither a path nor a URL"));
        }
        let has_query = from.contains(['?', '#']);
        let has_prefix = from.ends_with('*') && !from.ends_with("/*");
        let from = PathPattern::parse(from)?;
        let unsupported = if !conditions.is_empty() {
            Some("conditions on a request are not supported")
        } else if is_url && !status.is_redirection() {
            Some("content of other sites cannot be shown in place of a path; use a redirect, such as 302")
        } else if has_prefix {
            Some("* must be a whole segment, as in /news/*")
        } else {
            None
        };
        Ok(Self { line: number, from, to: to.to_owned(), status, unsupported, has_query })
    }

    /// Returns the line number and the reason if the rule is not supported.
    pub fn unsupported_reason(&self) -> Option<(usize, &'static str)> {
        self.unsupported.map(|why| (self.line, why))
    }

    /// Returns the line number and the reason if no request reaches the rule, which follows the `earlier` ones.
    fn unreachable_reason(&self, earlier: &[Self]) -> Option<(usize, String)> {
        let why = match self
            .from
            .find_cover(earlier.iter().map(|rule| &rule.from))
            .and_then(|at| earlier.get(at))
        {
            Some(rule) => format!("line {} matches all its paths first", rule.line),
            None if self.has_query => {
                "only paths are matched; write %3F and %23 for ? and # in a name".to_owned()
            }
            None => return None,
        };
        Some((self.line, why))
    }

    /// Returns the HTTP status of responses to requests that match the rule.
    pub const fn status(&self) -> StatusCode {
        self.status
    }

    /// Matches the rule's pattern against a path and returns the values of its placeholders; `None` if it does not
    /// match.
    pub fn match_path(&self, segments: &[String], slash: bool) -> Option<Placeholders<'_>> {
        let path = encode_path(segments.iter().map(String::as_str), slash);
        let mut placeholders = self.from.capture(&RulePath::new(&path))?;
        // The specification's splat has no slash at its end.
        placeholders.iter_mut().for_each(|(_, value)| value.truncate(value.trim_end_matches('/').len()));
        Some(placeholders)
    }

    /// Returns the target of the rule, with its placeholders replaced.
    ///
    /// # Errors
    /// The target is too long.
    pub fn expand_target(&self, placeholders: &Placeholders<'_>) -> Result<String, String> {
        let target = expand_url(&self.to, placeholders).filter(|target| target.len() <= MAX_EXPANDED);
        target.ok_or_else(|| format!("the target of a rule is longer than {MAX_EXPANDED} bytes"))
    }
}

/// Validates a `_redirects` file for its author. Returns a message for each rule that the gateway does not support or
/// that never applies, or a single message if the file is invalid. Of a file larger than 64 KiB, the caller needs to pass
/// only the first 64 KiB and one more byte.
pub fn check_redirects(file: &[u8]) -> Vec<String> {
    validate_redirects(file)
        .unwrap_or_else(|why| vec![format!("requests for missing paths will get status 500: {why}")])
}

/// Validates a `_redirects` file. Returns a warning for each rule that is not supported or never applies. Of a file larger
/// than 64 KiB, the caller needs to pass only the first 64 KiB and one more byte.
///
/// # Errors
/// The file is invalid. The message names the file and the line.
fn validate_redirects(file: &[u8]) -> Result<Vec<String>, String> {
    let invalid = |why: String| format!("could not parse _redirects: {why}");
    if ByteCount::of(file) > RedirectRule::MAX_FILE {
        return Err(invalid(RedirectRule::too_large_message()));
    }
    let rules = RedirectRule::parse_all(file).map_err(invalid)?;
    let fault = |(at, rule): (usize, &RedirectRule)| match rule.unsupported_reason() {
        Some((line, why)) => Some(format!("line {line} of _redirects is not supported: {why}")),
        None => {
            let (line, why) = rule.unreachable_reason(rules.get(..at)?)?;
            Some(format!("line {line} of _redirects has no effect: {why}"))
        }
    };
    Ok(rules.iter().enumerate().filter_map(fault).collect())
}

/// Returns whether a word in a `_redirects` rule is a condition, such as `Country=us` or `id=:id`, which only other
/// hosting services support.
pub(crate) fn is_condition(word: &str) -> bool {
    word.split_once('=').is_some_and(|(name, _)| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
    })
}

/// Parses the HTTP status in a `_redirects` rule.
fn parse_status(text: &str) -> Result<StatusCode, String> {
    if text.ends_with('!') {
        return Err("forced redirects (or \"shadowing\") are not supported".into());
    }
    match text {
        "200" | "301" | "302" | "303" | "307" | "308" | "404" | "410" | "451" => {
            text.parse().map_err(|_| format!("invalid status {text:?}"))
        }
        _ => Err(format!("the status {text:?} is not supported")),
    }
}

#[cfg(test)]
mod tests;
