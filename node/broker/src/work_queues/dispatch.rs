//! The task that owns this node's workers, and reports what became of their jobs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use accounting::{Owner, Reservation};
use auth::Ask;
use cluster::raft::{Abandoned, Applied};
use mqtt::{QoS, ReasonCode};
use session::{Cause, Conn, Ended, JobTicket, Reason};
use state::{
    Assignment, Command, DropReason, FeedId, JobResult, JobState, Lease, Outcome, QUEUE_PREFIX,
    WORKER_PREFIX, WorkCommand,
};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use util::env;

use super::WorkerInfo;
use super::hand_out::HandOut;
use super::pool::{PendingReport, Pool};
use super::receipt::Receipt;
use super::worker::WorkerSubscription;
use super::worker_acl::{WorkerAcl, denial};
use crate::access::Acl;
use crate::backlog::Backlogs;
use crate::lease::LeaseGate;
use crate::log::Proposal;
use crate::node::LocalNode;
use crate::topics::answer::{Answer, Verb};

/// How often deadlines are checked, and the room of all workers is computed again.
const REVIEW_INTERVAL: Duration = Duration::from_millis(50);
/// Events that are handled before their results are proposed.
const EVENTS_AT_ONCE: usize = 1_024;
const NEEDS_EXPLICIT_ACK: &str =
    "the work queue requires explicit acknowledgement: subscribe to $worker/NAME/#";

/// What an answer is charged to while it waits: the shared allowance, or else its owner's memory.
pub(super) type AnswerCharge = Result<OwnedSemaphorePermit, Box<Reservation>>;

pub(super) enum Event {
    Subscribed {
        conn: Arc<Conn>,
        filter: Box<str>,
        subscription: WorkerSubscription,
    },
    Unsubscribed {
        conn: u64,
        filter: Box<str>,
    },
    Ended {
        conn: u64,
        why: Ended,
    },
    Acknowledged {
        conn: u64,
        ticket: JobTicket,
        code: ReasonCode,
    },
    Answered {
        answer: Answer,
        receipt: Receipt,
        _charge: AnswerCharge,
    },
    Assigned(Box<Assignment>),
    /// A queue was created, changed or removed.
    Declared,
    List {
        feed: FeedId,
        to: oneshot::Sender<Vec<WorkerInfo>>,
    },
}

pub(super) struct Dispatch {
    node: Arc<LocalNode>,
    gate: Arc<LeaseGate>,
    acl: Arc<Acl>,
    backlogs: Arc<Backlogs>,
    hand_out: HandOut,
    worker_acl: WorkerAcl,
    pools: BTreeMap<FeedId, Pool>,
    /// Subscriptions whose queue does not exist.
    dormant: BTreeMap<(u64, Box<str>), (Arc<Conn>, WorkerSubscription)>,
}

impl Dispatch {
    pub(super) fn new(
        node: &Arc<LocalNode>,
        gate: &Arc<LeaseGate>,
        acl: &Arc<Acl>,
        backlogs: &Arc<Backlogs>,
    ) -> Self {
        let hand_out = HandOut { node: node.clone(), acl: acl.clone(), backlogs: backlogs.clone() };
        let worker_acl = WorkerAcl::new(node, acl);
        Self {
            node: node.clone(),
            gate: gate.clone(),
            acl: acl.clone(),
            backlogs: backlogs.clone(),
            hand_out,
            worker_acl,
            pools: BTreeMap::new(),
            dormant: BTreeMap::new(),
        }
    }

    pub(super) async fn run(mut self, mut events: mpsc::UnboundedReceiver<Event>) {
        let (mut ticks, mut batch, mut is_review_due) = (env::ticks(REVIEW_INTERVAL), Vec::new(), false);
        loop {
            let needs_review = !self.worker_acl.is_empty() || self.pools.values().any(Pool::needs_review);
            tokio::select! {
                biased;
                _ = ticks.tick(), if needs_review && !is_review_due => is_review_due = true,
                count = events.recv_many(&mut batch, EVENTS_AT_ONCE) => if count == 0 { return },
            }
            if is_review_due {
                // An answer that has arrived is in time, however long this task was busy.
                batch.extend((0..events.len()).map_while(|_| events.try_recv().ok()));
            }
            // An epoch ends with all its connections and leases.
            let epoch = self.node.epoch();
            self.pools.retain(|_, pool| pool.epoch == epoch);
            let now = env::now();
            for event in batch.drain(..) {
                self.handle(event).await;
            }
            batch.shrink_to(EVENTS_AT_ONCE);
            if std::mem::take(&mut is_review_due) {
                self.review(now);
            }
            for pool in self.pools.values_mut() {
                self.hand_out.serve(pool).await;
                pool.take_proposals().into_iter().for_each(|proposal| propose(&self.node, proposal));
            }
        }
    }

    fn review(&mut self, now: env::Instant) {
        for (conn, filter, subscription) in self.worker_acl.review() {
            // As for a resumed session.
            _ = self.attach(&conn, filter, subscription);
        }
        for pool in self.pools.values_mut() {
            let state = self.node.state();
            let queue = state.work_queues().get(&pool.name);
            pool.has_healthy_elsewhere = queue.is_some_and(|queue| {
                queue.has_healthy_workers_besides(self.node.me, pool.epoch, state.cluster())
            });
            drop(state);
            pool.review(now);
            if self.gate.is_cut_off() {
                pool.close_busy_workers();
            }
        }
    }

    async fn handle(&mut self, event: Event) {
        match event {
            Event::Subscribed { conn, filter, subscription } => _ = self.attach(&conn, filter, subscription),
            Event::Unsubscribed { conn, filter } => {
                self.pools.values_mut().for_each(|pool| pool.unsubscribe(conn, &filter));
                let key = (conn, filter);
                self.dormant.remove(&key);
                self.worker_acl.remove(&key);
            }
            Event::Ended { conn, why } => {
                self.pools.values_mut().for_each(|pool| pool.ended(conn, why));
                self.worker_acl.remove_all(conn);
                let of_conn = (conn, Box::default())..(conn + 1, Box::default());
                self.dormant.extract_if(of_conn, |_, _| true).for_each(drop);
            }
            Event::Acknowledged { conn, ticket, code } => {
                if let Some(pool) = self.pools.get_mut(&ticket.feed) {
                    pool.acknowledged(conn, ticket, code);
                }
            }
            Event::Answered { answer, receipt, .. } => {
                let unheld = match self.pools.values_mut().find(|pool| pool.name == answer.queue) {
                    Some(pool) => pool.answer(&self.node, &answer, receipt).err(),
                    None => Some(receipt),
                };
                if let Some(receipt) = unheld {
                    self.answer_unheld(&answer, receipt).await;
                }
            }
            Event::Assigned(assignment) => {
                let is_current =
                    |pool: &&mut Pool| (pool.feed, pool.epoch) == (assignment.feed, assignment.epoch);
                if let Some(pool) = self.pool(&assignment.name).filter(is_current) {
                    pool.assigned(*assignment);
                }
            }
            Event::Declared => self.follow_declarations(),
            // The caller may have stopped waiting.
            Event::List { feed, to } => {
                drop(to.send(self.pools.get(&feed).map(Pool::info).unwrap_or_default()))
            }
        }
    }

    /// The pool of the queue with this name, if it exists.
    fn pool(&mut self, name: &Arc<str>) -> Option<&mut Pool> {
        let (feed, config) = self.node.state().work_queues().get(name).map(|q| (q.feed, q.config.clone()))?;
        let epoch = self.node.epoch();
        self.pools.retain(|_, pool| pool.epoch == epoch);
        Some(self.pools.entry(feed).or_insert_with(|| Pool::new(name.clone(), feed, config, epoch)))
    }

    /// An answer about a job that the connection does not hold, usually because the worker has reconnected. Only `done`
    /// counts then: anything else would affect another worker's attempt.
    async fn answer_unheld(&mut self, answer: &Answer, receipt: Receipt) {
        if receipt.conn.is_watch() || !self.acl.read_access(&receipt.conn).answer(&answer.queue).0 {
            let filter = format!("{WORKER_PREFIX}{}/#", answer.queue);
            self.acl.note_denied(&receipt.conn, Ask::Subscribe { filter: &filter, qos: QoS::AtLeastOnce });
            self.node.drops.publish(&receipt.conn, DropReason::Denied, None);
            return receipt.send(ReasonCode::NotAuthorized);
        }
        if answer.verb != Verb::Done {
            return receipt.send(ReasonCode::NoMatchingSubscribers);
        }
        let job = self.node.state().work_queues().get(&answer.queue).and_then(|queue| {
            let job = queue.position_of(answer.job_id)?;
            let was_leased = !matches!(queue.status(job)?.state, JobState::Waiting | JobState::Blocked);
            was_leased.then_some((queue.feed, job))
        });
        let Some((feed, job)) = job else { return receipt.send(ReasonCode::NoMatchingSubscribers) };
        let read = move |backlogs: &Backlogs| backlogs.store().try_read(feed, job..job + 1, 0).ok()?.pop();
        let record = self.backlogs.read_for(&Owner::Queue(answer.queue.clone()), read).await;
        match (record, self.pool(&answer.queue).filter(|pool| pool.feed == feed)) {
            (Some(record), Some(pool)) => {
                let size_bytes = record.message.size_bytes() as u32;
                let (lease, conn) = (Lease { job, attempt: answer.attempt }, receipt.conn.id());
                pool.settle_answered(conn, lease, JobResult::DoneLate { size_bytes }, Some(receipt));
            }
            _ => receipt.send(ReasonCode::NoMatchingSubscribers),
        }
    }

    /// The subscription may be older than its queue, the queue's options or the ACL. An error says why it gets no jobs.
    fn attach(
        &mut self,
        conn: &Arc<Conn>,
        filter: Box<str>,
        subscription: WorkerSubscription,
    ) -> Result<(), Reason<'static>> {
        if conn.is_closing() {
            return Ok(());
        }
        if !self.worker_acl.admit(conn, &filter, subscription) {
            return Err(denial());
        }
        let queue = self
            .node
            .state()
            .work_queues()
            .named_by(&filter)
            .map(|(name, queue)| (name.clone(), queue.options));
        if queue.as_ref().is_some_and(|(_, options)| options.explicit_ack && filter.starts_with(QUEUE_PREFIX))
        {
            return Err(Reason::new(ReasonCode::AdministrativeAction, NEEDS_EXPLICIT_ACK));
        }
        match queue.and_then(|(name, _)| self.pool(&name)) {
            Some(pool) => pool.attach(conn, filter, subscription),
            None => _ = self.dormant.insert((conn.id(), filter), (conn.clone(), subscription)),
        }
        Ok(())
    }

    fn follow_declarations(&mut self) {
        let queues = self.node.state().work_queues().clone();
        self.pools.retain(|feed, pool| {
            let Some(queue) = queues.get(&pool.name).filter(|queue| queue.feed == *feed) else {
                pool.close();
                return false;
            };
            pool.config = queue.config.clone();
            if queue.options.explicit_ack {
                pool.close_workers(true, NEEDS_EXPLICIT_ACK);
            }
            true
        });
        for ((_, filter), (conn, subscription)) in std::mem::take(&mut self.dormant) {
            // Only here: a resumed session would be disconnected again and again.
            if let Err(why) = self.attach(&conn, filter, subscription) {
                conn.close(Cause::Server, why);
            }
        }
    }
}

fn propose(node: &Arc<LocalNode>, PendingReport { report, receipts, is_late }: PendingReport) {
    let command = WorkCommand::Report(report);
    let origin = node.clone();
    let done = move |applied: Result<Applied, Abandoned>| {
        // Otherwise the epoch has ended, and with it the connections.
        let Ok(applied) = applied else { return };
        let code = match applied.outcome {
            Outcome::Counted(completed) if completed > 0 || !is_late => ReasonCode::Success,
            _ => ReasonCode::NoMatchingSubscribers,
        };
        let send = move || session::batch_writes(|| receipts.iter().for_each(|receipt| receipt.send(code)));
        if !is_late {
            return send();
        }
        // The job may be leased to another node by now, which must not hand it out after this PUBACK.
        origin.log.when_applied_everywhere(applied.at.index, move |epoch_is_current| {
            if epoch_is_current {
                send();
            }
        });
    };
    node.log.submit(Proposal::of_node(Command::WorkQueue(command)), done);
}
