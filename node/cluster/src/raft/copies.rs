//! Which members are copies of the cluster's stored messages, and which steps that permits.

use std::collections::BTreeMap;

use futures::future::join_all;
use state::NodeId;

use super::group::Group;
use super::{Completeness, Status, probe};

/// The [`Completeness`] of the members that have answered just now.
#[derive(Clone, Debug, Default)]
pub(super) struct Copies(BTreeMap<NodeId, Completeness>);

/// Why a step would leave stored messages on too few disks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TooFewCopies {
    #[error(
        "the node to be removed may have the only copy of stored messages ({0}); start it if it is down, and retry \
         when `rookery cluster status` is healthy. If its data is permanently lost, use `rookery cluster forget --force`"
    )]
    Removal(String),
    #[error(
        "other nodes are still copying stored messages ({0}); wait until `rookery cluster status` is healthy \
         before you take this node out of service"
    )]
    Drain(String),
}

impl Copies {
    /// Queries the members that `asked` selects. Each looks at its directory first, since files may have vanished after
    /// its last check. If the cluster stores no messages, every member that responds is complete.
    pub(super) async fn ask(group: &Group, status: &Status, asked: impl Fn(NodeId) -> bool) -> Self {
        let others =
            status.members().map(|member| member.node).filter(|node| *node != group.me && asked(*node));
        let answers =
            others.map(|node| async move { Some((node, probe::ask_copy(&group.channels, node).await?)) });
        let answers = join_all(answers).await.into_iter().flatten();
        let (own, has_messages) = (group.replica.recheck().await, group.replica.has_messages());
        let reports = answers.map(|(node, answer)| {
            let completeness = answer.completeness.map(Completeness::from).unwrap_or_default();
            let needs_snapshot = answer.applied.is_some() && answer.applied < status.purged;
            match completeness {
                _ if !has_messages => (node, Completeness::Complete),
                _ if needs_snapshot && completeness.may_vote() => (node, Completeness::Unverified),
                _ => (node, completeness),
            }
        });
        Self(reports.chain([(group.me, own)]).collect())
    }

    /// As if every member were complete.
    pub(super) fn all(status: &Status) -> Self {
        Self(status.members().map(|member| (member.node, Completeness::Complete)).collect())
    }

    pub(super) fn has_answered(&self, node: NodeId) -> bool {
        self.0.contains_key(&node)
    }

    pub(super) fn of(&self, node: NodeId) -> Completeness {
        self.0.get(&node).copied().unwrap_or_default()
    }

    /// # Errors
    /// Fewer than a quorum of the voters that stay, with the `replacement` of the one that leaves, are complete.
    /// While a member is incomplete, they must also be a quorum of the present voters: when one of three is being replaced,
    /// only two vote, and removing another would leave a single copy.
    pub(super) fn check_removal(
        &self,
        status: &Status,
        leaving: NodeId,
        replacement: Option<NodeId>,
    ) -> Result<(), TooFewCopies> {
        let voters = status.voters.iter().map(|member| member.node);
        let staying: Vec<NodeId> = voters.filter(|node| *node != leaving).chain(replacement).collect();
        let is_any_incomplete =
            self.0.iter().any(|(node, of)| *node != leaving && *of != Completeness::Complete);
        let voters = if is_any_incomplete { staying.len().max(status.voters.len()) } else { staying.len() };
        match self.complete_among(staying.iter().copied()) > voters / 2 {
            true => Ok(()),
            false => Err(TooFewCopies::Removal(self.describe_others(status, leaving))),
        }
    }

    /// A drain removes no disk, so a member that is down is no reason to refuse it.
    ///
    /// # Errors
    /// Another member is catching up, and without `draining`, fewer than a quorum of the voters are complete.
    pub(super) fn check_drain(&self, status: &Status, draining: NodeId) -> Result<(), TooFewCopies> {
        let is_any_catching_up = self.0.iter().any(|(node, of)| *node != draining && of.is_catching_up());
        let others = status.voters.iter().map(|member| member.node).filter(|node| *node != draining);
        match is_any_catching_up && self.complete_among(others) <= status.voters.len() / 2 {
            true => Err(TooFewCopies::Drain(self.describe_others(status, draining))),
            false => Ok(()),
        }
    }

    fn complete_among(&self, nodes: impl Iterator<Item = NodeId>) -> usize {
        nodes.filter(|node| self.of(*node) == Completeness::Complete).count()
    }

    fn describe_others(&self, status: &Status, except: NodeId) -> String {
        let others = status.members().filter(|member| member.node != except);
        let incomplete = others.filter_map(|member| match self.0.get(&member.node) {
            Some(Completeness::Complete) => None,
            Some(completeness) => Some(format!("{}: {completeness}", member.name)),
            None => Some(format!("{}: not responding", member.name)),
        });
        incomplete.collect::<Vec<_>>().join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::Completeness::{Complete, Failing, Fetching, Lost, Stranded, Unverified};
    use super::*;

    /// The members 1, 2, …; `None` does not answer.
    fn copies(members: &[Option<Completeness>]) -> Copies {
        Copies((1..).zip(members).filter_map(|(node, of)| Some((node, (*of)?))).collect())
    }

    #[test]
    fn a_removal_needs_a_quorum_of_complete_copies_among_the_voters_that_stay() {
        let status = Status::led_by_1(&[1, 2, 3], &[4], &[]);
        for third in
            [Some(Unverified), Some(Fetching(1)), Some(Failing(0)), Some(Stranded(1)), Some(Lost(1)), None]
        {
            let copies = copies(&[Some(Complete), Some(Complete), third, Some(Complete)]);
            assert!(copies.check_removal(&status, 1, None).is_err(), "{third:?}");
            assert_eq!(copies.check_removal(&status, 1, Some(4)), Ok(()), "{third:?}");
            assert_eq!(copies.check_removal(&status, 3, None), Ok(()), "{third:?}");
        }
        let only_the_learner =
            copies(&[Some(Fetching(1)), Some(Fetching(1)), Some(Complete), Some(Complete)]);
        assert!(only_the_learner.check_removal(&status, 4, None).is_err());
        let replacing = Status::led_by_1(&[1, 2], &[3], &[]);
        assert!(
            copies(&[Some(Complete), None, Some(Fetching(1))]).check_removal(&replacing, 2, None).is_err()
        );
        assert_eq!(
            copies(&[Some(Complete), Some(Complete), None]).check_removal(&replacing, 3, None),
            Ok(())
        );
    }

    #[test]
    fn a_drain_waits_only_for_members_that_are_catching_up() {
        let three = Status::led_by_1(&[1, 2, 3], &[], &[]);
        for (third, is_allowed) in [
            (Some(Complete), true),
            (None, true),
            (Some(Lost(1)), true),
            (Some(Unverified), false),
            (Some(Fetching(1)), false),
        ] {
            let copies = copies(&[Some(Complete), Some(Complete), third]);
            assert_eq!(copies.check_drain(&three, 1).is_ok(), is_allowed, "{third:?}");
            assert_eq!(copies.check_drain(&three, 3), Ok(()), "{third:?}");
        }
        let restored = Status::led_by_1(&[1], &[2, 3], &[]);
        let copies = copies(&[Some(Complete), Some(Fetching(9)), Some(Fetching(9))]);
        assert!(copies.check_drain(&restored, 1).is_err());
        assert_eq!(copies.check_drain(&restored, 2), Ok(()));
    }
}
