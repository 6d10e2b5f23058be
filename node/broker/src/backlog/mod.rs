//! The backlogs that this node stores on disk.

/// A snapshot of the message store's size and health.
#[derive(Clone, Copy, Debug, Default)]
pub struct BacklogStats {
    /// Disk space in use.
    pub bytes: u64,
    /// See `limits.max_backlog_bytes`.
    pub budget_bytes: u64,
    /// Messages that are damaged or missing here, and not repaired yet.
    pub missing: u64,
    /// Messages that were repaired from a peer since the process started.
    pub repaired: u64,
    pub stored_messages: u64,
    /// Deliveries that wait for offline persistent sessions.
    pub offline_messages: u64,
}

/// The message store of this node.
pub struct Backlogs;

impl Backlogs {
    pub fn stats(&self) -> BacklogStats {
        BacklogStats::default()
    }
}
