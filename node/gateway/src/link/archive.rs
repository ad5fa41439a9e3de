//! A folder as a zip archive, without compression, which is written while it is read.

use std::cell::RefCell;
use std::error::Error;
use std::io::{self, Write};

use pop_dag::unixfs::{self, Attributes, EntryKind, TreeOptions};
use pop_dag::{BlockSource, Cid, is_leaf};
use time::OffsetDateTime;
use zip::write::{FullFileOptions, StreamWriter};
use zip::{CompressionMethod, DateTime, ZipWriter};

/// The ID of the extra field with a time in UTC. The time in the header has no zone.
const EXTENDED_TIMESTAMP: u16 = 0x5455;

type Failure = Box<dyn Error>;

/// A writer that discards all bytes once it is empty. A `ZipWriter` finishes its archive when it is dropped, also after an error.
struct Detachable<'a, W>(&'a RefCell<Option<W>>);

impl<W: Write> Write for Detachable<'_, W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let mut out = self.0.borrow_mut();
        out.as_mut().map_or(Ok(data.len()), |out| out.write(data)).inspect_err(|_| *out = None)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes the files and folders below `root` into a folder `name`. After an error, the archive has no directory. Blocks the thread.
pub(super) fn write(blocks: &dyn BlockSource, root: Cid, name: &str, out: impl Write) -> Result<(), Failure> {
    let out = RefCell::new(Some(out));
    let mut archive = ZipWriter::new_stream(Detachable(&out));
    add_entries(&mut archive, blocks, root, name).inspect_err(|_| drop(out.take()))?;
    archive.finish()?;
    Ok(())
}

fn add_entries(
    archive: &mut ZipWriter<StreamWriter<impl Write>>,
    blocks: &dyn BlockSource,
    root: Cid,
    name: &str,
) -> Result<(), Failure> {
    let now = OffsetDateTime::now_utc();
    let (mut waiting, mut left) = (vec![(root, to_segment(name))], TreeOptions::default().max_entries);
    while let Some((cid, path)) = waiting.pop() {
        let found = (!is_leaf(&cid)).then(|| unixfs::resolve(&cid, &[], blocks)).transpose()?;
        let node = if is_leaf(&cid) { None } else { blocks.block(&cid)? };
        let options =
            entry_options(node.map_or(Attributes::NONE, |node| unixfs::read_attributes(&cid, &node)), now)?;
        match found.map_or((EntryKind::Raw, 0), |found| (found.kind, found.size.get())) {
            (EntryKind::Directory, _) => {
                archive.add_directory(&path, options)?;
                let entries = unixfs::list(&cid, blocks)?;
                left = left.checked_sub(entries.len().try_into()?).ok_or("too many entries")?;
                waiting.extend(
                    entries
                        .iter()
                        .rev()
                        .map(|entry| (entry.cid, format!("{path}/{}", to_segment(&entry.name)))),
                );
            }
            (EntryKind::File | EntryKind::Raw, size) => {
                archive.start_file(path, options.large_file(size >= u32::MAX.into()))?;
                unixfs::read_range(&cid, 0..u64::MAX, blocks, archive, &mut |_| ())?;
            }
            // A symlink could lead a program that unpacks the archive out of its folder.
            (EntryKind::Symlink | EntryKind::Value, _) => {}
        }
    }
    Ok(())
}

fn entry_options(
    stored: Attributes,
    now: OffsetDateTime,
) -> Result<FullFileOptions<'static, 'static>, Failure> {
    let time =
        stored.mtime.and_then(|time| OffsetDateTime::from_unix_timestamp(time.seconds).ok()).unwrap_or(now);
    let year = time.year().try_into().unwrap_or(0);
    let header = DateTime::from_date_and_time(
        year,
        time.month().into(),
        time.day(),
        time.hour(),
        time.minute(),
        time.second(),
    );
    let mut options = FullFileOptions::default()
        .compression_method(CompressionMethod::Stored)
        .last_modified_time(header.unwrap_or_default());
    if let Ok(seconds) = u32::try_from(time.unix_timestamp()) {
        options.add_extra_field(EXTENDED_TIMESTAMP, [&[1][..], &seconds.to_le_bytes()].concat(), false)?;
    }
    Ok(stored.mode.into_iter().fold(options, |options, mode| options.unix_permissions(mode & 0o777)))
}

/// Returns a name that is one segment of a path on every system.
fn to_segment(name: &str) -> String {
    match name {
        "" | "." | ".." => format!("_{name}"),
        _ => name.replace('/', "%2F").replace('\\', "%5C").replace('\0', "%00"),
    }
}
