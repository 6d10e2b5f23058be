//! Downsamples each node's history, and merges the results.

use std::num::NonZeroU16;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use util::durations::Durations;

use super::ring::{SLOT_MS, SLOT_S, SLOTS, Sample};
use crate::history::HistoryPoint;
use crate::routes::live::track::interpolate_us;
use crate::routes::live::vitals::buckets;

const POINTS_MAX: u64 = 360;
/// Time for all nodes to write a slot that has just ended.
const WRITE_DELAY_MS: u64 = 2_000;

/// A range of slots, divided into steps. The requesting node chooses it, so that all nodes use the same steps.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Window {
    start: u64,
    end: u64,
    slots_per_step: NonZeroU16,
}

impl Window {
    pub fn last(range_s: u64, now_ms: u64) -> Self {
        let slots = range_s.div_ceil(SLOT_S).min(SLOTS);
        let slots_per_step = NonZeroU16::new(slots.div_ceil(POINTS_MAX) as u16).unwrap_or(NonZeroU16::MIN);
        let end = now_ms.saturating_sub(WRITE_DELAY_MS) / SLOT_MS;
        // The slot `end` may already have overwritten the one a day before it.
        let oldest = end.saturating_sub(slots.min(SLOTS - 1));
        // Aligned, so that past points do not change between requests.
        Self { start: oldest.next_multiple_of(slots_per_step.get().into()), end, slots_per_step }
    }

    pub fn slots(self) -> Range<u64> {
        self.start..self.end.min(self.start.saturating_add(SLOTS))
    }

    pub fn step_s(self) -> u64 {
        self.step() as u64 * SLOT_S
    }

    fn step(self) -> usize {
        self.slots_per_step.get().into()
    }
}

/// One node during one step: the sums of its samples, and their latency quantiles.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Step {
    samples: u64,
    members: u64,
    clients: f64,
    waiting: f64,
    received: f64,
    sent: f64,
    dropped: f64,
    p50_us: Option<u64>,
    p99_us: Option<u64>,
}

pub fn downsample(window: Window, samples: &[Option<Sample>]) -> Vec<Step> {
    let empty = buckets(&Durations::default());
    let steps = samples.chunks(window.step()).map(|samples| {
        let (mut step, mut latencies) = (Step::default(), empty.clone());
        for sample in samples.iter().flatten() {
            step.samples += 1;
            step.members += u64::from(sample.members);
            step.clients += f64::from(sample.clients);
            step.waiting += f64::from(sample.waiting);
            step.received += f64::from(sample.received_per_s);
            step.sent += f64::from(sample.sent_per_s);
            step.dropped += f64::from(sample.dropped_per_s);
            for ((_, sum), count) in latencies.iter_mut().zip(sample.latencies) {
                *sum += u64::from(count);
            }
        }
        Step { p50_us: interpolate_us(&latencies, 0.5), p99_us: interpolate_us(&latencies, 0.99), ..step }
    });
    steps.collect()
}

/// Whose samples a point needs to be complete.
#[derive(Clone, Copy, PartialEq)]
pub enum Scope {
    Cluster,
    Node,
}

pub fn merge(window: Window, nodes: &[Vec<Step>], scope: Scope) -> Vec<HistoryPoint> {
    let points = window.slots().step_by(window.step()).enumerate().map(|(index, start)| {
        let slots = (window.end - start).min(window.step() as u64);
        let steps = || nodes.iter().filter_map(|steps| steps.get(index));
        let samples: u64 = steps().map(|step| step.samples).sum();
        // Divides by slots, not by each node's samples: a client that fails over within a step must not count twice.
        let average = |sum: fn(&Step) -> f64| {
            (samples > 0).then(|| (steps().map(sum).sum::<f64>() / slots as f64 * 1e3).round() / 1e3)
        };
        HistoryPoint {
            at_ms: (start + slots) * SLOT_MS,
            complete: steps().any(|step| step.samples == slots)
                && (scope == Scope::Node || steps().all(|step| step.members <= samples)),
            clients: average(|step| step.clients),
            received_per_s: average(|step| step.received),
            sent_per_s: average(|step| step.sent),
            dropped_per_s: average(|step| step.dropped),
            waiting: average(|step| step.waiting),
            publish_p50_us: steps().filter_map(|step| step.p50_us).max(),
            publish_p99_us: steps().filter_map(|step| step.p99_us).max(),
        }
    });
    points.collect()
}
