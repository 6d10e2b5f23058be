//! The advisory lock that serializes runs of `rookery apply`. It changes no setting, so it is not audited.

use std::sync::Arc;

use axum::extract::State;
use axum::response::NoContent;
use broker::ChangeFailed;
use server::Node;
use state::{Change, LockAction, Unchanged};

use crate::ErrorKind;
use crate::error::ApiError;
use crate::members::{member_of, wait_committed};
use crate::request::{Path, check_bounds};
use crate::tenancy::View;

const RUN_MAX_BYTES: usize = 64;

pub async fn acquire(
    State(node): State<Arc<Node>>,
    view: View,
    Path(run): Path<String>,
) -> Result<NoContent, ApiError> {
    change(&node, view, run, LockAction::Acquire).await
}

pub async fn renew(
    State(node): State<Arc<Node>>,
    view: View,
    Path(run): Path<String>,
) -> Result<NoContent, ApiError> {
    change(&node, view, run, LockAction::Renew).await
}

pub async fn release(
    State(node): State<Arc<Node>>,
    view: View,
    Path(run): Path<String>,
) -> Result<NoContent, ApiError> {
    change(&node, view, run, LockAction::Release).await
}

async fn change(node: &Node, view: View, run: String, action: LockAction) -> Result<NoContent, ApiError> {
    check_bounds("the length of the run ID", &run.len(), &(1..=RUN_MAX_BYTES))?;
    let member = member_of(node)?;
    let change = Change::ApplyLock { tenant: view.0, run: run.into(), action };
    let commit = async {
        member.broker.node.change_settings(change).await.map_err(|failed| match failed {
            // Not 409, which means that the cluster is being upgraded and has no lock yet.
            ChangeFailed::Unchanged(Unchanged::Conflict) => {
                ApiError::new(ErrorKind::Unsafe, "another run of `rookery apply` has taken the lock")
            }
            failed => ApiError::from(failed),
        })
    };
    wait_committed(commit).await?;
    Ok(NoContent)
}
