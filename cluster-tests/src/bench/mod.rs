//! The scenarios of the `bench` program. Each prints Markdown tables and returns the limits that were exceeded.

mod backlog;
mod brokers;
mod compare;
#[cfg(feature = "in-memory")]
mod connected;
mod curves;
mod flows;
mod growth;
mod links;
mod presubscription;
mod results;
mod streams;

use std::process::{Command, ExitCode};
use std::time::Duration;
use std::{fs, io};

use clap::Parser;
use clap::builder::RangedU64ValueParser;
use serde_json::json;

use crate::attack::siege::{self, Siege};
use crate::cluster::Cluster;
use crate::failover::{self, Figures, Role};
use crate::growth::sockets;
use crate::report::{environment, write_section};
use crate::{reconnect, tools};

/// The limits that were exceeded.
type Failures = io::Result<Vec<String>>;

/// Measures Rookery on this machine. Exit code 1: a limit was exceeded. ROOKERY_BIN names the binary to measure.
#[derive(Parser)]
#[command(name = "bench")]
enum Scenario {
    /// Throughput, latency, CPU and memory beside other brokers or an older build.
    Compare(compare::Args),
    /// What clients notice when nodes are killed with kill -9; 20 minutes.
    Failover {
        /// Which node is killed. The page keeps the last figures of the other roles.
        #[arg(default_values_t = Role::ALL)]
        roles: Vec<Role>,
        /// Kills per role.
        #[arg(long, default_value_t = 30, value_parser = at_least(1))]
        kills: usize,
        #[command(flatten)]
        output: Output,
    },
    /// Kills one of three nodes, so that all its clients reconnect to the others at once.
    Storm {
        #[command(flatten)]
        plan: reconnect::Plan,
        #[command(flatten)]
        output: Output,
    },
    /// Floods the listeners of a node that serves a thousand clients; five minutes.
    Siege {
        #[command(flatten)]
        siege: Siege,
        #[command(flatten)]
        output: Output,
    },
    /// What a million persistent sessions cost a node; ten minutes.
    Growth(growth::Args),
    /// What ten million messages for one offline session cost, and a publish to a million offline sessions.
    Backlog(backlog::Args),
    /// How fast a stream of five million messages is read: one topic's history, and a full replay.
    Streams(streams::Args),
    /// A million connected clients, in the process of their node.
    #[cfg(feature = "in-memory")]
    Connected(connected::Args),
    /// 150,000 clients over sockets of ten nodes, one of which is killed.
    Sockets(sockets::Plan),
    /// CPU and memory against the number of clients, subscriptions, retained messages, sessions and nodes.
    Curves(curves::Args),
    /// What flows cost a node, and how many messages a second they send.
    Flows(flows::Args),
    /// What 20 subscriptions per client cost: made by the server at CONNECT, and by SUBSCRIBE.
    Presubscription(presubscription::Args),
    /// A load process of `sockets`.
    #[command(hide = true)]
    Fleet { config: String },
    /// One point of `curves`, in a fresh process.
    #[cfg(feature = "in-memory")]
    #[command(hide = true)]
    Point { curve: curves::Curve, size: usize },
}

#[derive(Clone, Copy, clap::Args)]
struct Output {
    /// Also write the results into their page in docs/explanation/.
    #[arg(long)]
    write: bool,
}

impl Output {
    /// Prints a section of a page, and writes it if asked to.
    fn section(self, page: &str, name: &str, text: &str) -> io::Result<()> {
        let text = environment()? + text;
        println!("{text}");
        if self.write { write_section(&format!("explanation/{page}.md"), name, &text) } else { Ok(()) }
    }

    /// Draws an image of a page if that is written, and returns the paragraph that shows it.
    fn plot(self, file: &str, kind: &str, title: &str, data: impl serde::Serialize) -> io::Result<String> {
        if !self.write {
            return Ok(String::new());
        }
        let mut python = Command::new("python3");
        python.arg(tools::repository().join("cluster-tests/src/bench/plot.py"));
        let svg = stdout(python.arg(json!([kind, title, data]).to_string()))?;
        fs::write(tools::repository().join(format!("docs/explanation/{file}.svg")), svg)?;
        Ok(format!("![{title}, as {kind}]({file}.svg)\n\n"))
    }

    /// Like [`section`](Self::section) for overload.md, which also lists the exceeded limits.
    fn overload(self, name: &str, table: impl std::fmt::Display, failures: Vec<String>) -> Failures {
        let notes: String = failures.iter().map(|failure| format!("\n**Not kept**: {failure}.\n")).collect();
        self.section("overload", name, &format!("{table}{notes}"))?;
        Ok(failures)
    }
}

pub(crate) fn at_least(least: u64) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(least..)
}

/// Parses a positive number of seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, &'static str> {
    let time = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    time.filter(|time| !time.is_zero()).ok_or("expected a positive number of seconds")
}

/// Runs a program that must succeed, and returns its output.
fn stdout(command: &mut Command) -> io::Result<String> {
    let output = command.stderr(std::process::Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("{command:?} failed: {}", output.status)));
    }
    String::from_utf8(output.stdout).map_err(io::Error::other)
}

pub fn main() -> ExitCode {
    let failures = run(Scenario::parse()).unwrap_or_else(|error| vec![error.to_string()]);
    failures.iter().for_each(|failure| eprintln!("FAILED: {failure}"));
    ExitCode::from(u8::from(!failures.is_empty()))
}

fn run(scenario: Scenario) -> Failures {
    match scenario {
        Scenario::Compare(args) => return compare::run(args),
        Scenario::Failover { roles, kills, output } => return failover(&roles, kills, output),
        Scenario::Storm { plan, output } => {
            let outcome = reconnect::run(&mut Cluster::start_with(3, &plan.toml()), plan);
            let (mut failures, p99) = (outcome.failures(), outcome.p99());
            if p99 > reconnect::P99_MAX {
                failures.push(format!("p99 on the other nodes was {p99:.1?}"));
            }
            return output.overload(
                if plan.leader { "leader storm" } else { "storm" },
                outcome.table(),
                failures,
            );
        }
        Scenario::Siege { siege, output } => {
            let results = siege::run(&mut Cluster::start_with(3, siege::TOML), siege);
            let failures = results.iter().flat_map(siege::AttackResult::failures).collect();
            return output.overload("siege", siege::table(&results), failures);
        }
        Scenario::Sockets(plan) => {
            let (table, losses) = sockets::run(plan)?;
            print!("{table}");
            return Ok(Vec::from_iter(
                (losses > 0).then(|| format!("{losses} connections or messages were lost")),
            ));
        }
        Scenario::Backlog(args) => return backlog::run(&args),
        Scenario::Streams(args) => return streams::run(&args),
        Scenario::Flows(args) => return flows::run(&args),
        Scenario::Presubscription(args) => return presubscription::run(&args),
        Scenario::Growth(args) => growth::run(&args)?,
        Scenario::Curves(args) => curves::run(&args)?,
        Scenario::Fleet { config } => sockets::serve(&config)?,
        #[cfg(feature = "in-memory")]
        Scenario::Connected(args) => connected::run(&args)?,
        #[cfg(feature = "in-memory")]
        Scenario::Point { curve, size } => println!("{}", connected::point(curve, size)?),
    }
    Ok(Vec::new())
}

fn failover(roles: &[Role], kills: usize, output: Output) -> Failures {
    let program = std::env::current_exe()?;
    let file = |role: Role| program.with_file_name(format!("failover-{role}.json"));
    let (mut all, mut failures) = (Vec::<Figures>::new(), Vec::new());
    for role in Role::ALL {
        if roles.contains(&role) {
            let figures = failover::measure(&mut Cluster::start(3), role, kills);
            fs::write(file(role), json!(figures).to_string())?;
            failures.extend((figures.wrong() > 0).then(|| format!("{role}: {} violations", figures.wrong())));
            all.push(figures);
        } else if output.write {
            let saved =
                fs::read(file(role)).map_err(|_| io::Error::other(format!("measure {role} first")))?;
            all.push(serde_json::from_slice(&saved)?);
        }
    }
    output.section("failover", "figures", &failover::tables(&all))?;
    Ok(failures)
}

#[test]
fn the_command_line_is_consistent() {
    <Scenario as clap::CommandFactory>::command().debug_assert();
}
