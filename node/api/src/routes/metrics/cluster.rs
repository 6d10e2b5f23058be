//! Metrics of the cluster as this node sees it, and of the replicated state.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker::BacklogStats;
use cluster::peer::forward::ForwardStats;
use cluster::raft::{SnapshotStats, Status};
use server::{Member, Node};
use state::{Counts, DropReason, Seen};

use super::family::Family;

/// Values that are read once for all metrics.
pub(super) struct Cluster {
    member: Arc<Member>,
    status: Status,
    counts: Counts,
    seen: Seen,
    forward: ForwardStats,
    snapshots: SnapshotStats,
    backlog: BacklogStats,
    /// The members' names, and whether they are up.
    members: Vec<(String, bool)>,
    others: Vec<Other>,
    clock_skew_ms: i64,
    timestamps_ahead_ms: u64,
}

/// Another member.
struct Other {
    name: String,
    /// Seconds until it answered; `None`: it did not.
    round_trip: Option<f64>,
}

impl Cluster {
    /// `None`: the node is not in a cluster yet.
    pub fn of(node: &Node) -> Option<Self> {
        let member = node.member()?;
        let status = member.raft.status();
        let heard = node.reach().heard();
        let (counts, seen, members) = {
            let state = member.broker.state();
            let up = |node| state.cluster().node(node).is_some_and(|node| node.up);
            let members = status.members().map(|member| (member.name.clone(), up(member.node)));
            (state.counts(), state.seen(), members.collect())
        };
        let others = status.members().filter_map(|other| {
            let round_trip = heard.get(&other.node)?.round_trip.map(|took| took.as_secs_f64());
            Some(Other { name: other.name.clone(), round_trip })
        });
        Some(Self {
            forward: member.forwarder.stats(),
            backlog: member.broker.backlogs.stats(),
            snapshots: member.raft.snapshots(),
            others: others.collect(),
            clock_skew_ms: node.clock_skew().ms(),
            timestamps_ahead_ms: member.broker.node.timestamps_ahead_ms(),
            member,
            status,
            counts,
            seen,
            members,
        })
    }
}

type Entry = Family<Cluster>;

pub(super) const FAMILIES: &[Entry] = &[
    Entry::gauge("rookery_members", "Cluster members known to this node", |c, to| {
        let up = c.members.iter().filter(|(_, up)| *up).count();
        to.set_of(["up"], up);
        to.set_of(["down"], c.members.len() - up);
    })
    .by(&["state"]),
    Entry::gauge("rookery_member_up", "1 if this node considers the member up", |c, to| {
        // After a node has lost its disk, its old and its new self may both be members, with the same name.
        let mut all_up = BTreeMap::new();
        for (name, up) in &c.members {
            *all_up.entry(name).or_insert(true) &= *up;
        }
        for (name, up) in all_up {
            to.set_of([name], up);
        }
    })
    .by(&["member"]),
    Entry::gauge(
        "rookery_epoch",
        "This node's epoch; increases on every start and whenever the node is declared down",
        |c, to| to.set(c.member.broker.node.epoch()),
    ),
    Entry::gauge("rookery_leader", "1 if this node is the leader", |c, to| to.set(c.member.raft.is_leader())),
    Entry::gauge("rookery_leader_known", "1 while this node knows the leader", |c, to| {
        to.set(c.member.raft.leadership().present_leader().is_some());
    }),
    Entry::gauge("rookery_term", "Current Raft term; increases with every election", |c, to| {
        to.set(c.status.term);
    }),
    Entry::gauge("rookery_lease_valid", "1 while this node holds a lease and can acknowledge requests", |c, to| {
        to.set(c.member.lease.is_valid());
    }),
    Entry::gauge("rookery_stalled", "1 while this node's disk or state machine is stalled", |c, to| {
        to.set(c.member.raft.watchdog().stall().is_some());
    }),
    Entry::gauge("rookery_draining", "1 while this node is draining", |c, to| {
        to.set(c.member.broker.drain.is_draining());
    }),
    Entry::counter(
        "rookery_connections_drained_total",
        "Connections closed by a drain",
        |c, to| to.set(c.member.broker.drain.drained_clients()),
    ),
    Entry::gauge("rookery_rebalancing", "1 while the cluster is rebalancing connections", |c, to| {
        to.set(c.member.broker.state().cluster().running_rebalance().is_some());
    }),
    Entry::counter(
        "rookery_connections_rebalanced_total",
        "Connections closed by a rebalance",
        |c, to| to.set(c.member.broker.rebalancer.disconnected()),
    ),
    Entry::gauge("rookery_peer_up", "1 if the peer responded to this node's last probe", |c, to| {
        for other in &c.others {
            to.set_of([&other.name], other.round_trip.is_some());
        }
    })
    .by(&["peer"]),
    Entry::gauge("rookery_peer_round_trip_seconds", "Round-trip time to the peer", |c, to| {
        for other in &c.others {
            if let Some(took) = other.round_trip {
                to.set_of([&other.name], took);
            }
        }
    })
    .by(&["peer"]),
    Entry::gauge(
        "rookery_clock_skew_seconds",
        "How far this node's wall clock is ahead of the cluster's median; negative if behind",
        |c, to| to.set(c.clock_skew_ms as f64 / 1e3),
    ),
    Entry::gauge(
        "rookery_stream_timestamps_ahead_seconds",
        "How far stream timestamps are ahead of the date after the clocks were set back",
        |c, to| to.set(c.timestamps_ahead_ms as f64 / 1e3),
    ),
    Entry::gauge("rookery_committed_index", "Last Raft log index known to be committed", |c, to| {
        to.set(c.status.committed.unwrap_or(0));
    }),
    Entry::gauge("rookery_applied_index", "Last Raft log index applied on this node", |c, to| {
        to.set(c.member.raft.applied_index());
    }),
    Entry::gauge(
        "rookery_proposals_waiting",
        "Commands proposed by this node and not yet applied",
        |c, to| {
            to.set(c.member.raft.proposer().waiting());
        },
    ),
    Entry::histogram(
        "rookery_publish_duration_seconds",
        "Latency from a QoS 1 or 2 PUBLISH to its acknowledgement (sampled)",
        |c, to| to.set_durations(c.member.broker.observers.publish_times()),
    ),
    Entry::histogram(
        "rookery_commit_duration_seconds",
        "Latency from proposing a command to applying it on this node",
        |c, to| to.set_durations(&c.member.raft.proposer().commits()),
    ),
    Entry::histogram(
        "rookery_applied_everywhere_duration_seconds",
        "Latency from applying a command on this node until every live node has applied it. Delays SUBACKs, \
         and PUBACKs for retained messages",
        |c, to| to.set_durations(c.member.lease.waits()),
    ),
    Entry::histogram(
        "rookery_log_write_duration_seconds",
        "Duration of Raft log writes, including fsync",
        |c, to| to.set_durations(&c.member.log_writes),
    ),
    Entry::counter(
        "rookery_apply_cpu_seconds_total",
        "CPU time spent applying the Raft log. This is serial: at a rate near 1, more cores do not help",
        |c, to| to.set(c.member.raft.apply_cpu_time().as_secs_f64()),
    ),
    Entry::gauge("rookery_snapshot_bytes", "Size of the latest snapshot", |c, to| {
        to.set(c.snapshots.bytes);
    }),
    Entry::gauge("rookery_snapshot_writing", "1 while a snapshot is being written", |c, to| {
        to.set(c.snapshots.writing);
    }),
    Entry::counter("rookery_snapshots_written_total", "Snapshots written", |c, to| {
        to.set(c.snapshots.written);
    }),
    Entry::counter(
        "rookery_snapshots_received_total",
        "Snapshots installed from other nodes because this node lagged too far behind",
        |c, to| to.set(c.snapshots.received),
    ),
    Entry::gauge(
        "rookery_sessions",
        "Client IDs, cluster-wide. connected: connected to any node; offline: a session without a connection",
        |c, to| {
            to.set_of(["connected"], c.counts.connected);
            to.set_of(["offline"], c.counts.claims - c.counts.connected);
        },
    )
    .by(&["state"]),
    Entry::gauge(
        "rookery_persistent_sessions",
        "Persistent sessions, connected or offline, cluster-wide",
        |c, to| to.set(c.counts.persistent_sessions),
    ),
    Entry::counter(
        "rookery_sessions_expired_total",
        "Expired sessions, cluster-wide",
        |c, to| to.set(c.seen.sessions_expired),
    ),
    Entry::counter("rookery_wills_published_total", "Wills published, cluster-wide", |c, to| {
        to.set(c.seen.wills_published);
    }),
    Entry::gauge(
        "rookery_subscriptions",
        "Subscriptions. clean: clean sessions on this node; persistent: persistent sessions, cluster-wide",
        |c, to| {
            to.set_of(["clean"], c.member.broker.subscriptions.local_subscriptions());
            to.set_of(["persistent"], c.counts.subscriptions);
        },
    )
    .by(&["session"]),
    Entry::gauge(
        "rookery_local_filters",
        "Topic filters of clean sessions on this node",
        |c, to| {
            to.set(c.member.broker.subscriptions.local_filters());
        },
    ),
    Entry::gauge("rookery_routes", "Topic filters of clean sessions, cluster-wide", |c, to| {
        to.set(c.counts.routes);
    }),
    Entry::gauge("rookery_retained_messages", "Retained messages", |c, to| {
        to.set(c.counts.retained_messages);
    }),
    Entry::gauge("rookery_retained_message_bytes", "Bytes of retained messages", |c, to| {
        to.set(c.counts.retained_bytes);
    }),
    Entry::counter(
        "rookery_retained_refused_total",
        "Publishes not retained because of a limit, cluster-wide",
        |c, to| to.set(c.counts.retained_refused),
    ),
    Entry::gauge("rookery_delayed_messages", "Pending delayed messages", |c, to| {
        to.set(c.counts.delayed_messages);
    }),
    Entry::gauge("rookery_delayed_message_bytes", "Bytes of delayed messages", |c, to| {
        to.set(c.counts.delayed_bytes);
    }),
    Entry::counter(
        "rookery_delayed_dropped_total",
        "Delayed messages dropped, cluster-wide. limit: the store was full; quota: the publisher's quota \
         was exceeded; rules: the publisher was no longer authorized when they were due",
        |c, to| {
            to.set_of(["limit"], c.seen.delayed_refused);
            to.set_of(["quota"], c.seen.delayed_over_quota);
            to.set_of(["rules"], c.seen.delayed_forbidden);
        },
    )
    .by(&["reason"]),
    Entry::gauge(
        "rookery_shared_waiting",
        "Messages queued for shared subscriptions, cluster-wide",
        |c, to| to.set(c.counts.shared_waiting),
    ),
    Entry::gauge(
        "rookery_withheld_messages",
        "Messages that the ACL withholds from persistent sessions, cluster-wide, and from this node's connections; \
         counts up to 1,000 clients of each kind",
        |c, to| to.set(c.member.broker.withheld().messages),
    ),
    Entry::gauge(
        "rookery_queued_messages",
        "Messages queued for persistent sessions, cluster-wide; each counts once in memory, and once per \
         matching filter on disk",
        |c, to| to.set(c.member.broker.node.queue_memory.messages() + c.backlog.stored_messages),
    ),
    Entry::counter(
        "rookery_session_messages_dropped_total",
        "Deliveries to persistent sessions dropped because the queue was full, cluster-wide",
        |c, to| to.set(c.member.broker.node.drops.queue_overflows()),
    ),
    Entry::counter(
        "rookery_messages_discarded_total",
        "Messages that were discarded, once per subscriber or denied publish. Each counts on one node, so sum over \
         the nodes. Requested by clients: message_expired, session_expired, clean_start, disconnected. Requested by \
         an operator: purged, unreadable. Unexpected: queue_full, denied, too_large, slow_subscriber, no_member, overloaded",
        |c, to| {
            for reason in DropReason::ALL {
                to.set_of([reason.name()], c.member.broker.node.drops.total(reason));
            }
        },
    )
    .by(&["reason"]),
    Entry::gauge("rookery_backlog_bytes", "Disk space used by stored messages on this node", |c, to| {
        to.set(c.backlog.bytes);
    }),
    Entry::gauge(
        "rookery_backlog_index_bytes",
        "Disk space used by the index of stored messages on this node; counts against the budget",
        |c, to| to.set(c.backlog.index_bytes),
    ),
    Entry::gauge(
        "rookery_backlog_budget_bytes",
        "Disk budget for stored messages on this node: limits.max_backlog_bytes",
        |c, to| to.set(c.backlog.budget_bytes),
    ),
    Entry::gauge(
        "rookery_backlog_missing_messages",
        "Stored messages that are corrupt or missing on this node, and not repaired yet",
        |c, to| to.set(c.backlog.missing),
    ),
    Entry::gauge(
        "rookery_backlog_store_failing",
        "1 while the message store on this node has an I/O error that it keeps retrying",
        |c, to| to.set(c.member.broker.backlogs.store().fault().is_some()),
    ),
    Entry::counter(
        "rookery_backlog_repaired_messages_total",
        "Stored messages that this node has repaired from a peer",
        |c, to| to.set(c.backlog.repaired),
    ),
    Entry::gauge(
        "rookery_erasures_pending",
        "Purges and removals of streams and queues whose messages may still be on this node's disk; at least 1 \
         without a lease, because the node may have missed one",
        |c, to| to.set(c.member.raft.pending_erasures().max(u64::from(!c.member.broker.node.has_lease()))),
    ),
    Entry::gauge(
        "rookery_queue_memory_bytes",
        "Bytes of queued messages held in memory",
        |c, to| to.set(c.member.broker.node.queue_memory.held_bytes()),
    ),
    Entry::gauge("rookery_forward_queue_bytes", "Bytes waiting to be sent to other nodes", |c, to| {
        to.set(c.forward.queued_bytes);
    }),
    Entry::gauge(
        "rookery_forward_lanes_relayed",
        "Peer streams relayed through a third node because there is no direct connection",
        |c, to| to.set(c.forward.relayed_lanes),
    ),
    Entry::counter("rookery_forwards_sent_total", "Publishes sent to other nodes", |c, to| {
        to.set(c.forward.sent);
    }),
    Entry::counter("rookery_forwards_received_total", "Publishes received from other nodes", |c, to| {
        to.set(c.forward.received);
    }),
    Entry::counter(
        "rookery_forwards_refused_total",
        "Publishes that overflowed a forwarding queue: dropped at QoS 0, refused at QoS 1 and 2",
        |c, to| {
            to.set_of(["0"], c.forward.dropped_qos0);
            to.set_of(["1, 2"], c.forward.congested);
        },
    )
    .by(&["qos"]),
];
