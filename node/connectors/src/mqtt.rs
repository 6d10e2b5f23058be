//! Rows go to another MQTT broker, one message each.
//!
//! | option | default | meaning |
//! |---|---|---|
//! | `topic` | the message's own, after `prefix` | template |
//! | `payload` | the row as JSON; `SELECT payload` alone: its bytes | template |
//! | `qos` | `1` | `0`, `1`, `2` or `message`; lower if the broker takes less |
//! | `retain` | `message` | `true`, `false` or `message` |
//! | `version` | `5` | or `3.1.1` |
//! | `client_id` | `rookery-FLOW-${node}` | further lanes add `-2`, `-3` and so on |
//! | `alpn` | none | names of protocols that clouds ask for, separated by commas |
//! | `batch`, `lanes`, `timeout_ms` | 500, 1, 30000 | rows at a time, connections, patience |
//!
//! A row is taken when the broker has acknowledged it: at least once at QoS 1. At QoS 2 with 5.0 it comes once, unless the
//! node ends in the middle of a batch.

pub mod broker;
pub mod form;
mod lane;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use super::{Action, BadTarget, Batching, Connector, Context, Item, Options, tls};
use broker::{Broker, NODE};
use form::{Form, Hops};
use lane::{Lane, Numbers};

/// Options of all targets; those with TLS have more.
const KNOWN: [&str; 10] =
    ["topic", "prefix", "payload", "qos", "retain", "client_id", "version", "batch", "lanes", "timeout_ms"];

/// What all lanes of a flow share.
struct Bridge {
    broker: Arc<Broker>,
    form: Form,
    batching: Batching,
    /// How long the broker may take to connect, or for the next acknowledgement.
    patience: Duration,
}

struct Checked {
    bridge: Arc<Bridge>,
    numbers: Arc<Numbers>,
}

pub fn connector(
    mut options: Options,
    flow: &str,
    columns: Option<&[&str]>,
) -> Result<Box<dyn Connector>, BadTarget> {
    let broker = Broker::take(&mut options, format!("rookery-{flow}-{NODE}"))?;
    let form = Form::take(&mut options, columns)?;
    let batching = Batching {
        rows: options.number("batch", 500, 1..=10_000)?,
        lanes: options.number("lanes", 1, 1..=64)?,
    };
    let patience = Duration::from_millis(options.number("timeout_ms", 30_000, 10..=600_000)? as u64);
    let mut known = KNOWN.to_vec();
    if broker.is_encrypted() {
        known.push("alpn");
        known.extend(tls::KNOWN);
    }
    options.finish(&known)?;
    let bridge = Arc::new(Bridge { broker: Arc::new(broker), form, batching, patience });
    Ok(Box::new(Checked { bridge, numbers: Arc::default() }))
}

impl Connector for Checked {
    fn carries_hop_count(&self) -> bool {
        true
    }

    fn batching(&self) -> Batching {
        self.bridge.batching
    }

    fn open(&self, context: &Arc<Context>) -> Box<dyn Action> {
        Box::new(Lane::new(self.bridge.clone(), context.clone(), self.numbers.take()))
    }

    fn preview(&self, items: &[Item]) -> Vec<String> {
        items.iter().map(|item| self.bridge.form.draft(item, &Hops::default()).to_string()).collect()
    }
}
