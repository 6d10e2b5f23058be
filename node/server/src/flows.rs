//! The flows of a node: starts them with its member, tells them of changes, and connects them with the broker.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use broker::{Broker, CONSUMER_PREFIX, Consumer, Published};
use connectors::{Reach, Secrets};
use flows::{
    Arrival, Backlog, Claim, Cluster, FlowStatus, Flows, Id, Limits, NotPublished, Parts, Publish, Waiting,
};
use futures::future::BoxFuture;
use mqtt::{Message, ReasonCode};
use parking_lot::Mutex;
use state::QueueSeq;
use state::shared::key_of;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{info, warn};
use util::env;

use super::error::StartError;
use super::member::Member;
use super::node::Node;

/// How often a node checks again whether a queue is its own to read, besides when nodes come or go.
const CHECK_PAUSE: Duration = Duration::from_millis(500);
/// How often a node checks whether it may still read another system. Another one may do so 0.3 s after it may not.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Pause after a queue could not be opened.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a change may take until it is in force.
const IN_FORCE_WITHIN: Duration = Duration::from_secs(10);
/// How often to check whether a queue has its subscriptions.
const SUBSCRIPTION_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs the flows of a node.
#[derive(Default)]
pub struct FlowRunner {
    /// Set once the node serves clients.
    flows: OnceLock<Arc<Flows>>,
    /// The revision of the flows that run here.
    revision: watch::Sender<u64>,
}

impl FlowRunner {
    /// Starts the flows of this node, once it serves clients.
    pub(super) fn start(&self, node: &Arc<Node>, member: &Arc<Member>) -> Result<(), StartError> {
        let config = node.config();
        let (watched, broker) = (node.clone(), member.broker.clone());
        let parts = Parts {
            node: node.info().name.as_str().into(),
            cluster_id: node.cluster_id().map(|id| id.to_string()).unwrap_or_default().into(),
            node_id: node.id(),
            epoch: node.epoch(),
            folder: node.data_dir().flows(),
            limits: Limits {
                disk_bytes: config.flows.buffer_bytes,
                memory_bytes: config.flows.buffer_memory_bytes,
            },
            free_bytes: Box::new(move || watched.disk().free_bytes()),
            secrets: Secrets { folder: config.flows.secrets_dir.clone() },
            reach: Reach { allowed: config.flows.allowed_networks.clone() },
            files: config.flows.files_dir.clone(),
            publish: Arc::new(Publisher(broker.clone())),
            cluster: Arc::new(Queues::new(&broker)),
        };
        let flows = Flows::start(parts).map_err(StartError::Runtime)?;
        broker.observers.set_tap(flows.tap());
        let _ = self.flows.set(flows.clone());
        env::spawn(follow(flows, broker, self.revision.clone(), node.lifecycle().stopping()));
        Ok(())
    }

    pub(super) async fn stop(&self) {
        if let Some(flows) = self.flows.get() {
            flows.stop().await;
        }
    }

    /// What a flow does on this node; `None`: it does not run here.
    pub fn status(&self, flow: &str) -> Option<FlowStatus> {
        self.flows.get()?.status(flow)
    }

    /// What the flows do on this node, in no particular order.
    pub fn statuses(&self) -> Vec<(Arc<str>, FlowStatus)> {
        self.flows.get().map(|flows| flows.statuses()).unwrap_or_default()
    }

    /// Waits until this node's flows are at least those of a revision. Returns false if that takes too long.
    pub async fn wait_for_revision(&self, revision: u64) -> bool {
        let mut reached = self.revision.subscribe();
        let reached = reached.wait_for(|reached| *reached >= revision);
        tokio::time::timeout(IN_FORCE_WITHIN, reached).await.is_ok()
    }
}

/// Tells the flows what the cluster's settings say, until the node stops.
async fn follow(
    flows: Arc<Flows>,
    broker: Arc<Broker>,
    applied: watch::Sender<u64>,
    mut stopping: watch::Receiver<bool>,
) {
    let mut changes = broker.node.changes();
    let mut seen = None;
    loop {
        changes.mark_unchanged();
        let revision = broker.state().settings().flows_revision();
        if seen != Some(revision) {
            seen = Some(revision);
            let all = broker.state().settings().flows(None, usize::MAX);
            flows.set(all.iter().map(|(name, flow)| (&**name, &*flow.text)));
            if !flows.settled().await {
                return;
            }
            applied.send_replace(revision);
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            _ = stopping.wait_for(|stop| *stop) => return,
        }
    }
}

/// Publishes as operators do: through the log, so in order and on every live node.
struct Publisher(Arc<Broker>);

impl Publish for Publisher {
    fn publish(&self, message: Arc<Message>) -> BoxFuture<'static, Result<(), NotPublished>> {
        let published = self.0.publisher.publish_as_operator(message);
        Box::pin(async move {
            match published.await {
                Ok(Published { reason: ReasonCode::NotAuthorized, .. }) => Err(NotPublished::Never(
                    "topics below $SYS and $presence belong to the servers".to_owned(),
                )),
                Ok(Published { reason: ReasonCode::TopicNameInvalid, .. }) => Err(NotPublished::Never(
                    "the topic is not $delayed/SECONDS/TOPIC with a delay within limits.max_delay_s"
                        .to_owned(),
                )),
                Ok(Published { reason, .. }) if reason.is_error() => {
                    Err(NotPublished::Later(reason.to_string()))
                }
                Ok(_) => Ok(()),
                Err(abandoned) => Err(NotPublished::Later(abandoned.to_string())),
            }
        })
    }
}

fn client_of(flow: &str) -> Arc<str> {
    format!("{CONSUMER_PREFIX}{flow}").into()
}

/// The queues of flows inside the cluster.
pub struct Queues {
    broker: Arc<Broker>,
    /// Queues whose sessions are being ended. One that is opened again waits for that.
    closing: Mutex<HashMap<Arc<str>, JoinHandle<()>>>,
    /// How many messages each session had dropped when they were counted last.
    counted: Mutex<HashMap<Arc<str>, u64>>,
}

impl Queues {
    pub fn new(broker: &Arc<Broker>) -> Self {
        Self { broker: broker.clone(), closing: Mutex::default(), counted: Mutex::default() }
    }

    fn session(&self, flow: &str, filters: Vec<Box<str>>) -> Session {
        let client = client_of(flow);
        let closing = self.closing.lock().remove(&client);
        let (broker, changes) = (self.broker.clone(), self.broker.node.changes());
        Session { broker, client, filters, closing, changes, consumer: None }
    }
}

impl Cluster for Queues {
    fn open(&self, flow: &str, filters: Vec<Box<str>>) -> Box<dyn Backlog> {
        let client = client_of(flow);
        // Those before this start of the node were counted then.
        let before = self.broker.state().sessions().client(&client).map_or(0, |session| session.dropped);
        self.counted.lock().entry(client).or_insert(before);
        Box::new(ClusterQueue { session: self.session(flow, filters), open: VecDeque::new(), passed: 0 })
    }

    fn dropped(&self, flow: &str) -> u64 {
        let client = client_of(flow);
        // What a session loses without an owner is left to the next owner to count.
        let session =
            self.broker.state().sessions().client(&client).filter(|session| session.owner.is_some());
        let Some(session) = session else { return 0 };
        let before = match self.counted.lock().get_mut(&client) {
            Some(counted) => std::mem::replace(counted, session.dropped),
            None => return 0,
        };
        let queued = session.dropped.saturating_sub(before);
        self.broker.consumers.take_dropped(&client).map_or(0, |passing| queued + passing)
    }

    fn claim(&self, flow: &str) -> Box<dyn Claim> {
        Box::new(self.session(flow, Vec::new()))
    }

    fn close(&self, flow: &str) {
        let (broker, client) = (self.broker.clone(), client_of(flow));
        self.counted.lock().remove(&client);
        let ended = client.clone();
        let closing = env::spawn(async move {
            // One node does it. If that dies now, the session stays until the flow is set and removed again.
            let is_there = broker.state().sessions().client(&ended).is_some();
            if is_there
                && broker.node.is_chosen_for(&ended)
                && let Err(error) = broker.disconnect.end_session(&ended).await
            {
                warn!(%error, client = %ended, "the queue of a removed flow may still be there");
            }
        });
        let mut all = self.closing.lock();
        all.retain(|_, closing| !closing.is_finished());
        all.insert(client, closing);
    }
}

/// The session of one flow. The node that is chosen for it owns it.
struct Session {
    broker: Arc<Broker>,
    client: Arc<str>,
    filters: Vec<Box<str>>,
    closing: Option<JoinHandle<()>>,
    changes: watch::Receiver<u64>,
    consumer: Option<Consumer>,
}

impl Session {
    /// Waits until this node is the one that owns the session, and opens it.
    async fn consumer(&mut self) -> &mut Consumer {
        if let Some(closing) = &mut self.closing {
            // It does not panic, and nobody cancels it.
            let _ = closing.await;
            self.closing = None;
        }
        while self.consumer.is_none() {
            self.changes.mark_unchanged();
            if !self.broker.node.may_acknowledge() || !self.broker.node.is_chosen_for(&self.client) {
                // The channel lives as long as the broker.
                let _ = tokio::time::timeout(CHECK_PAUSE, self.changes.changed()).await;
                continue;
            }
            match self.broker.consumers.consume(&self.client, &self.filters).await {
                Ok(consumer) => {
                    info!(client = %self.client, "this node reads for the flow");
                    self.consumer = Some(consumer);
                }
                Err(error) => {
                    warn!(client = %self.client, %error, "cannot read for a flow yet");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
        self.consumer.as_mut().expect("opened above")
    }
}

/// The session has no subscriptions then. Only its owner reads.
impl Claim for Session {
    fn own(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.consumer().await;
        })
    }

    fn lost(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(consumer) = &self.consumer {
                let cut_off = async {
                    while self.broker.node.may_acknowledge() {
                        tokio::time::sleep(LEASE_POLL_INTERVAL).await;
                    }
                };
                tokio::select! {
                    () = consumer.ended() => {}
                    () = cut_off => {}
                }
            }
            self.consumer = None;
        })
    }
}

/// The queue of one flow.
struct ClusterQueue {
    session: Session,
    /// The positions of messages that are not done, in order.
    open: VecDeque<Option<QueueSeq>>,
    /// Counts messages at QoS 0, which have no position.
    passed: u64,
}

impl Backlog for ClusterQueue {
    fn begin(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.session.consumer().await;
        })
    }

    fn next(&mut self, max: usize) -> BoxFuture<'_, Vec<Waiting>> {
        Box::pin(async move {
            let messages = loop {
                if let Ok(messages) = self.session.consumer().await.next(max).await {
                    break messages;
                }
                self.forget();
            };
            let at_ms = env::wall_ms();
            let flow = key_of(&self.session.client);
            let waiting = messages.into_iter().map(|consumed| {
                self.open.push_back(consumed.seq);
                let index = consumed.seq.unwrap_or_else(|| {
                    self.passed += 1;
                    // Far above all positions, and different after each start.
                    (1 << 63) | (at_ms << 20) | (self.passed & 0xf_ffff)
                });
                let id = Id { node: flow, epoch: consumed.origin.into(), index };
                let at_ms = at_ms.saturating_sub(consumed.age_ms);
                let arrival =
                    Arrival { at_ms, message: consumed.message, username: None, address: None, event: None };
                Waiting { id, arrival: Arc::new(arrival) }
            });
            waiting.collect()
        })
    }

    fn done(&mut self, count: usize) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let done: Vec<QueueSeq> = self.open.drain(..count.min(self.open.len())).flatten().collect();
            if let Some(consumer) = &self.session.consumer
                && consumer.done(&done).await.is_err()
            {
                self.forget();
            }
        })
    }

    fn lost(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(consumer) = &self.session.consumer {
                consumer.ended().await;
            }
            self.forget();
        })
    }
}

impl ClusterQueue {
    /// Another node reads the queue now, and gets what is not done.
    fn forget(&mut self) {
        self.session.consumer = None;
        self.open.clear();
    }
}

/// Waits until the queue of a flow in the cluster gets messages, whichever node they are published on. Returns false if
/// that takes too long.
pub async fn is_subscribed(broker: &Arc<Broker>, flow: &str, filters: &[Box<str>]) -> bool {
    let client = client_of(flow);
    let subscribed = async {
        while !filters.iter().all(|filter| broker.state().sessions().is_subscribed(&client, filter)) {
            tokio::time::sleep(SUBSCRIPTION_POLL_INTERVAL).await;
        }
        broker.node.log.barrier().await
    };
    tokio::time::timeout(IN_FORCE_WITHIN, subscribed).await.unwrap_or(false)
}
