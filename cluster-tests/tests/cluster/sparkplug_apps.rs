//! What Sparkplug 3.0 edge nodes and host applications need from their server, with the two on different nodes. All
//! clients use TLS and a password, under the ACL of `docs/reference/clients.md`.

use std::time::Duration;

use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::faults::LinkState;
use cluster_tests::http;
use cluster_tests::login::{self, CHEAP, NOT_AUTHORIZED, assert_refused};
use cluster_tests::mqtt::{Client, Error, Options, Transport, Version, Will};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(20);
const STATE: &str = "spBv1.0/STATE/scada";
const ACL: [&str; 5] = [
    "allow user scada any spBv1.0/STATE/scada",
    "allow user scada subscribe spBv1.0/#",
    "allow user scada publish spBv1.0/+/NCMD/+ spBv1.0/+/DCMD/+/+",
    "allow user * publish,subscribe spBv1.0/plant/+/%u/#",
    "allow user * subscribe spBv1.0/STATE/+ spBv1.0/scada",
];

fn secured(cluster: Cluster) -> Cluster {
    for user in ["scada", "line1", "line2"] {
        let body = json!({ "password_hash": CHEAP }).to_string();
        http::json(http::put(cluster.api(1), &format!("/api/v1/users/{user}"), &body));
    }
    let body = json!({ "rules": ACL }).to_string();
    http::json(http::put(cluster.api(1), "/api/v1/rules", &body));
    cluster
}

fn connect(cluster: &Cluster, node: usize, options: Options) -> Result<Client, Error> {
    let user = options.client_id.clone();
    login::connect(Transport::Tls(cluster.tls(node)), &options.user(&user, "password"))
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Message {
    topic: String,
    payload: Vec<u8>,
    qos: u8,
    retain: bool,
}

impl Message {
    fn as_will(&self) -> Will {
        Will { payload: self.payload.clone(), retain: self.retain, ..Will::new(&self.topic, "", self.qos) }
    }

    /// As delivered to a subscription that already existed.
    fn live(self) -> Self {
        Message { retain: false, ..self }
    }
}

fn state(online: bool, timestamp: u64) -> Message {
    let payload = json!({ "online": online, "timestamp": timestamp }).to_string().into_bytes();
    Message { topic: STATE.into(), payload, qos: 1, retain: true }
}

/// A Sparkplug B payload with one `Int64` metric.
fn payload(seq: Option<u8>, name: &str, value: u8) -> Vec<u8> {
    let varint = |n: u8| if n < 0x80 { vec![n] } else { vec![n, 1] };
    let metric = [&[0x0a, name.len() as u8][..], name.as_bytes(), &[0x20, 4, 0x58], &varint(value)].concat();
    let seq = seq.map(|seq| [vec![0x18], varint(seq)].concat()).unwrap_or_default();
    [vec![0x12, metric.len() as u8], metric, seq].concat()
}

fn send(client: &mut Client, message: &Message) {
    let Message { topic, payload, qos, retain } = message;
    let code =
        if *retain { client.retain(topic, payload, *qos) } else { client.publish(topic, payload, *qos) };
    assert!(code.expect("publishes") < 0x80, "{message:?}");
}

fn receive(client: &mut Client) -> Message {
    let got = client.recv(TIMEOUT).expect("a message");
    Message { topic: got.topic, payload: got.payload, qos: got.qos, retain: got.retain }
}

#[track_caller]
fn expect(client: &mut Client, messages: &[Message]) {
    for message in messages {
        assert_eq!(receive(client), *message);
    }
}

/// Connects the host application, and consumes STATE messages up to its own birth.
fn host(cluster: &Cluster, node: usize, version: Version, timestamp: u64) -> Client {
    let options = Options::new(version, "scada").will(state(false, timestamp).as_will());
    let mut host = connect(cluster, node, options).expect("connects");
    assert_eq!(host.subscribe(&[("spBv1.0/#", 1)]).expect("SUBACK"), [1]);
    send(&mut host, &state(true, timestamp));
    loop {
        let got = receive(&mut host);
        if !got.retain {
            assert_eq!(got, state(true, timestamp).live());
            return host;
        }
    }
}

/// One MQTT session of an edge node.
struct Edge {
    client: Client,
    name: &'static str,
    bd_seq: u8,
    seq: u8,
}

impl Edge {
    /// Returns once the retained STATE says that the host application of `timestamp` is online.
    fn connect(cluster: &Cluster, node: usize, options: (Version, &'static str, u8), timestamp: u64) -> Self {
        let (version, name, bd_seq) = options;
        let options = Options::new(version, name).will(death(name, bd_seq).as_will());
        let mut client = connect(cluster, node, options).expect("connects");
        let commands = format!("spBv1.0/plant/NCMD/{name}");
        assert_eq!(client.subscribe(&[(&commands, 1), (STATE, 1)]).expect("SUBACK"), [1, 1]);
        expect(&mut client, &[state(true, timestamp)]);
        Edge { client, name, bd_seq, seq: 0 }
    }

    fn publish(&mut self, kind: &str, metric: &str, value: u8) -> Message {
        let device = if kind.starts_with('D') { "/oven" } else { "" };
        let topic = format!("spBv1.0/plant/{kind}/{}{device}", self.name);
        let message =
            Message { topic, payload: payload(Some(self.seq), metric, value), qos: 0, retain: false };
        self.seq = self.seq.wrapping_add(1);
        send(&mut self.client, &message);
        message
    }

    fn births(&mut self) -> Vec<Message> {
        self.seq = 0;
        vec![self.publish("NBIRTH", "bdSeq", self.bd_seq), self.publish("DBIRTH", "temp", 0)]
    }

    /// NDATA and DDATA share one sequence, so order must hold across topics.
    fn data(&mut self, count: usize) -> Vec<Message> {
        (0..count).map(|i| self.publish(["NDATA", "DDATA"][i % 2], "temp", i as u8)).collect()
    }

    fn death(&self) -> Message {
        death(self.name, self.bd_seq)
    }

    fn request_rebirth(&mut self, host: &mut Client) {
        let topic = format!("spBv1.0/plant/NCMD/{}", self.name);
        let payload = b"\x12\x1a\x0a\x14Node Control/Rebirth\x20\x0b\x70\x01".to_vec();
        let command = [Message { topic, payload, qos: 0, retain: false }];
        send(host, &command[0]);
        expect(host, &command);
        expect(&mut self.client, &command);
        expect(host, &self.births());
    }
}

fn death(name: &str, bd_seq: u8) -> Message {
    let topic = format!("spBv1.0/plant/NDEATH/{name}");
    Message { topic, payload: payload(None, "bdSeq", bd_seq), qos: 1, retain: false }
}

#[test]
fn births_data_commands_and_deaths_arrive_in_order() {
    let cluster = secured(Cluster::start_with(3, PATIENT));
    for (timestamp, version) in [(1, Version::V311), (2, Version::V5)] {
        let mut scada = host(&cluster, 1, version, timestamp);
        let edge = |node, bd_seq| Edge::connect(&cluster, node, (version, "line1", bd_seq), timestamp);

        let mut first = edge(2, 0);
        // `seq` wraps around.
        expect(&mut scada, &[first.births(), first.data(300)].concat());
        first.request_rebirth(&mut scada);

        // Takeover of a half-open connection.
        let mut second = edge(3, 1);
        expect(&mut scada, &[vec![first.death()], second.births()].concat());

        // Connection loss.
        let will = second.death();
        drop(second);
        expect(&mut scada, &[will]);

        // An orderly shutdown publishes NDEATH itself. A will as well would fail the next `expect`.
        let mut third = edge(2, 2);
        let messages = [third.births(), third.data(10), vec![third.death()]].concat();
        send(&mut third.client, &death("line1", 2));
        third.client.disconnect().expect("disconnects");
        expect(&mut scada, &messages);
        let mut fourth = edge(3, 3);
        expect(&mut scada, &fourth.births());

        // The host's will replaces its retained STATE.
        drop(scada);
        expect(&mut fourth.client, &[state(false, timestamp).live()]);
        fourth.client.disconnect().expect("disconnects");
        let mut late = connect(&cluster, 2, Options::new(version, "line2")).expect("connects");
        late.subscribe(&[(STATE, 1)]).expect("SUBACK");
        expect(&mut late, &[state(false, timestamp)]);

        let foreign_will = Options::new(version, "line2").will(death("line1", 0).as_will());
        assert_refused(connect(&cluster, 2, foreign_will), version, NOT_AUTHORIZED);
    }
}

/// The will goes through the leader, and the birth directly. In the wrong order, the host would consider a dead edge
/// node online.
#[test]
fn ndeath_does_not_overtake_nbirth_on_a_slow_link() {
    let mut cluster = secured(Cluster::linked(PATIENT));
    let from = cluster.follower(&[]);
    let to = cluster.follower(&[from]);
    let mut scada = host(&cluster, to, Version::V311, 1);
    for bd_seq in 0..3 {
        let mut edge = Edge::connect(&cluster, from, (Version::V311, "line1", bd_seq), 1);
        // The first round also opens the forward streams. The delays stay far below the 500 ms for which a will is held.
        let delay = Duration::from_millis(40 * u64::from(bd_seq));
        cluster.links().set(from, to, LinkState { delay, ..LinkState::default() });
        let messages = [edge.births(), edge.data(2), vec![edge.death()]].concat();
        drop(edge);
        expect(&mut scada, &messages);
    }
}

#[test]
fn the_edge_nodes_of_a_killed_leader_die_before_they_are_reborn() {
    let mut cluster = secured(Cluster::start(3));
    let victim = cluster.leader();
    let host_node = cluster.follower(&[]);
    let spare = cluster.follower(&[host_node]);
    let mut scada = host(&cluster, host_node, Version::V311, 1);
    let mut returning = Edge::connect(&cluster, victim, (Version::V311, "line1", 0), 1);
    expect(&mut scada, &returning.births());
    let mut gone = Edge::connect(&cluster, victim, (Version::V5, "line2", 7), 1);
    expect(&mut scada, &gone.births());

    cluster.kill9(victim);
    let mut reborn = Edge::connect(&cluster, spare, (Version::V311, "line1", 1), 1);
    let expected = [vec![returning.death()], reborn.births(), reborn.data(20)].concat();
    let (of_line2, of_line1): (Vec<_>, Vec<_>) =
        (0..=expected.len()).map(|_| receive(&mut scada)).partition(|got| got.topic.ends_with("line2"));
    assert_eq!(of_line1, expected);
    assert_eq!(of_line2, [gone.death()]);
    reborn.request_rebirth(&mut scada);
}

#[test]
fn a_host_that_fails_over_stays_online_and_sees_the_gap() {
    let mut cluster = secured(Cluster::start(3));
    let edge_node = cluster.leader();
    let victim = cluster.follower(&[]);
    let spare = cluster.follower(&[victim]);
    let mut before = host(&cluster, victim, Version::V5, 1);
    let mut edge = Edge::connect(&cluster, edge_node, (Version::V311, "line1", 0), 1);
    expect(&mut before, &edge.births());

    cluster.kill9(victim);
    edge.data(5);
    edge.client.ping().expect("the data has been routed");
    let mut after = host(&cluster, spare, Version::V5, 2);
    expect(&mut edge.client, &[state(false, 1).live(), state(true, 2).live()]);
    // Nothing is replayed, so `seq` jumps from 1 to 7.
    expect(&mut after, &edge.data(1));
    edge.request_rebirth(&mut after);

    // The dead node's will must not be published again, over the new STATE.
    cluster.wait_up(victim, false);
    expect(&mut after, &edge.data(5));
    assert!(edge.client.quiet().expect("still connected"));
    Edge::connect(&cluster, spare, (Version::V5, "line2", 0), 2);
}

#[test]
fn a_partitioned_edge_node_is_declared_dead_and_disconnected() {
    let mut cluster = secured(Cluster::linked("minority = \"close\"\n"));
    let host_node = cluster.leader();
    let isolated = cluster.follower(&[]);
    let mut scada = host(&cluster, host_node, Version::V311, 1);
    let mut edge = Edge::connect(&cluster, isolated, (Version::V5, "line1", 0), 1);
    expect(&mut scada, &edge.births());

    cluster.links().isolate(isolated);
    edge.data(5);
    expect(&mut scada, &[edge.death()]);
    let ended = edge.client.ending(TIMEOUT);
    assert!(matches!(ended, Ok(Error::Disconnected(0x8b))), "{ended:?}");

    // The data that was stuck in the partition must not turn up in the next session.
    let mut reborn = Edge::connect(&cluster, host_node, (Version::V5, "line1", 1), 1);
    expect(&mut scada, &reborn.births());
    cluster.links().heal();
    cluster.wait_up(isolated, true);
    expect(&mut scada, &reborn.data(5));
}
