//! How long the commands of connects and disconnects wait for others to share their log entry.
//!
//! An entry costs many times what a command in it does, and clients rarely connect in the same instant. The wait adapts to
//! the arrivals. It grows while commands keep arriving until it ends, as they do from independent clients. It shrinks if they
//! all arrive early, as they do from clients that wait for each CONNACK.

use std::time::Duration;

/// The shortest wait, counted from the previous pack.
pub const PATIENCE: Duration = Duration::from_millis(1);
pub const MAX_PATIENCE: Duration = Duration::from_millis(10);
/// How much longer the next pack waits than the last one took to gather its commands.
pub const SLACK: Duration = Duration::from_millis(2);
/// Fewer commands may come from a single client that reconnects, and waiting would gather nothing.
pub const CONCURRENT_COMMANDS: usize = 3;
/// This many commands amortize an entry, so their pack waits no longer than [`PATIENCE`].
pub const AMORTIZED_COMMANDS: usize = 32;

/// The patient commands of a pack.
#[derive(Clone, Copy, Debug)]
pub struct Gathered {
    pub commands: usize,
    /// The time from the previous pack to the last of these commands.
    pub took: Duration,
    /// An urgent command ended the wait.
    pub is_cut_short: bool,
}

#[derive(Debug)]
pub struct Patience(Duration);

impl Default for Patience {
    fn default() -> Self {
        Self(PATIENCE)
    }
}

impl Patience {
    /// The wait of a pack that has this many patient commands so far.
    pub fn wait(&self, commands: usize) -> Duration {
        if commands < AMORTIZED_COMMANDS { self.0 } else { PATIENCE }
    }

    /// The wait of the next pack, if more commands are expected within it.
    pub fn sustained(&self) -> Option<Duration> {
        (self.0 > PATIENCE).then_some(self.0)
    }

    /// Adapts the wait to a pack that was just sealed.
    pub fn observe(&mut self, gathered: Gathered) {
        // A clock tick splits a batch at a random point, which says nothing about the arrivals.
        if gathered.is_cut_short && gathered.commands > 0 {
            return;
        }
        self.0 = if gathered.commands < CONCURRENT_COMMANDS {
            PATIENCE
        } else {
            (gathered.took.min(self.0) + SLACK).min(MAX_PATIENCE)
        };
    }
}
