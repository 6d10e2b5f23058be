//! The steps of a run. A plan is drawn from a seed, and has a text form that can be edited to shrink a failure.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::attack::Rng;

/// Steps of a seed, unless the caller asks for another number.
const STEPS: usize = 6;

/// What the operator does in a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Wait,
    /// Kills and restarts all nodes.
    Crash,
    /// Loses the region, and promotes the standby.
    Promote,
    /// Promotes the standby while the old cluster still serves.
    PromoteLive,
    /// Promotes the moment before this step.
    PromoteUntil,
    /// Promotes the moment before the previous step.
    Rollback,
    Handover,
    /// Loses the region, and restores a backup file.
    Restore,
    Drill,
    /// Drills with the moment before this step.
    DrillUntil,
    /// Purges streams, and copies them back from a backup.
    Copy,
    /// Removes the flows, the stream, the work queue and the session, and creates their namesakes.
    Reuse,
}

/// Each action with its name and its weight.
const ACTIONS: [(Action, &str, usize); 12] = [
    (Action::Wait, "wait", 1),
    (Action::Crash, "crash", 1),
    (Action::Promote, "promote", 4),
    (Action::PromoteLive, "promote-live", 1),
    (Action::PromoteUntil, "promote-until", 1),
    (Action::Rollback, "rollback", 1),
    (Action::Handover, "handover", 3),
    (Action::Restore, "restore", 1),
    (Action::Drill, "drill", 1),
    (Action::DrillUntil, "drill-until", 2),
    (Action::Copy, "copy", 1),
    (Action::Reuse, "reuse", 3),
];

/// What is broken during a step, in the order of injection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// The primary restarts with an empty directory in place of the archive.
    Unmounted,
    /// The primary restarts with a new `archive.url`, which the standby does not get.
    Moved,
    /// All objects of the archive are deleted.
    Emptied,
    /// A disk snapshot of the primary runs beside it, with the same configuration.
    Cloned,
    ClockAhead,
    ClockBehind,
    /// The webhook refuses all rows, and the link to the center is cut.
    Outage,
    LeaderDown,
    FollowerDown,
    /// The standby's first seed is down.
    SeedDown,
    /// The standby's last node is down.
    StandbyDown,
}

const FAULTS: [(Fault, &str); 11] = [
    (Fault::Unmounted, "unmounted"),
    (Fault::Moved, "moved"),
    (Fault::Emptied, "emptied"),
    (Fault::Cloned, "cloned"),
    (Fault::ClockAhead, "clock-ahead"),
    (Fault::ClockBehind, "clock-behind"),
    (Fault::Outage, "outage"),
    (Fault::LeaderDown, "leader-down"),
    (Fault::FollowerDown, "follower-down"),
    (Fault::SeedDown, "seed-down"),
    (Fault::StandbyDown, "standby-down"),
];

/// Faults that exclude each other, and the percentage of steps that have one of them.
const FAULT_GROUPS: [(&[Fault], usize); 5] = [
    (&[Fault::Unmounted, Fault::Moved, Fault::Emptied, Fault::Cloned], 15),
    (&[Fault::ClockAhead, Fault::ClockBehind], 20),
    (&[Fault::Outage], 40),
    (&[Fault::LeaderDown, Fault::FollowerDown], 35),
    (&[Fault::SeedDown, Fault::StandbyDown], 30),
];

impl Fault {
    fn is_possible(self, nodes: usize) -> bool {
        match self {
            // One member of a larger cluster has no quorum by itself.
            Fault::Cloned => nodes == 1,
            Fault::LeaderDown | Fault::FollowerDown | Fault::SeedDown | Fault::StandbyDown => nodes == 3,
            Fault::Unmounted
            | Fault::Moved
            | Fault::Emptied
            | Fault::ClockAhead
            | Fault::ClockBehind
            | Fault::Outage => true,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub action: Action,
    pub faults: BTreeSet<Fault>,
}

impl Step {
    fn draw(rng: &mut Rng, nodes: usize) -> Self {
        let weighted: Vec<Action> =
            ACTIONS.iter().flat_map(|&(action, _, weight)| std::iter::repeat_n(action, weight)).collect();
        let action = *rng.pick(&weighted);
        let mut faults = BTreeSet::new();
        for (group, percent) in FAULT_GROUPS {
            let fault = *rng.pick(group);
            if rng.chance(percent) && fault.is_possible(nodes) {
                faults.insert(fault);
            }
        }
        Step { action, faults }
    }

    fn parse(text: &str, nodes: usize) -> Result<Self, String> {
        let mut words = text.split('+').map(str::trim);
        let word = words.next().unwrap_or_default();
        let Some(&(action, ..)) = ACTIONS.iter().find(|(_, name, _)| *name == word) else {
            return Err(format!("unknown action {word:?}; expected one of {:?}", ACTIONS.map(|it| it.1)));
        };
        let mut faults = BTreeSet::new();
        for word in words {
            let Some(&(fault, _)) = FAULTS.iter().find(|(_, name)| *name == word) else {
                return Err(format!("unknown fault {word:?}; expected one of {:?}", FAULTS.map(|it| it.1)));
            };
            if !fault.is_possible(nodes) {
                return Err(format!("{word} is not possible with a cluster size of {nodes}"));
            }
            faults.insert(fault);
        }
        Ok(Step { action, faults })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let action = ACTIONS.iter().filter(|it| it.0 == self.action).map(|it| it.1);
        let faults = FAULTS.iter().filter(|it| self.faults.contains(&it.0)).map(|it| it.1);
        f.write_str(&action.chain(faults).collect::<Vec<_>>().join("+"))
    }
}

/// The nodes per region and the steps, written as `3: reuse+outage+follower-down, promote`.
#[derive(Clone, Debug)]
pub struct Plan {
    pub(super) seed: Option<u64>,
    pub(super) nodes: usize,
    pub(super) steps: Vec<Step>,
}

impl Plan {
    /// Draws the first `count` steps of a seed.
    pub fn draw(seed: u64, count: usize) -> Self {
        let mut rng = Rng::new(seed, 0);
        let nodes = *rng.pick(&[1, 3]);
        let steps = (0..count).map(|_| Step::draw(&mut rng, nodes)).collect();
        Plan { seed: Some(seed), nodes, steps }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let steps: Vec<String> = self.steps.iter().map(Step::to_string).collect();
        write!(f, "{}: {}", self.nodes, steps.join(", "))
    }
}

/// Accepts a seed, or the text form.
impl FromStr for Plan {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(seed) = text.parse() {
            return Ok(Plan::draw(seed, STEPS));
        }
        let (nodes, steps) = match text.split_once(':') {
            Some(("1", steps)) => (1, steps),
            Some(("3", steps)) => (3, steps),
            _ => return Err(format!("expected a seed, `1: STEP, …` or `3: STEP, …`, found {text:?}")),
        };
        let steps = steps.split(',').map(|step| Step::parse(step, nodes)).collect::<Result<_, _>>()?;
        Ok(Plan { seed: None, nodes, steps })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_plan_parses_to_the_same_steps() {
        for seed in 0..100 {
            let drawn = Plan::draw(seed, STEPS);
            let parsed: Plan = drawn.to_string().parse().expect("a plan");
            assert_eq!((parsed.nodes, parsed.steps), (drawn.nodes, drawn.steps));
        }
    }

    #[test]
    fn seeds_draw_every_action_under_every_fault() {
        let steps: Vec<Step> = (0..5_000).flat_map(|seed| Plan::draw(seed, STEPS).steps).collect();
        for (action, ..) in ACTIONS {
            for (fault, _) in FAULTS {
                let is_drawn = steps.iter().any(|step| step.action == action && step.faults.contains(&fault));
                assert!(is_drawn, "{action:?} under {fault:?}");
            }
        }
    }

    #[test]
    fn unknown_and_impossible_steps_are_rejected() {
        for text in ["2: wait", "1: dance", "1: wait+rain", "1: wait+leader-down", "3: wait+cloned", "1:"] {
            assert!(text.parse::<Plan>().is_err(), "{text}");
        }
    }
}
