//! Every command and route that can discard messages. At a terminal the command says what would be lost and asks, and the
//! route requires the role that SECURITY.md states. A command or route that is not classified here fails the test.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use cluster_tests::backlog::{connect, corrupt};
use cluster_tests::cluster::{Cluster, rookery};
use cluster_tests::expected::VERBS;
use cluster_tests::mqtt::{Client, Options, Props};
use cluster_tests::wait::eventually;
use cluster_tests::{fresh, http};
use serde_json::{Value, json};

use self::Target::*;
use crate::cli::at_a_terminal;
use crate::site_list::REPORT;

const SOON: Duration = Duration::from_secs(20);
const ROLES: [&str; 6] = ["viewer", "reviewer", "publisher", "groups", "operator", "admin"];
const ADMIN: &[&str] = &["admin"];
const OPERATOR: &[&str] = &["operator", "admin"];
const GROUPS: &[&str] = &["groups", "operator", "admin"];

/// The statement of the flow `f`, and the flow `f` with another one.
const STATEMENT: &str = r#"SELECT payload FROM "f""#;
const NARROWED: &str = r#"{"sql": "SELECT payload FROM \"f\" WHERE false", "to": "topic:out", "guarantee": "cluster", "paused": true}"#;
const NARROWED_FILE: &str = "[f]\nsql = 'SELECT payload FROM \"f\" WHERE false'\nto = 'topic:out'\nguarantee = 'cluster'\npaused = true\n";
const OTHER_FILE: &str = "[other]\nsql = 'SELECT payload FROM \"other\"'\nto = 'topic:out'\n";

/// What is at stake. [`Lab::create`] gives each three messages, unless noted.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Target {
    Stream,
    Jobs,
    DeadLetters,
    FlowBacklog,
    /// The statement that selects from [`FlowBacklog`].
    FlowStatement,
    FlowDeadLetters,
    Session,
    /// The owner of a [`Session`].
    User,
    /// The session of a bridged site.
    Site,
    SharedQueue,
    /// A user group with a shared subscription and one member.
    Group,
    /// One message.
    Retained,
    Delayed,
    /// A tenant with one retained message.
    Tenant,
    /// A stream with one corrupt message.
    Unreadable,
    /// The only node, which cannot be removed, so only the prompt and the refusals are tried.
    Node,
    StoppedNode,
}

/// `{id}` is the id of one of the target's messages, and `{dir}` the test's directory.
struct Case {
    target: Target,
    /// The command's name, its arguments, and a part of its prompt.
    command: Option<(&'static str, &'static str, &'static str)>,
    /// The operation's id, its method and path below `/api/v1/`, its body, and the roles that may use it, lowest first.
    route: Option<(&'static str, &'static str, &'static str, &'static [&'static str])>,
}

#[rustfmt::skip]
const CASES: &[Case] = &[
    Case { target: Stream, command: Some(("stream purge", "s", "messages (3)")),
        route: Some(("purgeStream", "DELETE streams/s/messages", "", OPERATOR)) },
    Case { target: Stream, command: Some(("stream purge", "s --filter s", "matching messages (3)")),
        route: Some(("purgeStreamSelectively", "POST streams/s/purge", r#"{"filter": "s"}"#, OPERATOR)) },
    Case { target: Stream, command: Some(("stream rm", "s", "messages (3)")),
        route: Some(("removeStream", "DELETE streams/s", "", ADMIN)) },
    Case { target: Stream, command: Some(("stream add", "s s --replace --max-bytes 1KiB", "messages (3)")),
        route: Some(("setStream", "PUT streams/s", r#"{"filters": ["s"], "max_bytes": 1024}"#, ADMIN)) },
    Case { target: Jobs, command: Some(("queue purge", "q", "jobs (3)")),
        route: Some(("purgeQueue", "DELETE queues/q/jobs", "", OPERATOR)) },
    Case { target: Jobs, command: Some(("queue rm", "q --force", "jobs (3)")),
        route: Some(("removeQueue", "DELETE queues/q?force=true", "", ADMIN)) },
    Case { target: DeadLetters, command: Some(("queue dead purge", "q --all", "dead letters (3)")),
        route: Some(("purgeDeadLetters", "DELETE queues/q/dead-letters", "", OPERATOR)) },
    Case { target: DeadLetters, command: Some(("queue dead purge", "q {id}", "dead letter {id}")),
        route: Some(("purgeDeadLetter", "DELETE queues/q/dead-letters/{id}", "", OPERATOR)) },
    Case { target: FlowBacklog, command: Some(("flow rm", "f", "waiting messages (3)")),
        route: Some(("removeFlow", "DELETE flows/f", "", ADMIN)) },
    Case { target: FlowBacklog, command: Some(("flow import", "{dir}/other.toml --prune", "removes f, discarding waiting messages and dead letters (3)")),
        route: Some(("importFlows", "PUT flows.toml?prune=true", OTHER_FILE, ADMIN)) },
    Case { target: FlowStatement, command: Some(("flow import", "{dir}/narrowed.toml", "waiting messages (3)")),
        route: None },
    Case { target: FlowStatement, command: Some(("flow set", r#"f SELECT*FROM"f"WHERE(false)"#, "waiting messages (3)")),
        route: Some(("setFlow", "PUT flows/f", NARROWED, ADMIN)) },
    Case { target: FlowBacklog, command: Some(("queue purge", "flow:f", "jobs (3)")),
        route: Some(("purgeQueue", "DELETE queues/flow:f/jobs", "", ADMIN)) },
    Case { target: FlowBacklog, command: None,
        route: Some(("purgeQueue", "DELETE queues/%66low%3Af/jobs", "", ADMIN)) },
    Case { target: FlowDeadLetters, command: Some(("queue dead purge", "flow:f --all", "dead letters (3)")),
        route: Some(("purgeDeadLetters", "DELETE queues/flow%3af/dead-letters", "", ADMIN)) },
    Case { target: FlowDeadLetters, command: None,
        route: Some(("purgeDeadLetter", "DELETE queues/flow:f/dead-letters/{id}", "", ADMIN)) },
    Case { target: Session, command: Some(("clients purge", "away", "queued messages (3)")),
        route: Some(("purgeClientQueue", "DELETE clients/away/queue", "", OPERATOR)) },
    Case { target: Session, command: Some(("clients kick", "away", "queued messages (3)")),
        route: Some(("kickClient", "DELETE clients/away", "", OPERATOR)) },
    Case { target: Session, command: Some(("clients kick", "--like away", "queued messages (3)")),
        route: Some(("kickClients", "POST clients/kick", r#"{"filter": {"like": "away"}}"#, OPERATOR)) },
    Case { target: User, command: Some(("users rm", "owner", "queued messages (3)")),
        route: Some(("removeUser", "DELETE users/owner", "", ADMIN)) },
    Case { target: Site, command: Some(("bridge forget", "oslo --force", "queued messages (3)")),
        route: Some(("forgetSite", "DELETE sites/oslo?force=true", "", OPERATOR)) },
    Case { target: SharedQueue, command: Some(("clients kick", "away", "queued for $share/g/t are discarded")),
        route: None },
    Case { target: SharedQueue, command: Some(("clients unsubscribe", "away $share/g/t", "queued for $share/g/t are discarded")),
        route: Some(("unsubscribeClient", "DELETE clients/away/subscriptions?filter=$share/g/t", "", OPERATOR)) },
    Case { target: Group, command: Some(("groups rm", "crew", "queued for $share/crew/t")),
        route: Some(("removeGroup", "DELETE groups/crew", "", GROUPS)) },
    Case { target: Group, command: Some(("groups set", "crew t", "queued for $share/crew/t")),
        route: Some(("setGroup", "PUT groups/crew", r#"{"subscriptions": ["t"]}"#, GROUPS)) },
    Case { target: Group, command: Some(("groups leave", "crew ann", "queued for $share/crew/t")),
        route: Some(("changeMembers", "POST groups/crew/members", r#"{"remove": ["ann"]}"#, GROUPS)) },
    Case { target: Retained, command: Some(("retained rm", "r", "retained message of r")),
        route: Some(("removeRetained", "DELETE retained/r", "", OPERATOR)) },
    Case { target: Retained, command: Some(("retained clear", "--filter r/#", "that match (1)")),
        route: Some(("clearRetained", "DELETE retained?filter=r&expected=1", "", OPERATOR)) },
    Case { target: Delayed, command: Some(("delayed cancel", "{id}", "delayed message {id}")),
        route: Some(("cancelDelayed", "DELETE delayed/{id}", "", OPERATOR)) },
    Case { target: Delayed, command: Some(("delayed clear", "--filter d", "that match (3)")),
        route: Some(("clearDelayed", "DELETE delayed?filter=d", "", OPERATOR)) },
    Case { target: Tenant, command: Some(("tenants rm", "acme --force", "retained messages (1)")),
        route: Some(("removeTenant", "DELETE tenants/acme?force=true", "", ADMIN)) },
    Case { target: Unreadable, command: Some(("cluster discard-unreadable", "", "unreadable messages (1)")),
        route: Some(("discardUnreadable", "POST cluster/discard-unreadable", "{}", ADMIN)) },
    Case { target: Node, command: Some(("cluster leave", "", "Permanently remove n1")),
        route: Some(("leaveCluster", "POST cluster/leave", "{}", ADMIN)) },
    Case { target: Node, command: Some(("cluster forget", "n1", "flows buffer on n1 are lost")),
        route: Some(("forgetNode", "POST cluster/forget", r#"{"node": "n1"}"#, ADMIN)) },
    Case { target: Node, command: Some(("node decommission", "n1", "Permanently remove n1")),
        route: Some(("decommissionNode", "POST nodes/n1/decommission", "{}", ADMIN)) },
    Case { target: Node, command: Some(("archive handover", "", "stops serving for good")),
        route: Some(("handOver", "POST archive/handover", "{}", ADMIN)) },
    Case { target: Node, command: Some(("archive reset", "", "No earlier moment")),
        route: Some(("resetArchive", "POST archive/reset", "{}", ADMIN)) },
    Case { target: Node, command: Some(("archive claim", "", "no longer archived")),
        route: Some(("claimArchive", "POST archive/claim", "{}", ADMIN)) },
    Case { target: Node, command: Some(("archive end-drill", "", "sends alarms")),
        route: Some(("endDrill", "POST archive/end-drill", "{}", ADMIN)) },
    Case { target: Node, command: Some(("archive promote", "", "not restored is lost")),
        route: Some(("restoreArchive", "POST archive/restore", "{}", ADMIN)) },
    // These two replace a node's data, and refuse a node that has any.
    Case { target: Node, command: None, route: Some(("restoreCluster", "POST cluster/restore", "{}", ADMIN)) },
    Case { target: Node, command: None, route: Some(("joinCluster", "POST cluster/join", "{}", ADMIN)) },
    Case { target: StoppedNode, command: Some(("cluster recover", "", "must never run again")), route: None },
];

/// Commands that discard no stored messages, besides every `ls` and `show`.
#[rustfmt::skip]
const HARMLESS_COMMANDS: &[&str] = &[
    "tls init", "tls node", "tls device", "tls renew", "tls status", "tls confirm", "tls crl", "tls revoke",
    "tls rotate-ca", "events", "alarms",
    "dev", "serve", "cluster init", "cluster token", "cluster join", "cluster status", "cluster members",
    "cluster rotate-ca", "cluster transfer-leader", "node ready", "node drain", "node undrain", "clients queue",
    "clients subscribe", "stream read", "queue add", "queue dead redrive", "users add", "users presence",
    "users generate", "clients transfer",
    "users import", "users scram", "groups join", "rules set", "rules add", "rules rm", "rules import", "acl check",
    "ban add", "ban rm", "apikey add", "apikey rm", "bridge add", "flow add", "flow test", "flow pause", "flow resume", "flow export",
    "import", "backup", "backup check", "log level", "trace start", "trace stop", "trace rm", "mqtt pub", "mqtt bench",
    "mqtt sub", "failover test", "config check", "config example", "config schema", "config running", "config reload",
    "completions", "man", "cluster rebalance", "tenants add", "tenants set", "users quotas", "schema add", "schema rm",
    "archive status", "archive readiness", "archive restore", "export",
];

/// Commands that refuse to discard messages without an option, and do not ask. `definitions` and `backup_copy` test that.
const REFUSING_COMMANDS: &[&str] = &["apply", "backup copy"];

/// Routes that discard no stored messages, besides every GET.
#[rustfmt::skip]
const HARMLESS_ROUTES: &[&str] = &[
    "initCluster", "addJoinToken", "transferLeader", "rotateCa", "drainNode", "undrainNode", "reloadConfig", "setLog",
    "resetLog", "subscribeClient", "publish", "addStream", "addQueue", "setQueue", "redriveDeadLetters",
    "redriveDeadLetter", "pauseFlow", "resumeFlow", "testFlow", "startTrace", "stopTrace", "removeTrace", "setUser",
    "addUsers", "setRules", "checkRules", "ban", "liftBan", "addApiKey", "removeApiKey",
    "startRebalance", "stopRebalance", "addTenant", "setTenant", "setUserQuotas", "setSchema", "removeSchema",
    "getSsoTokens", "copyFromBackup", "compareFlow", "acquireApplyLock", "renewApplyLock", "releaseApplyLock",
    "transferClient",
];

/// A node with a key for each role.
struct Lab {
    cluster: Cluster,
    keys: BTreeMap<&'static str, String>,
    publisher: Client,
}

/// A target that has just been created.
struct Created {
    id: String,
    state: Value,
}

impl Lab {
    fn start() -> Self {
        let cluster = Cluster::start(1);
        let publisher = connect(cluster.mqtt(1), &Options::v5("publisher"));
        let mut lab = Self { cluster, keys: BTreeMap::new(), publisher };
        // The API is open until the first key exists.
        for role in ROLES.into_iter().rev() {
            let body = json!({ "name": role, "role": role }).to_string();
            let key = match role {
                "admin" => http::json(http::post(lab.cluster.api(1), "/api/v1/apikeys", &body)),
                _ => lab.expect("POST apikeys", &body),
            };
            let secret = key["secret"].as_str().expect("a secret");
            fs::write(lab.cluster.path().join(role), secret).expect("written");
            lab.keys.insert(role, secret.to_owned());
        }
        for (name, text) in [("other.toml", OTHER_FILE), ("narrowed.toml", NARROWED_FILE)] {
            fs::write(lab.cluster.path().join(name), text).expect("written");
        }
        lab
    }

    fn request(&self, role: &str, route: &str, body: &str) -> (u16, Value) {
        let (method, path) = route.split_once(' ').expect("a method and a path");
        let path = format!("/api/v1/{path}");
        let response = http::request_with_key(&self.keys[role], method, self.cluster.api(1), &path, body);
        let (status, body) = response.expect("a response");
        (status, serde_json::from_str(&body).unwrap_or(Value::Null))
    }

    #[track_caller]
    fn expect(&self, route: &str, body: &str) -> Value {
        let (status, response) = self.request("admin", route, body);
        assert_eq!(status, 200, "{route}: {response}");
        response
    }

    /// A value of a document; `null` if either does not exist.
    fn get(&self, path: &str, pointer: &str) -> Value {
        let (_, document) = self.request("admin", &format!("GET {path}"), "");
        document.pointer(pointer).cloned().unwrap_or_default()
    }

    /// Changes when the target is harmed.
    fn state(&self, target: Target) -> Value {
        match target {
            Stream | Unreadable => self.get("streams/s", "/messages"),
            Jobs => self.get("queues/q", "/jobs"),
            DeadLetters => self.get("queues/q", "/dead_letters"),
            FlowBacklog => self.get("queues/flow:f", "/jobs"),
            FlowStatement => self.get("flows/f", "/definition/sql"),
            FlowDeadLetters => self.get("queues/flow:f", "/dead_letters"),
            Session | User => self.get("clients/away", "/queued"),
            Site => self.get("clients/oslo", "/queued"),
            SharedQueue => json!(self.cluster.metric(1, "rookery_shared_waiting") as u64),
            Group => self.get("groups/crew", ""),
            Retained => self.get("retained/r", "/topic"),
            Delayed => json!(self.get("delayed", "/messages").as_array().map(Vec::len)),
            Tenant => self.get("retained/r?tenant=acme", "/topic"),
            Node => self.get("cluster", "/cluster_id"),
            StoppedNode => {
                json!(fs::read_dir(self.cluster.path().join("n1/data")).expect("a directory").count())
            }
        }
    }

    fn publish(&mut self, topic: &str) {
        for _ in 0..3 {
            assert_eq!(self.publisher.publish(topic, [b'x'; 600], 1).expect("a PUBACK"), 0, "{topic}");
        }
    }

    /// Creates the target afresh.
    fn create(&mut self, target: Target) -> Created {
        let mut id = Value::Null;
        match target {
            Stream => {
                self.request("admin", "DELETE streams/s", "");
                self.expect("PUT streams/s", r#"{"filters": ["s"]}"#);
                self.publish("s");
            }
            Unreadable => {
                self.request("admin", "DELETE streams/s", "");
                self.expect("PUT streams/s", r#"{"filters": ["s"]}"#);
                // Large enough to be flushed to a file.
                let marker = fresh("unreadable");
                for first in [&*marker, "", ""] {
                    let payload = first.to_owned() + &"x".repeat(800 << 10);
                    assert_eq!(self.publisher.publish("s", payload, 1).expect("a PUBACK"), 0);
                }
                corrupt(&mut self.cluster, 1, &marker);
                eventually("a read fails", SOON, || {
                    (self.request("admin", "GET streams/s/messages?start=earliest", "").0 != 200)
                        .then_some(())
                });
            }
            Jobs | DeadLetters => {
                self.request("admin", "DELETE queues/q?force=true", "");
                self.expect("PUT queues/q", r#"{"filters": ["q"], "max_attempts": 1}"#);
                self.publish("q");
                if target == DeadLetters {
                    self.reject_jobs();
                }
            }
            FlowBacklog | FlowStatement | FlowDeadLetters => {
                self.request("admin", "DELETE flows/other", "");
                self.request("admin", "DELETE flows/f", "");
                let is_failing = target == FlowDeadLetters;
                // The payloads are not JSON.
                let sql = if is_failing { r#"SELECT json_decode(payload) AS j FROM "f""# } else { STATEMENT };
                let flow =
                    json!({ "sql": sql, "to": "topic:out", "guarantee": "cluster", "paused": !is_failing });
                self.expect("PUT flows/f", &flow.to_string());
                self.publish("f");
            }
            Session | SharedQueue => {
                self.request("admin", "DELETE clients/away", "");
                let filter = if target == Session { "t" } else { "$share/g/t" };
                let body = json!({ "subscriptions": [format!("{filter} qos=1")], "session_expiry_s": 3600 });
                self.expect("POST clients/away/subscriptions", &body.to_string());
                self.publish("t");
            }
            User => {
                self.expect("PUT rules", r#"{"rules": ["allow any #"]}"#);
                self.expect("PUT users/owner", r#"{"password": "a-long-passphrase"}"#);
                self.create(Session);
                self.expect("PUT clients/away/owner", r#"{"user": "owner"}"#);
            }
            Site => {
                self.request("admin", "DELETE clients/oslo", "");
                let mut site = connect(self.cluster.mqtt(1), &Options::v5("oslo").persistent());
                site.subscribe(&[("commands", 1)]).expect("SUBACK");
                site.publish_with("bridges/oslo", REPORT, 1, true, Props::default()).expect("a PUBACK");
                site.disconnect().expect("disconnects");
                self.publish("commands");
            }
            Group => {
                self.expect("PUT groups/crew", r#"{"subscriptions": ["$share/crew/t"]}"#);
                self.expect("POST groups/crew/members", r#"{"add": ["ann"]}"#);
            }
            Retained => {
                self.publisher.publish_with("r", "x", 1, true, Props::default()).expect("a PUBACK");
            }
            Delayed => {
                self.expect("DELETE delayed?filter=d", "");
                self.publish("$delayed/3600/d");
                id = self.get("delayed", "/messages/0/id");
            }
            Tenant => {
                self.expect("PUT tenants/acme", "{}");
                self.expect(
                    "POST publish?tenant=acme",
                    r#"{"topic": "r", "payload": "x", "qos": 1, "retain": true}"#,
                );
            }
            Node => {}
            StoppedNode => self.cluster.node(1).stop(),
        }
        let is_counted = !matches!(target, FlowStatement | Group | Retained | Tenant | Node | StoppedNode);
        let state = eventually(&format!("{target:?} to be filled"), SOON, || {
            Some(self.state(target)).filter(|state| if is_counted { *state == 3 } else { !state.is_null() })
        });
        if matches!(target, DeadLetters | FlowDeadLetters) {
            let queue = if target == DeadLetters { "q" } else { "flow:f" };
            id = self.get(&format!("queues/{queue}/dead-letters"), "/dead_letters/0/id");
        }
        Created { id: id.to_string().replace('"', ""), state }
    }

    fn reject_jobs(&self) {
        let mut worker = connect(self.cluster.mqtt(1), &Options::v5("worker"));
        worker.auto_ack = false;
        assert_eq!(worker.subscribe(&[("$queue/q", 1)]).expect("SUBACK"), [1]);
        for _ in 0..3 {
            let [high, low] = worker.recv(SOON).expect("a job").id.to_be_bytes();
            worker.send(&[0x40, 3, high, low, 0x83]).expect("sent");
        }
        worker.disconnect().expect("disconnects");
    }

    fn command_line(&mut self, case: &Case, created: &Created) -> Vec<String> {
        let (verb, arguments, _) = case.command.expect("a command");
        let role = case.route.map_or("admin", |(.., roles)| roles[0]);
        let node = match case.target {
            StoppedNode => format!("--config {}", self.cluster.node(1).write_config().display()),
            _ => format!("--api {} --api-token-file {{dir}}/{role}", self.cluster.api(1)),
        };
        let dir = self.cluster.path().display().to_string();
        let line = format!("{verb} {arguments} {node}").replace("{id}", &created.id).replace("{dir}", &dir);
        line.split_whitespace().map(str::to_owned).collect()
    }

    /// Tries what must leave the target as it is: the route with other roles, and the command answered with no.
    fn check_refusals(&mut self, case: &Case) {
        let created = self.create(case.target);
        if let Some((_, route, body, allowed)) = case.route {
            for role in ROLES.into_iter().filter(|role| !allowed.contains(role)) {
                let (status, response) = self.request(role, &route.replace("{id}", &created.id), body);
                assert_eq!(status, 403, "{route} as {role}: {response}");
            }
        }
        if let Some((.., loss)) = case.command {
            let line = self.command_line(case, &created);
            let (code, shown) = at_a_terminal(&words(&line), "n\n");
            let has_asked = shown.contains(&loss.replace("{id}", &created.id)) && shown.contains("[y/N]");
            assert!(code == Some(1) && has_asked, "{line:?}: {code:?} {shown}");
        }
        assert_eq!(self.state(case.target), created.state, "{:?} {:?}", case.command, case.route);
    }

    /// Runs `discard` on a fresh target, which it must change.
    fn check_effect(&mut self, case: &Case, discard: impl FnOnce(&mut Self, &Created)) {
        let created = self.create(case.target);
        discard(self, &created);
        let what = format!("{:?} or {:?} to take effect", case.command, case.route);
        eventually(&what, SOON, || (self.state(case.target) != created.state).then_some(()));
    }

    fn check_consent(&mut self, case: &Case) {
        if let Some((_, route, body, allowed)) = case.route {
            self.check_effect(case, |lab, created| {
                let (status, response) = lab.request(allowed[0], &route.replace("{id}", &created.id), body);
                assert_eq!(status, 200, "{route} as {}: {response}", allowed[0]);
            });
        }
        if case.command.is_none() {
            return;
        }
        for (option, answer) in [(None, "y\n"), (Some("--yes"), "n\n")] {
            self.check_effect(case, |lab, created| {
                let mut line = lab.command_line(case, created);
                line.extend(option.map(str::to_owned));
                let (code, shown) = at_a_terminal(&words(&line), answer);
                assert!(code == Some(0) && shown.contains("[y/N]") == option.is_none(), "{line:?}: {shown}");
            });
        }
        // A script needs no `--yes`.
        self.check_effect(case, |lab, created| {
            let line = lab.command_line(case, created);
            let said = rookery(&line);
            assert!(said.code == Some(0) && !said.stderr.contains("[y/N]"), "{line:?}: {said:?}");
        });
    }

    fn check_that_everything_is_classified(&self) {
        let in_cases = CASES.iter().filter_map(|case| Some(case.command?.0));
        let classified: BTreeSet<&str> =
            in_cases.chain(HARMLESS_COMMANDS.iter().chain(REFUSING_COMMANDS).copied()).collect();
        let verbs = VERBS.keys().map(String::as_str);
        let verbs: BTreeSet<&str> =
            verbs.filter(|verb| !verb.ends_with(" ls") && !verb.ends_with(" show")).collect();
        let difference: Vec<_> = verbs.symmetric_difference(&classified).collect();
        assert!(difference.is_empty(), "commands that are unclassified or do not exist: {difference:?}");

        let in_cases = CASES.iter().filter_map(|case| Some(case.route?.0));
        let classified: BTreeSet<&str> = in_cases.chain(HARMLESS_ROUTES.iter().copied()).collect();
        let paths = self.get("openapi.json", "/paths");
        let operations = paths.as_object().expect("paths").values().filter_map(Value::as_object).flatten();
        let changing = operations.filter(|(method, _)| *method != "get");
        let routes: BTreeSet<&str> =
            changing.filter_map(|(_, operation)| operation["operationId"].as_str()).collect();
        let difference: Vec<_> = routes.symmetric_difference(&classified).collect();
        assert!(difference.is_empty(), "routes that are unclassified or do not exist: {difference:?}");
    }

    /// A flow's queue can also be named as a work queue or as a session, where not even `admin` may alter it.
    fn check_other_names_of_a_flow(&mut self) {
        let created = self.create(FlowBacklog);
        for (route, body, expected) in [
            ("DELETE queues/flow:f?force=true", "", 409),
            ("PUT queues/flow:f", r#"{"filters": ["x"]}"#, 400),
            ("DELETE clients/%24flow%2Ff", "", 409),
            ("DELETE clients/%24flow%2Ff/subscriptions?filter=f", "", 409),
            ("POST clients/kick", r#"{"filter": {"like": "flow"}}"#, 200),
        ] {
            assert_eq!(self.request("admin", route, body).0, expected, "{route}");
        }
        assert_eq!(self.state(FlowBacklog), created.state);

        // A redrive discards nothing, so an operator may do it.
        self.create(FlowDeadLetters);
        let (status, response) = self.request("operator", "POST queues/flow:f/dead-letters/redrive", "");
        assert!(status == 200 && response["redriven"].as_u64() >= Some(3), "{response}");
    }
}

fn words(line: &[String]) -> Vec<&str> {
    line.iter().map(String::as_str).collect()
}

#[test]
fn discarding_messages_needs_consent_and_the_stated_role() {
    let mut lab = Lab::start();
    lab.check_other_names_of_a_flow();
    lab.check_that_everything_is_classified();
    for case in CASES {
        lab.check_refusals(case);
        if !matches!(case.target, Node | StoppedNode) {
            lab.check_consent(case);
        }
    }
}
