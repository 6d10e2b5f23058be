//! Configuration keys with their defaults, bounds and explanations. Other crates declare their own keys.

mod api;
mod archive;
mod auth;
mod clients;
mod cluster;
mod flows;
mod limits;
mod listeners;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use auth_backends::http::Url;
use state::limits::WhenFull;
use state::shared::{GroupRule, Sharing, Strategy};
use state::{Drain, Overlap};
use util::settings::{SettingError, Unexpected, range, rule, section};

use super::value::LogFormat;

pub use api::ApiConfig;
pub use archive::{ArchiveConfig, ArchiveUrl, StorageProvider};
pub use auth::AuthConfig;
pub use clients::ClientsConfig;
pub use cluster::ClusterConfig;
pub use flows::FlowsConfig;
pub use limits::LimitsConfig;
pub use listeners::{TcpConfig, TlsConfig, WsConfig};

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

section! {
    /// `node.*`
    NodeConfig {
        /// The node's name, unique in its cluster: letters, digits, '.', '_' and '-'.
        /// Empty: the machine's host name.
        name: String = String::new(), rule(plain_name);
        /// The node's failure domain, such as a rack or availability zone. Voters are spread across zones.
        /// Set it on all nodes. Empty: no zone.
        zone: String = String::new(), rule(plain_name);
        /// Directory for persistent data. Each node needs its own.
        data_dir: PathBuf = PathBuf::from("rookery-data");
        /// This node's client-facing HOST:PORT (or HOST). Full or draining nodes send it to MQTT 5.0 clients
        /// as the Server Reference. Empty: no clients are redirected here; use this behind a load balancer or
        /// NAT.
        server_reference: String = String::new(), rule(server_reference);
        /// Minimum free space on the data_dir volume, in bytes. Below it, the node rejects client writes,
        /// transfers leadership and reports not ready.
        #[applies(Reload)]
        disk_free_min_bytes: u64 = 67_108_864;
    }
}

section! {
    /// `drain.*`
    DrainConfig {
        /// Clients to disconnect per second during a drain (`rookery node drain`) or shutdown, to avoid a
        /// reconnect storm on the other nodes.
        #[applies(Reload)]
        rate: u32 = 1_000, range(Drain::RATES);
        /// Maximum time to disconnect all clients on SIGTERM, in milliseconds. Overrides drain.rate if that
        /// is too slow. Allow a few more seconds before killing the process. 0: disconnect all at once.
        #[applies(Reload)]
        stop_within_ms: u32 = 5_000, range(0..=3_600_000);
    }
}

section! {
    /// `mqtt.*`
    MqttConfig {
        /// Reject payloads that are not valid UTF-8 when the Payload Format Indicator marks them as text.
        #[applies(NewConnections)]
        check_payload_format: bool = false;
        /// Overflow policy when the disk budget is exhausted or a persistent session's queue is full.
        /// drop_oldest: drop the oldest messages of the owner that holds the most, or of that queue. refuse:
        /// reject publishes for that owner or queue with 0x97 Quota exceeded (MQTT 3: close the connection), so
        /// that no acknowledged message is dropped.
        session_queue_full: WhenFull = WhenFull::DropOldest;
        /// How many copies of a message a client gets if several of its subscriptions match. per_identifier: one for each
        /// Subscription Identifier, which Node-RED needs. merged: one with all identifiers, for clients that set identifiers
        /// but dispatch by topic, such as HiveMQ's. A subscription keeps the setting under which it was made.
        #[applies(Reload)]
        overlapping_subscriptions: Overlap = Overlap::PerIdentifier;
        /// Interval between $SYS updates, in seconds. Only changed values are published. 0: disable $SYS.
        sys_interval_s: u32 = 10, range(0..=86_400);
    }
}

section! {
    /// `shared.*`
    SharedConfig {
        /// Load balancing strategy for shared subscriptions: round_robin, random, sticky (the same member
        /// until it leaves), local (prefer members on the publisher's node), hash_client_id (by publisher) or
        /// hash_topic (by topic). The setting on the publisher's node applies.
        strategy: Strategy = Strategy::default();
        /// Per-group strategy overrides, as "NAME=STRATEGY" or "NAME/FILTER=STRATEGY"; '*' matches any text,
        /// and the first match wins: ["orders=sticky", "cameras/hall/*=hash_topic"].
        groups: Vec<GroupRule> = Vec::new(), rule(rules_at_most);
        /// Redeliver a message to another member when one rejects it (reason code 0x80 or above). The MQTT
        /// specification requires discarding it.
        redeliver_refused: bool = false;
    }
}

impl From<&SharedConfig> for Sharing {
    fn from(config: &SharedConfig) -> Self {
        Self {
            strategy: config.strategy,
            groups: config.groups.as_slice().into(),
            redeliver_refused: config.redeliver_refused,
        }
    }
}

section! {
    /// `log.*`
    LogConfig {
        /// Log level: error, warn, info, debug or trace, optionally per module, such as
        /// "info,rookery::raft=debug". Changing it overrides a level set with `rookery log level`.
        #[applies(Reload)]
        level: String = "info".to_owned(), rule(log_level);
        /// Log format: text (human-readable) or json (structured).
        format: LogFormat = LogFormat::Text;
    }
}

section! {
    /// `telemetry.*`
    TelemetryConfig {
        /// OpenTelemetry collector URL (OTLP over gRPC) for message spans, such as http://localhost:4317.
        /// Spans are exported for messages whose MQTT 5.0 traceparent user property marks a sampled trace.
        /// Empty: disabled.
        otlp_endpoint: Option<Url> = None;
    }
}

/// Node names appear in metrics, file names and addresses. Kubernetes' names of zones fit, too.
fn plain_name(name: &str) -> Result<(), SettingError> {
    let good = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
    if name.len() <= 63 && name.bytes().all(good) {
        Ok(())
    } else {
        let allowed = "at most 63 letters, digits, '.', '_' and '-'".to_owned();
        Err(SettingError::OutOfBounds { allowed, found: format!("{name:?}") })
    }
}

/// Clients receive it unchanged.
fn server_reference(reference: &str) -> Result<(), SettingError> {
    const MAX_BYTES: usize = 255;
    let good = |c: char| c.is_ascii_graphic() && !matches!(c, '/' | '?' | '#' | '@');
    if reference.len() <= MAX_BYTES && reference.chars().all(good) {
        Ok(())
    } else {
        let expected = format!("HOST:PORT or HOST without spaces, at most {MAX_BYTES} characters");
        Err(Unexpected::text(expected, reference).into())
    }
}

/// Bounded, since a message for a group without a rule is compared with all of them.
const GROUP_RULES_MAX: usize = 1_000;

#[derive(Debug, thiserror::Error)]
#[error("at most {GROUP_RULES_MAX} groups are allowed, got {0}; '*' matches any text")]
struct TooManyGroups(usize);

fn rules_at_most(rules: &[GroupRule]) -> Result<(), SettingError> {
    let count = rules.len();
    if count <= GROUP_RULES_MAX { Ok(()) } else { Err(SettingError::invalid(TooManyGroups(count))) }
}

/// Checks a log filter: levels and `TARGET=LEVEL`, separated by commas. A word alone must be a level: the
/// filter itself would take a misspelt level for a module.
pub fn log_level(level: &str) -> Result<(), SettingError> {
    let is_level = |word: &str| ["error", "warn", "info", "debug", "trace", "off"].contains(&word.trim());
    let is_word = |word: &str| !word.trim().contains(char::is_whitespace);
    let each = |part: &str| part.split('=').all(is_word) && is_level(part.rsplit('=').next().unwrap_or(part));
    // Blanks are ignored.
    let filter: String = level.split_whitespace().collect();
    if level.split(',').all(each) && filter.parse::<tracing_subscriber::filter::Targets>().is_ok() {
        Ok(())
    } else {
        Err(Unexpected::text("a level (error, warn, info, debug, trace, off)", level).into())
    }
}
