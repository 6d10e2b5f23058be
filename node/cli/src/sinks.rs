//! What the commands for streams and work queues have in common.

/// The deduplication counters, for `show`.
pub fn describe_duplicates(duplicates: u64, evictions: u64) -> String {
    match evictions {
        0 => format!("{duplicates} ignored"),
        _ => {
            format!("{duplicates} ignored; {evictions} IDs evicted early: shorten the window, or add memory")
        }
    }
}
