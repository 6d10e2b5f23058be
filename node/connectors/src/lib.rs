//! Connections to other systems: actions take rows to databases, services and brokers. They know nothing of this broker.
//!
//! A flow has one [`Connector`], and one [`Action`] per lane. A lane sends one batch at a time and [reports](Report)
//! what became of each row; the flow decides about retries. `DESIGN.md` has the decisions.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod accounts;
mod batching;
mod clickhouse;
mod context;
mod dial;
mod file;
mod http;
mod influxdb;
#[cfg_attr(not(feature = "kafka"), path = "kafka/disabled.rs")]
mod kafka;
#[cfg(all(test, feature = "kafka"))]
#[path = "kafka/disabled.rs"]
mod kafka_disabled;
mod keys;
mod mqtt;
mod mysql;
mod opensearch;
mod options;
mod pattern;
mod postgres;
mod progress;
mod provenance;
mod redact;
mod redis;
mod report;
mod servers;
mod sources;
mod table;
mod target;
#[cfg(test)]
mod testing;
mod tls;
mod topic_template;
mod webhook;

use std::sync::Arc;

use ::mqtt::{Properties, Property, QoS};
use futures::future::BoxFuture;
use site_link::seal;
use sql::Row;
use util::env::Instant;

pub use accounts::account_database;
pub use batching::Batching;
pub use context::{Context, Reach, Secrets};
pub use dial::dial;
pub use options::{BadTarget, Options};
pub use provenance::{HOPS_MAX, Provenance, authentication_tag};
pub use report::{Outage, Outcome, Report};
pub use seal::{Content, Sealer};
pub use site_link::{Position, Release, Scope};
pub use sources::{Loss, NAMES, Record, Source, SourceError, source};
pub use target::Target;
pub use topic_template::{TopicLevels, TopicTemplate, final_topic};

/// The user property that counts the flows that have passed a message on. It also goes through Kafka and Redis, so that
/// circles end there.
pub const FLOW_HOPS: &str = "flow-hops";

/// A row on its way to a receiver.
#[derive(Clone, Debug, Default)]
pub struct Item {
    /// Unique in the cluster, and the same when the row is sent again.
    pub id: Arc<str>,
    /// Rows with the same key keep their order.
    pub key: Arc<str>,
    /// The topic of the message that it was made from.
    pub topic: Arc<str>,
    /// In a flow across tenants: the tenant whose clients control the message or event.
    pub tenant: Option<::mqtt::Tenant>,
    pub client_id: Arc<str>,
    pub qos: QoS,
    pub retain: bool,
    /// The message's properties of MQTT 5.0 in wire form, as in [`::mqtt::Publication`].
    pub properties: Arc<[u8]>,
    /// When a node took the message, milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Set only if the flow honors message expiry.
    pub expires: Option<Instant>,
    /// The row has come over a site link, which gives a redelivery the same ID.
    pub is_sequenced: bool,
    /// The row is being retried after its topic was [held](Outcome::Held). A batch has only such rows, or none.
    pub is_held: bool,
    pub row: Row,
}

impl Item {
    /// `None`: the message comes from no other flow.
    fn flow_hops(&self) -> Option<&str> {
        Properties::new(&self.properties).find_map(|property| match property {
            Property::UserProperty(FLOW_HOPS, hops) => Some(hops),
            _ => None,
        })
    }
}

/// FNV-1a: unlike the hashers of the standard library, it is the same on every node and in every release.
fn fnv1a(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

/// One lane's connection to the receiver. It connects when it sends.
pub trait Action: Send {
    /// Sends rows in order, once, and reports what became of each. Where rows go out request by request, it stops at the
    /// first failure, so that no row overtakes another with its key. The next batch may have any of the rows that are
    /// left, and others. If the future is dropped, the next call begins with a new connection.
    fn deliver<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Report>;

    /// No row is [held](Outcome::Held) in these scopes any more.
    fn release(&mut self, _release: Release) {}

    /// Follows a dropped [`Self::deliver`] of the same rows, as the last call. An action that is still sending them in the
    /// background waits for their outcomes, for a bounded time, so that its successor does not send them again.
    fn drain<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Report> {
        Box::pin(std::future::ready(Report::new(items.len())))
    }

    /// Connects and logs in, and changes nothing at the target. The error says what is wrong, where, and what to do.
    fn check(&mut self) -> BoxFuture<'_, Result<(), String>>;
}

/// A target that was checked, without any I/O.
pub trait Connector: Send + Sync {
    fn batching(&self) -> Batching;

    /// Whether rows take [`FLOW_HOPS`] along, so that the target can be part of a loop that the hop limit ends.
    fn carries_hop_count(&self) -> bool {
        false
    }

    /// Whether it seals the messages that it sends, and so counts how often they have passed.
    fn seals_messages(&self) -> bool {
        false
    }

    /// Names a connection that the cluster may have only once. Flows with the same name, [sources](Source) included, run
    /// on one node.
    fn sole_connection(&self) -> Option<String> {
        None
    }

    /// Whether the target keeps retained messages, so that a new flow sends those that exist already.
    fn mirrors_retained(&self) -> bool {
        false
    }

    /// A connection for one lane.
    fn open(&self, context: &Arc<Context>) -> Box<dyn Action>;

    /// What would be sent for these rows, as text for people.
    fn preview(&self, items: &[Item]) -> Vec<String>;
}

/// Checks a target. `columns`: those of the SELECT; `None` if they depend on the message.
///
/// # Errors
/// Names the part of the target that is wrong, and what to write instead.
pub fn connector(
    target: &Target,
    flow: &str,
    columns: Option<&[&str]>,
) -> Result<Box<dyn Connector>, BadTarget> {
    let options = Options::of(target)?;
    let connector = match target.scheme() {
        "http" | "https" => webhook::connector(options, columns),
        "postgres" | "postgresql" => postgres::connector(options, flow, columns),
        "mysql" | "mariadb" => mysql::connector(options, flow, columns),
        "redis" | "rediss" => redis::connector(options, flow, columns),
        "kafka" | "kafkas" => kafka::connector(options, flow, columns),
        "opensearch" | "opensearchs" | "elasticsearch" | "elasticsearchs" => {
            opensearch::connector(options, flow, columns)
        }
        "influxdb" | "influxdbs" => influxdb::connector(options, flow, columns),
        "clickhouse" | "clickhouses" => clickhouse::connector(options, flow, columns),
        "mqtt" | "mqtts" | "ws" | "wss" => mqtt::connector(options, flow, columns),
        "file" => file::connector(options, columns),
        other => Err(BadTarget::url(format!(
            "unsupported target {other:?}: use http, https, postgres, mysql, redis, kafka, \
             opensearch, elasticsearch, influxdb, clickhouse, mqtt, mqtts, file or topic"
        ))),
    };
    Ok(redact::redacting_connector(connector?, target))
}
