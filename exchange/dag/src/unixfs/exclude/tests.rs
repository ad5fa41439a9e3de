use std::fs;
use std::os::unix::fs::symlink;

use super::*;
use crate::MemoryBlocks;
use crate::unixfs::{
    AddOptions, ChunkingOptions, EntryKind, SkippedEntries, add_path, add_tree, list, resolve,
};

/// Creates a tree. Names that end in `/` are directories, all others are files with the given content.
fn tree(files: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        match name.ends_with('/') {
            true => fs::create_dir_all(path).unwrap(),
            false => fs::write(path, text).unwrap(),
        }
    }
    dir
}

/// Imports a tree. Returns the paths of the imported entries, with a slash after directories, and the skipped entries.
fn added(dir: &Path, exclude: &[&str]) -> Result<(Vec<String>, SkippedEntries), ImportError> {
    let exclude = ExcludePatterns::new(exclude.iter().copied()).unwrap();
    let options = AddOptions { exclude, ..AddOptions::default() };
    let mut memory = MemoryBlocks::new();
    let (root, left_out) = add_tree(dir, &options, &ChunkingOptions::default(), &mut memory, &mut |_| ())?;
    let (mut all, mut waiting) = (Vec::new(), vec![(String::new(), root.cid)]);
    while let Some((prefix, cid)) = waiting.pop() {
        for entry in list(&cid, &memory).unwrap() {
            let path = format!("{prefix}{}", entry.name);
            match resolve(&entry.cid, &[], &memory).unwrap().kind {
                EntryKind::Directory => {
                    waiting.push((format!("{path}/"), entry.cid));
                    all.push(format!("{path}/"));
                }
                _ => all.push(path),
            }
        }
    }
    all.sort();
    Ok((all, left_out))
}

#[test]
fn patterns_match_as_in_git() {
    let dir = tree(&[
        ("a.log", ""),
        ("keep.log", ""),
        ("build/out", ""),
        ("sub/a.log", ""),
        ("sub/build/out", ""),
        ("sub/file", ""),
        (".hidden", ""),
    ]);
    let table: [(&[&str], &[&str], u64); 6] = [
        (
            &["*.log", "!keep.log"],
            &[
                ".hidden",
                "build/",
                "build/out",
                "keep.log",
                "sub/",
                "sub/build/",
                "sub/build/out",
                "sub/file",
            ],
            2,
        ),
        (
            &["/build"],
            &[".hidden", "a.log", "keep.log", "sub/", "sub/a.log", "sub/build/", "sub/build/out", "sub/file"],
            1,
        ),
        (&["build/", "sub/*.log"], &[".hidden", "a.log", "keep.log", "sub/", "sub/file"], 3),
        // Entries below an excluded directory cannot be re-included.
        (&["sub", "!sub/file", "#build", ""], &[".hidden", "a.log", "build/", "build/out", "keep.log"], 1),
        (
            &["file/"],
            &[
                ".hidden",
                "a.log",
                "build/",
                "build/out",
                "keep.log",
                "sub/",
                "sub/a.log",
                "sub/build/",
                "sub/build/out",
                "sub/file",
            ],
            0,
        ),
        (&["*"], &[], 5),
    ];
    for (patterns, expected, excluded) in table {
        let (all, left_out) = added(dir.path(), patterns).unwrap();
        assert_eq!(
            (all.as_slice(), left_out.excluded),
            (expected.iter().map(|path| (*path).to_owned()).collect::<Vec<_>>().as_slice(), excluded),
            "{patterns:?}"
        );
    }
}

#[test]
fn caller_patterns_take_precedence_over_ignore_files() {
    let dir = tree(&[
        (IGNORE_FILE, "\u{feff}# secrets\r\n*.key\r\n/only-here\r\n"),
        ("a.key", ""),
        ("only-here", ""),
        ("sub/.popignore", "!public.key\nlocal"),
        ("sub/public.key", ""),
        ("sub/other.key", ""),
        ("sub/only-here", ""),
        ("sub/local", ""),
        ("local", ""),
    ]);
    let all = [".popignore", "local", "sub/", "sub/.popignore", "sub/only-here", "sub/public.key"];
    assert_eq!(added(dir.path(), &[]).unwrap().0, all);
    let (with, left_out) = added(dir.path(), &["public.key", "!a.key", IGNORE_FILE]).unwrap();
    assert_eq!(with, ["a.key", "local", "sub/", "sub/only-here"]);
    assert_eq!(left_out, SkippedEntries { excluded: 6, ..SkippedEntries::default() });
}

#[test]
fn ignore_files_are_read_as_people_save_and_type_them() {
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let typed = [
        "*.log\r.env\r",
        "  .env\u{200b}\n",
        "\u{a0}.env\t# secrets [z-a]\n",
        "./site/.env",
        r".\site\.env",
        "\".env\"",
    ];
    let files = typed.map(|text| text.as_bytes().to_vec());
    for file in files.into_iter().chain([utf16("\u{feff}.env\r\n")]) {
        let dir = tree(&[("site/.env", ""), ("site/a", "")]);
        fs::write(dir.path().join(IGNORE_FILE), &file).unwrap();
        assert_eq!(added(dir.path(), &[]).unwrap().0, [".popignore", "site/", "site/a"], "{file:?}");
    }
    let dir = tree(&[("site/.env", ""), ("site/a", "")]);
    assert_eq!(added(dir.path(), &["./site/.env"]).unwrap().0, ["site/", "site/a"]);
}

#[test]
fn names_with_spaces_and_signs_are_excluded_as_in_git() {
    let patterns = " a\nb\\ \nc # d\ntrack \\#1\n\\#e\n\\*\n.popignore";
    let names = [" a", "b ", "c # d", "track #1", "#e", "*", "track", "b"];
    let dir = tree(&names.map(|name| (name, "")));
    fs::write(dir.path().join(IGNORE_FILE), patterns).unwrap();
    assert_eq!(added(dir.path(), &[]).unwrap().0, ["b", "track"]);
}

#[test]
fn ambiguous_patterns_and_those_without_effect_are_refused() {
    for pattern in [".env #secrets", "../.env", r"logs\*"] {
        let dir = tree(&[(IGNORE_FILE, &format!("# mine\r{pattern}\r"))]);
        assert!(matches!(added(dir.path(), &[]), Err(ImportError::Pattern { line: 2, .. })), "{pattern}");
    }
}

#[test]
fn excluded_entries_do_not_affect_the_cid() {
    let (whole, rest) = (tree(&[("a", "1"), ("b", "2")]), tree(&[("a", "1")]));
    let cid = |dir: &Path, exclude: &[&str]| {
        let options = AddOptions {
            exclude: ExcludePatterns::new(exclude.iter().copied()).unwrap(),
            ..AddOptions::default()
        };
        add_tree(dir, &options, &ChunkingOptions::default(), &mut MemoryBlocks::new(), &mut |_| ())
            .unwrap()
            .0
            .cid
    };
    assert_eq!(cid(whole.path(), &["b"]), cid(rest.path(), &[]));
    // The path to import is never excluded itself.
    assert_eq!(cid(&rest.path().join("a"), &["a"]), cid(&rest.path().join("a"), &[]));
}

#[test]
fn error_for_an_invalid_pattern_has_its_file_and_line() {
    let refused = ExcludePatterns::new(["fine", "[z-a]"]).unwrap_err();
    assert_eq!(refused.pattern, "[z-a]");
    let dir = tree(&[("sub/.popignore", "fine\n[z-a]\n"), ("sub/a", "")]);
    let file = dir.path().join("sub").join(IGNORE_FILE);
    assert!(
        matches!(added(dir.path(), &[]), Err(ImportError::Pattern { path, line: 2, .. }) if path == file)
    );
    fs::write(&file, b"caf\xe9").unwrap();
    assert!(matches!(added(dir.path(), &[]), Err(ImportError::Io { path, .. }) if path == file));
    fs::write(&file, vec![b'\n'; 1 << 21]).unwrap();
    assert!(matches!(added(dir.path(), &[]), Err(ImportError::Io { path, .. }) if path == file));
    // As in git, symlinks are not followed: another user could control their target.
    fs::remove_file(&file).unwrap();
    symlink("a", &file).unwrap();
    assert!(matches!(added(dir.path(), &[]), Err(ImportError::Io { path, .. }) if path == file));
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    assert_eq!(added(dir.path(), &[]).unwrap().0, ["sub/", "sub/.popignore/", "sub/a"]);
}

#[test]
fn the_patterns_that_apply_to_one_directory_are_limited() {
    let lines =
        |count: usize, end: &str| (0..count).map(|n| format!("{n}{end}\n")).collect::<Vec<_>>().concat();
    let half = lines(MAX_WILDCARDS / 2 + 1, "-*.a");
    for (files, expected) in [
        (vec![(".popignore", lines(MAX_PATTERNS, ""))], None),
        (vec![(".popignore", lines(MAX_PATTERNS + 1, ""))], Some("10000 patterns")),
        (vec![(".popignore", "a".repeat(MAX_PATTERN_BYTES + 1))], Some("256 KiB of patterns")),
        (vec![(".popignore", lines(MAX_WILDCARDS, "-*.a"))], None),
        (vec![(".popignore", lines(50_000, "-*.a"))], Some("1000 patterns with wildcards")),
        (vec![(".popignore", "?".repeat(MAX_WILDCARD_BYTES + 1))], Some("32 KiB of patterns with wildcards")),
        (vec![(".popignore", "# *\n\n".repeat(MAX_PATTERNS + 1))], None),
        (vec![("a/.popignore", half.clone()), ("b/.popignore", half.clone())], None),
        (vec![(".popignore", half.clone()), ("b/.popignore", half)], Some("1000 patterns with wildcards")),
    ] {
        let dir = tree(&Vec::from_iter(files.iter().map(|(name, text)| (*name, text.as_str()))));
        let limit = added(dir.path(), &[]).err().map(|error| match error {
            ImportError::TooManyPatterns { limit, .. } => limit,
            other => other.to_string(),
        });
        assert_eq!(limit.as_deref(), expected);
    }
}

#[test]
fn pipes_and_sockets_are_skipped_and_reported() {
    let dir = tree(&[("a", ""), ("sub/b", "")]);
    let (socket, pipe) = (dir.path().join("sub/socket"), dir.path().join("pipe"));
    let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    pop_os::create_fifo(&pipe).unwrap();
    let (all, left_out) = added(dir.path(), &[]).unwrap();
    assert_eq!(all, ["a", "sub/", "sub/b"]);
    let expected = vec![(pipe.clone(), "pipe"), (socket, "socket")];
    assert_eq!(left_out, SkippedEntries { excluded: 0, special: 2, special_first: expected });
    let alone = add_path(&pipe, &ChunkingOptions::default(), &mut MemoryBlocks::new(), &mut |_| ());
    assert!(matches!(alone, Err(ImportError::Special { what: "pipe", .. })));
}

#[test]
fn braces_match_themselves_and_alternatives() {
    let patterns = "{3F25}.json\n{{name}}/\n*.{log,tmp}\n[{]a\n.popignore";
    let names = ["{3F25}.json", "{{name}}/a", "a.log", "{a", "kept"].map(|name| (name, ""));
    let dir = tree(&[&names[..], &[(IGNORE_FILE, patterns)]].concat());
    assert_eq!(added(dir.path(), &[]).unwrap().0, ["kept"]);
}
