//! **Presence reports every connection, in order, and its last message is the truth.**
//!
//! A persistent subscriber gets `connected` and `disconnected` in turn, for every connection that had a CONNACK. A clean
//! subscriber gets the current state, of the client or of its user, and never gets an older incarnation after a
//! newer one. When all is quiet, the last message of both names the connection that is open, or none.
//! Seen to fail when `settle` (state/apply/ownership.rs) does not report the clients of a dead node: seeds 5, 9 and 19.

use std::collections::BTreeSet;

use super::Invariant;
use crate::actors::cast::{PRESENCE_LOG, PRESENCE_WATCHER, ROAMER};
use crate::history::{Entry, Event, PresenceReport};
use crate::world::World;

#[derive(Default)]
pub struct Presence {
    /// The devices of all connections that had a CONNACK, and of the open one.
    logged_in: BTreeSet<u64>,
    online: Option<u64>,
    /// What the persistent subscriber got, without redeliveries.
    log: Vec<PresenceReport>,
    /// The last message on the current connection of the clean subscriber.
    watched: Option<PresenceReport>,
    /// That connection got the current state. A change during its SUBSCRIBE may arrive first.
    has_snapshot: bool,
}

impl Presence {
    fn logged(&mut self, report: PresenceReport) -> Option<String> {
        if report.is_snapshot || self.log.contains(&report) {
            return None;
        }
        let last = self.log.last().copied();
        self.log.push(report);
        let follows = match last {
            None => report.is_online,
            Some(last) if last.is_online => report == PresenceReport { is_online: false, ..last },
            Some(last) => report.is_online && report.incarnation > last.incarnation,
        };
        (!follows).then(|| format!("presence: {} got {report:?} after {last:?}", PRESENCE_LOG.client_id))
    }

    fn watched(&mut self, report: PresenceReport) -> Option<String> {
        let last = self.watched.replace(report);
        self.has_snapshot |= report.is_snapshot;
        let follows = last.is_none_or(|last| report.incarnation >= last.incarnation);
        (!follows).then(|| format!("presence: {PRESENCE_WATCHER} got {report:?} after {last:?}"))
    }
}

impl Invariant for Presence {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::LoggedIn { device } => {
                self.logged_in.insert(device);
                self.online = Some(device);
            }
            Event::Closed { .. } if entry.client == ROAMER => self.online = None,
            Event::Closed { .. } if entry.client == PRESENCE_WATCHER => {
                (self.watched, self.has_snapshot) = (None, false);
            }
            Event::Presence(report) if entry.client == PRESENCE_WATCHER => return self.watched(report),
            Event::Presence(report) => return self.logged(report),
            _ => {}
        }
        None
    }

    fn owed(&self, _: &World) -> Vec<String> {
        if self.logged_in.is_empty() {
            return Vec::new();
        }
        let reported: BTreeSet<u64> = self.log.iter().filter_map(|report| report.device).collect();
        let missing = self.logged_in.difference(&reported);
        let mut owed: Vec<_> =
            missing.map(|device| format!("presence: device {device} was never reported")).collect();
        for (client, last) in
            [(PRESENCE_LOG.client_id, self.log.last().copied()), (PRESENCE_WATCHER, self.watched)]
        {
            if last.map(|last| last.device.filter(|_| last.is_online)) != Some(self.online) {
                owed.push(format!(
                    "presence: the open connection is {:?}, but {client} last got {last:?}",
                    self.online
                ));
            }
        }
        if !self.has_snapshot {
            owed.push(format!("presence: {PRESENCE_WATCHER} did not get the current state"));
        }
        owed
    }
}
