//! What the leader does for the cluster: it advances the clock, and proposes what has become due.

use std::sync::Arc;
use std::time::Duration;

use state::limits::CLOCK_STEP_MAX_MS;
use state::{Command, NodeId, SweepCursor};
use tokio::sync::oneshot;
use util::env;

use crate::index::IndexLock;
use crate::log::Proposal;
use crate::node::LocalNode;
use crate::node::clock::TICK_MS;
use crate::publish::delayed::DelayedMessages;

/// How often a node reports its wall clock.
const WALL_CLOCK_INTERVAL: Duration = Duration::from_secs(60);
/// How often it does while the downtime is unknown. The clock may be held for long, and would fall behind by a report's age.
const RESTART_REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Clients and routes named in one sweep, so that none holds the log up for long.
pub const SWEEP_MAX: usize = 256;

/// The background task that acts for the cluster while this node leads.
pub(crate) struct LeaderDuties {
    pub node: Arc<LocalNode>,
    pub delayed: Arc<DelayedMessages>,
    pub index: Arc<IndexLock>,
}

impl LeaderDuties {
    /// Advances the cluster's clock, and proposes what is due and what follows from the membership, while
    /// this node leads: `members_if_leader` then returns them. On every node, reports the wall clock from time to
    /// time. Never returns.
    ///
    /// One sweep is under way at a time, and the next one follows when it is applied. So due work is done as
    /// fast as the log allows, and other commands wait for one sweep at most. The same holds for delayed messages.
    pub async fn run(self, members_if_leader: impl Fn() -> Option<Vec<NodeId>>) {
        let mut last = env::now();
        let mut reported = last;
        let mut cursor = SweepCursor::default();
        let mut ticks = env::ticks(Duration::from_millis(TICK_MS));
        let mut tick: Option<oneshot::Receiver<()>> = None;
        let mut sweep: Option<oneshot::Receiver<()>> = None;
        let mut delivery: Option<oneshot::Receiver<()>> = None;
        loop {
            tokio::select! {
                _ = ticks.tick() => {
                    let now = env::now();
                    let is_idle = self.node.log.idle_ticks().begin_tick();
                    let interval = if self.node.is_clock_known() { WALL_CLOCK_INTERVAL } else { RESTART_REPORT_INTERVAL };
                    if now.saturating_duration_since(reported) >= interval {
                        reported = now;
                        self.node.report_wall_clock();
                    }
                    self.node.refresh_date();
                    let Some(members) = members_if_leader().filter(|_| self.node.is_alive()) else {
                        last = now;
                        (sweep, delivery) = (None, None);
                        continue;
                    };
                    let is_alone = members.len() == 1 && self.node.live_peers().is_empty();
                    if is_idle && is_alone && tick.is_none() && self.withhold_tick() {
                        last = now;
                    } else if tick.is_none() {
                        // One tick at a time, or they would pile up while nothing can be committed.
                        let elapsed_ms = now.saturating_duration_since(last).as_millis() as u64;
                        last = now;
                        tick = Some(self.propose(self.tick(elapsed_ms)));
                        self.forget_removed_members(&members);
                        if is_alone {
                            self.node.log.idle_ticks().watch();
                        }
                    }
                }
                // More may be due now.
                () = ended(&mut tick) => if members_if_leader().is_none() { continue },
                // Backpressure: wills and delayed messages can outrun the message store.
                () = ended(&mut sweep) => if self.node.is_congested() { continue },
                () = ended(&mut delivery) => if self.node.is_congested() { continue },
            }
            // Wills and delayed messages may go to queues.
            if self.node.state().has_sinks() {
                self.node.reseed_ids();
            }
            if delivery.is_none() {
                delivery = self.delayed.publish_due();
            }
            if sweep.is_none() {
                sweep = self.sweep(&mut cursor);
                // A search that found nothing continues at once, but lets other tasks run.
                tokio::task::yield_now().await;
            }
        }
    }

    /// The command that advances the cluster's clock. `elapsed_ms`: since this node's last one, or since it leads.
    pub(crate) fn tick(&self, elapsed_ms: u64) -> Command {
        if self.node.is_clock_known() {
            Command::Clock { now_ms: self.node.clock.lead() }
        } else {
            // Only measures the wait for the other nodes. Their reports decide how much the clock has missed.
            let state = self.node.state();
            let step_ms =
                if state.cluster().awaits_wall_clock() { 0 } else { elapsed_ms.min(CLOCK_STEP_MAX_MS) };
            Command::Clock { now_ms: state.cluster().clock_ms() + step_ms }
        }
    }

    /// The receiver completes when the command is done, whatever its outcome.
    fn propose(&self, command: Command) -> oneshot::Receiver<()> {
        let (done, ended) = oneshot::channel();
        self.node.log.submit(Proposal::of_node(command), move |_| drop(done));
        ended
    }

    fn withhold_tick(&self) -> bool {
        let (state, now_ms) = (self.node.state(), self.node.clock.lead());
        self.node.is_clock_known()
            && !state.needs_tick(now_ms)
            && self.node.log.idle_ticks().withhold(now_ms, state.cluster().clock_ms())
    }

    /// Proposes `Removed` for former members, including those that left below the serving level.
    fn forget_removed_members(&self, members: &[NodeId]) {
        let removed = self.node.state().cluster().removed_clock_reporters(members);
        for node in removed {
            self.node.log.submit(Proposal::of_node(Command::Removed { node }), drop);
        }
    }

    /// Proposes what is due, if anything is. The receiver completes when that is done and there may be more.
    fn sweep(&self, cursor: &mut SweepCursor) -> Option<oneshot::Receiver<()>> {
        let due = {
            let state = self.node.state();
            // What began between two ticks was counted from the earlier one, and must not expire early
            // because of that.
            let until_ms =
                (state.cluster().session_clock_ms() + self.node.withheld_ms(&state)).saturating_sub(TICK_MS);
            state.due_with(until_ms, cursor, SWEEP_MAX, |topic| self.index.read().fan_out(topic))
        };
        if due.is_empty() {
            // The sender is dropped, so the receiver completes and the search continues at once.
            return due.more.then(|| oneshot::channel().1);
        }
        Some(self.propose(Command::Sweep { clients: due.clients, routes: due.routes }))
    }
}

/// Completes when the proposed command is done, and forgets it; never, if there is none.
async fn ended(proposed: &mut Option<oneshot::Receiver<()>>) {
    match proposed {
        Some(ended) => {
            let _ = ended.await;
            *proposed = None;
        }
        None => std::future::pending().await,
    }
}
