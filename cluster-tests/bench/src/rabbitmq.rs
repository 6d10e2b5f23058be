//! A RabbitMQ cluster whose persistent sessions are quorum queues, which also sync on a quorum before the PUBACK.

use std::path::Path;
use std::process::Command;

use cluster_tests::mqtt::Transport;
use cluster_tests::servers::{Sandbox, Server, listens};

use super::brokers::Broker;

pub const NAME: &str = "RabbitMQ";

/// A queue's leader is on the node where its client has subscribed.
const CONFIG: &str = "listeners.tcp = none
distribution.listener.interface = 127.0.0.1
cluster_formation.peer_discovery_backend = classic_config
queue_leader_locator = client-local
mqtt.durable_queue_type = quorum
mqtt.prefetch = 1024
mqtt.tcp_listen_options.nodelay = true
log.console.level = warning
";

/// `bin` has the programs of RabbitMQ and Erlang, as in a conda environment.
pub fn start(bin: &Path, count: usize) -> Broker {
    // Otherwise the first node would leave a port mapper behind, as a daemon on all addresses.
    let mut home = Sandbox::create();
    let (address, mut command) = (home.address(), home.command(&bin.join("epmd")));
    command.args(["-address", "127.0.0.1", "-port", &address.port().to_string()]);
    let epmd = Server::start("epmd", home, address, command, listens);
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap_or_default());
    let command = |sandbox: &Sandbox, program: &str| -> Command {
        let mut command = sandbox.command(&bin.join(program));
        command
            .env("PATH", &path)
            .env("HOME", epmd.sandbox.path())
            .env("ERL_EPMD_PORT", address.port().to_string());
        command.env("RABBITMQ_CTL_ERL_ARGS", "-kernel inet_dist_use_interface {127,0,0,1}");
        command
    };
    let start_node = |node: usize| {
        let mut sandbox = Sandbox::create();
        let (mqtt, distribution) = (sandbox.address(), sandbox.address());
        let seeds =
            (1..=node).map(|i| format!("cluster_formation.classic_config.nodes.{i} = n{i}@localhost\n"));
        let config = format!("{CONFIG}{}mqtt.listeners.tcp.default = {mqtt}\n", String::from_iter(seeds));
        let mut server = command(&sandbox, "rabbitmq-server");
        server
            .env("RABBITMQ_NODENAME", format!("n{node}@localhost"))
            .env("RABBITMQ_DIST_PORT", distribution.port().to_string())
            .env("RABBITMQ_CONFIG_FILE", sandbox.write("rabbitmq.conf", &config))
            .env("RABBITMQ_ENABLED_PLUGINS_FILE", sandbox.write("plugins", "[rabbitmq_mqtt]."))
            .env("RABBITMQ_MNESIA_BASE", sandbox.path())
            .env("RABBITMQ_LOG_BASE", sandbox.path())
            .env("RABBITMQ_LOGS", "-")
            // The script then execs the VM, whose CPU time is measured.
            .env("RUNNING_UNDER_SYSTEMD", "true");
        Server::start(NAME, sandbox, mqtt, server, listens)
    };
    let servers: Vec<Server> = (1..=count).map(start_node).collect();
    // A node that fails to join runs alone, and would replicate nothing.
    let mut check = command(&epmd.sandbox, "rabbitmqctl");
    epmd.sandbox.prepare(check.args([
        "-n",
        "n1@localhost",
        "-t",
        "30",
        "await_online_nodes",
        &count.to_string(),
    ]));
    let (pids, nodes) = servers.iter().map(|server| (server.pid(), Transport::from(server.address))).unzip();
    Broker { name: NAME.into(), is_rookery: false, pids, nodes, _processes: Box::new((servers, epmd)) }
}

/// From the name of the core application. `rabbitmqctl version` would leave a port mapper behind.
pub fn version(bin: &Path) -> Option<String> {
    let mut applications = std::fs::read_dir(bin.join("../lib/rabbitmq/plugins")).ok()?;
    applications.find_map(|entry| Some(entry.ok()?.file_name().to_str()?.strip_prefix("rabbit-")?.to_owned()))
}
