//! The CPU time of `apply` per message. It runs on one thread, so it bounds the throughput on any number of cores.

use cluster_tests::load::Measured;

use super::brokers::Broker;
use super::results::{Metric, Sample};

pub(super) struct SerialTimer<'a> {
    broker: &'a Broker,
    before: Vec<f64>,
}

impl<'a> SerialTimer<'a> {
    pub fn start(broker: &'a Broker) -> Self {
        Self { broker, before: apply_seconds(broker) }
    }

    /// The figure of the busiest node. Other brokers and earlier releases have none.
    pub fn sample(self, title: &str, measured: &Measured) -> Option<Sample> {
        let spent = apply_seconds(self.broker).into_iter().zip(self.before).map(|(now, before)| now - before);
        let seconds = spent.reduce(f64::max).filter(|seconds| *seconds > 0.0)?;
        Some((Metric::Serial, title.into(), seconds * 1e6 / measured.delivered.max(1) as f64))
    }
}

fn apply_seconds(broker: &Broker) -> Vec<f64> {
    let Some(cluster) = broker.cluster() else { return Vec::new() };
    (1..=cluster.len()).map(|i| cluster.metric(i, "rookery_apply_cpu_seconds_total")).collect()
}
