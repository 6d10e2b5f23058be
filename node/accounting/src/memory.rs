//! The memory account of a node.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use crossbeam_utils::CachePadded;
use parking_lot::Mutex;

use crate::reservation::{Holder, Reservation};
use crate::{Category, Class, Owner};

/// An owner may hold this many times what it leaves free. One owner alone gets 8/9 of a budget, which matters because
/// many fleets share one user name, and the next owner still finds room.
pub(crate) const HELD_PER_FREE: u64 = 8;

/// Clients that drain may take the node this far, in percent of the limit: 88 % of the container by default.
const OVERDRAFT_CEILING: u64 = 110;

/// What a busy node needs besides its state, however small it is: the log, the store, and the minimum of buffers.
const WORKING_BYTES: u64 = 128 << 20;

/// How much of `free` bytes an owner that holds `held` may take.
pub fn share_of(free: u64, held: u64) -> u64 {
    // Solves held + x = HELD_PER_FREE * (free - x).
    free.saturating_mul(HELD_PER_FREE).saturating_sub(held) / (HELD_PER_FREE + 1)
}

/// What an owner counts as holding if its tenant holds `of_tenant`. A tenant thus gets twice the factor of one owner:
/// its users cannot take the whole budget together, and none of them can take the tenant's whole share.
pub fn held_within_tenant(own: u64, of_tenant: u64) -> u64 {
    own.max(of_tenant / 2)
}

/// A class's budget, in percent of the limit.
struct Bounds {
    /// Granted however much the rest of the node uses.
    min: u64,
    max: u64,
    /// The node's total usage at which the class stops growing.
    ceiling: u64,
}

impl Class {
    fn bounds(self, limit: u64) -> Option<Bounds> {
        match self {
            _ if limit == 0 => None,
            // The minimum lets backlogs drain on a node that is full of state.
            Self::Buffer => Some(Bounds { min: 6, max: 25, ceiling: 80 }),
            Self::State => {
                let max = 100_u64.saturating_sub(100 * WORKING_BYTES / limit).clamp(55, 82);
                Some(Bounds { min: 0, max, ceiling: 95 })
            }
            Self::Connection => Some(Bounds { min: 0, max: 100, ceiling: 100 }),
            Self::System => None,
        }
    }
}

#[derive(Debug, Default)]
struct Counters {
    /// Held by [`Reservation`]s.
    reserved: AtomicU64,
    /// See [`MemoryAccount::set`].
    reported: AtomicU64,
    /// See [`Reservation::overdraw`].
    is_overdrawn: AtomicBool,
}

/// Counts a node's memory by [`Category`], and grants it to [`Owner`]s.
///
/// Grants are not serialized, so each thread may overshoot a budget by one request.
#[derive(Debug, Default)]
pub struct MemoryAccount {
    limit: AtomicU64,
    unaccounted: AtomicU64,
    categories: [CachePadded<Counters>; Category::ALL.len()],
    /// Requests for buffers that the budget had no room for.
    pub(crate) refusals: CachePadded<AtomicU64>,
    /// The same at low priority, of owners that held next to nothing.
    pub(crate) low_refusals: CachePadded<AtomicU64>,
    /// The owners that have a reservation.
    pub(crate) holders: Mutex<HashMap<Owner, Weak<Holder>>>,
}

/// A reading of the account, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUsage {
    /// 0: unlimited.
    pub limit: u64,
    pub unaccounted: u64,
    categories: [u64; Category::ALL.len()],
}

impl MemoryAccount {
    /// A `limit` of 0 refuses nothing.
    pub fn new(limit: u64) -> Arc<Self> {
        Arc::new(Self { limit: AtomicU64::new(limit), ..Self::default() })
    }

    pub fn set_limit(&self, bytes: u64) {
        self.limit.store(bytes, Relaxed);
    }

    /// Records the anonymous resident memory of the process. What no category explains shrinks the budgets.
    pub fn set_resident(&self, bytes: u64) {
        self.unaccounted.store(bytes.saturating_sub(self.usage().accounted()), Relaxed);
    }

    /// Reports the size of a structure that counts its own bytes. A category has at most one such reporter.
    pub fn set(&self, category: Category, bytes: u64) {
        self.categories[category as usize].reported.store(bytes, Relaxed);
    }

    /// An empty reservation, which is charged to `owner` as it grows.
    pub fn reservation(self: &Arc<Self>, category: Category, owner: &Owner) -> Reservation {
        Reservation::new(Holder::of(self, owner), category)
    }

    pub fn usage(&self) -> MemoryUsage {
        let of = |counters: &CachePadded<Counters>| {
            counters.reserved.load(Relaxed).saturating_add(counters.reported.load(Relaxed))
        };
        MemoryUsage {
            limit: self.limit.load(Relaxed),
            unaccounted: self.unaccounted.load(Relaxed),
            categories: self.categories.each_ref().map(of),
        }
    }

    pub(crate) fn reserved(&self, category: Category) -> &AtomicU64 {
        &self.categories[category as usize].reserved
    }

    pub(crate) fn is_overdrawn(&self, category: Category) -> &AtomicBool {
        &self.categories[category as usize].is_overdrawn
    }
}

impl MemoryUsage {
    pub fn of(&self, category: Category) -> u64 {
        self.categories[category as usize]
    }

    pub fn of_class(&self, class: Class) -> u64 {
        Category::ALL
            .into_iter()
            .filter(|category| category.class() == class)
            .map(|category| self.of(category))
            .sum()
    }

    pub fn accounted(&self) -> u64 {
        self.categories.iter().sum()
    }

    /// What the node uses, accounted or not.
    pub fn total(&self) -> u64 {
        self.accounted() + self.unaccounted
    }

    /// How much `class` may hold, given what the rest of the node uses.
    pub fn budget(&self, class: Class) -> u64 {
        let Some(Bounds { min, max, ceiling }) = class.bounds(self.limit) else {
            return u64::MAX;
        };
        let part = |percent: u64| self.limit / 100 * percent;
        let others = self.total() - self.of_class(class);
        part(ceiling).saturating_sub(others).clamp(part(min), part(max))
    }

    /// The budget of `class` on a node that uses nothing else.
    pub fn max_budget(&self, class: Class) -> u64 {
        class.bounds(self.limit).map_or(u64::MAX, |bounds| self.limit / 100 * bounds.max)
    }

    /// What is left until the node refuses even the clients that drain.
    pub fn free_with_overdraft(&self) -> u64 {
        if self.limit == 0 {
            return u64::MAX;
        }
        (self.limit / 100 * OVERDRAFT_CEILING).saturating_sub(self.total())
    }

    /// What is left of the budget of `class`.
    pub fn free(&self, class: Class) -> u64 {
        self.budget(class).saturating_sub(self.of_class(class))
    }

    /// How much more of `class` an owner that holds `held` bytes of it may take.
    pub fn room(&self, class: Class, held: u64) -> u64 {
        share_of(self.free(class), held)
    }
}
