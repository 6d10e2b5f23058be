//! CONNECT, after authentication. Every client id is claimed through the log, also for clean sessions: the committed claim
//! makes this connection the only owner.
//!
//! The steps follow each other in this file: `connect`, `claim`, `claim_applied`, `confirm`, `accept`. Where one has to
//! wait, for the lease, for another node or for the log, it hands its [`PendingConnect`] to the next.

pub mod conflicts;
pub mod disconnect;
pub mod drain;
pub mod events;
pub mod flush;
pub mod rebalance;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use accounting::{Owner, Requester};
use cluster::raft::{Abandoned, Applied};
use mqtt::{Message, ReasonCode};
use parking_lot::Mutex;
use session::{AuthenticationWait, Cause, Conn, ConnectRequest, Grant, Reason, WillRequest};
use state::{
    Claim, Claimant, Command, Conflict, Gone, Incarnation, NodeId, Outcome, Release, Unchanged, Will,
    WillFate,
};
use util::env::{self, Instant};

use self::disconnect::log_off;
use self::events::ConnectionEvents;
use self::flush::Flushes;
use crate::access::Acl;
use crate::access::log_in::LogInPolicy;
use crate::admission::{Reserved, StateAdmission};
use crate::deliver::queue::SessionQueues;
use crate::lease::{LeaseCheck, LeaseGate, refuse_without_lease};
use crate::log::{Proposal, Sponsor, Urgency};
use crate::node::LocalNode;
use crate::publish::stamps::SenderStamps;
use crate::subscribe::presubscribe::Presubscriptions;

/// Prefix of the client ids that the server assigns [MQTT-3.1.3-6].
const ASSIGNED_PREFIX: &str = "rk-";

/// How long after CONNECT a stale claim is proposed again. Early on, the other claim is most likely an older one that this
/// node had not applied yet. Later, the client has probably given up and connected elsewhere, and a close is not always
/// visible before CONNACK.
pub(crate) const RETRY_WINDOW: Duration = Duration::from_secs(1);
const SUPERSEDED: &str = "superseded by a newer connection with the same client ID";

/// A connection that waits for its client id.
struct PendingConnect {
    conn: Arc<Conn>,
    claim: Claim,
    /// This node assigned the client id.
    assigned: bool,
    retry_until: Instant,
    /// The node of the connection that it displaces has had its chance to commit a DISCONNECT.
    has_flushed: bool,
    /// Memory for the claim, until it is applied.
    reserved: Reserved,
}

/// A client id that a connection owns according to the log.
struct Claimed {
    client: Arc<str>,
    /// This node assigned it.
    assigned: bool,
    incarnation: Incarnation,
    session_present: bool,
    expiry_s: u32,
}

/// Takes a CONNECT through the log until its client id is claimed or the connection is refused.
pub(crate) struct ConnectHandler {
    node: Arc<LocalNode>,
    gate: Arc<LeaseGate>,
    acl: Arc<Acl>,
    admission: Arc<StateAdmission>,
    stamps: Arc<SenderStamps>,
    log_ins: Arc<LogInPolicy>,
    presubscriptions: Arc<Presubscriptions>,
    queues: Arc<SessionQueues>,
    events: Arc<ConnectionEvents>,
    flushes: Arc<Flushes>,
    /// Connections whose claim is on its way through the log, by connection id.
    claiming: Mutex<BTreeMap<u64, Arc<Conn>>>,
}

impl ConnectHandler {
    #[expect(clippy::too_many_arguments, reason = "a component names each of its dependencies")]
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        gate: &Arc<LeaseGate>,
        acl: &Arc<Acl>,
        admission: &Arc<StateAdmission>,
        stamps: &Arc<SenderStamps>,
        log_ins: &Arc<LogInPolicy>,
        presubscriptions: &Arc<Presubscriptions>,
        queues: &Arc<SessionQueues>,
        events: &Arc<ConnectionEvents>,
        flushes: &Arc<Flushes>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            gate: gate.clone(),
            acl: acl.clone(),
            admission: admission.clone(),
            stamps: stamps.clone(),
            log_ins: log_ins.clone(),
            presubscriptions: presubscriptions.clone(),
            queues: queues.clone(),
            events: events.clone(),
            flushes: flushes.clone(),
            claiming: Mutex::default(),
        })
    }

    /// Step 1: checks that this node can serve the client, and waits for the lease if it has just been lost.
    pub fn connect(self: &Arc<Self>, conn: &Arc<Conn>, request: &ConnectRequest<'_>) {
        if self.node.is_stopping() {
            return conn.handshake().refuse(ReasonCode::ServerUnavailable);
        }
        // Draining or ending a persistent session is what frees space.
        if self.node.refuses_writes() && !self.node.state().sessions().has_session(request.client_id) {
            return conn
                .handshake()
                .refuse(Reason::new(ReasonCode::QuotaExceeded, "this node's disk is full"));
        }
        if request.will.as_ref().is_some_and(|will| self.node.is_undeliverable(will.topic)) {
            return conn.handshake().refuse(Reason::new(ReasonCode::TopicNameInvalid, crate::UNDELIVERABLE));
        }
        let lease = self.gate.check();
        if lease == LeaseCheck::Refuse {
            return refuse_without_lease(conn);
        }
        let mut pending = self.prepare(conn, request);
        let Ok(reserved) = self.admission.log_in(&pending.claim) else {
            let why = self.admission.refusal_reason(conn, &pending.claim.client);
            return conn.handshake().refuse(Reason::new(ReasonCode::QuotaExceeded, &why));
        };
        pending.reserved = reserved;
        if lease == LeaseCheck::Serve {
            return self.claim(pending);
        }
        let this = self.clone();
        self.gate.defer(size_of(&pending.claim), move |leased| {
            if pending.conn.is_closing() {
                // Its client may be connected elsewhere by now, and must not lose that connection.
            } else if leased && !this.node.is_stopping() {
                this.claim(pending);
            } else {
                refuse_without_lease(&pending.conn);
            }
        });
    }

    /// Must run before CONNECT waits for anything but its authentication, since it records what the claim may displace.
    fn prepare(&self, conn: &Arc<Conn>, request: &ConnectRequest<'_>) -> PendingConnect {
        let assigned = request.client_id.is_empty();
        let client: Arc<str> = if assigned {
            let local =
                format!("{ASSIGNED_PREFIX}{:016x}{:08x}", env::random_u64(), env::random_u64() as u32);
            conn.namespace().global_name(&local).into()
        } else {
            request.client_id.into()
        };
        let AuthenticationWait { seen, elapsed_ms } = request.waited.unwrap_or_else(|| AuthenticationWait {
            seen: self.node.state().sessions().last_incarnation(),
            elapsed_ms: 0,
        });
        let retry_until = env::now() + RETRY_WINDOW.saturating_sub(Duration::from_millis(elapsed_ms));
        let revision = conn.principal().and_then(|principal| principal.revision);
        let claim = Claim {
            clean_start: request.clean_start,
            expiry_s: request.expiry_s,
            will: request.will.as_ref().map(|will| stored_will(will, conn, &client, &self.stamps)),
            claimant: Claimant::client(request.receive_maximum),
            login: Some(self.log_ins.login_of(conn, &client, self.node.date_ms())),
            policy: self.log_ins.conflict_policy(),
            seen: Some(seen),
            credential: revision,
            client,
        };
        PendingConnect {
            conn: conn.clone(),
            claim,
            assigned,
            retry_until,
            has_flushed: false,
            reserved: None,
        }
    }

    /// Step 2: proposes the claim, after a flush of the previous owner's node if its DISCONNECT matters.
    fn claim(self: &Arc<Self>, mut pending: PendingConnect) {
        // If this takes too long, the client is refused meanwhile and may connect elsewhere. Then this claim must not
        // follow that one. If it is in a log already, `accept` releases the client id.
        self.claiming.lock().insert(pending.conn.id(), pending.conn.clone());
        let this = self.clone();
        if let Some(node) = self.node_to_flush(&pending) {
            pending.has_flushed = true;
            let client = pending.claim.client.clone();
            return self.flushes.request(node, client, Box::new(move || this.claim_again(pending)));
        }
        let client = &pending.claim.client;
        let requester = Requester::client(Owner::of_client(pending.claim.user(), client), client.clone());
        let conn = pending.conn.clone();
        let proposal = Proposal::new(Sponsor::Requester(requester), Command::Claim(pending.claim.clone()))
            .with(Urgency::While(Box::new(move || !conn.is_closing())));
        self.node.log.submit(proposal, move |result| this.claim_applied(pending, result));
    }

    /// The node where the client may have sent DISCONNECT a moment ago. That discards its will [MQTT-3.14.4-3], and frees its
    /// client ID for another login, only if it is committed first.
    fn node_to_flush(&self, pending: &PendingConnect) -> Option<NodeId> {
        if pending.has_flushed {
            return None;
        }
        let node = self.node.state().sessions().node_to_flush(&pending.claim)?;
        // The clients of a node that has just died must not wait for it.
        (node == self.node.me || self.node.forwarder.is_connected(node)).then_some(node)
    }

    /// Repeats step 2 after a flush or a stale claim.
    fn claim_again(self: &Arc<Self>, pending: PendingConnect) {
        if !self.refuse_if_superseded(&pending) {
            self.claim(pending);
        }
    }

    /// Later CONNECTs on this node may have overtaken one that has waited.
    fn refuse_if_superseded(&self, pending: &PendingConnect) -> bool {
        let current = self.node.clients.get(&pending.claim.client);
        let is_superseded =
            pending.conn.is_closing() || current.is_some_and(|current| current.id() > pending.conn.id());
        if is_superseded {
            self.claiming.lock().remove(&pending.conn.id());
            pending.conn.handshake().refuse(Reason::new(ReasonCode::ServerUnavailable, SUPERSEDED));
        }
        is_superseded
    }

    /// Step 3: the log has decided about the claim.
    fn claim_applied(self: &Arc<Self>, mut pending: PendingConnect, result: Result<Applied, Abandoned>) {
        self.claiming.lock().remove(&pending.conn.id());
        let Ok(applied) = result else {
            return pending.conn.handshake().refuse(ReasonCode::ServerUnavailable);
        };
        match applied.outcome {
            Outcome::Claimed { incarnation, session_present } => {
                let PendingConnect { conn, claim, assigned, reserved, .. } = pending;
                drop(reserved);
                let (client, expiry_s) = (claim.client, claim.expiry_s);
                self.confirm(conn, Claimed { client, assigned, incarnation, session_present, expiry_s });
            }
            Outcome::Unchanged(Unchanged::Revoked) => {
                let why = self.acl.revocation(&pending.conn, &pending.claim.client);
                pending.conn.handshake().refuse(why.unwrap_or(ReasonCode::NotAuthorized.into()));
            }
            Outcome::Occupied(conflict) => refuse_conflict(&pending.conn, conflict),
            Outcome::OverQuota(quota) => {
                pending.conn.handshake().refuse(Reason::new(ReasonCode::QuotaExceeded, &quota.to_string()));
            }
            Outcome::Stale if env::now() < pending.retry_until => {
                pending.claim.seen = Some(self.node.state().sessions().last_incarnation());
                self.claim_again(pending);
            }
            Outcome::Stale => {
                pending.conn.handshake().refuse(Reason::new(ReasonCode::ServerUnavailable, SUPERSEDED))
            }
            _ => pending.conn.handshake().refuse(ReasonCode::UnspecifiedError),
        }
    }

    /// Step 4: CONNACK needs the lease. Without one, the claim may have been committed long ago, and the client id claimed
    /// elsewhere since. Most often there is just an election, and the lease is back in a moment.
    fn confirm(self: &Arc<Self>, conn: Arc<Conn>, claimed: Claimed) {
        if self.node.may_acknowledge() {
            return self.accept(&conn, claimed);
        }
        let this = self.clone();
        self.gate.defer(claimed.client.len(), move |leased| {
            let revocation = this.acl.revocation(&conn, &claimed.client);
            if leased && revocation.is_none() && this.is_owner(&claimed.client, claimed.incarnation) {
                return this.accept(&conn, claimed);
            }
            this.release(&claimed.client, claimed.incarnation);
            match revocation {
                Some(why) if leased => conn.handshake().refuse(why),
                _ => refuse_without_lease(&conn),
            }
        });
    }

    /// Step 5: answers CONNECT with success, and serves the client.
    fn accept(self: &Arc<Self>, conn: &Arc<Conn>, claimed: Claimed) {
        let Claimed { client, assigned, incarnation, session_present, expiry_s } = claimed;
        let queue_head = self.node.state().sessions().queue_head(&client);
        // A resumed session stays replicated, even if it now ends with the connection. One that an operator prepared
        // is not reported as present.
        let persistent = session_present || expiry_s > 0 || queue_head.is_some();
        // Use the state's copy of the id, so that the node has only one.
        let client = self.node.state().sessions().client_id(&client).cloned().unwrap_or(client);
        let presubscribed = self.presubscriptions.is_presubscribed(conn, &client, session_present);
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
            return self.release(&client, incarnation);
        }
        // Register first, then check ownership again: an earlier takeover, or an earlier end of this epoch,
        // could not see this connection.
        self.node.clients.insert(conn.clone());
        let is_owner = self.is_owner(&client, incarnation);
        if !self.node.is_alive() {
            conn.close(Cause::Server, ReasonCode::ServerShuttingDown);
        } else if !is_owner {
            conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver);
        }
        if conn.is_closing() {
            // Its end may have been handled before it was registered.
            return self.node.clients.leave(conn);
        }
        self.presubscriptions.resume(conn);
        self.events.connected(conn);
        if self.acl.revocation(conn, &client).is_some() {
            return conn.close(Cause::Server, ReasonCode::AdministrativeAction);
        }
        if presubscribed {
            self.presubscriptions.presubscribe_soon(conn);
        }
        self.queues.deliver_queued(conn);
    }

    fn is_owner(&self, client: &str, incarnation: Incarnation) -> bool {
        self.node.state().sessions().owner(client).is_some_and(|(.., current)| current == incarnation)
    }

    /// Releases a client id that was claimed for a connection that ended meanwhile.
    fn release(&self, client: &Arc<str>, incarnation: Incarnation) {
        let command =
            log_off(&self.node, Release::new(client.clone(), incarnation, WillFate::Fire), Gone::Lost);
        self.node
            .log
            .submit(Proposal::new(Sponsor::Requester(self.node.requester_of(client)), command), drop);
    }

    /// Refuses the connections whose claims are in flight, because this node is cut off.
    pub fn refuse_pending(&self) {
        let claiming = std::mem::take(&mut *self.claiming.lock());
        claiming.into_values().for_each(|conn| refuse_without_lease(&conn));
    }
}

/// Tells a client why it cannot log in: another client id would do, or no other device of this kind.
fn refuse_conflict(conn: &Arc<Conn>, conflict: Conflict) {
    conn.handshake().refuse(match conflict {
        Conflict::ClientId => {
            Reason::new(ReasonCode::ClientIdentifierNotValid, "client ID is already in use")
        }
        Conflict::OtherUser => Reason::new(
            ReasonCode::ClientIdentifierNotValid,
            "client ID belongs to another user: choose another, or run `rookery clients transfer`",
        ),
        Conflict::RemovedUser => Reason::new(
            ReasonCode::ServerUnavailable,
            "the sessions of a removed user of this name are still being ended; try again",
        ),
        Conflict::Device => {
            Reason::new(ReasonCode::QuotaExceeded, "the user is connected from another device of this kind")
        }
    });
}

/// About how many bytes a claim holds.
fn size_of(claim: &Claim) -> usize {
    claim.client.len() + claim.will.as_ref().map_or(0, |will| will.message.payload().len())
}

fn stored_will(will: &WillRequest<'_>, conn: &Conn, client: &Arc<str>, stamps: &SenderStamps) -> Will {
    let stamped = stamps.apply(conn, client, will.topic, will.properties);
    Will {
        message: Arc::new(Message {
            content: mqtt::Content::new(
                will.topic,
                will.payload,
                stamped.as_deref().unwrap_or(will.properties),
                client,
            ),
            qos: will.qos,
            retain: will.retain,
            expires_at_ms: 0,
        }),
        expiry_s: will.expiry_s,
        delay_s: will.delay_s,
    }
}
