//! Packs and snapshots that the first release wrote; see [`util::fixture`].

use DeliveryStep::{Done, Received, Refused};
use auth::{Banned, Role, Rules, SecretHash, User};
use util::fixture::first_format;

use super::*;
use crate::limits::DelayedLimits;
use crate::shared::Sharing;

/// The default limits of the first release, which the fixtures contain.
fn first_limits() -> NodeLimits {
    let queue = QueueLimits { messages: 100_000, bytes: 64 << 20, when_full: WhenFull::DropOldest };
    NodeLimits { queue, ..NodeLimits::default() }
}

/// Nodes 1 to `nodes`, before any feature level is agreed.
pub(super) fn unraised(nodes: NodeId) -> Rig {
    let mut rig = Rig::default();
    for node in 1..=nodes {
        rig.start(node, NodeInfo { name: format!("n{node}"), limits: first_limits(), ..NodeInfo::default() });
    }
    rig
}

/// As [`unraised`], with unnamed nodes that run a [`release`].
pub(super) fn nodes_of(release: u32, nodes: NodeId) -> Rig {
    let mut rig = Rig::default();
    for node in 1..=nodes {
        rig.start(node, NodeInfo { feature_level: release, limits: first_limits(), ..NodeInfo::default() });
    }
    rig
}

fn user() -> User {
    let password = "$argon2id$v=19$m=256,t=2,p=2$c29tZXNhbHQ$bQk8UB/VmZZF4Oo79iDXuL5/0ttZwg2f/5U52iv1cDc";
    User { password: Some(password.parse().expect("a hash")), scram: Some("scram".into()) }
}

/// Of every kind but the first, which is among the commands.
fn settings() -> Vec<(String, Change)> {
    let banned = |kind, value| Banned::parse(kind, value).expect("a ban");
    let rules = Rules(Arc::new(["allow user u publish qos=1 a/%c/#".parse().expect("a rule")]));
    let all = [
        Change::RemoveUser { name: "user".into(), keeps_sessions: false },
        Change::SetRules { rules, expected: Some(3) },
        Change::Ban { banned: banned("client", "c"), reason: "why".into(), for_ms: Some(9) },
        Change::Ban { banned: banned("user", "u"), reason: "".into(), for_ms: None },
        Change::Ban { banned: banned("address", "10.0.0.0/8"), reason: "".into(), for_ms: None },
        Change::LiftBan { banned: banned("address", "2001:db8::/32") },
    ];
    all.into_iter().enumerate().map(|(i, change)| (format!("{i}"), change)).collect()
}

/// One of every kind that the first release had, in the order of kinds.
fn commands() -> Vec<Command> {
    let client: Arc<str> = "client".into();
    let filter: Box<str> = "$share/group/a/+".into();
    let info = NodeInfo {
        name: "n1".into(),
        peer_addr: "host:17883".into(),
        api_addr: "host:18083".into(),
        mqtt_addr: "host:1883".into(),
        ws_addr: "host:8083".into(),
        version: "0.1.0".into(),
        feature_level: 1,
        limits: first_limits(),
        sharing: Sharing::default(),
        server_reference: "mqtt.example:1883".into(),
        connections_max: 100_000,
    };
    let full = Message { expires_at_ms: 5_000, ..retained("a/b", "payload", 2) }.with_properties(b"\x01\x01");
    let message = Arc::new(full);
    let will = Will { message: message.clone(), expiry_s: Some(60), delay_s: 5 };
    vec![
        Command::NodeUp { info },
        Command::NodeDown { node: 2, epoch: 3, term: 4 },
        Command::Tick { elapsed_ms: 250 },
        Command::Claim(Claim { will: Some(will), claimant: Claimant::client(20), ..persistent("client") }),
        Command::Release(Release {
            expiry_s: Some(9),
            sent: Some(3),
            ..Release::new(client.clone(), 7, WillFate::Fire)
        }),
        Command::RouteAdd { filter: filter.clone() },
        Command::RouteRemove { filter: filter.clone() },
        Command::Subscribe {
            client: client.clone(),
            incarnation: 7,
            subscriptions: vec![sub("a/#", 1), Subscription { id: 300, ..sub("b", 2) }],
            start: Start::default(),
        },
        Command::Unsubscribe { client: client.clone(), incarnation: 7, filters: vec!["a/#".into()] },
        Command::Publish(Publish {
            exactly_once: Some((7, 65_535)),
            or_refuse: true,
            ..Publish::new(message.clone())
        }),
        Command::Forget { client: client.clone(), incarnation: 7, packet_id: 65_535 },
        Command::Progress {
            client: client.clone(),
            incarnation: 7,
            steps: vec![(1, Received), (2, Done), (3, Refused)],
        },
        Command::Sweep { clients: vec![client.clone()], routes: vec!["x/#".into()] },
        Command::Farewell,
        Command::Part { bytes: bytes::Bytes::from_static(b"part"), last: false },
        Command::Replay { client, incarnation: 7 },
        Command::Raise { level: 1 },
        Command::WallClock { wall_ms: 1_800_000_000_000 },
        Command::SharedMembers { filter: filter.clone(), members: 12 },
        Command::Redeliver { filter: filter.clone(), message, moves: 1 },
        Command::Draw { filter, max: 64 },
        Command::Settings(Change::SetUser { name: "user".into(), user: user() }),
        Command::Drain { node: 2, drain: Some(Drain { rate_per_s: 1_000, for_good: true }) },
    ]
}

#[test]
fn packs_are_read_as_the_first_release_wrote_them() {
    let packs: Vec<(String, Pack)> = commands()
        .into_iter()
        .map(|command| {
            let name = format!("{command:?}");
            let name = name.split(['(', ' ']).next().unwrap_or_default().to_owned();
            (name, Pack { origin: 0x0123_4567_89ab_cdef, epoch: 2, seq: 300, commands: vec![command] })
        })
        .collect();
    let last = packs[packs.len() - 1].1.commands[0].encode();
    assert_eq!(usize::from(last[0]) + 1, packs.len(), "a kind is missing");
    let now: Vec<_> = packs.iter().map(|(name, pack)| (name.clone(), pack.encode())).collect();
    for ((name, bytes), (_, pack)) in first_format("packs.hex", &now).iter().zip(packs) {
        assert_eq!(Pack::decode(bytes).as_ref(), Ok(&pack), "{name}");
    }
}

#[test]
fn changes_of_settings_are_read_as_the_first_release_wrote_them() {
    /// The fixture has the changes without the kind of their command.
    const SETTINGS_KIND: u8 = 21;
    let now: Vec<_> = settings()
        .into_iter()
        .map(|(name, change)| (name, Command::Settings(change).encode().split_off(1)))
        .collect();
    for ((name, bytes), (_, change)) in first_format("settings.hex", &now).iter().zip(settings()) {
        assert_eq!(
            Command::decode(&[&[SETTINGS_KIND], &bytes[..]].concat()),
            Ok(Command::Settings(change)),
            "{name}"
        );
    }
}

/// A state with something of everything that snapshots hold.
pub(super) fn everything() -> State {
    let mut rig = unraised(3);
    rig.tick(1_000);
    rig.run(1, Command::Raise { level: 0 });
    rig.run(2, Command::WallClock { wall_ms: 1_800_000_000_000 });
    let will = Will { message: Arc::new(message("will", "gone", 1)), expiry_s: Some(60), delay_s: 5 };
    let (inc, _) = rig.claim(1, Claim { will: Some(will), claimant: Claimant::client(2), ..persistent("c") });
    let subscriptions = [sub("a/+", 1), Subscription { id: 7, ..sub("b/#", 2) }, sub("$share/g/jobs", 1)];
    rig.subscribe(1, "c", inc, &subscriptions);
    rig.publish(2, retained("a/b", "kept", 1));
    rig.publish(2, Message { expires_at_ms: 90_000, ..retained("b/c", "kept for a while", 2) });
    for i in 0..3 {
        rig.publish(2, message("a/b", &i.to_string(), 1));
        rig.publish(2, message("jobs", &i.to_string(), 1));
    }
    rig.publish(2, message("b/d", "exactly once", 2));
    rig.progress(1, "c", inc, &[(0, Done), (1, Received)]);
    let exactly_once = Some((inc, 9));
    let own = Arc::new(message("x", "own", 2).with_publisher("c"));
    rig.run(1, Command::Publish(Publish { exactly_once, ..Publish::new(own) }));
    rig.release(1, "c", inc, WillFate::Fire);
    rig.claim(2, clean("d"));
    rig.run(2, Command::RouteAdd { filter: "x/#".into() });
    rig.run(2, Command::RouteAdd { filter: "$share/g/x".into() });
    rig.run(2, Command::SharedMembers { filter: "$share/g/x".into(), members: 12 });
    rig.run(3, Command::Part { bytes: bytes::Bytes::from_static(b"half a command"), last: false });
    rig.claim(3, clean("e"));
    rig.run(1, Command::Settings(Change::SetUser { name: "user".into(), user: user() }));
    for (_, change) in settings().into_iter().skip(2) {
        rig.run(1, Command::Settings(change));
    }
    let rules = Rules(Arc::new(["allow user u publish qos=1 a/%c/#".parse().expect("a rule")]));
    rig.run(1, Command::Settings(Change::SetRules { rules, expected: None }));
    rig.run(1, Command::Drain { node: 2, drain: Some(Drain { rate_per_s: 500, for_good: false }) });
    rig.down(1, 3);
    rig.state
}

#[test]
fn a_snapshot_is_read_as_the_first_release_wrote_it() {
    let now = bytes(&everything());
    for (_, kept) in format_1("state.hex", &[("state".to_owned(), now)]) {
        let read = State::read(&mut kept.as_slice(), Arc::default()).expect("a snapshot");
        let client = read.sessions().client("c").expect("the session");
        assert_eq!((client.subscriptions, client.dropped), (3, 0));
        assert_eq!(read.retained().get("a/b").map(|m| text(m)), Some("kept".to_owned()));
        assert_eq!(read.sessions().owner("d").map(|(node, ..)| node), Some(2));
    }
}

/// It came with feature level 3.
#[test]
fn a_changed_client_limit_is_read_as_it_was_first_written() {
    let command = Command::Room { connections_max: 100_000 };
    let now = command.encode();
    for (_, kept) in format_1("room.hex", &[("Room".to_owned(), now)]) {
        assert_eq!(Command::decode(&kept), Ok(command.clone()));
    }
}

/// It came with feature level 5.
#[test]
fn a_removed_node_is_read_as_it_was_first_written() {
    let command = Command::Removed { node: 0x0123_4567_89ab_cdef };
    let now = command.encode();
    for (_, kept) in format_1("removed.hex", &[("Removed".to_owned(), now)]) {
        assert_eq!(Command::decode(&kept), Ok(command.clone()));
    }
}

/// It came with feature level 10.
#[test]
fn a_retained_message_of_a_connection_is_read_as_it_was_first_written() {
    let message = Arc::new(retained("a/b", "payload", 1));
    let command = Command::Publish(Publish { or_refuse: true, fence: Some(7), ..Publish::new(message) });
    let now = command.encode();
    for (_, kept) in format_1("retain.hex", &[("Retain".to_owned(), now)]) {
        assert_eq!(Command::decode(&kept), Ok(command.clone()));
    }
}

/// Those came with feature level 11.
#[test]
fn fenced_claims_are_read_as_they_were_first_written() {
    let log_in = Claim { login: Some(login("ann", "web")), ..persistent("c") };
    let commands = [
        ("FencedLogIn", Command::Claim(Claim { seen: Some(7), ..log_in })),
        ("Flush", Command::Flush { node: 3, client: None }),
        ("Flushed", Command::Flushed { upto: 9 }),
    ];
    let now = commands.each_ref().map(|(name, command)| ((*name).to_owned(), command.encode()));
    for ((_, kept), (_, command)) in format_1("fenced-claims.hex", &now).iter().zip(commands) {
        assert_eq!(Command::decode(kept), Ok(command));
    }
}

/// Those came with feature level 2.
#[test]
fn api_keys_are_read_as_they_were_first_written() {
    let hash = SecretHash::of(b"secret");
    let add = |name: &str, role, for_ms| Change::AddApiKey {
        name: name.into(),
        role,
        hash: hash.clone(),
        for_ms,
        scope: None,
        tenant: None,
    };
    let changes = [
        ("operator", add("ci", Role::Operator, Some(9_000))),
        ("viewer", add("grafana", Role::Viewer, None)),
        ("admin", add("root", Role::Admin, None)),
        ("remove", Change::RemoveApiKey { name: "root".into() }),
    ];
    let mut rig = unraised(1);
    let mut now = Vec::new();
    for (name, change) in changes {
        let command = Command::Settings(change);
        now.push((name.to_owned(), command.encode()));
        rig.run(1, command);
    }
    now.push(("state".to_owned(), bytes(&rig.state)));
    let kept = format_1("api-keys.hex", &now);
    let (_, state) = kept.last().expect("the state");
    let read = State::read(&mut state.as_slice(), Arc::default()).expect("a snapshot");
    assert_eq!(read.settings().api_key_count(), 2);
    let (name, key) = read.settings().find_api_key(&hash).expect("a key");
    assert!(["ci", "grafana"].contains(&&**name) && key.role != Role::Admin);
}

/// Those came with feature level 15.
#[test]
fn service_keys_are_read_as_they_were_first_written() {
    let scope: auth::TopicScope = "chat/#".parse().expect("a filter");
    let (hash, other) = (SecretHash::of(b"secret"), SecretHash::of(b"other"));
    let scoped = Change::AddApiKey {
        name: "chat".into(),
        role: Role::Groups,
        hash: hash.clone(),
        for_ms: None,
        scope: Some(scope.clone()),
        tenant: None,
    };
    let group = |change: crate::GroupChange| change.of("42".into(), Some(scope.clone()));
    let subscriptions = Arc::from(["chat/${group}".parse().expect("a subscription")]);
    let changes = [
        (
            "publisher",
            Change::AddApiKey {
                name: "p".into(),
                role: Role::Publisher,
                hash: other,
                for_ms: None,
                scope: None,
                tenant: None,
            },
        ),
        ("scoped", scoped),
        ("set", group(crate::GroupChange::Set { subscriptions })),
        ("members", group(crate::GroupChange::Members { add: vec!["ann".into()], remove: vec![] })),
        ("remove", group(crate::GroupChange::Remove)),
    ];
    let mut rig = unraised(1);
    let mut now = Vec::new();
    for (name, change) in changes {
        let command = Command::Settings(change);
        now.push((name.to_owned(), command.encode()));
        rig.run(1, command);
    }
    now.push(("state".to_owned(), bytes(&rig.state)));
    let kept = format_1("service-keys.hex", &now);
    let (_, state) = kept.last().expect("the state");
    let read = State::read(&mut state.as_slice(), Arc::default()).expect("a snapshot");
    let (_, key) = read.settings().find_api_key(&hash).expect("a key");
    assert_eq!((key.role, key.scope.as_ref()), (Role::Groups, Some(&scope)));
    Contents::read(&mut bytes(&rig.state).as_slice()).expect("a backup can be checked");
}

/// It came with feature level 6.
#[test]
fn a_renewed_verifier_is_read_as_it_was_first_written() {
    let command = Command::Settings(Change::RenewVerifier { name: "user".into(), user: user() });
    let now = command.encode();
    for (_, kept) in format_1("verifier.hex", &[("RenewVerifier".to_owned(), now)]) {
        assert_eq!(Command::decode(&kept), Ok(command.clone()));
    }
}

/// They came with feature level 7.
#[test]
fn flows_are_read_as_they_were_first_written() {
    let set =
        |name: &str, text: &str, expected| Change::SetFlow { name: name.into(), text: text.into(), expected };
    let changes = [
        ("add", set("hot", r#"{"sql":"SELECT * FROM \"s/+\"","to":"topic:hot"}"#, Some(0))),
        ("set", set("cold", "{}", None)),
        ("remove", Change::RemoveFlow { name: "cold".into() }),
    ];
    let mut rig = unraised(1);
    let mut now = Vec::new();
    for (name, change) in changes {
        let command = Command::Settings(change);
        now.push((name.to_owned(), command.encode()));
        assert_eq!(rig.run(1, command), Outcome::Ok);
    }
    now.push(("state".to_owned(), bytes(&rig.state)));
    let kept = format_1("flows.hex", &now);
    let (_, state) = kept.last().expect("the state");
    let read = State::read(&mut state.as_slice(), Arc::default()).expect("a snapshot");
    assert_eq!((read.settings().flow_count(), read.settings().flows_revision()), (1, 3));
    assert_eq!(read.settings().flow("hot").map(|flow| flow.revision), Some(1));
}

/// They came with feature level 8.
#[test]
fn log_ins_are_read_as_they_were_first_written() {
    let will = Will { message: Arc::new(message("will", "gone", 1)), expiry_s: Some(60), delay_s: 5 };
    let log_in = |client: &str, login| {
        let claim = Claim { will: Some(will.clone()), ..persistent(client) };
        Command::Claim(Claim {
            login: Some(login),
            policy: ConflictPolicy { refuse: false, one_per_device: true },
            ..claim
        })
    };
    let v6 = Login { address: Some("2001:db8::7".parse().expect("an address")), ..login("ann", "") };
    let mut rig = unraised(1);
    let mut now = Vec::new();
    for (name, command) in [
        ("LogIn", log_in("phone", login("ann", "phone"))),
        ("an IPv6 address", log_in("web", v6)),
        ("a client without a user", log_in("c", Login::default())),
    ] {
        now.push((name.to_owned(), command.encode()));
        assert!(matches!(rig.run(1, command), Outcome::Claimed { .. }), "{name}");
    }
    let incarnation = rig.state.sessions().client("phone").expect("a session").incarnation;
    for (name, why) in [
        ("LogOff", Gone::Disconnect),
        ("lost", Gone::Lost),
        ("server", Gone::Server),
        ("taken over", Gone::TakenOver),
        ("node down", Gone::NodeDown),
    ] {
        let client = "phone".into();
        let release = Release {
            expiry_s: Some(9),
            sent: Some(0),
            ..Release::new(client, incarnation, WillFate::Discard)
        };
        let command = Command::Release(Release {
            departure: Some(Departure { why, at_ms: 1_800_000_000_000 }),
            ..release
        });
        now.push((name.to_owned(), command.encode()));
        rig.run(1, command);
    }
    now.push(("state".to_owned(), bytes(&rig.state)));
    let kept = format_1("logins.hex", &now);
    let (_, state) = kept.last().expect("the state");
    let read = State::read(&mut state.as_slice(), Arc::default()).expect("a snapshot");
    assert_eq!(read.sessions().login("phone"), Some(login("ann", "phone")));
    assert_eq!(
        read.sessions().clients_of_user("ann").map(|c| c.connected).collect::<Vec<_>>(),
        [true, false]
    );
}

/// They came with feature level 8.
#[test]
fn subscriptions_by_the_server_are_read_as_they_were_first_written() {
    let options = StoredOptions::new(sub("a", 1).options.into(), Maker::Operator);
    let subscriptions = vec![Subscription { options, ..sub("a/#", 1) }];
    let text = |text: &str| text.parse().expect("a subscription");
    let groups = Arc::new([text("im/g/${group}"), text("\"a b\" qos=0 no_local retain_handling=2")]);
    let (ann, bob): (Arc<str>, Arc<str>) = ("ann".into(), "bob".into());
    let mut rig = unraised(1);
    let mut now = Vec::new();
    for (name, command) in [
        ("subscribe", Command::SubscribeClient { client: "c".into(), subscriptions, expiry_s: Some(60) }),
        ("unsubscribe", Command::UnsubscribeClient { client: "c".into(), filters: vec!["b".into()] }),
        ("group", Command::Settings(Change::SetGroup { name: "42".into(), subscriptions: groups })),
        ("another", Command::Settings(Change::SetGroup { name: "43".into(), subscriptions: Arc::new([]) })),
        (
            "members",
            Command::Settings(Change::SetMembers {
                group: "42".into(),
                add: vec![ann, bob.clone()],
                remove: vec![],
            }),
        ),
        (
            "left",
            Command::Settings(Change::SetMembers { group: "42".into(), add: vec![], remove: vec![bob] }),
        ),
        ("remove", Command::Settings(Change::RemoveGroup { name: "43".into() })),
    ] {
        now.push((name.to_owned(), command.encode()));
        assert!(!matches!(rig.run(1, command), Outcome::Unchanged(_)), "{name}");
    }
    now.push(("state".to_owned(), bytes(&rig.state)));
    let kept = format_1("presubscriptions.hex", &now);
    let (_, state) = kept.last().expect("the state");
    let read = State::read(&mut state.as_slice(), Arc::default()).expect("a snapshot");
    assert_eq!(read.sessions().subscriptions("c")[0].options.flags.maker(), Maker::Operator);
    assert_eq!(read.settings().user_group("42").map(|group| group.members.len()), Some(1));
    assert_eq!(read.cluster().groups_of("ann").len(), 1);
}

/// They came with feature level 8.
#[test]
fn delayed_messages_are_read_as_they_were_first_written() {
    let sender = Sender {
        user: Some("user".into()),
        common_name: Some("name".into()),
        address: Some([10, 0, 0, 7].into()),
        own_rule: OwnRule::Allows,
    };
    let message = Message { expires_at_ms: 90_000, ..retained("a/b", "later", 2) };
    let delayed = Arc::new(Delayed { message: Arc::new(message), due_ms: 60_000, sender: Some(sender) });
    let operators = Delayed { message: Arc::new(retained("a", "now", 0)), due_ms: 0, sender: None };
    let limits = DelayedLimits::default();
    let add =
        |delayed| DelayedChange::Add { delayed, exactly_once: None, or_refuse: true, limits, quota: None };
    let exact = DelayedChange::Add {
        delayed: delayed.clone(),
        exactly_once: Some((7, 9)),
        or_refuse: false,
        limits,
        quota: None,
    };
    let changes = [
        ("add", add(delayed)),
        ("add-operators", add(Arc::new(operators))),
        ("add-exactly-once", exact),
        ("deliver", DelayedChange::Deliver { rules: 0, due: vec![300], forbidden: vec![1, 2] }),
        ("cancel", DelayedChange::Cancel { id: 300 }),
    ];
    let mut rig = unraised(1);
    let mut now = Vec::new();
    for (name, change) in &changes {
        let command = Command::Delayed(change.clone());
        now.push(((*name).to_owned(), command.encode()));
        rig.run(1, command);
    }
    now.push(("state".to_owned(), bytes(&rig.state)));
    let kept = format_1("delayed.hex", &now);
    for ((_, change), (name, kept)) in changes.into_iter().zip(&kept) {
        assert_eq!(Command::decode(kept), Ok(Command::Delayed(change)), "{name}");
    }
    let (_, state) = kept.last().expect("the state");
    let read = State::read(&mut state.as_slice(), Arc::default()).expect("a snapshot");
    assert_eq!(read.counts().delayed_messages, 2);
}

/// They came with feature level 12.
#[test]
fn backlogs_are_read_as_they_were_first_written() {
    let (c, group) = (store::session("c"), ConsumerId::Group("$share/g/a".into()));
    let mut rig = nodes_of(V0_1_THIRD, 2);
    rig.raise(V0_1_SECOND);
    rig.tick(1_000);
    rig.raise(V0_1_THIRD);
    let pressure = Command::Pressure(Pressure { disk: false, memory: true, missing: false });
    rig.run(2, pressure.clone());
    rig.publish(1, retained("r", "retained", 1));
    rig.offline("member", &[sub("$share/g/a", 1)]);
    rig.offline("c", &[Subscription { id: 7, ..sub("a", 2) }]);
    rig.publish_all("a", 0..35);
    let advances =
        [&c, &group].map(|consumer| rig.next_page(consumer, store::messages(1)).expect("a backlog"));
    let commands = [("Pressure", pressure), ("Advance", Command::Advance(advances.into()))];
    rig.run(1, commands[1].1.clone());
    rig.run(
        1,
        Command::SubscribeClient { client: "c".into(), subscriptions: vec![sub("r", 1)], expiry_s: None },
    );
    let encoded = |(name, command): &(&str, Command)| ((*name).to_owned(), command.encode());
    let now: Vec<_> = commands.iter().map(encoded).chain([("state".to_owned(), bytes(&rig.state))]).collect();
    let kept = format_1("backlogs.hex", &now);
    for ((name, command), (_, kept)) in commands.into_iter().zip(&kept) {
        assert_eq!(Command::decode(kept), Ok(command), "{name}");
    }
    let (_, state) = kept.last().expect("the state");
    let read = State::read(&mut state.as_slice(), Arc::default()).expect("a snapshot");
    assert!(read.cluster().pressure().memory);
    assert_eq!([c, group].map(|c| read.backlog(&c).map(|b| b.pending().messages)), [Some(34), Some(2)]);
}

/// They came with feature level 13.
#[test]
fn streams_and_work_queues_are_read_as_they_were_first_written() {
    use super::work_queues::{bury, config, lease, settle};

    let mut rig = nodes_of(V0_1_THIRD, 2);
    rig.raise(V0_1_THIRD);
    rig.tick(1_000);
    let mut now = Vec::new();
    let mut run = |rig: &mut Rig, name: &str, command: Command| {
        let encoded = command.encode();
        assert_eq!(Command::decode(&encoded).as_ref(), Ok(&command), "{name}");
        now.push((name.to_owned(), encoded));
        assert!(!matches!(rig.run(1, command), Outcome::Unchanged(_) | Outcome::Stale), "{name}");
    };
    run(&mut rig, "Date", Command::Date(DateReport { wall_ms: 1_800_000_000_000, clock_ms: 1_000 }));
    run(&mut rig, "declare-stream", streams::declare("chat", &["#"], false));
    run(&mut rig, "declare-queue", work_queues::declare(WorkQueueConfig { max_attempts: 1, ..config() }));
    rig.publish_all("jobs/a", 0..5);
    let (incarnation, subscriptions) = (streams::subscribe_reader(&mut rig), vec![sub("$stream/chat", 1)]);
    let subscribe =
        Command::Subscribe { client: "c".into(), incarnation, subscriptions, start: Start::Last(3) };
    run(&mut rig, "SubscribeFrom", subscribe);
    let results = [
        JobResult::Failed(FailureReason::Rejected(0x83)),
        JobResult::Done { size_bytes: 16 },
        JobResult::Returned { delay_ms: 1_000 },
    ];
    let results = (0..).map(|job| lease(job, 1)).zip(results).collect();
    for (name, command) in [
        ("read", streams::read(&rig, 0..2)),
        ("trim", streams::trim(&rig, 1)),
        ("credit", settle(&rig, vec![], 4)),
        ("settle", settle(&rig, results, 4)),
    ] {
        run(&mut rig, name, command);
    }
    let bury = bury(&rig);
    run(&mut rig, "bury", bury);
    now.push(("state".to_owned(), bytes(&rig.state)));
    let (_, state) = format_1("streams.hex", &now).pop().expect("the state");
    let read = State::read(&mut state.as_slice(), Arc::default()).expect("a snapshot");
    assert_eq!(
        (read.streams().get("chat").map(Stream::offsets), read.places().iter().count()),
        (Some(1..5), 2)
    );
    let jobs = read.work_queues().get("jobs").expect("the queue");
    assert_eq!(
        (jobs.size().messages, jobs.in_flight(), jobs.retrying(), jobs.dead.size().messages),
        (3, 1, 1, 1)
    );
}

#[test]
fn the_queues_of_flows_are_read_as_they_were_first_written() {
    use super::flow_queues::{NO_ID, command_for, letter, publish_skipping, reading, route, set_flow};

    let command = |action| command_for(NO_ID, action);
    let mut rig = nodes_of(V0_1_THIRD, 1);
    rig.raise(V0_1_SECOND);
    rig.run(1, set_flow());
    rig.raise(V0_1_THIRD);
    let mut now = Vec::new();
    for (name, command) in [
        ("route", route(NO_ID)),
        ("filtered", publish_skipping(reading(1), &[flow_queue("other")])),
        ("enqueue", command(FlowAction::Enqueue { messages: vec![reading(0)] })),
        ("retained", command(FlowAction::EnqueueRetained { messages: vec![reading(0)] })),
        ("advance", command(FlowAction::Advance { feed: 1, to: Size { messages: 1, bytes: 10 } })),
        ("bury", command(FlowAction::Bury { letters: vec![letter()] })),
        ("checkpoint", command(FlowAction::Checkpoint { checkpoint: "at 5".into() })),
    ] {
        now.push((name.to_owned(), command.encode()));
        rig.run(1, command);
    }
    now.push(("state".to_owned(), bytes(&rig.state)));
    let (_, state) = format_1("flow-queues.hex", &now).pop().expect("the state");
    let read = State::read(&mut state.as_slice(), Arc::default()).expect("a snapshot");
    let queue = read.work_queues().get("flow:f").expect("the queue");
    let checkpoint = queue.flow.checkpoint.as_deref();
    assert_eq!((queue.size().messages, queue.dead.size().messages, checkpoint), (1, 1, Some("at 5")));
}
