//! Starts the brokers that are compared. The others run with anonymous access, large queues, no Nagle delay and,
//! except for NATS and RabbitMQ, no persistence, as far as they have settings for that. Rookery runs with its defaults, disk and all.

use std::any::Any;
use std::cell::{RefCell, RefMut};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, Setup};
use cluster_tests::faults::SlowDisk;
use cluster_tests::mqtt::{Client, Options, Transport};
use cluster_tests::servers::{Sandbox, Server, find_program, listens};
use cluster_tests::tools::{repository, tools_dir};
use cluster_tests::{fresh, http, wait};

use super::rabbitmq;

/// NATS with its defaults, with which it acknowledges a message before it is on disk.
pub const NATS: &str = "NATS";
pub const NATS_FSYNC: &str = "NATS, fsync";

/// A running broker of one or more nodes. Dropping it kills them.
pub struct Broker {
    pub name: String,
    /// Any build or variant of Rookery, as opposed to a third-party broker.
    pub is_rookery: bool,
    pub pids: Vec<u32>,
    pub nodes: Vec<Transport>,
    pub _processes: Box<dyn Any>,
}

impl Broker {
    /// Starts Rookery. `transport` is an index into [`Cluster::transports`].
    pub fn rookery(name: &str, count: usize, transport: usize, setup: Setup) -> Self {
        let cluster = Cluster::set_up(count, setup).expect("plain processes work on every machine");
        let nodes = (1..=count).map(|i| cluster.transports(i)[transport]).collect();
        Broker {
            name: name.into(),
            is_rookery: true,
            pids: cluster.pids(),
            nodes,
            _processes: Box::new(RefCell::new(cluster)),
        }
    }

    /// The nodes, if this is Rookery.
    pub fn cluster(&self) -> Option<RefMut<'_, Cluster>> {
        self._processes.downcast_ref().map(RefCell::borrow_mut)
    }

    /// The index of the node that leads the Raft group with the QoS 1 messages. Only for the durable brokers.
    pub fn leader(&self) -> io::Result<usize> {
        if let Some(mut cluster) = self.cluster() {
            return Ok(cluster.leader() - 1);
        }
        if self.name == rabbitmq::NAME {
            // Any node leads the queues of the clients that subscribe on it.
            return Ok(0);
        }
        let monitor = self._processes.downcast_ref::<PeerProcesses>().map(|processes| processes.monitor);
        let leader = monitor.and_then(|monitor| wait::within(AGREE_TIMEOUT, || nats_leader(monitor)));
        leader.ok_or_else(|| io::Error::other("the leader is unknown"))
    }
}

struct PeerProcesses {
    /// The HTTP port of the first node, if the broker has one.
    monitor: SocketAddr,
    _servers: Vec<Server>,
}

fn nats_leader(monitor: SocketAddr) -> Option<usize> {
    let (_, body) = http::get(monitor, "/jsz?accounts=true&streams=true").ok()?;
    let info: serde_json::Value = serde_json::from_str(&body).ok()?;
    let streams = info["account_details"].as_array()?.iter().filter_map(|it| it["stream_detail"].as_array());
    let messages = streams.flatten().find(|stream| stream["name"] == "$MQTT_msgs")?;
    messages["cluster"]["leader"].as_str()?.strip_prefix('n')?.parse::<usize>().ok()?.checked_sub(1)
}

/// The name of a broker's column when its fsync calls are delayed.
pub fn on_slow_disk(name: &str) -> String {
    format!("{name}, slow disk")
}

/// How to start a third-party broker. Arguments and files may contain the placeholders of [`Peer::start`].
#[derive(Clone)]
pub struct Peer {
    pub name: String,
    pub nodes: usize,
    pub program: PathBuf,
    arguments: String,
    files: &'static [(&'static str, &'static str)],
    /// Replaces `{sync}`.
    sync: &'static str,
}

const MOSQUITTO: &str = "listener {port} 127.0.0.1
allow_anonymous true
persistence false
set_tcp_nodelay true
max_inflight_messages 128
max_queued_messages 100000
log_type error
";

const RUMQTTD: &str = r#"id = 0
[router]
id = 0
max_connections = 100000
max_outgoing_packet_count = 200
max_segment_size = 104857600
max_segment_count = 10
[v4.1]
name = "tcp"
listen = "127.0.0.1:{port}"
next_connection_delay_ms = 0
[v4.1.connections]
connection_timeout_ms = 60000
max_payload_size = 20480
max_inflight_count = 100
dynamic_filters = true
"#;

const FLASHMQ: &str = "log_level warning
log_file {folder}/flashmq.log
allow_anonymous true
max_qos_msg_pending_per_client 10000
listen {
    protocol mqtt
    port {port}
    inet_protocol ip4
    inet4_bind_address 127.0.0.1
    tcp_nodelay true
}
";

/// With the busy check, a node refuses clients while the machine is busy. The HTTP API of every node would listen on the
/// same port, on all addresses.
const RMQTT: &str = r#"node.id = {node}
node.busy.check_enable = false
rpc.server_addr = "127.0.0.1:{rpc_port}"
log.to = "off"
plugins.dir = "{folder}"
plugins.default_startups = ["rmqtt-cluster-raft"]
plugins.disabled_default_startups = ["rmqtt-http-api"]
listener.tcp.external.addr = "127.0.0.1:{port}"
listener.tcp.external.allow_anonymous = true
listener.tcp.external.nodelay = true
listener.tcp.external.max_inflight = 128
listener.tcp.external.max_mqueue_len = 100000
"#;

/// Without a named leader, nodes that start together form a cluster each.
const RMQTT_RAFT: &str = r#"laddr = "127.0.0.1:{raft_port}"
node_grpc_addrs = {rpc_addresses}
raft_peer_addrs = {raft_addresses}
leader_id = 1
"#;

/// Its MQTT sessions and QoS 1 messages are in JetStream, with three replicas.
const NATS_CONF: &str = r#"server_name: n{node}
listen: "127.0.0.1:{rpc_port}"
log_file: "{folder}/nats.log"
http: "127.0.0.1:{http_port}"
jetstream { store_dir: "{folder}/data"{sync} }
cluster { name: bench, listen: "127.0.0.1:{raft_port}", routes: {routes} }
mqtt { listen: "127.0.0.1:{port}", stream_replicas: 3, max_ack_pending: 1024 }
"#;

/// NATS listens before JetStream has a leader. A client that connects earlier is refused only after seconds.
fn wait_for_jetstream(mqtt: SocketAddr, monitor: SocketAddr) {
    wait::eventually("NATS keeps sessions", AGREE_TIMEOUT, || {
        let is_healthy = http::get(monitor, "/healthz").is_ok_and(|(status, _)| status == 200);
        (is_healthy && keeps_sessions(mqtt)).then_some(())
    });
}

fn keeps_sessions(address: SocketAddr) -> bool {
    let name = fresh("ready");
    let client = Client::connect(address, &Options::v311(&name));
    client.and_then(|mut client| client.subscribe(&[(&name, 1)])).is_ok_and(|codes| codes == [1])
}

impl Peer {
    /// Parses `NAME` or `NAME=PROGRAM` for a known broker, and `NAME=COMMAND` for any other. A bare name prefers the
    /// current release that `scripts/test-tools` installs to the system's.
    pub fn parse(text: &str) -> io::Result<Self> {
        let (name, command) = text.split_once('=').unwrap_or((text, text));
        let (path, arguments) = command.split_once(' ').unwrap_or((command, ""));
        let (name, nodes, arguments, files): (_, _, _, &[_]) = match name {
            "mosquitto" => (name, 1, "-c {folder}/conf", &[("conf", MOSQUITTO)]),
            "rumqttd" => (name, 1, "-c {folder}/conf.toml", &[("conf.toml", RUMQTTD)]),
            "flashmq" => ("FlashMQ", 1, "-c {folder}/conf", &[("conf", FLASHMQ)]),
            "rmqttd" => (
                "RMQTT",
                3,
                "-f {folder}/rmqtt.toml",
                &[("rmqtt.toml", RMQTT), ("rmqtt-cluster-raft.toml", RMQTT_RAFT)],
            ),
            "nats-server" => (NATS, 3, "-c {folder}/conf", &[("conf", NATS_CONF)]),
            "rabbitmq-server" => (rabbitmq::NAME, 3, "", &[]),
            _ => (name, 1, arguments, &[]),
        };
        let installed = || {
            // If this fails, it has said why, and the system's version stands in.
            let _ = Command::new(repository().join("scripts/test-tools")).args(["peer", path]).status();
            let folders = ["bin", "mosquitto/usr/sbin", "rabbitmq/bin"]
                .map(|folder| tools_dir().join(folder).join(path));
            folders.into_iter().find(|program| program.is_file()).or_else(|| find_program(path))
        };
        let program = if path.contains('/') { Path::new(path).canonicalize().ok() } else { installed() };
        let program = program.ok_or_else(|| io::Error::other(format!("there is no program {path}")))?;
        Ok(Peer { name: name.into(), nodes, program, arguments: arguments.into(), files, sync: "" })
    }

    /// NATS, configured to fsync before it acknowledges.
    pub fn with_fsync(&self) -> Self {
        Peer { name: NATS_FSYNC.into(), sync: ", sync_interval: always", ..self.clone() }
    }

    pub fn on_slow_disk(&self, disk: &SlowDisk) -> io::Result<Self> {
        Ok(Peer { name: on_slow_disk(&self.name), program: disk.wrap(&self.program)?, ..self.clone() })
    }

    /// Whether it replicates persistent sessions and their messages to disk. It is compared only in that.
    pub fn is_durable(&self) -> bool {
        self.name.starts_with(NATS) || self.name == rabbitmq::NAME
    }

    fn rabbitmq_bin(&self) -> Option<&Path> {
        self.program.parent().filter(|_| self.name == rabbitmq::NAME)
    }

    /// Its name and version. mosquitto prints that for any unknown option; others ignore the option and serve.
    pub fn version(&self) -> io::Result<String> {
        if let Some(bin) = self.rabbitmq_bin() {
            return Ok(format!(
                "{} {}",
                self.name,
                rabbitmq::version(bin).as_deref().unwrap_or("of unknown version")
            ));
        }
        let output = Command::new("timeout").arg("2").arg(&self.program).arg("--version").output()?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let mut numbers = text.split(|c: char| !c.is_ascii_digit() && c != '.');
        let version = numbers.find(|number| number.split('.').filter(|part| !part.is_empty()).count() == 3);
        Ok(format!("{} {}", self.name, version.unwrap_or("of unknown version")))
    }

    pub fn start(&self) -> Broker {
        if let Some(bin) = self.rabbitmq_bin() {
            return rabbitmq::start(bin, self.nodes);
        }
        let mut sandboxes: Vec<Sandbox> = (0..self.nodes).map(|_| Sandbox::create()).collect();
        let addresses: Vec<_> =
            sandboxes.iter_mut().map(|sandbox| [(); 4].map(|()| sandbox.address())).collect();
        let list = |kind: usize| {
            format!(
                "{:?}",
                Vec::from_iter((1..).zip(&addresses).map(|(node, all)| format!("{node}@{}", all[kind])))
            )
        };
        // In parallel: a node may listen only once its cluster has formed.
        let start = |node: usize, sandbox: Sandbox| {
            let [mqtt, rpc, raft, http] = addresses[node];
            let placeholders = [
                ("{folder}", sandbox.path().display().to_string()),
                ("{node}", (node + 1).to_string()),
                ("{port}", mqtt.port().to_string()),
                ("{rpc_port}", rpc.port().to_string()),
                ("{raft_port}", raft.port().to_string()),
                ("{http_port}", http.port().to_string()),
                ("{sync}", self.sync.to_owned()),
                ("{rpc_addresses}", list(1)),
                ("{raft_addresses}", list(2)),
                (
                    "{routes}",
                    format!("{:?}", Vec::from_iter(addresses.iter().map(|all| format!("nats://{}", all[2])))),
                ),
            ];
            let fill = |text: &str| {
                placeholders.iter().fold(text.to_owned(), |text, (key, to)| text.replace(key, to))
            };
            for (name, text) in self.files {
                fs::write(sandbox.path().join(name), fill(text)).expect("written");
            }
            let mut command = sandbox.command(&self.program);
            command.args(self.arguments.split_whitespace().map(fill));
            Server::start(&self.name, sandbox, mqtt, command, listens)
        };
        let servers: Vec<Server> = std::thread::scope(|scope| {
            let spawn = |(node, sandbox)| scope.spawn(move || start(node, sandbox));
            let threads: Vec<_> = sandboxes.into_iter().enumerate().map(spawn).collect();
            threads.into_iter().map(|thread| thread.join().expect("the broker starts")).collect()
        });
        if self.is_durable() {
            addresses.iter().for_each(|[mqtt, .., monitor]| wait_for_jetstream(*mqtt, *monitor));
        }
        let (pids, nodes) =
            servers.iter().map(|server| (server.pid(), Transport::from(server.address))).unzip();
        let processes = PeerProcesses { monitor: addresses[0][3], _servers: servers };
        Broker { name: self.name.clone(), is_rookery: false, pids, nodes, _processes: Box::new(processes) }
    }
}
