//! The way of a CONNECT through the log, until its client id is claimed or the connection is refused.

use std::sync::Arc;
use std::time::Duration;

use cluster::raft::{Abandoned, Applied};
use mqtt::ReasonCode;
use session::{AuthenticationWait, Conn, Reason};
use state::{Command, FENCED_CLAIMS_LEVEL, Incarnation, LOGINS_LEVEL, LogIn, NodeId, Outcome};
use util::env::{self, Instant};

use super::Broker;
use super::connect::Claimed;
use super::devices::refuse_rival;
use super::lease_loss::refuse_without_lease;

/// How long after CONNECT a stale claim is proposed again. Early on, the other claim is most likely an older one that this
/// node had not applied yet. Later, the client has probably given up and connected elsewhere, and a close is not always
/// visible before CONNACK.
pub(super) const RETRY_WINDOW: Duration = Duration::from_secs(1);

const SUPERSEDED: &str = "a newer connection of this client was accepted in the meantime";

/// A connection that waits for its client id.
pub(super) struct PendingClaim {
    conn: Arc<Conn>,
    log_in: LogIn,
    /// This node assigned the client id.
    assigned: bool,
    /// The claim displaces no connection of another node that is newer than this.
    seen: Incarnation,
    retry_until: Instant,
    /// The node of the connection that it displaces has had its chance to commit a DISCONNECT.
    has_flushed: bool,
}

impl PendingClaim {
    /// Call this before CONNECT waits for anything but its authentication.
    pub(super) fn new(
        broker: &Broker,
        conn: Arc<Conn>,
        log_in: LogIn,
        assigned: bool,
        waited: Option<AuthenticationWait>,
    ) -> Self {
        let AuthenticationWait { seen, elapsed_ms } = waited.unwrap_or_else(|| AuthenticationWait {
            seen: broker.state().sessions().last_incarnation(),
            elapsed_ms: 0,
        });
        let retry_until = env::now() + RETRY_WINDOW.saturating_sub(Duration::from_millis(elapsed_ms));
        Self { conn, log_in, assigned, seen, retry_until, has_flushed: false }
    }

    /// Proposes the claim, and answers CONNECT once it is applied.
    pub(super) fn propose(mut self, broker: &Arc<Broker>) {
        // If this takes too long, the client is refused meanwhile and may connect elsewhere. Then this claim
        // must not follow that one. If it is in a log already, `let_in` releases the client id.
        broker.lease_loss.claim_begins(&self.conn);
        if let Some(node) = self.node_to_flush(broker) {
            self.has_flushed = true;
            return broker.flushes.request(broker, node, Box::new(move |broker| self.resume(broker)));
        }
        let level = broker.state().cluster().feature_level();
        let command = match level {
            FENCED_CLAIMS_LEVEL.. => Command::FencedLogIn { log_in: self.log_in.clone(), seen: self.seen },
            LOGINS_LEVEL.. => Command::LogIn(self.log_in.clone()),
            _ => Command::Claim(self.log_in.claim.clone()),
        };
        let (waiting, applier) = (self.conn.clone(), broker.clone());
        broker.propose_while(
            command,
            Box::new(move || !waiting.is_closing()),
            Box::new(move |result| self.applied(&applier, result)),
        );
    }

    /// The node whose connection this claim would end with a will. The client may have sent DISCONNECT there a moment
    /// ago, which discards the will only if it is committed first [MQTT-3.14.4-3].
    fn node_to_flush(&self, broker: &Broker) -> Option<NodeId> {
        let node = {
            let state = broker.state();
            let may_flush = !self.has_flushed && state.cluster().feature_level() >= FENCED_CLAIMS_LEVEL;
            may_flush.then(|| state.sessions().node_of_displaced_will(&self.log_in))??
        };
        // The clients of a node that has just died must not wait for it.
        (node == broker.me() || broker.wiring()?.forwarder.is_connected(node)).then_some(node)
    }

    /// Continues after a flush or a stale claim. Later CONNECTs on this node may have overtaken this one.
    fn resume(self, broker: &Arc<Broker>) {
        let current = broker.clients.get(&self.log_in.claim.client);
        if self.conn.is_closing() || current.is_some_and(|current| current.id() > self.conn.id()) {
            broker.lease_loss.claim_ended(&self.conn);
            return self.conn.handshake().refuse(Reason::new(ReasonCode::ServerUnavailable, SUPERSEDED));
        }
        self.propose(broker);
    }

    fn applied(mut self, broker: &Arc<Broker>, result: Result<Applied, Abandoned>) {
        broker.lease_loss.claim_ended(&self.conn);
        let Ok(applied) = result else { return self.conn.handshake().refuse(ReasonCode::ServerUnavailable) };
        match applied.outcome {
            Outcome::Claimed { incarnation, session_present } => {
                self.claimed(broker, incarnation, session_present);
            }
            Outcome::Occupied(rival) => refuse_rival(&self.conn, rival),
            Outcome::Stale if env::now() < self.retry_until => {
                self.seen = broker.state().sessions().last_incarnation();
                self.resume(broker);
            }
            Outcome::Stale => {
                self.conn.handshake().refuse(Reason::new(ReasonCode::ServerUnavailable, SUPERSEDED))
            }
            _ => self.conn.handshake().refuse(ReasonCode::UnspecifiedError),
        }
    }

    fn claimed(self, broker: &Arc<Broker>, incarnation: Incarnation, session_present: bool) {
        let Self { conn, log_in: LogIn { claim, .. }, assigned, .. } = self;
        let (client, expiry_s) = (claim.client, claim.expiry_s);
        let claimed = Claimed { client, assigned, incarnation, session_present, expiry_s };
        if broker.may_acknowledge() {
            return broker.let_in(&conn, claimed);
        }
        // The claim may have been committed long ago, and the client id claimed elsewhere since. Most
        // often there is just an election, and the lease is back in a moment.
        broker.when_leased(claimed.client.len(), move |broker, leased| {
            let owner = broker.state().sessions().owner(&claimed.client);
            if leased && owner.is_some_and(|(.., current)| current == incarnation) {
                return broker.let_in(&conn, claimed);
            }
            broker.give_up(&claimed.client, incarnation);
            refuse_without_lease(&conn);
        });
    }
}
