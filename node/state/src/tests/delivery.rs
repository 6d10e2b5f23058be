//! A session's queue: positions, acknowledgements, DUP, expiry and limits.

use DeliveryStep::{Done, Received};

use super::limits::{PACKET_IDS, QueueLimits, RESERVE_AHEAD, RESERVED_MAX, WhenFull};
use super::*;

/// Client "c" on node 1, subscribed to "a" at QoS 2.
fn reader(rig: &mut Rig, receive_maximum: u16) -> Incarnation {
    let (inc, _) = rig.claim(1, Claim { claimant: Claimant::client(receive_maximum), ..persistent("c") });
    rig.subscribe(1, "c", inc, &[sub("a", 2)]);
    inc
}

fn publish(rig: &mut Rig, payloads: std::ops::Range<u32>) {
    for p in payloads {
        rig.publish(1, message("a", &p.to_string(), 1));
    }
}

fn release(rig: &mut Rig, incarnation: Incarnation, sent: Option<QueueSeq>) {
    let client = "c".into();
    let will = WillFate::Discard;
    rig.run(1, disconnect(Release { sent, ..Release::new(client, incarnation, will) }));
}

fn seqs(rig: &Rig) -> Vec<QueueSeq> {
    rig.deliveries("c").iter().map(|s| s.seq).collect()
}

fn dups(rig: &Rig) -> Vec<bool> {
    rig.deliveries("c").iter().map(|s| s.dup).collect()
}

#[test]
fn deliveries_may_finish_out_of_order_and_the_head_follows() {
    let mut rig = Rig::new(1);
    let inc = reader(&mut rig, 10);
    publish(&mut rig, 0..4);
    rig.progress(1, "c", inc, &[(2, Done), (1, Done)]);
    assert_eq!((seqs(&rig), rig.state.sessions().queue_head("c")), (vec![0, 3], Some(0)));
    rig.progress(1, "c", inc, &[(0, Done), (0, Done), (99, Done)]);
    assert_eq!((seqs(&rig), rig.state.sessions().queue_head("c")), (vec![3], Some(3)));
    rig.progress(1, "c", inc, &[(3, Done), (2, Done)]);
    assert_eq!((seqs(&rig), rig.state.sessions().queue_head("c")), (vec![], Some(4)));
    publish(&mut rig, 4..5);
    assert_eq!(seqs(&rig), [4]);
}

#[test]
fn only_reserved_messages_are_sent_and_acknowledgements_reserve_more() {
    let mut rig = Rig::new(1);
    let inc = reader(&mut rig, 1);
    let span = 1 + RESERVE_AHEAD as u32;
    publish(&mut rig, 0..span + 2);
    assert!(rig.woken().is_empty(), "nothing more may be sent");
    assert_eq!(rig.deliveries("c").len() as u32, span);
    assert_eq!(rig.state.sessions().sent_upto("c"), Some(u64::from(span)));
    rig.progress(1, "c", inc, &[(1, Done)]);
    assert_eq!(rig.woken(), ["c"]);
    assert_eq!(rig.state.sessions().sent_upto("c"), Some(u64::from(span) + 1));
    rig.progress(1, "c", inc, &[(0, Done)]);
    assert_eq!(rig.state.sessions().sent_upto("c"), Some(u64::from(span) + 2));
}

#[test]
fn a_delivery_that_is_never_acknowledged_blocks_no_other() {
    let mut rig = Rig::new(1);
    let inc = reader(&mut rig, 10);
    publish(&mut rig, 0..1);
    let mut next = 1;
    for _ in 0..PACKET_IDS / 50 + 2 {
        publish(&mut rig, 0..50);
        let page = rig.state.sessions().deliveries("c", inc, next, 100);
        assert_eq!(page.items.len(), 50);
        assert!(
            page.items.iter().all(|item| item.seq % PACKET_IDS != 0),
            "the packet id of the oldest is in use"
        );
        let done: Vec<_> = page.items.iter().map(|item| (item.seq, Done)).collect();
        rig.progress(1, "c", inc, &done);
        next = page.next;
    }
    assert!(next > PACKET_IDS);
    assert_eq!((seqs(&rig), rig.state.sessions().queue_head("c")), (vec![0], Some(0)));
    // A restored state continues in the same way.
    rig.state = State::read(&mut bytes(&rig.state).as_slice(), Arc::default()).expect("a snapshot");
    publish(&mut rig, 0..1);
    assert_eq!(seqs(&rig), [0, next]);
}

#[test]
fn inflight_messages_never_share_a_packet_id() {
    let mut rig = Rig::new(1);
    reader(&mut rig, u16::MAX);
    publish(&mut rig, 0..70_000);
    let ids: std::collections::BTreeSet<_> = seqs(&rig).iter().map(|s| 1 + s % 65_535).collect();
    assert_eq!(ids.len(), rig.deliveries("c").len());
    assert_eq!(ids.len(), RESERVED_MAX);
}

#[test]
fn reading_continues_where_it_stopped() {
    let mut rig = Rig::new(1);
    let inc = reader(&mut rig, 10);
    publish(&mut rig, 0..5);
    rig.progress(1, "c", inc, &[(1, Done)]);
    let page = rig.state.sessions().deliveries("c", inc, 0, 2);
    assert_eq!((page.items.len(), page.next), (2, 3));
    let page = rig.state.sessions().deliveries("c", inc, page.next, 10);
    assert_eq!((page.items.iter().map(|s| s.seq).collect::<Vec<_>>(), page.next), (vec![3, 4], 5));
    assert!(rig.state.sessions().deliveries("c", inc, page.next, 10).items.is_empty());
    assert!(rig.state.sessions().deliveries("c", inc + 1, 0, 10).items.is_empty(), "another incarnation");
}

#[test]
fn dup_is_set_if_an_earlier_owner_may_have_sent_the_message() {
    let mut rig = Rig::new(2);
    reader(&mut rig, 10);
    publish(&mut rig, 0..2);
    assert_eq!(dups(&rig), [false, false]);
    rig.claim(2, persistent("c"));
    publish(&mut rig, 2..3);
    assert_eq!(rig.payloads("c"), ["0", "1", "2"]);
    assert_eq!(dups(&rig), [true, true, false]);
}

#[test]
fn release_with_the_sent_position_makes_dup_exact() {
    let mut rig = Rig::new(1);
    let inc = reader(&mut rig, 10);
    publish(&mut rig, 0..4);
    release(&mut rig, inc, Some(1));
    assert_eq!(rig.state.sessions().sent_upto("c"), Some(1));
    let (inc, _) = rig.claim(1, persistent("c"));
    assert_eq!((seqs(&rig), dups(&rig)), (vec![0, 1, 2, 3], vec![true, false, false, false]));
    assert_eq!(rig.payloads("c"), ["0", "1", "2", "3"]);
    // This owner sent nothing, but the one before it did.
    release(&mut rig, inc, Some(0));
    rig.claim(1, persistent("c"));
    assert_eq!(dups(&rig), [true, false, false, false]);
}

#[test]
fn release_with_a_position_below_the_head_frees_only_incomplete_deliveries() {
    let mut rig = Rig::new(1);
    let inc = reader(&mut rig, 10);
    publish(&mut rig, 0..3);
    rig.progress(1, "c", inc, &[(0, Done)]);
    release(&mut rig, inc, Some(0));
    rig.claim(1, persistent("c"));
    assert_eq!((rig.payloads("c"), dups(&rig)), (vec!["1".into(), "2".into()], vec![false, false]));
}

#[test]
fn a_received_qos_2_delivery_stays_until_it_is_complete() {
    let mut rig = Rig::new(2);
    let inc = reader(&mut rig, 10);
    rig.publish(1, message("a", "x", 2));
    publish(&mut rig, 0..1);
    rig.progress(1, "c", inc, &[(0, Received), (1, Received)]);
    let received = |rig: &Rig| rig.deliveries("c").iter().map(|s| s.received).collect::<Vec<_>>();
    assert_eq!(received(&rig), [true, false], "QoS 1 has no PUBREC");
    let (inc, _) = rig.claim(2, persistent("c"));
    assert_eq!(received(&rig), [true, false]);
    rig.progress(2, "c", inc, &[(0, Done)]);
    assert_eq!(seqs(&rig), [1]);
}

// Message expiry.

fn expiring(rig: &mut Rig, payload: &str, expires_at_ms: u64) {
    rig.publish(1, Message { expires_at_ms, ..message("a", payload, 1) });
}

#[test]
fn a_waiting_message_expires_without_using_a_position() {
    let mut rig = Rig::new(1);
    let inc = reader(&mut rig, 10);
    release(&mut rig, inc, None);
    expiring(&mut rig, "old", 50);
    expiring(&mut rig, "young", 500);
    rig.tick(50);
    rig.resume(1, "c");
    assert_eq!((rig.payloads("c"), seqs(&rig)), (vec!["young".to_owned()], vec![0]));
}

#[test]
fn a_message_that_may_have_been_sent_does_not_expire() {
    let mut rig = Rig::new(1);
    reader(&mut rig, 10);
    expiring(&mut rig, "sent", 50);
    rig.tick(50);
    rig.claim(1, persistent("c"));
    assert_eq!((rig.payloads("c"), dups(&rig)), (vec!["sent".to_owned()], vec![true]));
}

#[test]
fn a_message_that_expires_after_its_reservation_is_reported_to_the_owner() {
    let mut rig = Rig::new(1);
    let inc = reader(&mut rig, 10);
    expiring(&mut rig, "old", 50);
    publish(&mut rig, 0..1);
    rig.tick(50);
    let page = rig.state.sessions().deliveries("c", inc, 0, 10);
    assert_eq!((page.items.len(), page.expired, page.next), (1, vec![0], 2));
    rig.progress(1, "c", inc, &[(0, Done)]);
    assert_eq!(rig.state.sessions().queue_head("c"), Some(1));
}

// Limits.

fn limited(queue: QueueLimits) -> Rig {
    limited_at(FEATURE_LEVEL, queue)
}

fn limited_at(release: u32, queue: QueueLimits) -> Rig {
    let mut rig = Rig::at(release);
    rig.up_with(1, NodeLimits { queue, ..NodeLimits::default() });
    rig
}

const SMALL: QueueLimits = QueueLimits { messages: 10, bytes: 4000, when_full: WhenFull::DropOldest };

#[test]
fn the_oldest_unsent_message_is_dropped_and_counted_at_the_limit() {
    let mut rig = limited(SMALL);
    let inc = reader(&mut rig, 1);
    publish(&mut rig, 0..2);
    release(&mut rig, inc, Some(2));
    publish(&mut rig, 2..13);
    rig.evict("c");
    let info = rig.state.sessions().client("c").expect("a session");
    assert_eq!((info.queued, info.dropped), (10, 3));
    assert_eq!(rig.dropped_for(DropReason::QueueFull), 3);
    rig.resume(1, "c");
    assert_eq!(rig.payloads("c")[..4], ["0", "1", "5", "6"], "messages that were sent are kept");
}

#[test]
fn a_queue_is_bounded_in_bytes() {
    let mut rig = limited(SMALL);
    let inc = reader(&mut rig, 10);
    release(&mut rig, inc, None);
    let payload = "x".repeat(1000);
    for _ in 0..6 {
        rig.publish(1, message("a", &payload, 1));
    }
    rig.evict("c");
    let info = rig.state.sessions().client("c").expect("a session");
    assert!(info.queued_bytes <= 4000);
    assert_eq!((info.queued, info.dropped), (3, 3));
}

/// A client with a large Receive Maximum, or a flow, is online and acknowledges nothing.
#[test]
fn what_may_have_been_sent_counts_for_the_limits() {
    let limits = NodeLimits { queue: SMALL, ..NodeLimits::default() };
    let mut rig = Rig::default();
    rig.up_with(1, limits);
    let inc = reader(&mut rig, u16::MAX);
    let payload = "x".repeat(1000);
    for _ in 0..20 {
        rig.publish(1, message("a", &payload, 1));
    }
    let info = rig.state.sessions().client("c").expect("a session");
    assert_eq!((info.queued, info.dropped), (4, 16), "three, and the newest");
    rig.progress(1, "c", inc, &[(0, Done), (1, Done), (2, Done)]);
    publish(&mut rig, 0..20);
    let info = rig.state.sessions().client("c").expect("a session");
    assert_eq!((info.queued, info.dropped), (11, 26));
    assert_eq!(rig.state.sessions().deliveries("c", inc, 0, 100).items.len(), 10);
    // A message that is larger than all limits gets its turn.
    let all: Vec<_> = (3..13).map(|seq| (seq, Done)).collect();
    rig.progress(1, "c", inc, &all);
    rig.progress(1, "c", inc, &[(13, Done)]);
    assert_eq!(rig.state.sessions().client("c").expect("a session").queued, 0);
    rig.publish(1, message("a", &"x".repeat(9000), 1));
    assert_eq!(rig.state.sessions().deliveries("c", inc, 0, 100).items.len(), 1);
}

fn or_refuse(rig: &mut Rig, message: Message) -> Outcome {
    rig.run(1, Command::Publish(Publish { or_refuse: true, ..Publish::new(Arc::new(message)) }))
}

#[test]
fn a_full_queue_that_refuses_keeps_the_oldest_and_tells_the_publisher() {
    let mut rig = limited(QueueLimits { when_full: WhenFull::Refuse, ..SMALL });
    let inc = reader(&mut rig, 1);
    release(&mut rig, inc, None);
    publish(&mut rig, 0..10);
    assert_eq!(or_refuse(&mut rig, message("a", "refused", 1)).cause(), Some(RefusalCause::QueueFull));
    // Without `or_refuse` the publisher cannot be told, so the message is kept beyond the limit.
    assert_eq!(rig.publish(1, message("a", "10", 1)), 1);
    let info = rig.state.sessions().client("c").expect("a session");
    assert_eq!((info.queued, info.dropped), (11, 0));
    rig.claim(1, persistent("c"));
    assert_eq!(rig.drain("c"), (0..11).map(|n| n.to_string()).collect::<Vec<_>>());
    assert_eq!(rig.dropped, []);
    assert_eq!(
        or_refuse(&mut rig, message("a", "11", 1)),
        Outcome::Published { matched: 1, duplicate: false }
    );
}

#[test]
fn without_a_store_a_full_queue_counts_what_it_refuses_as_dropped() {
    let mut rig = limited_at(V0_1_SECOND, QueueLimits { when_full: WhenFull::Refuse, ..SMALL });
    let inc = reader(&mut rig, 1);
    release(&mut rig, inc, None);
    publish(&mut rig, 0..10);
    assert_eq!(or_refuse(&mut rig, message("a", "10", 1)).cause(), Some(RefusalCause::QueueFull));
    let info = rig.state.sessions().client("c").expect("a session");
    assert_eq!((info.queued, info.dropped), (10, 1));
    assert_eq!(rig.dropped_for(DropReason::QueueFull), 1);
    // Without `or_refuse` the publisher is not told, and the message is dropped all the same.
    assert_eq!(rig.publish(1, message("a", "11", 1)), 0);
    let (inc, _) = rig.claim(1, persistent("c"));
    assert_eq!(rig.payloads("c").len(), 10);
    assert_eq!(rig.payloads("c")[..2], ["0", "1"]);
    rig.progress(1, "c", inc, &[(0, Done)]);
    assert_eq!(
        or_refuse(&mut rig, message("a", "12", 1)),
        Outcome::Published { matched: 1, duplicate: false }
    );
}

#[test]
fn one_full_queue_refuses_a_message_for_everybody() {
    let mut rig = limited(QueueLimits { when_full: WhenFull::Refuse, messages: 1, ..SMALL });
    let inc = reader(&mut rig, 1);
    release(&mut rig, inc, None);
    publish(&mut rig, 0..1);
    rig.run(1, Command::RouteAdd { filter: "a".into() });
    assert_eq!(or_refuse(&mut rig, retained("a", "x", 1)).cause(), Some(RefusalCause::QueueFull));
    assert!(rig.delivered().is_empty() && rig.retained("a").is_empty());
}

#[test]
fn without_a_store_a_message_that_anybody_accepts_is_not_refused() {
    let mut rig = limited_at(V0_1_SECOND, QueueLimits { when_full: WhenFull::Refuse, messages: 1, ..SMALL });
    let inc = reader(&mut rig, 1);
    release(&mut rig, inc, None);
    publish(&mut rig, 0..1);
    let taken = Outcome::Published { matched: 0, duplicate: false };
    assert_eq!(or_refuse(&mut rig, message("a", "x", 1)).cause(), Some(RefusalCause::QueueFull));
    assert_eq!(or_refuse(&mut rig, retained("a", "x", 1)), taken, "it is retained");
    rig.run(1, Command::RouteAdd { filter: "a".into() });
    assert_eq!(or_refuse(&mut rig, message("a", "x", 1)), taken, "a clean subscriber gets it");
}

#[test]
fn expired_messages_make_room_in_a_queue_that_refuses() {
    let mut rig = limited(QueueLimits { when_full: WhenFull::Refuse, messages: 2, ..SMALL });
    let inc = reader(&mut rig, 1);
    release(&mut rig, inc, None);
    expiring(&mut rig, "old", 50);
    publish(&mut rig, 0..1);
    assert_eq!(or_refuse(&mut rig, message("a", "early", 1)).cause(), Some(RefusalCause::QueueFull));
    rig.tick(50);
    rig.evict("c");
    assert_eq!(
        or_refuse(&mut rig, message("a", "1", 1)),
        Outcome::Published { matched: 1, duplicate: false }
    );
    rig.resume(1, "c");
    assert_eq!(rig.payloads("c"), ["0", "1"]);
}

#[test]
fn without_a_store_a_publish_removes_expired_messages_from_a_full_queue() {
    let mut rig = limited_at(V0_1_SECOND, QueueLimits { when_full: WhenFull::Refuse, messages: 2, ..SMALL });
    let inc = reader(&mut rig, 1);
    release(&mut rig, inc, None);
    expiring(&mut rig, "old", 50);
    publish(&mut rig, 0..1);
    rig.tick(50);
    publish(&mut rig, 1..2);
    rig.claim(1, persistent("c"));
    assert_eq!(rig.payloads("c"), ["0", "1"]);
}

#[test]
fn a_refused_publish_at_qos_2_leaves_its_packet_id_free() {
    let mut rig = limited(QueueLimits { when_full: WhenFull::Refuse, messages: 1, ..SMALL });
    let inc = reader(&mut rig, 1);
    release(&mut rig, inc, None);
    let (publisher, _) = rig.claim(1, persistent("p"));
    let exact = |text: &str| {
        Command::Publish(Publish {
            exactly_once: Some((publisher, 7)),
            or_refuse: true,
            ..Publish::new(Arc::new(message("a", text, 2).with_publisher("p")))
        })
    };
    publish(&mut rig, 0..1);
    assert_eq!(rig.run(1, exact("1")).cause(), Some(RefusalCause::QueueFull));
    rig.claim(1, persistent("c"));
    assert_eq!(rig.drain("c"), ["0"]);
    assert_eq!(rig.run(1, exact("1")), Outcome::Published { matched: 1, duplicate: false });
    assert_eq!(rig.run(1, exact("1")), Outcome::Published { matched: 0, duplicate: true });
}
