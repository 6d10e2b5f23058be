//! Chooses the member of a shared subscription that gets a message, and keeps messages that wait for one.
//!
//! A message at QoS 1 or 2 that no connected member has room for waits in the subscription's own queue, if
//! there is a persistent member. Persistent members draw from it when they connect, subscribe or acknowledge.
//! Clean members draw when their node asks, since only it knows their room. When a session's connection ends,
//! messages that it was given and did not send return to the queue.

use std::collections::BTreeSet;
use std::sync::Arc;

use mqtt::{Message, QoS};

use crate::context::Context;
use crate::limits::{ASSIGNED_IN_MEMORY, HANDED_OUT_MAX, MOVES_MAX, PROBES_MAX, STUCK_MAX, UNDER_PRESSURE};
use crate::queues::{Entry, QueueContext, QueuedMessage, Queues};
use crate::retained::Retained;
use crate::routing::Routing;
use crate::routing::index::TopicIndex;
use crate::routing::shared::Shared;
use crate::routing::shared::group::{Group, Member, Party};
use crate::sessions::Sessions;
use crate::sharing::{Strategy, choose};
use crate::{Cluster, ConsumerId, DropReason, Dropped, Effect, NodeId};

/// What happened to a message.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reach {
    /// Sessions, streams and work queues that took it.
    pub queued: u32,
    /// Sessions whose queue is full.
    pub refused: u32,
    /// It also goes to subscribers that do not queue it.
    pub elsewhere: bool,
}

impl Reach {
    pub(super) fn add(&mut self, other: Reach) {
        self.queued += other.queued;
        self.refused += other.refused;
        self.elsewhere |= other.elsewhere;
    }

    /// Whether every subscriber refused it.
    pub(super) fn is_refused(&self) -> bool {
        self.refused > 0 && self.queued == 0 && !self.elsewhere
    }
}

/// Who gets a message.
enum Pick {
    /// A persistent member queues it.
    Queue { client: Arc<str>, qos: QoS, retain: bool, id: u32 },
    /// A member on the node takes it without the log.
    Node(NodeId),
}

/// The candidates for a message.
#[derive(Clone, Copy)]
struct Among<'a> {
    /// Include nodes with clean members.
    nodes: bool,
    /// Leave out this persistent member.
    except: Option<&'a str>,
    /// The member whose room has changed. The others had none, so only [`PROBES_MAX`] of them are checked.
    changed: Option<&'a str>,
}

impl Among<'_> {
    const ALL: Self = Among { nodes: true, except: None, changed: None };
    const PERSISTENT: Self = Among { nodes: false, ..Self::ALL };
}

/// Distributes logged messages among the members of shared subscriptions. It changes no membership.
pub(crate) struct Dispatcher<'a> {
    pub cluster: &'a Cluster,
    pub index: &'a TopicIndex,
    pub retained: &'a Retained,
    pub shared: &'a mut Shared,
    pub sessions: &'a mut Sessions,
    pub queues: &'a mut Queues,
    pub cx: &'a mut Context,
}

impl<'a> Dispatcher<'a> {
    #[inline]
    pub(crate) fn new(
        cluster: &'a Cluster,
        routing: &'a mut Routing,
        sessions: &'a mut Sessions,
        queues: &'a mut Queues,
        cx: &'a mut Context,
    ) -> Self {
        let Routing { index, retained, shared, .. } = routing;
        Self { cluster, index, retained, shared, sessions, queues, cx }
    }

    /// Gives the message to one member of the group, or queues it until a member has room.
    pub(crate) fn deliver_to_group(
        &mut self,
        group: &Group,
        queued_message: &Arc<QueuedMessage>,
        message: &Message,
    ) -> Reach {
        let full = &group.full;
        let durable = group.is_durable() && message.qos > QoS::AtMostOnce;
        // A new message must not overtake waiting ones.
        let in_line = durable && self.shared.backlog(full).is_some();
        match if in_line { None } else { self.pick(full, queued_message, message, Among::ALL) } {
            Some(pick) => self.give_and_wake(full, queued_message, message, 0, pick),
            None if durable => self.wait(full, queued_message, message, 0),
            None => Reach::default(),
        }
    }

    /// `Command::Redeliver`.
    pub(crate) fn redeliver(&mut self, filter: &str, message: &Arc<Message>, moves: u8) {
        let Some(group) = self.index.group(filter).filter(|_| moves <= MOVES_MAX) else {
            return self.no_member(&filter.into(), message);
        };
        let (full, durable) = (Arc::clone(&group.full), group.is_durable());
        let queued_message = self.queues.hold_shared(message);
        // If the last persistent member has left since the proposal, the clean members' nodes keep the message.
        let among = Among { nodes: !durable && self.cluster.returns_to_clean_members(), ..Among::ALL };
        if let Some(pick) = self.pick(&full, &queued_message, message, among) {
            self.give_and_wake(&full, &queued_message, message, moves, pick);
        } else if durable && message.qos > QoS::AtMostOnce {
            self.wait(&full, &queued_message, message, moves);
            self.queues.feeds.commit(message, self.cluster, &mut self.cx.effects);
        } else {
            self.no_member(&full, message);
        }
    }

    /// Reports a message that no member is left to take.
    fn no_member(&mut self, full: &Arc<str>, message: &Message) {
        let (consumer, topic) = (ConsumerId::Group(Arc::clone(full)), Some(message.topic().into()));
        self.cx.effects.push(Effect::Dropped(Dropped {
            consumer,
            reason: DropReason::NoMember,
            count: 1,
            topic,
        }));
    }

    fn queue_context(&self) -> QueueContext {
        QueueContext::new(self.cluster, self.queues, self.cx)
    }

    /// Takes the first waiting message that has not expired.
    fn take_waiting(&mut self, full: &str) -> Option<Entry> {
        let mut qcx = self.queue_context();
        let entry = self.shared.take_waiting(full, &mut qcx);
        qcx.report(|| ConsumerId::Group(full.into()), &mut self.cx.effects);
        entry
    }

    /// Stored messages have entered the group's queue.
    pub(crate) fn refilled(&mut self, full: &Arc<str>) {
        self.hand_out(full, HANDED_OUT_MAX, None);
    }

    /// Queues the message until a member has room.
    fn wait(
        &mut self,
        full: &Arc<str>,
        queued_message: &Arc<QueuedMessage>,
        message: &Message,
        moves: u8,
    ) -> Reach {
        let entry = waiting(full, queued_message, message, moves);
        let mut qcx = self.queue_context();
        let is_queued = self.shared.wait(self.index, full, entry, &mut self.queues.feeds, &mut qcx);
        qcx.report(|| ConsumerId::Group(Arc::clone(full)), &mut self.cx.effects);
        match is_queued {
            true => Reach { queued: 1, ..Reach::default() },
            false => Reach { refused: 1, ..Reach::default() },
        }
    }

    /// `Command::Draw`: the origin has room for `max` messages.
    pub(crate) fn draw_waiting(&mut self, filter: &str, max: u32) {
        for _ in 0..HANDED_OUT_MAX.min(max as usize) {
            let Some(entry) = self.take_waiting(filter) else { return };
            let Some(message) = entry.message().inline().cloned() else { continue };
            let (node, filter, moves) = (self.cx.origin, filter.into(), entry.moves());
            self.cx.effects.push(Effect::DeliverShared { node, filter, message, moves });
        }
    }

    /// The client has connected, subscribed or acknowledged: gives messages that wait in its shared
    /// subscriptions to members with room. A later acknowledgement continues with the rest. There will be
    /// one: either a member was given something, or the client has no room.
    pub(crate) fn hand_out_to(&mut self, client: &str) {
        if self.shared.backlogs().len() == 0 {
            return;
        }
        if !self.cluster.bounds_handing_out() {
            return self.hand_out_all_to(client);
        }
        let (mut left, mut stuck, mut last) = (HANDED_OUT_MAX, 0, None);
        while left > 0
            && stuck < STUCK_MAX
            && let Some(full) = self.shared.next_offer(client, last.as_deref())
        {
            left -= self.hand_out(&full, left, self.cluster.bounds_member_probes().then_some(client));
            stuck += usize::from(self.shared.backlog(&full).is_some());
            last = Some(full);
        }
    }

    /// The behaviour before [`Cluster::bounds_handing_out`], without a bound on subscriptions.
    fn hand_out_all_to(&mut self, client: &str) {
        let Some(session) = self.sessions.session(client) else { return };
        let waits = |filter: &&str| self.shared.backlog(filter).is_some();
        let filters: Vec<Arc<str>> = session.shared_filters().filter(waits).map(Arc::from).collect();
        for filter in filters {
            self.hand_out(&filter, HANDED_OUT_MAX, None);
        }
    }

    /// Gives up to `most` waiting messages to persistent members with room; returns how many.
    fn hand_out(&mut self, full: &Arc<str>, most: usize, changed: Option<&str>) -> usize {
        let among = Among { changed, ..Among::PERSISTENT };
        let mut receivers: Vec<Arc<str>> = Vec::new();
        let mut given = 0;
        for _ in 0..most {
            let Some(entry) = self.take_waiting(full) else { break };
            let Some(message) = entry.message().inline().cloned() else { continue };
            let Some(pick) = self.pick(full, entry.message(), &message, among) else {
                self.shared.wait_first(self.index, full, entry);
                break;
            };
            if let Pick::Queue { client, .. } = &pick
                && !receivers.contains(client)
            {
                receivers.push(Arc::clone(client));
            }
            self.give(full, entry.message(), &message, entry.moves(), pick);
            given += 1;
        }
        for client in receivers {
            self.sessions.wake(&client, self.cluster, self.queues, self.cx);
        }
        given
    }

    /// The client's connection ended: messages of shared subscriptions that were certainly not sent go to
    /// other members.
    pub(crate) fn give_back(&mut self, client: &str) {
        // Check first: most sessions have none, and `session_mut` may copy the session.
        if self.sessions.session(client).is_none_or(|s| s.shared_filters().next().is_none()) {
            return;
        }
        let Some(session) = self.sessions.session_mut(client) else { return };
        let entries = session.queue.take_waiting_shared();
        self.requeue(entries);
        self.hand_out_to(client);
    }

    /// Puts these entries, the oldest first, back in front of their subscriptions' queues. Those of a group
    /// without members are dropped.
    pub(crate) fn requeue(&mut self, entries: Vec<Entry>) {
        let (mut groups, mut known) = (Vec::new(), BTreeSet::new());
        for entry in entries.into_iter().rev() {
            let Some(full) = entry.group().cloned() else { continue };
            let Some(message) = entry.message().inline().cloned() else { continue };
            if self.index.group(&full).is_none() {
                self.no_member(&full, &message);
                continue;
            }
            let entry = waiting(&full, entry.message(), &message, entry.moves());
            self.shared.wait_first(self.index, &full, entry);
            if known.insert(Arc::clone(&full)) {
                groups.push(full);
            }
        }
        for full in groups.into_iter().rev() {
            self.hand_out(&full, HANDED_OUT_MAX, None);
        }
    }

    /// A member refused the delivery: another one gets it, or else it is dropped.
    pub(crate) fn reassign_refused(&mut self, entry: &Entry, refused_by: &str) {
        if !self.pass_on(entry, refused_by)
            && let (Some(full), Some(message)) = (entry.group(), entry.message().inline())
        {
            self.no_member(full, message);
        }
    }

    /// Gives a delivery to another member, preferably a connected one. False: there is none, or it was moved too often.
    pub(crate) fn pass_on(&mut self, entry: &Entry, from: &str) -> bool {
        let (queued_message, moves) = (entry.message(), entry.moves().saturating_add(1));
        let (Some(full), Some(message)) = (entry.group(), queued_message.inline()) else { return false };
        if moves > MOVES_MAX {
            return false;
        }
        let among = Among { except: Some(from), ..Among::ALL };
        let pick = self
            .pick(full, queued_message, message, among)
            .or_else(|| self.offline_member(full, message, from));
        pick.map(|pick| self.give_and_wake(full, queued_message, message, moves, pick)).is_some()
    }

    /// A persistent member that is not connected or has no room, but stores the message.
    fn offline_member(&self, full: &str, message: &Message, except: &str) -> Option<Pick> {
        let group = self.index.group(full)?;
        let mut others = group
            .members()
            .iter()
            .filter(|m| *m.client != *except && m.sub.is_durable() && !m.sub.options.flags.is_suspended());
        others.next().map(|member| queue(member, message))
    }

    /// Gives the message to the picked member, and wakes the owner that has to send it.
    fn give_and_wake(
        &mut self,
        full: &Arc<str>,
        queued_message: &Arc<QueuedMessage>,
        message: &Message,
        moves: u8,
        pick: Pick,
    ) -> Reach {
        let receiver = match &pick {
            Pick::Queue { client, .. } => Some(Arc::clone(client)),
            Pick::Node(_) => None,
        };
        let reach = self.give(full, queued_message, message, moves, pick);
        if let Some(client) = receiver {
            self.sessions.wake(&client, self.cluster, self.queues, self.cx);
        }
        reach
    }

    /// Gives the message to the picked member.
    fn give(
        &mut self,
        full: &Arc<str>,
        queued_message: &Arc<QueuedMessage>,
        message: &Message,
        moves: u8,
        pick: Pick,
    ) -> Reach {
        match pick {
            Pick::Node(node) => {
                let deliver = |message: &Arc<Message>| Effect::DeliverShared {
                    node,
                    filter: full.as_ref().into(),
                    message: Arc::clone(message),
                    moves,
                };
                self.cx.effects.extend(queued_message.inline().map(deliver));
                Reach { elsewhere: true, ..Reach::default() }
            }
            Pick::Queue { client, qos, retain, id } => {
                let entry = Entry::shared(queued_message, qos, retain, id, full, moves);
                let mut qcx = self.queue_context();
                let Some(session) = self.sessions.session_mut(&client) else { return Reach::default() };
                session.queue_retained_of(message, self.retained, &client, self.queues, &mut qcx);
                let is_queued = session.queue.push_assigned(entry, &mut qcx);
                qcx.report(|| ConsumerId::Session(client), &mut self.cx.effects);
                Reach { queued: is_queued.into(), refused: (!is_queued).into(), elsewhere: false }
            }
        }
    }

    /// The member whose turn it is among those that are connected and have room.
    fn pick(
        &mut self,
        full: &Arc<str>,
        queued_message: &QueuedMessage,
        message: &Message,
        among: Among<'_>,
    ) -> Option<Pick> {
        let group = self.index.group(full)?;
        let strategy = self.cx.sharing.strategy_of(full, |name| self.cluster.settings.tenant(name).is_some());
        let key = strategy.key(full, &message.borrow());
        let (before, mut draw) = (self.shared.turn(full), self.cx.random);
        let mut turn = before;
        // An affine strategy must find the member of its key.
        let changed = among.changed.filter(|_| group.members().len() > PROBES_MAX && !strategy.is_affine());
        let changed = changed.and_then(|client| group.find(client).ok());
        let mut choice = |near: bool| {
            let mut probes = 0..PROBES_MAX;
            choose(strategy, group.slots(), key, &mut (&mut turn, &mut draw), |at| {
                changed.is_none_or(|changed| at == changed || probes.next().is_some())
                    && (!near || self.is_near(group, at))
                    && self.is_able(group, at, queued_message, message, strategy, among)
            })
        };
        let near = if strategy == Strategy::Local { choice(true) } else { None };
        let at = near.or_else(|| choice(false));
        let pick = at.and_then(|at| self.pick_at(group, at, message));
        // With an affine strategy, the message waits for its member: another one would break the order of its key.
        if matches!(&pick, Some(Pick::Queue { client, .. }) if self.must_save_memory(client)) {
            return None;
        }
        if turn != before {
            self.shared.set_turn(full, turn);
        }
        self.cx.random = draw;
        pick
    }

    /// Whether this slot's member is connected and has room, as far as the state knows.
    fn is_able(
        &self,
        group: &Group,
        at: usize,
        queued_message: &QueuedMessage,
        message: &Message,
        strategy: Strategy,
        among: Among<'_>,
    ) -> bool {
        let member = match group.party(at) {
            Some(Party::Member(member)) => member,
            Some(Party::Node(epoch_id)) => return among.nodes && self.cluster.nodes.is_up(epoch_id),
            None => return false,
        };
        if !member.owner.is_some_and(|owner| self.cluster.nodes.is_up(owner))
            || among.except == Some(&*member.client)
            || member.sub.options.flags.is_suspended()
        {
            return false;
        }
        if member.sub.options.qos.min(message.qos) == QoS::AtMostOnce {
            return among.nodes;
        }
        self.sessions.session(&member.client).is_some_and(|session| {
            debug_assert_eq!(session.owner(), member.owner, "a group follows the owners of its members");
            let (queue, size_bytes) = (&session.queue, queued_message.size_bytes());
            (strategy.is_affine()
                || (session.has_credit(self.cluster) && !self.must_save_memory(&member.client)))
                && queue.has_room(size_bytes, &self.cx.limits.queue)
                && (!self.cluster.has_store()
                    || queue.len() == 0
                    || !queue.in_memory().exceeds(ASSIGNED_IN_MEMORY))
        })
    }

    /// Whether a member holds all that it may while memory is short. What it is assigned leaves the store for memory.
    fn must_save_memory(&self, client: &str) -> bool {
        self.cluster.pressure().memory
            && self.cluster.assigns_within_window()
            && self
                .sessions
                .session(client)
                .is_some_and(|session| session.queue.in_memory().exceeds(UNDER_PRESSURE))
    }

    /// Whether this slot's member is on the node that the command comes from.
    fn is_near(&self, group: &Group, at: usize) -> bool {
        let epoch_id = match group.party(at) {
            Some(Party::Member(member)) => member.owner,
            Some(Party::Node(epoch_id)) => Some(epoch_id),
            None => None,
        };
        epoch_id
            .and_then(|epoch_id| self.cluster.nodes.up(epoch_id))
            .is_some_and(|(node, _)| node == self.cx.origin)
    }

    fn pick_at(&self, group: &Group, at: usize, message: &Message) -> Option<Pick> {
        let node = |epoch_id| self.cluster.nodes.up(epoch_id).map(|(node, _)| Pick::Node(node));
        match group.party(at)? {
            Party::Node(epoch_id) => node(epoch_id),
            // It is not queued at QoS 0: the owner delivers it, if there is one.
            Party::Member(member) if member.sub.options.qos.min(message.qos) == QoS::AtMostOnce => {
                node(member.owner?)
            }
            Party::Member(member) => Some(queue(member, message)),
        }
    }
}

fn queue(member: &Member, message: &Message) -> Pick {
    let options = member.sub.options;
    let retain = message.retain && options.retain_as_published;
    let qos = options.qos.min(message.qos);
    Pick::Queue { client: Arc::clone(&member.client), qos, retain, id: member.sub.id }
}

/// A queue entry of a message that no member has yet.
fn waiting(full: &Arc<str>, queued_message: &Arc<QueuedMessage>, message: &Message, moves: u8) -> Entry {
    Entry::shared(queued_message, message.qos, message.retain, 0, full, moves)
}
