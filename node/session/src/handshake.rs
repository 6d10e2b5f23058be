//! From CONNECT to CONNACK, as other threads see it: the answers of the broker and of the authentication.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use auth::{Exchange, Failure, Outcome, Principal};
use mqtt::{Auth, ConnAck, Connect, MAX_REMAINING_LEN, ReasonCode, UserProperties, Version, encode};
use site_link::Frame as _;

use super::closing::Stage;
use super::deliver::Sending;
use super::{Cause, Conn, Event, Grant, Metric, Reason};
use crate::overhead::Counted;

/// One step of an enhanced authentication [MQTT-4.12].
pub enum AuthStep<'a> {
    /// The client starts an authentication, in CONNECT or later.
    Begin { method: &'a str, data: &'a [u8] },
    /// The client answers the last challenge.
    Continue { exchange: Box<dyn Exchange>, data: &'a [u8] },
}

/// The result of a CONNECT that names no Authentication Method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogIn {
    /// The client did not authenticate, and need not.
    Anonymous,
    Refused(Failure),
    /// [`Handshake::authenticated`] will answer, once.
    Later,
}

/// What a successful CONNACK repeats of an exchange [MQTT-4.12.0-5].
#[derive(Debug)]
pub(super) struct Proof {
    pub method: Box<str>,
    pub data: Option<Box<[u8]>>,
}

/// More than the event log keeps of a client ID.
const REPORTED_ID_BYTES: usize = 300;

/// What CONNACK has to repeat or change of CONNECT; gone once CONNECT is answered.
#[derive(Debug, Default)]
pub(super) struct PendingConnack {
    /// The beginning of the client ID, to report a refusal under.
    pub client: Box<str>,
    pub is_refusal_reported: bool,
    /// Session Expiry Interval as the client asked for it, seconds.
    expiry_asked_s: u32,
    /// Set when it differs from what the client asked for.
    server_keep_alive_s: Option<u16>,
    /// Set for a client that used enhanced authentication.
    proof: Option<Proof>,
}

/// Answers CONNECT and the steps of an authentication, including a later re-authentication.
#[derive(Clone, Copy, Debug)]
pub struct Handshake<'a> {
    pub(crate) conn: &'a Arc<Conn>,
}

impl Handshake<'_> {
    /// Records what CONNECT asked for, so that any thread can answer it.
    pub(super) fn record_connect(self, connect: &Connect<'_>, server_keep_alive_s: Option<u16>) {
        let limits = self.conn.limits();
        self.conn.set_protocol(connect.version, connect.bridge, connect.clean_start);
        if !connect.request_problem_information {
            self.conn.decline_reasons();
        }
        self.conn.keep_alive_s.store(server_keep_alive_s.unwrap_or(connect.keep_alive_s), Ordering::Relaxed);
        let mut out = self.conn.out.lock();
        out.receive_maximum = connect.receive_maximum.min(limits.inflight_max).max(1);
        out.alias_maximum = connect.topic_alias_maximum.min(limits.outbound_alias_max);
        let connack = PendingConnack {
            client: connect.client_id[..connect.client_id.floor_char_boundary(REPORTED_ID_BYTES)].into(),
            is_refusal_reported: false,
            expiry_asked_s: connect.session_expiry_s,
            server_keep_alive_s,
            proof: None,
        };
        let cold = out.cold();
        cold.maximum_packet = connect.maximum_packet_size;
        cold.connack = Some(Box::new(connack));
    }

    /// Records the version of a CONNECT that could not be decoded, so that it can be answered in that
    /// version.
    pub(super) fn record_version(self, version: Version) {
        self.conn.set_protocol(version, false, false);
        self.conn.out.lock().cold().connack = Some(Box::default());
    }

    /// Answers CONNECT with success. Returns false if the connection was over before: then the caller has to
    /// release the client id. [`Service::ended`](super::Service::ended) has been or will be called.
    pub fn accept(self, grant: Grant) -> bool {
        let limits = self.conn.limits();
        let version = self.conn.version();
        let Grant { session_present, incarnation, .. } = grant;
        let since_s = (self.conn.context().service.monotonic_ms() / 1_000) as u32;
        let accepted = self.conn.with_out(|out| {
            if out.is_closing() {
                return false;
            }
            let Some(connack) = out.cold.as_mut().and_then(|cold| cold.connack.take()) else {
                return false;
            };
            let mut stated = Vec::new();
            // Both strings are short, so this cannot fail.
            let _ = encode::user_property(&mut stated, "durability", self.conn.durability().name());
            if let Some(link) = &out.cold().link {
                link.accept.write_handshake(&mut stated);
            }
            let ack = ConnAck {
                session_present,
                session_expiry_s: (grant.expiry_s != connack.expiry_asked_s).then_some(grant.expiry_s),
                receive_maximum: self.conn.context().pressure.window(limits.receive_maximum),
                // Larger packets are accepted all the same, but clients treat a larger value as an error.
                maximum_packet_size: Some(limits.packet_max_bytes.min(MAX_REMAINING_LEN as u32)),
                assigned_client_id: grant
                    .assigned
                    .then(|| self.conn.namespace().local_name(&grant.client_id)),
                topic_alias_maximum: limits.topic_alias_max,
                server_keep_alive_s: connack.server_keep_alive_s,
                auth_method: connack.proof.as_ref().map(|proof| &*proof.method),
                auth_data: connack.proof.as_ref().and_then(|proof| proof.data.as_deref()),
                user_properties: UserProperties::from_wire(&stated).unwrap_or(UserProperties::NONE),
                ..ConnAck::new(ReasonCode::Success)
            };
            let maximum = out.maximum_packet();
            if !encode::connack(out.buffer(), version, &ack, maximum) {
                // Even CONNACK exceeds the client's Maximum Packet Size.
                out.stage = Stage::Closing(None);
                return false;
            }
            out.packets += 1;
            if grant.persistent {
                out.cold().sending = Some(Box::new(Sending::queued_from(grant.queue_head)));
            }
            // Before the client can see it, and leave.
            self.conn.context().counters.increment(Metric::Connections);
            self.conn.set_granted(grant, since_s);
            out.shrink();
            true
        });
        if accepted {
            self.conn.trace(|| {
                let session = if session_present { "session present" } else { "new session" };
                let detail = format!("{session}, incarnation {incarnation}");
                Event { reason: Some(ReasonCode::Success), ..Event::sent("CONNACK").saying(detail) }
            });
            self.conn.context().counters.increment(Metric::ConnectAccepted);
        } else {
            self.conn.writer().finish_if_written();
        }
        self.conn.wake();
        accepted
    }

    /// Answers CONNECT with a refusal [MQTT-3.1.4-2]. Does nothing if CONNECT was answered before.
    pub fn refuse<'a>(self, reason: impl Into<Reason<'a>>) {
        self.conn.end(None, Cause::Server, &reason.into(), true);
    }

    /// Lets what the client is sent wait in the outbox, until [`Self::release_output`] or the end of the connection.
    /// Called before [`Self::accept`], this holds CONNACK back and keeps it the first packet.
    pub fn hold_output(self) {
        self.conn.out.lock().cold().held = true;
    }

    /// Writes what [`Self::hold_output`] held back.
    pub fn release_output(self) {
        self.conn.with_out(|out| {
            if let Some(cold) = &mut out.cold {
                cold.held = false;
            }
        });
    }

    /// Answers a step of an authentication; see [`Service::authenticate`](super::Service::authenticate).
    pub fn authenticated(self, outcome: Outcome) {
        let unused = {
            let mut out = self.conn.out.lock();
            if out.is_closing() {
                Some(Box::new(outcome))
            } else {
                out.cold().outcome.replace(Box::new(outcome))
            }
        };
        // Dropped after the lock is released: an authentication mechanism may do work in its `drop`.
        drop(unused);
        self.conn.wake();
    }

    pub(super) fn take_outcome(self) -> Option<Box<Outcome>> {
        self.conn.out.lock().cold.as_mut().and_then(|cold| cold.outcome.take())
    }

    /// Records who the client is. CONNACK will repeat `proof`, if there is one.
    pub(super) fn set_identity(self, principal: Option<Principal>, proof: Option<Proof>) {
        if let Some(principal) = principal {
            let _ = self.conn.principal.set(Box::new((principal, Counted::default())));
        }
        if let Some(connack) = &mut self.conn.out.lock().cold().connack {
            connack.proof = proof;
        }
    }

    /// Returns false if the packet exceeds the client's Maximum Packet Size and was not sent [MQTT-3.1.2-24].
    pub(super) fn send_auth(self, auth: &Auth<'_>) -> bool {
        self.conn.with_out(|out| {
            let maximum = out.maximum_packet();
            if out.is_closing() {
                return true;
            }
            let fits = encode::auth(out.buffer(), auth, maximum);
            out.packets += u16::from(fits);
            fits
        })
    }
}
