//! `rookery chart …`: what the jobs of the Helm chart run. These commands are hidden, and change with the chart.

mod auth;
mod kubernetes;
mod restore;
mod rollout;
mod secrets;

use std::path::{Path, PathBuf};
use std::time::Duration;

use ::config::Sources;
use clap::Parser as _;
use util::env;

use super::args::{ChartCommand, Cli};
use super::client::Api;
use super::exit::{Exit, Failure};
use super::{block_on, config, dispatch, out};

const RETRY_PAUSE: Duration = Duration::from_secs(2);

pub fn run(command: ChartCommand) -> Result<(), Failure> {
    match command {
        ChartCommand::Run { retry_on, retry_for, ignore_failure, commands } => {
            match commands.iter().try_for_each(|command| run_with_retries(command, &retry_on, retry_for)) {
                Err(failure) if ignore_failure => {
                    out::say(&format!("ignoring a failure: {failure}"));
                    Ok(())
                }
                outcome => outcome,
            }
        }
        ChartCommand::AwaitRollout { name, timeout, delay } => block_on(rollout::wait(&name, timeout, delay)),
        ChartCommand::Check { sources, unmounted, auth, definitions, prune } => {
            if let Some(definitions) = definitions {
                auth::check_definitions(&auth, &definitions, prune)?;
            }
            check(&sources.into(), &unmounted, &auth)
        }
        ChartCommand::ApplyAuth { api, file, revert } => {
            block_on(auth::apply(&Api::new(api.api), &file, revert.as_deref()))
        }
        ChartCommand::Restore { api, server_name, file } => {
            block_on(restore::run(api.api, server_name, &file))
        }
        ChartCommand::CreateSecrets { credentials, metrics, certificate, dns_name, metadata } => {
            block_on(secrets::create(credentials, metrics, certificate, dns_name, &metadata))
        }
    }
}

fn run_with_retries(command: &str, retry_on: &[u8], retry_for: Duration) -> Result<(), Failure> {
    let arguments: Vec<String> = serde_json::from_str(command)
        .map_err(|error| Failure::new(Exit::Usage, format!("{command}: {error}")))?;
    out::say(&out::escaped(&format!("+ rookery {}", arguments.join(" "))));
    let deadline = env::now() + retry_for;
    let mut logged = String::new();
    loop {
        // Parsing reads the API token, which may have been rotated since the last attempt.
        let cli = Cli::try_parse_from(["rookery"].into_iter().chain(arguments.iter().map(String::as_str)))
            .map_err(|error| Failure::new(Exit::Usage, error.to_string()))?;
        let failure = match dispatch(cli) {
            Err(failure) if retry_on.contains(&(failure.exit as u8)) && env::now() < deadline => failure,
            outcome => return outcome,
        };
        if logged != failure.message {
            out::say(&format!("retrying: {failure}"));
            logged = failure.message;
        }
        block_on(async {
            tokio::time::sleep(RETRY_PAUSE).await;
            Ok(())
        })?;
    }
}

fn check(sources: &Sources, unmounted: &[PathBuf], auth: &Path) -> Result<(), Failure> {
    let effective = config::read(sources)?;
    server::check_config_except_files_in(&effective, unmounted)
        .map_err(|error| Failure::new(Exit::Usage, error.to_string()))?;
    auth::check(auth)?;
    out::print("the configuration and the rules are valid\n")
}
