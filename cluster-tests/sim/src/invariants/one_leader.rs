//! **Only one leader acts in each term.**
//!
//! In openraft a term may have several leaders, one after another: votes are compared by term and then by node.
//! Declaring a node down is fenced by the term alone. So a leader acts only once it has applied an entry of its own: no
//! quorum can then elect another leader in that term.
//! Seen to fail with leaders that act as soon as they are elected.

use std::collections::BTreeMap;

use super::Invariant;
use crate::history::{Entry, Event};
use crate::world::World;

#[derive(Default)]
pub struct OneLeader {
    /// The number of the node that acted in each term.
    acted: BTreeMap<u64, usize>,
}

impl Invariant for OneLeader {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        if matches!(entry.event, Event::Refounded) {
            self.acted.clear();
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        for machine in world.members() {
            let Some(member) = machine.member() else { continue };
            let route = *member.raft.route().borrow();
            if route.leader != Some(machine.id) || !member.raft.has_applied_own(route.term) {
                continue;
            }
            let first = *self.acted.entry(route.term).or_insert(machine.number);
            if first != machine.number {
                return Some(format!(
                    "one leader: n{first} and {} acted in term {}",
                    machine.host(),
                    route.term
                ));
            }
        }
        None
    }
}
