//! The whole archive as of one segment. The newest segment determines it, so one create-only write changes it atomically.
//!
//! Times are the cluster's date, in milliseconds since the Unix epoch. They can go back when its clock is stepped, so
//! only numbers order segments.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::timeline::{SKEW_MAX_MS, Timeline};

/// What fetching a segment costs a restore besides its size.
const REQUEST_BYTES: u64 = 32 << 10;
/// A log shorter than this replays in seconds.
const REPLAY_BYTES_MIN: u64 = 256 << 20;
/// Bounds the catalog, which every checkpoint repeats.
const BASES_PER_RETENTION_MAX: u64 = 64;
/// A date that is less ahead than this is soon overtaken, and not worth a new base.
const FUTURE_MS: u64 = 60_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// Consecutive, from 1.
    pub number: u64,
    /// The only cluster that may append.
    pub owner: String,
    /// The ID that the owner shares with its ancestors and successors. Empty: release 0.3 wrote the segment.
    #[serde(default)]
    pub lasting_id: String,
    /// The token of the leader that wrote it, which tells the owner from a copy of its disks. 0: it has none.
    #[serde(default)]
    pub writer: u64,
    /// Segments that such a copy has appended. They are no part of the owner's history.
    #[serde(default)]
    pub foreign: Vec<RangeInclusive<u64>>,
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
    #[serde(default)]
    pub timeline: Timeline,
    /// The size of all segments so far. Release 0.3 counted only their entries.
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
    /// The [`Head::clock_offset_ms`] that `from_ms` is based on, until the base is listed.
    #[serde(skip)]
    pub clock_offset_ms: Option<i64>,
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
            base.last_segment = self.number;
            base.until_ms = base.until_ms.max(self.until_ms).max(base.from_ms);
        }
    }

    /// Only a run whose clock was ahead, and never corrected, leaves such a date in the catalog.
    fn is_in_future(&self, date_ms: u64) -> bool {
        date_ms > self.until_ms + FUTURE_MS
    }

    pub fn is_base_due(&self, retention_ms: u64) -> bool {
        self.current_base().is_none_or(|base| {
            let age_ms = self.until_ms.saturating_sub(base.from_ms);
            let replay_bytes =
                self.log_bytes - base.log_bytes + (self.number - base.first_segment) * REQUEST_BYTES;
            base.reset_ms < self.reset_ms
                || self.is_in_future(base.until_ms)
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
            let mut base = Base { listed_in: self.number, ..base.clone() };
            let step_ms = base.clock_offset_ms.take().map_or(0, |ms| self.clock_offset_ms.saturating_sub(ms));
            if step_ms.unsigned_abs() > SKEW_MAX_MS {
                base.from_ms = base.from_ms.saturating_add_signed(step_ms);
            }
            self.bases.push(base);
            self.extend_current_base();
        }
    }

    pub fn note_damage(&mut self, damage: &Damage, now_ms: u64) {
        let Some(at) = self.bases.iter().position(|base| base.id == damage.base) else { return };
        self.gap = Some((now_ms, damage.what.clone()));
        match (damage.intact, &mut self.bases[at]) {
            (Some((segment, mut ms)), base) => {
                if segment >= base.first_segment {
                    ms = ms.saturating_add_signed(self.timeline.correction_ms(segment));
                }
                (base.last_segment, base.until_ms, base.is_cut_short) = (segment, ms.max(base.from_ms), true);
            }
            (None, _) => drop(self.bases.remove(at)),
        }
    }

    /// Forgets the bases that end before `cutoff_ms` or predate a reset, but never the newest.
    pub fn expire(&mut self, cutoff_ms: u64) {
        let Some((newest, older)) = self.bases.split_last() else { return };
        let is_expired = |(at, base): &(usize, &Base)| {
            // A base with a future date ends where the next plausible one begins.
            let successors = self.bases[at + 1..].iter().map(|next| next.from_ms);
            let until_ms =
                std::iter::once(base.until_ms).chain(successors).find(|ms| !self.is_in_future(*ms));
            until_ms.is_some_and(|ms| ms < cutoff_ms) || base.reset_ms < newest.reset_ms
        };
        let count = older.iter().enumerate().take_while(is_expired).count();
        self.bases.drain(..count);
        self.foreign.retain(|segments| *segments.end() >= self.bases[0].first_segment);
        self.gap.take_if(|(found_ms, _)| *found_ms < cutoff_ms.max(self.bases[0].reset_ms));
    }

    /// What can be restored, oldest first.
    pub fn periods(&self) -> Vec<RangeInclusive<u64>> {
        let runs = self.bases.chunk_by(|a, b| a.chain == b.chain && a.until_ms >= b.from_ms);
        let period = |run: &[Base]| {
            let until_ms = run[run.len() - 1].until_ms;
            let from_ms = run.iter().map(|base| base.from_ms).find(|ms| *ms <= until_ms);
            from_ms.unwrap_or(until_ms)..=until_ms
        };
        runs.map(period).collect()
    }

    /// The size of the listed bases, and of the segments from the oldest base on.
    pub fn bytes(&self) -> u64 {
        let log_bytes = self.log_bytes - self.bases.first().map_or(0, |base| base.log_bytes);
        log_bytes + self.bases.iter().map(|base| base.bytes).sum::<u64>()
    }
}
