//! The part of a client's connection that all threads share. [`Inbound`](super::Inbound) belongs to the owner
//! alone.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use auth::{Certificate, Principal};
use mqtt::{QoS, Tenant, Version};
use once_cell::race::OnceBox;
use parking_lot::{Mutex, MutexGuard};
use state::Incarnation;
use util::batch::flush_later;

use super::outbound::Outbound;
use super::status::{Framing, WriteState};
use super::traffic::{Traffic, TrafficCounters};
use super::{
    Acks, Backpressure, Clearance, Context, Deliveries, Durability, Event, Grant, Handshake, Limits, Metric,
    Namespace, Outstanding, PacedDeliveries, PublishOrder, QueuedDeliveries, RetainedDeliveries, Transport,
    WebSocketOutput, Writer,
};
use crate::overhead::Counted;

/// An outbox adds its packets to the counters at least every so many.
const COUNT_PACKETS_AT: u16 = 1024;

/// What CONNECT and CONNACK said. None of it changes once the connection is accepted.
mod flag {
    /// The protocol level; 0 until CONNECT arrives.
    pub const VERSION: u8 = 0b111;
    /// Not a protocol level: MQTT 5.0 with a site link.
    pub const VERSION_LINK: u8 = VERSION;
    pub const BRIDGE: u8 = 1 << 3;
    pub const CLEAN_START: u8 = 1 << 4;
    pub const PERSISTENT: u8 = 1 << 5;
    pub const RESUMED: u8 = 1 << 6;
    /// Request Problem Information is 0.
    pub const NO_REASONS: u8 = 1 << 7;
}

/// A connection, shared by its front end (which owns it), the broker's indexes and the threads that deliver
/// to it. All methods may be called from any thread, and none blocks. What they append is written at the end
/// of the thread's [`batch`](super::batch_writes()), or at once outside of one.
///
/// `Conn` holds the identity of the client and the locks. Each part of the protocol has a handle that borrows it,
/// such as [`Conn::acks`] and [`Conn::deliveries`].
pub struct Conn {
    id: u64,
    pub(super) transport: Arc<dyn Transport>,
    /// Set when CONNACK with success is appended.
    claim: OnceLock<(Arc<str>, Incarnation)>,
    /// The authenticated identity; unset for an anonymous client.
    pub(super) principal: OnceBox<(Principal, Counted<Principal>)>,
    /// Set before CONNECT reaches the broker.
    pub(super) tenant: OnceBox<Tenant>,
    pub(super) out: Mutex<Outbound>,
    order: Mutex<Option<Box<PublishOrder>>>,
    pub(super) traffic: TrafficCounters,
    clearance: Clearance,
    /// When the client was accepted, in seconds of [`Service::monotonic_ms`](super::Service::monotonic_ms).
    since_s: AtomicU32,
    /// The keep-alive in force; 0: none.
    pub(super) keep_alive_s: AtomicU16,
    flags: AtomicU8,
    /// The client is not read, because too many of its publishes are under way. Changed with `order` locked.
    pub(super) too_many_publishes: AtomicBool,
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
            .field("client", &self.claim().map(|(client, _)| client))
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
            claim: OnceLock::new(),
            principal: OnceBox::new(),
            tenant: OnceBox::new(),
            out: Mutex::new(Outbound::default()),
            order: Mutex::new(None),
            traffic: TrafficCounters::default(),
            clearance: Clearance::default(),
            since_s: AtomicU32::new(0),
            keep_alive_s: AtomicU16::new(0),
            flags: AtomicU8::new(0),
            too_many_publishes: AtomicBool::new(false),
        })
    }

    pub fn handshake(self: &Arc<Self>) -> Handshake<'_> {
        Handshake { conn: self }
    }

    pub fn acks(self: &Arc<Self>) -> Acks<'_> {
        Acks { conn: self }
    }

    pub fn deliveries(self: &Arc<Self>) -> Deliveries<'_> {
        Deliveries { conn: self }
    }

    pub fn queued(self: &Arc<Self>) -> QueuedDeliveries<'_> {
        QueuedDeliveries { conn: self }
    }

    pub fn retained(self: &Arc<Self>) -> RetainedDeliveries<'_> {
        RetainedDeliveries { conn: self }
    }

    pub fn paced(self: &Arc<Self>) -> PacedDeliveries<'_> {
        PacedDeliveries { conn: self }
    }

    pub fn websocket(self: &Arc<Self>) -> WebSocketOutput<'_> {
        WebSocketOutput { conn: self }
    }

    pub fn backpressure(&self) -> Backpressure<'_> {
        Backpressure { conn: self }
    }

    pub fn writer(&self) -> Writer<'_> {
        Writer { conn: self }
    }

    /// Unique in this process.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The global client ID; empty until accepted.
    pub fn client(&self) -> &str {
        self.claim().map_or("", |(client, _)| client)
    }

    /// The client id and the incarnation under which the connection owns it; `None` until accepted.
    pub fn claim(&self) -> Option<(&Arc<str>, Incarnation)> {
        self.claim.get().map(|(client, incarnation)| (client, *incarnation))
    }

    pub fn incarnation(&self) -> Option<Incarnation> {
        self.claim().map(|(_, incarnation)| incarnation)
    }

    /// The client's authenticated identity, if it has one.
    pub fn principal(&self) -> Option<&Principal> {
        self.principal.get().map(|(principal, _)| principal)
    }

    #[inline]
    pub fn clearance(&self) -> &Clearance {
        &self.clearance
    }

    /// The client's tenant, once it has authenticated.
    #[inline]
    pub fn tenant(&self) -> Option<&Tenant> {
        self.tenant.get()
    }

    /// The tenant to which the client's listener assigns all clients, or else the one that its TLS server name selects.
    pub fn listener_tenant(&self) -> Option<&Tenant> {
        self.transport.tenant().or_else(|| self.transport.requested_tenant())
    }

    /// Whether the client has chosen the [`Self::listener_tenant`] itself, so that its credentials must confirm it.
    pub fn has_requested_tenant(&self) -> bool {
        self.transport.tenant().is_none() && self.transport.requested_tenant().is_some()
    }

    #[inline]
    pub fn namespace(&self) -> Namespace<'_> {
        Namespace(self.tenant())
    }

    /// The protocol version of CONNECT; 5.0 before it arrives.
    pub fn version(&self) -> Version {
        const V31: u8 = Version::V31 as u8;
        const V311: u8 = Version::V311 as u8;
        match self.flags.load(Ordering::Relaxed) & flag::VERSION {
            V31 => Version::V31,
            V311 => Version::V311,
            _ => Version::V5,
        }
    }

    /// Whether CONNECT marked the client as a bridge, as mosquitto's bridges do in 3.x.
    pub(super) fn is_bridge(&self) -> bool {
        self.flags.load(Ordering::Relaxed) & flag::BRIDGE != 0
    }

    /// Whether the client is a site with a [link](Self::link).
    #[inline]
    pub fn is_link(&self) -> bool {
        self.flags.load(Ordering::Relaxed) & flag::VERSION == flag::VERSION_LINK
    }

    pub(super) fn mark_as_link(&self) {
        self.flags.fetch_or(flag::VERSION_LINK, Ordering::Relaxed);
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
        self.claim.get().is_some()
    }

    /// Whether its CONNECT asked for a new session.
    pub fn asked_clean_start(&self) -> bool {
        self.flags.load(Ordering::Relaxed) & flag::CLEAN_START != 0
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
            listener_name(self.out.lock().status.framing() != Framing::None, self.transport.is_encrypted())
        })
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

    /// See [`Transport::is_watch`].
    pub fn is_watch(&self) -> bool {
        self.transport.is_watch()
    }

    /// See [`Transport::is_observer`].
    pub fn is_observer(&self) -> bool {
        self.transport.is_observer()
    }

    /// The names in the client's verified certificate; `None`: it sent none.
    pub fn certificate(&self) -> Option<Arc<Certificate>> {
        self.transport.certificate()
    }

    /// See [`Transport::is_trusted`].
    pub fn is_trusted(&self) -> bool {
        self.transport.is_trusted()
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
        // A site must learn of every refusal, and only `apply` knows its holds.
        if self.is_link() { Durability::Quorum } else { self.transport.durability() }
    }

    /// The limits of this connection.
    pub fn limits(&self) -> &Limits {
        self.transport.limits()
    }

    /// See [`Transport::request_lookahead`].
    pub fn request_lookahead(&self) {
        self.transport.request_lookahead();
    }

    pub(super) fn wake(&self) {
        self.transport.wake();
    }

    /// The order of this client's publishes; `None` for most clients.
    pub fn publish_order(&self) -> &Mutex<Option<Box<PublishOrder>>> {
        &self.order
    }

    /// How far the client is behind, for display.
    pub fn outstanding(&self) -> Outstanding {
        Outstanding::of(&self.out.lock(), &*self.context().service)
    }

    pub fn traffic(&self) -> Traffic {
        self.traffic.read()
    }

    pub(super) fn set_protocol(&self, version: Version, bridge: bool, clean_start: bool) {
        let bridge = if bridge { flag::BRIDGE } else { 0 };
        let clean_start = if clean_start { flag::CLEAN_START } else { 0 };
        self.flags.store(version as u8 | bridge | clean_start, Ordering::Relaxed);
    }

    pub(super) fn decline_reasons(&self) {
        self.flags.fetch_or(flag::NO_REASONS, Ordering::Relaxed);
    }

    /// Whether acknowledgements may have a Reason String [MQTT-3.1.2-29].
    pub(super) fn takes_reasons(&self) -> bool {
        self.version() == Version::V5 && self.flags.load(Ordering::Relaxed) & flag::NO_REASONS == 0
    }

    /// Marks the connection as accepted. The claim is set last: a thread that sees it also sees the rest.
    pub(super) fn set_granted(&self, grant: Grant, since_s: u32) {
        let persistent = if grant.persistent { flag::PERSISTENT } else { 0 };
        let resumed = if grant.session_present { flag::RESUMED } else { 0 };
        self.since_s.store(since_s, Ordering::Relaxed);
        self.flags.fetch_or(persistent | resumed, Ordering::Release);
        let _ = self.claim.set((grant.client_id, grant.incarnation));
    }

    /// Messages wait for the client outside this connection. [`Service::wants_more`](super::Service::wants_more) follows
    /// when a delivery at QoS 1 or 2 can be sent at once.
    pub fn notify_when_room(self: &Arc<Self>) {
        {
            let mut out = self.out.lock();
            out.cold().wants_more = true;
            out.falls_behind(self.context().service.monotonic_ms());
        }
        // An acknowledgement may have arrived before the flag was set.
        if self.deliveries().room(QoS::AtLeastOnce) > 0 {
            self.wake();
        }
    }

    /// The messages of [`Self::notify_when_room`] no longer wait, possibly because another client got them.
    pub fn may_have_caught_up(&self) {
        let mut out = self.out.lock();
        if out.is_empty() {
            out.may_have_caught_up();
        }
    }

    /// Whether deliveries or retained messages have waited for room. Clears the flag.
    pub(super) fn take_wants_more(&self) -> bool {
        self.out.lock().cold.as_mut().is_some_and(|cold| std::mem::take(&mut cold.wants_more))
    }

    /// Frees what an idle connection does not need.
    pub(super) fn shrink(&self) {
        let mut out = self.out.lock();
        if let Some(receiving) = out.try_receiving_mut() {
            receiving.expire_refusal(|| self.context().service.monotonic_ms());
        }
        out.shrink();
    }

    /// Runs `f` on the outbox and makes sure that what it appended gets written.
    pub(super) fn with_out<R>(self: &Arc<Self>, f: impl FnOnce(&mut Outbound) -> R) -> R {
        let mut out = self.out.lock();
        let result = f(&mut out);
        if out.packets >= COUNT_PACKETS_AT {
            self.count_packets(&mut out);
        }
        let schedules = !out.is_empty() && out.status.write_state() == WriteState::Idle;
        if schedules {
            out.status.set_write_state(WriteState::Scheduled);
        }
        self.unlock(out);
        if schedules {
            flush_later(self);
        }
        result
    }

    /// Runs `f`, which may use the memory account but appends nothing, on the outbox.
    pub(super) fn with_memory<R>(&self, f: impl FnOnce(&mut Outbound) -> R) -> R {
        let mut out = self.out.lock();
        let result = f(&mut out);
        self.unlock(out);
        result
    }

    /// Unlocks an outbox whose use of memory may have changed.
    #[inline]
    pub(super) fn unlock(&self, mut out: MutexGuard<'_, Outbound>) {
        let wakes = out.settle(self);
        drop(out);
        if wakes {
            self.wake();
        }
    }

    pub(super) fn count_packets(&self, out: &mut Outbound) {
        self.context().counters.add(Metric::PacketsSent, u64::from(std::mem::take(&mut out.packets)));
    }

    /// Reports an event if anything is traced on this node. Otherwise it only reads a flag. May be called
    /// with the connection locked.
    #[inline]
    pub fn trace<'a>(&self, event: impl FnOnce() -> Event<'a>) {
        let context = self.context();
        if context.is_traced() {
            context.service.trace(self, &event());
        }
    }
}
