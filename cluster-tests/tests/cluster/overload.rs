//! Overloaded nodes: new clients get a reason code, and connected clients notice nothing. `scripts/bench storm` and
//! `scripts/bench siege` do the same at full size.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster_tests::attack::siege::{self, Siege};
use cluster_tests::cluster::{Cluster, PATIENT, Setup};
use cluster_tests::login::{QUOTA_EXCEEDED, UNAVAILABLE_3, USE_ANOTHER_SERVER, connack};
use cluster_tests::mqtt::{Client, Error, Options, Version};
use cluster_tests::reconnect::{self, Plan};
use cluster_tests::wait::eventually;
use cluster_tests::{fresh, login};

const SOON: Duration = Duration::from_secs(20);
fn v5() -> Options {
    Options::v5(&fresh("overload"))
}

fn connect_retrying(to: SocketAddr) -> Client {
    login::connect(to, &v5()).expect("connects")
}

#[test]
#[ignore = "release: many clients"]
fn all_clients_of_a_dead_node_reconnect_and_nothing_else_fails() {
    let plan = Plan { clients: 3_000, steady: 100, messages_per_s: 100, accept_rate: 1_000, leader: false };
    let mut cluster = Cluster::start_with(3, &format!("{PATIENT}\n{}", plan.toml()));
    let outcome = reconnect::run(&mut cluster, plan);
    println!("{}", outcome.table());
    assert!(outcome.failures().is_empty(), "{:#?}", outcome.failures());
}

#[test]
#[ignore = "release: an attack"]
fn attacks_leave_no_memory_behind_and_cost_no_messages() {
    let mut cluster = Cluster::start_with(3, &format!("{PATIENT}\n{}", siege::TOML));
    let attacked = Duration::from_secs(4);
    let siege = Siege { good_clients: 100, messages_per_s: 100, rounds: 1, attacked };
    let endured = siege::run(&mut cluster, siege);
    println!("{}", siege::table(&endured));
    let kept: Vec<String> = endured.iter().filter_map(|row| row.leftovers()).collect();
    assert!(kept.is_empty(), "{kept:?}");
}

#[test]
fn a_full_node_redirects_clients_or_refuses_them() {
    // No client is sent to the third node, since it has no server reference.
    let mut cluster = Cluster::start_with(3, "[limits]\nmax_connections = 3\n");
    for i in 1..=2 {
        let reference = cluster.mqtt(i).to_string();
        cluster.node(i).stop();
        cluster.node(i).set_variable("ROOKERY__NODE__SERVER_REFERENCE", &reference);
        cluster.restart(i);
    }
    let (first, second) = (cluster.mqtt(1), cluster.mqtt(2));
    let mut clients: Vec<Client> = (0..3).map(|_| connect_retrying(first)).collect();
    let wants = (USE_ANOTHER_SERVER, Some(second.to_string()));
    eventually("a redirect to the other node", SOON, || (connack(first, &v5()) == wants).then_some(()));
    for version in [Version::V31, Version::V311] {
        let options = Options::new(version, &fresh("old"));
        assert_eq!(connack(first, &options), (UNAVAILABLE_3, None));
    }
    // Redirected clients can connect until the other node is (almost) full too.
    clients.extend((0..3).map(|_| connect_retrying(second)));
    for node in [first, second] {
        let wants = (QUOTA_EXCEEDED, None);
        eventually("no redirect", SOON, || (connack(node, &v5()) == wants).then_some(()));
    }
    assert!(cluster.metric(1, "rookery_connects_refused_total{reason=\"Use another server\"}") >= 1.0);
    assert!(cluster.metric(1, "rookery_connects_refused_total{reason=\"Quota exceeded\"}") >= 3.0);
    clients.iter_mut().for_each(|client| assert!(client.ping().is_ok()));
    // A client that disconnects frees its place.
    clients.remove(0).disconnect().expect("disconnects");
    eventually("the node accepts another client", SOON, || Client::connect(first, &v5()).ok());
}

#[test]
fn clients_are_redirected_to_a_node_whose_limit_was_raised() {
    let setup = Setup { toml: "[limits]\nmax_connections = 3\n".into(), referring: true, ..Setup::default() };
    let mut cluster = Cluster::set_up(3, setup).expect("plain processes work on every machine");
    let [first, second, third] = [1, 2, 3].map(|i| cluster.mqtt(i));
    // The others have fewer clients, but are too full for redirects.
    let places = [first, first, first, second, second, third, third];
    let _clients: Vec<Client> = places.into_iter().map(connect_retrying).collect();
    eventually("no redirect", SOON, || (connack(first, &v5()) == (QUOTA_EXCEEDED, None)).then_some(()));
    let file = cluster.node(2).write_config();
    let text = std::fs::read_to_string(&file).expect("the file");
    std::fs::write(&file, text.replace("max_connections = 3", "max_connections = 10")).expect("written");
    cluster.node(2).signal("HUP");
    eventually("a redirect to the node with room", SOON, || {
        let (code, to) = connack(first, &v5());
        (code == USE_ANOTHER_SERVER && to.is_some()).then_some(())
    });
}

#[test]
#[ignore = "release: measures"]
fn a_node_short_of_memory_refuses_clients_and_serves_those_it_has() {
    let mut cluster = Cluster::start_with(1, "");
    let resident = cluster.metric(1, "rookery_memory_bytes");
    cluster.node(1).stop();
    // Enough extra memory that the log and the allocator alone cannot cause a shortage after a burst of messages.
    let limit = resident as u64 + (160 << 20);
    cluster.node(1).set_variable("ROOKERY__LIMITS__MAX_MEMORY_BYTES", &limit.to_string());
    cluster.restart(1);
    let node = cluster.mqtt(1);
    let (mut old, topic) = (connect_retrying(node), fresh("kept"));
    let payload = "x".repeat(512 << 10);
    let mut kept = 0;
    let is_full = || {
        cluster.metric(1, "rookery_overload_level") >= 3.0
            && cluster.metric(1, "rookery_memory_bytes") >= limit as f64
    };
    while !is_full() {
        assert!(kept < 1_000, "{} bytes of {limit}", cluster.metric(1, "rookery_memory_bytes"));
        // Without room the message is refused, and the memory stays full.
        old.retain(&format!("{topic}/{kept}"), &payload, 1).expect("acknowledged");
        kept += 1;
    }
    assert_eq!(connack(node, &v5()), (QUOTA_EXCEEDED, None));
    assert_eq!(connack(node, &Options::v311(&fresh("old"))), (UNAVAILABLE_3, None));
    // Connected clients are served as before.
    old.subscribe(&[("own", 1)]).expect("SUBACK");
    old.publish("own", "to me", 1).expect("PUBACK");
    assert_eq!(old.recv(SOON).expect("arrives").text(), "to me");
    old.ping().expect("PINGRESP");
    assert!(cluster.node(1).log().contains("this node is overloaded"), "the overload is not logged");
    // With free memory, new clients are accepted again.
    for i in 0..kept {
        old.retain(&format!("{topic}/{i}"), "", 1).expect("acknowledged");
    }
    eventually("a client connects", Duration::from_secs(120), || match Client::connect(node, &v5()) {
        Ok(client) => Some(client),
        Err(Error::Refused(QUOTA_EXCEEDED)) => None,
        Err(other) => panic!("{other}"),
    });
}

#[test]
fn fast_publishers_are_throttled_and_lose_nothing() {
    const RATE: u64 = 20;
    const COUNT: u64 = 60;
    let cluster = Cluster::start_with(1, &format!("[limits]\nmax_publish_rate = {RATE}\n"));
    let mut subscriber = connect_retrying(cluster.mqtt(1));
    let topic = fresh("fast");
    subscriber.subscribe(&[(&topic, 1)]).expect("SUBACK");
    let mut publisher = connect_retrying(cluster.mqtt(1));
    let began = Instant::now();
    for at in 0..COUNT {
        assert!(publisher.publish(&topic, at.to_string(), 1).expect("acknowledged") < 0x80);
    }
    let took = began.elapsed();
    let least = Duration::from_secs_f64((COUNT - RATE) as f64 / RATE as f64 * 0.95);
    assert!(took >= least, "{COUNT} messages in {took:?}");
    let wants: Vec<String> = (0..COUNT).map(|at| at.to_string()).collect();
    assert_eq!(subscriber.texts(COUNT as usize, SOON).expect("all of them"), wants);
    assert!(cluster.metric(1, "rookery_publishers_slowed_total") >= 1.0);
}
