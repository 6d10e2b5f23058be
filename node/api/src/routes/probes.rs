//! Probes for orchestrators and load balancers.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Extension, Json, Router};
use schemars::JsonSchema;
use serde::Deserialize;
use server::{Node, REMOVED};

use super::cluster::status::{NO_LEASE, cluster_health};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::request::Query;
use crate::{ErrorKind, Health, Liveness, Readiness, Startup};

/// Replaces the reasons for callers from other machines.
const HIDDEN_REASONS: &str = "the reasons are shown only on the node's machine";

/// Only checks that the process answers: a restart would not help a cluster in trouble.
pub async fn livez() -> Json<Liveness> {
    Json(Liveness { live: true })
}

/// The response of a probe, which passes if there are no `reasons` against it. Only callers on this machine see the
/// reasons, which would tell an attacker when the cluster is weak.
fn probe_response<T>(
    Extension(caller): Extension<Caller>,
    reasons: Vec<String>,
    answer: impl FnOnce(bool, Vec<String>) -> T,
) -> (StatusCode, Json<T>) {
    if reasons.is_empty() {
        return (StatusCode::OK, Json(answer(true, reasons)));
    }
    let told = if caller.is_local { reasons } else { vec![HIDDEN_REASONS.to_owned()] };
    (StatusCode::SERVICE_UNAVAILABLE, Json(answer(false, told)))
}

pub async fn startupz(
    State(node): State<Arc<Node>>,
    caller: Extension<Caller>,
) -> (StatusCode, Json<Startup>) {
    probe_response(caller, not_started(&node), |started, reasons| Startup { started, reasons })
}

/// Ignores unknown parameters, which load balancers may add to a health check.
#[derive(Deserialize, JsonSchema)]
pub struct ReadinessQuery {
    /// Also pass on a standby that has loaded the archive, for rolling restarts.
    standby: Option<bool>,
}

pub async fn readyz(
    State(node): State<Arc<Node>>,
    caller: Extension<Caller>,
    Query(query): Query<ReadinessQuery>,
) -> (StatusCode, Json<Readiness>) {
    let is_standby_probe = query.standby == Some(true) && node.is_standby();
    let reasons = if is_standby_probe { standby_not_ready(&node) } else { not_ready(&node) };
    probe_response(caller, reasons, |ready, reasons| Readiness { ready, reasons })
}

pub async fn cluster_healthz(
    State(node): State<Arc<Node>>,
    caller: Extension<Caller>,
) -> (StatusCode, Json<Health>) {
    let wrong = cluster_health(&node).await.problems();
    probe_response(caller, wrong, |healthy, reasons| Health { healthy, reasons })
}

/// The whole API of a removed node that stays up: it is alive, so that nothing restarts it, but never ready.
pub fn removed_router() -> Router {
    let started = Startup { started: true, reasons: Vec::new() };
    let not_ready = Readiness { ready: false, reasons: vec![REMOVED.to_owned()] };
    Router::new()
        .route("/livez", get(livez))
        .route("/startupz", get(Json(started)))
        .route("/readyz", get((StatusCode::SERVICE_UNAVAILABLE, Json(not_ready))))
        .fallback(async || ApiError::new(ErrorKind::Unavailable, REMOVED))
}

/// Why clients should not be sent to this node. Never waits.
fn not_ready(node: &Node) -> Vec<String> {
    let mut reasons = Vec::new();
    reasons.extend(node.disk().trouble());
    match node.member() {
        None => reasons.push(node.why_not_member()),
        Some(member) if member.is_retired() => reasons.push(server::archive::RETIRED.to_owned()),
        Some(member) => {
            reasons.extend(member.raft.rejoin().incomplete().map(|incomplete| incomplete.to_string()));
            reasons.extend(member.raft.watchdog().stall().map(|stall| stall.to_string()));
            reasons.extend(member.clock_doubt().map(|doubt| format!("{doubt}: {}", doubt.remedy())));
            let checks = [
                (
                    member.raft.leadership().present_leader().is_some(),
                    "this node has no contact with a leader",
                ),
                (member.broker.node.is_alive(), "this node has not applied the start of its epoch yet"),
                (member.broker.node.is_clock_known(), "determining how long the cluster was down"),
                (member.lease.is_valid(), NO_LEASE),
            ];
            reasons.extend(checks.iter().filter(|(holds, _)| !holds).map(|(_, why)| (*why).to_owned()));
            if !node.mqtt().is_listening() {
                reasons.push(node.mqtt().why_not_listening());
            }
            let completeness = member.raft.completeness();
            if !completeness.is_ready() {
                reasons.push(completeness.to_string());
                // A node that starts gives the same reason for not listening.
                reasons.dedup();
            }
            if member.broker.drain.is_draining() {
                reasons.push("draining".to_owned());
            }
        }
    }
    if node.lifecycle().is_stopping() {
        reasons.push("stopping".to_owned());
    }
    reasons
}

/// Why a rollout should not restart the next standby node yet. A restart discards the replayed state, which may be the
/// only copy while the bucket is unavailable.
fn standby_not_ready(node: &Node) -> Vec<String> {
    let mut reasons = Vec::new();
    if node.standby().is_none_or(|standby| standby.progress().until_ms.is_none()) {
        reasons.push("the standby has not loaded the archive yet; see `rookery archive status`".to_owned());
    }
    if node.lifecycle().is_stopping() {
        reasons.push("stopping".to_owned());
    }
    reasons
}

/// Why the node has not started yet. Once it has accepted clients, it counts as started until the process ends. Never
/// waits.
fn not_started(node: &Node) -> Vec<String> {
    // A restart would only make a standby load its base again.
    if node.mqtt().has_started() || node.is_standby() {
        return Vec::new();
    }
    match node.member() {
        None => vec![node.why_not_member()],
        Some(member) if member.broker.node.is_alive() => vec![node.mqtt().why_not_listening()],
        Some(member) => {
            let mut reasons = vec!["this node has not applied the start of its epoch yet".to_owned()];
            if member.raft.leadership().present_leader().is_none() {
                reasons.push("no leader is known".to_owned());
            }
            reasons
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::testing::{Here, REMOTE, call};

    #[tokio::test]
    async fn reasons_are_hidden_from_other_machines() {
        let here = Here::new().await;
        let name = &here.node.info().name;
        for (path, key, why) in [
            ("/startupz", "started", "not in a cluster yet".to_owned()),
            ("/readyz", "ready", "not in a cluster yet".to_owned()),
            ("/cluster/healthz", "healthy", format!("{name} is not in a cluster yet")),
        ] {
            // Probes need no `Host`.
            let answer = call("GET", path).header("host", "").send(&here).await;
            assert_eq!(answer, (503, json!({ key: false, "reasons": [why] })));
            let answer = call("GET", path).from(REMOTE).send(&here).await;
            assert_eq!(answer, (503, json!({ key: false, "reasons": [super::HIDDEN_REASONS] })));
        }
    }
}
