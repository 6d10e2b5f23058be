//! `rookery queue`

use std::time::Duration;

use clap::{Args, Subcommand};

use super::ApiArgs;
use super::value::{Limit, age_limit, count_limit, duration, size_limit};

#[derive(Debug, Subcommand)]
pub enum QueueCommand {
    /// Create a work queue that turns all messages matching the filters into jobs. Workers subscribe to
    /// `$worker/NAME/#`.
    #[command(after_long_help = "Examples:\n  rookery queue add resize 'jobs/resize/#'\n  \
        rookery queue add billing 'orders/+/paid' --order-by level:2 --explicit-ack --dedup-window 2m\n  \
        rookery queue add mail 'jobs/mail' --max-attempts 10 --ack-timeout 2m --prefetch 20 --replace")]
    Add {
        #[command(flatten)]
        api: ApiArgs,
        /// Queue name: ASCII letters, digits, `_`, `-` and `.`.
        name: String,
        #[command(flatten)]
        options: QueueOptions,
        /// Replace the whole configuration of an existing queue; omitted options revert to their defaults. Jobs and
        /// dead letters are kept.
        #[arg(long)]
        replace: bool,
    },
    /// List work queues.
    Ls(ApiArgs),
    /// Show a work queue and its workers.
    #[command(after_long_help = "Example:\n  rookery queue show resize")]
    Show {
        #[command(flatten)]
        api: ApiArgs,
        /// The work queue.
        name: String,
    },
    /// Discard all jobs of a work queue. Its dead letters are kept.
    Purge {
        #[command(flatten)]
        api: ApiArgs,
        /// The work queue.
        name: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Remove a work queue, and disconnect its workers.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// The work queue.
        name: String,
        /// Remove a non-empty queue, discarding its jobs and dead letters.
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Inspect unfinished jobs, without leasing them.
    #[command(subcommand)]
    Jobs(JobsCommand),
    /// Inspect, redrive or discard dead letters.
    #[command(subcommand)]
    Dead(DeadCommand),
}

#[derive(Args, Debug)]
pub struct QueueOptions {
    /// The topic filters whose messages become jobs.
    #[arg(required = true, value_name = "FILTER")]
    pub filters: Vec<String>,
    /// Maximum delivery attempts before a job is dead-lettered.
    #[arg(long, value_name = "N", default_value_t = 5)]
    pub max_attempts: u32,
    /// How long a worker has to acknowledge a job.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    pub ack_timeout: Duration,
    /// Initial retry backoff. Doubles with each attempt, up to 5 minutes.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration)]
    pub backoff: Duration,
    /// Maximum unacknowledged jobs per worker.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub prefetch: u32,
    /// Maximum number of unfinished jobs, or `none`. A full queue rejects publishes.
    #[arg(long, value_name = "N", default_value = "none", value_parser = count_limit)]
    pub max_messages: Limit,
    /// Maximum total size of unfinished jobs and dead letters, or `none`.
    #[arg(long, value_name = "SIZE", default_value = "1GiB", value_parser = size_limit)]
    pub max_bytes: Limit,
    /// Run jobs with the same key one at a time, in order: `topic`, `publisher`, `level:N` (the Nth topic level, from
    /// 1), or `none`. It cannot change while the queue has jobs.
    #[arg(long, value_name = "KEY", default_value = "none")]
    pub order_by: String,
    /// Refuse `$queue/NAME` workers, so that only an explicit `done` completes a job.
    #[arg(long)]
    pub explicit_ack: bool,
    /// Ignore a message whose `msg-id` user property was seen within this window, such as 2m, or `none`.
    #[arg(long, value_name = "DURATION", default_value = "none", value_parser = age_limit)]
    pub dedup_window: Limit,
}

#[derive(Debug, Subcommand)]
pub enum JobsCommand {
    /// List a work queue's unfinished jobs, oldest first.
    Ls {
        #[command(flatten)]
        api: ApiArgs,
        /// The work queue.
        name: String,
        /// Maximum number of jobs; 0 for all.
        #[arg(long, default_value_t = 1_000)]
        limit: usize,
    },
    /// Show an unfinished job with its payload.
    #[command(after_long_help = "Examples:\n  rookery queue jobs show resize 7\n  \
        rookery queue jobs show resize 7 --raw > job.bin")]
    Show {
        #[command(flatten)]
        api: ApiArgs,
        /// The work queue.
        name: String,
        /// Job ID, from `rookery queue jobs ls`.
        #[arg(value_name = "JOB-ID")]
        id: u64,
        /// Write only the payload, byte for byte.
        #[arg(long)]
        raw: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum DeadCommand {
    /// List a work queue's dead letters, oldest first.
    Ls {
        #[command(flatten)]
        api: ApiArgs,
        /// The work queue.
        name: String,
        /// Maximum number of dead letters; 0 for all.
        #[arg(long, default_value_t = 1_000)]
        limit: usize,
    },
    /// Show a dead letter with its payload.
    #[command(after_long_help = "Examples:\n  rookery queue dead show resize 7\n  \
        rookery queue dead show resize 7 --raw > job.bin")]
    Show {
        #[command(flatten)]
        api: ApiArgs,
        /// The work queue.
        name: String,
        /// Dead letter ID, from `rookery queue dead ls`.
        id: u64,
        /// Write only the payload, byte for byte.
        #[arg(long)]
        raw: bool,
    },
    /// Re-enqueue dead letters as new jobs, resetting their attempt counts.
    #[command(after_long_help = "Examples:\n  rookery queue dead redrive resize 7\n  \
        rookery queue dead redrive resize --all")]
    Redrive(DeadSelection),
    /// Discard dead letters.
    #[command(after_long_help = "Examples:\n  rookery queue dead purge resize 7\n  \
        rookery queue dead purge resize --all --yes")]
    Purge {
        #[command(flatten)]
        selection: DeadSelection,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Args, Debug)]
pub struct DeadSelection {
    #[command(flatten)]
    pub api: ApiArgs,
    /// The work queue.
    pub name: String,
    /// Dead letter ID, from `rookery queue dead ls`.
    #[arg(required_unless_present = "all")]
    pub id: Option<u64>,
    /// All dead letters of the queue.
    #[arg(long, conflicts_with = "id")]
    all: bool,
}
