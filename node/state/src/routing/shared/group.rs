//! The members of a shared subscription, as the topic index holds them.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqtt::QoS;
use smallvec::SmallVec;

use crate::NodeId;
use crate::cluster::nodes::{EpochId, Nodes};
use crate::limits::{GROUP_FAN_OUT, STEPS_PER_DELIVERY};
use crate::sharing::{Slot, key_of, key_of_node};
use crate::subscription::Sub;

/// A persistent member.
#[derive(Debug)]
pub(crate) struct Member {
    pub client: Arc<str>,
    pub sub: Sub,
    /// The epoch of the node that its client is connected to; it may have ended.
    pub owner: Option<EpochId>,
}

/// Who gets the messages of a slot.
#[derive(Debug)]
pub(crate) enum Party<'a> {
    Member(&'a Member),
    /// The clean members on the node in this epoch.
    Node(EpochId),
}

/// A shared subscription: a share name and a filter.
#[derive(Debug)]
pub(crate) struct Group {
    /// The whole filter, `$share/group/…`.
    pub full: Arc<str>,
    /// The persistent members, ordered by client id.
    members: Vec<Member>,
    /// The nodes with clean members, in ascending order.
    epochs: Vec<EpochId>,
    /// One for each of `members`, then one for each of `epochs`.
    slots: Vec<Slot>,
    /// The number of persistent members with QoS 1 or 2.
    durable: usize,
}

impl Group {
    pub(crate) fn new(full: &str) -> Self {
        // Most have one member.
        let slots = Vec::with_capacity(1);
        Self { full: full.into(), members: Vec::new(), epochs: Vec::new(), slots, durable: 0 }
    }

    /// Whether a persistent member subscribes with QoS 1 or 2.
    pub(crate) fn is_durable(&self) -> bool {
        self.durable > 0
    }

    pub(crate) fn slots(&self) -> &[Slot] {
        &self.slots
    }

    /// Who gets the messages of the slot at this index.
    pub(crate) fn party(&self, at: usize) -> Option<Party<'_>> {
        match self.members.get(at) {
            Some(member) => Some(Party::Member(member)),
            None => self.epochs.get(at - self.members.len()).map(|epoch_id| Party::Node(*epoch_id)),
        }
    }

    pub(crate) fn members(&self) -> &[Member] {
        &self.members
    }

    /// The nodes with clean members, and the numbers that they have reported.
    pub(crate) fn epochs(&self) -> impl Iterator<Item = (EpochId, u32)> {
        self.epochs
            .iter()
            .zip(&self.slots[self.members.len()..])
            .map(|(epoch_id, slot)| (*epoch_id, slot.weight))
    }

    /// What choosing and serving a member may cost, in deliveries: all members are checked if none has room.
    pub(crate) fn fan_out(&self) -> usize {
        let clean: usize = self.epochs().map(|(_, members)| members as usize).sum();
        GROUP_FAN_OUT + (self.members.len() + clean) / STEPS_PER_DELIVERY
    }

    /// The slot of a persistent member, or where it would be.
    pub(crate) fn find(&self, client: &str) -> Result<usize, usize> {
        self.members.binary_search_by(|m| m.client.as_ref().cmp(client))
    }

    pub(crate) fn is_empty(&self) -> bool {
        debug_assert_eq!(self.slots.len(), self.members.len() + self.epochs.len());
        self.slots.is_empty()
    }

    /// Adds a persistent member, or replaces its subscription.
    pub(super) fn join(&mut self, client: &Arc<str>, sub: Sub, owner: Option<EpochId>) {
        self.durable += usize::from(sub.is_durable());
        match self.find(client) {
            Ok(at) => {
                self.durable -= usize::from(self.members[at].sub.is_durable());
                self.members[at].sub = sub;
            }
            Err(at) => {
                self.members.insert(at, Member { client: Arc::clone(client), sub, owner });
                self.slots.insert(at, Slot { key: key_of(client), weight: 1 });
            }
        }
    }

    pub(super) fn leave(&mut self, client: &str) {
        if let Ok(at) = self.find(client) {
            let member = self.members.remove(at);
            self.slots.remove(at);
            self.durable -= usize::from(member.sub.is_durable());
        }
    }

    /// The session of a persistent member has another owner, or none.
    pub(crate) fn own(&mut self, client: &str, owner: Option<EpochId>) {
        if let Ok(at) = self.find(client) {
            self.members[at].owner = owner;
        }
    }

    /// Adds a node with clean members.
    pub(crate) fn add_node(&mut self, epoch_id: EpochId, node: NodeId) {
        if let Err(at) = self.epochs.binary_search(&epoch_id) {
            self.epochs.insert(at, epoch_id);
            self.slots.insert(self.members.len() + at, Slot { key: key_of_node(node), weight: 1 });
        }
    }

    pub(super) fn remove_node(&mut self, epoch_id: EpochId) {
        if let Ok(at) = self.epochs.binary_search(&epoch_id) {
            self.epochs.remove(at);
            self.slots.remove(self.members.len() + at);
        }
    }

    /// Sets the number of a node's clean members. False if the node has no slot.
    pub(super) fn set_weight(&mut self, epoch_id: EpochId, members: u32) -> bool {
        let Ok(at) = self.epochs.binary_search(&epoch_id) else { return false };
        self.slots[self.members.len() + at].weight = members;
        true
    }

    /// Nodes with connected members, and how many they have. Clean members count as their node reported them,
    /// persistent ones only if they do not queue a message published at `qos`.
    pub(crate) fn online_nodes(&self, cluster_nodes: &Nodes, qos: QoS) -> SmallVec<(NodeId, u32), 8> {
        let clean = self.epochs();
        let persistent = self.members().iter().filter(|m| m.sub.options.qos.min(qos) == QoS::AtMostOnce);
        let persistent = persistent.filter_map(|m| Some((m.owner?, 1)));
        let mut nodes: SmallVec<(NodeId, u32), 8> = SmallVec::new();
        for (epoch_id, members) in clean.chain(persistent) {
            let Some((node, _)) = cluster_nodes.up(epoch_id) else { continue };
            match nodes.iter_mut().find(|(n, _)| *n == node) {
                Some((_, so_far)) => *so_far = so_far.saturating_add(members),
                None => nodes.push((node, members)),
            }
        }
        nodes
    }
}

type ByFilter = BTreeMap<Arc<str>, Box<Group>>;

/// The groups of one inner filter, in the order of their whole filters. Most filters have one group, which needs no
/// map here; but one client can create very many.
#[derive(Debug, Default)]
pub(crate) enum Groups {
    #[default]
    None,
    One(Box<Group>),
    Many(Box<ByFilter>),
}

impl Groups {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::None => 0,
            Self::One(_) => 1,
            Self::Many(many) => many.len(),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Group> {
        let (one, many) = match self {
            Self::None => (None, None),
            Self::One(only) => (Some(only), None),
            Self::Many(many) => (None, Some(many.values())),
        };
        one.into_iter().chain(many.into_iter().flatten()).map(|group| &**group)
    }

    /// The sum of [`Group::fan_out`]. Only the first groups are visited, since this many are expensive anyway.
    pub(crate) fn fan_out(&self) -> usize {
        const VISITED_MAX: usize = 64;
        let visited: usize = self.iter().take(VISITED_MAX).map(Group::fan_out).sum();
        visited + self.len().saturating_sub(VISITED_MAX) * GROUP_FAN_OUT
    }

    pub(crate) fn get(&self, full: &str) -> Option<&Group> {
        match self {
            Self::One(only) if *only.full == *full => Some(only),
            Self::Many(many) => many.get(full).map(|group| &**group),
            _ => None,
        }
    }

    pub(crate) fn get_mut(&mut self, full: &str) -> Option<&mut Group> {
        match self {
            Self::One(only) if *only.full == *full => Some(only),
            Self::Many(many) => many.get_mut(full).map(|group| &mut **group),
            _ => None,
        }
    }

    /// Adds a group that does not exist yet.
    pub(crate) fn insert(&mut self, group: Group) {
        let group = Box::new(group);
        *self = match std::mem::take(self) {
            Self::None => Self::One(group),
            Self::One(only) => {
                let both = [only, group].map(|group| (Arc::clone(&group.full), group));
                Self::Many(Box::new(ByFilter::from(both)))
            }
            Self::Many(mut many) => {
                many.insert(Arc::clone(&group.full), group);
                Self::Many(many)
            }
        };
    }

    pub(crate) fn remove(&mut self, full: &str) {
        match self {
            Self::One(only) if *only.full == *full => *self = Self::None,
            Self::Many(many) => {
                many.remove(full);
                if many.len() == 1
                    && let Some((_, only)) = many.pop_first()
                {
                    *self = Self::One(only);
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_only_group_of_a_filter_is_small() {
        assert!(size_of::<Groups>() <= 16);
    }

    proptest! {
        #[test]
        fn groups_are_an_ordered_set(steps in prop::collection::vec((any::<bool>(), 0..6u8), 0..60)) {
            let (mut groups, mut model) = (Groups::default(), BTreeSet::new());
            for (add, name) in steps {
                let full = format!("$share/{name}/a");
                if !add {
                    groups.remove(&full);
                    model.remove(&full);
                } else if model.insert(full.clone()) {
                    groups.insert(Group::new(&full));
                }
                prop_assert!(groups.iter().map(|group| &*group.full).eq(model.iter()));
                prop_assert_eq!(matches!(groups, Groups::None), model.is_empty());
                for name in 0..6 {
                    let full = format!("$share/{name}/a");
                    let found = groups.get(&full).map(|group| group.full.to_string());
                    prop_assert_eq!(found.as_ref(), model.get(&full));
                    prop_assert_eq!(groups.get_mut(&full).is_some(), found.is_some());
                }
            }
        }
    }
}
