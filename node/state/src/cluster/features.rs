//! Feature levels: what nodes of different versions may use towards each other.
//!
//! A release that adds a command, or a new meaning of one, increments the level. Nodes report their level
//! when they start. The leader raises the cluster's level once every member understands it; until then nobody
//! uses what is new. After that, nodes of older releases are kept out: they would have to stop at the first
//! such command.
//!
//! Nodes replay old log entries from different snapshots, so `apply` keeps the behavior of every release. Each rule that
//! a [release](crate::release) changed has a predicate here, and nothing else in this crate compares levels. A predicate is
//! public only while its release is above the [serving level](crate::SERVING_LEVEL).

use super::Cluster;
use crate::NodeId;
use crate::limits::QueueLimits;
use crate::release::{V0_1_FIRST, V0_1_SECOND, V0_1_THIRD, V0_2, V0_3, V0_4, V0_5};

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
            let numbered_by_element = self.numbers_rows_by_element();
            let (was_closing_topics, is_upgrade) = (self.keeps_topics_closed(), self.feature_level > 0);
            self.feature_level = level;
            self.keep_api_closed();
            if !was_closing_topics && self.keeps_topics_closed() {
                self.begin_default_policy(is_upgrade);
            }
            if !numbered_by_element && self.numbers_rows_by_element() {
                self.begin_row_id_cutover();
            }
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
    pub(crate) fn has_store(&self) -> bool {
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

    /// Claims and API changes carry their credential, and `apply` refuses one that is revoked or banned.
    #[inline]
    pub(crate) fn checks_credentials(&self) -> bool {
        self.feature_level >= V0_3
    }

    /// Each hand-out of a job has a fencing token.
    #[inline]
    pub(crate) fn issues_fencing_tokens(&self) -> bool {
        self.feature_level >= V0_3
    }

    /// Timestamps follow the [agreed date](Self::date_ms), and never go back.
    #[inline]
    pub(crate) fn has_calendar(&self) -> bool {
        self.feature_level >= V0_3
    }

    /// A record has its true date beside a timestamp that a wrong clock has left in the future.
    #[inline]
    pub(crate) fn stores_true_dates(&self) -> bool {
        self.feature_level >= V0_4
    }

    /// Deduplication windows stand still while the whole cluster is down or restarting.
    #[inline]
    pub(crate) fn has_service_clock(&self) -> bool {
        self.feature_level >= V0_3
    }

    /// Retained replays use the level index, and the commands of a pack share one budget of visits.
    #[inline]
    pub(crate) fn bounds_retained_scans(&self) -> bool {
        self.feature_level >= V0_3
    }

    /// A member's acknowledgement does not check all other members of its shared subscription for room.
    #[inline]
    pub(crate) fn bounds_member_probes(&self) -> bool {
        self.feature_level >= V0_3
    }

    /// A tenant is one owner of retained messages, delayed messages and message IDs.
    #[inline]
    pub(crate) fn has_tenant_shares(&self) -> bool {
        self.feature_level >= V0_3
    }

    /// A tenant owns flows and ACL rules, and its removal leaves nothing behind.
    #[inline]
    pub(crate) fn has_tenant_registry(&self) -> bool {
        self.feature_level >= V0_3
    }

    /// Bridged messages have IDs of their own, and a flow's queue can deduplicate and drop its oldest.
    #[inline]
    pub(crate) fn has_bridges(&self) -> bool {
        self.feature_level >= V0_3
    }

    /// A session remembers a digest of each unreleased QoS 2 publish of its client.
    #[inline]
    pub(crate) fn keeps_publish_digests(&self) -> bool {
        self.feature_level >= V0_4
    }

    /// A flow's row IDs depend on the array element, except for messages that predate the upgrade.
    pub(crate) fn numbers_rows_by_element(&self) -> bool {
        self.feature_level >= V0_4
    }

    /// A publish can be part of a [run](crate::Publish::run).
    pub(crate) fn has_publish_runs(&self) -> bool {
        self.feature_level >= V0_4
    }

    /// A flow can [finish](crate::FlowCommand::finished) messages out of order.
    pub(crate) fn finishes_out_of_order(&self) -> bool {
        self.feature_level >= V0_4
    }

    /// A flow's copy of a bridged message has no marks, and is deduplicated by its origin ID all the same.
    #[inline]
    pub(crate) fn deduplicates_derived_messages(&self) -> bool {
        self.feature_level >= V0_4
    }

    /// A stalled flow can be [moved](crate::FlowAction::Move) to another node.
    pub(crate) fn can_move_flows(&self) -> bool {
        self.feature_level >= V0_4
    }

    /// A client ID belongs to the user who has claimed it, until its session ends or is
    /// [transferred](crate::Command::TransferSession). Removing a user ends its sessions.
    #[inline]
    pub fn binds_sessions_to_users(&self) -> bool {
        self.feature_level >= V0_5
    }

    /// [Withheld](crate::Command::Withhold) deliveries keep their order and their packet IDs, and are bounded by time
    /// instead of by number.
    #[inline]
    pub fn withholds_without_loss(&self) -> bool {
        self.feature_level >= V0_5
    }

    /// The HTTP API stays [closed](Self::is_api_closed) once it was.
    pub fn closes_api_for_good(&self) -> bool {
        self.feature_level >= V0_5
    }

    /// The state remembers that the topics were [closed](crate::DefaultPolicy).
    pub(crate) fn keeps_topics_closed(&self) -> bool {
        self.feature_level >= V0_5
    }

    /// A tenant with a reused name gets a strict [cutoff](crate::CredentialCutoff), unless it is restored.
    pub fn has_credential_cutoffs(&self) -> bool {
        self.feature_level >= V0_5
    }

    /// Credentials that a user with a namesake loses are [kept](crate::Settings::former_credentials).
    pub(crate) fn remembers_shared_logins(&self) -> bool {
        self.feature_level >= V0_5
    }

    /// A new API key displaces an expired one if the table is full.
    pub(crate) fn evicts_expired_api_keys(&self) -> bool {
        self.feature_level >= V0_4
    }

    /// After a stop of all nodes, the wall clocks of those that have returned count even if they are no quorum.
    pub(crate) fn counts_downtime_without_quorum(&self) -> bool {
        self.feature_level >= V0_4
    }

    /// A new flow gets an [ID](crate::Flow::id).
    #[inline]
    pub(crate) fn assigns_flow_ids(&self) -> bool {
        self.feature_level >= V0_4
    }

    /// Every node can read a flow that has the setting `allow_literal_secrets`.
    pub fn can_allow_literal_secrets(&self) -> bool {
        self.feature_level >= V0_5
    }

    /// `apply` enforces memory quotas and the [state credit](crate::CreditLimits).
    #[inline]
    pub(crate) fn checks_state_growth(&self) -> bool {
        self.feature_level >= V0_4
    }
}
