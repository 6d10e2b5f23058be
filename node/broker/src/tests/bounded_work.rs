//! Neither subscriptions nor the number of connections make one log entry expensive.

use auth::Banned;
use session::testing::encoded;
use state::Change;
use state::limits::FAN_OUT_MAX;

use super::*;

/// Subscribes to filters of distinct shapes of 16 levels. Returns how many subscriptions the client has afterwards.
async fn overlap(bench: &mut Bench, client: &mut Client, numbers: std::ops::Range<usize>) -> usize {
    let filter = |bits: usize| {
        let levels: Vec<_> = (0..13).map(|at| if bits >> at & 1 == 1 { "+" } else { "a" }).collect();
        format!("+/+/+/{}", levels.join("/"))
    };
    let filters: Vec<String> = numbers.map(filter).collect();
    let options = SubOptions::default();
    let filters: Vec<_> = filters.iter().map(|filter| SubscribeFilter { filter, options }).collect();
    client.send(&encoded(|out| encode::subscribe(out, Version::V5, 1, 0, &filters).expect("fits")));
    bench.settle().await;
    assert_eq!(client.take().len(), 1, "a SUBACK");
    bench.broker(A).subscriptions.clean_subscription_count(&client.conn)
}

#[tokio::test]
async fn clean_sessions_have_a_quota_of_shapes_that_ends_with_them() {
    let mut bench = Bench::without_network(1).await;
    let mut first = bench.client(A, "c", 0).await;
    assert_eq!(overlap(&mut bench, &mut first, 0..1_000).await, 256);
    first.unsubscribe("+/+/+/a/a/a/a/a/a/a/a/a/a/a/a/a");
    assert_eq!(first.take().len(), 1, "an UNSUBACK");
    assert_eq!(overlap(&mut bench, &mut first, 500..510).await, 256);
    first.lose();
    bench.settle().await;
    let mut second = bench.client(A, "c", 0).await;
    assert_eq!(overlap(&mut bench, &mut second, 1_000..1_300).await, 256);
}

fn waiting_payloads(bench: &Bench) -> Vec<String> {
    let payload =
        |command: &Command| Some(String::from_utf8_lossy(&command.published()?.payload).into_owned());
    bench.waiting(A).iter().filter_map(payload).collect()
}

#[tokio::test]
async fn publishes_with_a_large_fan_out_are_paced_and_take_turns() {
    const SUBSCRIBERS: usize = 512;
    const WINDOW: usize = FAN_OUT_MAX / SUBSCRIBERS;
    let mut bench = Bench::without_network(1).await;
    let mut crowd = Vec::new();
    for n in 0..SUBSCRIBERS {
        crowd.push(bench.subscriber(A, &n.to_string(), 0, "all", Q0).await);
    }
    let (mut greedy, mut modest) = (bench.client(A, "greedy", 0).await, bench.client(A, "modest", 0).await);
    let mut bystander = bench.client(A, "bystander", 0).await;
    let sent: Vec<String> = (0..2 * WINDOW + 1).map(|n| n.to_string()).collect();
    sent.iter().for_each(|payload| _ = greedy.retain("all", payload, Q1));
    modest.retain("all", "modest", Q1);
    bystander.retain("own", "bystander", Q1);
    assert_eq!(waiting_payloads(&bench), [&sent[..WINDOW], &["bystander".to_owned()]].concat());

    let index = bench.commit(A);
    bench.apply(A, index);
    eventually(|| !bench.waiting(A).is_empty()).await;
    let next = waiting_payloads(&bench);
    assert_eq!((next.len(), next[1].as_str()), (WINDOW, "modest"));

    bench.settle().await;
    assert_eq!((greedy.take().len(), modest.take().len()), (sent.len(), 1));
    let got = crowd[0].take();
    let payloads = got.iter().filter_map(|packet| packet.split(' ').nth(2));
    assert_eq!(payloads.filter(|payload| *payload != "modest").collect::<Vec<_>>(), sent);
}

#[tokio::test]
async fn a_ban_visits_only_the_connections_with_an_equivalent_name() {
    let mut bench = Bench::without_network(1).await;
    let mut clients = Vec::new();
    for name in ["caf\u{e9}", "cafe\u{301}", "cafe", "other"] {
        clients.push(bench.client(A, name, 0).await);
    }
    assert_eq!(bench.broker(A).clients().named("caf\u{e9}").len(), 2);
    assert!(bench.broker(A).clients().named("a new user").is_empty());
    let ban = Change::Ban { banned: Banned::Client("caf\u{e9}".into()), reason: "test".into(), for_ms: None };
    bench.outcome(A, Command::Settings(ban)).await;
    let closed: Vec<bool> = clients.iter().map(|client| client.conn.is_closing()).collect();
    assert_eq!(closed, [true, true, false, false]);
}
