//! What the dashboard asks about users, groups, queues, streams and flows.

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster};
use cluster_tests::http;
use cluster_tests::login::connect;
use cluster_tests::mqtt::Options;
use cluster_tests::wait::eventually;
use serde_json::{Value, json};

#[test]
fn users_and_groups_are_listed_by_name_from_any_cursor() {
    let cluster = Cluster::start(1);
    let api = cluster.api(1);
    http::json(http::put(api, "/api/v1/tenants/a", "{}"));
    let names: Vec<_> = (0..25).map(|number| format!("pump-{number:02}")).collect();
    for scope in ["", "tenant=a"] {
        let users: Vec<_> = names.iter().map(|name| json!({ "name": name })).collect();
        http::json(http::post(
            api,
            &format!("/api/v1/users?{scope}"),
            &json!({ "users": users }).to_string(),
        ));
        for name in &names {
            http::json(http::put(
                api,
                &format!("/api/v1/groups/{name}?{scope}"),
                r#"{"subscriptions": ["g"]}"#,
            ));
        }
        for kind in ["users", "groups"] {
            let list = |mut cursor: Value| {
                let mut listed = Vec::new();
                while let Some(after) = cursor.as_str() {
                    let page = http::document(
                        api,
                        &format!("/api/v1/{kind}?limit=7&cursor={}&{scope}", after.replace('\u{1}', "%01")),
                    );
                    listed.extend(
                        page[kind]
                            .as_array()
                            .expect("a page")
                            .iter()
                            .filter_map(|item| item["name"].as_str().map(str::to_owned)),
                    );
                    cursor = page["next"].clone();
                }
                listed
            };
            assert_eq!(list(json!("")), names);
            assert_eq!(list(json!("pump-1")), names[10..]);
            // The cursor of a table that is too large to sort.
            let mut unsorted = list(json!("\u{1}"));
            assert_ne!(unsorted, names);
            unsorted.sort();
            assert_eq!(unsorted, names);
        }
    }
}

#[test]
fn any_node_knows_a_jobs_worker_and_the_recent_history() {
    let cluster = Cluster::start(3);
    let get = |path: &str| http::document(cluster.api(1), &format!("/api/v1/{path}"));
    let resources = [
        ("queues/q", json!({ "filters": ["t"], "ack_timeout_ms": 600_000 }), "enqueued"),
        ("streams/s", json!({ "filters": ["t"] }), "messages"),
        ("flows/f", json!({ "sql": "SELECT * FROM \"t\"", "to": "topic:out" }), "sent"),
    ];
    for (path, body, _) in &resources {
        http::json(http::put(cluster.api(1), &format!("/api/v1/{path}"), &body.to_string()));
    }
    for node in [2, 3] {
        connect(cluster.mqtt(node), &Options::v5("p"))
            .expect("connects")
            .publish("t", "{}", 1)
            .expect("PUBACK");
    }
    let mut worker = connect(cluster.mqtt(3), &Options::v5("w")).expect("connects");
    worker.auto_ack = false;
    worker.subscribe(&[("$queue/q", 1)]).expect("SUBACK");
    worker.recv(AGREE_TIMEOUT).expect("a job");
    let jobs = &get("queues/q/jobs")["jobs"];
    let held = &jobs[0]["worker"];
    assert_eq!(json!([held["client_id"], held["node"], jobs[1]["worker"]]), json!(["w", "n3", null]));
    assert!(held["deadline_in_ms"].as_u64().is_some_and(|ms| (500_000..=600_000).contains(&ms)), "{held}");
    for (path, _, field) in resources {
        eventually(path, 2 * AGREE_TIMEOUT, || {
            (get(&format!("{path}/history"))["samples"].as_array()?.last()?["values"][field] == 2)
                .then_some(())
        });
    }
}
