//! Buffers that are used again, because a read from the page cache takes hardly longer than clearing new memory.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::{Bytes as Buf, BytesMut};
use parking_lot::Mutex;

/// The sizes of the buffers that are kept. The first holds the chunks around a range of 64 KiB. A part of less than half of a size gets memory of its own.
const SIZES: [usize; 2] = [80 << 10, 256 << 10];
/// The number of unused buffers of each size: about 5 MiB in all. Further ones are freed.
const MAX_UNUSED: usize = 16;

/// The difference between the sizes of small buffers, in bytes.
const SMALL_STEP: usize = 512;

thread_local! {
    /// The last buffer of each size up to 16 KiB that this thread has filled.
    static SMALL: RefCell<[Buf; 33]> = const { RefCell::new([const { Buf::new() }; 33]) };
}

type Unused = Arc<Mutex<Vec<Vec<u8>>>>;

/// The unused buffers of each size.
#[derive(Default)]
pub(crate) struct BufferPool([Unused; SIZES.len()]);

/// The first bytes of a buffer, which returns to its pool when it is dropped.
struct PooledBuffer {
    bytes: Vec<u8>,
    len: usize,
    unused: Unused,
}

impl BufferPool {
    /// Returns `len` bytes that `fill` has written. It must overwrite all of them, or fail.
    pub(crate) fn fill<E>(
        &self,
        len: usize,
        fill: impl FnOnce(&mut [u8]) -> Result<(), E>,
    ) -> Result<Buf, E> {
        let fitting = SIZES.into_iter().zip(&self.0).find(|(size, _)| (size / 2..=*size).contains(&len));
        let Some((size, unused)) = fitting else {
            let mut bytes = vec![0; len];
            return fill(&mut bytes).map(|()| bytes.into());
        };
        let bytes = unused.lock().pop();
        let mut buffer =
            PooledBuffer { bytes: bytes.unwrap_or_else(|| vec![0; size]), len, unused: Arc::clone(unused) };
        fill(&mut buffer.bytes[..len]).map(|()| Buf::from_owner(buffer))
    }
}

/// Like [`BufferPool::fill`] without a lock, for a few KiB that are usually sent before the thread reads again.
pub(crate) fn fill_small<E>(len: usize, fill: impl FnOnce(&mut [u8]) -> Result<(), E>) -> Result<Buf, E> {
    let steps = len.div_ceil(SMALL_STEP);
    let last = SMALL.with_borrow_mut(|last| last.get_mut(steps).map(std::mem::take));
    let unused = last.and_then(|last| last.try_into_mut().ok()).filter(|last| last.len() >= len);
    let mut buffer = unused.unwrap_or_else(|| BytesMut::zeroed(steps * SMALL_STEP));
    fill(&mut buffer[..len])?;
    let buffer = buffer.freeze();
    let data = buffer.slice(..len);
    SMALL.with_borrow_mut(|last| last.get_mut(steps).map(|last| *last = buffer));
    Ok(data)
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        let mut unused = self.unused.lock();
        if unused.len() < MAX_UNUSED {
            unused.push(std::mem::take(&mut self.bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(pool: &BufferPool, len: usize, value: u8) -> Buf {
        let fill = |bytes: &mut [u8]| {
            bytes.fill(value);
            Ok::<_, ()>(())
        };
        pool.fill(len, fill).unwrap()
    }

    #[test]
    fn a_buffer_is_used_again_only_after_its_last_slice_is_dropped() {
        let pool = BufferPool::default();
        let slice = filled(&pool, 64 << 10, 1).slice(..10);
        let (address, second) = (slice.as_ptr(), filled(&pool, 64 << 10, 2));
        assert_eq!(slice, vec![1; 10]);
        drop(slice);
        let third = filled(&pool, 40 << 10, 3);
        assert_eq!(third.as_ptr(), address);
        assert_eq!((second, third), (vec![2; 64 << 10].into(), vec![3; 40 << 10].into()));
    }

    #[test]
    fn a_small_buffer_is_not_overwritten_while_it_is_in_use() {
        let filled =
            |data: &[u8]| fill_small(data.len(), |to| std::io::Read::read_exact(&mut &*data, to)).unwrap();
        let kept = filled(b"first");
        let address = filled(b"second").as_ptr();
        let third = filled(b"3");
        assert_eq!(third.as_ptr(), address);
        assert_eq!([kept, third], ["first", "3"]);
    }

    #[test]
    fn the_pool_keeps_a_limited_number_of_buffers() {
        let pool = BufferPool::default();
        drop(
            [0, 100, 64 << 10, 1 << 20].map(|len| (0..20).map(|_| filled(&pool, len, 1)).collect::<Vec<_>>()),
        );
        assert_eq!(pool.0.each_ref().map(|unused| unused.lock().len()), [MAX_UNUSED, 0]);
    }
}
