//! Tests of valid, damaged and oversized archives.

use pop_dag::MemoryBlocks;
use pop_testkit::fixtures::with_mutations;

use super::*;
use crate::walk::archive::{FilteredArchive, filter};

/// Returns an archive. The content of a link is its target.
fn tar(entries: &[(&str, EntryType, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, kind, content) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(*kind);
        // The setter refuses the paths that some tests need.
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        let is_link = kind.is_hard_link() || kind.is_symlink();
        if is_link {
            header.set_link_name(content).unwrap();
        }
        let content = if is_link { "" } else { content };
        header.set_size(content.len().try_into().unwrap());
        header.set_cksum();
        builder.append(&header, content.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut packed = Vec::new();
    flate2::read::GzEncoder::new(plain, flate2::Compression::fast()).read_to_end(&mut packed).unwrap();
    packed
}

/// Returns the paths of the files and symlinks, and the warnings.
fn read(archive: &[u8]) -> Result<(String, Vec<String>)> {
    let mut blocks = MemoryBlocks::new();
    let unpacked = unpack(archive, ByteCount::MIB, None, Listing::default(), &mut blocks)?;
    let FilteredArchive { tree, warnings, .. } = filter(&blocks, unpacked.listing, &unpacked.extras)?;
    Ok((
        tree.below("").chain(tree.listing.links.keys().map(String::as_str)).collect::<Vec<_>>().join(" "),
        warnings,
    ))
}

/// Returns a zip archive as a pipe gets it, with the sizes after the files.
fn zip(files: &[(&str, &str)]) -> Vec<u8> {
    let (mut writer, options) =
        (zip::ZipWriter::new_stream(Vec::new()), zip::write::SimpleFileOptions::default());
    for (path, content) in files {
        writer.start_file(*path, options).unwrap();
        writer.write_all(content.as_bytes()).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

fn site() -> Vec<u8> {
    tar(&[
        ("pax_global_header", EntryType::XGlobalHeader, "13 comment=a\n"),
        ("./", EntryType::Directory, ""),
        ("./index.html", EntryType::Regular, "hello"),
        ("./copy.html", EntryType::Link, "./index.html"),
        ("./link", EntryType::Symlink, "index.html"),
        ("./.env", EntryType::Regular, "secret"),
        ("./env", EntryType::Link, "./.env"),
        ("a/.git/config", EntryType::Regular, "secret"),
        (".well-known/security.txt", EntryType::Regular, "contact"),
    ])
}

#[test]
fn linked_patterns_and_sparse_files_are_refused() {
    for (path, kind, expected) in [
        (".popignore", EntryType::Symlink, "is a link"),
        ("a/.popignore", EntryType::Fifo, "is a link"),
        ("./GNUSparseFile.0/a.bin", EntryType::Regular, "sparse"),
    ] {
        let archive = tar(&[(".gitignore", EntryType::Regular, "a"), (path, kind, ".gitignore")]);
        assert!(read(&archive).unwrap_err().0.message.contains(expected), "{path}");
    }
}

#[test]
fn only_visible_files_are_unpacked() {
    for archive in [site(), gzip(&site())] {
        let (paths, warnings) = read(&archive).unwrap();
        assert_eq!(paths, ".well-known/security.txt copy.html index.html link");
        let named: Vec<_> = warnings.iter().map(|warning| warning.split(',').next().unwrap()).collect();
        assert_eq!(named, ["left out env", "left out .env", "left out a/.git"]);
    }
}

#[test]
fn popignore_includes_only_the_hidden_files_that_it_names() {
    let files = ["tags\\.NET\\ü.html", "a/.env.html", "a/draft", "a/.b/c", ".cache/d", ".nojekyll"]
        .map(|path| (path, "text"));
    let patterns = [("a/.popignore", "draft"), (".popignore", "!.NET/\n!*.html\n!a/*\n.cache")];
    let (paths, warnings) = read(&zip(&[&files[..], &patterns].concat())).unwrap();
    assert_eq!((paths.as_str(), warnings.len()), ("tags/.NET/ü.html", 2), "{warnings:?}");
}

#[test]
fn an_archive_that_was_cut_is_refused() {
    for archive in [site(), gzip(&site()), zip(&[("a", "b")])] {
        for length in (0..archive.len()).step_by(if archive.len() > 1024 { 128 } else { 1 }) {
            assert_eq!(read(&archive[..length]).unwrap_err().0.code, ErrorCode::BadInput, "{length}");
        }
    }
}

#[test]
fn mistakes_are_named() {
    let file = EntryType::Regular;
    let large = "a".repeat(1 << 20);
    for (archive, expected) in [
        (tar(&[("../a", file, "")]), "leads out of the site"),
        (tar(&[("/etc/a", file, "")]), "leads out of the site"),
        (tar(&[("a", file, ""), ("./a", file, "")]), "two files are named"),
        (gzip(&tar(&[(".hidden", file, &large)])), "larger than 1"),
        (tar(&[("a", file, &large[1 << 19..]), ("b", EntryType::Link, "a")]), "larger than 1"),
        (gzip(&tar(&[("name", EntryType::GNULongName, &large), ("a", file, "")])), "too long"),
        (b"7z".repeat(600), "not a complete tar"),
        (zip(&[("../a", "")]), "leads out of the site"),
        (zip(&[("a", &large)]), "larger than 1"),
    ] {
        let message = read(&archive).unwrap_err().0.message;
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn the_list_of_a_zip_archive_needs_memory_even_if_no_entry_is_read() {
    let names: Vec<_> = (0..1000).map(|number| format!(".git/{number}")).collect();
    let archive = zip(&Vec::from_iter(names.iter().map(|name| (name.as_str(), ""))));
    for (kib, is_accepted) in [(100, false), (1000, true)] {
        let budget = pop_server::MemoryBudget::new(ByteCount::new(kib << 10));
        let listing = Listing::new(crate::deploy_memory::DeployMemory::new(&budget));
        let error = unpack(&archive[..], ByteCount::MIB, None, listing, &mut MemoryBlocks::new()).err();
        assert_eq!(error.map(|error| error.0.code), (!is_accepted).then_some(ErrorCode::Refused));
    }
}

#[test]
fn damaged_archives_are_read_or_refused_as_bad_input() {
    for archive in
        [site(), zip(&[("a", "b"), ("c/d", "e")])].iter().flat_map(|archive| with_mutations(archive, 300))
    {
        assert!(read(&archive).err().is_none_or(|error| error.0.code == ErrorCode::BadInput));
    }
}

#[test]
fn an_only_folder_becomes_the_top_unless_the_archive_was_made_above_it() {
    let page = ("./docs/index.html", EntryType::Regular, "a");
    for (entries, expected) in
        [(&[page][..], "index.html"), (&[("./", EntryType::Directory, ""), page], "docs/index.html")]
    {
        let mut unpacked =
            unpack(&tar(entries)[..], ByteCount::MIB, None, Listing::default(), &mut MemoryBlocks::new())
                .unwrap();
        unpacked.strip_folder();
        assert_eq!(Vec::from_iter(unpacked.listing.files.into_keys()), [expected]);
    }
}

#[test]
fn closed_files_stay_out_unless_a_umask_has_closed_all() {
    for (page_mode, expected) in [(0o644, "index.html"), (0o600, "a.txt index.html")] {
        let mut archive = tar::Builder::new(Vec::new());
        for (path, mode) in [("top/index.html", page_mode), ("top/a.txt", 0o600), ("__MACOSX/._top", 0o644)] {
            let mut header = tar::Header::new_gnu();
            header.set_size(0);
            header.set_mode(mode);
            archive.append_data(&mut header, path, io::empty()).unwrap();
        }
        let mut blocks = MemoryBlocks::new();
        let mut unpacked =
            unpack(&archive.into_inner().unwrap()[..], ByteCount::MIB, None, Listing::default(), &mut blocks)
                .unwrap();
        unpacked.strip_folder();
        let FilteredArchive { tree, warnings, .. } =
            filter(&blocks, unpacked.listing, &unpacked.extras).unwrap();
        assert_eq!(Vec::from_iter(tree.below("")).join(" "), expected);
        assert_eq!(warnings.is_empty(), expected.contains("a.txt"));
    }
}

#[test]
fn a_sparse_file_that_is_left_out_fails_no_deploy() {
    let archive = tar(&[
        ("index.html", EntryType::Regular, "page"),
        (".popignore", EntryType::Regular, "*.img"),
        ("GNUSparseFile.0/disk.img", EntryType::Regular, "a"),
        (".cache/GNUSparseFile.0/data", EntryType::Regular, "a"),
    ]);
    assert_eq!(read(&archive).unwrap().0, "index.html");
}
