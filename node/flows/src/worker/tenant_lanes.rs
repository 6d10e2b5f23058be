//! Sets aside the rows that a tenant cannot take, so that a flow goes on for the other tenants.
//!
//! They keep their order, and are retried together. A backlog is acknowledged in order, so they hold the window open. Once
//! that is full, they become dead letters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use util::env::Instant;

use super::scheduler::Row;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long a tenant may hold up a full window. A burst that its subscribers drain within this time has no dead letters.
const PATIENCE: Duration = Duration::from_secs(1);
/// A tenant earns new patience after so long without a refusal. Otherwise a slow subscriber would throttle the flow.
const RECOVERY: Duration = Duration::from_secs(10);

/// A row of a batch that has to wait for its tenant.
pub(crate) struct Deferred {
    pub row: usize,
    pub tenant: Arc<str>,
    /// `None`: it was not sent, because earlier rows are waiting.
    pub why: Option<String>,
}

struct Lane {
    rows: Vec<Row>,
    first_refusal: Instant,
    last_refusal: Instant,
    why: String,
}

#[derive(Default)]
pub(super) struct TenantLanes(BTreeMap<Arc<str>, Lane>);

impl TenantLanes {
    fn waiting(&self) -> impl Iterator<Item = (&Arc<str>, &Lane)> {
        self.0.iter().filter(|(_, lane)| !lane.rows.is_empty())
    }

    pub fn blocked(&self) -> BTreeSet<Arc<str>> {
        self.waiting().map(|(tenant, _)| tenant.clone()).collect()
    }

    pub fn push(&mut self, Deferred { tenant, why, .. }: Deferred, row: Row, now: Instant) {
        let new = || Lane { rows: Vec::new(), first_refusal: now, last_refusal: now, why: String::new() };
        let lane = self.0.entry(tenant).or_insert_with(new);
        lane.rows.push(row);
        if let Some(why) = why {
            (lane.last_refusal, lane.why) = (now, why);
        }
    }

    /// Removes the rows that are due for a retry.
    pub fn take_due(&mut self, now: Instant) -> Vec<Row> {
        let due = self.0.values_mut().filter(|lane| lane.last_refusal + RETRY_INTERVAL <= now);
        let rows = due.flat_map(|lane| std::mem::take(&mut lane.rows)).collect();
        self.0.retain(|_, lane| now < lane.last_refusal + RECOVERY);
        rows
    }

    pub fn next_retry(&self) -> Option<Instant> {
        self.waiting().map(|(_, lane)| lane.last_refusal + RETRY_INTERVAL).min()
    }

    /// Removes the rows that a full window has waited for long enough, each with the reason.
    pub fn take_overdue(&mut self) -> impl Iterator<Item = (Row, String)> {
        let overdue = self.0.values_mut().filter(|lane| lane.first_refusal + PATIENCE <= lane.last_refusal);
        overdue.flat_map(|lane| {
            std::mem::take(&mut lane.rows).into_iter().zip(std::iter::repeat(lane.why.clone()))
        })
    }
}
