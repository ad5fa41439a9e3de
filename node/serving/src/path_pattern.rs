//! Patterns for paths, as in `_redirects` files and in the rules of zones.

use std::collections::HashSet;

use percent_encoding::percent_decode_str;

use crate::url_path::encode_segment;

/// The name of the placeholder for the segments that `*` matches.
const SPLAT: &str = "splat";

/// A pattern such as `/about`, `/news/*` or `/users/:name`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathPattern(Vec<SegmentPattern>);

/// A segment of a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
enum SegmentPattern {
    /// One segment with this name.
    Name(String),
    /// Any single segment, captured as a placeholder: `:name`.
    Any(String),
    /// A segment with this prefix and everything after it: `prefix*`.
    Prefix(String),
    /// All remaining segments: `*`.
    Rest,
}

/// The placeholders of a pattern with their percent-encoded values for one path.
pub type Placeholders<'a> = Vec<(&'a str, String)>;

impl PathPattern {
    /// Parses a pattern.
    ///
    /// # Errors
    /// It is not a path, continues after a `*`, or repeats a placeholder.
    pub fn parse(text: &str) -> Result<Self, String> {
        parse_from(text).map(Self)
    }

    /// Returns whether the last segment is a name with a `*` at its end.
    pub(crate) fn has_prefix(&self) -> bool {
        matches!(self.0.last(), Some(SegmentPattern::Prefix(_)))
    }

    /// Returns whether the pattern matches all paths that `other` matches.
    pub fn covers(&self, other: &Self) -> bool {
        use SegmentPattern::{Any, Name, Prefix, Rest};
        let mut others = other.0.iter();
        for own in &self.0 {
            match (own, others.next()) {
                (Rest, Some(_)) => return true,
                (Prefix(own), Some(Name(name) | Prefix(name))) => return name.starts_with(own),
                (Any(_), Some(Any(_) | Name(_))) => {}
                (Name(own), Some(Name(name))) if own == name => {}
                _ => return false,
            }
        }
        others.next().is_none()
    }

    /// Returns whether a path can match both patterns.
    pub fn overlaps(&self, other: &Self) -> bool {
        use SegmentPattern::{Any, Name, Prefix, Rest};

        for pair in self.0.iter().zip(&other.0) {
            match pair {
                (Rest, _) | (_, Rest) | (Prefix(_), Any(_)) | (Any(_), Prefix(_)) => return true,
                (Prefix(own), Prefix(start)) => return own.starts_with(start) || start.starts_with(own),
                (Prefix(start), Name(name)) | (Name(name), Prefix(start)) => return name.starts_with(start),
                (Name(own), Name(name)) if own != name => return false,
                (Name(_) | Any(_), Name(_) | Any(_)) => {}
            }
        }
        self.0.len() == other.0.len()
    }

    /// Returns the values of the placeholders for the decoded segments of a path; `None` if it does not match.
    pub fn match_path(&self, segments: &[String], slash: bool) -> Option<Placeholders<'_>> {
        let mut placeholders = Vec::new();
        let mut left = segments.iter();
        for part in &self.0 {
            match part {
                SegmentPattern::Name(name) if left.next() == Some(name) => {}
                SegmentPattern::Name(_) => return None,
                SegmentPattern::Any(name) => placeholders.push((name.as_str(), encode_segment(left.next()?))),
                SegmentPattern::Prefix(start) => {
                    let is_match = left.next().is_some_and(|name| name.starts_with(start));
                    return is_match.then_some(placeholders);
                }
                SegmentPattern::Rest => {
                    let rest: Vec<String> = left.by_ref().map(|name| encode_segment(name)).collect();
                    if rest.is_empty() && !slash {
                        return None;
                    }
                    placeholders.push((SPLAT, rest.join("/")));
                }
            }
        }
        left.next().is_none().then_some(placeholders)
    }
}

/// Parses the path pattern of a `_redirects` rule.
fn parse_from(text: &str) -> Result<Vec<SegmentPattern>, String> {
    let path =
        text.strip_prefix('/').ok_or_else(|| format!("the path {text:?} does not begin with a slash"))?;
    if text.find('*').is_some_and(|at| at + 1 < text.len()) {
        return Err(format!("the path {text:?} continues after its *"));
    }
    let mut parts = Vec::new();
    let mut names = HashSet::new();
    for piece in path.split('/').filter(|piece| !piece.is_empty()) {
        let part = match (piece, piece.strip_prefix(':'), piece.strip_suffix('*')) {
            ("*", ..) => SegmentPattern::Rest,
            (_, Some(name), None) if !name.is_empty() => SegmentPattern::Any(name.to_owned()),
            (_, _, Some(start)) => SegmentPattern::Prefix(percent_decode(start)),
            (piece, ..) => SegmentPattern::Name(percent_decode(piece)),
        };
        let name = match &part {
            SegmentPattern::Any(name) => Some(name.as_str()),
            SegmentPattern::Rest => Some(SPLAT),
            SegmentPattern::Name(_) | SegmentPattern::Prefix(_) => None,
        };
        if name.is_some_and(|name| !names.insert(name.to_owned())) {
            return Err(format!("a placeholder occurs twice in {text:?}"));
        }
        parts.push(part);
    }
    Ok(parts)
}

/// Decodes percent-encoded text.
fn percent_decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}
