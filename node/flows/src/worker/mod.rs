//! Takes the messages of one flow from one backlog to the target.
//!
//! ```text
//! window        the messages that were read and are not acknowledged, and their memory
//! evaluate      makes rows
//! scheduler     the error policy: batches, retries and dead letters;  parked: who is to blame for a failure
//!               known_failures: the errors that need no further proof
//! linger        holds rows back until their batch is full
//! holds         sets aside the topics of a bridge that are refused;  downlink: publishes its inbound rows
//! tenant_lanes  sets aside the rows of a tenant that is full
//! pipeline      runs all of that, and calls the target
//! dead_letters  stores and publishes them
//! ```

mod dead_letters;
mod downlink;
mod evaluate;
mod holds;
mod known_failures;
mod linger;
mod parked;
mod pipeline;
mod scheduler;
mod tenant_lanes;
mod window;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use accounting::Waits;
use futures::future::{BoxFuture, FutureExt as _, pending};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use util::rate_limit::RateLimit;

use self::evaluate::Evaluator;
use self::pipeline::Pipeline;
pub(crate) use self::scheduler::Failure;
pub(crate) use self::tenant_lanes::Deferred;
use self::window::{Budget, Window};
use super::backoff::Backoff;
use super::flow::Flow;
use super::plan::Plan;
use super::stall::StallMonitor;
use super::{Checked, Cluster, Guarantee, Publish, Waiting, WorkerQueue, envelope};

/// Messages of one read: so many batches for each lane, because keys are not spread evenly,
const BATCHES: usize = 8;
/// but no more than this, unless one batch for each lane is more,
const READ_MAX: usize = 4_096;
/// and never more than this. Larger batches take several reads, so that the window's limit is checked in between.
const LARGE_READ_MAX: usize = 10_000;
const READ_BYTES: usize = 1 << 20;
/// Messages that are handed over in one command.
const HAND_OVER_BYTES: usize = 512 << 10;
/// How long a batch may go on when the definition changes or the node stops.
const GRACE: Duration = Duration::from_secs(1);
const WARNING_INTERVAL_MS: u64 = 10_000;

/// What the workers of a node share.
pub(crate) struct Services {
    pub publish: Arc<dyn Publish>,
    pub cluster: Arc<dyn Cluster>,
    /// The node is about to leave the cluster.
    pub is_leaving: AtomicBool,
    budget: Arc<Budget>,
    evaluator: Evaluator,
    warnings: RateLimit,
}

impl Services {
    /// `memory_bytes`: for the messages and rows under way.
    pub fn new(
        publish: Arc<dyn Publish>,
        cluster: Arc<dyn Cluster>,
        memory_bytes: u64,
        evaluations: usize,
        waits: &Arc<Waits>,
    ) -> Arc<Self> {
        Arc::new(Self {
            publish,
            cluster,
            is_leaving: AtomicBool::new(false),
            budget: Budget::new(usize::try_from(memory_bytes).unwrap_or(usize::MAX)),
            evaluator: Evaluator::new(evaluations, waits),
            warnings: RateLimit::new(WARNING_INTERVAL_MS),
        })
    }

    /// The memory of messages and rows in flight, and of evaluations.
    pub fn memory_bytes(&self) -> usize {
        self.budget.used_bytes() + self.evaluator.memory_bytes()
    }
}

pub(crate) struct Worker {
    pub flow: Arc<Flow>,
    pub backlog: Box<dyn WorkerQueue>,
    /// The backlog is the flow's queue on this node.
    pub is_local: bool,
    /// The worker ends with its sender.
    pub plan: watch::Receiver<Arc<Plan>>,
    pub services: Arc<Services>,
}

impl Worker {
    pub async fn run(mut self) {
        let mut window = Window::new(&self.services.budget);
        while self.plan.has_changed().is_ok() {
            let plan = self.plan.borrow_and_update().clone();
            let mut plans = self.plan.clone();
            let hands_over = self.hands_over(&plan);
            match plan.sending() {
                _ if hands_over && !window.is_empty() => {
                    // A command that is given up may still be applied, and its messages would be sent twice.
                    let patience = async {
                        let _ = plans.changed().await;
                        sleep(GRACE).await;
                    };
                    tokio::select! {
                        biased;
                        () = Box::pin(self.hand_over(&mut window)) => {}
                        () = patience => {}
                    }
                }
                // The queue may have been purged while the flow was paused.
                Some(_) if !window.is_empty() && self.backlog.lost().now_or_never().is_some() => {
                    window.clear()
                }
                Some(checked) if !window.is_empty() => {
                    let unwatched = StallMonitor::default();
                    let monitor = if self.is_local { &unwatched } else { &self.flow.target_monitor };
                    let pipeline =
                        Pipeline::new(&self.flow, &plan, checked, &self.services, monitor, &mut window);
                    // Boxed, so that an idle flow takes little memory.
                    Box::pin(pipeline.run(&mut *self.backlog, plans)).await;
                    monitor.reset();
                }
                _ => tokio::select! {
                    biased;
                    _ = plans.changed() => {}
                    messages = self.stand_by(&plan, hands_over, window.limit(false)) => window.extend(messages),
                },
            }
            window.rewind();
            let done = window.pop_done();
            if done > 0 {
                // Unacknowledged messages come again.
                let _ = timeout(GRACE, self.backlog.done(done)).await;
            }
        }
        let _ = timeout(GRACE, self.backlog.flush()).await;
    }

    /// Whether messages go to the flow's queue in the cluster instead of the target.
    fn hands_over(&self, plan: &Plan) -> bool {
        let must_move =
            plan.guarantee == Some(Guarantee::Cluster) || self.services.is_leaving.load(Ordering::Relaxed);
        self.is_local && must_move && self.services.cluster.has_queues()
    }

    /// Waits for messages, unless nothing can be done with them.
    async fn stand_by(&mut self, plan: &Plan, hands_over: bool, limit: usize) -> Vec<Waiting> {
        let messages = match plan.sending() {
            _ if hands_over => self.backlog.next(READ_MAX, HAND_OVER_BYTES).await,
            Some(checked) => read(&mut *self.backlog, checked, limit).await,
            None => {
                self.backlog.begin().await;
                pending().await
            }
        };
        messages.unwrap_or_default()
    }

    async fn hand_over(&mut self, window: &mut Window) {
        let (flow, messages) = (&self.flow, window.unfinished(HAND_OVER_BYTES));
        let sealed: Vec<_> =
            messages.iter().map(|(_, waiting)| envelope::seal(&flow.client_id, waiting, None)).collect();
        let mut backoff = Backoff::default();
        while let Err(why) = self.services.cluster.enqueue(&flow.name, flow.identity.id, sealed.clone()).await
        {
            flow.counters
                .trouble(&format!("cannot move buffered messages to the replicated queue yet: {why}"));
            sleep(backoff.next(None)).await;
        }
        messages.into_iter().for_each(|(number, _)| window.finish(number));
    }
}

/// Reads messages for a window that may hold `limit` bytes.
fn read<'a>(
    backlog: &'a mut dyn WorkerQueue,
    checked: &Checked,
    limit: usize,
) -> BoxFuture<'a, Option<Vec<Waiting>>> {
    backlog.next(read_max(checked), limit.min(READ_BYTES))
}

fn read_max(checked: &Checked) -> usize {
    let batching = checked.batching();
    let one_each = batching.rows * batching.lanes;
    one_each.min(LARGE_READ_MAX).max((one_each * BATCHES).min(READ_MAX))
}
