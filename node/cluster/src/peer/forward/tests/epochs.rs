//! What the end of an epoch does to frames in flight.

use super::*;

#[tokio::test]
async fn frames_without_an_acknowledgement_fail_when_the_receivers_epoch_ends() {
    let cluster = Cluster::start(2, ForwardConfig::default()).await;
    let dones = Dones::new();
    cluster.node(A).send(B, 0, 0, QoS::AtLeastOnce, dones.done(0)).unwrap();
    dones.count(1).await;
    cluster.proxy(B).block();
    for number in 1..5 {
        cluster.node(A).send(B, 0, number, QoS::AtLeastOnce, dones.done(number)).unwrap();
    }
    cluster.down(B, 1);
    let expected: Vec<_> = (0..5).map(|n| (n, if n == 0 { Ok(()) } else { Err(PeerGone) })).collect();
    assert_eq!(*dones.called.borrow(), expected, "before peer_down returns");
    assert_eq!(cluster.node(A).send(B, 0, 5, QoS::AtLeastOnce, None), Err(SendError::PeerGone));
    assert!(!cluster.node(A).forwarder.is_up(B));

    cluster.proxy(B).unblock();
    cluster.up(B, 2);
    cluster.node(A).send(B, 0, 6, QoS::AtLeastOnce, dones.done(6)).unwrap();
    assert_eq!(dones.count(6).await[5], (6, Ok(())));
    assert_eq!(cluster.node(B).sink.numbers(A, 0), [0, 6]);
    // Late news about the old epoch change nothing.
    cluster.down(B, 1);
    cluster.up(B, 1);
    assert!(cluster.node(A).forwarder.is_up(B));
}

#[tokio::test]
async fn a_newer_epoch_ends_the_older() {
    let cluster = Cluster::start(2, ForwardConfig::default()).await;
    cluster.proxy(B).block();
    let dones = Dones::new();
    cluster.node(A).send(B, 0, 1, QoS::AtLeastOnce, dones.done(1)).unwrap();
    cluster.up(B, 2);
    assert_eq!(*dones.called.borrow(), [(1, Err(PeerGone))]);
    cluster.proxy(B).unblock();
    cluster.node(A).send(B, 0, 2, QoS::AtLeastOnce, dones.done(2)).unwrap();
    dones.count(2).await;
    assert_eq!(cluster.node(B).sink.numbers(A, 0), [2]);
}

#[tokio::test]
async fn all_frames_fail_when_the_senders_epoch_ends() {
    let cluster = Cluster::start(3, ForwardConfig::default()).await;
    let dones = Dones::new();
    for node in [B, 3] {
        cluster.proxy(node).block();
        cluster.node(A).send(node, 0, node, QoS::ExactlyOnce, dones.done(node)).unwrap();
    }
    cluster.down(A, 1);
    let mut called = dones.called.borrow().clone();
    called.sort_by_key(|(n, _)| *n);
    assert_eq!(called, [(B, Err(PeerGone)), (3, Err(PeerGone))]);
    assert_eq!(cluster.node(A).send(B, 0, 5, QoS::AtLeastOnce, None), Err(SendError::PeerGone));

    cluster.proxy(B).unblock();
    cluster.up(A, 2);
    cluster.node(A).send(B, 0, 6, QoS::AtLeastOnce, dones.done(6)).unwrap();
    dones.count(3).await;
    assert_eq!(cluster.node(B).sink.numbers(A, 0), [6]);
}

#[tokio::test]
async fn frames_of_a_node_that_was_declared_down_are_refused() {
    let cluster = Cluster::start(2, ForwardConfig::default()).await;
    let dones = Dones::new();
    cluster.node(A).send(B, 0, 0, QoS::AtLeastOnce, dones.done(0)).unwrap();
    dones.count(1).await;
    // The receiver has applied the end of the sender's epoch; the sender has not.
    cluster.node(B).forwarder.peer_down(A, 1);
    cluster.node(A).send(B, 0, 1, QoS::AtLeastOnce, dones.done(1)).unwrap();
    eventually(|| !cluster.node(A).forwarder.is_up(B)).await;
    assert_eq!(dones.so_far(), 1);
    cluster.down(A, 1);
    assert_eq!(dones.count(2).await[1], (1, Err(PeerGone)));
    cluster.up(A, 2);
    cluster.node(A).send(B, 0, 2, QoS::AtLeastOnce, dones.done(2)).unwrap();
    dones.count(3).await;
    assert_eq!(cluster.node(B).sink.numbers(A, 0), [0, 2]);
}

#[tokio::test]
async fn a_stream_waits_for_the_receivers_epoch() {
    let cluster = Cluster::asleep(2, ForwardConfig::default()).await;
    let a = cluster.node(A);
    a.forwarder.peer_up(A, 1);
    a.forwarder.peer_up(B, 1);
    let dones = Dones::new();
    a.send(B, 0, 1, QoS::AtLeastOnce, dones.done(1)).unwrap();
    assert!(a.forwarder.is_up(B), "for a while, without a stream");
    // The receiver has not applied its own beginning.
    eventually(|| !a.forwarder.is_up(B)).await;
    assert_eq!(dones.so_far(), 0);
    cluster.node(B).forwarder.peer_up(B, 1);
    // It does not know the sender's epoch either, and accepts what the sender says.
    assert_eq!(dones.count(1).await, [(1, Ok(()))]);
    eventually(|| a.forwarder.is_up(B)).await;
}

#[tokio::test]
async fn a_node_learns_of_its_removal_when_peers_end_its_epoch() {
    let cluster = Cluster::start(2, ForwardConfig::default()).await;
    cluster.node(A).send(B, 0, 1, QoS::AtLeastOnce, None).unwrap();
    cluster.node(B).sink.count(1).await;
    // The removed node no longer receives the log, so only its peer sees the epoch end.
    cluster.network.remove(A);
    cluster.node(B).forwarder.peer_down(A, 1);
    let mut removed = cluster.network.channels[0].removed();
    soon(removed.wait_for(Option::is_some)).await.unwrap();
    assert!(cluster.network.channels[1].removed().borrow().is_none());
}
