//! What concerns all components at once: the start of the broker, its periodic work, and changes of epoch.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mqtt::ReasonCode;
use session::{Cause, Conn};
use state::NodeId;
use tokio::sync::watch;
use util::env;

use crate::Broker;
use crate::deliver::retained;
use crate::leader::LeaderDuties;
use crate::lease::monitor::{LeaseDependents, LeaseMonitor};
use crate::node::tasks::{spawn_until, spawn_when_serving};
use crate::subscribe::crowds::CrowdReporter;
use crate::subscribe::early_workers::EarlyWorkers;

/// How long acknowledgements and deferred commands wait for others at most.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(50);
/// The same without clients: a node that does nothing should cost nothing.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// How long a planned stop waits for the pacers.
const PACED_TIMEOUT: Duration = Duration::from_secs(2);

impl Broker {
    /// Call this when Raft has replayed what this node had stored. Until then `apply` only rebuilds the state: the effects
    /// of those entries concerned an earlier process.
    pub fn finish_recovery(&self) {
        self.follow_all_tenants();
        self.recovering.store(false, Ordering::Release);
    }

    pub(crate) fn is_recovering(&self) -> bool {
        self.recovering.load(Ordering::Acquire)
    }

    /// Spawns the background tasks, which run until `stop`. `members_if_leader` returns the members of the cluster while
    /// this node leads.
    pub fn spawn_tasks(
        self: &Arc<Self>,
        members_if_leader: impl Fn() -> Option<Vec<NodeId>> + Clone + Send + 'static,
        stop: &watch::Receiver<bool>,
    ) {
        let node = &self.node;
        spawn_until(stop, node.clone().raise_feature_level(members_if_leader.clone()));
        spawn_when_serving(node, stop, self.acl.clone().maintain_default_policy(members_if_leader.clone()));
        let leader =
            LeaderDuties { node: node.clone(), delayed: self.delayed.clone(), index: self.index.clone() };
        spawn_when_serving(node, stop, leader.run(members_if_leader));
        spawn_when_serving(node, stop, self.clone().maintain());
        spawn_when_serving(node, stop, EarlyWorkers(self.subscriptions.clone()).run());
        spawn_when_serving(node, stop, self.queues.suspensions.clone().run());
        spawn_when_serving(node, stop, self.queues.withholding.clone().run(self.queues.clone()));
        spawn_when_serving(node, stop, self.queues.withholding.clone().follow_rules());
        spawn_when_serving(node, stop, self.streams.clone().run());
        spawn_when_serving(node, stop, self.work_queues.clone().run());
        spawn_when_serving(node, stop, self.rebalancer.clone().run());
        self.quotas.spawn_tasks(stop);
    }

    /// Serves requests that wait for the lease, and flushes batched acknowledgements and commands. Never returns.
    async fn maintain(self: Arc<Self>) {
        let mut ticks = env::ticks(MAINTENANCE_INTERVAL);
        let mut idle_ticks = env::ticks(IDLE_INTERVAL);
        let mut last_drawn = None;
        let mut crowds = CrowdReporter::default();
        loop {
            let is_idle = self.node.clients.is_empty() && self.consumers.is_empty();
            tokio::select! {
                _ = ticks.tick(), if !is_idle => {}
                _ = idle_ticks.tick(), if is_idle => {}
                // Requests that wait for the lease do not wait for the next tick as well.
                () = self.gate.regained() => {
                    self.check_lease();
                    continue;
                }
            }
            self.check_lease();
            self.flushes.expire();
            self.publisher.expire_held_wills();
            self.publisher.direct_pacer.write_off_stuck();
            self.queues.flush_progress();
            self.shared.advertise_pending();
            self.shared.draw_waiting(&self.backlogs, &mut last_drawn);
            crowds.report(&self.node, &self.index);
            self.admission.report_budget();
            self.admission.observe();
            self.admission.grant_credit();
            self.node.log.flush_deferred();
            self.node.drops.report();
        }
    }

    /// Before a planned stop: waits for the publishes and releases that closed connections have left waiting for a turn.
    pub async fn finish_paced(&self) {
        let deadline = env::now() + PACED_TIMEOUT;
        let forwards = &self.publisher.direct_pacer;
        // The end of the epoch follows what is in flight to the log, but not forwards.
        while !self.node.log.pacer.is_drained() || !forwards.is_drained() || forwards.has_permits_out() {
            if env::now() >= deadline || !self.node.may_acknowledge() {
                tracing::warn!(
                    "stopping with requests still queued; unacknowledged publishes among them are dropped"
                );
                return;
            }
            tokio::time::sleep(MAINTENANCE_INTERVAL).await;
        }
    }

    pub(crate) fn check_lease(&self) {
        LeaseMonitor { gate: &self.gate, dependents: self }.check();
    }

    /// Continues the deliveries that have waited for room in the connection, or for a fence.
    pub(crate) fn resume_deliveries(&self, conn: &Arc<Conn>) {
        if conn.is_persistent() {
            self.queues.deliver_queued(conn);
        }
        retained::resume(&self.node, conn);
        self.streams.resume(conn);
    }

    /// Called when the NodeUp of the expected epoch has been applied.
    pub(crate) fn begin_epoch(&self) {
        let node = &self.node;
        // The effects of replayed entries, and of those that a snapshot has skipped, were not carried out.
        self.quotas.follow_settings();
        node.begin_epoch();
        self.gate.epoch_begun();
        node.forwarder.peer_up(node.me, node.epoch());
        for (peer, epoch) in node.live_peers() {
            node.forwarder.peer_up(peer, epoch);
        }
        node.report_wall_clock();
        self.drain.announce();
    }

    /// Called when the cluster has declared this epoch down.
    pub(crate) fn end_epoch(&self) {
        if !self.node.is_stopping() {
            tracing::warn!(epoch = self.node.epoch(), "the cluster declared this node down");
        }
        self.restart_epoch();
    }

    /// Ends this epoch with all of its connections, and starts the next one.
    pub fn restart_epoch(&self) {
        self.close_all();
        self.node.request_next_epoch();
    }

    /// Closes every connection of this node with 0x8B. 3.x clients only see the close.
    pub(crate) fn close_all(&self) {
        self.node.stop_serving();
        for conn in self.node.clients.drain() {
            conn.close(Cause::Server, ReasonCode::ServerShuttingDown);
            // The event loop may be in the middle of what it has read. The rest must not be published in
            // another epoch, before the publishes that the client has to send again [MQTT-4.6.0-1].
            conn.publish_order().lock().get_or_insert_default().end();
        }
        self.consumers.end_all();
        self.subscriptions.clear();
        self.queues.clear();
    }
}

impl LeaseDependents for Broker {
    fn send_deferred_acks(&self) {
        self.publisher.send_deferred_acks();
    }

    fn resume(&self, conn: &Arc<Conn>) {
        self.resume_deliveries(conn);
    }

    fn refuse_pending_connects(&self) {
        self.connect.refuse_pending();
    }

    fn abandon_publishes(&self, conn: &Arc<Conn>) {
        self.publisher.abandon_in_flight(conn);
    }
}
