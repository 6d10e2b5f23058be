//! Limits on what a client may send, receive and store: they are announced, enforced with a reason code, and exact.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster_tests::cluster::Cluster;
use cluster_tests::login::{self, QUOTA_EXCEEDED};
use cluster_tests::mqtt::{
    Ack, AckKind, Client, Error, Options, Packet, Prop, Props, Publish, Version, prop, subscribe,
};
use cluster_tests::wait::eventually;
use cluster_tests::{fresh, http};

const SOON: Duration = Duration::from_secs(20);

/// Time for the largest packets, with an unoptimised node on a machine that also runs other tests.
const LARGE: Duration = Duration::from_secs(120);

const TOPIC_FILTER_INVALID: u8 = 0x8f;
const PACKET_TOO_LARGE: u8 = 0x95;
const UNSPECIFIED_ERROR: u8 = 0x80;

/// Connects. Tries again while the node has no lease, as on an overloaded machine.
fn connect(to: SocketAddr, options: &Options) -> Client {
    login::connect(to, options).expect("connects")
}

/// Publishes and returns the code of PUBACK or PUBREC. Tries again while the node cannot acknowledge.
fn taken(client: &mut Client, topic: &str, payload: impl AsRef<[u8]>, qos: u8, retain: bool) -> u8 {
    eventually("a node that acknowledges", SOON, || {
        let code = client.publish_with(topic, payload.as_ref(), qos, retain, Props::default());
        Some(code.expect("an acknowledgement")).filter(|code| *code != UNSPECIFIED_ERROR)
    })
}

fn with_packets_of(bytes: usize) -> Cluster {
    Cluster::start_with(3, &format!("[limits]\nmax_packet_size_bytes = {bytes}\n"))
}

/// A payload that gives the 5.0 PUBLISH exactly this size.
fn payload(packet: usize, topic: &str, qos: u8) -> Vec<u8> {
    let id = if qos > 0 { 2 } else { 0 };
    let len = packet - 5 - 2 - topic.len() - id - 1;
    (0..len).map(|n| (n / 7 % 251) as u8).collect()
}

/// Publishes and completes the handshake, however long it takes. Tries again while the node cannot acknowledge.
fn publish(client: &mut Client, topic: &str, payload: &[u8], qos: u8) {
    while publish_once(client, topic, payload, qos) == UNSPECIFIED_ERROR {}
}

fn publish_once(client: &mut Client, topic: &str, payload: &[u8], qos: u8) -> u8 {
    let id = if qos > 0 { client.take_id() } else { 0 };
    let (topic, payload) = (topic.into(), payload.to_vec());
    let message = Publish { topic, payload, qos, retain: false, dup: false, id, props: Props::default() };
    client.send_publish(&message).expect("sent");
    let mut ack = |kind| match client.packet(LARGE).expect("an acknowledgement") {
        Packet::Ack(Ack { kind: found, id: of, code, .. }) if found == kind && of == id => code,
        other => panic!("{other:?}"),
    };
    match qos {
        0 => 0,
        1 => ack(AckKind::PubAck),
        _ => {
            let code = ack(AckKind::PubRec);
            if code == 0 {
                client.send_ack(AckKind::PubRel, id).expect("sent");
                let answer = client.packet(LARGE).expect("a PUBCOMP");
                assert!(matches!(answer, Packet::Ack(Ack { kind: AckKind::PubComp, .. })), "{answer:?}");
            }
            code
        }
    }
}

/// Receives the message. Skips a repeated one from the previous QoS: messages are repeated if a node could not
/// acknowledge.
fn receive(client: &mut Client, expected: &[u8], qos: u8) {
    let got = loop {
        let got = client.recv(LARGE).expect("the message");
        if got.qos + 1 != qos {
            break got;
        }
    };
    assert_eq!((got.qos, got.payload.len()), (qos, expected.len()));
    assert!(got.payload == expected, "as it was sent");
}

/// Resident memory of a node in bytes.
fn memory(cluster: &mut Cluster, node: usize) -> usize {
    let path = format!("/proc/{}/status", cluster.node(node).pid());
    let status = std::fs::read_to_string(path).expect("the process runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("its size");
    line.trim().trim_end_matches(" kB").parse::<usize>().expect("a number") << 10
}

fn term(cluster: &Cluster) -> u64 {
    http::document(cluster.api(1), "/api/v1/cluster")["term"].as_u64().expect("a term")
}

/// Options without keep-alive, for clients that wait for a large packet for long.
fn lasting(name: &str) -> Options {
    Options::v5(&fresh(name)).keep_alive_s(0)
}

/// Sends packets of the maximum size at every QoS: to clean sessions on the publisher's node and on another, and to a
/// persistent session that resumes on a third. With `quiet`, they must not cause an election.
fn largest_packets_pass(size: usize, quiet: bool) {
    let mut cluster = with_packets_of(size);
    let leader = cluster.leader();
    let before = term(&cluster);
    let mut publisher = connect(cluster.mqtt(1), &lasting("pub"));
    assert_eq!(publisher.granted.number(prop::MAXIMUM_PACKET_SIZE), Some(size.min(268_435_455) as u32));

    let topic = fresh("clean");
    let mut clean: Vec<Client> = (1..=2)
        .map(|i| {
            let mut client = connect(cluster.mqtt(i), &lasting("sub"));
            client.subscribe(&[(&topic, 2)]).expect("SUBACK");
            client
        })
        .collect();
    for qos in 0..=2 {
        let began = Instant::now();
        let payload = payload(size, &topic, qos);
        publish(&mut publisher, &topic, &payload, qos);
        clean.iter_mut().for_each(|client| receive(client, &payload, qos));
        println!("QoS {qos}, clean: {:?}", began.elapsed());
    }
    clean.into_iter().for_each(|client| client.disconnect().expect("disconnects"));

    let topic = fresh("durable");
    let options = lasting("session").persistent();
    for qos in if quiet { 1..=2 } else { 2..=2 } {
        let mut session = connect(cluster.mqtt(3), &options);
        session.subscribe(&[(&topic, 2)]).expect("SUBACK");
        session.disconnect().expect("disconnects");
        let began = Instant::now();
        let payload = payload(size, &topic, qos);
        publish(&mut publisher, &topic, &payload, qos);
        println!("QoS {qos}, through the log: {:?}", began.elapsed());
        let mut session = connect(cluster.mqtt(2), &options);
        receive(&mut session, &payload, qos);
        println!("QoS {qos}, to the session: {:?}", began.elapsed());
        cluster.wait_queued(2, &mut session, &options.client_id, 0, LARGE);
        session.disconnect().expect("disconnects");
        // Where page faults are slow, storing the message can outlast the lease, which disconnects the node's clients.
        publisher = connect(cluster.mqtt(1), &lasting("pub"));
    }
    println!("terms {before} to {}", term(&cluster));
    if quiet {
        assert_eq!((term(&cluster), cluster.leader()), (before, leader), "the packets caused an election");
    }

    // The remaining memory is the cache of the last log entries (at most 64 of about 1 MiB, and 8 MiB), each perhaps in
    // a receive buffer of twice its size, and the process itself. No message may remain.
    let most = (2 * (64 + 8) + 112) << 20;
    for i in 1..=3 {
        println!("n{i} holds {} MiB", memory(&mut cluster, i) >> 20);
        eventually("memory to be released", SOON, || (memory(&mut cluster, i) < most).then_some(()));
    }

    // A packet with one more byte is refused after its header.
    let remaining = size - 5 + 1;
    let mut header = vec![0x30];
    header.extend((0..4).map(|n| (remaining >> (7 * n) & 0x7f) as u8 | if n < 3 { 0x80 } else { 0 }));
    if remaining <= 268_435_455 {
        publisher.send(&header).expect("sent");
        let ended = publisher.ending(SOON).expect("closed");
        assert!(matches!(ended, Error::Disconnected(PACKET_TOO_LARGE)), "{ended}");
    }
}

#[test]
#[ignore = "release: takes much memory or disk"]
fn packets_larger_than_messages_between_nodes_pass() {
    // Messages between nodes are at most 64 MiB.
    largest_packets_pass(66 << 20, false);
}

mod timing {
    use super::*;

    /// Runs alone, because it asserts that no node misses a heartbeat.
    #[test]
    #[ignore = "release: takes a minute and 5 GB of memory"]
    fn the_largest_mqtt_packet_passes() {
        largest_packets_pass(268_435_460, true);
    }
}

#[test]
fn connections_beyond_the_accept_rate_wait() {
    let cluster = Cluster::start_with(1, "[limits]\naccept_rate = 20\n");
    let began = Instant::now();
    for _ in 0..60 {
        Client::connect(cluster.mqtt(1), &Options::v5(&fresh("c"))).expect("connects");
    }
    // Three seconds, less the initial burst.
    assert!(began.elapsed() > Duration::from_millis(1_500), "{:?}", began.elapsed());
}

#[test]
fn limits_are_announced() {
    let toml = "[limits]\nmax_packet_size_bytes = 5000\nreceive_maximum = 7\ntopic_alias_maximum = 0\n\
                session_expiry_max_s = 60\nkeep_alive_max_s = 30\n";
    let cluster = Cluster::start_with(1, toml);
    let options = Options::v5(&fresh("c")).persistent();
    let client = connect(cluster.mqtt(1), &options);
    let announced = |id| client.granted.number(id);
    assert_eq!(announced(prop::MAXIMUM_PACKET_SIZE), Some(5000));
    assert_eq!(announced(prop::RECEIVE_MAXIMUM), Some(7));
    assert_eq!(announced(prop::TOPIC_ALIAS_MAXIMUM), None);
    assert_eq!(announced(prop::SESSION_EXPIRY_S), Some(60));
    assert_eq!(announced(prop::SERVER_KEEP_ALIVE_S), Some(30));
    const MAXIMUM_QOS: u8 = 0x24;
    assert_eq!(announced(MAXIMUM_QOS), None, "the default of 2 is not announced");
    // Topic aliases are not allowed.
    let mut client = client;
    let alias = Props::default().with(prop::TOPIC_ALIAS, Prop::U16(1));
    let (topic, payload) = (fresh("t"), b"x".to_vec());
    let message = Publish { topic, payload, qos: 0, retain: false, dup: false, id: 0, props: alias };
    client.send_publish(&message).expect("sent");
    let ended = client.ending(SOON).expect("closed");
    assert!(matches!(ended, Error::Disconnected(0x94)), "{ended}");
}

#[test]
fn subscriptions_are_counted_per_client() {
    let toml = "[limits]\nmax_subscriptions_per_client = 3\nmax_filters_per_subscribe = 5\n";
    let cluster = Cluster::start_with(1, toml);
    for persistent in [false, true] {
        for version in [Version::V311, Version::V5] {
            let refused = if version == Version::V5 { QUOTA_EXCEEDED } else { 0x80 };
            let base = fresh("t");
            let name = |n: usize| format!("{base}/{n}");
            let names: Vec<String> = (0..6).map(name).collect();
            let options = Options::new(version, &fresh("c"));
            let options = if persistent { options.persistent() } else { options };
            let mut client = connect(cluster.mqtt(1), &options);
            let filters: Vec<(&str, u8)> = [0, 1, 0, 2, 3].iter().map(|n| (names[*n].as_str(), 1)).collect();
            let codes = client.subscribe(&filters).expect("SUBACK");
            assert_eq!(codes, [1, 1, 1, 1, refused], "{options:?}");
            let again = [(names[4].as_str(), 1), (names[2].as_str(), 0)];
            assert_eq!(client.subscribe(&again).expect("SUBACK"), [refused, 0]);
            client.unsubscribe(&[&names[0]]).expect("UNSUBACK");
            assert_eq!(client.subscribe(&[(&names[4], 1)]).expect("SUBACK"), [1]);
            // Only granted filters are subscribed.
            let mut publisher = connect(cluster.mqtt(1), &Options::v5(&fresh("p")));
            for n in [3, 0, 4] {
                taken(&mut publisher, &names[n], n.to_string(), 1, false);
            }
            assert_eq!(client.texts(1, SOON).expect("one message"), ["4"]);
            assert!(client.quiet().expect("connected"));
            // A SUBSCRIBE with too many filters is refused as a whole.
            let many: Vec<(&str, u8)> = names.iter().map(|name| (name.as_str(), 1)).collect();
            assert_eq!(client.subscribe(&many).expect("SUBACK"), [refused; 6]);
        }
    }
}

#[test]
fn subscriptions_are_counted_in_a_long_subscribe() {
    let cluster = Cluster::start_with(1, "[limits]\nmax_subscriptions_per_client = 600\n");
    let too_deep = "a/".repeat(200);
    for persistent in [false, true] {
        let base = fresh("t");
        let names: Vec<String> = (0..800).map(|n| format!("{base}/{n}")).collect();
        let mut filters: Vec<(&str, u8)> = names.iter().map(|name| (name.as_str(), 1)).collect();
        filters[300].0 = &too_deep;
        filters[400].0 = &names[0];
        let options = Options::v5(&fresh("c"));
        let options = if persistent { options.persistent() } else { options };
        let mut client = connect(cluster.mqtt(1), &options);
        let codes = client.subscribe(&filters).expect("SUBACK");
        for (n, code) in codes.iter().enumerate() {
            let expected = match n {
                300 => TOPIC_FILTER_INVALID,
                0..602 => 1,
                _ => QUOTA_EXCEEDED,
            };
            assert_eq!(*code, expected, "filter {n}, {options:?}");
        }
        let first: Vec<&str> = names[..300].iter().map(String::as_str).collect();
        client.unsubscribe(&first).expect("UNSUBACK");
        assert_eq!(client.subscribe(&filters[602..]).expect("SUBACK"), [1; 198]);
        let mut publisher = connect(cluster.mqtt(1), &Options::v5(&fresh("p")));
        for n in [299, 300, 301, 799] {
            taken(&mut publisher, &names[n], n.to_string(), 1, false);
        }
        assert_eq!(client.texts(2, SOON).expect("both messages"), ["301", "799"]);
        assert!(client.quiet().expect("connected"));
    }
}

#[test]
fn shared_subscriptions_have_their_own_limit() {
    let cluster = Cluster::start_with(1, "[limits]\nmax_shared_subscriptions_per_client = 2\n");
    for persistent in [false, true] {
        let topic = fresh("t");
        let [a, b, c] = ["a", "b", "c"].map(|name| format!("$share/{name}/{topic}"));
        let options = Options::v5(&fresh("c"));
        let options = if persistent { options.persistent() } else { options };
        let mut client = connect(cluster.mqtt(1), &options);
        let codes = client.subscribe(&[(&a, 1), (&b, 1), (&c, 1), (&topic, 1), (&a, 0)]).expect("SUBACK");
        assert_eq!(codes, [1, 1, QUOTA_EXCEEDED, 1, 0], "{options:?}");
        assert_eq!(client.subscribe(&[(&c, 1), (&b, 0)]).expect("SUBACK"), [QUOTA_EXCEEDED, 0]);
        client.unsubscribe(&[&a]).expect("UNSUBACK");
        assert_eq!(client.subscribe(&[(&c, 1)]).expect("SUBACK"), [1]);
    }
}

#[test]
fn messages_beyond_the_retained_limit_are_refused_or_at_qos_0_only_delivered() {
    let cluster = Cluster::start_with(1, "[limits]\nmax_retained_messages = 1\n");
    let topic = fresh("r");
    let (kept, other) = (format!("{topic}/kept"), format!("{topic}/other"));
    let mut subscriber = connect(cluster.mqtt(1), &Options::v5(&fresh("s")));
    subscriber.subscribe(&[(&format!("{topic}/#"), 2)]).expect("SUBACK");
    let mut v5 = connect(cluster.mqtt(1), &Options::v5(&fresh("p")));
    assert_eq!(taken(&mut v5, &kept, "kept", 1, true), 0);
    for qos in 1..=2 {
        assert_eq!(taken(&mut v5, &other, "refused", qos, true), QUOTA_EXCEEDED);
        let mut v311 = connect(cluster.mqtt(1), &Options::v311(&fresh("p")));
        v311.retain(&other, "refused", qos).expect_err("closed without an acknowledgement");
    }
    v5.retain(&other, "not kept 0", 0).expect("sent");
    let texts = subscriber.texts(2, SOON).expect("the messages that were not refused");
    assert_eq!(texts, ["kept", "not kept 0"]);
    let mut late = connect(cluster.mqtt(1), &Options::v5(&fresh("s")));
    late.subscribe(&[(&format!("{topic}/#"), 2)]).expect("SUBACK");
    assert_eq!(late.texts(1, SOON).expect("one message"), ["kept"]);
    assert!(late.quiet().expect("connected"));
    assert_eq!(taken(&mut v5, &kept, "newer", 1, true), 0);
    assert_eq!(taken(&mut v5, &kept, "", 1, true), 0);
    assert_eq!(taken(&mut v5, &other, "now", 1, true), 0);
}

#[test]
fn a_full_retained_store_is_not_hidden_by_early_acknowledgements() {
    let mut cluster = Cluster::start_with(1, "[limits]\nmax_retained_messages = 1\n");
    cluster.node(1).stop();
    cluster.node(1).set_variable("ROOKERY__LISTENERS__TCP__DURABILITY", "memory");
    cluster.restart(1);
    let mut client = connect(cluster.mqtt(1), &Options::v5(&fresh("p")));
    client.subscribe(&[("kept", 0)]).expect("SUBACK");
    assert_eq!(taken(&mut client, "kept", "1", 1, true), 0);
    // The delivery shows that the message has been applied.
    client.recv(SOON).expect("delivered");
    assert_eq!(taken(&mut client, "other", "2", 1, true), QUOTA_EXCEEDED);
}

#[test]
fn messages_above_the_clients_maximum_packet_size_are_dropped() {
    let cluster = Cluster::start(1);
    for persistent in [false, true] {
        let topic = fresh("t");
        let options = Options::v5(&fresh("c")).prop(prop::MAXIMUM_PACKET_SIZE, Prop::U32(100));
        // One delivery at a time: a dropped message must not occupy the window.
        let options = options.prop(prop::RECEIVE_MAXIMUM, Prop::U16(1));
        let options = if persistent { options.persistent() } else { options };
        let mut client = connect(cluster.mqtt(1), &options);
        client.subscribe(&[(&topic, 2)]).expect("SUBACK");
        let before = cluster.metric(1, "rookery_messages_dropped_total{reason=\"too_large\"}");
        let mut publisher = connect(cluster.mqtt(1), &Options::v5(&fresh("p")));
        for qos in 1..=2 {
            for text in ["small", &"large".repeat(20), &"large".repeat(20), "small again"] {
                taken(&mut publisher, &topic, text, qos, false);
            }
        }
        let texts = client.texts(4, SOON).expect("the small messages");
        assert_eq!(texts, ["small", "small again", "small", "small again"]);
        assert_eq!(cluster.metric(1, "rookery_messages_dropped_total{reason=\"too_large\"}") - before, 4.0);
        if persistent {
            cluster.wait_queued(1, &mut client, &options.client_id, 0, LARGE);
        }
    }
}

#[test]
fn the_deepest_topic_and_filter_work_where_configured() {
    let toml = "[limits]\ntopic_levels = 65535\n";
    let cluster = Cluster::start_with(1, toml);
    let topic = "/".repeat(65_534);
    let filters = [topic.clone(), format!("{}#", "/".repeat(65_534))];
    for (persistent, filter) in [(false, &filters[0]), (true, &filters[1])] {
        let options = Options::v5(&fresh("c"));
        let options = if persistent { options.persistent() } else { options };
        let mut client = connect(cluster.mqtt(1), &options);
        let id = client.take_id();
        client.send(&subscribe(Version::V5, id, &[(filter, 1)], &Props::default())).expect("sent");
        assert_eq!(client.await_suback(id).expect("SUBACK"), [1]);
        let mut publisher = connect(cluster.mqtt(1), &Options::v5(&fresh("p")));
        assert_eq!(taken(&mut publisher, &topic, "deep", 1, false), 0);
        assert_eq!(taken(&mut publisher, &topic, "deep too", 1, true), 0);
        assert_eq!(client.texts(2, SOON).expect("both messages"), ["deep", "deep too"]);
        client.unsubscribe(&[filter]).expect("UNSUBACK");
        assert_eq!(taken(&mut publisher, &topic, "", 1, true), 0);
    }
}
