//! Clients that come and go, and those who watch them.

use std::sync::Arc;

use mqtt::{ForwardProperties, Will};
use parking_lot::Mutex;
use serde_json::Value;
use session::tap::Tap;
use session::{Conn, ReplacedNotice};
use state::ConflictPolicy;

use super::*;
use crate::LogInRules;

/// Without the numbers: QoS, packet, and what happened why.
fn briefly(packets: Vec<String>) -> Vec<String> {
    let brief = |packet: String| {
        let Some((_, json)) = packet.split_once('{') else { return packet };
        let value = |name: &str| {
            let rest = json.split_once(&format!("\\\"{name}\\\":"))?.1;
            Some(rest.split([',', '}']).next()?.replace("\\\"", ""))
        };
        [value("event"), value("node"), value("reason")].into_iter().flatten().collect::<Vec<_>>().join(" ")
    };
    packets.into_iter().map(brief).collect()
}

/// Fails if an event overtakes the present state, or is lost with the node that it is about.
#[tokio::test]
async fn a_watcher_learns_the_truth_first_and_then_each_change() {
    let mut bench = Bench::start(3).await;
    let mut device = bench.client(A, "dev", 0).await;
    let mut watcher = bench.client(B, "watcher", 0).await;
    watcher.subscribe("$presence/clients/dev", Q1);
    bench.settle().await;
    assert_eq!(briefly(watcher.take()), ["SUBACK 1", "connected n1 null"]);
    device.lose();
    bench.settle().await;
    assert_eq!(briefly(watcher.take()), ["disconnected n1 lost"]);
    let _device = bench.client(C, "dev", 0).await;
    assert_eq!(briefly(watcher.take()), ["connected n3 null"]);
    bench.node_mut(C).paused = true;
    bench.declare_down(A, C, 1);
    bench.settle().await;
    assert_eq!(bench.sweep(A), 1);
    bench.settle().await;
    assert_eq!(briefly(watcher.take()), ["disconnected n3 node_down"]);
}

#[tokio::test]
async fn nobody_publishes_presence_but_the_cluster() {
    let mut bench = Bench::start(1).await;
    let mut watcher = bench.subscriber(A, "watcher", 0, "$presence/#", Q1).await;
    watcher.publish("$presence/clients/boss", "{}", Q1);
    watcher.publish("$presence/clients/boss", "{}", Q0);
    bench.settle().await;
    assert_eq!(watcher.take(), ["PUBACK 2 87"]);
}

#[tokio::test]
async fn a_second_connection_replaces_the_first_one_or_is_refused() {
    let mut bench = Bench::start(2).await;
    let notice = ReplacedNotice {
        topic: "to/${clientid}".parse().expect("one"),
        payload: "bye".parse().expect("one"),
    };
    bench.broker(A).log_ins.set_rules(LogInRules { notice: Some(notice), ..LogInRules::default() });
    let mut first = bench.client(A, "c", 0).await;
    let mut second = bench.client(B, "c", 0).await;
    assert_eq!(first.take(), ["PUBLISH to/c bye q0 id 0", "DISCONNECT 8e"]);
    assert!(first.is_closed());

    let conflict_policy = ConflictPolicy { refuse: true, ..ConflictPolicy::default() };
    bench.broker(A).log_ins.set_rules(LogInRules { conflict_policy, ..LogInRules::default() });
    let connect = Connect { client_id: "c", ..Connect::new(Version::V311) };
    let mut third = bench.dial(A, &connect);
    bench.settle().await;
    assert_eq!(third.take(), ["CONNACK 85"]);
    second.lose();
    bench.settle().await;
    bench.connected(A, &connect).await;

    // An operator ends it: nobody has replaced it.
    let mut kicked = bench.client(B, "kicked", 0).await;
    let broker = bench.broker(A).clone();
    let ended = tokio::spawn(async move { broker.disconnect.end_session("kicked").await });
    while !ended.is_finished() {
        bench.settle().await;
    }
    assert_eq!(kicked.take(), ["DISCONNECT 98"]);
}

/// Fails if a client could come back, on any node, before the cluster knows that it has left.
#[tokio::test]
async fn only_what_a_client_leaves_behind_delays_the_end_of_its_stream() {
    const DISCONNECT: [u8; 2] = [0xe0, 0];
    let mut bench = Bench::start(1).await;
    let properties = ForwardProperties::default();
    let will =
        Will { topic: "t", payload: b"", qos: Q0, retain: false, delay_s: 0, expiry_s: None, properties };
    let with_will = Connect { client_id: "will", will: Some(will), ..Connect::new(Version::V311) };
    let mut clients = vec![bench.client(A, "clean", 0).await, bench.client(A, "kept", 60).await];
    clients.push(bench.connected(A, &with_will).await);
    clients.iter_mut().for_each(|client| client.send(&DISCONNECT));
    assert_eq!(clients.iter_mut().map(Client::is_closed).collect::<Vec<_>>(), [true, false, false]);
    bench.settle().await;
    assert!(clients.iter_mut().all(Client::is_closed));

    let conflict_policy = ConflictPolicy { refuse: true, ..ConflictPolicy::default() };
    bench.broker(A).log_ins.set_rules(LogInRules { conflict_policy, ..LogInRules::default() });
    let mut clean = bench.client(A, "clean", 0).await;
    clean.send(&DISCONNECT);
    assert!(!clean.is_closed());
    bench.settle().await;
    assert!(clean.is_closed());
}

#[derive(Default)]
struct Log(Mutex<Vec<String>>);

impl Tap for Log {
    fn wants(&self, topic: &str) -> bool {
        topic.starts_with("$presence/")
    }

    fn wants_presence(&self) -> bool {
        true
    }

    fn published(
        &self,
        message: &Publication<'_>,
        _: Option<&Conn>,
        _: &[Arc<str>],
        _: Option<state::BirthPosition>,
    ) {
        self.0.lock().push(message.topic.to_owned());
    }

    fn event(&self, _: &'static str, _: &Conn, _: Value) {}
}

/// Fails if both nodes report an event, or none because nobody subscribes.
#[tokio::test]
async fn a_tap_sees_each_event_on_one_node() {
    let mut bench = Bench::start(2).await;
    let (here, there) = (Arc::new(Log::default()), Arc::new(Log::default()));
    bench.broker(A).observers.set_tap(here.clone());
    bench.broker(B).observers.set_tap(there.clone());
    let _first = bench.client(A, "c", 0).await;
    let _second = bench.client(B, "c", 0).await;
    let topic = "$presence/clients/c";
    assert_eq!(
        (here.0.lock().clone(), there.0.lock().clone()),
        (vec![topic.to_owned()], vec![topic.to_owned(); 2])
    );
}
