//! What would be lost with this state.

use super::machine::State;

/// How many items of one kind the state holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holding {
    pub count: usize,
    /// In the singular; an `s` makes the plural.
    pub kind: &'static str,
}

impl Holding {
    pub const fn new(count: usize, kind: &'static str) -> Self {
        Self { count, kind }
    }
}

impl std::fmt::Display for Holding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}{}", self.count, self.kind, if self.count == 1 { "" } else { "s" })
    }
}

impl State {
    /// Everything that clients and operators have stored and that outlives a restart. Empty: the state can be discarded.
    pub fn holdings(&self) -> Vec<Holding> {
        // No `..`: a new field does not compile until it is counted here, or explained.
        let Self {
            sessions,
            shared,
            retained,
            delayed,
            settings,
            // Clocks and counters.
            clock_ms: _,
            outage_ms: _,
            date_ahead_ms: _,
            wall_clocks: _,
            last_incarnation: _,
            feature_level: _,
            seen: _,
            // These end with a node's epoch.
            nodes: _,
            routes: _,
            parts: _,
            drains: _,
            // Derived from `sessions`, `shared` and `routes`.
            index: _,
            queue_memory: _,
            // The context of the pack being applied.
            is_presence_tapped: _,
            origin_limits: _,
            sharing: _,
            origin: _,
            random: _,
        } = self;
        let of_clients = [
            Holding::new(sessions.persistent(), "persistent session"),
            Holding::new(shared.waiting(), "queued shared-subscription message"),
            Holding::new(retained.len(), "retained message"),
            Holding::new(delayed.all().len(), "delayed message"),
        ];
        of_clients.into_iter().chain(settings.holdings()).filter(|holding| holding.count > 0).collect()
    }
}
