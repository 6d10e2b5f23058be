//! Whole nodes in one process, each with a runtime of its own, over real gRPC on loopback.

mod commands;
mod followers;
mod leaders;
mod members;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use openraft::{EntryPayload, RaftState};
use parking_lot::Mutex;
use state::{Command, Epoch, LogIndex, NodeId, NodeInfo, Outcome, Pack, PackError};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use util::env;

use super::codec::{Membership, SnapshotMeta, StoredMembership};
use super::types::TypeConfig;
use super::*;
use crate::peer::testing::{CLUSTER, authority, identity, identity_by};
use crate::peer::{self, Authority, Channels, ClusterId, Connector, JoinError, JoinToken, Member, Verifier};
use crate::store::{Identity, LogStore, MemoryDisk, MemorySync};

const PATIENCE: Duration = Duration::from_secs(20);

/// A minimal state that applies packs by their sequence numbers: the ticks of every origin, in order.
/// The installation of a snapshot does not complete while the flag is set.
#[derive(Default)]
struct Ticks(Mutex<State>, tokio::sync::watch::Sender<bool>);

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct State {
    origins: BTreeMap<NodeId, (Epoch, u64)>,
    ticks: Vec<(NodeId, u64)>,
    ballast: Vec<u8>,
    erasures: u64,
}

impl Replica for Ticks {
    fn apply(&self, _: LogIndex, _: u64, pack: Pack) -> Result<Option<Vec<Outcome>>, PackError> {
        let mut state = self.0.lock();
        let (epoch, next) = state.origins.get(&pack.origin).copied().unwrap_or_default();
        let opens = pack.seq == 0 && pack.epoch > epoch;
        if !opens && (pack.epoch != epoch || pack.seq != next) {
            return Ok(None);
        }
        state.origins.insert(pack.origin, (pack.epoch, pack.seq + 1));
        for command in &pack.commands {
            match command {
                Command::Tick { elapsed_ms } => state.ticks.push((pack.origin, *elapsed_ms)),
                Command::RouteAdd { filter } => state.ballast.extend_from_slice(filter.as_bytes()),
                _ => {}
            }
        }
        Ok(Some(vec![Outcome::Ok; pack.commands.len()]))
    }

    fn epoch_of(&self, node: NodeId) -> Epoch {
        self.0.lock().origins.get(&node).map_or(0, |(epoch, _)| *epoch)
    }

    fn flush(&self) {}

    fn fetch_messages(&self) -> futures::future::BoxFuture<'static, ()> {
        let mut is_held = self.1.subscribe();
        Box::pin(async move { drop(is_held.wait_for(|is_held| !is_held).await) })
    }

    fn erasure_mark(&self) -> Option<ErasureMark> {
        Some(ErasureMark { erasures: self.0.lock().erasures, period: 0 })
    }

    fn snapshot(&self) -> Box<dyn SnapshotView> {
        Box::new(self.0.lock().clone())
    }

    fn install(&self, _: LogIndex, from: &mut dyn io::Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes)?;
        *self.0.lock() = postcard::from_bytes(&bytes).map_err(io::Error::other)?;
        Ok(())
    }
}

impl SnapshotView for State {
    fn write(&self, to: &mut (dyn io::Write + Send)) -> io::Result<()> {
        to.write_all(&postcard::to_vec(self).map_err(io::Error::other)?)
    }
}

impl Ticks {
    fn of(&self, origin: NodeId) -> Vec<u64> {
        self.0.lock().ticks.iter().filter(|(o, _)| *o == origin).map(|(_, n)| *n).collect()
    }

    fn all(&self) -> Vec<(NodeId, u64)> {
        self.0.lock().ticks.clone()
    }
}

pub(super) struct TestNode {
    pub(super) node: Node,
    state: Arc<Ticks>,
    dials: Arc<AtomicUsize>,
    runtime: Option<Runtime>,
    pub(super) member: Member,
    up: Mutex<Option<oneshot::Receiver<LogIndex>>>,
    disk: MemoryDisk,
}

impl TestNode {
    pub(super) async fn start(id: NodeId, config: NodeConfig) -> Self {
        Self::start_on(MemoryDisk::default(), id, config, 1).await
    }

    async fn start_on(disk: MemoryDisk, id: NodeId, config: NodeConfig, epoch: Epoch) -> Self {
        Self::start_syncing(disk, MemorySync::AtOnce, id, config, epoch).await
    }

    async fn start_syncing(
        disk: MemoryDisk,
        sync: MemorySync,
        id: NodeId,
        config: NodeConfig,
        epoch: Epoch,
    ) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .expect("a runtime");
        let handle = runtime.handle().clone();
        let listener = handle.spawn(peer::listen("127.0.0.1:0")).await.expect("runs").expect("a port");
        let addr = listener.local_addr().expect("bound").to_string();
        let (me, dials) = (identity(id, &addr), Arc::new(AtomicUsize::new(0)));
        let keyring = me.keyring.clone();
        let channels = Channels::new(me, Connector::counting(&keyring, dials.clone()), handle.clone());
        let log = RaftLog::new(LogStore::in_memory(&disk, sync));
        let state = Arc::new(Ticks::default());
        let proposer = Proposer::new(id, |persisted| persisted.into_iter().for_each(|persisted| persisted()));
        let machine = Machine::open(
            state.clone(),
            Snapshots::in_memory(&disk),
            log.purged().expect("readable"),
            Some(proposer.observer()),
        )
        .expect("nothing is damaged");
        let identity = Arc::new(Identity::in_memory(&disk));
        identity.skip_epoch(epoch - 1).expect("in memory");
        identity.take_epoch().expect("in memory");
        let on_disk = (log, identity);
        let node = Node::start(config, on_disk, machine, channels.clone(), proposer.clone(), handle.clone())
            .await
            .expect("starts");
        let verifier = Verifier::new(channels);
        let routes = routes(&node, &verifier, peer::testing::any_capacity());
        let incoming = peer::incoming(listener, keyring);
        handle.spawn(async move { peer::serve(routes, incoming, std::future::pending()).await });
        let name = format!("n{id}");
        let info = NodeInfo { name: name.clone(), peer_addr: addr.clone(), ..NodeInfo::default() };
        let up = Mutex::new(Some(proposer.begin_epoch(epoch, info)));
        let member = Member { node: id, name, peer_addr: addr };
        Self { node, state, dials, runtime: Some(runtime), member, up, disk }
    }

    pub(super) async fn up(&self) {
        let up = self.up.lock().take().expect("awaited once");
        tokio::time::timeout(PATIENCE, up).await.expect("in time").expect("is up");
    }

    pub(super) fn propose(&self, command: Command) -> oneshot::Receiver<Result<Applied, Abandoned>> {
        let (tx, rx) = oneshot::channel();
        self.node.proposer().propose(command, Box::new(move |result| drop(tx.send(result))));
        rx
    }

    async fn tick(&self, n: u64) -> Applied {
        let done = tokio::time::timeout(PATIENCE, self.propose(Command::Tick { elapsed_ms: n }));
        done.await.expect("in time").expect("is called").expect("has an outcome")
    }

    /// Ends everything immediately, as a crash would.
    fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        self.kill();
    }
}

async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Three voters, the first of them leading, all up.
async fn three() -> Vec<TestNode> {
    let mut nodes = Vec::new();
    for id in 1..=3 {
        nodes.push(TestNode::start(id, NodeConfig::default()).await);
    }
    assert!(nodes[0].node.initialize(nodes[0].member.clone()).await.expect("alone"));
    assert!(!nodes[0].node.initialize(nodes[0].member.clone()).await.expect("again"));
    until("the first leads", || nodes[0].node.is_leader()).await;
    for other in &nodes[1..] {
        nodes[0].node.membership().add_learner(other.member.clone()).await.expect("added");
    }
    until("three voters", || nodes[0].node.status().voters.len() == 3 && !nodes[0].node.status().changing)
        .await;
    for node in &nodes {
        node.up().await;
    }
    nodes
}

fn leader(nodes: &[TestNode]) -> Option<usize> {
    nodes.iter().position(|n| n.runtime.is_some() && n.node.is_leader() && n.node.status().is_leader())
}

/// Five nodes in these zones, three of them voters.
async fn five(zones: [&str; 5]) -> Vec<TestNode> {
    let mut nodes = Vec::new();
    for (id, zone) in (1..=5).zip(zones) {
        let config = NodeConfig { dead_after_ms: 1_500, zone: zone.to_owned(), ..NodeConfig::default() };
        nodes.push(TestNode::start(id, config).await);
    }
    assert!(nodes[0].node.initialize(nodes[0].member.clone()).await.expect("alone"));
    until("the first leads", || nodes[0].node.is_leader()).await;
    for other in &nodes[1..] {
        nodes[0].node.membership().add_learner(other.member.clone()).await.expect("added");
    }
    for node in &nodes {
        node.up().await;
    }
    nodes
}

fn voters(node: &TestNode) -> Vec<NodeId> {
    node.node.status().voters.iter().map(|member| member.node).collect()
}
