//! The files of a stored version that are not served: removed ones, and those that a deploy would not publish.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use pop_api_error::Result;
use pop_content::is_sensitive;
use pop_content::site::is_secret_name;
use pop_dag::{BlockSource, Cid};
use pop_rpc::PrivateReason;
use pop_server::HiddenPaths;
use pop_web_rules::{RedirectRule, SiteRedirects};
use serde::{Deserialize, Serialize};

use crate::files::file_tree::{FileTree, folders, is_within, split};
use crate::files::symlinks;
use crate::private_files::copies::originals;
use crate::private_files::{protections, publish_list, table};
use crate::summary::summarize;

/// What the gateway does not serve of a version.
#[derive(Debug)]
pub(crate) struct WithheldPaths {
    /// The removed files with their derived files, and the removed directories.
    pub(crate) removed: BTreeSet<String>,
    pub(crate) unfiltered: Option<Arc<HiddenFiles>>,
}

/// What a deploy would not publish of a version.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum HiddenFiles {
    /// The result of the search.
    Found {
        /// The files with private keys.
        keys: BTreeSet<String>,
        /// The other files, and the folders.
        others: BTreeSet<String>,
        /// The paths that would stop a deploy but are served, because pages can need them.
        #[serde(default)]
        doubtful: BTreeSet<String>,
        /// Descriptions of the rules with which other hosts protect pages.
        protections: Vec<String>,
        /// The lines of `_redirects` that the gateway skips.
        dropped: Vec<usize>,
    },
    /// All keys, databases and server code by their names, because the version is encrypted or this node lacks a part of it.
    ByName,
}

impl HiddenFiles {
    /// Applies the table of a deploy to the files of a public version. Blocks the thread.
    pub(crate) fn find(blocks: &dyn BlockSource, root: Cid) -> Result<Self> {
        let mut tree = FileTree::read(blocks, root)?;
        let links = symlinks::follow(&mut tree.listing)?;
        let mut keys = BTreeSet::new();
        let mut others = BTreeSet::new();
        let mut doubtful = BTreeSet::new();
        for (path, reason) in table::find_all(tree.below(""), &publish_list::read(&tree)?, &tree)? {
            match reason {
                PrivateReason::Key => keys.insert(path),
                _ if is_withheld(reason) => others.insert(path),
                _ => doubtful.insert(path),
            };
        }
        for path in tree.below("") {
            let is_secret = |part: &&str| is_secret_name(split(part.trim_end_matches('/')).1);
            others.extend(folders(path).chain([path]).find(is_secret).map(str::to_owned));
        }
        let is_hidden = |path: &str| keys.contains(path) || is_within(path, &others);
        let is_copy = |path: &&str| {
            let mut originals = originals(path).chain(links.originals.get(*path).cloned());
            !is_hidden(path) && originals.any(|original| is_hidden(&original))
        };
        let copies: Vec<_> = tree.below("").filter(is_copy).map(str::to_owned).collect();
        others.extend(copies);
        doubtful.retain(|path| !is_within(path, &others));
        let protections = protections::find(tree.below(""), &tree)?;
        let (_, remarks) = SiteRedirects::parse(
            &pop_os::text::migrate::decode_stored_rules(&tree.bytes(RedirectRule::FILE_NAME)?),
            "",
        );
        let dropped = remarks.iter().map(|remark| remark.line).collect();
        Ok(Self::Found { keys, others, doubtful, protections, dropped })
    }

    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Found { keys, others, .. } => keys.is_empty() && others.is_empty(),
            Self::ByName => false,
        }
    }

    /// Names the rules that do not apply, if there are any.
    pub(crate) fn describe_dropped(&self) -> Option<String> {
        let Self::Found { dropped, .. } = self else { return None };
        (!dropped.is_empty())
            .then(|| summarize(dropped.iter().map(|line| format!("line {line} of _redirects"))))
    }

    /// Names the served paths that would stop a deploy, if there are any.
    pub(crate) fn describe_doubtful(&self) -> Option<String> {
        let Self::Found { doubtful, .. } = self else { return None };
        (!doubtful.is_empty()).then(|| summarize(doubtful.iter().cloned()))
    }

    /// Names what the search has found, unless that is nothing.
    pub(crate) fn describe(&self) -> Option<String> {
        let Self::Found { keys, others, protections, .. } = self else { return None };
        let parts = [
            (!keys.is_empty()).then(|| format!("private keys in {}", summarize(keys.iter().cloned()))),
            (!others.is_empty())
                .then(|| format!("parts of a server in {}", summarize(others.iter().cloned()))),
            (!protections.is_empty())
                .then(|| format!("protections ({})", summarize(protections.iter().cloned()))),
        ];
        Some(parts.into_iter().flatten().collect::<Vec<_>>().join(", and ")).filter(|text| !text.is_empty())
    }
}

impl HiddenPaths for WithheldPaths {
    fn contains(&self, path: &str) -> bool {
        is_within(path, &self.removed) || self.unfiltered.as_ref().is_some_and(|found| found.contains(path))
    }
}

impl HiddenPaths for HiddenFiles {
    fn contains(&self, path: &str) -> bool {
        match self {
            Self::Found { keys, others, .. } => keys.contains(path) || is_within(path, others),
            Self::ByName => {
                let is_private = |name: &str| {
                    is_sensitive(Path::new(name)) || table::reason_of_name(name).is_some_and(is_withheld)
                };
                // Below the folders of generators, only bytes tell a key from a page, and these are unknown.
                let name = format!("any/{}", split(path).1);
                let mut ends =
                    name.split('.').skip(1).map(|end| end.trim_end_matches(['~', '#']).to_lowercase());
                let has_php_name =
                    ends.any(|end| matches!(end.trim_end_matches(char::is_numeric), "php" | "phtml" | "inc"));
                has_php_name
                    || is_private(path)
                    || is_private(&name)
                    || originals(&name).any(|original| is_private(&original))
            }
        }
    }
}

/// Returns whether a stored version withholds such files. Nobody can be asked, and the others can be what its pages load.
const fn is_withheld(reason: PrivateReason) -> bool {
    match reason {
        PrivateReason::Key | PrivateReason::Database | PrivateReason::Guard | PrivateReason::ServerCode => {
            true
        }
        PrivateReason::Archive
        | PrivateReason::Project
        | PrivateReason::Sources
        | PrivateReason::GitIgnored => false,
    }
}
