//! `rookery backup copy` into a cluster that has moved on since the backup.

use std::net::SocketAddr;

use cluster_tests::backlog::connect;
use cluster_tests::cluster::{Cluster, cli};
use cluster_tests::http;
use cluster_tests::mqtt::Options;
use cluster_tests::wait::eventually;

use crate::archive::{SOON, refused, run};

fn start() -> (Cluster, SocketAddr, String) {
    let cluster = Cluster::start(1);
    let api = cluster.api(1);
    let file = cluster.path().join("backup").display().to_string();
    (cluster, api, file)
}

#[test]
fn newer_messages_of_a_limited_stream_survive_unless_the_operator_gives_them_up() {
    let (cluster, api, file) = start();
    run(api, "stream add compacted valves/# --max-per-topic 1");
    run(api, "stream add capped valves/# --max-bytes 4KiB");
    let mut device = connect(cluster.mqtt(1), &Options::v5("device"));
    let mut report = |valves: usize, state: &str| {
        for valve in 0..valves {
            let payload = format!("{state:<100}");
            assert_eq!(device.publish(&format!("valves/{valve}"), payload, 1).expect("a PUBACK"), 0);
        }
    };
    let oldest = |stream: &str, count: usize| {
        let mut reader = connect(cluster.mqtt(1), &Options::v5("reader"));
        assert_eq!(
            reader.subscribe(&[(format!("$stream/{stream}@earliest").as_str(), 1)]).expect("SUBACK"),
            [1]
        );
        let texts = reader.texts(count, SOON).expect("the messages");
        texts.iter().map(|text| text.trim_end()).collect::<Vec<_>>().join(" ")
    };
    report(30, "open");
    run(api, &format!("backup {file}"));
    run(api, "stream purge compacted");
    run(api, "stream purge capped");
    report(3, "closed");

    let copied = run(api, &format!("backup copy {file} --stream compacted --append"));
    assert_eq!([&copied["stream_messages"], &copied["skipped_superseded"]], [27, 3]);
    assert_eq!(oldest("compacted", 4), "closed closed closed open");

    let copy = format!("backup copy {file} --stream capped --append");
    refused(api, &copy, "--discard-messages");
    assert_eq!(http::document(api, "/api/v1/streams/capped")["messages"], 3);
    assert_eq!(run(api, &format!("{copy} --discard-messages"))["stream_messages"], 30);
    eventually("retention", SOON, || (oldest("capped", 1) == "open").then_some(()));
}

#[test]
fn a_copied_tenant_keeps_its_grace_periods_and_newer_retained_messages() {
    let (cluster, api, file) = start();
    run(api, "tenants add acme");
    run(api, "rules add allow user * any #");
    for (user, password, grace) in [("ann", "old", "1h"), ("ann", "new", "1h"), ("bob", "old", "1h")] {
        let said =
            cli::run_json(api, &["users", "add", user, "--tenant", "acme", "--grace", grace], password);
        assert_eq!(said.code, Some(0), "{said:?}");
    }
    let retain = |topic: &str, payload: &str| {
        let body = format!(r#"{{"topic": "$tenant/acme/{topic}", "payload": "{payload}", "retain": true}}"#);
        assert_eq!(http::post(api, "/api/v1/publish", &body).expect("a response").0, 200);
    };
    retain("a", "saved");
    retain("b", "saved");
    run(api, &format!("backup {file}"));
    run(api, "tenants rm acme --force");
    retain("a", "newer");
    run(api, "stream add states $tenant/+/# --max-per-topic 1");
    run(api, "queue add changes $tenant/+/#");

    let copied = run(api, &format!("backup copy {file} --tenant acme"));
    assert_eq!([&copied["users"], &copied["retained_messages"], &copied["skipped_superseded"]], [2, 1, 1]);
    assert_eq!(http::document(api, "/api/v1/streams/states")["messages"], 0);
    assert_eq!(http::document(api, "/api/v1/queues/changes")["jobs"], 0);
    for (user, password) in [("ann", "old"), ("ann", "new"), ("bob", "old")] {
        let mut client = connect(cluster.mqtt(1), &Options::v5("c").user(user, password));
        assert_eq!(client.subscribe(&[("+", 1)]).expect("SUBACK"), [1]);
        assert_eq!(client.texts(2, SOON).expect("the retained messages"), ["newer", "saved"]);
    }
    let users = http::document(api, "/api/v1/users");
    assert!(
        (3_000..=3_600).contains(&users["users"][0]["grace_s"].as_u64().expect("a grace period")),
        "{users}"
    );
    assert!(users["users"][1]["grace_s"].is_null(), "{users}");
}
