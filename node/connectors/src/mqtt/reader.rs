//! The subscriptions of the source that reads from a session.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ::mqtt::{QoS, SubAck, SubOptions, SubscribeFilter, Version, encode, topic};
use client::Error;
use util::env::{self, Instant};

use super::broker::Broker;
use super::echo::{EchoFilter, Echoes};
use super::obsolete::ObsoleteFilters;

/// The limit of AWS IoT Core.
pub const FILTERS_PER_SUBSCRIBE: usize = 8;
/// Outside the range of the outbox. There is one SUBSCRIBE or UNSUBSCRIBE at a time.
const PACKET_ID: u16 = u16::MAX - 1;
/// How often refused subscriptions are retried.
const RETRY: Duration = Duration::from_secs(2);
/// How often granted ones are renewed. MQTT has no other way to notice that one was revoked.
const RENEW: Duration = Duration::from_secs(10);

/// Values of the subscription option Retain Handling.
const RETAINED_ALWAYS: u8 = 0;
const RETAINED_IF_NEW: u8 = 1;
pub const RETAINED_NEVER: u8 = 2;

pub struct Reader {
    broker: Arc<Broker>,
    /// Each with whether the broker has granted it.
    filters: Vec<(Box<str>, bool)>,
    /// The positions of the filters whose next subscription asks for retained messages even if the session has it.
    unrefreshed: BTreeSet<usize>,
    obsolete: ObsoleteFilters,
    /// The filters of the unanswered UNSUBSCRIBE.
    unsubscribing: Option<(Instant, Vec<Box<str>>)>,
    /// The broker has answered a SUBSCRIBE for every filter.
    pub has_completed_round: bool,
    pub renewal_interval: Duration,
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
            unrefreshed: BTreeSet::new(),
            obsolete: ObsoleteFilters::default(),
            unsubscribing: None,
            has_completed_round: false,
            qos,
            has_subscribed,
            has_lost_session: false,
            renewal_interval: RENEW,
            error: None,
            round: None,
            due: None,
            health: None,
        }
    }

    /// Takes filters that the remote session has, and unsubscribes from those that the source does not want.
    pub fn prune<'a>(&mut self, subscribed: impl IntoIterator<Item = &'a str>) {
        let is_unwanted = |filter: &&str| self.filters.iter().all(|(wanted, _)| **wanted != **filter);
        self.obsolete.pending.extend(subscribed.into_iter().filter(is_unwanted).map(Box::from));
    }

    /// Takes all subscriptions of the remote session, removes the unwanted ones, and repeats those that are missing.
    pub fn reconcile(&mut self, subscribed: &[String]) {
        // The center may store other filters in another form.
        let comparable: Vec<_> =
            subscribed.iter().map(String::as_str).filter(|filter| self.is_renewable(filter)).collect();
        self.prune(comparable);
        for (filter, is_granted) in &mut self.filters {
            if *is_granted && !filter.starts_with('$') && !subscribed.iter().any(|other| **other == **filter)
            {
                *is_granted = false;
                self.due = None;
            }
        }
    }

    /// Takes the topic of a message that no filter matches. The next round removes the subscription that delivered it.
    pub fn note_stray(&mut self, topic: &str) {
        self.obsolete.note_stray(topic);
        self.due = self.due.min(Some(env::now() + RENEW));
    }

    /// The unwanted filters that the remote session may still have.
    pub fn obsolete_filters(&self) -> &BTreeSet<Box<str>> {
        &self.obsolete.pending
    }

    /// Asks once for the retained messages of every filter, in the next round.
    pub fn refresh_retained(&mut self) {
        self.unrefreshed = (0..self.filters.len()).collect();
    }

    pub fn connected(&mut self, session_present: bool) {
        (self.round, self.due, self.health) = (None, None, None);
        self.unsubscribing = None;
        if !session_present {
            self.obsolete = ObsoleteFilters::default();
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
        if let Some((at, _)) = self.unsubscribing {
            return Some(at);
        }
        self.round.as_ref()?.requested.as_ref().map(|(at, _)| *at)
    }

    /// Before MQTT 5 a renewal would replay the retained messages. Filters such as `$queue/…` have broker-specific
    /// semantics, and a renewal could move their position.
    fn is_renewable(&self, filter: &str) -> bool {
        self.broker.version == Version::V5
            && (!filter.starts_with('$') || topic::parse_share(filter).is_some())
    }

    /// Appends the next SUBSCRIBE or UNSUBSCRIBE, if one is due.
    pub fn write(&mut self, now: Instant, maximum_qos: QoS, out: &mut Vec<u8>) -> Result<(), Error> {
        if self.unsubscribing.is_some() {
            return Ok(());
        }
        if self.round.is_none() && self.due.is_none_or(|due| now >= due) {
            let is_due = |at: &usize| !self.filters[*at].1 || self.is_renewable(&self.filters[*at].0);
            let left = (0..self.filters.len()).filter(is_due).collect();
            self.round = Some(Round { left, requested: None, refusal: None });
        }
        let Some(round) = &mut self.round else { return self.write_unsubscribe(now, out) };
        if round.requested.is_some() {
            return Ok(());
        }
        if round.left.is_empty() {
            let refusal = round.refusal.take();
            self.round = None;
            self.due = Some(now + if refusal.is_some() { RETRY } else { self.renewal_interval });
            self.error = refusal.clone().or(self.error.take());
            self.health = Some(refusal.map_or(Ok(()), Err));
            self.obsolete.add_candidates();
            return self.write_unsubscribe(now, out);
        }
        let chunk: Vec<usize> = round.left.drain(..round.left.len().min(FILTERS_PER_SUBSCRIBE)).collect();
        let request = |at: &usize| {
            let (filter, is_granted) = &self.filters[*at];
            let options = SubOptions {
                qos: self.qos.min(maximum_qos),
                // [MQTT-3.8.3-4]
                no_local: topic::parse_share(filter).is_none(),
                retain_as_published: true,
                retain_handling: if self.unrefreshed.contains(at) {
                    RETAINED_ALWAYS
                } else if *is_granted {
                    RETAINED_NEVER
                } else {
                    RETAINED_IF_NEW
                },
            };
            SubscribeFilter { filter, options }
        };
        let filters: Vec<_> = chunk.iter().map(request).collect();
        encode::subscribe(out, self.broker.version, PACKET_ID, 0, &filters)?;
        round.requested = Some((env::now(), chunk));
        Ok(())
    }

    /// A filter stays until those that overlap it are granted, so that replacing it leaves no gap.
    fn write_unsubscribe(&mut self, now: Instant, out: &mut Vec<u8>) -> Result<(), Error> {
        let is_superseded = |old: &&str| {
            self.filters.iter().all(|(new, is_granted)| *is_granted || !topic::filters_overlap(old, new))
        };
        let pending = self.obsolete.pending.iter().map(|filter| &**filter);
        let chunk: Vec<&str> = pending.filter(is_superseded).take(FILTERS_PER_SUBSCRIBE).collect();
        if !chunk.is_empty() {
            encode::unsubscribe(out, self.broker.version, PACKET_ID, &chunk)?;
            self.unsubscribing = Some((now, chunk.into_iter().map(Box::from).collect()));
        }
        Ok(())
    }

    pub fn unsubscribed(&mut self, ack: &SubAck<'_>) {
        if ack.packet_id != PACKET_ID {
            return;
        }
        let Some((_, chunk)) = self.unsubscribing.take() else { return };
        // Before MQTT 5, an UNSUBACK has no reason codes.
        let mut codes = ack.codes.iter();
        for filter in chunk {
            self.obsolete.pending.remove(&filter);
            if let Some(code) = codes.next().filter(|code| code.is_error()) {
                let place = &self.broker.place;
                self.fail(format!("{place}: the broker refused to unsubscribe from {filter}: {code}; remove the subscription there"));
            }
        }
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
            } else {
                self.unrefreshed.remove(&at);
            }
        }
        self.has_completed_round |= round.left.is_empty();
        let granted = self.filters.iter().filter(|(_, is_granted)| *is_granted);
        self.echoes.subscribed(granted.map(|(filter, _)| &**filter));
    }
}
