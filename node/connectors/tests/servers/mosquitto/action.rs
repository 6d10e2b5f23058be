//! Flows to mosquitto.

use std::time::{Duration, Instant};

use mqtt::ForwardProperties;
use rookery_connectors::{Outcome, Report};

use super::proxy::Proxy;
use super::{Mosquitto, context, deliver, items, numbers, open_lane, target};

#[tokio::test]
async fn rows_arrive_in_order_with_each_version_and_qos() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    for options in [
        &[][..],
        &[("qos", "0")],
        &[("qos", "2")],
        &[("version", "3.1.1")],
        &[("version", "3.1.1"), ("qos", "2")],
    ] {
        let mut subscriber = mosquitto.subscriber().await;
        let mut lane = mosquitto.lane(options);
        for batch in [0..500, 500..1_000] {
            deliver(&mut *lane, &items(batch)).await;
        }
        let expected: Vec<_> = (0..1_000).collect();
        assert_eq!(numbers(&mut subscriber, 999).await, expected, "{options:?}");
    }
}

#[tokio::test]
async fn nothing_is_lost_when_the_broker_is_killed() {
    let Some(mut mosquitto) = Mosquitto::start() else { return };
    let mut lane = mosquitto.lane(&[]);
    deliver(&mut *lane, &items(0..10)).await;
    mosquitto.0.kill();
    // The first attempt may still find the old connection.
    assert!(!lane.deliver(&items(10..20)).await.outcomes.contains(&Outcome::Delivered));
    let report = lane.deliver(&items(10..20)).await;
    assert!(report.outage.is_some() && report.outcomes == Report::new(10).outcomes, "{report:?}");
    mosquitto.0.restart();
    let mut subscriber = mosquitto.subscriber().await;
    deliver(&mut *lane, &items(10..20)).await;
    assert_eq!(numbers(&mut subscriber, 19).await, (10..20).collect::<Vec<_>>());
}

#[tokio::test]
async fn another_broker_passes_on_where_a_message_has_been() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    let mut subscriber = mosquitto.subscriber().await;
    let mut lane = mosquitto.lane(&[]);
    deliver(&mut *lane, &items(0..1)).await;
    let mut returned = items(1..2);
    let message = subscriber.next_message().await.expect("a message").message;
    let properties = ForwardProperties::from_wire(message.properties()).expect("checked");
    let hops: Vec<_> = properties.user_properties().iter().collect();
    assert_eq!(hops, [("rookery-hops", "here")]);
    // It comes back to this cluster, and does not go out again.
    returned[0].properties = message.properties().into();
    returned.extend(items(2..3));
    assert_eq!(lane.deliver(&returned).await.outcomes, [Outcome::Skipped, Outcome::Delivered]);
    assert_eq!(numbers(&mut subscriber, 2).await, [2]);
}

#[tokio::test]
async fn a_forbidden_topic_fails_until_it_is_allowed() {
    let Some(mut mosquitto) = Mosquitto::start_with("acl_file acl", &[("acl", "topic s/#\n")]) else {
        return;
    };
    let mut batch = items(0..3);
    (batch[1].topic, batch[1].key) = ("forbidden".into(), "other".into());
    for qos in ["1", "2"] {
        let report = mosquitto.lane(&[("qos", qos)]).deliver(&batch).await;
        let [Outcome::Delivered, Outcome::Failed(why), Outcome::Delivered] = &*report.outcomes else {
            panic!("{report:?}")
        };
        assert!(why.contains("forbidden: Not authorized") && report.outage.is_none(), "{report:?}");
    }
    std::fs::write(mosquitto.0.sandbox.path().join("acl"), "topic #\n").expect("written");
    mosquitto.0.kill();
    mosquitto.0.restart();
    deliver(&mut *mosquitto.lane(&[]), &batch[1..2]).await;
}

#[tokio::test]
async fn qos_2_arrives_once_whichever_rows_are_retried_first() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    let proxy = Proxy::start(mosquitto.0.address, None).await;
    let mut subscriber = mosquitto.subscriber().await;
    let mut lane = open_lane(&target(proxy.address, &[("qos", "2")]), &context("here"));
    deliver(&mut *lane, &items(0..1)).await;
    assert_eq!(numbers(&mut subscriber, 0).await, [0]);
    // A PUBREC or PUBCOMP has 4 bytes, so the cuts fall into each stage of the handshakes.
    for (round, answers) in [0, 3, 10, 13].into_iter().enumerate() {
        let first = 100 * (round + 1);
        let batch = items(first..first + 10);
        proxy.cut_after(4 * answers);
        let report = lane.deliver(&batch).await;
        assert!(report.error().is_some(), "{report:?}");
        deliver(&mut *lane, &items(first + 10..first + 50)).await;
        for (item, outcome) in batch.iter().zip(&report.outcomes).rev() {
            if *outcome != Outcome::Delivered {
                deliver(&mut *lane, std::slice::from_ref(item)).await;
            }
        }
        deliver(&mut *lane, &items(first + 50..first + 51)).await;
        let mut arrived = numbers(&mut subscriber, first + 50).await;
        arrived.sort_unstable();
        assert_eq!(arrived, (first..=first + 50).collect::<Vec<_>>(), "cut after {answers} answers");
    }
}

#[tokio::test]
async fn qos_2_packet_ids_of_a_dead_node_cost_no_message() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    let proxy = Proxy::start(mosquitto.0.address, None).await;
    let mut subscriber = mosquitto.subscriber().await;
    let options = [("qos", "2"), ("client_id", "site")];
    let mut dead = open_lane(&target(proxy.address, &options), &context("here"));
    deliver(&mut *dead, &items(0..1)).await;
    proxy.cut_after(0);
    assert!(dead.deliver(&items(1..11)).await.error().is_some());
    drop(dead);
    deliver(&mut *mosquitto.lane(&options), &items(100..151)).await;
    let arrived = numbers(&mut subscriber, 150).await;
    assert!(arrived.ends_with(&(100..151).collect::<Vec<_>>()), "{arrived:?}");
}

#[tokio::test]
async fn the_rate_limit_holds_for_all_flows_of_a_connection() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    let options = [("rate", "100"), ("client_id", "site")];
    let (mut one, mut other) = (mosquitto.lane(&options), mosquitto.lane(&options));
    let (first, second, start) = (items(0..50), items(50..101), Instant::now());
    tokio::join!(deliver(&mut *one, &first), deliver(&mut *other, &second));
    assert!(start.elapsed() > Duration::from_secs(1), "101 messages in {:?}", start.elapsed());
}
