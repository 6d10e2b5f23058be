//! A few short seeds of the life-cycle search. `scripts/search lifecycle` tries fresh ones.

use cluster_tests::lifecycle::{PLAN_VARIABLE, Plan, run};

/// Runs the first steps of a seed. Spelling them out keeps a change of the generator from silently changing the test.
#[track_caller]
fn run_seed(seed: u64, steps: &str) {
    let plan = Plan::draw(seed, steps.split(',').count());
    assert_eq!(plan.to_string(), steps, "seed {seed} draws other steps now; pick one that draws these");
    run(&plan);
}

#[test]
fn a_copy_and_a_handover_during_an_outage_lose_nothing() {
    run_seed(20587, "1: copy, handover+outage");
}

#[test]
fn a_drill_has_the_promised_messages_and_contacts_nobody() {
    run_seed(806, "1: drill");
}

mod heavy {
    use super::*;

    #[test]
    fn a_promotion_without_the_first_seed_loses_only_what_it_announces() {
        run_seed(641, "3: promote+seed-down");
    }
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "release: takes long"]
    fn a_whole_plan_loses_only_what_was_announced() {
        let text = std::env::var(PLAN_VARIABLE).unwrap_or_else(|_| "1".to_owned());
        let plan: Plan = text.parse().unwrap_or_else(|error| panic!("{PLAN_VARIABLE}: {error}"));
        eprintln!("==== {plan}");
        run(&plan);
    }
}
