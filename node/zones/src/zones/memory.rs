//! The shares of the node's memory that the zones get.

use std::sync::Arc;

use pop_server::CompressionMemory;

use super::Zones;

impl Zones {
    /// Sets the memory for the entries of all zones, in bytes.
    pub fn set_entry_memory(&self, size: usize) {
        self.cache.set_entry_memory(size);
    }

    /// Sets the memory for the bodies that all zones store while they arrive, in bytes. Further ones are relayed.
    pub fn set_fill_memory(&self, size: usize) {
        self.cache.set_fill_memory(size);
    }

    /// Returns the memory for compression. Without any left, a response that is stored waits, and others stay plain.
    pub fn compression_memory(&self) -> Arc<CompressionMemory> {
        Arc::clone(&self.cache.compression)
    }

    /// Sets the number of requests to origins and members that fit into memory.
    pub fn set_fitting_requests(&self, count: usize) {
        self.cache.upstream.requests.set_fitting(count);
    }

    /// Returns whether any miss waits for its turn in a burst.
    pub fn has_waiting_misses(&self) -> bool {
        !self.cache.upstream.waiting_misses.is_empty()
    }

    /// Sets whether misses may wait for their turn in a burst. If not, they are refused.
    pub fn allow_waiting_misses(&self, is_allowed: bool) {
        self.cache.upstream.waiting_misses.set_closed(!is_allowed);
    }

    /// Sets the number of misses of a zone that begin at once. Further ones wait a moment.
    pub fn set_burst(&self, count: usize) {
        self.cache.upstream.burst.store(count, std::sync::atomic::Ordering::Relaxed);
    }

    /// Sets the size of the buffers in which responses arrive from origins, in bytes. It applies to later requests.
    pub fn set_relay_buffer(&self, size: usize) {
        self.cache.upstream.origin.set_buffer_size(size);
    }
}
