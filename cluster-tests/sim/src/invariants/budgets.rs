//! **The memory account and the disk budget hold, and what is released is accounted as free.**
//!
//! Buffers and state stay within their part of the memory limit, but for reservations in flight. A store may exceed its budget during a
//! fault, since a cut needs a quorum, and for a few seconds after it. Once the greedy clients have discarded their
//! sessions, little is left in the account: a reservation that is never released would stay. That the bystanders lose
//! nothing meanwhile is `delivered`, `streamed` and `jobs`.
//! Seen to fail when `StateAdmission` grants everything (broker/admission.rs): seed 2; when nodes ignore the disk budget:
//! seed 1.

use std::collections::BTreeMap;

use accounting::Class;

use super::Invariant;
use crate::history::{Entry, Event};
use crate::node::Machine;
use crate::now_ms;
use crate::scenario::Budgets;
use crate::world::World;

/// Time without faults in which a store must return to its budget, milliseconds.
const CUT_MS: u64 = 5_000;
/// Measuring a volume visits all its files.
const DISK_LOOK_MS: u64 = 250;
/// Requests that were admitted concurrently may exceed a bound by this fraction of it.
const OVERSHOOT_DIVISOR: u64 = 4;
/// A clean subscription counts twice, as a reservation and in the index, until every node has its route. So the account may
/// be half over a bound for this long, or while a fault delays a node, in milliseconds.
const SETTLE_MS: u64 = 500;
/// The bystanders hold less than this fraction of a budget.
const BYSTANDERS_DIVISOR: u64 = 8;
const CLASSES: [Class; 2] = [Class::Buffer, Class::State];

pub struct WithinBudgets {
    budgets: Budgets,
    /// By node: since when its store has been over the budget without a fault.
    over_since_ms: BTreeMap<usize, u64>,
    /// The same for its memory.
    memory_over_since_ms: BTreeMap<usize, u64>,
    has_faults: bool,
}

fn exceeds(bytes: u64, bound: u64) -> bool {
    bytes > bound + bound / OVERSHOOT_DIVISOR
}

/// The greedy backlog must stay until this holds. Otherwise discarding it would do the work of the budget.
pub fn stores_fit(world: &World, budgets: Budgets) -> bool {
    world.members().all(|machine| !exceeds(machine.volume().bytes(), budgets.disk_bytes))
}

impl WithinBudgets {
    pub fn new(budgets: Budgets) -> Self {
        Self {
            budgets,
            over_since_ms: BTreeMap::new(),
            memory_over_since_ms: BTreeMap::new(),
            has_faults: false,
        }
    }

    fn account(&mut self, machine: &Machine) -> Option<String> {
        let excess = memory(machine, "exceeds the bound of", exceeds);
        if self.has_faults || excess.is_none() {
            self.memory_over_since_ms.remove(&machine.number);
        } else if now_ms()
            > *self.memory_over_since_ms.entry(machine.number).or_insert_with(now_ms) + SETTLE_MS
        {
            return excess;
        }
        excess.and_then(|_| {
            memory(machine, "is far over the bound of", |bytes, bound| bytes > bound + bound / 2)
        })
    }

    fn disk(&mut self, machine: &Machine) -> Option<String> {
        if !now_ms().is_multiple_of(DISK_LOOK_MS) {
            return None;
        }
        // Measured on the volume, so that what the store forgets to count is caught too.
        let (bytes, budget) = (machine.volume().bytes(), self.budgets.disk_bytes);
        if self.has_faults || machine.store().is_none() || !exceeds(bytes, budget) {
            self.over_since_ms.remove(&machine.number);
            return None;
        }
        let since_ms = *self.over_since_ms.entry(machine.number).or_insert_with(now_ms);
        (now_ms() > since_ms + CUT_MS).then(|| {
            format!("budgets: {} stores {bytes} bytes, over {budget} since {since_ms} ms", machine.host())
        })
    }
}

/// The first class whose size `is_wrong` for its bound.
fn memory(machine: &Machine, what: &str, is_wrong: impl Fn(u64, u64) -> bool) -> Option<String> {
    let usage = machine.member()?.broker.node.memory.usage();
    let class =
        CLASSES.into_iter().find(|class| is_wrong(usage.of_class(*class), usage.max_budget(*class)))?;
    Some(format!("budgets: {} {what} {class:?}: {usage:?}", machine.host()))
}

impl Invariant for WithinBudgets {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        if let Event::Faults { active } = entry.event {
            self.has_faults = active > 0;
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        world.members().find_map(|machine| self.account(machine).or_else(|| self.disk(machine)))
    }

    fn owed(&self, world: &World) -> Vec<String> {
        let is_held = |bytes, bound| bytes > bound / BYSTANDERS_DIVISOR;
        world.members().filter_map(|machine| memory(machine, "has not released", is_held)).collect()
    }
}
