//! The serving floor. Below [`SERVING_LEVEL`] a node takes part in Raft, but accepts no clients, runs no flows and
//! serves no application data, so none of that code handles an older feature level.

use std::time::Duration;

use state::{NodeId, NodeStatus, SERVING_LEVEL};
use tracing::warn;

use super::member::Member;

/// How long a starting node waits for the highest common level. A member that has never started holds it back forever.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a node below the floor checks which members keep it there.
const BLOCKER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The reason for not serving while no member prevents the level from rising.
pub const NEGOTIATING: &str = "the members are negotiating a feature level";

impl Member {
    /// Whether the cluster's level, as far as this node has applied the log, is too low to serve. Levels never fall.
    pub fn is_below_floor(&self) -> bool {
        !self.broker.node.has_serving_level()
    }

    /// Waits until the cluster is at the floor or above. Returns false if it is not within `timeout`.
    pub async fn wait_for_floor(&self, timeout: Duration) -> bool {
        tokio::time::timeout(timeout, self.broker.node.serving_level_reached()).await.is_ok()
    }

    /// Names the members that keep the cluster below the floor, each with the remedy. `None` if there are none, or if
    /// this node has not caught up far enough to tell.
    pub fn floor_blockers(&self) -> Option<String> {
        if !self.is_below_floor() || !self.broker.node.is_alive() {
            return None;
        }
        let members = self.raft.members();
        let state = self.broker.state();
        let cluster = state.cluster();
        let blockers: Vec<String> = members
            .iter()
            .filter_map(|member| describe_blocker(&member.name, cluster.node(member.node).as_ref()))
            .collect();
        if blockers.is_empty() {
            return None;
        }
        let level = cluster.feature_level();
        let blockers = blockers.join("; ");
        Some(format!(
            "the cluster is at feature level {level}, but serving requires {SERVING_LEVEL}: {blockers}"
        ))
    }

    /// Completes once this node may serve: the cluster is at the floor or above, and has had time to reach the highest
    /// level that all members understand. Meanwhile, `report` receives the reason for the wait whenever it changes.
    pub async fn feature_level_agreed(&self, report: impl Fn(&str)) {
        report(NEGOTIATING);
        // After a timeout, the floor alone decides.
        let _ = tokio::time::timeout(AGREEMENT_TIMEOUT, self.common_level_reached()).await;
        let mut reported = None;
        while self.is_below_floor() {
            let blockers = self.floor_blockers();
            if blockers != reported {
                let reason = blockers.as_deref().unwrap_or(NEGOTIATING);
                warn!("not serving clients: {reason}");
                report(reason);
                reported = blockers;
            }
            self.wait_for_floor(BLOCKER_POLL_INTERVAL).await;
        }
    }

    async fn common_level_reached(&self) {
        self.broker.node.serving_level_reached().await;
        let can_rise = || {
            let members: Vec<NodeId> = self.raft.members().iter().map(|member| member.node).collect();
            self.broker.state().cluster().feature_level_to_raise(&members).is_some()
        };
        let mut applied = self.lease.applied_watch();
        while can_rise() && applied.changed().await.is_ok() {}
    }
}

/// Why a member prevents the level from reaching the floor, and the remedy. `status` is `None` if it has never started.
fn describe_blocker(name: &str, status: Option<&NodeStatus>) -> Option<String> {
    let forget = format!("or run `rookery cluster forget {name}` if it will not return");
    match status {
        None => Some(format!("{name} has never started (start it, {forget})")),
        Some(status) if status.info.feature_level >= SERVING_LEVEL => None,
        Some(status) if status.up => Some(format!("{name} runs an older release (upgrade it)")),
        Some(_) => Some(format!("{name} is down and last ran an older release (upgrade it, {forget})")),
    }
}
