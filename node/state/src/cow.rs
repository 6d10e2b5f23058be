//! A map that can be frozen without copying it.

use std::borrow::Borrow;
use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::fast::RandomState;
use util::heap;
use util::linear::{Bucket, Buckets, Position};

const SHARDS: usize = 256;
/// Sessions whose filters are [prefetched](CowMap::prefetch) together.
pub(crate) const PREFETCHED_SESSIONS: usize = 32;
/// Further keys would evict the first from the cache.
pub(crate) const PREFETCHED_KEYS_MAX: usize = 256;

/// A map with strings as keys, in 256 shards of many small leaves, all behind `Arc`s. A clone shares all of
/// them. The first change of an entry after that copies the entry's leaf and its shard's list of leaves. So a
/// change takes a short time, however large the map is, and whether it was frozen or grows.
///
/// The shard of a key is the same on every node and in every version: listings and snapshots are in the order
/// of (shard, key). The leaf may be any.
#[derive(Clone, Debug)]
pub(crate) struct CowMap<V, K = Arc<str>> {
    shards: Box<[Arc<Shard<V, K>>]>,
    len: usize,
    key_bytes: usize,
    hasher: RandomState,
}

type Shard<V, K = Arc<str>> = Buckets<Arc<Bucket<(K, V)>>>;

/// One shard as it was at one moment. It can be read without a lock.
#[derive(Clone, Debug)]
pub(crate) struct FrozenShard<V>(Arc<Shard<V>>);

impl<V: Clone> FrozenShard<V> {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// In no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &V)> {
        self.0.iter().map(|(k, v)| (k, v))
    }
}

/// Loads strings into the cache in one tight loop, in which their misses overlap.
pub(crate) fn touch<'a>(texts: impl Iterator<Item = &'a str>) {
    std::hint::black_box(texts.filter_map(|text| text.bytes().next_back()).fold(0, u8::wrapping_add));
}

pub(crate) fn shard_of(key: &str) -> usize {
    (crc32c::crc32c(key.as_bytes()) & 0xff) as usize
}

impl<V, K> Default for CowMap<V, K> {
    fn default() -> Self {
        let shards = (0..SHARDS).map(|_| Arc::default()).collect();
        Self { shards, len: 0, key_bytes: 0, hasher: RandomState::default() }
    }
}

impl<V: Clone> CowMap<V> {
    pub(crate) const fn shards() -> usize {
        SHARDS
    }

    /// Takes no longer for a large shard than for a small one.
    pub(crate) fn freeze(&self, shard: usize) -> FrozenShard<V> {
        FrozenShard(Arc::clone(&self.shards[shard]))
    }
}

impl<V: Clone, K: Borrow<str> + Clone> CowMap<V, K> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Estimated memory, without what the values allocate.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.table_bytes() + self.key_bytes
    }

    /// As [`Self::heap_bytes`], for a map that shares its keys with another.
    pub(crate) fn table_bytes(&self) -> usize {
        heap::table::<(K, V)>(self.len)
    }

    #[inline]
    pub(crate) fn get(&self, key: &str) -> Option<&V> {
        self.get_key_value(key).map(|(_, v)| v)
    }

    pub(crate) fn get_key_value(&self, key: &str) -> Option<(&K, &V)> {
        let (shard, position) = self.find(key)?;
        let (key, value) = self.shards[shard].at(position);
        Some((key, value))
    }

    #[inline]
    fn find(&self, key: &str) -> Option<(usize, Position)> {
        if self.len == 0 {
            return None;
        }
        let shard = shard_of(key);
        Some((shard, self.shards[shard].position(self.hasher.hash_one(key), |(k, _)| k.borrow() == key)?))
    }

    /// See [`Buckets::prefetch`].
    pub(crate) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a str>) {
        // Collected first, because reading a key may be a cache miss too.
        let keys: Vec<&str> = keys.take(PREFETCHED_KEYS_MAX).collect();
        let lookups = keys.iter().map(|key| (&*self.shards[shard_of(key)], self.hasher.hash_one(key)));
        Buckets::prefetch(lookups, |(key, _)| key.borrow().bytes().next_back().map_or(0, usize::from));
    }

    /// One shard, in no particular order.
    pub(crate) fn shard(&self, shard: usize) -> impl Iterator<Item = (&K, &V)> {
        self.shards[shard].iter().map(|(k, v)| (k, v))
    }

    pub(crate) fn shard_len(&self, shard: usize) -> usize {
        self.shards[shard].len()
    }

    /// One shard, ordered by key.
    pub(crate) fn sorted_shard(&self, shard: usize) -> Vec<(&K, &V)> {
        self.sorted_where(shard, |_| true)
    }

    /// As [`Self::sorted_shard`], with only the values that are `wanted`.
    pub(crate) fn sorted_where(&self, shard: usize, wanted: impl Fn(&V) -> bool) -> Vec<(&K, &V)> {
        let mut entries = Vec::with_capacity(self.shard_len(shard));
        entries.extend(self.shard(shard).filter(|(_, value)| wanted(value)));
        touch(entries.iter().map(|&(key, _)| key.borrow()));
        entries.sort_unstable_by_key(|&(k, _)| -> &str { k.borrow() });
        entries
    }

    /// Everything, ordered by (shard, key).
    pub(crate) fn sorted(&self) -> impl Iterator<Item = (&K, &V)> {
        (0..SHARDS).flat_map(|s| self.sorted_shard(s))
    }

    /// Up to `limit` entries that follow `after` in the order of (shard, key).
    pub(crate) fn page(&self, after: Option<&str>, limit: usize) -> Vec<(&K, &V)> {
        let mut page = Vec::new();
        let first = after.map_or(0, shard_of);
        for shard in first..SHARDS {
            if page.len() >= limit {
                break;
            }
            let from = after.filter(|_| shard == first);
            let mut entries: Vec<_> =
                self.shard(shard).filter(|&(k, _)| from.is_none_or(|a| k.borrow() > a)).collect();
            // A shard may have tens of thousands of entries, and the caller holds the state's lock.
            let room = limit - page.len();
            if entries.len() > room {
                entries.select_nth_unstable_by_key(room, |&(k, _)| -> &str { k.borrow() });
                entries.truncate(room);
            }
            entries.sort_unstable_by_key(|&(k, _)| -> &str { k.borrow() });
            page.append(&mut entries);
        }
        page
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut V> {
        self.get_mut_if(key, |_| true).map(|(_, value)| value)
    }

    /// Copies nothing from a frozen map unless the value is `wanted`.
    #[inline]
    pub(crate) fn get_mut_if(&mut self, key: &str, wanted: impl FnOnce(&V) -> bool) -> Option<(&K, &mut V)> {
        let (shard, position) = self.find(key)?;
        if !wanted(&self.shards[shard].at(position).1) {
            return None;
        }
        let (key, value) = Arc::make_mut(&mut self.shards[shard]).at_mut(position);
        Some((key, value))
    }

    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let text: &str = key.borrow();
        let hash = self.hasher.hash_one(text);
        let shard = Arc::make_mut(&mut self.shards[shard_of(text)]);
        if let Some((_, old)) = shard.find_mut(hash, |(k, _)| k.borrow() == text) {
            return Some(std::mem::replace(old, value));
        }
        self.key_bytes += heap::arc(text.len());
        shard.insert(hash, (key, value));
        self.len += 1;
        None
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<V> {
        let (shard, position) = self.find(key)?;
        self.len -= 1;
        self.key_bytes -= heap::arc(key.len());
        Some(Arc::make_mut(&mut self.shards[shard]).remove_at(position).1)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use util::linear::BUCKET_TARGET;

    use super::*;

    #[test]
    fn a_clone_is_not_touched_by_later_changes() {
        let mut map: CowMap<_> = CowMap::default();
        for i in 0..1000u32 {
            map.insert(i.to_string().into(), i);
        }
        let frozen = map.clone();
        for i in 0..1000u32 {
            match i % 3 {
                0 => assert_eq!(map.remove(&i.to_string()), Some(i)),
                1 => *map.get_mut(&i.to_string()).expect("present") += 1,
                _ => assert_eq!(map.insert(format!("n{i}").into(), i), None),
            }
        }
        assert_eq!(frozen.len(), 1000);
        assert_eq!(frozen.sorted().count(), 1000);
        assert!((0..1000u32).all(|i| frozen.get(&i.to_string()) == Some(&i)));
        assert_eq!(map.get("1"), Some(&2));
        assert_eq!(map.get("0"), None);
        assert_eq!(map.len(), map.sorted().count());
    }

    #[test]
    fn looking_for_an_absent_key_copies_nothing() {
        let mut map: CowMap<_> = CowMap::default();
        map.insert("a".into(), 1);
        let frozen = map.clone();
        assert!(map.get_mut("b").is_none());
        assert!(map.remove("b").is_none());
        assert!((0..SHARDS).all(|s| Arc::ptr_eq(&map.shards[s], &frozen.shards[s])));
    }

    #[test]
    fn a_change_after_a_freeze_copies_one_small_leaf() {
        let mut map: CowMap<_> = CowMap::default();
        for i in 0..300_000u32 {
            map.insert(i.to_string().into(), i);
        }
        let frozen = map.clone();
        *map.get_mut("77").expect("present") += 1;
        let leaves = |map: &CowMap<u32>| map.shards[shard_of("77")].slots().to_vec();
        let (now, before) = (leaves(&map), leaves(&frozen));
        let copied = now.iter().zip(&before).filter(|(a, b)| !Arc::ptr_eq(a, b));
        let sizes: Vec<usize> = copied.map(|(leaf, _)| leaf.entries().len()).collect();
        assert_eq!(sizes.len(), 1);
        assert!(sizes[0] < 5 * BUCKET_TARGET, "{sizes:?}");
        let changed = (0..SHARDS).filter(|s| !Arc::ptr_eq(&map.shards[*s], &frozen.shards[*s]));
        assert_eq!(changed.collect::<Vec<_>>(), [shard_of("77")]);
    }

    #[test]
    fn memory_is_given_back() {
        let mut map: CowMap<_> = CowMap::default();
        let leaves = |map: &CowMap<()>| map.shards.iter().map(|s| s.slots().len()).sum::<usize>();
        for i in 0..50_000u32 {
            map.insert(i.to_string().into(), ());
        }
        let many = leaves(&map);
        assert!(many >= 50_000 / BUCKET_TARGET);
        for i in 0..49_000u32 {
            map.remove(&i.to_string());
        }
        assert!(leaves(&map) < many / 6);
        assert_eq!((map.len(), map.sorted().count()), (1_000, 1_000));
        for i in 49_000..50_000u32 {
            map.remove(&i.to_string());
        }
        assert_eq!((map.len(), leaves(&map)), (0, 0));
    }

    proptest! {
        #[test]
        fn it_is_a_map(steps in prop::collection::vec((0..3u8, 0..4_000u32), 0..20_000), freezes: u8) {
            let (mut map, mut model) = (CowMap::<_>::default(), std::collections::BTreeMap::new());
            let mut frozen = Vec::new();
            for (n, (kind, key)) in steps.iter().enumerate() {
                // All in a few shards, so that leaves split and merge.
                let name: Arc<str> = format!("{}", key % 40 + key * 1_000).into();
                match kind {
                    0 => prop_assert_eq!(map.insert(Arc::clone(&name), n), model.insert(name, n)),
                    1 => prop_assert_eq!(map.remove(&name), model.remove(&name)),
                    _ => {
                        let (ours, theirs) = (map.get_mut(&name), model.get_mut(&name));
                        prop_assert_eq!(ours.as_deref(), theirs.as_deref());
                        if let (Some(a), Some(b)) = (ours, theirs) {
                            (*a, *b) = (n, n);
                        }
                    }
                }
                if n % 5_000 == usize::from(freezes) {
                    frozen.push((map.clone(), model.clone()));
                }
            }
            frozen.push((map, model));
            for (map, model) in frozen {
                prop_assert_eq!(map.len(), model.len());
                let all: std::collections::BTreeMap<_, _> =
                    map.sorted().map(|(k, v)| (Arc::clone(k), *v)).collect();
                prop_assert_eq!(all, model);
            }
        }
    }

    #[test]
    fn pages_cover_everything_once() {
        let mut map: CowMap<_> = CowMap::default();
        for i in 0..5_000 {
            map.insert(format!("client-{i}").into(), ());
        }
        let (mut seen, mut after) = (Vec::new(), None::<Arc<str>>);
        loop {
            let page = map.page(after.as_deref(), 7);
            let Some((last, ())) = page.last() else { break };
            assert!(page.len() <= 7);
            seen.extend(page.iter().map(|(k, ())| Arc::clone(k)));
            after = Some(Arc::clone(last));
        }
        let all: Vec<_> = map.sorted().map(|(k, ())| Arc::clone(k)).collect();
        assert_eq!(seen, all);
    }
}
