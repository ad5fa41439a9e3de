//! Finds a line of an ignore file that matches nothing, but would match a published entry in another letter case or Unicode form,
//! or has its name among other text.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ignore::gitignore::{Gitignore, GitignoreBuilder, Glob};
use unicode_normalization::UnicodeNormalization;

use super::{ImportError, PatternError, add_pattern, convert_pattern_error, invalid_line_error};

/// What a walk has seen below one ignore file.
#[derive(Debug)]
pub(super) struct NearMisses {
    file: PathBuf,
    /// The patterns that exclude and have not matched yet, by the numbers of their lines.
    unused: BTreeMap<usize, String>,
    /// The loose forms of all patterns that exclude.
    loose: Gitignore,
    /// The published entries that `loose` matches, and whether each is a directory.
    suspects: Vec<(PathBuf, bool)>,
}

impl NearMisses {
    /// Begins with the text of the ignore file at `file`.
    pub(super) fn new(file: &Path, text: &str) -> Result<Self, ImportError> {
        let unused: BTreeMap<usize, String> = pop_os::text::lines(text)
            .filter(|line| is_exclusion(line.content()))
            .map(|line| (line.number(), line.content().to_owned()))
            .collect();
        let loose = compile(file, &unused, loose_forms)?;
        Ok(Self { file: file.to_owned(), unused, loose, suspects: Vec::new() })
    }

    /// Notes a pattern that has matched an entry.
    pub(super) fn note_match(&mut self, glob: &Glob) {
        self.unused.remove(&line_of(glob));
    }

    /// Notes an entry that is published. Its path is relative to the directory of the ignore file.
    pub(super) fn note_published(&mut self, path: &Path, is_directory: bool) {
        if !self.unused.is_empty()
            && self.loose.matched(fold(&path.to_string_lossy()), is_directory).is_ignore()
        {
            self.suspects.push((path.to_owned(), is_directory));
        }
    }

    /// Fails for a near miss, once the walk has left the directory.
    pub(super) fn finish(self, directory: &Path) -> Result<(), ImportError> {
        if self.suspects.is_empty() {
            return Ok(());
        }
        let loose = compile(&self.file, &self.unused, loose_forms)?;
        // A line also stays unused if a line with `!` overrides it.
        let exact = compile(&self.file, &self.unused, |pattern| vec![pattern.to_owned()])?;
        let misses = self.suspects.iter().filter_map(|(path, is_directory)| {
            let line = line_of(loose.matched(fold(&path.to_string_lossy()), *is_directory).inner()?);
            exact.matched(path, *is_directory).is_none().then_some((line, path))
        });
        let Some((line, path)) = misses.min() else { return Ok(()) };
        let reason = format!(
            "it matches nothing, so {:?} would be published; write one pattern in each line, with the letter case and the \
             Unicode form of the name, or remove the line",
            directory.join(path).to_string_lossy()
        );
        let pattern = self.unused.get(&line).cloned().unwrap_or_default();
        Err(invalid_line_error(&self.file, line, PatternError { pattern, reason }))
    }
}

/// Compiles the `forms` of each pattern in the ignore file at `file`.
fn compile(
    file: &Path,
    patterns: &BTreeMap<usize, String>,
    forms: fn(&str) -> Vec<String>,
) -> Result<Gitignore, ImportError> {
    let mut builder = GitignoreBuilder::new(".");
    for (line, pattern) in patterns {
        for form in forms(pattern) {
            // A form that is no valid pattern is not what the author has meant.
            drop(add_pattern(&mut builder, *line, &form, &form));
        }
    }
    builder.build().map_err(|error| invalid_line_error(file, 0, convert_pattern_error("", error)))
}

/// Returns a folded pattern, and all that may be a name in it: the parts between the signs of a list or a quotation, and their words.
fn loose_forms(pattern: &str) -> Vec<String> {
    let whole = fold(pattern);
    let mut depth = 0_usize;
    let parts = whole.split(|letter: char| {
        match letter {
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0 && ",;=\"'`".contains(letter)
    });
    let parts = parts.map(|part| part.trim().trim_start_matches("- ").trim_start_matches("* "));
    // Capitals or an escaped space show one name of several words, such as `Temporary Items`.
    let is_name = |word: &&str| !pattern.contains("\\ ") && (word.contains(['.', '/']) || whole == pattern);
    let names = parts.flat_map(|part| std::iter::once(part).chain(part.split_whitespace().filter(is_name)));
    let names = names.map(without_brackets);
    // A wildcard alone would match every entry.
    let names = names.filter(|name| name.contains(char::is_alphanumeric) && is_exclusion(name));
    let mut forms: Vec<String> = names.chain([whole.as_str()]).map(str::to_owned).collect();
    forms.sort();
    forms.dedup();
    forms
}

/// Removes the brackets of a list. Those within a name are character classes, as in `[Mm]ain.[ch]`.
fn without_brackets(name: &str) -> &str {
    let inner = name.trim_matches(['[', ']']);
    if inner.contains(['[', ']']) { name } else { inner }
}

fn is_exclusion(pattern: &str) -> bool {
    !pattern.is_empty() && !pattern.starts_with(['#', '!'])
}

/// Returns a text in lower case and NFC.
fn fold(text: &str) -> String {
    text.chars().flat_map(char::to_lowercase).nfc().collect()
}

/// Returns the number of the line that [`add_pattern`] has stored as the origin of a pattern.
fn line_of(glob: &Glob) -> usize {
    glob.from().and_then(Path::to_str).and_then(|number| number.parse().ok()).unwrap_or_default()
}
