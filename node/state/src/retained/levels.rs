//! An index of the retained topics by each of their levels. The sorted topics narrow a search only up to the first
//! wildcard, so without it `site/+/cmd/7` would visit every site.

use std::collections::BTreeSet;
use std::sync::Arc;

use util::heap;

use crate::memory::INDEXED_LEVELS_MAX;
use crate::sharing::key_of;

/// Stands for a word at a depth. Collisions only cost visits, but `apply` counts those, so the hash must never change.
pub(super) type LevelKey = u64;

/// Derived. The topics of one key are in the order of a walk.
#[derive(Debug, Default)]
pub(super) struct LevelIndex(BTreeSet<(LevelKey, Arc<str>)>);

impl LevelIndex {
    pub(super) fn insert(&mut self, topic: &Arc<str>) {
        self.0.extend(indexed(topic).map(|(depth, word)| (key(depth, word), Arc::clone(topic))));
    }

    pub(super) fn remove(&mut self, topic: &Arc<str>) {
        for (depth, word) in indexed(topic) {
            self.0.remove(&(key(depth, word), Arc::clone(topic)));
        }
    }

    /// The keys of the literal levels that follow a wildcard.
    pub(super) fn keys_of(filter: &str) -> Vec<LevelKey> {
        let Some(wildcard) = filter.split('/').position(|level| level == "+") else { return Vec::new() };
        let literals =
            indexed(filter).filter(|(depth, word)| *depth > wildcard && !matches!(*word, "+" | "#"));
        literals.map(|(depth, word)| key(depth, word)).collect()
    }

    /// One round of a leapfrog join: no topic between `from` and the result has all these keys. `None`: no later one has.
    pub(super) fn skip(&self, keys: &[LevelKey], from: &str) -> Option<Arc<str>> {
        keys.iter().try_fold(Arc::from(from), |from, key| {
            let (found, topic) = self.0.range((*key, from)..).next()?;
            (found == key).then(|| Arc::clone(topic))
        })
    }

    pub(super) fn heap_bytes(&self) -> usize {
        heap::btree::<(LevelKey, Arc<str>)>(self.0.len())
    }
}

/// The first level needs no index.
fn indexed(topic: &str) -> impl Iterator<Item = (usize, &str)> {
    topic.split('/').enumerate().skip(1).take(INDEXED_LEVELS_MAX)
}

fn key(depth: usize, word: &str) -> LevelKey {
    key_of(word).wrapping_add(depth as u64)
}
