//! A node's configuration: defaults, then the file, then the environment
//! (`ROOKERY__LISTENERS__TCP__BIND`), then `--set key=value`; later sources win. Unknown keys and values out
//! of bounds are errors in all of them.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod collection;
mod error;
mod listeners;
mod memory_budget;
mod origin;
#[cfg(test)]
mod page;
mod schema;
mod sections;
mod sources;
mod token;
mod value;
mod warnings;

#[cfg(test)]
mod tests;

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use error::{ConfigError, Location, Problem};
pub use listeners::{ListenerConfig, ListenersConfig};
pub use memory_budget::MemoryBudget;
pub use origin::{Effective, EffectiveKey, Sources};
pub use sections::log_level;
pub use sections::{
    ApiConfig, ArchiveConfig, ArchiveUrl, AuthConfig, ClientsConfig, ClusterConfig, DrainConfig, FlowsConfig,
    LimitsConfig, LogConfig, MqttConfig, NodeConfig, SharedConfig, StorageProvider, TcpConfig,
    TelemetryConfig, TlsConfig, WsConfig,
};
pub use token::{load_metrics_token, load_token};
pub use value::{AuthMethod, DevicesPerUser, LogFormat, OnConflict};

use auth_backends::http::WebhookConfig;
use auth_backends::jwt::oidc::OidcConfig;
use auth_backends::{DatabaseConfig, HttpAuthConfig, JwtConfig};
use util::settings::{Applies, HostPort, Section};
use util::text;

use collection::sections;
use sources::Reader;

/// The configuration of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    pub node: NodeConfig,
    pub drain: DrainConfig,
    pub listeners: ListenersConfig,
    pub api: ApiConfig,
    /// `api.oidc.*`
    pub api_oidc: OidcConfig,
    pub cluster: ClusterConfig,
    pub auth: AuthConfig,
    /// `auth.jwt.*`
    pub auth_jwt: JwtConfig,
    /// `auth.http.*`
    pub auth_http: HttpAuthConfig,
    /// `auth.database.*`
    pub auth_database: DatabaseConfig,
    pub clients: ClientsConfig,
    pub mqtt: MqttConfig,
    pub shared: SharedConfig,
    pub flows: FlowsConfig,
    pub archive: ArchiveConfig,
    pub limits: LimitsConfig,
    pub log: LogConfig,
    /// `alarms.webhook.*`
    pub alarms_webhook: WebhookConfig,
    pub telemetry: TelemetryConfig,
}

sections! {
    "node" = node,
    "drain" = drain,
    "listeners.tcp" = listeners.tcp,
    "listeners.ws" = listeners.ws,
    "listeners.tls" = listeners.tls,
    "listeners.wss" = listeners.wss,
    "api" = api,
    "api.oidc" = api_oidc,
    "cluster" = cluster,
    "auth" = auth,
    "auth.jwt" = auth_jwt,
    "auth.http" = auth_http,
    "auth.database" = auth_database,
    "clients" = clients,
    "mqtt" = mqtt,
    "shared" = shared,
    "flows" = flows,
    "archive" = archive,
    "limits" = limits,
    "log" = log,
    "alarms.webhook" = alarms_webhook,
    "telemetry" = telemetry,
}

impl Config {
    /// Reads all sources, and records where each value comes from. Does not check whether the values go together.
    /// `environment` is normally `std::env::vars()`; only names that begin with `ROOKERY__` are looked at.
    ///
    /// # Errors
    /// All problems of all sources at once.
    pub fn read(
        file: Option<&Path>,
        environment: impl Iterator<Item = (String, String)>,
        assignments: &[String],
    ) -> Result<Effective, ConfigError> {
        let mut reader = Reader::default();
        if let Some(path) = file {
            let read = std::fs::read(path).map_err(|error| error.to_string());
            let text = read.and_then(|file| match text::decode(&file) {
                Ok(text) => Ok(text.into_owned()),
                Err(error) => Err(error.to_string()),
            });
            match text {
                Ok(text) => reader.file(path, &text),
                Err(what) => reader.problems.push(Problem::new(Location::WholeFile(path.to_owned()), what)),
            }
        }
        reader.environment(environment);
        reader.assignments(assignments);
        reader.require_addresses();
        let Reader { config, origins, problems } = reader;
        match problems.is_empty() {
            true => Ok(Effective { config: Arc::new(config), origins }),
            false => Err(ConfigError { problems }),
        }
    }

    /// An example file that explains every key and shows its default.
    pub fn example() -> String {
        let config = Self::default();
        let mut text = String::from(
            "# Rookery's configuration. Every key is shown with its default; remove the '#' before a key to\n\
             # change it. The environment (ROOKERY__LISTENERS__TCP__BIND=...) and --set key=value override this\n\
             # file.\n\
             #\n\
             # Changes of keys marked with 'Reload' apply after `rookery config reload` or `systemctl reload\n\
             # rookery`. The others need a restart.\n\
             #\n\
             # For more listeners of a kind, add sections such as [listeners.tls.devices]. They take the keys of\n\
             # their kind, need a bind, and inherit nothing.\n",
        );
        for &name in SECTIONS {
            let _ = write!(text, "\n[{name}]\n");
            for key in config.section(name).into_iter().flat_map(Section::keys) {
                for line in key.doc {
                    let _ = writeln!(text, "#{line}");
                }
                let _ = match key.applies {
                    Applies::Restart => Ok(()),
                    Applies::NewConnections => {
                        writeln!(text, "# Reload: applies to new connections.")
                    }
                    Applies::Reload => writeln!(text, "# Reload: applies immediately."),
                };
                let _ = writeln!(text, "#{} = {}\n", key.name, key.value);
            }
            text.truncate(text.trim_end().len());
            text.push('\n');
        }
        text
    }

    /// The node's name: as configured, else the machine's host name.
    pub fn node_name(&self) -> String {
        if !self.node.name.is_empty() {
            return self.node.name.clone();
        }
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let name: String = host
            .trim()
            .chars()
            .map(|c| if c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-') { c } else { '-' })
            .take(63)
            .collect();
        if name.is_empty() { "rookery".to_owned() } else { name }
    }

    /// Whether a node that is in no cluster must not form an empty one with its seeds.
    pub fn waits_for_restore(&self) -> bool {
        self.cluster.wait_for_restore || self.archive.standby
    }

    /// The Unix socket on which the administrator reaches this node.
    pub fn api_socket(&self) -> PathBuf {
        self.api.socket.clone().unwrap_or_else(|| ApiConfig::default_socket(&self.node.data_dir))
    }

    /// The peer address at which other nodes reach this one.
    pub fn advertised_peer(&self) -> HostPort {
        self.cluster.advertise.clone().unwrap_or_else(|| HostPort {
            host: self.cluster.bind.ip().to_string(),
            port: self.cluster.bind.port(),
        })
    }

    /// The address at which others reach a listener bound to `bound`. If it listens on all addresses, the host is that
    /// of the peer address.
    pub fn advertised(&self, bound: SocketAddr) -> HostPort {
        let host =
            if bound.ip().is_unspecified() { self.advertised_peer().host } else { bound.ip().to_string() };
        HostPort { host, port: bound.port() }
    }

    /// The interval of heartbeats, milliseconds. Four are due before an election begins, so that a late one starts none.
    pub fn heartbeat_ms(&self) -> u64 {
        let silence_ms = self.cluster.election_max_ms + self.cluster.election_min_ms;
        self.cluster.heartbeat_ms.min(silence_ms / 4)
    }

    /// The longest time without a leader after one has died, milliseconds: the old leader's lease, which lasts the
    /// largest election timeout, then a random election timeout, then the time to notice that and to vote.
    pub fn worst_election_ms(&self) -> u64 {
        2 * self.cluster.election_max_ms + self.heartbeat_ms().min(50)
    }

    /// The dotted paths of all sections. Named listeners come last.
    fn section_paths(&self) -> impl Iterator<Item = &'static str> {
        SECTIONS.iter().copied().chain(self.listeners.named.sections())
    }

    /// The dotted paths of all keys.
    fn key_paths(&self) -> Vec<String> {
        self.section_paths()
            .flat_map(|name| {
                let keys = self.section(name).map(Section::keys).unwrap_or_default();
                keys.into_iter().map(move |key| format!("{name}.{}", key.name))
            })
            .collect()
    }
}
