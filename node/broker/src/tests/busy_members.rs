//! A message of a shared subscription does not wait behind a busy member while another one has room.

use cluster::peer::forward::Frame;
use session::Metric;
use session::testing::encoded;
use state::DropReason;

use super::*;

const GROUP: &str = "$share/g/t";

async fn start(nodes: u64) -> (Bench, Client) {
    let mut bench = Bench::start(nodes).await;
    let publisher = bench.client(A, "publisher", 0).await;
    (bench, publisher)
}

/// The CONNECT of a client with a window of one.
fn narrow(client_id: &str, session_expiry_s: u32) -> Connect<'_> {
    Connect { client_id, session_expiry_s, receive_maximum: 1, ..Connect::new(Version::V5) }
}

async fn join(bench: &mut Bench, node: NodeId, connect: &Connect<'_>) -> Client {
    let mut worker = bench.connected(node, connect).await;
    worker.subscribe(GROUP, Q1);
    bench.settle().await;
    assert_eq!(worker.take(), ["SUBACK 1"]);
    worker
}

/// Publishes the jobs `0..count`, and waits for their acknowledgements.
async fn publish(bench: &mut Bench, publisher: &mut Client, count: usize) {
    for job in 0..count {
        publisher.publish("t", &job.to_string(), Q1);
        bench.settle().await;
        assert!(publisher.wait(1).await[0].ends_with(" 00"));
    }
}

/// Receives and acknowledges `count` jobs. There is no maintenance tick meanwhile.
async fn work(bench: &mut Bench, worker: &mut Client, count: usize) -> Vec<String> {
    let mut jobs = Vec::new();
    let all = async {
        while jobs.len() < count {
            bench.settle().await;
            for packet in worker.take() {
                let words: Vec<&str> = packet.split(' ').collect();
                let id = words[5].parse().expect("a packet id");
                jobs.push(words[2].to_owned());
                worker.send(&encoded(|out| encode::puback(out, Version::V5, id, ReasonCode::Success)));
            }
        }
    };
    tokio::time::timeout(bench::SOON, all).await.unwrap_or_else(|_| panic!("only {jobs:?} came"));
    jobs
}

fn tick(bench: &Bench, node: NodeId) {
    let Broker { shared, backlogs, .. } = &**bench.broker(node);
    shared.advertise_pending();
    shared.draw_waiting(backlogs, &mut None);
}

fn numbers(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|n| n.to_string()).collect()
}

/// All jobs arrive while both workers are busy. After one tick, the fast worker's acknowledgements alone get it the rest.
#[tokio::test]
async fn a_burst_goes_to_the_worker_that_acknowledges() {
    for (slow_node, fast_node) in [(A, A), (A, B), (B, A), (B, C)] {
        for (slow_expiry_s, fast_expiry_s) in [(0, 0), (KEPT, KEPT), (0, KEPT), (KEPT, 0)] {
            let (mut bench, mut publisher) = start(3).await;
            let mut slow = join(&mut bench, slow_node, &narrow("slow", slow_expiry_s)).await;
            let mut fast = join(&mut bench, fast_node, &narrow("fast", fast_expiry_s)).await;
            publish(&mut bench, &mut publisher, 20).await;
            [A, B, C].into_iter().for_each(|node| tick(&bench, node));
            let mut jobs = work(&mut bench, &mut fast, 19).await;
            jobs.extend(work(&mut bench, &mut slow, 1).await);
            jobs.sort_by_key(|job| job.parse::<usize>().expect("a number"));
            assert_eq!(jobs, numbers(0..20));
        }
    }
}

#[tokio::test]
async fn a_new_worker_takes_over_pending_jobs_in_order() {
    for node in [A, B] {
        let (mut bench, mut publisher) = start(2).await;
        let _slow = join(&mut bench, A, &narrow("slow", 0)).await;
        publish(&mut bench, &mut publisher, 10).await;
        let mut new = join(&mut bench, node, &narrow("new", 0)).await;
        tick(&bench, A);
        assert_eq!(work(&mut bench, &mut new, 9).await, numbers(1..10));
    }
}

#[tokio::test]
async fn pending_jobs_leave_the_node_with_its_last_member() {
    for is_lost in [true, false] {
        let (mut bench, mut publisher) = start(2).await;
        let mut slow = join(&mut bench, A, &narrow("slow", 0)).await;
        publish(&mut bench, &mut publisher, 5).await;
        let mut other = join(&mut bench, B, &narrow("other", 0)).await;
        let expected = if is_lost {
            slow.lose();
            numbers(0..5)
        } else {
            slow.unsubscribe(GROUP);
            tick(&bench, A);
            numbers(1..5)
        };
        assert_eq!(work(&mut bench, &mut other, expected.len()).await, expected);
    }
}

/// B requests a job and dies before it has confirmed the transfer.
#[tokio::test]
async fn a_job_on_its_way_to_a_dead_node_comes_back() {
    let (mut bench, mut publisher) = start(3).await;
    let mut slow = join(&mut bench, A, &narrow("slow", 0)).await;
    publish(&mut bench, &mut publisher, 2).await;
    let _dead = join(&mut bench, B, &narrow("dead", 0)).await;
    bench.node_mut(B).paused = true;
    bench.proxy(B).block();
    let sent = bench.node(A).forwarder.stats().sent;
    let request = Publication { topic: GROUP, payload: &[2, 0, 1], ..Frame::FENCE.publication };
    bench.broker(A).shared.receive_signal(B, &request);
    assert_eq!(bench.node(A).forwarder.stats().sent, sent + 1);
    bench.declare_down(A, B, 1);
    bench.settle().await;
    assert_eq!(work(&mut bench, &mut slow, 2).await, numbers(0..2));
}

#[tokio::test]
async fn a_job_that_is_too_large_for_the_free_worker_blocks_nothing() {
    let (mut bench, mut publisher) = start(1).await;
    let mut slow = join(&mut bench, A, &narrow("slow", 0)).await;
    let large = "x".repeat(100);
    for job in ["first", &large, "small"] {
        publisher.publish("t", job, Q1);
    }
    let mut small =
        join(&mut bench, A, &Connect { maximum_packet_size: Some(64), ..narrow("small", 0) }).await;
    tick(&bench, A);
    assert_eq!(work(&mut bench, &mut small, 1).await, ["small"]);
    assert_eq!(work(&mut bench, &mut slow, 2).await, ["first", &large]);
}

#[tokio::test]
async fn the_groups_of_a_worker_take_turns() {
    let (mut bench, mut publisher) = start(1).await;
    let mut worker = join(&mut bench, A, &narrow("worker", 0)).await;
    worker.subscribe("$share/g/u", Q1);
    bench.settle().await;
    worker.take();
    for topic in ["t", "t", "t", "u", "u"] {
        publisher.publish(topic, topic, Q1);
    }
    assert_eq!(work(&mut bench, &mut worker, 5).await, ["t", "t", "u", "t", "u"]);
}

/// Both groups draw for the same room. Fails if the message that finds it taken returns to the end of its queue.
#[tokio::test]
async fn drawn_messages_keep_their_order() {
    let (mut bench, mut publisher) = start(1).await;
    let mut away = bench.subscriber(A, "away", KEPT, GROUP, Q1).await;
    away.subscribe("$share/h/t", Q1);
    bench.settle().await;
    away.lose();
    bench.settle().await;
    publish(&mut bench, &mut publisher, 3).await;
    let mut worker = join(&mut bench, A, &narrow("worker", 0)).await;
    worker.subscribe("$share/h/t", Q1);
    bench.settle().await;
    worker.take();
    tick(&bench, A);
    assert_eq!(work(&mut bench, &mut worker, 6).await, ["0", "0", "1", "1", "2", "2"]);
}

#[tokio::test]
async fn a_node_holds_as_much_as_the_queues_of_its_members_and_passes_on_the_rest() {
    let (mut bench, mut publisher) = start(2).await;
    let one = join(&mut bench, A, &narrow("one", 0)).await;
    let _two = join(&mut bench, A, &narrow("two", 0)).await;
    for _ in 0..2 * (1 + one.conn.limits().queue_max) + 3 {
        publisher.publish("t", "x", Q1);
        publisher.take();
    }
    assert_eq!(one.conn.context().counters.get(Metric::DroppedQueueFull), 3);
    let dropped: u64 =
        DropReason::ALL.into_iter().map(|reason| bench.broker(A).node.drops.total(reason)).sum();
    assert_eq!(dropped, 3);

    let mut other = join(&mut bench, B, &narrow("other", 0)).await;
    publish(&mut bench, &mut publisher, 3).await;
    let mut jobs = work(&mut bench, &mut other, 3).await;
    jobs.sort();
    assert_eq!(jobs, numbers(0..3));
}

#[tokio::test]
async fn a_message_that_most_members_decline_reaches_the_one_that_takes_it() {
    let (mut bench, mut publisher) = start(1).await;
    let mut members = Vec::new();
    for n in 0..20 {
        members.push(join(&mut bench, A, &narrow(&n.to_string(), 0)).await);
    }
    let mut open = members.remove(10);
    members.iter().for_each(|member| member.conn.close(session::Cause::Server, ReasonCode::ServerBusy));
    (0..20).for_each(|n| _ = publisher.publish("t", &n.to_string(), Q0));
    assert_eq!(open.take().len(), 20);
}
