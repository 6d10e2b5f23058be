//! Sender stamps name the real publisher on every path that a message can take.

use cluster_tests::backlog::{TIMEOUT, connect, resume};
use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::http;
use cluster_tests::mqtt::{Client, Options, Prop, Props, Will, prop};
use serde_json::json;

use crate::access::CHEAP;
use crate::flows::flow;
use crate::streams::{put, subscriber};

const USERNAME: &str = "rookery-username";
const CLIENT_ID: &str = "rookery-clientid";

/// A cluster that stamps `chat/#`, and lets the users ann and bob do everything.
pub fn stamping_cluster(nodes: usize) -> Cluster {
    let cluster =
        Cluster::start_with(nodes, &format!("{PATIENT}\n[clients]\nsender_stamps = [\"chat/#\"]\n"));
    for user in ["ann", "bob"] {
        put(cluster.api(1), &format!("users/{user}"), &json!({ "password_hash": CHEAP }));
    }
    put(cluster.api(1), "rules", &json!({ "rules": ["allow any #"] }));
    cluster
}

/// The client `USER-DEVICE`.
pub fn device(user: &str, device: &str) -> Options {
    Options::v5(&format!("{user}-{device}")).user(user, "password")
}

fn forged() -> Props {
    let pairs = [(USERNAME, "bob"), ("id", "7"), (CLIENT_ID, "bob-web"), (USERNAME, "bob")];
    Props(pairs.map(|(name, value)| (prop::USER_PROPERTY, Prop::Pair(name.into(), value.into()))).into())
}

/// The payload of the next message, with its stamps and its property `id`.
#[track_caller]
fn next(client: &mut Client) -> String {
    let message = client.recv(TIMEOUT).expect("a message");
    let shown =
        message.props.user().into_iter().filter(|(name, _)| [USERNAME, CLIENT_ID, "id"].contains(name));
    shown.fold(message.text(), |text, (name, value)| format!("{text} {name}={value}"))
}

fn from_ann(payload: &str) -> String {
    format!("{payload} id=7 {USERNAME}=ann {CLIENT_ID}=ann-web")
}

#[test]
fn forged_stamps_are_replaced_and_the_real_ones_survive_every_path() {
    let mut cluster = stamping_cluster(3);
    let api = cluster.api(1);
    put(api, "streams/history", &json!({ "filters": ["chat/room"] }));
    put(api, "queues/jobs", &json!({ "filters": ["chat/room"] }));
    let sql = r#"SELECT user_properties.'rookery-username' AS sender FROM "chat/room""#;
    flow(api, &["add", "copy", sql, "--to", "topic:copies", "--guarantee", "cluster"]);
    let (away, archive) = (device("bob", "phone").persistent(), device("bob", "archive").persistent());
    subscriber(cluster.mqtt(3), &away, "chat/room", 1).disconnect().expect("disconnects");
    let mut copies = subscriber(cluster.mqtt(2), &archive, "copies", 1);
    let mut live = subscriber(cluster.mqtt(2), &device("bob", "web"), "chat/#", 1);

    let will = Will { props: forged(), ..Will::new("chat/will", "gone", 1) };
    let mut ann = connect(cluster.mqtt(1), &device("ann", "web").will(will));
    for (topic, payload, qos, retain) in [
        ("chat/direct", "direct", 0, false),
        ("chat/room", "hi", 1, true),
        ("$delayed/1/chat/later", "later", 1, false),
    ] {
        assert_eq!(ann.publish_with(topic, payload, qos, retain, forged()).expect("published"), 0);
        assert_eq!(next(&mut live), from_ann(payload));
    }
    assert_eq!(next(&mut copies), from_ann(r#"{"sender":"ann"}"#));
    ann.crash();
    assert_eq!(next(&mut live), from_ann("gone"));

    cluster.kill9(1);
    cluster.wait_up(1, false);
    assert_eq!(next(&mut resume(cluster.mqtt(2), &away)), from_ann("hi"));
    for (number, filter) in ["chat/room", "$stream/history@earliest", "$queue/jobs"].into_iter().enumerate() {
        let mut reader = subscriber(cluster.mqtt(3), &device("bob", &number.to_string()), filter, 1);
        assert_eq!(next(&mut reader), from_ann("hi"), "{filter}");
    }
}

#[test]
fn no_other_way_into_a_stamped_topic_carries_a_forged_stamp() {
    let cluster = stamping_cluster(1);
    let (api, mqtt) = (cluster.api(1), cluster.mqtt(1));
    flow(api, &["add", "relay", r#"SELECT payload FROM "inbox""#, "--to", "topic:chat/relayed"]);
    let mut bob = subscriber(mqtt, &device("bob", "web"), "chat/#", 1);

    let mut ann = connect(mqtt, &device("ann", "web"));
    ann.publish_with("inbox", "relayed", 1, false, forged()).expect("published");
    assert_eq!(next(&mut bob), "relayed id=7");

    let request = json!({ "topic": "chat/api", "payload": "api", "user_properties": forged().user() });
    assert_eq!(http::post(api, "/api/v1/publish", &request.to_string()).expect("an answer").0, 200);
    assert_eq!(next(&mut bob), "api id=7");

    let mut old = connect(mqtt, &Options::v311("ann-old").user("ann", "password"));
    old.publish("chat/old", "old", 1).expect("published");
    assert_eq!(next(&mut bob), format!("old {USERNAME}=ann {CLIENT_ID}=ann-old"));
}

#[test]
fn a_username_that_was_not_authenticated_is_not_stamped() {
    let cluster = Cluster::start_with(1, &format!("{PATIENT}\n[clients]\nsender_stamps = [\"#\"]\n"));
    let mut reader = subscriber(cluster.mqtt(1), &Options::v5("reader"), "chat", 1);
    let mut claimant = connect(cluster.mqtt(1), &device("ann", "web"));
    claimant.publish_with("chat", "hi", 1, false, forged()).expect("published");
    assert_eq!(next(&mut reader), format!("hi id=7 {CLIENT_ID}=ann-web"));
}
