//! What operators and flows see of this node's clients: the audit log, recent events, drops, traces and spans, and the tap.

pub mod audit;
pub mod deliveries;
pub mod drops;
pub mod events;
mod publish_timer;
pub mod telemetry;
pub mod trace;

use std::fmt::Display;
use std::sync::{Arc, OnceLock};

use mqtt::SubOptions;
use serde_json::{Value, json};
use session::tap::{Tap, event};
use session::{Conn, DeliveryInterest, Rejection};

use self::audit::Refusals;
use self::deliveries::DeliveryReporter;
use self::events::{EventKind, EventLog, Origin};
use self::publish_timer::PublishTimer;
use crate::tenants::Departed;

/// Everything that records what clients do. Only the tap can affect a client.
#[derive(Default)]
pub struct Observers {
    pub events: Arc<EventLog>,
    pub(crate) refusals: Refusals,
    pub(crate) publish_timer: PublishTimer,
    pub(crate) delivery_interest: Arc<DeliveryInterest>,
    tap: OnceLock<Arc<dyn Tap>>,
}

impl Observers {
    pub(crate) fn new(events: Arc<EventLog>) -> Arc<Self> {
        Arc::new(Self { events, ..Self::default() })
    }

    pub(crate) fn forget(&self, departed: &Departed) {
        // No `..`: see the tenant registry. The audit log is the operator's.
        let Self { events, refusals: _, publish_timer: _, delivery_interest: _, tap: _ } = self;
        events.forget(departed);
    }

    /// How long clients of this node wait for the acknowledgement of a publish: a sample.
    pub fn publish_times(&self) -> &util::durations::Durations {
        self.publish_timer.took()
    }

    /// Times the next few publishes, so that the next reading of [`Self::publish_times`] has samples at any rate.
    pub fn request_publish_samples(&self) {
        self.publish_timer.request_samples();
    }

    /// Writes to the audit log that a connected client was refused something.
    pub(crate) fn audit_refusal(&self, conn: &Conn, event: &'static str, topic: &str, reason: &dyn Display) {
        self.audit(
            EventKind::Refusal,
            conn,
            Rejection { action: event, client: conn.client(), topic: Some(topic), reason },
        );
    }

    /// As [`Self::record`], and writes to the audit log.
    pub(crate) fn audit(&self, kind: EventKind, conn: &Conn, rejection: Rejection<'_>) {
        let is_news = self.record(kind, conn, rejection);
        self.refusals.write(
            is_news,
            &|| conn.peer(),
            conn.principal().map(|principal| &*principal.name),
            rejection,
        );
    }

    /// See [`EventLog::reject`].
    pub(crate) fn record(&self, kind: EventKind, conn: &Conn, rejection: Rejection<'_>) -> bool {
        let user = conn.principal().map(|principal| &*principal.name);
        let origin =
            Origin { user, is_admitted: user.is_some() || conn.is_accepted(), address: &|| conn.peer() };
        self.events.reject(kind, origin, rejection)
    }

    /// Sets the tap, once. Flows start after the broker, since they publish through it.
    pub fn set_tap(&self, tap: Arc<dyn Tap>) {
        tap.control_deliveries(self.delivery_interest.clone());
        let _ = self.tap.set(tap);
    }

    /// The tap, if it wants messages on this topic, or events of this name.
    pub(crate) fn tap_for(&self, topic: &str) -> Option<&dyn Tap> {
        self.tap.get().map(|tap| &**tap).filter(|tap| tap.wants(topic))
    }

    /// `None`: delivery events of this name are not wanted.
    pub(crate) fn delivery_reporter(&self, name: &'static str) -> Option<DeliveryReporter<'_>> {
        self.tap_for(name).map(|tap| DeliveryReporter { tap, name })
    }

    /// See [`Tap::refuses`].
    #[inline]
    pub(crate) fn tap_refuses(&self, topic: &str, from: Option<&Conn>) -> bool {
        self.tap.get().is_some_and(|tap| tap.refuses(topic, from))
    }

    pub(crate) fn taps_presence(&self) -> bool {
        self.tap.get().is_some_and(|tap| tap.wants_presence())
    }

    /// Reports an event, if it is wanted.
    pub(crate) fn tap_event(&self, name: &'static str, conn: &Conn, fields: impl FnOnce() -> Value) {
        if let Some(tap) = self.tap_for(name) {
            tap.event(name, conn, fields());
        }
    }

    pub(crate) fn tap_subscribed(&self, conn: &Conn, filter: &str, options: SubOptions) {
        self.tap_event(event::SUBSCRIBED, conn, || json!({ "topic": filter, "qos": options.qos as u8 }));
    }

    pub(crate) fn tap_unsubscribed(&self, conn: &Conn, filter: &str) {
        self.tap_event(event::UNSUBSCRIBED, conn, || json!({ "topic": filter }));
    }
}
