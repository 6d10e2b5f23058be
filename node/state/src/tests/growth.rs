//! No command grows the state past its credit or a memory quota, and replicas from a snapshot agree on each refusal.

use accounting::Owner;
use auth::{Banned, Rules, User};

use super::store::restored;
use super::*;
use crate::cluster::credit::STARVED_RETRY_INTERVAL_MS;
use crate::limits::{DelayedLimits, FOLLOWED_PER_STEP};

const NO_MEMORY: Outcome = Outcome::Unchanged(Unchanged::NoMemory);
const FLEET: &str = "$tenant/acme/fleet";
const GROUP: &str = "$tenant/acme/firmware";
const OVER_QUOTA: QuotaExceeded =
    QuotaExceeded { scope: QuotaScope::Tenant, resource: Resource::MemoryBytes };

fn device(n: usize) -> String {
    format!("$tenant/acme/device-{n:04}")
}

fn set_group(name: &str, filters: &[&str]) -> Command {
    let subscriptions = filters.iter().map(|text| text.parse().expect("a template")).collect();
    Command::Settings(Change::SetGroup { name: name.into(), subscriptions })
}

fn join(group: &str, user: &str) -> Command {
    Command::Settings(Change::SetMembers { group: group.into(), add: vec![user.into()], remove: Vec::new() })
}

fn tenant_rules(rules: &[&str]) -> Command {
    let rules = Rules(rules.iter().map(|text| text.parse().expect("a rule")).collect());
    Command::Settings(Change::SetTenantRules {
        tenant: "acme".parse().expect("a name"),
        rules,
        expected: None,
    })
}

fn set_flow(text: &str) -> Command {
    Command::Settings(Change::SetFlow { name: "flow".into(), text: text.into(), expected: None })
}

/// Runs a command on the state and on a replica that was loaded from its snapshot.
fn run(rig: &mut Rig, command: Command) -> Outcome {
    rig.twin = Some(restored(&rig.state));
    rig.run(1, command)
}

fn grant(rig: &mut Rig, definitions: u64, subscriptions: u64) {
    let spent = rig.state.cluster().state_credit().spent();
    let limits = CreditLimits { definitions: spent + definitions, subscriptions: spent + subscriptions };
    run(rig, Command::Credit(limits));
}

fn set_quota(rig: &mut Rig, memory_bytes: u64) {
    let quotas = Quotas { memory_bytes: Some(memory_bytes), ..Quotas::default() };
    rig.set_tenant("acme", TenantConfig { quotas, ..TenantConfig::default() });
}

fn charged(rig: &Rig) -> u64 {
    rig.state.tenant_charged_bytes("acme")
}

/// A tenant whose user has `devices` offline sessions.
fn fleet(level: u32, devices: usize) -> Rig {
    let mut rig = Rig::at(level).with_nodes(1);
    rig.set_tenant("acme", TenantConfig::default());
    for client in (0..devices).map(device) {
        let (incarnation, _) =
            claimed(rig.log_in(1, persistent(&client), login(FLEET, ""), Default::default()));
        rig.release(1, &client, incarnation, WillFate::Discard);
    }
    rig
}

/// Ticks until the group changes are done. Returns the subscriptions that were reported as refused since the last command.
fn finish_group_changes(rig: &mut Rig) -> usize {
    let mut refused = 0;
    loop {
        for effect in &rig.effects {
            if let Effect::OverQuota { count, .. } | Effect::OutOfMemory { count, .. } = effect {
                refused += *count as usize;
            }
        }
        if !rig.state.settings().groups.has_users_behind() {
            return refused;
        }
        rig.twin = Some(restored(&rig.state));
        rig.tick(250);
    }
}

#[test]
fn every_definition_needs_credit_for_at_least_its_memory() {
    let long = "x".repeat(1_000);
    let users = |name: &str| -> UserBatch { [(name.into(), User::default())].into() };
    let filters = |prefix: &str| vec![format!("{prefix}/{long}/#").into_boxed_str()];
    let templates: Arc<[auth::SubscriptionTemplate]> = [long.parse().expect("a template")].into();
    let commands = [
        Command::Settings(Change::SetUser { name: long.as_str().into(), user: User::default() }),
        Command::Settings(Change::SetUsers { users: users("batch"), replace: false }),
        Command::Settings(Change::RotateUsers { users: users("rotated"), grace_ms: 1 }),
        set_group("g", &["a"]),
        set_group("g", &["a", &long]),
        join("g", &long),
        Command::Settings(Change::ScopedGroup {
            name: "scoped".into(),
            scope: "#".parse().expect("a scope"),
            change: GroupChange::Set { subscriptions: templates },
        }),
        set_flow("{}"),
        set_flow(&long),
        Command::Settings(Change::SetSchema {
            name: "s".into(),
            descriptor_set: vec![0; 500].into(),
            replace: false,
        }),
        Command::Settings(Change::SetTenant {
            tenant: "acme".parse().expect("a name"),
            config: TenantConfig::default(),
        }),
        tenant_rules(&["allow tenant acme any #"]),
        Command::Stream(StreamCommand::Declare {
            name: "s".into(),
            config: Arc::new(StreamConfig::new(filters("s"))),
            options: StreamOptions::default(),
            replace: false,
        }),
        Command::WorkQueue(WorkCommand::Declare {
            name: "q".into(),
            config: Arc::new(WorkQueueConfig::new(filters("q"))),
            options: QueueOptions::default(),
            replace: false,
        }),
    ];
    let mut rig = Rig::new(1);
    for command in commands {
        let command = Command::Authorized { credential: ApiCredential::NoKeys, command: Box::new(command) };
        let before = rig.state.memory().sessions;
        grant(&mut rig, 0, 0);
        assert_eq!(run(&mut rig, command.clone()), NO_MEMORY, "{command:?}");
        assert!(matches!(rig.effects[..], [Effect::OutOfMemory { count: 1, .. }]), "{command:?}");
        assert_eq!(rig.state.memory().sessions, before);

        grant(&mut rig, 1 << 20, 0);
        assert!(matches!(run(&mut rig, command.clone()), Outcome::Ok | Outcome::Counted(0)), "{command:?}");
        let debited = (1 << 20) - rig.state.cluster().state_credit().for_definitions() as usize;
        let growth = rig.state.memory().sessions - before;
        assert!((1..=debited).contains(&growth), "{growth} bytes for {debited}: {command:?}");
        assert_eq!(restored(&rig.state).definition_bytes(), rig.state.definition_bytes());
    }
}

/// A node was measured to take 270 kB for a flow of 13 kB.
#[test]
fn a_flow_needs_credit_for_its_plan() {
    let (mut rig, text) = (Rig::new(1), "x".repeat(13_000));
    grant(&mut rig, 270_000, 0);
    assert_eq!(run(&mut rig, set_flow(&text)), NO_MEMORY);
    grant(&mut rig, 300_000, 0);
    assert_eq!(run(&mut rig, set_flow(&text)), Outcome::Ok);
    assert!(rig.state.definition_bytes() > 270_000);
}

#[test]
fn a_grant_in_flight_does_not_forget_what_was_spent_meanwhile() {
    let mut rig = Rig::new(1);
    let grant = Command::Credit(CreditLimits { definitions: 1_000, subscriptions: 0 });
    run(&mut rig, grant.clone());
    assert_eq!(run(&mut rig, set_group("first", &["a"])), Outcome::Ok);
    run(&mut rig, grant);
    assert_eq!(run(&mut rig, set_group("second", &["a"])), NO_MEMORY);
}

#[test]
fn an_operator_can_ban_revoke_and_remove_without_credit_or_quota() {
    let mut rig = fleet(FEATURE_LEVEL, 3);
    let set_user = |user| Command::Settings(Change::SetUser { name: FLEET.into(), user });
    for command in
        [set_user(User::default()), set_group(GROUP, &["a", "b"]), join(GROUP, FLEET), set_flow("long")]
    {
        assert_eq!(rig.run(1, command), Outcome::Ok);
    }
    set_quota(&mut rig, 0);
    grant(&mut rig, 0, 0);
    let password = Some(auth::GeneratedPassword::random().expect("randomness").hash());
    let quotas = Quotas { connections: Some(0), ..Quotas::default() };
    let deny = Rules(["deny user ann any #".parse().expect("a rule")].into());
    for command in [
        Command::Settings(Change::Ban {
            banned: Banned::User("ann".into()),
            reason: "".into(),
            for_ms: None,
        }),
        Command::Settings(Change::SetRules { rules: deny, expected: None }),
        tenant_rules(&["deny tenant acme any #"]),
        set_user(User { password, scram: None }),
        Command::Settings(Change::SetUserQuotas { user: FLEET.into(), quotas }),
        join(GROUP, FLEET),
        set_group(GROUP, &["a"]),
        set_flow("{}"),
        Command::Settings(Change::RemoveGroup { name: GROUP.into() }),
        Command::Settings(Change::RemoveUser { name: FLEET.into(), keeps_sessions: false }),
    ] {
        assert_eq!(run(&mut rig, command.clone()), Outcome::Ok, "{command:?}");
    }
    assert_eq!(rig.state.counts().subscriptions, 0);
}

#[test]
fn a_group_change_that_cannot_fit_a_quota_is_refused_from_its_feature_level_on() {
    let refused = Outcome::Unchanged(Unchanged::OverQuota(OVER_QUOTA));
    for (level, outcome) in [(release::V0_3, Outcome::Ok), (FEATURE_LEVEL, refused)] {
        let mut rig = fleet(level, 10);
        let quota = charged(&rig) + 6_000;
        set_quota(&mut rig, quota);
        assert_eq!(run(&mut rig, set_group(GROUP, &["a/%c"])), Outcome::Ok);
        assert_eq!(run(&mut rig, join(GROUP, FLEET)), Outcome::Ok);
        assert_eq!(rig.state.counts().subscriptions, 10);

        assert_eq!(run(&mut rig, set_group(GROUP, &["a/%c", "b/%c"])), outcome);
        assert_eq!(run(&mut rig, set_group("$tenant/acme/jobs", &["c/%c"])), Outcome::Ok);
        assert_eq!(run(&mut rig, join("$tenant/acme/jobs", FLEET)), outcome);
        assert_eq!(charged(&rig) <= quota, level == FEATURE_LEVEL);
    }
}

#[test]
fn a_group_change_stops_at_a_quota_and_resumes_when_that_is_raised() {
    let devices = FOLLOWED_PER_STEP + 50;
    let mut rig = fleet(FEATURE_LEVEL, devices);
    // The projection passes, because client IDs are longer than their placeholder.
    let quota = charged(&rig) + 2_000 + (devices * persistent_subscription_cost("%c/%c/%c")) as u64;
    set_quota(&mut rig, quota);
    run(&mut rig, set_group(GROUP, &["%c/%c/%c"]));
    assert_eq!(run(&mut rig, join(GROUP, FLEET)), Outcome::Ok);
    let refused = finish_group_changes(&mut rig);
    assert!(refused > 0 && charged(&rig) <= quota);
    assert_eq!(rig.state.counts().subscriptions + refused, devices, "each refusal is reported");

    set_quota(&mut rig, 2 * quota);
    assert_eq!(finish_group_changes(&mut rig), 0);
    assert_eq!(rig.state.counts().subscriptions, devices);
}

#[test]
fn a_group_change_stops_at_its_share_of_the_credit_and_resumes_with_more() {
    const CREDIT: u64 = 100_000;
    let devices = FOLLOWED_PER_STEP + 50;
    let mut rig = fleet(FEATURE_LEVEL, devices);
    run(&mut rig, set_group(GROUP, &["cmd/%c"]));
    grant(&mut rig, CREDIT, CREDIT);
    let before = rig.state.memory().sessions;
    assert_eq!(run(&mut rig, join(GROUP, FLEET)), Outcome::Ok);
    let refused = finish_group_changes(&mut rig);
    assert!((1..devices).contains(&refused) && rig.state.memory().sessions - before < CREDIT as usize);
    assert_eq!(rig.state.counts().subscriptions + refused, devices, "each refusal is reported");
    assert!(rig.state.cluster().state_credit().for_subscriptions() > CREDIT / 10, "others still find room");

    grant(&mut rig, 0, 10 * CREDIT);
    assert_eq!(finish_group_changes(&mut rig), 0);
    assert_eq!(rig.state.counts().subscriptions, devices);
}

#[test]
fn starved_users_are_retried_when_memory_returns_gradually() {
    let mut rig = fleet(FEATURE_LEVEL, 20);
    run(&mut rig, set_group(GROUP, &["cmd/%c"]));
    grant(&mut rig, 1 << 20, 4_000);
    run(&mut rig, join(GROUP, FLEET));
    assert!(finish_group_changes(&mut rig) > 0);
    while let credit @ ..100_000 = rig.state.cluster().state_credit().for_subscriptions() {
        grant(&mut rig, 0, credit + credit / 2);
    }
    rig.tick(250);
    assert!(rig.state.counts().subscriptions < 20);

    assert!(rig.state.needs_tick(rig.state.cluster().clock_ms() + STARVED_RETRY_INTERVAL_MS));
    rig.twin = Some(restored(&rig.state));
    rig.tick(STARVED_RETRY_INTERVAL_MS);
    assert_eq!(rig.state.counts().subscriptions, 20);
}

#[test]
fn a_filter_of_a_group_can_be_replaced_without_credit() {
    let mut rig = fleet(FEATURE_LEVEL, 3);
    run(&mut rig, set_group(GROUP, &["fw/v1/#"]));
    run(&mut rig, join(GROUP, FLEET));
    grant(&mut rig, 0, 0);
    assert_eq!(run(&mut rig, set_group(GROUP, &["fw/v2/#"])), Outcome::Ok);
    assert_eq!((finish_group_changes(&mut rig), rig.state.counts().subscriptions), (0, 3));
}

#[test]
fn the_groups_of_a_tenant_stop_at_its_quota_or_its_share_and_leave_credit_for_others() {
    let filter = "x".repeat(1_000);
    for (quota, refusal) in [(20_000, Unchanged::OverQuota(OVER_QUOTA)), (1 << 30, Unchanged::NoMemory)] {
        let mut rig = fleet(FEATURE_LEVEL, 0);
        set_quota(&mut rig, quota);
        grant(&mut rig, 50_000, 0);
        let mut outcomes = (0..50).map(|n| run(&mut rig, set_group(&format!("{GROUP}-{n}"), &[&filter])));
        assert_eq!(outcomes.find(|outcome| *outcome != Outcome::Ok), Some(Outcome::Unchanged(refusal)));
        assert!((18_000..=quota).contains(&charged(&rig)));
        assert_eq!(run(&mut rig, set_group("$tenant/other/g", &[&filter])), Outcome::Ok);
    }
}

#[test]
fn the_users_of_a_tenant_stop_at_its_share_and_leave_credit_for_others() {
    let mut rig = fleet(FEATURE_LEVEL, 0);
    grant(&mut rig, 50_000, 0);
    let name = |tenant: &str, n: usize| format!("$tenant/{tenant}/{n}-{}", "x".repeat(1_000));
    let add = |name: String| {
        Command::Settings(Change::SetUsers { users: [(name.into(), User::default())].into(), replace: false })
    };
    let added = (0..100).take_while(|n| run(&mut rig, add(name("acme", *n))) == Outcome::Ok).count();
    assert!((30..50).contains(&added), "{added}");
    assert!(
        matches!(&rig.effects[..], [Effect::OutOfMemory { owner: Owner::Tenant(name), .. }] if &**name == "acme")
    );
    assert_eq!(run(&mut rig, add(name("other", 0))), Outcome::Ok);

    for n in 0..added {
        run(
            &mut rig,
            Command::Settings(Change::RemoveUser { name: name("acme", n).into(), keeps_sessions: false }),
        );
    }
    assert_eq!(rig.state.settings().user_bytes.get("acme"), 0);
}

#[test]
fn a_removed_group_leaves_no_starved_user_and_no_memory() {
    let mut rig = fleet(FEATURE_LEVEL, 1);
    grant(&mut rig, 1 << 20, 0);
    let before = rig.state.memory();
    run(&mut rig, set_group(GROUP, &["a"]));
    run(&mut rig, join(GROUP, FLEET));
    assert_eq!(rig.state.settings().groups.starved.len(), 1);
    run(&mut rig, Command::Settings(Change::RemoveGroup { name: GROUP.into() }));
    assert!(rig.state.settings().groups.starved.is_empty());
    assert_eq!((rig.state.memory(), rig.state.settings().groups.tenant_bytes("acme")), (before, 0));
}

/// Two nodes may each have granted the rest of the quota.
#[test]
fn requests_of_clients_are_refused_at_a_memory_quota() {
    let mut rig = fleet(FEATURE_LEVEL, 1);
    let log_in = |n| connect_as(persistent(&device(n)), login(FLEET, ""), ConflictPolicy::default());
    let retain = |topic: &str, payload: &str| {
        let message = Arc::new(retained(&format!("$tenant/acme/{topic}"), payload, 1));
        Command::Publish(Publish { or_refuse: true, user: Some(FLEET.into()), ..Publish::new(message) })
    };
    run(&mut rig, retain("old", "12345"));
    let quota = charged(&rig);
    set_quota(&mut rig, quota);

    assert_eq!(run(&mut rig, log_in(1)), Outcome::OverQuota(OVER_QUOTA));
    let (incarnation, _) = claimed(run(&mut rig, log_in(0)));
    let subscriptions = vec![sub("$tenant/acme/a", 1)];
    let subscribe = Command::Subscribe {
        client: device(0).into(),
        incarnation,
        subscriptions: subscriptions.clone(),
        start: Start::default(),
    };
    assert_eq!(run(&mut rig, subscribe), Outcome::Subscribed { added: vec![Added::Refused] });
    let prepare = Command::SubscribeClient { client: device(2).into(), subscriptions, expiry_s: Some(9) };
    assert_eq!(run(&mut rig, prepare), Outcome::Unchanged(Unchanged::OverQuota(OVER_QUOTA)));
    let delayed =
        Delayed { message: Arc::new(message("$tenant/acme/a", "later", 1)), due_ms: 9, sender: None };
    let delay = Command::Delayed(DelayedChange::Add {
        delayed: Arc::new(delayed),
        exactly_once: None,
        or_refuse: true,
        limits: DelayedLimits::default(),
        quota: None,
    });
    for command in [delay, retain("new", "1"), retain("old", &"x".repeat(100))] {
        assert_eq!(run(&mut rig, command).cause(), Some(RefusalCause::Quota(OVER_QUOTA)));
    }
    assert_eq!(charged(&rig), quota);
    for payload in ["54321", ""] {
        assert!(!run(&mut rig, retain("old", payload)).is_refused());
    }
}

/// Some of these follow from the sizes of types. Nodes that disagree on one would diverge.
#[test]
fn costs_and_charges_change_only_with_a_feature_level() {
    let mut rig = Rig::new(1);
    let claim = Claim { will: will("gone", 0), ..persistent("c") };
    rig.log_in(1, claim, login("ann", ""), ConflictPolicy::default());
    let costs = [
        rig.state.charged_bytes(&Owner::User("ann".into())),
        rig.state.sessions().session_cost("new"),
        persistent_subscription_cost("a/+/b"),
        persistent_subscription_cost("$share/g/a"),
        stored_message_cost(&retained("a/b", "on", 1).borrow()),
        rig.state.settings().users_cost(&[(FLEET.into(), User::default())], false),
    ];
    assert_eq!(costs, [348, 188, 784, 1_088, 320, 163]);
}
