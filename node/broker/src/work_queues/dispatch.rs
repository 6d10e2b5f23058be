//! The task that hands leased jobs to this node's workers, and reports what became of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use accounting::{Category, Owner};
use auth::Ask;
use mqtt::{QoS, ReasonCode};
use session::{Cause, Conn, JobNotSent, JobTicket, Reason};
use state::limits::LOAD_BYTES;
use state::{Assignment, Command, FailureReason, FeedId, JobResult, Lease, Record, RecordSource as _};
use tokio::sync::{mpsc, oneshot};
use util::env;

use super::WorkerInfo;
use super::pool::Pool;
use crate::access::Acl;
use crate::backlog::Backlogs;
use crate::backlog::properties::job_message;
use crate::deliver::fanout::ids;
use crate::node::LocalNode;

/// How often the room of all workers is computed again.
const REVIEW_INTERVAL: Duration = Duration::from_millis(50);
/// Events that are handled before their results are proposed.
const EVENTS_AT_ONCE: usize = 256;
/// A job that this node cannot read goes behind others, and the node leaves the queue to its peers for a moment.
const UNREADABLE: JobResult = JobResult::Returned { delay_ms: 1_000 };
const UNREADABLE_PAUSE: Duration = Duration::from_millis(250);

pub(super) enum Event {
    Subscribed {
        conn: Arc<Conn>,
        filter: Box<str>,
        id: u32,
    },
    Unsubscribed {
        conn: u64,
        filter: Box<str>,
    },
    Ended {
        conn: u64,
    },
    Acknowledged {
        conn: u64,
        ticket: JobTicket,
        code: ReasonCode,
    },
    Assigned(Assignment),
    /// A queue was created, changed or removed.
    Declared,
    List {
        feed: FeedId,
        to: oneshot::Sender<Vec<WorkerInfo>>,
    },
}

pub(super) struct Dispatch {
    node: Arc<LocalNode>,
    acl: Arc<Acl>,
    backlogs: Arc<Backlogs>,
    pools: BTreeMap<FeedId, Pool>,
    /// Subscriptions whose queue does not exist: the server has made them, or it was removed while the session was offline.
    dormant: BTreeMap<(u64, Box<str>), (Arc<Conn>, u32)>,
}

impl Dispatch {
    pub(super) fn new(node: &Arc<LocalNode>, acl: &Arc<Acl>, backlogs: &Arc<Backlogs>) -> Self {
        let (node, acl, backlogs) = (node.clone(), acl.clone(), backlogs.clone());
        Self { node, acl, backlogs, pools: BTreeMap::new(), dormant: BTreeMap::new() }
    }

    pub(super) async fn run(mut self, mut events: mpsc::UnboundedReceiver<Event>) {
        let (mut ticks, mut batch) = (env::ticks(REVIEW_INTERVAL), Vec::new());
        loop {
            let has_workers = self.pools.values().any(Pool::has_workers);
            tokio::select! {
                biased;
                _ = ticks.tick(), if has_workers => self.review(),
                count = events.recv_many(&mut batch, EVENTS_AT_ONCE) => if count == 0 { return },
            }
            // An epoch ends with all its connections and leases.
            let epoch = self.node.epoch();
            self.pools.retain(|_, pool| pool.epoch == epoch);
            for event in batch.drain(..) {
                self.handle(event).await;
            }
            for command in self.pools.values_mut().filter_map(Pool::take_command) {
                self.node.log.propose_detached(Command::WorkQueue(command));
            }
        }
    }

    fn review(&mut self) {
        let state = self.node.state();
        for pool in self.pools.values_mut() {
            let queue = state.work_queues().get(&pool.name);
            pool.has_unclaimed = queue.is_some_and(|queue| queue.size().messages > queue.in_flight() as u64);
            pool.review();
        }
    }

    async fn handle(&mut self, event: Event) {
        match event {
            Event::Subscribed { conn, filter, id } => self.attach(conn, filter, id),
            Event::Unsubscribed { conn, filter } => {
                self.pools.values_mut().for_each(|pool| pool.unsubscribe(conn, &filter));
                self.dormant.remove(&(conn, filter));
            }
            Event::Ended { conn } => {
                self.pools.values_mut().for_each(|pool| pool.remove(conn));
                let of_conn = (conn, Box::default())..(conn + 1, Box::default());
                self.dormant.extract_if(of_conn, |_, _| true).for_each(drop);
            }
            Event::Acknowledged { conn, ticket, code } => {
                if let Some(pool) = self.pools.get_mut(&ticket.feed) {
                    pool.acknowledged(conn, ticket, code);
                }
            }
            Event::Assigned(assignment) => self.hand_out(assignment).await,
            Event::Declared => self.follow_declarations(),
            // The caller may have stopped waiting.
            Event::List { feed, to } => {
                drop(to.send(self.pools.get(&feed).map(Pool::info).unwrap_or_default()))
            }
        }
    }

    /// The pool of the queue with this name, if it exists.
    fn pool(&mut self, name: &Arc<str>) -> Option<(FeedId, &mut Pool)> {
        let (feed, config) = self.node.state().work_queues().get(name).map(|q| (q.feed, q.config.clone()))?;
        let epoch = self.node.epoch();
        self.pools.retain(|_, pool| pool.epoch == epoch);
        Some((feed, self.pools.entry(feed).or_insert_with(|| Pool::new(name.clone(), feed, config, epoch))))
    }

    fn attach(&mut self, conn: Arc<Conn>, filter: Box<str>, id: u32) {
        if conn.is_closing() {
            return;
        }
        let name = self.node.state().work_queues().named_by(&filter).map(|(name, _)| name.clone());
        // A persistent session's subscription may be older than the rules. `send` would disconnect it again and again.
        let ask = Ask::Subscribe { filter: &filter, qos: QoS::AtLeastOnce };
        if !self.acl.permits(&conn, ask) {
            return self.acl.note_denied(&conn, ask);
        }
        match name.and_then(|name| self.pool(&name)) {
            Some((_, pool)) => pool.attach(&conn, filter, id),
            None => _ = self.dormant.insert((conn.id(), filter), (conn, id)),
        }
    }

    fn follow_declarations(&mut self) {
        let queues = self.node.state().work_queues().clone();
        self.pools.retain(|feed, pool| match queues.get(&pool.name).filter(|queue| queue.feed == *feed) {
            Some(queue) => {
                pool.config = queue.config.clone();
                true
            }
            // Otherwise they would wait for ever.
            None => {
                pool.close_all("the work queue was removed");
                false
            }
        });
        for ((_, filter), (conn, id)) in std::mem::take(&mut self.dormant) {
            self.attach(conn, filter, id);
        }
    }

    async fn hand_out(&mut self, Assignment { epoch, name, feed, leases, ids, total, .. }: Assignment) {
        match self.pool(&name) {
            Some((current, pool)) if current == feed && pool.epoch == epoch => pool.assigned = total,
            _ => return,
        }
        for mut run in leases.chunk_by(|a, b| a.job + 1 == b.job) {
            while let Some(first) = run.first() {
                let jobs = first.job..first.job + run.len() as u64;
                // This task serves all queues and must not wait for memory, so it falls back to one job at a time.
                let owner = Owner::Queue(name.clone());
                let mut memory = self.node.memory.reservation(Category::Replays, &owner);
                let max_bytes = if memory.try_grow(LOAD_BYTES as u64).is_ok() { LOAD_BYTES } else { 0 };
                let read = move |backlogs: &Backlogs| backlogs.store().read(feed, jobs, max_bytes);
                let read = self.backlogs.read_for(&owner, read).await;
                let Some(pool) = self.pools.get_mut(&feed) else { return };
                let Ok(records) = read else {
                    pool.settle(*first, UNREADABLE);
                    pool.paused_until = Some(env::now() + UNREADABLE_PAUSE);
                    run = &run[1..];
                    continue;
                };
                memory.resize(records.iter().map(|record| record.message.size_bytes() as u64).sum());
                let (_batch, now_ms) = (session::WriteBatch::begin(), self.node.clock.now_ms());
                for (lease, record) in run.iter().zip(&records) {
                    if let Err(result) =
                        send(pool, &self.acl, feed, *lease, ids.job_id(lease.job), record, now_ms)
                    {
                        pool.settle(*lease, result);
                    }
                }
                run = &run[records.len()..];
            }
        }
    }
}

/// Sends a job to the next worker with room, or returns what became of it instead.
fn send(
    pool: &mut Pool,
    acl: &Acl,
    feed: FeedId,
    lease: Lease,
    job_id: u64,
    record: &Record,
    now_ms: u64,
) -> Result<(), JobResult> {
    if (1..=now_ms).contains(&record.message.expires_at_ms) {
        return Err(JobResult::Failed(FailureReason::Expired));
    }
    let (message, ack_timeout_ms) = (job_message(record, job_id, lease.attempt), pool.config.ack_timeout_ms);
    let ticket = JobTicket { feed, lease, size_bytes: record.message.size_bytes() as u32 };
    while let Some(worker) = pool.next_worker() {
        // The rules or the queue's filters may have changed since it subscribed.
        let ask = Ask::Subscribe { filter: &message.topic, qos: QoS::AtLeastOnce };
        if !acl.permits(&worker.conn, ask) {
            acl.note_denied(&worker.conn, ask);
            let why = Reason::new(ReasonCode::NotAuthorized, "the ACL denies a topic of the work queue");
            worker.conn.close(Cause::Server, why);
            continue;
        }
        let id = worker.filters.values().next().copied().unwrap_or(0);
        match worker.conn.paced().send_job(&message, ids(&id), ticket, now_ms) {
            Ok(()) => {
                worker.sent(lease, ack_timeout_ms);
                return Ok(());
            }
            Err(JobNotSent::TooLarge) => return Err(JobResult::Failed(FailureReason::TooLarge)),
            Err(JobNotSent::NoRoom) => {}
        }
    }
    Err(JobResult::Returned { delay_ms: 0 })
}
