//! Streams are replayed with an ordinary SUBSCRIBE: from any start, without a gap or a duplicate, on any node.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::ops::Range;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::sync_channel;

use cluster_tests::backlog::{MIB, Series, TIMEOUT, connect, resume, short_log, wait_stored};
use cluster_tests::cluster::{Cluster, PATIENT, cli};
use cluster_tests::mqtt::{AckKind, Client, Error, Options, Packet, Prop, Props, Publish, Version, prop};
use cluster_tests::wait::eventually;
use cluster_tests::{fresh, http, tools};
use serde_json::{Value, json};

use crate::access::CHEAP;
use crate::backlog::succeeds;

/// Creates or replaces what `path` names below `/api/v1/`.
#[track_caller]
pub fn put(api: SocketAddr, path: &str, body: &Value) {
    let (status, answer) = http::put(api, &format!("/api/v1/{path}"), &body.to_string()).expect("an answer");
    assert!((200..300).contains(&status), "{path}: {answer}");
}

#[track_caller]
pub fn get(api: SocketAddr, path: &str) -> Value {
    http::document(api, &format!("/api/v1/{path}"))
}

/// The last user property with this name.
#[track_caller]
pub fn property(message: &Publish, name: &str) -> u64 {
    let found = message.props.user().into_iter().rfind(|(key, _)| *key == name);
    found.and_then(|(_, value)| value.parse().ok()).unwrap_or_else(|| panic!("no {name} in {message:?}"))
}

#[track_caller]
pub fn subscriber(at: SocketAddr, options: &Options, filter: &str, qos: u8) -> Client {
    let mut client = connect(at, options);
    assert_eq!(client.subscribe(&[(filter, qos)]).expect("SUBACK"), [qos], "{filter}");
    client
}

/// The reason code and the Reason String of a refused subscription.
#[track_caller]
pub fn refusal(at: SocketAddr, filter: &str, qos: u8) -> (u8, String) {
    let mut client = connect(at, &Options::v5(&fresh("refused")));
    client
        .send(&cluster_tests::mqtt::subscribe(Version::V5, 1, &[(filter, qos)], &Props::default()))
        .expect("sent");
    match client.packet(TIMEOUT) {
        Ok(Packet::SubAck { codes, props, .. }) => {
            (codes[0], props.text(prop::REASON_STRING).unwrap_or_default().into())
        }
        other => panic!("{other:?}"),
    }
}

/// Publishes each number to `chat/room/NUMBER % 3`.
pub fn chat(at: SocketAddr, numbers: Range<u64>) {
    let mut client = connect(at, &Options::v5("talker"));
    for n in numbers {
        assert_eq!(client.publish(&format!("chat/room/{}", n % 3), n.to_string(), 1).expect("PUBACK"), 0);
    }
}

#[track_caller]
fn assert_receives(client: &mut Client, numbers: impl IntoIterator<Item = u64>, what: &str) {
    let wanted: Vec<String> = numbers.into_iter().map(|n| n.to_string()).collect();
    assert_eq!(client.texts(wanted.len(), TIMEOUT).expect(what), wanted, "{what}");
    assert!(client.quiet().expect("connected"), "{what}");
}

/// The stream `log` of the backlog's topic.
fn stream_of(cluster: &Cluster, backlog: &Series) {
    put(cluster.api(1), "streams/log", &json!({ "filters": [backlog.topic] }));
}

fn timestamp_ms(api: SocketAddr, stream: &str, offset: u64) -> u64 {
    let page = get(api, &format!("streams/{stream}/messages?start=offset:{offset}&limit=1"));
    page["messages"][0]["timestamp_ms"].as_u64().expect("a timestamp")
}

/// A time after every message so far, and before every later one.
pub fn later_time_ms(api: SocketAddr, stream: &str, last_offset: u64) -> u64 {
    let time_ms = timestamp_ms(api, stream, last_offset) + 1;
    let now_ms = || std::time::UNIX_EPOCH.elapsed().expect("a clock").as_millis() as u64;
    eventually("the clock advances", TIMEOUT, || (now_ms() > time_ms).then_some(time_ms))
}

#[test]
fn every_start_replays_into_live_delivery_for_every_kind_of_session() {
    let cluster = Cluster::start_with(3, PATIENT);
    put(cluster.api(1), "streams/chat", &json!({ "filters": ["chat/#"] }));
    chat(cluster.mqtt(2), 0..20);
    let time = format!("@{}", later_time_ms(cluster.api(1), "chat", 19));
    chat(cluster.mqtt(3), 20..30);

    let mut readers = Vec::new();
    for (start, first, step) in [
        ("", 30, 1),
        ("@earliest", 0, 1),
        ("@ago:1h/chat/+/1", 1, 3),
        ("@offset:27", 27, 1),
        ("@last:4", 26, 1),
        ("@last:4/chat/room/1", 19, 3),
        ("@last:2/chat/+/1", 25, 3),
        ("@last:99/chat/room/1", 1, 3),
        (&time, 20, 1),
    ] {
        for kind in 0..12 {
            let options = Options::new([Version::V5, Version::V311][kind % 2], &fresh("reader"));
            let options = if kind % 4 < 2 { options } else { options.persistent() };
            let (filter, qos) = (format!("$stream/chat{start}"), kind as u8 / 4);
            let client = subscriber(cluster.mqtt(1 + kind % 3), &options, &filter, qos);
            readers.push((client, (first..40).step_by(step), format!("{filter} at QoS {qos}, {options:?}")));
        }
    }
    chat(cluster.mqtt(1), 30..40);
    for (client, numbers, what) in &mut readers {
        assert_receives(client, numbers, what);
    }

    for options in [Options::v5("clean"), Options::v5("persistent").persistent()] {
        let mut client = connect(cluster.mqtt(2), &options);
        let start =
            Props::default().with(prop::USER_PROPERTY, Prop::Pair("stream-offset".into(), "last:1".into()));
        assert_eq!(client.subscribe_with(&[("$stream/chat", 1)], &start).expect("SUBACK"), [1]);
        let message = client.recv(TIMEOUT).expect("a message");
        assert_eq!((&*message.topic, property(&message, "offset")), ("chat/room/0", 39));
        assert_eq!(property(&message, "ts"), 1_000 * timestamp_ms(cluster.api(3), "chat", 39));
    }

    for (filter, code, reason) in [
        ("$stream/unknown", 0x8f, "\"unknown\" not found"),
        ("$stream/chat@yesterday", 0x8f, "start position \"yesterday\""),
        ("$stream/chat@2999-01-01T00:00:00Z", 0x8f, "in the future"),
        ("$stream/chat@offset:41", 0x8f, "next offset is 40"),
        ("$stream/chat/room/1", 0x8f, "\"chat/#\""),
        ("$share/g/$stream/chat", 0x83, "shared subscription"),
        ("$exclusive/chat/room/1", 0x83, "exclusive"),
    ] {
        let refused = refusal(cluster.mqtt(1), filter, 1);
        assert!(refused.0 == code && refused.1.contains(reason), "{filter}: {refused:?}");
    }
    assert!(http::delete(cluster.api(1), "/api/v1/streams/chat").expect("an answer").0 < 300);
    assert!(matches!(readers[0].0.ending(TIMEOUT), Ok(Error::Disconnected(0x98))));
}

#[test]
fn slow_readers_fall_back_to_the_store_and_catch_up_with_a_publisher() {
    let cluster = Cluster::start_with(1, &short_log(""));
    let (at, mut backlog) = (cluster.mqtt(1), Series::with_size(1, 2 << 10));
    stream_of(&cluster, &backlog);
    let of_topic = format!("$stream/log/{}", backlog.topic);
    let mut readers =
        [(false, 0, "$stream/log"), (false, 1, &of_topic), (true, 0, &of_topic), (true, 2, "$stream/log")]
            .map(|(is_persistent, qos, filter)| {
                let options = Options::v5(&fresh("slow")).prop(prop::RECEIVE_MAXIMUM, Prop::U16(16));
                subscriber(at, &if is_persistent { options.persistent() } else { options }, filter, qos)
            });
    backlog.publish(at, 6 * MIB);
    let (mut publisher, stored) = (backlog.publisher(at), backlog.published);
    for number in 0..stored + stored / 8 {
        if number < stored && number % 8 == 0 {
            assert_eq!(backlog.try_publish(&mut publisher).expect("PUBACK"), 0);
        }
        readers.iter_mut().for_each(|reader| assert_eq!(backlog.receive(reader), number));
    }
    readers.iter_mut().for_each(|reader| assert!(reader.quiet().expect("connected")));
}

#[test]
fn a_persistent_session_resumes_at_its_place_on_a_node_that_joined_later() {
    let mut cluster = Cluster::start_with(1, &short_log(""));
    let mut backlog = Series::with_size(2, 1 << 10);
    stream_of(&cluster, &backlog);
    backlog.publish(cluster.mqtt(1), 4 * MIB);
    wait_stored(&mut cluster, 1, 2 * MIB);
    let (session, filter) =
        (Options::v5("reader").persistent(), format!("$stream/log@earliest/{}", backlog.topic));
    let mut reader = subscriber(cluster.mqtt(1), &session, &filter, 2);
    backlog.expect(&mut reader, 0..100);
    reader.auto_ack = false;
    let received = reader.crash();

    let new = cluster.add(1);
    succeeds(&cli::leave(cluster.api(1)));
    (1..=2).for_each(|i| cluster.kill9(i));
    cluster.restart(new);
    backlog.publish(cluster.mqtt(new), MIB / 8);
    let mut reader = resume(cluster.mqtt(new), &session);
    reader.received = received;
    // As most clients do after a reconnect.
    assert_eq!(reader.subscribe(&[(&filter, 2)]).expect("SUBACK"), [2]);
    backlog.expect(&mut reader, 100..backlog.published);
    assert!(reader.quiet().expect("connected"));
}

#[test]
fn retention_trims_by_size_and_by_age_and_counts_what_a_reader_has_missed() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    put(api, "streams/chat", &json!({ "filters": ["chat/#"], "max_bytes": 200 }));
    let mut slow =
        subscriber(at, &Options::v5("slow").prop(prop::RECEIVE_MAXIMUM, Prop::U16(1)), "$stream/chat", 1);
    slow.auto_ack = false;
    chat(at, 0..1);
    let held = slow.recv(TIMEOUT).expect("a message");
    chat(at, 1..50);
    let first = eventually("the stream is trimmed", TIMEOUT, || {
        let stream = get(api, "streams/chat");
        stream["first_offset"].as_u64().filter(|_| stream["bytes"].as_u64() <= Some(200))
    });
    assert!((30..49).contains(&first), "{first}");
    assert_receives(
        &mut subscriber(at, &Options::v5("late"), "$stream/chat@offset:0", 1),
        first..50,
        "a trimmed start",
    );

    slow.auto_ack = true;
    slow.send_ack(AckKind::PubAck, held.id).expect("sent");
    let mut received = 1;
    while slow.recv(TIMEOUT).expect("a message").text() != "49" {
        received += 1;
    }
    let dropped = cluster.metric(1, "rookery_messages_discarded_total{reason=\"slow_subscriber\"}");
    assert_eq!(f64::from(received + 1) + dropped, 50.0);

    put(api, "streams/chat", &json!({ "filters": ["chat/#"], "max_age_ms": 1 }));
    eventually("the stream is empty", TIMEOUT, || (get(api, "streams/chat")["messages"] == 0).then_some(()));
}

#[test]
fn lag_includes_what_waits_in_the_queue_of_a_persistent_session() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    put(api, "streams/chat", &json!({ "filters": ["chat/#"] }));
    chat(at, 0..20);
    let mut stalled =
        connect(at, &Options::v5("stalled").persistent().prop(prop::RECEIVE_MAXIMUM, Prop::U16(1)));
    stalled.auto_ack = false;
    stalled.subscribe(&[("$stream/chat@earliest", 1)]).expect("SUBACK");
    stalled.recv(TIMEOUT).expect("a message");
    let lag = |is_connected: bool| {
        eventually("the reader is listed", TIMEOUT, || {
            let reader = get(api, "streams/chat/readers")["readers"][0].clone();
            reader["lag"].as_u64().filter(|_| reader["connected"] == is_connected)
        })
    };
    assert_eq!(lag(true), 20);
    stalled.crash();
    assert_eq!(lag(false), 20);
}

#[test]
fn a_stream_reveals_only_what_a_direct_subscription_would() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    put(api, "streams/chat", &json!({ "filters": ["chat/#"] }));
    chat(at, 0..9);
    put(api, "users/ann", &json!({ "password_hash": CHEAP }));
    let allow = |rules: &[&str]| put(api, "rules", &json!({ "rules": rules }));
    allow(&["deny subscribe chat/room/0", "allow subscribe chat/#", "allow publish #"]);
    let ann = |id: &str| Options::v5(&fresh(id)).user("ann", "password");
    let mut talker = connect(at, &ann("talker"));
    let mut publish = |numbers: Range<u64>| {
        numbers.for_each(|n| {
            _ = talker.publish(&format!("chat/room/{}", n % 3), n.to_string(), 1).expect("PUBACK")
        });
    };
    let mut readers = [ann("clean"), ann("persistent").persistent()].map(|options| {
        let mut reader = subscriber(at, &options, "$stream/chat@last:3", 1);
        assert_receives(&mut reader, [5, 7, 8], "`last` counts only permitted messages");
        reader
    });
    assert_eq!(connect(at, &ann("c")).subscribe(&[("$stream/chat/chat/room/0", 1)]).expect("SUBACK"), [0x87]);
    publish(9..12);
    readers.iter_mut().for_each(|reader| assert_receives(reader, [10, 11], "live messages"));

    allow(&["allow subscribe chat/room/2", "allow publish #"]);
    publish(12..15);
    readers.iter_mut().for_each(|reader| assert_receives(reader, [14], "changed rules"));
    allow(&["deny subscribe $stream/chat", "allow any #"]);
    assert_eq!(connect(at, &ann("c")).subscribe(&[("$stream/chat@earliest", 1)]).expect("SUBACK"), [0x87]);
}

/// A third-party client that prints each payload as a line.
struct Printer(Child);

impl Drop for Printer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Replays from a time, an offset and `last:N` at once, and kills the node of the readers meanwhile.
fn replays_while_its_node_is_killed(command: impl Fn(&[SocketAddr], &str) -> Command) {
    let mut cluster = Cluster::start_with(3, &short_log(""));
    let mut backlog = Series::with_size(1, 1 << 10);
    stream_of(&cluster, &backlog);
    backlog.publish(cluster.mqtt(2), MIB);
    let time_ms = later_time_ms(cluster.api(1), "log", 1_023);
    backlog.publish(cluster.mqtt(2), 6 * MIB);
    let starts = [(time_ms.to_string(), 1_024), ("offset:500".into(), 500), ("last:7000".into(), 168)];
    let mut readers = starts.map(|(start, next)| {
        let mut command = command(&cluster.mqtt_all(), &format!("$stream/log@{start}"));
        let mut printer =
            Printer(command.stdout(Stdio::piped()).spawn().expect("scripts/test-tools clients"));
        // The client blocks on its pipe, so the kill comes in mid-replay.
        let (output, (to, lines)) = (printer.0.stdout.take().expect("a pipe"), sync_channel(0));
        std::thread::spawn(move || {
            BufReader::new(output).lines().map_while(Result::ok).try_for_each(|l| to.send(l))
        });
        (printer, lines, next, next)
    });
    let mut read_to = |backlog: &Series, end: usize| {
        for (_, lines, first, next) in &mut readers {
            while *next < end {
                let number = backlog.number(&lines.recv_timeout(TIMEOUT).expect("another message"));
                // QoS 1 repeats what was in flight.
                assert!((*first..=*next).contains(&number), "{number} instead of {next}");
                *next += usize::from(number == *next);
            }
        }
    };
    read_to(&backlog, 1_500);
    cluster.kill9(1);
    cluster.restart(1);
    backlog.publish(cluster.mqtt(2), MIB);
    read_to(&backlog, backlog.published);
}

#[test]
#[ignore = "release: a third-party client"]
fn mosquitto_sub_replays_while_its_node_is_killed() {
    replays_while_its_node_is_killed(|nodes, filter| {
        let mut command = Command::new("mosquitto_sub");
        command.args(["-V", "311", "-h", &nodes[0].ip().to_string(), "-p", &nodes[0].port().to_string()]);
        command.args(["-c", "-i", &fresh("mosquitto"), "-q", "1", "-t", filter]);
        command
    });
}

#[test]
#[ignore = "release: a third-party client"]
fn mqtt_js_replays_while_its_node_is_killed() {
    replays_while_its_node_is_killed(|nodes, filter| {
        let mut command = tools::node();
        command.arg(tools::script("mqttjs/replay.mjs")).args([&fresh("mqttjs"), filter]);
        command.args(nodes.iter().map(ToString::to_string));
        command
    });
}
