//! Third-party clients, unmodified, in both versions over every transport that they support: see
//! `cluster_tests::clients`. `scripts/test clients` prints the results as a table.

use cluster_tests::clients::{Cell, Client, failover, workers};
use cluster_tests::cluster::Cluster;

fn all_cells(name: &str) {
    let rows = Client::named(name).play_all(&Cluster::start(3));
    let failures: Vec<String> = rows.iter().flat_map(|row| row.failures()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    let played = rows.iter().flat_map(|row| &row.cells).filter(|cell| **cell == Cell::Ok).count();
    assert!(played > 0, "nothing was tested with {name}");
}

#[test]
#[ignore = "release: a third-party client"]
fn mosquitto() {
    all_cells("mosquitto_pub, mosquitto_sub");
}

#[test]
#[ignore = "release: a third-party client"]
fn paho_c() {
    all_cells("Paho C");
}

#[test]
#[ignore = "release: a third-party client"]
fn paho_mqtt() {
    all_cells("paho-mqtt (Python)");
}

#[test]
#[ignore = "release: a third-party client"]
fn aiomqtt() {
    all_cells("aiomqtt (Python)");
}

#[test]
#[ignore = "release: a third-party client"]
fn gmqtt() {
    all_cells("gmqtt (Python)");
}

#[test]
#[ignore = "release: a third-party client"]
fn mqtt_js() {
    all_cells("MQTT.js (Node.js)");
}

#[test]
#[ignore = "release: a third-party client"]
fn mqtt_js_in_a_browser() {
    all_cells("MQTT.js (Chromium)");
}

#[test]
#[ignore = "release: a third-party client"]
fn node_red() {
    all_cells("Node-RED");
}

#[test]
#[ignore = "release: a third-party client"]
fn rumqttc() {
    all_cells("rumqttc (Rust)");
}

#[test]
#[ignore = "release: a third-party client"]
fn hivemq() {
    all_cells("HiveMQ MQTT Client (Java)");
}

#[test]
#[ignore = "release: a third-party client"]
fn paho_java() {
    all_cells("Paho Java");
}

#[test]
#[ignore = "release: a third-party client"]
fn paho_go() {
    all_cells("Paho Go");
}

#[test]
#[ignore = "release: third-party clients"]
fn java_and_go_clients_fail_over_when_their_node_is_killed() {
    let clients = ["HiveMQ MQTT Client (Java)", "Paho Java", "Paho Go"].map(Client::named);
    failover(&mut Cluster::start(3), &clients).unwrap_or_else(|error| panic!("{error}"));
}

mod heavy {
    use super::*;

    #[test]
    #[ignore = "release: third-party clients"]
    fn example_workers_run_every_good_job_and_bury_only_the_poison_job() {
        let rows = workers::play();
        print!("{}", workers::table(&rows));
        let failures = workers::failures(&rows);
        assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    }
}
