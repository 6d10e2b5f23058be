//! **A message to a shared subscription goes to one member, and is not lost with a member.**
//!
//! At QoS 2 no message is delivered to two members, whatever happens. At QoS 1 the same holds while nothing is lost: no
//! member, no node, no message between nodes, and no publisher that repeats. Since one member has a persistent session,
//! every message acknowledged at QoS 1 reaches a member in the end, even if members leave. But a node that dies may
//! lose messages that it had taken over for a clean member.
//! Seen to fail when `deliver` (state/apply/publish/fan_out.rs) calls `deliver_to_group` once too often: seeds 2 and 3; when
//! unacknowledged messages of a lost clean member go to no other member: seed 28.

use std::collections::{BTreeMap, BTreeSet};

use super::Invariant;
use crate::actors::cast::{MEMBERS, SHARED_PUBLISHERS};
use crate::history::{ConnId, Entry, Event, MessageId};
use crate::world::World;

/// How long a disturbance has effects after its end: an isolated node may have to notice first.
const AFTERMATH_MS: u64 = 5_000;
/// Time from the end of a member's connection until its node has passed the member's messages on to another: keep-alive
/// (3 s), and the node may have been stopped, or cut off from the others again and again.
const GIVEN_BACK_MS: u64 = 20_000;

#[derive(Default)]
pub struct Shared {
    subscribed: BTreeSet<&'static str>,
    /// The first delivery of each message: connection, client and time.
    got: BTreeMap<MessageId, (ConnId, &'static str, u64)>,
    /// Acknowledged at QoS 1 but not delivered yet: when each was sent and acknowledged.
    missing: BTreeMap<MessageId, (u64, u64)>,
    active: usize,
    /// When something was last lost.
    disturbed_ms: u64,
    /// When a node last died.
    died_ms: u64,
    /// Connections of members without a persistent session.
    clean: BTreeMap<ConnId, Connection>,
}

struct Connection {
    node: usize,
    since_ms: u64,
    /// When the connection ended.
    until_ms: Option<u64>,
}

impl Connection {
    /// Whether `node`, which has died, may have held a message for this member that was acknowledged at that time.
    fn may_have_held(&self, node: usize, acknowledged_ms: u64, died_ms: u64) -> bool {
        let gives_back_ms = self.until_ms.map_or(u64::MAX, |until_ms| until_ms + GIVEN_BACK_MS);
        self.node == node && self.since_ms <= acknowledged_ms && died_ms < gives_back_ms
    }
}

impl Shared {
    fn delivered(&mut self, entry: &Entry, message: MessageId, qos: u8) -> Option<String> {
        self.missing.remove(&message);
        let first = *self.got.entry(message).or_insert((entry.conn, entry.client, entry.at_ms));
        if first.0 == entry.conn {
            return None;
        }
        let undisturbed = self.active == 0 && first.2 > self.disturbed_ms + AFTERMATH_MS;
        // A resumed session gets its unacknowledged messages again.
        let other = first.1 != entry.client;
        (other && (qos == 2 || undisturbed)).then(|| {
            format!("shared: {message} at QoS {qos} was delivered to {} and to {}", first.1, entry.client)
        })
    }
}

impl Invariant for Shared {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::Faults { active } => {
                self.active = active;
                self.disturbed_ms = entry.at_ms;
            }
            Event::Crashed { node } | Event::EpochEnded { node, .. } => {
                self.disturbed_ms = entry.at_ms;
                // The node may have taken messages over and not delivered them yet.
                let clean = &self.clean;
                self.missing.retain(|_, (_, at_ms)| {
                    let mut connections = clean.values();
                    *at_ms + AFTERMATH_MS < entry.at_ms
                        && !connections.any(|of| of.may_have_held(node, *at_ms, entry.at_ms))
                });
                self.died_ms = entry.at_ms;
            }
            Event::Connected { node, .. } if MEMBERS[1..].contains(&entry.client) => {
                let connection = Connection { node, since_ms: entry.at_ms, until_ms: None };
                self.clean.insert(entry.conn, connection);
            }
            Event::Closed { .. }
                if MEMBERS.contains(&entry.client) || SHARED_PUBLISHERS.contains(&entry.client) =>
            {
                self.disturbed_ms = entry.at_ms;
                if let Some(connection) = self.clean.get_mut(&entry.conn) {
                    connection.until_ms.get_or_insert(entry.at_ms);
                }
            }
            Event::Subscribed { .. } => {
                self.subscribed.insert(entry.client);
            }
            Event::Acknowledged { message, qos: 1, sent_ms, .. }
                if SHARED_PUBLISHERS.contains(&message.publisher)
                    && self.subscribed.contains(MEMBERS[0])
                    && self.died_ms + AFTERMATH_MS < sent_ms
                    && !self.got.contains_key(&message) =>
            {
                self.missing.insert(message, (sent_ms, entry.at_ms));
            }
            Event::Delivered { message, qos, new: true, .. } if MEMBERS.contains(&entry.client) => {
                return self.delivered(entry, message, qos);
            }
            _ => {}
        }
        None
    }

    fn owed(&self, _: &World) -> Vec<String> {
        let missing = self.missing.iter();
        missing
            .map(|(message, (sent_ms, at_ms))| {
                format!(
                    "shared: no member got {message}, sent at {sent_ms} ms and acknowledged at {at_ms} ms"
                )
            })
            .collect()
    }
}
