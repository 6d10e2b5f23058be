//! Computes how much time has passed since the clocks were last read. Pure: no I/O.

use serde::{Deserialize, Serialize};

/// 2026-01-01. This program is newer, so an earlier date is wrong.
const OLDEST_DATE_MS: u64 = 1_767_225_600_000;
/// The wall clock was set if it advanced by this much more or less than the time that passed.
const SET_MS: u64 = 1_000;
/// If the machine seems to have been off for longer, the date is wrong. This is the longest session expiry by default,
/// so that a wrong date within it does not end all sessions at once.
const STOP_MAX_MS: u64 = 30 * 86_400_000;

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
        ms: u64,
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

    /// The mark that follows this one, also after a restart of the node or the machine.
    pub fn at(&self, now: Clocks) -> (Self, Elapsed) {
        let then = self.clocks;
        let date_advanced_ms = now.wall_ms as i64 - then.wall_ms as i64;
        let is_same_boot = now.boot.is_some() && now.boot == then.boot && now.boot_ms >= then.boot_ms;
        let (counted_ms, is_dated, elapsed) = if is_same_boot {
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
        } else if date_advanced_ms as u64 > STOP_MAX_MS {
            (0, true, Elapsed::TooLong { ms: date_advanced_ms as u64 })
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
        let mut bytes = postcard::to_extend(&self, vec![VERSION]).unwrap_or_default();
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
