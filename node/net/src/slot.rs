//! A connection as its event loop holds it.

use std::io;
use std::sync::Arc;

use session::{Conn, Flow, Inbound, LookaheadCause, Transport as _};

use super::proxy::Proxied;
use super::refused::Refused;
use super::tcp::TcpTransport;
use super::tls::{Step, Stepped, TlsTransport};
use super::websocket::WebSocket;

/// Reads of one connection in one turn.
const READS_PER_TURN: usize = 4;
/// Bytes of a TLS handshake that one step takes.
const STEP_BYTES: usize = 8 << 10;
/// Bytes of one read while memory or time is short. What was read has to be kept, whether or not there is room for it.
const SHORT_READ_BYTES: usize = 4 << 10;

/// Read buffers, shared by all connections of a loop.
pub(super) struct Buffers {
    /// For the bytes of the socket.
    pub raw: Box<[u8]>,
    /// For the decrypted bytes.
    pub plain: Vec<u8>,
    /// The node's buffers are nearly exhausted.
    pub is_memory_short: bool,
}

/// The layers between the socket and MQTT, the lowest first.
pub(super) struct Layers {
    /// Until the PROXY header is complete.
    pub proxied: Option<Proxied>,
    pub tls: Option<Arc<TlsTransport>>,
    pub websocket: Option<WebSocket>,
    handshake: Handshake,
}

/// The state of a connection's TLS handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Handshake {
    /// There is none, or it is complete.
    Over,
    /// The bytes that are read next belong to it.
    Next,
    /// A worker takes a step. Nothing is read meanwhile.
    Away,
}

impl Layers {
    /// The layers of a connection that has any.
    pub fn of(
        proxied: Option<Proxied>,
        tls: Option<Arc<TlsTransport>>,
        websocket: Option<WebSocket>,
    ) -> Option<Box<Self>> {
        let handshake = if tls.is_some() { Handshake::Next } else { Handshake::Over };
        let layers = Self { proxied, tls, websocket, handshake };
        (!layers.is_bare()).then(|| Box::new(layers))
    }

    /// Whether there are no layers.
    fn is_bare(&self) -> bool {
        self.proxied.is_none() && self.tls.is_none() && self.websocket.is_none()
    }
}

/// What happens to the bytes that a client sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    On,
    /// Not read until [`Inbound::attend`] says so. There may be something to read.
    Held,
    /// The connection is over. Bytes are discarded until the client closes too.
    Discarding,
}

/// The state of a connection's handshake, from accept to CONNACK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    AwaitsClient,
    /// Blocked on this node: a TLS step, authentication, or the commit of its claim.
    Pending,
    Over,
}

pub(super) struct Slot {
    pub conn: Arc<Conn>,
    pub transport: Arc<TcpTransport>,
    pub inbound: Inbound,
    /// `None` for MQTT over plain TCP.
    pub layers: Option<Box<Layers>>,
    /// When the next check is due. Entries of the wheel with other times are ignored.
    pub check_ms: u64,
    /// Distinguishes it from earlier users of the same place.
    pub generation: u32,
    /// The client has closed its side. Only an empty read ends the reading then.
    pub hung_up: bool,
    pub reading: Reading,
    /// The last read has emptied the socket, and no event has come since.
    pub is_drained: bool,
    pub setup: Setup,
}

/// The result of reading.
pub(super) enum Progress {
    /// Nothing more to read for now.
    Drained,
    /// There may be more.
    More,
    Flow(Flow),
    /// The next step of the TLS handshake.
    Step(Step),
    /// There was a TLS error, or the client does not use TLS.
    BrokenTls(rustls::Error),
    Refused(Refused),
    /// The client has closed its side; it may still read.
    Ended,
    /// The socket has failed.
    Gone,
}

impl Slot {
    /// Whether the connection is over and waits for the client to close its side.
    pub fn lingers(&self) -> bool {
        self.reading == Reading::Discarding
    }

    /// Whether the client closed its side while it waited for CONNACK, with nothing sent after CONNECT. It
    /// may have gone to another node, and its claim must not take the session from there.
    pub fn closed_before_connack(&self) -> bool {
        self.reading == Reading::Held
            && self.inbound.is_handshake()
            && !self.inbound.keeps_bytes()
            && self.transport.is_at_end()
    }

    /// Reads what has arrived, within the limits of one turn.
    pub fn read(&mut self, buffers: &mut Buffers, now_ms: u64) -> Progress {
        let most = match self.handshake() {
            Handshake::Over if self.inbound.is_hurried() => SHORT_READ_BYTES,
            Handshake::Over if buffers.is_memory_short => {
                self.inbound.reserved_bytes().clamp(SHORT_READ_BYTES, buffers.raw.len())
            }
            Handshake::Over => buffers.raw.len(),
            Handshake::Next => STEP_BYTES,
            Handshake::Away => return Progress::Drained,
        };
        self.inbound.begin_turn();
        if !self.lingers() && self.inbound.keeps_bytes() {
            // Process what the last turn did not get to.
            let flow = self.inbound.feed(&self.conn, &[], now_ms);
            let flow = self.attended(flow, now_ms);
            if flow != Flow::Open {
                return Progress::Flow(flow);
            }
        }
        let Buffers { raw, plain, .. } = buffers;
        let raw = &mut raw[..most];
        for _ in 0..READS_PER_TURN {
            let read = match self.transport.read(raw) {
                Ok(0) => return Progress::Ended,
                Ok(read) => read,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    // The end that TLS reports may have arrived with bytes that had to wait.
                    let ended = !self.lingers() && self.tls().is_some_and(TlsTransport::has_ended);
                    return if ended { Progress::Ended } else { Progress::Drained };
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                Err(_) => return Progress::Gone,
            };
            let progress = self.feed(&mut raw[..read], plain, now_ms);
            // After a short read the socket is empty, and new bytes raise an event. But no event follows the end of the
            // stream.
            self.is_drained = read < raw.len() && !self.hung_up;
            if !matches!(progress, Progress::More) {
                return progress;
            }
            if self.is_drained {
                return Progress::Drained;
            }
        }
        Progress::More
    }

    /// Whether packets of the client may be waiting, in the node or in the socket.
    pub fn has_unprocessed_input(&self) -> bool {
        self.reading == Reading::Held || (self.reading == Reading::On && self.inbound.keeps_bytes())
    }

    /// Reads the socket until it is empty or a DISCONNECT is found, without processing any packet.
    pub fn look_ahead(&mut self, buffers: &mut Buffers, cause: LookaheadCause) {
        let Self { conn, transport, inbound, layers, .. } = self;
        let Some(mut lookahead) = inbound.look_ahead(conn, cause) else { return };
        let Buffers { raw, plain, .. } = buffers;
        while lookahead.wants_more() {
            let Ok(read @ 1..) = transport.read(raw) else { return };
            let mut bytes = &mut raw[..read];
            if let Some(tls) = layers.as_ref().and_then(|layers| layers.tls.as_ref()) {
                plain.clear();
                if tls.receive(bytes, plain).is_err() {
                    // The record is consumed, so no later read would report the error.
                    return conn.writer().abort();
                }
                bytes = plain;
            }
            match layers.as_mut().and_then(|layers| layers.websocket.as_mut()) {
                Some(websocket) => websocket.look_ahead(&mut lookahead, bytes),
                None => lookahead.append(bytes),
            }
        }
    }

    /// Passes bytes from the socket up to MQTT. `More`: reading continues.
    fn feed(&mut self, bytes: &mut [u8], plain: &mut Vec<u8>, now_ms: u64) -> Progress {
        let bytes = match self.unwrap(bytes) {
            Ok(bytes) => bytes,
            Err(progress) => return progress,
        };
        let Some(layers) = &mut self.layers else { return self.feed_plain(bytes, false, now_ms) };
        if self.reading == Reading::Discarding
            && (layers.websocket.is_none() || layers.handshake == Handshake::Next)
        {
            return Progress::More;
        }
        let Some(tls) = &layers.tls else { return self.feed_plain(bytes, false, now_ms) };
        if layers.handshake == Handshake::Next {
            layers.handshake = Handshake::Away;
            return Progress::Step(Step::new(tls, bytes));
        }
        plain.clear();
        match tls.receive(bytes, plain) {
            Ok(ended) => self.feed_plain(plain, ended, now_ms),
            Err(error) => Progress::BrokenTls(error),
        }
    }

    /// Continues after a step of the TLS handshake.
    pub fn stepped(&mut self, result: Result<Stepped, rustls::Error>, now_ms: u64) -> Progress {
        let is_over = result.as_ref().is_ok_and(|stepped| stepped.is_over);
        if let Some(layers) = &mut self.layers {
            layers.handshake = if is_over { Handshake::Over } else { Handshake::Next };
        }
        // Write what the socket did not take during the step.
        self.writable();
        match result {
            // The connection is over already.
            _ if self.lingers() => Progress::More,
            Ok(mut stepped) => self.feed_plain(&mut stepped.plain, stepped.ended, now_ms),
            Err(error) => Progress::BrokenTls(error),
        }
    }

    /// Passes decrypted bytes to MQTT. `ended`: they are the last.
    fn feed_plain(&mut self, bytes: &mut [u8], ended: bool, now_ms: u64) -> Progress {
        let lingers = self.lingers();
        let Self { conn, inbound, layers, .. } = self;
        let websocket = layers.as_mut().and_then(|layers| layers.websocket.as_mut());
        if lingers && websocket.is_none() {
            return Progress::More;
        }
        let flow = match websocket {
            // The record belonged to TLS itself.
            _ if bytes.is_empty() => Flow::Open,
            Some(websocket) if lingers => {
                websocket.linger(conn, bytes);
                Flow::Open
            }
            None => inbound.feed(conn, bytes, now_ms),
            Some(websocket) => {
                let flow = websocket.feed(conn, inbound, bytes, now_ms);
                if let Some(refused) = websocket.take_refused() {
                    return Progress::Refused(refused);
                }
                flow
            }
        };
        match flow {
            Flow::Open if ended => Progress::Ended,
            Flow::Open => Progress::More,
            flow => Progress::Flow(flow),
        }
    }

    /// Removes the PROXY header and returns the client's own bytes.
    fn unwrap<'a>(&mut self, bytes: &'a mut [u8]) -> Result<&'a mut [u8], Progress> {
        let proxied = self.layers.as_mut().and_then(|layers| layers.proxied.as_mut());
        let Some(proxied) = proxied else { return Ok(bytes) };
        if self.reading == Reading::Discarding {
            return Err(Progress::More);
        }
        let length = match proxied.read(bytes) {
            Ok(Some(length)) => length,
            Ok(None) => return Err(Progress::More),
            Err(malformed) => return Err(Progress::Refused(Refused::ProxyHeader(malformed))),
        };
        if let Some(layers) = &mut self.layers {
            layers.proxied = None;
        }
        self.layers = self.layers.take().filter(|layers| !layers.is_bare());
        let service = &self.conn.context().service;
        let websocket = self.layers.as_ref().and_then(|layers| layers.websocket.as_ref());
        let is_http_proxy = |peer| websocket.is_some_and(|websocket| websocket.trusts(peer));
        if self.conn.address().is_some_and(|peer| !is_http_proxy(peer) && !service.admits_address(peer.ip()))
        {
            return Err(Progress::Refused(Refused::Address));
        }
        match &mut bytes[length..] {
            [] => Err(Progress::More),
            rest => Ok(rest),
        }
    }

    /// What an idle connection of this kind takes, as `scripts/bench` measures it.
    pub(super) fn memory_bytes(&self) -> u64 {
        const TCP_BYTES: u64 = 192;
        const WEBSOCKET_BYTES: u64 = 576;
        const TLS_BYTES: u64 = 4_096;
        match self.layers.as_deref() {
            Some(Layers { tls: Some(_), .. }) => TLS_BYTES,
            Some(Layers { websocket: Some(_), .. }) => WEBSOCKET_BYTES,
            _ => TCP_BYTES,
        }
    }

    fn tls(&self) -> Option<&TlsTransport> {
        self.layers.as_ref().and_then(|layers| layers.tls.as_deref())
    }

    /// The TLS transport, unless a worker has it for a step of the handshake.
    fn idle_tls(&self) -> Option<&TlsTransport> {
        self.tls().filter(|_| self.handshake() != Handshake::Away)
    }

    fn handshake(&self) -> Handshake {
        self.layers.as_ref().map_or(Handshake::Over, |layers| layers.handshake)
    }

    /// The socket takes bytes again.
    pub fn writable(&self) {
        if self.handshake() == Handshake::Away {
            return;
        }
        if let Some(tls) = self.tls() {
            tls.writable();
        }
        self.conn.writer().writable();
    }

    /// Does what other threads have left to the owner of the transport.
    pub fn attend_transport(&self) {
        if let Some(tls) = self.idle_tls() {
            tls.attend();
        }
    }

    /// Ends the writing side, after what the socket still takes.
    pub fn finish(&self) {
        match self.idle_tls() {
            Some(tls) => {
                tls.finish();
                tls.attend();
            }
            None => self.transport.finish(),
        }
    }

    /// Ends both directions of the socket.
    pub fn shut(&self) {
        match self.idle_tls() {
            Some(tls) => tls.shut(),
            None => self.transport.shut(),
        }
    }

    /// Continues with what was held up.
    pub fn attend(&mut self, now_ms: u64) -> Flow {
        let flow = self.inbound.attend(&self.conn, now_ms);
        self.attended(flow, now_ms)
    }

    /// Called when MQTT has processed what it had kept, with the result `flow`. Lets the layers below react
    /// to it.
    fn attended(&mut self, flow: Flow, now_ms: u64) -> Flow {
        match self.layers.as_mut().and_then(|layers| layers.websocket.as_mut()) {
            None => flow,
            Some(websocket) => websocket.attended(&self.conn, &mut self.inbound, flow, now_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_small() {
        assert!(size_of::<Slot>() <= 80, "{}", size_of::<Slot>());
    }
}
