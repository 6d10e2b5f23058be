//! The header of a segment. The newest one describes the whole archive, so one create-only write changes it atomically.
//!
//! Times are the cluster's date, in milliseconds since the Unix epoch.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// What fetching a segment costs a restore besides its size.
const REQUEST_BYTES: u64 = 32 << 10;
/// A log shorter than this replays in seconds.
const REPLAY_BYTES_MIN: u64 = 256 << 20;
/// Bounds the catalog, which every segment repeats.
const BASES_PER_RETENTION_MAX: u64 = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// Consecutive, from 1.
    pub number: u64,
    /// The only cluster that may append.
    pub owner: String,
    /// The empty segment of each promotion, and the cluster that it has replaced. These segments are never deleted: that
    /// cluster may try to write one at any later time.
    pub fences: BTreeMap<u64, String>,
    /// The first segment of the contiguous log that this one continues.
    pub chain: u64,
    /// The index and checksum of the last entry in the chain. `None`: the chain cannot be continued.
    pub last_entry: Option<(u64, u32)>,
    /// The chain has everything that was applied by then.
    pub until_ms: u64,
    /// The date minus the replicated clock, which dates the entries.
    pub clock_offset_ms: i64,
    /// Of all segments so far.
    pub log_bytes: u64,
    /// The last request to delete the history.
    pub reset_ms: u64,
    /// The owner has retired, and the chain has its whole log.
    pub is_final: bool,
    /// Oldest first.
    pub bases: Vec<Base>,
    /// When the latest gap was found, and its cause.
    pub gap: Option<(u64, String)>,
}

/// A backup, and the part of the log that it makes restorable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// Random, so that two leaders never write the same parts.
    pub id: u64,
    pub parts: u64,
    pub bytes: u64,
    /// The last entry that it includes.
    pub index: u64,
    pub first_segment: u64,
    /// The segment that added it to the catalog.
    pub listed_in: u64,
    pub last_segment: u64,
    pub from_ms: u64,
    pub until_ms: u64,
    /// The segment after the last one is missing or damaged.
    pub is_cut_short: bool,
    /// These three are those of the segment before the first.
    pub chain: u64,
    pub log_bytes: u64,
    pub reset_ms: u64,
}

/// The finding of a verification.
#[derive(Clone, Debug)]
pub struct Damage {
    pub base: u64,
    /// The last good segment of that base, and its time. `None`: the base itself is lost.
    pub intact: Option<(u64, u64)>,
    pub what: String,
}

impl Head {
    /// The base from which the newest entry can be restored.
    pub fn current_base(&self) -> Option<&Base> {
        self.bases.last().filter(|base| base.chain == self.chain && !base.is_cut_short)
    }

    /// Call this once the segment has its number and time.
    pub fn extend_current_base(&mut self) {
        if self.current_base().is_some()
            && let Some(base) = self.bases.last_mut()
        {
            (base.last_segment, base.until_ms) = (self.number, self.until_ms.max(base.from_ms));
        }
    }

    pub fn is_base_due(&self, retention_ms: u64) -> bool {
        self.current_base().is_none_or(|base| {
            let age_ms = self.until_ms.saturating_sub(base.from_ms);
            let replay_bytes =
                self.log_bytes - base.log_bytes + (self.number - base.first_segment) * REQUEST_BYTES;
            base.reset_ms < self.reset_ms
                || age_ms >= retention_ms
                || (replay_bytes >= base.bytes.max(REPLAY_BYTES_MIN)
                    && age_ms >= retention_ms / BASES_PER_RETENTION_MAX)
        })
    }

    /// A base without parts, of a state that was frozen after this segment was written.
    pub fn new_base(&self, id: u64, index: u64, from_ms: u64) -> Base {
        let &Self { chain, log_bytes, reset_ms, .. } = self;
        Base {
            id,
            index,
            first_segment: self.number + 1,
            from_ms,
            chain,
            log_bytes,
            reset_ms,
            ..Base::default()
        }
    }

    /// Ignores a base that another has overtaken, since retention may be deleting its parts.
    pub fn add_base(&mut self, base: &Base) {
        if base.chain == self.chain
            && base.first_segment <= self.number
            && self.bases.last().is_none_or(|last| last.first_segment < base.first_segment)
        {
            self.bases.push(Base { listed_in: self.number, ..base.clone() });
            self.extend_current_base();
        }
    }

    pub fn note_damage(&mut self, damage: &Damage, now_ms: u64) {
        let Some(at) = self.bases.iter().position(|base| base.id == damage.base) else { return };
        self.gap = Some((now_ms, damage.what.clone()));
        match (damage.intact, &mut self.bases[at]) {
            (Some((segment, ms)), base) => {
                (base.last_segment, base.until_ms, base.is_cut_short) = (segment, ms.max(base.from_ms), true);
            }
            (None, _) => drop(self.bases.remove(at)),
        }
    }

    /// Forgets the bases that end before `cutoff_ms` or predate a reset, but never the newest.
    pub fn expire(&mut self, cutoff_ms: u64) {
        let Some((newest, older)) = self.bases.split_last() else { return };
        let is_expired = |base: &&Base| base.until_ms < cutoff_ms || base.reset_ms < newest.reset_ms;
        let count = older.iter().take_while(is_expired).count();
        self.bases.drain(..count);
        self.gap.take_if(|(found_ms, _)| *found_ms < cutoff_ms.max(self.bases[0].reset_ms));
    }

    /// What can be restored, oldest first.
    pub fn periods(&self) -> Vec<RangeInclusive<u64>> {
        let runs = self.bases.chunk_by(|a, b| a.chain == b.chain && a.until_ms >= b.from_ms);
        runs.map(|run| run[0].from_ms..=run[run.len() - 1].until_ms).collect()
    }

    /// The approximate size of the archive.
    pub fn bytes(&self) -> u64 {
        let log_bytes = self.log_bytes - self.bases.first().map_or(0, |base| base.log_bytes);
        log_bytes + self.bases.iter().map(|base| base.bytes).sum::<u64>()
    }
}
