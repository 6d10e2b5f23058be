//! Records when the members last answered this leader.
//!
//! openraft's metrics have these times on the monotonic clock, which stops while the machine is suspended. A leader that
//! resumes would seem to have been confirmed just now, so the calls to the peers (`network.rs`) record them on
//! `env::boot_ms`.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use state::NodeId;

/// A request that this node sent as the leader of `term`. Ordered by term, then by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SentRequest {
    pub term: u64,
    /// When it was sent, by `env::boot_ms`.
    pub at_ms: u64,
}

/// Per member, the newest request that it has answered.
#[derive(Default)]
pub struct Answers(Mutex<BTreeMap<NodeId, SentRequest>>);

impl Answers {
    /// Records that the member has answered this request, and knew of no newer leader.
    pub fn answered(&self, member: NodeId, request: SentRequest) {
        let mut answered = self.0.lock();
        let newest = answered.entry(member).or_insert(request);
        *newest = request.max(*newest);
    }

    /// When the newest request of `term` that the member has answered was sent.
    pub fn last_ms(&self, term: u64, member: NodeId) -> Option<u64> {
        self.0.lock().get(&member).filter(|sent| sent.term == term).map(|sent| sent.at_ms)
    }

    /// The latest time for which a quorum has answered requests of `term` that were sent then or later.
    pub fn quorum_ms(&self, term: u64, now_ms: u64, voters: &Voters<'_>) -> Option<u64> {
        voters.reached(now_ms, |node| self.last_ms(term, node))
    }
}

/// The voters, as the leader `me` sees them. During a membership change there are two sets, and a quorum is a majority
/// of each.
pub struct Voters<'a> {
    pub me: NodeId,
    pub sets: &'a [BTreeSet<NodeId>],
}

impl Voters<'_> {
    /// The greatest value that a quorum has reached; the leader itself has reached `mine`.
    fn reached(&self, mine: u64, of: impl Fn(NodeId) -> Option<u64>) -> Option<u64> {
        let by_majority = |set: &BTreeSet<NodeId>| {
            let value = |node: &NodeId| if *node == self.me { Some(mine) } else { of(*node) };
            let mut values: Vec<Option<u64>> = set.iter().map(value).collect();
            values.sort_unstable_by(|a, b| b.cmp(a));
            values.get(set.len() / 2).copied().flatten()
        };
        self.sets.iter().map(by_majority).min().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_is_a_majority_of_each_set() {
        let reached = [(2, 20), (3, 30), (4, 40)];
        let of = |node| reached.iter().find(|(n, _)| *n == node).map(|(_, value)| *value);
        for (sets, expected) in [
            (&[&[1][..]][..], Some(99)),
            (&[&[1, 2]], Some(20)),
            (&[&[1, 2, 3]], Some(30)),
            (&[&[1, 2, 3, 4]], Some(30)),
            (&[&[1, 2, 5]], Some(20)),
            (&[&[1, 5, 6]], None),
            (&[&[2, 3, 4]], Some(30)),
            (&[&[1, 2, 3], &[1, 4, 5]], Some(30)),
            (&[&[1, 2, 3], &[1, 5, 6]], None),
            (&[&[1, 2, 3], &[2, 5, 4]], Some(20)),
            (&[&[]], None),
            (&[], None),
        ] {
            let sets: Vec<BTreeSet<NodeId>> = sets.iter().map(|set| set.iter().copied().collect()).collect();
            assert_eq!(Voters { me: 1, sets: &sets }.reached(99, of), expected, "{sets:?}");
        }
    }

    #[test]
    fn only_the_newest_answer_counts_and_only_in_its_term() {
        let answers = Answers::default();
        answers.answered(2, SentRequest { term: 5, at_ms: 170 });
        answers.answered(2, SentRequest { term: 5, at_ms: 100 });
        assert_eq!((answers.last_ms(5, 2), answers.last_ms(7, 2)), (Some(170), None));
        answers.answered(2, SentRequest { term: 7, at_ms: 200 });
        answers.answered(2, SentRequest { term: 5, at_ms: 210 });
        assert_eq!((answers.last_ms(5, 2), answers.last_ms(7, 2)), (None, Some(200)));
    }

    #[test]
    fn the_slowest_member_of_a_quorum_decides() {
        let answers = Answers::default();
        let sets = [BTreeSet::from([1, 2, 3])];
        let voters = Voters { me: 1, sets: &sets };
        assert_eq!(answers.quorum_ms(5, 900, &voters), None);
        answers.answered(2, SentRequest { term: 5, at_ms: 300 });
        answers.answered(3, SentRequest { term: 5, at_ms: 700 });
        assert_eq!(answers.quorum_ms(5, 900, &voters), Some(700));
        let alone = [BTreeSet::from([1])];
        assert_eq!(answers.quorum_ms(5, 900, &Voters { me: 1, sets: &alone }), Some(900));
    }
}
