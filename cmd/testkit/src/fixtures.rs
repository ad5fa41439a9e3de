//! The files in `testdata`, and damaged copies of inputs.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Returns the path of a file or folder in `testdata`.
pub fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testdata").join(name)
}

/// Returns the content of all files in and below `folder` whose names end in `suffix`, in the order of their paths.
///
/// # Errors
/// A folder or file cannot be read.
pub fn read_all(folder: &Path, suffix: &str) -> Result<Vec<Vec<u8>>> {
    let entries = std::fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.sort();
    let mut files = Vec::new();
    for path in paths {
        if path.is_dir() {
            files.extend(read_all(&path, suffix)?);
        } else if path.to_string_lossy().ends_with(suffix) {
            files.push(std::fs::read(path)?);
        }
    }
    Ok(files)
}

/// Returns `input`, and `count` copies in each of which one byte is changed, removed or inserted, or the end is missing.
/// The copies are the same in each run.
pub fn with_mutations(input: &[u8], count: u64) -> impl Iterator<Item = Vec<u8>> {
    let mutate = move |seed| {
        let (mut copy, random) = (input.to_vec(), crate::random_bytes(4, seed));
        let (at, byte) = (usize::from(u16::from_le_bytes([random[0], random[1]])), random[2]);
        match (at.checked_rem(copy.len()), random[3] % 6) {
            (None, _) => copy.push(byte),
            (Some(at), 0) => copy.insert(at, byte),
            (Some(at), 1) => drop(copy.drain(at..=at)),
            (Some(at), 2) => copy.truncate(at),
            (Some(at), 3) => copy[at] = byte,
            (Some(at), _) => copy[at] ^= 1 << (byte % 8),
        }
        copy
    };
    std::iter::once(input.to_vec()).chain((0..count).map(mutate))
}
