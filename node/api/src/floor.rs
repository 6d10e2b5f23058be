//! Keeps requests for application data away from a cluster below [`state::SERVING_LEVEL`].

use std::time::Duration;

use axum::http::request::Parts;
use server::{Member, NEGOTIATING};

use super::error::ApiError;
use super::{ErrorKind, routes};

/// How long a request waits for the level. A cluster that has just formed or been upgraded raises it by then.
const FLOOR_TIMEOUT: Duration = Duration::from_secs(5);

/// # Errors
/// The cluster is below the floor, and the request's route is not served there.
pub(super) async fn check(member: &Member, request: &Parts) -> Result<(), ApiError> {
    if !member.is_below_floor() {
        return Ok(());
    }
    let needs_floor = routes::of_request(request).is_some_and(|route| route.needs_floor);
    if !needs_floor || member.wait_for_floor(FLOOR_TIMEOUT).await {
        return Ok(());
    }
    let reason = match member.floor_blockers() {
        Some(blockers) => blockers,
        None if member.broker.node.is_alive() => NEGOTIATING.to_owned(),
        None => "this node has not caught up with the cluster yet; check that there is a quorum".to_owned(),
    };
    Err(ApiError::new(ErrorKind::Unavailable, reason))
}
