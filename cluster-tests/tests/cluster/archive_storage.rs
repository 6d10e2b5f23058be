//! The archive with a workload identity, and on the emulators of Azure and Google Cloud.

use std::fs;

use cluster_tests::backlog::connect;
use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::mqtt::Options;
use test_servers::{Answer, CloudStorage, Hook};

use crate::archive::{SOON, archived, run, status_when};

#[test]
fn a_standby_whose_pod_identity_is_denied_says_why_and_is_not_ready() {
    let agent = Hook::start();
    agent.answer(Answer::Status(403));
    let bucket = Hook::start();
    let dir = tempfile::tempdir().expect("a directory");
    let token_file = dir.path().join("token");
    fs::write(&token_file, "pod-token").expect("written");

    let mut standby = Cluster::forming(1, 1);
    let node = standby.node(1);
    node.configure(&format!(
        "[archive]\nurl = 's3://b/p'\nendpoint = '{}'\nworkload_identity = true\nstandby = true\n",
        bucket.url("")
    ));
    // On a CI runner with IRSA, the node would otherwise contact the real STS.
    node.set_variable("AWS_ROLE_ARN", "");
    node.set_variable("AWS_CONTAINER_CREDENTIALS_FULL_URI", &agent.url("v1/credentials"));
    node.set_variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &token_file.display().to_string());
    node.spawn();
    node.wait_live();

    status_when(standby.api(1), |status| status["error"].as_str().is_some_and(|it| it.contains("403")));
    assert_eq!(agent.requests()[0].header("authorization"), Some("pod-token"));
    assert!(bucket.requests().is_empty());
    assert!(!standby.node(1).answers("/readyz?standby=true"));
    assert!(!standby.node(1).log().contains("pod-token"));
}

/// Covers every operation: create-only writes, reads, listings and deletions.
fn survives_a_reset_and_a_promotion(storage: &CloudStorage) {
    let config = format!("{PATIENT}{}", storage.config);
    let old = Cluster::start_with(1, &config);
    run(old.api(1), "stream add s t");
    let mut publisher = connect(old.mqtt(1), &Options::v5("publisher"));
    assert_eq!(publisher.publish("t", "in the base", 1).expect("a PUBACK"), 0);
    archived(old.api(1));
    run(old.api(1), "archive reset --yes");
    assert_eq!(publisher.publish("t", "in the log", 1).expect("a PUBACK"), 0);
    archived(old.api(1));
    assert!(run(old.api(1), "archive status")["gap"].is_null());

    let mut new = Cluster::spawned(1, &format!("{config}standby = true\n"));
    run(new.api(1), "archive status --wait");
    assert!(new.node(1).answers("/readyz?standby=true"));
    assert!(!new.node(1).answers("/readyz"));
    run(new.api(1), "archive promote --yes");
    new.node(1).wait_ready();
    let mut reader = connect(new.mqtt(1), &Options::v5("reader"));
    assert_eq!(reader.subscribe(&[("$stream/s@earliest", 1)]).expect("SUBACK"), [1]);
    assert_eq!(reader.texts(2, SOON).expect("the messages"), ["in the base", "in the log"]);

    // The old cluster notices the promotion with its next upload, which may already have happened.
    let _ = publisher.publish("t", "too late", 1);
    status_when(old.api(1), |status| status["state"] == "retired");
}

#[test]
#[ignore = "release: Azurite takes long to install"]
fn an_archive_in_azure_survives_a_reset_and_a_promotion() {
    let Some(storage) = CloudStorage::azure() else { return };
    survives_a_reset_and_a_promotion(&storage);
}

#[test]
#[ignore = "release: fake-gcs-server takes long to build"]
fn an_archive_in_google_cloud_survives_a_reset_and_a_promotion() {
    let Some(storage) = CloudStorage::google() else { return };
    survives_a_reset_and_a_promotion(&storage);
}
