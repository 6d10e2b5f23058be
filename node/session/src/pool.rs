//! Buffers that are lent to connections while they have bytes to hold.

use std::cell::RefCell;

use util::heap;

use crate::overhead;

/// Buffers kept per thread: a message for many connections needs one for each.
const POOL_MAX: usize = 1024;
/// Bytes of all buffers kept per thread. One that does not fit is freed instead.
const POOL_MAX_BYTES: usize = 4 << 20;

struct Pool {
    buffers: Vec<Vec<u8>>,
    /// Their capacity.
    bytes: usize,
}

impl Drop for Pool {
    fn drop(&mut self) {
        overhead::resize(self.bytes, 0);
    }
}

thread_local!(static POOL: RefCell<Pool> = const { RefCell::new(Pool { buffers: Vec::new(), bytes: 0 }) });

/// An empty buffer, from this thread's pool if it has one.
pub fn take() -> Vec<u8> {
    POOL.with(|pool| {
        let mut pool = pool.borrow_mut();
        let buffer = pool.buffers.pop().unwrap_or_default();
        let capacity = heap::block(buffer.capacity());
        pool.bytes -= capacity;
        overhead::resize(capacity, 0);
        buffer
    })
}

/// Returns a buffer to the pool and discards its contents.
pub fn give(mut buffer: Vec<u8>) {
    let capacity = heap::block(buffer.capacity());
    if capacity == 0 {
        return;
    }
    buffer.clear();
    POOL.with(|pool| {
        let mut pool = pool.borrow_mut();
        if pool.buffers.len() < POOL_MAX && pool.bytes + capacity <= POOL_MAX_BYTES {
            pool.bytes += capacity;
            pool.buffers.push(buffer);
            overhead::resize(0, capacity);
        }
    });
}
