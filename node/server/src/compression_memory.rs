//! The memory for encoders and for the bodies that are being compressed. Its size can change while it is in use.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The size in MiB on a machine with enough memory.
pub const COMPRESSION_MIB: usize = 128;
/// The least size in MiB, of which a stream and a stored response each get one.
const MIN_MIB: usize = 2;
/// The number of responses that may wait, for each MiB of the size. Each of them holds buffers and a request of its zone's share.
const WAITERS_PER_MIB: usize = 4;
const MAX_WAITERS: usize = COMPRESSION_MIB * WAITERS_PER_MIB;

/// A limit on the memory for compression, with one permit for each MiB.
pub struct CompressionMemory {
    free: Semaphore,
    /// One permit for each response that may wait at the full size.
    places: Semaphore,
    sizes: Mutex<Sizes>,
}

struct Sizes {
    limit: usize,
    /// The permits that exist. After the limit was lowered, they exceed it until their reservations are dropped.
    issued: usize,
}

/// A reservation of memory for compression. Dropping it releases it.
pub struct CompressionPermit {
    memory: Arc<CompressionMemory>,
    mib: usize,
}

impl CompressionMemory {
    /// Creates a limit of the full size.
    pub fn new() -> Arc<Self> {
        let sizes = Sizes { limit: COMPRESSION_MIB, issued: COMPRESSION_MIB };
        Arc::new(Self {
            free: Semaphore::new(COMPRESSION_MIB),
            places: Semaphore::new(MAX_WAITERS),
            sizes: Mutex::new(sizes),
        })
    }

    /// Sets the size in bytes. Reservations that exist stay valid.
    pub fn set_size(&self, size: usize) {
        self.sizes.lock().limit = (size >> 20).clamp(MIN_MIB, COMPRESSION_MIB);
        self.settle(0);
    }

    /// Waits for memory for a stored response, unless too many wait. It takes at most the half that streams leave. Cancel safe.
    pub async fn reserve(self: &Arc<Self>, mib: u64) -> Option<CompressionPermit> {
        let _place = self.places.try_acquire().ok()?;
        let waiters = MAX_WAITERS - self.places.available_permits();
        if waiters > self.sizes.lock().limit * WAITERS_PER_MIB {
            return None;
        }
        let half = u32::try_from(self.half()).ok()?;
        let count = u32::try_from(mib).unwrap_or(half).min(half);
        self.free.acquire_many(count).await.ok().map(|permit| self.keep(permit))
    }

    /// Returns memory that a client may hold if half of all stays free, so that slow clients cannot keep it from stored
    /// responses.
    pub fn try_reserve(self: &Arc<Self>, mib: u32) -> Option<CompressionPermit> {
        let permit = self.keep(self.free.try_acquire_many(mib).ok()?);
        (self.free.available_permits() >= self.half()).then_some(permit)
    }

    /// Returns the size in bytes.
    pub(crate) fn size(&self) -> usize {
        self.sizes.lock().limit << 20
    }

    fn half(&self) -> usize {
        self.sizes.lock().limit / 2
    }

    fn keep(self: &Arc<Self>, permit: SemaphorePermit<'_>) -> CompressionPermit {
        let mib = permit.num_permits();
        permit.forget();
        CompressionPermit { memory: Arc::clone(self), mib }
    }

    /// Takes permits back, and brings the number of all permits as close to the limit as the reservations allow.
    fn settle(&self, returned: usize) {
        let mut sizes = self.sizes.lock();
        sizes.issued -= returned;
        if sizes.issued < sizes.limit {
            self.free.add_permits(sizes.limit - sizes.issued);
            sizes.issued = sizes.limit;
        } else {
            let forgotten = self.free.forget_permits(sizes.issued - sizes.limit);
            sizes.issued -= forgotten;
        }
    }
}

impl Drop for CompressionPermit {
    fn drop(&mut self) {
        self.memory.settle(self.mib);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn the_size_changes_while_the_memory_is_in_use() {
        let memory = CompressionMemory::new();
        let first = memory.reserve(12).now_or_never().flatten().unwrap();
        let second = memory.reserve(12).now_or_never().flatten().unwrap();
        memory.set_size(16 << 20);
        assert_eq!(memory.free.available_permits(), 0);
        drop(first);
        assert_eq!(memory.free.available_permits(), 4);
        drop(second);
        assert_eq!(memory.free.available_permits(), 16);
        memory.set_size(usize::MAX);
        assert_eq!(memory.free.available_permits(), COMPRESSION_MIB);
    }

    #[test]
    fn only_a_few_responses_wait() {
        let memory = CompressionMemory::new();
        memory.set_size(2 << 20);
        let _held = [(); 2].map(|()| memory.reserve(1).now_or_never().flatten().unwrap());
        let mut waiting = Vec::from_iter((0..8).map(|_| Box::pin(memory.reserve(1))));
        assert!(waiting.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        assert!(memory.reserve(1).now_or_never().is_some_and(|permit| permit.is_none()));
        waiting.pop();
        assert!(memory.reserve(1).now_or_never().is_none());
    }

    #[test]
    fn the_largest_body_finds_memory_beside_all_streams() {
        let memory = CompressionMemory::new();
        memory.set_size(8 << 20);
        let streams = Vec::from_iter(std::iter::from_fn(|| memory.try_reserve(1)));
        assert_eq!(streams.len(), 4);
        let stored = memory.reserve(12).now_or_never().flatten();
        assert!(stored.is_some());
        assert!(memory.reserve(4).now_or_never().is_none());
    }
}
