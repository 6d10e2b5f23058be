//! What the leader does for the cluster: it advances the clock, and proposes what has become due.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use state::limits::CLOCK_STEP_MAX_MS;
use state::{CLOCK_LEVEL, ClockReport, Command, NodeId, State, SweepCursor};
use tokio::sync::{oneshot, watch};
use util::env;

use super::Broker;

/// The cluster's clock advances in steps of this.
pub const TICK_MS: u64 = 250;
/// How often a node reports its wall clock.
const WALL_CLOCK_INTERVAL: Duration = Duration::from_secs(60);
/// Clients and routes named in one sweep, so that none holds the log up for long.
pub const SWEEP_MAX: usize = 512;

impl Broker {
    /// Advances the cluster's clock, and proposes what is due and what follows from the membership, while
    /// this node leads: `reign` then returns the members. On every node, reports the wall clock from time to
    /// time.
    ///
    /// One sweep is under way at a time, and the next one follows when it is applied. So due work is done as
    /// fast as the log allows, and other commands wait for one sweep at most. The same holds for delayed messages.
    pub async fn lead(
        self: Arc<Self>,
        reign: impl Fn() -> Option<Vec<NodeId>>,
        mut stop: watch::Receiver<bool>,
    ) {
        let mut last = env::now();
        let mut told = last;
        let mut cursor = SweepCursor::default();
        let mut ticks = env::ticks(Duration::from_millis(TICK_MS));
        let mut tick: Option<oneshot::Receiver<()>> = None;
        let mut sweep: Option<oneshot::Receiver<()>> = None;
        let mut delivery: Option<oneshot::Receiver<()>> = None;
        loop {
            tokio::select! {
                _ = ticks.tick() => {
                    let now = env::now();
                    if now.saturating_duration_since(told) >= WALL_CLOCK_INTERVAL {
                        told = now;
                        self.report_wall_clock();
                    }
                    let Some(members) = reign().filter(|_| self.is_alive()) else {
                        last = now;
                        (sweep, delivery) = (None, None);
                        continue;
                    };
                    // One tick at a time, or they would pile up while nothing can be committed.
                    if tick.is_none() {
                        let elapsed_ms = now.saturating_duration_since(last).as_millis() as u64;
                        last = now;
                        tick = Some(self.propose_until(self.tick(elapsed_ms)));
                        self.follow_membership(&members);
                    }
                }
                // Clients wait for the feature level, which need not wait for the next tick.
                () = self.begun.notified() => {
                    if let Some(members) = reign() {
                        self.follow_membership(&members);
                    }
                    continue;
                }
                // More may be due now.
                () = ended(&mut tick) => if reign().is_none() { continue },
                () = ended(&mut sweep) => {}
                () = ended(&mut delivery) => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
            if delivery.is_none() {
                delivery = self.deliver_delayed();
            }
            if sweep.is_none() {
                sweep = self.sweep(&mut cursor);
                // A search that found nothing continues at once, but lets other tasks run.
                tokio::task::yield_now().await;
            }
        }
    }

    /// The command that advances the cluster's clock. `elapsed_ms`: since this node's last one, or since it leads.
    fn tick(&self, elapsed_ms: u64) -> Command {
        let elapsed_ms = elapsed_ms.min(CLOCK_STEP_MAX_MS);
        let state = self.state();
        if state.cluster().feature_level() < CLOCK_LEVEL {
            Command::Tick { elapsed_ms }
        } else if self.is_clock_known() {
            Command::Clock { now_ms: self.clock.lead() }
        } else {
            // Only measures the wait for the other nodes. Their reports decide how much the clock has missed.
            Command::Clock { now_ms: state.cluster().clock_ms() + elapsed_ms }
        }
    }

    /// The cluster's clock, if this node can vouch for it as the leader.
    pub fn leader_clock_ms(&self) -> Option<u64> {
        let is_known = self.is_alive() && self.is_clock_known();
        (is_known && self.state().cluster().feature_level() >= CLOCK_LEVEL).then(|| self.clock.now_ms())
    }

    /// This node's estimate of the clock by which sessions expire, milliseconds.
    pub fn session_clock_ms(&self) -> u64 {
        let state = self.state();
        let since_tick_ms = self.clock.now_ms().saturating_sub(state.cluster().clock_ms());
        state.cluster().session_clock_ms() + since_tick_ms.min(CLOCK_STEP_MAX_MS)
    }

    /// Proposes what follows from the membership.
    fn follow_membership(&self, members: &[NodeId]) {
        let (level, removed) = {
            let state = self.state();
            (
                state.cluster().feature_level_to_raise(members),
                state.cluster().removed_clock_reporters(members),
            )
        };
        if let Some(level) = level {
            self.propose_quietly(Command::Raise { level });
        }
        for node in removed {
            self.propose_quietly(Command::Removed { node });
        }
    }

    /// Proposes what is due, if anything is. The receiver completes when that is done and there may be more.
    fn sweep(&self, cursor: &mut SweepCursor) -> Option<oneshot::Receiver<()>> {
        let due = {
            let state = self.state();
            // What began between two ticks was counted from the earlier one, and must not expire early
            // because of that.
            state.due(state.cluster().session_clock_ms().saturating_sub(TICK_MS), cursor, SWEEP_MAX)
        };
        if due.is_empty() {
            // The sender is dropped, so the receiver completes and the search continues at once.
            return due.more.then(|| oneshot::channel().1);
        }
        Some(self.propose_until(Command::Sweep { clients: due.clients, routes: due.routes }))
    }

    /// The receiver completes when the command is done, whatever its outcome.
    pub(super) fn propose_until(&self, command: Command) -> oneshot::Receiver<()> {
        let (done, ended) = oneshot::channel();
        self.propose(command, Box::new(move |_| drop(done)));
        ended
    }

    /// Reports this node's clocks. A restarted node learns from them how much time it has missed, and the cluster how
    /// long all nodes were down.
    pub(super) fn report_wall_clock(&self) {
        let Some(wiring) = self.wiring().filter(|_| self.is_alive()) else { return };
        let (level, restart) = {
            let state = self.state();
            (state.cluster().feature_level(), state.cluster().pending_restart())
        };
        let (clock_ms, wall_ms) = (self.clock.now_ms(), (wiring.steady_ms)());
        self.propose_quietly(match level >= CLOCK_LEVEL && self.is_clock_known() {
            true => Command::ClockReport(ClockReport { clock_ms, wall_ms, restart }),
            false => Command::WallClock { wall_ms },
        });
    }

    /// Records whether `state` knows how long the cluster was down before this epoch. Returns true if it has just
    /// learned that.
    pub(super) fn note_the_time(&self, state: &State) -> bool {
        let known = self.wiring().is_some_and(|wiring| state.cluster().is_clock_settled(wiring.me));
        let was_known = self.knows_the_time.swap(known, Ordering::AcqRel);
        known && !was_known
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
