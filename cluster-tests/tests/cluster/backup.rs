//! Backs up a cluster while it serves, and starts another cluster from the backup.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use cluster_tests::cluster::cli::{self, run_json};
use cluster_tests::cluster::{Cluster, CommandOutput, PATIENT, rookery};
use cluster_tests::faults::{HostFeature, SmallDisk};
use cluster_tests::http::document;
use cluster_tests::mqtt::{AckKind, Client, Options, Packet, Props, Publish, Will};
use cluster_tests::wait::eventually;
use cluster_tests::{fresh, http};
use serde_json::Value;

const SOON: Duration = Duration::from_secs(30);
/// Messages for an offline session. They fit into the write buffer; `backlog.rs` backs up message files.
const QUEUED: usize = 200;
const QUEUED_BYTES: usize = 16 << 10;
const JOBS: usize = 20;
/// The most publishes during the backup.
const BUSY_MAX: usize = 50_000;
/// The packet id of an unfinished publish.
const ID: u16 = 9;

#[track_caller]
fn done(said: &CommandOutput) -> Value {
    assert_eq!(said.code, Some(0), "{said:?}");
    serde_json::from_str(&said.stdout).unwrap_or(Value::Null)
}

/// The summary that `backup check` prints.
#[track_caller]
fn check(file: &Path) -> Value {
    done(&rookery(&["backup", "check", file.to_str().expect("a path"), "-o", "json"]))
}

fn back_up(cluster: &Cluster, i: usize, file: &Path, more: &[&str]) -> CommandOutput {
    run_json(cluster.api(i), &[&["backup", file.to_str().expect("a path")], more].concat(), "")
}

fn restore(cluster: &Cluster, i: usize, file: &Path) -> CommandOutput {
    cli::cluster(cluster.api(i), &["init", "--restore", file.to_str().expect("a path")])
}

fn connect(cluster: &Cluster, i: usize, options: &Options) -> Client {
    Client::connect(cluster.mqtt(i), options).expect("connects")
}

/// Creates a persistent session with this subscription and disconnects.
fn absent(cluster: &Cluster, i: usize, filter: &str, qos: u8) -> Options {
    let options = Options::v5(&fresh("away")).persistent();
    let mut client = connect(cluster, i, &options);
    assert_eq!(client.subscribe(&[(filter, qos)]).expect("SUBACK"), [qos]);
    client.disconnect().expect("disconnects");
    options
}

/// Resumes a session and returns the messages that were queued on the topic.
fn resumed(cluster: &Cluster, i: usize, options: &Options, topic: &str) -> Vec<String> {
    let mut client = connect(cluster, i, options);
    assert!(client.session_present, "{}", options.client_id);
    let mut last = connect(cluster, i, &Options::v5(&fresh("last")));
    assert_eq!(last.publish(topic, "last", 1).expect("acknowledged"), 0);
    let mut texts = Vec::new();
    loop {
        match client.recv(SOON).expect("the queued message").text().trim() {
            "last" => return texts,
            text => texts.push(text.to_owned()),
        }
    }
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

/// The settings and the retained messages, as the API shows them.
fn settings(cluster: &Cluster, i: usize) -> Vec<String> {
    let get = |path: &str| {
        let (code, text) = http::get(cluster.api(i), &format!("/api/v1/{path}")).expect("an answer");
        assert_eq!(code, 200, "{text}");
        text
    };
    ["users", "rules", "bans", "retained?filter=kept/%23"].map(get).into()
}

#[test]
fn a_new_cluster_restores_all_data() {
    let mut new = Cluster::spawned(3, PATIENT);
    let old = Cluster::start_with(3, PATIENT).with_open_topics();
    let api = old.api(1);
    done(&run_json(api, &["users", "add", "ann"], "correct horse\n"));
    done(&run_json(api, &["rules", "add", "--at", "1", "deny", "any", "publish", "secret/#"], ""));
    done(&run_json(api, &["ban", "add", "client", "mallory"], ""));

    let mut source = connect(&old, 2, &Options::v5(&fresh("source")));
    for number in 0..10 {
        source.retain(&format!("kept/{number}"), number.to_string(), 1).expect("acknowledged");
    }
    let (queue, jobs, pair, own) = (fresh("queue"), fresh("jobs"), fresh("pair"), fresh("own"));
    let away = absent(&old, 1, &queue, 1);
    let member = absent(&old, 3, &format!("$share/workers/{jobs}"), 1);
    let watcher = absent(&old, 3, &own, 2);
    for number in 0..QUEUED {
        let text = format!("{number:>QUEUED_BYTES$}");
        assert_eq!(source.publish(&queue, text, 1).expect("acknowledged"), 0);
    }
    for number in 0..JOBS {
        assert_eq!(source.publish(&jobs, number.to_string(), 1).expect("acknowledged"), 0);
    }

    // An unfinished QoS 2 handshake in each direction. Of two messages, the first has its PUBREC.
    let receiving = Options::v5(&fresh("receiver")).persistent();
    let mut receiver = connect(&old, 2, &receiving);
    receiver.subscribe(&[(&pair, 2)]).expect("SUBACK");
    receiver.auto_ack = false;
    for text in ["a", "b"] {
        assert_eq!(source.publish(&pair, text, 2).expect("acknowledged"), 0);
    }
    let first = receiver.recv(SOON).expect("delivered");
    assert_eq!((first.text(), receiver.recv(SOON).expect("delivered").text()), ("a".into(), "b".into()));
    receiver.send_ack(AckKind::PubRec, first.id).expect("sent");
    match receiver.packet(SOON).expect("PUBREL") {
        Packet::Ack(ack) => assert_eq!((ack.kind, ack.id), (AckKind::PubRel, first.id)),
        other => panic!("{other:?} instead of a PUBREL"),
    }
    let will = Will { retain: true, ..Will::new("status", "gone", 1) };
    let publishing = Options::v5(&fresh("publisher")).persistent().will(will);
    let mut publisher = connect(&old, 3, &publishing);
    let message = |dup| {
        let (topic, payload) = (own.clone(), b"once".to_vec());
        Publish { topic, payload, qos: 2, retain: false, dup, id: ID, props: Props::default() }
    };
    publisher.send_publish(&message(false)).expect("sent");
    assert_eq!(publisher.await_ack(AckKind::PubRec, ID).expect("PUBREC"), 0);

    // Back up while clients publish.
    let busy = fresh("busy");
    let follower = absent(&old, 2, &busy, 1);
    let (acknowledged, stop) = (AtomicUsize::new(0), AtomicBool::new(false));
    let file = new.path().join("backup");
    let before = std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut publisher = connect(&old, 1, &Options::v5(&fresh("busy")));
            for number in 0..BUSY_MAX {
                if stop.load(Ordering::Relaxed) {
                    return;
                }
                assert_eq!(publisher.publish(&busy, number.to_string(), 1).expect("acknowledged"), 0);
                acknowledged.store(number + 1, Ordering::Relaxed);
            }
        });
        let acked = |least: usize| {
            let enough = || Some(acknowledged.load(Ordering::Relaxed)).filter(|count| *count >= least);
            eventually("publishes continue", SOON, enough)
        };
        let before = acked(50);
        let said = back_up(&old, 3, &file, &[]);
        acked(before + 50);
        stop.store(true, Ordering::Relaxed);
        done(&said);
        before
    });
    let set = settings(&old, 1);
    let found = check(&file);
    for (what, count) in [("sessions", 6), ("retained_messages", 10), ("users", 1), ("rules", 2), ("bans", 1)]
    {
        assert_eq!(found[what], count, "{what} of {found}");
    }
    let known = receiver.crash();
    drop(publisher);

    drop(old);
    let status = done(&restore(&new, 1, &file));
    assert_eq!(status["members"].as_array().map(Vec::len), Some(1), "no old node is a member: {status}");
    assert_ne!(status["cluster_id"], found["cluster"], "a restored cluster has a new id");
    for i in [2, 3] {
        let token = cli::token(new.api(1));
        cli::join(new.api(i), new.node(1).peer(), &token);
        new.node(i).wait_ready();
    }

    for i in 1..=3 {
        assert_eq!(settings(&new, i), set, "n{i}");
    }
    assert_eq!(resumed(&new, 2, &away, &queue), numbers(QUEUED));
    assert_eq!(resumed(&new, 3, &member, &jobs), numbers(JOBS));
    let came = resumed(&new, 1, &follower, &busy);
    assert!(came.len() >= before, "{} of {before} acknowledged before the backup", came.len());
    assert_eq!(came, numbers(came.len()));
    // The will of a client that was connected during the backup.
    let (_, status) = http::get(new.api(2), "/api/v1/retained/status").expect("an answer");
    assert!(status.contains(&publishing.client_id), "{status}");

    // Both handshakes continue.
    let mut receiver = connect(&new, 1, &receiving);
    receiver.received = known;
    let mut source = connect(&new, 2, &Options::v5(&fresh("source")));
    assert_eq!(source.publish(&pair, "c", 2).expect("acknowledged"), 0);
    assert_eq!(receiver.recv(SOON).expect("delivered").text(), "c", "each once");
    let mut publisher = connect(&new, 2, &publishing);
    publisher.send_publish(&message(true)).expect("sent");
    assert_eq!(publisher.await_ack(AckKind::PubRec, ID).expect("PUBREC"), 0);
    publisher.send_ack(AckKind::PubRel, ID).expect("sent");
    assert_eq!(publisher.await_ack(AckKind::PubComp, ID).expect("PUBCOMP"), 0);
    assert_eq!(resumed(&new, 3, &watcher, &own), ["once"]);
}

#[test]
fn self_forming_nodes_join_the_restored_cluster() {
    let mut cluster = Cluster::forming(3, 3);
    let file = cluster.path().join("backup");
    {
        let old = Cluster::start(1);
        connect(&old, 1, &Options::v5(&fresh("source"))).retain("a", "kept", 1).expect("acknowledged");
        done(&back_up(&old, 1, &file, &[]));
    }
    cluster.node(1).set_variable("ROOKERY__CLUSTER__EXPECT", "0");
    cluster.node(1).spawn();
    cluster.node(1).wait_live();
    let id = done(&restore(&cluster, 1, &file))["cluster_id"].clone();
    assert!(id.is_string(), "{id}");
    for i in [2, 3] {
        cluster.node(i).spawn();
        cluster.node(i).wait_ready();
        assert_eq!(document(cluster.api(i), "/api/v1/cluster")["cluster_id"], id, "n{i}");
        let (code, _) = http::get(cluster.api(i), "/api/v1/retained/a").expect("an answer");
        assert_eq!(code, 200, "n{i}");
    }
}

#[test]
fn damaged_backups_are_refused_and_nothing_is_overwritten() {
    let mut cluster = Cluster::spawned(2, PATIENT);
    let folder = cluster.path().to_owned();
    cli::init(cluster.api(1));
    cluster.node(1).wait_ready();
    let mut client = connect(&cluster, 1, &Options::v5(&fresh("c")));
    client.retain("a", vec![b'x'; 300 << 10], 1).expect("acknowledged");

    let file = folder.join("backup");
    done(&back_up(&cluster, 1, &file, &[]));
    let mode = fs::metadata(&file).expect("written").permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "it holds messages and password hashes");
    let whole = fs::read(&file).expect("readable");
    let again = back_up(&cluster, 1, &file, &[]);
    assert!(again.code == Some(2) && again.stderr.contains("--overwrite"), "{again:?}");
    assert_eq!(fs::read(&file).expect("readable"), whole);
    done(&back_up(&cluster, 1, &file, &["--overwrite"]));
    let piped = rookery(&["backup", "-", "--api", &cluster.api(1).to_string()]);
    assert!(piped.code == Some(0) && piped.stdout.starts_with("RKRYBKUP"), "{:?}", piped.stderr);

    // A node that is in a cluster keeps its data.
    let taken = restore(&cluster, 1, &file);
    assert!(taken.code == Some(1) && taken.stderr.contains("already"), "{taken:?}");

    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 1;
    let snapshot = b"RKRYSNAP and so on".to_vec();
    for (what, bytes) in
        [("truncated", whole[..whole.len() - 9].to_vec()), ("flipped", flipped), ("another", snapshot)]
    {
        let wrong = folder.join(what);
        fs::write(&wrong, bytes).expect("written");
        let said = rookery(&["backup", "check", wrong.to_str().expect("a path")]);
        assert!(said.code == Some(2) && said.stderr.contains("corrupt"), "{what}: {said:?}");
        let said = restore(&cluster, 2, &wrong);
        assert!(said.code == Some(2) && said.stderr.contains("corrupt"), "{what}: {said:?}");
    }

    if let Some(_disk) = HostFeature::TmpfsMounts.or_skip(SmallDisk::mount(&folder.join("small"), 128 << 10))
    {
        let said = back_up(&cluster, 1, &folder.join("small/backup"), &[]);
        assert!(said.code == Some(1) && said.stderr.contains("No space left"), "{said:?}");
        assert_eq!(fs::read_dir(folder.join("small")).expect("mounted").count(), 0);
    }
    // After all these failures, the other node can still restore the backup.
    done(&restore(&cluster, 2, &file));
    let (code, _) = http::get(cluster.api(2), "/api/v1/retained/a").expect("an answer");
    assert_eq!(code, 200);
    assert!(!folder.join("n2/data/restore").exists(), "no uploaded data remains");
}
