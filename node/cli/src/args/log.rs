//! `rookery log`

use std::time::Duration;

use clap::Subcommand;

use super::ApiArgs;
use super::value::duration;

#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// Print a node's log filter, or change it until the node stops.
    #[command(after_long_help = "Examples:\n  \
        rookery log level\n  \
        rookery log level info,rookery::peer=debug --for 10m")]
    Level {
        #[command(flatten)]
        api: ApiArgs,
        /// A level (error, warn, info, debug, trace, off), or several of these and TARGET=LEVEL,
        /// separated by commas: info,rookery::peer=debug.
        filter: Option<String>,
        /// Revert to the configured filter after this duration.
        #[arg(long = "for", value_name = "TIME", value_parser = duration, requires = "filter")]
        lasting: Option<Duration>,
        /// Revert to the configured filter.
        #[arg(long, conflicts_with = "filter")]
        reset: bool,
    },
}
