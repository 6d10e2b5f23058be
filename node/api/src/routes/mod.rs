//! The table of routes. Their handlers are in the files beside it, one per topic.

mod backup;
pub(super) mod clients;
mod cluster;
mod configuration;
mod dead_letters;
mod delayed;
pub(super) mod flows;
mod groups;
mod keys;
pub(super) mod live;
mod log;
mod messages;
mod metrics;
pub(super) mod nodes;
pub(super) mod presubscriptions;
pub(super) mod probes;
pub(super) mod queues;
mod settings;
mod sinks;
pub(super) mod streams;
pub(super) mod subscriptions;
mod topics;
mod traces;

use std::sync::{Arc, LazyLock};

use auth::Role;
use axum::extract::DefaultBodyLimit;
use axum::http::Method;
use axum::middleware::from_fn_with_state;
use axum::{Extension, Router};
use server::Node;

use super::ErrorKind::{Conflict, NotFound, Timeout, Unsafe};
use super::guard::{Access, Guard, guard};
use super::route::{Route, delete, get, post, put};
use super::{mqtt, openapi, page, reply};

/// Largest request body, bytes.
pub(super) const MAX_BODY_BYTES: usize = 64 * 1024;
/// Largest request body with rules, bytes: room for thousands.
const MAX_RULES_BYTES: usize = 4 * 1024 * 1024;
/// Largest request body with messages to publish, bytes.
const MAX_PUBLISH_BYTES: usize = 16 * 1024 * 1024;

/// Largest request body with all flows, bytes: what the cluster can store, and room for line breaks.
const MAX_FLOWS_BYTES: usize = 96 * 1024 * 1024;

/// No key is needed.
const ANYBODY: Option<Role> = None;
const VIEWER: Option<Role> = Some(Role::Viewer);
const OPERATOR: Option<Role> = Some(Role::Operator);
const ADMIN: Option<Role> = Some(Role::Admin);
// The handlers of routes with these roles must enforce `Admission::scope`.
const PUBLISHER: Option<Role> = Some(Role::Publisher);
const GROUPS: Option<Role> = Some(Role::Groups);

/// All routes, by section of the API documentation.
pub(super) static ROUTES: LazyLock<[(&str, Vec<Route>); 11]> = LazyLock::new(|| {
    [
        ("Probes and metrics", probes()),
        ("Cluster", cluster()),
        ("Nodes", nodes()),
        ("Clients", clients()),
        ("Messages", messages()),
        ("Streams", streams()),
        ("Work queues", queues()),
        ("Flows", flows()),
        ("Traces", traces()),
        ("Access", access()),
        ("The API", api()),
    ]
});

fn probes() -> Vec<Route> {
    vec![
        get(ANYBODY, "/livez", probes::livez).named("getLiveness", "Whether the process is alive"),
        get(ANYBODY, "/startupz", probes::startupz).named("getStartup", "Whether the node has started"),
        get(ANYBODY, "/readyz", probes::readyz)
            .named("getReadiness", "Whether the node is ready for clients"),
        get(ANYBODY, "/cluster/healthz", probes::cluster_healthz)
            .named("getHealth", "Whether the cluster is healthy, with all members up"),
        // Needs no key while `api.metrics_public` is true.
        get(VIEWER, "/metrics", metrics::show)
            .named("getMetrics", "Metrics for Prometheus; public unless configured otherwise"),
    ]
}

fn cluster() -> Vec<Route> {
    vec![
        get(VIEWER, "/api/v1/cluster", cluster::status).named("getCluster", "The cluster and its members"),
        get(VIEWER, "/api/v1/live", live::show).named(
            "watchCluster",
            "What the cluster does right now, and what needs attention; an event each second",
        ),
        post(ADMIN, "/api/v1/cluster/init", cluster::init)
            .named("initCluster", "Forms a cluster with this node as its only member")
            .fails(&[Conflict, Timeout]),
        post(ADMIN, "/api/v1/cluster/restore", backup::restore)
            .named("restoreCluster", "Forms a cluster from a backup")
            .fails(&[Conflict, Timeout]),
        post(ADMIN, "/api/v1/cluster/token", cluster::token)
            .named("addJoinToken", "Creates a token that lets nodes join"),
        post(ADMIN, "/api/v1/cluster/join", cluster::join)
            .named("joinCluster", "Joins this node to a cluster")
            .fails(&[Conflict, Timeout]),
        post(ADMIN, "/api/v1/cluster/leave", cluster::leave)
            .named("leaveCluster", "Removes this node from its cluster permanently")
            .fails(&[Unsafe, Timeout]),
        post(ADMIN, "/api/v1/cluster/forget", cluster::forget)
            .named("forgetNode", "Removes another node from the cluster permanently")
            .fails(&[NotFound, Unsafe, Timeout]),
        post(OPERATOR, "/api/v1/cluster/transfer-leader", cluster::transfer_leader)
            .named("transferLeader", "Transfers leadership to another node")
            .fails(&[NotFound, Unsafe, Timeout]),
        get(VIEWER, "/api/v1/cluster/ca", cluster::ca::show)
            .named("getCa", "The CA that each member uses and trusts"),
        post(ADMIN, "/api/v1/cluster/rotate-ca", cluster::ca::rotate)
            .named("rotateCa", "Replaces the cluster's CA and secret")
            .fails(&[Unsafe, Timeout]),
        get(ADMIN, "/api/v1/backup", backup::make)
            .named("getBackup", "A backup of the cluster, as a file")
            .fails(&[Conflict]),
    ]
}

fn nodes() -> Vec<Route> {
    vec![
        get(VIEWER, "/api/v1/nodes", nodes::nodes)
            .named("listNodes", "Nodes, with the number of their clients"),
        get(VIEWER, "/api/v1/nodes/{node}", nodes::node)
            .named("getNode", "A node, with the number of its clients"),
        post(OPERATOR, "/api/v1/nodes/{node}/drain", nodes::drain)
            .named("drainNode", "Disconnects a node's clients and refuses new ones")
            .fails(&[Conflict, Timeout]),
        post(OPERATOR, "/api/v1/nodes/{node}/undrain", nodes::undrain)
            .named("undrainNode", "Ends a drain: the node accepts clients again")
            .fails(&[Conflict, Timeout]),
        post(ADMIN, "/api/v1/nodes/{node}/decommission", nodes::decommission)
            .named("decommissionNode", "Drains a node and removes it from the cluster")
            .fails(&[Conflict, Unsafe, Timeout]),
        get(VIEWER, "/api/v1/listeners", nodes::listeners)
            .named("listListeners", "Listeners for clients, on all nodes"),
        get(OPERATOR, "/api/v1/config", configuration::show)
            .named("getConfig", "This node's configuration, and where each value comes from"),
        post(ADMIN, "/api/v1/config/reload", configuration::reload)
            .named("reloadConfig", "Reloads this node's configuration"),
        get(VIEWER, "/api/v1/log", log::get).named("getLog", "This node's log filter"),
        put(OPERATOR, "/api/v1/log", log::put)
            .named("setLog", "Changes this node's log filter, also for a limited time"),
        delete(OPERATOR, "/api/v1/log", log::delete)
            .named("resetLog", "Restores this node's configured log filter"),
    ]
}

fn clients() -> Vec<Route> {
    vec![
        get(VIEWER, "/api/v1/clients", clients::list)
            .named("listClients", "Clients that are connected or have a session"),
        get(VIEWER, "/api/v1/clients/{id}", clients::show).named("getClient", "A client and its connection"),
        delete(OPERATOR, "/api/v1/clients/{id}", clients::kick::one)
            .named("kickClient", "Disconnects a client and ends its session")
            .fails(&[Conflict, Timeout]),
        post(OPERATOR, "/api/v1/clients/{id}", clients::kick::some)
            .named("kickClients", "Disconnects the clients that match a filter and ends their sessions")
            .fails(&[Timeout]),
        get(VIEWER, "/api/v1/clients/{id}/events", clients::events::list)
            .named("listClientEvents", "What has happened to a client lately, the newest first"),
        get(VIEWER, "/api/v1/clients/{id}/subscriptions", subscriptions::of_client)
            .named("listClientSubscriptions", "A client's subscriptions"),
        post(OPERATOR, "/api/v1/clients/{id}/subscriptions", presubscriptions::subscribe)
            .named("subscribeClient", "Subscribes a client, connected or away")
            .fails(&[Conflict, Timeout]),
        delete(OPERATOR, "/api/v1/clients/{id}/subscriptions", presubscriptions::unsubscribe)
            .named("unsubscribeClient", "Removes a subscription of a client")
            .fails(&[Conflict, Timeout]),
        // The content of messages is private.
        get(OPERATOR, "/api/v1/clients/{id}/queue", clients::queue::list)
            .named("listClientQueue", "Messages queued for a client"),
        get(VIEWER, "/api/v1/users/{name}/presence", clients::presence::show)
            .named("getUserPresence", "Whether a user is online, and from which clients"),
        get(VIEWER, "/api/v1/subscriptions", subscriptions::list)
            .named("listSubscriptions", "Subscriptions of all clients"),
        get(VIEWER, "/api/v1/topics", topics::list)
            .named("listTopics", "Topic filters that have subscribers"),
        get(VIEWER, "/api/v1/topics/tree", topics::tree::show)
            .named("getTopicTree", "The next level below a topic, of retained messages and of subscriptions"),
        // Names of users are private.
        get(GROUPS, "/api/v1/groups", groups::list)
            .named("listGroups", "Groups of users, with their subscriptions"),
        get(GROUPS, "/api/v1/groups/{name}", groups::show).named("getGroup", "A group of users"),
        put(GROUPS, "/api/v1/groups/{name}", groups::set)
            .named("setGroup", "Adds a group of users, or replaces its subscriptions")
            .fails(&[Conflict, Timeout]),
        delete(GROUPS, "/api/v1/groups/{name}", groups::remove)
            .named("removeGroup", "Removes a group of users, and its subscriptions from their clients")
            .fails(&[Conflict, Timeout]),
        get(GROUPS, "/api/v1/groups/{name}/members", groups::members)
            .named("listMembers", "The users of a group"),
        post(GROUPS, "/api/v1/groups/{name}/members", groups::change_members)
            .named("changeMembers", "Lets users join and leave a group")
            .fails(&[Conflict, Timeout]),
    ]
}

/// The content of messages is private.
fn messages() -> Vec<Route> {
    vec![
        post(PUBLISHER, "/api/v1/publish", messages::publish)
            .named("publish", "Publishes one or more messages, now or later")
            .fails(&[Conflict, Timeout])
            .max_body(MAX_PUBLISH_BYTES),
        get(OPERATOR, "/api/v1/retained", messages::list).named("listRetained", "Retained messages"),
        delete(OPERATOR, "/api/v1/retained", messages::clear)
            .named("clearRetained", "Removes the retained messages of all topics that a filter matches")
            .fails(&[Conflict, Timeout]),
        get(OPERATOR, "/api/v1/retained/{*topic}", messages::show)
            .named("getRetained", "The retained message of a topic"),
        delete(OPERATOR, "/api/v1/retained/{*topic}", messages::remove)
            .named("removeRetained", "Removes the retained message of a topic")
            .fails(&[Timeout]),
        get(OPERATOR, "/api/v1/delayed", delayed::list)
            .named("listDelayed", "Delayed messages, without their payloads"),
        delete(OPERATOR, "/api/v1/delayed", delayed::clear)
            .named("clearDelayed", "Cancels the delayed messages of a user, a client or a topic filter")
            .fails(&[Timeout]),
        get(OPERATOR, "/api/v1/delayed/{id}", delayed::show).named("getDelayed", "A delayed message"),
        delete(OPERATOR, "/api/v1/delayed/{id}", delayed::cancel)
            .named("cancelDelayed", "Cancels a delayed message")
            .fails(&[Timeout]),
    ]
}

/// The content of messages is private.
fn streams() -> Vec<Route> {
    vec![
        get(VIEWER, "/api/v1/streams", streams::list)
            .named("listStreams", "Streams, with their sizes and offsets"),
        post(ADMIN, "/api/v1/streams", streams::add)
            .named("addStream", "Creates a stream")
            .fails(&[Conflict, Timeout]),
        get(VIEWER, "/api/v1/streams/{name}", streams::show).named("getStream", "A stream"),
        put(ADMIN, "/api/v1/streams/{name}", streams::set)
            .named("setStream", "Creates a stream, or replaces its whole configuration")
            .fails(&[Conflict, Timeout]),
        delete(ADMIN, "/api/v1/streams/{name}", streams::remove)
            .named("removeStream", "Removes a stream with its messages, and disconnects its readers")
            .fails(&[Conflict, Timeout]),
        get(VIEWER, "/api/v1/streams/{name}/readers", streams::readers)
            .named("listStreamReaders", "Connected and offline readers of a stream, the highest lag first"),
        get(OPERATOR, "/api/v1/streams/{name}/messages", streams::messages).named(
            "readStream",
            "A page of a stream's messages; pass `next_offset` as `start=offset:N` to continue",
        ),
        delete(OPERATOR, "/api/v1/streams/{name}/messages", streams::purge)
            .named("purgeStream", "Discards all messages of a stream; its offsets continue")
            .fails(&[Conflict, Timeout]),
    ]
}

/// The content of dead letters is private.
fn queues() -> Vec<Route> {
    vec![
        get(VIEWER, "/api/v1/queues", queues::list).named("listQueues", "Work queues, with their job counts"),
        post(ADMIN, "/api/v1/queues", queues::add)
            .named("addQueue", "Creates a work queue")
            .fails(&[Conflict, Timeout]),
        get(VIEWER, "/api/v1/queues/{name}", queues::show).named("getQueue", "A work queue"),
        put(ADMIN, "/api/v1/queues/{name}", queues::set)
            .named("setQueue", "Creates a work queue, or replaces its whole configuration")
            .fails(&[Conflict, Timeout]),
        delete(ADMIN, "/api/v1/queues/{name}", queues::remove)
            .named("removeQueue", "Removes a work queue, and disconnects its workers")
            .fails(&[Conflict, Timeout]),
        delete(OPERATOR, "/api/v1/queues/{name}/jobs", queues::purge)
            .named("purgeQueue", "Discards all jobs of a work queue, but not its dead letters")
            .fails(&[Conflict, Timeout]),
        get(VIEWER, "/api/v1/queues/{name}/workers", queues::workers)
            .named("listQueueWorkers", "The workers of a work queue, on all nodes"),
        get(OPERATOR, "/api/v1/queues/{name}/dead-letters", dead_letters::list)
            .named("listDeadLetters", "Dead letters, without their payloads"),
        delete(OPERATOR, "/api/v1/queues/{name}/dead-letters", dead_letters::purge_all)
            .named("purgeDeadLetters", "Discards all dead letters")
            .fails(&[Conflict, Timeout]),
        post(OPERATOR, "/api/v1/queues/{name}/dead-letters/redrive", dead_letters::redrive_all)
            .named("redriveDeadLetters", "Enqueues all dead letters again, as new jobs")
            .fails(&[Conflict, Timeout]),
        get(OPERATOR, "/api/v1/queues/{name}/dead-letters/{letter}", dead_letters::show)
            .named("getDeadLetter", "A dead letter"),
        delete(OPERATOR, "/api/v1/queues/{name}/dead-letters/{letter}", dead_letters::purge_one)
            .named("purgeDeadLetter", "Discards a dead letter")
            .fails(&[Conflict, Timeout]),
        post(OPERATOR, "/api/v1/queues/{name}/dead-letters/{letter}/redrive", dead_letters::redrive_one)
            .named("redriveDeadLetter", "Enqueues a dead letter again, as a new job")
            .fails(&[Conflict, Timeout]),
    ]
}

/// Statements and targets are private.
fn flows() -> Vec<Route> {
    vec![
        get(VIEWER, "/api/v1/flows", flows::list).named("listFlows", "Names of flows, with their counters"),
        get(OPERATOR, "/api/v1/flows/{name}", flows::show)
            .named("getFlow", "A flow, and what it does on each node")
            .fails(&[Conflict]),
        put(ADMIN, "/api/v1/flows/{name}", flows::set)
            .named("setFlow", "Adds or replaces a flow")
            .fails(&[NotFound, Conflict, Timeout]),
        delete(ADMIN, "/api/v1/flows/{name}", flows::remove)
            .named("removeFlow", "Removes a flow, and the messages that wait for its target")
            .fails(&[Timeout]),
        post(ADMIN, "/api/v1/flows/{name}/pause", flows::pause)
            .named("pauseFlow", "Lets the messages of a flow wait")
            .fails(&[Conflict, Timeout]),
        post(ADMIN, "/api/v1/flows/{name}/resume", flows::resume)
            .named("resumeFlow", "Ends the pause of a flow")
            .fails(&[Conflict, Timeout]),
        post(OPERATOR, "/api/v1/flows/{name}", flows::samples::test)
            .named("testFlow", "What a flow would send for samples of messages; sends nothing")
            .fails(&[NotFound, Conflict])
            .max_body(MAX_PUBLISH_BYTES),
        get(OPERATOR, "/api/v1/flows.toml", flows::file::export)
            .named("exportFlows", "All flows, as a text file (TOML)")
            .fails(&[Conflict]),
        put(ADMIN, "/api/v1/flows.toml", flows::file::import)
            .named("importFlows", "Sets the flows of a text file (TOML)")
            .fails(&[Conflict, Timeout])
            .max_body(MAX_FLOWS_BYTES),
    ]
}

fn traces() -> Vec<Route> {
    vec![
        get(OPERATOR, "/api/v1/traces", traces::list).named("listTraces", "Running and ended traces"),
        post(OPERATOR, "/api/v1/traces", traces::start)
            .named("startTrace", "Traces a client, a topic or an address")
            .fails(&[Conflict]),
        post(OPERATOR, "/api/v1/traces/{name}/stop", traces::stop)
            .named("stopTrace", "Ends a trace and keeps its lines"),
        delete(OPERATOR, "/api/v1/traces/{name}", traces::remove)
            .named("removeTrace", "Ends a trace and deletes its lines"),
        get(OPERATOR, "/api/v1/traces/{name}/lines", traces::page)
            .named("listTraceLines", "The lines of a trace, in pages"),
        get(OPERATOR, "/api/v1/traces/{name}/text", traces::text)
            .named("getTraceText", "All lines of a trace, as a text file"),
    ]
}

/// Users and their permissions are private.
fn access() -> Vec<Route> {
    vec![
        get(ADMIN, "/api/v1/users", settings::users::list).named("listUsers", "Users that clients log in as"),
        put(ADMIN, "/api/v1/users/{name}", settings::users::set)
            .named("setUser", "Adds or replaces a user")
            .fails(&[Conflict, Timeout]),
        delete(ADMIN, "/api/v1/users/{name}", settings::users::remove)
            .named("removeUser", "Removes a user")
            .fails(&[Timeout]),
        get(ADMIN, "/api/v1/rules", settings::rules::show)
            .named("getRules", "Rules for what clients may publish and subscribe to"),
        put(ADMIN, "/api/v1/rules", settings::rules::set)
            .named("setRules", "Replaces all rules")
            .fails(&[Conflict, Timeout])
            .max_body(MAX_RULES_BYTES),
        post(ADMIN, "/api/v1/acl/check", settings::rules::check)
            .named("checkRules", "Checks whether the rules allow a publish or a subscription"),
        get(ADMIN, "/api/v1/bans", settings::bans::list)
            .named("listBans", "Bans of clients, users and addresses"),
        put(ADMIN, "/api/v1/bans/{kind}/{value}", settings::bans::set)
            .named("ban", "Bans a client, a user or an address")
            .fails(&[Conflict, Timeout]),
        delete(ADMIN, "/api/v1/bans/{kind}/{value}", settings::bans::lift)
            .named("liftBan", "Lifts a ban")
            .fails(&[Timeout]),
    ]
}

fn api() -> Vec<Route> {
    vec![
        get(ANYBODY, "/api/v1/me", keys::me).named("getMe", "Who the caller is, and what it may do"),
        get(ADMIN, "/api/v1/apikeys", keys::list).named("listApiKeys", "API keys, without their secrets"),
        post(ADMIN, "/api/v1/apikeys", keys::add)
            .named("addApiKey", "Creates an API key and returns its secret")
            .fails(&[Conflict, Timeout]),
        delete(ADMIN, "/api/v1/apikeys/{name}", keys::remove)
            .named("removeApiKey", "Removes an API key")
            .fails(&[Conflict, Timeout]),
        // The document is public, but the answer would tell strangers which release the node runs.
        get(VIEWER, "/api/v1/openapi.json", openapi::show)
            .named("getOpenApi", "The OpenAPI document of this API"),
    ]
}

/// Routes all requests to the API.
pub fn router(node: Arc<Node>, access: Access) -> Router {
    let routes = ROUTES.iter().flat_map(|(_, routes)| routes);
    routes
        .fold(Router::new(), |router, route| router.route(route.path, route.handler.clone()))
        .route(page::ROOT, axum::routing::get(page::root))
        .route(page::FILES, axum::routing::get(page::other))
        .route(mqtt::PATH, axum::routing::get(mqtt::open))
        .fallback(reply::no_such_path)
        .method_not_allowed_fallback(reply::no_such_method)
        .layer(Extension(Arc::<mqtt::Room>::default()))
        .layer(Extension(Arc::<live::Watch>::default()))
        .layer(Extension(Arc::<topics::tree::Filters>::default()))
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .layer(from_fn_with_state(Arc::new(Guard::new(access, node.clone())), guard))
        .with_state(node)
}

/// The route for this method and path.
pub(super) fn find(method: &Method, path: &str) -> Option<&'static Route> {
    // axum answers HEAD by GET.
    let method = if *method == Method::HEAD { &Method::GET } else { method };
    let mut routes = ROUTES.iter().flat_map(|(_, routes)| routes);
    routes.find(|route| route.method == *method && route.path == path)
}

/// The least role that a request needs; `None`: it needs no key. Unknown routes need an administrator.
pub(super) fn needed(method: &Method, path: &str) -> Option<Role> {
    find(method, path).map_or(ADMIN, |route| route.role)
}

#[cfg(test)]
mod service_key_tests;
#[cfg(test)]
mod tests;
