//! New connections of an event loop: which it accepts, and what lies between their sockets and MQTT.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use mio::{Interest, Token};
use session::overload::{Level, Rate};
use session::{Conn, Inbound, Limits, Metric, Transport};

use super::{Loop, slot_of, token_of};
use crate::listener::{Accepted, Kind, ListenerOptions};
use crate::proxy::{Forwarding, Proxied, ProxiedTransport};
use crate::refused::Refused;
use crate::slot::{Layers, Reading, Setup, Slot};
use crate::slots::Slots;
use crate::sockets::TcpStream;
use crate::tcp::TcpTransport;
use crate::tls::{Acceptor, TlsTransport};
use crate::websocket::WebSocket;

/// Connections accepted per listener and turn.
const ACCEPTS_PER_TURN: usize = 16;
/// A long turn accepts two more per millisecond, up to this many. Otherwise busy connections would lower
/// the accept rate.
const ACCEPTS_PER_LONG_TURN: usize = 64;
/// While more clients come than the accept rate allows, several are accepted together. Each turn of the loop costs more
/// than a client does.
const ACCEPT_PAUSE_MS: u64 = 10;
/// A node with this many pending handshakes does not keep up. It is below the bound of the password queue, so a node
/// never accepts faster only to refuse the clients as busy.
const PENDING_MAX: usize = 256;

fn awaits_client(slots: &Slots, token: Token) -> bool {
    slot_of(slots, token).is_some_and(|slot| slot.inbound.awaits_client())
}

fn sockets_max(limits: &Limits) -> u64 {
    u64::from(limits.connections_max) + u64::from(limits.surplus_max)
}

impl Loop {
    pub(super) fn accept(&mut self) {
        if !self.accepting || !self.listeners.iter().any(|listener| listener.ready) || self.pauses() {
            return;
        }
        self.first_listener += 1;
        let rate = self.accept_rate();
        let turn_ms = self.clock_ms() - self.now_ms;
        let accepts = (ACCEPTS_PER_TURN + 2 * turn_ms as usize).min(ACCEPTS_PER_LONG_TURN);
        let (first, count) = (self.first_listener, self.listeners.len());
        for index in (0..count).map(|index| (first + index) % count) {
            for _ in 0..accepts {
                let listener = &mut self.listeners[index];
                if !listener.ready || self.now_ms < listener.admits_at_ms {
                    break;
                }
                let options = listener.options.load_full();
                if let Err(wait_ms) = self.door.admit(rate, &options.share) {
                    listener.admits_at_ms = self.now_ms + wait_ms.max(ACCEPT_PAUSE_MS);
                    self.mailbox.context.counters.increment(Metric::AcceptsThrottled);
                    break;
                }
                match listener.accept() {
                    Accepted::Client(stream, address) => match self.refusal_for(&options, address.ip()) {
                        None => self.adopt(stream, address, &options),
                        Some(refused) => {
                            // A refused connection does not use up the rate.
                            self.door.give_back(rate, &options.share);
                            self.count_refusal(&address.to_string(), &refused);
                        }
                    },
                    Accepted::TurnedAway => {
                        self.mailbox.context.counters.increment(Metric::SocketsRefused);
                    }
                    Accepted::Nobody => {
                        self.door.give_back(rate, &options.share);
                        break;
                    }
                }
            }
        }
    }

    /// The rate that limits this turn. Adaptive admission has none while the node keeps up, so clients are accepted
    /// as fast as earlier ones are answered.
    fn accept_rate(&self) -> Option<Rate> {
        let context = &self.mailbox.context;
        let limits = context.limits();
        let vacant = sockets_max(&limits).saturating_sub(context.counters.get(Metric::Sockets));
        let room = u64::from(limits.handshakes_max).min(vacant + (self.handshakes * self.loops) as u64);
        let keeps_up = self.pending < PENDING_MAX.div_ceil(self.loops)
            // An unthrottled flood of silent sockets would evict real clients before their CONNECT arrives.
            && self.handshakes < room as usize / self.loops / 2
            && context.pressure.level() == Level::Normal;
        limits.accept_rate.filter(|_| !(limits.accepts_adaptively && keeps_up))
    }

    /// Why a socket from `address` is closed before anything is read from it. Clients behind a proxy are
    /// checked when the PROXY header or the opening request has been read.
    fn refusal_for(&self, options: &ListenerOptions, address: IpAddr) -> Option<Refused> {
        let admitted = match &options.proxies {
            Some(proxies) => return (!proxies.trusts(address)).then_some(Refused::ProxySource),
            None if options.forwarded.as_ref().is_some_and(|policy| policy.trusted.trusts(address)) => true,
            None => self.mailbox.context.service.admits_address(address),
        };
        (!admitted).then_some(Refused::Address)
    }

    /// Whether there is no room for one more socket.
    fn is_full(&self) -> bool {
        let limits = self.mailbox.context.limits();
        // A loop can only close its own connections. Without a share of its own, it would close a client that
        // has just arrived, because of old half-open connections in the other loops.
        let handshakes_max = (limits.handshakes_max as usize / self.loops).max(1);
        self.handshakes >= handshakes_max
            || self.mailbox.context.counters.get(Metric::Sockets) >= sockets_max(&limits)
    }

    /// Closes the socket that has waited longest for its CONNECT, so that clients that never send one do not
    /// keep others out.
    fn evict_half_open(&mut self) {
        let oldest = self.half_open.oldest(|token| awaits_client(&self.slots, token));
        if let Some(token) = oldest {
            self.mailbox.context.counters.increment(Metric::SocketsRefused);
            self.remove(token);
        }
    }

    pub(super) fn adopt(&mut self, mut stream: TcpStream, address: SocketAddr, options: &ListenerOptions) {
        self.half_open.sweep(|token| awaits_client(&self.slots, token));
        if self.is_full() {
            self.evict_half_open();
        }
        let full = self.is_full();
        let context = &self.mailbox.context;
        let counters = &context.counters;
        let generation = self.next_generation;
        let token = token_of(self.slots.vacant_key(), generation);
        let interests = Interest::READABLE | Interest::WRITABLE;
        let ready = self.poll.registry().register(&mut stream, token, interests);
        if full || self.drain_until_ms.is_some() || ready.is_err() {
            counters.increment(Metric::SocketsRefused);
            return;
        }
        let Ok(session) = options.acceptor.as_deref().map(Acceptor::session).transpose() else {
            // The system has no random numbers.
            counters.increment(Metric::SocketsRefused);
            return;
        };
        counters.increment(Metric::SocketsAccepted);
        counters.increment(Metric::Sockets);
        counters.increment(Metric::Handshakes);
        self.handshakes += 1;
        self.next_generation = self.next_generation.checked_add(1).unwrap_or(1);
        self.half_open.push(token);
        let entrance = self.entrances.of(&self.mailbox, options);
        let transport = TcpTransport::new(stream, address, token, entrance);
        let tls = session.map(|session| TlsTransport::new(transport.clone(), session));
        let mut writes: Arc<dyn Transport> = match &tls {
            Some(tls) => tls.clone(),
            None => transport.clone(),
        };
        let (mut proxied, mut forwarding) = (None, None);
        if options.proxies.is_some() || options.forwarded.is_some() {
            let transport = ProxiedTransport::new(writes);
            writes = transport.clone();
            proxied = options.proxies.as_ref().map(|_| Proxied::new(transport.clone()));
            forwarding = options.forwarded.clone().map(|policy| Forwarding { policy, transport });
        }
        let conn = Conn::new(writes);
        let websocket = match options.kind {
            Kind::Tcp => None,
            Kind::WebSocket => {
                Some(WebSocket::new(conn.limits(), options.origins.clone()).behind(forwarding))
            }
        };
        let slot = Slot {
            conn,
            transport,
            inbound: Inbound::new(self.now_ms),
            layers: Layers::of(proxied, tls, websocket),
            check_ms: 0,
            generation,
            hung_up: false,
            reading: Reading::On,
            is_drained: false,
            setup: Setup::AwaitsClient,
        };
        counters.add(Metric::SocketBytes, slot.memory_bytes());
        self.slots.insert(slot);
        self.check(token);
    }
}
