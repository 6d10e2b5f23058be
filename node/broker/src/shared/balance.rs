//! Keeps messages from waiting behind a busy member while another one has room.
//!
//! A message that finds all members here busy waits for the group: in the replicated queue if the group is durable, and
//! otherwise in this node's pending queue. Members pull from both as they acknowledge. Other nodes steal from the pending
//! queue: this node advertises it on every maintenance tick, a node with room requests messages, and each transfer
//! that leaves some behind ends with another advertisement. So the rate of stealing does not depend on the tick.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster::peer::forward::{Frame, ToGroup};
use mqtt::{Publication, QoS};
use parking_lot::Mutex;
use session::{Conn, Metric, WriteBatch};
use state::limits::HANDED_OUT_MAX;
use state::{Command, NodeId};

use super::parked::ParkedMembers;
use super::pending::{Pending, PendingQueues};
use super::{Offer, SharedSubscriptions, WhenBusy};
use crate::log::Proposal;
use crate::node::signal::{self, Signal};

/// Signals share the lane of transfers, so that an advertisement does not overtake the messages before it.
const LANE: u16 = 0;

#[derive(Default)]
pub(super) struct Balance {
    pub pending: PendingQueues,
    parked: ParkedMembers,
    /// Groups that pull nothing until the next tick, because the members here have declined a message. Without the
    /// backoff, a message above their Maximum Packet Size would be pulled and passed on in a tight loop.
    backoff: Mutex<BTreeSet<Box<str>>>,
}

impl Balance {
    pub(super) fn back_off(&self, filter: &str) {
        let mut backoff = self.backoff.lock();
        if !backoff.contains(filter) {
            backoff.insert(filter.into());
        }
    }
}

impl SharedSubscriptions {
    /// Lets a message wait for the first member with room. `None`: it has to be queued for a member now.
    pub(super) fn defer(
        self: &Arc<Self>,
        share: ToGroup<'_>,
        publication: &Publication<'_>,
    ) -> Option<Offer> {
        let ToGroup { filter, moves, hops } = share;
        let is_durable = self.node.state().shared().is_durable(filter);
        if is_durable && !self.node.log.is_congested() {
            let command =
                Command::Redeliver { filter: filter.into(), message: publication.to_message(), moves };
            let (this, filter) = (self.clone(), Arc::from(filter));
            self.node.log.submit(Proposal::of_node(command), move |result| {
                if result.is_ok() {
                    this.pull(&filter, None);
                }
            });
            return Some(Offer::Accepted);
        }
        let (member, members) = {
            let index = self.index.read();
            let members = index.members(filter)?.subscribers;
            (members.first()?.conn.clone(), members.len())
        };
        let (queue, message) = (self.balance.pending.open(filter)?, publication.to_message());
        let must_pull = {
            let mut queue = queue.lock();
            let is_first = queue.is_empty();
            if !queue.push(Pending { message, moves, hops }, &member, members) {
                return Some(Offer::Declined(Some((member, Metric::DroppedQueueFull))));
            }
            // Otherwise the members are parked already.
            is_first || queue.is_over_budget()
        };
        if must_pull {
            self.pull(&filter.into(), None);
        }
        Some(Offer::Accepted)
    }

    /// Fills the room of the members here: from the pending queue, then from the replicated queue or from `source`, a
    /// node that has advertised messages. Parks the members if they have no room.
    pub(super) fn pull(self: &Arc<Self>, filter: &Arc<str>, source: Option<NodeId>) {
        let has_pending = self.drain(filter);
        let has_backlog = self.node.state().shared().ready(filter) > 0;
        if !has_pending && !has_backlog && source.is_none() {
            return;
        }
        let room = if has_pending { 0 } else { self.room_of(filter).min(HANDED_OUT_MAX as u32) };
        if room == 0 {
            return self.park_members(filter, source);
        }
        if self.balance.backoff.lock().contains(&**filter) {
            return;
        }
        match source {
            Some(node) => self.signal(node, filter, Signal::Request(room as u16)),
            None => self.draw(filter, room),
        }
    }

    fn park_members(&self, filter: &Arc<str>, source: Option<NodeId>) {
        // A copy, because parking may wake an event loop, which is a system call.
        for member in self.pulling_members(filter) {
            self.balance.parked.park(&member.conn, filter, source);
        }
    }

    /// Delivers pending messages to the members with room, and passes on those that no member here can take. Returns
    /// whether any are left.
    fn drain(self: &Arc<Self>, filter: &Arc<str>) -> bool {
        let Some(queue) = self.balance.pending.get(filter) else { return false };
        // Dropped after the lock, because nothing may be written under it.
        let _batch = WriteBatch::begin();
        let (mut queue, mut declined, mut budget) = (queue.lock(), Vec::new(), HANDED_OUT_MAX);
        while budget > 0
            && let Some(Pending { message, moves, hops }) = queue.front()
        {
            let share = ToGroup { filter, moves: *moves, hops: *hops };
            let when_busy = if queue.is_over_budget() { WhenBusy::Queue } else { WhenBusy::Defer };
            match self.deliver_to_member(share, &message.borrow(), None, when_busy) {
                None => break,
                Some(Offer::Accepted) => _ = queue.pop(),
                Some(Offer::Declined(why)) => declined.extend(queue.pop().map(|pending| (pending, why))),
            }
            budget -= 1;
        }
        let has_pending = !queue.is_empty();
        drop(queue);
        for (Pending { message, moves, hops }, why) in declined {
            // If the members here have left, all other nodes are asked again, as for the messages of a lost member.
            let hops = if why.is_some() { hops } else { 0 };
            self.pass_on(ToGroup { filter, moves, hops }, &message.borrow(), why);
        }
        if has_pending && budget == 0 {
            let (this, filter) = (self.clone(), filter.clone());
            self.node.spawn(move || this.pull(&filter, None));
        }
        has_pending
    }

    /// A clean session may have room again.
    pub(crate) fn resume(self: &Arc<Self>, conn: &Arc<Conn>) {
        let parked = &self.balance.parked;
        for _ in 0..parked.groups(conn) {
            if conn.deliveries().room(QoS::AtLeastOnce) == 0 {
                break;
            }
            let Some((filter, source)) = parked.take_next(conn) else { break };
            self.pull(&filter, source);
        }
        if parked.groups(conn) > 0 { conn.notify_when_room() } else { conn.may_have_caught_up() }
    }

    /// A connection has ended. If it was the last member of a group here, the pending messages go to other nodes.
    pub(crate) fn member_left(self: &Arc<Self>, conn: &Conn) {
        for filter in self.balance.parked.remove(conn) {
            self.pull(&filter, None);
        }
    }

    /// Called on every maintenance tick. Offers pending messages to new members here, and to the other nodes.
    pub(crate) fn advertise_pending(self: &Arc<Self>) {
        self.balance.backoff.lock().clear();
        for filter in self.balance.pending.prune() {
            self.pull(&filter, None);
            if self.balance.pending.has_messages(&filter) {
                let nodes = self.node.state().shared().nodes(&filter, QoS::AtLeastOnce);
                for node in nodes.into_iter().filter(|node| *node != self.node.me) {
                    self.signal(node, &filter, Signal::Advertise);
                }
            }
        }
    }

    /// Handles the content of a fence frame.
    pub(crate) fn receive_signal(self: &Arc<Self>, from: NodeId, content: &Publication<'_>) {
        match Signal::decode(content.payload) {
            Some(Signal::Advertise) => self.pull(&content.topic.into(), Some(from)),
            Some(Signal::Request(count)) => self.transfer(content.topic, from, count),
            Some(Signal::Crowd(count)) => self.index.write().crowds.set_remote(from, content.topic, count),
            None => {}
        }
    }

    /// Sends the oldest pending messages to a node that has requested them.
    fn transfer(self: &Arc<Self>, filter: &str, to: NodeId, count: u16) {
        let Some(queue) = self.balance.pending.get(filter) else { return };
        let _batch = WriteBatch::begin();
        let mut queue = queue.lock();
        for _ in 0..HANDED_OUT_MAX.min(count.into()) {
            let Some(Pending { message, moves, .. }) = queue.front() else { return };
            let publication = message.borrow();
            let share = Some(ToGroup { moves: *moves, ..ToGroup::new(filter) });
            let done = self.or_reassign(filter, &publication);
            if self
                .node
                .forwarder
                .send(to, LANE, Frame { publication, barrier: 0, share }, Some(done))
                .is_err()
            {
                return;
            }
            queue.pop();
        }
        if !queue.is_empty() {
            self.signal(to, filter, Signal::Advertise);
        }
    }

    /// Best effort: the next tick makes up for a signal that is not sent.
    fn signal(&self, to: NodeId, filter: &str, signal: Signal) {
        // The forwarder accepts fences beyond its limits.
        if self.node.forwarder.has_room(to) {
            let _ = self.node.forwarder.send(to, LANE, signal::frame(filter, &signal.encode()), None);
        }
    }
}
