//! All clients and topics of the simulation.

use crate::credentials;
use crate::history::MessageId;
use cluster_tests::mqtt::Options;

/// Who makes a client's subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The client, with SUBSCRIBE.
    Client,
    /// The server at CONNECT, because the client's credentials name it.
    Connect,
    /// The server, while [`GROUP_USER`] is in a group.
    Group,
}

impl Source {
    /// Adds the credentials that give a client this subscription.
    pub fn log_in(self, options: Options, filter: &str, qos: u8) -> Options {
        match self {
            Self::Client => options,
            Self::Connect => credentials::with_subscription(options, filter, qos),
            Self::Group => options.user(GROUP_USER, "any"),
        }
    }
}

/// A client with a persistent session and one subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subscriber {
    /// Several hosts may compete for one client id.
    pub host: &'static str,
    pub client_id: &'static str,
    pub filter: &'static str,
    pub qos: u8,
    pub source: Source,
    /// It also publishes, so that the test notices if it can do so after losing its client id.
    pub publishes: bool,
    /// It disconnects and reconnects on its own.
    pub restless: bool,
    /// It disconnects once it has subscribed, and returns when it is recalled.
    pub absent: bool,
}

/// The filter for most messages.
pub const FILTER: &str = "t/#";
pub const WILL_FILTER: &str = "w/#";
pub const SHARED_FILTER: &str = "$share/g/s/#";
/// The filter for messages that are sent directly between nodes, without the log.
pub const DIRECT_FILTER: &str = "c/#";
/// The topic among them whose messages go through the log at times.
pub const PASSING_FILTER: &str = "c/pub-d";
pub const EXPIRY_FILTER: &str = "e/#";

const fn subscriber(
    host: &'static str,
    client_id: &'static str,
    filter: &'static str,
    qos: u8,
) -> Subscriber {
    Subscriber {
        host,
        client_id,
        filter,
        qos,
        source: Source::Client,
        publishes: false,
        restless: true,
        absent: false,
    }
}

/// Subscribed all the time, at QoS 1.
pub const ONE: Subscriber = subscriber("sub-one", "one", FILTER, 1);
/// Subscribed all the time, at QoS 2.
pub const TWO: Subscriber = subscriber("sub-two", "two", FILTER, 2);
/// Its backlog holds every message below `t/` until the end of the run. It shares the host of [`ONE`].
pub const ABSENTEE: Subscriber = Subscriber { absent: true, ..subscriber(ONE.host, "absentee", FILTER, 1) };
/// Two clients with the same id.
pub const TWINS: [Subscriber; 2] = [
    Subscriber { publishes: true, ..subscriber("twin-a", "twin", FILTER, 1) },
    Subscriber { publishes: true, ..subscriber("twin-b", "twin", FILTER, 1) },
];
/// Counts the wills, at QoS 2. Disconnects only because of faults.
pub const WITNESS: Subscriber =
    Subscriber { restless: false, ..subscriber("witness", "witness", WILL_FILTER, 2) };

/// Publishers at QoS 1 below `t/`, each with a clean session and several messages in flight.
pub const QOS1_PUBLISHERS: [&str; 2] = ["pub-a", "pub-b"];
/// The one of them whose messages are retained.
pub const RETAINING_PUBLISHER: &str = "pub-b";
/// Publishers at QoS 2 below `t/`, each with a persistent session and one message in flight.
pub const QOS2_PUBLISHERS: [&str; 2] = ["pub-x", "pub-y"];
/// Publishers at QoS 1 below `c/`, each with a clean session and several messages in flight. The messages of the second
/// one go through the log while [`PASSING`] has a session, and directly once that has expired.
pub const DIRECT_PUBLISHERS: [&str; 2] = ["pub-c", "pub-d"];
/// Publishers below `s/`, at QoS 1 and at QoS 2.
pub const SHARED_PUBLISHERS: [&str; 2] = ["pub-s", "pub-z"];
/// Publishes messages below `e/` at QoS 1 that expire after [`MESSAGE_EXPIRY_S`].
pub const EXPIRING_PUBLISHER: &str = "pub-e";
pub const MESSAGE_EXPIRY_S: u32 = 1;

/// Two clients with the same id, [`RIVAL`], and clean sessions. They publish below `r/`, where nobody subscribes.
pub const RIVALS: [&str; 2] = ["rival-a", "rival-b"];
pub const RIVAL: &str = "rival";

/// Reads retained messages.
pub const READER: &str = "reader";
/// Clients with a will below `w/`.
pub const WILL_CLIENTS: [&str; 3] = ["mortal-a", "mortal-b", "mortal-c"];
/// Members of the share group: the first with a persistent session, the others with clean ones.
pub const MEMBERS: [&str; 3] = ["member-p", "member-a", "member-b"];
/// Clean subscribers and their filters. Messages to "watch-d" go through the log while [`LAPSING`] has a session, and
/// directly once that has expired.
pub const WATCHERS: [(&str, &str); 6] = [
    ("watch-a", FILTER),
    ("watch-b", "t/pub-a"),
    ("watch-c", "t/+"),
    ("watch-d", EXPIRY_FILTER),
    ("watch-e", DIRECT_FILTER),
    ("watch-f", PASSING_FILTER),
];
/// Subscribes to [`EXPIRY_FILTER`]; its session expires after [`SESSION_EXPIRY_S`].
pub const LAPSING: &str = "lapsing";
pub const SESSION_EXPIRY_S: u32 = 3;
/// Subscribes to [`PASSING_FILTER`] with a session that expires too.
pub const PASSING: &str = "passing";

/// Publishes at QoS 1 below `h/`, more messages than the queue of [`HOARDER`] holds.
pub const FLOODING_PUBLISHER: &str = "pub-h";
pub const FLOOD_FILTER: &str = "h/#";
/// A persistent session whose client is offline most of the time.
pub const HOARDER: &str = "hoarder";
/// Like [`HOARDER`], with which it shares its stored messages, but it is owed none: an operator purges its queue.
pub const PURGED: &str = "purged";

/// The start of the client ids of devices, and how many devices start at a time.
pub const DEVICE_PREFIX: &str = "device-";
pub const DEVICES: usize = 3;

/// Clients with birth messages and wills below `b/`. The index is their QoS.
pub const EDGES: [&str; 2] = ["edge-0", "edge-1"];
/// A clean subscriber, so that birth messages are sent directly while wills go through the log.
pub const EDGE_WATCHER: &str = "edge-watcher";
pub const EDGE_FILTER: &str = "b/#";

/// The client id and the user name that `$presence` reports on.
pub const ROAMER: &str = "roamer";
pub const PRESENCE_FILTERS: [&str; 2] = ["$presence/clients/roamer", "$presence/users/roamer"];
/// Gets every change of the client's presence.
pub const PRESENCE_LOG: Subscriber = subscriber("presence", "presence-log", PRESENCE_FILTERS[0], 1);
/// A clean subscriber of either filter.
pub const PRESENCE_WATCHER: &str = "presence-watcher";

/// The user that joins and leaves groups, and the subscription of these groups.
pub const GROUP_USER: &str = "ann";
pub const GROUP_FILTER: &str = "t/pub-a";
/// The user's clients: a persistent session and a clean one.
pub const GROUP_SESSION: Subscriber =
    Subscriber { source: Source::Group, ..subscriber("groups", "ann-session", GROUP_FILTER, 1) };
pub const GROUP_WATCHER: &str = "ann-clean";

/// Publishers on the guarded topics, which the ACL restricts. The index is their QoS, and QoS 1 is retained.
pub const GUARDED_PUBLISHERS: [&str; 3] = ["pub-0", "pub-1", "pub-2"];
pub const GUARDED_FILTER: &str = "a/staff/#";
/// Persistent sessions whose access is withdrawn and restored: by a rule, by the rule of a group, and by a token.
pub const GUARDED_SESSIONS: [Subscriber; 3] = [
    subscriber(GUARDED_HOST, "ruled", GUARDED_FILTER, 2),
    Subscriber { source: Source::Connect, ..subscriber(GUARDED_HOST, "staff", GUARDED_FILTER, 2) },
    subscriber(GUARDED_HOST, "bearer", GUARDED_FILTER, 1),
];
pub const GUARDED_HOST: &str = "access";
/// Connects with the client IDs of these sessions.
pub const INTRUDER: &str = "intruder";

/// Publishes delayed messages below `l/` at QoS 2, with a persistent session.
pub const DELAYING_PUBLISHER: &str = "pub-l";
/// Counts them, at QoS 2. Disconnects only because of faults.
pub const DELAYED_SUBSCRIBER: Subscriber =
    Subscriber { restless: false, ..subscriber("delayed", "sub-delayed", "l/#", 2) };

/// The queue of a flow. Nodes read it, so it has no host.
pub const FLOW: Subscriber = subscriber("", "$flow/archive", FILTER, 1);

/// The clients of tenants go by their global names. Their local IDs and topics are those of [`ONE`] and "pub-a".
pub const TENANT_SESSIONS: [Subscriber; 2] = [
    subscriber(SERVICE.host, "$tenant/acme/one", "$tenant/acme/t/#", 1),
    subscriber(SERVICE.host, "$tenant/globex/one", "$tenant/globex/#", 1),
];
pub const TENANT_PUBLISHERS: [&str; 2] = ["$tenant/acme/pub-a", "$tenant/globex/pub-a"];
/// A client outside any tenant that subscribes to all of them.
pub const SERVICE: Subscriber = subscriber("tenants", "service", "$tenant/+/t/#", 1);
/// The tenant that is at its quotas, and its client that has no room.
pub const FULL_TENANT: &str = "acme";
pub const SURPLUS: &str = "$tenant/acme/surplus";

fn split_global(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("$tenant/")?.split_once('/')
}

pub fn tenant_of(client: &str) -> Option<&str> {
    split_global(client).map(|(tenant, _)| tenant)
}

/// A topic or filter as `client` writes it.
pub fn local<'a>(client: &str, global: &'a str) -> &'a str {
    tenant_of(client).and(split_global(global)).map_or(global, |(_, local)| local)
}

/// The options of a clean session for a client, which may be a tenant's.
pub fn options(client: &str) -> Options {
    match split_global(client) {
        Some((tenant, local)) => credentials::with_tenant(Options::v5(local), tenant),
        None => Options::v5(client),
    }
}

/// A stream, and what its readers may ask for.
#[derive(Clone, Copy)]
pub struct StreamSpec {
    pub name: &'static str,
    /// The stream's own filters.
    pub records: [&'static str; 2],
    /// The filters of readers and of purges. Each matches only a part of the stream.
    pub filters: &'static [&'static str],
}

/// Keeps everything. It shares the records of `t/pub-a` with the backlogs of sessions.
pub const ARCHIVE: StreamSpec = StreamSpec {
    name: "archive",
    records: ["f/#", "t/pub-a"],
    filters: &["f/pub-f/1", "t/pub-a", "f/#", "t/+", "f/+/2"],
};
/// Has a small byte limit. It shares records with [`ARCHIVE`] and with the work queue.
pub const RECENT: StreamSpec =
    StreamSpec { name: "recent", records: ["f/#", JOB_FILTER], filters: &["j/pub-j/1", "j/#", "f/+/+"] };
pub const STREAMS: [StreamSpec; 2] = [ARCHIVE, RECENT];
/// Publishes below `f/` at QoS 2, with a persistent session.
pub const STREAM_PUBLISHER: &str = "pub-f";
pub const CLEAN_READERS: [&str; 2] = ["stream-a", "stream-b"];
pub const PERSISTENT_READERS: [&str; 2] = ["stream-p", "stream-q"];

/// Replays [`ARCHIVE`] by time.
pub const REPLAYER: &str = "replayer";

/// A stream whose deduplication window expires within a run.
pub const ORDERS: &str = "orders";
pub const ORDERS_FILTER: &str = "o/#";
pub const ORDERS_WINDOW_MS: u64 = 6_000;
/// Publishes the orders. Each publish has its own number, which is that of its order modulo [`ORDERS_MAX`].
pub const RETRIER: &str = "pub-o";
pub const ORDERS_MAX: u64 = 1_000;

/// The two connections of a linked site. The uplink publishes to [`SITE_TOPICS`] topics.
pub const SITE_UPLINK: &str = "site-up";
pub const SITE_DOWNLINK: &str = "site-down";
const SITE_TOPICS: u64 = 3;
/// A client of the center that sets and deletes a retained message at QoS 0.
pub const SETPOINT_PUBLISHER: &str = "setpoint";
/// The downlink's filter, which matches the setpoint and the uplink's messages.
pub const SITE_FILTER: &str = "u/#";
/// A stream of the uplink's messages, without a deduplication window.
pub const SITE_STREAM: &str = "site-log";
pub const SITE_STREAM_FILTER: &str = "u/site-up/+";
/// A work queue without workers. It is often full, and then refuses two of the uplink's topics.
pub const SITE_QUEUE: &str = "site-jobs";
pub const SITE_QUEUE_FILTERS: [&str; 2] = ["u/site-up/0", "u/site-up/1"];

pub const WORK_QUEUE: &str = "jobs";
pub const JOB_FILTER: &str = "j/#";
pub const JOB_ATTEMPTS: u32 = 3;
pub const ACK_TIMEOUT_MS: u64 = 500;
/// Publishes jobs at QoS 1.
pub const JOB_PUBLISHER: &str = "pub-j";
/// The topic level that [`key`] fills.
pub const JOB_KEY: &str = "level:3";
pub const QUEUE_FILTER: &str = "$queue/jobs";
pub const WORKER_FILTER: &str = "$worker/jobs/#";
/// The reason code with which a `$queue` worker rejects a job.
pub const REJECTION_CODE: u8 = 0x80;
pub const CLEAN_WORKERS: [&str; 2] = ["worker-a", "worker-b"];
pub const PERSISTENT_WORKER: &str = "worker-p";
/// Declares the streams and the work queue.
pub const SINK_OPERATOR: &str = "sink-operator";

/// These publishers give each message a `msg-id`. Ordinary subscribers get those of the second one too.
pub const IDENTIFYING_PUBLISHERS: [&str; 2] = [JOB_PUBLISHER, QOS1_PUBLISHERS[0]];

pub fn is_worker(client: &str) -> bool {
    client == PERSISTENT_WORKER || CLEAN_WORKERS.contains(&client)
}

/// The last topic level of a message from [`JOB_PUBLISHER`] or [`STREAM_PUBLISHER`].
pub fn key(message: MessageId) -> u64 {
    message.number % 6
}

/// The reason that a worker gives with `retry` and `fail`.
pub fn failure_text(job: u64) -> String {
    format!("job {job} failed")
}

/// Whether every worker fails this job.
pub fn is_poison(job: MessageId) -> bool {
    job.number % 25 == 7
}

/// The delay of a message of [`DELAYING_PUBLISHER`], seconds.
pub fn delay_s(number: u64) -> u64 {
    1 + number % 4
}

/// The names of all publishers.
const PUBLISHERS: [&[&str]; 13] = [
    &GUARDED_PUBLISHERS,
    &TENANT_PUBLISHERS,
    &[DELAYING_PUBLISHER, STREAM_PUBLISHER, JOB_PUBLISHER, RETRIER, SITE_UPLINK, SETPOINT_PUBLISHER],
    &EDGES,
    &[FLOODING_PUBLISHER],
    &QOS1_PUBLISHERS,
    &DIRECT_PUBLISHERS,
    &QOS2_PUBLISHERS,
    &SHARED_PUBLISHERS,
    &[EXPIRING_PUBLISHER],
    &WILL_CLIENTS,
    &["twin-a", "twin-b"],
    &RIVALS,
];

/// Finds a publisher by name.
pub fn publisher(name: &str) -> Option<&'static str> {
    PUBLISHERS.iter().flat_map(|group| group.iter()).find(|known| **known == name).copied()
}

/// The topic of a message.
pub fn topic(message: MessageId) -> String {
    match message.publisher {
        JOB_PUBLISHER | STREAM_PUBLISHER => format!("{}/{}", topic_of(message.publisher), key(message)),
        SITE_UPLINK => format!("{}/{}", topic_of(SITE_UPLINK), message.number % SITE_TOPICS),
        publisher => topic_of(publisher),
    }
}

/// The topic of a publisher, without a [`key`]; no other client uses it.
pub fn topic_of(publisher: &str) -> String {
    if let Some((tenant, local)) = split_global(publisher) {
        return format!("$tenant/{tenant}/{}", topic_of(local));
    }
    let below = match publisher {
        EXPIRING_PUBLISHER => "e",
        FLOODING_PUBLISHER => "h",
        DELAYING_PUBLISHER => "l",
        STREAM_PUBLISHER => "f",
        JOB_PUBLISHER => "j",
        RETRIER => "o",
        SITE_UPLINK | SETPOINT_PUBLISHER => "u",
        p if GUARDED_PUBLISHERS.contains(&p) => "a/staff",
        p if EDGES.contains(&p) => "b",
        p if DIRECT_PUBLISHERS.contains(&p) => "c",
        p if SHARED_PUBLISHERS.contains(&p) => "s",
        p if WILL_CLIENTS.contains(&p) => "w",
        p if RIVALS.contains(&p) => "r",
        _ => "t",
    };
    format!("{below}/{publisher}")
}

/// Whether a filter matches the message's topic.
pub fn matches(filter: &str, message: MessageId) -> bool {
    let topic = topic(message);
    let mut levels = topic.split('/');
    for wanted in filter.strip_prefix("$share/g/").unwrap_or(filter).split('/') {
        if wanted == "#" {
            return true;
        } else if levels.next().is_none_or(|level| wanted != "+" && wanted != level) {
            return false;
        }
    }
    levels.next().is_none()
}
