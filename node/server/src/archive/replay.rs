//! Rebuilds a cluster's state and stored messages from a base and the entries after it. Everything here blocks.

use std::io::{self, Read};

use archive::{Error, Result};
use backlog::{Compaction, MessageStore};
use bytes::Bytes;
use cluster::peer::ClusterId;
use cluster::raft::CommittedEntry;
use state::{Command, Effect, LogIndex, State};

use crate::backup::Backup;

/// Garbage is collected when the store has grown by a quarter, and by at least this much.
const COLLECT_BYTES_MIN: u64 = 64 << 20;

pub struct Replay {
    pub state: State,
    pub messages: MessageStore,
    /// The last applied entry.
    pub index: LogIndex,
    pub(super) cluster: Option<ClusterId>,
    /// The size of the store after the last collection, and the erasures by then.
    collected: (u64, Option<u64>),
}

impl Replay {
    /// `messages` is empty, and `index` is the last entry in the base.
    ///
    /// # Errors
    /// As [`Backup::open`].
    pub fn load(base: &mut dyn Read, index: LogIndex, messages: MessageStore) -> io::Result<Self> {
        let backup = Backup::open(base)?;
        let cluster = backup.header().cluster.parse().ok();
        let state = backup.load(&messages)?;
        Ok(Self { collected: (messages.disk_bytes(), state.erasures()), state, messages, index, cluster })
    }

    /// The name under which the replayed cluster writes its archive.
    pub(super) fn archive_owner(&self) -> Option<String> {
        self.state.cluster().archive().owner.clone().or_else(|| self.cluster.map(|id| id.to_string()))
    }

    /// Applies an entry, unless the state has it already. Returns false instead if it is later than `clock_ms` on the
    /// replicated clock.
    ///
    /// # Errors
    /// After any but [`Error::Gap`] and [`Error::Refused`], the replay must be dropped.
    pub fn apply(&mut self, encoded: Bytes, clock_ms: u64) -> Result<bool> {
        let CommittedEntry { index, term, pack } = CommittedEntry::decode(encoded).map_err(|error| {
            Error::Refused(format!("cannot decode entry {} ({error}); upgrade this node", self.index + 1))
        })?;
        if index <= self.index {
            return Ok(true);
        }
        if index > self.index + 1 {
            return Err(Error::Gap(format!(
                "the log entries {} to {} are missing",
                self.index + 1,
                index - 1
            )));
        }
        if let Some(pack) = pack {
            let is_late =
                |command: &Command| matches!(command, Command::Clock { now_ms } if *now_ms > clock_ms);
            if self.state.cluster().clock_ms() > clock_ms || pack.commands.iter().any(is_late) {
                return Ok(false);
            }
            let mut effects = Vec::new();
            self.state.apply(index, term, &pack, &mut effects).map_err(io::Error::other)?;
            effects
                .into_iter()
                .filter_map(Effect::into_record)
                .for_each(|record| self.messages.append(record));
            self.messages.flush_full()?;
        }
        self.index = index;
        Ok(true)
    }

    /// Keeps the store in proportion to the state however long the log is, and carries out erasures.
    pub(super) fn collect_if_due(&mut self) -> io::Result<()> {
        let (bytes, erasures) = self.collected;
        if self.state.erasures() != erasures {
            self.collect(Compaction::Exhaustive)
        } else if self.messages.disk_bytes() > bytes + COLLECT_BYTES_MIN.max(bytes / 4) {
            self.collect(Compaction::Cheap)
        } else {
            Ok(())
        }
    }

    /// # Errors
    /// I/O errors.
    pub fn collect(&mut self, compaction: Compaction) -> io::Result<()> {
        self.messages.collect(&self.state.freeze().needed(), compaction, false)?;
        while self.messages.collect_step()? {}
        self.collected = (self.messages.disk_bytes(), self.state.erasures());
        Ok(())
    }
}
