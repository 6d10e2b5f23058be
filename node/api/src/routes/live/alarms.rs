//! The conditions that raise alarms. Each code needs an entry in `alarm_catalog.rs`. `helm/files/alerts.yaml` has the
//! equivalent Prometheus rules.

mod certificates;

use std::collections::BTreeSet;
use std::fmt::Display;

use broker::{BacklogStats, UNREADABLE_REMEDY, WithheldSummary};
use server::{Member, Node};
use session::overload::Level;
use state::{DropReason, Resource, flow_of_queue};

pub use self::certificates::of_credentials;
use super::alarm_catalog;
use super::track::Track;
use super::vitals::Totals;
use crate::live::{Alarm, Severity};
use crate::queues::QueueInfo;
use crate::routes::queues::{is_nearly_full, usage_ratio};
use crate::routes::sites::SiteSurvey;

/// With less than this many times `node.disk_free_min_bytes`, a disk counts as nearly full.
const DISK_LOW: u64 = 16;
/// Shares of a limit from which it counts as near.
const MEMORY_HIGH: f64 = 0.85;
const CONNECTIONS_HIGH: f64 = 0.9;
const BACKLOG_HIGH: f64 = 0.8;
/// A node counts as cut off after this time without a lease, milliseconds.
const CUT_OFF_MS: u64 = 1_500;
/// Messages may wait so long for the target of a flow, milliseconds.
const FLOW_WAITS_MS: u64 = 300_000;
/// Flows that are reported by name.
const FLOWS_MAX: usize = 20;
/// Sites that an alarm lists by name.
const SITES_MAX: usize = 10;
/// Tenants that are reported by name.
const TENANTS_MAX: usize = 100;
/// A work queue counts as stalled once its oldest job exceeds both this age and the ack timeout.
const QUEUE_STALLED_MS: u64 = 300_000;
/// Work queues that are reported for each kind of alarm.
const QUEUES_MAX: usize = 20;
/// So many log entries may be committed and not applied.
const LAG_MAX: u64 = 10_000;
/// How long the slowest writes of the log may take, microseconds.
const WRITE_SLOW_US: u64 = 250_000;

fn alarm(severity: Severity, code: &str, text: String, help: impl Into<String>) -> Alarm {
    debug_assert_eq!(alarm_catalog::find(code).map(|kind| kind.severity), Some(severity), "{code}");
    Alarm {
        severity,
        code: code.to_owned(),
        node: None,
        nodes: Vec::new(),
        subject: None,
        value: None,
        text,
        help: help.into(),
        docs: String::new(),
        caused_by: None,
    }
}

fn critical(code: &str, text: String, help: impl Into<String>) -> Alarm {
    alarm(Severity::Critical, code, text, help)
}

fn warning(code: &str, text: String, help: impl Into<String>) -> Alarm {
    alarm(Severity::Warning, code, text, help)
}

impl Alarm {
    fn on(self, node: &str) -> Self {
        Self { node: Some(node.to_owned()), ..self }
    }

    fn about(self, subject: impl Display) -> Self {
        Self { subject: Some(subject.to_string()), ..self }
    }

    fn at(self, value: f64) -> Self {
        Self { value: Some(value), ..self }
    }
}

/// A duration, in its largest unit.
fn lasting(seconds: u64) -> String {
    let (n, unit) = match seconds {
        0..120 => (seconds, "second"),
        120..7_200 => (seconds / 60, "minute"),
        7_200..172_800 => (seconds / 3_600, "hour"),
        _ => (seconds / 86_400, "day"),
    };
    format!("{n} {unit}{}", if n == 1 { "" } else { "s" })
}

/// What a node knows to be wrong with itself.
pub fn of_node(node: &Node, member: &Member) -> Vec<Alarm> {
    let mut alarms = Vec::new();
    alarms.extend(disk(node));
    let backlogs = &member.broker.backlogs;
    let fault = backlogs.store().fault().map(|fault| (fault.to_string(), fault.remedy()));
    alarms.extend(backlog(&node.info().name, &backlogs.stats(), backlogs.affected().as_deref(), fault));
    alarms.extend(drops(&node.info().name, |reason| member.broker.node.drops.recent(reason)));
    alarms.extend(withheld(member.broker.withheld()));
    alarms.extend(load(node));
    alarms.extend(access_to_cluster(node, member));
    alarms.extend(clock(node));
    alarms.extend(downtime(node, member));
    alarms.extend(timestamps(member));
    alarms.extend(certificates::of_node(node));
    alarms.extend(flows(node));
    alarms.extend(tenants(member));
    alarms.extend(archive(node));
    alarms.extend(failover(node));
    if !node.configuration().last_read().1 {
        let name = &node.info().name;
        let text = format!("the last configuration reload on {name} failed");
        let help = "run `rookery config reload` to see the error; the node cannot restart until it is fixed";
        alarms.push(warning("config_refused", text, help));
    }
    alarms.into_iter().map(|alarm| alarm.on(&node.info().name)).collect()
}

/// The alarms of a standby node, which is in no cluster.
pub fn of_standby(node: &Node) -> Vec<Alarm> {
    let status = crate::routes::archive::status(node);
    // Loading the first base is normal, also on a node that is being set up for a drill.
    if status.lag_ms.is_none() && status.error.is_none() {
        return Vec::new();
    }
    let failing = status.error.or(status.stale).map(|why| {
        let help =
            "a promotion would lack recent changes: check the primary cluster, the bucket and archive.*";
        critical("archive_failing", format!("the standby does not follow its cluster: {why}"), help)
    });
    failing.into_iter().chain(failover(node)).map(|alarm| alarm.on(&node.info().name)).collect()
}

fn failover(node: &Node) -> Option<Alarm> {
    node.standby()?;
    let readiness = crate::routes::failover::readiness(node);
    let expects_standby = !readiness.standby_nodes.is_empty() || node.config().archive.require_standby;
    let can_fail_over = node.member().is_none_or(|member| member.role() == state::ClusterRole::Primary);
    if !expects_standby || !can_fail_over || readiness.problems.is_empty() {
        return None;
    }
    let problems = readiness.problems.join("; ");
    let help = "see `rookery archive readiness`, in both regions";
    Some(if readiness.ready {
        warning("failover_degraded", format!("the standby is degraded: {problems}"), help)
    } else {
        critical("failover_not_ready", format!("not ready to fail over: {problems}"), help)
    })
}

fn tenants(member: &Member) -> impl Iterator<Item = Alarm> {
    member.broker.quotas.tenants_at_quota().into_iter().take(TENANTS_MAX).map(|(name, resources)| {
        let quotas: Vec<&str> = resources.into_iter().map(Resource::name).collect();
        let text = format!("tenant {name} is at its quota for {}", quotas.join(", "));
        let help = format!("check its usage with `rookery tenants show {name}`, and raise the quota with `rookery tenants set`");
        warning("tenant_at_quota", text, help).about(name)
    })
}

fn archive(node: &Node) -> impl Iterator<Item = Alarm> {
    let status = crate::routes::archive::status(node);
    let failing = status.error.map(|error| {
        let help = "clients are unaffected, but recent changes could not be restored: check the bucket and archive.*";
        critical("archive_failing", format!("archiving is failing: {error}"), help)
    });
    let gap = status.gap.map(|cause| {
        let help = "the archive heals itself; `rookery archive status` shows what can still be restored";
        warning("archive_gap", format!("the archive has a gap: {cause}"), help)
    });
    failing.into_iter().chain(gap)
}

fn disk(node: &Node) -> Option<Alarm> {
    let (name, free_bytes) = (&node.info().name, node.disk().free_bytes());
    let help = "free up disk space, or expand the volume that holds node.data_dir";
    if let Some(trouble) = node.disk().trouble() {
        return Some(critical("disk_full", format!("{name}: {trouble}"), help).at(free_bytes as f64));
    }
    let is_low = free_bytes > 0 && free_bytes < DISK_LOW * node.config().node.disk_free_min_bytes;
    is_low.then(|| {
        let text = format!("{name} is low on disk space: {} MiB free", free_bytes >> 20);
        warning("disk_low", text, help).at(free_bytes as f64)
    })
}

/// `affected`: the consumers of the missing messages. `fault`: the store's I/O error, and its remedy.
fn backlog(
    name: &str,
    stats: &BacklogStats,
    affected: Option<&str>,
    fault: Option<(String, &str)>,
) -> Vec<Alarm> {
    let mut alarms = Vec::new();
    let share = (stats.bytes + stats.index_bytes) as f64 / stats.budget_bytes.max(1) as f64;
    if stats.budget_bytes > 0 && share >= BACKLOG_HIGH {
        let text = format!("backlogs use {:.0}% of the disk budget on {name}", share * 100.0);
        let help = "find the largest with `rookery clients ls`, and drain or delete them; or raise \
                    limits.max_backlog_bytes";
        alarms.push(warning("backlog_budget", text, help).at(share * 100.0));
    }
    if stats.missing > 0 {
        let whose = affected.map(|affected| format!(": {affected}")).unwrap_or_default();
        let text = format!("{} stored messages are corrupt or missing on {name}{whose}", stats.missing);
        let help = match &fault {
            Some((_, remedy)) => (*remedy).to_owned(),
            None => format!("the node repairs them from its peers; if this persists, {UNREADABLE_REMEDY}"),
        };
        let alarm = critical("backlog_damaged", text, help).at(stats.missing as f64);
        alarms.push(Alarm { subject: affected.map(str::to_owned), ..alarm });
    }
    alarms.extend(fault.map(|(fault, remedy)| critical("store_failing", format!("{name}: {fault}"), remedy)));
    alarms
}

/// `recent` returns the size of the current burst of drops.
fn drops(name: &str, recent: impl Fn(DropReason) -> u64) -> Vec<Alarm> {
    let alarms = DropReason::ALL.into_iter().filter_map(|reason| {
        let help = match reason {
            DropReason::QueueFull => {
                "find the client in the logs: drain or delete its session, or raise limits.max_backlog_bytes or \
                 limits.max_session_queued_messages"
            }
            DropReason::Denied => {
                "find the client and topic in the logs, and test them with `rookery acl check`; 3.x publishers get \
                 no error"
            }
            DropReason::TooLarge => "find the client in the logs, and raise its Maximum Packet Size",
            DropReason::NoMember => {
                "find the shared subscription in the logs, and give its members persistent sessions"
            }
            DropReason::Overloaded => {
                "see rookery_publishes_refused_total and rookery_forwards_refused_total for the bottleneck"
            }
            // `of_track` reports it, above a sustained rate.
            DropReason::SlowSubscriber => return None,
            DropReason::MessageExpired
            | DropReason::SessionExpired
            | DropReason::CleanStart
            | DropReason::Disconnected
            | DropReason::Purged
            | DropReason::Unreadable => return None,
        };
        let count = Some(recent(reason)).filter(|count| *count > 0)?;
        let plural = if count == 1 { "" } else { "s" };
        let text = format!("{name} has recently dropped {count} message{plural}: {}", reason.description());
        Some(warning("messages_discarded", text, help).about(reason.name()).at(count as f64))
    });
    alarms.collect()
}

fn withheld(WithheldSummary { messages, client }: WithheldSummary) -> Option<Alarm> {
    let plural = if messages == 1 { "" } else { "s" };
    let text = format!("the ACL withholds {messages} message{plural}, the most from client {:?}", client?);
    let help = "if a rule is wrong, correct it within 24 hours; otherwise run `rookery clients unsubscribe` and \
                `rookery clients purge`, or kick the client";
    Some(warning("messages_withheld", text, help).at(messages as f64))
}

fn load(node: &Node) -> Vec<Alarm> {
    let name = &node.info().name;
    let mut alarms = Vec::new();
    if node.overload().level() >= Level::Pause {
        let text = format!("{name} is overloaded and is not accepting connections");
        let help = "check its logs for the cause; add nodes, or lower limits.accept_rate";
        alarms.push(critical("overloaded", text, help));
    }
    let (used, limit) = node.overload().memory_bytes();
    let share = used as f64 / limit.max(1) as f64;
    if limit > 0 && share > MEMORY_HIGH {
        let text = format!("{name} is at {:.0}% of its memory limit", share * 100.0);
        let help = "add nodes or memory; see limits.max_memory_bytes";
        alarms.push(warning("memory_high", text, help).at(share * 100.0));
    }
    let clients = node.mqtt().counters().map_or(0, |counters| counters.get(session::Metric::Connections));
    let share = clients as f64 / f64::from(node.mqtt().connections_max().max(1));
    if share > CONNECTIONS_HIGH {
        let text = format!("{name} is at {:.0}% of its connection limit", share * 100.0);
        let help = "add a node, or raise limits.max_connections and the open file limit";
        alarms.push(warning("connections_high", text, help).at(share * 100.0));
    }
    alarms
}

fn access_to_cluster(node: &Node, member: &Member) -> Vec<Alarm> {
    let name = &node.info().name;
    let mut alarms = Vec::new();
    if node.mqtt().is_listening() && member.broker.gate.without_lease_ms() >= CUT_OFF_MS {
        let text = format!("{name} has lost contact with the quorum and cannot acknowledge requests");
        let help = "check its load, and its connectivity to the other nodes' cluster ports";
        alarms.push(critical("no_lease", text, help));
    }
    // A full disk has its own alarm.
    if let Some(stall) = member.raft.watchdog().stall()
        && !node.disk().is_waiting()
    {
        let help = "check the volume that holds node.data_dir, and the node's CPU load";
        alarms.push(critical("node_stalled", format!("{name} is {stall}"), help).at(stall.ms as f64 / 1e3));
    }
    let status = member.raft.status();
    let behind = status.committed.unwrap_or(0).saturating_sub(member.raft.applied_index());
    if behind > LAG_MAX {
        let text = format!("{name} is {behind} Raft log entries behind");
        let help = "it is catching up after a restart, or is overloaded: check its CPU and disk";
        alarms.push(warning("node_lags", text, help).at(behind as f64));
    }
    let heard = node.reach().heard();
    for other in status.members() {
        let is_up = member.broker.state().cluster().node(other.node).is_some_and(|other| other.up);
        let is_silent = heard.get(&other.node).is_some_and(|heard| heard.round_trip.is_none());
        if is_up && is_silent {
            let text = format!("{name} cannot reach {}", other.name);
            let help =
                "check the network and firewalls between them: the cluster port must be open both ways";
            alarms.push(warning("peer_unreachable", text, help).about(&other.name));
        }
    }
    alarms
}

fn clock(node: &Node) -> Option<Alarm> {
    let text = format!("{}: {}", node.info().name, node.clock_skew().trouble()?);
    let help = "check its time synchronization, for example with `timedatectl` or `chronyc tracking`";
    Some(warning("clock_skew", text, help).at(node.clock_skew().ms() as f64 / 1e3))
}

fn downtime(node: &Node, member: &Member) -> Option<Alarm> {
    let doubt = member.clock_doubt()?;
    Some(critical(
        "downtime_unknown",
        format!("{} serves no clients: {doubt}", node.info().name),
        doubt.remedy(),
    ))
}

fn timestamps(member: &Member) -> Option<Alarm> {
    let ahead_s = member.broker.node.timestamps_ahead_ms() / 1_000;
    let text = format!("stream timestamps are {} ahead of the date, which was set back", lasting(ahead_s));
    let help = "replay streams by offset, not by time, until the date catches up or every stream is empty";
    (ahead_s > 0).then(|| warning("timestamps_ahead", text, help).at(ahead_s as f64))
}

/// Targets and errors are private: this has none of them.
fn flows(node: &Node) -> Vec<Alarm> {
    let name = &node.info().name;
    let mut waiting: Vec<_> = node.flows().statuses();
    waiting.retain(|(_, flow)| flow.oldest_ms > FLOW_WAITS_MS);
    waiting.sort_by(|(one, _), (other, _)| one.cmp(other));
    let alarms = waiting.into_iter().take(FLOWS_MAX).map(|(flow, status)| {
        let seconds = status.oldest_ms / 1_000;
        let text = format!("flow {flow} is lagging by {} on {name}", lasting(seconds));
        let help =
            format!("run `rookery flow show {flow}`: it may be paused, or its target slow or unreachable");
        warning("flow_waits", text, help).about(flow).at(seconds as f64)
    });
    alarms.collect()
}

/// Work queues belong to the whole cluster, so their alarms name no node.
pub fn of_queues(queues: &[QueueInfo]) -> Vec<Alarm> {
    let checks = [queue_full, queue_stalled, queue_dead_letters];
    checks.into_iter().flat_map(|check| queues.iter().filter_map(check).take(QUEUES_MAX)).collect()
}

fn queue_full(queue: &QueueInfo) -> Option<Alarm> {
    let (name, ratio) = (&queue.name, usage_ratio(queue));
    is_nearly_full(queue).then(|| {
        let text = format!("work queue {name} is {:.0}% full", ratio * 100.0);
        let help = match flow_of_queue(name) {
            Some(_) => "a full queue rejects publishes: fix the flow's target, or raise flows.buffer_bytes",
            None => {
                "a full queue rejects publishes: add workers, purge its dead letters, or raise its limits"
            }
        };
        warning("queue_full", text, help).about(name).at(ratio * 100.0)
    })
}

fn queue_stalled(queue: &QueueInfo) -> Option<Alarm> {
    // A flow's queue has no workers, and the flow has an alarm of its own.
    let age_ms = queue.oldest_age_ms.filter(|_| flow_of_queue(&queue.name).is_none());
    let age_ms = age_ms.filter(|age_ms| *age_ms > QUEUE_STALLED_MS.max(queue.ack_timeout_ms))?;
    let (name, seconds) = (&queue.name, age_ms / 1_000);
    let text = format!("the oldest job in work queue {name} has been pending for {}", lasting(seconds));
    let help = format!(
        "check its workers with `rookery queue show {name}`: they may be offline, failing or too slow"
    );
    Some(warning("queue_stalled", text, help).about(name).at(seconds as f64))
}

fn queue_dead_letters(queue: &QueueInfo) -> Option<Alarm> {
    let (name, count) = (&queue.name, queue.dead_letters);
    (count > 0).then(|| {
        let (code, kind, owner) = match flow_of_queue(name) {
            Some(flow) => ("flow_dead_letters", "flow", flow),
            None => ("queue_dead_letters", "work queue", name.into()),
        };
        let text = format!("{kind} {owner} has {count} dead letter{}", if count == 1 { "" } else { "s" });
        let help = format!("inspect them with `rookery queue dead ls {name}`, then redrive or purge them");
        warning(code, text, help).about(owner).at(count as f64)
    })
}

/// One alarm covers all affected sites, because the outage of a carrier silences hundreds at once.
pub fn of_sites(sites: &SiteSurvey) -> impl Iterator<Item = Alarm> + use<> {
    let silent = site_silent(&sites.names(|site| site.silent));
    silent.into_iter().chain(site_conflict(&sites.names(|site| site.conflict)))
}

fn site_silent(names: &BTreeSet<&str>) -> Option<Alarm> {
    let text = match names.len() {
        0 => return None,
        1 => format!("site {} has gone silent", site_list(names)),
        count => format!("{count} sites have gone silent: {}", site_list(names)),
    };
    let help = "see `rookery bridge ls`, and check each site and its uplink; remove a retired one with \
                `rookery bridge forget`";
    Some(warning("site_silent", text, help).at(names.len() as f64))
}

fn site_conflict(names: &BTreeSet<&str>) -> Option<Alarm> {
    let text = match names.len() {
        0 => return None,
        1 => format!("more than one live site is named {}", site_list(names)),
        count => format!("{count} names are used by more than one live site: {}", site_list(names)),
    };
    let help = "stop the duplicate, or add its bridge again under another name";
    Some(warning("site_conflict", text, help).at(names.len() as f64))
}

fn site_list(names: &BTreeSet<&str>) -> String {
    let listed = names.iter().take(SITES_MAX).copied().collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(SITES_MAX) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

/// What the last minute of a node shows.
pub fn of_track(name: &str, track: &Track) -> Vec<Alarm> {
    let rate = |total: fn(&Totals) -> u64| track.steady_rate(total).unwrap_or(0.0);
    let mut alarms = Vec::new();
    let mut check = |per_s: f64, above: f64, code: &str, text: String, help: &str| {
        if per_s > above {
            alarms.push(warning(code, text, help).on(name).at(per_s));
        }
    };
    let per_s = rate(|totals| totals.dropped_for_slow);
    let text = format!("{name} is dropping {per_s} messages/s for slow consumers");
    let help = "find them on the dashboard's Clients page; speed them up, or use shared subscriptions";
    check(per_s, 1.0, "messages_dropped", text, help);
    let per_s = rate(|totals| totals.dropped_by_flows);
    let text = format!("flows on {name} are dropping {per_s} messages/s: buffer full");
    check(
        per_s,
        0.0,
        "flow_loses",
        text,
        "see `rookery flow ls`; raise flows.buffer_bytes if disk space allows",
    );
    let per_s = rate(|totals| totals.failed_logins);
    let text = format!("{name} has {per_s} authentication failures/s");
    check(
        per_s,
        1.0,
        "logins_refused",
        text,
        "find the addresses and usernames in its audit log, then fix or ban those clients",
    );
    let per_s = rate(|totals| totals.key_failures);
    let text = format!("{name} cannot load the JWT verification keys (auth.jwt)");
    check(per_s, 0.0, "token_keys", text, "check its logs; tokens signed with a new key are rejected");
    let per_s = rate(|totals| totals.forwards_refused);
    let text = format!("{name} is failing to forward {per_s} messages/s to other nodes: buffer full");
    check(
        per_s,
        0.0,
        "forwards_refused",
        text,
        "check the network between the nodes, and the load on the slower one",
    );
    let per_s = rate(|totals| totals.connects);
    let clients = track.last().map_or(0, |last| last.clients) as f64;
    if per_s * 300.0 > clients {
        let text = format!("high connection churn on {name}: {per_s} connections/s");
        check(
            per_s,
            50.0,
            "reconnects",
            text,
            "check the disconnect reasons; clients that share a client ID disconnect each other",
        );
    }
    let (asked, failed) = (rate(|totals| totals.auth_requests), rate(|totals| totals.auth_failures));
    if failed > 0.1 * asked {
        let percent = 100.0 * failed / asked.max(failed);
        let text = format!("{percent:.0}% of auth.http requests from {name} are failing");
        let help = "affected clients are rejected; check the node's logs for the error";
        alarms.push(critical("auth_service", text, help).on(name).at(percent));
    }
    let (lookups, failed) =
        (rate(|totals| totals.database_requests), rate(|totals| totals.database_failures));
    if failed > 0.1 * lookups {
        let percent = 100.0 * failed / lookups.max(failed);
        let text = format!("{percent:.0}% of auth.database lookups from {name} are failing");
        let help = "affected clients are rejected; check the node's logs for the error";
        alarms.push(critical("auth_database", text, help).on(name).at(percent));
    }
    let slowest_us = track.quantile_us(|vitals| &vitals.log_writes, 0.99, 60_000).unwrap_or(0);
    if slowest_us > WRITE_SLOW_US {
        let text = format!("p99 disk write latency on {name} is {} ms", slowest_us / 1_000);
        let help = "move node.data_dir to a faster or dedicated disk";
        alarms.push(warning("disk_slow", text, help).on(name).at(slowest_us as f64 / 1e6));
    }
    alarms
}

/// A member, as the cluster sees it.
pub struct Standing<'a> {
    pub name: &'a str,
    pub up: bool,
    pub voter: bool,
}

/// What is wrong with the cluster as a whole. `has_leader`: a majority follows one.
pub fn of_cluster(members: &[Standing<'_>], has_leader: bool) -> Vec<Alarm> {
    let mut alarms = Vec::new();
    let down = members.iter().filter(|member| member.voter && !member.up);
    let down: Vec<String> = down.map(|member| member.name.to_owned()).collect();
    if !has_leader {
        let text = "no quorum: clients cannot connect, subscribe, or publish at QoS 1 or 2".to_owned();
        let help = "start nodes until a majority of voters is up, and check that they can reach each other's \
                    cluster port";
        alarms.push(Alarm { nodes: down.clone(), ..critical("no_quorum", text, help) });
    }
    for member in members.iter().filter(|member| !member.up) {
        let name = member.name;
        let help =
            format!("check its logs and restart it, or remove it with `rookery cluster forget {name}`");
        alarms.push(critical("node_down", format!("{name} is down"), help).on(name));
    }
    let voters = members.iter().filter(|member| member.voter).count();
    let up = members.iter().filter(|member| member.voter && member.up).count();
    if has_leader && up < voters && up == voters / 2 + 1 {
        let text = format!("{up} of {voters} voters are up: one more failure will lose quorum");
        let alarm = critical("quorum_at_risk", text, "restart the failed nodes, or add nodes");
        alarms.push(Alarm { nodes: down, ..alarm.at(up as f64) });
    }
    alarms
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::live::vitals::Vitals;

    fn codes(alarms: Vec<Alarm>) -> Vec<String> {
        alarms.into_iter().map(|alarm| alarm.code).collect()
    }

    #[test]
    fn a_cluster_reports_dead_nodes_and_what_the_next_death_would_mean() {
        let of = |up: &[bool], has_leader| {
            let members: Vec<_> = up.iter().map(|up| Standing { name: "n", up: *up, voter: true }).collect();
            codes(of_cluster(&members, has_leader))
        };
        assert!(
            of(&[true; 3], true).is_empty()
                && of(&[true], true).is_empty()
                && of(&[true; 2], true).is_empty()
        );
        assert_eq!(of(&[true, true, false], true), ["node_down", "quorum_at_risk"]);
        assert_eq!(of(&[true, true, true, true, false], true), ["node_down"]);
        assert_eq!(of(&[true, false, false], false), ["no_quorum", "node_down", "node_down"]);
    }

    #[test]
    fn a_minute_of_bad_numbers_is_reported() {
        let mut track = Track::default();
        assert!(of_track("n1", &track).is_empty());
        let mut vitals = Vitals { clients: 10, ..Vitals::default() };
        for second in 0..30 {
            let n = second * 100;
            vitals.at_ms = second * 1_000;
            vitals.totals = Totals {
                dropped_for_slow: n,
                connects: n,
                auth_requests: n,
                auth_failures: n,
                database_requests: n,
                database_failures: n,
                ..Totals::default()
            };
            vitals.log_writes = vec![(250_000, 0), (500_000, n), (u64::MAX, n)];
            track.add(vitals.clone());
        }
        let alarms = of_track("n1", &track);
        assert_eq!(alarms[0].text, "n1 is dropping 100 messages/s for slow consumers");
        assert_eq!(
            codes(alarms),
            ["messages_dropped", "reconnects", "auth_service", "auth_database", "disk_slow"]
        );
    }

    #[test]
    fn many_silent_sites_raise_one_short_alarm() {
        assert_eq!(site_silent(&BTreeSet::new()), None);
        let names: Vec<String> = (0..200).map(|n| format!("s{n:03}")).collect();
        let alarm = site_silent(&names.iter().map(String::as_str).collect()).expect("an alarm");
        assert_eq!(alarm.value, Some(200.0));
        assert!(alarm.text.ends_with("s008, s009 and 190 more"), "{}", alarm.text);
    }

    #[test]
    fn unexpected_drops_are_reported_by_reason() {
        assert!(drops("n1", |_| 0).is_empty());
        for reason in DropReason::ALL {
            let alarms = drops("n1", |asked| u64::from(asked == reason));
            let subjects: Vec<_> = alarms.iter().filter_map(|alarm| alarm.subject.as_deref()).collect();
            let is_reported = !reason.is_expected() && reason != DropReason::SlowSubscriber;
            assert_eq!(subjects, Vec::from_iter(is_reported.then(|| reason.name())));
        }
    }

    #[test]
    fn a_nearly_full_or_damaged_store_is_reported() {
        let of = |bytes, budget_bytes, missing| {
            codes(backlog(
                "n1",
                &BacklogStats { bytes, budget_bytes, missing, ..BacklogStats::default() },
                None,
                None,
            ))
        };
        assert!(of(79, 100, 0).is_empty() && of(79, 0, 0).is_empty());
        assert_eq!(of(80, 100, 0), ["backlog_budget"]);
        assert_eq!(of(0, 100, 1), ["backlog_damaged"]);
        let stats = BacklogStats { missing: 1, ..BacklogStats::default() };
        let alarms = backlog("n1", &stats, None, Some(("cannot write".to_owned(), "free up disk space")));
        assert!(alarms.iter().all(|alarm| alarm.help == "free up disk space"), "nothing is lost");
        assert_eq!(codes(alarms), ["backlog_damaged", "store_failing"]);
    }

    #[test]
    fn full_stalled_and_failing_work_queues_are_reported() {
        let healthy = QueueInfo {
            jobs: 79,
            max_messages: Some(100),
            bytes: 79,
            max_bytes: Some(100),
            oldest_age_ms: Some(300_000),
            ..QueueInfo::default()
        };
        let of = |change: fn(&mut QueueInfo)| {
            let mut queue = healthy.clone();
            change(&mut queue);
            codes(of_queues(&[queue]))
        };
        assert!(of(|_| ()).is_empty());
        assert_eq!(of(|queue| queue.jobs = 80), ["queue_full"]);
        assert_eq!(of(|queue| queue.bytes = 80), ["queue_full"]);
        assert_eq!(of(|queue| queue.oldest_age_ms = Some(300_001)), ["queue_stalled"]);
        assert!(
            of(|queue| (queue.oldest_age_ms, queue.ack_timeout_ms) = (Some(400_000), 400_000)).is_empty()
        );
        assert_eq!(of(|queue| queue.dead_letters = 1), ["queue_dead_letters"]);
        assert_eq!(of_queues(&vec![QueueInfo { dead_letters: 1, ..healthy }; 100]).len(), QUEUES_MAX);
    }

    #[test]
    fn durations_have_one_unit() {
        for (seconds, text) in
            [(1, "1 second"), (300, "5 minutes"), (90_000, "25 hours"), (200_000, "2 days")]
        {
            assert_eq!(lasting(seconds), text);
        }
    }
}
