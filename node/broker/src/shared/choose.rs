//! Chooses who gets a message of a shared subscription that does not go through the log: the publisher's node chooses a
//! node, and that node chooses a member.

use std::sync::Arc;

use mqtt::{Publication, QoS};
use smallvec::SmallVec;
use state::shared::{Slot, Strategy, choose, key_of, key_of_node};
use state::{NodeId, StoredOptions};

use super::SharedSubscriptions;
use crate::index::subscribers::Subscriber;

/// The member on this node that is offered a message.
pub(super) struct Choice {
    pub member: Subscriber,
    /// The number of the group, if the member is clean.
    pub group: Option<u32>,
    /// Any member would do, but none can be sent the message at once.
    pub all_busy: bool,
}

impl SharedSubscriptions {
    /// Chooses the node whose members get a message from a client of this node. Each node has as many chances
    /// as members. At QoS 1 and 2 it is one that can be reached, if there is one.
    pub(crate) fn choose_node(
        &self,
        filter: &str,
        nodes: &[(NodeId, u32)],
        publication: &Publication<'_>,
    ) -> Option<NodeId> {
        if let [(only, _)] = nodes {
            return Some(*only);
        }
        let strategy = self.strategy_of(filter);
        if strategy == Strategy::Local && nodes.iter().any(|(node, _)| *node == self.node.me) {
            return Some(self.node.me);
        }
        let slots: SmallVec<Slot, 8> = nodes
            .iter()
            .map(|(node, members)| Slot { key: key_of_node(*node), weight: (*members).max(1) })
            .collect();
        let key = strategy.key(filter, publication);
        let mut memory = self.node_cursors.of(filter);
        let unlogged = publication.qos == QoS::AtMostOnce;
        let reachable = |at: usize| {
            let node = nodes[at].0;
            unlogged || node == self.node.me || self.node.forwarder.is_up(node)
        };
        let at = choose(strategy, &slots, key, &mut memory, reachable);
        at.or_else(|| choose(strategy, &slots, key, &mut memory, |_| true)).map(|at| nodes[at].0)
    }

    /// Unlike in `apply`, no other node has to agree, so it is not worth locking the state to look up a tenant.
    fn strategy_of(&self, filter: &str) -> Strategy {
        self.sharing.strategy_of(filter, |_| true)
    }

    /// Chooses the member here for the message. If any member will do, one that can be sent the message at once is
    /// preferred.
    pub(super) fn choose_member(
        &self,
        filter: &str,
        online: &[Subscriber],
        unable: &[u64],
        publication: &Publication<'_>,
    ) -> Option<Choice> {
        let strategy = self.strategy_of(filter);
        let key = strategy.key(filter, publication);
        let index = self.index.read();
        let members = index.members(filter);
        let (clean, slots, group) =
            members.map_or((&[][..], &[][..], 0), |m| (m.subscribers, m.slots, m.group));
        let all: SmallVec<Slot, 8>;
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
        let mut memory = self.member_cursors.of(filter);
        let free = if strategy.is_affine() {
            None
        } else {
            choose(strategy, slots, key, &mut memory, |at| is_able(at) && has_room(at))
        };
        let at = free.or_else(|| choose(strategy, slots, key, &mut memory, is_able))?;
        let all_busy = free.is_none() && !strategy.is_affine();
        Some(Choice { member: member(at).clone(), group: (at < clean.len()).then_some(group), all_busy })
    }

    /// The members here that have not declined a message, those with room for it last.
    pub(super) fn remaining_members(
        &self,
        filter: &str,
        online: &[Subscriber],
        unable: &[u64],
        qos: QoS,
    ) -> Vec<Choice> {
        let is_affine = self.strategy_of(filter).is_affine();
        let index = self.index.read();
        let (clean, group) = index.members(filter).map_or((&[][..], 0), |m| (m.subscribers, m.group));
        let members = clean.iter().chain(online).enumerate();
        let mut choices: Vec<_> = members
            .filter(|(_, member)| !unable.contains(&member.conn.id()))
            .map(|(at, member)| Choice {
                member: member.clone(),
                group: (at < clean.len()).then_some(group),
                all_busy: !is_affine && member.conn.deliveries().room(member.options.qos.min(qos)) == 0,
            })
            .collect();
        choices.sort_by_key(|choice| !choice.all_busy);
        choices
    }

    /// The persistent members that are online here and get a message of `qos` at QoS 0.
    pub(super) fn online_at_qos_0(&self, filter: &str, qos: QoS) -> SmallVec<Subscriber, 4> {
        let me = self.node.me;
        let mut found: SmallVec<(Arc<str>, u32, bool), 4> = SmallVec::new();
        self.node.state().shared().online_qos0(filter, me, qos, |client, id, retain_as_published| {
            found.push((client.clone(), id, retain_as_published));
        });
        let subscriber = |(client, id, retain_as_published): (Arc<str>, u32, bool)| {
            let options =
                StoredOptions { qos: QoS::AtMostOnce, retain_as_published, ..StoredOptions::default() };
            Some(Subscriber { conn: self.node.clients.get(&client)?, options, id })
        };
        found.into_iter().filter_map(subscriber).collect()
    }
}
