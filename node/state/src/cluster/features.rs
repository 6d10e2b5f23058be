//! Feature levels: what nodes of different versions may use towards each other.
//!
//! A release that adds a command, or a new meaning of one, increments the level. Nodes report their level
//! when they start. The leader raises the cluster's level once every member understands it; until then nobody
//! uses what is new. After that, nodes of older releases are kept out: they would have to stop at the first
//! such command.

use super::Cluster;
use crate::limits::QueueLimits;
use crate::{Effect, NodeId, NodeInfo};

/// Since this level there may be API keys.
pub const API_KEYS_LEVEL: u32 = 2;
/// Since this level a node may change its client limit after its start.
pub const ROOM_LEVEL: u32 = 3;
/// Since this level one command hands out a bounded number of the messages that wait in a client's shared
/// subscriptions. This decides who gets what, so all nodes must switch at the same log entry.
pub(crate) const HANDING_OUT_LEVEL: u32 = 4;
/// Since this level the leader proposes `Command::Removed` for nodes that are no longer members.
pub(crate) const REMOVED_LEVEL: u32 = 5;

/// Since this level a verifier can be replaced without disconnecting its user's clients.
pub const VERIFIERS_LEVEL: u32 = 6;
/// Since this level there may be flows.
pub const FLOWS_LEVEL: u32 = 7;
/// Since this level connections propose [`Command::LogIn`](crate::Command::LogIn) and
/// [`Command::LogOff`](crate::Command::LogOff).
pub const LOGINS_LEVEL: u32 = 8;
/// Since this level the server subscribes clients.
pub const PRESUBSCRIPTION_LEVEL: u32 = 8;
/// Since this level messages can be delayed.
pub const DELAYED_LEVEL: u32 = 8;
/// Since this level the limits of a session's queue also hold for what may have been sent. This decides who gets what.
pub(crate) const RESERVED_LIMITS_LEVEL: u32 = 9;
/// Since this level a client id can be claimed for nobody.
pub(crate) const CLAIM_FOR_NOBODY_LEVEL: u32 = 9;
/// Since this level a step of a change of groups ends after a number of subscriptions.
pub(crate) const BOUNDED_FOLLOWING_LEVEL: u32 = 9;
/// Since this level connections propose [`Command::Retain`](crate::Command::Retain).
pub const RETAIN_LEVEL: u32 = 10;
/// Since this level connections propose [`Command::FencedLogIn`](crate::Command::FencedLogIn) and
/// [`Command::Flush`](crate::Command::Flush).
pub const FENCED_CLAIMS_LEVEL: u32 = 11;
/// Since this level the leader proposes [`Command::Clock`](crate::Command::Clock), and the clock catches up with time
/// that passed without a leader.
pub const CLOCK_LEVEL: u32 = 11;
/// Since this level publishers have quotas of delayed messages.
pub const DELAYED_QUOTA_LEVEL: u32 = 11;
/// Since this level the name of a group member also stands for its normalized form.
pub(crate) const MEMBER_NAMES_LEVEL: u32 = 11;
/// Since this level the backlogs of offline and slow consumers are in the message store.
pub const STORE_LEVEL: u32 = 12;
/// Since this level there may be streams and work queues, and a member of a shared subscription is assigned no more than
/// its window.
pub const STREAMS_LEVEL: u32 = 13;
/// Since this level flows keep their backlog and their dead letters in a queue, and not in a session.
pub const FLOW_QUEUES_LEVEL: u32 = 14;
/// Since this level a password hash need not be in an [original format](auth::PasswordHash::is_original_format).
pub const PASSWORD_HASHES_LEVEL: u32 = 15;
/// Since this level API keys may have the role of a service, and a topic scope.
pub const SERVICE_KEYS_LEVEL: u32 = 15;
/// Since this level rules may use [`connect`, `exact`, `share` and `$#`](auth::Rule::uses_extensions).
pub const RULE_EXTENSIONS_LEVEL: u32 = 15;
/// Since this level the subscription of a persistent session may have an [`Overlap`](crate::Overlap) other than `Merged`.
pub const COPY_PER_IDENTIFIER_LEVEL: u32 = 15;
/// Since this level flows may read delivery events.
pub const DELIVERY_EVENTS_LEVEL: u32 = 15;
/// Since this level nodes propose [`Command::Reseed`](crate::Command::Reseed), and job and row ids depend on it.
pub const UNIQUE_IDS_LEVEL: u32 = 16;
/// Since this level all nodes seal the messages that they bridge, so loop-prevention marks without a seal are ignored.
pub const SEALS_LEVEL: u32 = 16;
/// Since this level a flow's dead letters may exceed their limit, and the excess takes no room from its backlog.
pub const DEAD_LETTER_OVERFLOW_LEVEL: u32 = 16;
/// Since this level every member reports whether it holds all stored messages, and the leader checks that for a removal.
pub const COMPLETENESS_LEVEL: u32 = 16;
/// Since this level an operator can [discard](crate::Command::Discard) stored messages that no node can read.
pub const DISCARD_LEVEL: u32 = 16;
/// Since this level single messages can be [erased](crate::Erase) from a stream, and from the queues of its readers.
pub const ERASE_LEVEL: u32 = 16;
/// Since this level the state counts [erasures](crate::State::erasures), and nodes carry them out on disk.
pub(crate) const DISK_ERASURE_LEVEL: u32 = 16;
/// Since this level nodes propose [`Command::OverShare`](crate::Command::OverShare), and
/// [`Pressure::disk`](crate::Pressure::disk) refuses under either overflow policy.
pub const DISK_SHARES_LEVEL: u32 = 16;
/// Since this level nodes report their [`StateBudget`](crate::StateBudget).
pub const STATE_BUDGET_LEVEL: u32 = 16;
/// Since this level a retained message is charged to its publisher's owner, and small owners may overdraw the limits.
pub const RETAINED_OWNER_LEVEL: u32 = 16;
/// Since this level users may have generated passwords, can be [added in batches](crate::Change::SetUsers), and may number
/// more than a million.
pub const GENERATED_CREDENTIALS_LEVEL: u32 = 16;
/// Since this level there are tenants and quotas.
pub const TENANTS_LEVEL: u32 = 16;
/// Since this level a password hash may be in a [framework's format](auth::PasswordHash::is_framework_format).
pub const FRAMEWORK_HASHES_LEVEL: u32 = 16;
/// Since this level there may be [schemas](crate::Schemas).
pub const SCHEMAS_LEVEL: u32 = 16;
/// Since this level a Redis target may wait for replicas.
pub const REDIS_WAIT_LEVEL: u32 = 16;
/// Since this level a subscription beyond the [`FilterQuota`](crate::FilterQuota) is refused.
pub(crate) const FILTER_QUOTA_LEVEL: u32 = 16;
/// Since this level clients can subscribe to `$reader/…`.
pub const READERS_LEVEL: u32 = 16;
/// Since this level streams and work queues have [`StreamOptions`](crate::StreamOptions) and
/// [`QueueOptions`](crate::QueueOptions).
pub const SINK_OPTIONS_LEVEL: u32 = 16;
/// Since this level workers can answer explicitly, and nodes decide whether a job's attempt counts.
pub const WORKERS_LEVEL: u32 = 16;
/// Since this level expired jobs and their dead letters are removed from a work queue that is nearly full.
pub const JOB_EXPIRY_LEVEL: u32 = 16;
/// Since this level flows may decode Sparkplug, and nodes propose [`Command::Births`](crate::Command::Births).
pub const SPARKPLUG_LEVEL: u32 = 16;
/// Since this level connections can be [rebalanced](crate::Rebalance).
pub const REBALANCE_LEVEL: u32 = 16;
/// Since this level a member of a shared subscription can be [suspended](crate::Suspended).
pub const SUSPENDED_MEMBERS_LEVEL: u32 = 16;
/// Since this level a tick that was proposed before a restart cannot time that restart out.
pub(crate) const STALE_TICK_LEVEL: u32 = 16;

impl Cluster {
    #[inline]
    pub fn has_store(&self) -> bool {
        self.feature_level >= STORE_LEVEL
    }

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
            if self.feature_level < MEMBER_NAMES_LEVEL && level >= MEMBER_NAMES_LEVEL {
                self.settings.groups.follow_normalized_names();
            }
            self.feature_level = level;
        }
    }

    /// The limits of what has a position in a session's queue. Nodes of older releases have none, and must agree with
    /// this one.
    pub(crate) fn reserved_limits(&self, queue: QueueLimits) -> QueueLimits {
        if self.feature_level >= RESERVED_LIMITS_LEVEL {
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
