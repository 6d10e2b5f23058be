//! What a node allows its flows, `flows.*`.

use std::path::PathBuf;

use auth::Network;
use util::settings::{AutoOr, auto_or, range, section};

section! {
    /// `flows.*`
    FlowsConfig {
        /// Directory of flow secrets on this node. ${secret.NAME} in a target expands to the contents of the
        /// file NAME, unless ROOKERY_SECRET_NAME is set. Empty: environment variables only.
        secrets_dir: Option<PathBuf> = None;
        /// Local, link-local or metadata service addresses and networks that flows may connect to, such as
        /// ["127.0.0.1"] for a local database. These are blocked by default; all other addresses are allowed.
        allowed_networks: Vec<Network> = Vec::new();
        /// Output directory for file targets (file:NAME). Empty: file targets are disabled.
        files_dir: Option<PathBuf> = None;
        /// Maximum size of the disk buffer that this node's flows share (flows/ in node.data_dir), in bytes.
        /// When it is full, the oldest messages are dropped. Also limits each flow's replicated queue, which
        /// rejects publishes when full.
        buffer_bytes: u64 = 1_073_741_824, range(1_048_576..=1_125_899_906_842_624);
        /// Maximum bytes of the buffer to also keep in memory. Messages and rows in flight may use the same
        /// amount again. "auto": 1/32 of the memory limit, between 4 and 64 MiB.
        buffer_memory_bytes: AutoOr<u64> = AutoOr::Auto, auto_or(range(1_048_576..=1_125_899_906_842_624));
    }
}
