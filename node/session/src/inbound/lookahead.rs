//! Finds a DISCONNECT behind packets that are not processed yet.
//!
//! A client that is held back can send DISCONNECT and close its socket long before its turn. A reset or a takeover then ends
//! the connection first, which must not publish the will [MQTT-3.14.4-3].

use std::sync::Arc;

use mqtt::{Message, Packet, QoS};

use super::Inbound;
use crate::{Conn, Ended};

/// The most that is read ahead. It exceeds Linux's largest default receive buffer, and stops a client that still sends.
const LOOKAHEAD_BYTES_MAX: usize = 8 << 20;

const DISCONNECT_HEADER: u8 = 0xe0;

/// Why the front end reads ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookaheadCause {
    /// The client has closed its side. Its packets are still processed, so they need room in its share of the buffers.
    HungUp,
    /// Another connection claims the client ID. That may fail, so the packets need room too.
    Takeover,
    /// The connection is about to end, and its packets with it.
    Ending,
}

/// A search for DISCONNECT in the bytes that [`Inbound`] keeps. The front end appends what its socket still has.
pub struct Lookahead<'a> {
    inbound: &'a mut Inbound,
    conn: &'a Arc<Conn>,
    will: Arc<Message>,
    cause: LookaheadCause,
    /// The length of the complete packets that were searched.
    searched: usize,
}

impl Inbound {
    /// Begins a search, unless it could change nothing.
    pub fn look_ahead<'a>(&'a mut self, conn: &'a Arc<Conn>, cause: LookaheadCause) -> Option<Lookahead<'a>> {
        let is_settled = self.rare.as_ref().is_some_and(|rare| {
            rare.disconnect.is_some()
                || rare.disconnect_ahead.is_some()
                || (rare.has_looked_ahead && cause == LookaheadCause::HungUp)
        });
        if is_settled || !self.known || !conn.is_accepted() || conn.out.lock().stage.is_closed_by_node() {
            return None;
        }
        let will = conn.context().service.will(conn)?;
        self.rare.get_or_insert_default().has_looked_ahead |= cause == LookaheadCause::HungUp;
        Some(Lookahead { inbound: self, conn, will, cause, searched: 0 })
    }

    /// Counts the publishes at QoS 0 that end with the connection. The client sends the others again.
    pub(super) fn count_unprocessed(&self, conn: &Conn) {
        let mut rest = self.partial.as_ref().map_or(&[][..], |partial| &partial.bytes);
        while let Some(packet) = first_packet(conn, rest) {
            if mqtt::is_publish(packet[0]) && (packet[0] >> 1) & 3 == QoS::AtMostOnce as u8 {
                conn.context().service.publish_dropped(conn);
            }
            rest = &rest[packet.len()..];
        }
    }
}

impl Lookahead<'_> {
    pub fn append(&mut self, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.conn.context().counters.add(crate::Metric::BytesReceived, bytes.len() as u64);
            self.conn.traffic.add_bytes_received(bytes.len());
            self.inbound.keep(bytes);
        }
    }

    /// Searches what was appended, and returns whether the front end should append more.
    pub fn wants_more(&mut self) -> bool {
        let Some(partial) = self.inbound.partial.as_deref_mut() else { return true };
        let has_room = partial.charge_read_ahead(self.conn) || self.cause == LookaheadCause::Ending;
        let bytes = &self.inbound.partial.as_ref().expect("checked above").bytes;
        while let Some(packet) = first_packet(self.conn, &bytes[self.searched..]) {
            self.searched += packet.len();
            if self.replaces_will(packet) {
                return false;
            }
            if packet[0] != DISCONNECT_HEADER {
                continue;
            }
            if let Ok(Packet::Disconnect(disconnect)) = mqtt::decode(packet, Some(self.conn.version()))
                && let Ok(why) = self.inbound.ending_by(self.conn, &disconnect)
            {
                self.found(why);
            }
            return false;
        }
        let is_within_limit = bytes.len() < LOOKAHEAD_BYTES_MAX;
        // Without room, the search continues when the client is held the next time.
        self.inbound.rare.get_or_insert_default().has_looked_ahead &= has_room;
        has_room && is_within_limit
    }

    /// Whether the client publishes on its will's topic, as it does to say "offline" itself. If that publish is dropped, the will
    /// must stand in for it.
    fn replaces_will(&self, packet: &[u8]) -> bool {
        if !mqtt::is_publish(packet[0]) {
            return false;
        }
        match mqtt::decode(packet, Some(self.conn.version())) {
            // An alias cannot be resolved out of order.
            Ok(Packet::Publish(publish)) if publish.topic.is_empty() => publish.retain,
            // The will's topic has the prefix of a tenant.
            Ok(Packet::Publish(publish)) => {
                let prefix = self.will.topic().strip_suffix(publish.topic);
                prefix.is_some_and(|prefix| prefix.is_empty() || self.conn.tenant().is_some())
            }
            _ => true,
        }
    }

    fn found(&mut self, why: Ended) {
        self.inbound.rare.get_or_insert_default().disconnect_ahead = Some(why);
        if self.cause != LookaheadCause::Ending {
            self.conn.context().service.disconnecting(self.conn, why);
        }
    }
}

/// `None`: it is incomplete or malformed.
fn first_packet<'a>(conn: &Conn, bytes: &'a [u8]) -> Option<&'a [u8]> {
    bytes.get(..mqtt::frame_len(bytes, conn.limits().packet_max_bytes).ok()??)
}
