//! The command line as clap parses it.

mod access;
mod api;
mod archive;
mod backup;
mod bench;
mod bridge_add;
mod bridges;
mod certificates;
mod chart;
mod clients;
mod cluster;
mod definitions;
mod delayed;
mod events;
mod failover;
mod flows;
mod import;
mod log;
mod mqtt;
mod node;
mod queues;
mod retained;
mod schemas;
mod sites;
mod streams;
mod tenants;
mod tls;
mod trace;
mod value;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

pub use access::{AclCommand, BanCommand, GenerateArgs, GroupsCommand, RulesCommand, UsersCommand};
pub use api::{ApiArgs, ApiKeyCommand, NodeArgs};
pub use archive::{ArchiveCommand, ConfirmedArgs, RestoreArgs};
pub use backup::{BackupArgs, BackupCommand, CopyArgs};
pub use bench::{BenchArgs, Work};
pub use bridge_add::BridgeArgs;
pub use bridges::BridgeCommand;
pub use certificates::{DeviceArgs, IssueArgs, RevokeArgs, RotateArgs, TlsCommand};
pub use chart::ChartCommand;
pub use clients::{
    ClientFilterArgs, ClientsCommand, ListenersCommand, SessionKind, SessionState, SubsCommand, TopicArgs,
    TopicsCommand,
};
pub use cluster::{ClusterCommand, RebalanceArgs};
pub use definitions::ApplyArgs;
pub use delayed::DelayedCommand;
pub use events::EventFilterArgs;
pub use failover::{FailoverCommand, FailoverTestArgs};
pub use flows::{FlowCommand, FlowOptions, FlowOrigin, Promise};
pub use import::{ExistingUsers, ImportArgs, NoMatch, PathOrigin};
pub use log::LogCommand;
pub use mqtt::{MqttArgs, MqttCommand, Protocol};
pub use node::NodeCommand;
pub use queues::{DeadCommand, DeadSelection, JobsCommand, QueueCommand, QueueOptions};
pub use retained::RetainedCommand;
pub use schemas::SchemaCommand;
pub use sites::ForgetSiteArgs;
pub use streams::StreamCommand;
pub use tenants::{QuotaArgs, TenantsCommand};
pub use tls::TlsArgs;
pub use trace::TraceCommand;
pub use value::{API_PORT, Limit, age_limit, count_limit, host, size_limit};

use super::exit::Exit;
use value::duration;

/// A clustered MQTT broker.
#[derive(Debug, Parser)]
#[command(name = "rookery", version = util::version::full(), after_long_help = Exit::help(), propagate_version = true)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
    /// Output format.
    #[arg(short = 'o', long = "output", global = true, value_enum, default_value_t = Format::Table)]
    pub output: Format,
}

/// Output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    Table,
    Json,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a local cluster for development and testing.
    #[command(
        after_long_help = "Examples:\n  rookery dev\n  rookery dev --nodes 5 --data-dir ./cluster --restart"
    )]
    Dev(DevArgs),
    /// Run one node.
    #[command(after_long_help = "Example:\n  rookery serve --config /etc/rookery/rookery.toml")]
    Serve(ServeArgs),
    /// Create and manage a cluster.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// List, drain or decommission nodes.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Inspect and manage clients.
    #[command(subcommand)]
    Clients(ClientsCommand),
    /// List subscriptions.
    #[command(subcommand)]
    Subs(SubsCommand),
    /// List topic filters that have subscribers.
    #[command(subcommand)]
    Topics(TopicsCommand),
    /// List MQTT listeners.
    #[command(subcommand)]
    Listeners(ListenersCommand),
    /// List, show or remove retained messages.
    #[command(subcommand)]
    Retained(RetainedCommand),
    /// List or cancel delayed messages.
    #[command(subcommand)]
    Delayed(DelayedCommand),
    /// Record topics in streams, which clients can replay.
    #[command(subcommand)]
    Stream(StreamCommand),
    /// Manage work queues, their jobs and their dead letters.
    #[command(subcommand)]
    Queue(QueueCommand),
    /// Manage tenants and their quotas.
    #[command(subcommand)]
    Tenants(TenantsCommand),
    /// Manage MQTT users.
    #[command(subcommand)]
    Users(UsersCommand),
    /// Manage user groups and their automatic subscriptions.
    #[command(subcommand)]
    Groups(GroupsCommand),
    /// Manage ACL rules.
    #[command(subcommand)]
    Rules(RulesCommand),
    /// Test a client's permissions against the ACL.
    #[command(subcommand)]
    Acl(AclCommand),
    /// Ban clients, users and addresses.
    #[command(subcommand)]
    Ban(BanCommand),
    /// Manage API keys for the HTTP API and the CLI.
    #[command(subcommand)]
    Apikey(ApiKeyCommand),
    /// Issue, renew and revoke certificates with a private CA, and show what expires.
    #[command(subcommand)]
    Tls(TlsCommand),
    /// Send messages and events to databases, services and other brokers.
    #[command(subcommand)]
    Flow(FlowCommand),
    /// Connect this site to a central broker, or list the sites of this cluster.
    #[command(subcommand)]
    Bridge(BridgeCommand),
    /// Manage the Protobuf schemas that flows decode payloads with.
    #[command(subcommand)]
    Schema(SchemaCommand),
    /// Print the cluster's tenants, quotas, schemas, streams, queues, flows, groups, users and rules. Passwords are
    /// omitted, and literal keys in flows are masked.
    #[command(after_long_help = "Example:\n  rookery export > cluster.toml")]
    Export(ApiArgs),
    /// Make the cluster match a definitions file, such as the output of `rookery export`.
    Apply(ApplyArgs),
    /// Import users, ACLs, bridges and settings from mosquitto or EMQX. Defaults to a dry run.
    #[command(after_long_help = "Examples:\n  rookery import /etc/mosquitto/mosquitto.conf\n  \
        rookery import users.csv acl.conf --password-hash sha256:suffix --apply")]
    Import(ImportArgs),
    /// Back up a running cluster to a file.
    Backup(BackupArgs),
    /// Inspect or restore the continuous backup, and promote a standby.
    #[command(subcommand)]
    Archive(ArchiveCommand),
    /// Search refusals, denials, drops, alarms and administrative actions on all nodes.
    #[command(
        after_long_help = "Examples:\n  rookery events pump-7\n  rookery events --kind admin --since 1d"
    )]
    Events {
        #[command(flatten)]
        api: ApiArgs,
        #[command(flatten)]
        filter: EventFilterArgs,
        /// Only this kind.
        #[arg(long, value_parser = ["refusal", "denial", "drop", "alarm", "admin"])]
        kind: Option<String>,
    },
    /// List active alarms, then past ones.
    Alarms {
        #[command(flatten)]
        node: NodeArgs,
        #[command(flatten)]
        filter: EventFilterArgs,
    },
    /// Show or change a node's log level.
    #[command(subcommand)]
    Log(LogCommand),
    /// Trace a client, topic or address to debug message delivery.
    #[command(subcommand)]
    Trace(TraceCommand),
    /// Publish and subscribe.
    #[command(subcommand)]
    Mqtt(MqttCommand),
    /// Test for message loss during node failures.
    #[command(subcommand)]
    Failover(FailoverCommand),
    /// Validate, show or reload the configuration.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Generate a shell completion script.
    #[command(after_long_help = "Example:\n  rookery completions bash > /etc/bash_completion.d/rookery")]
    Completions {
        /// The shell.
        shell: Shell,
    },
    /// Generate man pages.
    Man {
        /// Write a page for each command into this directory, and print their names.
        #[arg(long)]
        dir: Option<PathBuf>,
    },
    /// Internal commands for the jobs of the Helm chart.
    #[command(subcommand, hide = true)]
    Chart(ChartCommand),
}

#[derive(Debug, Args)]
pub struct DevArgs {
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub nodes: u16,
    /// Bind address for clients; 0.0.0.0 for all interfaces. A non-loopback address lets other devices connect
    /// without authentication.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
    pub host: IpAddr,
    /// MQTT port of the first node; the others use consecutive ports. For all port options, 0 picks free ports.
    #[arg(long, default_value_t = 1883)]
    pub mqtt_port: u16,
    /// WebSocket port of the first node.
    #[arg(long, default_value_t = 8083)]
    pub ws_port: u16,
    /// HTTP API port of the first node.
    #[arg(long, default_value_t = 18083)]
    pub api_port: u16,
    /// Peer port of the first node.
    #[arg(long, default_value_t = 17883)]
    pub peer_port: u16,
    /// Directory for data and logs, reusable by later runs on any ports. Defaults to a temporary directory that is
    /// removed on exit.
    #[arg(long, value_parser = util::settings::path)]
    pub data_dir: Option<PathBuf>,
    /// Same as -o json: print one line when the cluster is ready.
    #[arg(long)]
    pub json: bool,
    /// Restart nodes that die.
    #[arg(long)]
    pub restart: bool,
    /// Set a configuration key on every node.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Startup timeout.
    #[arg(long, default_value = "60s", value_parser = duration)]
    pub timeout: Duration,
}

#[derive(Debug, Args)]
pub struct ServeArgs {
    /// Configuration file (TOML). If omitted, no file is read; the defaults listen on loopback only.
    #[arg(long)]
    pub config: Option<PathBuf>,
    /// Set one configuration key; overrides the file and the environment.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Stop when stdin is closed, so that a node never outlives the process that started it.
    #[arg(long, hide = true)]
    pub stop_on_stdin_close: bool,
    /// Run as a node of `rookery dev`.
    #[arg(long, hide = true, requires = "stop_on_stdin_close")]
    pub dev: bool,
}

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Validate the configuration that `serve` would use with the same options.
    #[command(after_long_help = "Example:\n  rookery config check --config /etc/rookery/rookery.toml")]
    Check(SourceArgs),
    /// Print the effective configuration as TOML, without secrets. Exits with 2 if it is invalid.
    #[command(
        after_long_help = "Example:\n  rookery config show --config /etc/rookery/rookery.toml --origin"
    )]
    Show {
        #[command(flatten)]
        sources: SourceArgs,
        /// Show the source of each value.
        #[arg(long)]
        origin: bool,
    },
    /// Print an annotated configuration file with every key and its default.
    #[command(after_long_help = "Example:\n  rookery config example > rookery.toml")]
    Example,
    /// Print the configuration's JSON Schema, for editor completion and validation.
    Schema,
    /// Show a node's running configuration, the source of each value, and changes pending a restart.
    Running(ApiArgs),
    /// Reload a node's configuration and show the changes. An invalid configuration is not applied.
    Reload(ApiArgs),
}

/// Where a configuration comes from, besides the environment.
#[derive(Args, Clone, Debug)]
pub struct SourceArgs {
    /// Configuration file (TOML). If omitted, no file is read.
    #[arg(long)]
    pub config: Option<PathBuf>,
    /// Set one configuration key; overrides the file and the environment.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use clap::error::ErrorKind;

    use super::*;

    #[test]
    fn the_command_tree_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn h_is_help_unless_it_is_the_host() {
        let ends = |line: &str| Cli::try_parse_from(line.split(' ')).err().map(|error| error.kind());
        for line in [
            "rookery -h",
            "rookery mqtt -h",
            "rookery cluster status -h",
            "rookery mqtt bench -h",
            "rookery mqtt pub --help",
            "rookery mqtt sub --help",
        ] {
            assert_eq!(ends(line), Some(ErrorKind::DisplayHelp), "{line}");
        }
    }

    #[test]
    fn commands_parse() {
        let parse = |line: &str| Cli::try_parse_from(line.split(' '));
        for line in [
            "rookery dev",
            "rookery dev --host 0.0.0.0",
            "rookery dev --nodes 5 --mqtt-port 0 --json --restart --data-dir /x --set log.level=debug",
            "rookery serve --config f --set a=b --set c=d",
            "rookery cluster init --api 127.0.0.1:1",
            "rookery cluster init --api unix:/var/lib/rookery/api.sock",
            "rookery cluster status --api https://a:1 --api-ca-file f",
            "rookery cluster init --restore f --wait --timeout 5s",
            "rookery cluster token --ttl 1h -o json",
            "rookery cluster join a:1 b:2 --token-file -",
            "rookery cluster join --token-file f",
            "rookery cluster status -o json",
            "rookery cluster status --wait --nodes 3 --timeout 5s",
            "rookery cluster members",
            "rookery cluster leave --yes",
            "rookery cluster forget n3 --force",
            "rookery cluster recover --config f --set a=b --dry-run",
            "rookery cluster recover --yes",
            "rookery cluster transfer-leader --to n2",
            "rookery cluster rebalance --rate 500 --tolerance 10 --timeout 1h --wait=false",
            "rookery cluster rebalance --stop",
            "rookery node ls",
            "rookery node drain",
            "rookery node drain n1 --rate 1000 --timeout 60 --wait",
            "rookery node drain --wait=false -o json",
            "rookery node undrain n1 --api a:1",
            "rookery node decommission n1 --yes --timeout 90s --ignore-not-found",
            "rookery clients ls --limit 0",
            "rookery clients ls --node n1 --user u --address 10.0.0.0/8 --state away --session clean --like c",
            "rookery clients show c",
            "rookery clients queue c --limit 5",
            "rookery clients kick c",
            "rookery clients kick --user u --rate 10 --dry-run",
            "rookery clients kick --session clean --like c --yes",
            "rookery subs ls",
            "rookery subs ls --client c --node n1 --filter a/# --matches a/b --group g --limit 0",
            "rookery topics ls --matches a/b -o json",
            "rookery listeners ls --api a:1",
            "rookery retained ls",
            "rookery retained ls --filter plant/# --limit 0 -o json",
            "rookery retained show plant/1 --raw",
            "rookery retained rm plant/1 --api a:1",
            "rookery delayed ls --limit 0",
            "rookery delayed cancel 7 -o json",
            "rookery users scram u --password-file f --iterations 15000",
            "rookery users ls",
            "rookery users add u --password-file f",
            "rookery users rm u -o json",
            "rookery users import f",
            "rookery users generate a b --replace",
            "rookery users generate --prefix d --count 9 --start 0 --digits 3 --file f --overwrite",
            "rookery rules ls",
            "rookery rules set -",
            "rookery rules add --at 1 allow user u publish,subscribe a/#",
            "rookery rules rm 2",
            "rookery rules import f --dry-run",
            "rookery acl check -u u -i c publish a/b -q 1 -r",
            "rookery ban ls",
            "rookery ban add address 10.0.0.0/8 --reason x --for 1h",
            "rookery ban rm client c",
            "rookery apikey ls",
            "rookery apikey add ci --role operator --for 90d",
            "rookery apikey rm ci -o json",
            "rookery bridge add s mqtt://c --up a --up b --when-full drop-oldest",
            "rookery bridge add s mqtt://c --down a",
            "rookery flow ls",
            "rookery flow show hot -o json",
            "rookery flow add hot SELECT --to topic:a --with a=1 --with b= --guarantee cluster --paused",
            "rookery flow add hot SELECT --to topic:a --order-by ${d} --dead-letters dead",
            "rookery flow set hot --to topic:a --api a:1",
            "rookery flow set hot SELECT --to topic:a",
            "rookery flow rm hot",
            "rookery flow test hot -t a -m -5 -i c",
            "rookery flow test SELECT --topic a --to topic:b",
            "rookery flow test hot -",
            "rookery flow pause hot",
            "rookery flow resume hot",
            "rookery flow export",
            "rookery flow import f --prune --dry-run",
            "rookery backup f --api a:1 --overwrite -o json",
            "rookery backup -",
            "rookery backup check f",
            "rookery log level",
            "rookery log level info,rookery::peer=debug --for 10m --api a:1",
            "rookery log level --reset -o json",
            "rookery trace start client c --for 10m --payload 64",
            "rookery trace start topic plant/# --name plant -o json",
            "rookery trace start address 10.0.0.0/24 --api a:1",
            "rookery trace ls",
            "rookery trace show plant --follow",
            "rookery trace stop plant",
            "rookery trace rm plant",
            "rookery config check --config f",
            "rookery -o json config example",
            "rookery config show --config f --set a=b --origin -o json",
            "rookery config schema",
            "rookery config running --api a:1 -o json",
            "rookery config reload --api unix:s",
            "rookery completions zsh",
            "rookery man --dir d",
            "rookery mqtt pub -q 1 -r a/b hello",
            "rookery mqtt pub plant/temp -5 -q 1",
            "rookery mqtt pub plant/temp -0.5e3",
            "rookery rules set - --allow-empty",
            "rookery mqtt pub -h localhost -t a/b -m hello",
            "rookery mqtt pub --delay 60 a/b hello",
            "rookery mqtt pub --delay 7d a/b hello",
            "rookery mqtt pub -h localhost -p 1884 -q 1 -r -i me -u ann -t a/b -m -5",
            "rookery mqtt pub -t a/b -m --",
            "rookery mqtt pub a/b -m -r",
            "rookery mqtt sub -h localhost -t a/# -t b -C 1",
            "rookery mqtt sub -n 1 --protocol 3.1.1 a/# b",
            "rookery mqtt sub --url mqtts://h --ca-file f --cert-file c --key-file k a",
            "rookery mqtt pub --url wss://h --cafile f --cert c --key k a b",
            "rookery mqtt bench conn --mqtt mqtts://a wss://b --ca-file f",
            "rookery mqtt bench conn -c 5000 --connect-rate 1000",
            "rookery mqtt bench pairs --mqtt a:1 b:2 -q 1 -r 0 -s 100 -t x/%i -d 1m --warm-up 5s --protocol 3.1.1",
            "rookery failover test",
            "rookery failover test --mqtt a:1 b:2 --mqtt ws://c --duration 30s -o json",
            "rookery failover test --api a:1 -u me --exec ./kill --every 10s --rate 50",
        ] {
            assert!(parse(line).is_ok(), "{line}: {:?}", parse(line).err());
        }
        for line in [
            "rookery",
            "rookery cluster",
            "rookery dev --nodes 0",
            "rookery dev --data-dir ~/x",
            "rookery cluster status --api 18083",
            "rookery cluster join a:1 --token secret",
            "rookery cluster token --ttl soon",
            "rookery node drain --rate 0",
            "rookery node decommission --yes",
            "rookery clients kick",
            "rookery clients kick --yes",
            "rookery clients kick c --user u",
            "rookery clients kick c --dry-run",
            "rookery retained show",
            "rookery retained rm",
            "rookery delayed cancel",
            "rookery stream add s",
            "rookery stream add s a --max-age 7",
            "rookery queue add q a --max-bytes lots",
            "rookery queue dead redrive q",
            "rookery queue dead purge q",
            "rookery queue dead purge q 7 --all",
            "rookery mqtt pub --delay soon a/b hello",
            "rookery users scram",
            "rookery users scram u --password secret",
            "rookery users add u secret",
            "rookery users generate",
            "rookery users generate --prefix d",
            "rookery users generate a --count 3",
            "rookery users generate a --replace --skip-existing",
            "rookery rules rm 0",
            "rookery tenants add a/b",
            "rookery users ls --tenant $x",
            "rookery ban add host x",
            "rookery flow add hot --to topic:a",
            "rookery flow add hot SELECT",
            "rookery flow add hot SELECT --to topic:a --guarantee none",
            "rookery flow set hot --with batch",
            "rookery flow test hot",
            "rookery flow test hot --payload x",
            "rookery flow test hot f --topic a",
            "rookery bridge add s mqtt://c",
            "rookery bridge add s mqtt://c --up a",
            "rookery flow import",
            "rookery backup",
            "rookery backup check",
            "rookery log level debug --reset",
            "rookery log level --for 10m",
            "rookery trace start user u",
            "rookery trace start client",
            "rookery users scram u --iterations 4095",
            "rookery mqtt pub -q 3 a b",
            "rookery mqtt pub -h",
            "rookery mqtt pub -h localhost",
            "rookery mqtt pub -h localhost -p 0 -t a",
            "rookery mqtt pub -t a b",
            "rookery mqtt pub a b -m c",
            "rookery mqtt sub -h localhost",
            "rookery mqtt pub --cert-file c a b",
            "rookery mqtt pub --key-file k a b",
            "rookery mqtt bench",
            "rookery mqtt bench pub -c 0",
            "rookery failover",
            "rookery completions csh",
            "rookery failover test --rate 0",
            "rookery failover test --every 10s",
        ] {
            assert_eq!(parse(line).err().map(|e| e.exit_code()), Some(2), "{line}");
        }
    }
}
