//! **Messages published after a SUBACK reach the subscriber.**
//!
//! A clean subscriber whose connection stays up gets every message at QoS 1 and 2 that was sent to any node after its
//! SUBACK and was acknowledged. It would miss one if the SUBACK came before every live node has applied the route, if a
//! node without a lease acknowledged and did not know the route, or if the PUBACK came before the owner has taken the
//! message over. A connection is up as long as a node with a lease answers on it.
//! If the server makes the subscription, the same holds from the CONNACK on; for that of a group, while the user is a
//! member.
//! Seen to fail when a publish is acknowledged as soon as its forwards are queued (`send_direct` in broker/publish/):
//! seeds 6, 10 and 37.

use std::collections::{BTreeMap, BTreeSet};

use super::Invariant;
use super::group_membership::GroupMembership;
use super::node_epochs::NodeEpochs;
use crate::actors::cast::{self, EXPIRING_PUBLISHER, GROUP_WATCHER, WATCHERS};
use crate::history::{ConnId, Entry, Event, MessageId};

/// How far a node with a lease may lag: by a lease (1.7 s) when it requested the last one, at most the fencing time
/// (1.4 s) ago. Then the lease that it was not granted has to expire (1.7 s). A new leader begins to measure anew.
pub const LAG_MAX_MS: u64 = 5_000;
/// A clean session gets the subscriptions of a group this long after the operator's change is confirmed, at the latest.
const GROUP_LAG_MS: u64 = 20;

#[derive(Default)]
pub struct Subacked {
    lives: NodeEpochs,
    membership: GroupMembership,
    /// All acknowledged messages in order, with the times when they were sent and acknowledged.
    acknowledged: Vec<(MessageId, u64, u64)>,
    watchers: BTreeMap<ConnId, Watcher>,
    /// When the last leader was elected.
    elected_ms: u64,
}

struct Watcher {
    filter: &'static str,
    since_ms: u64,
    got: BTreeSet<MessageId>,
    /// How many acknowledged messages have been checked.
    checked: usize,
}

impl Subacked {
    /// Checks a connection that is known to be up.
    fn check(&mut self, entry: &Entry) -> Option<String> {
        if !self.lives.intact(entry.conn, entry.at_ms) {
            self.watchers.remove(&entry.conn);
            return None;
        }
        let watcher = self.watchers.get_mut(&entry.conn)?;
        while let Some((message, sent_ms, at_ms)) = self.acknowledged.get(watcher.checked) {
            if self.elected_ms.max(*at_ms) + LAG_MAX_MS > entry.at_ms {
                break;
            }
            watcher.checked += 1;
            if *sent_ms > watcher.since_ms
                && cast::matches(watcher.filter, *message)
                && (entry.client != GROUP_WATCHER || self.membership.is_in(sent_ms - GROUP_LAG_MS, *at_ms))
                && !watcher.got.contains(message)
            {
                return Some(format!(
                    "subacked: {} on connection {}, subscribed at {} ms, missed {message}, \
                     sent at {sent_ms} ms and acknowledged at {at_ms} ms",
                    entry.client, entry.conn, watcher.since_ms
                ));
            }
        }
        None
    }
}

impl Invariant for Subacked {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        self.lives.see(entry);
        self.membership.see(entry);
        match entry.event {
            // A repeated QoS 2 message may have been published before, and messages that expire may be late.
            Event::Acknowledged { message, qos, sent_ms, again, .. }
                if (qos == 1 || !again) && message.publisher != EXPIRING_PUBLISHER =>
            {
                self.acknowledged.push((message, sent_ms, entry.at_ms));
            }
            Event::Subscribed { filter }
                if entry.client == GROUP_WATCHER
                    || WATCHERS.iter().any(|(name, _)| *name == entry.client) =>
            {
                let checked = self.acknowledged.len();
                let watcher = Watcher { filter, since_ms: entry.at_ms, got: BTreeSet::new(), checked };
                self.watchers.insert(entry.conn, watcher);
            }
            Event::Delivered { message, .. } => {
                if let Some(watcher) = self.watchers.get_mut(&entry.conn) {
                    watcher.got.insert(message);
                }
            }
            Event::Heard { .. } => return self.check(entry),
            Event::Leads { .. } => self.elected_ms = entry.at_ms,
            Event::Closed { .. } => {
                self.watchers.remove(&entry.conn);
            }
            _ => {}
        }
        None
    }
}
