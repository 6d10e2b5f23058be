//! An async semaphore that grants its permits in the order of a [`FairQueue`].

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{FairQueue, Requester, Resource, Waits};

/// Admits work while less than its capacity is in use, so the last permit may overshoot. Work larger than the capacity
/// therefore runs too, and never blocks the head of the queue.
#[derive(Debug)]
pub struct Gate {
    capacity: u64,
    resource: Resource,
    waits: Arc<Waits>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    used: u64,
    /// Each waiter with its units.
    queue: FairQueue<(u64, oneshot::Sender<Permit>)>,
    queued: usize,
}

/// Units of a gate's capacity. Dropping it releases them.
#[derive(Debug)]
#[must_use = "the units are released when the permit is dropped"]
pub struct Permit {
    gate: Arc<Gate>,
    units: u64,
}

impl Gate {
    pub fn new(capacity: u64, resource: Resource, waits: &Arc<Waits>) -> Arc<Self> {
        Arc::new(Self { capacity, resource, waits: waits.clone(), state: Mutex::default() })
    }

    /// Takes `units` of the capacity in the requester's turn. Backlogged requesters get equal shares of `cost`.
    ///
    /// The request is queued by the call, not by the first poll. Cancel safe, but a future that is kept without being
    /// polled may hold a permit.
    pub fn acquire(
        self: &Arc<Self>,
        requester: &Requester,
        units: u64,
        cost: u64,
    ) -> impl Future<Output = Permit> + use<> {
        let mut state = self.state.lock();
        let immediate = if state.used < self.capacity && state.queued == 0 {
            state.used += units;
            Ok(Permit { gate: self.clone(), units })
        } else {
            let (sender, receiver) = oneshot::channel();
            state.queue.push(requester.clone(), cost, (units, sender));
            state.queued += 1;
            Err((receiver, self.waits.begin(self.resource, requester)))
        };
        async move {
            match immediate {
                Ok(permit) => permit,
                Err((receiver, _wait)) => {
                    receiver.await.expect("a waiter leaves the queue only with a permit")
                }
            }
        }
    }

    /// The length of the queue. A cancelled request counts until its turn comes.
    pub fn queued(&self) -> usize {
        self.state.lock().queued
    }

    fn release(self: &Arc<Self>, mut released: u64) {
        loop {
            let mut state = self.state.lock();
            state.used -= released;
            if state.used >= self.capacity {
                return;
            }
            let Some((_, (units, waiter))) = state.queue.pop() else { return };
            state.queued -= 1;
            state.used += units;
            drop(state);
            released = match waiter.send(Permit { gate: self.clone(), units }) {
                Ok(()) => 0,
                // The waiter was cancelled. Emptying its permit avoids a recursion as deep as the queue.
                Err(mut permit) => std::mem::take(&mut permit.units),
            };
        }
    }
}

impl Permit {
    /// Replaces an estimate with the actual size. Growth does not wait: it delays the next permits instead.
    pub fn resize(&mut self, units: u64) {
        self.gate.state.lock().used += units;
        self.gate.release(std::mem::replace(&mut self.units, units));
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if self.units > 0 {
            self.gate.release(self.units);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Poll, Waker};

    use super::*;
    use crate::Owner;

    pub fn poll<T>(future: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        match future.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    fn gate(capacity: u64) -> Arc<Gate> {
        Gate::new(capacity, Resource::StoreRead, &Arc::default())
    }

    fn try_acquire(gate: &Arc<Gate>, units: u64) -> Option<Permit> {
        poll(pin!(gate.acquire(&Owner::Node.into(), units, 1)))
    }

    /// The order in which a gate with one slot serves these requests, each a user, a client and a cost.
    fn order_of(requests: &[(&str, &str, u64)]) -> Vec<usize> {
        let gate = gate(1);
        let running = try_acquire(&gate, 1);
        let request = |&(user, client, cost): &(&str, &str, u64)| {
            Box::pin(gate.acquire(&Requester::client(Owner::User(user.into()), client.into()), 1, cost))
        };
        let mut waiting: Vec<_> = requests.iter().map(request).enumerate().collect();
        drop(running);
        let mut order = Vec::new();
        while let Some(at) = waiting.iter_mut().position(|(_, request)| poll(request.as_mut()).is_some()) {
            order.push(waiting.remove(at).0);
        }
        order
    }

    #[test]
    fn tenants_users_and_clients_take_turns_and_cheap_work_overtakes() {
        assert_eq!(order_of(&[("$tenant/t/a", "", 1), ("$tenant/t/b", "", 1), ("c", "", 1)]), [0, 2, 1]);
        assert_eq!(order_of(&[("a", "x", 1), ("a", "y", 1), ("b", "z", 1)]), [0, 2, 1]);
        assert_eq!(order_of(&[("a", "x", 1), ("a", "x", 1), ("a", "y", 1)]), [0, 2, 1]);
        assert_eq!(order_of(&[("a", "x", 100), ("b", "y", 1), ("b", "y", 1)]), [1, 2, 0]);
    }

    #[test]
    fn a_lone_requester_gets_the_whole_capacity_and_overshoots_by_one_permit() {
        let gate = gate(10);
        assert_eq!(std::iter::from_fn(|| try_acquire(&gate, 3)).collect::<Vec<_>>().len(), 4);
        assert!(try_acquire(&gate, 1_000).is_some());
    }

    #[test]
    fn shrinking_a_permit_admits_every_waiter_that_fits_and_growing_it_delays_the_next() {
        let gate = gate(10);
        let mut estimate = try_acquire(&gate, 10).unwrap();
        let mut waiting = [(); 3].map(|()| Box::pin(gate.acquire(&Owner::Node.into(), 4, 1)));
        estimate.resize(2);
        let granted = waiting.each_mut().map(|request| poll(request.as_mut()));
        assert_eq!(granted.each_ref().map(Option::is_some), [true, true, false]);
        estimate.resize(20);
        drop(granted);
        assert!(poll(waiting[2].as_mut()).is_none());
        drop(estimate);
        assert!(poll(waiting[2].as_mut()).is_some());
    }

    #[test]
    fn requests_cancelled_before_or_after_their_grant_leak_no_units_and_no_waits() {
        let gate = gate(1);
        let running = try_acquire(&gate, 1);
        assert_eq!(gate.waits.durations(Resource::StoreRead).histogram().get_sample_count(), 0);
        for _ in 0..20_000 {
            assert!(try_acquire(&gate, 1).is_none());
        }
        let granted = gate.acquire(&Owner::Node.into(), 1, 1);
        assert_eq!(gate.waits.requesters(Resource::StoreRead), 1);
        drop(running);
        drop(granted);
        assert_eq!(gate.queued(), 0);
        assert_eq!(gate.state.lock().used, 0);
        assert_eq!(gate.waits.requesters(Resource::StoreRead), 0);
    }
}
