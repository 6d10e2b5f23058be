//! **A site link delivers exactly once, and in order per topic.**
//!
//! A stream without a deduplication window stores each acknowledged message of the site once. A redelivery to the site has
//! the annotation of the first delivery, and no other message has that position. The site ends up with every acknowledged
//! message, and with the center's retained setpoint. A refounding is no exception: its founder has every committed entry.
//! Seen to fail in seed 3 when the actor gives a resend a new position, gives two messages one position, raises the attempt
//! within a batch, or alters the annotation of a redelivery.

use std::collections::{BTreeMap, BTreeSet};

use site_link::Annotation;

use super::Invariant;
use super::stream_log::StreamLog;
use crate::actors::cast::{self, SETPOINT_PUBLISHER, SITE_STREAM, SITE_UPLINK};
use crate::history::{Entry, Event, MessageId};
use crate::world::World;

/// The messages that have reached one destination.
#[derive(Default)]
struct Arrivals {
    all: BTreeSet<MessageId>,
    latest_by_topic: BTreeMap<String, MessageId>,
}

impl Arrivals {
    fn record(&mut self, message: MessageId, destination: &str) -> Option<String> {
        if !self.all.insert(message) {
            return Some(format!("linked: {destination} has {message} at two positions"));
        }
        let previous = self.latest_by_topic.insert(cast::topic(message), message)?;
        (previous > message).then(|| format!("linked: {destination} has {message} after {previous}"))
    }
}

#[derive(Default)]
pub struct Linked {
    log: StreamLog,
    acknowledged: BTreeSet<MessageId>,
    stored: Arrivals,
    delivered: Arrivals,
    /// The first delivery at each position.
    deliveries: BTreeMap<(u64, u64), (Option<MessageId>, Annotation)>,
    /// The site's copy of the retained message.
    setpoint: Option<MessageId>,
}

impl Linked {
    fn check_delivery(&mut self, message: Option<MessageId>, annotation: Annotation) -> Option<String> {
        if let Some(position) = annotation.queued {
            let delivery = (message, annotation);
            if let Some(first) = self.deliveries.get(&position) {
                return (*first != delivery)
                    .then(|| format!("linked: {first:?} was redelivered as {delivery:?}"));
            }
            self.deliveries.insert(position, delivery);
        }
        match message {
            Some(message) if message.publisher == SITE_UPLINK => self.delivered.record(message, "the site"),
            _ => {
                self.setpoint = message;
                (annotation.is_upgraded != annotation.queued.is_some())
                    .then(|| format!("linked: the retained change {message:?} has {annotation:?}"))
            }
        }
    }

    fn check_setpoint(&self, world: &World) -> Option<String> {
        let member = world.members().find_map(|machine| machine.member())?;
        let state = member.broker.state();
        let topic = cast::topic_of(SETPOINT_PUBLISHER);
        let retained =
            state.retained().get(&topic).and_then(|message| MessageId::parse(message.payload()).ok());
        (retained != self.setpoint)
            .then(|| format!("linked: the center retains {retained:?}, but the site has {:?}", self.setpoint))
    }
}

impl Invariant for Linked {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::Uplinked { message } => {
                self.acknowledged.insert(message);
                None
            }
            Event::Downlinked { message, annotation } => self.check_delivery(message, annotation),
            _ => None,
        }
    }

    fn look(&mut self, world: &World) -> Option<String> {
        let mut violation = None;
        for offset in self.log.update(SITE_STREAM, world) {
            violation = self.stored.record(self.log.records[offset].message, "the stream").or(violation);
        }
        violation
    }

    fn owed(&self, world: &World) -> Vec<String> {
        let mut owed = Vec::new();
        for (destination, arrivals) in [("the stream", &self.stored), ("the site", &self.delivered)] {
            let missing = self.acknowledged.difference(&arrivals.all);
            owed.extend(
                missing.map(|message| format!("linked: {destination} lacks the acknowledged {message}")),
            );
        }
        owed.extend(self.check_setpoint(world));
        owed
    }
}
