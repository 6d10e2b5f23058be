//! The connection options that Kafka targets and sources share.

use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::RDKafkaErrorCode as Code;

use super::sasl::{self, Sasl};
use crate::servers::Servers;
use crate::tls::{self, TlsOptions};
use crate::{BadTarget, Options};

const PORT: u16 = 9092;

/// Where the brokers are, and how to connect to them.
#[derive(Clone)]
pub struct Endpoint {
    pub servers: Servers,
    /// `None`: plaintext.
    pub tls: Option<TlsOptions>,
    /// `None`: no authentication.
    pub sasl: Option<Sasl>,
    /// Whether to ask the brokers to create a missing topic.
    pub create: bool,
    pub timeout: Duration,
}

impl Endpoint {
    /// # Errors
    /// Names the part that cannot be used.
    pub fn take(options: &mut Options) -> Result<Self, BadTarget> {
        let servers = Servers::of(options, PORT)?;
        let is_encrypted = options.shape.scheme() == "kafkas";
        Ok(Self {
            sasl: Sasl::take(options, &servers)?,
            servers,
            tls: is_encrypted.then(|| TlsOptions::take(options)).transpose()?,
            create: options.parsed("create")?.unwrap_or(true),
            timeout: Duration::from_millis(options.number("timeout_ms", 30_000, 100..=600_000)? as u64),
        })
    }

    /// The names of these options.
    pub fn known(&self) -> Vec<&'static str> {
        let tls: &[&str] = if self.tls.is_some() { &tls::KNOWN } else { &[] };
        [&sasl::KNOWN[..], &["create", "timeout_ms"], tls].concat()
    }

    pub fn bootstrap_servers(&self) -> String {
        let servers: Vec<_> = self.servers.list.iter().map(|(host, port)| format!("{host}:{port}")).collect();
        servers.join(",")
    }

    /// The settings of every client, without secrets and without the bootstrap servers. Flows cannot set librdkafka's
    /// properties themselves, because some of those read files or load libraries.
    pub fn config(&self, flow: &str) -> ClientConfig {
        let protocol = match (&self.sasl, &self.tls) {
            (None, None) => "plaintext",
            (None, Some(_)) => "ssl",
            (Some(_), None) => "sasl_plaintext",
            (Some(_), Some(_)) => "sasl_ssl",
        };
        let mut config = ClientConfig::new();
        config
            .set("client.id", format!("rookery-{flow}"))
            .set("security.protocol", protocol)
            .set("allow.auto.create.topics", self.create.to_string())
            .set("socket.timeout.ms", self.request_timeout_ms())
            .set("socket.connection.setup.timeout.ms", self.request_timeout_ms())
            .set("socket.keepalive.enable", "true")
            // Half of this also paces re-bootstrapping, and with it logins that the brokers refuse.
            .set("reconnect.backoff.ms", "500")
            .set("reconnect.backoff.max.ms", "1000")
            .set("topic.metadata.propagation.max.ms", "5000")
            .set("enable.metrics.push", "false")
            // Errors arrive as events. Log lines would repeat them, unredacted.
            .set("log_level", "0")
            .set_log_level(RDKafkaLogLevel::Emerg);
        if let Some(sasl) = &self.sasl {
            config.set("sasl.mechanism", sasl.mechanism());
        }
        config
    }

    /// The timeout, within the range that librdkafka accepts.
    pub fn request_timeout_ms(&self) -> String {
        self.timeout.as_millis().clamp(1000, 300_000).to_string()
    }

    pub fn timed_out(&self) -> String {
        format!("no response in {} ms", self.timeout.as_millis())
    }

    /// Describes the error of a request that got no answer.
    pub fn unanswered(&self, code: Code) -> String {
        match code {
            // librdkafka reports a transport failure if it has no connection by the end of the timeout.
            Code::OperationTimedOut | Code::BrokerTransportFailure => self.timed_out(),
            code => code.to_string(),
        }
    }

    /// Prefixes an error with where it happened.
    pub fn locate(&self, why: &str) -> String {
        let (host, port) = &self.servers.list[0];
        format!("kafka {host}:{port}: {why}")
    }
}
