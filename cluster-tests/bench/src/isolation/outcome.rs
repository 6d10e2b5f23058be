//! The measurements of a trial, and the oracles that judge them.

use std::fmt::{self, Display};
use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use cluster_tests::report::{ms, quantile};

use super::fleet::Fleet;
use super::monitor::Samples;
use super::rig::MEMORY_LIMIT_BYTES;
use super::tally::Tally;
use super::workload::Workload;
use super::{bystander, rollout};

pub const SUMMARY_HEADINGS: [&str; 5] =
    ["p99 PUBACK", "longest wait", "peak RssAnon", "accounted ÷ growth", "violated"];

const WAIT_MAX: Duration = Duration::from_secs(1);
/// The bound in the two known gaps of docs/reference/limits.md: a slow follower, and thousands of owners.
const GAP_WAIT_MAX: Duration = Duration::from_secs(5);
const GAP_COMPETITORS_MIN: usize = 2_000;
/// What docs/reference/limits.md allows while a view of a full state keeps the old versions of what changes.
const OVERDRAWN_MEMORY_BYTES: u64 = MEMORY_LIMIT_BYTES / 100 * 110;
/// A smaller growth is mostly the allocator's free pages, so the account is not compared with it.
const GROWTH_MIN_BYTES: u64 = MEMORY_LIMIT_BYTES / 4;

/// A failure is reported and shrunk by the first of these that it violates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Oracle {
    /// No node dies.
    Alive,
    /// Anonymous memory stays below the node's limit, or 110 % of it while all devices of a full state reconnect.
    Memory,
    /// There is no election, and no node loses its lease.
    Stable,
    /// The bystander is never disconnected, nor refused except by a documented budget.
    Served,
    /// The bystander loses nothing.
    Complete,
    /// No device misses an acknowledged chunk of a rollout.
    Delivered,
    /// The bystander waits at most 1 s, or 5 s with a slow follower or thousands of owners.
    Prompt,
    /// The state budget admits the number of sessions that the sizing guide promises.
    Capacity,
    /// Within 30 s of the end of the load, a new client can connect and subscribe on every node.
    Recovery,
    /// Afterwards each node restarts within its limit, one of them behind the leader's snapshot.
    Restart,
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
    pub workload: Workload,
    pub nodes: Vec<NodeOutcome>,
    pub elections: u64,
    pub bystander: bystander::Report,
    /// Of each crowd and each caller of the API.
    pub greedy: Vec<Tally>,
    pub operation: Option<Tally>,
    pub rollout: Option<rollout::Report>,
    /// `None`: the trial began with empty state.
    pub fleet: Option<Fleet>,
    /// The time from the end of the load until all nodes served a new client. `None`: a node had died before.
    pub recovery: Option<io::Result<Duration>>,
    /// The most memory that a restart took. `None`: a node had died before.
    pub restart: Option<io::Result<u64>>,
}

fn mib(bytes: u64) -> String {
    format!("{} MiB", bytes >> 20)
}

fn memory_max(workload: &Workload) -> u64 {
    let is_rewriting_full_state =
        workload.has("state", "full") && matches!(workload.operation(), Some("backup" | "archive"));
    if is_rewriting_full_state { OVERDRAWN_MEMORY_BYTES } else { MEMORY_LIMIT_BYTES }
}

fn wait_max(workload: &Workload) -> Duration {
    let is_known_gap = workload.has("spare_disk", "slow") || workload.competitors() >= GAP_COMPETITORS_MIN;
    if is_known_gap { GAP_WAIT_MAX } else { WAIT_MAX }
}

/// Whether a budget explains a refusal of the bystander. Budgets are shared out by user, so the greedy user's clients
/// may use up the bystander's if it has their name. A full node may refuse anyone a new persistent subscription.
fn is_over_budget(workload: &Workload, refusal: &str) -> bool {
    if workload.has("bystander", "greedy") {
        return refusal.ends_with("SUBACK 0x97") || refusal.ends_with("PUBACK 0x97");
    }
    workload.has("state", "full") && refusal == "reconnect: SUBACK 0x97"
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
            Oracle::Memory => self.peak_bytes() > memory_max(&self.workload),
            Oracle::Stable => self.elections > 0 || self.nodes.iter().any(|node| node.samples.has_lost_lease),
            Oracle::Served => self.bystander.refusals().any(|it| !is_over_budget(&self.workload, it)),
            Oracle::Complete => self.bystander.lost != [0; 3],
            Oracle::Delivered => self.rollout.as_ref().is_some_and(|rollout| rollout.lost() > 0),
            Oracle::Prompt => self.bystander.longest_wait() > wait_max(&self.workload),
            Oracle::Capacity => self.fleet.is_some_and(|fleet| fleet.admitted < fleet.documented),
            Oracle::Recovery => matches!(self.recovery, Some(Err(_))),
            Oracle::Restart => self
                .restart
                .as_ref()
                .is_some_and(|peak| !peak.as_ref().is_ok_and(|peak| *peak <= MEMORY_LIMIT_BYTES)),
        }
    }

    /// How close the trial came to the bounds. The search follows it upwards.
    pub fn strain(&self) -> f64 {
        self.peak_bytes() as f64 / memory_max(&self.workload) as f64
            + self.bystander.longest_wait().div_duration_f64(wait_max(&self.workload))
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
            if let Some(ratio) = node.accounted_ratio() {
                write!(f, "; accounted ÷ growth {ratio:.2}")?;
            }
            if node.samples.has_lost_lease {
                f.write_str("; lost its lease")?;
            }
            match node.exit {
                Some(exit) => writeln!(f, "; died ({exit}), {} OOM kills", node.oom_kills)?,
                None => writeln!(f)?,
            }
        }
        self.greedy.iter().try_for_each(|tally| writeln!(f, "- greedy: {tally}"))?;
        if let Some(Fleet { admitted, documented }) = self.fleet {
            writeln!(f, "- fleet: {admitted} sessions admitted, {documented} documented")?;
        }
        if let Some((name, tally)) = self.workload.operation().zip(self.operation.as_ref()) {
            writeln!(f, "- {name}: {tally}")?;
        }
        if let Some(rollout) = &self.rollout {
            writeln!(f, "- rollout: {rollout}")?;
        }
        let bystander::Report {
            pubacks,
            publishes,
            reconnects,
            histories,
            forwards,
            evaluations,
            visits,
            lost,
        } = &self.bystander;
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
        if !evaluations.is_empty() {
            writeln!(f, "- bystander's flow: {}", times(evaluations))?;
        }
        write!(
            f,
            "- {} elections; lost: {offline} offline, {stream} in the stream, {live} live",
            self.elections
        )?;
        match &self.recovery {
            Some(Ok(time)) => write!(f, "; recovered in {}", ms(*time))?,
            Some(Err(error)) => write!(f, "; {error}")?,
            None => {}
        }
        match &self.restart {
            Some(Ok(peak)) => writeln!(f, "; restarts took {}", mib(*peak)),
            Some(Err(error)) => writeln!(f, "; {error}"),
            None => writeln!(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(workload: &str) -> Workload {
        workload.parse().expect("a valid workload")
    }

    #[test]
    fn only_the_known_gaps_extend_the_bystanders_bound() {
        for (workload, seconds) in [
            ("clients=9000", 1),
            ("clients=1000 user=own", 1),
            ("clients=9000 user=own tenant=yes", 1),
            ("clients=1000 bystander=greedy", 1),
            ("state=full operation=backup", 1),
            ("spare_disk=slow", 5),
            ("clients=1000 user=own; clients=1000 user=own", 5),
            ("clients=4000 bystander=greedy tenant=yes", 5),
        ] {
            assert_eq!(wait_max(&parse(workload)).as_secs(), seconds, "{workload}");
        }
    }

    #[test]
    fn no_budget_explains_a_refused_connect() {
        for (workload, refusal, is_explained) in [
            ("clients=1", "reconnect: SUBACK 0x97", false),
            ("state=full", "reconnect: SUBACK 0x97", true),
            ("state=full", "last:50: SUBACK 0x97", false),
            ("state=full", "reconnect: refused with 0x97", false),
            ("bystander=greedy", "PUBACK 0x97", true),
            ("bystander=greedy", "forward: refused with 0x97", false),
        ] {
            assert_eq!(is_over_budget(&parse(workload), refusal), is_explained, "{workload}: {refusal}");
        }
    }
}
