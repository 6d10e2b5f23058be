//! Decides which messages a restore may lack, from what the product has said before and after it.

/// How far the time of an acknowledgement may precede the date of its log entry. A restore is accurate to about a second,
/// and a follower can acknowledge before the leader has applied.
pub(super) const SLACK_MS: u64 = 2_000;

/// The gravest thing that either region reports about the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    Healthy,
    /// An alarm is raised, so the reported lag promises nothing.
    Degraded,
    /// The archive has an error, so not even its content can be trusted.
    Failing,
}

/// What the operator saw just before the restore.
#[derive(Clone, Copy, Debug)]
pub(super) struct Assurance {
    pub health: Health,
    /// The time of the request, minus the reported lag.
    pub covered_ms: Option<u64>,
}

/// What `archive restore` or `archive promote` has reported.
#[derive(Clone, Copy, Debug)]
pub(super) struct Restored {
    /// The value of `--until`.
    pub requested_ms: Option<u64>,
    pub until_ms: u64,
    pub is_lossless: bool,
    pub has_warnings: bool,
}

/// When faults began. No warning excuses the loss of what was archived before them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Onsets {
    /// The first fault of this archive.
    pub damage_ms: Option<u64>,
    /// The first clock step.
    pub clock_step_ms: Option<u64>,
    /// The step of a clock that is still wrong.
    pub skew_ms: Option<u64>,
}

impl Restored {
    /// Whether the operator was told that the archive may not hold the primary's history.
    pub fn is_doubtful(&self, before: Assurance) -> bool {
        self.has_warnings || before.health == Health::Failing
    }

    /// The true time up to which the restored state was promised to be complete, apart from [`SLACK_MS`].
    pub fn promised_ms(&self, before: Assurance, onsets: Onsets) -> u64 {
        let mut bounds = vec![self.requested_ms];
        if self.is_doubtful(before) {
            bounds.push(onsets.damage_ms);
        }
        if self.requested_ms.is_some() && self.has_warnings {
            bounds.push(onsets.clock_step_ms);
        }
        if onsets.skew_ms.is_some() {
            // The reported moment may come from the wrong clock.
            bounds.extend([onsets.skew_ms, onsets.damage_ms]);
        }
        let reported_ms = bounds.into_iter().flatten().fold(self.until_ms, u64::min);
        match before {
            Assurance { health: Health::Healthy, covered_ms: Some(covered_ms) }
                if self.requested_ms.is_none() =>
            {
                reported_ms.max(covered_ms)
            }
            _ => reported_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STALE: Restored =
        Restored { requested_ms: None, until_ms: 50, is_lossless: false, has_warnings: false };
    const DAMAGED: Onsets = Onsets { damage_ms: Some(30), clock_step_ms: None, skew_ms: None };

    fn before(health: Health) -> Assurance {
        Assurance { health, covered_ms: Some(90) }
    }

    #[test]
    fn only_an_alarm_excuses_a_restore_that_ends_before_the_reported_lag() {
        assert_eq!(STALE.promised_ms(before(Health::Healthy), DAMAGED), 90);
        assert_eq!(
            Restored { has_warnings: true, ..STALE }.promised_ms(before(Health::Healthy), DAMAGED),
            90
        );
        assert_eq!(STALE.promised_ms(before(Health::Degraded), DAMAGED), 50);
    }

    #[test]
    fn an_error_excuses_nothing_from_before_the_damage() {
        assert_eq!(STALE.promised_ms(before(Health::Failing), DAMAGED), 30);
        assert_eq!(STALE.promised_ms(before(Health::Failing), Onsets::default()), 50);
    }

    #[test]
    fn a_requested_moment_is_promised_after_a_clock_step_unless_the_command_warns() {
        let stepped = Onsets { clock_step_ms: Some(20), ..Onsets::default() };
        let restored = Restored { requested_ms: Some(50), ..STALE };
        assert_eq!(restored.promised_ms(before(Health::Healthy), stepped), 50);
        assert_eq!(
            Restored { has_warnings: true, ..restored }.promised_ms(before(Health::Healthy), stepped),
            20
        );
    }
}
