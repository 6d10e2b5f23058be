//! Watches the free space on the disk. Below a bound, this node refuses its clients' writes and gives up leadership;
//! the space that is left serves the cluster's log. Log writes that do not fit wait. All this ends by itself when there
//! is space again.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cluster::store::{DataDir, LogStore};
use tokio::sync::watch;
use tracing::{info, warn};
use util::env;

use super::member::Member;
use super::node::Node;
use super::reserve;
use super::volume::Volume;

/// How often to check the disk.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Pause between attempts to hand over leadership: the successor's disk may be full too.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(10);

/// The default budget leaves at least this much room for new messages.
const BUDGET_HEADROOM: u64 = 256 << 20;
/// What the log, the snapshots of a small state, the reserve and `node.disk_free_min_bytes` take with default settings.
const RESERVED_BYTES: u64 = 320 << 20;

/// The last known state of the disk.
#[derive(Debug, Default)]
pub struct Disk {
    free_bytes: AtomicU64,
    short: AtomicBool,
    waiting: AtomicBool,
}

impl Disk {
    /// Bytes that this process could still write.
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    /// There is too little space for writes that can be refused.
    pub fn is_short(&self) -> bool {
        self.short.load(Ordering::Relaxed)
    }

    /// A log write waits for space.
    pub fn is_waiting(&self) -> bool {
        self.waiting.load(Ordering::Relaxed)
    }

    /// The problem to report to operators, if there is one.
    pub fn trouble(&self) -> Option<String> {
        let free_mib = self.free_bytes() >> 20;
        if self.is_waiting() {
            Some(format!("its disk is full ({free_mib} MiB free): Raft log writes are blocked"))
        } else if self.is_short() {
            Some(format!("its disk is full ({free_mib} MiB free): refusing writes"))
        } else {
            None
        }
    }

    /// Updates the state. A short disk counts as short until a quarter more than the bound is free, so that a disk near
    /// the bound does not flap.
    fn measured(&self, free_bytes: u64, min_bytes: u64, waiting: bool) {
        let was_short = self.is_short();
        let bound = if was_short { min_bytes + min_bytes / 4 } else { min_bytes };
        let short = waiting || free_bytes < bound;
        self.free_bytes.store(free_bytes, Ordering::Relaxed);
        self.waiting.store(waiting, Ordering::Relaxed);
        self.short.store(short, Ordering::Relaxed);
        match (was_short, short) {
            (false, true) => warn!(free_bytes, min_bytes, "the disk is full: refusing client writes"),
            (true, false) => info!(free_bytes, "disk space is available again"),
            _ => {}
        }
    }
}

/// The disk budget of a starting node. It is recorded, so that the next start can tell a store that has overshot its
/// budget from one whose budget has shrunk. Blocks.
pub(crate) fn starting_budget(dir: &DataDir, configured_bytes: u64, stored_bytes: u64) -> io::Result<u64> {
    let path = dir.messages_budget();
    // The newline shows that the write was complete.
    let previous_bytes = std::fs::read_to_string(&path).ok().and_then(|s| s.strip_suffix('\n')?.parse().ok());
    let budget_bytes = backlog_budget(dir.root(), configured_bytes, stored_bytes, previous_bytes)?;
    let max_bytes = match configured_bytes {
        // A running node raises the default.
        0 => budget_bytes.max(share_of(Volume::of(dir.root())?.bytes)),
        _ => budget_bytes,
    };
    if previous_bytes != Some(max_bytes) {
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path);
        // A node must start on a full disk.
        if let Err(error) =
            file.and_then(|mut file| writeln!(file, "{max_bytes}").and_then(|()| file.sync_all()))
        {
            warn!(%error, path = %path.display(), "cannot record the disk budget");
        }
    }
    Ok(budget_bytes)
}

/// The disk budget for backlogs: `configured_bytes`, or else half of the volume. It is less on a small volume and on one
/// that others have filled, so that the budget is exhausted before the disk is. It is more if the store has been moved
/// to a volume that is too small for it, up to `previous_bytes`, its budget before: only a configured budget makes a
/// node drop what it has. Blocks.
pub(crate) fn backlog_budget(
    dir: &Path,
    configured_bytes: u64,
    stored_bytes: u64,
    previous_bytes: Option<u64>,
) -> io::Result<u64> {
    if configured_bytes > 0 {
        if is_well_above(stored_bytes, configured_bytes) {
            warn!(
                stored_bytes,
                budget_bytes = configured_bytes,
                "the message store exceeds limits.max_backlog_bytes: the whole cluster drops messages or refuses \
                 publishes until it fits"
            );
        }
        return Ok(configured_bytes);
    }
    let volume = Volume::of(dir)?;
    let budget_bytes = default_budget(volume.bytes, volume.free_bytes, stored_bytes);
    let kept_bytes =
        covering(budget_bytes, stored_bytes).min(previous_bytes.unwrap_or(u64::MAX)).max(budget_bytes);
    if kept_bytes > budget_bytes {
        warn!(
            stored_bytes,
            budget_bytes,
            "the message store exceeds the default budget of this volume: raising the budget to keep the \
             messages; enlarge the volume, or set limits.max_backlog_bytes"
        );
    }
    Ok(kept_bytes)
}

/// Whether the excess is more than the overshoot of a store that runs at its budget.
pub(crate) fn is_well_above(stored_bytes: u64, budget_bytes: u64) -> bool {
    stored_bytes > budget_bytes + budget_bytes / 20
}

/// Raises a budget that would cut the store. The margin keeps the store below the 95 % from which the janitor may cut.
fn covering(budget_bytes: u64, stored_bytes: u64) -> u64 {
    if is_well_above(stored_bytes, budget_bytes) { stored_bytes + stored_bytes / 16 } else { budget_bytes }
}

pub(crate) fn default_budget(volume_bytes: u64, free_bytes: u64, stored_bytes: u64) -> u64 {
    // A start on a full disk must not make the node drop what it has.
    let least = share_of(volume_bytes).min(stored_bytes + BUDGET_HEADROOM);
    affordable_budget(volume_bytes, free_bytes, stored_bytes).max(least)
}

fn share_of(volume_bytes: u64) -> u64 {
    volume_bytes.saturating_sub(RESERVED_BYTES).clamp(volume_bytes / 16, volume_bytes / 2)
}

/// The part of the volume's share for which there is room. A running node raises its default budget to this, because a
/// start on a full volume would otherwise limit the whole cluster until the next one.
fn affordable_budget(volume_bytes: u64, free_bytes: u64, stored_bytes: u64) -> u64 {
    share_of(volume_bytes).min((stored_bytes + free_bytes) / 5 * 4)
}

/// Watches the disk of `dir` until `stop`, and hands over leadership while it is full or the message store is failing.
pub(super) async fn watch(
    node: Arc<Node>,
    dir: DataDir,
    log: LogStore,
    member: Arc<Member>,
    mut stop: watch::Receiver<bool>,
) {
    let mut ticks = env::ticks(POLL_INTERVAL);
    let mut handed_over: Option<env::Instant> = None;
    let (backlogs, has_default_budget) =
        (&member.broker.backlogs, node.config().limits.max_backlog_bytes == 0);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
        let (data_dir, min_bytes) = (dir.clone(), node.configuration().now().node.disk_free_min_bytes);
        let measure = move || -> io::Result<_> {
            let free_bytes = Volume::of(data_dir.root())?.free_bytes;
            let releasable_bytes =
                reserve::adjust(&data_dir, free_bytes, min_bytes.saturating_add(min_bytes / 4));
            // Again, because resizing the reserve changes it.
            Ok((Volume::of(data_dir.root())?, releasable_bytes))
        };
        match env::blocking(measure).await {
            Ok((volume, releasable_bytes)) => {
                // The reserve serves the same purpose as the bound, so it counts towards it.
                let min_bytes = min_bytes - releasable_bytes.min(min_bytes / 2);
                node.disk().measured(volume.free_bytes, min_bytes, log.is_waiting());
                let spare_bytes = volume.free_bytes.saturating_sub(min_bytes.saturating_add(BUDGET_HEADROOM));
                member.raft.set_spare_disk_bytes(spare_bytes);
                if has_default_budget {
                    let stored_bytes = backlogs.store().disk_bytes();
                    backlogs.raise_disk_budget(affordable_budget(
                        volume.bytes,
                        volume.free_bytes,
                        stored_bytes,
                    ));
                }
            }
            Err(error) => warn!(%error, dir = %dir.root().display(), "cannot determine free disk space"),
        }
        member.raft.set_trouble(node.trouble());
        let lately = handed_over.is_some_and(|at| at.elapsed() < HAND_OVER_PAUSE);
        // A failing store is about to stall `apply`, and leases are granted from the leader's applied state.
        let is_store_failing = backlogs.store().is_overrun() && backlogs.store().fault().is_some();
        if (node.disk().is_short() || is_store_failing)
            && !lately
            && member.raft.is_leader()
            && member.raft.status().voters.len() > 1
        {
            handed_over = Some(env::now());
            let why =
                if node.disk().is_short() { "the disk is full" } else { "the message store is failing" };
            match member.raft.leadership().transfer(None).await {
                Ok(to) => info!("transferred leadership to node {to:016x} because {why}"),
                Err(error) => warn!(%error, "{why}, but leadership cannot be transferred"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_is_back_only_well_above_the_bound() {
        let disk = Disk::default();
        disk.measured(100, 100, false);
        assert_eq!((disk.is_short(), disk.trouble()), (false, None));
        disk.measured(99, 100, false);
        assert!(disk.is_short() && disk.trouble().expect("told").contains("refusing writes"));
        disk.measured(124, 100, false);
        assert!(disk.is_short());
        disk.measured(125, 100, false);
        assert!(!disk.is_short());
        disk.measured(1 << 30, 100, true);
        assert!(disk.is_short() && disk.trouble().expect("told").contains("writes are blocked"));
    }

    #[test]
    fn the_default_budget_covers_a_store_that_was_moved_to_a_smaller_volume() {
        let dir = std::env::temp_dir();
        let stored_bytes = Volume::of(&dir).expect("a volume").bytes / 4 * 3;
        assert!(backlog_budget(&dir, 0, stored_bytes, None).expect("a volume") / 20 * 19 > stored_bytes);
        assert_eq!(backlog_budget(&dir, 1 << 20, stored_bytes, None).expect("a volume"), 1 << 20);
        assert_eq!(covering(1_000, 1_050), 1_000, "an overshoot must not raise the budget with each restart");
    }

    #[test]
    fn an_overdrawn_store_does_not_raise_the_default_budget_at_a_restart() {
        let root = tempfile::tempdir().expect("a directory");
        let dir = DataDir::new(root.path());
        let start = |configured, stored| starting_budget(&dir, configured, stored).expect("a volume");
        let share = share_of(Volume::of(dir.root()).expect("a volume").bytes);
        start(0, 0);
        assert_eq!(start(0, share / 3 * 4), share);
        // The budget shrinks, as after a move to a smaller volume.
        start(4 * share, 0);
        let raised = start(0, 2 * share);
        assert!((2 * share..3 * share).contains(&raised));
        assert_eq!(start(0, raised / 3 * 4), raised);
    }

    #[test]
    fn the_default_budget_grows_back_with_free_space_but_not_with_the_store() {
        let affordable =
            |free: u64, stored: u64| affordable_budget(2_048 << 20, free << 20, stored << 20) >> 20;
        assert_eq!(default_budget(2_048 << 20, 0, 4 << 20) >> 20, 260);
        assert_eq!([affordable(1_900, 4), affordable(400, 100), affordable(100, 400)], [1_024, 400, 400]);
    }

    #[test]
    fn the_default_budget_leaves_room_for_the_log() {
        let of_empty_volume = |mib: u64| default_budget(mib << 20, (mib - 32) << 20, 0) >> 20;
        assert_eq!([320, 400, 640, 10_000].map(of_empty_volume), [20, 80, 320, 5_000]);
    }
}
