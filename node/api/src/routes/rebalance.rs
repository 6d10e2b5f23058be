//! Rebalancing of connections: start, status and stop.

use std::sync::Arc;

use axum::extract::State;
use axum::{Extension, Json};
use broker::audit;
use serde_json::json;
use server::{Member, Node};
use state::{Cluster, Drain, Rebalance, RebalanceCommand, RebalanceEnd, RebalanceOptions};

use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::{member_of, wait_committed};
use crate::rebalance::{RebalanceNode, RebalanceRequest, RebalanceState, RebalanceStatus};
use crate::request::{Optional, Reply, check_bounds, run_to_completion};

pub async fn show(State(node): State<Arc<Node>>) -> Reply<RebalanceStatus> {
    let member = member_of(&node)?;
    // A node that is cut off would report a rebalance as running forever.
    if !member.broker.node.may_acknowledge() {
        let what = "this node has no lease, so its view may be stale; retry, or query another node";
        return Err(ApiError::new(ErrorKind::Unavailable, what));
    }
    current(&node, &member).map(Json)
}

/// Starts a rebalance, or changes the options of the running one. Returns when all nodes have applied that.
pub async fn start(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Optional(request): Optional<RebalanceRequest>,
) -> Reply<RebalanceStatus> {
    let options = options(&node, &request)?;
    if request.dry_run {
        let member = member_of(&node)?;
        let state = member.broker.state();
        check_startable(state.cluster())?;
        let message = "dry run: no client was disconnected".to_owned();
        let status = describe(state.cluster(), None, options);
        return Ok(Json(RebalanceStatus { state: RebalanceState::DryRun.into(), message, ..status }));
    }
    run_to_completion(async move {
        let started = async {
            let member = member_of(&node)?;
            check_startable(member.broker.state().cluster())?;
            wait_committed(member.broker.rebalancer.propose(RebalanceCommand::Start(options))).await?;
            current(&node, &member)
        };
        audit::noted(&caller.name, "rebalance_start", &options, started.await)
    })
    .await
}

/// Succeeds if no rebalance is running, too.
pub async fn stop(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Reply<RebalanceStatus> {
    run_to_completion(async move {
        let stopped = async {
            let member = member_of(&node)?;
            wait_committed(member.broker.rebalancer.propose(RebalanceCommand::Stop)).await?;
            current(&node, &member)
        };
        audit::noted(&caller.name, "rebalance_stop", &json!({}), stopped.await)
    })
    .await
}

fn options(node: &Node, request: &RebalanceRequest) -> Result<RebalanceOptions, ApiError> {
    let options = RebalanceOptions {
        rate_per_s: request.rate_per_s.unwrap_or_else(|| node.config().drain.rate),
        tolerance_percent: request.tolerance_percent.unwrap_or(RebalanceOptions::DEFAULT_TOLERANCE_PERCENT),
        timeout_s: request.timeout_s.unwrap_or(RebalanceOptions::DEFAULT_TIMEOUT_S),
    };
    check_bounds("rate_per_s", &options.rate_per_s, &Drain::RATES)?;
    check_bounds("tolerance_percent", &options.tolerance_percent, &RebalanceOptions::TOLERANCES_PERCENT)?;
    check_bounds("timeout_s", &options.timeout_s, &RebalanceOptions::TIMEOUTS_S)?;
    Ok(options)
}

fn check_startable(cluster: &Cluster) -> Result<(), ApiError> {
    // Such a node is not ready, so a load balancer sends it no clients.
    let is_copying = |node| cluster.pressure_of(node).missing && cluster.draining(node).is_none();
    let Some((.., info)) = cluster.live_nodes().find(|(node, ..)| is_copying(*node)) else { return Ok(()) };
    let what = format!(
        "{} is still copying stored messages; wait for it with `rookery cluster status --wait`",
        info.name
    );
    Err(ApiError::new(ErrorKind::Unavailable, what))
}

fn current(node: &Node, member: &Member) -> Result<RebalanceStatus, ApiError> {
    let defaults = options(node, &RebalanceRequest::default())?;
    let state = member.broker.state();
    let last = state.cluster().rebalance();
    Ok(describe(state.cluster(), last, last.map_or(defaults, |last| last.options)))
}

fn describe(cluster: &Cluster, rebalance: Option<&Rebalance>, options: RebalanceOptions) -> RebalanceStatus {
    let distribution = cluster.distribution();
    let balanced = distribution.is_balanced(options.tolerance_percent);
    let nodes = distribution.nodes.iter().map(|of| RebalanceNode {
        name: cluster.node(of.node).map(|known| known.info.name).unwrap_or_default(),
        clients: of.clients,
        share: of.share,
    });
    let mut nodes: Vec<RebalanceNode> = nodes.collect();
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let (state, message) = match rebalance.map(|rebalance| rebalance.end) {
        None => (RebalanceState::Idle, "no rebalance has been started".to_owned()),
        Some(None) => (RebalanceState::Running, "the rebalance is running".to_owned()),
        Some(Some((why, _))) => explain(why),
    };
    let elapsed_ms = |of: &Rebalance| {
        of.end.map_or(cluster.clock_ms(), |(_, at_ms)| at_ms).saturating_sub(of.started_at_ms)
    };
    RebalanceStatus {
        id: rebalance.map_or(0, |rebalance| rebalance.id),
        state: state.into(),
        message,
        rate_per_s: options.rate_per_s,
        tolerance_percent: options.tolerance_percent,
        elapsed_ms: rebalance.map_or(0, elapsed_ms),
        disconnected: rebalance.map_or(0, |rebalance| rebalance.disconnected),
        balanced,
        excess: distribution.excess(),
        estimated_disconnects: if balanced { 0 } else { distribution.round_robin_disconnects() },
        nodes,
    }
}

fn explain(why: RebalanceEnd) -> (RebalanceState, String) {
    let (state, message) = match why {
        RebalanceEnd::Balanced => (RebalanceState::Balanced, "the rebalance is complete"),
        RebalanceEnd::Stopped => (RebalanceState::Stopped, "the rebalance was stopped"),
        RebalanceEnd::TimedOut => (RebalanceState::TimedOut, "the rebalance timed out; rerun it to continue"),
        RebalanceEnd::Interrupted => (
            RebalanceState::Interrupted,
            "the rebalance was interrupted because a node went down, restarted, joined, or started or stopped \
             draining; rerun it when the cluster is stable",
        ),
        RebalanceEnd::Stalled => (
            RebalanceState::Stalled,
            "the rebalance stalled because clients do not reconnect to the emptier nodes; check that the load \
             balancer lists every node and is not sticky, and that clients do not connect directly",
        ),
        RebalanceEnd::Immovable => (
            RebalanceState::Immovable,
            "the rebalance ended because the remaining clients were already disconnected repeatedly, are clean \
             sessions with undelivered messages, or belong to flows; rerun it later, or raise the tolerance",
        ),
        RebalanceEnd::NotReconnecting => {
            let message = format!(
                "the rebalance ended because most disconnected clients did not reconnect within {} s; check that \
                 they reconnect automatically, and that no node refuses them",
                Rebalance::RECONNECT_TIMEOUT_MS / 1_000
            );
            return (RebalanceState::NotReconnecting, message);
        }
    };
    (state, message.to_owned())
}
