//! Whether a failover would succeed now. The route, the metrics and the alarms share this one answer.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use server::Node;
use server::archive::{NodeHealth, StandbyHealth};

use super::archive::{configured, status};
use super::flows::counters::Buffered;
use crate::archive::{ArchiveStatus, FailoverReadiness, StandbyNode};
use crate::members::Names;
use crate::request::Reply;

const COUNT_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn show(State(node): State<Arc<Node>>) -> Reply<FailoverReadiness> {
    configured(&node)?.failover().refresh().await;
    let mut readiness = readiness(&node);
    if let Some(member) = node.member() {
        let names = Names::of_members(&member);
        if let Ok(buffered) =
            tokio::time::timeout(COUNT_TIMEOUT, Buffered::count(&node, &member, &names)).await
            && buffered.unknown.is_empty()
        {
            readiness.buffered_flow_messages = Some(buffered.total());
        }
    }
    Ok(Json(readiness))
}

/// The answer as of the last exchange with the bucket. Never waits.
pub fn readiness(node: &Node) -> FailoverReadiness {
    let monitor = node.standby().map(|standby| standby.failover());
    let standby = monitor.and_then(|monitor| monitor.standby_health(node));
    judge(&status(node), standby, monitor.and_then(|monitor| monitor.error()))
}

/// `exchange_error`: why the standby's reports could not be read.
fn judge(
    archive: &ArchiveStatus,
    standby: Option<StandbyHealth>,
    exchange_error: Option<String>,
) -> FailoverReadiness {
    let mut problems = Vec::new();
    // A standby node's own errors are among its problems.
    if archive.state != "standby" {
        if let Some(error) = &archive.error {
            problems.push(format!("the archive is not current: {error}"));
        } else if archive.state == "starting" {
            problems.push("the archive has nothing to restore yet".to_owned());
        } else if let Some(error) = exchange_error {
            problems.push(format!("cannot read the standby's reports: {error}"));
        }
    }
    let ready = problems.is_empty() && standby.as_ref().is_some_and(StandbyHealth::has_quorum);
    let nodes = standby.map(|standby| standby.nodes).unwrap_or_default();
    if nodes.is_empty() {
        problems.push("no standby reports to this archive".to_owned());
    }
    for NodeHealth { name, problems: own, .. } in &nodes {
        problems.extend(own.iter().map(|problem| format!("standby node {name} {problem}")));
    }
    let state = match (ready, problems.is_empty()) {
        (true, true) => "ready",
        (true, false) => "degraded",
        (false, _) => "not_ready",
    };
    let shown = |node: NodeHealth| StandbyNode {
        name: node.name,
        ready: node.problems.is_empty(),
        reported_at_ms: node.reported_ms,
        until_ms: node.until_ms,
    };
    FailoverReadiness {
        state: state.to_owned(),
        ready,
        lag_ms: archive.lag_ms,
        problems,
        standby_nodes: nodes.into_iter().map(shown).collect(),
        buffered_flow_messages: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A standby of three nodes, of which `failed` have a problem.
    fn standby(failed: usize) -> Option<StandbyHealth> {
        let node = |at: usize| NodeHealth {
            name: format!("s{at}"),
            reported_ms: Some(1),
            until_ms: Some(1),
            problems: if at < failed { vec!["is down".to_owned()] } else { Vec::new() },
        };
        Some(StandbyHealth { nodes: (0..3).map(node).collect() })
    }

    fn archive(state: &str, error: Option<&str>) -> ArchiveStatus {
        ArchiveStatus { state: state.to_owned(), error: error.map(str::to_owned), ..ArchiveStatus::default() }
    }

    #[test]
    fn readiness_needs_a_current_archive_and_a_quorum_of_the_standby() {
        for state in ["archiving", "standby", "retired"] {
            let states = [0, 1, 2].map(|failed| judge(&archive(state, None), standby(failed), None).state);
            assert_eq!(states, ["ready", "degraded", "not_ready"], "{state}");
        }
        for readiness in [
            judge(&archive("archiving", None), None, None),
            judge(&archive("archiving", None), standby(0), Some("timed out".to_owned())),
            judge(&archive("starting", None), standby(0), None),
            judge(&archive("failing", Some("a second writer")), standby(0), None),
        ] {
            assert!(!readiness.ready && readiness.problems.len() == 1, "{readiness:?}");
        }
    }
}
