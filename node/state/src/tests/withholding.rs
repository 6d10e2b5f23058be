//! Withheld deliveries keep their order, stay bounded, and are counted wherever they are lost.

use super::*;

const ACL: AclDigest = 7;

/// A session that was offline while the numbers up to `count` were published, and has connected again.
fn reconnected(limits: QueueLimits, count: u64) -> (Rig, Incarnation) {
    let mut rig = Rig::with_store(limits);
    rig.offline("c", &[sub("a", 1)]);
    rig.publish_all("a", 0..count);
    let (incarnation, _) = rig.claim(1, persistent("c"));
    (rig, incarnation)
}

/// Withholds all that is queued. Returns the first position that was not taken.
fn withhold_all(rig: &mut Rig, incarnation: Incarnation) -> QueueSeq {
    loop {
        let is_filled = rig.fill(&ConsumerId::Session("c".into()));
        let sessions = rig.state.sessions();
        let (head, end) = sessions.queue_head("c").zip(sessions.sent_upto("c")).expect("a session");
        if !is_filled && head == end {
            return end;
        }
        let positions = (head..end).collect();
        let command = Command::Withhold { client: "c".into(), incarnation, positions, acl: ACL };
        assert_eq!(rig.run(1, command), Outcome::Ok);
    }
}

fn readmit(rig: &mut Rig, incarnation: Incarnation, sent: QueueSeq) -> Outcome {
    rig.run(1, Command::Readmit { client: "c".into(), incarnation, sent })
}

fn withheld(rig: &Rig) -> u64 {
    rig.state.sessions().client("c").expect("a session").withheld
}

#[test]
fn withheld_messages_stay_in_the_store_and_precede_what_is_unsent() {
    let (mut rig, incarnation) = reconnected(QueueLimits::UNLIMITED, 3);
    let sent = withhold_all(&mut rig, incarnation);
    rig.publish_all("a", 3..5);
    rig.collect();
    assert_eq!(readmit(&mut rig, incarnation + 1, sent), Outcome::Stale);
    assert_eq!(withheld(&rig), 3);
    assert_eq!(readmit(&mut rig, incarnation, sent), Outcome::Ok);
    assert_eq!(rig.drain("c"), ["0", "1", "2", "3", "4"]);
}

#[test]
fn only_the_choice_to_drop_the_oldest_limits_withheld_messages() {
    for (when_full, kept) in [(WhenFull::DropOldest, 2..5), (WhenFull::Refuse, 0..5)] {
        let (mut rig, incarnation) =
            reconnected(QueueLimits { messages: 3, when_full, ..QueueLimits::UNLIMITED }, 3);
        withhold_all(&mut rig, incarnation);
        rig.publish_all("a", 3..5);
        let sent = withhold_all(&mut rig, incarnation);
        assert_eq!(rig.dropped_for(DropReason::QueueFull), kept.start);
        readmit(&mut rig, incarnation, sent);
        assert_eq!(rig.drain("c"), kept.map(|n| n.to_string()).collect::<Vec<_>>());
    }
}

#[test]
fn a_session_that_can_withhold_no_more_loses_nothing_and_refuses_nobody() {
    let count = limits::WITHHELD_UNDER_PRESSURE.messages + 10;
    let limits =
        QueueLimits { messages: count as u32, when_full: WhenFull::Refuse, ..QueueLimits::UNLIMITED };
    let (mut rig, incarnation) = reconnected(limits, count);
    let sent = withhold_all(&mut rig, incarnation);
    assert!(!rig.state.sessions().is_withholding_full("c"));
    rig.run(1, Command::Pressure(Pressure { memory: true, ..Pressure::default() }));
    assert!(rig.state.sessions().is_withholding_full("c"));
    for n in count..3 * count {
        let publish = Publish { or_refuse: true, ..Publish::new(Arc::new(message("a", &n.to_string(), 1))) };
        assert!(matches!(rig.run(1, Command::Publish(publish)), Outcome::Published { .. }), "{n}");
    }
    rig.run(1, Command::Pressure(Pressure::default()));
    readmit(&mut rig, incarnation, sent);
    assert_eq!(rig.drain("c"), (0..3 * count).map(|n| n.to_string()).collect::<Vec<_>>());
}

#[test]
fn withheld_messages_give_way_when_a_disk_is_full() {
    let max = limits::WITHHELD_UNDER_PRESSURE.messages;
    let (mut rig, incarnation) = reconnected(QueueLimits::UNLIMITED, max + 10);
    rig.fill(&ConsumerId::Session("c".into()));
    rig.run(1, Command::Pressure(Pressure { disk: true, ..Pressure::default() }));
    withhold_all(&mut rig, incarnation);
    assert_eq!((withheld(&rig), rig.dropped_for(DropReason::QueueFull)), (max, 10));
}

/// Advances the clock by these hours, and sweeps as the leader does.
fn wait(rig: &mut Rig, hours: u64) {
    rig.leap(hours * 3_600_000);
    rig.state = store::restored(&rig.state);
    let now_ms = rig.state.cluster().session_clock_ms();
    let Due { clients, routes, .. } = rig.state.due(now_ms, &mut SweepCursor::default(), 10);
    rig.run(1, Command::Sweep { clients, routes });
}

#[test]
fn a_message_is_withheld_for_a_day_however_often_the_acl_changes() {
    let (mut rig, incarnation) = reconnected(QueueLimits::UNLIMITED, 2);
    let sent = withhold_all(&mut rig, incarnation);
    wait(&mut rig, 20);
    readmit(&mut rig, incarnation, sent);
    rig.publish_all("a", 2..3);
    let sent = withhold_all(&mut rig, incarnation);
    wait(&mut rig, 3);
    assert_eq!(rig.state.sessions().withholding().map(|(_, count)| count).sum::<u64>(), 3);
    wait(&mut rig, 2);
    assert_eq!((withheld(&rig), rig.dropped_for(DropReason::Denied)), (1, 2));
    readmit(&mut rig, incarnation, sent);
    assert_eq!(rig.drain("c"), ["2"]);
}

#[test]
fn a_denial_that_has_lasted_a_day_is_final() {
    let (mut rig, incarnation) = reconnected(QueueLimits::UNLIMITED, 1);
    withhold_all(&mut rig, incarnation);
    wait(&mut rig, 25);
    rig.publish_all("a", 1..4);
    withhold_all(&mut rig, incarnation);
    assert_eq!((withheld(&rig), rig.dropped_for(DropReason::Denied)), (0, 4));
    assert_eq!(rig.state.sessions().withholding().count(), 0);
}

/// The owner of the session `c`, and its client. The topics are named after their QoS.
#[derive(Default)]
struct Receiver {
    incarnation: Incarnation,
    next: QueueSeq,
    acl: AclDigest,
    /// The packet IDs that the client holds until their PUBREL.
    held: std::collections::BTreeSet<u16>,
    received: BTreeMap<String, Vec<u64>>,
}

/// How far a delivery gets before the connection breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Lost,
    Arrived,
    Received,
    Done,
}

impl Receiver {
    fn reconnect(&mut self, rig: &mut Rig) {
        (self.incarnation, _) = rig.claim(1, persistent("c"));
        self.next = 0;
    }

    /// Handles the next position, if there is one. Every odd ACL denies `denied/#`.
    fn step(&mut self, rig: &mut Rig, reach: Reach) -> bool {
        let incarnation = self.incarnation;
        let page = rig.state.sessions().deliveries("c", incarnation, self.next, 1);
        if page.withheld_under.is_some_and(|acl| acl != self.acl) {
            readmit(rig, incarnation, self.next);
            return true;
        }
        let Some(item) = page.items.first() else { return false };
        self.next = item.seq + 1;
        let (topic, packet_id) = (item.message.topic(), packet_id_of(item.seq));
        if !item.received && self.acl % 2 == 1 && topic.starts_with("denied") {
            let positions = vec![item.seq];
            rig.run(1, Command::Withhold { client: "c".into(), incarnation, positions, acl: self.acl });
            return true;
        }
        if reach >= Reach::Arrived
            && !item.received
            && (item.qos != QoS::ExactlyOnce || self.held.insert(packet_id))
        {
            self.received
                .entry(topic.into())
                .or_default()
                .push(text(&item.message).parse().expect("a number"));
        }
        if reach >= Reach::Received {
            rig.progress(1, "c", incarnation, &[(item.seq, DeliveryStep::Received)]);
        }
        if reach == Reach::Done {
            self.held.remove(&packet_id);
            rig.progress(1, "c", incarnation, &[(item.seq, DeliveryStep::Done)]);
        }
        true
    }
}

proptest::proptest! {
    #[test]
    fn typos_crashes_and_snapshots_cost_no_message_and_change_no_order(
        steps in proptest::collection::vec((0..12u8, 0..4usize), 0..120),
    ) {
        const TOPICS: [(&str, usize); 4] = [("denied/1", 1), ("denied/2", 2), ("open/1", 1), ("open/2", 2)];
        let (mut rig, mut receiver, mut published) = (Rig::new(1), Receiver::default(), [0; 4]);
        receiver.reconnect(&mut rig);
        rig.subscribe(1, "c", receiver.incarnation, &[sub("#", 2)]);
        // Once a connection has lost a packet, it loses all later ones.
        let mut reach = Reach::Done;
        for (kind, pick) in steps {
            match kind {
                0..4 => {
                    let (topic, qos) = TOPICS[pick];
                    rig.publish(1, message(topic, &published[pick].to_string(), qos));
                    published[pick] += 1;
                }
                4 => receiver.acl += 1,
                5 => reach = reach.min([Reach::Lost, Reach::Arrived, Reach::Received, Reach::Done][pick]),
                6 => {
                    receiver.reconnect(&mut rig);
                    reach = Reach::Done;
                }
                7 => rig.state = store::restored(&rig.state),
                _ => _ = receiver.step(&mut rig, reach),
            }
        }
        receiver.acl = 1_000;
        receiver.reconnect(&mut rig);
        while receiver.step(&mut rig, Reach::Done) {}
        for ((topic, qos), count) in TOPICS.into_iter().zip(published) {
            let mut received = receiver.received.remove(topic).unwrap_or_default();
            let mut seen = std::collections::BTreeSet::new();
            received.retain(|number| seen.insert(*number) || qos == 2);
            proptest::prop_assert_eq!(received, (0..count).collect::<Vec<u64>>(), "{}", topic);
        }
        proptest::prop_assert!(receiver.held.is_empty());
    }
}

#[test]
fn the_packet_id_of_a_dropped_delivery_is_released() {
    let (mut rig, mut receiver) = (Rig::new(1), Receiver::default());
    receiver.reconnect(&mut rig);
    rig.subscribe(1, "c", receiver.incarnation, &[sub("#", 2)]);
    rig.publish(1, message("denied/2", "0", 2));
    receiver.step(&mut rig, Reach::Arrived);
    receiver.acl = 1;
    receiver.reconnect(&mut rig);
    receiver.step(&mut rig, Reach::Done);
    assert_eq!((withheld(&rig), receiver.held.len()), (1, 1));
    wait(&mut rig, 25);
    while receiver.step(&mut rig, Reach::Done) {}
    assert_eq!((withheld(&rig), receiver.held.len()), (0, 0));
}

#[test]
fn withheld_messages_expire() {
    let (mut rig, incarnation) = reconnected(QueueLimits::UNLIMITED, 0);
    let expires_at_ms = rig.state.cluster().clock_ms() + 1_000;
    rig.publish(1, Message { expires_at_ms, ..message("a", "expires", 1) });
    let sent = withhold_all(&mut rig, incarnation);
    rig.tick(2_000);
    readmit(&mut rig, incarnation, sent);
    assert_eq!(rig.dropped_for(DropReason::MessageExpired), 1);
    assert_eq!(rig.drain("c"), [""; 0]);
}

#[test]
fn withheld_messages_are_counted_when_the_session_is_purged_or_ends() {
    for command in [Command::PurgeSession { client: "c".into() }, connect(clean("c"))] {
        let (mut rig, incarnation) = reconnected(QueueLimits::UNLIMITED, 3);
        withhold_all(&mut rig, incarnation);
        rig.run(1, command);
        assert_eq!(withheld(&rig), 0);
        assert_eq!(rig.dropped.iter().map(|dropped| dropped.count).sum::<u64>(), 3);
    }
}
