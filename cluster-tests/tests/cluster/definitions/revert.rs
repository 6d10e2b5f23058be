//! Edits a file at random, applies it and reverts it. Whatever is then not as before must have been named in the plan.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

use cluster_tests::attack::Rng;
use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster};
use cluster_tests::http;
use cluster_tests::mqtt::{Client, Options};
use serde_json::json;

use super::{FILE_PASSWORD, Shell, start};

const DISCARDS: &str = "DISCARDS";
const IRREVERSIBLE: &str = "IRREVERSIBLE";
const PASSWORD: &str = "password_file = 'password'";
const BACKLOG: [&str; 3] = ["1", "2", "3"];
const SENTINEL: &str = "sentinel";
const EDIT_PERCENT: usize = 20;

/// Users with a persistent session, each with the group that subscribes it and a topic of that subscription.
const READERS: [(&str, &str, &str); 2] =
    [("truck", "groups.trucks", "fleet"), ("worker", "groups.crew", "work")];

/// The tables of the original file.
const TABLES: &[(&str, &str)] = &[
    ("tenants.acme", ""),
    ("user_quotas", ""),
    ("streams", ""),
    ("streams.s", "filters = ['t']"),
    ("queues", ""),
    ("queues.q", "filters = ['t']"),
    ("flows", ""),
    ("flows.f", "sql = 'SELECT * FROM \"t\"'\nto = 'topic:out'\nguarantee = 'cluster'\npaused = true"),
    ("acl", "rules = ['allow user * subscribe fleet', 'allow user * subscribe work']"),
    ("groups.trucks", "subscriptions = ['fleet']\nmembers = ['truck']"),
    ("groups.crew", "subscriptions = ['$share/crew/work']\nmembers = ['worker']"),
    ("groups.\"$tenant/acme/guards\"", "subscriptions = []\nmembers = []"),
    ("users.ann", ""),
    ("users.locked", ""),
    ("users.truck", ""),
    ("users.worker", ""),
];

/// A table and its new content. `None` deletes it.
const EDITS: &[(&str, Option<&str>)] = &[
    ("tenants.acme", Some("quotas = { connections = 1 }")),
    ("tenants.new", Some("")),
    ("user_quotas.truck", Some("connections = 5")),
    ("user_quotas.\"$tenant/acme/bob\"", Some("connections = 5")),
    ("streams.s", None),
    ("streams.s", Some("filters = ['t']\nmax_bytes = 1")),
    ("streams.s", Some("filters = ['other']")),
    ("streams.new", Some("filters = ['t']")),
    ("streams.\"$tenant/acme/new\"", Some("filters = ['$tenant/acme/t']")),
    ("queues.q", None),
    ("queues.q", Some("filters = ['other']\nmax_attempts = 1\nmax_messages = 1")),
    ("flows.f", None),
    ("flows.f", Some("sql = 'SELECT * FROM \"t\"'\nto = 'topic:out'\nguarantee = 'cluster'")),
    ("flows.f", Some("sql = 'SELECT * FROM \"t\" WHERE false'\nto = 'topic:out'\nguarantee = 'cluster'")),
    ("flows.f", Some("sql = 'SELECT * FROM \"t\"'\nto = 'topic:out'\npaused = true")),
    ("tenant_acls.acme", Some("rules = ['deny publish #', 'allow any #']")),
    ("acl", Some("rules = ['allow user * subscribe flete', 'allow user * subscribe work']")),
    ("acl", Some("rules = ['deny subscribe #']")),
    ("groups.trucks", None),
    ("groups.trucks", Some("subscriptions = ['fleet']\nmembers = []")),
    ("groups.trucks", Some("subscriptions = []\nmembers = ['truck', 'ann']")),
    ("groups.crew", None),
    ("groups.crew", Some("subscriptions = ['$share/crew/work']\nmembers = []")),
    ("groups.\"$tenant/acme/guards\"", Some("subscriptions = []\nmembers = ['$tenant/acme/bob']")),
    ("users.ann", None),
    ("users.ann", Some("password_env = 'PASSWORD'")),
    ("users.locked", None),
    ("users.locked", Some(PASSWORD)),
    ("users.truck", None),
    ("users.new", Some(PASSWORD)),
    ("users.\"$tenant/acme/bob\"", Some(PASSWORD)),
];

fn file(edits: &[(&str, Option<&str>)]) -> String {
    let mut tables: BTreeMap<_, _> = TABLES.iter().map(|&(table, body)| (table, Some(body))).collect();
    tables.extend(edits.iter().copied());
    let mut text = String::new();
    for (table, body) in tables {
        if let Some(body) = body {
            writeln!(text, "[{table}]\n{body}").expect("written");
        }
    }
    text
}

/// A fact about the cluster, and how the plan has to announce a change of it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Fact {
    table: String,
    markers: &'static [&'static str],
    value: String,
}

impl Fact {
    fn is_announced_in(&self, plan: &str) -> bool {
        let mut entry = "";
        plan.lines().any(|line| match line.strip_prefix("    ") {
            Some(detail) => {
                let is_own = self.table == entry || self.table.starts_with(&format!("{entry}."));
                is_own && self.markers.iter().any(|marker| detail.starts_with(marker))
            }
            None => {
                entry = line.split_once(' ').map_or("", |(_, entry)| entry);
                false
            }
        })
    }
}

struct Scenario {
    cluster: Cluster,
    shell: Shell,
    /// The payloads that each reader has received.
    received: BTreeMap<&'static str, BTreeSet<String>>,
}

impl Scenario {
    /// Applies the original file, and leaves [`BACKLOG`] in everything that stores messages.
    fn start() -> Self {
        let (cluster, shell) = start(1);
        let mut scenario = Self { cluster, shell, received: BTreeMap::new() };
        scenario.shell.apply(&file(&[]), "", 0);
        ["ann", "truck", "worker"].into_iter().for_each(|user| scenario.set_password(user));
        scenario.visit();
        for topic in ["t", "fleet", "work"] {
            BACKLOG.into_iter().for_each(|payload| scenario.publish(topic, payload));
        }
        scenario
    }

    fn set_password(&self, user: &str) {
        let body = json!({ "password": FILE_PASSWORD }).to_string();
        http::json(http::put(self.cluster.api(1), &format!("/api/v1/users/{user}"), &body));
    }

    fn publish(&self, topic: &str, payload: &str) {
        let message = json!({ "topic": topic, "payload": payload, "qos": 1 });
        http::json(http::post(self.cluster.api(1), "/api/v1/publish", &message.to_string()));
    }

    fn connect(&self, user: &str) -> Option<Client> {
        Client::connect(self.cluster.mqtt(1), &Options::v5(user).persistent().user(user, FILE_PASSWORD)).ok()
    }

    /// The readers that can log in do so briefly, which is when a denied message could be dropped.
    fn visit(&mut self) {
        for (user, ..) in READERS {
            let Some(mut client) = self.connect(user) else { continue };
            while !client.quiet().expect("connected") {
                let message = client.recv(Duration::ZERO).expect("a message");
                self.received.entry(user).or_default().insert(message.text());
            }
            client.disconnect().expect("closed");
        }
    }

    fn facts(&self) -> BTreeSet<Fact> {
        let mut facts = BTreeSet::new();
        for block in self.shell.export().split("\n\n") {
            // A header without a name is what remains of an empty section.
            let header = block.strip_prefix('[').and_then(|rest| rest.split_once(']'));
            if let Some((table, _)) = header.filter(|(table, _)| table.contains('.') || *table == "acl") {
                let value = block.trim().to_owned();
                facts.insert(Fact { table: table.to_owned(), markers: &[IRREVERSIBLE], value });
            }
        }
        for user in ["ann", "locked", "truck", "new"] {
            // A clean start under the user's own client ID would discard its queue.
            let probe = Options::v5(&format!("probe-{user}")).user(user, FILE_PASSWORD);
            let value = format!("logs in: {}", Client::connect(self.cluster.mqtt(1), &probe).is_ok());
            facts.insert(Fact { table: format!("users.{user}"), markers: &[IRREVERSIBLE], value });
        }
        let stores: [(&str, &str, &'static [&'static str]); 3] = [
            ("streams.s", "/messages", &[DISCARDS]),
            ("queues.q", "/jobs", &[DISCARDS]),
            // A resumed flow sends its messages.
            ("flows.f", "/status/waiting", &[DISCARDS, IRREVERSIBLE]),
        ];
        for (table, pointer, markers) in stores {
            let entry = http::document(self.cluster.api(1), &format!("/api/v1/{}", table.replace('.', "/")));
            let value = format!("messages: {:?}", entry.pointer(pointer));
            facts.insert(Fact { table: table.to_owned(), markers, value });
        }
        facts
    }

    /// Reads each queue to its end, and returns a fact for each reader that has missed a message.
    fn lost_messages(&mut self) -> Vec<Fact> {
        let mut losses = Vec::new();
        for (user, group, topic) in READERS {
            self.set_password(user);
            let mut client = self.connect(user).expect("logs in");
            self.publish(topic, SENTINEL);
            let received = self.received.entry(user).or_default();
            while !received.contains(SENTINEL) {
                received.insert(client.recv(AGREE_TIMEOUT).expect(user).text());
            }
            if !BACKLOG.iter().all(|payload| received.contains(*payload)) {
                let value = format!("{user} has received only {received:?}");
                losses.push(Fact { table: group.to_owned(), markers: &[DISCARDS], value });
            }
        }
        losses
    }
}

/// Returns how many differences the revert has left.
fn edit_and_revert(seed: u64) -> usize {
    const OPTIONS: &str = "--prune --discard-messages --update-passwords";
    let mut rng = Rng::new(seed, 0);
    let edits: Vec<_> = EDITS.iter().copied().filter(|_| rng.chance(EDIT_PERCENT)).collect();
    println!("seed {seed}: {edits:?}");
    let mut scenario = Scenario::start();
    let before = scenario.facts();
    let plan = scenario.shell.apply(&file(&edits), OPTIONS, 0).stdout;
    scenario.visit();
    scenario.shell.apply(&file(&[]), OPTIONS, 0);
    let after = scenario.facts();
    let lost = scenario.lost_messages();
    let differences: Vec<_> = before.symmetric_difference(&after).chain(&lost).collect();
    for fact in &differences {
        assert!(fact.is_announced_in(&plan), "seed {seed}: the plan does not announce {fact:?}:\n{plan}");
    }
    differences.len()
}

fn check(seeds: Range<u64>) {
    assert!(seeds.map(edit_and_revert).sum::<usize>() > 0, "no edit had a lasting effect");
}

#[test]
fn whatever_a_revert_does_not_undo_was_in_the_plan() {
    check(0..3);
}

mod slow {
    #[test]
    #[ignore = "release: starts a node for each of 40 seeds"]
    fn whatever_a_revert_does_not_undo_was_in_the_plan_for_more_seeds() {
        super::check(3..43);
    }
}
