//! The table of routes, with the role that each needs.

use std::sync::LazyLock;

use auth::Role;

use super::{
    apply_lock, archive, backup, backup_copy, clients, cluster, configuration, dead_letters, delayed, events,
    expiries, failover, flows, groups, handover, identity, jobs, keys, live, log, messages, metrics, nodes,
    presubscriptions, probes, queues, rebalance, settings, sites, sso, streams, subscriptions, tenants,
    topics, traces, unreadable,
};
use crate::ErrorKind::{Conflict, NotFound, Timeout, Unsafe};
use crate::openapi;
use crate::route::{Route, delete, get, post, put};

/// Largest request body with rules, bytes: room for thousands.
const MAX_RULES_BYTES: usize = 4 * 1024 * 1024;
/// Largest request body with messages to publish, bytes.
const MAX_PUBLISH_BYTES: usize = 16 * 1024 * 1024;

/// Largest request body with all flows, bytes: what the cluster can store, and room for line breaks.
const MAX_FLOWS_BYTES: usize = 96 * 1024 * 1024;

/// No key is needed.
pub(super) const ANYBODY: Option<Role> = None;
pub(super) const VIEWER: Option<Role> = Some(Role::Viewer);
const OPERATOR: Option<Role> = Some(Role::Operator);
pub(super) const ADMIN: Option<Role> = Some(Role::Admin);
// The handlers of routes with these roles must enforce `Admission::scope`.
const PUBLISHER: Option<Role> = Some(Role::Publisher);
const GROUPS: Option<Role> = Some(Role::Groups);

/// All routes, by section of the API documentation.
pub(crate) static ROUTES: LazyLock<[(&str, Vec<Route>); 13]> = LazyLock::new(|| {
    [
        ("Probes and metrics", probes()),
        ("Cluster", cluster()),
        ("Nodes", nodes()),
        ("Clients", clients()),
        ("Messages", messages()),
        ("Streams", streams()),
        ("Work queues", queues()),
        ("Flows", flows()),
        ("Sites", sites()),
        ("Traces", traces()),
        ("Access", access()),
        ("Tenants and quotas", tenants()),
        ("The API", api()),
    ]
});

fn probes() -> Vec<Route> {
    vec![
        get(ANYBODY, "/livez", probes::livez).unmetered().named("getLiveness", "Liveness probe"),
        get(ANYBODY, "/startupz", probes::startupz).unmetered().named("getStartup", "Startup probe"),
        get(ANYBODY, "/readyz", probes::readyz)
            .unmetered()
            .named("getReadiness", "Readiness probe: whether the node accepts clients"),
        get(ANYBODY, "/cluster/healthz", probes::cluster_healthz)
            .unmetered()
            .named("getHealth", "Cluster health check: whether all members are up"),
        // The guard also admits callers without a key.
        get(VIEWER, "/metrics", metrics::show)
            .named("getMetrics", "Get Prometheus metrics; without a key, only those that name nothing"),
    ]
}

fn cluster() -> Vec<Route> {
    vec![
        get(VIEWER, "/api/v1/cluster", cluster::status)
            .at_any_level()
            .unmetered()
            .named("getCluster", "Get the cluster's status and members"),
        get(VIEWER, "/api/v1/live", live::show)
            .at_any_level()
            .unmetered()
            .named("watchCluster", "Stream live metrics and alarms, one event per second"),
        get(VIEWER, "/api/v1/history", live::history::show)
            .at_any_level()
            .named("getHistory", "Get up to 24 hours of message rates, client counts and latency")
            .fails(&[NotFound]),
        get(VIEWER, "/api/v1/events", events::list)
            .for_tenants()
            .named("listEvents", "Search refusals, denials, drops, alarms and administrative actions"),
        post(ADMIN, "/api/v1/cluster/init", cluster::init)
            .at_any_level()
            .named("initCluster", "Initialize a cluster with this node as its only member")
            .fails(&[Conflict, Timeout]),
        post(ADMIN, "/api/v1/cluster/restore", backup::restore)
            .at_any_level()
            .named("restoreCluster", "Restore a cluster from a backup")
            .fails(&[Conflict, Timeout]),
        post(ADMIN, "/api/v1/cluster/token", cluster::token)
            .at_any_level()
            .named("addJoinToken", "Create a join token"),
        post(ADMIN, "/api/v1/cluster/join", cluster::join)
            .at_any_level()
            .named("joinCluster", "Join this node to a cluster")
            .fails(&[Conflict, Timeout]),
        // Needs the floor, like decommissioning: only running flows can hand over what the node has buffered.
        post(ADMIN, "/api/v1/cluster/leave", cluster::leave)
            .named("leaveCluster", "Remove this node from its cluster permanently")
            .fails(&[Unsafe, Timeout]),
        post(ADMIN, "/api/v1/cluster/forget", cluster::forget)
            .at_any_level()
            .named("forgetNode", "Remove another node from the cluster permanently")
            .fails(&[NotFound, Unsafe, Timeout]),
        post(OPERATOR, "/api/v1/cluster/transfer-leader", cluster::transfer_leader)
            .at_any_level()
            .named("transferLeader", "Transfer leadership to another node")
            .fails(&[NotFound, Unsafe, Timeout]),
        post(OPERATOR, "/api/v1/cluster/rebalance", rebalance::start)
            .named("startRebalance", "Start moving connections to the nodes that have fewer")
            .fails(&[Conflict, Timeout]),
        get(VIEWER, "/api/v1/cluster/rebalance", rebalance::show)
            .named("getRebalance", "Get the running or last rebalance, and each node's share of the clients"),
        delete(OPERATOR, "/api/v1/cluster/rebalance", rebalance::stop)
            .named("stopRebalance", "Stop the running rebalance")
            .fails(&[Timeout]),
        get(VIEWER, "/api/v1/cluster/ca", cluster::ca::show)
            .at_any_level()
            .named("getCa", "Get the CAs that each member uses and trusts"),
        post(ADMIN, "/api/v1/cluster/rotate-ca", cluster::ca::rotate)
            .at_any_level()
            .named("rotateCa", "Rotate the cluster's CA and secret")
            .fails(&[Unsafe, Timeout]),
        post(ADMIN, "/api/v1/cluster/discard-unreadable", unreadable::discard)
            .named("discardUnreadable", "Discard the stored messages that no member can read")
            .fails(&[Conflict, Unsafe]),
        get(ADMIN, "/api/v1/backup", backup::make)
            .at_any_level()
            .unmetered()
            .named("getBackup", "Download a backup of the cluster; 503 if a stored message is unreadable")
            .fails(&[Conflict]),
        post(ADMIN, "/api/v1/backup/copy", backup_copy::copy)
            .named("copyFromBackup", "Add definitions or messages from a backup, for `rookery backup copy`")
            .fails(&[NotFound, Conflict, Timeout])
            .max_body(MAX_PUBLISH_BYTES),
        get(VIEWER, "/api/v1/archive", archive::show).at_any_level().named(
            "getArchive",
            "Get the restorable period, the lag and the last verification of the archive",
        ),
        get(VIEWER, "/api/v1/archive/readiness", failover::show)
            .at_any_level()
            .named("getFailoverReadiness", "Check whether a standby could take over now")
            .fails(&[Conflict]),
        post(ADMIN, "/api/v1/archive/restore", archive::restore)
            .at_any_level()
            .named("restoreArchive", "Restore a cluster from the archive, or promote a standby")
            .fails(&[Conflict, Timeout]),
        post(ADMIN, "/api/v1/archive/handover", handover::hand_over)
            .named("handOver", "Stop serving for good, and archive the rest of the log for a standby")
            .fails(&[Conflict, Unsafe, Timeout]),
        post(ADMIN, "/api/v1/archive/claim", identity::claim)
            .named(
                "claimArchive",
                "Resume archiving to an archive that is empty, or that a copy or an ancestor wrote",
            )
            .fails(&[Conflict, Timeout]),
        post(ADMIN, "/api/v1/archive/end-drill", identity::end_drill)
            .named("endDrill", "Turn a drill into an independent cluster")
            .fails(&[Conflict, Timeout]),
        post(ADMIN, "/api/v1/archive/reset", archive::reset)
            .named("resetArchive", "Upload a new base, and delete the archived history before it")
            .fails(&[Conflict, Timeout]),
    ]
}

fn nodes() -> Vec<Route> {
    vec![
        get(VIEWER, "/api/v1/nodes", nodes::nodes)
            .at_any_level()
            .named("listNodes", "List nodes and their client counts"),
        get(VIEWER, "/api/v1/nodes/{node}", nodes::node)
            .at_any_level()
            .named("getNode", "Get a node and its client count"),
        post(OPERATOR, "/api/v1/nodes/{node}/drain", nodes::drain)
            .at_any_level()
            .named("drainNode", "Drain a node: disconnect its clients and reject new ones")
            .fails(&[Conflict, Timeout]),
        post(OPERATOR, "/api/v1/nodes/{node}/undrain", nodes::undrain)
            .at_any_level()
            .named("undrainNode", "Undrain a node, so that it accepts clients again")
            .fails(&[Conflict, Timeout]),
        post(ADMIN, "/api/v1/nodes/{node}/decommission", nodes::decommission)
            .named("decommissionNode", "Drain a node and remove it from the cluster")
            .fails(&[Conflict, Unsafe, Timeout]),
        get(VIEWER, "/api/v1/listeners", nodes::listeners)
            .at_any_level()
            .named("listListeners", "List the MQTT listeners of all nodes"),
        get(VIEWER, "/api/v1/expiries", expiries::list)
            .named("listExpiries", "List when certificates, revocation lists and API keys expire"),
        get(OPERATOR, "/api/v1/config", configuration::show)
            .at_any_level()
            .named("getConfig", "Get a node's running configuration, with the source of each value")
            .fails(&[NotFound]),
        post(ADMIN, "/api/v1/config/reload", configuration::reload)
            .at_any_level()
            .named("reloadConfig", "Reload this node's configuration"),
        get(VIEWER, "/api/v1/log", log::get).at_any_level().named("getLog", "Get this node's log filter"),
        put(OPERATOR, "/api/v1/log", log::put)
            .at_any_level()
            .named("setLog", "Set this node's log filter, optionally for a limited time"),
        delete(OPERATOR, "/api/v1/log", log::delete)
            .at_any_level()
            .named("resetLog", "Restore this node's configured log filter"),
    ]
}

fn clients() -> Vec<Route> {
    vec![
        get(VIEWER, "/api/v1/clients", clients::list)
            .for_tenants()
            .named("listClients", "List connected clients and offline sessions"),
        get(VIEWER, "/api/v1/clients/{id}", clients::show)
            .for_tenants()
            .named("getClient", "Get a client and its connection"),
        delete(OPERATOR, "/api/v1/clients/{id}", clients::kick::one)
            .for_tenants()
            .named("kickClient", "Disconnect a client and end its session")
            .fails(&[Conflict, Timeout]),
        post(OPERATOR, "/api/v1/clients/{id}", clients::kick::some)
            .for_tenants()
            .named("kickClients", "Disconnect the clients that match a filter and end their sessions")
            .fails(&[Timeout]),
        get(VIEWER, "/api/v1/clients/{id}/events", clients::events::list)
            .for_tenants()
            .named("listClientEvents", "List a client's recent events, newest first"),
        get(VIEWER, "/api/v1/clients/{id}/subscriptions", subscriptions::of_client)
            .for_tenants()
            .named("listClientSubscriptions", "List a client's subscriptions"),
        post(OPERATOR, "/api/v1/clients/{id}/subscriptions", presubscriptions::subscribe)
            .for_tenants()
            .named("subscribeClient", "Add subscriptions to a connected or offline client")
            .fails(&[Conflict, Timeout]),
        delete(OPERATOR, "/api/v1/clients/{id}/subscriptions", presubscriptions::unsubscribe)
            .for_tenants()
            .named("unsubscribeClient", "Remove a client's subscription")
            .fails(&[Conflict, Timeout]),
        // The content of messages is private.
        get(OPERATOR, "/api/v1/clients/{id}/queue", clients::queue::list)
            .for_tenants()
            .named("listClientQueue", "List messages queued for a client"),
        delete(OPERATOR, "/api/v1/clients/{id}/queue", clients::queue::purge)
            .for_tenants()
            .named("purgeClientQueue", "Discard the messages queued for a persistent session")
            .fails(&[Conflict, Timeout]),
        // The new owner can read the queue.
        put(ADMIN, "/api/v1/clients/{id}/owner", clients::transfer::set)
            .for_tenants()
            .named("transferClient", "Give a persistent session to another user")
            .fails(&[Conflict, Timeout]),
        get(VIEWER, "/api/v1/users/{name}/presence", clients::presence::show)
            .for_tenants()
            .named("getUserPresence", "Get a user's online status and connected clients"),
        get(VIEWER, "/api/v1/users/{name}/backlog", clients::presence::backlog)
            .for_tenants()
            .named("getUserBacklog", "Count the messages queued for a user's sessions"),
        get(VIEWER, "/api/v1/subscriptions", subscriptions::list)
            .for_tenants()
            .named("listSubscriptions", "List subscriptions of all clients"),
        get(VIEWER, "/api/v1/topics", topics::list)
            .named("listTopics", "List topic filters that have subscribers"),
        get(VIEWER, "/api/v1/topics/tree", topics::tree::show)
            .named("getTopicTree", "List one level of the topic tree of retained messages and subscriptions"),
        // Names of users are private.
        get(GROUPS, "/api/v1/groups", groups::list)
            .for_tenants()
            .named("listGroups", "List user groups and their subscriptions"),
        get(GROUPS, "/api/v1/groups/{name}", groups::show)
            .for_tenants()
            .named("getGroup", "Get a user group"),
        put(GROUPS, "/api/v1/groups/{name}", groups::set)
            .for_tenants()
            .named("setGroup", "Add a user group, or replace its subscriptions")
            .fails(&[Conflict, Timeout]),
        delete(GROUPS, "/api/v1/groups/{name}", groups::remove)
            .for_tenants()
            .named("removeGroup", "Remove a user group, and its subscriptions from their clients")
            .fails(&[Conflict, Timeout]),
        get(GROUPS, "/api/v1/groups/{name}/members", groups::members)
            .for_tenants()
            .named("listMembers", "List a group's members"),
        post(GROUPS, "/api/v1/groups/{name}/members", groups::change_members)
            .for_tenants()
            .named("changeMembers", "Add and remove group members")
            .fails(&[Conflict, Timeout]),
    ]
}

/// The content of messages is private.
fn messages() -> Vec<Route> {
    vec![
        post(PUBLISHER, "/api/v1/publish", messages::publish)
            .for_tenants()
            .named("publish", "Publish one or more messages, optionally with a delay")
            .fails(&[Conflict, Timeout])
            .max_body(MAX_PUBLISH_BYTES),
        get(OPERATOR, "/api/v1/retained", messages::list)
            .for_tenants()
            .named("listRetained", "List retained messages"),
        delete(OPERATOR, "/api/v1/retained", messages::clear)
            .for_tenants()
            .named("clearRetained", "Remove the retained messages that match a topic filter")
            .fails(&[Conflict, Timeout]),
        get(OPERATOR, "/api/v1/retained/{*topic}", messages::show)
            .for_tenants()
            .large()
            .named("getRetained", "Get the retained message of a topic"),
        delete(OPERATOR, "/api/v1/retained/{*topic}", messages::remove)
            .for_tenants()
            .named("removeRetained", "Remove the retained message of a topic")
            .fails(&[Timeout]),
        get(OPERATOR, "/api/v1/delayed", delayed::list)
            .for_tenants()
            .named("listDelayed", "List delayed messages, without their payloads"),
        delete(OPERATOR, "/api/v1/delayed", delayed::clear)
            .for_tenants()
            .named("clearDelayed", "Cancel the delayed messages of a user, a client or a topic filter")
            .fails(&[Timeout]),
        get(OPERATOR, "/api/v1/delayed/{id}", delayed::show)
            .for_tenants()
            .large()
            .named("getDelayed", "Get a delayed message"),
        delete(OPERATOR, "/api/v1/delayed/{id}", delayed::cancel)
            .for_tenants()
            .named("cancelDelayed", "Cancel a delayed message")
            .fails(&[Timeout]),
    ]
}

/// The content of messages is private.
fn streams() -> Vec<Route> {
    vec![
        get(VIEWER, "/api/v1/streams", streams::list)
            .for_tenants()
            .named("listStreams", "List streams, with their sizes and offsets"),
        post(ADMIN, "/api/v1/streams", streams::add)
            .for_tenants()
            .named("addStream", "Create a stream")
            .fails(&[Conflict, Timeout]),
        get(VIEWER, "/api/v1/streams/{name}", streams::show).for_tenants().named("getStream", "Get a stream"),
        get(VIEWER, "/api/v1/streams/{name}/history", live::history::trends::of_stream)
            .for_tenants()
            .named("getStreamHistory", "Get the last 15 minutes of a stream's counters"),
        put(ADMIN, "/api/v1/streams/{name}", streams::set)
            .for_tenants()
            .named("setStream", "Create a stream, or replace its whole configuration")
            .fails(&[Conflict, Timeout]),
        delete(ADMIN, "/api/v1/streams/{name}", streams::remove)
            .for_tenants()
            .named("removeStream", "Remove a stream with its messages, and disconnect its readers")
            .fails(&[Conflict, Timeout]),
        get(VIEWER, "/api/v1/streams/{name}/readers", streams::readers)
            .for_tenants()
            .named("listStreamReaders", "List a stream's connected and offline readers, highest lag first"),
        get(OPERATOR, "/api/v1/streams/{name}/messages", streams::messages).for_tenants().large().named(
            "readStream",
            "Read a page of a stream's messages; pass `next_offset` as `start=offset:N` to continue",
        ),
        delete(OPERATOR, "/api/v1/streams/{name}/messages", streams::purge)
            .for_tenants()
            .named("purgeStream", "Purge a stream's messages without resetting its offsets")
            .fails(&[Conflict, Timeout]),
        post(OPERATOR, "/api/v1/streams/{name}/purge", streams::purge_selected)
            .for_tenants()
            .named("purgeStreamSelectively", "Erase messages by topic filter, publisher or offset")
            .fails(&[Conflict]),
    ]
}

/// The content of jobs and dead letters is private.
fn queues() -> Vec<Route> {
    vec![
        get(VIEWER, "/api/v1/queues", queues::list)
            .for_tenants()
            .named("listQueues", "List work queues, with their job counts"),
        post(ADMIN, "/api/v1/queues", queues::add)
            .for_tenants()
            .named("addQueue", "Create a work queue")
            .fails(&[Conflict, Timeout]),
        get(VIEWER, "/api/v1/queues/{name}", queues::show)
            .for_tenants()
            .named("getQueue", "Get a work queue"),
        get(VIEWER, "/api/v1/queues/{name}/history", live::history::trends::of_queue)
            .for_tenants()
            .named("getQueueHistory", "Get the last 15 minutes of a work queue's counters"),
        put(ADMIN, "/api/v1/queues/{name}", queues::set)
            .for_tenants()
            .named("setQueue", "Create a work queue, or replace its whole configuration")
            .fails(&[Conflict, Timeout]),
        delete(ADMIN, "/api/v1/queues/{name}", queues::remove)
            .for_tenants()
            .named("removeQueue", "Remove a work queue, and disconnect its workers")
            .fails(&[Conflict, Timeout]),
        get(OPERATOR, "/api/v1/queues/{name}/jobs", jobs::list)
            .for_tenants()
            .named("listJobs", "List unfinished jobs, without their payloads"),
        get(OPERATOR, "/api/v1/queues/{name}/jobs/{job}", jobs::show)
            .for_tenants()
            .large()
            .named("getJob", "Get an unfinished job, without leasing it"),
        delete(OPERATOR, "/api/v1/queues/{name}/jobs", queues::purge)
            .for_tenants()
            .named(
                "purgeQueue",
                "Purge a work queue's jobs, keeping its dead letters; a flow's queue requires `admin`",
            )
            .fails(&[Conflict, Timeout]),
        get(VIEWER, "/api/v1/queues/{name}/workers", queues::workers)
            .for_tenants()
            .named("listQueueWorkers", "List the workers of a work queue, on all nodes"),
        get(OPERATOR, "/api/v1/queues/{name}/dead-letters", dead_letters::list)
            .for_tenants()
            .named("listDeadLetters", "List dead letters, without their payloads"),
        delete(OPERATOR, "/api/v1/queues/{name}/dead-letters", dead_letters::purge_all)
            .for_tenants()
            .named("purgeDeadLetters", "Purge all dead letters; a flow's queue requires `admin`")
            .fails(&[Conflict, Timeout]),
        post(OPERATOR, "/api/v1/queues/{name}/dead-letters/redrive", dead_letters::redrive_all)
            .for_tenants()
            .named("redriveDeadLetters", "Redrive all dead letters as new jobs")
            .fails(&[Conflict, Timeout]),
        get(OPERATOR, "/api/v1/queues/{name}/dead-letters/{letter}", dead_letters::show)
            .for_tenants()
            .large()
            .named("getDeadLetter", "Get a dead letter"),
        delete(OPERATOR, "/api/v1/queues/{name}/dead-letters/{letter}", dead_letters::purge_one)
            .for_tenants()
            .named("purgeDeadLetter", "Purge a dead letter; a flow's queue requires `admin`")
            .fails(&[Conflict, Timeout]),
        post(OPERATOR, "/api/v1/queues/{name}/dead-letters/{letter}/redrive", dead_letters::redrive_one)
            .for_tenants()
            .named("redriveDeadLetter", "Redrive a dead letter as a new job")
            .fails(&[Conflict, Timeout]),
    ]
}

/// Statements and targets are private.
fn flows() -> Vec<Route> {
    vec![
        get(VIEWER, "/api/v1/flows", flows::list)
            .for_tenants()
            .named("listFlows", "List flows and their counters"),
        get(OPERATOR, "/api/v1/flows/{name}", flows::show)
            .for_tenants()
            .named("getFlow", "Get a flow and its status on each node")
            .fails(&[Conflict]),
        get(VIEWER, "/api/v1/flows/{name}/history", live::history::trends::of_flow)
            .for_tenants()
            .named("getFlowHistory", "Get the last 15 minutes of a flow's counters"),
        put(ADMIN, "/api/v1/flows/{name}", flows::set)
            .for_tenants()
            .named("setFlow", "Add or replace a flow")
            .fails(&[NotFound, Conflict, Timeout]),
        delete(ADMIN, "/api/v1/flows/{name}", flows::remove)
            .for_tenants()
            .named("removeFlow", "Remove a flow and its buffered messages")
            .fails(&[Timeout]),
        post(ADMIN, "/api/v1/flows/{name}/pause", flows::pause)
            .for_tenants()
            .named("pauseFlow", "Pause a flow; its messages are buffered")
            .fails(&[Conflict, Timeout]),
        post(ADMIN, "/api/v1/flows/{name}/resume", flows::resume)
            .for_tenants()
            .named("resumeFlow", "Resume a paused flow")
            .fails(&[Conflict, Timeout]),
        post(OPERATOR, "/api/v1/flows/{name}", flows::samples::test)
            .for_tenants()
            .large()
            .named("testFlow", "Dry-run a flow on sample messages")
            .fails(&[NotFound, Conflict])
            .max_body(MAX_PUBLISH_BYTES),
        post(OPERATOR, "/api/v1/flows/{name}/compare", flows::compare)
            .for_tenants()
            .named("compareFlow", "Get a flow's definition, redacted where it differs from the given one")
            .fails(&[Conflict])
            .max_body(MAX_RULES_BYTES),
        get(OPERATOR, "/api/v1/flows.toml", flows::file::export)
            .for_tenants()
            .large()
            .named("exportFlows", "Export all flows as TOML")
            .fails(&[Conflict]),
        put(ADMIN, "/api/v1/flows.toml", flows::file::import)
            .for_tenants()
            .named("importFlows", "Import flows from TOML")
            .fails(&[Conflict, Timeout])
            .max_body(MAX_FLOWS_BYTES),
        get(VIEWER, "/api/v1/schemas", flows::schemas::list)
            .named("listSchemas", "List Protobuf schemas and the flows that use them"),
        get(OPERATOR, "/api/v1/schemas/{name}", flows::schemas::show)
            .named("getSchema", "Get a Protobuf schema with its message types")
            .fails(&[Conflict]),
        put(ADMIN, "/api/v1/schemas/{name}", flows::schemas::set)
            .named("setSchema", "Add or replace a Protobuf schema")
            .fails(&[Conflict, Timeout])
            .max_body(flows::schemas::BODY_MAX_BYTES),
        delete(ADMIN, "/api/v1/schemas/{name}", flows::schemas::remove)
            .named("removeSchema", "Remove a Protobuf schema that no flow uses")
            .fails(&[Conflict, Timeout]),
    ]
}

fn traces() -> Vec<Route> {
    vec![
        get(OPERATOR, "/api/v1/traces", traces::list).named("listTraces", "List running and stopped traces"),
        post(OPERATOR, "/api/v1/traces", traces::start)
            .named("startTrace", "Trace a client, a topic or an address")
            .fails(&[Conflict]),
        post(OPERATOR, "/api/v1/traces/{name}/stop", traces::stop)
            .named("stopTrace", "Stop a trace and keep its output"),
        delete(OPERATOR, "/api/v1/traces/{name}", traces::remove)
            .named("removeTrace", "Stop a trace and delete its output"),
        get(OPERATOR, "/api/v1/traces/{name}/lines", traces::page)
            .named("listTraceLines", "Get a page of a trace's output"),
        get(OPERATOR, "/api/v1/traces/{name}/text", traces::text)
            .named("getTraceText", "Download a trace as text"),
    ]
}

/// Users and their permissions are private.
fn access() -> Vec<Route> {
    vec![
        get(ADMIN, "/api/v1/users", settings::users::list)
            .for_tenants()
            .named("listUsers", "List MQTT users"),
        post(ADMIN, "/api/v1/users", settings::user_batch::add)
            .for_tenants()
            .named("addUsers", "Add a batch of users, with generated passwords or with hashes")
            .max_body(settings::user_batch::BODY_MAX_BYTES)
            .fails(&[Conflict, Timeout]),
        put(ADMIN, "/api/v1/users/{name}", settings::users::set)
            .for_tenants()
            .named("setUser", "Add or replace a user")
            .fails(&[Conflict, Timeout]),
        delete(ADMIN, "/api/v1/users/{name}", settings::users::remove)
            .for_tenants()
            .named("removeUser", "Remove a user with its sessions, memberships, quotas and delayed messages")
            .fails(&[Timeout]),
        get(ADMIN, "/api/v1/rules", settings::rules::show)
            .for_tenants()
            .large()
            .named("getRules", "Get the ACL rules of the cluster, or a tenant's own"),
        put(ADMIN, "/api/v1/rules", settings::rules::set)
            .for_tenants()
            .named("setRules", "Replace the ACL rules of the cluster, or those of the key's tenant")
            .fails(&[Conflict, Timeout])
            .max_body(MAX_RULES_BYTES),
        post(ADMIN, "/api/v1/acl/check", settings::rules::check)
            .for_tenants()
            .named("checkRules", "Check whether the ACL allows a publish or subscription"),
        get(ADMIN, "/api/v1/bans", settings::bans::list)
            .for_tenants()
            .named("listBans", "List banned clients, users and addresses"),
        put(ADMIN, "/api/v1/bans/{kind}/{value}", settings::bans::set)
            .for_tenants()
            .named("ban", "Ban a client, a user or an address")
            .fails(&[Conflict, Timeout]),
        delete(ADMIN, "/api/v1/bans/{kind}/{value}", settings::bans::lift)
            .for_tenants()
            .named("liftBan", "Lift a ban")
            .fails(&[Timeout]),
    ]
}

fn tenants() -> Vec<Route> {
    vec![
        get(VIEWER, "/api/v1/tenants", tenants::list)
            .for_tenants()
            .named("listTenants", "List tenants, with their quotas and usage"),
        post(ADMIN, "/api/v1/tenants", tenants::add)
            .named("addTenant", "Add a tenant")
            .fails(&[Conflict, Timeout]),
        get(VIEWER, "/api/v1/tenants/{name}", tenants::show)
            .for_tenants()
            .named("getTenant", "Get a tenant, with its quotas and usage"),
        put(ADMIN, "/api/v1/tenants/{name}", tenants::set)
            .named("setTenant", "Add a tenant, or replace all of its quotas")
            .fails(&[Conflict, Timeout]),
        delete(ADMIN, "/api/v1/tenants/{name}", tenants::removal::remove)
            .named("removeTenant", "Remove an empty tenant, or with `force` one with all that it has")
            .fails(&[Conflict, Timeout]),
        get(ADMIN, "/api/v1/tenants/{name}/contents", tenants::removal::contents)
            .named("getTenantContents", "Count what removing a tenant would delete"),
        get(ADMIN, "/api/v1/user-quotas", settings::quotas::list)
            .for_tenants()
            .named("listUserQuotas", "List the users that have quotas of their own"),
        get(VIEWER, "/api/v1/users/{name}/quotas", settings::quotas::show)
            .for_tenants()
            .named("getUserQuotas", "Get a user's quotas and usage"),
        put(ADMIN, "/api/v1/users/{name}/quotas", settings::quotas::set)
            .about_tenants()
            .named("setUserQuotas", "Replace a user's own quotas")
            .fails(&[NotFound, Conflict, Timeout]),
    ]
}

fn sites() -> Vec<Route> {
    vec![
        get(VIEWER, "/api/v1/sites", sites::list)
            .for_tenants()
            .named("listSites", "List the sites that are bridged to this cluster"),
        delete(OPERATOR, "/api/v1/sites/{name}", sites::forget)
            .for_tenants()
            .named("forgetSite", "Forget a retired site: its link positions, its report and its sessions")
            .fails(&[Conflict, Timeout]),
    ]
}

fn api() -> Vec<Route> {
    vec![
        get(ANYBODY, "/api/v1/me", keys::me)
            .for_tenants()
            .at_any_level()
            .unmetered()
            .named("getMe", "Get the caller's identity and role"),
        post(ANYBODY, sso::TOKEN_PATH, sso::token)
            .at_any_level()
            .named("getSsoTokens", "Redeem an authorization code or refresh token with the client secret")
            .fails(&[NotFound]),
        get(ADMIN, "/api/v1/apikeys", keys::list)
            .about_tenants()
            .named("listApiKeys", "List API keys, without their secrets"),
        post(ADMIN, "/api/v1/apikeys", keys::add)
            .about_tenants()
            .named("addApiKey", "Create an API key and return its secret")
            .fails(&[Conflict, Timeout]),
        delete(ADMIN, "/api/v1/apikeys/{name}", keys::remove)
            .about_tenants()
            .named("removeApiKey", "Remove an API key")
            .fails(&[Conflict, Timeout]),
        post(ADMIN, "/api/v1/apply-lock/{run}", apply_lock::acquire)
            .for_tenants()
            .named("acquireApplyLock", "Acquire the advisory lock of `rookery apply` for 10 seconds")
            .fails(&[Conflict, Unsafe, Timeout]),
        put(ADMIN, "/api/v1/apply-lock/{run}", apply_lock::renew)
            .for_tenants()
            .named("renewApplyLock", "Renew the lock, unless another run has acquired it since")
            .fails(&[Conflict, Unsafe, Timeout]),
        delete(ADMIN, "/api/v1/apply-lock/{run}", apply_lock::release)
            .for_tenants()
            .named("releaseApplyLock", "Release the lock")
            .fails(&[Conflict, Unsafe, Timeout]),
        // The document is public, but the answer would tell unauthenticated clients which release the node runs.
        get(VIEWER, "/api/v1/openapi.json", openapi::show)
            .at_any_level()
            .named("getOpenApi", "Get the OpenAPI document of this API"),
    ]
}
