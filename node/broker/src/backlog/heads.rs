//! Keeps the [`HeadOffsets`] of draining consumers from one page to the next.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use state::{ConsumerId, HeadOffsets};

/// Offsets of all consumers, at 24 bytes each. Beyond this the cache starts over, which also drops the consumers that
/// left before they had drained.
const OFFSETS_MAX: usize = 400_000;

#[derive(Default)]
pub(super) struct HeadCache(Mutex<Cached>);

#[derive(Default)]
struct Cached {
    by_consumer: BTreeMap<ConsumerId, HeadOffsets>,
    offsets: usize,
}

impl HeadCache {
    /// Lends a consumer's offsets to `read`, without the lock.
    pub(super) fn with<R>(&self, consumer: &ConsumerId, read: impl FnOnce(&mut HeadOffsets) -> R) -> R {
        let mut heads = self.0.lock().take(consumer);
        let result = read(&mut heads);
        if !heads.is_empty() {
            self.0.lock().put(consumer, heads);
        }
        result
    }
}

impl Cached {
    fn take(&mut self, consumer: &ConsumerId) -> HeadOffsets {
        let heads = self.by_consumer.remove(consumer).unwrap_or_default();
        self.offsets -= heads.len();
        heads
    }

    fn put(&mut self, consumer: &ConsumerId, heads: HeadOffsets) {
        if self.offsets + heads.len() > OFFSETS_MAX {
            *self = Self::default();
        }
        self.offsets += heads.len();
        self.offsets -= self.by_consumer.insert(consumer.clone(), heads).map_or(0, |old| old.len());
    }
}
