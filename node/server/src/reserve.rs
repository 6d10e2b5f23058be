//! Disk space that a node sets aside, so that it can start and free more on a full volume.
//!
//! Freeing space takes some: entries in the Raft log, a new epoch in the identity store, the output of a compaction. The
//! reserve is released in steps, because whatever has filled the volume may take each step too. The message store leaves
//! these steps alone: see [`has_headroom`].

use std::fs::{File, OpenOptions};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};

use cluster::store::DataDir;
use rustix::fs::{FallocateFlags, fallocate};
use tracing::{debug, warn};

use crate::volume::Volume;

const RESERVE_BYTES: u64 = 24 << 20;
/// The free space that a start is given.
const START_BYTES: u64 = 3 << 20;
/// The part of the reserve that only starts may use.
const FOR_STARTS_BYTES: u64 = 3 * START_BYTES;
/// The free space that a running node is given: for a small log segment, a compaction and its index update.
const WORKING_BYTES: u64 = 6 << 20;
/// The message store writes new records only with this much free space, which still leaves [`WORKING_BYTES`].
const HEADROOM_BYTES: u64 = 10 << 20;

/// Whether the message store may write new records. Blocks.
pub(crate) fn has_headroom(dir: &DataDir) -> bool {
    !Volume::of(dir.root()).is_ok_and(|volume| volume.free_bytes < HEADROOM_BYTES)
}

/// Makes room for a start, if the volume is full. Blocks.
pub(crate) fn release_for_start(dir: &DataDir) {
    // If this fails, so does the start, and it reports why.
    let Ok(volume) = Volume::of(dir.root()) else { return };
    let held = held_bytes(dir);
    resize(dir, held, held.saturating_sub(START_BYTES.saturating_sub(volume.free_bytes)));
}

/// Releases a step on a full volume, or fills the reserve as far as that leaves `spare_bytes` free. Returns how much a
/// running node can still release. Blocks.
pub(crate) fn adjust(dir: &DataDir, free: u64, spare_bytes: u64) -> u64 {
    let held = held_bytes(dir);
    resize(dir, held, wanted_bytes(held, free, spare_bytes)).saturating_sub(FOR_STARTS_BYTES)
}

fn wanted_bytes(held: u64, free: u64, spare_bytes: u64) -> u64 {
    // Only a larger shortfall, so that the reserve does not change with every write.
    if free < WORKING_BYTES - (1 << 20) {
        return held.saturating_sub(WORKING_BYTES - free).max(held.min(FOR_STARTS_BYTES));
    }
    RESERVE_BYTES.min(held + free.saturating_sub(spare_bytes.max(2 * HEADROOM_BYTES)))
}

/// A copy of the data directory may have made the file sparse.
fn held_bytes(dir: &DataDir) -> u64 {
    dir.reserve().metadata().map_or(0, |file| file.len().min(file.blocks() * 512))
}

/// Returns the resulting size.
fn resize(dir: &DataDir, held: u64, wanted: u64) -> u64 {
    if wanted == held {
        return held;
    }
    let resize = |file: File| match wanted < held {
        true => file.set_len(wanted).and_then(|()| file.sync_all()),
        false => Ok(fallocate(&file, FallocateFlags::empty(), 0, wanted)?),
    };
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(dir.reserve());
    match file.and_then(resize) {
        Ok(()) if wanted < held => {
            warn!(
                released_bytes = held - wanted,
                left_bytes = wanted,
                "the disk is full: using reserved space"
            );
        }
        Ok(()) => {}
        // Some file systems cannot preallocate.
        Err(error) => debug!(%error, "cannot resize the disk space reserve"),
    }
    held_bytes(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_node_releases_steps_and_leaves_the_rest_to_starts() {
        let wanted = |held: u64, free: u64| wanted_bytes(held << 20, free << 20, 80 << 20) >> 20;
        assert_eq!(
            [wanted(24, 0), wanted(18, 2), wanted(12, 0), wanted(9, 0), wanted(3, 0)],
            [18, 14, 9, 9, 3]
        );
        assert_eq!([wanted(18, 6), wanted(0, 80), wanted(0, 90), wanted(9, 500)], [18, 0, 10, 24]);
    }
}
