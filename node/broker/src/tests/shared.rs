//! Rule 9, shared subscriptions. A QoS ≥ 1 publish that matches a group with a persistent member is logged,
//! and `apply` chooses the member deterministically. QoS 1 of a member whose session ended is given to
//! another member, QoS 2 never; an error acknowledgement discards the message. In groups of clean members
//! only, this covers the loss of a connection, but not that of a node that had confirmed the message.

use super::*;

const GROUP: &str = "$share/g/t";

/// Returns the client that got the message, the other one, and the message.
fn split<'a>(one: &'a mut Client, two: &'a mut Client) -> (&'a mut Client, &'a mut Client, Vec<String>) {
    let (of_one, of_two) = (one.take(), two.take());
    assert_eq!(of_one.len() + of_two.len(), 1, "{of_one:?} {of_two:?}");
    if of_two.is_empty() { (one, two, of_one) } else { (two, one, of_two) }
}

/// One member is persistent and one is clean, on two nodes that apply the publishes at very different times.
/// Each message reaches one member, and all nodes agree on which. Fails if `match_publish` does not log
/// publishes to a group with a persistent member, or if `pick` uses anything but the state.
#[tokio::test]
async fn every_node_picks_the_same_member() {
    let mut bench = Bench::start(3).await;
    let mut kept = bench.subscriber(B, "kept", KEPT, GROUP, Q1).await;
    let mut clean = bench.subscriber(C, "clean", 0, GROUP, Q1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    for n in 0..10 {
        publisher.publish("t", &n.to_string(), Q1);
        assert!(matches!(bench.waiting(A)[..], [Command::Publish(_)]), "logged");
        let index = bench.commit(A);
        // B falls behind, C does not.
        bench.apply(C, index);
    }
    bench.settle().await;
    let (of_kept, of_clean) = (kept.take(), clean.take());
    assert_eq!((of_kept.len(), of_clean.len()), (5, 5), "{of_kept:?} {of_clean:?}");
    assert_eq!(publisher.wait(10).await.len(), 10);
    assert!(bench.snapshot(A) == bench.snapshot(B) && bench.snapshot(A) == bench.snapshot(C));
}

/// B dies, which takes the cluster a moment to notice. What `apply` gives to its clean member until then goes
/// to the member on C, and is not acknowledged before. Fails if `SharedSubscriptions::request_confirmations` does nothing.
#[tokio::test]
async fn logged_messages_for_a_dead_node_go_to_another_member() {
    let mut bench = Bench::start(3).await;
    let _clean = bench.subscriber(B, "clean", 0, GROUP, Q1).await;
    let mut kept = bench.subscriber(C, "kept", KEPT, GROUP, Q1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    bench.node_mut(B).paused = true;
    for n in 0..10 {
        publisher.publish("t", &n.to_string(), Q1);
    }
    bench.settle().await;
    let (got, acknowledged) = (kept.take().len(), publisher.take().len());
    assert_eq!(got, 5);
    assert!(acknowledged < 2, "{acknowledged} acknowledged, though every other one is for B");
    bench.declare_down(A, B, 1);
    bench.settle().await;
    assert_eq!(got + kept.take().len(), 10);
    assert_eq!(acknowledged + publisher.take().len(), 10);
}

/// B lives, but a snapshot skips the publishes, so that its member gets none of them. Fails if
/// `Applier::install` makes B confirm to A that it has applied them.
#[tokio::test]
async fn messages_that_a_snapshot_skips_go_to_another_member() {
    let mut bench = Bench::start(3).await;
    let _clean = bench.subscriber(B, "clean", 0, GROUP, Q1).await;
    let mut kept = bench.subscriber(C, "kept", KEPT, GROUP, Q1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    bench.node_mut(B).paused = true;
    publisher.publish("t", "1", Q1);
    publisher.publish("t", "2", Q1);
    bench.settle().await;
    bench.install(B, A);
    eventually(|| !bench.node(A).forwarder.is_up(B)).await;
    let acknowledged = publisher.take().len();
    assert!(acknowledged < 2);

    bench.node_mut(B).paused = false;
    bench.begin_epoch(B);
    bench.settle().await;
    assert_eq!(kept.take().len(), 2);
    assert_eq!(acknowledged + publisher.take().len(), 2);
}

/// A member's session ends with an unacknowledged delivery. At QoS 1 another member gets it, at QoS 2 nobody
/// [MQTT-4.8.2-5]. Fails if `State::end` does not reassign it, or if `into_reassignable` accepts QoS 2 that
/// was sent.
#[tokio::test]
async fn unacknowledged_messages_of_an_ended_session_are_reassigned_at_qos_1_only() {
    for qos in [Q1, Q2] {
        let mut bench = Bench::start(3).await;
        let mut one = bench.subscriber(B, "one", KEPT, GROUP, Q2).await;
        let mut two = bench.subscriber(C, "two", KEPT, GROUP, Q2).await;
        let mut publisher = bench.client(A, "publisher", 0).await;
        publisher.publish("t", "x", qos);
        bench.settle().await;
        publisher.take();
        let (holder, other, _) = split(&mut one, &mut two);
        let name = holder.conn.client().to_owned();
        bench
            .connected(A, &Connect { client_id: &name, clean_start: true, ..Connect::new(Version::V5) })
            .await;
        assert_eq!(holder.take(), ["DISCONNECT 8e"]);
        assert_eq!(other.take().len(), usize::from(qos == Q1), "{qos:?}");
    }
}

/// A member's connection is lost, and its session stays. So the delivery stays with the session, and the
/// client gets it again wherever it comes back.
#[tokio::test]
async fn messages_of_a_session_that_stays_are_not_reassigned() {
    let mut bench = Bench::start(3).await;
    let mut one = bench.subscriber(B, "one", KEPT, GROUP, Q1).await;
    let mut two = bench.subscriber(C, "two", KEPT, GROUP, Q1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    publisher.publish("t", "x", Q1);
    bench.settle().await;
    let (holder, other, got) = split(&mut one, &mut two);
    holder.lose();
    bench.settle().await;
    assert!(other.take().is_empty());
    let name = holder.conn.client().to_owned();
    let mut back = bench.client(A, &name, KEPT).await;
    bench.settle().await;
    assert_eq!(back.take(), [format!("{} dup", got[0])]);
}

/// A member refuses a message: nobody else gets it [MQTT-4.8.2-6].
#[tokio::test]
async fn an_error_acknowledgement_discards_the_message() {
    let mut bench = Bench::start(3).await;
    let mut one = bench.subscriber(B, "one", KEPT, GROUP, Q1).await;
    let mut two = bench.subscriber(C, "two", KEPT, GROUP, Q1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    publisher.publish("t", "x", Q1);
    bench.settle().await;
    let (holder, other, _) = split(&mut one, &mut two);
    let refusal =
        session::testing::encoded(|out| encode::puback(out, Version::V5, 1, ReasonCode::UnspecifiedError));
    holder.send(&refusal);
    bench.broker(A).queues.flush_progress();
    [B, C].iter().for_each(|node| bench.broker(*node).queues.flush_progress());
    bench.settle().await;
    assert!(other.take().is_empty());
    let name = holder.conn.client().to_owned();
    holder.lose();
    bench.settle().await;
    let queued = bench.broker(A).state().sessions().client(&name).expect("a session").queued;
    assert_eq!(queued, 0);
}

/// In a group of clean members only, a QoS 1 message that a lost connection has not acknowledged goes to
/// another member, on this node or another. Fails if `DisconnectHandler::ended` does not reassign it.
#[tokio::test]
async fn messages_of_a_lost_clean_member_are_reassigned() {
    for qos in [Q1, Q2] {
        let mut bench = Bench::start(2).await;
        let mut one = bench.subscriber(A, "one", 0, GROUP, Q2).await;
        let mut two = bench.subscriber(B, "two", 0, GROUP, Q2).await;
        let mut publisher = bench.client(A, "publisher", 0).await;
        publisher.publish("t", "x", qos);
        publisher.wait(1).await;
        let (holder, other, _) = split(&mut one, &mut two);
        holder.lose();
        bench.settle().await;
        if qos == Q1 {
            assert_eq!(other.wait(1).await, ["PUBLISH t x q1 id 1"]);
        } else {
            assert!(other.take().is_empty());
        }
    }
}

/// Messages wait in more groups than are checked at a time, and no member here can take most of them. Those
/// of the other groups are requested all the same.
#[tokio::test]
async fn clean_members_get_waiting_messages_however_many_groups_wait() {
    let mut bench = Bench::start(1).await;
    let mut kept = bench.client(A, "kept", KEPT).await;
    for n in 0..300 {
        kept.subscribe(&format!("$share/{n}/t"), Q1);
        if n % 32 == 0 {
            bench.settle().await;
            kept.take();
        }
    }
    bench.settle().await;
    kept.lose();
    bench.settle().await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    publisher.publish("t", "x", Q1);
    bench.settle().await;
    let waiting = bench.broker(A).state().shared().backlogs(None, usize::MAX);
    assert_eq!(waiting.len(), 300);
    let mut clean = bench.subscriber(A, "clean", 0, &waiting[299].0, Q1).await;
    let mut last = None;
    for _ in 0..2 {
        bench.broker(A).shared.draw_waiting(&bench.broker(A).backlogs, &mut last);
        bench.settle().await;
    }
    assert_eq!(clean.take(), ["PUBLISH t x q1 id 1"]);
}

/// A clean member on B is lost with a message, which B passes on to C. C is dead, and B may have noticed that
/// or not. Either way the member on A gets the message. Fails if `pass_on` forgets what it has sent, or does
/// not check which nodes it can reach.
#[tokio::test]
async fn a_message_passed_on_to_a_dead_node_goes_to_another() {
    for noticed in [false, true] {
        let mut bench = Bench::start(3).await;
        let mut worker = bench.subscriber(B, "worker", 0, GROUP, Q1).await;
        let mut publisher = bench.client(A, "publisher", 0).await;
        publisher.publish("t", "x", Q1);
        assert_eq!(worker.wait(1).await, ["PUBLISH t x q1 id 1"]);
        let mut other = bench.subscriber(A, "other", 0, GROUP, Q1).await;
        let _dead = bench.subscriber(C, "dead", 0, GROUP, Q1).await;
        bench.node_mut(C).paused = true;
        bench.proxy(C).block();
        if noticed {
            eventually(|| !bench.node(B).forwarder.is_up(C)).await;
        }
        worker.lose();
        if !noticed {
            bench.declare_down(A, C, 1);
            bench.settle().await;
        }
        assert_eq!(other.wait(1).await, ["PUBLISH t x q1 id 1"], "noticed: {noticed}");
    }
}

/// The stored messages of all groups would take twice the node's memory.
#[tokio::test]
async fn groups_that_consume_nothing_leave_their_messages_on_disk() {
    const LIMIT_BYTES: u64 = 10_000_000;
    tokio::time::pause();
    for (is_connected, bytes_max) in [(false, LIMIT_BYTES / 4), (true, LIMIT_BYTES)] {
        let mut bench = Bench::without_network(1).await;
        let broker = bench.broker(A).clone();
        let mut idle = bench.client(A, "idle", KEPT).await;
        for n in 0..200 {
            idle.subscribe(&format!("$share/g/{n}"), Q1);
            bench.settle().await;
        }
        if !is_connected {
            idle.lose();
        }
        let mut publisher = bench.client(A, "publisher", 0).await;
        bench.outcome(A, Command::Pressure(state::Pressure { memory: true, ..Default::default() })).await;
        for bytes in [20_000, 100_000] {
            for n in 0..200 {
                publisher.publish(&n.to_string(), &"x".repeat(bytes), Q1);
                bench.settle().await;
                broker.backlogs.store().flush().expect("a store in memory");
            }
        }
        broker.node.memory.set_limit(LIMIT_BYTES);
        broker.backlogs.queue_budget.update();
        bench.saturate(A);
        let refill = async |bench: &mut Bench| {
            for _ in 0..30 {
                broker.shared.draw_waiting(&broker.backlogs, &mut None);
                tokio::time::advance(std::time::Duration::from_millis(100)).await;
                bench.settle().await;
            }
        };
        refill(&mut bench).await;
        let used = broker.node.queue_memory.footprint_bytes();
        assert!((bytes_max / 4..bytes_max).contains(&used), "connected: {is_connected}, {used} bytes");
        if !is_connected {
            let mut worker = bench.subscriber(A, "worker", 0, "$share/g/99", Q1).await;
            refill(&mut bench).await;
            assert_eq!(worker.take().len(), 2);
        }
    }
}
