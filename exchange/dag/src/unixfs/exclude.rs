//! Excludes files from an import, with gitignore-style patterns from the caller and from `.popignore` files.

mod near_misses;

use std::fmt;
use std::path::{Path, PathBuf};

use ignore::Match;
use ignore::gitignore::{Gitignore, GitignoreBuilder, Glob};
use pop_os::text::{Limited, Line};

use self::near_misses::NearMisses;
use super::ImportError;
use super::open::{open_regular, read_error};

/// The name of ignore files, whose patterns apply to everything below their directory.
pub const IGNORE_FILE: &str = ".popignore";

/// The maximum size of an ignore file.
const MAX_FILE: u64 = 1 << 20;
/// The maximum number of patterns in an ignore file and those above it.
const MAX_PATTERNS: usize = 10_000;
/// Their maximum total length. Each byte takes about a hundred while it is compiled.
const MAX_PATTERN_BYTES: usize = 256 << 10;
/// How many of them may have wildcards. Each becomes a regular expression of about 10 KiB.
const MAX_WILDCARDS: usize = 1_000;
/// The maximum total length of the patterns with wildcards.
const MAX_WILDCARD_BYTES: usize = 32 << 10;

/// An error from parsing an exclude pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid pattern {pattern:?}: {reason}")]
pub struct PatternError {
    /// The pattern.
    pub pattern: String,
    /// The reason the pattern is invalid.
    pub reason: String,
}

/// Gitignore-style patterns for the files and directories that an import skips, relative to the root of its tree.
#[derive(Clone)]
pub struct ExcludePatterns {
    patterns: Gitignore,
}

impl ExcludePatterns {
    /// Parses one pattern from each string. Later patterns override earlier ones, and a leading `!` re-includes
    /// entries.
    ///
    /// # Errors
    /// A pattern is invalid.
    pub fn new<'a>(patterns: impl IntoIterator<Item = &'a str>) -> Result<Self, PatternError> {
        let mut builder = GitignoreBuilder::new("");
        for pattern in patterns {
            add_pattern(&mut builder, 0, pattern, pop_os::text::trim(pattern))?;
        }
        let patterns = builder.build().map_err(|error| convert_pattern_error("", error))?;
        Ok(Self { patterns })
    }
}

impl Default for ExcludePatterns {
    fn default() -> Self {
        Self { patterns: Gitignore::empty() }
    }
}

impl fmt::Debug for ExcludePatterns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Patterns").field("len", &self.patterns.len()).finish()
    }
}

/// What the patterns say about an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatternMatch<'a> {
    /// No pattern matches.
    None,
    /// The entry is left out, with everything below it.
    Excluded,
    /// A pattern with `!` includes the entry. The value is the last name of that pattern.
    Included(&'a str),
}

impl<'a> PatternMatch<'a> {
    /// Returns the result of the first pattern that matches.
    fn first(mut matches: impl Iterator<Item = Match<&'a Glob>>) -> Self {
        match matches.find(|found| !found.is_none()) {
            None | Some(Match::None) => Self::None,
            Some(Match::Ignore(_)) => Self::Excluded,
            Some(Match::Whitelist(glob)) => {
                Self::Included(glob.actual().rsplit('/').next().unwrap_or_default())
            }
        }
    }
}

/// The `.popignore` files above the current entry of a depth-first walk. Those of directories that the walk has left are dropped.
#[derive(Debug, Default)]
pub struct IgnoreFiles {
    /// The nearest file comes last.
    files: Vec<IgnoreFile>,
    seeks_near_misses: bool,
    /// The first near miss in a file that was dropped.
    near_miss: Option<ImportError>,
}

/// The patterns of one `.popignore` file.
#[derive(Debug)]
struct IgnoreFile {
    directory: PathBuf,
    patterns: Gitignore,
    /// The sum for this file and those above it.
    count: PatternCount,
    near_misses: Option<NearMisses>,
}

/// The size of a set of patterns, which determines its memory.
#[derive(Clone, Copy, Debug, Default)]
struct PatternCount {
    all: usize,
    bytes: usize,
    wildcards: usize,
    wildcard_bytes: usize,
}

impl PatternCount {
    /// Counts the pattern of a line. Fails above a limit.
    fn add(&mut self, line: Line<'_>) -> Result<(), String> {
        if line.content().is_empty() || line.content().starts_with('#') {
            return Ok(());
        }
        self.all += 1;
        self.bytes += line.text().len();
        if line.text().contains(['*', '?', '[', '{']) {
            self.wildcards += 1;
            self.wildcard_bytes += line.text().len();
        }
        if self.all > MAX_PATTERNS {
            Err(format!("{MAX_PATTERNS} patterns"))
        } else if self.bytes > MAX_PATTERN_BYTES {
            Err(format!("{} KiB of patterns", MAX_PATTERN_BYTES >> 10))
        } else if self.wildcards > MAX_WILDCARDS {
            Err(format!("{MAX_WILDCARDS} patterns with wildcards"))
        } else if self.wildcard_bytes > MAX_WILDCARD_BYTES {
            Err(format!("{} KiB of patterns with wildcards", MAX_WILDCARD_BYTES >> 10))
        } else {
            Ok(())
        }
    }
}

impl IgnoreFiles {
    /// Returns an empty set for a walk that calls [`Self::note_published`] and [`Self::finish`].
    #[must_use]
    pub fn seeking_near_misses() -> Self {
        Self { seeks_near_misses: true, ..Self::default() }
    }

    /// Notes that the entry which was checked last is published.
    pub fn note_published(&mut self, path: &Path, is_directory: bool) {
        for file in &mut self.files {
            if let Some(near_misses) = &mut file.near_misses
                && let Ok(below) = path.strip_prefix(&file.directory)
            {
                near_misses.note_published(below, is_directory);
            }
        }
    }

    /// Ends the walk.
    ///
    /// # Errors
    /// A line has matched nothing, but would match a published entry in another letter case or Unicode form, or as a list.
    pub fn finish(mut self) -> Result<(), ImportError> {
        while let Some(file) = self.files.pop() {
            self.close(file);
        }
        self.near_miss.map_or(Ok(()), Err)
    }

    /// Reads the ignore file at `path`, whose patterns apply to the entries below `directory`. Does not follow a symlink. Blocks the
    /// thread.
    ///
    /// # Errors
    /// The file cannot be read, or [`Self::add`] fails.
    pub fn read(&mut self, directory: &Path, path: &Path) -> Result<(), ImportError> {
        let Some(file) = open_regular(path)? else { return Ok(()) };
        let text = pop_os::text::read_text(Limited::new(file, MAX_FILE));
        self.parse(directory, path, &text.map_err(|error| read_error(path, error))?)
    }

    /// Like [`Self::read`], with the text of the file. `path` only names it in errors.
    ///
    /// # Errors
    /// The text is too large, a pattern is invalid, or this file and those above it have too many patterns.
    pub fn add(&mut self, directory: &Path, path: &Path, text: &str) -> Result<(), ImportError> {
        Limited::new(text.as_bytes(), MAX_FILE).into_bytes().map_err(|error| read_error(path, error))?;
        self.parse(directory, path, text)
    }

    /// Returns what the nearest file with a matching pattern says about the next entry of the walk.
    pub fn check(&mut self, path: &Path, is_directory: bool) -> PatternMatch<'_> {
        PatternMatch::first(self.matches(path, is_directory))
    }

    /// Returns the match of each file above an entry, the nearest first.
    fn matches(&mut self, path: &Path, is_directory: bool) -> impl Iterator<Item = Match<&Glob>> {
        self.keep_above(path);
        self.files.iter_mut().rev().map(move |file| {
            let found =
                file.patterns.matched(path.strip_prefix(&file.directory).unwrap_or(path), is_directory);
            if let Some(near_misses) = &mut file.near_misses
                && let Some(glob) = found.inner()
            {
                near_misses.note_match(glob);
            }
            found
        })
    }

    /// Drops the files that do not apply to a path.
    fn keep_above(&mut self, path: &Path) {
        while let Some(file) = self.files.pop_if(|file| !path.starts_with(&file.directory)) {
            self.close(file);
        }
    }

    /// Drops a file, and keeps its near miss if that is the first.
    fn close(&mut self, file: IgnoreFile) {
        if self.near_miss.is_none()
            && let Some(near_misses) = file.near_misses
        {
            self.near_miss = near_misses.finish(&file.directory).err();
        }
    }

    fn parse(&mut self, directory: &Path, path: &Path, text: &str) -> Result<(), ImportError> {
        self.keep_above(directory);
        let mut count = self.files.last().map(|above| above.count).unwrap_or_default();
        let mut builder = GitignoreBuilder::new(".");
        for line in pop_os::text::lines(text) {
            count.add(line).map_err(|limit| ImportError::TooManyPatterns { path: path.to_owned(), limit })?;
            // Skipping an invalid pattern could publish files that it was meant to exclude.
            add_line(&mut builder, line).map_err(|error| invalid_line_error(path, line.number(), error))?;
        }
        let patterns =
            builder.build().map_err(|error| invalid_line_error(path, 0, convert_pattern_error("", error)))?;
        let near_misses = self.seeks_near_misses.then(|| NearMisses::new(path, text)).transpose()?;
        self.files.push(IgnoreFile { directory: directory.to_owned(), patterns, count, near_misses });
        Ok(())
    }
}

/// The exclude patterns that apply to the current entry of an import: those of the caller, and those of ignore files.
pub(super) struct ExcludeFilter<'a> {
    root: &'a Path,
    given: &'a ExcludePatterns,
    files: IgnoreFiles,
}

impl<'a> ExcludeFilter<'a> {
    /// Returns a filter for the tree at `root`, with the patterns of the caller.
    pub(super) fn new(root: &'a Path, given: &'a ExcludePatterns) -> Self {
        Self { root, given, files: IgnoreFiles::default() }
    }

    /// Reads the ignore file of the directory whose entries come next.
    pub(super) fn read_ignore_file(&mut self, directory: &Path) -> Result<(), ImportError> {
        self.files.read(directory, &directory.join(IGNORE_FILE))
    }

    /// Returns what the patterns say about the next entry. They match the root by its name.
    ///
    /// The patterns of the caller take precedence, followed by those of the nearest directory.
    pub(super) fn check(&mut self, path: &Path, is_directory: bool) -> PatternMatch<'_> {
        let below = path.strip_prefix(self.root).ok().filter(|below| !below.as_os_str().is_empty());
        let given = below.or(path.file_name().map(Path::new));
        let given = given.map(|path| self.given.patterns.matched(path, is_directory));
        PatternMatch::first(given.into_iter().chain(self.files.matches(path, is_directory)))
    }
}

/// Adds the pattern in a line of an ignore file, which may end with a comment.
fn add_line(builder: &mut GitignoreBuilder, line: Line<'_>) -> Result<(), PatternError> {
    if line.has_ambiguous_comment() {
        let reason = r"the # can begin a comment or be part of a name; write a space after it for a comment, or \# for a name";
        return Err(PatternError { pattern: line.text().to_owned(), reason: reason.to_owned() });
    }
    add_pattern(builder, line.number(), line.text(), line.content())
}

/// Adds a pattern as git reads it (`literal`), and as its author has meant it. In git, a pattern matches nothing if it has
/// a comment, stray spaces or quotes, begins with `./`, or separates names with backslashes. `content` is the pattern
/// without the comment and the spaces, and `line` the number of its line.
fn add_pattern(
    builder: &mut GitignoreBuilder,
    line: usize,
    literal: &str,
    content: &str,
) -> Result<(), PatternError> {
    let (sign, path) = content.strip_prefix('!').map_or(("", content), |path| ("!", path));
    let unquoted = ['"', '\''].into_iter().find_map(|quote| path.strip_prefix(quote)?.strip_suffix(quote));
    let path = with_slashes(unquoted.unwrap_or(path));
    let path = path.strip_prefix('.').filter(|rest| rest.starts_with('/')).unwrap_or(&path);
    let mut before_stars = path.match_indices(r"\*").map(|(at, _)| &path[..at]);
    let reason = if content.is_empty() || content.starts_with('#') {
        None
    } else if path.split('/').any(|name| name == "..") {
        Some("a pattern applies only below its directory, so .. matches nothing")
    } else if before_stars.any(|before| before.ends_with(char::is_alphanumeric)) {
        Some(r"\* can be a star or all files of a directory; write [*] for a star, or /* for the files")
    } else {
        None
    };
    if let Some(reason) = reason {
        return Err(PatternError { pattern: literal.to_owned(), reason: reason.to_owned() });
    }
    let meant = format!("{sign}{path}");
    // A backslash at the end escapes a space that belongs to the pattern.
    let is_different = meant != literal && !meant.ends_with('\\');
    let origin = || Some(PathBuf::from(line.to_string()));
    let is_literal_valid = builder.add_line(origin(), literal).map(drop);
    let result = if is_different { builder.add_line(origin(), &meant).map(drop) } else { is_literal_valid };
    // Git takes braces as parts of a name, but the author can also have meant alternatives.
    let in_git = escape_braces(if is_different { &meant } else { literal });
    if in_git.is_some_and(|pattern| builder.add_line(origin(), &pattern).is_ok()) {
        return Ok(());
    }
    result.map_err(|error| convert_pattern_error(literal, error))
}

/// Returns a pattern in which its braces stand for themselves, or `None` if they do already.
fn escape_braces(pattern: &str) -> Option<String> {
    let mut escaped = String::new();
    let mut is_escaped = false;
    let mut is_in_class = false;
    for letter in pattern.chars() {
        if !is_escaped {
            is_in_class = letter == '[' || (is_in_class && letter != ']');
            escaped.extend((!is_in_class && "{}".contains(letter)).then_some('\\'));
        }
        is_escaped = !is_escaped && letter == '\\';
        escaped.push(letter);
    }
    (escaped != pattern).then_some(escaped)
}

/// Replaces the backslashes that separate names by slashes. They precede a character that needs no escape.
fn with_slashes(pattern: &str) -> String {
    let mut pieces = pattern.split('\\');
    let mut path = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let is_name = piece.starts_with(|first: char| first.is_alphanumeric() || "._".contains(first));
        let is_separator = is_name && !path.ends_with(['*', '\\']) && !path.is_empty();
        path.extend([if is_separator { "/" } else { "\\" }, piece]);
    }
    path
}

/// Returns the error for an invalid line of an ignore file.
fn invalid_line_error(path: &Path, line: usize, source: PatternError) -> ImportError {
    ImportError::Pattern { path: PathBuf::from(path), line, source }
}

/// Converts an error from the pattern parser.
fn convert_pattern_error(pattern: &str, error: ignore::Error) -> PatternError {
    let reason = match error {
        ignore::Error::Glob { err, .. } => err,
        other => other.to_string(),
    };
    PatternError { pattern: pattern.to_owned(), reason }
}

#[cfg(test)]
mod tests;
