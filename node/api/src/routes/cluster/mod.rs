//! Forming, joining and leaving a cluster, and its leader.

pub mod ca;
pub mod status;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use broker::audit;
use cluster::peer;
use cluster::peer::forward::round_trip;
use cluster::raft::Change;
use serde_json::json;
use server::{Bootstrap, Ended, Member, Node, RestoreSource};
use state::NodeId;
use util::env;
use util::settings::HostPort;

use self::status::{cluster_health, cluster_status};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::{COMMIT_TIMEOUT, check_copies, find, member_of};
use crate::request::{Body, Optional, Reply, check_bounds, run_to_completion};
use crate::{
    ClusterStatus, ErrorKind, ForgetRequest, JoinRequest, JoinToken, NewLeader, TokenRequest, TransferRequest,
};

/// Bounds for the life of a join token, seconds: a minute to a month.
const TOKEN_TTL_S: std::ops::RangeInclusive<u64> = 60..=2_592_000;
/// How often to check whether a node is down.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for the new leader.
const HANDED_OVER: Duration = Duration::from_secs(3);

pub async fn status(State(node): State<Arc<Node>>) -> Reply<ClusterStatus> {
    Ok(Json(cluster_health(&node).await))
}

pub async fn init(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Reply<ClusterStatus> {
    run_to_completion(async move {
        audit::noted(&caller.name, "cluster_init", &node.info().name, form(&node, None).await)
    })
    .await
}

/// Forms a cluster of this node alone, with the content of the `backup` if there is one.
///
/// # Errors
/// `Conflict` if the node is in a cluster already; `Invalid` if the backup is damaged or of a newer version.
pub async fn form(node: &Arc<Node>, mut backup: Option<RestoreSource>) -> Result<ClusterStatus, ApiError> {
    let config = node.config();
    let not_now = |why: String| ApiError::new(ErrorKind::Unavailable, format!("cannot restore now: {why}"));
    let needs_only_quorum =
        config.cluster.expect > 0 && node.is_standby() && matches!(backup, Some(RestoreSource::Archive(_)));
    if config.cluster.expect > 0 && !node.is_alone() && !needs_only_quorum {
        if backup.is_some() && (!config.waits_for_restore() || node.cluster_id().is_some()) {
            let message = "this node forms or joins a cluster through its seeds; to restore a backup, start all nodes \
                 with empty data directories and cluster.wait_for_restore = true";
            return Err(ApiError::new(ErrorKind::Conflict, message));
        }
        if backup.is_none() {
            let message = "this node forms or joins a cluster through its seeds (cluster.expect); see /readyz for its \
                 progress";
            return Err(ApiError::new(ErrorKind::Conflict, message));
        }
        if let Some(why) = server::why_not_restore(node).await? {
            return Err(not_now(why));
        }
    }
    let bootstrap = Bootstrap::lock(node).await?;
    if needs_only_quorum && let Some(RestoreSource::Archive(restore)) = &mut backup {
        restore.check_seeds(node).await.map_err(not_now)?;
    }
    if !bootstrap.init(backup).await? {
        return Err(ApiError::new(ErrorKind::Conflict, "this node is already in a cluster"));
    }
    wait_until_serving(&node.current()).await
}

/// Waits until clients can connect to this node and have their messages acknowledged.
async fn wait_until_serving(node: &Node) -> Result<ClusterStatus, ApiError> {
    node.wait_until_serving().await.map_err(|why| {
        let what = "the node is a member but is not serving clients yet; startup continues in the background";
        ApiError::new(ErrorKind::Timeout, format!("{what}: {why}"))
    })?;
    Ok(cluster_status(node))
}

pub async fn token(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Body(TokenRequest { ttl_s }): Body<TokenRequest>,
) -> Reply<JoinToken> {
    check_bounds("ttl_s", &ttl_s, &TOKEN_TTL_S)?;
    let made = member_of(&node).and_then(|member| {
        let token =
            member.join_token(ttl_s).map_err(|e| ApiError::new(ErrorKind::Internal, e.to_string()))?;
        Ok(JoinToken { token: token.to_string(), expires_in_s: ttl_s })
    });
    audit::noted(&caller.name, "join_token", &json!({ "ttl_s": ttl_s }), made).map(Json)
}

/// Returns when this node serves clients, and votes if it is to be a voter.
pub async fn join(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Body(JoinRequest { seeds, token }): Body<JoinRequest>,
) -> Reply<ClusterStatus> {
    if let Some(error) = seeds.iter().find_map(|seed| seed.parse::<HostPort>().err()) {
        return Err(ApiError::invalid(error));
    }
    run_to_completion(async move {
        let what = json!({ "node": node.info().name, "seeds": seeds });
        audit::noted(&caller.name, "cluster_join", &what, join_by(&node, seeds, &token).await)
    })
    .await
}

async fn join_by(node: &Arc<Node>, seeds: Vec<String>, token: &str) -> Result<ClusterStatus, ApiError> {
    let damaged = |error: peer::BadToken| ApiError::new(ErrorKind::Unauthorized, error.to_string());
    let mut token: peer::JoinToken = token.parse().map_err(damaged)?;
    if !seeds.is_empty() {
        token.seeds = seeds;
    }
    Bootstrap::lock(node).await?.join(&token).await?;
    wait_until_serving(&node.current()).await
}

pub async fn leave(State(node): State<Arc<Node>>, Extension(caller): Extension<Caller>) -> Reply<()> {
    run_to_completion(async move {
        let left = async {
            let member = member_of(&node)?;
            super::nodes::leave(&node, &member).await
        };
        audit::noted(&caller.name, "cluster_leave", &node.info().name, left.await)?;
        node.end_membership(Ended::Left).await;
        Ok(())
    })
    .await
}

pub async fn forget(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Body(ForgetRequest { node: wanted, force }): Body<ForgetRequest>,
) -> Reply<()> {
    run_to_completion(async move {
        let removed = async {
            let member = member_of(&node)?;
            let id = find(&member, &wanted)?;
            if !force {
                wait_until_down(&member, id, &wanted).await?;
                check_copies(&member, id)?;
            }
            let change = if force { Change::ForceRemove(id) } else { Change::Remove(id) };
            Ok::<_, ApiError>(member.raft.change(change).await?)
        };
        audit::noted(&caller.name, "node_forget", &json!({ "node": wanted, "force": force }), removed.await)
    })
    .await
}

/// Waits until the cluster has declared a member down. If the leader has just died, the others elect another one first.
///
/// # Errors
/// The member answers, or the cluster has no quorum.
async fn wait_until_down(member: &Member, node: NodeId, name: &str) -> Result<(), ApiError> {
    let deadline = env::now() + COMMIT_TIMEOUT;
    while member.broker.state().cluster().node(node).is_some_and(|known| known.up) {
        if round_trip(&member.channels, node).await.is_ok() {
            let what = format!("{name} is up; run `rookery cluster leave` on it, or stop it first");
            return Err(ApiError::new(ErrorKind::Unsafe, what));
        }
        if env::now() >= deadline {
            let what = format!("{name} is not responding, but no quorum has declared it down");
            return Err(ApiError::new(ErrorKind::Unavailable, what));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

pub async fn transfer_leader(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Optional(TransferRequest { to }): Optional<TransferRequest>,
) -> Reply<NewLeader> {
    run_to_completion(async move {
        audit::noted(
            &caller.name,
            "leader_transfer",
            &json!({ "to": to }),
            hand_over(&node, to.as_deref()).await,
        )
    })
    .await
}

async fn hand_over(node: &Node, to: Option<&str>) -> Result<NewLeader, ApiError> {
    let member = member_of(node)?;
    let to = to.map(|to| find(&member, to)).transpose()?;
    let mut leader = member.raft.leader_changes();
    let old = *leader.borrow_and_update();
    member.raft.change(Change::TransferLeader(to)).await?;
    let wanted =
        |now: &Option<NodeId>| now.is_some() && (to.is_none_or(|to| *now == Some(to)) || *now != old);
    let _ = tokio::time::timeout(HANDED_OVER, leader.wait_for(wanted)).await;
    let unseen =
        || ApiError::new(ErrorKind::Timeout, "the transfer was started, but this node sees no leader yet");
    let (leader, status) = (member.raft.leader().ok_or_else(unseen)?, member.raft.status());
    let name = status.members().find(|m| m.node == leader).map(|m| m.name.clone());
    Ok(NewLeader { leader: name.ok_or_else(unseen)? })
}
