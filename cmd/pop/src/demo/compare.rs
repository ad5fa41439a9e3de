//! Compares two files or directories byte by byte.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::Path;

/// Size of the buffers in bytes.
const BUFFER: usize = 1 << 20;

/// Returns whether two files or directories have the same content, including the names in directories and symlink
/// targets.
pub(super) fn is_equal(one: &Path, other: &Path) -> io::Result<bool> {
    let (kind, other_kind) =
        (fs::symlink_metadata(one)?.file_type(), fs::symlink_metadata(other)?.file_type());
    if kind != other_kind {
        return Ok(false);
    }
    if kind.is_symlink() {
        return Ok(fs::read_link(one)? == fs::read_link(other)?);
    }
    if !kind.is_dir() {
        return has_equal_bytes(one, other);
    }
    let names = entry_names(one)?;
    if names != self::entry_names(other)? {
        return Ok(false);
    }
    for name in names {
        if !is_equal(&one.join(&name), &other.join(&name))? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the names of the entries in a directory.
fn entry_names(dir: &Path) -> io::Result<BTreeSet<OsString>> {
    fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.file_name())).collect()
}

/// Returns whether two files have the same content.
fn has_equal_bytes(one: &Path, other: &Path) -> io::Result<bool> {
    if fs::metadata(one)?.len() != fs::metadata(other)?.len() {
        return Ok(false);
    }
    let open = |path| File::open(path).map(|file| BufReader::with_capacity(BUFFER, file));
    let (mut one, mut other) = (open(one)?, open(other)?);
    loop {
        let (left, right) = (one.fill_buf()?, other.fill_buf()?);
        let count = left.len().min(right.len());
        if count == 0 || left[..count] != right[..count] {
            return Ok(left == right);
        }
        one.consume(count);
        other.consume(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_bytes_and_new_files_are_detected() {
        let dir = tempfile::tempdir().unwrap();
        let (a, b) = (dir.path().join("a"), dir.path().join("b"));
        for (tree, text) in [(&a, "x"), (&b, "x")] {
            fs::create_dir_all(tree.join("in")).unwrap();
            fs::write(tree.join("in/file"), text.repeat(3 << 20)).unwrap();
        }
        assert!(is_equal(&a, &b).unwrap());
        let mut bytes = fs::read(b.join("in/file")).unwrap();
        bytes[2 << 20] = b'y';
        fs::write(b.join("in/file"), bytes).unwrap();
        assert!(!is_equal(&a, &b).unwrap());
        fs::copy(a.join("in/file"), b.join("in/file")).unwrap();
        fs::write(b.join("more"), "").unwrap();
        assert!(!is_equal(&a, &b).unwrap());
    }
}
