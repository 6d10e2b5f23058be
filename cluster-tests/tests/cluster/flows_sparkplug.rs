//! Sparkplug metrics keep their names through backlogs, rebirths and failovers.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use cluster_tests::cluster::{Cluster, cli};
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::servers::{Answer, Hook};
use cluster_tests::wait::eventually;
use serde_json::Value;

use crate::flows::{ARRIVES, Secrets, flow, status};

const GUARANTEES: [&str; 2] = ["node", "cluster"];
const TENANT: &str = "$tenant/acme/";

fn statement(rest: &str) -> String {
    let (from, condition) = rest.split_once(" WHERE ").unwrap_or((rest, "true"));
    format!(
        "SELECT m.name AS name, m.datatype AS datatype, m.value AS value FROM {from} \
         CROSS JOIN UNNEST(sparkplug_decode(payload).metrics) AS m WHERE {condition}"
    )
}

/// Its one metric is an Int8 with the alias 1. All payloads have the same timestamp.
struct Device {
    client: Client,
    prefix: &'static str,
}

impl Device {
    fn connect(at: SocketAddr) -> Self {
        // A node refuses connections until it has a lease from the new leader.
        let client = eventually("connects", ARRIVES, || Client::connect(at, &Options::v311("edge")).ok());
        Self { client, prefix: "" }
    }

    fn send(&mut self, topic: &str, metric: &[u8], qos: u8) {
        let payload = [&[0x08, 1, 0x12, metric.len() as u8][..], metric].concat();
        let topic = format!("{}spBv1.0/g/{topic}", self.prefix);
        assert_eq!(self.client.publish(&topic, payload, qos).expect("published"), 0);
    }

    fn birth(&mut self, name: &str, qos: u8) {
        self.send("NBIRTH/e", b"\x0a\x05bdSeq\x20\x04\x58\x00", qos);
        self.send(
            "DBIRTH/e/d",
            &[&[0x0a, name.len() as u8][..], name.as_bytes(), &[0x10, 1, 0x20, 1]].concat(),
            qos,
        );
    }

    /// Publishes `-number`, which is right only with the birth's data type.
    fn data(&mut self, number: u8, qos: u8) {
        self.send("DDATA/e/d", &[0x10, 1, 0x50, number.wrapping_neg(), 1], qos);
    }
}

fn add(api: SocketAddr, name: &str, sql: &str, options: &[&str]) -> Hook {
    let hook = Hook::start();
    flow(api, &[&["add", name, sql, "--to", &hook.url(name), "--with", "batch=100"], options].concat());
    hook
}

/// Waits for as many distinct rows as expected, and compares their numbers and names.
#[track_caller]
fn expect(hook: &Hook, expected: &[(i64, &str)]) {
    let rows = eventually("all rows arrive", ARRIVES, || {
        let bodies = hook.requests().into_iter().filter(|request| request.is_taken());
        let rows =
            bodies.flat_map(|request| serde_json::from_str::<Vec<Value>>(&request.body).expect("rows"));
        let rows: BTreeSet<_> = rows
            .inspect(|row| assert_eq!(row["datatype"], "Int8", "{row}"))
            .map(|row| {
                (-row["value"].as_i64().expect("a value"), row["name"].as_str().expect("a name").to_owned())
            })
            .collect();
        (rows.len() >= expected.len()).then_some(rows)
    });
    assert_eq!(Vec::from_iter(rows.iter().map(|(number, name)| (*number, &**name))), expected);
}

#[track_caller]
fn wait_for(api: SocketAddr, name: &str, counter: &str, count: u64) {
    eventually(&format!("{name} has {count} {counter}"), ARRIVES, || {
        (status(api, name)[counter] == count).then_some(())
    });
}

fn reader(cluster: &Cluster, name: &str) -> usize {
    let metric = format!("rookery_flow_waiting{{flow=\"{name}\"}}");
    eventually("a node reads", ARRIVES, || (1..=3).find(|i| cluster.metric(*i, &metric) > 0.0))
}

#[test]
fn backlogs_keep_their_names_through_rebirths_reconnects_and_failovers() {
    let secrets = Secrets::new();
    let mut cluster = Cluster::start_with(3, &secrets.config());
    let sql = statement(&format!(r#""spBv1.0/+/DDATA/#", "{TENANT}spBv1.0/+/DDATA/#""#));
    let hooks = GUARANTEES.map(|name| add(cluster.api(1), name, &sql, &["--guarantee", name]));
    let mut device = Device::connect(cluster.mqtt(1));
    device.birth("a", 0);
    device.data(1, 0);
    hooks.iter().for_each(|hook| expect(hook, &[(1, "a")]));

    flow(cluster.api(1), &["pause", "cluster"]);
    device.data(2, 1);
    wait_for(cluster.api(1), "node", "sent", 2);
    flow(cluster.api(1), &["pause", "node"]);
    let reader = reader(&cluster, "cluster");
    let (restarted, survivor) = (1 + reader % 3, 1 + (reader + 1) % 3);

    // Nothing is awaited, so births and data share milliseconds and log entries.
    device = Device::connect(cluster.mqtt(restarted));
    device.data(3, 0);
    device.birth("b", 0);
    device.data(4, 0);
    device.prefix = TENANT;
    device.birth("tenant", 0);
    device.data(5, 0);
    device.prefix = "";
    device.data(6, 1);
    device = Device::connect(cluster.mqtt(survivor));
    device.birth("c", 1);
    device.data(7, 1);

    cluster.kill9(reader);
    cluster.wait_up(reader, false);
    device = Device::connect(cluster.mqtt(survivor));
    device.data(8, 1);
    flow(cluster.api(survivor), &["resume", "cluster"]);
    let mut expected =
        vec![(1, "a"), (2, "a"), (3, "a"), (4, "b"), (5, "tenant"), (6, "b"), (7, "c"), (8, "c")];
    expect(&hooks[1], &expected);

    cluster.restart(reader);
    cluster.node(restarted).stop();
    cluster.restart(restarted);
    flow(cluster.api(survivor), &["resume", "node"]);
    Device::connect(cluster.mqtt(reader)).data(9, 1);
    expected.push((9, "c"));
    hooks.iter().for_each(|hook| expect(hook, &expected));
}

#[test]
fn unknown_aliases_are_dead_letters_and_a_redrive_keeps_known_names() {
    let secrets = Secrets::new();
    let cluster = Cluster::start_with(1, &secrets.config());
    let (api, mut device) = (cluster.api(1), Device::connect(cluster.mqtt(1)));
    let sql = statement(r#""spBv1.0/#" WHERE m.name != 'bdSeq' AND m.value < 0"#);
    // One at a time: a `cluster` flow takes all messages off the direct path.
    for (name, first) in [("node", 1), ("cluster", 11)] {
        device.birth("before the flow", 1);
        let hook = add(api, name, &sql, &["--guarantee", name]);
        device.client.publish("spBv1.0/STATE/host", r#"{"online":true}"#, 1).expect("published");
        device.data(first, 1);
        wait_for(api, name, "dead_letters", 1);
        assert!(status(api, name)["last_error"].to_string().contains("Node Control/Rebirth"));

        hook.answer(Answer::Status(400));
        device.birth("a", 0);
        device.data(first + 1, 0);
        device.birth("b", 0);
        device.data(first + 2, 0);
        device.client.publish("spBv1.0/g/DDATA/e/d", "{}", 1).expect("published");
        wait_for(api, name, "dead_letters", 4);

        hook.answer(Answer::Status(204));
        device.birth("c", 1);
        let said = cli::run_json(api, &["queue", "dead", "redrive", &format!("flow:{name}"), "--all"], "");
        assert_eq!(said.code, Some(0), "{said:?}");
        let first = i64::from(first);
        expect(&hook, &[(first, "a"), (first + 1, "a"), (first + 2, "b")]);
        wait_for(api, name, "dead_letters", 1);
        flow(api, &["rm", name, "--yes"]);
    }
}

#[test]
fn an_edge_node_that_was_born_before_the_flow_is_asked_once_for_a_rebirth() {
    let secrets = Secrets::new();
    let cluster = Cluster::start_with(1, &secrets.config());
    let (api, mut device) = (cluster.api(1), Device::connect(cluster.mqtt(1)));
    device.client.subscribe(&[("spBv1.0/g/NCMD/e", 0)]).expect("subscribed");
    let hook = add(api, "f", &statement(r#""spBv1.0/#" WHERE m.value < 0"#), &[]);
    for number in 1..=3 {
        device.data(number, 1);
        wait_for(api, "f", "dead_letters", number.into());
        device.client.publish("spBv1.0/g/NCMD/e", "", 1).expect("a marker");
        flow(api, &["set", "f", "--rebirth"]);
    }
    let commands = device.client.texts(4, ARRIVES).expect("three markers and a request");
    assert!(
        commands.iter().map(|text| text.contains("Node Control/Rebirth")).eq([false, true, false, false]),
        "{commands:?}"
    );
    device.birth("a", 0);
    device.data(4, 1);
    expect(&hook, &[(4, "a")]);
}

/// The births are at QoS 0, so only the data is delivered again.
#[test]
fn redeliveries_of_a_remote_broker_keep_their_names_after_a_failover() {
    let secrets = Secrets::new();
    let (remote, mut cluster) =
        (Cluster::start_with(1, &secrets.config()), Cluster::start_with(3, &secrets.config()));
    let (api, from) = (cluster.api(1), format!("mqtt://{}", remote.mqtt(1)));
    let hook = add(api, "f", &statement(r#""spBv1.0/+/DDATA/#""#), &["--from", &from]);
    let mut device = Device::connect(remote.mqtt(1));
    eventually("the flow has subscribed", ARRIVES, || {
        device.birth("a", 0);
        device.data(1, 0);
        (status(api, "f")["sent"].as_u64() > Some(0)).then_some(())
    });
    wait_for(api, "f", "waiting", 0);
    Device::connect(cluster.mqtt(1)).birth("local", 1);

    hook.answer(Answer::Status(429));
    let mut expected = vec![(1, "a")];
    for (number, name) in [(2, "a"), (3, "b"), (4, "c")] {
        if number > 2 {
            device.birth(name, 0);
        }
        device.data(number, 1);
        expected.push((number.into(), name));
        let count = u64::from(number) - 1;
        eventually("it is read", ARRIVES, || {
            (status(api, "f")["waiting"].as_u64() >= Some(count)).then_some(())
        });
    }
    let reader = reader(&cluster, "f");
    cluster.kill9(reader);
    hook.answer(Answer::Status(204));
    device.data(5, 1);
    expected.push((5, "c"));
    expect(&hook, &expected);
}

#[test]
#[ignore = "release: waits out a partition"]
fn data_that_overtakes_its_birth_on_a_partitioned_node_gets_no_name() {
    let secrets = Secrets::new();
    let mut cluster = Cluster::linked(&secrets.config());
    let (leader, isolated) = (cluster.leader(), cluster.follower(&[]));
    let api = cluster.api(leader);
    let hook = add(api, "f", &statement(r#""spBv1.0/+/DDATA/#""#), &[]);
    let mut device = Device::connect(cluster.mqtt(isolated));
    device.birth("a", 0);
    device.data(1, 0);
    expect(&hook, &[(1, "a")]);
    device.client.subscribe(&[("spBv1.0/g/DDATA/#", 0)]).expect("subscribed");

    cluster.links().isolate(isolated);
    device.birth("b", 0);
    device.data(2, 0);
    device.client.recv(ARRIVES).expect("QoS 0 goes on between local clients");
    cluster.links().heal();
    wait_for(api, "f", "dead_letters", 1);
    Device::connect(cluster.mqtt(leader)).birth("b", 1);
    let said = cli::run_json(api, &["queue", "dead", "redrive", "flow:f", "--all"], "");
    assert_eq!(said.code, Some(0), "{said:?}");
    expect(&hook, &[(1, "a"), (2, "b")]);
}
