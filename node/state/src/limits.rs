//! Bounds of the replicated state. Every node must agree on them: they decide what `apply` keeps. Configured
//! ones travel with the node whose commands they bound, see [`NodeLimits`].

use serde::{Deserialize, Serialize};
use util::settings::word_setting;

use crate::Size;

/// What a node's clients may store in the cluster. `NodeUp` carries it, so that every node judges a command
/// by the limits of the node it comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLimits {
    /// Subscriptions of one persistent session.
    pub subscriptions_per_client: u32,
    /// Retained messages of the whole cluster, beyond which a message of this node is not retained.
    pub retained_messages: u32,
    /// Their bytes: topics, payloads, properties and publishers.
    pub retained_bytes: u64,
    /// The queue of one persistent session.
    pub queue: QueueLimits,
}

/// Bounds of the delayed messages of the whole cluster. Each command that adds one has those of its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayedLimits {
    pub messages: u32,
    /// Topics, payloads, properties and the names of publishers.
    pub bytes: u64,
}

impl Default for DelayedLimits {
    fn default() -> Self {
        Self { messages: 1_000_000, bytes: 256 << 20 }
    }
}

/// The shares of the delayed messages that clients may use. Operators and flows have no quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayedQuota {
    /// For each user, and for each client id of anonymous clients.
    pub per_user: DelayedLimits,
    /// For all anonymous clients together, since they can choose any number of client ids.
    pub anonymous: DelayedLimits,
}

impl DelayedQuota {
    /// The quotas in a store of size `total`. A user's default, for each limit that is `None`, is half of the store.
    /// Anonymous clients share three quarters of it, or a user's quota if that is larger.
    pub fn new(total: DelayedLimits, messages_per_user: Option<u32>, bytes_per_user: Option<u64>) -> Self {
        let per_user = DelayedLimits {
            messages: messages_per_user.unwrap_or(total.messages.div_ceil(2)),
            bytes: bytes_per_user.unwrap_or(total.bytes.div_ceil(2)),
        };
        let anonymous = DelayedLimits {
            messages: per_user.messages.max(total.messages - total.messages / 4),
            bytes: per_user.bytes.max(total.bytes - total.bytes / 4),
        };
        Self { per_user, anonymous }
    }
}

/// The limit that one more delayed message would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DelayedLimit {
    #[error("the delayed message store is full: see limits.max_delayed_messages and max_delayed_bytes")]
    Store,
    #[error(
        "delayed message quota exceeded: see limits.max_delayed_messages_per_user and \
         max_delayed_bytes_per_user"
    )]
    User,
    #[error("the shared delayed message quota for anonymous clients is exceeded")]
    Anonymous,
}

/// What a node's configuration allows of delayed messages.
#[derive(Clone, Copy, Debug)]
pub struct DelayPolicy {
    pub limits: DelayedLimits,
    pub quota: DelayedQuota,
    pub max_delay_s: u32,
}

impl DelayPolicy {
    /// Five years.
    pub const DEFAULT_MAX_DELAY_S: u32 = 157_680_000;
}

impl Default for DelayPolicy {
    fn default() -> Self {
        let limits = DelayedLimits::default();
        Self { limits, quota: DelayedQuota::new(limits, None, None), max_delay_s: Self::DEFAULT_MAX_DELAY_S }
    }
}

/// Bounds of a persistent session's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueLimits {
    /// Messages that wait or are in flight.
    pub messages: u32,
    /// Their bytes: topics, payloads, properties and publishers. A single message may be larger.
    pub bytes: u64,
    pub when_full: WhenFull,
}

/// What happens to messages that exceed a persistent session's queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WhenFull {
    /// The oldest unsent message is dropped.
    #[default]
    DropOldest,
    /// The publish is refused.
    Refuse,
}

impl QueueLimits {
    pub const UNLIMITED: Self = Self { messages: u32::MAX, bytes: u64::MAX, when_full: WhenFull::DropOldest };

    /// [`Size::MAX`] if nothing is limited.
    #[inline]
    pub fn size(&self) -> Size {
        let messages = if self.messages == u32::MAX { u64::MAX } else { self.messages.into() };
        Size { messages, bytes: self.bytes }
    }

    pub(crate) fn are_exceeded_by(&self, messages: usize, bytes: usize) -> bool {
        messages > self.messages as usize || bytes as u64 > self.bytes
    }
}

impl Default for QueueLimits {
    fn default() -> Self {
        Self::UNLIMITED
    }
}

impl Default for NodeLimits {
    fn default() -> Self {
        Self {
            subscriptions_per_client: 100_000,
            retained_messages: 1_000_000,
            retained_bytes: 1 << 30,
            queue: QueueLimits::default(),
        }
    }
}

/// The sessions that end in the command that removes their user. The leader's sweeps pace the rest, with their wills.
pub const ENDED_WITH_USER_MAX: usize = 16;

/// How many positions beyond the client's Receive Maximum are reserved for the owner, so that it need not
/// wait for the log between acknowledgements.
pub const RESERVE_AHEAD: usize = 1024;

/// Packet ids are `1 + seq mod 65535`: this many consecutive positions have different ones.
pub const PACKET_IDS: u64 = 65_535;

/// Deliveries of one session that may have a packet id at the same time.
pub const RESERVED_MAX: usize = PACKET_IDS as usize - 1;

/// What a connected session holds in memory before new messages go to the store: unsent messages, and the bytes of all.
/// Enough to absorb a burst without a second write.
pub const SESSION_IN_MEMORY: Size = Size { messages: 16_384, bytes: 16 << 20 };

/// The same for the queue of a shared subscription.
pub const GROUP_IN_MEMORY: Size = Size { messages: 4_096, bytes: 4 << 20 };

/// The same for messages that cannot go to a feed, because they are for one session only: those that a shared
/// subscription assigns to it, and the first one of a subscription to presence.
pub const ASSIGNED_IN_MEMORY: Size = Size { messages: 100_000, bytes: 64 << 20 };

/// The connections of linked sites divide this fraction of the smallest state budget into their allowances.
pub const SITE_BUDGET_DIVISOR: u64 = 16;
/// The bounds of one allowance.
pub const SITE_ALLOWANCE_BYTES: std::ops::RangeInclusive<usize> = 4 << 10..=2 << 20;
/// The bounds of the limit on those connections. Further bridges use plain MQTT.
pub const SITE_ENDPOINTS: std::ops::RangeInclusive<usize> = 1_024..=65_536;
/// The connections under one name and user, which a fleet with one configuration shares.
pub const SITE_ENDPOINTS_PER_NAME: usize = 256;
/// The queue of a site's session takes retained messages at QoS 0 up to this size. Beyond it, each topic's last one waits.
pub const SITE_RETAINED_IN_MEMORY: Size = Size { messages: 4_096, bytes: 4 << 20 };
/// The separate ranges of a flow's queue that can be finished ahead of its oldest message.
pub const FLOW_HOLES_MAX: usize = 16_384;
/// The positions that an inbound flow remembers: 4,096, twice what the center can redeliver.
pub const DOWNLINK_POSITIONS_BYTES: usize = 256 << 10;

/// How long a denied delivery is kept: long enough to notice the alarm and revert a mistake, but not so long that a later
/// grant reveals a client's whole absence.
pub const WITHHELD_FOR_S: u32 = 24 * 3_600;
/// What a session sets aside. Each message has an entry in memory, and the disk budget cannot evict it, so the rest stays
/// in the session's backlog.
pub const WITHHELD_MAX: Size = Size { messages: 100_000, bytes: 64 << 20 };
/// As [`WITHHELD_MAX`], while a node reports [`Pressure`](crate::Pressure).
pub const WITHHELD_UNDER_PRESSURE: Size = Size { messages: 1_000, bytes: 1 << 20 };
/// What a session or a shared subscription holds in memory while a node reports memory [`Pressure`](crate::Pressure).
pub const UNDER_PRESSURE: Size = Size { messages: 32, bytes: 16 << 10 };

/// What one `Spill` moves to the store: the entries of its sessions, and bytes. Its last message may exceed the bytes.
pub const SPILL_PAGE: Size = Size { messages: 8_192, bytes: 4 << 20 };

/// What one `Advance` moves from the store to a session. Its entries are references to the records.
pub const SESSION_PAGE: Size = Size { messages: 2048, bytes: 8 << 20 };

/// The same for a shared subscription, whose messages go through the log with it.
pub const GROUP_PAGE: Size = Size { messages: 2048, bytes: 512 << 10 };

/// A connected consumer takes new messages in memory again once fewer than this are left in the store.
pub const REJOIN_BELOW: u64 = 1024;

/// Most offline sessions of one filter whose limits a publish checks before it is refused. The limits of further ones
/// may be exceeded; the disk budget still holds.
pub const OFFLINE_CHECKED_MAX: usize = 1024;

/// Feeds, and bytes of user names and client IDs, in one [`OverShare`](crate::OverShare).
pub const OVER_SHARE_FEEDS_MAX: usize = 32_768;
pub const OVER_SHARE_NAME_BYTES_MAX: usize = 128 << 10;

/// Most subscribers of one filter whose owner a publish looks up in an [`OverShare`](crate::OverShare). Further ones are
/// refused by their feed.
pub const OWNERS_CHECKED_MAX: usize = 16;

/// Bytes of stored messages that are read at a time for one session; a single message may be larger.
pub const LOAD_BYTES: usize = 1 << 20;

/// Below [`V0_1_THIRD`](crate::release::V0_1_THIRD): how many incomplete deliveries beyond its Receive Maximum a session
/// may have and still get messages of shared subscriptions.
pub const SHARED_AHEAD: usize = 64;

/// Most waiting messages of shared subscriptions that one command hands out: of one subscription, or of all
/// that a client has.
pub const HANDED_OUT_MAX: usize = 1024;

/// After this many of a client's shared subscriptions in which messages still wait because no member has
/// room, a command leaves the others to the next one.
pub const STUCK_MAX: usize = 16;

/// When one member of a shared subscription gains room, this many others are checked for each waiting message.
pub(crate) const PROBES_MAX: usize = 64;

/// How often a refused message of a shared subscription goes to another member. After that it is dropped, or
/// it would go round for ever.
pub const MOVES_MAX: u8 = 8;

/// Most expired retained messages that one `Tick` removes.
pub const RETAINED_EXPIRED_PER_TICK: usize = 1024;

/// Most retained topics that one step of a client's replays, or of a listing, visits: it holds the lock of
/// the state.
pub const REPLAY_VISITS_MAX: usize = 1024;
/// Once the commands of a pack have visited this many, each further one gets the minimum.
pub const PACK_REPLAY_VISITS_MAX: usize = 8 * REPLAY_VISITS_MAX;
pub const REPLAY_VISITS_MIN: usize = 8;

/// Client ids or filters that one step of a listing visits. It ends with the shard in which this is reached.
pub const LISTING_VISITS_MAX: usize = 8_192;

/// A session's queue gets more retained messages while fewer deliveries than this wait in it: enough that its
/// client need not wait for them, and far from the queue's own bound.
pub const REPLAY_BELOW: usize = 256;

/// A session's queue gets no more retained messages while it has this many bytes.
pub const REPLAY_BELOW_BYTES: usize = 8 << 20;

/// Most topics of one replay whose retained message was sent early. Beyond that, a newer message of another
/// topic is delivered before the topic's retained one.
pub const REPLAY_EARLY_MAX: usize = 4096;

/// The session clock advances by at most this much in one step, milliseconds. The rest of a longer step was an outage.
pub const CLOCK_STEP_MAX_MS: u64 = 1_000;

/// After a stop of all nodes, a node's wall clock counts if its last report was at most this old by the
/// replicated clock, milliseconds. Nodes that left earlier are not waited for.
pub const WALL_CLOCK_AGE_MAX_MS: u64 = 600_000;

/// How long it may take after a node's return, by the replicated clock, to learn whether other nodes kept
/// running and what their wall clocks say, milliseconds. Longer than a lease: epochs that are over have been
/// declared down by then.
pub const RESTART_TIMEOUT_MS: u64 = 5_000;

/// Users, rules and bans of the cluster.
pub const USERS_MAX: usize = 10_000_000;
pub const RULES_MAX: usize = 10_000;
pub const BANS_MAX: usize = 100_000;
/// Users below [`V0_2`](crate::release::V0_2).
pub(crate) const LEGACY_USERS_MAX: usize = 1_000_000;

/// API keys. Each request with a key is compared with all of them.
pub const API_KEYS_MAX: usize = 1_000;

/// Tenants. Each has its own series in the metrics.
pub const TENANTS_MAX: usize = 10_000;

/// Users with quotas of their own.
pub const USER_QUOTAS_MAX: usize = 100_000;

/// Flows. Every node holds their definitions in memory.
pub const FLOWS_MAX: usize = 20_000;
/// Longest definition of a flow.
pub const FLOW_BYTES_MAX: usize = 32 << 10;
/// Names and definitions of all flows.
pub const FLOWS_BYTES_MAX: usize = 64 << 20;

/// Schemas. Every node holds them in memory.
pub const SCHEMAS_MAX: usize = 1_000;
/// The descriptor set of one schema.
pub const SCHEMA_BYTES_MAX: usize = 256 << 10;
/// Names and descriptor sets of all schemas.
pub const SCHEMAS_BYTES_MAX: usize = 8 << 20;

/// The checkpoint of a flow's source.
pub const FLOW_CHECKPOINT_BYTES_MAX: usize = 128 << 10;
/// Dead letters may take this fraction of a flow's queue, so that they cannot crowd out its backlog.
pub const FLOW_DEAD_SHARE: u64 = 4;

/// Kinds of devices of one user that are told apart.
pub const DEVICES_MAX: usize = 64;

/// Most connections that one log-in replaces because they are from the same kind of device.
pub const REPLACED_MAX: usize = 64;

/// Groups of users, the members of one, the groups of a user, and the members of all groups.
pub const GROUPS_MAX: usize = 100_000;
pub const GROUP_MEMBERS_MAX: usize = 10_000;
pub const GROUPS_PER_USER_MAX: usize = 1_000;
pub const MEMBERSHIPS_MAX: usize = 2_000_000;
/// Subscriptions of one group.
pub const GROUP_SUBSCRIPTIONS_MAX: usize = 16;
/// Most clients that get the subscriptions of their groups in one command; each tick continues.
pub const FOLLOWED_PER_STEP: usize = 256;
/// The same in subscriptions. The last client gets all of its own.
pub const FOLLOWED_SUBSCRIPTIONS_PER_STEP: usize = FOLLOWED_PER_STEP * GROUP_SUBSCRIPTIONS_MAX;

/// Most expired bans that one `Tick` removes.
pub const BANS_LIFTED_PER_TICK: usize = 1024;

/// The [fan-out](crate::PublishMatch::fan_out) of the commands that a node has in flight to the log, and of one sweep.
/// The last publish or session may exceed it.
pub const FAN_OUT_MAX: usize = 8_192;
/// What choosing and serving a member of a shared subscription costs, in deliveries.
pub(crate) const GROUP_FAN_OUT: usize = 4;
/// Writing this many bytes to a socket costs about as much as a small delivery.
const BYTES_PER_DELIVERY: usize = 4 << 10;

/// The fan-out of a message of this size, in small deliveries.
#[inline]
pub const fn weighted_fan_out(fan_out: usize, bytes: usize) -> usize {
    fan_out * (1 + bytes / BYTES_PER_DELIVERY)
}
/// As [`weighted_fan_out`], for a will or a delayed message. Its command is small, but may write it to the message store.
pub const fn deferred_fan_out(replicated: usize, clean: usize, bytes: usize) -> usize {
    const STORED_BYTES_PER_DELIVERY: usize = 256;
    weighted_fan_out(replicated + clean, bytes)
        + if replicated > 0 { bytes / STORED_BYTES_PER_DELIVERY } else { 0 }
}
/// Moving so many entries into or within a queue takes about as long as a delivery.
pub const ENTRIES_PER_DELIVERY: usize = 4;
/// A search of so many steps in the topic index takes about as long as a delivery.
pub const STEPS_PER_DELIVERY: usize = 16;

/// With more persistent sessions that may get a message at QoS 0, a search does not list them.
pub const ONLINE_MAX: usize = 8_192;
/// Persistent sessions that one step of a delivery to more of them visits.
pub const ONLINE_PAGE: usize = 1024;

/// Most claims or routes that one search for due work visits: `apply` waits for it.
pub const DUE_VISITS_MAX: usize = 20_000;

/// Streams and work queues of the cluster.
pub const STREAMS_MAX: usize = 1_000;
pub const WORK_QUEUES_MAX: usize = 1_000;
/// The name of a stream or work queue, its topic filters, and the length of each.
pub const SINK_NAME_BYTES_MAX: usize = 64;
pub const SINK_FILTERS_MAX: usize = 16;
pub const SINK_FILTER_BYTES_MAX: usize = 1_024;

/// Ranges of erased offsets between the retained messages of one stream. Each takes about 30 bytes on every node.
pub const TOMBSTONES_MAX: usize = 1 << 22;
pub const TOMBSTONES_PER_COMMAND: usize = 2048;
/// A command that revokes erased messages ends with the session that takes it beyond this many queue entries.
pub const REVOKED_ENTRIES_PER_COMMAND: usize = 8192;
/// What one command moves from a stream to a persistent session. Its entries are references to the records.
pub const STREAM_PAGE: Size = Size { messages: 1024, bytes: 4 << 20 };

/// Jobs of one queue that are leased or wait for a retry. The state has an entry for each; further jobs wait their turn.
pub const JOBS_UNDER_WAY_MAX: usize = 16_384;
/// Bounds of a work queue's configuration.
pub const JOB_ATTEMPTS_MAX: u64 = 1_000;
pub const JOB_DELAY_MAX_MS: u64 = 86_400_000;
pub const JOB_PREFETCH_MAX: u64 = 1_000;
/// Doubling does not raise a backoff beyond this.
pub const JOB_BACKOFF_MAX_MS: u64 = 300_000;
/// The replicated clock lags by up to one tick. This keeps a deadline or a backoff from ending early.
pub const JOB_DEADLINE_SLACK_MS: u64 = 250;
/// Most leases that one tick ends or begins.
pub const JOBS_PER_TICK: usize = 8_192;
/// A node renews its leases well within this time, so one ends only if the node has lost track of the job.
pub const JOB_LEASE_MS: u64 = 30_000;
/// See [`WorkQueueConfig::avoidance_ms`](crate::WorkQueueConfig::avoidance_ms).
pub const JOB_AVOIDANCE_MAX_MS: u64 = 10_000;
/// Orderly leaves of its workers that a job survives without using up an attempt. Without a limit, a job that makes its
/// worker exit cleanly would be retried forever.
pub const JOB_INTERRUPTIONS_MAX: u8 = 20;
/// Of the reason that a worker gives for a failure.
pub const JOB_REASON_BYTES_MAX: usize = 512;
/// Unfinished jobs of one ordered queue.
pub const ORDERED_JOBS_MAX: u64 = 4_000_000;
/// What each of them counts against the state budget. `apply` depends on it.
pub const ORDERED_JOB_BYTES: u64 = 64;
pub const DEDUP_WINDOW_MAX_MS: u64 = 7 * 86_400_000;
/// The `msg-id`s that all streams and work queues remember, and the fraction of the smallest state budget that they may take.
pub const DEDUP_IDS_MAX: u64 = 4_000_000;
pub const DEDUP_BUDGET_DIVISOR: u64 = 8;
/// What each of them counts against that budget. `apply` depends on it.
pub const DEDUP_ID_BYTES: u64 = 128;
/// Most of them that one tick expires or evicts.
pub const DEDUP_EXPIRED_PER_TICK: usize = 2_048;
/// Dead letters of one queue that were removed one by one, while an older one is left.
pub const DEAD_HOLES_MAX: usize = 4_096;
/// Separate runs of expired jobs that were removed from between older and newer ones of a queue. The same applies to its
/// dead letters.
pub const EXPIRED_RUNS_MAX: usize = 32_768;

word_setting!(WhenFull { DropOldest = "drop_oldest", Refuse = "refuse" });
