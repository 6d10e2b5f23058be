//! Data directories that lost something: the end of the log is missing, the directory is an older copy, or a copy runs
//! beside the original. No acknowledged message is lost.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster};
use cluster_tests::fresh;
use cluster_tests::http;
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::wait::eventually;

const SOON: Duration = Duration::from_secs(20);

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status();
    assert!(copied.is_ok_and(|status| status.success()), "{} is copied", from.display());
}

/// An offline session with queued messages.
struct Away {
    options: Options,
    topic: String,
    published: Vec<String>,
}

impl Away {
    fn subscribe(cluster: &Cluster, via: usize) -> Self {
        let (options, topic) = (Options::v5(&fresh("away")).persistent(), fresh("t"));
        let mut client = Client::connect(cluster.mqtt(via), &options).expect("connects");
        client.subscribe(&[(&topic, 1)]).expect("SUBACK");
        client.crash();
        Self { options, topic, published: Vec::new() }
    }

    /// Publishes one message at a time, each acknowledged.
    fn publish(&mut self, cluster: &Cluster, via: usize, count: usize) {
        let mut publisher =
            Client::connect(cluster.mqtt(via), &Options::v5(&fresh("pub"))).expect("connects");
        for _ in 0..count {
            let text = self.published.len().to_string();
            assert_eq!(publisher.publish(&self.topic, &*text, 1).expect("an answer"), 0);
            self.published.push(text);
        }
    }

    fn has_all(&self, cluster: &Cluster, via: usize) {
        let mut client = Client::connect(cluster.mqtt(via), &self.options).expect("connects");
        assert!(client.session_present);
        assert_eq!(client.texts(self.published.len(), SOON).expect("all messages"), self.published);
    }
}

/// Waits until all three nodes are voters and up.
fn whole(cluster: &mut Cluster) {
    (1..=3).for_each(|i| cluster.node(i).wait_ready());
    eventually("three voters are up", AGREE_TIMEOUT, || {
        let status = cluster.status()?;
        (status.voters() == 3 && status.members.iter().all(|member| member.up)).then_some(())
    });
}

#[test]
fn an_older_copy_of_a_data_directory_is_brought_up_to_date() {
    let mut cluster = Cluster::start(3);
    let mut away = Away::subscribe(&cluster, 1);
    let (leader, back) = (cluster.leader(), cluster.follower(&[]));
    let (data, copied) = (cluster.node(back).data_dir(), cluster.path().join("copy"));
    cluster.node(back).stop();
    copy(&data, &copied);
    cluster.restart(back);
    away.publish(&cluster, back, 100);
    cluster.node(back).stop();
    fs::remove_dir_all(&data).expect("removed");
    fs::rename(&copied, &data).expect("renamed back");
    cluster.node(back).spawn();
    whole(&mut cluster);
    assert!(cluster.node(back).log().contains("is an older copy"));
    assert!(!data.join("log.incomplete").exists());

    // It counts for a quorum again and has all its data.
    let other = 6 - leader - back;
    cluster.kill9(other);
    eventually("two nodes acknowledge", AGREE_TIMEOUT, || {
        Client::connect(cluster.mqtt(back), &Options::v5(&fresh("c"))).ok()
    });
    away.publish(&cluster, back, 1);
    away.has_all(&cluster, back);
}

/// The last log file with data, and the offset of its end.
fn end_of_log(data: &Path) -> (PathBuf, u64) {
    let files = fs::read_dir(data.join("raft")).expect("a log").map(|file| file.expect("a file").path());
    let used = |path: &PathBuf| fs::read(path).expect("read").iter().rposition(|byte| *byte != 0);
    let is_segment = |path: &PathBuf| !path.to_string_lossy().contains("spare");
    let mut files: Vec<_> = files.filter(is_segment).filter_map(|path| Some((used(&path)?, path))).collect();
    files.sort_by(|a, b| a.1.cmp(&b.1));
    let (last, path) = files.pop().expect("a segment");
    (path, last as u64 + 1)
}

/// Zeroes the end of the log, like a disk that lost synced data or a repaired file system.
fn lose_end(data: &Path, bytes: u64) {
    let (path, end) = end_of_log(data);
    let file = fs::OpenOptions::new().write(true).open(path).expect("opened");
    file.write_all_at(&vec![0; bytes as usize], end - bytes).expect("written");
}

/// A founder. Its data directory has the addresses of the others since it joined them.
#[test]
fn a_founder_that_loses_the_end_of_its_log_can_rejoin() {
    let mut cluster = Cluster::forming(3, 3);
    (1..=3).for_each(|i| cluster.node(i).spawn());
    (1..=3).for_each(|i| cluster.node(i).wait_ready());
    let back = cluster.follower(&[]);
    cluster.kill9(back);
    lose_end(&cluster.node(back).data_dir(), 600);
    cluster.node(back).spawn();
    whole(&mut cluster);
    assert!(cluster.node(back).log().contains("Raft log is truncated"));
}

#[test]
fn a_node_without_the_end_of_its_log_waits_for_one_that_has_it() {
    let mut cluster = Cluster::start(3);
    let mut away = Away::subscribe(&cluster, 1);
    cluster.kill9(3);
    cluster.wait_up(3, false);
    away.publish(&cluster, 1, 100);
    cluster.kill9(1);
    cluster.kill9(2);
    lose_end(&cluster.node(1).data_dir(), 2_000);
    cluster.node(1).spawn();
    cluster.node(3).spawn();
    // These two nodes would be a majority without the messages.
    eventually("n1 reports what it waits for", SOON, || {
        let (code, body) = http::get(cluster.api(1), "/readyz").ok()?;
        (code == 503 && body.contains("Raft log is truncated") && body.contains("waiting for")).then_some(())
    });
    cluster.node(3).wait_live();
    assert!(!cluster.node(3).answers("/readyz"));

    cluster.node(2).spawn();
    whole(&mut cluster);
    away.has_all(&cluster, 1);
}

/// The leader has everything, but needs the damaged node for a quorum.
#[test]
fn an_operator_can_accept_a_missing_end_of_the_log() {
    let mut cluster = Cluster::start(3);
    let mut away = Away::subscribe(&cluster, 1);
    let leader = cluster.leader();
    away.publish(&cluster, leader, 50);
    let back = cluster.follower(&[]);
    cluster.kill9(6 - leader - back);
    cluster.kill9(back);
    let data = cluster.node(back).data_dir();
    lose_end(&data, 1_000);
    cluster.node(back).spawn();
    eventually("it is refused without a quorum", SOON, || {
        let (_, body) = http::get(cluster.api(back), "/readyz").ok()?;
        body.contains("a quorum requires").then_some(())
    });
    fs::remove_file(data.join("log.incomplete")).expect("the marker is removed");
    cluster.node(back).wait_ready();
    cluster.node(leader).wait_ready();
    away.publish(&cluster, back, 1);
    away.has_all(&cluster, back);
}

#[test]
fn a_single_node_does_not_start_without_the_end_of_its_log() {
    let mut cluster = Cluster::start(1);
    let mut away = Away::subscribe(&cluster, 1);
    away.publish(&cluster, 1, 20);
    cluster.kill9(1);
    let data = cluster.node(1).data_dir();
    lose_end(&data, 500);
    let note = data.join("log.incomplete");
    for _ in 0..2 {
        cluster.node(1).spawn();
        assert_eq!(cluster.node(1).wait_exit().code(), Some(1));
        let log = cluster.node(1).log();
        assert!(log.contains("Raft log is truncated"), "{log}");
        assert!(log.contains(&format!("remove {}", note.display())), "{log}");
    }
    fs::remove_file(note).expect("an operator accepts the loss");
    cluster.restart(1);
}

#[test]
fn a_copy_started_beside_the_original_is_refused() {
    let mut cluster = Cluster::start(3);
    let first = cluster.follower(&[]);
    let (name, data) = (cluster.node(first).name.clone(), cluster.node(first).data_dir());
    cluster.node(first).stop();
    let clone = cluster.spawn_another();
    cluster.node(clone).stop();
    let cloned = cluster.node(clone).data_dir();
    fs::remove_dir_all(&cloned).expect("removed");
    copy(&data, &cloned);
    cluster.restart(first);
    let up = cluster.metric(first, "rookery_connections_total");

    cluster.node(clone).name = name.clone();
    cluster.node(clone).spawn();
    assert_eq!(cluster.node(clone).wait_exit().code(), Some(1));
    let log = cluster.node(clone).log();
    let at = cluster.node(first).peer();
    assert!(log.contains(&format!("at {at}: {} is a copy", cloned.display())), "{log}");

    whole(&mut cluster);
    assert_eq!(cluster.metric(first, "rookery_connections_total"), up);
    let log = cluster.node(first).log();
    assert!(!log.contains("declared this node down") && !log.contains("another process"), "{log}");
}
