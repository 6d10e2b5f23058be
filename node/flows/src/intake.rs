//! The queue between the broker and the thread `flows`. Its capacity is shared among tenants and other owners,
//! and pushing never waits.

use std::collections::HashMap;
use std::sync::Arc;

use accounting::Owner;
use parking_lot::{Condvar, Mutex};

use super::Arrival;
use super::deliveries::Deliveries;

/// An owner may hold this many times what it leaves free, as in the memory account.
const HELD_PER_FREE: usize = 8;
/// An offer is charged at most this fraction of the capacity, so that messages of any size fit.
const LARGEST_SHARE: usize = 4;

pub(crate) enum Offer {
    /// An arrival, and the queues in the cluster of flows that must not take it here.
    Arrival(Arrival, Vec<Arc<str>>),
    Deliveries(Deliveries),
}

impl Offer {
    fn size_bytes(&self) -> usize {
        match self {
            Self::Arrival(arrival, _) => arrival.size_bytes(),
            Self::Deliveries(deliveries) => deliveries.size_bytes(),
        }
    }
}

/// Messages and events that the thread `flows` has not looked at yet.
pub(crate) struct Intake {
    capacity: usize,
    inner: Mutex<Inner>,
    some: Condvar,
}

#[derive(Default)]
struct Inner {
    offers: Vec<Offer>,
    /// What `offers` count against the capacity.
    charged: usize,
    /// What each owner was charged in the second half of the capacity. An intake that keeps up looks up no owner.
    held: HashMap<Owner, usize>,
    queued_bytes: usize,
    /// The size of the batch that the thread is working on.
    taken_bytes: usize,
    is_waited_for: bool,
    is_over: bool,
}

impl Intake {
    pub fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity, inner: Mutex::default(), some: Condvar::new() })
    }

    /// Returns false if there is no room for the owner.
    pub fn push(&self, offer: Offer, owner: impl FnOnce() -> Owner) -> bool {
        let bytes = offer.size_bytes();
        let charge = bytes.min(self.capacity / LARGEST_SHARE);
        let mut inner = self.inner.lock();
        if inner.is_over {
            return true;
        }
        let charged = inner.charged + charge;
        if charged > self.capacity / 2 {
            let owner = owner().outermost().into_owned();
            let held = inner.held.get(&owner).copied().unwrap_or(0) + charge;
            if held > self.capacity.saturating_sub(charged) * HELD_PER_FREE {
                return false;
            }
            inner.held.insert(owner, held);
        }
        inner.charged = charged;
        inner.queued_bytes += bytes;
        inner.offers.push(offer);
        let is_waited_for = std::mem::take(&mut inner.is_waited_for);
        drop(inner);
        if is_waited_for {
            self.some.notify_one();
        }
        true
    }

    pub fn free_bytes(&self) -> usize {
        self.capacity.saturating_sub(self.inner.lock().charged)
    }

    pub fn memory_bytes(&self) -> usize {
        let inner = self.inner.lock();
        inner.queued_bytes + inner.taken_bytes
    }

    /// Everything that has come; `None`: nothing more will. The previous batch must have been dropped.
    pub fn take(&self) -> Option<Vec<Offer>> {
        let mut inner = self.inner.lock();
        inner.taken_bytes = 0;
        while inner.offers.is_empty() {
            if inner.is_over {
                return None;
            }
            inner.is_waited_for = true;
            self.some.wait(&mut inner);
        }
        inner.charged = 0;
        inner.taken_bytes = std::mem::take(&mut inner.queued_bytes);
        let (offers, held) = (std::mem::take(&mut inner.offers), std::mem::take(&mut inner.held));
        // Publishers need not wait while the owners are freed.
        drop(inner);
        drop(held);
        Some(offers)
    }

    /// Takes nothing more.
    pub fn end(&self) {
        self.inner.lock().is_over = true;
        self.some.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{arrival, message};

    fn push(intake: &Intake, user: &str, bytes: usize) -> bool {
        let offer = Offer::Arrival(arrival(message("t", &"x".repeat(bytes))), Vec::new());
        intake.push(offer, || Owner::User(user.into()))
    }

    #[test]
    fn a_flood_leaves_room_for_other_owners() {
        let intake = Intake::new(1 << 20);
        for bytes in [2 << 20, 10_000, 0] {
            while push(&intake, "flooder", bytes) {}
        }
        assert!((0..50).all(|_| push(&intake, "bystander", 100)));
        let held = intake.memory_bytes();
        assert!(intake.take().is_some());
        assert_eq!(intake.memory_bytes(), held, "the batch is still in memory");
        assert!(push(&intake, "flooder", 10_000));
    }
}
