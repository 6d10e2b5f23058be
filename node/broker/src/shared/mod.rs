//! Shared subscriptions on this node: which node and which member get a message that does not go through the
//! log, and who gets it if no member can take it or the member is lost.

mod balance;
mod choose;
mod cursors;
mod draws;
mod handover;
mod parked;
mod pending;

use std::sync::Arc;

use cluster::peer::forward::{Done, Frame, PeerGone, SendError, ToGroup};
use mqtt::{Message, Publication, QoS};
use session::{Conn, Metric, Unacknowledged};
use smallvec::SmallVec;
use state::limits::MOVES_MAX;
use state::shared::Sharing;
use state::{Command, DropReason, NodeId, SharedMatch};

use self::balance::Balance;
use self::choose::Choice;
use self::cursors::GroupCursors;
use self::draws::Draws;
use self::handover::Handovers;
use crate::deliver::Dispatcher;
use crate::deliver::fanout::Fanout;
use crate::index::IndexLock;
use crate::log::Proposal;
use crate::node::LocalNode;

/// The result of offering a message to the members on this node.
enum Offer {
    Accepted,
    /// No member here could take it. Says why the first one that was asked could not.
    Declined(Option<(Arc<Conn>, Metric)>),
}

/// What becomes of a message at QoS 1 or 2 that no member here can be sent at once.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WhenBusy {
    /// It is queued for one of them.
    Queue,
    /// It stays with the caller, unless the strategy ties it to a member.
    Defer,
}

/// Divides the messages of shared subscriptions among nodes and members.
pub(crate) struct SharedSubscriptions {
    node: Arc<LocalNode>,
    index: Arc<IndexLock>,
    dispatcher: Arc<Dispatcher>,
    sharing: Sharing,
    /// Which node, and which member here, got the last message of a shared subscription.
    node_cursors: GroupCursors,
    member_cursors: GroupCursors,
    handovers: Handovers,
    draws: Draws,
    balance: Balance,
}

impl SharedSubscriptions {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        index: &Arc<IndexLock>,
        dispatcher: &Arc<Dispatcher>,
        sharing: Sharing,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            index: index.clone(),
            dispatcher: dispatcher.clone(),
            sharing,
            node_cursors: GroupCursors::default(),
            member_cursors: GroupCursors::default(),
            handovers: Handovers::default(),
            draws: Draws::default(),
            balance: Balance::default(),
        })
    }

    /// Delivers to one member of a shared subscription on this node, or passes the message on. Returns
    /// whether anybody will get it.
    pub(crate) fn deliver(self: &Arc<Self>, share: ToGroup<'_>, publication: &Publication<'_>) -> bool {
        // A new message must not overtake pending ones.
        let in_line = publication.qos > QoS::AtMostOnce && self.balance.pending.has_messages(share.filter);
        let offer =
            if in_line { None } else { self.deliver_to_member(share, publication, None, WhenBusy::Defer) };
        match offer.or_else(|| self.defer(share, publication)) {
            Some(Offer::Accepted) => true,
            Some(Offer::Declined(why)) => self.pass_on(share, publication, why),
            None => self.deliver_or_queue(share, publication, None),
        }
    }

    /// As [`Self::deliver`], but a busy member may get the message. `except` is a connection that has refused it.
    fn deliver_or_queue(
        self: &Arc<Self>,
        share: ToGroup<'_>,
        publication: &Publication<'_>,
        except: Option<u64>,
    ) -> bool {
        match self.deliver_to_member(share, publication, except, WhenBusy::Queue) {
            Some(Offer::Declined(why)) => self.pass_on(share, publication, why),
            _ => true,
        }
    }

    /// Gives a message of this node itself, at QoS 0, to one member of the group on any node.
    pub(crate) fn publish_event(self: &Arc<Self>, group: &SharedMatch, publication: &Publication<'_>) {
        let Some(node) = self.choose_node(&group.filter, &group.nodes, publication) else { return };
        let share = ToGroup::new(&group.filter);
        let frame = Frame { publication: *publication, barrier: 0, share: Some(share) };
        match (node != self.node.me).then(|| self.node.forwarder.send(node, 0, frame, None)) {
            Some(Ok(())) => {}
            None | Some(Err(SendError::PeerGone)) => _ = self.deliver(share, publication),
            Some(Err(SendError::Congested | SendError::TooLarge)) => {
                self.node.drops.local(share.filter, DropReason::Overloaded, 1, Some(publication.topic));
            }
        }
    }

    /// Delivers to one member of a shared subscription on this node: the chosen one, or another if that one
    /// cannot take it. Members are the clean sessions here and, if the message arrives at QoS 0, the
    /// persistent ones that are online. `except` is a connection that has refused the message. `None`: it is deferred.
    fn deliver_to_member(
        &self,
        share: ToGroup<'_>,
        publication: &Publication<'_>,
        except: Option<u64>,
        when_busy: WhenBusy,
    ) -> Option<Offer> {
        let online = self.online_at_qos_0(share.filter, publication.qos);
        let fanout = Fanout::new(&self.dispatcher, publication);
        let mut unable: SmallVec<u64, 4> = except.into_iter().collect();
        let (mut why, mut may_defer) = (None, when_busy == WhenBusy::Defer);
        let mut remaining = None;
        let mut next = |unable: &[u64]| {
            // Each choice may visit all members, so choosing again after every refusal would take quadratic time.
            const CHOICES_MAX: usize = 4;
            if unable.len() < CHOICES_MAX {
                return self.choose_member(share.filter, &online, unable, publication);
            }
            let list = || self.remaining_members(share.filter, &online, unable, publication.qos);
            remaining.get_or_insert_with(list).pop()
        };
        while let Some(choice) = next(&unable) {
            let Choice { member, group, all_busy } = choice;
            // A message that a member with room has declined would block the head of the group's queue.
            may_defer &= all_busy;
            if may_defer
                && member.options.qos.min(publication.qos) > QoS::AtMostOnce
                && !member.conn.is_closing()
            {
                return None;
            }
            let delivery = group.map(|group| session::GroupDelivery { group, moves: share.moves });
            match fanout.offer(&member, share.filter, delivery) {
                Ok(_) => return Some(Offer::Accepted),
                Err(Metric::DroppedExpired) => {
                    member.conn.report_dropped(publication, publication.qos, Metric::DroppedExpired);
                    return Some(Offer::Accepted);
                }
                Err(metric) => {
                    unable.push(member.conn.id());
                    why.get_or_insert((member.conn, metric));
                }
            }
        }
        Some(Offer::Declined(why))
    }

    /// Passes on a message that no member here can take. If the group has persistent members, the message
    /// waits in the log for the first member that can take it. Otherwise the next node may try. Returns
    /// whether anybody will get it.
    pub(crate) fn pass_on(
        self: &Arc<Self>,
        share: ToGroup<'_>,
        publication: &Publication<'_>,
        why: Option<(Arc<Conn>, Metric)>,
    ) -> bool {
        let ToGroup { filter, moves, hops } = share;
        if why.is_some() && publication.qos > QoS::AtMostOnce {
            self.balance.back_off(filter);
        }
        let (durable, nodes) = {
            let state = self.node.state();
            (state.shared().is_durable(filter), state.shared().nodes(filter, publication.qos))
        };
        if durable && publication.qos > QoS::AtMostOnce {
            let message = publication.to_message();
            self.node.log.submit(
                Proposal::of_node(Command::Redeliver { filter: filter.into(), message, moves }),
                drop,
            );
            return true;
        }
        // Ask the other nodes in a ring, each once. One that cannot be reached gets the message only if none
        // can.
        let others: SmallVec<NodeId, 8> = nodes.into_iter().filter(|node| *node != self.node.me).collect();
        let (before, after) = others.split_at(others.partition_point(|node| *node < self.node.me));
        let ring = || after.iter().chain(before);
        let next = ring().find(|node| self.node.forwarder.is_up(**node)).or_else(|| ring().next());
        if let Some(node) = next.filter(|_| usize::from(hops) < others.len()) {
            let share = ToGroup { hops: hops + 1, ..share };
            let frame = Frame { publication: *publication, barrier: 0, share: Some(share) };
            // With a callback for its outcome, the frame is carried as reliably as any at QoS 1.
            let done = (publication.qos > QoS::AtMostOnce).then(|| self.or_reassign(filter, publication));
            if self.node.forwarder.send(*node, 0, frame, done).is_ok() {
                return true;
            }
        }
        match why {
            Some((conn, Metric::DroppedDenied)) => {
                return Fanout::new(&self.dispatcher, publication).withhold_shared(&conn, filter, moves);
            }
            Some((conn, metric)) => conn.report_dropped(publication, publication.qos, metric),
            None => self.node.drops.local(filter, DropReason::NoMember, 1, Some(publication.topic)),
        }
        false
    }

    /// For a message on its way to members on another node. If that node dies first, others get the message.
    /// Not at QoS 2, because a member there may have it [MQTT-4.8.2-5].
    fn or_reassign(self: &Arc<Self>, filter: &str, publication: &Publication<'_>) -> Done {
        if publication.qos != QoS::AtLeastOnce {
            return Box::new(|_| {});
        }
        let (this, filter, message) = (self.clone(), Box::<str>::from(filter), publication.to_message());
        Box::new(move |result| {
            if result == Err(PeerGone) {
                this.reassign(&filter, &message);
            }
        })
    }

    /// The messages that a lost member of shared subscriptions has not acknowledged, with their filters. At
    /// QoS 2 only those that were not sent to it [MQTT-4.8.2-4, MQTT-4.8.2-5].
    pub(crate) fn take_unacknowledged(&self, conn: &Arc<Conn>) -> Vec<(Box<str>, Arc<Message>)> {
        let movable = |lost: &Unacknowledged| lost.qos == QoS::AtLeastOnce || !lost.sent;
        let lost = conn.deliveries().take_unacknowledged().into_iter().filter(movable);
        let index = self.index.read();
        lost.filter_map(|lost| Some((index.group_filter(lost.share.group)?, lost.message))).collect()
    }

    /// Gives a lost member's message to another member, here or elsewhere.
    pub(crate) fn reassign(self: &Arc<Self>, filter: &str, message: &Arc<Message>) {
        self.deliver(ToGroup::new(filter), &message.borrow());
    }

    /// A clean member refused a delivery. Another one gets it if the configuration says so; otherwise it is
    /// discarded [MQTT-4.8.2-6].
    pub(crate) fn refused(self: &Arc<Self>, conn: &Arc<Conn>, refused: &Unacknowledged) {
        let moves = refused.share.moves.saturating_add(1);
        if !self.sharing.redeliver_refused {
            return;
        }
        let Some(filter) = self.index.read().group_filter(refused.share.group) else { return };
        if moves > MOVES_MAX {
            return self.node.drops.local(&filter, DropReason::NoMember, 1, Some(refused.message.topic()));
        }
        let (share, publication) = (ToGroup { moves, ..ToGroup::new(&filter) }, refused.message.borrow());
        self.deliver_or_queue(share, &publication, Some(conn.id()));
    }
}
