//! This node's part in a rebalance: which clients it disconnects, and when. The state decides how many.
//!
//! The node keeps accepting connections. Refusing them would save disconnects behind a round-robin load balancer, but many
//! client libraries treat a refused CONNECT as final.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use mqtt::ReasonCode;
use session::{Cause, Conn, Reason};
use state::shared::key_of;
use state::{Command, Incarnation, RebalanceCommand, ShedOrder};
use util::env;

use crate::index::IndexLock;
use crate::log::{ChangeFailed, Proposal};
use crate::node::LocalNode;
use crate::subscribe::sources::is_of_queue;

const REASON: &str = "the cluster is rebalancing connections; reconnect";
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
const STEP_INTERVAL: Duration = Duration::from_millis(20);
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// A step that is late catches up on at most this much time.
const BURST: Duration = Duration::from_millis(100);
/// Connections that are examined in one step.
const BATCH_MAX: usize = 1_024;
/// Connections that are ranked under the state's lock, while `apply` waits.
const RANK_BATCH: usize = 256;
/// How often a node disconnects the same client ID in one rebalance.
const DISCONNECTS_PER_CLIENT_MAX: u8 = 3;
/// How often a round retries a client whose undelivered messages would be lost.
const BUSY_RETRIES_MAX: u8 = 25;
/// A clean session that is younger than this may be about to subscribe.
const SUBSCRIBE_GRACE_S: u32 = 10;
/// A session that expires sooner than this may not outlast its client's reconnect backoff.
const DURABLE_EXPIRY_S: u32 = 60;

/// What a client loses by a disconnect, least first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cost {
    Persistent,
    /// A clean session without subscriptions.
    CleanPublisher,
    /// Its will is published.
    Will,
    /// It misses what is published until it has resubscribed. So may a persistent session that is not durable.
    CleanSubscriber,
    /// Its jobs in flight run again.
    Worker,
}

/// How often each client ID was disconnected, by its hash.
type Disconnects = HashMap<u64, u8>;

struct Candidate {
    /// Weak, because the last holder of a connection closes its descriptor.
    conn: Weak<Conn>,
    /// Its session, and thus its queue, will survive the reconnect.
    is_durable: bool,
    retries: u8,
}

/// Starts and stops rebalances, and disconnects this node's clients for them.
pub struct Rebalancer {
    node: Arc<LocalNode>,
    index: Arc<IndexLock>,
    disconnected: AtomicU64,
}

impl Rebalancer {
    pub(crate) fn new(node: &Arc<LocalNode>, index: &Arc<IndexLock>) -> Arc<Self> {
        Arc::new(Self { node: node.clone(), index: index.clone(), disconnected: AtomicU64::default() })
    }

    /// Returns when all live nodes have applied the command.
    ///
    /// # Errors
    /// See [`ChangeFailed`].
    pub async fn propose(&self, command: RebalanceCommand) -> Result<(), ChangeFailed> {
        self.node.log.change(Command::Rebalance(command)).await.map(drop)
    }

    /// How many connections of this node rebalancing has closed.
    pub fn disconnected(&self) -> u64 {
        self.disconnected.load(Ordering::Relaxed)
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let mut ticks = env::ticks(IDLE_INTERVAL);
        loop {
            ticks.tick().await;
            if let Some(id) = self.running() {
                self.take_part(id).await;
            }
        }
    }

    fn running(&self) -> Option<u64> {
        let is_alive = self.node.is_alive();
        self.node.state().cluster().running_rebalance().filter(|_| is_alive).map(|rebalance| rebalance.id)
    }

    fn order(&self, id: u64) -> Option<ShedOrder> {
        let state = self.node.state();
        state.cluster().rebalance().filter(|known| known.id == id)?.order_for(self.node.me, self.node.epoch())
    }

    async fn take_part(self: &Arc<Self>, id: u64) {
        tracing::info!(id, "rebalance started");
        let (mut disconnects, mut last_round) = (Disconnects::new(), None);
        while self.running() == Some(id) {
            if let Some(order) = self.order(id).filter(|order| Some(order.round) != last_round) {
                last_round = Some(order.round);
                let this = self.clone();
                let candidates;
                (candidates, disconnects) =
                    env::blocking(move || (this.candidates(order.quota, &disconnects), disconnects)).await;
                self.shed(id, order, candidates, &mut disconnects).await;
            }
            tokio::time::sleep(STEP_INTERVAL).await;
        }
        let end = self.node.state().cluster().rebalance().and_then(|last| last.end.filter(|_| last.id == id));
        if let Some((result, _)) = end {
            tracing::info!(id, ?result, "rebalance ended");
        }
    }

    /// The connections to close, in order, with spares for those that leave or are busy.
    fn candidates(&self, quota: u64, disconnects: &Disconnects) -> VecDeque<Candidate> {
        let mut ranked = Vec::new();
        for batch in self.node.clients.scan().chunks(RANK_BATCH) {
            let state = self.node.state();
            let index = self.index.read();
            for conn in batch {
                let (client, filters) = (conn.client(), index.filters(conn.id()));
                let is_worker = filters.is_some_and(|filters| filters.iter().any(is_of_queue))
                    || state
                        .sessions()
                        .source_subscriptions(client)
                        .iter()
                        .any(|sub| is_of_queue(&sub.filter));
                // Most clients that set Clean Start set it again when they reconnect.
                let is_durable = conn.is_persistent()
                    && !conn.asked_clean_start()
                    && state.sessions().expiry_s(client).is_some_and(|expiry_s| expiry_s >= DURABLE_EXPIRY_S);
                let may_subscribe =
                    || conn.is_persistent() || filters.is_some() || conn.accepted_for_s() < SUBSCRIBE_GRACE_S;
                let cost = if is_worker {
                    Cost::Worker
                } else if !is_durable && may_subscribe() {
                    Cost::CleanSubscriber
                } else if state.sessions().has_will(client) {
                    Cost::Will
                } else if is_durable {
                    Cost::Persistent
                } else {
                    Cost::CleanPublisher
                };
                let times = disconnects.get(&key_of(client)).copied().unwrap_or(0);
                if times < DISCONNECTS_PER_CLIENT_MAX {
                    let candidate = Candidate { conn: Arc::downgrade(conn), is_durable, retries: 0 };
                    ranked.push(((cost, times), candidate));
                }
            }
        }
        // The sort is stable, so the oldest come first, and those that other nodes have just moved last.
        ranked.sort_by_key(|(rank, _)| *rank);
        let best = ranked.into_iter().take(2 * quota as usize + BATCH_MAX);
        best.map(|(_, candidate)| candidate).collect()
    }

    /// Carries out one round.
    async fn shed(
        &self,
        id: u64,
        ShedOrder { round, quota, .. }: ShedOrder,
        mut candidates: VecDeque<Candidate>,
        disconnects: &mut Disconnects,
    ) {
        let report = |disconnected, is_done| {
            let report = RebalanceCommand::Report { id, round, disconnected, is_done };
            self.node.log.submit(Proposal::of_node(Command::Rebalance(report)), drop);
        };
        let (mut left, mut unreported, mut credit) = (quota as usize, 0, Duration::ZERO);
        let (mut stepped_at, mut reported_at) = (env::now(), env::now());
        // The round must not end before these are released: they would count as reconnected.
        let mut closing: VecDeque<(Arc<str>, Incarnation)> = VecDeque::new();
        while (left > 0 && !candidates.is_empty()) || !closing.is_empty() {
            tokio::time::sleep(STEP_INTERVAL).await;
            let Some(ShedOrder { interval, .. }) = self.order(id) else { break };
            let interval = interval.max(self.shortest_interval());
            let now = env::now();
            credit = (credit + now.saturating_duration_since(stepped_at)).min(interval + BURST);
            stepped_at = now;
            // Without a lease there may be no quorum, and clients could not reconnect.
            if self.node.may_acknowledge() {
                let due = (credit.as_nanos() / interval.as_nanos().max(1)) as usize;
                let batch = take_idle(&mut candidates, due.min(left));
                credit = credit.saturating_sub(interval * batch.len() as u32);
                (left, unreported) = (left - batch.len(), unreported + batch.len() as u64);
                for (client, incarnation) in batch.iter().filter_map(|conn| conn.claim()) {
                    let times = disconnects.entry(key_of(client)).or_default();
                    *times = times.saturating_add(1);
                    closing.push_back((client.clone(), incarnation));
                }
                self.disconnect(&batch);
            }
            while closing.front().is_some_and(|(client, incarnation)| !self.owns(client, *incarnation)) {
                closing.pop_front();
            }
            if unreported > 0 && now.saturating_duration_since(reported_at) >= REPORT_INTERVAL {
                report(std::mem::take(&mut unreported), false);
                reported_at = now;
            }
        }
        report(unreported, true);
    }

    /// The time between two disconnects at which the log keeps up, if all other nodes shed clients too.
    fn shortest_interval(&self) -> Duration {
        let shedding = self.node.live_peers().len().max(1);
        Duration::from_secs(shedding as u64) / self.node.log.disconnect_rate_max()
    }

    fn owns(&self, client: &str, incarnation: Incarnation) -> bool {
        self.node.state().sessions().owner(client).is_some_and(|(.., current)| current == incarnation)
    }

    /// Closes the connections as a drain does. Server References are drawn in proportion to the nodes' deficits.
    fn disconnect(&self, conns: &[Arc<Conn>]) {
        if conns.is_empty() {
            return;
        }
        let (mut total, mut targets) = (0, Vec::new());
        {
            let state = self.node.state();
            for target in state.cluster().distribution().nodes.iter().filter(|of| of.node != self.node.me) {
                let reference = state.cluster().node(target.node).map(|known| known.info.server_reference);
                if let Some(reference) = reference.filter(|reference| !reference.is_empty()) {
                    total += target.deficit();
                    targets.push((total, reference));
                }
            }
        }
        session::batch_writes(|| {
            for conn in conns {
                let drawn = env::random_below(total.max(1));
                let target = targets.iter().find(|(below, _)| drawn < *below);
                let server_reference = target.map(|(_, reference)| reference.as_str());
                let reason = Reason { server_reference, ..Reason::new(ReasonCode::UseAnotherServer, REASON) };
                conn.close(Cause::Server, reason);
            }
        });
        self.disconnected.fetch_add(conns.len() as u64, Ordering::Relaxed);
    }
}

/// Takes up to `count` open connections. One that would lose undelivered messages is postponed.
fn take_idle(candidates: &mut VecDeque<Candidate>, count: usize) -> Vec<Arc<Conn>> {
    let mut taken = Vec::new();
    for _ in 0..candidates.len().min(BATCH_MAX) {
        if taken.len() == count {
            break;
        }
        let Some(candidate) = candidates.pop_front() else { break };
        let Some(conn) = candidate.conn.upgrade().filter(|conn| !conn.is_closing()) else { continue };
        let behind = conn.outstanding();
        if candidate.is_durable || (behind.in_flight == 0 && behind.queued == 0 && behind.outbox_bytes == 0) {
            taken.push(conn);
        } else if candidate.retries < BUSY_RETRIES_MAX {
            candidates.push_back(Candidate { retries: candidate.retries + 1, ..candidate });
        }
    }
    taken
}
