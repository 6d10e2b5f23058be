//! Sends the window of a worker under one definition. A feeder, the lanes and the dead letters run concurrently, in one task.

use std::sync::Arc;
use std::time::Duration;

use connectors::{Action, Item, Outcome, Report};
use futures::future::{FutureExt as _, join, join_all, pending};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};
use util::env::{self, Instant};

use super::downlink::Downlink;
use super::evaluate::{self, Evaluated, Turn};
use super::scheduler::{Batch, Failure, Next, Scheduler, Ticket};
use super::window::Window;
use super::{GRACE, LARGE_READ_MAX, READ_BYTES, Services, dead_letters, read, read_max};
use crate::flow::Flow;
use crate::inflow::Inlet;
use crate::plan::Plan;
use crate::publish::TOO_MANY_HOPS;
use crate::row_id::Numbering;
use crate::stall::StallMonitor;
use crate::{Checked, Destination, Waiting, WorkerQueue};

/// Connections are closed when there was nothing to send for so long.
const IDLE: Duration = Duration::from_secs(60);
/// Other tasks have their turn after so many inline evaluations.
const YIELD_EVERY: usize = 64;
/// Free space that a window needs to prefetch. A prefetched read is not charged yet, so it must be about to fit.
const PREFETCH_ROOM_BYTES: usize = 3 * READ_BYTES;
/// A read of so many messages indicates a backlog. A batch that takes several reads then waits for the next one.
const BACKLOG_READ_MIN: usize = 1_500;
const NEXT_READ_WITHIN: Duration = Duration::from_millis(100);
const STALLED_BY_HOLDS: &str = "refused messages fill the memory of this flow, so all topics wait: make room in the full \
    queue, or raise flows.buffer_memory_bytes";

struct State<'a> {
    window: &'a mut Window,
    scheduler: Scheduler,
    /// No further batch begins.
    is_stopping: bool,
}

impl State<'_> {
    fn limit(&mut self) -> usize {
        self.window.limit(self.scheduler.has_parked_keys())
    }
}

/// What outlives the future of a lane, which may be dropped while it sends.
#[derive(Default)]
struct Lane {
    action: Option<Box<dyn Action>>,
    in_flight: Option<Batch>,
}

pub(super) struct Pipeline<'a> {
    flow: &'a Flow,
    plan: &'a Arc<Plan>,
    checked: &'a Checked,
    services: &'a Services,
    monitor: &'a StallMonitor,
    state: Mutex<State<'a>>,
    /// Wakes the feeder, the lanes and the dead letters after a change of `state`.
    changed: Notify,
}

impl<'a> Pipeline<'a> {
    pub fn new(
        flow: &'a Flow,
        plan: &'a Arc<Plan>,
        checked: &'a Checked,
        services: &'a Services,
        monitor: &'a StallMonitor,
        window: &'a mut Window,
    ) -> Self {
        let mut batching = checked.batching();
        if plan.inlet.as_ref().is_some_and(Inlet::waits_for_acknowledgements) {
            batching.linger = Duration::ZERO;
        }
        window.size_for(batching);
        let state = State { window, scheduler: Scheduler::new(batching), is_stopping: false };
        Self { flow, plan, checked, services, monitor, state: Mutex::new(state), changed: Notify::new() }
    }

    /// Runs until the definition changes, the flow is idle, or the messages belong to another node.
    pub async fn run(self, backlog: &mut dyn WorkerQueue, mut plans: watch::Receiver<Arc<Plan>>) {
        let mut lanes: Vec<_> = (0..self.checked.batching().lanes).map(|_| Lane::default()).collect();
        let running = lanes.iter_mut().enumerate().map(|(index, lane)| self.lane(index, lane));
        let mut sending = Box::pin(join(join_all(running), self.dead_letters()));
        tokio::select! {
            biased;
            // An error is a change too: the worker ends.
            _ = plans.changed() => {}
            () = self.feed(backlog) => return self.state.lock().window.clear(),
            _ = &mut sending => return,
        }
        self.state.lock().is_stopping = true;
        self.changed.notify_waiters();
        let _ = timeout(GRACE, sending).await;
        // A stopping node has no time for more.
        if plans.has_changed().is_ok() {
            let stopped = async { while plans.changed().await.is_ok() {} };
            tokio::select! {
                biased;
                _ = join_all(lanes.into_iter().map(|lane| self.drain(lane))) => {}
                // The next reader sends these rows again, and late copies would land behind newer rows.
                () = backlog.lost() => self.state.lock().window.clear(),
                () = stopped.then(|()| sleep(GRACE)) => {}
            }
        }
    }

    /// Settles what an action can still tell of an interrupted batch. The rest is sent again.
    async fn drain(&self, lane: Lane) {
        let Lane { action: Some(mut action), in_flight: Some(batch) } = lane else { return };
        let report = action.drain(&batch.items).await;
        if report.outcomes.contains(&Outcome::Delivered) {
            self.settle(batch, report);
        }
    }

    /// Acknowledges, evaluates and reads messages. Returns when there is nothing left for this node to do.
    async fn feed(&self, backlog: &mut dyn WorkerQueue) {
        let mut turn = Turn::new(&self.flow.name);
        loop {
            let overtaking = self.state.lock().window.take_overtaking();
            backlog.done_early(&overtaking);
            let done = self.state.lock().window.pop_done();
            if self.has_room_to_prefetch() {
                backlog.prefetch(read_max(self.checked), READ_BYTES);
            }
            if done > 0 {
                // An acknowledgement may take a round trip.
                join(backlog.done(done), self.evaluate(&mut turn)).await;
            } else {
                self.evaluate(&mut turn).await;
            }
            let (limit, has_room, is_empty) = self.update_pressure();
            if !has_room {
                let changed = self.changed.notified();
                if !self.state.lock().window.has_done() {
                    tokio::select! {
                        biased;
                        () = backlog.lost() => return,
                        () = changed => {}
                    }
                }
                continue;
            }
            tokio::select! {
                biased;
                messages = read(backlog, self.checked, limit) => match messages {
                    Some(messages) => self.accept(messages),
                    None => return,
                },
                () = self.until_done() => {}
                () = sleep(IDLE), if is_empty => return,
            }
        }
    }

    fn accept(&self, messages: Vec<Waiting>) {
        let mut state = self.state.lock();
        if messages.len() >= BACKLOG_READ_MIN && self.checked.batching().rows > LARGE_READ_MAX {
            state.scheduler.expect_more(env::now() + NEXT_READ_WITHIN);
        }
        state.window.extend(messages);
    }

    fn has_room_to_prefetch(&self) -> bool {
        let mut state = self.state.lock();
        let limit = state.limit();
        state.window.free_bytes(limit) >= PREFETCH_ROOM_BYTES
    }

    /// Returns the window's limit, whether it has room, and whether it is empty.
    fn update_pressure(&self) -> (usize, bool, bool) {
        let mut state = self.state.lock();
        let limit = state.limit();
        let (has_room, is_empty) = (state.window.has_room_for_messages(limit), state.window.is_empty());
        if !has_room && state.scheduler.is_stalled_by_holds() {
            self.flow.counters.trouble(STALLED_BY_HOLDS);
        }
        if state.scheduler.set_hurried(!has_room) {
            self.changed.notify_waiters();
        }
        (limit, has_room, is_empty)
    }

    async fn until_done(&self) {
        loop {
            let changed = self.changed.notified();
            if self.state.lock().window.has_done() {
                return;
            }
            changed.await;
        }
    }

    /// Makes rows while there is room for them. Lanes are woken afterwards, so that their batches are full.
    async fn evaluate(&self, turn: &mut Turn) {
        let mut count = 0;
        while let Some((number, waiting)) = self.unevaluated() {
            let numbering = self.numbering_of(&waiting);
            let (evaluated, permit) = match evaluate::inline(self.plan, self.checked, &waiting, numbering) {
                Some(evaluated) => {
                    turn.release();
                    (evaluated, None)
                }
                None => {
                    self.changed.notify_waiters();
                    self.services.evaluator.offload(turn, self.plan, &waiting, numbering).await
                }
            };
            self.count(&waiting, &evaluated);
            let expires = self.expiry_of(&waiting);
            {
                let bytes = evaluated.bytes();
                let State { window, scheduler, .. } = &mut *self.state.lock();
                match evaluated {
                    Evaluated::Rows(rows, failures) => {
                        let (is_oversized, now) = (permit.is_some(), env::now());
                        window.evaluated(rows.len(), failures, bytes, permit);
                        for (mut item, index, bytes) in rows {
                            item.expires = expires;
                            item.is_sequenced = waiting.is_sequenced;
                            scheduler.push(item, Ticket::new(number, index, bytes), now);
                        }
                        if is_oversized {
                            // Other flows may be waiting for the permit.
                            scheduler.flush();
                        }
                    }
                    Evaluated::Unmatched | Evaluated::ConditionFailed(_) | Evaluated::Looping => {
                        window.evaluated(0, Vec::new(), 0, None)
                    }
                    Evaluated::Failed(why) => {
                        window.evaluated(0, vec![Failure { row: None, why, attempts: 1 }], 0, None)
                    }
                }
            }
            count += 1;
            if count % YIELD_EVERY == 0 {
                yield_now().await;
            }
        }
        turn.release();
        if count > 0 {
            self.changed.notify_waiters();
        }
    }

    fn numbering_of(&self, waiting: &Waiting) -> Numbering {
        // Without arrays the two agree, which saves a lock on the replicated state.
        let is_sequential = self.checked.statement.expands_arrays()
            && self.services.cluster.has_sequential_row_ids(&self.flow.name, waiting.arrival.at_ms);
        if is_sequential { Numbering::Sequential } else { Numbering::ByElement }
    }

    fn expiry_of(&self, waiting: &Waiting) -> Option<Instant> {
        let at_ms =
            Some(waiting.arrival.message.expires_at_ms).filter(|ms| *ms > 0 && self.checked.honors_expiry)?;
        Some(env::now() + Duration::from_millis(at_ms.saturating_sub(self.services.publish.clock_ms())))
    }

    /// Drops the expired rows of a batch, and returns the others to the scheduler.
    fn drop_expired(&self, batch: Batch) {
        let outcome = |item| if has_expired(item) { Outcome::Skipped } else { Outcome::Pending };
        let report = Report { outcomes: batch.items.iter().map(outcome).collect(), ..Report::default() };
        let mut state = self.state.lock();
        let expired = state.scheduler.report(batch, report, env::now());
        self.flow.counters.dropped(expired.len() as u64, "messages expired before they could be sent");
        state.window.settle(expired, self.plan.checksum);
        self.changed.notify_waiters();
    }

    fn unevaluated(&self) -> Option<(u64, Waiting)> {
        let mut state = self.state.lock();
        let limit = state.limit();
        state.window.unevaluated(limit)
    }

    fn count(&self, waiting: &Waiting, evaluated: &Evaluated) {
        match evaluated {
            Evaluated::Rows(..) | Evaluated::Failed(_) if !waiting.is_matched => {
                self.flow.counters.matched(1)
            }
            // No dead letter: a topic that also has other payloads would fill the store.
            Evaluated::ConditionFailed(why) => self.flow.counters.failed(why),
            // Nor here: anybody who has copied a seal could fill it.
            Evaluated::Looping => self.flow.counters.failed(TOO_MANY_HOPS),
            _ => {}
        }
    }

    async fn lane(&self, index: usize, lane: &mut Lane) {
        loop {
            let changed = self.changed.notified();
            let next = match &mut *self.state.lock() {
                State { is_stopping: true, .. } => return,
                State { scheduler, window, .. } => {
                    let overdue = scheduler.take_overdue();
                    if !overdue.is_empty() {
                        window.settle(overdue, self.plan.checksum);
                        self.changed.notify_waiters();
                    }
                    scheduler.next(index, env::now())
                }
            };
            match next {
                Next::Send(batch) if batch.items.iter().any(has_expired) => self.drop_expired(batch),
                Next::Send(batch) => {
                    let report = self.deliver(&mut lane.action, lane.in_flight.insert(batch)).await;
                    self.settle(lane.in_flight.take().expect("it was just inserted"), report);
                    // A target that answers at once must not keep the other lanes from running.
                    yield_now().await;
                }
                Next::Wait(until) => tokio::select! {
                    biased;
                    () = changed => {}
                    () = sleep_until(until) => {}
                },
            }
        }
    }

    async fn deliver(&self, action: &mut Option<Box<dyn Action>>, batch: &mut Batch) -> Report {
        let release = self.state.lock().scheduler.take_release();
        match &self.checked.destination {
            Destination::Outside(connector) => {
                let action = action.get_or_insert_with(|| connector.open(&self.plan.context));
                if let Some(release) = release {
                    action.release(release);
                }
                let request = self.monitor.begin();
                let report = action.deliver(&batch.items).await;
                request.finish(&report);
                report
            }
            Destination::Topic(republish) if self.plan.context.site.is_some() => {
                let held = self.state.lock().scheduler.held_scopes();
                Downlink { republish, cluster: &*self.services.publish, flow: self.flow }
                    .deliver(&batch.items, held)
                    .await
            }
            Destination::Topic(republish) => {
                let publish = &*self.services.publish;
                let (mut report, deferred) =
                    republish.deliver(publish, self.flow, &batch.items, &batch.blocked_tenants).await;
                if let Some(why) = deferred.iter().find_map(|row| row.why.as_deref()) {
                    self.flow.counters.trouble(why);
                }
                self.state.lock().scheduler.defer(batch, &mut report, deferred, env::now());
                report
            }
        }
    }

    fn settle(&self, batch: Batch, report: Report) {
        let (counters, flow) = (&self.flow.counters, &self.flow.name);
        match (report.error(), &report.outage) {
            (Some(why), Some(_)) if counters.set_away(true) => {
                tracing::warn!(%flow, %why, "the target is unavailable: buffering messages");
            }
            (Some(why), None) if self.services.warnings.permit().is_some() => {
                tracing::warn!(%flow, %why, "rows are failing at the target: retrying");
            }
            (None, _) if counters.set_away(false) => tracing::info!(%flow, "the target is available again"),
            _ => {}
        }
        if let Some(why) = report.error() {
            counters.trouble(why);
        }
        let mut expired = 0;
        for outcome in &report.outcomes {
            match outcome {
                Outcome::Held { why, .. } if !why.is_empty() => counters.trouble(why),
                Outcome::Expired => expired += 1,
                _ => {}
            }
        }
        if expired > 0 {
            counters.dropped(expired, "messages expired on the way to the target");
        }
        let mut state = self.state.lock();
        let settled = state.scheduler.report(batch, report, env::now());
        state.window.frees_done = state.scheduler.has_holds();
        if settled.iter().any(|(_, result)| result.is_err()) {
            // A dead letter is progress, and may have been the flow's last row.
            self.monitor.reset();
        }
        counters.sent(settled.iter().filter(|(_, result)| result.is_ok()).count() as u64 - expired);
        state.window.settle(settled, self.plan.checksum);
        drop(state);
        self.changed.notify_waiters();
    }

    async fn dead_letters(&self) {
        loop {
            let changed = self.changed.notified();
            let (failed, is_stopping) = {
                let mut state = self.state.lock();
                (state.window.take_failed(dead_letters::BATCH_BYTES), state.is_stopping)
            };
            if !failed.is_empty() {
                dead_letters::record(
                    self.flow,
                    self.services,
                    self.plan,
                    &self.checked.dead_letters,
                    &failed,
                )
                .await;
                failed.iter().for_each(|message| self.state.lock().window.finish(message.number));
                self.changed.notify_waiters();
            } else if is_stopping {
                return;
            } else {
                changed.await;
            }
        }
    }
}

fn has_expired(item: &Item) -> bool {
    item.expires.is_some_and(|at| at <= env::now())
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep(deadline.saturating_duration_since(env::now())).await,
        None => pending().await,
    }
}
