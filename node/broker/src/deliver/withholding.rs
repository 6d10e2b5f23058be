//! Withholds the deliveries that the ACL denies, and has them judged again when it changes.
//!
//! Dropping them would turn a mistyped rule into data loss, and leaving them in place would block the client's other topics.
//! So they are set aside: in the replicated state if they come from a session's queue (`queue.rs`), and otherwise in the
//! connection. Both note the [digest](crate::access::read::ReadAccess::digest) of the ACL that denied them. Once that differs,
//! they are judged again before anything newer is sent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use auth::Ask;
use mqtt::QoS;
use parking_lot::Mutex;
use session::{Conn, Copies, Delivery, Unsent, Verdict};
use tokio::sync::Notify;
use util::env;

use super::queue::SessionQueues;
use super::retained::end_denied_replays;
use crate::access::Acl;
use crate::index::IndexLock;
use crate::node::LocalNode;

/// How often watched clients are visited without a change: their time runs out, or memory is no longer short.
const VISIT_INTERVAL: Duration = Duration::from_secs(5);
/// The clients of each kind that a summary counts.
const SUMMARIZED_MAX: usize = 1_000;

/// What is withheld from persistent sessions in the whole cluster, and from the connections of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WithheldSummary {
    /// A lower bound if more than a thousand clients are affected.
    pub messages: u64,
    /// The client with the most.
    pub client: Option<Arc<str>>,
}

pub(crate) struct Withholding {
    node: Arc<LocalNode>,
    acl: Arc<Acl>,
    index: Arc<IndexLock>,
    /// The clients that may withhold deliveries. A visit forgets the others.
    watched: Mutex<BTreeSet<Arc<str>>>,
    /// The clients whose waiting deliveries have to be judged again.
    due: Mutex<BTreeSet<Arc<str>>>,
    has_due: Notify,
}

impl Withholding {
    pub(super) fn new(node: &Arc<LocalNode>, acl: &Arc<Acl>, index: &Arc<IndexLock>) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            acl: acl.clone(),
            index: index.clone(),
            watched: Mutex::default(),
            due: Mutex::default(),
            has_due: Notify::new(),
        })
    }

    /// Whether a live delivery to a connection without a clearance may be sent now.
    #[inline(never)]
    pub(super) fn permits(&self, conn: &Arc<Conn>, topic: &str, share: Option<&str>, qos: QoS) -> bool {
        let is_allowed =
            self.acl.read_access(conn).judge_live(&self.index, topic, share, qos) == Verdict::Send;
        if is_allowed {
            self.review_if_outdated(conn);
            self.acl.renew_clearance(conn, &self.index);
        }
        is_allowed
    }

    /// Withholds or drops a live delivery that was denied. Returns true if it may be sent after all.
    #[cold]
    pub(super) fn deny(
        &self,
        conn: &Arc<Conn>,
        delivery: &Delivery<'_>,
        share: Option<&str>,
        copies: &Copies,
    ) -> bool {
        let (access, topic) = (self.acl.read_access(conn), delivery.publication.topic);
        let (verdict, acl) =
            access.with_digest(|| access.judge_live(&self.index, topic, share, delivery.qos));
        match conn.deliveries().withheld() {
            Some(withheld) if withheld.acl == Some(acl) && verdict != Verdict::Send => {}
            // What waits for the client is older, and may be denied too.
            _ => self.review(conn),
        }
        match verdict {
            Verdict::Send => return true,
            Verdict::Drop => conn.deliveries().count_denied(delivery.publication),
            Verdict::Withhold => {
                if conn.deliveries().withhold(delivery, copies, acl) {
                    self.acl.note_denied(conn, Ask::Subscribe { filter: topic, qos: delivery.qos });
                    self.watch(conn);
                }
                conn.clearance().revoke();
            }
        }
        false
    }

    fn review_if_outdated(&self, conn: &Arc<Conn>) {
        let withheld = conn.deliveries().withheld();
        if withheld.is_some_and(|withheld| withheld.acl != Some(self.acl.read_access(conn).digest())) {
            self.review(conn);
        }
    }

    /// Judges the live deliveries again that the connection has not sent.
    fn review(&self, conn: &Arc<Conn>) {
        let Some(unsent) = conn.deliveries().begin_review() else { return };
        let access = self.acl.read_access(conn);
        let judge = |unsent: &Unsent| {
            let share = unsent.group.and_then(|group| self.index.read().group_filter(group));
            access.judge_live(&self.index, &unsent.topic, share.as_deref(), unsent.qos)
        };
        let (verdicts, acl) = access
            .with_digest(|| unsent.iter().map(|unsent| (unsent, judge(unsent))).collect::<BTreeMap<_, _>>());
        conn.deliveries().finish_review(acl, |unsent| verdicts.get(unsent).copied());
        if conn.deliveries().withheld().is_some() {
            conn.clearance().revoke();
            self.watch(conn);
        }
    }

    pub(super) fn watch(&self, conn: &Conn) {
        self.watched.lock().extend(conn.claim().map(|(client, _)| client.clone()));
    }

    /// Has the task judge these connections' unsent deliveries again.
    pub(crate) fn review_soon(&self, conns: &[Arc<Conn>]) {
        if !conns.is_empty() {
            self.due.lock().extend(conns.iter().filter_map(|conn| Some(conn.claim()?.0.clone())));
            self.has_due.notify_one();
        }
    }

    pub(crate) fn summary(&self) -> WithheldSummary {
        let watched: Vec<Arc<str>> = self.watched.lock().iter().take(SUMMARIZED_MAX).cloned().collect();
        let live = |client: Arc<str>| {
            let messages = self.node.clients.get(&client)?.deliveries().withheld()?.messages;
            (messages > 0).then_some((client, messages as u64))
        };
        let mut all: Vec<(Arc<str>, u64)> = watched.into_iter().filter_map(live).collect();
        let state = self.node.state();
        all.extend(
            state
                .sessions()
                .withholding()
                .take(SUMMARIZED_MAX)
                .map(|(client, count)| (client.clone(), count)),
        );
        WithheldSummary {
            messages: all.iter().map(|(_, messages)| messages).sum(),
            client: all.into_iter().max_by_key(|(_, messages)| *messages).map(|(client, _)| client),
        }
    }

    /// Visits the watched clients whenever the ACL may have changed. Never returns.
    pub(crate) async fn run(self: Arc<Self>, queues: Arc<SessionQueues>) {
        let (mut changes, mut ticks) = (self.node.changes(), env::ticks(VISIT_INTERVAL));
        loop {
            let visits_all = tokio::select! {
                biased;
                changed = changes.changed() => if changed.is_ok() { true } else { return },
                _ = ticks.tick() => true,
                () = self.has_due.notified() => false,
            };
            let due = std::mem::take(&mut *self.due.lock());
            let watched = if visits_all { self.watched.lock().clone() } else { BTreeSet::new() };
            for client in due.union(&watched) {
                // The visit adds it again if it still withholds.
                self.watched.lock().remove(client);
                if let Some(conn) = self.node.clients.get(client) {
                    session::batch_writes(|| self.visit(&queues, &conn, due.contains(client)));
                }
                tokio::task::yield_now().await;
            }
        }
    }

    fn visit(&self, queues: &Arc<SessionQueues>, conn: &Arc<Conn>, is_due: bool) {
        conn.deliveries().expire_withheld();
        if is_due {
            self.review(conn);
        } else {
            self.review_if_outdated(conn);
        }
        if conn.deliveries().withheld().is_some() {
            self.watch(conn);
        }
        if conn.is_persistent() {
            queues.deliver_queued(conn);
        }
    }

    /// Applies new rules to what was allowed when it was published, but still waits for a slow client. Never returns.
    pub(crate) async fn follow_rules(self: Arc<Self>) {
        let (mut changes, mut followed) = (self.node.changes(), self.acl.generation());
        while changes.changed().await.is_ok() {
            if std::mem::replace(&mut followed, self.acl.generation()) == followed {
                continue;
            }
            let this = self.clone();
            env::blocking(move || {
                for conn in this.node.clients.scan() {
                    end_denied_replays(&this.acl, &conn);
                    this.review(&conn);
                }
            })
            .await;
        }
    }
}
