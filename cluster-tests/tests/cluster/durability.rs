//! The durability of an acknowledgement depends on the listener: on a majority of disks, on one disk, or in the memory
//! of one node.

use std::time::Duration;

use cluster_tests::cluster::{Cluster, Setup};
use cluster_tests::fresh;
use cluster_tests::mqtt::{Client, Error, Options, Props, Publish, Transport};

const SOON: Duration = Duration::from_secs(30);
/// A node may still acknowledge 1.4 s after it last heard from the majority. An acknowledgement that needs no majority
/// arrives within this time.
const AT_ONCE: Duration = Duration::from_millis(700);

/// Publishes at QoS 1 and waits a moment for the acknowledgement.
fn is_acknowledged_at_once(publisher: &mut Client, topic: &str, text: &str) -> bool {
    let (topic, payload, id) = (topic.to_owned(), text.as_bytes().to_vec(), publisher.take_id());
    let message = Publish { topic, payload, qos: 1, retain: false, dup: false, id, props: Props::default() };
    publisher.send_publish(&message).expect("sent");
    match publisher.next_puback(AT_ONCE) {
        Ok(ack) => ack.code == 0,
        Err(Error::Timeout) => false,
        Err(error) => panic!("{error}"),
    }
}

/// Three nodes. Their encrypted listeners have the durability `encrypted`, the plain ones the default.
fn cluster(encrypted: &str) -> Cluster {
    let setup = Setup { encrypted: format!("durability = \"{encrypted}\""), ..Setup::default() };
    Cluster::set_up(3, setup).expect("plain processes work on every machine")
}

/// Publishes a message on node `at` while the other nodes are frozen, through a listener of one of the two levels.
/// Returns whether it was acknowledged at once. The message arrives in any case.
fn publish_alone(cluster: &mut Cluster, at: usize, encrypted: bool) -> bool {
    let topic = fresh("durable");
    let options = Options::v5(&fresh("session")).persistent();
    let mut client = Client::connect(cluster.mqtt(at), &options).expect("connects");
    assert_eq!(client.subscribe(&[(&topic, 1)]).expect("SUBACK"), [1]);
    client.disconnect().expect("disconnects");
    let to = if encrypted { Transport::Tls(cluster.tls(at)) } else { cluster.mqtt(at).into() };
    let mut publisher = Client::connect(to, &Options::v5(&fresh("pub"))).expect("connects");
    // A first publish completes the setup of the session and its route.
    assert_eq!(publisher.publish(&topic, "before", 1).expect("acknowledged"), 0);
    let others: Vec<usize> = (1..=3).filter(|i| *i != at).collect();
    others.iter().for_each(|i| cluster.freeze(*i));
    let acknowledged = is_acknowledged_at_once(&mut publisher, &topic, "without");
    others.iter().for_each(|i| cluster.thaw(*i));
    (1..=3).for_each(|i| cluster.node(i).wait_ready());
    let mut client = Client::connect(cluster.mqtt(others[0]), &options).expect("connects");
    assert_eq!(client.texts(2, SOON).expect("both were delivered"), ["before", "without"]);
    acknowledged
}

#[test]
fn connack_states_the_durability() {
    let cluster = cluster("memory");
    let stated = |to: Transport| {
        let client = Client::connect(to, &Options::v5(&fresh("told"))).expect("connects");
        client.granted.user().iter().map(|(name, value)| format!("{name}: {value}")).collect::<Vec<_>>()
    };
    let level = |name: &str| vec![format!("durability: {name}")];
    assert_eq!(stated(cluster.mqtt(1).into()), level("quorum"));
    assert_eq!(stated(Transport::Ws(cluster.ws(1))), level("quorum"));
    assert_eq!(stated(Transport::Tls(cluster.tls(1))), level("memory"));
    assert_eq!(stated(Transport::Wss(cluster.wss(1))), level("memory"));
}

mod timing {
    use super::*;

    #[test]
    fn the_listeners_durability_decides_what_a_puback_waits_for() {
        let mut cluster = cluster("leader");
        let leader = cluster.leader();
        assert!(!publish_alone(&mut cluster, leader, false), "a majority is more than one node");
        let leader = cluster.leader();
        assert!(publish_alone(&mut cluster, leader, true), "the leader's disk is enough");
        let follower = cluster.follower(&[]);
        assert!(!publish_alone(&mut cluster, follower, true), "the leader must assign the log entry");
    }

    #[test]
    fn memory_durability_waits_for_no_disk() {
        let mut cluster = cluster("memory");
        let follower = cluster.follower(&[]);
        assert!(!publish_alone(&mut cluster, follower, false));
        let follower = cluster.follower(&[]);
        assert!(publish_alone(&mut cluster, follower, true));
    }
}
