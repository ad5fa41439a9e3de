//! The `_headers` file of a site, in the format of Cloudflare Pages: a URL pattern, followed by its headers.

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use pop_serving::internal::encode_segment;
use pop_units::ByteCount;

/// The maximum number of rules. Each request is matched against all of them.
const MAX_RULES: usize = 100;
/// The maximum number of characters in a line.
const MAX_LINE: usize = 2000;
/// The maximum length of a value after its placeholders are replaced, which may occur repeatedly.
const MAX_VALUE: usize = 8 << 10;
/// The name of the placeholder for the text that `*` matches.
const SPLAT: &str = "splat";
/// The name with which Netlify lists the passwords for a path. It is never sent.
const PASSWORDS: &str = "basic-auth";
/// The headers that describe the connection or the transfer, which only the gateway knows.
const RESERVED: [&str; 10] = [
    "connection",
    "content-length",
    "content-range",
    "etag",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// The rules of a `_headers` file. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderRules(Vec<HeaderRule>);

/// A mistake in a `_headers` file. The message names the file, and the line if there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct HeaderRulesError(String);

/// A URL pattern with the headers that it removes and sets.
#[derive(Clone, Debug, PartialEq, Eq)]
struct HeaderRule {
    line: usize,
    /// Whether the pattern begins with a host.
    has_host: bool,
    pattern: Vec<PatternPart>,
    removed: Vec<HeaderName>,
    set: Vec<(HeaderName, String)>,
}

/// A part of a URL pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
enum PatternPart {
    Text(String),
    /// `:name`, which matches within one segment of the path, or one label of the host.
    Placeholder {
        name: String,
        is_in_host: bool,
    },
    /// `*`, which matches any text.
    Splat,
}

/// The names of a pattern's placeholders, with the text that they have matched.
type Captures<'a> = Vec<(&'a str, &'a str)>;

impl HeaderRules {
    /// The name of the file, which is in the root of a site.
    pub const FILE_NAME: &str = "_headers";
    /// The maximum size of the file. Of a larger one, the caller needs to pass only this and one more byte.
    pub const MAX_SIZE: ByteCount = ByteCount::new(256 << 10);

    /// Parses a `_headers` file.
    ///
    /// # Errors
    /// The file is too large, or a line is invalid.
    pub fn parse(file: &[u8]) -> Result<Self, HeaderRulesError> {
        let invalid = |why: String| HeaderRulesError(format!("{}: {why}", Self::FILE_NAME));
        if ByteCount::of(file) > Self::MAX_SIZE {
            return Err(invalid(format!("the file is larger than {}", Self::MAX_SIZE)));
        }
        let text = pop_text::decode(file).map_err(|error| invalid(error.to_string()))?;
        let mut rules = Self::default();
        // A `#` inside a line is part of the value.
        for line in pop_text::lines(&text).filter(|line| !line.content().is_empty()) {
            let added = rules.add_line(line.number(), pop_text::trim(line.text()));
            added.map_err(|why| invalid(format!("line {}: {why}", line.number())))?;
        }
        match rules.0.iter().find(|rule| rule.removed.is_empty() && rule.set.is_empty()) {
            Some(rule) => Err(invalid(format!("line {}: no header follows this path", rule.line))),
            None => Ok(rules),
        }
    }

    /// Applies all rules that match a host and a decoded path, in their order. A rule replaces a header of the gateway,
    /// and adds to a header of an earlier rule.
    pub fn apply(&self, host: &str, path: &str, headers: &mut HeaderMap) {
        let mut replaced: Vec<&HeaderName> = Vec::new();
        for rule in &self.0 {
            let url = rule.has_host.then(|| format!("{host}{path}"));
            let Some(captures) = match_pattern(&rule.pattern, url.as_deref().unwrap_or(path)) else {
                continue;
            };
            for name in &rule.removed {
                headers.remove(name);
            }
            for (name, value) in &rule.set {
                let Some(mut value) = expand(value, &captures) else { continue };
                if !replaced.contains(&name) {
                    replaced.push(name);
                    headers.remove(name);
                }
                // Cookies cannot be joined (RFC 9110, section 5.3).
                if let Some(earlier) = (name != header::SET_COOKIE).then(|| headers.remove(name)).flatten() {
                    value = format!("{}, {value}", String::from_utf8_lossy(earlier.as_bytes()));
                }
                if let Ok(value) = HeaderValue::try_from(value) {
                    headers.append(name, value);
                }
            }
        }
    }

    /// Adds a line that is neither empty nor a comment.
    fn add_line(&mut self, number: usize, line: &str) -> Result<(), String> {
        if line.chars().count() > MAX_LINE {
            return Err(format!("it is longer than {MAX_LINE} characters"));
        }
        if line.starts_with('/') || line.starts_with("https://") {
            if self.0.len() >= MAX_RULES {
                return Err(format!("there are more than {MAX_RULES} rules"));
            }
            self.0.push(HeaderRule::parse(number, line)?);
            return Ok(());
        }
        let rule = self.0.last_mut().filter(|_| !line.starts_with("http://"));
        let rule = rule.ok_or("expected a path that begins with /, or a URL that begins with https://")?;
        if let Some(name) = line.strip_prefix('!') {
            rule.removed.push(parse_name(name)?);
            return Ok(());
        }
        let (name, value) = line.split_once(':').ok_or("expected `Name: value`, `! Name` or a path")?;
        let (name, value) = (parse_name(name)?, pop_text::trim(value));
        if value.is_empty() {
            return Err(format!("{name} has no value; write `! {name}` to remove it"));
        }
        HeaderValue::try_from(value).map_err(|_| format!("the value of {name} has a control character"))?;
        if name == PASSWORDS {
            rule.removed.push(name);
        } else {
            rule.set.push((name, value.to_owned()));
        }
        Ok(())
    }
}

impl HeaderRule {
    /// Parses the line with a URL pattern.
    fn parse(line: usize, text: &str) -> Result<Self, String> {
        if text.contains(pop_text::is_blank) {
            return Err("a path cannot contain a space: write %20, and put headers on their own lines".into());
        }
        if text.contains(['?', '#']) {
            return Err("only paths are matched; write %3F and %23 for ? and # in a name".into());
        }
        if text.matches('*').count() > 1 {
            return Err("a pattern can have only one *".into());
        }
        let url = text.strip_prefix("https://");
        let (host, path) = url.map_or(("", text), |url| url.split_at(url.find('/').unwrap_or(url.len())));
        let mut pattern = parse_pattern(host, true);
        pattern.extend(parse_pattern(if path.is_empty() { "/" } else { path }, false));
        Ok(Self { line, has_host: url.is_some(), pattern, removed: Vec::new(), set: Vec::new() })
    }
}

/// Parses the name of a header that rules may change.
fn parse_name(text: &str) -> Result<HeaderName, String> {
    let text = pop_text::trim(text);
    let name = HeaderName::try_from(text).map_err(|_| format!("invalid header name {text:?}"))?;
    if RESERVED.contains(&name.as_str()) {
        return Err(format!("{text} cannot be changed, because the server manages it"));
    }
    Ok(name)
}

/// Splits a text into the name of a placeholder at its start, and the rest; `None` if it does not start with `:name`.
fn split_placeholder(text: &str) -> Option<(&str, &str)> {
    let text = text.strip_prefix(':').filter(|name| name.starts_with(|c: char| c.is_ascii_alphabetic()))?;
    Some(text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len())))
}

/// Parses the host or the path of a pattern.
fn parse_pattern(mut text: &str, is_in_host: bool) -> Vec<PatternPart> {
    let mut parts = Vec::new();
    while !text.is_empty() {
        let (part, rest) = if let Some(rest) = text.strip_prefix('*') {
            (PatternPart::Splat, rest)
        } else if let Some((name, rest)) = split_placeholder(text) {
            (PatternPart::Placeholder { name: name.to_owned(), is_in_host }, rest)
        } else {
            let end = text.match_indices(['*', ':']).map(|(at, _)| at).find(|at| *at > 0);
            let (plain, rest) = text.split_at(end.unwrap_or(text.len()));
            let plain = percent_decode_str(plain).decode_utf8_lossy();
            (
                PatternPart::Text(if is_in_host { plain.to_ascii_lowercase() } else { plain.into_owned() }),
                rest,
            )
        };
        parts.push(part);
        text = rest;
    }
    parts
}

/// Matches a whole text. Only the single `*` tries several lengths, so that a path cannot make this slow.
fn match_pattern<'a>(pattern: &'a [PatternPart], text: &'a str) -> Option<Captures<'a>> {
    let Some((part, later)) = pattern.split_first() else { return text.is_empty().then(Vec::new) };
    let capture = |name: &'a str, end: usize| {
        let (value, rest) = text.split_at_checked(end)?;
        let mut captures = match_pattern(later, rest)?;
        captures.push((name, value));
        Some(captures)
    };
    match part {
        PatternPart::Text(plain) => match_pattern(later, text.strip_prefix(plain.as_str())?),
        PatternPart::Splat => (0..=text.len()).rev().find_map(|end| capture(SPLAT, end)),
        PatternPart::Placeholder { name, is_in_host } => {
            let segment = text.split(|c| c == '/' || (*is_in_host && c == '.')).next()?;
            let suffix = match later.first() {
                Some(PatternPart::Text(plain)) => plain.split('/').next().filter(|suffix| !suffix.is_empty()),
                Some(PatternPart::Placeholder { .. } | PatternPart::Splat) | None => None,
            };
            let end = suffix.and_then(|suffix| segment.rfind(suffix)).unwrap_or(segment.len());
            capture(name, end).filter(|_| end > 0)
        }
    }
}

/// Replaces the placeholders in a value with the percent-encoded text that they have matched; `None` if it gets too long.
fn expand(mut value: &str, captures: &Captures<'_>) -> Option<String> {
    let mut expanded = String::new();
    while let Some(at) = value.find(':') {
        let (before, rest) = value.split_at(at);
        expanded.push_str(before);
        let found = split_placeholder(rest)
            .and_then(|(name, after)| Some((captures.iter().find(|(own, _)| *own == name)?.1, after)));
        let (text, after) = match found {
            Some((text, after)) => (text.split('/').map(encode_segment).collect::<Vec<_>>().join("/"), after),
            None => (":".to_owned(), rest.get(1..)?),
        };
        expanded.push_str(&text);
        value = after;
        if expanded.len() > MAX_VALUE {
            return None;
        }
    }
    Some(expanded + value)
}

#[cfg(test)]
mod tests;
