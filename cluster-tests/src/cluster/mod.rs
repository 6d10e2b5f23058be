//! A cluster of real processes on this machine.

pub mod cli;
mod node;
pub mod threads;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;

pub use cli::{CommandOutput, Status, binary, rookery};
pub use node::Node;
pub use test_servers::{PortBlock, Ports, pause, signal};

use crate::faults::{Container, ContainerLimits, Links, Namespaces, SmallDisk};
use crate::mqtt::{Client, Transport};
use crate::wait::eventually;
use crate::{http, tls};

/// Time for the cluster to agree on something, such as an election or a membership change.
pub const AGREE_TIMEOUT: Duration = Duration::from_secs(30);
/// Keys of `[cluster]` (put them first) with longer time-outs, so that a busy machine does not cause elections.
pub const PATIENT: &str = "election_min_ms = 1000\nelection_max_ms = 2000\nfailover_promise_ms = 10000\n";

/// The variable with the secret that lets nodes join on their own.
pub const JOIN_SECRET: &str = "ROOKERY__CLUSTER__JOIN_SECRET";

/// A cluster; its nodes are numbered from 1 and named `n1`, `n2`, ….
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    ports: PortBlock,
    links: Option<Links>,
    disks: Vec<SmallDisk>,
    containers: Vec<Container>,
    namespaces: Option<Namespaces>,
    frozen: BTreeSet<usize>,
    dir: Option<TempDir>,
}

/// Options of a cluster beyond the number of nodes.
#[derive(Debug, Default)]
pub struct Setup {
    /// More configuration for every node, as TOML: keys of `[cluster]`, then other tables.
    pub toml: String,
    /// Tables for single nodes, which follow `toml`.
    pub node_toml: Vec<String>,
    /// Lines of configuration for both encrypted listeners of every node.
    pub encrypted: String,
    /// Puts links between the nodes that can be cut and slowed down.
    pub linked: bool,
    /// Gives each node its own disk of this size.
    pub disk_bytes: Option<u64>,
    /// Gives each node its own memory cgroup and volume.
    pub container: Option<ContainerLimits>,
    /// Puts each node into its own network namespace.
    pub namespaces: Option<Namespaces>,
    /// Sets each node's server reference, so that clients can be redirected to it.
    pub referring: bool,
    /// The binary that the nodes start with, instead of the one under test.
    pub binary: Option<PathBuf>,
    /// `KEY=VALUE` for `--set` of every node.
    pub settings: Vec<String>,
    /// An existing directory for the nodes' logs, which then outlive the cluster.
    pub log_dir: Option<PathBuf>,
}

impl Cluster {
    /// Starts `count` nodes that serve. The first one forms the cluster, the others join by token.
    pub fn start(count: usize) -> Self {
        Cluster::start_with(count, "")
    }

    /// Like [`start`](Self::start), with more configuration for every node, as TOML.
    pub fn start_with(count: usize, toml: &str) -> Self {
        Cluster::spawned(count, toml).formed()
    }

    /// Like [`start`](Self::start), with other options.
    ///
    /// # Errors
    /// Why this machine does not support them.
    pub fn set_up(count: usize, setup: Setup) -> Result<Self, String> {
        Cluster::prepared(count, setup).map(Cluster::formed)
    }

    /// Three nodes with links between them.
    pub fn linked(toml: &str) -> Self {
        let setup = Setup { toml: toml.into(), linked: true, ..Setup::default() };
        Cluster::set_up(3, setup).expect("links work on every machine")
    }

    /// See [`cli::allow_everything`].
    #[must_use]
    pub fn with_open_topics(self) -> Self {
        cli::allow_everything(self.api(1));
        self
    }

    /// Joins the nodes to one cluster.
    fn formed(mut self) -> Self {
        let count = self.len();
        self.at(1, |cluster| {
            cli::init(cluster.api(1));
            cluster.node(1).wait_ready();
        });
        let token = self.at(1, |cluster| cli::token(cluster.api(1)));
        let seed = self.node(1).peer();
        if self.namespaces.is_some() {
            for i in 2..=count {
                self.at(i, |cluster| cli::join(cluster.api(i), seed, &token));
            }
        } else {
            // In parallel: a join waits until its node serves.
            let token = &token;
            std::thread::scope(|scope| {
                for api in (2..=count).map(|i| self.api(i)) {
                    scope.spawn(move || cli::join(api, seed, token));
                }
            });
        }
        for i in 1..=count {
            self.at(i, |cluster| cluster.node(i).wait_ready());
        }
        self
    }

    /// Starts processes that are not in a cluster yet.
    pub fn spawned(count: usize, toml: &str) -> Self {
        let setup = Setup { toml: toml.into(), ..Setup::default() };
        Cluster::prepared(count, setup).expect("plain processes work on every machine")
    }

    /// Nodes that are not started yet, configured to form a cluster on their own; the first `founders` of them are the
    /// seeds. Their peer ports listen on all addresses.
    pub fn forming(count: usize, founders: usize) -> Self {
        let laid_out = Cluster::laid_out(count, Setup::default());
        let mut cluster = laid_out.expect("plain processes work on every machine");
        let seeds: Vec<String> =
            cluster.nodes[..founders].iter().map(|node| node.peer().to_string()).collect();
        for node in &mut cluster.nodes {
            node.advertise(node.ports.peer);
            node.ports.peer.set_ip(Ipv4Addr::UNSPECIFIED.into());
            node.configure(&format!("seeds = {seeds:?}\nexpect = {founders}"));
            node.set_variable(JOIN_SECRET, &"of-this-test".repeat(3));
        }
        cluster
    }

    fn prepared(count: usize, setup: Setup) -> Result<Self, String> {
        let mut cluster = Cluster::laid_out(count, setup)?;
        for i in 1..=count {
            cluster.at(i, |cluster| cluster.node(i).spawn());
        }
        for i in 1..=count {
            cluster.at(i, |cluster| cluster.node(i).wait_live());
        }
        Ok(cluster)
    }

    /// Configures nodes without starting them.
    fn laid_out(count: usize, setup: Setup) -> Result<Self, String> {
        let dir = tempfile::Builder::new().prefix("rookery-test-").tempdir().expect("a temporary directory");
        let mut ports = PortBlock::reserve();
        let mut nodes: Vec<Node> = (1..=count)
            .map(|i| {
                let mut node = Node::new(&format!("n{i}"), dir.path(), ports.node());
                node.configure(&setup.toml);
                if let Some(own) = setup.node_toml.get(i - 1) {
                    node.configure(own);
                }
                node.configure_tls(&setup.encrypted);
                node.settings.clone_from(&setup.settings);
                node.log_dir.clone_from(&setup.log_dir);
                if let Some(binary) = &setup.binary {
                    node.set_binary(binary);
                }
                if setup.referring {
                    let reference = node.ports.mqtt.to_string();
                    node.set_variable("ROOKERY__NODE__SERVER_REFERENCE", &reference);
                }
                node
            })
            .collect();
        let disks = match setup.disk_bytes {
            Some(bytes) => {
                let mounted = nodes.iter().map(|node| SmallDisk::mount(&node.data_dir(), bytes));
                mounted.collect::<Result<_, _>>()?
            }
            None => Vec::new(),
        };
        let mut containers = Vec::new();
        if let Some(limits) = setup.container {
            for node in &mut nodes {
                let container = Container::create(&node.data_dir(), limits)?;
                node.cgroups = container.cgroups();
                containers.push(container);
            }
        }
        let links = setup.linked.then(|| {
            let fronts: Vec<_> = nodes.iter().map(|node| (ports.address(), node.ports.peer)).collect();
            Links::start(dir.path(), &fronts)
        });
        for (i, node) in (1..).zip(&mut nodes) {
            if let Some(links) = &links {
                node.advertise(links.front(i));
            }
            if let Some(namespaces) = &setup.namespaces {
                node.ports.peer.set_ip(namespaces.address(i).into());
            }
        }
        let namespaces = setup.namespaces;
        Ok(Cluster {
            nodes,
            ports,
            links,
            disks,
            containers,
            namespaces,
            frozen: BTreeSet::new(),
            dir: Some(dir),
        })
    }

    /// Runs `work` in the network namespace of node `i`, if the cluster has namespaces. Only from there can the node be
    /// reached.
    pub fn at<T: Send>(&mut self, i: usize, work: impl FnOnce(&mut Self) -> T + Send) -> T {
        match self.namespaces.take() {
            None => work(self),
            Some(namespaces) => {
                let done = namespaces.enter(i, || work(self));
                self.namespaces = Some(namespaces);
                done
            }
        }
    }

    /// The links between the nodes of a [`linked`](Self::linked) cluster.
    ///
    /// # Panics
    /// When the cluster has none.
    pub fn links(&self) -> &Links {
        self.links.as_ref().expect("a cluster with links")
    }

    /// # Panics
    /// When the cluster has no namespaces.
    pub fn namespaces(&self) -> &Namespaces {
        self.namespaces.as_ref().expect("a cluster with namespaces")
    }

    /// The disk of node `i`.
    ///
    /// # Panics
    /// When the nodes have no disks of their own.
    pub fn disk(&self, i: usize) -> &SmallDisk {
        &self.disks[i - 1]
    }

    /// # Panics
    /// When the nodes have no containers.
    pub fn container(&self, i: usize) -> &Container {
        &self.containers[i - 1]
    }

    /// Starts another process that is not in a cluster, and returns its number.
    pub fn spawn_another(&mut self) -> usize {
        let node = self.next_node();
        self.spawn(node)
    }

    /// Like [`spawn_another`](Self::spawn_another), with the binary, `--set` options and log directory of node `i`.
    pub fn spawn_like(&mut self, i: usize) -> usize {
        let mut node = self.next_node();
        node.copy_setup(self.node(i));
        self.spawn(node)
    }

    fn next_node(&mut self) -> Node {
        let name = format!("n{}", self.nodes.len() + 1);
        let ports = self.ports.node();
        Node::new(&name, self.path(), ports)
    }

    fn spawn(&mut self, mut node: Node) -> usize {
        node.spawn();
        node.wait_live();
        self.nodes.push(node);
        self.nodes.len()
    }

    /// Starts another node, joins it through node `via` and waits until it serves. Returns its number.
    pub fn add(&mut self, via: usize) -> usize {
        let i = self.spawn_another();
        let token = cli::token(self.api(via));
        cli::join(self.api(i), self.node(via).peer(), &token);
        self.node(i).wait_ready();
        i
    }

    /// The directory with data and logs of the nodes.
    pub fn path(&self) -> &Path {
        self.dir.as_ref().map(TempDir::path).expect("the directory exists until the cluster is dropped")
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Whether all nodes serve.
    pub fn is_ready(&self) -> bool {
        self.nodes.iter().all(|node| node.answers("/readyz"))
    }

    pub fn node(&mut self, i: usize) -> &mut Node {
        &mut self.nodes[i - 1]
    }

    pub fn pid(&self, i: usize) -> u32 {
        self.nodes[i - 1].pid()
    }

    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(Node::pid).collect()
    }

    pub fn mqtt(&self, i: usize) -> SocketAddr {
        self.nodes[i - 1].ports.mqtt
    }

    pub fn mqtt_all(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.ports.mqtt).collect()
    }

    pub fn ws(&self, i: usize) -> SocketAddr {
        self.nodes[i - 1].ports.ws
    }

    pub fn tls(&self, i: usize) -> SocketAddr {
        self.nodes[i - 1].ports.tls
    }

    pub fn wss(&self, i: usize) -> SocketAddr {
        self.nodes[i - 1].ports.wss
    }

    pub fn transports(&self, i: usize) -> [Transport; 4] {
        [
            Transport::Tcp(self.mqtt(i)),
            Transport::Ws(self.ws(i)),
            Transport::Tls(self.tls(i)),
            Transport::Wss(self.wss(i)),
        ]
    }

    /// The CA that signed the nodes' certificates, PEM.
    pub fn ca_file(&self) -> PathBuf {
        self.path().join(tls::CA_FILE)
    }

    pub fn api(&self, i: usize) -> SocketAddr {
        self.nodes[i - 1].ports.api
    }

    /// The cluster as reported by the first running node that knows a leader; if none does, by the first that answers.
    pub fn status(&mut self) -> Option<Status> {
        let mut first = None;
        // Skip frozen nodes: they would run into the time-out.
        for i in (1..=self.len()).filter(|i| !self.frozen.contains(i)).collect::<Vec<_>>() {
            let status = self.status_of(i);
            if status.as_ref().is_some_and(|status| status.leader.is_some()) {
                return status;
            }
            first = first.or(status);
        }
        first
    }

    /// The cluster as node `i` reports it, if that node runs and can.
    pub fn status_of(&mut self, i: usize) -> Option<Status> {
        self.at(i, |cluster| cluster.node(i).running().then(|| cli::status(cluster.api(i))).flatten())
    }

    /// Waits for a running leader and returns its number.
    pub fn leader(&mut self) -> usize {
        eventually("a leader", AGREE_TIMEOUT, || {
            let name = self.status()?.leader?;
            let i = 1 + self.nodes.iter().position(|node| node.name == name)?;
            self.node(i).running().then_some(i)
        })
    }

    /// A running node that is neither the leader nor in `but`.
    pub fn follower(&mut self, but: &[usize]) -> usize {
        let leader = self.leader();
        let found = (1..=self.len()).find(|i| *i != leader && !but.contains(i) && self.node(*i).running());
        found.expect("a running follower")
    }

    /// The value of a metric on one node, summed over its labels; 0 without a sample.
    pub fn metric(&self, i: usize, name: &str) -> f64 {
        let (status, text) = http::get(self.api(i), "/metrics").expect("/metrics answers");
        assert_eq!(status, 200, "/metrics of n{i}");
        http::metric(&text, name).unwrap_or(0.0)
    }

    /// Waits until node `i` reports `count` queued messages for the persistent session `id`, and so has applied the
    /// client's acknowledgements of all others. Meanwhile, `client` completes its QoS 2 handshakes.
    ///
    /// Acknowledgements are batched before they are proposed, so a crash or a takeover that precedes their commit
    /// causes redeliveries. [`Client::disconnect`] also waits for the commit.
    #[track_caller]
    pub fn wait_queued(&self, i: usize, client: &mut Client, id: &str, count: usize, timeout: Duration) {
        eventually(&format!("{count} queued messages for {id}"), timeout, || {
            client.ping().expect("connected");
            let (_, body) = http::get(self.api(i), &format!("/api/v1/clients/{id}")).ok()?;
            let session: serde_json::Value = serde_json::from_str(&body).ok()?;
            (session["queued"] == count).then_some(())
        });
    }

    pub fn kill9(&mut self, i: usize) {
        self.node(i).kill9();
        self.frozen.remove(&i);
    }

    /// Starts a node again with its data, and waits until it serves.
    pub fn restart(&mut self, i: usize) {
        self.node(i).spawn();
        self.node(i).wait_ready();
    }

    /// Like [`restart`](Self::restart), but on other ports.
    pub fn restart_elsewhere(&mut self, i: usize) {
        let ports = self.ports.node();
        self.node(i).ports = ports;
        self.restart(i);
    }

    /// Stops the process with SIGSTOP.
    pub fn freeze(&mut self, i: usize) {
        self.node(i).pause();
        self.frozen.insert(i);
    }

    /// Continues the process with SIGCONT.
    pub fn thaw(&mut self, i: usize) {
        self.node(i).signal("CONT");
        self.frozen.remove(&i);
    }

    /// Sends SIGTERM to all nodes and waits until they have exited.
    pub fn stop_all(&mut self) {
        let running: Vec<&mut Node> =
            self.nodes.iter_mut().filter_map(|n| n.running().then_some(n)).collect();
        running.iter().for_each(|node| node.signal("TERM"));
        for node in running {
            node.wait_exit();
        }
    }

    /// Starts all nodes that are down, together: a single one would have no quorum.
    pub fn start_all(&mut self) {
        for node in &mut self.nodes {
            if !node.running() {
                node.spawn();
            }
        }
        self.nodes.iter_mut().for_each(Node::wait_ready);
    }

    /// Prints the ends of the logs, and keeps the directory when the cluster is dropped. A panic does this by itself.
    pub fn keep_logs(&mut self) {
        for node in &self.nodes {
            eprintln!("---- end of the log of {} ({})", node.name, node.log_file().display());
            eprintln!("{}", node.log_tail());
        }
        if let Some(path) = self.dir.take().map(TempDir::keep) {
            eprintln!("---- data and logs are kept in {}", path.display());
        }
    }

    /// Waits until the cluster reports this node as up (or down).
    pub fn wait_up(&mut self, i: usize, up: bool) {
        let name = self.node(i).name.clone();
        let what = format!("{name} up: {up}");
        eventually(&what, AGREE_TIMEOUT, || {
            let status = self.status()?;
            (status.member(&name).is_some_and(|member| member.up) == up).then_some(())
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            node.kill9();
        }
        if std::thread::panicking() {
            self.keep_logs();
            print_rerun_command();
        }
    }
}

/// Prints how to run the current test alone, unless `scripts/test` runs it and will say so itself.
fn print_rerun_command() {
    if std::env::var_os("ROOKERY_TEST_COMMAND").is_some() {
        return;
    }
    let Ok(package) = std::env::var("CARGO_PKG_NAME") else { return };
    let thread = std::thread::current();
    let test = thread.name().unwrap_or_default();
    eprintln!(
        "---- again: cargo test -p {package} --test cluster -- --include-ignored --exact {test} --nocapture"
    );
}
