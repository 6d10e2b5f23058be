//! Values of which each event loop has one for itself, so that no two loops write to the same cache line. All other
//! threads share one more. Data that belongs to a connection, not to a loop, uses lock striping instead.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crossbeam_utils::CachePadded;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

static LOOPS: AtomicUsize = AtomicUsize::new(0);

thread_local!(static MINE: Cell<usize> = const { Cell::new(0) });

/// Values that are made from now on have a shard for each of this many loops.
pub fn expect_loops(loops: usize) {
    LOOPS.store(loops, Ordering::Relaxed);
}

/// This thread is the loop with this number, from 0.
pub fn become_loop(number: usize) {
    MINE.set(number + 1);
}

/// A `T` for each event loop, and one for all other threads.
#[derive(Debug)]
pub struct Sharded<T>(Box<[CachePadded<T>]>);

impl<T: Default> Default for Sharded<T> {
    fn default() -> Self {
        Self::of(T::default)
    }
}

impl<T> Sharded<T> {
    fn of(mut shard: impl FnMut() -> T) -> Self {
        Self((0..=LOOPS.load(Ordering::Relaxed)).map(|_| CachePadded::new(shard())).collect())
    }

    /// The shard of this thread. A loop that was not expected shares that of the other threads.
    #[inline]
    pub fn mine(&self) -> &T {
        self.0.get(MINE.get()).unwrap_or_else(|| &self.0[0])
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(Deref::deref)
    }
}

/// Like `RwLock`, for what all loops read all the time. A reader locks its shard, a writer all of them.
///
/// Each shard points to the value. A writer takes the pointers away, and so has the only one.
#[derive(Debug)]
pub struct ShardedRwLock<T>(Sharded<RwLock<Option<Arc<T>>>>);

pub struct ReadGuard<'a, T>(RwLockReadGuard<'a, Option<Arc<T>>>);

pub struct WriteGuard<'a, T> {
    value: Arc<T>,
    shards: Vec<RwLockWriteGuard<'a, Option<Arc<T>>>>,
}

impl<T: Default> Default for ShardedRwLock<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> ShardedRwLock<T> {
    pub fn new(value: T) -> Self {
        let value = Arc::new(value);
        Self(Sharded::of(|| RwLock::new(Some(value.clone()))))
    }

    #[inline]
    pub fn read(&self) -> ReadGuard<'_, T> {
        ReadGuard(self.0.mine().read())
    }

    pub fn write(&self) -> WriteGuard<'_, T> {
        let mut shards: Vec<_> = self.0.iter().map(RwLock::write).collect();
        let value = shards.iter_mut().fold(None, |_, shard| shard.take()).expect("no other writer");
        WriteGuard { value, shards }
    }
}

impl<T> Deref for ReadGuard<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.0.as_deref().expect("no writer")
    }
}

impl<T> Deref for WriteGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for WriteGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::get_mut(&mut self.value).expect("the only pointer")
    }
}

impl<T> Drop for WriteGuard<'_, T> {
    fn drop(&mut self) {
        // The fields are dropped in their order: the next writer finds only the pointers of the shards.
        for shard in &mut self.shards {
            **shard = Some(self.value.clone());
        }
    }
}

const STRIPES: usize = 64;

/// Lock striping: a `T` behind each of many mutexes, selected by a key. Consecutive keys get different stripes.
#[derive(Debug)]
pub struct Striped<T>(Box<[CachePadded<Mutex<T>>]>);

impl<T: Default> Default for Striped<T> {
    fn default() -> Self {
        Self((0..STRIPES).map(|_| CachePadded::default()).collect())
    }
}

impl<T> Striped<T> {
    #[inline]
    pub fn lock(&self, key: u64) -> MutexGuard<'_, T> {
        self.0[key as usize % STRIPES].lock()
    }

    /// Locks each stripe when the iterator yields it.
    pub fn lock_each(&self) -> impl Iterator<Item = MutexGuard<'_, T>> {
        self.0.iter().map(|stripe| stripe.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOOPS: usize = 4;

    #[test]
    fn each_loop_has_a_shard_of_its_own() {
        expect_loops(LOOPS);
        let counts = Sharded::<AtomicUsize>::default();
        std::thread::scope(|scope| {
            // The last one was not expected.
            for number in 0..=LOOPS {
                let counts = &counts;
                scope.spawn(move || {
                    become_loop(number);
                    counts.mine().fetch_add(1 << number, Ordering::Relaxed);
                });
            }
        });
        counts.mine().fetch_add(100, Ordering::Relaxed);
        let counts: Vec<_> = counts.iter().map(|count| count.load(Ordering::Relaxed)).collect();
        assert_eq!(counts, [116, 1, 2, 4, 8]);
    }

    #[test]
    fn no_reader_sees_half_a_change_and_no_change_is_lost() {
        const CHANGES: usize = 2_000;
        expect_loops(LOOPS);
        let pair = ShardedRwLock::new((0, 0));
        std::thread::scope(|scope| {
            for number in 0..LOOPS {
                let pair = &pair;
                scope.spawn(move || {
                    become_loop(number);
                    for _ in 0..CHANGES {
                        let mut changed = pair.write();
                        changed.0 += 1;
                        std::thread::yield_now();
                        changed.1 += 1;
                        drop(changed);
                        let (first, second) = *pair.read();
                        assert_eq!(first, second);
                    }
                });
            }
        });
        assert_eq!(*pair.read(), (LOOPS * CHANGES, LOOPS * CHANGES));
    }
}
