//! Messages of shared subscriptions that wait in the replicated state: requests them for members here that have room,
//! and delivers those that `apply` assigns to this node.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use cluster::peer::forward::ToGroup;
use mqtt::QoS;
use parking_lot::Mutex;
use state::limits::HANDED_OUT_MAX;
use state::{Command, Epoch, QueuedMessage};
use util::env;

use super::SharedSubscriptions;
use crate::deliver::spill::unreadable;

/// Shared subscriptions with waiting messages that are checked at a time.
const DRAWN_AT_ONCE: usize = 256;
/// Waiting messages that are requested at a time for a member that gets them at QoS 0.
const DRAWN_AT_QOS_0: u32 = 64;

/// The requests and disk reads in progress.
#[derive(Default)]
pub(super) struct Backlog {
    /// Shared subscriptions whose waiting messages have been requested.
    drawing: Mutex<BTreeSet<Arc<str>>>,
    /// The messages for the members here of each shared subscription, in order. The first one is being loaded.
    loading: Mutex<HashMap<Box<str>, VecDeque<Assignment>>>,
}

/// A message that this node was assigned for its members of a shared subscription.
struct Assignment {
    queued_message: Arc<QueuedMessage>,
    moves: u8,
    /// The epoch that it was assigned to.
    epoch: Epoch,
}

impl SharedSubscriptions {
    /// Delivers a message that `apply` assigned to a member of a shared subscription on this node. Nothing
    /// overtakes a message that has to be loaded first.
    ///
    /// # Panics
    /// If a spilled message cannot be read any more.
    pub(crate) fn deliver_assigned(
        self: &Arc<Self>,
        filter: Box<str>,
        queued_message: Arc<QueuedMessage>,
        moves: u8,
    ) {
        let mut groups = self.backlog.loading.lock();
        if !groups.contains_key(&filter)
            && let Some(message) = queued_message.here()
        {
            drop(groups);
            self.deliver(ToGroup { moves, ..ToGroup::new(&filter) }, &message.borrow());
            return;
        }
        let queue = groups.entry(filter.clone()).or_default();
        queue.push_back(Assignment { queued_message, moves, epoch: self.node.epoch() });
        if queue.len() == 1 {
            self.node.runtime.spawn(self.clone().load_and_deliver(filter));
        }
    }

    /// Delivers the messages for the members of a shared subscription, one after the other.
    async fn load_and_deliver(self: Arc<Self>, filter: Box<str>) {
        let next = |queue: &VecDeque<Assignment>| {
            queue.front().map(|g| (g.queued_message.clone(), g.moves, g.epoch))
        };
        let mut first = self.backlog.loading.lock().get(&filter).and_then(next);
        while let Some((queued_message, moves, epoch)) = first {
            let message =
                env::blocking(move || queued_message.read()).await.unwrap_or_else(|error| unreadable(&error));
            // Messages for an ended epoch are dropped, because its members are gone.
            if self.node.is_alive() && self.node.epoch() == epoch {
                let share = ToGroup { moves, ..ToGroup::new(&filter) };
                session::batch_writes(|| self.deliver(share, &message.borrow()));
            }
            let mut groups = self.backlog.loading.lock();
            let queue = groups.entry(filter.clone()).or_default();
            queue.pop_front();
            first = next(queue);
            if first.is_none() {
                groups.remove(&filter);
            }
        }
    }

    /// Requests messages that wait in shared subscriptions, for members here that have room. `last` is where
    /// the last call stopped, so that all of them have their turn, however many there are.
    pub(crate) fn draw_waiting(self: &Arc<Self>, last: &mut Option<Arc<str>>) {
        if !self.node.may_acknowledge() {
            return;
        }
        let waiting = self.node.state().shared().backlogs(last.as_deref(), DRAWN_AT_ONCE);
        let is_full = waiting.len() == DRAWN_AT_ONCE;
        *last = waiting.last().filter(|_| is_full).map(|(filter, _)| filter.clone());
        for (filter, _) in waiting {
            let max = self.room_of(&filter).min(HANDED_OUT_MAX as u32);
            if max == 0 || !self.backlog.drawing.lock().insert(filter.clone()) {
                continue;
            }
            let this = self.clone();
            let command = Command::Draw { filter: (&*filter).into(), max };
            self.node.log.propose(
                command,
                Box::new(move |_| {
                    this.backlog.drawing.lock().remove(&filter);
                }),
            );
        }
    }

    /// How many messages the members here have room for.
    fn room_of(&self, filter: &str) -> u32 {
        let online = self.online_at_qos_0(filter, QoS::ExactlyOnce);
        let at_qos_0 =
            online.iter().filter(|member| member.conn.deliveries().room(QoS::AtMostOnce) > 0).count();
        let index = self.index.read();
        let clean = index.members(filter).map_or(&[][..], |members| members.subscribers);
        let clean = clean.iter().map(|member| match member.options.qos {
            QoS::AtMostOnce => member.conn.deliveries().room(QoS::AtMostOnce) * DRAWN_AT_QOS_0,
            qos => member.conn.deliveries().room(qos),
        });
        let clean = clean.fold(0, u32::saturating_add);
        clean.saturating_add((at_qos_0 as u32).saturating_mul(DRAWN_AT_QOS_0))
    }
}
