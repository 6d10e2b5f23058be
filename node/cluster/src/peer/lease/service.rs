//! The leader's side: receives requests, and answers with grants.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use rookery_proto::peer::lease_server::{Lease as LeaseRpc, LeaseServer};
use rookery_proto::peer::{LeaseAnswer, LeaseGrant, LeaseRequest, ReadIndex};
use state::{Epoch, LogIndex, NodeId};
use tokio::sync::{Notify, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use tracing::{info, warn};
use util::env;

use super::{LeaseHost, LeaseTimes, Live, Refusal, Renewal, Round, Table};
use crate::peer::PeerId;

/// How often the leader checks for expired leases, and every node whether it leads. The leader checks earlier when a
/// lease is about to expire.
const CHECK_INTERVAL_MS: u64 = 250;
/// Time limit for a quorum round. A later answer could not save a lease any more.
const ROUND_TIMEOUT: Duration = Duration::from_millis(1000);
/// Grants that may wait in one stream. If its node does not read them, the stream is closed.
const GRANT_QUEUE: usize = 64;
/// Renewals of one stream that may wait for a round. For one more, the oldest is dropped.
const MAX_WAITING: usize = 4;

/// The leader's work. Idle while this node does not lead.
pub(super) struct Core {
    host: Arc<dyn LeaseHost>,
    times: LeaseTimes,
    applied: watch::Receiver<LogIndex>,
    lead: Mutex<Option<Lead>>,
    round: Notify,
    read_round: Notify,
    next_stream: AtomicU64,
}

/// One term as the leader.
struct Lead {
    term: u64,
    table: Table,
    streams: BTreeMap<u64, Renewer>,
    /// Requests that arrived since the last round began. The next round answers them all.
    waiting: Vec<Waiting>,
    min_applied: LogIndex,
}

struct Renewer {
    node: NodeId,
    /// The stream's node waits for this index; 0: for nothing.
    want: LogIndex,
    /// Its newest unanswered request for the commit index; 0: none. An answer covers the earlier ones too.
    read_index: u64,
    to: mpsc::Sender<LeaseGrant>,
}

struct Waiting {
    stream: u64,
    id: u64,
    renewal: Renewal,
    arrived_clock_ms: Option<u64>,
}

/// A reading of the host's values. Taken under the lock, so that an older reading is never used after a newer one.
struct View {
    now_ms: u64,
    term: Option<u64>,
    /// Read before `live`, so that every epoch that began up to here is in `live` or has ended.
    applied: LogIndex,
    live: Vec<Live>,
    committed: LogIndex,
}

impl Core {
    pub(super) fn new(
        host: Arc<dyn LeaseHost>,
        times: LeaseTimes,
        applied: watch::Receiver<LogIndex>,
    ) -> Arc<Self> {
        Arc::new(Self {
            host,
            times,
            applied,
            lead: Mutex::new(None),
            round: Notify::new(),
            read_round: Notify::new(),
            next_stream: AtomicU64::new(0),
        })
    }

    /// A node's stream begins; `None` when this node does not lead.
    pub(super) fn open(&self, node: NodeId) -> Option<(u64, mpsc::Receiver<LeaseGrant>)> {
        let mut guard = self.lead.lock();
        let view = self.view();
        let lead = self.current(&mut guard, &view)?;
        let id = self.next_stream.fetch_add(1, Ordering::Relaxed);
        let (to, grants) = mpsc::channel(GRANT_QUEUE);
        // A node has one stream. An older one belongs to a dead connection that was not noticed yet.
        lead.streams.retain(|_, renewer| renewer.node != node);
        lead.streams.insert(id, Renewer { node, want: 0, read_index: 0, to });
        Some((id, grants))
    }

    pub(super) fn close(&self, stream: u64) {
        if let Some(lead) = self.lead.lock().as_mut() {
            lead.streams.remove(&stream);
        }
    }

    /// Handles a request of the stream. Returns false when the stream has ended.
    pub(super) fn receive(&self, stream: u64, request: &LeaseRequest) -> bool {
        let mut guard = self.lead.lock();
        let view = self.view();
        let Some(lead) = self.current(&mut guard, &view) else { return false };
        let Some(renewer) = lead.streams.get_mut(&stream) else { return false };
        renewer.want = request.want;
        renewer.read_index = renewer.read_index.max(request.read_index);
        // A request whose round has failed is tried again with the next renewal.
        if renewer.read_index != 0 {
            self.read_round.notify_one();
        }
        let node = renewer.node;
        lead.table.report(node, request.epoch, request.applied);
        lead.advance(&view);
        if request.renewal != 0 {
            self.host.renewal_arrived(node);
            let renewal =
                Renewal { node, epoch: request.epoch, applied: request.applied, arrived_ms: view.now_ms };
            let mine = lead.waiting.iter().filter(|w| w.stream == stream).count();
            if mine >= MAX_WAITING
                && let Some(oldest) = lead.waiting.iter().position(|w| w.stream == stream)
            {
                lead.waiting.remove(oldest);
            }
            let arrived_clock_ms = self.host.clock_ms();
            lead.waiting.push(Waiting { stream, id: request.renewal, renewal, arrived_clock_ms });
            self.round.notify_one();
        }
        true
    }

    /// Checks the leases and answers renewals until `shutdown`.
    pub(super) async fn run(self: Arc<Self>, mut shutdown: watch::Receiver<bool>) {
        tokio::select! {
            _ = shutdown.wait_for(|stop| *stop) => {}
            () = self.look() => {}
            () = self.rounds() => {}
            () = self.read_rounds() => {}
        }
        *self.lead.lock() = None;
    }

    async fn look(&self) {
        let mut ticks = env::ticks(Duration::from_millis(CHECK_INTERVAL_MS));
        let mut expires_in_ms = u64::MAX;
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = tokio::time::sleep(Duration::from_millis(expires_in_ms)), if expires_in_ms < CHECK_INTERVAL_MS => {}
            }
            expires_in_ms = u64::MAX;
            let mut guard = self.lead.lock();
            let view = self.view();
            let Some(lead) = self.current(&mut guard, &view) else { continue };
            lead.advance(&view);
            match lead.table.first_expiry_ms() {
                Some(at_ms) if at_ms <= view.now_ms => self.round.notify_one(),
                Some(at_ms) => expires_in_ms = at_ms - view.now_ms,
                None => {}
            }
        }
    }

    /// Makes one quorum round at a time. Requests that arrive during a round wait for the next one, which serves them
    /// all. Most of them are in no hurry, and wait for a heartbeat.
    async fn rounds(&self) {
        loop {
            self.round.notified().await;
            let Some((term, waiting, is_urgent)) = self.take_waiting() else { continue };
            let began_ms = env::boot_ms();
            let round = if is_urgent { self.host.quorum_round() } else { self.host.heartbeat_round() };
            let asked = tokio::time::timeout(ROUND_TIMEOUT, round).await;
            let round = Round { began_ms, succeeded: asked.unwrap_or(false) };
            for (node, epoch) in self.settle(term, &waiting, round) {
                warn!("node {node:016x} epoch {epoch} has not renewed its lease: declared down");
                self.host.propose_down(node, epoch, term);
            }
        }
    }

    /// Answers requests for the commit index once a quorum has confirmed this leader: one that was deposed would name
    /// an index that is out of date. They have rounds of their own, because those of renewals wait for a heartbeat.
    async fn read_rounds(&self) {
        loop {
            self.read_round.notified().await;
            let Some((term, reads)) = self.lead.lock().as_ref().map(|lead| (lead.term, lead.reads())) else {
                continue;
            };
            if reads.is_empty() || !self.host.term_applied() {
                continue;
            }
            let committed = self.host.committed();
            if tokio::time::timeout(ROUND_TIMEOUT, self.host.quorum_round()).await != Ok(true) {
                continue;
            }
            let mut guard = self.lead.lock();
            let view = self.view();
            if let Some(lead) = self.current(&mut guard, &view).filter(|lead| lead.term == term) {
                reads
                    .into_iter()
                    .for_each(|(stream, id)| lead.answer_read(stream, ReadIndex { id, committed }));
            }
        }
    }

    /// The term, the requests for the next round, and whether that is urgent.
    fn take_waiting(&self) -> Option<(u64, Vec<Waiting>, bool)> {
        let mut guard = self.lead.lock();
        let lead = guard.as_mut()?;
        let waiting = std::mem::take(&mut lead.waiting);
        let is_urgent = lead.table.is_urgent(env::boot_ms(), waiting.iter().map(|w| &w.renewal));
        Some((lead.term, waiting, is_urgent))
    }

    /// Answers the requests that waited for the round. Returns the epochs to end. Only a leader that a quorum has just
    /// confirmed may end any, because one that slept or was cut off sees all leases expired.
    fn settle(&self, term: u64, waiting: &[Waiting], round: Round) -> Vec<(NodeId, Epoch)> {
        let mut guard = self.lead.lock();
        let view = self.view();
        let ready = self.host.term_applied();
        let Some(lead) = self.current(&mut guard, &view).filter(|lead| lead.term == term) else {
            return Vec::new();
        };
        let answers: Vec<_> =
            waiting.iter().map(|w| (w, lead.table.renew(view.now_ms, ready, &w.renewal, &round))).collect();
        if round.succeeded {
            lead.table.confirm(view.now_ms);
        }
        lead.advance(&view);
        let answered_clock_ms = self.host.clock_ms();
        for (waiting, answer) in answers {
            let grant = LeaseGrant {
                renewal: waiting.id,
                answer: wire_answer(answer) as i32,
                arrived_clock_ms: waiting.arrived_clock_ms,
                answered_clock_ms,
                ..LeaseGrant::default()
            };
            lead.send(waiting.stream, grant);
        }
        if !round.succeeded || !ready || self.host.is_stepping_down() {
            return Vec::new();
        }
        let mut down = lead.table.expired(view.now_ms);
        down.retain(|(node, epoch)| lead.table.declare_down(view.now_ms, *node, *epoch));
        down
    }

    fn view(&self) -> View {
        let applied = *self.applied.borrow();
        View {
            now_ms: env::boot_ms(),
            term: self.host.leading(),
            applied,
            live: self.host.live(),
            committed: self.host.committed(),
        }
    }

    /// The record of the current term. A new term begins with an empty record, and ends the streams of the old one,
    /// whose nodes must ask again.
    fn current<'a>(&self, lead: &'a mut Option<Lead>, view: &View) -> Option<&'a mut Lead> {
        let Some(term) = view.term else {
            *lead = None;
            return None;
        };
        if lead.as_ref().is_none_or(|lead| lead.term != term) {
            info!("granting leases in term {term}");
            let heard_ms = self.host.heard_leaders(term).unwrap_or(view.now_ms);
            *lead = Some(Lead {
                term,
                table: Table::new(view.now_ms, heard_ms, self.times),
                streams: BTreeMap::new(),
                waiting: Vec::new(),
                min_applied: 0,
            });
        }
        let lead = lead.as_mut()?;
        lead.table.observe(view.now_ms, &view.live, view.committed);
        Some(lead)
    }
}

impl Lead {
    /// Recomputes the minimum, and immediately notifies the nodes that wait for it. The others get it with their next
    /// grant.
    fn advance(&mut self, view: &View) {
        let min_applied = self.table.min_applied(&view.live).min(view.applied);
        self.min_applied = self.min_applied.max(min_applied);
        let min_applied = self.min_applied;
        let told = |renewer: &Renewer| renewer.want != 0 && renewer.want <= min_applied;
        let streams: Vec<u64> =
            self.streams.iter().filter(|(_, renewer)| told(renewer)).map(|(id, _)| *id).collect();
        for stream in streams {
            if let Some(renewer) = self.streams.get_mut(&stream) {
                renewer.want = 0;
            }
            self.send(stream, LeaseGrant::default());
        }
    }

    /// The unanswered requests for the commit index, by stream.
    fn reads(&self) -> Vec<(u64, u64)> {
        let reads = self.streams.iter().map(|(stream, renewer)| (*stream, renewer.read_index));
        reads.filter(|(_, id)| *id != 0).collect()
    }

    fn answer_read(&mut self, stream: u64, answer: ReadIndex) {
        if let Some(renewer) = self.streams.get_mut(&stream).filter(|renewer| renewer.read_index == answer.id)
        {
            renewer.read_index = 0;
        }
        self.send(stream, LeaseGrant { read_index: Some(answer), ..LeaseGrant::default() });
    }

    /// Sends a grant, with what every grant says.
    fn send(&mut self, stream: u64, mut grant: LeaseGrant) {
        (grant.min_applied, grant.serves_read_index) = (self.min_applied, true);
        if self.streams.get(&stream).is_some_and(|renewer| renewer.to.try_send(grant).is_err()) {
            self.streams.remove(&stream);
        }
    }
}

fn wire_answer(result: Result<(), Refusal>) -> LeaseAnswer {
    match result {
        Ok(()) => LeaseAnswer::Granted,
        Err(Refusal::NoQuorum) => LeaseAnswer::NoQuorum,
        Err(Refusal::NotReady) => LeaseAnswer::NotReady,
        Err(Refusal::NotLive) => LeaseAnswer::NotLive,
        Err(Refusal::DeclaredDown) => LeaseAnswer::DeclaredDown,
        Err(Refusal::Lagging) => LeaseAnswer::Lagging,
    }
}

/// The gRPC service for leases. It refuses requests while this node does not lead.
#[derive(Clone)]
pub struct LeaseService {
    core: Arc<Core>,
    shutdown: watch::Receiver<bool>,
}

impl LeaseService {
    pub(super) fn new(core: Arc<Core>, shutdown: watch::Receiver<bool>) -> Self {
        Self { core, shutdown }
    }

    /// A server that needs [`PeerId`] in each request.
    pub fn into_server(self) -> LeaseServer<Self> {
        LeaseServer::new(self)
    }
}

#[tonic::async_trait]
impl LeaseRpc for LeaseService {
    type RenewStream = Pin<Box<dyn Stream<Item = Result<LeaseGrant, Status>> + Send>>;

    async fn renew(
        &self,
        request: Request<Streaming<LeaseRequest>>,
    ) -> Result<Response<Self::RenewStream>, Status> {
        let node = PeerId::of(&request)?;
        let mut requests = request.into_inner();
        let (stream, grants) =
            self.core.open(node).ok_or_else(|| Status::unavailable("this node is not the leader"))?;
        let core = self.core.clone();
        let mut shutdown = self.shutdown.clone();
        env::spawn(async move {
            loop {
                let request = tokio::select! {
                    _ = shutdown.wait_for(|stop| *stop) => break,
                    request = requests.message() => request,
                };
                match request {
                    Ok(Some(request)) if core.receive(stream, &request) => {}
                    _ => break,
                }
            }
            core.close(stream);
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(grants).map(Ok))))
    }
}
