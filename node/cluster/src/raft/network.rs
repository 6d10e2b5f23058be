//! Raft calls to the other nodes.

use std::collections::{BTreeSet, VecDeque};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use openraft::RaftNetworkFactory;
use openraft::base::BoxFuture;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
};
use openraft::raft::{
    AppendError, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse,
};
use openraft::type_config::alias::SnapshotOf;
use parking_lot::Mutex;
use rookery_proto::consensus as pb;
use rookery_proto::consensus::consensus_client::ConsensusClient;
use state::{LogIndex, NodeId};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use util::env;

use super::answers::{Answers, SentRequest};
use super::catch_up::CatchUps;
use super::codec::Vote;
use super::heard::Heard;
use super::transfer;
use super::types::{PeerNode, SnapshotData, TypeConfig};
use super::wire::{self, AppendRequest, VoteRequest, VoteResponse};
use crate::peer::{Channels, MAX_MESSAGE_BYTES, PeerChannel};

/// Pauses between attempts to reach a node that does not answer; the last one repeats.
const BACKOFF_MS: [u64; 4] = [20, 50, 100, 200];
/// Time limit for a peer to accept a new append stream, and to answer a heartbeat. The heartbeat interval, which
/// openraft suggests, would be too short on a machine that lacks CPU.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// Time limit for sending and installing a snapshot, plus a second for each `SNAPSHOT_BYTES_PER_SECOND`. Keep-alive
/// notices a dead connection much earlier.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const SNAPSHOT_BYTES_PER_SECOND: u64 = 512 << 10;

type Error = RPCError<TypeConfig>;

/// The highest commit index that this node has sent to a follower.
#[derive(Default)]
pub(super) struct AnnouncedCommit(AtomicU64);

impl AnnouncedCommit {
    /// Call this before the request is sent.
    fn record(&self, request: &AppendRequest) {
        self.0.fetch_max(request.leader_commit.map_or(0, |id| id.index), Ordering::AcqRel);
    }

    pub(super) fn index(&self) -> LogIndex {
        self.0.load(Ordering::Acquire)
    }
}

/// Aborts append streams. openraft purges no entry that an open stream has yet to send, and a member with a stalled
/// disk keeps its stream open indefinitely.
#[derive(Clone, Default)]
pub(super) struct StreamResets(watch::Sender<BTreeSet<NodeId>>);

impl StreamResets {
    pub(super) fn reset(&self, members: BTreeSet<NodeId>) {
        self.0.send_replace(members);
    }

    /// Completes at the next reset of the stream to `target`.
    async fn next(resets: &mut watch::Receiver<BTreeSet<NodeId>>, target: NodeId) -> Status {
        while resets.changed().await.is_ok() && !resets.borrow_and_update().contains(&target) {}
        Status::aborted("the append stream was reset, because it holds up a purge of the log")
    }
}

/// Creates the clients that openraft asks for.
#[derive(Clone)]
pub struct Network {
    channels: Channels,
    heard: Arc<Heard>,
    answers: Arc<Answers>,
    announced: Arc<AnnouncedCommit>,
    resets: StreamResets,
    catch_ups: Arc<CatchUps>,
}

impl Network {
    pub fn new(channels: Channels, heard: Arc<Heard>, answers: Arc<Answers>) -> Self {
        Self {
            channels,
            heard,
            answers,
            announced: Arc::default(),
            resets: StreamResets::default(),
            catch_ups: Arc::default(),
        }
    }

    pub(super) fn catch_ups(&self) -> Arc<CatchUps> {
        self.catch_ups.clone()
    }

    pub(super) fn resets(&self) -> StreamResets {
        self.resets.clone()
    }

    pub(super) fn announced(&self) -> Arc<AnnouncedCommit> {
        self.announced.clone()
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeId, node: &PeerNode) -> Peer {
        self.channels.learn_from_log(target, &node.peer_addr);
        let Self { channels, heard, answers, announced, resets, catch_ups } = self.clone();
        Peer { target, channels, heard, answers, announced, resets, catch_ups, exchange: None }
    }
}

/// openraft's client for one other node. The connection is looked up for every call, so that a changed address takes
/// effect.
pub struct Peer {
    target: NodeId,
    channels: Channels,
    heard: Arc<Heard>,
    answers: Arc<Answers>,
    announced: Arc<AnnouncedCommit>,
    resets: StreamResets,
    catch_ups: Arc<CatchUps>,
    exchange: Option<Exchange>,
}

/// An append stream for single requests, one after the other. Heartbeats are such, and a stream for each would cost
/// several times as much.
struct Exchange {
    requests: mpsc::Sender<pb::AppendRequest>,
    answers: Streaming<pb::AppendResponse>,
}

impl Peer {
    fn consensus(&self) -> Result<ConsensusClient<PeerChannel>, Error> {
        self.channels.consensus(self.target).map(client).ok_or_else(|| self.unknown())
    }

    fn unknown(&self) -> Error {
        RPCError::Unreachable(Unreachable::from_string(format!(
            "no known address for node {:016x}",
            self.target
        )))
    }

    /// Reports every failure as unreachable, because only then does openraft pause before it tries again.
    fn failed(&self, status: &Status) -> Error {
        self.channels.note_refusal(self.target, status);
        RPCError::Unreachable(Unreachable::from_string(format!(
            "node {:016x}: {}: {}",
            self.target,
            status.code(),
            status.message()
        )))
    }

    async fn call<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, Error> {
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.failed(&status)),
            Err(_) => Err(self.failed(&Status::deadline_exceeded("timed out"))),
        }
    }

    /// Sends a single request, and waits for its answer.
    async fn ask(&mut self, request: &AppendRequest) -> Result<AppendResult<TypeConfig>, Error> {
        // After a failure, or if the caller gives up, an answer may still be on its way. The stream is then dropped.
        let mut exchange = match self.exchange.take() {
            Some(exchange) => exchange,
            None => self.open_exchange().await?,
        };
        let sent = sent_now(request);
        self.announced.record(request);
        let ended = || Status::unavailable("the append stream has ended");
        exchange.requests.send(wire::append_out(request)).await.map_err(|_| self.failed(&ended()))?;
        let answer = exchange.answers.message();
        // openraft sends no further heartbeat until this one ends. Entries may take as long as the peer's disk does.
        let answer = if request.entries.is_empty() {
            let answer = tokio::time::timeout(ANSWER_TIMEOUT, answer).await;
            answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("heartbeat timed out")))
        } else {
            let mut resets = self.resets.0.subscribe();
            tokio::select! {
                biased;
                answer = answer => answer,
                reset = StreamResets::next(&mut resets, self.target) => Err(reset),
            }
        };
        let answer = answer.and_then(|answer| answer.ok_or_else(ended));
        let answer = self.answered(answer, Some(sent))?;
        if answer.is_ok() {
            self.exchange = Some(exchange);
        }
        Ok(answer)
    }

    async fn open_exchange(&self) -> Result<Exchange, Error> {
        let (requests, queue) = mpsc::channel(1);
        let mut client = self.consensus()?;
        let answers = self.call(ANSWER_TIMEOUT, client.append(ReceiverStream::new(queue))).await?;
        Ok(Exchange { requests, answers })
    }

    /// Takes the answer to a request.
    fn answered(
        &self,
        answer: Result<pb::AppendResponse, Status>,
        request: Option<SentRequest>,
    ) -> Result<AppendResult<TypeConfig>, Error> {
        let answer = answer.map_err(|status| self.failed(&status))?;
        let answer = append_answer(answer).map_err(|e| self.malformed(&e))?;
        if !matches!(answer, Err(AppendError::HigherVote(_)))
            && let Some(request) = request
        {
            self.answers.answered(self.target, request);
        }
        Ok(answer)
    }

    fn malformed(&self, e: &wire::Malformed) -> Error {
        self.failed(&Status::internal(e.to_string()))
    }
}

pub(super) fn client(channel: PeerChannel) -> ConsensusClient<PeerChannel> {
    ConsensusClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

impl NetBackoff<TypeConfig> for Peer {
    fn backoff(&self) -> Option<Backoff> {
        let last = BACKOFF_MS[BACKOFF_MS.len() - 1];
        Some(Backoff::new(BACKOFF_MS.into_iter().chain(std::iter::repeat(last)).map(Duration::from_millis)))
    }
}

impl NetVote<TypeConfig> for Peer {
    async fn vote(&mut self, rpc: VoteRequest, option: RPCOption) -> Result<VoteResponse, Error> {
        let mut client = self.consensus()?;
        let answer = self.call(option.hard_ttl(), client.vote(wire::vote_request_out(&rpc))).await?;
        // A node that does not say when it heard a leader may have heard one just now.
        let heard_ms = env::boot_ms().saturating_sub(answer.heard_ago_ms.unwrap_or(0));
        self.heard.record_voter(rpc.vote.leader_id().term, heard_ms);
        wire::vote_response_in(answer).map_err(|e| self.malformed(&e))
    }

    async fn pre_vote(&mut self, rpc: VoteRequest, option: RPCOption) -> Result<VoteResponse, Error> {
        let mut client = self.consensus()?;
        let answer = self.call(option.hard_ttl(), client.pre_vote(wire::vote_request_out(&rpc))).await?;
        wire::vote_response_in(answer).map_err(|e| self.malformed(&e))
    }
}

impl NetTransferLeader<TypeConfig> for Peer {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Error> {
        let mut client = self.consensus()?;
        let request = pb::TransferLeaderRequest {
            wire: wire::WIRE_VERSION,
            group: wire::GROUP,
            from_leader: Some(wire::vote_out(req.from_leader())),
            to: *req.to_node_id(),
            last_log: req.last_log_id().map(wire::log_id_out),
        };
        let answer =
            self.call(option.hard_ttl().max(ANSWER_TIMEOUT), client.transfer_leader(request)).await?;
        use pb::transfer_leader_response::Refused;
        Ok(match answer.refused {
            None => Ok(()),
            Some(Refused::VoteChanged(v)) => Err(TransferLeaderError::VoteChanged {
                expected: wire::vote_in(v.expected).map_err(|e| self.malformed(&e))?,
                actual: wire::vote_in(v.actual).map_err(|e| self.malformed(&e))?,
            }),
            Some(Refused::LogNotFlushed(l)) => Err(TransferLeaderError::LogNotFlushed {
                expected: l.expected.map(wire::log_id_in),
                actual: l.actual.map(wire::log_id_in),
            }),
        })
    }
}

impl NetStreamAppend<TypeConfig> for Peer {
    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, Error>>, Error>>
    where
        S: Stream<Item = AppendRequest> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            // A single request, such as a heartbeat, needs no stream of its own.
            let Some(first) = input.next().await else {
                return Ok(stream::empty().boxed());
            };
            let second = match input.next().now_or_never() {
                Some(None) => {
                    let answer = self.ask(&first).await?;
                    return Ok(stream::once(std::future::ready(Ok(answer))).boxed());
                }
                Some(second) => second,
                None => None,
            };
            let mut client = self.consensus()?;
            // Answers come in the order of the requests, one for each.
            let sent: Arc<Mutex<VecDeque<SentRequest>>> = Arc::default();
            let (sending, announced) = (sent.clone(), self.announced.clone());
            let requests = stream::iter([first].into_iter().chain(second)).chain(input).map(move |request| {
                sending.lock().push_back(sent_now(&request));
                announced.record(&request);
                wire::append_out(&request)
            });
            let answers = self.call(ANSWER_TIMEOUT, client.append(requests)).await?;
            let peer: &Self = self;
            let stream = (answers, peer.resets.0.subscribe());
            let answers = stream::unfold(stream, move |(mut answers, mut resets)| async move {
                let answer = tokio::select! {
                    biased;
                    answer = answers.next() => answer?,
                    reset = StreamResets::next(&mut resets, peer.target) => Err(reset),
                };
                Some((answer, (answers, resets)))
            });
            Ok(answers
                .map(move |answer| {
                    let request = sent.lock().pop_front();
                    peer.answered(answer, request)
                })
                .boxed())
        })
    }
}

fn sent_now(request: &AppendRequest) -> SentRequest {
    SentRequest { term: request.vote.leader_id().term, at_ms: env::boot_ms() }
}

fn append_answer(answer: pb::AppendResponse) -> Result<AppendResult<TypeConfig>, wire::Malformed> {
    use pb::append_response::Result as Answer;
    Ok(match answer.result.ok_or(wire::Malformed::Missing("a result"))? {
        Answer::Matched(m) => Ok(m.id.map(wire::log_id_in)),
        Answer::Conflict(id) => Err(AppendError::Conflict { log_id: wire::log_id_in(id), hint: None }),
        Answer::HigherVote(v) => Err(AppendError::HigherVote(wire::vote_in(Some(v))?)),
    })
}

impl NetSnapshot<TypeConfig> for Peer {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut client = client(self.channels.bulk(self.target).ok_or_else(|| self.unknown())?);
        let unreadable = |e: std::io::Error| {
            StreamingError::Unreachable(Unreachable::from_string(format!("cannot read the snapshot: {e}")))
        };
        let source = transfer::Source::open(&snapshot.snapshot).await.map_err(unreadable)?;
        let header = wire::snapshot_header_out(&vote, &snapshot.meta, source.size());
        let timeout = SNAPSHOT_TIMEOUT + Duration::from_secs(source.size() / SNAPSHOT_BYTES_PER_SECOND);
        let catch_up = self.catch_ups.begin(self.target, snapshot.meta.last_log_id.map_or(0, |id| id.index));
        // Weak, because the connection may keep the stream after the call has ended.
        let sending = Arc::downgrade(&catch_up);
        let chunks = source.chunks(header).map(move |chunk| {
            if let Some(catch_up) = sending.upgrade() {
                catch_up.started();
            }
            chunk
        });
        let call = self.call(timeout, client.snapshot(chunks));
        let answer = tokio::select! {
            answer = call => answer?,
            closed = cancel => return Err(StreamingError::Closed(closed)),
        };
        let vote = wire::vote_in(answer.vote).map_err(|e| self.malformed(&e))?;
        catch_up.installed(env::boot_ms());
        Ok(SnapshotResponse::new(vote))
    }
}
