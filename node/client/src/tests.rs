//! Tests against a scripted broker.

use std::time::Duration;

use mqtt::{ConnAck, Connect, Packet, Publication, QoS, ReasonCode, Version, encode};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::testing::{Broker, listener};
use super::{Connection, Error, Kind, Login, Outgoing, Progress, Target};

const PATIENCE: Duration = Duration::from_secs(10);
/// For brokers that do not answer.
const SHORT: Duration = Duration::from_millis(50);

fn target(listener: &TcpListener) -> Target {
    let url = listener.local_addr().expect("bound").to_string();
    Target { url: url.parse().expect("a URL"), tls: None }
}

async fn open(listener: &TcpListener, ack: &ConnAck<'_>) -> (Connection, Broker) {
    let login = Login::new(&Connect { client_id: "c", ..Connect::new(Version::V5) }).expect("fits");
    let target = target(listener);
    let broker = async {
        let mut broker = Broker::accept(listener).await;
        broker.welcome(Version::V5, ack).await;
        broker
    };
    let (connection, broker) = tokio::join!(login.open(&target), broker);
    (connection.expect("connected"), broker)
}

fn message(payload: &[u8], qos: QoS) -> Outgoing<'_> {
    Outgoing::new(Publication {
        topic: "t",
        payload,
        properties: &[],
        qos,
        retain: false,
        expires_at_ms: 0,
        publisher: "",
    })
}

type Published = (Connection, Vec<Progress>, Result<(), Error>);

/// Publishes `payloads` at the same time as the test goes on.
fn publish(
    mut connection: Connection,
    payloads: &[&'static [u8]],
    qos: QoS,
    patience: Duration,
) -> JoinHandle<Published> {
    let mut messages: Vec<_> = payloads.iter().map(|payload| message(payload, qos)).collect();
    tokio::spawn(async move {
        let result = connection.publish(&mut messages, patience).await;
        (connection, messages.iter().map(|message| message.progress).collect(), result)
    })
}

/// Expects a PUBLISH, and returns its payload, its packet id and whether it is repeated.
fn published(packet: &Packet<'_>) -> (String, u16, bool) {
    let Packet::Publish(publish) = packet else { panic!("{packet:?}") };
    (String::from_utf8_lossy(publish.payload).into_owned(), publish.packet_id, publish.dup)
}

#[tokio::test]
async fn the_broker_decides_how_many_messages_wait() {
    let listener = listener().await;
    for maximum in [1, 2, 5] {
        let ack = ConnAck { receive_maximum: maximum, ..ConnAck::new(ReasonCode::Success) };
        let (connection, mut broker) = open(&listener, &ack).await;
        let publishing = publish(connection, &[b"0", b"1", b"2", b"3"], QoS::AtLeastOnce, PATIENCE);
        let mut ids = Vec::new();
        for number in 0..4 {
            let (payload, id, dup) = broker.answer(|packet, _| published(packet)).await;
            assert_eq!((payload, dup), (number.to_string(), false));
            ids.push(id);
            if ids.len() == usize::from(maximum) || number == 3 {
                assert!(!broker.has_more(), "{maximum}");
                let mut out = Vec::new();
                for id in ids.drain(..) {
                    encode::puback(&mut out, Version::V5, id, ReasonCode::Success);
                }
                broker.send(&out).await;
            }
        }
        let (_, progress, result) = publishing.await.expect("no panic");
        result.expect("published");
        assert_eq!(progress, [Progress::Answered(ReasonCode::Success); 4]);
    }
}

#[tokio::test]
async fn each_message_has_its_own_answer() {
    let listener = listener().await;
    let ack = ConnAck { maximum_packet_size: Some(20), ..ConnAck::new(ReasonCode::Success) };
    let (connection, mut broker) = open(&listener, &ack).await;
    let payloads: [&[u8]; 3] = [b"a", b"much more than the broker takes", b"c"];
    let publishing = publish(connection, &payloads, QoS::AtLeastOnce, PATIENCE);
    for reason in [ReasonCode::NotAuthorized, ReasonCode::NoMatchingSubscribers] {
        broker.answer(|packet, out| encode::puback(out, Version::V5, published(packet).1, reason)).await;
    }
    let (_, progress, result) = publishing.await.expect("no panic");
    result.expect("all are answered");
    let reasons = [ReasonCode::NotAuthorized, ReasonCode::PacketTooLarge, ReasonCode::NoMatchingSubscribers];
    assert_eq!(progress, reasons.map(Progress::Answered));
}

#[tokio::test]
async fn a_lost_or_silent_connection_tells_how_far_the_messages_have_come() {
    let listener = listener().await;
    for (is_silent, kind) in [(false, Kind::Unreachable), (true, Kind::TimedOut)] {
        let (connection, mut broker) = open(&listener, &ConnAck::new(ReasonCode::Success)).await;
        let patience = if is_silent { SHORT } else { PATIENCE };
        let publishing = publish(connection, &[b"a", b"b"], QoS::AtLeastOnce, patience);
        broker
            .answer(|packet, out| {
                encode::puback(out, Version::V5, published(packet).1, ReasonCode::Success);
            })
            .await;
        let (_, second, _) = broker.answer(|packet, _| published(packet)).await;
        let silent = is_silent.then_some(broker);
        let (_, progress, result) = publishing.await.expect("no panic");
        assert_eq!(result.expect_err("lost").kind, kind);
        assert_eq!(progress, [Progress::Answered(ReasonCode::Success), Progress::Sent(second)]);
        drop(silent);
    }
}

#[tokio::test]
async fn handshakes_at_qos_2_go_on_in_a_session_that_the_broker_has_kept() {
    let listener = listener().await;
    let (connection, mut broker) = open(&listener, &ConnAck::new(ReasonCode::Success)).await;
    let publishing = publish(connection, &[b"a", b"b"], QoS::ExactlyOnce, PATIENCE);
    broker
        .answer(|packet, out| encode::pubrec(out, Version::V5, published(packet).1, ReasonCode::Success))
        .await;
    broker.answer(|packet, _| assert_eq!(published(packet).0, "b")).await;
    broker.answer(|packet, _| assert!(matches!(packet, Packet::PubRel(_)), "{packet:?}")).await;
    drop(broker);
    let (lost, progress, result) = publishing.await.expect("no panic");
    result.expect_err("lost");
    assert_eq!(progress, [Progress::Received(1), Progress::Sent(2)]);

    let ack = ConnAck { session_present: true, ..ConnAck::new(ReasonCode::Success) };
    let (mut connection, mut broker) = open(&listener, &ack).await;
    connection.last_id = lost.last_id;
    let mut messages = [b"a", b"b", b"c"].map(|payload| message(payload, QoS::ExactlyOnce));
    messages[0].progress = progress[0];
    messages[1].progress = progress[1];
    let serving = async {
        let mut seen = Vec::new();
        while seen.len() < 5 {
            let what = broker.answer(|packet, out| match packet {
                Packet::PubRel(ack) => {
                    encode::pubcomp(out, Version::V5, ack.packet_id, ReasonCode::Success);
                    format!("release {}", ack.packet_id)
                }
                packet => {
                    let (payload, id, dup) = published(packet);
                    encode::pubrec(out, Version::V5, id, ReasonCode::Success);
                    format!("{payload} {id} {dup}")
                }
            });
            seen.push(what.await);
        }
        seen
    };
    let (result, seen) = tokio::join!(connection.publish(&mut messages, PATIENCE), serving);
    result.expect("published");
    assert_eq!(seen, ["release 1", "b 2 true", "c 3 false", "release 2", "release 3"]);
}

#[tokio::test]
async fn an_unused_connection_sends_pings_and_notices_its_end() {
    let listener = listener().await;
    let ack = ConnAck { server_keep_alive_s: Some(1), ..ConnAck::new(ReasonCode::Success) };
    let (mut connection, mut broker) = open(&listener, &ack).await;
    let idle = tokio::spawn(async move { connection.next().await });
    for _ in 0..2 {
        broker
            .answer(|packet, out| {
                assert!(matches!(packet, Packet::PingReq), "{packet:?}");
                encode::pingresp(out);
            })
            .await;
    }
    let goodbye = mqtt::Disconnect { reason: ReasonCode::SessionTakenOver, ..Default::default() };
    let mut out = Vec::new();
    assert!(encode::disconnect(&mut out, &goodbye, u32::MAX));
    broker.send(&out).await;
    let packet = idle.await.expect("no panic").expect("the DISCONNECT");
    let error = crate::unexpected(&mqtt::decode_from_server(&packet, Version::V5).expect("a packet"));
    assert_eq!(error.reason, Some(ReasonCode::SessionTakenOver));

    let (mut connection, broker) = open(&listener, &ack).await;
    let error = connection.next().await.expect_err("no answer to a ping");
    assert_eq!(error.kind, Kind::TimedOut);
    drop(broker);
    let (connection, broker) = open(&listener, &ack).await;
    let (closed, ()) = tokio::join!(connection.disconnect(), broker.farewell());
    closed.expect("closed");
}

#[tokio::test]
async fn refused_connections_say_why() {
    let listener = listener().await;
    let login = Login::new(&Connect::new(Version::V5)).expect("fits");
    let target = target(&listener);
    let mut old_broker = Vec::new();
    let refusal = ConnAck::new(ReasonCode::UnsupportedProtocolVersion);
    assert!(encode::connack(&mut old_broker, Version::V311, &refusal, u32::MAX));
    for (reason, kind) in [
        (ReasonCode::BadUserNameOrPassword, Kind::Unauthorized),
        (ReasonCode::ServerBusy, Kind::Unreachable),
        (ReasonCode::ClientIdentifierNotValid, Kind::Refused),
        (ReasonCode::UnsupportedProtocolVersion, Kind::Refused),
    ] {
        let broker = async {
            let mut broker = Broker::accept(&listener).await;
            let is_old = reason == ReasonCode::UnsupportedProtocolVersion;
            broker
                .answer(|_, out| {
                    if is_old {
                        out.extend_from_slice(&old_broker);
                    } else {
                        assert!(encode::connack(out, Version::V5, &ConnAck::new(reason), u32::MAX));
                    }
                })
                .await;
        };
        let (refused, ()) = tokio::join!(login.open(&target), broker);
        let error = refused.err().expect("refused");
        assert_eq!((error.kind, error.reason), (kind, Some(reason)), "{error}");
    }
    drop(listener);
    let error = login.open(&target).await.err().expect("nobody listens");
    assert_eq!(error.kind, Kind::Unreachable, "{error}");
}
