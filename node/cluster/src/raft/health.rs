//! The members' health during this leader's term, by which it decides who votes. No I/O.

use std::collections::{BTreeMap, VecDeque};

use state::{LogIndex, NodeId};

use super::status::{FollowerStatus, Status};

/// A node that has answered within this time is alive, milliseconds.
pub const ALIVE_MS: u64 = 1_000;
/// A node that lacks at most this many entries has caught up.
pub const CAUGHT_UP_ENTRIES: u64 = 256;

/// A member's health, and for how many milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// It answers and has caught up.
    Well(u64),
    /// It does not answer, or lags too far behind to help a quorum.
    Missing(u64),
}

impl Health {
    pub fn is_well(self) -> bool {
        matches!(self, Self::Well(_))
    }
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    well: bool,
    since_ms: u64,
    /// How often it changed from well to missing.
    lapses: u32,
}

/// The leader's record of the members' health in its term.
#[derive(Debug, Default)]
pub struct HealthRecord {
    term: u64,
    /// As of the last [`Self::note`].
    seen: BTreeMap<NodeId, Seen>,
    /// (time, end of the log) of each [`Self::note`] within the last [`ALIVE_MS`], and of the one before.
    ends: VecDeque<(u64, LogIndex)>,
}

impl HealthRecord {
    /// Records the members' health at `now_ms`, of any monotonic clock. A change counts from the call that notices it,
    /// since the leader may have slept before.
    pub fn note(&mut self, status: &Status, now_ms: u64) {
        if !status.is_leader() || status.term != self.term {
            *self = Self { term: status.term, ..Self::default() };
        }
        if !status.is_leader() {
            return;
        }
        while self.ends.get(1).is_some_and(|(at_ms, _)| at_ms + ALIVE_MS <= now_ms) {
            self.ends.pop_front();
        }
        let old_end = self.ends.front().filter(|(at_ms, _)| at_ms + ALIVE_MS <= now_ms).map(|(_, end)| *end);
        self.ends.push_back((now_ms, status.last_log.unwrap_or(0)));
        let before = std::mem::take(&mut self.seen);
        for member in status.members() {
            let follower = status.followers.iter().find(|f| f.node == member.node);
            let well = member.node == status.node || follower.is_some_and(|f| has_caught_up(f, old_end));
            let seen = match before.get(&member.node) {
                Some(seen) if seen.well == well => *seen,
                Some(seen) => Seen { well, since_ms: now_ms, lapses: seen.lapses + u32::from(seen.well) },
                None => Seen { well, since_ms: now_ms, lapses: 0 },
            };
            self.seen.insert(member.node, seen);
        }
    }

    /// The last recorded health of a member. A member without a record is missing since now.
    pub fn health(&self, node: NodeId, now_ms: u64) -> Health {
        let Some(seen) = self.seen.get(&node) else { return Health::Missing(0) };
        let for_ms = now_ms.saturating_sub(seen.since_ms);
        if seen.well { Health::Well(for_ms) } else { Health::Missing(for_ms) }
    }

    /// How often a member changed from well to missing.
    pub fn lapses(&self, node: NodeId) -> u32 {
        self.seen.get(&node).map_or(0, |seen| seen.lapses)
    }
}

/// Whether a follower is alive and lacks no more than may be in flight. Under load that can be many entries, so it is
/// enough to have the log up to `old_end`, where it ended a while ago.
pub fn has_caught_up(follower: &FollowerStatus, old_end: Option<LogIndex>) -> bool {
    is_alive(follower)
        && follower.matched.is_some_and(|matched| {
            follower.lag <= CAUGHT_UP_ENTRIES || old_end.is_some_and(|end| matched >= end)
        })
}

pub fn is_alive(follower: &FollowerStatus) -> bool {
    follower.answered_ms_ago.is_some_and(|ms| ms <= ALIVE_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 leads 2 and 3, whose (lag, last answer) are these.
    fn look(two: (u64, u64), three: (u64, u64)) -> Status {
        Status::led_by_1(&[1, 2], &[3], &[(2, two.0, two.1), (3, three.0, three.1)])
    }

    #[test]
    fn a_change_counts_from_the_moment_it_is_noticed() {
        let mut seen = HealthRecord::default();
        assert_eq!(seen.health(2, 100), Health::Missing(0));
        seen.note(&look((0, 1), (0, 9_000)), 100);
        assert_eq!((seen.health(2, 100), seen.health(3, 100)), (Health::Well(0), Health::Missing(0)));
        seen.note(&look((0, 1), (0, 9_000)), 600);
        assert_eq!((seen.health(2, 700), seen.health(3, 700)), (Health::Well(600), Health::Missing(600)));
        seen.note(&look((0, 9_000), (0, 1)), 800);
        assert_eq!((seen.health(2, 900), seen.health(3, 900)), (Health::Missing(100), Health::Well(100)));
        assert_eq!((seen.lapses(2), seen.lapses(3)), (1, 0));
    }

    #[test]
    fn a_new_term_forgets_what_was_seen() {
        let mut seen = HealthRecord::default();
        seen.note(&look((0, 9_000), (0, 1)), 100);
        let later = Status { term: 2, ..look((0, 9_000), (0, 1)) };
        seen.note(&later, 5_100);
        assert_eq!((seen.health(2, 5_100), seen.health(3, 5_100)), (Health::Missing(0), Health::Well(0)));
        seen.note(&Status { role: crate::raft::Role::Follower, ..later }, 5_200);
        assert_eq!(seen.health(3, 5_200), Health::Missing(0));
    }

    #[test]
    fn under_load_a_follower_that_is_less_than_a_second_behind_has_caught_up() {
        let mut seen = HealthRecord::default();
        let at = |end: LogIndex, matched: LogIndex| {
            let mut status = look((end - matched, 1), (0, 1));
            status.last_log = Some(end);
            status.followers[0].matched = Some(matched);
            status
        };
        // Ten entries a millisecond; it is 300 ms behind.
        for now_ms in (0..=1_000).step_by(250) {
            seen.note(&at(100_000 + now_ms * 10, 97_000 + now_ms * 10), now_ms);
            assert_eq!(seen.health(2, now_ms).is_well(), now_ms == 1_000, "{now_ms}");
        }
        // Now it makes no progress.
        seen.note(&at(112_500, 107_000), 1_250);
        assert!(seen.health(2, 1_250).is_well());
        seen.note(&at(120_000, 107_000), 2_000);
        assert!(!seen.health(2, 2_000).is_well());
    }
}
