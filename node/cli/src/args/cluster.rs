//! `rookery cluster`

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use state::RebalanceOptions;

use super::node::drain_rate;
use super::value::duration;
use super::{ApiArgs, SourceArgs};

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Initialize a new cluster with this node as its first member.
    #[command(
        after_long_help = "Examples:\n  rookery cluster init --wait\n  rookery cluster init --restore cluster.backup"
    )]
    Init {
        #[command(flatten)]
        api: ApiArgs,
        /// Restore this backup into the new cluster; - for stdin.
        #[arg(long, value_name = "FILE|-")]
        restore: Option<PathBuf>,
        /// Restore it as a drill: flows are paused, and bridges do not take over the original's sessions.
        #[arg(long, requires = "restore")]
        drill: bool,
        /// Wait until the node has started.
        #[arg(long)]
        wait: bool,
        /// Maximum time to wait.
        #[arg(long, default_value = "60s", value_parser = duration)]
        timeout: Duration,
    },
    /// Create a join token.
    #[command(after_long_help = "Example:\n  rookery cluster token --ttl 15m > join.token")]
    Token {
        #[command(flatten)]
        api: ApiArgs,
        /// Token lifetime.
        #[arg(long, default_value = "1h", value_parser = duration)]
        ttl: Duration,
    },
    /// Join a cluster, with a token from a file, stdin or ROOKERY_TOKEN.
    ///
    /// Returns once the node is ready and, if applicable, promoted to voter, and shows progress on stderr. Exits
    /// with 6 after 30 seconds without progress; the join then continues in the background.
    #[command(after_long_help = "Example:\n  rookery cluster join --token-file join.token")]
    Join {
        #[command(flatten)]
        api: ApiArgs,
        /// Peer addresses of existing members. Defaults to those recorded in the token when it was created.
        #[arg(value_name = "HOST:PEERPORT")]
        seeds: Vec<String>,
        /// File containing the token, or - for stdin.
        #[arg(long, value_name = "FILE|-")]
        token_file: Option<PathBuf>,
    },
    /// Show cluster status. Exits with 4 if the cluster is unhealthy.
    #[command(after_long_help = "Example:\n  rookery cluster status --wait --nodes 3")]
    Status {
        #[command(flatten)]
        api: ApiArgs,
        /// Wait until the cluster is healthy.
        #[arg(long)]
        wait: bool,
        /// Minimum number of members for the cluster to count as healthy.
        #[arg(long, value_name = "N", default_value_t = 1)]
        nodes: usize,
        /// Maximum time to wait.
        #[arg(long, default_value = "60s", value_parser = duration)]
        timeout: Duration,
    },
    /// List members.
    Members(ApiArgs),
    /// Permanently remove this node from its cluster.
    Leave {
        #[command(flatten)]
        api: ApiArgs,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Permanently remove a node that is down.
    #[command(after_long_help = "Example:\n  rookery cluster forget n3")]
    Forget {
        #[command(flatten)]
        api: ApiArgs,
        /// Node name or ID.
        node: String,
        /// Remove it even if it is up, or another node is missing stored messages.
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Create a new cluster from the local node's data after permanent quorum loss. The node must be stopped. Shows
    /// how recent its data is before proceeding.
    #[command(
        after_long_help = "Example:\n  rookery cluster recover --config /etc/rookery/rookery.toml --dry-run"
    )]
    Recover {
        #[command(flatten)]
        sources: SourceArgs,
        /// Only report the state of the node's data.
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Discard the stored messages that no member can read, so that their consumers continue.
    ///
    /// Asks every member, and keeps each message of which one has a copy. Fails if a member is down or has I/O errors.
    /// The messages are counted as dropped, with the reason `unreadable`.
    #[command(after_long_help = "Example:\n  rookery cluster discard-unreadable --dry-run")]
    DiscardUnreadable {
        #[command(flatten)]
        api: ApiArgs,
        /// Only show what would be discarded.
        #[arg(long)]
        dry_run: bool,
        /// Discard even if a member that may have a copy is down or has I/O errors.
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Rotate the cluster secret and the internal CA that authenticates nodes, or resume a rotation. Use it when a
    /// node's disk is lost or its operator is no longer trusted.
    RotateCa {
        #[command(flatten)]
        api: ApiArgs,
        /// Skip unreachable members. They will need a token to rejoin.
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Transfer leadership to another voter.
    #[command(after_long_help = "Example:\n  rookery cluster transfer-leader --to n2")]
    TransferLeader {
        #[command(flatten)]
        api: ApiArgs,
        /// Node name or ID. Defaults to the most up-to-date voter.
        #[arg(long)]
        to: Option<String>,
    },
    /// Move connections to the nodes that have fewer, such as a new or restarted one.
    ///
    /// Nodes above their share disconnect clients, which reconnect through the load balancer. Behind round robin, expect
    /// about one disconnect per client. Wills are published. Exits with 6 on timeout, with 4 if a node goes down, drains
    /// or joins, and with 1 if clients do not arrive on the emptier nodes.
    #[command(
        after_long_help = "Examples:\n  rookery cluster rebalance --dry-run\n  rookery cluster rebalance --rate 500"
    )]
    Rebalance(RebalanceArgs),
}

#[derive(Debug, Args)]
pub struct RebalanceArgs {
    #[command(flatten)]
    pub api: ApiArgs,
    /// Maximum disconnects per second in the whole cluster. Defaults to drain.rate of the node at --api.
    #[arg(long, value_name = "PER_S", value_parser = drain_rate())]
    pub rate: Option<u32>,
    /// Allowed deviation of a node from its share, from 1 to 50.
    #[arg(long, value_name = "PERCENT", default_value_t = RebalanceOptions::DEFAULT_TOLERANCE_PERCENT)]
    pub tolerance: u32,
    /// End the rebalance after this long, at most a day.
    #[arg(long, default_value = "30m", value_parser = duration)]
    pub timeout: Duration,
    /// Whether to wait until the rebalance has ended, or only until it has started.
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", action = clap::ArgAction::Set)]
    pub wait: bool,
    /// Only show each node's share and the expected number of disconnects.
    #[arg(long)]
    pub dry_run: bool,
    /// Only show the running or last rebalance.
    #[arg(long, conflicts_with_all = ["rate", "tolerance", "timeout", "wait", "dry_run"])]
    pub status: bool,
    /// Stop the running rebalance.
    #[arg(long, conflicts_with_all = ["rate", "tolerance", "timeout", "wait", "dry_run", "status"])]
    pub stop: bool,
}
