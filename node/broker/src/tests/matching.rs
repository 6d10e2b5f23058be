//! Who gets a publish, compared with a plain match over all subscriptions.

use std::collections::BTreeMap;
use std::time::Duration;

use mqtt::topic;
use proptest::prelude::*;

use super::*;

/// The first two keep their sessions.
const CLIENTS: [&str; 5] = ["k1", "k2", "c1", "c2", "c3"];
const KEEPING: usize = 2;
const TOPICS: [&str; 5] = ["a", "a/b", "b", "a/b/c", "$a/b"];
const FILTERS: [&str; 9] = ["a", "a/b", "+", "a/+", "#", "a/#", "+/b", "$share/g/a/b", "$share/h/+/b"];

#[derive(Clone, Debug)]
enum Step {
    /// From another node, it is a takeover.
    Connect(usize, NodeId),
    Lose(usize),
    Subscribe(usize, &'static str, QoS),
    Unsubscribe(usize, &'static str),
    Die(NodeId),
    /// The node gets a snapshot, and so begins a new epoch.
    Install(NodeId),
}

fn step() -> impl Strategy<Value = Step> {
    let client = || 0..CLIENTS.len();
    let filter = || prop::sample::select(&FILTERS[..]);
    let qos = prop::sample::select(vec![Q0, Q1]);
    prop_oneof![
        4 => (client(), A..=C).prop_map(|(client, node)| Step::Connect(client, node)),
        1 => client().prop_map(Step::Lose),
        9 => (client(), filter(), qos).prop_map(|(client, filter, qos)| Step::Subscribe(client, filter, qos)),
        2 => (client(), filter()).prop_map(|(client, filter)| Step::Unsubscribe(client, filter)),
        1 => (B..=C).prop_map(Step::Die),
        1 => (B..=C).prop_map(Step::Install),
    ]
}

/// How many copies of a message, by its payload, a client got.
type Copies = BTreeMap<(String, usize), usize>;

#[derive(Default)]
struct Known {
    connection: Option<(NodeId, Client)>,
    filters: Vec<&'static str>,
}

struct World {
    bench: Bench,
    clients: [Known; CLIENTS.len()],
}

impl World {
    async fn take(&mut self, step: Step) {
        match step {
            Step::Connect(client, node) => {
                self.end(client);
                let expiry_s = if client < KEEPING { KEPT } else { 0 };
                let connection = self.bench.client(node, CLIENTS[client], expiry_s).await;
                self.clients[client].connection = Some((node, connection));
            }
            Step::Lose(client) => {
                if let Some((_, connection)) = &mut self.clients[client].connection {
                    connection.lose();
                }
                self.end(client);
            }
            // What waits for a member that is away would hold up later messages.
            Step::Subscribe(client, filter, _) if client < KEEPING && filter.starts_with("$share") => {}
            Step::Subscribe(client, filter, qos) => {
                let Known { connection: Some((_, connection)), filters } = &mut self.clients[client] else {
                    return;
                };
                // The others get what a lost member of a shared subscription has not acknowledged.
                connection.subscribe(filter, if filter.starts_with("$share") { Q0 } else { qos });
                filters.retain(|known| *known != filter);
                filters.push(filter);
            }
            Step::Unsubscribe(client, filter) => {
                let Known { connection: Some((_, connection)), filters } = &mut self.clients[client] else {
                    return;
                };
                connection.unsubscribe(filter);
                filters.retain(|known| *known != filter);
            }
            Step::Die(node) => {
                self.bench.declare_down(A, node, self.bench.broker(node).node.epoch());
                self.bench.settle().await;
                self.begin_epoch(node);
            }
            Step::Install(node) => {
                self.bench.install(node, A);
                self.begin_epoch(node);
            }
        }
        self.bench.settle().await;
    }

    fn begin_epoch(&mut self, node: NodeId) {
        for client in 0..CLIENTS.len() {
            if self.clients[client].connection.as_ref().is_some_and(|(on, _)| *on == node) {
                self.end(client);
            }
        }
        self.bench.begin_epoch(node);
    }

    /// The connection is over, and with it a clean session.
    fn end(&mut self, client: usize) {
        self.clients[client].connection = None;
        if client >= KEEPING {
            self.clients[client].filters.clear();
        }
    }

    /// Those that are connected, with how many copies they get as subscribers and how many as members of shared
    /// subscriptions at most, and how many these get together.
    fn expected(&self, on: &str) -> (Vec<(usize, usize, usize)>, usize) {
        let mut shares = BTreeMap::new();
        let mut all = Vec::new();
        for (client, known) in self.clients.iter().enumerate().filter(|(_, known)| known.connection.is_some())
        {
            let (mut own, mut shared) = (0, 0);
            for filter in &known.filters {
                match topic::parse_share(filter) {
                    Some((_, inner)) if topic::matches(inner, on) => {
                        shares.insert(*filter, ());
                        shared += 1;
                    }
                    None if topic::matches(filter, on) => own = 1,
                    _ => {}
                }
            }
            all.push((client, own, shared));
        }
        (all, shares.len())
    }

    /// Publishes on every topic from every node, and compares who gets it.
    async fn check(mut self) {
        let mut got: Copies = BTreeMap::new();
        let mut published = Vec::new();
        for node in [A, B, C] {
            let mut publisher = self.bench.client(node, "publisher", 0).await;
            for (topic, qos) in TOPICS.iter().flat_map(|topic| [(*topic, Q0), (*topic, Q1)]) {
                let payload = format!("{}-{node}-{}", topic.replace('/', "."), qos as u8);
                let (clients, shares) = self.expected(topic);
                let copies = shares + clients.iter().map(|(_, own, _)| own).sum::<usize>();
                publisher.publish(topic, &payload, qos);
                self.wait(&mut got, &payload, copies, (qos == Q1).then_some(&mut publisher)).await;
                published.push((payload, clients, shares));
            }
        }
        self.bench.settle().await;
        self.receive(&mut got);
        for (payload, clients, shares) in published {
            let mut by_share = 0;
            for (client, own, shared) in clients {
                let copies = got.remove(&(payload.clone(), client)).unwrap_or(0);
                assert!(
                    (own..=own + shared).contains(&copies),
                    "{payload}: {} got {copies}",
                    CLIENTS[client]
                );
                by_share += copies - own;
            }
            assert_eq!(by_share, shares, "{payload}");
        }
        assert!(got.is_empty(), "{got:?}");
    }

    /// Waits until so many copies of a message have come, and its acknowledgement.
    async fn wait(
        &mut self,
        got: &mut Copies,
        payload: &str,
        copies: usize,
        mut publisher: Option<&mut Client>,
    ) {
        let arrived = async {
            loop {
                self.bench.settle().await;
                self.receive(got);
                if publisher.as_mut().is_some_and(|publisher| !publisher.take().is_empty()) {
                    publisher = None;
                }
                let so_far =
                    got.iter().filter(|((of, _), _)| of == payload).map(|(_, count)| count).sum::<usize>();
                if publisher.is_none() && so_far >= copies {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let arrived = tokio::time::timeout(Duration::from_secs(20), arrived).await;
        assert!(arrived.is_ok(), "{payload} was to come {copies} times: {got:?}");
    }

    fn receive(&mut self, got: &mut Copies) {
        for (client, known) in self.clients.iter_mut().enumerate() {
            let Some((_, connection)) = &mut known.connection else { continue };
            for packet in connection.take() {
                let Some(publish) = packet.strip_prefix("PUBLISH ") else { continue };
                let payload = publish.split(' ').nth(1).unwrap_or_default();
                *got.entry((payload.to_owned(), client)).or_default() += 1;
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]
    #[test]
    fn a_publish_reaches_exactly_its_subscribers(steps in prop::collection::vec(step(), 1..30)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let mut world = World { bench: Bench::start(3).await, clients: Default::default() };
            for client in 0..CLIENTS.len() {
                world.take(Step::Connect(client, 1 + client as NodeId % 3)).await;
            }
            for step in steps {
                world.take(step).await;
            }
            world.check().await;
        });
    }
}
