//! Counters that a node keeps while it applies commands.

/// What this node has counted since it got this state; not replicated.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seen {
    /// Sessions that ended because their client stayed away.
    pub sessions_expired: u64,
    pub wills_published: u64,
    pub delayed_published: u64,
    /// Delayed messages that the limits kept out.
    pub delayed_refused: u64,
    /// Delayed messages that their publisher's quota kept out.
    pub delayed_over_quota: u64,
    /// Delayed messages that were dropped because their publisher might not publish them any more.
    pub delayed_forbidden: u64,
}
