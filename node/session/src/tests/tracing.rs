use mqtt::{Connect, QoS, ReasonCode, SubOptions, SubscribeFilter, Version, encode};

use crate::testing::{Harness, encoded, publish_bytes};
use crate::{Delivered, Limits, Metric};

fn take(h: &Harness) -> Vec<String> {
    std::mem::take(&mut *h.service.traced.lock())
}

/// A client connects, subscribes, publishes and disconnects.
fn live(h: &mut Harness) {
    let connect = Connect {
        client_id: "c",
        username: Some("ann"),
        password: Some(b"hunter2"),
        ..Connect::new(Version::V5)
    };
    h.connect(&connect);
    let filter = SubscribeFilter { filter: "t/#", options: SubOptions::default() };
    let subscribe = encoded(|buf| encode::subscribe(buf, Version::V5, 1, 0, &[filter]).expect("fits"));
    h.send(&subscribe);
    h.send(&publish_bytes(Version::V5, "t/1", b"x", QoS::AtLeastOnce, 2));
    h.deliver("late", b"x", QoS::AtMostOnce, 1);
    let goodbye = encoded(|buf| {
        let _ = encode::disconnect(buf, &mqtt::Disconnect::default(), u32::MAX);
    });
    h.send(&goodbye);
    h.inbound.end(&h.conn);
}

#[test]
fn events_are_reported_while_something_is_traced() {
    let mut h = Harness::new(Limits::default());
    h.context.set_traced(true);
    h.service.clock_ms.store(2, std::sync::atomic::Ordering::Relaxed);
    live(&mut h);
    let mut traced = take(&h);
    let connect = traced.remove(0);
    assert!(connect.starts_with("In CONNECT: from ") && connect.ends_with("user \"ann\""), "{connect}");
    assert!(!connect.contains("hunter2"));
    assert_eq!(
        traced,
        [
            "Out CONNACK: new session, incarnation 7",
            "In SUBSCRIBE t/#",
            "Out SUBACK",
            "Out PUBLISH t/1",
            "Out PUBACK",
            "Here dropped late: the message has expired",
            "In DISCONNECT",
            "Here closed: by the client",
        ]
    );
}

#[test]
fn no_events_are_reported_while_nothing_is_traced() {
    let mut h = Harness::new(Limits::default());
    live(&mut h);
    assert!(take(&h).is_empty());
}

#[test]
fn events_say_why_a_client_was_refused_or_a_message_dropped() {
    let mut h = Harness::new(Limits::default());
    h.context.set_traced(true);
    *h.service.refuse.lock() = Some(ReasonCode::Banned);
    h.connect(&Connect { client_id: "c", ..Connect::new(Version::V5) });
    assert_eq!(take(&h)[1..], ["Out CONNACK"]);

    let mut h = Harness::connected(Version::V5, Limits { queue_max: 1, ..Limits::default() }, false);
    h.context.set_traced(true);
    let full = usize::from(Limits::default().inflight_max) + 2;
    (0..full).for_each(|_| assert_ne!(h.deliver("t", b"x", QoS::AtLeastOnce, 0), Delivered::TooEarly));
    assert_eq!(h.count(Metric::DroppedQueueFull), 1);
    let traced = take(&h);
    assert_eq!(
        traced[full - 2..],
        [
            "Here waiting t: for the client's earlier messages",
            "Here dropped t: the client is not acknowledging: its queue is full",
        ]
    );
    h.send(&[0xC0, 1, 0]);
    assert!(take(&h)[0].starts_with("Out DISCONNECT: "));
}
