//! The directory or archive of a deploy as it has come, with the files that are left out.

use std::fs::File;
use std::io::Read;
use std::path::PathBuf;

use pop_api_error::{Result, file_error};

use crate::files::file_tree::{FileTree, MAX_READ, check_whole, is_directory, split};

/// The files whose rules count although they are not deployed.
const READ_WHEN_LEFT_OUT: [&str; 4] = [".gitignore", ".htaccess", ".popignore", "_publish"];
/// The files with protections that are not hidden.
const RULE_FILES: [&str; 5] =
    ["_headers", "_redirects", "netlify.toml", "staticwebapp.config.json", "web.config"];

/// The files of a directory or an archive, including the hidden and ignored ones. All methods block the thread.
pub(crate) trait SourceFiles {
    /// Returns whether there is a file at a path or, if that ends with a slash, a directory that is left out.
    fn has(&self, path: &str) -> bool;

    /// Returns a number of the first bytes of a file, or nothing if there is no such file.
    fn first_bytes(&self, path: &str, count: u64) -> Result<Vec<u8>>;

    /// Returns paths that are left out, at least those of the marks of projects and of the files with protections in the folders that a walk enters.
    fn left_out(&self) -> Vec<&str> {
        Vec::new()
    }

    /// Returns a whole file with rules, or nothing if there is no such file. Fails for one above [`MAX_READ`].
    fn rule_file(&self, path: &str) -> Result<Vec<u8>> {
        check_whole(path, self.first_bytes(path, MAX_READ.get() + 1)?)
    }
}

/// Returns whether a deploy reads a file even if it is left out.
pub(crate) fn is_read_when_left_out(path: &str) -> bool {
    READ_WHEN_LEFT_OUT.contains(&split(path).1) || may_protect(path)
}

/// Returns whether another host reads the protections in a file with this name.
pub(crate) fn may_protect(path: &str) -> bool {
    RULE_FILES.iter().any(|name| split(path).1.eq_ignore_ascii_case(name))
}

impl SourceFiles for PathBuf {
    fn has(&self, path: &str) -> bool {
        if is_directory(path) { self.join(path).is_dir() } else { self.join(path).is_file() }
    }

    fn first_bytes(&self, path: &str, count: u64) -> Result<Vec<u8>> {
        let path = self.join(path);
        let mut bytes = Vec::new();
        // A pipe would block.
        if path.is_file() {
            let read = File::open(&path).and_then(|file| file.take(count).read_to_end(&mut bytes));
            read.map_err(|error| file_error(&path, "read", &error))?;
        }
        Ok(bytes)
    }
}

impl SourceFiles for FileTree<'_> {
    fn has(&self, path: &str) -> bool {
        FileTree::has(self, path)
    }

    fn first_bytes(&self, path: &str, count: u64) -> Result<Vec<u8>> {
        FileTree::first_bytes(self, path, count)
    }
}

/// The imported files, whose bytes can no longer change, and the others of their source.
pub(crate) struct ImportedSource<'a> {
    pub(crate) tree: &'a dyn SourceFiles,
    pub(crate) source: &'a dyn SourceFiles,
}

impl SourceFiles for ImportedSource<'_> {
    fn has(&self, path: &str) -> bool {
        self.tree.has(path) || self.source.has(path)
    }

    fn left_out(&self) -> Vec<&str> {
        self.source.left_out()
    }

    fn first_bytes(&self, path: &str, count: u64) -> Result<Vec<u8>> {
        if self.tree.has(path) {
            self.tree.first_bytes(path, count)
        } else {
            self.source.first_bytes(path, count)
        }
    }
}

/// A source of which only the names are known, so that all files seem empty.
pub(crate) struct NamesOnly<'a> {
    pub(crate) has: &'a dyn Fn(&str) -> bool,
    pub(crate) left_out: Vec<&'a str>,
}

impl SourceFiles for NamesOnly<'_> {
    fn has(&self, path: &str) -> bool {
        (self.has)(path)
    }

    fn left_out(&self) -> Vec<&str> {
        self.left_out.clone()
    }

    fn first_bytes(&self, _: &str, _: u64) -> Result<Vec<u8>> {
        Ok(Vec::new())
    }
}
