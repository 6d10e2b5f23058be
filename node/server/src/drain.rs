//! Disconnects the clients of a draining node at a limited rate. Leadership is handed over first.

use std::sync::Arc;
use std::time::Duration;

use broker::Broker;
use cluster::raft::{self, Status};
use session::Conn;
use session::overload::{Rate, SharedBucket};
use state::{Drain, NodeId, State};
use tokio::sync::watch;
use tracing::{info, warn};
use util::env::{self, Instant};

/// As many clients as the rate allows in this time are disconnected at once, milliseconds.
const BURST_MS: u64 = 50;
/// Shortest pause between two groups of clients: writing to a group at once costs less.
const STEP: Duration = Duration::from_millis(10);
/// How often to check for clients that were still connecting when the drain began.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long to wait for the handover of leadership before clients are disconnected.
const HAND_OVER: Duration = Duration::from_secs(2);
/// Pause between attempts to hand over leadership.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(10);
/// A step runs on the blocking pool above this many clients. Listing them, or closing a group at a high rate, would
/// hold up heartbeats and lease renewals, which may share one thread with the drain.
const INLINE_CLIENTS_MAX: usize = 1_000;

/// The clients that are still to be disconnected.
struct RemainingClients {
    broker: Arc<Broker>,
    /// The oldest client is last.
    waiting: Vec<Arc<Conn>>,
    bucket: SharedBucket,
    began: Instant,
}

impl RemainingClients {
    fn new(broker: Arc<Broker>) -> Self {
        Self { broker, waiting: Vec::new(), bucket: SharedBucket::default(), began: env::now() }
    }

    /// Disconnects as many clients as the rate allows now. Returns how long to wait for the next.
    fn step(&mut self, drain: Drain) -> Duration {
        let rate_per_s = drain.rate_per_s.min(self.broker.node.log.disconnect_rate_max());
        let Some(rate) = Rate::new(rate_per_s.into(), BURST_MS) else { return POLL_INTERVAL };
        if self.waiting.is_empty() {
            self.waiting = self.broker.clients().all();
            self.waiting.retain(|conn| !conn.is_closing());
            self.waiting.reverse();
        }
        let now_ns = u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let mut group = Vec::new();
        let mut pause = POLL_INTERVAL;
        while let Some(next) = self.waiting.pop() {
            if next.is_closing() {
                continue;
            }
            if let Err(wait_ns) = self.bucket.take(rate, now_ns) {
                self.waiting.push(next);
                pause = Duration::from_nanos(wait_ns);
                break;
            }
            group.push(next);
        }
        if !group.is_empty() {
            self.broker.drain.disconnect_all(&group, drain);
        }
        pause.max(STEP)
    }
}

/// Disconnects the clients whenever the node drains, until `stop`.
pub(super) async fn run(broker: Arc<Broker>, raft: raft::Node, mut stop: watch::Receiver<bool>) {
    let mut drains = broker.drain.watch();
    loop {
        let begun = async { drains.wait_for(Option::is_some).await.is_ok() };
        tokio::select! {
            begun = begun => if !begun { return },
            _ = stop.wait_for(|stop| *stop) => return,
        }
        let mut leaving = RemainingClients::new(broker.clone());
        let mut handed_over: Option<Instant> = None;
        loop {
            let Some(drain) = *drains.borrow_and_update() else { break };
            if raft.is_leader() && handed_over.is_none_or(|at| at.elapsed() >= HAND_OVER_PAUSE) {
                handed_over = Some(env::now());
                hand_over(&broker, &raft).await;
            }
            let pause;
            (pause, leaving) = if broker.clients().len() > INLINE_CLIENTS_MAX {
                env::blocking(move || (leaving.step(drain), leaving)).await
            } else {
                (leaving.step(drain), leaving)
            };
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                changed = drains.changed() => if changed.is_err() { return },
                _ = stop.wait_for(|stop| *stop) => return,
            }
        }
    }
}

async fn hand_over(broker: &Broker, raft: &raft::Node) {
    let Some(to) = successor(&raft.status(), &broker.state()) else { return };
    match tokio::time::timeout(HAND_OVER, raft.leadership().transfer(Some(to))).await {
        Ok(Ok(to)) => info!("transferred leadership to node {to:016x} because this node is draining"),
        Ok(Err(error)) => warn!(%error, "this node is draining, but leadership cannot be transferred"),
        Err(_) => warn!("this node is draining, but the leadership transfer timed out"),
    }
}

/// The next leader: the voter with the least lag among those that are up and do not drain.
fn successor(status: &Status, state: &State) -> Option<NodeId> {
    let serves =
        |node| state.cluster().node(node).is_some_and(|n| n.up) && state.cluster().draining(node).is_none();
    let heirs = status.followers.iter().filter(|f| status.is_voter(f.node) && serves(f.node));
    heirs.min_by_key(|f| (f.lag, f.node)).map(|f| f.node)
}

/// `rate_per_s`, or more if that is needed to disconnect `clients` within four fifths of `within`.
pub(super) fn rate_to_end_within(clients: usize, rate_per_s: u32, within: Duration) -> u32 {
    let within_ms = (within.as_millis() * 4 / 5).max(1);
    let needed = (clients as u128 * 1_000).div_ceil(within_ms);
    rate_per_s.max(u32::try_from(needed).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use state::{Command, NodeInfo, Pack};

    /// Node 1 leads these voters, each with its lag.
    fn status(lags: &[(NodeId, u64)]) -> Status {
        let voters: Vec<NodeId> = [1].into_iter().chain(lags.iter().map(|(node, _)| *node)).collect();
        let followers: Vec<_> = lags.iter().map(|(node, lag)| (*node, *lag, 0)).collect();
        Status::led_by_1(&voters, &[], &followers)
    }

    fn run(state: &mut State, (origin, seq): (NodeId, u64), command: Command) {
        let pack = Pack { origin, epoch: 1, seq, commands: vec![command] };
        state.apply(10 * seq + origin, 1, &pack, &mut Vec::new()).expect("known").expect("in sequence");
    }

    #[test]
    fn leadership_goes_to_the_least_lagging_voter_that_does_not_drain() {
        let mut state = State::default();
        for node in 1..=3 {
            run(&mut state, (node, 0), Command::NodeUp { info: NodeInfo::default() });
        }
        let drain = Some(Drain { rate_per_s: 1, for_good: false });
        run(&mut state, (1, 1), Command::Drain { node: 1, drain });
        assert_eq!(successor(&status(&[(2, 5), (3, 9)]), &state), Some(2));
        assert_eq!(successor(&status(&[(2, 5), (3, 9), (4, 0)]), &state), Some(2), "the fourth is down");
        run(&mut state, (1, 2), Command::Drain { node: 2, drain });
        assert_eq!(successor(&status(&[(2, 5), (3, 9)]), &state), Some(3));
    }

    #[test]
    fn a_deadline_can_only_raise_the_rate() {
        let within = Duration::from_secs(5);
        assert_eq!(rate_to_end_within(100, 1_000, within), 1_000);
        assert_eq!(rate_to_end_within(4_000, 1_000, within), 1_000);
        assert_eq!(rate_to_end_within(100_000, 1_000, within), 25_000);
        assert_eq!(rate_to_end_within(usize::MAX, 1, Duration::ZERO), u32::MAX);
    }
}
