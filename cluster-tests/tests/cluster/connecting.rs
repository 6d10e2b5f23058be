//! What CONNACK promises: every node knows the client, and its client id belongs to the newest connection.

use std::time::Duration;

use cluster_tests::cluster::Cluster;
use cluster_tests::mqtt::{self, Client, Error, Options, Publish, Version, Will};
use cluster_tests::{fresh, http};

const SOON: Duration = Duration::from_secs(20);
const ROUNDS: usize = 12;

fn connect(cluster: &Cluster, node: usize, id: &str) -> Client {
    Client::connect(cluster.mqtt(node), &Options::v5(id)).expect("connects")
}

#[test]
fn a_client_id_belongs_to_its_last_connection() {
    let cluster = Cluster::start(3);
    let id = fresh("twin");
    let mut last = connect(&cluster, 1, &id);
    for round in 0..3 * ROUNDS {
        let next = connect(&cluster, 1 + (round * round + round / 2) % 3, &id);
        let ended = last.ending(SOON);
        assert!(matches!(ended, Ok(Error::Disconnected(0x8e))), "round {round}: {ended:?}");
        last = next;
    }
    // Longer than the claim of any earlier connection can take.
    let stays = last.ending(Duration::from_secs(2));
    assert!(matches!(stays, Err(Error::Timeout)), "{stays:?}");
    last.ping().expect("still connected");
}

/// Sparkplug's birth and death messages depend on this order.
#[test]
fn the_old_will_precedes_the_first_message_after_a_takeover() {
    let cluster = Cluster::start(3);
    let mut watcher = connect(&cluster, 3, "watcher");
    watcher.subscribe(&[("status", 0)]).expect("subscribes");
    let device = Options::v311("device").will(Will::new("status", "offline", 1));
    let mut half_open = vec![Client::connect(cluster.mqtt(1), &device).expect("connects")];
    for round in 1..=100 {
        let mut next = Client::connect(cluster.mqtt(1 + round % 2), &device).expect("connects");
        next.publish("status", "online", 0).expect("publishes");
        half_open.push(next);
        assert_eq!(watcher.texts(2, SOON).expect("both"), ["offline", "online"], "round {round}");
    }
}

/// The client does not wait for the end of the old stream [MQTT-3.14.4-3].
#[test]
fn a_client_that_disconnects_and_returns_at_once_leaves_no_will() {
    let cluster = Cluster::start(3);
    let mut watcher = connect(&cluster, 3, "watcher");
    watcher.subscribe(&[("status", 0)]).expect("subscribes");
    let device = Options::v5("device").will(Will::new("status", "offline", 0));
    for round in 0..200 {
        let mut client = Client::connect(cluster.mqtt(1 + round / 2 % 3), &device).expect("connects");
        client.send(&mqtt::disconnect(Version::V5, 0)).expect("sent");
    }
    // It goes through the log, after every will.
    connect(&cluster, 1, "last").retain("status", "end", 1).expect("publishes");
    assert_eq!(watcher.texts(1, SOON).expect("a message"), ["end"]);
}

/// A client need not wait for CONNACK (MQTT 5.0, 3.1.4). Its closed socket answers CONNACK with a reset.
#[test]
fn packets_behind_connect_are_processed_although_the_client_has_closed() {
    const CLIENTS: usize = 20;
    let cluster = Cluster::start(1);
    let mut watcher = connect(&cluster, 1, "watcher");
    watcher.subscribe(&[("reading", 0)]).expect("subscribes");
    let reading = Publish { topic: "reading".into(), payload: "21".into(), ..Publish::default() };
    let kinds: [fn(Options) -> Options; 3] =
        [|options| options, Options::persistent, |options| options.will(Will::new("reading", "will", 0))];
    for kind in kinds {
        for _ in 0..CLIENTS {
            let mut bytes = mqtt::connect(&kind(Options::v5(&fresh("sensor"))));
            bytes.extend(mqtt::publish(Version::V5, &reading));
            bytes.extend(mqtt::disconnect(Version::V5, 0));
            Client::open(cluster.mqtt(1), Version::V5).expect("opens").send(&bytes).expect("sent");
        }
        assert_eq!(watcher.texts(CLIENTS, SOON).expect("all readings"), ["21"; CLIENTS]);
    }
}

/// The paused node finds CONNECT and the close in its socket together.
#[test]
fn a_connect_that_was_closed_during_a_pause_displaces_nothing() {
    let mut cluster = Cluster::start(3);
    let paused = cluster.follower(&[]);
    let (other, options) = (1 + paused % 3, Options::v5("device"));
    cluster.freeze(paused);
    let mut abandoned = Client::open(cluster.mqtt(paused), Version::V5).expect("the kernel accepts");
    abandoned.send(&mqtt::connect(&options)).expect("sent");
    drop(abandoned);
    let mut newer = Client::connect(cluster.mqtt(other), &options.persistent()).expect("connects");
    cluster.thaw(paused);
    let stays = newer.ending(Duration::from_secs(2));
    assert!(matches!(stays, Err(Error::Timeout)), "{stays:?}");
}

mod timing {
    use super::*;

    /// A read waits for the leader's commit index on a best-effort basis, so a starved node may answer from older state.
    #[test]
    fn every_node_knows_a_client_that_has_its_connack() {
        let cluster = Cluster::start(3);
        for round in 0..ROUNDS {
            let id = fresh("new");
            let mut client = connect(&cluster, 1 + round % 3, &id);
            let path = format!("/api/v1/clients/{id}");
            let (asked, kicks) = (cluster.api(1 + (round + 1) % 3), cluster.api(1 + (round + 2) % 3));
            let (code, body) = http::get(asked, &path).expect("answers");
            assert_eq!(code, 200, "round {round}: {body}");
            let (code, body) = http::delete(kicks, &path).expect("answers");
            assert!((200..300).contains(&code), "round {round}: {code} {body}");
            let ended = client.ending(SOON);
            assert!(matches!(ended, Ok(Error::Disconnected(_) | Error::Closed)), "round {round}: {ended:?}");
        }
    }
}
