//! The part of a client's connection that all threads share. [`Inbound`](super::Inbound) belongs to the owner
//! alone.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU8, AtomicU16, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use auth::{Certificate, Principal};
use mqtt::{ConnAck, Connect, MAX_REMAINING_LEN, ReasonCode, UserProperties, Version, encode};
use once_cell::race::OnceBox;
use parking_lot::Mutex;
use state::Incarnation;
use util::batch::flush_later;

use super::closing::Stage;
use super::deliver::Sending;
use super::outbound::{Flags, Outbound, PendingConnack};
use super::{Context, Durability, Event, Grant, Limits, Metric, PublishOrder, Transport};

/// An outbox adds its packets to the counters at least every so many.
const COUNT_PACKETS_AT: u16 = 1024;

mod flag {
    /// CONNACK with success was appended.
    pub const ACCEPTED: u8 = 1;
    pub const PERSISTENT: u8 = 2;
    /// CONNECT asked for a new session.
    pub const CLEAN_START: u8 = 4;
    /// The client is not read, because too many of its publishes are under way.
    pub const TOO_MANY_PUBLISHES: u8 = 8;
    /// Three bits from here: the protocol version of CONNECT, plus `BRIDGE` for a 3.x bridge.
    pub const VERSION_SHIFT: u32 = 4;
    pub const BRIDGE: u8 = 3;
    /// The session existed before the connection.
    pub const RESUMED: u8 = 128;
}

/// A connection, shared by its front end (which owns it), the broker's indexes and the threads that deliver
/// to it. All methods may be called from any thread, and none blocks. What they append is written at the end
/// of the thread's [`batch`](super::batch_writes()), or at once outside of one.
pub struct Conn {
    id: u64,
    pub(super) transport: Arc<dyn Transport>,
    client: OnceLock<Arc<str>>,
    /// The authenticated identity; unset for an anonymous client.
    pub(super) principal: OnceBox<Principal>,
    incarnation: AtomicU64,
    pub(super) out: Mutex<Outbound>,
    order: Mutex<Option<Box<PublishOrder>>>,
    /// When the client was accepted, in seconds of [`Service::monotonic_ms`](super::Service::monotonic_ms).
    since_s: AtomicU32,
    /// The keep-alive in force; 0: none.
    keep_alive_s: AtomicU16,
    flags: AtomicU8,
}

/// The section of `[listeners]` where a listener is configured.
pub fn listener_name(websocket: bool, encrypted: bool) -> &'static str {
    match (websocket, encrypted) {
        (false, false) => "tcp",
        (false, true) => "tls",
        (true, false) => "ws",
        (true, true) => "wss",
    }
}

impl std::fmt::Debug for Conn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Conn")
            .field("id", &self.id)
            .field("client", &self.client.get())
            .finish_non_exhaustive()
    }
}

impl Conn {
    /// A connection whose client has not sent anything yet.
    pub fn new(transport: Arc<dyn Transport>) -> Arc<Self> {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Arc::new(Self {
            id: NEXT.fetch_add(1, Ordering::Relaxed),
            transport,
            client: OnceLock::new(),
            principal: OnceBox::new(),
            incarnation: AtomicU64::new(0),
            out: Mutex::new(Outbound::default()),
            order: Mutex::new(None),
            since_s: AtomicU32::new(0),
            keep_alive_s: AtomicU16::new(0),
            flags: AtomicU8::new(0),
        })
    }

    /// Unique in this process.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The client id; empty until accepted.
    pub fn client(&self) -> &str {
        self.client.get().map_or("", |client| client)
    }

    /// The client id, sharing the memory of the grant; `None` until accepted.
    pub fn client_arc(&self) -> Option<&Arc<str>> {
        self.client.get()
    }

    /// The incarnation of the client's claim; 0 until accepted.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation.load(Ordering::Relaxed)
    }

    /// The protocol version of CONNECT; 5.0 before it arrives.
    pub fn version(&self) -> Version {
        match self.protocol() {
            3 | 6 => Version::V31,
            4 | 7 => Version::V311,
            _ => Version::V5,
        }
    }

    /// Whether CONNECT marked the client as a bridge, as mosquitto's bridges do in 3.x.
    pub(super) fn is_bridge(&self) -> bool {
        self.protocol() > Version::V5 as u8
    }

    fn protocol(&self) -> u8 {
        (self.flags.load(Ordering::Relaxed) >> flag::VERSION_SHIFT) & 7
    }

    /// Whether the session is replicated; see [`Grant::persistent`].
    pub fn is_persistent(&self) -> bool {
        self.flags.load(Ordering::Acquire) & flag::PERSISTENT != 0
    }

    /// Whether its CONNACK said that the session is present.
    pub fn is_resumed(&self) -> bool {
        self.flags.load(Ordering::Relaxed) & flag::RESUMED != 0
    }

    pub fn is_accepted(&self) -> bool {
        self.flags.load(Ordering::Acquire) & flag::ACCEPTED != 0
    }

    /// Whether its CONNECT asked for a new session.
    pub fn asked_clean_start(&self) -> bool {
        self.flags.load(Ordering::Relaxed) & flag::CLEAN_START != 0
    }

    /// Whether the client is not read for now, because too many of its publishes are under way.
    pub(super) fn has_too_many_publishes(&self) -> bool {
        self.flags.load(Ordering::Acquire) & flag::TOO_MANY_PUBLISHES != 0
    }

    /// Returns whether the flag has changed. Call it only with the client's publish order locked.
    pub(super) fn set_too_many_publishes(&self, laden: bool) -> bool {
        if laden == self.has_too_many_publishes() {
            return false;
        }
        self.flags.fetch_xor(flag::TOO_MANY_PUBLISHES, Ordering::AcqRel);
        true
    }

    /// The keep-alive in seconds; 0: none.
    pub fn keep_alive_s(&self) -> u16 {
        self.keep_alive_s.load(Ordering::Relaxed)
    }

    /// Whole seconds since the client was accepted.
    pub fn accepted_for_s(&self) -> u32 {
        let now_s = (self.context().service.monotonic_ms() / 1_000) as u32;
        now_s.wrapping_sub(self.since_s.load(Ordering::Relaxed))
    }

    /// The client's listener, as the configuration names it.
    pub fn listener(&self) -> &'static str {
        let own = self.transport.listener();
        own.unwrap_or_else(|| {
            listener_name(self.out.lock().flags.has(Flags::FRAMED), self.transport.is_encrypted())
        })
    }

    /// How many QoS 1 and 2 deliveries may be in flight to the client.
    pub fn window(&self) -> u16 {
        self.out.lock().receive_maximum
    }

    /// Whether the connection is closing: nothing more is sent on it.
    pub fn is_closing(&self) -> bool {
        self.out.lock().is_closing()
    }

    /// The client's address, also behind a proxy that reports it. `None`: it has none, or its socket has
    /// failed.
    pub fn address(&self) -> Option<SocketAddr> {
        self.transport.address()
    }

    /// The names in the client's verified certificate; `None`: it sent none.
    pub fn certificate(&self) -> Option<Arc<Certificate>> {
        self.transport.certificate()
    }

    /// The client's address, for logs and display.
    pub fn peer(&self) -> String {
        self.transport.peer()
    }

    pub fn context(&self) -> &Context {
        self.transport.context()
    }

    /// How safe a publish of the client is when it is acknowledged.
    pub fn durability(&self) -> Durability {
        self.transport.durability()
    }

    /// The limits of this connection.
    pub fn limits(&self) -> &Limits {
        self.transport.limits()
    }

    pub(super) fn wake(&self) {
        self.transport.wake();
    }

    /// The order of this client's publishes; `None` for most clients.
    pub fn publish_order(&self) -> &Mutex<Option<Box<PublishOrder>>> {
        &self.order
    }

    /// Records what CONNECT asked for, so that any thread can answer it.
    pub(super) fn record_connect(&self, connect: &Connect<'_>, server_keep_alive_s: Option<u16>) {
        let limits = self.limits();
        let clean_start = if connect.clean_start { flag::CLEAN_START } else { 0 };
        let protocol = connect.version as u8 + if connect.bridge { flag::BRIDGE } else { 0 };
        self.flags.store((protocol << flag::VERSION_SHIFT) | clean_start, Ordering::Relaxed);
        self.keep_alive_s.store(server_keep_alive_s.unwrap_or(connect.keep_alive_s), Ordering::Relaxed);
        let mut out = self.out.lock();
        out.receive_maximum = connect.receive_maximum.min(limits.inflight_max).max(1);
        out.alias_maximum = connect.topic_alias_maximum.min(limits.outbound_alias_max);
        let greeting =
            PendingConnack { expiry_asked_s: connect.session_expiry_s, server_keep_alive_s, proof: None };
        let cold = out.cold();
        cold.maximum_packet = connect.maximum_packet_size;
        cold.greeting = Some(Box::new(greeting));
    }

    /// Records the version of a CONNECT that could not be decoded, so that it can be answered in that
    /// version.
    pub(super) fn record_version(&self, version: Version) {
        self.flags.store((version as u8) << flag::VERSION_SHIFT, Ordering::Relaxed);
        self.out.lock().cold().greeting = Some(Box::default());
    }

    /// Answers CONNECT with success. Returns false if the connection was over before: then the caller has to
    /// release the client id. [`Service::ended`](super::Service::ended) has been or will be called.
    pub fn accept(self: &Arc<Self>, grant: Grant) -> bool {
        let limits = self.limits();
        let version = self.version();
        let session_present = grant.session_present;
        let since_s = (self.context().service.monotonic_ms() / 1_000) as u32;
        let accepted = self.with_out(|out| {
            if out.is_closing() {
                return false;
            }
            let Some(greeting) = out.cold.as_mut().and_then(|cold| cold.greeting.take()) else {
                return false;
            };
            let mut stated = Vec::new();
            // Both strings are short, so this cannot fail.
            let _ = encode::user_property(&mut stated, "durability", self.durability().name());
            let ack = ConnAck {
                session_present: grant.session_present,
                session_expiry_s: (grant.expiry_s != greeting.expiry_asked_s).then_some(grant.expiry_s),
                receive_maximum: self.context().pressure.window(limits.receive_maximum),
                // Larger packets are accepted all the same, but clients treat a larger value as an error.
                maximum_packet_size: Some(limits.packet_max_bytes.min(MAX_REMAINING_LEN as u32)),
                assigned_client_id: grant.assigned.then_some(&*grant.client_id),
                topic_alias_maximum: limits.topic_alias_max,
                server_keep_alive_s: greeting.server_keep_alive_s,
                auth_method: greeting.proof.as_ref().map(|proof| &*proof.method),
                auth_data: greeting.proof.as_ref().and_then(|proof| proof.data.as_deref()),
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
                out.cold().sending = Some(Box::new(Sending::stored_from(grant.queue_head)));
            }
            let _ = self.client.set(grant.client_id);
            self.incarnation.store(grant.incarnation, Ordering::Relaxed);
            let persistent = if grant.persistent { flag::PERSISTENT } else { 0 };
            let resumed = if grant.session_present { flag::RESUMED } else { 0 };
            self.since_s.store(since_s, Ordering::Relaxed);
            // Before the client can see it, and leave.
            self.context().counters.increment(Metric::Connections);
            self.flags.fetch_or(flag::ACCEPTED | persistent | resumed, Ordering::Release);
            out.shrink();
            true
        });
        if accepted {
            self.trace(|| {
                let session = if session_present { "session present" } else { "new session" };
                let detail = format!("{session}, incarnation {}", self.incarnation());
                Event { reason: Some(ReasonCode::Success), ..Event::sent("CONNACK").saying(detail) }
            });
            self.context().counters.increment(Metric::ConnectAccepted);
        } else {
            self.finish_if_written();
        }
        self.transport.wake();
        accepted
    }

    /// Whether there is room for one more client.
    pub(super) fn has_room(&self) -> bool {
        let context = self.context();
        let most = u64::from(context.limits().connections_max);
        context.counters.get(Metric::Connections) < most && !self.transport.is_full()
    }

    /// Appends a frame of the WebSocket protocol itself, unless the connection is closing.
    pub fn append_raw(self: &Arc<Self>, bytes: &[u8]) {
        self.with_out(|out| {
            if !out.is_closing() {
                out.append_raw(bytes);
            }
        });
    }

    /// From now on packets travel in WebSocket frames.
    pub fn set_framed(&self) {
        self.out.lock().flags.set(Flags::FRAMED);
    }

    /// Whether stored deliveries or retained messages have waited for room. Clears the flag.
    pub(super) fn take_wants_more(&self) -> bool {
        self.out.lock().flags.clear(Flags::WANTS_MORE)
    }

    /// Frees what an idle connection does not need.
    pub(super) fn shrink(&self) {
        let mut out = self.out.lock();
        self.has_fresh_refusal(&mut out);
        out.shrink();
    }

    /// Runs `f` on the outbox and makes sure that what it appended gets written.
    pub(super) fn with_out<R>(self: &Arc<Self>, f: impl FnOnce(&mut Outbound) -> R) -> R {
        let mut out = self.out.lock();
        let result = f(&mut out);
        if out.packets >= COUNT_PACKETS_AT {
            self.count_packets(&mut out);
        }
        let unnoticed = !out.is_empty()
            && !out.flags.has(Flags::DIRTY | Flags::WRITING | Flags::BLOCKED | Flags::FINISHED);
        if unnoticed {
            out.flags.set(Flags::DIRTY);
        }
        drop(out);
        if unnoticed {
            flush_later(self);
        }
        result
    }

    pub(super) fn count_packets(&self, out: &mut Outbound) {
        self.context().counters.add(Metric::PacketsSent, u64::from(std::mem::take(&mut out.packets)));
    }

    /// Whether bytes wait to be written, or are being written.
    pub fn has_output(&self) -> bool {
        let out = self.out.lock();
        !out.flags.has(Flags::FINISHED) && (out.flags.has(Flags::WRITING) || !out.is_empty())
    }
}
