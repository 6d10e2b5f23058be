//! Damage to a node's message store loses no acknowledged message.
//!
//! The tests that cite nats-server cover the four ways in which Jepsen made NATS 2.12.1 lose acknowledged messages.
//! `copies.rs` covers the loss of the log's tail.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use cluster_tests::backlog::{
    MIB, Series, TIMEOUT, files_below, message_files, resume, short_log, wait_stored,
};
use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, PATIENT, cli};
use cluster_tests::mqtt::Options;
use cluster_tests::wait::eventually;

use crate::backlog::succeeds;
use crate::dashboard::wait_for_alarm;

const MISSING: &str = "rookery_backlog_missing_messages";
const REPAIRED: &str = "rookery_backlog_repaired_messages_total";

/// Publishes a backlog for `N` offline sessions, and waits until every node has most of it in files.
fn fill<const N: usize>(cluster: &mut Cluster) -> (Series, [Options; N]) {
    let mut backlog = Series::new(1);
    let sessions = [(); N].map(|()| backlog.session(cluster.mqtt(1)));
    backlog.publish(cluster.mqtt(1), 5 * MIB);
    (1..=cluster.len()).for_each(|i| wait_stored(cluster, i, 3 * MIB));
    (backlog, sessions)
}

/// A snapshot covers the oldest file, so replaying the log does not restore it.
fn oldest_file(cluster: &mut Cluster, i: usize) -> PathBuf {
    message_files(cluster, i).into_iter().next().expect("a message file").0
}

fn index(cluster: &mut Cluster, i: usize) -> PathBuf {
    cluster.node(i).data_dir().join("messages/index")
}

/// Opens a file and returns the middle of its content. The index preallocates sparse files.
fn open_at_middle(path: &Path) -> (File, u64) {
    let file = File::options().read(true).write(true).open(path).expect("the file opens");
    let metadata = file.metadata().expect("its size");
    (file, metadata.len().min(metadata.blocks() * 512) / 2)
}

fn flip_bit(path: &Path) {
    let ((file, middle), mut byte) = (open_at_middle(path), [0]);
    file.read_exact_at(&mut byte, middle).expect("read");
    file.write_all_at(&[byte[0] ^ 1], middle).expect("written");
}

fn truncate(path: &Path) {
    let (file, middle) = open_at_middle(path);
    file.set_len(middle).expect("truncated");
}

fn delete(path: &Path) {
    fs::remove_file(path).expect("deleted");
}

/// Damages every file below `dir` that is not empty.
fn damage_all(dir: &Path, damage: fn(&Path)) {
    let mut files = files_below(dir);
    files.retain(|(_, metadata)| metadata.len() > 0);
    assert!(!files.is_empty(), "{} has no data", dir.display());
    files.iter().for_each(|(path, _)| damage(path));
}

#[track_caller]
fn wait_repaired(cluster: &Cluster, i: usize) {
    eventually("the repair is reported", TIMEOUT, || {
        (cluster.metric(i, REPAIRED) > 0.0 && cluster.metric(i, MISSING) == 0.0).then_some(())
    });
}

fn is_repaired_from_a_peer(damage: fn(&Path)) {
    let mut cluster = Cluster::start_with(3, &short_log(""));
    let (mut backlog, [session]) = fill(&mut cluster);
    let victim = cluster.follower(&[]);
    cluster.kill9(victim);
    damage(&oldest_file(&mut cluster, victim));
    cluster.restart(victim);
    backlog.drain(cluster.mqtt(victim), &session);
    wait_repaired(&cluster, victim);
}

#[test]
fn a_truncated_file_is_repaired_from_a_peer() {
    is_repaired_from_a_peer(truncate);
}

#[test]
fn a_deleted_file_is_repaired_from_a_peer() {
    is_repaired_from_a_peer(delete);
}

/// nats-server#7549. The damaged node has the longest log, so it must win the election.
#[test]
fn a_flipped_bit_is_repaired_even_if_its_node_becomes_the_leader() {
    let mut cluster = Cluster::start_with(3, &short_log(""));
    let (mut backlog, [first, second]) = fill(&mut cluster);
    let (leader, victim) = (cluster.leader(), cluster.follower(&[]));
    let intact = 6 - leader - victim;
    cluster.kill9(intact);
    backlog.publish(cluster.mqtt(victim), MIB / 16);
    cluster.kill9(leader);
    cluster.kill9(victim);
    flip_bit(&oldest_file(&mut cluster, victim));

    cluster.node(intact).spawn();
    cluster.restart(victim);
    cluster.node(intact).wait_ready();
    backlog.drain(cluster.mqtt(victim), &first);
    wait_repaired(&cluster, victim);
    backlog.drain(cluster.mqtt(intact), &second);
}

/// A single node has no peer to ask.
#[test]
fn a_deleted_or_damaged_index_is_rebuilt_from_the_files() {
    let mut cluster = Cluster::start_with(1, &short_log(""));
    let (mut backlog, sessions) = fill::<3>(&mut cluster);
    let index = index(&mut cluster, 1);
    for (what, session) in ["flipped", "truncated", "deleted"].into_iter().zip(&sessions) {
        println!("the index is {what}");
        cluster.kill9(1);
        match what {
            "flipped" => damage_all(&index, flip_bit),
            "truncated" => damage_all(&index, truncate),
            _ => fs::remove_dir_all(&index).expect("deleted"),
        }
        cluster.restart(1);
        backlog.drain(cluster.mqtt(1), session);
    }
}

#[test]
fn a_missing_file_without_a_peer_is_reported_and_can_be_put_back() {
    let mut cluster = Cluster::start_with(1, &short_log(""));
    let (mut backlog, [session]) = fill(&mut cluster);
    cluster.kill9(1);
    let (file, aside) = (oldest_file(&mut cluster, 1), cluster.path().join("aside"));
    fs::rename(&file, &aside).expect("moved away");
    cluster.restart(1);
    eventually("the loss is reported", TIMEOUT, || (cluster.metric(1, MISSING) > 0.0).then_some(()));
    wait_for_alarm(cluster.api(1), "backlog_damaged");

    cluster.kill9(1);
    fs::rename(&aside, &file).expect("moved back");
    cluster.restart(1);
    backlog.drain(cluster.mqtt(1), &session);
}

#[test]
fn the_node_with_the_only_copy_is_not_removed() {
    let mut cluster = Cluster::start_with(3, &short_log(""));
    let (mut backlog, [session]) = fill(&mut cluster);
    (1..=3).for_each(|i| cluster.kill9(i));
    (1..=2).for_each(|i| delete(&oldest_file(&mut cluster, i)));
    cluster.node(2).spawn();
    cluster.restart(1);
    eventually("the loss is reported", TIMEOUT, || (cluster.metric(1, MISSING) > 0.0).then_some(()));
    let refused = cli::forget(cluster.api(1), "n3");
    assert!(refused.stderr.contains("may have the only copy"), "{refused:?}");

    cluster.restart(3);
    wait_repaired(&cluster, 1);
    backlog.drain(cluster.mqtt(1), &session);
}

/// nats-server#7564. Without a snapshot, only the log is known to be synced. A power failure may take the index and the
/// tail of the newest file from all nodes at once.
#[test]
fn unsynced_writes_of_all_nodes_are_restored_from_the_log() {
    let mut cluster = Cluster::start_with(3, PATIENT);
    let mut backlog = Series::new(1);
    let session = backlog.session(cluster.mqtt(1));
    backlog.publish(cluster.mqtt(1), 6 * MIB);
    for i in 1..=3 {
        eventually("the write buffer is flushed", TIMEOUT, || message_files(&mut cluster, i).pop());
        assert_eq!(cluster.metric(i, "rookery_snapshots_written_total"), 0.0);
    }
    (1..=3).for_each(|i| cluster.kill9(i));
    for i in 1..=3 {
        truncate(&message_files(&mut cluster, i).pop().expect("a message file").0);
        fs::remove_dir_all(index(&mut cluster, i)).expect("deleted");
    }
    cluster.start_all();
    backlog.drain(cluster.mqtt(2), &session);
}

/// nats-server#7556. Without its snapshot, the node knows no session that refers to the files.
#[test]
fn a_node_with_damaged_snapshots_keeps_its_message_files() {
    let mut cluster = Cluster::start_with(1, &short_log(""));
    let (mut backlog, [session]) = fill(&mut cluster);
    backlog.publish_until_log_is_purged(&cluster, 1);
    cluster.node(1).stop();
    let (files, snapshots) = (message_files(&mut cluster, 1), cluster.node(1).data_dir().join("snapshot"));

    damage_all(&snapshots, flip_bit);
    cluster.node(1).spawn();
    assert!(!cluster.node(1).wait_exit().success(), "the node must not start without its state");
    assert!(cluster.node(1).log_tail().contains("corrupt"));
    assert_eq!(message_files(&mut cluster, 1), files);

    // The same flip restores the snapshots.
    damage_all(&snapshots, flip_bit);
    cluster.restart(1);
    backlog.drain(cluster.mqtt(1), &session);
}

/// nats-server#7556, if the log is long enough to replace the snapshot. The node then starts from a state that is older
/// than its message files.
#[test]
fn a_node_that_falls_back_to_an_older_snapshot_keeps_its_backlog() {
    let mut cluster = Cluster::start_with(1, &format!("{PATIENT}snapshot_log_bytes = {MIB}\n"));
    let (mut backlog, [session]) = fill(&mut cluster);
    cluster.kill9(1);
    let snapshots = files_below(&cluster.node(1).data_dir().join("snapshot")).into_iter();
    let finished = snapshots.map(|(path, _)| path).filter(|path| path.extension() == Some("snap".as_ref()));
    let newest = finished.max().expect("a snapshot");
    flip_bit(&newest);
    cluster.restart(1);
    assert!(newest.with_extension("damaged").exists());
    backlog.drain(cluster.mqtt(1), &session);
}

/// nats-server#7545.
#[test]
fn removing_the_leader_during_a_partition_keeps_the_backlog() {
    let mut cluster = Cluster::linked(&short_log(""));
    let (mut backlog, sessions) = fill::<2>(&mut cluster);
    let removed = cluster.leader();
    let (name, others) = (cluster.node(removed).name.clone(), [removed % 3 + 1, (removed + 1) % 3 + 1]);
    cluster.links().isolate(removed);
    eventually("the majority elects a leader", AGREE_TIMEOUT, || {
        cluster.status_of(others[0])?.leader.filter(|leader| *leader != name)
    });
    backlog.publish(cluster.mqtt(others[0]), MIB / 2);
    succeeds(&cli::cluster(cluster.api(others[0]), &["forget", &name, "--force", "--yes"]));
    backlog.publish(cluster.mqtt(others[1]), MIB / 2);

    // The old leader reaches the others again, learns of its removal and exits.
    cluster.links().heal();
    assert!(!cluster.node(removed).wait_exit().success());
    for (i, session) in others.into_iter().zip(&sessions) {
        backlog.drain(cluster.mqtt(i), session);
    }
}

#[test]
fn a_store_that_is_deleted_under_a_running_node_is_repaired() {
    let mut cluster = Cluster::start_with(3, &short_log(""));
    let (mut backlog, [session]) = fill(&mut cluster);
    let victim = cluster.follower(&[]);
    let store = cluster.node(victim).data_dir().join("messages");
    // The index may create a file meanwhile.
    eventually("the store is deleted", TIMEOUT, || fs::remove_dir_all(&store).ok());
    backlog.drain(cluster.mqtt(victim), &session);
    wait_repaired(&cluster, victim);
}

#[test]
fn the_disk_budget_cuts_a_backlog_that_cannot_be_repaired() {
    let config = format!("[limits]\nmax_backlog_bytes = {}\n", 8 * MIB);
    let mut cluster = Cluster::start_with(1, &short_log(&config));
    let (mut backlog, [session]) = fill(&mut cluster);
    cluster.kill9(1);
    truncate(&oldest_file(&mut cluster, 1));
    cluster.restart(1);
    eventually("the loss is reported", TIMEOUT, || (cluster.metric(1, MISSING) > 0.0).then_some(()));
    backlog.publish(cluster.mqtt(1), 8 * MIB);
    eventually("the backlog is cut", TIMEOUT, || (cluster.metric(1, MISSING) == 0.0).then_some(()));
    assert!(backlog.receive(&mut resume(cluster.mqtt(1), &session)) >= backlog.count(MIB));
}
