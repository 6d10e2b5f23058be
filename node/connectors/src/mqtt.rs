//! Rows go to another MQTT broker, one message each.
//!
//! | option | default | meaning |
//! |---|---|---|
//! | `topic` | the message's own, after `prefix` | template |
//! | `payload` | the row as JSON; `SELECT payload` alone: its bytes | template |
//! | `qos` | `1` | `0`, `1`, `2` or `message`; lower if the broker takes less |
//! | `retain` | `message` | `true`, `false` or `message` |
//! | `origin` | `false` | adds the row ID and the receive time as user properties |
//! | `version` | `5` | or `3.1.1` |
//! | `topic_levels` | `one` | or `any`: a column in `topic` may add levels |
//! | `client_id` | `rookery-FLOW-CLUSTER-${node}` | further lanes add `-2`, `-3` and so on |
//! | `rate` | unlimited | messages per second and connection |
//! | `fallback` | none | further addresses of the broker, separated by commas |
//! | `link` | `true` | whether a site bridge offers a [link](site_link) |
//! | `alpn` | none | names of protocols that clouds ask for, separated by commas |
//! | `batch`, `lanes`, `timeout_ms` | 500, 1, 30000 | rows at a time, connections, timeout |
//!
//! A row is delivered when the broker has acknowledged it: at least once at QoS 1, and exactly once at QoS 2 with MQTT 5,
//! unless the node dies in the middle of a batch.
//!
//! Lanes and sources reach the broker through a [`link::Link`], which they share if they have the same client id.

mod addresses;
mod batch;
pub mod broker;
pub(crate) mod checkpoint;
mod discovery;
mod driver;
mod echo;
pub mod form;
pub mod inbox;
mod lane;
pub mod link;
mod obsolete;
mod outbox;
pub mod reader;
pub mod session;
pub mod site;
#[cfg(test)]
mod tests;
mod uplink;

use std::sync::Arc;
use std::time::Duration;

use super::{Action, BadTarget, Batching, Connector, Context, Item, Options, TopicLevels, tls};
use broker::Broker;
use form::{Form, Hops};
use lane::{Lane, Numbers};

/// Options of all targets; those with TLS have more.
const KNOWN: [&str; 16] = [
    "topic",
    TopicLevels::OPTION,
    "prefix",
    "payload",
    "qos",
    "retain",
    "origin",
    "client_id",
    "version",
    "fallback",
    "link",
    "rate",
    "batch",
    "lanes",
    "linger_ms",
    "timeout_ms",
];

/// What all lanes of a flow share.
struct Bridge {
    flow: Arc<str>,
    broker: Arc<Broker>,
    form: Form,
    batching: Batching,
    numbers: Arc<Numbers>,
    /// How long the broker may take to connect, or for the next acknowledgement.
    patience: Duration,
    /// The least time between two messages on a connection.
    interval: Duration,
}

struct Checked {
    bridge: Arc<Bridge>,
}

pub fn connector(
    mut options: Options,
    flow: &str,
    columns: Option<&[&str]>,
) -> Result<Box<dyn Connector>, BadTarget> {
    let broker = Broker::take(&mut options)?;
    let form = Form::take(&mut options, columns)?;
    if form.marks_origin && broker.version != ::mqtt::Version::V5 {
        return Err(BadTarget::option("origin", "needs the user properties of MQTT 5.0: set origin=false"));
    }
    let rate = options.number("rate", 0, 1..=1_000_000)?;
    // A site's link is idle for a round trip between two batches.
    let rows = if form.marks_origin { 1_000 } else { 500 };
    let mut batching = Batching::new(rows, 1).sticky().take(&mut options)?;
    if rate > 0 {
        // A rate-limited batch takes about a second, so that the flow keeps recording its progress.
        batching.rows = batching.rows.min(rate);
    }
    let patience = Duration::from_millis(options.number("timeout_ms", 30_000, 10..=600_000)? as u64);
    let mut known = KNOWN.to_vec();
    if broker.is_encrypted() {
        known.push("alpn");
        known.extend(tls::KNOWN);
    }
    options.finish(&known)?;
    let bridge = Bridge {
        flow: flow.into(),
        broker: Arc::new(broker),
        form,
        batching,
        numbers: Arc::default(),
        patience,
        interval: outbox::interval(rate as u32),
    };
    Ok(Box::new(Checked { bridge: Arc::new(bridge) }))
}

impl Connector for Checked {
    fn carries_hop_count(&self) -> bool {
        true
    }

    fn seals_messages(&self) -> bool {
        self.bridge.broker.version == ::mqtt::Version::V5
    }

    fn batching(&self) -> Batching {
        self.bridge.batching
    }

    fn sole_connection(&self) -> Option<String> {
        self.bridge.broker.sole_connection()
    }

    fn mirrors_retained(&self) -> bool {
        self.bridge.form.passes_retain_flag()
    }

    fn open(&self, context: &Arc<Context>) -> Box<dyn Action> {
        Box::new(Lane::new(self.bridge.clone(), context.clone()))
    }

    fn preview(&self, items: &[Item]) -> Vec<String> {
        items.iter().map(|item| self.bridge.form.draft(item, &Hops::default()).to_string()).collect()
    }
}
