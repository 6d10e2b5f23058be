//! The event log answers why a device gets nothing.

use std::sync::Arc;

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster};
use cluster_tests::http;
use cluster_tests::login::{NOT_AUTHORIZED, connect, connect_as};
use cluster_tests::mqtt::{Options, Transport};
use cluster_tests::tls::authority;
use cluster_tests::wait::eventually;
use serde_json::{Value, json};

fn put(cluster: &Cluster, path: &str, body: &Value) {
    http::json(http::put(cluster.api(1), &format!("/api/v1/{path}"), &body.to_string()));
}

fn events(cluster: &Cluster, query: &str) -> Vec<Value> {
    http::document(cluster.api(1), &format!("/api/v1/events?{query}"))["events"]
        .as_array()
        .expect("events")
        .clone()
}

/// A client may learn of its refusal before that is recorded.
fn found(cluster: &Cluster, query: &str) -> Value {
    eventually(query, AGREE_TIMEOUT, || events(cluster, query).into_iter().next())
}

#[test]
fn an_acl_a_quota_and_an_expired_certificate_show_beside_a_noisy_device() {
    let mut cluster = Cluster::start_with(3, "[auth]\nrequired = true\nfailed_login_delay_ms = 0\n");
    let ca = cluster.ca_file();
    for i in [2, 3] {
        cluster.node(i).stop();
        cluster.node(i).configure_tls(&format!("ca_file = {ca:?}"));
        cluster.restart(i);
    }
    put(&cluster, "rules", &json!({ "rules": ["allow user * any own/#"] }));
    put(&cluster, "users/capped/quotas", &json!({ "connections": 1, "subscriptions": 0 }));
    let device = |node, user: &str, id: &str, hours| {
        let tls = Arc::new(
            authority().client(Some(&authority().issue_valid(user, None, hours)), rustls::ALL_VERSIONS),
        );
        connect_as(Transport::Tls(cluster.tls(node)), &Options::v5(id), &tls)
    };
    for node in [2, 3] {
        let mut pump = device(node, "pump", "pump-7", -1..1).expect("connects");
        assert_eq!(pump.subscribe(&[("own/a", 1), ("fleet/all", 1)]).expect("SUBACK"), [1, NOT_AUTHORIZED]);
    }
    let mut capped = device(2, "capped", "capped-1", -1..1).expect("connects");
    capped.subscribe(&[("own/b", 1)]).expect("SUBACK");
    assert!(device(3, "capped", "capped-2", -1..1).is_err() && device(3, "meter-3", "m", -9..-1).is_err());
    assert!(connect(cluster.mqtt(2), &Options::v5("typo").user("a-secret", "x")).is_err());
    for (words, reason) in [
        ("capped-1+own/b", "subscriptions"),
        ("capped-2", "connections"),
        ("METER-3", "has expired"),
        ("typo", "password"),
    ] {
        let event = found(&cluster, &format!("kind=refusal&search={words}"));
        assert!(event["text"].as_str().is_some_and(|text| text.contains(reason)), "{event}");
        assert!(!event.to_string().contains("a-secret"));
    }
    assert_eq!(events(&cluster, "kind=refusal&search=password").len(), 1);

    let mut quiet = device(2, "quiet", "quiet", -1..1).expect("connects");
    for id in 0..60 {
        let mut noisy = device(2, "noisy", &format!("noisy-{id}"), -1..1).expect("connects");
        for topic in 0..50 {
            noisy.publish(&format!("other/{topic}"), "", 0).expect("sent");
        }
        noisy.ping().expect("all were denied");
        if id == 0 {
            quiet.subscribe(&[("amid/noise", 1)]).expect("SUBACK");
        }
    }
    let page = json!(events(&cluster, "limit=100")[..40]).to_string();
    for subject in ["pump-7", "capped-1", "capped-2", "meter-3", "noisy-59"] {
        assert!(page.contains(subject), "{subject}: {page}");
    }
    assert_eq!(found(&cluster, "kind=denial&search=noisy-59")["count"], 50);
    let denial = found(&cluster, "kind=denial&search=pump-7");
    assert_eq!(
        json!([denial["count"], denial["nodes"], denial["topics"]]),
        json!([2, ["n2", "n3"], ["fleet/all"]])
    );
    assert!(
        http::document(cluster.api(1), "/api/v1/clients/pump-7/events").to_string().contains("fleet/all")
    );
    eventually("the audit line", AGREE_TIMEOUT, || {
        cluster.node(2).log().contains("amid/noise").then_some(())
    });
}

#[test]
fn tenants_and_viewers_see_only_their_part() {
    let cluster = Cluster::start_with(1, "[auth]\nscram_iterations = 0\n");
    for tenant in ["a", "b"] {
        put(&cluster, &format!("tenants/{tenant}"), &json!({}));
        put(&cluster, &format!("users/{tenant}?tenant={tenant}"), &json!({ "password": "secret" }));
        let mut client =
            connect(cluster.mqtt(1), &Options::v5("c").user(tenant, "secret")).expect("connects");
        client.subscribe(&[(&format!("of/{tenant}"), 1)]).expect("SUBACK");
    }
    let [event] = &events(&cluster, "tenant=a")[..] else { panic!("{:?}", events(&cluster, "tenant=a")) };
    assert_eq!(json!([event["subject"], event["user"], event["topics"]]), json!(["c", "a", ["of/a"]]));
    http::json(http::delete(cluster.api(1), "/api/v1/tenants/a?force=true"));
    put(&cluster, "tenants/a", &json!({}));
    eventually("an empty log", AGREE_TIMEOUT, || events(&cluster, "tenant=a").is_empty().then_some(()));

    for topic in ["x", "y"] {
        http::json(http::post(cluster.api(1), "/api/v1/publish", &json!({ "topic": topic }).to_string()));
    }
    assert_eq!(found(&cluster, "kind=admin&search=publish")["count"], 2);
    assert_eq!(events(&cluster, "search=user_set").len(), 2);
    let key = http::json(http::post(cluster.api(1), "/api/v1/apikeys", r#"{"name": "v", "role": "viewer"}"#));
    let get = |path| {
        http::request_with_key(key["secret"].as_str().expect("a secret"), "GET", cluster.api(1), path, "")
            .expect("a response")
    };
    let (_, seen) = get("/api/v1/events");
    assert!(seen.contains("of/b") && !seen.contains("user_set"), "{seen}");
    assert_eq!(get("/api/v1/events?kind=admin").0, 403);
}

#[test]
fn alarms_and_changes_survive_a_restart() {
    const DOWN: &str = "kind=alarm&search=node_down+n3";
    let mut cluster = Cluster::start(3);
    put(&cluster, "queues/jobs", &json!({ "filters": ["j"] }));
    cluster.kill9(3);
    let is_seen_by_both = |alarm: &Value| alarm["active"] == true && alarm["nodes"] == json!(["n1", "n2"]);
    eventually("one alarm", 2 * AGREE_TIMEOUT, || events(&cluster, DOWN).into_iter().find(is_seen_by_both));
    cluster.restart(3);
    eventually("its end", AGREE_TIMEOUT, || {
        events(&cluster, DOWN).iter().all(|alarm| alarm["active"] == false).then_some(())
    });
    cluster.stop_all();
    cluster.start_all();
    eventually("its history", AGREE_TIMEOUT, || {
        events(&cluster, DOWN).into_iter().find(|alarm| alarm["active"] == false)
    });
    assert_eq!(found(&cluster, "kind=admin&search=jobs")["user"], "api");
}
