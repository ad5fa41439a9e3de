//! Applies the filter to a list of paths, as an archive has it.

use std::collections::{BTreeMap, BTreeSet};

use pop_api_error::{ApiError, Result};
use pop_dag::BlockSource;
use pop_dag::unixfs::IGNORE_FILE;
use pop_rpc::ErrorCode;

use crate::files::file_tree::{FileTree, folders, is_directory, is_within, split};
use crate::files::listing::{Listing, check_size};
use crate::files::symlinks;
use crate::private_files::protections::counts_when_left_out;
use crate::private_files::publish_list;
use crate::private_files::source::{SourceFiles, is_read_when_left_out};
use crate::walk::filter::{Filter, Omission};
use crate::walk::left_out::LeftOut;

/// The start of the name of the folder that the pax format adds to the path of a file with holes.
pub(crate) const SPARSE_FOLDER: &str = "GNUSparseFile.";

/// What an archive has besides its files and symlinks. No path ends with a slash.
#[derive(Debug, Default)]
pub(crate) struct ArchiveExtras {
    /// The entries of other kinds.
    pub(crate) special: BTreeSet<String>,
    /// The hidden directories of version control, which are not even read.
    pub(crate) unread: BTreeSet<String>,
    /// The files and folders whose modes close them to other users.
    pub(crate) closed: BTreeSet<String>,
}

/// The files of an archive after the filter.
pub(crate) struct FilteredArchive<'a> {
    pub(crate) tree: FileTree<'a>,
    pub(crate) rest: ArchiveRest<'a>,
    pub(crate) warnings: Vec<String>,
}

/// What the filter has left out of an archive.
pub(crate) struct ArchiveRest<'a> {
    /// The paths, without those below a folder among them.
    pub(crate) paths: BTreeSet<String>,
    /// The files among them that can still mark a project.
    marks: Vec<String>,
    /// The files among them that a deploy reads.
    readable: FileTree<'a>,
    /// Those of them that are links to something that the archive lacks.
    unreadable: BTreeSet<String>,
}

impl SourceFiles for ArchiveRest<'_> {
    fn has(&self, path: &str) -> bool {
        self.paths.contains(path)
    }

    fn left_out(&self) -> Vec<&str> {
        self.marks.iter().map(String::as_str).collect()
    }

    fn first_bytes(&self, path: &str, count: u64) -> Result<Vec<u8>> {
        if self.unreadable.contains(path) {
            return Err(symlinks::lost_rules(path));
        }
        self.readable.first_bytes(path, count)
    }
}

/// Leaves out of an archive what a walk would leave out of the unpacked directory. Blocks the thread.
pub(crate) fn filter<'a>(
    blocks: &'a dyn BlockSource,
    listing: Listing,
    extras: &ArchiveExtras,
) -> Result<FilteredArchive<'a>> {
    let mut tree = FileTree::new(blocks, listing);
    let found = find_omissions(&tree, extras)?;
    let mut left_out = LeftOut::default();
    let mut readable = Listing::default();
    let mut marks = Vec::new();
    let mut unreadable = BTreeSet::new();
    for (path, omission) in &found {
        marks.extend((omission.keeps_mark() && counts_when_left_out(path)).then(|| path.clone()));
        left_out.add(path, *omission);
        if is_read_when_left_out(path) && !is_directory(path) {
            let real = symlinks::resolve(&tree.listing.links, path);
            match real.and_then(|real| tree.listing.files.get(&real)) {
                Some(file) => drop(readable.files.insert(path.clone(), file.clone())),
                None => drop(unreadable.insert(path.clone())),
            }
        }
    }
    let paths: BTreeSet<_> = found.into_keys().collect();
    tree.retain(|path| !is_within(path, &paths));
    tree.listing.links.retain(|path, _| !is_within(path, &paths));
    for (path, file) in &tree.listing.files {
        check_not_sparse(path)?;
        check_size(path, file.size)?;
    }
    let rest = ArchiveRest { paths, marks, unreadable, readable: FileTree::new(blocks, readable) };
    Ok(FilteredArchive { tree, rest, warnings: left_out.into_warnings() })
}

/// Returns the files and folders among `paths` that their names leave out, without those below such a folder. `patterns` has the
/// text of each `.popignore` file by its path.
pub(crate) fn left_out_by_name(
    paths: &BTreeSet<String>,
    patterns: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, Omission>> {
    let paths = paths.iter().map(String::as_str);
    walk_paths(paths, &BTreeSet::new(), |path| Ok(patterns.get(path).cloned()), |_, _| None)
}

fn find_omissions(tree: &FileTree<'_>, extras: &ArchiveExtras) -> Result<BTreeMap<String, Omission>> {
    let Listing { files, links, .. } = &tree.listing;
    let unread = Vec::from_iter(extras.unread.iter().map(|folder| format!("{folder}/")));
    let paths = files.keys().chain(links.keys()).chain(&extras.special).chain(&unread);
    let mut paths = Vec::from_iter(paths.map(String::as_str));
    paths.sort();
    // A umask closes the first page and most other files.
    let open = || files.keys().filter(|path| !extras.closed.contains(*path));
    let has_modes = open().any(|path| path == "index.html") || 2 * open().count() > files.len();
    let read_patterns = |path: &str| {
        if links.contains_key(path) || extras.special.contains(path) {
            return Err(invalid(format!("{path} is a link, so its patterns would not apply"))
                .with_hint("replace it by a copy of its target"));
        }
        tree.has(path).then(|| check_not_sparse(path).and_then(|()| tree.typed_text(path))).transpose()
    };
    let check_metadata = |filter: &Filter<'_>, path: &str| {
        let is_closed =
            has_modes && extras.closed.contains(path.trim_end_matches('/')) && filter.obeys_mode(path);
        is_closed.then_some(Omission::Closed).or(extras.special.contains(path).then_some(Omission::Special))
    };
    walk_paths(paths.into_iter(), &publish_list::of_source(tree)?, read_patterns, check_metadata)
}

/// Visits sorted paths and their folders like a directory, and returns what is left out.
fn walk_paths<'a>(
    paths: impl Iterator<Item = &'a str>,
    published: &BTreeSet<String>,
    read_patterns: impl Fn(&str) -> Result<Option<String>>,
    check_metadata: impl Fn(&Filter<'_>, &str) -> Option<Omission>,
) -> Result<BTreeMap<String, Omission>> {
    let mut filter = Filter::new(published);
    let enter = |filter: &mut Filter<'_>, folder: &str| -> Result<()> {
        read_patterns(&format!("{folder}{IGNORE_FILE}"))?
            .map_or(Ok(()), |text| filter.add_patterns(folder, &text))
    };
    enter(&mut filter, "")?;
    let mut left_out = BTreeMap::new();
    // The entry that was checked last, and whether it is a folder that is left out.
    let mut last = "";
    let mut is_skipped = false;
    for path in paths {
        if is_skipped && path.starts_with(last) {
            continue;
        }
        let known = last.bytes().zip(path.bytes()).take_while(|(a, b)| a == b).count();
        let new_folders = folders(path).filter(|folder| folder.len() > known);
        for entry in new_folders.chain((!is_directory(path)).then_some(path)) {
            let omission = filter.check_name(entry).or_else(|| check_metadata(&filter, entry));
            last = entry;
            is_skipped = omission.is_some() && is_directory(entry);
            if let Some(omission) = omission {
                left_out.insert(entry.to_owned(), omission);
                break;
            }
            filter.keep(entry);
            if is_directory(entry) {
                enter(&mut filter, entry)?;
            }
        }
    }
    filter.finish()?;
    Ok(left_out)
}

/// Fails for a file with holes in the pax format. Its entry has another name and other bytes than the file.
fn check_not_sparse(path: &str) -> Result<()> {
    if path.rsplit('/').nth(1).is_some_and(|folder| folder.starts_with(SPARSE_FOLDER)) {
        return Err(invalid(format!("{:?} is stored as a sparse file", split(path).1))
            .with_hint("create the archive with `tar --format=ustar`, or as a zip"));
    }
    Ok(())
}

fn invalid(message: String) -> ApiError {
    ApiError::new(ErrorCode::BadInput, message)
}
