//! `rookery trace` shows why a client does not get its messages, on whatever node it is.

use std::time::Duration;

use cluster_tests::cluster::cli::run_json;
use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::http;
use cluster_tests::mqtt::{Client, Options, Prop, prop};
use cluster_tests::wait::eventually;
use serde_json::Value;

/// Time for a line to be written, and for a node to learn of a trace.
const WRITTEN: Duration = Duration::from_secs(20);
const COMES: Duration = Duration::from_secs(20);

fn connect(cluster: &Cluster, node: usize, options: &Options) -> Client {
    Client::connect(cluster.mqtt(node), options).expect("connects")
}

#[track_caller]
fn trace(cluster: &Cluster, node: usize, args: &[&str]) -> Value {
    let said = run_json(cluster.api(node), &[&["trace"], args].concat(), "");
    assert_eq!(said.code, Some(0), "{said:?}");
    serde_json::from_str(&said.stdout).unwrap_or_else(|error| panic!("{error}: {said:?}"))
}

fn lines(cluster: &Cluster, node: usize, name: &str) -> Vec<Value> {
    let said = run_json(cluster.api(node), &["trace", "show", name], "");
    assert_eq!(said.code, Some(0), "{said:?}");
    said.stdout.lines().map(|line| serde_json::from_str(line).expect("an object")).collect()
}

/// The fields `node client way what` of a line.
fn brief(line: &Value) -> String {
    let text = |key: &str| line[key].as_str().unwrap_or_default();
    format!("{} {} {} {}", text("node"), text("client"), text("way"), text("what"))
}

/// Waits until the trace has a line with this summary that also contains `why`.
#[track_caller]
fn says(cluster: &Cluster, name: &str, begins: &str, why: &str) -> Value {
    let mut last = Vec::new();
    let found = cluster_tests::wait::within(WRITTEN, || {
        last = lines(cluster, 3, name);
        let fits = |line: &&Value| brief(line) == begins && line.to_string().contains(why);
        last.iter().find(fits).cloned()
    });
    found.unwrap_or_else(|| panic!("no {begins:?} with {why:?} in {last:#?}"))
}

#[test]
fn a_client_is_traced_from_node_to_node() {
    let mut cluster = Cluster::start_with(3, PATIENT);
    let started = trace(&cluster, 1, &["start", "client", "sensor", "--payload", "4"]);
    assert_eq!((started["name"].as_str(), started["running"].as_bool()), (Some("client-sensor"), Some(true)));
    assert!(started["unreached"].is_null(), "{started}");

    let options = Options::v5("sensor").user("bob", "hunter2");
    let mut sensor = connect(&cluster, 1, &options);
    assert_eq!(sensor.subscribe(&[("plant/#", 1)]).expect("SUBACK"), [1]);
    let mut other = connect(&cluster, 3, &Options::v5("other"));
    assert_eq!(other.publish("plant/1", "secret words", 1).expect("acknowledged"), 0);
    sensor.recv(COMES).expect("delivered");
    // The client connects to another node, which is a takeover.
    let mut moved = connect(&cluster, 2, &options);
    moved.ping().expect("served");
    says(&cluster, "client-sensor", "n1 sensor out DISCONNECT", "session taken over");
    let delivered = says(&cluster, "client-sensor", "n1 sensor out PUBLISH", "plant/1");
    assert_eq!((&delivered["payload"], &delivered["bytes"]), (&"secr".into(), &12.into()), "{delivered}");
    says(&cluster, "client-sensor", "n1 sensor in PUBACK", "");
    says(&cluster, "client-sensor", "n2 sensor out CONNACK", "Success");
    let all = lines(&cluster, 2, "client-sensor");
    assert!(all.iter().all(|line| line["client"] == "sensor"), "{all:#?}");
    assert!(all.is_sorted_by_key(|line| line["time"].as_str().expect("a time").to_owned()));
    assert!(!format!("{all:?}").contains("hunter2"), "a password in the trace");

    // A node that was down continues its traces and learns of those that were started meanwhile.
    cluster.kill9(2);
    let started = trace(&cluster, 1, &["start", "client", "late", "--name", "late"]);
    assert_eq!(started["unreached"], Value::from(vec!["n2"]), "{started}");
    cluster.restart(2);
    connect(&cluster, 2, &Options::v5("sensor").keep_alive_s(77)).disconnect().expect("disconnects");
    says(&cluster, "client-sensor", "n2 sensor in CONNECT", "keep alive 77 s");
    says(&cluster, "client-sensor", "n2 sensor here closed", "by the client");
    eventually("n2 to learn of the new trace", WRITTEN, || {
        connect(&cluster, 2, &Options::v5("late")).disconnect().expect("disconnects");
        lines(&cluster, 1, "late").iter().any(|line| brief(line) == "n2 late in CONNECT").then_some(())
    });

    // `stop` and `rm` apply on all nodes.
    assert_eq!(trace(&cluster, 2, &["stop", "client-sensor"])["running"], false);
    let before = lines(&cluster, 3, "client-sensor").len();
    for node in 1..=3 {
        connect(&cluster, node, &Options::v5("sensor")).disconnect().expect("disconnects");
    }
    assert_eq!(lines(&cluster, 3, "client-sensor").len(), before);
    let (status, text) = http::get(cluster.api(2), "/api/v1/traces/client-sensor/text").expect("an answer");
    assert_eq!((status, text.contains("n1 sensor -> CONNECT: from 127.0.0.1:")), (200, true), "{text}");
    trace(&cluster, 3, &["rm", "client-sensor"]);
    assert_eq!(run_json(cluster.api(1), &["trace", "show", "client-sensor"], "").code, Some(3));
    assert_eq!(trace(&cluster, 1, &["ls"]).as_array().map(Vec::len), Some(1), "the other trace");
    for node in 1..=3 {
        assert!(!cluster.node(node).data_dir().join("traces/client-sensor.log").exists(), "{node}");
    }
    let log = cluster.node(1).log();
    for event in ["trace_start", "trace_read"] {
        assert!(log.contains(&format!("event=\"{event}\"")), "{event} is not in the audit log");
    }
}

#[test]
fn a_topic_trace_shows_who_got_a_message() {
    let cluster = Cluster::start_with(3, PATIENT);
    let rules = ["deny client thief publish plant/#", "allow any #"].join("\n");
    assert_eq!(run_json(cluster.api(1), &["rules", "set", "-"], &rules).code, Some(0));
    trace(&cluster, 2, &["start", "topic", "plant/+", "--name", "plant"]);
    trace(&cluster, 2, &["start", "address", "127.0.0.0/8", "--name", "here"]);

    let mut good = connect(&cluster, 2, &Options::v5("good"));
    good.subscribe(&[("plant/#", 1)]).expect("SUBACK");
    let mut narrow =
        connect(&cluster, 3, &Options::v5("narrow").prop(prop::MAXIMUM_PACKET_SIZE, Prop::U32(100)));
    narrow.subscribe(&[("plant/1", 1)]).expect("SUBACK");
    let mut away = connect(&cluster, 3, &Options::v5("away").persistent());
    away.subscribe(&[("plant/2", 1)]).expect("SUBACK");
    away.disconnect().expect("disconnects");

    let mut publisher = connect(&cluster, 1, &Options::v5("publisher"));
    assert_eq!(publisher.publish("plant/1", "x".repeat(200), 1).expect("acknowledged"), 0);
    good.recv(COMES).expect("delivered");
    says(&cluster, "plant", "n1 publisher in PUBLISH", "plant/1");
    says(&cluster, "plant", "n1 publisher here matched", "clean-session subscribers on n2, n3");
    says(&cluster, "plant", "n1 publisher out PUBACK", "");
    says(&cluster, "plant", "n2 good out PUBLISH", "plant/1");
    says(&cluster, "plant", "n2 good in PUBACK", "");
    says(&cluster, "plant", "n3 narrow here dropped", "larger than the client's Maximum Packet Size");

    assert_eq!(publisher.publish("plant/2", "kept", 1).expect("acknowledged"), 0);
    says(&cluster, "plant", "n1 away here queued", "plant/2");
    let mut thief = connect(&cluster, 3, &Options::v5("thief"));
    assert_eq!(thief.publish("plant/2", "forged", 1).expect("answered"), 0x87);
    says(&cluster, "plant", "n3 thief here denied", "deny client thief publish plant/#");
    says(&cluster, "here", "n3 thief out PUBACK", "Not authorized");

    publisher.publish("office/1", "elsewhere", 1).expect("acknowledged");
    says(&cluster, "here", "n1 publisher in PUBLISH", "office/1");
    assert!(!format!("{:?}", lines(&cluster, 3, "plant")).contains("office"), "lines of another topic");
}
