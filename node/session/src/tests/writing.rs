use std::sync::atomic::Ordering;

use mqtt::{QoS, ReasonCode, Version};
use proptest::prelude::*;
use util::batch::{DELEGATE_AT, SERIAL_DELEGATE_AT, delegate_writes};

use crate::testing::{Harness, packets};
use crate::writer::MAX_DELEGATED_BYTES;
use crate::{Cause, Delivered, Flow, Limits, Metric, batch_writes};

#[test]
fn one_write_per_turn() {
    let h = Harness::connected(Version::V311, Limits::default(), false);
    batch_writes(|| {
        h.deliver("t", b"a", QoS::AtMostOnce, 0);
        batch_writes(|| h.deliver("t", b"b", QoS::AtMostOnce, 0));
        assert!(h.transport.bytes.lock().is_empty());
    });
    assert_eq!(packets(&h.transport.bytes.lock(), Version::V311).len(), 2);
    assert!(h.conn.out.lock().owns_nothing());
}

/// Clients of another thread, which writes only when the test says so.
fn foreign_clients(count: usize) -> Vec<Harness> {
    let all: Vec<_> =
        (0..count).map(|_| Harness::connected(Version::V311, Limits::default(), false)).collect();
    all.iter().for_each(|h| *h.transport.write_requests.lock() = Some(0));
    all
}

fn fan_out(all: &[Harness], payload: &[u8]) {
    batch_writes(|| {
        for h in all {
            h.deliver("t", payload, QoS::AtMostOnce, 0);
        }
    });
}

#[test]
fn only_a_large_batch_leaves_writes_to_their_owners() {
    let mut all = foreign_clients(DELEGATE_AT);
    fan_out(&all[1..], b"a");
    assert!(all[1..].iter_mut().all(|h| h.take().len() == 1));

    *all[0].transport.write_requests.lock() = None;
    fan_out(&all, b"b");
    assert_eq!(all[0].take(), ["PUBLISH t b q0 id 0"]);
    for h in &mut all[1..] {
        assert_eq!((h.take().len(), *h.transport.write_requests.lock()), (0, Some(1)));
        h.conn.writer().flush();
        assert_eq!(h.take(), ["PUBLISH t b q0 id 0"]);
    }
}

#[test]
fn serial_work_writes_only_the_smallest_batches_itself() {
    for (count, written) in [(1, 1), (SERIAL_DELEGATE_AT - 1, 1), (SERIAL_DELEGATE_AT, 0)] {
        let mut all = foreign_clients(count);
        delegate_writes(|| fan_out(&all, b"a"));
        for h in &mut all {
            assert_eq!((h.take().len(), *h.transport.write_requests.lock()), (written, Some(1 - written)));
            h.conn.writer().flush();
            assert_eq!(h.take().len(), 1 - written);
        }
    }
}

#[test]
fn a_stalled_owner_does_not_let_delegated_outboxes_overflow() {
    const COUNT: usize = 100;
    let mut all = foreign_clients(DELEGATE_AT);
    let payload = [b'x'; 1_000];
    (0..COUNT).for_each(|_| fan_out(&all, &payload));
    for h in &mut all {
        assert!(h.take().len() >= COUNT - MAX_DELEGATED_BYTES / payload.len());
    }
}

#[test]
fn a_connection_that_closes_writes_its_delegated_outbox_first() {
    let mut all = foreign_clients(DELEGATE_AT);
    fan_out(&all, b"last");
    let h = &mut all[0];
    h.conn.close(Cause::Server, ReasonCode::ServerShuttingDown);
    h.conn.writer().flush();
    assert_eq!(h.take(), ["PUBLISH t last q0 id 0"]);
    assert!(h.transport.finished.load(Ordering::Relaxed));
}

#[test]
fn a_full_outbox_drops_qos_0_and_delays_the_rest() {
    let limits = Limits { outbox_max_bytes: 100, ..Limits::default() };
    let mut h = Harness::connected(Version::V311, limits, false);
    h.transport.room.store(10, Ordering::Relaxed);
    for _ in 0..4 {
        assert_eq!(h.deliver("t", &[b'x'; 30], QoS::AtMostOnce, 0), Delivered::Sent);
    }
    assert_eq!(h.deliver("t", b"late", QoS::AtMostOnce, 0), Delivered::Dropped);
    assert_eq!(h.count(Metric::DroppedOutboxFull), 1);
    assert_eq!(h.deliver("t", b"kept", QoS::AtLeastOnce, 0), Delivered::Queued);
    h.transport.room.store(usize::MAX, Ordering::Relaxed);
    h.conn.writer().writable();
    let got = h.take();
    assert_eq!(got.len(), 5);
    assert_eq!(got[4], "PUBLISH t kept q1 id 1");
}

#[test]
fn a_client_that_does_not_read_is_not_read_either() {
    let limits = Limits { outbox_max_bytes: 100, packet_max_bytes: 100, ..Limits::default() };
    let mut h = Harness::connected(Version::V311, limits, false);
    h.transport.room.store(0, Ordering::Relaxed);
    let pings = [0xC0, 0].repeat(300);
    assert_eq!(h.send(&pings), Flow::Held);
    let wakes = h.transport.wakes.load(Ordering::Relaxed);
    h.transport.room.store(usize::MAX, Ordering::Relaxed);
    h.conn.writer().writable();
    assert!(h.transport.wakes.load(Ordering::Relaxed) > wakes);
    assert_eq!(h.inbound.attend(&h.conn, 0), Flow::Open);
    assert_eq!(h.take().len(), 300);
}

/// The periodic check frees what idle connections do not need, and must not forget since when this one waits.
#[test]
fn a_client_is_behind_until_it_reads() {
    let mut h = Harness::connected(Version::V311, Limits::default(), false);
    h.service.clock_ms.store(1_000, Ordering::Relaxed);
    h.transport.room.store(0, Ordering::Relaxed);
    h.deliver("t", b"x", QoS::AtMostOnce, 0);
    h.service.clock_ms.store(4_000, Ordering::Relaxed);
    h.conn.shrink();
    assert_eq!(h.conn.outstanding().behind_for_ms, 3_000);
    h.transport.room.store(usize::MAX, Ordering::Relaxed);
    h.conn.writer().writable();
    assert_eq!((h.conn.outstanding().behind_for_ms, h.take().len()), (0, 1));
}

#[test]
fn a_slow_client_gets_what_was_sent_before_the_close() {
    let mut h = Harness::connected(Version::V5, Limits::default(), false);
    h.transport.room.store(5, Ordering::Relaxed);
    h.deliver("t", &[b'x'; 30], QoS::AtMostOnce, 0);
    let wakes = h.transport.wakes.load(Ordering::Relaxed);
    h.conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver);
    assert!(h.conn.writer().has_output());
    assert!(!h.transport.finished.load(Ordering::Relaxed));
    // The owner is woken, and decides how long to wait.
    assert!(h.transport.wakes.load(Ordering::Relaxed) > wakes);
    assert_eq!(h.inbound.attend(&h.conn, 0), Flow::Over);
    assert_eq!(h.deliver("t", b"x", QoS::AtMostOnce, 0), Delivered::Dropped);
    assert_eq!(h.count(Metric::DroppedClosed), 1);
    h.transport.room.store(usize::MAX, Ordering::Relaxed);
    h.conn.writer().writable();
    assert_eq!(h.take().last().map(String::as_str), Some("DISCONNECT 8e"));
    assert!(h.transport.finished.load(Ordering::Relaxed) && !h.conn.writer().has_output());
}

/// The payload of binary frames, of one packet each, and the opcodes of control frames.
pub(super) fn unframe(mut bytes: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let (mut payload, mut controls) = (Vec::new(), Vec::new());
    while !bytes.is_empty() {
        let (len, header) = match bytes[1] {
            126 => (usize::from(u16::from_be_bytes([bytes[2], bytes[3]])), 4),
            127 => (u64::from_be_bytes(bytes[2..10].try_into().expect("8 bytes")) as usize, 10),
            len => (usize::from(len), 2),
        };
        match bytes[0] {
            0x82 => {
                let packet = &bytes[header..header + len];
                let whole = mqtt::frame_len(packet, u32::MAX).expect("a packet");
                assert_eq!(whole, Some(len), "one packet in each frame");
                payload.extend_from_slice(packet);
            }
            other => controls.push(other & 0x0F),
        }
        bytes = &bytes[header + len..];
    }
    (payload, controls)
}

proptest! {
    /// However appends and partial writes interleave, the bytes arrive in order and in whole frames.
    #[test]
    fn the_outbox_keeps_order_through_blocking(
        framed in any::<bool>(),
        steps in proptest::collection::vec((0u8..4, 0usize..300), 1..60),
    ) {
        let mut h = Harness::connected(Version::V311, Limits::default(), false);
        if framed {
            h.conn.websocket().upgraded();
        }
        let (mut sent, mut room, mut pongs) = (0u32, 0, Vec::new());
        h.transport.room.store(0, Ordering::Relaxed);
        for (step, size) in steps {
            match step {
                0 | 1 => {
                    let payload = [&sent.to_be_bytes()[..], &vec![7; size * 10]].concat();
                    prop_assert_eq!(h.deliver("t", &payload, QoS::AtMostOnce, 0), Delivered::Sent);
                    sent += 1;
                }
                2 if framed => {
                    h.conn.websocket().append_raw(&[0x8A, 0]);
                    pongs.push(10);
                }
                _ => {
                    room += size;
                    h.transport.room.store(room, Ordering::Relaxed);
                    h.conn.writer().writable();
                }
            }
        }
        h.transport.room.store(usize::MAX, Ordering::Relaxed);
        h.conn.writer().writable();
        let mut bytes = std::mem::take(&mut *h.transport.bytes.lock());
        if framed {
            let (payload, controls) = unframe(&bytes);
            prop_assert_eq!(controls, pongs);
            bytes = payload;
        }
        *h.transport.bytes.lock() = bytes;
        let got = h.take();
        prop_assert_eq!(got.len(), sent as usize);
        for (i, packet) in got.iter().enumerate() {
            let tag = (i as u32).to_be_bytes().escape_ascii().to_string();
            prop_assert!(packet.starts_with(&format!("PUBLISH t {tag}")), "{packet}");
        }
        h.inbound.check(&h.conn, 1);
        prop_assert!(h.conn.out.lock().owns_nothing());
    }
}
