//! Keeps one publisher's messages in order while they take two different paths: through the replicated log,
//! or directly to the subscribers and their nodes.

use std::collections::VecDeque;
use std::sync::Arc;

use accounting::{Category, Priority, Reservation};
use mqtt::Message;
use smallvec::SmallVec;
use state::{Epoch, LogIndex, NodeId};

use super::charge::{ALLOWANCE_BYTES, held_bytes};
use super::{AckTicket, Conn};
use crate::overhead::Counted;

/// A client with this many publishes under way is not read until half of them are done. It is a small part of
/// what may wait for the node's log, which all publishers share.
pub const UNDER_WAY_MAX: usize = 1024;
/// The same in bytes. Topics count: an alias of a few bytes may stand for a long one.
pub const UNDER_WAY_MAX_BYTES: usize = 2 << 20;
/// A client with this many bytes in flight is a bulk publisher: it is not read while the log is saturated.
const BULK_BYTES: usize = 32 << 10;
/// What a publisher takes in the fair queue while it waits for its turn.
const WAITER_BYTES: usize = 1024;
/// An owner that buffers no more than this is still read when others have used up the memory for lagging clients. Otherwise
/// its turns would have one publish each, and a steady publisher would fall ever further behind.
const LIGHT_OWNER_BYTES: u64 = 4 << 10;
/// The same for a whole tenant. Thousands of owners may wait at once, but far fewer tenants.
const LIGHT_TENANT_BYTES: u64 = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    Log,
    Direct,
}

/// A publish that waits for the publisher's earlier ones.
pub struct Held {
    pub message: Arc<Message>,
    pub ticket: Option<AckTicket>,
    pub packet_id: u16,
    /// The node's epoch when the publish arrived.
    pub epoch: Epoch,
    pub link: Option<Box<state::LinkedPublish>>,
}

/// A publisher's messages that are under way. A publish through the log waits until the forwards before it
/// are acknowledged; a fence frame does that for those at QoS 0. A direct publish waits until the logged ones
/// before it are applied here. Its forwards carry [`PublishOrder::barrier`], so that their receivers apply
/// that index first too. Every publish waits while one before it is delivered to very many subscribers here.
#[derive(Default)]
pub struct PublishOrder {
    logged: u32,
    /// Of those, the records of Sparkplug births.
    births: u32,
    forwarded: u32,
    /// Nodes that got forwards at QoS 0, which are not acknowledged.
    unconfirmed: SmallVec<NodeId, 2>,
    barrier: LogIndex,
    /// A publish is being delivered to very many subscribers of this node.
    broadcasting: bool,
    held: VecDeque<Held>,
    /// Bytes of the messages that are held or on their way through the log.
    bytes: usize,
    /// The memory of the held messages. The log accounts for the others.
    held_bytes: usize,
    reservation: Option<Box<Reservation>>,
    /// The held messages exceed the client's share of memory.
    is_memory_short: bool,
    /// The held messages wait for their owner's turn at the log. Thousands of connections may, so none has an allowance.
    awaits_turn: bool,
    /// The publisher has a place in the fair queue.
    is_queued: bool,
    /// Too much is waiting for the log.
    congested: bool,
    /// It is a bulk publisher, and the log is saturated.
    throttled: bool,
    refused: bool,
    /// This node is cut off from its cluster, and the client no longer waits for what is under way.
    given_up: bool,
    disconnected: bool,
    over: bool,
    /// Proposes the release that fires the will of a connection that has ended.
    will: Option<Box<dyn FnOnce() + Send>>,
    _counted: Counted<Self>,
}

impl PublishOrder {
    /// Whether a new publish may take this path now.
    pub fn admits(&self, path: Path) -> bool {
        self.held.is_empty() && self.is_free_for(path)
    }

    fn is_free_for(&self, path: Path) -> bool {
        let is_free = match path {
            Path::Log => self.forwarded == 0 && self.unconfirmed.is_empty(),
            Path::Direct => self.logged == 0,
        };
        // A broadcast ends in any case.
        !self.broadcasting && (is_free || self.given_up)
    }

    /// Lets later publishes go without waiting for those under way, which may not end while this node is cut
    /// off. [`Self::take_up`] undoes it.
    pub fn stop_waiting(&mut self) {
        self.given_up = true;
    }

    pub fn is_given_up(&self) -> bool {
        self.given_up
    }

    /// The node is no longer cut off: later publishes wait again for what is still under way.
    pub fn wait_again(&mut self) {
        self.given_up = false;
    }

    /// Whether every publish so far has found its subscribers: none waits, none is on its way through the log or to very
    /// many subscribers.
    pub fn is_settled(&self) -> bool {
        self.held.is_empty() && !self.broadcasting && (self.logged == 0 || self.given_up)
    }

    /// Whether the limits on publishes under way are reached.
    pub fn is_full(&self) -> bool {
        self.congested || self.under_way() >= UNDER_WAY_MAX || self.bytes >= UNDER_WAY_MAX_BYTES
    }

    /// Whether the client must not be read because of these limits.
    pub fn blocks_reading(&self) -> bool {
        (self.is_full() || self.throttled || self.is_memory_short) && !self.given_up
    }

    /// Whether a client that was not read may be read again.
    pub fn has_room(&self) -> bool {
        let has_room = self.under_way() <= UNDER_WAY_MAX / 2 && self.bytes <= UNDER_WAY_MAX_BYTES / 2;
        self.given_up || (has_room && !self.congested && !self.throttled && !self.is_memory_short)
    }

    /// Records the held messages in the node's account. They were read already, so only further reading can be paused.
    pub(crate) fn charge_held(&mut self, conn: &Conn) {
        self.awaits_turn &= !self.held.is_empty();
        if self.held.is_empty() && self.reservation.is_some() {
            self.held = VecDeque::new();
        }
        if self.held_bytes <= ALLOWANCE_BYTES && !self.awaits_turn {
            (self.reservation, self.is_memory_short) = (None, false);
            return;
        }
        let reservation =
            self.reservation.get_or_insert_with(|| Box::new(conn.buffer_reservation(Category::Inbound)));
        let spare_bytes = (self.held.capacity() - self.held.len()) * size_of::<Held>();
        let waiter_bytes = if self.awaits_turn { WAITER_BYTES } else { 0 };
        reservation.resize((self.held_bytes + spare_bytes + waiter_bytes) as u64);
        let light_bytes = if conn.tenant().is_some() { LIGHT_TENANT_BYTES } else { LIGHT_OWNER_BYTES };
        let is_light = reservation.held_by_outermost() <= light_bytes;
        let priority = if is_light { Priority::Normal } else { Priority::Low };
        self.is_memory_short = reservation.room_at(priority) == 0;
    }

    /// Takes over the overdraft of a packet that is now held. Otherwise each connection in turn could overdraw the budget.
    pub(crate) fn inherit_overdraft(&mut self, packet: &mut Reservation) {
        if let Some(reservation) = &mut self.reservation {
            packet.pass_overdraft(reservation);
        }
    }

    /// The next publish has to wait for its turn. Returns whether the publisher must join the fair queue for that.
    pub fn await_turn(&mut self) -> bool {
        self.awaits_turn = true;
        !std::mem::replace(&mut self.is_queued, true)
    }

    /// The publisher has left the fair queue.
    pub fn begin_turn(&mut self) {
        self.is_queued = false;
    }

    /// The size of the held publishes, if they wait for their owner's turn.
    pub fn bytes_awaiting_turn(&self) -> Option<usize> {
        self.awaits_turn.then_some(self.held_bytes)
    }

    pub fn held_count(&self) -> usize {
        self.held.len()
    }

    fn under_way(&self) -> usize {
        self.held.len() + self.logged as usize
    }

    /// Queues a publish behind the others.
    pub fn hold(&mut self, held: Held) {
        self.bytes += held.message.size_bytes();
        self.held_bytes += held_bytes(&held.message.borrow());
        self.held.push_back(held);
    }

    /// The epoch of the connection's node has ended. Drops what was read and not routed; the client sends
    /// that again.
    pub fn end(&mut self) {
        self.over = true;
        while self.next_held().is_some() {}
    }

    pub fn is_over(&self) -> bool {
        self.over
    }

    /// The client has sent DISCONNECT. It may never send anything again, so its held publishes stay.
    pub fn disconnect(&mut self) {
        self.disconnected = true;
    }

    pub fn is_disconnected(&self) -> bool {
        self.disconnected
    }

    /// The connection was lost, and its client may have published newer messages elsewhere by now. Drops held
    /// publishes that await an acknowledgement, because the client sends them again, and retained ones,
    /// because they must not replace newer ones. Returns how many it dropped at QoS 0, which are lost.
    pub fn connection_lost(&mut self) -> usize {
        let mut lost = 0;
        for _ in 0..self.held.len() {
            match self.next_held().filter(|held| held.ticket.is_none()) {
                Some(held) if held.message.retain => lost += 1,
                Some(held) => self.hold(held),
                None => {}
            }
        }
        lost
    }

    /// Queues the will behind the publishes. It takes the log, so it is due once [`Path::Log`] is admitted.
    pub fn hold_will(&mut self, fire: Box<dyn FnOnce() + Send>) {
        self.will = Some(fire);
    }

    pub fn holds_will(&self) -> bool {
        self.will.is_some()
    }

    pub fn take_will(&mut self) -> Option<Box<dyn FnOnce() + Send>> {
        self.will.take()
    }

    /// Records that a publish was refused with [`Acks::refuse_publish`](super::Acks::refuse_publish).
    pub fn note_refused(&mut self) {
        self.refused = true;
    }

    /// Whether a publish was ever refused; if not, the connection need not be asked.
    pub fn has_refused(&self) -> bool {
        self.refused
    }

    /// Takes the next held publish, to route it again. Call [`Self::put_back`] if its path is not free.
    pub fn next_held(&mut self) -> Option<Held> {
        let held = self.held.pop_front()?;
        self.bytes -= held.message.size_bytes();
        self.held_bytes -= held_bytes(&held.message.borrow());
        Some(held)
    }

    pub fn put_back(&mut self, held: Held) {
        self.bytes += held.message.size_bytes();
        self.held_bytes += held_bytes(&held.message.borrow());
        self.held.push_front(held);
    }

    /// Whether the held publish just taken may take this path.
    pub fn admits_held(&self, path: Path) -> bool {
        self.is_free_for(path)
    }

    /// A publish of this many bytes goes through the log.
    pub fn log_started(&mut self, bytes: usize) {
        self.logged += 1;
        self.bytes += bytes;
    }

    /// Too much is waiting for the log: the client is not read until all its logged publishes are applied.
    pub fn log_is_congested(&mut self) {
        self.congested = true;
    }

    /// Throttles a bulk publisher while the log is saturated. Call this whenever a logged publish has started or ended.
    /// A throttled publisher always has one in flight, so there will be another call.
    pub fn throttle_if(&mut self, log_is_saturated: impl FnOnce() -> bool) {
        self.throttled = self.logged > 0 && self.bytes >= BULK_BYTES && log_is_saturated();
    }

    /// A logged publish was applied here at `index`.
    pub fn log_ended(&mut self, index: LogIndex, bytes: usize) {
        self.logged -= 1;
        self.bytes -= bytes;
        self.congested &= self.logged > 0;
        self.barrier = self.barrier.max(index);
    }

    /// As [`Self::log_started`], for the record of a Sparkplug birth.
    pub fn birth_started(&mut self, bytes: usize) {
        self.births += 1;
        self.log_started(bytes);
    }

    pub fn birth_ended(&mut self, index: LogIndex, bytes: usize) {
        self.births -= 1;
        self.log_ended(index, bytes);
    }

    pub fn has_births_in_flight(&self) -> bool {
        self.births > 0
    }

    pub fn broadcast_started(&mut self) {
        self.broadcasting = true;
    }

    pub fn broadcast_ended(&mut self) {
        self.broadcasting = false;
    }

    pub fn forward_started(&mut self) {
        self.forwarded += 1;
    }

    /// A forward at QoS 0 went to `node`, which will not acknowledge it.
    pub fn forwarded_unconfirmed(&mut self, node: NodeId) {
        if !self.unconfirmed.contains(&node) {
            self.unconfirmed.push(node);
        }
    }

    /// Takes the nodes that need a fence frame before anything can be logged. A fence counts as a forward.
    pub fn take_unconfirmed(&mut self) -> SmallVec<NodeId, 2> {
        std::mem::take(&mut self.unconfirmed)
    }

    pub fn forward_ended(&mut self) {
        self.forwarded -= 1;
    }

    /// The index that a node must have applied before it delivers a forward: that of the publisher's last logged publish.
    /// If there is none yet, `initial` sets it, once.
    pub fn barrier(&mut self, initial: impl FnOnce() -> LogIndex) -> LogIndex {
        if self.barrier == 0 {
            // Every node that serves has applied the first entry.
            self.barrier = initial().max(1);
        }
        self.barrier
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqtt::{Publication, QoS};

    fn held(ticket: Option<u64>) -> Held {
        held_on("t", ticket)
    }

    fn held_on(topic: &str, ticket: Option<u64>) -> Held {
        let publication = Publication {
            topic,
            payload: b"",
            properties: b"",
            qos: QoS::AtMostOnce,
            retain: false,
            expires_at_ms: 0,
            publisher: "p",
        };
        Held {
            message: publication.to_message(),
            ticket: ticket.map(AckTicket),
            packet_id: 0,
            epoch: 1,
            link: None,
        }
    }

    #[test]
    fn a_direct_publish_waits_for_the_logged_ones() {
        let mut order = PublishOrder::default();
        assert!(order.admits(Path::Log) && order.admits(Path::Direct));
        order.log_started(9);
        assert!(order.admits(Path::Log) && !order.admits(Path::Direct));
        order.log_ended(7, 9);
        assert!(order.admits(Path::Direct));
        assert_eq!(order.barrier(|| 9), 7);
    }

    #[test]
    fn the_initial_barrier_is_set_once() {
        for (initial, barrier) in [(0, 1), (5, 5)] {
            let mut order = PublishOrder::default();
            assert_eq!((order.barrier(|| initial), order.barrier(|| 9)), (barrier, barrier));
        }
    }

    #[test]
    fn a_logged_publish_waits_for_the_forwards() {
        let mut order = PublishOrder::default();
        order.forward_started();
        assert!(order.admits(Path::Direct) && !order.admits(Path::Log));
        order.forward_ended();
        assert!(order.admits(Path::Log));
    }

    #[test]
    fn nothing_waits_for_publishes_under_way_while_cut_off() {
        let mut order = PublishOrder::default();
        (0..UNDER_WAY_MAX).for_each(|_| order.log_started(1));
        order.forward_started();
        assert!(order.blocks_reading() && !order.is_settled());
        order.stop_waiting();
        assert!(order.admits(Path::Direct) && order.admits(Path::Log) && order.is_settled());
        assert!(order.is_full() && !order.blocks_reading() && order.has_room());
        order.wait_again();
        assert!(!order.admits(Path::Direct) && !order.admits(Path::Log) && order.blocks_reading());
    }

    #[test]
    fn a_logged_publish_waits_for_a_fence_after_qos_0() {
        let mut order = PublishOrder::default();
        order.forwarded_unconfirmed(2);
        order.forwarded_unconfirmed(3);
        order.forwarded_unconfirmed(2);
        assert!(order.admits(Path::Direct) && !order.admits(Path::Log));
        for _node in [2, 3] {
            order.forward_started();
        }
        assert_eq!(order.take_unconfirmed().as_slice(), [2, 3]);
        order.forward_ended();
        assert!(!order.admits(Path::Log));
        order.forward_ended();
        assert!(order.admits(Path::Log));
    }

    #[test]
    fn everything_waits_for_a_broadcast() {
        let mut order = PublishOrder::default();
        order.broadcast_started();
        order.stop_waiting();
        assert!(!order.admits(Path::Direct) && !order.admits(Path::Log) && !order.is_settled());
        order.broadcast_ended();
        assert!(order.admits(Path::Direct) && order.admits(Path::Log) && order.is_settled());
    }

    #[test]
    fn a_lost_connection_reports_the_publishes_that_nobody_sends_again() {
        let mut order = PublishOrder::default();
        for (ticket, retain) in [(None, false), (None, true), (Some(1), false), (Some(2), true)] {
            let held = held(ticket);
            let message = Publication { retain, ..held.message.borrow() }.to_message();
            order.hold(Held { message, ..held });
        }
        assert_eq!((order.connection_lost(), order.under_way()), (1, 1));
    }

    #[test]
    fn nothing_overtakes_a_held_publish() {
        let mut order = PublishOrder::default();
        order.log_started(9);
        order.hold(held(Some(1)));
        order.log_ended(1, 9);
        assert!(!order.admits(Path::Log) && !order.admits(Path::Direct));
        let first = order.next_held().unwrap();
        assert_eq!(first.ticket, Some(AckTicket(1)));
        assert!(order.admits_held(Path::Direct));
    }

    #[test]
    fn a_client_is_not_read_while_too_much_waits_for_the_log() {
        let mut order = PublishOrder::default();
        for _ in 0..3 {
            order.log_started(UNDER_WAY_MAX_BYTES / 2);
        }
        assert!(order.is_full());
        order.log_ended(1, UNDER_WAY_MAX_BYTES / 2);
        assert!(order.is_full());
        order.log_ended(2, UNDER_WAY_MAX_BYTES / 2);
        assert!(!order.is_full() && order.has_room());
        order.log_is_congested();
        order.log_started(9);
        order.log_ended(3, UNDER_WAY_MAX_BYTES / 2);
        assert!(order.is_full() && !order.has_room(), "one publish is still in the log");
        order.log_ended(4, 9);
        assert!(order.has_room());
    }

    #[test]
    fn held_publishes_are_bounded_in_messages_and_in_bytes() {
        for (topic_bytes, most) in [(1, UNDER_WAY_MAX), (1 << 16, UNDER_WAY_MAX_BYTES >> 16)] {
            let (mut order, mut count) = (PublishOrder::default(), 0);
            while !order.is_full() {
                order.hold(held_on(&"t".repeat(topic_bytes), None));
                count += 1;
            }
            assert_eq!(count, most);
            while !order.has_room() {
                assert!(order.next_held().is_some());
                count -= 1;
            }
            assert!(count.abs_diff(most / 2) <= 1, "{count} of {most}");
        }
    }
}
