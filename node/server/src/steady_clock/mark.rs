//! Computes how much time has passed since the clocks were last read. Pure: no I/O.

use serde::{Deserialize, Serialize};

use super::doubt::{DAY_MS, Doubt, DowntimePolicy};

/// 2026-01-01. This program is newer, so an earlier date is wrong.
const OLDEST_DATE_MS: u64 = 1_767_225_600_000;
/// The wall clock was set if it advanced by this much more or less than the time that passed.
const SET_MS: u64 = 1_000;
/// Downtime up to this long is counted at once. More would end every session by default, so time synchronization first gets
/// its chance to correct the date.
const ROUTINE_DOWNTIME_MS: u64 = 30 * DAY_MS;

const VERSION: u8 = 1;
const CRC_BYTES: usize = 4;

/// A reading of the machine's clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clocks {
    /// Since the Unix epoch; it may be set at any time.
    pub wall_ms: u64,
    /// Since the machine's boot.
    pub boot_ms: u64,
    /// The id of the boot; `None`: the system does not have one.
    pub boot: Option<u128>,
}

/// A reading of the steady clock, together with the machine's clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub steady_ms: u64,
    clocks: Clocks,
    /// The date is plausible.
    is_dated: bool,
}

/// How the time since the last mark was counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Elapsed {
    Counted,
    /// Counted. The wall clock was set meanwhile, by this much.
    Set {
        by_ms: i64,
    },
    /// The machine was off, and its date was wrong before or is wrong now: no time is counted.
    Undated,
    /// The machine seems to have been off for so long that the date must be wrong: no time is counted.
    TooLong {
        days: u64,
    },
}

impl Mark {
    /// The first mark of a node. The steady clock starts with the date, which is what earlier releases reported to the
    /// cluster.
    pub fn first(now: Clocks) -> Self {
        Self { steady_ms: now.wall_ms, clocks: now, is_dated: is_possible(now) }
    }

    /// The mark of a node whose stored one is lost. It is earlier than any time that the node has reported, so that no
    /// time is counted.
    pub fn lost(now: Clocks) -> Self {
        Self { steady_ms: 0, ..Self::first(now) }
    }

    /// Why the date is not yet a measure of how long the machine was off since this mark.
    pub fn doubt(&self, now: Clocks, policy: DowntimePolicy) -> Option<Doubt> {
        // If the date was wrong before the shutdown, waiting for the right one would not help.
        if self.is_of_boot(now) || !self.is_dated || now.boot_ms >= policy.time_sync_wait_ms {
            return None;
        }
        match now.wall_ms.checked_sub(self.clocks.wall_ms) {
            None => Some(Doubt::Behind),
            Some(ms) if ms > policy.max_downtime_ms => Some(Doubt::TooLong { days: ms.div_ceil(DAY_MS) }),
            Some(ms) if ms > ROUTINE_DOWNTIME_MS => Some(Doubt::Long { days: ms / DAY_MS }),
            Some(_) => None,
        }
    }

    /// As [`Self::at`], but counts no downtime beyond what the policy accepts.
    pub fn within(&self, now: Clocks, policy: DowntimePolicy) -> (Self, Elapsed) {
        let (next, elapsed) = self.at(now);
        let counted_ms = next.steady_ms - self.steady_ms;
        if self.is_of_boot(now) || counted_ms <= policy.max_downtime_ms {
            return (next, elapsed);
        }
        (self.without_downtime(now), Elapsed::TooLong { days: counted_ms.div_ceil(DAY_MS) })
    }

    /// The mark that follows this one if no downtime is counted.
    pub fn without_downtime(&self, now: Clocks) -> Self {
        Self { steady_ms: self.steady_ms, ..self.at(now).0 }
    }

    fn is_of_boot(&self, now: Clocks) -> bool {
        now.boot.is_some() && now.boot == self.clocks.boot && now.boot_ms >= self.clocks.boot_ms
    }

    /// The mark that follows this one, also after a restart of the node or the machine.
    pub fn at(&self, now: Clocks) -> (Self, Elapsed) {
        let then = self.clocks;
        let date_advanced_ms = now.wall_ms as i64 - then.wall_ms as i64;
        let (counted_ms, is_dated, elapsed) = if self.is_of_boot(now) {
            let counted_ms = now.boot_ms - then.boot_ms;
            let by_ms = date_advanced_ms - counted_ms as i64;
            if by_ms.unsigned_abs() < SET_MS {
                (counted_ms, self.is_dated, Elapsed::Counted)
            } else {
                // A date that is set while the machine runs is trusted.
                (counted_ms, is_possible(now), Elapsed::Set { by_ms })
            }
        } else if date_advanced_ms < 0 || !is_possible(now) {
            (0, false, Elapsed::Undated)
        } else if !self.is_dated {
            (0, true, Elapsed::Undated)
        } else {
            (date_advanced_ms as u64, true, Elapsed::Counted)
        };
        let steady_ms = self.steady_ms.saturating_add(counted_ms);
        (Self { steady_ms, clocks: now, is_dated }, elapsed)
    }

    /// The date at which the clock showed `steady_ms`, going by the wall clock at the mark.
    pub fn date_of(&self, steady_ms: u64) -> u64 {
        steady_ms.saturating_add(self.clocks.wall_ms).saturating_sub(self.steady_ms)
    }

    pub fn to_bytes(self) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        postcard::to_extend(&self, &mut bytes).expect("numbers have an encoding");
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// `None`: the bytes are damaged, or from a newer release.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (body, crc) = bytes.split_at_checked(bytes.len().checked_sub(CRC_BYTES)?)?;
        let is_whole = crc32c::crc32c(body).to_le_bytes() == crc;
        let (version, mark) = body.split_first().filter(|_| is_whole)?;
        (*version == VERSION).then(|| postcard::from_bytes(mark).ok())?
    }
}

fn is_possible(now: Clocks) -> bool {
    now.wall_ms >= OLDEST_DATE_MS
}
