//! Whatever happens to clients and nodes, the last message about each client and each user is the truth.

use proptest::prelude::*;

use super::presence::{for_nobody, log_off, rig, told, value};
use super::*;

const CLIENTS: [&str; 4] = ["a", "b", "c", "d"];
const USERS: [&str; 3] = ["", "ann", "ben"];
const DEVICES: [&str; 3] = ["", "web", "phone"];

#[derive(Clone, Debug)]
enum Act {
    /// A client logs in on a node, perhaps in place of others.
    Come {
        client: usize,
        node: NodeId,
        user: usize,
        device: usize,
        persistent: bool,
        policy: ConflictPolicy,
    },
    Go(usize),
    /// An operator ends its session; it may return before the operator's node has released the client id.
    Kick {
        client: usize,
        returns: bool,
    },
    /// A node dies and returns.
    Die(NodeId),
    Sweep(usize),
    /// A node continues from a snapshot.
    Restore,
    Tick,
}

fn act() -> impl Strategy<Value = Act> {
    let policy = (any::<bool>(), any::<bool>())
        .prop_map(|(refuse, one_per_device)| ConflictPolicy { refuse, one_per_device });
    prop_oneof![
        6 => (0..4usize, 1..4u64, 0..3usize, 0..3usize, any::<bool>(), policy).prop_map(
            |(client, node, user, device, persistent, policy)| {
                Act::Come { client, node, user, device, persistent, policy }
            }
        ),
        3 => (0..4usize).prop_map(Act::Go),
        1 => (0..4usize, any::<bool>()).prop_map(|(client, returns)| Act::Kick { client, returns }),
        2 => (2..4u64).prop_map(Act::Die),
        2 => (0..4usize).prop_map(Act::Sweep),
        1 => Just(Act::Restore),
        1 => Just(Act::Tick),
    ]
}

/// What the messages say.
#[derive(Default)]
struct Watcher {
    /// By client: whether it is connected, and its incarnation.
    clients: BTreeMap<String, (bool, u64)>,
    /// By user: whether it is online, its devices, and the number of the message.
    users: BTreeMap<String, (String, String, u64)>,
}

impl Watcher {
    fn hear(&mut self, message: &str) {
        let text = |name: &str| value(message, name).unwrap_or_default();
        let number: u64 = text("incarnation").parse().expect("a number");
        if message.starts_with("$presence/clients/") {
            let connected = text("event") == "connected";
            let before = self.clients.insert(text("clientid"), (connected, number)).unwrap_or_default();
            assert_ne!(before.0, connected, "they come and go in turns: {message}");
            assert!(if connected { number > before.1 } else { number == before.1 }, "{message}");
        } else {
            let now = (text("online"), text("devices"), number);
            let before = self.users.insert(text("username"), now.clone());
            let before = before.unwrap_or_else(|| ("false".to_owned(), "[]".to_owned(), 0));
            assert_ne!((&before.0, &before.1), (&now.0, &now.1), "it says nothing new: {message}");
            assert!(number > before.2, "{message}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]
    #[test]
    fn those_who_listen_know_who_is_online(acts in prop::collection::vec(act(), 1..60)) {
        let mut rig = rig();
        // On the node that never dies.
        rig.run(1, Command::RouteAdd { filter: "$presence/#".into() });
        let mut watcher = Watcher::default();
        let sweeps = (0..CLIENTS.len()).map(Act::Sweep);
        for act in acts.into_iter().chain(sweeps) {
            match act {
                Act::Come { client, node, user, device, persistent: stays, policy } => {
                    let claim = if stays { persistent(CLIENTS[client]) } else { clean(CLIENTS[client]) };
                    rig.log_in(node, claim, login(USERS[user], DEVICES[device]), policy);
                }
                Act::Go(client) => {
                    if let Some((node, _, incarnation)) = rig.state.sessions().owner(CLIENTS[client]) {
                        log_off(&mut rig, node, CLIENTS[client], incarnation, Gone::Lost);
                    } else {
                        continue;
                    }
                }
                Act::Kick { client, returns } => {
                    let (incarnation, _) = rig.claim_without_login(1, for_nobody(CLIENTS[client]));
                    told(&rig).iter().for_each(|message| watcher.hear(message));
                    if returns {
                        rig.log_in(2, clean(CLIENTS[client]), login("ann", "web"), ConflictPolicy::default());
                        told(&rig).iter().for_each(|message| watcher.hear(message));
                    }
                    rig.release(1, CLIENTS[client], incarnation, WillFate::Discard);
                }
                Act::Die(node) => {
                    rig.down(1, node);
                    rig.up(node);
                }
                Act::Sweep(client) => rig.sweep(CLIENTS[client]),
                Act::Restore => {
                    rig.state =
                        State::read(&mut bytes(&rig.state).as_slice(), Arc::default()).expect("a snapshot");
                    continue;
                }
                Act::Tick => rig.tick(30_000),
            }
            told(&rig).iter().for_each(|message| watcher.hear(message));
        }
        for client in CLIENTS {
            let says = watcher.clients.get(client).is_some_and(|(connected, _)| *connected);
            prop_assert_eq!(says, rig.state.sessions().owner(client).is_some(), "{}", client);
        }
        for user in &USERS[1..] {
            let truth = rig.state.sessions().online_devices(user);
            let says = watcher.users.get(*user).map(|(online, devices, _)| (online == "true", devices.clone()));
            let devices = format!("[{}]", truth.iter().flatten().copied().collect::<Vec<_>>().join(","));
            prop_assert_eq!(says.unwrap_or((false, "[]".to_owned())), (truth.is_some(), devices), "{}", user);
        }
    }
}
