//! Accounts for discarded messages. Every drop passes [`Drops::record`], which feeds the counters, the client's history,
//! traces and the log.

mod history;
mod report;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use mqtt::QoS;
use session::{Conn, Event, Metric};
use state::{DropReason, Dropped};
use util::env;
use util::sharded::Sharded;

pub use self::history::DropSummary;
use self::history::History;
use self::report::Reporter;
use super::trace::Tracer;
use crate::tenants::Departed;

/// Where on its way a message was discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropStage {
    /// Before routing. The client is the publisher.
    Publish,
    /// On this node, on the way to a subscriber.
    Delivery,
    /// In a replicated queue. Every node sees the same drop.
    Queue,
}

/// Messages of one client that were discarded for one reason.
struct Discarded<'a> {
    /// A client id, or the filter of a shared subscription, stream or work queue. Empty if unknown.
    client: &'a str,
    conn: Option<&'a Conn>,
    stage: DropStage,
    reason: DropReason,
    detail: &'static str,
    count: u64,
    topic: Option<&'a str>,
    qos: Option<QoS>,
}

impl<'a> Discarded<'a> {
    fn new(client: &'a str, stage: DropStage, reason: DropReason, topic: Option<&'a str>) -> Self {
        Self { client, conn: None, stage, reason, detail: reason.description(), count: 1, topic, qos: None }
    }

    fn event(&self) -> Event<'a> {
        let event = Event { topic: self.topic, qos: self.qos, ..Event::here("dropped") };
        match self.count {
            1 => event.saying(self.detail),
            count => event.saying(format!("{count} messages: {}", self.detail)),
        }
    }
}

/// The messages that this node has discarded. Recording makes no system call and takes only leaf locks, so a
/// connection may be locked meanwhile.
#[derive(Default)]
pub struct Drops {
    totals: Sharded<[AtomicU64; DropReason::ALL.len()]>,
    queue_overflows: AtomicU64,
    history: History,
    reporter: Reporter,
    tracer: OnceLock<Arc<Tracer>>,
}

impl Drops {
    pub(crate) fn set_tracer(&self, tracer: Arc<Tracer>) {
        let _ = self.tracer.set(tracer);
    }

    /// A message was not delivered to this connection.
    pub(crate) fn delivery(&self, conn: &Conn, topic: &str, qos: QoS, why: Metric) {
        let reason = match why {
            Metric::DroppedOutboxFull | Metric::DroppedQueueFull => DropReason::SlowSubscriber,
            Metric::DroppedExpired => DropReason::MessageExpired,
            Metric::DroppedTooLarge => DropReason::TooLarge,
            Metric::DroppedDenied => DropReason::Denied,
            _ => DropReason::Disconnected,
        };
        self.record(&Discarded {
            conn: Some(conn),
            detail: session::drop_reason(why),
            qos: Some(qos),
            ..Discarded::new(conn.client(), DropStage::Delivery, reason, Some(topic))
        });
    }

    /// A clean session has ended. Accounts for the messages that were still queued for it.
    pub(crate) fn unsent(&self, conn: &Conn, count: usize, topic: &str) {
        self.record(&Discarded {
            conn: Some(conn),
            count: count as u64,
            ..Discarded::new(conn.client(), DropStage::Delivery, DropReason::Disconnected, Some(topic))
        });
    }

    /// A publish of this connection was discarded.
    pub(crate) fn publish(&self, conn: &Conn, reason: DropReason, topic: Option<&str>) {
        let discarded = Discarded::new(conn.client(), DropStage::Publish, reason, topic);
        self.record(&Discarded { conn: Some(conn), ..discarded });
    }

    /// This node has discarded messages for a consumer without a connection: a flow, or a shared subscription.
    pub(crate) fn local(&self, client: &str, reason: DropReason, count: usize, topic: Option<&str>) {
        let discarded = Discarded::new(client, DropStage::Delivery, reason, topic);
        self.record(&Discarded { count: count as u64, ..discarded });
    }

    /// The reader of a persistent queue has skipped expired messages.
    pub fn expired_in_queue(&self, client: &str, count: usize) {
        if count > 0 {
            self.local(client, DropReason::MessageExpired, count, None);
        }
    }

    /// `apply` has discarded messages, as on every other node. Only the node that proposed the entry counts, traces and
    /// logs them, so that sums over the nodes are right. All nodes keep the history, so that it survives a failure.
    pub(crate) fn replicated(&self, dropped: &Dropped, is_proposer: bool) {
        let &Dropped { ref consumer, reason, count, ref topic } = dropped;
        let client = &*consumer.label();
        if reason == DropReason::QueueFull {
            self.queue_overflows.fetch_add(count, Ordering::Relaxed);
        }
        let discarded =
            Discarded { count, ..Discarded::new(client, DropStage::Queue, reason, topic.as_deref()) };
        if is_proposer {
            self.record(&discarded);
        } else {
            self.history.add(&discarded, env::wall_ms());
        }
    }

    fn record(&self, discarded: &Discarded<'_>) {
        self.reporter.sample(discarded);
        self.totals.mine()[discarded.reason as usize].fetch_add(discarded.count, Ordering::Relaxed);
        self.history.add(discarded, env::wall_ms());
        if let Some(conn) = discarded.conn {
            conn.trace(|| discarded.event());
        } else if let Some(tracer) = self.tracer.get().filter(|tracer| tracer.explains()) {
            tracer.note_without_connection(discarded.client, &discarded.event());
        }
    }

    /// Writes the log lines that are due. Call it periodically, with no lock held.
    pub(crate) fn report(&self) {
        let now_ms = env::boot_ms();
        for reason in DropReason::ALL {
            if let Some(line) = self.reporter.poll(reason, self.total(reason), now_ms) {
                line.write(reason);
            }
        }
    }

    /// Drops since the process started. Each drop in the cluster counts on one node.
    pub fn total(&self, reason: DropReason) -> u64 {
        self.totals.iter().map(|totals| totals[reason as usize].load(Ordering::Relaxed)).sum()
    }

    /// The size of the current burst of drops; 0 after five minutes without one.
    pub fn recent(&self, reason: DropReason) -> u64 {
        self.reporter.burst(reason, env::boot_ms())
    }

    /// Messages that full replicated queues have lost in the whole cluster, while this process ran.
    pub fn queue_overflows(&self) -> u64 {
        self.queue_overflows.load(Ordering::Relaxed)
    }

    pub(crate) fn forget(&self, departed: &Departed) {
        self.history.forget(departed);
    }

    /// The drops of all client ids.
    pub fn by_client(&self) -> impl Iterator<Item = (Box<str>, Vec<DropSummary>)> {
        self.history.all()
    }

    /// The drops of a client id, whether or not it still has a session.
    pub fn of_client(&self, client: &str) -> Vec<DropSummary> {
        self.history.of_client(client)
    }

    /// How many messages were not delivered to this connection.
    pub fn of_connection(&self, conn: &Conn) -> u64 {
        self.history.of_connection(conn)
    }
}
