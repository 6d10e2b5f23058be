//! Sets aside the deliveries that a session's owner has found the ACL to deny, and returns them to the queue.

use super::subscribe::SubscriptionHandler;
use crate::limits::{WITHHELD_MAX, WITHHELD_UNDER_PRESSURE};
use crate::queues::QueueContext;
use crate::{AclDigest, ConsumerId, Incarnation, Outcome, QueueSeq};

impl SubscriptionHandler<'_> {
    /// `Command::Withhold`.
    pub(crate) fn withhold(
        &mut self,
        client: &str,
        incarnation: Incarnation,
        positions: &[QueueSeq],
        acl: AclDigest,
    ) -> Outcome {
        let pressure = self.cluster.pressure();
        let max = if pressure.memory || pressure.disk { WITHHELD_UNDER_PRESSURE } else { WITHHELD_MAX };
        let mut qcx = QueueContext::new(self.cluster, self.queues, self.cx);
        let Some(session) = self.sessions.current_mut(client, incarnation) else { return Outcome::Stale };
        for seq in positions {
            session.queue.withhold(*seq, acl, max, &mut qcx);
        }
        qcx.report(|| ConsumerId::Session(client.into()), &mut self.cx.effects);
        // The window has room again, as after an acknowledgement.
        self.progress(client, incarnation, &[])
    }

    /// `Command::Readmit`.
    pub(crate) fn readmit(&mut self, client: &str, incarnation: Incarnation, sent: QueueSeq) -> Outcome {
        let Some(session) = self.sessions.current_mut(client, incarnation) else { return Outcome::Stale };
        session.queue.readmit(sent);
        self.refill(client);
        Outcome::Ok
    }
}
