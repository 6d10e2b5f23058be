//! Memory that is charged to an owner until it is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::{Category, Class, MemoryAccount, Owner};

/// Waiters poll: waking them on every release would cost the hot path a lock, and would miss reported sizes and limits.
const BACKOFF_MIN: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_millis(250);

/// The class's budget, or the owner's share of it, has no room for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exhausted;

/// What one owner has reserved. It exists only while the owner has a reservation.
#[derive(Debug)]
pub(crate) struct Holder {
    account: Arc<MemoryAccount>,
    owner: Owner,
    by_class: [AtomicU64; Class::System as usize + 1],
}

impl Holder {
    pub(crate) fn of(account: &Arc<MemoryAccount>, owner: &Owner) -> Arc<Self> {
        let mut holders = account.holders.lock();
        if let Some(holder) = holders.get(owner).and_then(std::sync::Weak::upgrade) {
            return holder;
        }
        let holder =
            Arc::new(Self { account: account.clone(), owner: owner.clone(), by_class: Default::default() });
        holders.insert(owner.clone(), Arc::downgrade(&holder));
        holder
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        let mut holders = self.account.holders.lock();
        // A successor may have taken the entry already.
        if holders.get(&self.owner).is_some_and(|holder| holder.strong_count() == 0) {
            holders.remove(&self.owner);
        }
    }
}

/// Bytes of one category, charged to one owner. Dropping it releases them.
#[derive(Debug)]
#[must_use = "the memory is released when the reservation is dropped"]
pub struct Reservation {
    holder: Arc<Holder>,
    category: Category,
    bytes: u64,
}

impl Reservation {
    pub(crate) fn new(holder: Arc<Holder>, category: Category) -> Self {
        Self { holder, category, bytes: 0 }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// What all reservations of its owner hold in its class.
    pub fn held_by_owner(&self) -> u64 {
        self.held().load(Relaxed)
    }

    /// How much this reservation may grow now. It never takes more than it leaves to its owner, so one slow client does
    /// not starve the other clients of its user.
    pub fn room(&self) -> u64 {
        let of_owner = self.holder.account.usage().room(self.category.class(), self.held().load(Relaxed));
        of_owner.saturating_sub(self.bytes) / 2
    }

    /// Grows by `bytes` if there is room. A buffer that is larger than any share is granted while its class is almost
    /// unused, or it would wait forever.
    ///
    /// # Errors
    /// There is no room, and nothing was reserved.
    pub fn try_grow(&mut self, bytes: u64) -> Result<(), Exhausted> {
        if bytes > self.room() && !self.may_exceed_share() {
            return Err(Exhausted);
        }
        self.resize(self.bytes + bytes);
        Ok(())
    }

    /// Grows by `bytes` as soon as there is room.
    pub async fn grow(&mut self, bytes: u64) {
        let mut backoff = BACKOFF_MIN;
        while self.try_grow(bytes).is_err() {
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    /// Sets the size unconditionally: to release memory, or to record memory that cannot be refused.
    pub fn resize(&mut self, bytes: u64) {
        // Two's complement makes this a subtraction when the reservation shrinks.
        let delta = bytes.wrapping_sub(self.bytes);
        if delta != 0 {
            self.held().fetch_add(delta, Relaxed);
            self.holder.account.reserved(self.category).fetch_add(delta, Relaxed);
            self.bytes = bytes;
        }
    }

    fn may_exceed_share(&self) -> bool {
        let usage = self.holder.account.usage();
        self.category.class() == Class::Buffer
            && self.bytes == 0
            && usage.of_class(Class::Buffer) <= usage.budget(Class::Buffer) / 8
    }

    fn held(&self) -> &AtomicU64 {
        &self.holder.by_class[self.category.class() as usize]
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}
