//! The connects and publishes whose writes to memory `scripts/test sharing` traces. Each of several loops has its own
//! clients. The loops take turns, and the trace shows by [`MARK`] which of them runs.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use auth::{Access, Chain, Rules};
use mqtt::Tenant;
use session::testing::{encoded, publish_bytes};
use state::{Change, TenantConfig};
use util::sharded;

use super::reading::Believing;
use super::*;

const LOOPS: usize = 16;
/// Operations of each loop that are traced.
const TIMES: usize = 16;

/// Written when a loop begins and ends its traced operations.
static MARK: AtomicU64 = AtomicU64::new(0);

struct Pair {
    topic: String,
    publisher: Client,
    subscriber: Client,
    /// The packet ids of the deliveries that the subscriber has not acknowledged.
    unacknowledged: VecDeque<u16>,
}

impl Pair {
    fn publish(&mut self, qos: QoS, times: usize) {
        let packet = publish_bytes(Version::V5, &self.topic, &[b'x'; 64], qos, qos as u16);
        (0..times).for_each(|_| self.publisher.send(&packet));
        self.publisher.link.bytes.lock().clear();
    }

    /// Returns how many messages the subscriber has received.
    fn receive(&mut self) -> usize {
        assert!(!self.subscriber.conn.is_closing() && !self.publisher.conn.is_closing());
        let mut all = self.subscriber.link.bytes.lock();
        let (mut got, mut count) = (all.as_slice(), 0);
        while let Ok(Some(length)) = mqtt::frame_len(got, u32::MAX) {
            if let Ok(mqtt::Packet::Publish(publish)) = mqtt::decode_from_server(&got[..length], Version::V5)
            {
                self.unacknowledged.extend((publish.qos == Q1).then_some(publish.packet_id));
                count += 1;
            }
            got = &got[length..];
        }
        all.clear();
        count
    }

    fn acknowledge(&mut self, count: usize) {
        for id in self.unacknowledged.drain(..count) {
            self.subscriber.send(&encoded(|out| encode::puback(out, Version::V5, id, ReasonCode::Success)));
        }
    }
}

/// Publishers on node A. Each subscriber's filter is `prefix` followed by its own topic.
async fn pairs(bench: &mut Bench, subscribers_on: NodeId, expiry_s: u32, prefix: &str) -> Vec<Pair> {
    // Unique for each call, because the log only grows.
    let group = bench.last();
    let mut pairs = Vec::new();
    for number in 0..LOOPS {
        let topic = format!("{group}/{number}");
        let [publisher, subscriber] =
            [(A, "from", 0), (subscribers_on, "to", expiry_s)].map(|(node, role, session_expiry_s)| {
                let name = format!("{role}-{topic}");
                let (client_id, username) = (name.as_str(), Some("user"));
                bench.dial(
                    node,
                    &Connect { client_id, username, session_expiry_s, ..Connect::new(Version::V5) },
                )
            });
        pairs.push(Pair { topic, publisher, subscriber, unacknowledged: VecDeque::with_capacity(1 + TIMES) });
    }
    bench.settle().await;
    for Pair { topic, publisher, subscriber, .. } in &mut pairs {
        assert_eq!([publisher.take(), subscriber.take()], [["CONNACK 00"]; 2]);
        subscriber.subscribe(&format!("{prefix}{topic}"), Q1);
    }
    bench.settle().await;
    for Pair { publisher, subscriber, .. } in &mut pairs {
        assert_eq!(subscriber.take(), ["SUBACK 1"]);
        // A buffer that grew during the trace could be reallocated in another thread's arena.
        [publisher, subscriber].into_iter().for_each(|client| client.link.bytes.lock().reserve(4 << 10));
    }
    pairs
}

/// Runs `work` on a loop for each of `loops`, with the number of operations.
fn trace<T: Send>(name: &str, loops: &mut [T], work: impl Fn(&mut T, usize) + Sync) {
    println!("traced {TIMES} {name}");
    take_turns(loops, &work);
}

/// Each thread spawns the next after its turn, and joins it. So none gets the stack or the heap of another, and no
/// synchronization shows up in the trace.
fn take_turns<T: Send>(loops: &mut [T], work: &(dyn Fn(&mut T, usize) + Sync)) {
    let Some((own, others)) = loops.split_last_mut() else { return };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            sharded::become_loop(others.len());
            // A connection's first message allocates what the others use.
            work(own, 1);
            MARK.store(1, Ordering::SeqCst);
            work(own, TIMES);
            MARK.store(0, Ordering::SeqCst);
            take_turns(others, work);
        });
    });
}

/// Traces direct publishes with their deliveries and acknowledgements.
fn trace_local(subscriber: &str, pairs: &mut [Pair], qos: QoS) {
    trace(&format!("to {subscriber} on this node at QoS {}", qos as u8), pairs, |pair, times| {
        pair.publish(qos, times);
        assert_eq!(pair.receive(), times);
        pair.acknowledge(pair.unacknowledged.len());
    });
}

/// Traces CONNECT packets up to the proposal of their claims. `apply` does the rest, on its own thread.
async fn trace_connects(bench: &mut Bench) {
    let mut loops = Vec::from_iter((0..LOOPS).map(|number| (number, Vec::with_capacity(1 + TIMES))));
    trace("connects", &mut loops, |(number, clients), times| {
        for _ in 0..times {
            let client_id = &format!("client-{number}-{}", clients.len());
            clients.push(bench.dial(A, &Connect { client_id, ..Connect::new(Version::V5) }));
        }
    });
    bench.settle().await;
    for mut client in loops.into_iter().flat_map(|(_, clients)| clients) {
        assert_eq!(client.take(), ["CONNACK 00"]);
    }
}

fn log_in_to(bench: &mut Bench, node: NodeId, tenant: Option<Tenant>) {
    let chain = Chain::new(vec![Box::new(Believing(tenant))]);
    bench.set_access(node, Access::new(true).with_authenticators(chain));
}

#[tokio::test]
#[ignore = "sharing: runs under valgrind"]
async fn loops_publish() {
    println!("mark {:p}, loops {LOOPS}", &MARK);
    sharded::expect_loops(LOOPS);
    let mut bench = Bench::without_network(2).await;
    trace_connects(&mut bench).await;
    [A, B].into_iter().for_each(|node| log_in_to(&mut bench, node, None));

    let mut remote = pairs(&mut bench, B, 0, "").await;
    for qos in [Q0, Q1] {
        let name = format!("to another node at QoS {}", qos as u8);
        trace(&name, &mut remote, |pair, times| pair.publish(qos, times));
    }
    for (subscriber, prefix) in [("a clean session", ""), ("a clean group member", "$share/g/")] {
        let mut pairs = pairs(&mut bench, A, 0, prefix).await;
        [Q0, Q1].into_iter().for_each(|qos| trace_local(subscriber, &mut pairs, qos));
    }
    trace_local("a persistent group member", &mut pairs(&mut bench, A, KEPT, "$share/g/").await, Q0);

    let mut persistent = pairs(&mut bench, A, KEPT, "").await;
    trace_local("a persistent session", &mut persistent, Q0);
    trace("logged publishes", &mut persistent, |pair, times| pair.publish(Q1, times));
    bench.settle().await;
    persistent.iter_mut().for_each(|pair| assert_eq!(pair.receive(), 1 + TIMES));
    trace("PUBACKs of a persistent session on this node", &mut persistent, Pair::acknowledge);

    let tenant: Tenant = "acme".parse().expect("a tenant");
    let rules = Rules(["deny any secret/#", "allow any #"].map(|rule| rule.parse().expect("a rule")).into());
    bench.propose(A, Command::Settings(Change::SetRules { rules, expected: None }));
    let config = TenantConfig::default();
    bench.outcome(A, Command::Settings(Change::SetTenant { tenant: tenant.clone(), config })).await;
    log_in_to(&mut bench, A, Some(tenant));
    trace_local("a tenant's persistent session with an ACL", &mut pairs(&mut bench, A, KEPT, "").await, Q0);
}
