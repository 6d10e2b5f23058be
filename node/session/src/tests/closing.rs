//! The table of `DESIGN.md`: what ends a connection, what the client is sent, and what the broker is told.

use std::sync::atomic::Ordering;

use mqtt::{Connect, QoS, ReasonCode, Version, encode};
use proptest::prelude::*;

use super::writing::unframe;
use crate::testing::{Harness, encoded, packets, publication};
use crate::{Cause, Delivered, Limits};

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    /// CONNECT has not been answered.
    Connecting,
    Open,
    /// After the client's DISCONNECT.
    Leaving,
    Closing,
    /// The client is gone.
    Gone,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Accept,
    Refuse,
    Close(Cause),
    ClientDisconnects,
    DisconnectRecorded,
    ClientClosesWebSocket,
    ClientIsLost,
}

const CLOSE: u8 = 8;

/// The next state, what the client is sent, and what the broker will be told.
fn table(
    state: State,
    event: Event,
    version: Version,
) -> (State, &'static [&'static str], Option<&'static str>) {
    use Event::*;
    use State::*;
    let disconnect: &[&str] = if version == Version::V5 { &["DISCONNECT 8b"] } else { &[] };
    match (state, event) {
        (Connecting, Accept) => (Open, &["CONNACK 00"], None),
        (Connecting, Refuse) => (Closing, &["CONNACK 87"], Some("ended Server")),
        (Connecting, Close(Cause::Server)) => (Closing, &["CONNACK 88"], Some("ended Server")),
        (Connecting, Close(_)) => (Closing, &["CONNACK 88"], Some("ended TakenOver")),
        (Open, Close(Cause::Server)) => (Closing, disconnect, Some("ended Server")),
        (Open, Close(_)) => (Closing, disconnect, Some("ended TakenOver")),
        (Open, ClientDisconnects) => {
            (Leaving, &[], Some("ended Disconnect { with_will: false, expiry_s: None }"))
        }
        (Leaving, DisconnectRecorded) => (Closing, &[], None),
        (Connecting | Open, ClientClosesWebSocket) => (Closing, &[], Some("ended Lost")),
        (Connecting | Open, ClientIsLost) => (Gone, &[], Some("ended Lost")),
        _ => (state, &[], None),
    }
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        3 => Just(Event::Accept),
        1 => Just(Event::Refuse),
        1 => Just(Event::Close(Cause::Server)),
        1 => Just(Event::Close(Cause::TakenOver)),
        2 => Just(Event::ClientDisconnects),
        2 => Just(Event::DisconnectRecorded),
        1 => Just(Event::ClientClosesWebSocket),
        1 => Just(Event::ClientIsLost),
    ]
}

proptest! {
    #[test]
    fn a_connection_ends_by_the_table(
        events in proptest::collection::vec(event(), 1..12),
        framed in any::<bool>(),
        blocked in any::<bool>(),
        v5 in any::<bool>(),
    ) {
        let version = if v5 { Version::V5 } else { Version::V311 };
        let mut h = Harness::new(Limits::default());
        h.service.hold_connect.store(true, Ordering::Relaxed);
        h.service.hold_answers.store(true, Ordering::Relaxed);
        if framed {
            h.conn.websocket().upgraded();
        }
        h.connect(&Connect { client_id: "c", ..Connect::new(version) });
        if blocked {
            h.transport.room.store(0, Ordering::Relaxed);
        }
        let (mut state, mut told) = (State::Connecting, None);
        let mut expected: Vec<&str> = Vec::new();
        let (mut answered, mut client_closed) = (false, !framed);
        for event in events {
            match event {
                // The broker answers CONNECT once.
                Event::Accept if answered => continue,
                Event::Accept => {
                    answered = true;
                    h.conn.handshake().accept(h.service.grant("c"));
                    h.inbound.attend(&h.conn, 0);
                }
                Event::Refuse => h.conn.handshake().refuse(ReasonCode::NotAuthorized),
                Event::Close(cause) => h.conn.close(cause, ReasonCode::ServerShuttingDown),
                // Before CONNACK it would have to wait.
                Event::ClientDisconnects if state == State::Connecting => continue,
                Event::ClientDisconnects => {
                    h.send(&encoded(encode::disconnect_v3));
                }
                Event::DisconnectRecorded => h.conn.disconnect_recorded(),
                Event::ClientClosesWebSocket if !framed => continue,
                Event::ClientClosesWebSocket => {
                    h.conn.websocket().closed(&[0x88, 0]);
                    client_closed = true;
                }
                Event::ClientIsLost => h.inbound.end(&h.conn),
            }
            let (next, sent, ended) = table(state, event, version);
            expected.extend(sent);
            told = told.or(ended);
            state = next;
            if !blocked && state != State::Gone {
                let finished = h.transport.finished.load(Ordering::Relaxed);
                prop_assert_eq!(finished, state == State::Closing && client_closed, "{:?}", state);
            }
        }
        h.inbound.end(&h.conn);
        let calls = h.service.take_calls();
        let ends: Vec<_> = calls.iter().filter(|call| call.starts_with("ended")).collect();
        prop_assert_eq!(ends, [told.unwrap_or("ended Lost")]);
        h.transport.room.store(usize::MAX, Ordering::Relaxed);
        h.conn.writer().writable();
        let bytes = h.transport.bytes.lock().clone();
        let (payload, controls) = if framed { unframe(&bytes) } else { (bytes, Vec::new()) };
        prop_assert_eq!(packets(&payload, version), expected);
        let closes = framed && state == State::Closing;
        prop_assert_eq!(controls, vec![CLOSE; usize::from(closes)]);
    }
}

/// A replaced client gets its last message, whatever else waits for it.
#[test]
fn the_notice_comes_before_the_end() {
    let notice = publication("notice", b"bye", QoS::AtMostOnce, 0);
    for version in [Version::V5, Version::V311] {
        for persistent in [true, false] {
            let limits = Limits { outbox_max_bytes: 16, ..Limits::default() };
            let mut h = Harness::connected(version, limits, persistent);
            h.transport.room.store(0, Ordering::Relaxed);
            while h.deliver("t", b"0123456789", QoS::AtMostOnce, 0) == Delivered::Sent {}
            h.conn.replace(Some(&notice));
            h.transport.room.store(usize::MAX, Ordering::Relaxed);
            h.conn.writer().writable();
            let sent = h.take();
            let end: &[&str] = match version {
                Version::V5 => &["PUBLISH notice bye q0 id 0", "DISCONNECT 8e"],
                _ => &["PUBLISH notice bye q0 id 0"],
            };
            assert_eq!(sent[sent.len() - end.len()..], *end);
        }
    }
}

#[test]
fn a_notice_that_the_client_would_not_take_is_left_out() {
    let mut h = Harness::new(Limits::default());
    h.connect(&Connect { client_id: "c", maximum_packet_size: Some(60), ..Connect::new(Version::V5) });
    h.take();
    h.conn.replace(Some(&publication("notice", &[b'x'; 100], QoS::AtMostOnce, 0)));
    assert_eq!(h.take(), ["DISCONNECT 8e"]);
}
