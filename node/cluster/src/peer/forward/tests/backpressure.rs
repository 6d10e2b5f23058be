//! Bounded queues, barriers, shutdown and throughput.

use super::*;

#[tokio::test]
async fn the_queues_are_bounded() {
    let config = ForwardConfig { queue_bytes: 20_000, queue_qos0_bytes: 10_000, ..ForwardConfig::default() };
    let cluster = Cluster::start(2, config).await;
    let a = cluster.node(A);
    cluster.proxy(B).block();
    eventually(|| !a.forwarder.is_up(B)).await;
    let is_refused = |number: &_| a.send(B, 0, *number, QoS::AtMostOnce, None) == Err(SendError::Congested);
    let refused = (0..1000).filter(is_refused).count() as u64;
    let dropped = a.forwarder.stats().dropped_qos0;
    assert!(dropped > 0);
    assert_eq!(dropped, refused);
    let dones = Dones::new();
    let mut accepted = 0;
    while a.send(B, 1, accepted, QoS::AtLeastOnce, dones.done(accepted)).is_ok() {
        accepted += 1;
    }
    assert!(accepted > 50, "QoS 0 does not crowd out the rest: {accepted}");
    assert_eq!(a.send(B, 1, accepted, QoS::AtLeastOnce, None), Err(SendError::Congested));
    assert_eq!(a.forwarder.stats().congested, 2);
    assert!(a.forwarder.stats().queued_bytes < 20_000 + 100);

    cluster.proxy(B).unblock();
    dones.count(accepted as usize).await;
    cluster.node(B).sink.count((1000 - dropped + accepted) as usize).await;
    assert!(cluster.node(B).sink.numbers(A, 0).iter().copied().eq(0..1000 - dropped));
    eventually(|| a.forwarder.stats().queued_bytes == 0).await;
    a.send(B, 1, accepted, QoS::AtLeastOnce, None).unwrap();
}

#[tokio::test]
async fn a_barrier_holds_its_lane_and_no_other() {
    let cluster = Cluster::start(2, ForwardConfig::default()).await;
    let (a, b) = (cluster.node(A), cluster.node(B));
    let dones = Dones::new();
    a.send(B, 0, 1, QoS::AtLeastOnce, dones.done(1)).unwrap();
    a.send_after(10, B, 0, 2, QoS::AtLeastOnce, dones.done(2)).unwrap();
    a.send(B, 0, 3, QoS::AtLeastOnce, dones.done(3)).unwrap();
    // What came before the barrier is acknowledged without it.
    assert_eq!(dones.count(1).await, [(1, Ok(()))]);
    a.send(B, 1, 9, QoS::AtLeastOnce, dones.done(9)).unwrap();
    dones.count(2).await;
    b.applied.send_replace(9);
    a.send(B, 1, 10, QoS::AtLeastOnce, dones.done(10)).unwrap();
    dones.count(3).await;
    assert_eq!(b.sink.numbers(A, 0), [1]);
    b.applied.send_replace(10);
    dones.count(5).await;
    assert_eq!(b.sink.numbers(A, 0), [1, 2, 3]);
}

#[tokio::test]
async fn a_held_lane_survives_a_broken_connection() {
    let cluster = Cluster::start(2, ForwardConfig::default()).await;
    let (a, b) = (cluster.node(A), cluster.node(B));
    let dones = Dones::new();
    a.send(B, 0, 1, QoS::AtLeastOnce, dones.done(1)).unwrap();
    a.send_after(10, B, 0, 2, QoS::AtLeastOnce, dones.done(2)).unwrap();
    a.send(B, 0, 3, QoS::AtLeastOnce, dones.done(3)).unwrap();
    dones.count(1).await;
    cluster.proxy(B).cut();
    a.send(B, 1, 9, QoS::AtLeastOnce, dones.done(9)).unwrap();
    dones.count(2).await;
    b.applied.send_replace(11);
    dones.count(4).await;
    assert_eq!(b.sink.numbers(A, 0), [1, 2, 3]);
}

#[tokio::test]
async fn held_lanes_leave_the_connection_to_the_others() {
    let cluster = Cluster::start(2, ForwardConfig::default()).await;
    let (a, b) = (cluster.node(A), cluster.node(B));
    let payload = vec![1; 128 << 10];
    for lane in 0..3 {
        for _ in 0..60 {
            let frame =
                Frame { publication: publication(&payload, QoS::AtLeastOnce), barrier: 10, share: None };
            a.forwarder.send(B, lane, frame, None).unwrap();
        }
    }
    let dones = Dones::new();
    for number in 0..60 {
        let frame = Frame { publication: publication(&payload, QoS::AtLeastOnce), barrier: 0, share: None };
        a.forwarder.send(B, 3, frame, dones.done(number)).unwrap();
    }
    dones.count(60).await;
    b.applied.send_replace(10);
    b.sink.count(240).await;
}

#[tokio::test]
async fn a_shutdown_completes_all_waiting_frames() {
    let network = Network::of(1).await;
    let (shutdown, stop) = watch::channel(false);
    let channels = network.channels[0].clone();
    let forwarder = Forwarder::start(ForwardConfig::default(), A, Arc::new(channels), stop);
    forwarder.peer_up(A, 1);
    forwarder.peer_up(B, 1);
    let dones = Dones::new();
    let frame = Frame { publication: publication(b"x", QoS::AtLeastOnce), barrier: 0, share: None };
    forwarder.send(B, 0, frame, dones.done(1)).unwrap();
    shutdown.send_replace(true);
    assert_eq!(dones.count(1).await, [(1, Err(PeerGone))]);
}

/// Prints the throughput of one lane. The figure means little in a debug build.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "microbenchmarks: prints measurements"]
async fn throughput_note() {
    let cluster = Cluster::start(2, ForwardConfig::default()).await;
    const FRAMES: u64 = 50_000;
    let payload = [0; 64];
    let began = std::time::Instant::now();
    for _ in 0..FRAMES {
        let frame = Frame { publication: publication(&payload, QoS::AtLeastOnce), barrier: 0, share: None };
        cluster.node(A).forwarder.send(B, 0, frame, None).unwrap();
    }
    cluster.node(B).sink.count(FRAMES as usize).await;
    let per_s = FRAMES as f64 / began.elapsed().as_secs_f64();
    println!("one lane: {per_s:.0} frames of 64 B per second");
}
