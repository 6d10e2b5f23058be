//! Lanes against a scripted broker.

use std::sync::Arc;

use ::mqtt::encode::PublishOut;
use ::mqtt::{ConnAck, Disconnect, Packet, Publication, QoS, ReasonCode, Version, encode};
use client::testing::{Broker, listener};
use sql::{Row, Value};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::testing::connector;
use crate::{Action, Context, Item, Outcome, Reach, Report, Secrets};

/// A node that may connect to itself.
fn context() -> Context {
    Context {
        node: "n1".into(),
        cluster: "here".into(),
        reach: Reach { allowed: vec!["127.0.0.1".parse().expect("a network")] },
        ..Context::default()
    }
}

fn lane(listener: &TcpListener, options: &[(&str, &str)]) -> Box<dyn Action> {
    let url = format!("mqtt://{}", listener.local_addr().expect("bound"));
    connector(&url, options).expect("a target").open(&Arc::new(context()))
}

/// Rows with the columns `t` and `name`, of messages to `s/0`, `s/1` and so on.
fn rows(names: &[&str]) -> Vec<Item> {
    let item = |(number, name): (i128, &&str)| Item {
        id: format!("id-{number}").into(),
        topic: format!("s/{number}").into(),
        row: Row(vec![("t".into(), Value::Int(number)), ("name".into(), Value::Text((**name).into()))]),
        ..Item::default()
    };
    (0..).zip(names).map(item).collect()
}

type Sending = JoinHandle<(Box<dyn Action>, Report)>;

/// Sends at the same time as the test goes on.
fn send(mut lane: Box<dyn Action>, items: &[Item]) -> Sending {
    let items = items.to_vec();
    tokio::spawn(async move {
        let sent = lane.deliver(&items).await;
        (lane, sent)
    })
}

/// One letter per row: delivered, rejected, failed, failed with others (`M`) or pending. `!` is an outage.
fn outcomes(report: &Report) -> String {
    let letter = |outcome: &Outcome| match outcome {
        Outcome::Delivered => 'D',
        Outcome::Rejected(_) => 'R',
        Outcome::Failed(_) => 'F',
        Outcome::FailedWithOthers(_) => 'M',
        _ => '.',
    };
    report.outcomes.iter().map(letter).chain(report.outage.as_ref().map(|_| '!')).collect()
}

async fn disconnect(mut broker: Broker, reason: ReasonCode) {
    let mut out = Vec::new();
    assert!(encode::disconnect(&mut out, &Disconnect { reason, ..Disconnect::default() }, u32::MAX));
    broker.send(&out).await;
    broker.ended().await;
}

async fn welcome(listener: &TcpListener) -> Broker {
    let mut broker = Broker::accept(listener).await;
    broker.connect(Version::V5, ReasonCode::Success).await;
    broker
}

/// Acknowledges the next message, and returns its topic and whether it is repeated.
async fn acknowledge(broker: &mut Broker, reason: ReasonCode) -> (String, bool) {
    let answered = broker.answer(|packet, out| {
        let Packet::Publish(publish) = packet else { panic!("{packet:?}") };
        encode::puback(out, Version::V5, publish.packet_id, reason);
        (publish.topic.to_owned(), publish.dup)
    });
    answered.await
}

async fn take(broker: &mut Broker, topics: &[&str]) {
    for topic in topics {
        assert_eq!(acknowledge(broker, ReasonCode::Success).await, ((*topic).to_owned(), false));
    }
}

#[tokio::test]
async fn a_row_is_taken_when_it_is_acknowledged() {
    let listener = listener().await;
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("pw"), "p%41@:/").expect("written");
    let secrets = Secrets::new(Some(folder.path().to_owned()));
    let url = format!("mqtt://u%40x:${{secret.pw}}@{}", listener.local_addr().expect("bound"));
    let connector = connector(&url, &[("client_id", "c-${node}")]).expect("a target");
    let context = Arc::new(Context { secrets, ..context() });
    let (first, second) = (connector.open(&context), connector.open(&context));
    let sending = send(first, &rows(&["a", "b"]));
    let mut broker = Broker::accept(&listener).await;
    broker
        .answer(|packet, out| {
            let Packet::Connect(connect) = packet else { panic!("{packet:?}") };
            assert_eq!((connect.client_id, connect.username), ("c-n1", Some("u@x")));
            assert_eq!(connect.password, Some(&b"p%41@:/"[..]));
            assert!(encode::connack(out, Version::V5, &ConnAck::new(ReasonCode::Success), u32::MAX));
        })
        .await;
    take(&mut broker, &["s/0", "s/1"]).await;
    let (lane, sent) = sending.await.expect("no panic");
    assert_eq!(sent, Report::delivered(sent.outcomes.len()));
    // The connection stays open for the next batch.
    let sending = send(lane, &rows(&["c"]));
    take(&mut broker, &["s/0"]).await;
    let (lane, sent) = sending.await.expect("no panic");
    assert_eq!(sent, Report::delivered(sent.outcomes.len()));
    // The second lane has a client id of its own.
    let sending = send(second, &rows(&["d"]));
    Broker::accept(&listener)
        .await
        .answer(|packet, _| {
            assert!(matches!(packet, Packet::Connect(c) if c.client_id == "c-n1-2"), "{packet:?}");
        })
        .await;
    let why = sending.await.expect("no panic").1.outage.expect("the broker closed it").why;
    assert!(why.contains("closed") && !why.contains("p%41"), "{why}");
    drop(lane);
    broker.farewell().await;
}

#[tokio::test]
async fn only_codes_about_the_message_reject_it() {
    let listener = listener().await;
    for (reason, expected) in [
        (ReasonCode::NoMatchingSubscribers, "DDD"),
        (ReasonCode::PayloadFormatInvalid, "DRD"),
        (ReasonCode::TopicNameInvalid, "DRD"),
        (ReasonCode::NotAuthorized, "DFD"),
        (ReasonCode::UnspecifiedError, "DFD"),
        (ReasonCode::ImplementationSpecificError, "DFD"),
        (ReasonCode::QuotaExceeded, "D.D!"),
    ] {
        let sending = send(lane(&listener, &[]), &rows(&["a", "b", "c"]));
        let mut broker = welcome(&listener).await;
        for reason in [ReasonCode::Success, reason, ReasonCode::Success] {
            acknowledge(&mut broker, reason).await;
        }
        let report = sending.await.expect("no panic").1;
        assert_eq!(outcomes(&report), expected, "{reason}");
        assert!(report.error().is_none_or(|why| why.contains(&reason.to_string())), "{report:?}");
    }
}

#[tokio::test]
async fn a_disconnect_fails_the_unacknowledged_rows() {
    let listener = listener().await;
    // The DISCONNECT, if any, and which rows were acknowledged before it.
    for (reason, acknowledged, expected) in [
        (None, [true, false, true], "DFD"),
        (None, [false, true, false], "MDM"),
        (Some(ReasonCode::NotAuthorized), [true, true, false], "DDF"),
        (Some(ReasonCode::NotAuthorized), [false; 3], "MMM"),
        (Some(ReasonCode::PacketTooLarge), [true, true, false], "DDR"),
        (Some(ReasonCode::PacketTooLarge), [true, false, false], "DMM"),
        (Some(ReasonCode::QuotaExceeded), [true, false, false], "D..!"),
        (Some(ReasonCode::SessionTakenOver), [true, true, false], "DD.!"),
    ] {
        let sending = send(lane(&listener, &[]), &rows(&["a", "b", "c"]));
        let mut broker = welcome(&listener).await;
        for is_acknowledged in acknowledged {
            if is_acknowledged {
                acknowledge(&mut broker, ReasonCode::Success).await;
            } else {
                broker.answer(|packet, _| assert!(matches!(packet, Packet::Publish(_)), "{packet:?}")).await;
            }
        }
        match reason {
            Some(reason) => disconnect(broker, reason).await,
            None => drop(broker),
        }
        assert_eq!(outcomes(&sending.await.expect("no panic").1), expected, "{reason:?}");
    }
}

#[tokio::test]
async fn no_row_is_sent_behind_a_failed_one_with_its_key() {
    let listener = listener().await;
    let mut items = rows(&["a", "b", "c"]);
    items[2].key = "other".into();
    let sending = send(lane(&listener, &[]), &items);
    let mut broker = Broker::accept(&listener).await;
    broker.welcome(Version::V5, &ConnAck { receive_maximum: 1, ..ConnAck::new(ReasonCode::Success) }).await;
    acknowledge(&mut broker, ReasonCode::NotAuthorized).await;
    take(&mut broker, &["s/2"]).await;
    assert_eq!(outcomes(&sending.await.expect("no panic").1), "F.D");
}

#[tokio::test]
async fn a_row_without_an_answer_fails() {
    let listener = listener().await;
    let sending = send(lane(&listener, &[("timeout_ms", "2000")]), &rows(&["a"]));
    let _broker = welcome(&listener).await;
    let report = sending.await.expect("no panic").1;
    assert!(
        outcomes(&report) == "F" && report.error().is_some_and(|why| why.contains("stopped responding")),
        "{report:?}"
    );
}

#[tokio::test]
async fn a_broker_can_take_one_message_at_a_time() {
    let listener = listener().await;
    let sending = send(lane(&listener, &[]), &rows(&["a", "b", "c"]));
    let mut broker = Broker::accept(&listener).await;
    let ack = ConnAck {
        receive_maximum: 1,
        maximum_packet_size: Some(200),
        retain_available: false,
        ..ConnAck::new(ReasonCode::Success)
    };
    broker.welcome(Version::V5, &ack).await;
    for topic in ["s/0", "s/1", "s/2"] {
        let packet_id = broker.answer(|packet, _| match packet {
            Packet::Publish(publish) if publish.topic == topic => publish.packet_id,
            other => panic!("{other:?}"),
        });
        let packet_id = packet_id.await;
        assert!(!broker.has_more());
        let mut out = Vec::new();
        encode::puback(&mut out, Version::V5, packet_id, ReasonCode::Success);
        broker.send(&out).await;
    }
    let (lane, sent) = sending.await.expect("no panic");
    assert_eq!(sent, Report::delivered(sent.outcomes.len()));
    // What is too large for the broker is not sent, and does not hold up the rest.
    let sending = send(lane, &rows(&["x".repeat(200).as_str(), "b"]));
    take(&mut broker, &["s/1"]).await;
    assert_eq!(outcomes(&sending.await.expect("no panic").1), "RD");
}

#[tokio::test]
async fn messages_do_not_go_round_in_circles() {
    let listener = listener().await;
    let mut items = rows(&["a", "b", "c"]);
    let hops = |clusters: &[&str]| {
        let mut properties = Vec::new();
        encode::user_property(&mut properties, "k", "v").expect("short");
        for cluster in clusters {
            encode::user_property(&mut properties, "rookery-hops", cluster).expect("short");
        }
        properties
    };
    items[0].properties = hops(&["here", "there"]).into();
    items[1].properties = hops(&["there"]).into();
    items[2].properties = hops(&["beyond", "there"]).into();
    let sending = send(lane(&listener, &[]), &items);
    let mut broker = welcome(&listener).await;
    broker
        .answer(|packet, out| {
            let Packet::Subscribe(subscribe) = packet else { panic!("{packet:?}") };
            encode::suback(out, Version::V5, subscribe.packet_id, &[ReasonCode::Success]);
            let cluster = Publication {
                topic: "$SYS/broker/cluster",
                payload: b"beyond",
                properties: &[],
                qos: QoS::AtMostOnce,
                retain: true,
                expires_at_ms: 0,
                publisher: "",
            };
            encode::publish(out, &PublishOut::new(Version::V5, &cluster)).expect("short");
        })
        .await;
    broker
        .answer(|packet, out| {
            let Packet::Publish(publish) = packet else { panic!("{packet:?}") };
            assert_eq!(publish.topic, "s/1");
            assert_eq!(*publish.forward_properties(), *hops(&["there", "here"]));
            encode::puback(out, Version::V5, publish.packet_id, ReasonCode::Success);
        })
        .await;
    let outcomes = vec![Outcome::Skipped, Outcome::Delivered, Outcome::Skipped];
    assert_eq!(sending.await.expect("no panic").1, Report { outcomes, ..Report::default() });
    assert!(!broker.has_more());
}

#[tokio::test]
async fn before_5_0_a_bridge_says_what_it_is_if_the_broker_understands() {
    let listener = listener().await;
    let mut lane = lane(&listener, &[("version", "3.1.1")]);
    // The second broker does not know bridges, so only the first attempt of the first batch says it.
    for attempts in [&[true, false][..], &[false]] {
        let sending = send(lane, &rows(&["a"]));
        for expected in attempts {
            let mut broker = Broker::accept(&listener).await;
            let version = Version::V311;
            broker
                .answer(|packet, out| {
                    let Packet::Connect(connect) = packet else { panic!("{packet:?}") };
                    assert_eq!((connect.version, connect.bridge), (version, *expected));
                    let reason = match expected {
                        true => ReasonCode::UnsupportedProtocolVersion,
                        false => ReasonCode::Success,
                    };
                    assert!(encode::connack(out, version, &ConnAck::new(reason), u32::MAX));
                })
                .await;
            if !expected {
                broker
                    .answer(|packet, out| {
                        let Packet::Publish(publish) = packet else { panic!("{packet:?}") };
                        encode::puback(out, version, publish.packet_id, ReasonCode::Success);
                    })
                    .await;
            }
        }
        let (back, sent) = sending.await.expect("no panic");
        assert_eq!(sent, Report::delivered(sent.outcomes.len()));
        lane = back;
    }
}

#[tokio::test]
async fn what_stops_a_lane_is_told_with_a_remedy() {
    let listener = listener().await;
    let url = format!("mqtt://u:${{secret.none}}@{}", listener.local_addr().expect("bound"));
    let open = |url: &str, context| connector(url, &[]).expect("a target").open(&Arc::new(context));
    let items = rows(&["a"]);
    let guarded = Context { reach: Reach::default(), ..context() };
    let plain = url.replace("u:${secret.none}@", "");
    for (url, context, named) in [
        (&*url, context(), "ROOKERY_SECRET_NONE"),
        (&*plain, guarded, "flows.allowed_networks"),
        ("mqtt://127.0.0.1:1", context(), "127.0.0.1:1: cannot connect"),
    ] {
        let stopped = open(url, context).deliver(&items).await.outage.expect(url);
        assert!(stopped.why.contains(named), "{stopped:?}");
    }
    for (reason, named) in [
        (ReasonCode::BadUserNameOrPassword, "check the user"),
        (ReasonCode::UnsupportedProtocolVersion, "3.1.1"),
        (ReasonCode::ClientIdentifierNotValid, "client_id"),
    ] {
        let sending = send(lane(&listener, &[]), &items);
        Broker::accept(&listener).await.connect(Version::V5, reason).await;
        let stopped = sending.await.expect("no panic").1.outage.expect("refused");
        assert!(stopped.why.contains(named) && stopped.why.starts_with("127.0.0.1:"), "{stopped:?}");
    }
    // Another client takes the id over while there is nothing to send.
    let sending = send(lane(&listener, &[]), &items);
    let mut broker = welcome(&listener).await;
    take(&mut broker, &["s/0"]).await;
    let (mut lane, _) = sending.await.expect("no panic");
    disconnect(broker, ReasonCode::SessionTakenOver).await;
    let stopped = lane.deliver(&items).await.outage.expect("taken over");
    assert!(stopped.why.contains("the client id is rookery-hot-"), "{stopped:?}");
}
