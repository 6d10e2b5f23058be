//! The will of a client that leaves while the node is not reading it.

use std::time::Duration;

use cluster_tests::cluster::Cluster;
use cluster_tests::mqtt::{Client, Options, Publish, Transport, Version, Will, disconnect, publish};
use cluster_tests::wait::eventually;

const SOON: Duration = Duration::from_secs(30);
/// At one publish per second, these take longer than the test.
const BURST: u16 = 200;

fn burst(version: Version, ids: std::ops::Range<u16>, qos: u8) -> Vec<u8> {
    let message = |id| Publish { topic: "data".into(), payload: b"x".into(), qos, id, ..Publish::default() };
    ids.flat_map(|id| publish(version, &message(id))).collect()
}

/// Leaves a burst in the node's buffer, and another in its socket. `last` follows them.
fn leave_while_held(to: Transport, version: Version, id: &str, last: &[u8]) -> Client {
    let options = Options::new(version, id).will(Will::new("wills", id, 1));
    let mut client = Client::connect(to, &options).expect("connects");
    client.send(&burst(version, 1..20, 1)).expect("sent");
    client.next_puback(SOON).expect("the burst was read");
    client.send(&[&burst(version, 0..BURST, 0), last].concat()).expect("sent");
    client
}

#[test]
fn disconnect_discards_the_will_of_a_throttled_client_on_reset_and_on_takeover() {
    let cluster = Cluster::start_with(1, "[limits]\nmax_publish_rate = 1\n");
    let mut watcher = Client::connect(cluster.mqtt(1), &Options::v5("watcher")).expect("connects");
    watcher.subscribe(&[("wills", 1)]).expect("SUBACK");
    let transports = [
        Transport::Tcp(cluster.mqtt(1)),
        Transport::Tls(cluster.tls(1)),
        Transport::Ws(cluster.ws(1)),
        Transport::Wss(cluster.wss(1)),
    ];
    let reconnect = |id: &str| {
        Client::connect(cluster.mqtt(1), &Options::v5(id)).expect("connects").disconnect().expect("leaves");
    };
    let (mut reset, mut expected) = (Vec::new(), Vec::new());
    for (at, to) in transports.into_iter().enumerate() {
        let version = [Version::V5, Version::V311][at % 2];
        let goodbye = disconnect(version, 0);
        // This client announces its own departure. That message is dropped, so the will has to replace it.
        let status = Publish { topic: "wills".into(), payload: b"offline".into(), ..Publish::default() };
        let farewell = [publish(version, &status), goodbye.clone()].concat();
        for (how, last) in [("polite", &goodbye[..]), ("lost", &[]), ("farewell", &farewell)] {
            // The closed socket answers the node's next PUBACK with a reset.
            reset.push(format!("{how}-reset-{at}"));
            leave_while_held(to, version, &reset[reset.len() - 1], last).crash();
            let replaced = format!("{how}-replaced-{at}");
            leave_while_held(to, version, &replaced, last).crash();
            reconnect(&replaced);
            // This client waits for the server to close the socket.
            let open = format!("{how}-open-{at}");
            let client = leave_while_held(to, version, &open, last);
            reconnect(&open);
            client.crash();
        }
        for how in ["lost", "farewell"] {
            expected.extend(["reset", "replaced", "open"].map(|end| format!("{how}-{end}-{at}")));
        }
    }
    eventually("the resets have arrived", SOON, || {
        (cluster.metric(1, "rookery_connections") == 1.0).then_some(())
    });
    // A claim publishes any will that is left, and the marker follows it through the log.
    reset.iter().for_each(|id| reconnect(id));
    watcher.retain("wills", "marker", 1).expect("PUBACK");
    let texts = std::iter::repeat_with(|| watcher.recv(SOON).expect("a will or the marker").text());
    let mut wills: Vec<String> = texts.take_while(|text| text != "marker").collect();
    wills.sort();
    expected.sort();
    assert_eq!(wills, expected);
}
