//! The broker of one node, as components that own their data. Each holds only the components before it in [`Broker::new`]
//! that it needs. Calls enter through `service.rs`, committed commands through `apply.rs`. `DESIGN.md` has the decisions.
//!
//! Lock order, outermost first: a publisher's order, the replicated state, the subscriber index or the subscribers
//! of `$SYS`, a connection's outbox. Nothing is awaited under any of them, and nothing is written to a socket
//! under the first three.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod access;
mod admission;
mod apply;
mod backlog;
mod connect;
mod deliver;
mod leader;
mod lease;
mod lifecycle;
mod node;
mod observe;
mod pacer;
mod publish;
mod quotas;
mod service;
mod shared;
mod sink_error;
mod streams;
mod subscribe;
mod tenants;
#[cfg(test)]
mod tests;
mod work_queues;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use session::Path;
use state::State;
use state::limits::DelayPolicy;
use state::shared::Sharing;
use util::sharded::ReadGuard;

use crate::access::log_in::LogInPolicy;
use crate::admission::StateAdmission;
use crate::connect::ConnectHandler;
use crate::connect::disconnect::DisconnectHandler;
use crate::connect::drain::Drainer;
use crate::connect::events::ConnectionEvents;
use crate::connect::flush::Flushes;
use crate::connect::rebalance::Rebalancer;
use crate::deliver::Dispatcher;
use crate::deliver::consumer::Consumers;
use crate::deliver::queue::SessionQueues;
use crate::lease::LeaseGate;
use crate::node::LocalNode;
use crate::observe::Observers;
use crate::pacer::Pacer;
use crate::publish::Publisher;
use crate::publish::delayed::DelayedMessages;
use crate::shared::SharedSubscriptions;
use crate::subscribe::Subscriptions;
use crate::subscribe::index::{IndexLock, SubscriberIndex};
use crate::subscribe::overlap::OverlapPolicy;
use crate::subscribe::presubscribe::Presubscriptions;
use crate::subscribe::sources::Sources;

pub use self::backlog::damage::{UNREADABLE_REMEDY, kind_and_name, list_consumers};
pub use self::backlog::discard::Inspection;
pub use self::backlog::{BacklogBudget, BacklogStats, Backlogs};
pub use access::Acl;
pub use access::log_in::LogInRules;
pub use access::policy::Permissions;
pub use apply::{Applier, run_persisted};
pub use connect::conflicts::ClientIdConflict;
pub use deliver::consumer::{ConsumeError, Consumed, Consumer, Ended};
pub use lease::LeaseLossRules;
pub use mqtt::topic::as_level;
pub use node::NodeServices;
pub use node::clients::Clients;
pub use node::clock::ClusterClock;
pub use node::credential::{inherit_credential, with_credential};
pub use node::log::ChangeFailed;
pub use node::views::View;
pub use observe::drops::{DropStage, DropSummary, Drops};
pub use observe::{audit, events, telemetry, trace};
pub use publish::UNDELIVERABLE;
pub use publish::delayed::NotDelayed;
pub use publish::operator::Published;
pub use publish::stamps::SenderStamps;
pub use quotas::{QuotaEnforcer, RefusalCounts};
pub use service::{FromPeers, Front};
pub use sink_error::SinkError;
pub use state::CONSUMER_PREFIX;
pub use streams::{ReaderInfo, Selector, StreamMessage, StreamSlice, Streams};
pub use subscribe::sys::{SysInterest, SysValues};
pub use work_queues::{DeadLetter, FlowQueues, Job, JobPage, WorkQueues, WorkerInfo};

/// What a node's configuration says about its broker.
#[derive(Default)]
pub struct BrokerConfig {
    /// What the node does without the lease.
    pub lease_loss: LeaseLossRules,
    /// What clients may do if no rule matches.
    pub permissions: Permissions,
    /// How the messages of shared subscriptions are divided.
    pub sharing: Sharing,
    /// What this node's clients may add to the delayed messages.
    pub delayed: DelayPolicy,
    pub backlog: BacklogBudget,
    /// The node's, which exists before the broker.
    pub events: Arc<events::EventLog>,
}

/// The components of the broker. The public ones have methods for operators and flows.
pub struct Broker {
    pub node: Arc<LocalNode>,
    pub observers: Arc<Observers>,
    pub log_ins: Arc<LogInPolicy>,
    pub acl: Arc<Acl>,
    pub admission: Arc<StateAdmission>,
    pub quotas: Arc<QuotaEnforcer>,
    pub stamps: Arc<SenderStamps>,
    pub gate: Arc<LeaseGate>,
    pub consumers: Arc<Consumers>,
    pub delayed: Arc<DelayedMessages>,
    pub publisher: Arc<Publisher>,
    pub overlap: OverlapPolicy,
    pub subscriptions: Arc<Subscriptions>,
    pub presubscriptions: Arc<Presubscriptions>,
    pub disconnect: Arc<DisconnectHandler>,
    pub flushes: Arc<Flushes>,
    pub drain: Arc<Drainer>,
    pub rebalancer: Arc<Rebalancer>,
    pub backlogs: Arc<Backlogs>,
    pub streams: Arc<Streams>,
    pub work_queues: Arc<WorkQueues>,
    pub flow_queues: Arc<FlowQueues>,
    index: Arc<IndexLock>,
    pacer: Arc<Pacer>,
    queues: Arc<SessionQueues>,
    dispatcher: Arc<Dispatcher>,
    shared: Arc<SharedSubscriptions>,
    connect: Arc<ConnectHandler>,
    tenants: tenants::KnownTenants,
    /// See [`Self::finish_recovery`].
    recovering: AtomicBool,
}

impl Broker {
    pub fn new(services: NodeServices, config: BrokerConfig) -> Arc<Self> {
        let (store, peers) = (services.messages.clone(), services.peers.clone());
        let node = LocalNode::new(services);
        let (observers, log_ins, stamps) =
            (Observers::new(config.events), Arc::default(), SenderStamps::new(&node));
        let index = Arc::new(IndexLock::new(SubscriberIndex::new(&node.memory)));
        let pacer = Pacer::new(&node, &index, Path::Log);
        let backlogs = Backlogs::new(&node, &pacer, store, peers, config.backlog);
        let quotas = QuotaEnforcer::new(&node);
        let admission = StateAdmission::new(&node, &index, &quotas);
        let acl = Acl::new(&node, &observers, config.permissions);
        let gate = LeaseGate::new(&node, config.lease_loss);
        let queues = SessionQueues::new(&node, &acl, &backlogs, config.sharing.redeliver_refused);
        let consumers = Consumers::new(&node, &backlogs);
        let dispatcher = Dispatcher::new(&node, &acl, &index, &queues, &consumers);
        let shared = SharedSubscriptions::new(&node, &index, &dispatcher, config.sharing);
        let delayed = DelayedMessages::new(&node, &index, &acl, &observers, config.delayed);
        let publisher = Publisher::new(
            &node,
            &gate,
            &acl,
            &admission,
            &quotas,
            &observers,
            &dispatcher,
            &shared,
            &delayed,
            &pacer,
            Pacer::new(&node, &index, Path::Direct),
        );
        let streams = Streams::new(&node, &acl, &backlogs);
        let work_queues = WorkQueues::new(&node, &gate, &acl, &backlogs);
        let sources = Sources::new(&node, &streams, &work_queues);
        let subscriptions = Subscriptions::new(
            &node, &gate, &acl, &admission, &quotas, &observers, &index, &queues, &pacer, sources,
        );
        let presubscriptions = Presubscriptions::new(&node, &acl, &observers, &log_ins, &subscriptions);
        let events = ConnectionEvents::new(&node, &observers, &log_ins, &dispatcher, &shared);
        let flushes = Flushes::new(&node);
        Arc::new(Self {
            connect: ConnectHandler::new(
                &node,
                &gate,
                &acl,
                &admission,
                &stamps,
                &log_ins,
                &presubscriptions,
                &queues,
                &events,
                &pacer,
                &flushes,
            ),
            disconnect: DisconnectHandler::new(
                &node,
                &log_ins,
                &subscriptions,
                &shared,
                &queues,
                &events,
                &pacer,
                &publisher,
            ),
            flow_queues: FlowQueues::new(&node, &backlogs),
            tenants: tenants::KnownTenants::default(),
            overlap: OverlapPolicy::default(),
            drain: Drainer::new(&node),
            rebalancer: Rebalancer::new(&node, &index),
            recovering: AtomicBool::new(true),
            node,
            observers,
            flushes,
            log_ins,
            acl,
            admission,
            quotas,
            stamps,
            gate,
            backlogs,
            streams,
            work_queues,
            consumers,
            delayed,
            publisher,
            subscriptions,
            presubscriptions,
            index,
            pacer,
            queues,
            dispatcher,
            shared,
        })
    }

    /// The replicated state, for reading.
    pub fn state(&self) -> ReadGuard<'_, State> {
        self.node.state()
    }

    pub fn clients(&self) -> &Clients {
        &self.node.clients
    }

    pub fn clock(&self) -> &ClusterClock {
        &self.node.clock
    }
}
