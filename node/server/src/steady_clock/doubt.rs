//! When a node distrusts the date that its machine has booted with, and what it tells the operator.

use std::fmt;

use config::ClusterConfig;

pub(super) const DAY_MS: u64 = 86_400_000;

/// Which dates count as downtime after a boot.
#[derive(Clone, Copy, Debug)]
pub struct DowntimePolicy {
    pub(super) max_downtime_ms: u64,
    /// The machine's uptime by which time synchronization has corrected the date, if it ever does.
    pub(super) time_sync_wait_ms: u64,
}

impl From<&ClusterConfig> for DowntimePolicy {
    fn from(config: &ClusterConfig) -> Self {
        Self {
            max_downtime_ms: config.max_downtime_days * DAY_MS,
            time_sync_wait_ms: config.time_sync_wait_s * 1_000,
        }
    }
}

impl Default for DowntimePolicy {
    fn default() -> Self {
        Self::from(&ClusterConfig::default())
    }
}

/// Why a node does not say how long its machine was off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The date is before the shutdown, and may still be corrected.
    Behind,
    /// The downtime is plausible but long, and the date may still be corrected.
    Long { days: u64 },
    /// The downtime is implausible, and the date may still be corrected.
    TooLong { days: u64 },
}

impl Doubt {
    /// What the operator can do.
    pub fn remedy(self) -> String {
        match self {
            Self::Behind => {
                "correct the date; once the machine has been up for cluster.time_sync_wait_s, the downtime is ignored"
                    .to_owned()
            }
            Self::Long { .. } => "if the date is wrong, correct it; once the machine has been up for \
                                  cluster.time_sync_wait_s, the downtime is counted"
                .to_owned(),
            Self::TooLong { days } => format!(
                "if the date is wrong, correct it; if it is right, start again with cluster.max_downtime_days = {}; once the \
                 machine has been up for cluster.time_sync_wait_s, the downtime is ignored",
                days + 1
            ),
        }
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Behind => f.write_str("the date is earlier than when this node last ran"),
            Self::Long { days } => write!(f, "the date is {days} days later than when this node last ran"),
            Self::TooLong { days } => write!(
                f,
                "the date is {days} days later than when this node last ran, which exceeds cluster.max_downtime_days"
            ),
        }
    }
}
