//! Withholds the queued deliveries that the ACL denies, and readmits them when it changes.
//!
//! A denied entry cannot stay in the window, where it would block the session's other topics, and dropping it would turn a
//! mistyped rule into data loss. The state sets it aside instead. Readmission returns all entries to the front of the queue,
//! where each is checked like any other, so it can never deliver what is still denied.

use std::collections::BTreeSet;
use std::sync::Arc;

use auth::Ask;
use parking_lot::Mutex;
use session::Conn;
use state::limits::RESERVE_AHEAD;
use state::{AclDigest, Command, DeliveryPage, QueueSeq, QueuedDelivery, Size};

use super::queue::SessionQueues;
use crate::access::Acl;
use crate::log::Proposal;
use crate::node::LocalNode;

pub(crate) struct Withholding {
    node: Arc<LocalNode>,
    acl: Arc<Acl>,
    /// The clients that were seen with withheld deliveries since the settings last changed.
    watched: Mutex<BTreeSet<Arc<str>>>,
}

impl Withholding {
    pub(super) fn new(node: &Arc<LocalNode>, acl: &Arc<Acl>) -> Arc<Self> {
        Arc::new(Self { node: node.clone(), acl: acl.clone(), watched: Mutex::default() })
    }

    /// Takes a denied delivery's position. [`Self::propose`] must follow.
    pub(super) fn withhold(&self, conn: &Arc<Conn>, item: &QueuedDelivery, acl: AclDigest) {
        let is_first = conn.queued().withhold(item.seq, acl);
        if is_first {
            self.acl.note_denied(conn, Ask::Subscribe { filter: item.message.topic(), qos: item.qos });
        }
    }

    /// Whether the session has deliveries that were withheld under another ACL than the current one.
    pub(super) fn is_outdated(&self, conn: &Arc<Conn>, page: &DeliveryPage) -> bool {
        let mut digests = page.withheld_under.into_iter().chain(conn.queued().withheld_under()).peekable();
        if digests.peek().is_none() {
            return false;
        }
        let current = self.acl.read_access(conn).digest();
        digests.any(|digest| digest != current)
    }

    /// Whether the delivery at `seq` has to wait for older ones, which the ACL may allow by now.
    pub(super) fn would_overtake(&self, conn: &Arc<Conn>, page: &DeliveryPage, seq: QueueSeq) -> bool {
        self.is_outdated(conn, page) && seq >= self.pinned_upto(conn)
    }

    /// Whether a denied delivery may stay in the window. Half of the window is left to other topics, and a member of a shared
    /// subscription needs all of it to be assigned messages.
    pub(super) fn can_pin(&self, conn: &Conn, item: &QueuedDelivery) -> bool {
        let state = self.node.state();
        let Some(head) = state.sessions().queue_head(conn.client()) else { return false };
        let messages = 2 * (item.seq.saturating_sub(head) + 1);
        let doubled = Size { messages, bytes: messages.saturating_mul(item.message.size_bytes() as u64) };
        messages <= RESERVE_AHEAD as u64
            && !doubled.exceeds(state.cluster().queue_limits(self.node.me).size())
            && state.sessions().shared_subscriptions(conn.client(), 1) == 0
    }

    fn pinned_upto(&self, conn: &Conn) -> QueueSeq {
        self.node.state().sessions().pinned_upto(conn.client())
    }

    /// Proposes the command that is due after a page, if any. Delivery continues once it is applied.
    pub(super) fn propose(&self, queues: &Arc<SessionQueues>, conn: &Arc<Conn>, page: &DeliveryPage) {
        if page.withheld_under.is_none() && conn.queued().withheld_under().is_none() {
            return;
        }
        let Some((client, incarnation)) = conn.claim() else { return };
        let client = client.clone();
        // Before the ACL is read, so that either this call or the task sees a change.
        self.watched.lock().insert(client.clone());
        let queues = queues.clone();
        let conn = conn.clone();
        // A command fails only if the epoch has ended, and with it the connection.
        if let Some((positions, acl)) = conn.queued().begin_report() {
            let command = Command::Withhold { client, incarnation, positions, acl };
            self.node.log.submit(Proposal::of_node(command), move |result| {
                if result.is_ok() {
                    conn.queued().finish_report();
                    queues.deliver_queued(&conn);
                }
            });
        } else if self.is_outdated(&conn, page)
            && let Some(sent) = conn.queued().begin_readmit(self.pinned_upto(&conn))
        {
            let node = self.node.clone();
            self.node.log.submit(
                Proposal::of_node(Command::Readmit { client, incarnation, sent }),
                move |result| {
                    let next = node.state().sessions().position_from(conn.client(), sent);
                    if let (Ok(_), Some(next)) = (result, next) {
                        conn.queued().finish_readmit(next);
                        queues.deliver_queued(&conn);
                    }
                },
            );
        }
    }

    /// Reports the last positions of a connection that has ended. Its successor would take them for sent.
    pub(crate) fn flush(&self, conn: &Arc<Conn>) {
        if let Some((client, incarnation)) = conn.claim()
            && let Some((positions, acl)) = conn.queued().last_report()
        {
            let command = Command::Withhold { client: client.clone(), incarnation, positions, acl };
            self.node.log.submit(Proposal::of_node(command), drop);
        }
    }

    /// Wakes the sessions with withheld deliveries whenever the ACL may have changed.
    pub(crate) async fn run(self: Arc<Self>, queues: Arc<SessionQueues>) {
        let mut changes = self.node.changes();
        loop {
            let watched = std::mem::take(&mut *self.watched.lock());
            for client in watched {
                if let Some(conn) = self.node.clients.get(&client) {
                    session::batch_writes(|| queues.deliver_queued(&conn));
                }
                tokio::task::yield_now().await;
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}
