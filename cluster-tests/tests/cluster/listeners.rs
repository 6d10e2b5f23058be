//! Named listeners: several of one kind, each with its own settings.

use std::sync::Arc;
use std::time::Duration;

use cluster_tests::cluster::{Cluster, PortBlock};
use cluster_tests::mqtt::{Client, Options, Transport};
use cluster_tests::tls::{self, Authority};
use cluster_tests::wait::eventually;
use cluster_tests::{fresh, http};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(20);

fn get(cluster: &Cluster, path: &str) -> Value {
    http::document(cluster.api(1), path)
}

fn reload(cluster: &mut Cluster) -> Value {
    cluster.node(1).write_config();
    http::json(http::post(cluster.api(1), "/api/v1/config/reload", ""))
}

#[test]
fn one_tls_port_requires_client_certificates_and_another_does_not() {
    let (mut ports, dir) = (PortBlock::reserve(), tempfile::tempdir().expect("a directory"));
    let devices = ports.address();
    tls::install(dir.path());
    let [cert, key, ca] = [tls::CERT_FILE, tls::KEY_FILE, tls::CA_FILE].map(|name| dir.path().join(name));
    let mut cluster = Cluster::start_with(
        1,
        &format!(
            "[listeners.tls.devices]\nbind = \"{devices}\"\ncert_file = {cert:?}\nkey_file = {key:?}\n\
             ca_file = {ca:?}\nrequire_client_cert = true\n"
        ),
    );
    let identity = tls::authority().issue("sensor");
    let connect = |to, id: &str, trusted: &Authority, identity| {
        let config = Arc::new(trusted.client(identity, rustls::ALL_VERSIONS));
        Client::connect_as(Transport::Tls(to), &Options::v5(id), config)
    };
    let _app = connect(cluster.tls(1), "app", tls::authority(), None).expect("no certificate is needed");
    assert!(connect(devices, "anonymous", tls::authority(), None).is_err());
    let mut sensor = connect(devices, "sensor", tls::authority(), Some(&identity)).expect("connects");
    assert_eq!(get(&cluster, "/api/v1/clients/app")["listener"], "tls");
    assert_eq!(get(&cluster, "/api/v1/clients/sensor")["listener"], "tls.devices");
    let (_, metrics) = http::get(cluster.api(1), "/metrics").expect("a response");
    assert!(metrics.contains("listener=\"listeners.tls.devices\""), "{metrics}");

    // Only the named listener gets a certificate from another CA.
    let other = Authority::new("another authority");
    tls::write(dir.path(), &other.issue("renewed"));
    reload(&mut cluster);
    connect(devices, "renewed", &other, Some(&identity)).expect("the new certificate");
    connect(cluster.tls(1), "unchanged", tls::authority(), None).expect("the old certificate");
    sensor.ping().expect("still connected");
}

#[test]
fn a_named_listener_has_its_own_name_and_limits() {
    let mut ports = PortBlock::reserve();
    let (backend, web, added) = (ports.address(), ports.address(), ports.address());
    let toml = format!("[listeners.ws.web]\nbind = \"{web}\"\n[listeners.tcp.backend]\nbind = \"{backend}\"");
    let mut cluster = Cluster::start_with(1, &toml);
    let _web = Client::connect(Transport::Ws(web), &Options::v5("web")).expect("connects");
    let _first = Client::connect(backend, &Options::v5("first").persistent()).expect("connects");
    assert_eq!(get(&cluster, "/api/v1/clients/web")["listener"], "ws.web");
    eventually("the client's event names its listener", TIMEOUT, || {
        get(&cluster, "/api/v1/clients/first/events").to_string().contains("over tcp.backend").then_some(())
    });
    assert_eq!(get(&cluster, "/api/v1/nodes/@self")["mqtt_addr"], cluster.mqtt(1).to_string());
    eventually("the listeners count their own clients", TIMEOUT, || {
        let list = get(&cluster, "/api/v1/listeners");
        let listeners = list["listeners"].as_array().expect("a list").iter();
        let counts: Value = listeners.map(|it| json!([it["name"], it["connections"]])).collect();
        (counts == json!([["tcp", 0], ["tcp.backend", 1], ["tls", 0], ["ws", 0], ["ws.web", 1], ["wss", 0]]))
            .then_some(())
    });

    cluster.node(1).configure(&format!("max_connections = 1\n[listeners.tcp.added]\nbind = \"{added}\""));
    let reloaded = reload(&mut cluster);
    for (list, key, after) in [
        ("in_force", "listeners.tcp.backend.max_connections", json!(1)),
        ("needs_restart", "listeners.tcp.added.bind", json!(added.to_string())),
    ] {
        let [change] = &reloaded[list].as_array().expect("a list")[..] else { panic!("{reloaded}") };
        assert_eq!((&change["key"], &change["after"]), (&json!(key), &after));
    }
    assert!(Client::connect(backend, &Options::v5(&fresh("second"))).is_err(), "the listener is full");
    Client::connect(cluster.mqtt(1), &Options::v5(&fresh("other"))).expect("the default listener has room");

    cluster.node(1).stop();
    cluster.restart(1);
    let _added = Client::connect(added, &Options::v5("added")).expect("connects");
    assert_eq!(get(&cluster, "/api/v1/clients/added")["listener"], "tcp.added");
}
