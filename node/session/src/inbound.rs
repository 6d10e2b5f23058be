//! Decodes what a client sends, and calls the broker.

mod aliases;
mod authentication;
mod connecting;
mod lookahead;
mod partial;
mod publishing;
mod quota;
mod requests;
mod subscribing;

use std::sync::Arc;

use mqtt::{Ack, DecodeError, Disconnect, Packet, ReasonCode, encode};
use state::{DeliveryStep, QueueSeq};

use self::aliases::Aliases;
use self::authentication::{Authentication, TOO_EARLY};
pub use self::lookahead::{Lookahead, LookaheadCause};
use self::partial::Partial;
use self::publishing::Pace;
use self::requests::Requests;
use self::subscribing::{subscribe_to, unsubscribe_from};
use super::deliver::ClientAck;
use super::{Cause, Conn, Ended, Event, Metric, PacketKind, Reason, admission};
use crate::overhead::Counted;

/// A connection is checked at least this often, to free what it does not need.
const IDLE_CHECK_MS: u64 = 60_000;
/// So many bytes of an incomplete packet show that the client is alive: it can send nothing else while it
/// sends a large packet.
const SIGN_OF_LIFE_BYTES: usize = 1_000;

/// What one connection may do in one turn of its front end, in deliveries. This takes some 10 ms, so a flood
/// delays the other connections by no more. With a smaller budget, messages of a wide fan-out would be
/// written one at a time to each subscriber, with a system call each.
const TURN_BUDGET: i32 = 8_192;
/// The same for a [hurried](Inbound::set_hurried) turn.
const HURRIED_BUDGET: i32 = 128;
/// A packet may cost more than a turn has. The excess is taken off the next turns, but only off this many: a
/// publish to very many subscribers must not stop its client for long.
const DEBT_TURNS: i32 = 16;
/// The cost of a packet, and of each filter in it, besides its deliveries.
const PACKET_COST: usize = 16;

/// What the front end does next with a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// Reads on.
    Open,
    /// Lets other connections have their turn. Then calls [`Inbound::feed`] without bytes before it reads on.
    Yield,
    /// Does not read until [`Inbound::attend`] says otherwise.
    Held,
    /// Stops reading: calls [`Inbound::end`], and lets the client read what is left.
    Over,
    /// As `Over`, because of what the client sent.
    Broken(DecodeError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Waits for CONNECT.
    Fresh,
    /// Waits for the broker to authenticate the client.
    Verifying,
    /// Waits for the client's next AUTH. The CONNECT time-out applies up to here.
    Challenged,
    /// CONNECT was passed to the broker, which has not answered.
    Waiting,
    Open,
    Over,
}

/// The reading side of a connection, owned by its front end.
#[derive(Debug)]
pub struct Inbound {
    partial: Option<Box<Partial>>,
    rare: Option<Box<Rare>>,
    /// The start of the current time-out: when the last packet arrived or the phase began, whichever is
    /// later. Before CONNECT was passed on: when the connection began.
    since_ms: u64,
    keep_alive_s: u16,
    /// The [generation](crate::Service::quota_generation) of the limiters in `rare`.
    quota_generation: u16,
    /// What is left of this turn's budget; below 0: the debt of the next turns.
    budget: i32,
    phase: Phase,
    /// Not read because of its backlog, since `since_ms`, or because it is slowed.
    stalled: bool,
    /// The client has published faster than allowed.
    slowed: bool,
    /// CONNECT asked for a session that ends with the connection.
    expires_at_once: bool,
    /// `Service::connect` was called and `Service::ended` was not.
    known: bool,
    requests: Requests,
    /// A time-out began after the last [`Inbound::check`].
    unchecked: bool,
    hurried: bool,
}

/// State that few connections have, or only at their end.
#[derive(Debug, Default)]
struct Rare {
    aliases: Option<Box<Aliases>>,
    /// The client's own DISCONNECT.
    disconnect: Option<Ended>,
    /// A DISCONNECT behind packets that are not processed yet.
    disconnect_ahead: Option<Ended>,
    has_looked_ahead: bool,
    authentication: Option<Authentication>,
    /// When the client's authorization expires.
    expires_ms: Option<u64>,
    pace: Pace,
    quota: quota::QuotaPace,
    _counted: Counted<Self>,
}

/// The results of one batch of bytes.
struct Batch {
    now_ms: u64,
    steps: Vec<(QueueSeq, DeliveryStep)>,
    packets: u32,
    /// Packets by kind.
    received: [u16; PacketKind::COUNT],
    fault: Option<DecodeError>,
    /// The client has room for more deliveries.
    wants_more: bool,
    /// A limit may be reached that stalls the client.
    check_stall: bool,
}

impl Inbound {
    /// `now_ms`, here and below, is a monotonic clock that the front end chooses.
    pub fn new(now_ms: u64) -> Self {
        Self {
            partial: None,
            rare: None,
            since_ms: now_ms,
            keep_alive_s: 0,
            quota_generation: 0,
            budget: TURN_BUDGET,
            phase: Phase::Fresh,
            stalled: false,
            slowed: false,
            expires_at_once: true,
            known: false,
            requests: Requests::default(),
            unchecked: false,
            hurried: false,
        }
    }

    /// Whether CONNECT is still to be answered with success.
    pub fn is_handshake(&self) -> bool {
        matches!(self.phase, Phase::Fresh | Phase::Verifying | Phase::Challenged | Phase::Waiting)
    }

    /// Whether the client has to send its CONNECT, or the next step of its authentication.
    pub fn awaits_client(&self) -> bool {
        matches!(self.phase, Phase::Fresh | Phase::Challenged)
    }

    /// Starts the front end's turn for this connection.
    pub fn begin_turn(&mut self) {
        let share = if self.hurried { HURRIED_BUDGET } else { TURN_BUDGET };
        self.budget = share.min(self.budget + share);
        self.requests.begin_turn();
    }

    pub fn requests(&self) -> Requests {
        self.requests
    }

    /// A hurried turn takes a few cheap packets, and [yields](Flow::Yield) before an expensive one. The front end must
    /// follow that with a full turn.
    pub fn set_hurried(&mut self, hurried: bool) {
        self.hurried = hurried;
    }

    pub fn is_hurried(&self) -> bool {
        self.hurried
    }

    /// Whether it had to [yield](Flow::Yield) and has packets left. No more need be read before these are
    /// processed.
    pub fn is_behind(&self) -> bool {
        self.budget <= 0 && self.keeps_bytes()
    }

    /// Whether it keeps bytes: unprocessed packets, or the beginning of one.
    pub fn keeps_bytes(&self) -> bool {
        self.partial.is_some()
    }

    pub fn is_over(&self) -> bool {
        self.phase == Phase::Over
    }

    /// Processes what was read. While the connection is held, or when the turn's budget is spent, bytes are
    /// kept unprocessed. The front end hands over only what it had already read, which bounds them.
    pub fn feed(&mut self, conn: &Arc<Conn>, bytes: &[u8], now_ms: u64) -> Flow {
        if !bytes.is_empty() {
            conn.context().counters.add(Metric::BytesReceived, bytes.len() as u64);
            conn.traffic.add_bytes_received(bytes.len());
        }
        let mut batch = Batch::new(now_ms);
        let mut rest = bytes;
        while self.keeps_bytes() && self.may_process() {
            if !self.complete_first(conn, &mut rest, &mut batch) {
                self.note_activity(bytes, now_ms);
                return self.finish_batch(conn, batch);
            }
            let Some(mut partial) = self.partial.take() else { break };
            let used = self.run(conn, &partial.bytes, &mut batch);
            partial.pass_overdraft(conn);
            if used < partial.bytes.len() {
                partial.consume(used);
                self.partial = Some(partial);
            }
        }
        if !self.keeps_bytes() {
            let used = self.run(conn, rest, &mut batch);
            rest = &rest[used..];
        }
        if !rest.is_empty() && self.phase != Phase::Over {
            self.keep(rest);
        }
        if self.has_early_packet() {
            self.fail(conn, TOO_EARLY, &mut batch);
        }
        self.note_activity(bytes, now_ms);
        self.finish_batch(conn, batch)
    }

    fn note_activity(&mut self, bytes: &[u8], now_ms: u64) {
        if bytes.len() >= SIGN_OF_LIFE_BYTES {
            self.note_unread(now_ms);
        }
    }

    /// Restarts the keep-alive, because the client has sent something that is not processed yet.
    pub fn note_unread(&mut self, now_ms: u64) {
        if self.phase == Phase::Open && !self.stalled {
            self.since_ms = now_ms;
        }
    }

    /// Called after a wake-up: continues with what was held up.
    pub fn attend(&mut self, conn: &Arc<Conn>, now_ms: u64) -> Flow {
        self.begin_turn();
        self.sync_phase(conn, now_ms);
        self.end_throttling(conn, now_ms);
        if self.stalled && !self.slowed && !conn.backpressure().must_stall() {
            self.stalled = false;
            self.unchecked = true;
            if self.phase == Phase::Open {
                // The keep-alive was suspended.
                self.since_ms = now_ms;
            }
        }
        if self.phase == Phase::Open {
            self.unchecked |= conn.deliveries().retry_waiting();
            let service = &conn.context().service;
            let skipped = conn.queued().take_skipped();
            if !skipped.is_empty() {
                let steps: Vec<_> = skipped.into_iter().map(|seq| (seq, DeliveryStep::Done)).collect();
                service.progress(conn, &steps);
            }
            if conn.take_wants_more() {
                service.wants_more(conn);
            }
        }
        self.feed(conn, &[], now_ms)
    }

    /// Called after the front end itself has answered the client, below MQTT. A client that does not read
    /// such answers is not read either. They do not count for the keep-alive.
    pub fn answered(&mut self, conn: &Arc<Conn>, now_ms: u64) -> Flow {
        if self.accepts_packets() {
            self.stall_if_overloaded(conn);
            if self.stalled && self.phase == Phase::Open {
                self.since_ms = now_ms;
            }
        }
        self.finish_batch(conn, Batch::new(now_ms))
    }

    /// Whether [`check`](Self::check) must be called before its time.
    pub fn must_check(&self) -> bool {
        self.unchecked
    }

    /// Enforces the time-outs. Returns when to call it again; `None`: the connection is over.
    pub fn check(&mut self, conn: &Arc<Conn>, now_ms: u64) -> Option<u64> {
        self.sync_phase(conn, now_ms);
        self.unchecked = false;
        let limits = conn.limits();
        let deadline_ms = match self.phase {
            Phase::Over => return None,
            Phase::Waiting => Some(self.since_ms + u64::from(limits.answer_timeout_ms)),
            // A slowed client is unread through no fault of its reading. That ends by itself, except at a rate of 0:
            // there the connection would outlive its client, because only a read detects the close.
            Phase::Open if self.slowed => {
                self.blocked_since_ms().map(|since_ms| since_ms + u64::from(limits.stall_timeout_ms))
            }
            Phase::Open if self.stalled => Some(self.since_ms + u64::from(limits.stall_timeout_ms)),
            // One and a half times the Keep Alive [MQTT-3.1.2-22].
            Phase::Open if self.keep_alive_s > 0 => Some(self.since_ms + u64::from(self.keep_alive_s) * 1500),
            Phase::Open => None,
            _ => Some(self.since_ms + u64::from(limits.connect_timeout_ms)),
        };
        let renewal_ms = self.reauthentication_deadline_ms(limits);
        if renewal_ms.is_some_and(|renewal_ms| now_ms >= renewal_ms) {
            self.turn_away(conn, authentication::STALLED);
            return None;
        }
        let expires_ms = self.rare.as_ref().and_then(|rare| rare.expires_ms);
        if expires_ms.is_some_and(|expires_ms| now_ms >= expires_ms) {
            self.expire(conn);
            return None;
        }
        let idle_ms = now_ms + IDLE_CHECK_MS;
        if deadline_ms.is_none_or(|deadline_ms| now_ms < deadline_ms) {
            conn.shrink();
            let slowed_ms = self.slowed_until_ms(conn, now_ms);
            let memory_ms = self.check_memory(conn, now_ms);
            if self.is_over() {
                return None;
            }
            let next_ms =
                [deadline_ms, renewal_ms, slowed_ms, expires_ms, memory_ms].into_iter().flatten().min();
            return Some(next_ms.map_or(idle_ms, |next_ms| next_ms.min(idle_ms)));
        }
        let (metric, code) = match self.phase {
            Phase::Verifying | Phase::Waiting => {
                conn.handshake().refuse(ReasonCode::ServerUnavailable);
                self.phase = Phase::Over;
                return None;
            }
            Phase::Fresh | Phase::Challenged => (Metric::ConnectTimeouts, ReasonCode::KeepAliveTimeout),
            _ if self.slowed => {
                conn.context().counters.increment(Metric::StallTimeouts);
                self.close(conn, Reason::new(ReasonCode::QuotaExceeded, quota::BLOCKED));
                return None;
            }
            _ if self.stalled => (Metric::StallTimeouts, ReasonCode::QuotaExceeded),
            _ => (Metric::KeepAliveTimeouts, ReasonCode::KeepAliveTimeout),
        };
        conn.context().counters.increment(metric);
        self.close(conn, code);
        None
    }

    /// Closes the connection because of what the client did.
    fn close<'a>(&mut self, conn: &Arc<Conn>, reason: impl Into<Reason<'a>>) {
        conn.close(Cause::Lost, reason);
        self.phase = Phase::Over;
    }

    /// Called when the connection is over: tells the broker, once.
    pub fn end(&mut self, conn: &Arc<Conn>) {
        self.phase = Phase::Over;
        let (disconnect, disconnect_ahead) =
            self.rare.take().map_or((None, None), |rare| (rare.disconnect, rare.disconnect_ahead));
        let closed = conn.out.lock().stage.stop();
        // From here on it cannot be accepted.
        let accepted = conn.is_accepted();
        if accepted && disconnect.is_none() && self.stalled {
            self.count_unprocessed(conn);
        }
        self.partial = None;
        let disconnect = if closed.is_none() { disconnect.or(disconnect_ahead) } else { disconnect };
        conn.trace(|| {
            Event::here("closed").saying(match (disconnect, closed) {
                (Some(_), _) => "by the client",
                (None, Some(Cause::TakenOver)) => "taken over",
                (None, Some(Cause::Server)) => "by this node",
                (None, Some(Cause::Lost)) => "by this node, after a client error",
                (None, None) => "connection lost or closed without DISCONNECT",
            })
        });
        if !std::mem::take(&mut self.known) {
            return;
        }
        let why = disconnect.unwrap_or(Ended::Closed(closed.unwrap_or(Cause::Lost)));
        if accepted {
            let counters = &conn.context().counters;
            counters.decrement(Metric::Connections);
            counters.increment(match why {
                Ended::Disconnect { .. } => Metric::EndedByClient,
                Ended::Closed(Cause::Lost) => Metric::EndedLost,
                Ended::Closed(Cause::TakenOver) => Metric::EndedTakenOver,
                Ended::Closed(Cause::Server) => Metric::EndedByServer,
            });
        }
        conn.context().service.ended(conn, why);
    }

    fn may_process(&self) -> bool {
        self.accepts_packets() && self.budget > 0
    }

    /// Whether packets of the client may be processed.
    fn accepts_packets(&self) -> bool {
        matches!(self.phase, Phase::Fresh | Phase::Challenged | Phase::Open) && !self.stalled
    }

    fn spend(&mut self, cost: usize) {
        let cost = i32::try_from(cost).unwrap_or(i32::MAX);
        self.budget = self.budget.saturating_sub(cost).max(-DEBT_TURNS * TURN_BUDGET);
    }

    /// Updates the phase after what other threads did to the connection.
    fn sync_phase(&mut self, conn: &Arc<Conn>, now_ms: u64) {
        if self.phase != Phase::Over && conn.is_closing() {
            self.phase = Phase::Over;
        } else if self.phase == Phase::Waiting && conn.is_accepted() {
            self.phase = Phase::Open;
            self.since_ms = now_ms;
            self.unchecked = true;
        } else {
            self.follow_authentication(conn, now_ms);
        }
    }

    /// Processes complete packets while it may. Returns how many bytes they had.
    fn run(&mut self, conn: &Arc<Conn>, bytes: &[u8], batch: &mut Batch) -> usize {
        let mut used = 0;
        while used < bytes.len() && self.may_process() {
            let rest = &bytes[used..];
            if self.phase == Phase::Fresh && !mqtt::is_connect(rest[0]) {
                // Fail at the first byte: a client of another protocol may never send a complete packet.
                self.fail(conn, mqtt::NO_CONNECT, batch);
                break;
            }
            if self.requests.is_subscribing() && mqtt::is_publish(rest[0]) {
                // A subscription takes effect when it is applied from the log, for the client's own messages
                // too. A client that subscribes and publishes at once expects its own message.
                self.stalled = conn.backpressure().wait_for_subscriptions();
                self.requests.set_subscribing(self.stalled);
                if self.stalled {
                    break;
                }
            }
            if mqtt::is_subscription(rest[0])
                && self.phase == Phase::Open
                && conn.backpressure().wait_for_publishes()
            {
                // The new subscription must not get earlier publishes, except as retained messages.
                self.stalled = true;
                break;
            }
            match mqtt::frame_len(rest, conn.limits().packet_max_bytes) {
                Ok(Some(len)) if len <= rest.len() => {
                    if self.hurried && self.fan_out(conn, &rest[..len]) > HURRIED_BUDGET as usize {
                        self.budget = 0;
                        break;
                    }
                    if mqtt::is_publish(rest[0]) && self.waits_for_quota(conn, batch.now_ms) {
                        break;
                    }
                    used += len;
                    batch.packets += 1;
                    // Cannot overflow: a turn has fewer packets than that.
                    batch.received[PacketKind::of(rest[0]).index()] += 1;
                    self.packet(conn, &rest[..len], batch);
                }
                Ok(_) => break,
                Err(fault) => self.fail(conn, fault, batch),
            }
        }
        used
    }

    /// Ends a batch: makes the calls that are needed once per batch.
    fn finish_batch(&mut self, conn: &Arc<Conn>, mut batch: Batch) -> Flow {
        let context = conn.context();
        if batch.packets > 0 {
            context.counters.add_received(&batch.received);
            conn.traffic.add_packets_received(&batch.received);
        }
        if !batch.steps.is_empty() {
            context.service.progress(conn, &batch.steps);
            batch.wants_more |= batch.steps.iter().any(|(_, step)| *step != DeliveryStep::Received);
        }
        if batch.wants_more {
            conn.take_wants_more();
            context.service.wants_more(conn);
        }
        let was_held = matches!(self.phase, Phase::Verifying | Phase::Waiting);
        self.sync_phase(conn, batch.now_ms);
        match self.phase {
            Phase::Over => batch.fault.or(self.authentication_fault()).map_or(Flow::Over, Flow::Broken),
            Phase::Verifying | Phase::Waiting => Flow::Held,
            _ => {
                if !self.stalled && batch.packets > 0 {
                    self.stall_if_overloaded(conn);
                }
                self.reserve_partial(conn, batch.now_ms);
                if self.stalled {
                    Flow::Held
                } else if self.is_behind() || (was_held && self.keeps_bytes()) {
                    // CONNECT may have been answered after the packets behind it were kept.
                    Flow::Yield
                } else {
                    Flow::Open
                }
            }
        }
    }

    fn stall_if_overloaded(&mut self, conn: &Arc<Conn>) {
        // The stall time-out starts at `since_ms`, which is the time of what caused it.
        self.stalled |= conn.backpressure().must_stall();
    }

    fn fail(&mut self, conn: &Arc<Conn>, fault: DecodeError, batch: &mut Batch) {
        conn.context().counters.protocol_error(fault.reason);
        if let Some(version) = fault.connack.filter(|_| self.phase == Phase::Fresh) {
            conn.handshake().record_version(version);
        }
        self.close(conn, Reason::new(fault.reason, fault.what));
        batch.fault = Some(fault);
    }

    fn packet(&mut self, conn: &Arc<Conn>, bytes: &[u8], batch: &mut Batch) {
        if self.phase == Phase::Open {
            self.since_ms = batch.now_ms;
        }
        self.spend(PACKET_COST);
        self.requests.note(bytes[0]);
        let version = (self.phase != Phase::Fresh).then(|| conn.version());
        let result = if self.phase == Phase::Challenged && !mqtt::may_precede_connack(bytes[0]) {
            Err(TOO_EARLY)
        } else if let Some(version) = version.filter(|_| mqtt::is_publish(bytes[0])) {
            self.publish(conn, bytes, version, batch)
        } else {
            mqtt::decode(bytes, version).and_then(|packet| {
                admission::check(&packet, conn.limits())?;
                self.dispatch(conn, packet, bytes, batch)
            })
        };
        if let Err(fault) = result {
            self.fail(conn, fault, batch);
        } else if batch.check_stall {
            batch.check_stall = false;
            self.stall_if_overloaded(conn);
        }
    }

    fn dispatch(
        &mut self,
        conn: &Arc<Conn>,
        packet: Packet<'_>,
        bytes: &[u8],
        batch: &mut Batch,
    ) -> Result<(), DecodeError> {
        match packet {
            Packet::PubAck(ack) => client_ack(conn, ClientAck::Ack, &ack, batch),
            Packet::PubRec(ack) => client_ack(conn, ClientAck::Rec, &ack, batch),
            Packet::PubComp(ack) => client_ack(conn, ClientAck::Comp, &ack, batch),
            Packet::PubRel(ack) => {
                conn.trace(|| Event::received("PUBREL").of(ack.packet_id, ack.reason));
                if conn.is_persistent() {
                    batch.check_stall |= conn.acks().begin_request(0);
                    conn.context().service.release(conn, ack.packet_id);
                } else {
                    conn.acks().release(ack.packet_id);
                }
                Ok(())
            }
            Packet::PingReq => {
                conn.with_out(|out| out.append(encode::pingresp));
                Ok(())
            }
            Packet::Subscribe(subscribe) => {
                self.spend(PACKET_COST * subscribe.filters.len());
                self.requests.set_subscribing(conn.is_persistent());
                subscribe_to(conn, &subscribe, batch);
                Ok(())
            }
            Packet::Unsubscribe(unsubscribe) => {
                self.spend(PACKET_COST * unsubscribe.filters.len());
                self.requests.set_subscribing(conn.is_persistent());
                unsubscribe_from(conn, &unsubscribe, batch)
            }
            Packet::Disconnect(disconnect) => self.disconnect(conn, &disconnect),
            Packet::Connect(connect) if self.phase == Phase::Fresh => {
                self.connect(conn, &connect, bytes, batch.now_ms)
            }
            // [MQTT-3.1.0-2]
            Packet::Connect(_) => Err(DecodeError::protocol("duplicate CONNECT")),
            Packet::Auth(auth) => self.auth(conn, &auth, batch.now_ms),
            _ => Err(DecodeError::protocol("packet type is only valid from a server")),
        }
    }

    fn disconnect(&mut self, conn: &Arc<Conn>, disconnect: &Disconnect<'_>) -> Result<(), DecodeError> {
        let why = self.ending_by(conn, disconnect)?;
        conn.trace(|| Event { reason: Some(disconnect.reason), ..Event::received("DISCONNECT") });
        let was_open = conn.out.lock().stage.leave();
        if was_open {
            self.rare.get_or_insert_default().disconnect = Some(why);
        }
        self.phase = Phase::Over;
        Ok(())
    }

    fn ending_by(&self, conn: &Conn, disconnect: &Disconnect<'_>) -> Result<Ended, DecodeError> {
        if self.expires_at_once && disconnect.session_expiry_s.is_some_and(|s| s != 0) {
            // [MQTT-3.14.2.2.2]
            return Err(DecodeError::protocol(
                "DISCONNECT cannot set a session expiry if it was 0 in CONNECT",
            ));
        }
        Ok(Ended::Disconnect {
            // [MQTT-3.14.4-3]
            with_will: disconnect.reason != ReasonCode::Success,
            expiry_s: disconnect.session_expiry_s.map(|s| s.min(conn.limits().session_expiry_max_s)),
        })
    }
}

impl Batch {
    fn new(now_ms: u64) -> Self {
        Self {
            now_ms,
            steps: Vec::new(),
            packets: 0,
            received: [0; PacketKind::COUNT],
            fault: None,
            wants_more: false,
            check_stall: false,
        }
    }
}

fn client_ack(
    conn: &Arc<Conn>,
    kind: ClientAck,
    ack: &Ack<'_>,
    batch: &mut Batch,
) -> Result<(), DecodeError> {
    conn.trace(|| {
        let name = match kind {
            ClientAck::Ack => "PUBACK",
            ClientAck::Rec => "PUBREC",
            ClientAck::Comp => "PUBCOMP",
        };
        Event::received(name).of(ack.packet_id, ack.reason)
    });
    let wants_more = conn
        .deliveries()
        .acknowledged(kind, ack, &mut batch.steps)
        .map_err(|reason| DecodeError::new(reason, "unexpected acknowledgement type for this delivery"))?;
    batch.wants_more |= wants_more;
    Ok(())
}
