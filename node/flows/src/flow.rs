//! One flow on one node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64};

use parking_lot::Mutex;

use super::arrival::CLIENT_PREFIX;
use super::counters::Counters;
use super::plan::Plan;
use super::queue::Queue;
use super::sparkplug::Rebirths;
use super::{Amount, FlowStatus, Guarantee};

pub(crate) struct Flow {
    pub name: Arc<str>,
    /// The client id that it publishes under.
    pub client_id: Arc<str>,
    /// The name of its queue in the cluster.
    pub cluster_queue: Arc<str>,
    pub counters: Arc<Counters>,
    pub queue: Arc<Queue>,
    /// What this node has read from another system and not delivered yet.
    pub inflow: Mutex<Amount>,
    pub rebirths: Rebirths,
}

impl Flow {
    pub fn new(name: Arc<str>, counters: Arc<Counters>, queue: Arc<Queue>) -> Arc<Self> {
        let (client_id, cluster_queue) = (format!("{CLIENT_PREFIX}{name}").into(), state::flow_queue(&name));
        Arc::new(Self {
            name,
            client_id,
            cluster_queue,
            counters,
            queue,
            inflow: Mutex::default(),
            rebirths: Rebirths::default(),
        })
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
