//! What every proposal passes on its way into the log: its turn, its order, its epoch and the feature level.

use auth::{Access, Banned, Chain};
use futures::FutureExt as _;
use mqtt::Message;
use state::{Change, ConflictPolicy, FlowAction, FlowCommand};

use super::reading::Believing;
use super::*;
use crate::log::APPLY_MS_MAX;
use crate::pacing::{BYTES_MIN, HEAVY_BYTES, PERMITS_MIN};
use crate::{ChangeFailed, LogInRules};

fn message(topic: &str, bytes: usize) -> Arc<Message> {
    let content = mqtt::Content::new(topic, &vec![0; bytes], &[], "");
    Arc::new(Message { content, qos: Q1, retain: false, expires_at_ms: 0 })
}

/// Closes the heavy lane of A until its next entry is applied.
fn fill_window(bench: &Bench) {
    bench.saturate(A);
    drop(bench.broker(A).publisher.publish_as_operator(message("filler", BYTES_MIN)));
}

async fn apply_next_entry(bench: &mut Bench) {
    let index = bench.commit(A);
    bench.apply(A, index);
    eventually(|| !bench.waiting(A).is_empty()).await;
}

/// The names of the commands in the proposer's queue of A, without those that date them.
fn waiting_kinds(bench: &Bench) -> Vec<String> {
    let kind =
        |command: &Command| format!("{command:?}").chars().take_while(char::is_ascii_alphabetic).collect();
    let kinds = bench.waiting(A).iter().map(kind).collect::<Vec<String>>();
    kinds.into_iter().filter(|kind| kind != "Date" && kind != "Reseed").collect()
}

#[tokio::test]
async fn a_device_overtakes_the_uploads_of_its_own_user() {
    let mut bench = Bench::without_network(1).await;
    bench.set_access(A, Access::new(true).with_authenticators(Chain::new(vec![Box::new(Believing(None))])));
    let mut devices = Vec::new();
    for n in 0..21 {
        let connect =
            Connect { client_id: &n.to_string(), username: Some("fleet"), ..Connect::new(Version::V5) };
        devices.push(bench.connected(A, &connect).await);
    }
    let mut alarm = devices.pop().expect("a device");
    fill_window(&bench);
    devices.iter_mut().for_each(|camera| _ = camera.retain("picture", &"x".repeat(BYTES_MIN), Q1));
    alarm.retain("alarm", &"x".repeat(HEAVY_BYTES), Q1);

    apply_next_entry(&mut bench).await;
    assert_eq!(bench.waiting(A)[0].published().map(|message| message.topic()), Some("alarm"));
}

#[tokio::test]
async fn an_operators_large_change_waits_but_a_ban_overtakes_it_and_the_keys_messages() {
    let mut bench = Bench::without_network(1).await;
    let broker = bench.broker(A).clone();
    fill_window(&bench);
    drop(broker.publisher.publish_as_operator(message("second", BYTES_MIN)));
    let append =
        broker.node.append_to_sink(state::Sink::Stream("s".into()), vec![message("t", HEAVY_BYTES)], None);
    let mut append = Box::pin(append);
    assert!((&mut append).now_or_never().is_none());
    let ban = Change::Ban { banned: Banned::Client("camera".into()), reason: "test".into(), for_ms: None };
    assert!(broker.node.change_settings(ban).now_or_never().is_none());
    assert_eq!(waiting_kinds(&bench), ["Publish", "Settings"]);

    apply_next_entry(&mut bench).await;
    assert_eq!(waiting_kinds(&bench), ["Append", "Publish"]);
}

#[tokio::test]
async fn an_operators_change_that_times_out_in_the_queue_is_withdrawn() {
    let mut bench = Bench::without_network(1).await;
    let broker = bench.broker(A).clone();
    fill_window(&bench);
    let append =
        broker.node.append_to_sink(state::Sink::Stream("s".into()), vec![message("t", HEAVY_BYTES)], None);
    assert!(append.now_or_never().is_none());
    bench.settle().await;
    assert!(broker.node.log.pacer.is_drained());
    assert!(!bench.commands().any(|command| matches!(command, Command::Append { .. })));
}

#[tokio::test]
async fn a_clean_member_leaves_a_group_at_once_and_waits_once_to_join() {
    let mut bench = Bench::without_network(1).await;
    bench.set_access(A, Access::new(true).with_authenticators(Chain::new(vec![Box::new(Believing(None))])));
    let set_group = |prefix: &str| {
        let subscriptions = (0..10).map(|n| format!("{prefix}/{n}").parse().expect("a template")).collect();
        Command::Settings(Change::SetGroup { name: "g".into(), subscriptions })
    };
    bench.outcome(A, set_group("old")).await;
    let join = Change::SetMembers { group: "g".into(), add: vec!["fleet".into()], remove: Vec::new() };
    bench.outcome(A, Command::Settings(join)).await;
    let connect = Connect { client_id: "c", username: Some("fleet"), ..Connect::new(Version::V5) };
    let _client = bench.connected(A, &connect).await;
    let broker = bench.broker(A).clone();
    assert_eq!(broker.subscriptions.clean_subscribers("old/0"), 1);

    ["new", "newer", "newest"].into_iter().for_each(|prefix| bench.propose(A, set_group(prefix)));
    let index = bench.commit(A);
    fill_window(&bench);
    bench.apply(A, index);
    eventually(|| broker.subscriptions.local_filters() == 0).await;
    assert_eq!(broker.node.log.pacer.queued_bytes(&accounting::Owner::Client("c".into())), 0);
    bench.settle().await;
    assert_eq!(
        (broker.subscriptions.local_filters(), broker.subscriptions.clean_subscribers("newest/0")),
        (10, 1)
    );
}

#[tokio::test]
async fn a_flows_checkpoint_stays_behind_the_messages_that_it_covers() {
    let mut bench = Bench::without_network(1).await;
    fill_window(&bench);
    let enqueue = FlowAction::Enqueue { messages: vec![message("t", HEAVY_BYTES)] };
    let actions = [enqueue, FlowAction::Checkpoint { checkpoint: "1".into() }];
    let commands = actions.map(|action| FlowCommand::new("source".into(), 0, u64::MAX, action));
    for command in &commands {
        assert!(bench.broker(A).flow_queues.apply(command.clone()).now_or_never().is_none());
    }
    assert_eq!(waiting_kinds(&bench), ["Publish"]);

    apply_next_entry(&mut bench).await;
    assert_eq!(bench.waiting(A), commands.map(Command::Flow));
}

#[tokio::test]
async fn the_subscriptions_that_the_server_makes_take_their_clients_turn() {
    for expiry_s in [0, KEPT] {
        let mut bench = Bench::without_network(1).await;
        let templates = (0..10).map(|n| format!("auto/{n}").parse().expect("a template"));
        bench.broker(A).presubscriptions.set_templates(templates.collect());
        let connect = Connect { client_id: "c", session_expiry_s: expiry_s, ..Connect::new(Version::V5) };
        let mut client = bench.dial(A, &connect);
        let index = bench.commit(A);
        fill_window(&bench);
        bench.apply(A, index);
        eventually(|| !bench.broker(A).node.log.pacer.is_drained()).await;
        assert_eq!(waiting_kinds(&bench), ["Publish"]);

        bench.settle().await;
        assert_eq!(client.take(), ["CONNACK 00"]);
        let clean = bench.broker(A).subscriptions.clean_subscription_count(&client.conn);
        assert_eq!(clean + bench.broker(A).state().sessions().subscriptions("c").len(), 10);
    }
}

#[tokio::test]
async fn light_releases_take_no_place_in_the_queue_of_a_slow_log() {
    let mut bench = Bench::without_network(1).await;
    let mut leaver = bench.subscriber(A, "leaver", 0, "own", Q0).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    bench.set_apply_ms(A, APPLY_MS_MAX);
    (0..=PERMITS_MIN).for_each(|_| _ = publisher.retain("t", "x", Q0));
    leaver.lose();
    assert_eq!(waiting_kinds(&bench)[PERMITS_MIN..], ["RouteRemove", "Release"]);
}

#[tokio::test]
async fn a_reconnect_storm_leaves_room_for_connected_clients() {
    let mut bench = Bench::without_network(1).await;
    let mut bystander = bench.client(A, "bystander", 0).await;
    let dial = |bench: &mut Bench, n: usize| {
        bench.dial(A, &Connect { client_id: &n.to_string(), ..Connect::new(Version::V5) })
    };
    bench.set_apply_ms(A, APPLY_MS_MAX);
    let _storm = Vec::from_iter((0..3 * PERMITS_MIN).map(|n| dial(&mut bench, n)));
    assert_eq!(waiting_kinds(&bench), ["Claim"; 2 * PERMITS_MIN]);

    bystander.retain("t", "x", Q1);
    assert_eq!(waiting_kinds(&bench)[2 * PERMITS_MIN..], ["Publish"]);
}

#[tokio::test]
async fn planned_disconnects_slow_down_with_the_log_unless_the_node_stops() {
    let bench = Bench::without_network(1).await;
    let node = &bench.broker(A).node;
    let rates = [0, 125, 10_000].map(|commit_ms| {
        bench.set_apply_ms(A, commit_ms);
        node.log.disconnect_rate_max()
    });
    assert_eq!(rates, [u32::MAX, 1_024, 250]);
    node.stop();
    assert_eq!(node.log.disconnect_rate_max(), u32::MAX);
}

#[tokio::test]
async fn a_stop_leaves_the_releases_that_would_flood_the_log_to_the_sweeps() {
    for (is_stopping, is_flooded, refuse, releases) in
        [(true, true, false, 0), (true, false, false, 1), (false, true, false, 1), (true, true, true, 1)]
    {
        let mut bench = Bench::without_network(1).await;
        let conflict_policy = ConflictPolicy { refuse, ..ConflictPolicy::default() };
        bench.broker(A).log_ins.set_rules(LogInRules { conflict_policy, ..LogInRules::default() });
        let mut client = bench.client(A, "device", KEPT).await;
        if is_flooded {
            (0..super::bench::QUEUE_COMMANDS / 16).for_each(|_| bench.propose(A, crate::log::Log::no_op()));
        }
        if is_stopping {
            bench.broker(A).node.stop();
        }
        client.lose();
        let proposed =
            bench.waiting(A).iter().filter(|command| matches!(command, Command::Release(_))).count();
        assert_eq!(proposed, releases, "stopping: {is_stopping}, flooded: {is_flooded}, refuse: {refuse}");
    }
}

#[tokio::test]
async fn a_command_that_waits_is_abandoned_with_its_epoch() {
    let mut bench = Bench::without_network(1).await;
    let broker = bench.broker(A).clone();
    fill_window(&bench);
    let append =
        broker.node.append_to_sink(state::Sink::Stream("s".into()), vec![message("t", HEAVY_BYTES)], None);
    let mut append = Box::pin(append);
    assert!((&mut append).now_or_never().is_none());
    bench.begin_epoch(A);
    bench.settle().await;
    assert!(matches!(append.await, Err(crate::SinkError::Abandoned(_))));
    assert!(!bench.commands().any(|command| matches!(command, Command::Append { .. })));
}

#[tokio::test]
async fn a_change_of_a_later_release_reports_the_upgrade_and_is_not_proposed() {
    let bench = Bench::of_release(1, state::release::V0_2).await;
    let purged = bench.broker(A).disconnect.purge_session("c").await;
    assert!(matches!(purged, Err(ChangeFailed::UpgradeInProgress(_))), "{purged:?}");
    assert!(bench.waiting(A).is_empty());
}
