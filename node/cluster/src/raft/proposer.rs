//! Gets this node's commands into the log, and reports their outcomes.
//!
//! Nobody waits for an answer from the leader: a pack is done when this node itself applies it. After any failure (a
//! new leader, a lost connection, a refused write), everything is sent again in order, from the oldest pack that was
//! not applied. `apply` accepts only the next sequence number of an origin, so nothing happens twice or out of order.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::type_config::alias::OneshotReceiverOf;
use parking_lot::Mutex;
use rookery_proto::consensus as pb;
use state::{At, Command, Epoch, LogIndex, NodeId, NodeInfo, Outcome};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tracing::{debug, error};
use util::durations::Durations;
use util::env;

use super::proposal_queue::{ProposalQueue, Resend, STALL};
use super::scope::scoped;
use super::types::{Packed, TypeConfig};
use super::window::MAX_PACKS;
use super::wire::{GROUP, WIRE_VERSION};
use super::{Abandoned, Applied, Consensus, Done, Load, Observer, Persisted, Propose, StillNeeded, network};
use crate::peer::Channels;

/// Pause after a stream to the leader ended or could not be opened.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Packs that the stream to the leader holds before it counts as stuck.
const STREAM_QUEUE: usize = 2 * MAX_PACKS;

/// Where packs are sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Route {
    pub term: u64,
    pub leader: Option<NodeId>,
}

/// Accepts this node's commands, see [`Propose`]. Cheap to clone.
#[derive(Clone)]
pub struct Proposer(Arc<Inner>);

/// Runs all callbacks that waited for the same flush of the log.
pub type RunPersisted = fn(Vec<Persisted>);

struct Inner {
    me: NodeId,
    run_persisted: RunPersisted,
    queue: Mutex<ProposalQueue>,
    wake: Notify,
    /// See [`Propose::set_feature_level`].
    feature_level: AtomicU32,
    /// Some command was proposed with a [`Persisted`] callback.
    asks_for_persisted: AtomicBool,
    /// No pack is sent. Only a simulation sets it.
    is_stalled: AtomicBool,
}

impl Proposer {
    /// Accepts commands once an epoch has begun.
    pub fn new(me: NodeId, run_persisted: RunPersisted) -> Self {
        Self(Arc::new(Inner {
            me,
            run_persisted,
            queue: Mutex::new(ProposalQueue::new(me)),
            wake: Notify::new(),
            feature_level: AtomicU32::new(0),
            asks_for_persisted: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
        }))
    }

    /// Begins a new epoch of this node. Its first pack is `NodeUp{info}`. Waiters of older commands are called on this
    /// thread, and told that the outcome is unknown. The returned receiver gets the index at which `NodeUp` was applied
    /// here.
    pub fn begin_epoch(&self, epoch: Epoch, info: NodeInfo) -> tokio::sync::oneshot::Receiver<LogIndex> {
        let (up, receiver) = tokio::sync::oneshot::channel();
        let done: Done = Box::new(move |result| {
            if let Ok(applied) = result {
                // The receiver may be gone.
                let _ = up.send(applied.at.index);
            }
        });
        let first = Command::NodeUp { info }.encode();
        let abandoned = self.0.queue.lock().begin_epoch(epoch, first, done);
        abandon(abandoned);
        self.0.wake.notify_one();
        receiver
    }

    /// Ends this node's epoch: nothing more is accepted or sent. Waiters are called on this thread.
    pub fn close(&self) {
        let abandoned = self.0.queue.lock().close();
        abandon(abandoned);
        self.0.wake.notify_one();
    }

    /// While paused, commands are refused as if no epoch was open. Those accepted before are still applied.
    pub(super) fn set_paused(&self, resting: bool) {
        self.0.queue.lock().paused = resting;
    }

    /// While stalled, commands are accepted but not sent, as if they were queued behind bulk traffic.
    #[cfg(feature = "simulation")]
    pub fn set_stalled(&self, is_stalled: bool) {
        self.0.is_stalled.store(is_stalled, Ordering::Relaxed);
        self.0.wake.notify_one();
    }

    /// The observer for the state machine. This node's commands complete in it, before the state is flushed.
    pub fn observer(&self) -> Observer {
        let proposer = self.clone();
        Box::new(move |at, seq, outcomes, took| {
            if at.origin == proposer.0.me {
                proposer.applied(at, seq, outcomes, took);
            }
        })
    }

    /// Whether [`Self::persisted`] must be called once a pack of this origin is on this node's disk.
    pub fn asks_for(&self, origin: NodeId) -> bool {
        origin == self.0.me && self.0.asks_for_persisted.load(Ordering::Relaxed)
    }

    /// Call this when one of this node's packs is on its disk.
    pub fn persisted(&self, epoch: Epoch, seq: u64) {
        let persisted = self.0.queue.lock().persisted(epoch, seq);
        (self.0.run_persisted)(persisted);
    }

    /// Times from packing this node's commands to applying them here.
    pub fn commits(&self) -> Durations {
        self.0.queue.lock().commits().clone()
    }

    /// Commands that wait to be sent or applied.
    pub fn waiting(&self) -> usize {
        self.0.queue.lock().commands()
    }

    /// The memory of those commands.
    pub fn memory_bytes(&self) -> u64 {
        self.0.queue.lock().memory_bytes() as u64
    }

    /// The queue is congested beyond this size.
    pub fn set_max_bytes(&self, bytes: usize) {
        self.0.queue.lock().max_bytes = bytes;
    }

    /// Sends packs until the task is aborted.
    pub(super) async fn run(self, raft: Consensus, channels: Channels, mut route: watch::Receiver<Route>) {
        let mut sender = Sender {
            writes: Writes::new(raft),
            channels,
            me: self.0.me,
            route: Route::default(),
            stream: None,
        };
        let mut retry_at: Option<env::Instant> = None;
        loop {
            let now = env::now();
            if retry_at.is_some_and(|at| at <= now) {
                retry_at = None;
            }
            let current = *route.borrow_and_update();
            if current != sender.route {
                sender.set_route(current);
                self.0.queue.lock().send_all_again(now);
                retry_at = None;
            }
            let mut wait_until = retry_at;
            if retry_at.is_none() && current.leader.is_some() && !self.0.is_stalled.load(Ordering::Relaxed) {
                let (batch, next) = self.0.queue.lock().next_packs(now);
                wait_until = next;
                for pack in batch {
                    if !sender.send(pack).await {
                        sender.disconnect();
                        self.0.queue.lock().send_all_again(now);
                        retry_at = Some(now + RETRY_PAUSE);
                        wait_until = retry_at;
                        break;
                    }
                }
            }
            tokio::select! {
                () = self.0.wake.notified() => {}
                changed = route.changed() => if changed.is_err() { return },
                () = sender.ended() => {
                    debug!("the leader is temporarily not accepting packs");
                    sender.disconnect();
                    self.0.queue.lock().send_all_again(env::now());
                    retry_at = Some(env::now() + RETRY_PAUSE);
                }
                () = env::until(wait_until) => {
                    if self.0.queue.lock().stalled(env::now()) {
                        debug!("no pack was applied for {STALL:?}; resending all");
                        sender.disconnect();
                        self.0.queue.lock().send_all_again(env::now());
                    }
                }
            }
        }
    }

    fn applied(&self, at: At, seq: u64, outcomes: Option<Vec<Outcome>>, took: Duration) {
        let Some(outcomes) = outcomes else {
            let resend = self.0.queue.lock().refused(at.epoch, seq);
            if resend == Resend::Now {
                self.0.wake.notify_one();
            }
            return;
        };
        let (waiters, wake) = {
            let mut queue = self.0.queue.lock();
            queue.apply_time.observe(outcomes.len(), took);
            let waiters = queue.applied(at.epoch, seq, env::now());
            (waiters, queue.has_more())
        };
        if wake {
            self.0.wake.notify_one();
        }
        let Some(waiters) = waiters else { return };
        if waiters.len() != outcomes.len() {
            error!(
                "pack {seq} has {} commands but {} outcomes; reporting the outcomes as unknown",
                waiters.len(),
                outcomes.len()
            );
            return abandon(waiters);
        }
        for (done, outcome) in waiters.into_iter().zip(outcomes) {
            done(Ok(Applied { at, outcome }));
        }
    }
}

/// Whether the sender must be woken; or the waiter of a refused command.
type Pushed = Result<bool, Done>;

fn abandon(waiters: Vec<Done>) {
    for done in waiters {
        done(Err(Abandoned));
    }
}

impl Proposer {
    fn push(
        &self,
        command: &Command,
        done: Done,
        push: impl FnOnce(&mut ProposalQueue, Vec<u8>, Done) -> Pushed,
    ) {
        let encoded = match command.encode_for(self.0.feature_level.load(Ordering::Acquire)) {
            Ok(encoded) => encoded,
            Err(e) => {
                error!("cannot propose a command: {e}");
                return done(Err(Abandoned));
            }
        };
        let pushed = push(&mut self.0.queue.lock(), encoded, done);
        match pushed {
            Ok(true) => self.0.wake.notify_one(),
            Ok(false) => {}
            Err(done) => done(Err(Abandoned)),
        }
    }
}

impl Propose for Proposer {
    /// While no epoch is open, `done` is called immediately, on this thread.
    fn propose(&self, command: Command, done: Done) {
        self.push(&command, done, |queue, encoded, done| queue.push(encoded, None, done));
    }

    fn set_feature_level(&self, level: u32) {
        self.0.feature_level.store(level, Ordering::Release);
    }

    fn propose_persisted(&self, command: Command, persisted: Persisted, done: Done) {
        self.0.asks_for_persisted.store(true, Ordering::Relaxed);
        self.push(&command, done, |queue, encoded, done| queue.push(encoded, Some(persisted), done));
    }

    fn propose_while(&self, command: Command, needed: StillNeeded, done: Done) {
        let now = env::now();
        self.push(&command, done, |queue, encoded, done| queue.push_while(encoded, needed, done, now));
    }

    fn propose_deferred(&self, command: Command, done: Done) {
        self.push(&command, done, ProposalQueue::push_deferred);
    }

    fn flush_deferred(&self) {
        if !self.0.queue.lock().is_empty() {
            self.0.wake.notify_one();
        }
    }

    fn is_congested(&self) -> bool {
        self.0.queue.lock().is_congested()
    }

    fn load(&self) -> Load {
        let queue = self.0.queue.lock();
        Load {
            fill: queue.congestion(),
            apply_ms: queue.apply_time.estimate_ms(queue.commands()),
            is_backlogged: queue.is_backlogged(),
            commit_latency: queue.last_latency,
        }
    }

    fn is_saturated(&self) -> bool {
        self.0.queue.lock().is_saturated()
    }
}

/// Sends packs on the current route: into this node's own log, or over a stream to the leader.
struct Sender {
    writes: Writes,
    channels: Channels,
    me: NodeId,
    route: Route,
    stream: Option<Stream>,
}

struct Stream {
    packs: mpsc::Sender<pb::Proposal>,
    task: JoinHandle<()>,
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Sender {
    fn set_route(&mut self, route: Route) {
        self.disconnect();
        self.route = route;
    }

    fn disconnect(&mut self) {
        self.stream = None;
        self.writes.clear();
    }

    /// Resolves when the stream to the leader has ended, or this node's log has refused a pack.
    async fn ended(&mut self) {
        match &mut self.stream {
            // A failure of the task ends the stream as well.
            Some(stream) => drop((&mut stream.task).await),
            None => self.writes.refused().await,
        }
    }

    /// Sends a pack; `false`: that is not possible now.
    async fn send(&mut self, pack: Bytes) -> bool {
        let Some(leader) = self.route.leader else { return false };
        if leader == self.me {
            return self.writes.write(Packed(pack)).await;
        }
        if self.stream.is_none() {
            self.stream = self.open(leader);
        }
        let Some(stream) = &self.stream else { return false };
        stream.packs.try_send(pb::Proposal { wire: WIRE_VERSION, group: GROUP, pack }).is_ok()
    }

    fn open(&self, leader: NodeId) -> Option<Stream> {
        let mut client = network::client(self.channels.consensus(leader)?);
        let channels = self.channels.clone();
        let (packs, queue) = mpsc::channel(STREAM_QUEUE);
        let task = env::spawn(async move {
            let refused = match client.propose(ReceiverStream::new(queue)).await {
                Ok(answers) => {
                    let mut answers = answers.into_inner();
                    loop {
                        match answers.message().await {
                            Ok(Some(_)) => {}
                            Ok(None) => return,
                            Err(status) => break status,
                        }
                    }
                }
                Err(status) => status,
            };
            channels.note_refusal(leader, &refused);
            debug!("node {leader:016x} is no longer accepting proposals: {}", refused.message());
        });
        Some(Stream { packs, task })
    }
}

/// Appends packs in order, and notices when one is refused because leadership moves or has moved.
pub(super) struct Writes {
    raft: Consensus,
    under_way: FuturesUnordered<OneshotReceiverOf<TypeConfig, ClientWriteResult<TypeConfig>>>,
}

impl Writes {
    pub(super) fn new(raft: Consensus) -> Self {
        Self { raft, under_way: FuturesUnordered::new() }
    }

    /// Forgets the packs in flight.
    pub(super) fn clear(&mut self) {
        self.under_way.clear();
    }

    /// Whether the pack was queued; `false`: Raft has stopped.
    pub(super) async fn write(&mut self, pack: Packed) -> bool {
        let (responder, outcome) = ProgressResponder::complete_only();
        let queued = scoped(self.raft.client_write_ff(pack, Some(responder))).await.is_ok();
        if queued {
            self.under_way.push(outcome);
        }
        queued
    }

    /// Resolves when one of the packs was refused, and never otherwise. Later ones may have been accepted.
    pub(super) async fn refused(&mut self) {
        loop {
            match self.under_way.next().await {
                Some(Ok(Ok(_))) => {}
                Some(_) => return,
                None => std::future::pending().await,
            }
        }
    }
}
