//! Events in bounded memory, with fair eviction: a source that fills the table displaces its own events first.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use super::Event;

const MAX_BYTES: usize = 1 << 20;
/// Sources with up to this many events count as equal, and age decides between them.
const FAIR_SHARE: usize = 32;
/// An entry without its texts, including its share of the indexes.
const ENTRY_BYTES: usize = size_of::<Event>() + 250;

struct Entry {
    /// Shared, so that a search copies and scans nothing under the lock.
    event: Arc<Event>,
    /// Gives it a second chance at eviction.
    has_recurred: bool,
}

/// Keys and sources are hashes.
#[derive(Default)]
pub(super) struct Table {
    entries: HashMap<u64, Entry>,
    /// The serial numbers and keys of each source's events, the oldest first.
    sources: HashMap<u64, VecDeque<(u64, u64)>>,
    /// The sources in the order of eviction.
    ranking: BTreeSet<(Reverse<usize>, u64, u64)>,
    serial: u64,
    bytes: usize,
}

fn bytes_of(event: &Event) -> usize {
    ENTRY_BYTES + event.texts().map(str::len).sum::<usize>() + size_of_val(&event.topics[..])
}

impl Table {
    /// `None`: there is no such event.
    pub fn update<T>(&mut self, key: u64, change: impl FnOnce(&mut Event) -> T) -> Option<T> {
        let entry = self.entries.get_mut(&key)?;
        self.bytes -= bytes_of(&entry.event);
        let result = change(Arc::make_mut(&mut entry.event));
        self.bytes += bytes_of(&entry.event);
        entry.has_recurred = true;
        self.evict();
        Some(result)
    }

    /// Adds an event whose key is new. Returns whether its source is within its fair share.
    pub fn insert(&mut self, source: u64, key: u64, event: Event) -> bool {
        self.bytes += bytes_of(&event);
        let replaced = self.entries.insert(key, Entry { event: Arc::new(event), has_recurred: false });
        debug_assert!(replaced.is_none());
        self.enqueue(source, key);
        self.evict();
        self.sources.get(&source).is_some_and(|queue| queue.len() <= FAIR_SHARE)
    }

    /// Adds an event, or counts it as a repetition of the one with this key, which it replaces.
    pub fn tally(&mut self, source: u64, key: u64, event: Event) {
        let repeat = |known: &mut Event| {
            *known = Event { count: known.count + 1, first_ms: known.first_ms, ..event.clone() }
        };
        if self.update(key, repeat).is_none() {
            self.insert(source, key, event);
        }
    }

    pub fn events(&self) -> Vec<Arc<Event>> {
        self.entries.values().map(|entry| entry.event.clone()).collect()
    }

    pub fn remove_where(&mut self, is_removed: impl Fn(&Event) -> bool) {
        let Self { mut entries, sources, .. } = std::mem::take(self);
        let by_age: BTreeSet<_> = sources
            .iter()
            .flat_map(|(source, queue)| queue.iter().map(|(serial, key)| (*serial, *source, *key)))
            .collect();
        for (_, source, key) in by_age {
            if let Some(entry) = entries.remove(&key).filter(|entry| !is_removed(&entry.event)) {
                self.insert(source, key, Arc::unwrap_or_clone(entry.event));
            }
        }
    }

    fn evict(&mut self) {
        while self.bytes > MAX_BYTES
            && let Some(&(.., source)) = self.ranking.first()
            && let Some((_, key)) = self.edit(source, VecDeque::pop_front)
        {
            if self.entries.get_mut(&key).is_some_and(|entry| std::mem::take(&mut entry.has_recurred)) {
                self.enqueue(source, key);
            } else if let Some(entry) = self.entries.remove(&key) {
                self.bytes -= bytes_of(&entry.event);
            }
        }
    }

    fn enqueue(&mut self, source: u64, key: u64) {
        self.serial += 1;
        let serial = self.serial;
        self.edit(source, |queue| queue.push_back((serial, key)));
    }

    fn edit<T>(&mut self, source: u64, change: impl FnOnce(&mut VecDeque<(u64, u64)>) -> T) -> T {
        let rank = |queue: &VecDeque<(u64, u64)>| {
            Some((Reverse(queue.len().max(FAIR_SHARE)), queue.front()?.0, source))
        };
        let mut queue = self.sources.remove(&source).unwrap_or_default();
        if let Some(rank) = rank(&queue) {
            self.ranking.remove(&rank);
        }
        let result = change(&mut queue);
        if let Some(rank) = rank(&queue) {
            if queue.capacity() > 4 * queue.len() {
                queue.shrink_to(2 * queue.len());
            }
            self.ranking.insert(rank);
            self.sources.insert(source, queue);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_from_one_source_displaces_only_its_own_events() {
        let mut table = Table::default();
        for key in 0..20_000 {
            let is_fair = table.insert(key.min(500), key, Event::default());
            assert_eq!(is_fair, key < 500 + FAIR_SHARE as u64);
        }
        assert!((0..500).chain([19_999]).all(|key| table.entries.contains_key(&key)));
        assert!(table.entries.len() <= MAX_BYTES / ENTRY_BYTES);
    }

    #[test]
    fn among_equal_sources_the_oldest_event_goes_unless_it_recurs() {
        let mut table = Table::default();
        for key in 0..20_000 {
            table.insert(key, key, Event { text: "x".repeat(key as usize % 500), ..Event::default() });
            table.update(0, |event| event.count += 1).expect("it stays");
            assert!(table.bytes <= MAX_BYTES);
        }
        assert!(!table.entries.contains_key(&1));
        table.remove_where(|event| event.count == 0);
        assert_eq!((table.bytes, table.sources.len(), table.ranking.len()), (ENTRY_BYTES, 1, 1));
    }
}
