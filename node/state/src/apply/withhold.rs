//! Sets aside the deliveries that a session's owner has found the ACL to deny, and returns them to the queue or drops them.

use super::subscribe::SubscriptionHandler;
use crate::queues::QueueContext;
use crate::{AclDigest, ConsumerId, DropReason, Dropped, Effect, Incarnation, Outcome, QueueSeq};

impl SubscriptionHandler<'_> {
    /// `Command::Withhold`.
    pub(crate) fn withhold(
        &mut self,
        client: &str,
        incarnation: Incarnation,
        positions: &[QueueSeq],
        acl: AclDigest,
    ) -> Outcome {
        let cluster = self.cluster;
        let mut qcx = QueueContext::new(cluster, self.queues, self.cx);
        let Some(session) = self.sessions.current_mut(client, incarnation) else { return Outcome::Stale };
        let mut denied: Vec<_> = positions
            .iter()
            .filter_map(|seq| Some((*seq, session.queue.unposition(*seq, cluster)?)))
            .collect();
        if cluster.withholds_without_loss() {
            // Another member of a shared subscription may be allowed the message.
            denied.retain(|(_, entry)| !entry.is_reassignable() || !self.dispatcher().pass_on(entry, client));
        }
        let expired = self.sessions.update(client, |session| {
            denied.into_iter().map(|entry| session.queue.withhold(entry, acl, cluster, &mut qcx)).sum()
        });
        qcx.report(|| ConsumerId::Session(client.into()), &mut self.cx.effects);
        self.report_denied(client, expired.unwrap_or(0));
        // The window has room again, as after an acknowledgement.
        self.progress(client, incarnation, &[])
    }

    /// `Command::Readmit`.
    pub(crate) fn readmit(&mut self, client: &str, incarnation: Incarnation, sent: QueueSeq) -> Outcome {
        if self.sessions.current(client, incarnation).is_none() {
            return Outcome::Stale;
        }
        self.sessions.update(client, |session| session.queue.readmit(sent, self.cluster));
        self.refill(client);
        Outcome::Ok
    }

    /// The part of a sweep that drops the withheld deliveries whose time is up.
    pub(crate) fn expire_withheld(&mut self, client: &str) {
        let due_ms = self.sessions.session(client).and_then(|session| session.queue.withheld_due_ms());
        if due_ms.is_some_and(|due_ms| due_ms <= self.cluster.session_clock_ms()) {
            let expired = self.sessions.update(client, |session| session.queue.expire_withheld(self.cluster));
            self.report_denied(client, expired.unwrap_or(0));
            self.sessions.wake(client, self.cluster, self.queues, self.cx);
        }
    }

    fn report_denied(&mut self, client: &str, count: u64) {
        if count > 0 {
            let (consumer, reason) = (ConsumerId::Session(client.into()), DropReason::Denied);
            self.cx.effects.push(Effect::Dropped(Dropped { consumer, reason, count, topic: None }));
        }
    }
}
