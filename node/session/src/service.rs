//! The interface between a connection and the broker.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU16;

use accounting::MemoryAccount;
use auth::Failure;
use mqtt::{Ack, Connect, Publication, QoS, ReasonCode, UserProperties, Version};
use state::{DeliveryStep, Incarnation, QueueSeq, StoredOptions};

use super::{AuthStep, Conn, DeliveryInterest, DeliveryStage, Event, JobTicket, LogIn, Metric, SentMessage};

/// Something that a client was refused. Names are global.
#[derive(Clone, Copy)]
pub struct Rejection<'a> {
    /// What was refused, such as `connect`, `publish` or `subscribe`.
    pub action: &'static str,
    /// Unverified until the client has authenticated. Empty if unknown.
    pub client: &'a str,
    /// The topic or filter.
    pub topic: Option<&'a str>,
    pub reason: &'a dyn std::fmt::Display,
}

impl Conn {
    /// Reports to operators that a request of this client was refused. The connection must not be locked.
    pub fn report_rejection(
        &self,
        action: &'static str,
        topic: Option<&str>,
        reason: &dyn std::fmt::Display,
    ) {
        self.context().service.rejected(self, Rejection { action, client: self.client(), topic, reason });
    }
}

/// A CONNECT that passed the protocol checks, borrowed from the read buffer.
#[derive(Clone, Debug)]
pub struct ConnectRequest<'a> {
    pub version: Version,
    /// Empty: the broker assigns one [MQTT-3.1.3-6].
    pub client_id: &'a str,
    pub clean_start: bool,
    /// Session Expiry Interval in seconds. For 3.x: 0 with clean session, else the configured
    /// expiry of persistent sessions.
    pub expiry_s: u32,
    pub keep_alive_s: u16,
    pub receive_maximum: u16,
    pub will: Option<WillRequest<'a>>,
    pub user_properties: UserProperties<'a>,
    /// `None`: it has just arrived.
    pub waited: Option<AuthenticationWait>,
}

/// The time that a CONNECT has spent in authentication, during which its client may have connected elsewhere.
#[derive(Clone, Copy, Debug)]
pub struct AuthenticationWait {
    /// [`Service::last_incarnation`] when CONNECT arrived.
    pub seen: Incarnation,
    pub elapsed_ms: u64,
}

#[derive(Clone, Debug)]
pub struct WillRequest<'a> {
    pub topic: &'a str,
    pub payload: &'a [u8],
    /// Forwardable properties in wire form, as in [`mqtt::Publication`].
    pub properties: &'a [u8],
    pub qos: QoS,
    pub retain: bool,
    pub expiry_s: Option<u32>,
    pub delay_s: u32,
}

/// What the broker grants to a connection.
#[derive(Clone, Debug)]
pub struct Grant {
    pub client_id: Arc<str>,
    /// The client sent no id and must be told the assigned one (5.0).
    pub assigned: bool,
    pub incarnation: Incarnation,
    pub session_present: bool,
    /// The session outlives the connection, or has outlived an earlier one. Its QoS 1 and 2 deliveries come
    /// from the replicated queue, and the cluster remembers its QoS 2 publishes.
    pub persistent: bool,
    pub expiry_s: u32,
    /// The first unfinished position of the replicated queue; packet ids derive from it.
    pub queue_head: QueueSeq,
}

/// One filter of a SUBSCRIBE.
#[derive(Clone, Copy, Debug)]
pub struct SubscribeItem<'a> {
    pub filter: &'a str,
    pub options: StoredOptions,
    /// The packet's user property `stream-offset`.
    pub stream_offset: Option<&'a str>,
}

/// Identifies an inbound QoS 1 or 2 PUBLISH whose PUBACK or PUBREC is owed. Acknowledgements are sent in the
/// order of the publishes, whatever order the broker answers in [MQTT-4.6.0-2].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AckTicket(pub u64);

/// Why a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The client's DISCONNECT: with or without its will, and perhaps a new expiry (5.0).
    Disconnect { with_will: bool, expiry_s: Option<u32> },
    /// The connection ended without DISCONNECT.
    Closed(Cause),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The client's socket closed or failed, it broke the protocol, or its keep-alive ran out.
    Lost,
    /// Another connection took over the client id, so the claim is no longer ours.
    TakenOver,
    /// This node closes it (shutdown, its lease lost, an operator's kick).
    Server,
}

/// The broker, as a connection sees it. Called on the thread that owns the connection, never with one of its
/// locks held, and must not block. What cannot be answered at once is answered later, from any thread, by the
/// methods that are named here, on the handles of [`Conn`].
pub trait Service: Send + Sync + 'static {
    /// Whether a client at this address, in canonical form, may connect at all. Called before anything is
    /// read from the client and before any work for TLS; behind a proxy, once the PROXY header has named the
    /// client. A refused connection is closed without an answer, and nothing else is called for it.
    fn admits_address(&self, _address: IpAddr) -> bool {
        true
    }

    /// Why this node's configuration no longer accepts the credentials of a client that has authenticated.
    fn withdrawal(&self, _conn: &Conn) -> Option<Failure> {
        None
    }

    /// Whether this node is draining: it disconnects its clients and accepts no new ones.
    fn is_draining(&self) -> bool {
        false
    }

    /// Whether the cluster has a persistent session with this client id. Asked only under overload.
    fn has_session(&self, client_id: &str) -> bool {
        let _ = client_id;
        false
    }

    /// Whether the cluster has any tenant. Asked only under overload.
    fn has_tenants(&self) -> bool {
        false
    }

    /// A step of an enhanced authentication. The first one of a connection comes before `connect`. Answered
    /// once by [`Handshake::authenticated`](super::Handshake::authenticated). If the connection ends before `connect`, `ended` is not called.
    fn authenticate(&self, conn: &Arc<Conn>, step: AuthStep<'_>);

    /// Authenticates a client by its CONNECT, which names no Authentication Method.
    fn log_in(&self, conn: &Arc<Conn>, connect: &Connect<'_>) -> LogIn {
        let _ = (conn, connect);
        LogIn::Anonymous
    }

    /// CONNECT of a client that has been authenticated, or need not be; [`Conn::principal`] says who it is.
    /// Answered once by [`Handshake::accept`](super::Handshake::accept) or [`Handshake::refuse`](super::Handshake::refuse). Until then nothing more of the connection is
    /// processed.
    fn connect(&self, conn: &Arc<Conn>, request: &ConnectRequest<'_>);

    /// A PUBLISH. `expiry_s` is its Message Expiry Interval as received (`expires_at_ms` of the publication
    /// is 0). With a ticket it is answered once by [`Acks::acknowledge`](super::Acks::acknowledge). QoS 2 of a clean session arrives
    /// once per message. That of a persistent session arrives as often as the client sends it; `packet_id`
    /// identifies repeats. Returns the cost in deliveries, which is taken off the publisher's turns.
    fn publish(
        &self,
        conn: &Arc<Conn>,
        publication: &Publication<'_>,
        expiry_s: Option<u32>,
        ticket: Option<AckTicket>,
        packet_id: u16,
    ) -> usize;

    /// Whether a QoS 2 PUBLISH with DUP repeats one that the cluster has from before a restore.
    fn is_restored_publish(&self, _conn: &Conn, _publication: &Publication<'_>, _packet_id: u16) -> bool {
        false
    }

    /// What a publish to `topic` would cost, in deliveries.
    fn fan_out(&self, _topic: &str) -> usize {
        0
    }

    /// A publish has been answered. May be called twice for one ticket.
    fn acknowledged(&self, _conn: &Conn, _ticket: AckTicket) {}

    /// PUBREL of a persistent session's QoS 2 publish, answered by [`Acks::pubcomp`](super::Acks::pubcomp).
    fn release(&self, conn: &Arc<Conn>, packet_id: u16);

    /// Answered by [`Acks::suback`](super::Acks::suback) with one code per item. `subscription_id` 0: none.
    fn subscribe(&self, conn: &Arc<Conn>, packet_id: u16, subscription_id: u32, items: &[SubscribeItem<'_>]);

    /// Answered by [`Acks::unsuback`](super::Acks::unsuback) with one code per filter.
    fn unsubscribe(&self, conn: &Arc<Conn>, packet_id: u16, filters: &[&str]);

    /// The client of a persistent session acknowledged deliveries. Called once per batch that was read, with
    /// the steps in order. `Received` is answered by [`QueuedDeliveries::pubrel`](super::QueuedDeliveries::pubrel) once it is recorded.
    fn progress(&self, conn: &Arc<Conn>, steps: &[(QueueSeq, DeliveryStep)]);

    /// The client refused a delivery of a shared subscription with an error code, which ends the delivery.
    /// Only for clean sessions; [`Service::progress`] reports it for persistent ones.
    fn refused(&self, conn: &Arc<Conn>, delivery: super::Unacknowledged);

    /// The client has answered a job of [`PacedDeliveries::send_job`](super::PacedDeliveries::send_job).
    fn job_acknowledged(&self, _conn: &Arc<Conn>, _ticket: JobTicket, _code: ReasonCode) {}

    /// There is room (again) for queued deliveries from [`QueuedDeliveries::next_seq`](super::QueuedDeliveries::next_seq) on, for
    /// [`RetainedDeliveries::send`](super::RetainedDeliveries::send), or for [`PacedDeliveries`](super::PacedDeliveries), or after
    /// [`Conn::notify_when_room`].
    fn wants_more(&self, conn: &Arc<Conn>);

    /// The connection is over. Called exactly once for every connection that called `connect`, after all its
    /// other calls. Later answers have no effect. [`Ended::Disconnect`] is answered by
    /// [`Conn::disconnect_recorded`] once it is committed: a client that has seen the end of the stream finds
    /// its session, on any node, as it left it.
    fn ended(&self, conn: &Arc<Conn>, why: Ended);

    /// The will that the end of the connection could publish.
    fn will(&self, _conn: &Conn) -> Option<Arc<mqtt::Message>> {
        None
    }

    /// The client has sent DISCONNECT behind packets that are not processed yet. However the connection ends, `why` should
    /// decide about its will.
    fn disconnecting(&self, _conn: &Conn, _why: Ended) {}

    /// The cluster's clock as this node estimates it, milliseconds; `expires_at_ms` is compared with it.
    /// Unlike the methods above, it may be called with a connection locked.
    fn clock_ms(&self) -> u64;

    /// A trace event. Called only while [`Context::is_traced`](super::Context::is_traced). Except for
    /// CONNECT, the connection may be locked, so this must neither lock it nor make system calls.
    fn trace(&self, _conn: &Conn, _event: &Event<'_>) {}

    /// A delivery at `qos` was dropped. The connection may be locked.
    fn dropped(&self, _conn: &Conn, _message: &Publication<'_>, _qos: QoS, _why: Metric) {}

    /// The account that connections and their buffers are charged to. Asked once.
    fn memory(&self) -> Arc<MemoryAccount> {
        Arc::default()
    }

    /// Changes when [`Self::publish_limiters`] may have a different answer. While it is 0, that is not called. Asked once.
    fn quota_generation(&self) -> Arc<AtomicU16> {
        Arc::default()
    }

    /// The limiters that each PUBLISH of an accepted client has to pass, in order.
    fn publish_limiters(&self, _conn: &Conn) -> Vec<Arc<crate::overload::PublishLimiter>> {
        Vec::new()
    }

    /// Decides whether the next three methods are called. Asked once; the broker may change it at any time.
    fn delivery_interest(&self) -> Arc<DeliveryInterest> {
        Arc::default()
    }

    /// A PUBLISH is about to be written to the client's socket. Called on any thread.
    fn delivered(&self, _conn: &Conn, _sent: SentMessage) {}

    /// The client has accepted a delivery with PUBACK or PUBREC.
    fn delivery_acked(&self, _conn: &Conn, _sent: SentMessage, _ack: &Ack<'_>) {}

    /// A stage of a delivery will not be reported, because too many messages wait for it. The connection is locked.
    fn delivery_untracked(&self, _stage: DeliveryStage) {}

    /// A client was refused something, or was disconnected for a fault.
    fn rejected(&self, _conn: &Conn, _rejection: Rejection<'_>) {}

    /// A connection from this address was refused before MQTT.
    fn rejected_early(&self, _address: &str, _rejection: Rejection<'_>) {}

    /// A publish at QoS 0 was refused, which its client is not told.
    fn publish_dropped(&self, _conn: &Conn) {}

    /// A monotonic clock of this node, milliseconds. May also be called with a connection locked.
    fn monotonic_ms(&self) -> u64;

    /// The newest claim of any client id that this node knows of.
    fn last_incarnation(&self) -> Incarnation {
        0
    }
}
