//! **Messages and sessions expire on time, not earlier.**
//!
//! A message that expired while its subscriber was away is not delivered [MQTT-3.3.2-5]. A session exists until its
//! expiry interval has passed since its client disconnected, by the cluster's clock, and not longer. Checked only if
//! the cluster knows that the client was away: it sent DISCONNECT, its node was healthy, and its next attempt to
//! connect succeeded.
//! Seen to fail when nothing expires in a queue (`Entry::is_expired` in state/queues/queue.rs and session/deliver/): seeds
//! 11 and 13; when `expire` ends sessions two seconds late: seeds 4 and 13; with half the session expiry interval
//! (`disown` in state/sessions/session.rs): seed 11.

use std::collections::BTreeMap;

use super::Invariant;
use super::node_epochs::NodeEpochs;
use crate::actors::cast::{EXPIRING_PUBLISHER, LAPSING, MESSAGE_EXPIRY_S, SESSION_EXPIRY_S};
use crate::history::{ConnId, End, Entry, Event, MessageId};

/// Tolerance: the clocks advance in steps of 1/4 s.
const SLACK_MS: u64 = 300;

#[derive(Default)]
pub struct Expired {
    lives: NodeEpochs,
    /// For each message that expires: when it was sent, and when it has expired on the cluster's clock.
    messages: BTreeMap<MessageId, (u64, u64)>,
    /// The last connection, when it ended, and bounds of the cluster's clock at that time.
    left: Option<(ConnId, u64, (u64, u64))>,
    away: Option<Away>,
}

/// The current connection, and the absence of its client before it.
struct Away {
    conn: ConnId,
    since_ms: u64,
    left_clock_ms: (u64, u64),
    /// The cluster's clocks when the client sent CONNECT.
    asked_clock_ms: u64,
    asked_message_clock_ms: u64,
}

impl Expired {
    fn session(&self, entry: &Entry, present: bool, clock_ms: u64) -> Option<String> {
        let away = self.away.as_ref().filter(|away| away.conn == entry.conn)?;
        let expiry_ms = u64::from(SESSION_EXPIRY_S) * 1000;
        let (before_ms, after_ms) = away.left_clock_ms;
        if present && away.asked_clock_ms > after_ms + expiry_ms {
            return Some(format!(
                "expired: {} left by {after_ms} ms of the cluster's clock, but its session still existed at {} ms",
                entry.client, away.asked_clock_ms
            ));
        }
        if !present && clock_ms < before_ms + expiry_ms {
            return Some(format!(
                "expired: {} left after {before_ms} ms of the cluster's clock, but its session was gone \
                 at {clock_ms} ms",
                entry.client
            ));
        }
        None
    }

    fn message(&self, entry: &Entry, message: MessageId) -> Option<String> {
        let away = self.away.as_ref().filter(|away| away.conn == entry.conn)?;
        let (sent_ms, over_ms) = self.messages.get(&message)?;
        (*sent_ms > away.since_ms && over_ms + SLACK_MS < away.asked_message_clock_ms).then(|| {
            format!(
                "expired: {message}, sent at {sent_ms} ms, expired at {over_ms} ms of the cluster's clock but was \
                 delivered to {}, which was away from {} ms until {} ms of that clock",
                entry.client, away.since_ms, away.asked_message_clock_ms
            )
        })
    }
}

impl Invariant for Expired {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        self.lives.see(entry);
        let own = entry.client == LAPSING;
        match &entry.event {
            // A repeated message may have been queued before the subscriber left.
            Event::Acknowledged { message, sent_ms, again: false, latest_ms, .. }
                if message.publisher == EXPIRING_PUBLISHER =>
            {
                let over_ms = latest_ms + u64::from(MESSAGE_EXPIRY_S) * 1000;
                self.messages.insert(*message, (*sent_ms, over_ms));
            }
            Event::Asked { clock_ms, message_clock_ms, .. } if own => {
                let left = self.left.take().filter(|(conn, at_ms, _)| self.lives.intact(*conn, *at_ms));
                self.away = left.map(|(_, since_ms, left_clock_ms)| Away {
                    conn: entry.conn,
                    since_ms,
                    left_clock_ms,
                    asked_clock_ms: *clock_ms,
                    asked_message_clock_ms: *message_clock_ms,
                });
            }
            Event::Connected { session_present, clock_ms, .. } if own => {
                return self.session(entry, *session_present, *clock_ms);
            }
            Event::Closed { end, clock_ms, .. } if own => {
                self.left = (*end == End::Left).then_some((entry.conn, entry.at_ms, *clock_ms));
            }
            Event::Delivered { message, .. } if own => return self.message(entry, *message),
            _ => {}
        }
        None
    }
}
