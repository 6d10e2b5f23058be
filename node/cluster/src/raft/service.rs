//! The Raft service for the other nodes.

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use openraft::RaftState;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest};
use openraft::type_config::alias::SnapshotOf;
use rookery_proto::consensus as pb;
use rookery_proto::consensus::consensus_server::{Consensus as Service, ConsensusServer};
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};
use tracing::{info, warn};
use util::env;

use super::append_pipeline::append_all;
use super::change::Change;
use super::codec::{LogId, Vote};
use super::deferred_answers::defer_answers;
use super::discovery::Twin;
use super::install_progress::InstallStage;
use super::node::{ChangeError, Node};
use super::proposer::Writes;
use super::scope::scoped;
use super::transfer::{Damaged, Sink};
use super::types::{Packed, SnapshotData, TypeConfig};
use super::watchdog;
use super::wire::{self, Malformed};
use crate::peer::{
    Admit, Caller, CallerRun, CheckCapacity, MAX_MESSAGE_BYTES, Member, NotAdmitted, PeerId, Verifier,
    caller_address, keys_server, membership_server,
};

/// The Raft routes, for members only, and the route for joining. Others may be added.
pub fn routes(node: &Node, verifier: &Verifier, check_capacity: CheckCapacity) -> Routes {
    let removed = node.clone_weak();
    verifier.refuse_removed(std::sync::Arc::new(move |id| {
        removed.get().is_some_and(|node| node.membership().is_removed(id))
    }));
    let server = ConsensusServer::new(Handler { node: node.clone() })
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let keys = keys_server(node.channels().identity().keyring.clone());
    let joining = membership_server(node.channels().identity().clone(), check_capacity, admit(node));
    Routes::new(InterceptedService::new(server, verifier.clone()))
        .add_service(InterceptedService::new(keys, verifier.clone()))
        .add_service(InterceptedService::new(watchdog::server(node.watchdog().clone()), verifier.clone()))
        .add_service(joining)
}

/// Makes a joining node a learner, whichever member it asks.
fn admit(node: &Node) -> Admit {
    let node = node.clone_weak();
    std::sync::Arc::new(move |joiner| {
        let node = node.get();
        Box::pin(async move {
            let stopping = || NotAdmitted::Unavailable("this node is stopping".to_owned());
            let node = node.ok_or_else(stopping)?;
            node.change(Change::Add(joiner.clone())).await.map_err(|error| match error {
                ChangeError::Refused(why) => NotAdmitted::Unfit(why),
                error => NotAdmitted::Unavailable(error.to_string()),
            })?;
            let mut members = node.members();
            // This member may not have applied the change yet.
            if members.iter().all(|m| m.node != joiner.node) {
                members.push(joiner);
            }
            Ok(members)
        })
    })
}

struct Handler {
    node: Node,
}

impl Handler {
    /// Whether this node may exchange Raft messages with the caller.
    fn admit<T>(&self, request: &Request<T>) -> impl Future<Output = Result<(), Status>> + use<T> {
        let (node, caller, run) = (self.node.clone(), PeerId::of(request), CallerRun::of(request));
        async move {
            node.channels().introductions().admit(caller?, run).await?;
            if node.rejoin().is_incomplete() { Err(incomplete()) } else { Ok(()) }
        }
    }

    /// Leaders of feature level 10 rely on a follower not to vote against them soon, even if it restarts.
    fn may_vote(&self, leader_asks_for_it: bool) -> Result<(), Status> {
        if leader_asks_for_it || !self.node.leadership().may_have_heard_a_leader() {
            return Ok(());
        }
        Err(Status::unavailable("this node has just started, and may have followed a leader before"))
    }

    fn own_vote(&self) -> Vote {
        self.node.raft().server_metrics().borrow_watched().vote
    }

    /// Whether this node follows the sender already, and has the entries that a snapshot covers on disk. Installing it
    /// would end this node's epoch, and with it all connections, for nothing.
    async fn needs_no_snapshot(&self, vote: Vote, last: Option<LogId>) -> Result<bool, Status> {
        let Some(last) = last else { return Ok(false) };
        let has_it = move |state: &RaftState<TypeConfig>| {
            *state.vote_ref() == vote && state.log_ids.get(last.index) == Some(last)
        };
        let has_it = self.node.raft().with_raft_state(has_it).await.map_err(stopped)?;
        // The leader counts the entries as stored here.
        Ok(has_it && self.node.log().synced().await.is_ok())
    }

    /// Stores the chunks of a snapshot of `size` bytes durably.
    async fn receive_snapshot(
        &self,
        size: u64,
        first: pb::SnapshotChunk,
        mut rest: Streaming<pb::SnapshotChunk>,
    ) -> Result<SnapshotData, Status> {
        let damaged = |e: Damaged| Status::data_loss(e.to_string());
        let meter = self.node.install_progress().begin(InstallStage::Receiving, size);
        let folder = self.node.config().incoming_dir.as_deref();
        let mut sink = Sink::create(folder, size).await.map_err(|e| damaged(e.into()))?;
        let mut next = Some(first);
        while let Some(chunk) = next {
            sink.write(&chunk).await.map_err(damaged)?;
            meter.add(chunk.data.len());
            next = rest.message().await?;
        }
        sink.finish().await.map_err(damaged)
    }
}

fn incomplete() -> Status {
    Status::unavailable("this node cannot vote or append: its Raft log is incomplete")
}

fn stopped(e: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("Raft has stopped on this node: {e}"))
}

#[tonic::async_trait]
impl Service for Handler {
    async fn vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteResponse>, Status> {
        self.admit(&request).await?;
        self.may_vote(request.get_ref().leadership_transfer)?;
        let request = wire::vote_request_in(request.into_inner(), self.own_vote())?;
        let answer = scoped(self.node.raft().vote(request)).await.map_err(stopped)?;
        let heard_ago_ms = Some(self.node.leadership().heard.ago_ms(env::boot_ms()));
        Ok(Response::new(pb::VoteResponse { heard_ago_ms, ..wire::vote_response_out(&answer) }))
    }

    async fn pre_vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteResponse>, Status> {
        self.admit(&request).await?;
        self.may_vote(false)?;
        let request = wire::vote_request_in(request.into_inner(), self.own_vote())?;
        let answer = scoped(self.node.raft().pre_vote(request)).await.map_err(stopped)?;
        Ok(Response::new(wire::vote_response_out(&answer)))
    }

    type AppendStream = BoxStream<'static, Result<pb::AppendResponse, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        self.admit(&request).await?;
        let node = self.node.clone();
        let requests = stream::unfold((request.into_inner(), node), |(mut incoming, node)| async move {
            // The end of a connection is not worth a report: the leader opens another.
            let message = incoming.message().await.ok().flatten()?;
            if node.rejoin().is_incomplete() {
                return None;
            }
            let now_ms = env::boot_ms();
            node.leadership().heard.record(now_ms);
            node.watchdog().record_append(now_ms);
            match wire::append_in(message) {
                Ok(request) => Some((request, (incoming, node))),
                Err(e) => {
                    warn!("refused an append stream: {e}");
                    None
                }
            }
        });
        let answers = defer_answers(requests.boxed(), |requests| {
            append_all(self.node.raft().clone(), requests).boxed()
        });
        let answers = answers.map(|answer| match answer {
            Ok(answer) => Ok(append_answer(&answer)),
            Err(fatal) => Err(stopped(fatal)),
        });
        Ok(Response::new(answers.boxed()))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Result<Response<pb::SnapshotResponse>, Status> {
        self.admit(&request).await?;
        let from = PeerId::of(&request)?;
        let mut chunks = request.into_inner();
        let mut first = chunks.message().await?.ok_or(Malformed::Missing("a first chunk"))?;
        let header = first.header.take().ok_or(Malformed::Missing("a header"))?;
        let size = header.size;
        let (vote, meta) = wire::snapshot_header_in(header)?;
        if self.needs_no_snapshot(vote, meta.last_log_id).await? {
            info!("this node is already up to date with the snapshot from node {from:016x}");
            return Ok(Response::new(pb::SnapshotResponse { vote: Some(wire::vote_out(&vote)) }));
        }
        info!("receiving a snapshot of {size} bytes from node {from:016x}");
        let received = self.receive_snapshot(size, first, chunks).await;
        let failure = received.as_ref().err().map(|status| status.message().to_owned());
        self.node.install_progress().set_failure(failure);
        let data = received?;
        let leftover = match &data {
            SnapshotData::File(path) => Some(path.clone()),
            SnapshotData::Memory(_) => None,
        };
        self.node.leadership().heard.record(env::boot_ms());
        let snapshot: SnapshotOf<TypeConfig, SnapshotData> =
            SnapshotOf::<TypeConfig, _> { meta, snapshot: data };
        let installed = scoped(self.node.raft().install_full_snapshot(vote, snapshot)).await;
        if let Some(path) = leftover {
            // If the state machine uses the file, it has renamed it.
            drop(tokio::fs::remove_file(path).await);
        }
        let answer = installed.map_err(stopped)?;
        Ok(Response::new(pb::SnapshotResponse { vote: Some(wire::vote_out(&answer.vote)) }))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderResponse>, Status> {
        self.admit(&request).await?;
        let request = request.into_inner();
        wire::check(request.wire, request.group)?;
        // The other voters then hold an election.
        if request.to == self.node.id() && self.node.watchdog().is_outlier() {
            return Err(Status::unavailable("this node is stalled, and declines leadership"));
        }
        let request = TransferLeaderRequest::new(
            wire::vote_in(request.from_leader)?,
            request.to,
            request.last_log.map(wire::log_id_in),
        );
        let answer = scoped(self.node.raft().handle_transfer_leader(request)).await.map_err(stopped)?;
        use pb::transfer_leader_response::Refused;
        let refused = match answer {
            Ok(()) => None,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                Some(Refused::VoteChanged(pb::VoteChanged {
                    expected: Some(wire::vote_out(&expected)),
                    actual: Some(wire::vote_out(&actual)),
                }))
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                Some(Refused::LogNotFlushed(pb::LogNotFlushed {
                    expected: expected.as_ref().map(wire::log_id_out),
                    actual: actual.as_ref().map(wire::log_id_out),
                }))
            }
        };
        Ok(Response::new(pb::TransferLeaderResponse { refused }))
    }

    type ProposeStream = BoxStream<'static, Result<pb::ProposalTaken, Status>>;

    async fn propose(
        &self,
        request: Request<Streaming<pb::Proposal>>,
    ) -> Result<Response<Self::ProposeStream>, Status> {
        let taking = take_proposals(self.node.clone(), request.into_inner());
        Ok(Response::new(stream::once(taking).boxed()))
    }

    async fn hello(&self, request: Request<pb::HelloRequest>) -> Result<Response<pb::HelloResponse>, Status> {
        let from = PeerId::of(&request)?;
        let (run, addr) = (CallerRun::of(&request), caller_address(&request).unwrap_or_default().to_owned());
        let caller = Caller::of(&request);
        let request = request.into_inner();
        wire::check(request.wire, request.group)?;
        let expected_voters = self.node.voters().expected_voters(from).unwrap_or(0);
        let (mut known, mut twin) = (None, String::new());
        if let (Some(run), Some(memory)) = (run, request.known) {
            match self.node.discovery().on_greeting(from, run, &addr, memory.into()).await {
                Ok(memory) => {
                    known = Some(memory.into());
                    self.node.voters().set_zone(from, request.zone);
                    if let Some(caller) = caller {
                        self.node.channels().recent_ips().add(from, caller.from.ip());
                    }
                }
                Err(Twin { address }) => twin = address,
            }
        }
        // In this order: a snapshot invalidates the completeness before it counts as applied.
        let (applied, replica) = (self.node.applied_index(), &self.node.group().replica);
        let completeness = if request.recheck { replica.recheck().await } else { replica.completeness() };
        let channels = self.node.channels();
        let status = self.node.status();
        let identity = channels.identity();
        let name = status.members().find(|m| m.node == identity.node).map(|m| m.name.clone());
        Ok(Response::new(pb::HelloResponse {
            is_writing_snapshot: self.node.snapshots().writing,
            me: Some(pb::Member {
                node: identity.node,
                name: name.unwrap_or_default(),
                peer_addr: identity.advertised.clone(),
                zone: self.node.config().zone.clone(),
            }),
            leader: status.leader.unwrap_or(0),
            // Only addresses that are newer than those in the caller's own log.
            members: status
                .members()
                .filter_map(|m| {
                    Some(Member { peer_addr: channels.self_reported_address(m.node)?, ..m.clone() })
                })
                .map(Into::into)
                .collect(),
            trouble: self.node.trouble().unwrap_or_default(),
            applied: Some(applied),
            wall_ms: Some(env::wall_ms()),
            completeness: Some(completeness.into()),
            expected_voters: expected_voters as u32,
            run: channels.introductions().run(),
            known,
            twin,
            ips: status
                .members()
                .filter_map(|m| {
                    Some(pb::MemberIp { node: m.node, ip: channels.recent_ips().newest(m.node)?.to_string() })
                })
                .collect(),
        }))
    }

    async fn change(
        &self,
        request: Request<pb::ChangeRequest>,
    ) -> Result<Response<pb::ChangeResponse>, Status> {
        let request = request.into_inner();
        wire::check(request.wire, request.group)?;
        let answer = match self.node.change_here(request.try_into()?).await {
            Ok(()) => pb::ChangeResponse::default(),
            Err(ChangeError::NotLeader(leader)) => pb::ChangeResponse {
                not_leader: true,
                leader: leader.unwrap_or(0),
                ..pb::ChangeResponse::default()
            },
            Err(e) => pb::ChangeResponse {
                refused: e.to_string(),
                unfinished: matches!(e, ChangeError::Unfinished(_)),
                ..pb::ChangeResponse::default()
            },
        };
        Ok(Response::new(answer))
    }
}

/// Appends the proposals in order. If one cannot be appended, all later ones are refused as well, because an origin's
/// packs count only in order.
async fn take_proposals(
    node: Node,
    mut proposals: Streaming<pb::Proposal>,
) -> Result<pb::ProposalTaken, Status> {
    let moved = || Status::unavailable("this node is not the leader");
    let mut count = 0;
    let route = node.route();
    let mut writes = Writes::new(node.raft().clone());
    loop {
        let proposal = tokio::select! {
            proposal = proposals.message() => proposal?,
            () = writes.refused() => return Err(moved()),
        };
        let Some(proposal) = proposal else { return Ok(pb::ProposalTaken { count }) };
        wire::check(proposal.wire, proposal.group)?;
        if route.borrow().leader != Some(node.id())
            || !writes.write(Packed(wire::unpinned(proposal.pack))).await
        {
            return Err(moved());
        }
        count += 1;
    }
}

fn append_answer(answer: &AppendResult<TypeConfig>) -> pb::AppendResponse {
    use pb::append_response::Result as Answer;
    let result = match answer {
        Ok(matched) => Answer::Matched(pb::Matched { id: matched.as_ref().map(wire::log_id_out) }),
        Err(AppendError::Conflict { log_id, .. }) => Answer::Conflict(wire::log_id_out(log_id)),
        Err(AppendError::HigherVote(vote)) => Answer::HigherVote(wire::vote_out(vote)),
    };
    pb::AppendResponse { result: Some(result) }
}
