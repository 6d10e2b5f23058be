//! Faults of the message store. They hit one node at a time, and only while its peers have a good copy.

use std::sync::Arc;

use crate::node::Machine;
use crate::rng::Rng;
use crate::world::World;

/// Time between the recovery from one fault and the next, milliseconds.
const GAP_MS: (u64, u64) = (200, 2_000);
/// How long a volume is full, or damage is left for the node to find, milliseconds.
const LASTS_MS: (u64, u64) = (300, 3_000);
/// How often the preconditions of a fault, and the recovery from one, are checked, milliseconds.
const POLL_MS: u64 = 100;
/// The share of index entries that is lost, percent.
const INDEX_LOSS: [u64; 3] = [5, 50, 100];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreFault {
    FlipBit,
    Truncate,
    LoseFile,
    LoseIndexEntries,
    /// No message file can be written for a while.
    Full,
}

impl StoreFault {
    pub const ALL: [Self; 5] =
        [Self::FlipBit, Self::Truncate, Self::LoseFile, Self::LoseIndexEntries, Self::Full];
}

pub struct StoreFaults {
    rng: Rng,
    kinds: Vec<StoreFault>,
    next_ms: u64,
    /// The machine that has not recovered from its fault yet.
    victim: Option<Arc<Machine>>,
}

impl StoreFaults {
    pub fn new(rng: Rng, kinds: Vec<StoreFault>) -> Self {
        Self { rng, kinds, next_ms: 0, victim: None }
    }

    /// Returns the number of a machine that should lose power now, so that it finds the fault when it starts.
    pub fn step(&mut self, world: &World, now_ms: u64) -> Option<usize> {
        if self.kinds.is_empty() || now_ms < self.next_ms {
            return None;
        }
        self.next_ms = now_ms + POLL_MS;
        if let Some(victim) = &self.victim {
            victim.volume().set_full(false);
            if victim.is_gone() || has_recovered(victim) {
                crate::trace(&format!("the store of {} has recovered", victim.host()));
                victim.set_damaged(false);
                (self.victim, self.next_ms) = (None, now_ms + self.rng.between(GAP_MS.0, GAP_MS.1));
            }
            return None;
        }
        let victim = self.rng.pick(&world.members().collect::<Vec<_>>()).clone();
        if victim.volume().files().is_empty() || !is_replicated(&victim, world) {
            return None;
        }
        victim.set_damaged(true);
        self.inject(&victim);
        self.next_ms = now_ms + self.rng.between(LASTS_MS.0, LASTS_MS.1);
        let number = self.victim.insert(victim).number;
        self.rng.chance(20).then_some(number)
    }

    /// Damage stays: the node has to repair it.
    pub fn end(&self) {
        if let Some(victim) = &self.victim {
            victim.volume().set_full(false);
        }
    }

    fn inject(&mut self, victim: &Machine) {
        let (rng, volume) = (&mut self.rng, victim.volume());
        let (kind, file) = (rng.pick(&self.kinds), rng.pick(&volume.files()));
        crate::trace(&format!("{kind:?} in the store of {}, file {file}", victim.host()));
        match kind {
            StoreFault::FlipBit => volume.damage(file, |bytes| {
                let at = rng.between(0, bytes.len() as u64) as usize;
                bytes[at] ^= 1 << rng.between(0, 8);
            }),
            // A byte stays for a later fault of the same file.
            StoreFault::Truncate => volume.damage(file, |bytes| {
                bytes.truncate(rng.between(0, bytes.len() as u64).max(1) as usize);
            }),
            StoreFault::LoseFile => volume.lose_file(file),
            StoreFault::LoseIndexEntries => {
                let percent = rng.pick(&INDEX_LOSS);
                volume.lose_index(|| rng.chance(percent));
            }
            StoreFault::Full => volume.set_full(true),
        }
    }
}

/// The offset up to which the node has every record that it needs. `None`: it lacks one, or its state may be older than
/// its files, or it cannot make them durable.
fn complete_upto(machine: &Machine) -> Option<u64> {
    if machine.is_disk_hung() {
        return None;
    }
    machine.store().filter(|store| store.check_complete().is_ok()).map(|store| store.needed.next_offset)
}

/// Whether so many peers have the victim's records that one remains even if the cluster shrinks to three nodes.
fn is_replicated(victim: &Machine, world: &World) -> bool {
    let Some(offset) = complete_upto(victim) else { return false };
    let peers = world.members().filter(|peer| peer.number != victim.number);
    peers.filter(|peer| complete_upto(peer) < Some(offset)).count() <= 1
}

/// Reads every record that the node needs, as a consumer might. That reveals any damage that the node has not found yet,
/// long before its scrub would.
fn has_recovered(machine: &Machine) -> bool {
    machine.store().is_some_and(|store| store.read_needed().is_ok())
}
