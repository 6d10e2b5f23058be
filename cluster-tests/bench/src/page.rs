//! Measures all of `docs/benchmarks.md` in one run. Each section is measured in a child process, because a release
//! build aborts on a panic, and the remaining sections must still run.

use std::process::Command;
use std::time::Instant;
use std::{fs, io};

use cluster_tests::report::{environment, seconds, write_section};
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper, waitpid};

use super::{Failures, compare};

const PAGE: &str = "benchmarks.md";
/// Has the sections that are measured one by one, each with its own commit and machine.
const RESILIENCE_PAGE: &str = "benchmarks/resilience.md";

/// The name of each section, its scenario, and that scenario's options in a full run and in a smoke test.
const SECTIONS: [(&str, &str, &str, &str); 10] = [
    ("durable", "compare durable", "", "--quick"),
    ("messages", "compare messages", "", "--quick"),
    ("connects", "compare connects", "", "--quick"),
    ("memory", "compare memory", "", "--quick"),
    ("cluster", "compare cluster", "", "--quick"),
    ("transports", "compare transports", "--connections 6000", "--quick"),
    ("streams", "streams", "--seconds 1.5", "--topics 100 --readers 10 --rounds 1 --seconds 0.1"),
    ("queues", "queues", "", "--percent 1"),
    (
        "backlog",
        "backlog",
        "--messages 1000000 --few 1000 --many 100000 --seconds 0.5",
        "--messages 1000 --few 10 --many 100 --rounds 1 --seconds 0.1",
    ),
    ("flows", "flows", "", "http --seconds 0.1"),
];

#[derive(clap::Args)]
#[command(after_help = "Exit code 1: a section failed or missed a target. The others still run.")]
pub struct Args {
    /// All of them by default.
    #[arg(value_parser = SECTIONS.map(|(name, ..)| name), conflicts_with = "write")]
    sections: Vec<String>,
    #[command(flatten)]
    peers: compare::Beside,
    /// Tiny sizes, as a smoke test.
    #[arg(long, conflicts_with = "write")]
    quick: bool,
    /// Write each section to docs/benchmarks.md as soon as it is measured.
    #[arg(long)]
    write: bool,
}

/// The page below `docs/` that has this section.
pub fn with_section(name: &str) -> &'static str {
    if SECTIONS.iter().any(|(section, ..)| *section == name) { PAGE } else { RESILIENCE_PAGE }
}

pub fn run(args: &Args) -> Failures {
    set_child_subreaper(Some(getpid()))?;
    // Installs the peers, and fails on a wrong path before the page is touched.
    args.peers.parse(compare::DEFAULT_PEERS)?;
    let environment = environment()?;
    print!("{environment}");
    if args.write {
        write_section(PAGE, "environment", &environment)?;
        // Older results must not appear under the new commit.
        SECTIONS.iter().try_for_each(|(name, ..)| write_section(PAGE, name, "No results are recorded."))?;
    }
    let mut failures = Vec::new();
    for (name, scenario, full, quick) in SECTIONS {
        if !args.sections.is_empty() && !args.sections.iter().any(|section| section == name) {
            continue;
        }
        let mut child = Command::new("/proc/self/exe");
        child.args(scenario.split(' ')).args(if args.quick { quick } else { full }.split_whitespace());
        child.arg("--no-environment").args(args.write.then_some("--write"));
        if let Some(peers) = args.peers.beside.as_ref().filter(|_| scenario.starts_with("compare")) {
            child.arg("--beside").args(peers);
        }
        let began = Instant::now();
        let status = child.status()?;
        kill_orphans()?;
        eprintln!("{name}: finished after {}", seconds(began.elapsed()));
        failures.extend((!status.success()).then(|| format!("{name}: {status}")));
    }
    Ok(failures)
}

/// Kills the nodes and servers that an aborted child has left behind. As the subreaper, this process has adopted them.
fn kill_orphans() -> io::Result<()> {
    loop {
        let children = fs::read_to_string("/proc/thread-self/children")?;
        let Some(pid) = children.split(' ').next().and_then(|pid| Pid::from_raw(pid.parse().ok()?)) else {
            return Ok(());
        };
        kill_process(pid, Signal::KILL)?;
        waitpid(Some(pid), WaitOptions::empty())?;
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::Scenario;

    #[test]
    fn every_section_has_valid_options_and_a_place_on_the_page() {
        let page =
            fs::read_to_string(cluster_tests::tools::repository().join("docs").join(PAGE)).expect("the page");
        for (name, scenario, full, quick) in SECTIONS {
            assert!(page.contains(&format!("<!-- end of {name} -->")), "{name}");
            for options in [format!("{full} --write").as_str(), quick] {
                let line = format!("bench {scenario} {options} --no-environment");
                let error = Scenario::try_parse_from(line.split_whitespace()).err();
                assert!(error.is_none(), "{line}: {error:?}");
            }
        }
    }
}
