//! Frames arrive once and in order, also over broken connections.

use super::*;

#[tokio::test]
async fn every_lane_keeps_its_order_and_every_completion_is_called() {
    let cluster = Cluster::start(3, ForwardConfig::default()).await;
    let dones = Dones::new();
    const FRAMES: u64 = 500;
    for number in 0..FRAMES {
        for lane in 0..4 {
            for (from, to) in [(A, B), (A, 3), (3, B)] {
                let qos = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce][number as usize % 3];
                let done = if qos == QoS::AtMostOnce { None } else { dones.done(number) };
                cluster.node(from).send(to, lane, number, qos, done).unwrap();
            }
        }
    }
    cluster.node(B).sink.count(FRAMES as usize * 8).await;
    cluster.node(3).sink.count(FRAMES as usize * 4).await;
    for lane in 0..4 {
        for (from, to) in [(A, B), (A, 3), (3, B)] {
            let numbers = cluster.node(to).sink.numbers(from, lane);
            assert!(numbers.iter().copied().eq(0..FRAMES), "lane {lane} from {from} to {to}: {numbers:?}");
        }
    }
    let expected = (0..FRAMES).filter(|n| n % 3 != 0).count() * 12;
    let called = dones.count(expected).await;
    assert_eq!(called.len(), expected);
    assert!(called.iter().all(|(_, result)| result.is_ok()));
    eventually(|| cluster.node(A).forwarder.stats().queued_bytes == 0).await;
    assert_eq!(cluster.node(B).forwarder.stats().received, FRAMES * 8);
}

#[tokio::test]
async fn frames_leave_at_the_end_of_a_batch_of_writes() {
    let cluster = Cluster::start(2, ForwardConfig::default()).await;
    let dones = Dones::new();
    cluster.node(A).send(B, 0, 0, QoS::AtLeastOnce, dones.done(0)).unwrap();
    dones.count(1).await;
    // Another thread, whose turn ends when it is told.
    let (end, ended) = std::sync::mpsc::channel::<()>();
    let forwarder = cluster.node(A).forwarder.clone();
    let (pushed, has_pushed) = tokio::sync::oneshot::channel();
    let turn = std::thread::spawn(move || {
        let _turn = util::batch::WriteBatch::begin();
        let payload = 1u64.to_be_bytes();
        let frame = Frame { publication: publication(&payload, QoS::AtMostOnce), barrier: 0, share: None };
        forwarder.send(B, 0, frame, None).unwrap();
        pushed.send(()).unwrap();
        ended.recv().unwrap();
    });
    has_pushed.await.unwrap();
    cluster.node(A).send(B, 0, 2, QoS::AtMostOnce, None).unwrap();
    cluster.node(A).send(B, 1, 0, QoS::AtLeastOnce, dones.done(0)).unwrap();
    dones.count(2).await;
    assert_eq!(cluster.node(B).sink.numbers(A, 0), [0], "the lane waits for the turn");
    end.send(()).unwrap();
    turn.join().unwrap();
    cluster.node(B).sink.count(4).await;
    assert_eq!(cluster.node(B).sink.numbers(A, 0), [0, 1, 2]);
}

#[tokio::test]
async fn everything_about_a_frame_arrives() {
    let cluster = Cluster::start(2, ForwardConfig::default()).await;
    let payload = vec![9; 1 << 20];
    let frame = Frame {
        publication: publication(&payload, QoS::ExactlyOnce),
        barrier: 0,
        share: Some(ToGroup::new("$share/g/a/+")),
    };
    cluster.node(A).forwarder.send(B, 5, frame, None).unwrap();
    cluster.node(B).sink.count(1).await;
    let expected = Got { from: A, lane: 1, topic: "a/b".into(), payload, share: Some("$share/g/a/+".into()) };
    assert_eq!(cluster.node(B).sink.got.lock()[..], [expected]);

    let payload = vec![0; MAX_FRAME_BYTES];
    let frame = Frame { publication: publication(&payload, QoS::AtLeastOnce), barrier: 0, share: None };
    assert_eq!(cluster.node(A).forwarder.send(B, 0, frame, None), Err(SendError::TooLarge));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frame_larger_than_any_message_survives_a_broken_connection() {
    let cluster = Cluster::start(2, ForwardConfig::default()).await;
    let (a, b) = (cluster.node(A), cluster.node(B));
    let dones = Dones::new();
    a.send(B, 0, 1, QoS::AtLeastOnce, dones.done(1)).unwrap();
    dones.count(1).await;
    let mut payload: Vec<u8> =
        (0..crate::peer::MAX_MESSAGE_BYTES + (8 << 20)).map(|n| (n % 251) as u8).collect();
    payload[..8].copy_from_slice(&2u64.to_be_bytes());
    let frame = Frame { publication: publication(&payload, QoS::AtLeastOnce), barrier: 0, share: None };
    a.forwarder.send(B, 0, frame, dones.done(2)).unwrap();
    assert_eq!(a.send(B, 0, 3, QoS::AtLeastOnce, None), Err(SendError::Congested), "while it waits");
    cluster.proxy(B).cut();
    dones.count(2).await;
    a.send(B, 0, 3, QoS::AtLeastOnce, dones.done(3)).unwrap();
    assert!(dones.count(3).await.iter().all(|(_, result)| result.is_ok()));
    assert_eq!(b.sink.numbers(A, 0), [1, 2, 3]);
    assert!(b.sink.got.lock()[1].payload == payload);
    eventually(|| a.forwarder.stats().queued_bytes == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_connections_lose_and_repeat_nothing() {
    let cluster = Cluster::start(2, ForwardConfig { batch_bytes: 256, ..ForwardConfig::default() }).await;
    let dones = Dones::new();
    let mut sent = 0;
    for round in 0..8 {
        for _ in 0..300 {
            let qos = if sent % 4 == 0 { QoS::AtMostOnce } else { QoS::AtLeastOnce };
            let done = (qos != QoS::AtMostOnce).then(|| dones.done(sent)).flatten();
            cluster.node(A).send(B, 0, sent, qos, done).unwrap();
            sent += 1;
        }
        // At another point of the stream each time.
        cluster.node(B).sink.count(300 * round + 7 * round).await;
        cluster.proxy(B).cut();
    }
    cluster.node(B).sink.count(sent as usize).await;
    let numbers = cluster.node(B).sink.numbers(A, 0);
    assert!(numbers.iter().copied().eq(0..sent), "{numbers:?}");
    let called = dones.count(sent as usize * 3 / 4).await;
    assert!(called.iter().map(|(n, _)| *n).eq((0..sent).filter(|n| n % 4 != 0)), "completed in order");
    assert!(called.iter().all(|(_, result)| result.is_ok()));
}

#[tokio::test]
async fn a_silent_connection_is_replaced() {
    let cluster = Cluster::start(2, ForwardConfig::default()).await;
    cluster.node(A).send(B, 0, 0, QoS::AtLeastOnce, None).unwrap();
    cluster.node(B).sink.count(1).await;
    cluster.proxy(B).freeze();
    let dones = Dones::new();
    for number in 1..100 {
        cluster.node(A).send(B, 0, number, QoS::AtLeastOnce, dones.done(number)).unwrap();
    }
    dones.count(99).await;
    assert!(cluster.node(B).sink.numbers(A, 0).iter().copied().eq(0..100));
}

#[tokio::test]
async fn a_stream_of_expensive_batches_lets_other_tasks_run() {
    const FRAMES: usize = 40;
    let cluster = Cluster::start(2, ForwardConfig { batch_bytes: 32, ..ForwardConfig::default() }).await;
    let sink = cluster.node(B).sink.clone();
    *sink.cost.lock() = Duration::from_millis(2);
    (0..FRAMES).for_each(|number| cluster.node(A).send(B, 0, number as u64, QoS::AtMostOnce, None).unwrap());
    let bystander = tokio::spawn(async move {
        let mut seen = 0;
        while seen < FRAMES {
            tokio::task::yield_now().await;
            let before = std::mem::replace(&mut seen, sink.got.lock().len());
            assert!(seen - before <= 4, "it waited for {} deliveries", seen - before);
        }
    });
    soon(bystander).await.unwrap();
}
