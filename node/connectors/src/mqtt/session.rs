//! The state of one client of a remote broker, across connections. It does no I/O.

use std::sync::Arc;
use std::time::Duration;

use ::mqtt::{Packet, ReasonCode, Version, decode_from_server};
use bytes::BytesMut;
use client::{Error, Kind, Limits, unexpected};
use site_link::{Accept, Annotation, CONTROL_TOPIC, Frame as _, Notice};
use util::env::{self, Instant};

use super::batch::Answer;
use super::broker::{Broker, Identity, Opening};
use super::discovery::Discovery;
use super::echo::Echoes;
use super::inbox::{Arrival, Inbox};
use super::outbox::Outbox;
use super::reader::Reader;
use super::site::SiteEnd;

/// How long the broker keeps a persistent session without a connection, in seconds: a week.
pub const PERSISTENT_EXPIRY_S: u32 = 7 * 86_400;
/// How long it keeps the QoS 2 handshakes of a client that only publishes, in seconds.
const HANDSHAKE_EXPIRY_S: u32 = 600;
/// A connection that lasts this long is not being taken over in a loop.
const STABLE: Duration = Duration::from_secs(30);
/// The shortest time between two reconnects that answer a takeover.
const DEFENSE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a source keeps reporting a suspected takeover after it has reconnected.
const CONFLICT_SHOWN: Duration = Duration::from_secs(10);
/// How often a site renews its subscriptions, without and with a center that announces them.
const METERED_RENEWAL_INTERVAL: Duration = Duration::from_secs(600);
const LINKED_RENEWAL_INTERVAL: Duration = Duration::from_secs(3_600);
/// The slowest link that timeouts allow for, in bytes per second.
const SLOWEST_LINK: u64 = 4_096;

/// How long these bytes may take on the wire.
pub fn transfer_time(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64 / SLOWEST_LINK)
}

struct Online {
    since: Instant,
    limits: Limits,
    /// The broker does not send the client's own messages back to it.
    has_no_local: bool,
}

pub struct Session {
    broker: Arc<Broker>,
    identity: Identity,
    echoes: Arc<Echoes>,
    /// The timeout of the flow that last asked for the connection.
    pub patience: Duration,
    /// A flow may publish at QoS 2.
    pub keeps_handshakes: bool,
    pub outbox: Outbox,
    pub inbox: Inbox,
    pub reader: Option<Reader>,
    pub discovery: Discovery,
    /// The session is a site bridge's, whose uplink may be metered.
    pub is_metered: bool,
    /// Set if connections offer a link.
    pub site: Option<SiteEnd>,
    /// Applies to the next message.
    annotation: Option<Annotation>,
    online: Option<Online>,
    wants_connection: bool,
    /// The broker started a new session while no source was attached.
    is_unseen: bool,
    /// Consecutive short connections that the broker closed for no visible reason.
    drops: u32,
    /// Why another client seems to use the same id.
    conflict: Option<String>,
    is_conflict_reported: bool,
}

impl Session {
    pub fn new(broker: Arc<Broker>, identity: Identity, echoes: Arc<Echoes>) -> Self {
        Self {
            outbox: Outbox::new(broker.version),
            inbox: Inbox::new(broker.version),
            broker,
            identity,
            echoes,
            patience: Duration::ZERO,
            keeps_handshakes: false,
            reader: None,
            discovery: Discovery::default(),
            is_metered: false,
            site: None,
            annotation: None,
            online: None,
            wants_connection: false,
            is_unseen: false,
            drops: 0,
            conflict: None,
            is_conflict_reported: false,
        }
    }

    /// Makes this the session of a site bridge, from its next connection on.
    pub fn serve_site(&mut self, create: impl FnOnce() -> Option<SiteEnd>) {
        if !std::mem::replace(&mut self.is_metered, true) {
            self.site = create();
        }
    }

    /// Asks for one connection attempt, unless there is a connection. Backoff is up to the flows.
    pub fn connect(&mut self, patience: Duration) {
        self.patience = patience;
        self.wants_connection = self.online.is_none();
    }

    /// How to connect, if a flow has asked for it.
    pub fn demand(&self) -> Option<(Opening, Duration)> {
        let Identity { client_id, is_persistent } = &self.identity;
        let keeps_handshakes = self.keeps_handshakes && self.broker.version == Version::V5;
        self.wants_connection.then(|| {
            let (expiry_s, resumes) = match (is_persistent, keeps_handshakes) {
                (true, _) => (PERSISTENT_EXPIRY_S, true),
                (false, true) => (HANDSHAKE_EXPIRY_S, self.outbox.has_handshakes()),
                (false, false) => (0, false),
            };
            let mut properties = Vec::new();
            if let Some(site) = &self.site {
                site.write_offer(&mut properties);
            }
            (
                Opening {
                    properties,
                    client_id: client_id.clone(),
                    expiry_s,
                    resumes,
                    receives: *is_persistent,
                },
                self.patience,
            )
        })
    }

    pub fn connected(&mut self, session_present: bool, limits: Limits, has_no_local: bool) {
        self.online = Some(Online { since: env::now(), limits, has_no_local });
        self.wants_connection = false;
        self.outbox.connected(session_present, self.identity.is_persistent);
        self.inbox.connected(session_present);
        match &mut self.reader {
            Some(reader) => reader.connected(session_present),
            None => self.is_unseen |= !session_present,
        }
    }

    /// The center has accepted the offer of a link, on a connection that was dialed at this time.
    pub fn linked(&mut self, accept: &Accept, dialed_ms: u64) {
        // The center separates two sites of one name, and reports them.
        self.conflict = None;
        self.outbox.uplink = self.site.as_mut().map(|site| site.connected(accept, dialed_ms));
    }

    fn unlink(&mut self, reason: Option<ReasonCode>) {
        self.annotation = None;
        if let Some((site, uplink)) = self.site.as_mut().zip(self.outbox.uplink.take()) {
            if site.is_starting() {
                self.inbox.return_queued();
            }
            site.disconnected(reason, &uplink);
        }
    }

    /// The next messages for the source.
    pub fn take_arrivals(&mut self, max: usize) -> Vec<Arrival> {
        // The answer to a sync may be queued behind more messages than the inbox holds.
        let must_wait =
            |site: &SiteEnd| site.is_on_probation() || (site.is_starting() && !self.inbox.is_full());
        if self.site.as_ref().is_some_and(must_wait) { Vec::new() } else { self.inbox.take(max) }
    }

    /// The connection attempt failed.
    pub fn unreachable(&mut self, why: String) {
        (self.wants_connection, self.drops, self.conflict) = (false, 0, None);
        self.outbox.abort(&why);
        self.discovery.unreachable(&why);
        if let Some(reader) = &mut self.reader {
            reader.fail(why);
        }
    }

    /// The connection ended with an error.
    pub fn lost(&mut self, error: &Error) {
        let client_id = &self.identity.client_id;
        let mut why = self.broker.describe(error, client_id);
        let age = self.online.take().map_or(Duration::MAX, |online| online.since.elapsed());
        let is_short = age < STABLE;
        // A source reconnects by itself. An idle outbound link must too, or it would not defend its session against a clone.
        self.wants_connection |= error.reason == Some(ReasonCode::SessionTakenOver)
            && age >= DEFENSE_INTERVAL
            && !self.identity.is_persistent
            && self.outbox.uplink.is_some()
            && self.site.as_ref().is_some_and(|site| !site.is_starting());
        // Not every broker gives a reason for a takeover, and before MQTT 5 none can.
        let is_unexplained = error.reason.is_none() && error.kind == Kind::Unreachable;
        if is_unexplained && self.outbox.is_in_flight() {
            why +=
                &format!("; the broker may refuse a message, or another client may use the id {client_id}");
        } else if is_unexplained && !self.discovery.is_pending() {
            self.drops = if is_short { self.drops + 1 } else { 0 };
            if self.drops > 1 {
                why += &format!(
                    "; this keeps happening, so another client may use the id {client_id}: set the option client_id"
                );
            }
        } else {
            self.drops = 0;
        }
        let is_conflict = self.drops > 1 || error.reason == Some(ReasonCode::SessionTakenOver);
        self.conflict = is_conflict.then(|| why.clone());
        self.is_conflict_reported = self.outbox.has_batches();
        self.outbox.lost(error, &why);
        self.unlink(error.reason);
        if error.kind == Kind::TimedOut {
            // Another attempt at the same address would probably take as long.
            let addresses = &self.broker.addresses;
            addresses.prefer(addresses.candidate(1).0);
        }
        self.discovery.lost();
        self.inbox.disconnected();
        if let Some(reader) = &mut self.reader {
            reader.fail(why);
        }
    }

    /// The client has disconnected because of [`Self::needs_redelivery`].
    pub fn reconnect(&mut self) {
        (self.online, self.wants_connection) = (None, true);
        self.unlink(None);
        self.discovery.lost();
        self.inbox.disconnected();
    }

    /// A takeover that no action has reported yet. Reconnecting silently would hide it.
    pub fn take_conflict(&mut self) -> Option<String> {
        let is_new = !std::mem::replace(&mut self.is_conflict_reported, true);
        self.conflict.clone().filter(|_| is_new)
    }

    /// Starts reading for a source.
    ///
    /// # Errors
    /// Another source reads from this session.
    pub fn attach(&mut self, create: impl FnOnce(&Arc<Echoes>) -> Reader) -> Result<(), String> {
        if self.reader.is_some() {
            return Err(format!(
                "{}: another flow already reads with the client id {}: set the option client_id, or name all topic \
                 filters in one flow",
                self.broker.place, self.identity.client_id
            ));
        }
        let reader = self.reader.insert(create(&self.echoes));
        if std::mem::take(&mut self.is_unseen) {
            reader.connected(false);
        }
        Ok(())
    }

    pub fn detach(&mut self) {
        self.reader = None;
        self.inbox.abandon();
    }

    /// What a source without messages reports; `None`: it is not subscribed yet.
    pub fn health(&self) -> Option<Result<(), String>> {
        let online = self.online.as_ref()?;
        let subscribed = self.reader.as_ref()?.health()?;
        let conflict = self.conflict.clone().filter(|_| env::now() < online.since + CONFLICT_SHOWN);
        Some(conflict.map_or(subscribed, Err))
    }

    /// A full inbox applies backpressure, unless an action waits for packets that are queued behind the messages.
    pub fn is_reading(&self) -> bool {
        !self.inbox.is_full() || self.outbox.has_batches() || self.discovery.is_pending()
    }

    fn wants_redelivery(&self) -> bool {
        self.reader.is_some() && self.inbox.wants_redelivery()
    }

    pub fn needs_redelivery(&self) -> bool {
        self.wants_redelivery() && !self.outbox.is_in_flight()
    }

    /// When the broker should have received the oldest request that it has not answered.
    pub fn expected_by(&self) -> Option<Instant> {
        let subscribe = self.reader.as_ref().and_then(Reader::requested_at);
        let subscribe = subscribe.map(|at| at + self.outbox.transfer_time());
        let sync = self.site.as_ref().and_then(SiteEnd::requested_at);
        [self.outbox.expected_by(), subscribe, sync].into_iter().flatten().min()
    }

    /// Appends the packets that are due. Returns when more will be.
    ///
    /// # Errors
    /// A topic filter is too long.
    pub fn write(&mut self, now: Instant, out: &mut Vec<u8>) -> Result<Option<Instant>, Error> {
        let is_draining = self.wants_redelivery();
        let Some(online) = &self.online else { return Ok(None) };
        let version = self.broker.version;
        if let Some((site, uplink)) = self.site.as_mut().zip(self.outbox.uplink.as_ref()) {
            site.poll(now, uplink);
            if site.is_on_probation() {
                return Ok(None);
            }
            if !self.outbox.is_in_flight() {
                site.write(now, out);
            }
        }
        self.inbox.write(out);
        self.discovery.write(version, now, out)?;
        if let Some(reader) = &mut self.reader {
            reader.renewal_interval = match self.outbox.uplink {
                Some(_) => LINKED_RENEWAL_INTERVAL,
                None if self.is_metered => METERED_RENEWAL_INTERVAL,
                None => reader.renewal_interval,
            };
            reader.echoes.expire(now, self.inbox.is_idle(now));
            if !self.inbox.has_gap() {
                reader.write(now, online.limits.maximum_qos, out)?;
            }
        }
        self.outbox.write_releases(now, out);
        if is_draining || self.site.as_ref().is_some_and(|site| !site.may_publish()) {
            return Ok(None);
        }
        let own = self.reader.as_ref().filter(|_| online.has_no_local).map(|reader| &reader.echoes);
        let sent = |topic: &str, payload: &[u8]| self.echoes.sent(version, own, topic, payload);
        Ok(self.outbox.write(now, &online.limits, out, sent))
    }

    /// Handles a packet, and returns whether it is a message.
    ///
    /// # Errors
    /// The broker disconnects, or violates the protocol.
    pub fn receive(&mut self, packet: BytesMut) -> Result<bool, Error> {
        match decode_from_server(&packet, self.broker.version)? {
            Packet::Publish(publish) if self.outbox.uplink.is_some() && publish.topic == CONTROL_TOPIC => {
                // A later release may have other notices.
                if let Ok(notice) = Notice::from_bytes(publish.payload) {
                    self.notified(notice);
                }
            }
            Packet::Publish(publish) => {
                let annotation =
                    self.annotation.take().filter(|annotation| annotation.packet_id == publish.packet_id);
                let annotation = annotation.unwrap_or_default();
                let expires = match &self.outbox.uplink {
                    Some(uplink) if annotation.deadline_ms > 0 => {
                        uplink.local_deadline(annotation.deadline_ms)
                    }
                    _ => publish.expiry_s.map(|seconds| env::now() + Duration::from_secs(seconds.into())),
                };
                self.discovery.message(&publish);
                if self.identity.is_persistent && self.inbox.admit(&publish) {
                    let is_echo = |reader: &Reader| reader.echoes.take(publish.topic, publish.payload);
                    let is_echo = self.reader.as_ref().is_some_and(is_echo);
                    self.inbox.push(packet, is_echo, expires, annotation);
                }
                return Ok(true);
            }
            Packet::PubRel(ack) => self.inbox.released(ack.packet_id),
            Packet::PubRec(ack) if !ack.reason.is_error() => self.outbox.received(ack.packet_id),
            Packet::PubAck(ack) | Packet::PubRec(ack) => self.outbox.acknowledged(ack.packet_id, ack.reason),
            Packet::PubComp(ack) => self.outbox.completed(ack.packet_id),
            Packet::SubAck(ack) => {
                self.discovery.subscribed(&ack);
                if let Some(reader) = &mut self.reader {
                    reader.subscribed(&ack);
                }
            }
            Packet::UnsubAck(ack) => {
                if let Some(reader) = &mut self.reader {
                    reader.unsubscribed(&ack);
                }
            }
            Packet::PingResp => {}
            other => return Err(unexpected(&other)),
        }
        Ok(false)
    }

    fn notified(&mut self, notice: Notice) {
        let Some((site, uplink)) = self.site.as_mut().zip(self.outbox.uplink.as_mut()) else { return };
        match notice {
            Notice::Synced { clock_ms } => {
                site.synced(clock_ms, uplink);
                self.inbox.redate(uplink);
            }
            Notice::Subscriptions(filters) => {
                self.reader.iter_mut().for_each(|reader| reader.reconcile(&filters))
            }
            Notice::Held { packet_id, scopes, cause, reason } => {
                _ = uplink.holds.insert(packet_id, Answer::Held { scopes, cause, reason })
            }
            Notice::Delivery(annotation) => self.annotation = Some(annotation),
            Notice::Received(received) => uplink.received = received,
        }
    }
}
