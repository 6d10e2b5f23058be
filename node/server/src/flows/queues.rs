//! The queues of flows in the cluster: which node reads one, what is routed to it, and the commands that change it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use accounting::Owner;
use broker::{Broker, CONSUMER_PREFIX, ChangeFailed};
use flows::{
    Amount, Arrival, Backlog, BirthStore, Claim, Cluster, Contention, QueuePolicy, Routing, WorkerQueue,
};
use futures::future::{BoxFuture, join, join_all};
use mqtt::Message;
use parking_lot::Mutex;
use state::shared::{key_of, key_of_node};
use state::{
    Epoch, FlowAction, FlowCommand, FlowLetter, FlowPlacement, NodeId, State, Unchanged, flow_queue,
};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tracing::warn;
use util::env;

use super::affinity::AffinityGroups;
use super::births::ReplicatedBirths;
use super::overflow::DeadLetterOverflow;
use super::reader::QueueReader;
use super::session::{Session, SourceClaim};
use super::trim;

/// How often the routes are checked until all have moved from sessions to queues.
const MIGRATION_INTERVAL: Duration = Duration::from_millis(250);
/// How often a node looks for flows whose dead letters are at their limit.
const LIMIT_POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) fn client_of(flow: &str) -> Arc<str> {
    format!("{CONSUMER_PREFIX}{flow}").into()
}

/// Whether the flow of this name has this ID.
pub(super) fn has_flow(state: &State, flow: &str, flow_id: u64) -> bool {
    state.settings().flow(flow).is_some_and(|stored| stored.id == flow_id)
}

/// Whether exactly the publishes that match `filters` are stored for a flow.
pub(super) fn is_routed(state: &State, flow: &str, filters: &[Box<str>]) -> bool {
    let (sessions, client) = (state.sessions(), client_of(flow));
    let routed = state.work_queues().get(&flow_queue(flow)).map_or(&[][..], |queue| &queue.config.filters);
    routed == filters && sessions.client(&client).is_none_or(|session| session.subscriptions == 0)
}

/// One node's access to the queues. Clones share it.
#[derive(Clone)]
pub struct Queues(pub(super) Arc<Shared>);

pub(super) struct Shared {
    pub broker: Arc<Broker>,
    /// The limit of each queue.
    max_bytes: u64,
    routings: Mutex<BTreeMap<Arc<str>, Routing>>,
    affinities: Mutex<AffinityGroups>,
    /// Tells [`Queues::reconcile`] of a change of `routings`,
    rerouted: Notify,
    /// and this the readers, but only of changes to a flow that they may be reading.
    pub moved: watch::Sender<()>,
    has_queues: AtomicBool,
    /// Sessions that are being ended. One that is opened again waits for that.
    closing: Mutex<BTreeMap<Arc<str>, JoinHandle<()>>>,
    /// How many messages each flow had dropped when they were counted last.
    counted: Mutex<BTreeMap<Arc<str>, u64>>,
    overflow: DeadLetterOverflow,
}

impl Queues {
    pub fn new(broker: &Arc<Broker>, max_bytes: u64) -> Self {
        Self(Arc::new(Shared {
            broker: broker.clone(),
            max_bytes,
            routings: Mutex::default(),
            affinities: Mutex::default(),
            rerouted: Notify::new(),
            moved: watch::Sender::default(),
            has_queues: AtomicBool::new(false),
            closing: Mutex::default(),
            counted: Mutex::default(),
            overflow: DeadLetterOverflow::new(broker, max_bytes),
        }))
    }

    /// Keeps the routes in the cluster equal to those of the definitions. Never returns.
    pub async fn reconcile(self) {
        let Shared { broker, rerouted, has_queues, .. } = &*self.0;
        let mut changes = broker.node.changes();
        loop {
            changes.mark_unchanged();
            let generation = {
                let _state = broker.node.loaded_state().await;
                broker.node.state_generation()
            };
            let outdated = self.outdated_routes().into_iter();
            // A command that is abandoned has ended this epoch, and the next one is a change.
            join_all(outdated.map(|route| broker.flow_queues.apply(route))).await;
            // The placeholder of an unloaded state has no sessions.
            if !self.has_queues()
                && !self.has_subscribed_sessions()
                && broker.node.state_generation() == generation
            {
                has_queues.store(true, Ordering::Release);
            }
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = rerouted.notified() => {}
                () = tokio::time::sleep(MIGRATION_INTERVAL), if !self.has_queues() => {}
            }
        }
    }

    /// Keeps up to date which publishers this node refuses, and trims the queues that drop their oldest. Never returns.
    pub async fn enforce_limits(self) {
        join(self.watch_dead_letters(), trim::run(&self, self.0.max_bytes)).await;
    }

    async fn watch_dead_letters(&self) {
        loop {
            let flows: Vec<_> = self.0.routings.lock().keys().cloned().collect();
            self.0.overflow.retain(|flow| flows.binary_search(flow).is_ok());
            for flow in flows {
                self.0.overflow.update(&flow).await;
                tokio::task::coop::consume_budget().await;
            }
            tokio::time::sleep(LIMIT_POLL_INTERVAL).await;
        }
    }

    /// A command for each flow that this node reads and whose route differs from its definition.
    fn outdated_routes(&self) -> Vec<FlowCommand> {
        let all = self.0.routings.lock().clone().into_iter();
        let outdated = all.filter_map(|(flow, Routing { flow_id, filters, policy, .. })| {
            let state = self.0.broker.state();
            let dedup_window_ms = policy.dedup_window_ms;
            // A trimmed queue has no limit here, so that a burst is not refused.
            let is_unlimited = policy.drops_oldest;
            let max_bytes = if is_unlimited { u64::MAX } else { self.0.max_bytes };
            // Limits are not compared: nodes may be configured with different ones.
            let differs = |queue: &state::WorkQueue| {
                (queue.config.max_bytes == Some(u64::MAX)) != is_unlimited
                    || queue.options.dedup_window_ms != dedup_window_ms
            };
            let is_outdated = has_flow(&state, &flow, flow_id)
                && (!is_routed(&state, &flow, &filters)
                    || state.work_queues().get(&flow_queue(&flow)).is_some_and(differs));
            let route = FlowCommand::new(flow, flow_id, max_bytes, FlowAction::Route { filters });
            is_outdated.then_some(FlowCommand { dedup_window_ms, ..route })
        });
        outdated.filter(|command| self.is_reader(&command.flow)).collect()
    }

    /// The ID and policy of each flow that drops its oldest messages.
    pub(super) fn dropping_flows(&self) -> BTreeMap<Arc<str>, (u64, QueuePolicy)> {
        let routings = self.0.routings.lock();
        let dropping = routings.iter().filter(|(_, routing)| routing.policy.drops_oldest);
        dropping.map(|(flow, routing)| (flow.clone(), (routing.flow_id, routing.policy))).collect()
    }

    fn has_subscribed_sessions(&self) -> bool {
        let flows = self.0.broker.state().settings().flows(None, usize::MAX);
        flows.iter().any(|(flow, _)| {
            self.0
                .broker
                .state()
                .sessions()
                .client(&client_of(flow))
                .is_some_and(|session| session.subscriptions > 0)
        })
    }

    /// Whether this node is the one that reads for a flow.
    pub(super) fn is_reader(&self, flow: &str) -> bool {
        let node = &self.0.broker.node;
        match self.placement(flow) {
            Some(placement) if placement.is_in_force(node.state().cluster()) => placement.node == node.id(),
            _ => node.is_chosen_for(self.affinity(flow).as_deref().unwrap_or(&client_of(flow))),
        }
    }

    fn affinity(&self, flow: &str) -> Option<String> {
        self.0.routings.lock().get(flow)?.affinity.clone()
    }

    /// The flow whose queue stores this one's placement.
    fn anchor(&self, flow: &str) -> Arc<str> {
        let anchor = self.affinity(flow).and_then(|affinity| self.0.affinities.lock().anchor(&affinity));
        anchor.unwrap_or_else(|| flow.into())
    }

    /// The flow's last move, whether or not it is still in force.
    pub(super) fn placement(&self, flow: &str) -> Option<FlowPlacement> {
        let queue = flow_queue(&self.anchor(flow));
        self.0.broker.state().work_queues().get(&queue)?.placement.as_deref().copied()
    }

    /// The nodes that this one may hand a flow to, in order of preference; none unless it is the reader. Each flow orders the
    /// nodes in a ring of its own, so that repeated moves reach every node, and the flows of one node spread out.
    pub fn candidates(&self, flow: &str) -> Vec<(NodeId, Epoch)> {
        if !self.is_reader(flow) {
            return Vec::new();
        }
        let key = key_of(&self.anchor(flow));
        let me = self.0.broker.node.id();
        let state = self.0.broker.state();
        let cluster = state.cluster();
        let live = cluster.live_nodes().map(|(node, epoch, _)| (node, epoch));
        let mut others: Vec<_> =
            live.filter(|(node, _)| *node != me && cluster.draining(*node).is_none()).collect();
        others.sort_by_key(|(node, _)| key_of_node(me ^ key).wrapping_sub(key_of_node(*node ^ key)));
        others
    }

    /// Moves a flow, and the flows that share its connection, to another node.
    ///
    /// # Errors
    /// The flow was removed, or that node has gone or is draining.
    pub async fn place(&self, flow: &str, placement: FlowPlacement) -> Result<(), ChangeFailed> {
        let anchor = self.anchor(flow);
        let flow_id = self.0.routings.lock().get(&anchor).map(|routing| routing.flow_id);
        let flow_id = flow_id.ok_or(Unchanged::NotFound)?;
        let command = FlowCommand::new(anchor, flow_id, self.0.max_bytes, FlowAction::Move);
        self.0.broker.flow_queues.apply(FlowCommand { placement: Some(placement), ..command }).await.map(drop)
    }

    /// Whether the flow's session has messages, or gets some. They are older than those of the queue.
    pub(super) fn uses_session(&self, flow: &str) -> bool {
        let session = self.0.broker.state().sessions().client(&client_of(flow));
        session.is_some_and(|session| session.queued > 0 || session.subscriptions > 0)
    }

    /// What waits in the cluster for a flow, and how many dead letters it has. All nodes know.
    pub(super) fn amount(&self, flow: &str) -> (Amount, u64) {
        let state = self.0.broker.state();
        let (session, queue) =
            (state.sessions().client(&client_of(flow)), state.work_queues().freeze(&flow_queue(flow)));
        drop(state);
        let (messages, bytes) =
            session.map_or((0, 0), |session| (session.queued as u64, session.queued_bytes as u64));
        let Some(queue) = queue else { return (Amount { messages, bytes, oldest_at_ms: None }, 0) };
        let age_ms = self.0.broker.work_queues.oldest_age_ms(&queue);
        let amount = Amount {
            messages: messages + queue.size().messages,
            bytes: bytes + queue.size().bytes,
            oldest_at_ms: age_ms.map(|age_ms| env::wall_ms().saturating_sub(age_ms)),
        };
        (amount, queue.dead.size().messages)
    }

    pub(super) fn apply(
        &self,
        flow: &str,
        flow_id: u64,
        action: FlowAction,
    ) -> BoxFuture<'static, Result<u64, ChangeFailed>> {
        let queues = self.0.broker.flow_queues.clone();
        let command = FlowCommand::new(flow.into(), flow_id, self.0.max_bytes, action);
        Box::pin(async move { queues.apply(command).await })
    }

    /// Frees ranges of a queue behind its oldest message, in the background. After a failure, they wait for that message.
    pub(super) fn finish_ahead(
        &self,
        flow: &str,
        flow_id: u64,
        feed: state::FeedId,
        finished: Vec<std::ops::Range<state::Size>>,
    ) {
        if finished.is_empty() {
            return;
        }
        let queues = self.0.broker.flow_queues.clone();
        let action = FlowAction::Advance { feed, to: state::Size::default() };
        let command =
            FlowCommand { finished, ..FlowCommand::new(flow.into(), flow_id, self.0.max_bytes, action) };
        drop(env::spawn(async move { queues.apply(command).await }));
    }

    /// Applies a command that appends messages.
    pub(super) fn append(
        &self,
        flow: &str,
        flow_id: u64,
        action: FlowAction,
    ) -> BoxFuture<'static, Result<(), String>> {
        let applied = self.apply(flow, flow_id, action);
        Box::pin(async move {
            applied.await.map(drop).map_err(|error| match error {
                ChangeFailed::Unchanged(Unchanged::Full) => {
                    "the flow's queue is full: fix the target, or raise flows.buffer_bytes".to_owned()
                }
                other => other.to_string(),
            })
        })
    }

    fn session(&self, flow: &str, flow_id: u64) -> Session {
        Session::new(self.clone(), flow, flow_id, self.0.closing.lock().remove(flow))
    }

    fn dropped_ever(&self, flow: &str) -> u64 {
        let state = self.0.broker.state();
        state.sessions().client(&client_of(flow)).map_or(0, |session| session.dropped)
            + state.work_queues().get(&flow_queue(flow)).map_or(0, |queue| queue.flow.dropped)
    }

    /// The flow that carries the urgent topics of a site bridge whose outbound flow is `flow`.
    fn urgent_flow(&self, flow: &str) -> Option<String> {
        let urgent = format!("{}-urgent", flow.strip_suffix("-up")?);
        let has_mqtt_target = self.0.routings.lock().get(urgent.as_str())?.policy.mirrors_retained;
        has_mqtt_target.then_some(urgent)
    }
}

impl Cluster for Queues {
    fn route(&self, flow: &str, routing: Routing) {
        let old = self.0.routings.lock().insert(flow.into(), routing.clone());
        let old_affinity = old.as_ref().and_then(|old| old.affinity.as_deref());
        self.0.affinities.lock().update(flow, old_affinity, routing.affinity.as_deref());
        // A new flow may become the anchor of others.
        if old.map_or(routing.affinity.is_some(), |old| old != routing) {
            self.0.moved.send_replace(());
        }
        self.0.rerouted.notify_one();
    }

    fn open(&self, flow: &str, flow_id: u64) -> Box<dyn WorkerQueue> {
        // Those before this start of the node were counted then.
        let before = self.dropped_ever(flow);
        self.0.counted.lock().entry(flow.into()).or_insert(before);
        Box::new(QueueReader::new(self.session(flow, flow_id)))
    }

    fn has_backlog(&self, flow: &str) -> bool {
        self.uses_session(flow) || self.amount(flow).0.messages > 0
    }

    fn backlog_if_reader(&self, flow: &str) -> Option<Backlog> {
        let backlog = |flow: &str| {
            let (waiting, dead_letters) = self.amount(flow);
            Backlog { waiting, dead_letters, dropped: self.dropped_ever(flow) }
        };
        (self.is_reader(flow) && self.0.broker.node.may_acknowledge())
            .then(|| backlog(flow) + self.urgent_flow(flow).as_deref().map(backlog).unwrap_or_default())
    }

    fn is_drill(&self) -> bool {
        self.0.broker.state().cluster().identity().is_drill
    }

    fn dropped(&self, flow: &str) -> u64 {
        if self.0.broker.state().is_placeholder() {
            return 0;
        }
        let now = self.dropped_ever(flow);
        let before =
            self.0.counted.lock().get_mut(flow).map_or(now, |counted| std::mem::replace(counted, now));
        let unqueued = self.0.broker.consumers.take_dropped(&client_of(flow)).unwrap_or(0);
        unqueued + if now > before && self.is_reader(flow) { now - before } else { 0 }
    }

    fn claim(&self, flow: &str, flow_id: u64) -> Box<dyn Claim> {
        Box::new(SourceClaim(self.session(flow, flow_id)))
    }

    fn close(&self, flow: &str) {
        let removed = self.0.routings.lock().remove(flow);
        if let Some(affinity) = removed.and_then(|routing| routing.affinity) {
            self.0.affinities.lock().update(flow, Some(&affinity), None);
            self.0.moved.send_replace(());
        }
        self.0.counted.lock().remove(flow);
        let (broker, client) = (self.0.broker.clone(), client_of(flow));
        if !broker.state().sessions().has_session(&client) {
            return;
        }
        let closing = env::spawn(async move {
            // One node does it. If that dies now, the session stays until the flow is set and removed again.
            if broker.node.is_chosen_for(&client)
                && let Err(error) = broker.disconnect.end_session(&client).await
            {
                warn!(%error, %client, "cannot confirm that a removed flow's session was deleted");
            }
        });
        let mut all = self.0.closing.lock();
        all.retain(|_, closing| !closing.is_finished());
        all.insert(flow.into(), closing);
    }

    fn has_queues(&self) -> bool {
        self.0.has_queues.load(Ordering::Acquire)
    }

    fn enqueue(
        &self,
        flow: &str,
        flow_id: u64,
        messages: Vec<Arc<Message>>,
    ) -> BoxFuture<'static, Result<(), String>> {
        self.append(flow, flow_id, FlowAction::Enqueue { messages })
    }

    fn bury(
        &self,
        flow: &str,
        flow_id: u64,
        letters: Vec<FlowLetter>,
        contention: Option<Contention>,
    ) -> BoxFuture<'static, Result<u64, String>> {
        let (shared, flow, count) = (self.0.clone(), Arc::<str>::from(flow), letters.len() as u64);
        Box::pin(async move {
            let Some(max_bytes) = shared.overflow.bury_limit(&flow, contention).await else {
                return Ok(count);
            };
            let command = FlowCommand::new(flow, flow_id, max_bytes, FlowAction::Bury { letters });
            let buried = shared.broker.flow_queues.apply(command).await;
            buried.map(|kept| count - kept).map_err(|error| error.to_string())
        })
    }

    fn has_sequential_row_ids(&self, flow: &str, at_ms: u64) -> bool {
        self.0.broker.state().cluster().has_sequential_row_ids(flow, at_ms)
    }

    fn births(&self) -> Option<Arc<dyn BirthStore>> {
        Some(Arc::new(ReplicatedBirths(self.0.broker.clone())))
    }

    fn user_of(&self, client: &str) -> Option<Arc<str>> {
        self.0.overflow.user_of(client)
    }

    fn has_full_dead_letters(&self) -> bool {
        self.0.overflow.is_active()
    }

    fn offender(&self, flow: &str, arrival: &Arrival) -> Option<Owner> {
        self.0.overflow.offender(
            flow,
            arrival.tenant(),
            arrival.message.publisher(),
            arrival.username.as_deref(),
        )
    }

    fn suspended(&self, flow: &str, topic: &str, client: &str, user: Option<&str>) -> Option<Owner> {
        self.0.overflow.suspended(flow, topic, client, user)
    }
}
