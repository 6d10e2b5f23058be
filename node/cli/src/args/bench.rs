//! `rookery mqtt bench`

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::mqtt::Protocol;
use super::value::duration;
use super::{ApiArgs, TlsArgs};

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Work {
    /// Only stay connected.
    Conn,
    /// Publish.
    Pub,
    /// Subscribe, while something else publishes.
    Sub,
    /// Publish to a partner each, which measures latency and finds lost messages.
    Pairs,
}

#[derive(Args, Clone, Debug)]
pub struct BenchArgs {
    /// What the clients do.
    #[arg(value_enum)]
    pub work: Work,
    #[command(flatten)]
    pub api: ApiArgs,
    /// Nodes to connect to, in turn, as HOST:PORT, mqtt://HOST:PORT or ws://HOST:PORT/mqtt, or with mqtts:// or
    /// wss:// over TLS; without it, the MQTT addresses of all members, which the node at --api knows.
    #[arg(long, value_name = "HOST:PORT", num_args = 1..)]
    pub mqtt: Vec<String>,
    #[command(flatten)]
    pub tls: TlsArgs,
    /// The number of clients, or of pairs.
    #[arg(long, short = 'c', default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub clients: u32,
    /// New connections per second, all clients together.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub connect_rate: u32,
    /// Messages published per second, all clients together; 0: as fast as they are acknowledged.
    #[arg(long, short = 'r', default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(0..=10_000_000))]
    pub rate: u32,
    /// Size of each payload, bytes. `pairs` needs 24 of them to measure.
    #[arg(long, short = 's', default_value_t = 64, value_parser = clap::value_parser!(u32).range(0..=16_777_216))]
    pub size: u32,
    /// Quality of service of publishes and subscriptions.
    #[arg(long, short = 'q', default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    pub qos: u8,
    /// The topic to publish or subscribe to; %i is the number of the client or pair, from 1.
    #[arg(long, short = 't', default_value = "bench/%i")]
    pub topic: String,
    /// How long to measure.
    #[arg(long, short = 'd', default_value = "10s", value_parser = duration)]
    pub duration: Duration,
    /// How long to run before measuring.
    #[arg(long, default_value = "1s", value_parser = duration)]
    pub warm_up: Duration,
    /// Most unacknowledged messages per client.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub inflight: u16,
    /// Protocol version.
    #[arg(long, value_enum, default_value_t = Protocol::V5)]
    pub protocol: Protocol,
    /// Prefix of the client ids, before a dash and a number. Without it, a random one.
    #[arg(long, value_name = "PREFIX")]
    pub client_ids: Option<String>,
    /// The user name to log in with.
    #[arg(long, short = 'u', env = "ROOKERY_USERNAME")]
    pub username: Option<String>,
    /// A file with the password, or - for stdin; also ROOKERY_PASSWORD.
    #[arg(long, value_name = "FILE|-")]
    pub password_file: Option<PathBuf>,
    /// How long a response may take, and at the end, messages still in flight.
    #[arg(long, default_value = "10s", value_parser = duration)]
    pub timeout: Duration,
}
