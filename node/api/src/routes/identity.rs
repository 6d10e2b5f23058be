//! The decisions about a cluster's identity that only an operator can make.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use broker::audit;
use serde_json::json;
use server::Node;
use state::{ClusterRole, IdentityCommand};

use super::archive::{configured, status};
use crate::ErrorKind;
use crate::archive::ArchiveStatus;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::{member_of, wait_committed};
use crate::request::{Reply, run_to_completion};

/// Lets the leader write to an archive that is empty, or has the history of a copy or an ancestor.
pub async fn claim(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Reply<ArchiveStatus> {
    run_to_completion(async move {
        let claimed = async {
            configured(&node)?;
            if member_of(&node)?.role() == ClusterRole::Drill {
                let what = "a drill cannot claim an archive; to fail over, run `rookery archive promote` on a standby";
                return Err(ApiError::new(ErrorKind::Conflict, what));
            }
            change(&node, IdentityCommand::Claim).await
        };
        audit::noted(&caller.name, "archive_claim", &json!({}), claimed.await)
    })
    .await
}

/// Turns a drill into an independent cluster.
pub async fn end_drill(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Reply<ArchiveStatus> {
    run_to_completion(async move {
        let ended = async {
            if member_of(&node)?.role() != ClusterRole::Drill {
                return Err(ApiError::new(ErrorKind::Conflict, "this cluster is not a drill"));
            }
            change(&node, IdentityCommand::EndDrill).await
        };
        audit::noted(&caller.name, "end_drill", &json!({}), ended.await)
    })
    .await
}

async fn change(node: &Node, command: IdentityCommand) -> Result<ArchiveStatus, ApiError> {
    let member = member_of(node)?;
    wait_committed(member.broker.node.log.change_identity(command)).await?;
    Ok(status(node))
}
