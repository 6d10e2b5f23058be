//! The feature level of each release. No cluster runs at a level in between, so every gate names one of these.
//!
//! Three builds were released as 0.1.0.

pub const V0_1_FIRST: u32 = 4;
pub const V0_1_SECOND: u32 = 10;
pub const V0_1_THIRD: u32 = 15;
pub const V0_2: u32 = 16;
pub const V0_3: u32 = 17;
pub const V0_4: u32 = 18;
pub const V0_5: u32 = 19;

/// The level that this build understands.
pub const FEATURE_LEVEL: u32 = V0_5;

/// The lowest level at which a node serves clients: that of the previous release. Below it, a node only takes part in Raft
/// until the level is raised, so nothing outside this crate handles older levels.
pub const SERVING_LEVEL: u32 = V0_4;

/// Data of a development build whose level lies between those of two releases. Replaying it by the rules of the earlier
/// release could lose messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the data is from a development build at feature level {0}, which no release had; upgrade that cluster to 0.2, and \
     restore a backup that 0.2 has made"
)]
pub struct UnreleasedLevel(pub u32);

/// Levels below the first release pass: every cluster starts at 0, and their rules are known.
#[inline]
pub(crate) fn check_released(level: u32) -> Result<(), UnreleasedLevel> {
    let is_between = (V0_1_FIRST + 1..V0_1_THIRD).contains(&level) && level != V0_1_SECOND;
    if is_between { Err(UnreleasedLevel(level)) } else { Ok(()) }
}
