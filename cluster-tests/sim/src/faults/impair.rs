//! One impairment at a time in an otherwise healthy cluster. Only then must the other nodes serve within a deadline.

use turmoil::Sim;

use super::{Action, Faults};
use crate::history::Event;

/// Well beyond the deadline, milliseconds.
const DURATION_MS: (u64, u64) = (8_000, 9_000);
/// After an impairment, nodes have replaced their broken connections within this time.
const RECOVERY_MS: u64 = 6_000;
/// Additional time for a sync, milliseconds.
const SLOW_SYNC_MS: [u64; 3] = [100, 400, 1_000];

#[derive(Clone, Copy, Debug)]
enum Impairment {
    HungDisk,
    SlowDisk,
    AllDisksSlow,
    BlockedPort,
    OneWay,
    SlowLinks,
    Pause,
}

impl Impairment {
    /// Those with several variants occur twice.
    const WEIGHTED: [Self; 9] = [
        Self::HungDisk,
        Self::HungDisk,
        Self::SlowDisk,
        Self::AllDisksSlow,
        Self::BlockedPort,
        Self::BlockedPort,
        Self::OneWay,
        Self::SlowLinks,
        Self::Pause,
    ];
}

impl Faults {
    /// Begins an impairment if the cluster is healthy, and returns when the next one is due.
    pub(super) fn impair(&mut self, sim: &mut Sim<'_>, now_ms: u64) -> u64 {
        let is_healthy = self.world.members().all(|machine| {
            machine.has_lease() && machine.store().is_some_and(|store| store.check_complete().is_ok())
        });
        let (true, Some(leader)) = (is_healthy, self.leader()) else { return now_ms + super::POLL_MS };
        let node = if self.rng.chance(60) { leader } else { self.any_member() };
        let impairment = self.rng.pick(&Impairment::WEIGHTED);
        let until_ms = now_ms + self.rng.between(DURATION_MS.0, DURATION_MS.1);
        let sync_ms = self.rng.pick(&SLOW_SYNC_MS);
        crate::trace(&format!("{impairment:?} of n{node} until {until_ms}; n{leader} leads"));
        match impairment {
            Impairment::HungDisk => self.hang_disk(node, now_ms, until_ms),
            Impairment::SlowDisk => self.slow_disks(Some(node), sync_ms, until_ms),
            Impairment::AllDisksSlow => self.slow_disks(None, sync_ms, until_ms),
            Impairment::BlockedPort => self.block_port(node, until_ms),
            Impairment::OneWay => self.cut_one_way(sim, node, until_ms, true, false),
            Impairment::SlowLinks => self.slow(sim, node, until_ms, true, false),
            Impairment::Pause => self.stop_process(node, until_ms),
        }
        self.history.world(match impairment {
            Impairment::AllDisksSlow => Event::AllDisksSlow,
            _ => Event::Impaired { node },
        });
        self.later.push((until_ms, Action::EndImpairment));
        until_ms + RECOVERY_MS
    }
}
