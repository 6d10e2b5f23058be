//! The subscribers of `$SYS` on this node. Nodes send their values to them directly, not through the log or
//! the index.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use mqtt::topic::matches;
use mqtt::{Publication, QoS, SubOptions, topic};
use parking_lot::Mutex;
use session::{Conn, Copies, Delivery, WriteBatch};
use tokio::sync::Notify;

use super::deliver::ids;

/// Subscriptions that get values before others may join or leave.
const BATCH: usize = 64;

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
#[derive(Default)]
pub struct SysSubscribers {
    /// Whether anybody will call [`SysSubscribers::tell`].
    is_open: AtomicBool,
    seats: Mutex<Subscriptions>,
    joined: Notify,
}

#[derive(Default)]
struct Subscriptions {
    taken: BTreeMap<Key, SysSubscription>,
    told: SysValues,
}

/// A connection's number, and a filter that it subscribes to.
type Key = (u64, Box<str>);

/// One subscription.
struct SysSubscription {
    conn: Weak<Conn>,
    options: SubOptions,
    /// Subscription identifier; 0: none.
    id: u32,
    /// It has yet to get all values, as retained messages.
    is_new: bool,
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
    fn tell(&self, conn: &Arc<Conn>, topic: &str, value: &str, now_ms: u64) {
        let publication = Publication {
            topic,
            payload: value.as_bytes(),
            properties: &[],
            qos: QoS::AtMostOnce,
            // The value is all that is known about the topic, so no retained message has to come before it.
            retain: true,
            expires_at_ms: 0,
            publisher: "",
        };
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
    /// From now on [`SysSubscribers::tell`] is called regularly, and when [`SysSubscribers::joined`]
    /// completes.
    pub fn open(&self) {
        self.is_open.store(true, Ordering::Relaxed);
    }

    /// Completes when somebody has subscribed since the last call.
    pub async fn joined(&self) {
        self.joined.notified().await;
    }

    /// A subscription was made, or continues with a new connection. With `gets_all` it is sent all current
    /// values, after its SUBACK.
    pub(super) fn join(&self, conn: &Arc<Conn>, filter: &str, options: SubOptions, id: u32, gets_all: bool) {
        if !topic::is_servers(filter) || !self.is_open.load(Ordering::Relaxed) {
            return;
        }
        let mut seats = self.seats.lock();
        let key: Key = (conn.id(), filter.into());
        let is_new = gets_all || seats.taken.get(&key).is_some_and(|old| old.is_new);
        seats.taken.insert(key, SysSubscription { conn: Arc::downgrade(conn), options, id, is_new });
        drop(seats);
        self.joined.notify_one();
    }

    pub(super) fn leave(&self, conn: &Conn, filter: &str) {
        if topic::is_servers(filter) {
            let key: Key = (conn.id(), filter.into());
            self.seats.lock().taken.remove(&key);
        }
    }

    /// Whose values the subscribers want.
    pub fn interest(&self) -> SysInterest {
        let mut seats = self.seats.lock();
        // Connections do not unsubscribe when they end.
        seats.taken.retain(|_, seat| seat.conn.upgrade().is_some_and(|conn| !conn.is_closing()));
        let most = seats.taken.keys().map(|(_, filter)| SysInterest::of(filter)).max();
        if most.is_none() {
            seats.told = SysValues::new();
        }
        most.unwrap_or(SysInterest::Nobody)
    }

    /// Sends all values to new subscribers, and changed ones to the others. `now_ms` is the cluster's clock.
    pub fn tell(&self, values: SysValues, now_ms: u64) {
        let mut last = None;
        loop {
            last = self.tell_portion(&values, last, now_ms);
            if last.is_none() {
                break;
            }
        }
        self.seats.lock().told = values;
    }

    /// Sends values to the next subscriptions after `after`. Returns the last of them, if there was any.
    fn tell_portion(&self, values: &SysValues, after: Option<Key>, now_ms: u64) -> Option<Key> {
        // Dropped after the lock, because nothing may be written under it.
        let _turn = WriteBatch::begin();
        let mut seats = self.seats.lock();
        let Subscriptions { taken, told } = &mut *seats;
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut last = None;
        for (key, seat) in taken.range_mut((from, Bound::Unbounded)).take(BATCH) {
            last = Some(key);
            let Some(conn) = seat.conn.upgrade() else { continue };
            for (topic, value) in values {
                if (seat.is_new || told.get(topic) != Some(value)) && matches(&key.1, topic) {
                    seat.tell(&conn, topic, value, now_ms);
                }
            }
            seat.is_new = false;
        }
        last.cloned()
    }
}
