//! How the node finds and takes part in its cluster, `cluster.*`.

use std::net::SocketAddr;
use std::path::PathBuf;

use auth::Password;
use broker::{LeaseLossRules, Minority};
use util::settings::{HostPort, one_of, range, section};

use super::loopback;

section! {
    /// `cluster.*`
    ClusterConfig {
        /// Where other nodes reach this one: IP address and port to listen on.
        bind: SocketAddr = loopback(17883);
        /// The HOST:PORT at which other nodes reach this one. Empty: cluster.bind.
        advertise: Option<HostPort> = None;
        /// Peer addresses (HOST:PORT) of nodes to join through, when the node is not in a cluster yet.
        /// A member that knows no leader also looks there for members whose addresses have changed.
        /// With cluster.expect: those of all nodes that may found the cluster, in the same order on every
        /// node, including this node's cluster.advertise if it is one of them.
        seeds: Vec<HostPort> = Vec::new();
        /// The number of seeds, if the cluster is to form by itself: a node without a cluster asks the
        /// seeds until one is in a cluster, and joins it; the first seed founds a cluster when all of them
        /// have answered that they are in none. Needs join_secret_file or join_secret. 0: clusters are
        /// formed by `rookery cluster init`.
        expect: u32 = 0, range(0..=64);
        /// With cluster.expect: a node that was removed from its cluster discards its data at its next start,
        /// and joins as a new node. One that is removed while it serves stays up, outside the cluster, until
        /// it is restarted. Off: a removed node exits, and does not start again.
        rejoin: bool = false;
        /// With cluster.expect: the first seed does not found an empty cluster, but waits for `rookery cluster
        /// init --restore`. It has no effect once any seed is in a cluster.
        wait_for_restore: bool = false;
        /// A file with the secret that lets nodes join by themselves, the same on every node: at least 32
        /// random characters; blanks and line breaks around them do not count.
        join_secret_file: Option<PathBuf> = None;
        /// That secret itself, for the environment: ROOKERY__CLUSTER__JOIN_SECRET.
        join_secret: Option<Password> = None;
        /// A file with a token from `rookery cluster token`, with which the node joins when it starts.
        token_file: Option<PathBuf> = None;
        /// How many nodes are voters; the others are learners. 3 voters survive one loss, 5 survive two.
        voters: u32 = 3, one_of(&[3, 5]);
        /// How long a voter may be missing until a learner replaces it, milliseconds. When it comes back, it
        /// is a learner. So further nodes may fail one after the other, as long as there are learners left.
        voter_timeout_ms: u64 = 10_000, range(2_000..=86_400_000);
        /// How often a leader sends heartbeats, milliseconds. With short election timeouts it sends more: four
        /// in the time until an election.
        heartbeat_ms: u64 = 125, range(10..=1_000);
        /// A follower that gets no heartbeat for election_max_ms, and then for a random time in
        /// election_min_ms..election_max_ms, starts an election, milliseconds.
        election_min_ms: u64 = 200, range(50..=10_000);
        /// See election_min_ms.
        election_max_ms: u64 = 400, range(100..=20_000);
        /// The longest time from a node's death until the wills of its clients are published,
        /// milliseconds. Slower elections than the default ones need a higher value here, so that this
        /// guarantee never changes by accident.
        failover_promise_ms: u64 = 3_000, range(3_000..=60_000);
        /// Worker threads for Raft, traffic between nodes and applying the log; clients are served by other
        /// threads. 0: one on up to two cores, otherwise two.
        raft_threads: u32 = 0, range(0..=64);
        /// A snapshot of the cluster's state is written when the log since the last one has grown by
        /// that one's size and by this many bytes. More means less writing and a longer restart.
        snapshot_log_bytes: u64 = 67_108_864, range(1_048_576..=1_099_511_627_776);
        /// Bytes of log kept after a snapshot, so that a node that was away for a while gets only the
        /// entries that it missed, not the whole state.
        kept_log_bytes: u64 = 67_108_864, range(1_048_576..=1_099_511_627_776);
        /// What a node does for its clients while it is cut off from the majority of its cluster.
        /// qos0: it passes QoS 0 between them and acknowledges nothing. close: it closes their
        /// connections, so that they go to another node, and accepts no new ones. available: as qos0,
        /// but it also acknowledges what concerns only clean sessions on this node: subscribers on other
        /// nodes miss such messages, and such subscriptions get only what is published on this node,
        /// until the nodes are connected again.
        minority: Minority = Minority::Qos0;
        /// How long CONNECT, SUBSCRIBE, UNSUBSCRIBE and PUBLISH at QoS 1 and 2 wait after the node was cut
        /// off, which is usually over soon, milliseconds.
        lease_patience_ms: u64 = LeaseLossRules::DEFAULT_PATIENCE_MS, range(0..=60_000);
    }
}

impl ClusterConfig {
    /// Whether a removed node joins again, which it can only through the seeds of `expect`.
    pub fn rejoins(&self) -> bool {
        self.rejoin && self.expect > 0
    }
}
