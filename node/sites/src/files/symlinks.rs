//! Replaces the symlinks of a site by what they lead to. The copies share their blocks, and no file system is read.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use pop_api_error::{ApiError, Result};
use pop_rpc::ErrorCode;
use pop_units::ByteCount;

use crate::files::file_tree::below;
use crate::files::listing::Listing;

/// The number of links that a path can lead through, as on Linux.
const MAX_LINKS: usize = 40;
/// The total length of the targets of these links, which bounds the time for a link. Linux has this limit for each.
const MAX_TARGETS: usize = 4096;
/// The number of paths that symlinks can add to any site. Each further level of links to directories can double them.
const MAX_COPIES: usize = 100_000;
/// The number of paths that they can add to a large site, for each of its files and links.
const MAX_COPIES_EACH: usize = 10;
/// The memory for a link that waits, or for the warning about it, without its path.
const LINK_MEMORY: usize = 200;

/// The result of [`follow`].
#[derive(Debug, Default)]
pub(crate) struct FollowedLinks {
    /// For each new path, the path of the file that it is a copy of.
    pub(crate) originals: BTreeMap<String, String>,
    /// A warning for each link that is left out.
    pub(crate) warnings: Vec<String>,
}

/// Makes the absolute targets relative that lie in `directory`, from which the files were read.
pub(crate) fn make_relative<F>(listing: &mut Listing<F>, directory: &Path) {
    for (path, target) in &mut listing.links {
        if let Some(inner) = Path::new(target).strip_prefix(directory).ok().and_then(Path::to_str) {
            *target = format!("./{}{inner}", "../".repeat(path.matches('/').count()));
        }
    }
}

/// Replaces all links that stay inside of the site, and removes the others. Fails if they add too many paths.
pub(crate) fn follow(listing: &mut Listing) -> Result<FollowedLinks> {
    let (links, mut followed) = (std::mem::take(&mut listing.links), FollowedLinks::default());
    let limit = MAX_COPIES.max(MAX_COPIES_EACH * (listing.files.len() + links.len()));
    let mut added = 0;
    let mut resolved = HashMap::new();
    // Each path comes with the links through which it was reached.
    let mut pending: Vec<_> = links.keys().rev().map(|link| (link.clone(), vec![link])).collect();
    while let Some((path, chain)) = pending.pop() {
        let mut leave_out = |why: &str| followed.warnings.push(format!("left out {path}, a symlink {why}"));
        let Some(&link) = chain.last() else { continue };
        let Some(real) = &*resolved.entry(link).or_insert_with(|| resolve(&links, link)) else {
            leave_out("that leads out of the site or in a circle; replace it by a copy");
            continue;
        };
        let folder = if real.is_empty() { String::new() } else { format!("{real}/") };
        if chain.len() > MAX_LINKS || chain.iter().any(|link| link.starts_with(&folder)) {
            leave_out("to a directory that contains it");
            continue;
        }
        let files = listing.files.get_key_value(real).into_iter().chain(below(&listing.files, &folder));
        let files: Vec<_> = files.map(|(original, _)| original.clone()).collect();
        let count = files.len() + below(&links, &folder).count();
        if count == 0 {
            leave_out("to something that is missing, empty or left out");
        }
        added += count;
        if added > limit {
            return Err(too_many(chain[0], limit));
        }
        listing.reserve(real.len())?;
        let copy_of = |original: &str| format!("{path}{}", original.get(real.len()..).unwrap_or_default());
        for original in files {
            let copy = copy_of(&original);
            listing.admit(&copy)?;
            listing.reserve(original.len())?;
            followed.originals.insert(copy, original);
        }
        for (link, _) in below(&links, &folder) {
            listing.reserve(LINK_MEMORY + path.len() + link.len() + size_of_val(chain.as_slice()))?;
            pending.push((copy_of(link), [&chain[..], &[link]].concat()));
        }
    }
    for (copy, original) in &followed.originals {
        let Some(mut file) = listing.files.get(original).cloned() else { continue };
        file.size = ByteCount::ZERO;
        listing.files.insert(copy.clone(), file);
    }
    Ok(followed)
}

/// Returns the path without links that a path leads to; `None` if it leaves the site or does not end.
pub(crate) fn resolve(links: &BTreeMap<String, String>, path: &str) -> Option<String> {
    let (mut real, mut left) = (String::new(), path.rsplit('/').collect::<Vec<_>>());
    let mut count = 0;
    let mut length = 0;
    while let Some(name) = left.pop() {
        match name {
            "" | "." => {}
            ".." if real.is_empty() => return None,
            ".." => real.truncate(real.rfind('/').unwrap_or(0)),
            name => {
                let parent = real.len();
                real.extend([if parent == 0 { "" } else { "/" }, name]);
                let Some(target) = links.get(&real) else { continue };
                count += 1;
                length += target.len();
                if target.starts_with('/') || count > MAX_LINKS || length > MAX_TARGETS {
                    return None;
                }
                real.truncate(parent);
                left.extend(target.rsplit('/'));
            }
        }
    }
    Some(real)
}

/// Returns the error for a link whose target is not there, in place of a file that can keep visitors out.
pub(crate) fn lost_rules(link: &str) -> ApiError {
    ApiError::new(
        ErrorCode::BadInput,
        format!("{link} is a link to a file that the site lacks, so its rules would not apply"),
    )
    .with_hint("replace it by a copy of its target, or remove it")
}

fn too_many(link: &str, limit: usize) -> ApiError {
    let message = format!(
        "symlinks such as {link} add more than {limit} paths to the site; replace links to directories by rules in _redirects"
    );
    ApiError::new(ErrorCode::BadInput, message).with_hint("the site is unchanged")
}

#[cfg(test)]
mod tests {
    use pop_dag::unixfs::ImportedRoot;
    use pop_server::MemoryBudget;

    use super::*;
    use crate::deploy_memory::DeployMemory;

    fn listing(links: impl IntoIterator<Item = (String, String)>) -> Listing {
        let file =
            ImportedRoot { cid: "bafkqaaa".parse().unwrap(), size: ByteCount::ZERO, tsize: ByteCount::ZERO };
        let mut listing = Listing::default();
        listing.files.extend(["2.0/a", "b/c"].map(|path| (path.to_owned(), file.into())));
        listing.links.extend(links);
        listing
    }

    /// Returns folders with two links each to the previous one.
    fn doubling(folders: usize) -> Listing {
        let target =
            |folder: usize| if folder == 0 { "../b".to_owned() } else { format!("../{}", folder - 1) };
        listing((0..2 * folders).map(|at| (format!("{}/{}", at / 2, at % 2), target(at / 2))))
    }

    #[test]
    fn links_inside_of_the_site_become_copies() {
        for (links, copies, left_out) in [
            ("new>2.0", "new/a", 0),
            ("x>y y>./b/../2.0/ b/d>../x/a", "b/d x/a y/a", 0),
            ("2.0/b>../b new>2.0", "2.0/b/c new/a new/b/c", 0),
            ("b/l>/site/2.0/a", "b/l", 0),
            ("2.0/l>../b b/l>../2.0", "2.0/l/c b/l/a", 2),
            ("x>x y>../b z>/b v>missing w>. b/up>..", "", 6),
        ] {
            let pairs = links.split(' ').filter_map(|link| link.split_once('>'));
            let mut listing = listing(pairs.map(|(path, target)| (path.to_owned(), target.to_owned())));
            make_relative(&mut listing, Path::new("/site"));
            let followed = follow(&mut listing).unwrap();
            assert_eq!(listing.files.len(), 2 + followed.originals.len());
            let found = followed.originals.into_keys().collect::<Vec<_>>().join(" ");
            assert_eq!((found.as_str(), followed.warnings.len()), (copies, left_out), "{links}");
        }
    }

    #[test]
    fn links_that_multiply_are_refused_on_any_node() {
        assert_eq!(follow(&mut doubling(4)).unwrap().originals.len(), 2 + 4 + 8 + 16);
        let message = follow(&mut doubling(30)).unwrap_err().0.message;
        assert!(message.contains("add more than 100000 paths"), "{message}");
    }

    #[test]
    fn copies_need_memory_like_files() {
        let Listing { files, links, .. } = doubling(10);
        let mut listing = Listing::new(DeployMemory::new(&MemoryBudget::new(ByteCount::MIB)));
        (listing.files, listing.links) = (files, links);
        assert!(follow(&mut listing).unwrap_err().0.message.contains("max_memory"));
    }

    #[test]
    fn a_target_that_no_file_system_has_is_left_out() {
        for (repeats, copies) in [(800, 1), (900, 0)] {
            let target = format!("{}b/c", "x/../".repeat(repeats));
            let followed = follow(&mut listing([("l".to_owned(), target)])).unwrap();
            assert_eq!((followed.originals.len(), followed.warnings.len()), (copies, 1 - copies));
        }
    }
}
