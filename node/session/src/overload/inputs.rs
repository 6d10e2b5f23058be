//! What a node measures of itself, and which level that asks for.

use super::Level;

/// One sample.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Inputs {
    /// Memory in use, as a fraction of the limit.
    pub memory: f64,
    /// The longest turn of an event loop since the last sample. A client's packet waits that long.
    pub loop_lag_ms: f64,
    /// The longest delay of a task on Raft's runtime since the last sample.
    pub consensus_lag_ms: f64,
    /// Commands that wait for the log, as a part of the limit.
    pub proposals: f64,
    /// Bytes that wait for the other node with the longest queue, as a part of the limit.
    pub forwards: f64,
}

/// A level is left only below this part of its bound.
const RELEASES_AT: f64 = 0.9;

const NEVER: f64 = f64::INFINITY;

/// The values at which an input asks for [`Level::Shrink`], [`Level::Pause`] and [`Level::Refuse`].
struct Bounds {
    /// For logs.
    name: &'static str,
    of: fn(&Inputs) -> f64,
    levels: [f64; 3],
}

/// Leases expire 1.4 s after they were asked for, so the bounds for Raft are far below that. What waits for
/// other nodes comes from publishers; refusing new clients would not help. Memory may be full of backlogs that only
/// new clients can drain, so the memory account decides about each of them.
const BOUNDS: [Bounds; 5] = [
    Bounds { name: "memory", of: |inputs| inputs.memory, levels: [0.8, NEVER, NEVER] },
    Bounds { name: "event loops", of: |inputs| inputs.loop_lag_ms, levels: [300.0, 600.0, 2_000.0] },
    Bounds { name: "consensus", of: |inputs| inputs.consensus_lag_ms, levels: [250.0, 500.0, 1_000.0] },
    Bounds { name: "commands for the log", of: |inputs| inputs.proposals, levels: [0.25, 0.5, 0.9] },
    Bounds { name: "messages for other nodes", of: |inputs| inputs.forwards, levels: [0.6, NEVER, NEVER] },
];

impl Bounds {
    /// The input relative to its lowest bound.
    fn strain(&self, inputs: &Inputs) -> f64 {
        (self.of)(inputs) / self.levels[0]
    }

    /// The level, with all bounds multiplied by `part`.
    fn level(&self, inputs: &Inputs, part: f64) -> Level {
        let value = (self.of)(inputs);
        Level::ALL[self.levels.iter().take_while(|bound| value >= **bound * part).count()]
    }
}

impl Inputs {
    /// The level that this sample asks for.
    pub fn demand(&self) -> Level {
        self.level_at(1.0)
    }

    /// The lowest level that this sample allows.
    pub fn floor(&self) -> Level {
        self.level_at(RELEASES_AT)
    }

    /// The input under the highest pressure, for logs.
    pub fn cause(&self) -> &'static str {
        let worst = BOUNDS.iter().max_by(|a, b| a.strain(self).total_cmp(&b.strain(self)));
        worst.map_or("nothing", |bounds| bounds.name)
    }

    fn level_at(&self, part: f64) -> Level {
        BOUNDS.iter().map(|bounds| bounds.level(self, part)).max().unwrap_or_default()
    }
}
