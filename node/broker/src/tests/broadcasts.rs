//! A message with very many subscribers on a node is delivered beside its event loops, and nothing overtakes it.

use cluster::raft::Replica;
use mqtt::Message;
use state::limits::ONLINE_MAX;

use super::*;
use crate::Applier;

/// Very many clients of A that subscribe to `all`; the last one also to `own`.
async fn crowd(bench: &mut Bench, expiry_s: u32, qos: QoS) -> Vec<Client> {
    let dial = |n: usize| {
        let name = format!("{n:05}");
        let connect = Connect { session_expiry_s: expiry_s, client_id: &name, ..Connect::new(Version::V5) };
        bench.dial(A, &connect)
    };
    let mut clients: Vec<Client> = (0..=ONLINE_MAX).map(dial).collect();
    bench.settle().await;
    for client in &mut clients {
        assert_eq!(client.take(), ["CONNACK 00"]);
        client.subscribe("all", qos);
    }
    // So many subscriptions wait for their turn, and their clients are not read meanwhile.
    bench.settle().await;
    let last = clients.last_mut().expect("many");
    assert_eq!(last.take(), ["SUBACK 1"]);
    last.subscribe("own", qos);
    bench.settle().await;
    clients.iter_mut().for_each(|client| assert!(!client.take().is_empty()));
    clients
}

/// Fails if `Dispatcher::deliver` delivers to all at once, if `PublishOrder` lets the next message pass, or if a forward
/// stream does.
#[tokio::test]
async fn nobody_waits_for_a_broadcast_but_its_publisher() {
    for (expiry_s, qos, node) in [(0, Q1, A), (0, Q1, B), (KEPT, Q0, A), (KEPT, Q0, B)] {
        let mut bench = Bench::start(2).await;
        let mut crowd = crowd(&mut bench, expiry_s, qos).await;
        let mut publisher = bench.client(node, "publisher", expiry_s).await;
        publisher.publish("all", "1", Q1);
        publisher.publish("own", "2", Q1);
        // The new subscription begins behind the messages.
        publisher.subscribe("all", qos);
        crowd.iter_mut().for_each(|client| assert!(client.take().is_empty(), "no event loop delivers it"));
        assert!(publisher.take().is_empty());
        // A subscriber that leaves meanwhile.
        crowd.remove(7).lose();

        let mut told = publisher.wait(2).await;
        let packet = |topic: &str, n: u8| format!("PUBLISH {topic} {n} q{} id {}", qos as u8, n * qos as u8);
        let mut last = crowd.pop().expect("many");
        assert_eq!(last.take(), [packet("all", 1), packet("own", 2)]);
        crowd.iter_mut().for_each(|client| assert_eq!(client.take(), [packet("all", 1)]));
        // The thread that sends the last PUBACK lets the SUBSCRIBE go on a moment later.
        let subscribed = async {
            while told.len() < 3 {
                bench.settle().await;
                told.extend(publisher.take());
            }
        };
        tokio::time::timeout(bench::SOON, subscribed).await.expect("a SUBACK in time");
        assert_eq!(told, ["PUBACK 1 00", "PUBACK 2 00", "SUBACK 3"]);
    }
}

/// Fails if `Applier::apply` hands the message to all sessions.
#[tokio::test]
async fn the_log_does_not_wait_until_very_many_sessions_have_a_message() {
    let mut bench = Bench::start(1).await;
    let mut crowd = crowd(&mut bench, KEPT, Q1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    for payload in ["1", "2"] {
        publisher.publish("all", payload, Q1);
        let last = bench.commit(A);
        bench.apply(A, last);
    }
    assert_eq!(publisher.take(), ["PUBACK 1 00", "PUBACK 2 00"]);
    crowd.iter_mut().for_each(|client| assert!(client.take().is_empty(), "`apply` does not deliver it"));
    for client in &mut crowd {
        assert_eq!(client.wait(2).await, ["PUBLISH all 1 q1 id 1", "PUBLISH all 2 q1 id 2"]);
    }
}

/// Another thread takes over the heartbeats of a command that takes long.
#[tokio::test]
async fn a_logged_message_takes_long_if_very_many_clients_get_it() {
    let mut bench = Bench::start(1).await;
    let _crowd = crowd(&mut bench, 0, Q0).await;
    let applier = Applier(bench.broker(A).clone());
    let takes_long = |topic: &str| {
        let message = Message {
            content: mqtt::Content::new(topic, &[], &[], ""),
            qos: Q0,
            retain: true,
            expires_at_ms: 0,
        };
        applier.takes_long(&Command::Publish(Publish::new(message.into())))
    };
    assert!(takes_long("all"));
    assert!(!takes_long("own"));
}

/// Fails if `PublishOrder::connection_lost` or the end of the publisher's connection ends the delivery.
#[tokio::test]
async fn a_broadcast_outlives_its_publisher() {
    let mut bench = Bench::start(1).await;
    let mut crowd = crowd(&mut bench, 0, Q0).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    publisher.publish("all", "1", Q0);
    publisher.publish("all", "2", Q0);
    publisher.lose();
    let expected = ["PUBLISH all 1 q0 id 0", "PUBLISH all 2 q0 id 0"];
    assert_eq!(crowd.last_mut().expect("many").wait(2).await, expected);
    crowd.iter_mut().rev().skip(1).for_each(|client| assert_eq!(client.take(), expected));
}
