//! `rookery chart`

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;

use super::value::duration;
use super::{ApiArgs, SourceArgs};

#[derive(Debug, Subcommand)]
pub enum ChartCommand {
    /// Run commands one after another, and stop at the first failure. The image has no shell.
    Run {
        /// The exit codes after which a command is retried.
        #[arg(long, value_name = "CODE", value_delimiter = ',')]
        retry_on: Vec<u8>,
        /// How long each command is retried.
        #[arg(long, default_value = "4m", value_parser = duration)]
        retry_for: Duration,
        /// Log a failure, but exit with 0.
        #[arg(long)]
        ignore_failure: bool,
        /// The arguments of each command, as a JSON array.
        #[arg(required = true)]
        commands: Vec<String>,
    },
    /// Check the configuration and the rules of a release before its rollout.
    Check {
        #[command(flatten)]
        sources: SourceArgs,
        /// A directory that only the nodes mount. Files below it are not checked.
        #[arg(long, value_name = "DIR")]
        unmounted: Vec<PathBuf>,
        /// The users and rules of the release.
        #[arg(long, value_name = "FILE")]
        auth: PathBuf,
        /// The definitions file of the release.
        #[arg(long, value_name = "FILE")]
        definitions: Option<PathBuf>,
        /// The definitions are applied with --prune.
        #[arg(long, requires = "definitions")]
        prune: bool,
    },
    /// Apply the users and rules of a revision.
    ApplyAuth {
        #[command(flatten)]
        api: ApiArgs,
        /// The users and rules of the revision.
        file: PathBuf,
        /// Those of the revision that is rolled back, if this file exists.
        #[arg(long, value_name = "FILE")]
        revert: Option<PathBuf>,
    },
    /// Restore a scheduled backup, unless the cluster already descends from it.
    Restore {
        #[command(flatten)]
        api: ApiArgs,
        /// The name to expect in the node's certificate.
        #[arg(long, value_name = "NAME")]
        server_name: Option<String>,
        file: PathBuf,
    },
    /// Wait until all pods of a StatefulSet are up to date and ready.
    AwaitRollout {
        name: String,
        /// Maximum time to wait.
        #[arg(long, value_parser = duration)]
        timeout: Duration,
        /// Wait this much longer afterwards, so that load balancers add the pods.
        #[arg(long, default_value = "0s", value_parser = duration)]
        delay: Duration,
    },
    /// Create the Secrets of a release through the Kubernetes API, unless they exist.
    CreateSecrets {
        /// The name of the Secret for the join secret, the API token and the first user's password.
        #[arg(long, value_name = "NAME")]
        credentials: Option<String>,
        /// The name of the Secret for the token with which Prometheus scrapes metrics.
        #[arg(long, value_name = "NAME")]
        metrics: Option<String>,
        /// The name of the Secret for the API's certificate.
        #[arg(long, value_name = "NAME", requires = "dns_name")]
        certificate: Option<String>,
        /// A name in that certificate.
        #[arg(long, value_name = "NAME")]
        dns_name: Vec<String>,
        /// The labels and annotations of the Secrets, as JSON.
        #[arg(long, value_name = "JSON", default_value = "{}")]
        metadata: String,
    },
}
