//! Keeps the expectations of the black-box tests in step with the product.

use cli::verbs::{Prints, VERBS};
use cluster_tests::expected;

#[test]
fn the_black_box_tests_expect_the_constants_of_this_build() {
    let fix = "update cluster-tests/src/expected.rs";
    assert_eq!(expected::FEATURE_LEVEL, state::FEATURE_LEVEL, "{fix}");
    assert_eq!(expected::TENANT_ITEM_KINDS, state::TenantItem::ALL.len(), "{fix}");
}

#[test]
fn the_serving_floor_is_the_level_of_the_previous_release() {
    let fix = "raise SERVING_LEVEL, and delete the gates that it makes redundant";
    assert_eq!(state::SERVING_LEVEL, expected::PREVIOUS_LEVEL, "{fix}");
}

#[test]
fn the_black_box_tests_expect_the_commands_of_this_build() {
    let built = VERBS.iter().map(|(name, prints)| {
        let prints = match prints {
            Prints::Document(_) => expected::Prints::Document,
            Prints::Lines(_) => expected::Prints::Lines,
            Prints::File(kind) => expected::Prints::File((*kind).to_owned()),
            Prints::Nothing => expected::Prints::Nothing,
        };
        ((*name).to_owned(), prints)
    });
    assert_eq!(*expected::VERBS, built.collect());
}
