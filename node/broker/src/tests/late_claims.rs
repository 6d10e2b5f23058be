//! A claim may reach the log long after its client has given up and connected elsewhere. It must not affect that
//! connection or its session.

use super::*;
use crate::connect::RETRY_WINDOW;

fn clean_start() -> Connect<'static> {
    Connect { client_id: "c", clean_start: true, ..Connect::new(Version::V5) }
}

/// A client outside the replicated state is invisible to takeovers, presence and groups.
#[tokio::test(start_paused = true)]
async fn connack_waits_for_the_claim() {
    let mut bench = Bench::without_network(2).await;
    let mut client = bench.dial(A, &clean_start());
    let claim = bench.commit(A);
    assert!(client.take().is_empty());
    bench.apply(A, claim);
    assert_eq!(client.take(), ["CONNACK 00"]);
    assert!(bench.broker(A).state().sessions().owner("c").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_late_claim_leaves_a_newer_session_alone() {
    for (close_is_seen, second_stays) in [(true, true), (true, false), (false, true), (false, false)] {
        let case = format!("close is seen: {close_is_seen}, second stays: {second_stays}");
        let mut bench = Bench::without_network(2).await;
        let mut first = bench.dial(A, &clean_start());
        bench.node_mut(A).paused = true;
        if close_is_seen {
            first.lose();
        } else {
            tokio::time::advance(RETRY_WINDOW).await;
        }
        let mut second = bench.client(B, "c", KEPT).await;
        second.subscribe("t", Q1);
        if !second_stays {
            second.lose();
        }
        bench.settle().await;

        bench.node_mut(A).paused = false;
        bench.settle().await;
        assert!(bench.broker(B).state().sessions().queue_head("c").is_some(), "{case}");
        assert_eq!(second.is_closed(), !second_stays, "{case}");
        if !close_is_seen {
            assert_eq!(first.take(), ["CONNACK 88"], "{case}");
        }
    }
}

/// [MQTT-3.1.4-3]
#[tokio::test(start_paused = true)]
async fn a_node_that_lags_still_accepts_the_newest_connection() {
    let mut bench = Bench::without_network(2).await;
    bench.node_mut(A).paused = true;
    let mut older = bench.client(B, "c", KEPT).await;
    let mut newer = bench.dial(A, &clean_start());
    bench.node_mut(A).paused = false;
    bench.settle().await;
    assert_eq!(newer.take(), ["CONNACK 00"]);
    assert_eq!(older.take(), ["DISCONNECT 8e"]);
}

#[tokio::test(start_paused = true)]
async fn concurrent_claims_of_one_node_succeed_in_order() {
    let mut bench = Bench::without_network(2).await;
    let mut clients = [(); 3].map(|()| bench.dial(A, &clean_start()));
    tokio::time::advance(RETRY_WINDOW).await;
    bench.settle().await;
    let replaced = vec!["CONNACK 00", "DISCONNECT 8e"];
    assert_eq!(clients.each_mut().map(Client::take), [replaced.clone(), replaced, vec!["CONNACK 00"]]);
}

/// The watcher's node has not applied the claim when SUBSCRIBE arrives.
#[tokio::test(start_paused = true)]
async fn presence_shows_a_client_that_has_its_connack() {
    const TOPIC: &str = "$presence/clients/c";
    for has_route in [false, true] {
        let mut bench = Bench::without_network(2).await;
        let mut watcher = bench.client(B, "watcher", 0).await;
        let mut earlier = bench.client(B, "earlier", 0).await;
        if has_route {
            earlier.subscribe(TOPIC, Q0);
            bench.settle().await;
        }
        bench.node_mut(B).paused = true;
        let _device = bench.connected(A, &clean_start()).await;
        watcher.subscribe(TOPIC, Q0);
        bench.node_mut(B).paused = false;
        bench.settle().await;
        let got = watcher.take();
        let events: Vec<_> = got.iter().filter(|packet| packet.starts_with("PUBLISH")).collect();
        assert!(!events.is_empty() && got.contains(&"SUBACK 1".to_owned()), "{got:?}");
        assert!(events.iter().all(|event| !event.contains("disconnected")), "{got:?}");
    }
}
