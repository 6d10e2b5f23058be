//! Snapshots: the state is frozen without copying, written record by record, and read back.
//!
//! `magic, version, record…, end record`. A record is `kind (u8), length (u32), CRC32C (u32) of
//! kind, length and body, body`, little endian; the body is a run of postcard items of that kind.
//! Equal states give equal bytes. A message in many queues is written once.

mod claims;
mod contents;
mod read;
mod records;
mod write;

use std::sync::Arc;

use bytes::Bytes;
use mqtt::Message;
use serde::{Deserialize, Serialize};

use crate::cluster::nodes::EpochId;
use crate::retained::replay::Revision;
use crate::{Delayed, DelayedId, Incarnation};

pub use contents::Contents;
pub(crate) use read::damaged;
pub use write::Frozen;

const MAGIC: [u8; 8] = *b"RKYSTATE";
const VERSION: u32 = 1;
/// Items are packed into records of about this size.
const RECORD_BYTES: usize = 64 << 10;
/// A longer record is taken for damage.
const RECORD_BYTES_MAX: u32 = 1 << 30;

mod kind {
    pub const META: u8 = 1;
    pub const NODES: u8 = 2;
    pub const ROUTE: u8 = 3;
    pub const MESSAGE: u8 = 4;
    pub const RETAINED: u8 = 5;
    pub const CLAIM: u8 = 6;
    pub const TURN: u8 = 7;
    pub const PART: u8 = 8;
    pub const WALL_CLOCKS: u8 = 9;
    pub const SHARED_MEMBERS: u8 = 10;
    pub const BACKLOG: u8 = 11;
    pub const USER: u8 = 12;
    pub const RULES: u8 = 13;
    pub const BAN: u8 = 14;
    pub const DRAIN: u8 = 15;
    pub const API_KEY: u8 = 16;
    pub const FLOWS: u8 = 17;
    pub const FLOW: u8 = 18;
    pub const LOGIN: u8 = 19;
    pub const DATE: u8 = 20;
    pub const USER_GROUP: u8 = 21;
    pub const BEHIND_GROUPS: u8 = 22;
    pub const DELAYED: u8 = 30;
    pub const OUTAGE: u8 = 31;
    // Since `STORE_LEVEL`. The last three replace `MESSAGE`, `CLAIM` and `BACKLOG`.
    pub const FEEDS: u8 = 32;
    pub const FEED: u8 = 33;
    pub const PRESSURE: u8 = 34;
    pub const TIMED_MESSAGE: u8 = 35;
    pub const CLAIM_WITH_OVERFLOW: u8 = 36;
    pub const BACKLOG_WITH_OVERFLOW: u8 = 37;
    // Since `STREAMS_LEVEL`.
    pub const TIMESTAMPS: u8 = 38;
    pub const STREAM: u8 = 39;
    pub const PLACE: u8 = 40;
    pub const WORK_QUEUE: u8 = 41;
    // Since `FLOW_QUEUES_LEVEL`. Follows the flow's `WORK_QUEUE`.
    pub const FLOW_STATE: u8 = 42;
    // Since `SERVICE_KEYS_LEVEL`. Replaces `API_KEY`, so that no reader can take the key without its scope.
    pub const SCOPED_API_KEY: u8 = 50;
    // Since `UNIQUE_IDS_LEVEL`. `ID_RANGES` follows its `WORK_QUEUE`.
    pub const ID_SEED: u8 = 60;
    pub const ID_RANGES: u8 = 61;
    // Since `DISCARD_LEVEL`. Each follows its `STREAM` or `WORK_QUEUE`.
    pub const STREAM_HOLES: u8 = 70;
    pub const QUEUE_HOLES: u8 = 71;
    // Since `STATE_BUDGET_LEVEL`.
    pub const STATE_BUDGET: u8 = 95;
    // Since `DISK_ERASURE_LEVEL`.
    pub const ERASURES: u8 = 140;
    // Since `DISK_SHARES_LEVEL`.
    pub const OVER_SHARE: u8 = 93;
    // Since `RETAINED_OWNER_LEVEL`. Replaces `RETAINED` for a message with an owner, and adds its user, if any.
    pub const OWNED_RETAINED: u8 = 110;
    /// From [`SINK_OPTIONS_LEVEL`](crate::SINK_OPTIONS_LEVEL) on.
    pub const STREAM_OPTIONS: u8 = 120;
    pub const QUEUE_EXTENSION: u8 = 121;
    pub const QUEUE_KEYS: u8 = 122;
    // Since `SINK_OPTIONS_LEVEL`.
    pub const DEDUP_SINK: u8 = 145;
    pub const DEDUP_ID: u8 = 146;
    // Since `ERASE_LEVEL`. They follow `STREAM_HOLES`.
    pub const STREAM_ERASURES: u8 = 135;
    pub const TOMBSTONES: u8 = 136;
    pub const PENDING_TOMBSTONES: u8 = 137;
    // Since `JOB_EXPIRY_LEVEL`. Follows its `WORK_QUEUE`.
    pub const EXPIRED_LETTERS: u8 = 165;
    // Since `READERS_LEVEL`. Replaces `TIMED_MESSAGE` for the entry of a `$reader`, and adds its tag.
    pub const READER_MESSAGE: u8 = 130;
    // Since `SCHEMAS_LEVEL`.
    pub const SCHEMA: u8 = 173;
    // Since `REBALANCE_LEVEL`.
    pub const REBALANCE: u8 = 185;
    // Since `TENANTS_LEVEL`.
    pub const TENANT: u8 = 190;
    pub const USER_QUOTAS: u8 = 191;
    // Replaces `API_KEY`, so that no reader can take the key without its tenant.
    pub const TENANT_API_KEY: u8 = 196;
    // Since `TENANTS_LEVEL`. `CLEAN_SUBSCRIPTIONS` follows the claims.
    pub const CLEAN_SUBSCRIPTIONS: u8 = 200;
    pub const QUEUED_VERSION: u8 = 201;
    pub const QUEUED_BYTES: u8 = 202;
    pub const PUBLISH_RATES: u8 = 203;
    // Since `SPARKPLUG_LEVEL`.
    pub const BIRTH_REVISION: u8 = 210;
    pub const BIRTH_HISTORY: u8 = 211;
    pub const END: u8 = 255;
}

#[derive(Serialize, Deserialize)]
struct Meta {
    clock_ms: u64,
    last_incarnation: Incarnation,
    feature_level: u32,
    retained_revision: Revision,
}

#[derive(Serialize, Deserialize)]
struct RetainedItem {
    message: Arc<Message>,
    revision: Revision,
}

#[derive(Serialize, Deserialize)]
struct DelayedItem {
    id: DelayedId,
    delayed: Arc<Delayed>,
}

/// The last item. A snapshot that was cut at the end of a record lacks it.
#[derive(Serialize, Deserialize)]
struct End {
    items: u64,
}

/// A chunk of a command whose last chunk is missing.
#[derive(Serialize, Deserialize)]
struct PartItem {
    epoch_id: EpochId,
    #[serde(with = "mqtt::raw")]
    bytes: Bytes,
}
