//! MQTT in WebSocket, between a socket's bytes and [`Inbound`]. The parts for the opening request and for the
//! frames are pure, and accept any bytes.

mod frame;
mod head;
mod origin;
mod upgrade;

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;

pub use frame::{Control, Event, FrameReader};
pub use origin::{AllowedOrigin, BadOrigin, Origin, OriginPolicy};
pub use upgrade::{Refusal, answer};

use mqtt::{DecodeError, ReasonCode};
use session::{Conn, Flow, Inbound, Limits, Lookahead, pool};

use crate::proxy::Forwarding;
use crate::refused::Refused;
use head::Head;

/// A message may exceed the largest packet by this much, because it may hold several.
const MESSAGE_SLACK_BYTES: u32 = 64 << 10;
const FIN: u8 = 0x80;

/// How a client broke the WebSocket protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The status of our Close frame.
    pub status: u16,
    /// What the client did, fit for a log line.
    pub what: &'static str,
}

impl Violation {
    pub const PROTOCOL: u16 = 1002;
    pub const UNSUPPORTED: u16 = 1003;
    pub const NOT_UTF8: u16 = 1007;
    pub const TOO_BIG: u16 = 1009;

    pub(super) const fn new(status: u16, what: &'static str) -> Self {
        Self { status, what }
    }

    const fn protocol(what: &'static str) -> Self {
        Self::new(Self::PROTOCOL, what)
    }
}

/// The WebSocket side of one connection. Its front end passes on everything that it reads, also while the
/// connection lingers.
#[derive(Debug)]
pub struct WebSocket {
    state: State,
    message_max: u32,
}

#[derive(Debug)]
enum State {
    /// The part of the opening request that has arrived, the pages that may send one, and the proxies that may name
    /// its client.
    Opening(Box<Head>, Arc<OriginPolicy>, Option<Box<Forwarding>>),
    Open(FrameReader),
    /// The client closed or broke the protocol while packets before that could not be processed yet.
    Leaving(Last),
    /// The client must not connect. The reason, until it is taken.
    Refused(Box<Refused>),
    Over,
}

type Last = Result<Option<u16>, Violation>;

impl WebSocket {
    pub fn new(limits: &Limits, origins: Arc<OriginPolicy>) -> Self {
        let message_max = limits.packet_max_bytes.saturating_add(MESSAGE_SLACK_BYTES);
        Self { state: State::Opening(Box::default(), origins, None), message_max }
    }

    /// The same WebSocket, on a listener that may have HTTP proxies.
    pub(crate) fn behind(mut self, proxies: Option<Forwarding>) -> Self {
        if let State::Opening(.., forwarding) = &mut self.state {
            *forwarding = proxies.map(Box::new);
        }
        self
    }

    /// Whether the opening request from `peer` may name another client.
    pub(crate) fn trusts(&self, peer: SocketAddr) -> bool {
        matches!(&self.state, State::Opening(.., Some(forwarding)) if forwarding.trusts(peer))
    }

    /// A WebSocket whose opening request was answered elsewhere.
    pub fn opened(limits: &Limits) -> Self {
        let mut websocket = Self::new(limits, Arc::default());
        websocket.state = State::Open(FrameReader::new(websocket.message_max));
        websocket
    }

    /// Takes the reason for which the client was refused.
    pub(crate) fn take_refused(&mut self) -> Option<Refused> {
        let State::Refused(refused) = &self.state else { return None };
        let refused = Refused::clone(refused);
        self.state = State::Over;
        Some(refused)
    }

    /// Takes bytes from the socket. MQTT goes to `inbound`; what WebSocket itself answers goes to the outbox.
    pub fn feed(
        &mut self,
        conn: &Arc<Conn>,
        inbound: &mut Inbound,
        mut bytes: &mut [u8],
        now_ms: u64,
    ) -> Flow {
        self.open(conn, &mut bytes);
        let State::Open(reader) = &mut self.state else { return inbound.feed(conn, &[], now_ms) };
        let mut flow = Flow::Open;
        let mut pinged = false;
        while let Some(event) = reader.next(&mut bytes) {
            let last = match event {
                Ok(Event::Data(piece)) => {
                    flow = inbound.feed(conn, piece, now_ms);
                    if matches!(flow, Flow::Over | Flow::Broken(_)) {
                        self.linger(conn, bytes);
                        return flow;
                    }
                    continue;
                }
                Ok(Event::Ping(ping)) => {
                    conn.websocket().append_raw(&control_frame(frame::PONG, ping.payload()));
                    pinged = true;
                    continue;
                }
                Ok(Event::Close(status)) => Ok(status),
                Err(violation) => Err(violation),
            };
            self.state = State::Leaving(last);
            return self.attended(conn, inbound, flow, now_ms);
        }
        if pinged && flow == Flow::Open { inbound.answered(conn, now_ms) } else { flow }
    }

    /// Called when `inbound` was attended to or fed what it had kept, with the result `flow`. Closes the
    /// WebSocket once all packets are processed.
    pub fn attended(&mut self, conn: &Arc<Conn>, inbound: &mut Inbound, flow: Flow, now_ms: u64) -> Flow {
        let State::Leaving(last) = &self.state else { return flow };
        let last = *last;
        if matches!(flow, Flow::Held | Flow::Yield) {
            return flow;
        }
        self.state = State::Over;
        conn.websocket().closed(&close_frame(last.unwrap_or_else(|violation| Some(violation.status))));
        if flow != Flow::Open {
            return flow;
        }
        let flow = inbound.feed(conn, &[], now_ms);
        let Err(violation) = last else { return flow };
        let reason = match violation.status {
            Violation::TOO_BIG => ReasonCode::PacketTooLarge,
            _ => ReasonCode::ProtocolError,
        };
        conn.context().counters.protocol_error(reason);
        Flow::Broken(DecodeError::new(reason, violation.what))
    }

    /// As [`Self::feed`], for a client that has hung up and needs no pongs.
    pub fn look_ahead(&mut self, lookahead: &mut Lookahead<'_>, mut bytes: &mut [u8]) {
        let State::Open(reader) = &mut self.state else { return };
        while let Some(event) = reader.next(&mut bytes) {
            let last = match event {
                Ok(Event::Data(piece)) => {
                    lookahead.append(piece);
                    continue;
                }
                Ok(Event::Ping(_)) => continue,
                Ok(Event::Close(status)) => Ok(status),
                Err(violation) => Err(violation),
            };
            self.state = State::Leaving(last);
            return;
        }
    }

    /// Takes bytes that arrive after this side has closed. Only the client's Close frame matters.
    pub fn linger(&mut self, conn: &Arc<Conn>, mut bytes: &mut [u8]) {
        let State::Open(reader) = &mut self.state else { return };
        while let Some(event) = reader.next(&mut bytes) {
            if matches!(event, Ok(Event::Close(_)) | Err(_)) {
                self.state = State::Over;
                conn.websocket().closed(&[]);
                return;
            }
        }
    }

    /// Answers the opening request once it is complete, and removes it from `bytes`.
    fn open(&mut self, conn: &Arc<Conn>, bytes: &mut &mut [u8]) {
        let State::Opening(head, origins, forwarding) = &mut self.state else { return };
        let Some(read) = head.read(bytes).transpose() else { return };
        let request = head.take();
        let mut refused = None;
        let answer = read.and_then(|end| {
            *bytes = &mut std::mem::take(bytes)[end..];
            // The address comes first, so that later refusals are logged with it.
            refused = forwarding.as_ref().and_then(|it| it.resolve(&upgrade::headers(&request)?).err());
            match refused {
                None => answer(&request, origins),
                Some(Refused::ForwardedHeader(_)) => Err(Refusal::FORWARDED),
                Some(_) => Err(Refusal::BANNED),
            }
        });
        match answer {
            Ok(response) => {
                conn.websocket().append_raw(response.as_bytes());
                conn.websocket().upgraded();
                self.state = State::Open(FrameReader::new(self.message_max));
            }
            Err(refusal) => {
                conn.websocket().closed(refusal.response(&request).as_bytes());
                if refusal == Refusal::ORIGIN {
                    refused = Some(Refused::Origin(upgrade::shown_origin(&request)));
                }
                self.state = State::Refused(Box::new(refused.unwrap_or(Refused::Http(refusal))));
            }
        }
        pool::give(request);
    }
}

/// A control frame of a server; `payload`: at most 125 bytes.
fn control_frame(opcode: u8, payload: &[u8]) -> Vec<u8> {
    debug_assert!(payload.len() <= frame::CONTROL_MAX);
    let mut bytes = Vec::with_capacity(2 + payload.len());
    bytes.extend([FIN | opcode, payload.len() as u8]);
    bytes.extend_from_slice(payload);
    bytes
}

fn close_frame(status: Option<u16>) -> Vec<u8> {
    control_frame(frame::CLOSE, status.map(u16::to_be_bytes).as_ref().map_or(&[], |bytes| bytes))
}
