//! The global allocator of a node.

#![expect(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ffi::c_long;
use std::time::Duration;

use libmimalloc_sys as mi;
use tokio::runtime::Builder;
use util::env::{self, Instant};

/// Every block of mimalloc is aligned at least this far.
const NATURAL_ALIGN: usize = size_of::<usize>();

/// How long an idle thread of a blocking pool lives. mimalloc keeps about 2 MB of free pages for each until it exits.
/// tokio wakes idle threads in turn, so with its default of 10 s, periodic tasks alone keep a dozen of them alive.
const BLOCKING_THREAD_KEEP_ALIVE: Duration = Duration::from_millis(500);
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);

/// Gives up this thread's empty pages now and then. Only the owner of a page notices that other threads have emptied it.
fn collect_if_due() {
    thread_local!(static COLLECTED_AT: Cell<Option<Instant>> = const { Cell::new(None) });
    let now = env::now();
    if COLLECTED_AT.get().is_none_or(|at| now >= at + COLLECT_INTERVAL) {
        COLLECTED_AT.set(Some(now));
        // SAFETY: it has no preconditions.
        unsafe { mi::mi_collect(false) }
    }
}

/// Returns the free pages to the system. Blocks.
///
/// mimalloc has no timer: it purges only when a thread releases another page, which an idle node may never do.
pub(crate) fn purge() {
    // SAFETY: neither has preconditions.
    unsafe {
        // A thread that has not allocated yet has no heap, and would collect nothing.
        mi::mi_thread_init();
        mi::mi_collect(true);
    }
}

/// While this exists, freed pages go back to the system at once. Otherwise mimalloc keeps them for a second, which saves
/// page faults, but makes a node that churns through large buffers a third larger.
pub(crate) struct EagerPurge {
    usual_delay_ms: c_long,
}

impl EagerPurge {
    pub(crate) fn begin() -> Self {
        // Without a delay, the pages that are waiting already would never be purged.
        purge();
        // SAFETY: the option exists, and is one word, which mimalloc reads anew for each purge.
        unsafe {
            let usual_delay_ms = mi::mi_option_get(mi::mi_option_purge_delay);
            // A negative delay means that the operator has disabled purging.
            mi::mi_option_set(mi::mi_option_purge_delay, usual_delay_ms.min(0));
            Self { usual_delay_ms }
        }
    }
}

impl Drop for EagerPurge {
    fn drop(&mut self) {
        // SAFETY: as in `begin`.
        unsafe { mi::mi_option_set(mi::mi_option_purge_delay, self.usual_delay_ms) }
    }
}

/// mimalloc, which gets an alignment only if that exceeds the natural one.
///
/// The `mimalloc` crate always passes it. mimalloc 3 then takes a slow path for every size class that is not a power of
/// two, and pads the request into the next class: 48 bytes take 64, and twice as long.
#[derive(Debug)]
pub struct Allocator;

impl Allocator {
    /// A builder for a multi-threaded runtime whose idle threads do not hold on to free pages.
    pub fn runtime_builder() -> Builder {
        let mut builder = Builder::new_multi_thread();
        builder.thread_keep_alive(BLOCKING_THREAD_KEEP_ALIVE).on_thread_park(collect_if_due).enable_all();
        builder
    }

    /// Changes the defaults of mimalloc that keep freed memory resident. The operator's `MIMALLOC_*` variables win.
    pub fn configure() {
        // SAFETY: the options exist, and mimalloc stores them atomically.
        unsafe {
            // Bounds the pages that a thread takes back by freeing a block in them. Only a page's owner notices that other
            // threads have emptied it. `apply` allocates what the event loops free, and its thread goes idle whenever it
            // hands off the runtime, so each handoff would strand a whole fan-out.
            mi::mi_option_set_default(mi::mi_option_page_max_reclaim, 4);
            // Free pages are purged after one second instead of four.
            mi::mi_option_set_default(mi::mi_option_arena_purge_mult, 1);
        }
    }
}

// SAFETY: mimalloc is thread-safe, never unwinds, and returns null or a block of at least the requested size, with the
// natural or the requested alignment. It frees and resizes the blocks of all its functions alike.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the alignment of a `Layout` is a power of two.
        unsafe {
            if layout.align() <= NATURAL_ALIGN {
                mi::mi_malloc(layout.size()).cast()
            } else {
                mi::mi_malloc_aligned(layout.size(), layout.align()).cast()
            }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`.
        unsafe {
            if layout.align() <= NATURAL_ALIGN {
                mi::mi_zalloc(layout.size()).cast()
            } else {
                mi::mi_zalloc_aligned(layout.size(), layout.align()).cast()
            }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        // SAFETY: the caller guarantees that this allocator returned the block.
        unsafe { mi::mi_free(block.cast()) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as in `dealloc`. This function does not pad for the natural alignment.
        unsafe { mi::mi_realloc_aligned(block.cast(), size, layout.align()).cast() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_aligned_zeroed_and_keep_their_contents() {
        for align in (0..=12).map(|shift| 1 << shift) {
            for size in (1..200).chain([1_280, 70_000]) {
                let layout = Layout::from_size_align(size, align).unwrap();
                let grown = Layout::from_size_align(3 * size, align).unwrap();
                // SAFETY: no size is zero, and each block is used within its layout and freed once.
                unsafe {
                    let dirty = Allocator.alloc(layout);
                    assert_eq!(dirty.addr() % align, 0, "{layout:?}");
                    dirty.write_bytes(1, size);
                    let dirty = Allocator.realloc(dirty, layout, grown.size());
                    assert_eq!(dirty.addr() % align, 0, "{grown:?}");
                    assert_eq!(std::slice::from_raw_parts(dirty, size), vec![1; size]);
                    Allocator.dealloc(dirty, grown);

                    let zeroed = Allocator.alloc_zeroed(layout);
                    assert_eq!(zeroed.addr() % align, 0, "{layout:?}");
                    assert_eq!(std::slice::from_raw_parts(zeroed, size), vec![0; size]);
                    Allocator.dealloc(zeroed, layout);
                }
            }
        }
    }

    /// Whether a large buffer has left the resident set after it is freed and `then` has run.
    fn is_returned(then: impl FnOnce()) -> bool {
        let anonymous = || crate::memory::resident_and_anonymous_bytes().unwrap().1;
        let layout = Layout::from_size_align(24 << 20, NATURAL_ALIGN).unwrap();
        // SAFETY: the size is not zero, and the block is used within its layout and freed once.
        let peak = unsafe {
            let block = Allocator.alloc(layout);
            block.write_bytes(1, layout.size());
            let peak = anonymous();
            Allocator.dealloc(block, layout);
            peak
        };
        then();
        anonymous() + (16 << 20) < peak
    }

    #[test]
    fn a_freed_buffer_is_returned_by_a_purge_on_any_thread_or_eagerly() {
        assert!(is_returned(|| std::thread::spawn(purge).join().unwrap()));
        let eager = EagerPurge::begin();
        assert_eq!(eager.usual_delay_ms, 1_000);
        assert!(is_returned(|| ()));
    }

    #[test]
    fn an_idle_thread_does_not_keep_what_another_has_freed() {
        Allocator::configure();
        let anonymous = || crate::memory::resident_and_anonymous_bytes().unwrap().1;
        let layout = Layout::from_size_align(11_000, NATURAL_ALIGN).unwrap();
        // SAFETY: the size is not zero, and the block is written within its layout.
        let allocate = |_| unsafe {
            let block = Allocator.alloc(layout);
            block.write_bytes(1, layout.size());
            block.expose_provenance()
        };
        let (blocks, peak): (Vec<_>, _) = ((0..6_000).map(allocate).collect(), anonymous());
        // SAFETY: each block is freed once, with its layout.
        let free =
            |at: &usize| unsafe { Allocator.dealloc(std::ptr::with_exposed_provenance_mut(*at), layout) };
        blocks.iter().step_by(2).for_each(free);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                blocks.iter().skip(1).step_by(2).for_each(free);
                purge();
            });
        });
        assert!(anonymous() + (40 << 20) < peak, "{} of {peak} bytes remain", anonymous());
    }

    /// The smallest distance between blocks of this size.
    fn stride(size: usize) -> Option<usize> {
        let layout = Layout::from_size_align(size, NATURAL_ALIGN).unwrap();
        // SAFETY: the size is not zero.
        let blocks: Vec<_> = (0..1_000).map(|_| unsafe { Allocator.alloc(layout) }).collect();
        let mut addresses: Vec<_> = blocks.iter().map(|block| block.addr()).collect();
        addresses.sort_unstable();
        // SAFETY: they were allocated above, with this layout.
        blocks.into_iter().for_each(|block| unsafe { Allocator.dealloc(block, layout) });
        addresses.windows(2).map(|pair| pair[1] - pair[0]).min()
    }

    #[test]
    fn a_block_is_not_padded_into_the_next_size_class() {
        for size in [48, 80, 96, 112, 160, 384] {
            assert_eq!(stride(size), Some(size));
        }
    }

    #[test]
    fn a_large_buffer_has_a_page_of_its_own() {
        // In a shared page, they would be 96 KiB apart. Their own pages take 128 KiB, in which they start at varying offsets.
        assert!(stride(90_000) > Some(96 << 10), "mimalloc was built with its large pages");
    }
}
