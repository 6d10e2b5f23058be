//! Stored deliveries: from the replicated queue of a persistent session to its connection here.

use std::collections::HashSet;
use std::sync::Arc;

use mqtt::ReasonCode;
use parking_lot::Mutex;
use session::{Cause, Conn};
use state::{Command, DeliveryStep, Incarnation, Outcome, QueueSeq, Stored};

use super::progress::{Progress, SessionProgress};
use crate::access::Acl;
use crate::access::subscription_acl::SubscriptionAcl;
use crate::lease::LeaseGate;
use crate::node::LocalNode;

/// Stored deliveries that are read from the state at a time.
const PAGE: usize = 64;

/// Moves the queues of persistent sessions to their connections, and their acknowledgements to the log.
pub(crate) struct SessionQueues {
    pub(super) node: Arc<LocalNode>,
    acl: Arc<Acl>,
    gate: Arc<LeaseGate>,
    /// Whether a refused message of a shared subscription goes to another member.
    redeliver_refused: bool,
    progress: Progress,
    /// Connections whose spilled messages are being loaded.
    pub(super) loading: Mutex<HashSet<u64>>,
}

impl SessionQueues {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        acl: &Arc<Acl>,
        gate: &Arc<LeaseGate>,
        redeliver_refused: bool,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            acl: acl.clone(),
            gate: gate.clone(),
            redeliver_refused,
            progress: Progress::default(),
            loading: Mutex::default(),
        })
    }

    /// Hands the connection its session's queue, as far as the client's window has room. Called whenever
    /// something was queued or there is room again; concurrent calls do no harm.
    pub(crate) fn deliver_queued(self: &Arc<Self>, conn: &Arc<Conn>) {
        let Some((client, incarnation)) = conn.claim() else { return };
        if !self.node.may_acknowledge() {
            // Another node may own the session by now. `deliver_all_queued` continues when the lease is back.
            self.gate.note_lease_loss();
            return;
        }
        let mut from = conn.stored().next_seq();
        loop {
            let page = self.node.state().sessions().stored(client, incarnation, from, PAGE);
            let expired: Vec<_> = page.expired.iter().map(|seq| (*seq, DeliveryStep::Done)).collect();
            if !expired.is_empty() {
                self.note_progress(client, incarnation, &expired);
            }
            if !self.deliver_page(conn, &page.items) {
                return;
            }
            if !page.spilled.is_empty() {
                return self.load_queued(conn, page.spilled);
            }
            if page.next == from {
                return;
            }
            from = page.next;
        }
    }

    /// Sends the deliveries that the client's ACL allows, and drops the others. Returns whether there was room for all.
    fn deliver_page(self: &Arc<Self>, conn: &Arc<Conn>, items: &[Stored]) -> bool {
        let Some((client, incarnation)) = conn.claim() else { return false };
        let (acl, now_ms) = (SubscriptionAcl::new(&self.acl, conn), self.node.clock.now_ms());
        if items.is_empty() || acl.is_unrestricted() {
            return conn.stored().deliver(items, now_ms) == items.len();
        }
        let _batch = session::WriteBatch::begin();
        // One at a time, so that the ACL is not evaluated for deliveries that the window has no room for.
        items.iter().all(|item| {
            if item.received || acl.permits_message(&item.message.topic) {
                return conn.stored().deliver(std::slice::from_ref(item), now_ms) == 1;
            }
            if conn.stored().skip_denied(item) {
                // `Refused` hands a message of a shared subscription to another member.
                self.note_progress(client, incarnation, &[(item.seq, DeliveryStep::Refused)]);
            }
            true
        })
    }

    /// Continues what [`Self::deliver_queued`] held back while there was no lease.
    pub(crate) fn deliver_all_queued(self: &Arc<Self>) {
        for conn in self.node.clients.persistent() {
            session::batch_writes(|| self.deliver_queued(&conn));
        }
    }

    /// The client acknowledged stored deliveries.
    pub(crate) fn acknowledged(self: &Arc<Self>, conn: &Arc<Conn>, steps: &[(QueueSeq, DeliveryStep)]) {
        let Some((client, incarnation)) = conn.claim() else { return };
        if !self.redeliver_refused && steps.iter().any(|(_, step)| *step == DeliveryStep::Refused) {
            // By the standard, the message is discarded [MQTT-4.8.2-6].
            let discarded = |step| if step == DeliveryStep::Refused { DeliveryStep::Done } else { step };
            let steps: Vec<_> = steps.iter().map(|(seq, step)| (*seq, discarded(*step))).collect();
            self.note_progress(client, incarnation, &steps);
        } else {
            self.note_progress(client, incarnation, steps);
        }
        // PUBREL waits until PUBREC is recorded, so these steps are proposed at once.
        if steps.iter().any(|(_, step)| *step == DeliveryStep::Received) {
            self.flush_session(client, incarnation);
        }
    }

    fn note_progress(
        self: &Arc<Self>,
        client: &Arc<str>,
        incarnation: Incarnation,
        steps: &[(QueueSeq, DeliveryStep)],
    ) {
        if let Some(command) = self.progress.add(client, incarnation, steps) {
            self.propose_progress(command);
        }
    }

    /// Proposes the acknowledgements of one session without waiting for more.
    pub fn flush_session(self: &Arc<Self>, client: &Arc<str>, incarnation: Incarnation) {
        if let Some(progress) = self.progress.take(client, incarnation) {
            self.propose_progress(progress);
        }
    }

    /// Proposes all acknowledgements that wait for others.
    pub fn flush_progress(self: &Arc<Self>) {
        for command in self.progress.take_all() {
            self.propose_progress(command);
        }
    }

    /// Drops the acknowledgements of an epoch that has ended. Their clients get the messages again.
    pub fn clear(&self) {
        self.progress.take_all();
    }

    /// Proposes acknowledgements. Once they are applied, sends PUBRELs, and what was queued meanwhile.
    fn propose_progress(self: &Arc<Self>, progress: SessionProgress) {
        let SessionProgress { client, incarnation, steps } = progress;
        let received: Vec<QueueSeq> = steps
            .iter()
            .filter_map(|(seq, step)| (*step == DeliveryStep::Received).then_some(*seq))
            .collect();
        let (this, owner) = (self.clone(), client.clone());
        self.node.log.propose(
            Command::Progress { client, incarnation, steps },
            Box::new(move |result| {
                let Ok(applied) = result else { return };
                let Some(conn) = this.node.clients.owner(&owner, incarnation) else { return };
                if applied.outcome == Outcome::Stale {
                    return conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver);
                }
                conn.stored().pubrel(&received);
                this.deliver_queued(&conn);
            }),
        );
    }
}
