//! Measures whether and how fast the other nodes answer this one, for operators, and logs those that do not.

mod outages;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::peer::forward::round_trip;
use cluster::peer::{self, Unreachable};
use parking_lot::Mutex;
use state::NodeId;
use tokio::sync::watch;
use tracing::{info, warn};
use util::env;

use super::member::Member;
use outages::Outages;

/// Pause between two rounds.
const PAUSE: Duration = Duration::from_secs(5);
/// The pause until every member has answered once.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// The answers of the other members.
#[derive(Debug, Default)]
pub struct Reach(Mutex<BTreeMap<NodeId, Heard>>);

/// The answers of one member.
#[derive(Clone, Copy, Debug, Default)]
pub struct Heard {
    /// How long the answer took in the last round; `None`: there was none.
    pub round_trip: Option<Duration>,
    /// When it answered last, as `env::boot_ms`.
    pub at_ms: Option<u64>,
}

/// The result of one round for each of the other members.
type Probes = Vec<(peer::Member, Result<Duration, Unreachable>)>;

impl Reach {
    pub fn heard(&self) -> BTreeMap<NodeId, Heard> {
        self.0.lock().clone()
    }

    /// Whether every member has answered at least once.
    fn is_complete(&self, member: &Member) -> bool {
        let heard = self.0.lock();
        !member.raft.members().is_empty() && heard.values().all(|heard| heard.at_ms.is_some())
    }

    /// One round: asks all members at once.
    pub async fn ask(&self, member: &Member) -> Probes {
        let asked = member.others().into_iter().map(|other| async move {
            let answer = round_trip(&member.channels, other.node).await;
            (other, answer)
        });
        let probes = futures::future::join_all(asked).await;
        let now_ms = env::boot_ms();
        let mut heard = self.0.lock();
        let before = std::mem::take(&mut *heard);
        heard.extend(probes.iter().map(|(other, answer)| {
            let round_trip = answer.as_ref().ok().copied();
            let at_ms = before.get(&other.node).and_then(|heard| heard.at_ms);
            (other.node, Heard { round_trip, at_ms: if round_trip.is_some() { Some(now_ms) } else { at_ms } })
        }));
        probes
    }
}

/// Runs rounds until `stop`.
pub(super) async fn watch(reach: Arc<Reach>, member: Arc<Member>, mut stop: watch::Receiver<bool>) {
    let mut outages = Outages::default();
    loop {
        log_outages(&mut outages, reach.ask(&member).await);
        let pause = if reach.is_complete(&member) { PAUSE } else { FIRST_PAUSE };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
    }
}

fn log_outages(outages: &mut Outages, probes: Probes) {
    let now_ms = env::boot_ms();
    outages.retain(|node| probes.iter().any(|(other, _)| other.node == node));
    for (peer::Member { node, name, peer_addr }, answer) in probes {
        match answer {
            Ok(_) => {
                if let Some(outage) = outages.end(node, now_ms) {
                    info!(
                        outage_s = outage.as_secs(),
                        "node {name} ({node:016x}) at {peer_addr} is reachable again"
                    );
                }
            }
            Err(error) => {
                if let Some(outage) = outages.record(node, &peer_addr, now_ms) {
                    warn!(
                        outage_s = outage.as_secs(),
                        "cannot reach node {name} ({node:016x}) at {peer_addr}: {error}; retrying. If both nodes \
                         changed their addresses, add its new address to cluster.seeds and restart"
                    );
                }
            }
        }
    }
}
