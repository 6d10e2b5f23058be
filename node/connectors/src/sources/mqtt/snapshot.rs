//! Fetches the retained messages that were published at QoS 0.
//!
//! It uses a session of its own. In the flow's session, which keeps the retain flag as published, a replayed QoS 1 command
//! would look like a new one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ::mqtt::{Packet, QoS, ReasonCode, SubOptions, Version, decode_from_server, encode};
use bytes::BytesMut;
use client::{Connection, Error, unexpected, within};
use site_link::stable_hash;
use tokio::time::timeout_at;
use util::env::{self, Instant};

use crate::Context;
use crate::mqtt::broker::{Broker, Opening};
use crate::mqtt::checkpoint::RetainedDigests;

/// MQTT does not mark the end of a replay. It is complete after this long, and a ping's round trip, without a message.
const QUIET_INTERVAL: Duration = Duration::from_secs(1);
const CHANGED_BYTES_MAX: usize = 8 << 20;

/// A key and its value in [`RetainedDigests`].
pub fn digests(topic: &str, payload: &[u8]) -> (u64, u64) {
    (stable_hash([topic.as_bytes()]), stable_hash([payload]))
}

pub struct Value {
    pub topic: u64,
    pub payload: u64,
    pub packet: BytesMut,
    pub expires: Option<Instant>,
}

#[derive(Default)]
pub struct Snapshot {
    /// The digests of all topics whose value has QoS 0.
    pub topics: BTreeSet<u64>,
    /// The values that differ from the known ones.
    pub changed: Vec<Value>,
    changed_bytes: usize,
}

impl Snapshot {
    pub fn is_truncated(&self) -> bool {
        self.changed_bytes >= CHANGED_BYTES_MAX
    }
}

pub struct Fetcher {
    pub broker: Arc<Broker>,
    pub context: Arc<Context>,
    pub client_id: String,
    pub filters: Vec<Box<str>>,
    pub patience: Duration,
}

impl Fetcher {
    pub async fn fetch(self: Arc<Self>, known: RetainedDigests) -> Result<Snapshot, String> {
        let opening = Opening { client_id: self.client_id.clone(), receives: true, ..Opening::default() };
        let mut knows_bridges = false;
        let connected =
            self.broker.connect(&self.context, &opening, &mut knows_bridges, self.patience).await?;
        let fetched = async {
            let mut connection = connected?;
            self.subscribe(&mut connection).await?;
            let snapshot = self.collect(&mut connection, &known).await?;
            // The snapshot is complete whether or not the DISCONNECT arrives.
            let _ = connection.disconnect().await;
            Ok(snapshot)
        };
        fetched.await.map_err(|error: Error| self.broker.describe(&error, &self.client_id))
    }

    async fn subscribe(&self, connection: &mut Connection) -> Result<(), Error> {
        // A replay has the lower of this QoS and its own, which tells the two kinds of values apart.
        let options = SubOptions { qos: QoS::AtLeastOnce, ..SubOptions::default() };
        // Subscribing to a shared subscription or a queue would consume its messages.
        for filter in self.filters.iter().filter(|filter| !filter.starts_with('$')) {
            match within(self.patience, "subscribing", connection.subscribe(&[filter], options)).await {
                // The flow's own session reports it.
                Err(error) if error.reason == Some(ReasonCode::NotAuthorized) => {}
                result => result?,
            }
        }
        Ok(())
    }

    async fn collect(&self, connection: &mut Connection, known: &RetainedDigests) -> Result<Snapshot, Error> {
        let mut snapshot = Snapshot::default();
        let mut ping_at = Some(env::now() + QUIET_INTERVAL);
        let mut is_quiet = true;
        while !snapshot.is_truncated() {
            let mut out = Vec::new();
            let received = match ping_at {
                Some(at) => timeout_at(at, connection.receive()).await.ok(),
                None => Some(within(self.patience, "reading retained messages", connection.receive()).await),
            };
            let Some(packet) = received.transpose()? else {
                ping_at = None;
                encode::pingreq(&mut out);
                connection.send(&out).await?;
                continue;
            };
            match decode_from_server(&packet, Version::V5)? {
                Packet::PingResp if is_quiet => break,
                Packet::PingResp => {
                    is_quiet = true;
                    ping_at = Some(env::now() + QUIET_INTERVAL);
                }
                Packet::Publish(publish) if publish.qos != QoS::AtMostOnce => {
                    is_quiet &= !publish.retain;
                    encode::puback(&mut out, Version::V5, publish.packet_id, ReasonCode::Success);
                    connection.send(&out).await?;
                }
                Packet::Publish(publish) if publish.retain => {
                    is_quiet = false;
                    let (topic, payload) = digests(publish.topic, publish.payload);
                    let expires =
                        publish.expiry_s.map(|seconds| env::now() + Duration::from_secs(seconds.into()));
                    if snapshot.topics.insert(topic) && known.get(&topic) != Some(&payload) {
                        snapshot.changed_bytes += packet.len();
                        snapshot.changed.push(Value { topic, payload, packet, expires });
                    }
                }
                Packet::Publish(_) => {}
                other => return Err(unexpected(&other)),
            }
        }
        Ok(snapshot)
    }
}
