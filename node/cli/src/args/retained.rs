//! `rookery retained`

use clap::Subcommand;

use super::ApiArgs;

#[derive(Debug, Subcommand)]
pub enum RetainedCommand {
    /// List retained messages, sorted by topic.
    #[command(after_long_help = "Example:\n  rookery retained ls --filter 'plant/#'")]
    Ls {
        #[command(flatten)]
        api: ApiArgs,
        /// Topic filter. Topics that start with $ only match filters that start with $.
        #[arg(long, default_value = "#")]
        filter: String,
        /// Maximum number of messages; 0 for all.
        #[arg(long, default_value_t = 1_000)]
        limit: usize,
    },
    /// Print a topic's retained message.
    #[command(after_long_help = "Examples:\n  \
        rookery retained show plant/1\n  \
        rookery retained show plant/1/image --raw > image.png")]
    Show {
        #[command(flatten)]
        api: ApiArgs,
        /// The topic.
        topic: String,
        /// Write only the payload, byte for byte.
        #[arg(long)]
        raw: bool,
    },
    /// Remove a topic's retained message, on all nodes.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// The topic.
        topic: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Remove all retained messages that match a topic filter.
    #[command(after_long_help = "Example:\n  rookery retained clear --filter 'plant/7/#'")]
    Clear {
        #[command(flatten)]
        api: ApiArgs,
        /// Topic filter. `retained ls --filter` shows what it matches.
        #[arg(long)]
        filter: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}
