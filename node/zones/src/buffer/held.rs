//! The bytes that the screen holds back: in memory for a few bodies, and on disk for all others.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use pop_server::HeldBytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::disk::{CHUNK, ChunkQueue, Disk};

/// The number of bodies that keep more than [`CHUNK`] in memory. Each has about 1 MiB.
const MAX_IN_MEMORY: usize = 32;

/// The memory and the disk that all held bodies share.
pub(crate) struct HeldSpace {
    disk: Arc<Disk>,
    memory: Arc<Semaphore>,
}

/// The held bytes of one body, in the order of the fields.
pub(crate) struct HeldQueue {
    front: VecDeque<Bytes>,
    on_disk: ChunkQueue,
    /// Less than a chunk, unless the disk refuses it.
    tail: BytesMut,
    size: usize,
    memory: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
}

impl HeldSpace {
    pub(super) fn new(disk: Arc<Disk>) -> Self {
        Self { disk, memory: Arc::new(Semaphore::new(MAX_IN_MEMORY)) }
    }

    pub(crate) fn queue(&self, zone: u64) -> HeldQueue {
        HeldQueue {
            front: VecDeque::new(),
            on_disk: ChunkQueue::new(Arc::clone(&self.disk), zone),
            tail: BytesMut::new(),
            size: 0,
            memory: Arc::clone(&self.memory),
            permit: None,
        }
    }
}

impl HeldQueue {
    fn fits_into_memory(&mut self) -> bool {
        if self.size > CHUNK && self.permit.is_none() {
            self.permit = Arc::clone(&self.memory).try_acquire_owned().ok();
        }
        self.size <= CHUNK || self.permit.is_some()
    }
}

impl HeldBytes for HeldQueue {
    async fn push(&mut self, data: Bytes) {
        self.size += data.len();
        if self.on_disk.is_empty() && self.tail.is_empty() && self.fits_into_memory() {
            return self.front.push_back(data);
        }
        self.tail.extend_from_slice(&data);
        while let Some(chunk) = self.tail.get(..CHUNK)
            && self.on_disk.push(Bytes::copy_from_slice(chunk)).await
        {
            self.tail.advance(CHUNK);
        }
        // The buffer has grown to the size of the largest frame.
        self.tail = BytesMut::from(&self.tail[..]);
    }

    async fn pop(&mut self, limit: usize) -> io::Result<Bytes> {
        if self.front.is_empty() {
            let next = self.on_disk.pop().await?.unwrap_or_else(|| self.tail.split().freeze());
            self.front.push_back(next);
        }
        let data = self.front.pop(limit).await?;
        self.size -= data.len();
        Ok(data)
    }
}

#[cfg(test)]
mod tests {
    use pop_task::Pool;

    use super::*;
    use crate::buffer::disk::DiskLimits;

    #[tokio::test]
    async fn bytes_keep_their_order_in_memory_on_disk_and_when_the_disk_refuses_them() {
        let data = Bytes::from(pop_testkit::random_bytes(20 * CHUNK + 7, 1));
        for (permits, file, uses_disk) in [(1, 1 << 30, false), (0, 1 << 30, true), (0, 100_000, true)] {
            let limits = DiskLimits { file, reserve: 0, ..DiskLimits::default() };
            let disk = Arc::new(Disk::new(Pool::new(), limits));
            let mut queue = HeldSpace { disk, memory: Arc::new(Semaphore::new(permits)) }.queue(1);
            let mut popped = Vec::new();
            for start in (0..data.len()).step_by(50_000) {
                queue.push(data.slice(start..data.len().min(start + 50_000))).await;
                popped.extend(queue.pop(20_000).await.unwrap());
            }
            assert_eq!(!queue.on_disk.is_empty(), uses_disk);
            while popped.len() < data.len() {
                popped.extend(queue.pop(30_000).await.unwrap());
            }
            assert!(popped == data);
        }
    }
}
