//! Keeps requests away from the placeholder that stands in for the state while the node loads a snapshot.

use std::time::Duration;

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use server::Member;

use super::ErrorKind;
use super::error::ApiError;

/// How long a request waits for the state. A small one is loaded by then.
const LOAD_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether a route below `/api/v1/` needs no more than the placeholder has. Operators use these to watch the node.
fn is_always_served(route: &str) -> bool {
    let resource = route.split('/').next().unwrap_or_default();
    matches!(route, "cluster" | "live" | "history" | "me" | "sso/token" | "openapi.json")
        || matches!(resource, "nodes" | "listeners" | "config" | "log")
}

/// Runs a request for `route`, or answers 503 if its response could be based on the placeholder.
pub(super) async fn run(member: &Member, route: &str, request: Request, next: Next) -> Response {
    if is_always_served(route) {
        return next.run(request).await;
    }
    let node = &member.broker.node;
    let loaded = async {
        let _state = node.loaded_state().await;
        node.state_generation()
    };
    let Ok(generation) = tokio::time::timeout(LOAD_TIMEOUT, loaded).await else {
        return unavailable().into_response();
    };
    let is_read = request.method().is_safe();
    let response = next.run(request).await;
    // A change that was committed stands, and a server error already says that the outcome is unknown.
    let is_final = response.status().is_server_error() || (!is_read && response.status().is_success());
    if is_final || node.state_generation() == generation { response } else { unavailable().into_response() }
}

pub(super) fn unavailable() -> ApiError {
    let what = "this node is loading a snapshot from the leader; retry later, or use another node";
    ApiError::new(ErrorKind::Unavailable, what)
}
