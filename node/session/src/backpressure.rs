//! When a client is not read, and when reading resumes.

use std::sync::atomic::Ordering;

use accounting::Category;
use mqtt::Version;

use super::outbound::Outbound;
use super::{Conn, PublishOrder};

/// Stalls the reading side of a connection, and wakes its owner when the cause is gone.
#[derive(Clone, Copy, Debug)]
pub struct Backpressure<'a> {
    pub(crate) conn: &'a Conn,
}

impl Backpressure<'_> {
    /// Whether the client has unanswered subscriptions, which its next PUBLISH has to wait for. If so, asks
    /// for a wake-up when they are answered.
    pub(super) fn wait_for_subscriptions(self) -> bool {
        let mut out = self.conn.out.lock();
        let waits = out.receiving().wait_for_subscriptions();
        if waits {
            out.status.set_stalled(true);
        }
        waits
    }

    /// Whether the client has publishes under way, which its next SUBSCRIBE or UNSUBSCRIBE has to wait for.
    /// If so, asks for a wake-up when they are settled.
    pub(super) fn wait_for_publishes(self) -> bool {
        // Locked until the flag is set, so that `publishes_settled` comes after it.
        let order = self.conn.publish_order().lock();
        if order.as_deref().is_none_or(PublishOrder::is_settled) {
            return false;
        }
        let mut out = self.conn.out.lock();
        out.receiving().subscription_waits = true;
        out.status.set_stalled(true);
        true
    }

    /// Processes no further packet until [`Self::release_request`], and charges `bytes` to the client's owner meanwhile.
    /// Call this only while a SUBSCRIBE or UNSUBSCRIBE is passed to the broker.
    pub fn hold_request(self, bytes: usize) {
        let mut reservation = Box::new(self.conn.buffer_reservation(Category::Inbound));
        reservation.resize(bytes as u64);
        self.conn.out.lock().receiving().held_request = Some(reservation);
    }

    pub fn release_request(self) {
        let held =
            self.conn.out.lock().try_receiving_mut().and_then(|receiving| receiving.held_request.take());
        drop(held);
        self.resume_reading();
    }

    /// Called when nothing of the client's [`PublishOrder`] is under way any more. The order may be locked.
    pub fn publishes_settled(self) {
        let mut out = self.conn.out.lock();
        if out.try_receiving_mut().is_some_and(|receiving| std::mem::take(&mut receiving.subscription_waits))
        {
            drop(out);
            self.resume_reading();
        }
    }

    /// Called with `order` locked, when the client's publishes under way have changed. Stops or resumes
    /// reading from the client.
    pub fn update(self, order: &mut PublishOrder) {
        order.charge_held(self.conn);
        let blocks = order.blocks_reading();
        if (blocks || order.has_room()) && blocks != self.has_too_many_publishes() {
            self.conn.too_many_publishes.store(blocks, Ordering::Release);
            if !blocks {
                self.resume_reading();
            }
        }
    }

    pub(super) fn has_too_many_publishes(self) -> bool {
        self.conn.too_many_publishes.load(Ordering::Acquire)
    }

    /// Whether the client is not read for now, because too much is unanswered or unread. If so, asks for a
    /// wake-up when that changes.
    pub(super) fn must_stall(self) -> bool {
        let mut out = self.conn.out.lock();
        let stalled = self.is_overloaded(&out);
        out.status.set_stalled(stalled);
        stalled
    }

    /// Wakes the owner if it waits for the backlog to shrink and it has.
    pub(super) fn resume_reading(self) {
        let ended = self.end_stall(&mut self.conn.out.lock());
        if ended {
            self.conn.wake();
        }
    }

    /// Returns whether a stall has ended. If so, the caller unlocks the outbox and wakes the owner.
    #[inline]
    pub(super) fn end_stall(self, out: &mut Outbound) -> bool {
        let ends = out.status.is_stalled() && !self.is_overloaded(out);
        if ends {
            out.status.set_stalled(false);
        }
        ends
    }

    fn is_overloaded(self, out: &Outbound) -> bool {
        let limits = self.conn.limits();
        if self.has_too_many_publishes() || out.has_excess_answers() {
            return true;
        }
        // A single message may exceed the outbox limit by itself.
        if out.backlog_bytes() > 4 * limits.outbox_max_bytes as usize + limits.packet_max_bytes as usize {
            return true;
        }
        let Some(receiving) = out.try_receiving() else {
            return false;
        };
        // A 5.0 client knows its quota and is disconnected if it exceeds it. Only an overloaded node takes
        // less than it has granted.
        let window = self.conn.context().pressure.window(limits.receive_maximum);
        let is_bound = self.conn.version() != Version::V5 || window < limits.receive_maximum;
        receiving.is_overloaded(limits.requests_max, is_bound.then_some(window))
    }
}
