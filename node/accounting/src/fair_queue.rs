//! A hierarchical fair queue: tenants share it, their owners share the tenant's part, and clients share their owner's.

use std::collections::{BTreeMap, HashMap};

use crate::{Owner, Requester};

/// Virtual time per unit of cost, so that the smallest cost can be divided among all members of a group.
const TICKS: u128 = 1 << 32;

/// Gives the members of each group equal shares of the cost that it serves. A requester's items stay in FIFO order.
///
/// This approximates hierarchical weighted fair queuing, and keeps nothing about a requester that has no item. A group
/// competes with the cost of the item that it would serve next, so a cheap item overtakes expensive ones at every level.
#[derive(Debug)]
pub struct FairQueue<T> {
    /// The members of all groups. One map keeps a waiting requester small, since there can be very many.
    members: BTreeMap<Position, (Head, Member<T>)>,
    /// The groups that contain an item.
    groups: HashMap<Name, Group>,
    next_id: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Name {
    Root,
    /// An owner, or a tenant.
    Owner(Owner),
    Requester(Requester),
}

#[derive(Debug)]
enum Member<T> {
    Group(Name),
    Item(T),
}

/// The item that a member would serve next.
#[derive(Clone, Copy, Debug)]
struct Head {
    /// In virtual time.
    cost: u128,
    arrival: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    /// The ID of the enclosing group.
    group: u64,
    /// The virtual finish time. It is 0 for items, which leaves them in the order of arrival.
    finish: u128,
    arrival: u64,
}

#[derive(Debug, Default)]
struct Group {
    id: u64,
    /// The virtual start time of its next item, in the enclosing group.
    start: u128,
    position: Option<Position>,
    subgroups: usize,
    /// What each subgroup would have received if all were served at once. If this jumped to the finish time of each item,
    /// a new subgroup would suffer head-of-line blocking behind every item with that finish time.
    virtual_time: u128,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { members: BTreeMap::new(), groups: HashMap::new(), next_id: 0 }
    }
}

impl<T> FairQueue<T> {
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether the requester has an item.
    pub fn contains(&self, requester: &Requester) -> bool {
        !self.is_empty() && self.groups.contains_key(&Name::Requester(requester.clone()))
    }

    /// Adds an item behind the requester's others. A cost of 0 counts as 1, or such items could starve the rest.
    pub fn push(&mut self, requester: impl Into<Requester>, cost: u64, item: T) {
        let path = path_to(requester.into());
        let mut group = self.join(None, &Name::Root);
        for pair in path.windows(2) {
            group = self.join(Some(&pair[0]), &pair[1]);
        }
        let head = Head { cost: u128::from(cost.max(1)) * TICKS, arrival: self.take_id() };
        self.members.insert(Position { group, finish: 0, arrival: head.arrival }, (head, Member::Item(item)));
        self.reorder(&path);
    }

    pub fn pop(&mut self) -> Option<(Requester, T)> {
        let mut path = vec![Name::Root];
        let mut group = self.groups.get(&Name::Root)?.id;
        let position = loop {
            match self.first_member(group).expect("every group contains an item") {
                (_, (_, Member::Group(name))) => {
                    group = self.groups[name].id;
                    path.push(name.clone());
                }
                (position, (_, Member::Item(_))) => break *position,
            }
        };
        let Some((head, Member::Item(item))) = self.members.remove(&position) else {
            unreachable!("the descent ends at an item")
        };
        for pair in path.windows(2) {
            self.charge(&pair[0], &pair[1], head.cost);
        }
        self.reorder(&path);
        let Some(Name::Requester(requester)) = path.pop() else { unreachable!("only requesters have items") };
        Some((requester, item))
    }

    fn take_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn group_mut(&mut self, name: &Name) -> &mut Group {
        self.groups.get_mut(name).expect("a group exists while it contains an item")
    }

    fn first_member(&self, group: u64) -> Option<(&Position, &(Head, Member<T>))> {
        let first = self.members.range(Position { group, ..Position::default() }..).next();
        first.filter(|(position, _)| position.group == group)
    }

    /// Returns the ID of a group. A new one starts at the current virtual time of its parent.
    fn join(&mut self, parent: Option<&Name>, name: &Name) -> u64 {
        if let Some(group) = self.groups.get(name) {
            return group.id;
        }
        let mut group = Group { id: self.take_id(), ..Group::default() };
        if let Some(parent) = parent {
            let parent = self.group_mut(parent);
            parent.subgroups += 1;
            group.start = parent.virtual_time;
        }
        self.groups.entry(name.clone()).or_insert(group).id
    }

    fn charge(&mut self, parent: &Name, name: &Name, cost: u128) {
        let group = self.group_mut(name);
        let start = group.start;
        group.start += cost;
        let parent = self.group_mut(parent);
        let advanced = parent.virtual_time + cost / parent.subgroups as u128;
        parent.virtual_time = advanced.clamp(start, start + cost).max(parent.virtual_time);
    }

    /// Moves each group on the path to the finish time of its next item, and removes those that are empty.
    fn reorder(&mut self, path: &[Name]) {
        for pair in path.windows(2).rev() {
            let Group { id, start, position, .. } = self.groups[&pair[1]];
            if let Some(position) = position {
                self.members.remove(&position);
            }
            let Some((_, &(head, _))) = self.first_member(id) else {
                self.groups.remove(&pair[1]);
                self.group_mut(&pair[0]).subgroups -= 1;
                continue;
            };
            let group = self.groups[&pair[0]].id;
            let position = Position { group, finish: start + head.cost, arrival: head.arrival };
            self.members.insert(position, (head, Member::Group(pair[1].clone())));
            self.group_mut(&pair[1]).position = Some(position);
        }
        if self.members.is_empty() {
            self.groups.clear();
        }
    }
}

/// The groups that contain a requester's items, outermost first.
fn path_to(requester: Requester) -> Vec<Name> {
    let mut path = vec![Name::Root];
    path.extend(requester.owner.tenant().map(|tenant| Name::Owner(Owner::Tenant(tenant.into()))));
    path.push(Name::Owner(requester.owner.clone()));
    path.push(Name::Requester(requester));
    path
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;

    const USERS: [&str; 5] = ["a", "b", "$tenant/acme/a", "$tenant/acme/b", "$tenant/other/a"];

    fn user(index: usize) -> Owner {
        Owner::User(USERS[index].into())
    }

    #[test]
    fn a_tenant_gets_one_share_and_its_users_divide_it() {
        let mut queue = FairQueue::default();
        for index in [2, 3, 0] {
            (0..100).for_each(|_| queue.push(user(index), 1, index));
        }
        let served: Vec<_> = std::iter::from_fn(|| queue.pop()).take(8).map(|(_, index)| index).collect();
        assert_eq!(served, [2, 0, 3, 0, 2, 0, 3, 0]);
    }

    #[test]
    fn a_cheap_owner_overtakes_a_round_of_expensive_ones_without_starving_them() {
        let mut queue = FairQueue::default();
        (0..100).for_each(|n| queue.push(Owner::User(n.to_string().into()), 100, "large"));
        queue.pop();
        let mut overtakes = || {
            queue.push(user(0), 1, "small");
            queue.pop().is_some_and(|(_, item)| item == "small")
        };
        assert!(overtakes());
        assert!(!(0..100 * 100).all(|_| overtakes()));
    }

    fn client(owner: usize, id: impl ToString) -> Requester {
        Requester::client(user(owner), id.to_string().into())
    }

    #[test]
    fn more_clients_gain_an_owner_nothing() {
        let mut queue = FairQueue::default();
        (0..100).for_each(|id| queue.push(client(0, id), 10, "fleet"));
        (0..100).for_each(|_| queue.push(client(1, "only"), 10, "single"));
        let served: Vec<_> = std::iter::from_fn(|| queue.pop()).take(100).collect();
        assert_eq!(served.iter().filter(|(_, item)| *item == "single").count(), 50);
    }

    #[test]
    fn a_cheap_client_overtakes_the_expensive_clients_of_its_own_owner_and_of_others() {
        for owner in 0..USERS.len() {
            let mut queue = FairQueue::default();
            for id in 0..400 {
                queue.push(client(id % USERS.len(), id), 500_000, "picture");
            }
            for round in 0..1000 {
                queue.push(client(owner, "alarm"), 300, "alarm");
                let ahead =
                    std::iter::from_fn(|| queue.pop()).take_while(|(_, item)| *item != "alarm").count();
                assert!(ahead <= USERS.len(), "owner {owner}, round {round}: {ahead} pictures went first");
            }
        }
    }

    proptest! {
        #[test]
        fn every_item_is_served_once_in_the_order_of_its_requester(
            steps in proptest::collection::vec(proptest::option::of((0..USERS.len(), 0..3, 0..100u64)), 0..100),
        ) {
            let mut queue = FairQueue::default();
            let mut expected: HashMap<Requester, VecDeque<usize>> = HashMap::new();
            for (item, step) in steps.into_iter().chain([None; 100]).enumerate() {
                if let Some((owner, id, cost)) = step {
                    let requester = if id == 0 { user(owner).into() } else { client(owner, id) };
                    queue.push(requester.clone(), cost, item);
                    expected.entry(requester).or_default().push_back(item);
                } else if let Some((requester, item)) = queue.pop() {
                    prop_assert_eq!(expected.entry(requester).or_default().pop_front(), Some(item));
                }
                for (requester, items) in &expected {
                    prop_assert_eq!(queue.contains(requester), !items.is_empty());
                }
            }
            prop_assert!(queue.is_empty() && queue.groups.is_empty());
        }
    }
}
