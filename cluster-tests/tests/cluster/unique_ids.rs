//! Row ids and job ids stay with their message, and are never given to another one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use cluster_tests::backlog::{TIMEOUT, connect};
use cluster_tests::cluster::Cluster;
use cluster_tests::cluster::cli::{self, run_json};
use cluster_tests::mqtt::Options;
use cluster_tests::servers::Hook;
use cluster_tests::wait::eventually;
use serde_json::json;

use crate::flows::{ARRIVES, Secrets, flow};
use crate::streams::{property, put, subscriber};

const GUARANTEES: [&str; 2] = ["node", "cluster"];

/// The ids that each message had, by consumer.
struct Seen {
    hook: Hook,
    ids: BTreeMap<(&'static str, String), BTreeSet<String>>,
}

impl Seen {
    /// Declares a work queue, and a flow of each guarantee.
    fn start(cluster: &Cluster) -> Self {
        let hook = Hook::start();
        declare_queue(cluster);
        for name in GUARANTEES {
            let (sql, to) = ("SELECT payload FROM \"jobs\"", hook.url(name));
            flow(cluster.api(1), &["add", name, sql, "--to", &to, "--guarantee", name]);
        }
        Self { hook, ids: BTreeMap::new() }
    }

    /// Takes and acknowledges the waiting jobs, which have these payloads.
    fn work(&mut self, cluster: &Cluster, payloads: &[&str]) {
        let mut worker = subscriber(cluster.mqtt(1), &Options::v5("worker"), "$queue/jobs", 1);
        for payload in payloads {
            let job = worker.recv(TIMEOUT).expect("a job");
            assert_eq!(job.text(), *payload);
            self.ids.entry(("queue", job.text())).or_default().insert(property(&job, "job-id").to_string());
        }
    }

    fn wait_for_rows(&mut self, flows: &[&'static str], payload: &str, count: usize) {
        for name in flows {
            let keys = eventually("the rows arrive", ARRIVES, || {
                let mut requests = self.hook.requests();
                requests.retain(|request| request.path[1..] == **name && request.body.contains(payload));
                (requests.len() >= count).then_some(requests)
            });
            let keys =
                keys.iter().map(|request| request.header("idempotency-key").expect("a key").to_owned());
            self.ids.entry((name, payload.to_owned())).or_default().extend(keys);
        }
    }

    #[track_caller]
    fn assert_stable_and_unique(&self) {
        assert!(self.ids.values().all(|ids| ids.len() == 1), "an id has changed: {:#?}", self.ids);
        let distinct: BTreeSet<_> = self.ids.values().collect();
        assert_eq!(distinct.len(), self.ids.len(), "an id was reused: {:#?}", self.ids);
    }
}

fn declare_queue(cluster: &Cluster) {
    put(cluster.api(1), "queues/jobs", &json!({ "filters": ["jobs"] }));
}

fn publish(cluster: &Cluster, payload: &str) {
    let code = connect(cluster.mqtt(1), &Options::v5("device")).publish("jobs", payload, 1);
    assert_eq!(code.expect("PUBACK"), 0);
}

#[test]
fn ids_survive_a_rollback_of_the_data_directory_and_are_not_reused() {
    let secrets = Secrets::new();
    let mut cluster = Cluster::start_with(1, &secrets.config());
    let mut seen = Seen::start(&cluster);
    publish(&cluster, "copied");
    cluster.stop_all();
    let (data, copy) = (cluster.node(1).data_dir(), cluster.path().join("copy"));
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().expect("cp runs").success());
    for payload in ["first", "second"] {
        cluster.start_all();
        publish(&cluster, payload);
        seen.work(&cluster, &["copied", payload]);
        seen.wait_for_rows(&GUARANTEES, payload, 1);
        cluster.stop_all();
        if copy.exists() {
            fs::remove_dir_all(&data).and_then(|()| fs::rename(&copy, &data)).expect("rolled back");
        }
    }
    seen.assert_stable_and_unique();
}

#[test]
fn clusters_restored_from_one_backup_share_only_the_ids_of_its_messages() {
    let secrets = Secrets::new();
    let original = Cluster::start_with(1, &secrets.config());
    let mut seen = Seen::start(&original);
    flow(original.api(1), &["pause", "cluster"]);
    publish(&original, "saved");
    let file = original.path().join("backup");
    let file = file.to_str().expect("a path");
    assert_eq!(run_json(original.api(1), &["backup", file], "").code, Some(0));
    let [left, right] = [(); 2].map(|()| {
        let mut clone = Cluster::spawned(1, &secrets.config());
        assert_eq!(cli::cluster(clone.api(1), &["init", "--restore", file]).code, Some(0));
        clone.node(1).wait_ready();
        clone
    });
    let clusters = [(&original, "original"), (&left, "left"), (&right, "right")];
    for (cluster, payload) in clusters {
        publish(cluster, payload);
        flow(cluster.api(1), &["resume", "cluster"]);
        seen.work(cluster, &["saved", payload]);
        seen.wait_for_rows(&GUARANTEES, payload, 1);
    }
    seen.wait_for_rows(&["cluster"], "saved", clusters.len());
    seen.assert_stable_and_unique();

    // The rest of these ids is a timestamp and a position, which clones can have in common.
    let prefix = |(_, payload): (_, &str)| {
        let id = seen.ids[&("cluster", payload.to_owned())].first().expect("an id");
        id.split('-').next()
    };
    assert_eq!(BTreeSet::from(clusters.map(prefix)).len(), clusters.len(), "{:#?}", seen.ids);
}

#[test]
fn a_queue_that_is_declared_again_does_not_reuse_job_ids() {
    let secrets = Secrets::new();
    let cluster = Cluster::start_with(1, &secrets.config());
    let mut seen = Seen::start(&cluster);
    for payload in ["first", "second", "third"] {
        publish(&cluster, payload);
        seen.work(&cluster, &[payload]);
        assert_eq!(run_json(cluster.api(1), &["queue", "rm", "jobs", "--force", "--yes"], "").code, Some(0));
        declare_queue(&cluster);
    }
    seen.assert_stable_and_unique();
}
