//! What a node allows its flows, `flows.*`.

use std::path::PathBuf;

use auth::Network;
use util::settings::{range, section};

section! {
    /// `flows.*`
    FlowsConfig {
        /// A folder with the secrets of this node's flows. ${secret.NAME} in a target stands for the content of
        /// the file NAME, unless the variable ROOKERY_SECRET_NAME is set. Empty: only variables.
        secrets_dir: Option<PathBuf> = None;
        /// Addresses and networks that flows may reach although they are this machine, link-local or a metadata
        /// service, such as ["127.0.0.1"] for a database on this machine. All others are open to them.
        allowed_networks: Vec<Network> = Vec::new();
        /// The folder in which flows may write files (targets file:NAME). Empty: they may not.
        files_dir: Option<PathBuf> = None;
        /// Most bytes of messages that wait on this node's disk for the targets of all its flows, in flows/ in
        /// node.data_dir. Beyond that, the oldest are dropped. It is also the limit of each flow's queue in the cluster,
        /// which refuses publishes when it is full.
        buffer_bytes: u64 = 1_073_741_824, range(1_048_576..=1_125_899_906_842_624);
        /// Most bytes of them that are also in memory. The same again is allowed for messages and rows that are being sent.
        buffer_memory_bytes: u64 = 67_108_864, range(1_048_576..=1_125_899_906_842_624);
    }
}
