//! The command line: parse, do, print. Every command ends with an [`Exit`].

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod apikey;
mod archive;
mod args;
mod backup;
mod ban;
mod chart;
mod client;
mod clients;
mod cluster;
mod completions;
mod config;
mod definitions;
mod delayed;
mod dev;
mod endpoint;
mod events;
mod exit;
mod failover;
mod flows;
mod groups;
mod import;
mod input;
mod listeners;
mod listing;
mod local;
mod log;
mod man;
mod mqtt;
mod node;
mod out;
mod password;
mod progress;
mod queues;
mod rebalance;
mod recover;
mod redact;
mod retained;
mod rules;
mod schemas;
mod serve;
mod sinks;
mod sites;
mod streams;
mod subscriptions;
mod tenants;
mod tls;
mod trace;
mod units;
mod unreadable;
mod users;
pub mod verbs;
mod warnings;

#[cfg(test)]
mod reference;

use std::pin::Pin;

pub use args::Cli;
pub use exit::{Exit, Failure};
pub use redact::redact_urls;

use args::{Command, MqttCommand};

/// Runs a command, and prints its failure to stderr.
pub fn run(cli: Cli) -> Exit {
    match dispatch(cli) {
        Ok(()) => Exit::Ok,
        Err(failure) => {
            for line in failure.message.lines() {
                out::say(&format!("rookery: {line}"));
            }
            failure.exit
        }
    }
}

fn dispatch(cli: Cli) -> Result<(), Failure> {
    let format = cli.output;
    match cli.command {
        Command::Serve(args) => serve::run(args),
        Command::Chart(command) => chart::run(command),
        Command::Config(command) => block_on(config::run(command, format)),
        Command::Completions { shell } => completions::run(shell, format),
        Command::Man { dir } => man::run(dir.as_deref(), format),
        Command::Tenants(command) => block_on(tenants::run(command, format)),
        Command::Users(command) => block_on(users::run(command, format)),
        Command::Groups(command) => block_on(groups::run(command, format)),
        Command::Rules(command) => block_on(rules::run(command, format)),
        Command::Acl(command) => block_on(rules::run_acl(command, format)),
        Command::Ban(command) => block_on(ban::run(command, format)),
        Command::Apikey(command) => block_on(apikey::run(command, format)),
        Command::Tls(command) => block_on(tls::run(command, format)),
        Command::Dev(args) => block_on(dev::run(args, format)),
        Command::Cluster(command) => block_on(cluster::run(command, format)),
        Command::Node(command) => block_on(node::run(command, format)),
        Command::Clients(command) => block_on(clients::run(command, format)),
        Command::Subs(command) => block_on(subscriptions::run_subs(command, format)),
        Command::Topics(command) => block_on(subscriptions::run_topics(command, format)),
        Command::Listeners(command) => block_on(subscriptions::run_listeners(command, format)),
        Command::Bridge(args::BridgeCommand::Add(args)) => block_on(flows::bridge::add(args, format)),
        Command::Bridge(args::BridgeCommand::Ls { api }) => block_on(sites::list(api, format)),
        Command::Bridge(args::BridgeCommand::Forget(args)) => block_on(sites::forget(args, format)),
        Command::Flow(command) => block_on(flows::run(command, format)),
        Command::Schema(command) => block_on(schemas::run(command, format)),
        Command::Export(args) => block_on(definitions::export(args, format)),
        Command::Apply(args) => block_on(definitions::apply(args, format)),
        Command::Import(args) => block_on(import::run(args, format)),
        Command::Events { api, filter, kind } => block_on(events::events(api, filter, kind, format)),
        Command::Alarms { node, filter } => block_on(events::alarms(node, filter, format)),
        Command::Log(command) => block_on(log::run(command, format)),
        Command::Trace(command) => block_on(trace::run(command, format)),
        Command::Delayed(command) => block_on(delayed::run(command, format)),
        Command::Stream(command) => block_on(streams::run(command, format)),
        Command::Queue(command) => block_on(queues::run(command, format)),
        Command::Retained(command) => block_on(retained::run(command, format)),
        Command::Mqtt(command @ MqttCommand::Bench(_)) => {
            tokio::runtime::Runtime::new()?.block_on(mqtt::run(command, format))
        }
        Command::Archive(command) => block_on(archive::run(command, format)),
        Command::Backup(args) => block_on(backup::run(args, format)),
        Command::Mqtt(command) => block_on(mqtt::run(command, format)),
        Command::Failover(command) => block_on(failover::run(command, format)),
    }
}

/// Commands that only wait need one thread.
fn block_on(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    // As a trait object, so that the scheduler is compiled once instead of per command.
    let command: Pin<Box<dyn Future<Output = _>>> = Box::pin(command);
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(command)
}
