//! Reads the blocks of one root with few requests.
//!
//! Blocks that are needed one after the other are usually next to each other. So each request reads more than one block,
//! and the amount doubles while the caller continues at its end. From the second request on, the next part is requested
//! while the caller processes the current one.

use std::ops::Range;
use std::sync::Arc;

use futures::FutureExt;
use pop_dag::{Buf, Cid};
use pop_units::ByteCount;
use tokio_util::task::AbortOnDropHandle;

use crate::Error;
use crate::bucket::Bucket;
use crate::index::{BlockPlace, RootIndex};
use crate::object_names::{car_path, cars_path};

/// The amount that the first request reads: a small file with its directory, or one block of the default size.
const FIRST: u64 = 1 << 20;
/// The maximum amount that one request reads. At 50 ms for each request, this allows 80 MiB/s.
const LARGEST: u64 = 4 << 20;

/// A reader for the blocks of one root in the backing store, which requests large parts of its archives (CARs).
pub(crate) struct ArchiveReader {
    bucket: Bucket,
    root: Cid,
    index: Arc<RootIndex>,
    current: Window,
    ahead: Option<NextRange>,
    /// The amount that the next request reads.
    amount: u64,
    /// The CAR and the offset after which no block is needed; `None` if that is not known.
    end: Option<(usize, u64)>,
}

/// A part of a CAR that was read into memory.
#[derive(Clone, Debug, Default)]
struct Window {
    car: usize,
    start: u64,
    data: Buf,
}

/// A running request for the part of the CAR after the current one.
struct NextRange {
    range: Range<u64>,
    reply: AbortOnDropHandle<Result<Buf, Error>>,
}

impl Window {
    /// Returns the offset in the CAR after the last byte of this part.
    fn end(&self) -> u64 {
        self.start.saturating_add(ByteCount::of(&self.data).get())
    }

    /// Returns the data of a block, if this part of the CAR has all of it.
    fn block(&self, place: BlockPlace) -> Option<Buf> {
        let is_inside = place.car == self.car && place.start >= self.start && place.end <= self.end();
        is_inside.then(|| {
            let [start, end] = [place.start, place.end].map(|at| ByteCount::new(at - self.start).as_usize());
            self.data.slice(start..end)
        })
    }

    /// Returns the part of the CAR from `start` to the end of `next`, the data that follows this part. `start` may be
    /// after the end of this part.
    fn followed_by(&self, start: u64, next: Buf) -> Self {
        if start >= self.end() {
            return Self { car: self.car, start: self.end(), data: next };
        }
        let rest = &self.data[ByteCount::new(start - self.start).as_usize()..];
        Self { car: self.car, start, data: [rest, &next].concat().into() }
    }
}

impl ArchiveReader {
    pub(crate) fn new(bucket: Bucket, root: Cid, index: Arc<RootIndex>) -> Self {
        Self { bucket, root, index, current: Window::default(), ahead: None, amount: FIRST, end: None }
    }

    /// Returns the root whose blocks are read.
    pub(crate) const fn root(&self) -> &Cid {
        &self.root
    }

    /// Tells the reader that `last` are the last blocks to be read, so that it requests nothing after them. An empty
    /// list means that more blocks than known are needed.
    pub(crate) fn set_end(&mut self, last: &[Cid]) {
        self.end =
            last.iter().filter_map(|cid| self.index.find(cid)).map(|place| (place.car, place.end)).max();
    }

    /// Reads a block from the backing store. The caller must verify its data.
    pub(crate) async fn block(&mut self, cid: &Cid) -> Result<Buf, Error> {
        let place = self.index.find(cid).ok_or_else(|| self.missing(cid))?;
        if place.start == place.end {
            return Ok(Buf::new());
        }
        loop {
            if let Some(data) = self.current.block(place) {
                return Ok(data);
            }
            if self.is_next(place) {
                self.read_next(place.start).await?;
            } else {
                self.seek(place).await?;
            }
        }
    }

    /// Returns whether a block begins in the current part of the CAR or soon after it, so that no new request is
    /// needed.
    fn is_next(&self, place: BlockPlace) -> bool {
        let is_near = self.current.end().saturating_add(self.amount) > place.start;
        place.car == self.current.car
            && !self.current.data.is_empty()
            && place.start >= self.current.start
            && is_near
    }

    /// Makes the part that was requested ahead the current one, and requests the one after it.
    async fn read_next(&mut self, start: u64) -> Result<(), Error> {
        let ahead = match self.ahead.take() {
            Some(ahead) => ahead,
            None => self.request(self.current.car, self.current.end())?,
        };
        self.amount = self.amount.saturating_mul(2).min(LARGEST);
        let next = ahead.range.end;
        let data = ahead.reply.await.unwrap_or_else(|_| Err(self.damaged("a request was interrupted")))?;
        self.current = self.current.followed_by(start, data);
        self.ahead = self.request(self.current.car, next).ok();
        Ok(())
    }

    /// Requests the part of a CAR in which a block begins, and makes it the current one.
    async fn seek(&mut self, place: BlockPlace) -> Result<(), Error> {
        // The next CAR continues where the last one ended.
        let continues = !self.current.data.is_empty() && place.car == self.current.car.saturating_add(1);
        if !continues || place.start > FIRST {
            self.amount = FIRST;
        }
        self.ahead = None;
        self.amount = self.amount.max(place.end.saturating_sub(place.start));
        let request = self.request(place.car, place.start)?;
        let data = request.reply.await.unwrap_or_else(|_| Err(self.damaged("a request was interrupted")))?;
        self.current = Window { car: place.car, start: place.start, data };
        Ok(())
    }

    /// Starts a request for the part of a CAR from the offset `start`. Fails at the end of the CAR.
    fn request(&self, car: usize, start: u64) -> Result<NextRange, Error> {
        let stored = self.index.car(car).ok_or_else(|| self.damaged("a CAR is missing in the index"))?;
        let limit = match self.end {
            Some((last, _)) if car > last => 0,
            Some((last, end)) if car == last => end,
            Some(_) | None => stored.size,
        };
        let end = start.saturating_add(self.amount).min(stored.size).min(limit);
        if start >= end {
            return Err(self.damaged("a block is after the end of a CAR"));
        }
        let (bucket, path, range) = (self.bucket.clone(), car_path(&self.root, &stored.name), start..end);
        let folder = cars_path(&self.root);
        let read = async move {
            let length = ByteCount::new(end - start);
            let read = bucket.read(&path, Some(start..end), length).await;
            // A range after the end of an object fails like a passing error, and would be tried again and again.
            if matches!(read, Err(Error::Failed { .. })) {
                let cars = bucket.list(&folder).await.unwrap_or_default();
                if cars.iter().any(|car| car.location == path && car.size < end) {
                    return Err(bucket.damaged(&path, "it is cut short".to_owned()));
                }
            }
            match read? {
                Some(data) if ByteCount::of(&data) == length => Ok(data),
                Some(_) => Err(bucket.damaged(&path, "it is cut short".to_owned())),
                None => Err(bucket.damaged(&path, "it is missing".to_owned())),
            }
        };
        Ok(NextRange { range, reply: AbortOnDropHandle::new(tokio::spawn(read.boxed())) })
    }

    /// Returns the error for a block that the root's index does not have.
    fn missing(&self, cid: &Cid) -> Error {
        self.damaged(&format!("block {cid} is missing"))
    }

    /// Returns the error for a root whose objects in the backing store are damaged.
    fn damaged(&self, reason: &str) -> Error {
        self.bucket.damaged(&crate::object_names::index_path(&self.root), reason.to_owned())
    }
}
