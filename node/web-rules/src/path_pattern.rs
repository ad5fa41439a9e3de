//! Patterns for paths, as in `_redirects` and `_headers` files and in the rules of zones.

pub(crate) mod index;
mod overlap;

use std::ops::Range;

use crate::url_path::encode_segment;

/// The name of the placeholder for the text that `*` matches.
const SPLAT: &str = "splat";
/// The maximum number of wildcards in a pattern of a site. Matching takes time and stack for each.
const MAX_WILDCARDS: usize = 32;
/// The maximum length of a text after its placeholders are replaced. They may occur repeatedly and have long values.
pub(crate) const MAX_EXPANDED: usize = 8 << 10;
/// The text that stands for a wildcard in an example path. No pattern names it.
const ANY: &str = "%01";

/// A pattern such as `/about`, `/news/*` or `/users/:name`. A slash at the end of a path is optional.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathPattern {
    parts: Vec<Part>,
    /// Whether `/news/*` also matches `/news`.
    matches_parent: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    /// Text in the form of [`RulePath::decoded`].
    Text(Vec<u8>),
    /// `:name`, which matches at least one byte within a segment.
    Placeholder(String),
    /// `*`, which matches any text.
    Splat,
}

/// The path of a URL, prepared so that escapes and repeated slashes do not avoid a pattern.
#[derive(Clone, Debug)]
pub struct RulePath<'a> {
    raw: &'a str,
    /// The decoded path, always with a slash at its end. A slash inside of a name is NUL.
    decoded: Vec<u8>,
    has_slash: bool,
}

/// The placeholders of a pattern with their percent-encoded values for one path.
pub type Placeholders<'a> = Vec<(&'a str, String)>;

impl<'a> RulePath<'a> {
    /// Prepares a path as a client has sent it, without the query.
    pub fn new(raw: &'a str) -> Self {
        let mut decoded = Vec::with_capacity(raw.len() + 1);
        decoded.extend(decode(raw).map(|(_, byte)| byte));
        let has_slash = decoded.ends_with(b"/");
        decoded.extend((!has_slash).then_some(b'/'));
        Self { raw, decoded, has_slash }
    }

    /// Returns the decoded path with a slash at its end.
    pub(crate) fn with_slash(&self) -> &[u8] {
        &self.decoded
    }

    /// Returns the decoded path.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        if self.has_slash { &self.decoded } else { self.without_slash() }
    }

    fn without_slash(&self) -> &[u8] {
        self.decoded.strip_suffix(b"/").unwrap_or_default()
    }

    /// Returns a range of the decoded path as the client has written it.
    fn as_sent(&self, range: Range<usize>) -> String {
        let offset = |at: usize| decode(self.raw).nth(at).map_or(self.raw.len(), |(offset, _)| offset);
        let raw = self.raw.as_bytes().get(offset(range.start)..offset(range.end));
        String::from_utf8_lossy(raw.unwrap_or_default()).into_owned()
    }
}

impl PathPattern {
    /// Parses a pattern whose placeholders are whole segments, and which has a `*` only at its end.
    ///
    /// # Errors
    /// It is not a path, continues after a `*`, or repeats a placeholder.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.starts_with('/') && text.find('*').is_some_and(|at| at + 1 < text.len()) {
            return Err(format!("the path {text:?} continues after its *"));
        }
        Self::parse_for_zone(text)
    }

    /// Parses a pattern of a zone. Unlike in [`Self::parse`], the end of a name can follow the `*`, as in `/static/*.css`.
    ///
    /// # Errors
    /// It is not a path, has a slash or a `*` after a `*`, or repeats a placeholder.
    pub fn parse_for_zone(text: &str) -> Result<Self, String> {
        if !text.starts_with('/') {
            return Err(format!("the path {text:?} does not begin with a slash"));
        }
        if text.split_once('*').is_some_and(|(_, suffix)| suffix.contains(['/', '*'])) {
            return Err(format!(
                "the path {text:?} continues after its * with more than an extension like .css"
            ));
        }
        let name = |rest: &str, is_first| (is_first && !rest.contains('*')).then_some(rest.len());
        let pattern = Self { parts: split_parts(text, name), matches_parent: false };
        let mut names: Vec<_> = pattern.names().collect();
        names.sort_unstable();
        if names.windows(2).any(|pair| pair.first() == pair.last()) {
            return Err(format!("a placeholder occurs twice in {text:?}"));
        }
        Ok(pattern)
    }

    /// Parses a pattern of a site, which can have `*` and `:name` anywhere. With the `target` of a redirect, `:name` inside of
    /// a segment counts only if the target uses it, so that `/wiki/File:Cat` is a plain path.
    pub(crate) fn parse_for_site(text: &str, target: Option<&str>) -> Result<Self, String> {
        let name = |rest: &str, is_first: bool| {
            let short = placeholder_name(rest);
            let is_word = rest.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
            match target {
                Some(_) if is_first && is_word => Some(rest.len()),
                Some(target) if !is_first && !target.contains(&format!(":{short}")) => None,
                Some(_) | None => Some(short.len()),
            }
        };
        let pattern = Self { parts: split_parts(&format!("/{text}"), name), matches_parent: true };
        if pattern.names().count() > MAX_WILDCARDS {
            return Err(format!("the path has more than {MAX_WILDCARDS} wildcards"));
        }
        Ok(pattern)
    }

    /// Returns the names of the wildcards, in their order.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|part| match part {
            Part::Text(_) => None,
            Part::Placeholder(name) => Some(name.as_str()),
            Part::Splat => Some(SPLAT),
        })
    }

    pub(crate) fn has_splat(&self) -> bool {
        self.parts.contains(&Part::Splat)
    }

    /// Returns whether the pattern ends with text after a `*`, such as an extension.
    pub fn has_suffix(&self) -> bool {
        matches!(self.parts.as_slice(), [.., Part::Splat, Part::Text(_)])
    }

    /// Returns the decoded text with which [`RulePath::with_slash`] begins for all matching paths. Without wildcards, it is all.
    fn prefix(&self) -> Vec<u8> {
        match self.parts.as_slice() {
            [Part::Text(path)] => [path, &b"/"[..]].concat(),
            [Part::Text(start), ..] => start.clone(),
            _ => b"/".to_vec(),
        }
    }

    /// Returns the shortest and a long path that the pattern matches. Their wildcards are text that only wildcards match.
    pub(crate) fn examples(&self) -> [String; 2] {
        let encode = |name: &[u8]| encode_segment(&pop_units::name::to_text(name).replace('\0', "/"));
        let example = |splat: &str| {
            let parts = self.parts.iter().map(|part| match part {
                Part::Text(text) => {
                    text.split(|byte| *byte == b'/').map(encode).collect::<Vec<_>>().join("/")
                }
                Part::Placeholder(_) => ANY.to_owned(),
                Part::Splat => splat.to_owned(),
            });
            Some(parts.collect::<String>()).filter(|path| !path.is_empty()).unwrap_or_else(|| "/".to_owned())
        };
        [example(""), example(&[ANY; 9].join("/"))]
    }

    /// Returns whether the pattern matches all paths that `other` matches.
    pub fn covers(&self, other: &Self) -> bool {
        other.find_cover([self]).is_some()
    }

    /// Returns the index of the first of some patterns that matches all paths of this one.
    pub fn find_cover<'a>(&self, others: impl IntoIterator<Item = &'a Self>) -> Option<usize> {
        let examples = self.examples();
        let paths = examples.each_ref().map(|path| RulePath::new(path));
        others.into_iter().position(|other| paths.iter().all(|path| other.matches(path)))
    }

    /// Returns whether a path can match two patterns from [`Self::parse_for_zone`].
    pub fn overlaps(&self, other: &Self) -> bool {
        overlap::exists(&self.parts, &other.parts)
    }

    /// Returns whether the pattern matches a path.
    pub fn matches(&self, path: &RulePath<'_>) -> bool {
        self.find(path).is_some()
    }

    /// Returns the values of the placeholders as they are written in a path; `None` if it does not match.
    pub(crate) fn capture(&self, path: &RulePath<'_>) -> Option<Placeholders<'_>> {
        let values = self.find(path)?.into_iter().rev().map(|range| path.as_sent(range));
        Some(self.names().zip(values).collect())
    }

    /// Returns the ranges that the wildcards match, the last first.
    fn find(&self, path: &RulePath<'_>) -> Option<Vec<Range<usize>>> {
        let find = |text: &[u8]| match self.parts.as_slice() {
            [Part::Text(whole)] => (whole == text).then(Vec::new),
            [Part::Text(start), ..] if !text.starts_with(start) => None,
            parts => match_parts(parts, &mut vec![usize::MAX; parts.len()], text, 0),
        };
        if self.parts.last() != Some(&Part::Splat) {
            return find(path.without_slash());
        }
        find(path.as_bytes()).or_else(|| find(self.matches_parent.then(|| path.with_slash())?))
    }
}

/// Returns the name at the start of a text that follows a colon: a letter, and then letters, digits and `_`.
pub(crate) fn placeholder_name(text: &str) -> &str {
    let name = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').next();
    name.filter(|name| name.starts_with(|first: char| first.is_ascii_alphabetic())).unwrap_or_default()
}

/// Replaces the placeholders in a text; `None` if it gets too long. If names such as `:a` and `:ab` fit, the longest applies.
pub(crate) fn expand(template: &str, placeholders: &[(&str, String)]) -> Option<String> {
    let mut pieces = template.split(':');
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let named = placeholders.iter().filter_map(|(name, value)| Some((piece.strip_prefix(name)?, value)));
        match named.min_by_key(|(rest, _)| rest.len()) {
            // A value can have the slashes that the template has around it.
            Some((rest, value)) => {
                for part in [value.as_str(), rest] {
                    text.push_str(if text.ends_with('/') { part.trim_start_matches('/') } else { part });
                }
            }
            None => text.extend([":", piece]),
        }
        if text.len() > MAX_EXPANDED.max(template.len()) {
            return None;
        }
    }
    Some(text)
}

/// Like [`expand`] for a URL. In the values of its query, `&` and `+` are escaped, because they have no meaning in a path.
pub(crate) fn expand_url(template: &str, placeholders: &[(&str, String)]) -> Option<String> {
    let (url, fragment) = template.split_at(template.find('#').unwrap_or(template.len()));
    // The router of an application can have a query in the fragment.
    let text = [expand_with_query(url, placeholders)?, expand_with_query(fragment, placeholders)?].concat();
    (text.len() <= MAX_EXPANDED.max(template.len())).then_some(text)
}

fn expand_with_query(template: &str, placeholders: &[(&str, String)]) -> Option<String> {
    let Some((_, values)) = template.split_once('?').and_then(|(_, query)| query.split_once('=')) else {
        return expand(template, placeholders);
    };
    let escape = |value: &str| value.replace('&', "%26").replace('+', "%2B");
    let escaped: Vec<_> = placeholders.iter().map(|(name, value)| (*name, escape(value))).collect();
    Some([expand(template.strip_suffix(values)?, placeholders)?, expand(values, &escaped)?].concat())
}

/// Returns the decoded bytes of a path with their offsets, without repeated slashes. `%2F` becomes NUL.
fn decode(raw: &str) -> impl Iterator<Item = (usize, u8)> {
    let (raw, mut next) = (raw.as_bytes(), 0);
    std::iter::from_fn(move || {
        let (at, byte, mut escaped) = (next, *raw.get(next)?, [0]);
        next += 1;
        if byte == b'%'
            && hex::decode_to_slice(raw.get(next..next + 2).unwrap_or_default(), &mut escaped).is_ok()
        {
            next += 2;
            return Some((at, if escaped == *b"/" { 0 } else { escaped[0] }));
        }
        while byte == b'/' && raw.get(next) == Some(&b'/') {
            next += 1;
        }
        Some((at, byte))
    })
}

/// Splits a pattern into its parts. `name` returns the length of the name in the rest of a segment after a colon, and learns
/// whether that colon begins the segment.
fn split_parts(text: &str, name: impl Fn(&str, bool) -> Option<usize>) -> Vec<Part> {
    let (mut parts, mut plain) = (Vec::new(), String::new());
    let flush = |plain: &mut String| {
        let text: Vec<u8> = decode(&std::mem::take(plain)).map(|(_, byte)| byte).collect();
        (!text.is_empty()).then_some(Part::Text(text))
    };
    for segment in text.split('/').filter(|segment| !segment.is_empty()) {
        plain.push('/');
        let mut letters = segment.chars();
        while let Some(letter) = letters.next() {
            let rest = letters.as_str();
            let length = (letter == ':').then(|| name(rest, rest.len() + 1 == segment.len())).flatten();
            let wildcard = match length.filter(|length| *length > 0).and_then(|at| rest.split_at_checked(at))
            {
                Some((name, after)) => {
                    letters = after.chars();
                    Part::Placeholder(name.to_owned())
                }
                None if letter == '*' => Part::Splat,
                None => {
                    plain.push(letter);
                    continue;
                }
            };
            parts.extend(flush(&mut plain).into_iter().chain([wildcard]));
        }
    }
    parts.extend(flush(&mut plain));
    parts
}

/// Matches the text from `at` on, and returns the ranges of the wildcards, the last first. Each takes as much as it can.
///
/// `tried` has the lowest end that each part has tried. All higher ones have failed, so the time is linear in the text.
fn match_parts(parts: &[Part], tried: &mut [usize], text: &[u8], at: usize) -> Option<Vec<Range<usize>>> {
    let (Some((part, later)), Some((lowest, tried))) = (parts.split_first(), tried.split_first_mut()) else {
        return (at == text.len()).then(Vec::new);
    };
    let (rest, limit) = (text.get(at..)?, (*lowest).min(text.len() + 1));
    let ends = match part {
        Part::Text(plain) if rest.starts_with(plain) => {
            return match_parts(later, tried, text, at + plain.len());
        }
        Part::Text(_) => return None,
        Part::Placeholder(_) => {
            let length = rest.iter().take(limit.saturating_sub(at)).take_while(|byte| **byte != b'/').count();
            at + 1..limit.min(at + length + 1)
        }
        Part::Splat => {
            // `/a/*/b` matches `/a/b`.
            let is_segment = text.get(..at)?.ends_with(b"/")
                && matches!(later.first(), Some(Part::Text(next)) if next.starts_with(b"/"));
            at - usize::from(is_segment)..limit
        }
    };
    ends.rev().find_map(|end| {
        *lowest = end;
        let mut ranges = match_parts(later, tried, text, end)?;
        ranges.push(at..end.max(at));
        Some(ranges)
    })
}

#[cfg(test)]
mod tests;
