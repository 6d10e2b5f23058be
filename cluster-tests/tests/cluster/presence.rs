//! Who is online: whatever happens to devices and nodes, those who watch end with the truth, and persistent sessions get
//! every event in one order.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_tests::attack::Rng;
use cluster_tests::cluster::cli::run_json;
use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::mqtt::{Client, Error, Options, Packet};
use cluster_tests::wait::{eventually, pause, within};
use cluster_tests::worker::{Stop, Worker};
use cluster_tests::{fresh, http};
use serde_json::{Value, json};

use crate::access::CHEAP;

const SOON: Duration = Duration::from_secs(30);
const DEVICES: usize = 8;
/// For other faults than those of the last run.
const SEED_VARIABLE: &str = "ROOKERY_PRESENCE_SEED";
const SEED: u64 = 7;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    CutOff,
    Freeze,
    RestartAll,
    /// Nothing but clients that come, go and take over.
    None,
}

const FAULTS: [Fault; 5] = [Fault::Kill, Fault::CutOff, Fault::Freeze, Fault::RestartAll, Fault::None];

/// Whether a client is connected, as its last message says.
type Known = BTreeMap<String, bool>;

/// A clean session that asks for each device by name, and connects again whenever it is lost.
struct Watcher {
    known: Arc<std::sync::Mutex<Known>>,
    thread: Worker<()>,
}

impl Watcher {
    fn start(node: SocketAddr, devices: &[String]) -> Self {
        let known = Arc::default();
        let (told, devices) = (Arc::clone(&known), devices.to_vec());
        let thread = Worker::spawn(move |stop| {
            while !stop.is_requested() {
                // It fails when the node dies, and while it is down.
                let _ = watch(node, &devices, &told, stop);
                pause();
            }
        });
        Self { known, thread }
    }

    fn end(self) {
        self.thread.stop();
    }
}

fn watch(
    node: SocketAddr,
    devices: &[String],
    known: &std::sync::Mutex<Known>,
    stop: &Stop,
) -> Result<(), Error> {
    let mut client = Client::connect(node, &Options::v5(&fresh("clean-watcher")))?;
    for device in devices {
        client.subscribe(&[(&format!("$presence/clients/{device}"), 1)])?;
    }
    while !stop.is_requested() {
        match client.recv(Duration::from_secs(1)) {
            Ok(message) => {
                let event: Value = serde_json::from_slice(&message.payload).expect("JSON");
                let device = event["clientid"].as_str().expect("a client id").to_owned();
                known.lock().expect("no panic").insert(device, event["event"] == "connected");
            }
            // A node that is cut off or frozen does not answer.
            Err(Error::Timeout) => drop(client.ping()?),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Devices that come, go and take over from themselves on any node.
struct Devices {
    names: Vec<String>,
    connections: Vec<Option<Client>>,
    nodes: Vec<SocketAddr>,
}

impl Devices {
    /// One device does something, if its node lets it.
    fn act(&mut self, rng: &mut Rng) {
        let device = rng.below(DEVICES);
        match rng.below(4) {
            0 => self.leave(device),
            1 => drop(self.connections[device].take()),
            _ => drop(self.come(device, rng)),
        }
    }

    fn leave(&mut self, device: usize) {
        // The node may be gone.
        drop(self.connections[device].take().map(Client::disconnect));
    }

    fn come(&mut self, device: usize, rng: &mut Rng) -> Option<()> {
        let options = Options::v5(&self.names[device]);
        let options = if device.is_multiple_of(2) { options.persistent() } else { options };
        let node = *rng.pick(&self.nodes);
        self.connections[device] = Some(Client::connect(node, &options).ok()?);
        Some(())
    }
}

/// A busy node refuses clients for a moment.
fn connect(node: SocketAddr, options: &Options) -> Client {
    eventually("the node accepts a client", SOON, || Client::connect(node, options).ok())
}

/// As [`Cluster::wait_up`], on a machine that is busy with other tests.
fn wait_up(cluster: &mut Cluster, node: usize, up: bool) {
    let name = cluster.node(node).name.clone();
    eventually(&format!("{name} up: {up}"), Duration::from_secs(180), || {
        (cluster.status()?.member(&name)?.up == up).then_some(())
    });
}

fn cause(fault: Fault, cluster: &mut Cluster, devices: &mut Devices, rng: &mut Rng) {
    let victim = 1 + rng.below(3);
    let mut turmoil = |devices: &mut Devices| (0..6).for_each(|_| devices.act(rng));
    match fault {
        Fault::Kill => {
            cluster.kill9(victim);
            turmoil(devices);
            cluster.restart(victim);
        }
        Fault::CutOff => {
            cluster.links().isolate(victim);
            wait_up(cluster, victim, false);
            turmoil(devices);
            cluster.links().heal();
            wait_up(cluster, victim, true);
        }
        Fault::Freeze => {
            cluster.freeze(victim);
            wait_up(cluster, victim, false);
            cluster.thaw(victim);
            wait_up(cluster, victim, true);
            turmoil(devices);
        }
        Fault::RestartAll => {
            (1..=3).for_each(|node| cluster.kill9(node));
            cluster.start_all();
        }
        Fault::None => turmoil(devices),
    }
}

/// All that a persistent session has got, up to the last event of `last`: client id, event and incarnation, without
/// what came twice.
fn queued(node: SocketAddr, watcher: &Options, last: &str) -> Vec<(String, bool, u64)> {
    let mut client = connect(node, watcher);
    assert!(client.session_present, "{} was lost", watcher.client_id);
    let mut events = Vec::new();
    loop {
        let message =
            client.recv(SOON).unwrap_or_else(|e| panic!("{}: {e} after {events:?}", watcher.client_id));
        let event: Value = serde_json::from_slice(&message.payload).expect("JSON");
        let device = event["clientid"].as_str().expect("a client id").to_owned();
        if device == last {
            return events;
        }
        let incarnation = event["incarnation"].as_u64().expect("a number");
        let event = (device, event["event"] == "connected", incarnation);
        if !message.dup || !events.contains(&event) {
            events.push(event);
        }
    }
}

fn those_who_watch_know_the_truth(faults: &[Fault], seed: u64) {
    println!("{SEED_VARIABLE}={seed}, {} faults", faults.len());
    let mut rng = Rng::new(seed, 0);
    let mut cluster = Cluster::linked(PATIENT);
    let prefix = fresh("dev");
    let names: Vec<String> = (0..DEVICES).map(|n| format!("{prefix}-{n}")).collect();
    let last = fresh("last");
    // They are away while it happens.
    let persistent: Vec<Options> = (1..=3)
        .map(|node| {
            let options = Options::v5(&fresh("persistent-watcher")).persistent();
            let mut client = connect(cluster.mqtt(node), &options);
            client.subscribe(&[("$presence/clients/+", 1)]).expect("SUBACK");
            client.disconnect().expect("disconnects");
            options
        })
        .collect();
    let clean: Vec<Watcher> = (1..=3).map(|node| Watcher::start(cluster.mqtt(node), &names)).collect();
    let connections = (0..DEVICES).map(|_| None).collect();
    let mut devices = Devices { names: names.clone(), connections, nodes: cluster.mqtt_all() };
    for (n, fault) in faults.iter().enumerate() {
        println!("{n}: {fault:?}");
        (0..4).for_each(|_| devices.act(&mut rng));
        cause(*fault, &mut cluster, &mut devices, &mut rng);
    }

    let mut truth = Known::new();
    for (device, name) in names.iter().enumerate() {
        let online = !device.is_multiple_of(3);
        if online {
            eventually("the device connects", SOON, || devices.come(device, &mut rng));
        } else {
            devices.leave(device);
        }
        truth.insert(name.clone(), online);
    }
    for (node, watcher) in (1..).zip(&clean) {
        let knows = || (*watcher.known.lock().expect("no panic") == truth).then_some(());
        if within(SOON, knows).is_none() {
            panic!("the watcher on n{node} thinks {:?}, the truth is {truth:?}", watcher.known.lock());
        }
    }
    drop(connect(cluster.mqtt(1), &Options::v5(&last)));

    let mut first: Option<Vec<_>> = None;
    for (node, watcher) in (1..=3).zip(&persistent) {
        let all = queued(cluster.mqtt(node), watcher, &last);
        let of_devices: Vec<_> = all.into_iter().filter(|(client, ..)| client.starts_with(&prefix)).collect();
        for name in &names {
            let own: Vec<_> = of_devices.iter().filter(|(client, ..)| client == name).collect();
            for (at, (_, connected, incarnation)) in own.iter().enumerate() {
                assert_eq!(*connected, at % 2 == 0, "{name} comes and goes in turns: {own:?}");
                let before = own[..at].last().map_or(0, |(_, _, before)| *before);
                let is_next = if *connected { *incarnation > before } else { *incarnation == before };
                assert!(is_next, "{name}: {own:?}");
            }
            assert_eq!(own.last().is_some_and(|(_, connected, _)| *connected), truth[name], "{name}");
        }
        println!("{} events", of_devices.len());
        let expected = first.get_or_insert_with(|| of_devices.clone());
        assert_eq!(*expected, of_devices, "all sessions get the events in one order");
    }
    clean.into_iter().for_each(Watcher::end);
}

fn seed() -> u64 {
    std::env::var(SEED_VARIABLE).map_or(SEED, |seed| seed.parse().expect("a number"))
}

#[test]
fn presence_is_the_truth_after_each_kind_of_fault() {
    those_who_watch_know_the_truth(&FAULTS, seed());
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "release: takes minutes"]
    fn presence_is_the_truth_after_100_faults() {
        let mut rng = Rng::new(seed(), 1);
        let faults: Vec<Fault> = (0..100).map(|_| *rng.pick(&FAULTS)).collect();
        those_who_watch_know_the_truth(&faults, seed());
    }
}

const ONE_PER_KIND: &str = r#"
[clients]
device_kinds = ["web=web-*", "phone=ios-*"]
devices_per_user = "one_per_kind"
replaced_topic = "/e/acme/notice/u/${username}"
replaced_payload = '${time_u32}\x28'
"#;

#[test]
fn a_user_has_one_connection_per_kind_of_device() {
    let mut cluster = Cluster::start_with(3, &format!("{PATIENT}{ONE_PER_KIND}"));
    let put = |path: &str, body: Value| {
        let answer = http::put(cluster.api(1), path, &body.to_string()).expect("an answer");
        assert_eq!(answer.0, 200, "{path}: {}", answer.1);
    };
    for user in ["ann", "ben"] {
        put(&format!("/api/v1/users/{user}"), json!({ "password_hash": CHEAP }));
    }
    put("/api/v1/rules", json!({ "rules": ["allow any # $presence/#"] }));
    let log_in = |node: usize, client: &str, user: &str| {
        connect(cluster.mqtt(node), &Options::v5(client).user(user, "password"))
    };
    let mut watcher = log_in(3, "watcher", "ben");
    watcher.subscribe(&[("$presence/users/ann", 1)]).expect("SUBACK");
    let mut learns = |expected: &str| {
        let message = watcher.recv(SOON).expect("a message").text();
        assert!(
            message.starts_with(&format!(r#"{{"username":"ann",{expected},"incarnation":"#)),
            "{message}"
        );
    };
    learns(r#""online":false,"devices":[]"#);
    let mut first = log_in(1, "web-1", "ann");
    learns(r#""online":true,"devices":["web"]"#);
    let _phone = log_in(2, "ios-1", "ann");
    learns(r#""online":true,"devices":["phone","web"]"#);
    let _other = log_in(2, "web-9", "ben");
    let second = log_in(2, "web-2", "ann");
    let notice = first.recv(SOON).expect("the notice");
    assert_eq!((notice.topic.as_str(), notice.qos), ("/e/acme/notice/u/ann", 0));
    assert_eq!((notice.payload.len(), notice.payload[4]), (5, 0x28));
    let ending = first.packet(SOON);
    assert!(matches!(ending, Ok(Packet::Disconnect { code: 0x8e, .. })), "{ending:?}");

    let shown = run_json(cluster.api(3), &["users", "presence", "ann"], "");
    let presence: Value = serde_json::from_str(&shown.stdout).expect("JSON");
    assert_eq!(presence["devices"], json!(["phone", "web"]));
    let clients = presence["clients"].as_array().expect("a list").iter();
    let clients: Vec<_> =
        clients.map(|client| (client["clientid"].as_str(), client["node"].as_str())).collect();
    assert_eq!(clients, [(Some("ios-1"), Some("n2")), (Some("web-2"), Some("n2"))]);

    second.disconnect().expect("disconnects");
    learns(r#""online":true,"devices":["phone"]"#);
    cluster.kill9(2);
    learns(r#""online":false,"devices":[]"#);
}
