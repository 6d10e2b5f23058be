//! Feature levels: what nodes of different versions may use towards each other.
//!
//! A release that adds a command, or a new meaning of one, increments the level. Nodes report their level
//! when they start. The leader raises the cluster's level once every member understands it; until then nobody
//! uses what is new. After that, nodes of older releases are kept out: they would have to stop at the first
//! such command.
//!
//! Nodes replay old log entries from different snapshots, so `apply` keeps the behavior of every release. Each rule that
//! a [release](crate::release) changed has a predicate here, and nothing else in this crate compares levels.

use super::Cluster;
use crate::limits::QueueLimits;
use crate::release::{V0_1_FIRST, V0_1_SECOND, V0_1_THIRD, V0_2};
use crate::{Effect, NodeId, NodeInfo};

/// Since this level there may be API keys.
pub const API_KEYS_LEVEL: u32 = V0_1_FIRST;
/// Since this level a node may change its client limit after its start.
pub const ROOM_LEVEL: u32 = V0_1_FIRST;

/// Since this level a verifier can be replaced without disconnecting its user's clients.
pub const VERIFIERS_LEVEL: u32 = V0_1_SECOND;
/// Since this level there may be flows.
pub const FLOWS_LEVEL: u32 = V0_1_SECOND;
/// Since this level connections propose [`Command::LogIn`](crate::Command::LogIn) and
/// [`Command::LogOff`](crate::Command::LogOff).
pub const LOGINS_LEVEL: u32 = V0_1_SECOND;
/// Since this level the server subscribes clients.
pub const PRESUBSCRIPTION_LEVEL: u32 = V0_1_SECOND;
/// Since this level messages can be delayed.
pub const DELAYED_LEVEL: u32 = V0_1_SECOND;
/// Since this level connections propose [`Command::Retain`](crate::Command::Retain).
pub const RETAIN_LEVEL: u32 = V0_1_SECOND;
/// Since this level connections propose [`Command::FencedLogIn`](crate::Command::FencedLogIn) and
/// [`Command::Flush`](crate::Command::Flush).
pub const FENCED_CLAIMS_LEVEL: u32 = V0_1_THIRD;
/// Since this level the leader proposes [`Command::Clock`](crate::Command::Clock), and the clock catches up with time
/// that passed without a leader.
pub const CLOCK_LEVEL: u32 = V0_1_THIRD;
/// Since this level publishers have quotas of delayed messages.
pub const DELAYED_QUOTA_LEVEL: u32 = V0_1_THIRD;
/// Since this level the backlogs of offline and slow consumers are in the message store.
pub const STORE_LEVEL: u32 = V0_1_THIRD;
/// Since this level there may be streams and work queues, and a member of a shared subscription is assigned no more than
/// its window.
pub const STREAMS_LEVEL: u32 = V0_1_THIRD;
/// Since this level flows keep their backlog and their dead letters in a queue, and not in a session.
pub const FLOW_QUEUES_LEVEL: u32 = V0_1_THIRD;
/// Since this level a password hash need not be in an [original format](auth::PasswordHash::is_original_format).
pub const PASSWORD_HASHES_LEVEL: u32 = V0_1_THIRD;
/// Since this level API keys may have the role of a service, and a topic scope.
pub const SERVICE_KEYS_LEVEL: u32 = V0_1_THIRD;
/// Since this level rules may use [`connect`, `exact`, `share` and `$#`](auth::Rule::uses_extensions).
pub const RULE_EXTENSIONS_LEVEL: u32 = V0_1_THIRD;
/// Since this level the subscription of a persistent session may have an [`Overlap`](crate::Overlap) other than `Merged`.
pub const COPY_PER_IDENTIFIER_LEVEL: u32 = V0_1_THIRD;
/// Since this level flows may read delivery events.
pub const DELIVERY_EVENTS_LEVEL: u32 = V0_1_THIRD;
/// Since this level nodes propose [`Command::Reseed`](crate::Command::Reseed), and job and row ids depend on it.
pub const UNIQUE_IDS_LEVEL: u32 = V0_2;
/// Since this level all nodes seal the messages that they bridge, so loop-prevention marks without a seal are ignored.
pub const SEALS_LEVEL: u32 = V0_2;
/// Since this level a flow's dead letters may exceed their limit, and the excess takes no room from its backlog.
pub const DEAD_LETTER_OVERFLOW_LEVEL: u32 = V0_2;
/// Since this level every member reports whether it holds all stored messages, and the leader checks that for a removal.
pub const COMPLETENESS_LEVEL: u32 = V0_2;
/// Since this level an operator can [discard](crate::Command::Discard) stored messages that no node can read.
pub const DISCARD_LEVEL: u32 = V0_2;
/// Since this level single messages can be [erased](crate::Erase) from a stream, and from the queues of its readers.
pub const ERASE_LEVEL: u32 = V0_2;
/// Since this level nodes propose [`Command::OverShare`](crate::Command::OverShare), and
/// [`Pressure::disk`](crate::Pressure::disk) refuses under either overflow policy.
pub const DISK_SHARES_LEVEL: u32 = V0_2;
/// Since this level nodes report their [`StateBudget`](crate::StateBudget).
pub const STATE_BUDGET_LEVEL: u32 = V0_2;
/// Since this level a retained message is charged to its publisher's owner, and small owners may overdraw the limits.
pub const RETAINED_OWNER_LEVEL: u32 = V0_2;
/// Since this level users may have generated passwords, can be [added in batches](crate::Change::SetUsers), and may number
/// more than a million.
pub const GENERATED_CREDENTIALS_LEVEL: u32 = V0_2;
/// Since this level there are tenants and quotas.
pub const TENANTS_LEVEL: u32 = V0_2;
/// Since this level a password hash may be in a [framework's format](auth::PasswordHash::is_framework_format).
pub const FRAMEWORK_HASHES_LEVEL: u32 = V0_2;
/// Since this level there may be [schemas](crate::Schemas).
pub const SCHEMAS_LEVEL: u32 = V0_2;
/// Since this level a Redis target may wait for replicas.
pub const REDIS_WAIT_LEVEL: u32 = V0_2;
/// Since this level clients can subscribe to `$reader/…`.
pub const READERS_LEVEL: u32 = V0_2;
/// Since this level streams and work queues have [`StreamOptions`](crate::StreamOptions) and
/// [`QueueOptions`](crate::QueueOptions).
pub const SINK_OPTIONS_LEVEL: u32 = V0_2;
/// Since this level workers can answer explicitly, and nodes decide whether a job's attempt counts.
pub const WORKERS_LEVEL: u32 = V0_2;
/// Since this level expired jobs and their dead letters are removed from a work queue that is nearly full.
pub const JOB_EXPIRY_LEVEL: u32 = V0_2;
/// Since this level flows may decode Sparkplug, and nodes propose [`Command::Births`](crate::Command::Births).
pub const SPARKPLUG_LEVEL: u32 = V0_2;
/// Since this level connections can be [rebalanced](crate::Rebalance).
pub const REBALANCE_LEVEL: u32 = V0_2;
/// Since this level a member of a shared subscription can be suspended.
pub const SUSPENDED_MEMBERS_LEVEL: u32 = V0_2;

impl Cluster {
    /// The cluster's level; 0: none has been agreed on yet.
    pub fn feature_level(&self) -> u32 {
        self.feature_level
    }

    /// The level to which the cluster can be raised: what all `members` understand. A member that is down
    /// counts with the level of its last start. `None`: the cluster has that level already, or a member never
    /// started.
    pub fn feature_level_to_raise(&self, members: &[NodeId]) -> Option<u32> {
        let levels = members.iter().map(|node| Some(self.node(*node)?.info.feature_level));
        let common = levels.min_by_key(|level| level.unwrap_or(0))??;
        (common > self.feature_level).then_some(common)
    }

    /// `Command::Raise`. Void if a node that is up would not understand it: it may have started
    /// since the leader looked.
    pub(crate) fn raise(&mut self, level: u32) {
        let all_understand = self.nodes.live().all(|(.., info)| info.feature_level >= level);
        if all_understand && level > self.feature_level {
            let normalized_before = self.normalizes_member_names();
            self.feature_level = level;
            if !normalized_before && self.normalizes_member_names() {
                self.settings.groups.follow_normalized_names();
            }
        }
    }

    /// The limits of what has a position in a session's queue. Nodes of older releases have none, and must agree with
    /// this one.
    pub(crate) fn reserved_limits(&self, queue: QueueLimits) -> QueueLimits {
        if self.limits_reserved_deliveries() {
            return queue;
        }
        QueueLimits { messages: u32::MAX, bytes: u64::MAX, ..queue }
    }

    /// Whether a starting node understands the cluster's level. If not, it may not take part.
    pub(crate) fn understands(&self, node: NodeId, info: &NodeInfo, effects: &mut Vec<Effect>) -> bool {
        let understands = info.feature_level >= self.feature_level;
        if !understands {
            effects.push(Effect::Outdated { node, understood: info.feature_level, used: self.feature_level });
        }
        understands
    }
}

/// The rules that each release changed.
impl Cluster {
    /// One command hands out a bounded number of the messages that wait in a client's shared subscriptions.
    #[inline]
    pub(crate) fn bounds_handing_out(&self) -> bool {
        self.feature_level >= V0_1_FIRST
    }

    /// The leader proposes [`Command::Removed`](crate::Command::Removed) for nodes that are no longer members.
    #[inline]
    pub(crate) fn reports_removed_members(&self) -> bool {
        self.feature_level >= V0_1_SECOND
    }

    /// Connects and disconnects are published as presence messages.
    #[inline]
    pub(crate) fn publishes_presence(&self) -> bool {
        self.feature_level >= V0_1_SECOND
    }

    /// The limits of a session's queue also hold for what may have been sent.
    #[inline]
    pub(crate) fn limits_reserved_deliveries(&self) -> bool {
        self.feature_level >= V0_1_SECOND
    }

    /// A client ID can be claimed for [nobody](crate::Claimant::Nobody).
    #[inline]
    pub(crate) fn allows_claims_for_nobody(&self) -> bool {
        self.feature_level >= V0_1_SECOND
    }

    /// One step of applying a change of groups ends after a bounded number of subscriptions.
    #[inline]
    pub(crate) fn bounds_following_groups(&self) -> bool {
        self.feature_level >= V0_1_SECOND
    }

    /// Nodes that stayed up answer a restart with a [`ClockReport`](crate::ClockReport).
    #[inline]
    pub(crate) fn has_clock_reports(&self) -> bool {
        self.feature_level >= V0_1_THIRD
    }

    /// The name of a group member also stands for its normalized form.
    #[inline]
    pub(crate) fn normalizes_member_names(&self) -> bool {
        self.feature_level >= V0_1_THIRD
    }

    /// The backlogs of offline and slow consumers are in the message store.
    #[inline]
    pub fn has_store(&self) -> bool {
        self.feature_level >= V0_1_THIRD
    }

    /// A member of a shared subscription is assigned no more than its window, and only one message while memory is short.
    #[inline]
    pub(crate) fn assigns_within_window(&self) -> bool {
        self.feature_level >= V0_1_THIRD
    }

    /// A returned message goes to the clean members once its shared subscription has no persistent one.
    #[inline]
    pub(crate) fn returns_to_clean_members(&self) -> bool {
        self.feature_level >= V0_1_THIRD
    }

    /// Flows keep their backlog and their dead letters in a queue instead of a session.
    #[inline]
    pub(crate) fn has_flow_queues(&self) -> bool {
        self.feature_level >= V0_1_THIRD
    }

    /// Job and row IDs depend on the seed of [`Command::Reseed`](crate::Command::Reseed).
    #[inline]
    pub(crate) fn has_unique_ids(&self) -> bool {
        self.feature_level >= V0_2
    }

    /// A flow's dead letters may exceed their limit, and the excess takes no room from its backlog.
    #[inline]
    pub(crate) fn lets_dead_letters_overflow(&self) -> bool {
        self.feature_level >= V0_2
    }

    /// Single messages can be [erased](crate::Erase) from a stream, and from the queues of its readers.
    #[inline]
    pub(crate) fn erases_from_streams(&self) -> bool {
        self.feature_level >= V0_2
    }

    /// The state counts [erasures](crate::State::erasures), and nodes carry them out on disk.
    #[inline]
    pub(crate) fn erases_on_disk(&self) -> bool {
        self.feature_level >= V0_2
    }

    /// Owners have shares of the disk budget, and [`Pressure::disk`](crate::Pressure::disk) refuses publishes under either
    /// overflow policy.
    #[inline]
    pub(crate) fn has_disk_shares(&self) -> bool {
        self.feature_level >= V0_2
    }

    /// A retained message is charged to its publisher's owner.
    #[inline]
    pub(crate) fn charges_retained_to_owners(&self) -> bool {
        self.feature_level >= V0_2
    }

    /// There may be more than a million users.
    #[inline]
    pub(crate) fn allows_many_users(&self) -> bool {
        self.feature_level >= V0_2
    }

    /// There are tenants and quotas.
    #[inline]
    pub(crate) fn has_tenants(&self) -> bool {
        self.feature_level >= V0_2
    }

    /// A subscription beyond the [`FilterQuota`](crate::FilterQuota) is refused.
    #[inline]
    pub(crate) fn has_filter_quota(&self) -> bool {
        self.feature_level >= V0_2
    }

    /// `$reader/…` subscribes to a stream.
    #[inline]
    pub(crate) fn has_readers(&self) -> bool {
        self.feature_level >= V0_2
    }

    /// Nodes enforce the ack timeout and renew their leases, so the end of a lease is no job's fault.
    #[inline]
    pub(crate) fn nodes_judge_attempts(&self) -> bool {
        self.feature_level >= V0_2
    }

    /// Sparkplug births are recorded for the flows that decode them.
    #[inline]
    pub(crate) fn has_birth_registry(&self) -> bool {
        self.feature_level >= V0_2
    }

    /// Connections can be [rebalanced](crate::Rebalance).
    #[inline]
    pub(crate) fn can_rebalance(&self) -> bool {
        self.feature_level >= V0_2
    }

    /// A tick that was proposed before a restart cannot time that restart out.
    #[inline]
    pub(crate) fn caps_stale_ticks(&self) -> bool {
        self.feature_level >= V0_2
    }
}
