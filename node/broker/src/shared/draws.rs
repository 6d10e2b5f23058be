//! Messages of shared subscriptions that wait in the replicated state: requests them for members here that have room,
//! and delivers those that `apply` assigns to this node.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster::peer::forward::ToGroup;
use mqtt::{Message, QoS};
use parking_lot::Mutex;
use state::{Command, ConsumerId};

use super::SharedSubscriptions;
use crate::backlog::Backlogs;
use crate::index::subscribers::Subscriber;
use crate::log::Proposal;

/// Shared subscriptions with waiting messages that are checked at a time.
const DRAWN_AT_ONCE: usize = 256;
/// Waiting messages that are requested at a time for a member that gets them at QoS 0.
const DRAWN_AT_QOS_0: u32 = 64;

/// The requests in progress.
#[derive(Default)]
pub(super) struct Draws {
    /// Shared subscriptions whose waiting messages have been requested.
    drawing: Mutex<BTreeSet<Arc<str>>>,
}

impl SharedSubscriptions {
    /// Delivers a message that `apply` assigned to a member of a shared subscription on this node.
    pub(crate) fn deliver_assigned(self: &Arc<Self>, filter: &str, message: &Message, moves: u8) {
        let (share, publication) = (ToGroup { moves, ..ToGroup::new(filter) }, message.borrow());
        // The room that a message was drawn for may be gone. Returning it would move it to the end of the queue.
        let is_drawn = self.draws.drawing.lock().contains(filter);
        if is_drawn {
            self.deliver_or_queue(share, &publication, None)
        } else {
            self.deliver(share, &publication)
        };
    }

    /// Requests messages that wait in shared subscriptions, for members here that have room, and refills their
    /// queues from the store. `last` is where the previous call stopped, so that no subscription is starved.
    pub(crate) fn draw_waiting(self: &Arc<Self>, backlogs: &Arc<Backlogs>, last: &mut Option<Arc<str>>) {
        if !self.node.may_acknowledge() {
            return;
        }
        let waiting = self.node.state().shared().backlogs(last.as_deref(), DRAWN_AT_ONCE);
        let is_full = waiting.len() == DRAWN_AT_ONCE;
        *last = waiting.last().filter(|_| is_full).map(|(filter, _)| filter.clone());
        for (filter, ready) in waiting {
            backlogs.fill(ConsumerId::Group(filter.clone()));
            if ready > 0 {
                self.pull(&filter, None);
            }
        }
    }

    /// Requests up to `max` waiting messages, unless a request is in progress. Its completion requests the next ones.
    pub(super) fn draw(self: &Arc<Self>, filter: &Arc<str>, max: u32) {
        if !self.node.may_acknowledge() || !self.draws.drawing.lock().insert(filter.clone()) {
            return;
        }
        let (this, filter) = (self.clone(), filter.clone());
        self.node.log.submit(
            Proposal::of_node(Command::Draw { filter: (&*filter).into(), max }),
            move |result| {
                this.draws.drawing.lock().remove(&filter);
                if result.is_ok() {
                    this.pull(&filter, None);
                }
            },
        );
    }

    /// How many messages the members here have room for.
    pub(super) fn room_of(&self, filter: &str) -> u32 {
        let online = self.online_at_qos_0(filter, QoS::ExactlyOnce);
        let at_qos_0 =
            online.iter().filter(|member| member.conn.deliveries().room(QoS::AtMostOnce) > 0).count();
        let room = |member: &Subscriber| match member.options.qos {
            QoS::AtMostOnce => member.conn.deliveries().room(QoS::AtMostOnce) * DRAWN_AT_QOS_0,
            qos => member.conn.deliveries().room(qos),
        };
        let sum = |members: &[Subscriber]| members.iter().map(room).fold(0, u32::saturating_add);
        let clean = sum(&self.pulling_members(filter));
        clean.saturating_add((at_qos_0 as u32).saturating_mul(DRAWN_AT_QOS_0))
    }

    /// A copy of the clean members here, without those that the ACL denies everything. They always have room, and would
    /// pull the group's backlog through the log again and again.
    pub(super) fn pulling_members(&self, filter: &str) -> Vec<Subscriber> {
        let mut members =
            self.index.read().members(filter).map_or_else(Vec::new, |members| members.subscribers.to_vec());
        let acl = &self.dispatcher.acl;
        members.retain(|Subscriber { conn, options, .. }| {
            conn.clearance().is_granted(acl.generation())
                || conn.deliveries().room(options.qos) == 0
                || !acl.read_access(conn).suspends(filter, options.qos)
        });
        members
    }
}
