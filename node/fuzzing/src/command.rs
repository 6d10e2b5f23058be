//! Packs of the replicated log: any bytes as a pack, and any commands applied to a state.

use std::sync::Arc;

use bytes::Bytes;
use mqtt::QoS;
use state::{
    Command, FEATURE_LEVEL, Frozen, NodeId, NodeInfo, Pack, PackError, Publish, Release, State, SweepCursor,
};

use super::source::Source;
use super::topic_filter::retained_topics;

const NODES: NodeId = 3;
const COMMANDS_MAX: usize = 256;

/// Input: a flag, then a pack, or encoded commands one after the other.
pub fn command(input: &[u8]) {
    let mut source = Source::new(input);
    if source.bool() {
        whole_pack(source.rest());
    } else {
        commands(&mut source);
    }
}

fn whole_pack(bytes: &[u8]) {
    let Ok(pack) = Pack::decode(bytes) else { return };
    assert_eq!(Pack::decode(&pack.encode()).as_ref(), Ok(&pack));
    let mut replicas = Replicas::new();
    if replicas.apply_to_both(&pack).is_ok() {
        replicas.assert_equal();
    }
}

/// Applies commands from one node after the other. An incarnation of 0 stands for the client's current one,
/// which no input could guess.
fn commands(source: &mut Source<'_>) {
    let restart_at = usize::from(source.u8());
    let mut replicas = Replicas::new();
    let mut rest = source.rest();
    for count in 0..COMMANDS_MAX {
        let Ok(mut command) = Command::take(&mut rest) else { break };
        replicas.fill_incarnation(&mut command);
        let pieces = if count % 4 == 3 { split(&command) } else { vec![command] };
        for piece in pieces {
            if replicas.next(count as u64 % NODES + 1, piece).is_err() {
                return;
            }
            if count == restart_at {
                replicas.restart();
            }
        }
    }
    replicas.assert_equal();
}

fn split(command: &Command) -> Vec<Command> {
    let bytes = Bytes::from(command.encode());
    let half = bytes.len() / 2;
    vec![
        Command::Part { bytes: bytes.slice(..half), last: false },
        Command::Part { bytes: bytes.slice(half..), last: true },
    ]
}

/// Two states with the same log. One of them is restored from a snapshot on the way.
struct Replicas {
    states: [State; 2],
    index: u64,
    /// The sequence number and epoch of each node's next pack.
    next: [(u64, u64); NODES as usize],
}

impl Replicas {
    /// With all nodes up, at the current feature level.
    fn new() -> Self {
        let mut replicas = Self { states: Default::default(), index: 0, next: Default::default() };
        for node in 1..=NODES {
            let taken = replicas.next(node, Command::Raise { level: FEATURE_LEVEL });
            assert_eq!(taken, Ok(()));
        }
        assert_eq!(replicas.states[0].cluster().feature_level(), FEATURE_LEVEL);
        replicas
    }

    /// Applies a pack of one command, which begins a new epoch if the node is down.
    ///
    /// # Errors
    /// The pack completes a command that cannot be decoded.
    fn next(&mut self, node: NodeId, command: Command) -> Result<(), PackError> {
        let (seq, epoch) = &mut self.next[node as usize - 1];
        let is_up = self.states[0].cluster().is_live(node, *epoch);
        let mut commands = vec![command];
        if !is_up || matches!(commands[0], Command::NodeUp { .. }) {
            (*seq, *epoch) = (0, *epoch + 1);
            if !is_up {
                commands.insert(0, Command::NodeUp { info: NodeInfo::default() });
            }
        }
        // A node that reports a lower level would be kept out.
        if let Command::NodeUp { info } = &mut commands[0] {
            info.feature_level = FEATURE_LEVEL;
        }
        let pack = Pack { origin: node, epoch: *epoch, seq: *seq, commands };
        *seq += 1;
        assert_eq!(Pack::decode(&pack.encode()).as_ref(), Ok(&pack));
        assert!(self.apply_to_both(&pack)?, "a pack in sequence is applied");
        assert!(!self.apply_to_both(&pack)?, "and only once");
        Ok(())
    }

    /// Applies a pack to both states, and returns whether it had an effect.
    ///
    /// # Errors
    /// It completes a command that cannot be decoded. The states are unusable then.
    fn apply_to_both(&mut self, pack: &Pack) -> Result<bool, PackError> {
        self.index += 1;
        let [a, b] = &mut self.states;
        let (mut effects, mut others) = (Vec::new(), Vec::new());
        let outcomes = a.apply(self.index, 1, pack, &mut effects);
        assert_eq!(b.apply(self.index, 1, pack, &mut others), outcomes);
        assert_eq!(effects, others);
        let outcomes = outcomes?;
        if let Some(outcomes) = &outcomes {
            assert_eq!(outcomes.len(), pack.commands.len());
        }
        Ok(outcomes.is_some())
    }

    fn fill_incarnation(&self, command: &mut Command) {
        let present =
            |client: &Arc<str>| self.states[0].sessions().client(client).map_or(0, |info| info.incarnation);
        match command {
            Command::Release(Release { client, incarnation: of @ 0, .. })
            | Command::Subscribe { client, incarnation: of @ 0, .. }
            | Command::Unsubscribe { client, incarnation: of @ 0, .. }
            | Command::Forget { client, incarnation: of @ 0, .. }
            | Command::Replay { client, incarnation: of @ 0 }
            | Command::Progress { client, incarnation: of @ 0, .. } => *of = present(client),
            Command::Publish(Publish { message, fence: Some(of @ 0), .. })
            | Command::Publish(Publish { message, exactly_once: Some((of @ 0, _)), .. }) => {
                *of = present(&Arc::from(message.publisher()));
            }
            _ => {}
        }
    }

    fn restart(&mut self) {
        let bytes = written(&self.states[1].freeze());
        self.states[1] = State::read(&mut &bytes[..], Arc::default()).expect("what was written can be read");
    }

    /// Checks that both states are equal, and that queries do not fail.
    fn assert_equal(mut self) {
        let [a, b] = &self.states;
        let bytes = written(&a.freeze());
        assert!(bytes == written(&b.freeze()), "the replicas differ");
        assert_eq!(a.counts(), b.counts());
        for state in &self.states {
            query(state);
        }
        self.restart();
        assert!(bytes == written(&self.states[1].freeze()), "a restored state differs");
    }
}

fn written(frozen: &Frozen) -> Vec<u8> {
    let mut bytes = Vec::new();
    frozen.write(&mut bytes).expect("writing to memory");
    bytes
}

fn query(state: &State) {
    let clients = state.sessions().clients(None, usize::MAX);
    for info in &clients {
        let page = state.sessions().deliveries(&info.client, info.incarnation, 0, usize::MAX);
        assert!(page.items.len() + page.expired.len() <= info.queued);
        assert!(page.items.iter().all(|stored| stored.qos > QoS::AtMostOnce));
        assert_eq!(state.sessions().subscriptions(&info.client).len(), info.subscriptions);
        assert_eq!(state.sessions().owner(&info.client).map(|owner| (owner.0, owner.1)), info.owner);
        state.routing().match_publish(&info.client, &info.client, QoS::AtLeastOnce, 1);
        for subscription in state.sessions().subscriptions(&info.client) {
            retained_topics(state, &subscription.filter);
            let found = state.routing().match_publish(&subscription.filter, "", QoS::AtMostOnce, 1);
            assert!(found.shared.iter().all(|shared| !shared.nodes.is_empty()));
        }
    }
    let due = state.due(state.cluster().clock_ms(), &mut SweepCursor::default(), usize::MAX);
    assert!(due.clients.len() <= clients.len() * 2);
}
