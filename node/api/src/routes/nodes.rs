//! Nodes and their listeners; draining and decommissioning.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use broker::{ChangeFailed, audit};
use cluster::raft::Change;
use net::{Kind, ListenerOptions};
use serde_json::json;
use server::{Ended, Member, Node};
use state::{Drain, NodeId, Unchanged};
use util::env::{self, Instant};
use util::version;

use super::flows::counters;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::inquiry::{Question, ask};
use crate::members::{Names, member_of, named, wait_committed};
use crate::nodes::{
    DecommissionRequest, DrainInfo, DrainRequest, ListenerInfo, ListenerList, NodeInfo, NodeList,
};
use crate::request::{Body, Optional, Path, Reply, check_bounds, run_to_completion};
use crate::sight::MemberView;
use crate::{ErrorKind, MemberState, Role};

/// Bounds for how long a node may take to drain, seconds: up to a day.
const TIMEOUT_S: RangeInclusive<u64> = 0..=86_400;
/// How often to check whether a node has drained.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time for handing over the backlogs of flows, even if the clients have used up the timeout.
const HAND_OVER_MIN: Duration = Duration::from_secs(5);
/// How long `leave` waits for that, and for another client to disconnect.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(40);

pub async fn nodes(State(node): State<Arc<Node>>) -> Reply<NodeList> {
    Ok(Json(NodeList { nodes: node_infos(&node, &*member_of(&node)?, |_| true).await }))
}

pub async fn node(State(node): State<Arc<Node>>, Path(wanted): Path<String>) -> Reply<NodeInfo> {
    let member = member_of(&node)?;
    let (id, _) = named(&member, &wanted)?;
    node_info(&node, &member, id).await.map(Json)
}

/// The wanted members, sorted by name.
async fn node_infos(node: &Node, member: &Member, wanted: impl Fn(NodeId) -> bool) -> Vec<NodeInfo> {
    let sight = MemberView::fresh(member, node.reach()).await;
    let status = member.raft.status();
    let leader = member.raft.leadership().present_leader();
    let state = member.broker.state();
    let shown = status.members().filter(|peer| wanted(peer.node)).map(|peer| {
        let known = state.cluster().node(peer.node);
        let up = sight.is_up(peer.node, known.as_ref().is_some_and(|n| n.up));
        let info = known.map(|n| n.info).unwrap_or_default();
        NodeInfo {
            id: format!("{:016x}", peer.node),
            name: peer.name.clone(),
            role: if status.is_voter(peer.node) { Role::Voter.into() } else { Role::Learner.into() },
            state: if up { MemberState::Up.into() } else { MemberState::Down.into() },
            heard_s_ago: sight.heard_s_ago(peer.node),
            leader: leader == Some(peer.node),
            draining: state.cluster().draining(peer.node).map(drain_info),
            clients: state.cluster().claims_of(peer.node) as u64,
            mqtt_addr: info.mqtt_addr,
            api_addr: info.api_addr,
            server_reference: info.server_reference,
            version: version::release(&info.version).to_owned(),
            commit: version::commit(&info.version).map(str::to_owned),
        }
    });
    let mut shown: Vec<NodeInfo> = shown.collect();
    shown.sort_by(|a, b| a.name.cmp(&b.name));
    shown
}

async fn node_info(node: &Node, member: &Member, id: NodeId) -> Result<NodeInfo, ApiError> {
    let mut found = node_infos(node, member, |other| other == id).await;
    found.pop().ok_or_else(|| ApiError::new(ErrorKind::NotFound, "the node is no longer a member"))
}

fn drain_info(Drain { rate_per_s, for_good }: Drain) -> DrainInfo {
    DrainInfo { rate_per_s, for_good }
}

/// Clients to disconnect per second: as requested, else `drain.rate` of this node.
fn rate(node: &Node, asked: Option<u32>) -> Result<u32, ApiError> {
    let Some(rate) = asked else { return Ok(node.config().drain.rate) };
    check_bounds("rate_per_s", &rate, &Drain::RATES).map(|()| rate)
}

/// Starts a drain, or changes the rate of one. Returns when all nodes have applied the command.
pub async fn drain(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(wanted): Path<String>,
    Optional(request): Optional<DrainRequest>,
) -> Reply<NodeInfo> {
    let drain = Drain { rate_per_s: rate(&node, request.rate_per_s)?, for_good: false };
    set_drain(node, caller, "node_drain", wanted, Some(drain)).await
}

pub async fn undrain(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(wanted): Path<String>,
) -> Reply<NodeInfo> {
    set_drain(node, caller, "node_undrain", wanted, None).await
}

async fn set_drain(
    node: Arc<Node>,
    caller: Caller,
    action: &'static str,
    wanted: String,
    drain: Option<Drain>,
) -> Reply<NodeInfo> {
    run_to_completion(async move {
        let changed = async {
            let member = member_of(&node)?;
            let (id, name) = named(&member, &wanted)?;
            if drain.is_some() {
                member.raft.check_drain(id).await?;
            }
            propose_drain(&member, id, &name, drain).await?;
            node_info(&node, &member, id).await
        };
        audit::noted(&caller.name, action, &json!({ "node": wanted, "drain": drain }), changed.await)
    })
    .await
}

/// Starts or ends the drain of a member. Returns when all nodes have applied it.
pub(super) async fn propose_drain(
    member: &Member,
    id: NodeId,
    name: &str,
    drain: Option<Drain>,
) -> Result<(), ApiError> {
    wait_committed(async {
        member.broker.drain.drain_node(id, drain).await.map_err(|failed| match failed {
            ChangeFailed::Unchanged(Unchanged::NotFound) => {
                ApiError::new(ErrorKind::Conflict, format!("{name} is down"))
            }
            failed => failed.into(),
        })
    })
    .await
}

/// Drains a node and removes it from the cluster. After a timeout, another request continues.
pub async fn decommission(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(wanted): Path<String>,
    Body(request): Body<DecommissionRequest>,
) -> Reply<()> {
    let drain = Drain { rate_per_s: rate(&node, request.rate_per_s)?, for_good: true };
    check_bounds("timeout_s", &request.timeout_s, &TIMEOUT_S)?;
    let timeout = Duration::from_secs(request.timeout_s);
    run_to_completion(async move {
        let taken_out = drain_and_remove(&node, &wanted, drain, timeout).await;
        audit::noted(&caller.name, "node_decommission", &wanted, taken_out)
    })
    .await
}

async fn drain_and_remove(
    node: &Arc<Node>,
    wanted: &str,
    drain: Drain,
    timeout: Duration,
) -> Result<(), ApiError> {
    let member = member_of(node)?;
    let (id, name) = named(&member, wanted)?;
    member.raft.change(Change::CheckRemoval(id)).await?;
    let is_up = || member.broker.state().cluster().node(id).is_some_and(|n| n.up);
    // A node that is down has no clients.
    if is_up() {
        propose_drain(&member, id, &name, Some(drain)).await?;
        let deadline = env::now() + timeout;
        wait_until_drained(&member, id, &name, timeout).await?;
        wait_until_handed_over(node, &member, id, &name, deadline.max(env::now() + HAND_OVER_MIN)).await?;
    }
    let removed = member.raft.change(Change::Remove(id)).await.map_err(ApiError::from);
    if let Err(error) = &removed
        && error.kind == ErrorKind::Unsafe
        && is_up()
    {
        // The cluster needs this node after all: let it serve clients again.
        propose_drain(&member, id, &name, None).await?;
    }
    removed?;
    if id == node.id() {
        node.end_membership(Ended::Left).await;
    }
    Ok(())
}

async fn wait_until_drained(
    member: &Member,
    id: NodeId,
    name: &str,
    timeout: Duration,
) -> Result<(), ApiError> {
    let deadline = env::now() + timeout;
    loop {
        let (clients, draining) = {
            let state = member.broker.state();
            (state.cluster().claims_of(id), state.cluster().draining(id))
        };
        if clients == 0 {
            return Ok(());
        }
        if draining.is_none_or(|drain| !drain.for_good) {
            let message = format!("the drain of {name} was cancelled, or the node has restarted");
            return Err(ApiError::new(ErrorKind::Conflict, message));
        }
        if env::now() >= deadline {
            let message = format!(
                "{name} still has {clients} clients and continues to drain; repeat the request to wait longer, or \
                 cancel the drain with `rookery node undrain`"
            );
            return Err(ApiError::new(ErrorKind::Timeout, message));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until a node that drains for good has moved the backlogs of its flows to the cluster, or sent them.
async fn wait_until_handed_over(
    node: &Arc<Node>,
    member: &Member,
    id: NodeId,
    name: &str,
    deadline: Instant,
) -> Result<(), ApiError> {
    let mut was_empty = false;
    loop {
        let waiting = counters::waiting_on(node, member, id).await;
        // Twice, because the last messages of its clients take a moment to reach the queues.
        if std::mem::replace(&mut was_empty, waiting == Some(0)) && was_empty {
            return Ok(());
        }
        if env::now() >= deadline && !was_empty {
            let count = waiting.map_or_else(|| "an unknown number of".to_owned(), |count| count.to_string());
            let message = format!(
                "{count} flow messages are still buffered on {name} and would be lost with it; see `rookery \
                 flow ls`. Fix the target if a flow reports an error, then repeat the request"
            );
            return Err(ApiError::new(ErrorKind::Unsafe, message));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Removes this node from the cluster. If there are flows, it first disconnects its clients and hands over what waits for
/// the flows; if that fails, it serves clients again.
pub(super) async fn leave(node: &Arc<Node>, member: &Member) -> Result<(), ApiError> {
    let (id, name) = (node.id(), &node.info().name);
    if member.broker.state().settings().flows(None, 1).is_empty() {
        return Ok(member.raft.leave().await?);
    }
    member.raft.change(Change::CheckRemoval(id)).await?;
    let before = member.broker.state().cluster().draining(id);
    propose_drain(member, id, name, Some(Drain { rate_per_s: *Drain::RATES.end(), for_good: true })).await?;
    let left = async {
        let deadline = env::now() + LEAVE_TIMEOUT;
        let clients = || member.broker.state().cluster().claims_of(id);
        loop {
            let before = clients();
            match wait_until_drained(member, id, name, LEAVE_TIMEOUT).await {
                Err(error) if error.kind == ErrorKind::Timeout && clients() < before => {}
                drained => break drained?,
            }
        }
        wait_until_handed_over(node, member, id, name, deadline.max(env::now() + HAND_OVER_MIN)).await?;
        Ok(member.raft.leave().await?)
    };
    let left = left.await;
    if left.is_err() {
        propose_drain(member, id, name, before).await?;
    }
    left
}

/// The listeners for clients on all live nodes.
pub async fn listeners(State(node): State<Arc<Node>>) -> Reply<ListenerList> {
    let member = member_of(&node)?;
    let names = Names::new(&member);
    let live_nodes = names.0.keys().copied();
    let (answers, unanswered) =
        ask::<Vec<ListenerInfo>>(&node, &member, live_nodes, &Question::Listeners).await;
    let mut listeners: Vec<ListenerInfo> = answers.into_iter().flat_map(|(_, listeners)| listeners).collect();
    listeners.sort_by(|a, b| (&a.node, &a.name).cmp(&(&b.node, &b.name)));
    Ok(Json(ListenerList { listeners, unanswered: names.of_all(unanswered) }))
}

/// The listeners for clients on this node.
pub fn listeners_here(node: &Node) -> Vec<ListenerInfo> {
    let config = node.config();
    let listeners = node.mqtt().listeners().into_iter().map(|(address, options)| ListenerInfo {
        node: node.info().name.clone(),
        name: options.name().to_owned(),
        address: address.to_string(),
        url: client_url(node, address, &options),
        require_client_cert: config
            .listeners
            .all()
            .any(|listener| listener.name() == options.name() && listener.requires_client_cert()),
        connections: options.share.clients().into(),
        connections_max: options.share.connections_max(),
        accept_rate_per_s: options.share.accept_rate().map(|rate| rate.per_s()),
        durability: options.durability.name().to_owned(),
        proxy_protocol: options.proxies.is_some(),
    });
    listeners.collect()
}

fn client_url(node: &Node, bound: SocketAddr, options: &ListenerOptions) -> String {
    let mut address = node.config().advertised(bound);
    let alias = if bound.ip().is_loopback() { "localhost" } else { node.info().name.as_str() };
    // Clients verify the host against the certificate, which rarely lists the bind address.
    if let Some(host) =
        options.acceptor.as_ref().and_then(|tls| tls.valid_host(&[address.host.as_str(), alias]))
    {
        address.host = host;
    }
    let secure = if options.acceptor.is_some() { "s" } else { "" };
    match options.kind {
        Kind::Tcp => format!("mqtt{secure}://{address}"),
        Kind::WebSocket => format!("ws{secure}://{address}/mqtt"),
    }
}
