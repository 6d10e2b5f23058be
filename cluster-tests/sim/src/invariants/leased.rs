//! **No node has a lease for an epoch that has ended.**
//!
//! A node that may have been declared down must know it on its own: its lease expires before any leader gives it up.
//! Otherwise it would keep acknowledging for sessions and routes that others have taken over. In particular, a leader
//! that was stopped and replaced must not renew its own lease from answers that had waited for it.
//! Seen to fail when `quorum_round` (raft/leadership.rs) counts answers to requests that were sent before it began.

use std::collections::BTreeSet;

use state::Epoch;

use super::Invariant;
use crate::history::{Entry, Event};
use crate::world::World;

#[derive(Default)]
pub struct Leased {
    /// Epochs that some node knows to have ended, by the number of their node.
    over: BTreeSet<(usize, Epoch)>,
}

impl Invariant for Leased {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        if let Event::EpochEnded { node, epoch } = entry.event {
            self.over.insert((node, epoch));
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        let acting = |machine: &usize| world.has_lease(*machine);
        let mut numbers = world.members().map(|machine| machine.number).filter(acting);
        let number = numbers.find(|number| self.over.contains(&(*number, world.epoch(*number))))?;
        Some(format!("leased: n{number} has a lease, but its epoch {} has ended", world.epoch(number)))
    }
}
