//! Measures what this node's commands cost `apply`, which neither their number nor their size tells.

use std::time::Duration;

/// The weight that the average keeps at each pack.
const DECAY: f64 = 0.75;
/// Fewer commands are no backlog, whatever a preempted thread has measured.
const COMMANDS_MIN: usize = 64;

/// A moving average of the time per command.
#[derive(Debug, Default)]
pub struct ApplyTime {
    seconds: f64,
    commands: f64,
}

impl ApplyTime {
    pub fn observe(&mut self, commands: usize, took: Duration) {
        self.seconds = self.seconds * DECAY + took.as_secs_f64();
        self.commands = self.commands * DECAY + commands as f64;
    }

    /// How many milliseconds `commands` like the recent ones would take.
    pub fn estimate_ms(&self, commands: usize) -> u32 {
        if commands < COMMANDS_MIN {
            return 0;
        }
        (1_000.0 * self.seconds * commands as f64 / self.commands.max(1.0)) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_recent_packs() {
        let mut time = ApplyTime::default();
        assert_eq!(time.estimate_ms(1_000), 0);
        time.observe(1, Duration::from_millis(50));
        assert_eq!(time.estimate_ms(COMMANDS_MIN - 1), 0);
        for (pack_ms, expected) in [(2, 3..6), (100, 190..201), (2, 3..6)] {
            (0..20).for_each(|_| time.observe(500, Duration::from_millis(pack_ms)));
            assert!(expected.contains(&time.estimate_ms(1_000)), "{time:?}");
        }
    }
}
