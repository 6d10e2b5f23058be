//! What a node says about itself when somebody watches the cluster.

use std::sync::Arc;

use accounting::{Category, MemoryUsage};
use auth::Count;
use mqtt::QoS;
use prometheus::core::Metric as _;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use server::{Member, Node};
use session::{Metric, PacketKind};
use state::DropReason;
use util::durations::Durations;
use util::env;

use super::alarms;
use crate::expiries::Expiry;
use crate::live::{Alarm, LiveMemory};
use crate::origin::api_url;
use crate::routes::expiries;

const LEVELS: [QoS; 3] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];

/// A histogram: upper bounds in microseconds, and how many values are not above them.
pub type Buckets = Vec<(u64, u64)>;

/// The values of one node. Nodes of other releases may leave out some.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Vitals {
    /// A clock of the node, milliseconds.
    pub at_ms: u64,
    /// When the process began, Unix time in seconds. The totals begin with it.
    pub started_at_s: u64,
    /// URL of its HTTP API; empty: it does not listen.
    pub api: String,
    pub clients: u64,
    pub sessions: u64,
    /// `None`: nobody has counted yet.
    pub waiting: Option<u64>,
    pub memory_bytes: u64,
    pub memory: Option<LiveMemory>,
    pub disk_free_bytes: u64,
    pub backlog_bytes: Option<u64>,
    pub backlog_budget_bytes: Option<u64>,
    pub next_expiry: Option<Expiry>,
    pub last_backup_ms: Option<u64>,
    /// The last log entry that the node has applied.
    pub applied: u64,
    pub totals: Totals,
    /// How long clients wait for the acknowledgement of a publish.
    pub publishes: Buckets,
    /// How long writes of the log take.
    pub log_writes: Buckets,
    /// What the node knows to be wrong.
    pub alarms: Vec<Alarm>,
}

/// Counts since the process began.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Totals {
    pub cpu_us: u64,
    pub received: u64,
    pub sent: u64,
    pub dropped: u64,
    /// Messages dropped because clients are too slow.
    pub dropped_for_slow: u64,
    pub dropped_by_flows: u64,
    pub connects: u64,
    pub failed_logins: u64,
    pub auth_requests: u64,
    pub auth_failures: u64,
    pub database_requests: u64,
    pub database_failures: u64,
    pub key_failures: u64,
    pub forwards_refused: u64,
}

impl Vitals {
    pub fn of(node: &Arc<Node>, member: &Arc<Member>) -> Self {
        let backups = node
            .events()
            .operations()
            .into_iter()
            .filter(|event| event.action == "backup" && event.error.is_empty());
        Self {
            waiting: waiting(node, member),
            publishes: publish_times(member),
            last_backup_ms: backups.map(|event| event.last_ms).max(),
            ..Self::local(node, member)
        }
    }

    /// What alarms need. It starts no survey of the clients.
    pub fn local(node: &Node, member: &Member) -> Self {
        // The state must not stay locked while the rest is read.
        let sessions = member.broker.state().cluster().claims_of(node.id()) as u64;
        let backlog = member.broker.backlogs.stats();
        Self {
            at_ms: env::boot_ms(),
            started_at_s: node.lifecycle().started_at_s(),
            api: api_url(node, &node.info().api_addr),
            clients: clients(node),
            sessions,
            memory_bytes: node.overload().memory_bytes().0,
            memory: Some(memory(&member.broker.node.memory.usage())),
            disk_free_bytes: node.disk().free_bytes(),
            backlog_bytes: Some(backlog.bytes + backlog.index_bytes),
            backlog_budget_bytes: Some(backlog.budget_bytes),
            next_expiry: expiries::of_files(node).into_iter().next(),
            applied: member.raft.applied_index(),
            totals: Totals::of(node, member),
            log_writes: buckets(&member.log_writes),
            alarms: alarms::of_node(node, member),
            ..Self::default()
        }
    }
}

fn memory(usage: &MemoryUsage) -> LiveMemory {
    LiveMemory {
        accounted_bytes: Category::ALL
            .map(|category| (category.name().to_owned(), usage.of(category)))
            .into(),
        unaccounted_bytes: usage.unaccounted,
        limit_bytes: Some(usage.limit).filter(|limit| *limit > 0),
    }
}

/// The last known number. Does not wait for a new one, but asks for it.
fn waiting(node: &Arc<Node>, member: &Arc<Member>) -> Option<u64> {
    if node.surveys().fresh().is_none() {
        let (node, member) = (node.clone(), member.clone());
        env::spawn(async move { node.surveys().recent(&member).await });
    }
    node.surveys().last().map(|survey| survey.waiting)
}

impl Totals {
    pub fn of(node: &Node, member: &Member) -> Self {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        let (forward, drops) = (member.forwarder.stats(), &member.broker.node.drops);
        let mut totals = Self {
            cpu_us: cpu.tv_sec as u64 * 1_000_000 + cpu.tv_nsec as u64 / 1_000,
            dropped: DropReason::ALL.into_iter().map(|reason| drops.total(reason)).sum(),
            dropped_for_slow: drops.total(DropReason::SlowSubscriber),
            dropped_by_flows: node.flows().statuses().iter().map(|(_, flow)| flow.dropped).sum(),
            forwards_refused: forward.dropped_qos0 + forward.congested,
            ..Self::default()
        };
        if let Some(counters) = node.mqtt().counters() {
            totals.received = LEVELS.iter().map(|qos| counters.received(PacketKind::publish(*qos))).sum();
            totals.sent = LEVELS.iter().map(|qos| counters.publishes_sent(*qos)).sum();
            totals.connects = counters.get(Metric::ConnectAccepted);
            totals.failed_logins = counters.get(Metric::AuthenticationFailures);
        }
        for (of, n) in node.mqtt().chain().iter().flat_map(|chain| chain.metrics()) {
            match of {
                Count::HttpRequests => totals.auth_requests = n,
                Count::HttpFailures => totals.auth_failures = n,
                Count::DatabaseRequests => totals.database_requests = n,
                Count::DatabaseFailures => totals.database_failures = n,
                Count::KeyFailures => totals.key_failures = n,
                _ => {}
            }
        }
        totals
    }
}

pub fn clients(node: &Node) -> u64 {
    node.mqtt().counters().map_or(0, |counters| counters.get(Metric::Connections))
}

/// Reads the latency histogram, and requests samples for the next reading.
pub fn publish_times(member: &Member) -> Buckets {
    member.broker.observers.request_publish_samples();
    buckets(member.broker.observers.publish_times())
}

pub fn buckets(durations: &Durations) -> Buckets {
    let metric = durations.histogram().metric();
    let histogram = metric.get_histogram();
    let bounded = histogram.get_bucket().iter();
    let mut buckets: Buckets =
        bounded.map(|bucket| ((bucket.upper_bound() * 1e6) as u64, bucket.cumulative_count())).collect();
    buckets.push((u64::MAX, histogram.get_sample_count()));
    buckets
}
