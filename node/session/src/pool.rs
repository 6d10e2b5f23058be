//! Buffers that are lent to connections while they have bytes to hold.

use std::cell::RefCell;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Buffers kept per thread: a message for many connections needs one for each.
const POOL_MAX: usize = 1024;
/// Bytes of all buffers kept per thread. One that does not fit is freed instead.
const POOL_MAX_BYTES: usize = 4 << 20;
/// A pool reports its size when that has changed by this much, so that few writes touch the shared counter.
const REPORT_STEP_BYTES: usize = 512 << 10;

static IDLE_BYTES: AtomicUsize = AtomicUsize::new(0);

struct Pool {
    buffers: Vec<Vec<u8>>,
    /// Their capacity.
    bytes: usize,
    reported_bytes: usize,
}

impl Pool {
    #[inline]
    fn report(&mut self) {
        if self.bytes.abs_diff(self.reported_bytes) >= REPORT_STEP_BYTES {
            IDLE_BYTES.fetch_add(self.bytes.wrapping_sub(self.reported_bytes), Ordering::Relaxed);
            self.reported_bytes = self.bytes;
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        IDLE_BYTES.fetch_sub(self.reported_bytes, Ordering::Relaxed);
    }
}

/// The approximate size of the pools of all threads.
pub fn idle_bytes() -> u64 {
    IDLE_BYTES.load(Ordering::Relaxed) as u64
}

thread_local!(static POOL: RefCell<Pool> = const { RefCell::new(Pool { buffers: Vec::new(), bytes: 0, reported_bytes: 0 }) });

/// An empty buffer, from this thread's pool if it has one.
pub fn take() -> Vec<u8> {
    POOL.with(|pool| {
        let mut pool = pool.borrow_mut();
        let buffer = pool.buffers.pop().unwrap_or_default();
        pool.bytes -= buffer.capacity();
        pool.report();
        buffer
    })
}

/// Returns a buffer to the pool and discards its contents.
pub fn give(mut buffer: Vec<u8>) {
    let capacity = buffer.capacity();
    if capacity == 0 {
        return;
    }
    buffer.clear();
    POOL.with(|pool| {
        let mut pool = pool.borrow_mut();
        if pool.buffers.len() < POOL_MAX && pool.bytes + capacity <= POOL_MAX_BYTES {
            pool.bytes += capacity;
            pool.buffers.push(buffer);
            pool.report();
        }
    });
}
