//! Clients whose requests need other nodes while their own node is cut off. Each gets a correct answer within the time
//! that docs/explanation/partitions.md states.

use std::time::{Duration, Instant};

use cluster_tests::cluster::cli::run_json;
use cluster_tests::cluster::{Cluster, Setup};
use cluster_tests::fresh;
use cluster_tests::mqtt::{
    Ack, AckKind, Client, Error, Options, Packet, Props, Publish, Version, ack, connect, publish, subscribe,
    unsubscribe,
};
use serde_json::Value;

const SOON: Duration = Duration::from_secs(20);

/// Time until the node knows that it has lost its lease.
const LEASE: Duration = Duration::from_millis(1_400);
/// `cluster.lease_patience_ms`.
const PATIENCE: Duration = Duration::from_secs(2);
/// Tolerance for a machine that is busy with other tests.
const SLACK: Duration = Duration::from_millis(1_600);

/// The packet id of every request.
const ID: u16 = 7;

/// Which nodes the victim cannot reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cut {
    /// Both others, which continue without it.
    FromAll,
    /// Both other voters, but not a learner. If it reached a voter, that one would take over as the leader.
    FromVoters,
    OthersDie,
}

/// The answer to a request that needs other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    /// An error; a 5.0 client gets one and stays connected.
    Refusal,
    End,
}

struct Request {
    what: String,
    client: Client,
    request: Vec<u8>,
    word: Answer,
}

/// One topic for each path of a message.
struct Topics {
    /// Directly to clean subscribers on both other nodes.
    direct: String,
    /// Through the log, because of a persistent session.
    logged: String,
    retained: String,
}

fn message(topic: &str, qos: u8, retain: bool) -> Publish {
    let (topic, payload) = (topic.to_owned(), b"x".to_vec());
    Publish { topic, payload, qos, retain, dup: false, id: ID, props: Props::default() }
}

/// Connects a client for each kind of request to `node`.
fn requests(cluster: &Cluster, node: usize, version: Version, topics: &Topics) -> Vec<Request> {
    let mut all = Vec::new();
    let mut add = |what: &str, persistent: bool, request: Vec<u8>, word: Answer| {
        let options = Options::new(version, &fresh("asking"));
        let options = if persistent { options.persistent() } else { options };
        let mut client = Client::connect(cluster.mqtt(node), &options).expect("connects");
        if what == "PUBREL" {
            client.send_publish(&message(&topics.direct, 2, false)).expect("sent");
            assert!(client.await_ack(AckKind::PubRec, ID).expect("PUBREC") < 0x80);
        }
        let word = if version == Version::V5 { word } else { Answer::End };
        all.push(Request { what: format!("{what}, {version:?}"), client, request, word });
    };
    for (path, topic, retain) in [
        ("direct", &topics.direct, false),
        ("logged", &topics.logged, false),
        ("retained", &topics.retained, true),
    ] {
        for (qos, word) in [(1, Answer::Refusal), (2, Answer::End)] {
            let request = publish(version, &message(topic, qos, retain));
            add(&format!("PUBLISH at QoS {qos}, {path}"), false, request, word);
        }
    }
    let with = Props::default();
    add("PUBREL", true, ack(AckKind::PubRel, ID), Answer::End);
    for persistent in [false, true] {
        let what = if persistent { "SUBSCRIBE, persistent" } else { "SUBSCRIBE" };
        add(what, persistent, subscribe(version, ID, &[(&fresh("new"), 1)], &with), Answer::End);
    }
    add("UNSUBSCRIBE", true, unsubscribe(version, ID, &["old"]), Answer::End);
    all
}

fn all_requests_are_answered(cut: Cut) {
    let count = if cut == Cut::FromVoters { 4 } else { 3 };
    let setup = Setup { linked: true, ..Setup::default() };
    let mut cluster = Cluster::set_up(count, setup).expect("links work on every machine");
    let leader = cluster.leader();
    let members = cluster.status_of(leader).expect("an answer");
    let learner = (1..=count).find(|i| members.member(&format!("n{i}")).is_some_and(|member| !member.voter));
    let other = learner.unwrap_or_else(|| cluster.follower(&[]));
    let victim = cluster.follower(&[other]);
    let topics = Topics { direct: fresh("direct"), logged: fresh("logged"), retained: fresh("retained") };
    let mut readers = [leader, other].map(|node| {
        let mut reader =
            Client::connect(cluster.mqtt(node), &Options::v5(&fresh("reader"))).expect("connects");
        reader.subscribe(&[(&topics.direct, 2)]).expect("SUBACK");
        reader
    });
    let queue = Options::v5(&fresh("queue")).persistent();
    let mut queued = Client::connect(cluster.mqtt(other), &queue).expect("connects");
    queued.subscribe(&[(&topics.logged, 2)]).expect("SUBACK");
    let once = fresh("once");
    queued.subscribe(&[(&once, 2)]).expect("SUBACK");

    let mut asking = requests(&cluster, victim, Version::V311, &topics);
    asking.extend(requests(&cluster, victim, Version::V5, &topics));
    let exactly_once = Options::v5(&fresh("exactly-once")).persistent();
    let mut publisher = Client::connect(cluster.mqtt(victim), &exactly_once).expect("connects");
    let moving = [Version::V311, Version::V5].map(|v| Options::new(v, &fresh("moving")).persistent());
    for options in &moving {
        let client = Client::connect(cluster.mqtt(other), options).expect("connects");
        client.disconnect().expect("disconnects");
    }
    let mut entering =
        moving.each_ref().map(|options| Client::open(cluster.mqtt(victim), options.version).expect("opens"));
    readers.iter_mut().for_each(|reader| assert!(reader.ping().is_ok()));
    // The API answers when the log has all clients. Before that, a retained message would not leave the node, and
    // would be refused for sure.
    cluster.status_of(victim).expect("an answer");

    match cut {
        Cut::FromAll => cluster.links().isolate(victim),
        Cut::FromVoters => {
            (1..=count).filter(|i| ![victim, other].contains(i)).for_each(|i| cluster.links().cut(victim, i));
        }
        Cut::OthersDie => [leader, other].into_iter().for_each(|node| cluster.kill9(node)),
    }
    // The node has not noticed yet and starts to process all requests.
    let since = Instant::now();
    publisher.send_publish(&message(&once, 2, false)).expect("sent");
    for Request { client, request, .. } in &mut asking {
        client.send(request).expect("sent");
    }
    for (client, options) in entering.iter_mut().zip(&moving) {
        client.send(&connect(options)).expect("sent");
    }
    assert!(since.elapsed() < Duration::from_secs(1), "this machine is too slow for the test");
    let deadline = since + LEASE + PATIENCE + SLACK;
    let word = |client: &mut Client| client.packet(deadline.saturating_duration_since(Instant::now()));

    for Request { what, client, word: expected, .. } in &mut asking {
        let heard = word(client);
        let is_right = match (*expected, &heard) {
            (Answer::Refusal, Ok(Packet::Ack(Ack { kind: AckKind::PubAck, id: ID, code: 0x80, .. }))) => {
                client.ping().is_ok()
            }
            (Answer::End, Ok(Packet::Disconnect { code: 0x8b, .. }) | Err(Error::Closed)) => true,
            // The third node may have passed the message on in time.
            (_, Ok(Packet::Ack(Ack { id: ID, code: 0, .. }))) => {
                cut == Cut::FromVoters && what.contains("direct")
            }
            _ => false,
        };
        assert!(is_right, "{cut:?}, {what}: heard {heard:?} after {:?}", since.elapsed());
    }
    for (client, code) in entering.iter_mut().zip([3, 0x88]) {
        let heard = word(client);
        let is_refusal = matches!(heard, Ok(Packet::ConnAck { code: got, .. }) if got == code);
        assert!(is_refusal, "{cut:?}, CONNECT: heard {heard:?} after {:?}", since.elapsed());
    }
    let heard = word(&mut publisher);
    assert!(matches!(heard, Ok(Packet::Disconnect { code: 0x8b, .. })), "{cut:?}: {heard:?}");
    println!("{cut:?}: all clients had an answer after {:?}", since.elapsed());

    // The API of the isolated node reports the state correctly too.
    let names = [leader, other].map(|node| cluster.node(node).name.clone());
    let status = cluster.status_of(victim).expect("an answer");
    assert_eq!(status.leader, None, "{cut:?}");
    let up = names.each_ref().map(|name| status.member(name).expect("a member").up);
    assert_eq!(up, [false, cut == Cut::FromVoters], "{cut:?}");
    let said = run_json(cluster.api(victim), &["node", "ls"], "");
    let nodes: Value = serde_json::from_str(&said.stdout).expect("JSON");
    let states = nodes.as_array().expect("a list").iter().filter(|node| node["state"] == "up").count();
    assert_eq!(states, 1 + usize::from(cut == Cut::FromVoters), "{cut:?}: {nodes}");

    if cut == Cut::OthersDie {
        cluster.start_all();
        queued = Client::connect(cluster.mqtt(other), &queue).expect("connects");
    }
    // The clients continue on another node, and abandoned requests have no later effect.
    let mut moved = moving.each_ref().map(|options| {
        let client = Client::connect(cluster.mqtt(other), options).expect("connects to another node");
        assert!(client.session_present);
        client
    });
    let mut publisher = Client::connect(cluster.mqtt(other), &exactly_once).expect("connects");
    assert!(publisher.session_present);
    publisher.send_publish(&Publish { dup: true, ..message(&once, 2, false) }).expect("sent");
    assert!(publisher.await_ack(AckKind::PubRec, ID).expect("PUBREC") < 0x80);
    publisher.send_ack(AckKind::PubRel, ID).expect("sent");
    assert_eq!(publisher.await_ack(AckKind::PubComp, ID).expect("PUBCOMP"), 0);
    cluster.links().heal();
    cluster.node(victim).wait_ready();
    drop(Client::connect(cluster.mqtt(victim), &Options::v5(&fresh("late"))).expect("connects"));
    let last = fresh("last");
    publisher.publish(&once, &last, 2).expect("acknowledged");
    let mut seen = Vec::new();
    while seen.last() != Some(&last) {
        let got = queued.recv(SOON).expect("delivered");
        seen.extend((got.topic == once).then(|| got.text()));
    }
    assert_eq!(seen, ["x".to_owned(), last], "{cut:?}: each message arrives once");
    for client in &mut moved {
        assert!(client.quiet().expect("connected"), "{cut:?}");
    }
}

mod heavy {
    use super::*;

    #[test]
    fn cut_off_from_both_others() {
        all_requests_are_answered(Cut::FromAll);
    }

    #[test]
    fn cut_off_from_the_voters_but_not_from_a_learner() {
        all_requests_are_answered(Cut::FromVoters);
    }

    #[test]
    fn the_others_are_dead() {
        all_requests_are_answered(Cut::OthersDie);
    }
}
