//! Shared subscriptions on this node: which node and which member get a message that does not go through the
//! log, and who gets it if no member can take it or the member is lost.

use std::sync::Arc;

use cluster::peer::forward::{Done, Frame, PeerGone, ToGroup};
use mqtt::{Message, Publication, QoS, SubOptions};
use session::{Conn, Metric, Unacknowledged};
use smallvec::SmallVec;
use state::limits::{HANDED_OUT_MAX, MOVES_MAX};
use state::shared::{Slot, Strategy, choose, key_of, key_of_node};
use state::{Command, NodeId};

use super::Broker;
use super::deliver::Fanout;
use super::subscribers::Subscriber;

/// Shared subscriptions with waiting messages that are checked at a time.
const DRAWN_AT_ONCE: usize = 256;
/// Waiting messages that are requested at a time for a member that gets them at QoS 0.
const DRAWN_AT_QOS_0: u32 = 64;

/// The result of offering a message to the members on this node.
enum Taken {
    Yes,
    /// No member here could take it. Says why the first one that was asked could not.
    No(Option<(Arc<Conn>, Metric)>),
}

impl Broker {
    fn strategy_of(&self, filter: &str) -> Strategy {
        self.wiring().map_or_else(Strategy::default, |wiring| wiring.sharing.strategy_of(filter))
    }

    /// Chooses the node whose members get a message from a client of this node. Each node has as many chances
    /// as members. At QoS 1 and 2 it is one that can be reached, if there is one.
    pub(super) fn choose_node(
        &self,
        filter: &str,
        nodes: &[(NodeId, u32)],
        publication: &Publication<'_>,
    ) -> Option<NodeId> {
        if let [(only, _)] = nodes {
            return Some(*only);
        }
        let wiring = self.wiring()?;
        let strategy = self.strategy_of(filter);
        if strategy == Strategy::Local && nodes.iter().any(|(node, _)| *node == wiring.me) {
            return Some(wiring.me);
        }
        let slots: SmallVec<[Slot; 8]> = nodes
            .iter()
            .map(|(node, members)| Slot { key: key_of_node(*node), weight: (*members).max(1) })
            .collect();
        let key = strategy.key(filter, publication);
        let mut memory = self.node_turns.of(filter);
        let unlogged = publication.qos == QoS::AtMostOnce;
        let reachable = |at: usize| {
            let node = nodes[at].0;
            unlogged || node == wiring.me || wiring.forwarder.is_up(node)
        };
        let at = choose(strategy, &slots, key, &mut memory, reachable);
        at.or_else(|| choose(strategy, &slots, key, &mut memory, |_| true)).map(|at| nodes[at].0)
    }

    /// Delivers to one member of a shared subscription on this node, or passes the message on. Returns
    /// whether anybody will get it.
    pub(super) fn deliver_shared(
        self: &Arc<Self>,
        share: ToGroup<'_>,
        publication: &Publication<'_>,
    ) -> bool {
        match self.deliver_to_member(share, publication, None) {
            Taken::Yes => true,
            Taken::No(why) => self.pass_on(share, publication, why),
        }
    }

    /// Delivers to one member of a shared subscription on this node: the chosen one, or another if that one
    /// cannot take it. Members are the clean sessions here and, if the message arrives at QoS 0, the
    /// persistent ones that are online. `except` is a connection that has refused the message.
    fn deliver_to_member(
        &self,
        share: ToGroup<'_>,
        publication: &Publication<'_>,
        except: Option<u64>,
    ) -> Taken {
        let online = self.online_at_qos_0(share.filter, publication.qos);
        let fanout = Fanout::new(self, publication);
        let mut unable: SmallVec<[u64; 4]> = except.into_iter().collect();
        let mut why = None;
        while let Some((member, group)) = self.choose_member(share.filter, &online, &unable, publication) {
            let share = group.map(|group| session::GroupDelivery { group, moves: share.moves });
            match fanout.offer(&member, share) {
                Ok(_) => return Taken::Yes,
                Err(Metric::DroppedExpired) => {
                    member.conn.context().counters.increment(Metric::DroppedExpired);
                    return Taken::Yes;
                }
                Err(metric) => {
                    unable.push(member.conn.id());
                    why.get_or_insert((member.conn, metric));
                }
            }
        }
        Taken::No(why)
    }

    /// Chooses the member here for the message. Also returns the number of the group if the member is clean.
    /// If any member will do, one that can be sent the message at once is preferred.
    fn choose_member(
        &self,
        filter: &str,
        online: &[Subscriber],
        unable: &[u64],
        publication: &Publication<'_>,
    ) -> Option<(Subscriber, Option<u32>)> {
        let strategy = self.strategy_of(filter);
        let key = strategy.key(filter, publication);
        let local = self.local.read();
        let members = local.members(filter);
        let (clean, slots, group) =
            members.map_or((&[][..], &[][..], 0), |m| (m.subscribers, m.slots, m.group));
        let all: SmallVec<[Slot; 8]>;
        let slots = if online.is_empty() {
            slots
        } else {
            let more = online.iter().map(|s| Slot { key: key_of(s.conn.client()), weight: 1 });
            all = slots.iter().copied().chain(more).collect();
            &all
        };
        let member = |at: usize| clean.get(at).unwrap_or_else(|| &online[at - clean.len()]);
        let is_able = |at: usize| !unable.contains(&member(at).conn.id());
        let has_room = |at: usize| {
            let member = member(at);
            member.conn.deliveries().room(member.options.qos.min(publication.qos)) > 0
        };
        let mut memory = self.member_turns.of(filter);
        let free = if strategy.is_affine() {
            None
        } else {
            choose(strategy, slots, key, &mut memory, |at| is_able(at) && has_room(at))
        };
        let at = free.or_else(|| choose(strategy, slots, key, &mut memory, is_able))?;
        Some((member(at).clone(), (at < clean.len()).then_some(group)))
    }

    /// The persistent members that are online here and get a message of `qos` at QoS 0.
    fn online_at_qos_0(&self, filter: &str, qos: QoS) -> SmallVec<[Subscriber; 4]> {
        let me = self.me();
        let mut found: SmallVec<[(Arc<str>, u32, bool); 4]> = SmallVec::new();
        self.state().shared().online_qos0(filter, me, qos, |client, id, retain_as_published| {
            found.push((client.clone(), id, retain_as_published));
        });
        let subscriber = |(client, id, retain_as_published): (Arc<str>, u32, bool)| {
            let options = SubOptions { qos: QoS::AtMostOnce, retain_as_published, ..SubOptions::default() };
            Some(Subscriber { conn: self.clients.get(&client)?, options, id })
        };
        found.into_iter().filter_map(subscriber).collect()
    }

    /// Passes on a message that no member here can take. If the group has persistent members, the message
    /// waits in the log for the first member that can take it. Otherwise the next node may try. Returns
    /// whether anybody will get it.
    pub(super) fn pass_on(
        self: &Arc<Self>,
        share: ToGroup<'_>,
        publication: &Publication<'_>,
        why: Option<(Arc<Conn>, Metric)>,
    ) -> bool {
        let ToGroup { filter, moves, hops } = share;
        let Some(wiring) = self.wiring() else { return false };
        let (durable, nodes) = {
            let state = self.state();
            (state.shared().is_durable(filter), state.shared().nodes(filter, publication.qos))
        };
        if durable && publication.qos > QoS::AtMostOnce {
            let message = publication.to_message();
            self.propose_quietly(Command::Redeliver { filter: filter.into(), message, moves });
            return true;
        }
        // Ask the other nodes in a ring, each once. One that cannot be reached gets the message only if none
        // can.
        let others: SmallVec<[NodeId; 8]> = nodes.into_iter().filter(|node| *node != wiring.me).collect();
        let (before, after) = others.split_at(others.partition_point(|node| *node < wiring.me));
        let ring = || after.iter().chain(before);
        let next = ring().find(|node| wiring.forwarder.is_up(**node)).or_else(|| ring().next());
        if let Some(node) = next.filter(|_| usize::from(hops) < others.len()) {
            let share = ToGroup { hops: hops + 1, ..share };
            let frame = Frame { publication: *publication, barrier: 0, share: Some(share) };
            // With a callback for its outcome, the frame is carried as reliably as any at QoS 1.
            let done = (publication.qos > QoS::AtMostOnce).then(|| self.or_reassign(filter, publication));
            if wiring.forwarder.send(*node, 0, frame, done).is_ok() {
                return true;
            }
        }
        if let Some((conn, metric)) = why {
            conn.context().counters.increment(metric);
        }
        false
    }

    /// For a message on its way to members on another node. If that node dies first, others get the message.
    /// Not at QoS 2, because a member there may have it [MQTT-4.8.2-5].
    fn or_reassign(self: &Arc<Self>, filter: &str, publication: &Publication<'_>) -> Done {
        if publication.qos != QoS::AtLeastOnce {
            return Box::new(|_| {});
        }
        let (broker, filter, message) = (self.clone(), Box::<str>::from(filter), publication.to_message());
        Box::new(move |result| {
            if result == Err(PeerGone) {
                broker.reassign(&filter, &message);
            }
        })
    }

    /// The messages that a lost member of shared subscriptions has not acknowledged, with their filters. At
    /// QoS 2 only those that were not sent to it [MQTT-4.8.2-4, MQTT-4.8.2-5].
    pub(super) fn unacknowledged_shared(&self, conn: &Arc<Conn>) -> Vec<(Box<str>, Arc<Message>)> {
        let movable = |lost: &Unacknowledged| lost.qos == QoS::AtLeastOnce || !lost.sent;
        let lost = conn.deliveries().take_unacknowledged().into_iter().filter(movable);
        let local = self.local.read();
        lost.filter_map(|lost| Some((local.group_filter(lost.share.group)?, lost.message))).collect()
    }

    /// Gives a lost member's message to another member, here or elsewhere.
    pub(super) fn reassign(self: &Arc<Self>, filter: &str, message: &Arc<Message>) {
        self.deliver_shared(ToGroup::new(filter), &message.borrow());
    }

    /// A clean member refused a delivery. Another one gets it if the configuration says so; otherwise it is
    /// discarded [MQTT-4.8.2-6].
    pub(super) fn refused_from(self: &Arc<Self>, conn: &Arc<Conn>, refused: &Unacknowledged) {
        let moves = refused.share.moves.saturating_add(1);
        if moves > MOVES_MAX || !self.wiring().is_some_and(|wiring| wiring.sharing.redeliver_refused) {
            return;
        }
        let Some(filter) = self.local.read().group_filter(refused.share.group) else { return };
        let (share, publication) = (ToGroup { moves, ..ToGroup::new(&filter) }, refused.message.borrow());
        if let Taken::No(why) = self.deliver_to_member(share, &publication, Some(conn.id())) {
            self.pass_on(share, &publication, why);
        }
    }

    /// Requests messages that wait in shared subscriptions, for members here that have room. `last` is where
    /// the last call stopped, so that all of them have their turn, however many there are.
    pub(super) fn draw_waiting(self: &Arc<Self>, last: &mut Option<Arc<str>>) {
        if !self.may_acknowledge() {
            return;
        }
        let waiting = self.state().shared().backlogs(last.as_deref(), DRAWN_AT_ONCE);
        let is_full = waiting.len() == DRAWN_AT_ONCE;
        *last = waiting.last().filter(|_| is_full).map(|(filter, _)| filter.clone());
        for (filter, _) in waiting {
            let max = self.room_of(&filter).min(HANDED_OUT_MAX as u32);
            if max == 0 || !self.drawing.lock().insert(filter.clone()) {
                continue;
            }
            let broker = self.clone();
            let command = Command::Draw { filter: (&*filter).into(), max };
            self.propose(
                command,
                Box::new(move |_| {
                    broker.drawing.lock().remove(&filter);
                }),
            );
        }
    }

    /// How many messages the members here have room for.
    fn room_of(&self, filter: &str) -> u32 {
        let online = self.online_at_qos_0(filter, QoS::ExactlyOnce);
        let at_qos_0 =
            online.iter().filter(|member| member.conn.deliveries().room(QoS::AtMostOnce) > 0).count();
        let local = self.local.read();
        let clean = local.members(filter).map_or(&[][..], |members| members.subscribers);
        let clean = clean.iter().map(|member| match member.options.qos {
            QoS::AtMostOnce => member.conn.deliveries().room(QoS::AtMostOnce) * DRAWN_AT_QOS_0,
            qos => member.conn.deliveries().room(qos),
        });
        let clean = clean.fold(0, u32::saturating_add);
        clean.saturating_add((at_qos_0 as u32).saturating_mul(DRAWN_AT_QOS_0))
    }
}
