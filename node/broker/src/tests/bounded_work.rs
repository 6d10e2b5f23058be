//! Neither subscriptions nor the number of connections make one log entry expensive.

use auth::Banned;
use session::testing::encoded;
use state::Change;
use state::limits::FAN_OUT_MAX;

use super::bench::QUEUE_COMMANDS;
use super::*;
use crate::log::APPLY_MS_MAX;
use crate::pacing::{BYTES_MIN, Cost, PERMITS_MIN, UNCONFIRMED_MAX};
use crate::publish::Request;
use crate::publish::turn::TURN_WEIGHT;
use crate::subscribe::crowds::CrowdReporter;

/// Subscribes to filters of distinct shapes of 16 levels. Returns how many subscriptions the client has afterwards.
async fn overlap(bench: &mut Bench, client: &mut Client, numbers: std::ops::Range<usize>) -> usize {
    let filter = |bits: usize| {
        let levels: Vec<_> = (0..13).map(|at| if bits >> at & 1 == 1 { "+" } else { "a" }).collect();
        format!("+/+/+/{}", levels.join("/"))
    };
    let filters: Vec<String> = numbers.map(filter).collect();
    client.send(&subscribe_packet(&filters));
    bench.settle().await;
    assert_eq!(client.take().len(), 1, "a SUBACK");
    bench.broker(A).subscriptions.clean_subscription_count(&client.conn)
}

#[tokio::test]
async fn clean_sessions_have_a_quota_of_shapes_that_ends_with_them() {
    let mut bench = Bench::without_network(1).await;
    let mut first = bench.client(A, "c", 0).await;
    assert_eq!(overlap(&mut bench, &mut first, 0..1_000).await, 256);
    first.unsubscribe("+/+/+/a/a/a/a/a/a/a/a/a/a/a/a/a");
    assert_eq!(first.take().len(), 1, "an UNSUBACK");
    assert_eq!(overlap(&mut bench, &mut first, 500..510).await, 256);
    first.lose();
    bench.settle().await;
    let mut second = bench.client(A, "c", 0).await;
    assert_eq!(overlap(&mut bench, &mut second, 1_000..1_300).await, 256);
}

fn waiting_payloads(bench: &Bench) -> Vec<String> {
    let payload =
        |command: &Command| Some(String::from_utf8_lossy(command.published()?.payload()).into_owned());
    bench.waiting(A).iter().filter_map(payload).collect()
}

#[tokio::test]
async fn publishes_with_a_large_fan_out_are_paced_and_take_turns() {
    const SUBSCRIBERS: usize = 512;
    const WINDOW: usize = FAN_OUT_MAX / SUBSCRIBERS;
    let mut bench = Bench::without_network(1).await;
    let mut crowd = Vec::new();
    for n in 0..SUBSCRIBERS {
        crowd.push(bench.subscriber(A, &n.to_string(), 0, "all", Q0).await);
    }
    let (mut greedy, mut modest) = (bench.client(A, "greedy", 0).await, bench.client(A, "modest", 0).await);
    let mut bystander = bench.client(A, "bystander", 0).await;
    let sent: Vec<String> = (0..2 * WINDOW + 1).map(|n| n.to_string()).collect();
    sent.iter().for_each(|payload| _ = greedy.retain("all", payload, Q1));
    modest.retain("all", "modest", Q1);
    bystander.retain("own", "bystander", Q1);
    assert_eq!(waiting_payloads(&bench), [&sent[..WINDOW], &["bystander".to_owned()]].concat());

    let index = bench.commit(A);
    bench.apply(A, index);
    eventually(|| !bench.waiting(A).is_empty()).await;
    let next = waiting_payloads(&bench);
    assert_eq!((next.len(), next[1].as_str()), (WINDOW, "modest"));

    bench.settle().await;
    assert_eq!((greedy.take().len(), modest.take().len()), (sent.len(), 1));
    let got = crowd[0].take();
    let payloads = got.iter().filter_map(|packet| packet.split(' ').nth(2));
    assert_eq!(payloads.filter(|payload| *payload != "modest").collect::<Vec<_>>(), sent);
}

/// Subscribes clean clients to `all`, so that [`CROWD_WINDOW`] publishes fill the window.
async fn crowd(bench: &mut Bench) -> Vec<Client> {
    let mut crowd = Vec::new();
    for n in 0..FAN_OUT_MAX / CROWD_WINDOW {
        crowd.push(bench.subscriber(A, &n.to_string(), 0, "all", Q0).await);
    }
    crowd
}

const CROWD_WINDOW: usize = 32;

/// A [`crowd`] on A that B knows of, and a publisher on B.
async fn remote_crowd() -> (Bench, Vec<Client>, Client) {
    let mut bench = Bench::start(2).await;
    let crowd = crowd(&mut bench).await;
    let publisher = bench.client(B, "publisher", 0).await;
    CrowdReporter::default().report(&bench.broker(A).node, &bench.broker(A).index);
    eventually(|| bench.broker(B).dispatcher.fan_out("all") >= crowd.len() * 4 / 5).await;
    eventually(|| bench.node(B).forwarder.is_connected(A)).await;
    (bench, crowd, publisher)
}

#[tokio::test]
async fn forwards_to_another_nodes_crowd_are_paced_and_keep_their_order() {
    for qos in [Q0, Q1] {
        let (mut bench, mut crowd, mut publisher) = remote_crowd().await;
        let sent: Vec<String> = (0..3 * CROWD_WINDOW).map(|n| n.to_string()).collect();
        sent.iter().for_each(|payload| _ = publisher.publish("all", payload, qos));
        assert!(bench.node(B).forwarder.stats().sent < 2 * CROWD_WINDOW as u64);
        let got = crowd[0].wait(sent.len()).await;
        assert_eq!(got.iter().filter_map(|packet| packet.split(' ').nth(2)).collect::<Vec<_>>(), sent);

        bench.declare_down(B, A, 1);
        bench.settle().await;
        assert_eq!(bench.broker(B).dispatcher.fan_out("all"), 0);
    }
}

#[tokio::test]
async fn a_crowd_that_cannot_be_reached_does_not_stop_local_subscribers() {
    let (mut bench, _crowd, mut publisher) = remote_crowd().await;
    let mut local = bench.subscriber(B, "local", 0, "all", Q0).await;
    bench.proxy(A).hold();
    (0..2 * CROWD_WINDOW).for_each(|_| _ = publisher.publish("all", "x", Q0));
    let mut received = 0;
    eventually(|| {
        bench.broker(B).publisher.direct_pacer.write_off_stuck();
        received += local.take().len();
        received == 2 * CROWD_WINDOW
    })
    .await;
}

#[tokio::test]
async fn a_node_does_not_outrun_the_one_with_the_subscribers_nor_wait_for_a_failed_one() {
    const SENT: usize = 6 * CROWD_WINDOW;
    let (mut bench, crowd, mut publisher) = remote_crowd().await;
    let logged = |bench: &Bench| bench.commands().filter_map(Command::published).count();
    tokio::time::pause();
    bench.node_mut(A).paused = true;
    (0..SENT).for_each(|_| _ = publisher.retain("all", "x", Q0));
    bench.settle().await;
    assert!(logged(&bench) * crowd.len() <= 2 * UNCONFIRMED_MAX, "{}", logged(&bench));
    for _ in 0..6 {
        tokio::time::advance(std::time::Duration::from_secs(1)).await;
        bench.settle().await;
    }
    assert_eq!(logged(&bench), SENT);
}

fn publish_as_operator(bench: &Bench, topic: &str, payload: &str) {
    let message = mqtt::Message {
        content: mqtt::Content::new(topic, payload.as_bytes(), &[], ""),
        qos: Q1,
        retain: false,
        expires_at_ms: 0,
    };
    drop(bench.broker(A).publisher.publish_as_operator(Arc::new(message)));
}

#[tokio::test]
async fn an_operators_publishes_are_paced_and_keep_their_order() {
    let mut bench = Bench::without_network(1).await;
    let _crowd = crowd(&mut bench).await;
    let sent: Vec<String> = (0..=CROWD_WINDOW).map(|n| n.to_string()).collect();
    sent.iter().for_each(|payload| publish_as_operator(&bench, "all", payload));
    publish_as_operator(&bench, "nobody", "cheap");
    assert_eq!(waiting_payloads(&bench), sent[..CROWD_WINDOW]);

    let index = bench.commit(A);
    bench.apply(A, index);
    eventually(|| !bench.waiting(A).is_empty()).await;
    assert_eq!(waiting_payloads(&bench), [sent[CROWD_WINDOW].as_str(), "cheap"]);
}

#[tokio::test]
async fn expensive_connects_and_disconnects_wait_but_a_will_is_discarded_at_once() {
    let mut bench = Bench::without_network(1).await;
    let _crowd = crowd(&mut bench).await;
    let connect = |client_id| Connect { client_id, clean_start: false, ..Connect::new(Version::V5) };
    let will = || mqtt::Will {
        topic: "all",
        payload: b"gone",
        qos: Q0,
        retain: false,
        delay_s: 0,
        expiry_s: None,
        properties: Default::default(),
    };
    let mut lost = bench.connected(A, &Connect { will: Some(will()), ..connect("lost") }).await;
    let mut polite = bench.connected(A, &Connect { will: Some(will()), ..connect("polite") }).await;
    let mut large = bench.client(A, "large", KEPT).await;
    for n in 0..64 {
        large.subscribe(&format!("own/{n}"), Q1);
        bench.settle().await;
        large.take();
    }

    (0..CROWD_WINDOW).for_each(|_| publish_as_operator(&bench, "all", "filler"));
    lost.lose();
    large.lose();
    let mut resumed = bench.dial(A, &Connect { session_expiry_s: KEPT, ..connect("large") });
    polite.send(&[0xe0, 0]);
    polite.lose();
    let _bystander = bench.dial(A, &connect("bystander"));
    let client = |command: &Command| match command {
        Command::Release(release) => Some(format!("-{}", release.client)),
        Command::Disconnecting { client, .. } => Some(format!("!{client}")),
        Command::Claim(claim) => Some(format!("+{}", claim.client)),
        _ => None,
    };
    assert_eq!(bench.waiting(A).iter().filter_map(client).collect::<Vec<_>>(), ["!polite", "+bystander"]);

    let before = bench.commands().count();
    bench.settle().await;
    let applied: Vec<_> = bench.commands().skip(before).filter_map(client).collect();
    assert_eq!(applied, ["!polite", "+bystander", "-large", "+large", "-lost", "-polite"]);
    assert_eq!(resumed.take(), ["CONNACK 00"]);
    assert_eq!(bench.broker(A).state().seen().wills_published, 1);
}

#[tokio::test]
async fn connects_and_disconnects_that_many_watch_are_paced() {
    let mut bench = Bench::without_network(1).await;
    let mut watchers = Vec::new();
    for n in 0..FAN_OUT_MAX / CROWD_WINDOW {
        watchers.push(bench.client(A, &format!("watcher-{n}"), 0).await);
    }
    let mut leavers = Vec::new();
    for n in 0..2 * CROWD_WINDOW {
        leavers.push(bench.client(A, &n.to_string(), 0).await);
    }
    watchers.iter_mut().for_each(|watcher| _ = watcher.subscribe("$presence/clients/+", Q0));
    bench.settle().await;
    watchers[0].take();

    leavers.iter_mut().for_each(Client::lose);
    let mut newcomer = bench.dial(A, &Connect { client_id: "newcomer", ..Connect::new(Version::V5) });
    assert_eq!(bench.waiting(A).len(), CROWD_WINDOW);
    bench.settle().await;
    assert_eq!(newcomer.take(), ["CONNACK 00"]);
    assert_eq!(watchers[0].take().len(), leavers.len() + 1);
}

fn subscribe_packet(filters: &[String]) -> Vec<u8> {
    let options = SubOptions::default();
    let filters: Vec<_> = filters.iter().map(|filter| SubscribeFilter { filter, options }).collect();
    encoded(|out| encode::subscribe(out, Version::V5, 1, 0, &filters).expect("fits"))
}

/// The subscriptions that the commands in the proposer's queue add or remove.
fn waiting_filters(bench: &Bench) -> usize {
    let filters = |command: &Command| match command {
        Command::RouteAdd { .. } | Command::RouteRemove { .. } => 1,
        Command::Subscribe { subscriptions, .. } => subscriptions.len(),
        Command::Unsubscribe { filters, .. } => filters.len(),
        _ => 0,
    };
    bench.waiting(A).iter().map(filters).sum()
}

#[tokio::test]
async fn changes_of_many_subscriptions_wait_for_their_turn_in_order() {
    let filters: Vec<String> = (0..10).map(|n| format!("own/{n}")).collect();
    let fill_window =
        |bench: &Bench| (0..CROWD_WINDOW).for_each(|_| publish_as_operator(bench, "all", "filler"));
    let mut bench = Bench::without_network(1).await;
    let _crowd = crowd(&mut bench).await;
    for (name, expiry_s) in [("clean", 0), ("persistent", KEPT)] {
        let mut fleet = bench.client(A, name, expiry_s).await;
        let mut bystander = bench.client(A, &format!("{name}-bystander"), expiry_s).await;
        fill_window(&bench);
        fleet.send(&subscribe_packet(&filters));
        fleet.unsubscribe("own/0");
        bystander.subscribe(name, Q0);
        assert_eq!(waiting_filters(&bench), 1, "{name}");

        let mut answers = Vec::new();
        for _ in 0..3 {
            bench.settle().await;
            answers.extend(fleet.take());
        }
        let clean = bench.broker(A).subscriptions.clean_subscription_count(&fleet.conn);
        let persistent = bench.broker(A).state().sessions().subscriptions(name).len();
        assert_eq!((answers.len(), clean + persistent), (2, 9), "{name}: {answers:?}");

        fill_window(&bench);
        let before = bench.broker(A).subscriptions.local_filters();
        fleet.lose();
        assert_eq!(bench.broker(A).subscriptions.local_filters(), before);
        bench.settle().await;
        assert_eq!(bench.broker(A).subscriptions.local_filters(), before - clean);
    }
}

/// A payload that fills the window of a saturated log.
fn picture(name: &str) -> String {
    format!("{name} {}", "x".repeat(BYTES_MIN))
}

fn waiting_names(bench: &Bench) -> Vec<String> {
    waiting_payloads(bench).iter().filter_map(|payload| payload.split(' ').next()).map(String::from).collect()
}

#[tokio::test]
async fn large_publishes_take_turns_at_a_saturated_log_and_small_ones_overtake_them() {
    let mut bench = Bench::without_network(1).await;
    let (mut camera, mut phone) = (bench.client(A, "camera", 0).await, bench.client(A, "phone", 0).await);
    let mut switch = bench.client(A, "switch", 0).await;
    bench.saturate(A);
    camera.retain("camera", &picture("first"), Q1);
    phone.retain("phone", &picture("photo"), Q1);
    phone.retain("phone", "caption", Q1);
    switch.retain("lamp", "on", Q1);
    assert_eq!(waiting_names(&bench), ["first", "on"]);

    let index = bench.commit(A);
    bench.apply(A, index);
    eventually(|| bench.waiting(A).len() == 2).await;
    assert_eq!(waiting_names(&bench), ["photo", "caption"]);
    bench.settle().await;
    assert_eq!((camera.take().len(), phone.take().len(), switch.take().len()), (1, 2, 1));
}

#[tokio::test]
async fn owners_share_the_log_by_bytes_and_not_by_commands() {
    let mut bench = Bench::without_network(1).await;
    let (mut camera, mut sensor) = (bench.client(A, "camera", 0).await, bench.client(A, "sensor", 0).await);
    let mut filler = bench.client(A, "filler", 0).await;
    bench.saturate(A);
    filler.retain("filler", &picture("filler"), Q1);
    camera.retain("camera", &picture("picture"), Q1);
    let reading = format!("reading {}", "x".repeat(BYTES_MIN / 10));
    (0..3).for_each(|_| _ = sensor.retain("sensor", &reading, Q1));

    let index = bench.commit(A);
    bench.apply(A, index);
    eventually(|| bench.waiting(A).len() == 4).await;
    assert_eq!(waiting_names(&bench), ["reading", "reading", "reading", "picture"]);
}

#[tokio::test]
async fn many_small_publishes_cannot_fill_the_proposers_queue() {
    const CLIENTS: usize = 200;
    const EACH: usize = 60;
    let mut bench = Bench::without_network(1).await;
    let mut clients = Vec::new();
    for n in 0..CLIENTS {
        clients.push(bench.client(A, &n.to_string(), 0).await);
    }
    bench.saturate(A);
    for client in &mut clients {
        (0..EACH).for_each(|n| _ = client.retain("t", &n.to_string(), Q1));
    }
    assert!(bench.waiting(A).len() < QUEUE_COMMANDS / 10, "{}", bench.waiting(A).len());

    while bench.commands().filter_map(Command::published).count() < CLIENTS * EACH {
        eventually(|| !bench.waiting(A).is_empty()).await;
        let index = bench.commit(A);
        bench.apply(A, index);
    }
    let of_last =
        bench.commands().filter_map(Command::published).filter(|message| message.publisher() == "199");
    let payloads: Vec<_> = of_last.map(|message| String::from_utf8_lossy(message.payload())).collect();
    assert_eq!(payloads, (0..EACH).map(|n| n.to_string()).collect::<Vec<_>>());
}

#[tokio::test]
async fn the_publishes_of_a_closed_connection_keep_their_turn_and_precede_its_successor() {
    for (qos, disconnects) in [(Q0, false), (Q0, true), (Q1, false), (Q1, true)] {
        let mut bench = Bench::without_network(1).await;
        let mut other = bench.client(A, "other", 0).await;
        let mut camera = bench.client(A, "camera", 0).await;
        let before = bench.commands().count();
        bench.saturate(A);
        other.retain("other", &picture("other"), Q1);
        camera.retain("picture", &picture("picture"), qos);
        camera.retain("second", &picture("second"), qos);
        if disconnects {
            camera.send(&[0xe0, 0]);
        }
        camera.lose();
        let mut next = bench.dial(A, &Connect { client_id: "camera", ..Connect::new(Version::V5) });
        assert_eq!(bench.waiting(A).len(), 1);

        bench.settle().await;
        let name = |command: &Command| match command {
            Command::Release(_) => Some("release".to_owned()),
            Command::Claim(_) => Some("claim".to_owned()),
            _ => Some(command.published()?.topic().to_string()),
        };
        let applied: Vec<_> = bench.commands().skip(before).filter_map(name).collect();
        assert_eq!(applied, ["other", "picture", "second", "release", "claim"], "{qos:?} {disconnects}");
        assert!(bench.broker(A).state().retained().get("second").is_some());
        assert_eq!(next.take(), ["CONNACK 00"]);
    }
}

#[tokio::test]
async fn a_retained_message_that_waits_for_its_turn_does_not_follow_a_takeover() {
    let mut bench = Bench::without_network(2).await;
    let (mut other, mut old) = (bench.client(A, "other", 0).await, bench.client(A, "device", 0).await);
    bench.saturate(A);
    other.retain("other", &picture("other"), Q1);
    old.retain("status", &picture("old"), Q0);
    let _new = bench.dial(B, &Connect { client_id: "device", ..Connect::new(Version::V5) });
    let index = bench.commit(B);
    bench.apply(A, index);
    assert!(old.is_closed());
    bench.settle().await;
    assert!(bench.broker(A).state().retained().get("status").is_none());
}

#[tokio::test]
async fn a_ban_visits_only_the_connections_with_an_equivalent_name() {
    let mut bench = Bench::without_network(1).await;
    let mut clients = Vec::new();
    for name in ["caf\u{e9}", "cafe\u{301}", "cafe", "other"] {
        clients.push(bench.client(A, name, 0).await);
    }
    assert_eq!(bench.broker(A).clients().named("caf\u{e9}").len(), 2);
    assert!(bench.broker(A).clients().named("a new user").is_empty());
    let ban = Change::Ban { banned: Banned::Client("caf\u{e9}".into()), reason: "test".into(), for_ms: None };
    bench.outcome(A, Command::Settings(ban)).await;
    let closed: Vec<bool> = clients.iter().map(|client| client.conn.is_closing()).collect();
    assert_eq!(closed, [true, true, false, false]);
}

#[tokio::test]
async fn publishes_with_a_modest_fan_out_are_paced_once_they_add_up() {
    const SUBSCRIBERS: usize = 60;
    let mut bench = Bench::without_network(1).await;
    let mut room = Vec::new();
    for n in 0..SUBSCRIBERS {
        room.push(bench.subscriber(A, &n.to_string(), 0, "room", Q0).await);
    }
    let mut publisher = bench.client(A, "publisher", 0).await;
    (0..500).for_each(|_| _ = publisher.retain("room", "x", Q0));
    assert!(bench.waiting(A).len() <= 2 * FAN_OUT_MAX.div_ceil(SUBSCRIBERS), "{}", bench.waiting(A).len());
    bench.settle().await;
    assert_eq!(room[0].take().len(), 500);
}

#[tokio::test]
async fn clients_that_publish_to_a_crowd_and_leave_cannot_exceed_the_buffers() {
    let mut bench = Bench::without_network(1).await;
    let _crowd = crowd(&mut bench).await;
    let mut clients = Vec::new();
    for n in 0..100 {
        clients.push(bench.client(A, &format!("hasty-{n}"), 0).await);
    }
    let memory = bench.broker(A).node.memory.clone();
    memory.set_limit(2_000_000);
    for client in &mut clients {
        client.retain("all", &"x".repeat(15_000), Q0);
        client.conn.publish_order().lock().get_or_insert_default().disconnect();
        client.lose();
    }
    assert!((400_000..=500_000).contains(&memory.usage().of(accounting::Category::Inbound)));
}

#[tokio::test]
async fn a_large_message_for_many_costs_its_event_loop_nothing_and_keeps_its_order() {
    let mut bench = Bench::without_network(1).await;
    let mut crowd = crowd(&mut bench).await;
    let mut camera = bench.client(A, "camera", 0).await;
    let payload = format!("picture {}", "x".repeat(40_000));
    let publication = session::testing::publication("all", payload.as_bytes(), Q0, 0);
    assert_eq!(
        bench.broker(A).publisher.route(Request {
            conn: &camera.conn,
            publication: &publication,
            ticket: None,
            packet_id: 0,
            link: None
        }),
        0
    );
    camera.publish("all", "caption", Q1);
    assert_eq!(camera.wait(1).await, ["PUBACK 1 00"]);
    let got = crowd[0].wait(2).await;
    assert!(got[0].contains("picture") && got[1].contains("caption"));
}

#[tokio::test]
async fn a_planned_stop_waits_for_the_publishes_of_closed_connections() {
    let (bench, mut crowd, mut publisher) = remote_crowd().await;
    (0..2 * CROWD_WINDOW).for_each(|_| _ = publisher.publish("all", "x", Q0));
    publisher.lose();
    bench.broker(B).finish_paced().await;
    assert_eq!(crowd[0].take().len(), 2 * CROWD_WINDOW);
}

#[tokio::test]
async fn large_forwards_cannot_fill_the_queue_for_a_peer() {
    let mut bench = Bench::start(2).await;
    let _reader = bench.subscriber(B, "reader", 0, "t", Q0).await;
    let mut cameras = Vec::new();
    for n in 0..100 {
        cameras.push(bench.client(A, &n.to_string(), 0).await);
    }
    eventually(|| bench.node(A).forwarder.is_connected(B)).await;
    cameras.iter_mut().for_each(|camera| _ = camera.publish("t", &"x".repeat(100_000), Q1));
    assert!(bench.node(A).forwarder.stats().queued_bytes < 5 << 20);
    for camera in &mut cameras {
        assert_eq!(camera.wait(1).await, ["PUBACK 1 00"]);
    }
}

#[tokio::test]
async fn commands_that_look_cheap_are_paced_by_their_measured_time() {
    let mut bench = Bench::without_network(1).await;
    let _crowd = crowd(&mut bench).await;
    let (mut greedy, mut modest) = (bench.client(A, "greedy", 0).await, bench.client(A, "modest", 0).await);
    bench.set_apply_ms(A, APPLY_MS_MAX);
    (0..2 * CROWD_WINDOW).for_each(|_| publish_as_operator(&bench, "all", "wide"));
    modest.retain("t", "overtakes", Q1);
    assert_eq!(waiting_payloads(&bench).pop().as_deref(), Some("overtakes"));

    (0..900).for_each(|_| _ = greedy.retain("t", "greedy", Q1));
    assert_eq!(waiting_payloads(&bench).len(), CROWD_WINDOW + PERMITS_MIN);
    (0..20).for_each(|_| _ = modest.retain("t", "modest", Q1));
    bench.settle().await;
    assert_eq!((greedy.take().len(), modest.take().len()), (900, 21));
    let log: Vec<_> = bench.commands().filter_map(Command::published).collect();
    let last = log.iter().rposition(|message| *message.payload() == *b"modest").expect("published");
    assert!(last < PERMITS_MIN + 3 * TURN_WEIGHT / Cost::of_command(0, 0).weight(), "{last}");
}

#[tokio::test]
async fn a_single_publish_overtakes_the_turns_of_clients_that_flood_small_ones() {
    const SENSORS: usize = 20;
    let mut bench = Bench::without_network(1).await;
    let mut alarm = bench.client(A, "alarm", 0).await;
    let mut sensors = Vec::new();
    for n in 0..SENSORS {
        sensors.push(bench.client(A, &n.to_string(), 0).await);
    }
    bench.set_apply_ms(A, APPLY_MS_MAX);
    for sensor in &mut sensors {
        (0..200).for_each(|_| _ = sensor.retain("t", "reading", Q1));
    }
    alarm.retain("t", "alarm", Q1);
    bench.settle().await;
    assert!(sensors.iter_mut().all(|sensor| sensor.take().len() == 200));
    let mut log = bench.commands().filter_map(Command::published);
    let at = log.position(|message| *message.payload() == *b"alarm").expect("published");
    assert!(at <= PERMITS_MIN + 2 * SENSORS, "{at}");
}

#[tokio::test]
async fn large_wills_reach_the_store_a_few_megabytes_at_a_time() {
    let mut bench = Bench::without_network(1).await;
    bench.subscriber(A, "offline", KEPT, "wills", Q1).await.lose();
    let (payload, mut clients) = (vec![0; 60_000], Vec::new());
    for n in 0..100 {
        let will = mqtt::Will {
            topic: "wills",
            payload: &payload,
            qos: Q1,
            retain: false,
            delay_s: 0,
            expiry_s: None,
            properties: Default::default(),
        };
        let connect = Connect { client_id: &n.to_string(), will: Some(will), ..Connect::new(Version::V5) };
        clients.push(bench.connected(A, &connect).await);
    }
    clients.iter_mut().for_each(Client::lose);
    let bytes = bench.waiting(A).len() * payload.len();
    assert!((1..3 << 20).contains(&bytes), "{bytes}");
}

#[tokio::test]
async fn a_held_publish_pays_for_listing_its_recipients_and_a_retained_one_lists_none() {
    const GROUPS: usize = 100;
    let mut bench = Bench::without_network(1).await;
    let mut member = bench.client(A, "member", 0).await;
    member.send(&subscribe_packet(&(0..GROUPS).map(|n| format!("$share/{n}/all")).collect::<Vec<_>>()));
    bench.settle().await;
    let mut client = bench.client(A, "publisher", 0).await;
    // The next publishes wait until this one is applied.
    client.retain("first", "x", Q0);
    let work = [false, true].map(|retain| {
        let publication = mqtt::Publication { retain, ..session::testing::publication("all", b"x", Q0, 0) };
        bench.broker(A).publisher.route(Request {
            conn: &client.conn,
            publication: &publication,
            ticket: None,
            packet_id: 0,
            link: None,
        })
    });
    assert_eq!(work, [GROUPS, 0]);
}
