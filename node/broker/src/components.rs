//! The components of the broker, and how they are wired together.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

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
use crate::deliver::withholding::WithheldSummary;
use crate::index::{IndexLock, SubscriberIndex};
use crate::lease::LeaseGate;
use crate::node::LocalNode;
use crate::observe::Observers;
use crate::publish::Publisher;
use crate::publish::delayed::DelayedMessages;
use crate::shared::SharedSubscriptions;
use crate::sites::SiteLinks;
use crate::subscribe::Subscriptions;
use crate::subscribe::overlap::OverlapPolicy;
use crate::subscribe::presubscribe::Presubscriptions;
use crate::subscribe::sources::Sources;
use crate::tenants::{Departed, KnownTenants};
use crate::{
    Acl, BacklogBudget, Backlogs, Clients, ClusterClock, FlowQueues, LeaseLossRules, NodeServices,
    Permissions, QuotaEnforcer, SenderStamps, Streams, WorkQueues, events,
};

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
    /// A secret that is the same on all nodes.
    pub cluster_secret: Vec<u8>,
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
    pub sites: Arc<SiteLinks>,
    pub(crate) index: Arc<IndexLock>,
    pub(crate) queues: Arc<SessionQueues>,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) shared: Arc<SharedSubscriptions>,
    pub(crate) connect: Arc<ConnectHandler>,
    tenants: KnownTenants,
    /// See [`Self::finish_recovery`].
    pub(crate) recovering: AtomicBool,
}

impl Broker {
    pub fn new(services: NodeServices, config: BrokerConfig) -> Arc<Self> {
        let store = services.messages.clone();
        let peers = services.peers.clone();
        let index = Arc::new(IndexLock::new(SubscriberIndex::new(&services.memory)));
        let node = LocalNode::new(services, &index);
        let observers = Observers::new(config.events);
        let log_ins = Arc::default();
        let backlogs = Backlogs::new(&node, store, peers, config.backlog);
        let quotas = QuotaEnforcer::new(&node);
        let admission = StateAdmission::new(&node, &index, &quotas);
        let acl = Acl::new(&node, &observers, config.permissions);
        let stamps = SenderStamps::new(&node, &acl);
        let gate = LeaseGate::new(&node, config.lease_loss);
        let queues = SessionQueues::new(&node, &acl, &index, &backlogs, config.sharing.redeliver_refused);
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
        );
        let streams = Streams::new(&node, &acl, &backlogs);
        let work_queues = WorkQueues::new(&node, &gate, &acl, &backlogs);
        let sources = Sources::new(&node, &streams, &work_queues);
        let subscriptions =
            Subscriptions::new(&node, &gate, &acl, &admission, &quotas, &observers, &index, &queues, sources);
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
                &flushes,
            ),
            disconnect: DisconnectHandler::new(
                &node,
                &log_ins,
                &subscriptions,
                &shared,
                &queues,
                &events,
                &publisher,
            ),
            flow_queues: FlowQueues::new(&node, &backlogs),
            sites: SiteLinks::new(&node, &acl, config.cluster_secret),
            tenants: KnownTenants::default(),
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

    pub fn withheld(&self) -> WithheldSummary {
        self.queues.withholding.summary()
    }

    pub fn clock(&self) -> &ClusterClock {
        &self.node.clock
    }

    /// Call this after the state was loaded. It must not be locked.
    pub(crate) fn follow_all_tenants(&self) {
        let names = self.tenants.all_names(self.state().settings());
        self.follow_tenants(names);
    }

    /// Call this after these tenants were declared, changed or removed. The state must not be locked.
    pub(crate) fn follow_tenants(&self, names: BTreeSet<Arc<str>>) {
        let departed = self.tenants.follow(self.state().settings(), names);
        if let Some(departed) = departed {
            self.forget(&departed);
        }
    }

    fn forget(&self, departed: &Departed) {
        let Self {
            node,
            observers,
            quotas,
            // These hold only what follows from the state, or ends with a connection, a stream or a queue.
            log_ins: _,
            acl: _,
            admission: _,
            stamps: _,
            gate: _,
            consumers: _,
            delayed: _,
            publisher: _,
            overlap: _,
            subscriptions: _,
            presubscriptions: _,
            disconnect: _,
            drain: _,
            rebalancer: _,
            backlogs: _,
            streams: _,
            work_queues: _,
            flow_queues: _,
            sites: _,
            index: _,
            queues: _,
            dispatcher: _,
            shared: _,
            connect: _,
            recovering: _,
            flushes: _,
            tenants: _,
        } = self;
        node.drops.forget(departed);
        observers.forget(departed);
        quotas.forget(departed);
    }
}
