//! Finds the clients that cannot keep up. Looking at millions takes a while, so it happens only when somebody asks, on a
//! thread of its own, and rarely enough to cost at most a hundredth of a core.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::{CLIENT_SHARDS, Incarnation, Listed, scan_clients};
use util::env::{self, Instant};

use super::member::Member;
use super::node::Node;

/// The worst clients that are kept, for each way to be bad.
const KEPT: usize = 1_000;
/// A result is used at least for this long.
const FRESH_FOR: Duration = Duration::from_secs(1);
/// And for so many times as long as it took.
const REST: u32 = 100;
/// How long a request waits for a new survey if there is an older one. Peers wait a second for this node's answer.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(400);

/// The measure by which slow consumers are ranked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Lag {
    /// Unacknowledged deliveries, descending.
    Waiting,
    /// Dropped messages, descending.
    Dropped,
    /// Time spent as a slow consumer, descending.
    Slow,
}

/// A client that cannot keep up.
#[derive(Clone, Debug)]
pub struct Laggard {
    pub client: Arc<str>,
    pub incarnation: Incarnation,
    /// It is connected to this node. Otherwise it is away.
    pub is_here: bool,
    /// Deliveries at QoS 1 and 2 that it has not acknowledged.
    pub waiting: u64,
    /// Messages that it did not get.
    pub dropped: u64,
    /// For how long it has not kept up.
    pub slow_ms: u64,
}

impl Laggard {
    fn by(&self, lag: Lag) -> u64 {
        match lag {
            Lag::Waiting => self.waiting,
            Lag::Dropped => self.dropped,
            Lag::Slow => self.slow_ms,
        }
    }
}

/// The result of looking at all clients.
#[derive(Debug, Default)]
pub struct Survey {
    worst: [Vec<Laggard>; 3],
    /// Deliveries that the clients of this node have not acknowledged.
    pub waiting: u64,
}

impl Survey {
    /// The worst clients first.
    pub fn worst(&self, lag: Lag) -> &[Laggard] {
        &self.worst[lag as usize]
    }

    /// Looks at the clients of this node, and at the sessions whose clients are away. Blocks for long.
    fn take(member: &Member) -> Self {
        let mut survey = Self::default();
        for shard in 0..CLIENT_SHARDS {
            scan_clients(member.broker.state(), shard, |client| {
                if let Some(laggard) = laggard(member, client) {
                    survey.add(laggard);
                }
            });
        }
        for lag in [Lag::Waiting, Lag::Dropped, Lag::Slow] {
            survey.sort(lag);
        }
        survey
    }

    fn add(&mut self, laggard: Laggard) {
        if laggard.is_here {
            self.waiting += laggard.waiting;
        }
        for lag in [Lag::Waiting, Lag::Dropped, Lag::Slow] {
            if laggard.by(lag) > 0 {
                self.worst[lag as usize].push(laggard.clone());
                if self.worst[lag as usize].len() >= 2 * KEPT {
                    self.sort(lag);
                }
            }
        }
    }

    fn sort(&mut self, lag: Lag) {
        let worst = &mut self.worst[lag as usize];
        worst.sort_unstable_by(|one, other| {
            (Reverse(one.by(lag)), &one.client).cmp(&(Reverse(other.by(lag)), &other.client))
        });
        worst.truncate(KEPT);
    }
}

/// `None`: the client keeps up, or is connected to another node.
fn laggard(member: &Member, client: &Listed<'_>) -> Option<Laggard> {
    let is_here = match client.owner {
        Some((owner, _)) if owner != member.id() => return None,
        owner => owner.is_some(),
    };
    if !is_here && !client.is_persistent() {
        return None;
    }
    let (mut waiting, mut dropped, mut slow_ms) = (0, 0, 0);
    if client.is_persistent() {
        let session = client.info();
        (waiting, dropped) = (session.queued as u64, session.dropped);
    }
    let broker = &member.broker;
    if is_here && let Some(conn) = broker.clients().owner(client.client, client.incarnation()) {
        let outstanding = conn.outstanding();
        if !client.is_persistent() {
            waiting = u64::from(outstanding.in_flight) + outstanding.queued as u64;
        }
        dropped += broker.node.drops.of_connection(&conn);
        slow_ms = outstanding.behind_for_ms;
    }
    if waiting == 0 && dropped == 0 && slow_ms == 0 {
        return None;
    }
    let incarnation = client.incarnation();
    Some(Laggard { client: client.client.clone(), incarnation, is_here, waiting, dropped, slow_ms })
}

/// The last survey of a node.
#[derive(Default)]
pub struct Surveys {
    last: Mutex<Option<Dated>>,
    /// Held while one is taken.
    turn: tokio::sync::Mutex<()>,
}

struct Dated {
    ended: Instant,
    took: Duration,
    survey: Arc<Survey>,
}

impl Surveys {
    /// A recent survey, which may have to be taken first.
    pub async fn recent(&self, member: &Arc<Member>) -> Arc<Survey> {
        let _turn = self.turn.lock().await;
        if let Some(survey) = self.fresh() {
            return survey;
        }
        if member.broker.state().is_placeholder() {
            return self.last.lock().as_ref().map(|last| last.survey.clone()).unwrap_or_default();
        }
        let (began, member) = (env::now(), member.clone());
        let survey = Arc::new(env::blocking(move || Survey::take(&member)).await);
        let dated = Dated { ended: env::now(), took: began.elapsed(), survey: survey.clone() };
        *self.last.lock() = Some(dated);
        survey
    }

    /// The last survey, however old it is.
    pub fn last(&self) -> Option<Arc<Survey>> {
        self.last.lock().as_ref().map(|last| last.survey.clone())
    }

    /// The last survey, if it is recent.
    pub fn fresh(&self) -> Option<Arc<Survey>> {
        let last = self.last.lock();
        let last = last.as_ref()?;
        (last.ended.elapsed() < FRESH_FOR.max(last.took * REST)).then(|| last.survey.clone())
    }
}

impl Node {
    /// As [`Surveys::recent`], for a request: returns the previous survey if a new one takes long.
    pub async fn prompt_survey(self: &Arc<Self>, member: &Arc<Member>) -> Arc<Survey> {
        let node = self.clone();
        let member = member.clone();
        refresh_or(self.surveys().last(), async move { node.surveys().recent(&member).await }).await
    }
}

/// The result of `refresh`, or `previous` after [`REFRESH_TIMEOUT`]. `refresh` completes even if the caller gives up, so
/// that the next request does not start another scan.
async fn refresh_or(
    previous: Option<Arc<Survey>>,
    refresh: impl Future<Output = Arc<Survey>> + Send + 'static,
) -> Arc<Survey> {
    let refreshing = env::spawn(refresh);
    let refreshed = match previous {
        Some(previous) => tokio::time::timeout(REFRESH_TIMEOUT, refreshing).await.unwrap_or(Ok(previous)),
        None => refreshing.await,
    };
    // The task fails only when the runtime stops.
    refreshed.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_survey_does_not_delay_a_request_and_still_completes() {
        let survey = |waiting| Arc::new(Survey { waiting, ..Survey::default() });
        for (previous, takes_ms, expected) in [(Some(1), 100, 2), (Some(1), 5_000, 1), (None, 5_000, 2)] {
            let (done, completed) = tokio::sync::oneshot::channel();
            let refresh = async move {
                tokio::time::sleep(Duration::from_millis(takes_ms)).await;
                done.send(()).unwrap();
                survey(2)
            };
            assert_eq!(refresh_or(previous.map(survey), refresh).await.waiting, expected);
            completed.await.unwrap();
        }
    }

    #[test]
    fn the_worst_clients_are_kept_in_order() {
        let mut survey = Survey::default();
        let clients = 3 * KEPT as u64;
        for n in 0..clients {
            // In an order that is neither up nor down.
            let waiting = n * 7 % clients;
            survey.add(Laggard {
                client: format!("c{waiting}").into(),
                incarnation: 1,
                is_here: n % 2 == 0,
                waiting,
                dropped: u64::from(waiting == 5),
                slow_ms: 0,
            });
        }
        survey.sort(Lag::Waiting);
        let worst = survey.worst(Lag::Waiting);
        assert_eq!(
            (worst.len(), worst[0].waiting, worst[KEPT - 1].waiting),
            (KEPT, clients - 1, 2 * KEPT as u64)
        );
        assert_eq!((survey.worst(Lag::Dropped).len(), survey.worst(Lag::Slow).len()), (1, 0));
        assert!(survey.waiting > 0 && survey.waiting < (0..clients).sum());
    }
}
