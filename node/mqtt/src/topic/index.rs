//! A map from topic filters to values that finds the values of all filters that match a topic.
//!
//! Filters without wildcards are in a hash map, the others in a trie. Filters and topic names must be valid,
//! which the decoder has checked.

use std::borrow::Borrow;
use std::hash::Hash;

use util::heap;
use util::linear::LinearMap;

use super::has_wildcard;
use super::trie::Trie;

/// One value per filter. Memory follows the number of filters, down as well as up. `F` holds the text of a filter.
#[derive(Debug)]
pub struct Index<V, F = Box<str>> {
    exact: LinearMap<F, V>,
    text_bytes: usize,
    wild: Trie<V, F>,
}

impl<V, F> Default for Index<V, F> {
    fn default() -> Self {
        Self { exact: LinearMap::default(), text_bytes: 0, wild: Trie::new() }
    }
}

impl<V> Index<V> {
    pub fn new() -> Self {
        Self::default()
    }
}

impl<V, F: Borrow<str> + Hash + Eq + for<'a> From<&'a str>> Index<V, F> {
    /// The number of filters.
    pub fn len(&self) -> usize {
        self.exact.len() + self.wild.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Estimated memory, without [`Self::text_bytes`] and without what the values allocate.
    pub fn heap_bytes(&self) -> usize {
        heap::table::<(F, V)>(self.exact.len()) + self.wild.heap_bytes()
    }

    /// What the text of the filters without wildcards allocates, unless it is shared.
    pub fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    pub fn get(&self, filter: &str) -> Option<&V> {
        self.get_key_value(filter).map(|(_, value)| value)
    }

    pub fn get_key_value(&self, filter: &str) -> Option<(&F, &V)> {
        if has_wildcard(filter) { self.wild.get(filter) } else { self.exact.get_key_value(filter) }
    }

    /// The text of a filter that is there, to share it or to replace it with an equal one. `None`: it has wildcards.
    pub fn text_mut(&mut self, filter: &str) -> Option<&mut F> {
        self.exact.key_mut(filter)
    }

    pub fn get_mut(&mut self, filter: &str) -> Option<&mut V> {
        if has_wildcard(filter) { self.wild.get_mut(filter) } else { self.exact.get_mut(filter) }
    }

    /// The filter's value, made by `value` if the filter is new.
    pub fn get_mut_or_insert(&mut self, filter: &str, value: impl FnOnce() -> V) -> &mut V {
        self.entry(filter, || (filter.into(), value())).1
    }

    /// The filter's text and value, made by `make` if the filter is new.
    pub fn entry(&mut self, filter: &str, make: impl FnOnce() -> (F, V)) -> (&F, &mut V) {
        if has_wildcard(filter) {
            return self.wild.entry(filter, make);
        }
        self.exact.entry(filter, || {
            self.text_bytes += heap::arc(filter.len());
            make()
        })
    }

    /// Speeds up the lookup or insertion of these filters in a large index; see [`util::linear::Buckets::prefetch`].
    pub fn prefetch(&self, filters: &[&str]) {
        let (wild, exact): (Vec<&str>, Vec<&str>) = filters.iter().partition(|filter| has_wildcard(filter));
        // Loads the entry, but not its text: a new filter is compared with none.
        self.exact.prefetch(exact.into_iter(), |filter| filter.borrow().as_ptr().addr());
        self.wild.prefetch(&wild);
    }

    pub fn remove(&mut self, filter: &str) -> Option<V> {
        if has_wildcard(filter) {
            return self.wild.remove(filter);
        }
        self.exact.remove(filter).inspect(|_| self.text_bytes -= heap::arc(filter.len()))
    }

    /// Calls `f` once with the value of every filter that matches the topic name. The order depends on the
    /// filters, not on when they were inserted. Returns the length of the search: the nodes of the trie that
    /// it visited. Wildcards may branch at every level, so it can be long even if nothing matches.
    #[inline]
    pub fn matches<'a>(&'a self, topic: &str, mut f: impl FnMut(&'a V)) -> usize {
        self.matches_with_filters(topic, |_, value| f(value))
    }

    /// As [`Self::matches`], with the text of each filter.
    #[inline]
    pub fn matches_with_filters<'a>(&'a self, topic: &str, mut f: impl FnMut(&'a F, &'a V)) -> usize {
        if let Some((filter, value)) = self.exact.get_key_value(topic) {
            f(filter, value);
        }
        if self.wild.len() > 0 { self.wild.matches(topic, f) } else { 0 }
    }

    /// All values, in no particular order.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.exact.values().chain(self.wild.values())
    }
}
