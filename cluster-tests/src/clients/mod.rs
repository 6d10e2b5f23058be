//! Third-party clients, unmodified. Each runs the same [scenario](scenario::play) against a cluster, with each version
//! of MQTT over each transport.

mod driver;
mod failover;
mod message;
mod scenario;
mod table;
pub mod workers;

use std::fmt;
use std::path::Path;
use std::process::Command;

use crate::cluster::Cluster;
use crate::tools;

pub use driver::Driver;
pub use failover::failover;
pub use table::{Row, table};

/// How a client reaches a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Tcp,
    Tls,
    Ws,
    Wss,
}

/// All transports of a node, in the order of the table.
pub const TRANSPORTS: [Transport; 4] = [Transport::Tcp, Transport::Tls, Transport::Ws, Transport::Wss];

impl Transport {
    fn url(self, cluster: &Cluster, i: usize) -> String {
        match self {
            Transport::Tcp => format!("mqtt://{}", cluster.mqtt(i)),
            Transport::Tls => format!("mqtts://{}", cluster.tls(i)),
            Transport::Ws => format!("ws://{}/mqtt", cluster.ws(i)),
            Transport::Wss => format!("wss://{}/mqtt", cluster.wss(i)),
        }
    }
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Transport::Tcp => "tcp",
            Transport::Tls => "tls",
            Transport::Ws => "ws",
            Transport::Wss => "wss",
        })
    }
}

/// A version of MQTT that all these clients support.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    V311,
    V5,
}

pub const VERSIONS: [Version; 2] = [Version::V311, Version::V5];

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Version::V311 => "3.1.1",
            Version::V5 => "5.0",
        })
    }
}

/// What a client cannot do by design, so that the test skips it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingFeature {
    Transport(Transport),
    /// It cannot set subscription identifiers or does not show them.
    Identifiers,
    /// It may drop messages that arrive together with CONNACK.
    Missed,
    /// It cannot tell which of two overlapping subscriptions a message is for.
    Overlap,
}

/// A client and how its driver is started.
pub struct Client {
    pub name: &'static str,
    program: fn() -> Command,
    /// Prints the version of the library that implements this version of MQTT.
    version: fn(Version) -> Command,
    lacks: &'static [(MissingFeature, &'static str)],
}

/// The rows of the table.
pub const CLIENTS: [Client; 12] = [
    Client {
        name: "mosquitto_pub, mosquitto_sub",
        program: || python("mosquitto"),
        version: |_| package_of("mosquitto-clients"),
        lacks: &[
            (MissingFeature::Transport(Transport::Ws), NO_WS_MOSQUITTO),
            (MissingFeature::Transport(Transport::Wss), NO_WS_MOSQUITTO),
            (MissingFeature::Overlap, NO_OVERLAP_MOSQUITTO),
        ],
    },
    Client {
        name: "Paho C",
        program: || Command::new(tools::tools_dir().join("paho-c-driver")),
        version: |_| package_of("libpaho-mqtt-dev"),
        lacks: &[],
    },
    Client {
        name: "paho-mqtt (Python)",
        program: || python("paho-mqtt"),
        version: |_| pip_version("paho-mqtt"),
        lacks: &[],
    },
    Client {
        name: "aiomqtt (Python)",
        program: || python("aiomqtt"),
        version: |_| pip_version("aiomqtt"),
        lacks: &[],
    },
    Client {
        name: "gmqtt (Python)",
        program: || python("gmqtt"),
        version: |_| pip_version("gmqtt"),
        lacks: &[
            (MissingFeature::Transport(Transport::Ws), NO_WS_GMQTT),
            (MissingFeature::Transport(Transport::Wss), NO_WS_GMQTT),
        ],
    },
    Client {
        name: "MQTT.js (Node.js)",
        program: || node("mqttjs"),
        version: |_| npm_version("mqtt"),
        lacks: &[],
    },
    Client {
        name: "MQTT.js (Chromium)",
        program: chromium,
        version: |_| package_of("chromium"),
        lacks: &[
            (MissingFeature::Transport(Transport::Tcp), NO_TCP_BROWSER),
            (MissingFeature::Transport(Transport::Tls), NO_TCP_BROWSER),
        ],
    },
    Client {
        name: "Node-RED",
        program: node_red,
        version: |_| npm_version("node-red"),
        lacks: &[
            (MissingFeature::Identifiers, NO_IDENTIFIERS_NODE_RED),
            (MissingFeature::Missed, NO_MISSED_NODE_RED),
        ],
    },
    Client { name: "rumqttc (Rust)", program: rumqttc, version: |_| rumqttc_version(), lacks: &[] },
    Client {
        name: "HiveMQ MQTT Client (Java)",
        program: || java("hivemq"),
        version: |_| jar_version("hivemq-mqtt-client"),
        lacks: &[
            (MissingFeature::Identifiers, NO_IDENTIFIERS_HIVEMQ),
            (MissingFeature::Overlap, NO_OVERLAP_HIVEMQ),
        ],
    },
    Client {
        name: "Paho Java",
        program: || java("paho"),
        version: |mqtt| match mqtt {
            Version::V311 => jar_version("org.eclipse.paho.client.mqttv3"),
            Version::V5 => jar_version("org.eclipse.paho.mqttv5.client"),
        },
        lacks: &[],
    },
    Client {
        name: "Paho Go",
        program: paho_go,
        version: |mqtt| match mqtt {
            Version::V311 => go_module_version("github.com/eclipse/paho.mqtt.golang"),
            Version::V5 => go_module_version("github.com/eclipse/paho.golang"),
        },
        lacks: &[],
    },
];

const NO_WS_MOSQUITTO: &str = "this version of the mosquitto clients does not support WebSocket";
const NO_OVERLAP_MOSQUITTO: &str = "mosquitto_sub gives all its subscriptions the same identifier";
const NO_WS_GMQTT: &str = "gmqtt does not support WebSocket";
const NO_TCP_BROWSER: &str = "browsers can only connect over WebSocket";
const NO_IDENTIFIERS_NODE_RED: &str =
    "Node-RED assigns subscription identifiers itself and does not expose them";
const NO_IDENTIFIERS_HIVEMQ: &str =
    "HiveMQ's client assigns subscription identifiers itself and does not expose them";
const NO_OVERLAP_HIVEMQ: &str =
    "HiveMQ's client passes every copy of a message to every matching subscription";
/// MQTT.js reports the connection in a later turn of the event loop than the one that reads CONNACK, and Node-RED
/// listens for messages only after that.
const NO_MISSED_NODE_RED: &str =
    "on connect, Node-RED drops queued messages that arrive together with CONNACK";

impl Client {
    /// Finds a client by name.
    ///
    /// # Panics
    /// When there is none.
    pub fn named(name: &str) -> &'static Client {
        CLIENTS.iter().find(|client| client.name == name).unwrap_or_else(|| panic!("no client {name}"))
    }

    /// Why it cannot do this; `None` if it can.
    pub fn lacks(&self, what: MissingFeature) -> Option<&'static str> {
        self.lacks.iter().find_map(|(lack, why)| (*lack == what).then_some(*why))
    }

    /// The reasons for steps that are skipped with this version.
    fn left_out(&self, version: Version) -> impl Iterator<Item = &'static str> {
        let left_out = move |lack| match lack {
            MissingFeature::Transport(_) => false,
            MissingFeature::Identifiers | MissingFeature::Overlap => version == Version::V5,
            MissingFeature::Missed => true,
        };
        self.lacks.iter().filter(move |(lack, _)| left_out(*lack)).map(|(_, why)| *why)
    }

    /// The version according to its package.
    pub fn version(&self, mqtt: Version) -> String {
        let output = (self.version)(mqtt).output().ok();
        let text = output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
        text.filter(|text| !text.is_empty()).unwrap_or_else(|| "not installed".into())
    }

    /// Runs the scenario over every transport that the client supports, in both versions.
    pub fn play_all(&self, cluster: &Cluster) -> Vec<Row> {
        VERSIONS.iter().map(|version| self.play_version(cluster, *version)).collect()
    }

    /// Runs the scenario over every transport that the client supports.
    pub fn play_version(&self, cluster: &Cluster, version: Version) -> Row {
        let cells = TRANSPORTS.iter().enumerate().map(|(i, transport)| {
            if let Some(why) = self.lacks(MissingFeature::Transport(*transport)) {
                return Cell::NotApplicable(why);
            }
            // Start each cell on another node.
            match scenario::play(cluster, self, version, *transport, i + version as usize) {
                Ok(()) => Cell::Ok,
                Err(error) => Cell::Failed(error),
            }
        });
        Row { client: self.name, version, cells: cells.collect() }
    }

    fn driver(&self, cluster: &Cluster) -> Result<Driver, String> {
        Driver::start((self.program)(), &cluster.ca_file())
    }
}

/// The result of one client over one transport.
#[derive(Debug, PartialEq, Eq)]
pub enum Cell {
    Ok,
    Failed(String),
    /// With the reason.
    NotApplicable(&'static str),
}

fn python(name: &str) -> Command {
    let mut command = tools::python();
    command.arg(tools::script(name).join("driver.py"));
    command
}

fn node(name: &str) -> Command {
    let mut command = tools::node();
    command.arg(tools::script(name).join("driver.mjs"));
    command
}

fn chromium() -> Command {
    let mut command = node("chromium");
    command.env("MQTTJS_BUNDLE", tools::tools_dir().join("mqttjs-bundle.mjs"));
    command
}

fn node_red() -> Command {
    let mut command = tools::node();
    command.arg(tools::tools_dir().join("node_modules/node-red/red.js"));
    command.arg("--settings").arg(tools::script("node-red").join("settings.js"));
    command
}

fn rumqttc() -> Command {
    Command::new(tools::built("rumqttc-driver"))
}

fn rumqttc_version() -> Command {
    let mut command = rumqttc();
    command.arg("--version");
    command
}

fn java(library: &str) -> Command {
    let mut command = jvm(&tools::tools_dir().join("java-clients"));
    command.args(["Driver", library]);
    command
}

/// A JVM with `classes` and the client libraries on its class path.
fn jvm(classes: &Path) -> Command {
    let jars = tools::tools_dir().join("java-clients/*");
    let mut command = Command::new("java");
    // The JVM lives for seconds, so the optimizing compiler would only take CPU time from the nodes.
    command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]);
    command.arg("-cp").arg(format!("{}:{}", classes.display(), jars.display()));
    command
}

/// Maven names a jar `ARTIFACT-VERSION.jar`.
fn jar_version(artifact: &str) -> Command {
    let mut command = Command::new("sh");
    command.current_dir(tools::tools_dir().join("java-clients"));
    command.args(["-c", r#"jar=$(ls "$0"-*.jar) && basename "${jar#"$0"-}" .jar"#, artifact]);
    command
}

fn paho_go() -> Command {
    Command::new(tools::tools_dir().join("paho-go-driver"))
}

fn go_module_version(module: &str) -> Command {
    let mut command = paho_go();
    command.args(["--version", module]);
    command
}

fn package_of(name: &str) -> Command {
    let mut command = Command::new("dpkg-query");
    command.args(["-W", "-f", "${Version}", name]);
    command
}

fn pip_version(name: &str) -> Command {
    let mut command = tools::python();
    command.args(["-c", "import sys, importlib.metadata as m; print(m.version(sys.argv[1]))", name]);
    command
}

fn npm_version(name: &str) -> Command {
    let mut command = tools::node();
    command.args(["-p", "require(process.argv[1] + '/package.json').version", name]);
    command
}
