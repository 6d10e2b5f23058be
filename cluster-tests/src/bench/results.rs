//! The figures of brokers that take turns, and their tables.

use std::io;

use super::brokers::Broker;
use crate::report::{Table, median, quantile, short};

/// The broker that the others are compared with.
pub const ROOKERY: &str = "Rookery";
/// The durable broker, and the variant of Rookery that it is compared with.
pub const NATS: &str = "NATS JetStream";
pub const THREE_NODES: &str = "three nodes";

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
    Latency,
    Request,
    Connect,
    ConnAck,
    Memory,
    Idle,
}

/// The tables in their order, with titles and the names of their plots.
pub const METRICS: [(Metric, &str, Option<&str>); 9] = [
    (Metric::Speed, "Throughput (messages/s)", Some("speed")),
    (Metric::Bandwidth, "Acknowledged throughput (MB/s)", None),
    (Metric::Cpu, "CPU per message (µs)", Some("cpu")),
    (Metric::Latency, "End-to-end latency (ms)", None),
    (Metric::Request, "Request latency (ms)", None),
    (Metric::Connect, "CPU per connect and disconnect (µs)", Some("connect")),
    (Metric::ConnAck, "Connect latency (ms)", None),
    (Metric::Memory, "Memory per idle connection (bytes)", Some("memory")),
    (Metric::Idle, "Idle CPU per node (% of a core)", None),
];

/// A figure with its table and row.
pub type Sample = (Metric, String, f64);
pub type Start<'a> = Box<dyn Fn() -> Broker + 'a>;

/// Samples with the name of their broker, in the order of the rounds.
#[derive(Default, serde::Serialize)]
pub struct Results(Vec<(String, Sample)>);

impl Results {
    /// Measures every workload with every broker in each round, so that other load on this machine affects all of them.
    /// `measure` also gets the results so far. With `restart`, each measurement has a new broker.
    ///
    /// # Errors
    /// When Rookery fails. Another broker that fails has no further figures for that workload.
    pub fn collect<W>(
        starts: &[Start<'_>],
        workloads: &[W],
        rounds: usize,
        restart: bool,
        mut measure: impl FnMut(&W, &Broker, &Results) -> io::Result<Vec<Sample>>,
    ) -> io::Result<Self> {
        let (mut results, mut failed) = (Results::default(), Vec::new());
        let mut brokers: Vec<Option<Broker>> = starts.iter().map(|_| None).collect();
        let mut order: Vec<usize> = (0..starts.len()).collect();
        for _ in 0..rounds {
            for (at, workload) in workloads.iter().enumerate() {
                for &turn in &order {
                    if failed.contains(&(at, turn)) {
                        continue;
                    }
                    let broker = brokers[turn].take().unwrap_or_else(&starts[turn]);
                    match measure(workload, &broker, &results) {
                        Ok(samples) => {
                            results.0.extend(samples.into_iter().map(|sample| (broker.name.clone(), sample)));
                            brokers[turn] = (!restart).then_some(broker);
                        }
                        Err(error) if broker.is_rookery => {
                            return Err(io::Error::other(format!("{}: {error}", broker.name)));
                        }
                        // It is started again: it may hang for good, and would then have no figure in any later row.
                        Err(error) => {
                            eprintln!("{}: {error}", broker.name);
                            failed.push((at, turn));
                        }
                    }
                }
            }
            // No broker is always last.
            order.reverse();
        }
        Ok(results)
    }

    /// The figure of each round.
    pub fn values(&self, metric: Metric, row: &str, broker: &str) -> Vec<f64> {
        let matching =
            self.0.iter().filter(|(name, (m, title, _))| name == broker && *m == metric && title == row);
        matching.map(|(_, (.., value))| *value).collect()
    }

    pub fn rows(&self, metric: Metric) -> Vec<&str> {
        distinct(self.0.iter().filter(|(_, sample)| sample.0 == metric).map(|(_, sample)| &*sample.1))
    }

    /// Rookery comes last, next to the ratio.
    fn brokers(&self) -> Vec<&str> {
        let mut names = distinct(self.0.iter().map(|(name, _)| &**name));
        names.sort_by_key(|name| *name == ROOKERY);
        names
    }

    /// Rookery's figure divided by the best other one: the median of this ratio over the rounds.
    pub fn ratio(&self, metric: Metric, row: &str) -> Option<f64> {
        self.ratio_to(metric, row, ROOKERY, &self.others())
    }

    fn others(&self) -> Vec<&str> {
        self.brokers().into_iter().filter(|name| *name != ROOKERY).collect()
    }

    /// The heading of each ratio column, its broker, and the brokers that it is compared with. A variant of Rookery is
    /// compared only with the same variant of the other build.
    fn ratio_columns(&self) -> Vec<(String, &str, Vec<&str>)> {
        let others = self.others();
        let variants = others.iter().filter_map(|name| {
            let baseline = others.iter().find(|other| **other == baseline_of(name))?;
            Some((format!("{name} ÷ baseline"), *name, vec![*baseline]))
        });
        let durable = (format!("{THREE_NODES} ÷ NATS"), THREE_NODES, vec![NATS]);
        variants.chain([durable, ("Rookery ÷ best".into(), ROOKERY, others.clone())]).collect()
    }

    fn ratio_to(&self, metric: Metric, row: &str, broker: &str, others: &[&str]) -> Option<f64> {
        let ours = self.values(metric, row, broker);
        // A short measurement may yield zero, to which there is no ratio.
        let others: Vec<_> = others
            .iter()
            .map(|name| self.values(metric, row, name))
            .filter(|all| quantile(all, 0.0) > 0.0)
            .collect();
        let best = if matches!(metric, Metric::Speed | Metric::Bandwidth) { f64::max } else { f64::min };
        let ratios = ours.iter().enumerate().map(|(round, own)| {
            // A broker that failed may still be the best: its median stands in for the missing rounds.
            let theirs =
                others.iter().map(|all| all.get(round).copied().unwrap_or_else(|| quantile(all, 0.5)));
            Some(own / theirs.reduce(best)?)
        });
        ratios.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty()).map(median)
    }

    /// Medians, with the lowest and the highest figure in brackets.
    pub fn table(&self, metric: Metric) -> Table {
        let (brokers, rows) = (self.brokers(), self.rows(metric));
        let mut columns = self.ratio_columns();
        columns.retain(|(_, name, others)| {
            rows.iter().any(|row| self.ratio_to(metric, row, name, others).is_some())
        });
        let headings = columns.iter().map(|(heading, ..)| heading.as_str());
        let mut table = Table::new("", brokers.iter().copied().chain(headings));
        for row in rows {
            let cells = brokers.iter().map(|broker| {
                let values = self.values(metric, row, broker);
                match [0.5, 0.0, 1.0].map(|share| short(quantile(&values, share))) {
                    _ if values.is_empty() => "–".into(),
                    [median, lowest, highest] if lowest == highest => median,
                    [median, lowest, highest] => format!("{median} ({lowest}–{highest})"),
                }
            });
            let ratios = columns.iter().map(|(_, name, others)| {
                self.ratio_to(metric, row, name, others).map_or("–".into(), |ratio| format!("{ratio:.2}"))
            });
            table.row(row, cells.chain(ratios));
        }
        table
    }

    /// The median of each broker in each row.
    pub fn medians(&self, metric: Metric) -> Vec<(&str, Vec<(&str, f64)>)> {
        let of = |row| {
            let values = self.brokers().into_iter().map(|name| (name, self.values(metric, row, name)));
            (row, values.filter(|(_, all)| !all.is_empty()).map(|(name, all)| (name, median(all))).collect())
        };
        self.rows(metric).into_iter().map(of).collect()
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

    #[test]
    fn a_broker_that_hangs_loses_only_that_row() {
        let start = |name: &'static str| -> Start<'_> {
            let hung = || Box::new(Cell::new(false));
            Box::new(move || Broker {
                name: name.into(),
                is_rookery: name == ROOKERY,
                pids: vec![],
                nodes: vec![],
                _processes: hung(),
            })
        };
        let mut failures = 0;
        let results =
            Results::collect(&[start("fragile"), start(ROOKERY)], &["a", "b"], 3, false, |row, broker, _| {
                let hung: &Cell<bool> = broker._processes.downcast_ref().expect("the flag");
                hung.set(hung.get() || (broker.name == "fragile" && *row == "b"));
                failures += usize::from(hung.get());
                if hung.get() {
                    Err(io::Error::other("hangs"))
                } else {
                    Ok(vec![(Metric::Cpu, row.to_string(), 1.0)])
                }
            });
        let results = results.expect("Rookery does not fail");
        let rounds = |broker| ["a", "b"].map(|row| results.values(Metric::Cpu, row, broker).len());
        assert_eq!((rounds(ROOKERY), rounds("fragile"), failures), ([3, 3], [3, 0], 1));
    }

    #[test]
    fn a_failure_of_any_variant_of_rookery_is_an_error() {
        let start: Start<'_> = Box::new(|| Broker {
            name: "three nodes".into(),
            is_rookery: true,
            pids: vec![],
            nodes: vec![],
            _processes: Box::new(()),
        });
        let results = Results::collect(&[start], &[()], 1, true, |(), _, _| Err(io::Error::other("lost")));
        assert_eq!(results.err().map(|error| error.to_string()).as_deref(), Some("three nodes: lost"));
    }

    #[test]
    fn each_variant_is_compared_with_its_own_baseline() {
        let speeds = [("a, baseline", 2.0), ("a", 1.0), ("b, baseline", 4.0), ("b", 8.0)];
        let samples = speeds.map(|(name, speed)| (name.to_owned(), (Metric::Speed, "row".to_owned(), speed)));
        let table = crate::report::unpadded(&Results(samples.into()).table(Metric::Speed).to_string());
        assert!(table.contains("| b | a ÷ baseline | b ÷ baseline |\n"), "{table}");
        assert!(table.contains("| row | 2 | 1 | 4 | 8 | 0.50 | 2.00 |\n"), "{table}");
    }

    /// The ratios if more is better, and if less is.
    fn ratios(brokers: &[(&str, &[f64])]) -> [Option<f64>; 2] {
        [Metric::Speed, Metric::Cpu].map(|metric| {
            let samples = brokers.iter().flat_map(|(name, values)| {
                values.iter().map(move |value| (name.to_string(), (metric, String::new(), *value)))
            });
            Results(samples.collect()).ratio(metric, "")
        })
    }

    #[test]
    fn each_round_has_its_own_best() {
        let found = ratios(&[("a", &[1.0, 4.0, 1.0]), ("b", &[4.0, 1.0, 1.0]), (ROOKERY, &[8.0; 3])]);
        assert_eq!(found, [Some(2.0), Some(8.0)]);
    }

    #[test]
    fn a_broker_with_fewer_rounds_counts() {
        for rounds in [1, 2] {
            let (fast, frugal) = (&[4.0; 2][..rounds], &[1.0; 2][..rounds]);
            let found =
                ratios(&[("steady", &[2.0; 3]), ("fast", fast), ("frugal", frugal), (ROOKERY, &[8.0; 3])]);
            assert_eq!(found, [Some(2.0), Some(8.0)]);
        }
    }

    #[test]
    fn there_is_no_ratio_to_zero() {
        assert_eq!(ratios(&[("asleep", &[0.0]), (ROOKERY, &[1.0])]), [None, None]);
    }
}
