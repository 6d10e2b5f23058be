//! A node's searchable record of refusals, denials, alarms and administrative changes. The [audit log](super::audit)
//! writes to it, and a client's events are a view of it. [`Drops`](super::drops::Drops) keeps the part about messages.

mod connections;
mod table;
mod throttling;

use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use session::Rejection;
use util::env;

pub use self::connections::{ClientEvent, ConnectionHistory, Happened};
use self::table::Table;
pub use self::throttling::THROTTLED;
use crate::tenants::Departed;

const NAME_MAX_BYTES: usize = 256;
const TOPICS_MAX: usize = 8;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum EventKind {
    /// A failed handshake or login, or a request that was invalid, exceeded a limit or was throttled.
    #[default]
    Refusal,
    /// A request that the ACL denied.
    Denial,
    /// Discarded messages.
    Drop,
    /// One period in which an alarm was active.
    Alarm,
    /// An administrative action, or a refused request to the HTTP API.
    Admin,
}

/// An event and its repetitions. Texts that do not apply are empty, and names are truncated to 256 bytes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Event {
    pub kind: EventKind,
    /// What was refused or done, such as `subscribe` or `user_set`; a drop reason; or an alarm code.
    pub action: String,
    /// A client ID, the Common Name of a rejected certificate, or what an alarm is about.
    pub subject: String,
    /// The MQTT username, or the caller of the API.
    pub user: String,
    /// A recent source address.
    pub address: String,
    /// The last eight distinct topics or filters, the newest last.
    pub topics: Vec<String>,
    /// The reason, the alarm's description, or the arguments of an administrative action.
    pub text: String,
    /// Why an administrative action failed.
    pub error: String,
    /// Repetitions, or discarded messages.
    pub count: u64,
    /// Unix time in milliseconds.
    pub first_ms: u64,
    pub last_ms: u64,
    /// The alarm is still raised.
    pub active: bool,
    /// The nodes that recorded it.
    pub nodes: Vec<String>,
}

impl Event {
    pub fn new(kind: EventKind, action: &str, subject: &str, text: String) -> Self {
        let (action, subject, now_ms) = (action.to_owned(), truncate(subject).to_owned(), env::wall_ms());
        Self { kind, action, subject, text, count: 1, first_ms: now_ms, last_ms: now_ms, ..Self::default() }
    }

    /// What a search looks at.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        let Self { action, subject, user, address, text, error, topics, .. } = self;
        [action, subject, user, address, text, error].into_iter().chain(topics).map(String::as_str)
    }

    pub fn is_about(&self, subject: &str) -> bool {
        self.subject == truncate(subject)
    }

    pub fn add_topic(&mut self, topic: &str) {
        let topic = truncate(topic);
        if self.topics.last().is_none_or(|last| last != topic) {
            self.topics.retain(|known| known != topic);
            self.topics.drain(..self.topics.len().saturating_sub(TOPICS_MAX - 1));
            self.topics.push(topic.to_owned());
        }
    }
}

fn truncate(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_MAX_BYTES)]
}

/// An address without its port, which changes with every connection.
pub fn host_of(address: &str) -> String {
    address.parse::<SocketAddr>().map_or_else(|_| address.to_owned(), |address| address.ip().to_string())
}

/// Who was refused.
#[derive(Clone, Copy)]
pub struct Origin<'a> {
    pub user: Option<&'a str>,
    /// It has authenticated, or did not need to.
    pub is_admitted: bool,
    /// May take a system call.
    pub address: &'a dyn Fn() -> String,
}

#[derive(Default)]
pub struct EventLog {
    pub connections: ConnectionHistory,
    /// Anybody can cause these, so they cannot displace any others.
    unauthenticated: Mutex<Table>,
    clients: Mutex<Table>,
    /// Separate, so that an overload does not displace denials.
    throttled: Mutex<Table>,
    /// Alarms and administrative actions, which survive a restart.
    operations: Mutex<Table>,
    operations_version: AtomicU64,
    hasher: RandomState,
}

impl EventLog {
    /// Returns whether it is news: not a repetition, and not one of many from its source.
    pub fn reject(&self, kind: EventKind, origin: Origin<'_>, rejection: Rejection<'_>) -> bool {
        let Rejection { action, client, topic, reason } = rejection;
        let (reason, user, now_ms) = (reason.to_string(), origin.user.map(truncate), env::wall_ms());
        let (client, reason) = (truncate(client), truncate(&reason));
        let table = if origin.is_admitted { &self.clients } else { &self.unauthenticated };
        // Without an ID, only the address tells clients apart.
        let address = client.is_empty().then(origin.address);
        let key = self.hasher.hash_one((action, client, user, reason, address.as_deref().map(host_of)));
        let repeat = |event: &mut Event| {
            (event.count, event.last_ms) = (event.count + 1, now_ms);
            topic.into_iter().for_each(|topic| event.add_topic(topic));
        };
        // A flood looks up its address once a second.
        let repeat_if_recent =
            |event: &mut Event| (event.last_ms / 1_000 == now_ms / 1_000).then(|| repeat(event));
        if table.lock().update(key, repeat_if_recent).flatten().is_some() {
            return false;
        }
        let address = address.unwrap_or_else(origin.address);
        let tenant = mqtt::tenant::split_name(client).map(|(tenant, _)| tenant);
        let source = match tenant.or(user).filter(|_| origin.is_admitted) {
            Some(owner) => self.hasher.hash_one((owner, action)),
            None => self.hasher.hash_one((host_of(&address), action, user)),
        };
        let mut table = table.lock();
        if table
            .update(key, |event| {
                repeat(event);
                event.address.clone_from(&address);
            })
            .is_some()
        {
            return false;
        }
        let user = user.unwrap_or_default().to_owned();
        let mut event = Event {
            user,
            address,
            count: 0,
            first_ms: now_ms,
            ..Event::new(kind, action, client, reason.to_owned())
        };
        repeat(&mut event);
        table.insert(source, key, event)
    }

    /// Records an administrative action, or the current state of an alarm's period.
    pub fn record(&self, event: Event) {
        let mut table = self.operations.lock();
        let version = self.operations_version.fetch_add(1, Ordering::Relaxed);
        let key = match event.kind {
            EventKind::Alarm => self.hasher.hash_one((&event.action, &event.subject, event.first_ms)),
            _ => self.hasher.hash_one(version),
        };
        if table.update(key, |known| known.clone_from(&event)).is_none() {
            table.insert(self.hasher.hash_one((&event.user, &event.action)), key, event);
        }
    }

    /// As [`Self::record`], for what services do all day. Each caller's repetitions are aggregated, and are not saved.
    pub(super) fn tally(&self, event: Event) {
        let key = self.hasher.hash_one((&event.user, &event.action, event.error.is_empty()));
        self.clients.lock().tally(key, key, event);
    }

    /// Refusals, denials, throttling and tallies, in no particular order.
    pub fn rejections(&self) -> Vec<Arc<Event>> {
        [&self.unauthenticated, &self.clients, &self.throttled]
            .into_iter()
            .flat_map(|table| table.lock().events())
            .collect()
    }

    /// What [`Self::record`] was given, in no particular order.
    pub fn operations(&self) -> Vec<Arc<Event>> {
        self.operations.lock().events()
    }

    /// Changes with [`Self::operations`].
    pub fn operations_version(&self) -> u64 {
        self.operations_version.load(Ordering::Relaxed)
    }

    pub(super) fn forget(&self, departed: &Departed) {
        // No `..`: see the tenant registry. The operations are the operator's.
        let Self {
            connections,
            unauthenticated,
            clients,
            throttled,
            operations: _,
            operations_version: _,
            hasher: _,
        } = self;
        connections.forget(departed);
        for table in [unauthenticated, clients, throttled] {
            table.lock().remove_where(|event| departed.owns(&event.subject));
        }
    }
}
