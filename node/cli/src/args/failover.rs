//! `rookery failover`

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::value::duration;
use super::{ApiArgs, TlsArgs};

#[derive(Debug, Subcommand)]
pub enum FailoverCommand {
    /// Publish and subscribe on all nodes while you kill some of them, and check that everything acknowledged
    /// arrives. Exits with 8 if anything acknowledged was lost, duplicated at QoS 2 or out of order.
    #[command(
        after_long_help = "Example:\n  rookery failover test --duration 60s --exec ./kill-a-node --every 20s"
    )]
    Test(FailoverTestArgs),
}

#[derive(Args, Clone, Debug)]
pub struct FailoverTestArgs {
    #[command(flatten)]
    pub api: ApiArgs,
    /// Nodes to connect to, as HOST:PORT, mqtt://HOST:PORT or ws://HOST:PORT/mqtt, or with mqtts:// or
    /// wss:// over TLS; without it, the MQTT addresses of all members, which the node at --api knows.
    #[arg(long, value_name = "HOST:PORT", num_args = 1..)]
    pub mqtt: Vec<String>,
    #[command(flatten)]
    pub tls: TlsArgs,
    /// The user name to log in with.
    #[arg(long, short = 'u', env = "ROOKERY_USERNAME")]
    pub username: Option<String>,
    /// A file with the password, or - for stdin; also ROOKERY_PASSWORD.
    #[arg(long, value_name = "FILE|-")]
    pub password_file: Option<PathBuf>,
    /// How long to publish; without it, until Ctrl-C.
    #[arg(long, value_parser = duration)]
    pub duration: Option<Duration>,
    /// A shell command to run repeatedly, such as a script that kills a node.
    #[arg(long, value_name = "COMMAND")]
    pub exec: Option<String>,
    /// The pause between two runs of the command.
    #[arg(long, default_value = "20s", value_parser = duration, requires = "exec")]
    pub every: Duration,
    /// Messages published per second, on all nodes together.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub rate: u32,
    /// How long a client waits for a response before it reconnects. Use more than the duration of a lease, so
    /// that clients do not leave a node that is only slow.
    #[arg(long, default_value = "5s", value_parser = duration)]
    pub timeout: Duration,
    /// How long acknowledged messages may take to arrive at the end.
    #[arg(long, default_value = "60s", value_parser = duration)]
    pub drain: Duration,
}
