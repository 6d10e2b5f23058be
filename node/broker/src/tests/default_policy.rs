//! What closes the topics, and who keeps access when a cluster of release 0.4 is upgraded.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use auth::{Access, Ask, Authenticator, Chain, Judge, Login, Principal, Rules, Subject, Verdict};
use state::{Authentication, Change, FEATURE_LEVEL, WorkCommand, WorkQueueConfig, release};
use tokio::sync::watch;

use super::*;
use crate::Permissions;

struct Rig {
    bench: Bench,
    /// Node A raises the level once it leads.
    leads: Arc<AtomicBool>,
    _stop: watch::Sender<bool>,
}

impl Rig {
    /// A cluster at `level` whose nodes run this build, with these authenticators.
    async fn start(level: u32, nodes: &[Authentication], rules: &[&str]) -> Self {
        let mut bench = Bench::of_release(nodes.len() as u64, level).await;
        let rules = Rules(rules.iter().map(|rule| rule.parse().expect("a rule")).collect());
        bench.outcome(A, Command::Settings(Change::SetRules { rules, expected: None })).await;
        bench.supported_level = FEATURE_LEVEL;
        let (leads, (stop, stopped)) = (Arc::new(AtomicBool::new(false)), watch::channel(false));
        for (id, &authentication) in (1..).zip(nodes) {
            bench.begin_epoch(id);
            bench.settle().await;
            let (leads, members) = (leads.clone(), Vec::from_iter(1..=nodes.len() as u64));
            let broker = bench.broker(id);
            broker.acl.set_permissions(Permissions { authentication, ..Permissions::default() });
            broker.spawn_tasks(
                move || (id == A && leads.load(Ordering::Relaxed)).then(|| members.clone()),
                &stopped,
            );
        }
        Self { bench, leads, _stop: stop }
    }

    /// Runs until the ACL is converted, and calls `check` at every step.
    async fn upgrade(&mut self, check: impl Fn(&Self)) {
        self.leads.store(true, Ordering::Relaxed);
        for _ in 0..40 {
            check(self);
            tokio::time::sleep(Duration::from_millis(50)).await;
            self.bench.settle().await;
        }
        assert!(!self.bench.broker(A).state().cluster().has_inherited_acl());
    }

    fn allows(&self, node: NodeId, user: &str, ask: Ask<'_>) -> bool {
        let subject = Subject { client_id: user, user: Some(user), ..Subject::default() };
        self.bench.broker(node).acl.decide_for(&subject, ask).0
    }

    fn rules(&self) -> Vec<String> {
        self.bench.broker(A).state().settings().rules().0.0.iter().map(ToString::to_string).collect()
    }
}

/// Believes every username. `token` brings rules of its own.
struct Tokens;

impl Authenticator for Tokens {
    fn name(&self) -> &'static str {
        "fake"
    }

    fn judge(&self, login: &Arc<Login>, judge: Judge) {
        let name = login.username.clone().unwrap_or_default();
        let own = ["allow subscribe jobs/#", "deny any # $#"].into_iter().filter(|_| &*name == "token");
        let rules = Rules(own.map(|rule| rule.parse().expect("a rule")).collect());
        judge(Verdict::Allow(Arc::new(Principal { name, method: "fake", rules, ..Principal::default() })));
    }
}

const UNMATCHED: Ask<'static> = Ask::Publish { topic: "t", qos: Q1, retain: false };

#[tokio::test(start_paused = true)]
async fn an_authenticator_on_one_node_closes_the_topics_on_all_for_good() {
    for authentication in [Authentication::Certificates, Authentication::Logins] {
        let mut rig = Rig::start(FEATURE_LEVEL, &[Authentication::None, authentication], &[]).await;
        rig.upgrade(|rig| assert!(!rig.allows(B, "ann", UNMATCHED))).await;
        rig.bench.broker(B).acl.set_permissions(Permissions::default());
        assert!(!rig.allows(A, "ann", UNMATCHED) && !rig.allows(B, "ann", UNMATCHED));
        assert_eq!(rig.rules(), [""; 0]);
        let mut restored = bench::state_of(&rig.bench.snapshot(A));
        restored.prepare_for_new_cluster(0);
        assert!(restored.settings().default_policy().is_closed);
    }
}

#[tokio::test(start_paused = true)]
async fn the_upgrade_writes_a_rule_only_where_unmatched_requests_were_meant_to_pass() {
    use Authentication::{Certificates, Logins};
    let exception = &["allow user root any admin/#", "deny any admin/#"][..];
    // Only node B has an authenticator, and it does not lead.
    for (authentication, rules, is_open, gets_rule) in [
        (Authentication::None, &[][..], true, false),
        (Authentication::None, exception, true, true),
        (Certificates, &[], true, true),
        (Certificates, &["deny any admin/#"], true, true),
        (Certificates, &["allow user * any devices/%u/#"], false, false),
        (Logins, &[], false, false),
        (Logins, exception, false, false),
    ] {
        let case = format!("{authentication:?} {rules:?}");
        let mut rig = Rig::start(release::V0_4, &[Authentication::None, authentication], rules).await;
        rig.upgrade(|rig| assert_eq!(rig.allows(B, "ann", UNMATCHED), is_open, "{case}")).await;
        assert_eq!(rig.allows(A, "ann", UNMATCHED), is_open, "{case}");
        let added = gets_rule.then_some("allow any # $#");
        assert_eq!(rig.rules(), Vec::from_iter(rules.iter().copied().chain(added)), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_upgrade_keeps_workers_in_and_takes_the_jobs_from_readers() {
    let mut rig = Rig::start(release::V0_4, &[Authentication::Logins], &["allow user * subscribe #"]).await;
    let chain = Chain::new(vec![Box::new(Tokens)]);
    rig.bench.set_access(A, Access::new(true).with_authenticators(chain));
    let config = Arc::new(WorkQueueConfig::new(vec!["jobs/#".into()]));
    let declare =
        WorkCommand::Declare { name: "q".into(), config, replace: false, options: Default::default() };
    rig.bench.outcome(A, Command::WorkQueue(declare)).await;
    let mut workers = Vec::new();
    for name in ["w", "token"] {
        let connect = Connect { client_id: name, username: Some(name), ..Connect::new(Version::V5) };
        let mut worker = rig.bench.connected(A, &connect).await;
        worker.subscribe("$worker/q/#", Q1);
        workers.push(worker);
    }
    rig.bench.settle().await;

    let work = Ask::Subscribe { filter: "$queue/q", qos: Q1 };
    rig.upgrade(|rig| assert!(rig.allows(A, "w", work))).await;
    let added = [
        "allow user token subscribe $queue/q",
        "allow user token consume jobs/#",
        "allow user w consume jobs/#",
    ];
    assert_eq!(rig.rules(), [&added[..], &["allow user * subscribe #"]].concat());
    for worker in &mut workers {
        assert!(rig.bench.broker(A).acl.read_access(&worker.conn).permits_job("q", "jobs/a", Q1));
        assert!(!worker.is_closed());
    }
    for filter in ["$queue/q", "$queue/q/jobs/#", "$worker/q/#", "$worker/undeclared/#"] {
        assert!(!rig.allows(A, "monitor", Ask::Subscribe { filter, qos: Q1 }), "{filter}");
    }
    assert!(!rig.allows(
        A,
        "monitor",
        Ask::Publish { topic: "$worker/q/1/1/jobs/a/done", qos: Q1, retain: false }
    ));
}
