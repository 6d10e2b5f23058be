//! Tests the servers that flows are tested with: what they have taken survives their death, and while they hang they do
//! not answer.

use std::time::Duration;

use cluster_tests::http;
use cluster_tests::servers::{Answer, Hook, MariaDb, Postgres, Redis, Server};
use cluster_tests::wait::{eventually, within};

/// Far longer than any of them takes.
const SILENCE: Duration = Duration::from_secs(2);

/// Checks that `ask`, which begins while the server hangs or before, ends only afterwards.
fn nobody_answers(server: &Server, ask: impl FnOnce() + Send, begun: impl Fn() -> bool) {
    std::thread::scope(|scope| {
        let asking = scope.spawn(ask);
        eventually("the question is asked", SILENCE, || begun().then_some(()));
        server.hang();
        let answered = within(SILENCE, || asking.is_finished().then_some(()));
        server.resume();
        assert!(answered.is_none(), "it answers while it hangs");
    });
}

#[test]
#[ignore = "release: needs databases"]
fn postgres_dies_and_hangs() {
    let Some(mut database) = Postgres::start() else { return };
    database.query("CREATE TABLE t AS SELECT 'a' AS a, 1 AS b");
    database.server.kill();
    database.server.restart();
    assert_eq!(database.query("SELECT * FROM t"), ["a|1"]);
    // Connections that are open hang too.
    let (sleep, running) =
        ("SELECT pg_sleep(1)", "SELECT 1 FROM pg_stat_activity WHERE query LIKE '%pg_sleep(1)'");
    nobody_answers(&database.server, || drop(database.query(sleep)), || !database.query(running).is_empty());
}

#[test]
#[ignore = "release: needs databases"]
fn mariadb_dies_and_hangs() {
    let Some(mut database) = MariaDb::start() else { return };
    database.query("CREATE TABLE t AS SELECT 'a' AS a, 1 AS b");
    database.server.kill();
    database.server.restart();
    assert_eq!(database.query("SELECT * FROM t"), ["a\t1"]);
    let (sleep, running) =
        ("SELECT SLEEP(1)", "SELECT 1 FROM information_schema.processlist WHERE info = 'SELECT SLEEP(1)'");
    nobody_answers(&database.server, || drop(database.query(sleep)), || !database.query(running).is_empty());
}

#[test]
#[ignore = "release: needs databases"]
fn redis_dies_and_hangs() {
    let Some(mut redis) = Redis::start() else { return };
    redis.run(&["SET", "a", "1"]);
    redis.server.kill();
    redis.server.restart();
    assert_eq!(redis.run(&["GET", "a"]), ["1"]);
    let wait = || drop(redis.run(&["BLPOP", "nothing", "1"]));
    nobody_answers(&redis.server, wait, || {
        redis.run(&["INFO", "clients"]).contains(&"blocked_clients:1".to_owned())
    });
}

#[test]
fn a_web_service_fails_and_hangs_when_told() {
    let hook = Hook::start();
    let address =
        hook.url("").trim_start_matches("http://").trim_end_matches('/').parse().expect("an address");
    let post = |body: &str| http::post(address, "/a", body).map(|(status, _)| status);
    assert_eq!(post("1").expect("an answer"), 204);
    hook.answer(Answer::Status(503));
    assert_eq!(post("2").expect("an answer"), 503);
    hook.answer(Answer::Nothing);
    std::thread::scope(|scope| {
        let asking = scope.spawn(|| post("3").expect("an answer"));
        let answered = within(SILENCE / 4, || asking.is_finished().then_some(()));
        hook.answer(Answer::Status(200));
        assert!(answered.is_none(), "it answers while it hangs");
        assert_eq!(asking.join().expect("ends"), 200);
    });
    let seen = hook.requests().into_iter().map(|request| (request.body.clone(), request.is_taken()));
    assert_eq!(seen.collect::<Vec<_>>(), [("1".into(), true), ("2".into(), false), ("3".into(), true)]);
}
