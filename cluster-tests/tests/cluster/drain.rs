//! Nodes that are drained, decommissioned or stopped move their clients to other nodes at a limited rate, and no
//! acknowledged message is lost.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, CommandOutput, PATIENT, Setup, cli};
use cluster_tests::load::Fleet;
use cluster_tests::login::{UNAVAILABLE_3, USE_ANOTHER_SERVER, connack};
use cluster_tests::mqtt::{Client, Error, Options, Packet, Prop, Version, Will, prop};
use cluster_tests::traffic::{Acked, Arrivals, Collector, Traffic};
use cluster_tests::wait::{eventually, pass};
use cluster_tests::worker::Worker;
use cluster_tests::{fresh, http};
use serde_json::Value;

const SOON: Duration = Duration::from_secs(20);
/// Time for thousands of clients to connect.
const CONNECTS: Duration = Duration::from_secs(120);
/// Time for everything acknowledged to reach a subscriber.
const ARRIVES: Duration = Duration::from_secs(60);

const SERVER_SHUTTING_DOWN: u8 = 0x8b;
const SERVER_MOVED: u8 = 0x9d;
const OK: Option<i32> = Some(0);
const UNSAFE: Option<i32> = Some(5);
const TIMED_OUT: Option<i32> = Some(6);

/// Three nodes with server references, so that clients can be redirected.
fn three(toml: &str) -> Cluster {
    let setup = Setup { toml: format!("{PATIENT}\n{toml}"), referring: true, ..Setup::default() };
    Cluster::set_up(3, setup).expect("plain processes work on every machine")
}

fn node(cluster: &Cluster, via: usize, args: &[&str]) -> CommandOutput {
    cli::run_json(cluster.api(via), &[&["node"], args].concat(), "")
}

fn json(said: &CommandOutput) -> Value {
    serde_json::from_str(&said.stdout).unwrap_or_else(|error| panic!("{error}: {said:?}"))
}

/// The number of clients on each node, as node `via` reports it.
fn clients(cluster: &Cluster, via: usize) -> Vec<u64> {
    let listed = json(&node(cluster, via, &["ls"]));
    let listed = listed.as_array().expect("a list").iter();
    listed.map(|node| node["clients"].as_u64().expect("a number")).collect()
}

/// The code of DISCONNECT and its Server Reference.
fn await_disconnect(client: &mut Client) -> (u8, Option<String>) {
    match client.packet(SOON) {
        Ok(Packet::Disconnect { code, props }) => {
            (code, props.text(prop::SERVER_REFERENCE).map(str::to_owned))
        }
        other => panic!("{other:?} instead of a DISCONNECT"),
    }
}

fn connect_retrying(to: SocketAddr, options: &Options) -> Client {
    Client::connect(to, options).unwrap_or_else(|error| panic!("{}: {error}", options.client_id))
}

/// A clean subscriber that stays connected and records what it receives.
struct Listener(Worker<Arrivals>);

impl Listener {
    fn start(node: SocketAddr, prefix: &str) -> Self {
        let mut client = connect_retrying(node, &Options::v5(&fresh("listener")));
        assert_eq!(client.subscribe(&[(&format!("{prefix}/+"), 1)]).expect("SUBACK"), [1]);
        Self(Worker::spawn(move |stop| {
            let mut heard = Arrivals::default();
            loop {
                match client.recv(Duration::from_millis(500)) {
                    Ok(message) => {
                        heard.add(message.topic.clone(), message.text().parse().expect("a number"));
                    }
                    // At a time-out after `stop`, everything acknowledged has arrived.
                    Err(Error::Timeout) if stop.is_requested() => return heard,
                    Err(Error::Timeout) => {}
                    Err(error) => panic!("a client of another node failed: {error}"),
                }
            }
        }))
    }

    fn expect_all(self, acked: &Acked) {
        let missing: Vec<_> = self.0.stop().missing(acked).into_iter().take(20).collect();
        assert!(missing.is_empty(), "a clean session on another node missed: {missing:?}");
    }
}

#[test]
fn existing_and_new_clients_are_redirected() {
    let mut cluster = three("");
    let drained = cluster.follower(&[]);
    let others: Vec<usize> = (1..=3).filter(|i| *i != drained).collect();
    let references: BTreeSet<String> = others.iter().map(|i| cluster.mqtt(*i).to_string()).collect();
    let name = cluster.node(drained).name.clone();
    let mut new: Vec<Client> =
        (0..4).map(|_| connect_retrying(cluster.mqtt(drained), &Options::v5(&fresh("new")))).collect();
    let mut old = connect_retrying(cluster.mqtt(drained), &Options::v311(&fresh("old")));
    // Any node accepts the command.
    let said = node(&cluster, others[0], &["drain", &name]);
    assert_eq!(said.code, OK, "{said:?}");
    let told: Vec<_> = new.iter_mut().map(await_disconnect).collect();
    assert!(told.iter().all(|(code, _)| *code == USE_ANOTHER_SERVER), "{told:?}");
    let named: BTreeSet<String> = told.into_iter().filter_map(|(_, reference)| reference).collect();
    assert_eq!(named, references, "both other nodes are named");
    assert!(matches!(old.ending(SOON).expect("closed"), Error::Closed));

    let to = cluster.mqtt(drained);
    eventually("a redirect to another node", SOON, || {
        let (code, reference) = connack(to, &Options::v5(&fresh("late")));
        (code == USE_ANOTHER_SERVER && reference.is_some_and(|to| references.contains(&to))).then_some(())
    });
    for version in [Version::V31, Version::V311] {
        assert_eq!(connack(to, &Options::new(version, &fresh("late"))), (UNAVAILABLE_3, None));
    }
    // A restart ends the drain.
    cluster.node(drained).stop();
    cluster.restart(drained);
    connect_retrying(to, &Options::v5(&fresh("after"))).ping().expect("it stays connected");
    assert_eq!(cluster.metric(drained, "rookery_draining"), 0.0);
}

#[test]
fn drained_clients_keep_their_sessions_and_wills() {
    let mut cluster = three("");
    let drained = cluster.follower(&[]);
    let other = cluster.follower(&[drained]);
    let topic = fresh("wills");
    let mut watcher = connect_retrying(cluster.mqtt(other), &Options::v5(&fresh("watcher")));
    watcher.subscribe(&[(&format!("{topic}/#"), 1)]).expect("SUBACK");
    let with_will = |name: &str, delay_s| {
        let will = Will { delay_s, ..Will::new(&format!("{topic}/{name}"), name, 1) };
        Options::v5(&fresh(name)).persistent().will(will)
    };
    let (returns, slow, prompt) = (with_will("returns", 60), with_will("slow", 2), with_will("prompt", 0));
    let mut clients: Vec<Client> =
        [&returns, &slow, &prompt].map(|options| connect_retrying(cluster.mqtt(drained), options)).into();
    let queued = fresh("queued");
    clients[0].subscribe(&[(&queued, 1)]).expect("SUBACK");
    let began = Instant::now();
    let said = node(&cluster, drained, &["drain"]);
    assert_eq!(said.code, OK, "{said:?}");
    for client in &mut clients {
        assert_eq!(await_disconnect(client).0, USE_ANOTHER_SERVER);
    }
    let mut publisher = connect_retrying(cluster.mqtt(other), &Options::v5(&fresh("publisher")));
    assert_eq!(publisher.publish(&queued, "meanwhile", 1).expect("PUBACK"), 0);
    let mut back = connect_retrying(cluster.mqtt(other), &returns);
    assert!(back.session_present);
    assert_eq!(back.recv(SOON).expect("queued").text(), "meanwhile");
    // A will without a delay is due when the connection ends, whoever closes it [MQTT-3.1.2-8].
    assert_eq!(watcher.recv(SOON).expect("due at once").text(), "prompt");
    assert_eq!(watcher.recv(SOON).expect("due later").text(), "slow");
    assert!(began.elapsed() >= Duration::from_secs(2), "the delayed will came too early");
    assert!(watcher.quiet().expect("PINGRESP"), "the will of a client that reconnected in time");
}

#[test]
fn decommission_is_refused_if_it_breaks_the_quorum() {
    let mut cluster = three("");
    let mut client = connect_retrying(cluster.mqtt(2), &Options::v5(&fresh("client")).persistent());
    let topic = fresh("kept");
    client.subscribe(&[(&topic, 1)]).expect("SUBACK");
    cluster.kill9(3);
    cluster.wait_up(3, false);
    let said = node(&cluster, 1, &["decommission", "n2", "--yes"]);
    assert_eq!(said.code, UNSAFE, "{said:?}");
    assert!(said.stderr.contains("quorum"), "{said:?}");
    client.ping().expect("no client was disconnected");
    let listed = json(&node(&cluster, 1, &["ls"]));
    let states: Vec<_> = listed.as_array().expect("a list").iter().map(|n| &n["state"]).collect();
    assert_eq!(states, ["up", "up", "down"], "{listed}");
    assert!(listed.as_array().expect("a list").iter().all(|n| n["draining"].is_null()), "{listed}");

    cluster.restart(3);
    eventually("three voters", AGREE_TIMEOUT, || {
        let status = cluster.status_of(1)?;
        (status.voters() == 3 && status.members.iter().all(|m| m.up)).then_some(())
    });
    let said = eventually("a quorum without the node", AGREE_TIMEOUT, || {
        // The leader only counts nodes that answered recently.
        let said = node(&cluster, 1, &["decommission", "n2", "--yes", "--timeout", "30"]);
        (said.code != UNSAFE).then_some(said)
    });
    assert_eq!(said.code, OK, "{said:?}");
    let (code, reference) = await_disconnect(&mut client);
    assert_eq!(code, SERVER_MOVED);
    let others = [cluster.mqtt(1).to_string(), cluster.mqtt(3).to_string()];
    assert!(reference.as_ref().is_some_and(|to| others.contains(to)), "{reference:?}");
    let status = cluster.node(2).wait_exit();
    assert!(status.success(), "decommissioned: {status}");
    let status = cli::status(cluster.api(1)).expect("a status");
    assert!(status.members.len() == 2 && status.member("n2").is_none(), "{status:?}");
    // The cluster continues without the node, and it cannot rejoin.
    let mut publisher = connect_retrying(cluster.mqtt(1), &Options::v5(&fresh("publisher")));
    assert_eq!(publisher.publish(&topic, "on", 1).expect("PUBACK"), 0);
    cluster.node(2).spawn();
    assert!(!cluster.node(2).wait_exit().success());
    // Nodes that do not exist.
    let said = node(&cluster, 1, &["decommission", "n9", "--yes"]);
    assert_eq!(said.code, Some(3), "{said:?}");
    let said = node(&cluster, 1, &["decommission", "n9", "--yes", "--ignore-not-found"]);
    assert_eq!(said.code, OK, "{said:?}");
}

#[test]
#[ignore = "release: waits for ten seconds"]
fn a_node_without_a_quorum_cannot_drain_but_disconnects_clients_when_it_stops() {
    let mut cluster = three("");
    let mut client = connect_retrying(cluster.mqtt(1), &Options::v5(&fresh("client")));
    cluster.kill9(2);
    cluster.kill9(3);
    let said = node(&cluster, 1, &["drain"]);
    assert_eq!(said.code, Some(6), "{said:?}");
    client.ping().expect("the client stays connected");
    cluster.node(1).signal("TERM");
    let (code, _) = await_disconnect(&mut client);
    assert!([USE_ANOTHER_SERVER, SERVER_SHUTTING_DOWN].contains(&code), "{code:#04x}");
    assert!(cluster.node(1).wait_exit().success());
}

mod heavy {
    use super::*;

    #[test]
    #[ignore = "release: many clients"]
    fn five_thousand_clients_move_at_a_thousand_a_second() {
        const CLIENTS: usize = 5_000;
        let mut cluster = three("");
        let drained = cluster.leader();
        let name = cluster.node(drained).name.clone();
        let others: Vec<usize> = (1..=3).filter(|i| *i != drained).collect();
        let left: Vec<SocketAddr> = others.iter().map(|i| cluster.mqtt(*i)).collect();
        let fleet = Fleet::start(CLIENTS, &[cluster.mqtt(drained)]);
        eventually("the fleet to be connected", CONNECTS, || {
            (fleet.counters().ready == CLIENTS).then_some(())
        });
        fleet.aim(&left);
        let prefix = fresh("load");
        let mut collector = Collector::subscribe(cluster.mqtt(drained), &prefix);
        let listener = Listener::start(left[0], &prefix);
        let traffic = Traffic::start(&prefix, &cluster.mqtt_all(), 4);
        traffic.wait_more(200);

        let began = Instant::now();
        let said = node(&cluster, drained, &["drain", "--rate", "1000", "--wait", "--timeout", "60"]);
        let took = began.elapsed();
        assert_eq!(said.code, OK, "{said:?}");
        // All but the first fifty are rate-limited.
        assert!(took >= Duration::from_millis(4_800), "{CLIENTS} clients moved in {took:.1?}");
        assert!(took <= Duration::from_secs(15), "{CLIENTS} clients took {took:.1?}");
        println!("{CLIENTS} clients moved in {took:.2?}");
        let told = json(&said);
        assert_eq!(
            (&told["name"], &told["clients"]),
            (&Value::from(name.as_str()), &Value::from(0)),
            "{told}"
        );
        assert_eq!(told["draining"]["rate_per_s"], 1000, "{told}");

        eventually("the fleet to reconnect", CONNECTS, || (fleet.counters().ready == CLIENTS).then_some(()));
        assert_eq!(fleet.counters().lost, CLIENTS, "each lost its connection once");
        collector.collect(Duration::from_millis(200));
        traffic.wait_more(500);
        // All nodes report the same. Publishers and subscribers have moved too.
        let seen = clients(&cluster, others[0]);
        assert_eq!(seen[drained - 1], 0, "{seen:?}");
        assert!(others.iter().all(|i| seen[i - 1] >= CLIENTS as u64 / 3), "{seen:?}");
        assert!(seen.iter().sum::<u64>() > CLIENTS as u64, "{seen:?}");
        assert!(cluster.metric(drained, "rookery_connections_drained_total") >= CLIENTS as f64);
        assert_eq!(cluster.metric(drained, "rookery_draining"), 1.0);
        assert_ne!(cluster.leader(), drained, "leadership is handed over first");
        let status = json(&cli::cluster(cluster.api(others[1]), &["status"]));
        let members = status["members"].as_array().expect("members");
        let draining: Vec<_> = members.iter().filter(|m| m["draining"] == true).map(|m| &m["name"]).collect();
        assert_eq!(draining, [name.as_str()], "{status}");
        let (code, why) = http::get(cluster.api(drained), "/readyz").expect("an answer");
        assert!(code == 503 && why.contains("draining"), "{code} {why}");

        let acked = traffic.stop();
        collector.expect_all(&acked, &left, ARRIVES);
        listener.expect_all(&acked);

        let said = node(&cluster, others[0], &["undrain", &name]);
        assert_eq!((said.code, &json(&said)["draining"]), (OK, &Value::Null), "{said:?}");
        cluster.node(drained).wait_ready();
        connect_retrying(cluster.mqtt(drained), &Options::v5(&fresh("again")))
            .ping()
            .expect("it stays connected");
        let log = cluster.node(drained).log();
        let told = log.lines().find(|line| line.contains("event=\"node_drain\""));
        assert!(told.is_some_and(|line| line.contains("by=\"api from 127.0.0.1:")), "the audit log: {log}");
    }

    #[test]
    fn a_drain_can_time_out_and_be_cancelled() {
        let cluster = three("");
        let mut staying: Vec<Client> =
            (0..20).map(|_| connect_retrying(cluster.mqtt(1), &Options::v5(&fresh("slow")))).collect();
        let said = node(&cluster, 1, &["drain", "--rate", "1", "--timeout", "1"]);
        assert_eq!(said.code, TIMED_OUT, "{said:?}");
        assert!(said.stderr.contains("clients after 1 s"), "{said:?}");
        assert!(clients(&cluster, 2)[0] >= 15, "the rate is one per second");
        let said = node(&cluster, 1, &["undrain"]);
        assert_eq!(said.code, OK, "{said:?}");
        // Wait until the clients that were already disconnected are recorded.
        pass(Duration::from_millis(500));
        let kept = clients(&cluster, 1)[0] as usize;
        // Wait longer than until the next client would be disconnected.
        pass(Duration::from_millis(2_500));
        assert_eq!(clients(&cluster, 1)[0] as usize, kept);
        assert_eq!(staying.iter_mut().filter_map(|client| client.ping().ok()).count(), kept);
        // Drain again at another rate, without waiting.
        let said = node(&cluster, 1, &["drain", "--wait=false"]);
        assert_eq!(
            (said.code, &json(&said)["draining"]["rate_per_s"]),
            (OK, &Value::from(1_000)),
            "{said:?}"
        );
        eventually("all clients to disconnect", SOON, || (clients(&cluster, 2)[0] == 0).then_some(()));
        for (args, code) in [(["drain", "n9"], 3), (["undrain", "n9"], 3)] {
            assert_eq!(node(&cluster, 1, &args).code, Some(code), "{args:?}");
        }
    }

    #[test]
    #[ignore = "release: many clients"]
    fn a_stopping_node_drains_at_its_rate_within_its_time_limit() {
        const CLIENTS: usize = 200;
        // Draining takes 2.5 s at this rate; the second time limit is shorter.
        for (within_ms, least, most) in [(20_000, 1_500, 15_000), (1_000, 0, 15_000)] {
            let mut cluster = three(&format!("[drain]\nrate = 80\nstop_within_ms = {within_ms}\n"));
            let stopped = cluster.leader();
            let left: Vec<SocketAddr> = (1..=3).filter(|i| *i != stopped).map(|i| cluster.mqtt(i)).collect();
            let fleet = Fleet::start(CLIENTS, &[cluster.mqtt(stopped)]);
            eventually("the fleet to be connected", CONNECTS, || {
                (fleet.counters().ready == CLIENTS).then_some(())
            });
            fleet.aim(&left);
            let mut new = connect_retrying(
                cluster.mqtt(stopped),
                &Options::v5(&fresh("new")).prop(prop::SESSION_EXPIRY_S, Prop::U32(60)),
            );
            let began = Instant::now();
            cluster.node(stopped).signal("TERM");
            assert_eq!(await_disconnect(&mut new).0, USE_ANOTHER_SERVER);
            drop(new);
            let status = cluster.node(stopped).wait_exit();
            let took = began.elapsed();
            assert!(status.success(), "{status}");
            println!("{CLIENTS} clients and the node stopped in {took:.2?}");
            assert!((Duration::from_millis(least)..Duration::from_millis(most)).contains(&took), "{took:?}");
            eventually("the fleet to reconnect", CONNECTS, || {
                (fleet.counters().ready == CLIENTS).then_some(())
            });
            assert_eq!(fleet.counters().lost, CLIENTS, "each lost its connection once");
        }
    }
}
