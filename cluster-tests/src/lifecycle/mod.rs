//! A seeded search over the life cycle of a cluster: restores, promotions, handovers, drills, clones, clock steps and
//! reused names, in any order and under load.
//!
//! There is one invariant: every acknowledged message is at each of its destinations, or a command or an alarm had said
//! that it might not be. A destination that has a wrong date for it, or somebody else's messages, violates it too,
//! and so does a bridge that repeats or reorders it.
//!
//! ```text
//! plan      the steps of a seed: an action each, under any number of faults
//! world     the clusters and targets, and the course of a step;  region: one cluster;  load: the publishers
//! faults    what is broken during a step;  actions, recovery: what the operator does
//! bridge    the actions and faults that are aimed at the bridge;  center: the cluster at its other end
//! promise   what a status and a restore have claimed, and so which loss they have announced
//! ledger    what was acknowledged, and what a destination owes;  sink: creates and reads a destination
//! ```

mod actions;
mod bridge;
mod center;
mod faults;
mod ledger;
mod load;
mod plan;
mod promise;
mod recovery;
mod region;
mod sink;
mod world;

use std::time::Instant;

pub use plan::Plan;
use world::World;

/// A seed, or a plan as a failure prints it. `scripts/test lifecycle` sets it.
pub const PLAN_VARIABLE: &str = "ROOKERY_LIFECYCLE_PLAN";

/// Runs all steps, also after a violation, so that one defect does not hide the next.
///
/// # Panics
/// When the invariant was violated, or a step could not be completed.
pub fn run(plan: &Plan) {
    let _replay = ReplayHint(plan);
    let began = Instant::now();
    let mut world = World::start(plan);
    let mut violations = Vec::new();
    for (number, step) in (1..).zip(&plan.steps) {
        eprintln!("==== step {number}, after {:.0?}: {step}", began.elapsed());
        let found = world.take_step(step, number == plan.steps.len());
        violations.extend(found.into_iter().map(|what| format!("step {number} ({step}): {what}")));
    }
    assert!(violations.is_empty(), "the invariant is violated:\n{}", violations.join("\n"));
}

/// Prints the plan on any panic, including the harness's own.
struct ReplayHint<'a>(&'a Plan);

impl Drop for ReplayHint<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let seed = self.0.seed.map(|seed| format!(" of seed {seed}")).unwrap_or_default();
            eprintln!("---- to replay the steps{seed}: scripts/test lifecycle '{}'", self.0);
        }
    }
}
