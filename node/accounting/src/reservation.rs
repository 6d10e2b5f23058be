//! Memory that is charged to an owner until it is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::memory::{HELD_PER_FREE, held_within_tenant};
use crate::{Category, Class, MemoryAccount, MemoryUsage, Owner};

/// Waiters poll: waking them on every release would cost the hot path a lock, and would miss reported sizes and limits.
const BACKOFF_MIN: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_millis(250);
/// An owner holds next to nothing if the budget has room for this many like it.
const SMALL_OWNERS: u64 = 1024;

/// The class's budget, or the owner's share of it, has no room for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exhausted;

/// How far a request may fill the budget of its class. Shares alone do not prevent starvation: thousands of stalled owners
/// leave nothing free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// Half of the budget: for a consumer that is behind, and may hold the memory for long.
    Low,
    /// Seven eighths: for memory that a client is expected to release soon.
    Normal,
    /// The whole budget.
    High,
}

impl Priority {
    /// What an owner that holds `held` bytes of `class` may take.
    fn room(self, usage: &MemoryUsage, class: Class, held: u64) -> u64 {
        let eighths = match self {
            _ if usage.budget(class) == u64::MAX => 0,
            Self::Low => 4,
            Self::Normal => 1,
            Self::High => 0,
        };
        let withheld = usage.budget(class) / 8 * eighths;
        // Equivalent to subtracting it from what is free.
        usage.room(class, held.saturating_add(withheld.saturating_mul(HELD_PER_FREE)))
    }
}

/// What one owner has reserved. It exists only while the owner has a reservation.
#[derive(Debug)]
pub(crate) struct Holder {
    account: Arc<MemoryAccount>,
    owner: Owner,
    /// Is charged with all that the owner is.
    tenant: Option<Arc<Holder>>,
    by_class: [AtomicU64; Class::System as usize + 1],
    /// Requests for buffers that only the owner's share had no room for.
    refusals: AtomicU64,
}

impl Holder {
    pub(crate) fn of(account: &Arc<MemoryAccount>, owner: &Owner) -> Arc<Self> {
        let tenant = owner.tenant().map(|tenant| Self::of(account, &Owner::Tenant(tenant.into())));
        let mut holders = account.holders.lock();
        if let Some(holder) = holders.get(owner).and_then(std::sync::Weak::upgrade) {
            return holder;
        }
        let holder = Arc::new(Self {
            account: account.clone(),
            owner: owner.clone(),
            tenant,
            by_class: Default::default(),
            refusals: AtomicU64::new(0),
        });
        holders.insert(owner.clone(), Arc::downgrade(&holder));
        holder
    }

    fn outermost(&self) -> &Self {
        self.tenant.as_deref().unwrap_or(self)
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
    has_overdraft: bool,
    bytes: u64,
}

impl Reservation {
    pub(crate) fn new(holder: Arc<Holder>, category: Category) -> Self {
        Self { holder, category, has_overdraft: false, bytes: 0 }
    }

    /// An empty reservation of the same category and owner. Unlike [`MemoryAccount::reservation`], it takes no lock.
    pub fn sibling(&self) -> Self {
        Self::new(self.holder.clone(), self.category)
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// What all reservations of its owner hold in its class.
    pub fn held_by_owner(&self) -> u64 {
        self.held().load(Relaxed)
    }

    /// As [`Self::held_by_owner`], for the owner's tenant if it has one.
    pub fn held_by_outermost(&self) -> u64 {
        self.held_by_tenant().unwrap_or_else(|| self.held()).load(Relaxed)
    }

    /// How much this reservation may grow now. It never takes more than it leaves to its owner, so one slow client does
    /// not starve the other clients of its user.
    pub fn room(&self) -> u64 {
        self.room_at(Priority::High)
    }

    /// As [`Self::room`], within the part of the budget that `priority` may use.
    pub fn room_at(&self, priority: Priority) -> u64 {
        self.room_in(&self.holder.account.usage(), priority)
    }

    fn room_in(&self, usage: &MemoryUsage, priority: Priority) -> u64 {
        let of_tenant = self.held_by_tenant().map_or(0, |held| held.load(Relaxed));
        let held = held_within_tenant(self.held().load(Relaxed), of_tenant);
        priority.room(usage, self.category.class(), held).saturating_sub(self.bytes) / 2
    }

    /// Grows by `bytes` if there is room. A buffer that is larger than any share is granted while its class is almost
    /// unused, or it would wait forever.
    ///
    /// # Errors
    /// There is no room, and nothing was reserved.
    pub fn try_grow(&mut self, bytes: u64) -> Result<(), Exhausted> {
        self.try_grow_at(Priority::High, bytes)
    }

    /// As [`Self::try_grow`], within the part of the budget that `priority` may use.
    ///
    /// # Errors
    /// There is no room, and nothing was reserved.
    pub fn try_grow_at(&mut self, priority: Priority, bytes: u64) -> Result<(), Exhausted> {
        let usage = self.holder.account.usage();
        if bytes <= self.room_in(&usage, priority) || self.may_exceed_share(&usage) {
            self.resize(self.bytes + bytes);
            return Ok(());
        }
        if self.category.class() == Class::Buffer {
            self.count_refusal(&usage, priority, bytes);
        }
        Err(Exhausted)
    }

    /// Whether its category and its owner hold next to nothing, so that a shortage is not their doing.
    pub(crate) fn is_starved(&self) -> bool {
        let usage = self.holder.account.usage();
        let budget = usage.budget(self.category.class());
        usage.of(self.category) < budget / 16 && self.held_by_owner() < budget / SMALL_OWNERS
    }

    fn count_refusal(&self, usage: &MemoryUsage, priority: Priority, bytes: u64) {
        let Holder { account, refusals, .. } = self.holder.outermost();
        let counter: &AtomicU64 = match priority {
            Priority::Low if self.held().load(Relaxed) > usage.budget(Class::Buffer) / SMALL_OWNERS => return,
            Priority::Low => &account.low_refusals,
            // Another owner would have been granted it.
            _ if bytes <= priority.room(usage, Class::Buffer, 0) / 2 => refusals,
            _ => &account.refusals,
        };
        counter.fetch_add(1, Relaxed);
    }

    /// Grows beyond the budget, which one reservation per category may do until it calls [`Self::repay`] or is dropped.
    /// This guarantees progress when the budget is held by work that itself waits for memory.
    ///
    /// # Errors
    /// Another reservation has the overdraft.
    pub fn overdraw(&mut self, bytes: u64) -> Result<(), Exhausted> {
        if !self.has_overdraft && self.holder.account.is_overdrawn(self.category).swap(true, Relaxed) {
            return Err(Exhausted);
        }
        self.has_overdraft = true;
        self.resize(self.bytes + bytes);
        Ok(())
    }

    pub fn has_overdraft(&self) -> bool {
        self.has_overdraft
    }

    /// Hands the overdraft, if this reservation has it, to another of its category.
    pub fn pass_overdraft(&mut self, to: &mut Self) {
        debug_assert_eq!(self.category, to.category);
        to.has_overdraft |= std::mem::take(&mut self.has_overdraft);
    }

    /// Gives up the overdraft, if this reservation has it. Its size does not change.
    pub fn repay(&mut self) {
        if std::mem::take(&mut self.has_overdraft) {
            self.holder.account.is_overdrawn(self.category).store(false, Relaxed);
        }
    }

    /// A counter that advances whenever a buffer above [`Priority::Low`] is refused that this reservation competes with.
    pub fn contention(&self) -> u64 {
        self.holder.outermost().refusals.load(Relaxed) + self.holder.account.refusals.load(Relaxed)
    }

    /// A counter that advances whenever an owner that holds next to nothing is refused a buffer at [`Priority::Low`].
    pub fn low_contention(&self) -> u64 {
        self.holder.account.low_refusals.load(Relaxed)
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
            if let Some(held) = self.held_by_tenant() {
                held.fetch_add(delta, Relaxed);
            }
            self.holder.account.reserved(self.category).fetch_add(delta, Relaxed);
            self.bytes = bytes;
        }
    }

    fn may_exceed_share(&self, usage: &MemoryUsage) -> bool {
        self.category.class() == Class::Buffer
            && self.bytes == 0
            && usage.of_class(Class::Buffer) <= usage.budget(Class::Buffer) / 8
    }

    fn held_by_tenant(&self) -> Option<&AtomicU64> {
        Some(&self.holder.tenant.as_ref()?.by_class[self.category.class() as usize])
    }

    fn held(&self) -> &AtomicU64 {
        &self.holder.by_class[self.category.class() as usize]
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
        self.repay();
    }
}
