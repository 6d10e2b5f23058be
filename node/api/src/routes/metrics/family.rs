//! The definition of a metric, and its values.

use std::time::Duration;

use prometheus::core::Metric as _;
use prometheus::proto::{Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType};
use util::durations::Durations;

/// One metric. Its series share the name, the help and the label names. `R` is the source of its values.
pub(super) struct Family<R> {
    /// With the prefix, then the base unit, and `_total` for counters.
    pub name: &'static str,
    pub kind: MetricType,
    /// Label names. Labels must have few values: never a client id or a topic.
    pub labels: &'static [&'static str],
    pub help: &'static str,
    read: fn(&R, &mut Series),
}

impl<R> Family<R> {
    pub const fn counter(name: &'static str, help: &'static str, read: fn(&R, &mut Series)) -> Self {
        Self { name, kind: MetricType::COUNTER, labels: &[], help, read }
    }

    pub const fn gauge(name: &'static str, help: &'static str, read: fn(&R, &mut Series)) -> Self {
        Self { name, kind: MetricType::GAUGE, labels: &[], help, read }
    }

    pub const fn histogram(name: &'static str, help: &'static str, read: fn(&R, &mut Series)) -> Self {
        Self { name, kind: MetricType::HISTOGRAM, labels: &[], help, read }
    }

    /// Adds labels.
    pub const fn by(self, labels: &'static [&'static str]) -> Self {
        Self { labels, ..self }
    }

    /// Reads all metrics, and leaves out those without a value.
    pub fn read_all(families: &[Self], from: &R) -> Vec<MetricFamily> {
        let read = |family: &Self| {
            let mut series = Series { kind: family.kind, labels: family.labels, metrics: Vec::new() };
            (family.read)(from, &mut series);
            let mut read = MetricFamily::default();
            read.set_name(family.name.to_owned());
            read.set_help(family.help.to_owned());
            read.set_field_type(family.kind);
            read.set_metric(series.metrics);
            read
        };
        families.iter().map(read).filter(|family| !family.get_metric().is_empty()).collect()
    }
}

/// The values of one metric.
pub(super) struct Series {
    kind: MetricType,
    labels: &'static [&'static str],
    metrics: Vec<Metric>,
}

impl Series {
    /// Sets the value of a metric without labels.
    pub fn set(&mut self, value: impl Value) {
        self.set_of([], value);
    }

    /// Sets the value of the series with these label values, which are in the order of the label names.
    pub fn set_of<const N: usize>(&mut self, labels: [&str; N], value: impl Value) {
        let mut metric = Metric::default();
        metric.set_label(self.label_pairs(labels));
        if self.kind == MetricType::COUNTER {
            let mut counter = Counter::default();
            counter.set_value(value.value());
            metric.set_counter(counter);
        } else {
            let mut gauge = Gauge::default();
            gauge.set_value(value.value());
            metric.set_gauge(gauge);
        }
        self.metrics.push(metric);
    }

    /// Sets a histogram without labels.
    pub fn set_durations(&mut self, durations: &Durations) {
        self.set_durations_of([], durations);
    }

    /// Sets the histogram with these label values.
    pub fn set_durations_of<const N: usize>(&mut self, labels: [&str; N], durations: &Durations) {
        let mut metric = durations.histogram().metric();
        metric.set_label(self.label_pairs(labels));
        self.metrics.push(metric);
    }

    fn label_pairs<const N: usize>(&self, labels: [&str; N]) -> Vec<LabelPair> {
        debug_assert_eq!(self.labels.len(), N);
        let pair = |(name, value): (&&str, &str)| {
            let mut pair = LabelPair::default();
            pair.set_name((*name).to_owned());
            pair.set_value(value.to_owned());
            pair
        };
        self.labels.iter().zip(labels).map(pair).collect()
    }
}

/// A type that can be the value of a series.
pub(super) trait Value {
    fn value(self) -> f64;
}

impl Value for f64 {
    fn value(self) -> f64 {
        self
    }
}

impl Value for u64 {
    fn value(self) -> f64 {
        self as f64
    }
}

impl Value for usize {
    fn value(self) -> f64 {
        self as f64
    }
}

/// 1 for true.
impl Value for bool {
    fn value(self) -> f64 {
        f64::from(u8::from(self))
    }
}

/// In seconds.
impl Value for Duration {
    fn value(self) -> f64 {
        self.as_secs_f64()
    }
}
