//! Connections that share a memory account.

use std::sync::atomic::Ordering;

use accounting::{Category, Class, Owner, Reservation};
use mqtt::{Connect, QoS, Version};

use crate::charge::ALLOWANCE_BYTES;
use crate::testing::{Harness, MemoryTransport, fence, publication, publish_bytes, stored};
use crate::{
    Conn, Copies, Delivered, Delivery, Flow, GroupDelivery, Held, Inbound, Limits, Metric, PublishOrder,
    batch_writes,
};

/// The budget of buffers.
pub(super) const BUDGET: u64 = 4_000_000;
const LARGE: usize = 100_000;
const STALL_TIMEOUT_MS: u64 = 30_000;

/// Anonymous clients of one node.
pub(super) fn clients(count: usize, persistent: bool) -> Vec<Harness> {
    clients_with(count, persistent, Limits::default())
}

pub(super) fn clients_with(count: usize, persistent: bool, limits: Limits) -> Vec<Harness> {
    let Harness { service, context, .. } = Harness::new(limits);
    context.memory.set_limit(4 * BUDGET);
    service.persistent.store(persistent, Ordering::Relaxed);
    let connected = |n: usize| {
        let transport = MemoryTransport::new(context.clone());
        let (service, context, conn) = (service.clone(), context.clone(), Conn::new(transport.clone()));
        let (inbound, version) = (Inbound::new(0), Version::V311);
        let mut h = Harness { service, context, transport, conn, inbound, now_ms: 0, version };
        h.connect(&Connect { client_id: &n.to_string(), ..Connect::new(version) });
        h.take();
        h.service.take_calls();
        h.transport.wakes.store(0, Ordering::Relaxed);
        h
    };
    (0..count).map(connected).collect()
}

pub(super) fn stall(h: &Harness) {
    h.transport.room.store(0, Ordering::Relaxed);
}

pub(super) fn buffered(h: &Harness) -> u64 {
    h.context.memory.usage().of_class(Class::Buffer)
}

/// Takes the whole budget of buffers, and the overdraft of a category.
pub(super) fn exhaust(h: &Harness, category: Category) -> Reservation {
    let mut all = h.context.memory.reservation(category, &Owner::Node);
    all.overdraw(BUDGET).expect("the overdraft is free");
    all
}

/// Acts as the front end until `until_ms`: attends after wake-ups, and checks only when asked to. Returns the last flow.
pub(super) fn run(h: &mut Harness, until_ms: u64) -> Flow {
    let (mut flow, mut check_ms) = (Flow::Open, h.inbound.must_check().then_some(h.now_ms));
    loop {
        if h.transport.wakes.swap(0, Ordering::Relaxed) > 0 {
            flow = batch_writes(|| h.inbound.attend(&h.conn, h.now_ms));
            check_ms = if h.inbound.must_check() { Some(h.now_ms) } else { check_ms };
        } else if let Some(at_ms) = check_ms.filter(|at_ms| *at_ms <= until_ms) {
            h.now_ms = at_ms;
            check_ms = h.inbound.check(&h.conn, at_ms);
            if check_ms.is_none() {
                return Flow::Over;
            }
        } else {
            // The next call starts with the check that is pending.
            h.transport.wakes.store(usize::from(check_ms.is_some()), Ordering::Relaxed);
            return flow;
        }
    }
}

pub(super) fn fan_out(to: &[Harness], payload: &[u8], qos: QoS) -> Vec<Delivered> {
    let (publication, copies) = (publication("t", payload, qos, 0), Copies::default());
    let delivery =
        Delivery { publication: &publication, qos, retain: false, subscription_ids: &[], share: None };
    batch_writes(|| to.iter().map(|h| h.conn.deliveries().deliver(&delivery, &copies, 0)).collect())
}

#[test]
fn stalled_subscribers_stay_within_the_budget_and_spare_one_that_keeps_up() {
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
        let mut all = clients(41, false);
        let mut healthy = all.pop().expect("a client");
        for h in &all {
            stall(h);
            (0..100).for_each(|_| _ = h.deliver("t", &[0; 10_000], qos, 0));
        }
        let outboxes: usize = all.iter().map(|h| h.conn.outstanding().outbox_bytes).sum();
        assert!((outboxes as u64..BUDGET).contains(&buffered(&healthy)), "{}", buffered(&healthy));
        assert!(healthy.count(Metric::DroppedOutboxFull) + healthy.count(Metric::DroppedQueueFull) > 3_000);
        assert_eq!(healthy.deliver("t", &vec![b'x'; LARGE], qos, 0), Delivered::Sent);
        assert_eq!(healthy.take().len(), 1);
        all.iter().for_each(|h| h.conn.writer().abort());
        assert_eq!(buffered(&healthy), 0);
    }
}

#[test]
fn a_fan_out_beyond_the_budget_reaches_everyone_in_order() {
    let mut all = clients(60, false);
    batch_writes(|| {
        assert!(!fan_out(&all, &vec![b'x'; LARGE], QoS::AtMostOnce).contains(&Delivered::Dropped));
        assert!(
            buffered(&all[0]) < 3 * LARGE as u64,
            "the first client gets a copy, and the others share one"
        );
        assert!(!fan_out(&all, b"next", QoS::AtLeastOnce).contains(&Delivered::Dropped));
    });
    for h in &mut all {
        run(h, 1_000);
        assert_eq!(h.take()[1..], ["PUBLISH t next q1 id 1"]);
    }
}

#[test]
fn large_messages_wait_for_subscribers_whose_sockets_are_full() {
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
        let all = clients(30, false);
        all.iter().for_each(stall);
        for _ in 0..3 {
            assert!(!fan_out(&all, &vec![b'x'; LARGE], qos).contains(&Delivered::Dropped));
        }
    }
}

#[test]
fn a_burst_for_stalled_subscribers_leaves_room_for_their_owner() {
    let all = clients(50, false);
    all.iter().for_each(stall);
    batch_writes(|| (0..17).for_each(|_| _ = fan_out(&all, &[0; 8_000], QoS::AtMostOnce)));
    // A single owner may hold 8/9 of the budget.
    assert!(buffered(&all[0]) < BUDGET * 7 / 9, "{}", buffered(&all[0]));
}

#[test]
fn small_deliveries_and_answers_need_no_room() {
    let mut h = clients(1, false).remove(0);
    let _all = exhaust(&h, Category::Outbound);
    assert_eq!(h.deliver("t", b"a", QoS::AtMostOnce, 0), Delivered::Sent);
    h.send(&[0xC0, 0]);
    assert_eq!(h.take(), ["PUBLISH t a q0 id 0", "PINGRESP"]);
}

#[test]
fn a_queue_that_waits_for_memory_is_resumed_although_its_connection_holds_nothing() {
    let mut h = clients(1, true).remove(0);
    let (all, items) = (exhaust(&h, Category::Outbound), [stored(0, &vec![b'x'; LARGE], QoS::AtLeastOnce)]);
    assert_eq!(h.conn.queued().deliver(&fence(), &items, None, 0), 0);
    assert!(!h.conn.queued().begin_load(1, LARGE));
    assert_eq!(h.conn.paced().room(QoS::AtMostOnce), 0);
    run(&mut h, 0);
    h.service.take_calls();
    drop(all);
    run(&mut h, 1_000);
    assert_eq!(h.service.take_calls(), ["wants more"]);
    assert!(h.conn.paced().room(QoS::AtMostOnce) > 0);
    assert_eq!(h.conn.queued().deliver(&fence(), &items, None, 0), 1);
}

#[test]
fn a_read_from_the_store_keeps_its_room_and_a_full_socket_gets_no_more() {
    let h = clients(1, true).remove(0);
    stall(&h);
    assert!(h.conn.queued().load_limit().is_some_and(|bytes| bytes < LARGE));
    let items: Vec<_> = (0..2).map(|seq| stored(seq, &vec![b'x'; LARGE], QoS::AtLeastOnce)).collect();
    assert!(h.conn.queued().begin_load(1, items[0].message.size_bytes()));
    assert_eq!(h.conn.queued().load_limit(), None);
    let all = exhaust(&h, Category::Outbound);
    h.conn.queued().finish_load(|| assert_eq!(h.conn.queued().deliver(&fence(), &items[..1], None, 0), 1));
    drop(all);
    assert_eq!((h.conn.queued().load_limit(), h.conn.queued().deliver(&fence(), &items, None, 0)), (None, 1));
}

#[test]
fn unacknowledged_messages_of_a_shared_subscription_are_charged() {
    let mut h = clients(1, false).remove(0);
    let (payload, qos) = (vec![b'x'; LARGE], QoS::AtLeastOnce);
    let (publication, share) =
        (publication("t", &payload, qos, 0), Some(GroupDelivery { group: 1, moves: 0 }));
    let delivery = Delivery { publication: &publication, qos, retain: false, subscription_ids: &[], share };
    let mut sent = 0;
    while h.conn.deliveries().deliver(&delivery, &Copies::default(), 0) == Delivered::Sent {
        sent += 1;
    }
    assert!((sent * LARGE as u64..BUDGET).contains(&buffered(&h)), "{sent} sent, {}", buffered(&h));
    (1..=sent + 1).for_each(|id| _ = h.send(&[0x40, 2, 0, id as u8]));
    assert!(buffered(&h) < 1_000, "{}", buffered(&h));
}

#[test]
fn a_fan_out_to_many_shared_subscriptions_reserves_their_copies() {
    let all = clients(60, false);
    let (payload, qos) = (vec![b'x'; LARGE], QoS::AtLeastOnce);
    let (publication, share) =
        (publication("t", &payload, qos, 0), Some(GroupDelivery { group: 1, moves: 0 }));
    let delivery = Delivery { publication: &publication, qos, retain: false, subscription_ids: &[], share };
    batch_writes(|| {
        let is_sent =
            |h: &&Harness| h.conn.deliveries().deliver(&delivery, &Copies::default(), 0) == Delivered::Sent;
        let sent = all.iter().take_while(is_sent).count();
        assert!(sent > 0 && buffered(&all[0]) >= (2 * sent * LARGE) as u64, "{sent} sent");
    });
}

#[test]
fn in_flight_windows_are_counted_until_their_connections_end() {
    let (before, all) = (crate::overhead::bytes(), clients(400, false));
    (0..500).for_each(|_| _ = fan_out(&all, b"x", QoS::AtLeastOnce));
    let peak = crate::overhead::bytes();
    assert!(peak > before + (3 << 20), "{peak}");
    all.iter().for_each(|h| h.conn.out.lock().cold = None);
    assert!(crate::overhead::bytes() + (3 << 20) < peak);
}

#[test]
fn a_stalled_client_is_evicted_only_when_others_are_refused() {
    let mut all = clients(2, false);
    stall(&all[0]);
    all[0].deliver("t", &vec![b'x'; LARGE], QoS::AtMostOnce, 0);
    let packet = publish_bytes(Version::V311, "t", &vec![b'x'; LARGE], QoS::AtMostOnce, 0);
    all[1].send(&packet[..LARGE / 2]);
    for h in &mut all {
        assert_eq!(run(h, 2 * STALL_TIMEOUT_MS), Flow::Open);
    }
    assert!(exhaust(&all[0], Category::Replays).try_grow(1).is_err());
    for h in &mut all {
        h.inbound.check(&h.conn, 2 * STALL_TIMEOUT_MS);
        assert!(h.conn.is_closing());
    }
    assert_eq!(all[0].count(Metric::StallTimeouts), 2);
}

#[test]
fn a_stalled_client_with_a_full_outbox_yields_to_a_lagging_one_that_holds_nothing() {
    let mut all = clients(3, false);
    all.iter().for_each(stall);
    for (h, bytes) in all.iter_mut().zip([5 * LARGE, LARGE]) {
        h.deliver("t", &vec![b'x'; bytes], QoS::AtMostOnce, 0);
        run(h, 0);
    }
    let mut lagging = all[0].context.memory.reservation(Category::Outbound, &Owner::Node);
    lagging.resize(BUDGET / 2);
    all[2].deliver("t", b"fills the socket", QoS::AtMostOnce, 0);
    assert_eq!(all[2].deliver("t", &vec![b'x'; LARGE], QoS::AtMostOnce, 0), Delivered::Sent);
    let flows: Vec<_> = all.iter_mut().map(|h| run(h, 2 * STALL_TIMEOUT_MS)).collect();
    assert_eq!(flows, [Flow::Over, Flow::Open, Flow::Open]);
}

#[test]
fn incomplete_packets_beyond_the_budget_take_turns() {
    let mut all = clients(20, false);
    all[0].service.quiet.store(true, Ordering::Relaxed);
    let packet = publish_bytes(Version::V311, "t", &vec![b'x'; 1_000_000], QoS::AtMostOnce, 0);
    let (head, rest) = packet.split_at(2 * ALLOWANCE_BYTES);
    let flows: Vec<_> = all.iter_mut().map(|h| h.send(head)).collect();
    assert!(flows.contains(&Flow::Held) && buffered(&all[0]) < BUDGET + 1_000_000);
    for (h, flow) in all.iter_mut().zip(flows) {
        assert!(flow == Flow::Open || run(h, 1_000) == Flow::Open);
        assert_eq!(h.send(rest), Flow::Open);
    }
    assert_eq!((all[0].service.published.load(Ordering::Relaxed), buffered(&all[0])), (20, 0));
}

#[test]
fn a_publisher_that_waits_for_memory_does_not_time_out() {
    let mut h = clients(1, false).remove(0);
    let mut all = exhaust(&h, Category::Inbound);
    let packet = publish_bytes(Version::V311, "t", &vec![b'x'; LARGE], QoS::AtMostOnce, 0);
    assert_eq!(h.send(&packet[..LARGE / 2]), Flow::Held);
    assert_eq!(run(&mut h, 3 * STALL_TIMEOUT_MS), Flow::Held);
    // The class stays full, so only the overdraft lets the packet through.
    all.repay();
    assert_eq!(run(&mut h, 3 * STALL_TIMEOUT_MS + 1_000), Flow::Open);
}

#[test]
fn held_publishes_are_charged_and_pause_reading_when_memory_is_short() {
    let h = clients(1, false).remove(0);
    let mut order = PublishOrder::default();
    let message = publication("t", &vec![b'x'; LARGE], QoS::AtMostOnce, 0).to_message();
    order.hold(Held { message, ticket: None, packet_id: 0, epoch: 1, link: None });
    h.conn.backpressure().update(&mut order);
    assert!(buffered(&h) > LARGE as u64 && !order.blocks_reading());
    let _all = exhaust(&h, Category::Inbound);
    h.conn.backpressure().update(&mut order);
    assert!(h.conn.backpressure().must_stall());
    order.next_held();
    h.conn.backpressure().update(&mut order);
    assert!(!h.conn.backpressure().must_stall() && buffered(&h) == BUDGET);
}

#[test]
fn the_waiting_publishes_of_others_leave_a_light_owner_several_per_turn() {
    for (tenant, others_bytes, expected) in [
        (None, BUDGET * 5 / 8, 4..=16),
        (Some("calm"), BUDGET * 5 / 8, 128..=1000),
        (None, BUDGET, 1..=1),
        (Some("calm"), BUDGET, 1..=1),
    ] {
        let h = clients(1, false).remove(0);
        if let Some(tenant) = tenant {
            assert!(h.conn.tenant.set(Box::new(tenant.parse().expect("a name"))).is_ok());
        }
        let mut others = h.context.memory.reservation(Category::Inbound, &Owner::User("greedy".into()));
        others.resize(others_bytes);
        let mut order = PublishOrder::default();
        while !order.blocks_reading() {
            order.await_turn();
            let message = publication("t", &[b'x'; 100], QoS::AtMostOnce, 0).to_message();
            order.hold(Held { message, ticket: None, packet_id: 0, epoch: 1, link: None });
            h.conn.backpressure().update(&mut order);
        }
        assert!(expected.contains(&order.held_count()), "{} beside {others_bytes} bytes", order.held_count());
    }
}

#[test]
fn a_client_that_does_not_read_its_answers_is_paused_early_when_memory_is_short() {
    let mut h = clients(1, false).remove(0);
    stall(&h);
    let _all = exhaust(&h, Category::Outbound);
    let pings = [0xC0, 0].repeat(1_000);
    assert!((0..40).any(|_| h.send(&pings) == Flow::Held));
}

#[test]
fn the_allowances_of_a_wide_fan_out_do_not_add_up() {
    let (all, payload) = (clients(2 * util::batch::DELEGATE_AT, false), [0; ALLOWANCE_BYTES / 2]);
    batch_writes(|| {
        all.iter().for_each(|h| _ = h.deliver("t", &payload, QoS::AtMostOnce, 0));
        assert!(buffered(&all[0]) >= (all.len() / 2 * payload.len()) as u64);
    });
    assert_eq!(buffered(&all[0]), 0);
}
