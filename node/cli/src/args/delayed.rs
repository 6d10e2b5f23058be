//! `rookery delayed`

use clap::{ArgGroup, Subcommand};

use super::ApiArgs;

#[derive(Debug, Subcommand)]
pub enum DelayedCommand {
    /// List delayed messages by due time.
    Ls {
        #[command(flatten)]
        api: ApiArgs,
        /// Maximum number of messages; 0 for all.
        #[arg(long, default_value_t = 1_000)]
        limit: usize,
    },
    /// Cancel a delayed message.
    #[command(after_long_help = "Example:\n  rookery delayed cancel 4194304")]
    Cancel {
        #[command(flatten)]
        api: ApiArgs,
        /// Message ID, from `rookery delayed ls`.
        id: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Cancel the delayed messages that match all given conditions: user, client and topic filter.
    #[command(
        group(ArgGroup::new("selection").args(["user", "client", "filter"]).required(true).multiple(true)),
        after_long_help = "Examples:\n  rookery delayed clear --user ann\n  rookery delayed clear --filter 'plant/1/#'"
    )]
    Clear {
        #[command(flatten)]
        api: ApiArgs,
        /// Only messages from this user.
        #[arg(long)]
        user: Option<String>,
        /// Only messages from this client ID.
        #[arg(long)]
        client: Option<String>,
        /// Only messages matching this topic filter.
        #[arg(long)]
        filter: Option<String>,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}
