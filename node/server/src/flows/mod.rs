//! The flows of a node: starts them with its member, tells them of changes, and connects them with the broker.

mod acknowledger;
mod affinity;
mod births;
mod overflow;
mod placement;
mod queues;
mod reader;
mod retained;
mod session;
mod trim;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use broker::{Broker, Published, UNDELIVERABLE};
use connectors::{Position, Reach, Scope, Sealer, Secrets};
use flows::{FlowIdentity, FlowStatus, Flows, Limits, MemoryBounds, NotPublished, Parts, Publish};
use futures::future::BoxFuture;
use mqtt::{Message, ReasonCode};
use state::{Flow, NodeId, RunPosition};
use tokio::sync::watch;
use util::env;

use self::placement::Supervisor;
pub(crate) use self::placement::checks_server;
pub use self::queues::Queues;
use super::error::StartError;
use super::member::Member;
use super::node::Node;

/// How long a change may take until it is in force.
const IN_FORCE_WITHIN: Duration = Duration::from_secs(10);
const ROUTE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs the flows of a node.
#[derive(Default)]
pub struct FlowRunner {
    /// Set once the node serves clients.
    running: OnceLock<(Arc<Flows>, Queues)>,
    /// The revision of the flows that run here.
    revision: watch::Sender<u64>,
}

impl FlowRunner {
    /// Starts the flows of this node, once it serves clients.
    pub(super) fn start(&self, node: &Arc<Node>, member: &Arc<Member>) -> Result<(), StartError> {
        let config = node.config();
        let (watched, broker) = (node.clone(), member.broker.clone());
        let queues = Queues::new(&broker, config.flows.buffer_bytes);
        let cluster_id: Arc<str> = member.lasting_id().into();
        let sealer = Sealer::new(cluster_id.clone(), &member.channels.identity().keyring.seed());
        let memory = broker.node.memory.clone();
        let bounds = MemoryBounds::of_node(memory.usage().limit);
        let parts = Parts {
            node: node.info().name.as_str().into(),
            cluster_id,
            incarnation: member.channels.identity().cluster.to_string().into(),
            sealer: sealer.clone(),
            nonce: env::random_u64(),
            epoch: node.epoch(),
            folder: node.data_dir().flows(),
            limits: Limits {
                disk_bytes: config.flows.buffer_bytes,
                memory_bytes: config.flows.buffer_memory_bytes.unwrap_or(bounds.buffer_bytes),
            },
            memory,
            waits: broker.node.waits.clone(),
            free_bytes: Box::new(move || watched.disk().free_bytes()),
            secrets: Secrets::new(config.flows.secrets_dir.clone()),
            reach: Reach { allowed: config.flows.allowed_networks.clone() },
            files: config.flows.files_dir.clone(),
            publish: Arc::new(Publisher(broker.clone())),
            cluster: Arc::new(queues.clone()),
        };
        let flows = Flows::start(parts).map_err(StartError::Runtime)?;
        broker.observers.set_tap(flows.tap());
        let _ = self.running.set((flows.clone(), queues.clone()));
        broker.subscriptions.sys.set_cluster_properties(sealer.announcement());
        let supervisor =
            Supervisor { flows: flows.clone(), queues: queues.clone(), channels: member.channels.clone() };
        let following = follow(flows, broker, node.id(), self.revision.clone(), node.lifecycle().stopping());
        env::spawn(async move {
            tokio::select! {
                biased;
                () = following => {}
                () = supervisor.run() => {}
                _ = futures::future::join(queues.clone().enforce_limits(), queues.reconcile()) => {}
            }
        });
        Ok(())
    }

    /// Completes once the stored flows take messages. A slow disk delays that, but must not keep the node from serving.
    pub(super) async fn loaded(&self, broker: &Broker) {
        let revision = broker.state().settings().flows_revision();
        if !self.wait_for_revision(revision).await {
            tracing::warn!(
                "flows are slow to load: those with the guarantee `node` miss messages until they have"
            );
        }
    }

    pub(super) async fn stop(&self) {
        if let Some((flows, _)) = self.running.get() {
            flows.stop().await;
        }
    }

    /// What a flow does on this node, without its queue in the cluster; `None`: it does not run here.
    pub fn local_status(&self, flow: &str) -> Option<FlowStatus> {
        self.running.get()?.0.status(flow)
    }

    /// Adds the flow's queue in the cluster to a status. Any node can, so the backlog stays visible while its reader is down.
    pub fn with_queue(&self, flow: &str, status: FlowStatus) -> FlowStatus {
        let Some((_, queues)) = self.running.get() else { return status };
        let (amount, dead_letters) = queues.amount(flow);
        FlowStatus { dead_letters, ..status.with(amount) }
    }

    /// What the flows do on this node, in no particular order. A queue in the cluster counts on the node that reads it, so
    /// that the statuses of all nodes add up.
    pub fn statuses(&self) -> Vec<(Arc<str>, FlowStatus)> {
        let Some((flows, queues)) = self.running.get() else { return Vec::new() };
        let complete = |(flow, status): (Arc<str>, FlowStatus)| {
            let status = if queues.is_reader(&flow) { self.with_queue(&flow, status) } else { status };
            (flow, status)
        };
        flows.statuses().into_iter().map(complete).collect()
    }

    /// Connects to the target and the source of a definition, and returns warnings.
    pub async fn check_connections(&self, flow: &str, text: &str) -> Vec<String> {
        let Some((flows, _)) = self.running.get() else { return Vec::new() };
        flows.check_connections(flow, text).await
    }

    /// Has a flow send the retained messages that match `filters`, in the background.
    pub fn send_retained(&self, flow: &str, filters: Vec<Box<str>>) {
        let Some((_, queues)) = self.running.get() else { return };
        let flow_id = queues.0.broker.state().settings().flow(flow).map(|stored| stored.id);
        if let Some(flow_id) = flow_id
            && !filters.is_empty()
        {
            env::spawn(retained::enqueue(queues.clone(), flow.to_owned(), flow_id, filters));
        }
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
    me: NodeId,
    applied: watch::Sender<u64>,
    mut stopping: watch::Receiver<bool>,
) {
    let mut changes = broker.node.changes();
    let mut seen = None;
    loop {
        changes.mark_unchanged();
        let drain = broker.state().cluster().draining(me);
        flows.set_leaving(drain.is_some_and(|drain| drain.for_good));
        let revision = broker.state().settings().flows_revision();
        if seen != Some(revision) {
            seen = Some(revision);
            let (schemas, all) = {
                let state = broker.state();
                let settings = state.settings();
                let identified = |(name, flow): (Arc<str>, Flow)| {
                    let identity = FlowIdentity::current(settings, &name)?;
                    Some((name, identity, flow.text))
                };
                let all: Vec<_> =
                    settings.flows(None, usize::MAX).into_iter().filter_map(identified).collect();
                (settings.schemas().clone(), all)
            };
            flows.set_schemas(schemas);
            flows.set(all.iter().map(|(name, identity, text)| (&**name, *identity, &**text)));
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
    fn clock_ms(&self) -> u64 {
        self.0.clock().now_ms()
    }

    fn throttle<'a>(&'a self, tenant: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(self.0.quotas.throttle(tenant))
    }

    fn tenant_retired_ms(&self, tenant: &str) -> u64 {
        self.0.state().settings().tenant_retired_ms(tenant)
    }

    fn order_scopes(&self, message: &Message) -> Box<[Scope]> {
        self.0.state().order_scopes(message).into()
    }

    fn has_flow(&self, flow: &str, identity: FlowIdentity) -> bool {
        FlowIdentity::current(self.0.state().settings(), flow) == Some(identity)
    }

    fn publish_in_run(
        &self,
        message: Arc<Message>,
        position: Option<RunPosition>,
        link_position: Option<Position>,
    ) -> BoxFuture<'static, Result<(), NotPublished>> {
        if self.0.node.is_undeliverable(message.topic()) {
            return Box::pin(std::future::ready(Err(NotPublished::Never(UNDELIVERABLE.to_owned()))));
        }
        let published = self.0.publisher.publish_once(message, position, link_position);
        Box::pin(async move {
            match published.await {
                Ok(Published { reason: ReasonCode::NotAuthorized, .. }) => Err(NotPublished::Never(
                    "topics under $SYS and $presence are reserved for the broker".to_owned(),
                )),
                Ok(Published { reason: ReasonCode::TopicNameInvalid, .. }) => Err(NotPublished::Never(
                    "the topic is not $delayed/SECONDS/TOPIC with a delay within limits.max_delay_s"
                        .to_owned(),
                )),
                Ok(Published { reason, spares_other_tenants: true, .. }) => {
                    Err(NotPublished::TenantFull(reason.to_string()))
                }
                Ok(Published { reason, .. }) if reason.is_error() => {
                    Err(NotPublished::Later(reason.to_string()))
                }
                Ok(_) => Ok(()),
                Err(abandoned) => Err(NotPublished::Later(abandoned.to_string())),
            }
        })
    }
}

/// Waits until the cluster stores for a flow what matches `filters`, whichever node it is published on. Returns false if
/// that takes too long.
pub async fn wait_until_routed(broker: &Arc<Broker>, flow: &str, filters: &[Box<str>]) -> bool {
    let routed = async {
        while !queues::is_routed(&broker.state(), flow, filters) {
            tokio::time::sleep(ROUTE_POLL_INTERVAL).await;
        }
        broker.node.log.barrier().await
    };
    tokio::time::timeout(IN_FORCE_WITHIN, routed).await.unwrap_or(false)
}
