//! `rookery backup`

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::ApiArgs;

#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_long_help = "Examples:\n  rookery backup cluster.backup --overwrite\n  rookery backup night.backup --keep 7"
)]
pub struct BackupArgs {
    #[command(subcommand)]
    pub command: Option<BackupCommand>,
    /// The file to write, or - for stdout.
    #[arg(value_name = "FILE|-", required = true)]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub api: ApiArgs,
    /// Replace the file if it exists.
    #[arg(long)]
    pub overwrite: bool,
    /// Number of backups of this cluster to keep. FILE is the newest; older ones are stored alongside it. Backups
    /// of other clusters are never deleted: if FILE belongs to an unrelated cluster, the new backup is written
    /// alongside it and the exit code is 5.
    #[arg(long, value_name = "COUNT", conflicts_with = "overwrite", value_parser = clap::value_parser!(u16).range(1..))]
    pub keep: Option<u16>,
}

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Verify a backup and summarize its contents. Works offline.
    #[command(after_long_help = "Example:\n  rookery backup check cluster.backup")]
    Check {
        /// The file, or - for stdin.
        #[arg(value_name = "FILE|-")]
        file: PathBuf,
    },
    /// List the backups in a directory, oldest first. Works offline.
    Ls {
        /// The directory.
        dir: PathBuf,
    },
    /// Copy a tenant (--tenant), a stream or a work queue from a backup into a running cluster.
    #[command(
        after_long_help = "Examples:\n  rookery backup copy before.backup --tenant acme\n  rookery backup copy before.backup --stream orders"
    )]
    Copy(Box<CopyArgs>),
}

#[derive(Debug, Args)]
pub struct CopyArgs {
    /// The backup. Its messages are unpacked beside it.
    pub file: PathBuf,
    #[command(flatten)]
    pub api: ApiArgs,
    /// Copy only this stream.
    #[arg(long, value_name = "NAME", group = "sink")]
    pub stream: Option<String>,
    /// Copy only the unfinished jobs of this work queue.
    #[arg(long, value_name = "NAME", group = "sink")]
    pub queue: Option<String>,
    /// Add to a stream or queue that is not empty, although it may have some of the messages already.
    #[arg(long, requires = "sink")]
    pub append: bool,
    /// Copy even if a stream's retention may then discard newer messages. Otherwise that is refused with exit code 5.
    #[arg(long)]
    pub discard_messages: bool,
}
