//! The figures of a phase, and the verdict on them.

use std::fmt::{self, Display};
use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use super::bystander;
use super::monitor::{Sample, Samples};
use crate::report::{Table, ms, quantile, seconds};

pub const SUMMARY_HEADINGS: [&str; 9] = [
    "nodes killed",
    "elections",
    "bystander: lost",
    "refused",
    "p99 PUBACK",
    "peak RssAnon",
    "peak disk",
    "accounted ÷ growth: peak",
    "end",
];

/// A smaller growth is mostly allocator noise, so no ratio is shown.
const GROWTH_MIN_BYTES: u64 = 16 << 20;

pub struct NodeOutcome {
    pub title: String,
    /// Anonymous memory of the empty node.
    pub idle_bytes: u64,
    pub peak_bytes: u64,
    pub peak_disk_bytes: u64,
    pub samples: Samples,
    pub exit: Option<ExitStatus>,
    pub oom_kills: u64,
}

pub struct Outcome {
    pub nodes: Vec<NodeOutcome>,
    pub elections: u64,
    pub bystander: bystander::Report,
    /// The name and the result of each workload.
    pub workloads: Vec<(String, io::Result<String>)>,
    /// The time until a restarted follower was ready, if the phase restarts one.
    pub restart: Option<io::Result<Duration>>,
}

fn mib(bytes: u64) -> String {
    format!("{} MiB", bytes >> 20)
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "–".into())
}

impl NodeOutcome {
    fn growth_bytes(&self, sample: &Sample) -> u64 {
        sample.anonymous_bytes.saturating_sub(self.idle_bytes)
    }

    fn accounted_ratio(&self, sample: &Sample) -> Option<f64> {
        let growth = Some(self.growth_bytes(sample)).filter(|growth| *growth >= GROWTH_MIN_BYTES)?;
        Some(sample.accounted_bytes()? as f64 / growth as f64)
    }

    fn accounting(&self, sample: &Sample) -> String {
        let (accounted, growth) =
            (or_dash(sample.accounted_bytes().map(mib)), mib(self.growth_bytes(sample)));
        let ratio = self.accounted_ratio(sample).map(|ratio| format!(" = {ratio:.2}"));
        format!("{accounted} ÷ {growth}{}", ratio.unwrap_or_default())
    }
}

impl Outcome {
    pub fn killed(&self) -> usize {
        self.nodes.iter().filter(|node| node.exit.is_some()).count()
    }

    fn lost(&self) -> usize {
        self.bystander.lost.iter().sum()
    }

    pub fn failures(&self) -> Vec<String> {
        let mut failures = Vec::new();
        for node in &self.nodes {
            failures.extend(node.exit.map(|exit| format!("{} died ({exit})", node.title)));
        }
        let (elections, lost, refused) = (self.elections, self.lost(), self.bystander.refused());
        failures.extend((elections > 0).then(|| format!("{elections} elections")));
        failures.extend((lost > 0).then(|| format!("the bystander lost {lost} deliveries")));
        failures.extend((refused > 0).then(|| format!("the bystander was refused {refused} times")));
        for (name, result) in &self.workloads {
            failures.extend(result.as_ref().err().map(|error| format!("{name}: {error}")));
        }
        if let Some(Err(error)) = &self.restart {
            failures.push(error.to_string());
        }
        failures
    }

    /// The cells below [`SUMMARY_HEADINGS`]: the worst node's figures.
    pub fn summary(&self) -> [String; 9] {
        let peak = |bytes: fn(&NodeOutcome) -> u64| mib(self.nodes.iter().map(bytes).max().unwrap_or(0));
        let worst_ratio = |sample: fn(&Samples) -> &Sample| {
            let ratios = self.nodes.iter().filter_map(|node| node.accounted_ratio(sample(&node.samples)));
            let worst = ratios.max_by(|a, b| (a - 1.0).abs().total_cmp(&(b - 1.0).abs()));
            or_dash(worst.map(|ratio| format!("{ratio:.2}")))
        };
        [
            self.killed().to_string(),
            self.elections.to_string(),
            self.lost().to_string(),
            self.bystander.refused().to_string(),
            ms(quantile(&self.bystander.pubacks, 0.99)),
            peak(|node| node.peak_bytes),
            peak(|node| node.peak_disk_bytes),
            worst_ratio(|samples| &samples.peak),
            worst_ratio(|samples| &samples.last),
        ]
    }
}

impl Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new("", self.nodes.iter().map(|node| &node.title));
        let mut row = |title: &str, cell: &dyn Fn(&NodeOutcome) -> String| {
            table.row(title, self.nodes.iter().map(cell));
        };
        let at_end = |node: &NodeOutcome, name: &str| or_dash(node.samples.last.metric(name).map(mib));
        row("OOM kills", &|node| node.oom_kills.to_string());
        row("peak RssAnon", &|node| mib(node.peak_bytes));
        row("memory limit", &|node| at_end(node, "rookery_memory_limit_bytes"));
        row("accounted ÷ growth, at the peak", &|node| node.accounting(&node.samples.peak));
        row("accounted ÷ growth, at the end", &|node| node.accounting(&node.samples.last));
        row("reported as unaccounted, at the end", &|node| at_end(node, "rookery_memory_unaccounted_bytes"));
        row("peak disk use", &|node| mib(node.peak_disk_bytes));
        row("store, at the end", &|node| at_end(node, "rookery_backlog_bytes"));
        row("disk budget, at the end", &|node| at_end(node, "rookery_backlog_budget_bytes"));
        writeln!(f, "{table}")?;

        for node in &self.nodes {
            let large = node.samples.peak.categories().filter(|(_, bytes)| *bytes >= 1 << 20);
            let large: Vec<_> = large.map(|(name, bytes)| format!("{name} {}", mib(bytes))).collect();
            if !large.is_empty() {
                writeln!(f, "- {} at its peak: {}", node.title, large.join(", "))?;
            }
        }
        for (name, result) in &self.workloads {
            match result {
                Ok(text) => writeln!(f, "- {name}: {text}")?,
                Err(error) => writeln!(f, "- {name} **failed**: {error}")?,
            }
        }
        let bystander::Report { pubacks, publishes, reconnects, histories, visits, lost } = &self.bystander;
        let times = |times: &[Duration]| {
            let [p50, p99, max] = [0.5, 0.99, 1.0].map(|share| ms(quantile(times, share)));
            format!("p50 {p50}, p99 {p99}, max {max}")
        };
        let [offline, stream, live] = lost;
        writeln!(f, "- bystander's publishes: {publishes}; PUBACK {}", times(pubacks))?;
        writeln!(
            f,
            "- bystander's visits: {visits}; reconnect {}; last:50 {}",
            times(reconnects),
            times(histories)
        )?;
        writeln!(f, "- bystander's losses: {offline} offline, {stream} in the stream, {live} live")?;
        writeln!(f, "- {} nodes killed, {} elections", self.killed(), self.elections)?;
        match &self.restart {
            Some(Ok(time)) => writeln!(f, "- a restarted follower was ready in {}", seconds(*time)),
            Some(Err(error)) => writeln!(f, "- **{error}**"),
            None => Ok(()),
        }
    }
}
