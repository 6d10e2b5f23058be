//! The measurements of a trial, and the oracles that judge them.

use std::fmt::{self, Display};
use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use cluster_tests::report::{ms, quantile};

use super::bystander;
use super::monitor::Samples;
use super::rig::MEMORY_LIMIT_BYTES;
use super::tally::Tally;

pub const SUMMARY_HEADINGS: [&str; 5] =
    ["p99 PUBACK", "longest wait", "peak RssAnon", "accounted ÷ growth", "violated"];

const WAIT_MAX: Duration = Duration::from_secs(1);
const ACCOUNT_TOLERANCE: f64 = 0.2;
/// A smaller growth is mostly the allocator's free pages, so the account is not compared with it.
const GROWTH_MIN_BYTES: u64 = MEMORY_LIMIT_BYTES / 4;

/// A failure is reported and shrunk by the first of these that it violates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Oracle {
    /// No node dies.
    Alive,
    /// Anonymous memory stays below the node's limit.
    Memory,
    /// There is no election, and no node loses its lease.
    Stable,
    /// The bystander is never refused or disconnected.
    Served,
    /// The bystander loses nothing.
    Complete,
    /// The bystander waits a second at most.
    Prompt,
    /// Afterwards each node restarts within its limit, one of them behind the leader's snapshot.
    Restart,
    /// At a node's peak, its account is within 20 % of that memory's growth.
    Account,
}

impl Display for Oracle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

pub struct NodeOutcome {
    pub title: String,
    /// Anonymous memory of the empty node.
    pub idle_bytes: u64,
    pub peak_bytes: u64,
    pub samples: Samples,
    pub exit: Option<ExitStatus>,
    pub oom_kills: u64,
}

pub struct Outcome {
    pub nodes: Vec<NodeOutcome>,
    pub elections: u64,
    pub bystander: bystander::Report,
    /// Of each crowd and each caller of the API.
    pub greedy: Vec<Tally>,
    /// The most memory that a restart took. `None`: a node had died before.
    pub restart: Option<io::Result<u64>>,
}

fn mib(bytes: u64) -> String {
    format!("{} MiB", bytes >> 20)
}

impl NodeOutcome {
    fn accounted_ratio(&self) -> Option<f64> {
        let growth = self.samples.peak.anonymous_bytes.saturating_sub(self.idle_bytes);
        (growth >= GROWTH_MIN_BYTES).then_some(self.samples.peak.accounted_bytes()? as f64 / growth as f64)
    }
}

impl Outcome {
    fn peak_bytes(&self) -> u64 {
        self.nodes.iter().map(|node| node.peak_bytes).max().unwrap_or(0)
    }

    /// That of the node whose account is furthest off.
    fn accounted_ratio(&self) -> Option<f64> {
        let ratios = self.nodes.iter().filter_map(NodeOutcome::accounted_ratio);
        ratios.max_by(|a, b| (a - 1.0).abs().total_cmp(&(b - 1.0).abs()))
    }

    pub fn violates(&self, oracle: Oracle) -> bool {
        match oracle {
            Oracle::Alive => self.nodes.iter().any(|node| node.exit.is_some()),
            Oracle::Memory => self.peak_bytes() > MEMORY_LIMIT_BYTES,
            Oracle::Account => {
                self.accounted_ratio().is_some_and(|ratio| (ratio - 1.0).abs() > ACCOUNT_TOLERANCE)
            }
            Oracle::Stable => self.elections > 0 || self.nodes.iter().any(|node| node.samples.has_lost_lease),
            Oracle::Served => self.bystander.refused() > 0,
            Oracle::Complete => self.bystander.lost != [0; 3],
            Oracle::Prompt => self.bystander.longest_wait() > WAIT_MAX,
            Oracle::Restart => self
                .restart
                .as_ref()
                .is_some_and(|peak| !peak.as_ref().is_ok_and(|peak| *peak <= MEMORY_LIMIT_BYTES)),
        }
    }

    /// How close the trial came to the bounds. The search follows it upwards.
    pub fn strain(&self) -> f64 {
        self.peak_bytes() as f64 / MEMORY_LIMIT_BYTES as f64
            + self.bystander.longest_wait().div_duration_f64(WAIT_MAX)
    }

    /// The cells below [`SUMMARY_HEADINGS`]: the worst node's figures.
    pub fn summary(&self, violated: &[Oracle]) -> [String; 5] {
        [
            ms(quantile(&self.bystander.pubacks, 0.99)),
            ms(self.bystander.longest_wait()),
            mib(self.peak_bytes()),
            self.accounted_ratio().map_or("–".into(), |ratio| format!("{ratio:.2}")),
            violated.iter().map(Oracle::to_string).collect::<Vec<_>>().join(", "),
        ]
    }
}

impl Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for node in &self.nodes {
            let large = node.samples.peak.categories().filter(|(_, bytes)| *bytes >= 1 << 20);
            let large: Vec<_> = large.map(|(name, bytes)| format!("{name} {}", bytes >> 20)).collect();
            write!(f, "- {}: peak {} ({})", node.title, mib(node.peak_bytes), large.join(", "))?;
            if node.samples.has_lost_lease {
                f.write_str("; lost its lease")?;
            }
            match node.exit {
                Some(exit) => writeln!(f, "; died ({exit}), {} OOM kills", node.oom_kills)?,
                None => writeln!(f)?,
            }
        }
        self.greedy.iter().try_for_each(|tally| writeln!(f, "- greedy: {tally}"))?;
        let bystander::Report { pubacks, publishes, reconnects, histories, forwards, visits, lost } =
            &self.bystander;
        let times = |times: &[Duration]| [0.5, 0.99, 1.0].map(|share| ms(quantile(times, share))).join(" / ");
        let [offline, stream, live] = lost;
        writeln!(f, "- bystander's publishes: {publishes}; p50 / p99 / max {}", times(pubacks))?;
        writeln!(
            f,
            "- bystander's visits: {visits}; reconnect {}; last:50 {}; forward {}",
            times(reconnects),
            times(histories),
            times(forwards)
        )?;
        write!(
            f,
            "- {} elections; lost: {offline} offline, {stream} in the stream, {live} live",
            self.elections
        )?;
        match &self.restart {
            Some(Ok(peak)) => writeln!(f, "; restarts took {}", mib(*peak)),
            Some(Err(error)) => writeln!(f, "; {error}"),
            None => writeln!(f),
        }
    }
}
