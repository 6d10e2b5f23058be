//! **A deduplication window counts only the time in which the cluster was available.**
//!
//! An order is stored again only if that much available time has passed since its stored copy was sent. The measure is
//! generous: the cluster counts as available while any node has a lease, and for one clock step after each commit of a tick.

use std::collections::BTreeMap;

use state::limits::CLOCK_STEP_MAX_MS;

use super::Invariant;
use super::stream_log::StreamLog;
use crate::actors::cast::{ORDERS, ORDERS_MAX, ORDERS_WINDOW_MS};
use crate::history::{Entry, Event, MessageId};
use crate::now_ms;
use crate::world::World;

/// The clock that starts a window may be one step behind, and clocks drift.
const SLACK_MS: u64 = CLOCK_STEP_MAX_MS + ORDERS_WINDOW_MS / 10;

#[derive(Default)]
pub struct Deduplicated {
    log: StreamLog,
    available_ms: u64,
    looked_ms: u64,
    /// The cluster's clock, and when it last advanced.
    clock_ms: u64,
    ticked_ms: u64,
    /// The value of `available_ms` when each publish was sent.
    sent: BTreeMap<MessageId, u64>,
    /// The latest stored publish of each order.
    stored: BTreeMap<u64, MessageId>,
}

impl Deduplicated {
    fn count_available_time(&mut self, world: &World) {
        let elapsed_ms = now_ms() - std::mem::replace(&mut self.looked_ms, now_ms());
        if self.clock_ms != world.message_clock_ms() {
            self.clock_ms = world.message_clock_ms();
            self.ticked_ms = now_ms();
        }
        if now_ms() <= self.ticked_ms + CLOCK_STEP_MAX_MS || world.members().any(|it| it.has_lease()) {
            self.available_ms += elapsed_ms;
        }
    }

    fn check_stored(&mut self, message: MessageId) -> Option<String> {
        let earlier = self.stored.insert(message.number % ORDERS_MAX, message)?;
        let age_ms = self.available_ms - self.sent[&earlier];
        (age_ms + SLACK_MS < ORDERS_WINDOW_MS).then(|| {
            format!(
                "deduplicated: {message} repeats {earlier} after {age_ms} ms of availability, but was stored"
            )
        })
    }
}

impl Invariant for Deduplicated {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        if let Event::Ordering { message } = entry.event {
            self.sent.insert(message, self.available_ms);
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        self.count_available_time(world);
        let mut violation = None;
        for offset in self.log.update(ORDERS, world) {
            violation = self.check_stored(self.log.records[offset].message).or(violation);
        }
        violation
    }
}
