//! The figures of brokers that take turns, and their tables.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

use cluster_tests::report::{Table, as_printed, median, quantile, short};

use super::brokers::Broker;

/// The broker that the others are compared with.
pub const ROOKERY: &str = "Rookery";

/// The name of a column of Rookery when it runs the other build.
pub fn baseline_of(name: &str) -> String {
    format!("{name}, baseline")
}

/// A table of the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub enum Metric {
    Speed,
    Bandwidth,
    Cpu,
    Serial,
    Latency,
    Request,
    Connect,
    ConnAck,
    Memory,
    Idle,
}

/// The tables in their order, with their titles.
const METRICS: [(Metric, &str); 10] = [
    (Metric::Speed, "Throughput (messages/s)"),
    (Metric::Bandwidth, "Acknowledged throughput (MB/s)"),
    (Metric::Cpu, "CPU per message (µs)"),
    (Metric::Serial, "Serial CPU per message (µs)"),
    (Metric::Latency, "Latency (ms)"),
    (Metric::Request, "Request latency (ms)"),
    (Metric::Connect, "CPU per connect and disconnect (µs)"),
    (Metric::ConnAck, "Connect latency (ms)"),
    (Metric::Memory, "Memory per idle connection (bytes)"),
    (Metric::Idle, "Idle CPU per node (% of a core)"),
];

/// A figure with its table and row.
pub type Sample = (Metric, String, f64);
pub type Start<'a> = Box<dyn Fn() -> Broker + 'a>;

/// How long a broker's processes live.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    /// All brokers stay up, and take turns at each workload.
    Run,
    /// In each round, a broker starts, runs all workloads, and stops. Its background work cannot disturb the others.
    Round,
}

/// A column that divides the median of one broker by the best median of others.
pub struct Ratio {
    heading: String,
    of: String,
    to: Vec<String>,
}

impl Ratio {
    pub fn new(heading: &str, of: &str, to: &[&str]) -> Self {
        Ratio { heading: heading.into(), of: of.into(), to: to.iter().map(|name| (*name).into()).collect() }
    }
}

#[derive(Default, serde::Serialize)]
pub struct Results {
    /// With the name of their broker, in the order of the rounds.
    samples: Vec<(String, Sample)>,
    /// Measurements that failed.
    pub errors: Vec<String>,
    pub has_rookery_failed: bool,
    /// Each broker that failed in some round, with each row of that workload.
    failed_rows: Vec<(String, String)>,
}

impl Results {
    /// Measures every workload with every broker in each round, so that other load on this machine affects all of them.
    /// `measure` also gets the results so far. A broker that fails has no further figures for that workload.
    pub fn collect<W>(
        starts: &[Start<'_>],
        workloads: &[W],
        rounds: usize,
        lifetime: Lifetime,
        mut measure: impl FnMut(&W, &Broker, &Results) -> io::Result<Vec<Sample>>,
    ) -> Self {
        let (mut results, mut failed) = (Results::default(), BTreeMap::new());
        let mut rows: Vec<BTreeSet<String>> = vec![BTreeSet::new(); workloads.len()];
        let mut brokers: Vec<Option<Broker>> = starts.iter().map(|_| None).collect();
        let mut order: Vec<usize> = (0..starts.len()).collect();
        for _ in 0..rounds {
            let mut turns =
                Vec::from_iter(order.iter().flat_map(|&turn| (0..workloads.len()).map(move |at| (at, turn))));
            if lifetime == Lifetime::Run {
                turns.sort_by_key(|(at, _)| *at);
            }
            for (at, turn) in turns {
                if let Entry::Vacant(failure) = failed.entry((at, turn)) {
                    let broker = brokers[turn].take().unwrap_or_else(&starts[turn]);
                    match measure(&workloads[at], &broker, &results) {
                        Ok(samples) => {
                            rows[at].extend(samples.iter().map(|(_, row, _)| row.clone()));
                            results.add(&broker.name, samples);
                            brokers[turn] = Some(broker);
                        }
                        // It is started again: it may hang for good, and would then have no figure in any later row.
                        Err(error) => {
                            results.errors.push(format!("{}: {error}", broker.name));
                            results.has_rookery_failed |= broker.is_rookery;
                            failure.insert(broker.name.clone());
                        }
                    }
                }
                if lifetime == Lifetime::Round && at + 1 == workloads.len() {
                    brokers[turn] = None;
                }
            }
            // No broker is always last.
            order.reverse();
        }
        for ((at, _), broker) in failed {
            results.failed_rows.extend(rows[at].iter().map(|row| (broker.clone(), row.clone())));
        }
        results
    }

    /// Adds the figures of one round.
    pub fn add(&mut self, broker: &str, samples: impl IntoIterator<Item = Sample>) {
        self.samples.extend(samples.into_iter().map(|sample| (broker.to_owned(), sample)));
    }

    /// The figure of each round.
    pub fn values(&self, metric: Metric, row: &str, broker: &str) -> Vec<f64> {
        let matching = self
            .samples
            .iter()
            .filter(|(name, (m, title, _))| name == broker && *m == metric && title == row);
        matching.map(|(_, (.., value))| *value).collect()
    }

    /// The rows in which one of `brokers` has a figure.
    pub fn rows(&self, metric: Metric, brokers: &[&str]) -> Vec<&str> {
        let matching =
            self.samples.iter().filter(|(name, (m, ..))| *m == metric && brokers.contains(&name.as_str()));
        distinct(matching.map(|(_, sample)| &*sample.1))
    }

    /// Rookery comes last, next to the ratios.
    pub fn brokers(&self) -> Vec<&str> {
        let mut names = distinct(self.samples.iter().map(|(name, _)| &**name));
        names.sort_by_key(|name| name.starts_with(ROOKERY));
        names
    }

    /// Divides the medians as they are printed. There is no ratio if one of its brokers has failed in that row.
    pub fn ratio(&self, metric: Metric, row: &str, ratio: &Ratio) -> Option<f64> {
        if self
            .failed_rows
            .iter()
            .any(|(broker, failed)| failed == row && (*broker == ratio.of || ratio.to.contains(broker)))
        {
            return None;
        }
        // A short measurement may yield zero, to which there is no ratio.
        let printed =
            |name: &String| Some(as_printed(median(self.values(metric, row, name)))).filter(|it| *it > 0.0);
        let best = if matches!(metric, Metric::Speed | Metric::Bandwidth) { f64::max } else { f64::min };
        Some(printed(&ratio.of)? / ratio.to.iter().filter_map(printed).reduce(best)?)
    }

    /// A table for each metric that these brokers have, followed by those of `ratios` that have a value. A cell is the
    /// median, with the range in parentheses.
    pub fn tables(&self, brokers: &[&str], ratios: &[Ratio]) -> String {
        let mut text = String::new();
        for (metric, title) in METRICS {
            let rows = self.rows(metric, brokers);
            if rows.is_empty() {
                continue;
            }
            let columns = brokers.iter().copied().filter(|broker| !self.rows(metric, &[broker]).is_empty());
            let brokers = Vec::from_iter(columns);
            let has_value = |ratio: &&Ratio| {
                brokers.contains(&ratio.of.as_str())
                    && rows.iter().any(|row| self.ratio(metric, row, ratio).is_some())
            };
            let ratios: Vec<&Ratio> = ratios.iter().filter(has_value).collect();
            let headings = ratios.iter().map(|ratio| ratio.heading.as_str());
            let mut table = Table::new(title, brokers.iter().copied().chain(headings));
            for row in rows {
                let cells = brokers.iter().map(|broker| {
                    let values = self.values(metric, row, broker);
                    match [0.5, 0.0, 1.0].map(|share| short(quantile(&values, share))) {
                        _ if values.is_empty() => "–".into(),
                        [median, lowest, highest] if lowest == highest => median,
                        [median, lowest, highest] => format!("{median} ({lowest}–{highest})"),
                    }
                });
                let ratios = ratios.iter().map(|ratio| {
                    self.ratio(metric, row, ratio).map_or("–".into(), |ratio| format!("{ratio:.2}"))
                });
                table.row(row, cells.chain(ratios));
            }
            text += &format!("{table}\n");
        }
        text
    }

    /// A paragraph for each measurement that failed.
    pub fn notes(&self) -> String {
        self.errors.iter().map(|error| format!("**Failed**: {error}.\n\n")).collect()
    }
}

fn distinct<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = std::collections::HashSet::new();
    names.filter(|name| seen.insert(*name)).collect()
}

/// A broker that fails must not make Rookery look better.
#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn start(name: &'static str) -> Start<'static> {
        Box::new(move || Broker {
            name: name.into(),
            is_rookery: name == ROOKERY,
            pids: vec![],
            nodes: vec![],
            _processes: Box::new(Cell::new(false)),
        })
    }

    fn flag(broker: &Broker) -> &Cell<bool> {
        broker._processes.downcast_ref().expect("the flag")
    }

    #[test]
    fn a_broker_that_hangs_loses_only_that_row() {
        for fragile in ["other", ROOKERY] {
            let starts = [start(fragile), start("steady")];
            let results = Results::collect(&starts, &["a", "b"], 3, Lifetime::Run, |row, broker, _| {
                let hung = flag(broker);
                hung.set(hung.get() || (broker.name == fragile && *row == "b"));
                if hung.get() {
                    Err(io::Error::other("hangs"))
                } else {
                    Ok(vec![(Metric::Cpu, row.to_string(), 1.0)])
                }
            });
            let rounds = |broker| ["a", "b"].map(|row| results.values(Metric::Cpu, row, broker).len());
            assert_eq!((rounds("steady"), rounds(fragile)), ([3, 3], [3, 0]));
            assert_eq!(results.errors, [format!("{fragile}: hangs")]);
            assert_eq!(results.has_rookery_failed, fragile == ROOKERY);
        }
    }

    #[test]
    fn brokers_take_turns_and_restart_as_their_lifetime_says() {
        let turns = |lifetime| {
            let mut turns = Vec::new();
            Results::collect(&[start("a"), start("b")], &[1, 2], 2, lifetime, |row, broker, _| {
                let started = if flag(broker).replace(true) { "" } else { "+" };
                turns.push(format!("{started}{}{row}", broker.name));
                Ok(Vec::new())
            });
            turns.join(" ")
        };
        assert_eq!(turns(Lifetime::Run), "+a1 +b1 a2 b2 b1 a1 b2 a2");
        assert_eq!(turns(Lifetime::Round), "+a1 a2 +b1 b2 +b1 b2 +a1 a2");
    }

    /// The ratios if more is better, and if less is.
    fn ratios(brokers: &[(&str, &[f64])]) -> [Option<f64>; 2] {
        [Metric::Speed, Metric::Cpu].map(|metric| {
            let mut results = Results::default();
            for (name, values) in brokers {
                results.add(name, values.iter().map(|value| (metric, String::new(), *value)));
            }
            results.ratio(metric, "", &Ratio::new("", ROOKERY, &["a", "b", "c"]))
        })
    }

    #[test]
    fn a_ratio_divides_the_printed_medians() {
        let found = ratios(&[("a", &[1.004, 9.0, 0.5]), ("b", &[4.0, 1.0, 5.0]), (ROOKERY, &[12_049.0; 3])]);
        assert_eq!(found, [Some(3_000.0), Some(12_000.0)]);
    }

    #[test]
    fn a_broker_with_fewer_rounds_counts() {
        let found = ratios(&[("a", &[2.0; 3]), ("b", &[4.0]), ("c", &[1.0; 2]), (ROOKERY, &[8.0; 3])]);
        assert_eq!(found, [Some(2.0), Some(8.0)]);
    }

    #[test]
    fn a_failure_in_any_round_voids_the_ratios_of_its_row() {
        for failing_round in 0..3 {
            let starts = [start("fragile"), start("steady"), start(ROOKERY)];
            let results = Results::collect(&starts, &["a", "b"], 3, Lifetime::Run, |row, broker, so_far| {
                let round = so_far.values(Metric::Cpu, row, &broker.name).len();
                if (&*broker.name, *row, round) == ("fragile", "b", failing_round) {
                    return Err(io::Error::other("hangs"));
                }
                Ok(vec![(Metric::Cpu, row.to_string(), 1.0)])
            });
            let to = |peers| {
                ["a", "b"].map(|row| results.ratio(Metric::Cpu, row, &Ratio::new("", ROOKERY, peers)))
            };
            assert_eq!(to(&["fragile", "steady"]), [Some(1.0), None]);
            assert_eq!(to(&["steady"]), [Some(1.0); 2]);
        }
    }

    #[test]
    fn there_is_no_ratio_to_zero() {
        assert_eq!(ratios(&[("a", &[0.0]), (ROOKERY, &[1.0])]), [None, None]);
    }

    #[test]
    fn a_table_has_only_the_rows_and_ratios_of_its_brokers() {
        let mut results = Results::default();
        for (name, row, speed) in [("fast", "x", 4.0), ("fast", "y", 1.0), ("slow", "x", 2.0)] {
            results.add(name, [(Metric::Speed, row.to_owned(), speed)]);
        }
        let ratios = [Ratio::new("÷ fast", "slow", &["fast"]), Ratio::new("÷ slow", "fast", &["slow"])];
        let text = cluster_tests::report::unpadded(&results.tables(&["slow"], &ratios));
        assert!(text.contains("| slow | ÷ fast |\n") && text.ends_with("| x | 2 | 0.50 |\n\n"), "{text}");
    }
}
