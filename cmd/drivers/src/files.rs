//! Creates files of random bytes, and compares files byte by byte.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufReader, BufWriter, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use pop_units::ByteCount;

/// Buffer size in bytes, large enough that the cost of system calls is negligible.
const BUFFER: usize = 1 << 20;

/// Writes a file of random bytes, which cannot be compressed or deduplicated.
pub(crate) fn write_random(path: &Path, size: ByteCount) -> Result<()> {
    let file = File::create(path).with_context(|| path.display().to_string())?;
    let mut random = File::open("/dev/urandom").context("/dev/urandom")?.take(size.get());
    std::io::copy(&mut random, &mut BufWriter::with_capacity(BUFFER, &file))?;
    // Otherwise the kernel would write the file to disk during the measurement.
    file.sync_all()?;
    Ok(())
}

/// Checks that two files have the same bytes, and returns their size.
pub(crate) fn check_equal(original: &Path, copy: &Path) -> Result<u64> {
    let open = |path: &Path| File::open(path).with_context(|| path.display().to_string());
    let (original_file, copied_file) = (open(original)?, open(copy)?);
    let size = original_file.metadata()?.len();
    let copied_size = copied_file.metadata()?.len();
    let name = copy.display();
    ensure!(size == copied_size, "{name} has {copied_size} bytes instead of {size}");
    let mut left = BufReader::with_capacity(BUFFER, original_file);
    let mut right = BufReader::with_capacity(BUFFER, copied_file);
    let (mut expected, mut actual) = (vec![0; BUFFER], vec![0; BUFFER]);
    let mut offset = 0;
    while offset < size {
        let count = usize::try_from(size - offset)?.min(BUFFER);
        left.read_exact(&mut expected[..count])?;
        right.read_exact(&mut actual[..count])?;
        ensure!(expected[..count] == actual[..count], "{name} differs from {}", original.display());
        offset += u64::try_from(count)?;
    }
    Ok(size)
}

/// Returns the paths of all files in a directory tree, relative to its root.
pub(crate) fn list_files(folder: &Path) -> Result<BTreeSet<PathBuf>> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![folder.to_owned()]);
    while let Some(next) = pending.pop() {
        for entry in std::fs::read_dir(&next).with_context(|| next.display().to_string())? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                pending.push(entry.path());
            } else {
                found.insert(entry.path().strip_prefix(folder)?.to_owned());
            }
        }
    }
    Ok(found)
}

/// Checks that `copy` has the same files as `original`, plus only those named in `extra`. Returns a summary.
pub(crate) fn check_equal_folders(original: &Path, copy: &Path, extra: &[&str]) -> Result<String> {
    let (files, copied) = (list_files(original)?, list_files(copy)?);
    let expected: BTreeSet<_> = files.iter().cloned().chain(extra.iter().map(PathBuf::from)).collect();
    let missing: Vec<_> = expected.difference(&copied).collect();
    let unexpected: Vec<_> = copied.difference(&expected).collect();
    ensure!(missing.is_empty() && unexpected.is_empty(), "missing: {missing:?}, unexpected: {unexpected:?}");
    let mut total = 0;
    for path in &files {
        total += check_equal(&original.join(path), &copy.join(path))?;
    }
    Ok(format!("{} files with {total} bytes are equal", files.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_changed_byte_is_detected() {
        let folder = tempfile::tempdir().unwrap();
        let (a, b) = (folder.path().join("a"), folder.path().join("b"));
        let size = 3 * 1024 * 1024 + 1;
        write_random(&a, ByteCount::new(size)).unwrap();
        std::fs::copy(&a, &b).unwrap();
        assert_eq!(check_equal(&a, &b).unwrap(), size);
        let mut bytes = std::fs::read(&b).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        std::fs::write(&b, bytes).unwrap();
        assert!(check_equal(&a, &b).is_err());
    }

    #[test]
    fn missing_unexpected_and_changed_files_are_detected() {
        let folder = tempfile::tempdir().unwrap();
        let (a, b) = (folder.path().join("a"), folder.path().join("b"));
        for side in [&a, &b] {
            std::fs::create_dir_all(side.join("deep")).unwrap();
            std::fs::write(side.join("deep/file"), "text").unwrap();
        }
        assert_eq!(check_equal_folders(&a, &b, &[]).unwrap(), "1 files with 4 bytes are equal");
        assert!(check_equal_folders(&a, &b, &["deep/more"]).is_err());
        std::fs::write(b.join("deep/more"), "").unwrap();
        assert!(check_equal_folders(&a, &b, &[]).is_err());
        assert!(check_equal_folders(&a, &b, &["deep/more"]).is_ok());
        std::fs::write(b.join("deep/file"), "next").unwrap();
        assert!(check_equal_folders(&a, &b, &["deep/more"]).is_err());
    }
}
