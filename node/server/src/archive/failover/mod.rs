//! Whether a standby could take over now. Its nodes report through the bucket, which every node of both regions polls
//! by itself, so the answer does not depend on a quorum.
//!
//! ```text
//! headroom     a standby node's memory and disk
//! disturbance  an emptied or contested archive, as a standby sees it
//! assess       the verdict on a standby, from the reports of its nodes
//! ```

mod assess;
mod disturbance;
mod headroom;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use archive::{Archive, ReportRegister, StandbyReport};
use parking_lot::Mutex;
use state::ClusterRole;
use tokio::sync::{Notify, watch};
use tracing::{info, warn};
use util::env::{self, Instant};

pub use self::assess::{NodeHealth, StandbyHealth};
use self::disturbance::{DisturbanceDetector, Markers};
use self::headroom::Footprint;
use super::Standby;
use crate::Node;
use crate::formation::SeedSurvey;

const TICK: Duration = Duration::from_secs(1);
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(15);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// Limits the requests that callers of the API can cause.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(250);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);

/// What the last exchange with the bucket has shown.
#[derive(Default)]
struct Exchange {
    reports: Vec<StandbyReport>,
    error: Option<String>,
}

/// Exchanges reports with the bucket.
#[derive(Default)]
pub struct FailoverMonitor {
    exchange: watch::Sender<Exchange>,
    refresh_requested: Notify,
    /// What this standby node lacks. `None`: it has no replay to measure.
    shortages: Mutex<Option<Vec<String>>>,
    store_bytes: AtomicU64,
    disturbance: Mutex<DisturbanceDetector>,
}

impl FailoverMonitor {
    /// Reads the reports now, unless the bucket takes too long.
    pub async fn refresh(&self) {
        let mut exchanges = self.exchange.subscribe();
        self.refresh_requested.notify_one();
        let _ = tokio::time::timeout(REFRESH_TIMEOUT, exchanges.changed()).await;
    }

    /// Why the reports could not be read or written.
    pub fn error(&self) -> Option<String> {
        self.exchange.borrow().error.clone()
    }

    /// The size of the standby's copy of the messages, which is deleted when the node joins a cluster.
    pub(crate) fn store_bytes(&self) -> u64 {
        self.store_bytes.load(Ordering::Relaxed)
    }

    /// The standby that this node belongs to or, on a member, the largest one that follows its archive.
    pub fn standby_health(&self, node: &Node) -> Option<StandbyHealth> {
        let mut reports = self.exchange.borrow().reports.clone();
        if !node.is_standby() {
            return StandbyHealth::best(&reports, env::wall_ms());
        }
        let own = self.own_report(node);
        let seeds = own.seeds.clone();
        reports.retain(|report| report.address != own.address);
        reports.push(own);
        Some(StandbyHealth::new(&seeds, &reports, env::wall_ms()))
    }

    /// Why the seeds that do not answer keep this node from founding a cluster. `--force` overrides it.
    pub(super) fn missing_seeds(&self, node: &Node, survey: &SeedSurvey) -> Option<String> {
        if !survey.has_quorum() {
            return Some(format!("has no quorum of its seeds: {}", survey.describe_unreachable()));
        }
        let seeds = seeds(node);
        let exchange = self.exchange.borrow();
        let has_left = |seed: &str| {
            assess::latest_report(seed, &seeds, &exchange.reports, env::wall_ms())
                .is_some_and(|report| report.has_left)
        };
        let (seed, _) = survey.unreachable.iter().find(|(seed, _)| has_left(seed))?;
        Some(format!("cannot reach {seed}, which has begun to form or join a cluster"))
    }

    fn own_report(&self, node: &Node) -> StandbyReport {
        let progress = node.standby().map(|standby| standby.progress()).unwrap_or_default();
        let mut problems = Vec::new();
        if let Some(error) = &progress.error {
            problems.push(format!("cannot follow the archive: {error}"));
        } else if let Some(error) = self.error() {
            problems.push(format!("cannot write to the archive, as a promotion must: {error}"));
        }
        problems.extend(progress.staleness().map(|why| format!("is stale: {why}")));
        problems.extend(self.disturbance.lock().problem(env::now()).map(str::to_owned));
        match self.shortages.lock().clone() {
            Some(shortages) => problems.extend(shortages),
            None if progress.error.is_none() => problems.push("is loading a base".to_owned()),
            None => {}
        }
        let survey = node.formation.survey();
        if let Some(survey) = &survey {
            let objection = survey.objection.as_ref().map(|why| format!("cannot found a cluster: {why}"));
            problems.extend(objection.or_else(|| self.missing_seeds(node, survey)));
        }
        let unreachable = survey.map(|survey| survey.unreachable).unwrap_or_default();
        StandbyReport {
            node: node.id(),
            name: node.info().name.clone(),
            address: node.info().peer_addr.clone(),
            seeds: seeds(node),
            reported_ms: env::wall_ms(),
            until_ms: progress.until_ms,
            problems,
            unreachable: unreachable.into_iter().map(|(seed, _)| seed).collect(),
            has_left: !node.is_standby() || node.formation.is_forming(),
        }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(standby: Arc<Standby>, node: Arc<Node>) {
        let monitor = standby.failover();
        let mut stopping = node.lifecycle().stopping();
        let work = async {
            tokio::join!(
                monitor.measure(&standby, &node),
                monitor.sample_markers(standby.archive(), &node),
                monitor.exchange_reports(standby.archive(), &node)
            )
        };
        tokio::select! {
            _ = work => {}
            _ = stopping.wait_for(|stop| *stop) => {}
        }
    }

    async fn measure(&self, standby: &Standby, node: &Node) {
        while node.is_standby() {
            let footprint = standby.inspect_replay(Footprint::new).await;
            self.store_bytes.store(footprint.as_ref().map_or(0, |it| it.store_bytes), Ordering::Relaxed);
            let pause = if footprint.is_some() { MEASURE_INTERVAL } else { TICK };
            let config = node.config();
            let measured = env::blocking(move || footprint.map(|it| it.shortages(&config))).await;
            let failed = |error: std::io::Error| vec![format!("cannot measure its disk: {error}")];
            *self.shortages.lock() = measured.map(|shortages| shortages.unwrap_or_else(failed));
            tokio::time::sleep(pause).await;
        }
        self.store_bytes.store(0, Ordering::Relaxed);
    }

    async fn sample_markers(&self, archive: &Archive, node: &Node) {
        while node.is_standby() {
            // The follower reports an outage.
            if let (Ok(writer), Ok(rival)) = tokio::join!(archive.is_in_use(), archive.has_rival()) {
                self.disturbance.lock().observe(Markers { writer, rival }, env::now());
            }
            tokio::time::sleep(MEASURE_INTERVAL).await;
        }
    }

    async fn exchange_reports(&self, archive: &Archive, node: &Node) {
        let mut register = ReportRegister::new(archive.clone());
        let mut polled_at: Option<Instant> = None;
        let mut has_failed = false;
        loop {
            let has_report = self.due_report(node, register.reports()).is_some();
            // A drill leaves the bucket alone, once it has withdrawn its report.
            let may_poll = node.is_standby()
                || has_report
                || node.member().is_some_and(|member| member.role() != ClusterRole::Drill);
            let is_poll_due = polled_at.is_none_or(|at| at.elapsed() >= POLL_INTERVAL);
            if may_poll && (is_poll_due || (has_report && !has_failed)) {
                polled_at = Some(env::now());
                let error = self.exchange_once(node, &mut register).await.err().map(|it| it.to_string());
                match (&error, has_failed) {
                    (Some(error), false) => warn!(error, "cannot exchange the standby's reports; retrying"),
                    (None, true) => info!("the standby's reports are exchanged again"),
                    _ => {}
                }
                has_failed = error.is_some();
                self.exchange.send_replace(Exchange { reports: register.reports().to_vec(), error });
            }
            tokio::time::sleep(REFRESH_INTERVAL_MIN).await;
            if tokio::time::timeout(TICK, self.refresh_requested.notified()).await.is_ok() {
                polled_at = None;
            }
        }
    }

    async fn exchange_once(&self, node: &Node, register: &mut ReportRegister) -> archive::Result<()> {
        register.refresh().await?;
        if let Some(report) = self.due_report(node, register.reports()) {
            // After a conflict, the report is still due in the next tick.
            register.publish(&report).await?;
        }
        Ok(())
    }

    /// This node's report, if the register needs it.
    fn due_report(&self, node: &Node, reports: &[StandbyReport]) -> Option<StandbyReport> {
        let published = reports.iter().find(|report| report.node == node.id());
        // A member only withdraws the report from its time as a standby.
        if !node.is_standby() && published.is_none_or(|report| report.has_left) {
            return None;
        }
        let own = self.own_report(node);
        let is_due = match published {
            // A node that has loaded a base has the right URL and key.
            None => own.until_ms.is_some(),
            // The texts contain measurements, so only their number is compared.
            Some(old) => {
                Duration::from_millis(own.reported_ms.abs_diff(old.reported_ms)) >= REPORT_INTERVAL
                    || own.problems.len() != old.problems.len()
                    || own.unreachable != old.unreachable
                    || own.has_left != old.has_left
            }
        };
        is_due.then_some(own)
    }
}

/// The peer addresses of this node's standby. Without `cluster.expect`, each node is a standby of its own.
fn seeds(node: &Node) -> Vec<String> {
    let config = node.config();
    if config.cluster.expect == 0 {
        return vec![node.info().peer_addr.clone()];
    }
    config.cluster.seeds.iter().map(ToString::to_string).collect()
}
