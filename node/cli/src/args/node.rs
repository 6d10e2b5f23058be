//! `rookery node`

use std::time::Duration;

use clap::Subcommand;
use state::Drain;

use super::ApiArgs;
use super::value::duration;

#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List nodes and their client counts.
    Ls(ApiArgs),
    /// Readiness check: exits with 4 if the node is not ready for clients.
    Ready(ApiArgs),
    /// Disconnect a node's clients and refuse new ones, ahead of a shutdown. It remains a member, and accepts
    /// clients again after a restart or `undrain`.
    #[command(after_long_help = "Example:\n  rookery node drain n2 --rate 500")]
    Drain {
        #[command(flatten)]
        api: ApiArgs,
        /// Node name or ID. Defaults to the node at --api.
        node: Option<String>,
        /// Clients to disconnect per second. Defaults to drain.rate of the node at --api.
        #[arg(long, value_name = "PER_S", value_parser = drain_rate())]
        rate: Option<u32>,
        /// Maximum time to wait. On timeout, exits with 6 while the drain continues. Defaults to 600s, renewed as long
        /// as clients are leaving.
        #[arg(long, value_parser = duration)]
        timeout: Option<Duration>,
        /// Keep serving for this long first, so that load balancers can stop sending new clients.
        #[arg(long, value_parser = duration)]
        delay: Option<Duration>,
        /// Whether to wait until all clients are disconnected, or only until draining has begun.
        #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, require_equals = true,
            default_missing_value = "true", action = clap::ArgAction::Set)]
        wait: bool,
    },
    /// Cancel a drain: the node keeps its remaining clients and accepts new ones.
    Undrain {
        #[command(flatten)]
        api: ApiArgs,
        /// Node name or ID. Defaults to the node at --api.
        node: Option<String>,
    },
    /// Drain a node and permanently remove it from the cluster. Its process exits.
    #[command(after_long_help = "Example:\n  rookery node decommission n4")]
    Decommission {
        #[command(flatten)]
        api: ApiArgs,
        /// Node name or ID.
        node: String,
        /// Clients to disconnect per second. Defaults to drain.rate of the node at --api.
        #[arg(long, value_name = "PER_S", value_parser = drain_rate())]
        rate: Option<u32>,
        /// Drain timeout. On timeout, exits with 6; rerun the command to continue. Defaults to 600s, renewed as long as
        /// clients are leaving.
        #[arg(long, value_parser = duration)]
        timeout: Option<Duration>,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
        /// Succeed if the member does not exist, for idempotent scripts.
        #[arg(long)]
        ignore_not_found: bool,
    },
}

/// The allowed values of `--rate`.
pub(super) fn drain_rate() -> clap::builder::RangedI64ValueParser<u32> {
    let rates = i64::from(*Drain::RATES.start())..=i64::from(*Drain::RATES.end());
    clap::value_parser!(u32).range(rates)
}
