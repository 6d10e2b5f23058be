//! `rookery delayed`

use clap::{ArgGroup, Subcommand};

use super::ApiArgs;

#[derive(Debug, Subcommand)]
pub enum DelayedCommand {
    /// List delayed messages; the one that is due first comes first.
    Ls {
        #[command(flatten)]
        api: ApiArgs,
        /// How many messages to list at most; 0 lists all.
        #[arg(long, default_value_t = 1_000)]
        limit: usize,
    },
    /// Cancel a delayed message: it is never published.
    #[command(after_long_help = "Example:\n  rookery delayed cancel 4194304")]
    Cancel {
        #[command(flatten)]
        api: ApiArgs,
        /// Its id, as `rookery delayed ls` shows it.
        id: String,
    },
    /// Cancel all delayed messages of a user, a client or a topic filter. All given conditions must hold.
    #[command(
        group(ArgGroup::new("selection").args(["user", "client", "filter"]).required(true).multiple(true)),
        after_long_help = "Examples:\n  rookery delayed clear --user ann\n  rookery delayed clear --filter 'plant/1/#'"
    )]
    Clear {
        #[command(flatten)]
        api: ApiArgs,
        /// Only messages of this user.
        #[arg(long)]
        user: Option<String>,
        /// Only messages of this client id.
        #[arg(long)]
        client: Option<String>,
        /// Only messages for topics that this filter matches.
        #[arg(long)]
        filter: Option<String>,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}
