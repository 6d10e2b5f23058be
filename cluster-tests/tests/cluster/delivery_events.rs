//! Flows report that a message was delivered, acknowledged, or queued for an offline client.

use cluster_tests::backlog::{TIMEOUT, connect, resume};
use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::mqtt::{AckKind, Client, Options, Prop, Props, prop};
use cluster_tests::wait::eventually;
use serde_json::{Value, json};

use crate::flows::{ARRIVES, flow, status};
use crate::sender_stamps::{device, stamping_cluster};
use crate::streams::{put, subscriber};

const ALL_EVENTS: &str = r#""$events/message_delivered", "$events/message_acked", "$events/message_queued""#;

/// Starts a flow that publishes the events of `chat/#` as JSON, and returns a subscriber to them.
fn watch(cluster: &Cluster, columns: &str) -> Client {
    let sql = format!("SELECT {columns} FROM {ALL_EVENTS} WHERE topic =~ 'chat/#'");
    flow(cluster.api(1), &["add", "receipts", &sql, "--to", "topic:receipts"]);
    subscriber(cluster.mqtt(1), &device("ann", "watcher"), "receipts", 1)
}

#[track_caller]
fn next(watcher: &mut Client) -> Value {
    serde_json::from_slice(&watcher.recv(TIMEOUT).expect("an event").payload).expect("JSON")
}

#[test]
fn a_message_is_reported_as_queued_delivered_and_acked_across_nodes() {
    let mut cluster = stamping_cluster(3);
    let mut watcher = watch(&cluster, "*, payload.text AS text, user_properties.id AS message_id");
    let phone = device("bob", "phone").persistent();
    subscriber(cluster.mqtt(3), &phone, "chat/bob", 1).disconnect().expect("disconnects");
    let id = Props::default().with(prop::USER_PROPERTY, Prop::Pair("id".into(), "7".into()));
    let mut ann = connect(cluster.mqtt(1), &device("ann", "web"));
    ann.publish_with("chat/bob", r#"{"text":"hi"}"#, 2, false, id).expect("published");

    let mut expect = |event: &str, node: &str, dup: bool| {
        let got = next(&mut watcher);
        let expected = json!({
            "event": event, "node": node, "clientid": "bob-phone", "username": "bob", "from_clientid": "ann-web",
            "from_username": "ann", "topic": "chat/bob", "qos": 1, "flags": { "dup": dup, "retain": false },
            "text": "hi", "message_id": "7",
        });
        for (name, value) in expected.as_object().expect("an object") {
            assert_eq!(&got[name], value, "{name} in {got}");
        }
        assert_eq!(got["pub_props"]["User-Property"]["id"], "7", "{got}");
        assert_eq!(got["peerhost"].is_string(), event != "message.queued", "{got}");
        assert_eq!(got["puback_props"].is_object(), event == "message.acked", "{got}");
    };
    expect("message.queued", "n1", false);
    let mut bob = resume(cluster.mqtt(3), &phone);
    bob.auto_ack = false;
    bob.recv(TIMEOUT).expect("the message");
    expect("message.delivered", "n3", false);

    cluster.kill9(3);
    cluster.wait_up(3, false);
    resume(cluster.mqtt(2), &phone).recv(TIMEOUT).expect("the message again");
    expect("message.delivered", "n2", true);
    expect("message.acked", "n2", true);
}

#[test]
fn every_kind_of_delivery_is_reported_once_and_a_refusal_is_not_an_ack() {
    let cluster = stamping_cluster(1);
    let (api, mqtt) = (cluster.api(1), cluster.mqtt(1));
    put(api, "streams/history", &json!({ "filters": ["chat/stream"] }));
    put(api, "queues/jobs", &json!({ "filters": ["chat/job"] }));
    let mut watcher = watch(&cluster, "event, clientid, qos");
    let mut ann = connect(mqtt, &device("ann", "web"));
    ann.retain("chat/retained", "x", 1).expect("published");
    let mut clients = Vec::new();
    let mut expect = |events: &[&str], client: &str, qos: u8| {
        for event in events {
            let expected = json!({ "event": format!("message.{event}"), "clientid": client, "qos": qos });
            assert_eq!(next(&mut watcher), expected);
        }
    };
    for (name, filter, qos, is_persistent) in [
        ("qos0", "chat/qos0", 0, false),
        ("qos1", "chat/qos1", 1, false),
        ("qos2", "chat/qos2", 2, false),
        ("stored", "chat/stored", 2, true),
        ("shared", "$share/g/chat/shared", 1, false),
        ("stream", "$stream/history", 1, false),
        ("job", "$queue/jobs", 1, false),
        ("retained", "chat/retained", 1, false),
    ] {
        let options = if is_persistent { device("bob", name).persistent() } else { device("bob", name) };
        let mut bob = subscriber(mqtt, &options, filter, qos);
        if name != "retained" {
            ann.publish(&format!("chat/{name}"), "x", 2).expect("published");
        }
        bob.recv(TIMEOUT).expect(name);
        expect(if qos == 0 { &["delivered"] } else { &["delivered", "acked"] }, &options.client_id, qos);
        clients.push(bob);
    }

    let mut bob = subscriber(mqtt, &device("bob", "picky"), "chat/picky", 1);
    bob.auto_ack = false;
    ann.publish("chat/picky", "refused", 1).expect("published");
    let [high, low] = bob.recv(TIMEOUT).expect("a message").id.to_be_bytes();
    bob.send(&[0x40, 3, high, low, 0x80]).expect("sent");
    bob.ping().expect("the refusal was read");
    ann.publish("chat/picky", "accepted", 1).expect("published");
    let id = bob.recv(TIMEOUT).expect("a message").id;
    bob.send_ack(AckKind::PubAck, id).expect("sent");
    expect(&["delivered", "delivered", "acked"], "bob-picky", 1);
}

#[test]
fn messages_made_from_delivery_events_cause_no_further_events() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, mqtt) = (cluster.api(1), cluster.mqtt(1));
    for name in ["delivered", "acked"] {
        let sql = format!(r#"SELECT topic FROM "$events/message_{name}""#);
        flow(api, &["add", name, &sql, "--to", &format!("topic:echo/{name}")]);
    }
    let mut reader = subscriber(mqtt, &Options::v5("reader"), "echo/#", 1);
    let mut publisher = connect(mqtt, &Options::v5("publisher"));
    // Events of one round's receipts would arrive in the next.
    for topic in ["echo/1", "echo/2", "echo/3"] {
        publisher.publish(topic, "x", 1).expect("published");
        let receipt = json!({ "topic": topic }).to_string();
        assert_eq!(
            reader.texts(3, TIMEOUT).expect("the message and its receipts"),
            ["x", &receipt, &receipt]
        );
    }
}

#[test]
fn events_of_a_client_that_never_acknowledges_are_bounded_and_counted() {
    let cluster = Cluster::start_with(1, &format!("{PATIENT}\n[limits]\nmax_queued_bytes = 250000\n"));
    let (api, mqtt) = (cluster.api(1), cluster.mqtt(1));
    flow(api, &["add", "acks", r#"SELECT topic FROM "$events/message_acked""#, "--to", "topic:acks"]);
    let mut reader = subscriber(mqtt, &Options::v5("reader"), "large", 1);
    reader.auto_ack = false;
    let mut publisher = connect(mqtt, &Options::v5("publisher"));
    let mut ids = Vec::new();
    for _ in 0..5 {
        publisher.publish("large", vec![b'x'; 100_000], 1).expect("published");
        ids.push(reader.recv(TIMEOUT).expect("deliveries do not depend on their events").id);
    }
    ids.into_iter().for_each(|id| reader.send_ack(AckKind::PubAck, id).expect("sent"));
    eventually("two are reported and three counted", ARRIVES, || {
        let status = status(api, "acks");
        (status["matched"] == 2 && status["dropped"] == 3).then_some(())
    });
}
