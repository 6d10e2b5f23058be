//! Rolling restarts, and rolling upgrades from the previous release.

mod api_keys;
mod fleet;
mod secured;
mod tenant;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use cluster_tests::backlog::{MIB, Series, connect, short_log, stored_bytes};
use cluster_tests::cluster::cli::{previous_release, rookery, run_json};
use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, Setup, binary};
use cluster_tests::expected::{FEATURE_LEVEL, PREVIOUS_LEVEL};
use cluster_tests::failover::Load;
use cluster_tests::mqtt::{Client, Options, Version, Will};
use cluster_tests::servers::{Answer, Hook};
use cluster_tests::traffic::{Arrivals, Collector, Traffic};
use cluster_tests::worker::Worker;
use cluster_tests::{fresh, http, wait};
use serde_json::json;

use self::api_keys::ApiKeys;
use self::tenant::Tenant;
use crate::flows::{flow, status};
use crate::streams::{property, put, subscriber};
use crate::work_queues::{answer, declare, settled, worker};

/// Time for everything acknowledged to reach a subscriber that has reconnected.
const DRAIN: Duration = Duration::from_secs(60);
/// The longest time that a message between two clients of a node may take while another node restarts. Generous for a
/// busy machine, but shorter than the expiry of a lease or an election after a crash.
const UNNOTICED: Duration = Duration::from_millis(1500);

/// Two clients of a node that exchange messages at QoS 1.
struct Pair(Worker<Result<Duration, String>>);

impl Pair {
    fn start(address: SocketAddr) -> Self {
        let topic = fresh("pair");
        let mut subscriber =
            Client::connect(address, &Options::new(Version::V311, &fresh("left"))).expect("connects");
        subscriber.subscribe(&[(&topic, 1)]).expect("SUBACK");
        let mut publisher = Client::connect(address, &Options::v5(&fresh("right"))).expect("connects");
        Self(Worker::spawn(move |stop| {
            let mut longest = Duration::ZERO;
            while !stop.is_requested() {
                let begun = Instant::now();
                let code = publisher.publish(&topic, "ping", 1).map_err(|error| error.to_string())?;
                if code != 0 {
                    return Err(format!("PUBACK {code:#04x}"));
                }
                subscriber.recv(DRAIN).map_err(|error| error.to_string())?;
                longest = longest.max(begun.elapsed());
                wait::pause();
            }
            Ok(longest)
        }))
    }

    /// Stops the clients and returns the longest time of a message, from PUBLISH to delivery and PUBACK.
    fn stop(self) -> Duration {
        self.0.stop().unwrap_or_else(|error| panic!("a client of another node failed: {error}"))
    }
}

/// The cluster's feature level as node `i` reports it; `None` until the members have agreed on one.
fn feature_level(cluster: &Cluster, i: usize) -> Option<u64> {
    let (_, body) = http::get(cluster.api(i), "/api/v1/cluster").ok()?;
    let status: serde_json::Value = serde_json::from_str(&body).ok()?;
    status["feature_level"].as_u64().filter(|level| *level > 0)
}

#[track_caller]
fn expect_feature_level(cluster: &Cluster, level: u32) {
    for i in 1..=cluster.len() {
        wait::eventually(&format!("feature level {level} on n{i}"), AGREE_TIMEOUT, || {
            (feature_level(cluster, i) == Some(level.into())).then_some(())
        });
    }
}

#[test]
fn members_agree_on_the_feature_level() {
    expect_feature_level(&Cluster::start(3), FEATURE_LEVEL);
}

#[test]
fn members_report_the_version_and_commit_of_their_binary() {
    let cluster = Cluster::start(3);
    expect_feature_level(&cluster, FEATURE_LEVEL);
    let printed = rookery(&["--version"]).stdout;
    let full = printed.trim().strip_prefix("rookery ").expect("a version");
    let (release, commit) =
        full.split_once('+').map_or((full, None), |(release, commit)| (release, Some(commit)));
    for command in [["cluster", "members"], ["node", "ls"]] {
        let listed = run_json(cluster.api(1), &command, "").stdout;
        let nodes: Vec<serde_json::Value> = serde_json::from_str(&listed).expect("a list");
        let builds: Vec<_> =
            nodes.iter().map(|node| (node["version"].as_str(), node["commit"].as_str())).collect();
        assert_eq!(builds, [(Some(release), commit); 3], "{command:?}");
    }
    let table = rookery(&["cluster", "members", "--api", cluster.api(1).to_string().as_str()]).stdout;
    assert_eq!(table.split_whitespace().filter(|cell| *cell == full).count(), 3, "{table}");
}

/// Three nodes of a release, with a short log. `more` is appended to their configuration.
fn start_cluster(release: &Path, more: &str) -> Cluster {
    let setup = Setup { toml: short_log(more), binary: Some(release.into()), ..Setup::default() };
    Cluster::set_up(3, setup).expect("plain processes work on every machine")
}

/// Stops node `i` gracefully, and selects the binary of its next start.
fn stop_and_replace(cluster: &mut Cluster, i: usize, binary: &Path) {
    println!("n{i} switches to {}", binary.display());
    cluster.node(i).stop();
    cluster.node(i).set_binary(binary);
}

/// Grows the log until node `i` has written a snapshot that includes its current state. Its next start loads that one,
/// or a later one.
fn force_snapshot(cluster: &Cluster, i: usize, backlog: &mut Series) {
    wait::eventually(&format!("n{i} finishes an earlier snapshot"), DRAIN, || {
        (cluster.metric(i, "rookery_snapshot_writing") == 0.0).then_some(())
    });
    let written = cluster.metric(i, "rookery_snapshots_written_total");
    // A snapshot is due when the log has outgrown both the last snapshot and the MiB of `short_log`.
    let snapshot_bytes = cluster.metric(i, "rookery_snapshot_bytes") as usize;
    backlog.publish(cluster.mqtt(i), snapshot_bytes + 2 * MIB);
    wait::eventually(&format!("n{i} writes a snapshot"), DRAIN, || {
        (cluster.metric(i, "rookery_snapshots_written_total") > written).then_some(())
    });
}

/// A work queue that grows throughout the upgrade, and whose oldest jobs become dead letters.
struct Jobs {
    series: Series,
    /// The `job-id` of each job that was rejected.
    dead: Vec<u64>,
}

impl Jobs {
    fn declare(api: SocketAddr) -> Self {
        declare(api, json!({ "max_attempts": 1 }));
        let mut series = Series::new(1);
        series.topic = "jobs/new".to_owned();
        Self { series, dead: Vec::new() }
    }

    /// Waits until node `i` has exactly the jobs and dead letters that it should have.
    #[track_caller]
    fn expect_on(&self, cluster: &Cluster, i: usize) {
        let dead = self.dead.len();
        let letters = settled(cluster.api(i), (self.series.published - dead) as u64, dead as u64);
        let ids: Vec<u64> = letters.iter().map(|letter| letter["job_id"].as_u64().expect("an id")).collect();
        assert_eq!(ids, self.dead, "the dead letters on n{i}");
    }

    fn reject_oldest(&mut self, cluster: &Cluster, i: usize) {
        let mut worker = worker(cluster.mqtt(i), &Options::v5(&fresh("worker")));
        let job = worker.recv(DRAIN).expect("a job");
        assert_eq!(self.series.number(&job.text()), self.dead.len());
        // Otherwise the worker would be given the next job, and fail it by disconnecting.
        worker.unsubscribe(&["$queue/jobs"]).expect("UNSUBACK");
        answer(&mut worker, &job, 0x80).expect("sent");
        self.dead.push(property(&job, "job-id"));
        self.expect_on(cluster, i);
    }

    /// Redrives the dead letters, and expects every job once, each with an id of its own.
    fn drain(&self, cluster: &Cluster) {
        (1..=3).for_each(|i| self.expect_on(cluster, i));
        let redrive = "/api/v1/queues/jobs/dead-letters/redrive";
        let (status, body) = http::post(cluster.api(1), redrive, "").expect("an answer");
        assert_eq!(status, 200, "{body}");
        let mut worker = subscriber(cluster.mqtt(2), &Options::v5(&fresh("worker")), "$queue/jobs", 1);
        let mut ids: BTreeSet<u64> = self.dead.iter().copied().collect();
        for number in (self.dead.len()..self.series.published).chain(0..self.dead.len()) {
            let job = worker.recv(DRAIN).unwrap_or_else(|error| panic!("job {number}: {error}"));
            assert_eq!(self.series.number(&job.text()), number);
            assert!(ids.insert(property(&job, "job-id")), "job {number} repeats an id");
        }
        settled(cluster.api(3), 0, 0);
    }
}

/// A cluster under load whose nodes change their version, and everything that it has acknowledged meanwhile.
struct Rollout {
    /// Checks QoS 2 for duplicates across reconnects, which `traffic` cannot.
    failover_test: Load,
    traffic: Traffic,
    collector: Collector,
    /// A persistent session that is offline from before the first upgrade until after the last.
    offline: Options,
    /// Topics of the retained messages and wills that are queued for `offline`. Each is also its message's payload.
    retained: Vec<String>,
    /// Grows before, during and after the upgrade. With the short log, it also passes between versions in snapshots.
    /// The stream `log` records it too.
    backlog: Series,
    /// The offline consumers of `backlog`: a session and a member of a shared subscription.
    consumers: [Options; 2],
    jobs: Jobs,
    tenant: Tenant,
    /// The target of a flow with the guarantee `cluster`. It is down until the end, so all of `traffic` waits for it.
    hook: Hook,
    cluster: Cluster,
}

impl Rollout {
    fn start(release: &Path) -> Self {
        let cluster = start_cluster(release, "\n[flows]\nallowed_networks = [\"127.0.0.1\"]\n");
        expect_feature_level(&cluster, PREVIOUS_LEVEL);
        let tenant = Tenant::declare(&cluster);
        let offline = Options::v5("offline").persistent();
        let mut client = connect(cluster.mqtt(1), &offline);
        assert_eq!(client.subscribe(&[("retained/#", 2)]).expect("SUBACK"), [2]);
        client.disconnect().expect("disconnects");
        let mut backlog = Series::new(2);
        let consumers = [backlog.session(cluster.mqtt(1)), backlog.shared_session(cluster.mqtt(2))];
        put(cluster.api(1), "streams/log", &json!({ "filters": [backlog.topic] }));
        let mut jobs = Jobs::declare(cluster.api(1));
        jobs.series.publish(cluster.mqtt(2), MIB / 4);
        backlog.publish(cluster.mqtt(1), 3 * MIB);
        let collector = Collector::subscribe(cluster.mqtt(1), "load");
        let hook = Hook::start();
        hook.answer(Answer::Status(429));
        let (sql, to) = (r#"SELECT topic, int(payload) AS number FROM "load/+""#, hook.url("rows"));
        flow(
            cluster.api(1),
            &["add", "f", sql, "--to", &to, "--guarantee", "cluster", "--with", "batch=500"],
        );
        let traffic = Traffic::at_rate("load", &cluster.mqtt_all(), 3, 100);
        let failover_test = Load::start(&["--rate", "80", "--api", &cluster.api(1).to_string()]);
        let mut rollout = Self {
            failover_test,
            traffic,
            collector,
            offline,
            retained: Vec::new(),
            backlog,
            consumers,
            jobs,
            tenant,
            hook,
            cluster,
        };
        rollout.exercise(1);
        rollout
    }

    /// Stops node `i` gracefully and starts it with another binary.
    fn switch(&mut self, i: usize, to: &Path) {
        stop_and_replace(&mut self.cluster, i, to);
        self.restart(i);
    }

    /// Kills node `i`, which has a client with a will, and starts it again with the same binary.
    fn crash(&mut self, i: usize) {
        println!("n{i} is killed");
        let topic = format!("retained/{}", fresh("will"));
        let will = Will { retain: true, ..Will::new(&topic, &topic, 2) };
        let options = Options::v5(&fresh("device")).will(will);
        let _connected = connect(self.cluster.mqtt(i), &options);
        self.cluster.kill9(i);
        self.cluster.wait_up(i, false);
        self.retained.push(topic);
        self.restart(i);
    }

    fn restart(&mut self, i: usize) {
        // The node then has to catch up on entries that other versions wrote.
        self.traffic.wait_more(100);
        self.jobs.series.publish(self.cluster.mqtt(i % 3 + 1), MIB / 8);
        self.backlog.publish(self.cluster.mqtt(i % 3 + 1), MIB);
        self.cluster.restart(i);
        self.exercise(i);
    }

    /// Moves the collector's session to node `i`, adds to the backlog, the jobs and the dead letters there, and sends a
    /// retained message from every node to every node. The tenant uses all nodes.
    fn exercise(&mut self, i: usize) {
        self.backlog.publish(self.cluster.mqtt(i), MIB / 4);
        self.jobs.series.publish(self.cluster.mqtt(i), MIB / 16);
        self.jobs.reject_oldest(&self.cluster, i);
        self.tenant.exercise(&self.cluster);
        self.collector.move_to(self.cluster.mqtt(i));
        self.traffic.wait_more(100);
        self.collector.collect(Duration::from_millis(200));
        let prefix = format!("retained/{}", fresh("round"));
        let subscribe = |address| {
            let mut client = connect(address, &Options::v5(&fresh("clean")));
            assert_eq!(client.subscribe(&[(&format!("{prefix}/+"), 2)]).expect("SUBACK"), [2]);
            client
        };
        let mut clients: Vec<Client> = self.cluster.mqtt_all().into_iter().map(subscribe).collect();
        for from in 0..clients.len() {
            let topic = format!("{prefix}/n{}", from + 1);
            assert_eq!(clients[from].retain(&topic, &topic, 2).expect("acknowledged"), 0);
            for client in &mut clients {
                assert_eq!(client.recv(DRAIN).expect("delivered on every node").text(), topic);
            }
            self.retained.push(topic);
        }
    }

    /// Stops the load, and checks that everything acknowledged has arrived.
    fn verify(mut self) -> Cluster {
        let acked = self.traffic.stop();
        self.collector.expect_all(&acked, &self.cluster.mqtt_all(), DRAIN);

        self.hook.answer(Answer::Status(204));
        wait::eventually("the flow drains", DRAIN, || {
            (status(self.cluster.api(1), "f")["waiting"] == 0).then_some(())
        });
        let mut rows = Arrivals::default();
        for request in self.hook.requests().iter().filter(|request| request.is_taken()) {
            for row in serde_json::from_str::<Vec<serde_json::Value>>(&request.body).expect("rows") {
                rows.add(
                    row["topic"].as_str().expect("text").to_owned(),
                    row["number"].as_u64().expect("a number"),
                );
            }
        }
        rows.check(&acked);

        let (code, report, said) = self.failover_test.stop();
        assert_eq!(code, Some(0), "{report} {said}");
        assert!(report["acknowledged"].as_u64() > Some(100), "{report}");

        for i in 1..=3 {
            wait::eventually(&format!("n{i} has the backlog in message files"), DRAIN, || {
                (stored_bytes(&mut self.cluster, i) > 0).then_some(())
            });
        }
        for address in self.cluster.mqtt_all() {
            let mut reader = subscriber(address, &Options::v5(&fresh("reader")), "$stream/log@earliest", 1);
            for number in 0..self.backlog.published {
                let message = reader.recv(DRAIN).unwrap_or_else(|error| panic!("offset {number}: {error}"));
                let found = (self.backlog.number(&message.text()), property(&message, "offset"));
                assert_eq!(found, (number, number as u64), "the stream at {address}");
            }
            assert!(reader.quiet().expect("connected"), "the stream has more than was published");
        }
        self.jobs.drain(&self.cluster);
        self.tenant.verify(&self.cluster);
        for (i, consumer) in [1, 3].into_iter().zip(&self.consumers) {
            self.backlog.drain(self.cluster.mqtt(i), consumer);
        }

        self.retained.sort();
        let expect_each_once = |mut client: Client, what: &str| {
            let mut texts = client.texts(self.retained.len(), DRAIN).expect(what);
            texts.sort();
            assert_eq!(texts, self.retained, "{what}");
            assert!(client.quiet().expect("connected"), "{what}: more than was published");
        };
        let client = connect(self.cluster.mqtt(2), &self.offline);
        assert!(client.session_present, "the offline session is lost");
        expect_each_once(client, "the queue of the offline session");
        for address in self.cluster.mqtt_all() {
            let mut client = connect(address, &Options::v5(&fresh("reader")));
            client.subscribe(&[("retained/#", 1)]).expect("SUBACK");
            expect_each_once(client, "the retained messages");
        }
        let total: usize = acked.values().map(Vec::len).sum();
        println!(
            "none lost: {total} messages at QoS 1, {} of `failover test`, {} in a backlog and a stream, \
             {} jobs ({} of them dead letters), {} retained messages and wills",
            report["acknowledged"],
            self.backlog.published,
            self.jobs.series.published,
            self.jobs.dead.len(),
            self.retained.len()
        );
        self.cluster
    }
}

#[test]
#[ignore = "upgrade: needs a build of the previous release"]
fn a_rolling_upgrade_from_the_previous_release_loses_nothing() {
    let previous = previous_release();
    let current = binary();
    let mut rollout = Rollout::start(&previous);
    let last = rollout.cluster.leader();
    let first = last % 3 + 1;
    let second = first % 3 + 1;

    // An old leader with a new follower.
    rollout.switch(first, &current);
    rollout.crash(first);

    // Until the level is raised, the previous release can open the snapshot, log and store that this build wrote.
    force_snapshot(&rollout.cluster, first, &mut rollout.backlog);
    rollout.switch(first, &previous);
    expect_feature_level(&rollout.cluster, PREVIOUS_LEVEL);
    rollout.switch(first, &current);

    // A new leader with an old follower.
    rollout.switch(second, &current);
    rollout.crash(last);
    expect_feature_level(&rollout.cluster, PREVIOUS_LEVEL);

    rollout.switch(last, &current);
    expect_feature_level(&rollout.cluster, FEATURE_LEVEL);

    // The commands and snapshots of the new level, on the state that the previous release left.
    rollout.backlog.publish(rollout.cluster.mqtt(first), 3 * MIB);
    rollout.exercise(first);
    force_snapshot(&rollout.cluster, second, &mut rollout.backlog);
    rollout.crash(second);
    expect_feature_level(&rollout.cluster, FEATURE_LEVEL);
    let mut cluster = rollout.verify();
    println!("feature level {PREVIOUS_LEVEL} before, {FEATURE_LEVEL} after");

    // Too late to roll back: the previous release must exit, and leave its data usable.
    stop_and_replace(&mut cluster, last, &previous);
    let node = cluster.node(last);
    node.spawn();
    assert!(!node.wait_exit().success(), "the previous release exits with an error");
    node.set_binary(&current);
    cluster.restart(last);
}

/// Separate from the test above, whose helpers cannot use the API once it has keys.
#[test]
#[ignore = "upgrade: needs a build of the previous release"]
fn api_keys_keep_their_scope_through_an_upgrade_and_a_rollback() {
    let previous = previous_release();
    let current = binary();
    let mut cluster = start_cluster(&previous, "");
    expect_feature_level(&cluster, PREVIOUS_LEVEL);
    let mut backlog = Series::new(1);
    backlog.session(cluster.mqtt(1));
    let mut keys = ApiKeys::declare(cluster.api(1));
    keys.exercise(&cluster, 1);

    for (i, release, level) in [
        (1, &current, PREVIOUS_LEVEL),
        (1, &previous, PREVIOUS_LEVEL),
        (1, &current, PREVIOUS_LEVEL),
        (2, &current, PREVIOUS_LEVEL),
        (3, &current, FEATURE_LEVEL),
        // From a snapshot of the new level.
        (3, &current, FEATURE_LEVEL),
    ] {
        force_snapshot(&cluster, i, &mut backlog);
        stop_and_replace(&mut cluster, i, release);
        cluster.restart(i);
        keys.expect_feature_level(cluster.api(i), level);
        keys.exercise(&cluster, i);
    }
}

mod timing {
    use super::*;

    #[test]
    fn a_rolling_restart_loses_nothing_and_does_not_affect_other_nodes() {
        let mut cluster = Cluster::start(3);
        let addresses = cluster.mqtt_all();
        let prefix = fresh("load");
        let mut collector = Collector::subscribe(cluster.mqtt(2), &prefix);
        let traffic = Traffic::start(&prefix, &addresses, 4);
        traffic.wait_more(200);
        // Restart the leader last, as operators do.
        let leader = cluster.leader();
        for restarted in (1..=3).filter(|i| *i != leader).chain([leader]) {
            let others: Vec<usize> = (1..=3).filter(|i| *i != restarted).collect();
            let pairs: Vec<Pair> = others.iter().map(|i| Pair::start(cluster.mqtt(*i))).collect();
            traffic.wait_more(100);
            cluster.node(restarted).signal("TERM");
            cluster.node(restarted).wait_exit();
            collector.collect(Duration::from_millis(200));
            traffic.wait_more(200);
            cluster.restart(restarted);
            traffic.wait_more(200);
            for pair in pairs {
                let longest = pair.stop();
                assert!(longest <= UNNOTICED, "a message took {longest:?} while n{restarted} restarted");
            }
            collector.collect(Duration::from_millis(200));
        }
        let acked = traffic.stop();
        collector.expect_all(&acked, &addresses, DRAIN);
    }
}
