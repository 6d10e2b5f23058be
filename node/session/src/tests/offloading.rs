//! Large writes that `apply` leaves to the event loops.

use std::sync::atomic::Ordering;

use mqtt::{QoS, ReasonCode, Version};
use state::QueuedDelivery;
use util::batch::delegate_writes;

use super::memory::{buffered, clients, fan_out};
use crate::outbound::BULK_BYTES;
use crate::testing::{Harness, after_slow_writes, fence, publication, stored};
use crate::{Cause, Delivered, Delivery, JobTicket, Limits, Metric};

/// A persistent session whose event loop writes only when the test says so.
fn client(limits: Limits) -> Harness {
    let h = Harness::connected(Version::V311, limits, true);
    *h.transport.write_requests.lock() = Some(0);
    h.service.take_calls();
    h
}

fn write_requests(h: &Harness) -> usize {
    h.transport.write_requests.lock().expect("a client of another thread")
}

fn queue(count: u64, bytes: usize) -> Vec<QueuedDelivery> {
    (0..count).map(|seq| stored(seq, &vec![b'x'; bytes], QoS::AtLeastOnce)).collect()
}

fn live(h: &Harness, bytes: usize) -> bool {
    h.deliver("t", &vec![b'x'; bytes], QoS::AtMostOnce, 0) == Delivered::Sent
}

fn queued(h: &Harness, bytes: usize) -> bool {
    let next = stored(h.conn.queued().next_seq(), &vec![b'x'; bytes], QoS::AtLeastOnce);
    h.conn.queued().deliver(&fence(), &[next], None, 0) == 1
}

fn streamed(h: &Harness, bytes: usize) -> bool {
    let payload = vec![b'x'; bytes];
    let publication = &publication("t", &payload, QoS::AtMostOnce, 0);
    let delivery =
        Delivery { publication, qos: QoS::AtMostOnce, retain: false, subscription_ids: &[], share: None };
    h.conn.paced().send(&fence(), [delivery].into_iter(), 0) == 1
}

fn job(h: &Harness, bytes: usize) -> bool {
    let message = publication("t", &vec![b'x'; bytes], QoS::AtMostOnce, 0).to_message();
    let ticket = JobTicket { feed: 1, job: 1, serial: 1 };
    h.conn.paced().room(QoS::AtMostOnce) > 0
        && h.conn.paced().send_job(&fence(), &message, QoS::AtMostOnce, &[], ticket, 0).is_ok()
}

#[test]
fn a_slow_batch_offloads_every_kind_of_large_delivery() {
    for send in [live, queued, streamed, job] {
        for (bytes, written) in [(BULK_BYTES / 2, 1), (BULK_BYTES, 0), (1 << 20, 0)] {
            let mut h = client(Limits::default());
            assert!(after_slow_writes(|| send(&h, bytes)));
            assert_eq!((h.take().len(), write_requests(&h)), (written, 1 - written));
            h.conn.writer().flush();
            assert_eq!(h.take().len(), 1 - written);
        }
    }
}

#[test]
fn a_batch_begins_by_writing_large_outboxes_itself() {
    let mut all = [(); 2].map(|()| client(Limits::default()));
    assert!(delegate_writes(|| all.iter().all(|h| queued(h, BULK_BYTES))));
    assert_eq!((all[0].take().len(), write_requests(&all[0])), (1, 0));
}

#[test]
fn a_clean_session_always_paces_its_publisher() {
    let mut h = Harness::connected(Version::V311, Limits::default(), false);
    *h.transport.write_requests.lock() = Some(0);
    assert!(after_slow_writes(|| live(&h, BULK_BYTES)));
    assert_eq!((h.take().len(), write_requests(&h)), (1, 0));
}

#[test]
fn a_connection_without_an_event_loop_is_written_at_once() {
    let mut h = client(Limits::default());
    *h.transport.write_requests.lock() = None;
    assert!(after_slow_writes(|| live(&h, BULK_BYTES)));
    assert_eq!(h.take().len(), 1);
}

#[test]
fn what_can_wait_at_its_source_waits_for_the_event_loop() {
    let mut h = client(Limits::default());
    assert!(after_slow_writes(|| queued(&h, BULK_BYTES)));
    assert!(!queued(&h, 1) && !streamed(&h, 1));
    assert_eq!((h.conn.paced().room_or_wait(QoS::AtMostOnce), h.conn.queued().load_limit()), (0, None));
    assert_eq!((h.take().len(), write_requests(&h)), (0, 1));

    let wakes = h.transport.wakes.load(Ordering::Relaxed);
    h.conn.writer().flush();
    assert!(h.transport.wakes.load(Ordering::Relaxed) > wakes);
    h.inbound.attend(&h.conn, 0);
    assert_eq!(h.service.take_calls(), ["wants more"]);
    assert!(queued(&h, 1) && streamed(&h, 1));
    assert_eq!(h.take().len(), 3);
}

#[test]
fn a_stream_at_qos_0_resumes_although_the_window_is_full() {
    let mut h = client(Limits { inflight_max: 1, ..Limits::default() });
    assert!(after_slow_writes(|| queued(&h, BULK_BYTES)));
    assert_eq!(h.conn.paced().room_or_wait(QoS::AtMostOnce), 0);
    let wakes = h.transport.wakes.load(Ordering::Relaxed);
    h.conn.writer().flush();
    assert!(h.transport.wakes.load(Ordering::Relaxed) > wakes);
    assert!(streamed(&h, 1));
    assert_eq!(h.take().len(), 2);
}

#[test]
fn small_direct_publishes_wait_in_an_offloaded_outbox_until_it_fills() {
    const COUNT: usize = 300;
    let mut h = client(Limits::default());
    assert!(after_slow_writes(|| live(&h, BULK_BYTES)));
    assert!(live(&h, 10_000) && h.take().is_empty());
    assert!((0..COUNT).all(|_| live(&h, 10_000)));
    assert_eq!(h.take().len(), COUNT + 2);
}

#[test]
fn a_backlog_never_fills_an_outbox_beyond_what_can_be_offloaded() {
    for (count, bytes) in [(4, 900_000), (20, 200_000)] {
        let (mut h, backlog) = (client(Limits::default()), queue(count, bytes));
        let mut received = 0;
        while received < backlog.len() {
            let taken =
                after_slow_writes(|| h.conn.queued().deliver(&fence(), &backlog[received..], None, 0));
            assert!(taken > 0 && h.take().is_empty());
            h.conn.writer().flush();
            assert_eq!(h.take().len(), taken);
            received += taken;
        }
    }
}

#[test]
fn a_stalled_event_loop_costs_no_message_that_cannot_wait() {
    const COUNT: usize = 5;
    for send in [live, job] {
        for bytes in [BULK_BYTES, 900_000, 3 << 20] {
            let limits = |outbox_max_bytes| Limits { outbox_max_bytes, ..Limits::default() };
            let all = [16 << 10, 128 << 10, 256 << 10, 2 << 20].map(|max| client(limits(max)));
            for sent in 1..=COUNT {
                assert!(after_slow_writes(|| all.iter().all(|h| send(h, bytes))));
                let is_paced = |h: &Harness| h.transport.bytes.lock().len() >= (sent - 1) * bytes;
                assert!(all.iter().all(is_paced), "the sender is at most one batch ahead");
            }
            for h in &all {
                h.conn.writer().flush();
                let received = h.transport.bytes.lock().len() / bytes;
                assert_eq!((received, h.count(Metric::DroppedOutboxFull)), (COUNT, 0));
            }
        }
    }
}

#[test]
fn an_offloaded_fan_out_is_charged_until_it_is_written() {
    let mut all = clients(30, true);
    all.iter().for_each(|h| *h.transport.write_requests.lock() = Some(0));
    let delivered = after_slow_writes(|| fan_out(&all, &vec![b'x'; 2 * BULK_BYTES], QoS::AtMostOnce));
    assert!(!delivered.contains(&Delivered::Dropped) && all.iter_mut().all(|h| h.take().is_empty()));
    assert!(buffered(&all[0]) >= 2 * BULK_BYTES as u64);
    all.iter().for_each(|h| h.conn.writer().flush());
    assert!(all.iter_mut().all(|h| h.take().len() == 1));
    assert_eq!(buffered(&all[0]), 0);
}

#[test]
fn a_connection_that_closes_does_not_wait_for_the_event_loop() {
    let mut h = client(Limits::default());
    assert!(after_slow_writes(|| live(&h, BULK_BYTES)));
    after_slow_writes(|| h.conn.close(Cause::Server, ReasonCode::ServerShuttingDown));
    assert_eq!(h.take().len(), 1);
    assert!(h.transport.finished.load(Ordering::Relaxed));
}
