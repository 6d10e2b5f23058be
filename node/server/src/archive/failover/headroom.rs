//! Whether a standby node has the memory and disk to serve what it has replayed.

use std::io;

use accounting::{Class, MemoryAccount};
use config::Config;
use state::FrozenBacklogs;

use crate::archive::Replay;
use crate::capacity;
use crate::disk::is_well_above;
use crate::memory::{memory_limit_bytes, resident_and_anonymous_bytes};
use crate::volume::Volume;

const MIB: u64 = 1 << 20;

/// What a replay takes, in bytes.
pub(super) struct Footprint {
    state_bytes: u64,
    /// Includes garbage that is not collected yet.
    pub store_bytes: u64,
    backlogs: FrozenBacklogs,
}

impl Footprint {
    pub fn new(replay: &Replay) -> Self {
        let memory = replay.state.memory();
        Self {
            state_bytes: (memory.sessions + memory.retained + memory.on_disconnect) as u64,
            store_bytes: replay.messages.disk_bytes(),
            backlogs: replay.state.freeze_backlogs(),
        }
    }

    /// Compares the footprint with this node's limits. Blocks.
    pub fn shortages(&self, config: &Config) -> io::Result<Vec<String>> {
        let dir = &config.node.data_dir;
        let capacity_bytes = capacity::measure(dir, config.limits.max_backlog_bytes, self.store_bytes)?;
        let mut backlog_bytes = self.store_bytes;
        // The second upper bound is costly.
        if is_well_above(backlog_bytes, capacity_bytes) {
            backlog_bytes = backlog_bytes.min(self.backlogs.needed_bytes());
        }
        let headroom = Headroom {
            state_bytes: self.state_bytes,
            resident_bytes: resident_and_anonymous_bytes().map_or(0, |(_, anonymous)| anonymous),
            memory_limit_bytes: memory_limit_bytes(config.limits.max_memory_bytes).unwrap_or(0),
            backlog_bytes,
            capacity_bytes,
            free_bytes: Volume::of(dir)?.free_bytes,
            free_min_bytes: config.node.disk_free_min_bytes,
        };
        Ok(headroom.shortages())
    }
}

#[derive(Clone, Copy)]
struct Headroom {
    state_bytes: u64,
    resident_bytes: u64,
    /// 0: unknown.
    memory_limit_bytes: u64,
    backlog_bytes: u64,
    capacity_bytes: u64,
    free_bytes: u64,
    free_min_bytes: u64,
}

impl Headroom {
    /// The thresholds are those at which a member would refuse clients or writes, or be refused by the cluster.
    fn shortages(self) -> Vec<String> {
        let mut shortages = Vec::new();
        let state_budget_bytes = MemoryAccount::new(self.memory_limit_bytes).usage().max_budget(Class::State);
        let is_over_limit = self.memory_limit_bytes > 0 && self.resident_bytes > self.memory_limit_bytes;
        if self.state_bytes > state_budget_bytes || is_over_limit {
            shortages.push(format!(
                "is short of memory: the state takes {} of {} MiB, and the process {} of {} MiB; add memory, or \
                 raise limits.max_memory_bytes",
                self.state_bytes.div_ceil(MIB),
                state_budget_bytes / MIB,
                self.resident_bytes.div_ceil(MIB),
                self.memory_limit_bytes / MIB
            ));
        }
        if is_well_above(self.backlog_bytes, self.capacity_bytes) {
            shortages.push(format!(
                "has room for {} of {} MiB of stored messages; enlarge its volume, or raise \
                 limits.max_backlog_bytes",
                self.capacity_bytes / MIB,
                self.backlog_bytes.div_ceil(MIB)
            ));
        }
        if self.free_bytes < self.free_min_bytes {
            shortages.push(format!(
                "would refuse writes, because its disk has only {} MiB free",
                self.free_bytes / MIB
            ));
        }
        shortages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_exhausted_resource_is_one_shortage() {
        let enough = Headroom {
            state_bytes: 800 * MIB,
            resident_bytes: 900 * MIB,
            memory_limit_bytes: 1_000 * MIB,
            backlog_bytes: 104 * MIB,
            capacity_bytes: 100 * MIB,
            free_bytes: 64 * MIB,
            free_min_bytes: 64 * MIB,
        };
        assert!(enough.shortages().is_empty());
        assert!(Headroom { memory_limit_bytes: 0, ..enough }.shortages().is_empty());
        for short in [
            Headroom { state_bytes: 850 * MIB, ..enough },
            Headroom { resident_bytes: 1_001 * MIB, ..enough },
            Headroom { backlog_bytes: 106 * MIB, ..enough },
            Headroom { free_bytes: 63 * MIB, ..enough },
        ] {
            assert_eq!(short.shortages().len(), 1);
        }
    }
}
