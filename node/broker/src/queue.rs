//! Stored deliveries: from the replicated queue of a persistent session to its connection here.

use std::sync::Arc;

use mqtt::{QoS, ReasonCode};
use session::{Cause, Conn, Reason};
use state::{Command, DeliveryStep, Incarnation, Outcome, QueueSeq, Stored};

use super::Broker;
use super::lease_loss::WHY;
use super::presubscribe::SubscriptionAcl;
use super::progress::SessionProgress;

/// Stored deliveries that are read from the state at a time.
const PAGE: usize = 64;

impl Broker {
    /// Hands the connection its session's queue, as far as the client's window has room. Called whenever
    /// something was queued or there is room again; concurrent calls do no harm.
    pub(super) fn pump(self: &Arc<Self>, conn: &Arc<Conn>) {
        let Some((client, incarnation)) = conn.claim() else { return };
        if !self.may_acknowledge() {
            // Another node may own the session by now. `pump_all` continues when the lease is back.
            self.note_lease_loss();
            return;
        }
        let mut from = conn.stored().next_seq();
        loop {
            let page = self.state().sessions().stored(client, incarnation, from, PAGE);
            let expired: Vec<_> = page.expired.iter().map(|seq| (*seq, DeliveryStep::Done)).collect();
            if !expired.is_empty() {
                self.note_progress(client, incarnation, &expired);
            }
            if !self.deliver_page(conn, client, incarnation, &page.items) {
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
    fn deliver_page(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        client: &Arc<str>,
        incarnation: Incarnation,
        items: &[Stored],
    ) -> bool {
        let (acl, now_ms) = (SubscriptionAcl::new(self, conn), self.clock.now_ms());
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

    /// Continues what [`Self::pump`] held back while there was no lease.
    pub(super) fn pump_all(self: &Arc<Self>) {
        for conn in self.clients.persistent() {
            session::batch_writes(|| self.pump(&conn));
        }
    }

    /// The client acknowledged stored deliveries.
    pub(super) fn progress_from(self: &Arc<Self>, conn: &Arc<Conn>, steps: &[(QueueSeq, DeliveryStep)]) {
        let Some((client, incarnation)) = conn.claim() else { return };
        let moves_on = self.wiring().is_some_and(|w| w.sharing.redeliver_refused);
        if !moves_on && steps.iter().any(|(_, step)| *step == DeliveryStep::Refused) {
            // By the standard, the message is discarded [MQTT-4.8.2-6].
            let discarded = |step| if step == DeliveryStep::Refused { DeliveryStep::Done } else { step };
            let steps: Vec<_> = steps.iter().map(|(seq, step)| (*seq, discarded(*step))).collect();
            self.note_progress(client, incarnation, &steps);
        } else {
            self.note_progress(client, incarnation, steps);
        }
        // PUBREL waits until PUBREC is recorded, so these steps are proposed at once.
        if steps.iter().any(|(_, step)| *step == DeliveryStep::Received)
            && let Some(command) = self.progress.take(client, incarnation)
        {
            self.propose_progress(command);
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

    /// Proposes all acknowledgements that wait for others.
    pub fn flush_progress(self: &Arc<Self>) {
        for command in self.progress.take_all() {
            self.propose_progress(command);
        }
    }

    /// Proposes acknowledgements. Once they are applied, sends PUBRELs, and what was queued meanwhile.
    pub(super) fn propose_progress(self: &Arc<Self>, progress: SessionProgress) {
        let SessionProgress { client, incarnation, steps } = progress;
        let received: Vec<QueueSeq> = steps
            .iter()
            .filter_map(|(seq, step)| (*step == DeliveryStep::Received).then_some(*seq))
            .collect();
        let (broker, owner) = (self.clone(), client.clone());
        self.propose(
            Command::Progress { client, incarnation, steps },
            Box::new(move |result| {
                let Ok(applied) = result else { return };
                let Some(conn) = broker.clients.owner(&owner, incarnation) else { return };
                if applied.outcome == Outcome::Stale {
                    return conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver);
                }
                conn.stored().pubrel(&received);
                broker.pump(&conn);
            }),
        );
    }

    /// Whether the cluster already has this publish, from a connection whose PUBREC was lost. This must be
    /// checked before anything can refuse the publish: a client that is refused may use the packet id for its
    /// next message [MQTT-4.3.3-9], which would then be taken for this one. This node knows the answer: it
    /// has applied the connection's claim, after which no publish of an earlier connection counts.
    pub(super) fn is_repeated(&self, conn: &Conn, qos: QoS, packet_id: u16) -> bool {
        qos == QoS::ExactlyOnce
            && conn.is_persistent()
            && conn.claim().is_some_and(|(client, incarnation)| {
                self.state().sessions().has_received(client, incarnation, packet_id)
            })
    }

    /// PUBREL of a persistent session's own publish.
    pub(super) fn release_from(&self, conn: &Arc<Conn>, packet_id: u16) {
        let Some((client, incarnation)) = conn.claim() else { return };
        if self.is_cut_off() {
            // PUBCOMP has no error code for this. On another node the client sends PUBREL again.
            return conn.close(Cause::Server, Reason::new(ReasonCode::ServerShuttingDown, WHY));
        }
        let (client, conn) = (client.clone(), conn.clone());
        self.propose(
            Command::Forget { client, incarnation, packet_id },
            Box::new(move |result| match result.map(|applied| applied.outcome) {
                // A resumed session may repeat a PUBREL whose PUBCOMP was lost. The cluster forgets a packet
                // id only with its PUBREL, so that message is complete.
                Ok(Outcome::Forgotten { known }) if known || conn.is_resumed() => {
                    conn.acks().pubcomp(packet_id, ReasonCode::Success);
                }
                Ok(Outcome::Forgotten { .. }) => {
                    conn.acks().pubcomp(packet_id, ReasonCode::PacketIdentifierNotFound);
                }
                Ok(_) => conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver),
                Err(_) => {}
            }),
        );
    }
}
