//! How the node finds and takes part in its cluster, `cluster.*`.

use std::net::SocketAddr;
use std::path::PathBuf;

use auth::Password;
use session::Minority;
use util::settings::{HostPort, one_of, range, section};

use super::loopback;

section! {
    /// `cluster.*`
    ClusterConfig {
        /// IP address and port to listen on for peer traffic.
        bind: SocketAddr = loopback(17883);
        /// The HOST:PORT at which other nodes reach this one. Empty: cluster.bind.
        advertise: Option<HostPort> = None;
        /// Peer addresses (HOST:PORT) that a new node contacts to join the cluster. A member with no known
        /// leader also uses them to find members whose addresses have changed. With cluster.expect, list all
        /// nodes that may bootstrap the cluster, in the same order on every node, including this node's
        /// cluster.advertise if it is one of them.
        seeds: Vec<HostPort> = Vec::new();
        /// Set to the number of seeds to form the cluster automatically. A new node polls the seeds and joins
        /// the first cluster it finds; the first seed bootstraps a cluster once all seeds report that they
        /// have none. Requires join_secret_file or join_secret. 0: form the cluster with `rookery cluster
        /// init`.
        expect: u32 = 0, range(0..=64);
        /// With cluster.expect: a removed node discards its data on the next start and rejoins as a new node.
        /// If removed while running, it stays up outside the cluster until restarted. When false, a removed
        /// node exits and refuses to start.
        rejoin: bool = false;
        /// With cluster.expect: the first seed does not bootstrap an empty cluster, but waits for `rookery
        /// cluster init --restore`. It has no effect once any seed is in a cluster.
        wait_for_restore: bool = false;
        /// File containing the shared secret that lets nodes join automatically: at least 32 random
        /// characters, identical on every node. Surrounding whitespace is ignored.
        join_secret_file: Option<PathBuf> = None;
        /// The join secret as a value, for use in the environment (ROOKERY__CLUSTER__JOIN_SECRET).
        join_secret: Option<Password> = None;
        /// File containing a join token from `rookery cluster token`, used at startup.
        token_file: Option<PathBuf> = None;
        /// Number of voters; the remaining nodes are learners. 3 voters tolerate one failure, 5 tolerate two.
        voters: u32 = 3, one_of(&[3, 5]);
        /// How long a voter may be down before a learner is promoted in its place, in milliseconds. It
        /// returns as a learner. This lets the cluster survive successive failures while learners remain.
        voter_timeout_ms: u64 = 10_000, range(2_000..=86_400_000);
        /// Leader heartbeat interval, in milliseconds. Shortened if necessary to fit four heartbeats into an
        /// election timeout.
        heartbeat_ms: u64 = 125, range(10..=1_000);
        /// Lower bound of the randomized election timeout, in milliseconds. A follower starts an election
        /// after receiving no heartbeat for election_max_ms plus a random time in
        /// election_min_ms..election_max_ms.
        election_min_ms: u64 = 200, range(50..=10_000);
        /// Upper bound of the randomized election timeout, in milliseconds. See election_min_ms.
        election_max_ms: u64 = 400, range(100..=20_000);
        /// Maximum time from a node failure until its clients' wills begin to be published, in milliseconds.
        /// They follow at the rate of the Raft log, some thousands per second. Must be raised along with the
        /// election timeouts, so that this guarantee never changes by accident.
        failover_promise_ms: u64 = 3_000, range(3_000..=60_000);
        /// Worker threads for Raft, peer traffic and applying the Raft log; clients are served by other
        /// threads. 0: one on up to two cores, otherwise two.
        raft_threads: u32 = 0, range(0..=64);
        /// Take a snapshot once the Raft log has grown by both this many bytes and the size of the previous
        /// snapshot. Higher values mean fewer disk writes but slower restarts. With the default value, a state
        /// of 24 MiB or more in memory is also written out after a burst of writes, and on SIGTERM.
        snapshot_log_bytes: u64 = 67_108_864, range(1_048_576..=1_099_511_627_776);
        /// Bytes of Raft log to retain after a snapshot, so that a lagging node can catch up without a full
        /// snapshot transfer. The default value grows to the size of the snapshot while the disk has room. More is
        /// retained while a node catches up from a snapshot.
        kept_log_bytes: u64 = 67_108_864, range(1_048_576..=1_099_511_627_776);
        /// Behavior on the minority side of a network partition. qos0: deliver QoS 0 between local clients
        /// and acknowledge nothing. close: disconnect clients so that they fail over, and accept no new ones.
        /// available: like qos0, but also acknowledge requests that involve only local clean sessions. Until
        /// the partition heals, subscribers on other nodes miss those messages, and those subscriptions
        /// receive only local messages.
        minority: Minority = Minority::Qos0;
        /// How long CONNECT, SUBSCRIBE, UNSUBSCRIBE and QoS 1 and 2 PUBLISH packets wait for the node to
        /// regain its lease, in milliseconds. This rides out brief partitions.
        lease_patience_ms: u64 = Minority::DEFAULT_PATIENCE_MS, range(0..=60_000);
        /// Longest shutdown of all nodes that is accepted on the evidence of the date, in days. A longer one is
        /// taken for a wrong clock, and is not counted.
        max_downtime_days: u64 = 300, range(1..=1_000_000);
        /// How long after the machine's boot to wait for time synchronization, in seconds, if all nodes were down and
        /// the date has gone back, or advanced by more than 30 days.
        time_sync_wait_s: u64 = 120, range(0..=1_000_000_000);
    }
}

impl ClusterConfig {
    /// Whether a removed node joins again, which it can only through the seeds of `expect`.
    pub fn rejoins(&self) -> bool {
        self.rejoin && self.expect > 0
    }
}
