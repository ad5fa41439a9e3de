//! The output of JupyterLite, which has a `package.json` for each of its applications and extensions.

use std::collections::BTreeSet;

use crate::files::file_tree::{folders, split};
use crate::private_files::copies::originals;

/// The file that describes an application or an extension.
const MANIFEST: &str = "package.json";
/// The file at the top of the output. The sources of a site lack it.
const SCHEMA: &str = "jupyterlite.schema.v0.json";
/// The settings at the top of the output, and of each application in it.
const SETTINGS: &str = "jupyter-lite.json";

/// The folders of a deploy that JupyterLite has written.
#[derive(Default)]
pub(crate) struct JupyterLite<'a> {
    outputs: BTreeSet<&'a str>,
    applications: BTreeSet<&'a str>,
}

impl<'a> JupyterLite<'a> {
    pub(crate) fn find(paths: impl Iterator<Item = &'a str> + Clone) -> Self {
        let with = |wanted| paths.clone().map(split).filter(move |(_, name)| *name == wanted);
        Self {
            outputs: with(SCHEMA).map(|(folder, _)| folder).collect(),
            applications: with(SETTINGS).map(|(folder, _)| folder).collect(),
        }
    }

    /// Returns whether a file is one of its own `package.json` files or a copy of one, which mark no project.
    pub(crate) fn is_manifest(&self, path: &str) -> bool {
        let (folder, name) = split(path);
        let is_extension =
            |top: &str| path.strip_prefix(top).is_some_and(|rest| rest.starts_with("extensions/"));
        let mut outputs = folders(path).filter(|top| self.outputs.contains(top));
        let is_manifest = name == MANIFEST || originals(name).any(|original| original == MANIFEST);
        is_manifest && outputs.any(|top| self.applications.contains(folder) || is_extension(top))
    }
}
