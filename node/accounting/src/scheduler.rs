//! Schedules the reads of a node's message store.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{FairQueue, Owner, Reservation};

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

/// Grants the slots of each [`Lane`] round robin between owners, and in FIFO order within an owner.
#[derive(Debug)]
pub struct ReadScheduler {
    indexed: Arc<Mutex<Queue>>,
    scans: Arc<Mutex<Queue>>,
}

#[derive(Debug, Default)]
struct Queue {
    /// Zero while any read waits.
    free_slots: usize,
    waiters: FairQueue<oneshot::Sender<ReadSlot>>,
}

/// Permission for one read. Dropping it starts the next.
#[derive(Debug)]
#[must_use = "the slot is released when it is dropped"]
pub struct ReadSlot(Option<Arc<Mutex<Queue>>>);

impl Default for ReadScheduler {
    fn default() -> Self {
        let queue = |free_slots| Arc::new(Mutex::new(Queue { free_slots, ..Queue::default() }));
        Self { indexed: queue(INDEXED_SLOTS), scans: queue(SCAN_SLOTS) }
    }
}

impl ReadScheduler {
    /// Concurrent reads in all lanes.
    pub const SLOTS: usize = INDEXED_SLOTS + SCAN_SLOTS;

    /// Waits for the owner's turn. Cancel safe, but a future that is kept without being polled may occupy a slot.
    pub async fn acquire(&self, owner: &Owner, lane: Lane) -> ReadSlot {
        let shared = match lane {
            Lane::Indexed => &self.indexed,
            Lane::Scan => &self.scans,
        };
        let granted = {
            let mut queue = shared.lock();
            if queue.free_slots > 0 {
                queue.free_slots -= 1;
                return ReadSlot(Some(shared.clone()));
            }
            queue.push(owner)
        };
        granted.await.expect("a waiter leaves the queue only with a slot")
    }

    /// As [`Self::acquire`], and grows the empty reservation `page` to `max_bytes`, or less if memory is short.
    ///
    /// Memory is reserved last, so that a long queue holds none, and no slot is held while waiting for it. Stalled
    /// subscribers can hold all buffers until they are evicted, so an owner that holds none gets a small page regardless.
    pub async fn acquire_with_memory(
        &self,
        owner: &Owner,
        lane: Lane,
        page: &mut Reservation,
        max_bytes: u64,
    ) -> ReadSlot {
        let min_bytes = PAGE_MIN_BYTES.min(max_bytes);
        let mut slot = self.acquire(owner, lane).await;
        let mut has_room = page.try_grow(min_bytes).is_ok();
        while !has_room && !page.is_starved() {
            drop(slot);
            page.grow(min_bytes).await;
            slot = self.acquire(owner, lane).await;
            // Thousands of waiters fit with the minimum, but the reads ahead may each have kept a far larger record.
            page.resize(0);
            has_room = page.room() > 0 || page.try_grow(min_bytes).is_ok();
        }
        page.resize(max_bytes.min(min_bytes.saturating_add(page.room())));
        slot
    }
}

impl Queue {
    fn push(&mut self, owner: &Owner) -> oneshot::Receiver<ReadSlot> {
        let (sender, receiver) = oneshot::channel();
        self.waiters.push(owner.clone(), 1, sender);
        receiver
    }

    /// The waiter that gets a released slot. If there is none, the slot becomes free.
    fn release(&mut self) -> Option<oneshot::Sender<ReadSlot>> {
        let Some((_, waiter)) = self.waiters.pop() else {
            self.free_slots += 1;
            return None;
        };
        Some(waiter)
    }
}

impl Drop for ReadSlot {
    fn drop(&mut self) {
        let Some(queue) = self.0.take() else { return };
        loop {
            let Some(waiter) = queue.lock().release() else { return };
            match waiter.send(Self(Some(queue.clone()))) {
                Ok(()) => return,
                // The waiter was cancelled. Disarming the slot avoids a recursion as deep as the queue.
                Err(mut slot) => slot.0 = None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Poll, Waker};

    use super::*;
    use crate::{Category, Class, MemoryAccount};

    fn poll<T>(future: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        match future.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    fn take_free_slots(scheduler: &ReadScheduler, lane: Lane) -> Vec<ReadSlot> {
        std::iter::from_fn(|| poll(pin!(scheduler.acquire(&Owner::Node, lane)))).collect()
    }

    #[test]
    fn owners_take_turns_however_many_reads_each_has_queued() {
        let scheduler = ReadScheduler::default();
        let mut slots = take_free_slots(&scheduler, Lane::Scan);
        let owners = ["a", "a", "a", "b", "c", "b"].map(|name| Owner::User(name.into()));
        let mut waiting: Vec<_> =
            owners.iter().map(|owner| Box::pin(scheduler.acquire(owner, Lane::Scan))).enumerate().collect();
        let mut order = Vec::new();
        for _ in 0..=owners.len() {
            waiting.retain_mut(|(index, read)| {
                poll(read.as_mut()).map(|slot| slots.push(slot)).inspect(|()| order.push(*index)).is_none()
            });
            slots.pop();
        }
        assert_eq!(order, [0, 3, 4, 1, 5, 2]);
    }

    #[test]
    fn scans_leave_the_slots_of_indexed_reads_free() {
        let scheduler = ReadScheduler::default();
        let scans = take_free_slots(&scheduler, Lane::Scan);
        assert_eq!(
            (scans.len(), take_free_slots(&scheduler, Lane::Indexed).len()),
            (SCAN_SLOTS, INDEXED_SLOTS)
        );
    }

    #[test]
    fn reads_cancelled_before_or_after_their_grant_leak_no_slot() {
        let (scheduler, owner) = (ReadScheduler::default(), Owner::Node);
        let slots = take_free_slots(&scheduler, Lane::Scan);
        for _ in 0..100_000 {
            assert!(poll(pin!(scheduler.acquire(&owner, Lane::Scan))).is_none());
        }
        let mut granted = Box::pin(scheduler.acquire(&owner, Lane::Scan));
        assert!(poll(granted.as_mut()).is_none());
        drop(slots);
        drop(granted);
        assert!(scheduler.scans.lock().waiters.is_empty());
        assert_eq!(take_free_slots(&scheduler, Lane::Scan).len(), SCAN_SLOTS);
    }

    #[tokio::test]
    async fn the_buffers_of_others_do_not_hold_up_a_read() {
        let (scheduler, account) = (ReadScheduler::default(), MemoryAccount::new(100 << 20));
        let greedy = Owner::User("greedy".into());
        let mut stalled = account.reservation(Category::Outbound, &greedy);
        stalled.resize(account.usage().budget(Class::Buffer));
        for (owner, expected) in [(Owner::Node, PAGE_MIN_BYTES), (greedy, 0)] {
            let mut page = account.reservation(Category::Replays, &owner);
            drop(poll(pin!(scheduler.acquire_with_memory(&owner, Lane::Indexed, &mut page, 4 << 20))));
            assert_eq!(page.bytes(), expected);
        }
    }

    #[tokio::test]
    async fn a_read_waits_for_memory_without_a_slot_and_gets_a_smaller_page() {
        let (scheduler, account, owner) =
            (ReadScheduler::default(), MemoryAccount::new(100 << 20), Owner::Node);
        let mut other = account.reservation(Category::Replays, &Owner::User("other".into()));
        other.resize(account.usage().budget(Class::Buffer));
        let mut page = account.reservation(Category::Replays, &owner);
        {
            let mut read = pin!(scheduler.acquire_with_memory(&owner, Lane::Scan, &mut page, 4 << 20));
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
        let (scheduler, account) = (Arc::<ReadScheduler>::default(), MemoryAccount::new(100 << 20));
        let budget = account.usage().budget(Class::Buffer);
        let mut other = account.reservation(Category::Replays, &Owner::Node);
        other.resize(budget);
        let (sender, mut pages) = tokio::sync::mpsc::unbounded_channel();
        for _ in 0..50 {
            let (scheduler, mut page, sender) = (scheduler.clone(), other.sibling(), sender.clone());
            let mut read = Box::pin(async move {
                let _slot =
                    scheduler.acquire_with_memory(&Owner::Node, Lane::Scan, &mut page, PAGE_MIN_BYTES).await;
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
        while !scheduler.scans.lock().waiters.is_empty() {
            tokio::task::yield_now().await;
        }
        for _ in 0..50 {
            let (held, _page) = pages.recv().await.expect("every read finishes");
            assert!(held <= budget + RECORD_BYTES, "{held} of {budget} bytes");
        }
    }
}
