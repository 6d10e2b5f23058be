//! The connections of an event loop, by number.

use std::collections::BTreeSet;

use slab::Slab;

use super::slot::Slot;

/// Connections of a page.
const PAGE: usize = 200;

/// A slab in pages. One that grows as a whole takes up to twice the memory that it needs, and copies all connections
/// while they wait.
#[derive(Default)]
pub(super) struct Slots {
    pages: Vec<Slab<Slot>>,
    /// The pages with room.
    open: BTreeSet<usize>,
}

impl Slots {
    /// The number that the next connection gets.
    pub fn vacant_key(&mut self) -> usize {
        let page = self.open.first().copied().unwrap_or(self.pages.len());
        if page == self.pages.len() {
            self.pages.push(Slab::with_capacity(PAGE));
            self.open.insert(page);
        }
        page * PAGE + self.pages[page].vacant_key()
    }

    /// Adds a connection under [`Self::vacant_key`].
    pub fn insert(&mut self, slot: Slot) {
        let page = self.vacant_key() / PAGE;
        self.pages[page].insert(slot);
        if self.pages[page].len() == PAGE {
            self.open.remove(&page);
        }
    }

    pub fn get(&self, key: usize) -> Option<&Slot> {
        self.pages.get(key / PAGE)?.get(key % PAGE)
    }

    pub fn get_mut(&mut self, key: usize) -> Option<&mut Slot> {
        self.pages.get_mut(key / PAGE)?.get_mut(key % PAGE)
    }

    /// Removes a connection that is there.
    pub fn remove(&mut self, key: usize) -> Slot {
        let page = key / PAGE;
        let slot = self.pages[page].remove(key % PAGE);
        self.open.insert(page);
        while self.pages.len() > 1 && self.pages.last().is_some_and(Slab::is_empty) {
            self.pages.pop();
            self.open.remove(&self.pages.len());
        }
        slot
    }

    pub fn iter(&self) -> impl Iterator<Item = (usize, &Slot)> {
        let pages = self.pages.iter().enumerate();
        pages.flat_map(|(page, slots)| slots.iter().map(move |(at, slot)| (page * PAGE + at, slot)))
    }

    pub fn len(&self) -> usize {
        self.pages.iter().map(Slab::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.pages.iter().all(Slab::is_empty)
    }
}
