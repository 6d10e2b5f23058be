//! The error policy, and what a worker does with the messages that it cannot deliver. In virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mqtt::Message;
use sql::{Statement, Template};
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

use super::worker::{Process, by_client, plan};
use crate::testing::{Answer, Target, arrival, message, number, waiting};
use crate::{Checked, Definition, Id, Waiting, envelope};

/// The worker, and its folder.
pub(super) fn start(
    target: &Arc<Target>,
    change: impl FnOnce(&mut Definition, &mut Checked),
) -> (Process, TempDir) {
    let dir = tempfile::tempdir().expect("a folder");
    (Process::start(&dir.path().join("f"), 1, plan(target, change)), dir)
}

pub(super) fn one_key(_: &mut Definition, checked: &mut Checked) {
    checked.order_by = Template::parse("all").ok();
}

pub(super) fn poison(target: &Target, numbers: impl IntoIterator<Item = u64>) {
    *target.poison.lock() = numbers.into_iter().map(|number| number.to_string()).collect();
}

fn buried(process: &Process) -> BTreeSet<u64> {
    let payload = |message: &Message| String::from_utf8_lossy(message.payload()).parse().expect("a number");
    process.cluster.buried.lock().iter().map(|letter| payload(&letter.message)).collect()
}

/// Waits until nothing waits, and checks that all messages but `dead` were delivered once and in order.
pub(super) async fn finish(process: Process, target: &Target, count: u64, dead: &[u64], within_s: u64) {
    let done = timeout(Duration::from_secs(within_s), process.wait_until_all_is_done()).await;
    assert!(done.is_ok(), "{:?}", process.flow.status());
    assert_eq!(buried(&process), dead.iter().copied().collect());
    let taken = target.taken.lock();
    assert_eq!(taken.len() as u64, count - dead.len() as u64);
    assert!(by_client(&taken).values().all(|numbers| numbers.is_sorted_by(|a, b| a < b)));
    process.die();
}

#[tokio::test(start_paused = true)]
async fn other_keys_do_not_wait_for_a_failing_row() {
    for (lanes, rows) in [(1, 1), (1, 500), (8, 32)] {
        let target = Target::new(lanes, rows, []);
        poison(&target, [5]);
        let (process, _dir) = start(&target, |_, _| {});
        let began = Instant::now();
        process.push(0, 1_000);
        // Row 5 has the key of every fifth row, and row 0 precedes it.
        target.wait_for(801).await;
        assert!(began.elapsed() < Duration::from_millis(200), "{:?}", began.elapsed());
        finish(process, &target, 1_000, &[5], 15).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_row_does_not_stop_a_backlog_larger_than_the_window() {
    // The larger batch makes the window grow beyond its share.
    for rows in [500, 50_000] {
        let target = Target::new(1, rows, []);
        poison(&target, [0, 30_001]);
        let (process, _dir) = start(&target, |_, _| {});
        process.push(0, 60_000);
        finish(process, &target, 60_000, &[0, 30_001], 15).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_with_only_bad_rows_builds_up_no_backlog() {
    let target = Target::new(1, 50, []);
    let bad: Vec<u64> = (0..1_000).step_by(5).collect();
    poison(&target, bad.iter().copied());
    let (process, _dir) = start(&target, |_, _| {});
    process.push(0, 1_000);
    finish(process, &target, 1_000, &bad, 30).await;
}

#[tokio::test(start_paused = true)]
async fn with_one_key_the_successors_of_a_failing_row_are_probed() {
    let target = Target::new(1, 10, []);
    poison(&target, [3, 4, 5]);
    let (process, _dir) = start(&target, one_key);
    process.push(0, 20);
    finish(process, &target, 20, &[3, 4, 5], 120).await;
}

#[tokio::test(start_paused = true)]
async fn a_temporary_refusal_of_any_length_costs_neither_the_order_nor_a_row() {
    for refusals in 1..50 {
        let target = Target::new(1, 1, std::iter::repeat_n(Answer::FailTemporarily, refusals));
        let (process, _dir) = start(&target, one_key);
        process.push(0, 40);
        sleep(Duration::from_secs(1_800)).await;
        assert!(target.taken.lock().iter().map(number).eq((0..40).map(|n| n.to_string())), "{refusals}");
        finish(process, &target, 40, &[], 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn probes_get_past_a_run_of_bad_rows_of_any_length() {
    for (length, within_s) in [(12, 90), (16, 90), (17, 150), (100, 400)] {
        let target = Target::new(1, 10, []);
        let bad: Vec<u64> = (3..3 + length).collect();
        poison(&target, bad.iter().copied());
        let (process, _dir) = start(&target, one_key);
        process.push(0, 4 + length);
        finish(process, &target, 4 + length, &bad, within_s).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_tag_that_fails_in_every_scan_parks_its_key_only_once() {
    for adjacent in [1, 3] {
        let target = Target::new(1, 500, []);
        let bad: Vec<u64> = (0..4_000).filter(|row| (50..50 + adjacent).contains(&(row % 100))).collect();
        poison(&target, bad.iter().copied());
        let (process, _dir) = start(&target, one_key);
        process.push(0, 4_000);
        finish(process, &target, 4_000, &bad, 60).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_with_a_known_error_does_not_condemn_the_backlog() {
    let target = Target::new(1, 10, []);
    poison(&target, [3].into_iter().chain(500..1_000));
    let (process, _dir) = start(&target, one_key);
    process.push(0, 1_000);
    sleep(Duration::from_secs(600)).await;
    poison(&target, []);
    finish(process, &target, 1_000, &[3].into_iter().chain(500..516).collect::<Vec<_>>(), 40).await;
}

/// One row of another key gets through after the outage has begun.
#[tokio::test(start_paused = true)]
async fn one_success_condemns_at_most_one_row_of_a_key() {
    let target = Target::new(1, 1, []);
    poison(&target, 0..1_000);
    target.poison.lock().retain(|number| number != "1");
    let (process, _dir) = start(&target, |_, _| {});
    process.push(0, 2);
    (1..200).for_each(|index| process.push(5 * index, 1));
    sleep(Duration::from_secs(600)).await;
    poison(&target, []);
    finish(process, &target, 201, &[0], 40).await;
}

#[tokio::test(start_paused = true)]
async fn dead_letters_wait_for_room_in_the_store() {
    let target = Target::new(1, 10, []);
    poison(&target, [0, 5, 10]);
    let (process, _dir) = start(&target, |_, _| {});
    *process.cluster.buried_max.lock() = Some(1);
    process.push(0, 20);
    sleep(Duration::from_secs(600)).await;
    let status = process.flow.status();
    assert!(status.dropped == 0 && status.waiting > 0, "{status:?}");
    assert!(status.last_error.is_some_and(|error| error.contains("redrive or purge")));
    *process.cluster.buried_max.lock() = None;
    finish(process, &target, 20, &[0, 5, 10], 40).await;
}

/// The outage begins in the middle of the traffic, and its error could be that of a bad row.
#[tokio::test(start_paused = true)]
async fn no_row_is_blamed_for_an_outage() {
    let cases =
        [(1, 1, false, 0), (1, 500, false, 0), (8, 32, false, 0), (4, 10, true, 0), (8, 500, false, 1_000)];
    for (lanes, rows, has_one_key, linger_ms) in cases {
        let linger = Duration::from_millis(linger_ms);
        let target = Arc::new(Target { lanes, rows, linger, ..Target::default() });
        let (process, _dir) = start(&target, |definition, checked| {
            if has_one_key {
                one_key(definition, checked);
            }
        });
        process.push(0, 100);
        target.wait_for(50).await;
        target.script.lock().extend(std::iter::repeat_n(Answer::Fail, 100_000));
        process.push(100, 900);
        sleep(Duration::from_secs(3_600)).await;
        let requests = target.requests.load(Ordering::Relaxed);
        assert!(requests < 4_000, "{requests} requests in an hour");
        target.script.lock().clear();
        finish(process, &target, 1_000, &[], 40).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_flaky_target_costs_only_the_bad_row() {
    // Every other request fails, in an order without a short period.
    let script = (0..1_500u32).map(|n| if n.count_ones() % 2 == 0 { Answer::Fail } else { Answer::Take });
    let target = Target::new(2, 4, script);
    let (process, _dir) = start(&target, |_, _| {});
    process.push(0, 4_000);
    poison(&target, [3_900]);
    finish(process, &target, 4_000, &[3_900], 600).await;
}

#[tokio::test(start_paused = true)]
async fn a_redriven_message_sends_only_the_rows_that_failed() {
    let target = Target::new(1, 10, [Answer::Refuse("8")]);
    let (process, _dir) = start(&target, |_, checked| {
        checked.statement = Statement::parse(r#"FOREACH payload.all AS n DO n FROM "t""#).expect("correct");
    });
    let id = waiting(process.keeper.origin(), 0, "").id;
    process.flow.queue.push(Waiting::matched(id, Arc::new(arrival(message("t", r#"{"all": [7, 8, 9]}"#)))));
    process.wait_until_all_is_done().await;
    let letter = process.cluster.buried.lock().pop().expect("a dead letter");
    assert_eq!((envelope::reason(&letter.message), letter.timestamp_ms), (Some("bad"), 1_000));

    process.flow.queue.push(envelope::open(&process.flow.client_id, Id::default(), 0, letter.message));
    process.wait_until_all_is_done().await;
    let taken: Vec<_> =
        target.taken.lock().iter().map(|item| format!("{} {}", item.id, number(item))).collect();
    assert_eq!(taken, ["1-1-0 7", "1-1-0.2 9", "1-1-0.1 8"]);
    process.die();
}

#[tokio::test(start_paused = true)]
async fn an_element_that_cannot_be_evaluated_costs_no_other_row() {
    let target = Target::new(1, 10, []);
    let (process, _dir) = start(&target, |_, checked| {
        checked.statement =
            Statement::parse(r#"FOREACH payload.all AS x DO 8 div x AS n FROM "t""#).expect("correct");
    });
    let id = waiting(process.keeper.origin(), 0, "").id;
    let mut next = Waiting::matched(id, Arc::new(arrival(message("t", r#"{"all": [0, 2]}"#))));
    for _ in ["first attempt", "redrive"] {
        process.flow.queue.push(next);
        process.wait_until_all_is_done().await;
        let letter = process.cluster.buried.lock().pop().expect("a dead letter");
        next = envelope::open(&process.flow.client_id, Id::default(), 0, letter.message);
        let taken: Vec<_> =
            target.taken.lock().iter().map(|item| format!("{} {}", item.id, number(item))).collect();
        assert_eq!(taken, ["1-1-0.1 4"]);
    }
    process.die();
}

fn unnest(condition: &str) -> impl FnOnce(&mut Definition, &mut Checked) {
    let sql = format!(r#"SELECT n FROM "t" CROSS JOIN UNNEST(payload.all) AS n WHERE {condition}"#);
    move |definition, checked| {
        checked.statement = Statement::parse(&sql).expect("correct");
        definition.sql = sql;
    }
}

/// Sends the elements 6 to 9, of which the target rejects 8, and redrives the message under the second condition. Returns
/// the rows of a table with a unique key.
async fn table_after_redrive(conditions: [&str; 2], upgraded_at_ms: u64) -> Vec<String> {
    let target = Target::new(1, 10, [Answer::Refuse("8")]);
    let (process, _dir) = start(&target, unnest(conditions[0]));
    process.cluster.upgraded_at_ms.store(upgraded_at_ms, Ordering::Relaxed);
    let id = waiting(process.keeper.origin(), 0, "").id;
    process
        .flow
        .queue
        .push(Waiting::matched(id, Arc::new(arrival(message("t", r#"{"all": [6, 7, 8, 9]}"#)))));
    process.wait_until_all_is_done().await;
    let letter = process.cluster.buried.lock().pop().expect("a dead letter");

    process.plan.send_replace(plan(&target, unnest(conditions[1])));
    process.flow.queue.push(envelope::open(&process.flow.client_id, Id::default(), 0, letter.message));
    process.wait_until_all_is_done().await;
    process.die();
    let mut table = BTreeMap::new();
    for item in target.taken.lock().iter() {
        table.entry(item.id.clone()).or_insert_with(|| number(item));
    }
    table.iter().map(|(id, n)| format!("{id} {n}")).collect()
}

#[tokio::test(start_paused = true)]
async fn a_changed_condition_does_not_shift_row_ids() {
    for conditions in [["true", "n > 6"], ["n > 6", "true"], ["n <> 7", "n <> 6"]] {
        let table = table_after_redrive(conditions, 0).await;
        assert_eq!(table, ["1-1-0 6", "1-1-0.1 7", "1-1-0.2 8", "1-1-0.3 9"], "{conditions:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_from_before_the_upgrade_keeps_its_sequential_row_ids() {
    let table = table_after_redrive(["n > 6", "n >= 7"], 1_001).await;
    assert_eq!(table, ["1-1-0 7", "1-1-0.1 8", "1-1-0.2 9"]);
}

#[tokio::test(start_paused = true)]
async fn a_leaving_node_hands_over_what_it_has_not_delivered() {
    let target = Target::new(1, 10, [Answer::TakeSome(4), Answer::Hang]);
    let (process, _dir) = start(&target, |_, _| {});
    process.push(0, 20_000);
    target.wait_for(4).await;
    process.services.is_leaving.store(true, Ordering::Relaxed);
    process.plan.send_modify(|_| {});
    process.wait_until_all_is_done().await;
    let enqueued = process.cluster.enqueued.lock().clone().into_iter();
    let indexes =
        enqueued.map(|sealed| envelope::open(&process.flow.client_id, Id::default(), 0, sealed).id.index);
    assert!(indexes.eq(4..20_000));
    process.die();
}

/// Each message expands to more than a megabyte of rows.
#[tokio::test(start_paused = true)]
async fn rows_are_made_only_while_there_is_room_for_them() {
    let target = Target::new(1, 10, [Answer::Hang]);
    let (process, _dir) = start(&target, |_, checked| {
        checked.statement =
            Statement::parse(r#"FOREACH [1..200] AS n DO n, payload FROM "t""#).expect("correct");
    });
    for index in 0..100 {
        let id = waiting(process.keeper.origin(), index, "").id;
        process.flow.queue.push(Waiting::unfiltered(id, Arc::new(arrival(message("t", &"x".repeat(8_000))))));
    }
    sleep(Duration::from_secs(10)).await;
    let evaluated = process.flow.status().matched;
    assert!((1..10).contains(&evaluated), "{evaluated}");
    process.die();
}
