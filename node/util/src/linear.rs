//! Hash maps that grow a little at a time. A map that doubles as a whole holds up the insertion that does it, for
//! 100 ms with a million entries, and is then half empty.
//!
//! This is linear hashing. When there are too many entries for the buckets, one bucket is split in two; when there are
//! too few, the last one is merged back. A bucket is an array without spare capacity beyond the allocator's size class.

use std::borrow::Borrow;
use std::hash::{BuildHasher, Hash};
use std::hint::black_box;
use std::sync::Arc;

use foldhash::fast::RandomState;

use crate::heap;

/// The maximum mean length of a bucket. One that is about to be split has twice as many entries.
pub const BUCKET_TARGET: usize = 24;

/// The 32 bits that are stored with an entry, mixed from the whole hash. With about one seed in 200, a slice of
/// foldhash's output would put sequential integers into a fraction of the buckets.
#[inline]
fn short(hash: u64) -> u32 {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let product = u128::from(hash) * u128::from(GOLDEN_RATIO);
    (product >> 64) as u32 ^ (product >> 32) as u32
}

/// The bucket of a hash among `buckets`, which is not 0. It takes as many bits as number the buckets, and one less where
/// that bucket does not exist yet.
#[inline]
fn bucket_of(hash: u32, buckets: usize) -> usize {
    let all = buckets.next_power_of_two();
    let at = hash as usize & (all - 1);
    if at < buckets { at } else { at - all / 2 }
}

/// The bucket that the last of `buckets`, at least 2, was split from, and is merged into.
fn parent_of_last(buckets: usize) -> usize {
    (buckets - 1) & (buckets.next_power_of_two() / 2 - 1)
}

/// Entries and their hashes. The hashes are stored separately, so that a lookup reads few cache lines, and a split reads no keys.
#[derive(Clone, Debug)]
pub struct Bucket<E> {
    hashes: Vec<u32>,
    entries: Vec<E>,
}

impl<E> Default for Bucket<E> {
    fn default() -> Self {
        Self { hashes: Vec::new(), entries: Vec::new() }
    }
}

/// Compares eight hashes at a time without a branch, which the compiler vectorises.
#[inline(always)]
fn first_equal(hashes: &[u32], hash: u32) -> Option<usize> {
    let has_it = |chunk: &[u32; 8]| chunk.iter().fold(false, |found, other| found | (*other == hash));
    let chunks = hashes.as_chunks::<8>().0;
    let from = 8 * chunks.iter().position(has_it).unwrap_or(chunks.len());
    Some(from + hashes[from..].iter().position(|other| *other == hash)?)
}

impl<E> Bucket<E> {
    pub fn entries(&self) -> &[E] {
        &self.entries
    }

    #[inline(always)]
    fn position(&self, hash: u32, mut is_it: impl FnMut(&E) -> bool) -> Option<usize> {
        let mut from = 0;
        loop {
            let at = from + first_equal(&self.hashes[from..], hash)?;
            if is_it(&self.entries[at]) {
                return Some(at);
            }
            from = at + 1;
        }
    }

    fn reserve(&mut self, more: usize) {
        heap::reserve(&mut self.hashes, more);
        heap::reserve(&mut self.entries, more);
    }

    fn push(&mut self, hash: u32, entry: E) -> &mut E {
        self.reserve(1);
        self.hashes.push(hash);
        self.entries.push(entry);
        self.entries.last_mut().expect("it was just pushed")
    }

    fn remove(&mut self, at: usize) -> E {
        self.hashes.swap_remove(at);
        let entry = self.entries.swap_remove(at);
        // The allocator would not move a block that is at least half full.
        if self.entries.len() < self.entries.capacity() / 2 {
            self.hashes.shrink_to_fit();
            self.entries.shrink_to_fit();
        }
        entry
    }

    fn into_iter(self) -> impl Iterator<Item = (u32, E)> {
        self.hashes.into_iter().zip(self.entries)
    }
}

/// A bucket that [`Buckets`] own, or one that they share with their clones.
pub trait Slot: Default {
    type Entry;
    fn bucket(&self) -> &Bucket<Self::Entry>;
    /// Copies a shared bucket.
    fn bucket_mut(&mut self) -> &mut Bucket<Self::Entry>;
}

impl<E> Slot for Bucket<E> {
    type Entry = E;

    fn bucket(&self) -> &Self {
        self
    }

    fn bucket_mut(&mut self) -> &mut Self {
        self
    }
}

impl<E: Clone> Slot for Arc<Bucket<E>> {
    type Entry = E;

    fn bucket(&self) -> &Bucket<E> {
        self
    }

    fn bucket_mut(&mut self) -> &mut Bucket<E> {
        Self::make_mut(self)
    }
}

/// Where an entry is, until one is added or removed.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    bucket: usize,
    at: usize,
}

/// Entries that are found by their hashes.
#[derive(Clone, Debug, Default)]
pub struct Buckets<S> {
    /// Empty while there are no entries.
    slots: Vec<S>,
    len: usize,
}

/// [`Buckets`] that are not shared.
pub type Table<E> = Buckets<Bucket<E>>;

impl<S: Slot> Buckets<S> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn slots(&self) -> &[S] {
        &self.slots
    }

    /// In no particular order.
    pub fn iter(&self) -> impl Iterator<Item = &S::Entry> {
        self.slots.iter().flat_map(|slot| &slot.bucket().entries)
    }

    /// In no particular order.
    pub fn into_entries(self) -> impl Iterator<Item = S::Entry> {
        self.slots.into_iter().flat_map(|mut slot| std::mem::take(slot.bucket_mut()).entries)
    }

    #[inline(always)]
    pub fn position(&self, hash: u64, is_it: impl FnMut(&S::Entry) -> bool) -> Option<Position> {
        if self.slots.is_empty() {
            return None;
        }
        let bucket = bucket_of(short(hash), self.slots.len());
        Some(Position { bucket, at: self.slots[bucket].bucket().position(short(hash), is_it)? })
    }

    #[inline]
    pub fn at(&self, Position { bucket, at }: Position) -> &S::Entry {
        &self.slots[bucket].bucket().entries[at]
    }

    #[inline]
    pub fn at_mut(&mut self, Position { bucket, at }: Position) -> &mut S::Entry {
        &mut self.slots[bucket].bucket_mut().entries[at]
    }

    #[inline]
    pub fn find(&self, hash: u64, is_it: impl FnMut(&S::Entry) -> bool) -> Option<&S::Entry> {
        self.position(hash, is_it).map(|position| self.at(position))
    }

    pub fn find_mut(&mut self, hash: u64, is_it: impl FnMut(&S::Entry) -> bool) -> Option<&mut S::Entry> {
        self.position(hash, is_it).map(|position| self.at_mut(position))
    }

    /// Loads into the cache the memory needed to find or add an entry with each of these hashes. `touch` reads what the
    /// comparison of an entry will.
    ///
    /// In a large table, a lookup is a chain of cache misses. Here the misses of different lookups overlap, because each
    /// loop takes one step of all chains. A few dozen lookups at a time are best.
    pub fn prefetch<'a>(lookups: impl Iterator<Item = (&'a Self, u64)>, touch: impl Fn(&S::Entry) -> usize)
    where
        S: 'a,
    {
        let slot_of = |(table, hash): (&'a Self, u64)| {
            Some((table.slots.get(bucket_of(short(hash), table.slots.len().max(1)))?, short(hash)))
        };
        let slots: Vec<_> = lookups.filter_map(slot_of).collect();
        let buckets: Vec<_> = slots
            .iter()
            .map(|(slot, hash)| (&slot.bucket().hashes[..], slot.bucket().entries(), *hash))
            .collect();
        for (hashes, ..) in &buckets {
            black_box([0, hashes.len() / 2, hashes.len().wrapping_sub(1)].map(|at| hashes.get(at).copied()));
        }
        // A new entry follows the last.
        let entries = buckets.iter().filter_map(|(hashes, entries, hash)| {
            first_equal(hashes, *hash).map_or(entries.last(), |at| entries.get(at))
        });
        for entry in entries.collect::<Vec<_>>() {
            black_box(touch(entry));
        }
    }

    /// Adds an entry that is not there.
    pub fn insert(&mut self, hash: u64, entry: S::Entry) -> &mut S::Entry {
        self.len += 1;
        if self.len > self.slots.len() * BUCKET_TARGET {
            self.split();
        }
        let bucket = bucket_of(short(hash), self.slots.len());
        self.slots[bucket].bucket_mut().push(short(hash), entry)
    }

    /// Adds a bucket, which gets its part of an older one.
    fn split(&mut self) {
        self.slots.push(S::default());
        let buckets = self.slots.len();
        if buckets == 1 {
            return;
        }
        let at = parent_of_last(buckets);
        let parent = std::mem::take(self.slots[at].bucket_mut());
        let stays = |hash: u32| bucket_of(hash, buckets) == at;
        let staying = parent.hashes.iter().filter(|hash| stays(**hash)).count();
        let (mut kept, mut moved) = (Bucket::default(), Bucket::default());
        kept.reserve(staying);
        moved.reserve(parent.hashes.len() - staying);
        for (hash, entry) in parent.into_iter() {
            (if stays(hash) { &mut kept } else { &mut moved }).push(hash, entry);
        }
        *self.slots[at].bucket_mut() = kept;
        *self.slots[buckets - 1].bucket_mut() = moved;
    }

    pub fn remove(&mut self, hash: u64, is_it: impl FnMut(&S::Entry) -> bool) -> Option<S::Entry> {
        self.position(hash, is_it).map(|position| self.remove_at(position))
    }

    pub fn remove_at(&mut self, Position { bucket, at }: Position) -> S::Entry {
        let entry = self.slots[bucket].bucket_mut().remove(at);
        self.len -= 1;
        if self.len == 0 {
            self.slots = Vec::new();
        } else if self.slots.len() > 1 && self.len < self.slots.len() * BUCKET_TARGET / 4 {
            self.merge();
        }
        entry
    }

    /// Undoes the last split.
    fn merge(&mut self) {
        let at = parent_of_last(self.slots.len());
        let Some(mut last) = self.slots.pop() else { return };
        let (parent, last) = (self.slots[at].bucket_mut(), last.bucket_mut());
        parent.reserve(last.entries.len());
        parent.hashes.append(&mut last.hashes);
        parent.entries.append(&mut last.entries);
        if self.slots.len() < self.slots.capacity() / 4 {
            self.slots.shrink_to(self.slots.len() * 2);
        }
    }
}

/// A map whose changes take a bounded time. Memory follows the number of entries, down as well as up.
#[derive(Debug)]
pub struct LinearMap<K, V> {
    table: Table<(K, V)>,
    hasher: RandomState,
}

impl<K, V> Default for LinearMap<K, V> {
    fn default() -> Self {
        Self { table: Table::default(), hasher: RandomState::default() }
    }
}

impl<K, V> LinearMap<K, V> {
    pub fn len(&self) -> usize {
        self.table.len()
    }

    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// In no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.table.iter().map(|(k, v)| (k, v))
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, v)| v)
    }
}

impl<K: Hash + Eq, V> LinearMap<K, V> {
    #[inline]
    pub fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, v)| v)
    }

    #[inline]
    pub fn get_key_value<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        if self.is_empty() {
            return None;
        }
        self.table.find(self.hasher.hash_one(key), |(k, _)| k.borrow() == key).map(|(k, v)| (k, v))
    }

    pub fn get_mut<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.table.find_mut(self.hasher.hash_one(key), |(k, _)| k.borrow() == key).map(|(_, v)| v)
    }

    /// See [`Buckets::prefetch`].
    pub fn prefetch<'a, Q: Hash + ?Sized + 'a>(
        &self,
        keys: impl Iterator<Item = &'a Q>,
        touch: impl Fn(&K) -> usize,
    ) {
        Table::prefetch(keys.map(|key| (&self.table, self.hasher.hash_one(key))), |(key, _)| touch(key));
    }

    /// The key of the entry with this key, to share it or to replace it with an equal one.
    pub fn key_mut<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<&mut K>
    where
        K: Borrow<Q>,
    {
        self.table.find_mut(self.hasher.hash_one(key), |(k, _)| k.borrow() == key).map(|(k, _)| k)
    }

    /// The value of `key`; `make` gives the entry if there is none.
    pub fn get_or_insert_with<Q: Hash + Eq + ?Sized>(
        &mut self,
        key: &Q,
        make: impl FnOnce() -> (K, V),
    ) -> &mut V
    where
        K: Borrow<Q>,
    {
        self.entry(key, make).1
    }

    /// As [`Self::get_or_insert_with`], with the key that the map holds.
    pub fn entry<Q: Hash + Eq + ?Sized>(&mut self, key: &Q, make: impl FnOnce() -> (K, V)) -> (&K, &mut V)
    where
        K: Borrow<Q>,
    {
        let hash = self.hasher.hash_one(key);
        let (key, value) = match self.table.position(hash, |(k, _)| k.borrow() == key) {
            Some(position) => self.table.at_mut(position),
            None => self.table.insert(hash, make()),
        };
        (key, value)
    }

    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let hash = self.hasher.hash_one(&key);
        if let Some((_, old)) = self.table.find_mut(hash, |(k, _)| *k == key) {
            return Some(std::mem::replace(old, value));
        }
        self.table.insert(hash, (key, value));
        None
    }

    pub fn remove<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.table.remove(self.hasher.hash_one(key), |(k, _)| k.borrow() == key).map(|(_, value)| value)
    }
}

impl<K: Hash + Eq, V> FromIterator<(K, V)> for LinearMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn buckets_stay_small_and_nearly_full() {
        let mut map = LinearMap::default();
        let capacity = |map: &LinearMap<u64, u64>| {
            map.table.slots().iter().map(|bucket| bucket.entries.capacity()).sum::<usize>()
        };
        for key in 0..100_000u64 {
            map.insert(key, key);
            assert!(map.table.slots().len() >= map.len().div_ceil(BUCKET_TARGET));
            if key % 10_000 == 9_999 {
                assert!(capacity(&map) < map.len() * 5 / 4, "{} for {} entries", capacity(&map), map.len());
            }
        }
        let largest = map.table.slots().iter().map(|bucket| bucket.entries.len()).max();
        assert!(largest < Some(6 * BUCKET_TARGET), "{largest:?}");
        for key in 0..99_000u64 {
            map.remove(&key);
        }
        assert!(capacity(&map) < 3 * map.len(), "{} for {} entries", capacity(&map), map.len());
        for key in 99_000..100_000u64 {
            assert_eq!(map.remove(&key), Some(key));
        }
        assert!(map.is_empty() && map.table.slots().is_empty());
    }

    #[test]
    fn hashes_that_differ_in_any_range_of_bits_spread_over_the_buckets() {
        const BITS: u32 = 12;
        for shift in 0..=u64::BITS - BITS {
            let mut table = Table::default();
            for key in 0..1u64 << BITS {
                table.insert(key << shift, key);
            }
            let largest = table.slots().iter().map(|bucket| bucket.entries.len()).max();
            assert!(largest < Some(6 * BUCKET_TARGET), "{largest:?} with a shift of {shift}");
        }
    }

    proptest! {
        #[test]
        fn it_is_a_map(steps in prop::collection::vec((0..4u8, 0..9_000u32), 0..20_000)) {
            let (mut map, mut model) = (LinearMap::default(), BTreeMap::new());
            for (n, (kind, key)) in steps.into_iter().enumerate() {
                match kind {
                    0 => prop_assert_eq!(map.insert(key, n), model.insert(key, n)),
                    1 => prop_assert_eq!(
                        map.get_or_insert_with(&key, || (key, n)),
                        model.entry(key).or_insert(n)
                    ),
                    2 => prop_assert_eq!(map.get_mut(&key), model.get_mut(&key)),
                    _ => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                }
                prop_assert_eq!(map.len(), model.len());
            }
            let all: BTreeMap<_, _> = map.iter().map(|(k, v)| (*k, *v)).collect();
            prop_assert_eq!(all, model);
        }
    }
}
