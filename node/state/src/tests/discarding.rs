//! Discarding unreadable records costs each consumer exactly those.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::store::{messages, restored, session};
use super::*;

const MESSAGES: u64 = 30;

fn rig() -> Rig {
    let mut rig = Rig::new(1);
    rig.tick(1_000);
    rig
}

fn needed(state: &State) -> Needed {
    state.freeze_backlogs().survey().needed
}

/// Loses the records at these positions of every feed, and returns the command that discards them.
fn lose(rig: &mut Rig, positions: &BTreeSet<u64>) -> Command {
    rig.collect();
    let lost = rig.records.by_address.extract_if(.., |address, _| positions.contains(&address.position));
    let lost = lost.map(|(at, _)| FeedRange { feed: at.feed, positions: at.position..at.position + 1 });
    let (lost, frozen) = (Needed::new(lost.collect(), 0), rig.state.freeze_backlogs());
    let gaps = frozen.gaps(&lost, &needed(&rig.state), &rig.records).expect("the neighbours");
    let consumers = frozen.consumers_of(&lost).into_iter().map(|(consumer, _)| consumer).collect();
    Command::Discard(Discard { gaps, consumers })
}

/// Applies it twice, and continues from a snapshot.
fn discard(rig: &mut Rig, command: Command, expected: u64) {
    assert_eq!(rig.run(1, command.clone()), Outcome::Counted(expected));
    assert_eq!(rig.run(1, command), Outcome::Counted(0));
    assert_eq!(rig.dropped_for(DropReason::Unreadable), expected);
    rig.state = restored(&rig.state);
    // This fails if the state still needs a lost record.
    rig.collect();
}

fn survivors(lost: &BTreeSet<u64>) -> Vec<u64> {
    (0..=MESSAGES).filter(|number| !lost.contains(number)).collect()
}

fn texts(numbers: Vec<u64>) -> Vec<String> {
    numbers.iter().map(u64::to_string).collect()
}

fn lost() -> impl Strategy<Value = BTreeSet<u64>> {
    prop::collection::btree_set(0..MESSAGES, 1..=MESSAGES as usize)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn a_purged_session_gets_only_later_messages(filled in 0..MESSAGES, qos in 1..=2usize, is_online: bool) {
        let mut rig = rig();
        rig.offline("c", &[sub("a", qos)]);
        rig.offline("other", &[sub("a", 1)]);
        for number in 0..MESSAGES {
            rig.publish(1, message("a", &number.to_string(), qos));
        }
        if filled > 0 {
            let page = rig.next_page(&session("c"), messages(filled)).expect("a page");
            rig.advance(page);
        }
        if is_online {
            rig.claim(1, persistent("c"));
        }
        let planned = rig.next_page(&session("c"), messages(1));
        for expected in [MESSAGES, 0] {
            prop_assert_eq!(rig.run(1, Command::PurgeSession { client: "c".into() }), Outcome::Counted(expected));
        }
        planned.into_iter().for_each(|stale| rig.advance(stale));
        prop_assert_eq!(rig.dropped_for(DropReason::Purged), MESSAGES);
        rig.publish_all("a", MESSAGES..MESSAGES + 1);
        rig.state = restored(&rig.state);
        rig.collect();
        if !is_online {
            rig.claim(1, persistent("c"));
        }
        prop_assert_eq!(rig.drain("c"), [MESSAGES.to_string()]);
        rig.claim(1, persistent("other"));
        prop_assert_eq!(rig.drain("other").len() as u64, MESSAGES + 1);
    }

    /// The first `filled` messages are in the session's queue by reference. One more arrives after the planning.
    #[test]
    fn a_session_gets_all_other_messages_in_order(lost in lost(), filled in 0..MESSAGES) {
        let mut rig = rig();
        rig.offline("c", &[sub("a", 1)]);
        rig.publish_all("a", 0..MESSAGES);
        if filled > 0 {
            let page = rig.next_page(&session("c"), messages(filled)).expect("a page");
            rig.advance(page);
        }
        let command = lose(&mut rig, &lost);
        rig.publish_all("a", MESSAGES..MESSAGES + 1);
        discard(&mut rig, command, lost.len() as u64);
        let expected = texts(survivors(&lost));
        let bytes = expected.iter().map(|payload| message("a", payload, 1).size_bytes()).sum::<usize>();
        let info = rig.state.sessions().client("c").expect("the session");
        prop_assert_eq!((info.queued, info.queued_bytes), (expected.len(), bytes));
        rig.claim(1, persistent("c"));
        prop_assert_eq!(rig.drain("c"), expected);
    }

    #[test]
    fn a_stream_keeps_its_offsets_and_retention_passes_its_holes(lost in lost()) {
        let mut rig = rig();
        rig.run(1, streams::declare("chat", &["chat"], false));
        rig.publish_all("chat", 0..MESSAGES + 1);
        let command = lose(&mut rig, &lost);
        discard(&mut rig, command, lost.len() as u64);
        let left = survivors(&lost);
        let contents = Contents::read(&mut bytes(&rig.state).as_slice()).expect("a snapshot");
        prop_assert_eq!(contents.stream_messages, left.len() as u64);
        for (index, offset) in left.iter().enumerate() {
            let trim = streams::trim(&rig, *offset);
            prop_assert_eq!(rig.run(1, trim), Outcome::Counted(u64::from(index > 0)));
            let stream = rig.state.streams().get("chat").expect("the stream");
            prop_assert_eq!((stream.head.messages, stream.size().messages), (*offset, (left.len() - index) as u64));
        }
    }

    #[test]
    fn a_work_queue_leases_all_other_jobs(lost in lost(), leased in 0..MESSAGES) {
        let mut rig = rig();
        rig.run(1, work_queues::declare(work_queues::config()));
        rig.publish_all("jobs/a", 0..MESSAGES + 1);
        rig.run(1, work_queues::settle(&rig, Vec::new(), leased));
        let command = lose(&mut rig, &lost);
        discard(&mut rig, command, lost.len() as u64);
        rig.run(1, work_queues::settle(&rig, Vec::new(), u64::MAX));
        let queue = |rig: &Rig| rig.state.work_queues().freeze("jobs").expect("the queue");
        let left = survivors(&lost);
        prop_assert_eq!((queue(&rig).in_flight(), queue(&rig).size().messages), (left.len(), left.len() as u64));
        let done = left.iter().map(|job| (work_queues::lease(*job, 1), JobResult::Done { size_bytes: 1 }));
        rig.run(1, work_queues::settle(&rig, done.collect(), u64::MAX));
        prop_assert_eq!(queue(&rig).size(), Size::default());
    }

    #[test]
    fn the_other_dead_letters_stay(lost in lost()) {
        let mut rig = rig();
        rig.run(1, work_queues::declare(WorkQueueConfig { max_attempts: 1, ..work_queues::config() }));
        rig.publish_all("jobs/a", 0..MESSAGES + 1);
        rig.run(1, work_queues::settle(&rig, Vec::new(), u64::MAX));
        let failed = (0..=MESSAGES).map(|job| (work_queues::lease(job, 1), JobResult::Failed(FailureReason::Timeout)));
        rig.run(1, work_queues::settle(&rig, failed.collect(), u64::MAX));
        rig.run(1, work_queues::bury(&rig));
        let command = lose(&mut rig, &lost);
        discard(&mut rig, command, lost.len() as u64);
        let queue = rig.state.work_queues().get("jobs").expect("the queue");
        prop_assert_eq!(queue.dead.ranges().flatten().collect::<Vec<_>>(), survivors(&lost));
    }
}

#[test]
fn the_budget_cuts_a_backlog_with_gaps_only_by_the_excess() {
    let mut rig = rig();
    rig.offline("c", &[sub("a", 1)]);
    rig.publish_all("a", 100..200);
    let command = lose(&mut rig, &(0..100).step_by(10).collect());
    discard(&mut rig, command, 10);
    let frozen = rig.state.freeze_backlogs();
    let used_bytes = frozen.held_bytes().values().sum();
    let when_full = WhenFull::DropOldest;
    let budget =
        DiskBudget { bytes: used_bytes - 1, used_bytes, live_bytes: None, when_full, is_refusing: false };
    rig.carry_out(budget.enforce(&frozen, &rig.records));
    let kept = rig.state.backlog(&session("c")).expect("a backlog").pending().messages;
    assert!(matches!(kept, 80 | 81), "{kept}");
}

#[test]
fn a_lost_qos_2_message_that_may_have_been_sent_still_releases_its_packet_id() {
    let mut rig = rig();
    rig.offline("c", &[sub("a", 2)]);
    (0..3).for_each(|number| _ = rig.publish(1, message("a", &number.to_string(), 2)));
    let (incarnation, _) = rig.claim(1, persistent("c"));
    rig.fill(&session("c"));
    rig.progress(1, "c", incarnation, &[(0, DeliveryStep::Received)]);
    let (incarnation, _) = rig.claim(1, persistent("c"));
    let command = lose(&mut rig, &BTreeSet::from([0, 1]));
    // The client has the first one.
    discard(&mut rig, command, 1);
    let page = rig.page("c", incarnation, 10);
    let steps: Vec<_> = page.items.iter().map(|item| (item.seq, item.received)).collect();
    assert_eq!(steps, [(0, true), (1, true), (2, false)]);
}
