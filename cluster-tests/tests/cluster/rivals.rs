//! Devices with the same client id take over from each other again and again. The log must report that, with their
//! addresses.

use std::time::Duration;

use cluster_tests::cluster::Cluster;
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::wait::eventually;
use cluster_tests::{fresh, http};

const TOLD: &str = "keep disconnecting each other";

#[test]
fn competing_devices_are_logged_once_with_both_addresses() {
    let mut cluster = Cluster::start(2);
    let id = fresh("twin");
    let connect = |node| {
        let client = Client::connect(cluster.mqtt(node), &Options::v311(&id)).expect("connects");
        let (_, body) =
            http::get(cluster.api(node), &format!("/api/v1/clients/{id}")).expect("the API answers");
        let client_info: serde_json::Value = serde_json::from_str(&body).expect("JSON");
        (client, client_info["address"].as_str().expect("an address").to_owned())
    };
    let mut on_two = None;
    let mut addresses = (String::new(), String::new());
    for _ in 0..3 {
        let (one, address) = connect(1);
        addresses.0 = address;
        let (two, address) = connect(2);
        addresses.1 = address;
        // Each stays connected until the other takes over.
        drop(one);
        on_two = Some(two);
    }
    let line = eventually("a line in the log", Duration::from_secs(10), || {
        let log = cluster.node(1).log();
        log.lines().find(|line| line.contains(TOLD)).map(str::to_owned)
    });
    for part in [&id, &addresses.0, &addresses.1] {
        assert!(line.contains(part), "{part} is not in {line}");
    }
    drop(on_two);
    let mut lines = |node| cluster.node(node).log().matches(TOLD).count();
    assert_eq!((lines(1), lines(2)), (1, 0), "logged once, on the node that saw it first");
}
