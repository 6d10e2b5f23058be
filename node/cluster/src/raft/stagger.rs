//! Has the members write large snapshots one after the other, so that a quorum always runs at full speed.
//!
//! They apply the same log, so their snapshots fall due together. This is best effort: nothing breaks if two overlap.

use std::time::Duration;

use util::env::Instant;

/// The head start of each member over the next. It covers a tick of the compactor and a probe.
const HEAD_START: Duration = Duration::from_millis(500);
/// A peer with a hung disk writes forever.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// A snapshot that is due.
pub(super) struct Turn {
    due_since: Instant,
    /// When a peer was last seen writing.
    busy_at: Instant,
}

impl Turn {
    pub(super) fn new(now: Instant) -> Self {
        Self { due_since: now, busy_at: now }
    }

    /// `rank`: the number of responsive members with a lower ID.
    pub(super) fn has_come(&mut self, now: Instant, rank: u32, is_peer_writing: bool) -> bool {
        if is_peer_writing {
            self.busy_at = now;
        }
        (!is_peer_writing && now >= self.busy_at + HEAD_START * rank) || now >= self.due_since + WAIT_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(250);

    /// When each of three members begins a snapshot that takes `length`. They learn of each other a tick late.
    fn starts(length: Duration) -> [Duration; 3] {
        let began = Instant::now();
        let (mut turns, mut starts) = ([began; 3].map(Turn::new), [None; 3]);
        for at in (0..200).map(|tick| TICK * tick) {
            let is_any_writing = starts.iter().flatten().any(|start| at < *start + length);
            for (rank, (turn, start)) in (0..).zip(turns.iter_mut().zip(&mut starts)) {
                *start = start.or_else(|| turn.has_come(began + at, rank, is_any_writing).then_some(at));
            }
        }
        starts.map(|start| start.expect("every member has its turn"))
    }

    #[test]
    fn snapshots_do_not_overlap() {
        for length in [100, 600, 1_000, 9_000].map(Duration::from_millis) {
            assert!(starts(length).is_sorted_by(|earlier, later| *earlier + length <= *later), "{length:?}");
        }
    }

    #[test]
    fn a_peer_that_hangs_delays_the_others_only_so_long() {
        assert_eq!(starts(10 * WAIT_MAX), [Duration::ZERO, WAIT_MAX, WAIT_MAX]);
    }
}
