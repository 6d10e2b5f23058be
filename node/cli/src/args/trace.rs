//! `rookery trace`

use std::time::Duration;

use clap::{Subcommand, ValueEnum};

use super::ApiArgs;
use super::value::duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Traced {
    Client,
    Topic,
    Address,
}

#[derive(Debug, Subcommand)]
pub enum TraceCommand {
    /// Start a cluster-wide trace of a client, topic or address.
    #[command(after_long_help = "Examples:\n  \
        rookery trace start client sensor-7\n  \
        rookery trace start topic 'plant/#' --for 1h --payload 64")]
    Start {
        #[command(flatten)]
        api: ApiArgs,
        /// What to trace.
        #[arg(value_enum)]
        kind: Traced,
        /// Client ID, topic filter, or IP address or network.
        value: String,
        /// Trace duration.
        #[arg(long = "for", value_name = "TIME", default_value = "10m", value_parser = duration)]
        lasting: Duration,
        /// Trace name. Derived from the target by default.
        #[arg(long)]
        name: Option<String>,
        /// Maximum payload bytes to record per message.
        #[arg(long, value_name = "BYTES", default_value_t = 0)]
        payload: u32,
    },
    /// List traces.
    Ls {
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Print a trace's events from all nodes in time order.
    #[command(after_long_help = "Example:\n  rookery trace show client-sensor-7 --follow")]
    Show {
        #[command(flatten)]
        api: ApiArgs,
        /// Trace name.
        name: String,
        /// Stream events until the trace ends.
        #[arg(short, long)]
        follow: bool,
    },
    /// Stop a trace. Its events are kept for a day.
    Stop {
        #[command(flatten)]
        api: ApiArgs,
        /// Trace name.
        name: String,
    },
    /// Stop a trace and delete its events.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// Trace name.
        name: String,
    },
}
