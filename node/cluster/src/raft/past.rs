//! Compares what a node finds on its disk with what other nodes remember of it. A node with an older copy of its data
//! has forgotten what it promised. No I/O.

use std::fmt;

use rookery_proto::consensus as pb;
use state::{Epoch, LogIndex};

/// What a node remembers of another one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// The newest epoch of the other that it has applied; 0: none.
    pub epoch: Epoch,
    /// How much of the log the other, a voter, has acknowledged to it as the leader.
    pub acknowledged: Option<Acknowledged>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledged {
    /// The leader's term.
    pub term: u64,
    /// The last log index.
    pub index: LogIndex,
}

/// What a node finds on its own disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskState {
    pub epoch: Epoch,
    /// Other nodes may know the epoch from this process.
    pub is_taken: bool,
    /// Index of the next log entry.
    pub next: LogIndex,
    /// The newest term that it has voted in, or followed.
    pub term: u64,
}

/// What a node has forgotten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forgotten {
    /// It has used this epoch, and its disk does not know that.
    LaterEpoch(Epoch),
    /// It has acknowledged entries up to `index`, but its next entry is `next`.
    Entries { index: LogIndex, next: LogIndex },
}

impl DiskState {
    /// What this node has forgotten, by what another node remembers; `None`: nothing.
    pub fn lacks(&self, known: &Memory) -> Option<Forgotten> {
        // Each start takes an epoch that no earlier start has told anybody.
        if known.epoch > self.epoch || (known.epoch == self.epoch && !self.is_taken) {
            return Some(Forgotten::LaterEpoch(known.epoch));
        }
        // A later leader may have replaced entries that were acknowledged to an earlier one but not committed.
        let acknowledged = known.acknowledged.filter(|known| known.term >= self.term)?;
        (acknowledged.index >= self.next)
            .then_some(Forgotten::Entries { index: acknowledged.index, next: self.next })
    }
}

impl fmt::Display for Forgotten {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LaterEpoch(epoch) => write!(
                f,
                "this node's data directory is an older copy: its peers have seen a later start (epoch \
                 {epoch})"
            ),
            Self::Entries { index, next } => write!(
                f,
                "this node acknowledged the Raft log up to entry {index}, but its log now ends at {}",
                next.saturating_sub(1)
            ),
        }
    }
}

impl From<Memory> for pb::Memory {
    fn from(memory: Memory) -> Self {
        let acknowledged = memory.acknowledged.map(|a| pb::Acknowledged { term: a.term, index: a.index });
        Self { epoch: memory.epoch, acknowledged }
    }
}

impl From<pb::Memory> for Memory {
    fn from(memory: pb::Memory) -> Self {
        let acknowledged = memory.acknowledged.map(|a| Acknowledged { term: a.term, index: a.index });
        Self { epoch: memory.epoch, acknowledged }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DISK: DiskState = DiskState { epoch: 6, is_taken: false, next: 1_000, term: 4 };

    fn known(epoch: Epoch, acknowledged: Option<(u64, LogIndex)>) -> Memory {
        let acknowledged = acknowledged.map(|(term, index)| Acknowledged { term, index });
        Memory { epoch, acknowledged }
    }

    #[test]
    fn a_start_whose_epoch_was_used_comes_from_a_copy() {
        assert_eq!(DISK.lacks(&known(0, None)), None, "a new node");
        assert_eq!(DISK.lacks(&known(5, None)), None, "a restart");
        assert_eq!(DISK.lacks(&known(6, None)), Some(Forgotten::LaterEpoch(6)));
        assert_eq!(DISK.lacks(&known(9, None)), Some(Forgotten::LaterEpoch(9)));
        let running = DiskState { is_taken: true, ..DISK };
        assert_eq!(running.lacks(&known(6, None)), None, "its own");
        assert_eq!(running.lacks(&known(7, None)), Some(Forgotten::LaterEpoch(7)), "another's");
    }

    #[test]
    fn a_log_that_lacks_acknowledged_entries_is_recognised() {
        assert_eq!(DISK.lacks(&known(5, Some((4, 999)))), None);
        let lost = Some(Forgotten::Entries { index: 1_000, next: 1_000 });
        assert_eq!(DISK.lacks(&known(5, Some((4, 1_000)))), lost);
        assert_eq!(DISK.lacks(&known(5, Some((5, 1_000)))), lost);
        assert_eq!(DISK.lacks(&known(5, Some((3, 1_000)))), None, "replaced by a later leader");
    }
}
