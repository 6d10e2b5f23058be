//! Bounds the CPU time and the heap that one message may use. Both are charged before they are spent.

use std::cell::Cell;
use std::io;

use crate::Value;
use crate::val::Val;

/// One unit of work is a conservative estimate of a nanosecond in a release build.
const WORK_MAX: usize = 500_000_000;
const MEMORY_MAX: usize = 64 << 20;
/// The allowances per input byte, so that messages can be selected whatever the packet size limit is.
const WORK_PER_BYTE: usize = 32;
const MEMORY_PER_BYTE: usize = 2;

const INLINE_WORK_MAX: usize = 200_000;
const INLINE_MEMORY_MAX: usize = 256 << 10;

/// Which limit was hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Exceeded {
    #[error(
        "this message takes too much work: expand fewer elements, or apply functions to less of its data"
    )]
    Work,
    #[error("this message needs more than 64 MiB of memory: select less of it, or expand fewer elements")]
    Memory,
}

impl From<Exceeded> for String {
    fn from(exceeded: Exceeded) -> Self {
        exceeded.to_string()
    }
}

/// Exhaustion is sticky: every later charge fails too. Code that cannot return an error may therefore stop early with any
/// value, provided that the owner of the budget calls [`Self::check`] before it uses the result.
#[derive(Debug)]
pub struct Budget {
    work_left: Cell<usize>,
    /// Excludes what was [kept](Self::keep).
    memory_max: Cell<usize>,
    /// The bytes of temporary values, which are released in stack order.
    scratch: Cell<usize>,
    exceeded: Cell<Option<Exceeded>>,
}

/// A level of temporary memory to return to.
#[derive(Clone, Copy)]
pub struct Mark(usize);

impl Budget {
    pub fn new(work: usize, memory: usize) -> Self {
        Self { work_left: work.into(), memory_max: memory.into(), scratch: 0.into(), exceeded: None.into() }
    }

    pub fn full(input_bytes: usize) -> Self {
        Self::new(
            input_bytes.saturating_mul(WORK_PER_BYTE).saturating_add(WORK_MAX),
            input_bytes.saturating_mul(MEMORY_PER_BYTE).saturating_add(MEMORY_MAX),
        )
    }

    /// Small enough for an event loop.
    pub fn inline() -> Self {
        Self::new(INLINE_WORK_MAX, INLINE_MEMORY_MAX)
    }

    pub fn unlimited() -> Self {
        Self::new(usize::MAX, usize::MAX)
    }

    pub fn check(&self) -> Result<(), Exceeded> {
        self.exceeded.get().map_or(Ok(()), Err)
    }

    #[cold]
    fn exceed(&self, limit: Exceeded) -> Result<(), Exceeded> {
        self.work_left.set(0);
        self.exceeded.set(self.exceeded.get().or(Some(limit)));
        self.check()
    }

    #[inline]
    pub fn spend(&self, work: usize) -> Result<(), Exceeded> {
        let left = self.work_left.get();
        if work >= left {
            return self.exceed(Exceeded::Work);
        }
        self.work_left.set(left - work);
        Ok(())
    }

    /// Charges memory only.
    #[inline]
    pub fn hold(&self, bytes: usize) -> Result<(), Exceeded> {
        let scratch = self.scratch.get().saturating_add(bytes);
        if scratch > self.memory_max.get() {
            return self.exceed(Exceeded::Memory);
        }
        self.scratch.set(scratch);
        Ok(())
    }

    /// Charges memory, and the work of filling it.
    pub fn allocate(&self, bytes: usize) -> Result<(), Exceeded> {
        self.hold(bytes)?;
        self.spend(bytes)
    }

    pub fn release(&self, bytes: usize) {
        self.scratch.set(self.scratch.get().saturating_sub(bytes));
    }

    pub fn mark(&self) -> Mark {
        Mark(self.scratch.get())
    }

    /// Releases everything that was charged since `mark`.
    pub fn rewind(&self, mark: Mark) {
        self.scratch.set(mark.0);
    }

    /// Releases everything that was charged since `mark`, except for what `result` owns.
    #[inline]
    pub fn settle(&self, mark: Mark, result: &Val<'_>) -> Result<(), Exceeded> {
        self.rewind(mark);
        if !result.is_owned() {
            return self.check();
        }
        let bytes = result.heap_bytes();
        self.hold(bytes)?;
        self.spend(bytes / 8)
    }

    /// Makes everything that was charged since `mark` permanent, for values that outlive the current expression.
    pub fn keep(&self, mark: Mark) {
        let bytes = self.scratch.replace(mark.0).saturating_sub(mark.0);
        self.memory_max.set(self.memory_max.get().saturating_sub(bytes));
    }

    /// Converts a value, and charges the copy if it is borrowed.
    pub fn own(&self, value: Val<'_>) -> Result<Value, Exceeded> {
        if !value.is_owned() {
            self.allocate(value.heap_bytes())?;
        }
        Ok(value.into_value())
    }

    /// Like [`Vec::reserve`]. The old and the new buffer both count while the elements are moved.
    #[inline]
    pub fn reserve<T>(&self, vec: &mut Vec<T>, additional: usize) -> Result<(), Exceeded> {
        let (old, needed) = (vec.capacity(), vec.len().saturating_add(additional));
        if needed > old {
            let new = needed.max(old * 2).max(4);
            self.hold(new.saturating_mul(size_of::<T>()))?;
            self.spend(old * size_of::<T>() / 4)?;
            vec.reserve_exact(new - vec.len());
            self.release(old * size_of::<T>());
        }
        Ok(())
    }

    #[inline]
    pub fn push<T>(&self, vec: &mut Vec<T>, element: T) -> Result<(), Exceeded> {
        self.reserve(vec, 1)?;
        vec.push(element);
        Ok(())
    }

    pub fn shrink<T>(&self, vec: &mut Vec<T>) {
        self.release((vec.capacity() - vec.len()) * size_of::<T>());
        vec.shrink_to_fit();
    }
}

/// Output that is charged as it grows.
pub struct Buffer<'b> {
    bytes: Vec<u8>,
    budget: &'b Budget,
}

impl<'b> Buffer<'b> {
    pub fn new(budget: &'b Budget) -> Self {
        Self { bytes: Vec::new(), budget }
    }

    pub fn push(&mut self, bytes: impl AsRef<[u8]>) -> Result<(), Exceeded> {
        let bytes = bytes.as_ref();
        self.budget.reserve(&mut self.bytes, bytes.len())?;
        self.budget.spend(16 + bytes.len())?;
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    pub fn repeat(&mut self, text: &str, count: usize) -> Result<(), Exceeded> {
        let length = text.len().saturating_mul(count);
        self.budget.hold(length)?;
        self.push(text.repeat(count))?;
        self.budget.release(length);
        Ok(())
    }

    /// Text if it is UTF-8.
    pub fn finish(mut self) -> Val<'static> {
        self.budget.shrink(&mut self.bytes);
        Val::of_vec(self.bytes)
    }
}

impl io::Write for Buffer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.push(bytes).map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
