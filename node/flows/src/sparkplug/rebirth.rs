//! Asks edge nodes whose births are unknown to publish them again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mqtt::sparkplug::Topic;
use mqtt::{Message, QoS};
use parking_lot::Mutex;
use state::BirthPosition;
use util::env::{self, Instant};

use super::BirthStore;
use crate::Arrival;
use crate::flow::Flow;

/// A rebirth repeats every value of an edge node and its devices, to every host application.
const INTERVAL: Duration = Duration::from_secs(30);
/// The requests of one flow per interval. Other edge nodes are asked at a later message.
const REQUESTS_MAX: usize = 1_000;

/// When each edge node was last asked, by the checksum of its topic.
#[derive(Default)]
pub(crate) struct Rebirths(Mutex<BTreeMap<u32, Instant>>);

impl Rebirths {
    /// The request that a failed message calls for, if any.
    pub fn request(&self, flow: &Flow, store: &dyn BirthStore, failed: &Arrival) -> Option<Arc<Message>> {
        let topic = Topic::parse(failed.message.topic()).filter(|topic| !topic.is_birth())?;
        let latest = store.lookup(&flow.name, topic, BirthPosition::Revision(store.revision()));
        let command = topic.node_command();
        (latest.current.is_none() && self.is_due(&command)).then(|| {
            Arc::new(Message {
                content: mqtt::Content::new(
                    &command,
                    &sql::rebirth_request(env::wall_ms()),
                    &[],
                    &flow.client_id,
                ),
                qos: QoS::AtMostOnce,
                retain: false,
                expires_at_ms: 0,
            })
        })
    }

    fn is_due(&self, topic: &str) -> bool {
        let (now, key, mut asked) = (env::now(), crc32c::crc32c(topic.as_bytes()), self.0.lock());
        asked.retain(|_, at| now < *at + INTERVAL);
        let is_due = asked.len() < REQUESTS_MAX && !asked.contains_key(&key);
        if is_due {
            asked.insert(key, now);
        }
        is_due
    }
}
