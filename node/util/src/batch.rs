//! Batches of writes. What a thread appends to an outbox or to a stream during a batch leaves at its end, with one
//! system call for each of them.

use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use crate::env;
use crate::steps::run_steps;

/// Something that is appended to, and written later.
pub trait Flush {
    /// Writes what was appended, or wakes whoever does.
    fn flush(&self);

    /// Leaves the write to another thread, if there is one that can take it. Returns whether it did.
    fn delegate(&self) -> bool {
        false
    }

    /// As [`Self::delegate`], for a large write. This thread has used up its [time](SERIAL_WRITE_TIME).
    fn offload(&self) -> bool {
        false
    }
}

/// A batch of this many writes is shared with other threads. It takes about a millisecond; in a smaller one, waking
/// them would cost more than it saves.
pub const DELEGATE_AT: usize = 256;

/// The same for a thread that all clients wait for. One wake-up of an event loop replaces several writes.
pub const SERIAL_DELEGATE_AT: usize = 4;

/// How long that thread spends on the large writes of a batch before it offloads the rest. Until then they pace the
/// publisher, which keeps its subscribers from falling behind. A reconnect waits for several such batches.
pub const SERIAL_WRITE_TIME: Duration = Duration::from_millis(50);

thread_local! {
    static DIRTY: RefCell<Vec<Arc<dyn Flush>>> = const { RefCell::new(Vec::new()) };
    static SLEEPERS: RefCell<Vec<Arc<dyn Flush>>> = const { RefCell::new(Vec::new()) };
    static DEPTH: Cell<u32> = const { Cell::new(0) };
    static IS_SERIAL: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work` and then writes what it appended. Batches nest; the outermost one writes. Outside of a batch every
/// append writes at once, which is correct but slower.
pub fn batch_writes<R>(work: impl FnOnce() -> R) -> R {
    let _hold = WriteBatch::begin();
    work()
}

/// As [`batch_writes`], for work that only one thread can do: all but the smallest batches are written by other threads.
pub fn delegate_writes<R>(work: impl FnOnce() -> R) -> R {
    batch_writes(|| {
        let was_serial = IS_SERIAL.replace(true);
        let result = work();
        flush_or_delegate(SERIAL_DELEGATE_AT);
        IS_SERIAL.set(was_serial);
        result
    })
}

/// Whether this thread is within [`delegate_writes`].
pub fn is_serial_batch() -> bool {
    IS_SERIAL.get()
}

/// Runs `work` without writing what it appended. The caller must call [`flush_writes`] on the same thread
/// before it awaits anything.
pub fn hold_writes<R>(work: impl FnOnce() -> R) -> R {
    DEPTH.with(|depth| depth.set(depth.get() + 1));
    let result = work();
    DEPTH.with(|depth| depth.set(depth.get() - 1));
    result
}

/// A batch that lasts as long as this value, for threads that run their own loop and call [`flush_writes`]
/// themselves.
#[must_use]
#[derive(Debug)]
pub struct WriteBatch {
    /// The batch belongs to the thread that began it.
    _not_send: std::marker::PhantomData<*const ()>,
}

impl WriteBatch {
    pub fn begin() -> Self {
        DEPTH.with(|depth| depth.set(depth.get() + 1));
        Self { _not_send: std::marker::PhantomData }
    }
}

impl Drop for WriteBatch {
    fn drop(&mut self) {
        let outermost = DEPTH.with(|depth| {
            depth.set(depth.get() - 1);
            depth.get() == 0
        });
        if outermost {
            flush_writes();
        }
    }
}

/// Whether this thread's batch has appended to so many buffers that their sum matters.
pub fn is_wide_batch() -> bool {
    DIRTY.with(|list| list.borrow().len() >= DELEGATE_AT)
}

/// Writes or delegates everything this thread has appended and not yet written.
pub fn flush_writes() {
    flush_or_delegate(DELEGATE_AT);
}

fn flush_or_delegate(delegate_at: usize) {
    let mut dirty = DIRTY.with(RefCell::take);
    if dirty.len() >= delegate_at {
        dirty.retain(|one| !one.delegate());
        // Before this thread's own writes, so that the others work meanwhile.
        wake_sleepers();
    }
    if dirty.len() > 1 && is_serial_batch() {
        flush_or_offload(dirty.drain(..));
    }
    for one in dirty.drain(..) {
        one.flush();
    }
    wake_sleepers();
    // Reuse the list's memory, unless flushing made others dirty.
    DIRTY.with(|list| {
        let mut list = list.borrow_mut();
        if list.is_empty() {
            *list = dirty;
        }
    });
}

fn flush_or_offload(mut dirty: impl Iterator<Item = Arc<dyn Flush>>) {
    let began = env::now();
    while env::now() < began + SERIAL_WRITE_TIME {
        let Some(one) = dirty.next() else { return };
        one.flush();
    }
    let mut rest = dirty.filter(|one| !one.offload()).collect::<Vec<_>>().into_iter();
    wake_sleepers();
    run_steps(began, || match rest.next() {
        Some(one) => {
            one.flush();
            ControlFlow::Continue(())
        }
        None => ControlFlow::Break(()),
    });
}

/// Flushes `dirty` at the end of this thread's batch, or at once outside of one. The first to append to it calls this,
/// without its lock.
pub fn flush_later(dirty: &Arc<impl Flush + 'static>) {
    if DEPTH.with(Cell::get) == 0 {
        dirty.flush();
    } else {
        DIRTY.with(|list| list.borrow_mut().push(dirty.clone()));
    }
}

/// Flushes `sleeper`, which wakes a thread, once at the end of this thread's batch, or at once outside of one. A thread
/// that is woken earlier finds only a part of its work, and may preempt this one for each part.
pub fn wake_later(sleeper: &Arc<impl Flush + 'static>) {
    if DEPTH.with(Cell::get) == 0 {
        return sleeper.flush();
    }
    SLEEPERS.with_borrow_mut(|sleepers| {
        if !sleepers.iter().any(|known| std::ptr::addr_eq(Arc::as_ptr(known), Arc::as_ptr(sleeper))) {
            sleepers.push(sleeper.clone());
        }
    });
}

fn wake_sleepers() {
    while let Some(sleeper) = SLEEPERS.with_borrow_mut(Vec::pop) {
        sleeper.flush();
    }
}
