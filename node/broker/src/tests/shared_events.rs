//! Shared subscriptions to `$SYS`: each client event goes to one member, and filters that match no event are refused.

use super::*;
use state::StoredOptions;

/// Waits for `count` events in total. Returns their topics, and how many each member got.
async fn topics(members: &mut [Client], count: usize) -> (Vec<String>, Vec<usize>) {
    let (mut topics, mut shares) = (Vec::new(), vec![0; members.len()]);
    eventually(|| {
        for (member, share) in members.iter_mut().zip(&mut shares) {
            for packet in member.take() {
                topics.push(packet.split(' ').nth(1).expect("a topic").to_owned());
                *share += 1;
            }
        }
        topics.len() >= count
    })
    .await;
    topics.sort();
    (topics, shares)
}

/// Fails if `ConnectionEvents` ignores the shared subscriptions that match.
#[tokio::test]
async fn each_event_goes_to_one_member() {
    for expiries in [[0, 0], [KEPT, KEPT], [0, KEPT]] {
        for event in ["connected", "disconnected"] {
            let mut bench = Bench::start(3).await;
            let mut members =
                [bench.client(A, "one", expiries[0]).await, bench.client(B, "two", expiries[1]).await];
            let mut outside = bench.subscriber(A, "outside", 0, "$share/g/#", Q1).await;
            for member in &mut members {
                member.subscribe(&format!("$share/g/$SYS/brokers/+/clients/+/{event}"), Q1);
                bench.settle().await;
                assert_eq!(member.take(), ["SUBACK 1"]);
            }
            let mut expected = Vec::new();
            for node in [A, B, C] {
                for n in 0..4 {
                    bench.client(node, &format!("d{n}"), 0).await.lose();
                    expected.push(format!("$SYS/brokers/n{node}/clients/d{n}/{event}"));
                }
            }
            assert_eq!(topics(&mut members, 12).await, (expected, vec![6, 6]), "{expiries:?}");
            assert!(outside.take().is_empty());
        }
    }
}

#[tokio::test]
async fn a_shared_filter_that_matches_no_event_is_refused() {
    let mut bench = Bench::start(1).await;
    let client = bench.client(A, "client", 0).await;
    let code = |filter: &str| {
        let item = session::SubscribeItem { filter, options: StoredOptions::default(), stream_offset: None };
        bench.broker(A).subscriptions.authorize(&client.conn, &[item]).0[0]
    };
    for below in ["", "/broker/#", "/+", "/brokers/+/clients/connected", "/brokers/+/clients/+/subscribed"] {
        assert_eq!(
            code(&format!("$share/g/$SYS{below}")),
            ReasonCode::SharedSubscriptionsNotSupported,
            "{below}"
        );
        assert_eq!(code(&format!("$SYS{below}")), ReasonCode::Success, "{below}");
    }
    for below in ["/#", "/+/+/+/+/+", "/brokers/n1/#", "/brokers/+/clients/c/disconnected/#", "TEM"] {
        assert_eq!(code(&format!("$share/g/$SYS{below}")), ReasonCode::Success, "{below}");
    }
}
