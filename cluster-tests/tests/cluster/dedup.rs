//! A stream or work queue with a window takes each `msg-id` of a publisher once.

use cluster_tests::backlog::connect;
use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::mqtt::{Options, Prop, Props, prop};
use cluster_tests::{fresh, http};
use serde_json::json;

use crate::access::CHEAP;
use crate::streams::{get, put};
use crate::work_queues::declare;

/// Publishes from a new client ID, and returns the reason code.
fn publish(cluster: &Cluster, user: &str, id: &str, qos: u8) -> u8 {
    let mut client = connect(cluster.mqtt(1), &Options::v5(&fresh("producer")).user(user, "password"));
    let id = Props::default().with(prop::USER_PROPERTY, Prop::Pair("msg-id".into(), id.into()));
    client.publish_with("jobs/a", user, qos, false, id).expect("an acknowledgement")
}

#[test]
fn a_retry_is_acknowledged_and_ignored_after_a_crash_and_by_a_full_queue() {
    let mut cluster = Cluster::start_with(1, PATIENT);
    let api = cluster.api(1);
    declare(api, json!({ "dedup_window_ms": 600_000, "max_messages": 3 }));
    put(api, "streams/log", &json!({ "filters": ["jobs/#"], "dedup_window_ms": 600_000 }));
    put(api, "rules", &json!({ "rules": ["allow any #"] }));
    for user in ["ann", "bob"] {
        put(api, &format!("users/{user}"), &json!({ "password_hash": CHEAP }));
        assert_eq!(publish(&cluster, user, "1", 1), 0);
    }
    for _ in 0..2 {
        let body = json!({ "topic": "jobs/a", "qos": 1, "user_properties": [["msg-id", "1"]] });
        let (status, answer) = http::post(api, "/api/v1/publish", &body.to_string()).expect("an answer");
        assert!(status == 200 && answer.contains(r#""code":0"#), "{answer}");
    }

    cluster.kill9(1);
    cluster.restart(1);
    let codes = [("1", 1), ("1", 2), ("2", 1)].map(|(id, qos)| publish(&cluster, "ann", id, qos));
    assert_eq!(codes, [0, 0, 0x97]);
    let (queue, stream) = (get(api, "queues/jobs"), get(api, "streams/log"));
    assert_eq!([&queue["jobs"], &queue["duplicates"], &stream["messages"], &stream["duplicates"]], [3; 4]);
    assert_eq!(cluster.metric(1, "rookery_queue_duplicates_total"), 3.0);
}
