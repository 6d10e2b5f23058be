//! Which members are up, as this node sees it.
//!
//! Normally the replicated state says so. A node that is cut off from the majority does not learn who has died. Once it
//! has had no lease for as long as it takes to declare a node down, it counts the members as up that answer it.

use std::collections::BTreeMap;

use server::{Heard, Member, Reach};
use state::NodeId;
use util::env;

/// A node without a lease for this long counts as cut off, milliseconds. Before that, the other nodes may not have
/// declared a dead node down either.
const CUT_OFF_MS: u64 = 1_500;

pub struct MemberView {
    me: NodeId,
    is_cut_off: bool,
    heard: BTreeMap<NodeId, Heard>,
    now_ms: u64,
}

impl MemberView {
    /// From the answers so far.
    pub fn of(member: &Member, reach: &Reach) -> Self {
        Self { me: member.id(), is_cut_off: is_cut_off(member), heard: reach.heard(), now_ms: env::boot_ms() }
    }

    /// Like [`Self::of`], but a node that is cut off asks the others first.
    pub async fn fresh(member: &Member, reach: &Reach) -> Self {
        if is_cut_off(member) {
            reach.ask(member).await;
        }
        Self::of(member, reach)
    }

    /// Whether a member is up. `by_log`: whether the replicated state says so.
    pub fn is_up(&self, node: NodeId, by_log: bool) -> bool {
        let answers = || self.heard.get(&node).is_some_and(|heard| heard.round_trip.is_some());
        by_log && (!self.is_cut_off || node == self.me || answers())
    }

    /// Whole seconds since another member last answered; `None`: not since this node started.
    pub fn heard_s_ago(&self, node: NodeId) -> Option<u64> {
        let at_ms = self.heard.get(&node)?.at_ms?;
        Some(self.now_ms.saturating_sub(at_ms) / 1_000)
    }
}

/// Whether this node does not learn from the log what happens in the cluster.
pub fn is_cut_off(member: &Member) -> bool {
    member.broker.gate.without_lease_ms() >= CUT_OFF_MS
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn members_that_do_not_answer_a_cut_off_node_are_down() {
        let answers = Heard { round_trip: Some(Duration::ZERO), at_ms: Some(9_500) };
        let silent = Heard { round_trip: None, at_ms: Some(3_200) };
        let heard = BTreeMap::from([(2, answers), (3, silent)]);
        let mut sight = MemberView { me: 1, is_cut_off: false, heard, now_ms: 10_000 };
        let up = |sight: &MemberView, by_log| [1, 2, 3, 4].map(|node| sight.is_up(node, by_log));
        assert_eq!(up(&sight, true), [true; 4], "the replicated state decides");
        sight.is_cut_off = true;
        assert_eq!(up(&sight, true), [true, true, false, false]);
        assert_eq!(up(&sight, false), [false; 4]);
        assert_eq!([1, 2, 3, 4].map(|node| sight.heard_s_ago(node)), [None, Some(0), Some(6), None]);
    }
}
