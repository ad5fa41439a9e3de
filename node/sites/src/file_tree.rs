//! The files of a site by their paths, and the same tree without some of them.

use std::collections::{BTreeMap, BTreeSet};

use pop_api_error::Result;
use pop_dag::unixfs::{self, Entry, EntryKind, ImportedRoot, Profile, read_range, write_directory};
use pop_dag::{BlockSink, BlockSource, Cid};
use pop_units::ByteCount;

/// How much of a file is read to recognize it. Larger files with rules fail a deploy.
const MAX_READ: u64 = 1 << 20;

/// The files and symlinks below a directory.
pub(crate) struct FileTree<'a> {
    blocks: &'a dyn BlockSource,
    files: BTreeMap<String, (Cid, EntryKind)>,
}

impl<'a> FileTree<'a> {
    /// Lists all directories below `root`. Blocks the thread.
    pub(crate) fn read(blocks: &'a dyn BlockSource, root: Cid) -> Result<Self> {
        let (mut files, mut pending) = (BTreeMap::new(), vec![(String::new(), root)]);
        while let Some((folder, cid)) = pending.pop() {
            for entry in unixfs::list(&cid, blocks)? {
                let read = || unixfs::resolve(&entry.cid, &[], blocks).map(|found| found.kind);
                let kind = entry.kind_from_cid().map_or_else(read, Ok)?;
                if kind == EntryKind::Directory {
                    pending.push((format!("{folder}{}/", entry.name), entry.cid));
                } else {
                    files.insert(format!("{folder}{}", entry.name), (entry.cid, kind));
                }
            }
        }
        Ok(Self { blocks, files })
    }

    pub(crate) fn has(&self, path: &str) -> bool {
        self.files.contains_key(path)
    }

    /// Returns the paths and the CIDs of all files, without symlinks.
    pub(crate) fn regular_files(&self) -> impl Iterator<Item = (&str, Cid)> {
        let files =
            self.files.iter().filter(|(_, (_, kind))| matches!(kind, EntryKind::File | EntryKind::Raw));
        files.map(|(path, (cid, _))| (path.as_str(), *cid))
    }

    /// Returns the paths that start with `prefix`.
    pub(crate) fn below<'b>(&'b self, prefix: &'b str) -> impl Iterator<Item = &'b str> {
        let paths = self.files.range(prefix.to_owned()..).map(|(path, _)| path.as_str());
        paths.take_while(move |path| path.starts_with(prefix))
    }

    /// Returns the path of the file that a symlink names, or else `path` itself.
    pub(crate) fn target(&self, path: &str) -> Result<String> {
        let Some((cid, EntryKind::Symlink)) = self.files.get(path) else { return Ok(path.to_owned()) };
        Ok(join(split(path).0, &unixfs::symlink_target(cid, self.blocks)?))
    }

    /// Returns the start of a file in lower case, or nothing if there is no such file. Follows one symlink.
    pub(crate) fn text(&self, path: &str) -> Result<String> {
        let mut bytes = Vec::new();
        if let Some((cid, EntryKind::File | EntryKind::Raw)) = self.files.get(&self.target(path)?) {
            read_range(cid, 0..MAX_READ, self.blocks, &mut bytes, &mut |_| {})?;
        }
        let text = pop_text::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned());
        Ok(text.to_lowercase())
    }

    /// Writes the directory `root` without files, and without folders, whose paths end with a slash. Blocks the thread.
    pub(crate) fn write_without(
        &self,
        root: ImportedRoot,
        paths: &BTreeSet<String>,
        sink: &mut dyn BlockSink,
    ) -> Result<ImportedRoot> {
        if paths.is_empty() {
            return Ok(root);
        }
        let mut size = root.size;
        for (path, (cid, kind)) in &self.files {
            if *kind != EntryKind::Symlink && is_within(path, paths) {
                size = size.saturating_sub(unixfs::resolve(cid, &[], self.blocks)?.size);
            }
        }
        let (cid, tsize) = self.write_folder(&root.cid, "", paths, sink)?;
        Ok(ImportedRoot { cid, size, tsize })
    }

    /// Writes one folder for [`Self::write_without`]. The depth limit of imports bounds the recursion.
    fn write_folder(
        &self,
        cid: &Cid,
        folder: &str,
        paths: &BTreeSet<String>,
        sink: &mut dyn BlockSink,
    ) -> Result<(Cid, ByteCount)> {
        let mut entries = Vec::new();
        for entry in unixfs::list(cid, self.blocks)? {
            let (file, inner) = (format!("{folder}{}", entry.name), format!("{folder}{}/", entry.name));
            if paths.contains(&file) || paths.contains(&inner) {
                continue;
            }
            if paths.range(inner.clone()..).next().is_some_and(|path| path.starts_with(&inner)) {
                let (cid, tsize) = self.write_folder(&entry.cid, &inner, paths, sink)?;
                entries.push(Entry { cid, tsize, ..entry });
            } else {
                entries.push(entry);
            }
        }
        let (block, tsize) = write_directory(entries, &Profile::default(), sink)?;
        Ok((*block.cid(), tsize))
    }
}

/// Splits a path into its folder, which is empty or ends with a slash, and its name.
pub(crate) fn split(path: &str) -> (&str, &str) {
    path.split_at(path.rfind('/').map_or(0, |at| at + 1))
}

/// Returns the folders that contain a path, beginning with the empty path of the top.
pub(crate) fn folders(path: &str) -> impl Iterator<Item = &str> {
    [""].into_iter().chain(path.match_indices('/').filter_map(|(at, _)| path.get(..=at)))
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
