//! The side of every node: renews its lease, and waits until the others have applied an entry.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_proto::peer::lease_client::LeaseClient;
use rookery_proto::peer::{LeaseAnswer, LeaseGrant, LeaseRequest};
use state::{Epoch, LogIndex, NodeId};
use tokio::sync::{Notify, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tracing::{debug, info, warn};
use util::batch::WriteBatch;
use util::durations::Durations;
use util::env::{self, Instant, PauseWitnesses};

use super::deadline::{Deadline, Moment};
use super::read_index::ReadIndexRequests;
use super::service::Core;
use super::{Everywhere, LeaseHost, LeaseService, LeaseTimes};
use crate::peer::Dial;
use crate::peer::backoff::Backoff;

#[cfg(any(test, feature = "testing"))]
mod testing;

/// Pause after a refusal, whose reason may be gone soon.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// If a renewal is not answered by then, the node opens another stream.
const ANSWER_TIMEOUT_MS: u64 = 700;
const OPEN_TIMEOUT: Duration = Duration::from_millis(700);
const FIRST_PAUSE_MS: u64 = 20;
const LAST_PAUSE_MS: u64 = 160;
/// Requests that may wait in a stream before the node opens another one.
const REQUEST_QUEUE: usize = 64;

/// This node's lease.
pub struct Lease {
    deadline: Deadline,
    applied: watch::Sender<LogIndex>,
    min_applied: AtomicU64,
    wake: Notify,
    /// An entry was applied that others may wait for.
    urgent: AtomicBool,
    renew_now: AtomicBool,
    state: Mutex<State>,
    reads: ReadIndexRequests,
    waits: Durations,
}

/// Keeps a [`Lease`] valid.
struct RenewalTask {
    lease: Arc<Lease>,
    host: Arc<dyn LeaseHost>,
    times: LeaseTimes,
    dial: Arc<dyn Dial>,
    core: Arc<Core>,
}

#[derive(Default)]
struct State {
    /// The last epoch of this node that is known to have ended.
    ended: Option<Epoch>,
    waiters: BTreeMap<(LogIndex, u64), Waiter>,
    next_waiter: u64,
}

struct Waiter {
    since: Instant,
    done: Everywhere,
}

impl Lease {
    /// A lease that is not valid before [`Self::start`]. `witnesses` show, besides the clock, that this machine was paused.
    pub fn new(witnesses: PauseWitnesses) -> Arc<Self> {
        Arc::new(Self {
            deadline: Deadline::new(witnesses),
            applied: watch::channel(0).0,
            min_applied: AtomicU64::new(0),
            wake: Notify::new(),
            urgent: AtomicBool::new(false),
            renew_now: AtomicBool::new(false),
            state: Mutex::default(),
            reads: ReadIndexRequests::default(),
            waits: Durations::default(),
        })
    }

    /// Renews the lease on the current runtime until `shutdown` becomes true or is dropped. Returns the leader's side;
    /// mount it behind the [`Verifier`](crate::peer::Verifier).
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn start(
        self: &Arc<Self>,
        host: Arc<dyn LeaseHost>,
        dial: Arc<dyn Dial>,
        times: LeaseTimes,
        shutdown: watch::Receiver<bool>,
    ) -> LeaseService {
        debug_assert!(times.are_consistent());
        let core = Core::new(host.clone(), times, self.applied_watch());
        let renewal = RenewalTask { lease: self.clone(), host, times, dial, core: core.clone() };
        let both = (core.clone().run(shutdown.clone()), renewal.run(shutdown.clone()));
        // One task, because both wake up together.
        env::spawn(async move { tokio::join!(both.0, both.1) });
        LeaseService::new(core, shutdown)
    }

    /// Whether this node may acknowledge: no leader declares it down before its lease ends. Call this immediately
    /// before each acknowledgement. Takes no lock.
    pub fn is_valid(&self) -> bool {
        self.deadline.is_ahead()
    }

    /// The moment of `env::boot_ms` at which the lease expires, unless it is renewed. It may be lost earlier.
    pub fn runs_out_ms(&self) -> u64 {
        self.deadline.runs_out_ms()
    }

    /// Records that the log has been applied up to `index`, the local state included. Call this after each batch,
    /// from the thread that applies, and after a snapshot was installed. `urgent`: somebody may wait until the
    /// entries are applied everywhere, so they are reported immediately.
    pub fn applied(&self, index: LogIndex, urgent: bool) {
        self.applied.send_if_modified(|applied| {
            let news = *applied < index;
            *applied = index.max(*applied);
            news
        });
        if urgent {
            self.urgent.store(true, Ordering::Release);
            self.wake.notify_one();
        }
    }

    /// Watches the index that was last passed to [`Self::applied`].
    pub fn applied_watch(&self) -> watch::Receiver<LogIndex> {
        self.applied.subscribe()
    }

    /// Calls `done` with true when every live node has applied `index`, or with false if this node's epoch ends
    /// before. Only nodes that were live at `index` count, since later ones serve only after they have applied it.
    /// `done` gets true only while the lease is valid: otherwise this epoch may have ended, and its routes be gone.
    /// It is called immediately on this thread if the answer is known, and otherwise from a task. The wait is bounded
    /// by the lease, because a node that does not apply is declared down.
    pub fn when_applied_everywhere(&self, index: LogIndex, done: Everywhere) {
        let is_first = {
            let mut state = self.state.lock();
            if self.min_applied() >= index && self.is_valid() {
                drop(state);
                self.waits.observe(Duration::ZERO);
                return done(true);
            }
            let is_first = state.waiters.first_key_value().is_none_or(|((first, _), _)| index < *first);
            let number = state.next_waiter;
            state.next_waiter += 1;
            state.waiters.insert((index, number), Waiter { since: env::now(), done });
            is_first
        };
        // Later indexes are requested when the leader has answered the first.
        if is_first {
            self.wake.notify_one();
        }
    }

    /// How long [`Self::when_applied_everywhere`] took until it reported true.
    pub fn waits(&self) -> &Durations {
        &self.waits
    }

    /// The index up to which every live node has applied the log, as far as this node knows.
    pub fn min_applied(&self) -> LogIndex {
        self.min_applied.load(Ordering::Acquire)
    }

    /// Raft's ReadIndex: waits until this node has applied everything that was committed before the call. Returns false
    /// if there is no leader to ask, or the stream to it ends first.
    pub async fn catch_up(&self) -> bool {
        let Some(told) = self.reads.push() else { return false };
        self.wake.notify_one();
        let Ok(committed) = told.await else { return false };
        self.applied_watch().wait_for(|applied| *applied >= committed).await.is_ok()
    }

    /// Renews immediately. Call this when the leader has changed, or when this node's epoch has just begun.
    pub fn poke(&self) {
        self.renew_now.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    /// Ends this node's `epoch`: the lease ends immediately, and all waiters get false. The lease of a newer epoch
    /// begins with its first renewal, once the host reports that epoch.
    pub fn end_epoch(&self, epoch: Epoch) {
        let waiters = {
            let mut state = self.state.lock();
            state.ended = state.ended.max(Some(epoch));
            self.deadline.end();
            std::mem::take(&mut state.waiters)
        };
        self.complete(waiters, false);
    }

    fn advance(&self, min_applied: LogIndex) {
        let before = {
            let _state = self.state.lock();
            self.min_applied.fetch_max(min_applied, Ordering::AcqRel)
        };
        if before < min_applied {
            self.tell_ready();
        }
    }

    /// Calls the waiters whose index is applied everywhere, if the lease is valid. Without a lease, the leader's
    /// answer may be old.
    fn tell_ready(&self) {
        let ready = {
            let mut state = self.state.lock();
            if !self.is_valid() {
                return;
            }
            let min_applied = self.min_applied.load(Ordering::Acquire);
            let later = state.waiters.split_off(&(min_applied.saturating_add(1), 0));
            std::mem::replace(&mut state.waiters, later)
        };
        self.complete(ready, true);
    }

    fn complete(&self, waiters: BTreeMap<(LogIndex, u64), Waiter>, everywhere: bool) {
        if waiters.is_empty() {
            return;
        }
        let _turn = WriteBatch::begin();
        for Waiter { since, done } in waiters.into_values() {
            if everywhere {
                self.waits.observe(since.elapsed());
            }
            done(everywhere);
        }
    }

    /// The index to wait for next; 0: none.
    fn want(&self) -> LogIndex {
        let state = self.state.lock();
        let min_applied = self.min_applied.load(Ordering::Acquire);
        let mut unknown = state.waiters.range((min_applied.saturating_add(1), 0)..);
        unknown.next().map_or(0, |((index, _), _)| *index)
    }
}

/// The connection to the leader, which may be this node itself.
enum LeaderStream {
    Local { core: Arc<Core>, stream: u64, grants: mpsc::Receiver<LeaseGrant> },
    Remote { requests: mpsc::Sender<LeaseRequest>, grants: Box<Streaming<LeaseGrant>> },
}

impl LeaderStream {
    /// False: the stream has ended.
    fn send(&self, request: LeaseRequest) -> bool {
        match self {
            Self::Local { core, stream, .. } => core.receive(*stream, &request),
            Self::Remote { requests, .. } => requests.try_send(request).is_ok(),
        }
    }

    async fn receive(&mut self) -> Option<LeaseGrant> {
        match self {
            Self::Local { grants, .. } => grants.recv().await,
            Self::Remote { grants, .. } => grants.message().await.ok().flatten(),
        }
    }
}

impl Drop for LeaderStream {
    fn drop(&mut self) {
        if let Self::Local { core, stream, .. } = self {
            core.close(*stream);
        }
    }
}

/// The unanswered requests of one stream.
#[derive(Default)]
struct Asked {
    /// (request, epoch, when it was sent), oldest first.
    renewals: VecDeque<(u64, Epoch, Moment)>,
    want: LogIndex,
}

impl RenewalTask {
    async fn run(self, mut shutdown: watch::Receiver<bool>) {
        tokio::select! {
            _ = shutdown.wait_for(|stop| *stop) => {}
            () = self.follow() => {}
        }
        let waiters = std::mem::take(&mut self.lease.state.lock().waiters);
        self.lease.complete(waiters, false);
        self.lease.reads.cancel();
    }

    /// Keeps a stream open to whichever node leads.
    async fn follow(&self) {
        let mut backoff = Backoff::new(FIRST_PAUSE_MS, LAST_PAUSE_MS);
        let mut next_id = 1;
        loop {
            if let Some(leader) = self.host.leader()
                && let Some(link) = self.open(leader).await
            {
                let answered = self.converse(leader, link, &mut next_id).await;
                self.lease.reads.cancel();
                if answered {
                    backoff.reset();
                }
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }

    async fn open(&self, leader: NodeId) -> Option<LeaderStream> {
        let (me, _) = self.host.me();
        if leader == me {
            let (stream, grants) = self.core.open(me)?;
            return Some(LeaderStream::Local { core: self.core.clone(), stream, grants });
        }
        let mut client = LeaseClient::new(self.dial.consensus(leader)?);
        let (requests, outgoing) = mpsc::channel(REQUEST_QUEUE);
        match tokio::time::timeout(OPEN_TIMEOUT, client.renew(ReceiverStream::new(outgoing))).await {
            Ok(Ok(response)) => {
                Some(LeaderStream::Remote { requests, grants: Box::new(response.into_inner()) })
            }
            Ok(Err(status)) => {
                // A removed learner holds no elections and may have nothing to propose. Then this is its only call.
                self.dial.note_refusal(leader, &status);
                debug!("node {leader:016x} is not granting leases: {}", status.message());
                None
            }
            Err(_) => None,
        }
    }

    /// Renews and reports over one stream until it breaks or another node leads. Returns true if there was any answer.
    async fn converse(&self, leader: NodeId, mut link: LeaderStream, next_id: &mut u64) -> bool {
        let mut asked = Asked::default();
        let mut answered = false;
        // With every tick a renewal is due. The check whether the leader has changed comes with it; most often the node
        // is told so ([`Lease::poke`]).
        let mut ticks = env::ticks(Duration::from_millis(self.times.renew_ms));
        ticks.tick().await;
        let mut is_due = true;
        let mut retry_at = None;
        // A new leader knows nothing of what was reported to the last one.
        let mut report = true;
        loop {
            if self.host.leader() != Some(leader) {
                return answered;
            }
            let now = self.lease.deadline.now();
            let now_ms = now.ms;
            if asked.renewals.front().is_some_and(|(_, _, sent)| now_ms > sent.ms + ANSWER_TIMEOUT_MS) {
                debug!("node {leader:016x} is not responding to lease renewals");
                return answered;
            }
            let epoch = self.current_epoch();
            if let Some(epoch) = epoch {
                let poked = self.lease.renew_now.swap(false, Ordering::AcqRel);
                report |= self.lease.urgent.swap(false, Ordering::AcqRel);
                let renewal = ((std::mem::take(&mut is_due) || poked) && self.host.may_renew()).then(|| {
                    *next_id += 1;
                    *next_id
                });
                let want = self.lease.want();
                let read_index = self.lease.reads.next_request();
                let applied = *self.lease.applied.borrow();
                let request =
                    LeaseRequest { epoch, renewal: renewal.unwrap_or(0), applied, want, read_index };
                if renewal.is_some() || report || want != asked.want || read_index != 0 {
                    if let Some(id) = renewal {
                        asked.renewals.push_back((id, epoch, now));
                    }
                    if !link.send(request) {
                        return answered;
                    }
                    asked.want = want;
                    report = false;
                }
            }
            tokio::select! {
                grant = link.receive() => match grant {
                    Some(grant) => {
                        answered = true;
                        retry_at = self.granted(&grant, &mut asked).map(|pause| env::now() + pause).or(retry_at);
                    }
                    None => return answered,
                },
                () = self.lease.wake.notified() => {}
                _ = ticks.tick() => is_due = true,
                () = env::until(retry_at) => (is_due, retry_at) = (true, None),
            }
        }
    }

    /// Handles an answer. After a refusal, returns the pause before asking again.
    fn granted(&self, grant: &LeaseGrant, asked: &mut Asked) -> Option<Duration> {
        self.lease.advance(grant.min_applied);
        self.lease.reads.receive(grant);
        if asked.want <= grant.min_applied {
            asked.want = 0;
        }
        if grant.renewal == 0 {
            return None;
        }
        let mut renewed = None;
        // Answers come in order, so the leader has dropped any earlier request.
        while let Some(front) = asked.renewals.front().filter(|(id, ..)| *id <= grant.renewal).copied() {
            asked.renewals.pop_front();
            renewed = Some(front).filter(|(id, ..)| *id == grant.renewal);
        }
        let (_, epoch, sent) = renewed?;
        if grant.answer == LeaseAnswer::Granted as i32 {
            // Before the lease is valid, so that no client is served by an uncorrected clock.
            if let Some((arrived_ms, answered_ms)) = grant.arrived_clock_ms.zip(grant.answered_clock_ms) {
                let round_trip_ms = env::boot_ms().saturating_sub(sent.ms);
                self.host.leader_clock(answered_ms..=arrived_ms.saturating_add(round_trip_ms));
            }
            self.renewed(epoch, sent);
            self.lease.tell_ready();
            return None;
        }
        let answer = LeaseAnswer::try_from(grant.answer).unwrap_or(LeaseAnswer::None);
        if matches!(answer, LeaseAnswer::DeclaredDown | LeaseAnswer::NotLive) {
            self.declared_down(epoch);
        }
        match answer {
            LeaseAnswer::DeclaredDown | LeaseAnswer::Lagging => {
                warn!("the leader refused to renew this node's lease: {}", answer.as_str_name());
            }
            _ => debug!("the leader refused to renew this node's lease: {}", answer.as_str_name()),
        }
        Some(RETRY_PAUSE)
    }

    /// The lease counts from when its renewal was sent.
    fn renewed(&self, epoch: Epoch, sent: Moment) {
        let state = self.lease.state.lock();
        // The epoch may have ended before the answer arrived.
        if state.ended.is_some_and(|ended| ended >= epoch) {
            return;
        }
        let was_over = self.lease.deadline.extend(sent, self.times.fence_ms);
        drop(state);
        if was_over {
            info!("this node holds a lease");
            self.host.regained();
        }
    }

    /// Ends the lease of an epoch that the leader has declared down, whatever the clock says. The clock may have
    /// stopped while this machine was paused.
    fn declared_down(&self, epoch: Epoch) {
        let state = self.lease.state.lock();
        if state.ended < Some(epoch) && self.host.me().1 == epoch {
            self.lease.deadline.end();
        }
    }

    /// This node's current epoch, unless it is known to have ended.
    fn current_epoch(&self) -> Option<Epoch> {
        let (_, epoch) = self.host.me();
        (self.lease.state.lock().ended < Some(epoch)).then_some(epoch)
    }
}
