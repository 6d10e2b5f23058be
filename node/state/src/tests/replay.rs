//! Two replicas that apply the same log agree, even if one is restored from a snapshot in between.

use proptest::prelude::*;

use super::*;
use crate::limits::{DelayedLimits, QueueLimits};
use crate::shared;

#[derive(Clone, Debug)]
enum Step {
    Up(shared::Strategy),
    Down(NodeId),
    /// A duplicate of the pack before, or one out of sequence.
    Noise(u64),
    Commands(Vec<Draft>),
}

/// A command whose incarnation is filled in later: a wrong one if `stale`.
#[derive(Clone, Debug)]
enum Draft {
    Plain(Command),
    Session {
        client: u8,
        stale: bool,
        what: What,
    },
    /// Publishes the delayed messages that are due.
    Deliver,
}

#[derive(Clone, Debug)]
enum What {
    Release { fire: bool, expiry_s: Option<u32>, sent: Option<u64> },
    Subscribe(Vec<Subscription>),
    Unsubscribe(Vec<Box<str>>),
    Progress(Vec<(u64, DeliveryStep)>),
    ExactlyOnce(u16, Message),
    Forget(u16),
    Replay,
}

fn client_id(i: u8) -> String {
    format!("c{i}")
}

fn topic() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["a", "a/b", "b/c", "$x/a"]).prop_map(str::to_owned)
}

fn filter() -> impl Strategy<Value = Box<str>> {
    let all = vec!["a", "a/b", "a/+", "#", "+/c", "$x/#", "$share/g/a", "$share/g/#", "$share/h/a"];
    prop::sample::select(all).prop_map(Box::from)
}

fn any_message() -> impl Strategy<Value = Message> {
    let expires = prop_oneof![4 => Just(0u64), 1 => 1..200_000u64];
    (topic(), "[xy]{0,3}", 0..3usize, any::<bool>(), expires, 0..6u8).prop_map(
        |(topic, payload, qos, retain, expires_at_ms, publisher)| {
            Message { retain, expires_at_ms, ..message(&topic, &payload, qos) }
                .with_publisher(&client_id(publisher))
        },
    )
}

fn subscription() -> impl Strategy<Value = Subscription> {
    (filter(), 0..3usize, any::<bool>(), any::<bool>(), 0..3u8, 0..3u32).prop_map(
        |(filter, qos, no_local, retain_as_published, retain_handling, id)| {
            let options = SubOptions { qos: QOS[qos], no_local, retain_as_published, retain_handling };
            Subscription { filter, options: options.into(), id }
        },
    )
}

fn any_claim() -> impl Strategy<Value = Claim> {
    let will = (any_message(), prop::option::of(0..50u32), prop::sample::select(vec![0, 5, 500]))
        .prop_map(|(m, expiry_s, delay_s)| Will { message: Arc::new(m), expiry_s, delay_s });
    let expiry = prop::sample::select(vec![0, 0, 10, 100, u32::MAX]);
    (0..6u8, any::<bool>(), expiry, prop::option::of(will), 1..5u16).prop_map(
        |(client, clean_start, expiry_s, will, receive_maximum)| {
            let client = client_id(client).into();
            Claim { clean_start, expiry_s, will, ..Claim::new(client, Claimant::client(receive_maximum)) }
        },
    )
}

/// What the server makes for clients, with the users whose groups it follows.
fn by_server() -> impl Strategy<Value = Command> {
    let client = || (0..6u8).prop_map(|client| Arc::<str>::from(client_id(client)));
    let user = || prop::sample::select(vec!["u", "v"]).prop_map(Arc::<str>::from);
    let group = || prop::sample::select(vec!["g", "h"]).prop_map(Arc::<str>::from);
    let template = prop::sample::select(vec!["a", "a/+ qos=2", "${group}/%u", "%c/# qos=0", "$share/g/a"]);
    let template = template.prop_map(|text| text.parse().expect("a subscription"));
    let subscriptions = prop::collection::vec(subscription(), 1..3);
    let users = || prop::collection::vec(user(), 0..3);
    prop_oneof![
        (client(), subscriptions, prop::option::of(0..20u32)).prop_map(
            |(client, subscriptions, expiry_s)| {
                Command::SubscribeClient { client, subscriptions, expiry_s }
            }
        ),
        (client(), prop::collection::vec(filter(), 1..3))
            .prop_map(|(client, filters)| Command::UnsubscribeClient { client, filters }),
        (any_claim(), user()).prop_map(|(claim, user)| connect_as(
            claim,
            login(&user, "web"),
            ConflictPolicy::default()
        )),
        (group(), prop::collection::vec(template, 0..3)).prop_map(|(name, subscriptions)| {
            Command::Settings(Change::SetGroup { name, subscriptions: subscriptions.into() })
        }),
        (group(), users(), users()).prop_map(|(group, add, remove)| Command::Settings(Change::SetMembers {
            group,
            add,
            remove
        })),
        group().prop_map(|name| Command::Settings(Change::RemoveGroup { name })),
    ]
}

fn what() -> impl Strategy<Value = What> {
    let steps = [DeliveryStep::Received, DeliveryStep::Done, DeliveryStep::Done, DeliveryStep::Refused];
    let step = prop::sample::select(steps.to_vec());
    prop_oneof![
        (any::<bool>(), prop::option::of(0..20u32), prop::option::of(0..6u64))
            .prop_map(|(fire, expiry_s, sent)| What::Release { fire, expiry_s, sent }),
        prop::collection::vec(subscription(), 1..4).prop_map(What::Subscribe),
        prop::collection::vec(filter(), 1..3).prop_map(What::Unsubscribe),
        prop::collection::vec((0..8u64, step), 1..5).prop_map(What::Progress),
        (1..4u16, any_message()).prop_map(|(id, m)| What::ExactlyOnce(id, m)),
        (1..4u16).prop_map(What::Forget),
        Just(What::Replay),
    ]
}

fn draft() -> impl Strategy<Value = Draft> {
    let sweep = (prop::collection::vec(0..6u8, 0..4), prop::collection::vec(filter(), 0..3));
    prop_oneof![
        3 => any_claim().prop_map(connect).prop_map(Draft::Plain),
        1 => any_claim().prop_map(Command::Claim).prop_map(Draft::Plain),
        3 => by_server().prop_map(Draft::Plain),
        6 => (0..6u8, prop::bool::weighted(0.1), what())
            .prop_map(|(client, stale, what)| Draft::Session { client, stale, what }),
        4 => any_message().prop_map(|m| {
            Draft::Plain(Command::Publish(Publish::new(Arc::new(m))))
        }),
        1 => (any_message(), 0..100_000u64).prop_map(|(message, due_ms)| {
            let delayed = Arc::new(Delayed { message: Arc::new(message), due_ms, sender: None });
            let limits = DelayedLimits { messages: 3, ..DelayedLimits::default() };
            let add = DelayedChange::Add { delayed, exactly_once: None, or_refuse: false, limits, quota: None };
            Draft::Plain(Command::Delayed(add))
        }),
        1 => Just(Draft::Deliver),
        1 => Just(Draft::Plain(Command::Part { bytes: "part".into(), last: false })),
        1 => filter().prop_map(|filter| Draft::Plain(Command::RouteAdd { filter })),
        1 => filter().prop_map(|filter| Draft::Plain(Command::RouteRemove { filter })),
        1 => (filter(), 0..5u32)
            .prop_map(|(filter, members)| Draft::Plain(Command::SharedMembers { filter, members })),
        1 => (filter(), 0..3u32).prop_map(|(filter, max)| Draft::Plain(Command::Draw { filter, max })),
        1 => (filter(), any_message(), 0..11u8).prop_map(|(filter, m, moves)| {
            Draft::Plain(Command::Redeliver { filter, message: Arc::new(m), moves })
        }),
        1 => (0..20_000u64).prop_map(|elapsed_ms| Draft::Plain(Command::Tick { elapsed_ms })),
        1 => (0..100_000u64).prop_map(|now_ms| Draft::Plain(Command::Clock { now_ms })),
        1 => sweep.prop_map(|(clients, routes)| {
            let clients = clients.into_iter().map(|c| client_id(c).into()).collect();
            Draft::Plain(Command::Sweep { clients, routes })
        }),
    ]
}

fn step() -> impl Strategy<Value = (NodeId, Step)> {
    let step = prop_oneof![
        1 => prop::sample::select(&shared::Strategy::ALL[..]).prop_map(Step::Up),
        1 => (1..4u64).prop_map(Step::Down),
        1 => (0..3u64).prop_map(Step::Noise),
        12 => prop::collection::vec(draft(), 1..8).prop_map(Step::Commands),
    ];
    (1..4u64, step)
}

fn command(draft: Draft, state: &State) -> Command {
    let (client, stale, what) = match draft {
        Draft::Plain(command) => return command,
        Draft::Session { client, stale, what } => (client_id(client), stale, what),
        Draft::Deliver => {
            let due =
                state.delayed().due(state.cluster().clock_ms(), 2).into_iter().map(|(id, _)| id).collect();
            let rules = state.settings().rules().1;
            return Command::Delayed(DelayedChange::Deliver { rules, due, forbidden: Vec::new() });
        }
    };
    let present = state.sessions().client(&client).map_or(0, |c| c.incarnation);
    let incarnation = if stale { present ^ 1 } else { present };
    let client: Arc<str> = client.into();
    match what {
        What::Release { fire, expiry_s, sent } => {
            let will = if fire { WillFate::Fire } else { WillFate::Discard };
            disconnect(Release { expiry_s, sent, ..Release::new(client, incarnation, will) })
        }
        What::Subscribe(subscriptions) => {
            Command::Subscribe { client, incarnation, subscriptions, start: Start::default() }
        }
        What::Unsubscribe(filters) => Command::Unsubscribe { client, incarnation, filters },
        What::Progress(steps) => {
            let head = state.sessions().queue_head(&client).unwrap_or(0);
            let steps = steps.into_iter().map(|(s, d)| (head + s, d)).collect();
            Command::Progress { client, incarnation, steps }
        }
        What::ExactlyOnce(id, message) => {
            let message = Arc::new(message.with_publisher(client.as_ref()));
            Command::Publish(Publish { exactly_once: Some((incarnation, id)), ..Publish::new(message) })
        }
        What::Forget(packet_id) => Command::Forget { client, incarnation, packet_id },
        What::Replay => Command::Replay { client, incarnation },
    }
}

/// The answers of queries that depend on derived data, which is not in the snapshot.
fn derived(state: &State) -> String {
    let mut seen = format!("{:?}", state.counts());
    for topic in ["a", "a/b", "b/c", "$x/a"] {
        for qos in QOS {
            let out = state.routing().match_publish(topic, "c1", qos, 1);
            seen += &format!("{:?} {:?} {:?} {:?};", out.must_log, out.nodes, out.shared, out.online);
            let own = state.routing().match_own_publish(topic, "c1", qos, &[], 1);
            assert!(own.nodes.iter().eq(out.nodes.iter().filter(|node| **node != 1)), "{own:?} {out:?}");
        }
    }
    let mut due = state.due(state.cluster().clock_ms(), &mut SweepCursor::default(), 100);
    due.clients.sort();
    due.routes.sort();
    seen += &format!("{due:?} {:?}", state.shared().backlogs(None, 100));
    for filter in ["$share/g/a", "$share/g/#", "$share/h/a"] {
        seen += &format!("{:?}", state.shared().nodes(filter, QoS::AtMostOnce));
    }
    seen += &format!("{:?}", state.delayed().after(None, 100));
    seen + &format!("{:?}", state.sessions().clients(None, 100))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]
    #[test]
    fn replicas_agree_with_or_without_a_restore(
        steps in prop::collection::vec((step(), prop::bool::weighted(0.2)), 1..40),
        level in prop::sample::select(vec![0, V0_1_SECOND, FEATURE_LEVEL]),
    ) {
        let mut rig = Rig::at(level).with_nodes(2);
        // With such a short queue, retained messages often wait.
        let queue = QueueLimits { messages: 3, ..QueueLimits::default() };
        rig.up_with(3, NodeLimits { queue, ..NodeLimits::default() });
        let read = |bytes: &[u8]| State::read(&mut &*bytes, Arc::default()).expect("a snapshot");
        let mut twin = read(&bytes(&rig.state));
        let mut last: Option<Pack> = None;
        for ((node, step), restore) in steps {
            let pack = match step {
                Step::Up(strategy) => {
                    let epoch = rig.epoch(node) + 1;
                    rig.origins.insert(node, (epoch, 1));
                    let sharing = shared::Sharing { strategy, ..Default::default() };
                    let info = NodeInfo { sharing, feature_level: FEATURE_LEVEL, ..NodeInfo::default() };
                    Pack { origin: node, epoch, seq: 0, commands: vec![Command::NodeUp { info }] }
                }
                Step::Down(other) => {
                    let epoch = rig.epoch(other);
                    rig.pack(node, vec![Command::NodeDown { node: other, epoch, term: TERM }])
                }
                Step::Noise(ahead) => match last.clone() {
                    Some(pack) => Pack { seq: pack.seq + if ahead == 1 { 2 } else { 0 }, ..pack },
                    None => continue,
                },
                Step::Commands(drafts) => {
                    let commands = drafts.into_iter().map(|d| command(d, &rig.state)).collect();
                    rig.pack(node, commands)
                }
            };
            let outcomes = rig.apply(&pack);
            let mut effects = Vec::new();
            let copy = Pack::decode(&pack.encode()).expect("what was encoded");
            let frozen = twin.freeze();
            let before = bytes(&twin);
            prop_assert_eq!(twin.apply(rig.index, TERM, &copy, &mut effects), Ok(outcomes));
            prop_assert_eq!(&effects, &rig.effects);
            let mut still = Vec::new();
            frozen.write(&mut still).expect("a Vec takes everything");
            prop_assert!(still == before, "a frozen state changed");
            if restore {
                twin = read(&bytes(&twin));
            }
            prop_assert!(bytes(&twin) == bytes(&rig.state), "snapshots differ");
            prop_assert_eq!(derived(&twin), derived(&rig.state));
            last = Some(pack);
        }
    }
}

fn sample() -> State {
    let mut rig = Rig::new(2);
    let (inc, _) = rig.claim(1, Claim { will: will("w", 9), ..persistent("c") });
    rig.subscribe(1, "c", inc, &[sub("a/+", 1), sub("$share/g/a", 2)]);
    rig.publish(1, retained("a/b", "kept", 1));
    rig.claim(2, clean("d"));
    rig.run(2, Command::RouteAdd { filter: "x/#".into() });
    rig.state
}

#[test]
fn a_message_in_many_queues_is_written_once() {
    let mut rig = Rig::new(1);
    for i in 0..100 {
        let (inc, _) = rig.claim(1, persistent(&format!("c{i}")));
        rig.subscribe(1, &format!("c{i}"), inc, &[sub("a", 1)]);
    }
    let before = bytes(&rig.state).len();
    rig.publish(1, message("a", &"x".repeat(10_000), 1));
    assert!(bytes(&rig.state).len() < before + 12_000);
}

#[test]
fn every_damaged_byte_of_a_snapshot_is_detected() {
    let good = bytes(&sample());
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        assert!(State::read(&mut bad.as_slice(), Arc::default()).is_err(), "byte {at}");
    }
}

#[test]
fn a_snapshot_cut_short_is_an_error() {
    let good = bytes(&sample());
    for len in 0..good.len() {
        assert!(State::read(&mut &good[..len], Arc::default()).is_err(), "{len} bytes");
    }
}

#[test]
fn the_error_names_a_newer_snapshot_format() {
    let mut newer = bytes(&sample());
    newer[8] = 3;
    let error = State::read(&mut newer.as_slice(), Arc::default()).expect_err("newer");
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
    assert!(error.to_string().contains("version 3"), "{error}");
}

#[test]
fn a_snapshot_is_read_to_its_end_and_not_beyond() {
    let mut more = bytes(&sample());
    more.extend(b"next");
    let mut from = more.as_slice();
    State::read(&mut from, Arc::default()).expect("a snapshot");
    assert_eq!(from, b"next");
}
