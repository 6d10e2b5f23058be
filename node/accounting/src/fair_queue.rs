//! A queue in which owners take turns.

use std::collections::{BTreeMap, HashMap};

use crate::Owner;

/// Gives owners equal shares of the cost of what it serves, in FIFO order within an owner. A tenant counts as one owner,
/// and its own owners share its turns by the same rule.
#[derive(Debug)]
pub struct FairQueue<T> {
    /// `None` is a tenant's turn. Each item in `tenants` has added one, at its own cost.
    outermost: Level<Option<T>>,
    tenants: HashMap<Owner, Level<T>>,
}

/// A virtual finish time, and the arrival number that breaks ties.
type Tag = (u128, u64);

/// Virtual time per unit of cost, so that the smallest cost can be divided among all owners.
const TICKS: u128 = 1 << 32;

/// Approximate weighted fair queuing, which keeps nothing about an owner that has no item.
#[derive(Debug)]
struct Level<T> {
    /// With their costs.
    items: BTreeMap<Tag, (Owner, u64, T)>,
    /// The tag of each owner's last item.
    last: HashMap<Owner, Tag>,
    /// What each owner would have got by now if all were served at once. If this jumped to the finish time of each item,
    /// a newly active owner would suffer head-of-line blocking behind every item with that finish time.
    virtual_time: u128,
    arrivals: u64,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { outermost: Level::new(), tenants: HashMap::new() }
    }
}

impl<T> FairQueue<T> {
    pub fn is_empty(&self) -> bool {
        self.outermost.items.is_empty()
    }

    /// Whether the owner itself has an item.
    pub fn contains(&self, owner: &Owner) -> bool {
        if owner.tenant().is_none() {
            return self.outermost.last.contains_key(owner);
        }
        self.tenants.get(&*owner.outermost()).is_some_and(|level| level.last.contains_key(owner))
    }

    pub fn push(&mut self, owner: Owner, cost: u64, item: T) {
        if owner.tenant().is_none() {
            return self.outermost.push(owner, cost, Some(item));
        }
        let tenant = owner.outermost().into_owned();
        self.outermost.push(tenant.clone(), cost, None);
        self.tenants.entry(tenant).or_insert_with(Level::new).push(owner, cost, item);
    }

    pub fn pop(&mut self) -> Option<(Owner, T)> {
        let tenant = match self.outermost.pop()? {
            (owner, Some(item)) => return Some((owner, item)),
            (tenant, None) => tenant,
        };
        let level = self.tenants.get_mut(&tenant).expect("a tenant has an item for each turn");
        let next = level.pop();
        if level.items.is_empty() {
            self.tenants.remove(&tenant);
        }
        next
    }
}

impl<T> Level<T> {
    fn new() -> Self {
        Self { items: BTreeMap::new(), last: HashMap::new(), virtual_time: 0, arrivals: 0 }
    }

    fn push(&mut self, owner: Owner, cost: u64, item: T) {
        let start = self.last.get(&owner).map_or(self.virtual_time, |(finish, _)| *finish);
        let tag = (start + u128::from(cost) * TICKS, self.arrivals);
        self.arrivals += 1;
        self.last.insert(owner.clone(), tag);
        self.items.insert(tag, (owner, cost, item));
    }

    fn pop(&mut self) -> Option<(Owner, T)> {
        let (tag, (owner, cost, item)) = self.items.pop_first()?;
        let duration = u128::from(cost) * TICKS;
        let advanced = self.virtual_time + duration / self.last.len() as u128;
        self.virtual_time = advanced.clamp(tag.0 - duration, tag.0);
        if self.last.get(&owner) == Some(&tag) {
            self.last.remove(&owner);
        }
        Some((owner, item))
    }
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

    proptest! {
        #[test]
        fn every_item_is_served_once_in_the_order_of_its_owner(
            steps in proptest::collection::vec(proptest::option::of((0..USERS.len(), 0..100u64)), 0..100),
        ) {
            let mut queue = FairQueue::default();
            let mut expected: HashMap<Owner, VecDeque<usize>> = HashMap::new();
            for (item, step) in steps.into_iter().chain([None; 100]).enumerate() {
                if let Some((index, cost)) = step {
                    queue.push(user(index), cost, item);
                    expected.entry(user(index)).or_default().push_back(item);
                } else if let Some((owner, item)) = queue.pop() {
                    prop_assert_eq!(expected.entry(owner).or_default().pop_front(), Some(item));
                }
                for (owner, items) in &expected {
                    prop_assert_eq!(queue.contains(owner), !items.is_empty());
                }
            }
            prop_assert!(queue.is_empty() && queue.tenants.is_empty());
        }
    }
}
