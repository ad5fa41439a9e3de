//! What the first bytes of a file show, whatever its name is.

use std::io::Read;
use std::path::Path;

use flate2::read::GzDecoder;
use pop_api_error::Result;
use pop_content::has_private_key;
use pop_rpc::PrivateReason;

use crate::files::file_tree::extension;
use crate::private_files::source::SourceFiles;

/// The number of bytes that are read of every file. They tell text from other files, as in browsers, and are the header of a tar file.
const FIRST_READ: u64 = 512;
/// The signatures of zip, 7z, RAR and tar, each with its position.
const ARCHIVES: [(usize, &[u8]); 4] =
    [(0, b"PK\x03\x04"), (0, b"7z\xbc\xaf"), (0, b"Rar!\x1a"), (257, b"ustar")];
/// The number of bytes that gzip gets for its header and its tables of codes.
const GZIP_OVERHEAD: u64 = 4 << 10;
/// The beginnings of databases and their dumps, and of PHP.
const BEGINNINGS: [(&str, PrivateReason); 8] = [
    ("SQLite format 3\0", PrivateReason::Database),
    ("PGDMP", PrivateReason::Database),
    ("--\n-- PostgreSQL database", PrivateReason::Database),
    ("-- MySQL dump", PrivateReason::Database),
    ("-- MariaDB dump", PrivateReason::Database),
    ("-- phpMyAdmin SQL Dump", PrivateReason::Database),
    ("REDIS00", PrivateReason::Database),
    ("<?php", PrivateReason::ServerCode),
];
/// The words without which a host cannot call a script, and a script cannot load the modules of a server.
const MODULE_WORDS: [&str; 3] = ["export", "require", "from"];
/// The size in bytes from which a script counts as a module without a search.
const MAX_PLAIN_SCRIPT: u64 = 64 << 10;
/// The beginning of an armoured public key of PGP.
pub(crate) const PGP_PUBLIC_KEY: &str = "-----BEGIN PGP PUBLIC KEY BLOCK-----";
/// The size in bytes from which a file is not searched, and so does not count as a public key.
const MAX_PUBLIC_KEY: u64 = 256 << 10;

/// Returns whether a `.key` file has armoured public keys of PGP, and no block of another kind. Blocks the thread.
pub(crate) fn is_public_key(path: &str, files: &dyn SourceFiles) -> Result<bool> {
    if !extension(path).eq_ignore_ascii_case("key") {
        return Ok(false);
    }
    let bytes = files.first_bytes(path, MAX_PUBLIC_KEY)?;
    let text = pop_os::text::searchable(&bytes);
    Ok(u64::try_from(bytes.len()) != Ok(MAX_PUBLIC_KEY)
        && text.starts_with(PGP_PUBLIC_KEY)
        && text.matches("-----BEGIN ").count() == text.matches(PGP_PUBLIC_KEY).count())
}

/// Returns the reason if a file begins like a private key, a database, PHP or an archive. Blocks the thread.
pub(crate) fn reason(path: &str, files: &dyn SourceFiles) -> Result<Option<PrivateReason>> {
    let first = unpacked(path, FIRST_READ, files)?;
    let read = |count: u64| match usize::try_from(count) {
        Ok(length) if count <= FIRST_READ => Ok(first[..length.min(first.len())].to_vec()),
        _ => unpacked(path, count, files),
    };
    if has_private_key(Path::new(path), read)? {
        return Ok(Some(PrivateReason::Key));
    }
    // A text can have the letters of a signature, but no zero byte.
    let has =
        |(at, signature): &(usize, &[u8])| first.get(*at..).is_some_and(|rest| rest.starts_with(signature));
    if first.contains(&0) && ARCHIVES.iter().any(has) {
        return Ok(Some(PrivateReason::Archive));
    }
    let start = first.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&first).trim_ascii_start();
    Ok(BEGINNINGS.iter().find(|(text, _)| start.starts_with(text.as_bytes())).map(|(_, reason)| *reason))
}

/// Returns the beginning of a file, unless that has a character which text lacks (WHATWG, MIME Sniffing). Blocks the thread.
pub(crate) fn text(path: &str, files: &dyn SourceFiles) -> Result<Option<String>> {
    let bytes = unpacked(path, FIRST_READ, files)?;
    let is_binary = |byte: &u8| matches!(byte, 0..=8 | 0x0b | 0x0e..=0x1a | 0x1c..=0x1f);
    let is_text = match bytes.as_slice() {
        // In UTF-16, the other byte of each ASCII character is zero.
        [0xff, 0xfe, _, 0, ..] | [0xfe, 0xff, 0, ..] => true,
        other => !other.iter().any(is_binary),
    };
    Ok(is_text.then(|| pop_os::text::searchable(&bytes)))
}

/// Returns whether a file is judged by its unpacked bytes.
pub(crate) fn is_gzip(path: &str) -> bool {
    extension(path).eq_ignore_ascii_case("gz")
}

/// Returns a number of the first bytes of a file, which are unpacked if it is in gzip. Blocks the thread.
fn unpacked(path: &str, count: u64, files: &dyn SourceFiles) -> Result<Vec<u8>> {
    if !is_gzip(path) {
        return files.first_bytes(path, count);
    }
    let packed = files.first_bytes(path, count + GZIP_OVERHEAD)?;
    let mut bytes = Vec::new();
    // The bytes before an error count, because only a part of the file was read.
    let has_failed = GzDecoder::new(packed.as_slice()).take(count).read_to_end(&mut bytes).is_err();
    if has_failed && bytes.is_empty() { files.first_bytes(path, count) } else { Ok(bytes) }
}

/// Returns whether a script has one of [`MODULE_WORDS`] anywhere, or is too long to tell. Blocks the thread.
pub(crate) fn may_be_module(path: &str, files: &dyn SourceFiles) -> Result<bool> {
    let bytes = files.first_bytes(path, MAX_PLAIN_SCRIPT)?;
    let text = pop_os::text::searchable(&bytes);
    Ok(u64::try_from(bytes.len()) == Ok(MAX_PLAIN_SCRIPT)
        || MODULE_WORDS.iter().any(|word| text.contains(word)))
}
