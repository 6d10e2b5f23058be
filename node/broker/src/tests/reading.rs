//! Every way of reading, against every kind of rule and every change of the ACL, outside a tenant and inside one.

use std::time::Duration;

use auth::{Access, Ask, Authenticator, Chain, Judge, Login, Membership, Principal, Rules, Subject, Verdict};
use mqtt::Tenant;
use session::Metric;
use state::{
    Change, Maker, StoredOptions, StreamCommand, StreamConfig, Subscription, TenantConfig, WorkCommand,
    WorkQueueConfig,
};
use tokio::sync::watch;

use self::Reads::{All, Nothing, OnlyOpen};
use super::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Plain,
    Shared,
    Alias,
    Auto,
    AutoShared,
    Group,
    Api,
    Stream,
    Reader,
    Queue,
    Worker,
}

/// `{c}` is the client's name. Each client has its own topics, group, and stream or queue.
const WAYS: [(Way, &str); 11] = [
    (Way::Plain, "{c}/#"),
    (Way::Shared, "$share/w/{c}/#"),
    (Way::Alias, "$queue/{c}/#"),
    (Way::Auto, "{c}/#"),
    (Way::AutoShared, "$share/w/{c}/#"),
    (Way::Group, "{c}/#"),
    (Way::Api, "{c}/#"),
    (Way::Stream, "$stream/{c}.log"),
    (Way::Reader, "$reader/{c}.log/#"),
    (Way::Queue, "$queue/{c}.log"),
    (Way::Worker, "$worker/{c}.log/#"),
];

impl Way {
    fn is_made_by_server(self) -> bool {
        matches!(self, Self::Auto | Self::AutoShared | Self::Group | Self::Api)
    }

    fn is_in_share_w(self) -> bool {
        matches!(self, Self::Shared | Self::AutoShared)
    }

    fn is_reader(self) -> bool {
        matches!(self, Self::Stream | Self::Reader)
    }

    fn is_worker(self) -> bool {
        matches!(self, Self::Queue | Self::Worker)
    }

    fn is_source(self) -> bool {
        self.is_reader() || self.is_worker()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Session {
    Clean,
    Persistent,
    /// Persistent, and offline while the ACL changes.
    Offline,
}

/// What an ACL allows of the topics `{c}/open` and `{c}/secret`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reads {
    All,
    OnlyOpen,
    Nothing,
}

impl Reads {
    fn payloads(self) -> &'static [&'static str] {
        match self {
            All => &["open", "secret"],
            OnlyOpen => &["open"],
            Nothing => &[],
        }
    }
}

/// Rules, and what they allow each way of reading. Anything else is denied.
type Row = (&'static [&'static str], Expected);
type Expected = fn(Way) -> Reads;

const ALLOW_ALL: &[&str] = &["allow subscribe #"];
const MEMBERS_ONLY: &[&str] = &["allow subscribe ${group}/#"];
const ROWS: [Row; 12] = [
    (&["allow subscribe %c/#"], |_| All),
    (&["allow {tenant}user {c} subscribe {c}/#"], |_| All),
    (MEMBERS_ONLY, |_| All),
    (&["allow exact subscribe {c}/#"], |_| All),
    (&["allow subscribe qos=1 #"], |_| All),
    (&["allow subscribe qos=0 #"], |_| Nothing),
    (&["allow share w subscribe #"], |way| if way.is_in_share_w() { All } else { Nothing }),
    (
        &["deny share w subscribe #", "allow subscribe #"],
        |way| if way.is_in_share_w() { Nothing } else { All },
    ),
    (&["deny subscribe +/secret", "allow subscribe #"], |_| OnlyOpen),
    (&["allow subscribe +/open"], |_| OnlyOpen),
    // No queue is named `{c}`, so that rule does not affect the alias.
    (&["deny subscribe $stream/{c}.log $worker/{c}.log/# $queue/{c}", "allow subscribe #"], |way| {
        if way.is_source() { Nothing } else { All }
    }),
    (&[], |_| Nothing),
];

/// Believes every user name, and gives those that ask for it an auto-subscription.
pub(super) struct Believing(pub Option<Tenant>);

impl Authenticator for Believing {
    fn name(&self) -> &'static str {
        "fake"
    }

    fn judge(&self, login: &Arc<Login>, judge: Judge) {
        let name = login.username.clone().unwrap_or_default();
        let autos = WAYS.iter().filter(|(way, _)| matches!(way, Way::Auto | Way::AutoShared));
        let own = autos.filter(|(way, _)| name.starts_with(&format!("{way:?}-")));
        let subscriptions = own.map(|(_, filter)| filter.replace("{c}", &name).parse().expect("a template"));
        let (subscriptions, tenant) = (subscriptions.collect(), self.0.clone());
        let principal = Principal { name, method: "fake", subscriptions, tenant, ..Principal::default() };
        judge(Verdict::Allow(Arc::new(principal)));
    }
}

struct Probe {
    way: Way,
    session: Session,
    name: String,
    filter: String,
    client: Option<Client>,
    payloads: Vec<String>,
}

struct Rig {
    bench: Bench,
    tenant: Option<Tenant>,
    probes: Vec<Probe>,
    publisher: Client,
    _stop: watch::Sender<bool>,
}

fn connect_as(name: &str, expiry_s: u32) -> Connect<'_> {
    Connect {
        client_id: name,
        username: Some(name),
        clean_start: false,
        session_expiry_s: expiry_s,
        ..Connect::new(Version::V5)
    }
}

impl Rig {
    async fn start(tenant: Option<&str>) -> Self {
        let tenant: Option<Tenant> = tenant.map(|name| name.parse().expect("a tenant"));
        let (mut bench, (stop, stopped)) = (Bench::without_network(1).await, watch::channel(false));
        let chain = Chain::new(vec![Box::new(Believing(tenant.clone()))]);
        bench.set_access(A, Access::new(true).with_authenticators(chain));
        if let Some(tenant) = tenant.clone() {
            bench
                .propose(A, Command::Settings(Change::SetTenant { tenant, config: TenantConfig::default() }));
        }
        bench.settle().await;
        bench.broker(A).spawn_tasks(|| None, &stopped);
        let publisher = bench.connected(A, &connect_as("publisher", 0)).await;
        Self { bench, tenant, probes: Vec::new(), publisher, _stop: stop }
    }

    /// A client for each way and each of `sessions`, not connected yet. A tenant changes only names, so the last kind of
    /// session is enough there.
    async fn with_probes(mut self, sessions: &[Session]) -> Self {
        let sessions = &sessions[if self.tenant.is_some() { sessions.len() - 1 } else { 0 }..];
        for (way, filter) in WAYS {
            for session in sessions {
                self.add_probe(way, *session, &format!("{way:?}-{session:?}"), filter);
            }
        }
        self.set_membership(true);
        self.bench.settle().await;
        self
    }

    fn add_probe(&mut self, way: Way, session: Session, name: &str, filter: &str) {
        let filter = filter.replace("{c}", name);
        let subscriptions = (way == Way::Group).then(|| filter.parse().expect("a template"));
        self.change(Change::SetGroup {
            name: self.global(name),
            subscriptions: subscriptions.into_iter().collect(),
        });
        self.declare(way, &format!("{name}.log"), &format!("{name}/#"));
        self.probes.push(Probe {
            way,
            session,
            name: name.into(),
            filter,
            client: None,
            payloads: Vec::new(),
        });
    }

    fn declare(&self, way: Way, name: &str, filter: &str) {
        let (name, filters) = (self.global(name), vec![self.mounted(filter).into()]);
        if way.is_reader() {
            let config = Arc::new(StreamConfig::new(filters));
            self.bench.propose(
                A,
                Command::Stream(StreamCommand::Declare {
                    name,
                    config,
                    replace: false,
                    options: Default::default(),
                }),
            );
        } else if way.is_worker() {
            // A job whose attempt counted would become a dead letter.
            let config =
                Arc::new(WorkQueueConfig { max_attempts: 1, prefetch: 8, ..WorkQueueConfig::new(filters) });
            self.bench.propose(
                A,
                Command::WorkQueue(WorkCommand::Declare {
                    name,
                    config,
                    replace: false,
                    options: Default::default(),
                }),
            );
        }
    }

    fn global(&self, name: &str) -> Arc<str> {
        self.tenant.as_ref().map_or_else(|| name.into(), |tenant| tenant.qualify(name).into())
    }

    fn mounted(&self, filter: &str) -> String {
        self.tenant.as_ref().map_or_else(|| filter.into(), |tenant| tenant.mount(filter))
    }

    fn change(&self, change: Change) {
        self.bench.propose(A, Command::Settings(change));
    }

    fn set_membership(&self, is_member: bool) {
        for Probe { name, .. } in &self.probes {
            let (group, user) = (self.global(name), vec![self.global(name)]);
            let (add, remove) = if is_member { (user, Vec::new()) } else { (Vec::new(), user) };
            self.change(Change::SetMembers { group, add, remove });
        }
    }

    async fn set_rules(&mut self, lines: &[&str]) {
        let tenant = self.tenant.as_ref().map_or_else(String::new, |tenant| format!("tenant {tenant} "));
        let mut rules = vec!["allow publish,retain #".to_owned()];
        for line in lines.iter().map(|line| line.replace("{tenant}", &tenant)) {
            // Readers are also granted `consume`. `tests/default_policy.rs` tells the two apart.
            let is_grant = line.starts_with("allow") && !line.contains("share");
            let line = if is_grant { line.replace("subscribe", "subscribe,consume") } else { line };
            match line.contains("{c}") {
                true => rules.extend(self.probes.iter().map(|probe| line.replace("{c}", &probe.name))),
                false => rules.push(line),
            }
        }
        let rules = Rules(rules.iter().map(|rule| rule.parse().expect("a rule")).collect());
        self.change(Change::SetRules { rules, expected: None });
        self.quiesce().await;
    }

    /// Connects the probes that are not connected. Those that have no session yet, or no lasting one, subscribe.
    async fn connect(&mut self) {
        let mut fresh = Vec::new();
        for index in 0..self.probes.len() {
            let Probe { name, session, client: None, .. } = &self.probes[index] else { continue };
            if !self.bench.broker(A).state().sessions().has_session(&self.global(name)) {
                fresh.push(index);
            }
            let client =
                self.bench.dial(A, &connect_as(name, if *session == Session::Clean { 0 } else { KEPT }));
            self.probes[index].client = Some(client);
        }
        self.quiesce().await;
        for index in fresh {
            let Probe { way, name, filter, .. } = &self.probes[index];
            if *way == Way::Api {
                let options =
                    StoredOptions::new(SubOptions { qos: Q1, ..SubOptions::default() }, Maker::Operator);
                let subscriptions =
                    vec![Subscription { filter: self.mounted(filter).into(), options, id: 0 }];
                let client = self.global(name);
                self.bench.propose(A, Command::SubscribeClient { client, subscriptions, expiry_s: None });
            } else if !way.is_made_by_server() {
                let Probe { client, filter, .. } = &mut self.probes[index];
                client.as_mut().expect("connected").subscribe(filter, Q1);
            }
        }
        self.quiesce().await;
    }

    fn disconnect(&mut self, session: Session) {
        let leaving = self.probes.iter_mut().filter(|probe| probe.session == session);
        leaving.filter_map(|probe| probe.client.take()).for_each(|mut client| client.lose());
    }

    async fn publish(&mut self, payloads: &[&str]) {
        for payload in payloads {
            for Probe { name, .. } in &self.probes {
                self.publisher.publish(&format!("{name}/{payload}"), payload, Q1);
            }
            self.bench.settle().await;
            self.publisher.take();
        }
        self.quiesce().await;
    }

    /// Runs until nothing happens any more. The paused clock advances only while all tasks are idle.
    async fn quiesce(&mut self) {
        let mut idle_rounds = 0;
        while idle_rounds < 2 {
            let before = self.bench.last();
            self.bench.settle().await;
            tokio::time::sleep(Duration::from_millis(60)).await;
            for probe in &mut self.probes {
                let Some(client) = &mut probe.client else { continue };
                let packets = client.take();
                let messages = packets.iter().filter_map(|packet| packet.strip_prefix("PUBLISH "));
                // A reader's notices are JSON.
                let payloads = messages.filter_map(|message| message.split(' ').nth(1));
                probe.payloads.extend(payloads.filter(|payload| !payload.starts_with('{')).map(String::from));
                probe
                    .client
                    .take_if(|client| client.is_closed())
                    .into_iter()
                    .for_each(|mut client| client.lose());
            }
            let is_idle = self.bench.last() == before && self.bench.waiting(A).is_empty();
            idle_rounds = if is_idle { idle_rounds + 1 } else { 0 };
        }
    }

    /// What `rookery acl check` says.
    fn check(&self, name: &str, ask: Ask<'_>) -> bool {
        let (broker, name) = (self.bench.broker(A), self.global(name));
        let is_member = |group: &str| broker.state().cluster().is_member(&name, group);
        let subject = Subject {
            client_id: &name,
            user: Some(&name),
            groups: Membership(Some(&is_member)),
            tenant: self.tenant.as_ref(),
            ..Subject::default()
        };
        broker.acl.decide_for(&subject, ask).0
    }

    /// Compares what each probe has received since the last call with `expected`, unless that is `None`.
    fn mismatches(
        &mut self,
        case: &str,
        expected: impl Fn(Way, Session) -> Option<Vec<&'static str>>,
    ) -> Vec<String> {
        let (case, mut wrong) = (format!("{case}, {:?}", self.tenant), Vec::new());
        for probe in &mut self.probes {
            let mut got = std::mem::take(&mut probe.payloads);
            got.sort();
            if let Some(expected) = expected(probe.way, probe.session).filter(|expected| *expected != got) {
                wrong.push(format!("{case}, {}: expected {expected:?}, got {got:?}", probe.name));
            }
        }
        wrong
    }

    fn assert_received(&mut self, case: &str, expected: impl Fn(Way, Session) -> Option<Vec<&'static str>>) {
        assert_eq!(self.mismatches(case, expected), [""; 0]);
    }

    fn withheld(&self) -> u64 {
        self.publisher.conn.context().counters.get(Metric::DroppedDenied)
    }
}

const TENANTS: [Option<&str>; 2] = [None, Some("acme")];
const SESSIONS: [Session; 3] = [Session::Clean, Session::Persistent, Session::Offline];

#[tokio::test(start_paused = true)]
async fn a_new_subscription_delivers_what_acl_check_promises() {
    let mut wrong = Vec::new();
    for (tenant, (rules, reads)) in TENANTS.into_iter().flat_map(|tenant| ROWS.map(|row| (tenant, row))) {
        let mut rig = Rig::start(tenant).await.with_probes(&SESSIONS[..2]).await;
        rig.set_rules(rules).await;
        let has_retained = |way| matches!(way, Way::Plain | Way::Auto | Way::Group | Way::Api);
        for Probe { name, .. } in rig.probes.iter().filter(|probe| has_retained(probe.way)) {
            rig.publisher.retain(&format!("{name}/secret"), "stored", Q1);
        }
        rig.connect().await;
        rig.publish(All.payloads()).await;
        let is_granted = |way: Way| reads(way) == All || (reads(way) == OnlyOpen && way.is_reader());
        for Probe { way, name, filter, .. } in &rig.probes {
            let subscribe = Ask::Subscribe { filter: &rig.mounted(filter), qos: Q1 };
            assert_eq!(rig.check(name, subscribe), is_granted(*way), "{name}, {rules:?}, {tenant:?}");
        }
        wrong.extend(rig.mismatches(&format!("{rules:?}"), |way, _| {
            // The server subscribes without asking. Only the API, which this bypasses, would refuse.
            let exists = is_granted(way) || way.is_made_by_server();
            let mut payloads = if exists { reads(way) } else { Nothing }.payloads().to_vec();
            payloads.extend((has_retained(way) && reads(way) == All).then_some("stored"));
            Some(payloads)
        }));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[derive(Clone, Copy, Debug)]
enum AclChange {
    Rules(&'static [&'static str]),
    LeaveGroup,
    DenyByDefault,
}

#[tokio::test(start_paused = true)]
async fn existing_subscriptions_follow_every_change_and_its_revert() {
    let mut wrong = Vec::new();
    let others: [(AclChange, Expected); 2] =
        [(AclChange::LeaveGroup, |_| Nothing), (AclChange::DenyByDefault, |_| Nothing)];
    // The first rows allow everything in a way that no change of the ACL could tell apart.
    let rows = ROWS[3..].iter().map(|(rules, reads)| (AclChange::Rules(rules), *reads));
    let cases = rows.chain(others).flat_map(|row| TENANTS.map(|tenant| (tenant, row)));
    for (tenant, (change, reads)) in cases {
        let mut rig = Rig::start(tenant).await.with_probes(&SESSIONS).await;
        let leaves_group = matches!(change, AclChange::LeaveGroup);
        match change {
            AclChange::Rules(_) => rig.set_rules(ALLOW_ALL).await,
            AclChange::LeaveGroup => rig.set_rules(MEMBERS_ONLY).await,
            AclChange::DenyByDefault => {}
        }
        rig.connect().await;
        rig.disconnect(Session::Offline);
        match change {
            AclChange::Rules(rules) => rig.set_rules(rules).await,
            AclChange::LeaveGroup => rig.set_membership(false),
            AclChange::DenyByDefault => rig.set_rules(&[]).await,
        }
        rig.quiesce().await;
        rig.publish(All.payloads()).await;
        rig.connect().await;
        wrong.extend(rig.mismatches(&format!("{change:?}"), |way, _| {
            let reads = match reads(way) {
                OnlyOpen if way.is_worker() => Nothing,
                reads => reads,
            };
            Some(reads.payloads().to_vec())
        }));
        let auto =
            rig.bench.broker(A).state().sessions().client(&rig.global("Auto-Offline")).expect("a session");
        let counted = if leaves_group { rig.withheld() } else { auto.withheld };
        assert!(reads(Way::Auto) == All || counted > 0, "{change:?}: nothing was counted");

        rig.set_membership(true);
        rig.set_rules(ALLOW_ALL).await;
        // A clean worker was refused when it came back.
        for probe in rig.probes.iter_mut().filter(|probe| probe.way.is_worker() && reads(probe.way) != All) {
            if let (Session::Clean, Some(client)) = (probe.session, &mut probe.client) {
                client.subscribe(&probe.filter, Q1);
            }
        }
        rig.publish(&["again"]).await;
        wrong.extend(rig.mismatches(&format!("{change:?}, reverted"), |way, _| {
            let missed = match reads(way) {
                OnlyOpen if way.is_reader() => Nothing.payloads(),
                OnlyOpen if way.is_worker() => All.payloads(),
                reads => &All.payloads()[reads.payloads().len()..],
            };
            (way.is_source() || !leaves_group).then(|| [&["again"][..], missed].concat())
        }));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(start_paused = true)]
async fn an_exact_rule_withholds_its_topic_from_every_reader() {
    for tenant in TENANTS {
        let mut rig = Rig::start(tenant).await.with_probes(&SESSIONS[..2]).await;
        rig.set_rules(&["deny exact subscribe # {c}/secret", "allow subscribe #"]).await;
        rig.connect().await;
        rig.publish(&["open"]).await;
        rig.publish(&["secret"]).await;
        rig.assert_received("", |_, _| Some(OnlyOpen.payloads().to_vec()));
    }
}

#[tokio::test(start_paused = true)]
async fn what_was_sent_but_not_acknowledged_is_not_sent_again_once_denied() {
    let mut rig = Rig::start(None).await.with_probes(&[Session::Persistent]).await;
    rig.set_rules(ALLOW_ALL).await;
    rig.connect().await;
    rig.publish(&["secret"]).await;
    rig.assert_received("allowed", |_, _| Some(vec!["secret"]));
    rig.set_membership(false);
    rig.set_rules(MEMBERS_ONLY).await;
    assert!(rig.probes.iter().all(|probe| probe.client.is_none() == probe.way.is_worker()));
    rig.disconnect(Session::Persistent);
    rig.connect().await;
    rig.assert_received("denied", |_, _| Some(Vec::new()));
    rig.set_rules(ALLOW_ALL).await;
    rig.assert_received("the job's only attempt is left", |way, _| way.is_worker().then(|| vec!["secret"]));
}

#[tokio::test(start_paused = true)]
async fn denied_members_leave_a_backlog_to_the_allowed_one() {
    let mut rig = Rig::start(None).await;
    for index in 0..12 {
        let session = if index == 0 { Session::Offline } else { SESSIONS[index % 2] };
        rig.add_probe(Way::Shared, session, &format!("m{index}"), "$share/w/+/work");
    }
    rig.set_rules(ALLOW_ALL).await;
    rig.connect().await;
    rig.disconnect(Session::Offline);
    rig.set_rules(&["allow client m0 subscribe #"]).await;
    rig.publish(&["work"; 3]).await;
    rig.connect().await;
    rig.assert_received("", |_, session| {
        Some(vec!["work"; if session == Session::Offline { 36 } else { 0 }])
    });
    assert_eq!(rig.withheld(), 0, "a message that returns to its group is not a drop");
}

#[tokio::test(start_paused = true)]
async fn a_denied_replay_of_retained_messages_ends() {
    let mut rig = Rig::start(None).await;
    rig.set_rules(ALLOW_ALL).await;
    for topic in ["a/1", "a/2"] {
        rig.publisher.retain(topic, "x", Q1);
    }
    let mut slow = rig.bench.connected(A, &Connect { receive_maximum: 1, ..connect_as("slow", 0) }).await;
    slow.subscribe("a/#", Q1);
    rig.quiesce().await;
    assert!(slow.conn.retained().is_replaying());
    rig.set_rules(&[]).await;
    assert!(!slow.conn.retained().is_replaying());
}

#[tokio::test(start_paused = true)]
async fn a_revert_releases_what_no_session_queues_in_order() {
    for (expiry_s, qos) in [(0, Q0), (0, Q1), (0, Q2), (KEPT, Q0)] {
        let mut rig = Rig::start(None).await;
        rig.set_rules(ALLOW_ALL).await;
        let mut door = rig.bench.connected(A, &connect_as("door", expiry_s)).await;
        door.subscribe("#", qos);
        rig.quiesce().await;
        let mut visit = async |rules: &[&str], topics: [&str; 2]| {
            rig.set_rules(rules).await;
            topics.into_iter().for_each(|topic| _ = rig.publisher.publish(topic, "x", qos));
            rig.quiesce().await;
            let packets = door.take();
            let sent = packets.iter().filter_map(|packet| packet.strip_prefix("PUBLISH ")?.split(' ').next());
            (sent.collect::<Vec<_>>().join(" "), rig.bench.broker(A).withheld().messages)
        };
        assert_eq!(visit(ALLOW_ALL, ["news", "a/1"]).await, ("news a/1".into(), 0), "{qos:?}");
        assert_eq!(visit(&["allow subscribe news"], ["a/2", "news"]).await, ("news".into(), 1), "{qos:?}");
        assert_eq!(visit(&["allow subscribe b"], ["a/3", "a/4"]).await, (String::new(), 3), "{qos:?}");
        assert_eq!(visit(ALLOW_ALL, ["a/5", "news"]).await, ("a/2 a/3 a/4 a/5 news".into(), 0), "{qos:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_waits_for_a_slow_client_follows_the_rules() {
    let mut rig = Rig::start(None).await;
    rig.set_rules(ALLOW_ALL).await;
    let mut slow = rig.bench.connected(A, &Connect { receive_maximum: 1, ..connect_as("slow", 0) }).await;
    slow.subscribe("a", Q1);
    rig.quiesce().await;
    slow.take();
    for payload in ["sent", "waiting"] {
        rig.publisher.publish("a", payload, Q1);
    }
    rig.quiesce().await;
    rig.set_rules(&[]).await;
    slow.send(&[0x40, 2, 0, 1]);
    rig.quiesce().await;
    assert_eq!(slow.take(), ["PUBLISH a sent q1 id 1"]);
    rig.set_rules(ALLOW_ALL).await;
    assert_eq!(slow.take(), ["PUBLISH a waiting q1 id 2"]);
}

#[tokio::test(start_paused = true)]
async fn denied_sys_values_are_withheld() {
    let mut rig = Rig::start(None).await;
    let subscriptions = rig.bench.broker(A).subscriptions.clone();
    subscriptions.sys.open();
    rig.set_rules(&["allow subscribe $SYS/#"]).await;
    let mut monitor = rig.bench.connected(A, &connect_as("monitor", 0)).await;
    monitor.subscribe("$SYS/#", Q0);
    rig.set_rules(&["allow subscribe $SYS/open"]).await;
    monitor.take();
    subscriptions.sys.publish(["$SYS/open", "$SYS/secret"].map(|topic| (topic.into(), "1".into())).into(), 0);
    assert_eq!(monitor.take(), ["PUBLISH $SYS/open 1 q0 id 0"]);
    assert_eq!(rig.withheld(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_refused_client_cannot_tell_whether_a_stream_or_queue_exists() {
    let acls: [&[&str]; 4] = [
        &[],
        &["allow subscribe mine/#"],
        &["deny subscribe merger/# real/# fake/#", "allow subscribe #"],
        &["deny subscribe $stream/+ $queue/+", "allow subscribe #"],
    ];
    let forms = [
        "$stream/{}",
        "$stream/{}@offset:999",
        "$stream/{}/mine/x",
        "$reader/{}@last:1,before:9/#",
        "$queue/{}",
        "$worker/{}/#",
    ];
    for (tenant, rules) in TENANTS.into_iter().flat_map(|tenant| acls.map(|rules| (tenant, rules))) {
        let mut rig = Rig::start(tenant).await;
        [Way::Stream, Way::Queue].into_iter().for_each(|way| rig.declare(way, "real", "merger/#"));
        rig.set_rules(rules).await;
        let mut client = rig.bench.connected(A, &connect_as("stranger", 0)).await;
        for name in ["real", "fake"] {
            for (form, qos) in forms.into_iter().flat_map(|form| [(form, Q0), (form, Q1)]) {
                let filter = form.replace("{}", name);
                if filter == "$queue/fake" && rules == acls[3] {
                    // A shared subscription to the topic `fake`, which is allowed.
                    continue;
                }
                let id = client.subscribe(&filter, qos);
                rig.bench.settle().await;
                // Not authorized, without a Reason String.
                let suback = std::mem::take(&mut *client.link.bytes.lock());
                assert_eq!(suback, [0x90, 4, 0, id as u8, 0, 0x87], "{form} {name} {rules:?} {tenant:?}");
            }
            let id = client.publish(&format!("$worker/{name}/1/1/done"), "", Q1);
            rig.quiesce().await;
            assert_eq!(client.take(), [format!("PUBACK {id} 87")], "{name} {rules:?} {tenant:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn acl_check_allows_a_worker_its_answers() {
    for tenant in TENANTS {
        let mut rig = Rig::start(tenant).await;
        rig.declare(Way::Queue, "jobs", "jobs/#");
        rig.set_rules(&["allow subscribe %c/#"]).await;
        for (client, topic, allowed) in [
            ("jobs", "$worker/jobs/7/1/jobs/a/done", true),
            ("other", "$worker/jobs/7/1/jobs/a/done", false),
            ("jobs", "$worker/jobs/7/1/jobs/a", false),
        ] {
            let answer = Ask::Publish { topic: &rig.mounted(topic), qos: Q1, retain: false };
            assert_eq!(rig.check(client, answer), allowed, "{client} {topic} {tenant:?}");
        }
    }
}
