//! A retained message that was never acknowledged may reach the log long after its client has moved to another node.
//! It must not replace what the client has retained there.

use super::*;

const DISCONNECT: [u8; 2] = [0xe0, 0];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Persistent,
    Clean,
}

async fn connect(bench: &mut Bench, node: NodeId, kind: Kind) -> Client {
    bench.client(node, "c", if kind == Kind::Persistent { KEPT } else { 0 }).await
}

fn retained(bench: &Bench, topic: &str) -> Option<String> {
    let state = bench.broker(B).state();
    state.retained().get(topic).map(|message| String::from_utf8_lossy(message.payload()).into_owned())
}

/// Node A stays up, and its commands are late.
#[tokio::test]
async fn a_late_message_does_not_replace_that_of_the_next_connection() {
    for kind in [Kind::Persistent, Kind::Clean] {
        for (qos, newer, leaves) in [(Q1, "new", false), (Q1, "new", true), (Q2, "new", true), (Q1, "", true)]
        {
            let mut bench = Bench::start(2).await;
            let mut first = connect(&mut bench, A, kind).await;
            first.retain("t", "old", qos);
            bench.node_mut(A).paused = true;

            let mut second = connect(&mut bench, B, kind).await;
            second.retain("t", newer, Q1);
            bench.settle().await;
            if leaves {
                second.send(&DISCONNECT);
                bench.settle().await;
            }
            bench.node_mut(A).paused = false;
            bench.settle().await;

            let case = format!("{kind:?}, {qos:?}, {newer:?}, leaves: {leaves}");
            assert_eq!(retained(&bench, "t").unwrap_or_default(), newer, "{case}");
            assert_eq!(first.take(), ["DISCONNECT 8e"], "{case}");
        }
    }
}

#[tokio::test]
async fn a_connection_that_keeps_its_client_id_retains_in_order() {
    for kind in [Kind::Persistent, Kind::Clean] {
        let mut bench = Bench::start(2).await;
        let mut client = connect(&mut bench, A, kind).await;
        client.retain("t", "1", Q1);
        client.retain("t", "2", Q0);
        client.retain("u", "3", Q1);
        bench.settle().await;
        assert_eq!(client.take(), ["PUBACK 1 00", "PUBACK 2 00"], "{kind:?}");
        assert_eq!((retained(&bench, "t"), retained(&bench, "u")), (Some("2".into()), Some("3".into())));
    }
}

/// The client may never send them again. Fails if they count as late because the release overtakes them.
#[tokio::test]
async fn messages_that_wait_at_disconnect_are_retained() {
    for kind in [Kind::Persistent, Kind::Clean] {
        let mut bench = Bench::start(2).await;
        let mut client = connect(&mut bench, A, kind).await;
        client.retain("t", "1", Q1);
        // It takes the other path, so it waits for the first one, and the last one waits for it.
        client.publish("direct", "2", Q0);
        client.retain("u", "3", Q1);
        client.send(&DISCONNECT);
        bench.settle().await;
        let both = (retained(&bench, "t"), retained(&bench, "u"));
        assert_eq!(both, (Some("1".into()), Some("3".into())), "{kind:?}");
    }
}

/// Nobody sends a message at QoS 0 again, so to drop it would lose it.
#[tokio::test]
async fn a_late_message_at_qos_0_is_retained() {
    let mut bench = Bench::start(2).await;
    let mut first = connect(&mut bench, A, Kind::Clean).await;
    first.retain("t", "old", Q0);
    bench.node_mut(A).paused = true;
    let _second = connect(&mut bench, B, Kind::Clean).await;
    bench.node_mut(A).paused = false;
    bench.settle().await;
    assert_eq!(retained(&bench, "t"), Some("old".into()));
}
