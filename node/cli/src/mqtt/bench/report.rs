//! The report of a run, as text and as JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use util::histogram::Histogram;

use super::super::super::args::{BenchArgs, Work};
use super::super::super::exit::{Exit, Failure};
use super::super::super::out;
use super::client::Tally;

/// How many percent of the due messages may be unsent at the end before the rate counts as missed.
const LATE_MAX_PERCENT: u64 = 5;

/// Percentiles of durations, microseconds; null if nothing was measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Latency {
    pub p50_us: Option<u64>,
    pub p99_us: Option<u64>,
    pub p999_us: Option<u64>,
    pub longest_us: Option<u64>,
}

impl Latency {
    fn of<'a>(all: impl Iterator<Item = &'a Histogram>) -> Self {
        let mut sum = Histogram::new();
        all.for_each(|one| sum.add(one));
        let quantile = |share| (!sum.is_empty()).then(|| sum.quantile(share));
        Self {
            p50_us: quantile(0.5),
            p99_us: quantile(0.99),
            p999_us: quantile(0.999),
            longest_us: (!sum.is_empty()).then(|| sum.max()),
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct Report {
    /// All clients stayed connected, nothing was lost, rejected or duplicated, and the target rate was sustained.
    pub passed: bool,
    /// Connections requested; `held` is how many there were at the end.
    pub clients: u64,
    pub held: u64,
    /// How long it took to connect and subscribe all clients, seconds.
    pub connected_in_s: f64,
    pub connections_per_s: f64,
    /// From opening the connection to CONNACK.
    pub connect: Latency,
    /// The duration of the measurement, seconds.
    pub measured_s: f64,
    /// Messages acknowledged, or at QoS 0 sent.
    pub published_per_s: f64,
    pub delivered_per_s: f64,
    /// From when a message was due to its arrival; without a subscriber of this run, to its acknowledgement.
    pub latency: Latency,
    /// Messages of the whole run that were acknowledged, or at QoS 0 sent, but did not arrive.
    pub lost: u64,
    /// Messages that arrived more than once; at QoS 1 that is allowed.
    pub duplicated: u64,
    pub unacknowledged: u64,
    /// Messages that were due but not sent: the brokers, or this machine, did not keep up.
    pub behind: u64,
    /// Errors, and how often they occurred.
    pub errors: BTreeMap<String, u64>,
    #[serde(skip)]
    qos: u8,
    #[serde(skip)]
    work: Option<Work>,
}

impl Report {
    pub fn new(
        args: &BenchArgs,
        clients: u64,
        held: u64,
        connected_in: Duration,
        measured: Duration,
        sent: &[Tally],
        received: &[Tally],
    ) -> Self {
        let all = || sent.iter().chain(received);
        let sum = |tallies: &[Tally], of: fn(&Tally) -> u64| tallies.iter().map(of).sum::<u64>();
        let mut errors = BTreeMap::new();
        for (what, count) in all().flat_map(|tally| &tally.errors) {
            *errors.entry(what.clone()).or_default() += count;
        }
        let is_pairs = args.work == Work::Pairs;
        // Both in the order of their pairs.
        let lost_of = |(publisher, subscriber): (&Tally, &Tally)| {
            publisher.numbers.iter().filter(|number| !subscriber.numbers.contains(*number)).count() as u64
        };
        let lost = if is_pairs { sent.iter().zip(received).map(lost_of).sum() } else { 0 };
        let measured_s = measured.as_secs_f64().max(f64::EPSILON);
        let connected = all().filter(|tally| !tally.connecting.is_empty()).count();
        let latency = if received.is_empty() { sent } else { received };
        let behind = sum(sent, |tally| tally.behind);
        let due = behind + sum(sent, |tally| tally.numbers.count());
        let mut report = Self {
            passed: false,
            clients,
            held,
            connected_in_s: connected_in.as_secs_f64(),
            connections_per_s: connected as f64 / connected_in.as_secs_f64().max(f64::EPSILON),
            connect: Latency::of(all().map(|tally| &tally.connecting)),
            measured_s,
            published_per_s: sum(sent, |tally| tally.measured) as f64 / measured_s,
            delivered_per_s: sum(received, |tally| tally.measured) as f64 / measured_s,
            latency: Latency::of(latency.iter().map(|tally| &tally.latency)),
            lost,
            duplicated: sum(received, |tally| tally.duplicates),
            unacknowledged: sum(sent, |tally| tally.unacknowledged),
            behind: if behind * 100 > due * LATE_MAX_PERCENT { behind } else { 0 },
            errors,
            qos: args.qos,
            work: Some(args.work),
        };
        report.passed = report.outcome().is_ok();
        report
    }

    pub fn describe(&self) -> String {
        let per_s = |figure: f64| format!("{figure:.0} per second");
        let mut rows = vec![
            ["connections".to_owned(), format!("{} of {}", self.held, self.clients)],
            ["made".to_owned(), per_s(self.connections_per_s)],
        ];
        if matches!(self.work, Some(Work::Pub | Work::Pairs)) {
            rows.push(["published".to_owned(), per_s(self.published_per_s)]);
            rows.push(["not acknowledged".to_owned(), self.unacknowledged.to_string()]);
        }
        if matches!(self.work, Some(Work::Sub | Work::Pairs)) {
            rows.push(["delivered".to_owned(), per_s(self.delivered_per_s)]);
        }
        if self.work == Some(Work::Pairs) {
            rows.push(["lost".to_owned(), self.lost.to_string()]);
            rows.push(["duplicated".to_owned(), self.duplicated.to_string()]);
        }
        if self.behind > 0 {
            rows.push(["behind schedule".to_owned(), self.behind.to_string()]);
        }
        let ms = |us: Option<u64>| us.map_or("-".to_owned(), |us| format!("{:.2} ms", us as f64 / 1_000.0));
        let times = [("connecting", self.connect), ("messages", self.latency)].map(|(of, times)| {
            let Latency { p50_us, p99_us, p999_us, longest_us } = times;
            [of.to_owned(), ms(p50_us), ms(p99_us), ms(p999_us), ms(longest_us)]
        });
        let mut text = out::table(["WHAT", "FIGURE"], rows);
        text.push('\n');
        text += &out::table(["TIME", "MEDIAN", "99 %", "99.9 %", "LONGEST"], times);
        if !self.errors.is_empty() {
            text.push('\n');
            text += &out::table(
                ["WRONG", "TIMES"],
                self.errors.iter().map(|(what, count)| [what.clone(), count.to_string()]),
            );
        }
        text
    }

    /// The result of the command.
    pub fn outcome(&self) -> Result<(), Failure> {
        let (exit, message) = if self.held == 0 {
            let first = self.errors.keys().next().map_or("", String::as_str);
            (Exit::Unhealthy, format!("no client is connected: {first}"))
        } else if self.held < self.clients {
            // Not a broken guarantee: their sessions ended with their connections.
            (Exit::Error, format!("{} clients disconnected or failed to connect", self.clients - self.held))
        } else if self.lost > 0 && self.qos > 0 {
            (Exit::Broken, format!("{} acknowledged messages did not arrive", self.lost))
        } else if self.duplicated > 0 && self.qos == 2 {
            (Exit::Broken, format!("{} messages were duplicated at QoS 2", self.duplicated))
        } else if let Some((what, count)) = self.errors.first_key_value() {
            (Exit::Error, format!("{what} ({count} times)"))
        } else if self.lost > 0 {
            (Exit::Error, format!("{} messages at QoS 0 did not arrive", self.lost))
        } else if self.unacknowledged > 0 {
            (Exit::Error, format!("{} messages were not acknowledged", self.unacknowledged))
        } else if self.behind > 0 {
            (
                Exit::Error,
                format!("target rate not sustained: {} scheduled messages were not sent", self.behind),
            )
        } else {
            return Ok(());
        };
        Err(Failure::new(exit, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_code_tells_the_result() {
        let good = Report { clients: 2, held: 2, qos: 1, duplicated: 3, ..Report::default() };
        let exit = |report: Report| report.outcome().err().map_or(Exit::Ok, |failure| failure.exit);
        assert_eq!(exit(good.clone()), Exit::Ok);
        let errors = BTreeMap::from([("no answer in time".to_owned(), 1)]);
        for (report, want) in [
            (Report { lost: 1, ..good.clone() }, Exit::Broken),
            (Report { qos: 2, ..good.clone() }, Exit::Broken),
            (Report { held: 0, ..good.clone() }, Exit::Unhealthy),
            (Report { held: 1, ..good.clone() }, Exit::Error),
            (Report { lost: 1, qos: 0, ..good.clone() }, Exit::Error),
            (Report { behind: 1, ..good.clone() }, Exit::Error),
            (Report { unacknowledged: 1, ..good.clone() }, Exit::Error),
            (Report { errors, ..good.clone() }, Exit::Error),
        ] {
            assert_eq!(exit(report.clone()), want, "{report:?}");
        }
        assert!(good.describe().contains("2 of 2"));
    }
}
