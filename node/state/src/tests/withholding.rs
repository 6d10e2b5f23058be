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
fn the_oldest_withheld_messages_give_way_to_the_queue_limit() {
    for when_full in [WhenFull::DropOldest, WhenFull::Refuse] {
        let (mut rig, incarnation) =
            reconnected(QueueLimits { messages: 3, when_full, ..QueueLimits::UNLIMITED }, 3);
        withhold_all(&mut rig, incarnation);
        rig.publish_all("a", 3..5);
        let sent = withhold_all(&mut rig, incarnation);
        assert_eq!(rig.dropped_for(DropReason::QueueFull), 2);
        readmit(&mut rig, incarnation, sent);
        assert_eq!(rig.drain("c"), ["2", "3", "4"]);
    }
}

#[test]
fn withheld_messages_shrink_under_pressure() {
    let max = crate::limits::WITHHELD_UNDER_PRESSURE.messages;
    let (mut rig, incarnation) = reconnected(QueueLimits::UNLIMITED, max + 10);
    withhold_all(&mut rig, incarnation);
    rig.run(1, Command::Pressure(Pressure { memory: true, ..Pressure::default() }));
    rig.publish_all("a", 0..20);
    withhold_all(&mut rig, incarnation);
    assert_eq!(withheld(&rig), max);
    assert_eq!(rig.dropped_for(DropReason::QueueFull), 30);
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
