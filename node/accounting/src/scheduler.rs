//! Schedules the reads of a node's message store.

use std::sync::Arc;

use crate::{Gate, Permit, Requester, Reservation, Resource, Waits};

/// Concurrent reads. Each takes a blocking thread. Indexed reads mostly wait for the disk, and scans use a core each.
const INDEXED_SLOTS: usize = 6;
const SCAN_SLOTS: usize = 2;
/// A read waits for this much memory rather than start with less.
const PAGE_MIN_BYTES: u64 = 16 << 10;

/// The lanes have separate slots, so an indexed read never waits for a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Reads about as much as it returns.
    Indexed,
    /// May read much that it discards.
    Scan,
}

/// Grants the slots of each [`Lane`] fairly. A read is bounded, so all reads count the same.
#[derive(Debug)]
pub struct ReadScheduler {
    indexed: Arc<Gate>,
    scans: Arc<Gate>,
}

impl ReadScheduler {
    /// Concurrent reads in all lanes.
    pub const SLOTS: usize = INDEXED_SLOTS + SCAN_SLOTS;

    pub fn new(waits: &Arc<Waits>) -> Self {
        let gate = |slots: usize| Gate::new(slots as u64, Resource::StoreRead, waits);
        Self { indexed: gate(INDEXED_SLOTS), scans: gate(SCAN_SLOTS) }
    }

    /// Waits for a slot. See [`Gate::acquire`].
    pub async fn acquire(&self, requester: &Requester, lane: Lane) -> Permit {
        let gate = match lane {
            Lane::Indexed => &self.indexed,
            Lane::Scan => &self.scans,
        };
        gate.acquire(requester, 1, 1).await
    }

    /// As [`Self::acquire`], and grows the empty reservation `page` to `max_bytes`, or less if memory is short.
    ///
    /// Memory is reserved last, so that a long queue holds none, and no slot is held while waiting for it. Stalled
    /// subscribers can hold all buffers until they are evicted, so an owner that holds none gets a small page regardless.
    pub async fn acquire_with_memory(
        &self,
        requester: &Requester,
        lane: Lane,
        page: &mut Reservation,
        max_bytes: u64,
    ) -> Permit {
        let min_bytes = PAGE_MIN_BYTES.min(max_bytes);
        let mut slot = self.acquire(requester, lane).await;
        let mut has_room = page.try_grow(min_bytes).is_ok();
        while !has_room && !page.is_starved() {
            drop(slot);
            page.grow(min_bytes).await;
            slot = self.acquire(requester, lane).await;
            // Thousands of waiters fit with the minimum, but the reads ahead may each have kept a far larger record.
            page.resize(0);
            has_room = page.room() > 0 || page.try_grow(min_bytes).is_ok();
        }
        page.resize(max_bytes.min(min_bytes.saturating_add(page.room())));
        slot
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::gate::tests::poll;
    use crate::{Category, Class, MemoryAccount, Owner};

    static NODE: Requester = Requester { owner: Owner::Node, client: None };

    fn take_free_slots(scheduler: &ReadScheduler, lane: Lane) -> Vec<Permit> {
        std::iter::from_fn(|| poll(pin!(scheduler.acquire(&NODE, lane)))).collect()
    }

    #[test]
    fn scans_leave_the_slots_of_indexed_reads_free() {
        let scheduler = ReadScheduler::new(&Arc::default());
        let scans = take_free_slots(&scheduler, Lane::Scan);
        assert_eq!(
            (scans.len(), take_free_slots(&scheduler, Lane::Indexed).len()),
            (SCAN_SLOTS, INDEXED_SLOTS)
        );
    }

    #[tokio::test]
    async fn the_buffers_of_others_do_not_hold_up_a_read() {
        let scheduler = ReadScheduler::new(&Arc::default());
        let account = MemoryAccount::new(100 << 20);
        let greedy = Owner::User("greedy".into());
        let mut stalled = account.reservation(Category::Outbound, &greedy);
        stalled.resize(account.usage().budget(Class::Buffer));
        for (owner, expected) in [(Owner::Node, PAGE_MIN_BYTES), (greedy, 0)] {
            let mut page = account.reservation(Category::Replays, &owner);
            drop(poll(pin!(scheduler.acquire_with_memory(&owner.into(), Lane::Indexed, &mut page, 4 << 20))));
            assert_eq!(page.bytes(), expected);
        }
    }

    #[tokio::test]
    async fn a_read_waits_for_memory_without_a_slot_and_gets_a_smaller_page() {
        let (scheduler, account, owner) =
            (ReadScheduler::new(&Arc::default()), MemoryAccount::new(100 << 20), Owner::Node);
        let mut other = account.reservation(Category::Replays, &Owner::User("other".into()));
        other.resize(account.usage().budget(Class::Buffer));
        let mut page = account.reservation(Category::Replays, &owner);
        {
            let mut read = pin!(scheduler.acquire_with_memory(&NODE, Lane::Scan, &mut page, 4 << 20));
            assert!(poll(read.as_mut()).is_none());
            assert_eq!(take_free_slots(&scheduler, Lane::Scan).len(), SCAN_SLOTS);
            other.resize(other.bytes() - (1 << 20));
            drop(read.await);
        }
        assert!((PAGE_MIN_BYTES..1 << 20).contains(&page.bytes()), "{}", page.bytes());
    }

    #[tokio::test]
    async fn reads_that_waited_for_memory_stop_once_large_records_have_used_it_up() {
        const RECORD_BYTES: u64 = 1 << 20;
        let (scheduler, account) =
            (Arc::new(ReadScheduler::new(&Arc::default())), MemoryAccount::new(100 << 20));
        let budget = account.usage().budget(Class::Buffer);
        let mut other = account.reservation(Category::Replays, &Owner::Node);
        other.resize(budget);
        let (sender, mut pages) = tokio::sync::mpsc::unbounded_channel();
        for _ in 0..50 {
            let (scheduler, mut page, sender) = (scheduler.clone(), other.sibling(), sender.clone());
            let mut read = Box::pin(async move {
                let _slot = scheduler.acquire_with_memory(&NODE, Lane::Scan, &mut page, PAGE_MIN_BYTES).await;
                page.resize(RECORD_BYTES);
                sender.send((page.held_by_owner(), page)).expect("a receiver");
            });
            assert!(poll(read.as_mut()).is_none());
            tokio::spawn(read);
        }
        let slots = take_free_slots(&scheduler, Lane::Scan);
        other.resize(0);
        while other.held_by_owner() < 50 * PAGE_MIN_BYTES {
            tokio::task::yield_now().await;
        }
        drop(slots);
        while scheduler.scans.queued() > 0 {
            tokio::task::yield_now().await;
        }
        for _ in 0..50 {
            let (held, _page) = pages.recv().await.expect("every read finishes");
            assert!(held <= budget + RECORD_BYTES, "{held} of {budget} bytes");
        }
    }
}
