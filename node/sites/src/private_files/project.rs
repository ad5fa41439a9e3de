//! The parts of a project. No table knows which of them are private, so all need an answer that are not those of pages.

use std::collections::{BTreeMap, BTreeSet};

use pop_rpc::PrivateReason::{self, Project, ServerCode, Sources};

use crate::files::file_tree::{extension, folders, is_within, split};
use crate::private_files::matches::Matches;
use crate::private_files::site_types::is_page_type;

/// The entries of a project, beside pages, styles, pictures and fonts, that are meant for its site.
pub(crate) const SITE_ENTRIES: [&str; 5] =
    ["_headers", "_redirects", "_publish", "robots.txt", ".well-known/"];

/// The files that show a project, each with its kind: [`ServerCode`], [`Project`] or [`Sources`].
pub(crate) type Marks<'a> = BTreeMap<&'a str, PrivateReason>;

/// Returns the entries of the projects around the `marks` of a deploy, and around those that are `left_out`. An entry with a
/// source has the reason [`Sources`], which shows the user the cause.
pub(crate) fn parts<'a>(
    paths: impl Iterator<Item = &'a str> + Clone,
    marks: &Marks<'a>,
    left_out: &Marks<'_>,
    published: &BTreeSet<String>,
) -> Matches {
    let mut parts = Matches::new();
    if marks.is_empty() && left_out.is_empty() {
        return parts;
    }
    let first_pages = paths.clone().map(split).filter(|(_, name)| *name == "index.html");
    let sites: BTreeSet<&str> = first_pages.map(|(folder, _)| folder).collect();
    let mut projects = BTreeSet::from_iter(folders_of_projects(marks, &sites));
    projects.extend(folders_of_projects(left_out, &sites));
    let project_of = |path: &'a str| folders(path).find(|folder| projects.contains(folder));
    // The name of such a folder would invite the user to leave out what pages load.
    let is_loaded = |path: &&str| is_page_type(path) || extension(path) == "js";
    let mixed: BTreeSet<&str> = paths.clone().filter(is_loaded).filter_map(project_of).collect();
    for path in paths.filter(|path| !is_page_type(path) && !is_within(path, published)) {
        let Some(project) = project_of(path) else { continue };
        let entry = folders(path).find(|folder| folder.len() > project.len()).unwrap_or(path);
        if entry.strip_prefix(project).is_some_and(|name| SITE_ENTRIES.contains(&name)) {
            continue;
        }
        let part = if project.is_empty() || mixed.contains(project) { entry } else { project };
        let reason = parts.entry(part.to_owned()).or_insert(Project);
        if marks.get(path).is_some_and(|kind| *kind != Project) {
            *reason = Sources;
        }
    }
    parts
}

/// Returns the folders below the top that have a name like `package.json` among their `marks`, and a file without an answer. Their
/// pages and pictures are templates and uploads.
pub(crate) fn nested<'a>(
    paths: impl Iterator<Item = &'a str>,
    marks: [&Marks<'_>; 2],
    published: &BTreeSet<String>,
) -> Matches {
    let named = marks.into_iter().flatten().filter(|(_, kind)| **kind == Project);
    let projects: BTreeSet<&str> =
        named.map(|(path, _)| split(path).0).filter(|folder| !folder.is_empty()).collect();
    let open = paths.filter(|path| !projects.is_empty() && !is_within(path, published));
    open.flat_map(folders)
        .filter(|folder| projects.contains(folder))
        .map(|folder| (folder.to_owned(), Project))
        .collect()
}

/// Returns, for each mark, the outermost folder above it that is not among `sites`, or else its own. For server code it is the
/// top, because a server reads the files of any folder.
fn folders_of_projects<'a>(marks: &Marks<'a>, sites: &BTreeSet<&str>) -> Vec<&'a str> {
    let project = |(path, kind): (&&'a str, &PrivateReason)| {
        let is_project = |folder: &&str| *kind == ServerCode || !sites.contains(*folder);
        folders(path).find(is_project).unwrap_or_else(|| split(path).0)
    };
    marks.iter().map(project).collect()
}
