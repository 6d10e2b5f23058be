//! The order of a will relative to its client's messages, and the will of a client that reconnects at once.

use mqtt::{ForwardProperties, Will};
use state::ConflictPolicy;

use super::*;
use crate::LogInRules;
use crate::connect::flush::FLUSH_TIMEOUT;
use crate::publish::will::WILL_HOLD_TIMEOUT;

const DISCONNECT: [u8; 2] = [0xe0, 0];

async fn start() -> Bench {
    let bench = Bench::start(3).await;
    eventually(|| bench.node(B).forwarder.is_connected(A)).await;
    bench
}

fn device(session_expiry_s: u32) -> Connect<'static> {
    let will = Will {
        topic: "status",
        payload: b"offline",
        qos: Q0,
        retain: false,
        delay_s: 0,
        expiry_s: None,
        properties: ForwardProperties::default(),
    };
    let plain = Connect { client_id: "device", clean_start: false, ..Connect::new(Version::V5) };
    Connect { will: Some(will), session_expiry_s, ..plain }
}

fn wills(bench: &Bench) -> u64 {
    bench.broker(B).state().seen().wills_published
}

#[tokio::test]
async fn a_will_follows_the_forwards_of_its_connection() {
    for qos in [Q0, Q1] {
        let mut bench = start().await;
        let mut watcher = bench.subscriber(B, "watcher", 0, "status", Q0).await;
        let mut client = bench.connected(A, &device(0)).await;
        bench.proxy(B).hold();
        client.publish("status", "online", qos);
        client.lose();
        bench.settle().await;
        assert_eq!(wills(&bench), 0, "{qos:?}");

        bench.proxy(B).release();
        eventually(|| !bench.waiting(A).is_empty()).await;
        bench.settle().await;
        let expected = ["PUBLISH status online q0 id 0", "PUBLISH status offline q0 id 0"];
        assert_eq!(watcher.wait(2).await, expected, "{qos:?}");
    }
}

#[tokio::test]
async fn an_unreachable_node_delays_a_will_only_until_the_timeout() {
    let mut bench = start().await;
    let _watcher = bench.subscriber(B, "watcher", 0, "status", Q0).await;
    let mut client = bench.connected(A, &device(0)).await;
    bench.proxy(B).hold();
    client.publish("status", "online", Q0);
    client.lose();
    tokio::time::pause();
    tokio::time::advance(WILL_HOLD_TIMEOUT).await;
    bench.broker(A).publisher.expire_held_wills();
    bench.settle().await;
    assert_eq!(wills(&bench), 1);
}

/// The old connection's forward is still in transit, and the client must not conflict with itself.
#[tokio::test]
async fn a_pending_will_does_not_block_a_reconnect() {
    for refuse in [false, true] {
        let mut bench = start().await;
        let conflict_policy = ConflictPolicy { refuse, ..ConflictPolicy::default() };
        bench.broker(A).log_ins.set_rules(LogInRules { conflict_policy, ..LogInRules::default() });
        let _watcher = bench.subscriber(B, "watcher", 0, "status", Q0).await;
        let mut old = bench.connected(A, &device(0)).await;
        bench.proxy(B).hold();
        old.publish("status", "online", Q0);
        old.lose();
        let mut new = bench.dial(A, &device(0));
        bench.settle().await;
        assert_eq!((new.take(), wills(&bench)), (vec!["CONNACK 00".to_owned()], 1), "refuse: {refuse}");

        // The late release must neither fire the new connection's will nor end its claim.
        tokio::time::pause();
        tokio::time::advance(WILL_HOLD_TIMEOUT).await;
        bench.broker(A).publisher.expire_held_wills();
        tokio::time::resume();
        bench.settle().await;
        assert!(bench.broker(A).state().sessions().owner("device").is_some(), "refuse: {refuse}");
        assert_eq!((new.is_closed(), wills(&bench)), (false, 1), "refuse: {refuse}");
    }
}

/// The watcher's node has not applied the will when the frame with the next message arrives.
#[tokio::test]
async fn a_will_precedes_the_messages_of_the_next_connection() {
    for (qos, is_takeover) in [(Q0, true), (Q1, true), (Q0, false)] {
        let mut bench = start().await;
        let mut watcher = bench.subscriber(C, "watcher", 0, "status", Q0).await;
        let mut old = bench.connected(A, &device(0)).await;
        bench.node_mut(C).paused = true;
        if !is_takeover {
            old.lose();
            bench.settle().await;
        }
        let mut new = bench.connected(B, &device(0)).await;
        new.publish("status", "online", qos);
        let arrives = eventually(|| bench.node(C).forwarder.stats().received > 0);
        let early = tokio::time::timeout(std::time::Duration::from_millis(100), arrives).await;
        assert!(early.is_err(), "{qos:?}, takeover: {is_takeover}");

        bench.node_mut(C).paused = false;
        bench.settle().await;
        let expected = ["PUBLISH status offline q0 id 0", "PUBLISH status online q0 id 0"];
        assert_eq!(watcher.wait(2).await, expected);
    }
}

/// The old node is slow: it has read DISCONNECT, and the new node gets its commands in first [MQTT-3.14.4-3].
#[tokio::test]
async fn disconnect_discards_the_will_although_the_next_claim_is_faster() {
    for expiry_s in [0, KEPT] {
        let mut bench = start().await;
        let mut old = bench.connected(A, &device(expiry_s)).await;
        old.send(&DISCONNECT);
        bench.node_mut(A).paused = true;
        let mut new = bench.dial(B, &device(expiry_s));
        bench.settle().await;
        bench.node_mut(A).paused = false;
        bench.settle().await;
        assert_eq!((new.take().len(), new.is_closed(), wills(&bench)), (1, false, 0), "expiry {expiry_s}");
    }
}

/// Two event loops: the one with the new connection runs first.
#[tokio::test]
async fn disconnect_discards_the_will_although_connect_is_read_first() {
    let mut bench = start().await;
    let mut old = bench.connected(B, &device(0)).await;
    let mut new = bench.dial(B, &device(0));
    old.send(&DISCONNECT);
    bench.settle().await;
    assert_eq!((new.take(), wills(&bench)), (vec!["CONNACK 00".to_owned()], 0));
}

/// DISCONNECT is still in the socket when the old node applies the flush.
#[tokio::test]
async fn disconnect_discards_the_will_although_its_event_loop_is_slow() {
    for (old_node, expiry_s) in [(A, 0), (A, KEPT), (B, 0), (B, KEPT)] {
        let mut bench = start().await;
        let (sender, barriers) = std::sync::mpsc::channel();
        bench
            .broker(old_node)
            .flushes
            .set_read_barrier(Box::new(move |passed| sender.send(passed).expect("awaited")));
        let mut old = bench.connected(old_node, &device(expiry_s)).await;
        let mut new = bench.dial(B, &device(expiry_s));
        bench.settle().await;
        assert!(new.take().is_empty());
        old.send(&DISCONNECT);
        barriers.try_iter().for_each(|passed| passed());
        bench.settle().await;
        assert_eq!((new.take().len(), new.is_closed(), wills(&bench)), (1, false, 0), "expiry {expiry_s}");
    }
}

#[tokio::test]
async fn a_node_that_hangs_delays_a_takeover_only_until_the_timeout() {
    let mut bench = start().await;
    let _old = bench.connected(A, &device(0)).await;
    bench.node_mut(A).paused = true;
    let mut new = bench.dial(B, &device(0));
    bench.settle().await;
    assert!(new.take().is_empty());
    tokio::time::pause();
    tokio::time::advance(FLUSH_TIMEOUT).await;
    bench.broker(B).flushes.expire();
    bench.settle().await;
    assert_eq!((new.take(), wills(&bench)), (vec!["CONNACK 00".to_owned()], 1));
}

/// The second connection waits for the old node. The third one finds the client id free, and overtakes it.
#[tokio::test]
async fn a_connection_that_waited_does_not_replace_a_newer_one() {
    let mut bench = start().await;
    let mut first = bench.connected(A, &device(0)).await;
    first.send(&DISCONNECT);
    bench.node_mut(A).paused = true;
    let mut second = bench.dial(B, &device(0));
    bench.commit(A);
    bench.settle().await;
    let mut third = bench.connected(B, &device(KEPT)).await;
    bench.node_mut(A).paused = false;
    bench.settle().await;
    assert_eq!(second.take(), ["CONNACK 88"]);
    assert!(!third.is_closed());
}
