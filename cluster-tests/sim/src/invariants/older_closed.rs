//! **A takeover closes the older connection** [MQTT-3.1.4-3].
//!
//! Once a later CONNECT with the same client id has its CONNACK, the older connection answers no PINGREQ: at once if
//! both are on the same node, otherwise after the time that a node with a lease may lag.
//! Seen to fail when `Effect::TakenOver` (broker/apply.rs) does not close the connection: seed 16.

use std::collections::BTreeMap;

use super::Invariant;
use super::node_epochs::NodeEpochs;
use super::subacked::LAG_MAX_MS;
use crate::history::{ConnId, Entry, Event};

#[derive(Default)]
pub struct OlderClosed {
    epochs: NodeEpochs,
    /// The connections of each client id that got a CONNACK.
    conns: BTreeMap<&'static str, BTreeMap<ConnId, Connection>>,
    /// When the last leader was elected.
    elected_ms: u64,
}

struct Connection {
    node: usize,
    asked_ms: u64,
    connected_ms: u64,
}

impl OlderClosed {
    fn answered(&self, entry: &Entry, pinged_ms: u64) -> Option<String> {
        let conns = self.conns.get(entry.client)?;
        let older = conns.get(&entry.conn).filter(|_| self.epochs.intact(entry.conn, entry.at_ms))?;
        let (conn, newer) = conns.range(entry.conn + 1..).find(|(_, newer)| {
            let closed_ms = match newer.node == older.node {
                true => newer.connected_ms,
                false => newer.connected_ms.max(self.elected_ms) + LAG_MAX_MS,
            };
            newer.asked_ms > older.connected_ms && pinged_ms > closed_ms
        })?;
        Some(format!(
            "older closed: connection {} of {} answered a PINGREQ of {pinged_ms} ms, but connection {conn} took it \
             over at {} ms",
            entry.conn, entry.client, newer.connected_ms
        ))
    }
}

impl Invariant for OlderClosed {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        self.epochs.see(entry);
        match entry.event {
            Event::Connected { node, asked_ms, .. } => {
                let connection = Connection { node, asked_ms, connected_ms: entry.at_ms };
                self.conns.entry(entry.client).or_default().insert(entry.conn, connection);
            }
            Event::Leads { .. } => self.elected_ms = entry.at_ms,
            Event::Heard { pinged_ms } => return self.answered(entry, pinged_ms),
            _ => {}
        }
        None
    }
}
