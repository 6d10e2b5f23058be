//! A client's properties do not steer flows, bridges, streams or work queues, and its dead letters do not stall a flow.

use cluster_tests::backlog::{TIMEOUT, connect};
use cluster_tests::cluster::cli::run_json;
use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::http;
use cluster_tests::mqtt::{Client, Options, Prop, Props, Will, prop};
use cluster_tests::wait::eventually;
use serde_json::json;

use crate::flows::{ARRIVES, flow, status};
use crate::streams::{put, subscriber};

fn props(pairs: &[(&str, &str)]) -> Props {
    let pair =
        |(name, value): &(&str, &str)| (prop::USER_PROPERTY, Prop::Pair((*name).into(), (*value).into()));
    Props(pairs.iter().map(pair).collect())
}

fn publish(client: &mut Client, topic: &str, payload: &str, props: Props) {
    assert!(client.publish_with(topic, payload, 1, false, props).expect("PUBACK") < 0x80);
}

/// The id of the cluster, which must announce the key of its seals.
fn cluster_id(cluster: &Cluster) -> String {
    let mut reader = subscriber(cluster.mqtt(1), &Options::v5("sys"), "$SYS/broker/cluster", 0);
    let message = reader.recv(TIMEOUT).expect("the id");
    assert!(!message.props.user().is_empty(), "the cluster announces no key");
    message.text()
}

#[test]
fn a_client_can_neither_skip_nor_block_a_bridge() {
    let config = format!("{PATIENT}\n[flows]\nallowed_networks = [\"127.0.0.0/8\"]\n");
    let [a, b] = [(); 2].map(|()| Cluster::start_with(1, &config));
    let (id_a, id_b) = (cluster_id(&a), cluster_id(&b));
    for (from, to) in [(&a, &b), (&b, &a)] {
        let to = format!("mqtt://{}", to.mqtt(1));
        flow(from.api(1), &["add", "bridge", r#"SELECT payload FROM "t""#, "--to", &to]);
    }
    let mut at_a = subscriber(a.mqtt(1), &Options::v5("reader"), "t", 1);
    let mut at_b = subscriber(b.mqtt(1), &Options::v5("reader"), "t", 1);
    let mut client = connect(a.mqtt(1), &Options::v5("client"));

    // One message in each direction yields authentic seals of both clusters.
    publish(&mut client, "t", "from a", Props::default());
    let sealed_by_a = at_b.recv(ARRIVES).expect("bridged").props;
    publish(&mut connect(b.mqtt(1), &Options::v5("remote")), "t", "from b", Props::default());
    assert_eq!(at_a.recv(ARRIVES).expect("published").text(), "from a");
    let bridged = at_a.recv(ARRIVES).expect("bridged");
    assert_eq!([bridged.text(), at_b.recv(ARRIVES).expect("published").text()], ["from b"; 2]);

    let forgeries = [
        props(&[("rookery-hops", &id_a)]),
        props(&[("rookery-hops", &id_b)]),
        props(&[("rookery-hops", "elsewhere"), ("flow-hops", "8")]),
        props(&sealed_by_a.user()),
        props(&bridged.props.user()),
    ];
    for (number, forged) in forgeries.into_iter().enumerate() {
        let text = number.to_string();
        publish(&mut client, "t", &text, forged);
        // An echo of an earlier message would show up here.
        for reader in [&mut at_a, &mut at_b] {
            assert_eq!(reader.recv(ARRIVES).expect("not skipped").text(), text);
        }
    }

    // A client that sends its messages round and round obtains a seal at the hop limit.
    let mut exhausted = Props::default();
    for round in 0..8 {
        publish(&mut client, "t", &format!("round {round}"), props(&exhausted.user()));
        at_a.recv(ARRIVES).expect("published");
        exhausted = at_b.recv(ARRIVES).expect("bridged").props;
    }
    flow(a.api(1), &["add", "copy", r#"SELECT payload FROM "chat""#, "--to", "topic:out"]);
    let sql = r#"SELECT payload FROM "$events/message_delivered" WHERE topic = 'chat'"#;
    flow(a.api(1), &["add", "receipts", sql, "--to", "topic:out"]);
    let mut outputs = subscriber(a.mqtt(1), &Options::v5("outputs"), "out", 1);
    let _recipient = subscriber(a.mqtt(1), &Options::v5("recipient"), "chat", 1);
    publish(&mut client, "chat", "reused", props(&exhausted.user()));
    assert_eq!(outputs.texts(2, ARRIVES).expect("a copy and a receipt"), ["reused"; 2]);
    // The bridge cannot tell this from a loop, and ends it.
    publish(&mut client, "t", "round 8", props(&exhausted.user()));

    // The bridge's own marks take this message over the remote broker's limit.
    publish(&mut client, "t", "too many properties", props(&[("k", "v"); 1_024]));
    publish(&mut connect(a.mqtt(1), &Options::v5("bystander")), "t", "next", Props::default());
    assert_eq!(at_b.recv(ARRIVES).expect("the bridge is not blocked").text(), "next");
}

#[test]
fn a_forged_hop_count_stops_no_flow_and_no_delivery_event() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, mqtt) = (cluster.api(1), cluster.mqtt(1));
    flow(api, &["add", "first", r#"SELECT payload FROM "in""#, "--to", "topic:between"]);
    flow(api, &["add", "second", r#"SELECT payload FROM "between""#, "--to", "topic:out"]);
    let sql = r#"SELECT payload FROM "$events/message_delivered" WHERE topic = 'chat'"#;
    flow(api, &["add", "receipts", sql, "--to", "topic:out"]);
    let mut reader = subscriber(mqtt, &Options::v5("reader"), "out", 1);
    let _recipient = subscriber(mqtt, &Options::v5("recipient"), "chat", 1);

    let pairs = [("flow-hops", "8"), ("rookery-hops", "elsewhere")];
    let will = Will { props: props(&pairs), ..Will::new("in", "will", 1) };
    let mut client = connect(mqtt, &Options::v5("client").will(will));
    for topic in ["in", "$delayed/1/in", "chat"] {
        publish(&mut client, topic, topic, props(&pairs));
    }
    client.crash();
    let request = json!({ "topic": "in", "payload": "api", "user_properties": pairs });
    assert_eq!(http::post(api, "/api/v1/publish", &request.to_string()).expect("an answer").0, 200);
    let mut texts = reader.texts(5, ARRIVES).expect("all five");
    texts.sort();
    assert_eq!(texts, ["$delayed/1/in", "api", "chat", "in", "will"]);
}

#[test]
fn the_dead_letters_of_one_client_do_not_stall_a_flow_for_others() {
    let cluster = Cluster::start_with(2, &format!("{PATIENT}\n[flows]\nbuffer_bytes = 1048576\n"));
    let (api, bad) = (cluster.api(1), "x".repeat(20_000));
    let name = "cluster";
    let sql = format!(r#"SELECT payload.n AS payload FROM "{name}""#);
    flow(api, &["add", name, &sql, "--to", &format!("topic:{name}/out"), "--guarantee", name]);
    let mut reader = subscriber(cluster.mqtt(1), &Options::v5("reader"), &format!("{name}/out"), 1);
    let mut offender = connect(cluster.mqtt(2), &Options::v5("offender"));
    let mut bystander = connect(cluster.mqtt(1), &Options::v5("bystander"));
    let dead_letters = || status(api, name)["dead_letters"].as_u64().expect("a count");

    // Alone, it is buffered and the limit holds: a quarter of the buffer is 13 of these.
    (0..20).for_each(|_| publish(&mut offender, name, &bad, Props::default()));
    eventually("the flow stalls", ARRIVES, || {
        let status = status(api, name);
        (status["dead_letters"] == 13 && status["last_error"].to_string().contains("their limit"))
            .then_some(())
    });
    let mut accepted = 20;
    publish(&mut bystander, name, r#"{"n":1}"#, Props::default());
    assert_eq!(reader.recv(ARRIVES).expect("the flow resumes").text(), "1");

    eventually("the offender is refused", ARRIVES, || {
        // A dead letter also counts as backlog until it is acknowledged.
        (status(api, name)["waiting"] == 0).then_some(())?;
        let is_refused = offender.publish(name, &bad, 1).expect("PUBACK") == 0x97;
        accepted += u64::from(!is_refused);
        is_refused.then_some(())
    });
    assert!(accepted >= 50, "refused after {accepted} messages, before the queue was full");
    assert_eq!(offender.publish(&format!("$delayed/1/{name}"), &bad, 1).expect("PUBACK"), 0x97);
    publish(&mut offender, "elsewhere", &bad, Props::default());
    publish(&mut bystander, name, "also bad", Props::default());
    eventually("nothing is lost", ARRIVES, || (dead_letters() == accepted + 1).then_some(()));

    let purge = run_json(api, &["queue", "dead", "purge", &format!("flow:{name}"), "--all", "--yes"], "");
    assert_eq!(purge.code, Some(0), "{purge:?}");
    eventually("the offender is accepted", ARRIVES, || {
        (offender.publish(name, r#"{"n":2}"#, 1).expect("PUBACK") < 0x80).then_some(())
    });
    assert_eq!(reader.recv(ARRIVES).expect("delivered").text(), "2");
}

#[test]
fn a_node_flow_drops_the_failed_rows_of_an_offender_and_withholds_nothing() {
    let cluster = Cluster::start_with(1, &format!("{PATIENT}\n[flows]\nbuffer_bytes = 1048576\n"));
    let (api, mqtt, bad) = (cluster.api(1), cluster.mqtt(1), "x".repeat(20_000));
    flow(api, &["add", "f", r#"SELECT payload.n AS payload FROM "in""#, "--to", "topic:out"]);
    let [mut host, mut reader] = ["in", "out"].map(|topic| subscriber(mqtt, &Options::v5(topic), topic, 1));
    let [mut offender, mut bystander] = ["offender", "bystander"].map(|id| connect(mqtt, &Options::v5(id)));
    let count = |counter: &str| status(api, "f")[counter].as_u64().expect("a count");
    for _ in 0..100 {
        publish(&mut offender, "in", &bad, Props::default());
        publish(&mut bystander, "in", r#"{"n":1}"#, Props::default());
        host.texts(2, ARRIVES).expect("both reach the subscriber");
        assert_eq!(reader.recv(ARRIVES).expect("the flow continues").text(), "1");
    }
    eventually("each is stored or counted", ARRIVES, || {
        (count("dead_letters") + count("dropped") == 100).then_some(())
    });
    let stored = count("dead_letters");
    assert!(stored < 50, "{stored}");

    publish(&mut offender, "in", r#"{"n":2}"#, Props::default());
    assert_eq!(reader.recv(ARRIVES).expect("its sound rows pass").text(), "2");
    publish(&mut bystander, "in", "also bad", Props::default());
    eventually("others still have room", ARRIVES, || (count("dead_letters") == stored + 1).then_some(()));
}

#[test]
fn a_publisher_cannot_shadow_the_properties_of_streams_and_jobs() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, mqtt) = (cluster.api(1), cluster.mqtt(1));
    put(api, "streams/history", &json!({ "filters": ["t"] }));
    put(api, "queues/jobs", &json!({ "filters": ["t"] }));
    let own = ["job-id", "attempt", "offset", "ts"].map(|name| (name, "own"));
    publish(&mut connect(mqtt, &Options::v5("client")), "t", "x", props(&own));
    for (filter, expected) in [
        ("$stream/history@earliest", &["job-id", "attempt", "publisher-offset", "publisher-ts"]),
        ("$queue/jobs", &["publisher-job-id", "publisher-attempt", "offset", "publisher-ts"]),
    ] {
        let message = subscriber(mqtt, &Options::v5("reader"), filter, 1).recv(TIMEOUT).expect("a message");
        let all = message.props.user();
        let names: Vec<_> = all.iter().filter(|(_, value)| *value == "own").map(|(name, _)| *name).collect();
        assert_eq!(names, expected, "{filter}");
        assert_eq!(all.iter().filter(|(name, _)| *name == "ts").count(), 1);
    }
}
