//! Answers that are ready together reach their client in one write, whatever they have waited for.

use std::sync::atomic::Ordering;

use super::*;

const REQUESTS: usize = 20;

/// The writes to a client since the last call.
fn writes(client: &Client) -> usize {
    client.link.writes.swap(0, Ordering::Relaxed)
}

#[tokio::test]
async fn acknowledgements_that_wait_for_another_node() {
    let mut bench = Bench::start(2).await;
    let _subscriber = bench.subscriber(B, "subscriber", 0, "door", Q1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    writes(&publisher);
    for _ in 0..REQUESTS {
        publisher.publish("door", "open", Q1);
    }
    assert_eq!(publisher.wait(REQUESTS).await.len(), REQUESTS);
    assert_eq!(writes(&publisher), 1);
}

#[tokio::test]
async fn answers_that_wait_for_the_log_or_for_all_nodes() {
    type Request = fn(&mut Client, &str) -> u16;
    let requests: [(&str, Request); 3] = [
        ("for a persistent session", |client, _| client.publish("door", "open", Q1)),
        ("retained", |client, topic| client.retain(topic, "open", Q1)),
        ("SUBSCRIBE", |client, topic| client.subscribe(topic, Q1)),
    ];
    for (kind, request) in requests {
        let mut bench = Bench::start(2).await;
        let _subscriber = bench.subscriber(B, "subscriber", KEPT, "door", Q1).await;
        let mut client = bench.client(A, "client", 0).await;
        writes(&client);
        for n in 0..REQUESTS {
            request(&mut client, &format!("window/{n}"));
        }
        bench.settle().await;
        assert_eq!((client.take().len(), writes(&client)), (REQUESTS, 1), "{kind}");
    }
}
