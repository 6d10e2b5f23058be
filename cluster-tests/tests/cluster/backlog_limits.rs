//! What happens when backlogs exhaust the disk budget or a session's own limit.

use cluster_tests::backlog::{MIB, Series, TIMEOUT, connect, resume, short_log, stored_bytes};
use cluster_tests::cluster::Cluster;
use cluster_tests::fresh;
use cluster_tests::http::document;
use cluster_tests::login::QUOTA_EXCEEDED;
use cluster_tests::mqtt::{Client, Error, Options};
use cluster_tests::wait::eventually;

use crate::dashboard::wait_for_alarm;

const BUDGET_BYTES: usize = 8 * MIB;
/// The budget is enforced with a delay, and space is freed in whole files of about this size.
const FILE_BYTES: usize = 4 * MIB;
const SESSION_LIMIT: usize = 100;

fn start(nodes: usize, policy: &str, limit: &str, value: usize) -> Cluster {
    let config = format!("[mqtt]\nsession_queue_full = \"{policy}\"\n[limits]\n{limit} = {value}\n");
    Cluster::start_with(nodes, &short_log(&config))
}

/// The messages that a session has lost, as `rookery clients show` reports them.
fn dropped(cluster: &Cluster, session: &Options) -> usize {
    let client = document(cluster.api(1), &format!("/api/v1/clients/{}", session.client_id));
    client["dropped"].as_u64().expect("a count") as usize
}

/// Both protocol versions are refused, and a connected subscriber does not get the refused messages either.
fn expect_refusal(cluster: &Cluster, backlog: &mut Series, online: &mut Client) {
    let mut five = backlog.publisher(cluster.mqtt(1));
    assert_eq!(backlog.try_publish(&mut five).expect("an answer"), QUOTA_EXCEEDED);
    let mut three = connect(cluster.mqtt(1), &Options::v311(&fresh("three")));
    let answer = backlog.try_publish(&mut three);
    assert!(matches!(answer, Err(Error::Closed)), "3.1.1 cannot refuse in a PUBACK: {answer:?}");
    assert!(online.quiet().expect("connected"), "a refused message was delivered");
}

/// The session gets exactly what was acknowledged, and then both subscribers get a new message.
fn expect_recovery(cluster: &Cluster, backlog: &mut Series, session: &Options, online: &mut Client) {
    let (mut client, acknowledged) = (resume(cluster.mqtt(1), session), backlog.published);
    backlog.expect(&mut client, 0..acknowledged);
    let mut publisher = backlog.publisher(cluster.mqtt(1));
    eventually("publishes are accepted again", TIMEOUT, || {
        (backlog.try_publish(&mut publisher).expect("an answer") == 0).then_some(())
    });
    for subscriber in [&mut client, online] {
        backlog.expect(subscriber, acknowledged..acknowledged + 1);
        assert!(subscriber.quiet().expect("connected"), "a refused message was delivered");
    }
}

fn online_subscriber(cluster: &Cluster, backlog: &Series) -> Client {
    let mut client = connect(cluster.mqtt(1), &Options::v5(&fresh("online")));
    assert_eq!(client.subscribe(&[(&backlog.topic, 1)]).expect("SUBACK"), [1]);
    client
}

#[test]
fn drop_oldest_trims_only_the_largest_backlog() {
    let mut cluster = start(3, "drop_oldest", "max_backlog_bytes", BUDGET_BYTES);
    assert_eq!(cluster.metric(1, "rookery_backlog_budget_bytes"), BUDGET_BYTES as f64);
    let (mut small, mut large) = (Series::new(1), Series::with_size(1, 32 << 10));
    let (small_session, large_session) = (small.session(cluster.mqtt(1)), large.session(cluster.mqtt(1)));
    // The small backlog has the oldest messages, and shares its files with the large one.
    for _ in 0..7 {
        small.publish(cluster.mqtt(1), MIB / 64);
        large.publish(cluster.mqtt(1), 2 * MIB);
    }
    eventually("all nodes are within the budget", TIMEOUT, || {
        let is_trimmed = dropped(&cluster, &large_session) > 0;
        let fits = |i| {
            cluster.metric(i, "rookery_backlog_bytes") <= BUDGET_BYTES as f64
                && stored_bytes(&mut cluster, i) <= BUDGET_BYTES
        };
        (is_trimmed && (1..=3).all(fits)).then_some(())
    });

    let mut client = resume(cluster.mqtt(2), &large_session);
    let mut received = vec![large.receive(&mut client)];
    while received.last() != Some(&(large.published - 1)) {
        received.push(large.receive(&mut client));
    }
    // A last trim may still be under way when the client connects, so only the newest part must be contiguous.
    let newest = Vec::from_iter(large.published - large.count(BUDGET_BYTES / 4)..large.published);
    assert!(received[0] > 0 && received.is_sorted_by(|a, b| a < b), "{received:?}");
    assert!(received.ends_with(&newest), "{received:?}");
    eventually("every lost message is counted", TIMEOUT, || {
        (dropped(&cluster, &large_session) == large.published - received.len()).then_some(())
    });

    small.drain(cluster.mqtt(3), &small_session);
    assert_eq!(dropped(&cluster, &small_session), 0);
}

#[test]
fn refuse_keeps_everything_acknowledged_when_the_budget_is_exhausted() {
    let cluster = start(1, "refuse", "max_backlog_bytes", BUDGET_BYTES);
    let (at, mut backlog, mut other) = (cluster.mqtt(1), Series::with_size(1, 32 << 10), Series::new(1));
    let session = backlog.session(at);
    let mut keeps_up = resume(at, &other.session(at));
    backlog.publish(at, BUDGET_BYTES / 2);

    let (mut online, mut publisher) = (online_subscriber(&cluster, &backlog), backlog.publisher(at));
    let code = eventually("a publish is refused", TIMEOUT, || {
        let code = backlog.try_publish(&mut publisher).expect("an answer");
        if code == 0 {
            backlog.expect(&mut online, backlog.published - 1..backlog.published);
            assert!(backlog.published <= backlog.count(BUDGET_BYTES + FILE_BYTES), "the budget is exceeded");
        }
        (code != 0).then_some(code)
    });
    assert_eq!(code, QUOTA_EXCEEDED);
    publisher.disconnect().expect("disconnects");
    wait_for_alarm(cluster.api(1), "backlog_budget");
    expect_refusal(&cluster, &mut backlog, &mut online);

    other.publish(at, MIB / 16);
    other.expect(&mut keeps_up, 0..other.published);
    expect_recovery(&cluster, &mut backlog, &session, &mut online);
}

#[test]
fn a_session_limit_keeps_exactly_the_newest_messages() {
    let cluster = start(1, "drop_oldest", "max_session_queued_messages", SESSION_LIMIT);
    let (at, mut backlog) = (cluster.mqtt(1), Series::new(1));
    let sessions = [backlog.session(at), backlog.session(at)];
    backlog.publish(at, 3 * MIB);
    let oldest_kept = backlog.published - SESSION_LIMIT;
    // The first client returns at once, and the second after its session was trimmed in the background.
    for session in &sessions {
        let mut client = resume(at, session);
        backlog.expect(&mut client, oldest_kept..backlog.published);
        assert!(client.quiet().expect("connected"));
        eventually("both sessions count their loss", TIMEOUT, || {
            sessions.iter().all(|session| dropped(&cluster, session) == oldest_kept).then_some(())
        });
    }
}

#[test]
fn refuse_applies_to_a_session_limit_even_if_others_subscribe() {
    let cluster = start(1, "refuse", "max_session_queued_messages", SESSION_LIMIT);
    let (at, mut backlog) = (cluster.mqtt(1), Series::with_size(1, 64));
    let (session, mut online) = (backlog.session(at), online_subscriber(&cluster, &backlog));
    backlog.publish(at, SESSION_LIMIT * 64);
    backlog.expect(&mut online, 0..SESSION_LIMIT);
    expect_refusal(&cluster, &mut backlog, &mut online);
    expect_recovery(&cluster, &mut backlog, &session, &mut online);
}
