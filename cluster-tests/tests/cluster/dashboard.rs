//! What the dashboard asks for: any node answers for all, and tells soon that one has died.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster_tests::cluster::Cluster;
use cluster_tests::http::{self, document as get};
use cluster_tests::mqtt::{Client, Options, Prop, Transport, prop};
use cluster_tests::wait::eventually;
use serde_json::{Value, json};

/// Time for a change to be seen on all nodes.
const SEEN: Duration = Duration::from_secs(20);
/// A dead node is shown as such within this time.
const DEATH_SEEN: Duration = Duration::from_secs(3);

/// The events of `GET /api/v1/live`.
fn watch(api: SocketAddr) -> impl Iterator<Item = Value> {
    let events = http::open(api, "/api/v1/live", SEEN).expect("sent");
    let lines = BufReader::new(events).lines().map(|line| line.expect("the stream goes on"));
    lines.filter_map(|line| Some(serde_json::from_str(line.strip_prefix("data: ")?).expect("JSON")))
}

/// The current alarm with this code.
pub fn alarm(api: SocketAddr, code: &str) -> Option<Value> {
    let live = watch(api).next().expect("an event");
    live["alarms"].as_array()?.iter().find(|alarm| alarm["code"] == code).cloned()
}

/// Waits until the dashboard shows an alarm with this code.
#[track_caller]
pub fn wait_for_alarm(api: SocketAddr, code: &str) {
    let mut events = watch(api);
    eventually(&format!("the alarm {code}"), SEEN, || {
        let live = events.next().expect("an event");
        live["alarms"].as_array()?.iter().any(|alarm| alarm["code"] == code).then_some(())
    });
}

fn node<'a>(live: &'a Value, name: &str) -> &'a Value {
    let nodes = live["nodes"].as_array().expect("a list");
    nodes.iter().find(|node| node["name"] == name).unwrap_or_else(|| panic!("no {name}: {live}"))
}

#[test]
fn a_node_answers_for_clients_of_the_others() {
    let cluster = Cluster::start(3);
    // It takes one message at a time, and acknowledges none.
    let slow = Options::v5("slow").prop(prop::RECEIVE_MAXIMUM, Prop::U16(1));
    let mut slow = Client::connect(cluster.mqtt(1), &slow).expect("connects");
    slow.subscribe(&[("work/#", 1)]).expect("subscribed");
    let mut publisher = Client::connect(cluster.mqtt(2), &Options::v5("busy")).expect("connects");
    for _ in 0..5 {
        publisher.publish("work/a", "x", 1).expect("acknowledged");
    }
    publisher.retain("work/a/b", "kept", 1).expect("acknowledged");
    let timed = cluster.metric(2, "rookery_publish_duration_seconds_count");
    assert!(timed >= 1.0, "the first publish of a client is timed");

    let api = cluster.api(3);
    for sort in ["waiting", "slow"] {
        let worst = || get(api, &format!("/api/v1/clients?sort={sort}&limit=1"));
        let worst = eventually("the slow client is the worst", SEEN, || {
            Some(worst()).filter(|worst| worst["clients"][0]["id"] == "slow")
        });
        let client = &worst["clients"][0];
        assert_eq!((&client["node"], &client["queued"]), (&json!("n1"), &json!(6)), "{worst}");
    }
    for (client, received, sent) in [("busy", 6, 0), ("slow", 0, 1)] {
        let info = get(api, &format!("/api/v1/clients/{client}"));
        assert_eq!((&info["messages_received"], &info["messages_sent"]), (&json!(received), &json!(sent)));
        assert!(
            ["bytes_received", "bytes_sent"].iter().all(|bytes| info[bytes].as_u64() > Some(0)),
            "{info}"
        );
    }
    let found = get(api, "/api/v1/clients?search=slo");
    assert_eq!(found["clients"].as_array().map(Vec::len), Some(1), "{found}");

    // It comes back on another node. What was queued for its clean session is dropped.
    let _again = Client::connect(cluster.mqtt(2), &Options::v5("slow")).expect("connects");
    let events = || get(api, "/api/v1/clients/slow/events");
    let names = |events: &Value| -> Vec<(String, String)> {
        let text = |event: &Value, field: &str| event[field].as_str().expect("a text").to_owned();
        let events = events.as_array().expect("a list").iter();
        events.map(|event| (text(event, "node"), text(event, "event"))).collect()
    };
    let wanted = [("n1", "connected"), ("n1", "dropped"), ("n1", "taken_over"), ("n2", "connected")];
    let wanted = wanted.map(|(node, event)| (node.to_owned(), event.to_owned()));
    eventually("all nodes tell their events", SEEN, || {
        let mut seen = names(&events());
        seen.sort();
        (seen == wanted).then_some(())
    });

    publisher.retain("/e/1", "kept", 1).expect("acknowledged");
    let mut reader = Client::connect(cluster.mqtt(2), &Options::v5("reader")).expect("connects");
    reader.subscribe(&[("work/#", 0)]).expect("subscribed");
    for (query, topics) in [
        ("", &["", "work"][..]),
        ("?under=", &["/e"]),
        ("?under=/e", &["/e/1"]),
        ("?under=work", &["work/#", "work/a"]),
        ("?search=a/b", &["work/a/b"]),
    ] {
        let tree = get(api, &format!("/api/v1/topics/tree{query}"));
        let children = tree["children"].as_array().expect("a list").iter();
        let found: Vec<_> = children.map(|child| child["topic"].as_str().expect("a text")).collect();
        assert_eq!(found, topics, "{query}: {tree}");
    }
    let whole = get(api, "/api/v1/retained?filter=work/%23&payloads=true");
    assert_eq!(whole["messages"][0]["payload_base64"], "a2VwdA==", "{whole}");
    let clear =
        |expected| http::delete(api, &format!("/api/v1/retained?filter=work/%23&expected={expected}"));
    assert_eq!(clear(2).expect("an answer").0, 409, "somebody has seen another number");
    assert_eq!(clear(1).expect("an answer"), (200, r#"{"removed":1}"#.to_owned()));
    assert_eq!(get(cluster.api(1), "/api/v1/retained?filter=work/%23")["messages"], json!([]));
}

#[test]
fn the_port_of_the_api_speaks_mqtt() {
    let cluster = Cluster::start(1);
    let options = Options::v5("page");
    let mut page = Client::connect(Transport::Ws(cluster.api(1)), &options).expect("connects");
    page.subscribe(&[("a", 1)]).expect("subscribed");
    page.publish("a", "hello", 1).expect("acknowledged");
    assert_eq!(page.recv(SEEN).expect("a message").text(), "hello");
    let client = get(cluster.api(1), "/api/v1/clients/page");
    assert_eq!((&client["listener"], &client["protocol"]), (&json!("api"), &json!("5.0")), "{client}");
    page.disconnect().expect("an end");
}

mod timing {
    use super::*;

    #[test]
    fn a_dead_node_is_seen_within_three_seconds() {
        let mut cluster = Cluster::start(3);
        let dies = cluster.follower(&[1]);
        let name = format!("n{dies}");
        let mut events = watch(cluster.api(1));
        let all_up =
            |live: &Value| live["nodes"].as_array().expect("a list").iter().all(|node| node["up"] == true);
        let before =
            events.by_ref().find(|live| all_up(live) && node(live, &name)["received_per_s"].is_number());
        assert_eq!(before.expect("an event")["alarms"], json!([]));
        cluster.kill9(dies);
        let died = Instant::now();
        let after = events.find(|live| node(live, &name)["up"] == false).expect("an event");
        let took = died.elapsed();
        assert!(took < DEATH_SEEN, "seen after {took:?}");
        assert_eq!(node(&after, &name)["clients"], Value::Null);
        let codes: Vec<_> =
            after["alarms"].as_array().expect("a list").iter().map(|alarm| &alarm["code"]).collect();
        assert_eq!(codes, ["node_down", "quorum_at_risk"], "{after}");
        let risk = &after["alarms"][1];
        assert_eq!((&risk["caused_by"], &risk["nodes"]), (&json!("node_down"), &json!([name])));
    }
}
