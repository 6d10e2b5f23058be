//! The subscriptions of the source that reads from a session.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ::mqtt::{QoS, SubAck, SubOptions, SubscribeFilter, Version, encode, topic};
use client::Error;
use util::env::{self, Instant};

use super::broker::Broker;
use super::echo::{EchoFilter, Echoes};

/// The limit of AWS IoT Core.
pub const FILTERS_PER_SUBSCRIBE: usize = 8;
/// Outside the range of the outbox. There is one SUBSCRIBE at a time.
const PACKET_ID: u16 = u16::MAX - 1;
/// How often refused subscriptions are retried.
const RETRY: Duration = Duration::from_secs(2);
/// How often granted ones are renewed. MQTT has no other way to notice that one was revoked.
const RENEW: Duration = Duration::from_secs(10);

/// Values of the subscription option Retain Handling.
const RETAINED_IF_NEW: u8 = 1;
pub const RETAINED_NEVER: u8 = 2;

pub struct Reader {
    broker: Arc<Broker>,
    /// Each with whether the broker has granted it.
    filters: Vec<(Box<str>, bool)>,
    qos: QoS,
    pub echoes: Arc<EchoFilter>,
    /// The flow has had a subscription, on this node or another.
    pub has_subscribed: bool,
    /// The broker has lost a session with such a subscription.
    pub has_lost_session: bool,
    /// An error that the source has not returned yet.
    pub error: Option<String>,
    round: Option<Round>,
    /// When the next round begins; `None`: at once.
    due: Option<Instant>,
    /// The result of the last round on this connection.
    health: Option<Result<(), String>>,
}

/// One pass over the filters.
struct Round {
    left: VecDeque<usize>,
    /// The filters of the unanswered SUBSCRIBE.
    requested: Option<(Instant, Vec<usize>)>,
    refusal: Option<String>,
}

impl Reader {
    pub fn new(
        broker: Arc<Broker>,
        filters: &[Box<str>],
        qos: QoS,
        has_subscribed: bool,
        echoes: &Echoes,
    ) -> Self {
        Self {
            echoes: echoes.register(broker.version),
            broker,
            filters: filters.iter().map(|filter| (filter.clone(), false)).collect(),
            qos,
            has_subscribed,
            has_lost_session: false,
            error: None,
            round: None,
            due: None,
            health: None,
        }
    }

    pub fn connected(&mut self, session_present: bool) {
        (self.round, self.due, self.health) = (None, None, None);
        if !session_present {
            self.has_lost_session |= self.has_subscribed;
            self.filters.iter_mut().for_each(|(_, is_granted)| *is_granted = false);
            self.echoes.reset();
        }
    }

    pub fn fail(&mut self, why: String) {
        self.error = Some(why);
    }

    pub fn health(&self) -> Option<Result<(), String>> {
        self.health.clone()
    }

    pub fn requested_at(&self) -> Option<Instant> {
        self.round.as_ref()?.requested.as_ref().map(|(at, _)| *at)
    }

    /// Before MQTT 5 a renewal would replay the retained messages. Filters such as `$queue/…` have broker-specific
    /// semantics, and a renewal could move their position.
    fn is_renewable(&self, filter: &str) -> bool {
        self.broker.version == Version::V5
            && (!filter.starts_with('$') || topic::parse_share(filter).is_some())
    }

    /// Appends the next SUBSCRIBE, if one is due.
    pub fn write(&mut self, now: Instant, maximum_qos: QoS, out: &mut Vec<u8>) -> Result<(), Error> {
        if self.round.is_none() && self.due.is_none_or(|due| now >= due) {
            let is_due = |at: &usize| !self.filters[*at].1 || self.is_renewable(&self.filters[*at].0);
            let left = (0..self.filters.len()).filter(is_due).collect();
            self.round = Some(Round { left, requested: None, refusal: None });
        }
        let Some(round) = self.round.as_mut().filter(|round| round.requested.is_none()) else {
            return Ok(());
        };
        if round.left.is_empty() {
            let refusal = round.refusal.take();
            self.round = None;
            self.due = Some(now + if refusal.is_some() { RETRY } else { RENEW });
            self.error = refusal.clone().or(self.error.take());
            self.health = Some(refusal.map_or(Ok(()), Err));
            return Ok(());
        }
        let chunk: Vec<usize> = round.left.drain(..round.left.len().min(FILTERS_PER_SUBSCRIBE)).collect();
        let request = |at: &usize| {
            let (filter, is_granted) = &self.filters[*at];
            let options = SubOptions {
                qos: self.qos.min(maximum_qos),
                // [MQTT-3.8.3-4]
                no_local: topic::parse_share(filter).is_none(),
                retain_as_published: true,
                retain_handling: if *is_granted { RETAINED_NEVER } else { RETAINED_IF_NEW },
            };
            SubscribeFilter { filter, options }
        };
        let filters: Vec<_> = chunk.iter().map(request).collect();
        encode::subscribe(out, self.broker.version, PACKET_ID, 0, &filters)?;
        round.requested = Some((env::now(), chunk));
        Ok(())
    }

    pub fn subscribed(&mut self, ack: &SubAck<'_>) {
        let Some(round) = self.round.as_mut().filter(|_| ack.packet_id == PACKET_ID) else { return };
        let Some((_, chunk)) = round.requested.take() else { return };
        for (at, code) in chunk.into_iter().zip(ack.codes.iter()) {
            let (filter, is_granted) = &mut self.filters[at];
            *is_granted = !code.is_error();
            self.has_subscribed |= *is_granted;
            if code.is_error() {
                round.refusal.get_or_insert_with(|| {
                    let place = &self.broker.place;
                    format!(
                        "{place}: the broker rejected the subscription to {filter}: {code}; check its ACL"
                    )
                });
            }
        }
        let granted = self.filters.iter().filter(|(_, is_granted)| *is_granted);
        self.echoes.subscribed(granted.map(|(filter, _)| &**filter));
    }
}
