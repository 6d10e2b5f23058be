//! **Each publisher's messages arrive in order.**
//!
//! Apart from repetitions, messages that a publisher sent on one topic at one QoS reach a session in that order
//! [MQTT-4.6.0-5]; for a clean subscriber this holds within a connection. The order breaks if a publish overtakes
//! another on its way to the log, or if a queue resumes at the wrong place.
//! Ignored are messages that were refused (even if the publisher did not get the refusal) and so were repeated after
//! later ones, and those that a clean subscriber had missed before. What it gets before its SUBACK may have gaps: messages
//! for its last connection that were still under way (seed 20553). Only publishers count that repeat unacknowledged
//! messages on their next connection before they send new ones.
//! Seen to fail when `unreserve` (state/queues/queue.rs) puts unsent messages behind waiting ones: seeds 8, 12 and 24; when
//! forwards skip the barrier of the log (broker/publish/): seed 46; when publishes to the log do not wait for
//! forwards (session/order.rs): seeds 3 and 33.

use std::collections::{BTreeMap, BTreeSet};

use super::Invariant;
use crate::actors::cast::{
    DIRECT_PUBLISHERS, EXPIRING_PUBLISHER, FLOW, GUARDED_PUBLISHERS, GUARDED_SESSIONS, ONE, QOS1_PUBLISHERS,
    QOS2_PUBLISHERS, TWO, WATCHERS, tenant_of,
};
use crate::history::{ConnId, Entry, Event, MessageId};

/// Where messages arrive in order: a persistent session, or one connection of a clean session.
type Place = (&'static str, Option<ConnId>);

#[derive(Default)]
pub struct Order {
    refused: BTreeSet<MessageId>,
    seen: BTreeMap<Place, BTreeSet<MessageId>>,
    /// The first and the highest number, by place and publisher.
    newest: BTreeMap<(Place, &'static str), (u64, u64)>,
}

fn place(entry: &Entry) -> Option<Place> {
    match entry.client {
        client if [ONE.client_id, TWO.client_id, FLOW.client_id].contains(&client) => Some((client, None)),
        client if GUARDED_SESSIONS.iter().any(|session| session.client_id == client) => Some((client, None)),
        client if tenant_of(client).is_some() => Some((client, None)),
        client if WATCHERS.iter().any(|(name, _)| *name == client) => Some((client, Some(entry.conn))),
        _ => None,
    }
}

impl Invariant for Order {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        if let Event::Refused { message, .. } | Event::Unheard { message } = entry.event {
            self.refused.insert(message);
        }
        let place = place(entry)?;
        if let (Event::Subscribed { .. }, (_, Some(_))) = (&entry.event, place) {
            self.seen.remove(&place);
            self.newest.retain(|(known, _), _| *known != place);
        }
        let (Event::Delivered { message, new: true, .. } | Event::Consumed { message, .. }) = entry.event
        else {
            return None;
        };
        let all: [&[&str]; 5] = [
            &QOS1_PUBLISHERS,
            &QOS2_PUBLISHERS,
            &DIRECT_PUBLISHERS,
            &[EXPIRING_PUBLISHER],
            &GUARDED_PUBLISHERS[1..],
        ];
        let repeats = all.iter().any(|publishers| publishers.contains(&message.publisher));
        if !repeats || !self.seen.entry(place).or_default().insert(message) {
            return None;
        }
        let (first, newest) =
            self.newest.entry((place, message.publisher)).or_insert((message.number, message.number));
        // Repeated after the subscriber had missed it.
        let missed = place.1.is_some() && message.number < *first;
        if *newest > message.number && !missed && !self.refused.contains(&message) {
            return Some(format!(
                "order: {} got {message} after {}:{newest}",
                entry.client, message.publisher
            ));
        }
        *newest = message.number.max(*newest);
        None
    }
}
