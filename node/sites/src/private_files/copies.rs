//! The names of backups, compressed copies and source maps, which are as private as their originals.

use std::collections::BTreeSet;

use crate::files::file_tree::{extension, split};
use crate::private_files::source::SourceFiles;

/// What editors, downloads, compressors and SQLite append to a name.
const ENDINGS: [&str; 26] = [
    "~", "#", ".backup", ".bak", ".copy", ".old", ".orig", ".save", ".swp", ".tmp", ".7z", ".br", ".bz2",
    ".gz", ".lz", ".lz4", ".lzma", ".part", ".tar", ".xz", ".zip", ".zst", ".map", "-journal", "-shm",
    "-wal",
];
/// The extensions of the formats that compress one file.
const COMPRESSED: [&str; 5] = ["br", "bz2", "gz", "xz", "zst"];
/// What file managers insert before the extension.
const MARKS: [&str; 3] = [" - copy", " copy", " (1)"];

/// Returns the paths of the files of which a file can be a copy, the longest first.
pub(crate) fn originals(path: &str) -> impl Iterator<Item = String> {
    let (folder, name) = split(path);
    std::iter::successors(original(name), |name| original(name)).map(move |name| format!("{folder}{name}"))
}

/// Returns the path of the first original of a compressed file, unless that is an archive.
pub(crate) fn compressed_original(path: &str) -> Option<String> {
    let has_extension = |path: &str, known: &str| extension(path).eq_ignore_ascii_case(known);
    let is_compressed = COMPRESSED.iter().any(|known| has_extension(path, known));
    originals(path).last().filter(|_| is_compressed && !originals(path).any(|own| has_extension(&own, "tar")))
}

/// Returns a name in lower case without the extension of a format that compresses one file, if it has one.
pub(crate) fn without_compression(name: &str) -> Option<&str> {
    name.rsplit_once('.').filter(|(_, end)| COMPRESSED.contains(end)).map(|(stem, _)| stem)
}

/// Returns those of `paths` that are copies of a file which `source` has and `paths` lacks. Blocks the thread.
pub(crate) fn of_left_out<'a>(
    paths: impl Iterator<Item = &'a str> + Clone,
    source: &dyn SourceFiles,
) -> BTreeSet<String> {
    let mut absent: BTreeSet<String> = paths.clone().flat_map(originals).collect();
    for path in paths.clone() {
        absent.remove(path);
    }
    absent.retain(|original| source.has(original));
    paths
        .filter(|path| originals(path).any(|original| absent.contains(&original)))
        .map(str::to_owned)
        .collect()
}

/// Returns a name without the last sign of a copy, if it has one.
fn original(name: &str) -> Option<String> {
    let lower = name.to_ascii_lowercase();
    let is_number_or_date =
        |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || b"-_".contains(&byte));
    let kept = ENDINGS.iter().find_map(|ending| lower.strip_suffix(ending));
    let kept = kept
        .or_else(|| lower.rsplit_once('.').filter(|(_, end)| is_number_or_date(end)).map(|(stem, _)| stem));
    let shorter = if let Some(kept) = kept {
        name.get(..kept.len())?.trim_start_matches('#').to_owned()
    } else {
        let (at, mark) = MARKS.iter().find_map(|mark| Some((lower.find(mark)?, mark)))?;
        [name.get(..at)?, name.get(at + mark.len()..)?].concat()
    };
    Some(shorter).filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sign_of_a_copy_is_taken_off_in_turn() {
        for (path, expected) in [
            ("a/Dump.SQL.2024-01-31.GZ", "a/Dump.SQL.2024-01-31|a/Dump.SQL"),
            ("src/#run.js#", "src/run.js"),
            ("run - Copy.js.map", "run - Copy.js|run.js"),
            ("größe.db-wal", "größe.db"),
            ("a.bak/app.js", ""),
            ("~", ""),
        ] {
            assert_eq!(Vec::from_iter(originals(path)).join("|"), expected);
        }
    }
}
