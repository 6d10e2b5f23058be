//! The clean subscribers of this node, and the filters that it has announced to the cluster because of them.

pub mod crowds;
pub mod filters;
pub mod subscribers;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use accounting::{Category, MemoryAccount, Owner, Reservation};
use mqtt::topic::{Index, has_wildcard};
use smallvec::SmallVec;
use state::shared::{Slot, key_of};
use state::{Subscription, UserTotals, clean_subscription_cost};
use util::heap;
use util::linear::LinearMap;
use util::sharded::ShardedRwLock;

use self::crowds::Crowds;
use self::filters::Filters;
use self::subscribers::{Recipients, Subscriber, Subscribers, find};

/// The index, as the components share it.
pub type IndexLock = ShardedRwLock<SubscriberIndex>;

/// The subscribers of each filter that matches a topic.
pub type Matches = SmallVec<Recipients, 2>;

/// The announcement of a filter, until it is live: until all other nodes send matching messages to this one.
struct Announcement {
    /// Distinguishes it from earlier ones of the filter, which were withdrawn.
    generation: u64,
    /// The SUBACKs that wait for it.
    waiting: RouteWaits,
}

type RouteWaits = SmallVec<Arc<RouteWait>, 1>;

/// An action that waits until a number of routes are live: a SUBACK.
pub struct RouteWait {
    remaining: AtomicUsize,
    done: parking_lot::Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl RouteWait {
    /// The caller has a hold on it, until it calls [`RouteWait::release`].
    pub fn new(done: Box<dyn FnOnce() + Send>) -> Arc<Self> {
        Arc::new(Self { remaining: AtomicUsize::new(1), done: parking_lot::Mutex::new(Some(done)) })
    }

    pub fn hold(&self) {
        self.remaining.fetch_add(1, Ordering::Relaxed);
    }

    /// Ends a hold. The end of the last one runs the action.
    pub fn release(&self) {
        let holds = self.remaining.fetch_sub(1, Ordering::AcqRel);
        debug_assert!(holds > 0, "released more often than held");
        if holds == 1 {
            let done = self.done.lock().take();
            if let Some(done) = done {
                done();
            }
        }
    }
}

/// What the caller of a change must propose, before it releases the lock.
#[derive(Debug, PartialEq, Eq)]
pub enum RouteChange {
    None,
    /// The filter has its first subscriber: announce it, and call [`SubscriberIndex::live`] with this generation.
    Add(u64),
    /// The last subscriber is gone: withdraw the filter.
    Remove,
    /// A shared subscription has this many members here, and the other nodes know a number that is too far off.
    Members(u32),
}

/// A shared subscription's members on this node.
struct Group {
    id: u32,
    /// Ordered by connection.
    members: Vec<Subscriber>,
    /// One for each member.
    slots: Vec<Slot>,
    /// The number of members that the other nodes know.
    announced: u32,
}

/// A shared subscription's members on this node, and its number.
pub struct Members<'a> {
    pub subscribers: &'a [Subscriber],
    pub slots: &'a [Slot],
    pub group: u32,
}

impl Group {
    fn new(id: u32) -> Self {
        Self { id, members: Vec::new(), slots: Vec::new(), announced: 1 }
    }

    /// Adds a member or replaces its subscription. True if it is new.
    fn put(&mut self, subscriber: Subscriber) -> bool {
        match find(&self.members, subscriber.conn.id()) {
            Ok(at) => {
                self.members[at] = subscriber;
                false
            }
            Err(at) => {
                self.slots.insert(at, Slot { key: key_of(subscriber.conn.client()), weight: 1 });
                self.members.insert(at, subscriber);
                true
            }
        }
    }

    fn take(&mut self, conn_id: u64) {
        if let Ok(at) = find(&self.members, conn_id) {
            self.members.remove(at);
            self.slots.remove(at);
        }
    }

    /// Keeps the number that the other nodes know within an eighth of the real one. Up to eight members it is
    /// exact.
    fn change(&mut self) -> RouteChange {
        debug_assert_eq!(self.members.len(), self.slots.len(), "one slot per member");
        let members = u32::try_from(self.members.len()).unwrap_or(u32::MAX);
        if members.abs_diff(self.announced) <= self.announced / 8 {
            return RouteChange::None;
        }
        self.announced = members;
        RouteChange::Members(members)
    }
}

/// The clean subscriptions of this node.
#[derive(Default)]
pub struct SubscriberIndex {
    /// Without shared subscriptions.
    by_filter: Index<Subscribers, Arc<str>>,
    /// Shared subscriptions by whole filter, `$share/group/…`. They are not searched by topic: a publisher
    /// finds them in the replicated state.
    groups: LinearMap<Box<str>, Group>,
    /// Their filters by [`Group::id`], which deliveries to members carry.
    group_filters: HashMap<u32, Box<str>>,
    /// By connection.
    by_conn: LinearMap<u64, Filters>,
    /// The filters that the other nodes are being told of.
    announcements: LinearMap<Arc<str>, Announcement>,
    /// The number of subscriptions, shared ones included.
    subscriptions: usize,
    generations: u64,
    group_ids: u32,
    /// The sum of [`subscription_bytes`] and [`group_bytes`].
    entry_bytes: usize,
    by_user: UserTotals,
    by_tenant: UserTotals,
    pub crowds: Crowds,
    /// Holds [`Self::heap_bytes`] in the node's memory account.
    memory: Option<Reservation>,
}

/// A subscription's entries among the filter's subscribers and among the connection's filters. The text of an exact
/// filter is shared with its route.
fn subscription_bytes(filter: &str) -> usize {
    let text = if has_wildcard(filter) || is_shared(filter) { heap::arc(filter.len()) } else { 0 };
    size_of::<Subscriber>() + heap::table::<Arc<str>>(1) + text
}

fn group_bytes(filter: &str) -> usize {
    heap::table::<(Box<str>, Group)>(1)
        + heap::table::<(u32, Box<str>)>(1)
        + 2 * heap::block(filter.len())
        + 4 * size_of::<(Subscriber, Slot)>()
}

fn user_of(subscriber: &Subscriber) -> Option<Arc<str>> {
    subscriber.conn.principal().map(|principal| principal.name.clone())
}

pub fn is_shared(filter: &str) -> bool {
    mqtt::topic::parse_share(filter).is_some()
}

impl SubscriberIndex {
    pub fn new(memory: &Arc<MemoryAccount>) -> Self {
        Self { memory: Some(memory.reservation(Category::Sessions, &Owner::Node)), ..Self::default() }
    }

    /// Estimated memory.
    pub fn heap_bytes(&self) -> usize {
        self.by_filter.heap_bytes()
            + heap::table::<(u64, Filters)>(self.by_conn.len())
            + self.by_user.heap_bytes()
            + self.by_tenant.heap_bytes()
            + self.entry_bytes
    }

    /// What the user is charged for its clean subscriptions on this node.
    pub fn charged_bytes(&self, user: &str) -> usize {
        self.by_user.get(user)
    }

    pub fn charged_to_users(&self) -> usize {
        self.by_user.sum()
    }

    pub fn tenant_charged_bytes(&self, tenant: &str) -> usize {
        self.by_tenant.get(tenant)
    }

    fn account(&mut self) {
        let bytes = self.heap_bytes() as u64;
        if let Some(memory) = &mut self.memory {
            memory.resize(bytes);
        }
    }

    /// Adds or replaces a subscription. Returns whether it is new, and what to propose. `wait` is held until
    /// the filter is live.
    pub fn subscribe(
        &mut self,
        filter: &str,
        subscriber: Subscriber,
        wait: &Arc<RouteWait>,
    ) -> (bool, RouteChange) {
        let (conn_id, user) = (subscriber.conn.id(), user_of(&subscriber));
        let (first, new, counted) = if is_shared(filter) {
            let group = self.groups.get_or_insert_with(filter, || {
                // 0 means no group.
                self.group_ids = self.group_ids.checked_add(1).unwrap_or(1);
                self.group_filters.insert(self.group_ids, filter.into());
                self.entry_bytes += group_bytes(filter);
                (filter.into(), Group::new(self.group_ids))
            });
            (group.members.is_empty(), group.put(subscriber), group.change())
        } else {
            let subscribers = self.by_filter.get_mut_or_insert(filter, Subscribers::default);
            let (first, new) = (subscribers.is_empty(), subscribers.put(subscriber));
            self.crowds.set_local(filter, subscribers.len());
            (first, new, RouteChange::None)
        };
        let change = if first {
            self.generations += 1;
            let announcement = Announcement { generation: self.generations, waiting: RouteWaits::new() };
            self.announcements.insert(filter.into(), announcement);
            RouteChange::Add(self.generations)
        } else {
            counted
        };
        if let Some(announcement) = self.announcements.get_mut(filter) {
            wait.hold();
            announcement.waiting.push(wait.clone());
        }
        if new {
            self.subscriptions += 1;
            let text = self.by_filter.text_mut(filter).map_or_else(|| filter.into(), |text| text.clone());
            match self.by_conn.get_mut(&conn_id) {
                Some(filters) => filters.push(text),
                None => {
                    self.by_conn.insert(conn_id, Filters::One(text));
                }
            }
            self.entry_bytes += subscription_bytes(filter);
            if let Some(tenant) = mqtt::tenant::of_topic(filter) {
                self.by_tenant.replace(tenant, 0, clean_subscription_cost(filter));
            }
            if let Some(user) = user {
                self.by_user.replace(&user, 0, clean_subscription_cost(filter));
            }
            self.account();
        }
        (new, change)
    }

    /// Removes one subscription. Returns whether it existed, and what to propose.
    pub fn unsubscribe(&mut self, filter: &str, conn_id: u64) -> (bool, RouteChange) {
        let filters = self.by_conn.get_mut(&conn_id).filter(|filters| filters.contains(filter));
        let Some(filters) = filters else { return (false, RouteChange::None) };
        if filters.len() > 1 {
            filters.remove(filter);
        } else {
            self.by_conn.remove(&conn_id);
        }
        self.subscriptions -= 1;
        (true, self.remove(filter, conn_id))
    }

    /// The filters of a connection, if it has any.
    pub fn filters(&self, conn_id: u64) -> Option<&Filters> {
        self.by_conn.get(&conn_id)
    }

    /// The number of shared subscriptions of a connection.
    pub fn shared(&self, conn_id: u64) -> usize {
        self.by_conn.get(&conn_id).map_or(0, Filters::shared)
    }

    /// A connection's subscription to exactly this filter.
    pub fn subscription(&self, conn_id: u64, filter: &str) -> Option<Subscription> {
        let subscriber = self.subscriber(conn_id, filter)?;
        Some(Subscription { filter: filter.into(), options: subscriber.options, id: subscriber.id })
    }

    /// The ordinary subscriptions of a connection that match `topic`. It looks at all of them.
    pub fn matching_subscriptions(&self, conn_id: u64, topic: &str) -> Vec<Subscription> {
        let filters = self.filters(conn_id).into_iter().flat_map(Filters::iter);
        let matching = filters.filter(|filter| mqtt::topic::matches(filter, topic));
        matching.filter_map(|filter| self.subscription(conn_id, filter)).collect()
    }

    fn subscriber(&self, conn_id: u64, filter: &str) -> Option<&Subscriber> {
        if is_shared(filter) {
            let members = &self.groups.get(filter)?.members;
            return members.get(find(members, conn_id).ok()?);
        }
        self.by_filter.get(filter)?.get(conn_id)
    }

    /// The number of subscribers of exactly this filter.
    pub fn subscribers(&self, filter: &str) -> usize {
        if is_shared(filter) {
            return self.groups.get(filter).map_or(0, |group| group.members.len());
        }
        self.by_filter.get(filter).map_or(0, Subscribers::len)
    }

    /// Removes the filters of a connection and returns them. The caller then calls [`SubscriberIndex::remove`] for each.
    pub fn take_filters(&mut self, conn_id: u64) -> Vec<Arc<str>> {
        let filters = self.by_conn.remove(&conn_id).map_or_else(Vec::new, Filters::into_vec);
        self.subscriptions -= filters.len();
        filters
    }

    /// Removes one of the filters that [`SubscriberIndex::take_filters`] returned.
    pub fn remove(&mut self, filter: &str, conn_id: u64) -> RouteChange {
        let Some(user) = self.subscriber(conn_id, filter).map(user_of) else { return RouteChange::None };
        self.entry_bytes -= subscription_bytes(filter);
        if let Some(tenant) = mqtt::tenant::of_topic(filter) {
            self.by_tenant.replace(tenant, clean_subscription_cost(filter), 0);
        }
        if let Some(user) = user {
            self.by_user.replace(&user, clean_subscription_cost(filter), 0);
        }
        let change = self.remove_subscriber(filter, conn_id);
        self.account();
        change
    }

    fn remove_subscriber(&mut self, filter: &str, conn_id: u64) -> RouteChange {
        if is_shared(filter) {
            let Some(group) = self.groups.get_mut(filter) else { return RouteChange::None };
            group.take(conn_id);
            if !group.members.is_empty() {
                return group.change();
            }
            self.group_filters.remove(&group.id);
            self.groups.remove(filter);
            self.entry_bytes -= group_bytes(filter);
        } else {
            let Some(subscribers) = self.by_filter.get_mut(filter) else { return RouteChange::None };
            subscribers.take(conn_id);
            self.crowds.set_local(filter, subscribers.len());
            if !subscribers.is_empty() {
                return RouteChange::None;
            }
            self.by_filter.remove(filter);
        }
        if let Some(announcement) = self.announcements.remove(filter) {
            announcement.waiting.iter().for_each(|wait| wait.release());
        }
        RouteChange::Remove
    }

    /// The announcements of these filters, each with its generation, have been applied on every live node. Returns the
    /// SUBACKs that waited for them. `known` gives the state's copy of a filter.
    pub fn live<'a>(
        &mut self,
        routes: &[(Box<str>, u64)],
        known: impl Fn(&str) -> Option<&'a Arc<str>>,
    ) -> RouteWaits {
        let mut waiting = RouteWaits::new();
        for (filter, generation) in routes {
            if let Some(filter) = known(filter) {
                self.share(filter);
            }
            let announcement = self.announcements.get(&**filter);
            if announcement.is_some_and(|announcement| announcement.generation == *generation)
                && let Some(announcement) = self.announcements.remove(&**filter)
            {
                waiting.extend(announcement.waiting);
            }
        }
        waiting
    }

    /// Uses the state's copy of a filter, so that the node has only one.
    fn share(&mut self, filter: &Arc<str>) {
        if let Some(text) = self.by_filter.text_mut(filter) {
            *text = filter.clone();
        }
        let subscribers = self.by_filter.get(filter).and_then(Subscribers::recipients);
        for subscriber in subscribers.iter().flat_map(Recipients::iter) {
            if let Some(filters) = self.by_conn.get_mut(&subscriber.conn.id()) {
                filters.share(filter);
            }
        }
    }

    /// The clean subscribers of `topic`, shared subscriptions aside.
    pub fn matches(&self, topic: &str) -> Matches {
        let mut found = Matches::new();
        self.by_filter.matches(topic, |subscribers| {
            if let Some(recipients) = subscribers.recipients() {
                found.push(recipients);
            }
        });
        found
    }

    /// What [`Self::matches`] and the deliveries would cost the busiest node, in deliveries. It writes no reference counts.
    pub fn fan_out(&self, topic: &str) -> usize {
        let mut count = 0;
        let steps = self.by_filter.matches(topic, |subscribers| count += subscribers.len());
        count.max(self.crowds.remote_fan_out(topic)) + steps / state::limits::STEPS_PER_DELIVERY
    }

    /// The members of a shared subscription, if it has any here.
    pub fn members(&self, filter: &str) -> Option<Members<'_>> {
        let group = self.groups.get(filter)?;
        Some(Members { subscribers: &group.members, slots: &group.slots, group: group.id })
    }

    /// The filter of a shared subscription, if it still has members here.
    pub fn group_filter(&self, group: u32) -> Option<Box<str>> {
        self.group_filters.get(&group).cloned()
    }

    /// The number of filters.
    pub fn len(&self) -> usize {
        self.by_filter.len() + self.groups.len()
    }

    /// The number of subscriptions, shared ones included.
    pub fn subscriptions(&self) -> usize {
        self.subscriptions
    }

    /// Removes all subscriptions, because this epoch of the node is over.
    pub fn clear(&mut self) {
        self.by_filter = Index::default();
        self.groups = LinearMap::default();
        self.group_filters = HashMap::new();
        self.by_conn = LinearMap::default();
        self.announcements = LinearMap::default();
        (self.by_user, self.by_tenant) = Default::default();
        self.crowds = Crowds::default();
        (self.subscriptions, self.entry_bytes) = (0, 0);
        self.account();
    }
}

#[cfg(test)]
mod tests {
    use rustix::time::{ClockId, clock_gettime};

    use super::*;
    use session::Limits;
    use session::testing::Harness;
    use state::StoredOptions;

    const GROUPS: usize = 20_000;
    /// Far above what it takes, and far below what it would if each looked through the others.
    const SECONDS: i64 = 3;

    #[test]
    fn a_subscription_is_small() {
        assert!(size_of::<(u64, Filters)>() <= 24);
        assert!(size_of::<(Arc<str>, Subscribers)>() <= 32);
    }

    #[test]
    fn a_filter_is_stored_once() {
        let conn = Harness::new(Limits::default()).conn;
        let (mut index, wait) = (SubscriberIndex::default(), RouteWait::new(Box::new(|| {})));
        let subscriber = Subscriber { conn: conn.clone(), options: StoredOptions::default(), id: 0 };
        assert_eq!(index.subscribe("a/b", subscriber, &wait), (true, RouteChange::Add(1)));
        let of_state: Arc<str> = "a/b".into();
        assert_eq!(index.live(&[("a/b".into(), 1)], |_| Some(&of_state)).len(), 1);
        assert_eq!(Arc::strong_count(&of_state), 3, "the index, the connection, and this test");
        assert_eq!(index.take_filters(conn.id()), [of_state]);
    }

    #[test]
    fn very_many_groups_of_a_filter_do_not_hold_each_other_up() {
        let conn = Harness::new(Limits::default()).conn;
        let (mut index, wait) = (SubscriberIndex::default(), RouteWait::new(Box::new(|| {})));
        let filters: Vec<String> = (0..GROUPS).map(|n| format!("$share/{n:05}/t")).collect();
        let begun = clock_gettime(ClockId::ThreadCPUTime).tv_sec;
        for filter in &filters {
            let subscriber = Subscriber { conn: conn.clone(), options: StoredOptions::default(), id: 0 };
            let (new, change) = index.subscribe(filter, subscriber, &wait);
            assert!(new && matches!(change, RouteChange::Add(_)));
        }
        assert_eq!((index.len(), index.shared(conn.id())), (GROUPS, GROUPS));
        for filter in &filters {
            let members = index.members(filter).expect("a member");
            assert_eq!(index.group_filter(members.group).as_deref(), Some(filter.as_str()));
        }
        for filter in index.take_filters(conn.id()) {
            assert_eq!(index.remove(&filter, conn.id()), RouteChange::Remove);
        }
        assert!(clock_gettime(ClockId::ThreadCPUTime).tv_sec - begun < SECONDS);
        assert_eq!((index.len(), index.subscriptions(), index.shared(conn.id())), (0, 0, 0));
        assert!(index.group_filters.is_empty());
    }
}
