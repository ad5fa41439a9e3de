//! The rules that leave an entry out of a site without a question. Paths are relative, and that of a folder ends with a slash.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use pop_api_error::Result;
use pop_content::site::is_secret_name;
use pop_dag::unixfs::{IGNORE_FILE, IgnoreFiles, PatternMatch};
use pop_units::name;

use crate::files::file_tree::{is_directory, split};

/// The only hidden name that belongs to a website (RFC 8615).
const WELL_KNOWN: &str = ".well-known";
/// The file with previews of pictures, which Windows creates and hides.
pub(crate) const THUMBNAILS: &str = "Thumbs.db";
/// The beginnings of the names of files that can say that others are private.
const RULE_FILES: [&str; 10] = [
    "_headers",
    "_middleware.",
    "_publish",
    "_redirects",
    "_routes.json",
    "_worker.",
    "middleware.",
    "netlify.toml",
    "vercel.json",
    "wrangler.",
];

/// The reason why an entry is left out of a site, with everything below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Omission {
    /// A pattern in a `.popignore` file matches it.
    Ignored,
    /// Its name begins with a dot, or Windows hides it.
    Hidden,
    /// It is a secret or the repo of a node. The value says which.
    Secret(&'static str),
    /// Its mode closes it to other users.
    Closed,
    /// It is neither a file, a folder nor a symlink.
    Special,
    /// The node may not read it.
    Unreadable,
    /// It has changed during the first attempt to deploy a watched directory.
    Changing,
}

impl Omission {
    /// Returns whether a file that is left out for this reason can still mark a project.
    pub(crate) const fn keeps_mark(self) -> bool {
        match self {
            Self::Ignored | Self::Closed | Self::Unreadable | Self::Changing => true,
            Self::Hidden | Self::Secret(_) | Self::Special => false,
        }
    }
}

/// The filter for the entries of one depth-first walk.
pub(crate) struct Filter<'a> {
    ignore_files: IgnoreFiles,
    /// The paths in `_publish`.
    published: &'a BTreeSet<String>,
}

impl<'a> Filter<'a> {
    pub(crate) fn new(published: &'a BTreeSet<String>) -> Self {
        Self { ignore_files: IgnoreFiles::seeking_near_misses(), published }
    }

    /// Reads the patterns for the folder whose entries come next. Blocks the thread.
    pub(crate) fn read_patterns(&mut self, folder: &str, file: &Path) -> Result<()> {
        Ok(self.ignore_files.read(&to_path(folder), file)?)
    }

    /// Like [`Self::read_patterns`], with the text of the file.
    pub(crate) fn add_patterns(&mut self, folder: &str, text: &str) -> Result<()> {
        let folder = to_path(folder);
        Ok(self.ignore_files.add(&folder, &folder.join(IGNORE_FILE), text)?)
    }

    /// Returns why the name of the next entry leaves it out.
    ///
    /// A hidden entry needs a pattern that spells out its dot, so that `!*.html` or `!*/` publish no secret.
    pub(crate) fn check_name(&mut self, path: &str) -> Option<Omission> {
        let name = name_of(path);
        match self.ignore_files.check(&to_path(path), is_directory(path)) {
            PatternMatch::Excluded => Some(Omission::Ignored),
            PatternMatch::Included(pattern) if pattern.starts_with('.') && !is_secret_name(name) => None,
            PatternMatch::Included(_) | PatternMatch::None => ((name.starts_with('.') && name != WELL_KNOWN)
                || name == THUMBNAILS)
                .then_some(Omission::Hidden),
        }
    }

    /// Notes that nothing leaves out the entry whose name was checked last.
    pub(crate) fn keep(&mut self, path: &str) {
        self.ignore_files.note_published(&to_path(path), is_directory(path));
    }

    /// Ends the walk. Fails if a pattern that matches nothing was probably meant for an entry that is kept.
    pub(crate) fn finish(self) -> Result<()> {
        Ok(self.ignore_files.finish()?)
    }

    /// Returns whether an entry is left out if its mode closes it to other users.
    pub(crate) fn obeys_mode(&self, path: &str) -> bool {
        let is_listed = !is_directory(path) && self.published.contains(path);
        !(path == "index.html" || is_listed || may_have_rules(path))
    }
}

/// Returns whether a file can say that others are private, so that a deploy must fail rather than go on without it.
pub(crate) fn may_have_rules(path: &str) -> bool {
    let name = name_of(path);
    (name.starts_with('.') && name.ends_with("ignore"))
        || RULE_FILES.iter().any(|start| name.starts_with(start))
}

/// Returns the last name of the path of a file or a folder.
pub(crate) fn name_of(path: &str) -> &str {
    split(path.trim_end_matches('/')).1
}

/// Returns a path with the bytes that it has in a file system, and without a last slash.
pub(crate) fn to_path(path: &str) -> PathBuf {
    OsStr::from_bytes(&name::to_bytes(path.trim_end_matches('/'))).into()
}
