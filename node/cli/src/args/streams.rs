//! `rookery stream`

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;

use super::ApiArgs;
use super::value::{Limit, age_limit, count_limit, size_limit};

#[derive(Debug, Subcommand)]
pub enum StreamCommand {
    /// Create a stream that records all messages matching the filters. Clients replay it by subscribing to
    /// `$reader/NAME@earliest/#`.
    #[command(after_long_help = "Examples:\n  rookery stream add orders 'orders/#'\n  \
        rookery stream add sensors 'plant/+/temp' 'plant/+/power' --max-age 30d --max-bytes 10GiB\n  \
        rookery stream add orders 'orders/#' --max-age none --replace")]
    Add {
        #[command(flatten)]
        api: ApiArgs,
        /// Stream name: ASCII letters, digits, `_`, `-` and `.`.
        name: String,
        /// The topic filters to record.
        #[arg(required = true, value_name = "FILTER")]
        filters: Vec<String>,
        /// Retention by age, or `none`.
        #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = age_limit)]
        max_age: Limit,
        /// Retention by size, such as 10GiB, or `none`.
        #[arg(long, value_name = "SIZE", default_value = "none", value_parser = size_limit)]
        max_bytes: Limit,
        /// Keep only the newest N messages of each topic, or `none`.
        #[arg(long, value_name = "N", default_value = "none", value_parser = count_limit)]
        max_per_topic: Limit,
        /// Ignore a message whose `msg-id` user property was seen within this window, such as 2m, or `none`.
        #[arg(long, value_name = "DURATION", default_value = "none", value_parser = age_limit)]
        dedup_window: Limit,
        /// Replace the whole configuration of an existing stream; omitted options revert to their defaults. Messages
        /// within the new retention are kept.
        #[arg(long)]
        replace: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// List streams.
    Ls(ApiArgs),
    /// Show a stream, and its readers with their lag.
    #[command(after_long_help = "Example:\n  rookery stream show orders")]
    Show {
        #[command(flatten)]
        api: ApiArgs,
        /// The stream.
        name: String,
    },
    /// Print the messages of a stream, up to its current end.
    #[command(after_long_help = "Examples:\n  rookery stream read orders --from last:10\n  \
        rookery stream read orders --from last:50 --before 1200\n  \
        rookery stream read orders --from 2026-01-31 --until 2026-02-01 --limit 0\n  \
        rookery stream read orders --from ago:1h --filter 'orders/eu/#' --limit 0 -o json")]
    Read {
        #[command(flatten)]
        api: ApiArgs,
        /// The stream.
        name: String,
        /// Where to start: earliest, offset:N, last:N, ago:10m, a date, an RFC 3339 time, or Unix time.
        #[arg(long, value_name = "START", default_value = "earliest")]
        from: String,
        /// Stop before this offset. `last:N` counts back from it.
        #[arg(long, value_name = "OFFSET")]
        before: Option<u64>,
        /// Stop before this date (midnight UTC), RFC 3339 time or Unix time. `last:N` counts back from it.
        #[arg(long, value_name = "TIME")]
        until: Option<String>,
        /// Only messages matching this topic filter.
        #[arg(long)]
        filter: Option<String>,
        /// Maximum number of messages; 0 for all.
        #[arg(long, default_value_t = 100)]
        limit: u64,
    },
    /// Erase all messages in a stream, those of some topics or of one publisher, or a single one. Offsets are not reset.
    Purge {
        #[command(flatten)]
        api: ApiArgs,
        /// The stream.
        name: String,
        /// Only messages matching this topic filter.
        #[arg(long, value_parser = NonEmptyStringValueParser::new())]
        filter: Option<String>,
        /// Only messages published by this client.
        #[arg(long, value_name = "CLIENT_ID", value_parser = NonEmptyStringValueParser::new())]
        publisher: Option<String>,
        /// Only the message at this offset.
        #[arg(long)]
        offset: Option<u64>,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Remove a stream with its messages, and disconnect its readers.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// The stream.
        name: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}
