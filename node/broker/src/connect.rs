//! CONNECT and the end of a connection. Every client id is claimed through the log, also for clean sessions:
//! the committed claim makes this connection the only owner.

use std::sync::Arc;

use mqtt::{Message, ReasonCode};
use session::{Cause, Conn, ConnectRequest, Ended, Grant, Reason, WillRequest};
use state::{
    Claim, Claimant, Command, Gone, Incarnation, LOGINS_LEVEL, LogIn, LogOff, Outcome, Release, Subscription,
    Will, WillFate,
};
use util::env;

use super::claim::PendingClaim;
use super::lease_loss::{LeaseCheck, refuse_without_lease};
use super::presubscribe::SubscriptionAcl;
use super::{Broker, ChangeFailed};

/// Prefix of the client ids that the server assigns [MQTT-3.1.3-6].
const ASSIGNED_PREFIX: &str = "rk-";

/// A client id that a connection owns according to the log.
pub(super) struct Claimed {
    pub client: Arc<str>,
    /// This node assigned it.
    pub assigned: bool,
    pub incarnation: Incarnation,
    pub session_present: bool,
    pub expiry_s: u32,
}

impl Broker {
    pub(super) fn connect_from(self: &Arc<Self>, conn: &Arc<Conn>, request: &ConnectRequest<'_>) {
        if self.is_stopping() {
            return conn.handshake().refuse(ReasonCode::ServerUnavailable);
        }
        if self.refuses_writes() {
            return conn
                .handshake()
                .refuse(Reason::new(ReasonCode::QuotaExceeded, "the disk of this node is full"));
        }
        let turn = self.check_lease();
        if turn == LeaseCheck::Refuse {
            return refuse_without_lease(conn);
        }
        let assigned = request.client_id.is_empty();
        let client: Arc<str> = if assigned {
            format!("{ASSIGNED_PREFIX}{:016x}{:08x}", env::random_u64(), env::random_u64() as u32).into()
        } else {
            request.client_id.into()
        };
        let claim = Claim {
            client: client.clone(),
            clean_start: request.clean_start,
            expiry_s: request.expiry_s,
            will: request.will.as_ref().map(|will| stored_will(will, &client)),
            claimant: Claimant::client(request.receive_maximum),
        };
        let size = size_of(&claim);
        let log_in = LogIn { claim, login: self.login_of(conn, &client), policy: self.rivals() };
        let pending = PendingClaim::new(self, conn.clone(), log_in, assigned, request.waited);
        if turn == LeaseCheck::Serve {
            return pending.propose(self);
        }
        let waiting = conn.clone();
        self.when_leased(size, move |broker, leased| {
            if waiting.is_closing() {
                // Its client may be connected elsewhere by now, and must not lose that connection.
                return;
            }
            if leased && !broker.is_stopping() {
                pending.propose(broker);
            } else {
                refuse_without_lease(&waiting);
            }
        });
    }

    /// Answers CONNECT with success, and serves the client.
    pub(super) fn let_in(self: &Arc<Self>, conn: &Arc<Conn>, claimed: Claimed) {
        let Claimed { client, assigned, incarnation, session_present, expiry_s } = claimed;
        let queue_head = self.state().sessions().queue_head(&client);
        // A resumed session stays replicated, even if it now ends with the connection. One that an operator prepared
        // is not reported as present.
        let persistent = session_present || expiry_s > 0 || queue_head.is_some();
        // Use the state's copy of the id, so that the node has only one.
        let client = self.state().sessions().client_id(&client).cloned().unwrap_or(client);
        let presubscribed = self.is_presubscribed(conn, &client, session_present);
        if presubscribed {
            conn.handshake().hold_output();
        }
        let granted = conn.handshake().accept(Grant {
            client_id: client.clone(),
            assigned,
            incarnation,
            session_present,
            persistent,
            expiry_s,
            queue_head: queue_head.unwrap_or(0),
        });
        if !granted {
            // The client left before its claim was committed.
            return self.give_up(&client, incarnation);
        }
        // Register first, then check ownership again: an earlier takeover, or an earlier end of this epoch,
        // could not see this connection.
        self.clients.insert(conn.clone());
        let owner = self.state().sessions().owner(&client);
        if !self.is_alive() {
            conn.close(Cause::Server, ReasonCode::ServerShuttingDown);
        } else if owner.is_none_or(|(.., current)| current != incarnation) {
            conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver);
        }
        if conn.is_closing() {
            // Its end may have been handled before it was registered.
            return self.clients.leave(conn);
        }
        let of_servers = self.state().sessions().server_subscriptions(&client);
        for Subscription { filter, options, id } in of_servers {
            if SubscriptionAcl::new(self, conn).permits_filter(&filter) {
                self.sys_subscribers.join(conn, &filter, options, id, false);
            }
        }
        self.client_log.connected(conn);
        self.publish_connected(conn);
        if self.is_unwanted(conn) {
            return conn.close(Cause::Server, ReasonCode::AdministrativeAction);
        }
        if presubscribed {
            self.presubscribe_soon(conn);
        }
        self.pump(conn);
    }

    pub(super) fn ended_from(self: &Arc<Self>, conn: &Arc<Conn>, why: Ended) {
        let Some((client, incarnation)) = conn.claim() else { return };
        let has_disconnected = matches!(why, Ended::Disconnect { .. });
        match conn.publish_order().lock().as_mut() {
            Some(order) if has_disconnected => order.disconnect(),
            Some(order) => order.connection_lost(),
            None => {}
        }
        self.clients.leave(conn);
        self.client_log.ended(conn, why);
        self.publish_disconnected(conn, why);
        let unacknowledged = self.unacknowledged_shared(conn);
        self.drop_subscriptions(conn);
        for (filter, message) in unacknowledged {
            self.reassign(&filter, &message);
        }
        if why == Ended::Closed(Cause::TakenOver) {
            return;
        }
        if let Some(progress) = self.progress.take(client, incarnation) {
            self.propose_progress(progress);
        }
        let (will, expiry_s) = match why {
            Ended::Disconnect { with_will: false, expiry_s } => (WillFate::Discard, expiry_s),
            Ended::Disconnect { with_will: true, expiry_s } => (WillFate::Fire, expiry_s),
            Ended::Closed(_) => (WillFate::Fire, None),
        };
        let sent = conn.is_persistent().then(|| conn.stored().next_seq());
        let release = Release { client: client.clone(), incarnation, will, expiry_s, sent };
        let log_off = self.log_off(release, gone(why));
        // With the policy `refuse`, the client could not connect to another node before this is committed.
        if self.state().sessions().leaves_nothing(client, incarnation) && !self.rivals().refuse {
            self.propose_deferred(log_off);
            return conn.disconnect_recorded();
        }
        let conn = conn.clone();
        // Whether it was committed or abandoned, the client has nothing more to wait for.
        let done = Box::new(move |_| conn.disconnect_recorded());
        self.propose_while(log_off, Box::new(|| true), done);
    }

    /// Ends a client's connection, on whatever node, and its session: claims the client id for nobody, with a
    /// clean start. In a cluster with nodes of older releases this node gets it, and releases it.
    ///
    /// # Errors
    /// This node's epoch ended before the outcome was known.
    pub async fn end_session(self: &Arc<Self>, client: &str) -> Result<(), ChangeFailed> {
        let client: Arc<str> = client.into();
        let claim = Claim {
            client: client.clone(),
            clean_start: true,
            expiry_s: 0,
            will: None,
            claimant: Claimant::Nobody,
        };
        let applied = self.propose_and_wait(Command::Claim(claim)).await?;
        let Outcome::Claimed { incarnation, .. } = applied.outcome else { return Ok(()) };
        let will = WillFate::Discard;
        self.change(Command::Release { client, incarnation, will, expiry_s: None, sent: None }).await
    }

    /// Releases a client id that was claimed for a connection that ended meanwhile.
    pub(super) fn give_up(&self, client: &Arc<str>, incarnation: Incarnation) {
        let (client, will) = (client.clone(), WillFate::Fire);
        let release = Release { client, incarnation, will, expiry_s: None, sent: None };
        self.propose_quietly(self.log_off(release, Gone::Lost));
    }

    /// Whether all nodes understand the commands that say who a client is.
    pub(super) fn knows_logins(&self) -> bool {
        self.state().cluster().feature_level() >= LOGINS_LEVEL
    }

    fn log_off(&self, release: Release, why: Gone) -> Command {
        if self.knows_logins() {
            return Command::LogOff(LogOff { release, why, at_ms: env::wall_ms() });
        }
        let Release { client, incarnation, will, expiry_s, sent } = release;
        Command::Release { client, incarnation, will, expiry_s, sent }
    }
}

fn gone(why: Ended) -> Gone {
    match why {
        Ended::Disconnect { .. } => Gone::Disconnect,
        Ended::Closed(Cause::Lost) => Gone::Lost,
        Ended::Closed(Cause::TakenOver) => Gone::TakenOver,
        Ended::Closed(Cause::Server) => Gone::Server,
    }
}

/// About how many bytes a claim holds.
fn size_of(claim: &Claim) -> usize {
    claim.client.len() + claim.will.as_ref().map_or(0, |will| will.message.payload.len())
}

fn stored_will(will: &WillRequest<'_>, client: &Arc<str>) -> Will {
    Will {
        message: Arc::new(Message {
            topic: will.topic.into(),
            payload: will.payload.into(),
            properties: will.properties.into(),
            qos: will.qos,
            retain: will.retain,
            expires_at_ms: 0,
            publisher: (&**client).into(),
        }),
        expiry_s: will.expiry_s,
        delay_s: will.delay_s,
    }
}
