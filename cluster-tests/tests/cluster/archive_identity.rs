//! Successors, drills and copies of a cluster, and an archive that disappears.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use cluster_tests::backlog::{connect, resume};
use cluster_tests::cluster::Cluster;
use cluster_tests::mqtt::{AckKind, Client, Options, Props, Publish};
use cluster_tests::wait::eventually;

use crate::archive::{Archived, SOON, archived, expect_stream, publish, refused, run, status_when};

#[track_caller]
fn expect_error(api: SocketAddr, text: &str) {
    status_when(api, |status| status["error"].as_str().is_some_and(|error| error.contains(text)));
}

fn bridge_clients(center: &Cluster) -> BTreeSet<String> {
    let listed = run(center.api(1), "clients ls").to_string();
    listed.split('"').filter(|text| text.starts_with("rookery-oslo")).map(str::to_owned).collect()
}

/// Sends a QoS 2 PUBLISH, and leaves it unreleased.
fn begin_publish(client: &mut Client, id: u16, payload: &str, dup: bool) {
    let payload = payload.as_bytes().to_vec();
    let message =
        Publish { topic: "t".into(), payload, qos: 2, retain: false, dup, id, props: Props::default() };
    client.send_publish(&message).expect("sent");
    assert_eq!(client.await_ack(AckKind::PubRec, id).expect("PUBREC"), 0);
}

#[test]
fn a_successor_resumes_the_bridge_session_and_a_drill_does_not() {
    let center = Cluster::start(1);
    let mut site = Archived::start("");
    let (drill, successor) = (site.standby(), site.standby());
    run(site.api, "stream add s t");
    run(
        site.api,
        &format!("bridge add oslo mqtt://{} --up plant/# --when-full refuse --down t", center.mqtt(1)),
    );
    eventually("the bridge's subscription and report", SOON, || {
        let is_subscribed = run(center.api(1), "subs ls").to_string().contains("rookery-oslo");
        let has_reported = run(center.api(1), "retained ls").to_string().contains("bridges/oslo");
        (is_subscribed && has_reported).then_some(())
    });
    archived(site.api);
    let identity = run(site.api, "archive status")["identity"].clone();
    let before = bridge_clients(&center);

    run(drill.api(1), "archive restore");
    expect_error(drill.api(1), "is a drill");
    refused(drill.api(1), "archive claim --yes", "a drill cannot claim");
    assert_ne!(run(drill.api(1), "archive status")["identity"], identity);

    site.cluster.kill9(1);
    publish(&center, "t", "command");
    run(successor.api(1), "archive promote --yes");
    assert_eq!(run(successor.api(1), "archive status")["identity"], identity);
    expect_stream(&successor, "$stream/s@earliest", &["command"]);
    let after = bridge_clients(&center);
    assert!(!after.is_empty() && after.is_subset(&before), "{after:?} after {before:?}");
}

#[test]
fn a_copy_of_a_running_cluster_is_reported_by_both_and_never_restored() {
    let mut real = Archived::start("");
    let standby = real.standby();
    let mut copy = Cluster::spawned(1, &real.config);
    copy.node(1).stop();
    run(real.api, "stream add s t");
    let meter = Options::v5("meter").persistent();
    let mut client = connect(real.cluster.mqtt(1), &meter);
    begin_publish(&mut client, 1, "first", false);
    begin_publish(&mut client, 2, "second", false);
    archived(real.api);

    // The copy writes first, and the standby follows it.
    real.cluster.freeze(1);
    let (from, to) = (real.cluster.node(1).data_dir(), copy.node(1).data_dir());
    fs::remove_dir_all(&to).expect("removed");
    assert!(Command::new("cp").arg("-a").args([&from, &to]).status().expect("cp runs").success());
    copy.restart(1);
    publish(&copy, "t", "staging");
    archived(copy.api(1));
    real.cluster.thaw(1);

    expect_error(copy.api(1), "a history that this cluster lacks");
    expect_error(real.api, "a second cluster");
    status_when(real.api, |status| status["periods"][1].is_object());
    real.cluster.kill9(1);
    run(standby.api(1), "archive promote --yes");

    // A retransmission, and then a new message under a packet ID that was released after the archive's end.
    let mut client = resume(standby.mqtt(1), &meter);
    begin_publish(&mut client, 1, "first", true);
    begin_publish(&mut client, 2, "third", true);
    expect_stream(&standby, "$stream/s@earliest", &["first", "second", "third"]);
}

#[test]
fn an_emptied_archive_fails_until_it_is_claimed_and_a_new_url_does_not() {
    let mut old = Archived::start("");
    fs::rename(old.dir.path().join("archive"), old.dir.path().join("unmounted")).expect("moved");
    expect_error(old.api, "lacks what this cluster has written");
    assert!(!old.dir.path().join("archive/log").exists());
    assert!(run(old.api, "archive claim --yes")["gap"].is_string());

    old.cluster.node(1).stop();
    let url = format!("file://{}/moved", old.dir.path().display());
    old.cluster.node(1).set_variable("ROOKERY__ARCHIVE__URL", &url);
    old.cluster.restart(1);
    archived(old.api);
    assert!(run(old.api, "archive status")["gap"].is_null());
}

#[test]
fn a_restored_cluster_beside_its_ancestor_is_reported_by_both_until_it_claims_the_archive() {
    let old = Archived::start("");
    let file = old.dir.path().join("backup");
    run(old.api, &format!("backup {}", file.display()));
    let mut restored = Cluster::forming(1, 1);
    restored.node(1).configure(&format!("wait_for_restore = true\n{}", old.config));
    restored.node(1).spawn();
    let api = restored.api(1);
    run(api, &format!("cluster init --wait --restore {}", file.display()));
    expect_error(api, "with this one's identity");
    expect_error(old.api, "a second cluster");
    run(api, "archive claim --yes");
    status_when(old.api, |status| status["state"] == "retired");
    archived(api);
}
