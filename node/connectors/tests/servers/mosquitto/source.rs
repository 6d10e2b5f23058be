//! Flows from mosquitto.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use rookery_connectors::{Action, Context, Secrets};

use super::proxy::Proxy;
use super::{Mosquitto, context, deliver, items, large_items, open_lane, open_source, read, target, until};

#[tokio::test]
async fn a_topic_goes_on_where_it_was_with_the_next_node() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    for version in ["5", "3.1.1"] {
        let open = || mosquitto.source(&format!("in-{version}"), &[("version", version)]);
        let mut first = open();
        assert_eq!(first.next(1).await, Ok(Vec::new()));
        let mut lane = mosquitto.lane(&[]);
        deliver(&mut *lane, &items(0..15)).await;
        assert_eq!(read(&mut *first, 10).await, (0..10).collect::<Vec<_>>(), "{version}");
        drop(first);
        // The broker keeps what comes while nobody reads.
        deliver(&mut *lane, &items(15..300)).await;
        let mut second = open();
        assert_eq!(read(&mut *second, 290).await, (10..300).collect::<Vec<_>>(), "{version}");
    }
}

#[tokio::test]
async fn a_dead_broker_is_an_error_and_a_lost_session_a_loss() {
    let Some(mut mosquitto) = Mosquitto::start() else { return };
    let mut source = mosquitto.source("in", &[]);
    assert_eq!(source.checkpoint(), None);
    assert_eq!((source.next(1).await, source.take_loss()), (Ok(Vec::new()), None));
    mosquitto.0.kill();
    until(&mut *source, |error| error.is_some_and(|why| why.contains("cannot connect"))).await;
    assert!(source.next(1).await.is_err());
    mosquitto.0.restart();
    assert_eq!(source.next(1).await, Ok(Vec::new()));
    assert!(source.take_loss().is_some_and(|loss| loss.why.contains("lost the session")));
    deliver(&mut *mosquitto.lane(&[]), &items(0..1)).await;
    assert_eq!(read(&mut *source, 1).await, [0]);

    // Only the checkpoint tells the next node that there was a session.
    let checkpoint = source.checkpoint().expect("it has read");
    drop(source);
    for is_lost in [false, true] {
        if is_lost {
            mosquitto.0.kill();
            mosquitto.0.restart();
        }
        let mut source = mosquitto.source("in", &[]);
        source.resume(&checkpoint);
        source.next(1).await.expect("subscribed");
        assert_eq!(source.take_loss().is_some(), is_lost);
    }
}

#[tokio::test]
async fn two_clusters_have_a_session_each_and_a_shared_id_is_an_error() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    let open =
        |options| ["a", "b"].map(|cluster| open_source(&mosquitto.target(options), "in", &context(cluster)));
    let mut sources = open(&[]);
    for source in &mut sources {
        assert_eq!(source.next(1).await, Ok(Vec::new()));
    }
    deliver(&mut *mosquitto.lane(&[]), &items(0..100)).await;
    for source in &mut sources {
        assert_eq!(read(&mut **source, 100).await, (0..100).collect::<Vec<_>>());
    }
    let [mut one, mut other] = open(&[("client_id", "same")]);
    let names_the_id =
        |error: Option<&str>| error.is_some_and(|why| why.contains("same: set the option client_id"));
    tokio::select! {
        () = until(&mut *one, names_the_id) => {}
        () = until(&mut *other, |_| false) => {}
    }
    drop(other);
    // The error outlasts the reconnect, or the status would rarely show it.
    for _ in 0..2 {
        assert!(one.next(1).await.is_err());
    }
}

#[tokio::test]
async fn retained_messages_come_once_across_reconnects() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    let proxy = Proxy::start(mosquitto.0.address, None).await;
    deliver(&mut *mosquitto.lane(&[("retain", "true")]), &items(7..8)).await;
    let mut lane = mosquitto.lane(&[]);
    for version in ["5", "3.1.1"] {
        let mut source =
            open_source(&target(proxy.address, &[("version", version)]), version, &context("there"));
        let mut records = Vec::new();
        while records.is_empty() {
            records = source.next(1).await.expect("records");
        }
        assert!(records[0].retain && records[0].payload == b"7", "{records:?}");
        // It is acknowledged only after the connection is lost, so the broker also redelivers it.
        proxy.cut_after(0);
        deliver(&mut *lane, &items(8..9)).await;
        until(&mut *source, |error| error.is_some()).await;
        source.done(records[0].number).await.expect("told");
        assert_eq!(read(&mut *source, 1).await, [8], "{version}");
        deliver(&mut *lane, &items(9..10)).await;
        assert_eq!(read(&mut *source, 1).await, [9], "{version}");
    }
}

#[tokio::test]
async fn a_large_backlog_drains_although_next_is_cancelled() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    let mut source = mosquitto.source("in", &[]);
    assert_eq!(source.next(1).await, Ok(Vec::new()));
    drop(source);
    let mut lane = mosquitto.lane(&[]);
    deliver(&mut *lane, &large_items(0..100, 200_000)).await;
    deliver(&mut *lane, &items(100..5_000)).await;
    let (mut source, mut count) = (mosquitto.source("in", &[]), 0);
    while count < 5_000 {
        let Some(records) = source.next(10_000).now_or_never() else {
            tokio::time::sleep(Duration::from_millis(1)).await;
            continue;
        };
        let records = records.expect("records");
        assert!(records.iter().map(|record| record.payload.len()).sum::<usize>() < 9 << 20);
        for record in records {
            assert_eq!(String::from_utf8_lossy(&record.payload).trim(), count.to_string());
            source.done(record.number).await.expect("told");
            count += 1;
        }
    }
}

#[tokio::test]
async fn a_message_that_takes_longer_than_the_timeout_crosses_a_slow_link() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    let proxy = Proxy::start(mosquitto.0.address, Some(50_000)).await;
    let slow = target(proxy.address, &[("timeout_ms", "2000")]);
    let mut source = open_source(&slow, "in", &context("there"));
    assert_eq!(source.next(1).await, Ok(Vec::new()));
    drop(source);
    deliver(&mut *open_lane(&slow, &context("here")), &large_items(0..1, 200_000)).await;
    // The SUBACK is queued behind the message.
    assert_eq!(read(&mut *open_source(&slow, "in", &context("there")), 1).await, [0]);
}

/// Anonymous clients may administer the broker.
const SECURITY: &str = r#"{
    "defaultACLAccess": {"publishClientSend": true, "publishClientReceive": true, "subscribe": true, "unsubscribe": true},
    "clients": [],
    "anonymousGroup": "anonymous",
    "groups": [{"groupname": "anonymous", "roles": [{"rolename": "admin"}]}],
    "roles": [{"rolename": "admin", "acls": [{"acltype": "publishClientSend", "topic": "$CONTROL/#", "allow": true}]}]
}"#;

async fn administer(mosquitto: &Mosquitto, command: &str) {
    let payload = format!(r#"{{"commands": [{command}]}}"#);
    let mut lane: Box<dyn Action> =
        mosquitto.lane(&[("topic", "$CONTROL/dynamic-security/v1"), ("payload", &payload)]);
    deliver(&mut *lane, &items(0..1)).await;
}

#[tokio::test]
async fn a_wrong_password_and_a_revoked_subscription_are_errors_until_repaired() {
    let Some(plugin) = test_servers::Mosquitto::dynamic_security() else { return };
    let config = format!("plugin {}\nplugin_opt_config_file security.json", plugin.display());
    let Some(mosquitto) = Mosquitto::start_with(&config, &[("security.json", SECURITY)]) else { return };
    administer(&mosquitto, r#"{"command": "createClient", "username": "site", "password": "new-pw"}"#).await;
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("pw"), "old-pw").expect("written");
    let secrets = Secrets::new(Some(folder.path().to_owned()));
    let context = Arc::new(Context { secrets, ..Arc::into_inner(context("there")).expect("not shared") });
    let mut target = mosquitto.target(&[]);
    target.url = target.url.replace("://", "://site:${secret.pw}@");
    let (mut source, mut lane) = (open_source(&target, "in", &context), open_lane(&target, &context));
    let errors = [
        lane.check().await.expect_err("refused"),
        source.check().await.expect_err("refused").to_string(),
        source.next(1).await.expect_err("refused").to_string(),
    ];
    assert!(errors.iter().all(|why| why.contains("check the user")), "{errors:?}");
    std::fs::write(folder.path().join("pw"), "new-pw").expect("written");
    assert_eq!((lane.check().await, source.check().await), (Ok(()), Ok(())));
    assert_eq!(source.next(1).await, Ok(Vec::new()));

    // The broker neither disconnects the client nor tells it.
    let allow = |allow| {
        format!(
            r#"{{"command": "setDefaultACLAccess", "acls": [{{"acltype": "subscribe", "allow": {allow}}}]}}"#
        )
    };
    administer(&mosquitto, &allow(false)).await;
    until(&mut *source, |error| error.is_some_and(|why| why.contains("rejected the subscription to s/+/ü")))
        .await;
    assert!(source.next(1).await.is_err() && source.check().await.is_err());
    administer(&mosquitto, &allow(true)).await;
    until(&mut *source, |error| error.is_none()).await;
}
