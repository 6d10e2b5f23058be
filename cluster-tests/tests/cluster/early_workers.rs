//! A worker that subscribes to `$queue/NAME` before the queue exists gets jobs, or is disconnected.

use cluster_tests::backlog::{TIMEOUT, connect, resume};
use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::mqtt::{Client, Options, Packet, Prop, Props, prop};
use serde_json::json;

use crate::streams::{put, subscriber};
use crate::work_queues::{declare, settled};

#[track_caller]
fn assert_disconnected(client: &mut Client, why: &str) {
    let Ok(Packet::Disconnect { props, .. }) = client.packet(TIMEOUT) else { panic!("no DISCONNECT") };
    assert!(props.text(prop::REASON_STRING).is_some_and(|text| text.contains(why)), "{props:?}");
}

#[test]
fn early_workers_are_converted_or_disconnected_and_explicit_shared_subscriptions_stay() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    let mut clean = subscriber(at, &Options::v5("clean"), "$queue/jobs", 1);
    let mut at_qos_0 = subscriber(at, &Options::v5("qos0").persistent(), "$queue/jobs", 0);
    let mut explicit = subscriber(at, &Options::v5("explicit"), "$share/$queue/jobs", 1);
    let mut online = connect(at, &Options::v5("online").persistent());
    let id = Props::default().with(prop::SUBSCRIPTION_ID, Prop::Varint(7));
    assert_eq!(online.subscribe_with(&[("$queue/jobs/jobs/#", 2)], &id).expect("SUBACK"), [2]);

    declare(api, json!({}));
    assert_disconnected(&mut clean, "subscribe again");
    assert_disconnected(&mut at_qos_0, "QoS 1");
    let mut producer = connect(at, &Options::v5("producer"));
    producer.publish("jobs/a", "job", 1).expect("PUBACK");
    let job = online.recv(TIMEOUT).expect("a job");
    assert_eq!((job.text(), job.props.numbers(prop::SUBSCRIPTION_ID)), ("job".into(), vec![7]));
    settled(api, 0, 0);
    producer.publish("jobs", "shared", 1).expect("PUBACK");
    assert_eq!(explicit.texts(1, TIMEOUT).expect("still a member"), ["shared"]);

    // An offline session first gets the backlog of its shared subscription, which is larger than its window.
    let session = Options::v5("offline").persistent().prop(prop::RECEIVE_MAXIMUM, Prop::U16(1));
    subscriber(at, &session, "$queue/mail", 1).disconnect().expect("sent");
    (0..3).for_each(|n| _ = producer.publish("mail", n.to_string(), 1).expect("PUBACK"));
    put(api, "queues/mail", &json!({ "filters": ["mail/+"] }));
    producer.publish("mail/a", "job", 1).expect("PUBACK");
    let mut offline = resume(at, &session);
    offline.auto_ack = false;
    let first = offline.recv(TIMEOUT).expect("the backlog");
    // This disconnection shows that a scan has passed while the backlog was waiting.
    let mut witness = subscriber(at, &Options::v5("witness"), "$queue/other", 1);
    put(api, "queues/other", &json!({ "filters": ["other"] }));
    assert_disconnected(&mut witness, "subscribe again");
    offline.auto_ack = true;
    crate::work_queues::answer(&mut offline, &first, 0).expect("sent");
    assert_eq!(offline.texts(3, TIMEOUT).expect("the backlog and the job"), ["1", "2", "job"]);
}
