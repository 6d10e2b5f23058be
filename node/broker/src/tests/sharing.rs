//! The publishes whose writes to memory `scripts/test sharing` traces. Each of several loops has a publisher and its
//! subscriber. The loops take turns, and the trace shows by [`MARK`] which of them runs.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use session::testing::{encoded, publish_bytes};
use util::sharded;

use super::*;

const LOOPS: usize = 16;
/// Publishes of each loop that are traced.
const TIMES: usize = 16;

/// Written when a loop begins and ends its traced publishes.
static MARK: AtomicU64 = AtomicU64::new(0);

struct Pair {
    topic: String,
    publisher: Client,
    subscriber: Client,
}

impl Pair {
    /// Publishes, and acknowledges what the subscriber gets on this node.
    fn publish(&mut self, qos: QoS, times: usize) {
        let packet = publish_bytes(Version::V5, &self.topic, &[b'x'; 64], qos, qos as u16);
        (0..times).for_each(|_| self.publisher.send(&packet));
        self.publisher.link.bytes.lock().clear();
        let all = std::mem::take(&mut *self.subscriber.link.bytes.lock());
        let mut got = all.as_slice();
        assert!(!self.subscriber.conn.is_closing() && !self.publisher.conn.is_closing());
        while let Ok(Some(length)) = mqtt::frame_len(got, u32::MAX) {
            if let Ok(mqtt::Packet::Publish(publish)) = mqtt::decode_from_server(&got[..length], Version::V5)
                && qos == Q1
            {
                let id = publish.packet_id;
                self.subscriber
                    .send(&encoded(|out| encode::puback(out, Version::V5, id, ReasonCode::Success)));
            }
            got = &got[length..];
        }
    }
}

async fn pairs(bench: &mut Bench, subscribers_on: NodeId) -> Vec<Pair> {
    let mut pairs = Vec::new();
    for number in 0..LOOPS {
        let topic = format!("{subscribers_on}/{number}");
        let subscriber = bench.subscriber(subscribers_on, &format!("to-{topic}"), 0, &topic, Q1).await;
        let publisher = bench.client(A, &format!("from-{topic}"), 0).await;
        pairs.push(Pair { topic, publisher, subscriber });
    }
    pairs
}

/// The threads live at the same time, so that none gets the stack or the heap of another.
fn trace(name: &str, pairs: &mut [Pair], qos: QoS) {
    println!("traced {TIMES} {name}");
    let (turn, all) = (Mutex::new(()), std::sync::Barrier::new(LOOPS));
    std::thread::scope(|scope| {
        for (number, pair) in pairs.iter_mut().enumerate() {
            let (turn, all) = (&turn, &all);
            scope.spawn(move || {
                sharded::become_loop(number);
                // A connection's first message allocates what the others use.
                pair.publish(qos, 1);
                all.wait();
                let turn = turn.lock();
                MARK.store(1, Ordering::SeqCst);
                pair.publish(qos, TIMES);
                MARK.store(0, Ordering::SeqCst);
                drop(turn);
                all.wait();
            });
        }
    });
}

#[tokio::test]
#[ignore = "sharing: runs under valgrind"]
async fn loops_publish() {
    println!("mark {:p}, loops {LOOPS}", &MARK);
    sharded::expect_loops(LOOPS);
    let mut bench = Bench::without_network(2).await;
    for (place, node) in [("this node", A), ("another node", B)] {
        let mut pairs = pairs(&mut bench, node).await;
        for qos in [Q0, Q1] {
            trace(&format!("to {place} at QoS {}", qos as u8), &mut pairs, qos);
        }
    }
}
