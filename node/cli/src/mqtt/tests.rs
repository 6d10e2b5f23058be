//! Tests against a scripted broker.

use clap::Parser;
use client::testing::{Broker, listener};
use mqtt::{ConnAck, Packet, Publication, ReasonCode, Version, decode, encode};
use tokio::net::TcpListener;

use super::super::args::{Cli, Command};
use super::*;

/// Answers a SUBSCRIBE.
fn grant(packet: &Packet<'_>, out: &mut Vec<u8>, version: Version, code: ReasonCode) {
    let Packet::Subscribe(s) = packet else { panic!("{packet:?}") };
    encode::suback(out, version, s.packet_id, &[code]);
}

async fn client(listener: &TcpListener, line: &str) -> tokio::task::JoinHandle<Result<(), Failure>> {
    let url = format!("mqtt://{}", listener.local_addr().expect("bound"));
    let words: Vec<String> =
        format!("rookery mqtt {line} --url {url}").split(' ').map(str::to_owned).collect();
    match Cli::try_parse_from(words).expect("parses").command {
        Command::Mqtt(command) => tokio::spawn(run(command, Format::Json)),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_publish_waits_for_the_handshake_of_its_qos() {
    for version in [Version::V311, Version::V5] {
        let protocol = if version == Version::V5 { "5.0" } else { "3.1.1" };
        for qos in 0..=2_u8 {
            let listener = listener().await;
            let client = client(&listener, &format!("pub --protocol {protocol} -q {qos} -r a/b hi")).await;
            let mut broker = Broker::accept(&listener).await;
            broker.connect(version, ReasonCode::Success).await;
            broker
                .answer(|packet, out| {
                    let Packet::Publish(p) = packet else { panic!("{packet:?}") };
                    assert_eq!((p.topic, p.payload, p.qos as u8, p.retain), ("a/b", &b"hi"[..], qos, true));
                    match qos {
                        1 => encode::puback(out, version, p.packet_id, ReasonCode::Success),
                        2 => encode::pubrec(out, version, p.packet_id, ReasonCode::Success),
                        _ => {}
                    }
                })
                .await;
            if qos == 2 {
                broker
                    .answer(|packet, out| {
                        let Packet::PubRel(ack) = packet else { panic!("{packet:?}") };
                        encode::pubcomp(out, version, ack.packet_id, ReasonCode::Success);
                    })
                    .await;
            }
            broker.answer(|packet, _| assert!(matches!(packet, Packet::Disconnect(_)), "{packet:?}")).await;
            drop(broker);
            client.await.expect("no panic").expect("published");
        }
    }
}

#[tokio::test]
async fn refusals_have_their_exit_codes() {
    for (reason, exit) in [
        (ReasonCode::NotAuthorized, Exit::Unauthorized),
        (ReasonCode::ServerUnavailable, Exit::Unhealthy),
        (ReasonCode::ClientIdentifierNotValid, Exit::Error),
    ] {
        let listener = listener().await;
        let client = client(&listener, "pub a b").await;
        Broker::accept(&listener).await.connect(Version::V5, reason).await;
        assert_eq!(client.await.expect("no panic").expect_err("refused").exit, exit);
    }
}

#[tokio::test]
async fn a_silent_broker_times_out() {
    let listener = listener().await;
    let client = client(&listener, "pub a b --timeout 50ms").await;
    let _broker = Broker::accept(&listener).await;
    assert_eq!(client.await.expect("no panic").expect_err("refused").exit, Exit::Timeout);
}

#[tokio::test]
async fn a_subscriber_acknowledges_and_ends_after_its_count() {
    let listener = listener().await;
    let client = client(&listener, "sub -q 2 -n 2 a/# b").await;
    let mut broker = Broker::accept(&listener).await;
    broker.connect(Version::V5, ReasonCode::Success).await;
    let message = Publication {
        topic: "a/b",
        payload: &[0xFF],
        properties: &[],
        qos: QoS::ExactlyOnce,
        retain: false,
        expires_at_ms: 0,
        publisher: "",
    };
    let send = |out: &mut Vec<u8>, packet_id, dup| {
        let publish = mqtt::PublishOut { packet_id, dup, ..mqtt::PublishOut::new(Version::V5, &message) };
        encode::publish(out, &publish).expect("fits");
    };
    broker
        .answer(|packet, out| {
            let Packet::Subscribe(s) = packet else { panic!("{packet:?}") };
            assert_eq!(s.filters.len(), 2);
            encode::suback(out, Version::V5, s.packet_id, &[ReasonCode::GrantedQoS2; 2]);
            // The second is a duplicate of the first and does not count.
            send(out, 7, false);
            send(out, 7, true);
        })
        .await;
    for _ in 0..2 {
        broker.answer(|packet, _| assert!(matches!(packet, Packet::PubRec(a) if a.packet_id == 7))).await;
    }
    let mut release = Vec::new();
    encode::pubrel(&mut release, Version::V5, 7, ReasonCode::Success);
    send(&mut release, 8, false);
    broker.send(&release).await;
    broker.answer(|packet, _| assert!(matches!(packet, Packet::PubComp(a) if a.packet_id == 7))).await;
    broker.answer(|packet, _| assert!(matches!(packet, Packet::PubRec(a) if a.packet_id == 8))).await;
    broker.answer(|packet, _| assert!(matches!(packet, Packet::Disconnect(_)))).await;
    drop(broker);
    client.await.expect("no panic").expect("both came");
}

#[tokio::test]
async fn a_subscriber_reports_a_timeout_and_a_refusal() {
    let listener = listener().await;
    let waiting = client(&listener, "sub --within 50ms a").await;
    let mut broker = Broker::accept(&listener).await;
    broker.connect(Version::V5, ReasonCode::Success).await;
    broker.answer(|packet, out| grant(packet, out, Version::V5, ReasonCode::Success)).await;
    broker.answer(|packet, _| assert!(matches!(packet, Packet::Disconnect(_)))).await;
    drop(broker);
    assert_eq!(waiting.await.expect("no panic").expect_err("nothing came").exit, Exit::Timeout);

    let refused = client(&listener, "sub --protocol 3.1.1 a").await;
    let mut broker = Broker::accept(&listener).await;
    broker.connect(Version::V311, ReasonCode::Success).await;
    broker.answer(|packet, out| grant(packet, out, Version::V311, ReasonCode::NotAuthorized)).await;
    refused.await.expect("no panic").expect_err("refused");
}

#[tokio::test]
async fn wrong_topics_are_refused_before_connecting() {
    let listener = listener().await;
    for line in ["pub a/# b", "sub a/#/b", "sub $share/g"] {
        let client = client(&listener, line).await;
        assert_eq!(client.await.expect("no panic").expect_err("refused").exit, Exit::Usage, "{line}");
    }
}

#[tokio::test]
async fn packets_travel_in_binary_websocket_frames_of_the_mqtt_subprotocol() {
    use futures::{SinkExt, StreamExt};
    use tokio_tungstenite::tungstenite::Message as Frame;
    use tokio_tungstenite::tungstenite::handshake::server::{Request, Response};

    let listener = listener().await;
    let url = format!("ws://{}/mqtt", listener.local_addr().expect("bound"));
    let words = ["rookery", "mqtt", "pub", "--url", &url, "a/b", "hi"];
    let Command::Mqtt(command) = Cli::try_parse_from(words).expect("parses").command else {
        panic!("not an mqtt command")
    };
    let client = tokio::spawn(run(command, Format::Json));
    let (stream, _) = listener.accept().await.expect("a client");
    let upgrade = |request: &Request, mut response: Response| {
        assert_eq!(request.uri().path(), "/mqtt");
        let offered = request.headers().get("sec-websocket-protocol").expect("a subprotocol").clone();
        assert_eq!(offered, "mqtt");
        response.headers_mut().insert("sec-websocket-protocol", offered);
        Ok(response)
    };
    let mut stream = tokio_tungstenite::accept_hdr_async(stream, upgrade).await.expect("an upgrade");
    let connect = stream.next().await.expect("a frame").expect("a good one").into_data();
    assert!(matches!(decode(&connect, None).expect("a packet"), Packet::Connect(_)));
    let mut out = Vec::new();
    assert!(encode::connack(&mut out, Version::V5, &ConnAck::new(ReasonCode::Success), u32::MAX));
    // A frame may end in the middle of a packet.
    for half in out.chunks(2) {
        stream.send(Frame::binary(half.to_vec())).await.expect("sent");
    }
    let publish = stream.next().await.expect("a frame").expect("a good one").into_data();
    let Packet::Publish(publish) = decode(&publish, Some(Version::V5)).expect("a packet") else {
        panic!("not a PUBLISH")
    };
    assert_eq!((publish.topic, publish.payload), ("a/b", &b"hi"[..]));
    let goodbye = stream.next().await.expect("a frame").expect("a good one").into_data();
    assert!(matches!(decode(&goodbye, Some(Version::V5)).expect("a packet"), Packet::Disconnect(_)));
    drop(stream);
    client.await.expect("no panic").expect("published");
}

#[tokio::test]
async fn queued_messages_of_a_resumed_session_count_even_before_the_suback() {
    let listener = listener().await;
    let client = client(&listener, "sub -q 1 -n 1 --session-expiry 1h -i c a").await;
    let mut broker = Broker::accept(&listener).await;
    broker.connect(Version::V5, ReasonCode::Success).await;
    let message = Publication {
        topic: "a",
        payload: b"missed",
        properties: &[],
        qos: QoS::AtLeastOnce,
        retain: false,
        expires_at_ms: 0,
        publisher: "",
    };
    broker
        .answer(|packet, out| {
            let publish = mqtt::PublishOut { packet_id: 9, ..mqtt::PublishOut::new(Version::V5, &message) };
            encode::publish(out, &publish).expect("fits");
            grant(packet, out, Version::V5, ReasonCode::GrantedQoS1);
        })
        .await;
    broker
        .answer(|packet, _| assert!(matches!(packet, Packet::PubAck(a) if a.packet_id == 9), "{packet:?}"))
        .await;
    broker.answer(|packet, _| assert!(matches!(packet, Packet::Disconnect(_)), "{packet:?}")).await;
    drop(broker);
    client.await.expect("no panic").expect("one message");
}

#[tokio::test]
async fn a_subscriber_reconnects_and_subscribes_again_only_if_the_session_is_gone() {
    let listener = listener().await;
    let client = client(&listener, "sub -q 1 -n 2 --session-expiry 1h a").await;
    let accept = async |present| {
        let mut broker = Broker::accept(&listener).await;
        broker
            .answer(|packet, out| {
                assert!(matches!(packet, Packet::Connect(c) if !c.clean_start), "{packet:?}");
                let ack = ConnAck { session_present: present, ..ConnAck::new(ReasonCode::Success) };
                assert!(encode::connack(out, Version::V5, &ack, u32::MAX));
            })
            .await;
        broker
    };
    let granted = |packet: &Packet<'_>, out: &mut Vec<u8>| {
        grant(packet, out, Version::V5, ReasonCode::GrantedQoS1);
    };
    let message = |id| {
        let message = Publication {
            topic: "a",
            payload: b"x",
            properties: &[],
            qos: QoS::AtLeastOnce,
            retain: false,
            expires_at_ms: 0,
            publisher: "",
        };
        let publish = mqtt::PublishOut { packet_id: id, ..mqtt::PublishOut::new(Version::V5, &message) };
        let mut out = Vec::new();
        encode::publish(&mut out, &publish).expect("fits");
        out
    };

    let mut broker = accept(false).await;
    broker.answer(granted).await;
    broker.send(&message(1)).await;
    broker.answer(|packet, _| assert!(matches!(packet, Packet::PubAck(_)), "{packet:?}")).await;
    drop(broker);
    // The broker dies before it grants the subscription: the session then exists without one.
    let mut broker = accept(false).await;
    broker.answer(|packet, _| assert!(matches!(packet, Packet::Subscribe(_)), "{packet:?}")).await;
    drop(broker);
    let mut broker = accept(true).await;
    broker.answer(granted).await;
    drop(broker);
    let mut broker = accept(true).await;
    broker.send(&message(2)).await;
    broker.answer(|packet, _| assert!(matches!(packet, Packet::PubAck(_)), "{packet:?}")).await;
    broker.answer(|packet, _| assert!(matches!(packet, Packet::Disconnect(_)), "{packet:?}")).await;
    drop(broker);
    client.await.expect("no panic").expect("both came");
}

#[tokio::test]
async fn a_subscriber_does_not_reconnect_after_a_takeover() {
    let listener = listener().await;
    let client = client(&listener, "sub a").await;
    let mut broker = Broker::accept(&listener).await;
    broker.connect(Version::V5, ReasonCode::Success).await;
    broker
        .answer(|packet, out| {
            grant(packet, out, Version::V5, ReasonCode::Success);
            let goodbye = mqtt::Disconnect { reason: ReasonCode::SessionTakenOver, ..Default::default() };
            assert!(encode::disconnect(out, &goodbye, u32::MAX));
        })
        .await;
    let failure = client.await.expect("no panic").expect_err("taken over");
    assert_eq!(failure.exit, Exit::Error, "{failure}");
}
