//! Moves the messages of offline and stalled sessions from memory to the store, once queues take a part of their budget.
//! Any node does so for the whole cluster: the one with the least memory comes first.

use std::sync::Arc;
use std::time::Duration;

use state::{Command, SpillRules};
use util::env;

use super::{Backlogs, INTERVAL};
use crate::log::Sponsor;

/// Spilling starts when inline messages take this fraction of the queues' budget. Below it, a client that returns soon
/// costs no disk I/O.
const START_DIVISOR: u64 = 8;
/// A session is stalled if a message has waited this long.
const STALLED_MS: u64 = 500;
/// See [`SpillRules::copies_max`]. Under a backlog quota nothing is copied, since each copy would count against it.
const COPIES_MAX: u64 = 8;
/// The fraction of the disk budget that references may take.
const REFERENCED_DIVISOR: u64 = 2;
/// From this percentage of the disk budget, a spill could get stored messages evicted. It then waits until memory is short.
const DISK_PERCENT_MAX: u64 = 80;
/// The pause after a walk is this many times its duration.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(5);

impl Backlogs {
    pub(super) async fn run_spiller(self: Arc<Self>) {
        let mut ticks = env::ticks(INTERVAL);
        loop {
            ticks.tick().await;
            let Some(rules) = self.spill_rules() else { continue };
            let began = env::now();
            let commands = self.node.walk_backlogs(move |frozen| frozen.to_spill(rules)).await;
            let pause = (env::now().saturating_duration_since(began) * PAUSE_FACTOR).min(PAUSE_MAX);
            for clients in commands {
                // Publishers are slowed down meanwhile, and the write buffer is memory too.
                while self.store.is_congested() {
                    ticks.tick().await;
                }
                if self.spill_rules().is_none()
                    || self.node.log.submit_and_wait(Sponsor::Node, Command::Spill { clients }).await.is_err()
                {
                    break;
                }
            }
            env::until(Some(began + pause)).await;
        }
    }

    /// `None`: nothing should be spilled now.
    fn spill_rules(&self) -> Option<SpillRules> {
        let node = &self.node;
        if node.queue_memory.held_bytes() < self.queue_budget.bytes() / START_DIVISOR
            || !node.is_alive()
            || node.refuses_writes()
        {
            return None;
        }
        let room = (self.disk_budget() / 100 * DISK_PERCENT_MAX).saturating_sub(self.store.disk_bytes());
        let written_bytes_max =
            if self.queue_budget.is_exhausted() { room.max(self.queue_budget.bytes()) } else { room };
        let state = node.state();
        let cluster = state.cluster();
        (!cluster.pressure().disk && written_bytes_max > 0).then(|| SpillRules {
            stalled_since_ms: cluster.clock_ms().saturating_sub(STALLED_MS),
            copies_max: if state.settings().has_backlog_quotas() { 1 } else { COPIES_MAX },
            referenced_bytes_max: self.disk_budget() / REFERENCED_DIVISOR,
            written_bytes_max,
        })
    }
}
