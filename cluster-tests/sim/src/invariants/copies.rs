//! **No step that is reported as safe leaves a stored message on fewer than a quorum of disks.**
//!
//! Raft puts every entry on a quorum. But a node that gets a snapshot instead has only cursors, until it has fetched the
//! messages. Such a *hollow* node must not say that it is complete, on which readiness, health and drains rest; it must
//! not be promoted; and no member may be removed unless a quorum of the remaining voters is not hollow. Damage that a
//! node cannot know of yet is excused. In the end, every member is complete and the votes are given out.
//! Seen to fail when `Repair` (broker/backlog/repair.rs) always reports `Complete`, and asks only the peers that the state
//! lists as live: seeds 1, 7, 12, 16, 17 and 28.

use std::collections::{BTreeMap, BTreeSet};

use cluster::raft::{Completeness, voters_among};
use state::{Address, Epoch, LogIndex, NodeId};

use super::Invariant;
use crate::history::{Entry, Event};
use crate::node::{FOUNDERS, Machine};
use crate::store::StoreView;
use crate::world::World;

#[derive(Default)]
pub struct Copies {
    /// By machine: the epoch in which it was last found to be as complete as it says.
    confirmed: BTreeMap<usize, Epoch>,
    /// By machine, while it leads.
    memberships: BTreeMap<usize, Membership>,
    /// The highest entry that any node has applied.
    applied: LogIndex,
}

#[derive(Clone)]
struct Membership {
    term: u64,
    voters: BTreeSet<NodeId>,
    members: BTreeSet<NodeId>,
}

fn applied(machine: &Machine) -> Option<LogIndex> {
    machine.member().map(|member| *member.lease.applied_watch().borrow())
}

impl Copies {
    /// A record that the machine's state refers to and that its store lacks. Only the newest state can tell whether a
    /// record is still needed, so there is none while no running node has that state.
    fn hole(&self, machine: &Machine, world: &World) -> Option<Address> {
        let member = machine.member().filter(|_| !machine.is_damaged())?;
        let missing = StoreView::of(&member.broker).missing().ok().filter(|missing| missing.records() > 0)?;
        let newest = world.members().find(|other| applied(other) == Some(self.applied))?.member()?;
        let needed = StoreView::of(&newest.broker).needed;
        let mut addresses = missing
            .ranges()
            .iter()
            .flat_map(|range| range.positions.clone().map(|position| Address { feed: range.feed, position }));
        addresses.find(|address| needed.contains(*address))
    }

    fn check_claim(&mut self, machine: &Machine, world: &World) -> Option<String> {
        let claim = machine.member().filter(|member| member.broker.node.is_alive()).and_then(|member| {
            let completeness = member.raft.completeness();
            matches!(completeness, Completeness::Complete | Completeness::Lost(_))
                .then(|| (member.broker.node.epoch(), completeness))
        });
        let Some((epoch, completeness)) = claim else {
            self.confirmed.remove(&machine.number);
            return None;
        };
        if self.confirmed.insert(machine.number, epoch) == Some(epoch) {
            return None;
        }
        let hole = self.hole(machine, world)?;
        Some(format!("copies: {} is ready as {completeness:?}, but lacks {hole:?}", machine.host()))
    }

    fn check_change(&mut self, leader: &Machine, world: &World) -> Option<String> {
        let Some(status) = leader.member().filter(|member| member.raft.is_leader()).map(|m| m.raft.status())
        else {
            self.memberships.remove(&leader.number);
            return None;
        };
        let now = Membership {
            term: status.term,
            voters: status.voters.iter().map(|voter| voter.node).collect(),
            members: status.members().map(|member| member.node).collect(),
        };
        let before =
            self.memberships.insert(leader.number, now.clone()).filter(|before| before.term == now.term)?;
        let (has_promoted, has_removed) =
            (!now.voters.is_subset(&before.voters), !before.members.is_subset(&now.members));
        if !has_promoted && !has_removed {
            return None;
        }
        let voters = world.machines().iter().filter(|machine| now.voters.contains(&machine.id));
        let hollow: Vec<_> = voters.filter_map(|voter| Some((voter, self.hole(voter, world)?))).collect();
        if let Some((voter, hole)) = hollow.iter().find(|(voter, _)| !before.voters.contains(&voter.id)) {
            return Some(format!("copies: {} was promoted, but lacks {hole:?}", voter.host()));
        }
        (has_removed && now.voters.len() - hollow.len() <= now.voters.len() / 2).then(|| {
            format!(
                "copies: a member was removed, but {} of {} voters lack messages",
                hollow.len(),
                now.voters.len()
            )
        })
    }
}

impl Invariant for Copies {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        if matches!(entry.event, Event::Refounded) {
            *self = Self::default();
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        self.applied = world.members().filter_map(|machine| applied(machine)).fold(self.applied, u64::max);
        world.members().find_map(|machine| {
            self.check_claim(machine, world).or_else(|| self.check_change(machine, world))
        })
    }

    fn owed(&self, world: &World) -> Vec<String> {
        let expected = voters_among(world.members().count(), FOUNDERS);
        let owed = world.members().filter_map(|machine| {
            let member = machine.member()?;
            let (completeness, voters) = (member.raft.completeness(), member.raft.status().voters.len());
            (completeness != Completeness::Complete || voters < expected).then(|| {
                format!("copies: {} is {completeness:?}, and knows of {voters} voters", machine.host())
            })
        });
        owed.collect()
    }
}
