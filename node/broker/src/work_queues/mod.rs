//! Work queues on this node: their workers, and the requests of operators.
//!
//! ```text
//! dispatch  the task that owns the workers;  hand_out: reads and sends their jobs
//! pool      the workers of one queue;  worker: one of them;  held: its jobs and their deadlines
//! worker_acl  which workers the ACL allows
//! answer    what a worker publishes about a job
//! dead      dead letters
//! expiry    removes expired jobs from queues that are nearly full
//! inspect   lists unfinished jobs
//! flows     the queues of flows
//! ```

mod dead;
mod dispatch;
mod expiry;
mod flows;
mod hand_out;
mod held;
mod inspect;
mod pool;
mod receipt;
mod worker;
mod worker_acl;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mqtt::{QoS, ReasonCode};
use parking_lot::Mutex;
use session::{AckTicket, Conn, Ended, JobTicket};
use state::{
    Address, Assignment, Command, QueueOptions, Unchanged, WORKER_PREFIX, WorkCommand, WorkQueue,
    WorkQueueConfig, check_name, check_tenant_filters, worker_queue,
};
use tokio::sync::{Semaphore, mpsc, oneshot};
use util::env;
use util::rate_limit::RateLimit;

pub use self::dead::DeadLetter;
use self::dispatch::{Dispatch, Event};
use self::expiry::Expiry;
pub use self::flows::FlowQueues;
pub use self::inspect::{Job, JobPage};
use self::receipt::Receipt;
use self::worker::WorkerSubscription;
use crate::SinkError;
use crate::access::Acl;
use crate::backlog::Backlogs;
use crate::backlog::oldest::OldestRecords;
use crate::lease::LeaseGate;
use crate::node::LocalNode;
use crate::node::clients::owner_of;
use crate::topics::answer::Answer;
use state::DropReason;
use state::limits::JOB_REASON_BYTES_MAX;

/// How often exhausted jobs become dead letters, and expired ones are looked for.
const UPKEEP_INTERVAL: Duration = Duration::from_millis(250);
const WARNING_INTERVAL_MS: u64 = 10_000;
/// Answers that may wait for the dispatch task before further ones are charged to their owners.
const UNCHARGED_ANSWERS: usize = 4_096;
const ANSWER_BYTES: usize = size_of::<Event>() + JOB_REASON_BYTES_MAX;

/// A worker on this node.
#[derive(Clone, Debug)]
pub struct WorkerInfo {
    pub client: Arc<str>,
    /// Unacknowledged jobs.
    pub in_flight: usize,
    /// The part of them that has exceeded the ack timeout.
    pub overdue: usize,
    /// The IDs of the others, and when they will.
    pub deadlines: Vec<(u64, util::env::Instant)>,
    /// It is stuck or keeps failing, so it gets only one job at a time, and few of them while a healthy worker exists.
    pub is_suspect: bool,
}

pub struct WorkQueues {
    node: Arc<LocalNode>,
    gate: Arc<LeaseGate>,
    backlogs: Arc<Backlogs>,
    /// Its length is bounded by the connections, their subscriptions, the jobs in flight and the charges for answers.
    events: mpsc::UnboundedSender<Event>,
    uncharged_answers: Arc<Semaphore>,
    /// Until [`Self::run`] takes it.
    dispatch: Mutex<Option<(Dispatch, mpsc::UnboundedReceiver<Event>)>>,
    /// Until then, the end of a connection is no event.
    has_had_workers: AtomicBool,
    oldest: OldestRecords,
    warnings: RateLimit,
}

impl WorkQueues {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        gate: &Arc<LeaseGate>,
        acl: &Arc<Acl>,
        backlogs: &Arc<Backlogs>,
    ) -> Arc<Self> {
        let (events, receiver) = mpsc::unbounded_channel();
        Arc::new(Self {
            node: node.clone(),
            gate: gate.clone(),
            backlogs: backlogs.clone(),
            events,
            uncharged_answers: Arc::new(Semaphore::new(UNCHARGED_ANSWERS)),
            dispatch: Mutex::new(Some((Dispatch::new(node, gate, acl, backlogs), receiver))),
            has_had_workers: AtomicBool::new(false),
            oldest: OldestRecords::default(),
            warnings: RateLimit::new(WARNING_INTERVAL_MS),
        })
    }

    /// The background work. Call it once; it never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let Some((dispatch, events)) = self.dispatch.lock().take() else { return };
        tokio::join!(dispatch.run(events), self.upkeep());
    }

    async fn upkeep(&self) {
        let (mut ticks, mut expiry) = (env::ticks(UPKEEP_INTERVAL), Expiry::default());
        loop {
            ticks.tick().await;
            let (mut oldest, mut exhausted) = (Vec::new(), Vec::new());
            for (name, queue) in self.node.state().work_queues().iter() {
                oldest.extend(queue.oldest().map(|position| Address { feed: queue.feed, position }));
                exhausted.extend(queue.exhausted().next().map(|_| name.clone()));
            }
            self.oldest.refresh(&self.backlogs, oldest).await;
            // First, because it looks for expired jobs among the exhausted ones.
            self.remove_expired(&mut expiry).await;
            for name in exhausted {
                if self.node.may_acknowledge() && self.node.is_chosen_for(&name) {
                    self.bury(&name).await;
                }
            }
        }
    }

    /// Creates a work queue. With `replace`, an existing one gets this configuration and keeps its jobs. When it returns,
    /// every node enqueues publishes.
    ///
    /// # Errors
    /// See [`SinkError`].
    pub async fn declare(&self, name: &str, config: WorkQueueConfig, replace: bool) -> Result<(), SinkError> {
        self.declare_with(name, config, QueueOptions::default(), replace).await
    }

    /// As [`Self::declare`], with options.
    ///
    /// # Errors
    /// See [`SinkError`].
    pub async fn declare_with(
        &self,
        name: &str,
        config: WorkQueueConfig,
        options: QueueOptions,
        replace: bool,
    ) -> Result<(), SinkError> {
        check_name(name)?;
        config.check()?;
        check_tenant_filters(name, &config.filters)?;
        options.check()?;
        let config = Arc::new(config);
        let declare = WorkCommand::Declare { name: name.into(), config, options, replace };
        self.node.declare_sink(name, Command::WorkQueue(declare)).await
    }

    /// Removes a work queue and disconnects its workers. Returns how many jobs and dead letters it had.
    ///
    /// # Errors
    /// [`Unchanged::Conflict`]: it has some, and `force` is not set.
    pub async fn remove(&self, name: &str, force: bool) -> Result<u64, SinkError> {
        self.node.change_sink(Command::WorkQueue(WorkCommand::Remove { name: name.into(), force })).await
    }

    /// Discards all jobs, and returns how many. Dead letters stay.
    ///
    /// # Errors
    /// See [`SinkError`].
    pub async fn purge(&self, name: &str) -> Result<u64, SinkError> {
        self.node.change_sink(Command::WorkQueue(WorkCommand::Purge { name: name.into() })).await
    }

    /// The age of the oldest unfinished job. It lags by a fraction of a second.
    pub fn oldest_age_ms(&self, queue: &WorkQueue) -> Option<u64> {
        let oldest = self.oldest.get(queue.feed).filter(|_| queue.oldest().is_some())?;
        Some(self.node.clock.now_ms().saturating_sub(oldest.received_ms))
    }

    /// The workers on this node of the queue with this feed.
    pub async fn local_workers(&self, feed: state::FeedId) -> Vec<WorkerInfo> {
        let (to, workers) = oneshot::channel();
        self.send(Event::List { feed, to });
        workers.await.unwrap_or_default()
    }

    fn get(&self, name: &str) -> Result<Arc<WorkQueue>, Unchanged> {
        self.node.state().work_queues().freeze(name).ok_or(Unchanged::NotFound)
    }

    fn send(&self, event: Event) {
        // The task ends only when the node stops.
        let _ = self.events.send(event);
    }

    /// Refuses a subscription below `$queue/` or `$worker/` that could lose jobs, or would never get one.
    pub(crate) fn check_worker(&self, filter: &str, qos: QoS) -> Result<(), (ReasonCode, String)> {
        let (state, unsupported) = (self.node.state(), ReasonCode::ImplementationSpecificError);
        if filter.starts_with(WORKER_PREFIX) {
            if worker_queue(filter).is_none() {
                let why = "expected $worker/NAME/#, where NAME is a work queue";
                return Err((ReasonCode::TopicFilterInvalid, why.to_owned()));
            }
            return Ok(());
        }
        match state.work_queues().named_by(filter) {
            Some((name, queue)) if queue.options.explicit_ack => {
                let why = format!(
                    "the work queue requires explicit acknowledgement: subscribe to $worker/{name}/#"
                );
                Err((unsupported, why))
            }
            _ if qos == QoS::AtMostOnce => {
                Err((unsupported, "a worker must acknowledge its jobs: subscribe with QoS 1".to_owned()))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn attach(&self, conn: &Arc<Conn>, filter: &str, qos: QoS, id: u32) {
        self.has_had_workers.store(true, Ordering::SeqCst);
        self.send(Event::Subscribed {
            conn: conn.clone(),
            filter: filter.into(),
            subscription: WorkerSubscription { qos, id },
        });
    }

    pub(crate) fn detach(&self, conn: &Conn, filter: &str) {
        self.send(Event::Unsubscribed { conn: conn.id(), filter: filter.into() });
    }

    pub(crate) fn ended(&self, conn: &Conn, why: Ended) {
        if self.has_had_workers.load(Ordering::SeqCst) {
            self.send(Event::Ended { conn: conn.id(), why });
        }
    }

    pub(crate) fn acknowledged(&self, conn: &Conn, ticket: JobTicket, code: ReasonCode) {
        self.send(Event::Acknowledged { conn: conn.id(), ticket, code });
    }

    /// Handles a PUBLISH below `$worker/`.
    pub(crate) fn answer(&self, conn: &Arc<Conn>, topic: &str, payload: &[u8], ticket: Option<AckTicket>) {
        let receipt = Receipt { conn: conn.clone(), ticket, gate: self.gate.clone() };
        let answer = match Answer::parse(topic, payload) {
            Ok(answer) => answer,
            Err(why) => {
                if self.warnings.permit().is_some() {
                    tracing::warn!(client = conn.client(), topic, "invalid answer to a job: {why}");
                }
                self.node.drops.publish(conn, DropReason::Denied, Some(topic));
                return receipt.refuse_for_good(why.code());
            }
        };
        let mut charge = (self.uncharged_answers.clone().try_acquire_owned()).map_err(|_| {
            Box::new(self.node.memory.reservation(accounting::Category::Inbound, &owner_of(conn)))
        });
        if charge.as_mut().is_err_and(|memory| memory.try_grow(ANSWER_BYTES as u64).is_err()) {
            self.node.drops.publish(conn, DropReason::Overloaded, Some(topic));
            return receipt.send(ReasonCode::QuotaExceeded);
        }
        self.send(Event::Answered { answer, receipt, _charge: charge });
    }

    pub(crate) fn assigned(&self, assignment: Assignment) {
        self.send(Event::Assigned(Box::new(assignment)));
    }

    pub(crate) fn declared(&self) {
        self.send(Event::Declared);
    }
}
