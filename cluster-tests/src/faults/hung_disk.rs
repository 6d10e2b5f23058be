//! A disk that stops responding, as a cloud volume does when its backend hangs: syncs block, and none fails.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use test_servers::{pause, signal};

use super::SlowDisk;

/// A launcher for a program whose syncs can be blocked. Each sync waits for the supervisor process of a [`SlowDisk`], so
/// stopping that process blocks them all.
#[derive(Debug)]
pub struct HungDisk {
    launcher: PathBuf,
    _disk: SlowDisk,
}

impl HungDisk {
    /// # Errors
    /// When `program` does not exist, or the launcher does not compile.
    pub fn wrap(program: &Path) -> io::Result<Self> {
        let disk = SlowDisk::new(Duration::ZERO)?;
        Ok(HungDisk { launcher: disk.wrap(program)?, _disk: disk })
    }

    /// The drop-in replacement for the program.
    pub fn launcher(&self) -> &Path {
        &self.launcher
    }

    /// Blocks every fsync and fdatasync of process `pid`, which the launcher started.
    pub fn hang(&self, pid: u32) {
        pause(supervisor(pid));
    }

    /// Lets the blocked syncs complete.
    pub fn resume(&self, pid: u32) {
        signal(supervisor(pid), "CONT");
    }
}

/// The launcher forks the supervisor before it executes the program, so it is the main thread's first child.
fn supervisor(pid: u32) -> u32 {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).expect("a running process");
    let first = children.split(' ').next().and_then(|child| child.parse().ok());
    first.expect("a process that the launcher started")
}
