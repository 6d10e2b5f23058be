//! The center lists its sites, reports conflicts, and forgets retired sites. The timing of `site_silent` has unit tests.

use cluster_tests::backlog::connect;
use cluster_tests::cluster::Cluster;
use cluster_tests::cluster::cli::run_json;
use cluster_tests::http;
use cluster_tests::mqtt::{Client, Options, Props};
use cluster_tests::servers::PASSWORD;
use cluster_tests::wait::eventually;
use serde_json::{Value, json};

use crate::flows::{ARRIVES, Secrets};
use crate::streams::{get, subscriber};

/// The report of a site whose clock is stuck in 1970.
pub const REPORT: &str = r#"{"time":1,"waiting":5,"waiting_bytes":250,"oldest_ms":9000,"dropped":2,"dead_letters":1,"paused":false}"#;

/// Runs a command that must exit with `code`, and returns its stderr.
#[track_caller]
fn run(cluster: &Cluster, command: &str, code: i32) -> String {
    let said = run_json(cluster.api(1), &command.split(' ').collect::<Vec<_>>(), PASSWORD);
    assert_eq!(said.code, Some(code), "{command}: {said:?}");
    said.stderr
}

fn start_center(users: &[&str]) -> Cluster {
    let center = Cluster::start(1).with_open_topics();
    for user in users {
        run(&center, &format!("users add {user}"), 0);
    }
    center
}

fn sites(center: &Cluster, query: &str) -> Vec<Value> {
    get(center.api(1), &format!("sites{query}"))["sites"].as_array().expect("a list").clone()
}

#[track_caller]
fn wait_for_site(center: &Cluster, what: &str, matches: impl Fn(&Value) -> bool) -> Value {
    eventually(what, ARRIVES, || sites(center, "").into_iter().find(&matches))
}

fn retain(client: &mut Client, topic: &str, payload: &str) {
    client.publish_with(topic, payload, 1, true, Props::default()).expect("a PUBACK");
}

fn login(user: &str, client: &str) -> Options {
    Options::v5(client).user(user, PASSWORD)
}

fn wait_for_conflict_alarm(center: &Cluster) {
    eventually("the alarm", ARRIVES, || {
        let (_, event) = http::get(center.api(1), "/api/v1/live?events=1").ok()?;
        event.contains("site_conflict").then_some(())
    });
    assert_eq!(center.metric(1, "rookery_site_conflicts") as u64, 1);
}

#[test]
fn a_plain_site_is_listed_by_its_report_and_forgotten_within_its_tenant() {
    let mut center = start_center(&["outsider"]);
    run(&center, "tenants add acme", 0);
    run(&center, "users add ann --tenant acme", 0);
    assert!(sites(&center, "").is_empty());
    for user in ["outsider", "$tenant/acme/ann"] {
        let down = login(user, "rookery-oslo-down-0123abcd").persistent();
        subscriber(center.mqtt(1), &down, "cmd", 1).disconnect().expect("disconnects");
        let mut up = connect(center.mqtt(1), &login(user, "rookery-oslo-up-0123abcd-n1"));
        retain(&mut up, "bridges/oslo", REPORT);
        retain(&mut up, "bridges/oslo/copy", REPORT);
        retain(&mut up, "bridges/golden-gate", r#"{"time":1,"waiting":40}"#);
        up.publish("cmd", "stop", 1).expect("a PUBACK");
        let site = wait_for_site(&center, "the site", |site| site["user"] == user);
        assert!(site["connected"] == true && site["silent"] == false && site["link"] == false, "{site}");
        assert!(site["heartbeat_age_ms"].as_u64().is_some_and(|age_ms| age_ms < 60_000), "{site}");
    }
    assert_eq!(center.metric(1, r#"rookery_site_backlog_messages{direction="up"}"#) as u64, 10);

    center.kill9(1);
    center.restart(1);
    let [site] = &sites(&center, "?tenant=acme")[..] else { panic!("{:?}", sites(&center, "")) };
    assert!(site["name"] == "oslo" && site["user"] == "ann" && site["queued"] == 1, "{site}");
    assert!(site["disconnected_for_ms"].is_u64() && site["silent"] == false, "{site}");
    assert!(!site.to_string().contains("$tenant"), "{site}");
    assert!(run(&center, "bridge forget oslo --tenant acme", 1).contains("queued messages (1)"));
    run(&center, "bridge forget oslo --tenant acme --force", 0);
    assert_eq!(get(center.api(1), "clients?tenant=acme&persistent=true")["clients"], json!([]));
    let remaining = sites(&center, "");
    assert!(
        matches!(&remaining[..], [site] if site["user"] == "outsider" && site["queued"] == 1),
        "{remaining:?}"
    );
}

#[test]
fn plain_sites_that_overwrite_each_others_reports_conflict() {
    let center = start_center(&[]);
    let [mut first, mut second] = ["0000000a", "0000000b"]
        .map(|cluster| connect(center.mqtt(1), &Options::v5(&format!("rookery-oslo-up-{cluster}-n1"))));
    for site in [&mut first, &mut second] {
        retain(site, "bridges/oslo", REPORT);
        assert_eq!(sites(&center, "")[0]["conflict"], false, "the box may have been replaced");
    }
    retain(&mut first, "bridges/oslo", REPORT);
    assert_eq!(sites(&center, "")[0]["conflict"], true);
    wait_for_conflict_alarm(&center);
    second.disconnect().expect("disconnects");
    wait_for_site(&center, "the conflict ends", |site| site["conflict"] == false);
}

#[test]
fn linked_sites_of_two_users_conflict_and_are_forgotten_separately() {
    let secrets = Secrets::new();
    let center = start_center(&["ann", "bob"]);
    let bridge = |user: &str, filters: &str| {
        let site = Cluster::start_with(1, &secrets.config());
        let url = format!("mqtt://{user}:${{secret.database}}@{}", center.mqtt(1));
        run(&site, &format!("bridge add oslo {url} {filters}"), 0);
        site
    };
    let mut retired = bridge("ann", "--down cmd --up plant/# --when-full refuse");
    let _inbound_only = bridge("bob", "--down other");
    wait_for_site(&center, "the report", |site| site["user"] == "ann" && site["report"]["waiting"] == 0);
    let site =
        wait_for_site(&center, "the conflict", |site| site["user"] == "bob" && site["conflict"] == true);
    assert!(site["link"] == true && site["report"].is_null(), "{site}");
    wait_for_conflict_alarm(&center);
    assert!(run(&retired, "bridge rm oslo", 3).contains("rookery flow rm oslo-up"));
    assert!(run(&center, "bridge forget oslo", 1).contains("--user"));
    assert!(run(&center, "bridge forget oslo --user ann", 1).contains("still connected"));

    eventually("the subscription", ARRIVES, || {
        get(center.api(1), "subscriptions?matches=cmd")["subscriptions"].get(0).map(drop)
    });
    retired.kill9(1);
    wait_for_site(&center, "the disconnect", |site| site["disconnected_for_ms"].is_u64());
    connect(center.mqtt(1), &login("ann", "backend")).publish("cmd", "stop", 1).expect("a PUBACK");
    assert!(run(&center, "bridge forget oslo --user ann", 1).contains("queued messages (1)"));
    run(&center, "bridge forget oslo --user ann --force", 0);
    let remaining = sites(&center, "");
    assert!(
        matches!(&remaining[..], [site] if site["user"] == "bob" && site["conflict"] == false),
        "{remaining:?}"
    );
    assert_eq!(get(center.api(1), "retained")["messages"], json!([]));
    assert_eq!(get(center.api(1), "subscriptions?matches=cmd")["subscriptions"], json!([]));
}
