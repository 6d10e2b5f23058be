//! Counts what connections use within their allowances, and the buffer pools. Nothing is reserved for these, but they add
//! up over thousands of connections.

use std::cell::Cell;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicIsize, Ordering};

use util::heap;

/// A thread reports once its count has changed by this much, so that few writes touch the shared counter.
const REPORT_STEP_BYTES: isize = 512 << 10;

static TOTAL_BYTES: AtomicIsize = AtomicIsize::new(0);

struct Unreported(Cell<isize>);

impl Drop for Unreported {
    fn drop(&mut self) {
        TOTAL_BYTES.fetch_add(self.0.get(), Ordering::Relaxed);
    }
}

thread_local!(static UNREPORTED: Unreported = const { Unreported(Cell::new(0)) });

/// The approximate total of all threads.
pub fn bytes() -> u64 {
    TOTAL_BYTES.load(Ordering::Relaxed).max(0) as u64
}

/// An allocation has changed its size. Any thread may free what another has counted.
#[inline]
pub(crate) fn resize(from_bytes: usize, to_bytes: usize) {
    let change = to_bytes.wrapping_sub(from_bytes).cast_signed();
    let due = UNREPORTED.try_with(|Unreported(count)| {
        count.set(count.get() + change);
        (count.get().abs() >= REPORT_STEP_BYTES).then(|| count.take())
    });
    if let Some(due) = due.unwrap_or(Some(change)) {
        TOTAL_BYTES.fetch_add(due, Ordering::Relaxed);
    }
}

/// A zero-sized field of a boxed `T`, which counts that box.
#[derive(Debug)]
pub(crate) struct Counted<T>(PhantomData<fn() -> T>);

impl<T> Default for Counted<T> {
    fn default() -> Self {
        resize(0, heap::block(size_of::<T>()));
        Self(PhantomData)
    }
}

impl<T> Drop for Counted<T> {
    fn drop(&mut self) {
        resize(heap::block(size_of::<T>()), 0);
    }
}
