//! What CONNACK promises: every node knows the client, and its client id belongs to the newest connection.

use std::time::Duration;

use cluster_tests::cluster::Cluster;
use cluster_tests::mqtt::{Client, Error, Options};
use cluster_tests::{fresh, http};

const SOON: Duration = Duration::from_secs(20);
const ROUNDS: usize = 12;

fn connect(cluster: &Cluster, node: usize, id: &str) -> Client {
    Client::connect(cluster.mqtt(node), &Options::v5(id)).expect("connects")
}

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
