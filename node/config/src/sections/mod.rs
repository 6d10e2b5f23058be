//! Configuration keys with their defaults, bounds and explanations. Other crates declare their own keys.

mod api;
mod auth;
mod clients;
mod cluster;
mod flows;
mod limits;
mod listeners;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use ::auth::http::Url;
use state::limits::WhenFull;
use state::shared::{GroupRule, Sharing, Strategy};
use state::{Drain, Overlap};
use util::settings::{SettingError, Unexpected, range, rule, section};

use super::value::LogFormat;

pub use api::ApiConfig;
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
        /// The zone of the node, such as a rack or an availability zone, if a whole zone can fail: the voters
        /// are then spread over zones. Set it on all nodes. Empty: no zone.
        zone: String = String::new(), rule(plain_name);
        /// Where everything that must survive a restart is kept. One node per directory.
        data_dir: PathBuf = PathBuf::from("rookery-data");
        /// HOST:PORT (or HOST) at which clients reach this node. Other nodes send it as Server Reference
        /// to clients of MQTT 5.0 when they are full or drain. Empty: no clients are sent here, which is
        /// right behind a load balancer or NAT.
        server_reference: String = String::new(), rule(server_reference);
        /// With less than this free on the disk of data_dir, the node refuses writes for its clients,
        /// hands leadership over and is not ready, bytes.
        #[applies(Reload)]
        disk_free_min_bytes: u64 = 67_108_864;
    }
}

section! {
    /// `drain.*`
    DrainConfig {
        /// How many clients per second this node disconnects when it drains (`rookery node drain`) or
        /// stops, so that they do not reach the other nodes all at once.
        #[applies(Reload)]
        rate: u32 = 1_000, range(Drain::RATES);
        /// How long a node that is told to stop (SIGTERM) takes at most to disconnect its clients,
        /// milliseconds. If drain.rate is too slow for that, it disconnects them faster. Wait some seconds
        /// longer before you kill the process. 0: all at once.
        #[applies(Reload)]
        stop_within_ms: u32 = 5_000, range(0..=3_600_000);
    }
}

section! {
    /// `mqtt.*`
    MqttConfig {
        /// Check payloads whose Payload Format Indicator says that they are text, and refuse those that
        /// are not UTF-8.
        #[applies(NewConnections)]
        check_payload_format: bool = false;
        /// What happens when the disk budget is exhausted, or a persistent session's queue is at its limits.
        /// drop_oldest: the largest backlog, or that queue, loses its oldest messages. refuse: the publish is refused, with
        /// 0x97 Quota exceeded or by closing an MQTT 3 connection, and nothing acknowledged is dropped.
        session_queue_full: WhenFull = WhenFull::DropOldest;
        /// How many copies of a message a client gets if several of its subscriptions match. per_identifier: one for each
        /// Subscription Identifier, which Node-RED needs. merged: one with all identifiers, for clients that set identifiers
        /// but dispatch by topic, such as HiveMQ's. A subscription keeps the setting under which it was made.
        #[applies(Reload)]
        overlapping_subscriptions: Overlap = Overlap::PerIdentifier;
        /// How often subscribers of $SYS get what has changed about the nodes, seconds. 0: there is no $SYS.
        sys_interval_s: u32 = 10, range(0..=86_400);
    }
}

section! {
    /// `shared.*`
    SharedConfig {
        /// How the member of a shared subscription that gets a message is chosen: round_robin (one
        /// after the other), random, sticky (the same as long as it is there), local (those on the
        /// publisher's node first), hash_client_id (the same for a publisher), hash_topic (the same
        /// for a topic). The setting of the node on which a message is published applies.
        strategy: Strategy = Strategy::default();
        /// Groups with another strategy, as "NAME=STRATEGY" or "NAME/FILTER=STRATEGY"; '*' stands for
        /// any text, and the first match decides: ["orders=sticky", "cameras/hall/*=hash_topic"].
        groups: Vec<GroupRule> = Vec::new(), rule(rules_at_most);
        /// Give a message that a member acknowledges with an error (0x80 or above) to another
        /// member. By the standard it would be discarded.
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
        /// error, warn, info, debug or trace; also per module, such as "info,rookery::raft=debug". A change
        /// replaces what `rookery log level` has set.
        #[applies(Reload)]
        level: String = "info".to_owned(), rule(log_level);
        /// text for people, json for machines.
        format: LogFormat = LogFormat::Text;
    }
}

section! {
    /// `telemetry.*`
    TelemetryConfig {
        /// The URL of the OpenTelemetry collector (OTLP over gRPC) that gets the spans of messages, such as
        /// http://localhost:4317. A message has spans if its user property traceparent (MQTT 5.0) says that it belongs
        /// to a sampled trace. Empty: nothing is sent.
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
#[error("at most {GROUP_RULES_MAX} groups may be named, not {0}; '*' stands for any text")]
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
