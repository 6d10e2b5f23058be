//! A node loses its lease for long while requests of its clients are on their way to other nodes. Each client
//! gets an answer, and the later outcome of its request does no harm.

use super::*;

/// A request of a client on A.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asked {
    /// A publish, through the log or directly to B.
    Publish {
        logged: bool,
        qos: QoS,
        persistent: bool,
    },
    Subscribe {
        persistent: bool,
    },
    Unsubscribe,
    Release,
}

const ASKED: [Asked; 10] = [
    Asked::Publish { logged: true, qos: Q1, persistent: false },
    Asked::Publish { logged: false, qos: Q1, persistent: false },
    Asked::Publish { logged: true, qos: Q2, persistent: false },
    Asked::Publish { logged: false, qos: Q2, persistent: false },
    Asked::Publish { logged: true, qos: Q1, persistent: true },
    Asked::Publish { logged: true, qos: Q2, persistent: true },
    Asked::Subscribe { persistent: false },
    Asked::Subscribe { persistent: true },
    Asked::Unsubscribe,
    Asked::Release,
];

impl Asked {
    fn of(self, client: &mut Client) {
        match self {
            Self::Publish { logged: true, qos, .. } => _ = client.retain("t", "x", qos),
            Self::Publish { logged: false, qos, .. } => _ = client.publish("t", "x", qos),
            Self::Subscribe { .. } => _ = client.subscribe("f", Q1),
            Self::Unsubscribe => _ = client.unsubscribe("t"),
            Self::Release => client.pubrel(7),
        }
    }

    fn is_persistent(self) -> bool {
        match self {
            Self::Publish { persistent, .. } | Self::Subscribe { persistent } => persistent,
            Self::Unsubscribe | Self::Release => true,
        }
    }

    /// Whether a 5.0 client may get a refusal although the request may be carried out.
    fn may_come_twice(self) -> bool {
        matches!(self, Self::Publish { qos: Q1, .. })
    }
}

fn cut_off(bench: &Bench, node: NodeId) {
    bench.node(node).lease.lapse();
    bench.broker(node).check_lease();
}

/// Fails if `LeaseMonitor::check` leaves requests under way to their outcome.
#[tokio::test]
async fn every_client_that_waits_for_other_nodes_gets_an_answer() {
    for asked in ASKED {
        for version in [Version::V311, Version::V5] {
            let mut bench = Bench::start(2).await;
            let _reader = bench.subscriber(B, "reader", 0, "t", Q2).await;
            let connect = Connect {
                client_id: "c",
                clean_start: !asked.is_persistent(),
                session_expiry_s: if asked.is_persistent() { KEPT } else { 0 },
                ..Connect::new(version)
            };
            let mut client = bench.connected(A, &connect).await;
            bench.proxy(B).hold();
            asked.of(&mut client);
            assert!(client.take().is_empty(), "{asked:?} {version:?} is under way");
            cut_off(&bench, A);
            let said = client.take();
            let what = format!("{asked:?} {version:?}: {said:?}");
            if version == Version::V5 && asked.may_come_twice() {
                assert_eq!(said, ["PUBACK 1 80"], "{what}");
                assert!(!client.is_closed(), "{what}");
            } else {
                let goodbye = if version == Version::V5 { &["DISCONNECT 8b"][..] } else { &[] };
                assert_eq!(said, goodbye, "{what}");
                assert!(client.is_closed(), "{what}");
            }
            // With the lease back the cluster carries it out. The client gets no second answer.
            bench.node(A).lease.grant();
            bench.broker(A).check_lease();
            bench.proxy(B).release();
            bench.settle().await;
            assert!(client.take().is_empty(), "{what}");
        }
    }
}

async fn tracking_births() -> Bench {
    let mut bench = Bench::with_patience(2, 0).await;
    let flow = state::Change::SetFlow { name: "f".into(), text: "sparkplug_decode".into(), expected: None };
    bench.outcome(A, Command::Settings(flow)).await;
    assert!(bench.broker(A).state().tracks_births());
    bench
}

#[tokio::test]
async fn a_sparkplug_birth_that_commits_late_does_not_supersede_a_newer_one() {
    const NBIRTH: &str = "spBv1.0/g/NBIRTH/e";
    let mut bench = tracking_births().await;
    let mut old = bench.client(A, "old", 0).await;
    let mut new = bench.client(B, "new", 0).await;
    // Each declares one metric, named by the last byte.
    old.publish(NBIRTH, "\x12\x03\x0a\x01a", Q0);
    new.publish(NBIRTH, "\x12\x03\x0a\x01b", Q0);
    bench.commit(B);
    bench.settle().await;
    let topic = mqtt::sparkplug::Topic::parse(NBIRTH).expect("a Sparkplug topic");
    let state = bench.broker(B).state();
    let has_names = |revision| {
        state.births().lookup("f", topic, state::BirthPosition::Revision(revision)).current.is_some()
    };
    assert_eq!([1, 2].map(has_names), [true, false]);
}

/// Otherwise the data behind it would get the names of the previous birth.
#[tokio::test]
async fn a_held_sparkplug_birth_is_recorded_although_it_is_refused() {
    let mut bench = tracking_births().await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    publisher.retain("t", "logged", Q1);
    publisher.publish("t", "held", Q1);
    publisher.publish("spBv1.0/g/NBIRTH/e", "birth", Q1);
    cut_off(&bench, A);
    assert_eq!(publisher.take(), ["PUBACK 1 80", "PUBACK 2 80", "PUBACK 3 80"]);
    bench.node(A).lease.grant();
    bench.broker(A).check_lease();
    bench.settle().await;
    assert_eq!(bench.broker(B).state().births().revision(), 1);
}

/// PUBREL arrives when its node has been cut off for long. Fails if `Publisher::release` proposes it all
/// the same.
#[tokio::test]
async fn a_pubrel_is_not_left_waiting() {
    let mut bench = Bench::start(1).await;
    let mut publisher = bench.client(A, "publisher", KEPT).await;
    publisher.publish("t", "x", Q2);
    bench.settle().await;
    assert_eq!(publisher.take(), ["PUBREC 1 10"]);
    cut_off(&bench, A);
    publisher.pubrel(1);
    assert_eq!(publisher.take(), ["DISCONNECT 8b"]);
}

/// A's claim of a client id is under way when A is cut off. Its client is refused, and the id is released as
/// soon as the claim is applied, so that the next connection finds the session. Fails if the connections that
/// wait for `Command::Claim` are not recorded.
#[tokio::test]
async fn a_claim_that_was_given_up_holds_no_session() {
    let mut bench = Bench::start(2).await;
    let mut reader = bench.subscriber(B, "c", KEPT, "t", Q1).await;
    let connect =
        Connect { client_id: "c", clean_start: false, session_expiry_s: KEPT, ..Connect::new(Version::V5) };
    let mut late = bench.dial(A, &connect);
    cut_off(&bench, A);
    assert_eq!(late.take(), ["CONNACK 88"]);
    assert!(late.is_closed());
    late.lose();
    bench.node(A).lease.grant();
    bench.broker(A).check_lease();
    bench.settle().await;
    // The cluster could not know that the CONNECT was given up. Its claim came after the reader's.
    assert_eq!(reader.take(), ["DISCONNECT 8e"]);
    assert_eq!(bench.broker(B).state().sessions().owner("c"), None);
    assert!(bench.broker(B).state().sessions().is_subscribed("c", "t"));
    let mut again = bench.connected(B, &connect).await;
    bench.client(A, "publisher", 0).await.publish("t", "x", Q1);
    bench.settle().await;
    assert_eq!(again.take(), ["PUBLISH t x q1 id 1"]);
}

/// A publisher's message is on its way through the log, and others wait behind it, when A is cut off. Those
/// are refused for sure: they are published to nobody. Its QoS 0 goes on, and its requests are answered. With
/// the lease back its messages follow the first. Fails if `PublishOrder::stop_waiting` frees less, or if
/// `Publisher::wait_again_if_leased` does nothing.
#[tokio::test]
async fn publishes_under_way_hold_up_nothing_while_the_node_is_cut_off() {
    let mut bench = Bench::with_patience(2, 0).await;
    let mut reader = bench.subscriber(A, "reader", 0, "#", Q2).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    publisher.retain("t", "logged", Q1);
    publisher.publish("t", "behind", Q1);
    publisher.publish("t", "zero behind", Q0);
    assert!(publisher.take().is_empty() && reader.take().is_empty());
    cut_off(&bench, A);
    assert_eq!(publisher.take(), ["PUBACK 1 80", "PUBACK 2 80"]);
    publisher.publish("t", "zero", Q0);
    publisher.retain("t", "kept", Q0);
    publisher.publish("t", "zero again", Q0);
    let zeros = ["PUBLISH t zero behind q0 id 0", "PUBLISH t zero q0 id 0", "PUBLISH t zero again q0 id 0"];
    assert_eq!(reader.take(), zeros);
    let id = publisher.subscribe("f", Q1);
    assert_eq!(publisher.take(), [format!("SUBACK {id}")]);
    bench.node(A).lease.grant();
    bench.broker(A).check_lease();
    publisher.publish("t", "after", Q0);
    assert!(reader.take().is_empty(), "it waits for the publishes that are still under way");
    bench.settle().await;
    let late = ["PUBLISH t logged q1 id 1", "PUBLISH t kept q0 id 0", "PUBLISH t after q0 id 0"];
    assert_eq!(reader.take(), late);
}
