//! Keeps this node's workers in step with the ACL. It may change while a worker holds jobs, or while it gets none.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use auth::Ask;
use mqtt::ReasonCode;
use session::{Cause, Conn, Reason};
use tokio::sync::watch;

use super::worker::WorkerSubscription;
use crate::access::Acl;
use crate::node::LocalNode;

/// Subscriptions that one review decides again.
const REVIEWED_AT_ONCE: usize = 256;

pub(super) fn denial() -> Reason<'static> {
    Reason::new(ReasonCode::NotAuthorized, "the ACL denies the work queue or one of its topics")
}

/// A connection's number, and the filter as subscribed.
type Key = (u64, Box<str>);

struct Decided {
    conn: Arc<Conn>,
    subscription: WorkerSubscription,
    is_allowed: bool,
}

/// The subscriptions of all workers, denied ones included.
pub(super) struct WorkerAcl {
    node: Arc<LocalNode>,
    acl: Arc<Acl>,
    subscriptions: BTreeMap<Key, Decided>,
    changes: watch::Receiver<u64>,
    /// Where the pass over them continues, if one is in progress.
    cursor: Option<Bound<Key>>,
}

impl WorkerAcl {
    pub(super) fn new(node: &Arc<LocalNode>, acl: &Arc<Acl>) -> Self {
        let (subscriptions, changes) = (BTreeMap::new(), node.changes());
        Self { node: node.clone(), acl: acl.clone(), subscriptions, changes, cursor: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.subscriptions.is_empty()
    }

    /// Tracks a subscription, and returns whether it may get jobs.
    pub(super) fn admit(&mut self, conn: &Arc<Conn>, filter: &str, subscription: WorkerSubscription) -> bool {
        let is_allowed = self.permits(conn, filter, subscription);
        if is_allowed {
            self.acl.note_worker(conn, filter);
        } else {
            self.acl.note_denied(conn, Ask::Subscribe { filter, qos: subscription.qos });
        }
        let decided = Decided { conn: conn.clone(), subscription, is_allowed };
        self.subscriptions.insert((conn.id(), filter.into()), decided);
        is_allowed
    }

    pub(super) fn remove(&mut self, key: &Key) {
        self.subscriptions.remove(key);
    }

    pub(super) fn remove_all(&mut self, conn: u64) {
        let of_conn = (conn, Box::default())..(conn + 1, Box::default());
        self.subscriptions.extract_if(of_conn, |_, _| true).for_each(drop);
    }

    /// Decides some subscriptions again if anything has changed. Disconnects the workers that have lost access, which
    /// returns their jobs without counting the attempt. Returns the subscriptions that have regained it.
    pub(super) fn review(&mut self) -> Vec<(Arc<Conn>, Box<str>, WorkerSubscription)> {
        if self.cursor.is_none() && self.changes.has_changed().unwrap_or(false) {
            self.changes.mark_unchanged();
            self.cursor = Some(Bound::Unbounded);
        }
        let Some(from) = self.cursor.take() else { return Vec::new() };
        let (mut rest, mut regained, mut last) =
            (self.subscriptions.range((from, Bound::Unbounded)), Vec::new(), None);
        for (key, Decided { conn, subscription, is_allowed }) in rest.by_ref().take(REVIEWED_AT_ONCE) {
            last = Some(key);
            match (*is_allowed, self.permits(conn, &key.1, *subscription)) {
                (true, false) if !conn.is_closing() => {
                    self.acl.note_denied(conn, Ask::Subscribe { filter: &key.1, qos: subscription.qos });
                    conn.close(Cause::Server, denial());
                }
                (false, true) => regained.push((conn.clone(), key.1.clone(), *subscription)),
                _ => {}
            }
        }
        self.cursor = rest.next().and(last).cloned().map(Bound::Excluded);
        regained
    }

    /// A subscription may wait for its queue.
    fn permits(&self, conn: &Conn, filter: &str, subscription: WorkerSubscription) -> bool {
        let is_declared = self.node.state().work_queues().named_by(filter).is_some();
        !is_declared || self.acl.read_access(conn).subscription(filter, subscription.qos).0
    }
}
