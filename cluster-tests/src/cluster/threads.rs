//! Gives the nodes of tests several Raft threads. By default a node on two cores has one, which hides the races that
//! larger machines have.

use std::path::Path;
use std::process::Command;

/// Sets `cluster.raft_threads`.
pub const VARIABLE: &str = "ROOKERY__CLUSTER__RAFT_THREADS";

/// Raft threads of a node under test. No machine has this many by default.
pub const IN_TESTS: &str = "3";

/// The environment variable to start `binary` with, if any.
pub(super) fn variable(binary: &Path) -> Option<(&'static str, &'static str)> {
    // Measurements are release builds, and measure the default.
    let is_test = cfg!(debug_assertions);
    let is_overridden = std::env::var_os(VARIABLE).is_some();
    (is_test && !is_overridden && has_key(binary)).then_some((VARIABLE, IN_TESTS))
}

/// Earlier releases do not have the key, and refuse to start with it.
fn has_key(binary: &Path) -> bool {
    let example = Command::new(binary).args(["config", "example"]).output();
    example.is_ok_and(|example| String::from_utf8_lossy(&example.stdout).contains("raft_threads"))
}
