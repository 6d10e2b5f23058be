//! Keeps requests away from a node whose state may be stale. A route is linearizable unless it is listed here.

use std::time::Duration;

use auth::Role;
use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;
use server::Node;

use super::ErrorKind;
use super::error::ApiError;
use super::route::Route;

/// Marks the response of a node that could not confirm that its state is current.
pub const STALE_HEADER: HeaderName = HeaderName::from_static("rookery-stale");
/// How long a request waits for a lease and a leader. A failover is over by then.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request that is served either way waits for this node to catch up.
const BEST_EFFORT_TIMEOUT: Duration = Duration::from_secs(1);
const METRICS: &str = "getMetrics";

/// The operations that a node serves without a lease, besides those that need no role.
const WITHOUT_LEASE: &[&str] = &[
    // Diagnostics.
    METRICS,
    "getCluster",
    "watchCluster",
    "getHistory",
    "listEvents",
    "getCa",
    "getArchive",
    "getFailoverReadiness",
    "listNodes",
    "getNode",
    "listListeners",
    "listExpiries",
    "listClients",
    "getClient",
    "listClientEvents",
    "listFlows",
    "getOpenApi",
    "listTraces",
    "startTrace",
    "stopTrace",
    "removeTrace",
    "listTraceLines",
    "getTraceText",
    // This node's own settings.
    "getConfig",
    "reloadConfig",
    "getLog",
    "setLog",
    "resetLog",
    // Maintenance and recovery. The leader or the log decides about the changes.
    "drainNode",
    "undrainNode",
    "initCluster",
    "restoreCluster",
    "restoreArchive",
    "handOver",
    "addJoinToken",
    "joinCluster",
    "leaveCluster",
    "forgetNode",
    "transferLeader",
];

/// The part of [`WITHOUT_LEASE`] that is also served to an API key that may have been revoked: what monitoring and the
/// recovery from quorum loss need. The rest has live data about clients, much of it from nodes that refuse such a key.
const WITH_UNCONFIRMED_KEY: &[&str] = &[
    METRICS,
    "getCluster",
    "getCa",
    "getArchive",
    "getFailoverReadiness",
    "listNodes",
    "getNode",
    "getLog",
    "getOpenApi",
];

/// Whether a node without a lease refuses the route to every caller.
pub(super) fn needs_lease(route: &Route) -> bool {
    route.role.is_some() && !WITHOUT_LEASE.contains(&route.id)
}

/// What a request may assume about the replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Consistency {
    /// It includes every change that had returned when the request arrived.
    Confirmed,
    MaybeStale,
    /// The node is in no cluster, or the route is a probe.
    Unchecked,
}

impl Consistency {
    /// Waits until the node is current, as far as the route needs that. `has_api_key`: the caller's credential is part of
    /// the state, so a stale node cannot rule out its revocation.
    ///
    /// # Errors
    /// The node may be stale, and may not serve this route to this caller then.
    pub(super) async fn establish(node: &Node, route: &Route, has_api_key: bool) -> Result<Self, ApiError> {
        let Some(member) = node.member() else { return Ok(Self::Unchecked) };
        let local = &member.broker.node;
        let is_privileged = route.role.is_some_and(|role| role != Role::Viewer);
        if needs_lease(route) || (is_privileged && has_api_key) {
            if member.is_retired() {
                return Err(ApiError::new(ErrorKind::Unavailable, server::archive::RETIRED));
            }
            return if confirm(node).await { Ok(Self::Confirmed) } else { Err(refusal(node, route)) };
        }
        if has_api_key && route.role.is_some() && !WITH_UNCONFIRMED_KEY.contains(&route.id) {
            return if confirm(node).await { Ok(Self::Confirmed) } else { Err(refusal(node, route)) };
        }
        // Scrapes and probes must not wait for the log.
        let is_current = if route.id == METRICS {
            local.has_lease() && local.is_clock_known()
        } else if route.is_versioned() {
            tokio::time::timeout(BEST_EFFORT_TIMEOUT, local.try_confirm_current()).await == Ok(true)
        } else {
            return Ok(Self::Unchecked);
        };
        Ok(if is_current { Self::Confirmed } else { Self::MaybeStale })
    }

    pub(super) fn mark(self, response: &mut Response) {
        if self == Self::MaybeStale {
            response.headers_mut().insert(STALE_HEADER, HeaderValue::from_static("true"));
        }
    }
}

/// Whether the node is current, or becomes so within [`CONFIRM_TIMEOUT`].
async fn confirm(node: &Node) -> bool {
    let Some(member) = node.member() else { return false };
    tokio::time::timeout(CONFIRM_TIMEOUT, member.broker.node.confirm_current()).await.is_ok()
}

/// Whether the node has a lease, or regains one within [`CONFIRM_TIMEOUT`]. A node with a lease knows of every revocation
/// that has returned.
pub(super) async fn wait_for_lease(node: &Node) -> bool {
    let has_lease = node.member().is_some_and(|member| member.broker.node.has_lease());
    has_lease || confirm(node).await
}

pub(super) fn refusal(node: &Node, route: &Route) -> ApiError {
    if let Some(member) = node.member()
        && member.broker.node.has_lease()
        && !member.broker.node.is_clock_known()
    {
        let what = match member.clock_doubt() {
            Some(doubt) => format!("{doubt}: {}", doubt.remedy()),
            None => "this node is determining how long the cluster was down; retry, or see `rookery alarms`"
                .to_owned(),
        };
        return ApiError::new(ErrorKind::Unavailable, what);
    }
    let what = if needs_lease(route) {
        "this node has no lease from a quorum, so its state may be stale; use another node, or see `rookery cluster status`"
    } else {
        "this node has no lease from a quorum, so it cannot verify an API key; use api.token, or on the node's machine \
         --api unix:PATH (the path of api.socket)"
    };
    ApiError::new(ErrorKind::Unavailable, what)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::ROUTES;
    use crate::tenancy::Tenancy;

    #[test]
    fn every_listed_operation_exists() {
        for id in WITHOUT_LEASE {
            assert!(ROUTES.iter().flat_map(|(_, routes)| routes).any(|route| route.id == *id), "{id}");
        }
    }

    #[test]
    fn an_unconfirmed_key_gets_only_viewer_routes_outside_tenants() {
        for id in WITH_UNCONFIRMED_KEY {
            let route = ROUTES.iter().flat_map(|(_, routes)| routes).find(|route| route.id == *id).expect(id);
            assert!(!needs_lease(route), "{id}");
            assert_eq!((route.role, route.tenancy), (Some(Role::Viewer), Tenancy::Cluster), "{id}");
        }
    }
}
