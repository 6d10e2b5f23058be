//! The subscribers of `$SYS` on this node. Nodes send their values to them directly, not through the log or
//! the index.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use mqtt::topic::{self, matches};
use mqtt::{Publication, QoS, SubOptions};
use parking_lot::Mutex;
use session::{Conn, Copies, Delivery, WriteBatch};
use tokio::sync::Notify;

use crate::access::Acl;
use crate::deliver::fanout::ids;

/// Subscriptions that get values before others may join or leave.
const BATCH: usize = 64;
const CLUSTER_TOPIC: &str = "$SYS/broker/cluster";

/// Values by topic.
pub type SysValues = BTreeMap<String, String>;

/// The nodes whose values subscribers want.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SysInterest {
    /// There are no subscribers.
    Nobody,
    ThisNode,
    AllNodes,
}

/// The subscribers, and the values that they were sent last.
pub struct SysSubscribers {
    acl: Arc<Acl>,
    /// Whether anybody will call [`SysSubscribers::publish`].
    is_open: AtomicBool,
    subscriptions: Mutex<SysSubscriptions>,
    joined: Notify,
    cluster_properties: OnceLock<Vec<u8>>,
}

#[derive(Default)]
struct SysSubscriptions {
    by_key: BTreeMap<Key, SysSubscription>,
    last_values: SysValues,
}

/// A connection's number, and a filter that it subscribes to.
type Key = (u64, Box<str>);

/// The topics that the ACL denies each subscription.
type Denials<'a> = BTreeMap<Key, Vec<&'a str>>;

/// One subscription.
struct SysSubscription {
    conn: Weak<Conn>,
    options: SubOptions,
    /// Subscription identifier; 0: none.
    id: u32,
    /// It has yet to get all values, as retained messages.
    is_new: bool,
}

/// Whether this is a shared subscription to `$SYS` that matches no client event, and so could never deliver. The values
/// are sent to each subscriber as changes to what it has, which cannot be divided among the members of a group.
pub(super) fn shares_only_values(filter: &str) -> bool {
    let Some((_, inner)) = topic::parse_share(filter).filter(|(_, inner)| topic::is_servers(inner)) else {
        return false;
    };
    // The tenant, the node and the client that the filter names, if any.
    let level = |at| inner.split('/').nth(at).filter(|level| !topic::has_wildcard(level)).unwrap_or("any");
    let (root, depth) = match level(1) {
        "$tenant" => (format!("$SYS/$tenant/{}", level(2)), 2),
        _ => ("$SYS".to_owned(), 0),
    };
    let (node, client) = (level(depth + 2), level(depth + 4));
    let matches_event = |event| matches(inner, &format!("{root}/brokers/{node}/clients/{client}/{event}"));
    !["connected", "disconnected"].into_iter().any(matches_event)
}

impl SysInterest {
    fn of(filter: &str) -> Self {
        match filter.split('/').nth(1) {
            Some("brokers" | "+" | "#") => Self::AllNodes,
            _ => Self::ThisNode,
        }
    }
}

impl SysSubscription {
    fn publish(
        &self,
        conn: &Arc<Conn>,
        topic: &str,
        value: &str,
        properties: &[u8],
        is_denied: bool,
        now_ms: u64,
    ) {
        let publication = Publication {
            topic,
            payload: value.as_bytes(),
            properties,
            qos: QoS::AtMostOnce,
            // The value is all that is known about the topic, so no retained message has to come before it.
            retain: true,
            expires_at_ms: 0,
            publisher: "",
        };
        if is_denied {
            return conn.deliveries().count_denied(&publication);
        }
        let delivery = Delivery {
            publication: &publication,
            qos: QoS::AtMostOnce,
            retain: self.is_new || self.options.retain_as_published,
            subscription_ids: ids(&self.id),
            share: None,
        };
        conn.deliveries().deliver(&delivery, &Copies::default(), now_ms);
    }
}

impl SysSubscribers {
    pub(super) fn new(acl: &Arc<Acl>) -> Self {
        Self {
            acl: acl.clone(),
            is_open: AtomicBool::new(false),
            subscriptions: Mutex::default(),
            joined: Notify::new(),
            cluster_properties: OnceLock::new(),
        }
    }

    /// From now on [`SysSubscribers::publish`] is called regularly, and when [`SysSubscribers::joined`]
    /// completes.
    pub fn open(&self) {
        self.is_open.store(true, Ordering::Relaxed);
    }

    /// Sets the properties of `$SYS/broker/cluster`, the only topic here that bridges are known to have access to.
    pub fn set_cluster_properties(&self, properties: Vec<u8>) {
        self.cluster_properties.get_or_init(|| properties);
    }

    /// Completes when somebody has subscribed since the last call.
    pub async fn joined(&self) {
        self.joined.notified().await;
    }

    /// A subscription was made, or continues with a new connection. With `gets_all` it is sent all current
    /// values, after its SUBACK.
    pub(crate) fn join(&self, conn: &Arc<Conn>, filter: &str, options: SubOptions, id: u32, gets_all: bool) {
        // The values are about the whole cluster. A tenant gets only its client events, through the index.
        if !topic::is_servers(filter) || conn.tenant().is_some() || !self.is_open.load(Ordering::Relaxed) {
            return;
        }
        let mut subscriptions = self.subscriptions.lock();
        let key: Key = (conn.id(), filter.into());
        let is_new = gets_all || subscriptions.by_key.get(&key).is_some_and(|old| old.is_new);
        subscriptions.by_key.insert(key, SysSubscription { conn: Arc::downgrade(conn), options, id, is_new });
        drop(subscriptions);
        self.joined.notify_one();
    }

    pub(crate) fn leave(&self, conn: &Conn, filter: &str) {
        if topic::is_servers(filter) {
            let key: Key = (conn.id(), filter.into());
            self.subscriptions.lock().by_key.remove(&key);
        }
    }

    /// Whose values the subscribers want.
    pub fn interest(&self) -> SysInterest {
        let mut subscriptions = self.subscriptions.lock();
        // Connections do not unsubscribe when they end.
        subscriptions
            .by_key
            .retain(|_, subscription| subscription.conn.upgrade().is_some_and(|conn| !conn.is_closing()));
        let most = subscriptions.by_key.keys().map(|(_, filter)| SysInterest::of(filter)).max();
        if most.is_none() {
            subscriptions.last_values = SysValues::new();
        }
        most.unwrap_or(SysInterest::Nobody)
    }

    /// Sends all values to new subscribers, and changed ones to the others. `now_ms` is the cluster's clock.
    pub fn publish(&self, values: SysValues, now_ms: u64) {
        let denials = self.denials(&values);
        let mut last = None;
        loop {
            last = self.publish_batch(&values, &denials, last, now_ms);
            if last.is_none() {
                break;
            }
        }
        self.subscriptions.lock().last_values = values;
    }

    /// Decided in advance, because the ACL may lock the state.
    fn denials<'a>(&self, values: &'a SysValues) -> Denials<'a> {
        let subscriptions: Vec<(Key, Weak<Conn>, QoS)> = {
            let all = self.subscriptions.lock();
            all.by_key.iter().map(|(key, sub)| (key.clone(), sub.conn.clone(), sub.options.qos)).collect()
        };
        let decided = subscriptions.into_iter().filter_map(|(key, conn, qos)| {
            let conn = conn.upgrade()?;
            let access = self.acl.read_access(&conn);
            let allows_filter = access.can_subscribe(&key.1, qos);
            let topics = values.keys().map(String::as_str).filter(|topic| matches(&key.1, topic));
            let denied: Vec<_> =
                topics.filter(|topic| !access.permits_topic(topic, qos, || allows_filter)).collect();
            Some((key, denied))
        });
        decided.collect()
    }

    /// Sends values to the next subscriptions after `after`. Returns the last of them, if there was any.
    fn publish_batch(
        &self,
        values: &SysValues,
        denials: &Denials<'_>,
        after: Option<Key>,
        now_ms: u64,
    ) -> Option<Key> {
        // Dropped after the lock, because nothing may be written under it.
        let _batch = WriteBatch::begin();
        let mut subscriptions = self.subscriptions.lock();
        let SysSubscriptions { by_key, last_values } = &mut *subscriptions;
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut last = None;
        for (key, subscription) in by_key.range_mut((from, Bound::Unbounded)).take(BATCH) {
            last = Some(key);
            let Some(conn) = subscription.conn.upgrade() else { continue };
            // It has only just joined, which brings about another round.
            let Some(denied) = denials.get(key) else { continue };
            for (topic, value) in values {
                if (subscription.is_new || last_values.get(topic) != Some(value)) && matches(&key.1, topic) {
                    let properties = self.cluster_properties.get().filter(|_| topic == CLUSTER_TOPIC);
                    let properties = properties.map_or(&[][..], Vec::as_slice);
                    subscription.publish(&conn, topic, value, properties, denied.contains(&&**topic), now_ms);
                }
            }
            subscription.is_new = false;
        }
        last.cloned()
    }
}
