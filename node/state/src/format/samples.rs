//! A command of every kind that format 1 has, named as it was there. Members differ, so that a swap shows.

use std::sync::Arc;

use auth::{Banned, Role, Rules, SecretHash, TopicScope, User};
use mqtt::{Message, QoS, Tenant};

use crate::limits::{DelayedLimits, DelayedQuota, NodeLimits, QueueLimits, WhenFull};
use crate::tests::{login, persistent, retained, sub, will};
use crate::*;

pub(super) type Samples = Vec<(&'static str, Command)>;

pub(super) fn samples() -> Samples {
    [nodes(), sessions(), publishes(), backlogs(), settings(), streams(), work_queues()].concat()
}

/// What format 1 cannot express.
pub(super) fn samples_since_0_3() -> Samples {
    let revision = SecretHash::of(b"secret").revision();
    let claim = Claim { login: Some(login("ann", "web")), credential: Some(revision), ..persistent("c") };
    let publish = Publish { user: Some("ann".into()), ..Publish::new(message()) };
    let key = ApiCredential::Key { name: "ci".into(), revision };
    let authorized = |credential, command| Command::Authorized { credential, command: Box::new(command) };
    let rules = auth::Rules(["deny tenant acme any a".parse().expect("a rule")].into());
    let memory = |bytes| Quotas { memory_bytes: Some(bytes), ..Quotas::default() };
    let config = TenantConfig { quotas: memory(2), user_quotas: memory(1) };
    let tenant = || "acme".parse().expect("a name");
    let flow = |action| FlowCommand::new("f".into(), 0, 1, action);
    let (route, advance) =
        (FlowAction::Route { filters: Vec::new() }, FlowAction::Advance { feed: 2, to: size(3) });
    let report = crate::ArchiveReport {
        reported_ms: 1,
        index: 2,
        periods: vec![3..=4],
        behind_since_ms: Some(5),
        bytes: 6,
        verified_ms: 7,
        verified_segment: 8,
        reset_ms: 9,
        error: Some("e".into()),
        gap: Some((10, "g".into())),
    };
    vec![
        ("FlowWithWindow", Command::Flow(FlowCommand { dedup_window_ms: Some(4), ..flow(route) })),
        ("FlowDrop", Command::Flow(FlowCommand { drops: true, ..flow(advance) })),
        ("ClaimWithCredential", Command::Claim(claim)),
        ("AuthorizedByKey", authorized(key, Command::Publish(publish))),
        (
            "AuthorizedWithoutKeys",
            authorized(ApiCredential::NoKeys, Command::Flush { node: 1, client: None }),
        ),
        (
            "Disconnecting",
            Command::Disconnecting {
                client: "c".into(),
                incarnation: 7,
                discards_will: true,
                expiry_s: Some(9),
            },
        ),
        ("ArchiveReport", Command::Archive(crate::ArchiveCommand::Report(Box::new(report)))),
        ("ArchiveReset", Command::Archive(crate::ArchiveCommand::Reset { at_ms: 5 })),
        ("ArchiveRetire", Command::Archive(crate::ArchiveCommand::Retire)),
        (
            "Append",
            Command::Append {
                sink: crate::Sink::Queue("q".into()),
                messages: vec![message()],
                expected_offset: None,
            },
        ),
        ("PurgeSession", Command::PurgeSession { client: "c".into() }),
        (
            "RotateUsers",
            Command::Settings(Change::RotateUsers {
                users: [("ann".into(), User::default())].into(),
                grace_ms: 9,
            }),
        ),
        ("Spill", Command::Spill { clients: vec!["c".into()] }),
        ("SetTenantMemory", Command::Settings(Change::SetTenant { tenant: tenant(), config })),
        ("SetUserMemory", Command::Settings(Change::SetUserQuotas { user: "ann".into(), quotas: memory(3) })),
        ("RemoveTenantAt", Command::Settings(Change::RemoveTenant { tenant: tenant(), at_ms: 5 })),
        (
            "SetTenantRules",
            Command::Settings(Change::SetTenantRules { tenant: tenant(), rules, expected: Some(4) }),
        ),
    ]
}

fn message() -> Arc<Message> {
    Arc::new(Message { expires_at_ms: 5_000, ..retained("a/b", "payload", 2) })
}

fn size(messages: u64) -> Size {
    Size { messages, bytes: 100 * messages }
}

fn filled() -> Filled {
    let body = Body::Stored { address: Address { feed: 1, position: 2 }, size_bytes: 3, expires_at_ms: 4 };
    Filled { offset: 5, received_ms: 6, qos: QoS::AtLeastOnce, retain: false, ids: vec![7], body }
}

fn nodes() -> Samples {
    let queue = QueueLimits { messages: 100_000, bytes: 64 << 20, when_full: WhenFull::DropOldest };
    let limits = NodeLimits { queue, ..NodeLimits::default() };
    let info = NodeInfo { name: "n1".into(), feature_level: 16, limits, ..NodeInfo::default() };
    let rebalance = RebalanceOptions { rate_per_s: 1, tolerance_percent: 2, timeout_s: 3 };
    let over_share = OverShare {
        feeds: [1].into(),
        users: ["ann".into()].into(),
        clients: ["c".into()].into(),
        closed: [2].into(),
    };
    vec![
        ("NodeUp", Command::NodeUp { info }),
        ("NodeDown", Command::NodeDown { node: 1, epoch: 2, term: 3 }),
        ("Farewell", Command::Farewell),
        ("Removed", Command::Removed { node: 1 }),
        ("Raise", Command::Raise { level: 16 }),
        ("Part", Command::Part { bytes: vec![7; 130].into(), last: false }),
        ("Flush", Command::Flush { node: 1, client: None }),
        ("Flushed", Command::Flushed { upto: 1 }),
        ("Tick", Command::Tick { elapsed_ms: 250 }),
        ("Clock", Command::Clock { now_ms: 250 }),
        ("WallClock", Command::WallClock { wall_ms: 1_800_000_000_000 }),
        ("ClockReport", Command::ClockReport(ClockReport { clock_ms: 1, wall_ms: 2, restart: Some(3) })),
        ("Date", Command::Date(DateReport { wall_ms: 1, clock_ms: 2 })),
        ("Reseed", Command::Reseed { seed: 300, is_clock_step: true }),
        ("Drain", Command::Drain { node: 1, drain: Some(Drain { rate_per_s: 2, for_good: true }) }),
        ("Rebalance", Command::Rebalance(RebalanceCommand::Start(rebalance))),
        ("Room", Command::Room { connections_max: 1_000 }),
        ("Pressure", Command::Pressure(Pressure { disk: true, memory: false, missing: false })),
        ("StateBudget", Command::StateBudget(StateBudget { max: 2, current: 1 })),
        ("OverShare", Command::OverShare(Arc::new(over_share))),
    ]
}

fn sessions() -> Samples {
    let client = || Arc::from("c");
    let filter = || Box::from("$share/g/a");
    let subscriptions = || vec![Subscription { id: 300, ..sub("a/#", 2) }];
    let claim = Claim { will: will("gone", 5), ..persistent("c") };
    let policy = ConflictPolicy { refuse: false, one_per_device: true };
    let log_in = Claim { login: Some(login("ann", "web")), policy, ..claim.clone() };
    let release = Release { expiry_s: Some(8), sent: Some(9), ..Release::new(client(), 7, WillFate::Fire) };
    vec![
        ("Claim", Command::Claim(claim)),
        ("LogIn", Command::Claim(log_in.clone())),
        ("FencedLogIn", Command::Claim(Claim { seen: Some(0), ..log_in })),
        (
            "Release",
            Command::Release(Release {
                expiry_s: Some(8),
                sent: Some(9),
                ..Release::new(client(), 7, WillFate::Fire)
            }),
        ),
        (
            "LogOff",
            Command::Release(Release {
                departure: Some(Departure { why: Gone::Lost, at_ms: 10 }),
                ..release
            }),
        ),
        ("Sweep", Command::Sweep { clients: vec![client()], routes: vec![filter()] }),
        (
            "Subscribe",
            Command::Subscribe {
                client: client(),
                incarnation: 7,
                subscriptions: subscriptions(),
                start: Start::default(),
            },
        ),
        (
            "SubscribeFrom",
            Command::Subscribe {
                client: client(),
                incarnation: 7,
                subscriptions: subscriptions(),
                start: Start::Last(3),
            },
        ),
        ("Unsubscribe", Command::Unsubscribe { client: client(), incarnation: 7, filters: vec![filter()] }),
        (
            "SubscribeClient",
            Command::SubscribeClient { client: client(), subscriptions: subscriptions(), expiry_s: Some(8) },
        ),
        ("UnsubscribeClient", Command::UnsubscribeClient { client: client(), filters: vec![filter()] }),
        (
            "Progress",
            Command::Progress { client: client(), incarnation: 7, steps: vec![(8, DeliveryStep::Done)] },
        ),
        ("Forget", Command::Forget { client: client(), incarnation: 7, packet_id: 8 }),
        ("Replay", Command::Replay { client: client(), incarnation: 7 }),
        ("RouteAdd", Command::RouteAdd { filter: filter() }),
        ("RouteRemove", Command::RouteRemove { filter: filter() }),
        ("SharedMembers", Command::SharedMembers { filter: filter(), members: 2 }),
        ("Redeliver", Command::Redeliver { filter: filter(), message: message(), moves: 2 }),
        ("Draw", Command::Draw { filter: filter(), max: 2 }),
        (
            "SuspendMember",
            Command::SuspendMember { client: client(), incarnation: 7, filter: filter(), suspend: true },
        ),
        (
            "Usage",
            Command::Usage(UsageReport::CleanSubscriptions { client: client(), incarnation: 7, count: 8 }),
        ),
    ]
}

fn publishes() -> Samples {
    let publish = || Publish { exactly_once: Some((7, 8)), or_refuse: true, ..Publish::new(message()) };
    let retain = || Publish { fence: Some(7), or_refuse: true, ..Publish::new(message()) };
    let skipped = || vec![Arc::from("flow:f")];
    let user = || Some(Arc::from("ann"));
    let delayed = || Arc::new(Delayed { message: message(), due_ms: 9, sender: None });
    let limits = |messages| DelayedLimits { messages, bytes: 1_000 };
    let quota = DelayedQuota { per_user: limits(2), anonymous: limits(3) };
    let birth = Birth { topic: "spBv1.0/g/NBIRTH/n".into(), table: None, preceded_by: vec![1] };
    let origin = BirthOrigin::Remote { flow: "f".into(), source: 2 };
    vec![
        ("Publish", Command::Publish(publish())),
        ("Retain", Command::Publish(retain())),
        ("FilteredPublish", Command::Publish(Publish { skipped: skipped(), ..publish() })),
        ("FilteredPublish-retained", Command::Publish(Publish { skipped: skipped(), ..retain() })),
        ("UserPublish", Command::Publish(Publish { user: user(), ..publish() })),
        ("UserPublish-retained", Command::Publish(Publish { user: user(), skipped: skipped(), ..retain() })),
        (
            "Delayed::Add",
            Command::Delayed(DelayedChange::Add {
                delayed: delayed(),
                exactly_once: Some((7, 8)),
                or_refuse: false,
                limits: limits(1),
                quota: None,
            }),
        ),
        (
            "Delayed::AddWithinQuota",
            Command::Delayed(DelayedChange::Add {
                delayed: delayed(),
                exactly_once: Some((7, 8)),
                limits: limits(1),
                quota: Some(quota),
                or_refuse: true,
            }),
        ),
        (
            "Delayed::Deliver",
            Command::Delayed(DelayedChange::Deliver { rules: 1, due: vec![2], forbidden: vec![3] }),
        ),
        ("Delayed::Cancel", Command::Delayed(DelayedChange::Cancel { id: 1 })),
        ("Births", Command::Births(BirthBatch { origin, births: vec![birth] })),
    ]
}

fn backlogs() -> Samples {
    let consumer = || ConsumerId::Session("c".into());
    let advance = Advance {
        consumer: consumer(),
        version: 1,
        moves: vec![(2, size(3))],
        entries: vec![filled()],
        expired: 4,
        evicted: 5,
    };
    let gap = Gap { feed: 1, positions: 2..3, start_bytes: Some(4), end_bytes: None };
    let action = FlowAction::Advance { feed: 2, to: size(3) };
    vec![
        ("Advance", Command::Advance(vec![advance])),
        ("Discard", Command::Discard(Discard { gaps: vec![gap], consumers: vec![consumer()] })),
        ("Flow", Command::Flow(FlowCommand::new("f".into(), 0, 1, action))),
    ]
}

fn settings() -> Samples {
    let name = || Arc::from("name");
    let user = || User { password: None, scram: Some("scram".into()) };
    let banned = || Banned::parse("client", "c").expect("a ban");
    let rules = Rules(Arc::new(["allow user u publish a/#".parse().expect("a rule")]));
    let role = Role::Publisher;
    let hash = || SecretHash::of(b"secret");
    let scope = || "chat/#".parse::<TopicScope>().expect("a scope");
    let tenant = || "acme".parse::<Tenant>().expect("a tenant");
    let subscriptions = Arc::from(["chat/${group}".parse().expect("a subscription")]);
    let quotas = |first: u8| {
        let limits: [Option<u64>; 6] = std::array::from_fn(|at| Some(u64::from(first) + at as u64));
        postcard::from_bytes::<Quotas>(&postcard::to_vec(&limits).expect("encodable")).expect("six limits")
    };
    let config = TenantConfig { quotas: quotas(10), user_quotas: quotas(20) };
    let changes = [
        ("SetUser", Change::SetUser { name: name(), user: user() }),
        ("SetUsers", Change::SetUsers { users: Arc::from([(name(), user())]), replace: true }),
        ("RenewVerifier", Change::RenewVerifier { name: name(), user: user() }),
        ("RemoveUser", Change::RemoveUser { name: name(), keeps_sessions: false }),
        ("SetRules", Change::SetRules { rules, expected: Some(3) }),
        ("Ban", Change::Ban { banned: banned(), reason: "why".into(), for_ms: Some(9) }),
        ("LiftBan", Change::LiftBan { banned: banned() }),
        (
            "AddApiKey",
            Change::AddApiKey {
                name: name(),
                role,
                hash: hash(),
                for_ms: Some(9),
                scope: None,
                tenant: None,
            },
        ),
        (
            "AddScopedApiKey",
            Change::AddApiKey {
                name: name(),
                role,
                hash: hash(),
                for_ms: Some(9),
                scope: Some(scope()),
                tenant: None,
            },
        ),
        (
            "AddTenantApiKey",
            Change::AddApiKey {
                name: name(),
                role,
                hash: hash(),
                for_ms: Some(9),
                scope: Some(scope()),
                tenant: Some(tenant()),
            },
        ),
        ("RemoveApiKey", Change::RemoveApiKey { name: name() }),
        ("SetFlow", Change::SetFlow { name: name(), text: "{}".into(), expected: Some(3) }),
        ("RemoveFlow", Change::RemoveFlow { name: name() }),
        ("SetGroup", Change::SetGroup { name: name(), subscriptions }),
        ("RemoveGroup", Change::RemoveGroup { name: name() }),
        (
            "SetMembers",
            Change::SetMembers { group: name(), add: vec!["ann".into()], remove: vec!["bob".into()] },
        ),
        ("ScopedGroup", Change::ScopedGroup { name: name(), scope: scope(), change: GroupChange::Remove }),
        ("SetTenant", Change::SetTenant { tenant: tenant(), config }),
        ("RemoveTenant", Change::RemoveTenant { tenant: tenant(), at_ms: 0 }),
        ("SetUserQuotas", Change::SetUserQuotas { user: name(), quotas: quotas(30) }),
        ("SetSchema", Change::SetSchema { name: name(), descriptor_set: Arc::from([1, 2]), replace: true }),
        ("RemoveSchema", Change::RemoveSchema { name: name() }),
    ];
    changes.into_iter().map(|(name, change)| (name, Command::Settings(change))).collect()
}

fn streams() -> Samples {
    let name = || Arc::from("chat");
    let config =
        || Arc::new(StreamConfig { filters: vec!["a/#".into()], max_age_ms: Some(1), max_bytes: Some(2) });
    let options = StreamOptions { dedup_window_ms: Some(3), max_per_topic: Some(4) };
    let page = || {
        let to = Place { feed: 1, offset: 2, seek: Some(Seek::Last(3)) };
        let filter = "$stream/chat".into();
        Box::new(StreamPage {
            client: "c".into(),
            incarnation: 7,
            filter,
            from: None,
            to,
            entries: vec![filled()],
        })
    };
    let tombstones = vec![Tombstone { start: size(2), end: size(3) }];
    let erase = Erase { name: name(), feed: 1, tombstones, max_per_topic: Some(4) };
    let commands = [
        (
            "Stream::Declare",
            StreamCommand::Declare {
                name: name(),
                config: config(),
                replace: true,
                options: Default::default(),
            },
        ),
        (
            "Stream::DeclareWith",
            StreamCommand::Declare { name: name(), config: config(), options, replace: true },
        ),
        ("Stream::Remove", StreamCommand::Remove { name: name() }),
        ("Stream::Trim", StreamCommand::Trim { name: name(), feed: 1, to: size(2) }),
        ("Stream::Read", StreamCommand::Read(page())),
        ("Stream::Finish", StreamCommand::Finish(page())),
        ("Stream::Erase", StreamCommand::Erase(Box::new(erase))),
        ("Stream::Purge", StreamCommand::Purge { name: name(), feed: 1 }),
        ("Stream::Revoke", StreamCommand::Revoke { clients: vec!["c".into()] }),
        ("Stream::Swept", StreamCommand::Swept(vec![Swept { name: name(), feed: 1, version: 2 }])),
    ];
    commands.into_iter().map(|(name, command)| (name, Command::Stream(command))).collect()
}

fn work_queues() -> Samples {
    let name = || Arc::from("jobs");
    let config = || {
        Arc::new(WorkQueueConfig {
            filters: vec!["a/#".into()],
            max_attempts: 1,
            ack_timeout_ms: 2,
            backoff_ms: 3,
            prefetch: 4,
            max_messages: Some(5),
            max_bytes: Some(6),
        })
    };
    let options =
        QueueOptions { order_by: Some(OrderKey::Level(7)), explicit_ack: true, dedup_window_ms: Some(8) };
    let results = || vec![(Lease { job: 2, attempt: 3 }, JobResult::Done { size_bytes: 4 })];
    let report = Report { name: name(), feed: 1, results: results(), credit: 5, healthy_workers: Some(0) };
    let commands = [
        (
            "Queue::Declare",
            WorkCommand::Declare {
                name: name(),
                config: config(),
                replace: true,
                options: Default::default(),
            },
        ),
        (
            "Queue::DeclareWith",
            WorkCommand::Declare { name: name(), config: config(), options, replace: true },
        ),
        ("Queue::Remove", WorkCommand::Remove { name: name(), force: true }),
        ("Queue::Purge", WorkCommand::Purge { name: name() }),
        (
            "Queue::Settle",
            WorkCommand::Report(Report {
                name: name(),
                feed: 1,
                results: results(),
                credit: 5,
                healthy_workers: None,
            }),
        ),
        ("Queue::Report", WorkCommand::Report(report)),
        ("Queue::Bury", WorkCommand::Bury { name: name(), feed: 1, jobs: vec![(2, message(), 3)] }),
        ("Queue::Redrive", WorkCommand::Redrive { name: name(), feed: 1, letters: vec![(2, message())] }),
        ("Queue::PurgeDead", WorkCommand::PurgeDead { name: name(), feed: 1, only: Some((2, 3)) }),
        ("Queue::Expire", WorkCommand::Expire { name: name(), feed: 1, jobs: vec![2] }),
        (
            "Queue::DiscardExpired",
            WorkCommand::DiscardExpired {
                name: name(),
                feed: 1,
                jobs: vec![(2, 3)],
                letters: vec![(4..5, 6)],
            },
        ),
    ];
    commands.into_iter().map(|(name, command)| (name, Command::WorkQueue(command))).collect()
}

pub(super) fn samples_since_0_4() -> Samples {
    vec![
        ("Credit", Command::Credit(crate::CreditLimits { definitions: 2, subscriptions: 1 })),
        (
            "FlowWithId",
            Command::Flow(FlowCommand::new("f".into(), 2, 1, FlowAction::Route { filters: Vec::new() })),
        ),
        (
            "AdvanceArchive",
            Command::Identity(crate::IdentityCommand::Advance(crate::ArchivePosition {
                location: 1,
                segment: 2,
                writer: 3,
            })),
        ),
        ("PublishInRun", Command::Publish(Publish { run: Some(1), ..Publish::new(message()) })),
        (
            "FlowMove",
            Command::Flow(FlowCommand {
                placement: Some(crate::FlowPlacement { node: 1, epoch: 2, trials: 3, moved_ms: 4 }),
                ..FlowCommand::new("f".into(), 0, 1, FlowAction::Move)
            }),
        ),
        (
            "ConditionalAppend",
            Command::Append {
                sink: crate::Sink::Stream("s".into()),
                messages: Vec::new(),
                expected_offset: Some(0),
            },
        ),
        ("Withhold", Command::Withhold { client: "c".into(), incarnation: 3, positions: vec![8], acl: 5 }),
        ("Readmit", Command::Readmit { client: "c".into(), incarnation: 3, sent: 9 }),
        (
            "RemoveCredentials",
            Command::Settings(Change::RemoveUser { name: "ann".into(), keeps_sessions: true }),
        ),
        ("TransferSession", Command::TransferSession { client: "c".into(), user: "ann".into() }),
        (
            "SiteHold",
            Command::Site(crate::SiteCommand::Hold {
                client: "c".into(),
                incarnation: 3,
                scopes: vec![1],
                attempt: 2,
            }),
        ),
        (
            "LinkedPublish",
            Command::Publish(Publish {
                link: Some(Box::new(crate::LinkedPublish::Unsequenced)),
                ..Publish::new(message())
            }),
        ),
        (
            "ApplyLock",
            Command::Settings(Change::ApplyLock {
                tenant: "acme".parse().ok(),
                run: "r".into(),
                action: crate::LockAction::Renew,
            }),
        ),
        (
            "ReviewerKey",
            Command::Settings(Change::AddApiKey {
                name: "ci".into(),
                role: Role::Reviewer,
                hash: SecretHash::of(b"secret"),
                for_ms: None,
                scope: None,
                tenant: None,
            }),
        ),
        ("FlushOfClient", Command::Flush { node: 1, client: Some("c".into()) }),
    ]
}

/// What release 0.4 does not understand.
pub(super) fn samples_since_0_5() -> Samples {
    let (tenant, cutoff) = ("acme".parse().expect("a name"), CredentialCutoff { at_ms: 5, is_strict: true });
    vec![
        ("RestoreTenant", Command::Settings(Change::RestoreTenant { tenant, cutoff })),
        ("CloseApi", Command::CloseApi),
        (
            "AuthorizedWhileUnprotected",
            Command::Authorized {
                credential: ApiCredential::Unprotected,
                command: Box::new(Command::Farewell),
            },
        ),
    ]
}

/// What release 0.5 has added to the ACL.
pub(super) fn acl_samples() -> Samples {
    let set = |rule: &str| {
        let rules = Rules([rule.parse().expect("a rule")].into());
        Command::Settings(Change::SetRules { rules, expected: None })
    };
    vec![
        (
            "CloseTopics",
            Command::Settings(Change::DefaultPolicy { change: crate::DefaultPolicyChange::Close }),
        ),
        ("ConsumeRule", set("allow consume a")),
        ("RuleWithoutConsume", set("allow publish,subscribe,retain a")),
        ("UncheckedRule", set("deny unchecked any a")),
    ]
}
