//! The process's limit of descriptors, and the share that clients may use.

use std::io::stderr;

use config::{Config, MemoryBudget};
use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use util::settings::AutoOr;

use crate::memory::memory_budget;

/// Descriptors reserved for the log, the other nodes and the API: a quarter of all, within these bounds.
const RESERVED_MIN: u64 = 64;
const RESERVED_MAX: u64 = 1_024;
/// The socket, its duplicate for a successor node, and a spare. The reserve covers only the default listeners.
const PER_LISTENER_AND_LOOP: usize = 3;

/// Connections accepted beyond the clients' limit, only to be told that there is no room: this part of the limit,
/// within these bounds.
const SURPLUS_PART: u32 = 16;
const SURPLUS_MIN: u32 = 8;
const SURPLUS_MAX: u32 = 256;

/// The kernel's table of the process's descriptors gets its size at the start, up to this many entries of 8 bytes.
/// Otherwise it doubles whenever it is full, and the thread that opens a descriptor waits some 10 ms until no other
/// thread uses the old table. That thread would be an event loop that accepts clients.
const TABLE_MAX: u64 = 1 << 18;

/// How many connections to accept beyond this number of clients, to tell them that there is no room.
pub fn surplus(clients: u32) -> u32 {
    (clients / SURPLUS_PART).clamp(SURPLUS_MIN, SURPLUS_MAX)
}

/// Raises the process's limit of descriptors as far as the system allows, and returns it.
pub fn raise_limit() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // Refused only where the maximum is above what the kernel allows any process.
    let raised =
        current != maximum && setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).is_ok();
    if raised { maximum } else { current }.unwrap_or(u64::MAX)
}

/// Raises the process's limit of descriptors as far as the system allows, and returns [`room`]. Warns if that is less
/// than `limits.max_connections`; for "auto", than its lower bound.
pub fn room_for_clients(config: &Config) -> u32 {
    let descriptors = raise_limit();
    size_table(descriptors.min(TABLE_MAX));
    let room = room(config);
    let wanted = config.limits.max_connections.unwrap_or(MemoryBudget::CONNECTIONS_MIN);
    if room < wanted {
        let bound = if matches!(config.limits.max_connections, AutoOr::Auto) { "at least " } else { "" };
        tracing::warn!(
            "limits.max_connections allows {bound}{wanted}, but {descriptors} file descriptors only allow \
             {room} connections; raise the open file limit (ulimit -n, LimitNOFILE=)"
        );
    }
    room
}

/// How many client connections the process has room for, at most the configured limit, in addition to their [`surplus`]. If clients
/// could take the descriptors of the log and the peers, too many clients would cut the node off from its cluster.
pub fn room(config: &Config) -> u32 {
    let wanted = memory_budget(&config.limits).connections;
    if cfg!(feature = "in-memory") {
        // Such clients have no descriptors.
        return wanted;
    }
    let loops = std::thread::available_parallelism().map_or(1, usize::from);
    let listening = (config.listeners.named_count() * loops * PER_LISTENER_AND_LOOP) as u64;
    let room = without_reserve(raise_limit().saturating_sub(listening));
    wanted.min(room.saturating_sub(surplus(room)).max(1))
}

/// Grows the kernel's table to this many descriptors. It keeps that size when they are closed.
fn size_table(descriptors: u64) {
    let last = i32::try_from(descriptors.saturating_sub(1)).unwrap_or(i32::MAX);
    // If this fails, the table grows as needed.
    let _ = fcntl_dupfd_cloexec(stderr(), last);
}

fn without_reserve(descriptors: u64) -> u32 {
    let reserved = (descriptors / 4).clamp(RESERVED_MIN, RESERVED_MAX);
    u32::try_from(descriptors.saturating_sub(reserved)).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The present size of the kernel's table.
    #[cfg(target_os = "linux")]
    fn of_table() -> u64 {
        let status = std::fs::read_to_string("/proc/self/status").expect("procfs");
        let size = status.lines().find_map(|line| line.strip_prefix("FDSize:")).expect("a size");
        size.trim().parse().expect("a number")
    }

    #[test]
    fn some_descriptors_are_reserved_for_the_node() {
        for (descriptors, room) in [(50, 1), (256, 192), (1_024, 768), (20_000, 18_976), (u64::MAX, u32::MAX)]
        {
            assert_eq!(without_reserve(descriptors), room, "{descriptors}");
        }
        let mut config = Config::default();
        config.limits.max_connections = AutoOr::Value(1);
        assert_eq!(room_for_clients(&config), 1);
        #[cfg(target_os = "linux")]
        {
            let size = of_table();
            let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(TABLE_MAX);
            assert!(size >= descriptors.min(TABLE_MAX), "{size} of {descriptors}");
        }
        assert_eq!([1, 1_000, 1_000_000].map(surplus), [8, 62, 256]);
    }
}
