//! The state machine from outside: packs in; outcomes, effects and queries out.

mod admission;
mod backlog_model;
mod backlogs;
mod births;
mod bounded_work;
mod bounds;
mod budget;
mod calendar;
mod clock;
mod credentials;
mod dedup;
mod delayed;
mod delivery;
mod discarding;
mod dividing;
mod draining;
mod elsewhere;
mod epochs;
mod erasing;
mod evicting;
mod features;
mod fencing;
mod fixtures;
mod flow_queues;
mod footprint;
mod growth;
mod job_expiry;
mod job_order;
mod layers;
mod listing;
mod logins;
mod memory;
mod model;
mod overlapping;
mod ownership;
mod presence;
mod presence_model;
mod presubscribing;
mod publishing;
mod queue_memory;
mod quotas;
mod readers;
mod rebalancing;
mod replay;
mod replaying;
mod restoring;
mod retained_owners;
mod shares;
mod sites;
mod stall;
mod store;
mod streams;
mod subscribing;
mod takeover;
mod tenant_features;
mod tenant_shares;
mod user_groups;
mod users;
mod walking;
mod wall;
mod withholding;
mod work_queues;

use std::collections::BTreeMap;
use std::sync::Arc;

use mqtt::{Message, QoS, SubOptions};

use self::store::Records;
use super::limits::{CLOCK_STEP_MAX_MS, NodeLimits, QueueLimits, WhenFull};
use super::release::{V0_1_FIRST, V0_1_SECOND, V0_1_THIRD};
use super::*;

/// The term of all log entries.
pub const TERM: u64 = 1;

pub(super) const QOS: [QoS; 3] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];

/// A state and the sequence numbers of the nodes that feed it.
pub(super) struct Rig {
    pub state: State,
    /// The feature level that the cluster agrees on when its first node starts.
    initial_level: u32,
    index: LogIndex,
    /// Per node: epoch and next sequence.
    origins: BTreeMap<NodeId, (Epoch, u64)>,
    pub effects: Vec<Effect>,
    /// The message store.
    pub records: Records,
    /// A replica that must agree with `state` on every outcome and effect.
    pub twin: Option<State>,
    /// All that `Effect::Dropped` has reported.
    pub dropped: Vec<Dropped>,
}

impl Default for Rig {
    fn default() -> Self {
        Self::at(FEATURE_LEVEL)
    }
}

impl Rig {
    /// A cluster at the current feature level, in which nodes 1 to `nodes` are up in epoch 1.
    pub fn new(nodes: NodeId) -> Self {
        Self::default().with_nodes(nodes)
    }

    /// A cluster without nodes that runs at the level of a [`release`]. Its nodes run this build, so the level can be
    /// [raised](Self::raise).
    pub fn at(release: u32) -> Self {
        Self {
            state: State::default(),
            initial_level: release,
            index: 0,
            origins: BTreeMap::new(),
            effects: Vec::new(),
            records: Records::default(),
            twin: None,
            dropped: Vec::new(),
        }
    }

    /// Starts nodes 1 to `nodes`.
    pub fn with_nodes(mut self, nodes: NodeId) -> Self {
        (1..=nodes).for_each(|node| self.up(node));
        self
    }

    /// Starts a node, in an epoch of its own.
    pub fn up(&mut self, node: NodeId) {
        self.up_with(node, NodeLimits::default());
    }

    /// As [`Self::up`], with these limits.
    pub fn up_with(&mut self, node: NodeId, limits: NodeLimits) {
        self.up_as(node, NodeInfo { name: format!("n{node}"), limits, ..NodeInfo::default() });
    }

    /// As [`Self::up`], with all that the node reports.
    pub fn up_as(&mut self, node: NodeId, info: NodeInfo) {
        self.start(node, NodeInfo { feature_level: FEATURE_LEVEL, ..info });
        if self.state.cluster().feature_level() < self.initial_level {
            self.run(node, Command::Raise { level: self.initial_level });
        }
    }

    /// Starts a node of the build that `info` describes, and leaves the cluster's feature level alone.
    pub fn start(&mut self, node: NodeId, info: NodeInfo) {
        let epoch = self.origins.get(&node).map_or(1, |(e, _)| e + 1);
        self.origins.insert(node, (epoch, 0));
        self.run(node, Command::NodeUp { info });
    }

    pub fn raise(&mut self, release: u32) {
        self.run(1, Command::Raise { level: release });
        assert_eq!(self.state.cluster().feature_level(), release);
    }

    pub fn epoch(&self, node: NodeId) -> Epoch {
        self.origins[&node].0
    }

    pub fn down(&mut self, by: NodeId, node: NodeId) {
        let epoch = self.epoch(node);
        self.run(by, Command::NodeDown { node, epoch, term: TERM });
    }

    /// Applies one pack as given; the effects replace those of the pack before.
    pub fn apply(&mut self, pack: &Pack) -> Option<Vec<Outcome>> {
        self.index += 1;
        self.effects.clear();
        // As from the log: every replica decodes its own copy.
        let pack = Pack::decode(&pack.encode()).expect("what was encoded");
        let outcomes =
            self.state.apply(self.index, TERM, &pack, &mut self.effects).expect("commands that are known");
        if let Some(twin) = &mut self.twin {
            let mut effects = Vec::new();
            // Replicas must also agree if one of them ends a slice after every command.
            let sliced =
                crate::Applying::begin(twin, self.index, TERM, &pack, &mut effects).map(|mut applying| {
                    for _ in &pack.commands {
                        applying.advance(twin, &mut effects, || true).expect("a known command");
                    }
                    applying.finish(twin, &mut effects).expect("a released level")
                });
            assert_eq!(sliced, outcomes);
            assert_eq!(effects, self.effects, "replicas diverge at {pack:?}");
        }
        for effect in &self.effects {
            match effect {
                Effect::Store(record) => self.records.insert(record),
                Effect::Dropped(dropped) => self.dropped.push(dropped.clone()),
                _ => {}
            }
        }
        outcomes
    }

    pub fn pack(&mut self, node: NodeId, commands: Vec<Command>) -> Pack {
        let (epoch, seq) = self.origins.get_mut(&node).expect("a node that was started");
        *seq += 1;
        Pack { origin: node, epoch: *epoch, seq: *seq - 1, commands }
    }

    /// Applies one command of a live node.
    pub fn run(&mut self, node: NodeId, command: Command) -> Outcome {
        let pack = self.pack(node, vec![command]);
        self.apply(&pack).expect("in sequence").remove(0)
    }

    pub fn tick(&mut self, elapsed_ms: u64) {
        self.tick_by(1, elapsed_ms);
    }

    /// Advances the clock in steps that are too short to count as an outage.
    pub fn tick_by(&mut self, leader: NodeId, elapsed_ms: u64) {
        let start_ms = self.state.cluster().clock_ms();
        let steps = 1..=elapsed_ms.div_ceil(CLOCK_STEP_MAX_MS).max(1);
        let tick = |step| Command::Clock { now_ms: start_ms + elapsed_ms.min(step * CLOCK_STEP_MAX_MS) };
        let pack = self.pack(leader, steps.map(tick).collect());
        self.apply(&pack).expect("in sequence");
    }

    /// As [`Self::tick`], with the background work of only one step.
    pub fn leap(&mut self, elapsed_ms: u64) {
        self.state.cluster.clock.tick(elapsed_ms);
        self.tick(0);
    }

    /// Connects an anonymous client. Returns its incarnation, and whether its session was present.
    pub fn claim(&mut self, node: NodeId, claim: Claim) -> (Incarnation, bool) {
        claimed(self.run(node, connect(claim)))
    }

    /// Claims a client id without a login, as flows and operators do.
    pub fn claim_without_login(&mut self, node: NodeId, claim: Claim) -> (Incarnation, bool) {
        claimed(self.run(node, Command::Claim(claim)))
    }

    pub fn log_in(&mut self, node: NodeId, claim: Claim, login: Login, policy: ConflictPolicy) -> Outcome {
        self.run(node, connect_as(claim, login, policy))
    }

    pub fn release(
        &mut self,
        node: NodeId,
        client: &str,
        incarnation: Incarnation,
        will: WillFate,
    ) -> Outcome {
        let client = client.into();
        self.run(node, disconnect(Release::new(client, incarnation, will)))
    }

    pub fn subscribe(&mut self, node: NodeId, client: &str, incarnation: Incarnation, subs: &[Subscription]) {
        let command = Command::Subscribe {
            client: client.into(),
            incarnation,
            subscriptions: subs.to_vec(),
            start: Start::default(),
        };
        assert!(matches!(self.run(node, command), Outcome::Subscribed { .. }));
    }

    pub fn publish(&mut self, node: NodeId, message: Message) -> u32 {
        match self.run(node, Command::Publish(Publish::new(Arc::new(message)))) {
            Outcome::Published { matched, duplicate: false } => matched,
            other => panic!("{other:?}"),
        }
    }

    pub fn progress(
        &mut self,
        node: NodeId,
        client: &str,
        incarnation: Incarnation,
        steps: &[(u64, DeliveryStep)],
    ) {
        let command = Command::Progress { client: client.into(), incarnation, steps: steps.to_vec() };
        assert_eq!(self.run(node, command), Outcome::Ok);
    }

    pub fn sweep(&mut self, client: &str) {
        self.run(1, Command::Sweep { clients: vec![client.into()], routes: vec![] });
    }

    pub fn deliveries(&self, client: &str) -> Vec<QueuedDelivery> {
        let incarnation = self.state.sessions().client(client).expect("a session").incarnation;
        self.page(client, incarnation, usize::MAX).items
    }

    /// Payloads of what the client may be sent.
    pub fn payloads(&self, client: &str) -> Vec<String> {
        self.deliveries(client).iter().map(|s| text(&s.message)).collect()
    }

    /// Topics of the messages that the last pack delivered on all nodes.
    pub fn delivered(&self) -> Vec<String> {
        let topic = |e: &Effect| match e {
            Effect::Deliver { message, .. } => Some(message.topic().to_string()),
            _ => None,
        };
        self.effects.iter().filter_map(topic).collect()
    }

    /// Retained messages that owners were told to send at QoS 0: client, subscription identifier,
    /// topics.
    pub fn handed_over(&self) -> Vec<(String, u32, Vec<String>)> {
        let replay = |e: &Effect| match e {
            Effect::Replay { client, filter, replay: Some(replay), .. } => {
                let mut replays = Replays::default();
                replays.set(filter, Some(*replay.clone()));
                let given = resumed(&self.state, &mut replays, client);
                let id = given.first().map_or(0, |r| r.2);
                Some((client.to_string(), id, given.into_iter().map(|(topic, ..)| topic).collect()))
            }
            _ => None,
        };
        self.effects
            .iter()
            .filter_map(replay)
            .filter(|(.., topics): &(_, _, Vec<_>)| !topics.is_empty())
            .collect()
    }

    /// Topics of the retained messages that the filter matches.
    pub fn retained(&self, filter: &str) -> Vec<String> {
        let mut replays = Replays::default();
        replays.set(filter, self.state.retained().replay(filter, SubOptions::default(), 0, true));
        resumed(&self.state, &mut replays, "").into_iter().map(|(topic, ..)| topic).collect()
    }

    /// Proposes the `Command::Replay`s that owners are asked for, until there are none; returns how many.
    pub fn replay_on(&mut self) -> usize {
        let mut count = 0;
        loop {
            let asked = self.effects.iter().find_map(|e| match e {
                Effect::ReplayNext { client, node, incarnation, .. } => {
                    Some((*node, Command::Replay { client: client.clone(), incarnation: *incarnation }))
                }
                _ => None,
            });
            let Some((node, command)) = asked else { return count };
            assert_eq!(self.run(node, command), Outcome::Ok);
            count += 1;
        }
    }

    pub fn woken(&self) -> Vec<String> {
        let client = |e: &Effect| match e {
            Effect::Wake { client, .. } => Some(client.to_string()),
            _ => None,
        };
        self.effects.iter().filter_map(client).collect()
    }
}

/// What an anonymous client's CONNECT proposes.
pub(super) fn connect(claim: Claim) -> Command {
    connect_as(claim, Login::default(), ConflictPolicy::default())
}

/// What a CONNECT proposes on a node that has applied all earlier claims.
pub(super) fn connect_as(claim: Claim, login: Login, policy: ConflictPolicy) -> Command {
    Command::Claim(Claim { login: Some(login), policy, seen: Some(Incarnation::MAX), ..claim })
}

/// What a connection proposes when it ends.
pub(super) fn disconnect(release: Release) -> Command {
    let why = if release.will == WillFate::Fire { Gone::Lost } else { Gone::Disconnect };
    Command::Release(Release { departure: Some(Departure { why, at_ms: 0 }), ..release })
}

fn claimed(outcome: Outcome) -> (Incarnation, bool) {
    match outcome {
        Outcome::Claimed { incarnation, session_present } => (incarnation, session_present),
        other => panic!("{other:?}"),
    }
}

/// The messages that the replays still send: topic, payload, subscription identifier.
pub(super) fn resumed(state: &State, replays: &mut Replays, client: &str) -> Vec<(String, String, u32)> {
    let (mut given, mut visits) = (Vec::new(), usize::MAX);
    let resumed = state.retained().resume(replays, client, &mut visits, &mut |r| {
        given.push((r.message.topic().to_string(), text(r.message), r.subscription_id));
        true
    });
    assert_eq!(resumed, Resumed::Finished);
    given
}

pub(super) fn text(message: &Message) -> String {
    String::from_utf8_lossy(message.payload()).into_owned()
}

pub(super) fn clean(client: &str) -> Claim {
    Claim::new(client.into(), Claimant::client(10))
}

/// The log-in of a user from a kind of device.
pub(super) fn login(user: &str, device: &str) -> Login {
    let address = Some([10, 0, 0, 7].into());
    Login { user: user.into(), device: device.into(), address, listener: "ws".into(), at_ms: 1_000_000 }
}

/// A session that outlives its connection by 100 seconds.
pub(super) fn persistent(client: &str) -> Claim {
    Claim { clean_start: false, expiry_s: 100, ..clean(client) }
}

pub(super) fn will(topic: &str, delay_s: u32) -> Option<Will> {
    Some(Will { message: Arc::new(message(topic, "will", 1)), expiry_s: None, delay_s })
}

pub(super) fn message(topic: &str, payload: &str, qos: usize) -> Message {
    Message {
        content: mqtt::Content::new(topic, payload.as_bytes(), &[], "publisher"),
        qos: QOS[qos],
        retain: false,
        expires_at_ms: 0,
    }
}

pub(super) fn retained(topic: &str, payload: &str, qos: usize) -> Message {
    Message { retain: true, ..message(topic, payload, qos) }
}

pub(super) fn sub(filter: &str, qos: usize) -> Subscription {
    let options = StoredOptions { qos: QOS[qos], ..Default::default() };
    Subscription { filter: filter.into(), options, id: 0 }
}

/// Reads a fixture of format 1, and asserts that its items mean the same as `now`, which are in the current format. The item
/// `state` is a snapshot, and the others are commands.
pub(super) fn format_1(file: &str, now: &[util::fixture::Item]) -> Vec<util::fixture::Item> {
    let kept = util::fixture::read(&format!("format-1/{file}"));
    assert_eq!(kept.len(), now.len(), "{file}");
    for ((name, old), now) in kept.iter().zip(now) {
        let converted = match name.as_str() {
            "state" => bytes(&State::read(&mut old.as_slice(), Arc::default()).expect("a snapshot")),
            _ => Command::decode(old).expect("a command").encode(),
        };
        assert!((name.clone(), converted) == *now, "{name} in {file}");
    }
    kept
}

pub(super) fn bytes(state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    state.freeze().write(&mut bytes).expect("a Vec takes everything");
    bytes
}

pub(super) fn matched(state: &State, topic: &str, qos: usize) -> PublishMatch {
    state.routing().match_publish(topic, "publisher", QOS[qos], 1)
}

impl Outcome {
    pub(super) fn cause(&self) -> Option<RefusalCause> {
        if let Self::Refused(refusal) = self { Some(refusal.cause) } else { None }
    }

    pub(super) fn is_refused(&self) -> bool {
        self.cause().is_some()
    }
}
