//! The feature level of each release. No cluster runs at a level in between, so every gate names one of these.
//!
//! Three builds were released as 0.1.0.

pub const V0_1_FIRST: u32 = 4;
pub const V0_1_SECOND: u32 = 10;
pub const V0_1_THIRD: u32 = 15;
pub const V0_2: u32 = 16;
pub const V0_3: u32 = 17;

/// The level that this build understands.
pub const FEATURE_LEVEL: u32 = V0_3;

/// The lowest level at which a node serves clients: that of the previous release. Below it, a node only takes part in
/// Raft until the level is raised, so nothing outside this crate handles older levels.
pub const SERVING_LEVEL: u32 = V0_2;
