//! What a node does about its memory besides the levels: it refuses publishers before it refuses clients, and it keeps
//! admitting the clients that drain a backlog.

use super::{Controller, Inputs, Level, Pressure};

/// Memory is short from this fraction of the limit on, which is below the bound of [`Level::Pause`].
const SHORT_FROM: f64 = 0.85;
const SHORT_UNTIL: f64 = 0.8;

/// Sessions are resumed up to this fraction of the limit: 88 % of the control group by default.
const RESUME_CEILING: f64 = 1.1;
/// What a client with a backlog may allocate at once: its outbox and a page of its queue.
const RESUME_COST_BYTES: f64 = (4 << 20) as f64;
/// Permits are renewed once a second, so that the memory of the previous admissions shows in the sample.
const PERMIT_INTERVAL_SAMPLES: u64 = 1_000 / Controller::PERIOD_MS;

/// Takes the same samples as the [`Controller`].
#[derive(Clone, Debug, Default)]
pub struct MemoryPolicy {
    is_short: bool,
    samples_until_renewal: u64,
}

impl MemoryPolicy {
    /// Adds a sample, and updates the permits to resume a session in `pressure`. Returns whether memory is short:
    /// publishes that would stay in memory are then refused.
    pub fn sample(&mut self, inputs: &Inputs, limit_bytes: u64, pressure: &Pressure) -> bool {
        self.samples_until_renewal = self.samples_until_renewal.saturating_sub(1);
        let permits = resume_permits(inputs, limit_bytes);
        if self.samples_until_renewal == 0 {
            self.samples_until_renewal = PERMIT_INTERVAL_SAMPLES;
            pressure.set_resume_permits(permits);
        } else {
            pressure.cap_resume_permits(permits);
        }
        // No debouncing on the way up: a publisher can add tens of megabytes per sample.
        self.is_short = inputs.memory >= if self.is_short { SHORT_UNTIL } else { SHORT_FROM };
        self.is_short
    }
}

/// How many sessions the headroom allows to resume. None unless memory alone is what turns clients away: every
/// connection adds to the other kinds of overload.
fn resume_permits(inputs: &Inputs, limit_bytes: u64) -> u32 {
    if inputs.floor() < Level::Pause || (Inputs { memory: 0.0, ..*inputs }).floor() >= Level::Pause {
        return 0;
    }
    // The cast turns a negative headroom into 0.
    ((RESUME_CEILING - inputs.memory) * limit_bytes as f64 / RESUME_COST_BYTES).ceil() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT_BYTES: u64 = 390 << 20;

    fn memory(fraction: f64) -> Inputs {
        Inputs { memory: fraction, ..Inputs::default() }
    }

    fn take_all(pressure: &Pressure) -> usize {
        (0..1_000).take_while(|_| pressure.take_resume_permit()).count()
    }

    #[test]
    fn memory_is_short_before_accepting_pauses_and_does_not_flap() {
        let (mut policy, pressure) = (MemoryPolicy::default(), Pressure::default());
        let short =
            [0.84, 0.85, 0.81, 0.79, 0.84].map(|at| policy.sample(&memory(at), LIMIT_BYTES, &pressure));
        assert_eq!(short, [false, true, true, false, false]);
        assert!(memory(SHORT_FROM).demand() < Level::Pause);
    }

    #[test]
    fn permits_follow_the_headroom_and_need_an_otherwise_healthy_node() {
        let permits = [0.5, 0.9, 1.0, 1.09, 1.1, 2.0].map(|at| resume_permits(&memory(at), LIMIT_BYTES));
        assert_eq!(permits, [0, 20, 10, 1, 0, 0]);
        assert_eq!(resume_permits(&Inputs { consensus_lag_ms: 600.0, ..memory(1.0) }, LIMIT_BYTES), 0);
    }

    #[test]
    fn permits_are_renewed_once_a_second_and_withdrawn_at_once() {
        let (mut policy, pressure) = (MemoryPolicy::default(), Pressure::default());
        let taken = [(); 11].map(|()| {
            policy.sample(&memory(1.0), LIMIT_BYTES, &pressure);
            take_all(&pressure)
        });
        assert_eq!(taken, [10, 0, 0, 0, 0, 0, 0, 0, 0, 0, 10]);

        let mut policy = MemoryPolicy::default();
        policy.sample(&memory(1.0), LIMIT_BYTES, &pressure);
        policy.sample(&memory(1.2), LIMIT_BYTES, &pressure);
        assert_eq!(take_all(&pressure), 0);
    }
}
