//! Readers of streams share the store and the memory account, however many there are.

use std::collections::BTreeMap;

use cluster_tests::backlog::{MIB, Series, TIMEOUT, connect};
use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::fresh;
use cluster_tests::mqtt::{Client, Options};
use serde_json::json;

use crate::streams::{property, put, subscriber};

fn subscribe_all(client: &mut Client, filters: impl Iterator<Item = String>) {
    let filters: Vec<String> = filters.collect();
    let items: Vec<(&str, u8)> = filters.iter().map(|filter| (&**filter, 0)).collect();
    assert_eq!(client.subscribe(&items).expect("SUBACK"), vec![0; items.len()]);
}

#[test]
fn a_crowd_of_wildcard_readers_gets_the_history_of_its_quiet_rooms() {
    const ROOMS: u64 = 300;
    let cluster = Cluster::start_with(1, PATIENT);
    let (at, mut noise) = (cluster.mqtt(1), Series::with_size(1, 1 << 10));
    put(cluster.api(1), "streams/log", &json!({ "filters": [noise.topic, "room/#"] }));
    let mut publisher = connect(at, &Options::v5(&fresh("publisher")));
    for room in 0..ROOMS {
        publisher.publish(&format!("room/{room}/text"), "hello", 0).expect("sent");
    }
    assert_eq!(publisher.publish("room/none", "", 1).expect("PUBACK"), 0);
    noise.publish(at, 3 * MIB);
    let mut client = connect(at, &Options::v5(&fresh("crowd")));
    let start = |room: u64| if room.is_multiple_of(2) { "last:50" } else { "earliest" };
    subscribe_all(&mut client, (0..ROOMS).map(|room| format!("$stream/log@{}/room/{room}/#", start(room))));
    let mut topics: Vec<String> =
        (0..ROOMS).map(|_| client.recv(TIMEOUT).expect("a message").topic).collect();
    topics.sort();
    topics.dedup();
    assert_eq!(topics.len() as u64, ROOMS);
    assert!(client.quiet().expect("connected"));
}

/// The fan-out serves only some of them, and sends the others to the store.
#[test]
fn overlapping_subscriptions_of_one_client_each_get_every_message_once() {
    const READERS: u64 = 200;
    let cluster = Cluster::start_with(1, PATIENT);
    let at = cluster.mqtt(1);
    put(cluster.api(1), "streams/log", &json!({ "filters": ["log"] }));
    let mut bystander = subscriber(at, &Options::v5(&fresh("bystander")), "$stream/log", 1);
    let mut client = connect(at, &Options::v5(&fresh("greedy")));
    subscribe_all(&mut client, (1..=READERS).map(|count| format!("$stream/log@last:{count}")));
    let mut publisher = connect(at, &Options::v5(&fresh("publisher")));
    for burst in 0..4 {
        let offsets = 3 * burst..3 * burst + 3;
        for offset in offsets.clone() {
            assert_eq!(publisher.publish("log", "x", 1).expect("PUBACK"), 0);
            assert_eq!(property(&bystander.recv(TIMEOUT).expect("a message"), "offset"), offset);
        }
        let mut copies = BTreeMap::new();
        for _ in 0..3 * READERS {
            *copies.entry(property(&client.recv(TIMEOUT).expect("a message"), "offset")).or_insert(0) += 1;
        }
        assert_eq!(copies, offsets.map(|offset| (offset, READERS)).collect());
    }
    assert!(client.quiet().expect("connected"));
}
