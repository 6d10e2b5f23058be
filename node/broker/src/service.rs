//! Handles what connections ask of the broker: authenticates clients, and checks what they may do.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use auth::{Access, Ask, Denied, Failure, Login, Outcome, Password, Principal, TOO_MANY, Verdict};
use mqtt::{Connect, Publication, QoS, ReasonCode, Version};
use serde_json::json;
use session::{
    AckTicket, AuthStep, Cause, Conn, ConnectRequest, Ended, Event, LogIn, Metric, Reason, Service,
    SubscribeItem, Unacknowledged,
};
use state::{Change, DeliveryStep, QueueSeq};
use util::env;

use super::delayed::NotDelayed;
use super::{Broker, CONSUMER_PREFIX};
use crate::audit::Refusal;
use crate::tap::event;
use crate::trace::Tracer;

const BANNED: Failure = Failure::new(ReasonCode::Banned, "banned");
const NOT_PROVED: Failure = Failure::new(ReasonCode::NotAuthorized, "the client has not proved who it is");
const UNKNOWN: Failure = Failure::new(ReasonCode::BadUserNameOrPassword, "a wrong user name or password");
const EXPIRED: Failure = Failure::new(ReasonCode::NotAuthorized, "the authorization has expired");
const NOT_ITS_ID: Failure =
    Failure::new(ReasonCode::ClientIdentifierNotValid, "a client id that the user may not have");
const WILL_DENIED: Failure = Failure::new(ReasonCode::NotAuthorized, "a will that no rule allows");

/// The broker as its connections see it.
pub struct Front {
    broker: Arc<Broker>,
    access: ArcSwap<Access>,
    tracer: Option<Arc<Tracer>>,
}

impl Front {
    pub fn new(broker: Arc<Broker>, access: Access) -> Self {
        Self { broker, access: ArcSwap::from_pointee(access), tracer: None }
    }

    /// How clients are authenticated at present.
    pub fn access(&self) -> Arc<Access> {
        self.access.load_full()
    }

    /// Changes how clients are authenticated. Connected clients stay.
    pub fn set_access(&self, access: Access) {
        access.take_over_failures(&self.access.load());
        self.access.store(Arc::new(access));
    }

    /// Reports events of connections to `tracer`, while it wants them.
    #[must_use]
    pub fn traced_by(self, tracer: Arc<Tracer>) -> Self {
        Self { tracer: Some(tracer), ..self }
    }

    /// Why a client is refused although it has authenticated.
    fn objection(&self, conn: &Conn, request: &ConnectRequest<'_>) -> Option<Failure> {
        let user = conn.principal().map(|principal| &*principal.name);
        if self.broker.is_banned(conn, request.client_id, user) {
            return Some(BANNED);
        }
        if user.is_none() && !self.access.load().admits_anonymous() {
            return Some(NOT_PROVED);
        }
        if !self.access.load().admits_id(request.client_id, user)
            || request.client_id.starts_with(CONSUMER_PREFIX)
        {
            return Some(NOT_ITS_ID);
        }
        let will = request.will.as_ref()?;
        let ask = Ask::Publish { topic: will.topic, qos: will.qos, retain: will.retain };
        (!self.broker.permits_as(conn, request.client_id, ask)).then_some(WILL_DENIED)
    }

    fn publish_denied(&self, conn: &Arc<Conn>, ask: Ask<'_>, ticket: Option<AckTicket>) {
        self.broker.note_denied(conn, ask);
        let why = Reason::new(ReasonCode::NotAuthorized, "a publish that no rule allows");
        self.refuse_publish(conn, ticket, why);
    }

    /// Refuses a publish for good. Only a 5.0 client learns why.
    fn refuse_publish(&self, conn: &Arc<Conn>, ticket: Option<AckTicket>, why: Reason<'_>) {
        let Some(ticket) =
            ticket.filter(|_| conn.version() == Version::V5 || self.access.load().denied() == Denied::Ignore)
        else {
            if self.access.load().denied() == Denied::Disconnect {
                conn.close(Cause::Lost, why);
            }
            return;
        };
        // Acknowledgements of 3.x have no error code [MQTT-3.3.5-2].
        let reason = match conn.version() {
            Version::V5 => why.code,
            _ => ReasonCode::Success,
        };
        conn.acks().acknowledge(ticket, reason);
    }
}

/// How long a client's authorization lasts, milliseconds; `None`: as long as it is connected.
fn remaining_ms(principal: &Principal) -> Option<u64> {
    principal.expires_at_ms.map(|at_ms| at_ms.saturating_sub(env::wall_ms()))
}

fn note_refused(broker: &Broker, conn: &Conn, client: &str, user: Option<&str>, why: Failure) {
    broker.client_log.refused(client, conn.address(), why.what);
    broker.refusals.note(|| Refusal {
        event: "login",
        address: conn.peer(),
        client,
        user,
        topic: None,
        reason: &why.what,
    });
}

/// Answers a connection with the result of its client's authentication.
fn judged(broker: &Arc<Broker>, access: &Access, conn: &Arc<Conn>, login: &Login, verdict: Verdict) {
    let success = |principal: Option<Arc<Principal>>, valid_for_ms| {
        conn.handshake().authenticated(Outcome::Success { data: Vec::new(), principal, valid_for_ms });
    };
    let failure = match verdict {
        Verdict::Allow(principal) => match remaining_ms(&principal) {
            Some(0) => EXPIRED,
            valid_for_ms => return success(Some(principal), valid_for_ms),
        },
        // The client gave a user name that nobody knows.
        Verdict::Pass if login.username.is_some() && broker.policy().asks_clients() => UNKNOWN,
        Verdict::Pass if access.admits_anonymous() => return success(None, None),
        Verdict::Pass => NOT_PROVED,
        Verdict::Deny(failure) => failure,
    };
    fail(broker, access, conn, login, failure);
}

/// Answers a connection whose client failed to authenticate. The more often that happened from the same
/// source, the later.
fn fail(broker: &Arc<Broker>, access: &Access, conn: &Arc<Conn>, login: &Login, failure: Failure) {
    note_refused(broker, conn, &login.client_id, login.username.as_deref(), failure);
    let (delay_ms, ban) = access.failed(login, &failure, env::boot_ms());
    let Some(wiring) = broker.wiring() else { return };
    let (broker, conn) = (broker.clone(), conn.clone());
    wiring.runtime.spawn(async move {
        if let Some((banned, for_ms)) = ban {
            let reason = "too many failed log-ins".into();
            let change = Change::Ban { banned, reason, for_ms: Some(for_ms) };
            if let Err(error) = broker.change_settings(change).await {
                tracing::warn!(%error, "cannot ban an address from which too many log-ins failed");
            }
        }
        // A client that guesses passwords waits for each answer.
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        conn.handshake().authenticated(Outcome::Failure(failure));
    });
}

impl Service for Front {
    fn is_draining(&self) -> bool {
        self.broker.is_draining()
    }

    fn authenticate(&self, conn: &Arc<Conn>, step: AuthStep<'_>) {
        let (exchange, data) = match step {
            AuthStep::Continue { exchange, data } => (exchange, data),
            AuthStep::Begin { method, data } => match self.access.load().begin(method) {
                Ok(exchange) => (exchange, data),
                Err(failure) => return conn.handshake().authenticated(Outcome::Failure(failure)),
            },
        };
        let (broker, access, conn) = (self.broker.clone(), self.access(), conn.clone());
        // Read it now: a client that has gone has no address.
        let about = Login {
            client_id: conn.client().into(),
            username: exchange.user().map(Into::into),
            address: conn.address(),
            since_ms: env::boot_ms(),
            ..Login::default()
        };
        let address = about.address.map(|address| address.ip());
        let standing = access.failure_history(address, about.username.as_deref(), about.since_ms);
        let throttled = standing.throttled && !conn.is_accepted();
        let reply = move |outcome| match outcome {
            Outcome::Failure(failure) => fail(&broker, &access, &conn, &about, failure),
            outcome => conn.handshake().authenticated(outcome),
        };
        if throttled {
            return reply(Outcome::Failure(TOO_MANY));
        }
        exchange.step(data, Box::new(reply));
    }

    fn admits_address(&self, address: IpAddr) -> bool {
        !self.broker.state().cluster().is_address_banned(address)
    }

    fn log_in(&self, conn: &Arc<Conn>, connect: &Connect<'_>) -> LogIn {
        // Before any costly work.
        if self.broker.is_banned(conn, connect.client_id, connect.username) {
            note_refused(&self.broker, conn, connect.client_id, connect.username, BANNED);
            return LogIn::Refused(BANNED);
        }
        let certificate = conn.certificate();
        let shows = connect.username.is_some() || connect.password.is_some() || certificate.is_some();
        if !shows || !self.access.load().has_authenticators() {
            return LogIn::Anonymous;
        }
        let (address, since_ms) = (conn.address(), env::boot_ms());
        let from = address.map(|address| address.ip());
        let login = Arc::new(Login {
            client_id: connect.client_id.into(),
            username: connect.username.map(Into::into),
            password: connect.password.map(Password::new),
            since_ms,
            failure_history: self.access.load().failure_history(from, connect.username, since_ms),
            address,
            certificate,
        });
        let (broker, access, conn) = (self.broker.clone(), self.access(), conn.clone());
        let about = login.clone();
        self.access
            .load()
            .judge(login, Box::new(move |verdict| judged(&broker, &access, &conn, &about, verdict)));
        LogIn::Later
    }

    fn connect(&self, conn: &Arc<Conn>, request: &ConnectRequest<'_>) {
        if let Some(failure) = self.objection(conn, request) {
            let user = conn.principal().map(|principal| &*principal.name);
            note_refused(&self.broker, conn, request.client_id, user, failure);
            conn.context().counters.increment(Metric::AuthenticationFailures);
            return conn.handshake().refuse(Reason::new(failure.reason, failure.what));
        }
        conn.trace(|| {
            let who = match conn.principal() {
                Some(principal) => format!("as {:?}, by {}", principal.name, principal.method),
                None => "anonymous".to_owned(),
            };
            Event { client: Some(request.client_id), ..Event::here("authenticated").saying(who) }
        });
        self.broker.connect_from(conn, request);
    }

    fn publish(
        &self,
        conn: &Arc<Conn>,
        publication: &Publication<'_>,
        expiry_s: Option<u32>,
        ticket: Option<AckTicket>,
        packet_id: u16,
    ) -> usize {
        let Publication { topic, qos, retain, .. } = *publication;
        if let Some(ticket) = ticket.filter(|ticket| ticket.is_timed()) {
            self.broker.publish_timer.begin(conn, ticket);
        }
        if conn.context().is_traced() {
            conn.trace(|| received(publication, packet_id));
            if self.tracer.as_ref().is_some_and(|tracer| tracer.explains()) {
                self.broker.explain_publish(conn, publication);
            }
        }
        if let Some(ticket) = ticket
            && self.broker.is_repeated(conn, qos, packet_id)
        {
            conn.acks().acknowledge(ticket, ReasonCode::Success);
            return 0;
        }
        if let Err(why) = self.broker.check_delay(topic) {
            self.broker.note_not_delayed(conn, topic, why);
            match (why, ticket) {
                // The message is valid, so a 3.x client must not take it for accepted: this closes its connection.
                (NotDelayed::Release | NotDelayed::TooLong { .. }, Some(ticket)) => {
                    conn.acks().acknowledge(ticket, why.code())
                }
                _ => self.refuse_publish(conn, ticket, Reason::new(why.code(), &why.to_string())),
            }
            return 0;
        }
        if let Some(ask) = self.broker.denial(conn, topic, qos, retain) {
            self.publish_denied(conn, ask, ticket);
            return 0;
        }
        let publication = Publication {
            expires_at_ms: self.broker.clock().expires_at_ms(expiry_s),
            publisher: conn.client(),
            ..*publication
        };
        self.broker.publish_from(conn, &publication, ticket, packet_id)
    }

    fn acknowledged(&self, conn: &Conn, ticket: AckTicket) {
        self.broker.publish_timer.end(conn, ticket);
    }

    fn release(&self, conn: &Arc<Conn>, packet_id: u16) {
        self.broker.release_from(conn, packet_id);
    }

    fn subscribe(&self, conn: &Arc<Conn>, packet_id: u16, subscription_id: u32, items: &[SubscribeItem<'_>]) {
        self.broker.subscribe_from(conn, packet_id, subscription_id, items);
    }

    fn unsubscribe(&self, conn: &Arc<Conn>, packet_id: u16, filters: &[&str]) {
        self.broker.unsubscribe_from(conn, packet_id, filters);
    }

    fn progress(&self, conn: &Arc<Conn>, steps: &[(QueueSeq, DeliveryStep)]) {
        self.broker.progress_from(conn, steps);
    }

    fn refused(&self, conn: &Arc<Conn>, delivery: Unacknowledged) {
        self.broker.refused_from(conn, &delivery);
    }

    fn wants_more(&self, conn: &Arc<Conn>) {
        if conn.is_persistent() {
            self.broker.pump(conn);
        }
        self.broker.continue_retained(conn);
    }

    fn ended(&self, conn: &Arc<Conn>, why: Ended) {
        self.broker.ended_from(conn, why);
    }

    fn clock_ms(&self) -> u64 {
        self.broker.clock().now_ms()
    }

    fn trace(&self, conn: &Conn, event: &Event<'_>) {
        if let Some(tracer) = &self.tracer {
            tracer.note(conn, event);
        }
    }

    fn dropped(&self, conn: &Conn, message: &Publication<'_>, why: Metric) {
        self.broker.client_log.dropped(conn, why);
        let event = if why == Metric::DroppedExpired { event::EXPIRED } else { event::DROPPED };
        self.broker.tap_event(event, conn, || {
            json!({
                "topic": message.topic,
                "qos": message.qos as u8,
                "publisher": message.publisher,
                "reason": session::drop_reason(why),
            })
        });
    }

    fn monotonic_ms(&self) -> u64 {
        env::boot_ms()
    }

    fn last_incarnation(&self) -> state::Incarnation {
        self.broker.state().sessions().last_incarnation()
    }
}

fn received<'a>(publication: &Publication<'a>, packet_id: u16) -> Event<'a> {
    let Publication { topic, qos, retain, payload, properties, .. } = *publication;
    Event {
        topic: Some(topic),
        qos: Some(qos),
        packet_id: (qos != QoS::AtMostOnce).then_some(packet_id),
        payload: Some(payload),
        properties,
        ..Event::received("PUBLISH").saying(if retain { "to be retained" } else { "" })
    }
}
