//! One flow on one node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64};

use mqtt::tenant;
use parking_lot::Mutex;
use state::Settings;

use super::arrival::CLIENT_PREFIX;
use super::counters::Counters;
use super::plan::Plan;
use super::queue::Queue;
use super::sparkplug::Rebirths;
use super::stall::{Stall, StallMonitor};
use super::{Amount, FlowStatus, Guarantee};

/// Distinguishes a flow from earlier and later flows of the same name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlowIdentity {
    /// See [`state::Flow::id`].
    pub id: u64,
    /// The [identity](Settings::tenant_retired_ms) of its tenant, if the flow has no ID.
    pub tenant_retired_ms: u64,
}

impl FlowIdentity {
    /// `None`: no flow has this name.
    pub fn current(settings: &Settings, name: &str) -> Option<Self> {
        let id = settings.flow(name)?.id;
        let tenant_retired_ms = match tenant::split_name(name) {
            Some((tenant, _)) if id == 0 => settings.tenant_retired_ms(tenant),
            _ => 0,
        };
        Some(Self { id, tenant_retired_ms })
    }
}

pub(crate) struct Flow {
    pub name: Arc<str>,
    pub identity: FlowIdentity,
    /// The client id that it publishes under.
    pub client_id: Arc<str>,
    /// The name of its queue in the cluster.
    pub cluster_queue: Arc<str>,
    pub counters: Arc<Counters>,
    pub queue: Arc<Queue>,
    /// What this node has read from another system and not delivered yet.
    pub inflow: Mutex<Amount>,
    pub rebirths: Rebirths,
    /// Only for messages that another node could send: those of the replicated queue or the source.
    pub target_monitor: StallMonitor,
    pub source_monitor: StallMonitor,
}

impl Flow {
    pub fn new(
        name: Arc<str>,
        identity: FlowIdentity,
        counters: Arc<Counters>,
        queue: Arc<Queue>,
    ) -> Arc<Self> {
        let (client_id, cluster_queue) = (format!("{CLIENT_PREFIX}{name}").into(), state::flow_queue(&name));
        Arc::new(Self {
            name,
            identity,
            client_id,
            cluster_queue,
            counters,
            queue,
            inflow: Mutex::default(),
            rebirths: Rebirths::default(),
            target_monitor: StallMonitor::default(),
            source_monitor: StallMonitor::default(),
        })
    }

    pub fn stall(&self) -> Option<Stall> {
        self.target_monitor.stall().or_else(|| self.source_monitor.stall())
    }

    pub fn status(&self) -> FlowStatus {
        let inflow = *self.inflow.lock();
        self.counters.status().with(self.queue.amount()).with(inflow)
    }
}

/// A flow that takes the messages of this cluster.
pub(crate) struct Taker {
    pub flow: Arc<Flow>,
    pub plan: Arc<Plan>,
    /// The last message that was offered to it. One message may match several of its filters.
    pub offered: AtomicU64,
    /// How many further messages are queued without evaluating the condition, because it was expensive.
    pub deferred: AtomicU32,
}

impl Taker {
    /// `None`: its messages come from another system, or nobody knows which it takes.
    pub fn new(flow: &Arc<Flow>, plan: &Arc<Plan>) -> Option<Arc<Self>> {
        (plan.guarantee.is_some() && plan.statement().is_some()).then(|| {
            let (flow, plan) = (flow.clone(), plan.clone());
            Arc::new(Self { flow, plan, offered: AtomicU64::new(0), deferred: AtomicU32::new(0) })
        })
    }

    pub fn waits_in_cluster(&self) -> bool {
        self.plan.guarantee == Some(Guarantee::Cluster)
    }
}
