//! Backlogs are stored on disk, once, and survive restarts, membership changes, backups and recovery.

use std::collections::BTreeSet;

use cluster_tests::backlog::{MIB, Series, TIMEOUT, connect, resume, short_log, stored_bytes, wait_stored};
use cluster_tests::cluster::{Cluster, CommandOutput, cli, rookery};
use cluster_tests::fresh;
use cluster_tests::mqtt::{Options, Prop, prop};
use cluster_tests::servers::{Answer, Hook};
use cluster_tests::wait::eventually;
use serde_json::Value;

use crate::flows::{ARRIVES, flow};

/// Connected consumers keep almost nothing in memory.
const LITTLE_MEMORY: &str = "[limits]\nmax_queue_memory_bytes = 1_048_576\n";
/// Far less than the backlogs of these tests.
const SNAPSHOT_MAX_BYTES: f64 = 65_536.0;

/// For a connected consumer. How much it holds in memory depends on when the node reports memory pressure.
#[track_caller]
fn publish_until_stored(cluster: &mut Cluster, backlog: &mut Series, bytes: usize) {
    eventually("the backlog overflows to the store", TIMEOUT, || {
        backlog.publish(cluster.mqtt(1), MIB);
        (stored_bytes(cluster, 1) >= bytes).then_some(())
    });
    wait_stored(cluster, 1, bytes);
}

#[track_caller]
pub fn succeeds(said: &CommandOutput) {
    assert_eq!(said.code, Some(0), "{said:?}");
}

#[test]
fn offline_backlogs_survive_the_death_of_all_nodes_and_free_their_disk_space() {
    let mut cluster = Cluster::start_with(3, &short_log(""));
    let mut backlogs = [1, 2].map(|qos| {
        let backlog = Series::new(qos);
        let sessions = [1, 3].map(|i| (i, backlog.session(cluster.mqtt(2))));
        (backlog, sessions)
    });
    // In turns, so that the files have messages of both.
    for i in 1..=3 {
        backlogs.iter_mut().for_each(|(backlog, _)| backlog.publish(cluster.mqtt(i), MIB));
    }
    for i in 1..=3 {
        wait_stored(&mut cluster, i, 4 * MIB);
        let (stored, snapshot) = (stored_bytes(&mut cluster, i), cluster.metric(i, "rookery_snapshot_bytes"));
        assert!(stored < 7 * MIB, "n{i} stores 6 MiB of messages in {stored} bytes");
        assert!(snapshot < SNAPSHOT_MAX_BYTES, "the snapshot of n{i} has {snapshot} bytes");
    }
    // The newest messages are only in the write buffer and the log.
    backlogs.iter_mut().for_each(|(backlog, _)| backlog.publish(cluster.mqtt(1), MIB / 16));

    (1..=3).for_each(|i| cluster.kill9(i));
    cluster.start_all();
    let mut clients = Vec::new();
    for (backlog, sessions) in &mut backlogs {
        clients.extend(sessions.iter().map(|(i, session)| backlog.drain(cluster.mqtt(*i), session)));
    }
    eventually("the files of delivered messages are deleted", TIMEOUT, || {
        // This also completes the remaining QoS 2 handshakes.
        for client in &mut clients {
            client.ping().expect("connected");
        }
        (1..=3).all(|i| stored_bytes(&mut cluster, i) < MIB).then_some(())
    });
}

#[test]
fn a_lagging_client_receives_its_backlog_in_order() {
    let mut cluster = Cluster::start_with(1, &short_log(LITTLE_MEMORY));
    let (at, mut backlog) = (cluster.mqtt(1), Series::new(1));
    let session = backlog.session(at).prop(prop::RECEIVE_MAXIMUM, Prop::U16(16));
    let mut client = resume(at, &session);
    publish_until_stored(&mut cluster, &mut backlog, 2 * MIB);
    // New messages must not overtake stored ones while the client catches up.
    let mut received = 0;
    while received < backlog.published {
        let upto = backlog.published.min(received + backlog.count(MIB));
        backlog.expect(&mut client, received..upto);
        received = upto;
        if received < backlog.published {
            backlog.publish(at, MIB / 4);
        }
    }
    assert!(client.quiet().expect("connected"));
}

#[test]
fn a_new_node_copies_the_backlog_and_serves_it_alone() {
    let mut cluster = Cluster::start_with(1, &short_log(""));
    let mut backlog = Series::new(1);
    let session = backlog.session(cluster.mqtt(1));
    backlog.publish(cluster.mqtt(1), 6 * MIB);
    wait_stored(&mut cluster, 1, 4 * MIB);
    backlog.publish_until_log_is_purged(&cluster, 1);

    let new = cluster.add(1);
    assert!(cluster.metric(new, "rookery_snapshots_received_total") > 0.0, "the log was not purged");
    backlog.publish(cluster.mqtt(new), MIB / 4);
    succeeds(&cli::leave(cluster.api(1)));
    cluster.kill9(1);
    cluster.kill9(new);
    cluster.restart(new);
    backlog.drain(cluster.mqtt(new), &session);
}

#[test]
fn a_backup_contains_the_backlog() {
    let mut old = Cluster::start_with(1, &short_log(""));
    let mut backlog = Series::new(2);
    let (session, member) = (backlog.session(old.mqtt(1)), backlog.shared_session(old.mqtt(1)));
    backlog.publish(old.mqtt(1), 5 * MIB);
    wait_stored(&mut old, 1, 3 * MIB);
    backlog.publish(old.mqtt(1), MIB / 4);

    let mut new = Cluster::spawned(1, &short_log(""));
    let file = new.path().join("backup");
    let file = file.to_str().expect("a path");
    succeeds(&cli::run_json(old.api(1), &["backup", file], ""));
    drop(old);
    succeeds(&rookery(&["backup", "check", file]));
    succeeds(&cli::cluster(new.api(1), &["init", "--restore", file]));
    new.node(1).wait_ready();
    // The restored messages are durable, and the new cluster's messages come after them.
    backlog.publish(new.mqtt(1), MIB / 4);
    new.kill9(1);
    new.restart(1);
    backlog.drain(new.mqtt(1), &session);
    backlog.drain(new.mqtt(1), &member);
}

#[test]
fn a_recovered_cluster_has_the_backlog() {
    let mut cluster = Cluster::start_with(3, &short_log(""));
    let (at, mut backlog) = (cluster.mqtt(3), Series::new(1));
    let session = backlog.session(at);
    backlog.publish(at, 5 * MIB);
    wait_stored(&mut cluster, 3, 3 * MIB);
    backlog.publish(at, MIB / 4);

    (1..=3).for_each(|i| cluster.kill9(i));
    let config = cluster.node(3).write_config();
    succeeds(&rookery(&["cluster", "recover", "--yes", "--config", config.to_str().expect("a path")]));
    cluster.restart(3);
    backlog.publish(at, MIB / 4);
    backlog.drain(at, &session);
}

#[test]
fn a_shared_subscription_stores_what_exceeds_its_memory() {
    let mut cluster = Cluster::start_with(3, &short_log(""));
    let mut backlog = Series::new(1);
    let member = backlog.shared_session(cluster.mqtt(1));
    // A shared subscription holds up to 4 MiB in memory.
    backlog.publish(cluster.mqtt(1), 10 * MIB);
    wait_stored(&mut cluster, 3, 2 * MIB);

    let options = Options::v5(&fresh("clean")).prop(prop::RECEIVE_MAXIMUM, Prop::U16(16));
    let mut clean = connect(cluster.mqtt(2), &options);
    assert_eq!(clean.subscribe(&[(&backlog.shared_filter(), 1)]).expect("SUBACK"), [1]);
    let taken = backlog.count(5 * MIB);
    backlog.expect(&mut clean, 0..taken);
    clean.disconnect().expect("disconnects");

    // The persistent member gets the rest, including what the clean one left unacknowledged.
    cluster.kill9(3);
    cluster.restart(3);
    let mut client = resume(cluster.mqtt(3), &member);
    let mut missing: BTreeSet<usize> = (taken..backlog.published).collect();
    while !missing.is_empty() {
        missing.remove(&backlog.receive(&mut client));
    }
}

#[test]
fn a_cluster_flow_stores_its_backlog_while_the_target_is_down() {
    let hook = Hook::start();
    hook.answer(Answer::Nothing);
    let config = short_log(&format!("{LITTLE_MEMORY}[flows]\nallowed_networks = [\"127.0.0.0/8\"]\n"));
    let mut cluster = Cluster::start_with(1, &config);
    let mut backlog = Series::with_size(1, 1 << 10);
    let (sql, to) = (format!("SELECT payload AS text FROM \"{}\"", backlog.topic), hook.url("rows"));
    let options = ["--guarantee", "cluster", "--with", "batch=100", "--with", "lanes=1"];
    flow(cluster.api(1), &[&["add", "rows", &sql, "--to", &to], &options[..]].concat());
    publish_until_stored(&mut cluster, &mut backlog, MIB);

    cluster.kill9(1);
    cluster.restart(1);
    hook.answer(Answer::Status(204));
    let mut next = 0;
    eventually("all rows arrive", ARRIVES, || {
        for request in hook.take_requests() {
            for row in serde_json::from_str::<Vec<Value>>(&request.body).expect("an array of rows") {
                let number = backlog.number(row["text"].as_str().expect("the payload"));
                // The batch that was in flight at the kill arrives twice.
                assert!(number <= next, "row {number} arrived before row {next}");
                next = next.max(number + 1);
            }
        }
        (next == backlog.published).then_some(())
    });
}
