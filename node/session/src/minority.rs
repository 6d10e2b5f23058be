//! How clients are served on the minority side of a partition.

use util::settings::word_setting;

/// What a node does for its clients while it is cut off from the majority of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Minority {
    /// Passes QoS 0 between them, and acknowledges nothing.
    Qos0,
    /// Closes their connections, and accepts no new ones.
    Close,
    /// Also acknowledges what concerns only clean sessions of this node.
    Available,
}

impl Minority {
    /// How long requests wait for a lost lease by default: about as long as a failover.
    pub const DEFAULT_PATIENCE_MS: u64 = 2_000;
}

word_setting!(Minority { Qos0 = "qos0", Close = "close", Available = "available" });
