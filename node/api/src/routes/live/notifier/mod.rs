//! Sends alarms to `alarms.webhook`. Every node tracks what was delivered, and one of them sends.

mod ledger;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use auth_backends::http::Webhook;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;
use server::{Member, Node};
use state::NodeId;
use util::env;

use self::ledger::{Debouncer, Ledger, Notification};
use super::track::Track;
use super::{alarm_grouping, alarms, look};
use crate::inquiry::{Question, ask};
use crate::live::Live;
use crate::routes::sites::SiteMonitor;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const BACKOFF_MIN_MS: u64 = 2_000;
const BACKOFF_MAX_MS: u64 = 60_000;
/// Requests per round, so that a node soon notices that it is no longer the sender.
const BATCH_MAX: usize = 20;

#[derive(Default)]
pub struct Notifier {
    ledger: Mutex<Ledger>,
}

/// A node's answer to [`Question::Notifications`].
#[derive(Serialize, Deserialize)]
pub struct Report {
    has_leader: bool,
    ledger: Ledger,
}

/// State that a node has only while it is the sender.
#[derive(Default)]
struct Sender {
    tracks: BTreeMap<NodeId, Track>,
    debouncer: Debouncer,
    backoff_ms: u64,
    retry_at_ms: u64,
}

impl Notifier {
    pub fn report(&self, node: &Node) -> Report {
        let has_leader =
            node.member().is_some_and(|member| member.raft.leadership().present_leader().is_some());
        let ledger = self.ledger.lock().clone();
        Report { has_leader, ledger }
    }

    /// Runs until the node stops.
    pub async fn run(self: Arc<Self>, node: Weak<Node>, sites: Arc<SiteMonitor>) {
        let mut sender = Sender::default();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let Some(node) = node.upgrade().filter(|node| !node.lifecycle().is_stopping()) else { return };
            if node.is_standby() {
                // Its nodes elect no leader, so each sends its own alarms.
                let alarms = alarm_grouping::group(alarms::of_standby(&node));
                let live = Live { at_ms: env::wall_ms(), alarms, ..Live::default() };
                self.notify(&node, &live, &mut sender).await;
                continue;
            }
            let Some(member) = node.member() else { continue };
            // A drill has the configuration of the real cluster, and must not page its operators.
            if member.role() != state::ClusterRole::Drill && self.sync(&node, &member).await {
                let live = look(&node, &member, &sites, &mut sender.tracks).await;
                self.notify(&node, &live, &mut sender).await;
            } else {
                sender = Sender::default();
            }
        }
    }

    /// Merges the ledgers of the other nodes, and returns whether this node is the sender: the leader or, if no node
    /// that responds has one, the node with the lowest ID.
    async fn sync(&self, node: &Arc<Node>, member: &Member) -> bool {
        let others: Vec<NodeId> = member.others().iter().map(|other| other.node).collect();
        let (reports, _) = ask::<Report>(node, member, others, &Question::Notifications).await;
        let is_sender = match member.raft.leadership().present_leader() {
            Some(leader) => leader == node.id(),
            None => reports.iter().all(|(other, report)| *other > node.id() && !report.has_leader),
        };
        let mut ledger = self.ledger.lock();
        for (_, report) in reports {
            ledger.merge(report.ledger);
        }
        ledger.prune(env::wall_ms());
        is_sender
    }

    async fn notify(&self, node: &Node, live: &Live, sender: &mut Sender) {
        let changes = self.ledger.lock().changes(live);
        let due = sender.debouncer.due(changes, env::boot_ms());
        if due.is_empty() || env::boot_ms() < sender.retry_at_ms {
            return;
        }
        match self.deliver(node, due).await {
            Ok(()) => sender.backoff_ms = 0,
            Err(error) => {
                tracing::warn!(%error, "cannot deliver to the alarm webhook; retrying");
                sender.backoff_ms = (2 * sender.backoff_ms).clamp(BACKOFF_MIN_MS, BACKOFF_MAX_MS);
                sender.retry_at_ms = env::boot_ms() + sender.backoff_ms;
            }
        }
    }

    /// Stops at the first failure. What was not recorded is due again in the next round.
    async fn deliver(&self, node: &Node, due: Vec<Notification>) -> Result<(), String> {
        let config = node.config();
        // Notifications are rare, and reading the files each time picks up rotated secrets.
        let webhook = env::blocking(move || Webhook::new(&config.alarms_webhook)).await;
        let webhook = webhook.map_err(|error| error.to_string())?;
        let cluster = node.cluster_id().map(|id| id.to_string());
        for notification in due.into_iter().take(BATCH_MAX) {
            let mut body = json!(notification);
            body["cluster"] = json!(cluster);
            webhook.post(body.to_string()).await?;
            self.ledger.lock().record(notification);
        }
        Ok(())
    }
}
