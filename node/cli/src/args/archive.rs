//! `rookery archive`

use clap::{Args, Subcommand};

use super::ApiArgs;

#[derive(Debug, Subcommand)]
pub enum ArchiveCommand {
    /// Show the restorable period, the lag and the last verification.
    Status {
        #[command(flatten)]
        api: ApiArgs,
        /// Wait up to a minute until everything acknowledged so far is restorable.
        #[arg(long)]
        wait: bool,
    },
    /// Check whether a standby could take over now, in either region. Exits with 4 if not.
    Readiness {
        #[command(flatten)]
        api: ApiArgs,
        /// Wait up to a minute until there is no problem.
        #[arg(long)]
        wait: bool,
    },
    /// Restore the archive on an empty node, with flows paused. The archived cluster is unaffected.
    #[command(after_long_help = "Example:\n  rookery archive restore --until 2027-01-15T08:00:00Z")]
    Restore(RestoreArgs),
    /// Make a standby the cluster of the archive. The old cluster stops serving when it notices.
    Promote {
        #[command(flatten)]
        restore: RestoreArgs,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Stop this cluster for good and archive the rest of its log and its flow buffers, so that a promotion loses nothing.
    Handover {
        #[command(flatten)]
        confirmed: ConfirmedArgs,
        /// Hand over even if a member is down, or messages remain in the buffers of flows.
        #[arg(long)]
        force: bool,
    },
    /// Upload a new base, and delete the history before it, with any purged messages.
    Reset(ConfirmedArgs),
    /// Resume archiving to an archive that is empty, or that a copy or an ancestor of this cluster wrote.
    Claim(ConfirmedArgs),
    /// Turn a drill into an independent cluster, which sends alarms and can be archived. Its flows stay paused.
    EndDrill(ConfirmedArgs),
}

#[derive(Debug, Args)]
pub struct RestoreArgs {
    #[command(flatten)]
    pub api: ApiArgs,
    /// The moment to restore, as RFC 3339 or Unix time. Defaults to the end of the archive.
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub until: Option<u64>,
    /// Settle for what precedes a gap, for what a standby has if the archive is unavailable, or for a minority of its seeds.
    #[arg(long)]
    pub force: bool,
}

#[derive(Debug, Args)]
pub struct ConfirmedArgs {
    #[command(flatten)]
    pub api: ApiArgs,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    pub yes: bool,
}

fn time(text: &str) -> Result<u64, &'static str> {
    state::End::parse_time(text).or(Err("expected a time with its zone, such as 2027-01-15T08:00:00Z"))
}
