//! The files of one directory of a site that are offered, and those among them whose names change with their content.

use std::collections::{BTreeMap, HashMap, HashSet};

use http::{HeaderMap, HeaderValue, header};
use pop_dag::unixfs::{Entry, ExportError, ListingCursor};
use pop_dag::{BlockSource, Cid};

use super::{SIZES, find_hash, has_ending};
use crate::headers::has_directive;

/// The `Cache-Control` of a file whose name changes with its content. Chromium keeps no dictionary that must be revalidated. With
/// this value, a wrong guess costs one stale load.
pub const LASTING: HeaderValue = HeaderValue::from_static("max-age=0, stale-while-revalidate=2592000");
/// The folders in which Next.js, Nuxt, Astro and SvelteKit have only such files.
const HASHED_FOLDERS: [&[&str]; 4] = [&["_next", "static"], &["_nuxt"], &["_astro"], &["_app", "immutable"]];
/// The number of entries above which a directory offers nothing.
const MAX_ENTRIES: usize = 20_000;

/// The offered files of a directory, by the parts of their names before and after the hash.
#[derive(Debug, Default)]
pub struct DirectoryOffers(HashMap<(String, String), OfferedFile>);

/// The largest file for a pattern. A browser keeps only one.
#[derive(Debug)]
pub struct OfferedFile {
    /// Its entry.
    pub entry: Entry,
    /// Whether its name is known to change with its content.
    pub is_named_by_content: bool,
}

/// Returns the entries of a directory, or none if it is too large. Blocks the thread.
///
/// # Errors
/// A block is missing or invalid.
pub fn list_directory(directory: &Cid, blocks: &dyn BlockSource) -> Result<Vec<Entry>, ExportError> {
    let mut cursor = ListingCursor::open(directory, blocks)?;
    let entries = std::iter::from_fn(|| cursor.next(blocks).transpose()).take(MAX_ENTRIES + 1);
    let entries: Vec<_> = entries.collect::<Result<_, _>>()?;
    Ok(if entries.len() > MAX_ENTRIES { Vec::new() } else { entries })
}

impl DirectoryOffers {
    /// Chooses among the entries of the directory at `path`, which are given for the current version and then for earlier ones.
    pub fn new(path: &[String], versions: &[Vec<Entry>]) -> Self {
        let is_hashed_folder = |folder: &&[&str]| path.windows(folder.len()).any(|names| names == *folder);
        let is_in_hashed_folder = HASHED_FOLDERS.iter().any(is_hashed_folder);
        let groups: Vec<_> = versions.iter().map(|entries| by_pattern(entries)).collect();
        let offer = |(parts, files): (&(&str, &str), &Vec<&Entry>)| {
            let largest = files.iter().max_by_key(|file| file.tsize)?;
            let history: Vec<_> =
                groups.iter().filter_map(|group| group.get(parts)).map(Vec::as_slice).collect();
            let (was_renamed, was_edited) = find_changes(&history);
            let is_named_by_content = !was_edited && (was_renamed || is_in_hashed_folder);
            let offered = OfferedFile { entry: (*largest).clone(), is_named_by_content };
            SIZES.contains(&largest.tsize.get()).then(|| ((parts.0.to_owned(), parts.1.to_owned()), offered))
        };
        Self(groups.first().into_iter().flatten().filter_map(offer).collect())
    }

    /// Returns the file that is offered for the pattern of a name.
    pub fn for_pattern_of(&self, name: &str) -> Option<&OfferedFile> {
        let (before, after) = split_at_hash(name)?;
        self.0.get(&(before.to_owned(), after.to_owned()))
    }
}

/// Returns whether the `Cache-Control` of a response lets a browser keep it as a dictionary.
pub fn is_kept_by_browsers(response: &HeaderMap) -> bool {
    let lines = response.get_all(header::CACHE_CONTROL).iter().filter_map(|line| line.to_str().ok());
    let mut directives = lines.flat_map(|line| line.split(',')).filter_map(|one| one.trim().split_once('='));
    let is_lifetime =
        |name: &str| ["max-age", "stale-while-revalidate"].iter().any(|own| name.eq_ignore_ascii_case(own));
    directives
        .any(|(name, seconds)| is_lifetime(name) && seconds.parse::<u64>().is_ok_and(|seconds| seconds > 0))
        && !["no-store", "no-cache", "no-transform"]
            .iter()
            .any(|name| has_directive(response, &header::CACHE_CONTROL, name))
}

fn split_at_hash(name: &str) -> Option<(&str, &str)> {
    let hash = find_hash(name).filter(|_| has_ending(name))?;
    Some((name.get(..hash.start)?, name.get(hash.end..)?))
}

fn by_pattern(entries: &[Entry]) -> BTreeMap<(&str, &str), Vec<&Entry>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (parts, entry) in entries.iter().filter_map(|entry| Some((split_at_hash(&entry.name)?, entry))) {
        groups.entry(parts).or_default().push(entry);
    }
    groups
}

/// Returns whether a deploy has brought a file of a pattern with a new name and new content, and whether one has changed in place.
/// `history` has the files of each version, the newest first.
fn find_changes(history: &[&[&Entry]]) -> (bool, bool) {
    let was_renamed = history.array_windows().any(|[newer, older]| {
        let (names, cids): (HashSet<_>, HashSet<_>) = older.iter().map(|old| (&old.name, old.cid)).unzip();
        newer.iter().any(|new| !names.contains(&new.name) && !cids.contains(&new.cid))
    });
    let mut by_name = HashMap::new();
    let mut files = history.iter().copied().flatten();
    (was_renamed, files.any(|file| *by_name.entry(&file.name).or_insert(file.cid) != file.cid))
}
