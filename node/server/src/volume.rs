//! The size of the volume that holds the data directory.

use std::io;
use std::path::Path;

use rustix::fs::statvfs;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Volume {
    pub bytes: u64,
    /// What this process could still write.
    pub free_bytes: u64,
}

impl Volume {
    /// Blocks, on a network file system for long.
    pub(crate) fn of(dir: &Path) -> io::Result<Self> {
        let stat = statvfs(dir)?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        Ok(Self { bytes: bytes(stat.f_blocks), free_bytes: bytes(stat.f_bavail) })
    }
}
