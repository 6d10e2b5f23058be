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
    /// Record what happens to a client, on a topic or from an address, on all nodes.
    #[command(after_long_help = "Examples:\n  \
        rookery trace start client sensor-7\n  \
        rookery trace start topic 'plant/#' --for 1h --payload 64")]
    Start {
        #[command(flatten)]
        api: ApiArgs,
        /// What to trace.
        #[arg(value_enum)]
        kind: Traced,
        /// The client id, the topic filter, or the address or network.
        value: String,
        /// How long.
        #[arg(long = "for", value_name = "TIME", default_value = "10m", value_parser = duration)]
        lasting: Duration,
        /// The name of the trace. Without it, the name tells what is traced.
        #[arg(long)]
        name: Option<String>,
        /// How much of each payload is recorded, bytes.
        #[arg(long, value_name = "BYTES", default_value_t = 0)]
        payload: u32,
    },
    /// List traces.
    Ls {
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Print the recorded lines of all nodes, sorted by time.
    #[command(after_long_help = "Example:\n  rookery trace show client-sensor-7 --follow")]
    Show {
        #[command(flatten)]
        api: ApiArgs,
        /// The name that `trace ls` shows.
        name: String,
        /// Continue until the trace ends.
        #[arg(short, long)]
        follow: bool,
    },
    /// End a trace; its lines are kept for a day.
    Stop {
        #[command(flatten)]
        api: ApiArgs,
        /// The name that `trace ls` shows.
        name: String,
    },
    /// End a trace and remove its lines.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// The name that `trace ls` shows.
        name: String,
    },
}
