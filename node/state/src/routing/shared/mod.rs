//! Shared subscriptions: their members, the choice of one for each message, and the messages that wait for a member.
//!
//! `group` has the members of one shared subscription, and `offers` the backlogs that a client can take messages from.

pub(crate) mod group;
mod offers;

use std::sync::Arc;

use arcstr::ArcStr;
use mqtt::QoS;
use smallvec::SmallVec;

use self::group::Group;
use self::offers::Offers;
use super::Routing;
use super::index::TopicIndex;
use crate::backlog::feeds::Feeds;
use crate::cluster::nodes::EpochId;
use crate::cow::CowMap;
use crate::limits::GROUP_IN_MEMORY;
use crate::queues::{Entry, Queue, QueueContext, Queues};
use crate::subscription::Sub;
use crate::{
    Advance, Cluster, ConsumerId, DropReason, Dropped, Effect, NodeId, StoredOptions, Subscription,
    SubscriptionFlags,
};

pub use crate::sharing::*;

/// The cursor of a shared subscription leaves QoS and RETAIN as they were published: the member's options apply later.
const AS_PUBLISHED: Sub = Sub {
    options: StoredOptions {
        qos: QoS::ExactlyOnce,
        no_local: false,
        retain_as_published: true,
        flags: SubscriptionFlags::EMPTY,
    },
    id: 0,
};

/// The numbers of clean members that nodes have reported.
pub(crate) type MemberCounts = Vec<(EpochId, u32)>;

/// Everything about shared subscriptions but their members, which are in the topic index. The maps have whole
/// filters as keys.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// Who had the last message.
    turns: CowMap<GroupCursor>,
    /// The reported numbers of clean members, except 1.
    counts: CowMap<MemberCounts>,
    /// The messages that wait for a member. No queue is empty.
    backlogs: CowMap<Arc<Queue>>,
    /// The number of messages that `backlogs` have in memory. Derived.
    waiting: usize,
    /// The queues of shared subscriptions that the current command has ended.
    ended: Vec<(Arc<str>, Arc<Queue>)>,
    /// The `backlogs` that persistent members with QoS 1 or 2 can take messages from. Derived.
    offers: Offers,
}

impl Shared {
    pub(crate) fn join(
        &mut self,
        index: &mut TopicIndex,
        full: &str,
        client: &Arc<str>,
        sub: Sub,
        owner: Option<EpochId>,
    ) {
        index.change_group(full, |group| group.join(client, sub, owner));
        match self.backlogs.get_key_value(full) {
            Some((full, _)) if sub.is_durable() => self.offers.add(client, full),
            _ => self.offers.remove(client, full),
        }
    }

    pub(crate) fn leave(&mut self, index: &mut TopicIndex, full: &str, client: &str) {
        index.change_group(full, |group| group.leave(client));
        self.offers.remove(client, full);
        self.forget_if_over(index, full);
    }

    pub(crate) fn remove_node(&mut self, index: &mut TopicIndex, full: &str, epoch_id: EpochId) {
        index.change_group(full, |group| group.remove_node(epoch_id));
        self.note_count(full, epoch_id, 1);
        self.forget_if_over(index, full);
    }

    /// A node reports the number of its clean members.
    pub(crate) fn count_members(
        &mut self,
        index: &mut TopicIndex,
        full: &str,
        epoch_id: EpochId,
        members: u32,
    ) {
        let members = members.max(1);
        if index.group_mut(full).is_some_and(|group| group.set_weight(epoch_id, members)) {
            self.note_count(full, epoch_id, members);
        }
    }

    pub(crate) fn check_invariants(&self) {
        debug_assert!(self.ended.is_empty(), "ended backlogs are released with their command");
        debug_assert!(self.waiting == 0 || self.backlogs.len() > 0, "waiting messages are in a backlog");
    }

    fn note_count(&mut self, full: &str, epoch_id: EpochId, members: u32) {
        let Some(counts) = self.counts.get_mut(full) else {
            if members != 1 {
                self.counts.insert(full.into(), vec![(epoch_id, members)]);
            }
            return;
        };
        counts.retain(|(l, _)| *l != epoch_id);
        if members != 1 {
            counts.push((epoch_id, members));
            counts.sort_unstable();
        }
        if counts.is_empty() {
            self.counts.remove(full);
        }
    }

    /// Removes what is left of a shared subscription without members.
    fn forget_if_over(&mut self, index: &TopicIndex, full: &str) {
        if index.group(full).is_none() {
            self.turns.remove(full);
            if let Some(queue) = self.backlogs.remove(full) {
                self.waiting -= queue.len();
                self.ended.push((full.into(), queue));
            }
        }
    }

    /// Reports what waited in the shared subscriptions that have ended, and releases their cursors.
    #[inline]
    pub(crate) fn release_ended(&mut self, feeds: &mut Feeds, effects: &mut Vec<Effect>) {
        while let Some((full, queue)) = self.ended.pop() {
            let (consumer, count) = (ConsumerId::Group(full), queue.total(feeds).messages);
            if count > 0 {
                effects.push(Effect::Dropped(Dropped {
                    consumer,
                    reason: DropReason::NoMember,
                    count,
                    topic: None,
                }));
            }
            queue.cursors().into_iter().for_each(|cursors| cursors.release(feeds));
        }
    }

    pub(crate) fn turn(&self, full: &str) -> GroupCursor {
        self.turns.get(full).copied().unwrap_or_default()
    }

    pub(crate) fn set_turn(&mut self, full: &Arc<str>, turn: GroupCursor) {
        match self.turns.get_mut(full) {
            Some(old) => *old = turn,
            None => {
                self.turns.insert(Arc::clone(full), turn);
            }
        }
    }

    pub(crate) fn turns(&self) -> &CowMap<GroupCursor> {
        &self.turns
    }

    pub(crate) fn counts(&self) -> &CowMap<MemberCounts> {
        &self.counts
    }

    pub(crate) fn backlogs(&self) -> &CowMap<Arc<Queue>> {
        &self.backlogs
    }

    pub(crate) fn backlog(&self, full: &str) -> Option<&Queue> {
        self.backlogs.get(full).map(Arc::as_ref)
    }

    /// Restores what [`Shared::backlogs`] held.
    pub(crate) fn set_backlog(&mut self, index: &TopicIndex, full: Arc<str>, queue: Queue) {
        if !queue.is_drained() {
            self.waiting += queue.len();
            self.open_backlog(index, &full, queue);
        }
    }

    fn open_backlog(&mut self, index: &TopicIndex, full: &Arc<str>, queue: Queue) {
        self.backlogs.insert(Arc::clone(full), Arc::new(queue));
        let members = index.group(full).map_or(&[][..], Group::members);
        for member in members.iter().filter(|member| member.sub.is_durable()) {
            self.offers.add(&member.client, full);
        }
    }

    /// The client's first shared subscription behind `after` that has a message waiting for it.
    pub(crate) fn next_offer(&mut self, client: &str, after: Option<&str>) -> Option<Arc<str>> {
        self.offers.next(client, after, |full| self.backlogs.get(full).is_some())
    }

    /// The number of messages that wait for a member.
    pub(crate) fn waiting(&self, feeds: &Feeds) -> usize {
        self.waiting + feeds.shared_waiting() as usize
    }

    fn fill_backlog<R>(
        &mut self,
        index: &TopicIndex,
        full: &Arc<str>,
        fill: impl FnOnce(&mut Queue) -> R,
    ) -> Option<R> {
        if self.backlogs.get(full).is_none() {
            self.open_backlog(index, full, Queue::default());
        }
        self.change_backlog(full, fill)
    }

    fn change_backlog<R>(&mut self, full: &str, change: impl FnOnce(&mut Queue) -> R) -> Option<R> {
        let queue = Arc::make_mut(self.backlogs.get_mut(full)?);
        let before = queue.len();
        let result = change(queue);
        self.waiting = self.waiting + queue.len() - before;
        if queue.is_drained() {
            self.backlogs.remove(full);
        }
        Some(result)
    }

    pub(crate) fn advance(
        &mut self,
        full: &str,
        advance: &Advance,
        queues: &mut Queues,
        qcx: &mut QueueContext,
    ) {
        self.change_backlog(full, |queue| {
            if queue.advance(advance, queues, qcx) {
                queue.rejoin(&mut queues.feeds);
            }
        });
    }

    /// Returns how many messages the group loses.
    pub(crate) fn discard(&mut self, full: &str, gaps: &[crate::Gap], queues: &mut Queues) -> u64 {
        let discard = |queue: &mut Queue| {
            let count = queue.discard(gaps, queues);
            queue.rejoin(&mut queues.feeds);
            count
        };
        self.change_backlog(full, discard).unwrap_or(0)
    }

    /// Queues a message until a member can take it. False if there is no room. [`Feeds::commit`] must follow.
    pub(crate) fn wait(
        &mut self,
        index: &TopicIndex,
        full: &Arc<str>,
        entry: Entry,
        feeds: &mut Feeds,
        qcx: &mut QueueContext,
    ) -> bool {
        let size_bytes = entry.message().size_bytes();
        let wait = |queue: &mut Queue| {
            let overflows = queue.is_following() || !queue.fits_in_memory(size_bytes, GROUP_IN_MEMORY, qcx);
            // A record cannot say how often its message was refused.
            if !(qcx.has_store && overflows && entry.moves() == 0) {
                return queue.push(entry, qcx);
            }
            if !queue.is_following() {
                queue.follow(std::iter::once((&ArcStr::from(&**full), AS_PUBLISHED)), feeds);
            }
            feeds.append(full, size_bytes);
            true
        };
        self.fill_backlog(index, full, wait) == Some(true)
    }

    /// Queues a message again, before all others.
    pub(crate) fn wait_first(&mut self, index: &TopicIndex, full: &Arc<str>, entry: Entry) {
        self.fill_backlog(index, full, |queue| queue.put_first(entry));
    }

    /// Takes the first message that has not expired.
    pub(crate) fn take_waiting(&mut self, full: &str, qcx: &mut QueueContext) -> Option<Entry> {
        self.change_backlog(full, |queue| {
            queue.drop_expired(qcx);
            queue.take_first()
        })?
    }
}

/// Read access to the shared subscriptions.
#[derive(Clone, Copy)]
pub struct SharedView<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) routing: &'a Routing,
}

impl SharedView<'_> {
    /// Nodes with connected members of a shared subscription that could take a message of `qos`
    /// without the log, by id.
    pub fn nodes(self, filter: &str, qos: QoS) -> SmallVec<NodeId, 8> {
        let found =
            self.routing.index.group(filter).map(|group| group.online_nodes(&self.cluster.nodes, qos));
        let mut nodes: SmallVec<NodeId, 8> = found.into_iter().flatten().map(|(node, _)| node).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Whether any member, persistent or clean, is connected to a live node.
    pub fn has_connected_member(self, filter: &str) -> bool {
        self.routing.index.group(filter).is_some_and(|group| {
            let persistent = group.members().iter().filter_map(|member| member.owner);
            group
                .epochs()
                .map(|(epoch_id, _)| epoch_id)
                .chain(persistent)
                .any(|epoch_id| self.cluster.nodes.is_up(epoch_id))
        })
    }

    /// One of the persistent members.
    pub fn any_member(self, filter: &str) -> Option<Arc<str>> {
        self.routing.index.group(filter)?.members().first().map(|member| member.client.clone())
    }

    /// Up to `max` persistent members on `node` whose subscription is a [queue alias](SubscriptionFlags::is_queue_alias).
    pub fn aliased_members(self, filter: &str, node: NodeId, max: usize) -> Vec<(Arc<str>, Subscription)> {
        let members = self.routing.index.group(filter).map_or(&[][..], Group::members);
        let Some(epoch_id) = self.cluster.nodes.epoch_id_of(node) else { return Vec::new() };
        let aliased =
            members.iter().filter(|m| m.owner == Some(epoch_id) && m.sub.options.flags.is_queue_alias());
        aliased.take(max).map(|member| (member.client.clone(), member.sub.with_filter(filter))).collect()
    }

    /// Whether any message waits for a member, in memory or in the store.
    pub fn has_backlog(self, filter: &str) -> bool {
        self.routing.shared.backlog(filter).is_some()
    }

    /// Whether a persistent member of the shared subscription wants QoS 1 or 2.
    pub fn is_durable(self, filter: &str) -> bool {
        self.routing.index.group(filter).is_some_and(Group::is_durable)
    }

    /// Shared subscriptions with messages that wait for a member, and how many are ready in memory; up to `max` that follow
    /// `after`.
    pub fn backlogs(self, after: Option<&str>, max: usize) -> Vec<(Arc<str>, usize)> {
        let backlogs = self.routing.shared.backlogs();
        if backlogs.len() == 0 {
            return Vec::new();
        }
        let page = backlogs.page(after, max).into_iter();
        page.map(|(full, queue)| (Arc::clone(full), queue.waiting_len())).collect()
    }

    /// How many messages of the shared subscription wait in memory for a member.
    pub fn ready(self, filter: &str) -> usize {
        self.routing.shared.backlog(filter).map_or(0, Queue::waiting_len)
    }

    /// Calls `f(client, subscription id or 0, retain as published)` for each persistent member of a shared
    /// group (named by its whole filter) on `node` that gets a message of `qos` at effective QoS 0. These
    /// members share the node's turns with its clean members.
    pub fn online_qos0(self, filter: &str, node: NodeId, qos: QoS, mut f: impl FnMut(&Arc<str>, u32, bool)) {
        let Some(group) = self.routing.index.group(filter) else { return };
        for member in group.members() {
            let (sub, owner) = (member.sub, member.owner.and_then(|owner| self.cluster.nodes.up(owner)));
            if sub.options.qos.min(qos) == QoS::AtMostOnce && owner.is_some_and(|(n, _)| n == node) {
                f(&member.client, sub.id, sub.options.retain_as_published);
            }
        }
    }
}
