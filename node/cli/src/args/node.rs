//! `rookery node`

use std::time::Duration;

use clap::Subcommand;
use state::Drain;

use super::ApiArgs;
use super::value::duration;

#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List the nodes with the number of their clients.
    Ls(ApiArgs),
    /// Check whether the asked node is ready for clients. Exits with 4 if not: for health checks.
    Ready(ApiArgs),
    /// Disconnect a node's clients and accept no new ones, before the node is stopped. It stays a member, and
    /// serves again after its next start or `undrain`.
    #[command(after_long_help = "Example:\n  rookery node drain n2 --rate 500")]
    Drain {
        #[command(flatten)]
        api: ApiArgs,
        /// Name or id; without it, the asked node.
        node: Option<String>,
        /// How many clients to disconnect per second; without it, drain.rate of the asked node.
        #[arg(long, value_name = "PER_S", value_parser = drain_rate())]
        rate: Option<u32>,
        /// How long to wait until all clients are disconnected. Exits with 6 if that takes longer; the node
        /// continues.
        #[arg(long, default_value = "600s", value_parser = duration)]
        timeout: Duration,
        /// Keep serving for this long first, so that load balancers can stop sending new clients.
        #[arg(long, value_parser = duration)]
        delay: Option<Duration>,
        /// Whether to wait until all clients are disconnected, or only until draining has begun.
        #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, require_equals = true,
            default_missing_value = "true", action = clap::ArgAction::Set)]
        wait: bool,
    },
    /// End the draining of a node: it keeps its clients and accepts new ones.
    Undrain {
        #[command(flatten)]
        api: ApiArgs,
        /// Name or id; without it, the asked node.
        node: Option<String>,
    },
    /// Drain a node, then remove it from the cluster for good. Its process ends.
    #[command(after_long_help = "Example:\n  rookery node decommission n4")]
    Decommission {
        #[command(flatten)]
        api: ApiArgs,
        /// Name or id.
        node: String,
        /// How many clients to disconnect per second; without it, drain.rate of the asked node.
        #[arg(long, value_name = "PER_S", value_parser = drain_rate())]
        rate: Option<u32>,
        /// How long disconnecting its clients may take. Exits with 6 if that takes longer; run the command again to
        /// continue.
        #[arg(long, default_value = "600s", value_parser = duration)]
        timeout: Duration,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
        /// Succeed if there is no such member, so that a script can be run again.
        #[arg(long)]
        ignore_not_found: bool,
    },
}

/// The allowed values of `--rate`.
fn drain_rate() -> clap::builder::RangedI64ValueParser<u32> {
    let rates = i64::from(*Drain::RATES.start())..=i64::from(*Drain::RATES.end());
    clap::value_parser!(u32).range(rates)
}
