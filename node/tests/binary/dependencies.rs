//! Keeps the crate graph shallow. Cargo rejects cycles, but not an edge that serializes the build or gives a sans-I/O
//! crate a network stack. `deny.toml` can restrict only direct dependents.
//!
//! Also checks that `cargo test -p` can reuse the dependencies that `scripts/test` has compiled.

use std::collections::BTreeSet;
use std::process::Command;

const NETWORK_STACK: &[&str] = &["hyper", "jsonwebtoken", "rustls", "x509-parser"];

/// Crates, and the packages that they must not depend on, even transitively.
const FORBIDDEN: &[(&str, &[&str])] = &[
    ("rookery-state", NETWORK_STACK),
    ("rookery-session", NETWORK_STACK),
    ("rookery-import", NETWORK_STACK),
    ("rookery-config", &["rookery-broker", "rookery-cluster", "rookery-connectors", "rookery-flows"]),
    ("rookery-flows", &["rookery-broker", "rookery-cluster", "rookery-config"]),
    (
        "rookery-broker",
        &["rookery-auth-backends", "rookery-config", "rookery-connectors", "rookery-flows", "rookery-net"],
    ),
];

const WITHOUT_TESTS: &[&str] = &["rookery-proto", "rookery-sim", "rookery-test-features"];

fn cargo_tree(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--prefix", "none"])
        .args(args)
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Each package that the tests of `selection` are built with, followed by its features.
fn packages_with_features(selection: &[&str]) -> BTreeSet<String> {
    // Without a target, cargo merges a build dependency with the same normal one, and hides what is below it.
    let options = ["--target", "host-tuple", "--no-default-features", "--format", "{p} [{f}]"];
    let tree = cargo_tree(&[&options[..], selection].concat());
    tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn no_crate_has_a_forbidden_dependency() {
    for (package, forbidden) in FORBIDDEN {
        let tree = cargo_tree(&["--edges", "normal", "--package", package]);
        for name in tree.lines().filter_map(|line| line.split(' ').next()) {
            assert!(
                !forbidden.contains(&name),
                "{package} depends on {name}; see `cargo tree -p {package} -e normal -i {name}`"
            );
        }
    }
}

#[test]
fn the_tests_of_one_crate_need_the_same_features_as_those_of_all() {
    let shared = packages_with_features(&["--workspace"]);
    let members = cargo_tree(&["--workspace", "--depth", "0"]);
    let members: Vec<_> = members.lines().filter_map(|line| Some(line.split_once(' ')?.0)).collect();
    assert!(members.contains(&"rookery-state"), "{members:?}");
    for member in members.into_iter().filter(|member| !WITHOUT_TESTS.contains(member)) {
        let own = packages_with_features(&["--package", member]);
        let rebuilt: Vec<_> =
            own.difference(&shared).filter(|package| !package.starts_with(&format!("{member} "))).collect();
        assert!(
            rebuilt.is_empty(),
            "`cargo test -p {member}` would compile these again, with fewer features: {rebuilt:#?}\n\
             Enable a third-party feature in cluster-tests/features/Cargo.toml, and one of ours in the crate's \
             dev-dependencies. `cargo tree --workspace -e features -i PACKAGE` shows what enables it elsewhere."
        );
    }
}
