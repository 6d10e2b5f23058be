//! `rookery apply`

use std::path::PathBuf;

use clap::Args;

use super::ApiArgs;

#[derive(Debug, Args)]
#[command(
    after_long_help = "Examples:\n  rookery apply cluster.toml --dry-run\n  rookery apply acme.toml --tenant acme --prune"
)]
pub struct ApplyArgs {
    #[command(flatten)]
    pub api: ApiArgs,
    /// The definitions file (TOML), or - for stdin.
    pub file: PathBuf,
    /// Print the plan without applying it. Exits with 10 if there are changes.
    #[arg(long)]
    pub dry_run: bool,
    /// Also remove what the file does not list, for the sections that it has. Users with generated passwords or
    /// in `prune.keep_users` are kept, and a tenant's definitions are removed only with --tenant.
    #[arg(long)]
    pub prune: bool,
    /// Allow changes that discard stored messages. Otherwise such a plan is refused with exit code 5.
    #[arg(long)]
    pub discard_messages: bool,
    /// Also set the passwords of users that already have one.
    #[arg(long)]
    pub update_passwords: bool,
    /// Do not ask before pruning users that have passwords. Without a terminal, there is no prompt.
    #[arg(short, long)]
    pub yes: bool,
}
