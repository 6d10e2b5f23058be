//! How a connection ends. `DESIGN.md` has the states, and what the client and the broker are told.

use std::sync::Arc;

use mqtt::{ConnAck, Disconnect, Publication, PublishOut, QoS, ReasonCode, Version, encode};

use super::outbound::Outbound;
use super::{Cause, Conn, Event, Metric, Rejection};

/// How far a connection is from its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Open,
    /// The client sent DISCONNECT. Its stream stays open until the broker has recorded that.
    Leaving,
    /// Nothing more may be appended. The stream ends when the outbox is written. `None`: the client closed the
    /// connection, or was lost.
    Closing(Option<Cause>),
}

impl Stage {
    /// The client sent DISCONNECT. False: the connection was closed before.
    pub fn leave(&mut self) -> bool {
        let was_open = *self == Self::Open;
        if was_open {
            *self = Self::Leaving;
        }
        was_open
    }

    pub fn is_closed_by_node(self) -> bool {
        matches!(self, Self::Closing(Some(_)))
    }

    /// The front end is done with the connection. Returns why this side closed it, if it did.
    pub fn stop(&mut self) -> Option<Cause> {
        match *self {
            Self::Open => *self = Self::Closing(None),
            Self::Leaving => {}
            Self::Closing(cause) => return cause,
        }
        None
    }
}

/// What a client is told when its connection ends. Only 5.0 clients are told all of it.
#[derive(Clone, Copy, Debug)]
pub struct Reason<'a> {
    pub code: ReasonCode,
    pub text: Option<&'a str>,
    /// Where the client should go instead [MQTT 5.0, 4.11].
    pub server_reference: Option<&'a str>,
}

impl<'a> Reason<'a> {
    pub fn new(code: ReasonCode, text: &'a str) -> Self {
        Self { text: Some(text), ..code.into() }
    }

    /// Whether the client has broken a rule or a limit, as opposed to the routine ends of a connection.
    fn is_fault(&self) -> bool {
        use ReasonCode as Code;
        self.code.is_error()
            && !matches!(
                self.code,
                Code::ServerShuttingDown
                    | Code::ServerUnavailable
                    | Code::SessionTakenOver
                    | Code::KeepAliveTimeout
                    | Code::AdministrativeAction
                    | Code::UseAnotherServer
                    | Code::ServerMoved
            )
    }

    /// The code for CONNACK, which does not allow every code of DISCONNECT.
    fn connack_code(&self) -> ReasonCode {
        match self.code {
            ReasonCode::ServerShuttingDown | ReasonCode::SessionTakenOver => ReasonCode::ServerUnavailable,
            ReasonCode::KeepAliveTimeout
            | ReasonCode::MaximumConnectTime
            | ReasonCode::AdministrativeAction => ReasonCode::NotAuthorized,
            code => code,
        }
    }
}

impl From<ReasonCode> for Reason<'_> {
    fn from(code: ReasonCode) -> Self {
        Self { code, text: None, server_reference: None }
    }
}

impl Conn {
    /// Closes the connection; later calls do nothing. The client gets a moment to read what was sent before.
    pub fn close<'a>(self: &Arc<Self>, cause: Cause, reason: impl Into<Reason<'a>>) {
        self.end(None, cause, &reason.into(), false);
    }

    /// Closes the connection because another one has replaced it. Before that, the client is sent `notice` at QoS 0,
    /// whatever it subscribes to, however much waits, and in any version.
    pub fn replace(self: &Arc<Self>, notice: Option<&Publication<'_>>) {
        self.end(notice, Cause::TakenOver, &ReasonCode::SessionTakenOver.into(), false);
    }

    /// A client that waits for CONNACK gets one; an accepted 5.0 client gets DISCONNECT. Others see the end
    /// of the stream, after a Close frame in a WebSocket [MQTT-3.14.0-1].
    pub(super) fn end(
        self: &Arc<Self>,
        notice: Option<&Publication<'_>>,
        cause: Cause,
        reason: &Reason<'_>,
        only_connack: bool,
    ) {
        let &Reason { text, server_reference, .. } = reason;
        let text = text.map(|text| self.namespace().local_text(text));
        let text = text.as_deref();
        let version = self.version();
        let mut connect = None;
        let ended = self.with_out(|out| {
            let awaits_connack = out.awaits_connack();
            if out.stage != Stage::Open || (only_connack && !awaits_connack) {
                return None;
            }
            out.reclaim();
            let maximum = out.maximum_packet();
            if let Some(notice) = notice.filter(|_| self.is_accepted()) {
                self.append_notice(out, notice);
            }
            let (packet, code, fits) = if awaits_connack {
                let code = reason.connack_code();
                // CONNECT is answered now.
                connect = out.cold().connack.take();
                let ack = ConnAck { reason_string: text, server_reference, ..ConnAck::new(code) };
                (Some("CONNACK"), code, encode::connack(out.buffer(), version, &ack, maximum))
            } else if self.is_accepted() && version == Version::V5 {
                let disconnect = Disconnect {
                    reason: reason.code,
                    reason_string: text,
                    server_reference,
                    ..Disconnect::default()
                };
                (Some("DISCONNECT"), reason.code, encode::disconnect(out.buffer(), &disconnect, maximum))
            } else {
                (None, reason.code, false)
            };
            out.packets += u16::from(fits);
            out.close_frame(code);
            out.cold().closed_for = Some(reason.code);
            out.stage = Stage::Closing(Some(cause));
            Some((awaits_connack, packet, code))
        });
        let Some((awaited_connack, packet, code)) = ended else { return };
        if awaited_connack {
            self.context().counters.connect_refused(code);
        }
        let why = text.unwrap_or(reason.code.name());
        if let Some(client) =
            connect.filter(|connect| !connect.is_refusal_reported).map(|connect| connect.client)
        {
            let global = self.tenant().or(self.listener_tenant()).map(|tenant| tenant.qualify(&client));
            let client = global.as_deref().unwrap_or(&client);
            self.context()
                .service
                .rejected(self, Rejection { action: "connect", client, topic: None, reason: &why });
        } else if !awaited_connack && reason.is_fault() {
            self.report_rejection("connection", None, &why);
        }
        self.trace(|| {
            let event = packet.map_or_else(|| Event::here("closing"), Event::sent);
            let taken_over =
                (cause == Cause::TakenOver).then_some("session taken over by another connection");
            Event { reason: Some(code), ..event.saying(text.or(taken_over).unwrap_or_default()) }
        });
        self.writer().finish_if_written();
    }

    /// Not through the window or behind a SUBACK that may never come: it is the last message.
    fn append_notice(&self, out: &mut Outbound, notice: &Publication<'_>) {
        let publish =
            PublishOut { qos: QoS::AtMostOnce, retain: false, ..PublishOut::new(self.version(), notice) };
        let fits = encode::publish_len(&publish) <= out.maximum_packet() as usize
            && encode::publish(out.buffer(), &publish).is_ok();
        if fits {
            out.packets = out.packets.saturating_add(1);
            self.context().counters.add_publishes_sent(QoS::AtMostOnce, 1);
            self.traffic.add_message_sent();
            let topic = Some(notice.topic);
            self.trace(|| Event { topic, payload: Some(notice.payload), ..Event::sent("PUBLISH") });
        } else {
            self.report_dropped(notice, QoS::AtMostOnce, Metric::DroppedTooLarge);
        }
    }

    /// The broker has recorded the client's DISCONNECT ([`Ended::Disconnect`](super::Ended::Disconnect)): its
    /// stream may be ended now.
    pub fn disconnect_recorded(self: &Arc<Self>) {
        let closes = self.with_out(|out| {
            let closes = out.stage == Stage::Leaving;
            if closes {
                out.close_frame(ReasonCode::Success);
                out.stage = Stage::Closing(None);
            }
            closes
        });
        if closes {
            self.writer().finish_if_written();
        }
    }

    /// The broker has reported that it refuses CONNECT, so sending the refusal must not report it again.
    pub fn mark_refusal_reported(&self) {
        if let Some(connack) = self.out.lock().cold.as_mut().and_then(|cold| cold.connack.as_mut()) {
            connack.is_refusal_reported = true;
        }
    }

    /// Why this node has closed the connection, if it has.
    pub fn closed_for(&self) -> Option<ReasonCode> {
        self.out.lock().cold.as_ref()?.closed_for
    }
}
