//! `rookery cluster`

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;

use super::value::duration;
use super::{ApiArgs, SourceArgs};

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Form a new cluster; the node is its first member.
    #[command(
        after_long_help = "Examples:\n  rookery cluster init --wait\n  rookery cluster init --restore cluster.backup"
    )]
    Init {
        #[command(flatten)]
        api: ApiArgs,
        /// Restore this backup into the new cluster; - for stdin.
        #[arg(long, value_name = "FILE|-")]
        restore: Option<PathBuf>,
        /// Wait until the node has started.
        #[arg(long)]
        wait: bool,
        /// How long to wait.
        #[arg(long, default_value = "60s", value_parser = duration)]
        timeout: Duration,
    },
    /// Print a secret that lets nodes join.
    #[command(after_long_help = "Example:\n  rookery cluster token --ttl 15m > join.token")]
    Token {
        #[command(flatten)]
        api: ApiArgs,
        /// How long the token is valid.
        #[arg(long, default_value = "1h", value_parser = duration)]
        ttl: Duration,
    },
    /// Make the node join a cluster. The token comes from a file, stdin, or ROOKERY_TOKEN.
    ///
    /// Returns when the node serves clients, and is a voter if it is to be one. Exits with 6 if that takes more
    /// than 30 seconds; the node then continues by itself.
    #[command(after_long_help = "Example:\n  rookery cluster join --token-file join.token")]
    Join {
        #[command(flatten)]
        api: ApiArgs,
        /// Peer addresses of members. Without them: those in the token, which were known when it was made.
        #[arg(value_name = "HOST:PEERPORT")]
        seeds: Vec<String>,
        /// A file with the token, or - for stdin.
        #[arg(long, value_name = "FILE|-")]
        token_file: Option<PathBuf>,
    },
    /// Print the cluster's state. Exits with 4 if it is not healthy.
    #[command(after_long_help = "Example:\n  rookery cluster status --wait --nodes 3")]
    Status {
        #[command(flatten)]
        api: ApiArgs,
        /// Wait until the cluster is healthy.
        #[arg(long)]
        wait: bool,
        /// How many members a healthy cluster has at least.
        #[arg(long, value_name = "N", default_value_t = 1)]
        nodes: usize,
        /// How long to wait.
        #[arg(long, default_value = "60s", value_parser = duration)]
        timeout: Duration,
    },
    /// Print the members.
    Members(ApiArgs),
    /// Remove the node from its cluster for good.
    Leave {
        #[command(flatten)]
        api: ApiArgs,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Remove another node, which is down, from the cluster for good.
    #[command(after_long_help = "Example:\n  rookery cluster forget n3")]
    Forget {
        #[command(flatten)]
        api: ApiArgs,
        /// Name or id.
        node: String,
        /// Even if it is up, or another node lacks stored messages.
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Make a new cluster from the data of this machine's node, when the majority of the old one is lost for good.
    /// The node must be stopped. Prints first how recent its data is.
    #[command(
        after_long_help = "Example:\n  rookery cluster recover --config /etc/rookery/rookery.toml --dry-run"
    )]
    Recover {
        #[command(flatten)]
        sources: SourceArgs,
        /// Only print what the node has.
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Replace the cluster's own CA, with which its nodes authenticate each other, and the cluster's secret, or
    /// resume that. For when a node's disk was lost or its operator is no longer trusted.
    RotateCa {
        #[command(flatten)]
        api: ApiArgs,
        /// Continue without members that do not answer: they need a token to join again.
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Hand leadership to another voter.
    #[command(after_long_help = "Example:\n  rookery cluster transfer-leader --to n2")]
    TransferLeader {
        #[command(flatten)]
        api: ApiArgs,
        /// Name or id; without it the most up-to-date voter.
        #[arg(long)]
        to: Option<String>,
    },
}
