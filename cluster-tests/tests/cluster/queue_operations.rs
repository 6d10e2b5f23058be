//! Operators inspect unfinished jobs, and expired jobs make room in a queue that has no workers.

use std::time::Duration;

use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::http::document;
use cluster_tests::mqtt::{Client, Options, Prop, Props, prop};
use serde_json::{Value, json};

use crate::streams_admin::{columns, fails, run, wait_for, wait_for_metrics};

#[test]
fn jobs_are_listed_in_pages_and_shown_without_being_leased() {
    let cluster = Cluster::start_with(1, PATIENT);
    let api = cluster.api(1);
    run(api, "queue add q jobs/# --order-by level:2 --ack-timeout 10m --backoff 10m");
    let mut client = Client::connect(cluster.mqtt(1), &Options::v5("client")).expect("connects");
    for topic in ["jobs/a/1", "jobs/a/2", "jobs/b/1", "jobs/c/1"] {
        assert_eq!(client.publish(topic, "x", 1).expect("PUBACK"), 0);
    }
    fails(api, "queue add q jobs/# --replace", 1, "keep it with --order-by level:2");
    client.auto_ack = false;
    client.subscribe(&[("$queue/q", 1)]).expect("SUBACK");
    let [high, low] = client.recv(Duration::from_secs(30)).expect("a job").id.to_be_bytes();
    client.send(&[0x40, 3, high, low, 0x83]).expect("sent");
    wait_for(api, "queues/q", &json!({ "retrying": 1, "in_flight": 1 }));

    let jobs = run(api, "queue jobs ls q");
    assert_eq!(
        columns(&jobs, &["topic", "key", "state", "attempts", "last_failure"]),
        json!([
            ["jobs/a/1", "a", "retrying", 1, { "reason": "rejected", "reason_code": 0x83 }],
            ["jobs/a/2", "a", "blocked", 0, null],
            ["jobs/b/1", "b", "in_flight", 1, null],
            ["jobs/c/1", "c", "waiting", 0, null],
        ])
    );
    let cursor = document(api, "/api/v1/queues/q/jobs?limit=3")["next"].clone();
    let rest =
        document(api, &format!("/api/v1/queues/q/jobs?limit=1&cursor={}", cursor.as_str().expect("more")));
    assert_eq!((columns(&rest["jobs"], &["topic"]), &rest["next"]), (json!([["jobs/c/1"]]), &Value::Null));
    let shown = json!([run(api, &format!("queue jobs show q {}", jobs[3]["job_id"]))]);
    assert_eq!(
        columns(&shown, &["topic", "state", "publisher", "payload_base64"]),
        json!([["jobs/c/1", "waiting", "client", "eA=="]])
    );
    fails(api, "queue jobs show q 99", 3, "no unfinished job 99");
}

#[test]
fn expired_jobs_behind_a_live_one_make_room_only_in_a_full_queue() {
    let cluster = Cluster::start_with(1, PATIENT);
    let api = cluster.api(1);
    let mut publisher = Client::connect(cluster.mqtt(1), &Options::v5("publisher")).expect("connects");
    for declaration in ["roomy jobs", "count jobs", "size jobs --order-by topic"] {
        run(api, &format!("queue add {declaration}"));
    }
    for expiry_s in [3_600, 1, 1, 3_600, 1] {
        let props = Props::default().with(prop::MESSAGE_EXPIRY_S, Prop::U32(expiry_s));
        assert_eq!(publisher.publish_with("jobs", "x", 1, false, props).expect("PUBACK"), 0);
    }
    // The limits come last, so that the test does not race with the expiry.
    let bytes = document(api, "/api/v1/queues/size")["bytes"].as_u64().expect("a size");
    run(api, "queue add count jobs --max-messages 5 --replace");
    run(api, &format!("queue add size jobs --order-by topic --max-bytes {bytes} --replace"));
    wait_for(api, "queues/count", &json!({ "jobs": 2, "dead_letters": 3 }));
    assert_eq!(columns(&run(api, "queue dead ls count"), &["reason"]), json!(vec![["expired"]; 3]));
    let emptied = json!({ "jobs": 2, "dead_letters": 0, "bytes": bytes / 5 * 2 });
    wait_for(api, "queues/size", &emptied);

    run(api, &format!("queue add count jobs --max-bytes {bytes} --replace"));
    wait_for(api, "queues/count", &emptied);
    wait_for_metrics(api, &[("rookery_messages_discarded_total{reason=\"message_expired\"}", 6.0)]);
    let kept = run(api, "queue jobs ls roomy");
    assert_eq!((kept.as_array().map(Vec::len), &kept[4]["expires_in_ms"]), (Some(5), &json!(0)));
    for _ in 0..3 {
        assert_eq!(publisher.publish("jobs", "x", 1).expect("PUBACK"), 0);
    }
}
