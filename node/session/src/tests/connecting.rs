use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use mqtt::{Connect, Disconnect, Packet, ReasonCode, Version, decode_from_server, encode};

use crate::testing::{Harness, encoded};
use crate::{Cause, Conn, Context, Flow, Inbound, Limits, Metric, Transport};

#[test]
fn an_idle_connection_is_small_and_owns_nothing() {
    // A node holds up to a million of these.
    assert!(size_of::<Conn>() <= 184, "{}", size_of::<Conn>());
    assert!(size_of::<Inbound>() <= 40, "{}", size_of::<Inbound>());
    let mut h = Harness::connected(Version::V311, Limits::default(), false);
    assert!(h.conn.out.lock().owns_nothing());
    h.send(&[0xC0, 0]);
    assert_eq!(h.take(), ["PINGRESP"]);
    h.now_ms = 1;
    assert!(h.inbound.check(&h.conn, h.now_ms).is_some());
    assert!(h.conn.out.lock().owns_nothing());
    h.send(&[0x82, 6, 0, 1, 0, 1, b'f', 0]);
    assert_eq!(h.take(), ["SUBACK 1"]);
    assert!(h.conn.out.lock().owns_nothing(), "without a check");
}

#[test]
fn accepted_at_once() {
    let mut h = Harness::new(Limits::default());
    let flow = h.connect(&Connect { client_id: "c", ..Connect::new(Version::V5) });
    assert_eq!(flow, Flow::Open);
    assert_eq!(h.service.take_calls(), ["connect c vV5 expiry 0"]);
    assert_eq!(h.take(), ["CONNACK 00"]);
    assert_eq!((h.conn.client(), h.conn.incarnation()), ("c", Some(7)));
    assert_eq!(h.count(Metric::Connections), 1);
    h.inbound.end(&h.conn);
    h.inbound.end(&h.conn);
    assert_eq!(h.service.take_calls(), ["ended Lost"]);
    assert_eq!(h.count(Metric::Connections), 0);
}

/// A client that leaves as soon as it has its CONNACK must have been counted before, or the count is negative for a
/// moment, which looks like a node without room.
#[test]
fn a_client_counts_before_it_has_its_connack() {
    struct Counting(Arc<Context>, AtomicU64);

    impl Transport for Counting {
        fn write(&self, bytes: &[u8]) -> io::Result<usize> {
            self.1.store(self.0.counters.get(Metric::Connections), Ordering::Relaxed);
            Ok(bytes.len())
        }

        fn finish(&self) {}

        fn wake(&self) {}

        fn context(&self) -> &Context {
            &self.0
        }

        fn limits(&self) -> &Limits {
            static LIMITS: LazyLock<Limits> = LazyLock::new(Limits::default);
            &LIMITS
        }

        fn peer(&self) -> String {
            String::new()
        }
    }

    let h = Harness::new(Limits::default());
    let transport = Arc::new(Counting(h.context.clone(), AtomicU64::new(0)));
    let conn = Conn::new(transport.clone());
    conn.handshake().record_connect(&Connect::new(Version::V5), None);
    assert!(conn.handshake().accept(h.service.grant("c")));
    assert_eq!(transport.1.load(Ordering::Relaxed), 1);
}

/// A client that is accepted, but whose CONNACK waits.
fn with_held_connack() -> (Harness, Arc<Conn>) {
    let mut h = Harness::new(Limits::default());
    h.service.hold_connect.store(true, Ordering::Relaxed);
    h.connect(&Connect { client_id: "c", ..Connect::new(Version::V5) });
    let conn = h.service.conn();
    conn.handshake().hold_output();
    assert!(conn.handshake().accept(h.service.grant("c")));
    (h, conn)
}

#[test]
fn connack_can_wait_for_what_has_to_be_ready() {
    let (mut h, conn) = with_held_connack();
    assert_eq!(h.inbound.attend(&conn, 5), Flow::Open);
    h.send(&[0xC0, 0]);
    assert_eq!(h.take(), [""; 0]);
    conn.handshake().release_output();
    assert_eq!(h.take(), ["CONNACK 00", "PINGRESP"]);
    h.send(&[0xC0, 0]);
    assert_eq!(h.take(), ["PINGRESP"]);
}

/// Otherwise a Close frame that came with them would end the connection first, and they would be lost.
#[test]
fn packets_behind_connect_are_processed_next_if_it_is_answered_just_after_they_were_kept() {
    let mut h = Harness::new(Limits::default());
    h.service.hold_connect.store(true, Ordering::Relaxed);
    h.connect(&Connect { client_id: "c", ..Connect::new(Version::V5) });
    h.send(&[0xC0, 0]);
    let conn = h.service.conn();
    conn.handshake().accept(h.service.grant("c"));
    assert_eq!(h.inbound.answered(&conn, 5), Flow::Yield);
    assert_eq!(h.inbound.feed(&conn, &[], 5), Flow::Open);
    assert_eq!(h.take(), ["CONNACK 00", "PINGRESP"]);
}

#[test]
fn a_connack_that_waits_is_sent_when_the_connection_closes() {
    let (mut h, conn) = with_held_connack();
    conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver);
    assert_eq!(h.take(), ["CONNACK 00", "DISCONNECT 8e"]);
}

#[test]
fn a_connack_that_waits_is_given_up_with_the_lease() {
    let (mut h, conn) = with_held_connack();
    conn.acks().fail_pending(ReasonCode::UnspecifiedError, "no lease");
    assert_eq!(h.take(), ["CONNACK 00", "DISCONNECT 8b"]);
}

#[test]
fn connack_announces_the_limits_and_what_differs_from_the_request() {
    let mut h = Harness::new(Limits { keep_alive_max_s: 60, session_expiry_max_s: 100, ..Limits::default() });
    h.connect(&Connect { session_expiry_s: 1000, keep_alive_s: 0, ..Connect::new(Version::V5) });
    let bytes = h.transport.bytes.lock().clone();
    let Ok(Packet::ConnAck(ack)) = decode_from_server(&bytes, Version::V5) else { panic!("no CONNACK") };
    assert_eq!(ack.receive_maximum, 1024);
    assert_eq!(ack.maximum_packet_size, Some(1 << 20));
    assert_eq!(ack.topic_alias_maximum, 64);
    assert_eq!(ack.session_expiry_s, Some(100));
    assert_eq!(ack.server_keep_alive_s, Some(60));
    assert_eq!(ack.assigned_client_id, Some("assigned"));
}

/// Paho treats a larger value as an error.
#[test]
fn connack_announces_at_most_the_largest_packet_of_mqtt() {
    for (packet_max_bytes, announced) in [(268_435_455, 268_435_455), (268_435_460, 268_435_455)] {
        let mut h = Harness::new(Limits { packet_max_bytes, ..Limits::default() });
        h.connect(&Connect::new(Version::V5));
        let bytes = h.transport.bytes.lock().clone();
        let Ok(Packet::ConnAck(ack)) = decode_from_server(&bytes, Version::V5) else { panic!("no CONNACK") };
        assert_eq!(ack.maximum_packet_size, Some(announced));
    }
}

#[test]
fn packets_that_arrive_before_connack_wait() {
    let mut h = Harness::new(Limits::default());
    h.service.hold_connect.store(true, Ordering::Relaxed);
    assert_eq!(h.connect(&Connect { client_id: "c", ..Connect::new(Version::V311) }), Flow::Held);
    assert_eq!(h.send(&[0xC0, 0, 0xC0]), Flow::Held);
    assert_eq!(h.send(&[0]), Flow::Held);
    assert!(h.take().is_empty());
    assert!(h.conn.handshake().accept(h.service.grant("c")));
    assert_eq!(h.take(), ["CONNACK 00"]);
    assert!(h.transport.wakes.load(Ordering::Relaxed) > 0);
    assert_eq!(h.inbound.attend(&h.conn, 5), Flow::Open);
    assert_eq!(h.take(), ["PINGRESP", "PINGRESP"]);
}

#[test]
fn an_answer_to_an_ended_connection_has_no_effect() {
    let mut h = Harness::new(Limits::default());
    h.service.hold_connect.store(true, Ordering::Relaxed);
    h.connect(&Connect { client_id: "c", ..Connect::new(Version::V5) });
    h.inbound.end(&h.conn);
    assert_eq!(h.service.take_calls(), ["connect c vV5 expiry 0", "ended Lost"]);
    assert!(!h.conn.handshake().accept(h.service.grant("c")));
    h.conn.handshake().refuse(ReasonCode::NotAuthorized);
    assert!(h.take().is_empty());
    assert_eq!(h.count(Metric::Connections), 0);
}

#[test]
fn refusals_use_the_clients_protocol_version() {
    for (version, expected) in [(Version::V5, "CONNACK 87"), (Version::V311, "CONNACK 87")] {
        let mut h = Harness::new(Limits::default());
        *h.service.refuse.lock() = Some(ReasonCode::NotAuthorized);
        assert_eq!(h.connect(&Connect { client_id: "c", ..Connect::new(version) }), Flow::Over);
        assert_eq!(h.take(), [expected]);
        assert!(h.transport.finished.load(Ordering::Relaxed));
        h.inbound.end(&h.conn);
        assert_eq!(h.service.take_calls().last().map(String::as_str), Some("ended Server"));
    }
}

#[test]
fn connects_that_the_protocol_forbids() {
    let cases: [(Connect<'_>, &str); 3] = [
        (Connect { clean_start: false, ..Connect::new(Version::V311) }, "CONNACK 85"),
        (Connect::new(Version::V31), "CONNACK 85"),
        (Connect { client_id: "0123456789", ..Connect::new(Version::V5) }, "CONNACK 85"),
    ];
    for (connect, expected) in cases {
        let mut h = Harness::new(Limits { client_id_max_bytes: 9, ..Limits::default() });
        assert!(matches!(h.connect(&connect), Flow::Broken(_)), "{connect:?}");
        assert_eq!(h.take(), [expected], "{connect:?}");
        h.inbound.end(&h.conn);
        assert!(h.service.take_calls().is_empty(), "the broker is not called");
    }
}

#[test]
fn the_first_packet_must_be_connect_and_no_later_one() {
    let mut h = Harness::new(Limits::default());
    assert!(matches!(h.send(&[0xC0, 0]), Flow::Broken(_)));
    assert!(h.take().is_empty());
    assert!(h.transport.finished.load(Ordering::Relaxed));

    let mut h = Harness::connected(Version::V5, Limits::default(), false);
    assert!(matches!(h.connect(&Connect::new(Version::V5)), Flow::Broken(_)));
    assert_eq!(h.take(), ["DISCONNECT 82"]);
    let mut h = Harness::connected(Version::V311, Limits::default(), false);
    assert!(matches!(h.connect(&Connect::new(Version::V311)), Flow::Broken(_)));
    assert!(h.take().is_empty());
    assert_eq!(h.context.counters.protocol_errors().collect::<Vec<_>>(), [(0x82, 1)]);
}

#[test]
fn time_outs() {
    let mut h = Harness::new(Limits::default());
    assert_eq!(h.inbound.check(&h.conn, 0), Some(10_000));
    assert_eq!(h.inbound.check(&h.conn, 9_999), Some(10_000));
    assert_eq!(h.inbound.check(&h.conn, 10_000), None);
    assert!(h.transport.finished.load(Ordering::Relaxed));
    assert_eq!(h.count(Metric::ConnectTimeouts), 1);

    let mut h = Harness::new(Limits::default());
    h.service.hold_connect.store(true, Ordering::Relaxed);
    h.connect(&Connect::new(Version::V5));
    assert_eq!(h.inbound.check(&h.conn, 20_000), None);
    assert_eq!(h.take(), ["CONNACK 88"]);
}

#[test]
fn a_client_is_closed_after_exactly_one_and_a_half_keep_alives() {
    let mut h = Harness::new(Limits::default());
    h.connect(&Connect { keep_alive_s: 3, ..Connect::new(Version::V5) });
    h.take();
    assert_eq!(h.inbound.check(&h.conn, 4_499), Some(4_500));
    h.now_ms = 4_499;
    h.send(&[0xC0, 0]);
    assert_eq!(h.inbound.check(&h.conn, 4_500), Some(8_999));
    h.now_ms = 8_000;
    h.send(&[0xC0]); // An incomplete packet does not count.
    assert_eq!(h.inbound.check(&h.conn, 8_999), None);
    assert_eq!(h.take(), ["PINGRESP", "DISCONNECT 8d"]);
    assert_eq!(h.count(Metric::KeepAliveTimeouts), 1);
    h.inbound.end(&h.conn);
    assert_eq!(h.service.take_calls().last().map(String::as_str), Some("ended Lost"));
}

#[test]
fn only_5_0_clients_are_told_why_they_are_closed() {
    let mut h = Harness::connected(Version::V5, Limits::default(), false);
    h.conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver);
    h.conn.close(Cause::Server, ReasonCode::ServerShuttingDown);
    assert_eq!(h.take(), ["DISCONNECT 8e"]);
    assert_eq!(h.inbound.attend(&h.conn, 0), Flow::Over);
    h.inbound.end(&h.conn);
    assert_eq!(h.service.take_calls(), ["ended TakenOver"]);

    let mut h = Harness::connected(Version::V311, Limits::default(), false);
    h.conn.close(Cause::Server, ReasonCode::ServerShuttingDown);
    assert!(h.take().is_empty());
    assert!(h.transport.finished.load(Ordering::Relaxed));
}

#[test]
fn the_end_of_the_stream_waits_for_the_broker_to_record_the_disconnect() {
    let mut h = Harness::connected(Version::V311, Limits::default(), false);
    h.service.hold_answers.store(true, Ordering::Relaxed);
    assert_eq!(h.send(&[0xc0, 0, 0xe0, 0]), Flow::Over);
    h.inbound.end(&h.conn);
    assert_eq!(h.take(), ["PINGRESP"]);
    assert!(!h.transport.finished.load(Ordering::Relaxed));
    h.conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver);
    assert!(!h.transport.finished.load(Ordering::Relaxed));
    h.conn.disconnect_recorded();
    assert!(h.transport.finished.load(Ordering::Relaxed));
}

#[test]
fn a_clients_disconnect() {
    let bytes = |reason, session_expiry_s| {
        encoded(|buf| {
            let packet = Disconnect { reason, session_expiry_s, ..Disconnect::default() };
            assert!(encode::disconnect(buf, &packet, u32::MAX));
        })
    };
    for (reason, with_will) in [(ReasonCode::Success, false), (ReasonCode::DisconnectWithWill, true)] {
        let mut h = Harness::connected(Version::V5, Limits::default(), false);
        assert_eq!(h.send(&bytes(reason, None)), Flow::Over);
        h.inbound.end(&h.conn);
        assert_eq!(
            h.service.take_calls(),
            [format!("ended Disconnect {{ with_will: {with_will}, expiry_s: None }}")]
        );
        assert!(h.take().is_empty());
    }
    // CONNECT asked for no session expiry, and DISCONNECT must not change that.
    let mut h = Harness::connected(Version::V5, Limits::default(), false);
    assert!(matches!(h.send(&bytes(ReasonCode::Success, Some(5))), Flow::Broken(_)));
    assert_eq!(h.take(), ["DISCONNECT 82"]);
    h.inbound.end(&h.conn);
    assert_eq!(h.service.take_calls(), ["ended Lost"]);

    let mut h = Harness::new(Limits { session_expiry_max_s: 50, ..Limits::default() });
    h.connect(&Connect { session_expiry_s: 10, ..Connect::new(Version::V5) });
    h.service.take_calls();
    h.send(&bytes(ReasonCode::Success, Some(99)));
    h.inbound.end(&h.conn);
    assert_eq!(h.service.take_calls(), ["ended Disconnect { with_will: false, expiry_s: Some(50) }"]);
}

/// The reason string of the only packet sent.
fn reason_string(h: &Harness) -> Option<String> {
    let bytes = h.transport.bytes.lock();
    match decode_from_server(&bytes, Version::V5).expect("a packet") {
        Packet::ConnAck(ack) => ack.reason_string.map(Into::into),
        Packet::Disconnect(disconnect) => disconnect.reason_string.map(Into::into),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_5_0_client_gets_a_reason_string() {
    let mut h = Harness::new(Limits::default());
    h.connect(&Connect { client_id: &"x".repeat(2000), ..Connect::new(Version::V5) });
    assert!(reason_string(&h).is_some_and(|text| text.contains("client ID")));
    // Malformed, but its protocol name and level say how to answer.
    let mut h = Harness::new(Limits::default());
    h.send(b"\x10\x0D\0\x04MQTT\x05\x01\0\0\0\0\0");
    assert!(reason_string(&h).is_some_and(|text| !text.is_empty()));
    let mut h = Harness::connected(Version::V5, Limits::default(), false);
    h.send(&[0xC1, 0]);
    assert!(reason_string(&h).is_some_and(|text| text.contains("flags")));
    // The reason string is left out if the client does not accept a packet of that size.
    let mut h = Harness::new(Limits::default());
    h.connect(&Connect { maximum_packet_size: Some(40), ..Connect::new(Version::V5) });
    h.take();
    h.send(&[0xC1, 0]);
    assert_eq!(*h.transport.bytes.lock(), [0xE0, 2, 0x81, 0]);
}

#[test]
fn another_protocol_is_detected_by_its_first_byte() {
    for bytes in [&b"GET / HTTP/1.1"[..], b"\x30", b"\0", b"\xF0"] {
        let mut h = Harness::new(Limits::default());
        assert!(matches!(h.send(&bytes[..1]), Flow::Broken(_)), "{bytes:?}");
        assert!(h.transport.bytes.lock().is_empty());
        assert!(h.service.take_calls().is_empty());
    }
}
