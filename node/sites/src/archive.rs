//! Reads the files of a deploy from a tar, tar.gz or zip archive. No name reaches a file system.

pub(crate) mod archive_file;
mod gzip;
mod zip_directory;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::PathBuf;

use futures::StreamExt;
use pop_api_error::{ApiError, Result};
use pop_dag::unixfs::{ChunkingOptions, ImportError, add_file};
use pop_dag::{BlockSink, Buf};
use pop_rpc::ErrorCode;
use pop_server::hosts::DeployBody;
use pop_units::ByteCount;
use tar::EntryType;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use self::gzip::GzipMembers;
use crate::files::file_tree::{folders, split};
use crate::files::listing::{Listing, check_path, check_size};
use crate::private_files::source::is_read_when_left_out;
use crate::walk::archive::{ArchiveExtras, SPARSE_FOLDER};
use crate::walk::left_out::PATH_MEMORY;

/// The size of a header, and of each of the two empty blocks at the end of an archive.
const BLOCK: u64 = 512;
/// The maximum size of the headers of an entry, which are kept in memory.
const MAX_HEADERS: u64 = 64 << 10;
/// The maximum size of the padding after the last entry. `tar` pads to 10 KiB by default.
const MAX_PADDING: u64 = 4 << 20;

/// An archive that a client is sending.
pub struct Archive {
    /// The body of the request.
    pub body: DeployBody,
    /// The maximum size of the unpacked archive.
    pub limit: ByteCount,
}

/// A blocking reader of a request's body, which fails once `stop` is cancelled.
pub(crate) struct BodyReader {
    pub(crate) body: DeployBody,
    pub(crate) stop: CancellationToken,
    pub(crate) runtime: Handle,
    pub(crate) piece: Buf,
}

impl Read for BodyReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let next = self.runtime.block_on(self.stop.run_until_cancelled(self.body.next()));
            match next.ok_or(io::ErrorKind::ConnectionAborted)? {
                Some(piece) => self.piece = piece?,
                None => return Ok(0),
            }
        }
        let length = self.piece.len().min(into.len());
        into[..length].copy_from_slice(&self.piece.split_to(length));
        Ok(length)
    }
}

/// A reader that fails when it has returned as many bytes as its owner has allowed.
struct MeteredReader<'a> {
    inner: Box<dyn Read + 'a>,
    allowed: &'a Cell<u64>,
}

impl Read for MeteredReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = self.inner.read(into)?;
        let left = self.allowed.get().checked_sub(ByteCount::of(&into[..length]).get());
        self.allowed
            .set(left.ok_or_else(|| io::Error::other("an entry, its headers or the padding are too long"))?);
        Ok(length)
    }
}

/// The entries of an archive, with the hidden ones.
#[derive(Debug)]
pub(crate) struct Unpacked {
    pub(crate) listing: Listing,
    pub(crate) extras: ArchiveExtras,
    /// Whether an entry is the top itself, so that the archive was made inside of the site's directory.
    has_top: bool,
    limit: ByteCount,
    /// How many more bytes the archive may have.
    left: u64,
}

/// Writes the files of an archive to `sink`, and adds them to an empty listing. Blocks the thread.
pub(crate) fn unpack(
    mut input: impl Read,
    limit: ByteCount,
    temp_dir: Option<PathBuf>,
    listing: Listing,
    sink: &mut dyn BlockSink,
) -> Result<Unpacked> {
    let mut magic = [0; 4];
    input.read_exact(&mut magic).map_err(unreadable)?;
    let input = magic.as_slice().chain(input);
    let mut unpacked =
        Unpacked { listing, extras: ArchiveExtras::default(), has_top: false, limit, left: limit.get() };
    match magic {
        [b'P', b'K', 3, 4] | [b'P', b'K', 5, 6] => unpacked.read_zip(spool(input, temp_dir)?, sink)?,
        [0x1f, 0x8b, ..] => unpacked.read_tar(Box::new(GzipMembers::new(input)), sink)?,
        _ => unpacked.read_tar(Box::new(input), sink)?,
    }
    Ok(unpacked)
}

impl Unpacked {
    /// Makes a folder the top, if it has all entries except those that macOS adds.
    pub(crate) fn strip_folder(&mut self) {
        let is_added =
            |path: &&String| ["__MACOSX/", "._", ".DS_Store"].iter().any(|start| path.starts_with(start));
        let paths = self.listing.files.keys().chain(self.listing.links.keys()).filter(|path| !is_added(path));
        let mut tops = paths.map(|path| folders(path).nth(1));
        let first =
            tops.next().flatten().filter(|top| !top.starts_with('.') && !top.starts_with(SPARSE_FOLDER));
        let Some(top) = first.filter(|_| !self.has_top && tops.all(|top| top == first)).map(str::to_owned)
        else {
            return;
        };
        let strip = |path: &String| path.strip_prefix(&top).map(str::to_owned);
        let Listing { files, links, .. } = &mut self.listing;
        strip_paths(files, &top);
        strip_paths(links, &top);
        let ArchiveExtras { special, unread, closed } = &mut self.extras;
        for paths in [special, unread, closed] {
            *paths = paths.iter().filter_map(strip).collect();
        }
    }

    fn read_tar(&mut self, inner: Box<dyn Read + '_>, sink: &mut dyn BlockSink) -> Result<()> {
        let allowed = Cell::new(MAX_HEADERS);
        let mut archive = tar::Archive::new(MeteredReader { inner, allowed: &allowed });
        for entry in archive.entries().map_err(unreadable)? {
            let mut entry = entry.map_err(unreadable)?;
            self.count(entry.size().saturating_add(MAX_HEADERS - allowed.get()))?;
            allowed.set(entry.size());
            let (path, target) =
                (clean_path(&entry.path_bytes())?, entry.link_name_bytes().unwrap_or_default().into_owned());
            self.note_mode(&path, entry.header().mode().ok(), entry.header().entry_type().is_dir())?;
            self.has_top |= path.is_empty() && entry.header().entry_type().is_dir();
            match entry.header().entry_type() {
                EntryType::Directory | EntryType::XGlobalHeader => {}
                _ if !self.admit(&path, target.len())? => {}
                EntryType::Regular | EntryType::Continuous => {
                    self.add_file(path, entry.size(), &mut entry, sink)?
                }
                EntryType::Symlink => {
                    _ = self.listing.links.insert(path, pop_units::name::to_text(&target).into_owned())
                }
                kind => {
                    // A hard link does not bring back a hidden file, unless its own rules count.
                    let is_allowed = |target: &String| {
                        !format!("/{target}").contains("/.") || is_read_when_left_out(&path)
                    };
                    let target = Some(clean_path(&target)?).filter(is_allowed);
                    match target
                        .and_then(|target| self.listing.files.get(&target).cloned())
                        .filter(|_| kind.is_hard_link())
                    {
                        Some(file) => {
                            self.count(file.size.get())?;
                            self.listing.files.insert(path, file);
                        }
                        None => _ = self.extras.special.insert(path),
                    }
                }
            }
            io::copy(&mut entry, &mut io::sink()).map_err(unreadable)?;
            allowed.set(MAX_HEADERS);
        }
        // An archive that was cut lacks its last empty block. Reading to the end also verifies the checksum of gzip.
        allowed.set(MAX_PADDING);
        if io::copy(&mut archive.into_inner(), &mut io::sink()).map_err(unreadable)? < BLOCK {
            return Err(unreadable(io::ErrorKind::UnexpectedEof.into()));
        }
        Ok(())
    }

    fn read_zip(&mut self, file: File, sink: &mut dyn BlockSink) -> Result<()> {
        let mut archive =
            zip_directory::open(io::BufReader::new(file), self.listing.memory())?.map_err(zip_error)?;
        for index in 0..archive.len() {
            let entry = archive.by_index(index).map_err(zip_error)?;
            // Programs write UTF-8 without its flag, and backslashes on Windows.
            let name = str::from_utf8(entry.name_raw())
                .map(Into::into)
                .or_else(|_| entry.name())
                .map_err(zip_error)?
                .replace('\\', "/");
            let path = clean_path(name.as_bytes())?;
            let size = entry.size();
            let is_link = entry.is_symlink();
            self.count(size.saturating_add(BLOCK))?;
            self.note_mode(&path, entry.unix_mode(), name.ends_with('/'))?;
            let (allowed, mut target) =
                (Cell::new(if is_link { size.min(MAX_HEADERS) } else { size }), String::new());
            let mut content = MeteredReader { inner: Box::new(entry), allowed: &allowed };
            if is_link {
                content.read_to_string(&mut target).map_err(unreadable)?;
            }
            if name.ends_with('/') || !self.admit(&path, target.len())? {
                continue;
            }
            if is_link {
                self.listing.links.insert(path, target);
            } else {
                self.add_file(path, size, &mut content, sink)?;
            }
        }
        Ok(())
    }

    /// Records an entry that is closed to other users. Some programs write no modes.
    fn note_mode(&mut self, path: &str, mode: Option<u32>, is_directory: bool) -> Result<()> {
        let open = if is_directory { 0o005 } else { 0o004 };
        if mode.is_some_and(|mode| mode & 0o777 != 0 && mode & open == 0) {
            self.listing.reserve(PATH_MEMORY + path.len())?;
            self.extras.closed.insert(path.to_owned());
        }
        Ok(())
    }

    /// Counts unpacked bytes against the limit.
    fn count(&mut self, size: u64) -> Result<()> {
        let too_large =
            || invalid(format!("the unpacked archive is larger than {}, the limit of uploads", self.limit));
        self.left = self.left.checked_sub(size).ok_or_else(too_large)?;
        Ok(())
    }

    /// Checks the path of a new entry, and returns whether the entry is read.
    fn admit(&mut self, path: &str, target_length: usize) -> Result<bool> {
        let unread =
            folders(path).map(|folder| folder.trim_end_matches('/')).find(|folder| split(folder).1 == ".git");
        if let Some(folder) = unread {
            if self.extras.unread.insert(folder.to_owned()) {
                self.listing.reserve(PATH_MEMORY + folder.len())?;
            }
            return Ok(false);
        }
        self.listing.admit(path)?;
        self.listing.reserve(target_length)?;
        if self.listing.files.contains_key(path) || self.listing.links.contains_key(path) {
            return Err(invalid(format!("two files are named {path:?}")));
        }
        Ok(true)
    }

    fn add_file(
        &mut self,
        path: String,
        size: u64,
        content: &mut dyn Read,
        sink: &mut dyn BlockSink,
    ) -> Result<()> {
        // A folder can still become the top. Its files with rules are checked when they are read.
        if !path.contains('/') {
            check_size(&path, ByteCount::new(size))?;
        }
        let file = add_file(content, &ChunkingOptions::default(), sink, &mut |_| {}).map_err(import_error)?;
        self.listing.files.insert(path, file.into());
        Ok(())
    }
}

/// Keeps the entries below a folder, without that in their paths. It holds no second copy of them.
fn strip_paths<T>(entries: &mut BTreeMap<String, T>, folder: &str) {
    for (path, value) in std::mem::take(entries) {
        entries.extend(path.strip_prefix(folder).map(|path| (path.to_owned(), value)));
    }
}

/// Copies a zip archive to a file without a name, because its list of entries is at its end. Blocks the thread.
fn spool(mut input: impl Read, directory: Option<PathBuf>) -> Result<File> {
    let directory = directory.unwrap_or_else(std::env::temp_dir);
    let failed = |error: io::Error| {
        ApiError::new(ErrorCode::Storage, format!("cannot write to {}: {error}", directory.display()))
    };
    let (mut file, mut piece) = (tempfile::tempfile_in(&directory).map_err(failed)?, vec![0; 64 << 10]);
    loop {
        match input.read(&mut piece).map_err(unreadable)? {
            0 => return Ok(file),
            length => file.write_all(&piece[..length]).map_err(failed)?,
        }
    }
}

/// Returns a path of the archive without `./` and empty parts.
fn clean_path(path: &[u8]) -> Result<String> {
    let parts = path.split(|byte| *byte == b'/').filter(|part| !matches!(part, [] | [b'.']));
    let parts: Vec<_> = parts.map(pop_units::name::to_text).collect();
    if path.starts_with(b"/") || parts.iter().any(|part| part == "..") {
        return Err(invalid(format!("the path {:?} leads out of the site", String::from_utf8_lossy(path))));
    }
    let path = parts.join("/");
    check_path(&path)?;
    Ok(path)
}

fn import_error(error: ImportError) -> ApiError {
    match error {
        ImportError::Read(error) => unreadable(error),
        other => other.into(),
    }
}

fn zip_error(error: zip::result::ZipError) -> ApiError {
    let failure = invalid(format!("cannot read the zip archive: {error}"));
    if matches!(error, zip::result::ZipError::CompressionMethodNotSupported(_)) {
        return failure.with_hint("create it with the method Deflate, or as a tar.gz");
    }
    failure
}

fn unreadable(error: io::Error) -> ApiError {
    invalid(format!("the body is not a complete tar, tar.gz or zip archive: {error}"))
}

fn invalid(message: String) -> ApiError {
    ApiError::new(ErrorCode::BadInput, message)
}

#[cfg(test)]
mod tests;
