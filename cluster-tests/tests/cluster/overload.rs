//! Overloaded nodes: new clients get a reason code, and connected clients notice nothing. `scripts/bench storm` and
//! `scripts/bench siege` do the same at full size.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster_tests::attack::siege::{self, Siege};
use cluster_tests::cluster::{Cluster, PATIENT, Setup};
use cluster_tests::login::{QUOTA_EXCEEDED, UNAVAILABLE_3, USE_ANOTHER_SERVER, connack};
use cluster_tests::mqtt::{Client, Options, Version};
use cluster_tests::reconnect::{self, Plan};
use cluster_tests::wait::eventually;
use cluster_tests::{fresh, http, login};

const SOON: Duration = Duration::from_secs(20);
fn v5() -> Options {
    Options::v5(&fresh("overload"))
}

fn connect_retrying(to: SocketAddr) -> Client {
    login::connect(to, &v5()).expect("connects")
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
fn the_default_bounds_of_retained_and_delayed_messages_follow_the_memory_limit() {
    let mut cluster = Cluster::start_with(1, "[limits]\nmax_memory_bytes = 67_108_864\n");
    // The bounds are derived at the start. Raising the limit now keeps the node's actual memory out of the test.
    reload_memory_limit(&mut cluster, 1 << 40);
    let mut client = eventually("a connection", SOON, || Client::connect(cluster.mqtt(1), &v5()).ok());
    let payload = "x".repeat(500 << 10);
    let mut accepted = |prefix: &str| {
        let topics = (0..40).map(|i| format!("{prefix}/{i}"));
        let codes = topics.map(|topic| client.retain(&topic, &payload, 1).expect("PUBACK"));
        codes.take_while(|code| *code != QUOTA_EXCEEDED).count()
    };
    // 8 MiB, and one client's half of 4 MiB.
    assert_eq!((accepted("kept"), accepted("$delayed/3600/later")), (16, 4));
}

/// Sets `limits.max_memory_bytes`, which the configuration file must have already, without a restart.
fn reload_memory_limit(cluster: &mut Cluster, bytes: u64) {
    let file = cluster.node(1).write_config();
    let text = std::fs::read_to_string(&file).expect("the file");
    let line = text.lines().find(|line| line.starts_with("max_memory_bytes")).expect("the key");
    std::fs::write(&file, text.replace(line, &format!("max_memory_bytes = {bytes}"))).expect("written");
    cluster.node(1).signal("HUP");
    eventually("the new limit", SOON, || {
        (cluster.metric(1, "rookery_memory_limit_bytes") == bytes as f64).then_some(())
    });
}

#[test]
fn a_node_short_of_memory_refuses_growth_and_new_clients_but_resumes_sessions() {
    let mut cluster = Cluster::start_with(1, "[limits]\nmax_memory_bytes = 1_000_000_000_000\n");
    let node = cluster.mqtt(1);
    let devices = [v5().persistent(), Options::v311(&fresh("device")).persistent()];
    for options in &devices {
        let mut device = login::connect(node, options).expect("connects");
        device.subscribe(&[("fleet", 1)]).expect("SUBACK");
        device.disconnect().expect("disconnects");
    }
    let mut publisher = connect_retrying(node);
    let mut publisher_v3 = login::connect(node, &Options::v311(&fresh("old"))).expect("connects");
    assert_eq!(publisher.retain("kept", "12345", 1).expect("PUBACK"), 0);

    // Memory drifts, so every attempt sets the limit to just below what the node uses now.
    let mut at_the_limit = |what: &str, attempt: &mut dyn FnMut() -> bool| {
        eventually(what, Duration::from_secs(60), || {
            let used = cluster.metric(1, "rookery_memory_accounted_bytes")
                + cluster.metric(1, "rookery_memory_unaccounted_bytes");
            reload_memory_limit(&mut cluster, (used * 0.97) as u64);
            (cluster.metric(1, "rookery_overload_level") >= 3.0 && attempt()).then_some(())
        });
    };
    at_the_limit("a new client is refused", &mut || connack(node, &v5().persistent()).0 == QUOTA_EXCEEDED);
    for (topic, payload, code) in [
        ("new", "1", QUOTA_EXCEEDED),
        ("$delayed/60/kept", "1", QUOTA_EXCEEDED),
        ("kept", "123456", QUOTA_EXCEEDED),
        ("kept", "54321", 0),
        ("kept", "1", 0),
        ("kept", "", 0),
    ] {
        assert_eq!(publisher.retain(topic, payload, 1).expect("PUBACK"), code, "{payload:?} on {topic}");
    }
    publisher_v3.retain("new", "1", 1).expect_err("closed without an acknowledgement");
    assert_eq!(publisher.publish("fleet", "backlog", 1).expect("PUBACK"), 0);
    for options in &devices {
        at_the_limit("a session is resumed", &mut || {
            let Ok(mut device) = Client::connect(node, options) else { return false };
            assert_eq!(device.recv(SOON).expect("its backlog").text(), "backlog");
            true
        });
    }
    at_the_limit("a 3.x client is refused", &mut || {
        connack(node, &Options::v311(&fresh("old"))) == (UNAVAILABLE_3, None)
    });
    assert!(cluster.metric(1, "rookery_state_refused_total") >= 4.0);
    let connections = cluster.metric(1, "rookery_memory_accounted_bytes{category=\"connections\"}");
    assert!((100.0..10_000.0).contains(&connections), "{connections} bytes");
    assert_eq!(cluster.metric(1, "rookery_publishes_refused_total{reason=\"limit\"}"), 4.0);
    assert!(cluster.node(1).log().contains("this node is overloaded"), "the overload is not logged");

    reload_memory_limit(&mut cluster, 1 << 40);
    let mut client = eventually("a new client connects", SOON, || Client::connect(node, &v5()).ok());
    assert_eq!(client.retain("new", "1", 1).expect("PUBACK"), 0);
}

#[test]
fn a_node_short_of_memory_refuses_definitions_but_not_bans_or_removals() {
    let mut cluster = Cluster::start_with(1, "[limits]\nmax_memory_bytes = 1_000_000_000_000\n");
    reload_memory_limit(&mut cluster, 1 << 20);
    let api = cluster.api(1);
    let group = format!(r#"{{"subscriptions": ["{}"]}}"#, "x".repeat(900));
    let put = |path: &str, body: &str| http::put(api, path, body).expect("a response");
    let mut added = 0;
    let refusal = eventually("a group is refused", Duration::from_secs(60), || {
        let (status, body) = put(&format!("/api/v1/groups/g{added}"), &group);
        added += usize::from(status < 300);
        (status == 409).then_some(body)
    });
    assert!(refusal.contains("limits.max_memory_bytes"), "{refusal}");
    assert!(cluster.metric(1, "rookery_state_refused_total") >= 1.0);
    assert!(put("/api/v1/bans/user/mallory", "{}").0 < 300);
    assert!(http::delete(api, "/api/v1/groups/g0").expect("a response").0 < 300);

    reload_memory_limit(&mut cluster, 1 << 40);
    eventually("a group is added", SOON, || (put("/api/v1/groups/last", &group).0 < 300).then_some(()));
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

mod timing {
    use super::*;

    #[test]
    #[ignore = "release: many clients"]
    fn all_clients_of_a_dead_node_reconnect_and_nothing_else_fails() {
        let plan = Plan {
            clients: 3_000,
            steady: 100,
            messages_per_s: 100,
            accept_rate: Some(1_000),
            leader: false,
            logins: None,
            slow_percent: 0,
        };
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
}
