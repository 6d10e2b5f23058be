//! What the cluster does right now, as a stream of events. One task asks all nodes for all who watch, and only while
//! somebody does.

mod alarm_catalog;
mod alarm_grouping;
mod alarms;
pub mod history;
mod local_alarms;
pub mod notifier;
mod track;
pub mod vitals;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use futures::stream;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Deserialize;
use server::{Member, Node};
use state::NodeId;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use util::env;

use self::alarms::Standing;
pub use self::local_alarms::LocalAlarms;
use self::track::Track;
use self::vitals::{Totals, Vitals};
use super::cluster::status::log_end;
use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::fence;
use crate::guard::is_still_admitted;
use crate::inquiry::{Question, ask};
use crate::live::{Live, LiveCluster, LiveNode};
use crate::members::member_of;
use crate::origin::api_url;
use crate::reply::Events;
use crate::request::Query;
use crate::routes::sites::SiteMonitor;
use crate::sight::is_cut_off;

/// How often the nodes are asked.
const INTERVAL: Duration = Duration::from_secs(1);
/// Most watchers of a node.
const WATCHERS_MAX: usize = 200;
/// So many rounds go on without watchers: a page that is loaded again finds the last minute.
const IDLE_ROUNDS_MAX: u32 = 15;
/// Latencies are those of this time, milliseconds.
const LATENCY_OVER_MS: u64 = 10_000;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Asked {
    /// End the stream after this many events. Default: unlimited.
    events: Option<u64>,
}

/// Sends an event each second.
pub async fn show(
    State(node): State<Arc<Node>>,
    Extension(watch): Extension<Arc<Watch>>,
    Extension(caller): Extension<Caller>,
    Query(Asked { events }): Query<Asked>,
) -> Result<Events, ApiError> {
    member_of(&node)?;
    let seen = watch.join(&node)?;
    let watcher = Watcher { seen, left: events.unwrap_or(u64::MAX), node, caller };
    let events = stream::unfold(watcher, |mut watcher| async {
        let event = watcher.next().await?;
        Some((Ok::<_, Infallible>(event), watcher))
    });
    let body = Body::from_stream(events);
    let headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
        // nginx would collect events.
        (header::HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    Ok(Events((headers, body).into_response()))
}

struct Watcher {
    seen: watch::Receiver<Bytes>,
    /// How many events it still wants.
    left: u64,
    node: Arc<Node>,
    caller: Caller,
}

impl Watcher {
    async fn next(&mut self) -> Option<Bytes> {
        self.left = self.left.checked_sub(1)?;
        self.seen.changed().await.ok()?;
        let event = self.seen.borrow_and_update().clone();
        if event.is_empty() {
            return None;
        }
        // Keys can be revoked while somebody watches, and a node without a lease would not learn of it.
        let is_verifiable = !self.caller.admission.is_revocable() || fence::wait_for_lease(&self.node).await;
        (is_verifiable && is_still_admitted(&self.node, &self.caller)).then_some(event)
    }
}

/// The watchers of a node.
pub struct Watch {
    /// The last event; empty: there is none, and if that is new, the streams end.
    event: watch::Sender<Bytes>,
    is_running: Mutex<bool>,
    sites: Arc<SiteMonitor>,
}

impl Watch {
    pub fn new(sites: Arc<SiteMonitor>) -> Self {
        Self { event: watch::Sender::default(), is_running: Mutex::default(), sites }
    }

    fn join(self: &Arc<Self>, node: &Arc<Node>) -> Result<watch::Receiver<Bytes>, ApiError> {
        let mut is_running = self.is_running.lock();
        if self.event.receiver_count() >= WATCHERS_MAX {
            let what =
                format!("too many live streams on this node (maximum {WATCHERS_MAX}); try another node");
            return Err(ApiError::new(ErrorKind::Unavailable, what));
        }
        let mut seen = self.event.subscribe();
        if !seen.borrow().is_empty() {
            seen.mark_changed();
        }
        if !std::mem::replace(&mut *is_running, true) {
            env::spawn(self.clone().run(node.clone()));
        }
        Ok(seen)
    }

    async fn run(self: Arc<Self>, node: Arc<Node>) {
        let mut tracks = BTreeMap::new();
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut idle_rounds = 0;
        let mut changes: Option<watch::Receiver<u64>> = None;
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                // Who watches sees at once that a node has died.
                Some(()) = async { changes.as_mut()?.changed().await.ok() } => ticks.reset(),
            }
            idle_rounds = if self.event.receiver_count() == 0 { idle_rounds + 1 } else { 0 };
            if idle_rounds > IDLE_ROUNDS_MAX || node.lifecycle().is_stopping() {
                let mut is_running = self.is_running.lock();
                if node.lifecycle().is_stopping() || self.event.receiver_count() == 0 {
                    *is_running = false;
                    self.event.send_replace(Bytes::new());
                    return;
                }
            }
            let Some(member) = node.member() else { continue };
            changes.get_or_insert_with(|| member.broker.node.changes()).mark_unchanged();
            let live = look(&node, &member, &self.sites, &mut tracks).await;
            match serde_json::to_string(&live) {
                Ok(json) => drop(self.event.send_replace(format!("data: {json}\n\n").into())),
                Err(error) => tracing::error!(%error, "cannot serialize the live metrics"),
            }
        }
    }
}

/// Asks all nodes once.
async fn look(
    node: &Arc<Node>,
    member: &Arc<Member>,
    sites: &SiteMonitor,
    tracks: &mut BTreeMap<NodeId, Track>,
) -> Live {
    // Read this before asking the others how far they are: the log grows.
    let end = log_end(&member.raft.status());
    let asked: Vec<NodeId> = member.broker.state().cluster().live_nodes().map(|(node, ..)| node).collect();
    let (answers, _) = ask::<Vitals>(node, member, asked, &Question::Vitals).await;
    let answered: Vec<NodeId> = answers.iter().map(|(node, _)| *node).collect();
    let last_backup_ms = answers.iter().filter_map(|(_, vitals)| vitals.last_backup_ms).max();
    let of_files = answers.iter().filter_map(|(_, vitals)| vitals.next_expiry.clone());
    let next_expiry = of_files.chain(super::expiries::of_keys(member)).min();
    for (of, vitals) in answers {
        tracks.entry(of).or_default().add(vitals);
    }
    let of_queues = member.clone();
    let mut alarms = env::blocking(move || alarms::of_queues(&super::queues::all(&of_queues))).await;
    alarms.extend(alarms::of_credentials(node, member));
    alarms.extend(alarms::of_sites(&sites.latest()));
    let status = member.raft.status();
    tracks.retain(|node, _| status.members().any(|member| member.node == *node));
    let (leader, cut_off) = (member.raft.leadership().present_leader(), is_cut_off(member));
    let state = member.broker.state();
    let mut nodes = Vec::new();
    for peer in status.members() {
        let known = state.cluster().node(peer.node);
        let answers = answered.contains(&peer.node);
        let info = known.as_ref().map(|known| known.info.clone()).unwrap_or_default();
        let shown = LiveNode {
            name: peer.name.clone(),
            // A node that is cut off does not learn from the log who has died.
            up: known.is_some_and(|known| known.up) && (answers || !cut_off),
            leader: leader == Some(peer.node),
            voter: status.is_voter(peer.node),
            api: api_url(node, &info.api_addr),
            version: util::version::release(&info.version).to_owned(),
            draining: state.cluster().draining(peer.node).is_some(),
            ..LiveNode::default()
        };
        let track = tracks.get(&peer.node).filter(|_| answers);
        if let Some(track) = track {
            alarms.extend(alarms::of_track(&peer.name, track));
        }
        nodes.push(match track.and_then(|track| Some((track, track.last()?))) {
            Some((track, vitals)) => {
                alarms.extend(vitals.alarms.iter().cloned());
                report(shown, track, vitals, end)
            }
            None => shown,
        });
    }
    let counts = state.counts();
    drop(state);
    let has_leader = leader.is_some() && !cut_off;
    let standing: Vec<_> =
        nodes.iter().map(|node| Standing { name: &node.name, up: node.up, voter: node.voter }).collect();
    alarms.extend(alarms::of_cluster(&standing, has_leader));
    let alarms = alarm_grouping::group(alarms);
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    let cluster = LiveCluster {
        sessions: counts.claims as u64,
        retained_messages: counts.retained_messages as u64,
        queued_messages: member.broker.backlogs.stats().offline_messages,
    };
    let archive = node.standby().map(|_| super::archive::status(node));
    Live { at_ms: env::wall_ms(), cluster, nodes, alarms, next_expiry, last_backup_ms, archive }
}

/// Adds what the node has said. `end`: the last log entry.
fn report(node: LiveNode, track: &Track, vitals: &Vitals, end: u64) -> LiveNode {
    let latency = |share| track.quantile_us(|vitals| &vitals.publishes, share, LATENCY_OVER_MS);
    let rate = |total: fn(&Totals) -> u64| track.rate(total);
    LiveNode {
        api: vitals.api.clone(),
        clients: Some(vitals.clients),
        sessions: Some(vitals.sessions),
        received_per_s: rate(|totals| totals.received),
        sent_per_s: rate(|totals| totals.sent),
        dropped_per_s: rate(|totals| totals.dropped),
        connects_per_s: rate(|totals| totals.connects),
        waiting: vitals.waiting,
        publish_p50_us: latency(0.5),
        publish_p99_us: latency(0.99),
        // 10,000 µs in a second are a percent.
        cpu_percent: rate(|totals| totals.cpu_us).map(|us_per_s| (us_per_s / 1_000.0).round() / 10.0),
        memory_bytes: Some(vitals.memory_bytes),
        memory: vitals.memory.clone(),
        disk_free_bytes: Some(vitals.disk_free_bytes),
        backlog_bytes: vitals.backlog_bytes,
        backlog_budget_bytes: vitals.backlog_budget_bytes,
        log_lag: Some(end.saturating_sub(vitals.applied)),
        ..node
    }
}
