//! Snapshot format 1, which releases up to 0.2 wrote.
//!
//! Its items have no fields. What an entity gained after its first release is in a side record, or in a sibling kind that
//! replaces the original one.

mod decode;

pub(in crate::format) use decode::{Upgrader, claim, is_claim};

pub(in crate::format) const VERSION: u32 = 1;

pub(in crate::format) mod kind {
    // Level 4.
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

    // Level 10.
    pub const FLOWS: u8 = 17;
    pub const FLOW: u8 = 18;
    pub const LOGIN: u8 = 19;
    pub const DATE: u8 = 20;
    pub const USER_GROUP: u8 = 21;
    pub const BEHIND_GROUPS: u8 = 22;
    pub const DELAYED: u8 = 30;

    // Level 15.
    pub const OUTAGE: u8 = 31;
    pub const FEEDS: u8 = 32;
    pub const FEED: u8 = 33;
    pub const PRESSURE: u8 = 34;
    pub const TIMED_MESSAGE: u8 = 35;
    pub const CLAIM_WITH_OVERFLOW: u8 = 36;
    pub const BACKLOG_WITH_OVERFLOW: u8 = 37;
    pub const TIMESTAMPS: u8 = 38;
    pub const STREAM: u8 = 39;
    pub const PLACE: u8 = 40;
    pub const WORK_QUEUE: u8 = 41;
    pub const FLOW_STATE: u8 = 42;
    pub const SCOPED_API_KEY: u8 = 50;

    // Level 16.
    pub const ID_SEED: u8 = 60;
    pub const ID_RANGES: u8 = 61;
    pub const STREAM_HOLES: u8 = 70;
    pub const QUEUE_HOLES: u8 = 71;
    pub const OVER_SHARE: u8 = 93;
    pub const STATE_BUDGET: u8 = 95;
    pub const OWNED_RETAINED: u8 = 110;
    pub const STREAM_OPTIONS: u8 = 120;
    pub const QUEUE_EXTENSION: u8 = 121;
    pub const QUEUE_KEYS: u8 = 122;
    pub const READER_MESSAGE: u8 = 130;
    pub const STREAM_ERASURES: u8 = 135;
    pub const TOMBSTONES: u8 = 136;
    pub const PENDING_TOMBSTONES: u8 = 137;
    pub const ERASURES: u8 = 140;
    pub const DEDUP_SINK: u8 = 145;
    pub const DEDUP_ID: u8 = 146;
    pub const EXPIRED_LETTERS: u8 = 165;
    pub const SCHEMA: u8 = 173;
    pub const REBALANCE: u8 = 185;
    pub const TENANT: u8 = 190;
    pub const USER_QUOTAS: u8 = 191;
    pub const TENANT_API_KEY: u8 = 196;
    pub const CLEAN_SUBSCRIPTIONS: u8 = 200;
    pub const QUEUED_VERSION: u8 = 201;
    pub const QUEUED_BYTES: u8 = 202;
    pub const PUBLISH_RATES: u8 = 203;
    pub const BIRTH_REVISION: u8 = 210;
    pub const BIRTH_HISTORY: u8 = 211;
}
