//! Decides from a survey of the peers whether this node is the outlier, and who should lead instead. No I/O.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use state::NodeId;

/// A shorter delay is not a stall, milliseconds.
pub const STALL_MS: u64 = 1_000;
/// A stall must exceed [`STALL_MS`] by this multiple of a peer's delay. On identical disks, a write that opens a log
/// segment takes several times as long as the others.
const PEER_DELAY_FACTOR: u64 = 4;

/// A voter's response to a survey.
#[derive(Clone, Debug)]
pub struct PeerReport {
    pub node: NodeId,
    /// Its longest recent delay, milliseconds.
    pub delay_ms: u64,
    /// The members with which it has a fast link in both directions, itself included.
    pub links: BTreeSet<NodeId>,
    /// Log entries that it lacks.
    pub lag: u64,
}

/// This node's condition beside that of the other voters.
#[derive(Clone, Debug)]
pub struct Survey {
    pub voters: BTreeSet<NodeId>,
    /// This node's current delay, milliseconds.
    pub delay_ms: u64,
    /// The members with which this node has a link in both directions, itself included.
    pub links: BTreeSet<NodeId>,
    /// The members that have stopped renewing their leases with this node.
    pub overdue: BTreeSet<NodeId>,
    /// The other voters that responded.
    pub peers: Vec<PeerReport>,
}

impl Survey {
    /// Whether this node is stalled while a quorum that excludes it is not.
    pub fn is_outlier(&self) -> bool {
        self.faster_peers().count() >= self.quorum()
    }

    /// The voter that would serve the cluster better than this leader. Both criteria are strict orders, so that voter
    /// has no reason to hand leadership back.
    pub fn successor(&self) -> Option<NodeId> {
        let rank = |peer: &&PeerReport| (Reverse(peer.links.len()), peer.lag, peer.delay_ms, peer.node);
        if self.is_outlier() {
            return self.faster_peers().min_by_key(rank).map(|peer| peer.node);
        }
        let served = self.served();
        let candidates = self.peers.iter().filter(|peer| {
            peer.delay_ms < STALL_MS
                && peer.links.len() > served
                && peer.links.intersection(&self.voters).count() >= self.quorum()
        });
        candidates.min_by_key(rank).map(|peer| peer.node)
    }

    /// How many members this leader serves. A single member may have its own reasons not to renew its lease, but if a
    /// quorum does not, the leader is at fault whatever the probes say.
    fn served(&self) -> usize {
        if self.voters.difference(&self.overdue).count() >= self.quorum() {
            self.links.len()
        } else {
            self.links.difference(&self.overdue).count()
        }
    }

    fn faster_peers(&self) -> impl Iterator<Item = &PeerReport> {
        self.peers.iter().filter(|peer| {
            self.delay_ms >= peer.delay_ms.saturating_mul(PEER_DELAY_FACTOR).saturating_add(STALL_MS)
        })
    }

    fn quorum(&self) -> usize {
        self.voters.len() / 2 + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The survey of node `me` among voters with these delays, numbered from 1. `cuts` are the broken links.
    fn survey(me: NodeId, delays_ms: &[u64], cuts: &[(NodeId, NodeId)]) -> Survey {
        let voters: BTreeSet<NodeId> = (1..=delays_ms.len() as u64).collect();
        let links = |node: NodeId| -> BTreeSet<NodeId> {
            let is_linked =
                |other: &NodeId| !cuts.contains(&(node, *other)) && !cuts.contains(&(*other, node));
            voters.iter().copied().filter(is_linked).collect()
        };
        let delay_ms = |node: NodeId| delays_ms[node as usize - 1];
        let report =
            |&node: &NodeId| PeerReport { node, delay_ms: delay_ms(node), links: links(node), lag: 0 };
        Survey {
            delay_ms: delay_ms(me),
            links: links(me),
            overdue: BTreeSet::new(),
            peers: voters.iter().filter(|node| **node != me).map(report).collect(),
            voters: voters.clone(),
        }
    }

    #[test]
    fn a_stalled_leader_is_replaced_only_if_a_quorum_is_much_faster() {
        for (delays_ms, successor) in [
            (&[1_100, 20, 10][..], Some(3)),
            (&[900, 0, 0], None),
            (&[60_000], None),
            (&[1_500, 300, 300], None),
            (&[2_200, 300, 300], Some(2)),
            (&[60_000, 60_000, 60_000], None),
            (&[5_000, 0, 5_000], None),
            (&[5_000, 5_000, 10, 0, 10], Some(4)),
            (&[5_000, 5_000, 5_000, 0, 0], None),
        ] {
            let survey = survey(1, delays_ms, &[]);
            assert_eq!(survey.successor(), successor, "{delays_ms:?}");
            assert_eq!(survey.is_outlier(), successor.is_some(), "{delays_ms:?}");
        }
    }

    #[test]
    fn a_silent_voter_does_not_count_as_faster() {
        let mut survey = survey(1, &[5_000, 0, 0], &[]);
        survey.peers.pop();
        assert!(!survey.is_outlier());
    }

    #[test]
    fn leadership_moves_to_a_voter_with_more_links() {
        for (cuts, successor) in [
            (&[(1, 2), (1, 3)][..], Some(2)),
            (&[(1, 2)], Some(3)),
            (&[(2, 3)], None),
            (&[(1, 3), (2, 3)], None),
            (&[(1, 2), (1, 3), (2, 3)], None),
        ] {
            assert_eq!(survey(1, &[0; 3], cuts).successor(), successor, "{cuts:?}");
        }
        assert_eq!(survey(1, &[0, 0, 2_000], &[(1, 2)]).successor(), None, "the candidate is stalled");
    }

    #[test]
    fn overdue_renewals_count_against_the_leader_only_without_a_quorum() {
        let overdue =
            |nodes: &[NodeId]| Survey { overdue: nodes.iter().copied().collect(), ..survey(1, &[0; 3], &[]) };
        assert_eq!(overdue(&[2]).successor(), None);
        assert_eq!(overdue(&[2, 3]).successor(), Some(2));
    }

    #[test]
    fn leadership_settles_under_any_partition_with_any_stalled_node() {
        let pairs: Vec<(NodeId, NodeId)> = (1..=5).flat_map(|a| (1..a).map(move |b| (a, b))).collect();
        for mask in 0..1_u32 << pairs.len() {
            let cuts: Vec<_> =
                (0..pairs.len()).filter(|bit| mask & (1 << bit) != 0).map(|bit| pairs[bit]).collect();
            for delays_ms in [[0; 5], [9_000, 0, 0, 0, 0], [0, 9_000, 0, 0, 0]] {
                let leaders =
                    std::iter::successors(Some(1), |leader| survey(*leader, &delays_ms, &cuts).successor());
                assert!(leaders.take(3).count() <= 2, "{delays_ms:?}, {cuts:?}");
            }
        }
    }
}
