//! Quotas of tenants and users. Entries are also checked against a recount, and against a replica from a snapshot.

use accounting::Owner;

use super::store::restored;
use super::streams::declare;
use super::*;
use crate::limits::DelayedLimits;

const KIB: u64 = 1 << 10;

fn acme(local: &str) -> String {
    format!("$tenant/acme/{local}")
}

fn rig(quotas: Quotas, user_quotas: Quotas) -> Rig {
    let mut rig = Rig::new(2);
    rig.tick(1_000);
    rig.set_tenant("acme", TenantConfig { quotas, user_quotas });
    rig.set_tenant("other", TenantConfig::default());
    rig
}

fn over(scope: QuotaScope, resource: Resource) -> Outcome {
    Outcome::OverQuota(QuotaExceeded { scope, resource })
}

fn refused(key: QuotaKey<'_>, resource: Resource) -> Outcome {
    Outcome::Refused(key.refusal(resource).into())
}

fn backlog_quota(bytes: u64) -> Quotas {
    Quotas { backlog_bytes: Some(bytes), ..Quotas::default() }
}

/// A message that takes 1 KiB of a backlog quota.
fn kib(topic: &str, qos: usize) -> Message {
    let overhead = Size::of(message(topic, "", qos).size_bytes()).on_disk();
    message(topic, &"x".repeat((KIB - overhead) as usize), qos)
}

impl Rig {
    pub(super) fn set_tenant(&mut self, name: &str, config: TenantConfig) {
        let tenant = name.parse().expect("a name");
        assert_eq!(self.run(1, Command::Settings(Change::SetTenant { tenant, config })), Outcome::Ok);
    }

    fn fork(&mut self) {
        let twin = restored(&self.state);
        assert_eq!(twin.tenant_usage("acme"), self.state.tenant_usage("acme"));
        assert!(bytes(&twin) == bytes(&self.state));
        self.twin = Some(twin);
    }

    fn try_log_in(&mut self, node: NodeId, claim: Claim, user: &str) -> Outcome {
        self.fork();
        self.log_in(node, claim, login(user, ""), ConflictPolicy::default())
    }

    #[track_caller]
    fn admitted(&mut self, node: NodeId, claim: Claim, user: &str) -> Incarnation {
        match self.log_in(node, claim, login(user, ""), ConflictPolicy::default()) {
            Outcome::Claimed { incarnation, .. } => incarnation,
            other => panic!("{other:?}"),
        }
    }

    fn parked(&mut self, client: &str, user: &str, filter: &str) {
        let incarnation = self.admitted(1, persistent(client), user);
        self.subscribe(1, client, incarnation, &[sub(filter, 1)]);
        self.release(1, client, incarnation, WillFate::Discard);
    }

    fn offer(&mut self, message: Message, user: Option<&str>) -> Outcome {
        let or_refuse = message.qos > QoS::AtMostOnce;
        let user = user.map(Arc::from);
        self.run(1, Command::Publish(Publish { or_refuse, user, ..Publish::new(Arc::new(message)) }))
    }

    /// How many of 64 messages of 1 KiB are accepted.
    fn accepted_kib(&mut self, topic: &str) -> usize {
        self.fork();
        (0..64)
            .filter(|_| !matches!(self.offer(kib(topic, 1), None).cause(), Some(RefusalCause::Quota(_))))
            .count()
    }

    fn measure(&mut self) {
        if let Some(report) = self.state.freeze_usage().measure() {
            assert_eq!(self.run(1, Command::Usage(report.clone())), Outcome::Ok);
            assert_eq!(self.run(2, Command::Usage(report)), Outcome::Stale, "a correction counts once");
        }
    }

    fn backlog_kib(&self) -> u64 {
        self.state.tenant_usage("acme").backlog_bytes / KIB
    }

    fn refusals(&self) -> u64 {
        let count = |effect: &Effect| if let Effect::OverQuota { count, .. } = effect { *count } else { 0 };
        self.effects.iter().map(count).sum()
    }
}

#[test]
fn an_owner_finds_its_tenant_by_the_same_prefix() {
    let tenant: mqtt::Tenant = "acme".parse().expect("a name");
    assert_eq!(Owner::User(tenant.qualify("a/b").into()).tenant(), Some("acme"));
}

#[test]
fn a_takeover_passes_at_the_connection_quota_and_a_dead_node_frees_its_part_at_once() {
    let mut rig = rig(Quotas { connections: Some(2), ..Quotas::default() }, Quotas::default());
    rig.admitted(1, clean(&acme("a")), "");
    rig.admitted(1, persistent(&acme("b")), &acme("ann"));
    let refused = over(QuotaScope::Tenant, Resource::Connections);
    assert_eq!(rig.try_log_in(2, clean(&acme("c")), ""), refused);
    assert_eq!(rig.refusals(), 1);
    rig.admitted(2, clean("$tenant/other/c"), "");
    rig.admitted(2, persistent(&acme("b")), &acme("ann"));
    assert_eq!(rig.state.user_usage(&acme("ann")).connections, 1);

    rig.down(1, 2);
    assert_eq!(rig.state.tenant_usage("acme").connections, 1);
    rig.admitted(1, clean(&acme("c")), "");
    assert_eq!(
        rig.try_log_in(1, persistent(&acme("b")), &acme("ann")),
        refused,
        "a resume adds a connection"
    );

    let quotas = Quotas { connections: Some(0), ..Quotas::default() };
    rig.set_tenant("acme", TenantConfig { quotas, ..TenantConfig::default() });
    assert_eq!(rig.state.tenant_usage("acme").connections, 2);
    assert_eq!(rig.try_log_in(1, clean(&acme("a")), ""), refused);
}

#[test]
fn a_session_is_resumed_or_replaced_at_the_quota_but_not_taken_from_another_user() {
    let sessions = |count| Quotas { sessions: Some(count), ..Quotas::default() };
    let (mut rig, ann, bob) = (rig(sessions(2), sessions(1)), acme("ann"), acme("bob"));
    rig.parked(&acme("a"), &ann, &acme("t"));
    assert_eq!(rig.try_log_in(1, persistent(&acme("a2")), &ann), over(QuotaScope::User, Resource::Sessions));
    rig.parked(&acme("b"), &bob, &acme("t"));
    assert_eq!(rig.try_log_in(1, persistent(&acme("c")), ""), over(QuotaScope::Tenant, Resource::Sessions));
    assert_eq!(
        rig.try_log_in(1, persistent(&acme("b")), &ann),
        Outcome::Occupied(crate::Conflict::OtherUser)
    );
    let prepare =
        Command::SubscribeClient { client: acme("c").into(), subscriptions: vec![], expiry_s: Some(9) };
    assert!(matches!(rig.run(1, prepare), Outcome::Unchanged(Unchanged::OverQuota(_))));

    rig.admitted(2, persistent(&acme("a")), &ann);
    rig.admitted(1, Claim { clean_start: true, ..persistent(&acme("a")) }, &ann);
    rig.admitted(1, clean(&acme("b")), &bob);
    rig.admitted(1, persistent(&acme("c")), &bob);
}

#[test]
fn a_user_outside_tenants_is_counted_from_the_moment_it_has_quotas() {
    let mut rig = rig(Quotas::default(), Quotas::default());
    rig.parked("a", "ann", "t");
    rig.admitted(2, clean("b"), "ann");
    let memory_bytes = rig.state.user_usage("ann").memory_bytes;
    assert!(memory_bytes > 0);
    let usage = Usage { connections: 1, sessions: 1, subscriptions: 1, memory_bytes, ..Usage::default() };
    assert_eq!(rig.state.user_usage("ann"), usage);
    let set = |quotas| Command::Settings(Change::SetUserQuotas { user: "ann".into(), quotas });
    rig.run(1, set(Quotas { connections: Some(1), ..Quotas::default() }));
    assert_eq!(rig.state.user_usage("ann"), usage);
    assert_eq!(rig.try_log_in(1, clean("c"), "ann"), over(QuotaScope::User, Resource::Connections));
    rig.admitted(1, clean("c"), "bob");
    rig.run(1, set(Quotas::default()));
    rig.admitted(1, clean("d"), "ann");
}

#[test]
fn clean_and_persistent_subscriptions_share_a_quota_and_a_count_ends_with_its_claim() {
    let mut rig = rig(Quotas { subscriptions: Some(3), ..Quotas::default() }, Quotas::default());
    let report = |incarnation| {
        Command::Usage(UsageReport::CleanSubscriptions {
            client: acme("clean").into(),
            incarnation,
            count: 2,
        })
    };
    let first = rig.admitted(2, clean(&acme("clean")), &acme("ann"));
    assert_eq!(rig.run(2, report(first)), Outcome::Ok);
    rig.fork();
    let incarnation = rig.admitted(1, persistent(&acme("kept")), "");
    let subscriptions = ["a", "b", "a"].map(|filter| sub(&acme(filter), 1)).to_vec();
    let subscribe = Command::Subscribe {
        client: acme("kept").into(),
        incarnation,
        subscriptions,
        start: Start::default(),
    };
    let added = vec![Added::New, Added::Refused, Added::Replaced];
    assert_eq!((rig.run(1, subscribe), rig.refusals()), (Outcome::Subscribed { added }, 1));

    let second = rig.admitted(2, clean(&acme("clean")), &acme("ann"));
    assert_eq!(rig.run(2, report(first)), Outcome::Stale);
    assert_eq!(rig.state.tenant_usage("acme").subscriptions, 1);
    rig.run(2, report(second));
    assert_eq!(rig.state.user_usage(&acme("ann")).subscriptions, 2);
    rig.down(1, 2);
    assert_eq!(rig.state.tenant_usage("acme").subscriptions, 1);
    rig.sweep(&acme("clean"));
}

#[test]
fn retained_bytes_can_be_replaced_and_freed_at_the_quota() {
    let one = retained(&acme("1"), "abc", 1).size_bytes() as u64;
    let quota = |count| Quotas { retained_bytes: Some(count * one), ..Quotas::default() };
    let (mut rig, ann) = (rig(quota(2), quota(1)), acme("ann"));
    let mut retain = |topic: &str, payload, qos, user| {
        rig.fork();
        (rig.offer(retained(topic, payload, qos), user), rig.refusals(), rig.state.tenant_usage("acme"))
    };
    assert_eq!(retain(&acme("1"), "abc", 1, Some(&ann)).2.retained_bytes, one);
    assert_eq!(
        retain(&acme("2"), "abc", 1, Some(&ann)).0,
        refused(QuotaKey::user(&acme("ann")), Resource::RetainedBytes)
    );
    assert_eq!(retain(&acme("2"), "abc", 1, None).2.retained_bytes, 2 * one);
    assert_eq!(
        retain(&acme("2"), "abcd", 1, None).0,
        refused(QuotaKey::tenant("acme"), Resource::RetainedBytes)
    );
    let (_, refusals, usage) = retain(&acme("3"), "abc", 0, None);
    assert_eq!((refusals, usage.retained_bytes), (1, 2 * one));
    assert_eq!(retain("$tenant/other/1", "abc", 1, None).1, 0);
    assert_eq!(retain(&acme("1"), "xyz", 1, Some(&ann)).1, 0);
    assert_eq!(retain(&acme("2"), "", 1, Some(&ann)).2.retained_bytes, one);
}

#[test]
fn a_backlog_stops_at_the_quota_before_any_measurement_and_grows_again_once_it_is_drained() {
    // More sessions than a publish looks at, and a shared subscription.
    for (count, filter) in [(1, acme("t")), (20, acme("+")), (2, format!("$share/g/{}", acme("t")))] {
        let mut rig = rig(backlog_quota(10 * KIB), Quotas::default());
        let clients: Vec<String> = (0..count).map(|n| acme(&n.to_string())).collect();
        clients.iter().for_each(|client| rig.parked(client, "", &filter));
        rig.parked("$tenant/other/0", "", "$tenant/other/t");
        rig.parked("service", "", "$tenant/+/audit/log");
        assert_eq!(rig.accepted_kib(&acme("t")), 10, "{filter}");
        assert_eq!(rig.accepted_kib("$tenant/other/t"), 64);
        assert_eq!(rig.accepted_kib(&acme("audit/log")), 64, "the service's backlog is not the tenant's");
        rig.measure();
        assert_eq!((rig.backlog_kib(), rig.state.tenant_usage("other").backlog_bytes), (10, 64 * KIB));

        for client in &clients {
            rig.admitted(1, clean(client), "");
        }
        rig.measure();
        rig.parked(&acme("next"), "", &filter);
        assert_eq!(rig.accepted_kib(&acme("t")), 10, "{filter}");
    }
}

#[test]
fn a_user_that_does_not_acknowledge_is_refused_and_one_that_keeps_up_is_not() {
    let mut rig = rig(Quotas::default(), backlog_quota(20 * KIB));
    for name in ["slow", "fast"] {
        let incarnation = rig.admitted(1, persistent(&acme(name)), &acme("ann"));
        rig.subscribe(1, &acme(name), incarnation, &[sub(&acme(name), 1)]);
    }
    assert_eq!(rig.accepted_kib(&acme("slow")), 20);
    rig.measure();
    assert_eq!(rig.state.user_usage(&acme("ann")).backlog_bytes, 20 * KIB);
    assert_eq!(
        rig.offer(kib(&acme("slow"), 1), None),
        refused(QuotaKey::user(&acme("ann")), Resource::BacklogBytes)
    );
    assert!(matches!(rig.offer(kib(&acme("fast"), 1), None), Outcome::Published { matched: 1, .. }));
}

#[test]
fn streams_and_delayed_messages_count_and_wills_stop_at_twice_the_quota() {
    let mut rig = rig(backlog_quota(4 * KIB), Quotas::default());
    let (limits, message) = (DelayedLimits::default(), Arc::new(kib(&acme("later"), 1)));
    let delayed = Arc::new(Delayed { message, due_ms: u64::MAX, sender: None });
    let delay = Command::Delayed(DelayedChange::Add {
        delayed,
        exactly_once: None,
        or_refuse: true,
        limits,
        quota: None,
    });
    let Outcome::Delayed { id: Some(id) } = rig.run(1, delay.clone()) else { panic!("refused") };
    assert_eq!(rig.run(1, declare(&acme("log"), &[&acme("log")], false)), Outcome::Ok);
    assert_eq!(rig.accepted_kib(&acme("log")), 3);
    assert_eq!(rig.run(1, delay), refused(QuotaKey::tenant("acme"), Resource::BacklogBytes));
    rig.offer(kib(&acme("log"), 0), None);
    assert_eq!((rig.refusals(), rig.dropped_for(DropReason::QueueFull)), (1, 1));
    rig.run(1, Command::Delayed(DelayedChange::Cancel { id }));
    assert_eq!(rig.accepted_kib(&acme("log")), 1);

    for _ in 0..10 {
        let will = Some(Will { message: Arc::new(kib(&acme("log"), 1)), expiry_s: None, delay_s: 0 });
        rig.admitted(1, Claim { will, ..clean(&acme("c")) }, "");
    }
    assert_eq!((rig.backlog_kib(), rig.dropped_for(DropReason::QueueFull)), (8, 1 + 5));
}

#[test]
fn nodes_share_a_rate_by_demand() {
    let mut rig = rig(Quotas { publish_rate: Some(100), ..Quotas::default() }, Quotas::default());
    let share = |rig: &Rig| rig.state.publish_rate_share(QuotaKey::tenant("acme"), 1);
    for (of_other_node, expected) in [(10, 90_000), (100, 50_000)] {
        let rates = PublishRates([[("acme".into(), of_other_node)].into(), BTreeMap::new()]);
        rig.run(2, Command::Usage(UsageReport::PublishRates(Arc::new(rates))));
        rig.fork();
        assert_eq!(
            (share(&rig), rig.state.tenant_usage("acme").publish_rate),
            (Some(expected), of_other_node)
        );
    }
    rig.down(1, 2);
    assert_eq!(share(&rig), Some(100_000));
    assert_eq!(rig.state.publish_rate_share(QuotaKey::tenant("other"), 1), None);
}

#[test]
fn long_user_names_spread_the_corrections_over_several_reports() {
    let mut rig = rig(Quotas::default(), backlog_quota(20 * KIB));
    let users: Vec<String> = (0..8).map(|n| acme(&n.to_string().repeat(60_000))).collect();
    for (n, user) in users.iter().enumerate() {
        rig.parked(&acme(&n.to_string()), user, &acme("t"));
    }
    rig.offer(kib(&acme("t"), 1), None);
    for (n, user) in users.iter().enumerate() {
        rig.admitted(1, clean(&acme(&n.to_string())), user);
    }
    let backlogs = |rig: &Rig| users.iter().map(|user| rig.state.user_usage(user).backlog_bytes).sum::<u64>();
    assert_eq!(backlogs(&rig), 8 * KIB);
    while let Some(report) = rig.state.freeze_usage().measure() {
        assert!(postcard::to_vec(&report).expect("encodable").len() <= 128 << 10);
        assert_eq!(rig.run(1, Command::Usage(report)), Outcome::Ok);
    }
    assert_eq!(backlogs(&rig), 0);
}

#[test]
fn a_qos_0_message_goes_to_as_many_streams_as_the_quota_has_room_for() {
    let mut rig = rig(backlog_quota(4 * KIB), Quotas::default());
    for name in ["a", "b", "c"] {
        assert_eq!(rig.run(1, declare(&acme(name), &[&acme("log")], false)), Outcome::Ok);
    }
    for expected in [(3, 0), (4, 2), (4, 3)] {
        rig.offer(kib(&acme("log"), 0), None);
        assert_eq!((rig.backlog_kib(), rig.refusals()), expected);
    }
}
