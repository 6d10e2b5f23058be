//! Keeps the crate graph shallow. Cargo rejects cycles, but not an edge that serializes the build or gives a sans-I/O
//! crate a network stack. `deny.toml` can restrict only direct dependents.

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

#[test]
fn no_crate_has_a_forbidden_dependency() {
    for (package, forbidden) in FORBIDDEN {
        let output = Command::new(env!("CARGO"))
            .args(["tree", "--frozen", "--edges", "normal", "--prefix", "none", "--package", package])
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .output()
            .expect("cargo runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let tree = String::from_utf8_lossy(&output.stdout);
        for name in tree.lines().filter_map(|line| line.split(' ').next()) {
            assert!(
                !forbidden.contains(&name),
                "{package} depends on {name}; see `cargo tree -p {package} -e normal -i {name}`"
            );
        }
    }
}
