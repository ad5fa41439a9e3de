//! The warnings about the entries that a deploy leaves out.

use std::collections::BTreeMap;

use pop_content::site::is_secret_name;
use pop_units::name::to_display;

use crate::summary::MAX_NAMED;
use crate::walk::filter::{Omission, THUMBNAILS, name_of};

/// The memory for a path in a set, without its text.
pub(crate) const PATH_MEMORY: usize = 64;
/// The hidden files that are only for tools, and that nobody misses.
const UNNAMED: [&str; 19] = [
    ".DS_Store",
    ".assetsignore",
    ".buildinfo",
    ".buildinfo.bak",
    ".cfignore",
    ".doctrees",
    ".gitattributes",
    ".gitignore",
    ".gitkeep",
    ".keep",
    ".lock",
    ".netlifyignore",
    ".nojekyll",
    ".nowignore",
    ".popignore",
    ".surgeignore",
    ".vercelignore",
    ".vite",
    THUMBNAILS,
];

/// The entries that are left out with a warning. The hidden ones are counted apart, so that they displace no other.
#[derive(Debug, Default)]
pub(crate) struct LeftOut {
    hidden: FirstPaths,
    others: FirstPaths,
}

/// The first paths in the order of their names, each with what the entry is, and the number of the rest.
#[derive(Debug, Default)]
pub(crate) struct FirstPaths {
    pub(crate) first: BTreeMap<String, String>,
    pub(crate) more: u64,
}

impl FirstPaths {
    pub(crate) fn add(&mut self, path: &str, what: String) {
        self.first.insert(to_display(path.trim_end_matches('/')).into_owned(), what);
        if self.first.len() > MAX_NAMED {
            self.first.pop_last();
            self.more += 1;
        }
    }

    fn into_warnings(self, kind: &str) -> impl Iterator<Item = String> {
        let rest = (self.more > 0).then(|| format!("left out {} more {kind}", self.more));
        self.first.into_iter().map(|(path, what)| format!("left out {path}, which is {what}")).chain(rest)
    }
}

impl LeftOut {
    pub(crate) fn add(&mut self, path: &str, omission: Omission) {
        let what = match omission {
            Omission::Ignored => return,
            Omission::Hidden => return self.add_hidden(path),
            Omission::Secret(kind) => kind,
            Omission::Closed => "closed to other users; `chmod -R o+rX` on it publishes it",
            Omission::Special => "not a regular file",
            Omission::Unreadable => "not readable",
            Omission::Changing => "being written",
        };
        self.others.add(path, what.to_owned());
    }

    pub(crate) fn into_warnings(self) -> Vec<String> {
        self.others.into_warnings("entries").chain(self.hidden.into_warnings("hidden entries")).collect()
    }

    fn add_hidden(&mut self, path: &str) {
        let name = to_display(name_of(path));
        // macOS adds `._NAME` to archives.
        if UNNAMED.contains(&&*name) || name.starts_with("._") {
            return;
        }
        let include =
            if is_secret_name(&name) { String::new() } else { format!(", and `!{name}` publishes it") };
        self.hidden.add(path, format!("hidden; in .popignore, `{name}` ends this warning{include}"));
    }
}
