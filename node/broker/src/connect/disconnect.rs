//! The end of a connection. Its release tells the state what becomes of the will; the state publishes it when it is due.

use std::sync::Arc;

use mqtt::ReasonCode;
use session::{Cause, Conn, Ended};
use state::{Claim, Claimant, Command, Conflict, Departure, Gone, Release, WillFate};

use super::conflicts::ClientIdConflicts;
use super::events::ConnectionEvents;
use crate::access::log_in::LogInPolicy;
use crate::deliver::queue::SessionQueues;
use crate::log::{ChangeFailed, Proposal, Sponsor, Urgency};
use crate::node::LocalNode;
use crate::node::clients::requester_of;
use crate::publish::Publisher;
use crate::shared::SharedSubscriptions;
use crate::subscribe::Subscriptions;

/// Ends connections in the replicated state.
pub struct DisconnectHandler {
    node: Arc<LocalNode>,
    log_ins: Arc<LogInPolicy>,
    subscriptions: Arc<Subscriptions>,
    shared: Arc<SharedSubscriptions>,
    queues: Arc<SessionQueues>,
    events: Arc<ConnectionEvents>,
    publisher: Arc<Publisher>,
    pub conflicts: ClientIdConflicts,
}

impl DisconnectHandler {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        log_ins: &Arc<LogInPolicy>,
        subscriptions: &Arc<Subscriptions>,
        shared: &Arc<SharedSubscriptions>,
        queues: &Arc<SessionQueues>,
        events: &Arc<ConnectionEvents>,
        publisher: &Arc<Publisher>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            log_ins: log_ins.clone(),
            subscriptions: subscriptions.clone(),
            shared: shared.clone(),
            queues: queues.clone(),
            events: events.clone(),
            publisher: publisher.clone(),
            conflicts: ClientIdConflicts::default(),
        })
    }

    /// Called once when an accepted connection has ended.
    pub(crate) fn ended(&self, conn: &Arc<Conn>, why: Ended) {
        let Some((client, incarnation)) = conn.claim() else { return };
        self.publisher.connection_ended(conn, why);
        self.node.clients.leave(conn);
        self.events.disconnected(conn, why);
        if let Some((count, newest)) = conn.deliveries().unsent() {
            self.node.drops.unsent(conn, count, newest.topic());
        }
        let unacknowledged = self.shared.take_unacknowledged(conn);
        self.subscriptions.remove_all(conn);
        self.subscriptions.sources.detach_all(conn, why);
        for (filter, message) in unacknowledged {
            self.shared.reassign(&filter, &message);
        }
        self.shared.member_left(conn);
        if why == Ended::Closed(Cause::TakenOver) {
            return;
        }
        self.queues.flush_session(conn);
        self.queues.flush_withheld(conn);
        // With the policy `refuse`, the client could not connect to another node before the release is committed.
        let blocks_reconnect = self.log_ins.conflict_policy().refuse;
        // The end of the epoch releases all claims at once, and the leader paces the sweeps that follow. Only a client's own
        // DISCONNECT says something that they cannot know.
        if !blocks_reconnect && matches!(why, Ended::Closed(_)) && self.node.log.is_outrun_by_stop() {
            return conn.disconnect_recorded();
        }
        let (will, expiry_s) = will_and_expiry(why);
        let sent = conn.is_persistent().then(|| conn.queued().next_seq());
        let release = Release { expiry_s, sent, ..Release::new(client.clone(), incarnation, will) };
        let sponsor = Sponsor::Requester(requester_of(conn));
        if !blocks_reconnect && self.node.state().sessions().leaves_nothing(client, incarnation) {
            let proposal = Proposal::new(sponsor, log_off(&self.node, release, gone(why)));
            self.node.log.submit(proposal.with(Urgency::Deferred), drop);
            return conn.disconnect_recorded();
        }
        // A takeover may overtake a release that waits, which must not lose a new expiry interval.
        let may_wait = !blocks_reconnect && expiry_s.is_none();
        let fires_will = will == WillFate::Fire && self.node.state().sessions().has_will(client);
        let node = self.node.clone();
        let ended = conn.clone();
        let propose = move || {
            // Without a will it is batched with claims, and may wait a few milliseconds for them.
            let urgency = if fires_will { Urgency::Now } else { Urgency::While(Box::new(|| true)) };
            let proposal = Proposal::new(sponsor, log_off(&node, release, gone(why))).with(urgency);
            // Whether it was committed or abandoned, the client has nothing more to wait for.
            node.log.submit(proposal, move |_| ended.disconnect_recorded());
        };
        if may_wait && fires_will {
            self.publisher.hold_will(conn, Box::new(propose));
        } else {
            propose();
        }
    }

    /// Commits what a DISCONNECT says about the will and the session, ahead of the packets that precede it.
    pub(crate) fn announce(&self, conn: &Conn, why: Ended) {
        let Some((client, incarnation)) = conn.claim() else { return };
        let (will, expiry_s) = will_and_expiry(why);
        self.node.log.announce(&Release { expiry_s, ..Release::new(client.clone(), incarnation, will) });
    }

    /// Ends a client's connection, on whatever node, and its session: claims the client id for nobody, with a
    /// clean start.
    ///
    /// # Errors
    /// This node's epoch ended before the outcome was known.
    pub async fn end_session(&self, client: &str) -> Result<(), ChangeFailed> {
        let claim = Claim::new(client.into(), Claimant::Nobody);
        self.node.log.change(Command::Claim(claim)).await.map(drop)
    }

    /// Gives a persistent session to another user, and closes its connection.
    ///
    /// # Errors
    /// See [`ChangeFailed`].
    pub async fn transfer_session(&self, client: &str, user: &str) -> Result<(), ChangeFailed> {
        let command = Command::TransferSession { client: client.into(), user: user.into() };
        self.node.log.change(command).await.map(drop)
    }

    /// Discards a persistent session's queue, and returns the number of messages.
    ///
    /// # Errors
    /// See [`ChangeFailed`].
    pub async fn purge_session(&self, client: &str) -> Result<u64, ChangeFailed> {
        let outcome = self.node.log.change(Command::PurgeSession { client: client.into() }).await?;
        Ok(if let state::Outcome::Counted(count) = outcome { count } else { 0 })
    }

    /// Closes a connection of this node that another one has displaced, or that was kicked.
    pub(crate) fn close_replaced(&self, conn: &Arc<Conn>, by: Option<Conflict>) {
        // Connections claim by logging in, so an anonymous claim of a client's id is a kick. Presence says the same.
        let Some(conflict) = by else { return conn.close(Cause::Server, ReasonCode::AdministrativeAction) };
        if conflict != Conflict::Device {
            self.conflicts.lost(conn);
        }
        self.log_ins.close_with_notice(conn);
    }
}

/// The command that ends a claim.
pub(super) fn log_off(node: &LocalNode, release: Release, why: Gone) -> Command {
    Command::Release(Release { departure: Some(Departure { why, at_ms: node.date_ms() }), ..release })
}

fn will_and_expiry(why: Ended) -> (WillFate, Option<u32>) {
    match why {
        Ended::Disconnect { with_will: false, expiry_s } => (WillFate::Discard, expiry_s),
        Ended::Disconnect { with_will: true, expiry_s } => (WillFate::Fire, expiry_s),
        Ended::Closed(_) => (WillFate::Fire, None),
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
