//! Metrics of the flows on this node.

use std::sync::Arc;

use flows::FlowStatus;
use server::Node;

use super::family::{Family, Series, Value};
use crate::routes::flows::counters::sum;

/// So many flows have series of their own.
const NAMED_MAX: usize = 1_000;

/// The flows that run on this node, by name; the last one may stand for all others.
pub(super) struct Flows(Vec<(Arc<str>, FlowStatus)>);

impl Flows {
    pub fn of(node: &Node) -> Self {
        let mut flows = node.flows().statuses();
        flows.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        let others = flows.split_off(flows.len().min(NAMED_MAX));
        flows.extend(sum(others.iter().map(|(_, status)| status)).map(|all| ("".into(), all)));
        Self(flows)
    }

    fn each<V: Value>(&self, to: &mut Series, value: fn(&FlowStatus) -> V) {
        self.0.iter().for_each(|(name, status)| to.set_of([name], value(status)));
    }
}

type Entry = Family<Flows>;

pub(super) const FAMILIES: &[Entry] = &[
    Entry::counter("rookery_flow_received_total", "Messages and events matched by FROM", |flows, to| {
        flows.each(to, |flow| flow.received);
    })
    .by(&["flow"]),
    Entry::counter("rookery_flow_matched_total", "Messages and events that passed WHERE", |flows, to| {
        flows.each(to, |flow| flow.matched);
    })
    .by(&["flow"]),
    Entry::counter("rookery_flow_sent_total", "Rows accepted by the target", |flows, to| {
        flows.each(to, |flow| flow.sent);
    })
    .by(&["flow"]),
    Entry::counter(
        "rookery_flow_failed_total",
        "Messages that failed SQL evaluation, and rows permanently rejected by the target",
        |flows, to| flows.each(to, |flow| flow.failed),
    )
    .by(&["flow"]),
    Entry::counter(
        "rookery_flow_dropped_total",
        "Messages dropped because the buffer was full",
        |flows, to| flows.each(to, |flow| flow.dropped),
    )
    .by(&["flow"]),
    Entry::gauge("rookery_flow_waiting", "Messages buffered for the target", |flows, to| {
        flows.each(to, |flow| flow.waiting);
    })
    .by(&["flow"]),
    Entry::gauge("rookery_flow_waiting_bytes", "Approximate size of the buffered messages", |flows, to| {
        flows.each(to, |flow| flow.waiting_bytes);
    })
    .by(&["flow"]),
    Entry::gauge("rookery_flow_oldest_seconds", "Age of the oldest buffered message", |flows, to| {
        flows.each(to, |flow| flow.oldest_ms as f64 / 1_000.0);
    })
    .by(&["flow"]),
];
