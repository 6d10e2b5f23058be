//! What a connection needs from the front end that carries its bytes.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use accounting::MemoryAccount;
use arc_swap::{ArcSwap, Guard};
use auth::Certificate;
use mqtt::Tenant;

use super::{Counters, DeliveryInterest, Durability, Limits, Service};
use crate::deliver::SharedIndex;
use crate::overload::{LiveRate, Pressure};

/// What all connections of a process share.
// The order matters: `traced` is read with every packet. So it lies beside other fields that are mostly read,
// and away from those that are written all the time.
#[repr(C)]
pub struct Context {
    limits: ArcSwap<Limits>,
    /// The publish rates of the limits, for all connections: read with every PUBLISH.
    pub(super) publish_rate: LiveRate,
    pub(super) publish_bytes_rate: LiveRate,
    traced: AtomicBool,
    pub(super) quota_generation: Arc<AtomicU16>,
    pub(super) delivery_interest: Arc<DeliveryInterest>,
    pub memory: Arc<MemoryAccount>,
    pub counters: Counters,
    pub pressure: Pressure,
    pub service: Arc<dyn Service>,
    pub(super) shared_index: Arc<SharedIndex>,
}

impl Context {
    pub fn new(limits: Limits, service: Arc<dyn Service>) -> Arc<Self> {
        Arc::new(Self {
            publish_rate: LiveRate::new(limits.publish_rate),
            publish_bytes_rate: LiveRate::new(limits.publish_bytes_rate),
            limits: ArcSwap::from_pointee(limits),
            traced: AtomicBool::new(false),
            quota_generation: service.quota_generation(),
            delivery_interest: service.delivery_interest(),
            memory: service.memory(),
            counters: Counters::default(),
            pressure: Pressure::default(),
            service,
            shared_index: Arc::default(),
        })
    }

    /// The current limits. A connection keeps those that it started with.
    pub fn limits(&self) -> Guard<Arc<Limits>> {
        self.limits.load()
    }

    pub fn set_limits(&self, limits: Limits) {
        self.publish_rate.set(limits.publish_rate);
        self.publish_bytes_rate.set(limits.publish_bytes_rate);
        self.limits.store(Arc::new(limits));
    }

    /// Whether [`Service::trace`] wants events.
    #[inline]
    pub fn is_traced(&self) -> bool {
        self.traced.load(Ordering::Relaxed)
    }

    pub fn set_traced(&self, traced: bool) {
        self.traced.store(traced, Ordering::Relaxed);
    }
}

impl std::fmt::Debug for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Context").field("limits", &self.limits).finish_non_exhaustive()
    }
}

/// The way to the client's socket and to the front end that owns the connection. Called from any thread;
/// nothing here blocks.
pub trait Transport: Send + Sync + 'static {
    /// Writes as many bytes as it can without blocking.
    ///
    /// # Errors
    /// `WouldBlock`: nothing was written. The owner calls [`Writer::writable`](super::Writer::writable) when it
    /// is worth trying again. Any other error ends the connection.
    fn write(&self, bytes: &[u8]) -> io::Result<usize>;

    /// Nothing more will be written. The client sees the end of the stream after what was written.
    fn finish(&self);

    /// Makes the owner attend to the connection soon, on its own thread.
    fn wake(&self);

    /// Makes the owner call [`Writer::flush`](super::Writer::flush) soon. `false`: the caller has to write, because
    /// it is the owner, or the owner has no thread of its own.
    fn request_write(&self) -> bool {
        false
    }

    /// Makes the owner [look ahead](super::Lookahead) for a DISCONNECT soon, because a takeover is imminent.
    fn request_lookahead(&self) {}

    fn context(&self) -> &Context;

    /// The limits of the connection: [`Context::limits`] when it started.
    fn limits(&self) -> &Limits;

    /// The durability that the client's listener promises.
    fn durability(&self) -> Durability {
        Durability::Quorum
    }

    /// The client's address in canonical form: never an IPv4 address mapped to IPv6. `None`: it has no
    /// address, or its socket has failed.
    fn address(&self) -> Option<SocketAddr> {
        None
    }

    /// The names in the client's verified certificate. `None` until the TLS handshake is complete.
    fn certificate(&self) -> Option<Arc<Certificate>> {
        None
    }

    /// Whether the listener's current CAs and revocation lists accept the client. The first call after a reload may
    /// verify its certificates again.
    fn is_trusted(&self) -> bool {
        true
    }

    /// Whether the HTTP API has authenticated the client as an [observer](auth::Principal::observer).
    fn is_observer(&self) -> bool {
        false
    }

    /// Whether the client only watches traffic, and must take no message from another consumer.
    fn is_watch(&self) -> bool {
        false
    }

    /// Whether the client uses TLS to this node.
    fn is_encrypted(&self) -> bool {
        false
    }

    /// The name of the client's listener. `None`: it is named after its kind.
    fn listener(&self) -> Option<&'static str> {
        None
    }

    /// The tenant that the client has selected with its TLS server name.
    fn requested_tenant(&self) -> Option<&Tenant> {
        None
    }

    /// The tenant to which the client's listener assigns all clients.
    fn tenant(&self) -> Option<&Tenant> {
        None
    }

    /// Whether the client's listener has reached its connection limit.
    fn is_full(&self) -> bool {
        false
    }

    /// The address of the client, for logs.
    fn peer(&self) -> String {
        self.address().map_or_else(|| "gone".into(), |address| address.to_string())
    }
}
