//! Metrics of the archive.

use std::time::Duration;

use super::family::{Family, Series};
use crate::archive::{ArchiveStatus, FailoverReadiness};

fn seconds(to: &mut Series, ms: Option<u64>) {
    if let Some(ms) = ms {
        to.set(Duration::from_millis(ms));
    }
}

type Entry = Family<ArchiveStatus>;

pub(super) const FAMILIES: &[Entry] = &[
    Entry::gauge(
        "rookery_archive_failing",
        "1 while the cluster cannot archive, or this standby cannot follow or is stale",
        |it, to| to.set(it.error.is_some() || it.stale.is_some()),
    ),
    Entry::gauge("rookery_archive_gap", "1 for a day after a gap was found in the archive", |it, to| {
        to.set(it.gap.is_some())
    }),
    Entry::gauge(
        "rookery_archive_lag_seconds",
        "Age of the oldest change that a restore would lack; on a standby, the age of its state",
        |it, to| seconds(to, it.lag_ms),
    ),
    Entry::gauge(
        "rookery_archive_restorable_from_timestamp_seconds",
        "Start of the newest restorable period",
        |it, to| seconds(to, it.periods.last().map(|period| period.from_ms)),
    ),
    Entry::gauge(
        "rookery_archive_restorable_until_timestamp_seconds",
        "End of the newest restorable period",
        |it, to| seconds(to, it.periods.last().map(|period| period.until_ms)),
    ),
    Entry::gauge(
        "rookery_archive_verified_timestamp_seconds",
        "When the last verification began",
        |it, to| seconds(to, it.verified_at_ms),
    ),
    Entry::gauge("rookery_archive_bytes", "Approximate size of the archive", |it, to| to.set(it.bytes)),
];

type FailoverEntry = Family<FailoverReadiness>;

pub(super) const FAILOVER_FAMILIES: &[FailoverEntry] = &[
    FailoverEntry::gauge(
        "rookery_archive_failover_ready",
        "1 while the archive is current, and a majority of a standby's nodes could be promoted",
        |it, to| to.set(it.ready),
    ),
    FailoverEntry::gauge(
        "rookery_archive_standby_nodes",
        "Nodes of the standby; 0 if none has reported to the archive in the last day",
        |it, to| to.set(it.standby_nodes.len() as u64),
    ),
    FailoverEntry::gauge(
        "rookery_archive_standby_nodes_ready",
        "Nodes of the standby that could be promoted",
        |it, to| to.set(it.standby_nodes.iter().filter(|node| node.ready).count() as u64),
    ),
];
