//! A scripted broker, and a connection without a socket, for tests.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use auth::{Exchange, Failure, Outcome, Principal, Reply};
use mqtt::{Connect, Message, Publication, PublishOut, QoS, ReasonCode, Version, encode};
use parking_lot::Mutex;
use state::{DeliveryStep, QueueSeq, QueuedDelivery};
use util::batch::{Flush, SERIAL_WRITE_TIME, flush_later};
use util::env;

use super::*;

/// The fence of a node that is always current.
pub fn fence() -> Fence {
    struct Current;

    impl FenceSource for Current {
        fn is_current(&self) -> bool {
            true
        }
    }

    Fence::check(&Current).expect("it is current")
}

/// A call of the broker, as text.
pub type Call = String;

/// Answers at once unless told to hold something back.
#[derive(Default)]
pub struct FakeService {
    pub calls: Mutex<Vec<Call>>,
    pub conns: Mutex<Vec<Arc<Conn>>>,
    pub tickets: Mutex<Vec<(Arc<Conn>, AckTicket)>>,
    pub subscribers: Mutex<Vec<(Arc<Conn>, QoS)>>,
    pub hold_connect: AtomicBool,
    pub hold_acks: AtomicBool,
    pub hold_answers: AtomicBool,
    pub persistent: AtomicBool,
    pub refuse: Mutex<Option<ReasonCode>>,
    /// The address that is not admitted.
    pub banned: Mutex<Option<IpAddr>>,
    /// The node is draining.
    pub draining: AtomicBool,
    /// Connections whose authentication the test answers.
    pub verifying: Mutex<Vec<Arc<Conn>>>,
    pub published: AtomicUsize,
    /// The cost of a publish besides its deliveries, and how long it takes.
    pub cost: AtomicUsize,
    pub busy_ms: AtomicU64,
    pub clock_ms: AtomicU64,
    /// Do not keep the calls.
    pub quiet: AtomicBool,
    /// Trace events: direction, name, topic and details.
    pub traced: Mutex<Vec<String>>,
    /// Applies to every connection once `quota_generation` is above 0.
    pub limiter: Arc<crate::overload::PublishLimiter>,
    pub quota_generation: Arc<AtomicU16>,
}

impl FakeService {
    pub fn take_calls(&self) -> Vec<Call> {
        std::mem::take(&mut *self.calls.lock())
    }

    pub fn conn(&self) -> Arc<Conn> {
        self.conns.lock().last().expect("nobody has connected").clone()
    }

    pub fn grant(&self, client: &str) -> Grant {
        Grant {
            client_id: client.into(),
            assigned: client == "assigned",
            incarnation: 7,
            session_present: false,
            persistent: self.persistent.load(Ordering::Relaxed),
            expiry_s: 0,
            queue_head: 0,
        }
    }

    fn note(&self, call: impl FnOnce() -> Call) {
        if !self.quiet.load(Ordering::Relaxed) {
            self.calls.lock().push(call());
        }
    }
}

/// An exchange that does what the client's data says: `more` gets a challenge, `late` is answered by the
/// test, `fat` gets a large challenge, and `i am …` succeeds.
pub struct FakeExchange;

impl FakeExchange {
    pub const METHOD: &'static str = "fake";
    pub const REFUSED: Failure = Failure::new(ReasonCode::NotAuthorized, "not convinced");

    pub fn success(identity: &str) -> Outcome {
        Outcome::success(b"welcome".to_vec(), Principal::new(identity, Self::METHOD))
    }
}

impl Exchange for FakeExchange {
    fn step(self: Box<Self>, data: &[u8], reply: Reply) {
        let text = String::from_utf8_lossy(data);
        reply(match (&*text, text.strip_prefix("i am ")) {
            (_, Some(identity)) => Self::success(identity),
            ("late", _) => return,
            ("more", _) => Outcome::Continue { data: b"prove it".to_vec(), exchange: self },
            ("fat", _) => Outcome::Continue { data: vec![b'x'; 1000], exchange: self },
            _ => Outcome::Failure(Self::REFUSED),
        });
    }
}

impl Service for FakeService {
    fn admits_address(&self, address: IpAddr) -> bool {
        *self.banned.lock() != Some(address)
    }

    fn has_session(&self, client_id: &str) -> bool {
        client_id == "returning"
    }

    fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    fn authenticate(&self, conn: &Arc<Conn>, step: AuthStep<'_>) {
        self.note(|| match &step {
            AuthStep::Begin { method, data } => format!("begin {method} {}", data.escape_ascii()),
            AuthStep::Continue { data, .. } => format!("continue {}", data.escape_ascii()),
        });
        let (AuthStep::Begin { data, .. } | AuthStep::Continue { data, .. }) = &step;
        if *data == b"late" {
            self.verifying.lock().push(conn.clone());
        }
        let (exchange, data): (Box<dyn Exchange>, _) = match step {
            AuthStep::Continue { exchange, data } => (exchange, data),
            AuthStep::Begin { method: FakeExchange::METHOD, data } => (Box::new(FakeExchange), data),
            AuthStep::Begin { .. } => {
                let failure = Failure::new(ReasonCode::BadAuthenticationMethod, "another method");
                return conn.handshake().authenticated(Outcome::Failure(failure));
            }
        };
        let conn = conn.clone();
        exchange.step(data, Box::new(move |outcome| conn.handshake().authenticated(outcome)));
    }

    fn connect(&self, conn: &Arc<Conn>, request: &ConnectRequest<'_>) {
        self.note(|| {
            let who = conn.principal().map_or(String::new(), |who| format!(" as {}", who.name));
            format!("connect {} v{:?} expiry {}{who}", request.client_id, request.version, request.expiry_s)
        });
        self.conns.lock().push(conn.clone());
        if let Some(reason) = *self.refuse.lock() {
            conn.handshake().refuse(reason);
        } else if !self.hold_connect.load(Ordering::Relaxed) {
            let id = if request.client_id.is_empty() { "assigned" } else { request.client_id };
            conn.handshake().accept(Grant { expiry_s: request.expiry_s, ..self.grant(id) });
        }
    }

    fn fan_out(&self, _topic: &str) -> usize {
        self.cost.load(Ordering::Relaxed)
    }

    fn publish(
        &self,
        conn: &Arc<Conn>,
        publication: &Publication<'_>,
        expiry_s: Option<u32>,
        ticket: Option<AckTicket>,
        packet_id: u16,
    ) -> usize {
        self.published.fetch_add(1, Ordering::Relaxed);
        let until = env::now() + Duration::from_millis(self.busy_ms.load(Ordering::Relaxed));
        while env::now() < until {
            std::hint::spin_loop();
        }
        self.note(|| {
            format!(
                "publish {} {} q{} id {packet_id} expiry {expiry_s:?}",
                publication.topic,
                publication.payload.escape_ascii(),
                publication.qos as u8
            )
        });
        let shared = Copies::default();
        for (subscriber, granted) in &*self.subscribers.lock() {
            let qos = publication.qos.min(*granted);
            let delivery = Delivery { publication, qos, retain: false, subscription_ids: &[], share: None };
            subscriber.deliveries().deliver(&delivery, &shared, self.clock_ms());
        }
        if let Some(ticket) = ticket {
            if self.hold_acks.load(Ordering::Relaxed) {
                self.tickets.lock().push((conn.clone(), ticket));
            } else {
                conn.acks().acknowledge(ticket, ReasonCode::Success);
            }
        }
        self.subscribers.lock().len() + self.cost.load(Ordering::Relaxed)
    }

    fn release(&self, conn: &Arc<Conn>, packet_id: u16) {
        self.note(|| format!("release {packet_id}"));
        if !self.hold_answers.load(Ordering::Relaxed) {
            conn.acks().pubcomp(packet_id, ReasonCode::Success);
        }
    }

    fn subscribe(&self, conn: &Arc<Conn>, packet_id: u16, subscription_id: u32, items: &[SubscribeItem<'_>]) {
        self.note(|| {
            let filters: Vec<_> = items.iter().map(|item| item.filter).collect();
            format!("subscribe {packet_id} {subscription_id} {filters:?}")
        });
        if !self.hold_answers.load(Ordering::Relaxed) {
            let codes: Vec<_> = items.iter().map(|item| ReasonCode::granted(item.options.qos)).collect();
            self.subscribers.lock().push((conn.clone(), items[0].options.qos));
            conn.acks().suback(packet_id, &codes);
        }
    }

    fn unsubscribe(&self, conn: &Arc<Conn>, packet_id: u16, filters: &[&str]) {
        self.note(|| format!("unsubscribe {packet_id} {filters:?}"));
        conn.acks().unsuback(packet_id, &vec![ReasonCode::Success; filters.len()]);
    }

    fn progress(&self, _: &Arc<Conn>, steps: &[(QueueSeq, DeliveryStep)]) {
        self.note(|| format!("progress {steps:?}"));
    }

    fn refused(&self, _: &Arc<Conn>, delivery: Unacknowledged) {
        self.note(|| format!("refused {}", delivery.message.payload().escape_ascii()));
    }

    fn wants_more(&self, _: &Arc<Conn>) {
        self.note(|| "wants more".into());
    }

    fn ended(&self, conn: &Arc<Conn>, why: Ended) {
        self.note(|| match why {
            Ended::Closed(cause) => format!("ended {cause:?}"),
            why => format!("ended {why:?}"),
        });
        self.subscribers.lock().retain(|(subscriber, _)| !Arc::ptr_eq(subscriber, conn));
        self.conns.lock().retain(|other| !Arc::ptr_eq(other, conn));
        if matches!(why, Ended::Disconnect { .. }) && !self.hold_answers.load(Ordering::Relaxed) {
            conn.disconnect_recorded();
        }
    }

    fn clock_ms(&self) -> u64 {
        self.clock_ms.load(Ordering::Relaxed)
    }

    fn monotonic_ms(&self) -> u64 {
        self.clock_ms()
    }

    fn quota_generation(&self) -> Arc<AtomicU16> {
        self.quota_generation.clone()
    }

    fn publish_limiters(&self, _: &Conn) -> Vec<Arc<crate::overload::PublishLimiter>> {
        vec![self.limiter.clone()]
    }

    fn dropped(&self, conn: &Conn, message: &Publication<'_>, _: QoS, why: Metric) {
        conn.trace(|| Event {
            topic: Some(message.topic),
            ..Event::here("dropped").saying(drop_reason(why))
        });
    }

    fn trace(&self, _: &Conn, event: &Event<'_>) {
        let Event { way, what, topic, detail, .. } = event;
        let topic = topic.map_or(String::new(), |topic| format!(" {topic}"));
        let detail = if detail.is_empty() { String::new() } else { format!(": {detail}") };
        self.traced.lock().push(format!("{way:?} {what}{topic}{detail}"));
    }
}

/// A socket with a bounded buffer, which only the test empties.
pub struct MemoryTransport {
    context: Arc<Context>,
    limits: Arc<Limits>,
    pub bytes: Mutex<Vec<u8>>,
    pub room: AtomicUsize,
    pub writes: AtomicUsize,
    pub wakes: AtomicUsize,
    /// How often the owner was asked to write. `None`: the test is the owner.
    pub write_requests: Mutex<Option<usize>>,
    pub finished: AtomicBool,
    pub durability: Mutex<Durability>,
    /// What other threads do at the moment of the next wake-up.
    pub on_wake: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl MemoryTransport {
    pub fn new(context: Arc<Context>) -> Arc<Self> {
        Arc::new(Self {
            limits: Arc::clone(&context.limits()),
            context,
            bytes: Mutex::default(),
            room: AtomicUsize::new(usize::MAX),
            writes: AtomicUsize::new(0),
            wakes: AtomicUsize::new(0),
            write_requests: Mutex::default(),
            finished: AtomicBool::new(false),
            durability: Mutex::default(),
            on_wake: Mutex::default(),
        })
    }
}

impl Transport for MemoryTransport {
    fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut sent = self.bytes.lock();
        let n = bytes.len().min(self.room.load(Ordering::Relaxed).saturating_sub(sent.len()));
        if n == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        sent.extend_from_slice(&bytes[..n]);
        self.writes.fetch_add(1, Ordering::Relaxed);
        Ok(n)
    }

    fn finish(&self) {
        self.finished.store(true, Ordering::Relaxed);
    }

    fn wake(&self) {
        self.wakes.fetch_add(1, Ordering::Relaxed);
        let meanwhile = self.on_wake.lock().take();
        if let Some(meanwhile) = meanwhile {
            meanwhile();
        }
    }

    fn request_write(&self) -> bool {
        self.write_requests.lock().as_mut().map(|requests| *requests += 1).is_some()
    }

    fn context(&self) -> &Context {
        &self.context
    }

    fn limits(&self) -> &Limits {
        &self.limits
    }

    fn durability(&self) -> Durability {
        *self.durability.lock()
    }

    fn peer(&self) -> String {
        "memory".into()
    }
}

/// A connection whose client is the test.
pub struct Harness {
    pub service: Arc<FakeService>,
    pub context: Arc<Context>,
    pub transport: Arc<MemoryTransport>,
    pub conn: Arc<Conn>,
    pub inbound: Inbound,
    pub now_ms: u64,
    pub version: Version,
}

impl Harness {
    pub fn new(limits: Limits) -> Self {
        let service = Arc::new(FakeService::default());
        let context = Context::new(limits, service.clone());
        let transport = MemoryTransport::new(context.clone());
        let conn = Conn::new(transport.clone());
        Self { service, context, transport, conn, inbound: Inbound::new(0), now_ms: 0, version: Version::V5 }
    }

    /// A connected client. The calls and packets of its CONNECT are discarded.
    pub fn connected(version: Version, limits: Limits, persistent: bool) -> Self {
        let mut harness = Self::new(limits);
        harness.service.persistent.store(persistent, Ordering::Relaxed);
        harness.connect(&Connect { client_id: "c", clean_start: !persistent, ..Connect::new(version) });
        harness.take();
        harness.service.take_calls();
        harness
    }

    pub fn connect(&mut self, connect: &Connect<'_>) -> Flow {
        self.version = connect.version;
        let bytes = encoded(|buf| encode::connect(buf, connect).expect("fits"));
        self.send(&bytes)
    }

    pub fn send(&mut self, bytes: &[u8]) -> Flow {
        self.inbound.begin_turn();
        let mut flow = batch_writes(|| self.inbound.feed(&self.conn, bytes, self.now_ms));
        while flow == Flow::Yield {
            self.inbound.begin_turn();
            flow = batch_writes(|| self.inbound.feed(&self.conn, &[], self.now_ms));
        }
        flow
    }

    /// The packets that the client has received since the last call, as text.
    pub fn take(&mut self) -> Vec<String> {
        let bytes = std::mem::take(&mut *self.transport.bytes.lock());
        packets(&bytes, self.version)
    }

    pub fn deliver(&self, topic: &str, payload: &[u8], qos: QoS, expires_at_ms: u64) -> Delivered {
        let publication = publication(topic, payload, qos, expires_at_ms);
        let delivery =
            Delivery { publication: &publication, qos, retain: false, subscription_ids: &[], share: None };
        self.conn.deliveries().deliver(&delivery, &Copies::default(), self.service.clock_ms())
    }

    pub fn count(&self, metric: Metric) -> u64 {
        self.context.counters.get(metric)
    }
}

/// Runs `work` as `apply` does, in a batch whose first write uses up all the time for writing.
pub fn after_slow_writes<R>(work: impl FnOnce() -> R) -> R {
    struct Slow;
    impl Flush for Slow {
        fn flush(&self) {
            let until = env::now() + SERIAL_WRITE_TIME;
            while env::now() < until {
                std::thread::yield_now();
            }
        }
    }
    delegate_writes(|| {
        flush_later(&Arc::new(Slow));
        work()
    })
}

pub fn publication<'a>(topic: &'a str, payload: &'a [u8], qos: QoS, expires_at_ms: u64) -> Publication<'a> {
    Publication { topic, payload, properties: &[], qos, retain: false, expires_at_ms, publisher: "p" }
}

pub fn stored(seq: QueueSeq, payload: &[u8], qos: QoS) -> QueuedDelivery {
    QueuedDelivery {
        seq,
        message: publication("s", payload, qos, 0).to_message(),
        qos,
        retain: false,
        subscription_ids: Vec::new(),
        dup: false,
        received_ms: 0,
        received: false,
        reader: None,
        stream: None,
        share: None,
    }
}

pub fn encoded(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut buf = Vec::new();
    write(&mut buf);
    buf
}

pub fn auth_bytes(method: &str, reason: ReasonCode, data: &str) -> Vec<u8> {
    let data = Some(data.as_bytes());
    encoded(|buf| {
        let packet = mqtt::Auth { reason, method: Some(method), data, ..mqtt::Auth::default() };
        assert!(encode::auth(buf, &packet, u32::MAX));
    })
}

pub fn publish_bytes(version: Version, topic: &str, payload: &[u8], qos: QoS, packet_id: u16) -> Vec<u8> {
    let message: Arc<Message> = publication(topic, payload, qos, 0).to_message();
    let publication = message.borrow();
    encoded(|buf| {
        let publish = PublishOut { packet_id, ..PublishOut::new(version, &publication) };
        encode::publish(buf, &publish).expect("fits");
    })
}

fn authentication(method: Option<&str>, data: Option<&[u8]>) -> String {
    let method = method.map_or(String::new(), |method| format!(" {method}"));
    data.map_or(method.clone(), |data| format!("{method} {}", data.escape_ascii()))
}

/// Formats packets as text that tests can compare.
pub fn packets(mut bytes: &[u8], version: Version) -> Vec<String> {
    use mqtt::Packet;
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let len = mqtt::frame_len(bytes, u32::MAX).expect("a packet").expect("a whole packet");
        let packet = mqtt::decode_from_server(&bytes[..len], version).expect("a valid packet");
        let name = packet.name();
        all.push(match packet {
            Packet::Publish(p) => format!(
                "PUBLISH {} {} q{} id {}{}{}",
                p.topic,
                p.payload.escape_ascii(),
                p.qos as u8,
                p.packet_id,
                if p.dup { " dup" } else { "" },
                p.expiry_s.map_or(String::new(), |s| format!(" expiry {s}"))
            ),
            Packet::PubAck(a) | Packet::PubRec(a) | Packet::PubRel(a) | Packet::PubComp(a) => {
                format!("{name} {} {:02x}", a.packet_id, a.reason.as_u8())
            }
            Packet::ConnAck(a) => {
                format!("CONNACK {:02x}{}", a.reason.as_u8(), authentication(a.auth_method, a.auth_data))
            }
            Packet::Auth(a) => {
                format!("AUTH {:02x}{}", a.reason.as_u8(), authentication(a.method, a.data))
            }
            Packet::Disconnect(d) => format!("DISCONNECT {:02x}", d.reason.as_u8()),
            Packet::SubAck(a) | Packet::UnsubAck(a) => format!("{name} {}", a.packet_id),
            _ => name.into(),
        });
        bytes = &bytes[len..];
    }
    all
}
