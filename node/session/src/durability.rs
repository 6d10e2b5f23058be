//! How safe a publish through the log is when it is acknowledged.

use util::settings::word_setting;

/// How safe a message for persistent sessions is when its PUBACK or PUBREC is sent. A message for clean
/// sessions only is not stored; it is acknowledged when their nodes have it. QoS 2 from a persistent session
/// always uses [`Durability::Quorum`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// On the disks of a majority: it survives the failure of any minority, also of its power.
    #[default]
    Quorum,
    /// On the disk of the client's node: it is lost if that node dies or loses power before a majority has
    /// it.
    Leader,
    /// In the memory of the client's node: it is lost if that node dies before a majority has it.
    Memory,
}

impl Durability {
    /// The name in the configuration and in CONNACK.
    pub fn name(self) -> &'static str {
        match self {
            Self::Quorum => "quorum",
            Self::Leader => "leader",
            Self::Memory => "memory",
        }
    }
}

word_setting!(Durability { Quorum = "quorum", Leader = "leader", Memory = "memory" });
