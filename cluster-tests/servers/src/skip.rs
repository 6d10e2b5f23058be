//! Skips tests whose prerequisites are missing, without hiding it.
//!
//! Every skip appends `<test name>: <reason>` to the file that `ROOKERY_TEST_SKIPS` names, which `scripts/test` prints.
//! If `CI` is set, a skip fails the test unless the host cannot support it. `cluster-tests/skip` does the same for
//! scripts.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::{env, thread};

use crate::is_root;

/// Bit numbers from `linux/capability.h`.
const CAP_NET_ADMIN: u32 = 12;
const CAP_SYS_ADMIN: u32 = 21;

/// Reports that the current test is skipped for a reason that can be fixed, such as a program that is not installed.
///
/// # Panics
/// In CI.
#[track_caller]
pub fn skip(reason: &str) {
    Policy::from_env().skip(&test_name(), reason, None);
}

/// Something that a test needs from the host and that cannot be installed.
#[derive(Clone, Copy, Debug)]
pub enum HostFeature {
    TmpfsMounts,
    NetworkNamespaces,
}

impl HostFeature {
    /// Unwraps the result of a setup that needs this feature, or reports the current test as skipped.
    ///
    /// # Panics
    /// In CI, if the setup failed although the host has the feature.
    #[track_caller]
    pub fn or_skip<T>(self, setup: Result<T, String>) -> Option<T> {
        if let Err(error) = &setup {
            Policy::from_env().skip(&test_name(), error, self.host_limitation());
        }
        setup.ok()
    }

    /// Why the host lacks this feature. Asks the kernel instead of running the setup commands, so that a broken setup
    /// cannot pass for an unsupported host.
    fn host_limitation(self) -> Option<&'static str> {
        if !cfg!(target_os = "linux") {
            return Some("not Linux");
        }
        if !is_root() {
            return Some("not root");
        }
        // Only the initial user namespace maps all ids.
        if fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| !map.contains(&u32::MAX.to_string())) {
            return Some("root only in a user namespace");
        }
        let status = fs::read_to_string("/proc/self/status").expect("the process status");
        let lacks = |capability| !has_capability(&status, capability);
        match self {
            _ if lacks(CAP_SYS_ADMIN) => Some("no CAP_SYS_ADMIN"),
            Self::NetworkNamespaces if lacks(CAP_NET_ADMIN) => Some("no CAP_NET_ADMIN"),
            Self::NetworkNamespaces if !Path::new("/proc/self/ns/net").exists() => {
                Some("no network namespaces in the kernel")
            }
            Self::NetworkNamespaces | Self::TmpfsMounts => None,
        }
    }
}

/// Whether the effective set in the text of `/proc/PID/status` has a capability.
fn has_capability(status: &str, capability: u32) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("CapEff:")).expect("a CapEff line");
    u64::from_str_radix(mask.trim(), 16).expect("a hexadecimal mask") & (1 << capability) != 0
}

/// libtest names a test's thread after the test; nextest's variable also covers the threads that the test spawns.
fn test_name() -> String {
    env::var("NEXTEST_TEST_NAME").unwrap_or_else(|_| thread::current().name().unwrap_or("unknown").to_owned())
}

struct Policy {
    is_ci: bool,
    log: Option<PathBuf>,
}

impl Policy {
    fn from_env() -> Self {
        let non_empty = |name| env::var_os(name).filter(|value| !value.is_empty());
        Self { is_ci: non_empty("CI").is_some(), log: non_empty("ROOKERY_TEST_SKIPS").map(PathBuf::from) }
    }

    #[track_caller]
    fn skip(&self, test: &str, reason: &str, host_limitation: Option<&str>) {
        let reason = reason.replace('\n', " ");
        let line = match host_limitation {
            Some(limitation) => format!("{test}: {reason} (unsupported host: {limitation})\n"),
            None => format!("{test}: {reason}\n"),
        };
        eprint!("skipped {line}");
        if let Some(log) = &self.log {
            // A single append, so that the lines of concurrent tests do not interleave.
            File::options()
                .create(true)
                .append(true)
                .open(log)
                .and_then(|mut file| file.write_all(line.as_bytes()))
                .unwrap_or_else(|error| panic!("{}: {error}", log.display()));
        }
        assert!(!self.is_ci || host_limitation.is_some(), "CI must not skip this test: {reason}");
    }
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    #[test]
    fn every_skip_is_logged_and_ci_tolerates_only_an_unsupported_host() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let log = dir.path().join("skips");
        let passes = |test, is_ci, host_limitation| {
            let policy = Policy { is_ci, log: Some(log.clone()) };
            catch_unwind(|| policy.skip(test, "mount\nfailed", host_limitation)).is_ok()
        };
        assert!(passes("a", false, None));
        assert!(passes("b", false, Some("not root")));
        assert!(!passes("c", true, None));
        assert!(passes("d", true, Some("not root")));
        assert_eq!(
            fs::read_to_string(&log).expect("the log"),
            "a: mount failed\n\
             b: mount failed (unsupported host: not root)\n\
             c: mount failed\n\
             d: mount failed (unsupported host: not root)\n"
        );
    }

    #[test]
    fn only_effective_capabilities_count() {
        let status = "CapPrm:\t000001ffffffffff\nCapEff:\t00000000a80435fb\nCapBnd:\t000001ffffffffff\n";
        assert!(has_capability(status, CAP_NET_ADMIN));
        assert!(!has_capability(status, CAP_SYS_ADMIN));
    }
}
