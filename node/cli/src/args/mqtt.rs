//! `rookery mqtt`

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args, Subcommand, ValueEnum};
use mqtt::Version;

use super::value::{duration, pair};
use super::{BenchArgs, TlsArgs};

const DEFAULT_URL: &str = "mqtt://127.0.0.1:1883";

/// How an MQTT client connects. `-h` is the host, as for mosquitto_pub, so only `--help` prints help.
#[derive(Args, Clone, Debug)]
pub struct MqttArgs {
    /// Broker URL: mqtt://HOST:PORT or ws://HOST:PORT/mqtt (mqtts:// or wss:// for TLS).
    #[arg(long, env = "ROOKERY_URL", hide_env_values = true, default_value = DEFAULT_URL)]
    pub url: String,
    /// The broker's host, instead of --url. The connection uses TLS if --ca-file or --cert-file is given, or if
    /// the port is 8883.
    #[arg(long, short = 'h')]
    pub host: Option<String>,
    /// The broker's port, instead of --url. Defaults to 1883, or 8883 with TLS.
    #[arg(long, short = 'p', value_parser = clap::value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// Print help.
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    #[command(flatten)]
    pub tls: TlsArgs,
    /// Client ID. Random by default.
    #[arg(long, short = 'i')]
    pub client_id: Option<String>,
    /// Protocol version.
    #[arg(long, value_enum, default_value_t = Protocol::V5)]
    pub protocol: Protocol,
    /// MQTT username.
    #[arg(long, short = 'u', env = "ROOKERY_USERNAME")]
    pub username: Option<String>,
    /// File containing the password, or - for stdin. Defaults to the password in ROOKERY_PASSWORD.
    #[arg(long, value_name = "FILE|-")]
    pub password_file: Option<PathBuf>,
    /// Keep the session for this long after the connection ends.
    #[arg(long, value_parser = duration)]
    pub session_expiry: Option<Duration>,
    /// Quality of service.
    #[arg(long, short = 'q', default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    pub qos: u8,
    /// Response timeout.
    #[arg(long, default_value = "10s", value_parser = duration)]
    pub timeout: Duration,
}

impl MqttArgs {
    /// Whether a URL was given that conflicts with `--host` or `--port`. `--host` overrides one in the environment;
    /// `--port` alone does not, since it would connect to this machine instead.
    pub fn has_url(&self) -> bool {
        let is_in_environment = || std::env::var("ROOKERY_URL").as_ref() == Ok(&self.url);
        self.url != DEFAULT_URL && (self.host.is_none() || !is_in_environment())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Protocol {
    #[value(name = "3.1.1", alias = "4")]
    V311,
    #[value(name = "5.0", alias = "5")]
    V5,
}

impl From<Protocol> for Version {
    fn from(protocol: Protocol) -> Self {
        match protocol {
            Protocol::V311 => Self::V311,
            Protocol::V5 => Self::V5,
        }
    }
}

#[derive(Debug, Subcommand)]
pub enum MqttCommand {
    /// Publish one message.
    #[command(
        disable_help_flag = true,
        after_long_help = "Examples:\n  \
            rookery mqtt pub --qos 1 --retain door/front open\n  \
            rookery mqtt pub -h localhost -t door/front -m open"
    )]
    Pub {
        #[command(flatten)]
        connection: MqttArgs,
        /// The topic to publish to.
        #[arg(required_unless_present = "topic_option")]
        topic: Option<String>,
        /// Message payload. Read from stdin if omitted.
        #[arg(allow_negative_numbers = true)]
        message: Option<String>,
        /// Same as TOPIC, for mosquitto_pub compatibility.
        #[arg(
            id = "topic_option",
            long = "topic",
            short = 't',
            value_name = "TOPIC",
            conflicts_with = "topic"
        )]
        topic_option: Option<String>,
        /// Same as MESSAGE, for mosquitto_pub compatibility. May start with a dash.
        #[arg(
            id = "message_option",
            long = "message",
            short = 'm',
            value_name = "MESSAGE",
            allow_hyphen_values = true,
            conflicts_with = "message"
        )]
        message_option: Option<String>,
        /// Retain the message for later subscribers.
        #[arg(long, short = 'r')]
        retain: bool,
        /// Delay publication by a number of seconds, or a duration such as 15m or 7d.
        #[arg(long, value_name = "SECONDS", value_parser = duration)]
        delay: Option<Duration>,
        /// MQTT 5.0 user property.
        #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
        user_property: Vec<(String, String)>,
    },
    /// Benchmark connections, throughput and latency. Exits non-zero if anything was lost, rejected or late.
    #[command(after_long_help = "Examples:\n  \
        rookery mqtt bench pairs --clients 1000 --rate 5000 --qos 1\n  \
        rookery mqtt bench conn --clients 10000")]
    Bench(BenchArgs),
    /// Subscribe and print each message's topic and payload on one line. With -o json, print JSON Lines, with
    /// binary payloads in hex.
    ///
    /// Reconnects automatically. To avoid missing messages while disconnected, use --client-id, --session-expiry
    /// and --qos 1.
    #[command(
        disable_help_flag = true,
        after_long_help = "Examples:\n  \
            rookery mqtt sub 'door/#'\n  \
            rookery mqtt sub -h localhost -t 'door/#'\n  \
            rookery mqtt sub --count 1 --within 10s -o json 'door/#'"
    )]
    Sub {
        #[command(flatten)]
        connection: MqttArgs,
        /// Topic filters.
        #[arg(required_unless_present = "topic")]
        filters: Vec<String>,
        /// Same as FILTERS, for mosquitto_sub compatibility.
        #[arg(long, short = 't', value_name = "FILTER")]
        topic: Vec<String>,
        /// Exit after this many messages.
        #[arg(long, short = 'n', short_alias = 'C')]
        count: Option<u64>,
        /// Exit with 6 if the messages do not arrive within this time.
        #[arg(long, value_parser = duration)]
        within: Option<Duration>,
    },
}
