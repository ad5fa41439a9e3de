//! The allocator: mimalloc, which reuses freed buffers of 1 MiB. The system's allocator returns those to the kernel, and
//! page-faults on each new one.

#![expect(unsafe_code, reason = "the crate mimalloc does not wrap these functions")]

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::{c_int, c_long};
use std::sync::LazyLock;

use mimalloc::MiMalloc;

unsafe extern "C" {
    fn mi_malloc(size: usize) -> *mut u8;
    fn mi_zalloc(size: usize) -> *mut u8;
    fn mi_collect(force: bool);
    fn mi_option_get(option: c_int) -> c_long;
    fn mi_option_set(option: c_int, value: c_long);
}

/// `mi_option_purge_delay`: the milliseconds for which mimalloc keeps a page that has become free.
const PURGE_DELAY: c_int = 15;
/// Its value at the start of the process.
// SAFETY: The function takes no pointer, and any thread may call it at any time.
static USUAL_PURGE_DELAY: LazyLock<c_long> = LazyLock::new(|| unsafe { mi_option_get(PURGE_DELAY) });

/// [`MiMalloc`] with a short way for ordinary alignments. Its function for any alignment takes a slow path for a quarter of
/// the allocations of a request.
pub(crate) struct Allocator;

// SAFETY: Every block comes from mimalloc, whose functions accept each other's blocks. A block of `mi_malloc` is aligned for
// a pointer.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= align_of::<usize>() {
            // SAFETY: The function takes no pointer.
            unsafe { mi_malloc(layout.size()) }
        } else {
            // SAFETY: The caller has the same contract.
            unsafe { MiMalloc.alloc(layout) }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= align_of::<usize>() {
            // SAFETY: The function takes no pointer.
            unsafe { mi_zalloc(layout.size()) }
        } else {
            // SAFETY: The caller has the same contract.
            unsafe { MiMalloc.alloc_zeroed(layout) }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: The caller has the same contract.
        unsafe { MiMalloc.realloc(block, layout, new_size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: The caller has the same contract.
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

/// Makes mimalloc return its unused pages to the system. By itself, it does so only during later allocations.
///
/// With `is_short`, it also returns each further page at once, until the next call. Otherwise, the buffers of encoders that have
/// ended in the last second can exceed all memory that is in use.
pub(crate) fn release_pages(is_short: bool) {
    let usual = *USUAL_PURGE_DELAY;
    // SAFETY: The functions take no pointer. Other threads only read the option, and work with either value.
    unsafe {
        // Without a delay, mimalloc does not look for pages that wait.
        mi_option_set(PURGE_DELAY, usual);
        mi_collect(true);
        mi_option_set(PURGE_DELAY, if is_short { 0 } else { usual });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of the option is not exported. No other option has this default.
    #[test]
    fn the_delay_is_zero_only_while_memory_is_short() {
        for (is_short, delay) in [(true, 0), (false, 1000)] {
            release_pages(is_short);
            // SAFETY: The function takes no pointer.
            assert_eq!(unsafe { mi_option_get(PURGE_DELAY) }, delay);
        }
    }

    #[test]
    fn blocks_of_every_size_have_their_alignment() {
        for align in [1, 2, 4, 8, 16, 64, 4096] {
            for size in (1..200).chain([1023, 1025, 70_000]) {
                let layout = Layout::from_size_align(size, align).unwrap();
                // SAFETY: The size is not zero.
                let blocks = [(); 3].map(|()| unsafe { Allocator.alloc(layout) });
                for block in blocks {
                    assert!(!block.is_null() && block.addr().is_multiple_of(align), "{layout:?}");
                    // SAFETY: The block has this layout, and is freed once.
                    unsafe { Allocator.dealloc(block, layout) };
                }
            }
        }
    }
}
