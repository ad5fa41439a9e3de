//! Derives the index of a root from its CARs.

use object_store::path::Path;
use pop_dag::{Buf, Cid};
use pop_units::ByteCount;

use crate::Error;
use crate::bucket::Bucket;
use crate::index::{IndexBuilder, RootIndex, StoredCar};
use crate::object_names::{cars_path, index_path};

/// The size of the fixed header of a CAR of version 2, which the inner CAR follows.
const FIXED_HEADER: u64 = 51;
/// The position of the size of the inner CAR in that header.
const DATA_SIZE_AT: usize = 35;
/// The maximum size of the length and the CID of a section.
const MAX_HEAD: u64 = 256;
/// The amount that one request reads: the heads of many small blocks, and little of a large one.
const WINDOW: u64 = 64 << 10;

/// Returns the index of a root according to the heads of the sections in its CARs. Cancel safe.
pub(crate) async fn derive_index(bucket: &Bucket, root: Cid) -> Result<RootIndex, Error> {
    let lost = |reason: &str| bucket.damaged(&index_path(&root), reason.to_owned());
    let mut cars = bucket.list(&cars_path(&root)).await?;
    cars.retain(|car| car.location.extension() == Some("car"));
    cars.sort_by(|left, right| left.location.cmp(&right.location));
    if cars.is_empty() {
        return Err(lost("it is missing or invalid, and the root has no CARs"));
    }
    let mut index = IndexBuilder::new(root);
    for (number, car) in cars.iter().enumerate() {
        let name = car.location.filename().unwrap_or_default().to_owned();
        if !name.starts_with(&format!("{number:05}-")) {
            return Err(lost("it is missing or invalid, and a CAR of the root is missing"));
        }
        let scan = CarScan { bucket, path: &car.location, size: car.size, start: 0, window: Buf::new() };
        scan.add_blocks(&mut index).await?;
        index.end_car(StoredCar { name, size: car.size });
    }
    RootIndex::parse(&root, index.finish().concat().into()).map_err(lost)
}

/// A pass over the sections of a CAR that skips the data of large blocks.
struct CarScan<'a> {
    bucket: &'a Bucket,
    path: &'a Path,
    size: u64,
    /// The offset of `window` in the CAR.
    start: u64,
    window: Buf,
}

impl CarScan<'_> {
    async fn add_blocks(mut self, index: &mut IndexBuilder) -> Result<(), Error> {
        let header = self.read_head(0).await?;
        let data_size = header.get(DATA_SIZE_AT..).and_then(<[u8]>::first_chunk::<8>).copied();
        let end = data_size.map(|size| u64::from_le_bytes(size).saturating_add(FIXED_HEADER));
        let end = end.filter(|end| *end <= self.size).ok_or_else(|| self.invalid())?;
        let mut offset = FIXED_HEADER;
        while offset < end {
            let head = self.read_head(offset).await?;
            let (length, rest) = split_varint(&head).ok_or_else(|| self.invalid())?;
            let body = offset.saturating_add(ByteCount::of(&head).get() - ByteCount::of(rest).get());
            let next = body.checked_add(length).filter(|next| *next <= end).ok_or_else(|| self.invalid())?;
            // The first section is the header of the inner CAR.
            if offset > FIXED_HEADER {
                let cid = Cid::read_bytes(rest).map_err(|_| self.invalid())?;
                let data = body.saturating_add(ByteCount::of(&cid.to_bytes()).get());
                let size = next.checked_sub(data).ok_or_else(|| self.invalid())?;
                index.add(&cid, data, ByteCount::new(size));
            }
            offset = next;
        }
        Ok(())
    }

    /// Returns the bytes from an offset on: at least [`MAX_HEAD`], or all that are left. Offsets must not decrease.
    async fn read_head(&mut self, offset: u64) -> Result<Buf, Error> {
        if offset >= self.size {
            return Err(self.invalid());
        }
        let window_end = self.start.saturating_add(ByteCount::of(&self.window).get());
        if window_end < offset.saturating_add(MAX_HEAD).min(self.size) {
            let range = offset..offset.saturating_add(WINDOW).min(self.size);
            let read = self.bucket.read(self.path, Some(range), ByteCount::new(WINDOW)).await?;
            self.window = read.ok_or_else(|| self.invalid())?;
            self.start = offset;
        }
        Ok(self.window.slice(ByteCount::new(offset - self.start).as_usize()..))
    }

    fn invalid(&self) -> Error {
        self.bucket.damaged(self.path, "it is not a whole CAR".to_owned())
    }
}

/// Returns the unsigned varint at the start of `bytes`, and the bytes after it.
fn split_varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let last = bytes.iter().take(9).position(|byte| byte & 0x80 == 0)?;
    let (digits, rest) = bytes.split_at(last + 1);
    Some((digits.iter().rev().fold(0, |value, byte| (value << 7) | u64::from(byte & 0x7f)), rest))
}
