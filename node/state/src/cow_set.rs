//! An ordered set that can be frozen without copying its items.

use std::sync::Arc;

use util::heap;

/// Items of a leaf at most: what the first change of a leaf after a freeze copies.
const LEAF_MAX: usize = 256;

/// Sorted, non-empty leaves behind `Arc`s, which a clone shares.
#[derive(Clone, Debug)]
pub(crate) struct CowSet<T> {
    leaves: Vec<Arc<Vec<T>>>,
    len: usize,
}

impl<T> Default for CowSet<T> {
    fn default() -> Self {
        Self { leaves: Vec::new(), len: 0 }
    }
}

impl<T: Ord + Copy> CowSet<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn first(&self) -> Option<T> {
        self.leaves.first().map(|leaf| leaf[0])
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = T> {
        self.leaves.iter().flat_map(|leaf| leaf.iter().copied())
    }

    /// The items from `start` on, in ascending order.
    pub(crate) fn iter_from(&self, start: T) -> impl Iterator<Item = T> {
        let leaves = &self.leaves[self.leaf_of(start)..];
        let head = leaves.first().map_or(&[][..], |leaf| &leaf[leaf.partition_point(|item| *item < start)..]);
        head.iter().chain(leaves.iter().skip(1).flat_map(|leaf| leaf.iter())).copied()
    }

    /// Returns whether the item is new.
    pub(crate) fn insert(&mut self, item: T) -> bool {
        if self.leaves.is_empty() {
            self.leaves.push(Arc::new(vec![item]));
            self.len = 1;
            return true;
        }
        let index = self.leaf_of(item).min(self.leaves.len() - 1);
        let Err(at) = self.leaves[index].binary_search(&item) else { return false };
        self.len += 1;
        if at == LEAF_MAX {
            // Ascending inserts leave full leaves behind.
            self.leaves.push(Arc::new(vec![item]));
            return true;
        }
        let leaf = Arc::make_mut(&mut self.leaves[index]);
        if leaf.len() < LEAF_MAX {
            leaf.insert(at, item);
            return true;
        }
        let mut upper = leaf.split_off(LEAF_MAX / 2);
        match at.checked_sub(LEAF_MAX / 2) {
            Some(at) => upper.insert(at, item),
            None => leaf.insert(at, item),
        }
        self.leaves.insert(index + 1, Arc::new(upper));
        true
    }

    /// Returns whether the item was present.
    pub(crate) fn remove(&mut self, item: T) -> bool {
        let index = self.leaf_of(item);
        let Some(Ok(at)) = self.leaves.get(index).map(|leaf| leaf.binary_search(&item)) else { return false };
        Arc::make_mut(&mut self.leaves[index]).remove(at);
        self.len -= 1;
        if self.leaves[index].is_empty() {
            self.leaves.remove(index);
        } else {
            self.merge_with_next(index);
        }
        if let Some(previous) = index.checked_sub(1) {
            self.merge_with_next(previous);
        }
        true
    }

    /// An upper bound, which takes constant time.
    pub(crate) fn heap_bytes(&self) -> usize {
        let leaf = heap::arc(size_of::<Vec<T>>()) + heap::block(LEAF_MAX * size_of::<T>());
        self.leaves.len() * (size_of::<Arc<Vec<T>>>() + leaf)
    }

    /// The first leaf whose items are not all below `item`.
    fn leaf_of(&self, item: T) -> usize {
        self.leaves.partition_point(|leaf| leaf[leaf.len() - 1] < item)
    }

    /// Otherwise a few scattered items could each keep a leaf allocated.
    fn merge_with_next(&mut self, index: usize) {
        if let Some([leaf, next]) = self.leaves.get(index..index + 2)
            && leaf.len() + next.len() <= LEAF_MAX / 2
        {
            let next = self.leaves.remove(index + 1);
            Arc::make_mut(&mut self.leaves[index]).extend_from_slice(&next);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn it_behaves_like_a_btree_set_and_a_clone_stays_unchanged() {
        let (mut set, mut model, mut random) = (CowSet::default(), BTreeSet::new(), 1_u64);
        for inserts_of_ten in [9, 5, 1, 0] {
            let frozen = (set.clone(), model.clone());
            for _ in 0..8_000 {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                let item = (random >> 40) % 4_000;
                if (random >> 20) % 10 < inserts_of_ten {
                    assert_eq!(set.insert(item), model.insert(item));
                } else {
                    assert_eq!(set.remove(item), model.remove(&item));
                }
                assert!(set.iter_from(item).take(2).eq(model.range(item..).take(2).copied()));
            }
            assert!(set.iter().eq(model.iter().copied()) && frozen.0.iter().eq(frozen.1));
            assert_eq!((set.len(), set.first()), (model.len(), model.first().copied()));
            assert!(set.leaves.len() <= 1 + set.len() / (LEAF_MAX / 4), "{} leaves", set.leaves.len());
        }
    }
}
