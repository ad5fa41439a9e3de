//! The files of a site by their paths. A deploy changes them here, and then writes the directories.

use std::collections::{BTreeMap, BTreeSet};

use pop_api_error::{ApiError, Result};
use pop_content::upload::UploadTree;
use pop_dag::unixfs::{self, ChunkingOptions, Entry, EntryKind, ImportedRoot, Profile, add_file, read_range};
use pop_dag::{BlockSink, BlockSource, Cid};
use pop_rpc::ErrorCode;
use pop_serving::internal::decode_rules;
use pop_units::ByteCount;

/// How much of a file is read to recognize it: as much as a file with rules can have.
pub(crate) const MAX_READ: ByteCount = pop_serving::internal::SiteRedirects::MAX_SIZE;
/// The memory for the paths that an archive or symlinks add, which is enough for a million files.
const MAX_PATH_MEMORY: usize = 256 << 20;
/// The memory of a file without its path.
const FILE_MEMORY: usize = 200;

/// Files and symlinks by their paths.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) files: BTreeMap<String, ImportedRoot>,
    /// The symlinks with their targets.
    pub(crate) links: BTreeMap<String, String>,
    /// The estimated memory of what [`Self::reserve`] has admitted.
    memory: usize,
}

/// The files below a directory, with access to their bytes.
pub(crate) struct FileTree<'a> {
    blocks: &'a dyn BlockSource,
    pub(crate) listing: Listing,
    /// The directory with exactly these files, if it is written already.
    root: Option<Cid>,
}

impl Listing {
    /// Admits one more entry with a text of this length.
    pub(crate) fn reserve(&mut self, length: usize) -> Result<()> {
        self.memory = self.memory.saturating_add(FILE_MEMORY + length);
        if self.memory > MAX_PATH_MEMORY {
            let message = "the archive, or the symlinks of the site, have more than about a million files";
            return Err(ApiError::new(ErrorCode::BadInput, message));
        }
        Ok(())
    }

    /// Adds an entry if it is a file or a symlink. Returns its entries if it is a directory. Blocks the thread.
    fn add(&mut self, blocks: &dyn BlockSource, path: &str, entry: &Entry) -> Result<Vec<Entry>> {
        let Entry { cid, tsize, .. } = *entry;
        let read = || unixfs::resolve(&cid, &[], blocks).map(|found| (found.kind, found.size));
        let (kind, size) = entry.kind_from_cid().map_or_else(read, |kind| Ok((kind, tsize)))?;
        match kind {
            EntryKind::Directory => return Ok(unixfs::list(&cid, blocks)?),
            EntryKind::Symlink => {
                self.links.insert(path.to_owned(), unixfs::symlink_target(&cid, blocks)?);
            }
            EntryKind::File | EntryKind::Raw => {
                self.files.insert(path.to_owned(), ImportedRoot { cid, size, tsize });
            }
            EntryKind::Value => {}
        }
        Ok(Vec::new())
    }
}

impl<'a> FileTree<'a> {
    pub(crate) const fn new(blocks: &'a dyn BlockSource, listing: Listing) -> Self {
        Self { blocks, listing, root: None }
    }

    /// Lists all directories below `root`. Blocks the thread.
    pub(crate) fn read(blocks: &'a dyn BlockSource, root: Cid) -> Result<Self> {
        Self::read_with(blocks, root, |_, error| Err(error))
    }

    /// Like [`Self::read`], but an entry that cannot be read is listed as a file, unless `on_error` fails for it.
    pub(crate) fn read_with(
        blocks: &'a dyn BlockSource,
        root: Cid,
        mut on_error: impl FnMut(Cid, ApiError) -> Result<()>,
    ) -> Result<Self> {
        let mut listing = Listing::default();
        let mut pending = vec![(String::new(), unixfs::list(&root, blocks)?)];
        while let Some((folder, entries)) = pending.pop() {
            for entry in entries {
                let path = format!("{folder}{}", entry.name);
                match listing.add(blocks, &path, &entry) {
                    Ok(inner) if inner.is_empty() => {}
                    Ok(inner) => pending.push((format!("{path}/"), inner)),
                    Err(error) => {
                        let Entry { cid, tsize, .. } = entry;
                        on_error(cid, error)?;
                        listing.files.insert(path, ImportedRoot { cid, size: tsize, tsize });
                    }
                }
            }
        }
        Ok(Self { blocks, root: listing.links.is_empty().then_some(root), listing })
    }

    pub(crate) fn has(&self, path: &str) -> bool {
        self.listing.files.contains_key(path)
    }

    /// Returns the paths of the files that start with `prefix`.
    pub(crate) fn below<'b>(&'b self, prefix: &'b str) -> impl Iterator<Item = &'b str> {
        below(&self.listing.files, prefix).map(|(path, _)| path.as_str())
    }

    /// Returns the start of a file, or nothing if there is no such file.
    pub(crate) fn bytes(&self, path: &str) -> Result<Vec<u8>> {
        self.first_bytes(path, MAX_READ.get() + 1)
    }

    /// Like [`Self::bytes`], with another limit.
    pub(crate) fn first_bytes(&self, path: &str, count: u64) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        if let Some(file) = self.listing.files.get(path) {
            read_range(&file.cid, 0..count, self.blocks, &mut bytes, &mut |_| {})?;
        }
        Ok(bytes)
    }

    /// Returns [`Self::bytes`] as text in lower case.
    pub(crate) fn text(&self, path: &str) -> Result<String> {
        Ok(decode_rules(&self.bytes(path)?).to_lowercase())
    }

    /// Adds or replaces a file. Blocks the thread.
    pub(crate) fn put(&mut self, path: &str, text: &str, sink: &mut dyn BlockSink) -> Result<()> {
        let file = add_file(&mut text.as_bytes(), &ChunkingOptions::default(), sink, &mut |_| {})?;
        self.listing.files.insert(path.to_owned(), file);
        self.root = None;
        Ok(())
    }

    /// Removes the files for whose paths `is_kept` returns false.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        let count = self.listing.files.len();
        self.listing.files.retain(|path, _| is_kept(path));
        self.root = self.root.filter(|_| count == self.listing.files.len());
    }

    /// Returns the directory with the files. That is `imported` if nothing has changed. Blocks the thread.
    pub(crate) fn write(
        self,
        imported: Option<ImportedRoot>,
        sink: &mut dyn BlockSink,
    ) -> Result<ImportedRoot> {
        if let Some(root) = imported.filter(|root| Some(root.cid) == self.root) {
            return Ok(root);
        }
        let mut tree = UploadTree::unlimited();
        for (path, file) in self.listing.files {
            tree.insert(&path, file).map_err(|error| ApiError::of(ErrorCode::BadInput, &error))?;
        }
        Ok(tree.write_root(&Profile::default(), sink)?)
    }
}

/// Returns the entries whose paths start with `prefix`.
pub(crate) fn below<'a, T>(
    entries: &'a BTreeMap<String, T>,
    prefix: &str,
) -> impl Iterator<Item = (&'a String, &'a T)> {
    entries.range(prefix.to_owned()..).take_while(move |(path, _)| path.starts_with(prefix))
}

/// Splits a path into its folder, which is empty or ends with a slash, and its name.
pub(crate) fn split(path: &str) -> (&str, &str) {
    path.split_at(path.rfind('/').map_or(0, |at| at + 1))
}

/// Returns the folders that contain a path, beginning with the empty path of the top.
pub(crate) fn folders(path: &str) -> impl Iterator<Item = &str> {
    [""].into_iter().chain(path.match_indices('/').filter_map(|(at, _)| path.get(..=at)))
}

/// Returns whether a path names a directory, as the results of [`folders`] do.
pub(crate) fn is_directory(path: &str) -> bool {
    path.ends_with('/')
}

/// Returns whether a path, or one of its folders, is among `paths`.
pub(crate) fn is_within(path: &str, paths: &BTreeSet<String>) -> bool {
    folders(path).chain([path]).any(|path| paths.contains(path))
}

/// Appends a relative path to a folder, and resolves `.` and `..`.
pub(crate) fn join(folder: &str, relative: &str) -> String {
    let mut parts = Vec::new();
    for part in folder.split('/').chain(relative.split('/')) {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop(),
            name => parts.push(name),
        }
    }
    parts.join("/")
}

pub(crate) fn extension(path: &str) -> &str {
    split(path).1.rsplit_once('.').unwrap_or_default().1
}

/// Returns the names of the files of which a file can be a backup, a compressed copy or a source map, the longest first.
pub(crate) fn originals(name: &str) -> impl Iterator<Item = &str> {
    const ENDS: [&str; 16] = [
        "~", ".1", ".2", ".backup", ".bak", ".old", ".orig", ".save", ".br", ".bz2", ".gz", ".xz", ".tar",
        ".zip", ".zst", ".map",
    ];
    std::iter::successors(Some(name), |name| ENDS.iter().find_map(|end| name.strip_suffix(end))).skip(1)
}

/// Returns the last of the [`originals`] of a file, or its own name.
pub(crate) fn original_name(name: &str) -> &str {
    originals(name).last().unwrap_or(name)
}
