//! Decides whether an archive that names this cluster as its owner has this cluster's history. A copy of the disks has
//! the same name, and a missing mount looks like a new archive.

use archive::Tip;
use state::ClusterIdentity;

/// How many segments a leader that has lost its quorum is assumed to upload at most, without recording its position.
const UNRECORDED_SEGMENTS_MAX: u64 = 16;

/// How this node's log compares with the last archived entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogMatch {
    Continues,
    Purged,
    Differs,
}

/// How this node's `archive.url` compares with that of the cluster's position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Location {
    Same,
    /// Every node has the new one.
    Moved,
    Disputed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Own,
    /// An operator has moved the cluster to an empty archive.
    Moved,
    /// The newest segments are missing.
    Truncated,
    /// The cluster's own bucket has no segments left.
    Emptied,
    /// The archive may not be the one that the cluster has been writing.
    Lost,
    /// The archive has entries that this cluster never committed.
    Diverged,
}

pub(super) struct Evidence<'a> {
    pub tip: &'a Tip,
    /// The newest segment that was known to exist before `tip` was read.
    pub expected: u64,
    pub identity: &'a ClusterIdentity,
    pub location: Location,
    pub log: LogMatch,
    /// An empty directory can be a mount point without its mount.
    pub is_directory: bool,
}

impl Evidence<'_> {
    pub fn verdict(&self) -> Verdict {
        if self.is_diverged() {
            return Verdict::Diverged;
        }
        if self.tip.number >= self.expected {
            return Verdict::Own;
        }
        match (self.location, self.tip.number) {
            (Location::Same, 0) if !self.is_directory => Verdict::Emptied,
            (Location::Disputed, _) | (Location::Same, 0) => Verdict::Lost,
            (Location::Moved, 0) => Verdict::Moved,
            (Location::Same | Location::Moved, _) => Verdict::Truncated,
        }
    }

    fn is_diverged(&self) -> bool {
        let Tip { number, head } = self.tip;
        if head.writer != 0 && !self.identity.knows_writer(head.writer) {
            return true;
        }
        // A copy of a running cluster knows the token that the original goes on using.
        match self.log {
            LogMatch::Continues => false,
            LogMatch::Differs => true,
            LogMatch::Purged => self.identity.position.is_some_and(|position| {
                *number > position.segment.max(self.expected) + UNRECORDED_SEGMENTS_MAX
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use archive::Head;
    use state::ArchivePosition;

    use super::Location::{Disputed, Moved, Same};
    use super::LogMatch::{Continues, Differs, Purged};
    use super::*;

    #[test]
    fn only_an_archive_with_the_clusters_own_history_is_continued() {
        const KNOWN: u64 = 7;
        let mut identity = ClusterIdentity::default();
        identity.position = Some(ArchivePosition { location: 1, segment: 100, writer: KNOWN });
        for (case, number, writer, location, log, verdict) in [
            ("a new leader", 101, KNOWN, Same, Continues, Verdict::Own),
            ("an upgrade", 100, 0, Same, Continues, Verdict::Own),
            ("another mount point", 100, KNOWN, Disputed, Continues, Verdict::Own),
            ("a long outage", 101, KNOWN, Same, Purged, Verdict::Own),
            ("a copy with an equal last entry", 101, 8, Same, Continues, Verdict::Diverged),
            ("a copy of a running cluster", 101, KNOWN, Same, Differs, Verdict::Diverged),
            ("a copy that has purged its log", 500, KNOWN, Same, Purged, Verdict::Diverged),
            ("a copy of release 0.3", 101, 0, Same, Differs, Verdict::Diverged),
            ("an emptied bucket", 0, 0, Same, Continues, Verdict::Emptied),
            ("a missing mount", 0, 0, Same, Continues, Verdict::Lost),
            ("one node with another URL", 0, 0, Disputed, Continues, Verdict::Lost),
            ("one node with the previous URL", 50, KNOWN, Disputed, Purged, Verdict::Lost),
            ("a new URL on all nodes", 0, 0, Moved, Continues, Verdict::Moved),
            ("deleted segments", 99, KNOWN, Same, Continues, Verdict::Truncated),
        ] {
            let tip = Tip { number, head: Head { number, writer, ..Head::default() } };
            let is_directory = case.contains("mount");
            let evidence =
                Evidence { tip: &tip, expected: 100, identity: &identity, location, log, is_directory };
            assert_eq!(evidence.verdict(), verdict, "{case}");
        }
    }
}
