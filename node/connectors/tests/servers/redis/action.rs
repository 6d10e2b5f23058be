//! The action, with a standalone server.

use std::fs;
use std::time::Duration;

use rookery_connectors::{Outcome, Reach};
use serde_json::json;
use sql::Value;
use test_servers::Redis;

use super::link::link;
use super::{NASTY, Node, ask, deliver_all, item, items, outage};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_batch_arrives_in_order() {
    let Some(redis) = Redis::start() else { return };
    let mut action = Node::new().action(&format!("{}/3", redis.url()), &[]);
    // In a task, where tokio's cooperative budget applies.
    tokio::spawn(async move { deliver_all(&mut *action, &items(0..10_000)).await }).await.expect("delivered");
    let entries = ask(&redis, &["-n", "3", "XRANGE", "hot", "-", "+"]);
    let entries = entries.as_array().expect("a list");
    assert_eq!(entries.len(), 10_000);
    for (n, entry) in entries.iter().enumerate() {
        assert_eq!(entry[1], json!(["id", format!("n1-{n}"), "t", n.to_string(), "who", NASTY]));
    }
}

#[tokio::test]
async fn each_row_has_its_own_outcome() {
    let Some(redis) = Redis::start() else { return };
    redis.run(&["ACL", "SETUSER", "flow", "on", ">word", "~count:a*", "+incrby"]);
    redis.run(&["RPUSH", "count:a-list", "x"]);
    let node = Node::new();
    node.set_secret("r", "word");
    let url = format!("redis://flow:${{secret.r}}@{}", redis.server.address);
    let mut action = node.action(&url, &[("command", "INCRBY count:${who} ${t}")]);
    assert_eq!(action.check().await, Ok(()));
    let rows = [("b", "1"), ("a-list", "1"), ("a", NASTY)].into_iter().chain([("a", "1"); 100]);
    let rows: Vec<_> = rows.map(|(who, t)| item(0, Value::Text(t.into()), who)).collect();
    let report = action.deliver(&rows).await;
    let [Outcome::Failed(key), Outcome::Rejected(kind), Outcome::Rejected(value), rest @ ..] =
        &*report.outcomes
    else {
        panic!("{report:?}")
    };
    assert!(key.contains("NOPERM") && kind.contains("WRONGTYPE") && value.contains("not an integer"));
    assert_eq!((rest, &report.outage), (&vec![Outcome::Delivered; 100][..], &None));
    assert_eq!(redis.run(&["GET", "count:a"]), ["100"]);

    let report = node.action(&url, &[]).deliver(&items(0..1)).await;
    assert!(report.outage.is_some_and(|outage| outage.why.contains("'xadd'")));
}

#[tokio::test]
async fn unknown_errors_fail_their_row() {
    let Some(redis) = Redis::start() else { return };
    for (command, named) in [
        ("EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0 ${t}", "NOSCRIPT"),
        ("EVAL 'return redis.error_reply(\"CUSTOM no\")' 0", "CUSTOM no"),
    ] {
        let report = Node::new().action(&redis.url(), &[("command", command)]).deliver(&items(0..2)).await;
        let is_failed = |outcome: &Outcome| matches!(outcome, Outcome::Failed(why) if why.contains(named));
        assert!(report.outcomes.iter().all(is_failed) && report.outage.is_none(), "{report:?}");
    }
}

#[tokio::test]
async fn a_broken_pipeline_keeps_its_replies_and_is_not_resent() {
    let Some(redis) = Redis::start() else { return };
    // The handshake takes about 60 bytes, and each reply 4 to 6.
    let url = link(&redis, Duration::ZERO, Some(400)).await;
    let mut action = Node::new().action(&url, &[("command", "INCR count")]);
    let report = action.deliver(&items(0..200)).await;
    let answered = report.outcomes.iter().take_while(|outcome| **outcome == Outcome::Delivered).count();
    assert!((50..100).contains(&answered), "{report:?}");
    let is_open =
        |outcome: &Outcome| matches!(outcome, Outcome::FailedWithOthers(why) if why.contains("closed"));
    assert!(report.outcomes[answered..].iter().all(is_open), "{report:?}");
    let executed: usize = redis.run(&["GET", "count"])[0].parse().expect("a number");
    assert!((answered..=200).contains(&executed), "{executed}");
    deliver_all(&mut *action, &items(0..1)).await;
}

#[tokio::test]
async fn a_dead_or_hanging_server_is_an_outage() {
    let Some(mut redis) = Redis::start() else { return };
    let mut action = Node::new().action(&redis.url(), &[("timeout_ms", "1500")]);
    deliver_all(&mut *action, &items(0..10)).await;
    redis.server.kill();
    // The lane may not have noticed yet that its connection is closed.
    assert!(action.deliver(&items(10..20)).await.error().is_some());
    let why = outage(&mut *action).await;
    assert!(why.contains("refused") && why.starts_with("redis 127.0.0.1:"), "{why}");
    redis.server.restart();
    deliver_all(&mut *action, &items(10..20)).await;
    assert_eq!(ask(&redis, &["XLEN", "hot"]), 20);

    redis.server.hang();
    let report = action.deliver(&items(20..21)).await;
    assert!(matches!(&*report.outcomes, [Outcome::Failed(why)] if why.ends_with("no response in 1500 ms")));
    assert!(outage(&mut *action).await.ends_with("no response in 1500 ms"));
    redis.server.resume();
    deliver_all(&mut *action, &items(20..21)).await;
}

#[tokio::test]
async fn a_slow_reply_is_awaited() {
    let Some(redis) = Redis::start() else { return };
    // Longer than the client library's default timeout.
    let mut action = Node::new().action(&redis.url(), &[("command", "BLPOP nothing 0.8")]);
    deliver_all(&mut *action, &items(0..1)).await;
}

#[tokio::test]
async fn repairable_conditions_are_outages() {
    let Some(redis) = Redis::start_with(&["--requirepass", "good"]) else { return };
    let run = |command: &[&str]| redis.run(&[&["-a", "good"], command].concat());
    let (node, place) = (Node::new(), redis.server.address);
    for (url, password, named) in [
        (format!("redis://{place}"), "", "NOAUTH"),
        (format!("redis://:${{secret.r}}@{place}"), "bad", "WRONGPASS"),
        (format!("redis://:${{secret.x}}@{place}"), "good", "ROOKERY_SECRET_X"),
        (format!("redis://:${{secret.r}}@{place}/99"), "good", "DB index"),
    ] {
        node.set_secret("r", password);
        let mut action = node.action(&url, &[]);
        let source = node.source(&url, &[]).check().await.expect_err(&url).to_string();
        for why in [outage(&mut *action).await, action.check().await.expect_err(&url), source] {
            assert!(why.contains(named) && !why.contains("bad"), "{why}");
        }
    }

    let mut action = node.action(&format!("redis://default:${{secret.r}}@{place}"), &[]);
    node.set_secret("r", "bad");
    assert!(outage(&mut *action).await.contains("WRONGPASS"));
    node.set_secret("r", "good");
    for (setting, broken, named) in [("maxmemory", "1", "OOM"), ("min-replicas-to-write", "1", "NOREPLICAS")]
    {
        run(&["CONFIG", "SET", setting, broken]);
        assert!(outage(&mut *action).await.contains(named));
        run(&["CONFIG", "SET", setting, "0"]);
        deliver_all(&mut *action, &items(0..3)).await;
    }
    run(&["REPLICAOF", "127.0.0.1", &place.port().to_string()]);
    assert!(outage(&mut *action).await.contains("READONLY"));
}

#[tokio::test]
async fn check_finds_mistakes_and_changes_nothing() {
    let Some(redis) = Redis::start() else { return };
    let (node, url) = (Node::new(), redis.url());
    assert_eq!(node.action(&url, &[]).check().await, Ok(()));
    assert_eq!(node.action(&url, &[("command", "set a ${t}")]).check().await, Ok(()));
    assert_eq!(node.source(&url, &[]).check().await, Ok(()));
    assert_eq!(ask(&redis, &["DBSIZE"]), 0);
    let typo = node.action(&url, &[("command", "HSTE a b ${t}")]).check().await;
    assert!(typo.is_err_and(|why| why.contains("no command \"HSTE\"")));
    redis.run(&["SET", "hot", "text"]);
    assert!(node.action(&url, &[]).check().await.is_err_and(|why| why.contains("WRONGTYPE")));
    assert!(node.source(&url, &[]).check().await.is_err_and(|why| why.to_string().contains("WRONGTYPE")));
}

#[tokio::test]
async fn this_machine_is_refused() {
    let Some(redis) = Redis::start() else { return };
    let node = Node::within(Reach::default());
    for url in [redis.url(), redis.url().replace("127.0.0.1", "localhost")] {
        let source = node.source(&url, &[]).next(1).await.expect_err("refused").to_string();
        for why in [outage(&mut *node.action(&url, &[])).await, source] {
            assert!(why.contains("flows.allowed_networks"), "{why}");
        }
    }
}

#[tokio::test]
async fn tls_verifies_both_sides() {
    let generate =
        || rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).expect("a certificate");
    let (node, certified) = (Node::new(), generate());
    node.set_secret("cert", &certified.cert.pem());
    node.set_secret("key", &certified.signing_key.serialize_pem());
    node.set_secret("other", &generate().cert.pem());
    let file = |name| fs::canonicalize(node.secrets.path().join(name)).expect(name).display().to_string();
    let (cert, key) = (file("cert"), file("key"));
    let files = ["--tls-cert-file", &cert, "--tls-key-file", &key, "--tls-ca-cert-file", &cert];
    let Some(redis) = Redis::start_with(&[&["--port", "0", "--tls-port", "PORT"], &files[..]].concat())
    else {
        return;
    };
    let url = format!("rediss://{}", redis.server.address);
    let options = [("ca", "cert"), ("cert", "cert"), ("key", "key"), ("start", "earliest")];
    deliver_all(&mut *node.action(&url, &options[..3]), &items(0..1)).await;
    assert_eq!(node.source(&url, &options).next(9).await.expect("records").len(), 1);
    // Without a client certificate.
    outage(&mut *node.action(&url, &options[..1])).await;
    assert!(outage(&mut *node.action(&url, &[("ca", "other")])).await.contains("TLS"));
}
