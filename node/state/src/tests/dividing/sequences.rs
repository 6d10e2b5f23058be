//! Random sequences of events.

use proptest::prelude::{Strategy as _, any, prop, prop_assert, prop_assert_eq, prop_oneof, proptest};
use proptest::test_runner::{Config, TestCaseError};

use super::*;

#[derive(Clone, Debug)]
enum Act {
    Publish {
        node: NodeId,
        qos: usize,
    },
    Claim {
        client: usize,
        node: NodeId,
        receive_maximum: u16,
    },
    /// `sent`: how far beyond the queue's head the owner reports to have sent.
    Release {
        client: usize,
        sent: Option<u64>,
    },
    /// A clean start replaces the session, and ends at once.
    End {
        client: usize,
    },
    Subscribe {
        client: usize,
        qos: usize,
    },
    Unsubscribe {
        client: usize,
    },
    Step {
        client: usize,
        which: usize,
        step: DeliveryStep,
    },
    Announce {
        node: NodeId,
        members: u32,
    },
    Withdraw {
        node: NodeId,
    },
    /// The node dies and comes back.
    Die {
        node: NodeId,
    },
    Draw {
        node: NodeId,
        max: u32,
    },
    /// A clean member on that node is lost with the oldest message it has.
    Lose {
        node: NodeId,
    },
}

const CLIENTS: [&str; 3] = ["p", "q", "r"];

fn act() -> impl proptest::strategy::Strategy<Value = Act> {
    let (client, node) = (0..CLIENTS.len(), 1..4u64);
    let step = prop::sample::select(vec![Done, Done, Done, Received, Refused]);
    prop_oneof![
        8 => (node.clone(), 0..3usize).prop_map(|(node, qos)| Act::Publish { node, qos }),
        4 => (client.clone(), node.clone(), 1..4u16)
            .prop_map(|(client, node, receive_maximum)| Act::Claim { client, node, receive_maximum }),
        2 => (client.clone(), prop::option::of(0..4u64)).prop_map(|(client, sent)| Act::Release { client, sent }),
        1 => client.clone().prop_map(|client| Act::End { client }),
        3 => (client.clone(), 0..3usize).prop_map(|(client, qos)| Act::Subscribe { client, qos }),
        1 => client.clone().prop_map(|client| Act::Unsubscribe { client }),
        6 => (client, 0..4usize, step).prop_map(|(client, which, step)| Act::Step { client, which, step }),
        1 => (node.clone(), 1..4u32).prop_map(|(node, members)| Act::Announce { node, members }),
        1 => node.clone().prop_map(|node| Act::Withdraw { node }),
        1 => node.clone().prop_map(|node| Act::Die { node }),
        2 => (node.clone(), 0..4u32).prop_map(|(node, max)| Act::Draw { node, max }),
        1 => node.prop_map(|node| Act::Lose { node }),
    ]
}

/// A sequence of acts, and where every message at QoS 1 and 2 is.
struct Run {
    rig: Rig,
    /// Where each client is connected.
    connected: [Option<(NodeId, Incarnation)>; CLIENTS.len()],
    /// The messages that each node's clean members have.
    clean: BTreeMap<NodeId, Vec<Message>>,
    published: usize,
    /// Messages at QoS 2 that are reserved for an owner, by client: they may have been sent to that client,
    /// and to no other.
    sent: BTreeMap<String, usize>,
}

impl Run {
    /// `level`: the cluster's feature level.
    fn new(strategy: Strategy, level: u32) -> Self {
        let rig = with_at(level, 3, by(strategy));
        let clean = (1..=3).map(|node| (node, Vec::new())).collect();
        Self { rig, connected: [None; 3], clean, published: 0, sent: BTreeMap::new() }
    }

    /// Every place that has a message, by payload.
    fn places(&self) -> BTreeMap<String, Vec<String>> {
        let mut places: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for client in CLIENTS {
            for payload in held(&self.rig, client) {
                places.entry(payload).or_default().push(client.to_owned());
            }
        }
        for payload in waiting(&self.rig) {
            places.entry(payload).or_default().push("waiting".to_owned());
        }
        for (node, messages) in &self.clean {
            for message in messages {
                places.entry(text(message)).or_default().push(format!("node {node}"));
            }
        }
        places
    }

    fn members(&self) -> usize {
        self.rig.state.routing.index.group(GROUP).map_or(0, |group| group.slots().len())
    }

    /// Records the messages that the last command handed to nodes.
    fn take_handed(&mut self) {
        for effect in &self.rig.effects {
            if let Effect::DeliverShared { node, message, .. } = effect
                && message.qos > QoS::AtMostOnce
            {
                self.clean.entry(*node).or_default().push(Message::clone(message));
            }
        }
    }

    fn run(&mut self, node: NodeId, command: Command) -> Outcome {
        let outcome = self.rig.run(node, command);
        self.take_handed();
        outcome
    }

    /// Carries out an act; returns the payloads that it may remove.
    fn act(&mut self, act: &Act) -> BTreeSet<String> {
        let mut over = BTreeSet::new();
        match *act {
            Act::Publish { node, qos } => {
                self.published += 1;
                let message = Arc::new(message("a", &self.published.to_string(), qos));
                self.run(node, Command::Publish(Publish::new(message)));
            }
            Act::Claim { client, node, receive_maximum } => {
                let claim =
                    Claim { claimant: Claimant::client(receive_maximum), ..persistent(CLIENTS[client]) };
                if let Outcome::Claimed { incarnation, .. } = self.run(node, connect(claim)) {
                    self.connected[client] = Some((node, incarnation));
                }
            }
            Act::Release { client, sent } => {
                let Some((node, incarnation)) = self.connected[client].take() else { return over };
                let id: Arc<str> = CLIENTS[client].into();
                let sent = sent.map(|ahead| self.rig.state.sessions().queue_head(&id).unwrap_or(0) + ahead);
                if let (Some(sent), Some(session)) = (sent, self.rig.state.sessions.session(&id)) {
                    for pending in session.queue.pending(sent).filter(|p| p.reserved && !p.dup) {
                        self.sent.remove(&payload(&pending));
                    }
                }
                let will = WillFate::Discard;
                self.run(node, disconnect(Release { sent, ..Release::new(id, incarnation, will) }));
            }
            Act::End { client } => {
                self.connected[client] = None;
                over.extend(
                    self.sent.iter().filter(|(_, c)| **c == client).map(|(payload, _)| payload.clone()),
                );
                let outcome = self.run(1, connect(Claim { clean_start: true, ..clean(CLIENTS[client]) }));
                if let Outcome::Claimed { incarnation, .. } = outcome {
                    let client = CLIENTS[client].into();
                    let (will, expiry_s, sent) = (WillFate::Discard, None, None);
                    self.run(
                        1,
                        disconnect(Release { expiry_s, sent, ..Release::new(client, incarnation, will) }),
                    );
                }
            }
            Act::Subscribe { client, qos } => {
                let Some((node, incarnation)) = self.connected[client] else { return over };
                let (client, subscriptions) = (CLIENTS[client].into(), vec![sub(GROUP, qos)]);
                self.run(
                    node,
                    Command::Subscribe { client, incarnation, subscriptions, start: Start::default() },
                );
            }
            Act::Unsubscribe { client } => {
                let Some((node, incarnation)) = self.connected[client] else { return over };
                let (client, filters) = (CLIENTS[client].into(), vec![GROUP.into()]);
                self.run(node, Command::Unsubscribe { client, incarnation, filters });
            }
            Act::Step { client, which, step } => {
                let Some((node, incarnation)) = self.connected[client] else { return over };
                let Some(stored) = self.rig.deliveries(CLIENTS[client]).into_iter().nth(which) else {
                    return over;
                };
                if step == Refused {
                    // The client says that it does not have it.
                    self.sent.remove(&text(&stored.message));
                }
                if step != Received {
                    over.insert(text(&stored.message));
                }
                let (client, steps) = (CLIENTS[client].into(), vec![(stored.seq, step)]);
                self.run(node, Command::Progress { client, incarnation, steps });
            }
            Act::Announce { node, members } => {
                self.run(node, Command::RouteAdd { filter: GROUP.into() });
                self.run(node, Command::SharedMembers { filter: GROUP.into(), members });
            }
            Act::Withdraw { node } => {
                self.run(node, Command::RouteRemove { filter: GROUP.into() });
            }
            Act::Die { node } => {
                let by = node % 3 + 1;
                over.extend(self.clean.remove(&node).into_iter().flatten().map(|m| text(&m)));
                self.rig.down(by, node);
                self.rig.up_as(node, info(self.rig.state.cluster.nodes.sharing(node)));
                let mut clients = Vec::new();
                for (connected, client) in self.connected.iter_mut().zip(CLIENTS) {
                    if connected.take_if(|(on, _)| *on == node).is_some() {
                        clients.push(Arc::from(client));
                    }
                }
                self.run(by, Command::Sweep { clients, routes: vec![GROUP.into()] });
            }
            Act::Draw { node, max } => {
                self.run(node, Command::Draw { filter: GROUP.into(), max });
            }
            Act::Lose { node } => {
                let Some(lost) =
                    self.clean.get_mut(&node).filter(|has| !has.is_empty()).map(|has| has.remove(0))
                else {
                    return over;
                };
                if !self.rig.state.shared().is_durable(GROUP) {
                    // Without a persistent member, the log does not know of it.
                    over.insert(text(&lost));
                    return over;
                }
                self.run(
                    node,
                    Command::Redeliver { filter: GROUP.into(), message: Arc::new(lost), moves: 0 },
                );
            }
        }
        over
    }

    fn check(
        &mut self,
        act: &Act,
        before: &BTreeMap<String, Vec<String>>,
        over: &BTreeSet<String>,
    ) -> Result<(), TestCaseError> {
        let after = self.places();
        for (payload, places) in &after {
            prop_assert_eq!(places.len(), 1, "{} is with {:?}", payload, places);
        }
        for payload in before.keys().filter(|payload| !after.contains_key(*payload)) {
            prop_assert!(over.contains(payload) || self.members() == 0, "{} is gone by {:?}", payload, act);
        }
        if matches!(act, Act::Publish { qos: 1 | 2, .. }) && self.rig.state.shared().is_durable(GROUP) {
            prop_assert!(
                after.contains_key(&self.published.to_string()),
                "the message just published is nowhere"
            );
        }
        // No member with room is left out while messages wait.
        if !waiting(&self.rig).is_empty() {
            for client in CLIENTS {
                let Some(session) = self.rig.state.sessions.session(client) else { continue };
                let wants = session.subs().get(GROUP).is_some_and(|sub| sub.options.qos > QoS::AtMostOnce);
                let online = session.owner().is_some_and(|owner| self.rig.state.cluster.nodes.is_up(owner));
                prop_assert!(
                    !(wants && online && session.has_credit(&self.rig.state.cluster)),
                    "{} has room after {:?}",
                    client,
                    act
                );
            }
        }
        for (at, client) in CLIENTS.iter().enumerate() {
            let Some(session) = self.rig.state.sessions.session(client) else { continue };
            for pending in session.queue.pending(0).filter(|p| p.reserved && p.qos == QoS::ExactlyOnce) {
                self.sent.entry(payload(&pending)).or_insert(at);
            }
        }
        for (payload, client) in &self.sent {
            if let Some(places) = after.get(payload) {
                prop_assert_eq!(&places[0], CLIENTS[*client], "{} may have been sent", payload);
            }
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(Config { cases: 300, ..Config::default() })]
    #[test]
    fn each_message_is_always_with_exactly_one_member(
        strategy in prop::sample::select(&Strategy::ALL[..]),
        level in prop::sample::select(vec![0, V0_1_SECOND, FEATURE_LEVEL]),
        acts in prop::collection::vec(act(), 1..120),
        restore in any::<prop::sample::Index>(),
    ) {
        let mut run = Run::new(strategy, level);
        let restore = restore.index(acts.len());
        for (at, act) in acts.iter().enumerate() {
            let before = run.places();
            let over = run.act(act);
            run.check(act, &before, &over)?;
            if at == restore {
                run.rig.state = State::read(&mut bytes(&run.rig.state).as_slice(), Arc::default()).expect("a snapshot");
                prop_assert_eq!(run.places().len(), run.places().values().flatten().count());
            }
        }
    }
}
