//! Payloads that the outboxes and queues of many connections share.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use mqtt::{Message, Packet, QoS, ReasonCode, Version, encode};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::memory::{buffered, clients, clients_with, exhaust, fan_out, run, stall};
use crate::testing::{Harness, fence, publication, stored};
use crate::{Copies, Delivered, Delivery, Limits, Metric, batch_writes};

const DEVICES: usize = 30;
/// A copy for each device would take three times the budget.
const IMAGE_BYTES: usize = 400_000;

/// Lets the client read in small steps and acknowledge until nothing is left. Returns the payloads.
fn download(h: &mut Harness) -> Vec<Vec<u8>> {
    h.transport.room.store(30_000, Ordering::Relaxed);
    let mut stream = Vec::new();
    let mut payloads = Vec::new();
    loop {
        h.conn.writer().writable();
        let read = std::mem::take(&mut *h.transport.bytes.lock());
        if read.is_empty() {
            return payloads;
        }
        stream.extend(read);
        let mut acks = Vec::new();
        let mut rest = &stream[..];
        while let Ok(Some(len)) = mqtt::frame_len(rest, u32::MAX)
            && let Some((packet, after)) = rest.split_at_checked(len)
        {
            match mqtt::decode_from_server(packet, h.version).expect("a valid packet") {
                Packet::Publish(publish) => {
                    payloads.push(publish.payload.to_vec());
                    match publish.qos {
                        QoS::AtMostOnce => {}
                        QoS::AtLeastOnce => {
                            encode::puback(&mut acks, h.version, publish.packet_id, ReasonCode::Success)
                        }
                        QoS::ExactlyOnce => {
                            encode::pubrec(&mut acks, h.version, publish.packet_id, ReasonCode::Success)
                        }
                    }
                }
                Packet::PubRel(rel) => {
                    encode::pubcomp(&mut acks, h.version, rel.packet_id, ReasonCode::Success)
                }
                other => panic!("unexpected {}", other.name()),
            }
            rest = after;
        }
        stream = rest.to_vec();
        h.send(&acks);
    }
}

fn deliver(h: &Harness, message: &Message, copies: &Copies, retain: bool) -> Delivered {
    let publication = &message.borrow();
    let delivery = Delivery { publication, qos: message.qos, retain, subscription_ids: &[], share: None };
    h.conn.deliveries().deliver(&delivery, copies, 0)
}

fn message(bytes: usize, qos: QoS) -> Arc<Message> {
    let payload: Vec<u8> = (0..=250).cycle().take(bytes).collect();
    publication("t", &payload, qos, 0).to_message()
}

#[test]
fn stalled_devices_get_a_whole_image_that_fits_only_once() {
    for (chunk_bytes, qos, inflight_max) in [
        (1_000, QoS::AtLeastOnce, 1024),
        (1_000, QoS::ExactlyOnce, 1),
        (8_000, QoS::AtMostOnce, 1024),
        (8_000, QoS::ExactlyOnce, 1024),
        (40_000, QoS::AtLeastOnce, 2),
        (200_000, QoS::AtLeastOnce, 1024),
    ] {
        let case = format!("{chunk_bytes} bytes at {qos:?}, window {inflight_max}");
        let mut all = clients_with(DEVICES, false, Limits { inflight_max, ..Limits::default() });
        all.iter().for_each(stall);
        let image: Vec<_> = (0..IMAGE_BYTES / chunk_bytes).map(|n| vec![n as u8; chunk_bytes]).collect();
        // A burst is appended before any write shows that the sockets are full.
        for burst in image.chunks(100) {
            batch_writes(|| burst.iter().for_each(|chunk| _ = fan_out(&all, chunk, qos)));
        }
        let dropped = all[0].count(Metric::DroppedQueueFull) + all[0].count(Metric::DroppedOutboxFull);
        assert_eq!(dropped, 0, "{case}");
        for h in &mut all {
            assert!(download(h) == image, "{case}");
        }
        all.iter().for_each(|h| h.conn.writer().abort());
        assert_eq!(buffered(&all[0]), 0, "{case}");
    }
}

#[test]
fn a_message_in_the_queues_of_persistent_sessions_is_charged_once() {
    let mut all = clients(DEVICES, true);
    let items = [stored(0, &vec![b'x'; IMAGE_BYTES], QoS::AtLeastOnce)];
    for h in &all {
        stall(h);
        assert_eq!(h.conn.queued().deliver(&fence(), &items, None, 0), 1);
    }
    assert!((IMAGE_BYTES..2 * IMAGE_BYTES).contains(&(buffered(&all[0]) as usize)));
    for h in &mut all {
        assert!(download(h) == [items[0].message.payload()]);
    }
    assert_eq!(buffered(&all[0]), 0);
}

#[test]
fn a_large_retained_message_waits_for_the_suback_without_a_copy_per_client() {
    let mut all = clients(DEVICES, false);
    all[0].service.hold_answers.store(true, Ordering::Relaxed);
    let image = message(IMAGE_BYTES, QoS::AtLeastOnce);
    for h in &mut all {
        h.send(&[0x82, 6, 0, 1, 0, 1, b't', 1]);
        assert_ne!(deliver(h, &image, &Copies::of(image.clone()), true), Delivered::Dropped);
    }
    assert!(buffered(&all[0]) < 3 * IMAGE_BYTES as u64, "{}", buffered(&all[0]));
    for h in &mut all {
        h.conn.acks().suback(1, &[ReasonCode::Success]);
        let suback: Vec<u8> = h.transport.bytes.lock().drain(..5).collect();
        assert_eq!(suback[0], 0x90);
        assert!(download(h) == [image.payload()]);
    }
}

#[test]
fn queued_deliveries_keep_their_own_options() {
    let mut h = clients_with(1, false, Limits { inflight_max: 1, ..Limits::default() }).remove(0);
    let levels = [1, 1, 1, 2, 2, 1, 2].map(|level| QoS::from_u8(level).expect("a QoS"));
    levels.iter().for_each(|qos| _ = h.deliver("t", b"x", *qos, 0));
    for (id, qos) in (1..).zip(levels) {
        assert_eq!(h.take().last(), Some(&format!("PUBLISH t x q{} id {id}", qos as u8)));
        if qos == QoS::ExactlyOnce {
            h.send(&[0x50, 2, 0, id, 0x70, 2, 0, id]);
        } else {
            h.send(&[0x40, 2, 0, id]);
        }
    }
}

#[test]
fn a_queued_message_is_sent_without_further_memory() {
    let mut h = clients_with(1, false, Limits { inflight_max: 1, ..Limits::default() }).remove(0);
    let image = message(IMAGE_BYTES, QoS::AtLeastOnce);
    h.deliver("t", b"first", QoS::AtLeastOnce, 0);
    assert_eq!(deliver(&h, &image, &Copies::default(), false), Delivered::Queued);
    let _all = exhaust(&h, accounting::Category::Outbound);
    run(&mut h, 0);
    assert!(download(&mut h) == [b"first", image.payload()]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// The oracle is a client that keeps up and gets copies.
    #[test]
    fn sharing_does_not_change_the_byte_stream(
        is_websocket in any::<bool>(),
        steps in proptest::collection::vec((0u8..5, prop_oneof![0usize..400, 2_000usize..100_000]), 1..20),
    ) {
        let [oracle, slow] = [(); 2].map(|()| Harness::connected(Version::V5, Limits::default(), false));
        if is_websocket {
            oracle.conn.websocket().upgraded();
            slow.conn.websocket().upgraded();
        }
        stall(&slow);
        for (step, bytes) in steps {
            let message = message(bytes, QoS::AtLeastOnce);
            let deliver_to_both = |copies: Copies| {
                assert_eq!(deliver(&oracle, &message, &Copies::default(), false), Delivered::Sent);
                assert_eq!(deliver(&slow, &message, &copies, false), Delivered::Sent);
            };
            match step {
                0 => deliver_to_both(Copies::default()),
                1 => deliver_to_both(Copies::of(message.clone())),
                // Another thread appends during a write.
                2 => batch_writes(|| {
                    let taken = slow.conn.out.lock().take();
                    deliver_to_both(Copies::of(message.clone()));
                    slow.conn.out.lock().put_back(taken);
                }),
                _ => {
                    slow.transport.room.fetch_add(bytes, Ordering::Relaxed);
                    slow.conn.writer().writable();
                }
            }
        }
        slow.transport.room.store(usize::MAX, Ordering::Relaxed);
        slow.conn.writer().writable();
        prop_assert!(*slow.transport.bytes.lock() == *oracle.transport.bytes.lock());
        prop_assert_eq!(buffered(&slow), 0);
    }
}
