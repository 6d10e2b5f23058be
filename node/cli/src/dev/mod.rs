//! `rookery dev`: a whole cluster on this machine, every node a process of its own.

mod folder;
mod form;
mod node;
mod ports;
mod settings;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use ::config::{Effective, Sources};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::mpsc;

use super::args::{DevArgs, Format};
use super::exit::{Exit, Failure};
use super::serve::stop_signal;
use super::{config, out};
use folder::Folder;
pub use folder::sockets;
use node::{Node, NodeExit};
use ports::Ports;

/// How long the nodes may take to stop before they are killed. That loses nothing that was acknowledged.
const STOP_GRACE: Duration = Duration::from_millis(300);
/// How long `--restart` waits before it starts a dead node. So a node that cannot start does not spin, and users
/// who killed it see the others declare it down.
const RESTART_DELAY: Duration = Duration::from_secs(3);

pub async fn run(args: DevArgs, format: Format) -> Result<(), Failure> {
    let (set, mut warnings) = settings::shared(&args.set, args.nodes);
    let wished = config::read(&Sources { file: None, assignments: set.clone() })?;
    warnings.extend(settings::ignored_variables(&wished));
    let stop = stop_signal()?;
    let folder = Folder::open(args.data_dir.as_deref())?;
    let (ports, _reservation) = ports::plan(&args, &folder.remembered_ports())?;
    folder.remember_ports(&ports)?;
    let (exits, exited) = mpsc::unbounded_channel();
    let nodes = ports.into_iter().map(Node::new).collect();
    let mut cluster = Cluster { nodes, exits, exited, folder, args, set, wished };
    // Report what every node would refuse once, before any of them starts.
    let first = config::read(&Sources { file: None, assignments: cluster.settings(0) })?;
    warnings.extend(first.warnings());
    if !cluster.args.host.is_loopback() && first.config().auth.allow_anonymous {
        warnings.push(format!(
            "anyone who can reach {} may publish and subscribe without logging in, unless you --set auth.required=true",
            cluster.args.host
        ));
    }
    for warning in warnings {
        out::say(&format!("warning: {}", out::escaped(&warning)));
    }
    config::check(&first)?;
    let result = tokio::select! {
        result = cluster.run(format) => result,
        () = stop => {
            out::say("stopping the nodes");
            Ok(())
        }
    };
    cluster.stop().await;
    result
}

struct Cluster {
    nodes: Vec<Node>,
    exits: mpsc::UnboundedSender<NodeExit>,
    exited: mpsc::UnboundedReceiver<NodeExit>,
    folder: Folder,
    args: DevArgs,
    /// Settings that all nodes share.
    set: Vec<String>,
    /// These settings, and those from the environment.
    wished: Effective,
}

impl Cluster {
    /// Returns only after a failure.
    async fn run(&mut self, format: Format) -> Result<(), Failure> {
        out::warn_if_unoptimized("the nodes are");
        out::say(&format!("data and logs are in {}", self.folder.path().display()));
        for index in 0..self.nodes.len() {
            self.start(index)?;
        }
        let ports = self.ports();
        tokio::select! {
            formed = form::form(&ports, &self.folder, self.args.timeout) => {
                formed.map_err(|failure| self.explain(failure))?;
            }
            Some(exit) = self.exited.recv() => return Err(self.exited_early(&exit)),
        }
        self.announce(format)?;
        self.watch().await
    }

    fn start(&mut self, index: usize) -> Result<(), Failure> {
        let settings = self.settings(index);
        self.nodes[index].start(index, &self.folder, &settings, self.exits.clone())
    }

    fn ports(&self) -> Vec<Ports> {
        self.nodes.iter().map(|node| node.ports.clone()).collect()
    }

    fn settings(&self, index: usize) -> Vec<String> {
        let ports = &self.nodes[index].ports;
        let mut settings =
            settings::of_node(ports, &self.folder.data_dir(&ports.name), self.args.host, &self.wished);
        settings.extend(settings::seeds(ports, &self.ports(), &self.wished));
        settings.extend(settings::of_flows(&self.folder.secrets_dir(), &self.wished));
        settings.extend(self.set.iter().cloned());
        settings
    }

    /// Reports nodes that die, and restarts them with `--restart`.
    async fn watch(&mut self) -> Result<(), Failure> {
        while let Some(exit) = self.exited.recv().await {
            let node = &mut self.nodes[exit.index];
            node.forget();
            let name = node.ports.name.clone();
            let stays = if self.args.restart { "" } else { "; use --restart to restart nodes automatically" };
            out::say(&format!("{name} (pid {}) exited: {}{stays}", exit.pid, exit.how));
            if self.args.restart {
                tokio::time::sleep(RESTART_DELAY).await;
                self.start(exit.index)?;
                let pid = self.nodes[exit.index].pid().unwrap_or_default();
                out::say(&format!("{name} restarted (pid {pid})"));
            } else if self.nodes.iter().all(|node| node.pid().is_none()) {
                out::say("all nodes have exited; press Ctrl-C to quit");
            }
        }
        Ok(())
    }

    fn announce(&self, format: Format) -> Result<(), Failure> {
        let format = if self.args.json { Format::Json } else { format };
        let address = |port: u16| format!("127.0.0.1:{port}");
        let host = match self.args.host {
            IpAddr::V4(host) if host.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(host) if host.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            host => host,
        };
        let for_clients = |port: u16| SocketAddr::new(host, port).to_string();
        let nodes = self.nodes.iter().map(|node| ReadyNode {
            name: node.ports.name.clone(),
            pid: node.pid().unwrap_or_default(),
            mqtt: for_clients(node.ports.mqtt),
            ws: for_clients(node.ports.ws),
            api: address(node.ports.api),
            peer: address(node.ports.peer),
        });
        let ready = Ready { nodes: nodes.collect() };
        out::show(format, &ready, |ready| {
            let rows = ready.nodes.iter().map(|n| {
                [
                    n.name.clone(),
                    n.pid.to_string(),
                    n.mqtt.clone(),
                    n.ws.clone(),
                    n.api.clone(),
                    n.peer.clone(),
                ]
            });
            out::table(["NAME", "PID", "MQTT", "WS", "API", "PEER"], rows)
        })?;
        if let (Format::Table, Some(first), Some(last)) = (format, ready.nodes.first(), ready.nodes.last()) {
            out::say(&format!(
                "\nDashboard: http://{}/\n\nThe cluster is ready. Try it from another terminal:\n  \
                 rookery mqtt sub --url mqtt://{} 'demo/#'\n  \
                 rookery mqtt pub --url mqtt://{} demo/hello world\n  \
                 rookery cluster status --api {}\nCtrl-C stops all nodes.",
                first.api, first.mqtt, last.mqtt, first.api
            ));
        }
        Ok(())
    }

    fn exited_early(&mut self, exit: &NodeExit) -> Failure {
        let node = &mut self.nodes[exit.index];
        node.forget();
        let log = self.folder.log_tail(&node.ports.name);
        let message = format!("{} exited before the cluster was ready: {}\n{log}", node.ports.name, exit.how);
        Failure::new(Exit::Error, message)
    }

    fn explain(&self, failure: Failure) -> Failure {
        let logs = self.nodes.iter().map(|node| {
            let name = &node.ports.name;
            format!("\nlast log lines from {name}:\n{}", self.folder.log_tail(name))
        });
        Failure::new(failure.exit, failure.message + &logs.collect::<String>())
    }

    /// Asks all nodes to stop, and soon kills those that still run: the last ones would wait in vain for a quorum.
    async fn stop(&mut self) {
        for node in &mut self.nodes {
            node.ask_to_stop();
        }
        let all_gone = async {
            while self.nodes.iter().any(|node| node.pid().is_some()) {
                let Some(exit) = self.exited.recv().await else { break };
                self.nodes[exit.index].forget();
            }
        };
        if tokio::time::timeout(STOP_GRACE, all_gone).await.is_ok() {
            return;
        }
        self.nodes.iter_mut().for_each(Node::kill);
        while self.nodes.iter().any(|node| node.pid().is_some()) {
            let Some(exit) = self.exited.recv().await else { break };
            self.nodes[exit.index].forget();
        }
    }
}

/// Printed when the cluster is ready. Field names are stable.
#[derive(Serialize, JsonSchema)]
pub(super) struct Ready {
    nodes: Vec<ReadyNode>,
}

#[derive(Serialize, JsonSchema)]
struct ReadyNode {
    name: String,
    pid: u32,
    mqtt: String,
    ws: String,
    api: String,
    peer: String,
}
