//! How a leader treats answers that arrive late, as after a pause of its process.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use openraft::ChangeMembers;
use rookery_proto::consensus as pb;
use rookery_proto::consensus::consensus_server::{Consensus, ConsensusServer};
use state::Command;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};
use util::env;

use super::cluster_tests::TestNode;
use super::{ChangeError, NodeConfig};
use crate::peer::testing::identity;
use crate::peer::{self, Member};

const PATIENCE: Duration = Duration::from_secs(20);

/// A follower whose answers the test sends.
struct Follower {
    asked: mpsc::UnboundedSender<Asked>,
    streams: AtomicU64,
}

/// What the leader sent it.
struct Asked {
    stream: u64,
    request: pb::AppendRequest,
    to: mpsc::UnboundedSender<Result<pb::AppendResponse, Status>>,
}

impl Asked {
    /// Answers like a follower that has the whole log.
    fn answer(&self) {
        let last = self.request.entries.last().map_or(self.request.prev_log, |entry| entry.id);
        let result = pb::append_response::Result::Matched(pb::Matched { id: last });
        // The leader may have given up waiting.
        drop(self.to.send(Ok(pb::AppendResponse { result: Some(result) })));
    }
}

fn none<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("not asked of this follower"))
}

#[tonic::async_trait]
impl Consensus for Follower {
    type AppendStream = BoxStream<'static, Result<pb::AppendResponse, Status>>;
    type ProposeStream = BoxStream<'static, Result<pb::ProposalTaken, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let (mut requests, asked) = (request.into_inner(), self.asked.clone());
        let stream = self.streams.fetch_add(1, Ordering::Relaxed);
        let (to, answers) = mpsc::unbounded_channel();
        env::spawn(async move {
            while let Ok(Some(request)) = requests.message().await {
                if asked.send(Asked { stream, request, to: to.clone() }).is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(UnboundedReceiverStream::new(answers).boxed()))
    }

    async fn vote(&self, _: Request<pb::VoteRequest>) -> Result<Response<pb::VoteResponse>, Status> {
        none()
    }

    async fn pre_vote(&self, _: Request<pb::VoteRequest>) -> Result<Response<pb::VoteResponse>, Status> {
        none()
    }

    async fn snapshot(
        &self,
        _: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Result<Response<pb::SnapshotResponse>, Status> {
        none()
    }

    async fn transfer_leader(
        &self,
        _: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderResponse>, Status> {
        none()
    }

    async fn propose(
        &self,
        _: Request<Streaming<pb::Proposal>>,
    ) -> Result<Response<Self::ProposeStream>, Status> {
        none()
    }

    async fn hello(&self, _: Request<pb::HelloRequest>) -> Result<Response<pb::HelloResponse>, Status> {
        none()
    }

    async fn change(&self, _: Request<pb::ChangeRequest>) -> Result<Response<pb::ChangeResponse>, Status> {
        none()
    }
}

/// Node 1 leads; node 2 is the other voter.
struct Pair {
    leader: TestNode,
    asked: mpsc::UnboundedReceiver<Asked>,
}

impl Pair {
    async fn start() -> Self {
        let leader = TestNode::start(1, NodeConfig::default()).await;
        assert!(leader.node.initialize(leader.member.clone()).await.expect("alone"));
        leader.up().await;
        let listener = peer::listen("127.0.0.1:0").await.expect("a port");
        let addr = listener.local_addr().expect("bound").to_string();
        let (sender, asked) = mpsc::unbounded_channel();
        let follower = ConsensusServer::new(Follower { asked: sender, streams: AtomicU64::new(0) });
        let incoming = peer::incoming(listener, identity(2, &addr).keyring);
        env::spawn(async move { peer::serve(Routes::new(follower), incoming, std::future::pending()).await });
        let mut pair = Self { leader, asked };
        let node = pair.leader.node.clone();
        let joined = async move {
            node.membership().add_learner(Member { node: 2, name: "n2".to_owned(), peer_addr: addr }).await?;
            node.membership().commit(ChangeMembers::AddVoterIds(BTreeSet::from([2])), true).await
        };
        pair.followed(joined).await.expect("votes");
        pair
    }

    /// The follower answers immediately until `done` completes.
    async fn followed<T>(&mut self, done: impl Future<Output = T>) -> T {
        let answering = async {
            while let Some(asked) = self.asked.recv().await {
                asked.answer();
            }
            unreachable!("the leader runs")
        };
        let either = async {
            tokio::select! {
                done = done => done,
                never = answering => never,
            }
        };
        tokio::time::timeout(PATIENCE, either).await.expect("in time")
    }

    /// The next `wanted` request. Others are answered if `well`.
    async fn next(&mut self, well: bool, wanted: impl Fn(&Asked) -> bool) -> Asked {
        let found = async {
            loop {
                let asked = self.asked.recv().await.expect("the leader runs");
                if wanted(&asked) {
                    return asked;
                }
                if well {
                    asked.answer();
                }
            }
        };
        tokio::time::timeout(PATIENCE, found).await.expect("in time")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_to_an_older_request_does_not_confirm_the_leader() {
    let mut pair = Pair::start().await;
    // Two entries arrive. Their answers are delayed.
    let mut late = Vec::new();
    for n in 1..=2 {
        drop(pair.leader.propose(Command::Tick { elapsed_ms: n }));
        late.push(pair.next(true, |asked| !asked.request.entries.is_empty()).await);
    }
    let committed = late[0].request.entries[0].id;
    let stream = late[0].stream;

    // From now on the follower answers no new request, as if it followed another leader.
    let node = pair.leader.node.clone();
    let round = env::spawn(async move { node.leadership().quorum_round().await });
    pair.next(false, |_| true).await;
    // The first answer commits an entry, and the leader tells the follower so.
    late[0].answer();
    let told = |asked: &Asked| asked.stream == stream && asked.request.leader_commit == committed;
    pair.next(false, told).await;
    // The second answer is for the same log position as that request.
    late[1].answer();
    assert_eq!(round.await.expect("ends"), Err(ChangeError::NoLeader));

    let node = pair.leader.node.clone();
    pair.followed(async move { node.leadership().quorum_round().await })
        .await
        .expect("the follower answers again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_confirm_the_leader_only_if_they_are_answered() {
    let mut pair = Pair::start().await;
    let node = pair.leader.node.clone();
    pair.followed(async move { node.leadership().heartbeat_round().await })
        .await
        .expect("the follower answers");
    // Nobody answers any more.
    assert_eq!(pair.leader.node.leadership().heartbeat_round().await, Err(ChangeError::NoLeader));
}
