//! The steps of a run. A plan is drawn from a seed, and has a text form that can be edited to shrink a failure.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::attack::Rng;

/// Steps of a seed, unless the caller asks for another number.
const STEPS: usize = 6;
/// The percentage of seeds with a single central node that begin with an upgrade.
const UPGRADE_PERCENT: usize = 30;

/// The number of nodes in each region of the site and of the center.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Size {
    pub site: usize,
    pub center: usize,
}

const SIZES: [(Size, &str); 4] = [
    (Size { site: 1, center: 1 }, "1"),
    (Size { site: 3, center: 1 }, "3"),
    (Size { site: 1, center: 3 }, "1/3"),
    (Size { site: 3, center: 3 }, "3/3"),
];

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
    /// Loses the site, and sets up an empty cluster with the same bridge.
    Replace,
    /// Upgrades the site, which has started on the previous release.
    Upgrade,
    CenterCrash,
    /// Loses the center, and promotes its standby.
    CenterPromote,
    /// Promotes the center's moment before this step.
    CenterRollback,
    CenterHandover,
}

/// Each action with its name and its weight.
const ACTIONS: [(Action, &str, usize); 18] = [
    (Action::Wait, "wait", 1),
    (Action::Crash, "crash", 2),
    (Action::Promote, "promote", 4),
    (Action::PromoteLive, "promote-live", 1),
    (Action::PromoteUntil, "promote-until", 1),
    (Action::Rollback, "rollback", 1),
    (Action::Handover, "handover", 3),
    (Action::Restore, "restore", 3),
    (Action::Drill, "drill", 1),
    (Action::DrillUntil, "drill-until", 2),
    (Action::Copy, "copy", 1),
    (Action::Reuse, "reuse", 3),
    (Action::Replace, "replace", 3),
    (Action::Upgrade, "upgrade", 0),
    (Action::CenterCrash, "center-crash", 1),
    (Action::CenterPromote, "center-promote", 2),
    (Action::CenterRollback, "center-rollback", 1),
    (Action::CenterHandover, "center-handover", 1),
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
    /// The site also publishes to a topic that the center's ACL denies.
    Denied,
    /// The site also publishes to an ordered work queue of the center, which is full.
    QueueFull,
    /// The central node to which the site is connected is killed.
    CenterNodeDown,
    CenterLeaderDown,
    /// The webhook refuses all rows, and the link to the center is cut.
    Outage,
    LeaderDown,
    FollowerDown,
    /// The standby's first seed is down.
    SeedDown,
    /// The standby's last node is down.
    StandbyDown,
}

const FAULTS: [(Fault, &str); 15] = [
    (Fault::Unmounted, "unmounted"),
    (Fault::Moved, "moved"),
    (Fault::Emptied, "emptied"),
    (Fault::Cloned, "cloned"),
    (Fault::ClockAhead, "clock-ahead"),
    (Fault::ClockBehind, "clock-behind"),
    (Fault::Denied, "denied"),
    (Fault::QueueFull, "queue-full"),
    (Fault::CenterNodeDown, "center-node-down"),
    (Fault::CenterLeaderDown, "center-leader-down"),
    (Fault::Outage, "outage"),
    (Fault::LeaderDown, "leader-down"),
    (Fault::FollowerDown, "follower-down"),
    (Fault::SeedDown, "seed-down"),
    (Fault::StandbyDown, "standby-down"),
];

/// Faults that exclude each other, and the percentage of steps that have one of them. A repeated one is likelier.
const FAULT_GROUPS: [(&[Fault], usize); 8] = [
    (&[Fault::Unmounted, Fault::Moved, Fault::Emptied, Fault::Cloned, Fault::Cloned, Fault::Cloned], 22),
    (&[Fault::ClockAhead, Fault::ClockBehind], 20),
    (&[Fault::Denied], 25),
    (&[Fault::QueueFull], 25),
    (&[Fault::CenterNodeDown, Fault::CenterLeaderDown], 40),
    (&[Fault::Outage], 40),
    (&[Fault::LeaderDown, Fault::FollowerDown], 35),
    (&[Fault::SeedDown, Fault::StandbyDown], 30),
];

impl Fault {
    fn is_possible(self, size: Size) -> bool {
        match self {
            // One member of a larger cluster has no quorum by itself.
            Fault::Cloned => size.site == 1,
            Fault::LeaderDown | Fault::FollowerDown | Fault::SeedDown | Fault::StandbyDown => size.site == 3,
            Fault::CenterNodeDown | Fault::CenterLeaderDown => size.center == 3,
            Fault::Unmounted
            | Fault::Moved
            | Fault::Emptied
            | Fault::ClockAhead
            | Fault::ClockBehind
            | Fault::Denied
            | Fault::QueueFull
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
    /// An upgrade has no faults, since they would test the previous release.
    const UPGRADE: Step = Step { action: Action::Upgrade, faults: BTreeSet::new() };

    fn draw(rng: &mut Rng, size: Size) -> Self {
        let weighted: Vec<Action> =
            ACTIONS.iter().flat_map(|&(action, _, weight)| std::iter::repeat_n(action, weight)).collect();
        let action = *rng.pick(&weighted);
        let mut faults = BTreeSet::new();
        for (group, percent) in FAULT_GROUPS {
            let fault = *rng.pick(group);
            if rng.chance(percent) && fault.is_possible(size) {
                faults.insert(fault);
            }
        }
        Step { action, faults }
    }

    fn parse(text: &str, size: Size) -> Result<Self, String> {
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
            if !fault.is_possible(size) {
                return Err(format!("{word} is not possible with {size:?}"));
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

/// The nodes per region and the steps, written as `3: reuse+outage+follower-down, promote`. With `3/3:`, the center
/// has three nodes too.
#[derive(Clone, Debug)]
pub struct Plan {
    pub(super) seed: Option<u64>,
    pub(super) size: Size,
    pub(super) steps: Vec<Step>,
}

impl Plan {
    /// Draws the first `count` steps of a seed.
    pub fn draw(seed: u64, count: usize) -> Self {
        let mut rng = Rng::new(seed, 0);
        let size = Size { site: *rng.pick(&[1, 3]), center: *rng.pick(&[1, 1, 3]) };
        let upgrade = (rng.chance(UPGRADE_PERCENT) && size.center == 1).then_some(Step::UPGRADE);
        let drawn = std::iter::repeat_with(|| Step::draw(&mut rng, size));
        Plan { seed: Some(seed), size, steps: upgrade.into_iter().chain(drawn).take(count).collect() }
    }

    pub(super) fn has_action(&self, action: Action) -> bool {
        self.steps.iter().any(|step| step.action == action)
    }

    pub(super) fn has_fault(&self, fault: Fault) -> bool {
        self.steps.iter().any(|step| step.faults.contains(&fault))
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let steps: Vec<String> = self.steps.iter().map(Step::to_string).collect();
        let (_, size) = SIZES.iter().find(|it| it.0 == self.size).expect("every size has a name");
        write!(f, "{size}: {}", steps.join(", "))
    }
}

/// Accepts a seed, or the text form.
impl FromStr for Plan {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(seed) = text.parse() {
            return Ok(Plan::draw(seed, STEPS));
        }
        let (word, steps) = text.split_once(':').unwrap_or_default();
        let Some(&(size, _)) = SIZES.iter().find(|(_, name)| *name == word) else {
            let sizes = SIZES.map(|it| it.1);
            return Err(format!("expected a seed, or `SIZE: STEP, …` with one of {sizes:?}, found {text:?}"));
        };
        let steps: Vec<Step> =
            steps.split(',').map(|step| Step::parse(step, size)).collect::<Result<_, _>>()?;
        for (i, step) in steps.iter().enumerate() {
            if step.action == Action::Upgrade && (i > 0 || !step.faults.is_empty() || size.center > 1) {
                return Err(
                    "upgrade must be the first step, without faults and with one central node".to_owned()
                );
            }
        }
        Ok(Plan { seed: None, size, steps })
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
            assert_eq!((parsed.size, parsed.steps), (drawn.size, drawn.steps));
        }
    }

    #[test]
    fn seeds_draw_every_action_under_every_fault() {
        let steps: Vec<Step> = (0..5_000).flat_map(|seed| Plan::draw(seed, STEPS).steps).collect();
        assert!(steps.contains(&Step::UPGRADE));
        for (action, ..) in ACTIONS.into_iter().filter(|it| it.0 != Action::Upgrade) {
            for (fault, _) in FAULTS {
                let is_drawn = steps.iter().any(|step| step.action == action && step.faults.contains(&fault));
                assert!(is_drawn, "{action:?} under {fault:?}");
            }
        }
    }

    #[test]
    fn unknown_and_impossible_steps_are_rejected() {
        for text in [
            "2: wait",
            "1: dance",
            "1: wait+rain",
            "1: wait+leader-down",
            "3: wait+cloned",
            "1:",
            "3: wait+center-node-down",
            "1: wait, upgrade",
            "1: upgrade+denied",
            "1/3: upgrade",
        ] {
            assert!(text.parse::<Plan>().is_err(), "{text}");
        }
    }
}
