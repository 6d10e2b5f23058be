//! **A persistent session exists when its client reconnects.**
//!
//! After the first CONNACK of a client id whose session outlives its connections, every later CONNECT is answered with
//! session present. It would not be if a claim was granted before it is committed, or if a takeover started a new
//! session, or if the claim of an earlier clean connection reached the log late. [`expired`](super::expired) covers
//! sessions that expire.
//! Seen to fail when `settle` (state/apply/ownership.rs) ends the sessions of a node that is down: seeds 1, 2 and 3; when
//! clean sessions got their CONNACK before their claim was committed: seeds 5, 11 and 18.

use std::collections::{BTreeMap, BTreeSet};

use super::Invariant;
use crate::actors::cast::{
    DELAYING_PUBLISHER, DEVICE_PREFIX, MEMBERS, QOS2_PUBLISHERS, SHARED_PUBLISHERS, Subscriber,
};
use crate::history::{Entry, Event};

pub struct SessionsKept {
    persistent: BTreeSet<&'static str>,
    known: BTreeMap<&'static str, u64>,
}

impl SessionsKept {
    pub fn new(sessions: &[Subscriber]) -> Self {
        let mut persistent: BTreeSet<_> = sessions.iter().map(|s| s.client_id).collect();
        persistent.extend(QOS2_PUBLISHERS);
        persistent.extend([SHARED_PUBLISHERS[1], MEMBERS[0], DELAYING_PUBLISHER]);
        Self { persistent, known: BTreeMap::new() }
    }
}

impl Invariant for SessionsKept {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        // A device makes no clean connection after its first persistent one.
        if matches!(entry.event, Event::Asked { clean_start: false, .. })
            && entry.client.starts_with(DEVICE_PREFIX)
        {
            self.persistent.insert(entry.client);
        }
        let Event::Connected { node, session_present, asked_ms, .. } = entry.event else { return None };
        if !self.persistent.contains(entry.client) {
            return None;
        }
        let known_ms = *self.known.entry(entry.client).or_insert(entry.at_ms);
        let lost = known_ms < asked_ms && !session_present;
        lost.then(|| format!("sessions kept: n{node} had no session for {}", entry.client))
    }
}
