//! The planned handover: empties the buffers of flows, retires the cluster, and waits until its log is archived.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use broker::audit;
use server::archive::{Archive, Error, HandoverId, check_restorable, is_handed_over};
use server::{Member, Node};
use state::{ArchiveCommand, Drain, NodeId};
use tracing::warn;
use util::env;

use super::archive::{check_current, configured, propose, status};
use super::flows::counters::Buffered;
use super::live::vitals::Vitals;
use super::nodes::propose_drain;
use crate::ErrorKind;
use crate::archive::{ArchiveHandedOver, ArchiveHandoverRequest};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::inquiry::Question;
use crate::members::{Names, member_of};
use crate::request::{Optional, Reply, run_to_completion};

const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the buffers may fail to shrink, and a node to apply the retirement.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Retires the cluster, and returns when its whole log is archived. Can be repeated.
pub async fn hand_over(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Optional(request): Optional<ArchiveHandoverRequest>,
) -> Reply<ArchiveHandedOver> {
    // This can take minutes, and a caller that gives up meanwhile does not expect the cluster to stop.
    let checked = check_archive(&node).await;
    run_to_completion(async move {
        let handed_over = async {
            checked?;
            let member = member_of(&node)?;
            let archive = configured(&node)?.archive();
            Handover { node: &node, member: &member, archive, force: request.force }.run().await
        };
        audit::noted(&caller.name, "archive_handover", &request, handed_over.await)
    })
    .await
}

async fn check_archive(node: &Node) -> Result<(), ApiError> {
    let archive = configured(node)?.archive();
    let member = member_of(node)?;
    if member.is_retired() {
        return Ok(());
    }
    check_restorable(&member, archive).await.map_err(|error| match error {
        Error::Gap(what) => ApiError::new(
            ErrorKind::Conflict,
            format!("{what}; retry after the next verification, or run `rookery archive reset` first"),
        ),
        error => unavailable(error),
    })
}

fn unavailable(error: Error) -> ApiError {
    ApiError::new(ErrorKind::Unavailable, error.to_string())
}

struct Handover<'a> {
    node: &'a Node,
    member: &'a Member,
    archive: &'a Archive,
    force: bool,
}

impl Handover<'_> {
    async fn run(&self) -> Result<ArchiveHandedOver, ApiError> {
        if !self.member.is_retired() {
            self.retire().await?;
        }
        self.wait_until_archived().await?;
        let left = self.confirm_buffers().await?;
        if let Some(left) = &left
            && !self.force
        {
            let what = format!(
                "the cluster has stopped serving and its log is archived, but {left}. Keep these nodes running \
                 until their flows have sent the rest, and repeat the handover; a promotion now would lack it"
            );
            return Err(ApiError::new(ErrorKind::Unsafe, what));
        }
        Ok(ArchiveHandedOver { status: status(self.node), warnings: Vec::from_iter(left) })
    }

    fn has_flows(&self) -> bool {
        !self.member.broker.state().settings().flows(None, 1).is_empty()
    }

    /// If this fails, the cluster serves as before.
    async fn retire(&self) -> Result<(), ApiError> {
        check_current(self.node)?;
        let mut drained = Vec::new();
        let retired = async {
            if self.has_flows() {
                match self.move_buffers(&mut drained).await {
                    Err(error) if !self.force => return Err(error),
                    // `confirm_buffers` reports what is left.
                    Ok(()) | Err(_) => {}
                }
            }
            propose(self.node, ArchiveCommand::Retire).await
        };
        let retired = retired.await;
        // This node's epoch ends with the command, which may abandon the outcome.
        if retired.is_ok() || self.member.is_retired() {
            return Ok(());
        }
        for (id, name, before) in drained {
            if propose_drain(self.member, id, &name, before).await.is_err() {
                warn!(node = %name, "cannot end the drain of a failed handover; run `rookery node undrain`");
            }
        }
        retired
    }

    /// Drains all nodes for good, which moves their buffers into the replicated queues of the flows. Adds each node to
    /// `drained`, with its previous drain.
    async fn move_buffers(&self, drained: &mut Vec<(NodeId, String, Option<Drain>)>) -> Result<(), ApiError> {
        let live = Names::new(self.member);
        if !self.force {
            // Before any client is disconnected in vain.
            let buffered = Buffered::count(self.node, self.member, &Names::of_members(self.member)).await;
            if !buffered.unknown.is_empty() {
                return Err(refusal(&Buffered { nodes: Vec::new(), ..buffered }));
            }
        }
        let mut ids = live.ids();
        // The leader last: with no successor left, it keeps the leadership and its upload.
        let leader = self.member.raft.leader();
        ids.sort_by_key(|id| Some(*id) == leader);
        let drain = Drain { rate_per_s: *Drain::RATES.end(), for_good: true };
        for &id in &ids {
            let before = self.member.broker.state().cluster().draining(id);
            drained.push((id, live.of(id), before));
            propose_drain(self.member, id, &live.of(id), Some(drain)).await?;
        }
        for &id in &ids {
            // Connections, not claims: the reader of a flow's source keeps its claim while all nodes drain.
            if !self.reaches(id, DISCONNECT_TIMEOUT, |vitals| vitals.clients == 0).await {
                let what = format!("{} has not disconnected its clients; repeat the handover", live.of(id));
                return Err(ApiError::new(ErrorKind::Timeout, what));
            }
        }
        let buffered = self.wait_until_empty(&live).await;
        if buffered.is_empty() { Ok(()) } else { Err(refusal(&buffered)) }
    }

    /// Waits for as long as the buffers shrink, and returns what is left.
    async fn wait_until_empty(&self, nodes: &Names) -> Buffered {
        let mut least = u64::MAX;
        let mut deadline = env::now() + STALL_TIMEOUT;
        let mut was_empty = false;
        loop {
            let buffered = Buffered::count(self.node, self.member, nodes).await;
            if buffered.total() < least {
                least = buffered.total();
                deadline = env::now() + STALL_TIMEOUT;
            }
            // Empty twice, because a message takes a moment to reach its buffer.
            let is_settled = if buffered.is_empty() { was_empty } else { env::now() >= deadline };
            if is_settled {
                return buffered;
            }
            was_empty = buffered.is_empty();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn wait_until_archived(&self) -> Result<(), ApiError> {
        let uploaded = async {
            loop {
                match is_handed_over(self.member, self.archive).await {
                    Ok(true) => return Ok(()),
                    Err(Error::Refused(what)) => return Err(ApiError::new(ErrorKind::Conflict, what)),
                    Ok(false) | Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
                }
            }
        };
        tokio::time::timeout(UPLOAD_TIMEOUT, uploaded).await.unwrap_or_else(|_| {
            let what = "the cluster has stopped serving, but its log is not fully archived: do not promote yet. Check \
                        the leader's log and repeat the handover, or serve again with `rookery cluster recover`";
            Err(ApiError::new(ErrorKind::Timeout, what))
        })
    }

    /// Counts again, because the API, sources and other flows could publish until the retirement. Writes the receipt
    /// that a promotion looks for, or returns what is left.
    async fn confirm_buffers(&self) -> Result<Option<String>, ApiError> {
        let handover = HandoverId {
            cluster: self.member.channels.identity().cluster.to_string(),
            index: self.member.broker.state().cluster().archive().requested_at,
        };
        if !self.has_flows() || self.archive.has_receipt(&handover).await.map_err(unavailable)? {
            return Ok(None);
        }
        let mut members = Names::of_members(self.member);
        let mut lagging = Vec::new();
        for id in members.ids() {
            // Until a node has applied the retirement, earlier entries can still add to its buffers.
            if !self.reaches(id, STALL_TIMEOUT, |vitals| vitals.applied >= handover.index).await {
                lagging.extend(members.0.remove(&id));
            }
        }
        let mut buffered = self.wait_until_empty(&members).await;
        buffered.unknown.extend(lagging);
        if !buffered.is_empty() {
            return Ok(Some(buffered.to_string()));
        }
        self.archive.write_receipt(&handover).await.map_err(unavailable)?;
        Ok(None)
    }

    /// Whether a node's vitals meet a condition in time. False at once if the node does not answer.
    async fn reaches(&self, id: NodeId, timeout: Duration, holds: impl Fn(&Vitals) -> bool) -> bool {
        let deadline = env::now() + timeout;
        while let Some(vitals) = self.vitals(id).await {
            if holds(&vitals) {
                return true;
            }
            if env::now() >= deadline {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        false
    }

    async fn vitals(&self, id: NodeId) -> Option<Vitals> {
        if id == self.node.id() {
            return Some(Vitals::local(self.node, self.member));
        }
        serde_json::from_slice(&self.member.channels.inquire(id, &Question::Vitals).await.ok()?).ok()
    }
}

fn refusal(buffered: &Buffered) -> ApiError {
    let what = format!(
        "{buffered}, and the standby would lack them. Start every member and fix what `rookery flow ls` reports, or \
         use --force to leave them behind"
    );
    ApiError::new(ErrorKind::Unsafe, what)
}
