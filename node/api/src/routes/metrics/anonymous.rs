//! What a scrape without a key gets: no series with the name of a tenant, stream, work queue, flow or named listener.

use prometheus::proto::{LabelPair, MetricFamily};

/// The comment that explains why an unauthenticated scrape omits some series.
pub(super) const NOTICE: &str =
    "# Series with names are omitted: they require an API key with the role viewer.\n";

/// Labels whose values are fixed, or name the cluster's own nodes. A new label is private until it is listed.
const PUBLIC_LABELS: &[&str] = &[
    "action",
    "cache",
    "category",
    "cause",
    "class",
    "direction",
    "kind",
    "member",
    "peer",
    "qos",
    "reason",
    "resource",
    "session",
    "state",
    "type",
    "version",
    "within_days",
];

pub(super) fn omit_names(families: &mut Vec<MetricFamily>) {
    families.retain_mut(|family| {
        family.mut_metric().retain(|series| series.get_label().iter().all(is_public));
        !family.get_metric().is_empty()
    });
}

fn is_public(label: &LabelPair) -> bool {
    match label.name() {
        // Other listeners are often named after their tenant.
        "listener" => matches!(label.value(), "api" | "listeners.tls" | "listeners.wss"),
        name => PUBLIC_LABELS.contains(&name),
    }
}
