//! Streams that go through a third node.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_cannot_reach_each_other_use_a_third() {
    const UNTIL: u64 = 3000;
    let config = ForwardConfig { grace_ms: 100, ..ForwardConfig::default() };
    let cluster = Cluster::asleep(3, config).await;
    let link = cluster.between(A, B).await;
    cluster.all_up_but_heard_by(B);
    let (a, dones) = (cluster.node(A), Dones::new());
    let send = |numbers: std::ops::Range<u64>| {
        for number in numbers {
            a.send(B, 0, number, QoS::ExactlyOnce, dones.done(number)).unwrap();
        }
    };
    send(0..1000);
    dones.count(300).await;
    link.block();
    send(1000..2000);
    dones.count(2000).await;
    eventually(|| a.forwarder.stats().relayed_lanes == 4).await;
    assert!(a.forwarder.is_up(B));
    send(2000..2500);
    link.unblock();
    eventually(|| a.forwarder.stats().relayed_lanes == 0).await;
    send(2500..UNTIL);
    dones.count(UNTIL as usize).await;
    assert_eq!(cluster.node(B).sink.numbers(A, 0), Vec::from_iter(0..UNTIL), "once, and in order");
    assert_eq!(cluster.node(C).sink.got.lock().len(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_goes_silent_is_replaced_by_an_indirect_path() {
    reroute_a_silent_connection().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "microbenchmarks: bounds a latency"]
async fn a_silent_connection_is_replaced_before_keep_alive_notices() {
    let took = reroute_a_silent_connection().await;
    assert!(took < crate::peer::KEEP_ALIVE_TIMEOUT, "{took:?}");
}

/// Returns how long the frame took that was sent into the silent connection.
async fn reroute_a_silent_connection() -> Duration {
    let cluster = Cluster::asleep(3, ForwardConfig::default()).await;
    let link = cluster.between(A, B).await;
    cluster.all_up_but_heard_by(B);
    let (a, dones) = (cluster.node(A), Dones::new());
    a.send(B, 0, 0, QoS::ExactlyOnce, dones.done(0)).unwrap();
    dones.count(1).await;
    link.hold();
    let began = std::time::Instant::now();
    a.send(B, 0, 1, QoS::ExactlyOnce, dones.done(1)).unwrap();
    dones.count(2).await;
    let took = began.elapsed();
    // Others may have been about to open their streams.
    assert!(a.forwarder.stats().relayed_lanes >= 1);
    link.release();
    eventually(|| a.forwarder.stats().relayed_lanes == 0).await;
    a.send(B, 0, 2, QoS::ExactlyOnce, dones.done(2)).unwrap();
    dones.count(3).await;
    assert_eq!(cluster.node(B).sink.numbers(A, 0), [0, 1, 2], "frames in flight arrive once");
    took
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_answers_nobody_keeps_its_stream() {
    let config = ForwardConfig { grace_ms: 1, ..ForwardConfig::default() };
    let cluster = Cluster::start(3, config).await;
    let (a, dones) = (cluster.node(A), Dones::new());
    a.send(B, 0, 0, QoS::AtLeastOnce, dones.done(0)).unwrap();
    dones.count(1).await;
    eventually(|| a.forwarder.is_up(B)).await;
    cluster.proxy(B).hold();
    a.send(B, 0, 1, QoS::AtLeastOnce, dones.done(1)).unwrap();
    let held = std::time::Instant::now();
    while held.elapsed() < crate::peer::KEEP_ALIVE_TIMEOUT.mul_f32(0.9) {
        assert!(a.forwarder.is_up(B), "given up after {:?}", held.elapsed());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.proxy(B).release();
    dones.count(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_indirect_path_is_replaced() {
    let config = ForwardConfig { grace_ms: 100, ..ForwardConfig::default() };
    let cluster = Cluster::asleep(4, config).await;
    let link = cluster.between(A, B).await;
    let (over_c, over_d) = (cluster.between(C, B).await, cluster.between(4, B).await);
    link.block();
    over_d.block();
    cluster.all_up_but_heard_by(B);
    let (a, dones) = (cluster.node(A), Dones::new());
    a.send(B, 0, 0, QoS::AtLeastOnce, dones.done(0)).unwrap();
    dones.count(1).await;
    over_d.unblock();
    over_c.block();
    a.send(B, 0, 1, QoS::AtLeastOnce, dones.done(1)).unwrap();
    dones.count(2).await;
    // The end of the receiver's epoch ends its lanes, whatever their path.
    cluster.node(B).forwarder.peer_down(B, 1);
    a.send(B, 0, 2, QoS::AtLeastOnce, dones.done(2)).unwrap();
    cluster.down(B, 1);
    assert_eq!(dones.count(3).await[2], (2, Err(PeerGone)));
    assert_eq!(cluster.node(B).sink.numbers(A, 0), [0, 1]);
}

#[tokio::test]
async fn a_lane_goes_through_one_other_node_at_most() {
    let cluster = Cluster::start(2, ForwardConfig::default()).await;
    let hello = |sender| LaneHello {
        wire_version: WIRE_VERSION,
        sender_epoch: 1,
        receiver_epoch: 1,
        lane: 0,
        sender,
        receiver: C,
    };
    let mut client = path::client(cluster.network.channels[0].bulk(B).unwrap());
    for (sender, code) in [(4, tonic::Code::InvalidArgument), (A, tonic::Code::Unavailable)] {
        let first = LaneRequest { part: Some(Part::Hello(hello(sender))) };
        let refused = client.relay(tokio_stream::once(first)).await.map(|_| ()).unwrap_err();
        assert_eq!(refused.code(), code, "{refused}");
    }
}
